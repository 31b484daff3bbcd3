//! All tests of the crate are in one binary, because each test binary links the whole engine.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod connector;
mod mask_encrypt;
mod mask_known;
mod non_interference;
mod probe;
mod quarantine_rows;
mod rules_formats;
mod rules_oracle;
mod rules_sets;
mod rules_support;
mod run;
mod sink;
mod sql_canonical;
mod sql_expr;
mod sql_failures;
mod sql_logic;
mod sql_query;
mod sql_results;
mod sql_session;
mod sql_spills;
mod sql_windows;
mod steps_model;
mod streams;
