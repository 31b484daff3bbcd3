//! Restores the [logical types] that the library does not decode: UUIDs and enums, which it returns
//! as bytes, and the instants that Spark stores as INT96, which it returns without a zone.
//!
//! Each has two valid readings, so the declared type decides. Batches are converted as soon as they
//! are decoded, so that rules, filters and the quarantine all see the same values.
//!
//! [logical types]: https://parquet.apache.org/docs/file-format/types/logicaltypes/

use crate::typed::{child_fields, map_children, with_child_fields};
use crate::uuids::uuid_texts;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use arrow::error::ArrowError;
use parquet::arrow::ARROW_SCHEMA_META_KEY;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::basic::{ConvertedType, LogicalType, Type};
use parquet::schema::types::{ColumnDescPtr, ColumnDescriptor};
use runi_io::batches::batch_of;
use runi_io::source::contract_schema;
use runi_io::source::drift::ColumnMatch;
use runi_model::contract::Contract;
use std::collections::HashMap;
use std::sync::Arc;

/// The columns of a file as they are read for `contract`, or without one.
#[must_use]
pub fn logical_schema(footer: &ArrowReaderMetadata, contract: Option<&Contract>) -> Schema {
    let stored = footer.schema();

    let mut declared = HashMap::new();
    if let Some(contract) = contract {
        let names: Vec<String> = stored.fields().iter().map(|it| it.name().clone()).collect();
        let targets = ColumnMatch::by_name(contract, &names).read_fields(contract);
        let schema = contract_schema(contract);
        for (root, target) in targets.into_iter().enumerate() {
            let field = target.and_then(|index| schema.fields().get(index));
            declared.extend(field.map(|field| (root, field.data_type().clone())));
        }
    }

    let converted = LogicalTypes::of(footer, &declared).columns;
    let logical = |field: &FieldRef| Arc::clone(converted.get(field.name()).unwrap_or(field));
    let fields: Vec<FieldRef> = stored.fields().iter().map(logical).collect();
    Schema::new_with_metadata(fields, stored.metadata().clone())
}

/// The top-level columns of a file that are converted after decoding.
#[derive(Debug)]
pub struct LogicalTypes {
    /// Their fields after the conversion, by name.
    columns: HashMap<String, FieldRef>,
}

impl LogicalTypes {
    /// `declared` has the types that columns are read as, by their index in the file.
    pub(super) fn of(footer: &ArrowReaderMetadata, declared: &HashMap<usize, DataType>) -> Self {
        let pairs = footer.metadata().file_metadata().key_value_metadata();
        let has_key = |prefix: &str| {
            let mut pairs = pairs.into_iter().flatten();
            pairs.any(|pair| pair.key.starts_with(prefix))
        };
        let mut resolver = TypeResolver {
            leaves: footer.parquet_schema().columns().iter(),
            is_from_spark: has_key("org.apache.spark."),
            has_arrow_schema: has_key(ARROW_SCHEMA_META_KEY),
        };

        let mut columns = HashMap::new();
        for (root, stored) in footer.schema().fields().iter().enumerate() {
            let logical = resolver.field(stored, declared.get(&root));
            if logical.data_type() != stored.data_type() {
                columns.insert(stored.name().clone(), logical);
            }
        }
        Self { columns }
    }

    /// The type of a converted column. The bounds in its statistics have the stored type instead.
    pub(super) fn converted_type(&self, column: &str) -> Option<&DataType> {
        self.columns.get(column).map(|field| field.data_type())
    }

    /// Converts whole top-level columns of the file.
    ///
    /// # Errors
    /// If an enum is not valid UTF-8, or Arrow cannot build a column.
    pub(super) fn convert(&self, batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
        if self.columns.is_empty() {
            return Ok(batch);
        }

        let mut fields = batch.schema_ref().fields().to_vec();
        let mut columns = batch.columns().to_vec();
        for (field, column) in fields.iter_mut().zip(&mut columns) {
            if let Some(ty) = self.converted_type(field.name()) {
                *column = convert_column(column, ty)?;
                *field = Arc::new(Field::new(field.name(), column.data_type().clone(), true));
            }
        }
        batch_of(Arc::new(Schema::new(fields)), columns, batch.num_rows())
    }
}

/// Visits the fields of a file in the order of its leaf columns.
struct TypeResolver<'a> {
    leaves: std::slice::Iter<'a, ColumnDescPtr>,
    is_from_spark: bool,
    has_arrow_schema: bool,
}

