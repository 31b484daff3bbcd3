//! Tests of comparisons with the DataFusion engine: contracts, features, and the impact of changes.

mod accepted;
mod batches;
mod context;
mod contracts;
mod drift;
mod environments;
mod features;
mod goldens;
mod impact;
mod outputs;
mod references;
mod rewrites;
mod support;
