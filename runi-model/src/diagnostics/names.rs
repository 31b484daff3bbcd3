//! Names that are unknown, ambiguous or used twice, and invalid arguments.

use super::suggest::{did_you_mean, nearest, quoted_list, replacement, similar_or, suggest_name};
use crate::contract::Field;
use crate::diagnostic::{Applicability, Diagnostic, DiagnosticSpan, TextRange};
use crate::ir::ConnectorType;
use crate::types::DataType;

codes! {
    UNKNOWN_CONTRACT = "E0101", "unknown-contract", Error;
    UNKNOWN_COLUMN = "E0102", "unknown-column", Error;
    /// No source and no earlier step has this name.
    UNKNOWN_VIEW = "E0103", "unknown-view", Error;
    UNKNOWN_STEP = "E0104", "unknown-step", Error;
    AMBIGUOUS_STEP = "E0105", "ambiguous-step", Error;
    DUPLICATE_NAME = "E0106", "duplicate-name", Error;
    UNKNOWN_FUNCTION = "E0107", "unknown-function", Error;
    UNKNOWN_PARAMETER = "E0108", "unknown-parameter", Error;
    MISSING_PARAMETER = "E0109", "missing-parameter", Error;
    UNKNOWN_CONNECTOR = "E0110", "unknown-connector", Error;
    /// A connector that Runi knows, but that this build does not support.
    CONNECTOR_NOT_AVAILABLE = "E0111", "connector-not-available", Error;
    /// A connector's argument is unknown, missing or invalid.
    CONNECTOR_ARGUMENT = "E0112", "connector-argument", Error;
    /// The environment does not set a `${variable}`.
    UNKNOWN_VARIABLE = "E0113", "unknown-variable", Error;
    /// A scenario reads from a higher layer than its own.
    LAYER_ORDER = "E0115", "layer-order", Error;
    UNKNOWN_HERD = "E0116", "unknown-herd", Error;
    AMBIGUOUS_COLUMN = "E0117", "ambiguous-column", Error;
    /// Text in double quotes, which SQL reads as a column name.
    DOUBLE_QUOTED_STRING = "E0118", "double-quoted-string", Error;
    UNKNOWN_ALERT_TARGET = "E0119", "unknown-alert-target", Error;
    UNKNOWN_SINK = "E0120", "unknown-sink", Error;
    /// An argument that a tag does not accept.
    BAD_ARGUMENT = "E0121", "bad-argument", Error;
    /// A scenario without a source.
    NO_SOURCE = "E0122", "no-source", Error;
    /// `@resources` asks for more than the herd may use.
    EXCEEDS_QUOTA = "E0123", "exceeds-quota", Error;
    /// No sink has the name that a source refers to.
    UNKNOWN_DATASET = "E0130", "unknown-dataset", Error;
    /// Several sinks with this name write different datasets.
    AMBIGUOUS_DATASET = "E0131", "ambiguous-dataset", Error;
    /// The contract of a source does not fit the columns that another scenario writes.
    READER_MISMATCH = "E0132", "reader-mismatch", Error;
}

/// Builds [`UNKNOWN_CONTRACT`]. `known` are all contracts of the workspace.
#[must_use]
pub fn unknown_contract(span: DiagnosticSpan, name: &str, known: &[String]) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &UNKNOWN_CONTRACT,
        span,
        format!("unknown contract `{name}`"),
    )
    .with_label("no contract has this name");
    suggest_name(
        diagnostic,
        name,
        known,
        &format!("add `Contract: {name}` to a `.contract` file in `contracts/`"),
    )
}

/// Builds [`UNKNOWN_DATASET`]. `known` are the names of all sinks of the workspace.
#[must_use]
pub fn unknown_dataset(span: DiagnosticSpan, name: &str, known: &[String]) -> Diagnostic {
    let diagnostic = Diagnostic::new(&UNKNOWN_DATASET, span, format!("unknown dataset `{name}`"))
        .with_label("no sink has this name");
    suggest_name(
        diagnostic,
        name,
        known,
        &format!(
            "write it with `@sink({name})` in another scenario, or read external data with \
             `@source(type=…, path=…, contract=…)`"
        ),
    )
}

