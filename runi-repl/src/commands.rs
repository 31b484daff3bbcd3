//! Shell commands, which start with `:`.

use crate::catalog::{ALIAS, CatalogColumns, view};
use crate::error::ReplError;
use crate::export::ExportHost;
use crate::operations::{OPERATIONS, table};
use crate::rows::{self, PreviewRows, RowRequest, StopCondition};
use crate::select::SelectBuilder;
use crate::session::{ReplOutput, ReplReply, ReplSession, ReplyNote};
use runi_model::text::{number, plural};
use runi_test::table::TestTable;
use std::fmt::Write;

/// The name of each command, its argument, and what it does.
pub(crate) const COMMANDS: &[(&str, &str, &str)] = &[
    ("tables", "", "list the tables"),
    ("columns", "[TABLE]", "list columns and types"),
    ("record", "[N]", "show one row in full"),
    ("limit", "N", "show up to N rows"),
    ("sql", "", "show the steps so far"),
    ("step", "[SCENARIO]", "run the next step"),
    ("export", "NAME", "write a scenario"),
    ("help", "", "show this text"),
    ("quit", "", "leave"),
];

/// The largest row count that a command accepts.
const MAX_ROWS: usize = 100_000;

fn help() -> String {
    let mut text = "A line is SQL, operations or paths:\n  \
         select symbol from trades;\n  \
         trades | sort -price | take 3\n  \
         events | .items[] | select(.n > 1)\n  \
         large = trades | filter price > 9\n\
         Without a table, a line starts from\n\
         the last result. In SQL, that is `_`.\n\
         SQL can have several lines, and ends\n\
         with `;` or an empty line.\n\n\
         Operations:\n"
        .to_owned();
    for (_, example) in OPERATIONS {
        let _ = writeln!(text, "  {example}");
    }
    text.push_str("\nCommands:\n");
    for (name, argument, purpose) in COMMANDS {
        let _ = writeln!(text, "  {:16} {purpose}", format!(":{name} {argument}"));
    }
    text
}

fn list<const N: usize>(columns: [&str; N], rows: impl Iterator<Item = [String; N]>) -> ReplReply {
    let rows = rows.map(|row| row.map(Some).to_vec()).collect();
    let table = TestTable {
        columns: columns.map(str::to_owned).to_vec(),
        rows,
        ..TestTable::default()
    };
    ReplOutput::Rows(PreviewRows {
        table,
        ..PreviewRows::default()
    })
    .into()
}

fn count(argument: &str) -> Result<usize, ReplError> {
    let count = argument
        .parse()
        .ok()
        .filter(|count| (1..=MAX_ROWS).contains(count));
    count.ok_or_else(|| {
        ReplError::new(format!(
            "the command needs a number from 1 to {}",
            number(MAX_ROWS as u64)
        ))
        .at(argument)
    })
}

impl ReplSession {
    /// Runs a command. `line` excludes the leading colon.
    pub(crate) fn command(
        &mut self,
        line: &str,
        host: &dyn ExportHost,
        stop: StopCondition<'_>,
    ) -> Result<ReplReply, ReplError> {
        let (name, argument) = line
            .split_once(char::is_whitespace)
            .map_or((line, ""), |(name, argument)| (name, argument.trim()));

        match name {
            "help" => Ok(ReplOutput::Text(help()).into()),
            "quit" | "q" => Ok(ReplOutput::Quit.into()),
            "tables" => Ok(self.tables()),
            "columns" => {
                let columns = match argument {
                    "" => self.current()?.1.clone(),
                    name => self
                        .chain
                        .columns(&table(&self.chain, &self.names, name)?.from),
                };
                let visibility = |name: &String| {
                    if columns.sensitive.contains(name) {
                        "***"
                    } else {
                        "values"
                    }
                    .to_owned()
                };
                let rows = columns.all.iter().map(|column| {
                    [
                        column.name.clone(),
                        column.ty.to_string(),
                        visibility(&column.name),
                    ]
                });
                Ok(list(["column", "type", "shows"], rows))
            }
            "limit" => {
                self.limit = count(argument)?;
                Ok(ReplReply::default())
            }
            "record" => self.record(
                if argument.is_empty() {
                    1
                } else {
                    count(argument)?
                },
                stop,
            ),
            "sql" => {
                let mut chain = self.chain.clone();
                let last = chain.close(&self.current()?.0, None)?.from;
                let text: String = chain
                    .upstream_of(&last)
                    .1
                    .iter()
                    .map(|step| step.text())
                    .collect();
                Ok(ReplOutput::Text(if text.is_empty() {
                    SelectBuilder::of(&last).sql()
                } else {
                    text
                })
                .into())
            }
            "step" => self.step(argument, stop),
            "export" => self.export(argument, host, stop),
            _ => Err(ReplError::unknown(
                "command",
                name,
                COMMANDS.iter().map(|(name, ..)| *name),
                "`:help` lists the commands",
            )),
        }
    }

