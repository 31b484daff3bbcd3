//! Searches a target and deletes rows from it. Plain files are rewritten here; tables delegate to
//! their connector.

use super::matcher::SubjectMatcher;
use super::report::ErasureTargetKind;
use super::targets::ErasureTarget;
use crate::error::EngineError;
use crate::labels::stored_columns;
use crate::quarantine;
use crate::run::{RunOptions, written_schema};
use arrow::array::BooleanArray;
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use chrono::{DateTime, Utc};
use runi_io::StorageError;
use runi_io::commit::commit_outputs;
use runi_io::connector::{
    Eraser, ErasureFilter, ErasureMatches, ErasureSpec, StateTarget, contract_of, read_all,
};
use runi_io::dataset::DatasetSpec;
use runi_io::sink::{BatchIdentity, SinkSpec};
use runi_io::source::{DecodedBatch, SourceSpec, WARN_ABOUT_DRIFT};
use runi_model::contract::{Contract, DriftPolicy, Field, OnFail};
use runi_model::glob::is_glob;
use runi_model::ir::{DataLocation, SinkNode, StorageFormat, WriteMode, is_interval_template};
use std::collections::BTreeSet;

/// One file, directory of partitions, or table of a target.
pub(super) struct ErasureStore<'a> {
    target: &'a ErasureTarget<'a>,
    location: DataLocation,
    options: &'a RunOptions,
}

impl<'a> ErasureStore<'a> {
    /// Lists the stores of a target: one per interval if the path contains the interval.
    pub(super) fn all(
        target: &'a ErasureTarget<'a>,
        options: &'a RunOptions,
    ) -> Result<Vec<Self>, EngineError> {
        let is_source = target.report.kind == ErasureTargetKind::Source;
        let location = if is_source {
            target.location.clone()
        } else {
            options.connectors.written(&target.location)
        };
        // A plugin connector may not read back what it was sent, so the target is reported as
        // unreachable.
        if !is_source && location.plugin_connector().is_some() {
            return Ok(Vec::new());
        }

        let whole = Self {
            target,
            location,
            options,
        };
        if target.sink.is_some_and(SinkNode::adds_files) {
            let files = DataLocation {
                path: format!("{}/part-*", whole.location.path.trim_end_matches('/')),
                ..whole.location.clone()
            };
            let names = options.connectors.file_names(&files, &options.root)?;
            return Ok(names
                .into_iter()
                .map(|path| Self {
                    target,
                    location: DataLocation {
                        path,
                        ..files.clone()
                    },
                    options,
                })
                .collect());
        }
        if !is_glob(&whole.location.path) || is_source && !whole.location.format.is_versioned() {
            return Ok(vec![whole]);
        }

        let path = whole.location.path.trim_end_matches('/');
        let files = if whole.location.format.is_versioned() {
            // Only the names matter. A Parquet source would reject the data files of a table.
            DataLocation::new(format!("{path}/**/*.parquet"), StorageFormat::Arrow)
        } else {
            whole.files()
        };
        let depth = path.trim_start_matches("./").split('/').count();
        let names = options.connectors.file_names(&files, &options.root)?;
        let paths: BTreeSet<String> = names
            .iter()
            .map(|name| name.split('/').take(depth).collect::<Vec<_>>().join("/"))
            .collect();

        Ok(paths
            .into_iter()
            .map(|path| Self {
                target,
                location: DataLocation {
                    path,
                    ..whole.location.clone()
                },
                options,
            })
            .collect())
    }

    pub(super) fn search(
        &self,
        matcher: &mut SubjectMatcher,
    ) -> Result<ErasureMatches, EngineError> {
        let is_former_output = self.target.is_former_output;
        if (is_former_output || self.target.contracts.is_empty())
            && let Some(eraser) = self.eraser()?
        {
            return Ok(eraser.search(&self.spec(&|| Ok(())), matcher)?);
        }

        // The subject may be in a column that Runi has written, but that no contract has.
        let mut drift = WARN_ABOUT_DRIFT;
        if is_former_output {
            drift.extra = OnFail::Fail;
        }

        let Some((widest, others)) = self.target.contracts.split_first() else {
            let contract = self.searched_contract(matcher)?;
            return self.scan(&Contract { drift, ..contract }, matcher);
        };

        // Each contract reads the same rows, so the counts do not add up.
        let mut found = self.scan(&lenient(widest, drift), matcher)?;
        for contract in others {
            let more = self.scan(&lenient(contract, WARN_ABOUT_DRIFT), matcher)?;
            found.rows = found.rows.max(more.rows);
            found.shared_rows = found.shared_rows.max(more.shared_rows);
        }
        Ok(found)
    }

