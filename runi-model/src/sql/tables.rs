//! Finds the tables that a query or an assertion names, without planning it.

use super::lexer::{Lexeme, next_lexeme};
use std::ops::Range;

/// The functions with which an assertion counts the rows of a view.
pub const ROW_COUNT_FUNCTIONS: [&str; 4] = ["read", "valid", "invalid", "rows"];

/// The keywords that end a `from` clause.
const AFTER_FROM: &[&str] = &[
    "where",
    "group",
    "having",
    "window",
    "qualify",
    "order",
    "limit",
    "offset",
    "fetch",
    "union",
    "intersect",
    "except",
];

/// The tables in the `from` clauses of a query and its subqueries, in order, each with its byte
/// range. Common table expressions, table functions and schemas are left out. A table
/// parameter keeps its `$`.
#[must_use]
pub fn table_names(sql: &str) -> Vec<(String, Range<usize>)> {
    let tokens = tokens(sql);
    let mut scopes = vec![Scope::default()];
    let mut tables = Vec::new();

    for (at, token) in tokens.iter().enumerate() {
        let previous = at
            .checked_sub(1)
            .and_then(|previous| tokens.get(previous))
            .map_or("", |previous| previous.text);

        match token.text {
            "(" | "[" => {
                let inner = scopes.last_mut().map(|outer| outer.open(previous));
                scopes.extend(inner);
            }
            ")" | "]" if scopes.len() > 1 => {
                let is_cte = scopes.pop().is_some_and(|inner| inner.is_cte);
                if let Some(outer) = scopes.last_mut().filter(|_| is_cte) {
                    outer.ctes.extend(outer.next_cte.take());
                }
            }
            _ => {
                let Some(name) = scopes
                    .last_mut()
                    .and_then(|scope| scope.read(token, previous))
                else {
                    continue;
                };
                let mut parts = tokens.get(at + 1..).unwrap_or_default();
                let (mut last, mut name) = (token, name);
                while let [period, part, rest @ ..] = parts
                    && let Some(part_name) = part.name().filter(|_| period.text == ".")
                {
                    (last, name, parts) = (part, part_name, rest);
                }

                let is_call = parts.first().is_some_and(|next| next.text == "(");
                if !is_call && scopes.iter().all(|scope| !scope.ctes.contains(&name)) {
                    tables.push((name, last.start..last.start + last.text.len()));
                }
            }
        }
    }

    tables
}

/// The views whose rows an assertion counts, as in `rows(view)`, in order.
#[must_use]
pub fn counted_views(assertion: &str) -> Vec<String> {
    let view_of_call = |call: &[Token<'_>]| {
        let [function, open, view, close] = call else {
            return None;
        };
        let is_count = ROW_COUNT_FUNCTIONS.contains(&function.text.to_lowercase().as_str());
        let is_call = open.text == "(" && close.text == ")";
        view.name().filter(|_| is_count && is_call)
    };

    let tokens = tokens(assertion);
    tokens.windows(4).filter_map(view_of_call).collect()
}

struct Token<'s> {
    kind: Lexeme,
    text: &'s str,
    start: usize,
}

impl Token<'_> {
    /// The identifier, without quotes.
    fn name(&self) -> Option<String> {
        match self.kind {
            Lexeme::Word => Some(self.text.to_owned()),
            Lexeme::Quoted => {
                let inner = self.text.strip_prefix('"')?.strip_suffix('"')?;
                Some(inner.replace("\"\"", "\""))
            }
            Lexeme::Trivia | Lexeme::Unterminated | Lexeme::Number | Lexeme::Symbol => None,
        }
    }
}

