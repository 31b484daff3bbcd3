//! Keeps run records small: sums up the micro-batches of a stream, and the files of a large run.

use super::{FileRecord, RunRecord, RunStatus, StageRecord};
use std::collections::BTreeMap;

impl RunRecord {
    /// The notice of a record that [`Self::to_bounded_json`] has shortened.
    pub const SHORTENED: &str = "The full record was too large to store. This one counts the files of \
                                 each source and sink as one, and omits their digests, column \
                                 lineage, drift and executors.";

    /// Adds the next micro-batch of a stream to this running total.
    ///
    /// The total keeps one file entry per source and sink, so its size stays bounded. A failed
    /// batch has committed nothing, so its rows are not counted. Of the batch's alerts, only those
    /// that could not be delivered are kept.
    pub fn add_batch(&mut self, batch: Self) {
        // The stages of a stream are active all the time.
        self.timeline.clear();
        self.status = batch.status;
        self.error = batch.error;
        self.finished_at = batch.finished_at;
        self.duration_ms += batch.duration_ms;
        if !batch.verdicts.is_empty() {
            self.verdicts = batch.verdicts;
        }
        if !batch.drift.is_empty() {
            self.drift = batch.drift;
        }

        let undelivered = batch
            .alerts
            .into_iter()
            .filter(|alert| alert.error.is_some());
        merge(
            &mut self.alerts,
            undelivered,
            |a, b| a.on == b.on && a.target == b.target,
            |previous, alert| *previous = alert,
        );

        if batch.status != RunStatus::Succeeded {
            return;
        }

        self.checkpoints = batch.checkpoints;
        self.batch = batch.batch;
        merge(
            &mut self.stages,
            batch.stages,
            |a, b| a.name == b.name,
            add_stage,
        );
        add_files(&mut self.inputs, batch.inputs);
        add_files(&mut self.outputs, batch.outputs);
    }

    /// The record as JSON of at most `max_bytes`. A larger one keeps its row counts and verdicts, and
    /// gets a notice that it lacks details. `None` if it is still too large.
    #[must_use]
    pub fn to_bounded_json(&self, max_bytes: usize) -> Option<String> {
        let encode = |record: &Self| {
            let json = serde_json::to_string(record).ok()?;
            (json.len() <= max_bytes).then_some(json)
        };
        encode(self).or_else(|| encode(&self.without_details()))
    }

    fn without_details(&self) -> Self {
        let mut record = Self {
            distribution: None,
            drift: Vec::new(),
            input_versions: BTreeMap::new(),
            promotion_key: None,
            skipped_rules: BTreeMap::new(),
            ..self.clone()
        };

        for files in [&mut record.inputs, &mut record.outputs] {
            let all = std::mem::take(files);
            merge(
                files,
                all,
                |a, b| a.name == b.name,
                |total, file| {
                    total.bytes = total.bytes.saturating_add(file.bytes);
                    total.rows = total.rows.saturating_add(file.rows);
                    total.digest.clear();
                },
            );
        }
        for lineage in &mut record.lineage {
            lineage.columns.clear();
        }
        for stage in &mut record.stages {
            stage.rules.retain(|rule| rule.rows > 0);
        }

        record.notices.push(Self::SHORTENED.to_owned());
        record
    }
}

fn add_files(totals: &mut Vec<FileRecord>, files: Vec<FileRecord>) {
    // The first batch may have several files per source, so the totals are merged too.
    let all = std::mem::take(totals).into_iter().chain(files);
    merge(
        totals,
        all,
        |a, b| a.name == b.name,
        |total, file| {
            *total = FileRecord {
                bytes: total.bytes + file.bytes,
                rows: total.rows + file.rows,
                ..file
            };
        },
    );
}

fn add_stage(total: &mut StageRecord, stage: StageRecord) {
    // Rows that the previous batch held back enter the stage again, and must not count twice.
    total.rows_in += stage.rows_in.saturating_sub(total.held);
    total.held = stage.held;
    total.passed += stage.passed;
    total.quarantined += stage.quarantined;
    total.consumed += stage.consumed;
    total.pruned += stage.pruned;
    total.busy_ms += stage.busy_ms;

    merge(
        &mut total.filtered,
        stage.filtered,
        |a, b| a.clause == b.clause,
        |total, clause| total.rows += clause.rows,
    );
    merge(
        &mut total.rules,
        stage.rules,
        |a, b| a.rule == b.rule,
        |total, rule| total.rows += rule.rows,
    );
}

/// Adds each item to the total with the same key, or appends it if there is none.
fn merge<T>(
    totals: &mut Vec<T>,
    items: impl IntoIterator<Item = T>,
    has_same_key: impl Fn(&T, &T) -> bool,
    add: impl Fn(&mut T, T),
) {
    for item in items {
        match totals.iter_mut().find(|total| has_same_key(total, &item)) {
            Some(total) => add(total, item),
            None => totals.push(item),
        }
    }
}
