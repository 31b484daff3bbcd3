//! Cuts a scenario into ordinary scenarios at its `@materialize` tags.
//!
//! Each materialized step becomes a part that writes its rows to a dataset. The rest keeps the name
//! of the scenario and all of its sinks. Every source and step belongs to exactly one part, so no
//! row is quarantined twice, and only the rows of materialized steps pass from one part to another.
//! `check::materialized` verifies what depends on contracts and on the environment.
//!
//! | The step | Its dataset | Later parts read |
//! |---|---|---|
//! | is in a scenario with `@interval` | a file for each interval | the file of their interval |
//! | depends on a source with `since=` | a Delta table that it appends to | `since=last` |
//! | has `@materialize(since=COLUMN)` | a Delta table that it merges into | `since=COLUMN` |
//! | otherwise | a file that it overwrites | all rows |

use super::args::{TagNode, text};
use super::context::LowerContext;
use super::implicit::{argument, expand_sink_name};
use crate::ast::{
    QualityTag, ScenarioDef, SinkRoute, SinkTag, SourceTag, Spanned, SpannedSql, StepAction,
    StepUse, TagArg, TagArgs, TitledSql,
};
use rowan::TextRange;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::sinks::cannot_materialize;
use runi_model::ir::ResourceRequest;
use runi_model::name::{dataset_name, slug, snake_case};
use runi_model::sql::{counted_views, table_names};
use std::collections::BTreeSet;

/// The arguments of a sink that cannot change which rows its readers get, and the cursor of these
/// readers.
const ARGUMENTS: &[&str] = &[
    "name",
    "type",
    "path",
    "contract",
    "key",
    "compression",
    "encryption_key",
    "since",
];

/// The materializations of dbt. As the first argument, they would be taken for a dataset's name.
const DBT_MATERIALIZATIONS: &[&str] = &["view", "table", "incremental", "ephemeral"];

/// Reads `@materialize`.
pub(super) fn arguments(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<TagArgs>> {
    reject_dbt_materialization(cx, &tag.args);

    let mut tag = tag.clone();
    expand_sink_name(&mut tag.args);
    cx.check_args(&tag, 0, ARGUMENTS);

    let range = tag.range();
    tag.args.items.retain(|arg| {
        let name = arg.name.as_ref();
        name.is_some_and(|name| ARGUMENTS.contains(&name.value.as_str()))
    });
    Some(Spanned::new(tag.args, range))
}

fn reject_dbt_materialization(cx: &mut LowerContext<'_>, args: &TagArgs) {
    let Some(first) = args.items.first().filter(|arg| arg.name.is_none()) else {
        return;
    };
    let word = first.value.value.as_str();
    if !DBT_MATERIALIZATIONS.contains(&word.to_lowercase().as_str()) {
        return;
    }

    cx.report(cannot_materialize(
        cx.span(first.value.range),
        format!("`{word}` would be the name of the dataset, not a kind of materialization"),
        format!(
            "write `@materialize` to store the step, or remove the tag to compute it in each run; \
             for incremental loads, use `since=` on the source or `@interval`; to use this name, \
             write `name={word}`"
        ),
    ));
}

/// Makes the `contract=` of `@materialize` that of the step, so that the scenario as written
/// rejects the same rows as its parts.
pub(super) fn apply_contract(cx: &mut LowerContext<'_>, step: &mut StepUse) {
    let tag = step.materialize.as_ref();
    let Some(stored) = tag.and_then(|tag| tag.value.named("contract")).map(text) else {
        return;
    };

    match &step.contract {
        None => step.contract = Some(stored),
        Some(own) => cx.duplicate(stored.range, "the contract of the step", own.range),
    }
}

/// The parts of a scenario. Empty if it materializes no step, or if it cannot be cut, which is
/// reported.
pub(super) fn cut(cx: &mut LowerContext<'_>, scenario: &ScenarioDef) -> Vec<ScenarioDef> {
    let mut steps = scenario.steps.iter();
    let Some(first) = steps.find_map(|step| step.materialize.as_ref()) else {
        return Vec::new();
    };
    if scenario.damaged || scenario.sources.is_empty() {
        return Vec::new();
    }

    if let Some((message, help)) = unsupported(scenario) {
        cx.report(cannot_materialize(cx.span(first.range), message, help));
        return Vec::new();
    }

    let mut cut = Cut::new(scenario);
    match cut.assign_views().and_then(|()| cut.assign_asserts()) {
        Ok(()) => {
            let Some(view) = cut.disconnected_view() else {
                return cut.parts();
            };
            cx.report(cannot_materialize(
                cx.span(view.range),
                format!("no sink depends on the materialized step `{}`", view.name),
                "remove `@materialize`, so that a failed check of the step still stops the sinks",
            ));
            Vec::new()
        }
        Err(shared) => {
            cx.report(cut.diagnostic(cx, &shared));
            Vec::new()
        }
    }
}

/// Why no step of the scenario can be materialized, and what to do instead.
fn unsupported(scenario: &ScenarioDef) -> Option<(&'static str, &'static str)> {
    let mut sinks = scenario.sinks.iter();
    if sinks.all(|sink| sink.route == SinkRoute::Invalid) {
        Some((
            "a scenario without a sink cannot materialize a step",
            "add a `@sink`, or write `@sink` instead of `@materialize`",
        ))
    } else if scenario.window.is_some() || scenario.sources.iter().any(is_previous) {
        // Their rows depend on earlier runs, which a part cannot commit together with the sinks.
        Some((
            "a scenario with `@window` or `type=previous` cannot materialize a step",
            "split the scenario: write the step with a `@sink`, and read it by name in a second \
             scenario",
        ))
    } else {
        None
    }
}

/// One of the scenarios that result from a cut, in the order in which they can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// Computes the materialized view with this index.
    Producer(usize),
    Rest,
}

