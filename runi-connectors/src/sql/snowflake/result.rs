//! Reads the rows of a result. The first ones are inline in the response, and the rest are chunks
//! in cloud storage. Queries return Arrow, and other statements JSON.

use super::cells;
use super::client::text;
use super::http::{MAX_BYTES, RequestKind, SnowflakeHttp, invalid_response};
use crate::sql::session::RowCallback;
use arrow::array::{Array, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use arrow::ipc::convert::fb_to_schema;
use arrow::ipc::reader::read_record_batch;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use flate2::read::MultiGzDecoder;
use serde_json::Value;
use std::collections::{HashMap, VecDeque};
use std::io::{self, Read};
use std::sync::Arc;
use ureq::http::Request;

/// How many chunks are loaded at a time.
const AHEAD: usize = 3;

const GZIP: [u8; 2] = [0x1f, 0x8b];

/// The continuation marker that precedes each message length in an Arrow stream.
const CONTINUATION: [u8; 4] = [0xff; 4];

pub(super) fn items<'a>(object: &'a Value, key: &str) -> &'a [Value] {
    object
        .get(key)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// Returns these columns of a small result. Null becomes an empty string.
pub(super) fn named<const N: usize>(
    http: &SnowflakeHttp,
    result: &Value,
    names: [&str; N],
) -> io::Result<Vec<[String; N]>> {
    let indices = names.map(|name| {
        items(result, "rowtype")
            .iter()
            .position(|column| text(column, "name").eq_ignore_ascii_case(name))
    });
    let mut rows = Vec::new();
    each_row(http, result, &mut |cells| {
        rows.push(indices.map(|at| {
            String::from_utf8_lossy(at.and_then(|at| *cells.get(at)?).unwrap_or_default())
                .into_owned()
        }));
        Ok(())
    })?;
    Ok(rows)
}

pub(super) fn is_arrow(result: &Value) -> bool {
    text(result, "queryResultFormat").eq_ignore_ascii_case("arrow")
}

pub(super) fn each_row(
    http: &SnowflakeHttp,
    result: &Value,
    each: &mut RowCallback<'_>,
) -> io::Result<()> {
    let columns = items(result, "rowtype");
    let mut rows = if is_arrow(result) {
        read_arrow_rows(
            BASE64_STANDARD
                .decode(text(result, "rowsetBase64"))
                .map_err(|_| invalid_response())?,
            columns,
            each,
        )?
    } else {
        read_json_rows(items(result, "rowset"), each)?
    };

    std::thread::scope(|scope| -> io::Result<()> {
        let mut chunks = items(result, "chunks").iter();
        let mut loading = VecDeque::new();
        loop {
            for chunk in chunks.by_ref().take(AHEAD - loading.len()) {
                loading.push_back(
                    std::thread::Builder::new()
                        .spawn_scoped(scope, move || download(http, result, chunk))?,
                );
            }
            let Some(next) = loading.pop_front() else {
                return Ok(());
            };
            let bytes = decompress(next.join().map_err(|_| invalid_response())??)?;
            rows += if is_arrow(result) {
                read_arrow_rows(bytes, columns, each)?
            } else {
                // A chunk has the rows without the brackets around them.
                read_json_rows(
                    &serde_json::from_slice::<Vec<Value>>(&[&b"["[..], &bytes, b"]"].concat())
                        .map_err(|_| invalid_response())?,
                    each,
                )?
            };
        }
    })?;

    match result.get("total").and_then(Value::as_u64) {
        Some(total) if total > rows as u64 => Err(io::Error::other(format!(
            "the server has sent only {rows} of {total} rows"
        ))),
        _ => Ok(()),
    }
}

