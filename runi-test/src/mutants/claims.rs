//! Claims about rows that make an SQL mutation equivalent to the original. `clause` proves them.

use super::tokens::{TokenRange, TokenizedSql};

pub(super) enum EquivalenceClaim {
    /// One of these holds.
    Any(Vec<EquivalenceClaim>),
    /// Two comparisons of the same values are both never false, or both never true.
    Agree(String, String),
    /// The conjunct at index `own` is implied by the others. In a filter, false and null are
    /// equivalent.
    Implied {
        parts: Vec<String>,
        own: usize,
        is_filter: bool,
    },
    Always(String),
    NeverFalse(String),
    NotNull(String),
    /// Two values are never equal where their comparison matters.
    Differ(String, String),
    /// Equal values of these expressions are indistinguishable, unlike `0.0` and `-0.0`.
    Exact(String, String),
    /// One of these conditions is true for each row.
    Exhaustive(Vec<String>),
    /// The argument of `round` is a decimal with at most this many decimal places.
    Rounded {
        call: String,
        value: String,
        places: i8,
    },
    /// A call returns its first argument if the inner claim holds, without changing its kind of
    /// type or its scale.
    Returns {
        call: String,
        value: String,
        inner: Box<EquivalenceClaim>,
    },
    /// These expressions include a key.
    Key(Vec<TokenRange>),
    /// No two rows of a window have the same values in these expressions.
    NoTies(Vec<TokenRange>),
    /// It matters only whether the rank that ends before this token is 1.
    OnlyFirst(usize),
    /// The aggregate with this argument sees one value in each group.
    OneValue(TokenRange),
    /// The `select` has no duplicates without its `distinct`.
    UniqueRows,
    /// The parts of a `union` have no duplicates and no common rows.
    DisjointParts,
    /// Every left row of the join has a match, or `where` removes the unmatched rows.
    AllRowsMatch,
}

/// The claims under which the comparison's result for equal operands is irrelevant.
pub(super) fn about_equal_values(tokens: &TokenizedSql<'_>, at: usize) -> Vec<EquivalenceClaim> {
    let span = tokens.around(at, &["and", "or", "not"]);
    let [left, right] = [span.start..at, at + 1..span.end].map(|side| tokens.text(&side));
    // `case when x > 0 then x else 0 end` has the same result in both branches.
    let rest = tokens.split(&(span.end + 1..tokens.end(span.end, |_| false)), &["else"]);
    let results: Vec<&str> = rest.iter().map(|result| tokens.text(result)).collect();
    let is_last = tokens.before(span.start) == "when"
        && tokens.key(span.end) == "then"
        && is_searched(tokens, at);
    let chooses = is_last && (results == [left, right] || results == [right, left]);
    let exact = chooses.then(|| EquivalenceClaim::Exact(left.to_owned(), right.to_owned()));
    exact
        .into_iter()
        .chain([EquivalenceClaim::Differ(left.to_owned(), right.to_owned())])
        .collect()
}

/// Whether a token is directly inside a searched `case`, as opposed to a simple `case`.
pub(super) fn is_searched(tokens: &TokenizedSql<'_>, at: usize) -> bool {
    tokens
        .parent(at)
        .is_some_and(|case| tokens.key(case) == "case" && tokens.key(case + 1) == "when")
}

/// The branches of a `case`, each with its condition.
pub(super) fn branches(tokens: &TokenizedSql<'_>, case: usize) -> Vec<(TokenRange, String)> {
    let Some(inside) = tokens.inside(case).filter(|_| tokens.key(case) == "case") else {
        return Vec::new();
    };

    let operand =
        tokens.text(&(inside.start..tokens.end(inside.start, |at| tokens.key(at) == "when")));
    let branch = |part: TokenRange| {
        let written =
            tokens.text(&(part.start..tokens.end(part.start, |at| tokens.key(at) == "then")));
        (
            part,
            if operand.is_empty() {
                written.to_owned()
            } else {
                format!("({operand}) = ({written})")
            },
        )
    };

    tokens
        .split(&inside, &["when", "else"])
        .into_iter()
        .filter(|part| tokens.before(part.start) == "when")
        .map(branch)
        .collect()
}

/// The `partition by` and `order by` expressions of a window.
pub(super) fn window_keys(tokens: &TokenizedSql<'_>, window: &TokenRange) -> Vec<TokenRange> {
    tokens.split(window, &[",", "by", "order", "asc", "desc", "nulls"])
}

/// The claim that the `round` with this `(` changes nothing.
pub(super) fn rounded(tokens: &TokenizedSql<'_>, open: usize) -> Option<EquivalenceClaim> {
    let inside = tokens
        .inside(open)
        .filter(|_| tokens.before(open) == "round")?;
    let arguments = tokens.split(&inside, &[","]);
    let places = arguments
        .get(1)
        .map_or(Some(0), |places| tokens.text(places).parse().ok())?;
    let [call, value] =
        [&(open - 1..inside.end + 1), arguments.first()?].map(|span| tokens.text(span).to_owned());
    Some(EquivalenceClaim::Rounded {
        call,
        value,
        places,
    })
}

/// The claim that the value at a token is unreachable: it is in a branch that is never taken, or
/// follows a non-null value in `coalesce`.
pub(super) fn unreached(tokens: &TokenizedSql<'_>, at: usize) -> Option<EquivalenceClaim> {
    let open = tokens.parent(at)?;
    if tokens.key(open) != "case" {
        let first = open + 1..tokens.end(open + 1, |at| tokens.key(at) == ",");
        let has_fallback =
            matches!(tokens.before(open), "coalesce" | "ifnull" | "nvl") && first.end < at;
        return has_fallback.then(|| EquivalenceClaim::NotNull(tokens.text(&first).to_owned()));
    }
    let part = tokens.start(at, |at| matches!(tokens.key(at), "when" | "then" | "else"));
    let branches = branches(tokens, open);
    match tokens.before(part) {
        "else" => Some(EquivalenceClaim::Exhaustive(
            branches
                .into_iter()
                .map(|(_, condition)| condition)
                .collect(),
        )),
        "then" => branches
            .iter()
            .find(|(branch, _)| branch.contains(&at))
            .map(|(_, condition)| EquivalenceClaim::NeverFalse(format!("not ({condition})"))),
        _ => None,
    }
}
