//! Checks and runs SQL with DataFusion.
//!
//! ```text
//! parser      Parses SQL, binds its parameters, and writes it in the form that DataFusion reads correctly.
//! check       Type checks, with errors at their exact place.
//! analysis    What is known about expressions and plans: nulls, failures, lineage, and normal forms.
//! rewrite     Changes logical plans that DataFusion would reject, or answer wrongly.
//! functions   Scalar functions, their memory limits, and the list of all functions.
//! aggregates  Aggregates and moving windows without wrong results.
//! execution   Runs expressions and `select`s: sessions, physical operators, and their memory.
//! resolved    SQL as plain trees with types, for translators.
//! ```

mod aggregates;
mod analysis;
mod check;
mod compact;
mod engine;
mod error;
mod execution;
mod forward;
mod functions;
mod messages;
mod parser;
mod planner;
pub mod plugin;
pub mod resolved;
mod rewrite;

pub use check::assertion::eval_assertion;
pub use check::trial::TRIAL;
pub use compact::compact;
pub use engine::DataFusionEngine;
pub use error::QueryError;
pub use execution::evaluate::{CompiledExpr, Evaluation, RunClock};
pub use execution::loaded_input::LoadedInput;
pub use execution::session::{QuerySession, SessionOptions};
pub use execution::sink_queries::DataFusionSinkQueries;
pub use execution::wrapped::Wrapped;
pub use functions::bounded::TooLarge;
pub use functions::size_limits::SizeLimits;
pub use rewrite::small_groups::leave_out;
