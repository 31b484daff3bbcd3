//! Imports contracts from other formats.

pub mod arrow;
pub(crate) mod avro;
mod bound;
mod code;
pub mod directory;
#[cfg_attr(not(feature = "import-go"), path = "go_disabled.rs")]
mod go;
pub mod json_schema;
mod nested;
pub mod odcs;
pub(crate) mod protobuf;
mod rust;
mod sample;
pub(crate) mod sql;

use crate::check::remove_invalid_parts;
use crate::names::contract_name;
use crate::{ImportError, ImportedContracts};
use runi_model::contract::{DuplicatePolicy, Field, NestedField, PathSegment, UniqueKey};
use runi_model::diagnostics::nearest;
use runi_model::ir::TableName;
use runi_model::types::DataType;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The maximum size of a source, in bytes.
const MAX_BYTES: usize = 64 << 20;
/// The maximum size of a schema passed to a parser, in bytes. Parsers use about 100 times as much
/// memory.
const MAX_SCHEMA_BYTES: usize = 16 << 20;
/// The deepest nesting of types that an import creates, a little below the limit of the contract
/// parser.
const MAX_DEPTH: usize = 100;
/// The maximum number of fields of a source after named types are expanded.
const MAX_FIELDS: usize = 20_000;

/// A format that contracts can be imported from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ImportFormat {
    /// [Go struct types](https://go.dev/ref/spec#Struct_types) and their tags.
    Go,
    /// [Serde](https://serde.rs/attributes.html) structs and their attributes.
    Rust,
    /// [JSON Schema](https://json-schema.org/specification).
    JsonSchema,
    /// [Avro](https://avro.apache.org/docs/1.12.0/specification/) schemas (`.avsc`).
    Avro,
    /// [Protocol Buffers](https://protobuf.dev/programming-guides/proto3/) (`.proto`).
    Protobuf,
    /// `create table` statements.
    Sql,
    /// [Open Data Contract Standard](https://bitol-io.github.io/open-data-contract-standard/).
    Odcs,
    /// [CSV](https://www.rfc-editor.org/rfc/rfc4180) and other delimited text.
    Csv,
    /// Excel and LibreOffice workbooks.
    Spreadsheet,
    /// JSON lines, arrays and documents.
    Json,
    /// [Parquet](https://parquet.apache.org/docs/file-format/) files.
    Parquet,
    /// Arrow IPC files and streams.
    Arrow,
    /// An Avro object container file.
    AvroData,
}

impl ImportFormat {
    /// Every format, in the order in which help lists them.
    pub const ALL: &'static [Self] = &[
        Self::Go,
        Self::Rust,
        Self::JsonSchema,
        Self::Avro,
        Self::Protobuf,
        Self::Sql,
        Self::Odcs,
        Self::Csv,
        Self::Spreadsheet,
        Self::Json,
        Self::Parquet,
        Self::Arrow,
        Self::AvroData,
    ];

    /// The name of the format on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Go => "go",
            Self::Rust => "rust",
            Self::JsonSchema => "json-schema",
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
            Self::Sql => "sql",
            Self::Odcs => "odcs",
            Self::Csv => "csv",
            Self::Spreadsheet => "spreadsheet",
            Self::Json => "json",
            Self::Parquet => "parquet",
            Self::Arrow => "arrow",
            Self::AvroData => "avro-data",
        }
    }

    /// Whether the source contains rows, from which types are guessed. They are read in batches
    /// from [`ImportInput::path`], not from [`ImportInput::bytes`].
    #[must_use]
    pub fn is_sample(self) -> bool {
        matches!(
            self,
            Self::Csv
                | Self::Spreadsheet
                | Self::Json
                | Self::Parquet
                | Self::Arrow
                | Self::AvroData
        )
    }

    /// Detects the format from a file name. Returns `None` for `.json`, which can be a schema or
    /// data, and for unknown extensions.
    #[must_use]
    pub fn from_path(path: &str) -> Option<Self> {
        let name = path
            .rsplit(['/', '\\'])
            .next()
            .unwrap_or(path)
            .to_ascii_lowercase();
        let name = name
            .strip_suffix(".gz")
            .or_else(|| name.strip_suffix(".zst"))
            .unwrap_or(&name);
        let (_, extension) = name.rsplit_once('.')?;

        Some(match extension {
            "jsonschema" => Self::JsonSchema,
            "json" if name.ends_with(".schema.json") => Self::JsonSchema,
            "go" => Self::Go,
            "rs" => Self::Rust,
            "avsc" | "avpr" => Self::Avro,
            "proto" => Self::Protobuf,
            "sql" | "ddl" => Self::Sql,
            "yaml" | "yml" => Self::Odcs,
            "csv" | "tsv" => Self::Csv,
            "xlsx" | "xlsm" | "xls" | "ods" => Self::Spreadsheet,
            "jsonl" | "ndjson" => Self::Json,
            "parquet" => Self::Parquet,
            "arrow" | "arrows" | "feather" | "ipc" => Self::Arrow,
            "avro" => Self::AvroData,
            _ => return None,
        })
    }

    /// Detects the format from a file name or, if that is ambiguous, from the file's first bytes.
    #[must_use]
    pub fn guess(path: &str, head: &[u8]) -> Option<Self> {
        if let Some(format) = Self::from_path(path) {
            return Some(format);
        }

        let name = path.to_ascii_lowercase();
        // Only data files can be compressed, and compressed bytes cannot be sniffed.
        if [".json.gz", ".json.zst"]
            .iter()
            .any(|ending| name.ends_with(ending))
        {
            return Some(Self::Json);
        }
        if !name.ends_with(".json") {
            return None;
        }

        let text = String::from_utf8_lossy(head);
        let has = |key: &str| text.contains(&format!("\"{key}\""));
        if has("$schema")
            || has("$defs")
            || has("definitions")
            || (has("type") && has("properties"))
        {
            return Some(Self::JsonSchema);
        }
        if has("type") && has("fields") && has("name") {
            return Some(Self::Avro);
        }
        Some(Self::Json)
    }
}

