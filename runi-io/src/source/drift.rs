//! Drift: the differences between the columns of a source and its contract.

use super::SourceSpec;
use super::names::NameIndex;
use crate::error::StorageError;
use crate::redaction::HIDDEN;
use chrono::Datelike;
use runi_model::contract::{Contract, DriftPolicy, Field, OnFail};
use runi_model::ir::MetadataColumn;
use runi_model::scalar::Date;
use runi_model::types::DataType;
use std::collections::{HashMap, HashSet};
use std::fmt;

/// Allows all drift, except for a missing required field.
pub const WARN_ABOUT_DRIFT: DriftPolicy = DriftPolicy {
    missing: OnFail::Warn,
    extra: OnFail::Warn,
    retyped: OnFail::Warn,
    reordered: OnFail::Warn,
};

/// The maximum number of unknown columns that are listed by name.
pub const MAX_NAMED: usize = 100;

/// A difference between the columns of a source and its contract.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchemaDrift {
    /// The source does not have the field. It is null in every row.
    Missing {
        field: String,
        /// Whether the contract requires a value. Then no policy allows the drift.
        required: bool,
    },
    /// The contract does not have the column. It is ignored.
    Extra { column: String },
    /// The number of extra columns beyond [`MAX_NAMED`], which are not listed.
    MoreExtra { columns: usize },
    /// The column and the field have different types. The values are cast.
    Retyped {
        field: String,
        declared: String,
        actual: String,
    },
    /// The columns are in a different order than the fields.
    Reordered {
        expected: Vec<String>,
        actual: Vec<String>,
    },
    /// The column has an old name that `@renamed_from` still allows.
    Renamed {
        /// The column.
        from: String,
        /// The field.
        to: String,
    },
    /// The file is empty but should start with a header. It may belong to a day without rows, or it
    /// may be truncated.
    NoHeader,
    /// Drift of one file of a source with several files.
    InFile {
        file: String,
        drift: Box<SchemaDrift>,
    },
}

impl fmt::Display for SchemaDrift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing {
                field,
                required: true,
            } => write!(f, "required field `{field}` is missing"),
            Self::Missing {
                field,
                required: false,
            } => write!(f, "field `{field}` is missing"),
            Self::Extra { column } => write!(f, "column `{column}` is not in the contract"),
            Self::MoreExtra { columns } => {
                write!(f, "{columns} more columns are not in the contract")
            }
            Self::Retyped {
                field,
                declared,
                actual,
            } => write!(f, "field `{field}` is {actual}, expected {declared}"),
            Self::Reordered { expected, actual } => {
                write!(
                    f,
                    "the columns are in the order {}, expected {}",
                    shortened(actual),
                    shortened(expected)
                )
            }
            Self::Renamed { from, to } => {
                write!(f, "column `{from}` is the old name of field `{to}`")
            }
            Self::NoHeader => write!(f, "the header is missing: the file is empty"),
            Self::InFile { file, drift } => write!(f, "in `{file}` {drift}"),
        }
    }
}

/// A list of names for a message. Only the start of a long list is shown.
pub fn shortened(names: &[String]) -> String {
    match names.get(..MAX_NAMED) {
        Some(first) if names.len() > MAX_NAMED => {
            format!("{} and {} more", first.join(", "), names.len() - MAX_NAMED)
        }
        _ => names.join(", "),
    }
}

impl SchemaDrift {
    #[must_use]
    pub fn is_allowed(&self, contract: &Contract) -> bool {
        let policy = match self {
            Self::Missing { required: true, .. } => OnFail::Fail,
            // A file without rows has no missing values, even for a required field.
            Self::Missing { .. } | Self::NoHeader => contract.drift.missing,
            Self::Extra { .. } | Self::MoreExtra { .. } => contract.drift.extra,
            Self::Retyped { .. } => contract.drift.retyped,
            Self::Reordered { .. } => contract.drift.reordered,
            Self::Renamed { .. } => OnFail::Warn,
            Self::InFile { drift, .. } => return drift.is_allowed(contract),
        };
        policy != OnFail::Fail
    }

