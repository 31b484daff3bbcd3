//! What all scenarios share. It is the same in each emitted crate.
//!
//! ```text
//! run        The views of a scenario, its quarantine and its verdicts.
//! source     Finds and reads files; `records` splits them, and `cells` converts their texts.
//! contract   Fields and rules; `formats` has the checks of formats.
//! step       Steps that work on each row.
//! sql        DataFusion, with the corrections that the SQL of the scenarios relies on.
//! sink       Routes, checks and masks rows; `files` and `delta` write them.
//! paths      Keeps sources and sinks in the workspace.
//! ```

mod cells;
mod contract;
mod delta;
mod files;
#[rustfmt::skip]
mod formats;
#[rustfmt::skip]
mod iso_codes;
mod masks;
mod paths;
mod records;
mod rows;
mod run;
mod sink;
mod source;
mod sql;
mod step;

pub use anyhow::Result;
pub use contract::{Contract, Duplicates, OnFail, OnFail::*};
pub use datafusion::arrow::datatypes::DataType::{Boolean, Date32, Float32, Float64, Null, Time64, Utf8View as Text};
pub use datafusion::arrow::datatypes::DataType::{Int8, Int16, Int32, Int64, UInt8, UInt16, UInt32, UInt64};
pub use datafusion::arrow::datatypes::TimeUnit::*;
pub use files::{Compression, Csv, Format};
pub use masks::Mask;
pub use rows::{decimal, list, local_timestamp, record, utc_timestamp};
pub use run::Run;
pub use sink::{Mode, Sink};
pub use source::Source;
pub use step::Step;

use datafusion::arrow::error::ArrowError;
use datafusion::error::DataFusionError;
use datafusion::parquet::errors::ParquetError;
use deltalake_core::DeltaTableError;
use std::error::Error;
use std::process::ExitCode;

/// The name of a scenario on the command line, and its function.
pub type Scenario = (&'static str, fn(&mut Run) -> Result<()>);

/// The messages of these libraries can contain values.
fn shows_values(cause: &(dyn Error + 'static)) -> bool {
    cause.is::<DataFusionError>() || cause.is::<ArrowError>() || cause.is::<ParquetError>() || cause.is::<DeltaTableError>()
}

/// Runs the scenarios that the command line names, or all, until one fails.
pub fn main(scenarios: &[Scenario]) -> ExitCode {
    let named: Vec<String> = std::env::args_os().skip(1).map(|name| name.to_string_lossy().into_owned()).collect();
    if let Some(unknown) = named.iter().find(|name| scenarios.iter().all(|(known, _)| known != name)) {
        let names: String = scenarios.iter().map(|(name, _)| format!("\n  {name}")).collect();
        eprintln!("Usage: pipelines [SCENARIO]...\n\nRuns these scenarios, or all, in the current directory:{names}");
        return ExitCode::from(if unknown == "--help" || unknown == "-h" { 0 } else { 2 });
    }
    for (name, scenario) in scenarios.iter().filter(|(name, _)| named.is_empty() || named.iter().any(|named| named == name)) {
        println!("{name}");
        let mut is_sensitive = false;
        let result = Run::new(name).and_then(|mut run| {
            let result = scenario(&mut run).and_then(|()| run.publish());
            is_sensitive = run.is_sensitive();
            result
        });
        if let Err(error) = result {
            let mut shown: Vec<_> =
                error.chain().take_while(|cause| !(is_sensitive && shows_values(*cause))).map(ToString::to_string).collect();
            if shown.len() < error.chain().len() {
                shown.push("the cause is not shown, because it may contain sensitive values".to_owned());
            }
            eprintln!("error: `{name}` failed: {}", shown.join(": "));
            return ExitCode::from(if error.chain().any(|cause| cause.is::<std::io::Error>()) { 4 } else { 1 });
        }
    }
    ExitCode::SUCCESS
}