impl TypeResolver<'_> {
    fn field(&mut self, stored: &FieldRef, declared: Option<&DataType>) -> FieldRef {
        if child_fields(stored.data_type()).is_empty() {
            let leaf = self.leaves.next();
            let Some(ty) = leaf.and_then(|leaf| self.leaf_type(stored, leaf, declared)) else {
                return Arc::clone(stored);
            };

            // An extension type describes the stored values.
            let mut field = stored.as_ref().clone().with_data_type(ty);
            let metadata = field.metadata_mut();
            metadata.retain(|key, _| !key.starts_with("ARROW:extension:"));
            return Arc::new(field);
        }

        let wanted = declared.map(child_fields).unwrap_or_default();
        match stored.data_type() {
            DataType::Struct(_) => self.parent(stored, |resolver, _, part| {
                let declared = wanted.iter().find(|it| it.name() == part.name());
                resolver.field(part, declared.map(|it| it.data_type()))
            }),
            // The names of keys, values and items differ between tools.
            DataType::Map(..) => self.parent(stored, |resolver, _, entries| {
                let parts = wanted.first().map(|it| child_fields(it.data_type()));
                resolver.by_position(entries, parts.unwrap_or_default())
            }),
            _ => self.by_position(stored, wanted),
        }
    }

    fn by_position(&mut self, stored: &Field, declared: &[FieldRef]) -> FieldRef {
        self.parent(stored, |resolver, index, child| {
            resolver.field(child, declared.get(index).map(|it| it.data_type()))
        })
    }

    /// A nested field, with each child replaced by the result of `resolve`.
    fn parent(
        &mut self,
        stored: &Field,
        resolve: impl Fn(&mut Self, usize, &FieldRef) -> FieldRef,
    ) -> FieldRef {
        let mut children = Vec::new();
        for (index, child) in child_fields(stored.data_type()).iter().enumerate() {
            children.push(resolve(self, index, child));
        }

        let ty = with_child_fields(stored.data_type(), children);
        Arc::new(stored.clone().with_data_type(ty))
    }

    /// `None` if the leaf is read as it is stored.
    fn leaf_type(
        &self,
        stored: &Field,
        leaf: &ColumnDescriptor,
        declared: Option<&DataType>,
    ) -> Option<DataType> {
        let is_text = match stored.data_type() {
            DataType::FixedSizeBinary(16) => {
                leaf.logical_type_ref() == Some(&LogicalType::Uuid)
                    || stored.extension_type_name() == Some("arrow.uuid")
            }
            DataType::Binary | DataType::LargeBinary | DataType::BinaryView => {
                leaf.logical_type_ref() == Some(&LogicalType::Enum)
                    || leaf.converted_type() == ConvertedType::ENUM
            }
            // INT96 does not say whether it is an instant, but an embedded Arrow schema does.
            DataType::Timestamp(unit, None)
                if leaf.physical_type() == Type::INT96 && !self.has_arrow_schema =>
            {
                let is_instant = match declared {
                    Some(DataType::Timestamp(_, zone)) => zone.is_some(),
                    _ => self.is_from_spark,
                };
                return is_instant.then(|| DataType::Timestamp(*unit, Some("UTC".into())));
            }
            _ => false,
        };

        let wants_bytes = declared.is_some_and(DataType::is_binary);
        (is_text && !wants_bytes).then_some(DataType::Utf8View)
    }
}

/// Converts a column to the type that [`TypeResolver`] has chosen for it.
fn convert_column(column: &ArrayRef, ty: &DataType) -> Result<ArrayRef, ArrowError> {
    let strict = CastOptions {
        safe: false,
        ..CastOptions::default()
    };

    match (column.data_type(), ty) {
        (DataType::FixedSizeBinary(_), DataType::Utf8View) => {
            cast(&uuid_texts(column.as_fixed_size_binary()), ty)
        }
        (stored, DataType::Utf8View) if stored.is_binary() => {
            cast_with_options(&cast(column, &DataType::BinaryView)?, ty, &strict)
        }
        // A direct cast would treat the values as local times.
        (DataType::Timestamp(_, None), DataType::Timestamp(_, Some(_))) => {
            cast(&cast(column, &DataType::Int64)?, ty)
        }
        _ => {
            let mut types = child_fields(ty).iter();
            map_children(column, &mut |child| match types.next() {
                Some(field) => convert_column(child, field.data_type()),
                None => Ok(Arc::clone(child)),
            })
        }
    }
}
