//! Finds the message of a library error, and failures of the environment among its causes.
//!
//! The latter looks only at types. A message can quote data, so it must not decide the exit code.

use crate::sealed::SpillError;
use arrow::error::ArrowError;
use parquet::errors::ParquetError;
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

/// The message of `error`, without the labels that Arrow and Parquet put before it, such as
/// `Invalid argument error:` or `External:`.
#[must_use]
pub fn library_message(error: &(dyn Error + 'static)) -> String {
    if let Some(error) = error.downcast_ref::<ArrowError>() {
        return arrow_message(error);
    }

    match error.downcast_ref::<ParquetError>() {
        Some(ParquetError::External(source)) => library_message(&**source),
        Some(
            ParquetError::General(message)
            | ParquetError::EOF(message)
            | ParquetError::ArrowError(message),
        ) => message.clone(),
        Some(ParquetError::NYI(feature)) => format!("not supported: {feature}"),
        _ => {
            // The error of another library may quote one of these.
            let text = error.to_string();
            match error.source() {
                Some(cause) => text.replacen(&cause.to_string(), &library_message(cause), 1),
                None => text,
            }
        }
    }
}

fn arrow_message(error: &ArrowError) -> String {
    match error {
        ArrowError::ExternalError(source) => library_message(&**source),
        ArrowError::AvroError(message)
        | ArrowError::CastError(message)
        | ArrowError::CDataInterface(message)
        | ArrowError::ComputeError(message)
        | ArrowError::CsvError(message)
        | ArrowError::InvalidArgumentError(message)
        | ArrowError::IoError(message, _)
        | ArrowError::IpcError(message)
        | ArrowError::JsonError(message)
        | ArrowError::MemoryError(message)
        | ArrowError::ParseError(message)
        | ArrowError::SchemaError(message) => message.clone(),
        // Arrow only keeps the text of a Parquet error.
        ArrowError::ParquetError(text) => ["Parquet error: ", "External: ", "EOF: ", "Arrow: "]
            .into_iter()
            .find_map(|label| text.strip_prefix(label))
            .unwrap_or(text)
            .to_owned(),
        ArrowError::NotYetImplemented(feature) => format!("not supported: {feature}"),
        // Here, the label says what is wrong.
        _ => error.to_string(),
    }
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
    fn messages_have_no_labels_of_libraries() {
        let invalid = || ArrowError::InvalidArgumentError("why".to_owned());
        for error in [
            invalid(),
            ArrowError::ExternalError(Box::new(ParquetError::from(invalid()))),
            ParquetError::General("why".to_owned()).into(),
            io::Error::other("why").into(),
        ] {
            let error = StorageError::context("cannot read")(error);
            assert_eq!(error.to_string(), "cannot read: why");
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
