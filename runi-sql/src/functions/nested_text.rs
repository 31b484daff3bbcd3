//! Casts lists, structs and maps that contain dates or times to strings. For a part that is out of
//! range, Arrow's cast would put an error message into the string instead of failing.

use super::shared::conversion;
use arrow::array::{Array, ArrayRef, StringViewArray, new_empty_array};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF};
use runi_io::batches::rows_containing;
use runi_io::display::{out_of_range, value_to_string};
use std::sync::{Arc, LazyLock};

/// Makes such a cast fail its row. It must run after type coercion, which does not know the inserted
/// function.
pub(crate) fn check_nested_text(cast: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    static FUNCTION: LazyLock<ScalarUDF> =
        LazyLock::new(|| conversion("nested_to_string", ArrowType::Utf8View, convert));

    let is_affected = match &cast {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            field.data_type().is_string() && has_nested_dates(&expr.get_type(schema)?)
        }
        _ => false,
    };
    if !is_affected {
        return Ok(Transformed::no(cast));
    }

    cast.map_children(|value| Ok(Transformed::yes(FUNCTION.call(vec![value]))))
}

pub(crate) fn has_nested_dates(ty: &ArrowType) -> bool {
    ty.is_nested() && rows_containing(&new_empty_array(ty), &out_of_range).is_some()
}

fn convert(values: &ArrayRef) -> Result<ArrayRef> {
    let text = |row: usize| {
        values
            .is_valid(row)
            .then(|| value_to_string(values, row))
            .transpose()
    };
    let texts = (0..values.len())
        .map(text)
        .collect::<Result<StringViewArray, _>>()?;
    Ok(Arc::new(texts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{AsArray, ListArray};
    use arrow::datatypes::Date32Type;

    #[test]
    fn a_list_with_an_infinite_date_has_no_string() {
        let lists = [0, i32::MAX].map(|day| Some([Some(day)]));
        let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Date32Type, _, _>(lists));

        assert!(has_nested_dates(lists.data_type()));
        assert!(convert(&lists).is_err());
        let first = convert(&lists.slice(0, 1)).unwrap();
        assert_eq!(first.as_string_view().value(0), "[1970-01-01]");
    }
}
