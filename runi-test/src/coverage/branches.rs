//! Finds the `case` expressions in SQL, and generates SQL that reports which branch each row takes.
//!
//! Conditions are copied verbatim between token boundaries, so the engine parses them exactly like
//! the original.

use runi_model::sql::quote_name;
use sqlparser::dialect::GenericDialect;
use sqlparser::tokenizer::{Location, Token as SqlToken, Tokenizer};
use std::ops::Range;

/// The name of the column that holds the branch index.
pub(super) const BRANCH: &str = "#branch";

/// The keywords that start the clauses of a `select`, in order.
const CLAUSES: [&str; 9] = [
    "from", "where", "group", "having", "window", "qualify", "order", "limit", "offset",
];

/// The keywords that can start a join.
const JOINS: [&str; 10] = [
    "join", "inner", "left", "right", "full", "outer", "semi", "anti", "cross", "natural",
];

pub(super) struct CaseExpression {
    /// The offset and the text of each `when …`, and of `else`.
    pub(super) branches: Vec<(usize, String)>,
    /// An expression that evaluates to the branch index, or to null if an outer `case` or an
    /// aggregate's `filter` excludes the row.
    pub(super) taken: String,
    /// For a `case` in a `select`: candidate queries that return [`BRANCH`]. Validity depends on
    /// the aggregation, and the first valid candidate is the correct one.
    pub(super) queries: Vec<String>,
}

/// The `case` expressions of a valid expression or `select`.
pub(super) fn find(sql: &str) -> Vec<CaseExpression> {
    let Some(text) = BranchScanner::new(sql) else {
        return Vec::new();
    };
    (0..text.tokens.len())
        .filter(|at| text.word(*at) == "case")
        .filter_map(|at| text.case(at))
        .collect()
}

struct BranchToken {
    /// A keyword in lower case, or `(`, `)`, `,` or `*`. Empty for other tokens.
    word: String,
    start: usize,
    /// The index of the enclosing `(` or `case`. A `)` or `end` belongs to the group that it
    /// closes.
    parent: Option<usize>,
}

struct BranchScanner<'t> {
    sql: &'t str,
    tokens: Vec<BranchToken>,
}

impl<'t> BranchScanner<'t> {
    fn new(sql: &'t str) -> Option<Self> {
        let found = Tokenizer::new(&GenericDialect, sql)
            .tokenize_with_location()
            .ok()?;

        let mut characters = sql.char_indices().peekable();
        let mut here = Location { line: 1, column: 1 };
        let (mut tokens, mut open, mut is_name) = (Vec::<BranchToken>::new(), Vec::new(), false);
        for token in found
            .iter()
            .filter(|token| !matches!(token.token, SqlToken::Whitespace(_)))
        {
            while here < token.span.start {
                let is_break = characters.next()?.1 == '\n';
                here = if is_break {
                    Location {
                        line: here.line + 1,
                        column: 1,
                    }
                } else {
                    Location {
                        column: here.column + 1,
                        ..here
                    }
                };
            }

            let word = match &token.token {
                SqlToken::Word(word) if word.quote_style.is_none() && !is_name => {
                    word.value.to_ascii_lowercase()
                }
                SqlToken::LParen | SqlToken::RParen | SqlToken::Comma | SqlToken::Mul => {
                    token.token.to_string()
                }
                _ => String::new(),
            };
            // `trip.end` and `${end}` are names.
            is_name = matches!(token.token, SqlToken::Period | SqlToken::LBrace);

            let parent = open.last().copied();
            match (
                word.as_str(),
                parent
                    .and_then(|at: usize| tokens.get(at))
                    .map(|parent| parent.word.as_str()),
            ) {
                ("(" | "case", _) => open.push(tokens.len()),
                (")", Some("(")) | ("end", Some("case")) => open.truncate(open.len() - 1),
                _ => {}
            }
            tokens.push(BranchToken {
                word,
                start: characters.peek()?.0,
                parent,
            });
        }

        Some(Self { sql, tokens })
    }

    fn word(&self, at: usize) -> &str {
        self.tokens.get(at).map_or("", |token| &token.word)
    }

    fn parent(&self, at: usize) -> Option<usize> {
        self.tokens.get(at)?.parent
    }

    fn start(&self, at: usize) -> usize {
        self.tokens
            .get(at)
            .map_or(self.sql.len(), |token| token.start)
    }

    /// The text between two tokens. The appended line break terminates a trailing comment.
    fn between(&self, from: usize, to: usize) -> String {
        format!(
            "{}\n",
            self.sql
                .get(self.start(from)..self.start(to))
                .unwrap_or_default()
        )
    }

