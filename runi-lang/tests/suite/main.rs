//! All tests of the crate are in one binary, because each binary links the whole engine.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod attacks;
mod attacks_on_tables;
mod check_errors;
mod check_privacy;
mod check_proofs;
mod chosen_rows;
mod docs;
mod documents;
mod equal_values;
mod incremental;
mod labels_between;
mod masked_again;
mod materialize;
mod overrides;
mod privacy_flows;
mod references;
mod release;
mod revealed_values;
mod support;
mod syntax_format;
mod syntax_legacy;
mod syntax_lower;
mod syntax_properties;
mod syntax_write;
mod workspace_cache;
mod workspace_rules;
