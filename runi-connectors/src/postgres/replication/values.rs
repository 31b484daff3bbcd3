//! Turns changed rows into the binary format of `copy`.
//!
//! The log holds each value in its type's text form, such as `{1,2}` for an array. The server
//! parses these again and applies the expressions that a snapshot uses, so both paths give the same
//! value for any type.

use super::pgoutput::{ChangedTuple, push_value};
use super::published::PublishedTable;
use crate::common::transaction::rejection_reason;
use crate::postgres::catalog::TableColumn;
use crate::postgres::session::PgSession;
use bytes::Bytes;
use runi_formats::pgcopy::CopyEncoding;
use runi_io::StorageError;
use runi_io::source::{DataFile, OpenSource, ReadOptions, SourceSpec};
use runi_model::ir::{COMMIT_TIME_FIELD, DELETED_FIELD};
use runi_model::sql::quote_name;
use tokio_postgres::types::{FromSql, ToSql, Type};

/// The number of rows that one query converts.
const ROWS: usize = 8192;

/// Where the value of a column comes from.
enum TupleValueSource {
    Unread,
    /// The index of its text in a changed row.
    Text(usize),
    /// The index in the result of the query.
    Converted(usize),
}

/// Opens changed rows as a source. Returns `None` if the server rejects a value, for example
/// because a domain has gained a constraint.
pub(super) fn open(
    session: &PgSession,
    spec: &SourceSpec<'_>,
    PublishedTable {
        relation, columns, ..
    }: PublishedTable,
    changed: &[ChangedTuple],
) -> Result<Option<OpenSource>, StorageError> {
    let (mut origins, mut encodings, mut converted) = (Vec::new(), Vec::new(), Vec::new());
    for (column, ty) in relation.columns.iter().zip(columns.types()) {
        let text = origins
            .iter()
            .filter(|origin| !matches!(origin, TupleValueSource::Unread))
            .count();
        let (sql, encoding) = ty.map_or((String::new(), CopyEncoding::Text), |ty| {
            column.copy_expression(ty)
        });
        encodings.push(encoding);
        origins.push(match ty {
            None => TupleValueSource::Unread,
            Some(_) if column.is_text() => TupleValueSource::Text(text),
            Some(_) => {
                converted.push((text, column, sql));
                TupleValueSource::Converted(converted.len() - 1)
            }
        });
    }

    let query = query(&converted);
    let mut file = Vec::new();
    for rows in changed.chunks(ROWS) {
        let rows: Vec<Vec<Option<&[u8]>>> = rows.iter().map(|row| texts(row, &converted)).collect();
        let text = |row: &Vec<Option<&[u8]>>, at: usize| {
            row.get(at)
                .copied()
                .flatten()
                .map(|text| String::from_utf8_lossy(text).into_owned())
        };
        let arrays: Vec<Vec<Option<String>>> = converted
            .iter()
            .map(|(at, ..)| rows.iter().map(|row| text(row, *at)).collect())
            .collect();

        let (client, query) = (session.client(), query.clone());
        let results = session.wait(async move {
            let parameters: Vec<&(dyn ToSql + Sync)> =
                arrays.iter().map(|array| array as _).collect();
            client.query(&query, &parameters).await
        });
        let results = match results {
            Ok(results) => results,
            Err(error) => return rejection_reason(error).map(|_| None),
        };

        for (row, result) in rows.iter().zip(&results) {
            file.extend_from_slice(&(origins.len() as i16).to_be_bytes());
            for origin in &origins {
                let value = match origin {
                    TupleValueSource::Unread => None,
                    TupleValueSource::Text(at) => row.get(*at).copied().flatten(),
                    TupleValueSource::Converted(at) => result
                        .try_get::<_, Option<BinaryValue<'_>>>(*at)
                        .map_err(|error| session.failed(&error))?
                        .map(|value| value.0),
                };
                push_value(&mut file, value);
            }
        }
    }

    let file = DataFile::fixed(&spec.location.path, file.len() as u64, Bytes::from(file));
    Ok(Some(columns.open(
        spec,
        encodings,
        file,
        &ReadOptions::default(),
    )))
}

/// The text values of all columns that are read, including the fields that Runi fills.
fn texts<'r>(
    row: &'r ChangedTuple,
    converted: &[(usize, &TableColumn, String)],
) -> Vec<Option<&'r [u8]>> {
    let mut texts: Vec<Option<&[u8]>> = row.values.texts().collect();
    for (index, column, _) in converted {
        let text = match column.name.as_str() {
            DELETED_FIELD => Some(if row.is_deleted { "t" } else { "f" }),
            COMMIT_TIME_FIELD => row.committed_at.as_deref(),
            _ => continue,
        };
        texts.insert((*index).min(texts.len()), text.map(str::as_bytes));
    }
    texts
}

/// The conversion query, whose parameters are one text array per column.
fn query(converted: &[(usize, &TableColumn, String)]) -> String {
    let mut results = Vec::new();
    let mut casts = String::new();
    let mut arrays = Vec::new();
    let mut names = String::new();
    for (number, (_, column, sql)) in (1..).zip(converted) {
        results.push(sql.as_str());
        casts += &format!("c{number}::{} as {}, ", column.ty, quote_name(&column.name));
        arrays.push(format!("${number}::text[]"));
        names += &format!("c{number}, ");
    }
    let results = results.join(", ");
    let arrays = arrays.join(", ");
    format!(
        "select {results} from (select {casts}n as \"runi:row\" \
         from unnest({arrays}) with ordinality u({names}n)) t order by t.\"runi:row\""
    )
}

/// A value of any type, as the server sends it.
struct BinaryValue<'a>(&'a [u8]);

impl<'a> FromSql<'a> for BinaryValue<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}
