//! The known tags: where each may appear, and what may follow it.

use runi_model::diagnostics::nearest_word;

/// What may follow the name of a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TagForm {
    /// Only arguments.
    Args,
    /// `"title": body`.
    Body,
    /// `as name`.
    Named,
    /// `when …` or `otherwise`.
    Routed,
}

/// Where a tag may appear.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TagPosition {
    /// Above a scenario or a reusable step.
    Above,
    Scenario,
    /// Below an inline step, a use of a reusable step, or a `Step:`.
    Step,
    /// In a contract, on a line of its own.
    Contract,
    /// On a field's line.
    Field,
}

/// Whether a tag in a scenario is one of a step. A tag that also fits the scenario has to follow
/// the step directly, without a sentence between.
pub(crate) fn belongs_to_a_step(name: &str, tag: &super::SyntaxNode, is_below_step: bool) -> bool {
    let fits = |position| positions_of(name).is_some_and(|positions| positions.contains(&position));
    let follows_a_sentence = || {
        tag.prev_sibling()
            .is_some_and(|above| above.kind() == super::SyntaxKind::Narration)
    };
    fits(TagPosition::Step)
        && (!fits(TagPosition::Scenario) || is_below_step && !follows_a_sentence())
}

/// Each tag with its positions and its form.
const TAGS: &[(&str, &[TagPosition], TagForm)] = &[
    ("module", &[TagPosition::Above], TagForm::Args),
    ("herd", &[TagPosition::Above], TagForm::Args),
    ("source", &[TagPosition::Scenario], TagForm::Named),
    ("step", &[TagPosition::Scenario], TagForm::Named),
    ("sink", &[TagPosition::Scenario], TagForm::Routed),
    ("quality", &[TagPosition::Scenario], TagForm::Args),
    ("assert", &[TagPosition::Scenario], TagForm::Body),
    ("alert", &[TagPosition::Scenario], TagForm::Args),
    ("interval", &[TagPosition::Scenario], TagForm::Args),
    ("schedule", &[TagPosition::Scenario], TagForm::Args),
    ("retry", &[TagPosition::Scenario], TagForm::Args),
    ("timeout", &[TagPosition::Scenario], TagForm::Args),
    (
        "resources",
        &[TagPosition::Scenario, TagPosition::Step],
        TagForm::Args,
    ),
    ("window", &[TagPosition::Scenario], TagForm::Args),
    ("synthetic", &[TagPosition::Scenario], TagForm::Args),
    ("golden", &[TagPosition::Scenario], TagForm::Args),
    ("when", &[TagPosition::Step], TagForm::Body),
    ("then", &[TagPosition::Step], TagForm::Body),
    ("do", &[TagPosition::Step], TagForm::Body),
    (
        "on_fail",
        &[TagPosition::Step, TagPosition::Contract],
        TagForm::Args,
    ),
    ("contract", &[TagPosition::Step], TagForm::Args),
    ("release", &[TagPosition::Step], TagForm::Args),
    ("min_group", &[TagPosition::Step], TagForm::Args),
    ("materialize", &[TagPosition::Step], TagForm::Args),
    ("version", &[TagPosition::Contract], TagForm::Args),
    ("owner", &[TagPosition::Contract], TagForm::Args),
    (
        "classification",
        &[TagPosition::Contract, TagPosition::Field],
        TagForm::Args,
    ),
    ("compliance", &[TagPosition::Contract], TagForm::Args),
    ("compatibility", &[TagPosition::Contract], TagForm::Args),
    ("key", &[TagPosition::Contract], TagForm::Args),
    (
        "unique",
        &[TagPosition::Contract, TagPosition::Field],
        TagForm::Args,
    ),
    ("rule", &[TagPosition::Contract], TagForm::Body),
    ("references", &[TagPosition::Contract], TagForm::Args),
    ("freshness", &[TagPosition::Contract], TagForm::Args),
    ("retention", &[TagPosition::Contract], TagForm::Args),
    ("renamed_from", &[TagPosition::Contract], TagForm::Args),
    ("reserved", &[TagPosition::Contract], TagForm::Args),
    (
        "accept",
        &[TagPosition::Contract, TagPosition::Above],
        TagForm::Args,
    ),
    ("drift", &[TagPosition::Contract], TagForm::Args),
    ("required", &[TagPosition::Field], TagForm::Args),
    ("range", &[TagPosition::Field], TagForm::Args),
    ("length", &[TagPosition::Field], TagForm::Args),
    ("matches", &[TagPosition::Field], TagForm::Args),
    ("format", &[TagPosition::Field], TagForm::Args),
    ("pii", &[TagPosition::Field], TagForm::Args),
    ("mask", &[TagPosition::Field], TagForm::Args),
    ("access", &[TagPosition::Field], TagForm::Args),
    ("unit", &[TagPosition::Field], TagForm::Args),
    ("default", &[TagPosition::Field], TagForm::Args),
    (
        "deprecated",
        &[TagPosition::Contract, TagPosition::Field],
        TagForm::Args,
    ),
    ("enum_policy", &[TagPosition::Field], TagForm::Args),
    ("type", &[TagPosition::Field], TagForm::Args),
];

/// What may follow a tag's name. `name` has no `@`; `None` for an unknown tag.
pub(crate) fn form_of(name: &str) -> Option<TagForm> {
    TAGS.iter()
        .find(|(tag, ..)| *tag == name)
        .map(|(.., form)| *form)
}

/// The positions at which a tag may appear. `name` has no `@`; `None` for an unknown tag.
pub(crate) fn positions_of(name: &str) -> Option<&'static [TagPosition]> {
    TAGS.iter()
        .find(|(tag, ..)| *tag == name)
        .map(|(_, positions, _)| *positions)
}

pub(crate) fn tags_at(position: TagPosition) -> impl Iterator<Item = &'static str> {
    TAGS.iter()
        .filter(move |(_, positions, _)| positions.contains(&position))
        .map(|(tag, ..)| *tag)
}

/// The tag at one of these positions that `name` probably misspells.
pub(crate) fn nearest_tag(name: &str, positions: &[TagPosition]) -> Option<&'static str> {
    nearest_word(
        name,
        positions.iter().flat_map(|position| tags_at(*position)),
    )
}
