//! Arrow IPC messages: record batches and dictionaries.
//!
//! A message is decompressed as a whole, and a small file can expand to a very large one, so its
//! size is checked first.

use arrow::buffer::Buffer;
use arrow::error::ArrowError;
use arrow::ipc::{Message, root_as_message};
use std::io::Read;

/// The maximum size of a decompressed message.
const MAX_BYTES: i64 = 1 << 30;
/// The maximum size of the metadata of a message. In other files, the bytes at this position can be
/// any number.
const MAX_METADATA: u32 = 1 << 28;

/// Parses the start of a message. Since Arrow 0.15, the bytes `FF FF FF FF` come before its length.
pub(crate) fn message(start: &[u8]) -> Result<Message<'_>, ArrowError> {
    let metadata = start
        .get(if start.starts_with(&[0xFF; 4]) { 8 } else { 4 }..)
        .unwrap_or_default();
    root_as_message(metadata).map_err(|error| ArrowError::ParseError(error.to_string()))
}

/// Checks a message whose body starts at `body`.
///
/// # Errors
/// When it is too large.
pub(crate) fn check_size(bytes: &[u8], body: usize) -> Result<(), ArrowError> {
    let message = message(bytes)?;
    let batch = message
        .header_as_record_batch()
        .or_else(|| message.header_as_dictionary_batch()?.data());

    // If buffers shared their bytes, these would be checked and copied many times.
    let stored = batch
        .iter()
        .filter_map(|batch| batch.buffers())
        .flatten()
        .map(|buffer| buffer.length().max(0))
        .fold(0_i64, i64::saturating_add);
    if stored > bytes.len() as i64 {
        return Err(ArrowError::IpcError(
            "the buffers of a batch overlap".to_owned(),
        ));
    }

    let Some(batch) = batch.filter(|batch| batch.compression().is_some()) else {
        return Ok(());
    };
    // Each compressed buffer starts with its original length. It is -1 if the buffer is not
    // compressed.
    let length = |buffer: &arrow::ipc::Buffer| {
        // An empty buffer has no length, and may start where the next one does.
        let start = usize::try_from(buffer.offset())
            .ok()
            .filter(|_| buffer.length() > 0)
            .and_then(|offset| body.checked_add(offset))?;
        bytes
            .get(start..)?
            .first_chunk()
            .map(|length| i64::from_le_bytes(*length))
    };

    let size = batch
        .buffers()
        .iter()
        .flatten()
        .filter_map(length)
        .fold(0_i64, i64::saturating_add);
    if size > MAX_BYTES {
        let message = format!(
            "a batch has {} MiB, but at most {} MiB can be read at once; write smaller batches",
            size >> 20,
            MAX_BYTES >> 20
        );
        return Err(ArrowError::IpcError(message));
    }
    Ok(())
}

/// Reads the next message of a stream. `None` at the end.
///
/// # Errors
/// When the stream is incomplete, or as [`check_size`].
pub(crate) fn next_message(stream: &mut impl Read) -> Result<Option<Buffer>, ArrowError> {
    let mut bytes = Vec::new();
    let mut read = |bytes: &mut Vec<u8>, length: u64| {
        Ok::<_, ArrowError>(stream.by_ref().take(length).read_to_end(bytes)? as u64 == length)
    };
    let incomplete = || ArrowError::IpcError("a message is incomplete".to_owned());

    if !read(&mut bytes, 4)? {
        return if bytes.is_empty() {
            Ok(None)
        } else {
            Err(incomplete())
        };
    }
    if bytes == [0xFF; 4] && !read(&mut bytes, 4)? {
        return Err(incomplete());
    }

    let length = bytes
        .last_chunk()
        .map_or(0, |length| u32::from_le_bytes(*length));
    if length == 0 {
        return Ok(None);
    }
    if length > MAX_METADATA || !read(&mut bytes, u64::from(length))? {
        return Err(incomplete());
    }

    let body = bytes.len();
    let body_length = u64::try_from(message(&bytes)?.bodyLength()).map_err(|_| incomplete())?;
    if !read(&mut bytes, body_length)? {
        return Err(incomplete());
    }

    check_size(&bytes, body)?;
    Ok(Some(Buffer::from_vec(bytes)))
}
