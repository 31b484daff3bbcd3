//! Which columns of a location are sensitive, for commands that show or copy its values.

use runi_engine::EngineError;
use runi_engine::run::RunOptions;
use runi_lang::workspace::{LocationWriters, Workspace};
use runi_model::contract::Contract;
use runi_model::ir::DataLocation;
use std::collections::BTreeSet;

/// The columns at `location` that a scenario of the checked `workspace` labels, or whose stored
/// values have labels. The result includes the fields of `contract` that would read them.
///
/// # Errors
/// If the state of a dataset cannot be read.
pub fn sensitive_columns(
    workspace: &Workspace,
    location: &DataLocation,
    contract: Option<&Contract>,
    options: &RunOptions,
) -> Result<BTreeSet<String>, EngineError> {
    let declared = workspace.declared_labels(&[(location, contract)]);
    let declared = declared.into_iter().next().unwrap_or_default();

    let LocationWriters { datasets, sinks } = &declared.writers;
    let mut names =
        runi_engine::labels::sensitive_columns(location, datasets, sinks, contract, options)?;
    names.extend(declared.sensitive);
    Ok(names)
}
