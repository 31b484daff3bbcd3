//! Applies staged rows to their table, through a temporary table with the rows' own types.

use super::session::{
    ColumnDomain, LOAD, SqlRelation, SqlSession, StagedColumn, StagedRows, has_row, list, rejected,
};
use crate::common::transaction::cascade_rejection;
use runi_model::ir::{TableName, WriteMode};
use runi_model::schema::Column;
use runi_model::sql::quote_name;
use runi_model::types::DataType;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};

/// A temporary table for round-tripping a column's values through the target type.
const TRIAL: &str = "runi_trial";

/// The staged column that marks deletes.
const DELETED: &str = "_runi_deleted";

/// What a sink writes, and how.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SqlChanges {
    pub(super) columns: Vec<Column>,
    pub(super) mode: WriteMode,
    pub(super) key_is_unique: bool,
}

impl SqlChanges {
    /// Checks that a table can take rows with these columns.
    pub(super) fn check(&self, target: &SqlRelation) -> io::Result<()> {
        if let Some(why) = target.read_only_reason {
            return Err(rejected(why));
        }

        for column in &target.columns {
            let name = &column.name;
            let own = self
                .columns
                .iter()
                .find(|own| own.name.eq_ignore_ascii_case(name));
            let why = match own.map(|own| &own.ty) {
                // Sources and erasures would not find it.
                _ if own.is_some_and(|own| own.name != *name) => {
                    format!("the table spells a column `{name}`; give the field the same name")
                }
                None if column.is_required && !column.has_default && !column.is_generated => {
                    format!(
                        "the table needs a value in the column `{name}`, which the sink does not \
                         write"
                    )
                }
                Some(_) if column.is_generated => {
                    format!("the database computes the column `{name}`, so it cannot be written")
                }
                Some(DataType::Timestamp {
                    zone: Some(zone), ..
                }) if zone != "UTC" && column.values == ColumnDomain::LocalTimes => format!(
                    "the column `{name}` has no time zone, so it would not keep times in \
                     `{zone}`; write them in UTC or without a zone, or let Runi create the \
                     column"
                ),
                _ => continue,
            };
            return Err(rejected(why));
        }
        Ok(())
    }

    /// Checks that deleting and reinserting rows would not cascade to another table.
    pub(super) fn check_cascading_tables(
        &self,
        session: &mut dyn SqlSession,
        table: &TableName,
        target: &SqlRelation,
    ) -> io::Result<()> {
        if self.mode == WriteMode::Append || self.is_in_place(target) {
            return Ok(());
        }
        check_cascades(session, table)
    }

    /// Whether an `update` changes the rows that the table has already.
    fn is_in_place(&self, target: &SqlRelation) -> bool {
        self.key_is_unique && target.is_unique(self.mode.key())
    }

    /// The statements that create the table, or the columns that it lacks.
    pub(super) fn definitions(
        &self,
        session: &dyn SqlSession,
        table: &str,
        target: Option<&SqlRelation>,
    ) -> Vec<String> {
        let key = self.mode.key();
        let definition = |column: &Column| {
            let is_key = key.contains(&column.name) && target.is_none();
            let ty = is_key
                .then(|| session.key_type(&column.ty, key.len()))
                .flatten()
                .unwrap_or_else(|| session.column_type(&column.ty));
            format!(
                "{} {ty}{}",
                quote_name(&column.name),
                if is_key && self.key_is_unique {
                    " not null"
                } else {
                    ""
                }
            )
        };

        let is_new = |name: &str| target.is_none_or(|target| target.column(name).is_none());
        let mut parts: Vec<String> = self
            .columns
            .iter()
            .filter(|column| is_new(&column.name))
            .map(definition)
            .collect();
        if self.mode == WriteMode::Append && is_new(LOAD) {
            parts.push(format!("{LOAD} {}", session.load_type()));
        }
        if target.is_some() {
            return parts
                .iter()
                .map(|part| format!("alter table {table} add column {part}"))
                .collect();
        }

        let key = (!key.is_empty()).then(|| list(key, str::to_owned));
        parts.extend(
            key.iter()
                .filter(|_| self.key_is_unique)
                .map(|key| format!("primary key ({key})")),
        );
        vec![session.create_table(
            table,
            &parts.join(", "),
            key.as_deref().filter(|_| !self.key_is_unique),
        )]
    }

