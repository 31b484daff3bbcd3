//! Analyzes one `select` to propagate facts from its views to its expressions and its result.

use super::clause::without_qualifier;
use super::facts::{RowFacts, SqlTyper};
use super::scopes::QueryScopes;
use super::tokens::{MutationTokenKind, TokenRange, TokenizedSql};
use runi_model::sql::same_tokens;

/// The views of a query, by their names in its text.
pub(super) type QueryViews = Vec<(String, RowFacts)>;

const SET_OPERATIONS: &[&str] = &["union", "intersect", "except"];

/// The words that end a list of columns, of views or of groups.
const CLAUSES: &[&str] = &[
    "from",
    "where",
    "group",
    "having",
    "qualify",
    "window",
    "order",
    "limit",
    "offset",
    "fetch",
    "union",
    "intersect",
];

pub(super) struct SelectAnalysis<'s, 't> {
    pub(super) tokens: &'s TokenizedSql<'t>,
    pub(super) scopes: &'s QueryScopes,
    views: &'s QueryViews,
    /// The tokens from the first output column to the end of the `select`.
    pub(super) whole: TokenRange,
    pub(super) is_distinct: bool,
    /// The expressions of the output columns, without `as name`.
    pub(super) items: Vec<TokenRange>,
    pub(super) from: TokenRange,
    /// The condition of `where`.
    pub(super) filter: TokenRange,
    pub(super) groups: Vec<TokenRange>,
}

impl<'s, 't> SelectAnalysis<'s, 't> {
    /// The innermost `select` that contains this token. `None` if its grouping adds rows with
    /// nulls, as `rollup` does.
    pub(super) fn around(
        tokens: &'s TokenizedSql<'t>,
        scopes: &'s QueryScopes,
        mut at: usize,
    ) -> Option<Self> {
        let mut start = loop {
            let start = tokens.start(at, |at| tokens.key(at) == "select");
            if tokens.before(start) == "select" {
                break start;
            }
            at = tokens.parent(at)?;
        };

        let views = scopes.views.get(&(start - 1))?;
        let is_distinct = tokens.key(start) == "distinct";
        start += usize::from(is_distinct);

        let ends = |at: usize| {
            tokens.is_clause(at)
                && (CLAUSES.contains(&tokens.key(at))
                    || (tokens.key(at) == "except" && tokens.before(at) != "*"))
        };
        let list = |start: usize| start..tokens.end(start, ends);

        let items = list(start);
        let from = if tokens.key(items.end) == "from" {
            list(items.end + 1)
        } else {
            items.end..items.end
        };
        let filter = if tokens.key(from.end) == "where" {
            list(from.end + 1).end
        } else {
            from.end
        };
        let groups = if tokens.key(filter) == "group" {
            tokens.split(&list(filter + 2), &[","])
        } else {
            Vec::new()
        };

        let is_plain = tokens.key(start) != "on"
            && groups
                .iter()
                .all(|group| !matches!(tokens.key(group.start), "rollup" | "cube" | "grouping"));
        let items = tokens
            .split(&items, &[","])
            .iter()
            .filter_map(|item| tokens.split(item, &["as"]).into_iter().next())
            .collect();
        let whole = start..tokens.end(start, |at| {
            SET_OPERATIONS.contains(&tokens.key(at)) && tokens.before(at) != "*"
        });
        let filter = (from.end + 1).min(filter)..filter;

        is_plain.then_some(Self {
            tokens,
            scopes,
            views,
            whole,
            is_distinct,
            items,
            from,
            filter,
            groups,
        })
    }

    /// The `select`s that set operations combine at the level of a token. `None` if one of them is
    /// not understood.
    pub(super) fn parts(
        tokens: &'s TokenizedSql<'t>,
        scopes: &'s QueryScopes,
        at: usize,
    ) -> Option<Vec<Self>> {
        let level = tokens.start(at, |_| false)..tokens.end(at, |_| false);
        let part = |part: &TokenRange| {
            let select = tokens.end(part.start, |at| tokens.key(at) == "select");
            // `union by name` does not match columns by their positions.
            let is_by_name = (part.start..select)
                .any(|at| tokens.key(at) == "by" && tokens.parent(at) == tokens.parent(select));
            Self::around(tokens, scopes, select + 1).filter(|_| select < part.end && !is_by_name)
        };
        tokens
            .split(&level, SET_OPERATIONS)
            .iter()
            .map(part)
            .collect()
    }

    pub(super) fn tables(&self) -> Vec<TokenRange> {
        self.tokens.split(&self.from, &[",", "join"])
    }

    /// Whether an expression at a token can name the columns of a table. The condition of a join
    /// sees only what has been joined so far.
    pub(super) fn sees(&self, at: usize, table: &TokenRange) -> bool {
        let is_joined =
            |list: &TokenRange| list.contains(&at) && (list.start..=at).contains(&table.start);
        !self.from.contains(&at) || self.tokens.split(&self.from, &[","]).iter().any(is_joined)
    }

