//! Parsers for argument values that several commands share.

/// An invalid argument value. Clap adds the flag and the value to the message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArgValueError {
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("expected one of {}", .0.join(", "))]
    UnknownChoice(Vec<&'static str>),
    #[error("did you mean `{0}`?")]
    Misspelled(String),
}

/// Splits `NAME=VALUE` at the first `=`.
pub(crate) fn key_value(text: &str) -> Result<(String, String), ArgValueError> {
    let (name, value) = text
        .split_once('=')
        .ok_or(ArgValueError::Expected("NAME=VALUE"))?;
    Ok((name.to_owned(), value.to_owned()))
}
