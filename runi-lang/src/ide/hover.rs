//! Describes the name under the cursor: its type, its contract, why it is sensitive, and where its
//! values come from.

use super::datasets::DatasetReference;
use super::document::{EditorDocument, tokens};
use super::names::{OccurrenceRole, Symbol};
use super::scope::{SqlScope, sql_name};
use super::{SqlFunctionExamples, WorkspaceAnalysis, vocabulary};
use crate::check::{ColumnFacts, WorkspaceLookup};
use crate::syntax::text::dedent;
use crate::syntax::{SyntaxKind, SyntaxNode};
use rowan::{TextRange, TextSize};
use runi_model::sql::Influence;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HoverInfo {
    pub range: TextRange,
    /// A declaration.
    pub code: String,
    /// Paragraphs with names in backticks. They contain untrusted text, so they must not be
    /// rendered as Markdown.
    pub notes: Vec<String>,
}

impl WorkspaceAnalysis {
    /// Describes the name at a byte offset in the file at `path`.
    #[must_use]
    pub fn hover(
        &self,
        path: &str,
        offset: TextSize,
        functions: impl FnOnce() -> SqlFunctionExamples,
    ) -> Option<HoverInfo> {
        let document = self.document(path)?;
        if let Some(reference) = document.reference_at(offset) {
            return describe_reference(&document, &reference);
        }
        let Some(name) = document.name_at(offset) else {
            return describe_built_in(&document, offset, functions);
        };

        let (code, notes) = match (&name.column, &name.symbol) {
            (Some(column), _) => (declaration(column), self.describe_column(column, path)),
            (None, Symbol::View { item, name }) => describe_view(&document, *item, name)?,
            (None, Symbol::Herd(herd)) => (
                format!("@herd({herd})"),
                vec![format!(
                    "It is defined in `{}`.",
                    self.current.workspace.herd_path(herd)?
                )],
            ),
            (
                None,
                Symbol::Field {
                    contract,
                    name: field,
                },
            ) => {
                let entry = document.lookup.contract(contract);
                let labels = entry.iter().flat_map(|entry| {
                    let contract = &entry.binding.contract;
                    contract
                        .field(field)
                        .map(|field| contract.labels_of(field))
                        .unwrap_or_default()
                });
                let labels: Vec<String> = labels.map(|label| label.to_string()).collect();
                let mut notes = vec![format!("A field of `{contract}`.")];
                notes.extend(
                    (!labels.is_empty()).then(|| format!("Sensitive: `{}`", labels.join(" "))),
                );
                (one_line(&self.declaration_node(&name.symbol, path)?), notes)
            }
            (None, symbol) => {
                let (code, doc) = without_doc(&self.declaration_node(symbol, path)?);
                (
                    code,
                    doc.into_iter()
                        .chain([format!(
                            "It is defined in `{}`.",
                            self.defining_file(symbol, path)
                        )])
                        .collect(),
                )
            }
        };

        Some(HoverInfo {
            range: name.range,
            code,
            notes,
        })
    }

    /// The node of a contract, a field or a reusable step.
    fn declaration_node(&self, symbol: &Symbol, path: &str) -> Option<SyntaxNode> {
        let defining_file = self.defining_file(symbol, path);
        let document = self.document(&defining_file)?;
        let name = document
            .occurrences(symbol)
            .into_iter()
            .find(|name| name.role == OccurrenceRole::Definition)?;
        let token = document.token_before(name.range.end())?;
        token.parent_ancestors().find(|node| {
            matches!(
                node.kind(),
                SyntaxKind::Field | SyntaxKind::Contract | SyntaxKind::StepDef
            )
        })
    }

    fn describe_column(&self, column: &ColumnFacts, path: &str) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some((contract, name)) = &column.field {
            let field = self.declaration_node(
                &Symbol::Field {
                    contract: contract.clone(),
                    name: name.clone(),
                },
                path,
            );
            notes.extend(
                field.map(|field| format!("Contract `{contract}`: `{}`", one_line(&field))),
            );
        }

        notes.extend(
            column
                .sensitive
                .iter()
                .map(|(field, labels)| format!("Sensitive: `{field}` is `{labels}`")),
        );

