//! Generates a synthetic run history for each scenario of a stopped server. A million real runs
//! would take days.
//!
//! ```text
//! history STATE RUNS
//! ```
//!
//! Every hundredth waiting run fails, and the rest succeed. `RUNS` is the resulting number of runs
//! per scenario.
#![allow(clippy::print_stdout)] // This is a program.

use prost::Message;
use redb::{Database, ReadableTable, TableDefinition};
use runi_api::v1::run::State;
use runi_api::v1::{BrokenRule, CheckResult, Run, RunSummary};
use serde_json::json;
use std::error::Error;
use std::path::Path;
use std::time::SystemTime;

/// The revision of the last change in 8 bytes, then the value.
const VALUES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("values");
const REVISION: [u8; 8] = 1_u64.to_be_bytes();

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [state, count] = arguments.as_slice() else {
        println!("usage: history STATE RUNS");
        return Ok(());
    };

    let transaction = Database::open(Path::new(state).join("barn/state.redb"))?.begin_write()?;
    let mut values = transaction.open_table(VALUES)?;
    let mut runs = Vec::new();
    for stored in values.range("runs/".."runs0")? {
        runs.push(Run::decode(
            stored?.1.value().get(REVISION.len()..).unwrap_or_default(),
        )?);
    }

    for (number, mut run) in runs.into_iter().enumerate() {
        run.set_state(if number % 100 == 0 {
            State::Failed
        } else {
            State::Succeeded
        });
        let title = "at most 1% of `rows` is quarantined".to_owned();
        let mut summary = RunSummary {
            rows_read: 100_000,
            rows_quarantined: number as u64 % 3,
            checks: vec![CheckResult {
                kind: "quality".to_owned(),
                title,
                holds: true,
                observed: "2 of 100000".to_owned(),
            }],
            broken_rules: vec![
                BrokenRule {
                    title: "id is not null".to_owned(),
                    rows: 2,
                    ..BrokenRule::default()
                };
                number % 3
            ],
            ..runi_catalog::summarize(&run)
        };

        let path = [&run.workspace, &run.environment, &run.herd, &run.scenario]
            .map(String::as_str)
            .join("/");
        let delivered =
            json!({ "run": run.id, "time": SystemTime::now(), "rows": {}, "quarantined": 0 });
        values.remove(format!("queue/{}", run.id).as_str())?;

        let mut put = |key: String, value: Vec<u8>| {
            values
                .insert(
                    key.as_str(),
                    [&REVISION, value.as_slice()].concat().as_slice(),
                )
                .map(drop)
        };
        put(format!("runs/{}", run.id), run.encode_to_vec())?;
        put(format!("results/{path}"), summary.encode_to_vec())?;
        put(
            format!("delivered/{path}"),
            delivered.to_string().into_bytes(),
        )?;

        for _ in 0..count.parse()? {
            summary.id = uuid::Uuid::now_v7().to_string();
            put(
                format!("history/{path}/{}", summary.id),
                summary.encode_to_vec(),
            )?;
        }
    }

    drop(values);
    Ok(transaction.commit()?)
}
