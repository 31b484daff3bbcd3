//! Row-level privacy tracking: which sensitive fields select a relation's rows, and which outputs
//! reveal that.

use super::ContractEntry;
use super::column::{TracedColumn, find, labels_of_failure, labels_of_value, schema};
use super::ctx::CheckContext;
use super::labels::{PrivacyLabels, SensitiveField, is_dataset_level_only};
use super::leaks::SourcePresence;
use super::rows_between::SinkRows;
use super::scenario::{ScenarioChecker, ScenarioView};
use crate::ast::SinkRoute;
use runi_model::contract::{Classification, Contract, Field, FieldRules, OnFail, UniqueKey};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::privacy::{rows_chosen_by_sensitive, without_inference};
use runi_model::ir::AlertEvent;
use runi_model::sql::SqlBindings;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A condition, key or ordering that selects rows by sensitive fields.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RowChoice {
    span: DiagnosticSpan,
    /// Such as ``a `@then` ``.
    what: String,
    labels: PrivacyLabels,
}

/// All the [`RowChoice`]s that affect a relation.
#[derive(Debug, Clone, Default)]
pub(crate) struct RowChoices {
    choices: Vec<Arc<RowChoice>>,
    /// The sources whose rows decide which rows there are.
    pub(crate) sources: BTreeSet<String>,
    /// The fields whose presence selects rows.
    presences: PrivacyLabels,
}

impl RowChoices {
    pub(crate) fn of_source(name: &str) -> Self {
        Self {
            sources: BTreeSet::from([name.to_owned()]),
            ..Self::default()
        }
    }

    /// Adds a choice, unless it does not depend on sensitive fields.
    pub(crate) fn add(
        &mut self,
        span: DiagnosticSpan,
        what: impl Into<String>,
        labels: PrivacyLabels,
    ) {
        self.presences.merge(&labels.without_values());
        if !labels.is_empty() {
            self.choices.push(Arc::new(RowChoice {
                span,
                what: what.into(),
                labels,
            }));
        }
    }

    /// The labels of all choices.
    pub(crate) fn labels(&self) -> PrivacyLabels {
        let mut labels = PrivacyLabels::default();
        self.choices
            .iter()
            .for_each(|choice| labels.merge(&choice.labels));
        labels
    }

    pub(super) fn labels_of_each(&self) -> impl Iterator<Item = &PrivacyLabels> {
        self.choices.iter().map(|choice| &choice.labels)
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for choice in &other.choices {
            if !self.choices.iter().any(|own| Arc::ptr_eq(own, choice)) {
                self.choices.push(Arc::clone(choice));
            }
        }
        self.sources.extend(other.sources.iter().cloned());
        self.presences.merge(&other.presences);
    }

    /// The source fields whose presence selects rows.
    pub(crate) fn presences(&self) -> BTreeSet<SourcePresence> {
        self.presences
            .presences()
            .map(SourcePresence::from)
            .collect()
    }

    /// Removes the labels of a field, given as `field` or `Contract.field`, except from the choices
    /// in `inherited`. Returns whether there were any.
    pub(crate) fn release(&mut self, field: &str, inherited: &Self) -> bool {
        let mut is_used = false;
        self.choices.retain_mut(|choice| {
            if inherited
                .choices
                .iter()
                .any(|known| Arc::ptr_eq(known, choice))
            {
                return true;
            }

            if choice
                .labels
                .iter()
                .any(|influencer| influencer.field.has_name(field))
            {
                is_used = true;
                let RowChoice { span, what, labels } = &**choice;
                let mut labels = labels.clone();
                labels.release(field);
                *choice = Arc::new(RowChoice {
                    span: span.clone(),
                    what: what.clone(),
                    labels,
                });
            }
            !choice.labels.is_empty()
        });

        is_used
    }