/// A source or a step.
struct View<'s> {
    name: String,
    range: TextRange,
    /// `None` for a source.
    step: Option<&'s StepUse>,
    /// The view that it may read as `input`.
    input: Option<usize>,
    /// All views that it may read. They have lower indexes.
    reads: BTreeSet<usize>,
    /// Whether it is a source with `since=`, or may depend on one.
    is_incremental: bool,
    part: Option<Part>,
}

impl View<'_> {
    fn materialize(&self) -> Option<&Spanned<TagArgs>> {
        self.step?.materialize.as_ref()
    }

    /// The `since=` with which other parts read it. `None` if they read all of its rows.
    fn since(&self) -> Option<TagArg> {
        let tag = self.materialize()?;

        cursor(&tag.value).cloned().or_else(|| {
            self.is_incremental
                .then(|| argument("since", "last", tag.range))
        })
    }
}

/// A view that two parts need, although it is not materialized.
struct SharedView {
    view: usize,
    parts: [Part; 2],
}

/// Divides a scenario among its parts.
struct Cut<'s> {
    scenario: &'s ScenarioDef,
    /// The sources, then the steps.
    views: Vec<View<'s>>,
    asserts: Vec<(&'s TitledSql, Part)>,
}

impl<'s> Cut<'s> {
    fn new(scenario: &'s ScenarioDef) -> Self {
        let source_view = |source: &SourceTag| View {
            name: source.view(),
            range: source.range,
            step: None,
            input: None,
            reads: BTreeSet::new(),
            is_incremental: source.args.named("since").is_some(),
            part: None,
        };
        let mut cut = Self {
            scenario,
            views: scenario.sources.iter().map(source_view).collect(),
            asserts: Vec::new(),
        };

        let mut previous = 0;
        for step in &scenario.steps {
            let view = cut.step_view(step, previous);
            previous = cut.views.len();
            cut.views.push(view);
        }
        cut
    }

