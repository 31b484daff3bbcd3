//! Distinguishes promises, which must hold for all valid rows, from data quality checks, which
//! quarantine rows by design.

use super::sql::{ResolvedToken, mentions, parts};
use crate::pipelines::{contracts_mut, definition};
use crate::rules::key_name;
use crate::suite::TestSuite;
use runi_model::contract::{AcceptedChange, Contract, DuplicatePolicy, OnFail};
use runi_model::ir::{NodeKind, Pipeline, PipelineNode, RowAction, RowCondition, RowsNode};
use runi_model::name::slug;
use runi_model::scalar::Date;
use runi_model::sql::{ColumnRef, Influence, SqlBindings};
use serde::Serialize;
use std::collections::BTreeSet;

/// Declarations in the source that the compiled pipeline does not retain.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct DeclaredIntent {
    /// The steps with `@on_fail(quarantine)` or `@on_fail(warn)`.
    pub(super) lenient: BTreeSet<String>,
    /// The fields of `@release`, without their contracts.
    pub(super) released: BTreeSet<String>,
    /// The `@accept` tags that have not expired.
    pub(super) accepted: Vec<AcceptedChange>,
}

impl DeclaredIntent {
    pub(crate) fn of(suite: &TestSuite<'_>, pipeline: &Pipeline) -> Self {
        let mut intent = Self::default();
        let Some(feature) = suite.workspace.feature(&pipeline.origin.path) else {
            return intent;
        };
        let Some(scenario) = feature
            .scenarios
            .iter()
            .find(|scenario| slug(&scenario.name.value) == pipeline.slug)
        else {
            return intent;
        };

        let lookup = suite.workspace.lookup();
        for step in &scenario.steps {
            let is_declared_by_definition = || {
                definition(&lookup, &pipeline.origin.path, scenario, step)
                    .is_some_and(|(_, definition)| definition.on_fail.is_some())
            };
            let policy = |node: &PipelineNode| match &node.kind {
                NodeKind::Rows(rows) => Some(rows.on_fail),
                NodeKind::Query(query) => Some(query.on_fail),
                NodeKind::Source(_) => None,
            };
            let is_written =
                step.on_fail.is_some() || step.body.is_empty() && is_declared_by_definition();
            if is_written
                && pipeline
                    .nodes
                    .iter()
                    .find(|node| node.name == step.view())
                    .and_then(policy)
                    != Some(OnFail::Fail)
            {
                intent.lenient.insert(step.view().to_owned());
            }
        }

        let releases = scenario
            .steps
            .iter()
            .flat_map(|step| &step.releases)
            .chain(scenario.sources.iter().flat_map(|source| &source.releases));
        intent.released = releases
            .filter_map(|release| release.value.field.rsplit('.').next().map(str::to_owned))
            .collect();

        let today = Date::from_unix(chrono::Utc::now().timestamp());
        intent.accepted = scenario
            .accepted
            .iter()
            .map(|accept| accept.value.clone())
            .filter(|accept| accept.until >= today)
            .collect();
        intent
    }
}

/// Whether a step sets a column that `sql` reads, or filters by one.
fn decides(rows: &RowsNode, sql: &str, bindings: &SqlBindings, columns: &PipelineNode) -> bool {
    let mut read = columns
        .schema
        .names()
        .filter(|column| mentions(sql, bindings, column));
    read.any(|column| {
        rows.actions.iter().any(|action| match action {
            RowAction::Assign(assignments) => {
                assignments.iter().any(|(target, _)| target == column)
            }
            RowAction::KeepWhere(filter) | RowAction::DropWhere(filter) => {
                mentions(filter, &rows.bindings, column)
            }
            RowAction::Rename(_) | RowAction::DropColumns(_) | RowAction::KeepColumns(_) => false,
        })
    })
}

/// Whether a condition is `column is not null` for a copy of an optional field. This is how a
/// scenario quarantines the rows without a value.
fn is_null_check(pipeline: &Pipeline, condition: &RowCondition) -> bool {
    let parts = parts(&condition.sql, &SqlBindings::new());
    let [
        ResolvedToken::Name(column),
        ResolvedToken::Name(is),
        ResolvedToken::Name(not),
        ResolvedToken::Name(null),
    ] = parts.as_slice()
    else {
        return false;
    };

    let is_optional = |from: &ColumnRef| {
        pipeline.nodes.iter().any(|node| {
            node.name == from.view
                && node
                    .schema
                    .get(&from.column)
                    .is_some_and(|field| field.nullable)
        })
    };
    let mut traced = pipeline
        .lineage
        .iter()
        .flat_map(|sink| &sink.columns)
        .filter(|traced| traced.column == *column);

    format!("{is} {not} {null}").eq_ignore_ascii_case("is not null")
        && traced.any(|traced| {
            matches!(
                traced.from.as_slice(),
                [(from, Influence::Identity)] if is_optional(from)
            )
        })
}