/// Builds [`AMBIGUOUS_DATASET`]. `candidates` are the qualified names of the sinks.
#[must_use]
pub fn ambiguous_dataset(span: DiagnosticSpan, name: &str, candidates: &[String]) -> Diagnostic {
    let example = candidates.first().map_or(name, String::as_str);
    Diagnostic::new(
        &AMBIGUOUS_DATASET,
        span,
        format!("more than one dataset is called `{name}`"),
    )
    .with_label("ambiguous")
    .with_note(format!(
        "the sinks {} differ in their location or their columns",
        quoted_list(candidates)
    ))
    .with_help(format!(
        "rename one of the sinks, or add the scenario: `@source({example})`"
    ))
}

/// Builds [`READER_MISMATCH`] for a field that the scenario `writer` does not write. `written` are
/// its columns, and `declared` is the location of the field.
#[must_use]
pub fn column_not_written(
    span: DiagnosticSpan,
    writer: &str,
    field: &str,
    written: &[String],
    declared: DiagnosticSpan,
) -> Diagnostic {
    let message = format!("the source needs the column `{field}`, which `{writer}` does not write");
    Diagnostic::new(&READER_MISMATCH, span, message)
        .with_label(format!("its columns are {}", quoted_list(written)))
        .with_secondary(declared, "the field is declared here")
        .with_help(
            "change the field, or remove `contract=` to read the columns as they are written",
        )
}

/// Builds [`READER_MISMATCH`] for a field that cannot hold the type `written`. `declared` is the
/// location of the field.
#[must_use]
pub fn column_written_as(
    span: DiagnosticSpan,
    writer: &str,
    field: &Field,
    written: &DataType,
    declared: DiagnosticSpan,
) -> Diagnostic {
    let Field { name, ty, .. } = field;
    let message = format!("the source reads `{name}` as {ty}, but `{writer}` writes {written}");
    Diagnostic::new(&READER_MISMATCH, span, message)
        .with_label(format!("not every {written} fits into {ty}"))
        .with_secondary(declared, "the field is declared here")
        .with_help(format!(
            "change the type of the field to `{written}`, or add `@drift(retyped=warn)` to cast \
             the values"
        ))
}

/// Builds [`UNKNOWN_COLUMN`]. `view` is the source or step that was named, or empty for the current
/// rows; `known` are its columns.
#[must_use]
pub fn unknown_column(
    span: DiagnosticSpan,
    name: &str,
    view: &str,
    known: &[String],
) -> Diagnostic {
    let message = if view.is_empty() {
        format!("unknown column `{name}`")
    } else {
        format!("unknown column `{name}` in `{view}`")
    };
    let diagnostic =
        Diagnostic::new(&UNKNOWN_COLUMN, span, message).with_label("no such column at this point");
    let help = if known.is_empty() {
        "no columns are known at this point".to_owned()
    } else {
        format!("the columns at this point are {}", quoted_list(known))
    };
    suggest_name(diagnostic, name, known, &help)
}

/// Builds [`UNKNOWN_VIEW`]. `later` is true when a step further down has this name.
#[must_use]
pub fn unknown_view(span: DiagnosticSpan, name: &str, known: &[String], later: bool) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &UNKNOWN_VIEW,
        span,
        format!("unknown source or step `{name}`"),
    );
    if later {
        return diagnostic
            .with_label("this step is defined further down")
            .with_help(format!(
                "move this step below `{name}`: a step can read only sources and earlier steps"
            ));
    }
    suggest_name(
        diagnostic.with_label("no source or step above has this name"),
        name,
        known,
        "use the name of a source or an earlier step of this scenario",
    )
}

