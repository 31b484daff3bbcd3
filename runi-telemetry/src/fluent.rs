//! Encodes log records in the
//! [Forward protocol](https://github.com/fluent/fluentd/wiki/Forward-Protocol-Specification-v1) of
//! Fluentd and Fluent Bit: `[tag, [[time, record], …], {"chunk": id}]` as MessagePack.

use crate::log::RunLogRecord;
use crate::transport::ExportMessage;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rmp::encode::{
    ValueWriteError, write_array_len, write_ext_meta, write_map_len, write_str, write_uint,
};
use serde_json::Value;
use std::time::UNIX_EPOCH;

const TAG: &str = "runi";
/// The MessagePack extension type for timestamps with nanoseconds.
const EVENT_TIME: i8 = 0;

/// Encodes a batch. The receiver acknowledges it by returning its key.
pub(crate) fn message(records: &[RunLogRecord]) -> ExportMessage {
    let mut message = ExportMessage {
        key: STANDARD.encode(uuid::Uuid::new_v4()),
        body: Vec::new(),
    };
    // Writing to memory does not fail.
    let _ = write(&mut message.body, records, &message.key);
    message
}

fn write(out: &mut Vec<u8>, records: &[RunLogRecord], chunk: &str) -> Result<(), ValueWriteError> {
    write_array_len(out, 3)?;
    write_str(out, TAG)?;

    write_array_len(out, records.len() as u32)?;
    for record in records {
        let time = record.time.duration_since(UNIX_EPOCH).unwrap_or_default();
        write_array_len(out, 2)?;
        write_ext_meta(out, 8, EVENT_TIME)?;
        out.extend(
            [time.as_secs() as u32, time.subsec_nanos()]
                .map(u32::to_be_bytes)
                .concat(),
        );

        let mut fields = vec![
            ("message", record.message.as_str().into()),
            ("level", record.level.as_str().into()),
        ];
        if let Some((trace, span)) = record.span {
            fields.extend([
                ("trace_id", format!("{trace:032x}").into()),
                ("span_id", format!("{span:016x}").into()),
            ]);
        }

        write_map_len(out, (fields.len() + record.attributes.len()) as u32)?;
        for (name, value) in fields.iter().chain(&record.attributes) {
            // Elasticsearch would map `runi.contract` both as a string and as the parent of
            // `runi.contract.hash`.
            write_str(out, &name.trim_start_matches("runi.").replace('.', "_"))?;
            match value {
                Value::String(text) => write_str(out, text)?,
                number => _ = write_uint(out, number.as_u64().unwrap_or_default())?,
            }
        }
    }

    write_map_len(out, 1)?;
    write_str(out, "chunk")?;
    write_str(out, chunk)
}
