//! Finds the columns of seeds and sources.

use super::DbtDialect;
use super::build::{BuiltResource, ResourceBuilder};
use super::external::{ExternalFile, ExternalFormat};
use super::manifest::CatalogColumn;
use super::project::{DbtResource, external_location, plain};
use super::report::{ImportRejection, ProjectLocation};
use super::sql::stored_type;
use super::warehouse::{CONNECTION, qualified_name, same_name};
use crate::ImportError;
use crate::import::{ImportFormat, ImportInput, ImportOptions, import};
use arrow::array::{Array, StringArray};
use arrow::compute::cast;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use chrono::{NaiveDate, NaiveDateTime};
use runi_io::types::to_arrow;
use runi_lang::syntax::write;
use runi_model::contract::{Contract, OnFail};
use runi_model::schema::{Column, Schema};
use runi_model::types::{DataType, TimeUnit};
use runi_sql::to_iso_timestamp;
use std::path::Path;

const MAX_CSV_BYTES: usize = 128 * 1024 * 1024;

/// The header and the rows of a CSV text.
fn read_csv(
    text: &str,
    delimiter: u8,
    location: &ProjectLocation,
) -> Result<Vec<csv::StringRecord>, ImportRejection> {
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .delimiter(delimiter)
        .from_reader(text.as_bytes());
    reader.records().collect::<Result<_, _>>().map_err(|error| {
        let line = error
            .position()
            .and_then(|position| usize::try_from(position.line()).ok())
            .unwrap_or(1);
        ImportRejection::new(
            &location.below(line.saturating_sub(1)),
            "the row has a different number of cells than the header",
        )
    })
}

/// Strips a zero fraction, because dbt treats `2.0` as an integer.
fn strip_zero_fraction(cell: &str) -> &str {
    cell.split_once('.')
        .filter(|(_, fraction)| fraction.bytes().all(|digit| digit == b'0'))
        .map_or(cell, |(whole, _)| whole)
}

/// The first type that fits all cells, in the order in which dbt tries them.
fn infer<'c>(cells: impl Iterator<Item = &'c str> + Clone) -> DataType {
    let all = |fits: fn(&str) -> bool| cells.clone().all(|cell| fits(cell.trim()));
    let are_times = all(|cell| NaiveDateTime::parse_from_str(cell, "%Y-%m-%d %H:%M:%S").is_ok())
        || all(|cell| {
            NaiveDateTime::parse_from_str(cell.trim_end_matches('Z'), "%Y-%m-%dT%H:%M:%S%.f")
                .is_ok()
        });
    if all(|cell| strip_zero_fraction(cell).parse::<i64>().is_ok()) {
        DataType::Int64
    } else if all(|cell| cell.parse::<f64>().is_ok_and(f64::is_finite)) {
        DataType::Float64
    } else if all(|cell| cell.len() == 10 && NaiveDate::parse_from_str(cell, "%Y-%m-%d").is_ok()) {
        DataType::Date
    } else if are_times {
        DataType::Timestamp {
            unit: TimeUnit::Microsecond,
            zone: None,
        }
    } else if all(|cell| cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false")) {
        DataType::Boolean
    } else {
        DataType::String
    }
}

fn csv_line<'c>(cells: impl Iterator<Item = &'c str>) -> String {
    let quoted = |cell: &str| {
        if cell.contains([',', '"', '\n', '\r']) {
            format!("\"{}\"", cell.replace('"', "\"\""))
        } else {
            cell.to_owned()
        }
    };
    cells.map(quoted).collect::<Vec<_>>().join(",") + "\n"
}

/// The columns of a JSON or Parquet file, and the other arguments that a source needs to read it.
fn sample_columns(
    format: ImportFormat,
    name: &str,
    file: &Path,
) -> Result<(Schema, Vec<String>), ImportError> {
    let options = ImportOptions {
        // A Parquet file declares its types.
        rows: (format == ImportFormat::Parquet).then_some(1),
        ..ImportOptions::default()
    };
    let input = ImportInput {
        name,
        bytes: &[],
        path: Some(file),
        options: &options,
    };
    let imported = import(format, &input)?;

    let contract = imported.contracts.first();
    let mut schema = contract.map(Contract::schema).unwrap_or_default();
    for column in &mut schema.columns {
        column.nullable = true;
    }
    Ok((schema, imported.arguments))
}

