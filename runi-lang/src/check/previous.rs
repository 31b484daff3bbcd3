//! `@source(type=previous, sink=NAME)`: what a sink of the scenario held before the run.

use super::ctx::CheckContext;
use super::location::{EndpointKind, ResolvedEndpoint, resolve_endpoint};
use super::scenario::ScenarioChecker;
use crate::ast::SourceTag;
use runi_model::diagnostics::names::{connector_argument, unknown_sink};

/// Resolves the sink that the source reads. Errors in the source are reported to `ctx`.
pub(crate) fn endpoint(
    checker: &ScenarioChecker<'_, '_>,
    ctx: &CheckContext<'_>,
    source: &SourceTag,
) -> ResolvedEndpoint {
    let span = ctx.span(source.range);
    for arg in &source.args.items {
        if let Some(name) = arg
            .name
            .as_ref()
            .filter(|name| !["type", "sink", "contract"].contains(&name.value.as_str()))
        {
            let message = format!("`previous` has no argument `{}=`", name.value);
            ctx.emit(connector_argument(
                ctx.span(name.range),
                message,
                "`previous` takes type, sink, contract",
            ));
        }
    }

    let names = checker.scenario.sink_names();
    let wanted = source.args.named("sink");
    if wanted.is_none() {
        let help = format!(
            "name the sink: `sink={}`",
            names.first().map_or("NAME", String::as_str)
        );
        ctx.emit(connector_argument(span.clone(), "`sink=` is missing", help));
    }

    let at = wanted.and_then(|wanted| {
        let found = names.iter().position(|name| name == wanted.value.as_str());
        if found.is_none() {
            ctx.emit(unknown_sink(
                ctx.span(wanted.range),
                wanted.value.as_str(),
                &names,
            ));
        }
        found
    });

    let contract_of_sink = at
        .and_then(|at| checker.scenario.sinks.get(at))
        .map(|sink| sink.args.text("contract"));
    if let (Some(expected), Some(contract)) = (contract_of_sink, source.args.named("contract"))
        && expected != Some(contract.value.as_str())
    {
        let message = format!("the sink's contract is not `{}`", contract.value.as_str());
        let help = expected.map_or("add the same contract to the sink".to_owned(), |expected| {
            format!("write `contract={expected}`")
        });
        ctx.emit(connector_argument(ctx.span(contract.range), message, help));
    }

    // The sink reports its own errors.
    let muted = checker.ctx.muted(checker.ctx.path);
    let slug = &checker.scenario.written_slug();
    let sink = at.and_then(|at| Some((checker.scenario.sinks.get(at)?, names.get(at)?)));
    let found = sink.map(|(sink, name)| {
        resolve_endpoint(
            &muted,
            EndpointKind::Sink,
            slug,
            name,
            &sink.args,
            sink.range,
        )
    });

    let nothing = || ResolvedEndpoint {
        location: None,
        ..resolve_endpoint(
            &muted,
            EndpointKind::Source,
            slug,
            "",
            &source.args,
            source.range,
        )
    };
    ResolvedEndpoint {
        previous: true,
        is_stream: false,
        span,
        ..found.unwrap_or_else(nothing)
    }
}
