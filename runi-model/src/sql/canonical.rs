//! Semantic comparison of SQL.
//!
//! An engine converts SQL to a normal form ([`CanonicalSql`]) that does not depend on layout,
//! aliases, the sides of `=` or the order of conditions. The comparison is sound but incomplete:
//! equal forms imply equivalence, while equivalent SQL may have different forms.

use std::collections::{BTreeMap, BTreeSet};

/// The normal form of an expression or a `select`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CanonicalSql {
    /// Expressions with equal forms give the same value for every row, and fail for the same rows.
    pub form: String,
    /// Like `form`, but conditions are sorted even if one of them can fail (`a / b > 1`).
    /// Expressions that are equal only here may fail for different rows.
    pub unordered: String,
    /// The conditions that `and` joins at the top level. One for any other condition, none for a
    /// `select`.
    pub conjuncts: Vec<Conjunct>,
}

/// One of the conditions that `and` joins.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Conjunct {
    pub form: String,
    /// Set when the condition can be compared with others.
    pub constraint: Option<ValueConstraint>,
}

/// A condition that can be stronger or weaker than another one on the same value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ValueConstraint {
    Bound(ComparisonBound),
    /// `subject in (…)`.
    OneOf {
        /// The normal form of the compared value.
        subject: String,
        /// The normal forms of the values.
        values: BTreeSet<String>,
    },
}

/// `subject <= limit` and similar comparisons.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ComparisonBound {
    /// The normal form of the compared value, without a cast to a wider type.
    pub subject: String,
    /// The type of the limit.
    pub ty: String,
    /// Whether it is an upper limit.
    pub upper: bool,
    /// Whether the limit itself is allowed.
    pub inclusive: bool,
    /// The position of the limit in the order of its type.
    pub rank: i128,
    /// The bits of the closest `f64`, for numeric limits. It serves to compare limits of different
    /// types.
    pub number: Option<u64>,
}

/// How a new version of an expression relates to the old one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SqlEquivalence {
    /// The meaning is the same.
    Same,
    /// The conditions are the same in another order, and one of them can fail.
    Reordered,
    /// The new condition accepts a subset of the old one's values.
    Tighter,
    /// The new condition accepts a superset of the old one's values.
    Looser,
    /// Some conditions became stricter, and others less strict.
    Mixed,
    Different,
}

impl ValueConstraint {
    /// Whether every value that satisfies `self` satisfies `other`.
    fn implies(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Bound(own), Self::Bound(other)) => own.implies(other),
            (
                Self::OneOf { subject, values },
                Self::OneOf {
                    subject: other,
                    values: all,
                },
            ) => subject == other && values.is_subset(all),
            _ => false,
        }
    }
}

impl ComparisonBound {
    fn implies(&self, other: &Self) -> bool {
        if self.subject != other.subject || self.upper != other.upper {
            return false;
        }
        if self.ty != other.ty {
            return matches!(
                (self.number, other.number),
                (Some(own), Some(other)) if is_clearly_below(own, other, self.upper)
            );
        }
        let is_stricter = if self.upper {
            self.rank < other.rank
        } else {
            self.rank > other.rank
        };
        is_stricter || (self.rank == other.rank && (other.inclusive || !self.inclusive))
    }
}

/// Whether `a` is less than `b` (or greater, if `below` is false) by more than rounding can
/// explain.
fn is_clearly_below(a: u64, b: u64, below: bool) -> bool {
    const ROUNDING: f64 = 1e-12;
    let (a, b) = (f64::from_bits(a), f64::from_bits(b));
    let distance = if below { b - a } else { a - b };
    distance > ROUNDING * a.abs().max(b.abs())
}

impl Conjunct {
    fn implies(&self, other: &Self) -> bool {
        self.form == other.form
            || matches!((&self.constraint, &other.constraint), (Some(own), Some(wanted)) if own.implies(wanted))
    }
}

impl CanonicalSql {
    /// Whether every row that satisfies `self` satisfies `other`, and every row that breaks `other`
    /// breaks `self`.
    #[must_use]
    pub fn implies(&self, other: &Self) -> bool {
        other.follows_from([self])
    }

