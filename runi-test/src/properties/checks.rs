//! The property checks. Each runs the scenario on a set of tables and returns the violations.

use super::intent::{
    DeclaredIntent, chooses_a_row, compares_only_counts, is_expected, is_promise,
    is_promised_check, without_fail,
};
use super::output::{ComparableOutput, add_input, inputs};
use super::source::SyntheticSource;
use super::sql::{reads_clock, with_clock};
use crate::capture::{CaptureError, CapturedRun, capture};
use crate::golden::InitialRows;
use crate::pipelines::readers;
use crate::synth::random::{index, of_text};
use crate::table::TestTable;
use chrono::{DateTime, NaiveTime, TimeDelta, Utc};
use runi_engine::EngineError;
use runi_io::ErrorCategory;
use runi_model::contract::OnFail;
use runi_model::diagnostic::DiagnosticCode;
use runi_model::diagnostics::properties as codes;
use runi_model::ir::{
    NodeId, NodeKind, Pipeline, PipelineNode, RowRoute, SinkNode, SourceOrigin, WriteMode,
};
use runi_model::record::{RuleCount, RunRecord, StageKind, StageRecord};
use runi_model::sql::{ColumnRef, Influence};
use runi_model::text::plural;
use runi_sql::{QueryError, eval_assertion};

/// The rows in a batch when the batch size is varied.
const SMALL_BATCH: usize = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PipelineProperty {
    /// The run succeeds and satisfies its promises and contracts.
    Rules,
    Asserts,
    Reversed,
    SmallBatches,
    Repeated,
    /// A second run on the tables written by the first is idempotent.
    Tables,
    /// A source, and one of its sensitive fields.
    Sensitive(usize, usize),
}

/// A property that does not hold.
#[derive(Debug, Clone)]
pub(super) struct PropertyViolation {
    pub(super) code: &'static DiagnosticCode,
    /// The step or the sink.
    pub(super) on: String,
    /// Distinguishes violations with the same code and location.
    pub(super) rule: String,
    pub(super) message: String,
    pub(super) origin: SourceOrigin,
    /// The expected rows of the sink `on`. `None` if the expectation is an empty quarantine.
    pub(super) expected: Option<TestTable>,
}

impl PropertyViolation {
    fn new(
        code: &'static DiagnosticCode,
        on: &str,
        rule: &str,
        origin: &SourceOrigin,
        message: String,
    ) -> Self {
        Self {
            code,
            on: on.to_owned(),
            rule: rule.to_owned(),
            message,
            origin: origin.clone(),
            expected: None,
        }
    }

    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.code.id == other.code.id && self.on == other.on && self.rule == other.rule
    }

    /// A violation if the sink's actual rows differ from `expected`.
    fn unless_equal(
        code: &'static DiagnosticCode,
        sink: &SinkNode,
        actual: &ComparableOutput,
        expected: &ComparableOutput,
        when: &str,
    ) -> Option<Self> {
        if actual.equals(expected) {
            return None;
        }

        let differing = expected
            .only(|name| !expected.agrees_in(actual, name))
            .table;
        let expected = Some(if differing.columns.is_empty() {
            expected.table.clone()
        } else {
            differing
        });
        Some(Self {
            expected,
            ..Self::new(
                code,
                &sink.name,
                "",
                &sink.origin,
                format!("`{}` has different rows {when}", sink.name),
            )
        })
    }
}

pub(super) type PropertyResult = Result<Vec<PropertyViolation>, CaptureError>;

pub(super) struct PropertyChecker<'a> {
    /// The pipeline as compiled.
    original: &'a Pipeline,
    /// The pipeline under test, with a fixed clock and `fail` policies relaxed.
    pipeline: Pipeline,
    /// The value of `now()` in `pipeline`.
    now: DateTime<Utc>,
    intent: &'a DeclaredIntent,
    sources: &'a [SyntheticSource],
    /// The tables that supply replacement values for sensitive fields.
    others: &'a [TestTable],
}

