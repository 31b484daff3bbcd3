//! Applies the masks that the sinks of a scenario have today to the rows that were stored without
//! them.
//!
//! Each dataset gets one commit, which changes its values and its layout, but neither its loads nor
//! its checkpoints. A table that consists of files rewrites them itself. Any other dataset is read,
//! masked and overwritten.

use super::build::written_schema;
use super::datasets::{dataset_spec, layout_with_keys, load_dataset};
use super::{RunOptions, recover};
use crate::error::EngineError;
use crate::labels::unrecorded_files;
use crate::lineage::Origin;
use crate::mask::MaskKeys;
use crate::mask::keys::mask_keys;
use crate::mask::stored::{changes_masked_values, column_rewrite};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{Field as ArrowField, Schema, SchemaRef};
use runi_io::StorageError;
use runi_io::batches::batch_of;
use runi_io::commit::commit_outputs;
use runi_io::connector::{ColumnRewrite, Connector, StateTarget, contract_of, drain};
use runi_io::dataset::{
    DatasetLayout, DatasetSpec, DatasetState, DeletePolicy, Fingerprint, LOAD_COLUMN, Resolution,
    RowIntegrity, StateConflict, StoredColumn,
};
use runi_io::sink::{BatchIdentity, SinkSpec};
use runi_io::source::{OpenSource, ReadOptions, SchemaDrift, SourceSpec, WARN_ABOUT_DRIFT};
use runi_model::contract::{Contract, DriftPolicy, Field, OnFail, RenamedField};
use runi_model::ir::{
    DataLocation, MetadataColumn, Pipeline, SinkColumn, SinkNode, WriteMode, is_interval_template,
};
use runi_model::types::DataType;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Whether [`mask_stored_rows`] changes anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MaskingMode {
    Preview,
    Apply,
}

/// A dataset whose stored rows lacked masks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MaskedDataset {
    pub sink: String,
    /// The path or address after the environment's redirect.
    pub location: String,
    /// The names of the masks, by column.
    pub columns: BTreeMap<String, &'static str>,
    pub rows: u64,
    /// Whether earlier versions of the table keep the unmasked values until a vacuum.
    pub keeps_versions: bool,
    /// Where a database keeps the replaced rows.
    pub retention_note: Option<&'static str>,
}

/// Masks the stored rows of all sinks of `pipeline`, which must not be bound to an interval. Returns
/// the datasets that needed it.
///
/// A column may have both masked and unmasked values, or its state may have been lost. If its mask
/// would change a value again, [`RunOptions::resolution`] must be [`Resolution::Adopt`]: the user
/// confirms that the values in the form of a hash, a token or a ciphertext are already masked.
///
/// # Errors
/// If a dataset cannot be masked without losing columns or rows, or cannot be written. That dataset
/// then stays as it is, and all are checked before the first one changes.
pub fn mask_stored_rows(
    pipeline: &Pipeline,
    options: &RunOptions,
    mode: MaskingMode,
) -> Result<Vec<MaskedDataset>, EngineError> {
    if mode == MaskingMode::Apply {
        recover(pipeline, options)?;
    }

    let mut datasets = Vec::new();
    for sink in &pipeline.sinks {
        datasets.extend(UnmaskedDataset::find(pipeline, sink, options)?);
    }
    let summaries = datasets
        .iter()
        .map(UnmaskedDataset::check)
        .collect::<Result<Vec<_>, _>>()?;

    if mode == MaskingMode::Apply && !datasets.is_empty() {
        let keys = mask_keys(pipeline, options)?;
        for dataset in &datasets {
            dataset.check_keys(&keys)?;
        }
        for (dataset, summary) in datasets.iter().zip(&summaries) {
            dataset.mask(&keys, summary.rows)?;
        }
    }
    Ok(summaries)
}

