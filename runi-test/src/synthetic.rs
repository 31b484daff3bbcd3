//! `@synthetic`: generates the rows of all sources of a scenario, and expects that each violating
//! row is quarantined by exactly its rule.

use crate::capture::{CapturedRun, INVALID, TestInputs};
use crate::diff::compare;
use crate::error::TestError;
use crate::report::{QuarantinedRow, TestOutcome};
use crate::rules::compile_rules;
use crate::synth::{RowGenerator, SynthError, SynthOptions, SyntheticViolation, ViolatingRows};
use crate::table::TestTable;
use arrow::array::{ArrayRef, BooleanArray, RecordBatch, StringArray, UInt64Array};
use arrow::compute::filter_record_batch;
use arrow::ipc::writer::FileWriter;
use runi_engine::EngineError;
use runi_engine::rules::RuleInfo;
use runi_lang::check::ContractEntry;
use runi_lang::workspace::Workspace;
use runi_model::contract::{Contract, OnFail};
use runi_model::diagnostic::render::LineIndex;
use runi_model::diagnostics::synth::TOO_FEW_VALUES;
use runi_model::ir::{ContractBinding, DataLocation, Pipeline, StorageFormat, SyntheticNode};
use runi_model::record::StageRecord;
use runi_sql::RunClock;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

/// The maximum size of the rows of a source in bytes, because a workspace may come from an
/// untrusted author.
const MAX_BYTES: usize = 256 << 20;
const WRITE: &str = "cannot write synthetic rows";
/// Help for a failed run, whose generated rows the user has never seen.
pub(crate) const HELP: &str = "synthetic rows have the most extreme values that the contracts \
     allow; if real rows cannot have them, give the field a `@range` or a `@rule`";

/// For each source, the rows that its contract must quarantine.
pub(crate) type ExpectedRejections = Vec<(String, Vec<SyntheticViolation>)>;

/// The sources that receive synthetic rows, with their contracts. `previous` sources stay empty.
fn sources(pipeline: &Pipeline) -> impl Iterator<Item = (&String, &Contract)> {
    let filled = pipeline.sources().filter(|(_, source)| !source.previous);
    filled.filter_map(|(node, source)| Some((&node.name, &source.contract.as_ref()?.contract)))
}

/// Writes a file for each source: valid rows followed by violating rows.
///
/// # Errors
///
/// If a contract is unsatisfiable, or a file cannot be written.
pub(crate) fn inputs(
    pipeline: &Pipeline,
    synthetic: &SyntheticNode,
    workspace: &Workspace,
) -> Result<(TestInputs, ExpectedRejections), TestError> {
    generate(pipeline, synthetic, &workspace.contracts())
        .map_err(|error| locate_error(error, workspace))
}

/// Like [`inputs`], but with the given contracts.
pub(crate) fn generate(
    pipeline: &Pipeline,
    synthetic: &SyntheticNode,
    contracts: &[ContractEntry],
) -> Result<(TestInputs, ExpectedRejections), SynthError> {
    let mut options = SynthOptions::new(synthetic.rows, synthetic.seed);
    options.rows_of = sources(pipeline)
        .map(|(_, contract)| (contract.name.clone(), synthetic.rows))
        .collect();
    let mut inputs = TestInputs::temporary()?;

    // A source with a small key domain gets fewer rows. References must stay within those rows, so
    // all sources are then regenerated.
    loop {
        let (before, mut rejected) = (options.rows_of.clone(), ExpectedRejections::new());
        for (at, (name, contract)) in sources(pipeline).enumerate() {
            let file = format!("synthetic-{at}.arrow");
            let contracts = with_contract(contracts, contract, pipeline);
            let (valid, violations) =
                write(contract, &contracts, &options, &inputs.root.join(&file))?;
            options.rows_of.insert(contract.name.clone(), valid);
            inputs
                .locations
                .insert(name.clone(), DataLocation::new(file, StorageFormat::Arrow));
            rejected.push((name.clone(), violations));
        }

        if options.rows_of == before {
            return Ok((inputs, rejected));
        }
    }
}

/// The contracts, with that of a source in place of any other of its name. A reference has a
/// contract that the compiler derived from its writer.
fn with_contract<'c>(
    contracts: &'c [ContractEntry],
    contract: &Contract,
    pipeline: &Pipeline,
) -> Cow<'c, [ContractEntry]> {
    let is_namesake = |entry: &&ContractEntry| entry.binding.contract.name == contract.name;
    let declared = contracts.iter().find(is_namesake);
    if declared.is_some_and(|entry| entry.binding.contract == *contract) {
        return Cow::Borrowed(contracts);
    }

    let derived = ContractEntry {
        binding: Arc::new(ContractBinding {
            contract: contract.clone(),
            hash: contract.hash(),
        }),
        path: declared.map_or_else(
            || pipeline.origin.path.as_str().into(),
            |entry| Arc::clone(&entry.path),
        ),
    };
    let others = contracts.iter().filter(|entry| !is_namesake(entry));
    Cow::Owned(others.cloned().chain([derived]).collect())
}

