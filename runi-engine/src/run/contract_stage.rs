//! Checks the rules, keys and references of a contract in one stage of a tree.

use super::context::RunContext;
use super::distributed::Channel;
use super::key_versions::AcrossFiles;
use super::meter::{Counter, StageMeter};
use super::output::PieceOutput;
use super::profile::RuleProfile;
use super::retraction::KeyDelivery;
use super::scan::RejectedRows;
use super::since::NewRowFilter;
use super::stream::RepeatedRows;
use super::validation::ProvenRules;
use crate::error::EngineError;
use crate::labels::IncompleteColumn;
use crate::quarantine::QuarantineReason;
use crate::rules::freshness::{NewestTimestamp, SourceAge};
use crate::rules::keys::{self, BatchPosition, DuplicateCounts, DuplicateKeys, KeyCollector};
use crate::rules::references::{ReferenceSet, SelfReference, mark_self_references};
use crate::rules::{ContractRules, RuleInfo, RuleMask, RuleVerdicts};
use arrow::array::{AsArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::nullif;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use runi_formats::parquet::ParquetCatalog;
use runi_io::batches::without_nulls;
use runi_io::dataset::Fingerprint;
use runi_io::keys::BatchEntries;
use runi_io::rows::{CellFailures, DELETED, RowBatch};
use runi_model::contract::{DuplicatePolicy, OnFail};
use runi_model::ir::{ContractBinding, DELETED_FIELD, NodeId};
use runi_model::record::StageKind;
use runi_model::sql::SqlBindings;
use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// The values of a referenced column. They are set when its source is read completely.
pub(crate) type SharedSet = Arc<OnceLock<ReferenceSet>>;

/// Finds the values of a column of a contract, and when they are available. `None` if the reference
/// is not checked.
pub(crate) type FindReferences<'s> =
    dyn FnMut(&str, &str) -> Option<(SharedSet, ReferenceAvailability)> + 's;

pub(crate) struct ContractStage {
    pub(crate) meter: Arc<StageMeter>,
    kind: StageKind,
    pub(crate) binding: Arc<ContractBinding>,
    rules: ContractRules,
    /// The rules that are not evaluated. Only for sources.
    proven: Option<ProvenRules>,
    /// The rules with the policy `quarantine`.
    quarantine: RuleMask,
    /// The rules with the policy `fail`.
    fail: RuleMask,
    /// The rules that make a row invalid.
    invalidating: RuleMask,
    sensitive: FxHashSet<String>,
    /// The columns that the older rows of a dataset lack. Only for sources.
    incomplete_columns: Vec<IncompleteColumn>,
    keys: Vec<KeyStage>,
    references: Vec<ReferenceStage>,
    /// References of the contract of a source to itself.
    self_references: Vec<SelfReference>,
    /// The `@freshness` column. Only for sources.
    freshness: Option<String>,
    /// Knows the invalid rows that an earlier run has quarantined. Only for sources with `since=`.
    pub(crate) new_rows: Option<Arc<NewRowFilter>>,
    /// The rows that an earlier batch of a stream has checked already. Only for sources.
    pub(crate) repeated: Option<RepeatedRows>,
    /// The column that marks the before-images of rows in a CDC stream.
    old: Option<&'static str>,
    /// Only for sources with `deleted=`.
    pub(crate) feed_deletes: Option<FeedDeletes>,
    /// The rules that do not apply to the deletes of a sink.
    exempt_for_deletes: Option<RuleMask>,
    /// See [`SinkNode::duplicates_from`](runi_model::ir::SinkNode::duplicates_from).
    pub(crate) duplicates_from: Option<String>,
    /// Set if the primary key only has to be unique within each file.
    across_files: Option<AcrossFiles>,
    /// Collects the rows that do not pass. Only for sources that a `select` scans directly.
    pub(crate) rejected: Option<Arc<RejectedRows>>,
}

/// The deletes that a source reads from a change data feed.
pub(crate) struct FeedDeletes {
    /// The field of `deleted=`.
    pub(crate) field: String,
    pub(crate) source: NodeId,
    /// The deliveries of the source. Empty unless they let every sink delete a row by its key alone.
    pub(crate) deliveries: Vec<KeyDelivery>,
}

/// Identifies a key of a contract within a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct KeyId {
    /// The index of the contract's meter.
    pub(super) stage: usize,
    pub(super) bit: usize,
}

