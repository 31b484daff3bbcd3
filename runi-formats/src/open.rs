//! Selects the reader for the format of a source.

use crate::sheet;
use crate::text::open_decompressed;
use runi_io::StorageError;
use runi_io::source::{DataFile, OpenSource, ReadOptions, SourceSpec};
use runi_model::ir::StorageFormat;

/// Opens files in the format of the source: reads their start and compares their columns with the
/// contract. With `since=last`, it leaves out the files that an earlier run has read. With a
/// [snapshot](SourceSpec::snapshot), it opens exactly the files of that.
///
/// # Errors
/// When there are no files, a file has another format or differs from the snapshot, or the contract
/// does not allow its drift.
pub fn open_files(
    spec: &SourceSpec<'_>,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    if files.is_empty() {
        return Err(StorageError::NoInput {
            source_name: spec.name.to_owned(),
            pattern: spec.location.path.clone(),
            nearest: None,
        });
    }

    let files = match (spec.snapshot, spec.read_before) {
        (Some(snapshot), _) => snapshot.select(spec.name, files)?,
        (None, Some(before)) => {
            before.new_files(spec, files, &|file| open_decompressed(spec.name, file))?
        }
        (None, None) => files,
    };
    // An executor needs the same kind of reader as the driver, even if that has pruned all files.
    let is_empty = files.is_empty() && spec.snapshot.is_none();
    if let Some(contract) = spec.contract.filter(|_| is_empty) {
        return Ok(OpenSource::empty(contract));
    }

    let files = if spec.location.is_shaped() {
        files
            .into_iter()
            .map(|file| file.with_shape(spec))
            .collect()
    } else {
        files
    };

    open_format(spec, files.clone(), options)
        .map_err(|error| spec.attribute_to_change(error, &files))
}

fn open_format(
    spec: &SourceSpec<'_>,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    match &spec.location.format {
        StorageFormat::FixedWidth(format) => crate::fixed_width::open(spec, format, files, options),
        StorageFormat::Spreadsheet(format) => sheet::open(spec, format, files, options),
        StorageFormat::Csv(format) => crate::csv::read::open(spec, format, files, options),
        StorageFormat::Json { .. } => crate::json::read::open(spec, files, options),
        StorageFormat::Parquet { .. } => crate::parquet::read::open(spec, files, options),
        StorageFormat::Arrow => crate::ipc::read::open(spec, files, options),
        StorageFormat::Avro => crate::avro::open(spec, files, options),
        StorageFormat::Plugin(used) => crate::plugin::read::open_files(spec, used, files, options),
        _ => Err(StorageError::Other {
            context: format!("cannot open source `{}`", spec.name),
            message: "a table is not a file".to_owned(),
        }),
    }
}