/// A located error message if a source's contract is unsatisfiable even for one row.
pub(crate) fn unsatisfiable_contract(pipeline: &Pipeline, workspace: &Workspace) -> Option<String> {
    let contracts = workspace.contracts();
    let options = SynthOptions::new(1, 0);
    let error = sources(pipeline).find_map(|(_, contract)| {
        let contracts = with_contract(&contracts, contract, pipeline);
        RowGenerator::new(&contract.name, &contracts, &options)
            .and_then(|rows| rows.batch(0..1))
            .err()
    });
    error.map(|error| locate_error(error, workspace).to_string())
}

fn locate_error(error: SynthError, workspace: &Workspace) -> TestError {
    match error {
        SynthError::Engine(error) => TestError::SyntheticEngine(error),
        SynthError::Contract(problem) => {
            let problem = workspace.resolve(*problem);
            let path = &problem.span.path;
            let text = workspace.text(&problem.span.path).unwrap_or_default();
            let line = problem.span.text_range().map_or(1, |range| {
                LineIndex::new(&text).position(range.start()).line
            });
            TestError::UnsatisfiableContract {
                code: problem.code.clone(),
                path: path.clone(),
                line,
                message: problem.message.clone(),
            }
        }
    }
}

/// Writes one source file. Returns the number of valid rows, at most [`SynthOptions::rows_of`], and
/// the violations that follow them.
fn write(
    contract: &Contract,
    contracts: &[ContractEntry],
    options: &SynthOptions,
    path: &Path,
) -> Result<(u64, Vec<SyntheticViolation>), SynthError> {
    let rules = quarantining_rules(contract, options)?;
    let rows = options
        .rows_of
        .get(&contract.name)
        .copied()
        .unwrap_or(options.rows);
    // Each rule takes at most two rows. Keys need values for them, too.
    let all = SynthOptions {
        rows: rows + 2 * rules.len() as u64,
        ..options.clone()
    };
    let fewer;
    let (options, generator) = match RowGenerator::new(&contract.name, contracts, &all) {
        Err(error) if lacks_values(&error) => {
            fewer = SynthOptions {
                rows: most_rows(&contract.name, contracts, &all)?,
                ..all.clone()
            };
            (
                &fewer,
                RowGenerator::new(&contract.name, contracts, &fewer)?,
            )
        }
        generator => (&all, generator?),
    };
    // In a small table, valid rows take priority.
    let violations = Some(generator.violations()?).filter(|found| {
        options.rows - found.rows.num_rows() as u64 >= rows.min(options.rows.div_ceil(2))
    });
    let valid = rows.min(
        options.rows
            - violations
                .as_ref()
                .map_or(0, |found| found.rows.num_rows() as u64),
    );

    let file = File::create(path).map_err(EngineError::io("write", path))?;
    let mut writer = FileWriter::try_new_buffered(file, &generator.schema())
        .map_err(EngineError::context(WRITE))?;
    let mut bytes = 0;
    generator.stream(valid, |batch| {
        bytes += batch.get_array_memory_size();
        if bytes > MAX_BYTES {
            return Err(EngineError::Other {
                context: WRITE.to_owned(),
                message: "they are too large; use fewer `rows=`".to_owned(),
            });
        }
        writer.write(batch).map_err(EngineError::context(WRITE))
    })?;

    let mut expected = Vec::new();
    if let Some(ViolatingRows {
        rows,
        expected: all,
        ..
    }) = violations
    {
        let mut kept = Vec::new();
        for row in options.rows + 1 - rows.num_rows() as u64..=options.rows {
            let broken = all.iter().find(|violation| violation.row == row);
            kept.push(broken.is_none_or(|broken| {
                rules
                    .iter()
                    .any(|(name, quarantines)| *name == broken.rule && *quarantines)
            }));
            let row = valid + kept.iter().filter(|kept| **kept).count() as u64;
            expected.extend(broken.filter(|_| kept.last() == Some(&true)).map(|broken| {
                SyntheticViolation {
                    row,
                    rule: broken.rule.clone(),
                }
            }));
        }
        filter_record_batch(&rows, &BooleanArray::from(kept))
            .and_then(|rows| writer.write(&rows))
            .map_err(EngineError::context(WRITE))?;
    }

    writer.finish().map_err(EngineError::context(WRITE))?;
    Ok((valid, expected))
}

/// The name of each rule that a row can violate, and whether it quarantines the row. Other rules
/// only warn or fail the run.
fn quarantining_rules(
    contract: &Contract,
    options: &SynthOptions,
) -> Result<Vec<(String, bool)>, EngineError> {
    let (_, rules) = compile_rules(contract, RunClock(options.now))?;
    // A reference is checked only if the scenario has a source with its target.
    let is_checked = |rule: &RuleInfo| {
        let mut references = contract
            .references
            .iter()
            .filter(|reference| rule.columns.contains(&reference.column));
        rule.id != "references"
            || references.all(|reference| options.rows_of.contains_key(&reference.contract))
    };
    let all = rules.rules().iter().filter(|rule| rule.id != "type");
    Ok(all
        .map(|rule| {
            (
                rule.name(),
                rule.on_fail == OnFail::Quarantine && is_checked(rule),
            )
        })
        .collect())
}

