//! The mutation operators for SQL. An operator may produce invalid SQL, because each mutant is
//! type-checked afterwards.

use super::claims::{self, EquivalenceClaim, about_equal_values, window_keys};
use super::groups;
use super::literals::{name_similarity, next_number, other_day};
use super::scopes::QueryScopes;
use super::select::SelectAnalysis;
use super::tokens::{BETWEEN_AND, MutationTokenKind, TokenRange, TokenizedSql};
use runi_model::sql::quote_name;
use std::ops::Range;

/// A textual edit of an SQL clause.
pub(super) struct SqlPatch {
    pub(super) operator: &'static str,
    /// The token that caused it.
    pub(super) at: usize,
    pub(super) bytes: Range<usize>,
    pub(super) replacement: String,
    pub(super) equivalent_if: Option<EquivalenceClaim>,
    /// The copies of a grouped expression, which change with it.
    pub(super) copies: Vec<(Range<usize>, String)>,
}

impl SqlPatch {
    pub(super) fn apply(&self, sql: &str) -> String {
        let mut edits = self.copies.clone();
        edits.push((self.bytes.clone(), self.replacement.clone()));
        edits.sort_by_key(|(bytes, _)| bytes.start);
        edits
            .iter()
            .rev()
            .fold(sql.to_owned(), |sql, (bytes, text)| {
                [
                    sql.get(..bytes.start).unwrap_or_default(),
                    text.as_str(),
                    sql.get(bytes.end..).unwrap_or_default(),
                ]
                .concat()
            })
    }
}

/// Each function, the name of the mutation operator, and the replacement function.
const SWAPS: &[(&str, &str, &str)] = &[
    ("sum", "aggregate", "max"),
    ("max", "aggregate", "min"),
    ("min", "aggregate", "max"),
    ("avg", "aggregate", "sum"),
    ("bool_and", "aggregate", "bool_or"),
    ("bool_or", "aggregate", "bool_and"),
    ("least", "function", "greatest"),
    ("greatest", "function", "least"),
    ("floor", "function", "ceil"),
    ("ceil", "function", "floor"),
    ("row_number", "window", "rank"),
    ("rank", "window", "dense_rank"),
    ("dense_rank", "window", "rank"),
    ("lag", "window", "lead"),
    ("lead", "window", "lag"),
    ("first_value", "window", "last_value"),
    ("last_value", "window", "first_value"),
];

/// The tokens that end a comparison.
const LOGICAL: &[&str] = &["and", "or"];

pub(super) fn patches(tokens: &TokenizedSql<'_>, scopes: &QueryScopes) -> Vec<SqlPatch> {
    let mut patches = Vec::new();
    for at in 0..tokens.len() {
        let mut cursor = TokenCursor {
            tokens,
            at,
            patches: &mut patches,
        };
        cursor.comparison();
        cursor.negation();
        cursor.conditions();
        cursor.arithmetic();
        cursor.literal();
        cursor.call();
        cursor.case();
        cursor.rows();
        cursor.order();
        cursor.column(scopes);
    }
    groups::link(tokens, &mut patches);
    patches
}

/// Applies the mutation operators to one token.
struct TokenCursor<'p, 't> {
    tokens: &'p TokenizedSql<'t>,
    at: usize,
    patches: &'p mut Vec<SqlPatch>,
}

impl TokenCursor<'_, '_> {
    fn replace(
        &mut self,
        operator: &'static str,
        span: &TokenRange,
        replacement: impl Into<String>,
        equivalent_if: Option<EquivalenceClaim>,
    ) {
        if !span.is_empty() {
            let bytes = self.tokens.bytes(span);
            let replacement = replacement.into();
            self.patches.push(SqlPatch {
                operator,
                at: self.at,
                bytes,
                replacement,
                equivalent_if,
                copies: Vec::new(),
            });
        }
    }

    /// Replaces the token itself.
    fn swap(
        &mut self,
        operator: &'static str,
        replacement: impl Into<String>,
        equivalent_if: Option<EquivalenceClaim>,
    ) {
        self.replace(
            operator,
            &(self.at..self.at + 1),
            replacement,
            equivalent_if,
        );
    }

    /// Replaces a token in a comparison whose result may follow from the known facts.
    fn swap_in_comparison(
        &mut self,
        operator: &'static str,
        replacement: &str,
        mut claims: Vec<EquivalenceClaim>,
    ) {
        let (tokens, at) = (self.tokens, self.at);
        let span = tokens.around(at, LOGICAL);
        let changed = format!(
            "{} {replacement} {}",
            tokens.text(&(span.start..at)),
            tokens.text(&(at + 1..span.end))
        );
        claims.push(EquivalenceClaim::Agree(
            tokens.text(&span).to_owned(),
            changed,
        ));
        self.swap(operator, replacement, Some(EquivalenceClaim::Any(claims)));
    }

