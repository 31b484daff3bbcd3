//! Finds outputs whose columns no longer suit their consumers: a column is missing, has another
//! type, is not expected, or moved.
//!
//! The compiler checks each sink and each source only against its own contract. So both scenarios
//! compile, and the consumer fails at run time. This module compares the plans of both versions
//! instead. Consumers are taken from the new version, because one that no longer needs the column
//! is not affected.

use super::change::{ChangedItem, ItemChange};
use super::contract::MakeEngine;
use super::feature::earlier_plan;
use super::impact::WorkspacePlans;
use super::impact::data_path::DataPath;
use super::inferred;
use super::scenario_change::{ScenarioChange, find_sink};
use super::text::{base_name, listed};
use runi_lang::workspace::Workspace;
use runi_model::compatibility::CompatibilityVerdict::{self, Breaking, Review};
use runi_model::compatibility::rules::{N002, P002, P003, P006, P007};
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::ir::{
    CsvDialect, DataLocation, Pipeline, RowEncoding, RowRoute, SinkColumn, SinkNode, StorageFormat,
};
use runi_model::sql::SqlEngine;
use std::cmp::Reverse;

/// A source that reads the output of a sink under a contract.
struct OutputConsumer<'p> {
    /// Such as `"Report"`, or `"Report" in the workspace reports`.
    scenario: String,
    source: &'p str,
    contract: &'p Contract,
    location: &'p DataLocation,
}

/// The workspaces to search for consumers of this workspace's outputs.
#[derive(Clone, Copy)]
pub(super) struct ConsumerIndexes<'p> {
    /// This workspace's directory in the repository.
    pub(super) directory: &'p str,
    /// Other workspaces of the repository.
    pub(super) packages: &'p [WorkspacePlans],
}

/// An output in the old and in the new version, and the plans that write it.
pub(super) struct OutputPair<'p> {
    pub(super) old_plan: &'p Pipeline,
    pub(super) plan: &'p Pipeline,
    pub(super) old: &'p SinkNode,
    pub(super) new: &'p SinkNode,
}

/// The outputs of a new plan that both versions have, without the quarantine.
pub(super) fn outputs_of<'p>(
    plans: [&'p [Pipeline]; 2],
    plan: &'p Pipeline,
) -> impl Iterator<Item = OutputPair<'p>> {
    let earlier = earlier_plan(plans, plan);
    plan.sinks
        .iter()
        .filter(|sink| sink.route != RowRoute::Invalid)
        .filter_map(move |new| {
            let old_plan = earlier?;
            // Several sinks may append to the same table.
            let old = old_plan
                .sinks
                .iter()
                .filter(|old| {
                    old.location.path == new.location.path && old.route != RowRoute::Invalid
                })
                .min_by_key(|old| old.name != new.name)?;

            Some(OutputPair {
                old_plan,
                plan,
                old,
                new,
            })
        })
}

/// The outputs that both versions have.
fn outputs<'p>(plans: [&'p [Pipeline]; 2]) -> impl Iterator<Item = OutputPair<'p>> {
    let [_, new_plans] = plans;
    new_plans
        .iter()
        .flat_map(move |plan| outputs_of(plans, plan))
}

/// The contract that a sink names in `contract=`.
pub(super) fn declared_contract(sink: &SinkNode) -> Option<&Contract> {
    let binding = sink.contract.as_deref()?;
    (!sink.has_inferred_contract).then_some(&binding.contract)
}

/// Whether the schema of any output changed.
pub(super) fn have_other_columns(plans: [&[Pipeline]; 2]) -> bool {
    let columns = |sink: &SinkNode| {
        sink.columns
            .iter()
            .map(|column| (column.name.clone(), column.ty.clone(), column.nullable))
            .collect::<Vec<_>>()
    };
    outputs(plans).any(|OutputPair { old, new, .. }| columns(old) != columns(new))
}

/// The outputs whose columns changed although a consumer relies on them.
pub(super) fn changed_columns(
    workspaces: [&Workspace; 2],
    plans: [&[Pipeline]; 2],
    readers: ConsumerIndexes<'_>,
    make_engine: MakeEngine<'_>,
) -> Vec<ScenarioChange> {
    let engine = make_engine();
    let mut found = Vec::new();
    for output in outputs(plans) {
        let OutputPair { plan, old, new, .. } = output;
        let consumers = consumers(plans[1], readers, new);
        let [old_contract, new_contract] =
            [old, new].map(|sink| declared_contract(sink).map(|contract| &contract.name));

        let mut changes: Vec<ItemChange> = moved_columns(&output)
            .into_iter()
            .chain(rejected_columns(&output, &consumers))
            .chain(inferred::changes(
                &output,
                workspaces[0],
                plans,
                make_engine,
            ))
            .collect();
        // If the sink's own contract changed, the comparison of contracts reports its columns.
        if new_contract.is_none() || old_contract != new_contract {
            changes.extend(
                old.columns
                    .iter()
                    .filter_map(|column| lost_column(plan, new, column, &consumers, &*engine)),
            );

            for change in nullable_columns(&output, &consumers) {
                let is_same =
                    |known: &ItemChange| known.rule.id == N002.id && known.part == change.part;
                changes.retain(|known| !is_same(known));
                changes.push(change);
            }
        }

        for mut change in changes {
            [change.before, change.after] =
                workspaces.map(|workspace| find_sink(workspace, &plan.slug, base_name(&new.name)));
            found.push(ScenarioChange::new(
                change,
                &plan.slug,
                workspaces.map(Some),
            ));
        }
    }

    found
}

