//! Type-checks, analyzes and executes SQL with [DataFusion](https://datafusion.apache.org/).
//!
//! The compiler uses [`DataFusionEngine`] through the [`SqlEngine`](runi_model::sql::SqlEngine)
//! trait, so it does not depend on DataFusion itself. At run time, [`CompiledExpr`] evaluates an
//! expression on a batch, and [`QuerySession`] executes a `select`.
//!
//! # Example
//!
//! ```
//! use runi_model::schema::{Column, Schema};
//! use runi_model::sql::SqlEngine;
//! use runi_model::types::DataType;
//! use runi_sql::DataFusionEngine;
//!
//! let quantity = Column { name: "quantity".to_owned(), ty: DataType::Int64, nullable: false };
//! let input = Schema { columns: vec![quantity] };
//! let engine = DataFusionEngine::shared();
//!
//! let condition = engine.expr("quantity > 0", &input, &Vec::new()).unwrap();
//! assert_eq!(condition.ty, DataType::Boolean);
//! assert!(engine.expr("price > 0", &input, &Vec::new()).is_err());
//! ```
//!
//! # Modules
//!
//! | Module | Responsibility |
//! |---|---|
//! | `parser` | Parses SQL, binds parameters, resolves names, and expands macros and syntax that DataFusion lacks |
//! | `check` | Checks types and reports errors with their spans |
//! | `analysis` | Derives nullability, fallibility, lineage, outlines and canonical forms |
//! | `rewrite` | Corrects logical plans that DataFusion would reject or evaluate incorrectly |
//! | `functions` | Scalar functions, their memory limits, and the function registry |
//! | `aggregates` | Corrected aggregate and window functions |
//! | `execution` | Sessions, physical operators, memory pools and spilling |
//! | [`plugin`] | Functions that plugins provide |
//! | [`resolved`] | Typed trees without DataFusion's types, for translators |

mod aggregates;
mod analysis;
mod check;
mod compact;
mod engine;
mod error;
mod execution;
mod failure_site;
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
pub use execution::evaluate::{CompiledExpr, EvaluationContext, RunClock};
pub use execution::session::{QuerySession, SessionOptions};
pub use execution::sink_queries::DataFusionSinkQueries;
pub use execution::views::{UnboundView, ViewScan, fallible_columns, scan_predicates};
pub use failure_site::FailureSite;
pub use functions::bounded::TooLarge;
pub use functions::size_limits::SizeLimits;
pub use functions::temporal_input::to_iso_timestamp;
pub use parser::grammar;
pub use rewrite::small_groups::suppress_small_groups;
