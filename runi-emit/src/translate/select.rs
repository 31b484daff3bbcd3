//! Translates `select`s. Operators share one `select` as long as they come in the order in which
//! SQL applies its clauses.

use super::{TranslationScope, bare, parts};
use crate::quote::{self, indented, item};
use crate::{EmitResult, Unsupported};
use runi_sql::resolved::{JoinKind, Relation, RelationKind, Scalar, ScalarKind};
use std::collections::BTreeSet;

/// The clauses in the order in which they apply.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum SelectClause {
    #[default]
    Table,
    Join,
    Where,
    /// Includes `having`.
    Group,
    Window,
    Columns,
    Distinct,
    Order,
    Limit,
}

#[derive(Default)]
struct DialectSelect {
    /// The last clause added so far.
    last: SelectClause,
    columns: Vec<String>,
    distinct: bool,
    /// Empty for one row without columns.
    from: String,
    filters: Vec<String>,
    group: String,
    having: Vec<String>,
    /// `order by` and `limit`.
    end: String,
}

impl DialectSelect {
    /// The list that new conditions belong to: `having` after a grouping, otherwise `where`.
    fn conditions_mut(&mut self) -> &mut Vec<String> {
        if self.last == SelectClause::Group {
            &mut self.having
        } else {
            &mut self.filters
        }
    }

    fn sql(&self, names: &[String]) -> String {
        let clause = |word: &str, parts: &[String]| {
            if parts.is_empty() {
                String::new()
            } else {
                format!("\n{word} {}", all_of(parts))
            }
        };

        let items: Vec<String> = self
            .columns
            .iter()
            .zip(names)
            .map(|(sql, name)| item(bare(sql), name))
            .collect();
        let filters = clause("where", &self.filters);
        let having = clause("having", &self.having);

        format!(
            "{}{filters}{}{having}{}",
            select_from(self.distinct, &items, &self.from),
            self.group,
            self.end
        )
    }
}

/// The start of a `select`. Both `items` and `from` may be empty.
fn select_from(distinct: bool, items: &[String], from: &str) -> String {
    let items = if items.is_empty() {
        "1".to_owned()
    } else {
        items.join(",\n")
    };
    let from = if from.is_empty() {
        String::new()
    } else {
        format!("\nfrom {from}")
    };
    format!(
        "select{}\n{}{from}",
        if distinct { " distinct" } else { "" },
        indented(&items)
    )
}

/// Joins conditions with `and`.
fn all_of(conditions: &[String]) -> String {
    match conditions {
        [] => "true".to_owned(),
        [only] => bare(only).to_owned(),
        _ => conditions.join(" and "),
    }
}

/// Adds a number to a name if it is taken. DuckDB ignores the case.
fn unique(name: &str, taken: &mut BTreeSet<String>) -> String {
    std::iter::once(name.to_owned())
        .chain((2..).map(|number| format!("{name}_{number}")))
        .find(|name| taken.insert(name.to_lowercase()))
        .unwrap_or_default()
}

fn unique_names(relation: &Relation) -> Vec<String> {
    let mut taken = BTreeSet::new();
    relation
        .columns
        .iter()
        .map(|(name, _)| unique(name, &mut taken))
        .collect()
}

/// The infallible conjuncts of a condition. Emitted separately, they can be used as join
/// conditions.
fn safe_parts(condition: &Scalar) -> Vec<Scalar> {
    parts(condition, "and")
        .into_iter()
        .filter(|part| !part.can_fail)
        .cloned()
        .collect()
}

fn is_equality(condition: &Scalar) -> bool {
    let is_value = |side: &Scalar| !matches!(side.kind, ScalarKind::Literal(_));
    matches!(&condition.kind, ScalarKind::Binary(left, op, right) if op == "=" && is_value(left) && is_value(right))
}

