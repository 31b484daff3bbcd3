//! Explains object store errors, whose HTTP status the library only exposes as text.

use runi_io::{RETRY_HINT, ServiceFailure};
use runi_model::error::with_causes;
use std::io::{self, ErrorKind};

const LOGIN: &str = "check that its credentials, such as `AWS_ACCESS_KEY_ID`, have not expired \
     and permit this, and run again";

pub(super) fn to_io_error(error: object_store::Error) -> io::Error {
    let text = with_causes(&error);
    match error {
        object_store::Error::NotFound { .. } => io::Error::new(ErrorKind::NotFound, text),
        object_store::Error::AlreadyExists { .. } => io::Error::new(ErrorKind::AlreadyExists, text),
        _ => {
            let explained = failed_request(&text).unwrap_or_else(|| io::Error::other(text));
            io::Error::new(explained.kind(), ServiceFailure(explained.to_string()))
        }
    }
}

/// Turns the message of a failed request into an actionable error.
pub(crate) fn failed_request(text: &str) -> Option<io::Error> {
    let between = |start: &str, end: &str| Some(text.split_once(start)?.1.split_once(end)?.0);
    let (_, request) = text.split_once("Error performing ")?;
    if request.contains("URL scheme is not allowed") {
        return Some(io::Error::new(
            ErrorKind::InvalidInput,
            "the address of the store is not encrypted; use `https://`, or set \
             `AWS_ALLOW_HTTP=true`",
        ));
    }

    let Some(status) = between("status code: ", ":") else {
        let (kind, why) = match request.contains("169.254.169.254")
            || request.contains("metadata.google.internal")
        {
            true => (
                ErrorKind::PermissionDenied,
                "there are no credentials for the store; set them, such as `AWS_ACCESS_KEY_ID`"
                    .to_owned(),
            ),
            false => (
                ErrorKind::Other,
                format!(
                    "the store cannot be reached ({}); {RETRY_HINT}",
                    request.rsplit(": ").next().unwrap_or(request)
                ),
            ),
        };
        return Some(io::Error::new(kind, why));
    };

    let code = between("<Code>", "</Code>");
    let response = [
        Some(status),
        code,
        between("<Message>", "</Message>").and_then(|message| message.lines().next()),
    ];
    let response = response
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(", ");
    // S3 responds to an expired token with 400, and a `HEAD` response has no body that says so.
    let is_token = code.is_none_or(|code| code.contains("Token"));

    Some(match status.split(' ').next() {
        Some("401" | "403") => io::Error::new(
            ErrorKind::PermissionDenied,
            format!("the store rejected the request ({response}); {LOGIN}"),
        ),
        Some("400") if is_token => io::Error::new(
            ErrorKind::PermissionDenied,
            format!("the store rejected the request ({response}); {LOGIN}"),
        ),
        Some("429" | "503") => io::Error::other(format!(
            "the store throttles requests, or is not available ({response}); {RETRY_HINT}"
        )),
        Some(number) if number.starts_with('5') => {
            io::Error::other(format!("the store has failed ({response}); {RETRY_HINT}"))
        }
        _ => io::Error::other(format!(
            "the store rejected the request ({response}); check the address and the settings of the \
             store"
        )),
    })
}
