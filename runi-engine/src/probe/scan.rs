//! Reads all rows and checks the rules of the new and the old contract.

use super::{open, redact_paths};
use crate::error::EngineError;
use crate::rules::keys::{BatchPosition, DuplicateKeys, KeyCollector};
use crate::rules::{ContractRules, RuleInfo, RuleMask, RuleVerdicts};
use arrow::buffer::BooleanBuffer;
use runi_io::connector::Connectors;
use runi_io::rows::RowBatch;
use runi_io::source::{DecodedBatch, OpenSource, SourcePiece, SourceReader};
use runi_io::temp::TempDirectory;
use runi_model::contract::{Contract, OnFail};
use runi_model::probe::{ProbeMethod, ViolationSample};
use runi_model::probe::{ProbeResult, ProbeTarget};
use runi_model::sql::SqlBindings;
use runi_sql::{DataFusionEngine, RunClock};
use rustc_hash::FxHashSet;

/// The maximum number of sample rows per query.
const SAMPLES: usize = 3;

/// The counters for one query.
struct QueryCount {
    /// The rules that the query asks about.
    mask: RuleMask,
    /// The old contract's rules that count as a rejection for this query.
    before: RuleMask,
    /// The query's rules that would fail a run.
    fatal: RuleMask,
    result: ProbeResult,
}

/// The source, checked with one of the two contracts.
struct CheckedSource {
    reader: Box<dyn SourceReader>,
    rules: ContractRules,
    keys: Vec<(usize, DuplicateKeys)>,
}

/// A batch of a piece with the violated rules of its rows.
type CheckedBatch = (DecodedBatch, RuleVerdicts);

/// Counts, for each list of rule names, the rows that violate at least one of them. `None` if the
/// contract does not have these rules.
pub(super) fn scan(
    connectors: &Connectors,
    probe: &ProbeTarget<'_>,
    wanted: &[Vec<String>],
) -> Result<Vec<Option<ProbeResult>>, EngineError> {
    let is_wanted = |info: &RuleInfo| wanted.iter().any(|names| names.contains(&info.name()));
    let new = CheckedSource::open(connectors, probe, probe.contract, &is_wanted)?;
    let old = probe
        .before
        .map(|before| {
            CheckedSource::open(connectors, probe, before, &|info| {
                info.on_fail != OnFail::Warn || is_wanted(info)
            })
        })
        .transpose()?;
    let mut counts: Vec<QueryCount> = wanted
        .iter()
        .map(|names| QueryCount::new(&new.rules, old.as_ref().map(|old| &old.rules), names))
        .collect();

    let mut rows = 0;
    while let Some(piece) = new.reader.next()? {
        let checked = new.check(piece)?;
        // Both readers return the same pieces, because these do not depend on the contract.
        let before = match &old {
            Some(old) => old
                .reader
                .next()?
                .map(|piece| old.check(piece))
                .transpose()?,
            None => None,
        };
        for (
            at,
            (
                DecodedBatch {
                    rows: batch,
                    malformed,
                    records,
                    ..
                },
                verdicts,
            ),
        ) in checked.iter().enumerate()
        {
            rows += records;
            for count in &mut counts {
                let rejected = before
                    .as_ref()
                    .map(|before| rejected(before, at, batch, &count.before));
                count.add(probe, &new.rules, batch, verdicts, rejected.as_ref());
                // Malformed records are in no batch. They violate all rules, including those of the
                // old contract.
                let kind = if old.is_some() {
                    &mut count.result.already_invalid
                } else {
                    &mut count.result.violating
                };
                *kind += malformed.len() as u64;
            }
        }
    }
    Ok(counts
        .into_iter()
        .map(|count| {
            (!count.mask.is_empty()).then_some(ProbeResult {
                rows,
                ..count.result
            })
        })
        .collect())
}

/// The rows that the old contract rejects, in the batch with the index `at` of a piece.
fn rejected(
    before: &[CheckedBatch],
    at: usize,
    batch: &RowBatch,
    mask: &RuleMask,
) -> BooleanBuffer {
    // Usually, both contracts have the same batches.
    if let Some((DecodedBatch { rows, .. }, verdicts)) = before.get(at)
        && range(rows).is_some_and(|same| Some(same) == range(batch))
    {
        return verdicts.rows_with(mask);
    }
    // Otherwise, match the rows by their number. Records that the old contract cannot parse are
    // rejected.
    let mut passed = FxHashSet::default();
    for (DecodedBatch { rows, .. }, verdicts) in before {
        let rejected = verdicts.rows_with(mask);
        passed.extend(
            (0..rows.len())
                .filter(|row| !rejected.value(*row))
                .map(|row| number(rows, row)),
        );
    }
    BooleanBuffer::collect_bool(batch.len(), |row| !passed.contains(&number(batch, row)))
}

/// The number of a record in its file.
fn number(rows: &RowBatch, row: usize) -> u64 {
    rows.origin.as_ref().map_or(row as u64, |origin| {
        origin.chunk.raw.number(origin.record(row))
    })
}

/// The numbers of the first and the last record, if there are no gaps between them.
fn range(rows: &RowBatch) -> Option<(u64, u64)> {
    let last = rows.len().checked_sub(1)?;
    let range = (number(rows, 0), number(rows, last));
    (range.1 - range.0 == last as u64).then_some(range)
}