    /// The tokens directly in a `(` or a `case`, or in the whole text.
    fn children(&self, parent: Option<usize>) -> impl Iterator<Item = usize> {
        let inside = (parent.map_or(0, |at| at + 1)..self.tokens.len())
            .take_while(move |at| self.parent(*at) >= parent);
        inside.filter(move |at| self.parent(*at) == parent)
    }

    /// The `when`, `then`, `else` and `end` of a `case`.
    fn parts(&self, case: usize) -> Vec<usize> {
        self.children(Some(case))
            .filter(|at| matches!(self.word(*at), "when" | "then" | "else" | "end"))
            .collect()
    }

    /// The start of a `case` with the conditions before the token `until`. `result` returns the
    /// value of each branch.
    fn conditions(
        &self,
        case: usize,
        until: usize,
        result: impl Fn(usize, usize) -> String,
    ) -> String {
        let parts = self.parts(case);
        let mut sql = self.between(case, parts.first().copied().unwrap_or(case));
        for (index, arm) in parts.chunks(2).enumerate() {
            if let [when, then] = *arm
                && self.word(when) == "when"
                && then < until
            {
                sql.push_str(&format!(
                    "{} then {} ",
                    self.between(when, then),
                    result(index, then)
                ));
            }
        }
        sql
    }

    fn case(&self, case: usize) -> Option<CaseExpression> {
        let parts = self.parts(case);
        let branch = |arm: &[usize]| match *arm {
            [when, then] if self.word(when) == "when" => {
                Some((self.start(when), self.between(when, then)))
            }
            [other, _] => Some((self.start(other), "else".to_owned())),
            _ => None,
        };
        let branches: Vec<(usize, String)> = parts.chunks(2).filter_map(branch).collect();
        let whens = parts.iter().filter(|at| self.word(**at) == "when").count();
        let mut taken = format!(
            "{} else {whens} end",
            self.conditions(case, *parts.last()?, |index, _| index.to_string())
        );

        let mut at = case;
        while let Some(outer) = self.parent(at).filter(|outer| !self.is_query(Some(*outer))) {
            if let Some(before) = self.conditional_part(at) {
                let conditions = self.conditions(outer, at, |_, then| {
                    if then == before {
                        taken.clone()
                    } else {
                        "null".to_owned()
                    }
                });
                taken = if self.word(before) == "then" {
                    format!("{conditions} end")
                } else {
                    format!("{conditions} else {taken} end")
                };
            } else if let Some(filter) = self.filter(outer) {
                taken = format!("case when ({filter}) then {taken} end");
            }
            at = outer;
        }
        // A copied subquery cannot tell whether its enclosing branch is taken.
        let is_conditional = std::iter::successors(Some(at), |at| self.parent(*at))
            .any(|at| self.conditional_part(at).is_some());
        let queries = if is_conditional {
            Vec::new()
        } else {
            self.queries(at, &taken).unwrap_or_default()
        };
        Some(CaseExpression {
            branches,
            taken,
            queries,
        })
    }

    /// The `when`, `then` or `else` before a token that is directly in a `case`. The operand and
    /// the first condition have none, because they are always evaluated.
    fn conditional_part(&self, at: usize) -> Option<usize> {
        let case = self
            .parent(at)
            .filter(|outer| self.word(*outer) == "case")?;
        self.parts(case)
            .into_iter()
            .skip(1)
            .rfind(|part| *part < at)
    }

    /// The condition of a `filter (where …)` after the arguments that begin at `open`.
    fn filter(&self, open: usize) -> Option<String> {
        let close = self.children(Some(open)).last()?;
        if [0, 1, 2, 3].map(|ahead| self.word(close + ahead)) != [")", "filter", "(", "where"] {
            return None;
        }
        Some(self.between(close + 4, self.children(Some(close + 2)).last()?))
    }

    fn is_query(&self, parent: Option<usize>) -> bool {
        self.children(parent).any(|at| self.word(at) == "select")
    }