/// A dataset with rows that lack a mask of its sink.
struct UnmaskedDataset<'a> {
    pipeline: &'a Pipeline,
    sink: &'a SinkNode,
    options: &'a RunOptions,
    /// After the environment's redirect.
    location: DataLocation,
    connector: &'a Connector,
    layout: DatasetLayout,
    data_version: Fingerprint,
    integrity: RowIntegrity,
    has_tombstones: bool,
    /// The columns of the sink whose masks are missing, each with its stored counterpart.
    columns: Vec<(&'a SinkColumn, StoredColumn)>,
}

impl<'a> UnmaskedDataset<'a> {
    fn find(
        pipeline: &'a Pipeline,
        sink: &'a SinkNode,
        options: &'a RunOptions,
    ) -> Result<Option<Self>, EngineError> {
        if sink.columns.iter().all(|column| column.mask.is_none()) {
            return Ok(None);
        }

        let location = options.connectors.written(&sink.location);
        let planned = layout_with_keys(sink, &MaskKeys::default());
        if pipeline.stream.is_some() && sink.adds_files() {
            let streams = super::stream_layouts(&options.root.join(&location.path))?;
            let is_masked = |(_, stored): &(String, DatasetLayout)| {
                unmasked_columns(sink, &planned, stored).is_empty()
                    && changed_mask(&planned, stored).is_none()
            };
            if streams.iter().all(is_masked) {
                return Ok(None);
            }
            let why = "a stream has added them as separate files, which no single commit replaces";
            return Err(needs_refresh(pipeline, &location, why));
        }

        let stored = load_dataset(&sink.location, options)?.unwrap_or_default();
        let stored = stored.with_restored_labels();
        if is_interval_template(&location.path) {
            check_intervals(
                pipeline,
                &location,
                &planned,
                stored.state.as_ref(),
                options,
            )?;
        }
        if !stored.has_rows {
            return Ok(None);
        }
        let Some(state) = stored.state else {
            let why = format!(
                "their state is missing or damaged, so it is unknown which of them are masked; {}",
                adoption_advice(pipeline)
            );
            return Err(EngineError::NotMaskable {
                path: location.path,
                why,
            });
        };
        if let Some(why) = changed_mask(&planned, &state.layout) {
            return Err(needs_refresh(pipeline, &location, &why));
        }

        let columns = unmasked_columns(sink, &planned, &state.layout);
        if columns.is_empty() {
            return Ok(None);
        }

        Ok(Some(Self {
            pipeline,
            sink,
            options,
            connector: options.connectors.get(&location)?,
            location,
            layout: state.layout,
            data_version: state.data_version,
            integrity: stored.integrity,
            has_tombstones: state.tombstones.is_some(),
            columns,
        }))
    }

    /// Checks that masking would lose nothing, and describes it.
    fn check(&self) -> Result<MaskedDataset, EngineError> {
        self.check_rows()?;
        for (column, stored) in &self.columns {
            self.check_column(column, stored)?;
        }
        if self.connector.maintenance().is_none() {
            self.open(&self.stored_contract())?;
        }

        let store = self.connector.state();
        let rows = store.map(|store| store.count_rows(&self.target()));
        let masks = self
            .columns
            .iter()
            .filter_map(|(column, _)| Some((column.name.clone(), column.mask.as_ref()?.name())));
        let eraser = self.connector.eraser();

        Ok(MaskedDataset {
            sink: self.sink.name.clone(),
            location: self.location.path.clone(),
            columns: masks.collect(),
            rows: rows.transpose()?.unwrap_or_default(),
            keeps_versions: self.location.format.is_versioned(),
            retention_note: eraser.and_then(|eraser| eraser.retention_note(&self.location)),
        })
    }

    /// With two keys in one dataset, no run could load it again.
    fn check_keys(&self, keys: &MaskKeys) -> Result<(), EngineError> {
        let conflicts = self.layout.conflicts(&layout_with_keys(self.sink, keys));
        let mut conflicts = conflicts.iter();

        match conflicts.find(|it| matches!(it, StateConflict::MaskKeyChanged { .. })) {
            Some(conflict) => Err(self.rejects(format!(
                "{conflict}; use that key, or reload all rows with `runi run {} --full-refresh`",
                self.pipeline.slug
            ))),
            None => Ok(()),
        }
    }

