//! Infers contracts from data samples, and reports the confidence of each inference.
//!
//! CSV, Parquet and Arrow are read with the engine's readers; JSON is read line by line. All of
//! them work in batches, so files can have any size. The inferred contract accepts every row that
//! was read. Beyond that, inference is conservative: digits with leading zeros stay strings, a
//! single value of another type makes the whole column a string, small samples yield no
//! constraints, and ranges and personal data are only suggested.

mod detect;
mod guess;
mod json;
mod profile;
mod shape;
mod value;

use crate::error::ImportError;
use crate::import::{ImportFormat, ImportInput, MAX_FIELDS, arrow, select_contracts};
use crate::loss::{ConversionLoss, ImportedContracts};
use crate::names;
use ::arrow::array::{Array, ArrayRef, AsArray};
use ::arrow::util::display::{ArrayFormatter, FormatOptions};
use detect::{CellNormalizer, DetectedFormat};
use profile::ValueProfile;
use runi_formats::open_files;
use runi_io::connector::Connectors;
use runi_io::source::local::list_files;
use runi_io::source::{DecodedBatch, OpenSource, ReadOptions, SourceSpec};
use runi_io::types::from_arrow;
use runi_io::{StorageError, canonical};
use runi_model::contract::{Contract, DriftPolicy, Field, OnFail};
use runi_model::ir::{DataLocation, StorageFormat, ValueNotation};
use runi_model::types::DataType;
use std::path::{Path, PathBuf};

/// The statistics of one column.
#[derive(Debug, Default)]
struct SampledColumn {
    name: String,
    /// The type in the schema of the file, if it has one.
    declared: Option<DataType>,
    profile: ValueProfile,
    /// Rows with a value.
    present: u64,
    /// For JSON, the number of values by type.
    json: json::JsonTypes,
}

/// The statistics of the whole sample.
#[derive(Debug, Default)]
struct SampleStatistics {
    columns: Vec<SampledColumn>,
    rows: u64,
    malformed: u64,
    /// How many files were read after the first.
    other_files: u64,
    /// Whether only part of the files was read.
    is_partial: bool,
    is_json: bool,
    /// The contract from the schema of the file, if it has one.
    declared: Option<Contract>,
    losses: Vec<ConversionLoss>,
    /// Remarks about the file, for the notes of the import.
    remarks: Vec<String>,
}

impl SampleStatistics {
    /// `declared` is the contract from the schema of the source, if it has one.
    fn new(declared: Option<(Contract, Vec<ConversionLoss>)>) -> Self {
        let (declared, losses) = declared.unzip();
        Self {
            declared,
            losses: losses.unwrap_or_default(),
            ..Self::default()
        }
    }
}

/// Reads rows and guesses a contract.
pub(super) fn import(
    format: ImportFormat,
    input: &ImportInput<'_>,
) -> Result<ImportedContracts, ImportError> {
    let Some(path) = input.path else {
        return Err(ImportError::unreadable(
            format.name(),
            "samples are read from files, not from standard input",
            None,
        ));
    };

    let limit = input.options.rows.unwrap_or(u64::MAX);
    let others = &input.options.other_files;
    let full = path
        .canonicalize()
        .map_err(StorageError::io("read", path))?;
    let detected = detect::detect(format, &full, input.options.sheet.as_deref())?;
    let mut sample = match format {
        ImportFormat::Json => json::read(path, others, &detected.location.shape, limit)?,
        _ => read_files(format, &full, others, &detected, limit)?,
    };

    let arguments = detect::arguments(&detected.location);
    sample.remarks.extend(
        (!arguments.is_empty()).then(|| format!("write `{}` in the source", arguments.join(", "))),
    );
    sample.remarks.extend(detected.remarks);

    select_contracts(
        format.name(),
        ImportedContracts {
            arguments,
            ..guess::guess(sample, &contract_name(path), input)
        },
        input.options,
    )
}

