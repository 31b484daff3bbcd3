//! Checks, builds and runs whole workspaces through the public interface.

mod alerts;
mod batches;
mod bounds;
mod faults;
#[cfg(unix)]
mod graphs;
mod keys;
mod needed_rows;
mod outputs;
mod references;
mod row_counts;
mod runner;
mod selection;
#[cfg(unix)]
mod slices;
mod spans;
pub(crate) mod support;
mod values;
mod windows;
