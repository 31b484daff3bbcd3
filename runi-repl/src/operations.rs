//! Lowers data-frame operations, such as `filter` and `group_by`, to SQL.

use crate::chain::StepChain;
use crate::error::ReplError;
use crate::paths::{self, Dialect, PathScope};
use crate::select::{ResultColumn, SelectBuilder, SelectOrder};
use crate::tokens::{Kind, Token, find, split};
use runi_model::sql::readable_name;
use std::collections::BTreeMap;

/// The name of each operation, and an example.
pub(crate) const OPERATIONS: &[(&str, &str)] = &[
    ("filter", "filter price > 100"),
    ("select", "select id, total = price * quantity"),
    ("derive", "derive total = price * quantity"),
    ("drop", "drop note, side"),
    ("rename", "rename ticker = symbol"),
    ("group_by", "group_by symbol"),
    ("aggregate", "aggregate total = sum(price)"),
    ("count", "count"),
    ("sort", "sort -price, id"),
    ("take", "take 10"),
    ("distinct", "distinct symbol"),
    ("join", "join left instruments on symbol"),
    ("keys", ".payload | keys"),
    ("length", ".items | length"),
];

/// Finds a table or a named result.
pub(crate) fn table(
    chain: &StepChain,
    names: &BTreeMap<String, SelectBuilder>,
    name: &str,
) -> Result<SelectBuilder, ReplError> {
    let known = names
        .keys()
        .chain(chain.catalog.tables.keys())
        .map(String::as_str);
    let found = names.get(name).cloned().or_else(|| {
        chain
            .catalog
            .tables
            .contains_key(name)
            .then(|| SelectBuilder::of(name))
    });

    found.ok_or_else(|| {
        ReplError::unknown(
            "table",
            name,
            known,
            "`:tables` lists the tables, and `:help` the operations",
        )
    })
}

/// The keys of `sort` or `order by`, if each is only a column and a direction.
pub(crate) fn plain_keys(tokens: &[Token<'_>]) -> Option<Vec<String>> {
    let is_direction = |token: &Token<'_>| {
        ["asc", "desc", "nulls", "first", "last"]
            .iter()
            .any(|word| token.is(word))
    };
    let column = |key: &[Token<'_>]| match key {
        [minus, name] if minus.is("-") => name.name(),
        [name, rest @ ..] if rest.iter().all(is_direction) => name.name(),
        _ => None,
    };
    split(tokens, ",").into_iter().map(column).collect()
}

