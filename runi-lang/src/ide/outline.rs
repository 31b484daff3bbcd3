//! Document and workspace symbols, and code lenses for previews and tests.

use super::WorkspaceAnalysis;
use super::document::child_text;
use crate::ast::ExamplesBlock;
use crate::lower::children;
use crate::syntax::SyntaxKind;
use crate::workspace::index::ExportNamespace;
use rowan::TextRange;
use runi_model::name::slug;

/// The maximum number of search results, since each requires parsing its file.
const MAX_FOUND: usize = 128;

/// What an item or a completion is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutlineKind {
    Contract,
    Column,
    Scenario,
    /// A reusable step.
    Step,
    /// A source, a step or a sink of a scenario.
    Table,
    Test,
    Keyword,
    Argument,
    Value,
    Function,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutlineItem {
    pub name: String,
    pub detail: String,
    pub kind: OutlineKind,
    pub range: TextRange,
    /// Inside `range`.
    pub name_range: TextRange,
    pub children: Vec<OutlineItem>,
}

impl OutlineItem {
    fn new(
        kind: OutlineKind,
        name: &str,
        detail: &str,
        range: TextRange,
        name_range: TextRange,
    ) -> Self {
        // Editors reject a symbol without a name.
        let name = if name.trim().is_empty() { "?" } else { name };
        Self {
            name: name.to_owned(),
            detail: detail.to_owned(),
            kind,
            range: range.cover(name_range),
            name_range,
            children: Vec::new(),
        }
    }

    fn of_example(example: &ExamplesBlock) -> Self {
        Self::new(
            OutlineKind::Test,
            &example.title.value,
            "example",
            example.range,
            example.title.range,
        )
    }

    fn with(self, mut children: Vec<Self>) -> Self {
        children.sort_by_key(|child| child.range.start());
        Self { children, ..self }
    }
}

/// A code lens: an action that can be run at a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunLens {
    pub range: TextRange,
    pub action: LensAction,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LensAction {
    /// Shows the rows of `SCENARIO.STEP`.
    Preview(String),
    /// Runs this number of tests, which begin in the range.
    Tests(usize, TextRange),
}

impl WorkspaceAnalysis {
    /// The items of a file, in their order.
    #[must_use]
    pub fn outline(&self, path: &str) -> Vec<OutlineItem> {
        let Some(document) = self.document(path) else {
            return Vec::new();
        };

        let mut items = Vec::new();
        for contract in children(&document.tree, SyntaxKind::Contract) {
            let Some((name, name_range)) = child_text(&contract, SyntaxKind::Name) else {
                continue;
            };
            let fields = children(&contract, SyntaxKind::Field).filter_map(|field| {
                let (name, name_range) = child_text(&field, SyntaxKind::Name)?;
                let (ty, _) = child_text(&field, SyntaxKind::Type).unwrap_or_default();
                Some(OutlineItem::new(
                    OutlineKind::Column,
                    &name,
                    &ty,
                    field.text_range(),
                    name_range,
                ))
            });

            items.push(
                OutlineItem::new(
                    OutlineKind::Contract,
                    &name,
                    "",
                    contract.text_range(),
                    name_range,
                )
                .with(fields.collect()),
            );
        }

        let Some(feature) = document.feature() else {
            return items;
        };
        for step in &feature.steps {
            let examples = step.examples.iter().map(OutlineItem::of_example).collect();
            items.push(
                OutlineItem::new(
                    OutlineKind::Step,
                    &step.display_name(),
                    "",
                    step.range,
                    step.name.range,
                )
                .with(examples),
            );
        }

        for scenario in &feature.scenarios {
            let table = |name: &str, detail: &str, range: TextRange| {
                OutlineItem::new(OutlineKind::Table, name, detail, range, range)
            };
            let mut parts: Vec<OutlineItem> = scenario
                .sources
                .iter()
                .map(|source| table(&source.view(), "source", source.range))
                .collect();
            for step in &scenario.steps {
                let whole = step
                    .body
                    .sql()
                    .fold(step.range, |range, sql| range.cover(sql.range));
                parts.push(OutlineItem::new(
                    OutlineKind::Table,
                    step.view(),
                    "step",
                    whole,
                    step.name.range,
                ));
            }

            parts.extend(
                scenario
                    .sinks
                    .iter()
                    .zip(scenario.sink_names())
                    .map(|(sink, name)| table(&name, "sink", sink.range)),
            );
            parts.extend(scenario.examples.iter().map(OutlineItem::of_example));

            items.push(
                OutlineItem::new(
                    OutlineKind::Scenario,
                    &scenario.name.value,
                    "",
                    scenario.range,
                    scenario.name.range,
                )
                .with(parts),
            );
        }

        items.sort_by_key(|item| item.range.start());
        items
    }