    /// Changes the rows of a table that has all columns. `load` is the number of the load.
    pub(super) fn apply(
        &self,
        session: &mut dyn SqlSession,
        table: &str,
        target: &SqlRelation,
        rows: &StagedRows<'_>,
        load: i64,
    ) -> io::Result<()> {
        let columns = self.columns.iter().map(|it| StagedColumn {
            name: quote_name(&it.name),
            ty: &it.ty,
            target: target.column(&it.name),
        });
        let deleted = self.mode.delete().map(|_| StagedColumn {
            name: DELETED.to_owned(),
            ty: &DataType::Boolean,
            target: None,
        });
        session.stage(rows, &columns.chain(deleted).collect::<Vec<_>>())?;

        for column in &self.columns {
            self.check_values(session, table, target, column)
                .map_err(|error| match error.kind() {
                    ErrorKind::InvalidData => {
                        rejected(format!("column `{}`: {error}", column.name))
                    }
                    _ => error,
                })?;
        }

        self.statements(session, table, target, load)
            .iter()
            .try_for_each(|sql| session.execute(sql))?;
        session.unstage()
    }

    /// Checks that the column of the table keeps all values. The systems would round many of them
    /// without an error.
    fn check_values(
        &self,
        session: &mut dyn SqlSession,
        table: &str,
        target: &SqlRelation,
        own: &Column,
    ) -> io::Result<()> {
        let Some(column) = target.column(&own.name) else {
            return Ok(());
        };

        let name = quote_name(&own.name);
        let kept = self.is_kept();
        let staged = session.rows();
        // A key with `auto_increment` would get another value instead.
        if column.is_required
            && own.nullable
            && has_row(
                session,
                &format!("{staged} s where s.{name} is null and {kept}"),
            )?
        {
            return Err(rejected(
                "a row has no value, but the table needs one; mark the field as `@required`",
            ));
        }
        // MySQL and Snowflake normalize JSON, so it does not round-trip as text.
        if column
            .ty
            .eq_ignore_ascii_case(&session.column_type(&own.ty))
            || column.ty == "json"
        {
            return Ok(());
        }

        // MariaDB copies the `check` of a column, which each `json` has. It names the column, so
        // the copy must have the same name.
        let all = format!("t.{name} as {name}, s.{name} as _runi_sent, s.{name} as _runi_back");
        session.scratch(&format!(
            "create temporary table {TRIAL} as select {all} from {table} t, {staged} s limit 0"
        ))?;
        let is_written = if self.mode.key().contains(&own.name) {
            "true"
        } else {
            &kept
        };
        session.scratch(&format!(
            "insert into {TRIAL} ({name}, _runi_sent) select {name}, {name} from {staged} s \
             where {name} is not null and {is_written}"
        ))?;
        session.scratch(&format!("update {TRIAL} set _runi_back = {name}"))?;

        let changed = format!("{TRIAL} where _runi_back is null or _runi_back <> _runi_sent");
        let lost = || {
            rejected(
                "the table would round or shorten a value; change the type of its column, or \
                 cast the value",
            )
        };
        if matches!(own.ty, DataType::Decimal { .. }) && column.values == ColumnDomain::Mixed {
            // A wide decimal is stored as a string here, which differs from a number with the same
            // value.
            session.query(
                &format!("select {name}, _runi_sent from {changed}"),
                &mut |cells| match cells {
                    [Some(kept), Some(sent)] if without_zeros(kept) == without_zeros(sent) => {
                        Ok(())
                    }
                    _ => Err(lost()),
                },
            )?;
        } else if has_row(session, &changed)? {
            return Err(lost());
        }
        session.scratch(&session.drop_temporary(TRIAL))
    }

