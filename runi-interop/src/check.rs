//! Checks imported contracts with the compiler, without a workspace.
//!
//! Other formats allow what contracts do not: patterns with look-around, defaults of the wrong
//! type, bounds in the wrong order. Importers convert everything that they know, and
//! [`remove_invalid_parts`] removes the rest. So generated contracts always pass `runi check`.

use crate::import::ImportInput;
use crate::{ConversionLoss, ImportError, ImportedContracts};
use runi_lang::ast::{ItemSpans, StepDef};
use runi_lang::check::{
    ContractEntry, DatasetEntry, DatasetKey, StepEntry, StepKey, WorkspaceLookup, check_contract,
};
use runi_lang::syntax::write::{self, UnwritablePart};
use runi_lang::syntax::{FileKind, parse};
use runi_lang::workspace::{Environment, Herd};
use runi_model::contract::{Contract, Field, NestedField};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, SpanTarget};
use runi_model::diagnostics::interop::unwritable;
use runi_model::diagnostics::names::UNKNOWN_CONTRACT;
use runi_sql::DataFusionEngine;
use std::sync::Arc;

/// A workspace without other files.
struct EmptyWorkspace(Environment);

impl WorkspaceLookup for EmptyWorkspace {
    fn contract(&self, _: &str) -> Option<ContractEntry> {
        None
    }
    fn contract_names(&self) -> Vec<String> {
        Vec::new()
    }
    fn steps(&self, _: &str) -> Vec<Arc<StepEntry>> {
        Vec::new()
    }
    fn step_names(&self) -> Vec<String> {
        Vec::new()
    }
    fn step_body(&self, _: &StepKey) -> Option<Arc<StepDef>> {
        None
    }
    fn datasets(&self, _: &DatasetKey) -> Vec<Arc<DatasetEntry>> {
        Vec::new()
    }
    fn dataset_names(&self) -> Vec<String> {
        Vec::new()
    }
    fn environment(&self) -> &Environment {
        &self.0
    }
    fn herd(&self, _: &str) -> Option<Arc<Herd>> {
        None
    }
    fn herd_names(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Checks a contract on its own, and returns only errors, each with the item of the contract that
/// it belongs to: `Trade/field/price/@range`.
///
/// References to other contracts are not checked: the workspace does that.
///
/// # Errors
/// The contract cannot be written to a file.
pub(crate) fn find_errors(
    contract: &Contract,
) -> Result<Vec<(Option<String>, Diagnostic)>, UnwritablePart> {
    let text = write::contract(contract)?;
    let (file, mut problems) = runi_lang::lower::contracts("", &parse(&text, FileKind::Contract));
    if !problems.iter().any(Diagnostic::is_error) {
        problems.extend(check_contract(
            "",
            &file,
            &EmptyWorkspace(Environment::default()),
            &**DataFusionEngine::shared(),
        ));
    }
    problems.retain(|problem| problem.is_error() && problem.code != UNKNOWN_CONTRACT.id);
    Ok(problems
        .into_iter()
        .map(|problem| (item_of(&problem, &file.spans), problem))
        .collect())
}

/// The smallest item of the contract that contains a problem.
fn item_of(problem: &Diagnostic, spans: &ItemSpans) -> Option<String> {
    match &problem.span.at {
        SpanTarget::Item(item) => Some(item.0.clone()),
        SpanTarget::Range(range) => {
            let around = spans
                .0
                .iter()
                .filter(|(_, span)| span.contains_range(*range));
            around
                .min_by_key(|(_, span)| span.len())
                .map(|(key, _)| key.clone())
        }
        SpanTarget::File => None,
    }
}

/// Removes everything from the contracts that the compiler rejects, and reports it as losses.
///
/// # Errors
/// A contract cannot be written to a file, or an invalid part cannot be removed on its own.
pub(crate) fn remove_invalid_parts(
    mut imported: ImportedContracts,
    input: &ImportInput<'_>,
) -> Result<ImportedContracts, ImportError> {
    let mut diagnostics = Vec::new();
    for contract in &mut imported.contracts {
        // Each iteration removes one part, or ends the loop.
        loop {
            let errors = match find_errors(contract) {
                Ok(errors) => errors,
                Err(error) => {
                    diagnostics.push(unwritable(
                        DiagnosticSpan::file(input.name),
                        &error.at,
                        &error.why,
                    ));
                    break;
                }
            };
            let Some((item, problem)) = errors.into_iter().next() else {
                break;
            };

            let item = item.as_deref().unwrap_or(&contract.name).to_owned();
            let Some(removed) = remove_item(contract, &item) else {
                diagnostics.push(unwritable(
                    DiagnosticSpan::file(input.name),
                    &item,
                    &problem.message,
                ));
                break;
            };
            imported.losses.push(ConversionLoss::new(
                field_path(&contract.name, &item),
                format!("{removed} is dropped: {}", problem.message),
            ));
        }
    }

    if diagnostics.is_empty() {
        Ok(imported)
    } else {
        Err(ImportError::Source { diagnostics })
    }
}

/// Converts `Trade/field/price/@range` to `Trade.price`.
fn field_path(contract: &str, item: &str) -> String {
    let mut steps = item.split('/').skip(1);
    match (steps.next(), steps.next()) {
        (Some("field"), Some(field)) => format!("{contract}.{field}"),
        _ => contract.to_owned(),
    }
}

/// Removes an item and returns its name. Returns `None` if it cannot be removed.
fn remove_item(contract: &mut Contract, item: &str) -> Option<String> {
    let mut steps = item.split('/').skip(1);
    match (steps.next()?, steps.next()) {
        ("field", Some(_)) => {
            let (name, tag) = item.split_once("/field/")?.1.split_once("/@")?;
            let tag = tag.split('/').next()?;
            let removed = match contract.fields.iter_mut().find(|field| field.name == name) {
                Some(field) => remove_field_tag(field, tag),
                None => (contract.fields.iter_mut())
                    .find_map(|column| remove_nested_tag(column, name, tag)),
            };
            removed.map(|tag| format!("`{tag}`"))
        }
        ("rule", Some(index)) => {
            let index: usize = index.parse().ok()?;
            (index < contract.rules.len())
                .then(|| format!("the rule \"{}\"", contract.rules.remove(index).title))
        }
        (tag, _) => {
            remove_contract_tag(contract, tag.strip_prefix('@')?).map(|tag| format!("`{tag}`"))
        }
    }
}

/// Removes a tag of the contract. `unique#2` is the second `@unique`.
fn remove_contract_tag(contract: &mut Contract, tag: &str) -> Option<String> {
    let (name, number) = tag.split_once('#').unwrap_or((tag, "1"));
    let index = number.parse::<usize>().ok()?.checked_sub(1)?;

    match name {
        "key" | "unique" => {
            let mut same_kind = contract
                .keys
                .iter()
                .enumerate()
                .filter(|(_, key)| key.primary == (name == "key"));
            let (position, _) = same_kind.nth(index)?;
            Some(format!(
                "@{name}({})",
                contract.keys.remove(position).columns.join(", ")
            ))
        }
        "references" if index < contract.references.len() => Some(format!(
            "@references({})",
            contract.references.remove(index).column
        )),
        "renamed_from" if index < contract.renamed.len() => Some(format!(
            "@renamed_from({})",
            contract.renamed.remove(index).from
        )),
        "freshness" => contract.freshness.take().map(|_| "@freshness".to_owned()),
        _ => None,
    }
}

/// Removes a rule of the nested field `name`, such as `address.zip`, if it is inside `column`.
fn remove_nested_tag(column: &mut Field, name: &str, tag: &str) -> Option<String> {
    let path = name.strip_prefix(&column.name)?;
    let all = &mut column.rules.nested;
    let nested = all.iter_mut().find(|it| it.path.to_string() == path)?;
    nested.rules.value_rules().find(|(rule, _)| *rule == tag)?;
    nested.rules.remove(tag);

    all.retain(|it| {
        let undeclared = NestedField {
            path: it.path.clone(),
            ..NestedField::default()
        };
        *it != undeclared
    });
    Some(format!("@{tag}"))
}

fn remove_field_tag(field: &mut Field, tag: &str) -> Option<String> {
    let rules = &mut field.rules;
    let existed = match tag {
        "range" => rules.range.take().is_some(),
        "length" => rules.length.take().is_some(),
        "matches" => {
            return rules
                .matches
                .take()
                .map(|(pattern, _)| format!("@matches({pattern})"));
        }
        "format" => {
            return rules
                .format
                .take()
                .map(|(format, _)| format!("@format({format})"));
        }
        "unique" => rules.unique.take().is_some(),
        "enum_policy" => rules.enumeration.take().is_some(),
        "type" => rules.conversion.take().is_some(),
        "default" => {
            return field
                .default
                .take()
                .map(|default| format!("@default({default})"));
        }
        "mask" => {
            return field
                .sensitivity
                .mask
                .take()
                .map(|mask| format!("@mask({})", mask.name()));
        }
        _ => false,
    };

    existed.then(|| format!("@{tag}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::ImportOptions;

    fn check(text: &str) -> Result<ImportedContracts, ImportError> {
        let (file, problems) = runi_lang::lower::contracts("c", &parse(text, FileKind::Contract));
        assert!(problems.is_empty(), "{problems:?}");
        let options = ImportOptions::default();
        let input = ImportInput {
            name: "c",
            bytes: b"",
            path: None,
            options: &options,
        };
        remove_invalid_parts(
            ImportedContracts {
                contracts: file.contracts,
                ..ImportedContracts::default()
            },
            &input,
        )
    }

    #[test]
    fn invalid_parts_are_removed_and_reported() {
        let text = "Contract: T\n\n  a  string  @matches(\"(?!x).*\") @format(emial) @default(\"x\")  \"about a\"\n  b  int64  @range(min=9, max=1) @length(min=1) @mask(hash)\n  \
                    c  date  @default(\"soon\")\n\n  @key(z)\n  @unique(a)\n  @unique(a, y)\n  @rule \"odd\": nothing > 1\n  @rule \"even\": b > 1\n  @references(b, Other.b)\n  @freshness(1d, on=c)\n";
        let imported = check(text).unwrap();
        let losses: Vec<String> = imported
            .losses
            .iter()
            .map(|loss| format!("{}: {}", loss.at, loss.message))
            .collect();

        assert_eq!(
            write::file(&imported.contracts).unwrap(),
            "Contract: T\n\n  a  string  @default(\"x\")  \"about a\"\n  b  int64\n  c  date\n\n  @unique(a)\n  @rule \"even\": b > 1\n  @references(b, Other.b)\n"
        );
        assert_eq!(losses.len(), 10, "{losses:#?}");
        assert!(
            losses
                .iter()
                .any(|loss| loss.starts_with("T.a: `@matches((?!x).*)` is dropped: ")),
            "{losses:#?}"
        );
        assert!(
            losses
                .iter()
                .any(|loss| loss
                    .starts_with("T: the rule \"odd\" is dropped: unknown column `nothing`")),
            "{losses:#?}"
        );
    }

    #[test]
    fn invalid_rules_of_nested_fields_are_removed() {
        let valid = "Contract: T\n\n  v  struct<a: int64>\n";
        let imported = check(&format!("{valid}  v.a  @range(min=9, max=1)\n")).unwrap();

        assert_eq!(write::file(&imported.contracts).unwrap(), valid);
        assert_eq!(imported.losses.len(), 1);
    }

    #[test]
    fn valid_parts_stay_and_parts_that_cannot_be_removed_are_errors() {
        let text = "Contract: T\n\n  a  string  @required @pii(email)\n\n  @key(a)\n";
        assert_eq!(write::file(&check(text).unwrap().contracts).unwrap(), text);
        let error = check("Contract: T\n\n  a  string\n\n  @reserved(a)\n").unwrap_err();
        assert_eq!(error.code(), "E1006");
    }
}
