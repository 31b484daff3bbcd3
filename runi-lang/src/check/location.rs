//! Where sources read and sinks write: from the arguments of a tag and the rebindings of the
//! environment.

mod arguments;
mod databases;
mod defaults;
mod http;
mod plugin;
mod shapes;
mod topic;

pub(super) use defaults::alternative_path;

use super::ctx::CheckContext;
use super::interval::{BOUNDS, any_interval_glob};
use super::since::SinceArgument;
use crate::ast::{SinkTag, SpannedSql, TagArg, TagArgs};
use crate::workspace::files::leaves_workspace;
use crate::workspace::manifest::WorkspaceVariable;
use crate::workspace::{EndpointOverride, Environment};
use arguments::EndpointArguments;
pub(crate) use arguments::embedded_credentials;
use runi_model::diagnostic::{DiagnosticSpan, TextRange};
use runi_model::diagnostics::nearest;
use runi_model::diagnostics::workspace::{path_outside, path_reserved};
use runi_model::glob::MAX_PATH;
use runi_model::ir::{
    ConnectorType, CopyPolicy, DataLocation, DatabaseSystem, KAFKA, KafkaUrl, POSTGRES, scheme,
};
use runi_model::types::DataType;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The only argument that an environment can override in a reference.
pub(crate) const PUSHDOWN: &str = "pushdown";

/// The name in a `${name}` that the environment does not define.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UndefinedVariable(pub(crate) String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndpointKind {
    /// `@source`.
    Source,
    /// `@sink`.
    Sink,
}

impl EndpointKind {
    /// The arguments that the environment sets for `name`.
    pub(super) fn rebinding<'e>(
        self,
        environment: &'e Environment,
        slug: &str,
        name: &str,
    ) -> Option<&'e EndpointOverride> {
        match self {
            Self::Source => environment.source(slug, name),
            Self::Sink => environment.sink(slug, name),
        }
    }

    /// Whether an argument survives when the environment overrides the type, because it selects
    /// rows rather than describing their storage.
    fn survives_type_override(self, name: &str, new_type: &str) -> bool {
        let is_file = matches!(new_type, "csv" | "json" | "parquet" | "arrow");
        match self {
            Self::Source if matches!(name, "filename" | "file_modified") => {
                shapes::names(self, new_type).contains(&name)
            }
            Self::Source if name == "copies" => shapes::names(self, new_type).contains(&"filename"),
            Self::Source if name == PUSHDOWN => has_statistics(new_type),
            Self::Source => matches!(name, "contract" | "since" | "lookback" | "stream"),
            Self::Sink => match name {
                "contract" | "on" | "name" | "metadata" => true,
                // Files are always replaced as a whole.
                "mode" | "by" | "delete" | "per_batch" | "retract" => !is_file,
                "partition" => {
                    !is_file && new_type != POSTGRES && DatabaseSystem::parse(new_type).is_none()
                }
                _ => false,
            },
        }
    }
}

/// Whether the files of the type `ty` have statistics, so that its sources take `pushdown=`.
pub(super) fn has_statistics(ty: &str) -> bool {
    matches!(ty, "parquet" | "delta")
}

/// Whether the name of an argument is a misspelled `expected`.
pub(crate) fn is_misspelled(arg: &TagArg, expected: &str) -> bool {
    arg.name.as_ref().is_some_and(|name| {
        name.value != expected && nearest(&name.value, &[expected.to_owned()]).is_some()
    })
}

