//! The built-in connectors.

use crate::delta::connector::DeltaConnector;
use crate::local::Local;
use crate::object::Objects;
use runi_io::connector::Connectors;

/// The connectors that need no connection settings: files and Delta tables, on the local disk and
/// in object stores.
#[must_use]
pub fn file_connectors() -> Connectors {
    Connectors::default()
        .with(Local.into())
        .with(Objects.into())
        .with(DeltaConnector.into())
}