/// Reads the latest version of a Delta table, and guesses a contract.
pub(super) fn import_table(
    path: &Path,
    input: &ImportInput<'_>,
    connectors: &Connectors,
) -> Result<ImportedContracts, ImportError> {
    let full = path
        .canonicalize()
        .map_err(StorageError::io("read", path))?;
    let detected = DetectedFormat {
        location: DataLocation::new(full.to_string_lossy(), StorageFormat::Delta),
        columns: None,
        rewrites: Vec::new(),
        remarks: Vec::new(),
    };

    let root = full.parent().unwrap_or(&full);
    let spec = SourceSpec::of("sample", &detected.location, None, root);
    let source = connectors.read(&spec, &ReadOptions::default())?;
    let limit = input.options.rows.unwrap_or(u64::MAX);
    let mut sample = SampleStatistics::new(Some(arrow::from_schema(&source.schema)));
    read_rows(&mut sample, source, &detected, limit)?;

    Ok(guess::guess(sample, &contract_name(&full), input))
}

/// The name of a contract for a file or a directory.
pub(super) fn contract_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.split('.').find(|part| !part.is_empty());
    names::contract_name(stem.unwrap_or("sample"))
}

/// Reads a sample with the readers of the engine. `others` are read in the same way as `full`.
fn read_files(
    format: ImportFormat,
    full: &Path,
    others: &[PathBuf],
    detected: &DetectedFormat,
    limit: u64,
) -> Result<SampleStatistics, ImportError> {
    let has_schema = matches!(
        format,
        ImportFormat::Parquet | ImportFormat::Arrow | ImportFormat::AvroData
    );
    let declared = has_schema
        .then(|| arrow::read_schema(format, full))
        .transpose()?;

    let contract = declared
        .as_ref()
        .map(|(contract, _)| without_rules(contract));
    let columns = contract.as_ref().or(detected.columns.as_ref());
    let open = |file: &Path| {
        let location = DataLocation {
            path: file.to_string_lossy().into_owned(),
            ..detected.location.clone()
        };
        let spec = SourceSpec::of("sample", &location, columns, file.parent().unwrap_or(file));
        open_files(&spec, list_files(&spec)?, &ReadOptions::default())
    };

    let mut sample = SampleStatistics::new(declared);
    read_rows(&mut sample, open(full)?, detected, limit)?;
    for other in others {
        if sample.is_partial {
            break;
        }

        let other = other
            .canonicalize()
            .map_err(StorageError::io("read", other))?;
        read_rows(&mut sample, open(&other)?, detected, limit)?;
        sample.other_files += 1;
    }
    Ok(sample)
}

/// Adds the columns of `source` that the sample lacks. Returns the index of each one in the sample.
fn add_columns(
    sample: &mut SampleStatistics,
    source: &OpenSource,
    format: &StorageFormat,
) -> Result<Vec<usize>, ImportError> {
    let (fields, has_schema) = (source.schema.fields(), sample.declared.is_some());
    let known = sample.columns.len();

    let mut positions = Vec::new();
    for field in fields {
        let mut earlier = sample.columns.iter().take(known);
        let found = earlier.position(|column| column.name == *field.name());
        positions.push(found.unwrap_or(sample.columns.len()));
        if found.is_none() {
            let declared =
                has_schema.then(|| from_arrow(field.data_type()).unwrap_or(DataType::String));
            sample.columns.push(SampledColumn {
                name: field.name().clone(),
                declared,
                ..SampledColumn::default()
            });
        }

        if sample.columns.len() > MAX_FIELDS {
            return Err(ImportError::too_large(
                format.name(),
                format!("the file has more than {MAX_FIELDS} columns"),
            ));
        }
    }

    if sample.columns.is_empty() {
        return Err(ImportError::unreadable(
            format.name(),
            "the file has no columns",
            None,
        ));
    }
    let header: Vec<&str> = fields.iter().map(|field| field.name().as_str()).collect();
    if !has_schema && is_row(&header) {
        let message = "the first line looks like a row, but it must have the names of the \
             columns; add them to the file";
        return Err(ImportError::unreadable(format.name(), message, None));
    }
    Ok(positions)
}