/// The values of arguments by name, before variables are replaced. Those that the environment sets
/// have no range.
pub(super) type EffectiveArguments<'a> = BTreeMap<&'a str, (Cow<'a, str>, Option<TextRange>)>;

/// The arguments of a source or sink, with the overrides and the defaults of the environment.
pub(super) fn effective_arguments<'a>(
    environment: &'a Environment,
    kind: EndpointKind,
    slug: &str,
    name: &str,
    args: &'a TagArgs,
) -> EffectiveArguments<'a> {
    let mut values = EffectiveArguments::new();
    // The parser reported arguments without a name, and names that are given twice.
    for (key, arg) in args
        .items
        .iter()
        .filter_map(|arg| Some((arg.name.as_ref()?, arg)))
    {
        values
            .entry(key.value.as_str())
            .or_insert((arg.value.value.as_str().into(), Some(arg.value.range)));
    }

    if let Some(rebind) = kind.rebinding(environment, slug, name) {
        if let Some(new_type) = rebind.args.get("type") {
            // The `key=` of a topic is that of its messages, not of a table.
            let has_table_key = args.text("type") != Some(KAFKA);
            values.retain(|key, _| {
                kind.survives_type_override(key, new_type) || *key == "key" && has_table_key
            });
        }
        values.extend(
            rebind
                .args
                .iter()
                .map(|(key, text)| (key.as_str(), (Cow::from(text.as_str()), None))),
        );
    }

    if kind == EndpointKind::Sink && args.has_default_location() {
        let dataset = args.text("name").unwrap_or(name);
        defaults::add_default_location(&mut values, environment, dataset);
    }
    if let Some(suffix) = args.text(SinkTag::LOCATION_SUFFIX) {
        // An override of the type has removed it.
        values.insert(SinkTag::LOCATION_SUFFIX, (suffix.into(), None));
    }
    values
}

/// The value of the argument `key` with the [location suffix](SinkTag::LOCATION_SUFFIX), if there
/// is one. It follows the name of a table, or else that of a file, and a topic keeps its name. The
/// variables of `value` must be replaced, because they may contain the extensions of the file.
fn with_location_suffix(
    arguments: &EffectiveArguments<'_>,
    key: &str,
    mut value: String,
) -> String {
    let Some((suffix, _)) = arguments.get(SinkTag::LOCATION_SUFFIX) else {
        return value;
    };

    if key == "table" {
        value.push_str(suffix);
    } else if key == "path" && !arguments.contains_key("table") {
        let trimmed = value.trim_end_matches('/');
        let file = trimmed.rsplit('/').next().unwrap_or_default();
        let name = file.trim_start_matches('.');
        let extensions = name.find('.').map_or(0, |dot| name.len() - dot);

        let end_of_stem = trimmed.len() - extensions;
        value.insert_str(end_of_stem, suffix);
    }
    value
}

/// Whether an argument of the type `ty` describes where or how rows are stored, so that a reader
/// must have the same value as the writer.
pub(super) fn is_storage_argument(environment: &Environment, ty: &str, name: &str) -> bool {
    let of_connector = ConnectorType::find(ty)
        .is_some_and(|ty| ty.arguments.iter().any(|(known, _)| *known == name));
    let of_plugin = environment
        .plugins
        .iter()
        .filter_map(|plugin| plugin.types.get(ty))
        .flat_map(|declared| declared.options.iter().chain(&declared.secrets))
        .any(|known| known == name);

    matches!(name, "type" | "path" | "table" | "topic" | "connection")
        || of_connector
        || of_plugin
        || shapes::names(EndpointKind::Sink, ty).contains(&name)
}

