//! Checks new rows against the rules of their table: `NOT NULL`, string lengths,
//! [check constraints], [invariants] and [generated columns].
//!
//! [check constraints]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#check-constraints
//! [invariants]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#column-invariants
//! [generated columns]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#generated-columns

use super::DeltaSinkTable;
use super::data_file::NewFile;
use super::error::IncompatibleTable;
use super::history::arrow_fields;
use super::nested::{nested_fields, without_nulls};
use super::old_files::{OldFile, RowSubset};
use super::spark_sql::{Condition, translate};
use super::string_length::LengthLimit;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use buoyant_kernel::table_configuration::TableConfiguration;
use deltalake_core::kernel::{DataType, StructField, StructType};
use runi_formats::encode::EncodeError;
use runi_io::StorageError;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const INVARIANTS: &str = "delta.invariants";
const GENERATED: &str = "delta.generationExpression";
const DEFAULT: &str = "CURRENT_DEFAULT";

/// The rules of a table that the columns of a sink do not guarantee.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Constraints {
    /// What must be true for each row, by a description such as "the constraint `positive`".
    conditions: BTreeMap<String, Condition>,
    /// The columns in which the table forbids a null that the sink allows, at any depth.
    not_null: BTreeSet<String>,
    #[serde(default)]
    lengths: BTreeSet<LengthLimit>,
}

impl Constraints {
    /// Whether [`Self::violated_by`] needs this column.
    fn checks_values_of(&self, column: &str) -> bool {
        self.not_null.contains(column) || self.lengths.iter().any(|it| it.is_in_column(column))
    }

    /// Describes the first `NOT NULL` or length limit that the `rows` violate.
    fn violated_by(
        &self,
        rows: &RecordBatch,
        columns: &StructType,
    ) -> Result<Option<String>, ArrowError> {
        for name in &self.not_null {
            if let Some((values, column)) = rows.column_by_name(name).zip(columns.field(name))
                && has_forbidden_null(values, column.data_type(), column.is_nullable())?
            {
                return Ok(Some(format!("`NOT NULL` in the column `{name}`")));
            }
        }

        for limit in &self.lengths {
            if limit.is_exceeded(rows)? {
                return Ok(Some(limit.describe()));
            }
        }
        Ok(None)
    }
}

impl DeltaSinkTable {
    /// The constraints on the rows that this sink adds.
    pub(super) fn constraints(
        &self,
        config: Option<&TableConfiguration>,
    ) -> Result<Constraints, IncompatibleTable> {
        let mut constraints = Constraints::default();
        let Some(config) = config else {
            return Ok(constraints);
        };
        let columns = self.schema_after(Some(config))?;

        let mut expressions = Vec::new();
        for (key, sql) in config.metadata().configuration() {
            if let Some(name) = key.strip_prefix("delta.constraints.") {
                expressions.push((format!("the constraint `{name}`"), sql.clone()));
            }
        }

        for column in columns.fields() {
            let ours = self.schema.field(column.name());
            add_column_rules(column, ours.is_some(), &mut expressions)?;
            if ours.is_some_and(|ours| is_stricter(column, ours)) {
                constraints.not_null.insert(column.name().clone());
            }
            if ours.is_some() {
                constraints.lengths.extend(LengthLimit::all_of(column));
            }
        }

        for (name, sql) in expressions {
            match translate(&sql, &columns) {
                Ok(condition) => constraints.conditions.insert(name, condition),
                Err(reason) => {
                    let reason = reason.to_string();
                    return Err(IncompatibleTable::UncheckedConstraint { name, reason });
                }
            };
        }
        Ok(constraints)
    }

    /// Fails if a row of the staged `files` violates a constraint. Returns the constraints.
    pub(super) fn check_rows(
        &self,
        config: Option<&TableConfiguration>,
        files: &[NewFile],
    ) -> Result<Constraints, StorageError> {
        let rejected = |error: IncompatibleTable| StorageError::sink(&self.sink, error.to_string());
        let constraints = self.constraints(config).map_err(rejected)?;
        if constraints == Constraints::default() {
            return Ok(constraints);
        }

        let columns = self.schema_after(config).map_err(rejected)?;
        if let Some(name) = self.first_violation(&constraints, &columns, files)? {
            return Err(rejected(IncompatibleTable::ViolatedConstraint { name }));
        }

        for (name, condition) in &constraints.conditions {
            let mut fields = arrow_fields(&columns)?;
            fields.retain(|field| condition.columns.contains(field.name()));

            let sql = &condition.sql;
            let query = format!("select 1 as violated from new where ({sql}) is not true limit 1");
            let mut is_violated = false;
            self.query(&query, &fields, &[], files, &mut |batch| {
                is_violated |= batch.num_rows() > 0;
                Ok(())
            })?;

            if is_violated {
                let name = name.clone();
                return Err(rejected(IncompatibleTable::ViolatedConstraint { name }));
            }
        }
        Ok(constraints)
    }

