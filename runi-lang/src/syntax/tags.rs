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
pub(crate) enum TagPlace {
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

/// Whether a tag in a scenario is one of a step. A tag that also fits the scenario has to follow the step directly, without a sentence between.
pub(crate) fn belongs_to_a_step(name: &str, tag: &super::SyntaxNode, is_below_step: bool) -> bool {
    let fits = |place| places_of(name).is_some_and(|places| places.contains(&place));
    let follows_a_sentence = || {
        tag.prev_sibling()
            .is_some_and(|above| above.kind() == super::SyntaxKind::Narration)
    };
    fits(TagPlace::Step) && (!fits(TagPlace::Scenario) || is_below_step && !follows_a_sentence())
}

/// Each tag with its places and its form.
const TAGS: &[(&str, &[TagPlace], TagForm)] = &[
    ("module", &[TagPlace::Above], TagForm::Args),
    ("herd", &[TagPlace::Above], TagForm::Args),
    ("source", &[TagPlace::Scenario], TagForm::Named),
    ("step", &[TagPlace::Scenario], TagForm::Named),
    ("sink", &[TagPlace::Scenario], TagForm::Routed),
    ("quality", &[TagPlace::Scenario], TagForm::Args),
    ("assert", &[TagPlace::Scenario], TagForm::Body),
    ("alert", &[TagPlace::Scenario], TagForm::Args),
    ("interval", &[TagPlace::Scenario], TagForm::Args),
    ("schedule", &[TagPlace::Scenario], TagForm::Args),
    ("retry", &[TagPlace::Scenario], TagForm::Args),
    ("timeout", &[TagPlace::Scenario], TagForm::Args),
    (
        "resources",
        &[TagPlace::Scenario, TagPlace::Step],
        TagForm::Args,
    ),
    ("window", &[TagPlace::Scenario], TagForm::Args),
    ("synthetic", &[TagPlace::Scenario], TagForm::Args),
    ("golden", &[TagPlace::Scenario], TagForm::Args),
    ("when", &[TagPlace::Step], TagForm::Body),
    ("then", &[TagPlace::Step], TagForm::Body),
    ("do", &[TagPlace::Step], TagForm::Body),
    (
        "on_fail",
        &[TagPlace::Step, TagPlace::Contract],
        TagForm::Args,
    ),
    ("contract", &[TagPlace::Step], TagForm::Args),
    ("release", &[TagPlace::Step], TagForm::Args),
    ("min_group", &[TagPlace::Step], TagForm::Args),
    ("version", &[TagPlace::Contract], TagForm::Args),
    ("owner", &[TagPlace::Contract], TagForm::Args),
    (
        "classification",
        &[TagPlace::Contract, TagPlace::Field],
        TagForm::Args,
    ),
    ("compliance", &[TagPlace::Contract], TagForm::Args),
    ("compatibility", &[TagPlace::Contract], TagForm::Args),
    ("key", &[TagPlace::Contract], TagForm::Args),
    (
        "unique",
        &[TagPlace::Contract, TagPlace::Field],
        TagForm::Args,
    ),
    ("rule", &[TagPlace::Contract], TagForm::Body),
    ("references", &[TagPlace::Contract], TagForm::Args),
    ("freshness", &[TagPlace::Contract], TagForm::Args),
    ("retention", &[TagPlace::Contract], TagForm::Args),
    ("renamed_from", &[TagPlace::Contract], TagForm::Args),
    ("reserved", &[TagPlace::Contract], TagForm::Args),
    (
        "accept",
        &[TagPlace::Contract, TagPlace::Above],
        TagForm::Args,
    ),
    ("drift", &[TagPlace::Contract], TagForm::Args),
    ("required", &[TagPlace::Field], TagForm::Args),
    ("range", &[TagPlace::Field], TagForm::Args),
    ("length", &[TagPlace::Field], TagForm::Args),
    ("matches", &[TagPlace::Field], TagForm::Args),
    ("format", &[TagPlace::Field], TagForm::Args),
    ("pii", &[TagPlace::Field], TagForm::Args),
    ("mask", &[TagPlace::Field], TagForm::Args),
    ("access", &[TagPlace::Field], TagForm::Args),
    ("unit", &[TagPlace::Field], TagForm::Args),
    ("default", &[TagPlace::Field], TagForm::Args),
    (
        "deprecated",
        &[TagPlace::Contract, TagPlace::Field],
        TagForm::Args,
    ),
    ("enum_policy", &[TagPlace::Field], TagForm::Args),
    ("type", &[TagPlace::Field], TagForm::Args),
];

/// `name` has no `@`; `None` for an unknown tag.
pub(crate) fn form_of(name: &str) -> Option<TagForm> {
    TAGS.iter()
        .find(|(tag, ..)| *tag == name)
        .map(|(.., form)| *form)
}

/// `name` has no `@`; `None` for an unknown tag.
pub(crate) fn places_of(name: &str) -> Option<&'static [TagPlace]> {
    TAGS.iter()
        .find(|(tag, ..)| *tag == name)
        .map(|(_, places, _)| *places)
}

pub(crate) fn tags_at(place: TagPlace) -> impl Iterator<Item = &'static str> {
    TAGS.iter()
        .filter(move |(_, places, _)| places.contains(&place))
        .map(|(tag, ..)| *tag)
}

/// The tag at one of these places that `name` probably misspells.
pub(crate) fn nearest_tag(name: &str, places: &[TagPlace]) -> Option<&'static str> {
    nearest_word(name, places.iter().flat_map(|place| tags_at(*place)))
}