/// The path or address that these arguments mean. `None` if they have errors. `vars` replaces the
/// variables of the environment.
pub(super) fn effective_path(
    arguments: &EffectiveArguments<'_>,
    environment: &Environment,
    vars: &BTreeMap<String, WorkspaceVariable>,
    has_interval: bool,
) -> Option<String> {
    let value = |key: &str| {
        let (text, _) = arguments.get(key)?;
        let text = interpolate(text, vars, has_interval).ok()?;
        Some(with_location_suffix(arguments, key, text))
    };

    let of_plugin = value("type").filter(|ty| {
        environment
            .plugins
            .iter()
            .any(|plugin| plugin.types.get(ty).is_some_and(|ty| ty.is_connector))
    });
    if let Some(connector) = of_plugin {
        return Some(plugin::address(&connector, &value("path")?));
    }

    match (value("path"), value("table"), value("connection")) {
        (Some(url), None, _) if matches!(scheme(&url), Some("http" | "https")) => {
            url.split('?').next().map(str::to_owned)
        }
        (Some(path), None, _) => Some(normalize_path(&path)),
        (Some(path), Some(table), None) => Some(
            DataLocation::in_file(
                DatabaseSystem::parse(&value("type")?)?,
                &normalize_path(&path),
                &table,
            )?
            .path,
        ),
        (None, Some(table), None) => Some(table_path(vars, &table)),
        (None, Some(table), Some(connection)) => {
            let url = &environment.connections.get(&connection)?.url;
            DataLocation::in_database(url, &connection, &table).map(|location| location.path)
        }
        (None, None, Some(connection)) => {
            KafkaUrl::parse(&environment.connections.get(&connection)?.url)?
                .address(&value("topic")?)
        }
        _ => None,
    }
}

/// The glob for the files of all days, if the path contains a date variable: a later run may read
/// the file that today's run writes.
fn glob_for_all_days(
    arguments: &EffectiveArguments<'_>,
    environment: &Environment,
    has_interval: bool,
) -> Option<String> {
    let is_day = |variable: &WorkspaceVariable| {
        matches!(variable.ty, DataType::Date | DataType::Timestamp { .. })
    };
    if !environment.vars.values().any(is_day) {
        return None;
    }

    let any_day = |variable: &WorkspaceVariable| {
        if is_day(variable) {
            WorkspaceVariable {
                text: "*".to_owned(),
                ..variable.clone()
            }
        } else {
            variable.clone()
        }
    };
    let vars = environment
        .vars
        .iter()
        .map(|(name, variable)| (name.clone(), any_day(variable)))
        .collect();

    let path = effective_path(arguments, environment, &vars, has_interval)?;
    (Some(&path)
        != effective_path(arguments, environment, &environment.vars, has_interval).as_ref())
    .then(|| any_interval_glob(&path))
}

/// Turns the result of [`glob_for_all_days`] into a path that matches only dates. Like an interval,
/// a date begins with its year.
pub(super) fn template_of_days(glob: &str) -> String {
    glob.replace('*', "${start}")
}

/// An argument of the tag or of the environment.
#[derive(Debug, Clone)]
struct EndpointArgument {
    text: String,
    span: DiagnosticSpan,
    /// Whether the environment sets it: with a rebinding, or with a variable at the beginning.
    is_from_environment: bool,
}

/// `mode=` of a sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SinkMode {
    Overwrite,
    Append,
    Replace,
    Merge,
    History,
}

impl SinkMode {
    const ALL: [(&str, Self); 5] = [
        ("overwrite", Self::Overwrite),
        ("append", Self::Append),
        ("replace", Self::Replace),
        ("merge", Self::Merge),
        ("history", Self::History),
    ];
}