        let origins = column.origins.iter().map(|(origin, influence)| {
            let how = match influence {
                Influence::Identity => "unchanged",
                Influence::Aggregation => "aggregated",
                Influence::Count => "counted",
                Influence::Conditional => "decides the value",
                Influence::Transformation => "transformed",
            };
            format!("`{}.{}` ({how})", origin.view, origin.column)
        });
        let origins: Vec<String> = origins.collect();
        notes.extend((!origins.is_empty()).then(|| format!("Lineage: {}", origins.join(", "))));
        notes
    }
}

fn declaration(column: &ColumnFacts) -> String {
    let name = sql_name(&column.name);
    format!(
        "{name}  {}{}",
        column.ty,
        if column.is_never_null {
            "  @required"
        } else {
            ""
        }
    )
}

fn one_line(node: &SyntaxNode) -> String {
    node.to_string()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// The text of an item without its examples, and its documentation.
fn without_doc(item: &SyntaxNode) -> (String, Option<String>) {
    let (mut code, mut doc) = (String::new(), None);
    for part in item.children_with_tokens() {
        match part.kind() {
            SyntaxKind::Docstring => doc = Some(dedent(&part.to_string())),
            SyntaxKind::Examples => {}
            _ => code.push_str(&part.to_string()),
        }
    }
    (
        code.lines()
            .filter(|line| !line.trim().is_empty())
            .collect::<Vec<_>>()
            .join("\n"),
        doc,
    )
}

fn describe_reference(
    document: &EditorDocument<'_>,
    reference: &DatasetReference<'_>,
) -> Option<HoverInfo> {
    let item = reference.scenario.range.start();
    let (code, mut notes) = describe_view(document, item, &reference.source.view())?;
    let writer = &reference.writer;
    notes.push(format!(
        "Written by `{}` in `{}`.",
        writer.scenario, writer.file
    ));
    Some(HoverInfo {
        range: reference.range,
        code,
        notes,
    })
}

fn describe_view(
    document: &EditorDocument<'_>,
    item: TextSize,
    name: &str,
) -> Option<(String, Vec<String>)> {
    let scenario = document
        .feature()?
        .scenarios
        .iter()
        .find(|scenario| scenario.range.start() == item)?;
    let tables = document.tables(scenario, true);
    let table = SqlScope::after(&tables, scenario, 0).table(name)?;

    let line = |column: &ColumnFacts| {
        format!(
            "\n  {}{}",
            declaration(column),
            if column.sensitive.is_empty() {
                ""
            } else {
                "  # sensitive"
            }
        )
    };
    let code = std::iter::once(name.to_owned())
        .chain(table.columns.iter().map(line))
        .collect();

    let mut notes = Vec::new();
    if let Some(source) = scenario.sources.iter().find(|source| source.view() == name) {
        notes.extend(
            source
                .args
                .text("contract")
                .map(|contract| format!("A source with the contract `{contract}`.")),
        );
    } else {
        let mut sources: Vec<String> = table
            .columns
            .iter()
            .flat_map(|column| &column.origins)
            .map(|(of, _)| format!("`{}`", of.view))
            .collect();
        sources.sort_unstable();
        sources.dedup();
        notes.extend((!sources.is_empty()).then(|| format!("Lineage: {}", sources.join(", "))));
    }

    if table.columns.is_empty() {
        notes.push("Its columns are unknown, because of an error in it or above it.".to_owned());
    }
    Some((code, notes))
}

/// Describes a tag or a function.
fn describe_built_in(
    document: &EditorDocument<'_>,
    offset: TextSize,
    functions: impl FnOnce() -> SqlFunctionExamples,
) -> Option<HoverInfo> {
    let is_word = |kind| matches!(kind, SyntaxKind::TagName | SyntaxKind::Ident);
    let token = tokens(&document.tree)
        .find(|token| is_word(token.kind()) && token.text_range().contains_inclusive(offset))?;
    let range = token.text_range();

    if let Some(name) = token.text().strip_prefix('@') {
        let tag = vocabulary::tag(name)?;
        return Some(HoverInfo {
            range,
            code: token.text().to_owned(),
            notes: vec![tag.meaning.to_owned()],
        });
    }

    let is_call = token
        .next_token()
        .is_some_and(|next| next.kind() == SyntaxKind::LParen)
        && token.parent()?.kind() == SyntaxKind::Body;
    let code = is_call
        .then(functions)?
        .remove(&token.text().to_lowercase())??;
    Some(HoverInfo {
        range,
        code,
        notes: Vec::new(),
    })
}