    /// Finds what a step reads among the views so far. The check reports unknown names.
    fn step_view(&self, step: &'s StepUse, previous: usize) -> View<'s> {
        let mut actions = step.body.actions.iter();
        let query = actions.find_map(|block| match &block.action {
            StepAction::Query(sql) => Some(sql),
            _ => None,
        });
        let input = match &step.from {
            Some(from) => self.find(&from.value),
            None => Some(previous),
        };
        let input = input.filter(|_| query.is_none_or(mentions_input));

        // The signature of a reusable step is unknown here, so any argument may name a view.
        let arguments = step.args.items.iter();
        let mut reads: BTreeSet<usize> = arguments
            .filter_map(|arg| self.position(arg.value.value.as_str()))
            .chain(input)
            .collect();
        for sql in step.body.sql() {
            let tables = table_names(&sql.text);
            reads.extend(tables.iter().filter_map(|(name, _)| self.find(name)));
        }

        let mut read_views = reads.iter().filter_map(|read| self.views.get(*read));
        let is_incremental = read_views.any(|view| view.is_incremental);

        View {
            name: step.view().to_owned(),
            range: step.alias.as_ref().unwrap_or(&step.name).range,
            step: Some(step),
            input,
            reads,
            is_incremental,
            part: None,
        }
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.views.iter().position(|view| view.name == name)
    }

    /// As [`Self::position`], but like SQL, it falls back to a name in another case.
    fn find(&self, name: &str) -> Option<usize> {
        let is_similar = |view: &View<'_>| view.name.to_lowercase() == name.to_lowercase();
        self.position(name)
            .or_else(|| self.views.iter().position(is_similar))
    }

    fn part_of(&self, view: usize) -> Option<Part> {
        self.views.get(view)?.part
    }

    fn is_materialized(&self, view: usize) -> bool {
        self.views.get(view).and_then(View::materialize).is_some()
    }

    /// The views that a sink receives, without those of quarantines.
    fn written_views(&self) -> Vec<usize> {
        let sinks = self.scenario.sinks.iter();
        sinks
            .filter(|sink| sink.route != SinkRoute::Invalid)
            .map(|sink| self.input_of(sink))
            .collect()
    }

    fn input_of(&self, sink: &SinkTag) -> usize {
        match sink.after {
            0 => 0,
            after => self.scenario.sources.len() + after - 1,
        }
    }

    /// The views whose rows an assertion counts, as in `rows(view)`.
    fn counted_views(&self, sql: &SpannedSql) -> Vec<usize> {
        let names = counted_views(&sql.text);
        names.iter().filter_map(|name| self.find(name)).collect()
    }

    /// A view and all that it is computed from, up to materialized steps.
    fn upstream(&self, root: usize) -> BTreeSet<usize> {
        let mut found = BTreeSet::from([root]);
        for (index, view) in self.views.iter().enumerate().rev() {
            if found.contains(&index) {
                let reads = view.reads.iter().copied();
                found.extend(reads.filter(|read| !self.is_materialized(*read)));
            }
        }
        found
    }

    /// Assigns a view and its [upstream](Self::upstream) views to a part.
    fn assign(&mut self, root: usize, part: Part) -> Result<(), SharedView> {
        // Of the shared views, the last one is the best to materialize.
        for index in self.upstream(root).into_iter().rev() {
            let Some(view) = self.views.get_mut(index) else {
                continue;
            };
            let first = *view.part.get_or_insert(part);
            if first != part {
                return Err(SharedView {
                    view: index,
                    parts: [first, part],
                });
            }
        }
        Ok(())
    }

    fn assign_views(&mut self) -> Result<(), SharedView> {
        for view in 0..self.views.len() {
            if self.is_materialized(view) {
                self.assign(view, Part::Producer(view))?;
            }
        }

        for view in self.written_views() {
            if !self.is_materialized(view) {
                self.assign(view, Part::Rest)?;
            }
        }

        for view in (0..self.views.len()).rev() {
            if self.part_of(view).is_none() {
                self.assign(view, self.part_of_unread(view))?;
            }
        }
        Ok(())
    }

    /// The part for a view that nothing reads. A step that only validates rows stays with them. A
    /// source for `@references` goes with the step below it.
    fn part_of_unread(&self, view: usize) -> Part {
        let part = match self.scenario.sources.get(view) {
            Some(source) => {
                let mut steps = self.views.iter().filter(|view| view.step.is_some());
                let below = steps.find(|step| step.range.start() >= source.range.end());
                below.and_then(|step| step.part)
            }
            None => {
                let mut upstream = self.upstream(view).into_iter();
                upstream.find_map(|view| self.part_of(view))
            }
        };
        part.unwrap_or(Part::Rest)
    }

    /// Assigns each assertion to the last part with one of its views.
    fn assign_asserts(&mut self) -> Result<(), SharedView> {
        for assert in &self.scenario.asserts {
            let views = self.counted_views(&assert.sql);
            let parts = views.iter().filter_map(|view| self.part_of(*view));
            let part = parts.max().unwrap_or(Part::Rest);

            for view in views {
                if !self.is_materialized(view) {
                    self.assign(view, part)?;
                }
            }
            self.asserts.push((assert, part));
        }
        Ok(())
    }

    fn diagnostic(&self, cx: &LowerContext<'_>, shared: &SharedView) -> Diagnostic {
        let view = self.views.get(shared.view);
        let name = view.map_or("", |view| view.name.as_str());
        let range = view.map_or(self.scenario.name.range, |view| view.range);
        let [first, second] = shared.parts.map(|part| match self.materialized_view(part) {
            Some(view) => format!("the materialized step `{}`", view.name),
            None => "the rest of the scenario".to_owned(),
        });

        let help = match self.scenario.sources.get(shared.view) {
            None => format!("add `@materialize` below `{name}`, too"),
            Some(_) => "read it in one materialized step, and use that step instead; or declare \
                        a second `@source`, which checks the rows again"
                .to_owned(),
        };
        let message = format!("both {first} and {second} need `{name}`");
        cannot_materialize(cx.span(range), message, help)
    }

    fn materialized_view(&self, part: Part) -> Option<&View<'s>> {
        match part {
            Part::Producer(view) => self.views.get(view),
            Part::Rest => None,
        }
    }

