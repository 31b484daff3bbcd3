//! Predicts how the next run of a sink treats the rows that the old version has stored.
//!
//! A run compares each sink with the state of its dataset. This module makes the same comparisons,
//! with the old plan in place of the state. It reports conflicts that fail the run as `P008`, and
//! loads that the run no longer recognizes as `P005`.

use super::change::{ChangedItem, ItemChange};
use super::feature::{has_other_key, is_same_zone, source_pairs};
use super::outputs::{OutputPair, declared_contract, outputs_of};
use super::text::{base_name, listed};
use runi_model::compatibility::rules::{P005, P008};
use runi_model::contract::Mask;
use runi_model::diagnostics::run::{
    CHANGE_TOO_LATE, DELETE_REJECTED, LAYOUT_CHANGED, SINK_REJECTED, SOURCE_REPLACED,
    STATE_DIVERGED,
};
use runi_model::ir::{
    Pipeline, SinkColumn, SinkNode, SourceOrigin, StorageFormat, WriteMode, is_interval_template,
};
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// The plans of one version.
#[derive(Clone, Copy)]
pub(super) struct VersionPlans<'p> {
    /// The name of the workspace.
    pub(super) workspace: &'p str,
    pub(super) plans: &'p [Pipeline],
}

/// A difference that fails a run.
struct Conflict {
    code: &'static str,
    reason: String,
    remedy: Remedy,
}

impl Conflict {
    fn new(code: &'static str, reason: impl Into<String>, remedy: Remedy) -> Self {
        Self {
            code,
            reason: reason.into(),
            remedy,
        }
    }
}

/// How to resolve a conflict, from the least to the most drastic way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Remedy {
    Adopt,
    Mask,
    FullRefresh,
    NewTable,
}

impl Remedy {
    fn describe(self, scenario: &str) -> String {
        match self {
            Self::Adopt => format!("continue its loads with `runi run {scenario} --adopt`"),
            Self::Mask => format!("mask the stored rows with `runi table mask {scenario}`"),
            Self::FullRefresh => format!("reload it with `runi run {scenario} --full-refresh`"),
            Self::NewTable => "write to a new table".to_owned(),
        }
    }
}

/// Reports the sinks of `plan` whose stored state no longer fits. `has_other_secret` tells whether
/// the mask key comes from another secret.
pub(super) fn changes(
    [old, new]: [VersionPlans<'_>; 2],
    plan: &Pipeline,
    has_other_secret: bool,
) -> Vec<ItemChange> {
    let item = ChangedItem::scenario(&plan.scenario);
    let mut found = Vec::new();

    for output in outputs_of([old.plans, new.plans], plan) {
        let location = &output.new.location;
        if location.format.is_log() || matches!(location.format, StorageFormat::Plugin(_)) {
            continue;
        }

        let renamed = renamed_writer(&output, [old.workspace, new.workspace]);
        let mut conflicts = Vec::new();
        conflicts.extend(writer_conflict(
            &output,
            renamed.as_deref(),
            old.workspace != new.workspace,
        ));
        conflicts.extend(table_conflicts(&output));
        if keeps_rows(output.new) {
            conflicts.extend(key_conflict(&output));
            conflicts.extend(mask_conflicts(&output, has_other_secret));
            conflicts.extend(load_conflicts(&output));
        }

        let name = base_name(&output.new.name);
        if let Some(message) = describe_conflicts(&output, &conflicts) {
            found.push(ItemChange::new(&P008, &item, name, message));
        } else if let Some(message) = forgotten_loads(&output, renamed.as_deref()) {
            found.push(ItemChange::new(&P005, &item, name, message));
        }
    }

    found
}

fn describe_conflicts(output: &OutputPair<'_>, conflicts: &[Conflict]) -> Option<String> {
    let worst = conflicts
        .iter()
        .rev()
        .max_by_key(|conflict| conflict.remedy)?;
    let reasons: Vec<&str> = conflicts.iter().map(|it| it.reason.as_str()).collect();

    Some(format!(
        "the next run fails with {} if `{}` has rows, because {}; {}",
        worst.code,
        output.new.location.path,
        reasons.join(", and "),
        worst.remedy.describe(&output.plan.slug)
    ))
}

/// Whether the rows of earlier loads survive a run.
fn keeps_rows(sink: &SinkNode) -> bool {
    sink.mode.is_incremental() || is_interval_template(&sink.location.path)
}

/// The columns by which a merge or a history identifies a row. Empty for other modes.
fn row_key(sink: &SinkNode) -> &[String] {
    if sink.has_unique_key() || matches!(sink.mode, WriteMode::History { .. }) {
        sink.mode.key()
    } else {
        &[]
    }
}

/// The old column that continues under this name, possibly after a declared rename.
fn stored_column<'p>(output: &OutputPair<'p>, name: &str) -> Option<&'p SinkColumn> {
    let stored = |name: &str| output.old.columns.iter().find(|it| it.name == name);
    stored(name).or_else(|| {
        let mut renamed = declared_contract(output.new)?.renamed.iter();
        renamed.find_map(|renamed| stored(&renamed.from).filter(|_| renamed.to == name))
    })
}

