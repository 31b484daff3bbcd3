//! Translates between the column names of a table and those in its data files, as in Delta's
//! [column mapping](https://github.com/delta-io/delta/blob/master/PROTOCOL.md#column-mapping).
//!
//! Parquet addresses column chunks by position, so only the schema in the footer is renamed. Readers
//! and writers of rows and statistics then see logical names only.

use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::{ConvertedType, LogicalType, Repetition};
use parquet::errors::ParquetError;
use parquet::file::metadata::{FileMetaData, ParquetMetaData};
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Ends the name of a stored column that the table no longer has. A new column can reuse its name.
const DROPPED: &str = " (dropped)";

/// How the fields in a data file are matched with those of its table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MappingMode {
    /// By their logical names, in any case.
    #[default]
    None,
    /// By their physical names.
    Name,
    /// By their field IDs.
    Id,
}

/// The columns of a table, and how its files name them. The default value renames nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnMapping {
    pub mode: MappingMode,
    pub columns: Vec<MappedField>,
}

/// A column, or a field of a struct.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedField {
    pub name: String,
    pub physical_name: String,
    pub id: Option<i32>,
    pub nesting: Nesting,
}

/// Where a type has fields of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Nesting {
    None,
    Struct(Vec<MappedField>),
    List(Box<Nesting>),
    /// The key and the value.
    Map(Box<[Nesting; 2]>),
}

impl ColumnMapping {
    /// The name of a top-level column in data files, statistics and partition values.
    #[must_use]
    pub fn physical_name<'a>(&'a self, name: &'a str) -> &'a str {
        let column = self.columns.iter().find(|column| column.name == name);
        column.map_or(name, |column| &column.physical_name)
    }

    /// Whether a top-level column of a [renamed footer](Self::to_logical) is not part of the table.
    #[must_use]
    pub fn is_dropped(&self, name: &str) -> bool {
        self.mode != MappingMode::None && !self.columns.iter().any(|column| column.name == name)
    }

    /// Gives the fields of a data file their logical names.
    ///
    /// # Errors
    /// If a name matches several fields, or the file lacks the field IDs that the mode needs.
    pub fn to_logical(
        &self,
        footer: ArrowReaderMetadata,
    ) -> Result<ArrowReaderMetadata, ParquetError> {
        if self.mode == MappingMode::None && self.columns.is_empty() {
            return Ok(footer);
        }

        let stored = footer.parquet_schema();
        let renamed = self.rename(stored, Direction::ToLogical)?;
        if renamed.root_schema().get_fields() == stored.root_schema().get_fields() {
            return Ok(footer);
        }

        let file = footer.metadata().file_metadata();
        let file = FileMetaData::new(
            file.version(),
            file.num_rows(),
            file.created_by().map(str::to_owned),
            file.key_value_metadata().cloned(),
            Arc::new(renamed),
            file.column_orders().cloned(),
        );
        let metadata = ParquetMetaData::new(file, footer.metadata().row_groups().to_vec());

        // An embedded Arrow schema has the physical names.
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        ArrowReaderMetadata::try_new(Arc::new(metadata), options)
    }

    /// Gives the fields of a new file their physical names and IDs.
    pub(super) fn to_physical(
        &self,
        schema: &SchemaDescriptor,
    ) -> Result<SchemaDescriptor, ParquetError> {
        self.rename(schema, Direction::ToPhysical)
    }

    fn rename(
        &self,
        schema: &SchemaDescriptor,
        direction: Direction,
    ) -> Result<SchemaDescriptor, ParquetError> {
        let renamer = Renamer {
            mode: self.mode,
            direction,
        };
        let fields = renamer.fields(schema.root_schema().get_fields(), &self.columns)?;

        let root = Type::group_type_builder(schema.name()).with_fields(fields);
        Ok(SchemaDescriptor::new(Arc::new(root.build()?)))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToLogical,
    ToPhysical,
}

struct Renamer {
    mode: MappingMode,
    direction: Direction,
}

impl Renamer {
    fn fields(
        &self,
        stored: &[TypePtr],
        known: &[MappedField],
    ) -> Result<Vec<TypePtr>, ParquetError> {
        let mut matches = vec![None; stored.len()];
        for field in known {
            let position = self.position(stored, field)?;
            if let Some(slot) = position.and_then(|position| matches.get_mut(position)) {
                *slot = Some(field);
            }
        }

        let rename = |(node, field): (&TypePtr, Option<&MappedField>)| {
            let Some(field) = field else {
                return self.unmatched(node);
            };
            let node = self.nested(node, &field.nesting)?;
            match self.direction {
                Direction::ToLogical => rebuild(&node, &field.name, id_of(&node), None),
                Direction::ToPhysical => rebuild(&node, &field.physical_name, field.id, None),
            }
        };
        stored.iter().zip(matches).map(rename).collect()
    }