/// Whether a `@then` asserts on its own step's output rather than on the input data.
pub(super) fn is_promise(pipeline: &Pipeline, node: &PipelineNode, then: &RowCondition) -> bool {
    match &node.kind {
        NodeKind::Rows(rows) => decides(rows, &then.sql, &rows.bindings, node),
        NodeKind::Query(_) => !is_null_check(pipeline, then),
        NodeKind::Source(_) => false,
    }
}

/// Whether a `Then` check asserts on the output of `node` or of an upstream step.
pub(super) fn is_promised_check(
    pipeline: &Pipeline,
    node: &PipelineNode,
    check: &RowCondition,
) -> bool {
    let mut at = Some(node);
    while let Some(PipelineNode {
        kind: NodeKind::Rows(rows),
        ..
    }) = at
    {
        if decides(rows, &check.sql, &pipeline.variables, node) {
            return true;
        }
        at = pipeline.nodes.get(rows.input.index());
    }
    matches!(
        at,
        Some(PipelineNode {
            kind: NodeKind::Query(_),
            ..
        })
    ) && !is_null_check(pipeline, check)
}

/// Whether an `@assert` only relates counts. One with a constant, such as `rows(Sold) > 100`, is
/// about real data.
pub(super) fn compares_only_counts(assert: &RowCondition) -> bool {
    !parts(&assert.sql, &SqlBindings::new())
        .iter()
        .any(|part| matches!(part, ResolvedToken::Number(number) if number != "0"))
}

/// Each rule by its name in the quarantine, with the policy that is written in the rule itself.
fn policies(contract: &mut Contract) -> Vec<(String, &mut Option<OnFail>)> {
    let mut found = Vec::new();
    let mut keys: Vec<_> = contract.keys.iter_mut().collect();
    for field in &mut contract.fields {
        let rules = &mut field.rules;
        let policies = [
            ("required", rules.required.as_mut()),
            (
                "range",
                rules.range.as_mut().map(|range| &mut range.on_fail),
            ),
            (
                "length",
                rules.length.as_mut().map(|length| &mut length.on_fail),
            ),
            ("matches", rules.matches.as_mut().map(|(_, policy)| policy)),
            ("format", rules.format.as_mut().map(|(_, policy)| policy)),
            ("enum", Some(&mut rules.enumeration)),
            ("type", Some(&mut rules.conversion)),
        ];
        found.extend(
            policies
                .into_iter()
                .filter_map(|(kind, policy)| Some((format!("{kind}:{}", field.name), policy?))),
        );
        keys.extend(&mut rules.unique);
    }

    found.extend(
        keys.into_iter()
            .map(|key| (key_name(key), &mut key.on_fail)),
    );
    found.extend(
        contract
            .rules
            .iter_mut()
            .map(|rule| (format!("rule:{}", rule.title), &mut rule.on_fail)),
    );
    found.extend(contract.references.iter_mut().map(|reference| {
        (
            format!("references:{}", reference.column),
            &mut reference.on_fail,
        )
    }));

    found
}

/// Whether the rule is a key that keeps the first or the last of several rows.
pub(super) fn chooses_a_row(contract: &Contract, rule: &str) -> bool {
    let mut keys = contract.keys.iter().chain(
        contract
            .fields
            .iter()
            .filter_map(|field| field.rules.unique.as_ref()),
    );
    keys.any(|key| key.duplicates != DuplicatePolicy::RejectAll && key_name(key) == rule)
}

/// Whether the contract explicitly expects rows to violate this rule.
pub(super) fn is_expected(contract: &Contract, rule: &str) -> bool {
    chooses_a_row(contract, rule)
        || policies(&mut contract.clone())
            .into_iter()
            .any(|(name, policy)| name == rule && *policy == Some(OnFail::Quarantine))
}

/// The pipeline with each `fail` policy relaxed to `quarantine`, so that one violation does not
/// hide others.
pub(super) fn without_fail(pipeline: &Pipeline) -> Pipeline {
    let relax = |policy: &mut OnFail| *policy = OnFail::Quarantine.min(*policy);
    let mut pipeline = pipeline.clone();
    for contract in contracts_mut(&mut pipeline) {
        relax(&mut contract.on_fail);
        policies(contract)
            .into_iter()
            .filter_map(|(_, policy)| policy.as_mut())
            .for_each(relax);
    }
    for node in &mut pipeline.nodes {
        match &mut node.kind {
            NodeKind::Source(_) => {}
            NodeKind::Rows(rows) => relax(&mut rows.on_fail),
            NodeKind::Query(query) => relax(&mut query.on_fail),
        }
    }
    for sink in &mut pipeline.sinks {
        sink.duplicates_from = None;
        sink.filter_fields.clear();
        sink.upstream_masks.clear();
    }
    pipeline
}
