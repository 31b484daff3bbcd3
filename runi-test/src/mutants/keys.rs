//! Functional dependencies between the columns of a `select`, derived from keys and join
//! conditions.

use super::facts::is_exact;
use super::select::SelectAnalysis;
use super::tokens::TokenRange;
use runi_model::schema::Column;
use runi_model::sql::same_tokens;
use runi_model::types::DataType;

/// The position of a table in `from`, and one of its columns.
pub(super) type FromColumn<'s> = (usize, &'s Column);

/// The joins whose conditions yield functional dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JoinScope {
    InnerOnly,
    IncludingLeft,
}

fn has(columns: &[FromColumn<'_>], table: usize, name: &str) -> bool {
    columns
        .iter()
        .any(|(own, column)| *own == table && column.name == name)
}

impl<'s> SelectAnalysis<'s, '_> {
    /// Semi and anti joins add neither rows nor columns.
    fn only_filters(&self, table: &TokenRange) -> bool {
        self.tokens.before(table.start) == "join"
            && matches!(self.tokens.before(table.start - 1), "semi" | "anti")
    }

    /// The column that an expression names.
    pub(super) fn origin(&self, span: &TokenRange) -> Option<FromColumn<'s>> {
        let (qualifier, name) = self
            .tokens
            .column(span)
            .filter(|_| !self.has_right_join())?;

        for (at, table) in self
            .tables()
            .iter()
            .enumerate()
            .filter(|(_, table)| self.sees(span.start, table) && !self.only_filters(table))
        {
            let Some((alias, facts)) = self.view(table) else {
                // An unknown table may have the column.
                qualifier?;
                continue;
            };
            if let Some(column) = facts
                .schema
                .get(name)
                .filter(|_| qualifier.is_none_or(|qualifier| qualifier == alias))
            {
                return Some((at, column));
            }
        }

        None
    }

    /// Pairs of columns in which the first determines the second. For a left join, it determines
    /// only which row can match.
    fn equalities(&self, joins: JoinScope) -> Vec<(FromColumn<'s>, FromColumn<'s>)> {
        let (tokens, mut pairs) = (self.tokens, Vec::new());
        for (at, table) in self
            .tables()
            .iter()
            .enumerate()
            .filter(|(_, table)| !self.only_filters(table))
        {
            let word = tokens.end(table.start, |at| {
                at >= table.end || matches!(tokens.key(at), "on" | "using")
            });
            let equal =
                |part: &TokenRange| match (tokens.key(word), tokens.split(part, &["="]).as_slice())
                {
                    ("using", _) => Some((
                        self.origin(part).filter(|(left, _)| *left < at)?,
                        (at, self.view(table)?.1.schema.get(tokens.column(part)?.1)?),
                    )),
                    (_, [one, other]) => self.origin(one).zip(self.origin(other)),
                    _ => None,
                };

            let parts = match tokens.key(word) {
                "on" => tokens.conjuncts(&tokens.after(word)),
                "using" => tokens
                    .inside(word + 1)
                    .map(|names| tokens.split(&names, &[","]))
                    .unwrap_or_default(),
                _ => Vec::new(),
            };

            // A cast can make different values equal.
            for (one, other) in parts
                .iter()
                .filter_map(equal)
                .filter(|(one, other)| one.1.ty == other.1.ty && is_exact(&one.1.ty))
            {
                let counts = |(from, to): &(FromColumn<'s>, FromColumn<'s>)| {
                    !self.is_outer(table)
                        || (joins == JoinScope::IncludingLeft && to.0 == at && from.0 < at)
                };
                pairs.extend([(one, other), (other, one)].into_iter().filter(counts));
            }
        }

        pairs
    }

    /// The attribute closure of `known`, and whether it determines the row of every table.
    fn closure(
        &self,
        mut known: Vec<FromColumn<'s>>,
        joins: JoinScope,
    ) -> (Vec<FromColumn<'s>>, bool) {
        let tables = self.tables();
        let pairs = self.equalities(joins);
        loop {
            let (mut found, mut has_all) = (Vec::new(), !tables.is_empty());
            for (at, table) in tables
                .iter()
                .enumerate()
                .filter(|(_, table)| !self.only_filters(table))
            {
                let view = self.view(table).filter(|(_, facts)| {
                    facts
                        .keys
                        .iter()
                        .any(|key| key.iter().all(|name| has(&known, at, name)))
                });
                has_all &= view.is_some();
                found.extend(
                    view.into_iter()
                        .flat_map(|(_, facts)| &facts.schema.columns)
                        .map(|column| (at, column)),
                );
            }

            found.extend(
                pairs
                    .iter()
                    .filter(|(from, _)| has(&known, from.0, &from.1.name))
                    .map(|(_, to)| *to),
            );
            found.retain(|(table, column)| !has(&known, *table, &column.name));
            if found.is_empty() {
                return (known, has_all);
            }
            known.extend(found);
        }
    }

    fn origins(&self, expressions: &[TokenRange]) -> Vec<FromColumn<'s>> {
        expressions
            .iter()
            .filter_map(|span| self.origin(span))
            .collect()
    }

    /// Whether these expressions include a key of the input rows.
    pub(super) fn has_key(&self, expressions: &[TokenRange]) -> bool {
        !self.unnests()
            && self
                .closure(self.origins(expressions), JoinScope::IncludingLeft)
                .1
    }

    /// The `group by` expressions, with ordinals resolved to output columns.
    fn grouped(&self) -> Vec<TokenRange> {
        let by_position = |group: &TokenRange| {
            self.items
                .get(
                    self.tokens
                        .text(group)
                        .parse::<usize>()
                        .ok()?
                        .checked_sub(1)?,
                )
                .cloned()
        };
        self.groups
            .iter()
            .map(|group| by_position(group).unwrap_or_else(|| group.clone()))
            .collect()
    }

    /// Whether no two rows have the same values in these columns, after `group by`.
    pub(super) fn is_unique(&self, columns: Vec<FromColumn<'s>>) -> bool {
        let known = self.closure(columns.clone(), JoinScope::InnerOnly).0;
        let is_decided = |group: &TokenRange| {
            self.origin(group)
                .is_some_and(|(table, column)| has(&known, table, &column.name))
        };
        !self.unnests()
            && (self.closure(columns, JoinScope::IncludingLeft).1
                || (self.is_grouped() && self.grouped().iter().all(is_decided)))
    }

    /// Whether these window expressions are unique over the window's rows.
    pub(super) fn has_no_ties(&self, expressions: &[TokenRange]) -> bool {
        let is_named = |group: &TokenRange| {
            expressions
                .iter()
                .any(|span| same_tokens(self.tokens.text(span), self.tokens.text(group)))
        };
        self.is_unique(self.origins(expressions))
            || (self.is_grouped() && !self.unnests() && self.grouped().iter().all(is_named))
    }

    /// Whether the aggregate at a token equals its replacement, because each group has only one row
    /// or one value.
    pub(super) fn has_one_value(
        &self,
        call: usize,
        argument: &TokenRange,
        ty: Option<&DataType>,
    ) -> bool {
        let groups = self.grouped();
        let has_one_row = self.is_grouped() && self.has_key(&groups);

        // `sum` and `avg` turn other types into wider ones.
        match self.tokens.key(call) {
            "sum" => {
                has_one_row
                    && matches!(
                        ty,
                        Some(DataType::Int64 | DataType::Float64 | DataType::Decimal { .. })
                    )
            }
            "avg" => has_one_row && ty == Some(&DataType::Float64),
            _ => {
                let known = self.closure(self.origins(&groups), JoinScope::InnerOnly).0;
                has_one_row
                    || self
                        .origin(argument)
                        .is_some_and(|(table, column)| has(&known, table, &column.name))
            }
        }
    }
}
