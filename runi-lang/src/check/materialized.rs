//! Checks the parts that `@materialize` cuts a scenario into, and that they write the same rows as
//! the scenario would in one run.
//!
//! The scenario is first checked as it is written. Its parts only add the problems that the cut
//! causes, so nothing is reported twice.

use super::api::{RunRequirement, ScenarioFacts};
use super::feature::CheckedScenario;
use super::location::{ResolvedEndpoint, SinkMode};
use super::sources::source_node;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::privacy::SENSITIVE_LEAK;
use runi_model::diagnostics::sinks::cannot_materialize;
use runi_model::ir::{NodeId, NodeKind, Pipeline, RowRoute, StorageFormat};
use runi_model::schedule::ScheduleTrigger;

/// Checks the parts of a scenario, adds their requirements, and returns their facts.
/// `errors_before` is the number of errors before the scenario was checked.
pub(super) fn check_parts(
    whole: &CheckedScenario<'_, '_>,
    errors_before: usize,
    requirements: &mut Vec<RunRequirement>,
) -> Vec<ScenarioFacts> {
    let (ctx, scenario) = (whole.checker.ctx, whole.checker.scenario);
    if scenario.parts.is_empty() {
        return Vec::new();
    }
    if ctx.error_count() == errors_before
        && let Some(error) = incremental_source(whole)
            .or_else(|| appending_sink(whole))
            .or_else(|| untriggered_source(whole))
            .or_else(|| separately_triggered_parts(whole))
            .or_else(|| divided_threshold(whole))
    {
        ctx.emit(error);
    }

    let mut all_facts = Vec::new();
    for definition in &scenario.parts {
        let part_ctx = ctx.muted(ctx.path);
        let mut part = CheckedScenario::new(&part_ctx, whole.checker.file, definition);
        for requirement in std::mem::take(&mut part.checker.requirements) {
            if !requirements.contains(&requirement) {
                requirements.push(requirement);
            }
        }

        let is_producer = definition.name.value != scenario.name.value;
        let is_typed = part.checker.views.iter().all(|view| !view.is_broken);
        let difference = if part_ctx.error_count() > 0 || !is_typed {
            None
        } else if is_producer {
            changed_reference(whole, &part).or_else(|| lossy_storage(&part))
        } else {
            changed_reference(whole, &part).or_else(|| changed_retractions(whole, &part))
        };
        let facts = part.into_facts();

        // After an error, the problems of a part are likely to follow from it.
        if ctx.error_count() == errors_before {
            let mut problems = part_ctx.finish();
            problems.retain(|problem| !ctx.has_reported(problem));
            if let Some(difference) = difference {
                ctx.emit(difference);
            } else {
                for problem in problems {
                    ctx.emit(caused_by_cut(problem, &facts.slug, is_producer));
                }
            }
        }
        all_facts.push(facts);
    }
    all_facts
}

/// Adds to the pipeline of a part what follows only from that of the whole scenario.
pub(super) fn complete_part(part: &mut Pipeline, whole: &Pipeline) {
    // An artifact needs the files of the tests, including the sources that they read.
    part.goldens.clone_from(&whole.goldens);
    part.synthetic.clone_from(&whole.synthetic);

    let is_step = |name: &str| whole.sources().all(|(source, _)| source.name != name);
    for node in &mut part.nodes {
        if let NodeKind::Source(source) = &mut node.kind {
            source.is_materialized_step = is_step(&node.name);
        }
    }

    // Duplicates that a step has caused still fail the run, although they now come from a source.
    if part.slug == whole.slug {
        for (sink, uncut) in part.sinks.iter_mut().zip(&whole.sinks) {
            sink.duplicates_from.clone_from(&uncut.duplicates_from);
        }
    }
}

/// Explains a problem of the part `slug` that the scenario as written does not have.
fn caused_by_cut(mut problem: Diagnostic, slug: &str, is_producer: bool) -> Diagnostic {
    // A fix may edit text that only the part has.
    problem.fixes.clear();

    if is_producer && problem.code == SENSITIVE_LEAK.id {
        problem = problem.with_help(
            "give `@materialize` a `contract=` in which this field has its labels and \
             `@access(…)`, or materialize a step without the column",
        );
    }
    problem.with_note(format!(
        "because of `@materialize`, `{slug}` runs as a scenario of its own"
    ))
}