    fn parts(&self) -> Vec<ScenarioDef> {
        let producers = (0..self.views.len()).filter_map(|view| self.producer(view));
        producers.chain([self.rest()]).collect()
    }

    /// The scenario that writes a view to its dataset. `None` unless the view is materialized.
    fn producer(&self, index: usize) -> Option<ScenarioDef> {
        let view = self.views.get(index)?;
        let tag = view.materialize()?;

        let mut part = self.part(Part::Producer(index));
        part.name = Spanned::new(self.producer_name(view), tag.range);

        let position = part.steps.iter().position(|it| it.view() == view.name)?;
        if let Some(own) = part.steps.get_mut(position)?.resources.take() {
            let shared = part.resources.map(|it| it.value).unwrap_or_default();
            let request = ResourceRequest {
                cpu_milli: own.value.cpu_milli.or(shared.cpu_milli),
                memory: own.value.memory.or(shared.memory),
                ..shared
            };
            part.resources = Some(Spanned::new(request, own.range));
        }

        part.sinks.push(SinkTag {
            args: self.sink_arguments(view, tag),
            route: SinkRoute::All,
            after: position + 1,
            source: 0,
            damaged: false,
            range: tag.range,
        });

        // Two scenarios cannot write the same file.
        let suffix = format!("_{}", snake_case(&view.name));
        let sinks = self.scenario.sinks.iter();
        for sink in sinks.filter(|sink| sink.route == SinkRoute::Invalid) {
            let mut sink = sink.clone();
            sink.after = part.steps.len();
            let suffix = argument(SinkTag::LOCATION_SUFFIX, &suffix, sink.range);
            sink.args.items.push(suffix);
            part.sinks.push(sink);
        }
        Some(part)
    }

