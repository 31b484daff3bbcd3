//! Exports contracts to other formats.

pub mod arrow;
pub(crate) mod avro;
mod json_schema;
mod markdown;
mod odcs;
mod protobuf;
mod sql;

use crate::names::{UniqueNames, snake_case};
use crate::sql::DdlDialect;
use crate::{ConversionLoss, ExportError};
use runi_model::contract::Contract;
use serde::Serialize;

/// A format that contracts can be exported to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExportFormat {
    /// [Open Data Contract Standard](https://bitol-io.github.io/open-data-contract-standard/).
    Odcs,
    /// [JSON Schema](https://json-schema.org/specification).
    JsonSchema,
    /// [Avro](https://avro.apache.org/docs/1.12.0/specification/) schemas (`.avsc`).
    Avro,
    /// [Protocol Buffers](https://protobuf.dev/programming-guides/proto3/) (`.proto`).
    Protobuf,
    /// `create table` statements.
    Sql,
    /// An Arrow schema, as JSON with its metadata.
    Arrow,
    /// A documentation page in GitHub Flavored Markdown.
    Markdown,
}

impl ExportFormat {
    /// Every format, in the order in which help lists them.
    pub const ALL: &'static [Self] = &[
        Self::Odcs,
        Self::JsonSchema,
        Self::Avro,
        Self::Protobuf,
        Self::Sql,
        Self::Arrow,
        Self::Markdown,
    ];

    /// The name of the format on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Odcs => "odcs",
            Self::JsonSchema => "json-schema",
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
            Self::Sql => "sql",
            Self::Arrow => "arrow",
            Self::Markdown => "markdown",
        }
    }
}

/// Options of [`export`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExportOptions {
    /// The SQL dialect: `postgres`, `snowflake`, `bigquery`, …; `generic` by default.
    pub dialect: Option<String>,
}

/// A file that [`export`] has generated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ExportedFile {
    /// The relative path, with `/`: `trade.avsc`.
    pub name: String,
    pub text: String,
}

/// The result of [`export`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExportedContracts {
    /// The files, in the order of the contracts.
    pub files: Vec<ExportedFile>,
    /// What the format could not express.
    pub losses: Vec<ConversionLoss>,
}

/// Exports contracts.
///
/// # Errors
/// The SQL dialect is unknown, or a contract cannot be written at all. Parts that the format cannot
/// express are losses, not errors.
pub fn export(
    format: ExportFormat,
    contracts: &[Contract],
    options: &ExportOptions,
) -> Result<ExportedContracts, ExportError> {
    match format {
        ExportFormat::Odcs => file_per_contract(contracts, "odcs.yaml", odcs::export),
        ExportFormat::JsonSchema => file_per_contract(contracts, "schema.json", |contract| {
            Ok(json_schema::export(contract))
        }),
        ExportFormat::Avro => {
            file_per_contract(contracts, "avsc", |contract| Ok(avro::export(contract)))
        }
        ExportFormat::Arrow => file_per_contract(contracts, "arrow.json", |contract| {
            Ok(arrow::export(contract))
        }),
        ExportFormat::Markdown => {
            file_per_contract(contracts, "md", |contract| Ok(markdown::export(contract)))
        }
        ExportFormat::Protobuf => Ok(single_file("contracts.proto", protobuf::export(contracts))),
        ExportFormat::Sql => {
            let dialect =
                DdlDialect::parse(options.dialect.as_deref()).map_err(|error| ExportError {
                    format: format.name(),
                    message: error.to_string(),
                })?;
            Ok(single_file(
                "contracts.sql",
                sql::export(contracts, dialect),
            ))
        }
    }
}

/// An exported text, and what it could not express.
struct ExportedText {
    text: String,
    losses: Vec<ConversionLoss>,
}

impl ExportedText {
    fn json(document: &serde_json::Value, losses: Vec<ConversionLoss>) -> Self {
        Self {
            text: serde_json::to_string_pretty(document).unwrap_or_default() + "\n",
            losses,
        }
    }
}

/// Returns one file for all contracts.
fn single_file(name: &str, exported: ExportedText) -> ExportedContracts {
    ExportedContracts {
        files: vec![ExportedFile {
            name: name.to_owned(),
            text: exported.text,
        }],
        losses: exported.losses,
    }
}

/// Writes one file for each contract, named after it.
fn file_per_contract(
    contracts: &[Contract],
    extension: &str,
    write: impl Fn(&Contract) -> Result<ExportedText, ExportError>,
) -> Result<ExportedContracts, ExportError> {
    let mut names = UniqueNames::default();
    let mut exported = ExportedContracts::default();
    for contract in contracts {
        let written = write(contract)?;
        let name = format!("{}.{extension}", names.unique(snake_case(&contract.name)));
        exported.files.push(ExportedFile {
            name,
            text: written.text,
        });
        exported.losses.extend(written.losses);
    }
    Ok(exported)
}