/// Adds the rows of `source` to the sample, until it has `limit` rows.
fn read_rows(
    sample: &mut SampleStatistics,
    source: OpenSource,
    detected: &DetectedFormat,
    limit: u64,
) -> Result<(), ImportError> {
    let location = &detected.location;
    let positions = add_columns(sample, &source, &location.format)?;

    let reader = source.reader;
    'read: while let Some(mut piece) = reader.next()? {
        while let Some(DecodedBatch {
            rows, malformed, ..
        }) = piece.next_batch()?
        {
            sample.malformed += malformed.len() as u64;
            let left = usize::try_from(limit - sample.rows).unwrap_or(usize::MAX);
            let take = rows.len().min(left);
            for (&at, array) in positions.iter().zip(rows.batch.columns()) {
                add_values(
                    &mut sample.columns[at],
                    &array.slice(0, take),
                    detected.rewrites.get(at).copied().flatten(),
                    &location.shape.notation,
                )?;
            }
            limit_memory(&mut sample.columns);
            sample.rows += take as u64;
            if take < rows.len() || sample.rows >= limit {
                sample.is_partial = true;
                break 'read;
            }
        }
    }

    Ok(())
}

/// Whether the names of the columns are values, which could be personal data. Years can be names,
/// but not of the first column.
fn is_row(header: &[&str]) -> bool {
    let is_value = |name: &&str| value::classify(name) != value::ValueKind::Text;
    header.first().is_some_and(is_value) || header.iter().any(|name| value::format(name).is_some())
}

/// Limits the memory of all columns together. The first columns have priority, because keys are
/// usually among them.
fn limit_memory(columns: &mut [SampledColumn]) {
    let mut left = profile::MAX_HASHES;
    for column in columns {
        left = column.profile.limit_hashes(left);
    }
}

/// A contract without rules, which reads only the columns that contracts support.
fn without_rules(contract: &Contract) -> Contract {
    let mut bare = Contract::new("sample");
    bare.fields = contract
        .fields
        .iter()
        .map(|field| Field::new(&field.name, field.ty.clone()))
        .collect();
    bare.drift = DriftPolicy {
        missing: OnFail::Warn,
        extra: OnFail::Warn,
        retyped: OnFail::Warn,
        reordered: OnFail::Warn,
    };
    bare
}

fn add_values(
    column: &mut SampledColumn,
    array: &ArrayRef,
    rewrite: Option<CellNormalizer>,
    notation: &ValueNotation,
) -> Result<(), ImportError> {
    column.present += (array.len() - array.logical_null_count()) as u64;
    let has_no_profile = matches!(
        column.declared,
        Some(
            DataType::List(_)
                | DataType::Struct(_)
                | DataType::Map(..)
                | DataType::Json
                | DataType::Binary
                | DataType::Null
        )
    );
    if has_no_profile {
        return Ok(());
    }

    if let Some(texts) = array.as_string_view_opt() {
        texts.iter().flatten().for_each(|text| {
            column.profile.add(
                rewrite
                    .and_then(|rewrite| rewrite(notation, text))
                    .as_deref()
                    .unwrap_or(text),
            )
        });
        return Ok(());
    }

    let options = FormatOptions::default();
    let values = ArrayFormatter::try_new(array.as_ref(), &options)
        .map_err(StorageError::context("reading a sample"))?;
    let mut text = String::new();
    for row in 0..array.len() {
        if array.is_valid(row) {
            text.clear();
            if values.value(row).write(&mut text).is_err() {
                // A date or time that is out of range is counted by its number.
                text = canonical::text(array, row)?.unwrap_or_default();
            }
            column.profile.add(&text);
        }
    }
    Ok(())
}