    /// The contracts, reusable steps and scenarios whose names have the letters of `query` in this
    /// order, each with its path. The best matches come first.
    #[must_use]
    pub fn search(&self, query: &str) -> Vec<(String, OutlineItem)> {
        let (workspace, query) = (&self.current.workspace, query.to_lowercase());
        let mut found = Vec::new();
        for file in workspace.index().files() {
            for export in file.exports.iter() {
                let name = export
                    .item
                    .split_once('/')
                    .map_or(export.item.as_str(), |(_, name)| name);
                let lower = name.to_lowercase();
                let mut letters = lower.chars();
                if query
                    .chars()
                    .all(|wanted| letters.any(|letter| letter == wanted))
                {
                    found.push((
                        (!lower.contains(&query), name.len(), name),
                        &file.path,
                        export,
                    ));
                }
            }
        }

        found.sort_by_key(|(rank, ..)| *rank);
        let items = found
            .into_iter()
            .take(MAX_FOUND)
            .filter_map(|((.., name), path, export)| {
                let range = workspace.model(path)?.items.spans().get(&export.item)?;
                let kind = match export.space {
                    ExportNamespace::Contract => OutlineKind::Contract,
                    ExportNamespace::Step => OutlineKind::Step,
                    ExportNamespace::Scenario => OutlineKind::Scenario,
                };
                Some((
                    path.to_string(),
                    OutlineItem::new(kind, name, "", range, range),
                ))
            });
        items.collect()
    }

    /// The previews and tests of a file, in their order. Only a file of the workspace has any.
    #[must_use]
    pub fn lenses(&self, path: &str) -> Vec<RunLens> {
        let document = self
            .document(path)
            .filter(|_| self.current.workspace.has_file(path));
        let Some(feature) = document.as_ref().and_then(|document| document.feature()) else {
            return Vec::new();
        };

        let mut lenses = Vec::new();
        for step in &feature.steps {
            lenses.extend(test_lenses(
                step.name.range,
                step.range,
                step.examples.iter().map(|example| example.range),
            ));
        }

        for scenario in &feature.scenarios {
            let sources = scenario
                .sources
                .iter()
                .map(|source| (source.view(), source.range));
            for (view, range) in sources.chain(
                scenario
                    .steps
                    .iter()
                    .map(|step| (step.view().to_owned(), step.range)),
            ) {
                lenses.push(RunLens {
                    range,
                    action: LensAction::Preview(format!("{}.{view}", slug(&scenario.name.value))),
                });
            }

            let tests = scenario
                .examples
                .iter()
                .map(|example| example.range)
                .chain(scenario.goldens.iter().map(|golden| golden.range));
            lenses.extend(test_lenses(
                scenario.name.range,
                scenario.range,
                tests.chain(scenario.synthetic.iter().map(|rows| rows.range)),
            ));
        }

        lenses.sort_by_key(|lens| lens.range.start());
        lenses
    }
}

/// A lens for each test, and one at the title of an item with several.
fn test_lenses(
    title: TextRange,
    item: TextRange,
    tests: impl Iterator<Item = TextRange>,
) -> Vec<RunLens> {
    let starts = tests.map(|test| TextRange::empty(test.start()));
    let mut lenses: Vec<RunLens> = starts
        .map(|range| RunLens {
            range,
            action: LensAction::Tests(1, range),
        })
        .collect();
    if lenses.len() > 1 {
        lenses.push(RunLens {
            range: title,
            action: LensAction::Tests(lenses.len(), item),
        });
    }
    lenses
}
