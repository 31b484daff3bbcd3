//! Masks values that a sink has stored before its column had a mask.

use super::encrypt::looks_encrypted;
use super::keyed::looks_masked;
use super::plan::{MaskKeys, MaskPlan, cast_to};
use crate::error::EngineError;
use arrow::array::{ArrayRef, AsArray, RecordBatch, StringViewArray};
use arrow::datatypes::{DataType as ArrowType, Field, Schema};
use runi_io::connector::ColumnRewrite;
use runi_io::dataset::StoredColumn;
use runi_io::types::to_arrow;
use runi_io::{ErrorCategory, StorageError};
use runi_model::contract::Mask;
use runi_model::diagnostics::run::NOT_MASKABLE;
use runi_model::ir::{SinkColumn, SinkNode};
use runi_model::types::DataType;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Whether applying a mask to its own result changes the value again.
pub(crate) fn changes_masked_values(mask: &Mask) -> bool {
    mask.is_keyed() || *mask == Mask::Encrypt
}

/// Converts the values of `stored` to those that `sink` would write to `column` today. If some are
/// already hashed, tokenised or encrypted, the values that have this form stay as they are, and the
/// conversion fails for a value in the form of one of the other two masks.
///
/// # Errors
/// As [`MaskPlan::compile`].
pub(crate) fn column_rewrite(
    sink: &SinkNode,
    column: &SinkColumn,
    stored: &StoredColumn,
    keys: &MaskKeys,
    interrupt: &Arc<AtomicBool>,
) -> Result<ColumnRewrite, EngineError> {
    let ty = to_arrow(&column.ty);
    let field = Arc::new(Field::new(&stored.name, ty.clone(), column.nullable));

    // Earlier rows may lack a value that is required today.
    let lenient = SinkColumn {
        nullable: true,
        ..column.clone()
    };
    let contract = sink.contract.as_ref();
    let contract = contract.map_or("", |binding| binding.contract.name.as_str());
    let input = Arc::new(Schema::new(vec![Field::new(
        &column.name,
        ty.clone(),
        true,
    )]));
    let plan = MaskPlan::compile(contract, &[lenient], &input, keys)?;

    // As in a run, values get the type of the output before they are masked. The text of a timestamp
    // depends on its zone, which a table may not have kept.
    let mut casts = Vec::new();
    if !column.mask.as_ref().is_some_and(Mask::erases_value) {
        if matches!(stored.ty, DataType::Timestamp { .. }) {
            casts.push(to_arrow(&stored.ty));
        }
        casts.push(ty);
    }

    let applied = stored.mask.clone().filter(changes_masked_values);
    let (name, interrupt) = (column.name.clone(), Arc::clone(interrupt));
    let convert = move |values: &ArrayRef| -> Result<ArrayRef, StorageError> {
        if interrupt.load(Relaxed) {
            return Err(StorageError::Interrupted);
        }

        let mut values = Arc::clone(values);
        for ty in &casts {
            values = cast_to(&values, ty)?;
        }
        let batch = RecordBatch::try_from_iter([(&name, Arc::clone(&values))])
            .map_err(StorageError::context("cannot mask a column"))?;
        let masked = Arc::clone(plan.apply(&batch)?.column(0));
        match &applied {
            Some(mask) => keep_masked(&name, mask, &values, &masked),
            None => Ok(masked),
        }
    };

    Ok(ColumnRewrite {
        field,
        convert: Box::new(convert),
    })
}

/// The mask whose results have the form of `text`, among those that would change it again.
fn form_of(text: &str) -> Option<Mask> {
    if looks_masked(text.as_bytes(), true) {
        Some(Mask::Hash)
    } else if looks_masked(text.as_bytes(), false) {
        Some(Mask::Tokenise)
    } else {
        looks_encrypted(text).then_some(Mask::Encrypt)
    }
}

/// Takes those `values` that have the form of a result of `mask`, and otherwise the `masked` ones.
fn keep_masked(
    column: &str,
    mask: &Mask,
    values: &ArrayRef,
    masked: &ArrayRef,
) -> Result<ArrayRef, StorageError> {
    let before = cast_to(values, &ArrowType::Utf8View)?;
    let mut forms = before.as_string_view().iter().flatten().filter_map(form_of);
    if let Some(other) = forms.find(|form| form != mask) {
        return Err(StorageError::External {
            code: NOT_MASKABLE.id,
            category: ErrorCategory::Data,
            message: format!(
                "cannot mask `{column}`: some values have the form of another mask ({}), which \
                 cannot be undone; declare that mask again, or reload all rows with \
                 `--full-refresh`",
                other.name()
            ),
        });
    }

    let after = cast_to(masked, &ArrowType::Utf8View)?;
    // The texts are copied, so that no buffer of the result has an unmasked value.
    let texts: StringViewArray = before
        .as_string_view()
        .iter()
        .zip(after.as_string_view().iter())
        .map(|(before, after)| before.filter(|text| form_of(text).is_some()).or(after))
        .collect();

    let texts: ArrayRef = Arc::new(texts);
    Ok(cast_to(&texts, masked.data_type())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_and_a_length_do_not_make_a_masked_value() {
        let token = form_of("tok_ltpsg5tcoaqknfyk7ep4nwh3y3");
        assert_eq!(token, Some(Mask::Tokenise));
        assert_eq!(form_of("tok_abcdefghijkann@example.com"), None);
        assert_eq!(form_of("enc1.0123abcd.ann@example"), None);
    }
}