/// Builds [`UNKNOWN_STEP`]. `elsewhere` are the domains that define a step of this name.
#[must_use]
pub fn unknown_step(
    span: DiagnosticSpan,
    name: &str,
    known: &[String],
    elsewhere: &[String],
) -> Diagnostic {
    let diagnostic = Diagnostic::new(&UNKNOWN_STEP, span, format!("unknown step `{name}`"));
    if elsewhere.is_empty() {
        return suggest_name(
            diagnostic.with_label("has no body here, and no `Step:` defines it"),
            name,
            known,
            &format!("add an `@do` or a `@then` below it, or define `Step: {name}`"),
        );
    }

    let range = diagnostic.span.text_range();
    let arguments: Vec<String> = elsewhere
        .iter()
        .map(|domain| format!("`domain={domain}`"))
        .collect();
    let help = format!("add {}", arguments.join(" or "));
    let diagnostic = diagnostic
        .with_label("not defined in this file or in this domain")
        .with_help(help.as_str());

    match (elsewhere, range) {
        // The step in the other domain may not be the intended one.
        ([domain], Some(range)) => diagnostic.with_fix(
            Applicability::Unsafe,
            help,
            TextRange::empty(range.end()),
            format!(", domain={domain}"),
        ),
        _ => diagnostic,
    }
}

/// As [`unknown_step`], when the file at `path` defines the step without a domain.
#[must_use]
pub fn step_without_domain(span: DiagnosticSpan, name: &str, path: &str) -> Diagnostic {
    Diagnostic::new(&UNKNOWN_STEP, span, format!("unknown step `{name}`"))
        .with_label("not defined in this file or in this domain")
        .with_help(format!(
            "`{path}` defines it without a domain: add `@module(domain=…)` above \
             it there, and the same `domain=…` here"
        ))
}

/// Builds [`AMBIGUOUS_STEP`]. Each candidate names the step and its file, such as
/// `Name@1 in features/a.dsl`.
#[must_use]
pub fn ambiguous_step(span: DiagnosticSpan, name: &str, candidates: &[String]) -> Diagnostic {
    Diagnostic::new(
        &AMBIGUOUS_STEP,
        span,
        format!("`{name}` has more than one definition"),
    )
    .with_label("ambiguous")
    .with_note(format!("the definitions are {}", candidates.join(", ")))
    .with_help(format!(
        "add the version, such as `name={name}@2`, or the domain, `domain=…`"
    ))
}

/// Builds [`DUPLICATE_NAME`]. `kind` is `view` for a source or a step; `first` is the first
/// definition, if it has a span.
#[must_use]
pub fn duplicate_name(
    span: DiagnosticSpan,
    kind: &str,
    name: &str,
    first: Option<DiagnosticSpan>,
) -> Diagnostic {
    let (kind, help) = if kind == "view" {
        ("source or step", "rename one of them with `as name`")
    } else {
        (kind, "rename one of them")
    };
    let diagnostic = Diagnostic::new(&DUPLICATE_NAME, span, format!("duplicate {kind} `{name}`"))
        .with_label("this name is already taken")
        .with_help(help);
    match first {
        Some(first) => diagnostic.with_secondary(first, "first defined here"),
        None => diagnostic,
    }
}

