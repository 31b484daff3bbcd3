//! Decodes the Arrow layouts that a cast would convert wrongly or not at all: dictionaries, runs and
//! [variants](https://github.com/apache/parquet-format/blob/master/VariantEncoding.md).

use arrow::array::{Array, ArrayRef, AsArray, StringViewArray, make_array};
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Field, FieldRef};
use arrow::error::ArrowError;
use parquet_variant_compute::{VariantArray, unshred_variant};
use parquet_variant_json::VariantToJson;
use runi_io::json;
use std::sync::Arc;

/// The fields of a struct, the item of a list or the entries of a map.
pub(crate) fn child_fields(ty: &DataType) -> &[FieldRef] {
    use DataType::{FixedSizeList, LargeList, LargeListView, List, ListView, Map, Struct};

    match ty {
        Struct(fields) => fields,
        List(item) | LargeList(item) | ListView(item) | LargeListView(item) => {
            std::slice::from_ref(item)
        }
        FixedSizeList(item, _) | Map(item, _) => std::slice::from_ref(item),
        _ => &[],
    }
}

/// The inverse of [`child_fields`].
pub(crate) fn with_child_fields(ty: &DataType, fields: Vec<FieldRef>) -> DataType {
    use DataType::{FixedSizeList, LargeList, LargeListView, List, ListView, Map, Struct};

    match (ty, fields.first().cloned()) {
        (Struct(_), _) => Struct(fields.into()),
        (List(_), Some(item)) => List(item),
        (LargeList(_), Some(item)) => LargeList(item),
        (ListView(_), Some(item)) => ListView(item),
        (LargeListView(_), Some(item)) => LargeListView(item),
        (FixedSizeList(_, size), Some(item)) => FixedSizeList(item, *size),
        (Map(_, sorted), Some(entries)) => Map(entries, *sorted),
        _ => ty.clone(),
    }
}

fn contains(ty: &DataType, matches: fn(&DataType) -> bool) -> bool {
    let mut children = child_fields(ty).iter();
    matches(ty) || children.any(|child| contains(child.data_type(), matches))
}

/// Replaces the fields of a struct, the items of a list or the entries of a map. Their types may change.
pub(crate) fn map_children(
    column: &ArrayRef,
    replace: &mut dyn FnMut(&ArrayRef) -> Result<ArrayRef, ArrowError>,
) -> Result<ArrayRef, ArrowError> {
    let fields = child_fields(column.data_type());
    if fields.is_empty() {
        return Ok(Arc::clone(column));
    }

    let data = column.to_data();
    let (mut new_fields, mut children) = (Vec::new(), Vec::new());
    for (field, child) in fields.iter().zip(data.child_data()) {
        let old = make_array(child.clone());
        let new = replace(&old)?;

        let is_nullable = field.is_nullable() || new.null_count() > old.null_count();
        let field = field.as_ref().clone().with_nullable(is_nullable);
        new_fields.push(Arc::new(field.with_data_type(new.data_type().clone())));
        children.push(new.to_data());
    }

    let builder = data.into_builder().child_data(children);
    let ty = with_child_fields(column.data_type(), new_fields);
    builder.data_type(ty).build().map(make_array)
}

/// Expands dictionaries and runs at any depth. Arrow's cast ignores the nulls among the values of a
/// dictionary.
pub(super) fn expand(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let is_encoded =
        |ty: &DataType| matches!(ty, DataType::Dictionary(..) | DataType::RunEndEncoded(..));

    match column.data_type() {
        DataType::Dictionary(..) => {
            let dictionary = column.as_any_dictionary();
            let values = expand(dictionary.values())?;

            // Views repeat a value without copying it.
            let values = match values.data_type() {
                DataType::Utf8 | DataType::LargeUtf8 => cast(&values, &DataType::Utf8View)?,
                DataType::Binary | DataType::LargeBinary => cast(&values, &DataType::BinaryView)?,
                _ => values,
            };
            take(&values, dictionary.keys(), None)
        }
        DataType::RunEndEncoded(_, values) => expand(&cast(column, values.data_type())?),
        ty if contains(ty, is_encoded) => map_children(column, &mut expand),
        _ => Ok(Arc::clone(column)),
    }
}

/// Spark 4.0 does not annotate variants, so they are recognized by their fields.
fn is_variant(ty: &DataType) -> bool {
    let DataType::Struct(fields) = ty else {
        return false;
    };
    let is_part = |field: &FieldRef| match field.name().as_str() {
        "metadata" | "value" => field.data_type().is_binary(),
        name => name == "typed_value",
    };
    fields.len() > 1 && fields.find("metadata").is_some() && fields.iter().all(is_part)
}

/// The field with each variant in it replaced by a string that is marked as JSON.
#[must_use]
pub fn with_variants_as_json(field: &Field) -> Field {
    let ty = field.data_type();
    if is_variant(ty) {
        return json::marked(&field.clone().with_data_type(DataType::Utf8View));
    }

    let children = child_fields(ty).iter();
    let children = children.map(|child| Arc::new(with_variants_as_json(child)));
    let ty = with_child_fields(ty, children.collect());
    field.clone().with_data_type(ty)
}

/// Converts variants at any depth to JSON text. A damaged value becomes the empty string, which is
/// not valid JSON, so its row is quarantined.
pub(super) fn variants_to_json(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    if !contains(column.data_type(), is_variant) {
        return Ok(Arc::clone(column));
    }
    if !is_variant(column.data_type()) {
        return map_children(column, &mut variants_to_json);
    }

    // The library's messages can quote the keys of an object.
    let invalid = |_| ArrowError::CastError("a variant is not shredded correctly".to_owned());
    let variants = VariantArray::try_new(column).and_then(|variants| unshred_variant(&variants));
    let variants = variants.map_err(invalid)?;

    let text = |row: usize| {
        let value = variants.try_value(row)?.with_full_validation()?;
        value.to_json_string()
    };

    let texts: StringViewArray = (0..variants.len())
        .map(|row| column.is_valid(row).then(|| text(row).unwrap_or_default()))
        .collect();
    Ok(Arc::new(texts))
}