/// Parses a column list. Each item is `name = expression`, `expression as name`, or an expression
/// that is named after its words.
fn items(scope: &PathScope, tokens: &[Token<'_>]) -> Result<Vec<ResultColumn>, ReplError> {
    let item = |tokens: &[Token<'_>]| {
        let (name, value) = match tokens {
            [] => return Err(ReplError::new("the list has an empty item").at(",")),
            [name, equals, value @ ..]
                if equals.is("=") && name.name().is_some() && !value.is_empty() =>
            {
                (name.name(), value)
            }
            [value @ .., word, name]
                if word.is("as") && name.name().is_some() && !value.is_empty() =>
            {
                (name.name(), value)
            }
            value => (None, value),
        };

        let found = match (value, paths::parse(value, 0)) {
            (_, Some((parts, length))) if length == value.len() => scope.resolve(&parts)?.item,
            ([column], _)
                if column
                    .name()
                    .is_some_and(|name| scope.columns.get(&name).is_some()) =>
            {
                ResultColumn::column(&column.name().unwrap_or_default())
            }
            _ => {
                let words = value
                    .iter()
                    .filter_map(Token::name)
                    .collect::<Vec<_>>()
                    .join("_");
                ResultColumn {
                    sql: scope.expression(value, Dialect::Sql)?,
                    name: if words.is_empty() {
                        "value".to_owned()
                    } else {
                        words
                    },
                }
            }
        };
        Ok(ResultColumn {
            name: name.unwrap_or(found.name),
            sql: found.sql,
        })
    };

    split(tokens, ",").into_iter().map(item).collect()
}

fn known_column(scope: &PathScope, item: &ResultColumn) -> Result<String, ReplError> {
    let found = scope
        .columns
        .names()
        .find(|name| readable_name(name) == item.sql)
        .map(str::to_owned);
    found.ok_or_else(|| {
        ReplError::unknown(
            "column",
            &item.sql,
            scope.columns.names(),
            "`:columns` lists them",
        )
    })
}

impl StepChain {
    /// Applies one operation, or one path.
    pub(crate) fn apply(
        &mut self,
        mut select: SelectBuilder,
        tokens: &[Token<'_>],
        names: &BTreeMap<String, SelectBuilder>,
    ) -> Result<SelectBuilder, ReplError> {
        let keys = select.keys.take();
        let Some((first, rest)) = tokens.split_first() else {
            return Err(ReplError::new("an operation is missing after `|`")
                .help("`:help` lists the operations"));
        };

        match (paths::parse(tokens, 0), rest) {
            (Some((parts, length)), _) if length == tokens.len() => {
                return self.apply_path(select, &parts);
            }
            (_, [entries @ .., close]) if first.is("{") && close.is("}") => {
                return self.object(select, entries);
            }
            (_, [open, condition @ .., close])
                if first.is("select") && first.touches(open) && open.is("(") && close.is(")") =>
            {
                return self.filter(select, condition, Dialect::Jq);
            }
            _ if first.is(".") => {
                let (select, scope) = self.open(select)?;
                let items = items(&scope, tokens)?;
                return self.project(select, &items);
            }
            _ => {}
        }

        let Some((operation, example)) = OPERATIONS.iter().find(|(name, _)| first.is(name)) else {
            return Err(ReplError::unknown(
                "operation",
                first.text,
                OPERATIONS.iter().map(|(name, _)| *name),
                "`:help` lists the operations",
            ));
        };
        let wrong = || {
            ReplError::new(format!("`{operation}` has invalid arguments"))
                .at(first.text)
                .help(format!("an example is `{example}`"))
        };

        match (*operation, rest) {
            ("keys" | "length", []) => self.measure(select, operation),
            ("count", []) => self.aggregate(select, keys, None),
            ("distinct", _) => {
                let (select, scope) = self.open(SelectBuilder {
                    order: SelectOrder::None,
                    ..select
                })?;
                let select = if rest.is_empty() {
                    select
                } else {
                    self.project(select, &items(&scope, rest)?)?
                };
                Ok(SelectBuilder {
                    is_distinct: true,
                    is_changed: true,
                    ..select
                })
            }
            ("keys" | "length" | "count", _) | (_, []) => Err(wrong()),
            ("take", _) => {
                let count = if let [count] = rest {
                    count.text.parse::<u32>().ok()
                } else {
                    None
                };
                take(select, count.ok_or_else(wrong)? as usize)
            }
            ("filter", _) => self.filter(select, rest, Dialect::Sql),
            ("aggregate", _) if !rest.iter().any(|token| token.is("(")) => Err(wrong()),
            ("aggregate", _) => self.aggregate(select, keys, Some(rest)),
            ("sort", _) => self.sort(select, rest),
            ("join", _) => self.join(select, rest, names)?.ok_or_else(wrong),
            _ => self.with_items(select, operation, rest),
        }
    }

    /// Sets the projection of an open `select`.
    pub(crate) fn project(
        &mut self,
        mut select: SelectBuilder,
        items: &[ResultColumn],
    ) -> Result<SelectBuilder, ReplError> {
        // `order by` would resolve its key to the new column of the same name.
        if matches!(
            &select.order,
            SelectOrder::By(_, keys)
                if items.iter().any(|item| !item.is_column() && keys.contains(&item.name))
        ) {
            select = SelectBuilder {
                order: SelectOrder::Lost,
                ..self.close(&select, None)?
            };
        }
        Ok(SelectBuilder {
            columns: Some(ResultColumn::list(items)),
            is_changed: true,
            is_value: false,
            ..select
        })
    }

    fn filter(
        &mut self,
        select: SelectBuilder,
        condition: &[Token<'_>],
        dialect: Dialect,
    ) -> Result<SelectBuilder, ReplError> {
        let (mut select, scope) = self.open(select)?;
        select.filters.push(scope.expression(condition, dialect)?);
        Ok(SelectBuilder {
            is_changed: true,
            ..select
        })
    }

    /// The operations whose argument is a list of columns.
    fn with_items(
        &mut self,
        select: SelectBuilder,
        operation: &str,
        tokens: &[Token<'_>],
    ) -> Result<SelectBuilder, ReplError> {
        let (select, scope) = self.open(select)?;
        let given = items(&scope, tokens)?;
        let mut all: Vec<ResultColumn> = scope.columns.names().map(ResultColumn::column).collect();

        match operation {
            "group_by" => {
                let names: Vec<String> = given.iter().map(|key| key.name.clone()).collect();
                let order = SelectOrder::By(
                    names
                        .iter()
                        .map(|name| readable_name(name))
                        .collect::<Vec<_>>()
                        .join(", "),
                    names,
                );
                // Group computed keys by ordinal, because their names could resolve to input
                // columns.
                let key = |(key, at): (&ResultColumn, usize)| {
                    if key.is_column() {
                        key.sql.clone()
                    } else {
                        at.to_string()
                    }
                };
                let keys = ResultColumn::list(&given);
                let group = given.iter().zip(1..).map(key).collect();
                let name = if given.iter().any(|key| key.name == "count") {
                    "count_2"
                } else {
                    "count"
                };
                let columns = Some(format!("{keys}, count(*) as {name}"));
                return Ok(SelectBuilder {
                    columns,
                    group,
                    keys: Some(keys),
                    order,
                    is_changed: true,
                    is_value: false,
                    ..select
                });
            }
            "derive"
                if given
                    .iter()
                    .all(|item| scope.columns.get(&item.name).is_none()) =>
            {
                all = [ResultColumn {
                    sql: "*".to_owned(),
                    name: String::new(),
                }]
                .into_iter()
                .chain(given)
                .collect();
            }
            "derive" => {
                for item in given {
                    match all.iter_mut().find(|old| old.name == item.name) {
                        Some(old) => *old = item,
                        None => all.push(item),
                    }
                }
            }
            "drop" => {
                let dropped = given
                    .iter()
                    .map(|item| known_column(&scope, item))
                    .collect::<Result<Vec<_>, _>>()?;
                all.retain(|item| !dropped.contains(&item.name));
                if all.is_empty() {
                    return Err(ReplError::new("`drop` must leave a column").at("drop"));
                }
            }
            "rename" => {
                for item in given {
                    known_column(&scope, &item)?;
                    all.iter_mut()
                        .filter(|old| old.sql == item.sql)
                        .for_each(|old| old.name.clone_from(&item.name));
                }
            }
            _ => all = given,
        }

        self.project(select, &all)
    }

    /// Adds aggregates, or a row count if `tokens` is `None`. `keys` comes from an immediately
    /// preceding `group_by`.
    fn aggregate(
        &mut self,
        select: SelectBuilder,
        keys: Option<String>,
        tokens: Option<&[Token<'_>]>,
    ) -> Result<SelectBuilder, ReplError> {
        let select = match keys {
            Some(_) => select,
            None => SelectBuilder {
                order: SelectOrder::None,
                ..self.open(select)?.0
            },
        };

        let scope = PathScope {
            columns: self.columns(&select.from),
            is_value: select.is_value,
        };
        let values = tokens
            .map(|tokens| items(&scope, tokens))
            .transpose()?
            .map_or_else(
                || "count(*) as count".to_owned(),
                |items| ResultColumn::list(&items),
            );
        let columns = Some(
            keys.into_iter()
                .chain([values])
                .collect::<Vec<_>>()
                .join(", "),
        );

        Ok(SelectBuilder {
            columns,
            is_changed: true,
            is_value: false,
            ..select
        })
    }

    fn sort(
        &mut self,
        select: SelectBuilder,
        tokens: &[Token<'_>],
    ) -> Result<SelectBuilder, ReplError> {
        let plain = plain_keys(tokens);
        let can_share = plain.is_some() && select.typed.is_none() && select.limit.is_none();
        let select = if can_share {
            select
        } else {
            self.open(select)?.0
        };

        let scope = PathScope {
            columns: self.columns(&select.from),
            is_value: select.is_value,
        };
        let key = |key: &[Token<'_>]| match key {
            [minus, rest @ ..] if minus.is("-") && !rest.is_empty() => {
                Ok(format!("{} desc", scope.expression(rest, Dialect::Sql)?))
            }
            key => scope.expression(key, Dialect::Sql),
        };
        let keys = split(tokens, ",")
            .into_iter()
            .map(key)
            .collect::<Result<Vec<_>, ReplError>>()?
            .join(", ");

        let read = || {
            scope
                .columns
                .names()
                .filter(|name| keys.contains(name))
                .map(str::to_owned)
                .collect()
        };
        let read = plain.unwrap_or_else(read);
        Ok(SelectBuilder {
            order: SelectOrder::By(keys, read),
            is_changed: true,
            ..select
        })
    }

    /// `[left] TABLE [as NAME] on COLUMNS or CONDITION`. `None` if the tokens have another form.
    fn join(
        &mut self,
        select: SelectBuilder,
        tokens: &[Token<'_>],
        names: &BTreeMap<String, SelectBuilder>,
    ) -> Result<Option<SelectBuilder>, ReplError> {
        let Some((head, [_, condition @ ..])) =
            find(tokens, "on").next().map(|on| tokens.split_at(on))
        else {
            return Ok(None);
        };

        let (kind, head) = match head {
            [kind, rest @ ..] if kind.is("left") && !rest.is_empty() => ("left join", rest),
            head => ("join", head),
        };
        let (name, alias) = match head {
            [name] => (name.name(), name.name()),
            [name, word, alias] if word.is("as") => (name.name(), alias.name()),
            _ => (None, None),
        };
        let Some((name, alias)) = name.zip(alias).filter(|_| !condition.is_empty()) else {
            return Ok(None);
        };

        let other = table(self, names, &name)?.from;
        let left = self.close(&select, None)?;
        if left.alias == alias {
            return Err(
                ReplError::new(format!("both sides of the join are `{alias}`"))
                    .help(format!("write `join {name} as other on …`")),
            );
        }

        let scope = PathScope {
            columns: self.columns(&left.from),
            is_value: false,
        };
        let right = self.columns(&other);
        let (l, r) = (readable_name(&left.alias), readable_name(&alias));
        let column = |key: &[Token<'_>]| {
            if let [key] = key {
                key.name()
                    .filter(|_| key.kind == Kind::Name || !key.is("true"))
            } else {
                None
            }
        };
        let keys: Vec<String> = split(condition, ",")
            .into_iter()
            .map(column)
            .collect::<Option<_>>()
            .unwrap_or_default();
        let equal: Vec<String> = keys
            .iter()
            .map(|key| format!("{l}.{0} = {r}.{0}", readable_name(key)))
            .collect();
        let condition = if keys.is_empty() {
            scope.expression(condition, Dialect::Sql)?
        } else {
            equal.join(" and ")
        };

        let mut columns = vec![format!("{l}.*")];
        for name in right
            .names()
            .filter(|name| !keys.iter().any(|key| key == name))
        {
            let renamed = scope
                .columns
                .get(name)
                .map(|_| format!(" as {}", readable_name(&format!("{alias}_{name}"))));
            columns.push(format!(
                "{r}.{}{}",
                readable_name(name),
                renamed.unwrap_or_default()
            ));
        }

        let table = if other == alias {
            r
        } else {
            format!("{} as {r}", readable_name(&other))
        };
        Ok(Some(SelectBuilder {
            join: Some(format!("{kind} {table} on {condition}")),
            columns: Some(columns.join(", ")),
            others: vec![other],
            order: if left.order == SelectOrder::None {
                SelectOrder::None
            } else {
                SelectOrder::Lost
            },
            is_changed: true,
            is_value: false,
            ..left
        }))
    }
}

fn take(select: SelectBuilder, count: usize) -> Result<SelectBuilder, ReplError> {
    if select.order == SelectOrder::Lost && select.typed.is_none() {
        let help = "write `take` directly after `sort`, or sort again";
        return Err(ReplError::new(
            "the rows have lost their order, so `take` could choose any of them",
        )
        .at("take")
        .help(help));
    }
    Ok(SelectBuilder {
        limit: Some(select.limit.map_or(count, |limit| limit.min(count))),
        is_changed: true,
        ..select
    })
}
