//! Tab completion for commands, tables, operations, columns and struct fields.

use crate::catalog::CatalogColumns;
use crate::commands::COMMANDS;
use crate::operations::{OPERATIONS, table};
use crate::paths::{self, PathScope};
use crate::render::harmless;
use crate::session::{ReplSession, is_sql, named};
use crate::tokens::{Token, find, is_word, lex};
use runi_model::sql::readable_name;
use runi_model::types::DataType;

/// A tab completion suggestion.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CompletionCandidate {
    pub text: String,
    /// The type of a column, or the kind of a table.
    pub detail: String,
}

fn candidate(text: impl Into<String>, detail: impl ToString) -> CompletionCandidate {
    CompletionCandidate {
        text: text.into(),
        detail: harmless(&detail.to_string()),
    }
}

fn of_columns(columns: &CatalogColumns) -> Vec<CompletionCandidate> {
    let detail = |name: &String, ty: &DataType| {
        if columns.sensitive.contains(name) {
            format!("{ty} ***")
        } else {
            ty.to_string()
        }
    };
    columns
        .all
        .iter()
        .map(|column| {
            candidate(
                readable_name(&column.name),
                detail(&column.name, &column.ty),
            )
        })
        .collect()
}

impl ReplSession {
    /// Returns a byte offset and the candidates that can replace the text from there to `cursor`.
    /// Never reads rows.
    #[must_use]
    pub fn complete(&self, line: &str, cursor: usize) -> (usize, Vec<CompletionCandidate>) {
        let typed = line.get(..cursor).unwrap_or(line);
        let is_command = typed.trim_start().starts_with(':');
        let before = typed.trim_end_matches(|c| is_word(c) || (is_command && c == '-'));
        let word = typed.get(before.len()..).unwrap_or_default().to_lowercase();

        let mut found = match before.trim() {
            ":" => COMMANDS
                .iter()
                .map(|(name, _, purpose)| candidate(*name, purpose))
                .collect(),
            ":step" => self
                .chain
                .catalog
                .scenarios
                .keys()
                .map(|slug| candidate(slug, "scenario"))
                .collect(),
            ":columns" => self.table_names(),
            _ if is_command => Vec::new(),
            _ => self
                .after(named(&lex(before)).1, &lex(line))
                .unwrap_or_default(),
        };

        // Names come from files, so reject any that contain terminal escape sequences.
        found.retain(|found| {
            found
                .text
                .trim_start_matches('"')
                .to_lowercase()
                .starts_with(&word)
                && harmless(&found.text) == found.text
        });

        found.sort();
        found.dedup_by(|a, b| a.text == b.text);
        (before.len(), found)
    }

    fn table_names(&self) -> Vec<CompletionCandidate> {
        let tables = self
            .chain
            .catalog
            .tables
            .iter()
            .map(|(name, entry)| candidate(readable_name(name), entry.kind));
        tables
            .chain(self.names.keys().map(|name| candidate(name, "result")))
            .collect()
    }

    /// The candidates for an expression. `tokens` precede the current word, and `all` covers the
    /// whole line.
    fn after(&self, tokens: &[Token<'_>], all: &[Token<'_>]) -> Option<Vec<CompletionCandidate>> {
        let pipe = find(tokens, "|").last();
        let (earlier, part) = pipe.map_or((&[][..], tokens), |at| {
            (tokens.split_at(at).0, tokens.split_at(at + 1).1)
        });
        let operations = OPERATIONS
            .iter()
            .map(|(name, _)| candidate(*name, "operation"));

        let Some(last) = part.last() else {
            return Some(
                operations
                    .chain(if pipe.is_none() {
                        self.table_names()
                    } else {
                        Vec::new()
                    })
                    .collect(),
            );
        };
        if ["from", "join", "left"].iter().any(|word| last.is(word)) {
            return Some(self.table_names());
        }

        let columns_of = |token: &Token<'_>| match token.name()? {
            name if name == "_" => self.current.as_ref().map(|(_, columns)| columns.clone()),
            name => Some(
                self.chain
                    .columns(&table(&self.chain, &self.names, &name).ok()?.from),
            ),
        };
        let of_tables = |tokens: &[Token<'_>]| {
            tokens
                .iter()
                .filter_map(columns_of)
                .flat_map(|columns| of_columns(&columns))
                .collect::<Vec<_>>()
        };
        if let [.., name, dot] = part
            && dot.is(".")
            && (0..part.len() - 1).all(|start| {
                paths::parse(part, start).is_none_or(|(_, length)| start + length < part.len())
            })
            && let Some(columns) = columns_of(name).filter(|_| name.touches(dot))
        {
            return Some(of_columns(&columns));
        }

        if pipe.is_none() && is_sql(part) {
            return Some(of_tables(all));
        }

        let mut session = self.clone();
        let select = session.lower(earlier).ok()?;
        let is_aggregate =
            select.keys.is_some() && part.first().is_some_and(|first| first.is("aggregate"));
        let scope = if is_aggregate {
            PathScope {
                columns: session.chain.columns(&select.from),
                is_value: false,
            }
        } else {
            session.chain.open(select.clone()).ok()?.1
        };

        let is_at_cursor = |start: &usize| {
            paths::parse(part, *start).is_some_and(|(_, length)| start + length == part.len())
        };
        let Some((parts, _)) = (0..part.len())
            .find(is_at_cursor)
            .filter(|_| last.is("."))
            .and_then(|start| paths::parse(part, start))
        else {
            let others = if part.first().is_some_and(|first| first.is("join")) {
                of_tables(part)
            } else {
                Vec::new()
            };
            return Some([of_columns(&scope.columns), others].concat());
        };

        if parts.is_empty() && !scope.is_value {
            return Some(of_columns(&scope.columns));
        }
        // All items of a list have the type of the first one.
        let parts: Vec<_> = parts
            .into_iter()
            .map(|part| {
                if part == paths::PathSegment::Each {
                    paths::PathSegment::Index(0)
                } else {
                    part
                }
            })
            .collect();

        let DataType::Struct(fields) = scope.resolve(&parts).ok()?.ty else {
            return None;
        };
        Some(
            fields
                .iter()
                .map(|(name, ty)| candidate(readable_name(name), ty))
                .collect(),
        )
    }
}
