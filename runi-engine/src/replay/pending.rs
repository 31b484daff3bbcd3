//! Finds the quarantined records that have not reached a scenario's outputs.
//!
//! A replay never deletes from the quarantine. Instead, its run record lists the replayed records,
//! and is committed atomically with the rows.

use super::input::{ADDRESS, json_fields};
use crate::error::EngineError;
use crate::lineage::ColumnSchemes;
use crate::quarantine;
use crate::run::RunOptions;
use arrow::array::RecordBatch;
use runi_formats::plain::{JsonRecord, json_records_with};
use runi_io::canonical::{self, json_value};
use runi_io::connector::{contract_of, read_all};
use runi_io::redaction::HIDDEN;
use runi_io::source::{SourceSpec, WARN_ABOUT_DRIFT};
use runi_model::contract::Contract;
use runi_model::diagnostics::run::{INCOMPLETE_COMMIT, OUTPUT_CONFLICT};
use runi_model::glob::is_glob;
use runi_model::ir::{DataLocation, Pipeline, RowEncoding, RowRoute};
use runi_model::record::{ReplayedRecord, RunRecord, RunStatus};
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::collections::{BTreeMap, HashMap, HashSet};

/// A quarantined record, with the reasons of its last attempt.
#[derive(Debug, Clone, Serialize)]
pub struct PendingRecord {
    /// A stable ID, which survives being quarantined again by a replay.
    pub id: String,
    pub source: String,
    pub file: String,
    pub row: u64,
    pub stage: String,
    pub errors: Vec<String>,
    /// The record's cells, as strings.
    #[serde(serialize_with = "as_object")]
    pub record: JsonRecord,
    /// The run that originally read the record.
    #[serde(skip)]
    pub(super) run_id: String,
    #[serde(skip)]
    pub(super) rules: Vec<String>,
    #[serde(skip)]
    pub(super) hash_schemes: ColumnSchemes,
}

/// A row of a scenario's quarantine.
enum QuarantineEntry {
    /// It has no ID yet.
    Record(Box<PendingRecord>),
    /// A `select` has computed it, so it is no record of a source.
    Computed { run_id: String, row: ComputedRow },
}

/// The stage that has quarantined a computed row, and its values.
type ComputedRow = (String, String);

/// The quarantined rows that have not reached the outputs.
pub(super) struct PendingRows {
    /// By run, file and row.
    pub(super) records: Vec<PendingRecord>,
    /// See [`QuarantineReplay::computed_rows`](super::QuarantineReplay::computed_rows).
    pub(super) computed: usize,
}

fn as_object<S: Serializer>(record: &JsonRecord, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(record.iter().map(|(name, text)| (name, text)))
}

/// Whether a run reached its commit decision. If not, the next run reads its rows again.
pub(super) fn has_committed(run: &RunRecord) -> bool {
    let is_late = run.error.as_ref().is_some_and(|error| {
        [INCOMPLETE_COMMIT.id, OUTPUT_CONFLICT.id].contains(&error.code.as_str())
    });
    run.status == RunStatus::Succeeded || is_late && !run.has_failed_checks()
}

/// Whether the quarantined rows of `run` are pending rows of `pipeline`.
fn is_committed_run_of(pipeline: &Pipeline, run: &RunRecord) -> bool {
    run.slug == pipeline.slug && run.environment == pipeline.environment && has_committed(run)
}

/// Reads the quarantine of a scenario. `log` holds all runs of the workspace.
pub(super) fn pending_rows(
    pipeline: &Pipeline,
    log: &[RunRecord],
    options: &RunOptions,
) -> Result<PendingRows, EngineError> {
    let ignored = log.iter().filter(|run| !is_committed_run_of(pipeline, run));
    let ignored: HashSet<&str> = ignored.map(|run| run.run_id.as_str()).collect();

    let mut records = Vec::new();
    let mut computed: HashMap<ComputedRow, HashMap<String, usize>> = HashMap::new();
    for entry in entries(pipeline, options)? {
        match entry {
            QuarantineEntry::Record(record) if !ignored.contains(record.run_id.as_str()) => {
                records.push(*record);
            }
            QuarantineEntry::Computed { run_id, row } if !ignored.contains(run_id.as_str()) => {
                *computed.entry(row).or_default().entry(run_id).or_default() += 1;
            }
            QuarantineEntry::Record(_) | QuarantineEntry::Computed { .. } => {}
        }
    }

    // Each rerun quarantines the same rows again.
    let most_in_one_run = computed.values().filter_map(|runs| runs.values().max());
    Ok(PendingRows {
        records: pending_records(pipeline, log, records),
        computed: most_in_one_run.sum(),
    })
}

