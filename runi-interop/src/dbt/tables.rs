//! Finds the columns of seeds and sources.

use super::DbtDialect;
use super::build::{BuiltResource, ResourceBuilder};
use super::external::{ExternalFile, ExternalFormat};
use super::project::{DbtResource, ResourceConfig, items, plain, text};
use super::report::{ImportRejection, ProjectLocation};
use super::sql::data_type;
use crate::ImportError;
use crate::import::{ImportFormat, ImportInput, ImportOptions, import};
use chrono::{NaiveDate, NaiveDateTime};
use runi_lang::syntax::write;
use runi_model::contract::{Contract, OnFail};
use runi_model::schema::{Column, Schema};
use runi_model::types::{DataType, TimeUnit};
use serde_json::Value;
use std::path::Path;

const MAX_CSV_BYTES: usize = 128 * 1024 * 1024;

/// The name of the connection that sources in a warehouse use.
pub(super) const CONNECTION: &str = "warehouse";

/// The header and the rows of a CSV text.
pub(super) fn read_csv(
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

impl ResourceBuilder<'_> {
    fn known_type(
        &self,
        column: &str,
        name: &str,
        location: &ProjectLocation,
    ) -> Result<DataType, ImportRejection> {
        data_type(name, self.project.dialect).ok_or_else(|| {
            ImportRejection::new(
                location,
                format!("the import does not know the type `{name}` of `{column}`"),
            )
        })
    }

    pub(super) fn seed(
        &mut self,
        index: usize,
        resource: &DbtResource,
        config: &mut ResourceConfig,
    ) -> Result<BuiltResource, ImportRejection> {
        self.csv(index, resource, config, &resource.location.file, None)
    }

    /// Copies a CSV file, with the names and the nulls that the table would have in the warehouse.
    fn csv(
        &mut self,
        index: usize,
        resource: &DbtResource,
        config: &mut ResourceConfig,
        file: &str,
        delimiter: Option<u8>,
    ) -> Result<BuiltResource, ImportRejection> {
        let location = ProjectLocation::new(file, 1);
        let delimiter = self
            .take_setting(index, config, "delimiter")?
            .and_then(|text| text.bytes().next())
            .or(delimiter)
            .unwrap_or(b',');
        let records = read_csv(
            &self.project.files.text_up_to(file, MAX_CSV_BYTES)?,
            delimiter,
            &location,
        )?;
        let (header, rows) = records
            .split_first()
            .ok_or_else(|| ImportRejection::new(&location, "the file has no header"))?;

        let declared = config.remove("column_types");
        let is_null =
            |cell: &str| cell.trim().is_empty() || cell.trim().eq_ignore_ascii_case("null");
        let mut schema = Schema::default();
        for (at, name) in header.iter().map(str::trim).enumerate() {
            let types = declared
                .iter()
                .filter_map(|setting| Some((setting.value.as_object()?, &setting.location)));
            let mut types = types.flat_map(|(types, location)| {
                types.iter().map(move |(column, ty)| (column, ty, location))
            });
            let ty = match types.find(|(column, ..)| column.eq_ignore_ascii_case(name)) {
                Some((_, ty, location)) => {
                    let ty = self.text(index, location, &plain(ty))?;
                    self.known_type(name, &ty, location)?
                }
                None => {
                    let mut cells = rows
                        .iter()
                        .filter_map(|row| row.get(at))
                        .filter(|cell| !is_null(cell));
                    let ty = infer(cells.clone());
                    if ty == DataType::String
                        && cells
                            .all(|cell| chrono::DateTime::parse_from_rfc3339(cell.trim()).is_ok())
                    {
                        self.report_change(
                            resource,
                            &location,
                            &format!(
                                "`{name}` is a string, but dbt may read it as a \
                             time; set its `column_types`"
                            ),
                        );
                    }
                    ty
                }
            };

            schema.columns.push(Column {
                name: name.to_lowercase(),
                ty,
                nullable: true,
            });
        }

        if header.iter().any(|name| name != name.to_lowercase()) {
            self.report_change(
                resource,
                &location,
                "the names of its columns are now in lower case",
            );
        }

        // DuckDB reads the file itself, and preserves the string `null`.
        let keeps_null_string = self.project.dialect == DbtDialect::DuckDb;
        let mut csv = csv_line(schema.names());
        for row in rows {
            csv += &csv_line(row.iter().zip(&schema.columns).map(
                |(cell, column)| match column.ty {
                    DataType::String if keeps_null_string || !is_null(cell) => cell,
                    _ if is_null(cell) => "",
                    DataType::Timestamp { zone: None, .. } => cell.trim().trim_end_matches('Z'),
                    DataType::Int64 => strip_zero_fraction(cell.trim()),
                    _ => cell.trim(),
                },
            ));
        }

        Ok(BuiltResource {
            csv: Some(csv),
            ..BuiltResource::new(resource, &schema)
        })
    }

    pub(super) fn source(
        &mut self,
        index: usize,
        resource: &DbtResource,
        config: &mut ResourceConfig,
    ) -> Result<BuiltResource, ImportRejection> {
        let table = self
            .take_setting(index, config, "identifier")?
            .unwrap_or_default();
        let meta = config
            .get_mut("meta")
            .and_then(|meta| meta.value.as_object_mut()?.remove("external_location"));
        let external = meta.or_else(|| {
            config
                .remove("external_location")
                .map(|setting| setting.value)
        });

        if let Some(location) = external.as_ref().map(plain) {
            let location = location
                .replace("{name}", &table)
                .replace("{identifier}", &table);
            return self
                .external_source(index, resource, config, &location)
                .map_err(|rejection| ImportRejection::new(&resource.location, rejection.reason));
        }

        let mut built = BuiltResource::new(resource, &self.declared_columns(resource)?);
        let schema = self
            .take_setting(index, config, "schema")?
            .unwrap_or_default();
        let quoted = |text: &str| {
            write::text(text).ok_or_else(|| {
                ImportRejection::new(&resource.location, "its name contains a line break")
            })
        };
        let table = quoted(&format!("{schema}.{table}"))?;

        let (data_location, reason) = match (self.project.dialect, &self.project.database) {
            (DbtDialect::DuckDb, Some(file)) => (
                format!("type=duckdb, path={}, table={table}", quoted(file)?),
                format!("scenarios expect `{file}` in the workspace"),
            ),
            (dialect @ (DbtDialect::Postgres | DbtDialect::Snowflake), _) => (
                format!(
                    "type={}, connection={CONNECTION}, table={table}",
                    dialect.name()
                ),
                format!(
                    "scenarios read it through the connection `{CONNECTION}`; enter its address \
                     in `Runi.toml`"
                ),
            ),
            _ => {
                let file = format!("data/{}.parquet", resource.id);
                (
                    format!("type=parquet, path=\"{file}\""),
                    format!("Runi cannot connect to it; export the table to `{file}`"),
                )
            }
        };

        self.report_change(resource, &resource.location, &reason);
        built.location = Some(data_location);
        // Integers of all sizes are read as `int64`.
        built.contract.drift.retyped = OnFail::Warn;
        Ok(built)
    }

    /// A source that DuckDB reads from the file at its `external_location`.
    fn external_source(
        &mut self,
        index: usize,
        resource: &DbtResource,
        config: &mut ResourceConfig,
        location: &str,
    ) -> Result<BuiltResource, ImportRejection> {
        let reject = |reason: String| ImportRejection::new(&resource.location, reason);
        let ExternalFile { path, format } =
            ExternalFile::parse(location).map_err(|error| reject(error.to_string()))?;

        let (format, ty) = match format {
            ExternalFormat::Json => (ImportFormat::Json, "json"),
            ExternalFormat::Parquet => (ImportFormat::Parquet, "parquet"),
            ExternalFormat::Csv { delimiter } => {
                let reason = "scenarios read a copy of its file in `data/`";
                self.report_change(resource, &resource.location, reason);
                return self.csv(index, resource, config, &path, delimiter);
            }
        };

        let file = self.project.files.locate(&path, usize::MAX)?;
        let (schema, options) =
            sample_columns(format, &path, &file).map_err(|error| reject(error.to_string()))?;
        let quoted = write::text(&path)
            .ok_or_else(|| reject("its path contains a line break".to_owned()))?;
        let reason = format!("scenarios expect `{path}` in the workspace");
        self.report_change(resource, &resource.location, &reason);

        let mut arguments = vec![format!("type={ty}"), format!("path={quoted}")];
        arguments.extend(options);
        Ok(BuiltResource {
            location: Some(arguments.join(", ")),
            ..BuiltResource::new(resource, &schema)
        })
    }

    /// The columns in dbt's catalog, or else those of the YAML file.
    fn declared_columns(&mut self, resource: &DbtResource) -> Result<Schema, ImportRejection> {
        let entry = self.catalog.get("sources").and_then(|sources| {
            sources.get(format!("source.{}.{}", self.project.name, resource.name))
        });
        let mut listed: Vec<&Value> = entry
            .and_then(|entry| entry.get("columns")?.as_object())
            .into_iter()
            .flat_map(|all| all.values())
            .collect();
        listed.sort_by_key(|column| column.get("index").and_then(Value::as_u64));
        let mut columns: Vec<_> = listed
            .iter()
            .map(|column| (column.get("name").map(plain), column.get("type").map(plain)))
            .collect();

        let is_complete = !columns.is_empty();
        if !is_complete {
            let declared = resource
                .properties
                .iter()
                .flat_map(|entry| items(&entry.node, "columns"));
            columns = declared
                .map(|column| (text(column, "name"), text(column, "data_type")))
                .collect();
        }

        let unknown = || {
            let reason = "the types of its columns are unknown; run `dbt docs generate`, or give \
                 each column a `data_type`";
            ImportRejection::new(&resource.location, reason)
        };
        let mut schema = Schema::default();
        for (name, ty) in columns {
            let (name, ty) = name.zip(ty).ok_or_else(unknown)?;
            schema.columns.push(Column {
                ty: self.known_type(&name, &ty, &resource.location)?,
                name: name.to_lowercase(),
                nullable: true,
            });
        }

        if schema.columns.is_empty() {
            return Err(unknown());
        }
        if !is_complete {
            self.report_change(
                resource,
                &resource.location,
                "it has only the columns that are listed here, also for `select *`",
            );
        }
        Ok(schema)
    }
}