    /// The predicate for staged rows that are not deletes.
    fn is_kept(&self) -> String {
        self.mode.delete().map_or_else(
            || "true".to_owned(),
            |_| format!("not coalesce(s.{DELETED}, false)"),
        )
    }

    /// The statements that apply [`SqlSession::rows`] to the table.
    fn statements(
        &self,
        session: &dyn SqlSession,
        table: &str,
        target: &SqlRelation,
        load: i64,
    ) -> Vec<String> {
        let names: Vec<String> = self
            .columns
            .iter()
            .map(|column| column.name.clone())
            .collect();
        let columns = list(&names, str::to_owned);
        let values = list(&names, |name| format!("s.{name}"));
        let start = session.insert_into();
        let kept = self.is_kept();
        let key = self.mode.key();
        let staged = session.rows();
        let insert = format!("{start} {table} ({columns}) select {values} from {staged} s");

        let (WriteMode::Replace { order, .. }, Some(first)) = (&self.mode, key.first()) else {
            return match self.mode {
                WriteMode::Append => vec![format!(
                    "{start} {table} ({columns}, {LOAD}) select {values}, {load} from {staged} s"
                )],
                _ => vec![
                    format!("delete from {table}"),
                    format!("{insert} where {kept}"),
                ],
            };
        };

        let sides = |name: &str| ["t", "s"].map(|row| format!("{row}.{}", quote_name(name)));
        let equal = key
            .iter()
            .filter_map(|name| target.column(name).zip(Some(sides(name))));
        let same_key = equal
            .map(|(column, [old, new])| session.equal(column, &old, &new))
            .collect::<Vec<_>>()
            .join(" and ");
        let order = self
            .columns
            .iter()
            .find(|column| Some(&column.name) == order.as_ref());
        let is_replaced = match order
            .map(|column| sides(&column.name).map(|value| session.ordered(&value, &column.ty)))
        {
            Some([old, new]) => format!("{same_key} and not coalesce({old} > {new}, false)"),
            None => same_key.clone(),
        };

        let mut compared = key.to_vec();
        compared.extend(
            order
                .map(|column| column.name.clone())
                .filter(|name| !key.contains(name)),
        );
        let delete = |condition: &str| {
            let rows = format!(
                "(select distinct {} from {staged} s where {condition})",
                list(&compared, str::to_owned)
            );
            session.delete_matching(table, key, &rows, &is_replaced)
        };
        let insert_new = format!(
            "{insert} left join {table} t on {same_key} where t.{} is null and {kept}",
            quote_name(first)
        );

        if !self.is_in_place(target) {
            return vec![
                delete("true"),
                if order.is_some() {
                    insert_new
                } else {
                    format!("{insert} where {kept}")
                },
            ];
        }

        // Rows change in place, because other tables may refer to them, and they may have columns
        // that the sink does not write.
        let others: Vec<String> = names
            .into_iter()
            .filter(|name| !key.contains(name))
            .collect();
        let update = (!others.is_empty())
            .then(|| session.update_matching(table, &others, &format!("{is_replaced} and {kept}")));
        [
            self.mode.delete().map(|_| delete(&format!("not ({kept})"))),
            update,
            Some(insert_new),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}

/// Rejects a delete-and-insert that a foreign key would propagate to other rows.
pub(super) fn check_cascades(session: &mut dyn SqlSession, table: &TableName) -> io::Result<()> {
    match session.cascading_table(table)? {
        Some(referencing) => Err(rejected(cascade_rejection(&referencing))),
        None => Ok(()),
    }
}

/// A number without the zeros at the end of its fraction.
fn without_zeros(number: &[u8]) -> &str {
    let number = std::str::from_utf8(number).unwrap_or_default();
    if number.contains('.') {
        number.trim_end_matches('0').trim_end_matches('.')
    } else {
        number
    }
}