    fn producer_name(&self, view: &View<'_>) -> String {
        format!("{}: {}", self.scenario.name.value, view.name)
    }

    fn dataset_name(&self, view: &View<'_>, tag: &Spanned<TagArgs>) -> String {
        match tag.value.text("name") {
            Some(name) => name.to_owned(),
            None => {
                let scenario = dataset_name(&self.scenario.name.value);
                format!("{scenario}_{}", snake_case(&view.name))
            }
        }
    }

    /// The arguments of `@materialize`, with its defaults.
    fn sink_arguments(&self, view: &View<'_>, tag: &Spanned<TagArgs>) -> TagArgs {
        let mut args = tag.value.clone();
        args.items.retain(|arg| !is_since(arg));

        // The default type of the environment may not preserve all values, or the order of rows.
        let storage: &[(&str, &str)] = if cursor(&tag.value).is_some() {
            // A cursor does not see deletes, so the table keeps each row that the sinks keep.
            &[("type", "delta"), ("mode", "merge"), ("retract", "false")]
        } else if view.is_incremental {
            &[("type", "delta"), ("mode", "append")]
        } else {
            &[("type", "parquet")]
        };

        let dataset = self.dataset_name(view, tag);
        let mut defaults = vec![("name", dataset.as_str())];
        defaults.extend_from_slice(storage);
        if self.scenario.interval.is_some() && !args.has_location() {
            defaults.push((SinkTag::PER_INTERVAL, "true"));
        }

        for (name, value) in defaults {
            if args.named(name).is_none() {
                args.items.push(argument(name, value, tag.range));
            }
        }
        args
    }

    /// The scenario with the sinks, and the steps that no materialized step needs.
    fn rest(&self) -> ScenarioDef {
        let scenario = self.scenario;
        let mut rest = ScenarioDef {
            doc: scenario.doc.clone(),
            checks: scenario.checks.clone(),
            narration: scenario.narration.clone(),
            synthetic: scenario.synthetic.clone(),
            goldens: scenario.goldens.clone(),
            examples: scenario.examples.clone(),
            ..self.part(Part::Rest)
        };

        for sink in &scenario.sinks {
            let input = self.views.get(self.input_of(sink));
            let name = input.map_or("", |view| view.name.as_str());
            let step = rest.steps.iter().position(|step| step.view() == name);
            let source = rest.sources.iter().position(|it| it.view() == name);
            rest.sinks.push(SinkTag {
                after: step.map_or(0, |position| position + 1),
                source: source.unwrap_or_default(),
                ..sink.clone()
            });
        }
        rest
    }

    /// A scenario with the sources, steps and run-level checks of a part, and with the tags that
    /// all parts share. It has no sinks yet.
    fn part(&self, part: Part) -> ScenarioDef {
        let scenario = self.scenario;
        let sources = scenario.sources.iter().zip(&self.views);
        let mut sources: Vec<SourceTag> = sources
            .filter(|(_, view)| view.part == Some(part))
            .map(|(source, _)| source.clone())
            .collect();
        let quality = self.quality(&sources);
        sources.extend(self.dataset_sources(part));

        let views = self.views.iter().filter(|view| view.part == Some(part));
        let asserts = self.asserts.iter().filter(|(_, owner)| *owner == part);
        ScenarioDef {
            name: scenario.name.clone(),
            part_of: Some(scenario.name.value.clone()),
            range: scenario.range,
            module: scenario.module.clone(),
            herd: scenario.herd.clone(),
            labels: scenario.labels.clone(),
            accepted: scenario.accepted.clone(),
            sources,
            steps: views.filter_map(|view| self.wired_step(view)).collect(),
            quality,
            asserts: asserts.map(|(assert, _)| (*assert).clone()).collect(),
            alerts: scenario.alerts.clone(),
            interval: scenario.interval.clone(),
            interval_zone: scenario.interval_zone.clone(),
            lookback: scenario.lookback,
            schedule: scenario.schedule.clone(),
            retry: scenario.retry.clone(),
            timeout: scenario.timeout.clone(),
            resources: scenario.resources.clone(),
            ..ScenarioDef::default()
        }
    }

