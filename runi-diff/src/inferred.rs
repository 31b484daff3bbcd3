//! Compares the inferred contracts of sinks that declare none, under the rules for declared ones.
//!
//! The key always counts. The columns count if a source relies on them, because it has no contract
//! of its own, or if the herd grants other herds access to the dataset.

use super::change::{ChangedItem, ItemChange, ItemKind};
use super::contract::{self, MakeEngine};
use super::impact::has_impact;
use super::outputs::{OutputPair, declared_contract};
use super::text::base_name;
use runi_lang::workspace::Workspace;
use runi_model::compatibility::CompatibilityVerdict::{Compatible, Review};
use runi_model::compatibility::rules::{F001, F008, K001};
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::ir::{Pipeline, SinkColumn, SinkNode, is_interval_template};
use runi_model::location_pattern::LocationPattern;
use runi_model::schema::Column;

/// Whether a change of a scenario is reported under a rule for fields, types or keys.
pub(super) fn is_about_inferred_contract(change: &ItemChange) -> bool {
    change.item.kind == ItemKind::Scenario && change.rule.id.starts_with(['F', 'T', 'N', 'E', 'K'])
}

/// The changes of an output that has no declared contract in either version.
pub(super) fn changes(
    output: &OutputPair<'_>,
    old_workspace: &Workspace,
    plans: [&[Pipeline]; 2],
    make_engine: MakeEngine<'_>,
) -> Vec<ItemChange> {
    let sinks = [output.old, output.new];
    if sinks.iter().any(|sink| declared_contract(sink).is_some()) {
        return Vec::new();
    }
    let [old, new] = sinks.map(inferred_contract);
    if old == new {
        return Vec::new();
    }

    // A reader that the change breaks has only an old plan.
    let has_readers = plans
        .into_iter()
        .flatten()
        .any(|plan| infers_contract_from(plan, output.old))
        || is_granted(old_workspace, output);

    // Readers find columns by name, and `outputs` reports the exceptions.
    contract::compare(&old, &new, make_engine)
        .into_iter()
        .filter(|change| is_about_key(change) || has_readers && change.rule.id != F008.id)
        .filter_map(|change| at_sink(change, output))
        .collect()
}

fn is_about_key(change: &ItemChange) -> bool {
    change.rule.id.starts_with('K')
}

fn inferred_contract(sink: &SinkNode) -> Contract {
    let field = |column: &SinkColumn| {
        let mut field = Field::new(column.name.clone(), column.ty.clone());
        field.rules.required = (!column.nullable).then_some(None);
        field
    };
    let keys = sink.contract.iter().flat_map(|it| &it.contract.keys);

    Contract {
        fields: sink.columns.iter().map(field).collect(),
        keys: keys.cloned().collect(),
        on_fail: OnFail::Fail,
        ..Contract::default()
    }
}

/// Whether other herds may read an output. Their scenarios can be in any repository.
fn is_granted(workspace: &Workspace, output: &OutputPair<'_>) -> bool {
    let dataset = LocationPattern::new(&output.old.location.path);
    let is_owner = |name: &String| output.old_plan.herd.as_ref().is_none_or(|own| own == name);

    let owners = workspace.herds().iter().filter(|(name, _)| is_owner(name));
    let mut grants = owners.flat_map(|(_, herd)| &herd.readers);
    grants.any(|it| it.location == "*" || LocationPattern::new(&it.location).contains(&dataset))
}

/// Whether a source of `plan` gets its contract from `sink`.
fn infers_contract_from(plan: &Pipeline, sink: &SinkNode) -> bool {
    let mut sources = plan.sources();
    sources.any(|(node, source)| {
        let mut upstream = plan.upstream_sinks.iter();
        let reads_sink = source.location.path == sink.location.path
            || upstream.any(|(id, other)| *id == node.id && other.path == sink.location.path);
        source.has_inferred_contract && reads_sink
    })
}

/// Turns a change of the inferred contract into one of the scenario. `None` if it only repeats the
/// change of a source.
fn at_sink(mut change: ItemChange, output: &OutputPair<'_>) -> Option<ItemChange> {
    // The scenario satisfies its inferred columns, so only stored rows can violate them.
    let keeps_rows =
        output.new.mode.is_incremental() || is_interval_template(&output.new.location.path);
    if change.rule.id == K001.id && !keeps_rows {
        change.producer = change.producer.min(Review);
    } else if change.rule.id == F001.id || !keeps_rows {
        change.producer = Compatible;
    }

    // The readers are already in the impact of the change of the source.
    let column = change.part.split('.').next().unwrap_or_default();
    if source_columns(output.old_plan, column) != source_columns(output.plan, column) {
        change.consumer = Compatible;
        if !has_impact(&change) {
            return None;
        }
    }

    let sink = base_name(&output.new.name);
    let part = if change.part.is_empty() {
        sink.to_owned()
    } else {
        format!("{sink}.{}", change.part)
    };

    Some(ItemChange {
        item: ChangedItem::scenario(&output.plan.scenario),
        part,
        message: format!("in the sink `{sink}`, {}", change.message),
        probe_query: None,
        ..change
    })
}

/// The columns with this name in the sources of a plan.
fn source_columns<'p>(plan: &'p Pipeline, name: &str) -> Vec<&'p Column> {
    plan.sources()
        .filter_map(|(node, _)| node.schema.get(name))
        .collect()
}