    fn check_rows(&self) -> Result<(), EngineError> {
        if self.location.of_all_intervals() != self.location {
            return Err(self.needs_refresh(
                "each interval has its own output, and no single commit replaces them all",
            ));
        }

        // If a file was replaced but its state was not, masking it again would hash the hashes.
        let is_single_file = !self.location.format.is_table() && self.layout.partition.is_empty();
        let is_described = self.integrity == RowIntegrity::Intact
            || self.integrity == RowIntegrity::Modified && !is_single_file;
        if !is_described {
            return Err(self.rejects(format!(
                "they were restored or replaced, so it is unknown which of them are masked; {}",
                adoption_advice(self.pipeline)
            )));
        }
        Ok(())
    }

    fn check_column(&self, column: &SinkColumn, stored: &StoredColumn) -> Result<(), EngineError> {
        let name = &stored.name;
        let is_adopted = self.options.resolution == Resolution::Adopt;
        if stored.mask.as_ref().is_some_and(changes_masked_values) && !is_adopted {
            let scenario = &self.pipeline.slug;
            return Err(self.rejects(format!(
                "some values of `{name}` may already be masked, by a later load or an interrupted \
                 `runi table mask`; if no unmasked value has the form of a masked one, mask only \
                 the others with `runi table mask {scenario} --adopt`, or else reload all rows \
                 with `runi run {scenario} --full-refresh`"
            )));
        }

        if let Some(why) = self.why_immutable(column, stored)
            && (stored.mask.is_none() || self.has_unmasked_values(column, stored)?)
        {
            return Err(self.needs_refresh(&why));
        }

        let becomes_text = column.ty.is_textual() && !stored.ty.is_textual();
        if becomes_text && self.location.format.is_database() {
            return Err(self.rejects(format!(
                "the column `{name}` has the type {}, but its mask returns text; write to a new \
                 table, and drop this one",
                stored.ty
            )));
        }
        Ok(())
    }

    /// Why a rewrite must not change any value of a column.
    fn why_immutable(&self, column: &SinkColumn, stored: &StoredColumn) -> Option<String> {
        let (name, mode) = (&stored.name, &self.sink.mode);

        if self.layout.partition.contains(name) {
            Some(format!(
                "`{name}` divides them into partitions, whose paths have its values"
            ))
        } else if self.has_tombstones && mode.tombstone_columns().any(|it| it == column.name) {
            Some(format!(
                "the table remembers earlier changes by the unmasked values of `{name}`"
            ))
        } else if stored.mask.is_some() && mode.key().contains(&column.name) {
            Some(format!(
                "`{name}` is part of the key and only partly masked, so masking the rest could \
                 create duplicates"
            ))
        } else {
            None
        }
    }

    /// Reads all rows to find out whether the mask of a column would change any of them.
    fn has_unmasked_values(
        &self,
        column: &SinkColumn,
        stored: &StoredColumn,
    ) -> Result<bool, EngineError> {
        let Self { sink, options, .. } = self;
        let keys = mask_keys(self.pipeline, options)?;
        let rewrite = column_rewrite(sink, column, stored, &keys, &options.interrupt)?;
        let source = self.open(&Contract {
            drift: WARN_ABOUT_DRIFT,
            ..self.stored_contract()
        })?;

        let mut is_masked = true;
        drain::<EngineError>(Ok(source), &mut |decoded| {
            is_masked &= decoded.malformed.is_empty() && decoded.failures.is_empty();
            is_masked &= match decoded.rows.batch.column_by_name(&stored.name) {
                Some(values) => (rewrite.convert)(values)?.to_data() == values.to_data(),
                None => false,
            };
            Ok(())
        })?;
        Ok(!is_masked)
    }

