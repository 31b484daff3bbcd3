//! Checks, builds and runs whole workspaces through the public interface.

mod alerts;
mod bad_input;
mod batches;
mod bounds;
mod checkpoints;
mod deletion_vectors;
mod faults;
#[cfg(unix)]
mod graphs;
mod incremental_sinks;
mod json_values;
mod keys;
mod needed_rows;
mod outputs;
mod partitions;
mod references;
mod row_counts;
mod runner;
mod selection;
mod since;
#[cfg(unix)]
mod slices;
mod spans;
pub(crate) mod support;
mod text_formats;
mod values;
mod windows;
