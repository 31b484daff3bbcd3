//! Sources that get their location or their columns from the scenario that writes their data.

use super::api::{ContractEntry, WorkspaceLookup};
use super::ctx::CheckContext;
use super::datasets::{DatasetEntry, DatasetKey, DatasetLocation};
use super::interval::any_interval_glob;
use super::location::{
    EndpointKind, PUSHDOWN, ResolvedEndpoint, effective_arguments, effective_path, has_statistics,
    is_storage_argument, resolve_endpoint,
};
use super::reader_columns::ReaderColumns;
use super::scenario::ScenarioChecker;
use crate::ast::{ArgValue, ScenarioDef, SourceTag, Spanned, TagArg, TagArgs};
use crate::workspace::Environment;
use runi_model::diagnostics::names::{ambiguous_dataset, connector_argument, unknown_dataset};
use std::sync::Arc;

/// How a source finds the sink that writes its data. `None` if it does not need it.
pub(crate) fn key_of(
    scenario: &ScenarioDef,
    source: &SourceTag,
    environment: &Environment,
) -> Option<DatasetKey> {
    if let Some(dataset) = &source.dataset {
        return Some(DatasetKey::Name(dataset.value.clone()));
    }
    if !source.needs_writer() {
        return None;
    }

    let arguments = effective_arguments(
        environment,
        EndpointKind::Source,
        &scenario.written_slug(),
        &source.view(),
        &source.args,
    );
    let has_interval = scenario.interval.is_some();
    let path = effective_path(&arguments, environment, &environment.vars, has_interval)?;
    Some(DatasetKey::of_path(&path))
}

/// The sinks that a source refers to.
pub(super) enum SourceWriter {
    /// There is none, or the source does not need one.
    Unknown,
    /// One sink, or several that write the same dataset.
    Found(Arc<DatasetEntry>),
    /// Sinks that differ in their location or their columns.
    Ambiguous(Vec<Arc<DatasetEntry>>),
}

impl SourceWriter {
    pub(super) fn of(
        lookup: &dyn WorkspaceLookup,
        scenario: &ScenarioDef,
        source: &SourceTag,
    ) -> Self {
        let Some(key) = key_of(scenario, source, lookup.environment()) else {
            return Self::Unknown;
        };
        let sinks = lookup.datasets(&key);

        // A sink with errors has reported them, and cannot be compared with the others.
        let broken = sinks
            .iter()
            .find(|sink| sink.location.is_none() || sink.contract.is_none());
        if let Some(broken) = broken {
            return Self::Found(Arc::clone(broken));
        }

        match sinks.first() {
            None => Self::Unknown,
            Some(first) if sinks.iter().all(|sink| sink.is_same_dataset(first)) => {
                Self::Found(Arc::clone(first))
            }
            Some(_) => Self::Ambiguous(sinks),
        }
    }

    pub(super) fn found(&self) -> Option<&DatasetEntry> {
        match self {
            Self::Found(sink) => Some(sink),
            Self::Unknown | Self::Ambiguous(_) => None,
        }
    }

    /// Whether it is a sink with a `contract=`.
    pub(super) fn is_declared(&self) -> bool {
        self.found().is_some_and(|sink| sink.is_declared)
    }
}

impl ScenarioChecker<'_, '_> {
    /// The contract of a source: its own, or else the one that follows from its writer. Problems
    /// are not reported.
    pub(crate) fn contract_of_source(&self, source: &SourceTag) -> Option<ContractEntry> {
        if source.args.named("contract").is_some() {
            return self.ctx.contract_of(&source.args);
        }
        let writer = SourceWriter::of(self.ctx.lookup, self.scenario, source);
        writer.found()?.contract.clone()
    }

    /// The name under which the checks across scenarios find the contract of a source that has no
    /// `contract=`.
    pub(super) fn inferred_contract_name(&self, source: &SourceTag) -> Option<String> {
        if source.args.named("contract").is_some() {
            return None;
        }
        let writer = SourceWriter::of(self.ctx.lookup, self.scenario, source);
        let sink = writer.found()?;
        let name = &sink.contract.as_ref()?.binding.contract.name;
        Some(if sink.is_declared {
            name.clone()
        } else {
            sink.qualified_name()
        })
    }
}