    fn tables(&self) -> ReplReply {
        let catalog = &self.chain.catalog;
        let tables = catalog
            .tables
            .iter()
            .filter(|(name, entry)| !self.names.contains_key(*name) && entry.kind != ALIAS)
            .map(|(name, entry)| {
                let scenario = catalog
                    .pipelines
                    .get(entry.pipeline)
                    .map(|pipeline| pipeline.slug.clone());
                [
                    name.clone(),
                    entry.kind.to_owned(),
                    scenario.unwrap_or_default(),
                ]
            });

        list(
            ["table", "kind", "scenario"],
            tables.chain(
                self.names
                    .keys()
                    .map(|name| [name.clone(), "result".to_owned(), String::new()]),
            ),
        )
    }

    /// Shows the row at the 1-based `position` in full.
    fn record(&self, position: usize, stop: StopCondition<'_>) -> Result<ReplReply, ReplError> {
        let (select, _) = self.current()?;
        let (mut rows, _) = self.first(&self.chain.plan(select)?, select, position, stop)?;
        if rows.table.rows.len() < position {
            return Err(ReplError::new(format!(
                "the table has only {}",
                plural(rows.table.rows.len() as u64, "row")
            )));
        }
        rows.table.rows.drain(..position - 1);
        Ok(ReplOutput::Record(rows).into())
    }

    /// Shows the next source or step of a scenario. Reads all rows in order to report row counts.
    fn step(&mut self, argument: &str, stop: StopCondition<'_>) -> Result<ReplReply, ReplError> {
        let catalog = std::sync::Arc::clone(&self.chain.catalog);
        let slugs = || catalog.scenarios.keys().map(String::as_str);
        let (slug, at) = match (argument, self.stepping.take()) {
            ("", Some(stepping)) => stepping,
            ("", None) if catalog.scenarios.len() == 1 => (slugs().collect(), 0),
            ("", None) => {
                let help = format!(
                    "write `:step {}`; `:tables` shows all scenarios",
                    slugs().next().unwrap_or("SCENARIO")
                );
                return Err(ReplError::new("`:step` needs a scenario to start with").help(help));
            }
            (name, _) => (runi_model::name::slug(name), 0),
        };

        let unknown =
            || ReplError::unknown("scenario", &slug, slugs(), "`:tables` shows all scenarios");
        let names = catalog.scenarios.get(&slug).ok_or_else(unknown)?;
        let (name, entry) = names
            .get(at)
            .and_then(|name| catalog.tables.get_key_value(name))
            .ok_or_else(unknown)?;

        let select = SelectBuilder::of(name);
        let plan = self.chain.plan(&select)?;
        let (found, record) = rows::find(
            &plan,
            RowRequest::First {
                limit: self.limit,
                enough: None,
            },
            &catalog.options,
            stop,
        )?;

        let mut note = format!(
            "step {} of {}: the {} `{name}`",
            at + 1,
            names.len(),
            entry.kind
        );
        if let Some(stage) = record
            .stages
            .iter()
            .find(|stage| stage.name == view(&entry.node))
        {
            let read = plural(stage.rows_in, "row");
            let passed = number(stage.valid_rows());
            let (filtered, invalid) = (number(stage.filtered_rows()), number(stage.quarantined));
            let _ = write!(
                note,
                " reads {read}; {passed} passed, {filtered} filtered, {invalid} invalid"
            );
        }

        let mut reply = self.reply(found.rows, &record);
        reply
            .notes
            .retain(|note| !matches!(note, ReplyNote::Warning(_)));
        reply.notes.push(ReplyNote::Info(note));
        match names.get(at + 1) {
            Some(next) => {
                reply
                    .notes
                    .push(ReplyNote::Help(format!("`:step` runs `{next}`")));
                self.stepping = Some((slug, at + 1));
            }
            None => reply.notes.push(ReplyNote::Info(format!(
                "`{slug}` has finished; nothing was written"
            ))),
        }

        self.current = Some((select, CatalogColumns::of(&plan.node)));
        Ok(reply)
    }
}
