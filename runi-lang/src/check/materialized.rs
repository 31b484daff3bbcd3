//! Checks the parts that `@materialize` cuts a scenario into, and that they write the same rows as
//! the scenario would in one run.
//!
//! The scenario is first checked as it is written. Its parts only add the problems that the cut
//! causes, so nothing is reported twice.

use super::api::{RunRequirement, ScenarioFacts};
use super::feature::CheckedScenario;
use super::location::SinkMode;
use super::sources::source_node;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::privacy::SENSITIVE_LEAK;
use runi_model::diagnostics::sinks::cannot_materialize;
use runi_model::ir::{NodeId, NodeKind, Pipeline, RowRoute, SinkNode, SourceNode, StorageFormat};
use runi_model::schedule::ScheduleTrigger;

const ORDER_HELP: &str = "declare `order=` only in the `@key` of the source, and write that column \
                          to the sink unchanged; or remove `@materialize`";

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
        && let Some(error) = streaming_source(whole)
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
            changed_reference(whole, &part)
                .or_else(|| changed_time_range(whole, &part))
                .or_else(|| lossy_storage(&part))
                .or_else(|| changed_batches(whole, &part))
                .or_else(|| key_across_batches(whole, &part))
        } else {
            changed_reference(whole, &part)
                .or_else(|| changed_time_range(whole, &part))
                .or_else(|| changed_order(whole, &part))
                .or_else(|| changed_retractions(whole, &part))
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

    // The guard of a stored interval stands in for those of the sinks, which take any new file
    // for a correction. An upsert needs none, because it keeps its rows if the file is empty.
    if part.stores_step() && part.interval.is_some() {
        let is_unguarded = |sink: &SinkNode| {
            sink.route == RowRoute::Invalid || sink.allow_empty || sink.has_unique_key()
        };
        if let Some(stored) = part.sinks.first_mut() {
            stored.allow_empty = whole.sinks.iter().all(is_unguarded);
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

/// The checkpoint of a stream also holds its watermark and its open windows, which a table cannot
/// pass on to the next part.
fn streaming_source(whole: &CheckedScenario<'_, '_>) -> Option<Diagnostic> {
    let mut sources = whole.checker.endpoints.iter();
    let source = sources.find(|source| source.is_stream || source.is_unbounded)?;

    Some(cannot_materialize(
        source.span.clone(),
        "a stream cannot materialize a step",
        "split the scenario: append the step to a Delta table with a `@sink`, and read that table \
         as a stream in a second scenario",
    ))
}

/// Without a checkpoint or an interval, an append recognizes a batch by its inputs. A stored step
/// whose rows have not changed is no new batch, and adding the cut would repeat the last one.
fn appending_sink(whole: &CheckedScenario<'_, '_>) -> Option<Diagnostic> {
    if whole.checker.scenario.interval.is_some() || has_checkpoint(whole) {
        return None;
    }
    let mut sinks = whole.sinks.sinks.iter().map(|sink| &sink.endpoint);
    let sink = sinks.find(|sink| sink.mode == SinkMode::Append)?;

    Some(cannot_materialize(
        sink.span.clone(),
        "a scenario with `mode=append` needs `since=` or `@interval` to materialize a step",
        "add one of them, or use `mode=merge` or `mode=replace`; or split the scenario: write the \
         step to a file with a `@sink`, and append it in a second scenario",
    ))
}

fn has_checkpoint(scenario: &CheckedScenario<'_, '_>) -> bool {
    let mut sources = scenario.checker.endpoints.iter();
    sources.any(|source| source.since.is_some())
}

/// After a failure, a part reads several batches of a step at once. Finds a sink for which the
/// table of the step would then have other rows than its sources.
fn changed_batches(
    whole: &CheckedScenario<'_, '_>,
    producer: &CheckedScenario<'_, '_>,
) -> Option<Diagnostic> {
    let stored = producer.sinks.sinks.first()?;
    if stored.endpoint.mode == SinkMode::Overwrite {
        return None;
    }
    let stored_order = stored.node.as_ref()?.mode.order();

    let mut sinks = whole.sinks.sinks.iter();
    sinks.find_map(|sink| {
        let node = sink.node.as_ref()?;
        let (message, help) = match (stored.endpoint.mode, sink.endpoint.mode) {
            _ if node.route == RowRoute::Invalid => return None,
            _ if sink.endpoint.per_batch => (
                "has `per_batch=true`, but could get several batches of a materialized step at once",
                "remove `@materialize`",
            ),
            (SinkMode::Merge, SinkMode::Append | SinkMode::History) => (
                "needs every version of a row, but `@materialize(since=…)` keeps only the latest",
                "remove `since=` from `@materialize` if all sinks append; or write this sink in a \
                 scenario of its own",
            ),
            (SinkMode::Append, mode) if mode != SinkMode::Append => (
                "could get several versions of a row from a materialized step",
                "if it merges or replaces by the `@key` of the source, write \
                 `@materialize(key=…, since=…)` with that key and a cursor column, such as \
                 `updated_at`; otherwise, remove `@materialize`",
            ),
            _ if node.mode.order() != stored_order => (
                "could keep another version of a row than the materialized step",
                ORDER_HELP,
            ),
            _ => return None,
        };

        let message = format!("`{}` {message}", sink.name);
        Some(cannot_materialize(sink.endpoint.span.clone(), message, help))
    })
}

/// A key is checked within one batch. Finds a key after an incremental step that several batches
/// could violate together, although none of them does on its own.
fn key_across_batches(
    whole: &CheckedScenario<'_, '_>,
    producer: &CheckedScenario<'_, '_>,
) -> Option<Diagnostic> {
    let stored = producer.sinks.sinks.first()?.node.as_ref()?;
    if !stored.mode.is_incremental() {
        return None;
    }
    let step = &producer.checker.nodes.get(stored.input.index())?.name;
    let view = whole.checker.views.iter().find(|it| it.name == *step)?;

    let later_steps = whole.checker.nodes.iter().skip(view.node.index() + 1);
    let of_steps = later_steps.filter_map(|node| Some((node.contract.as_ref()?, None)));
    let sinks = whole.sinks.sinks.iter().flat_map(|sink| &sink.node);
    let of_sinks = sinks
        .filter(|sink| sink.route != RowRoute::Invalid)
        .filter_map(|sink| Some((sink.contract.as_ref()?, Some(sink.mode.key()))));

    // A merged step has one row for each key, and a sink can only merge by that key.
    let stored_key = stored.mode.key();
    let includes_stored_key = |columns: &[String]| {
        !stored_key.is_empty() && stored_key.iter().all(|name| columns.contains(name))
    };
    let key = of_steps.chain(of_sinks).find_map(|(binding, merge_key)| {
        let mut keys = binding.contract.unique_columns();
        keys.find(|&columns| merge_key != Some(columns) && !includes_stored_key(columns))
    })?;

    Some(cannot_materialize(
        view.span.clone(),
        format!(
            "the key `{}` could be checked against several batches of `{step}` at once",
            key.join(", ")
        ),
        "remove this key from the later steps and the sinks, and declare it for the source \
         instead; or remove `@materialize`",
    ))
}

/// The sources of a scenario with their names, in order.
fn source_nodes<'s>(scenario: &'s CheckedScenario<'_, '_>) -> Vec<(&'s str, &'s SourceNode)> {
    let nodes = scenario.checker.nodes.iter();
    nodes
        .filter_map(|node| match &node.kind {
            NodeKind::Source(source) => Some((node.name.as_str(), source)),
            NodeKind::Rows(_) | NodeKind::Query(_) => None,
        })
        .collect()
}

/// Finds a source that a part selects by other bounds than the whole scenario. Its intervals would
/// not become stale after the same changes.
fn changed_time_range(
    whole: &CheckedScenario<'_, '_>,
    part: &CheckedScenario<'_, '_>,
) -> Option<Diagnostic> {
    let uncut_sources = source_nodes(whole);

    source_nodes(part).into_iter().find_map(|(name, cut)| {
        let (_, uncut) = uncut_sources.iter().find(|(other, _)| *other == name)?;
        let is_same = cut.location.has_placeholder("${start}")
            || cut.is_confined_to_interval == uncut.is_confined_to_interval
                && cut.time_columns == uncut.time_columns
                && cut.lookahead == uncut.lookahead;
        let view = whole.checker.views.iter().find(|view| view.name == name)?;

        (!is_same).then(|| {
            cannot_materialize(
                view.span.clone(),
                format!("`@materialize` separates `{name}` from its condition on the interval"),
                "select its rows by `$start` and `$end` in or before the materialized step",
            )
        })
    })
}

/// Finds a merge whose `order=` is inferred from a source or a step of another part. After a merged
/// step, finds any merge with an order instead: the table of the step has already chosen the latest
/// version, which may have a lower value if it comes from a change data feed.
fn changed_order(
    whole: &CheckedScenario<'_, '_>,
    rest: &CheckedScenario<'_, '_>,
) -> Option<Diagnostic> {
    let (_, producers) = whole.checker.scenario.parts.split_last()?;
    let mut stored = producers.iter().filter_map(|part| part.sinks.first());
    let has_merged_step = stored.any(|sink| sink.args.text("mode") == Some("merge"));

    std::iter::zip(&whole.sinks.sinks, &rest.sinks.sinks).find_map(|(uncut, cut)| {
        let (expected, help) = if has_merged_step {
            (None, ORDER_HELP)
        } else {
            (
                uncut.node.as_ref()?.mode.order(),
                "declare the order in the contract of the sink: \
                 `@key(…, duplicates=keep_last, order=…)`",
            )
        };

        (cut.node.as_ref()?.mode.order() != expected).then(|| {
            cannot_materialize(
                uncut.endpoint.span.clone(),
                format!(
                    "`@materialize` could change which version of a row `{}` keeps",
                    uncut.name
                ),
                help,
            )
        })
    })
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
                "materialize a step before the first one that can drop or quarantine rows, with \
                 `key=` (with `@interval`, add `retract=true` to the sink instead); or add \
                 `retract=false` if a stored row may stay when its update is dropped",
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

    // The environment can override the sink, but not how the later parts read it.
    let (format, mode) = (&node.location.format, sink.endpoint.mode);
    let is_delta = *format == StorageFormat::Delta;
    let is_file = matches!(format, StorageFormat::Parquet { .. } | StorageFormat::Arrow);
    let (is_lossless, storage) = match tag.args.text("mode") {
        Some("merge") => (is_delta && mode == SinkMode::Merge, "a Delta table"),
        Some(_) => (is_delta && mode == SinkMode::Append, "a Delta table"),
        None => (
            is_file && mode == SinkMode::Overwrite,
            "a Parquet or Arrow file",
        ),
    };
    if !is_lossless || !node.partition.is_empty() {
        return error(
            format!("`{}` must be stored in {storage}", step.name),
            "remove `type=`, or the override of the environment; for another kind of storage, add \
             a `@sink` below the step",
        );
    }

    if mode != SinkMode::Overwrite && !has_checkpoint(producer) {
        return error(
            format!("`{}` reads no source with `since=`", step.name),
            "remove `since=` from `@materialize`",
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
    source_nodes(scenario)
        .into_iter()
        .filter(|(_, source)| {
            let binding = source.contract.as_ref();
            binding.is_some_and(|binding| binding.contract.name == contract)
        })
        .map(|(name, _)| name)
        .collect()
}