/// Resolves `@source(dataset)`. Errors in the source are reported to `ctx`.
pub(super) fn endpoint(
    ctx: &CheckContext<'_>,
    scenario: &ScenarioDef,
    source: &SourceTag,
    dataset: &Spanned<String>,
    writer: &SourceWriter,
) -> ResolvedEndpoint {
    let span = ctx.span(dataset.range);
    match writer {
        SourceWriter::Found(_) => {}
        SourceWriter::Unknown => {
            let known = ctx.lookup.dataset_names();
            ctx.emit(unknown_dataset(span, &dataset.value, &known));
        }
        SourceWriter::Ambiguous(sinks) => {
            let names: Vec<String> = sinks.iter().map(|sink| sink.qualified_name()).collect();
            ctx.emit(ambiguous_dataset(span, &dataset.value, &names));
        }
    }

    // Without a slug and a name, no override applies: a reference follows its writer.
    let resolve = |ctx: &CheckContext<'_>, args: &TagArgs| {
        resolve_endpoint(ctx, EndpointKind::Source, "", "", args, source.range)
    };
    match writer.found().and_then(|sink| sink.location.as_ref()) {
        Some(location) => resolve(ctx, &arguments(ctx, scenario, source, dataset, location)),
        None => ResolvedEndpoint {
            location: None,
            ..resolve(&ctx.muted(ctx.path), &source.args)
        },
    }
}

/// The arguments of the source, and those that describe the writer's location.
fn arguments(
    ctx: &CheckContext<'_>,
    scenario: &ScenarioDef,
    source: &SourceTag,
    dataset: &Spanned<String>,
    location: &DatasetLocation,
) -> TagArgs {
    let ty = location.arguments.get("type").map_or("", String::as_str);
    let mut args = source.args.clone();
    args.items.retain(|arg| {
        let Some(name) = arg.name.as_ref() else {
            return true;
        };
        let is_inherited = is_storage_argument(ctx.lookup.environment(), ty, &name.value);
        if is_inherited {
            ctx.emit(connector_argument(
                ctx.span(name.range),
                format!("the sink `{}` decides `{}=`", dataset.value, name.value),
                "remove the argument",
            ));
        }
        !is_inherited
    });

    // This override describes the reader, and not the dataset.
    let environment = ctx.lookup.environment();
    let overrides = environment.source(&scenario.written_slug(), &source.view());
    if let Some(value) = overrides.and_then(|overrides| overrides.args.get(PUSHDOWN))
        && has_statistics(ty)
    {
        args.items
            .retain(|arg| arg.name.as_ref().is_none_or(|name| name.value != PUSHDOWN));
        args.items.push(TagArg {
            name: Some(Spanned::new(PUSHDOWN.to_owned(), dataset.range)),
            value: Spanned::new(ArgValue::Text(value.clone()), dataset.range),
        });
    }

    // With the same interval, it reads the files of its own interval, and otherwise all of them.
    let own_interval = scenario.interval.as_ref().map(|unit| unit.value);
    let own_zone = scenario.zone().unwrap_or_default();
    let reads_all_intervals = location.interval.is_some()
        && (location.interval != own_interval || location.zone != own_zone);
    args.items
        .extend(location.arguments.iter().map(|(name, value)| {
            let value = if reads_all_intervals {
                any_interval_glob(value)
            } else {
                value.clone()
            };
            TagArg {
                name: Some(Spanned::new(name.clone(), dataset.range)),
                value: Spanned::new(ArgValue::Text(value), dataset.range),
            }
        }));
    args
}

/// Compares the `contract=` of a reference with the contract of its writer. A writer without one is
/// compared with all of its readers across scenarios.
pub(super) fn check_own_contract(
    ctx: &CheckContext<'_>,
    endpoint: &ResolvedEndpoint,
    own: &ContractEntry,
    writer: &DatasetEntry,
) {
    let written = writer.contract.as_ref().filter(|_| writer.is_declared);
    let (Some(written), Some(location)) = (written, &endpoint.location) else {
        return;
    };

    let columns: Vec<_> = written
        .binding
        .contract
        .fields
        .iter()
        .map(|field| (field.name.clone(), field.ty.clone()))
        .collect();
    let file_fields: Vec<String> = location.shape.file_fields().map(String::from).collect();
    let reader = ReaderColumns {
        span: endpoint.span.clone(),
        contract: own,
        format: location.record_format(),
        file_fields: &file_fields,
    };
    for problem in reader.mismatches(&writer.scenario, &columns) {
        ctx.emit(problem);
    }
}
