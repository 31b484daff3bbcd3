//! Replaces `go` in builds without the `import-go` feature.

use super::Input;
use crate::{ImportError, Imported};
use runi_model::error::MissingFeature;

pub(super) fn import(_: &Input<'_>) -> Result<Imported, ImportError> {
    Err(MissingFeature::new("import-go", "importing Go source files").into())
}
