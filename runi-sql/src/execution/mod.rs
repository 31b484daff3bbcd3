//! Runs expressions and `select`s: sessions, physical operators, and their memory.

mod aggregate_limits;
mod compact_inputs;
mod distinct;
mod distributed;
mod dynamic_filters;
pub(crate) mod evaluate;
mod guarded_plan;
mod handover;
mod join_order;
mod joins;
mod lazy_columns;
pub(crate) mod located;
mod node_rule;
mod offsets;
mod pool;
pub(crate) mod recursion;
mod scan_hints;
pub(crate) mod session;
pub(crate) mod sink_queries;
mod spilling_join;
mod spills;
mod top_k;
mod unsorted_input;
pub(crate) mod views;
mod windows;
mod wrapped;