/// Gives the `quarantined` records their IDs, and keeps those that no replay has delivered.
fn pending_records(
    pipeline: &Pipeline,
    log: &[RunRecord],
    quarantined: Vec<PendingRecord>,
) -> Vec<PendingRecord> {
    let runs: HashMap<&str, &RunRecord> =
        log.iter().map(|run| (run.run_id.as_str(), run)).collect();
    let counts = |run: &RunRecord| is_committed_run_of(pipeline, run);
    let replays = log.iter().filter(|run| counts(run));
    let last_replay: HashMap<&str, &str> = replays
        .flat_map(|run| {
            run.replayed
                .iter()
                .map(|record| (record.id.as_str(), run.run_id.as_str()))
        })
        .collect();

    let last_first_load = log
        .iter()
        .rfind(|run| counts(run) && run.is_first_load && run.replayed.is_empty())
        .map(|run| run.run_id.as_str());

    let mut found: BTreeMap<String, PendingRecord> = BTreeMap::new();
    for mut entry in quarantined {
        let run = runs.get(entry.run_id.as_str());
        let quarantined_by = entry.run_id.clone();
        match run.filter(|run| !run.replayed.is_empty()) {
            Some(replay) => {
                let at = usize::try_from(entry.row)
                    .ok()
                    .and_then(|row| row.checked_sub(1))
                    .filter(|_| entry.file == ADDRESS);
                let Some(ReplayedRecord {
                    id,
                    run_id,
                    file,
                    row,
                }) = at.and_then(|at| replay.replayed.get(at)).cloned()
                else {
                    continue;
                };
                entry = PendingRecord {
                    id,
                    run_id,
                    file,
                    row,
                    ..entry
                };
            }
            None => {
                // Several runs can read the same file, but the record must get the same ID.
                let content = run
                    .and_then(|run| input_digests(run, &entry).first().copied())
                    .unwrap_or(&entry.run_id);
                // The offset of a message is enough to identify it.
                let content = if runi_model::ir::scheme(&entry.file) == Some(runi_model::ir::KAFKA)
                {
                    ""
                } else {
                    content.as_str()
                };
                let during = run
                    .and_then(|run| run.interval.as_deref())
                    .unwrap_or_default();
                let id = blake3::hash(
                    format!(
                        "{}\0{}\0{content}\0{during}\0{}",
                        entry.source, entry.file, entry.row
                    )
                    .as_bytes(),
                );
                entry.id = id.to_hex().chars().take(16).collect();
            }
        }

        // A reload drops the rows of earlier replays, and quarantines their records again.
        let was_reloaded_after = |replay: &str| {
            last_first_load.is_some_and(|load| replay < load && load <= quarantined_by.as_str())
        };
        let is_open = last_replay
            .get(entry.id.as_str())
            .is_none_or(|replay| *replay == quarantined_by || was_reloaded_after(replay));
        if is_open
            && found
                .get(&entry.id)
                .is_none_or(|other| other.run_id < entry.run_id)
        {
            found.insert(entry.id.clone(), entry);
        }
    }

    let mut all: Vec<PendingRecord> = found.into_values().collect();
    all.sort_by(|a, b| (&a.run_id, &a.file, a.row).cmp(&(&b.run_id, &b.file, b.row)));
    all
}

/// The digest that the file of a record had in a run. There can be several, because the log hides
/// sensitive parts of paths.
pub(super) fn input_digests<'a>(run: &'a RunRecord, record: &PendingRecord) -> Vec<&'a String> {
    run.inputs
        .iter()
        .filter(|input| input.name == record.source && input.path == record.file)
        .map(|input| &input.digest)
        .collect()
}

