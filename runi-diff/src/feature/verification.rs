//! Compares thresholds, assertions, alerts, goldens, synthetic rows and examples of a scenario.

use super::arguments::{changed_arguments, named_arguments};
use super::matching::take_first;
use super::sql::is_same_assertion;
use super::{FeatureComparison, golden_mode, shorten};
use runi_lang::ast::{
    ExampleTable, ExamplesBlock, GoldenTag, ScenarioDef, SyntheticTag, TitledSql,
};
use runi_model::compatibility::rules::{
    V011, V012, V013, V014, V015, V018, V019, V020, V021, V022, V023, V024, V025,
};
use runi_model::diagnostic::TextRange;
use runi_model::scalar::Percent;
use std::collections::BTreeMap;

pub(super) fn compare(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    thresholds(cx, old, new);
    assertions(cx, &old.asserts, &new.asserts);
    alerts(cx, old, new);
    goldens(cx, &old.goldens, &new.goldens);
    synthetic(cx, old, new);
    examples(cx, &old.examples, &new.examples);
}

/// The strictest thresholds of all tags for one source.
#[derive(Debug, Default)]
struct QualityThresholds {
    max_invalid: Option<(Percent, TextRange)>,
    min_rows: Option<(u64, TextRange)>,
}

/// Thresholds by source. The empty key applies to all sources.
fn thresholds_by_source(
    scenario: &ScenarioDef,
    new_name: impl Fn(&str) -> String,
) -> BTreeMap<String, QualityThresholds> {
    let mut found: BTreeMap<String, QualityThresholds> = BTreeMap::new();
    for quality in &scenario.quality {
        let source = quality
            .of
            .as_ref()
            .map_or_else(String::new, |source| new_name(&source.value));
        let thresholds = found.entry(source).or_default();

        if let Some(share) = &quality.max_invalid
            && thresholds
                .max_invalid
                .is_none_or(|(known, _)| share.value < known)
        {
            thresholds.max_invalid = Some((share.value, share.range));
        }
        if let Some(rows) = &quality.min_rows
            && thresholds
                .min_rows
                .is_none_or(|(known, _)| rows.value > known)
        {
            thresholds.min_rows = Some((rows.value, rows.range));
        }
    }

    found
}

fn thresholds(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let old = thresholds_by_source(old, |source| cx.new_name(source));
    let new = thresholds_by_source(new, str::to_owned);
    let none = QualityThresholds::default();

    for source in old
        .keys()
        .chain(new.keys().filter(|source| !old.contains_key(*source)))
    {
        let before = old.get(source).unwrap_or(&none);
        let after = new.get(source).unwrap_or(&none);
        threshold(
            cx,
            source,
            "max_invalid",
            before.max_invalid,
            after.max_invalid,
            |old, new| new < old,
        );
        threshold(
            cx,
            source,
            "min_rows",
            before.min_rows,
            after.min_rows,
            |old, new| new > old,
        );
    }
}

fn threshold<T: Copy + PartialEq + std::fmt::Display>(
    cx: &mut FeatureComparison<'_>,
    source: &str,
    name: &str,
    before: Option<(T, TextRange)>,
    after: Option<(T, TextRange)>,
    is_tighter: impl Fn(T, T) -> bool,
) {
    let name = if source.is_empty() {
        format!("`{name}`")
    } else {
        format!("`{name}` of `{source}`")
    };

    let (rule, message) = match (before, after) {
        (Some((old, _)), Some((new, _))) if old != new => (
            if is_tighter(old, new) { &V014 } else { &V015 },
            format!("{name} is now {new}, was {old}"),
        ),
        (None, Some((new, _))) => (&V014, format!("{name} is now {new}, was unset")),
        (Some((old, _)), None) => (&V015, format!("{name} is now unset, was {old}")),
        _ => return,
    };

    cx.report(
        rule,
        source,
        message,
        before.map(|(_, range)| range),
        after.map(|(_, range)| range),
    );
}

fn assertions(cx: &mut FeatureComparison<'_>, old: &[TitledSql], new: &[TitledSql]) {
    let mut added: Vec<&TitledSql> = new.iter().collect();
    let mut unmatched: Vec<&TitledSql> = old.iter().collect();
    unmatched.retain(|assertion| {
        take_first(&mut added, |other| {
            is_same_assertion(cx.engine, &assertion.sql.text, &other.sql.text, &cx.renamed)
        })
        .is_none()
    });

    let title = |assertion: &TitledSql| assertion.title.as_ref().map(|title| title.value.clone());
    for assertion in unmatched {
        let text = shorten(&assertion.sql.text);
        let range = Some(assertion.sql.range);
        match take_first(&mut added, |other| {
            title(other).is_some() && title(other) == title(assertion)
        }) {
            Some(changed) => {
                let message = format!(
                    "the assertion is now `{}`, was `{text}`",
                    shorten(&changed.sql.text)
                );
                cx.report(&V013, "", message, range, Some(changed.sql.range));
            }
            None => {
                cx.report(
                    &V012,
                    "",
                    format!("the assertion `{text}` was removed"),
                    range,
                    None,
                );
            }
        }
    }

    for assertion in added {
        let message = format!("the assertion `{}` was added", shorten(&assertion.sql.text));
        cx.report(&V011, "", message, None, Some(assertion.sql.range));
    }
}

