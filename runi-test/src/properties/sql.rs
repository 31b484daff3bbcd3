//! Extracts hints for input generation from a scenario's SQL: its constants and join columns.

use chrono::{DateTime, Utc};
use runi_model::ir::{NodeKind, Pipeline, RowAction, RowRoute};
use runi_model::sql::{SqlBinding, SqlBindings};
use sqlparser::dialect::GenericDialect;
use sqlparser::tokenizer::{Token, Tokenizer};
use std::collections::BTreeSet;

/// How many tokens may be between a column and the `=` that compares it, as in
/// `cast(t.at as date) = r.day`.
const REACH: usize = 6;

/// A token with parameters resolved to their bindings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ResolvedToken {
    Name(String),
    Number(String),
    Text(String),
    Equals,
    Other,
}

pub(super) fn parts(sql: &str, bindings: &SqlBindings) -> Vec<ResolvedToken> {
    let tokens = Tokenizer::new(&GenericDialect {}, sql)
        .tokenize()
        .unwrap_or_default();

    let mut parts = Vec::new();
    let mut sign = "";
    for token in tokens
        .into_iter()
        .filter(|token| !matches!(token, Token::Whitespace(_)))
    {
        let next_sign = if token == Token::Minus { "-" } else { "" };
        parts.push(match token {
            Token::Word(word) => ResolvedToken::Name(word.value),
            Token::Number(digits, _) => ResolvedToken::Number(format!("{sign}{digits}")),
            Token::SingleQuotedString(text) => ResolvedToken::Text(text),
            Token::Eq => ResolvedToken::Equals,
            Token::Placeholder(name) => match bindings
                .iter()
                .find(|(bound, _)| name.strip_prefix('$') == Some(bound))
            {
                Some((_, SqlBinding::Column(column))) => ResolvedToken::Name(column.clone()),
                Some((
                    _,
                    SqlBinding::Value {
                        ty,
                        text: Some(text),
                    },
                )) if ty.is_numeric() => ResolvedToken::Number(text.clone()),
                Some((
                    _,
                    SqlBinding::Value {
                        text: Some(text), ..
                    },
                )) => ResolvedToken::Text(text.clone()),
                _ => ResolvedToken::Other,
            },
            _ => ResolvedToken::Other,
        });
        sign = next_sign;
    }

    parts
}

pub(super) fn mentions(sql: &str, bindings: &SqlBindings, column: &str) -> bool {
    parts(sql, bindings)
        .iter()
        .any(|part| matches!(part, ResolvedToken::Name(name) if name == column))
}

/// Calls `visit` with each expression and each `select` of the steps, checks and routes.
fn each_sql(pipeline: &mut Pipeline, mut visit: impl FnMut(&mut String, &SqlBindings)) {
    for node in &mut pipeline.nodes {
        match &mut node.kind {
            NodeKind::Source(_) => {}
            NodeKind::Rows(rows) => {
                rows.when
                    .iter_mut()
                    .chain(&mut rows.then)
                    .for_each(|condition| visit(&mut condition.sql, &rows.bindings));
                for action in &mut rows.actions {
                    match action {
                        RowAction::Assign(assignments) => assignments
                            .iter_mut()
                            .for_each(|(_, sql)| visit(sql, &rows.bindings)),
                        RowAction::KeepWhere(sql) | RowAction::DropWhere(sql) => {
                            visit(sql, &rows.bindings)
                        }
                        RowAction::Rename(_)
                        | RowAction::DropColumns(_)
                        | RowAction::KeepColumns(_) => {}
                    }
                }
            }
            NodeKind::Query(query) => {
                visit(&mut query.sql, &query.bindings);
                query
                    .then
                    .iter_mut()
                    .for_each(|condition| visit(&mut condition.sql, &query.bindings));
            }
        }
    }

    pipeline
        .checks
        .iter_mut()
        .for_each(|check| visit(&mut check.condition.sql, &pipeline.variables));
    for sink in &mut pipeline.sinks {
        if let RowRoute::When(sql) = &mut sink.route {
            visit(sql, &pipeline.variables);
        }
    }
}

/// The names in the SQL of a step and of the checks after it. If the scenario has no such step, the
/// names in all of its SQL.
pub(super) fn names(pipeline: &Pipeline, step: &str) -> BTreeSet<String> {
    let mut pipeline = pipeline.clone();
    if let Some(node) = pipeline
        .nodes
        .iter()
        .find(|node| node.name == step)
        .cloned()
    {
        pipeline.checks.retain(|check| check.input == node.id);
        (pipeline.nodes, pipeline.sinks) = (vec![node], Vec::new());
    }
    let mut names = BTreeSet::new();
    each_sql(&mut pipeline, |sql, bindings| {
        names.extend(parts(sql, bindings).into_iter().filter_map(|part| {
            if let ResolvedToken::Name(name) = part {
                Some(name)
            } else {
                None
            }
        }));
    });
    names
}

pub(super) fn reads_clock(pipeline: &Pipeline) -> bool {
    names(pipeline, "").iter().any(|name| {
        ["now", "current_timestamp", "current_time"].contains(&name.to_lowercase().as_str())
    })
}

