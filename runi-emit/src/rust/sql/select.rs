//! Writes `select`s. Operators share one `select` as long as they come in the order in which SQL
//! applies its clauses.

use super::functions::direction;
use super::{DataFusionScope, name, parts, typed};
use crate::quote::indented;
use crate::translate::{SelectClause, all_of, bare, chain, select_from};
use crate::{EmitResult, Unsupported};
use runi_model::types::DataType;
use runi_sql::resolved::{JoinKind, Relation, RelationKind, Scalar, ScalarKind, SortKey};
use std::cell::RefCell;
use std::collections::BTreeSet;

#[derive(Default)]
struct DataFusionSelect {
    /// The last clause added so far.
    last: SelectClause,
    columns: Vec<String>,
    distinct: bool,
    /// The tables, and all later clauses. Empty for one row without columns.
    from: String,
}

impl DataFusionSelect {
    fn sql(&self, names: &[String]) -> EmitResult<String> {
        let item = |(sql, own): (&String, &String)| {
            let own = name(own)?;
            let is_column = sql
                .strip_suffix(&format!(".{own}"))
                .is_some_and(|table| table.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));
            Ok(if is_column {
                sql.clone()
            } else {
                format!("{} as {own}", bare(sql))
            })
        };
        let items = self
            .columns
            .iter()
            .zip(names)
            .map(item)
            .collect::<EmitResult<Vec<_>>>()?;
        Ok(select_from(self.distinct, &items, &self.from))
    }

    fn with(self, last: SelectClause, clause: &str) -> Self {
        Self {
            last,
            from: self.from + clause,
            ..self
        }
    }
}

/// The `select` whose columns have these names. `views` has the name of each view in the `select`,
/// and in the crate.
pub(crate) fn query(
    relation: &Relation,
    names: &[String],
    views: &[(String, String)],
) -> EmitResult<String> {
    // In a sub-query, DataFusion would take the alias of an outer table for a column with the same
    // name.
    let columns = inputs(relation)
        .into_iter()
        .flat_map(|input| &input.columns)
        .map(|(name, _)| name.clone());
    DataFusionScope {
        columns: &[],
        outer: &[],
        views,
        aliases: &RefCell::new(columns.collect()),
    }
    .select(relation)?
    .sql(names)
}

/// Adds a number to a name if it is taken.
fn unique(name: &str, taken: &mut BTreeSet<String>) -> String {
    crate::numbered(name)
        .find(|name| taken.insert(name.clone()))
        .unwrap_or_default()
}

/// DataFusion names a computed column after its expression, which is hard to read.
fn unique_names(relation: &Relation) -> Vec<String> {
    let mut taken = BTreeSet::new();
    let is_word =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    relation
        .columns
        .iter()
        .map(|(name, _)| unique(if is_word(name) { name } else { "computed" }, &mut taken))
        .collect()
}

/// A relation and all below it, also those in the sub-queries of its conditions.
fn inputs(relation: &Relation) -> Vec<&Relation> {
    fn subqueries(condition: &Scalar) -> Vec<&Relation> {
        match &condition.kind {
            ScalarKind::Exists(query) | ScalarKind::In(_, query) => vec![query],
            ScalarKind::Binary(left, _, right) => [subqueries(left), subqueries(right)].concat(),
            ScalarKind::Call(_, args) => args.iter().flat_map(subqueries).collect(),
            _ => Vec::new(),
        }
    }

    let below: Vec<&Relation> = match &relation.kind {
        RelationKind::View(_) | RelationKind::Values(_) => Vec::new(),
        RelationKind::Filter(input, condition) => std::iter::once(&**input)
            .chain(subqueries(condition))
            .collect(),
        RelationKind::Alias(input, _)
        | RelationKind::Project(input, _)
        | RelationKind::Group(input, ..)
        | RelationKind::Window(input, _)
        | RelationKind::Sort(input, _)
        | RelationKind::Limit(input, ..)
        | RelationKind::Distinct(input) => vec![&**input],
        RelationKind::Join(left, _, right, _) => vec![&**left, &**right],
        RelationKind::UnionAll(parts) => parts.iter().collect(),
    };

    std::iter::once(relation)
        .chain(below.into_iter().flat_map(inputs))
        .collect()
}

