//! Runs expressions and `select`s: sessions, physical operators, and their memory.

mod compact_inputs;
pub(crate) mod evaluate;
mod guarded_plan;
mod joins;
mod lazy_columns;
pub(crate) mod loaded_input;
mod node_rule;
mod offsets;
mod pool;
pub(crate) mod session;
pub(crate) mod sink_queries;
mod spills;
mod unsorted_input;
pub(crate) mod wrapped;