impl CheckedSource {
    /// Opens the source with a contract. If `is_wanted` selects a key, this reads the whole source
    /// to find its duplicates.
    fn open(
        connectors: &Connectors,
        probe: &ProbeTarget<'_>,
        contract: &Contract,
        is_wanted: &dyn Fn(&RuleInfo) -> bool,
    ) -> Result<Self, EngineError> {
        let OpenSource { schema, reader, .. } = open(connectors, probe, contract)?;
        let clock = RunClock::now();
        let rules = ContractRules::compile(contract, &schema, &mut |sql| {
            Ok(DataFusionEngine::shared().compile(sql, &schema, &SqlBindings::new(), clock)?)
        })?;
        let keys = duplicates(connectors, probe, contract, &rules, is_wanted)?;
        Ok(Self {
            reader,
            rules,
            keys,
        })
    }

    /// Decodes a piece and finds the violated rules of each row.
    fn check(&self, mut piece: Box<dyn SourcePiece>) -> Result<Vec<CheckedBatch>, EngineError> {
        let (mut first, mut all) = (0, Vec::new());
        while let Some(decoded) = piece.next_batch()? {
            let mut verdicts = self
                .rules
                .evaluate(&decoded.rows.batch, &decoded.failures)?;
            for (bit, found) in &self.keys {
                found.mark(
                    &decoded.rows.batch,
                    BatchPosition::new(piece.seq(), first),
                    &mut verdicts,
                    *bit,
                )?;
            }
            first += decoded.rows.len();
            all.push((decoded, verdicts));
        }
        Ok(all)
    }
}

/// Finds the duplicates of the keys that `is_wanted` selects.
fn duplicates(
    connectors: &Connectors,
    probe: &ProbeTarget<'_>,
    contract: &Contract,
    rules: &ContractRules,
    is_wanted: &dyn Fn(&RuleInfo) -> bool,
) -> Result<Vec<(usize, DuplicateKeys)>, EngineError> {
    let is_wanted = |bit: usize| rules.rules().get(bit).is_some_and(is_wanted);
    if !rules.keys().any(|(bit, _)| is_wanted(bit)) {
        return Ok(Vec::new());
    }

    let OpenSource { schema, reader, .. } = open(connectors, probe, contract)?;
    let spool = TempDirectory::create(probe.root)?;
    let mut collectors = Vec::new();
    for (bit, key) in rules.keys().filter(|(bit, _)| is_wanted(*bit)) {
        collectors.push((bit, KeyCollector::new(key, &schema, spool.path())?));
    }

    let keeps_first = collectors
        .iter()
        .any(|(_, collector)| collector.ignores_invalid());
    let invalidating = rules.with_policy(&[OnFail::Quarantine, OnFail::Fail]);
    while let Some(mut piece) = reader.next()? {
        let mut first = 0;
        while let Some(DecodedBatch { rows, failures, .. }) = piece.next_batch()? {
            let verdicts = if keeps_first {
                Some(rules.evaluate(&rows.batch, &failures)?)
            } else {
                None
            };
            let invalid = verdicts.map(|verdicts| verdicts.rows_with(&invalidating));
            for (_, collector) in &collectors {
                collector.add(
                    &rows.batch,
                    invalid.as_ref(),
                    BatchPosition::new(piece.seq(), first),
                )?;
            }
            first += rows.len();
        }
    }

    collectors
        .into_iter()
        .map(|(bit, collector)| Ok((bit, collector.finish()?)))
        .collect()
}

impl QueryCount {
    fn new(rules: &ContractRules, old: Option<&ContractRules>, names: &[String]) -> Self {
        let is_asked = |info: &RuleInfo| names.contains(&info.name());
        // A rule of the old contract that only warns does not reject a row. But if the new rule
        // also only warns, nothing changes for the row.
        let only_warns = rules
            .rules()
            .iter()
            .filter(|info| is_asked(info))
            .all(|info| info.on_fail == OnFail::Warn);
        let rejects =
            |info: &RuleInfo| info.on_fail != OnFail::Warn || only_warns && is_asked(info);

        Self {
            mask: rules.select(is_asked),
            before: old.map_or_else(|| RuleMask::none(0), |old| old.select(rejects)),
            fatal: rules.select(|info| is_asked(info) && info.on_fail == OnFail::Fail),
            result: ProbeResult {
                rows: 0,
                violating: 0,
                already_invalid: 0,
                failing: 0,
                method: ProbeMethod::Scan,
                samples: Vec::new(),
            },
        }
    }

    fn add(
        &mut self,
        probe: &ProbeTarget<'_>,
        rules: &ContractRules,
        rows: &RowBatch,
        verdicts: &RuleVerdicts,
        rejected: Option<&BooleanBuffer>,
    ) {
        let broken = verdicts.rows_with(&self.mask);
        let new = match rejected {
            Some(rejected) => &broken & &!rejected,
            None => broken.clone(),
        };

        let found = new.count_set_bits() as u64;
        self.result.violating += found;
        self.result.already_invalid += broken.count_set_bits() as u64 - found;
        self.result.failing += verdicts.rows_with(&self.fatal).count_set_bits() as u64;

        for row in new
            .set_indices()
            .take(SAMPLES.saturating_sub(self.result.samples.len()))
        {
            let Some(rule) = verdicts.broken(row).find(|bit| self.mask.contains(*bit)) else {
                continue;
            };
            let value = rules.explain(
                rule,
                &rows.batch,
                row,
                &probe.sensitive.iter().cloned().collect(),
            );
            self.result.samples.push(ViolationSample {
                position: position(probe, rows, row),
                value,
            });
        }
    }
}

/// `file:row`, or the name of the source if the file is unknown.
fn position(probe: &ProbeTarget<'_>, rows: &RowBatch, row: usize) -> String {
    match &rows.origin {
        Some(origin) => format!(
            "{}:{}",
            redact_paths(probe, &origin.chunk.file),
            number(rows, row)
        ),
        None => probe.name.to_owned(),
    }
}