/// Describes a rename after which a run does not find the loads of the old version.
fn renamed_writer(output: &OutputPair<'_>, [old_name, new_name]: [&str; 2]) -> Option<String> {
    let (old, new) = (output.old_plan, output.plan);
    let describe = |what: &str, was: &str, is: &str| {
        (was != is).then(|| format!("the {what} is now `{is}`, was `{was}`"))
    };

    describe("workspace", old_name, new_name)
        .or_else(|| describe("environment", &old.environment, &new.environment))
        .or_else(|| {
            let is_edited = old.slug != new.slug && !has_same_code(old, new);
            is_edited.then(|| "the scenario was both renamed and edited".to_owned())
        })
}

/// Whether two plans have the same code. Like a run, this counts an equivalent rewrite as an edit.
fn has_same_code(old: &Pipeline, new: &Pipeline) -> bool {
    let [old, new] = [old, new].map(|plan| {
        let (mut nodes, mut sinks) = (plan.nodes.clone(), plan.sinks.clone());
        let mut checks = plan.checks.clone();

        let origins = nodes.iter_mut().map(|node| &mut node.origin);
        origins
            .chain(sinks.iter_mut().map(|sink| &mut sink.origin))
            .chain(checks.iter_mut().map(|check| &mut check.origin))
            .for_each(|origin| *origin = SourceOrigin::default());
        (nodes, sinks, checks)
    });
    old == new
}

/// The conflict of a sink that would duplicate or overwrite the rows of its earlier name.
fn writer_conflict(
    output: &OutputPair<'_>,
    renamed: Option<&str>,
    has_other_workspace: bool,
) -> Option<Conflict> {
    let OutputPair { plan, new, .. } = output;
    let reason = renamed?;

    let fails = if new.mode.is_incremental() {
        let replaces_groups = plan.interval.is_some()
            && row_key(new).is_empty()
            && !is_interval_template(&new.location.path);
        (new.mode == WriteMode::Append || replaces_groups) && !new.allow_new_writer
    } else {
        has_other_workspace && !has_same_code(output.old_plan, plan)
    };
    fails.then(|| Conflict::new(STATE_DIVERGED.id, reason, Remedy::Adopt))
}

/// The changes that a table rejects, or that would delete its history.
fn table_conflicts(output: &OutputPair<'_>) -> Vec<Conflict> {
    let OutputPair { old, new, .. } = output;
    let mut conflicts = Vec::new();

    let is_history = |sink: &SinkNode| matches!(sink.mode, WriteMode::History { .. });
    if is_history(old) && !is_history(new) {
        let reason = "the new mode would not preserve its versions, which a reload also deletes";
        conflicts.push(Conflict::new(
            DELETE_REJECTED.id,
            reason,
            Remedy::FullRefresh,
        ));
    }
    if !(old.location.format.is_versioned() && new.location.format.is_versioned()) {
        return conflicts;
    }

    if old.partition != new.partition {
        let reason = "the partition columns changed";
        conflicts.push(Conflict::new(SINK_REJECTED.id, reason, Remedy::NewTable));
    }
    for column in new.columns.iter().filter(|_| new.mode.is_incremental()) {
        let Some(stored) = stored_column(output, &column.name) else {
            continue;
        };
        if stored.mask == column.mask && has_other_delta_type(&stored.ty, &column.ty) {
            let (name, is, was) = (&column.name, &column.ty, &stored.ty);
            let reason = format!("`{name}` is now `{is}`, was `{was}`");
            conflicts.push(Conflict::new(SINK_REJECTED.id, reason, Remedy::FullRefresh));
        }
    }

    conflicts
}

/// Whether a Delta table certainly stores two types differently.
fn has_other_delta_type(old: &DataType, new: &DataType) -> bool {
    let is_same_kind = std::mem::discriminant(old) == std::mem::discriminant(new);
    match (old, new) {
        (DataType::Unknown, _) | (_, DataType::Unknown) => false,
        (DataType::Decimal { .. }, DataType::Decimal { .. }) => old != new,
        _ => !(is_same_kind || old.is_textual() && new.is_textual()),
    }
}