/// The source to import.
#[derive(Debug, Clone, Copy)]
pub struct ImportInput<'a> {
    /// The name of the source in messages: the path as the user wrote it, with `/`.
    pub name: &'a str,
    /// The contents of the source. Empty for samples.
    pub bytes: &'a [u8],
    /// The path, if the source is a file. Samples are read from there, and files that the source
    /// references are searched next to it.
    pub path: Option<&'a Path>,
    pub options: &'a ImportOptions,
}

/// Options of [`import`]. Each format ignores the options that do not apply to it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImportOptions {
    /// The types to import, by their names in the source. If empty, all types that no other type
    /// uses.
    pub types: Vec<String>,
    /// The names of existing contracts. A type with such a name stays a contract even if another
    /// type uses it.
    pub existing_contracts: Vec<String>,
    /// The name of the contract, if the source has only one.
    pub name: Option<String>,
    /// The SQL dialect: `postgres`, `snowflake`, `bigquery`, …; `generic` by default.
    pub dialect: Option<String>,
    /// The sheet of a workbook; by default the first one that is not hidden.
    pub sheet: Option<String>,
    /// The number of rows to read from a sample; by default all of them.
    pub rows: Option<u64>,
    /// More files of a sample, in the format of the first. Their columns are matched by name.
    pub other_files: Vec<PathBuf>,
    /// Whether a contract inferred from a sample may contain data values, in enums and ranges.
    pub values: bool,
    /// Columns whose values must never appear in a contract inferred from a sample.
    pub sensitive: Vec<String>,
    /// The names of the contracts for these SQL tables. By default, a contract has the name of its
    /// table, without the schema.
    pub tables: BTreeMap<TableName, String>,
}

/// The type of a field in a schema language with optional fields.
struct FieldType {
    ty: DataType,
    nullable: bool,
    /// The `@format` that the type implies.
    format: Option<&'static str>,
    /// The rules of the values inside it.
    nested: Vec<NestedField>,
}

impl FieldType {
    fn required(ty: DataType) -> Self {
        Self {
            ty,
            nullable: false,
            format: None,
            nested: Vec::new(),
        }
    }

    fn nullable(ty: DataType) -> Self {
        Self {
            nullable: true,
            ..Self::required(ty)
        }
    }

    /// A field with the rules that the type implies.
    fn into_field(self, name: &str) -> Field {
        let mut field = Field::new(name, self.ty);
        field.rules.required = (!self.nullable).then_some(None);
        field.rules.format = self.format.map(|format| (format.to_owned(), None));
        field.rules.nested = self.nested;
        field
    }

    /// Makes this the type at `segment` of another one, and adds its rules to those in `outer`.
    fn nest(self, segment: &PathSegment, outer: &mut Vec<NestedField>) -> DataType {
        let mut field = self.into_field("");
        outer.extend(nested::below(segment, nested::take_nested_tags(&mut field)));
        field.ty
    }
}