    fn scan(
        &self,
        contract: &Contract,
        matcher: &mut SubjectMatcher,
    ) -> Result<ErasureMatches, EngineError> {
        let mut found = ErasureMatches::default();
        self.read(contract, &mut |decoded| {
            found.count(matcher.match_rows(&decoded.rows.batch)?);
            found.rows += decoded
                .malformed
                .iter()
                .filter(|record| matcher.has_address(&record.raw))
                .count() as u64;
            Ok(())
        })?;
        Ok(found)
    }

    /// Deletes the subject's rows. For a Delta table, `check` is called once concurrent runs are
    /// locked out.
    pub(super) fn erase(
        &self,
        matcher: &mut SubjectMatcher,
        check: &dyn Fn() -> Result<(), EngineError>,
    ) -> Result<ErasureMatches, EngineError> {
        let before_purge = || -> Result<(), StorageError> {
            check()?;
            self.record_erasure()
        };

        let erased = match self.eraser()? {
            Some(eraser) => {
                if self.is_database_table_of_interval() && self.search(matcher)?.own() > 0 {
                    self.record_erasure()?;
                }
                eraser.erase(&self.spec(&before_purge), matcher)?
            }
            None if self.search(matcher)?.rows == 0 => ErasureMatches::default(),
            None => {
                self.record_erasure()?;
                self.rewrite(matcher)?
            }
        };

        // A run that has started meanwhile has seen the first record, but may have read the rows.
        if erased.own() > 0 {
            self.record_erasure()?;
        }
        Ok(erased)
    }

    /// See [`Eraser::oldest_data_file`].
    pub(super) fn oldest_data_file(&self) -> Result<Option<DateTime<Utc>>, EngineError> {
        match self.eraser()? {
            Some(eraser) => Ok(eraser.oldest_data_file(&self.spec(&|| Ok(())))?),
            None => Ok(None),
        }
    }

    pub(super) fn path(&self) -> &str {
        &self.location.path
    }

    fn is_database_table_of_interval(&self) -> bool {
        self.target.sink.is_some_and(|sink| {
            let location = sink.dataset_location();
            location.format.is_database() && is_interval_template(&location.path)
        })
    }

    /// Updates a state that is stored apart from its rows. The first call precedes their removal,
    /// because a repeated erasure finds no rows.
    fn record_erasure(&self) -> Result<(), StorageError> {
        let is_output = self.target.report.kind == ErasureTargetKind::Output;
        let Some(sink) = self.target.sink.filter(|_| is_output) else {
            return Ok(());
        };

        let connectors = &self.options.connectors;
        let location = connectors.written(&sink.dataset_location());
        let target = StateTarget {
            root: &self.options.root,
            location: &location,
        };
        match connectors.get(&location)?.state() {
            Some(store) => store.record_erasure(&target),
            None => Ok(()),
        }
    }

    /// The columns of the sink, and those that only earlier files have and that may name the subject.
    fn searched_contract(&self, matcher: &SubjectMatcher) -> Result<Contract, EngineError> {
        let mut contract = contract_of("erase", &*self.schema()?);
        let is_output = self.target.report.kind == ErasureTargetKind::Output;
        let Some(sink) = self.target.sink.filter(|_| is_output) else {
            return Ok(contract);
        };

        for column in stored_columns(&sink.dataset_location(), self.options)? {
            if contract.field(&column.name).is_none() && matcher.suspects(&column.name) {
                contract.fields.push(Field::new(&column.name, column.ty));
            }
        }
        Ok(contract)
    }

    fn eraser(&self) -> Result<Option<&dyn Eraser>, EngineError> {
        Ok(self.options.connectors.get(&self.location)?.eraser())
    }

