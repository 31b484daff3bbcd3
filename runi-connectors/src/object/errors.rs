//! Explains the errors of object stores. The library only has their status as a text.

use runi_io::LATER;
use runi_model::error::with_causes;
use std::io::{self, ErrorKind};

const LOGIN: &str = "check that its credentials, such as `AWS_ACCESS_KEY_ID`, have not expired \
     and permit this, and run again";

pub(super) fn explained(error: object_store::Error) -> io::Error {
    let text = with_causes(&error);
    match error {
        object_store::Error::NotFound { .. } => io::Error::new(ErrorKind::NotFound, text),
        object_store::Error::AlreadyExists { .. } => io::Error::new(ErrorKind::AlreadyExists, text),
        _ => failed_request(&text).unwrap_or_else(|| io::Error::other(text)),
    }
}

/// Says what to do if the text of an error is about a request that has failed.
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
                    "the store cannot be reached ({}); {LATER}",
                    request.rsplit(": ").next().unwrap_or(request)
                ),
            ),
        };
        return Some(io::Error::new(kind, why));
    };

    let code = between("<Code>", "</Code>");
    let answer = [
        Some(status),
        code,
        between("<Message>", "</Message>").and_then(|message| message.lines().next()),
    ];
    let answer = answer.into_iter().flatten().collect::<Vec<_>>().join(", ");
    // S3 answers 400 to an expired token, and the answer to a `HEAD` has no text that says so.
    let is_token = code.is_none_or(|code| code.contains("Token"));

    Some(match status.split(' ').next() {
        Some("401" | "403") => io::Error::new(
            ErrorKind::PermissionDenied,
            format!("the store refuses the request ({answer}); {LOGIN}"),
        ),
        Some("400") if is_token => io::Error::new(
            ErrorKind::PermissionDenied,
            format!("the store refuses the request ({answer}); {LOGIN}"),
        ),
        Some("429" | "503") => io::Error::other(format!(
            "the store throttles requests, or is not available ({answer}); {LATER}"
        )),
        Some(number) if number.starts_with('5') => {
            io::Error::other(format!("the store has failed ({answer}); {LATER}"))
        }
        _ => io::Error::other(format!(
            "the store refuses the request ({answer}); check the address and the settings of the \
             store"
        )),
    })
}
