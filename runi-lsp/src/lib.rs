//! The language server: translates between the [Language Server Protocol] and [`runi_lang::ide`].
//!
//! One thread handles all messages in order. Full checks, previews and tests run in the background
//! and send their results to it. This crate never runs a pipeline itself: the [`LspHost`] does, and
//! only at the user's request.
//!
//! [Language Server Protocol]: https://microsoft.github.io/language-server-protocol/specifications/lsp/3.17/specification/
//!
//! # Example
//!
//! Serve an editor over standard input and output:
//!
//! ```no_run
//! use std::io;
//! use std::process::ExitCode;
//!
//! fn run(host: runi_lsp::LspHost) -> io::Result<ExitCode> {
//!     let was_shut_down = runi_lsp::serve(io::stdin(), io::stdout(), host)?;
//!     Ok(if was_shut_down { ExitCode::SUCCESS } else { ExitCode::FAILURE })
//! }
//! ```
//!
//! # Modules
//!
//! ```text
//! transport   reads JSON-RPC messages, and recovers from malformed ones
//! server      the main loop and the session lifecycle
//! documents   opened, changed and closed files
//! project     one workspace, and the diagnostics published for it
//! requests    hover, completion, definitions, references and symbols
//! edits       code actions, rename and formatting
//! commands    code lenses, previews and tests
//! lines       offsets as lines and UTF-16 columns
//! ```

mod commands;
mod documents;
mod edits;
mod lines;
mod project;
mod requests;
mod server;
mod transport;

pub use server::serve;

use runi_lang::ide::{AnalysisSettings, SqlFunctionExamples};
use runi_lang::workspace::FileTree;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

/// The services that the embedding binary provides to the server.
#[derive(Clone)]
pub struct LspHost {
    pub settings: AnalysisSettings,
    pub functions: fn() -> SqlFunctionExamples,
    /// Returns the current Unix time in seconds.
    pub now: fn() -> i64,
    /// Runs a preview or tests, on a thread of its own.
    pub run: Arc<dyn Fn(&EditorJob) -> EditorJobOutcome + Send + Sync>,
    /// The size of the stack of each thread that checks or runs SQL, in bytes.
    pub stack_size: usize,
}

/// A preview or test run that the user requested.
#[derive(Debug)]
pub struct EditorJob {
    pub root: PathBuf,
    /// The workspace, including unsaved buffers.
    pub files: Arc<dyn FileTree>,
    pub task: EditorTask,
}

#[derive(Debug)]
pub enum EditorTask {
    /// Shows the rows of `SCENARIO.STEP`.
    Preview { step: String },
    /// Runs the tests that begin in these lines of a feature file. The first line is 1.
    Test {
        path: String,
        lines: RangeInclusive<usize>,
    },
}

#[derive(Debug)]
pub struct EditorJobOutcome {
    /// Plain text for the user.
    pub text: String,
    pub ok: bool,
}