    /// Adds the contract rules that quarantine rows. `span` is where the contract is used, and
    /// `cols` are the columns there.
    ///
    /// Whether a source cell satisfies its field's own rules is public. For a computed cell, it is
    /// not.
    pub(crate) fn add_contract(
        &mut self,
        ctx: &CheckContext<'_>,
        entry: &ContractEntry,
        cols: &[TracedColumn],
        span: &DiagnosticSpan,
    ) {
        let contract = &entry.binding.contract;
        if contract.references.is_empty() && cols.iter().all(|col| !col.is_sensitive()) {
            return;
        }

        let is_enforced =
            |on_fail: Option<OnFail>| on_fail.unwrap_or(contract.on_fail) == OnFail::Quarantine;
        let value = |names: &[String]| {
            let mut labels = PrivacyLabels::default();
            names
                .iter()
                .filter_map(|name| find(cols, name))
                .for_each(|col| labels.merge(&col.value));
            labels
        };

        for key in contract.keys.iter().filter(|key| is_enforced(key.on_fail)) {
            let mut labels = value(key.order.as_slice());
            // A key of one field is a rule of this field, see below.
            if key.columns.len() > 1 {
                key.columns
                    .iter()
                    .filter_map(|name| find(cols, name))
                    .for_each(|col| labels.merge(&revealed_by_equality(col)));
            }
            self.add(
                span.clone(),
                format!("the key of `{}`", contract.name),
                labels,
            );
        }

        for reference in contract
            .references
            .iter()
            .filter(|reference| is_enforced(reference.on_fail))
        {
            let what = format!(
                "`@references({}, {}.{})`",
                reference.column, reference.contract, reference.target
            );
            let mut labels = value(std::slice::from_ref(&reference.column));
            if let Some(other) = ctx.lookup.contract(&reference.contract)
                && let Some(field) = other.binding.contract.field(&reference.target)
            {
                labels.merge(&PrivacyLabels::of_field(&other, field, ""));
            }
            self.add(span.clone(), what, labels);
        }

        let input = schema(cols);
        for rule in contract
            .rules
            .iter()
            .filter(|rule| is_enforced(rule.on_fail))
        {
            if let Ok(typed) = ctx.engine.expr(&rule.sql, &input, &SqlBindings::new()) {
                let mut labels = labels_of_value(&typed, cols);
                labels.merge(&labels_of_failure(&typed, cols));
                self.add(
                    span.clone(),
                    format!("the rule \"{}\" of `{}`", rule.title, contract.name),
                    labels,
                );
            }
        }

        for field in &contract.fields {
            let Some(col) =
                find(cols, &field.name).filter(|col| !has_known_rules(ctx, contract, field, col))
            else {
                continue;
            };
            let EnforcedRules {
                of_value,
                is_unique,
                is_required,
            } = enforced_rules(contract, field);
            let mut labels = match is_unique {
                _ if of_value => col.value.clone(),
                true => revealed_by_equality(col),
                false => PrivacyLabels::default(),
            };
            if is_required {
                labels.merge(col.presence());
            }
            self.add(
                span.clone(),
                format!("a rule of `{}.{}`", contract.name, field.name),
                labels,
            );
        }
    }
}

/// The labels revealed by knowing which rows have equal values. Duplicates in a classified dataset
/// are public.
fn revealed_by_equality(col: &TracedColumn) -> PrivacyLabels {
    if col.is_unchanged() {
        col.value.own()
    } else {
        col.value.clone()
    }
}

/// Whether the column is a copy of a sensitive field whose own contract has the same rules. Whether
/// a source cell satisfies those is public.
fn has_known_rules(
    ctx: &CheckContext<'_>,
    contract: &Contract,
    field: &Field,
    col: &TracedColumn,
) -> bool {
    let follows_from_original = || {
        let (original, name) = col.value.iter().next()?.field.name.split_once('.')?;
        let original = ctx.lookup.contract(original)?;
        let original = &original.binding.contract;
        Some(follows_from(
            (contract, field),
            (original, original.field(name)?),
        ))
    };
    col.is_unchanged() && follows_from_original().unwrap_or(true)
}

/// A field's `@unique` and the equivalent single-column keys, each with its failure policy.
fn unique_rules<'c>(
    contract: &'c Contract,
    field: &'c Field,
) -> impl Iterator<Item = (&'c UniqueKey, OnFail)> {
    let alone = contract
        .keys
        .iter()
        .filter(|key| key.columns.iter().eq([&field.name]));
    field
        .rules
        .unique
        .iter()
        .chain(alone)
        .map(|key| (key, key.on_fail.unwrap_or(contract.on_fail)))
}

/// Whether no two rows have the same value of a field.
fn is_unique(contract: &Contract, field: &Field) -> bool {
    unique_rules(contract, field).any(|(_, on_fail)| on_fail != OnFail::Warn)
}

/// Whether every cell that satisfies the rules of `old` also satisfies those of `new`, ignoring
/// `@required`. Each field is paired with its contract.
pub(super) fn follows_from(
    (of_new, new): (&Contract, &Field),
    (of_old, old): (&Contract, &Field),
) -> bool {
    let is_same_enum = !new.ty.has_enum() || new.ty == old.ty;
    let is_unique = !is_unique(of_new, new) || is_unique(of_old, old);
    let (new, old) = (&new.rules, &old.rules);
    is_unique
        && (new.range.is_none() || new.range == old.range)
        && (new.length.is_none() || new.length == old.length)
        && (new.matches.is_none() || new.matches == old.matches)
        && (new.format.is_none() || new.format == old.format)
        && (new.nested.is_empty() || new.nested == old.nested)
        && is_same_enum
}

