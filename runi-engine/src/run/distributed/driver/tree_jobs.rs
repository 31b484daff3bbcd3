//! Runs a tree as a sequence of jobs: they divide its input, search its keys, and process its rows.

use super::{DistributedRun, SELECT};
use crate::error::EngineError;
use crate::rules::keys::DuplicateCounts;
use crate::run::connect::missing;
use crate::run::contract_stage::{ContractStage, KeyId};
use crate::run::distributed::failure::PartialWork;
use crate::run::distributed::job::{JobSpec, Plan, SharedInputs, TaskInput, Work, group};
use crate::run::distributed::keys::KnownDuplicates;
use crate::run::distributed::outputs::{Channel, SinkSlot};
use crate::run::distributed::replica::splits_of;
use crate::run::distributed::segments::Segment;
use crate::run::distributed::task::TaskReceipt;
use crate::run::execution::Execution;
use crate::run::scan::record_planned_scans;
use crate::run::tree::StageTree;
use runi_io::keys::PARTITIONS;
use runi_io::payload::Payload;
use runi_io::sink::PartMessage;
use runi_io::source::SourceReader;
use runi_model::lock;
use std::collections::BTreeMap;

/// The jobs of one tree.
pub(in crate::run) struct TreeJobs<'a> {
    pub(super) execution: &'a Execution,
    pub(super) run: &'a DistributedRun,
    pub(super) tree: usize,
    pub(super) stages: &'a StageTree,
    inputs: SharedInputs,
}

impl<'a> TreeJobs<'a> {
    /// Call it when the trees that this one depends on have ended.
    pub(in crate::run) fn new(
        execution: &'a Execution,
        run: &'a DistributedRun,
        tree: usize,
    ) -> Result<Self, EngineError> {
        let mut inputs = SharedInputs::default();
        for column in execution.referenced_columns(tree) {
            let segments = run.staged_references(execution, &column)?;
            inputs.references.push((column, segments));
        }

        Ok(Self {
            execution,
            run,
            tree,
            stages: execution.stages(tree)?,
            inputs,
        })
    }

    /// Divides a source into tasks, and pushes its rows through the tree.
    pub(in crate::run) async fn run_source(
        &self,
        reader: &dyn SourceReader,
    ) -> Result<(), EngineError> {
        let source = splits_of(reader)?;
        let split_bytes = self.run.placement.layout.task_bytes(reader.progress().1);

        let files = group(source.files_to_index(split_bytes), split_bytes, |it| {
            it.bytes
        });
        let mut indexes = Vec::new();
        if !files.is_empty() {
            let work = Work::IndexFiles {
                tree: self.tree,
                split_bytes,
                tasks: files,
            };
            let receipts = self.execute("index files", work, None).await?;
            indexes.extend(receipts.into_iter().flat_map(|it| it.reports));
        }

        let splits = group(source.splits(split_bytes, indexes)?, split_bytes, |it| {
            it.bytes
        });
        let tasks: Vec<TaskInput> = splits.into_iter().map(TaskInput::Splits).collect();
        let known = self.find_duplicates(&tasks).await?;
        if self.execution.count_from_footers(self.tree) {
            return Ok(());
        }

        let reports = self.process_rows(tasks, known).await?;
        Ok(reports.iter().try_for_each(|it| source.accept_report(it))?)
    }

    /// Runs a `select`, and pushes its rows through the tree. `row_bytes` is the average size of its
    /// widest input rows.
    pub(in crate::run) async fn run_query(
        mut self,
        plan: &Plan,
        row_bytes: usize,
    ) -> Result<(), EngineError> {
        self.add_query_inputs(row_bytes);
        record_planned_scans(plan);
        if !self.stages.has_barrier() {
            return self.process_query(plan).await;
        }

        // Keys need several passes over the same rows.
        let work = Work::StageQuery { tree: self.tree };
        let receipts = self.execute(SELECT, work, Some(plan)).await?;
        let staged = receipts.into_iter().flat_map(|it| it.outputs.segments);
        let staged: Vec<Segment> = staged.flat_map(|(_, segments)| segments).collect();

        let total = staged.iter().map(Segment::bytes).sum();
        let tasks = group(
            staged,
            self.run.placement.layout.task_bytes(total),
            Segment::bytes,
        );
        let tasks: Vec<TaskInput> = tasks.into_iter().map(TaskInput::Segments).collect();

        self.inputs.feeds.clear();
        self.inputs.rejected.clear();
        let known = self.find_duplicates(&tasks).await?;
        self.process_rows(tasks, known).await?;
        Ok(())
    }

