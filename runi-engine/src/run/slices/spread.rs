//! A `select` on several executors.
//!
//! The run and each executor plan the same text, so no plan has to travel. The run leaves out the operators with keys. An executor keeps only the
//! one whose number it gets.

use super::exchange::{ExchangeExec, Executors};
use super::keyed::{Fill, Gap, Input, cut, travelling, without_inputs};
use super::query::{Sizes, compute, session};
use super::wire::{PartWork, Task};
use super::{Connection, Remote};
use crate::error::EngineError;
use crate::run::feed_writer::FeedWriter;
use crate::run::query::QueryPlan;
use crate::sql::{Evaluation, QuerySession};
use arrow::array::RecordBatch;
use datafusion::catalog::TableProvider;
use datafusion::common::{internal_datafusion_err, plan_err};
use datafusion::logical_expr::LogicalPlan;
use runi_model::ir::QueryNode;
use std::path::Path;
use std::sync::Arc;

/// Plans a `select` whose joins, groups and windows the executors compute. `None` if it has none with keys, or if there is only one slice.
pub(crate) fn spread(
    session: &QuerySession,
    mut remotes: Vec<Remote>,
    query: &QueryNode,
    tables: &[(String, Arc<dyn TableProvider>)],
    workers: usize,
) -> Result<Option<QueryPlan>, EngineError> {
    let [first, _, ..] = remotes.as_slice() else {
        return Ok(None);
    };
    let (step, mut count) = (first.step.clone(), 0);
    let change = |optimized: LogicalPlan| {
        let plan = digest(&optimized);
        let (rest, operators) = cut(optimized)?;
        count = operators.len();
        // All operators can run at the same time.
        remotes
            .iter_mut()
            .for_each(|remote| remote.slice.memory_limit /= count.max(1));
        let views = tables
            .iter()
            .map(|(_, table)| RecordBatch::new_empty(table.schema()))
            .collect();
        let executors = Arc::new(Executors {
            remotes,
            query: query.clone(),
            views,
            plan,
            workers,
        });
        let fill = move |gap: &Gap, inputs: Vec<Input>| {
            ExchangeExec::create(
                Arc::clone(&executors),
                gap.number,
                inputs,
                travelling(&gap.schema),
            )
        };
        Ok((rest, Arc::new(Fill(fill)) as _))
    };
    let plan = QueryPlan::with_operators(session, &step, query, tables, |logical| {
        session.create_changed_operators(logical, change)
    })?;
    Ok((count > 0).then_some(plan))
}

fn digest(plan: &LogicalPlan) -> String {
    blake3::hash(plan.display_indent_schema().to_string().as_bytes()).to_string()
}

/// Computes one operator for the keys that the run sends.
pub(super) fn serve(
    connection: &Connection,
    task: &Task,
    work: &PartWork,
    views: &[RecordBatch],
    evaluation: &Evaluation,
    directory: &Path,
) -> Result<(), EngineError> {
    // They only have to be planned.
    let table = |((name, _), view): (&(String, _), &RecordBatch)| {
        (
            name.clone(),
            Arc::new(FeedWriter::new(view.schema()).table(name, work.workers, None))
                as Arc<dyn TableProvider>,
        )
    };
    let tables: Vec<_> = work.query.views.iter().zip(views).map(table).collect();
    // No view has such a name.
    let name = |position: usize| format!("input {position}");
    let missing = || internal_datafusion_err!("the plan has no such operator");
    let mut feeds = Vec::new();
    let change = |optimized: LogicalPlan| {
        if digest(&optimized) != work.plan {
            return plan_err!(
                "an executor has made another plan than the run; all agents need the same version of Runi"
            );
        }
        let operator = cut(optimized)?
            .1
            .into_iter()
            .nth(work.operator)
            .ok_or_else(missing)?;
        let mut scans = Vec::new();
        for (position, rows) in &work.inputs {
            let feed = FeedWriter::new(travelling(
                operator
                    .inputs()
                    .get(*position)
                    .ok_or_else(missing)?
                    .schema(),
            ));
            scans.push((*position, feed.table(&name(*position), work.workers, *rows)));
            feeds.push(feed);
        }
        let fill = move |gap: &Gap, _: Vec<Input>| {
            scans
                .iter()
                .find(|(position, _)| *position == gap.number)
                .ok_or_else(missing)?
                .1
                .operator(None)
        };
        Ok((without_inputs(operator)?, Arc::new(Fill(fill)) as _))
    };
    let session = session(task, work.workers, work.batch_rows, evaluation, directory)?;
    let plan = QueryPlan::with_operators(&session, &task.step, &work.query, &tables, |logical| {
        session.create_changed_operators(logical, change)
    })?;
    for (feed, (position, _)) in feeds.iter_mut().zip(&work.inputs) {
        feed.reads = plan.reads(&name(*position));
    }
    compute(
        connection,
        &task.step,
        plan,
        feeds,
        Sizes {
            workers: work.workers,
            row_bytes: None,
            batch_rows: work.batch_rows,
        },
        directory,
    )
}