fn is_null(cell: &str) -> bool {
    cell.trim().is_empty() || cell.trim().eq_ignore_ascii_case("null")
}

/// The cells of a column as the warehouse stores them: it rounds decimals, and accepts more
/// notations than a CSV source does. Fails with the index of the first cell that does not fit.
fn stored_cells(cells: &[&str], ty: &DataType) -> Result<Vec<String>, usize> {
    let prepared: StringArray = cells
        .iter()
        .map(|cell| match ty {
            _ if is_null(cell) => None,
            DataType::Int64 => Some(strip_zero_fraction(cell.trim()).to_owned()),
            DataType::Date | DataType::Timestamp { .. } => {
                let has_zone = matches!(ty, DataType::Timestamp { zone: Some(_), .. });
                to_iso_timestamp(cell, has_zone).or_else(|| Some(cell.trim().to_owned()))
            }
            _ => Some(cell.trim().to_owned()),
        })
        .collect();
    let is_converted = ty.is_numeric()
        || matches!(
            ty,
            DataType::Boolean | DataType::Date | DataType::Timestamp { .. }
        );
    if !is_converted {
        let cells = prepared.iter().map(Option::unwrap_or_default);
        return Ok(cells.map(str::to_owned).collect());
    }

    let values = cast(&prepared, &to_arrow(ty)).map_err(|_| 0_usize)?;
    let formatter = ArrayFormatter::try_new(&values, &FormatOptions::new()).map_err(|_| 0_usize)?;
    let stored = |row: usize| {
        let fits = values.is_valid(row) || prepared.is_null(row);
        fits.then(|| formatter.value(row).to_string()).ok_or(row)
    };
    (0..cells.len()).map(stored).collect()
}

