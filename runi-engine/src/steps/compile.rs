//! Compiles a step from the IR. Each expression is compiled for the columns that exist at its
//! position in the step.

use super::{AssignmentTarget, CompiledAction, RowStep, ThenCondition};
use crate::error::EngineError;
use arrow::datatypes::{DataType as ArrowType, Field, Schema, SchemaRef};
use runi_model::ir::{RowAction, RowsNode};
use runi_model::sql::SqlBindings;
use runi_sql::{CompiledExpr, DataFusionEngine, EvaluationContext};
use std::sync::Arc;

impl RowStep {
    /// Compiles a step for batches of `input`, in one run.
    ///
    /// # Errors
    /// When an expression has a type error, or a column does not exist. The compiler normally finds
    /// this before a run.
    pub fn compile(
        node: &RowsNode,
        input: &SchemaRef,
        evaluation: impl Into<EvaluationContext>,
    ) -> Result<Self, EngineError> {
        let mut compiler = StepCompiler {
            bindings: &node.bindings,
            evaluation: evaluation.into(),
            schema: Arc::clone(input),
            has_guards: !node.when.is_empty(),
            clauses: Vec::new(),
            fallible: false,
        };
        let when = node
            .when
            .iter()
            .map(|condition| compiler.condition(&condition.sql))
            .collect::<Result<Vec<_>, _>>()?;
        let actions = node
            .actions
            .iter()
            .map(|action| compiler.action(action))
            .collect::<Result<Vec<_>, _>>()?;

        let mut conditions = Vec::with_capacity(node.then.len());
        for condition in &node.then {
            conditions.push(ThenCondition {
                title: condition.title.clone(),
                condition: compiler.condition(&condition.sql)?,
            });
        }

        let StepCompiler {
            schema,
            clauses,
            fallible,
            ..
        } = compiler;
        Ok(Self {
            output: schema,
            when,
            actions,
            conditions,
            clauses,
            on_fail: node.on_fail,
            fallible,
        })
    }
}

struct StepCompiler<'a> {
    bindings: &'a SqlBindings,
    evaluation: EvaluationContext,
    /// The columns at the current position.
    schema: SchemaRef,
    has_guards: bool,
    clauses: Vec<String>,
    /// Whether an expression so far can fail for some values.
    fallible: bool,
}

impl StepCompiler<'_> {
    fn expr(&self, sql: &str, wanted: Option<&ArrowType>) -> Result<CompiledExpr, EngineError> {
        Ok(DataFusionEngine::shared().compile_as(
            sql,
            &self.schema,
            self.bindings,
            &self.evaluation,
            wanted,
        )?)
    }

    fn condition(&mut self, sql: &str) -> Result<CompiledExpr, EngineError> {
        let condition = self.expr(sql, None)?;
        self.fallible |= condition.fallible();
        Ok(condition)
    }

    fn action(&mut self, action: &RowAction) -> Result<CompiledAction, EngineError> {
        match action {
            RowAction::Assign(assignments) => self.assign(assignments),
            RowAction::Rename(names) => {
                let renamed = |name: &String| {
                    names
                        .iter()
                        .find(|(old, _)| old == name)
                        .map_or(name, |(_, new)| new)
                        .clone()
                };
                for (old, _) in names {
                    self.index(old)?;
                }
                let fields: Vec<Field> = self
                    .schema
                    .fields()
                    .iter()
                    .map(|field| field.as_ref().clone().with_name(renamed(field.name())))
                    .collect();

                let indices = (0..fields.len()).collect();
                Ok(self.columns(indices, fields))
            }
            RowAction::DropColumns(names) => {
                let dropped = names
                    .iter()
                    .map(|name| self.index(name))
                    .collect::<Result<Vec<_>, _>>()?;
                let indices = (0..self.schema.fields().len())
                    .filter(|index| !dropped.contains(index))
                    .collect();
                Ok(self.project(indices))
            }
            RowAction::KeepColumns(names) => {
                let indices = names
                    .iter()
                    .map(|name| self.index(name))
                    .collect::<Result<Vec<_>, _>>()?;
                Ok(self.project(indices))
            }
            RowAction::DropWhere(sql) => self.filter(false, sql),
            RowAction::KeepWhere(sql) => self.filter(true, sql),
        }
    }

    /// Computed columns are always nullable in the schema. Contracts check the values instead.
    fn assign(&mut self, assignments: &[(String, String)]) -> Result<CompiledAction, EngineError> {
        let mut fields: Vec<Field> = self
            .schema
            .fields()
            .iter()
            .map(|field| field.as_ref().clone())
            .collect();

        let mut targets = Vec::with_capacity(assignments.len());
        for (column, sql) in assignments {
            let existing = self.schema.index_of(column).ok();
            let mut value = self.expr(sql, None)?;
            if let Some(field) = existing.and_then(|index| fields.get_mut(index)) {
                // The other rows keep their values, so the column must keep its type. The same
                // applies to `null`, which has no type.
                let keeps_type = (self.has_guards || value.data_type() == &ArrowType::Null)
                    && field.data_type() != &ArrowType::Null;
                if keeps_type && value.data_type() != field.data_type() {
                    value = self.expr(sql, Some(field.data_type()))?;
                }
                *field = Field::new(column, value.data_type().clone(), true);
            } else {
                fields.push(Field::new(column, value.data_type().clone(), true));
            }
            self.fallible |= value.fallible();
            targets.push((
                existing.map_or(AssignmentTarget::Append, AssignmentTarget::Replace),
                value,
            ));
        }

        self.schema = Arc::new(Schema::new(fields));
        Ok(CompiledAction::Assign {
            targets,
            after: Arc::clone(&self.schema),
        })
    }

    fn filter(&mut self, keep: bool, sql: &str) -> Result<CompiledAction, EngineError> {
        let condition = self.condition(sql)?;
        self.clauses.push(format!(
            "{} where {sql}",
            if keep { "keep" } else { "drop" }
        ));
        Ok(CompiledAction::Where {
            clause: self.clauses.len() - 1,
            keep,
            condition,
        })
    }

    fn project(&mut self, indices: Vec<usize>) -> CompiledAction {
        let fields = indices
            .iter()
            .filter_map(|index| self.schema.fields().get(*index))
            .map(|field| field.as_ref().clone())
            .collect();
        self.columns(indices, fields)
    }

    fn columns(&mut self, indices: Vec<usize>, fields: Vec<Field>) -> CompiledAction {
        self.schema = Arc::new(Schema::new(fields));
        CompiledAction::Columns {
            indices,
            after: Arc::clone(&self.schema),
        }
    }

    fn index(&self, name: &str) -> Result<usize, EngineError> {
        self.schema.index_of(name).map_err(|_| EngineError::Other {
            context: "cannot prepare a step".to_owned(),
            message: format!("unknown column `{name}`"),
        })
    }
}