fn alerts(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let alerts = |scenario: &ScenarioDef| -> BTreeMap<(String, String), TextRange> {
        scenario
            .alerts
            .iter()
            .map(|alert| {
                (
                    (alert.on.value.as_str().to_owned(), alert.to.value.clone()),
                    alert.range,
                )
            })
            .collect()
    };
    let (old, new) = (alerts(old), alerts(new));

    for ((on, to), range) in old.iter().filter(|(alert, _)| !new.contains_key(*alert)) {
        cx.report(
            &V025,
            "",
            format!("`{to}` no longer gets alerts on `{on}`"),
            Some(*range),
            None,
        );
    }

    for ((on, to), range) in new.iter().filter(|(alert, _)| !old.contains_key(*alert)) {
        cx.report(
            &V024,
            "",
            format!("`{to}` now gets alerts on `{on}`"),
            None,
            Some(*range),
        );
    }
}

/// Compares goldens. They are matched by their arguments, then by output, then by sink.
fn goldens(cx: &mut FeatureComparison<'_>, old: &[GoldenTag], new: &[GoldenTag]) {
    let mut added: Vec<&GoldenTag> = new.iter().collect();
    let mut unmatched: Vec<&GoldenTag> = old.iter().collect();
    unmatched.retain(|golden| {
        take_first(&mut added, |other| {
            golden_mode::arguments(other) == golden_mode::arguments(golden)
        })
        .is_none()
    });

    for golden in unmatched {
        let sink = golden.args.text("sink");
        let same_output = take_first(&mut added, |other| {
            other.output.value == golden.output.value
        });
        match same_output.or_else(|| {
            take_first(&mut added, |other| {
                sink.is_some() && other.args.text("sink") == sink
            })
        }) {
            Some(changed) => {
                let before = golden_mode::arguments(golden);
                let after = golden_mode::arguments(changed);
                let verb = if golden_mode::is_weaker(&before, &after) {
                    "became weaker"
                } else {
                    "changed"
                };
                let message = format!(
                    "the golden `{}` {verb}: {}",
                    changed.output.value,
                    changed_arguments(&before, &after)
                );
                cx.report(&V020, "", message, Some(golden.range), Some(changed.range));
            }
            None => {
                cx.report(
                    &V019,
                    "",
                    format!("the golden `{}` was removed", golden.output.value),
                    Some(golden.range),
                    None,
                );
            }
        }
    }

    for golden in added {
        cx.report(
            &V018,
            "",
            format!("the golden `{}` was added", golden.output.value),
            None,
            Some(golden.range),
        );
    }
}

/// Compares `@synthetic`, which is both a test and the default input of goldens.
fn synthetic(cx: &mut FeatureComparison<'_>, old: &ScenarioDef, new: &ScenarioDef) {
    let (before, after) = (old.synthetic.as_ref(), new.synthetic.as_ref());
    let describe =
        |tag: &SyntheticTag| format!("`@synthetic(rows={}, seed={})`", tag.rows, tag.seed);
    let has_readers = || {
        old.goldens
            .iter()
            .any(|golden| golden.input.is_none() && golden.named_inputs(&[]).next().is_none())
    };

    let (rule, message) = match (before.map(describe), after.map(describe)) {
        (None, Some(added)) if has_readers() => (
            &V020,
            format!("goldens without an input now read the rows of {added}"),
        ),
        (None, Some(added)) => (&V018, format!("the test {added} was added")),
        (Some(removed), None) => (&V019, format!("the test {removed} was removed")),
        (Some(was), Some(now)) if was != now => {
            (&V020, format!("the test is now {now}, was {was}"))
        }
        _ => return,
    };

    cx.report(
        rule,
        "",
        message,
        before.map(|tag| tag.range),
        after.map(|tag| tag.range),
    );
}

/// The content of an example, without its layout.
#[derive(PartialEq)]
struct ExampleContent {
    arguments: BTreeMap<String, String>,
    input: Vec<TableContent>,
    output: Vec<TableContent>,
}

#[derive(PartialEq)]
struct TableContent {
    name: Option<String>,
    header: Vec<String>,
    rows: Vec<Vec<Option<String>>>,
}

impl ExampleContent {
    fn new(examples: &ExamplesBlock) -> Self {
        let table = |table: &ExampleTable| TableContent {
            name: table.name.as_ref().map(|name| name.value.clone()),
            header: table.header.iter().map(|name| name.value.clone()).collect(),
            rows: table
                .rows
                .iter()
                .map(|row| row.cells.iter().map(|cell| cell.value.clone()).collect())
                .collect(),
        };
        Self {
            arguments: named_arguments(&examples.args),
            input: examples.input.iter().map(table).collect(),
            output: examples.output.iter().map(table).collect(),
        }
    }
}

/// Compares examples by title. Their layout is ignored.
pub(super) fn examples(
    cx: &mut FeatureComparison<'_>,
    old: &[ExamplesBlock],
    new: &[ExamplesBlock],
) {
    for example in old {
        let title = &example.title.value;
        match new.iter().find(|other| other.title.value == *title) {
            Some(other) if ExampleContent::new(other) != ExampleContent::new(example) => {
                cx.report(
                    &V023,
                    "",
                    format!("the example \"{title}\" changed"),
                    Some(example.range),
                    Some(other.range),
                );
            }
            Some(_) => {}
            None => {
                cx.report(
                    &V022,
                    "",
                    format!("the example \"{title}\" was removed"),
                    Some(example.range),
                    None,
                );
            }
        }
    }

    for example in new.iter().filter(|example| {
        !old.iter()
            .any(|other| other.title.value == example.title.value)
    }) {
        cx.report(
            &V021,
            "",
            format!("the example \"{}\" was added", example.title.value),
            None,
            Some(example.range),
        );
    }
}
