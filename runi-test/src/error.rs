//! Errors that prevent a test from being evaluated.

use crate::capture::CaptureError;
use crate::golden::GoldenProblem;
use crate::report::TestOutcome;
use crate::synthetic;
use crate::table::TableError;
use arrow::error::ArrowError;
use runi_engine::EngineError;
use runi_io::StorageError;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::goldens::{REPEATED_KEY, UNREADABLE};
use runi_model::diagnostics::names::UNKNOWN_COLUMN;

/// Why a test could not be prepared, run or compared. A test that runs and produces the wrong rows
/// is not an error, but [`TestOutcome::Failed`].
#[derive(Debug, thiserror::Error)]
pub enum TestError {
    #[error("the step has errors with these columns and arguments: {errors}")]
    InvalidStep { errors: String },
    #[error("unknown contract `{contract}`")]
    UnknownContract { contract: String },
    #[error("the example has no rows for `{parameter}`: add them under `Given {parameter}`")]
    MissingTable { parameter: String },
    #[error("the step has no table parameter `{name}`; it has {known}")]
    UnknownTableParameter { name: String, known: String },
    #[error("set the column parameter `{name}`: `Examples: {title} with {name}=…`")]
    MissingColumnParameter { name: String, title: String },
    #[error("there is more than one sink: write `Then <sink>` above each table")]
    AmbiguousSink,
    #[error("unknown sink `{name}`; the sinks are {sinks}")]
    UnknownExampleSink { name: String, sinks: String },
    #[error("contract `{contract}` has no field `{unknown}`")]
    UnknownField { contract: String, unknown: String },
    #[error(
        "the example omits `{field}` of `{contract}`, but {found}: add the column to its table"
    )]
    TooFewValues {
        field: String,
        contract: String,
        found: String,
    },
    #[error("{}: `{sink}` has several rows with the key {cells}; correct the scenario or `key=`", REPEATED_KEY.id)]
    DuplicateKey { sink: String, cells: String },
    #[error("{}: {error}; remove the file or choose another `output=`, and run \
         `runi test --update`", UNREADABLE.id)]
    UnreadableGolden { error: TableError },
    #[error(
        "`{path}`: the input of a golden must be a .csv, .tsv, .jsonl, .parquet or .arrow file"
    )]
    UnsupportedInput { path: String },
    #[error("unknown sink `{sink}`")]
    UnknownGoldenSink { sink: String },
    #[error("{}: unknown column `{name}` in `{sink}`; its columns are {columns}", UNKNOWN_COLUMN.id)]
    UnknownColumn {
        name: String,
        sink: String,
        columns: String,
    },
    #[error("the golden compares no column; change `columns=` or `ignore=`")]
    NoComparedColumns,
    #[error(
        "it reads the real rows of `{name}`, and counts would leak their sensitive values; \
         give it a file of its own"
    )]
    SensitiveInput { name: String },
    #[error("the source `{name}` has no contract")]
    SourceWithoutContract { name: String },
    #[error("{code}: `{path}:{line}`: {message}; `runi synth` shows the details")]
    UnsatisfiableContract {
        code: String,
        path: String,
        line: usize,
        message: String,
    },
    #[error("{code}: {0}", code = UNREADABLE.id)]
    InvalidGolden(TableError),
    #[error("{0}")]
    InvalidInitialRows(GoldenProblem),
    #[error("{}: {}", .0.code, .0.message)]
    SyntheticContract(Box<Diagnostic>),
    #[error("{code}: {0}", code = .0.code())]
    SyntheticEngine(EngineError),
    #[error("{0} ({help})", help = synthetic::HELP)]
    SyntheticRun(CaptureError),
    /// An I/O error while running a mutant. It must not count as catching the mutant.
    #[error("{0}")]
    MutantIo(String),
    #[error(transparent)]
    Capture(#[from] CaptureError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Arrow(#[from] ArrowError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl From<TestError> for TestOutcome {
    fn from(error: TestError) -> Self {
        Self::Broken {
            message: error.to_string(),
        }
    }
}