/// The checkpoint of a source would be committed before the sinks have its rows, so a batch could
/// be lost between two parts. A new part would also start without a checkpoint.
fn incremental_source(whole: &CheckedScenario<'_, '_>) -> Option<Diagnostic> {
    let is_incremental = |source: &&ResolvedEndpoint| {
        source.since.is_some() || source.is_stream || source.is_unbounded
    };
    let source = whole.checker.endpoints.iter().find(is_incremental)?;

    Some(cannot_materialize(
        source.span.clone(),
        "a scenario with `since=` or a stream cannot materialize a step",
        "split the scenario: append the step to a Delta table with a `@sink`, and read that table \
         incrementally in a second scenario",
    ))
}

/// An append recognizes a batch by its inputs. Adding or removing the cut replaces them, so the
/// last batch would be appended again. All other modes are idempotent.
fn appending_sink(whole: &CheckedScenario<'_, '_>) -> Option<Diagnostic> {
    let mut sinks = whole.sinks.sinks.iter().map(|sink| &sink.endpoint);
    let sink = sinks.find(|sink| sink.mode == SinkMode::Append)?;

    Some(cannot_materialize(
        sink.span.clone(),
        "a scenario with `mode=append` cannot materialize a step",
        "use `mode=merge` or `mode=replace`; or split the scenario: write the step to a file with \
         a `@sink`, and append it in a second scenario",
    ))
}

/// Finds a sink that may retract other rows than in the whole scenario. The last part only sees
/// the keys of the rows that a materialized step has kept, and not the key of their source.
fn changed_retractions(
    whole: &CheckedScenario<'_, '_>,
    rest: &CheckedScenario<'_, '_>,
) -> Option<Diagnostic> {
    std::iter::zip(&whole.sinks.sinks, &rest.sinks.sinks).find_map(|(uncut, cut)| {
        let is_same = uncut.node.as_ref()?.retractions == cut.node.as_ref()?.retractions;

        (!is_same).then(|| {
            cannot_materialize(
                uncut.endpoint.span.clone(),
                format!(
                    "`@materialize` could change which rows `{}` retracts",
                    uncut.name
                ),
                "add `retract=false` if a stored row may stay when its update is filtered out; or \
                 split the scenario: write the unfiltered rows with `@sink(NAME, key=…)`, and \
                 filter them in a second scenario",
            )
        })
    })
}

/// With `after=inputs`, a part only runs when one of its own datasets is published. The whole
/// scenario would also read its other sources again, whichever dataset has triggered it.
fn untriggered_source(whole: &CheckedScenario<'_, '_>) -> Option<Diagnostic> {
    let scenario = whole.checker.scenario;
    if scenario.schedule.as_ref()?.value.trigger != ScheduleTrigger::Inputs {
        return None;
    }
    let (_, producers) = scenario.parts.split_last()?;
    let mut sources = producers.iter().flat_map(|part| &part.sources);
    let source = sources.find(|source| source.dataset.is_none())?;

    Some(cannot_materialize(
        whole.checker.ctx.span(source.range),
        format!(
            "with `after=inputs`, a materialized step could miss changes of `{}`",
            source.view()
        ),
        "read a dataset by name, or use a cron schedule",
    ))
}

/// With `after=inputs`, one input can trigger a part before another has updated a stored step. The
/// next run corrects an overwrite, but any other sink would keep rows from the outdated step.
fn separately_triggered_parts(whole: &CheckedScenario<'_, '_>) -> Option<Diagnostic> {
    let scenario = whole.checker.scenario;
    if scenario.schedule.as_ref()?.value.trigger != ScheduleTrigger::Inputs {
        return None;
    }

    let is_stored_step = |view: String| scenario.sources.iter().all(|it| it.view() != view);
    let combines_inputs = scenario.parts.iter().any(|part| {
        part.sources.len() > 1 && part.sources.iter().any(|it| is_stored_step(it.view()))
    });
    if !combines_inputs {
        return None;
    }

    let mut sinks = whole.sinks.sinks.iter().map(|sink| &sink.endpoint);
    let sink = sinks.find(|sink| sink.mode != SinkMode::Overwrite)?;

    Some(cannot_materialize(
        sink.span.clone(),
        "with `after=inputs`, this sink could keep rows from an outdated materialized step",
        "use a cron schedule, or materialize only steps after the inputs are combined",
    ))
}

/// `max_invalid=` counts the quarantined rows of all stages up to the first `select`, which is only
/// possible within one run.
fn divided_threshold(whole: &CheckedScenario<'_, '_>) -> Option<Diagnostic> {
    let checker = &whole.checker;
    let scenario = checker.scenario;
    let steps = scenario.steps.iter().zip(&checker.step_views);
    let mut materialized = steps
        .filter(|(step, _)| step.materialize.is_some())
        .filter_map(|(_, view)| checker.views.get(*view));

    materialized.find_map(|step| {
        let source = source_node(checker, step.node)?;
        let source = &checker.nodes.get(source.index())?.name;
        let quality = scenario.quality.iter().find(|quality| {
            let of = quality.of.as_ref();
            quality.max_invalid.is_some() && of.is_none_or(|of| of.value == *source)
        })?;

        has_row_level_reader(whole, step.node).then(|| {
            cannot_materialize(
                checker.ctx.span(quality.range),
                format!(
                    "`max_invalid=` would miss the rows of `{source}` that are quarantined after \
                     the materialized step `{}`",
                    step.name
                ),
                format!(
                    "materialize a `select` or the step before one, or limit only the rows that \
                     the source rejects: `@assert invalid({source}) * 100 <= read({source})`"
                ),
            )
        })
    })
}

