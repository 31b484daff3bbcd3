//! A plugin for Runi. `Plugin.toml` declares the types of what it adds. Delete what you do not need in both files.

mod runi;

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{Array, ArrayRef, Float64Array, RecordBatch, StringArray};
use arrow_schema::{DataType, Schema};
use runi::{Options, Result, decode, encode};
use serde_json::{Map, Value};
use std::sync::Arc;

type Row = Map<String, Value>;

/// Runi calls this for everything. `plugin.wit` lists what each kind of call gets and returns.
fn call(name: &str, options: &Options, input: Vec<u8>) -> Result<Vec<u8>> {
    let separator = options.get("separator").map_or("\t", String::as_str);
    match name {
        "initials" => runi::values(initials(decode(input)?.column(0).as_string())),
        "top" => encode(&top(&decode(input)?, options["count"].parse()?)?),
        "pairs.read" => encode(&read_pairs(&String::from_utf8(input)?, separator)?),
        "pairs.write" => Ok(write_pairs(&decode(input)?, separator)?.into_bytes()),
        "rest.read" => encode(&read_rest(options)?),
        "rest.write" => send(options, "POST", "", serde_json::to_vec(&to_rows(&decode(input)?)?)?).map(|_| Vec::new()),
        _ => panic!("`Plugin.toml` declares `{name}`, but the code does not have it"),
    }
}

/// A function returns one value for each row. If it returns an error, Runi finds the rows that cause it, and quarantines them.
fn initials(names: &StringArray) -> ArrayRef {
    let initials = |name: &str| name.split_whitespace().filter_map(|word| word.chars().next()).flat_map(char::to_uppercase).collect::<String>();
    Arc::new(names.iter().map(|name| name.map(initials)).collect::<StringArray>())
}

/// A step gets all rows, and returns any number of rows.
fn top(rows: &RecordBatch, count: usize) -> Result<RecordBatch> {
    let mut rows: Vec<_> = rows.column(0).as_string::<i32>().iter().zip(rows.column(1).as_primitive::<Float64Type>()).collect();
    rows.sort_by(|(_, a), (_, b)| b.unwrap_or(f64::MIN).total_cmp(&a.unwrap_or(f64::MIN)));
    let (names, amounts): (Vec<_>, Vec<_>) = rows.into_iter().take(count).unzip();
    let columns: [(_, ArrayRef); 2] = [("name", Arc::new(StringArray::from(names))), ("amount", Arc::new(Float64Array::from(amounts)))];
    Ok(RecordBatch::try_from_iter(columns)?)
}

/// A format gets one file. This one has lines of `key=value`.
fn read_pairs(text: &str, separator: &str) -> Result<RecordBatch> {
    let pair = |pair: &str| pair.split_once('=').map(|(key, value)| (key.to_owned(), value.into())).ok_or("a pair has no `=`");
    let rows = text.lines().filter(|line| !line.is_empty()).map(|line| line.split(separator).map(pair).collect());
    from_rows(&rows.collect::<Result<Vec<Row>, _>>()?)
}

fn write_pairs(rows: &RecordBatch, separator: &str) -> Result<String> {
    let pairs = |row: &Row| row.iter().filter_map(|(key, value)| Some(format!("{key}={}", text(value)?))).collect::<Vec<_>>();
    Ok(to_rows(rows)?.iter().map(|row| pairs(row).join(separator) + "\n").collect())
}

/// A connector returns one page, with the cursor of the next one. The server answers `{"rows": [...], "next": "..."}`.
fn read_rest(options: &Options) -> Result<RecordBatch> {
    let cursor: String = options.get("cursor").into_iter().flat_map(|cursor| cursor.bytes()).map(|byte| format!("%{byte:02X}")).collect();
    let mut page: Value = serde_json::from_slice(&send(options, "GET", &format!("?cursor={cursor}"), Vec::new())?)?;
    let mut rows = from_rows(&serde_json::from_value::<Vec<Row>>(page["rows"].take())?)?;
    rows.schema_metadata_mut().extend(text(&page["next"]).map(|next| ("cursor".to_owned(), next)));
    Ok(rows)
}

/// The server has to be among the `hosts` of the plugin in `Runi.toml`.
fn send(options: &Options, method: &str, query: &str, body: Vec<u8>) -> Result<Vec<u8>> {
    let mut headers = vec![("Authorization".to_owned(), format!("Bearer {}", options["token"]))];
    // If Runi has to send some rows again, `batch` is the same.
    if let Some(batch) = options.get("batch") {
        headers.extend([("Idempotency-Key".to_owned(), batch.clone()), ("Content-Type".to_owned(), "application/json".to_owned())]);
    }
    let url = format!("{}/{}{query}", options["url"], options["path"]);
    let response = runi::fetch(&runi::Request { method: method.to_owned(), url, headers, body })?;
    if response.status / 100 == 2 { Ok(response.body) } else { Err(format!("the server has answered {}", response.status).into()) }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// All columns are texts. Runi converts them to the types of the contract.
fn from_rows(rows: &[Row]) -> Result<RecordBatch> {
    let names: std::collections::BTreeSet<&String> = rows.iter().flat_map(Row::keys).collect();
    if names.is_empty() {
        return Ok(RecordBatch::new_empty(Arc::new(Schema::empty())));
    }
    let column = |name| Arc::new(rows.iter().map(|row| text(row.get(name)?)).collect::<StringArray>()) as ArrayRef;
    Ok(RecordBatch::try_from_iter(names.into_iter().map(|name| (name, column(name))))?)
}

fn to_rows(rows: &RecordBatch) -> Result<Vec<Row>> {
    let cell = |column: &ArrayRef, row: usize| -> Result<Value> {
        Ok(match column.data_type() {
            _ if column.is_null(row) => Value::Null,
            DataType::Utf8 => column.as_string::<i32>().value(row).into(),
            DataType::Int64 => column.as_primitive::<Int64Type>().value(row).into(),
            DataType::Float64 => column.as_primitive::<Float64Type>().value(row).into(),
            other => return Err(format!("this example does not support {other}").into()),
        })
    };
    let columns = || rows.schema_ref().fields().iter().zip(rows.columns());
    (0..rows.num_rows()).map(|row| columns().map(|(field, column)| Ok((field.name().clone(), cell(column, row)?))).collect()).collect()
}