impl<'a> PropertyChecker<'a> {
    pub(super) fn new(
        original: &'a Pipeline,
        intent: &'a DeclaredIntent,
        sources: &'a [SyntheticSource],
        others: &'a [TestTable],
    ) -> Self {
        let now = Utc::now().date_naive().and_time(NaiveTime::MIN).and_utc();
        Self {
            original,
            pipeline: with_clock(&without_fail(original), now),
            now,
            intent,
            sources,
            others,
        }
    }

    pub(super) fn sinks(&self) -> impl Iterator<Item = &SinkNode> {
        self.original
            .sinks
            .iter()
            .filter(|sink| sink.route != RowRoute::Invalid)
    }

    /// The properties that apply to the scenario.
    pub(super) fn properties(&self) -> Vec<PipelineProperty> {
        let mut all = vec![PipelineProperty::Rules, PipelineProperty::Repeated];
        all.extend((!self.original.asserts.is_empty()).then_some(PipelineProperty::Asserts));
        all.extend([PipelineProperty::Reversed, PipelineProperty::SmallBatches]);
        all.extend(self.tables().next().map(|_| PipelineProperty::Tables));
        for (number, source) in self.sources.iter().enumerate() {
            let fields = source
                .contract
                .sensitive_fields()
                .into_iter()
                .filter(|name| !self.intent.released.contains(name));
            all.extend(fields.filter_map(|name| {
                Some(PipelineProperty::Sensitive(number, source.position(&name)?))
            }));
        }
        all
    }

    pub(super) fn run(&self, tables: &[TestTable]) -> Result<CapturedRun, CaptureError> {
        capture(&self.pipeline, &inputs(self.sources, tables, usize::MAX)?)
    }

    /// The counts of a run that only reads the sources.
    pub(super) fn read(&self, tables: &[TestTable]) -> Result<RunRecord, CaptureError> {
        let nodes = self
            .pipeline
            .sources()
            .zip(0..)
            .map(|((node, _), id)| PipelineNode {
                id: NodeId(id),
                ..node.clone()
            })
            .collect();
        let pipeline = Pipeline {
            nodes,
            sinks: Vec::new(),
            checks: Vec::new(),
            lineage: Vec::new(),
            ..self.pipeline.clone()
        };
        Ok(capture(&pipeline, &inputs(self.sources, tables, usize::MAX)?)?.record)
    }

    /// Converts a data error of a run to a violation. Other errors are passed through.
    pub(super) fn failure(&self, error: CaptureError) -> PropertyResult {
        let CaptureError::Run { source } = &error else {
            return Err(error);
        };

        let (code, stage) = match source {
            _ if source.category() != ErrorCategory::Data => return Err(error),
            EngineError::Sql(QueryError::Query { stage, .. })
            | EngineError::RuleFailed { stage, .. } => (&codes::FAILS, stage.as_str()),
            EngineError::RowsLost { stage, .. } => (&codes::UNACCOUNTED, stage.as_str()),
            _ => (&codes::FAILS, ""),
        };
        let origin = self
            .original
            .nodes
            .iter()
            .find(|node| node.name == stage)
            .map_or(&self.original.origin, |node| &node.origin);

        Ok(vec![PropertyViolation::new(
            code,
            stage.strip_prefix("sink:").unwrap_or(stage),
            "",
            origin,
            format!("the run fails: {source}"),
        )])
    }