/// The data of a source or sink in the chosen environment.
#[derive(Debug, Clone)]
pub(crate) struct ResolvedEndpoint {
    /// `None` after an error.
    pub(crate) location: Option<DataLocation>,
    /// For a sink.
    pub(crate) mode: SinkMode,
    /// For a sink, the names in `partition=`.
    pub(crate) partition: Vec<String>,
    /// For a sink, the names in `by=`.
    pub(crate) by: Vec<String>,
    /// For a sink, the names in `key=`. Empty for a topic, whose keys need not be unique.
    pub(crate) key: Vec<String>,
    /// For a sink, the condition in `delete=`.
    pub(crate) delete: Option<SpannedSql>,
    /// For a sink, whether each row records the run that wrote it.
    pub(crate) metadata: bool,
    /// For a sink, whether its table uses deletion vectors.
    pub(crate) deletion_vectors: bool,
    /// For a sink, how long its table keeps earlier versions.
    pub(crate) time_travel: Option<runi_model::scalar::Duration>,
    /// Whether a run may delete every row of a sink's table.
    pub(crate) allow_empty: bool,
    /// Whether an interval may replace the rows of other intervals.
    pub(crate) allow_overlap: bool,
    /// Whether a sink applies a row although it cannot rule out a newer change.
    pub(crate) allow_late: bool,
    /// Whether a sink may start beside a stored writer that could be its earlier name.
    pub(crate) allow_new_writer: bool,
    /// For a sink, whether its rows describe each batch, and so may differ from those of one run.
    pub(crate) per_batch: bool,
    /// For a sink, whether it deletes the old versions of filtered rows. `None` lets the compiler
    /// decide.
    pub(crate) retract: Option<bool>,
    /// For an incremental source, its `since=`.
    pub(crate) since: Option<SinceArgument>,
    /// For a source, its `copies=`, and where that is written.
    pub(crate) copies: Option<(CopyPolicy, DiagnosticSpan)>,
    /// For a source, whether it reads what a sink of the same scenario held before the run.
    pub(crate) previous: bool,
    /// For a source, whether it has `pushdown=false`.
    pub(crate) disables_pushdown: bool,
    /// Whether the tag names an unbounded source. An environment may replace it with a file.
    pub(crate) is_unbounded: bool,
    /// Whether a source is read as a stream in this environment, or a sink writes to a log.
    pub(crate) is_stream: bool,
    /// The glob for the files of all days, if a variable with a date is in the path.
    pub(crate) all_days_glob: Option<String>,
    /// For a sink, its path templates in the [`Environment::unrelated_writers`].
    pub(crate) unrelated_paths: Vec<String>,
    /// The `table=` argument, such as `silver.trades`.
    pub(crate) table: Option<String>,
    /// Where the path is written.
    pub(crate) span: DiagnosticSpan,
}

impl ResolvedEndpoint {
    /// Whether a sink writes a file for each partition.
    pub(crate) fn has_partition_files(&self) -> bool {
        !self.partition.is_empty()
            && self
                .location
                .as_ref()
                .is_some_and(|location| !location.format.is_table())
    }

    /// The table or path, as messages name it.
    pub(crate) fn target(&self) -> Option<&str> {
        self.table
            .as_deref()
            .or_else(|| Some(&self.location.as_ref()?.path))
    }
}

