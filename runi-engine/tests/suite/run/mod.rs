//! Checks, builds and runs whole workspaces through the public interface.

mod alerts;
mod bad_input;
mod batches;
mod bounds;
mod chains;
mod checkpoints;
mod copies;
mod cursors;
mod datasets;
mod deletion_vectors;
mod digests;
mod distributed;
mod erasures;
mod faults;
mod floats;
mod freshness;
#[cfg(unix)]
mod graphs;
mod histories;
mod incremental_sinks;
mod increments;
mod json_values;
mod keys;
mod labels;
mod materialize;
mod outputs;
mod partitions;
mod profiles;
mod pushdown;
mod references;
mod restatements;
mod row_counts;
mod runner;
mod selection;
mod since;
#[cfg(unix)]
mod slices;
mod source_races;
mod source_scope;
mod spans;
pub(crate) mod support;
mod text_formats;
mod tombstones;
mod validation;
mod values;
mod windows;
mod zones;