    fn add_query_inputs(&mut self, row_bytes: usize) {
        let Some(views) = self.execution.query_inputs.get(&self.stages.root) else {
            return;
        };
        self.inputs.row_bytes = row_bytes;

        for view in &views.feeds {
            let feed = self
                .execution
                .feeds
                .get(view)
                .and_then(|feed| feed.staged());
            self.inputs
                .feeds
                .extend(feed.map(|feed| (*view, feed.segments())));
        }

        let rejected = lock(&self.run.rejected);
        for scan in &views.scans {
            let segments = rejected.get(&scan.view).cloned();
            self.inputs
                .rejected
                .extend(segments.map(|it| (scan.view, it)));
        }
    }

    /// Finds the duplicates of all keys in the tree. The rows that reach a contract depend on the
    /// duplicates of the contracts before it, so each level of keys takes one pass.
    async fn find_duplicates(&self, tasks: &[TaskInput]) -> Result<KnownDuplicates, EngineError> {
        let mut known = KnownDuplicates::default();
        loop {
            let contracts = self.stages.first_barriers();
            if contracts.is_empty() {
                return Ok(known);
            }

            let keys = contracts.iter().flat_map(|contract| contract.key_ids());
            let mut counts: BTreeMap<KeyId, DuplicateCounts> =
                keys.map(|key| (key, DuplicateCounts::default())).collect();
            if counts.is_empty() {
                return Err(missing("a key"));
            }

            let known_before = known.clone();
            if !tasks.is_empty() {
                self.search_keys(tasks, &mut known, &mut counts).await?;
            }

            let finish = |contract: &&ContractStage| contract.finish_keys_with(&counts);
            if let Err(error) = contracts.iter().try_for_each(finish) {
                // The keys of a source are checked before any of its rows is quarantined.
                let root = self.stages.root_contract();
                let is_source_key = matches!(tasks.first(), Some(TaskInput::Splits(_)))
                    && known_before.is_empty()
                    && root.is_some_and(ContractStage::has_keys);
                if !is_source_key {
                    warn_if_incomplete(self.collect_quarantine(tasks, &known_before).await);
                }
                return Err(error);
            }
            known.counts.extend(counts);
        }
    }

    async fn search_keys(
        &self,
        tasks: &[TaskInput],
        known: &mut KnownDuplicates,
        counts: &mut BTreeMap<KeyId, DuplicateCounts>,
    ) -> Result<(), EngineError> {
        let work = Work::FindDuplicates {
            tree: self.tree,
            tasks: tasks.to_vec(),
            known: known.clone(),
            partitions: self.run.placement.layout.partitions.min(PARTITIONS),
        };

        for receipt in self.execute("check keys", work, None).await? {
            for (key, found) in receipt.duplicates {
                *counts.get_mut(&key).ok_or_else(|| missing("a key"))? += found;
            }
            for (channel, segments) in receipt.outputs.segments {
                if let Channel::Duplicates(task) = channel {
                    known.positions.entry(task).or_default().extend(segments);
                }
            }
        }
        Ok(())
    }

    /// Pushes the rows of `tasks` through the tree, and returns the reports of their splits.
    async fn process_rows(
        &self,
        tasks: Vec<TaskInput>,
        known: KnownDuplicates,
    ) -> Result<Vec<Payload>, EngineError> {
        if tasks.is_empty() {
            return Ok(Vec::new());
        }

        let work = Work::ProcessRows {
            tree: self.tree,
            tasks,
            known,
            parts: self.part_plans(),
        };

        let mut reports = Vec::new();
        for mut receipt in self.execute("process rows", work, None).await? {
            reports.append(&mut receipt.reports);
            self.accept(receipt).await?;
        }
        Ok(reports)
    }

