//! A deliberately unsound engine that omits some column dependencies.

use runi_model::ir::MinGroup;
use runi_model::schema::Schema;
use runi_model::sql::{
    ColumnRef, Dependence, Influence, MinGroupError, SqlBindings, SqlEngine, SqlError, TypedExpr,
    TypedQuery,
};
use runi_model::types::DataType;
use runi_sql::DataFusionEngine;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hole {
    /// The conditions, keys and orders of a `select` do not choose rows.
    Rows,
    /// The condition of a row-level step does not choose rows.
    Conditions,
    /// A condition in an expression does not decide where there is a value.
    Presence,
}

pub(super) const HOLES: [Hole; 3] = [Hole::Rows, Hole::Conditions, Hole::Presence];

#[derive(Debug)]
pub(super) struct Holey(pub(super) Hole);

impl Holey {
    fn weaken(&self, how: &mut Dependence) {
        if self.0 == Hole::Presence && how.influence == Influence::Conditional {
            how.influence = Influence::Count;
        }
    }
}

impl SqlEngine for Holey {
    fn version(&self) -> String {
        format!("{:?}", self.0)
    }

    fn expr(
        &self,
        sql: &str,
        input: &Schema,
        bindings: &SqlBindings,
    ) -> Result<TypedExpr, Vec<SqlError>> {
        let mut typed = DataFusionEngine::shared().expr(sql, input, bindings)?;
        typed.reads.iter_mut().for_each(|(_, how)| self.weaken(how));
        if self.0 == Hole::Conditions && typed.ty == DataType::Boolean {
            typed.reads.clear();
        }
        Ok(typed)
    }

    fn query(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Result<TypedQuery, Vec<SqlError>> {
        let mut typed = DataFusionEngine::shared().query(sql, views, bindings)?;
        typed
            .columns
            .iter_mut()
            .flat_map(|column| &mut column.from)
            .for_each(|(_, how)| self.weaken(how));
        if self.0 == Hole::Rows {
            typed.row_influences.clear();
        }
        Ok(typed)
    }

    fn check_min_group(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
        floor: &MinGroup,
    ) -> Result<Vec<ColumnRef>, MinGroupError> {
        DataFusionEngine::shared().check_min_group(sql, views, bindings, floor)
    }

    fn assertion(
        &self,
        sql: &str,
        sources: &[String],
        steps: &[String],
    ) -> Result<(), Vec<SqlError>> {
        DataFusionEngine::shared().assertion(sql, sources, steps)
    }

    fn widens(&self, from: &DataType, to: &DataType) -> bool {
        DataFusionEngine::shared().widens(from, to)
    }
}