/// The pipeline with a frozen clock, so that all runs see the same `now()`.
pub(super) fn with_clock(pipeline: &Pipeline, at: DateTime<Utc>) -> Pipeline {
    let now = format!("(timestamp '{}')", at.format("%FT%TZ"));
    let mut pipeline = pipeline.clone();
    each_sql(&mut pipeline, |sql, _| {
        let tokens = Tokenizer::new(&GenericDialect {}, sql)
            .with_unescape(false)
            .tokenize()
            .unwrap_or_default();
        let (mut rest, mut text, mut has_clock) = (tokens.as_slice(), String::new(), false);
        while let [token, after @ ..] = rest {
            let call = after.strip_prefix(&[Token::LParen, Token::RParen]);
            let clock = match token.to_string().to_lowercase().as_str() {
                "now" if call.is_some() => Some(now.clone()),
                "current_timestamp" => Some(now.clone()),
                "current_date" => Some(format!("cast({now} as date)")),
                "current_time" => Some(format!("cast({now} as time)")),
                _ => None,
            };
            has_clock |= clock.is_some();
            rest = call.filter(|_| clock.is_some()).unwrap_or(after);
            text.push_str(&clock.unwrap_or_else(|| token.to_string()));
        }

        if has_clock {
            *sql = text;
        }
    });

    pipeline
}

#[derive(Debug, Default)]
pub(super) struct SqlHints {
    /// Each constant, with the closest preceding field.
    pub(super) constants: Vec<(Option<String>, ResolvedToken)>,
    /// All names in the SQL.
    pub(super) names: BTreeSet<String>,
    /// Fields that an `=` or a `using` compares.
    pub(super) joins: Vec<(String, String)>,
}

impl SqlHints {
    /// Collects the hints of a pipeline. `fields` lists the field names of all sources.
    pub(super) fn of(pipeline: &Pipeline, fields: &[&str]) -> Self {
        let mut renamed = Vec::new();
        for node in &pipeline.nodes {
            let NodeKind::Rows(rows) = &node.kind else {
                continue;
            };
            for action in &rows.actions {
                match action {
                    RowAction::Rename(names) => {
                        renamed.extend(names.iter().map(|(old, new)| (new.clone(), old.clone())))
                    }
                    // A computed column stands for the first field that it reads.
                    RowAction::Assign(assignments) => {
                        renamed.extend(assignments.iter().filter_map(|(new, sql)| {
                            Some((
                                new.clone(),
                                (*fields
                                    .iter()
                                    .find(|field| mentions(sql, &rows.bindings, field))?)
                                .to_owned(),
                            ))
                        }))
                    }
                    _ => {}
                }
            }
        }

        let field = |part: &ResolvedToken| match part {
            ResolvedToken::Name(name) if fields.contains(&name.as_str()) => Some(name.clone()),
            ResolvedToken::Name(name) => renamed
                .iter()
                .find(|(new, _)| new == name)
                .map(|(_, old)| old.clone()),
            _ => None,
        };

        let mut hints = Self {
            names: names(pipeline, ""),
            ..Self::default()
        };
        each_sql(&mut pipeline.clone(), |sql, bindings| {
            let parts = parts(sql, bindings);
            for (at, part) in parts.iter().enumerate() {
                let before = parts.iter().take(at).rev();
                let after = parts.iter().skip(at + 1);
                let is_column = |part: &&ResolvedToken| {
                    matches!(part, ResolvedToken::Name(_) | ResolvedToken::Other)
                };
                match part {
                    ResolvedToken::Number(_) | ResolvedToken::Text(_) => hints
                        .constants
                        .push((before.clone().find_map(field), part.clone())),
                    ResolvedToken::Equals => {
                        let left = before.take(REACH).take_while(is_column).find_map(field);
                        hints.joins.extend(
                            left.zip(after.take(REACH).take_while(is_column).find_map(field)),
                        );
                    }
                    ResolvedToken::Name(word) if word.eq_ignore_ascii_case("using") => {
                        let names = after
                            .take_while(|part| {
                                **part == ResolvedToken::Other || field(part).is_some()
                            })
                            .filter_map(field);
                        hints.joins.extend(names.map(|name| (name.clone(), name)));
                    }
                    // Subqueries, aliases and natural joins obscure the join columns. Equal names
                    // are the best guess.
                    ResolvedToken::Name(word)
                        if ["natural", "exists", "in", "intersect", "except"]
                            .contains(&word.to_lowercase().as_str())
                            && parts.iter().any(|part| {
                                matches!(
                                    part,
                                    ResolvedToken::Name(word) if word.eq_ignore_ascii_case("select")
                                )
                            }) =>
                    {
                        hints.joins.extend(
                            before
                                .take(2)
                                .find_map(field)
                                .zip(after.take(REACH).find_map(field)),
                        );
                        hints.joins.splice(
                            0..0,
                            fields
                                .iter()
                                .map(|name| ((*name).to_owned(), (*name).to_owned())),
                        );
                    }
                    _ => {}
                }
            }
        });

        hints
    }
}