    fn mask(&self, keys: &MaskKeys, rows: u64) -> Result<(), EngineError> {
        let Self { sink, options, .. } = self;
        let rewrites = self
            .columns
            .iter()
            .map(|(column, stored)| column_rewrite(sink, column, stored, keys, &options.interrupt))
            .collect::<Result<Vec<_>, _>>()?;

        let mut dataset = DatasetSpec {
            layout: self.masked_layout(keys),
            mode: WriteMode::OVERWRITE,
            deletes: DeletePolicy::UNRESTRICTED,
            resolution: Resolution::Strict,
            rewrites: Some(self.data_version),
            ..dataset_spec(self.pipeline, sink, options)
        };
        if let Some(table) = self.connector.maintenance() {
            table.rewrite_columns(&self.target(), &dataset, &rewrites, &options.interrupt)?;
            return Ok(());
        }

        let columns = &mut dataset.layout.columns;
        columns.retain(|column| !self.is_former_name(&column.name));
        self.overwrite(dataset, &rewrites, rows)
    }

    /// The layout after the commit.
    fn masked_layout(&self, keys: &MaskKeys) -> DatasetLayout {
        let planned = layout_with_keys(self.sink, keys);
        let mut layout = self.layout.clone();

        for column in &mut layout.columns {
            let mut unmasked = self.columns.iter();
            let found = unmasked.find(|(_, stored)| stored.name == column.name);
            if let Some(masked) = found.and_then(|(written, _)| planned.column(&written.name)) {
                let origins = Origin::of_stored(column).into_iter();
                let origins = origins.map(|it| it.masked(masked.mask.as_ref()).to_string());
                let mut masked = StoredColumn {
                    name: column.name.clone(),
                    former_names: column.former_names.clone(),
                    origins: origins.collect(),
                    ..masked.clone()
                };

                // Values that already have the mask stay as they are.
                match column.mask {
                    Some(_) => masked.keep_schemes_of(column),
                    None => masked.set_input_schemes(&column.hash_schemes()),
                }
                *column = masked;
            }
        }
        layout
    }

    /// Replaces all rows with their masked versions. There must be exactly `rows` of them.
    fn overwrite(
        &self,
        dataset: DatasetSpec,
        rewrites: &[ColumnRewrite],
        rows: u64,
    ) -> Result<(), EngineError> {
        let Self { sink, options, .. } = self;
        let source = self.open(&self.stored_contract())?;
        let schema = masked_schema(&source, rewrites);

        let run_id = uuid::Uuid::now_v7().to_string();
        let mode = WriteMode::OVERWRITE;
        let spec = SinkSpec {
            mode: &mode,
            key_is_unique: false,
            partition: &self.layout.partition,
            dataset,
            ..SinkSpec::of(
                sink,
                Arc::clone(&schema),
                &options.root,
                &run_id,
                &options.interrupt,
            )
        };
        let mut output = options.connectors.write(&spec)?;

        let mut copied = 0;
        drain::<EngineError>(Ok(source), &mut |decoded| {
            if !decoded.malformed.is_empty() || !decoded.failures.is_empty() {
                return Err(
                    self.needs_refresh("some of them have values that the sink would not write")
                );
            }

            let batch = &decoded.rows.batch;
            copied += batch.num_rows() as u64;
            Ok(output.write(&masked_batch(batch, &schema, rewrites)?)?)
        })?;
        if copied != rows {
            return Err(self.rejects(
                "another writer has added or removed rows; remove its files if it has any, and \
                 try again"
                    .to_owned(),
            ));
        }

        self.check_unchanged_masks()?;

        let staged = vec![(sink.name.clone(), output.finish()?)];
        let batch = BatchIdentity::default();
        let (report, journal) =
            commit_outputs(&options.root, &options.connectors, staged, &batch, None)?;
        journal.remove();

        match report
            .unwritten
            .iter()
            .find_map(|output| output.reason.message())
        {
            Some(why) => Err(self.rejects(format!("it {why}; try again"))),
            None => Ok(()),
        }
    }

    /// Fails if another command has masked some partitions while they were read.
    fn check_unchanged_masks(&self) -> Result<(), EngineError> {
        if self.layout.partition.is_empty() {
            return Ok(());
        }

        let stored = load_dataset(&self.sink.location, self.options)?.unwrap_or_default();
        if stored
            .state
            .is_some_and(|state| state.layout == self.layout)
        {
            return Ok(());
        }
        Err(self.rejects("another writer has changed their masks; try again".to_owned()))
    }