    /// Re-evaluates the drift against another contract, which may require different fields.
    pub fn for_contract(self, contract: &Contract) -> Self {
        match self {
            Self::Missing { field, .. } => {
                let keyed = contract
                    .keys
                    .iter()
                    .any(|key| key.primary && key.columns.contains(&field));
                let required = keyed || contract.field(&field).is_some_and(Field::is_required);
                Self::Missing { field, required }
            }
            Self::InFile { file, drift } => Self::InFile {
                file,
                drift: Box::new(drift.for_contract(contract)),
            },
            other => other,
        }
    }

    /// Adds the name of the file if the source has several files.
    pub fn in_file(self, several: bool, file: &str) -> Self {
        if several {
            Self::InFile {
                file: file.to_owned(),
                drift: Box::new(self),
            }
        } else {
            self
        }
    }
}

/// Returns the drift if the contract allows all of it.
///
/// # Errors
/// [`StorageError::Drift`] with all of the drift, if the contract does not allow one part of it.
pub fn check(
    spec: &SourceSpec<'_>,
    drift: Vec<SchemaDrift>,
) -> Result<Vec<SchemaDrift>, StorageError> {
    let Some(contract) = spec.contract else {
        return Ok(Vec::new());
    };
    if drift.iter().all(|one| one.is_allowed(contract)) {
        return Ok(drift);
    }
    let details = drift
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ");
    Err(StorageError::Drift {
        source_name: spec.name.to_owned(),
        contract: contract.name.clone(),
        details,
    })
}

/// Filters the drift of a plugin's results. As in JSON, column order is irrelevant, names and types
/// may reveal values, and a page may omit columns.
pub fn for_plugin(
    spec: &SourceSpec<'_>,
    found: Vec<SchemaDrift>,
    pages: usize,
) -> Vec<SchemaDrift> {
    let is_sensitive = spec.has_sensitive_fields();
    let counts = |drift: &SchemaDrift| {
        !matches!(drift, SchemaDrift::Missing { .. })
            || found.iter().filter(|other| *other == drift).count() == pages
    };

    let (mut seen, mut kept) = (std::collections::BTreeSet::new(), Vec::new());
    for drift in found
        .iter()
        .filter(|drift| seen.insert(drift.to_string()) && counts(drift))
    {
        kept.push(
            match if let SchemaDrift::InFile { drift, .. } = drift {
                drift
            } else {
                drift
            } {
                SchemaDrift::Reordered { .. } => continue,
                SchemaDrift::Extra { .. } if is_sensitive => SchemaDrift::Extra {
                    column: HIDDEN.to_owned(),
                },
                SchemaDrift::Retyped {
                    field, declared, ..
                } if is_sensitive => SchemaDrift::Retyped {
                    field: field.clone(),
                    declared: declared.clone(),
                    actual: HIDDEN.to_owned(),
                },
                _ => drift.clone(),
            },
        );
    }

    kept
}

/// The drift of columns that are not in the contract.
pub fn extra(mut columns: Vec<String>) -> impl Iterator<Item = SchemaDrift> {
    columns.retain(|column| !MetadataColumn::is_reserved(column));
    let more = columns.len().saturating_sub(MAX_NAMED);
    columns.truncate(MAX_NAMED);
    let named = columns
        .into_iter()
        .map(|column| SchemaDrift::Extra { column });
    named.chain((more > 0).then_some(SchemaDrift::MoreExtra { columns: more }))
}

/// Maps the columns of a source to the fields of its contract.
#[derive(Debug, Default)]
pub struct ColumnMatch {
    /// The index of the field for each column of the source.
    pub fields: Vec<Option<usize>>,
    pub drift: Vec<SchemaDrift>,
    /// Whether the names of unknown columns may be values, because the file has no header.
    pub names_are_data: bool,
}

