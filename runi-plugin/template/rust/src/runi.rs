//! Talks to Runi. You should not have to change this file.

#![allow(dead_code, unused_imports, reason = "a plugin need not use all of it")]

use arrow_array::{ArrayRef, RecordBatch};
use arrow_buffer::Buffer;
use arrow_ipc::reader::StreamDecoder;
use arrow_ipc::writer::StreamWriter;
use std::collections::HashMap;

wit_bindgen::generate!({ path: "plugin.wit" });

pub use self::runi::plugin::host::{Request, fetch, log};

pub type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// The parameters of a step, or the arguments of a source or a sink.
pub type Options = HashMap<String, String>;

struct Plugin;

impl Guest for Plugin {
    fn call(name: String, options: Vec<(String, String)>, input: Vec<u8>) -> Result<Vec<u8>, String> {
        std::panic::set_hook(Box::new(|panic| log(&panic.to_string())));
        crate::call(&name, &options.into_iter().collect(), input).map_err(|error| error.to_string())
    }
}

export!(Plugin);

/// The rows of a call. Runi sends one batch.
pub fn decode(input: Vec<u8>) -> Result<RecordBatch> {
    Ok(StreamDecoder::new().decode(&mut Buffer::from_vec(input))?.ok_or("the input has no rows")?)
}

pub fn encode(rows: &RecordBatch) -> Result<Vec<u8>> {
    let mut writer = StreamWriter::try_new(Vec::with_capacity(rows.get_array_memory_size() + 4096), rows.schema_ref())?;
    writer.write(rows)?;
    Ok(writer.into_inner()?)
}

/// The result of a function.
pub fn values(values: ArrayRef) -> Result<Vec<u8>> {
    encode(&RecordBatch::try_from_iter([("value", values)])?)
}