/// Functions of other systems, and what to write instead.
const FOREIGN_FUNCTIONS: &[(&str, &str)] = &[
    ("if", "write `case when … then … else … end`"),
    ("iff", "write `case when … then … else … end`"),
    ("iif", "write `case when … then … else … end`"),
    (
        "isnull",
        "write `… is null`, or `coalesce(…, …)` to replace nulls",
    ),
    ("zeroifnull", "write `coalesce(…, 0)`"),
    ("len", "write `length(…)`"),
    ("sign", "write `signum(…)`"),
    ("mod", "write `… % …`"),
    ("age", "subtract the timestamps"),
    (
        "datediff",
        "subtract the dates, or the parts of both that `extract(… from …)` returns",
    ),
    (
        "date_diff",
        "subtract the dates, or the parts of both that `extract(… from …)` returns",
    ),
    ("dateadd", "add an interval, such as `… + interval '1 day'`"),
    (
        "date_add",
        "add an interval, such as `… + interval '1 day'`",
    ),
    (
        "last_day",
        "write `cast(date_trunc('month', …) + interval '1 month' - interval '1 day' as date)`",
    ),
    (
        "mode",
        "count the rows of each value in a subquery, and take the first one with `row_number()`",
    ),
    (
        "percentile_disc",
        "write `percentile_cont(…)`, or number the rows with `row_number()`",
    ),
    ("group_concat", "write `string_agg(…, ',')`"),
    ("listagg", "write `string_agg(…, ',')`"),
    ("regexp_extract", "write `regexp_match(…, …)[1]`"),
    ("regexp_substr", "write `regexp_match(…, …)[1]`"),
    ("year", "write `date_part('year', …)`"),
    ("month", "write `date_part('month', …)`"),
    ("day", "write `date_part('day', …)`"),
    ("getdate", "write `now()`"),
    ("curdate", "write `current_date`"),
    ("date", "write `cast(… as date)`"),
    ("strftime", "write `to_char(…, '%Y-%m-%d')`"),
    ("monthname", "write `to_char(…, '%B')`"),
    ("dayname", "write `to_char(…, '%A')`"),
    ("countif", "write `count(*) filter (where …)`"),
    ("count_if", "write `count(*) filter (where …)`"),
    ("arg_max", "write `first_value(… order by … desc)`"),
    ("max_by", "write `first_value(… order by … desc)`"),
    ("arg_min", "write `first_value(… order by …)`"),
    ("min_by", "write `first_value(… order by …)`"),
    ("charindex", "write `strpos(text, part)`"),
    ("safe_divide", "write `… / nullif(…, 0)`"),
    (
        "ref",
        "write the name of the source or step: Runi has no templates",
    ),
];

/// Builds [`UNKNOWN_FUNCTION`]. `known` are functions with similar names.
#[must_use]
pub fn unknown_function(span: DiagnosticSpan, name: &str, known: &[String]) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &UNKNOWN_FUNCTION,
        span,
        format!("unknown function `{name}`"),
    )
    .with_label("no such function");
    let lower = name.to_lowercase();
    if let Some((_, help)) = FOREIGN_FUNCTIONS.iter().find(|(other, _)| *other == lower) {
        return diagnostic.with_help(*help);
    }
    suggest_name(
        diagnostic,
        &lower,
        known,
        "`runi docs reference/functions.md` lists all functions",
    )
}

/// Builds [`UNKNOWN_PARAMETER`]. `known` are the step's parameters.
#[must_use]
pub fn unknown_parameter(span: DiagnosticSpan, name: &str, known: &[String]) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &UNKNOWN_PARAMETER,
        span,
        format!("unknown parameter `{name}`"),
    )
    .with_label("the step has no such parameter");
    let help = if known.is_empty() {
        "the step has no parameters".to_owned()
    } else {
        format!("the parameters are {}", quoted_list(known))
    };
    suggest_name(diagnostic, name, known, &help)
}

/// `$name` in SQL.
#[must_use]
pub fn unknown_sql_parameter(span: DiagnosticSpan, name: &str) -> Diagnostic {
    let help = match name {
        "start" | "end" => "add `@interval(day)` to the scenario".to_owned(),
        // `${name}` is the form for paths.
        "" => "write `$name` for the value of a variable; `${name}` is for paths".to_owned(),
        _ => format!(
            "in a scenario, add `{name} = …` under `[vars]` in `Runi.toml`; in a reusable step, \
             add a parameter"
        ),
    };
    Diagnostic::new(
        &UNKNOWN_PARAMETER,
        span,
        format!("unknown parameter `${name}`"),
    )
    .with_label("neither a parameter of the step nor a variable")
    .with_help(help)
}

#[must_use]
pub fn missing_parameter(span: DiagnosticSpan, step: &str, name: &str, ty: &str) -> Diagnostic {
    Diagnostic::new(
        &MISSING_PARAMETER,
        span,
        format!("the step `{step}` needs a value for `{name}`"),
    )
    .with_label(format!("`{name}: {ty}` is missing"))
    .with_help(format!("add `{name}=…` to the arguments of the step"))
}

/// The warehouses that have an ADBC driver, but no connector of their own.
const WAREHOUSES: [&str; 8] = [
    "bigquery",
    "clickhouse",
    "databricks",
    "flightsql",
    "mssql",
    "redshift",
    "sqlserver",
    "trino",
];