fn tokens(sql: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut rest = sql;
    while let Some((kind, text, after)) = next_lexeme(rest) {
        if kind != Lexeme::Trivia {
            let start = sql.len() - rest.len();
            tokens.push(Token { kind, text, start });
        }
        rest = after;
    }
    tokens
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Clause {
    /// Not a query. Here, `from` belongs to a function such as `extract`.
    #[default]
    None,
    With,
    /// Any clause of a `select` except `from`.
    Select,
    From,
}

/// The text inside one pair of brackets.
#[derive(Debug, Default)]
struct Scope {
    clause: Clause,
    /// Whether the next token names a table or a common table expression.
    expects_name: bool,
    /// Whether the brackets enclose the query of a common table expression.
    is_cte: bool,
    /// The common table expression that is being defined. Its own query cannot see it, unless it is
    /// recursive.
    next_cte: Option<String>,
    is_recursive: bool,
    ctes: Vec<String>,
}

impl Scope {
    /// The scope of the brackets that open after the token `previous`.
    fn open(&mut self, previous: &str) -> Self {
        let is_table = std::mem::take(&mut self.expects_name) && self.clause == Clause::From;
        let follows_as = ["as", "materialized"]
            .iter()
            .any(|word| previous.eq_ignore_ascii_case(word));
        Self {
            clause: if is_table { Clause::From } else { Clause::None },
            expects_name: is_table,
            is_cte: self.clause == Clause::With && follows_as,
            ..Self::default()
        }
    }

    /// Advances by one token. Returns its name if it is in the position of a table.
    fn read(&mut self, token: &Token<'_>, previous: &str) -> Option<String> {
        if previous == "." {
            return None;
        }

        let expected_name = std::mem::take(&mut self.expects_name);
        let word = token.text.to_ascii_lowercase();
        match (word.as_str(), self.clause) {
            ("select", _) => self.clause = Clause::Select,
            ("with", _) if matches!(previous, "" | "(") => {
                (self.clause, self.expects_name) = (Clause::With, true);
            }
            ("from" | "table", Clause::None) if previous.is_empty() || self.is_cte => {
                (self.clause, self.expects_name) = (Clause::From, true);
            }
            ("from", Clause::With) if !expected_name => {
                (self.clause, self.expects_name) = (Clause::From, true);
            }
            ("from", Clause::From) if expected_name => self.expects_name = true,
            ("values", Clause::From) if expected_name => self.clause = Clause::None,
            ("recursive", Clause::With) if expected_name => {
                (self.is_recursive, self.expects_name) = (true, true);
            }
            ("lateral", Clause::From) if expected_name => self.expects_name = true,
            (_, Clause::With) if expected_name && self.is_recursive => {
                self.ctes.extend(token.name())
            }
            (_, Clause::With) if expected_name => self.next_cte = token.name(),
            (_, Clause::From) if expected_name => return token.name(),
            ("from", Clause::Select) if !previous.eq_ignore_ascii_case("distinct") => {
                (self.clause, self.expects_name) = (Clause::From, true);
            }
            ("," | "join", Clause::From) | (",", Clause::With) => self.expects_name = true,
            (keyword, Clause::From) if AFTER_FROM.contains(&keyword) => {
                self.clause = Clause::Select;
            }
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::table_names;

    #[test]
    fn only_tables_are_found() {
        for (sql, expected) in [
            ("select a, b from t order by a, b", "t"),
            (
                "SELECT * FROM a x, b AS y LEFT JOIN c USING (i, j)",
                "a b c",
            ),
            ("select * from (a join b on a.x = [1, y]), c", "a b c"),
            ("select (select 1 from a) from (select * from b) s", "a b"),
            ("select 1 from a union all select x, y from b", "a b"),
            (
                "select extract(year from d), 'from x' -- from y\nfrom a",
                "a",
            ),
            ("select x is distinct from y from a", "a"),
            ("select 1 from a join b on x is not distinct from y", "a b"),
            ("select * from a, unnest(x), (values (1), (y)) v", "a"),
            ("select * from a, lateral (select * from b), s.c", "a b c"),
            ("from a select x", "a"),
            ("with b as (from s.a) from b, (from c)", "a c"),
            (
                "select * from \"Order\" join $lookup on true",
                "Order $lookup",
            ),
            ("with a as (select * from a) select * from a", "a"),
            (
                "with recursive r as (select * from a union all select * from r) select * from r",
                "a",
            ),
            (
                "with x (i, j) as (select * from a), y as (select * from x) select * from y, b",
                "a b",
            ),
            (
                "select * from (with x as (select 1) select * from x) s, x",
                "x",
            ),
            ("select ) from a (", ""),
        ] {
            let names: Vec<String> = table_names(sql).into_iter().map(|(name, _)| name).collect();
            assert_eq!(names.join(" "), expected, "{sql}");
        }
    }

    #[test]
    fn a_table_has_its_range() {
        assert_eq!(table_names("select 'é' from t"), [("t".to_owned(), 17..18)]);
    }
}