impl TranslationScope<'_> {
    /// The `select` whose columns have these names.
    pub(crate) fn query(&self, relation: &Relation, names: &[String]) -> EmitResult<String> {
        Ok(self.select(relation)?.sql(names))
    }

    pub(super) fn subquery(&self, relation: &Relation) -> EmitResult<String> {
        let inner = TranslationScope {
            outer: Some(self),
            ..*self
        };
        Ok(format!(
            "({})",
            inner
                .query(relation, &unique_names(relation))?
                .replace('\n', "\n    ")
        ))
    }

    /// Each alias occurs once in a statement, so that none hides another.
    fn table(&self, sql: &str, alias: &str, names: &[String]) -> DialectSelect {
        let alias = quote::name(&unique(alias, &mut self.seen.aliases.borrow_mut()));
        let columns = names
            .iter()
            .map(|name| format!("{alias}.{}", quote::name(name)))
            .collect();
        DialectSelect {
            columns,
            from: format!("{sql} as {alias}"),
            ..DialectSelect::default()
        }
    }

    fn nested(&self, select: &DialectSelect, relation: &Relation, alias: &str) -> DialectSelect {
        let names = unique_names(relation);
        self.table(
            &format!("(\n{}\n)", indented(&select.sql(&names))),
            alias,
            &names,
        )
    }

    /// A `select` without clauses after `last`.
    fn select_up_to(&self, relation: &Relation, last: SelectClause) -> EmitResult<DialectSelect> {
        let select = self.select(relation)?;
        let lacks_table = last <= SelectClause::Join && select.from.is_empty();
        Ok(if select.last > last || lacks_table {
            self.nested(&select, relation, "rows")
        } else {
            select
        })
    }

    fn view(&self, relation: &Relation, name: &str, alias: &str) -> EmitResult<DialectSelect> {
        let (_, view) = self
            .views
            .iter()
            .find(|(known, _)| known == name)
            .ok_or_else(|| Unsupported::new(format!("the view `{name}`")))?;
        Ok(self.table(
            view,
            alias,
            &relation
                .columns
                .iter()
                .map(|(name, _)| name.clone())
                .collect::<Vec<_>>(),
        ))
    }

    fn values(&self, columns: &[String], scalars: &[Scalar]) -> EmitResult<Vec<String>> {
        scalars
            .iter()
            .map(|scalar| TranslationScope { columns, ..*self }.value(scalar))
            .collect()
    }

    fn select(&self, relation: &Relation) -> EmitResult<DialectSelect> {
        Ok(match &relation.kind {
            RelationKind::View(name) => self.view(relation, name, name)?,
            RelationKind::Alias(input, alias) => match &input.kind {
                RelationKind::View(name) => self.view(input, name, alias)?,
                _ => self.nested(&self.select(input)?, relation, alias),
            },
            RelationKind::Values(_) if relation.columns.is_empty() => DialectSelect::default(),
            RelationKind::Values(rows) => {
                let rows = rows.iter().map(|row| {
                    Ok(DialectSelect {
                        columns: self.values(&[], row)?,
                        ..DialectSelect::default()
                    })
                });
                self.union(&rows.collect::<EmitResult<Vec<_>>>()?, relation)
            }
            RelationKind::UnionAll(parts) => self.union(
                &parts
                    .iter()
                    .map(|part| self.select(part))
                    .collect::<EmitResult<Vec<_>>>()?,
                relation,
            ),
            RelationKind::Project(input, values) => {
                let mut select = self.select(input)?;
                if select.distinct || select.last == SelectClause::Columns {
                    select = self.nested(&select, input, "rows");
                }
                DialectSelect {
                    columns: self.values(&select.columns, values)?,
                    last: select.last.max(SelectClause::Columns),
                    ..select
                }
            }
            RelationKind::Filter(input, condition) => self.filter(input, condition)?,
            RelationKind::Group(input, keys, aggregates) => self.group(input, keys, aggregates)?,
            RelationKind::Window(input, functions) => {
                let mut select = self.select_up_to(input, SelectClause::Group)?;
                let added = self.values(&select.columns, functions)?;
                select.columns.extend(added);
                DialectSelect {
                    last: SelectClause::Window,
                    ..select
                }
            }
            RelationKind::Join(left, kind, right, conditions) => {
                self.join(left, *kind, right, conditions)?
            }
            RelationKind::Distinct(input) => DialectSelect {
                last: SelectClause::Distinct,
                distinct: true,
                ..self.select_up_to(input, SelectClause::Columns)?
            },
            RelationKind::Sort(input, keys) => {
                let select = self.select_up_to(input, SelectClause::Columns)?;
                let end = format!(
                    "\norder by {}",
                    TranslationScope {
                        columns: &select.columns,
                        ..*self
                    }
                    .sort_keys(keys)?
                );
                DialectSelect {
                    last: SelectClause::Order,
                    end,
                    ..select
                }
            }
            RelationKind::Limit(input, skip, fetch) => {
                let mut select = self.select_up_to(input, SelectClause::Order)?;
                select
                    .end
                    .extend(fetch.map(|fetch| format!("\nlimit {fetch}")));
                select
                    .end
                    .extend((*skip > 0).then(|| format!("\noffset {skip}")));
                DialectSelect {
                    last: SelectClause::Limit,
                    ..select
                }
            }
        })
    }

    fn filter(&self, input: &Relation, condition: &Scalar) -> EmitResult<DialectSelect> {
        let mut select = self.select_up_to(input, SelectClause::Group)?;
        if condition.can_fail {
            // The offset keeps the database from evaluating the condition in rows that joins and
            // other conditions remove.
            let safe = self.values(&select.columns, &safe_parts(condition))?;
            select.conditions_mut().extend(safe);
            select = self.nested(
                &DialectSelect {
                    end: "\noffset 0".to_owned(),
                    ..select
                },
                input,
                "rows",
            );
        }

        let condition = TranslationScope {
            columns: &select.columns,
            ..*self
        }
        .scalar(condition)?;
        select.conditions_mut().push(condition);

        Ok(DialectSelect {
            last: select.last.max(SelectClause::Where),
            ..select
        })
    }

    fn group(
        &self,
        input: &Relation,
        keys: &[Scalar],
        aggregates: &[Scalar],
    ) -> EmitResult<DialectSelect> {
        let select = self.select_up_to(input, SelectClause::Where)?;
        let mut columns = self.values(&select.columns, keys)?;
        let group = if columns.is_empty() {
            String::new()
        } else {
            format!("\ngroup by {}", columns.join(", "))
        };
        columns.extend(self.values(&select.columns, aggregates)?);

        // Without keys, only an aggregate in the select list collapses the rows, so the list must
        // not be replaced.
        Ok(DialectSelect {
            last: if keys.is_empty() {
                SelectClause::Columns
            } else {
                SelectClause::Group
            },
            columns,
            group,
            ..select
        })
    }

    fn union(&self, parts: &[DialectSelect], relation: &Relation) -> DialectSelect {
        let names = unique_names(relation);
        let parts: Vec<String> = parts
            .iter()
            .map(|part| format!("({})", part.sql(&names)))
            .collect();
        self.table(
            &format!("(\n{}\n)", indented(&parts.join("\nunion all\n"))),
            "rows",
            &names,
        )
    }

    fn join(
        &self,
        left: &Relation,
        kind: JoinKind,
        right: &Relation,
        conditions: &[Scalar],
    ) -> EmitResult<DialectSelect> {
        let mut all: Vec<Scalar> = conditions.iter().flat_map(safe_parts).collect();
        all.extend(
            conditions
                .iter()
                .filter(|condition| parts(condition, "and").iter().any(|part| part.can_fail))
                .cloned(),
        );

        if kind == JoinKind::Full
            && !self.dialect.supports_non_equi_full_join()
            && !all.iter().any(is_equality)
        {
            return Err(Unsupported::new("a `full join` without an equality"));
        }

        let mut left = self.select_up_to(left, SelectClause::Join)?;
        let right = self.select_up_to(right, SelectClause::Table)?;
        let columns = [left.columns.as_slice(), &right.columns].concat();
        let on = all_of(&self.values(&columns, &all)?);

        let word = match kind {
            JoinKind::Inner => "join",
            JoinKind::Left => "left join",
            JoinKind::Right => "right join",
            JoinKind::Full => "full join",
            JoinKind::Semi | JoinKind::Anti => {
                let not = if kind == JoinKind::Anti { "not " } else { "" };
                left.filters.push(format!(
                    "({not}exists (select 1 from {} where {on}))",
                    right.from
                ));
                return Ok(DialectSelect {
                    last: SelectClause::Where,
                    ..left
                });
            }
        };

        Ok(DialectSelect {
            last: SelectClause::Join,
            columns,
            from: format!("{}\n{word} {} on {on}", left.from, right.from),
            ..DialectSelect::default()
        })
    }
}