    /// Describes the first `NOT NULL` or length limit that a row of the `files` violates.
    fn first_violation(
        &self,
        constraints: &Constraints,
        columns: &StructType,
        files: &[NewFile],
    ) -> Result<Option<String>, StorageError> {
        let mut fields = arrow_fields(&self.schema)?;
        fields.retain(|field| constraints.checks_values_of(field.name()));
        if fields.is_empty() {
            return Ok(None);
        }
        let schema = Arc::new(Schema::new(fields));

        let search = |file: &OldFile| -> Result<Option<String>, EncodeError> {
            for batch in file.rows(RowSubset::Remaining, Arc::clone(&schema))? {
                if let Some(rule) = constraints.violated_by(&batch?, columns)? {
                    return Ok(Some(rule));
                }
            }
            Ok(None)
        };

        for file in files {
            self.check_interrupt()?;
            let found = search(&OldFile::staged(self, file)?);
            if let Some(rule) = found.map_err(|error| error.at(&self.sink, &self.path))? {
                return Ok(Some(rule));
            }
        }
        Ok(None)
    }
}

/// Adds the Spark SQL conditions that the metadata of a column and of its nested fields imply.
fn add_column_rules(
    column: &StructField,
    is_written: bool,
    expressions: &mut Vec<(String, String)>,
) -> Result<(), IncompatibleTable> {
    let name = column.name();
    let unsupported = |key: &str| IncompatibleTable::ColumnRule {
        column: name.clone(),
        key: key.to_owned(),
    };

    for (key, value) in column.metadata() {
        // The writer would have to compute these values.
        let is_computed = !is_written && [GENERATED, DEFAULT].contains(&key.as_str());
        if is_computed || key == "delta.identity.start" {
            return Err(unsupported(key));
        }
        if key == GENERATED {
            let sql = format!("`{}` <=> ({value})", name.replace('`', "``"));
            expressions.push((format!("the generated column `{name}`"), sql));
        }
    }

    let mut invariants = Vec::new();
    let mut fields = vec![column];
    while let Some(field) = fields.pop() {
        if let Some(invariant) = field.metadata().get(INVARIANTS) {
            let parsed = serde_json::from_str::<Value>(&invariant.to_string()).ok();
            let sql = parsed
                .as_ref()
                .and_then(|it| it.pointer("/expression/expression")?.as_str());
            invariants.push(format!("({})", sql.ok_or_else(|| unsupported(INVARIANTS))?));
        }
        fields.extend(nested_fields(field.data_type()));
    }
    if !invariants.is_empty() {
        expressions.push((
            format!("the invariant of `{name}`"),
            invariants.join(" and "),
        ));
    }
    Ok(())
}

/// Whether a field of the table forbids a null that `ours` allows, at any depth.
fn is_stricter(table: &StructField, ours: &StructField) -> bool {
    ours.is_nullable() && !table.is_nullable()
        || is_stricter_type(table.data_type(), ours.data_type())
}

fn is_stricter_type(table: &DataType, ours: &DataType) -> bool {
    match (table, ours) {
        (DataType::Struct(table), DataType::Struct(ours)) => table.fields().any(|field| {
            let ours = ours.field(field.name());
            ours.is_some_and(|ours| is_stricter(field, ours))
        }),
        (DataType::Array(table), DataType::Array(ours)) => {
            ours.contains_null() && !table.contains_null()
                || is_stricter_type(table.element_type(), ours.element_type())
        }
        (DataType::Map(table), DataType::Map(ours)) => {
            ours.value_contains_null() && !table.value_contains_null()
                || is_stricter_type(table.key_type(), ours.key_type())
                || is_stricter_type(table.value_type(), ours.value_type())
        }
        _ => false,
    }
}

fn has_forbidden_null(
    values: &ArrayRef,
    ty: &DataType,
    is_nullable: bool,
) -> Result<bool, ArrowError> {
    if !is_nullable && values.logical_null_count() > 0 {
        return Ok(true);
    }
    if !values.data_type().is_nested() {
        return Ok(false);
    }

    // The parts of a null are not values.
    let values = without_nulls(values)?;
    let mut parts = Vec::new();
    match ty {
        DataType::Struct(fields) => {
            let part = |field: &StructField| values.as_struct_opt()?.column_by_name(field.name());
            parts.extend(
                fields
                    .fields()
                    .map(|it| (part(it), it.data_type(), it.is_nullable())),
            );
        }
        DataType::Array(list) => {
            let items = values.as_list_opt::<i32>().map(|lists| lists.values());
            parts.push((items, list.element_type(), list.contains_null()));
        }
        DataType::Map(map) => {
            let maps = values.as_map_opt();
            parts.push((maps.map(|it| it.keys()), map.key_type(), false));
            parts.push((
                maps.map(|it| it.values()),
                map.value_type(),
                map.value_contains_null(),
            ));
        }
        DataType::Primitive(_) | DataType::Variant(_) => {}
    }

    for (part, ty, is_nullable) in parts {
        if let Some(part) = part
            && has_forbidden_null(part, ty, is_nullable)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