/// The address is signed, so the store needs only the key of the chunk, and never the token of the
/// session.
fn download(http: &SnowflakeHttp, result: &Value, chunk: &Value) -> io::Result<Vec<u8>> {
    let url = http.address(text(chunk, "url"))?;
    let headers = result
        .get("chunkHeaders")
        .and_then(Value::as_object)
        .into_iter()
        .flatten();
    let mut headers: Vec<(&str, &str)> = headers
        .filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)))
        .collect();
    let key = text(result, "qrmk");
    if headers.is_empty() && !key.is_empty() {
        headers = vec![
            ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
            ("x-amz-server-side-encryption-customer-key", key),
        ];
    }

    http.send(RequestKind::Transfer, |_| {
        let request = headers
            .iter()
            .fold(Request::get(url.as_str()), |request, (name, value)| {
                request.header(*name, *value)
            });
        request.body(&[][..]).map_err(|_| invalid_response())
    })
}

fn decompress(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    if !bytes.starts_with(&GZIP) {
        return Ok(bytes);
    }
    let mut plain = Vec::new();
    MultiGzDecoder::new(bytes.as_slice())
        .take(MAX_BYTES)
        .read_to_end(&mut plain)
        .map_err(|_| invalid_response())?;
    Ok(plain)
}

/// Returns the number of rows.
fn read_json_rows(rows: &[Value], each: &mut RowCallback<'_>) -> io::Result<usize> {
    for row in rows {
        let cells = row.as_array().ok_or_else(invalid_response)?;
        each(
            &cells
                .iter()
                .map(|cell| cell.as_str().map(str::as_bytes))
                .collect::<Vec<_>>(),
        )?;
    }
    Ok(rows.len())
}

/// Returns the number of rows. `columns` are their descriptions.
fn read_arrow_rows(
    bytes: Vec<u8>,
    columns: &[Value],
    each: &mut RowCallback<'_>,
) -> io::Result<usize> {
    let mut rows = 0;
    for batch in batches(&Buffer::from_vec(bytes)).ok_or_else(invalid_response)? {
        let converted = |(values, column)| {
            cells::to_text(
                values,
                text(column, "type"),
                column.get("scale").and_then(Value::as_i64).unwrap_or(0),
            )
        };
        let texts: Option<Vec<_>> = batch.columns().iter().zip(columns).map(converted).collect();
        let texts = texts
            .filter(|texts| texts.len() == columns.len())
            .ok_or_else(invalid_response)?;

        let mut cells = Vec::with_capacity(texts.len());
        for row in 0..batch.num_rows() {
            cells.clear();
            cells.extend(
                texts
                    .iter()
                    .map(|column| column.is_valid(row).then(|| column.value(row))),
            );
            each(&cells)?;
        }
        rows += batch.num_rows();
    }
    Ok(rows)
}

/// Reads an Arrow stream. The standard reader would reject a null timestamp whose child fields are
/// declared non-nullable.
fn batches(stream: &Buffer) -> Option<Vec<RecordBatch>> {
    let (mut at, mut schema, mut batches) = (0, None, Vec::new());
    while at < stream.len() {
        if stream.get(at..)?.starts_with(&CONTINUATION) {
            at += CONTINUATION.len();
        }
        let (length, rest) = stream.get(at..)?.split_first_chunk()?;
        let header = rest.get(..u32::from_le_bytes(*length) as usize)?;
        at += length.len() + header.len();
        if header.is_empty() {
            continue;
        }

        let message = arrow::ipc::root_as_message(header).ok()?;
        let size = usize::try_from(message.bodyLength())
            .ok()
            .filter(|size| *size <= stream.len() - at)?;
        if let Some(found) = message.header_as_schema() {
            schema = Some(Arc::new(Schema::new(
                fb_to_schema(found)
                    .fields()
                    .iter()
                    .map(nullable)
                    .collect::<Vec<_>>(),
            )));
        } else {
            let body = stream.slice_with_length(at, size);
            let batch = message.header_as_record_batch()?;
            batches.push(
                read_record_batch(
                    &body,
                    batch,
                    schema.clone()?,
                    &HashMap::new(),
                    None,
                    &message.version(),
                )
                .ok()?,
            );
        }
        at += size;
    }
    Some(batches)
}

fn nullable(field: &FieldRef) -> Field {
    let ty = match field.data_type() {
        DataType::Struct(parts) => DataType::Struct(parts.iter().map(nullable).collect()),
        other => other.clone(),
    };
    Field::new(field.name(), ty, true)
}
