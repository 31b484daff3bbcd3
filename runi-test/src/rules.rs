//! The rules of contracts: their names, and their compiled form.

use arrow::datatypes::SchemaRef;
use runi_engine::EngineError;
use runi_engine::rules::ContractRules;
use runi_io::source::contract_schema;
use runi_model::contract::{Contract, UniqueKey};
use runi_model::sql::SqlBindings;
use runi_sql::{DataFusionEngine, RunClock};

/// The rules as the engine checks them, and the columns that they expect.
pub(crate) fn compile_rules(
    contract: &Contract,
    clock: RunClock,
) -> Result<(SchemaRef, ContractRules), EngineError> {
    let schema = contract_schema(contract);
    let rules = ContractRules::compile(contract, &schema, &mut |sql| {
        Ok(DataFusionEngine::shared().compile(sql, &schema, &SqlBindings::new(), clock)?)
    })?;
    Ok((schema, rules))
}

/// A copy of the contract in which `@key` fields are explicitly required, as the engine treats
/// them.
pub(crate) fn explicit(contract: &Contract) -> Contract {
    let mut contract = contract.clone();
    for field in &mut contract.fields {
        if contract
            .keys
            .iter()
            .any(|key| key.primary && key.columns.contains(&field.name))
        {
            field.rules.required.get_or_insert(None);
        }
    }
    contract
}

/// The name of a key in the quarantine.
pub(crate) fn key_name(key: &UniqueKey) -> String {
    format!(
        "{}:{}",
        if key.primary { "key" } else { "unique" },
        key.columns.join(",")
    )
}

/// The span key of a contract tag. `earlier` is the number of preceding tags with the same name.
pub(crate) fn tag_item(name: &str, earlier: usize) -> String {
    if earlier == 0 {
        format!("@{name}")
    } else {
        format!("@{name}#{}", earlier + 1)
    }
}
