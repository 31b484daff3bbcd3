//! Diagnoses unsatisfiable contracts.

use super::constraints::fields_in;
use super::group::FieldGroup;
use super::pattern::MAX_LENGTH;
use super::plan::SynthPlanner;
use super::{GenerationFailure, Result};
use crate::rules::{explicit, tag_item};
use runi_lang::check::ContractEntry;
use runi_model::contract::{Contract, Field, ForeignKey};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::synth::{
    CONTRADICTION, REFERENCE_CIRCLE, TEXT_TOO_LONG, TOO_FEW_VALUES,
};
use runi_model::types::DataType;

/// A rule about one row, or a reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RuleRef {
    /// The kind, such as `range`, and the field.
    OfField(&'static str, String),
    Titled(String),
}

impl RuleRef {
    /// The rules of a contract.
    pub(super) fn all(contract: &Contract) -> Vec<Self> {
        let of_field = |field: &Field| {
            let kinds = [
                ("required", field.is_required()),
                ("enum", matches!(field.ty, DataType::Enum(_))),
                ("range", field.rules.range.is_some()),
                ("length", field.rules.length.is_some()),
                ("matches", field.rules.matches.is_some()),
                ("format", field.rules.format.is_some()),
                (
                    "references",
                    contract
                        .references
                        .iter()
                        .any(|reference| reference.column == field.name),
                ),
            ];
            let nested = field.nested_fields().flat_map(|(_, nested)| {
                let rules = nested.rules.value_rules();
                rules.map(move |(kind, _)| Self::OfField(kind, nested.name.clone()))
            });

            kinds
                .into_iter()
                .filter(|(_, has)| *has)
                .map(|(kind, _)| Self::OfField(kind, field.name.clone()))
                .chain(nested)
                .collect::<Vec<_>>()
        };

        contract
            .fields
            .iter()
            .flat_map(of_field)
            .chain(
                contract
                    .rules
                    .iter()
                    .map(|rule| Self::Titled(rule.title.clone())),
            )
            .collect()
    }

    /// The name in the quarantine.
    pub(super) fn id(&self) -> String {
        match self {
            Self::OfField(kind, field) => format!("{kind}:{field}"),
            Self::Titled(title) => format!("rule:{title}"),
        }
    }

    /// The contract without this rule.
    pub(super) fn removed_from(&self, contract: &Contract) -> Contract {
        let mut contract = contract.clone();

        match self {
            Self::Titled(title) => contract.rules.retain(|rule| rule.title != *title),
            Self::OfField("references", name) => contract
                .references
                .retain(|reference| reference.column != *name),
            Self::OfField(kind, name) => {
                for field in &mut contract.fields {
                    match *kind {
                        "enum" if field.name == *name => field.ty = DataType::String,
                        _ if field.name == *name => field.rules.remove(kind),
                        _ => {}
                    }
                    for nested in &mut field.rules.nested {
                        if format!("{}{}", field.name, nested.path) == *name {
                            nested.rules.remove(kind);
                        }
                    }
                }
            }
        }

        contract
    }

    fn describe(&self) -> String {
        match self {
            Self::OfField("enum", field) => format!("the `enum` of `{field}`"),
            Self::OfField(kind, field) => format!("`@{kind}` of `{field}`"),
            Self::Titled(title) => format!("the rule \"{title}\""),
        }
    }

    fn span(&self, entry: &ContractEntry) -> DiagnosticSpan {
        let contract = &entry.binding.contract;
        let item = match self {
            Self::Titled(title) => format!(
                "rule/{}",
                contract
                    .rules
                    .iter()
                    .position(|rule| rule.title == *title)
                    .unwrap_or(0)
            ),
            Self::OfField("references", field) => tag_item(
                "references",
                contract
                    .references
                    .iter()
                    .position(|one| one.column == *field)
                    .unwrap_or(0),
            ),
            Self::OfField("enum", field) => format!("field/{field}/type"),
            Self::OfField(kind, field) => format!("field/{field}/@{kind}"),
        };
        span(entry, &item)
    }
}

fn span(entry: &ContractEntry, item: &str) -> DiagnosticSpan {
    DiagnosticSpan::item(
        &*entry.path,
        format!("{}/{item}", entry.binding.contract.name),
    )
}