struct KeyStage {
    bit: usize,
    is_primary: bool,
    collector: KeyCollector,
    duplicates: OnceLock<DuplicateKeys>,
}

struct ReferenceStage {
    bit: usize,
    column: usize,
    set: SharedSet,
    available: ReferenceAvailability,
}

/// When the values of a reference are available.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReferenceAvailability {
    /// Before the first row: this tree waits until another tree has read them.
    Before,
    /// After the last row of the source of this tree. The rows wait until then.
    After,
    /// After the last row of this source, because the source refers to itself. So the validity of a
    /// row depends on other rows.
    SelfReference,
}

impl ContractStage {
    /// Compiles the rules of `binding` for rows of `schema`.
    pub(crate) fn compile(
        name: &str,
        kind: StageKind,
        binding: &Arc<ContractBinding>,
        schema: &SchemaRef,
        sensitive: &[String],
        context: &RunContext,
        find_references: &mut FindReferences<'_>,
    ) -> Result<Self, EngineError> {
        let rules = ContractRules::compile(&binding.contract, schema, &mut |sql| {
            context.compile(sql, schema, &SqlBindings::new())
        })?;
        let labels = rules
            .rules()
            .iter()
            .map(|info| (info.name(), info.title.clone(), info.on_fail))
            .collect();

        let mut keys = Vec::new();
        // All keys of a contract share the memory.
        let budget = (keys::BUDGET / rules.keys().count().max(1)).max(1 << 20);
        for (bit, key) in rules.keys() {
            keys.push(KeyStage {
                bit,
                is_primary: key.primary,
                collector: KeyCollector::with_budget(key, schema, &context.spool_dir, budget)?,
                duplicates: OnceLock::new(),
            });
        }

        let mut self_references = Vec::new();
        let references = rules
            .references()
            .filter_map(|(bit, reference)| {
                let column = schema.index_of(&reference.column).ok()?;
                let (set, available) = find_references(&reference.contract, &reference.target)?;
                let target = schema
                    .index_of(&reference.target)
                    .ok()
                    .filter(|_| available == ReferenceAvailability::SelfReference);
                self_references.extend(target.map(|target| SelfReference {
                    bit,
                    column,
                    target,
                }));
                Some(ReferenceStage {
                    bit,
                    column,
                    set,
                    available,
                })
            })
            .collect();

        let freshness = binding
            .contract
            .freshness
            .as_ref()
            .filter(|_| kind == StageKind::Source);
        Ok(Self {
            meter: Arc::new(StageMeter::new(name, kind, Vec::new(), labels)),
            kind,
            binding: Arc::clone(binding),
            quarantine: rules.with_policy(&[OnFail::Quarantine]),
            fail: rules.with_policy(&[OnFail::Fail]),
            invalidating: rules.with_policy(&[OnFail::Quarantine, OnFail::Fail]),
            rules,
            proven: None,
            sensitive: sensitive.iter().cloned().collect(),
            incomplete_columns: if kind == StageKind::Source {
                context.incomplete_columns(name).to_vec()
            } else {
                Vec::new()
            },
            keys,
            references,
            self_references,
            freshness: freshness.map(|freshness| freshness.column.clone()),
            new_rows: None,
            repeated: None,
            feed_deletes: None,
            exempt_for_deletes: None,
            duplicates_from: None,
            across_files: None,
            rejected: None,
            old: context
                .stream
                .as_ref()
                .filter(|stream| stream.is_cdc())
                .map(|_| {
                    if kind == StageKind::Sink {
                        DELETED
                    } else {
                        DELETED_FIELD
                    }
                }),
        })
    }

    /// Exempts the rows that [`DELETED`] marks from every `@rule`, and from the rules of the columns
    /// that a delete does not need.
    pub(crate) fn exempt_deletes(&mut self, is_ignored: impl Fn(&str) -> bool) {
        self.exempt_for_deletes = Some(self.rules.select(|rule| {
            rule.columns.is_empty() || rule.columns.iter().any(|column| is_ignored(column))
        }));
    }

