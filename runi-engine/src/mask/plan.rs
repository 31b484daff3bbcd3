//! Plans how a batch becomes the columns of a sink.

use super::apply::{hash, hide_start, redact};
use super::encrypt::{EncryptionKey, FieldCipher};
use super::generalise::Generalisation;
use super::keyed::{KeyedHash, MaskKey};
use crate::error::EngineError;
use crate::rules::column_at;
use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::json::is_json;
use runi_io::secret::MIN_KEY_LENGTH;
use runi_io::types::to_arrow;
use runi_model::contract::Mask;
use runi_model::ir::SinkColumn;
use runi_model::lookup::position;
use std::sync::Arc;

/// The masking keys of a run. A key is `None` if no mask needs it.
#[derive(Default)]
pub struct MaskKeys {
    /// For `hash` and `tokenise`.
    pub hashes: Option<MaskKey>,
    /// For `encrypt`.
    pub encryption: Option<EncryptionKey>,
    /// Whether keys were withheld, because another process applies their masks. A mask without its
    /// key then fails when it is applied, instead of when it is compiled.
    pub is_partial: bool,
}

/// Converts batches to the columns of a sink.
pub struct MaskPlan {
    schema: SchemaRef,
    columns: Vec<MaskedColumn>,
}

struct MaskedColumn {
    /// The index of the column in the input.
    index: usize,
    ty: DataType,
    action: MaskAction,
}

enum MaskAction {
    Keep,
    Null,
    Redact,
    Keyed(KeyedHash),
    Encrypt(Box<FieldCipher>),
    Partial(usize),
    Generalise(Generalisation),
    /// See [`MaskKeys::is_partial`].
    KeyWithheld,
}

impl MaskPlan {
    /// Plans the selection, order, types and masks of the columns, for batches with the schema
    /// `input`. Encrypted values are bound to `contract`, the name of the sink's contract.
    ///
    /// # Errors
    /// Returns [`StorageError::Secret`] if a mask needs a key, but the key is missing or has fewer
    /// than 16 bytes. Also fails if `input` lacks a column, or if a mask does not support the type
    /// of its column.
    pub fn compile(
        contract: &str,
        columns: &[SinkColumn],
        input: &SchemaRef,
        keys: &MaskKeys,
    ) -> Result<Self, EngineError> {
        let mut masked = Vec::with_capacity(columns.len());
        let mut fields = Vec::with_capacity(columns.len());
        for column in columns {
            let index = position(input.fields(), |field| *field.name() == column.name)
                .ok_or_else(|| cannot_mask(column, "the input does not have this column"))?;
            let ty = to_arrow(&column.ty);
            let action = action(contract, column, &ty, keys)?;
            let nullable = column.nullable || ty == DataType::Null;

            if matches!(action, MaskAction::Null) && !nullable {
                return Err(cannot_mask(
                    column,
                    "the mask `null` needs a nullable column",
                ));
            }
            if matches!(action, MaskAction::Redact)
                && matches!(ty, DataType::Struct(_) | DataType::Map(_, _))
                && !is_json(&ty)
                && !nullable
            {
                let message = format!(
                    "the mask `redact` replaces a value of type {} by null, but the column is \
                     not nullable",
                    column.ty
                );
                return Err(cannot_mask(column, message));
            }

            fields.push(Field::new(&column.name, ty.clone(), nullable));
            masked.push(MaskedColumn { index, ty, action });
        }

        Ok(Self {
            schema: Arc::new(Schema::new(fields)),
            columns: masked,
        })
    }

    /// The schema of the batches that [`MaskPlan::apply`] returns.
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// Selects, casts and masks the columns of a batch.
    ///
    /// # Errors
    /// When a value does not fit the type of its column, or is null although the column is not
    /// nullable.
    pub fn apply(&self, batch: &RecordBatch) -> Result<RecordBatch, EngineError> {
        let columns = self
            .columns
            .iter()
            .map(|column| column.apply(batch))
            .collect::<Result<Vec<_>, _>>()?;
        batch_of(self.schema(), columns, batch.num_rows())
            .map_err(EngineError::context("cannot mask rows"))
    }
}