fn lacks_values(error: &SynthError) -> bool {
    matches!(error, SynthError::Contract(problem) if problem.code == TOO_FEW_VALUES.id)
}

/// Binary-searches for the largest row count, at least 1, that the contract's keys allow.
/// `options.rows` is known to be too large.
fn most_rows(
    name: &str,
    contracts: &[ContractEntry],
    options: &SynthOptions,
) -> Result<u64, SynthError> {
    let (mut enough, mut too_many) = (1_u64, options.rows);
    while enough + 1 < too_many {
        let rows = enough.midpoint(too_many);
        match RowGenerator::new(
            name,
            contracts,
            &SynthOptions {
                rows,
                ..options.clone()
            },
        ) {
            Ok(_) => enough = rows,
            Err(error) if lacks_values(&error) => too_many = rows,
            Err(error) => return Err(error),
        }
    }
    Ok(enough)
}

/// Compares the rows quarantined by sources with the expected ones. Steps and sinks may quarantine
/// more rows.
pub(crate) fn judge(
    rejected: &ExpectedRejections,
    captured: &CapturedRun,
) -> Result<TestOutcome, TestError> {
    let all = rejected.iter().flat_map(|(source, violations)| {
        violations.iter().map(move |violation| (source, violation))
    });
    let rows = all
        .map(|(source, one)| {
            vec![
                Some(source.clone()),
                Some(one.row.to_string()),
                Some(one.rule.clone()),
            ]
        })
        .collect();
    let expected = TestTable::new(["source", "row", "rules"], rows);

    let mut found = captured.quarantined();
    found.retain(|row| rejected.iter().any(|(source, _)| *source == row.stage));
    let actual = RecordBatch::try_from_iter([
        (
            "source",
            Arc::new(StringArray::from_iter_values(
                found.iter().map(|row| &row.stage),
            )) as ArrayRef,
        ),
        (
            "row",
            Arc::new(found.iter().map(|row| row.row).collect::<UInt64Array>()),
        ),
        (
            "rules",
            Arc::new(StringArray::from_iter_values(
                found.iter().map(|row| row.rules.join("; ")),
            )),
        ),
    ])?;

    let diff = compare(&expected, &actual.schema(), &[actual])?;
    if !diff.is_empty() {
        return Ok(TestOutcome::Failed {
            differences: vec![(INVALID.to_owned(), diff)],
            quarantined: Vec::new(),
        });
    }

    let notes: Vec<String> = captured
        .record
        .stages
        .iter()
        .filter_map(|stage| unreached_note(stage, captured))
        .collect();
    Ok(if notes.is_empty() {
        TestOutcome::Passed
    } else {
        TestOutcome::Held { notes }
    })
}

/// A note if a stage quarantined all rows, or a sink received none. The test still passes, because
/// real rows may get further.
fn unreached_note(stage: &StageRecord, captured: &CapturedRun) -> Option<String> {
    if stage.rows_in == 0 {
        let sink = stage
            .name
            .strip_prefix("sink:")
            .filter(|sink| !captured.quarantines.contains(*sink))?;
        return Some(format!("no synthetic row has reached `{sink}`"));
    }
    (stage.quarantined == stage.rows_in).then(|| {
        let first = captured
            .quarantined()
            .into_iter()
            .find(|row| row.stage == stage.name);
        format!(
            "`{}` quarantined all of its rows{}",
            stage.name,
            first
                .map(|row| format!(", such as {row}"))
                .unwrap_or_default()
        )
    })
}

/// Whether the row was generated to be quarantined.
pub(crate) fn is_planned(rejected: &ExpectedRejections, row: &QuarantinedRow) -> bool {
    rejected.iter().any(|(source, violations)| {
        *source == row.stage
            && violations
                .iter()
                .any(|violation| Some(violation.row) == row.row)
    })
}

/// Everything that determines the generated rows: the tag, the referenced contracts, and all
/// references to them.
pub(crate) fn generation_inputs(
    pipeline: &Pipeline,
    synthetic: &SyntheticNode,
    contracts: &[ContractEntry],
) -> Value {
    let references = || {
        contracts
            .iter()
            .flat_map(|entry| &entry.binding.contract.references)
    };

    let mut open: Vec<&String> = sources(pipeline)
        .map(|(_, contract)| &contract.name)
        .collect();
    let mut used = BTreeSet::new();
    while let Some(name) = open.pop() {
        for entry in contracts
            .iter()
            .filter(|entry| entry.binding.contract.name == *name)
        {
            if used.insert((name, &entry.binding.hash)) {
                open.extend(
                    entry
                        .binding
                        .contract
                        .references
                        .iter()
                        .map(|reference| &reference.contract),
                );
            }
        }
    }

    let targets =
        references().filter(|reference| used.iter().any(|(name, _)| **name == reference.contract));
    let targets: BTreeSet<_> = targets
        .map(|reference| (&reference.contract, &reference.target))
        .collect();
    json!([synthetic.rows, synthetic.seed, used, targets])
}
