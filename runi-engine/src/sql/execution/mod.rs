//! Runs expressions and `select`s: sessions, physical operators, and their memory.

pub(super) mod compact_inputs;
pub(super) mod evaluate;
pub(super) mod guarded_plan;
pub(super) mod joins;
pub(super) mod lazy_columns;
pub(super) mod loaded_input;
mod node_rule;
pub(super) mod offsets;
pub(super) mod pool;
pub(super) mod session;
pub(super) mod spills;
pub(super) mod unsorted_input;
pub(super) mod wrapped;