impl ResourceBuilder<'_> {
    pub(super) fn seed(
        &mut self,
        resource: &DbtResource,
    ) -> Result<BuiltResource, ImportRejection> {
        let delimiter = resource.node.text_setting("delimiter");
        let delimiter = delimiter.and_then(|text| text.bytes().next());
        self.csv(
            resource,
            std::slice::from_ref(&resource.location.file),
            delimiter,
        )
    }

    /// Copies CSV files into one, with the names, types and values of the table in the warehouse.
    fn csv(
        &mut self,
        resource: &DbtResource,
        files: &[String],
        delimiter: Option<u8>,
    ) -> Result<BuiltResource, ImportRejection> {
        let (header, rows) = self.csv_records(resource, files, delimiter.unwrap_or(b','))?;

        let is_quoted_empty = |row: &csv::StringRecord| row.iter().any(|cell| cell == "''");
        if self.project.dialect == DbtDialect::DuckDb && rows.iter().any(is_quoted_empty) {
            let reason = "a cell is `''`, which stays two characters; DuckDB may read it as null";
            self.report_change(resource, &resource.location, reason);
        }
        let mut lines = rows.iter().filter_map(|row| Some(row.position()?.line()));
        if header.len() == 1 && files.len() == 1 && lines.next_back() > Some(rows.len() as u64 + 1)
        {
            let reason = "its empty lines are skipped; the warehouse may read them as nulls";
            self.report_change(resource, &resource.location, reason);
        }

        let mut schema = Schema::default();
        let mut columns = Vec::new();
        for (position, name) in header.iter().map(str::trim).enumerate() {
            let cells: Vec<&str> = rows.iter().filter_map(|row| row.get(position)).collect();
            let (name, ty) = self.csv_column(resource, name, &cells);
            if schema.get(&name).is_some() {
                return Err(same_name(resource, &name));
            }

            // DuckDB reads the file itself, and preserves the string `null`.
            let keeps_null_string = self.project.dialect == DbtDialect::DuckDb;
            let text = |cell: &&str| match keeps_null_string || !is_null(cell) {
                true => (*cell).to_owned(),
                false => String::new(),
            };
            columns.push(match ty {
                DataType::String => cells.iter().map(text).collect(),
                _ => stored_cells(&cells, &ty).map_err(|row| {
                    let reason = format!("a value of `{name}` is not a valid `{ty}`");
                    ImportRejection::new(&resource.location.below(row + 1), reason)
                })?,
            });
            schema.columns.push(Column {
                name,
                ty,
                nullable: true,
            });
        }

        let mut csv = csv_line(schema.names());
        for row in 0..rows.len() {
            let cells = columns
                .iter()
                .filter_map(|cells: &Vec<String>| cells.get(row));
            csv += &csv_line(cells.map(String::as_str));
        }
        Ok(BuiltResource {
            csv: Some(csv),
            ..BuiltResource::new(resource, &schema)
        })
    }

    /// The header that the files share, and all their rows.
    fn csv_records(
        &self,
        resource: &DbtResource,
        files: &[String],
        delimiter: u8,
    ) -> Result<(csv::StringRecord, Vec<csv::StringRecord>), ImportRejection> {
        let mut header = None;
        let mut rows = Vec::new();
        for file in files {
            let location = ProjectLocation::new(file, 1);
            let text = self.project.files.text_up_to(file, MAX_CSV_BYTES)?;
            let mut records = read_csv(&text, delimiter, &location)?.into_iter();

            let own_header = records.next();
            if *header.get_or_insert_with(|| own_header.clone()) != own_header {
                let reason = format!("`{file}` has other columns than the first file");
                return Err(ImportRejection::new(&location, reason));
            }
            rows.extend(records);
        }

        let missing = || ImportRejection::new(&resource.location, "its file has no header");
        Ok((header.flatten().ok_or_else(missing)?, rows))
    }

    /// The name and the type of a column: from the catalog, from `column_types`, or inferred.
    fn csv_column(
        &mut self,
        resource: &DbtResource,
        name: &str,
        cells: &[&str],
    ) -> (String, DataType) {
        let dialect = self.project.dialect;
        let mut in_catalog = resource.catalog_columns.iter();
        let in_catalog = in_catalog.find(|column| column.name.eq_ignore_ascii_case(name));

        let configured = resource.node.setting("column_types");
        let mut configured = configured
            .and_then(|types| types.as_object())
            .into_iter()
            .flatten();
        let configured = configured.find(|(column, _)| column.eq_ignore_ascii_case(name));

        let stored_name =
            in_catalog.map_or(name.to_lowercase(), |it| dialect.stored_name(&it.name));
        let declared = in_catalog.map(|column| column.ty.clone());
        if let Some(declared) = declared.or(configured.map(|(_, ty)| plain(ty))) {
            let ty = self.known_type(resource, name, &declared);
            return (stored_name, ty);
        }

        let mut values = cells.iter().copied().filter(|cell| !is_null(cell));
        let ty = infer(values.clone());
        if ty == DataType::String
            && values.all(|cell| chrono::DateTime::parse_from_rfc3339(cell.trim()).is_ok())
        {
            let reason = format!(
                "`{name}` is a string, but dbt may read it as a time; set its `column_types`"
            );
            self.report_change(resource, &resource.location, &reason);
        }
        (stored_name, ty)
    }

    /// Maps a type of the warehouse. An unknown one is reported, and read as text.
    fn known_type(&mut self, resource: &DbtResource, column: &str, name: &str) -> DataType {
        stored_type(name, self.project.dialect).unwrap_or_else(|| {
            let reason = format!("`{column}` is a string, because Runi lacks the type `{name}`");
            self.report_change(resource, &resource.location, &reason);
            DataType::String
        })
    }

    pub(super) fn source(
        &mut self,
        resource: &DbtResource,
    ) -> Result<BuiltResource, ImportRejection> {
        match external_location(&resource.node) {
            Some(location) => self
                .external_source(resource, &location)
                .map_err(|rejection| ImportRejection::new(&resource.location, rejection.reason)),
            None => self.warehouse_source(resource),
        }
    }

    /// A resource that scenarios read from its table in the warehouse.
    pub(super) fn warehouse_source(
        &mut self,
        resource: &DbtResource,
    ) -> Result<BuiltResource, ImportRejection> {
        let columns = self.source_columns(resource)?;
        for column in &columns {
            self.known_type(resource, &column.name, &column.ty);
        }
        let (schema, renames) = self.project.catalog_schema(resource, &columns)?;
        let mut built = BuiltResource::new(resource, &schema);
        built.renames = renames;

        let table = quoted(resource, &qualified_name(resource))?;
        let location = match (self.project.dialect, self.project.duckdb_file(resource)) {
            (_, Some(file)) => {
                built.external_file = Some(self.project.files.absolute(&file));
                let name = file.rsplit('/').next().unwrap_or_default();
                format!(
                    "type=duckdb, path={}, table={table}",
                    quoted(resource, name)?
                )
            }
            (dialect @ (DbtDialect::Postgres | DbtDialect::Snowflake), _) => {
                let reason = format!(
                    "scenarios read it through the connection `{CONNECTION}`; check its address \
                     in `Runi.toml`"
                );
                self.report_change(resource, &resource.location, &reason);
                format!(
                    "type={}, connection={CONNECTION}, table={table}",
                    dialect.name()
                )
            }
            _ => {
                let file = format!("data/{}.parquet", resource.id);
                let reason = format!("Runi cannot connect to it; export the table to `{file}`");
                self.report_change(resource, &resource.location, &reason);
                format!("type=parquet, path=\"{file}\"")
            }
        };

        built.location = Some(location);
        built.has_contract = true;
        // Integers of all sizes are read as `int64`.
        built.contract.drift.retyped = OnFail::Warn;
        Ok(built)
    }

    /// A source that DuckDB reads from the files at its `external_location`.
    fn external_source(
        &mut self,
        resource: &DbtResource,
        location: &str,
    ) -> Result<BuiltResource, ImportRejection> {
        let reject = |reason: String| ImportRejection::new(&resource.location, reason);
        let ExternalFile { path, format } =
            ExternalFile::parse(location).map_err(|error| reject(error.to_string()))?;
        let files = self.project.files.matching(&path);
        let first = files
            .first()
            .ok_or_else(|| reject(format!("no file matches `{path}`")))?;

        let (format, ty) = match format {
            ExternalFormat::Json => (ImportFormat::Json, "json"),
            ExternalFormat::Parquet => (ImportFormat::Parquet, "parquet"),
            ExternalFormat::Csv { delimiter } => {
                let reason = "scenarios read a copy of its rows in `data/`";
                self.report_change(resource, &resource.location, reason);
                return self.csv(resource, &files, delimiter);
            }
        };

        let sample = self.project.files.locate(first, usize::MAX)?;
        let (schema, options) =
            sample_columns(format, first, &sample).map_err(|error| reject(error.to_string()))?;

        let lower_case = |name: &str| {
            (name.to_lowercase() != name).then(|| (name.to_owned(), name.to_lowercase()))
        };
        let mut arguments = vec![
            format!("type={ty}"),
            format!("path={}", quoted(resource, &path)?),
        ];
        arguments.extend(options);
        Ok(BuiltResource {
            location: Some(arguments.join(", ")),
            external_file: Some(self.project.files.absolute(&path)),
            renames: schema.names().filter_map(lower_case).collect(),
            ..BuiltResource::new(resource, &schema)
        })
    }

    /// The columns in dbt's catalog, or else those of the YAML file.
    fn source_columns(
        &mut self,
        resource: &DbtResource,
    ) -> Result<Vec<CatalogColumn>, ImportRejection> {
        if !resource.catalog_columns.is_empty() {
            return Ok(resource.catalog_columns.clone());
        }

        let declared: Option<Vec<CatalogColumn>> = resource
            .node
            .columns()
            .map(|column| {
                Some(CatalogColumn::new(
                    column.name.to_lowercase(),
                    column.data_type?,
                ))
            })
            .collect();
        let columns = declared.filter(|columns| !columns.is_empty()).ok_or_else(|| {
            let reason = "the types of its columns are unknown; run `dbt docs generate`, or give \
                 each column a `data_type`";
            ImportRejection::new(&resource.location, reason)
        })?;

        let reason = "it has only the columns that are listed here, also for `select *`";
        self.report_change(resource, &resource.location, reason);
        Ok(columns)
    }
}

fn quoted(resource: &DbtResource, text: &str) -> Result<String, ImportRejection> {
    write::text(text)
        .ok_or_else(|| ImportRejection::new(&resource.location, "its name contains a line break"))
}
