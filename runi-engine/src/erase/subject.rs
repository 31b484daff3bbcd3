//! The identifiers of a data subject, and their masked forms. They are never written to disk.

use super::datasets::KeyedMask;
use super::roles::SubjectIdentifier;
use super::targets::SearchedColumn;
use crate::error::EngineError;
use crate::mask::keys::stored_key;
use crate::mask::{MaskKey, MaskKeys, MaskPlan};
use crate::run::RunOptions;
use arrow::array::{ArrayRef, RecordBatch, StringViewArray};
use runi_formats::plain;
use runi_io::canonical;
use runi_io::types::to_arrow;
use runi_model::ir::SinkColumn;
use runi_model::types::DataType;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// An identifier value, after the masks in `keyed` were applied.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct KnownIdentifier {
    pub(super) identifier: usize,
    pub(super) keyed: Vec<KeyedMask>,
    pub(super) text: String,
}

pub(super) struct DataSubject<'a> {
    pub(super) identifiers: &'a [SubjectIdentifier],
    pub(super) known: HashSet<KnownIdentifier>,
    /// Known keys that also occur in another person's rows, such as the ID of a transferred order.
    pub(super) ambiguous: HashSet<KnownIdentifier>,
}

impl DataSubject<'_> {
    pub(super) fn values(&self, identifier: usize) -> impl Iterator<Item = &KnownIdentifier> {
        self.known
            .iter()
            .filter(move |known| known.identifier == identifier)
    }

    /// The subject's possible values in a column after decryption, each mapped to the identifiers
    /// that it represents.
    ///
    /// # Errors
    ///
    /// If a mask key is missing.
    pub(super) fn values_in(
        &self,
        column: &SearchedColumn,
        options: &RunOptions,
    ) -> Result<HashMap<String, Vec<KnownIdentifier>>, EngineError> {
        let mut texts: HashMap<String, Vec<KnownIdentifier>> = HashMap::new();
        let masks: HashSet<&Vec<KeyedMask>> = self
            .values(column.role.identifier)
            .map(|known| &known.keyed)
            .collect();

        for done in masks {
            let Some(rest) = column.form.keyed.strip_prefix(done.as_slice()) else {
                continue;
            };
            let ignores_formatting = column.ignores_formatting && done.is_empty();
            let spelled = |text: &str| {
                if ignores_formatting {
                    spellings(text).collect()
                } else {
                    vec![text.to_owned()]
                }
            };

            let known = self
                .values(column.role.identifier)
                .filter(|known| known.keyed == *done);
            let (origins, mut values): (Vec<&KnownIdentifier>, Vec<String>) = known
                .flat_map(|known| {
                    spelled(&known.text)
                        .into_iter()
                        .map(move |text| (known, text))
                })
                .unzip();

            // Rows that predate a mask hold the unmasked value.
            for keyed in std::iter::once(None).chain(rest.iter().map(Some)) {
                values = keyed.map_or_else(
                    || Ok(values.clone()),
                    |keyed| hashed(&values, keyed, options),
                )?;
                for (text, known) in values.iter().zip(&origins) {
                    texts
                        .entry(text.clone())
                        .or_default()
                        .push((*known).clone());
                }
            }
        }
        Ok(texts)
    }
}

/// The variants of a string that trimming and case conversion can produce.
fn spellings(text: &str) -> impl Iterator<Item = String> {
    [text, text.trim()].into_iter().flat_map(|text| {
        [
            text.to_owned(),
            text.to_lowercase(),
            text.to_uppercase(),
            initcap(text),
        ]
    })
}

/// Like SQL's `initcap`, for which each run of letters and digits is a word.
fn initcap(text: &str) -> String {
    let mut result = String::new();
    let mut is_in_word = false;
    for character in text.chars() {
        if is_in_word {
            result.extend(character.to_lowercase());
        } else {
            result.extend(character.to_uppercase());
        }
        is_in_word = character.is_alphanumeric();
    }
    result
}

/// Masks strings exactly as a sink would.
fn hashed(
    texts: &[String],
    keyed: &KeyedMask,
    options: &RunOptions,
) -> Result<Vec<String>, EngineError> {
    let keys = MaskKeys {
        hashes: Some(MaskKey::new(&stored_key(&keyed.key, options)?)),
        encryption: None,
        is_partial: false,
    };
    let name = "value".to_owned();
    let mask = Some(keyed.mask.clone());
    let category = keyed.category.clone();

    let values: ArrayRef = Arc::new(StringViewArray::from_iter_values(texts));
    let batch = RecordBatch::try_from_iter([(&name, values)])
        .map_err(EngineError::context("cannot mask a value"))?;
    let plan = MaskPlan::compile(
        "",
        &[SinkColumn {
            name,
            ty: DataType::String,
            nullable: true,
            mask,
            category,
        }],
        &batch.schema(),
        &keys,
    )?;

    let masked = plan.apply(&batch)?;
    (0..texts.len())
        .map(|row| Ok(canonical::text(masked.column(0), row)?.unwrap_or_default()))
        .collect()
}

/// The canonical string for comparing values of a type, such as `7` for `007`. `None` if `text` is
/// invalid for the type.
pub(super) fn canonical_text(ty: &DataType, text: &str) -> Option<String> {
    if ty.is_textual() {
        return Some(text.to_owned());
    }
    let (values, _) = plain::values(&to_arrow(ty), [Some(text.trim())]).ok()??;
    canonical::text(&values, 0).ok()?
}