fn problem(diagnostic: Diagnostic) -> GenerationFailure {
    GenerationFailure::Problem(Box::new(diagnostic))
}

/// Finds a minimal set of rules that make `fields` unsatisfiable in `row`, by removing each rule
/// that is not needed for the contradiction.
pub(super) fn contradiction(
    planner: &SynthPlanner<'_>,
    name: &str,
    fields: &[String],
    row: u64,
) -> Result<Diagnostic> {
    let entry = planner.entry(name)?;
    let whole = explicit(&entry.binding.contract);
    let mut contract = whole.clone();
    contract.fields.retain(|field| fields.contains(&field.name));
    contract.rules.retain(|rule| {
        fields_in(&rule.sql, &whole)
            .iter()
            .all(|at| fields.contains(&whole.fields[*at].name))
    });
    contract
        .keys
        .retain(|key| key.columns.iter().all(|column| fields.contains(column)));

    let is_stuck = |contract: &Contract| {
        let groups = planner
            .columns(contract)
            .and_then(|columns| FieldGroup::all(contract, &columns, planner.clock()));
        matches!(
            groups.and_then(|groups| groups
                .iter()
                .try_for_each(|group| group.values(&[row]).map(drop))),
            Err(GenerationFailure::Stuck { .. })
        )
    };

    // Null satisfies nearly every rule, so `@required` would be part of every result.
    let (required, others): (Vec<_>, Vec<_>) = RuleRef::all(&contract)
        .into_iter()
        .partition(|rule| matches!(rule, RuleRef::OfField("required", _)));
    let mut needed = Vec::new();
    for (at, rule) in others.iter().chain(&required).enumerate() {
        if at >= others.len() && needed.len() >= 2 {
            break;
        }
        let without = rule.removed_from(&contract);
        if is_stuck(&without) {
            contract = without
        } else {
            needed.push(rule)
        }
    }

    let message = contradiction_message(name, fields, &needed);
    let first = needed.first().map_or_else(
        || span(entry, &format!("field/{}", fields.concat())),
        |rule| rule.span(entry),
    );
    let mut diagnostic = Diagnostic::new(&CONTRADICTION, first, message).with_label("this rule");
    for rule in needed.iter().skip(1) {
        diagnostic = diagnostic.with_secondary(rule.span(entry), "and this one");
    }

    diagnostic.notes.push(
        "this is the result of a search, and not a proof that the rules contradict each other"
            .to_owned(),
    );
    if planner.options.like.contains_key(name) {
        diagnostic.notes.push(
            "sensitive and unique fields cannot have the values that they have \
             in the file of `--like`"
                .to_owned(),
        );
    }
    for from in planner
        .contracts
        .iter()
        .map(|entry| &entry.binding.contract)
        .filter(|_| fields.len() > 1)
    {
        for ForeignKey { column, target, .. } in from
            .references
            .iter()
            .filter(|one| one.contract == name && fields.contains(&one.target))
        {
            diagnostic.notes.push(format!(
                "`{}.{column}` refers to `{target}`, so its values cannot follow other fields",
                from.name
            ));
        }
    }

    Ok(diagnostic.with_help(contradiction_help(planner, &whole, name, fields, &needed)))
}

fn contradiction_message(name: &str, fields: &[String], needed: &[&RuleRef]) -> String {
    let mut names: Vec<String> = needed.iter().map(|rule| rule.describe()).collect();
    match names.pop() {
        Some(last) if names.len() == 1 => format!(
            "no row of `{name}` was found that satisfies both {} and {last}",
            names.concat()
        ),
        Some(last) if names.is_empty() => {
            format!("no row of `{name}` was found that satisfies {last}")
        }
        Some(last) => format!(
            "no row of `{name}` was found that satisfies {} and {last}",
            names.join(", ")
        ),
        None => format!(
            "no values were found for `{}` of `{name}`",
            fields.join("`, `")
        ),
    }
}

