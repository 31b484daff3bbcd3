//! Explains object store errors, whose HTTP status the library only exposes as text.

use super::transport::HasNextPage;
use object_store::client::HttpError;
use runi_io::{RETRY_HINT, ServiceFailure};
use runi_model::error::with_causes;
use std::error::Error;
use std::io::{self, ErrorKind};

const LOGIN: &str = "check that its credentials, such as `AWS_ACCESS_KEY_ID`, have not expired \
     and permit this, and run again";

pub(super) fn to_io_error(error: object_store::Error) -> io::Error {
    let text = with_causes(&error);
    let explained = failed_request(&text).unwrap_or_else(|| io::Error::other(text));
    let message = explained.to_string();
    match error {
        object_store::Error::NotFound { .. } => io::Error::new(ErrorKind::NotFound, message),
        object_store::Error::AlreadyExists { .. } => {
            io::Error::new(ErrorKind::AlreadyExists, message)
        }
        _ => io::Error::new(explained.kind(), ServiceFailure(message)),
    }
}

/// Whether a request has failed without a response.
pub(super) fn is_unreachable(error: &object_store::Error) -> bool {
    std::iter::successors(error.source(), |&cause| cause.source())
        .any(|cause| cause.is::<HttpError>())
}

/// Explains why a client cannot be built. The library quotes the settings that it rejects, which
/// may be secrets in any escaped form, so its message only selects a fixed text.
pub(super) fn invalid_settings(error: &object_store::Error) -> &'static str {
    const REASONS: [(&str, &str); 9] = [
        ("Missing AccessKeyId", "`AWS_ACCESS_KEY_ID` is not set"),
        (
            "Missing SecretAccessKey",
            "`AWS_SECRET_ACCESS_KEY` is not set",
        ),
        (
            "Account must be specified",
            "`AZURE_STORAGE_ACCOUNT_NAME` is not set",
        ),
        ("SAS", "the shared access signature is not valid"),
        (
            "Invalid encryption",
            "the settings for server-side encryption are not valid",
        ),
        (
            "as boolean",
            "a setting of the store must be `true` or `false`",
        ),
        (
            "URL did not match",
            "the address does not name a bucket or a container",
        ),
        (
            "Unable to open service account file",
            "the credentials file cannot be opened; `GOOGLE_SERVICE_ACCOUNT` and \
             `GOOGLE_APPLICATION_CREDENTIALS` take a path, and `GOOGLE_SERVICE_ACCOUNT_KEY` takes \
             the content",
        ),
        (
            "Generic GCS error",
            "the `GOOGLE_` settings are not valid; set one service account key, as a JSON object \
             with a PEM `private_key`",
        ),
    ];

    let text = with_causes(error);
    REASONS
        .into_iter()
        .find(|(pattern, _)| text.contains(pattern))
        .map_or(
            "a setting of the store is not valid; check `[env.NAME.stores]`, and the variables \
             that begin with `AWS_`, `GOOGLE_` or `AZURE_`",
            |(_, reason)| reason,
        )
}

/// Turns the message of a failed request into an actionable error. Of a response body, which may
/// echo credentials, only the code and the first line of the message are kept.
pub(crate) fn failed_request(text: &str) -> Option<io::Error> {
    // The library quotes the path, which is the token itself if the two were confused.
    if text.contains("Failed to read") && text.contains(" token file ") {
        return Some(io::Error::new(
            ErrorKind::PermissionDenied,
            "the token file cannot be read; a setting that ends in `_TOKEN_FILE` takes a path",
        ));
    }

    if text.contains(&HasNextPage.to_string()) {
        return Some(io::Error::new(ErrorKind::InvalidData, HasNextPage));
    }

    let between = |start: &str, end: &str| Some(text.split_once(start)?.1.split_once(end)?.0);
    let (_, request) = text.split_once("Error performing ")?;
    if request.contains("URL scheme is not allowed") {
        return Some(io::Error::new(
            ErrorKind::InvalidInput,
            "the address of the store is not encrypted; use `https://`, or set \
             `AWS_ALLOW_HTTP=true`",
        ));
    }

    // S3 can report an error in the body of a successful response.
    let status = if request.contains("Server returned error response") {
        Some("200 OK")
    } else {
        between("status code: ", ":")
    };
    let Some(status) = status else {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_bodies_are_filtered() {
        for response in ["non-2xx status code: 404 Not Found", "error response"] {
            let source = format!(
                "Error performing PUT http://store/b/a in 1ms - Server returned {response}: \
                 <Error><Code>NoSuchBucket</Code><Token>hunter2</Token></Error>"
            );
            let error = to_io_error(object_store::Error::NotFound {
                path: "a".to_owned(),
                source: source.into(),
            });

            let message = error.to_string();
            assert_eq!(error.kind(), ErrorKind::NotFound);
            assert!(message.contains("NoSuchBucket"), "{message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}
