//! Contracts for tests of rules.

#![allow(dead_code)]

use runi_engine::EngineError;
use runi_model::contract::{Contract, Field};
use runi_model::types::DataType;
use runi_sql::CompiledExpr;

/// A contract that has only these fields.
pub(crate) fn contract(fields: Vec<Field>) -> Contract {
    Contract {
        fields,
        ..Contract::new("Tested")
    }
}

/// A field without rules.
pub(crate) fn field(name: &str, ty: DataType) -> Field {
    Field::new(name, ty)
}

/// For contracts without `@rule`.
pub(crate) fn no_predicates(sql: &str) -> Result<CompiledExpr, EngineError> {
    panic!("no rule is expected, found {sql}")
}