/// Whether a relation has a constant column. DataFusion assumes that it is still constant after an
/// outer join has added nulls, and does not sort by it.
fn has_constant(relation: &Relation) -> bool {
    let is_literal = |value: &Scalar| matches!(value.kind, ScalarKind::Literal(_));
    inputs(relation).iter().any(|input| match &input.kind {
        RelationKind::Values(_) => true,
        RelationKind::Project(_, values) => values.iter().any(is_literal),
        RelationKind::Filter(_, condition) => parts(condition, "and").iter().any(|part| {
            matches!(
                &part.kind,
                ScalarKind::Binary(left, op, right)
                    if op == "=" && (is_literal(left) || is_literal(right))
            )
        }),
        _ => false,
    })
}

fn has_one_row(relation: &Relation) -> bool {
    match &relation.kind {
        RelationKind::Project(input, _) | RelationKind::Alias(input, _) => has_one_row(input),
        RelationKind::Group(_, keys, _) => keys.is_empty(),
        _ => false,
    }
}

impl DataFusionScope<'_> {
    fn subquery(&self, relation: &Relation, outer: &[String]) -> EmitResult<String> {
        let outer = if self.may_read_outer_row(relation) {
            outer
        } else {
            &[]
        };
        Ok(format!(
            "({})",
            DataFusionScope { outer, ..*self }
                .select(relation)?
                .sql(&unique_names(relation))?
                .replace('\n', "\n    ")
        ))
    }

    /// DataFusion moves the conditions on the outer row up into a join, and finds their columns by
    /// name. This is only sound for the sub-query's own `where`, and only if the names are unique.
    fn may_read_outer_row(&self, relation: &Relation) -> bool {
        let RelationKind::Project(filter, values) = &relation.kind else {
            return false;
        };
        let RelationKind::Filter(rows, condition) = &filter.kind else {
            return false;
        };

        let counts_rows = inputs(relation).iter().any(|input| {
            matches!(
                input.kind,
                RelationKind::Group(..) | RelationKind::Window(..) | RelationKind::Limit(..)
            )
        });
        // DataFusion drops `x = x`, although it is null if `x` is.
        let has_tautology = parts(condition, "and")
            .iter()
            .any(|part| matches!(&part.kind, ScalarKind::Binary(left, _, right) if left == right));

        let names: Vec<&String> = rows.columns.iter().map(|(name, _)| name).collect();
        let is_shadowed = |(value, own): (&Scalar, &String)| {
            let index = names.iter().position(|name| *name == own);
            index.is_some_and(|index| value.kind != ScalarKind::Column { depth: 0, index })
        };
        let has_unique_names = names.iter().collect::<BTreeSet<_>>().len() == names.len()
            && !values.iter().zip(&unique_names(relation)).any(is_shadowed);
        if counts_rows || has_tautology || !has_unique_names {
            return false;
        }

        // Without an outer scope, the other clauses can only be written if they do not read it.
        let aliases = RefCell::default();
        let alone = DataFusionScope {
            columns: &[],
            outer: &[],
            views: self.views,
            aliases: &aliases,
        };
        let select = alone.select(rows);
        select.is_ok_and(|select| alone.values(&select.columns, values).is_ok())
    }

    /// A sub-query as a value. It cannot read the outer row.
    pub(super) fn single_value(&self, relation: &Relation) -> EmitResult<String> {
        if has_one_row(relation) {
            self.subquery(relation, &[])
        } else {
            Err(Unsupported::new(
                "a sub-query as a value, unless it is an aggregate",
            ))
        }
    }

    /// Each alias occurs once in a statement, so that none hides another.
    fn table(&self, sql: &str, alias: &str, names: &[String]) -> EmitResult<DataFusionSelect> {
        let alias = name(&unique(alias, &mut self.aliases.borrow_mut()))?;
        let columns = names
            .iter()
            .map(|own| Ok(format!("{alias}.{}", name(own)?)))
            .collect::<EmitResult<_>>()?;
        Ok(DataFusionSelect {
            columns,
            from: if sql == alias {
                alias
            } else {
                format!("{sql} as {alias}")
            },
            ..DataFusionSelect::default()
        })
    }

    fn nested(
        &self,
        select: &DataFusionSelect,
        relation: &Relation,
        alias: &str,
    ) -> EmitResult<DataFusionSelect> {
        let names = unique_names(relation);
        self.table(
            &format!("(\n{}\n)", indented(&select.sql(&names)?)),
            alias,
            &names,
        )
    }

    /// A `select` with a table, and without clauses after `last`.
    fn select_up_to(
        &self,
        relation: &Relation,
        last: SelectClause,
    ) -> EmitResult<DataFusionSelect> {
        let select = self.select(relation)?;
        if select.last > last || select.from.is_empty() {
            self.nested(&select, relation, "sub")
        } else {
            Ok(select)
        }
    }

    fn view(&self, relation: &Relation, called: &str, alias: &str) -> EmitResult<DataFusionSelect> {
        let (_, view) = self
            .views
            .iter()
            .find(|(known, _)| known == called)
            .ok_or_else(|| Unsupported::new(format!("the view `{called}`")))?;
        self.table(
            &name(view)?,
            alias,
            &relation
                .columns
                .iter()
                .map(|(name, _)| name.clone())
                .collect::<Vec<_>>(),
        )
    }

    fn values(&self, columns: &[String], scalars: &[Scalar]) -> EmitResult<Vec<String>> {
        scalars
            .iter()
            .map(|scalar| DataFusionScope { columns, ..*self }.scalar(scalar))
            .collect()
    }

    /// Only rows for which all conditions are true remain, so a null in a sub-query does no harm.
    fn conditions(&self, columns: &[String], conditions: &[Scalar]) -> EmitResult<String> {
        let scope = DataFusionScope { columns, ..*self };
        let mut all = Vec::new();
        let mut others = Vec::new();
        for part in conditions
            .iter()
            .flat_map(|condition| parts(condition, "and"))
        {
            match &part.kind {
                ScalarKind::Exists(query) => {
                    all.push(format!("(exists {})", self.subquery(query, columns)?))
                }
                ScalarKind::In(value, query) => all.push(format!(
                    "({} in {})",
                    scope.compared(value)?,
                    self.subquery(query, columns)?
                )),
                ScalarKind::Call(not, args)
                    if not == "not"
                        && matches!(
                            args.as_slice(),
                            [Scalar {
                                kind: ScalarKind::Exists(_),
                                ..
                            }]
                        ) =>
                {
                    all.push(format!("(not {})", self.conditions(columns, args)?));
                }
                _ => others.push(part),
            }
        }

        // Emitted separately, the infallible conjuncts can be used as join conditions.
        others.sort_by_key(|part| part.can_fail);
        for part in others.iter().filter(|part| !part.can_fail) {
            all.push(scope.scalar(part)?);
        }
        match others.as_slice() {
            [only] if only.can_fail => all.push(scope.scalar(only)?),
            [.., last] if last.can_fail => {
                all.push(chain(&others, "and", |part| scope.scalar(part))?)
            }
            _ => {}
        }

        Ok(all_of(&all))
    }

    fn select(&self, relation: &Relation) -> EmitResult<DataFusionSelect> {
        Ok(match &relation.kind {
            RelationKind::View(name) => self.view(relation, name, name)?,
            RelationKind::Alias(input, alias) => match &input.kind {
                RelationKind::View(name) => self.view(input, name, alias)?,
                _ => self.nested(&self.select(input)?, relation, alias)?,
            },
            RelationKind::Values(_) if relation.columns.is_empty() => DataFusionSelect::default(),
            RelationKind::Values(rows) => {
                let rows = rows.iter().map(|row| {
                    Ok(DataFusionSelect {
                        columns: self.values(&[], row)?,
                        ..DataFusionSelect::default()
                    })
                });
                self.union(&rows.collect::<EmitResult<Vec<_>>>()?, relation)?
            }
            RelationKind::UnionAll(parts) => self.union(
                &parts
                    .iter()
                    .map(|part| self.select(part))
                    .collect::<EmitResult<Vec<_>>>()?,
                relation,
            )?,
            RelationKind::Project(input, values) => {
                let select = if input.columns.is_empty() {
                    self.select(input)?
                } else {
                    self.select_up_to(input, SelectClause::Window)?
                };
                DataFusionSelect {
                    columns: self.values(&select.columns, values)?,
                    last: SelectClause::Columns,
                    ..select
                }
            }
            RelationKind::Filter(input, condition) => {
                let mut select = self.select_up_to(input, SelectClause::Group)?;
                if select.last == SelectClause::Where {
                    select = self.nested(&select, input, "sub")?;
                }

                let (last, word) = if select.last == SelectClause::Group {
                    (SelectClause::Having, "having")
                } else {
                    (SelectClause::Where, "where")
                };
                let clause = format!(
                    "\n{word} {}",
                    self.conditions(&select.columns, std::slice::from_ref(condition))?
                );
                select.with(last, &clause)
            }
            RelationKind::Group(input, keys, aggregates) => self.group(input, keys, aggregates)?,
            RelationKind::Window(input, functions) => {
                let mut select = self.select_up_to(input, SelectClause::Having)?;
                let added = self.values(&select.columns, functions)?;
                select.columns.extend(added);
                select.with(SelectClause::Window, "")
            }
            RelationKind::Join(left, kind, right, conditions) => {
                self.join(left, *kind, right, conditions)?
            }
            RelationKind::Distinct(input) => DataFusionSelect {
                last: SelectClause::Distinct,
                distinct: true,
                ..self.select_up_to(input, SelectClause::Columns)?
            },
            RelationKind::Sort(input, keys) => self.sort(input, keys)?,
            // DataFusion would drop the order below it.
            RelationKind::Limit(_, 1.., None) => {
                return Err(Unsupported::new("`offset` without `limit`"));
            }
            RelationKind::Limit(input, skip, fetch) => {
                let fetch = fetch
                    .map(|fetch| format!("\nlimit {fetch}"))
                    .unwrap_or_default();
                let skip = if *skip > 0 {
                    format!("\noffset {skip}")
                } else {
                    String::new()
                };
                self.select_up_to(input, SelectClause::Order)?
                    .with(SelectClause::Limit, &(fetch + &skip))
            }
        })
    }

    fn group(
        &self,
        input: &Relation,
        keys: &[Scalar],
        aggregates: &[Scalar],
    ) -> EmitResult<DataFusionSelect> {
        let is_ordered = |value: &&Scalar| matches!(&value.kind, ScalarKind::Aggregate(call) if !call.order.is_empty());
        if aggregates.iter().filter(is_ordered).count() > 1 {
            return Err(Unsupported::new("several aggregates with `order by`"));
        }

        let select = self.select_up_to(input, SelectClause::Where)?;
        let scope = DataFusionScope {
            columns: &select.columns,
            ..*self
        };
        // A number would be the position of a column.
        let key = |key: &Scalar| match key.kind {
            ScalarKind::Literal(_) if key.ty == DataType::Int64 => {
                typed(&scope.scalar(key)?, &key.ty)
            }
            _ => scope.scalar(key),
        };

        let mut columns = keys.iter().map(key).collect::<EmitResult<Vec<_>>>()?;
        let clause = if columns.is_empty() {
            String::new()
        } else {
            format!("\ngroup by {}", columns.join(", "))
        };
        columns.extend(self.values(&select.columns, aggregates)?);
        Ok(DataFusionSelect { columns, ..select }.with(SelectClause::Group, &clause))
    }

    /// Sorts by ordinal where possible, because an output column could shadow an input column.
    fn sort(&self, input: &Relation, keys: &[SortKey]) -> EmitResult<DataFusionSelect> {
        let position = |(at, key): (usize, &SortKey)| match key.value.kind {
            ScalarKind::Column { depth: 0, index }
                if at + 1 == keys.len() || !super::is_float(&key.value.ty) =>
            {
                Some(format!("{}{}", index + 1, direction(key)))
            }
            _ => None,
        };

        let (select, keys) = match keys
            .iter()
            .enumerate()
            .map(position)
            .collect::<Option<Vec<_>>>()
        {
            Some(positions) => (
                self.select_up_to(input, SelectClause::Distinct)?,
                positions.join(", "),
            ),
            None if keys
                .iter()
                .any(|key| matches!(key.value.kind, ScalarKind::Literal(_))) =>
            {
                return Err(Unsupported::new("a constant in `order by`"));
            }
            None => {
                let select = self.select_up_to(input, SelectClause::Table)?;
                let keys = DataFusionScope {
                    columns: &select.columns,
                    ..*self
                }
                .sort_keys(keys)?;
                (select, keys)
            }
        };

        Ok(select.with(SelectClause::Order, &format!("\norder by {keys}")))
    }

    fn union(
        &self,
        parts: &[DataFusionSelect],
        relation: &Relation,
    ) -> EmitResult<DataFusionSelect> {
        let names = unique_names(relation);
        let parts = parts
            .iter()
            .map(|part| Ok(format!("({})", part.sql(&names)?)))
            .collect::<EmitResult<Vec<_>>>()?;
        self.table(
            &format!("(\n{}\n)", indented(&parts.join("\nunion all\n"))),
            "sub",
            &names,
        )
    }

    fn join(
        &self,
        left: &Relation,
        kind: JoinKind,
        right: &Relation,
        conditions: &[Scalar],
    ) -> EmitResult<DataFusionSelect> {
        if matches!(kind, JoinKind::Left | JoinKind::Full) && has_constant(right)
            || matches!(kind, JoinKind::Right | JoinKind::Full) && has_constant(left)
        {
            return Err(Unsupported::new(
                "an outer join with a sub-query that has a constant column; make it a step of \
                 its own",
            ));
        }

        let is_membership = |part: &Scalar| {
            let tested = match &part.kind {
                ScalarKind::Call(not, args) if not == "not" => args.first().unwrap_or(part),
                _ => part,
            };
            matches!(tested.kind, ScalarKind::Exists(_) | ScalarKind::In(..))
        };
        let mut conjuncts = conditions
            .iter()
            .flat_map(|condition| parts(condition, "and"));
        if matches!(kind, JoinKind::Left) && conjuncts.any(is_membership) {
            return Err(Unsupported::new(
                "`exists` or `in (select …)` in the `on` of a `left join`",
            ));
        }

        let left = self.select_up_to(left, SelectClause::Join)?;
        let right = self.select_up_to(right, SelectClause::Table)?;
        let both = [left.columns.as_slice(), &right.columns].concat();
        let on = format!(" on {}", self.conditions(&both, conditions)?);

        let (word, on, columns) = match kind {
            JoinKind::Inner if conditions.is_empty() => ("cross ", String::new(), both),
            JoinKind::Inner => ("", on, both),
            JoinKind::Left => ("left ", on, both),
            JoinKind::Right => ("right ", on, both),
            JoinKind::Full => ("full ", on, both),
            JoinKind::Semi => ("left semi ", on, left.columns.clone()),
            JoinKind::Anti => ("left anti ", on, left.columns.clone()),
        };

        Ok(DataFusionSelect { columns, ..left }.with(
            SelectClause::Join,
            &format!("\n{word}join {}{on}", right.from),
        ))
    }
}