const ADBC_HELP: &str = "a source can read this warehouse through its ADBC driver: write \
     `type=adbc, connection=…, table=…`, and give the connection an `adbc+DRIVER://…` URL in \
     `Runi.toml`";

#[must_use]
pub fn unknown_connector(
    span: DiagnosticSpan,
    name: &str,
    of_plugins: impl Iterator<Item = String>,
) -> Diagnostic {
    let known: Vec<String> = ConnectorType::available_names()
        .into_iter()
        .chain(of_plugins)
        .collect();
    let diagnostic = Diagnostic::new(
        &UNKNOWN_CONNECTOR,
        span,
        format!("unknown connector `{name}`"),
    )
    .with_label("not a connector type");

    if WAREHOUSES.contains(&name) {
        return diagnostic.with_help(ADBC_HELP);
    }

    let is_workbook = ["excel", "xlsx", "xlsm", "xls", "ods"].contains(&name);
    match if is_workbook {
        Some("spreadsheet")
    } else {
        nearest(name, &known)
    } {
        Some(connector) => did_you_mean(diagnostic, connector, replacement(name, connector)),
        None => diagnostic.with_help(format!("the types are {}", quoted_list(&known))),
    }
}

/// Builds [`CONNECTOR_NOT_AVAILABLE`]. `kind` is the table of the environment, `sources` or
/// `sinks`; `name` is the source or sink.
#[must_use]
pub fn connector_not_available(
    span: DiagnosticSpan,
    location: &str,
    kind: &str,
    name: &str,
    environment: &str,
) -> Diagnostic {
    let help = if kind == "sources" && WAREHOUSES.contains(&location) {
        ADBC_HELP.to_owned()
    } else {
        format!(
            "add `[env.{environment}.{kind}.{name}]` with `type = \"csv\"` and `path = \"…\"` to \
             `Runi.toml`, or choose another environment with `--env`"
        )
    };

    Diagnostic::new(
        &CONNECTOR_NOT_AVAILABLE,
        span,
        format!("the connector `{location}` is not available in the environment `{environment}`"),
    )
    .with_label("not supported by this build")
    .with_help(help)
}

#[must_use]
pub fn connector_argument(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&CONNECTOR_ARGUMENT, span, message).with_help(help)
}

/// Builds [`UNKNOWN_VARIABLE`]. `known` are the variables of the environment.
#[must_use]
pub fn unknown_variable(
    span: DiagnosticSpan,
    name: &str,
    environment: &str,
    known: &[String],
) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &UNKNOWN_VARIABLE,
        span,
        format!("variable `{name}` is not set in the environment `{environment}`"),
    )
    .with_label(format!("`${{{name}}}` has no value"));
    match nearest(name, known) {
        _ if matches!(name, "start" | "end") => {
            diagnostic.with_help("add `@interval(day)` to the scenario")
        }
        Some(similar) => diagnostic.with_help(format!("did you mean `${{{similar}}}`?")),
        None => diagnostic.with_help(format!(
            "add `{name} = \"…\"` under `[env.{environment}.vars]` in `Runi.toml`"
        )),
    }
}

/// A scenario of `layer` reads the table or path `what` of the higher layer `other`.
#[must_use]
pub fn layer_order(
    span: DiagnosticSpan,
    layer: &str,
    other: &str,
    what: &str,
    writer: Option<DiagnosticSpan>,
) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &LAYER_ORDER,
        span,
        format!("a {layer} scenario cannot read from the {other} layer"),
    )
    .with_label(format!("`{what}` belongs to the {other} layer"))
    .with_help("read data of the same or a lower layer: data flows from bronze to silver to gold");
    match writer {
        Some(writer) => diagnostic.with_secondary(writer, format!("written by a {other} scenario")),
        None => diagnostic,
    }
}

/// Builds [`UNKNOWN_HERD`]. `known` are all herds of the workspace.
#[must_use]
pub fn unknown_herd(span: DiagnosticSpan, name: &str, known: &[String]) -> Diagnostic {
    let diagnostic = Diagnostic::new(&UNKNOWN_HERD, span, format!("unknown herd `{name}`"))
        .with_label("no herd has this name");
    suggest_name(
        diagnostic,
        name,
        known,
        &format!("create `herds/{name}.herd` with the line `name = \"{name}\"`"),
    )
}