/// Reads the arguments of a source or sink under the chosen environment. `slug` is that of its
/// scenario, and `tag` is the whole tag.
pub(crate) fn resolve_endpoint(
    ctx: &CheckContext<'_>,
    kind: EndpointKind,
    slug: &str,
    name: &str,
    args: &TagArgs,
    tag: TextRange,
) -> ResolvedEndpoint {
    let written = effective_arguments(ctx.lookup.environment(), kind, slug, name, args);
    let delete = delete_condition(&written, args, tag);
    let tag = ctx.span(tag);
    let all_days_glob =
        glob_for_all_days(&written, ctx.lookup.environment(), ctx.has_interval.get());

    let (values, is_valid) = interpolate_arguments(ctx, &written, &tag);
    let is_unbounded = has_unbounded_type(args);

    let mut arguments = EndpointArguments {
        ctx,
        kind,
        slug,
        name,
        tag: &tag,
        values,
        is_valid,
    };

    let has_unnamed = args.positional().next().is_some();
    let location = if has_unnamed {
        None
    } else {
        arguments.location()
    };
    let location = location.map(|location| arguments.with_shape(location));
    let location = location.map(|location| arguments.with_http_request(location));
    let mode = arguments.mode(location.as_ref());

    let found = arguments
        .values
        .get("type")
        .and_then(|ty| ConnectorType::find(&ty.text));
    let is_log = found.is_some_and(|ty| ty.is_unbounded && ty.is_available);
    let is_stream = if kind == EndpointKind::Source {
        arguments.boolean("stream", is_log)
    } else {
        is_log
    };
    let since = arguments
        .since(location.as_ref())
        .or((is_stream && kind == EndpointKind::Source).then_some(SinceArgument::Last));

    let copies = arguments.copies(location.as_ref(), is_stream);
    let disables_pushdown = arguments.disables_pushdown();
    let metadata = arguments.sink_flag("metadata");
    let deletion_vectors = arguments.sink_flag("deletion_vectors");
    let allow_empty = arguments.sink_flag("allow_empty");
    let allow_overlap = arguments.sink_flag("allow_overlap");
    let allow_late = arguments.sink_flag("allow_late");
    let allow_new_writer = arguments.sink_flag("allow_new_writer");
    let per_batch = arguments.sink_flag("per_batch");
    let retract = arguments.sink_flag("retract");
    let time_travel = arguments.time_travel(location.as_ref());
    if let Some(location) = &location {
        arguments.report_unknown(location);
        arguments.report_fixed_overrides();
    }

    let EndpointArguments {
        values, is_valid, ..
    } = arguments;
    let span = values
        .get("path")
        .or_else(|| values.get("table"))
        .map_or_else(|| tag.clone(), |value| value.span.clone());
    let table = values
        .get("table")
        .map(|value| value.text.clone())
        .filter(|table| !table.is_empty());

    ResolvedEndpoint {
        location: location.filter(|_| is_valid),
        mode,
        partition: column_list(values.get("partition")),
        by: column_list(values.get("by")),
        key: column_list(values.get("key").filter(|_| !is_log)),
        delete,
        metadata,
        deletion_vectors,
        time_travel,
        allow_empty,
        allow_overlap,
        allow_late,
        allow_new_writer,
        per_batch,
        retract: values.contains_key("retract").then_some(retract),
        since,
        copies,
        previous: false,
        disables_pushdown,
        is_unbounded,
        is_stream,
        all_days_glob,
        unrelated_paths: match kind {
            EndpointKind::Sink => unrelated_sink_paths(ctx, slug, name, args),
            EndpointKind::Source => Vec::new(),
        },
        table,
        span,
    }
}

/// A sink's path templates in the [`Environment::unrelated_writers`].
fn unrelated_sink_paths(
    ctx: &CheckContext<'_>,
    slug: &str,
    name: &str,
    args: &TagArgs,
) -> Vec<String> {
    let has_interval = ctx.has_interval.get();
    let path_in = |other: &Environment| {
        let arguments = effective_arguments(other, EndpointKind::Sink, slug, name, args);
        match glob_for_all_days(&arguments, other, has_interval) {
            Some(glob) => Some(template_of_days(&glob)),
            None => effective_path(&arguments, other, &other.vars, has_interval),
        }
    };

    let others = &ctx.lookup.environment().unrelated_writers;
    others.iter().filter_map(path_in).collect()
}

/// Replaces the variables in the arguments. Also returns whether all of them are defined.
fn interpolate_arguments(
    ctx: &CheckContext<'_>,
    written: &EffectiveArguments<'_>,
    tag: &DiagnosticSpan,
) -> (BTreeMap<String, EndpointArgument>, bool) {
    let mut values = BTreeMap::new();
    let mut is_valid = true;

    for (&key, (text, range)) in written {
        if key == SinkTag::LOCATION_SUFFIX {
            continue;
        }

        let mut argument = EndpointArgument {
            span: range.map_or_else(|| tag.clone(), |range| ctx.span(range)),
            is_from_environment: range.is_none() || text.starts_with("${"),
            text: text.to_string(),
        };
        if argument.text.contains('$') {
            match ctx.interpolate(&argument.text, &argument.span) {
                Some(text) => argument.text = text,
                None => is_valid = false,
            }
        }
        argument.text = with_location_suffix(written, key, argument.text);
        values.insert(key.to_owned(), argument);
    }

    (values, is_valid)
}

