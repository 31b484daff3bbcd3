//! The length limits of Spark's `char(n)` and `varchar(n)`. Delta stores both as `string`, and
//! keeps the declared type of the whole field in its metadata, such as `array<varchar(3)>`.

use super::nested::{FieldPath, nested_fields, values_at, without_nulls};
use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::error::ArrowError;
use deltalake_core::kernel::StructField;
use serde::{Deserialize, Serialize};

const DECLARED_TYPE: &str = "__CHAR_VARCHAR_TYPE_STRING";

/// A field whose declared type limits the length of some strings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LengthLimit {
    path: FieldPath,
    declared_type: String,
}

impl LengthLimit {
    /// The limits of a field and of its nested fields.
    pub(super) fn all_of(field: &StructField) -> Vec<Self> {
        let nested = nested_fields(field.data_type());
        let mut limits: Vec<Self> = nested.into_iter().flat_map(Self::all_of).collect();
        if let Some(declared) = field.metadata().get(DECLARED_TYPE) {
            limits.push(Self {
                path: Vec::new(),
                declared_type: declared.to_string(),
            });
        }

        for limit in &mut limits {
            limit.path.insert(0, field.name().clone());
        }
        limits
    }

    pub(super) fn is_in_column(&self, name: &str) -> bool {
        self.path.first().is_some_and(|column| column == name)
    }

    pub(super) fn describe(&self) -> String {
        let field = self.path.join(".");
        format!("the length limit of `{field} {}`", self.declared_type)
    }

    pub(super) fn is_exceeded(&self, rows: &RecordBatch) -> Result<bool, ArrowError> {
        for values in values_at(rows, &self.path)? {
            if is_too_long(&values, &self.declared_type)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether `values` have a string with more characters than the Spark type `ty` allows. Trailing
/// spaces count: Spark would trim them, but a sink does not change values.
fn is_too_long(values: &ArrayRef, ty: &str) -> Result<bool, ArrowError> {
    if let Some(strings) = values.as_string_opt::<i32>() {
        let mut lengths = strings.iter().flatten().map(|text| text.chars().count());
        return Ok(max_length(ty).is_some_and(|max| lengths.any(|length| length > max)));
    }

    let values = without_nulls(values)?;
    let arguments = type_arguments(ty);
    let mut parts: Vec<(&ArrayRef, &str)> = Vec::new();
    if let Some(lists) = values.as_list_opt::<i32>() {
        parts.extend([lists.values()].into_iter().zip(arguments));
    } else if let Some(maps) = values.as_map_opt() {
        parts.extend([maps.keys(), maps.values()].into_iter().zip(arguments));
    } else if let Some(structs) = values.as_struct_opt() {
        parts.extend(arguments.into_iter().filter_map(|field| {
            let (name, ty) = field.split_once(':')?;
            Some((structs.column_by_name(name.trim().trim_matches('`'))?, ty))
        }));
    }

    for (part, ty) in parts {
        if is_too_long(part, ty)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The `n` of `char(n)` or `varchar(n)`.
fn max_length(ty: &str) -> Option<usize> {
    let (name, rest) = ty.split_once('(')?;
    let (length, _) = rest.split_once(')')?;

    let is_limited = matches!(name.trim().to_lowercase().as_str(), "char" | "varchar");
    length.trim().parse().ok().filter(|_| is_limited)
}

/// The `a` and the `b` of a type such as `map<a,b>`.
fn type_arguments(ty: &str) -> Vec<&str> {
    let inner = ty.trim().strip_suffix('>');
    let Some((_, arguments)) = inner.and_then(|inner| inner.split_once('<')) else {
        return Vec::new();
    };

    let mut depth = 0_i32;
    let is_separator = |character: char| {
        match character {
            '<' | '(' => depth += 1,
            '>' | ')' => depth -= 1,
            _ => {}
        }
        character == ',' && depth == 0
    };
    arguments.split(is_separator).collect()
}