    fn comparison(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let (opposite, moved) = match tokens.key(at) {
            "=" | "==" => ("<>", None),
            "<>" => ("=", None),
            "<" => (">=", Some("<=")),
            "<=" => (">", Some("<")),
            ">" => ("<=", Some(">=")),
            ">=" => ("<", Some(">")),
            "between" => return self.between(),
            _ => return,
        };
        self.swap("comparison", opposite, None);
        if let Some(moved) = moved {
            self.swap_in_comparison("boundary", moved, about_equal_values(tokens, at));
        }
    }

    fn between(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let span = tokens.around(at, &["and", "or", "not"]);
        let and = tokens.end(at, |at| tokens.key(at) == BETWEEN_AND);
        // The frame of a window has a `between` too.
        if span.start == at || matches!(tokens.before(at), "rows" | "range" | "groups") {
            return;
        }

        let [value, low, high] =
            [span.start..at, at + 1..and, and + 1..span.end].map(|part| tokens.text(&part));
        for (above, below, limit, old, new) in
            [(">", "<=", low, ">=", ">"), (">=", "<", high, "<=", "<")]
        {
            let claim = EquivalenceClaim::Agree(
                format!("{value} {old} {limit}"),
                format!("{value} {new} {limit}"),
            );
            self.replace(
                "boundary",
                &span,
                format!("({value} {above} {low} and {value} {below} {high})"),
                Some(claim),
            );
        }
    }

    fn negation(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let word = tokens.token(at);
        let next = tokens.key(at + 1);
        let operator = if next == "null" {
            "is-null"
        } else {
            "negation"
        };
        match tokens.key(at) {
            "not" => self.swap(operator, "", None),
            "is" if next != "not" => self.swap(operator, format!("{word} not"), None),
            "in" | "like" | "ilike" | "between" | "exists"
                if !matches!(tokens.before(at), "not" | "rows" | "range" | "groups") =>
            {
                self.swap("negation", format!("not {word}"), None);
            }
            _ => {}
        }
    }

    fn conditions(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let key = tokens.key(at);
        if matches!(key, "where" | "having" | "qualify") {
            let span = tokens.after(at);
            if tokens.split(&span, &["and"]).len() == 1 {
                self.replace(
                    "drop-condition",
                    &span,
                    "true",
                    Some(EquivalenceClaim::Always(tokens.text(&span).to_owned())),
                );
            }
        }

        if !LOGICAL.contains(&key) {
            return;
        }
        let chain = tokens.around(at, if key == "and" { &["or"] } else { &[] });
        let parts = tokens.split(&chain, &[key]);
        let all_hold =
            (key == "and").then(|| EquivalenceClaim::Always(tokens.text(&chain).to_owned()));
        self.swap("logical", if key == "and" { "or" } else { "and" }, all_hold);

        // The first `and` of a chain handles all of its parts.
        if parts.first().is_none_or(|first| first.end != at) {
            return;
        }
        for (number, part) in parts.iter().enumerate() {
            let claim = if key == "and" {
                let is_branch =
                    tokens.before(chain.start) == "when" && claims::is_searched(tokens, at);
                let is_filter = is_branch
                    || matches!(
                        tokens.before(chain.start),
                        "where" | "having" | "qualify" | "on"
                    );
                EquivalenceClaim::Implied {
                    parts: parts
                        .iter()
                        .map(|part| tokens.text(part).to_owned())
                        .collect(),
                    own: number,
                    is_filter,
                }
            } else {
                EquivalenceClaim::Always(format!("not ({})", tokens.text(part)))
            };
            let removed = if number + 1 < parts.len() {
                part.start..part.end + 1
            } else {
                part.start.saturating_sub(1)..part.end
            };
            self.replace("drop-condition", &removed, "", Some(claim));
        }
    }

    fn arithmetic(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let (other, neutral) = match tokens.key(at) {
            "-" if !tokens.follows_operand(at) => return self.swap("arithmetic", "", None),
            "+" => ("-", Some(0.0)),
            "-" => ("+", Some(0.0)),
            "*" => ("/", Some(1.0)),
            "/" => ("*", Some(1.0)),
            "%" => ("/", None),
            _ => return,
        };
        let is_neutral = neutral.is_some() && tokens.token(at + 1).parse::<f64>().ok() == neutral;
        if tokens.follows_operand(at) && !is_neutral {
            self.swap("arithmetic", other, None);
        }
    }