    /// The step of a view with an explicit `from=`, because another step may now be above it.
    fn wired_step(&self, view: &View<'_>) -> Option<StepUse> {
        let input = view.input.and_then(|input| self.views.get(input));
        Some(StepUse {
            from: input.map(|input| Spanned::new(input.name.clone(), view.range)),
            ..view.step?.clone()
        })
    }

    /// The thresholds for these sources. Each names its source, so that it does not apply to the
    /// datasets of materialized steps.
    fn quality(&self, sources: &[SourceTag]) -> Vec<QualityTag> {
        let mut thresholds = Vec::new();
        for quality in &self.scenario.quality {
            for name in sources.iter().map(SourceTag::view) {
                if quality.of.as_ref().is_none_or(|of| of.value == name) {
                    thresholds.push(QualityTag {
                        of: Some(Spanned::new(name, quality.range)),
                        ..quality.clone()
                    });
                }
            }
        }
        thresholds
    }

    /// A materialized step that the last part does not wait for, directly or through other parts.
    fn disconnected_view(&self) -> Option<&View<'s>> {
        let mut needed = self.needed_views(Part::Rest);

        for (index, view) in self.views.iter().enumerate().rev() {
            if view.materialize().is_none() {
                continue;
            }
            if !needed.contains(&index) {
                return Some(view);
            }
            needed.extend(self.needed_views(Part::Producer(index)));
        }
        None
    }

    /// The views that the steps, assertions and sinks of a part read.
    fn needed_views(&self, part: Part) -> BTreeSet<usize> {
        let mut needed: BTreeSet<usize> = BTreeSet::new();
        for view in self.views.iter().filter(|view| view.part == Some(part)) {
            needed.extend(&view.reads);
        }
        for (assert, _) in self.asserts.iter().filter(|(_, owner)| *owner == part) {
            needed.extend(self.counted_views(&assert.sql));
        }
        if part == Part::Rest {
            needed.extend(self.written_views());
        }
        needed
    }

    /// The sources through which a part reads the materialized steps of other parts.
    fn dataset_sources(&self, part: Part) -> Vec<SourceTag> {
        let source = |index: usize| {
            let view = self.views.get(index).filter(|it| it.part != Some(part))?;
            let tag = view.materialize()?;
            let producer = slug(&self.producer_name(view));
            let dataset = format!("{producer}.{}", self.dataset_name(view, tag));

            let mut args = TagArgs::default();
            args.items.extend(view.since());
            Some(SourceTag {
                name: Some(Spanned::new(view.name.clone(), view.range)),
                dataset: Some(Spanned::new(dataset, view.range)),
                args,
                releases: Vec::new(),
                damaged: false,
                range: tag.range,
            })
        };
        self.needed_views(part)
            .into_iter()
            .filter_map(source)
            .collect()
    }
}

/// Whether a query may read `input`. Unlike with any other table, a miss would not cause an error,
/// so every use of the word counts.
fn mentions_input(sql: &SpannedSql) -> bool {
    let mut words = sql.text.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.any(|word| word.eq_ignore_ascii_case("input"))
}

/// The `since=COLUMN` of `@materialize`. `since=last` is the default for an incremental step.
fn cursor(args: &TagArgs) -> Option<&TagArg> {
    let mut items = args.items.iter();
    items.find(|arg| is_since(arg) && arg.value.value.as_str() != "last")
}

fn is_since(arg: &TagArg) -> bool {
    arg.name.as_ref().is_some_and(|name| name.value == "since")
}

fn is_previous(source: &SourceTag) -> bool {
    source.args.text("type") == Some("previous")
}