    /// Queries for the rows that reach the token `at`, which is directly in a query.
    fn queries(&self, at: usize, taken: &str) -> Option<Vec<String>> {
        let tokens: Vec<usize> = self.children(self.parent(at)).collect();
        let select = *tokens
            .iter()
            .rfind(|token| **token < at && self.word(**token) == "select")?;
        let ends = |token: &usize| match self.word(*token) {
            "union" | "intersect" | ")" => true,
            "except" => self.word(token - 1) != "*",
            _ => false,
        };
        let end = tokens
            .iter()
            .copied()
            .filter(|token| *token > at)
            .find(ends)
            .unwrap_or(self.tokens.len());

        let begins_clause = |token: &usize| match self.word(*token) {
            "from" => self.word(token - 1) != "distinct",
            "group" | "order" => self.word(token + 1) == "by",
            word => CLAUSES.contains(&word),
        };
        let clauses: Vec<usize> = tokens
            .iter()
            .copied()
            .filter(|token| (select + 1..end).contains(token))
            .filter(begins_clause)
            .collect();

        // Where a clause begins, or would begin.
        let clause = |name: &str| {
            let is_later = |token: &usize| {
                CLAUSES
                    .iter()
                    .skip_while(|clause| **clause != name)
                    .any(|clause| *clause == self.word(*token))
            };
            clauses.iter().copied().find(is_later).unwrap_or(end)
        };
        let (from, filter, group) = (clause("from"), clause("where"), clause("group"));

        let branch = quote_name(BRANCH);
        // Adds a column to the query itself, so it is evaluated once per group in a grouped query.
        let as_column = |until: usize| {
            format!(
                "select {branch} from ({}, {taken} as {branch} {}) as probe",
                self.between(select, from),
                self.between(from, until)
            )
        };
        // Repeating the expression in `where` makes the query invalid if it contains an aggregate.
        let for_rows = |is_filtered: bool| {
            let filtered = if is_filtered && filter < group {
                format!("({}) and", self.between(filter + 1, group))
            } else {
                String::new()
            };
            format!(
                "select {taken} as {branch} {} where {filtered} ({taken}) is not null",
                self.between(from, filter)
            )
        };

        let queries = match clauses
            .iter()
            .rfind(|clause| **clause < at)
            .map(|clause| self.word(*clause))
        {
            None | Some("order") => vec![as_column(clause("order")), for_rows(true)],
            Some("having" | "qualify") => {
                let until = clauses.iter().copied().rfind(|clause| *clause < at)?;
                vec![as_column(until), for_rows(true)]
            }
            Some("where") => vec![for_rows(false)],
            Some("group") => vec![for_rows(true)],
            Some("from") => self
                .join_probe(&tokens, from..filter, at, taken)
                .into_iter()
                .collect(),
            Some(_) => Vec::new(),
        };

        Some(
            queries
                .into_iter()
                .map(|query| self.with_ctes(at, query))
                .collect(),
        )
    }

    /// For a token in a join condition: a query for the row pairs that satisfy the other conjuncts.
    /// `tokens` covers the `select`, and `from` its `from` clause.
    fn join_probe(
        &self,
        tokens: &[usize],
        from: Range<usize>,
        at: usize,
        taken: &str,
    ) -> Option<String> {
        let is_kind =
            |token: usize| JOINS.contains(&self.word(token)) && self.word(token + 1) != "(";
        let clause = || tokens.iter().copied().filter(|token| from.contains(token));

        let on = clause()
            .rfind(|token| *token < at && matches!(self.word(*token), "on" | "join" | ","))
            .filter(|on| self.word(*on) == "on")?;
        let join = clause().rfind(|token| *token < on && self.word(*token) == "join")?;
        let kind = (from.start..=join)
            .rev()
            .take_while(|token| is_kind(*token))
            .last()?;
        let end = clause()
            .find(|token| *token > at && (is_kind(*token) || self.word(*token) == ","))
            .unwrap_or(from.end);

        let mut limits = vec![on];
        let mut in_between = false;
        for token in clause().filter(|token| (on..end).contains(token)) {
            match self.word(token) {
                "between" => in_between = true,
                "and" if !std::mem::take(&mut in_between) => limits.push(token),
                _ => {}
            }
        }
        limits.push(end);

        let has_or = clause().any(|token| (on..end).contains(&token) && self.word(token) == "or");
        let parts = limits
            .iter()
            .zip(limits.iter().skip(1))
            .filter(|(start, end)| !has_or && !(**start..**end).contains(&at));
        let others: String = parts
            .map(|(start, end)| format!("({}) and ", self.between(start + 1, *end)))
            .collect();

        Some(format!(
            "select {taken} as {} {} {} on {others}true",
            quote_name(BRANCH),
            self.between(from.start, kind),
            self.between(join, on)
        ))
    }

    /// Adds the CTEs that are in scope at a token.
    fn with_ctes(&self, mut at: usize, mut query: String) -> String {
        loop {
            let tokens: Vec<usize> = self
                .children(self.parent(at))
                .take_while(|token| *token < at)
                .collect();
            if let Some(with) = tokens.first().filter(|first| self.word(**first) == "with") {
                let select = tokens.iter().find(|token| self.word(**token) == "select");
                // A CTE can only refer to earlier CTEs.
                if let Some(end) =
                    select.or_else(|| tokens.iter().rfind(|token| self.word(**token) == ","))
                {
                    query = format!(
                        "{} select * from ({query}\n) as probe",
                        self.between(*with, *end)
                    );
                }
            }
            let Some(outer) = self.parent(at) else {
                return query;
            };
            at = outer;
        }
    }
}