    fn position(
        &self,
        stored: &[TypePtr],
        field: &MappedField,
    ) -> Result<Option<usize>, ParquetError> {
        if self.direction == Direction::ToPhysical {
            return Ok(stored.iter().position(|node| node.name() == field.name));
        }

        if self.mode == MappingMode::Id {
            if stored.iter().all(|node| id_of(node).is_none()) {
                let message = "its table maps columns by ID, but it has no field IDs";
                return Err(ParquetError::General(message.to_owned()));
            }
            let has_id = |node: &TypePtr| field.id.is_some() && id_of(node) == field.id;
            return Ok(stored.iter().position(has_id));
        }

        let name = &field.physical_name;
        if let Some(exact) = stored.iter().position(|node| node.name() == name) {
            return Ok(Some(exact));
        }

        let lowercase = name.to_lowercase();
        let nodes = stored.iter().enumerate();
        let mut similar = nodes.filter(|(_, node)| node.name().to_lowercase() == lowercase);
        match (similar.next(), similar.next()) {
            (_, Some(_)) => Err(ParquetError::General(format!(
                "it has several columns that differ from `{name}` only by case"
            ))),
            (first, None) => Ok(first.map(|(position, _)| position)),
        }
    }

    fn unmatched(&self, node: &TypePtr) -> Result<TypePtr, ParquetError> {
        let name = node.name();
        match (self.mode, self.direction) {
            (MappingMode::None, _) => Ok(Arc::clone(node)),
            (_, Direction::ToLogical) => rebuild(node, &format!("{name}{DROPPED}"), None, None),
            (_, Direction::ToPhysical) => Err(ParquetError::General(format!(
                "the column `{name}` has no physical name"
            ))),
        }
    }

    /// Renames the fields inside of `node`. Lists and maps may have any of the [legacy
    /// layouts](https://github.com/apache/parquet-format/blob/master/LogicalTypes.md#nested-types).
    fn nested(&self, node: &TypePtr, nesting: &Nesting) -> Result<TypePtr, ParquetError> {
        if node.is_primitive() {
            return Ok(Arc::clone(node));
        }

        let children = match (nesting, node.get_fields()) {
            (Nesting::Struct(known), stored) => self.fields(stored, known)?,
            (Nesting::List(element), [repeated]) if is_list(node) => {
                vec![self.repeated(node, repeated, element)?]
            }
            // A repeated field without an annotation is its own element.
            (Nesting::List(element), _) if is_repeated(node) => return self.nested(node, element),
            (Nesting::Map(parts), [entries]) if entries.is_group() => {
                let stored = entries.get_fields();
                let renamed = stored.iter().zip(parts.iter());
                let renamed = renamed.map(|(part, nesting)| self.nested(part, nesting));
                vec![with_children(entries, renamed.collect::<Result<_, _>>()?)?]
            }
            _ => return Ok(Arc::clone(node)),
        };
        with_children(node, children)
    }

    /// Renames the repeated level of a list, which is either the element or its wrapper.
    fn repeated(
        &self,
        list: &Type,
        repeated: &TypePtr,
        element: &Nesting,
    ) -> Result<TypePtr, ParquetError> {
        let name = repeated.name();
        let is_element =
            repeated.is_primitive() || name == "array" || name == format!("{}_tuple", list.name());

        if !is_element && let [inner] = repeated.get_fields() {
            return with_children(repeated, vec![self.nested(inner, element)?]);
        }
        self.nested(repeated, element)
    }
}

fn is_list(node: &Type) -> bool {
    let info = node.get_basic_info();
    info.converted_type() == ConvertedType::LIST
        || info.logical_type_ref() == Some(&LogicalType::List)
}

fn is_repeated(node: &Type) -> bool {
    let info = node.get_basic_info();
    info.has_repetition() && info.repetition() == Repetition::REPEATED
}

fn id_of(node: &Type) -> Option<i32> {
    let info = node.get_basic_info();
    info.has_id().then(|| info.id())
}

fn with_children(node: &TypePtr, children: Vec<TypePtr>) -> Result<TypePtr, ParquetError> {
    rebuild(node, node.name(), id_of(node), Some(children))
}

/// A copy of `node` with this name and ID, and optionally other `children`.
fn rebuild(
    node: &TypePtr,
    name: &str,
    id: Option<i32>,
    children: Option<Vec<TypePtr>>,
) -> Result<TypePtr, ParquetError> {
    let has_same_children = children.as_ref().is_none_or(|it| it == node.get_fields());
    if name == node.name() && id == id_of(node) && has_same_children {
        return Ok(Arc::clone(node));
    }

    let info = node.get_basic_info();
    let rebuilt = match &**node {
        Type::PrimitiveType {
            physical_type,
            type_length,
            scale,
            precision,
            ..
        } => Type::primitive_type_builder(name, *physical_type)
            .with_repetition(info.repetition())
            .with_converted_type(info.converted_type())
            .with_logical_type(info.logical_type_ref().cloned())
            .with_length(*type_length)
            .with_precision(*precision)
            .with_scale(*scale)
            .with_id(id)
            .build(),
        Type::GroupType { fields, .. } => Type::group_type_builder(name)
            .with_repetition(info.repetition())
            .with_converted_type(info.converted_type())
            .with_logical_type(info.logical_type_ref().cloned())
            .with_fields(children.unwrap_or_else(|| fields.clone()))
            .with_id(id)
            .build(),
    };
    rebuilt.map(Arc::new)
}