    /// The views, with their aliases, whose rows are visible unmodified at a token. Outer joins add
    /// nulls to the other views, and semi and anti joins hide their columns.
    pub(super) fn views_at(&self, at: usize) -> Vec<(&'t str, &'s RowFacts)> {
        let is_plain = |table: &&TokenRange| {
            self.sees(at, table) && !self.is_outer(table) && !self.has_right_join()
        };
        self.tables()
            .iter()
            .filter(is_plain)
            .filter_map(|table| self.view(table))
            .collect()
    }

    pub(super) fn has_right_join(&self) -> bool {
        self.from
            .clone()
            .any(|at| matches!(self.tokens.key(at), "right" | "full") && self.tokens.is_clause(at))
    }

    pub(super) fn is_outer(&self, table: &TokenRange) -> bool {
        self.tokens.before(table.start) == "join"
            && matches!(
                self.tokens.before(table.start - 1),
                "left" | "outer" | "semi" | "anti"
            )
    }

    /// Whether the `select` has a `group by` whose groups are never empty.
    pub(super) fn is_grouped(&self) -> bool {
        !self.groups.is_empty()
            && self
                .groups
                .iter()
                .all(|group| !matches!(self.tokens.key(group.start), "all" | "("))
    }

    /// The view or the subquery with which a part of `from` begins, and its alias.
    pub(super) fn view(&self, table: &TokenRange) -> Option<(&'t str, &'s RowFacts)> {
        let tokens = self.tokens;
        let name = tokens.name(table.start);
        let last = tokens
            .inside(table.start)
            .map_or(table.start, |inside| inside.end);

        let alias_at = last + 1 + usize::from(tokens.key(last + 1) == "as");
        let alias = tokens
            .name(alias_at)
            .filter(|_| alias_at < table.end && !tokens.is_clause(alias_at));
        // `as t(a, b)` renames columns.
        if alias.is_some() && tokens.key(alias_at + 1) == "(" {
            return None;
        }

        let named = || {
            self.views
                .iter()
                .find(|(known, _)| Some(known.as_str()) == name)
                .map(|(_, facts)| facts)
        };
        Some((
            alias.or(name).unwrap_or_default(),
            self.scopes.subqueries.get(&table.start).or_else(named)?,
        ))
    }

    /// The table with this alias, and whether it is a subquery or CTE.
    pub(super) fn table(&self, alias: &str) -> Option<(&'s RowFacts, bool)> {
        let is_defined = |table: &TokenRange| {
            self.tokens
                .name(table.start)
                .is_none_or(|name| self.scopes.defined.contains(name))
        };
        self.tables().iter().find_map(|table| {
            Some((
                self.view(table).filter(|(own, _)| *own == alias)?.1,
                is_defined(table),
            ))
        })
    }

    /// `Some` if every left row has a match, because the only join condition is a `@references` on
    /// a required column.
    pub(super) fn always_matches(&self, join: usize) -> Option<()> {
        let tokens = self.tokens;
        let table = self
            .tables()
            .into_iter()
            .find(|table| table.start == join + 1)?;
        let (alias, target) = self.view(&table)?;

        let word = tokens.end(table.start, |at| {
            at >= table.end || matches!(tokens.key(at), "on" | "using")
        });
        let condition = tokens.after(word);
        let (own, other) = match (
            tokens.key(word),
            tokens.split(&condition, &["="]).as_slice(),
        ) {
            ("using", _) => tokens
                .column(&tokens.inside(word + 1)?)
                .map(|column| (column, column.1))?,
            ("on", [one, two]) => match (tokens.column(one)?, tokens.column(two)?) {
                ((Some(view), other), own) | (own, (Some(view), other)) if view == alias => {
                    (own, other)
                }
                _ => return None,
            },
            _ => return None,
        };

        let refers = |(name, facts): &(&str, &RowFacts)| {
            let mut references = facts
                .references
                .iter()
                .filter(|reference| reference.column == own.1 && reference.target == other);
            *name != alias
                && own.0.is_none_or(|view| view == *name)
                && facts.is_required(own.1)
                && references
                    .any(|reference| Some(&reference.contract) == target.source_of.as_ref())
        };
        self.views_at(join).iter().any(refers).then_some(())
    }

