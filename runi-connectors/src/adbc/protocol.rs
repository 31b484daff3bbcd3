//! The messages between Runi and the host of a driver.
//!
//! A request is a line of JSON. Its response is a sequence of frames: the parts of an Arrow IPC
//! stream, if it has a result, and then its outcome.

use adbc_core::error::Status;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind, Read, Write};
use std::path::PathBuf;

/// Database options, by name.
pub(crate) type DriverOptions = Vec<(String, String)>;

/// It has no `Debug`, because options contain secrets.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Loads the driver with this manifest or library.
    Load(PathBuf),
    Connect(DriverOptions),
    Query(String),
    /// Runs a statement without a result.
    Update(String),
    /// Lets the server compile a statement without running it.
    Compile(String),
    /// Lists the tables of the current catalog.
    ListTables,
    /// Lists the columns and constraints of the tables that match these `like` patterns.
    DescribeTables {
        schema: Option<String>,
        name: String,
    },
}

pub(super) enum Frame {
    Data(Vec<u8>),
    Outcome(Result<(), DriverError>),
}

const DATA: u8 = 1;
const OUTCOME: u8 = 2;

impl Frame {
    pub(super) fn write(&self, output: &mut impl Write) -> io::Result<()> {
        let (tag, payload) = match self {
            Self::Data(bytes) => (DATA, bytes),
            Self::Outcome(outcome) => (OUTCOME, &serde_json::to_vec(outcome)?),
        };

        output.write_all(&[tag])?;
        output.write_all(&(payload.len() as u64).to_le_bytes())?;
        output.write_all(payload)?;
        output.flush()
    }

    pub(super) fn read(input: &mut impl Read) -> io::Result<Self> {
        let mut header = [0; 9];
        input.read_exact(&mut header)?;
        let [tag @ (DATA | OUTCOME), length @ ..] = header else {
            return Err(ErrorKind::InvalidData.into());
        };

        let length = u64::from_le_bytes(length);
        let mut payload = Vec::with_capacity(length.min(64 << 20) as usize);
        if (input.take(length).read_to_end(&mut payload)? as u64) < length {
            return Err(ErrorKind::UnexpectedEof.into());
        }

        Ok(match tag {
            DATA => Self::Data(payload),
            _ => Self::Outcome(serde_json::from_slice(&payload)?),
        })
    }
}

/// An error that a driver has reported.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct DriverError {
    /// It can quote the values of rows.
    pub(crate) message: String,
    /// Empty if the driver reports none.
    pub(crate) sqlstate: String,
    pub(crate) vendor_code: i32,
    pub(crate) is_not_found: bool,
    pub(crate) is_not_implemented: bool,
}

impl From<adbc_core::error::Error> for DriverError {
    fn from(error: adbc_core::error::Error) -> Self {
        let sqlstate = error.sqlstate.iter().map(|code| char::from(*code as u8));
        Self {
            message: error.message,
            sqlstate: sqlstate.filter(char::is_ascii_alphanumeric).collect(),
            vendor_code: error.vendor_code,
            is_not_found: error.status == Status::NotFound,
            is_not_implemented: error.status == Status::NotImplemented,
        }
    }
}

impl From<arrow::error::ArrowError> for DriverError {
    fn from(error: arrow::error::ArrowError) -> Self {
        Self::other(error.to_string())
    }
}

impl From<io::Error> for DriverError {
    fn from(error: io::Error) -> Self {
        Self::other(error.to_string())
    }
}

impl DriverError {
    pub(super) fn other(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            ..Self::default()
        }
    }

    /// The message on one line, without a final full stop.
    pub(crate) fn summary(&self) -> String {
        let words: Vec<&str> = self.message.split_whitespace().collect();
        words.join(" ").trim_end_matches('.').to_owned()
    }
}
