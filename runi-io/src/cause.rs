//! Finds failures of the environment among the causes of a library error.
//!
//! This looks only at types. A message can quote data, so it must not decide the exit code.

use crate::sealed::SpillError;
use std::error::Error;
use std::io::{self, ErrorKind};

/// Marks an [`io::Error`] as the failure of a remote service, whatever its kind.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ServiceFailure(pub String);

/// The failure of the operating system or of a service that caused `error`, if any.
#[must_use]
pub fn system_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        next = match error.downcast_ref::<io::Error>() {
            Some(error) if is_system_error(error) => return Some(error),
            // The `source` of an I/O error skips the error that it wraps.
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        };
    }
    None
}

fn is_system_error(error: &io::Error) -> bool {
    if error
        .get_ref()
        .is_some_and(|inner| inner.is::<ServiceFailure>() || inner.is::<SpillError>())
    {
        return true;
    }

    match error.kind() {
        // A corrupt file causes these, for example through a wrong offset.
        ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof => false,
        // Decoders also use these for corrupt input.
        ErrorKind::Other
        | ErrorKind::OutOfMemory
        | ErrorKind::Unsupported
        | ErrorKind::WriteZero => error.raw_os_error().is_some(),
        // Wrappers that add a path keep the kind, but not the error number.
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ErrorCategory, StorageError};
    use arrow::error::ArrowError;

    fn category(error: impl Into<ArrowError>) -> ErrorCategory {
        let error: ArrowError = error.into();
        StorageError::context("cannot read")(error).category()
    }

    #[test]
    fn system_errors_are_found_inside_of_library_errors() {
        for error in [
            io::Error::from_raw_os_error(2),
            io::Error::new(ErrorKind::StorageFull, "at some path"),
            io::Error::other(io::Error::from_raw_os_error(2)),
            io::Error::other(ServiceFailure("throttled".to_owned())),
        ] {
            assert_eq!(category(error), ErrorCategory::Environment);
        }
    }

    #[test]
    fn messages_do_not_decide_the_category() {
        let text = "x (os error 2)";
        for error in [
            ArrowError::ParseError(text.to_owned()),
            io::Error::other(text).into(),
            io::Error::new(ErrorKind::InvalidData, text).into(),
        ] {
            assert_eq!(category(error), ErrorCategory::Data);
        }
    }
}
