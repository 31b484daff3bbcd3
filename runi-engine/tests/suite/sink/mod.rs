//! The sink tests that need DataFusion. The others, and the helpers, are in `runi-connectors`.

mod incremental;
#[allow(dead_code, reason = "the connector tests use the rest")]
#[path = "../../../../runi-connectors/tests/connectors/sink/support.rs"]
pub(crate) mod support;
#[path = "../../../../runi-connectors/tests/connectors/sink/tables.rs"]
pub(crate) mod tables;