    /// Opens the stored rows.
    fn open(&self, contract: &Contract) -> Result<OpenSource, EngineError> {
        let mut location = self.location.clone();
        if !location.format.is_table() && !self.layout.partition.is_empty() {
            location.path = format!("{}/**/part-runi.*", location.path.trim_end_matches('/'));
        }

        let key = self.options.connectors.key(&location)?;
        let spec = SourceSpec {
            key: key.as_ref(),
            interrupt: &self.options.interrupt,
            ..SourceSpec::of(
                &self.sink.name,
                &location,
                Some(contract),
                &self.options.root,
            )
        };

        match self.connector.read(&spec, &ReadOptions::default()) {
            Err(StorageError::Drift { .. }) => Err(self.needs_refresh(
                "they have columns that Runi has not written, and that a rewrite would lose",
            )),
            opened => Ok(opened?),
        }
    }

    /// A contract that reads every column that Runi may have written, and rejects all others.
    fn stored_contract(&self) -> Contract {
        let mut contract = Contract {
            drift: DriftPolicy {
                extra: OnFail::Fail,
                ..WARN_ABOUT_DRIFT
            },
            ..Contract::new(&self.sink.name)
        };

        let columns = self.layout.columns.iter();
        for column in columns.filter(|column| !self.is_former_name(&column.name)) {
            let mut field = Field::new(&column.name, column.ty.clone());
            // The errors of a reader do not quote the values of a sensitive field.
            field.sensitivity.pii = Some("other".to_owned());
            contract.fields.push(field);

            let former_names = column.former_names.iter();
            contract
                .renamed
                .extend(former_names.map(|from| RenamedField {
                    from: from.clone(),
                    to: column.name.clone(),
                    until: None,
                }));
        }

        // A database reports which of these it lacks. Among files, that differs from one to the next.
        let is_database = self.location.format.is_database();
        if self.sink.metadata || is_database {
            let with_metadata = SinkNode {
                columns: Vec::new(),
                metadata: true,
                record_lineage: self.sink.record_lineage || is_database,
                ..self.sink.clone()
            };
            let metadata = contract_of("", &written_schema(&with_metadata));
            contract.fields.extend(metadata.fields);
        }
        if is_database {
            contract
                .fields
                .push(Field::new(LOAD_COLUMN, DataType::Int64));
        }
        contract
    }

    /// Whether a stored column continues under another name.
    fn is_former_name(&self, name: &String) -> bool {
        let mut columns = self.layout.columns.iter();
        columns.any(|column| column.former_names.contains(name))
    }

    fn target(&self) -> StateTarget<'_> {
        StateTarget {
            root: &self.options.root,
            location: &self.location,
        }
    }

    fn rejects(&self, why: String) -> EngineError {
        EngineError::NotMaskable {
            path: self.location.path.clone(),
            why,
        }
    }

    fn needs_refresh(&self, why: &str) -> EngineError {
        needs_refresh(self.pipeline, &self.location, why)
    }
}

/// Fails if the layout of `state` does not describe the outputs of all intervals.
fn check_intervals(
    pipeline: &Pipeline,
    location: &DataLocation,
    planned: &DatasetLayout,
    state: Option<&DatasetState>,
    options: &RunOptions,
) -> Result<(), EngineError> {
    let pending = state.map(|state| &state.label_pending).filter(|pending| {
        let masked = planned.columns.iter().filter(|it| it.mask.is_some());
        let mut stored = masked.filter_map(|column| pending.layout.predecessor(column));
        stored.any(|column| column.mask.is_none() || !column.labels.is_empty())
    });
    let mut range = pending.and_then(|it| Some((*it.intervals.first()?, *it.intervals.last()?)));
    if range.is_none() && !location.format.is_table() && !location.format.is_database() {
        range = unrecorded_files(location, state, options)?;
    }

    let Some((first, last)) = range else {
        return Ok(());
    };
    Err(EngineError::NotMaskable {
        path: location.path.clone(),
        why: format!(
            "the outputs of some intervals are not known to be masked; replace them with \
             `runi run {} --start {first} --end {last}`, or delete them",
            pipeline.slug
        ),
    })
}