impl MaskedColumn {
    fn apply(&self, batch: &RecordBatch) -> Result<ArrayRef, EngineError> {
        let input = column_at(batch, self.index, "cannot mask rows")?;
        match &self.action {
            MaskAction::KeyWithheld => Err(EngineError::bug(
                "cannot mask rows",
                "this process does not have the key",
            )),
            MaskAction::Keep => cast_to(input, &self.ty),
            MaskAction::Null => Ok(new_null_array(&self.ty, batch.num_rows())),
            MaskAction::Redact => redact(input, &self.ty),
            MaskAction::Keyed(function) => cast_to(&hash(input, function)?, &self.ty),
            MaskAction::Encrypt(cipher) => cipher.encrypt(input),
            MaskAction::Partial(keep) => cast_to(&hide_start(input, *keep)?, &self.ty),
            MaskAction::Generalise(generalisation) => {
                generalisation.apply(&cast_to(input, &self.ty)?)
            }
        }
    }
}

fn action(
    contract: &str,
    column: &SinkColumn,
    ty: &DataType,
    keys: &MaskKeys,
) -> Result<MaskAction, EngineError> {
    let Some(mask) = &column.mask else {
        return Ok(MaskAction::Keep);
    };
    if mask.returns_text() && !column.ty.is_textual() {
        let message = format!(
            "the mask `{}` returns text, but the column has the type {}",
            mask.name(),
            column.ty
        );
        return Err(cannot_mask(column, message));
    }

    let lacks_key = match mask {
        Mask::Encrypt => keys.encryption.is_none(),
        _ => mask.is_keyed() && keys.hashes.is_none(),
    };
    if lacks_key && keys.is_partial {
        return Ok(MaskAction::KeyWithheld);
    }

    let no_key = |setting: &str| {
        let (name, mask) = (&column.name, mask.name());
        let message = format!(
            "the column `{name}` has the mask `{mask}`, which needs a key; set `{setting}` in \
             `Runi.toml`"
        );
        EngineError::Storage(StorageError::Secret {
            reference: setting.to_owned(),
            message,
        })
    };

    let keyed = |make: fn(&MaskKey) -> Option<KeyedHash>| {
        let secret = |message: String| {
            EngineError::Storage(StorageError::Secret {
                reference: "mask_key".to_owned(),
                message,
            })
        };
        let key = keys.hashes.as_ref().ok_or_else(|| no_key("mask_key"))?;
        let length = key.bytes().len();
        if length < MIN_KEY_LENGTH {
            return Err(secret(format!(
                "the key has {length} bytes, but it must have at least {MIN_KEY_LENGTH}"
            )));
        }
        let function = match &column.category {
            Some(category) => key.for_category(category).and_then(|key| make(&key)),
            None => make(key),
        };
        function
            .map(MaskAction::Keyed)
            .ok_or_else(|| secret("the key cannot be used".to_owned()))
    };

    Ok(match mask {
        Mask::Null => MaskAction::Null,
        Mask::Redact => MaskAction::Redact,
        Mask::Hash => keyed(KeyedHash::hash)?,
        Mask::Tokenise => keyed(KeyedHash::token)?,
        Mask::Encrypt => {
            let key = keys
                .encryption
                .as_ref()
                .ok_or_else(|| no_key("encryption_key"))?;
            MaskAction::Encrypt(Box::new(FieldCipher::new(key, contract, &column.name)))
        }
        Mask::Partial { keep } => MaskAction::Partial(*keep as usize),
        Mask::Generalise { to } => {
            MaskAction::Generalise(Generalisation::parse(to, ty).ok_or_else(|| {
                cannot_mask(
                    column,
                    format!("`{to}` is not a valid `to` for the type {}", column.ty),
                )
            })?)
        }
    })
}

fn cannot_mask(column: &SinkColumn, message: impl Into<String>) -> EngineError {
    EngineError::Other {
        context: format!("cannot mask the column `{}`", column.name),
        message: message.into(),
    }
}

/// Casts a column. A value that does not fit is an error, because a sink must not write null
/// instead.
pub(super) fn cast_to(array: &ArrayRef, ty: &DataType) -> Result<ArrayRef, EngineError> {
    if array.data_type() == ty {
        return Ok(Arc::clone(array));
    }
    let options = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    // The library's message contains the value, which may be sensitive.
    cast_with_options(array, ty, &options).map_err(|_| EngineError::Other {
        context: format!(
            "cannot convert a column from {} to {}, its type in the sink",
            array.data_type(),
            ty
        ),
        message: "a value is too large or too precise".to_owned(),
    })
}