/// The `delete=` of the environment, or else that of the tag. The latter also marks the rows that
/// have only a key if the environment writes a file instead.
fn delete_condition(
    effective: &EffectiveArguments<'_>,
    args: &TagArgs,
    tag: TextRange,
) -> Option<SpannedSql> {
    // The text of an override is in another file, so its errors point at the start of the tag.
    if let Some((text, None)) = effective.get("delete") {
        return Some(SpannedSql {
            text: text.to_string(),
            range: TextRange::empty(tag.start()),
        });
    }

    args.named("delete").map(|value| SpannedSql {
        text: value.value.as_str().to_owned(),
        range: value.range,
    })
}

/// Whether the tag itself names an unbounded connector, whatever the environment overrides.
fn has_unbounded_type(args: &TagArgs) -> bool {
    let ty = args
        .items
        .iter()
        .find(|arg| arg.name.as_ref().is_some_and(|name| name.value == "type"));
    ty.and_then(|ty| ConnectorType::find(ty.value.value.as_str()))
        .is_some_and(|ty| ty.is_unbounded)
}

/// The comma-separated names in an argument.
fn column_list(argument: Option<&EndpointArgument>) -> Vec<String> {
    argument
        .into_iter()
        .flat_map(|value| value.text.split(','))
        .map(|name| name.trim().to_owned())
        .collect()
}

/// The directory of the table `silver.trades`.
fn table_path(vars: &BTreeMap<String, WorkspaceVariable>, table: &str) -> String {
    let root = vars
        .get("warehouse")
        .map_or("warehouse", |root| root.text.as_str());
    normalize_path(&format!("{root}/{}", table.replace('.', "/")))
}

/// Replaces `${name}` with these variables, except those of an interval. The error is the first
/// unknown name.
pub(crate) fn interpolate(
    text: &str,
    vars: &BTreeMap<String, WorkspaceVariable>,
    has_interval: bool,
) -> Result<String, UndefinedVariable> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;

    // A longer text is not a valid path, and a small file could otherwise describe gigabytes.
    while out.len() <= MAX_PATH
        && let Some((before, after)) = rest.split_once("${")
    {
        let Some((name, tail)) = after.split_once('}') else {
            break;
        };
        out.push_str(before);
        let name = name.trim();
        match vars.get(name) {
            _ if has_interval && BOUNDS.contains(&name) => out.extend(["${", name, "}"]),
            Some(value) => out.push_str(&value.text),
            None => return Err(UndefinedVariable(name.to_owned())),
        }
        rest = tail;
    }

    out.push_str(rest);
    Ok(out)
}

/// Normalizes a path, so that different spellings of it are equal. An address stays as it is.
#[must_use]
pub fn normalize_path(path: &str) -> String {
    let mut parts = path.as_bytes().split(|byte| *byte == b'/');
    let is_normal = parts.all(|part| !part.is_empty() && part != b".");
    if is_normal || scheme(path).is_some() {
        return path.to_owned();
    }

    let parts: Vec<&str> = path
        .split('/')
        .filter(|part| !part.is_empty() && *part != ".")
        .collect();
    let root = if path.starts_with('/') { "/" } else { "" };
    if parts.is_empty() && root.is_empty() {
        ".".to_owned()
    } else {
        format!("{root}{}", parts.join("/"))
    }
}

/// Reports a path that must not be written: one outside the workspace, unless the environment sets
/// it, and the workspace's own files and hidden files. Returns whether it may be written.
pub(crate) fn check_writable(
    ctx: &CheckContext<'_>,
    span: &DiagnosticSpan,
    path: &str,
    is_from_environment: bool,
) -> bool {
    let has_parent = path.split(['/', '\\']).any(|part| part == "..");
    if has_parent || (leaves_workspace(path) && !is_from_environment) {
        ctx.emit(path_outside(span.clone(), path));
        return false;
    }
    let is_own = matches!(
        path,
        "." | "Runi.toml" | "Runi.lock" | "contracts" | "features" | "herds"
    ) || [".contract", ".dsl", ".herd"]
        .iter()
        .any(|extension| path.ends_with(extension));
    if !leaves_workspace(path) && (is_own || path.starts_with('.')) {
        ctx.emit(path_reserved(span.clone(), path));
        return false;
    }
    true
}
