//! Applies a mutant to a pipeline, and checks the types of the result.

use super::facts::{RowFacts, SqlTyper};
use super::scopes::{self, QueryScopes};
use super::select::QueryViews;
use super::tokens::TokenizedSql;
use crate::pipelines::{contract_of, contract_of_mut, sink_columns};
use runi_model::contract::{Contract, OnFail};
use runi_model::ir::{NodeKind, Pipeline, PipelineNode, QueryNode, RowAction, RowRoute, SinkNode};
use runi_model::schema::Schema;
use runi_model::sql::{SqlBinding, SqlBindings, SqlEngine};
use std::ops::Range;
use std::sync::Arc;

/// The index of a node or sink with a contract.
#[derive(Debug, Clone, Copy)]
pub(super) enum ContractHolder {
    Node(usize),
    Sink(usize),
}

/// The location of an SQL clause in a pipeline. The first index identifies a node, check or sink.
#[derive(Debug, Clone, Copy)]
pub(super) enum SqlSlot {
    Guard(usize, usize),
    /// A node, an action, and the assignment in it.
    Action(usize, usize, usize),
    Promise(usize, usize),
    Query(usize),
    Check(usize),
    Route(usize),
    Rule(ContractHolder, usize),
}

#[derive(Debug, Clone)]
pub(super) enum PipelineEdit {
    Sql(SqlSlot, Range<usize>, String),
    /// Replaces a step with a copy that has a different argument.
    Node(usize, Box<NodeKind>),
    /// Removes an action of a node.
    Skip(usize, usize),
    Contract(ContractHolder, Box<Contract>),
    /// Removes the mask of a sink's column.
    Unmask(usize, String),
}

impl PipelineEdit {
    fn apply(&self, pipeline: &mut Pipeline) -> Option<()> {
        match self {
            Self::Sql(slot, bytes, replacement) => {
                let sql = sql_at(pipeline, *slot)?;
                *sql = [
                    sql.get(..bytes.start)?,
                    replacement.as_str(),
                    sql.get(bytes.end..)?,
                ]
                .concat();
            }
            Self::Node(at, kind) => pipeline.nodes.get_mut(*at)?.kind = NodeKind::clone(kind),
            Self::Skip(node, action) => {
                let NodeKind::Rows(rows) = &mut pipeline.nodes.get_mut(*node)?.kind else {
                    return None;
                };
                *rows.actions.get_mut(*action)? = RowAction::DropColumns(Vec::new());
            }
            Self::Contract(holder, contract) => {
                *contract_at(pipeline, *holder)? = Contract::clone(contract)
            }
            Self::Unmask(sink, name) => {
                let sink = pipeline.sinks.get_mut(*sink)?;
                let column = sink
                    .columns
                    .iter_mut()
                    .find(|column| column.name == *name)?;
                column.ty = sink.contract.as_ref()?.contract.field(name)?.ty.clone();
                column.mask = None;
            }
        }

        Some(())
    }
}

/// The contract of a node or sink. Its hash is left unchanged, or a quarantine golden would catch
/// every mutant.
fn contract_at(pipeline: &mut Pipeline, holder: ContractHolder) -> Option<&mut Contract> {
    let binding = match holder {
        ContractHolder::Sink(at) => pipeline.sinks.get_mut(at)?.contract.as_mut(),
        ContractHolder::Node(at) => contract_of_mut(pipeline.nodes.get_mut(at)?),
    };
    Some(&mut Arc::make_mut(binding?).contract)
}