    fn literal(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let text = tokens.token(at);

        match (tokens.kind(at), tokens.key(at)) {
            (_, "true") => self.swap("literal", "false", None),
            (_, "false") => self.swap("literal", "true", None),
            (Some(MutationTokenKind::Number), _) if !self.is_structural_literal() => {
                if let Some(next) = next_number(text) {
                    let places = tokens
                        .parent(at)
                        .filter(|_| tokens.before(at) == ",")
                        .and_then(|open| claims::rounded(tokens, open));
                    self.swap_in_comparison(
                        "literal",
                        &next,
                        places
                            .into_iter()
                            .chain(claims::unreached(tokens, at))
                            .collect(),
                    );
                }
            }
            (Some(MutationTokenKind::Text), _) if !self.is_structural_literal() => {
                let inner = text
                    .get(1..text.len().saturating_sub(1))
                    .unwrap_or_default();
                let amount = inner
                    .split_once(' ')
                    .filter(|_| tokens.before(at) == "interval");
                let longer = amount
                    .and_then(|(number, unit)| Some(format!("{} {unit}", next_number(number)?)));
                let other = longer
                    .or_else(|| other_day(inner))
                    .unwrap_or_else(|| format!("{inner}_mutated"));
                self.swap(
                    "string-literal",
                    format!("'{other}'"),
                    claims::unreached(tokens, at),
                );
            }
            _ => {}
        }
    }

    /// Whether a literal is a column ordinal, a type parameter, or a placeholder as in `count(1)`
    /// and `exists (select 1 …)`.
    fn is_structural_literal(&self) -> bool {
        let (tokens, at) = (self.tokens, self.at);
        let function = tokens.parent(at).map_or("", |open| tokens.before(open));
        let clause =
            tokens.before(tokens.start(at, |at| tokens.key(at) != "," && tokens.is_clause(at)));
        let is_alone = tokens.around(at, &[]).len() == 1;
        let has_type = matches!(
            function,
            "decimal" | "numeric" | "varchar" | "char" | "timestamp" | "count" | "arrow_cast"
        );

        // `count(case when … then 1 end)` sees only whether there is a value.
        let is_counted = tokens
            .parent(at)
            .filter(|case| {
                tokens.key(*case) == "case" && matches!(tokens.before(at), "then" | "else")
            })
            .is_some_and(|case| {
                tokens.before(case) == "("
                    && tokens.before(case - 1) == "count"
                    && tokens
                        .inside(case)
                        .is_some_and(|inside| tokens.key(inside.end + 1) == ")")
            });

        (is_counted && matches!(tokens.key(at + 1), "when" | "else" | "end"))
            || (is_alone
                && (has_type || clause == "by" || (function, clause) == ("exists", "select")))
    }

    fn call(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let Some(inside) = tokens.inside(at + 1).filter(|_| tokens.key(at + 1) == "(") else {
            return;
        };
        let name = tokens.key(at);
        let whole = at..inside.end + 1;
        let arguments = tokens.split(&inside, &[","]);

        if let Some((_, operator, other)) = SWAPS.iter().find(|(function, ..)| *function == name) {
            // Ranks differ only for ties.
            let window = tokens
                .inside(whole.end + 1)
                .filter(|_| other.ends_with("rank"));
            let mut claims: Vec<EquivalenceClaim> = window
                .iter()
                .map(|window| EquivalenceClaim::NoTies(window_keys(tokens, window)))
                .collect();
            claims.extend(
                window
                    .filter(|_| name != "row_number")
                    .map(|window| EquivalenceClaim::OnlyFirst(window.end + 1)),
            );
            claims.extend(
                (*operator == "aggregate" && !tokens.is_modifier(whole.end))
                    .then(|| EquivalenceClaim::OneValue(inside.clone())),
            );
            self.swap(operator, *other, Some(EquivalenceClaim::Any(claims)));
        }

        let Some(first) = arguments.first() else {
            return;
        };
        let value = tokens.text(first);
        let is_call = tokens
            .inside(first.start + 1)
            .is_some_and(|inner| inner.end + 1 == first.end && tokens.name(first.start).is_some());
        let operand = if tokens.column(first).is_some() || is_call {
            value.to_owned()
        } else {
            format!("({value})")
        };
        let returns = |inner: EquivalenceClaim| EquivalenceClaim::Returns {
            call: tokens.text(&whole).to_owned(),
            value: value.to_owned(),
            inner: Box::new(inner),
        };

        match name {
            "count" if tokens.key(first.start) != "distinct" && value != "*" => {
                self.replace(
                    "aggregate",
                    first,
                    "*",
                    Some(EquivalenceClaim::NotNull(value.to_owned())),
                );
            }
            "coalesce" | "ifnull" | "nvl" => {
                self.replace(
                    "coalesce",
                    &whole,
                    operand,
                    Some(returns(EquivalenceClaim::NotNull(value.to_owned()))),
                );
                if let Some(second) = arguments.get(1) {
                    self.replace(
                        "coalesce",
                        &(first.start..second.end),
                        format!("{}, {value}", tokens.text(second)),
                        None,
                    );
                }
            }
            "abs" => self.replace(
                "function",
                &whole,
                operand,
                Some(EquivalenceClaim::NeverFalse(format!("({value}) >= 0"))),
            ),
            "nullif" => {
                let claim = arguments.get(1).map(|other| {
                    returns(EquivalenceClaim::Differ(
                        value.to_owned(),
                        tokens.text(other).to_owned(),
                    ))
                });
                self.replace("function", &whole, operand, claim);
            }
            "lower" | "upper" | "trim" | "ltrim" | "rtrim" | "round" => {
                self.replace("function", &whole, operand, claims::rounded(tokens, at + 1))
            }
            _ => {}
        }
    }

