//! Runs the pipelines of a workspace inside another Rust program.
//!
//! A [`Project`] is a workspace on disk or in memory. [`Project::compile`] checks it and returns a
//! [`Job`], which runs on the same engine as `runi run`: with the same connectors, checkpoints,
//! retries, two-phase commit and run log. Either one can continue where the other has stopped.
//!
//! `runi compile --emit rust` generates a crate that uses this API.
//!
//! # Example
//!
//! ```no_run
//! use runi_embed::{Project, RunRequest, RunnerEvent};
//!
//! let job = Project::open("orders")?
//!     .environment("prod")
//!     .compile(&["+daily-revenue".to_owned()])?;
//!
//! let summary = job.run(&RunRequest::default(), |event| {
//!     if let RunnerEvent::Finished { outcome, .. } = event {
//!         println!("{}: {:?}", outcome.record.slug, outcome.record.status);
//!     }
//! })?;
//! println!("{} ran, {} were fresh", summary.runs.len(), summary.fresh.len());
//! # Ok::<(), runi_embed::Error>(())
//! ```
//!
//! All methods block, and run the work on threads of their own. From async code, call them with
//! `spawn_blocking`. The library prints nothing and installs no signal handlers; see
//! [`Job::interrupt_flag`].
//!
//! # Cargo features
//!
//! `kafka`, `kafka-tls`, `mysql`, `sqlite`, `wasm` and `xlsx` add the same connectors and formats as
//! in the CLI. None of them is enabled by default.

mod context;
mod error;
mod exit;
mod job;
pub mod limits;
mod notices;
mod project;

pub use context::{HostContext, output_redirect};
pub use error::Error;
pub use exit::Exit;
pub use job::{Job, RunRequest};
pub use notices::{NoticeMessage, RunCommand, describe_gaps, describe_notice};
pub use project::Project;

pub use runi_engine::run::RunOutcome;
pub use runi_engine::runner::{RunnerEvent, RunnerSummary};
pub use runi_io::ErrorCategory;
pub use runi_io::commit::RecoveredCommits;
pub use runi_io::dataset::Resolution;
pub use runi_model::interval::Interval;
pub use runi_model::record::{RunRecord, RunStatus};