    /// Checks one property. `first` is the result of [`Self::run`] for these tables.
    pub(super) fn check(
        &self,
        property: PipelineProperty,
        tables: &[TestTable],
        first: &CapturedRun,
    ) -> PropertyResult {
        let reordered = |change: fn(&mut TestTable), batch: usize| {
            let mut tables = tables.to_vec();
            tables.iter_mut().for_each(change);
            capture(&self.pipeline, &inputs(self.sources, &tables, batch)?)
        };

        match property {
            PipelineProperty::Rules => Ok(first
                .record
                .stages
                .iter()
                .flat_map(|stage| self.broken_rules(stage, first))
                .collect()),
            PipelineProperty::Asserts => self.asserts(tables, first),
            PipelineProperty::Reversed => {
                let other = reordered(|table| table.rows.reverse(), usize::MAX)?;
                Ok(self.order(first, &other, "if the input is reversed"))
            }
            PipelineProperty::SmallBatches => {
                let halves = |table: &mut TestTable| {
                    let half = table.rows.len() / 2;
                    table.rows.rotate_left(half);
                };
                Ok(self.order(
                    first,
                    &reordered(halves, SMALL_BATCH)?,
                    "if the input comes in another order and in smaller batches",
                ))
            }
            PipelineProperty::Repeated => {
                let second = self.run(tables)?;
                let compare = |sink| {
                    let actual = ComparableOutput::of(&second, sink);
                    let expected = ComparableOutput::of(first, sink);
                    PropertyViolation::unless_equal(
                        &codes::SECOND_RUN_DIFFERS,
                        sink,
                        &actual,
                        &expected,
                        "in each run",
                    )
                };
                Ok(self.sinks().filter_map(compare).collect())
            }
            PipelineProperty::Tables => self.second_run(tables),
            PipelineProperty::Sensitive(source, field) => {
                self.sensitive(source, field, tables, first)
            }
        }
    }

