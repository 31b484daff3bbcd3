//! Tests of comparisons with the DataFusion engine: contracts, features, and the impact of changes.

mod accepted;
mod arguments;
mod context;
mod contracts;
mod drift;
mod environments;
mod features;
mod goldens;
mod impact;
mod inferred;
mod outputs;
mod references;
mod rewrites;
mod stored_state;
mod support;