fn sql_at(pipeline: &mut Pipeline, slot: SqlSlot) -> Option<&mut String> {
    let node = match slot {
        SqlSlot::Check(at) => return Some(&mut pipeline.checks.get_mut(at)?.condition.sql),
        SqlSlot::Route(at) => {
            return if let RowRoute::When(sql) = &mut pipeline.sinks.get_mut(at)?.route {
                Some(sql)
            } else {
                None
            };
        }
        SqlSlot::Rule(holder, at) => {
            return Some(&mut contract_at(pipeline, holder)?.rules.get_mut(at)?.sql);
        }
        SqlSlot::Guard(node, _)
        | SqlSlot::Action(node, ..)
        | SqlSlot::Promise(node, _)
        | SqlSlot::Query(node) => node,
    };

    Some(match (&mut pipeline.nodes.get_mut(node)?.kind, slot) {
        (NodeKind::Rows(rows), SqlSlot::Guard(_, at)) => &mut rows.when.get_mut(at)?.sql,
        (NodeKind::Rows(rows), SqlSlot::Promise(_, at)) => &mut rows.then.get_mut(at)?.sql,
        (NodeKind::Rows(rows), SqlSlot::Action(_, action, at)) => {
            match rows.actions.get_mut(action)? {
                RowAction::Assign(assignments) => &mut assignments.get_mut(at)?.1,
                RowAction::DropWhere(sql) | RowAction::KeepWhere(sql) => sql,
                _ => return None,
            }
        }
        (NodeKind::Query(query), SqlSlot::Promise(_, at)) => &mut query.then.get_mut(at)?.sql,
        (NodeKind::Query(query), SqlSlot::Query(_)) => &mut query.sql,
        _ => return None,
    })
}

/// The views of a query with their facts, also under the names of table parameters.
pub(super) fn views(
    query: &QueryNode,
    facts: impl Fn(usize) -> Option<RowFacts>,
) -> Option<QueryViews> {
    let mut views: QueryViews = query
        .views
        .iter()
        .map(|(name, node)| Some((name.clone(), facts(node.index())?)))
        .collect::<Option<_>>()?;
    for (parameter, binding) in &query.bindings {
        let SqlBinding::Table(table) = binding else {
            continue;
        };
        let passed = views
            .iter()
            .find(|(name, _)| name == table)
            .map(|(_, facts)| (format!("${parameter}"), facts.clone()));
        views.extend(passed);
    }
    Some(views)
}

/// The facts about a query's rows before its `@then`. `None` if it has a type error.
pub(super) fn query_result(typer: SqlTyper<'_>, sql: &str, views: &QueryViews) -> Option<RowFacts> {
    let tokens = TokenizedSql::new(sql);
    QueryScopes::new(typer, &tokens, views).result(typer, &tokens, &(0..tokens.len()), views)
}

/// The columns of a node. This is faster than [`output`]. `None` if it has a type error.
fn columns(
    engine: &dyn SqlEngine,
    node: &PipelineNode,
    facts: impl Fn(usize) -> Option<RowFacts>,
) -> Option<Schema> {
    let NodeKind::Query(query) = &node.kind else {
        return Some(output(engine, node, facts)?.schema);
    };
    let typer = SqlTyper {
        engine,
        bindings: &query.bindings,
    };
    let result = RowFacts::new(scopes::schema(typer, &query.sql, &views(query, facts)?)?);
    query
        .then
        .iter()
        .all(|promise| result.is_condition(typer, &promise.sql))
        .then_some(result.schema)
}

/// Derives the facts about a node's rows, before its contract, from the preceding nodes. `None` if
/// it has a type error.
pub(super) fn output(
    engine: &dyn SqlEngine,
    node: &PipelineNode,
    facts: impl Fn(usize) -> Option<RowFacts>,
) -> Option<RowFacts> {
    match &node.kind {
        NodeKind::Source(_) => Some(RowFacts::of_types(&node.schema)),
        NodeKind::Rows(rows) => facts(rows.input.index())?.through(
            SqlTyper {
                engine,
                bindings: &rows.bindings,
            },
            rows,
        ),
        NodeKind::Query(query) => {
            let typer = SqlTyper {
                engine,
                bindings: &query.bindings,
            };
            let result = query_result(typer, &query.sql, &views(query, facts)?)?;
            let enforced = query.then.iter().filter(|_| query.on_fail != OnFail::Warn);
            Some(enforced.fold(result, |facts, promise| {
                facts.assuming_not_false(typer, &promise.sql)
            }))
        }
    }
}

