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

pub mod resolved;
pub mod types;

mod aggregates;
mod analysis;
mod check;
mod engine;
mod errors;
mod execution;
mod forward;
mod functions;
mod parser;
mod planner;
mod rewrite;

pub use check::assertion::eval_assertion;
pub use check::trial::TRIAL;
pub use engine::DataFusionEngine;
pub use execution::evaluate::{CompiledExpr, Evaluation, RunClock};
pub(crate) use execution::loaded_input::LoadedInput;
pub use execution::session::{QuerySession, SessionOptions};
pub(crate) use execution::wrapped::Wrapped;
pub(crate) use functions::bounded::TooLarge;
pub(crate) use functions::result_sizes::total_size;
pub(crate) use functions::size_limits::SizeLimits;
pub(crate) use rewrite::small_groups::leave_out;