/// The rules of a field that quarantine rows.
pub(super) struct EnforcedRules {
    /// Whether there are rules for single values.
    pub(super) of_value: bool,
    /// Whether no two rows may have the same value.
    pub(super) is_unique: bool,
    pub(super) is_required: bool,
}

pub(super) fn enforced_rules(contract: &Contract, field: &Field) -> EnforcedRules {
    let is_enforced =
        |on_fail: Option<OnFail>| on_fail.unwrap_or(contract.on_fail) == OnFail::Quarantine;
    let FieldRules {
        required,
        range,
        length,
        matches,
        format,
        ..
    } = &field.rules;

    let limits = [range, length]
        .into_iter()
        .flatten()
        .map(|limits| limits.on_fail);
    let forms = [matches, format]
        .into_iter()
        .flatten()
        .map(|(_, on_fail)| *on_fail);
    let values = field.ty.has_enum().then_some(field.rules.enumeration);
    let nested = field.rules.nested.iter();
    let nested = nested.flat_map(|nested| nested.rules.value_rules().map(|(_, on_fail)| on_fail));
    let mut of_value = limits.chain(forms).chain(values).chain(nested);

    let unique: Vec<&UniqueKey> = unique_rules(contract, field)
        .filter(|(_, on_fail)| *on_fail == OnFail::Quarantine)
        .map(|(key, _)| key)
        .collect();

    EnforcedRules {
        of_value: of_value.any(is_enforced),
        is_unique: !unique.is_empty(),
        is_required: required.is_some_and(is_enforced) || unique.iter().any(|key| key.primary),
    }
}

/// For each sink, the `when` conditions that decide which rows it gets: its own, and those of the
/// same switch before it.
pub(crate) fn choices_of_switches(
    checker: &ScenarioChecker<'_, '_>,
    inputs: &[Option<usize>],
) -> Vec<RowChoices> {
    let mut by_view: BTreeMap<usize, RowChoices> = BTreeMap::new();
    let mut all: Vec<RowChoices> = Vec::with_capacity(inputs.len());
    for (sink, input) in checker.scenario.sinks.iter().zip(inputs) {
        let view = input
            .and_then(|at| checker.views.get(at))
            .filter(|view| !view.is_broken);
        if let (SinkRoute::When(sql), Some(at), Some(view)) = (&sink.route, input, view)
            && let Ok(typed) =
                checker
                    .ctx
                    .engine
                    .expr(&sql.text, &schema(&view.cols), &checker.variables)
        {
            let labels = labels_of_value(&typed, &view.cols);
            by_view.entry(*at).or_default().add(
                checker.ctx.span(sql.range),
                "a sink's `when`",
                labels,
            );
        }

        let is_when = matches!(sink.route, SinkRoute::When(_));
        all.push(
            input
                .and_then(|at| by_view.get(&at))
                .filter(|_| is_when)
                .cloned()
                .unwrap_or_default(),
        );
    }

    for ((sink, input), choices) in checker.scenario.sinks.iter().zip(inputs).zip(&mut all) {
        if let Some(every) = input
            .and_then(|at| by_view.get(&at))
            .filter(|_| sink.route == SinkRoute::Otherwise)
        {
            choices.merge(every);
        }
    }

    all
}