/// All rows that the scenario has quarantined.
fn entries(pipeline: &Pipeline, options: &RunOptions) -> Result<Vec<QuarantineEntry>, EngineError> {
    let declared = pipeline
        .sinks
        .iter()
        .filter(|sink| sink.route == RowRoute::Invalid);
    let declared = declared.map(|sink| {
        options
            .connectors
            .written(&sink.location.of_all_intervals())
    });

    let mut found = Vec::new();
    for pattern in declared.chain([quarantine::default_location(&pipeline.slug, "*")]) {
        // An earlier version may have written fewer columns.
        let contract = Contract {
            drift: WARN_ABOUT_DRIFT,
            ..contract_of("quarantine", &*quarantine::schema_for(&pattern.format)?)
        };
        let paths = match is_glob(&pattern.path) && !pattern.format.is_table() {
            true => options.connectors.file_names(&pattern, &options.root)?,
            false => vec![pattern.path.clone()],
        };
        for path in paths {
            let location = DataLocation {
                path,
                ..pattern.clone()
            };
            read_all::<EngineError>(
                &options.connectors,
                &SourceSpec::of(&contract.name, &location, Some(&contract), &options.root),
                &mut |decoded| {
                    for row in 0..decoded.rows.len() {
                        found.extend(entry(&decoded.rows.batch, row, pipeline)?);
                    }
                    Ok(())
                },
            )?;
        }
    }

    Ok(found)
}

/// Converts a record to the cells it would have in a CSV file. Only records from JSON sources hold
/// `json` fields as nested values.
fn cells(record: &str, pipeline: &Pipeline, source: &str, file: &str) -> JsonRecord {
    let source = pipeline
        .sources()
        .find(|(node, _)| node.name == source)
        .map(|(.., source)| source);
    let source = source.filter(|source| {
        file != ADDRESS && source.location.format.capabilities().encoding == RowEncoding::Json
    });
    let json = source
        .and_then(|source| Some(json_fields(&source.contract.as_ref()?.contract)))
        .unwrap_or_default();

    let mut cells = json_records_with(record, &json)
        .ok()
        .and_then(|records| records.into_iter().next())
        .unwrap_or_default();
    for (name, text) in &mut cells {
        if json.contains(&name.as_str()) && *text == Some(format!("\"{HIDDEN}\"")) {
            *text = Some(HIDDEN.to_owned());
        }
    }
    cells
}

/// Parses a quarantine row. Returns `None` if it belongs to another scenario.
fn entry(
    batch: &RecordBatch,
    row: usize,
    pipeline: &Pipeline,
) -> Result<Option<QuarantineEntry>, EngineError> {
    let text = |name: &str| {
        batch
            .column_by_name(name)
            .map_or(Ok(None), |column| canonical::text(column, row))
    };
    let string_list = |name: &str| {
        let list = match batch
            .column_by_name(name)
            .map(|column| json_value(column, row))
            .transpose()?
        {
            // CSV has no lists.
            Some(Value::String(json)) => serde_json::from_str(&json),
            list => serde_json::from_value(list.unwrap_or_default()),
        };
        Ok::<Vec<String>, EngineError>(list.unwrap_or_default())
    };

    if text("scenario")?.as_deref() != Some(pipeline.scenario.as_str()) {
        return Ok(None);
    }

    let run_id = text("run_id")?.unwrap_or_default();
    let stage = text("stage")?.unwrap_or_default();
    let record = text("record")?.unwrap_or_default();
    let (Some(source), Some(file), Some(Ok(number))) = (
        text("source")?,
        text("file")?,
        text("row")?.map(|row| row.parse()),
    ) else {
        let row = (stage, record);
        return Ok(Some(QuarantineEntry::Computed { run_id, row }));
    };

    let record = cells(&record, pipeline, &source, &file);
    Ok(Some(QuarantineEntry::Record(Box::new(PendingRecord {
        id: String::new(),
        source,
        file,
        row: number,
        stage,
        errors: string_list("errors")?,
        record,
        run_id,
        rules: string_list("rules")?,
        hash_schemes: quarantine::parse_schemes(text("hash_schemes")?)?,
    }))))
}