/// The conflict of a key by which the stored rows may not be unique.
fn key_conflict(output: &OutputPair<'_>) -> Option<Conflict> {
    let OutputPair { old, new, .. } = output;
    let key = row_key(new);
    if key.is_empty() {
        return None;
    }

    let conflict = |reason: String| {
        Some(Conflict::new(
            LAYOUT_CHANGED.id,
            reason,
            Remedy::FullRefresh,
        ))
    };
    let mut stored_names = BTreeSet::new();
    for name in key {
        match stored_column(output, name) {
            Some(column) => stored_names.insert(&column.name),
            None => return conflict(format!("the stored rows lack the key column `{name}`")),
        };
    }

    // The rows of an overwrite are unique by the key of its contract.
    let contract_key = old.contract.iter().flat_map(|it| &it.contract.keys).next();
    let unique_by = match contract_key {
        Some(key) if !old.mode.is_incremental() => key.columns.as_slice(),
        _ => row_key(old),
    };
    if unique_by.is_empty() || unique_by.iter().any(|name| !stored_names.contains(name)) {
        return conflict(format!(
            "the stored rows may not be unique by {}",
            listed(key)
        ));
    }

    // Tombstones contain a hash of the key, and the value of the ordering column.
    let has_other_order = old.mode.order() != new.mode.order();
    let loses_tombstones = old.mode.order().is_some()
        && old.mode.delete().is_some()
        && new.mode.order().is_some()
        && (has_other_order || unique_by.len() != key.len());
    loses_tombstones.then(|| {
        let reason = "its deletes, if any, were recorded for another key or ordering column";
        Conflict::new(CHANGE_TOO_LATE.id, reason, Remedy::FullRefresh)
    })
}

fn mask_conflicts(output: &OutputPair<'_>, has_other_secret: bool) -> Vec<Conflict> {
    let has_new_key = has_other_secret || has_other_key(output.old_plan, output.plan);

    let conflict = |column: &SinkColumn| {
        let name = &column.name;
        let stored = stored_column(output, name)?;
        let is_keyed = matches!(column.mask, Some(Mask::Hash | Mask::Tokenise));

        let (what, remedy) = if stored.mask.is_none() && column.mask.is_some() {
            ("now has a mask", Remedy::Mask)
        } else if stored.mask != column.mask {
            ("was stored with another mask", Remedy::FullRefresh)
        } else if is_keyed && (has_new_key || stored.category != column.category) {
            ("was masked with another key", Remedy::FullRefresh)
        } else {
            return None;
        };
        Some(Conflict::new(
            LAYOUT_CHANGED.id,
            format!("`{name}` {what}"),
            remedy,
        ))
    };
    output.new.columns.iter().filter_map(conflict).collect()
}

/// The changes after which the recorded loads no longer tell which rows are new.
fn load_conflicts(output: &OutputPair<'_>) -> Vec<Conflict> {
    let (old, new) = (output.old_plan, output.plan);
    let mut conflicts = Vec::new();
    let mut add = |code, reason: &str| {
        conflicts.push(Conflict::new(code, reason, Remedy::FullRefresh));
    };

    let has_intervals = old.interval.is_some() && new.interval.is_some();
    if has_intervals && !is_same_zone(old.interval_zone, new.interval_zone) {
        add(STATE_DIVERGED.id, "the time zone of its intervals changed");
    }
    if output.new.mode != WriteMode::Append {
        return conflicts;
    }

    if old.has_checkpoints() != new.has_checkpoints() {
        add(STATE_DIVERGED.id, "`since=` was added or removed");
    }
    if old.interval.is_some() != new.interval.is_some() {
        add(STATE_DIVERGED.id, "`@interval` was added or removed");
    } else if old.interval != new.interval && !is_interval_template(&output.new.location.path) {
        add(
            STATE_DIVERGED.id,
            "its new intervals can overlap the stored ones",
        );
    }

    for (name, before, after) in source_pairs(old, new) {
        if !(before.reads_only_new() && after.reads_only_new()) {
            continue;
        }

        let [old_cursor, new_cursor] =
            [before, after].map(|source| source.since.as_ref().map(|cursor| &cursor.column));
        let is_other_table = before.location.path != after.location.path
            && before.location.format.is_table()
            && after.location.format.is_table();
        if old_cursor != new_cursor {
            add(SOURCE_REPLACED.id, &format!("`{name}` has another cursor"));
        } else if new_cursor.is_some() && is_other_table {
            add(SOURCE_REPLACED.id, &format!("`{name}` reads another table"));
        }
    }

    conflicts
}

/// Describes the loads that a run no longer recognizes, although it succeeds.
fn forgotten_loads(output: &OutputPair<'_>, renamed: Option<&str>) -> Option<String> {
    let (old, new) = (output.old_plan, output.plan);
    let (path, slug) = (&output.new.location.path, &new.slug);
    let appends = output.new.mode == WriteMode::Append;

    if let Some(reason) = renamed {
        let effect = if appends {
            format!("the next run can append the rows of `{path}` again")
        } else if new.interval.is_some() && keeps_rows(output.new) {
            format!("the intervals of `{path}` count as missing")
        } else {
            return None;
        };
        let remedy = Remedy::Adopt.describe(slug);
        return Some(format!("{effect}, because {reason}; {remedy}"));
    }

    // An interval replaces its own rows, and a cursor skips the rows that it has read.
    let (name, before, after) = source_pairs(old, new).find(|(_, before, after)| {
        after.since.is_none() && before.location.path != after.location.path
    })?;
    (appends && new.interval.is_none()).then(|| {
        format!(
            "the next run can append the rows of `{path}` again, because `{name}` now reads `{}` \
             instead of `{}`; if these are the same rows, {}",
            after.location.path,
            before.location.path,
            Remedy::FullRefresh.describe(slug)
        )
    })
}
