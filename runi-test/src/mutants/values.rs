//! Facts about computed values: their sign, or their possible strings.

use super::facts::{RowFacts, SqlTyper, is_exact};
use super::tokens::{MutationTokenKind, TokenRange, TokenizedSql};
use runi_model::sql::{literal, quote_name};

/// The maximum number of values to exclude one by one.
const MAX_VALUES: usize = 16;

/// The sign of all non-null values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ValueSign {
    NotNegative,
    Positive,
}

/// `column in (…)`.
pub(super) fn one_of(column: &str, values: &[String]) -> String {
    format!(
        "{} in ({})",
        quote_name(column),
        values
            .iter()
            .map(|value| literal(value))
            .collect::<Vec<_>>()
            .join(", ")
    )
}

/// The results of a span that is one `case`.
fn results(tokens: &TokenizedSql<'_>, span: &TokenRange) -> Option<Vec<TokenRange>> {
    let inside = tokens
        .inside(span.start)
        .filter(|inside| tokens.key(span.start) == "case" && inside.end + 1 == span.end)?;
    let parts = tokens.split(&inside, &["when", "then", "else"]);
    Some(
        parts
            .into_iter()
            .filter(|part| matches!(tokens.before(part.start), "then" | "else"))
            .collect(),
    )
}

impl RowFacts {
    /// Adds the facts about a column that `sql` computes from rows described by `input`.
    pub(super) fn with_computed(
        mut self,
        typer: SqlTyper<'_>,
        column: &str,
        input: &Self,
        sql: &str,
    ) -> Self {
        let tokens = TokenizedSql::new(sql);
        let texts = results(&tokens, &(0..tokens.len())).and_then(|results| {
            let text = |result: &TokenRange| {
                let text = tokens.text(result).get(1..)?.strip_suffix('\'')?;
                (result.len() == 1 && tokens.kind(result.start) == Some(MutationTokenKind::Text))
                    .then(|| text.replace("''", "'"))
            };
            results
                .iter()
                .filter(|result| tokens.text(result) != "null")
                .map(text)
                .collect::<Option<Vec<_>>>()
        });
        self.texts
            .extend(texts.map(|texts| (column.to_owned(), texts)));
        self.with_sign(typer, column, input.sign(typer, sql))
    }

    pub(super) fn with_sign(
        self,
        typer: SqlTyper<'_>,
        column: &str,
        sign: Option<ValueSign>,
    ) -> Self {
        let is_integer = self
            .schema
            .get(column)
            .is_some_and(|column| column.ty.is_integer());
        let bound = match sign {
            None => return self,
            Some(ValueSign::NotNegative) => ">= 0",
            Some(ValueSign::Positive) if is_integer => ">= 1",
            Some(ValueSign::Positive) => "> 0",
        };
        self.assuming_not_false(typer, &format!("{} {bound}", quote_name(column)))
    }

    /// The sign of an expression, if known. Always `None` for floats, because arithmetic can
    /// produce NaN.
    pub(super) fn sign(&self, typer: SqlTyper<'_>, sql: &str) -> Option<ValueSign> {
        self.typed(typer, sql)
            .filter(|typed| typed.ty.is_numeric() && is_exact(&typed.ty))?;

        let tokens = TokenizedSql::new(sql);
        let all = 0..tokens.len();
        let weakest = |parts: &[TokenRange]| {
            parts
                .iter()
                .map(|part| self.sign(typer, tokens.text(part)))
                .min()
                .flatten()
        };
        let rounded = |sign: Option<ValueSign>| sign.min(Some(ValueSign::NotNegative));
        let [terms, factors] = [tokens.split(&all, &["+"]), tokens.split(&all, &["*", "/"])];
        let call = tokens
            .inside(1)
            .filter(|inside| tokens.key(1) == "(" && inside.end + 1 == all.end);

        let by_parts = match (
            call.map(|inside| tokens.split(&inside, &[",", "as"])),
            tokens.key(0),
        ) {
            _ if all.len() == 1 && tokens.kind(0) == Some(MutationTokenKind::Number) => {
                return Some(if tokens.token(0).parse::<f64>().ok()? > 0.0 {
                    ValueSign::Positive
                } else {
                    ValueSign::NotNegative
                });
            }
            // Other operators bind less tightly than some of these.
            _ if tokens
                .split(&all, &["-", "%", "&", "|", "^", "<<", ">>", "::"])
                .len()
                > 1 =>
            {
                None
            }
            _ if terms.len() > 1 => weakest(&terms),
            _ if factors.len() > 1 && tokens.split(&all, &["/"]).len() > 1 => {
                rounded(weakest(&factors))
            }
            _ if factors.len() > 1 => weakest(&factors),
            (Some(_), "abs") => Some(ValueSign::NotNegative),
            (Some(arguments), "coalesce" | "least" | "greatest") => weakest(&arguments),
            (Some(arguments), "nullif") => weakest(arguments.get(..1)?),
            (Some(arguments), "cast" | "round" | "floor" | "ceil") => {
                rounded(weakest(arguments.get(..1)?))
            }
            (_, "(") => tokens
                .inside(0)
                .filter(|inside| inside.end + 1 == all.end)
                .and_then(|inside| weakest(&[inside])),
            _ => results(&tokens, &all).and_then(|results| weakest(&results)),
        };

        let bounds = [
            ("> 0", ValueSign::Positive),
            (">= 0", ValueSign::NotNegative),
        ];
        by_parts.max(
            bounds
                .into_iter()
                .find(|(bound, _)| self.never_false(typer, &format!("({sql}\n) {bound}")))
                .map(|(_, sign)| sign),
        )
    }

    /// Conditions implied by a column's possible strings, for use in the proof of `sql`. `is_known`
    /// tests whether a condition holds.
    pub(super) fn string_conditions(
        &self,
        column: &str,
        sql: &str,
        is_known: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let name = quote_name(column);
        let tokens = TokenizedSql::new(sql);
        let mut conditions = Vec::new();
        let differs = |text: &str| {
            [
                format!("{name} <> {text}"),
                format!("not ({name} = {text})"),
            ]
        };

        for (_, all) in self.texts.iter().filter(|(own, _)| own == column) {
            let is_excluded = |value: &String| {
                let others: Vec<String> = all
                    .iter()
                    .filter(|other| *other != value)
                    .cloned()
                    .collect();
                differs(&literal(value)).iter().any(|sql| is_known(sql))
                    || is_known(&one_of(column, &others))
            };
            let left: Vec<String> = all
                .iter()
                .filter(|value| all.len() > MAX_VALUES || !is_excluded(value))
                .cloned()
                .collect();

            let mentioned = (0..tokens.len())
                .filter(|at| tokens.kind(*at) == Some(MutationTokenKind::Text))
                .map(|at| tokens.token(at));
            conditions.extend(
                mentioned
                    .filter(|text| left.iter().all(|value| literal(value) != *text))
                    .flat_map(differs),
            );
            conditions.push(one_of(column, &left));
            if let [only] = left.as_slice() {
                conditions.push(format!("{name} = {}", literal(only)));
            }
        }

        conditions
    }
}
