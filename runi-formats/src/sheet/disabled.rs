//! Replaces the spreadsheet reader in builds without the `xlsx` feature.

mod common;

pub use common::DetectedSheet;
pub(crate) use common::is_error;

use runi_io::StorageError;
use runi_io::source::{DataFile, OpenSource, ReadOptions, SourceSpec};
use runi_model::error::MissingFeature;
use runi_model::ir::SheetOptions;
use std::path::Path;

const MISSING: MissingFeature = MissingFeature::new("xlsx", "spreadsheets");

/// # Errors
/// Always.
pub fn detect_sheet(_: &Path, _: Option<&str>) -> Result<DetectedSheet, StorageError> {
    Err(MISSING.into())
}

pub(crate) fn open(
    _: &SourceSpec<'_>,
    _: &SheetOptions,
    _: Vec<DataFile>,
    _: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    Err(MISSING.into())
}
