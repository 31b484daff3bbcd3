//! Reads JSON-RPC messages. The `lsp-server` reader is not used: it stops at the first invalid
//! message, and allocates any length that a header declares.
//!
//! See the [JSON-RPC 2.0 specification](https://www.jsonrpc.org/specification).

use lsp_server::{ErrorCode, Message};
use serde_json::{Value, json};
use std::io::{self, BufRead, Read, Write};

const MAX_MESSAGE: u64 = 64 << 20;
const MAX_LINE: u64 = 1 << 20;
const LENGTH: &str = "content-length:";

/// Reads the next message, or returns the error response for an invalid one. `None` at the end of
/// the input.
pub(crate) fn read(input: &mut impl BufRead) -> Option<Result<Message, Value>> {
    let length = read_header(input)?;
    if length > MAX_MESSAGE {
        return Some(Err(rejection(
            None,
            ErrorCode::InvalidRequest,
            "the message is larger than 64 MiB",
        )));
    }

    let mut body = Vec::new();
    input.by_ref().take(length).read_to_end(&mut body).ok()?;
    Some(
        serde_json::from_slice(&body).map_err(|_| match serde_json::from_slice::<Value>(&body) {
            Ok(value) => rejection(
                value.get("id"),
                ErrorCode::InvalidRequest,
                "the message is not a request, a notification or a response",
            ),
            Err(error) => rejection(
                None,
                ErrorCode::ParseError,
                &format!("the message is not JSON: {error}"),
            ),
        }),
    )
}

/// Skips everything up to the end of a header with a length.
fn read_header(input: &mut impl BufRead) -> Option<u64> {
    let mut length = None;
    loop {
        let mut line = Vec::new();
        input
            .by_ref()
            .take(MAX_LINE)
            .read_until(b'\n', &mut line)
            .ok()
            .filter(|count| *count > 0)?;
        let line = String::from_utf8_lossy(&line).to_ascii_lowercase();
        // After a wrong length, the rest of a message comes before the next header in the same
        // line.
        if let Some((_, value)) = line.rsplit_once(LENGTH) {
            length = value.trim().parse().ok();
        } else if line.trim().is_empty() && length.is_some() {
            return length;
        }
    }
}

fn rejection(id: Option<&Value>, code: ErrorCode, message: &str) -> Value {
    let id = id.filter(|id| id.is_string() || id.is_i64());
    json!({ "jsonrpc": "2.0", "id": id, "error": { "code": code as i32, "message": message } })
}

/// Writes the error response to an invalid message. It may have no id, so it is not a [`Message`].
pub(crate) fn write_rejection(output: &mut impl Write, rejection: &Value) -> io::Result<()> {
    let text = rejection.to_string();
    write!(output, "Content-Length: {}\r\n\r\n{text}", text.len())?;
    output.flush()
}
