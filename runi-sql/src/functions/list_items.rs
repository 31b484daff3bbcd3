//! `array_remove` and `array_replace` for all equal items, as in PostgreSQL.
//!
//! DataFusion's functions with these names only change the first item, and return null for the list
//! if they look for a null.

use super::shared::{all_scalar, columnar};
use crate::forward::forward;
use arrow::array::{Array, ArrayRef, AsArray, ListArray, UInt64Array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::kernels::cmp::not_distinct;
use arrow::compute::kernels::zip::zip;
use arrow::compute::{cast, filter, not, take};
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature,
};
use std::sync::Arc;

/// The replacements for DataFusion's functions of the same names.
pub(crate) fn all_items_functions(functions: &[Arc<ScalarUDF>]) -> Vec<Arc<ScalarUDF>> {
    let names = [
        (
            "array_remove_all",
            [
                "array_remove",
                "list_remove",
                "array_remove_all",
                "list_remove_all",
            ],
        ),
        (
            "array_replace_all",
            [
                "array_replace",
                "list_replace",
                "array_replace_all",
                "list_replace_all",
            ],
        ),
    ];

    let replaced = names.into_iter().filter_map(|(name, names)| {
        let inner = Arc::clone(functions.iter().find(|function| function.name() == name)?);
        let aliases = names
            .iter()
            .skip(1)
            .map(|name| (*name).to_owned())
            .collect();
        Some(Arc::new(ScalarUDF::new_from_impl(AllItems {
            inner,
            name: names[0],
            aliases,
        })))
    });
    replaced.collect()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AllItems {
    inner: Arc<ScalarUDF>,
    name: &'static str,
    aliases: Vec<String>,
}

impl ScalarUDFImpl for AllItems {
    forward! {
        to self.inner;
        fn signature(&self) -> &Signature;
        fn documentation(&self) -> Option<&Documentation>;
    }

    forward! {
        to self.inner.inner();
        fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType>;
        fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef>;
        fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>>;
    }

    fn name(&self) -> &str {
        self.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = all_scalar(&args);
        let rows = if is_scalar { 1 } else { args.number_rows };
        let arrays = args
            .args
            .iter()
            .map(|arg| arg.to_array(rows))
            .collect::<Result<Vec<_>>>()?;

        let lists = arrays.first().and_then(|lists| lists.as_list_opt::<i32>());
        // Arrow does not compare nested items.
        let (Some(lists), ArrowType::List(field)) = (
            lists.filter(|lists| !lists.value_type().is_nested()),
            args.return_field.data_type(),
        ) else {
            return self.inner.inner().invoke_with_args(args);
        };

        let others = arrays
            .iter()
            .skip(1)
            .map(|items| cast(items, &lists.value_type()))
            .collect::<Result<Vec<_>, _>>()?;
        let (offsets, items) = match others.as_slice() {
            [item] => without(lists, item)?,
            [item, replacement] => replaced(lists, item, replacement)?,
            _ => return internal_err!("`{}` has a wrong number of arguments", self.name),
        };

        let changed: ArrayRef = Arc::new(ListArray::try_new(
            Arc::clone(field),
            offsets,
            items,
            lists.nulls().cloned(),
        )?);
        columnar(changed, is_scalar)
    }
}

/// The items of all lists, and the row of each.
fn items(lists: &ListArray) -> (ArrayRef, UInt64Array) {
    let first = lists.value_offsets().first().copied().unwrap_or(0);
    let last = lists.value_offsets().last().copied().unwrap_or(0);
    let rows = lists
        .offsets()
        .lengths()
        .enumerate()
        .flat_map(|(row, items)| std::iter::repeat_n(row as u64, items));
    (
        lists
            .values()
            .slice(first as usize, (last - first) as usize),
        rows.collect(),
    )
}

/// The offsets and items of lists.
type ListContents = (OffsetBuffer<i32>, ArrayRef);

fn without(lists: &ListArray, item: &ArrayRef) -> Result<ListContents> {
    let (items, rows) = items(lists);
    let kept = not(&not_distinct(&items, &take(item, &rows, None)?)?)?;
    let mut start = 0;
    let lengths = lists.offsets().lengths().map(|length| {
        let kept = kept.slice(start, length).true_count();
        start += length;
        kept
    });
    Ok((
        OffsetBuffer::from_lengths(lengths.collect::<Vec<_>>()),
        filter(&items, &kept)?,
    ))
}

fn replaced(lists: &ListArray, item: &ArrayRef, replacement: &ArrayRef) -> Result<ListContents> {
    let (items, rows) = items(lists);
    let found = not_distinct(&items, &take(item, &rows, None)?)?;
    let items = zip(&found, &take(replacement, &rows, None)?, &items)?;
    Ok((OffsetBuffer::from_lengths(lists.offsets().lengths()), items))
}