/// All sources with a contract that read the output of a sink.
fn consumers<'p>(
    own: &'p [Pipeline],
    readers: ConsumerIndexes<'p>,
    sink: &SinkNode,
) -> Vec<OutputConsumer<'p>> {
    let Some(written) = DataPath::new(readers.directory, &sink.location.path) else {
        return Vec::new();
    };

    let own = own
        .iter()
        .map(|plan| (readers.directory, plan, format!("\"{}\"", plan.scenario)));
    let others = readers.packages.iter().flat_map(|package| {
        let name =
            |plan: &Pipeline| format!("\"{}\" in the workspace `{}`", plan.scenario, package.name);
        package
            .pipelines
            .iter()
            .map(move |plan| (package.directory.as_str(), plan, name(plan)))
    });

    let mut consumers = Vec::new();
    for (directory, plan, scenario) in own.chain(others) {
        for (node, source) in plan.sources() {
            let Some(contract) = source.contract.as_deref().map(|binding| &binding.contract) else {
                continue;
            };
            if DataPath::new(directory, &source.location.path)
                .is_some_and(|read| read.overlaps(&written))
            {
                consumers.push(OutputConsumer {
                    scenario: scenario.clone(),
                    source: &node.name,
                    contract,
                    location: &source.location,
                });
            }
        }
    }

    consumers
}

/// Reports reordered columns in a headerless CSV file, whose readers rely on positions. Sinks with
/// a contract are exempt, because it fixes the order.
fn moved_columns(OutputPair { plan, old, new, .. }: &OutputPair<'_>) -> Option<ItemChange> {
    let is_positional = |sink: &SinkNode| {
        matches!(
            &sink.location.format,
            StorageFormat::Csv(CsvDialect { header: false, .. })
        ) && declared_contract(sink).is_none()
    };
    if !is_positional(old) || !is_positional(new) {
        return None;
    }

    let moved = old
        .columns
        .iter()
        .zip(&new.columns)
        .find(|(before, after)| before.name != after.name)?;

    let sink = base_name(&new.name);
    let before = &moved.0.name;
    let after = &moved.1.name;
    let at = new
        .columns
        .iter()
        .position(|column| column.name == *after)
        .map_or(0, |at| at + 1);
    let message = format!(
        "column {at} of the sink `{sink}` is now `{after}`, was `{before}`, and the file has no \
         header"
    );
    Some(ItemChange::new(
        &P006,
        &ChangedItem::scenario(&plan.scenario),
        sink,
        message,
    ))
}

/// Reports added or reordered columns that a consumer's contract rejects.
fn rejected_columns(
    OutputPair { plan, old, new, .. }: &OutputPair<'_>,
    consumers: &[OutputConsumer<'_>],
) -> Option<ItemChange> {
    let sink = base_name(&new.name);
    consumers.iter().find_map(|consumer| {
        let contract = consumer.contract;
        let has_header = !matches!(
            &consumer.location.format,
            StorageFormat::Csv(CsvDialect { header: false, .. })
        );

        let is_new =
            |column: &&SinkColumn| !old.columns.iter().any(|other| other.name == column.name);
        let extra = new
            .columns
            .iter()
            .filter(is_new)
            .filter(|column| consumer_field(consumer, &column.name, new).is_none());
        let extra: Vec<&String> = extra.map(|column| &column.name).collect();

        let positions = |sink: &SinkNode| -> Vec<usize> {
            let position = |column: &SinkColumn| {
                contract
                    .fields
                    .iter()
                    .position(|field| field.name == column.name)
            };
            sink.columns.iter().filter_map(position).collect()
        };
        let is_reordered = positions(old).is_sorted() && !positions(new).is_sorted();

        let what = if !extra.is_empty() && (contract.drift.extra == OnFail::Fail || !has_header) {
            format!("now also writes {}", listed(&extra))
        } else if is_reordered
            && contract.drift.reordered == OnFail::Fail
            && has_header
            && !matches!(consumer.location.format, StorageFormat::Json { .. })
        {
            "now writes its columns in another order".to_owned()
        } else {
            return None;
        };

        let reader = format!("the source `{}` of {}", consumer.source, consumer.scenario);
        let message = format!(
            "the sink `{sink}` {what}, which `{}` does not allow in {reader}",
            contract.name
        );
        Some(ItemChange::new(
            &P007,
            &ChangedItem::scenario(&plan.scenario),
            sink,
            message,
        ))
    })
}

/// Reports columns that can now be null, although the contract of a consumer requires a value.
fn nullable_columns(output: &OutputPair<'_>, consumers: &[OutputConsumer<'_>]) -> Vec<ItemChange> {
    let OutputPair { plan, old, new, .. } = output;
    let sink = base_name(&new.name);

    let change = |column: &SinkColumn| {
        let name = &column.name;
        let earlier = old.columns.iter().find(|other| other.name == *name)?;
        if earlier.nullable || !column.nullable {
            return None;
        }
        let consumer = consumers
            .iter()
            .find(|consumer| consumer_field(consumer, name, new).is_some_and(Field::is_required))?;

        let message = format!(
            "the sink `{sink}` can now write null in `{name}`, but the source `{}` of {} ({}) \
             requires a value",
            consumer.source, consumer.scenario, consumer.contract.name
        );
        let item = ChangedItem::scenario(&plan.scenario);
        Some(ItemChange {
            columns: vec![name.clone()],
            ..ItemChange::new(&N002, &item, format!("{sink}.{name}"), message)
        })
    };
    new.columns.iter().filter_map(change).collect()
}