    /// The step that a stage belongs to, and the rest of the stage's name.
    fn step_of<'s>(&self, stage: &'s StageRecord) -> Option<(&PipelineNode, &'s str)> {
        let mut nodes = self
            .original
            .nodes
            .iter()
            .filter_map(|node| Some((node, stage.name.strip_prefix(&node.name)?)));
        nodes.find(|(_, rest)| ["", ":then", ":checks", ":contract"].contains(rest))
    }

    fn sink_of(&self, stage: &StageRecord) -> Option<&SinkNode> {
        self.sinks().find(|sink| {
            stage.kind == StageKind::Sink && stage.name.strip_prefix("sink:") == Some(&sink.name)
        })
    }

    fn broken_rules(&self, stage: &StageRecord, captured: &CapturedRun) -> Vec<PropertyViolation> {
        let broken = stage
            .rules
            .iter()
            .enumerate()
            .filter(|(_, count)| count.rows > 0 && count.on_fail != OnFail::Warn);
        let mut violations: Vec<PropertyViolation> = broken
            .filter_map(|(index, count)| self.broken_rule(stage, index, count))
            .collect();

        let quarantined = if violations.is_empty() {
            Vec::new()
        } else {
            captured.quarantined()
        };
        for violation in violations
            .iter_mut()
            .filter(|violation| violation.code.id != codes::BROKEN_PROMISE.id)
        {
            let mut reasons = quarantined
                .iter()
                .filter(|row| row.stage == stage.name)
                .flat_map(|row| row.rules.iter().zip(&row.errors));
            if let Some((_, error)) = reasons.find(|(rule, _)| **rule == violation.rule) {
                violation.message = format!("{}: {error}", violation.message);
            }
        }

        violations
    }

    fn broken_rule(
        &self,
        stage: &StageRecord,
        index: usize,
        RuleCount { rule, title, .. }: &RuleCount,
    ) -> Option<PropertyViolation> {
        let of_contract = |on: &str, origin: &SourceOrigin, name: &str| {
            PropertyViolation::new(
                &codes::BROKEN_CONTRACT,
                on,
                rule,
                origin,
                format!("`{on}` gets a row that breaks `{rule}` of `{name}`"),
            )
        };
        if let Some(sink) = self.sink_of(stage) {
            let contract = sink.contract.as_ref().map(|binding| &binding.contract);
            let name = contract.map_or("the sink", |contract| &contract.name);
            return contract
                .is_none_or(|contract| !is_expected(contract, rule))
                .then(|| of_contract(&sink.name, &sink.origin, name));
        }

        let (node, part) = self
            .step_of(stage)
            .filter(|_| stage.kind != StageKind::Source)?;
        let name = &node.name;
        if part != ":checks" && self.intent.lenient.contains(name) {
            return None;
        }

        let promise = |origin| {
            PropertyViolation::new(
                &codes::BROKEN_PROMISE,
                name,
                rule,
                origin,
                format!("after `{name}`, \"{title}\" is false"),
            )
        };

        match (part, &node.kind) {
            // A step without actions uses its contract as a data quality check.
            (":contract", NodeKind::Rows(rows)) if rows.actions.is_empty() => None,
            (":contract", _) => {
                let contract = &node.contract.as_ref()?.contract;
                (!is_expected(contract, rule))
                    .then(|| of_contract(name, &node.origin, &contract.name))
            }
            _ if rule == "eval" => Some(PropertyViolation::new(
                &codes::FAILS,
                name,
                rule,
                &node.origin,
                format!("`{name}` cannot compute a row"),
            )),
            (":checks", _) => {
                let check = self
                    .original
                    .checks
                    .iter()
                    .filter(|check| check.input == node.id)
                    .nth(index)?;
                is_promised_check(self.original, node, &check.condition)
                    .then(|| promise(&check.origin))
            }
            (_, NodeKind::Rows(rows)) => is_promise(self.original, node, rows.then.get(index)?)
                .then(|| promise(&node.origin)),
            (_, NodeKind::Query(query)) => is_promise(self.original, node, query.then.get(index)?)
                .then(|| promise(&node.origin)),
            (_, NodeKind::Source(_)) => None,
        }
    }

    /// Checks the assertions. Data quality checks are disabled, because the rows they quarantine
    /// would falsify most assertions.
    fn asserts(&self, tables: &[TestTable], first: &CapturedRun) -> PropertyResult {
        let mut pipeline = self.pipeline.clone();
        for node in &mut pipeline.nodes {
            match &mut node.kind {
                NodeKind::Rows(rows) => rows.then.clear(),
                NodeKind::Query(query) => query.then.clear(),
                NodeKind::Source(_) => {}
            }
        }

        let rerun;
        let stages = if first
            .record
            .stages
            .iter()
            .all(|stage| stage.quarantined == 0)
        {
            &first.record.stages
        } else {
            let Ok(captured) = capture(&pipeline, &inputs(self.sources, tables, usize::MAX)?)
            else {
                return Ok(Vec::new());
            };
            rerun = captured.record;
            &rerun.stages
        };

        if stages.iter().any(|stage| {
            stage.quarantined > 0 && matches!(stage.kind, StageKind::Rows | StageKind::Contract)
        }) {
            return Ok(Vec::new());
        }

        let count = |function: &str, name: &str| {
            let stage = stages.iter().find(|stage| stage.name == name)?;
            Some(match function {
                "read" => stage.rows_in,
                "invalid" => stage.quarantined,
                _ => stage.valid_rows(),
            })
        };

        let mut violations = Vec::new();
        for assert in self
            .original
            .asserts
            .iter()
            .filter(|assert| compares_only_counts(&assert.condition))
        {
            let (sql, title) = (&assert.condition.sql, &assert.condition.title);
            // An assertion that is false on empty input is about real data, so skip it.
            if eval_assertion(sql, &|_, _| Some(0)).ok() == Some(Some(true))
                && eval_assertion(sql, &count).ok() == Some(Some(false))
            {
                let named = stages
                    .iter()
                    .filter(|stage| sql.contains(&format!("({})", stage.name)));
                let counts: String = named
                    .map(|stage| {
                        format!(
                            "; `{}` has {}",
                            stage.name,
                            plural(stage.valid_rows(), "row")
                        )
                    })
                    .collect();
                let message = format!("the assertion \"{title}\" is false{counts}");
                violations.push(PropertyViolation::new(
                    &codes::UNACCOUNTED,
                    "",
                    title,
                    &assert.origin,
                    message,
                ));
            }
        }

        Ok(violations)
    }

    /// Checks that the output is independent of input order. Keys with `keep_first` or `keep_last`
    /// are order-dependent by design.
    fn order(
        &self,
        first: &CapturedRun,
        other: &CapturedRun,
        when: &str,
    ) -> Vec<PropertyViolation> {
        let has_chosen = |stage: &&StageRecord| {
            let binding = self.sink_of(stage).map_or_else(
                || self.step_of(stage)?.0.contract.as_ref(),
                |sink| sink.contract.as_ref(),
            );
            binding.is_some_and(|binding| {
                stage
                    .rules
                    .iter()
                    .any(|count| count.rows > 0 && chooses_a_row(&binding.contract, &count.rule))
            })
        };

        let choices: Vec<&StageRecord> = first.record.stages.iter().filter(has_chosen).collect();
        let sinks = self.sinks().filter(|sink| {
            choices.iter().all(|stage| {
                self.sink_of(stage)
                    .is_some_and(|other| other.name != sink.name)
            })
        });
        sinks
            .filter_map(|sink| {
                PropertyViolation::unless_equal(
                    &codes::DEPENDS_ON_ORDER,
                    sink,
                    &ComparableOutput::of(first, sink),
                    &ComparableOutput::of(other, sink),
                    when,
                )
            })
            .collect()
    }

    /// The incremental sinks that should be idempotent. `append` sinks add rows by design, and a
    /// scenario with `since=` relies on never rereading its input.
    fn tables(&self) -> impl Iterator<Item = &SinkNode> {
        let reads_once = self
            .original
            .sources()
            .any(|(_, source)| source.reads_only_new());
        let has_memory = self
            .sinks()
            .any(|sink| readers(self.original, sink).next().is_some());
        self.sinks().filter(move |sink| {
            !(reads_once && has_memory)
                && (readers(self.original, sink).next().is_some()
                    || sink.mode.is_incremental() && sink.mode != WriteMode::Append)
        })
    }

    fn second_run(&self, tables: &[TestTable]) -> PropertyResult {
        let all_rows = |captured: &CapturedRun, sink: &SinkNode| {
            captured
                .sinks
                .get(&sink.name)
                .and_then(|(schema, batches)| TestTable::from_batches(schema, batches).ok())
                .unwrap_or_default()
        };

        let mut firsts = Vec::new();
        for sink in self.tables() {
            let mut inputs = inputs(self.sources, tables, usize::MAX)?;
            let empty = TestTable::new(sink.columns.iter().map(|column| &column.name), Vec::new());
            inputs.before = Some(InitialRows::new(sink, empty));
            firsts.push((sink, capture(&self.pipeline, &inputs)?));
        }

        let mut violations = Vec::new();
        for (sink, first) in &firsts {
            let mut inputs = inputs(self.sources, tables, usize::MAX)?;
            for (other, captured) in firsts.iter().filter(|(other, _)| other.name != sink.name) {
                readers(self.original, other).try_for_each(|node| {
                    add_input(
                        &mut inputs,
                        &node.name,
                        &all_rows(captured, other),
                        usize::MAX,
                    )
                })?;
            }
            inputs.before = Some(InitialRows::new(sink, all_rows(first, sink)));

            let second = ComparableOutput::of(&capture(&self.pipeline, &inputs)?, sink);
            let when = "after a second run on the same input";
            let first = ComparableOutput::of(first, sink);
            let mut violation = PropertyViolation::unless_equal(
                &codes::SECOND_RUN_DIFFERS,
                sink,
                &second,
                &first,
                when,
            );

            // A load timestamp is allowed, but in a key or a history table it adds rows on every
            // run.
            if violation.is_none() && reads_clock(self.original) {
                let later = with_clock(
                    &without_fail(self.original),
                    self.now + TimeDelta::seconds(1),
                );
                if ComparableOutput::of(&capture(&later, &inputs)?, sink)
                    .table
                    .rows
                    .len()
                    > first.table.rows.len()
                {
                    let message = format!(
                        "`{}` has more rows {when}, because `now()` has changed",
                        sink.name
                    );
                    violation = Some(PropertyViolation::new(
                        &codes::SECOND_RUN_DIFFERS,
                        &sink.name,
                        "",
                        &sink.origin,
                        message,
                    ));
                }
            }
            violations.extend(violation);
        }

        Ok(violations)
    }

    /// Checks that no sink depends on a sensitive field. Skips sinks that already expose the field,
    /// and masked columns, which the compiler checks.
    fn sensitive(
        &self,
        number: usize,
        at: usize,
        tables: &[TestTable],
        first: &CapturedRun,
    ) -> PropertyResult {
        let source = &self.sources[number];
        let field = &source.contract.fields[at];
        let is_target = |other: &SyntheticSource| {
            other
                .contract
                .references
                .iter()
                .any(|to| to.contract == source.contract.name && to.target == field.name)
        };
        let is_only_classified = field.sensitivity.pii.is_none()
            && field.sensitivity.access.is_empty()
            && field.sensitivity.mask.is_none();

        let mut hiding: Vec<(&SinkNode, Vec<&String>)> = Vec::new();
        for sink in self.sinks() {
            let lineage = self
                .original
                .lineage
                .iter()
                .filter(|lineage| lineage.sink == sink.name)
                .flat_map(|lineage| &lineage.columns);
            let reads = |from: &[(ColumnRef, Influence)]| {
                from.iter().any(|(from, influence)| {
                    from.view == source.name
                        && from.column == field.name
                        && *influence != Influence::Count
                })
            };
            let (masked, open): (Vec<_>, Vec<_>) = lineage
                .filter(|column| reads(&column.from))
                .partition(|column| column.mask.is_some());

            let contract = sink.contract.as_ref().map(|binding| &binding.contract);
            let labeled = contract
                .map(|contract| contract.sensitive_fields())
                .unwrap_or_default();
            let is_classified = contract.is_some_and(|contract| {
                contract
                    .fields
                    .iter()
                    .any(|field| contract.secret_level(field).is_some())
            });
            if !(is_only_classified && is_classified
                || open.iter().any(|column| labeled.contains(&column.column)))
            {
                hiding.push((
                    sink,
                    masked.into_iter().map(|column| &column.column).collect(),
                ));
            }
        }

        if hiding.is_empty() || source.refers(field) || self.sources.iter().any(is_target) {
            return Ok(Vec::new());
        }

        // Whether a cell is null, or has only spaces and punctuation, is public.
        let is_secret = |text: &String| text.contains(char::is_alphanumeric);
        let others: Vec<String> = self.others[number]
            .distinct(at)
            .into_iter()
            .filter(is_secret)
            .collect();
        let mut changed = tables.to_vec();
        source.edit(&mut changed[number], at, |_, row| {
            let hash = of_text(0, row[at].as_ref().filter(|text| is_secret(text))?);
            others.get(index(hash, others.len())).cloned().map(Some)
        });
        let Ok(other) = self.run(&changed) else {
            return Ok(Vec::new());
        };

        let when = format!(
            "if only the values of `{}` in `{}` change",
            field.name, source.name
        );
        let compare = |(sink, masked): (&SinkNode, Vec<&String>)| {
            let [actual, expected] = [first, &other].map(|captured| {
                ComparableOutput::of(captured, sink).only(|name| !masked.contains(&name))
            });
            Some(PropertyViolation {
                rule: field.name.clone(),
                ..PropertyViolation::unless_equal(
                    &codes::DEPENDS_ON_SENSITIVE,
                    sink,
                    &actual,
                    &expected,
                    &when,
                )?
            })
        };
        Ok(hiding.into_iter().filter_map(compare).collect())
    }
}
