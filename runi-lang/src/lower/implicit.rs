//! What a scenario may leave out: the name of its sink, the `@step` tag of its only step, and the
//! `@source` tags of the datasets that its queries name.

use super::args::{TagNode, text};
use super::context::{children, tokens};
use crate::ast::{
    ArgValue, ScenarioDef, SinkTag, SourceTag, Spanned, SpannedSql, StepAction, StepUse, TagArg,
    TagArgs,
};
use crate::syntax::{SyntaxKind, SyntaxNode};
use rowan::{TextRange, TextSize};
use runi_model::name::dataset_name;
use runi_model::sql::table_names;
use std::collections::BTreeSet;
use std::ops::Range;

/// The name of a step without a `@step` tag.
const STEP_NAME: &str = "query";

/// Whether the argument has no `name=`, and its value could name a dataset.
fn is_dataset_name(arg: &TagArg) -> bool {
    let value = arg.value.value.as_str();
    arg.name.is_none()
        && value.starts_with(|c: char| c.is_alphanumeric() || c == '_')
        && value
            .chars()
            .all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.'))
}

/// Removes `orders` from the arguments of `@source(orders)`, and returns it.
pub(super) fn take_dataset(args: &mut TagArgs) -> Option<Spanned<String>> {
    let is_reference = args.items.first().is_some_and(is_dataset_name)
        && args.named("type").is_none()
        && !args.has_location();
    is_reference.then(|| text(&args.items.remove(0).value))
}

/// The argument `name=value`, for a tag that does not have it.
pub(super) fn argument(name: &str, value: &str, range: TextRange) -> TagArg {
    TagArg {
        name: Some(Spanned::new(name.to_owned(), range)),
        value: Spanned::new(ArgValue::Word(value.to_owned()), range),
    }
}

/// Rewrites `@sink(orders)` to `@sink(name=orders)`.
pub(super) fn expand_sink_name(args: &mut TagArgs) {
    // `@sink(orders.csv)` is a path without `path=`, which the caller reports.
    let is_name = |arg: &TagArg| is_dataset_name(arg) && !arg.value.value.as_str().contains('.');
    if let Some(first) = args.items.first_mut().filter(|first| is_name(first)) {
        first.name = Some(Spanned::new("name".to_owned(), first.value.range));
    }
}

/// Gives a sink its `name=`. Without a name, a type and a location, it is named after its scenario.
pub(super) fn name_sink(args: &mut TagArgs, tag: &TagNode, scenario: &str) {
    expand_sink_name(args);

    if args.named("name").is_some() || args.named("type").is_some() || args.has_location() {
        return;
    }
    let mut name = dataset_name(scenario);
    if args.named("on").is_some() {
        name.push_str("_invalid");
    }
    args.items
        .insert(0, argument("name", &name, tag.name_range));
}

/// Adds `mode=append` to a quarantine that does not specify its storage. In a scenario with
/// `@interval`, each interval would otherwise overwrite the same file.
pub(super) fn append_to_quarantine(sink: &mut SinkTag) {
    let Some(range) = sink.args.named("on").map(|on| on.range) else {
        return;
    };
    let specifies_storage = ["type", "mode", "partition"]
        .iter()
        .any(|name| sink.args.named(name).is_some());

    if sink.has_default_location() && !specifies_storage {
        sink.args.items.push(argument("mode", "append", range));
    }
}

/// Whether a scenario has a `@do`, but no `@step`.
pub(super) fn omits_step(scenario: &SyntaxNode) -> bool {
    let has_tag = |name: &str| {
        children(scenario, SyntaxKind::Tag).any(|tag| {
            tokens(&tag)
                .next()
                .is_some_and(|first| first.text() == name)
        })
    };
    !has_tag("@step") && has_tag("@do")
}

/// The step that begins with this tag, in a scenario without a `@step`.
pub(super) fn step(tag: &TagNode, scenario: &ScenarioDef) -> Option<StepUse> {
    let begins_step = matches!(tag.name.as_str(), "when" | "then" | "do")
        && scenario.steps.is_empty()
        && scenario.sinks.is_empty();
    begins_step.then(|| StepUse {
        name: Spanned::new(STEP_NAME.to_owned(), tag.name_range),
        range: TextRange::empty(tag.name_range.start()),
        ..StepUse::default()
    })
}

/// The sources of a scenario without a `@source`: the tables of its queries that are not steps.
pub(super) fn sources(steps: &[StepUse]) -> Vec<SourceTag> {
    let mut known: BTreeSet<String> = steps.iter().map(|step| step.view().to_owned()).collect();
    known.insert("input".to_owned());

    let mut sources = Vec::new();
    for block in steps.iter().flat_map(|step| &step.body.actions) {
        let StepAction::Query(sql) = &block.action else {
            continue;
        };
        for (name, range) in table_names(&sql.text) {
            if name.starts_with('$') || !known.insert(name.clone()) {
                continue;
            }
            let range = range_in_file(sql, &range).unwrap_or(sql.range);
            sources.push(SourceTag {
                name: None,
                dataset: Some(Spanned::new(name, range)),
                args: TagArgs::default(),
                releases: Vec::new(),
                damaged: false,
                range,
            });
        }
    }

    sources
}

fn range_in_file(sql: &SpannedSql, range: &Range<usize>) -> Option<TextRange> {
    let offset = |at: usize| sql.range.start().checked_add(TextSize::try_from(at).ok()?);
    Some(TextRange::new(offset(range.start)?, offset(range.end)?))
}