    /// Whether `premises` together [imply](Self::implies) `self`.
    #[must_use]
    pub fn follows_from<'p>(&self, premises: impl IntoIterator<Item = &'p Self>) -> bool {
        let known: Vec<&Conjunct> = premises
            .into_iter()
            .flat_map(|premise| &premise.conjuncts)
            .collect();

        !self.conjuncts.is_empty()
            && self
                .conjuncts
                .iter()
                .all(|wanted| known.iter().any(|known| known.implies(wanted)))
    }

    /// Renames views in the form; `names` maps old names to new ones. Names are in quotes that
    /// other text cannot contain, so nothing else changes.
    #[must_use]
    pub fn with_views_renamed(self, names: &BTreeMap<String, String>) -> Self {
        let rename = |mut form: String| {
            // In two passes, because a view may get the old name of another one.
            for (at, from) in names.keys().enumerate() {
                form = form
                    .replace(&view_form(from), &format!("\u{1e}{at}v"))
                    .replace(&future_columns_form(from), &format!("\u{1e}{at}r"));
            }
            for (at, to) in names.values().enumerate() {
                form = form
                    .replace(&format!("\u{1e}{at}v"), &view_form(to))
                    .replace(&format!("\u{1e}{at}r"), &future_columns_form(to));
            }
            form
        };
        Self {
            form: rename(self.form),
            unordered: rename(self.unordered),
            conjuncts: self.conjuncts,
        }
    }

    /// The output columns that differ in a new version of a `select`. `None` if its rows may differ
    /// too, or if it may fail for other rows.
    #[must_use]
    pub fn changed_columns(&self, new: &Self) -> Option<BTreeSet<String>> {
        let (old, new) = (parts(&self.form), parts(&new.form));
        let (old_rows, old_columns) = old.split_last()?;
        let (new_rows, new_columns) = new.split_last()?;

        let differing = old_columns
            .iter()
            .filter(|column| !new_columns.contains(column));
        let differing: Vec<&&str> = differing
            .chain(
                new_columns
                    .iter()
                    .filter(|column| !old_columns.contains(column)),
            )
            .collect();

        // The form of an expression that can fail begins with `(computed`.
        if old_rows != new_rows || differing.iter().any(|column| column.contains("(computed ")) {
            return None;
        }

        // A column is written as `(as "name" …)`.
        let name = |column: &&&str| {
            Some(parts(column).get(1)?.trim_matches('"').to_owned())
                .filter(|name| !name.contains('\\'))
        };
        differing.iter().map(name).collect()
    }

    /// Compares `self` with a new version.
    #[must_use]
    pub fn relate(&self, new: &Self) -> SqlEquivalence {
        if self.form == new.form {
            return SqlEquivalence::Same;
        }
        if self.unordered == new.unordered {
            return SqlEquivalence::Reordered;
        }
        match (new.implies(self), self.implies(new)) {
            (true, false) => SqlEquivalence::Tighter,
            (false, true) => SqlEquivalence::Looser,
            _ if self.is_mixed(new) => SqlEquivalence::Mixed,
            _ => SqlEquivalence::Different,
        }
    }

    /// Whether the conditions that differ form pairs of a stricter and a less strict one, except
    /// for some that only one version has.
    fn is_mixed(&self, new: &Self) -> bool {
        let mut added = new.conjuncts_missing_in(self);
        let mut removed = self.conjuncts_missing_in(new);
        let before = added.len();
        removed.retain(|old| {
            match added
                .iter()
                .position(|new| new.implies(old) || old.implies(new))
            {
                Some(at) => {
                    added.remove(at);
                    false
                }
                None => true,
            }
        });
        // The remaining conditions may have the same meaning in other words. Only if one side has
        // none is there a direction.
        added.len() < before && (removed.is_empty() || added.is_empty())
    }

    /// The conditions that `other` does not have.
    fn conjuncts_missing_in(&self, other: &Self) -> Vec<&Conjunct> {
        self.conjuncts
            .iter()
            .filter(|own| !other.conjuncts.iter().any(|other| other.form == own.form))
            .collect()
    }
}

/// The parts of a form such as `(name part "text")`.
fn parts(form: &str) -> Vec<&str> {
    let inner = form
        .strip_prefix('(')
        .and_then(|form| form.strip_suffix(')'))
        .unwrap_or(form);

    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    let mut quoted = false;
    let mut escaped = false;
    for (at, byte) in inner.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            _ if quoted => {}
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b' ' if depth == 0 => {
                parts.extend(inner.get(start..at));
                start = at + 1;
            }
            _ => {}
        }
    }

    parts.extend(inner.get(start..));
    parts
}

