//! Generates an `Examples:` block from tables.

use super::source::{SyntheticSource, size};
use crate::capture::INVALID;
use crate::example::scenario_case;
use crate::report::TestOutcome;
use crate::table::TestTable;
use runi_lang::ast::{self, ExamplesBlock, Spanned, TagArgs};
use runi_lang::lower;
use runi_lang::syntax::text::quote;
use runi_lang::syntax::{FileKind, fmt, parse};
use runi_model::diagnostic::TextRange;
use runi_model::ir::Pipeline;

/// The header that makes an example a valid feature file.
const HEAD: &str = "Feature: F\n\nScenario: S\n";

#[derive(Debug, Clone)]
pub(super) struct GeneratedExample {
    given: Vec<(String, TestTable)>,
    pub(super) then: Vec<(String, TestTable)>,
}

impl GeneratedExample {
    /// An example that expects an empty quarantine.
    pub(super) fn new(sources: &[SyntheticSource], tables: &[TestTable]) -> Self {
        // A source without a table has no rows, but an example needs one table.
        let named = sources
            .iter()
            .zip(tables)
            .enumerate()
            .filter(|(at, (_, table))| !table.rows.is_empty() || *at == 0 && size(tables) == 0);
        let given = named
            .map(|(_, (source, table))| (source.name.clone(), table.clone()))
            .collect();
        Self {
            given,
            then: vec![(INVALID.to_owned(), TestTable::new(["rules"], Vec::new()))],
        }
    }

    /// The example as a syntax tree.
    pub(super) fn to_ast(&self) -> ExamplesBlock {
        fn spanned<T>(value: T) -> Spanned<T> {
            Spanned::new(value, TextRange::default())
        }

        let range = TextRange::default();
        let table = |(name, table): &(String, TestTable)| ast::ExampleTable {
            name: Some(spanned(name.clone())),
            header: table.columns.iter().cloned().map(spanned).collect(),
            rows: table
                .rows
                .iter()
                .map(|row| ast::TableRow {
                    cells: row.iter().cloned().map(spanned).collect(),
                    range,
                })
                .collect(),
            range,
        };

        let input = self.given.iter().map(table).collect();
        let output = self.then.iter().map(table).collect();
        ExamplesBlock {
            title: spanned(String::new()),
            args: TagArgs::default(),
            input,
            output,
            range,
        }
    }

    /// Whether the example passes. Runs the rendered text, because that is what users paste into a
    /// file.
    pub(super) fn passes(&self, pipeline: &Pipeline) -> bool {
        let parsed = parse(
            &format!("{HEAD}{}", self.to_text("rows")),
            FileKind::Feature,
        );
        let (feature, _) = lower::feature("", &parsed);
        let example = feature
            .scenarios
            .iter()
            .flat_map(|scenario| &scenario.examples)
            .next()
            .filter(|_| parsed.problems.is_empty());
        example.is_some_and(|example| {
            scenario_case(pipeline, example)
                .is_ok_and(|case| matches!(case.run(pipeline), TestOutcome::Passed))
        })
    }

    /// Renders the example as `runi fmt` would format it in a scenario.
    pub(super) fn to_text(&self, title: &str) -> String {
        // Anything else could be read as arguments, or as a comment.
        let title: String = title
            .chars()
            .map(|c| {
                if c.is_alphanumeric() || "_,.:-".contains(c) {
                    c
                } else {
                    ' '
                }
            })
            .collect();
        let mut text = format!(
            "{HEAD}Examples: {}\n",
            title.split_whitespace().collect::<Vec<_>>().join(" ")
        );

        self.given
            .iter()
            .for_each(|(name, table)| write_table(&mut text, "Given", name, table));
        text.push_str("become\n");
        self.then
            .iter()
            .for_each(|(name, table)| write_table(&mut text, "Then", name, table));

        let formatted = fmt::format(&text, FileKind::Feature);
        formatted
            .strip_prefix(HEAD)
            .unwrap_or(&formatted)
            .trim_start_matches('\n')
            .to_owned()
    }
}

fn write_table(text: &mut String, keyword: &str, name: &str, table: &TestTable) {
    let is_word = name.chars().all(|c| c.is_alphanumeric() || c == '_');
    text.push_str(&format!(
        "{keyword} {}\n",
        if is_word {
            name.to_owned()
        } else {
            quote(name)
        }
    ));

    let header: Vec<Option<String>> = table.columns.iter().cloned().map(Some).collect();
    for row in std::iter::once(&header).chain(&table.rows) {
        let cells = row.iter().map(|cell| match cell.as_deref() {
            None => "null".to_owned(),
            Some(cell)
                if ["", "null"].contains(&cell)
                    || cell.trim() != cell
                    || cell.starts_with('"')
                    || cell.contains('|') =>
            {
                quote(cell)
            }
            Some(cell) => cell.to_owned(),
        });
        text.push_str(&format!("| {} |\n", cells.collect::<Vec<_>>().join(" | ")));
    }
}