    /// Keeps the primary key from rejecting rows that separate runs would have accepted. `dir` is for
    /// temporary files.
    pub(crate) fn check_key_per_file(&mut self, policy: AcrossFiles, dir: &Path) {
        let Some(declared) = self.binding.contract.primary_key() else {
            return;
        };

        // A rule that needs all rows could still reject the row that has replaced the others.
        let is_early =
            |reference: &ReferenceStage| reference.available == ReferenceAvailability::Before;
        let is_final = self.keys.len() == 1 && self.references.iter().all(is_early);
        let policy = match policy {
            AcrossFiles::Supersede if is_final => AcrossFiles::Supersede,
            // The user has chosen what happens to duplicates.
            _ if declared.has_explicit_policy() => return,
            AcrossFiles::Supersede => AcrossFiles::Fail,
            other => other,
        };

        let budget = (keys::BUDGET / self.keys.len().max(1)).max(1 << 20);
        if declared.duplicates != DuplicatePolicy::KeepFirst
            && let Some(key) = self.keys.iter_mut().find(|key| key.is_primary)
            && self.invalidating.contains(key.bit)
        {
            key.collector.check_per_file(dir, budget);
            self.across_files = Some(policy);
        }
    }

    /// Stops evaluating the rules that the writer of the source has checked.
    pub(crate) fn rely_on(&mut self, proven: ProvenRules) {
        self.skip_rules(&proven.names);
        self.proven = Some(proven);
    }

    /// Stops evaluating the rules with these names.
    pub(crate) fn skip_rules(&mut self, names: &[String]) {
        self.rules.skip(names);

        // Without its stage, a key needs no pass over the source.
        let is_skipped = self.rules.select(|rule| names.contains(&rule.name()));
        self.keys.retain(|key| !is_skipped.contains(key.bit));
    }

    /// Stops evaluating warnings and `@freshness`. They reject no row, so no validation record can
    /// prove them.
    pub(crate) fn skip_reports(&mut self) {
        let rules = self.rules.rules().iter();
        let warnings = rules.filter(|rule| rule.on_fail == OnFail::Warn);
        let names: Vec<String> = warnings.map(RuleInfo::name).collect();

        self.skip_rules(&names);
        self.freshness = None;
    }