/// The name of a view in a form.
#[must_use]
pub fn view_form(name: &str) -> String {
    format!("(view {name:?})")
}

/// The name of the columns that a view may get later, in a form.
fn future_columns_form(view: &str) -> String {
    format!("{:?}", future_columns(view))
}

/// Combines the results of comparing two expressions under the old and the new schema. `None`
/// stands for a comparison that was not possible.
#[must_use]
pub fn common_relation(relations: [Option<SqlEquivalence>; 2]) -> SqlEquivalence {
    match relations {
        [Some(before), Some(after)] if before == after => before,
        [Some(one), None] | [None, Some(one)] => one,
        _ => SqlEquivalence::Different,
    }
}

/// A placeholder for columns that a view may get later. It makes `*` differ from the list of
/// current columns. No file can contain its name.
#[must_use]
pub fn future_columns(view: &str) -> String {
    format!("\u{1f}the rest of {view}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bound(upper: bool, inclusive: bool, rank: i128) -> Conjunct {
        let constraint = ValueConstraint::Bound(ComparisonBound {
            subject: "x".to_owned(),
            ty: "int".to_owned(),
            upper,
            inclusive,
            rank,
            number: None,
        });
        Conjunct {
            form: format!("{constraint:?}"),
            constraint: Some(constraint),
        }
    }

    fn all(conjuncts: Vec<Conjunct>) -> CanonicalSql {
        let form = format!("{conjuncts:?}");
        CanonicalSql {
            unordered: form.clone(),
            form,
            conjuncts,
        }
    }

    #[test]
    fn bounds_are_compared_by_the_values_they_accept() {
        let cases = [
            ((true, true, 10), (true, true, 20), SqlEquivalence::Looser),
            ((true, true, 20), (true, true, 10), SqlEquivalence::Tighter),
            ((true, true, 10), (true, false, 10), SqlEquivalence::Tighter),
            (
                (false, true, 10),
                (false, true, 20),
                SqlEquivalence::Tighter,
            ),
            (
                (false, false, 10),
                (false, true, 10),
                SqlEquivalence::Looser,
            ),
            (
                (false, true, 10),
                (true, true, 10),
                SqlEquivalence::Different,
            ),
        ];
        for ((upper, inclusive, rank), (new_upper, new_inclusive, new_rank), wanted) in cases {
            let old = all(vec![bound(upper, inclusive, rank)]);
            let new = all(vec![bound(new_upper, new_inclusive, new_rank)]);
            assert_eq!(old.relate(&new), wanted, "{old:?} {new:?}");
        }
    }

    #[test]
    fn columns_are_compared_one_by_one() {
        let query = |form: &str| CanonicalSql {
            form: form.to_owned(),
            unordered: String::new(),
            conjuncts: Vec::new(),
        };
        let old =
            query(r#"(query (as "a" "x") (as "b c" (+ "x" (value "\") (" "Int64"))) (view "t"))"#);
        let changed = |form: &str| {
            old.changed_columns(&query(form))
                .map(|names| names.into_iter().collect::<Vec<_>>())
        };
        let names = |names: &[&str]| {
            Some(
                names
                    .iter()
                    .map(|name| (*name).to_owned())
                    .collect::<Vec<_>>(),
            )
        };

        assert_eq!(changed(&old.form), names(&[]));
        assert_eq!(
            changed(r#"(query (as "a" "x") (as "d" "x") (view "t"))"#),
            names(&["b c", "d"])
        );
        assert_eq!(changed(r#"(query (as "a" "x") (view "u"))"#), None);
        assert_eq!(
            changed(r#"(query (as "a" (computed "x" 0)) (view "t"))"#),
            None
        );
    }

    #[test]
    fn an_additional_condition_is_stricter() {
        let one = all(vec![bound(true, true, 9)]);
        let two = all(vec![bound(true, true, 9), bound(false, true, 1)]);
        assert_eq!(
            (one.relate(&two), two.relate(&one)),
            (SqlEquivalence::Tighter, SqlEquivalence::Looser)
        );
        let moved = all(vec![bound(true, true, 5), bound(false, true, 0)]);
        assert_eq!(two.relate(&moved), SqlEquivalence::Mixed);
    }
}
