//! Replaces `go` in builds without the `import-go` feature.

use super::ImportInput;
use crate::{ImportError, ImportedContracts};
use runi_model::error::MissingFeature;

pub(super) fn import(_: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    Err(MissingFeature::new("import-go", "importing Go source files").into())
}