/// Applies the edits. Returns `None` on a type error: the compiler would catch such a mutant, so it
/// says nothing about the tests.
pub(super) fn mutate(
    engine: &dyn SqlEngine,
    original: &Pipeline,
    edits: &[PipelineEdit],
) -> Option<Pipeline> {
    let mut mutant = original.clone();
    edits.iter().try_for_each(|edit| edit.apply(&mut mutant))?;

    let plain = |pipeline: &Pipeline, at: usize| {
        Some(RowFacts::new(pipeline.nodes.get(at)?.schema.clone()))
    };
    let types = |schema: &Schema| {
        schema
            .columns
            .iter()
            .map(|column| (column.name.clone(), column.ty.clone()))
            .collect::<Vec<_>>()
    };

    let mut has_new_types = false;
    for (at, old) in original.nodes.iter().enumerate() {
        let new = mutant.nodes.get(at)?;
        if new == old && !has_new_types {
            continue;
        }
        let schema = columns(engine, new, |at| plain(&mutant, at))?;
        let differs = columns(engine, old, |at| plain(original, at))
            .is_none_or(|old| types(&old) != types(&schema));
        if let Some(binding) =
            contract_of(new).filter(|_| differs || contract_of(new) != contract_of(old))
        {
            check_contract(engine, &binding.contract, &schema, &old.schema)?;
        }
        if differs {
            has_new_types = true;
            mutant.nodes.get_mut(at)?.schema = schema;
        }
    }

    let typer = SqlTyper {
        engine,
        bindings: &original.variables,
    };
    for check in &mutant.checks {
        plain(&mutant, check.input.index())?
            .is_condition(typer, &check.condition.sql)
            .then_some(())?;
    }

    for sink in mutant
        .sinks
        .iter_mut()
        .filter(|sink| sink.route != RowRoute::Invalid)
    {
        let input = sink.input.index();
        retype_sink(
            typer,
            sink,
            &mutant.nodes.get(input)?.schema,
            &original.nodes.get(input)?.schema,
        )?;
    }

    Some(mutant)
}

/// Checks that the rules are boolean, and that the column types still match the fields.
fn check_contract(
    engine: &dyn SqlEngine,
    contract: &Contract,
    new: &Schema,
    old: &Schema,
) -> Option<()> {
    let fits =
        contract
            .fields
            .iter()
            .all(|field| match (old.get(&field.name), new.get(&field.name)) {
                (Some(old), Some(new)) => {
                    old.ty == new.ty
                        || (old.ty.is_textual() && new.ty.is_textual())
                        || engine.widens(&new.ty, &field.ty)
                }
                (old, _) => old.is_none(),
            });

    let rows = RowFacts::new(contract.schema());
    let typer = SqlTyper {
        engine,
        bindings: &SqlBindings::new(),
    };
    (fits
        && contract
            .rules
            .iter()
            .all(|rule| rows.is_condition(typer, &rule.sql)))
    .then_some(())
}

fn retype_sink(typer: SqlTyper<'_>, sink: &mut SinkNode, new: &Schema, old: &Schema) -> Option<()> {
    if let RowRoute::When(sql) = &sink.route {
        RowFacts::new(new.clone())
            .is_condition(typer, sql)
            .then_some(())?;
    }
    match &sink.contract {
        Some(binding) => check_contract(typer.engine, &binding.contract, new, old)?,
        None if new != old => sink.columns = sink_columns(new),
        None => {}
    }
    // The compiler's nullability proofs do not hold for a mutant. A null must reach the test
    // instead of failing the writer.
    sink.columns
        .iter_mut()
        .for_each(|column| column.nullable = true);
    Some(())
}