/// The change for one output column of the old version, if a consumer still needs it.
fn lost_column(
    plan: &Pipeline,
    sink: &SinkNode,
    old: &SinkColumn,
    consumers: &[OutputConsumer<'_>],
    engine: &dyn SqlEngine,
) -> Option<ItemChange> {
    let sink_name = base_name(&sink.name);
    let column = &old.name;
    let new = sink.columns.iter().find(|other| other.name == *column);

    let mut affected: Vec<(CompatibilityVerdict, &OutputConsumer<'_>, &Field)> = Vec::new();
    for consumer in consumers {
        let Some(field) = consumer_field(consumer, column, sink) else {
            continue;
        };
        let drift = &consumer.contract.drift;
        let stops = match new {
            None => field.is_required() || drift.missing == OnFail::Fail,
            Some(new)
                if engine.widens(&new.ty, &field.ty) || !engine.widens(&old.ty, &field.ty) =>
            {
                continue;
            }
            Some(_) => {
                let is_typed = matches!(
                    consumer.location.format.capabilities().encoding,
                    RowEncoding::Parquet | RowEncoding::Arrow
                );
                is_typed && drift.retyped == OnFail::Fail
            }
        };
        affected.push((if stops { Breaking } else { Review }, consumer, field));
    }

    // The message names the most severely affected consumer.
    affected.sort_by_key(|(verdict, ..)| Reverse(*verdict));
    let (verdict, consumer, field) = affected.first()?;
    let more = match affected.len() {
        1 => String::new(),
        2 => ", and one more source".to_owned(),
        more => format!(", and {} more sources", more - 1),
    };
    let source = format!(
        "the source `{}` of {} ({}{more})",
        consumer.source, consumer.scenario, consumer.contract.name
    );

    let (rule, message) = match new {
        None => {
            let verb = if field.is_required() {
                "requires"
            } else {
                "reads"
            };
            (
                &P002,
                format!(
                    "the sink `{sink_name}` no longer writes `{column}`, which {source} {verb}"
                ),
            )
        }
        Some(new) => {
            let types = format!("`{}`, was `{}`", new.ty, old.ty);
            (
                &P003,
                format!(
                    "the sink `{sink_name}` now writes `{column}` as {types}, but {source} \
                     expects `{}`",
                    field.ty
                ),
            )
        }
    };

    let mut change = ItemChange::new(
        rule,
        &ChangedItem::scenario(&plan.scenario),
        format!("{sink_name}.{column}"),
        message,
    );
    change.consumer = *verdict;
    change.columns = vec![column.clone()];
    Some(change)
}

/// The consumer's field that a column fills, by name or by alias. `None` if another column fills
/// it.
fn consumer_field<'r>(
    consumer: &'r OutputConsumer<'_>,
    column: &str,
    sink: &SinkNode,
) -> Option<&'r Field> {
    let contract = consumer.contract;
    let is_written = |name: &str| sink.columns.iter().any(|column| column.name == name);
    if let Some(field) = contract.field(column) {
        let has_alias = contract
            .renamed
            .iter()
            .any(|renamed| renamed.to == column && is_written(&renamed.from));
        return (is_written(column) || !has_alias).then_some(field);
    }
    let alias = contract
        .renamed
        .iter()
        .find(|renamed| renamed.from == column)?;
    if is_written(&alias.to) {
        None
    } else {
        contract.field(&alias.to)
    }
}