fn contradiction_help(
    planner: &SynthPlanner<'_>,
    whole: &Contract,
    name: &str,
    fields: &[String],
    needed: &[&RuleRef],
) -> String {
    let is_involved = |one: &&ForeignKey| {
        one.contract != name
            && needed.contains(&&RuleRef::OfField("references", one.column.clone()))
    };
    let is_key = |field: &String| whole.unique_columns().any(|key| key.contains(field));
    let like = &planner.options.like;

    match whole
        .references
        .iter()
        .find(is_involved)
        .map(|reference| &reference.contract)
    {
        Some(target) if like.contains_key(name) && !like.contains_key(target) => {
            format!(
                "add `--like {target}=FILE`, so that `{target}` avoids its real values too, or \
                 allow more rows with `--rows-of {target}=N`"
            )
        }
        Some(target) => format!(
            "change a rule; if only later rows of `{target}` fit, allow more \
             of them with `--rows-of {target}=N`"
        ),
        None if fields.len() > 1 && fields.iter().any(is_key) => {
            "change a rule; a key is never computed, except from another key and constants, so \
             give it a `@range` that fits the other fields"
                .to_owned()
        }
        None => "change a rule; if valid rows are only rare, narrow the fields, or write a \
             comparison such as `total = net + tax`"
            .to_owned(),
    }
}

pub(super) fn too_few(
    entry: &ContractEntry,
    key: &[String],
    found: u64,
    rows: u64,
) -> GenerationFailure {
    let contract = &entry.binding.contract;
    let item = match contract.keys.iter().find(|known| known.columns == key) {
        Some(known) if known.primary => "@key".to_owned(),
        Some(_) => tag_item(
            "unique",
            contract
                .keys
                .iter()
                .filter(|known| !known.primary)
                .position(|known| known.columns == key)
                .unwrap_or(0),
        ),
        None => format!("field/{}/@unique", key.concat()),
    };

    let message = format!(
        "{rows} rows need different values of `{}`, but only {found} were found",
        key.join("`, `")
    );
    let help = if found > 0 {
        format!("use `--rows {found}`, or allow more values")
    } else {
        "allow more values".to_owned()
    };

    problem(Diagnostic::new(&TOO_FEW_VALUES, span(entry, &item), message).with_help(help))
}

pub(super) fn target_repeats(entry: &ContractEntry, reference: &ForeignKey) -> GenerationFailure {
    let ForeignKey {
        column,
        contract,
        target,
        ..
    } = reference;
    let message = format!(
        "`{column}` is part of a key, but takes its values from `{contract}.{target}`, where \
         they can repeat"
    );
    let span = RuleRef::OfField("references", column.clone()).span(entry);
    problem(
        Diagnostic::new(&TOO_FEW_VALUES, span, message)
            .with_help(format!("add `@unique` to `{target}` of `{contract}`")),
    )
}

pub(super) fn too_long(
    entry: &ContractEntry,
    field: &str,
    tag: &str,
    shortest: usize,
) -> GenerationFailure {
    let message = format!(
        "the shortest string for `{field}` has {shortest} characters, but at most {MAX_LENGTH} \
         are generated"
    );
    problem(
        Diagnostic::new(
            &TEXT_TOO_LONG,
            span(entry, &format!("field/{field}/@{tag}")),
            message,
        )
        .with_help("allow shorter strings"),
    )
}

/// Reports a reference cycle. `cycle` lists each reference with its contract.
pub(super) fn cycle(
    planner: &SynthPlanner<'_>,
    cycle: &[(&str, &ForeignKey)],
) -> GenerationFailure {
    let mut spans = cycle.iter().filter_map(|(contract, reference)| {
        Some(
            RuleRef::OfField("references", reference.column.clone())
                .span(planner.entry(contract).ok()?),
        )
    });
    let fields: Vec<String> = cycle
        .iter()
        .chain(cycle.first())
        .map(|(contract, reference)| format!("`{contract}.{}`", reference.column))
        .collect();

    let message = format!("references form a cycle: {}", fields.join(" → "));
    let first = Diagnostic::new(
        &REFERENCE_CIRCLE,
        spans.next().unwrap_or_else(|| DiagnosticSpan::file("")),
        message,
    );
    problem(
        spans
            .fold(first, |all, span| {
                all.with_secondary(span, "the cycle continues here")
            })
            .with_help("remove one of these references"),
    )
}