    fn case(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let Some(inside) = tokens.inside(at).filter(|_| tokens.key(at) == "case") else {
            return;
        };

        let parts = tokens.split(&inside, &["when", "else"]);
        let branches = claims::branches(tokens, at);
        for (branch, condition) in branches.iter().filter(|_| branches.len() > 1) {
            self.replace(
                "case",
                &(branch.start - 1..branch.end),
                "",
                Some(EquivalenceClaim::NeverFalse(format!("not ({condition})"))),
            );
        }

        if let Some(otherwise) = parts
            .last()
            .filter(|part| tokens.before(part.start) == "else" && tokens.text(part) != "null")
        {
            let conditions = branches
                .into_iter()
                .map(|(_, condition)| condition)
                .collect();
            self.replace(
                "case",
                otherwise,
                "null",
                Some(EquivalenceClaim::Exhaustive(conditions)),
            );
        }
    }

    /// Joins, set operations, `distinct`, `limit` and partitions.
    fn rows(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        let two = at..at + 2;
        let next = tokens.key(at + 1);

        match tokens.key(at) {
            "join" => {
                let start = tokens.start(at, |at| {
                    !matches!(
                        tokens.key(at),
                        "left" | "right" | "full" | "inner" | "outer"
                    )
                });
                if !matches!(tokens.before(start), "cross" | "semi" | "anti") {
                    let other = if matches!(tokens.key(start), "left" | "right") {
                        "inner join"
                    } else {
                        "left join"
                    };
                    let claim = (!matches!(tokens.key(start), "right" | "full"))
                        .then_some(EquivalenceClaim::AllRowsMatch);
                    self.replace("join-type", &(start..at + 1), other, claim);
                }
            }
            "union" if next == "all" => self.replace(
                "union",
                &two,
                "union",
                Some(EquivalenceClaim::DisjointParts),
            ),
            "union" if next == "distinct" => self.replace(
                "union",
                &two,
                "union all",
                Some(EquivalenceClaim::DisjointParts),
            ),
            "union" => self.swap("union", "union all", Some(EquivalenceClaim::DisjointParts)),
            "intersect" => self.swap("union", "except", None),
            "except" if tokens.before(at) != "*" => self.swap("union", "intersect", None),
            "distinct" if tokens.is_clause(at) && next != "on" && tokens.before(at) != "union" => {
                let function = tokens.parent(at).map_or("", |open| tokens.before(open));
                let claim = match tokens.before(at) {
                    "select" => EquivalenceClaim::UniqueRows,
                    _ => EquivalenceClaim::Key(
                        tokens.split(&(at + 1..tokens.end(at, |_| false)), &[","]),
                    ),
                };
                let counts_rows = |at: usize| {
                    matches!(
                        tokens.key(at),
                        "limit" | "offset" | "fetch" | "except" | "intersect"
                    )
                };
                // These contexts ignore duplicates, unless the subquery depends on row counts.
                if !matches!(function, "min" | "max" | "in" | "exists")
                    || counts_rows(tokens.end(at, counts_rows))
                {
                    self.swap("distinct", "", Some(claim));
                }
            }
            "limit" if tokens.kind(at + 1) != Some(MutationTokenKind::Symbol) => {
                self.replace("limit", &two, "", None)
            }
            "partition" if next == "by" => {
                let end = tokens.end(at, |at| {
                    matches!(tokens.key(at), "order" | "rows" | "range" | "groups")
                });
                self.replace("window", &(at..end), "", None);
            }
            _ => {}
        }
    }