/// Whether a row-level step or a sink reads a node.
fn has_row_level_reader(scenario: &CheckedScenario<'_, '_>, input: NodeId) -> bool {
    let mut nodes = scenario.checker.nodes.iter();
    let mut sinks = scenario.sinks.sinks.iter().flat_map(|sink| &sink.node);

    nodes.any(|node| matches!(&node.kind, NodeKind::Rows(rows) if rows.input == input))
        || sinks.any(|sink| sink.input == input && sink.route != RowRoute::Invalid)
}

/// Finds a reason why the readers of a materialized step may not get exactly its rows.
fn lossy_storage(producer: &CheckedScenario<'_, '_>) -> Option<Diagnostic> {
    let checker = &producer.checker;
    let (tag, sink) = (
        checker.scenario.sinks.first()?,
        producer.sinks.sinks.first()?,
    );
    let node = sink.node.as_ref()?;
    let step = checker.views.iter().find(|view| view.node == node.input)?;
    let error = |message: String, help: &str| {
        Some(cannot_materialize(
            checker.ctx.span(tag.range),
            message,
            help,
        ))
    };

    let is_lossless = matches!(
        node.location.format,
        StorageFormat::Parquet { .. } | StorageFormat::Arrow
    );
    if !is_lossless || sink.endpoint.mode != SinkMode::Overwrite || !node.partition.is_empty() {
        return error(
            format!(
                "`{}` must be stored in one Parquet or Arrow file",
                step.name
            ),
            "write `type=parquet`; for another kind of storage, add a `@sink` below the step",
        );
    }

    if let Some(masked) = node.columns.iter().find(|column| column.mask.is_some()) {
        return error(
            format!("later steps would read masked values of `{}`", masked.name),
            "use a contract with `@access(…)` instead of the mask, and mask it in the sinks",
        );
    }

    let stored = node.columns.iter().map(|it| (&it.name, &it.ty));
    let computed = step.cols.iter().map(|it| (&it.column.name, &it.column.ty));
    if stored.ne(computed) {
        return error(
            format!("the contract would change the columns of `{}`", step.name),
            "give the contract exactly the columns of the step, with the same types and order",
        );
    }
    None
}

/// Finds a `@references` that a part would check against other sources than the whole scenario.
fn changed_reference(
    whole: &CheckedScenario<'_, '_>,
    part: &CheckedScenario<'_, '_>,
) -> Option<Diagnostic> {
    let nodes = part.checker.nodes.iter();
    let of_views = nodes.filter_map(|node| match &node.kind {
        NodeKind::Source(source) => source.contract.as_ref(),
        NodeKind::Rows(_) | NodeKind::Query(_) => node.contract.as_ref(),
    });
    let sinks = part.sinks.sinks.iter();
    let of_sinks = sinks.filter_map(|sink| sink.node.as_ref()?.contract.as_ref());

    for binding in of_views.chain(of_sinks) {
        let name = &binding.contract.name;
        let mut targets = binding.contract.references.iter().map(|it| &it.contract);
        if let Some(target) = targets.find(|it| sources_of(whole, it) != sources_of(part, it)) {
            return Some(cannot_materialize(
                part.checker.ctx.span(part.checker.scenario.name.range),
                format!(
                    "`@materialize` separates `{name}` from the source of `{target}`, which it \
                     refers to"
                ),
                "move `@materialize` below the steps that read this source; if none does, write \
                 its `@source` above the step or the sink that needs it",
            ));
        }
    }
    None
}

/// The names of the sources that have this contract.
fn sources_of<'s>(scenario: &'s CheckedScenario<'_, '_>, contract: &str) -> Vec<&'s str> {
    let nodes = scenario.checker.nodes.iter();
    nodes
        .filter(|node| match &node.kind {
            NodeKind::Source(source) => {
                let binding = source.contract.as_ref();
                binding.is_some_and(|binding| binding.contract.name == contract)
            }
            NodeKind::Rows(_) | NodeKind::Query(_) => false,
        })
        .map(|node| node.name.as_str())
        .collect()
}