/// Imports the contracts that a source defines.
///
/// # Errors
/// The source is not valid in its format, is too large, or contains something that a contract
/// cannot express.
pub fn import(
    format: ImportFormat,
    input: &ImportInput<'_>,
) -> Result<ImportedContracts, ImportError> {
    if input.bytes.len() > MAX_BYTES {
        let message = format!(
            "the source has {} MiB, but the limit is {} MiB",
            input.bytes.len() >> 20,
            MAX_BYTES >> 20
        );
        return Err(ImportError::too_large(format.name(), message));
    }
    let imported = match format {
        // These check the contracts themselves, to report errors at the matching location in the
        // source.
        ImportFormat::Go => return go::import(input),
        ImportFormat::Rust => return rust::import(input),
        ImportFormat::JsonSchema => json_schema::import(input),
        ImportFormat::Odcs => odcs::import(input),
        ImportFormat::Avro => avro::import(input),
        ImportFormat::Protobuf => protobuf::import(input),
        ImportFormat::Sql => sql::import(input),
        ImportFormat::Csv
        | ImportFormat::Spreadsheet
        | ImportFormat::Json
        | ImportFormat::Parquet
        | ImportFormat::Arrow
        | ImportFormat::AvroData => sample::import(format, input),
    }?;
    remove_invalid_parts(imported, input)
}

fn text<'b>(format: &'static str, bytes: &'b [u8]) -> Result<Cow<'b, str>, ImportError> {
    if bytes.contains(&0) {
        return Err(ImportError::unreadable(
            format,
            "the source is not text: it contains zero bytes",
            None,
        ));
    }
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let line = bytes
            .get(..error.valid_up_to())
            .map(|before| before.iter().filter(|byte| **byte == b'\n').count());
        ImportError::unreadable(
            format,
            "the source is not valid UTF-8",
            line.and_then(|line| u32::try_from(line + 1).ok()),
        )
    })?;
    // Replace a byte order mark with three spaces, so that offsets stay the same.
    Ok(text
        .strip_prefix('\u{feff}')
        .map_or(Cow::Borrowed(text), |rest| Cow::Owned(format!("   {rest}"))))
}

/// Applies `--type` and `--name`: keeps only the requested contracts, and renames a single one.
pub(crate) fn select_contracts(
    format: &'static str,
    mut imported: ImportedContracts,
    options: &ImportOptions,
) -> Result<ImportedContracts, ImportError> {
    let known: Vec<String> = imported
        .contracts
        .iter()
        .map(|contract| contract.name.clone())
        .collect();
    let selected: Vec<String> = options
        .types
        .iter()
        .map(|name| contract_name(name))
        .collect();

    if let Some((unknown, _)) = options
        .types
        .iter()
        .zip(&selected)
        .find(|(_, name)| !known.contains(name))
    {
        let near = nearest(unknown, known.iter().map(String::as_str));
        let near = near
            .map(|near| format!("; did you mean `{near}`?"))
            .unwrap_or_default();
        return Err(ImportError::unreadable(
            format,
            format!("the source has no type `{unknown}`{near}"),
            None,
        ));
    }

    if !selected.is_empty() {
        imported
            .contracts
            .retain(|contract| selected.contains(&contract.name));
    }

    if let (Some(name), [contract]) = (&options.name, imported.contracts.as_mut_slice()) {
        let old = std::mem::replace(&mut contract.name, name.clone());
        for reference in contract
            .references
            .iter_mut()
            .filter(|reference| reference.contract == old)
        {
            reference.contract.clone_from(name);
        }
        for note in &mut imported.notes {
            if let Some(rest) = note
                .at
                .strip_prefix(&old)
                .filter(|rest| rest.is_empty() || rest.starts_with('.'))
            {
                note.at = format!("{name}{rest}");
            }
        }
    }

    Ok(imported)
}

/// A key with the default policies.
pub(crate) fn key(columns: Vec<String>, primary: bool) -> UniqueKey {
    UniqueKey {
        columns,
        primary,
        duplicates: DuplicatePolicy::default(),
        order: None,
        on_fail: None,
    }
}

/// Checks the size of a schema before its parser reads it.
fn check_schema_size(format: &'static str, bytes: usize) -> Result<(), ImportError> {
    if bytes > MAX_SCHEMA_BYTES {
        let message = format!(
            "the schema has {} MiB, but the limit is {} MiB; leave out the rows of a dump",
            bytes >> 20,
            MAX_SCHEMA_BYTES >> 20
        );
        return Err(ImportError::too_large(format, message));
    }
    Ok(())
}