/// Adds what a scenario's alerts reveal: the number of quarantined rows, and the counts in a failed
/// `@assert`. Returns the row facts of each alert.
pub(crate) fn add_alerts(
    checker: &ScenarioChecker<'_, '_>,
    shown: &mut RevealedChoices,
) -> Vec<(String, SinkRows)> {
    let mut all = Vec::new();
    let scenario = checker.scenario;
    let asserts = scenario.asserts.iter().flat_map(|assert| {
        assert
            .sql
            .text
            .split(|c: char| !(c.is_alphanumeric() || c == '_'))
    });
    let words: BTreeSet<&str> = asserts.collect();
    let asserted = |view: &&ScenarioView| words.contains(view.name.as_str());

    let mut ages = RowChoices::default();
    for (source, view) in scenario.sources.iter().zip(&checker.views) {
        let entry = checker.contract_of_source(source);
        let column = entry.and_then(|entry| {
            find(
                &view.cols,
                &entry.binding.contract.freshness.as_ref()?.column,
            )
            .cloned()
        });
        column
            .iter()
            .for_each(|col| ages.add(view.span.clone(), "`@freshness`", col.value.clone()));
    }

    for alert in &scenario.alerts {
        let (reveals_quarantined, reveals_asserted) = match alert.on.value {
            AlertEvent::Drift => continue,
            AlertEvent::Invalid => (true, false),
            AlertEvent::Quality => (!scenario.quality.is_empty(), false),
            AlertEvent::Assert => (false, true),
            AlertEvent::Failure => (!scenario.quality.is_empty(), true),
            AlertEvent::Any => (true, true),
        };

        let mut rows = if reveals_quarantined {
            checker.quarantined.clone()
        } else {
            RowChoices::default()
        };
        if matches!(
            alert.on.value,
            AlertEvent::Quality | AlertEvent::Failure | AlertEvent::Any
        ) {
            rows.merge(&ages);
        }
        checker
            .views
            .iter()
            .filter(|_| reveals_asserted)
            .filter(asserted)
            .for_each(|view| rows.merge(&view.rows));

        // Only counts are sent, so the classification of a whole dataset does not matter.
        shown.add(
            &rows,
            PrivacyLabels::NONE,
            Some(Classification::Restricted),
            &alert.to.value,
        );

        let sources = if alert.on.value == AlertEvent::Invalid {
            checker.quarantined_sources.clone()
        } else {
            rows.sources.clone()
        };
        let revealed = SinkRows {
            is_quarantine: reveals_quarantined,
            presences: checker.quarantined.presences(),
            ..SinkRows::new(&rows, sources)
        };
        all.push((
            alert.to.value.clone(),
            SinkRows {
                classification: Some(Classification::Restricted),
                ..revealed
            },
        ));
    }

    all
}

/// What the quarantined rows of these sources reveal.
pub(crate) fn quarantined_rows(
    checker: &ScenarioChecker<'_, '_>,
    sources: BTreeSet<String>,
) -> SinkRows {
    // It has cells of every dataset, so it is as classified as they are.
    SinkRows {
        is_quarantine: true,
        classification: Some(Classification::Restricted),
        ..SinkRows::new(&checker.quarantined, sources)
    }
}

/// Whether a contract has rules that can quarantine rows.
pub(crate) fn has_rules(contract: &Contract) -> bool {
    let has_rules = |field: &Field| field.rules != FieldRules::default() || field.ty.has_enum();
    !(contract.rules.is_empty() && contract.keys.is_empty() && contract.references.is_empty())
        || contract.fields.iter().any(has_rules)
}

/// The row choices that outputs reveal, each with the inferable fields and the outputs.
#[derive(Debug, Default)]
pub(crate) struct RevealedChoices(Vec<(Arc<RowChoice>, BTreeSet<String>, Vec<String>)>);

impl RevealedChoices {
    /// Adds what the rows of `target` reveal. Its readers may see the fields in `held`, and
    /// datasets with this classification.
    pub(crate) fn add(
        &mut self,
        rows: &RowChoices,
        held: &PrivacyLabels,
        classification: Option<Classification>,
        target: &str,
    ) {
        let is_shown = |other: &SensitiveField| {
            !held.has(&other.name) && !is_dataset_level_only(&other.labels, classification)
        };
        self.add_fields(rows, &is_shown, target);
    }

    /// Adds what the rows of `target` reveal about the fields that `is_shown` selects.
    pub(crate) fn add_fields(
        &mut self,
        rows: &RowChoices,
        is_shown: &dyn Fn(&SensitiveField) -> bool,
        target: &str,
    ) {
        for choice in &rows.choices {
            let shown = choice
                .labels
                .iter()
                .map(|influencer| &influencer.field)
                .filter(|field| is_shown(field));
            let fields: BTreeSet<String> = shown.map(|field| field.name.clone()).collect();
            if fields.is_empty() {
                continue;
            }

            match self
                .0
                .iter_mut()
                .find(|(known, ..)| Arc::ptr_eq(known, choice))
            {
                Some((_, known, targets)) => {
                    known.extend(fields);
                    targets.push(target.to_owned());
                }
                None => self
                    .0
                    .push((Arc::clone(choice), fields, vec![target.to_owned()])),
            }
        }
    }

    /// Emits a diagnostic per choice. `denies_inference` is the setting of the scenario's herd.
    pub(crate) fn report(self, ctx: &CheckContext<'_>, denies_inference: bool) {
        for (choice, fields, targets) in self.0 {
            let fields: Vec<String> = fields.into_iter().collect();
            let found =
                rows_chosen_by_sensitive(choice.span.clone(), &choice.what, &fields, &targets);
            ctx.emit(if denies_inference {
                without_inference(found)
            } else {
                found
            });
        }
    }
}