fn needs_refresh(pipeline: &Pipeline, location: &DataLocation, why: &str) -> EngineError {
    EngineError::NotMaskable {
        path: location.path.clone(),
        why: format!(
            "{why}; reload them with `runi run {} --full-refresh`",
            pipeline.slug
        ),
    }
}

fn adoption_advice(pipeline: &Pipeline) -> String {
    let scenario = &pipeline.slug;
    format!(
        "keep them with `runi run {scenario} --adopt` and then `runi table mask {scenario} \
         --adopt`, or reload them with `runi run {scenario} --full-refresh`"
    )
}

/// Describes a column whose `stored` values have another mask than the `planned` one.
fn changed_mask(planned: &DatasetLayout, stored: &DatasetLayout) -> Option<String> {
    planned.columns.iter().find_map(|column| {
        let before = stored.predecessor(column)?.mask.as_ref()?;
        (column.mask.as_ref()? != before).then(|| {
            format!(
                "the values of `{}` already have another mask ({}), which cannot be undone",
                column.name,
                before.name()
            )
        })
    })
}

/// The masked columns of `sink` that have `stored` values without that mask. `planned` is its layout.
fn unmasked_columns<'a>(
    sink: &'a SinkNode,
    planned: &DatasetLayout,
    stored: &DatasetLayout,
) -> Vec<(&'a SinkColumn, StoredColumn)> {
    let mut found = Vec::new();
    for (column, planned) in sink.columns.iter().zip(&planned.columns) {
        let Some(stored) = stored
            .predecessor(planned)
            .filter(|_| column.mask.is_some())
        else {
            continue;
        };

        let is_partly_masked = stored.mask == column.mask && !stored.labels.is_empty();
        if stored.mask.is_none() || is_partly_masked {
            found.push((column, stored.clone()));
        }
    }
    found
}

/// The columns that the source has, with the types after their masks.
fn masked_schema(source: &OpenSource, rewrites: &[ColumnRewrite]) -> SchemaRef {
    let is_absent = |name: &String| {
        let is_own = name == LOAD_COLUMN || MetadataColumn::is_reserved(name);
        let is_missing = |drift: &SchemaDrift| matches!(drift, SchemaDrift::Missing { field, .. } if field == name);
        is_own && source.drift.iter().any(is_missing)
    };

    let mut fields = Vec::new();
    for field in source
        .schema
        .fields()
        .iter()
        .filter(|it| !is_absent(it.name()))
    {
        let stored = rewrite_of(rewrites, field.name()).map_or(field, |it| &it.field);
        fields.push(ArrowField::clone(stored).with_nullable(true));
    }
    Arc::new(Schema::new(fields))
}

fn masked_batch(
    batch: &RecordBatch,
    schema: &SchemaRef,
    rewrites: &[ColumnRewrite],
) -> Result<RecordBatch, EngineError> {
    const CONTEXT: &str = "cannot mask stored rows";

    let mut columns: Vec<ArrayRef> = Vec::with_capacity(schema.fields().len());
    for field in schema.fields() {
        let values = batch
            .column_by_name(field.name())
            .ok_or_else(|| EngineError::bug(CONTEXT, "a column was not read"))?;
        columns.push(match rewrite_of(rewrites, field.name()) {
            Some(rewrite) => (rewrite.convert)(values)?,
            None => Arc::clone(values),
        });
    }

    batch_of(Arc::clone(schema), columns, batch.num_rows()).map_err(EngineError::context(CONTEXT))
}

fn rewrite_of<'r>(rewrites: &'r [ColumnRewrite], name: &str) -> Option<&'r ColumnRewrite> {
    rewrites.iter().find(|rewrite| rewrite.field.name() == name)
}
