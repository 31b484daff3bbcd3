//! Applies staged rows to their table, through a temporary table with the rows' own types.

use super::session::{
    ColumnDomain, RelationColumn, RowUpdate, SqlRelation, SqlSession, StagedColumn, StagedRows,
    column_name, has_row, list, rejected,
};
use crate::common::table_load::{LoadTag, Upsert, UpsertStrategy, WriteEffect, clear_columns};
use runi_io::dataset::LOAD_COLUMN;
use runi_model::ir::{MetadataColumn, WriteMode};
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
    /// Whether the upsert stands for an overwrite. It depends on the table at the time of the load.
    #[serde(skip)]
    pub(super) deletes_other_keys: bool,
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

    /// A unique key by which an overwrite could match the new rows with the existing ones.
    pub(super) fn overwrite_key(&self, target: &SqlRelation) -> Option<Vec<String>> {
        if self.mode != WriteMode::OVERWRITE {
            return None;
        }

        let identifies = |name: &String| {
            self.writes(name) && target.column(name).is_some_and(|column| column.is_required)
        };
        let mut indexes = target.unique_keys();
        indexes.find(|index| index.iter().all(identifies)).cloned()
    }

    /// Turns an overwrite into an upsert by `key` that also deletes all other keys.
    pub(super) fn overwrite_in_place(&mut self, key: Vec<String>) {
        self.mode = WriteMode::Replace {
            by: key,
            delete: None,
            order: None,
        };
        self.deletes_other_keys = true;
    }

    fn writes(&self, name: &str) -> bool {
        self.columns.iter().any(|column| column.name == name)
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

    /// Copies the rows to [`SqlSession::rows`], and checks that the table keeps their values.
    pub(super) fn stage(
        &self,
        session: &mut dyn SqlSession,
        table: &str,
        target: &SqlRelation,
        rows: &StagedRows<'_>,
    ) -> io::Result<()> {
        let columns = self.columns.iter().map(|it| StagedColumn {
            name: column_name(&it.name),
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
        self.check_key_formats(session, table, target)
    }

    /// Checks that no row has the key of a staged one with a date or a time in another format. SQLite
    /// compares them as strings, so the row would not be replaced.
    fn check_key_formats(
        &self,
        session: &mut dyn SqlSession,
        table: &str,
        target: &SqlRelation,
    ) -> io::Result<()> {
        let key = self.mode.key();
        let is_time = |name: &String| {
            let own = self.columns.iter().find(|column| column.name == *name);
            own.is_some_and(|own| matches!(own.ty, DataType::Date | DataType::Timestamp { .. }))
                && target
                    .column(name)
                    .is_some_and(|column| column.values == ColumnDomain::Mixed)
        };
        if self.deletes_other_keys || !key.iter().any(is_time) {
            return Ok(());
        }

        // The bounds let the index of the key skip the rows of other days.
        let staged = session.rows();
        let (mut values, mut bounds) = (Vec::new(), Vec::new());
        for column in key {
            let name = quote_name(column);
            if is_time(column) {
                // `julianday` rounds to milliseconds.
                values.push(format!(
                    "julianday({name}), case when substr({name}, 20, 1) = '.' then \
                     cast(substr({name}, 20) as real) else 0 end"
                ));
                bounds.push(format!(
                    "{name} between (select date(min({name}), '-1 day') from {staged}) and \
                     (select date(max({name}), '+2 days') from {staged})"
                ));
            } else {
                bounds.push(format!("{name} in (select {name} from {staged})"));
                values.push(name);
            }
        }

        let (bounds, values) = (bounds.join(" and "), values.join(", "));
        let texts = list(key, str::to_owned);
        let misspelled = format!(
            "{table} where {bounds} and case when ({texts}) in (select {texts} from {staged}) then \
             false else ({values}) in (select {values} from {staged}) end"
        );
        if has_row(session, &misspelled)? {
            return Err(rejected(
                "a row of the table has the key of a new row, but with a date or a time in another \
                 format, so it would not be replaced; store them as in `2026-01-05`, \
                 `2026-01-05 10:00:00`, or with a zone, `2026-01-05 10:00:00+00:00`",
            ));
        }
        Ok(())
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

        let name = column_name(&own.name);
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
        if let Some(is_rounded) = session.rounds_json().filter(|_| column.ty == "json") {
            let query = format!("select {name} from {staged} s where {kept}");
            return session.query(&query, &mut |cells| match cells {
                [Some(json)] if is_rounded(json) => Err(rejected(
                    "the type `json` would round a number; change the column to `longtext`, or \
                     write the number as a string",
                )),
                _ => Ok(()),
            });
        }
        if column
            .ty
            .eq_ignore_ascii_case(&session.column_type(&own.ty))
            || column.ty == "json"
        {
            return Ok(());
        }

        let key = self.mode.key();
        let ty = session
            .key_type(&own.ty, key.len())
            .filter(|_| key.contains(&own.name))
            .unwrap_or_else(|| session.column_type(&own.ty));
        let advice = session.retype_advice(table, column, &ty);

        self.check_conversion(session, table, target, own, column)
            .map_err(|error| match error.kind() {
                ErrorKind::InvalidData => rejected(format!("{error}; {advice}")),
                _ => error,
            })
    }

    /// Checks that the values of `own` survive a round trip through the type of `column`.
    fn check_conversion(
        &self,
        session: &mut dyn SqlSession,
        table: &str,
        target: &SqlRelation,
        own: &Column,
        column: &RelationColumn,
    ) -> io::Result<()> {
        let name = column_name(&own.name);
        let kept = self.is_kept();
        let staged = session.rows();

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
        if let Some(is_rejected) = session.rejected_values(target, column)
            && has_row(session, &format!("{TRIAL} where {is_rejected}"))?
        {
            return Err(rejected("a value does not fit the type of its column"));
        }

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

    /// What [`SqlChanges::statements`] does. `tag` is the value for [`LOAD_COLUMN`].
    pub(super) fn effect(
        &self,
        session: &dyn SqlSession,
        target: &SqlRelation,
        tag: Option<LoadTag>,
    ) -> WriteEffect {
        let (key, order) = match &self.mode {
            WriteMode::Replace { by, order, .. } if !by.is_empty() => (by, order.as_ref()),
            WriteMode::Append => return WriteEffect::Insert,
            _ => return WriteEffect::Overwrite,
        };

        let sides = |name: &str| ["t", "s"].map(|row| format!("{row}.{}", quote_name(name)));
        let equal = key.iter().filter_map(|name| {
            let [old, new] = sides(name);
            Some(session.equal(target.column(name)?, &old, &new))
        });
        let order = self
            .columns
            .iter()
            .find(|column| Some(&column.name) == order);
        let is_newer = order.map(|column| {
            let [old, new] = sides(&column.name).map(|value| session.ordered(&value, &column.ty));
            format!("coalesce({old} > {new}, false)")
        });

        let strategy = if self.deletes_other_keys {
            UpsertStrategy::Synchronize
        } else if !self.key_is_unique {
            UpsertStrategy::ReplaceGroups
        } else if target.is_unique(key) && tag.is_none_or(LoadTag::is_batch) {
            UpsertStrategy::InPlace
        } else {
            UpsertStrategy::Reinsert
        };

        WriteEffect::Upsert(Upsert {
            staged: session.rows(),
            key: key.clone(),
            order: order.map(|column| column.name.clone()),
            same_key: equal.collect::<Vec<_>>().join(" and "),
            is_newer: is_newer.unwrap_or_else(|| "false".to_owned()),
            is_kept: self.is_kept(),
            strategy,
        })
    }

    /// The statements that apply [`SqlSession::rows`] to the table.
    pub(super) fn statements(
        &self,
        session: &dyn SqlSession,
        table: &str,
        target: &SqlRelation,
        tag: Option<LoadTag>,
    ) -> Vec<String> {
        let names = self.names();
        let mut columns = list(&names, str::to_owned);
        let mut values = list(&names, |name| format!("s.{name}"));
        if let Some(tag) = tag {
            columns = format!("{columns}, {LOAD_COLUMN}");
            values = format!("{values}, {tag}");
        }
        let insert = format!(
            "{} {table} ({columns}) select {values} from {} s",
            session.insert_into(),
            session.rows()
        );

        match self.effect(session, target, tag) {
            WriteEffect::Upsert(upsert) => {
                self.upsert_statements(session, table, target, &upsert, &insert, tag)
            }
            WriteEffect::Overwrite => vec![format!("delete from {table}"), insert],
            _ => vec![insert],
        }
    }

    /// `insert` is the statement that adds all staged rows.
    fn upsert_statements(
        &self,
        session: &dyn SqlSession,
        table: &str,
        target: &SqlRelation,
        upsert: &Upsert,
        insert: &str,
        tag: Option<LoadTag>,
    ) -> Vec<String> {
        let Upsert {
            staged,
            key,
            same_key,
            is_newer,
            is_kept,
            ..
        } = upsert;
        let is_replaced = format!("{same_key} and not {is_newer}");
        let first = quote_name(key.first().map_or("", String::as_str));

        let delete = |condition: &str| {
            let compared = list(&upsert.compared_columns(), str::to_owned);
            let rows = format!("(select distinct {compared} from {staged} s where {condition})");
            session.delete_matching(table, key, &rows, &is_replaced)
        };
        let insert_new = format!(
            "{insert} left join {table} t on {same_key} where t.{first} is null and {is_kept}"
        );

        let mut statements = Vec::new();
        match upsert.strategy {
            UpsertStrategy::ReplaceGroups | UpsertStrategy::Reinsert if upsert.order.is_some() => {
                return vec![delete("true"), insert_new];
            }
            UpsertStrategy::ReplaceGroups | UpsertStrategy::Reinsert => {
                return vec![delete("true"), format!("{insert} where {is_kept}")];
            }
            UpsertStrategy::InPlace => {
                let marked = format!("not ({is_kept})");
                statements.extend(self.mode.delete().map(|_| delete(&marked)));
            }
            UpsertStrategy::Synchronize => {
                // These keys come from the table itself, so they compare as its index does.
                let missing = format!(
                    "(select distinct {} from {table} t left join {staged} s on {same_key} where \
                     s.{first} is null)",
                    list(key, |name| format!("t.{name}"))
                );
                let equal = key
                    .iter()
                    .map(|name| format!("t.{0} = s.{0}", quote_name(name)));
                let equal = equal.collect::<Vec<_>>().join(" and ");

                statements.push(session.delete_matching(table, key, &missing, &equal));
                statements.extend(clear_columns(table, &self.unwritten_values(target)));
            }
        }

        // Rows change in place, because other tables may refer to them, and they may have columns
        // that the sink does not write.
        let mut others = self.names();
        others.retain(|name| !key.contains(name));
        if !others.is_empty() {
            let condition = format!("{is_replaced} and {is_kept}");
            // The metadata of an earlier run would not describe the new values.
            let mut outdated = self.unwritten_values(target);
            outdated.retain(|name| MetadataColumn::is_reserved(name));

            let changed = RowUpdate {
                copied: &others,
                cleared: &outdated,
                tag,
            };
            let unchanged = RowUpdate {
                cleared: &[],
                tag: tag.filter(|_| !session.skips_unchanged_rows()),
                ..changed
            };

            if unchanged == changed {
                statements.push(session.update_matching(table, &changed, &condition));
            } else {
                // A new tag would be a change. Values that compare as equal are still written,
                // because the comparison may have rounded them.
                let is_same = has_same_values(session, target, &others);
                for (update, filter) in [(unchanged, "and"), (changed, "and not")] {
                    let condition = format!("{condition} {filter} {is_same}");
                    statements.push(session.update_matching(table, &update, &condition));
                }
            }
        }
        statements.push(insert_new);
        statements
    }

    fn names(&self) -> Vec<String> {
        let columns = self.columns.iter();
        columns.map(|column| column.name.clone()).collect()
    }

    /// The columns that are null in a new row, except for keys.
    fn unwritten_values<'a>(&self, target: &'a SqlRelation) -> Vec<&'a str> {
        let is_key = |name: &String| target.unique_keys().flatten().any(|key| key == name);
        target
            .columns
            .iter()
            .filter(|column| !column.is_required && !column.has_default && !column.is_generated)
            .filter(|column| !self.writes(&column.name) && !is_key(&column.name))
            .filter(|column| column.name != LOAD_COLUMN)
            .map(|column| column.name.as_str())
            .collect()
    }
}

/// The predicate that `t` and `s` are equal in these columns. It is never null.
fn has_same_values(session: &dyn SqlSession, target: &SqlRelation, names: &[String]) -> String {
    let equal = names.iter().filter_map(|name| {
        let [old, new] = ["t", "s"].map(|row| format!("{row}.{}", column_name(name)));
        let equal = session.equal(target.column(name)?, &old, &new);
        Some(format!("({equal} or {old} is null and {new} is null)"))
    });
    format!(
        "coalesce({}, false)",
        equal.collect::<Vec<_>>().join(" and ")
    )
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