impl ColumnMatch {
    /// Matches columns by name. Uses an old name if `@renamed_from` still allows it and the new
    /// name is missing.
    pub fn by_name(contract: &Contract, columns: &[String]) -> Self {
        let mut matched = Self::default();
        let fields: NameIndex = contract
            .fields
            .iter()
            .map(|field| field.name.as_str())
            .collect();
        let present: HashSet<&str> = columns.iter().map(String::as_str).collect();
        let old_names = old_names(contract);

        let mut is_matched = vec![false; contract.fields.len()];
        let mut extra = Vec::new();
        for (position, column) in columns.iter().enumerate() {
            let same = fields.find(column.as_bytes(), position);
            let field = same.or_else(|| {
                old_names
                    .get(column.as_str())
                    .copied()
                    .filter(|field| !present.contains(fields.get(*field)))
            });

            // Two columns can have an old name of the same field. Only the first one is used.
            let field = field.filter(|field| {
                is_matched
                    .get_mut(*field)
                    .is_some_and(|matched| !std::mem::replace(matched, true))
            });
            match field {
                None => extra.push(column.clone()),
                Some(field) if same.is_none() => {
                    matched.drift.push(SchemaDrift::Renamed {
                        from: column.clone(),
                        to: field_name(contract, field),
                    });
                }
                Some(_) => {}
            }
            matched.fields.push(field);
        }

        // A file without any known column probably has no header, and the names of its columns are
        // values. The same applies if a sensitive field is missing.
        let sensitive: HashSet<String> = contract.sensitive_fields().into_iter().collect();
        let missing: Vec<&Field> = contract
            .fields
            .iter()
            .zip(&is_matched)
            .filter(|(_, matched)| !**matched)
            .map(|(field, _)| field)
            .collect();
        matched.names_are_data = !is_matched.contains(&true)
            || missing.iter().any(|field| sensitive.contains(&field.name));
        if matched.names_are_data {
            extra
                .iter_mut()
                .for_each(|column| HIDDEN.clone_into(column));
        }

        let missing = missing.into_iter().map(|field| SchemaDrift::Missing {
            field: field.name.clone(),
            required: field.is_required(),
        });
        matched.drift = self::extra(extra)
            .chain(std::mem::take(&mut matched.drift))
            .chain(missing)
            .collect();

        let actual: Vec<usize> = matched.fields.iter().copied().flatten().collect();
        if !actual.is_sorted() {
            let name = |index: &usize| field_name(contract, *index);
            let mut expected = actual.clone();
            expected.sort_unstable();
            let drift = SchemaDrift::Reordered {
                expected: expected.iter().map(name).collect(),
                actual: actual.iter().map(name).collect(),
            };
            matched.drift.push(drift);
        }

        matched
    }

    /// As [`Self::fields`], but without the fields of an unknown type, which are not read.
    pub fn read_fields(&self, contract: &Contract) -> Vec<Option<usize>> {
        let is_read = |field: &usize| {
            contract
                .fields
                .get(*field)
                .is_some_and(|field| field.ty != DataType::Unknown)
        };
        self.fields
            .iter()
            .map(|field| field.filter(is_read))
            .collect()
    }
}

pub fn field_name(contract: &Contract, index: usize) -> String {
    contract
        .fields
        .get(index)
        .map(|field| field.name.clone())
        .unwrap_or_default()
}

/// Maps each old name that `@renamed_from` still allows to the index of its field.
pub fn old_names(contract: &Contract) -> HashMap<&str, usize> {
    let mut names = HashMap::new();
    if contract.renamed.is_empty() {
        return names;
    }

    let now = chrono::Utc::now().date_naive();
    let today = (now.year(), now.month(), now.day());
    let until = |date: Date| {
        (
            i32::from(date.year),
            u32::from(date.month),
            u32::from(date.day),
        )
    };

    let fields: HashMap<&str, usize> = contract
        .fields
        .iter()
        .enumerate()
        .map(|(at, field)| (field.name.as_str(), at))
        .collect();
    for rule in contract
        .renamed
        .iter()
        .filter(|rule| rule.until.is_none_or(|date| today <= until(date)))
    {
        if let Some(field) = fields.get(rule.to.as_str()) {
            names.entry(rule.from.as_str()).or_insert(*field);
        }
    }

    names
}