    fn spec<'s>(
        &'s self,
        before_purge: &'s dyn Fn() -> Result<(), StorageError>,
    ) -> ErasureSpec<'s> {
        ErasureSpec {
            root: &self.options.root,
            location: &self.location,
            interrupt: &self.options.interrupt,
            before_purge,
        }
    }

    /// The files that Runi has written.
    fn files(&self) -> DataLocation {
        match self.target.sink.filter(|sink| !sink.partition.is_empty()) {
            Some(_) => DataLocation {
                path: format!(
                    "{}/**/part-runi.*",
                    self.location.path.trim_end_matches('/')
                ),
                ..self.location.clone()
            },
            None => self.location.clone(),
        }
    }

    fn schema(&self) -> Result<SchemaRef, EngineError> {
        let output = self
            .target
            .sink
            .filter(|_| self.target.report.kind == ErasureTargetKind::Output);
        output.map_or_else(
            || quarantine::schema_for(&self.location.format),
            |sink| Ok(written_schema(sink)),
        )
    }

    fn read(
        &self,
        contract: &Contract,
        each: &mut dyn FnMut(DecodedBatch) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let files = self.files();
        let is_source = self.target.report.kind == ErasureTargetKind::Source;
        let mut checked = |decoded: DecodedBatch| {
            // Topics have other producers, and are never rewritten.
            if !is_source
                && !self.location.only_appends()
                && (!decoded.malformed.is_empty() || !decoded.failures.is_empty())
            {
                let why = "it has records that its sink would not write; run its scenario again, \
                     or delete it"
                    .to_owned();
                return Err(EngineError::context(format!(
                    "cannot read `{}`",
                    self.location.path
                ))(why));
            }
            each(decoded)
        };

        read_all(
            &self.options.connectors,
            &SourceSpec::of(&contract.name, &files, Some(contract), &self.options.root),
            &mut checked,
        )
        .map(drop)
    }

    /// Rewrites a file, or all partitions, without the subject's rows.
    fn rewrite(&self, matcher: &mut SubjectMatcher) -> Result<ErasureMatches, EngineError> {
        let RunOptions {
            root,
            connectors,
            interrupt,
            ..
        } = self.options;
        let schema = self.schema()?;
        let id = uuid::Uuid::now_v7().to_string();
        let mode = WriteMode::OVERWRITE;
        // The rewrite would lose extra columns and changed types.
        let drift = DriftPolicy {
            extra: OnFail::Fail,
            retyped: OnFail::Fail,
            ..WARN_ABOUT_DRIFT
        };
        let contract = Contract {
            drift,
            ..contract_of("erase", &schema)
        };

        let default = quarantine::default_sink(self.location.clone());
        let sink: &SinkNode = self.target.sink.unwrap_or(&default);
        let spec = SinkSpec::of(sink, schema, root, &id, interrupt);
        let spec = SinkSpec {
            location: &self.location,
            mode: &mode,
            // The rows keep their provenance, so their dataset records no load.
            dataset: DatasetSpec {
                is_erasure: true,
                ..DatasetSpec::anonymous(mode.clone())
            },
            path_template: None,
            key: connectors.key(&self.location)?,
            ..spec
        };

        // The lock comes first, so that no run commits between reading and writing.
        let mut output = connectors.get(&self.location)?.write(&spec)?;
        let mut found = ErasureMatches::default();
        self.read(&contract, &mut |decoded| {
            let others = BooleanArray::new(
                !&found.count(matcher.match_rows(&decoded.rows.batch)?),
                None,
            );
            Ok(output.write(
                &filter_record_batch(&decoded.rows.batch, &others)
                    .map_err(EngineError::context("cannot remove rows"))?,
            )?)
        })?;
        if found.rows == 0 {
            return Ok(found);
        }

        let (outcome, journal) = commit_outputs(
            root,
            connectors,
            vec![(sink.name.clone(), output.finish()?)],
            &BatchIdentity::default(),
            None,
        )?;
        journal.remove();
        match outcome
            .unwritten
            .first()
            .and_then(|output| output.reason.message())
        {
            Some(why) => Err(EngineError::sink(
                &sink.name,
                format!("`{}` {why}", self.location.path),
            )),
            None => Ok(found),
        }
    }
}

/// A source's contract without required fields, so that it also reads incomplete files.
fn lenient(contract: &Contract, drift: DriftPolicy) -> Contract {
    let mut contract = Contract {
        drift,
        ..contract.clone()
    };
    for field in &mut contract.fields {
        field.rules.required = None;
    }
    contract
}

/// Whether the time of a data file, whose name only has milliseconds, is before that of a load.
pub(super) fn predates(file: Option<DateTime<Utc>>, load: DateTime<Utc>) -> bool {
    file.is_some_and(|file| file.timestamp_millis() < load.timestamp_millis())
}
