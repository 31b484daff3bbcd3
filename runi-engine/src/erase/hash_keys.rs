//! Detects the outputs whose hashes and tokens an erasure cannot reproduce.
//!
//! A search hashes the subject's identifiers with today's keys and masks, so it misses the rows that
//! were stored with others. The state of each dataset records which ones its rows may have.

use super::datasets::KeyedMask;
use super::subject::DataSubject;
use super::targets::{ErasureTarget, SearchedColumn};
use crate::error::EngineError;
use crate::labels::stored_layouts;
use crate::mask::MaskKey;
use crate::run::RunOptions;
use runi_io::dataset::{DatasetLayout, Fingerprint, StoredColumn};
use runi_io::secret::existing_key;
use runi_model::contract::Mask;
use runi_model::ir::{Pipeline, SinkNode};
use std::collections::{BTreeMap, BTreeSet};

/// The mask keys of an environment, by their secret references.
pub(super) struct CurrentKeys<'a>(BTreeMap<&'a str, MaskKey>);

impl<'a> CurrentKeys<'a> {
    /// Omits missing keys, which the search reports where it needs them.
    pub(super) fn find(pipelines: &'a [Pipeline], options: &RunOptions) -> Self {
        let references: BTreeSet<&str> = pipelines
            .iter()
            .filter_map(|pipeline| pipeline.mask_key.as_deref())
            .collect();

        let keys = references.into_iter().filter_map(|reference| {
            let secret = existing_key(reference, &options.secrets, &options.root).ok()?;
            Some((reference, MaskKey::new(&secret)))
        });
        Self(keys.collect())
    }

    /// The names of the columns that may have an identifier of the subject under another key or
    /// mask.
    ///
    /// # Errors
    /// If the state of the target cannot be read.
    pub(super) fn unmatchable_columns(
        &self,
        target: &ErasureTarget<'_>,
        subject: &DataSubject<'_>,
        options: &RunOptions,
    ) -> Result<BTreeSet<String>, EngineError> {
        let searched: Vec<&SearchedColumn> = target
            .columns()
            .filter(|column| subject.values(column.role.identifier).next().is_some())
            .collect();
        let Some(sink) = target.sink.filter(|_| !searched.is_empty()) else {
            return Ok(BTreeSet::new());
        };

        let current = self.0.values().map(|key| key.fingerprint(None)).collect();
        let mut names = BTreeSet::new();
        for layout in stored_layouts(&sink.dataset_location(), options)? {
            let has_other_key = !layout.hash_keys().is_subset(&current);

            for column in &searched {
                let masks = &column.form.keyed;
                let has_other_mask = stored_column(&layout, sink, &column.name)
                    .is_some_and(|stored| !self.reproduces(stored, masks));
                if has_other_mask || has_other_key && !masks.is_empty() {
                    names.insert(column.name.clone());
                }
            }
        }
        Ok(names)
    }

    /// Whether `masks` include the hash or token with which the sink has stored a column, if any.
    fn reproduces(&self, stored: &StoredColumn, masks: &[KeyedMask]) -> bool {
        if !stored.mask.as_ref().is_some_and(Mask::is_keyed) {
            return true;
        }

        masks.iter().any(|keyed| {
            let has_key = stored.mask_key.is_none() || stored.mask_key == self.fingerprint(keyed);
            stored.mask.as_ref() == Some(&keyed.mask) && has_key
        })
    }

    fn fingerprint(&self, keyed: &KeyedMask) -> Option<Fingerprint> {
        let key = self.0.get(keyed.key.as_str())?;
        Some(key.fingerprint(keyed.category.as_deref()))
    }
}

/// The stored counterpart of the column `name` of a sink, which may have a former name.
fn stored_column<'l>(
    layout: &'l DatasetLayout,
    sink: &SinkNode,
    name: &str,
) -> Option<&'l StoredColumn> {
    let renames = sink.contract.iter().flat_map(|it| &it.contract.renamed);
    let former_names = renames
        .filter(|it| it.to == name)
        .map(|it| it.from.as_str());

    std::iter::once(name)
        .chain(former_names)
        .find_map(|name| layout.column(name))
}