    /// Stops checking that the required `columns` have values.
    pub(crate) fn allow_nulls<'a>(&mut self, columns: impl IntoIterator<Item = &'a str>) {
        let rule_name = |column: &str| format!("required:{column}");
        let names: Vec<String> = columns.into_iter().map(rule_name).collect();
        self.rules.skip(&names);
    }

    /// Stops evaluating the rules that the types and statistics of the files prove. Returns the
    /// rules that remain, and how many are proven, also by the writer of the files.
    pub(crate) fn skip_proven(&mut self, files: &Arc<ParquetCatalog>) -> RuleProfile {
        let open_before = self.open_rules().count();
        self.rules.skip_proven(files);

        let checked: Vec<String> = self.open_rules().map(RuleInfo::name).collect();
        let by_writer = self.proven.as_ref().map_or(0, |proven| proven.names.len());
        RuleProfile {
            proven: (by_writer + open_before - checked.len()) as u64,
            checked,
        }
    }

    /// The rules that are evaluated. A reference is not, unless the scenario reads its target.
    fn open_rules(&self) -> impl Iterator<Item = &RuleInfo> {
        self.rules.rules().iter().filter(|rule| {
            let has_target = self.references.iter().any(|it| it.bit == rule.bit);
            !self.rules.is_skipped(rule.bit) && (rule.id != "references" || has_target)
        })
    }

    /// Stops evaluating the rules of the fields that the source has checked and left out.
    pub(crate) fn skip_fields(&mut self, fields: &BTreeSet<usize>) {
        self.rules.skip_fields(fields);
    }

    /// Whether anything other than the keys has to see each row.
    pub(crate) fn has_row_checks(&self) -> bool {
        self.rules.has_open_checks()
            || !self.references.is_empty()
            || self.freshness.is_some()
            || self.repeated.is_some()
    }

    /// Whether the stage has to see the rows, because some may violate a rule.
    pub(crate) fn needs_rows(&self) -> bool {
        let is_unique = |key: &KeyStage| key.duplicates.get().is_some_and(DuplicateKeys::is_empty);
        self.has_row_checks() || !self.keys.iter().all(is_unique)
    }

    /// The fields that the remaining rules on single values read, by index.
    pub(crate) fn checked_fields(&self) -> impl Iterator<Item = usize> {
        self.rules.checked_fields()
    }

    /// The fields that the remaining `@rule`s, keys, references and `@freshness` read, by index.
    pub(crate) fn columns_of_row_rules(&self, schema: &SchemaRef) -> BTreeSet<usize> {
        let keys = self.rules.keys();
        let keys = keys.filter(|(bit, _)| self.keys.iter().any(|key| key.bit == *bit));
        let freshness = self.binding.contract.freshness.iter();
        let names = keys
            .flat_map(|(_, key)| key.columns.iter().chain(&key.order))
            .chain(freshness.map(|freshness| &freshness.column));

        names
            .chain(self.feed_deletes.iter().map(|feed| &feed.field))
            .flat_map(|name| schema.index_of(name))
            .chain(self.references.iter().map(|reference| reference.column))
            .chain(self.self_references.iter().map(|it| it.target))
            .chain(self.rules.condition_fields())
            .collect()
    }

    /// The columns of the primary key, by index, if no row that passes can violate it.
    pub(crate) fn enforced_key(&self, schema: &SchemaRef) -> Option<Vec<usize>> {
        let (bit, key) = self.rules.keys().find(|(_, key)| key.primary)?;
        let allows_nulls = self.rules.rules().iter().any(|rule| {
            rule.id == "required"
                && rule.on_fail == OnFail::Warn
                && rule.columns.iter().any(|name| key.columns.contains(name))
        });
        if allows_nulls || self.across_files.is_some() || !self.invalidating.contains(bit) {
            return None;
        }

        let columns = key.columns.iter();
        columns.map(|name| schema.index_of(name).ok()).collect()
    }

    pub(crate) fn proven(&self) -> Option<&ProvenRules> {
        self.proven.as_ref()
    }

    /// Whether rows must wait until all rows were read.
    pub(crate) fn is_barrier(&self) -> bool {
        let late = |reference: &ReferenceStage| {
            reference.available != ReferenceAvailability::Before && reference.set.get().is_none()
        };
        self.keys.iter().any(|key| key.duplicates.get().is_none())
            || self.references.iter().any(late)
    }

    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Whether waiting rows can be spooled to a file, which loses their origin. Rows of a source
    /// need their origin for the quarantine, and the size of the file limits their memory.
    pub(crate) fn may_spool(&self) -> bool {
        self.kind != StageKind::Source
    }

    /// Finds the violated rules of each row. Excludes keys and references that need all rows.
    pub(crate) fn mark(
        &self,
        rows: &RowBatch,
        failures: &[CellFailures],
    ) -> Result<RuleVerdicts, EngineError> {
        let mut verdicts = self.rules.evaluate(&rows.batch, failures)?;
        self.mark_references(ReferenceAvailability::Before, rows, &mut verdicts)?;

        if let Some(exempt) = &self.exempt_for_deletes
            && let Some(deleted) = rows.batch.column_by_name(DELETED)
            && let Some(deleted) = deleted.as_boolean_opt()
        {
            verdicts.clear_rows(&without_nulls(deleted.values().clone(), deleted), exempt);
        }
        Ok(verdicts)
    }

    fn mark_references(
        &self,
        available: ReferenceAvailability,
        rows: &RowBatch,
        verdicts: &mut RuleVerdicts,
    ) -> Result<(), EngineError> {
        for reference in self
            .references
            .iter()
            .filter(|reference| reference.available == available)
        {
            let set = reference.set.get().ok_or_else(|| {
                let reason = format!(
                    "`{}` started before the referenced values were available",
                    self.meter.name()
                );
                EngineError::bug("cannot check a reference", reason)
            })?;
            set.mark(&rows.batch, reference.column, verdicts, reference.bit)?;
        }
        Ok(())
    }

    /// Marks rows whose reference to the same source leads to no valid row. Call it with all rows,
    /// after all other rules.
    pub(crate) fn mark_self_references(
        &self,
        rows: &mut [(&RecordBatch, &mut RuleVerdicts)],
    ) -> Result<(), EngineError> {
        let batches = rows.iter().map(|(batch, _)| self.with_null_deletes(batch));
        let batches = batches.collect::<Result<Vec<_>, _>>()?;

        let mut current: Vec<(&RecordBatch, &mut RuleVerdicts)> = Vec::new();
        for (batch, (_, verdicts)) in batches.iter().zip(rows.iter_mut()) {
            current.push((batch, &mut **verdicts));
        }
        mark_self_references(&mut current, &self.self_references, &self.invalidating)
    }

    /// Replaces all values in the deletes of a change data feed with null. Those rows no longer
    /// exist, so they can neither duplicate a value nor satisfy a reference.
    pub(super) fn with_null_deletes(
        &self,
        batch: &RecordBatch,
    ) -> Result<RecordBatch, EngineError> {
        let feed = self.feed_deletes.as_ref();
        let deletes = feed.and_then(|feed| batch.column_by_name(&feed.field)?.as_boolean_opt());
        let Some(deletes) = deletes.filter(|deletes| deletes.true_count() > 0) else {
            return Ok(batch.clone());
        };

        let columns = std::iter::zip(batch.schema_ref().fields(), batch.columns());
        columns
            .map(|(field, column)| Ok((field.name(), nullif(column, deletes)?, true)))
            .collect::<Result<Vec<_>, ArrowError>>()
            .and_then(RecordBatch::try_from_iter_with_nullable)
            .map_err(EngineError::context("cannot exclude the deleted rows"))
    }

    pub(crate) fn refers_to_itself(&self) -> bool {
        !self.self_references.is_empty()
    }

    /// Whether the other rules or columns decide which of several rows with the same key is kept.
    pub(crate) fn keeps_first(&self) -> bool {
        matches!(self.across_files, Some(AcrossFiles::Supersede))
            || self.keys.iter().any(|key| key.collector.ignores_invalid())
            || self.feed_deletes.is_some() && self.keys.iter().any(|key| !key.is_primary)
    }

    /// Collects the keys of the rows, to find duplicates later. Without `verdicts`, all rows count
    /// as valid.
    pub(crate) fn collect_keys(
        &self,
        rows: &RowBatch,
        verdicts: Option<&RuleVerdicts>,
        position: BatchPosition,
    ) -> Result<(), EngineError> {
        let entries = self.key_entries(rows, verdicts, position)?;
        let mut open = std::iter::zip(self.open_keys(), entries);
        open.try_for_each(|(key, (_, entries))| key.collector.add_entries(&entries))
    }

    /// Like [`Self::collect_keys`], but returns the entries instead of keeping them.
    pub(super) fn key_entries(
        &self,
        rows: &RowBatch,
        verdicts: Option<&RuleVerdicts>,
        position: BatchPosition,
    ) -> Result<Vec<(KeyId, BatchEntries)>, EngineError> {
        let invalid = verdicts.map(|verdicts| verdicts.rows_with(&self.invalidating));
        let file = rows.origin.iter().map(|it| it.chunk.file.as_bytes());
        let file = Fingerprint::of(file).to_bits();

        let entries = |key: &KeyStage| {
            let batch = if key.is_primary {
                rows.batch.clone()
            } else {
                self.with_null_deletes(&rows.batch)?
            };
            let entries = key
                .collector
                .entries(&batch, invalid.as_ref(), position, file)?;
            Ok((self.key_id(key), entries))
        };
        self.open_keys().map(entries).collect()
    }

    /// The keys whose duplicates this process does not know.
    fn open_keys(&self) -> impl Iterator<Item = &KeyStage> {
        self.keys
            .iter()
            .filter(|key| key.duplicates.get().is_none())
    }

    fn key_id(&self, key: &KeyStage) -> KeyId {
        KeyId {
            stage: self.meter.index(),
            bit: key.bit,
        }
    }

    pub(super) fn key_ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys.iter().map(|key| self.key_id(key))
    }

    /// A new collector for a key. `None` if it belongs to another contract.
    pub(super) fn empty_collector(&self, id: KeyId) -> Option<KeyCollector> {
        let key = self.keys.iter().find(|key| self.key_id(key) == id)?;
        Some(key.collector.empty_copy())
    }

    /// Whether the rows of `output` can be checked against all keys.
    pub(super) fn knows_duplicates(&self, output: &PieceOutput) -> bool {
        self.keys
            .iter()
            .all(|key| self.duplicates(key, output).is_some())
    }

    /// A task of a distributed run brings the duplicates among its own rows.
    fn duplicates<'a>(
        &self,
        key: &'a KeyStage,
        output: &'a PieceOutput,
    ) -> Option<&'a DuplicateKeys> {
        match &output.task {
            Some(task) => task.duplicates.get(&self.key_id(key)),
            None => key.duplicates.get(),
        }
    }

    /// Like [`Self::finish_keys`], with the results of executors.
    pub(super) fn finish_keys_with(
        &self,
        counts: &BTreeMap<KeyId, DuplicateCounts>,
    ) -> Result<(), EngineError> {
        for key in &self.keys {
            let counts = counts.get(&self.key_id(key)).copied().unwrap_or_default();
            key.duplicates
                .get_or_init(|| DuplicateKeys::with_counts(counts));
        }
        self.finish_keys()
    }

    /// Finds the duplicates. Call it after [`Self::collect_keys`] for all rows.
    ///
    /// # Errors
    /// [`EngineError::DuplicateKeys`] if the scenario's own query has broken the key of a sink, and
    /// [`EngineError::KeyInSeveralFiles`] if no version of a key can be chosen.
    pub(crate) fn finish_keys(&self) -> Result<(), EngineError> {
        for key in &self.keys {
            if key.duplicates.get().is_none() {
                let _ = key.duplicates.set(key.collector.finish()?);
            }
        }

        let duplicates = self.primary_key().and_then(|key| key.duplicates.get());
        if let Some(cause) = &self.duplicates_from
            && let Some(duplicates) = duplicates.filter(|found| !found.is_empty())
            && let Some(key) = self.binding.contract.primary_key()
        {
            return Err(EngineError::DuplicateKeys {
                stage: self.meter.name().to_owned(),
                key: key.columns.join(", "),
                count: duplicates.len(),
                cause: cause.clone(),
            });
        }

        let count = match (&self.across_files, duplicates) {
            (Some(AcrossFiles::Fail), Some(found)) => found.counts.keys_in_several_files,
            (Some(AcrossFiles::FailIfSeveral(seen)), Some(found)) if seen.has_several() => {
                found.len()
            }
            _ => 0,
        };
        match self.binding.contract.primary_key() {
            Some(key) if count > 0 => Err(EngineError::KeyInSeveralFiles {
                stage: self.meter.name().to_owned(),
                key: key.columns.join(", "),
                count,
            }),
            _ => Ok(()),
        }
    }

    fn primary_key(&self) -> Option<&KeyStage> {
        self.keys.iter().find(|key| key.is_primary)
    }

    /// Checks the keys and references that need all rows.
    pub(crate) fn mark_waiting(
        &self,
        rows: &RowBatch,
        position: BatchPosition,
        verdicts: &mut RuleVerdicts,
        output: &PieceOutput,
    ) -> Result<(), EngineError> {
        self.mark_duplicates(rows, position, verdicts, output)?;
        self.mark_references(ReferenceAvailability::After, rows, verdicts)
    }

    pub(crate) fn mark_duplicates(
        &self,
        rows: &RowBatch,
        position: BatchPosition,
        verdicts: &mut RuleVerdicts,
        output: &PieceOutput,
    ) -> Result<(), EngineError> {
        for key in &self.keys {
            if let Some(duplicates) = self.duplicates(key, output) {
                duplicates.mark(&rows.batch, position, verdicts, key.bit)?;
            }
        }
        Ok(())
    }

    /// Quarantines the invalid rows, updates the row counts and returns the valid rows.
    pub(crate) fn split(
        &self,
        rows: &RowBatch,
        position: BatchPosition,
        verdicts: &RuleVerdicts,
        output: &mut PieceOutput,
    ) -> Result<RowBatch, EngineError> {
        let passed = self.split_current(rows, position, verdicts, output)?;
        if let Some(rejected) = &self.rejected
            && let Some(positions) = RejectedRows::positions(rows, &passed)?
        {
            match &mut output.task {
                Some(task) => task.staged.push((Channel::Rejected, positions)),
                None => rejected.add(&positions),
            }
        }
        Ok(passed)
    }

    /// Like [`Self::split_all`], after it has dropped the outdated versions of rows.
    fn split_current(
        &self,
        rows: &RowBatch,
        position: BatchPosition,
        verdicts: &RuleVerdicts,
        output: &mut PieceOutput,
    ) -> Result<RowBatch, EngineError> {
        let before_images = self
            .old
            .and_then(|name| rows.batch.column_by_name(name)?.as_boolean_opt());
        let versions = self
            .primary_key()
            .and_then(|key| self.duplicates(key, output))
            .filter(|found| found.counts.keys_in_several_files > 0);
        let invalid = || verdicts.rows_with(&self.invalidating);

        let outdated = match (before_images, versions) {
            // An invalid before-image was either quarantined when it was inserted, or is replaced
            // by an after-image with the same key.
            (Some(old), _) => Some(old.values() & &invalid()),
            // An invalid version is quarantined, as it would be in a run of its own.
            (None, Some(versions)) => {
                Some(&versions.superseded(&rows.batch, position)? & &!&invalid())
            }
            (None, None) => None,
        };
        let retracted = self.retract_invalid_deletes(rows, verdicts, output)?;
        let Some(outdated) = outdated.into_iter().chain(retracted).reduce(|a, b| &a | &b) else {
            return self.split_all(rows, verdicts, output);
        };

        let keep = !&outdated;
        output.count(
            &self.meter,
            Counter::Outdated,
            rows.len() - keep.count_set_bits(),
        );
        let rows = rows
            .filter(&keep)
            .map_err(EngineError::context("cannot filter rows"))?;
        self.split_all(&rows, &verdicts.filter(&keep), output)
    }

    /// Retracts the keys of the deletes that violate the contract, and returns these rows, if there
    /// are any. No step may see their values, but the sinks may have an earlier, valid version.
    fn retract_invalid_deletes(
        &self,
        rows: &RowBatch,
        verdicts: &RuleVerdicts,
        output: &mut PieceOutput,
    ) -> Result<Option<BooleanBuffer>, EngineError> {
        let Some(feed) = &self.feed_deletes else {
            return Ok(None);
        };
        let deletes = rows.batch.column_by_name(&feed.field);
        let Some(deletes) = deletes.and_then(|column| column.as_boolean_opt()) else {
            return Ok(None);
        };
        let invalid = deletes.values() & &verdicts.rows_with(&self.invalidating);
        if invalid.count_set_bits() == 0 {
            return Ok(None);
        }

        if feed.deliveries.is_empty() {
            return Err(EngineError::Storage(runi_io::StorageError::BadInput {
                source_name: self.meter.name().to_owned(),
                file: "the change data feed".to_owned(),
                message: "deletes a row that violates the contract of the source; move its rules \
                          to the contract of the sink, where they do not apply to deletes, or \
                          reload with `--full-refresh`"
                    .to_owned(),
            }));
        }

        let deleted = rows
            .filter(&invalid)
            .map_err(EngineError::context("cannot filter rows"))?;
        KeyDelivery::report_all(&feed.deliveries, feed.source, &deleted.batch, output)?;
        Ok(Some(invalid))
    }

    fn split_all(
        &self,
        rows: &RowBatch,
        verdicts: &RuleVerdicts,
        output: &mut PieceOutput,
    ) -> Result<RowBatch, EngineError> {
        if verdicts.is_clean() {
            self.pass(rows, output)?;
            return Ok(rows.clone());
        }

        for (rule, count) in verdicts.counts().into_iter().enumerate() {
            if count > 0 {
                output
                    .tally
                    .add(&self.meter, Counter::Violation(rule), count);
            }
        }

        let failed = verdicts.rows_with(&self.fail);
        if let Some(row) = failed.set_indices().next() {
            return Err(self.failure(rows, verdicts, row));
        }

        let invalid = verdicts.rows_with(&self.invalidating);
        let new = match (&self.repeated, &self.new_rows) {
            (Some(repeated), _) => &invalid & &!&repeated.rows(&rows.batch)?,
            (None, Some(new_rows)) => new_rows.select_invalid(rows, &invalid)?,
            (None, None) => invalid.clone(),
        };
        let count = new.count_set_bits();
        output.count(
            &self.meter,
            Counter::Repeated,
            invalid.count_set_bits() - count,
        );
        if count > 0 {
            output.count(&self.meter, Counter::Quarantined, count);
            let reasons = |row: usize| {
                let broken = verdicts
                    .broken(row)
                    .filter(|rule| self.quarantine.contains(*rule));
                let reason = |rule: usize| {
                    let info = self.rules.rules().get(rule)?;
                    let error = self.rules.explain(rule, &rows.batch, row, &self.sensitive);
                    Some(QuarantineReason {
                        rule: info.name(),
                        title: info.title.clone(),
                        error,
                    })
                };
                broken.filter_map(reason).collect()
            };
            output.quarantine.push_rows(
                self.meter.name(),
                Some(&self.binding),
                rows,
                &new,
                &reasons,
                &self.sensitive,
            )?;
        }

        let passed = rows
            .filter(&!&invalid)
            .map_err(EngineError::context("cannot filter rows"))?;
        self.pass(&passed, output)?;
        Ok(passed)
    }

    /// Counts the valid rows and updates the newest value.
    fn pass(&self, rows: &RowBatch, output: &PieceOutput) -> Result<(), EngineError> {
        output.count(&self.meter, Counter::Passed, rows.len());
        let Some(column) = &self.freshness else {
            return Ok(());
        };

        let mut newest = NewestTimestamp::new(column);
        newest.add(&rows.batch)?;
        if let Some(millis) = newest.millis() {
            output.tally.add_timestamp(&self.meter, millis);
        }
        Ok(())
    }

    /// The age of the newest row at the start of the run. `None` without `@freshness`.
    pub(crate) fn age(&self, context: &RunContext) -> Option<SourceAge> {
        let allowed = self.binding.contract.freshness.as_ref()?.within;
        let newest =
            NewestTimestamp::new(self.freshness.as_ref()?).with_millis(self.meter.newest());
        Some(newest.age(context.evaluation.clock.0, allowed))
    }

    fn failure(&self, rows: &RowBatch, verdicts: &RuleVerdicts, row: usize) -> EngineError {
        let rule = verdicts
            .broken(row)
            .find(|rule| self.fail.contains(*rule))
            .and_then(|rule| self.rules.rules().get(rule));
        let title = rule.map_or_else(String::new, |info| info.title.clone());

        // An alert with the row's position would reveal whose value violates the rule.
        let position = rows
            .origin
            .as_ref()
            .filter(|_| self.sensitive.is_empty())
            .map_or_else(String::new, |origin| {
                let record = origin.record(row);
                format!(
                    " ({} row {})",
                    origin.chunk.file,
                    origin.chunk.raw.number(record)
                )
            });

        let incomplete = self.incomplete_columns.iter().find(|column| {
            rule.is_some_and(|info| info.id == "required" && info.columns.contains(&column.name))
        });
        let next_step = incomplete.map_or_else(String::new, |IncompleteColumn { name, writer }| {
            format!(
                "; `{name}` is null in the rows from before it was added, so reload them with \
                 `runi run {writer} --full-refresh`, or give that sink a contract in which \
                 `{name}` is not required"
            )
        });

        let contract = &self.binding.contract.name;
        EngineError::RuleFailed {
            stage: self.meter.name().to_owned(),
            message: format!(
                "a row violates \"{title}\" of contract `{contract}`, which has the policy \
                 `fail`{position}{next_step}"
            ),
        }
    }
}
