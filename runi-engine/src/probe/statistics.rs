//! Evaluates probe queries from Parquet footers, without reading rows.
//!
//! Null counts are exact. If the minimum and the maximum fit a range or an integer type, all values
//! do. Otherwise the number of invalid values is unknown, and the rows must be scanned.

use crate::error::EngineError;
use crate::rules::ContractRules;
use arrow::array::{Array, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{Field as ArrowField, Schema, SchemaRef};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use runi_formats::parquet::{column_statistics, read_footers};
use runi_io::connector::Connectors;
use runi_io::hive;
use runi_io::source::SourceSpec;
use runi_io::types::to_arrow;
use runi_model::contract::{Contract, Field, FieldRules, OnFail};
use runi_model::ir::RowEncoding;
use runi_model::probe::{ProbeMethod, ProbeQuery, ProbeResult, ProbeTarget};
use runi_model::types::DataType as LangType;
use std::sync::Arc;

/// The footers of all files of a source.
pub(super) struct ParquetFooters {
    files: Vec<ArrowReaderMetadata>,
    rows: u64,
    /// Whether columns may be missing in the files because a Delta table is partitioned by them.
    may_be_partitioned: bool,
}

impl ParquetFooters {
    /// Reads the footers. Returns `None` for formats that have none.
    pub(super) fn open(
        connectors: &Connectors,
        probe: &ProbeTarget<'_>,
    ) -> Result<Option<Self>, EngineError> {
        let Some(files) = footers(
            connectors,
            &SourceSpec::of(probe.name, probe.location, None, probe.root),
        )?
        else {
            return Ok(None);
        };
        let rows = files
            .iter()
            .flat_map(|file| file.metadata().row_groups())
            .map(|group| group.num_rows().max(0) as u64)
            .sum();
        let may_be_partitioned = probe.location.format.is_versioned();
        Ok(Some(Self {
            files,
            rows,
            may_be_partitioned,
        }))
    }

    /// Evaluates a query. Returns `None` if that requires a scan.
    pub(super) fn evaluate(&self, contract: &Contract, query: &ProbeQuery) -> Option<ProbeResult> {
        let violating = match query {
            ProbeQuery::Nulls { column } => self.nulls(contract, column)?,
            ProbeQuery::NotConvertible { column, ty } => {
                self.all_values_fit(column, ty).then_some(0)?
            }
            ProbeQuery::Broken { rules } => {
                let ranges = rules.iter().all(|rule| rule.rule == "range");
                (ranges
                    && rules
                        .iter()
                        .all(|rule| self.all_in_range(contract, &rule.field)))
                .then_some(0)?
            }
            ProbeQuery::Duplicates { .. } | ProbeQuery::Key { .. } => return None,
        };

        let fails = matches!(query, ProbeQuery::Nulls { column } if required(contract, column) == Some(OnFail::Fail));
        let failing_rows = if fails { violating } else { 0 };
        Some(ProbeResult {
            rows: self.rows,
            violating,
            already_invalid: 0,
            failing: failing_rows,
            method: ProbeMethod::Statistics,
            samples: Vec::new(),
        })
    }

    /// Whether the footers prove that this contract rejects no rows.
    pub(super) fn rejects_nothing(&self, contract: &Contract) -> bool {
        let field_holds = |field: &Field| {
            let FieldRules {
                required,
                unique,
                range,
                length,
                matches,
                format,
                ..
            } = &field.rules;
            unique.is_none()
                && length.is_none()
                && matches.is_none()
                && format.is_none()
                && field.rules.nested.is_empty()
                && !field.ty.has_enum()
                && self.reads_as(field)
                && (required.is_none() || self.nulls(contract, &field.name) == Some(0))
                && (range.is_none() || self.all_in_range(contract, &field.name))
        };

        // Footers do not show whether keys are unique.
        contract.keys.is_empty()
            && contract.rules.is_empty()
            && contract.fields.iter().all(field_holds)
    }

    /// Whether all files have the column with exactly the type of the field, or do not have it.
    /// Then all values can be converted.
    fn reads_as(&self, field: &Field) -> bool {
        let wanted = to_arrow(&field.ty);
        self.files
            .iter()
            .all(|file| match file.schema().field_with_name(&field.name) {
                Ok(found) => {
                    found.data_type() == &wanted
                        || found.data_type().is_string() && wanted.is_string()
                }
                Err(_) => !self.may_be_partitioned,
            })
    }

    /// The exact number of nulls. If a file does not have the column, all of its rows count.
    fn nulls(&self, contract: &Contract, column: &str) -> Option<u64> {
        // The files may contain the column with its old name.
        if contract.renamed.iter().any(|renamed| renamed.to == column) {
            return None;
        }
        let mut nulls = 0;
        for file in &self.files {
            let rows: u64 = file
                .metadata()
                .row_groups()
                .iter()
                .map(|group| group.num_rows().max(0) as u64)
                .sum();
            nulls += match file.schema().field_with_name(column) {
                Ok(_) => column_statistics(file, column)?.nulls,
                Err(_) if self.may_be_partitioned => return None,
                Err(_) => rows,
            };
        }
        Some(nulls)
    }

    /// Whether the footers prove that all values fit an integer type.
    fn all_values_fit(&self, column: &str, ty: &LangType) -> bool {
        let fit = |file: &ArrowReaderMetadata| {
            let extremes = column_statistics(file, column)?.extremes;
            let cast = cast(&extremes, &to_arrow(ty)).ok()?;
            Some(extremes.data_type().is_integer() && cast.null_count() == extremes.null_count())
        };
        ty.is_integer() && self.files.iter().all(|file| fit(file) == Some(true))
    }

    /// Whether the footers prove that all values are in the range of the field.
    fn all_in_range(&self, contract: &Contract, column: &str) -> bool {
        self.files
            .iter()
            .all(|file| is_in_range(file, contract, column) == Some(true))
    }
}

/// The policy for nulls in this column. `None` if it is optional.
fn required(contract: &Contract, column: &str) -> Option<OnFail> {
    contract.null_policy(contract.field(column)?)
}

/// Whether all values of the column are in the range of the field. `None` if this is unknown.
fn is_in_range(file: &ArrowReaderMetadata, contract: &Contract, column: &str) -> Option<bool> {
    let field = contract.field(column)?;
    let statistics = column_statistics(file, column)?;
    let target = to_arrow(&field.ty);
    // If the types differ, the cast may reject individual values, so the rows must be scanned.
    // String statistics are not exact.
    if statistics.extremes.data_type() != &target || target.is_string() {
        return None;
    }
    let mut alone = contract.clone();
    alone.fields.retain(|field| field.name == column);
    alone.keys.clear();
    alone.rules.clear();
    alone.references.clear();
    let schema: SchemaRef = Arc::new(Schema::new(vec![ArrowField::new(column, target, true)]));
    let rules =
        ContractRules::compile(&alone, &schema, &mut |_| Err(EngineError::Interrupted)).ok()?;
    let batch = RecordBatch::try_new(schema, vec![statistics.extremes]).ok()?;
    let verdicts = rules.evaluate(&batch, &[]).ok()?;
    let range = rules.rules().iter().find(|info| info.id == "range")?;
    Some((0..batch.num_rows()).all(|row| !verdicts.is_set(row, range.bit)))
}

/// Reads the Parquet footers of a local source or Delta table. Returns `None` for other formats,
/// remote locations, encrypted files, Hive-partitioned files and tables with deleted rows.
///
/// # Errors
///
/// If there is no file or table, or a file is not valid Parquet.
fn footers(
    connectors: &Connectors,
    spec: &SourceSpec<'_>,
) -> Result<Option<Vec<ArrowReaderMetadata>>, EngineError> {
    // With redirected outputs, the rows may be in other files than the declared ones.
    if spec.location.scheme().is_some()
        || connectors.outputs().is_some()
        || spec.location.encryption_key().is_some()
        || spec.location.is_shaped()
    {
        return Ok(None);
    }
    if spec.location.format.capabilities().encoding != RowEncoding::Parquet {
        return Ok(None);
    }

    let Some(source) = connectors.get(spec.location)?.source() else {
        return Ok(None);
    };
    let Some(files) = source.files(spec)? else {
        return Ok(None);
    };
    if !spec.location.format.is_versioned()
        && files
            .iter()
            .any(|file| hive::values(&file.name).next().is_some())
    {
        return Ok(None);
    }
    Ok(Some(read_footers(spec, &files)?))
}