    /// Whether `where` removes each row in which the right side of a `join` has only nulls.
    pub(super) fn filters_unmatched(&self, typer: SqlTyper<'_>, join: usize) -> bool {
        let tokens = self.tokens;
        let table = self
            .tables()
            .into_iter()
            .find(|table| table.start == join + 1);
        let Some((alias, view)) = table.and_then(|table| self.view(&table)) else {
            return false;
        };

        // With these, a name without a qualifier can mean a column of the other side.
        let shares_names = self.from.clone().any(|at| {
            matches!(
                tokens.key(at),
                "using" | "natural" | "semi" | "anti" | "right" | "full"
            )
        });
        let rejects = |part: &TokenRange| {
            let typed = RowFacts::of_types(&view.schema)
                .typed(typer, &without_qualifier(tokens.text(part), alias));
            typed.is_some_and(|typed| !typed.proves_not_null.is_empty())
        };

        let alternatives = tokens.split(&self.filter, &["or"]);
        !shares_names
            && !alternatives.is_empty()
            && alternatives
                .iter()
                .all(|all| tokens.split(all, &["and"]).iter().any(rejects))
    }

    /// Whether a name at this token may resolve to an output column that shadows a view's column.
    pub(super) fn sees_output(&self, at: usize) -> bool {
        let tokens = self.tokens;
        let follows = |words: &[&str]| {
            let word = tokens.end(self.from.end, |next| words.contains(&tokens.key(next)));
            word <= at
        };

        let hides = |item: &TokenRange| {
            let name = tokens.name(if tokens.key(item.end) == "as" {
                item.end + 1
            } else {
                item.end.saturating_sub(1)
            });
            name.is_some_and(|name| {
                let may_have = |table: &&TokenRange| {
                    self.view(table)
                        .is_none_or(|(_, view)| view.schema.get(name).is_some())
                };
                let owners = self.tables().iter().filter(may_have).count();
                let is_bare = |at: usize| tokens.name(at) == Some(name) && tokens.before(at) != ".";
                match tokens.column(item) {
                    // `b.x` hides the `x` of another table.
                    Some((_, column)) if column == name => {
                        owners > 1 && (self.filter.end..self.whole.end).any(is_bare)
                    }
                    _ => owners > 0,
                }
            })
        };

        follows(&["order"]) || (follows(&["having", "qualify"]) && self.items.iter().any(hides))
    }

    pub(super) fn unnests(&self) -> bool {
        self.items
            .iter()
            .any(|item| item.clone().any(|at| self.tokens.key(at) == "unnest"))
    }

    /// The view, if the `select` reads exactly one.
    pub(super) fn only_view(&self) -> Option<&'s RowFacts> {
        self.views_at(self.whole.start)
            .pop()
            .filter(|_| self.tables().len() == 1 && !self.unnests())
            .map(|(_, facts)| facts)
    }

    /// The indexes of the grouping columns in the output, if all of them are output columns.
    pub(super) fn group_columns(&self) -> Option<Vec<usize>> {
        let tokens = self.tokens;
        let position = |group: &TokenRange| {
            let text = tokens.text(group);
            let number = text
                .parse::<usize>()
                .ok()
                .and_then(|number| number.checked_sub(1));
            // A column of a view has precedence over an alias.
            let is_free = self
                .only_view()
                .is_some_and(|view| view.schema.get(text).is_none());
            let is_alias = |item: &TokenRange| {
                is_free && tokens.key(item.end) == "as" && tokens.token(item.end + 1) == text
            };

            number.or_else(|| {
                self.items
                    .iter()
                    .position(|item| same_tokens(tokens.text(item), text) || is_alias(item))
            })
        };

        self.groups
            .iter()
            .map(position)
            .collect::<Option<Vec<_>>>()
            .filter(|positions| !positions.is_empty() && !self.unnests())
    }

    pub(super) fn is_star(&self, item: &TokenRange) -> bool {
        item.len() <= 3 && self.tokens.before(item.end) == "*"
    }

    /// Whether the rows are unique even without `distinct`.
    pub(super) fn has_unique_rows(&self) -> bool {
        let has_all = self.items.iter().any(|item| self.is_star(item))
            && self.only_view().is_some_and(|view| !view.keys.is_empty());
        has_all
            || self.is_unique(
                self.items
                    .iter()
                    .filter_map(|item| self.origin(item))
                    .collect(),
            )
            || self.group_columns().is_some()
    }

    /// Whether no part has duplicates, and every two parts have different string literals in some
    /// column.
    pub(super) fn are_disjoint(parts: &[Self]) -> bool {
        let label = |part: &Self, item: &TokenRange| {
            (item.len() == 1 && part.tokens.kind(item.start) == Some(MutationTokenKind::Text))
                .then(|| part.tokens.text(item))
        };
        let differ = |one: &Self, other: &Self| {
            one.items.iter().zip(&other.items).any(|(a, b)| {
                label(one, a)
                    .zip(label(other, b))
                    .is_some_and(|(a, b)| a != b)
            })
        };
        parts.iter().enumerate().all(|(at, part)| {
            let has_positions = !part.items.iter().any(|item| part.is_star(item));
            has_positions
                && (part.is_distinct || part.has_unique_rows())
                && parts.iter().take(at).all(|other| differ(part, other))
        })
    }
}