    fn order(&mut self) {
        let (tokens, at) = (self.tokens, self.at);
        if (tokens.key(at), tokens.key(at + 1)) != ("order", "by") {
            return;
        }

        let end = tokens.end(at, |at| {
            matches!(
                tokens.key(at),
                "limit" | "offset" | "fetch" | "rows" | "range" | "groups"
            )
        });
        let is_subquery = tokens
            .parent(at)
            .is_some_and(|open| matches!(tokens.key(open + 1), "select" | "with"));
        let has_distinct_on = tokens
            .parent(at)
            .is_some_and(|open| tokens.key(open + 3) == "on");
        // The order of a subquery is irrelevant unless it selects rows.
        if is_subquery && tokens.key(end) == ")" && !has_distinct_on {
            return;
        }

        for item in tokens.split(&(at + 2..end), &[","]) {
            let after = tokens.end(item.start, |at| {
                at >= item.end || matches!(tokens.key(at), "asc" | "desc" | "nulls")
            });
            // The earlier expressions of a window may leave no ties.
            let window = tokens
                .parent(at)
                .filter(|open| tokens.before(*open) == "over" && tokens.key(end) != "range");
            let claim = window
                .map(|open| EquivalenceClaim::NoTies(window_keys(tokens, &(open + 1..item.start))));
            match tokens.key(after) {
                "asc" => self.replace("order", &(after..after + 1), "desc", claim),
                "desc" => self.replace("order", &(after..after + 1), "asc", claim),
                _ => self.replace(
                    "order",
                    &(item.start..after),
                    format!("{} desc", tokens.text(&(item.start..after))),
                    claim,
                ),
            }
        }
    }

    /// Replaces `view.column` with the most similar column that the query reads from or defines for
    /// that view.
    fn column(&mut self, scopes: &QueryScopes) {
        let (tokens, at) = (self.tokens, self.at);
        let Some((Some(view), name)) = tokens.column(&(at..at + 3)) else {
            return;
        };
        let clause = tokens.start(at, |at| tokens.key(at) != "," && tokens.is_clause(at));
        if tokens.before(clause.saturating_sub(1)) == "group" {
            return;
        }

        let read =
            (0..tokens.len()).filter_map(|start| match tokens.column(&(start..start + 3))? {
                (qualifier, other) if qualifier == Some(view) => {
                    Some((other.to_owned(), tokens.token(start + 2).to_owned()))
                }
                _ => None,
            });

        let table =
            SelectAnalysis::around(tokens, scopes, at).and_then(|select| select.table(view));
        let find = |name: &str| table.and_then(|(facts, _)| facts.schema.get(name));
        let defined = table
            .iter()
            .filter(|(_, is_defined)| *is_defined)
            .flat_map(|(facts, _)| facts.schema.names());
        let others = defined
            .map(|other| (other.to_owned(), quote_name(other)))
            .chain(read)
            .filter(|(other, _)| other != name);

        // Another type would only make the query invalid.
        let has_type = |other: &str| {
            find(other).map(|column| &column.ty) == find(name).map(|column| &column.ty)
        };
        let Some((other, written)) = others.max_by_key(|(other, _)| {
            (has_type(other), name_similarity(name, other), other.clone())
        }) else {
            return;
        };

        // `count` sees only whether there is a value. An outer join makes both columns null.
        let is_counted = (
            tokens.before(at.saturating_sub(1)),
            tokens.before(at),
            tokens.key(at + 3),
        ) == ("count", "(", ")");
        if !is_counted
            || [name, &other]
                .iter()
                .any(|name| find(name).is_none_or(|column| column.nullable))
        {
            let span = tokens.around(at, LOGICAL);
            let changed = format!(
                "{}{written} {}",
                tokens.text(&(span.start..at + 2)),
                tokens.text(&(at + 3..span.end))
            );
            let claim =
                EquivalenceClaim::Always(format!("({}) and ({changed})", tokens.text(&span)));
            self.replace("column", &(at + 2..at + 3), written, Some(claim));
        }
    }
}