#[must_use]
pub fn exceeds_quota(
    span: DiagnosticSpan,
    herd: &str,
    resource: &str,
    has_several_slices: bool,
) -> Diagnostic {
    let label = match has_several_slices {
        true => "the amounts of the scenario, its steps and its executors are added",
        false => "a cluster would never run it",
    };
    Diagnostic::new(
        &EXCEEDS_QUOTA,
        span,
        format!("the scenario needs more `{resource}` than its herd `{herd}` may use"),
    )
    .with_label(label)
    .with_help(format!(
        "ask for less, or raise `[quotas]` in `herds/{herd}.herd`"
    ))
}

#[must_use]
pub fn ambiguous_column(span: DiagnosticSpan, name: &str) -> Diagnostic {
    Diagnostic::new(
        &AMBIGUOUS_COLUMN,
        span,
        format!("the column `{name}` is ambiguous"),
    )
    .with_label("more than one source or step has this column")
    .with_help(format!(
        "put the name of the source or step before it, such as `trades.{name}`"
    ))
}

#[must_use]
pub fn double_quoted_string(span: DiagnosticSpan, text: &str) -> Diagnostic {
    let literal = crate::sql::literal(text);
    Diagnostic::new(
        &DOUBLE_QUOTED_STRING,
        span,
        format!("there is no column `\"{text}\"`"),
    )
    .with_label("double quotes mark a name, not text")
    .with_help(format!("write text in single quotes: `{literal}`"))
    // It may also be a misspelled column.
    .with_replacement(Applicability::Unsafe, literal)
}

/// Builds [`UNKNOWN_ALERT_TARGET`]. `known` are the alert targets of the environment.
#[must_use]
pub fn unknown_alert_target(
    span: DiagnosticSpan,
    name: &str,
    environment: &str,
    known: &[String],
) -> Diagnostic {
    let help = format!(
        "add `{name} = \"alerts/{name}.jsonl\"` under `[env.{environment}.alerts]` in \
         `Runi.toml`, or write a path or an `https://` URL"
    );
    Diagnostic::new(
        &UNKNOWN_ALERT_TARGET,
        span,
        format!("the environment `{environment}` has no alert target `{name}`"),
    )
    .with_label("neither an alert target, nor a path, nor a URL")
    .with_help(similar_or(name, known, &help))
}

/// Builds [`UNKNOWN_SINK`]. `known` are the sinks of the scenario.
#[must_use]
pub fn unknown_sink(span: DiagnosticSpan, name: &str, known: &[String]) -> Diagnostic {
    let diagnostic = Diagnostic::new(&UNKNOWN_SINK, span, format!("unknown sink `{name}`"))
        .with_label("the scenario has no such sink");
    let help = if known.is_empty() {
        "the scenario has no sinks: add a `@sink(…)`".to_owned()
    } else {
        format!("the sinks are {}", quoted_list(known))
    };
    suggest_name(diagnostic, name, known, &help)
}

#[must_use]
pub fn bad_argument(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&BAD_ARGUMENT, span, message).with_help(help)
}

#[must_use]
pub fn no_source(span: DiagnosticSpan, scenario: &str) -> Diagnostic {
    Diagnostic::new(
        &NO_SOURCE,
        span,
        format!("the scenario `{scenario}` has no source"),
    )
    .with_label("reads no data")
    .with_help("add `@source(type=csv, path=\"…\", contract=Name) as name`")
}

/// Builds [`NO_SOURCE`] for a query that reads `dataset` with dbt's `ref()`.
#[must_use]
pub fn dbt_ref(span: DiagnosticSpan, dataset: &str) -> Diagnostic {
    Diagnostic::new(&NO_SOURCE, span, "`ref()` is not supported")
        .with_label("this query has no source")
        .with_help(format!(
            "a query reads a dataset by its name: write `from {dataset}`"
        ))
}
