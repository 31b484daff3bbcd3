//! Masks. Null stays null.

use crate::cells::{self, start_of, unscaled};
use crate::rows::{cast, is_null};
use crate::run::HIDDEN;
use anyhow::{Context, Result, bail};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, StringViewArray, new_null_array};
use datafusion::arrow::compute::nullif;
use datafusion::arrow::datatypes::{DataType, Decimal128Type};
use datafusion::common::ScalarValue;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use std::io::Error;
use std::sync::Arc;

/// These texts are part of each key, so other texts would change all hashes and tokens.
const CATEGORY_DOMAIN: &str = "runi/mask/category/v1\0";
const TOKEN_DOMAIN: &str = "runi/mask/tokenise/v1\0";
const MIN_KEY_LENGTH: usize = 16;

#[derive(Debug, Clone, Copy)]
pub enum Mask {
    Null,
    /// `***` for text, and otherwise the zero of the type.
    Redact,
    /// HMAC-SHA-256, with the key in this environment variable. Each kind of sensitive data gets a key of its own from it.
    Hash(&'static str, Option<&'static str>),
    /// The same in the form of an identifier.
    Tokenise(&'static str, Option<&'static str>),
    /// Keeps only so many characters at the end.
    Partial(usize),
    /// Rounds down to a multiple of a number, or to the start of a period such as `month`.
    Generalise(&'static str),
}

impl Mask {
    pub(crate) fn apply(self, values: &ArrayRef) -> Result<ArrayRef> {
        let ty = values.data_type();
        let each = |mask: &dyn Fn(&str) -> String| -> Result<ArrayRef> {
            let masked = is_null(values)
                .into_iter()
                .enumerate()
                .map(|(row, is_null)| (!is_null).then(|| Ok(mask(&cells::text(values, row)?))).transpose());
            Ok(Arc::new(masked.collect::<Result<StringViewArray>>()?))
        };
        match self {
            Self::Null => Ok(new_null_array(ty, values.len())),
            Self::Redact if ty.is_string() => each(&|_| HIDDEN.to_owned()),
            Self::Redact => {
                let zero = match ty {
                    DataType::Struct(_) => return Self::Null.apply(values),
                    DataType::List(item) => ScalarValue::List(ScalarValue::new_list_nullable(&[], item.data_type())),
                    _ => ScalarValue::new_zero(ty).or_else(|_| ScalarValue::Int64(Some(0)).cast_to(ty))?,
                };
                Ok(nullif(&zero.to_array_of_size(values.len())?, &BooleanArray::from(is_null(values)))?)
            }
            Self::Hash(variable, category) => {
                let hmac = Hmac::<Sha256>::new_from_slice(&key(variable, category)?)?;
                each(&|text| hmac.clone().chain_update(text).finalize().into_bytes().iter().map(|byte| format!("{byte:02x}")).collect())
            }
            Self::Tokenise(variable, category) => {
                let hmac = Hmac::<Sha256>::new_from_slice(
                    &Sha256::new().chain_update(TOKEN_DOMAIN).chain_update(key(variable, category)?).finalize(),
                )?;
                each(&|text| token(&hmac.clone().chain_update(text).finalize().into_bytes()))
            }
            Self::Partial(keep) => each(&|text| {
                let count = text.chars().count();
                let hidden = if count <= keep { count } else { count - keep };
                std::iter::repeat_n('*', hidden).chain(text.chars().skip(hidden)).collect()
            }),
            Self::Generalise(period) if ty.is_temporal() => start_of(period, values),
            Self::Generalise(step) => round_down(values, step),
        }
    }
}

fn key(variable: &str, category: Option<&str>) -> Result<Vec<u8>> {
    let Some(key) = std::env::var(variable).ok().filter(|key| key.len() >= MIN_KEY_LENGTH) else {
        bail!(Error::other(format!(
            "the environment variable {variable} must contain the key for masks, with at least {MIN_KEY_LENGTH} bytes"
        )));
    };
    let Some(category) = category else { return Ok(key.into_bytes()) };
    Ok(Hmac::<Sha256>::new_from_slice(key.as_bytes())?
        .chain_update(CATEGORY_DOMAIN)
        .chain_update(category)
        .finalize()
        .into_bytes()
        .to_vec())
}

/// The first 26 digits of a digest in base 32.
fn token(digest: &[u8]) -> String {
    let bit = |at: usize| usize::from(digest[at / 8] >> (7 - at % 8) & 1);
    let digit = |at: usize| b"abcdefghijklmnopqrstuvwxyz234567"[(0..5).fold(0, |digit, next| digit * 2 + bit(at * 5 + next))];
    "tok_".chars().chain((0..26).map(|at| char::from(digit(at)))).collect()
}

/// If the multiple does not fit the type, the result is its lowest value.
fn round_down(values: &ArrayRef, step: &str) -> Result<ArrayRef> {
    let (lowest, scale) = match values.data_type() {
        DataType::Decimal128(precision, scale) => (1 - 10_i128.pow((*precision).into()), *scale),
        ty if ty.is_unsigned_integer() => (0, 0),
        ty if ty.is_integer() => (-1 << (8 * ty.primitive_width().unwrap_or(8) - 1), 0),
        ty => bail!("values of the type {ty} cannot be generalised"),
    };
    let (step, wide) = (unscaled(step, scale).filter(|step| *step > 0).context("the step is invalid")?, DataType::Decimal128(38, scale));
    let floor = |value: i128| value.saturating_sub(value.rem_euclid(step)).max(lowest);
    cast(&cast(values, &wide)?.as_primitive::<Decimal128Type>().unary::<_, Decimal128Type>(floor).with_data_type(wide), values.data_type())
}