    /// Pushes the result of a `select` through a tree that has no keys.
    async fn process_query(&self, plan: &Plan) -> Result<(), EngineError> {
        let work = Work::ProcessQuery {
            tree: self.tree,
            parts: self.part_plans(),
        };

        for receipt in self.execute(SELECT, work, Some(plan)).await? {
            self.accept(receipt).await?;
        }
        Ok(())
    }

    /// How the tasks write the sinks of this tree, and the quarantine.
    fn part_plans(&self) -> Vec<(SinkSlot, PartMessage)> {
        let execution = self.execution;
        let data = execution.part_plans.iter().enumerate();
        let data = data
            .filter(|(slot, _)| execution.sink_trees.get(*slot) == Some(&self.tree))
            .filter_map(|(slot, plan)| Some((SinkSlot::Data(slot), plan.clone()?)));

        let quarantine = execution.quarantine_plans.iter().cloned().enumerate();
        let quarantine = quarantine.map(|(index, plan)| (SinkSlot::Quarantine(index), plan));
        data.chain(quarantine).collect()
    }

    /// Runs a job, and adds the counts of its receipts to the run.
    async fn execute(
        &self,
        purpose: &str,
        work: Work,
        query: Option<&Plan>,
    ) -> Result<Vec<TaskReceipt>, EngineError> {
        let (name, job) = self.job(purpose, work);
        let failure = match self.run.execute(&name, &job, query).await {
            Ok(receipts) => {
                for receipt in &receipts {
                    self.count(&receipt.counts)?;
                }
                return Ok(receipts);
            }
            Err(failure) => failure,
        };

        if let Some(partial) = failure.partial_work {
            warn_if_incomplete(self.recover_quarantine(&job.work, partial).await);
        }
        Err(failure.error)
    }

    /// The name and the description of a job of this tree.
    fn job(&self, purpose: &str, work: Work) -> (String, JobSpec) {
        let root = self.execution.pipeline.node_name(self.stages.root);
        let inputs = self.inputs.clone();
        (format!("{root}: {purpose}"), JobSpec { work, inputs })
    }

    /// Gets the counts and the quarantined rows of a failed job, up to the row with the error.
    async fn recover_quarantine(
        &self,
        work: &Work,
        partial: PartialWork,
    ) -> Result<(), EngineError> {
        match partial {
            PartialWork::Reported(receipt) => {
                self.count(&receipt.counts)?;
                self.accept(*receipt).await
            }
            PartialWork::Repeatable { task } => {
                let (tasks, known) = work.pass_input().ok_or_else(|| missing("a task"))?;
                let tasks = tasks.get(..=task).unwrap_or(tasks);
                self.collect_quarantine(tasks, known).await
            }
        }
    }

    /// Counts and quarantines the rows of `tasks` after a failure, as a local run has by then. They
    /// are read again, because a failed job has no receipts, and a search for keys keeps no rows.
    async fn collect_quarantine(
        &self,
        tasks: &[TaskInput],
        known: &KnownDuplicates,
    ) -> Result<(), EngineError> {
        let work = Work::CollectQuarantine {
            tree: self.tree,
            tasks: tasks.to_vec(),
            known: known.clone(),
        };
        let (name, job) = self.job("collect quarantine", work);

        let receipts = self.run.execute(&name, &job, None).await;
        for receipt in receipts.map_err(|failure| failure.error)? {
            self.count(&receipt.counts)?;
            self.accept(receipt).await?;
        }
        Ok(())
    }
}

/// Reports an error while collecting the quarantine of a failed run, without hiding the first one.
fn warn_if_incomplete(collected: Result<(), EngineError>) {
    match collected {
        Ok(()) | Err(EngineError::Interrupted) => {}
        Err(error) => {
            let code = error.code();
            tracing::warn!("the quarantine of the failed run is incomplete ({code})");
        }
    }
}
