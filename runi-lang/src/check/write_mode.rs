//! How a sink changes its target: `mode=`, `by=`, `delete=` and `partition=`.

use super::ContractEntry;
use super::choices::RowChoices;
use super::column::{TracedColumn, find, labels_of_failure, labels_of_value, names, schema};
use super::location::{ResolvedEndpoint, SinkMode};
use super::scenario::ScenarioChecker;
use super::sources::is_never_null;
use super::steps::actions_node;
use crate::ast::{SinkRoute, SinkTag};
use runi_model::contract::{Contract, DuplicatePolicy, Field, Mask, OnFail};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::names::{connector_argument, unknown_column};
use runi_model::ir::{MetadataColumn, NodeId, RowAction, VALID_FROM, VALID_TO, WriteMode};
use runi_model::schema::Column;
use runi_model::sql::{Influence, cast_sql};
use runi_model::types::DataType;

/// Resolves a sink's write mode, and adds its row choices to `rows`. After an error, the mode is
/// incomplete.
pub(crate) fn write_mode(
    checker: &ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    endpoint: &ResolvedEndpoint,
    entry: Option<&ContractEntry>,
    cols: &[TracedColumn],
    rows: &mut RowChoices,
) -> WriteMode {
    let ctx = checker.ctx;
    let span_of = |argument: &str| {
        sink.args
            .named(argument)
            .map_or_else(|| ctx.span(sink.range), |value| ctx.span(value.range))
    };

    let delete = endpoint.delete.as_ref().and_then(|sql| {
        let typed = ctx.condition(sql, &schema(cols), &checker.variables, "`delete=`")?;
        let mut labels = labels_of_value(&typed, cols);
        labels.merge(&labels_of_failure(&typed, cols));
        rows.add(ctx.span(sql.range), "`delete=`", labels);
        Some(sql.text.clone())
    });

    // The declared sinks are checked in the scenario as it is written. Its parts only add those of
    // `@materialize`, which must store whatever columns a step has.
    if checker.scenario.part_of.is_none() {
        check_metadata_columns(checker, endpoint, entry, cols, span_of("metadata"));
    }

    let mode = span_of("mode");
    let contract = entry.map(|entry| &entry.binding.contract);
    match endpoint.mode {
        SinkMode::Append => WriteMode::Append,
        SinkMode::Overwrite => WriteMode::OVERWRITE,
        SinkMode::Replace | SinkMode::Merge | SinkMode::History
            if sink.route == SinkRoute::Invalid =>
        {
            ctx.emit(connector_argument(
                mode,
                "the quarantine has no key, so its rows can only be added",
                "write `mode=append`",
            ));
            WriteMode::Append
        }
        // The function `partition` checks these columns.
        SinkMode::Replace if endpoint.has_partition_files() => WriteMode::Replace {
            by: endpoint.partition.clone(),
            delete: None,
            order: None,
        },
        SinkMode::Replace => {
            let by = replaced_by(checker, sink, endpoint, entry, cols);
            // The rows of the table that have these values are removed.
            by.iter()
                .filter_map(|name| find(cols, name))
                .for_each(|col| rows.add(span_of("by"), "`by=`", col.value.clone()));
            WriteMode::Replace {
                by,
                delete: None,
                order: None,
            }
        }
        SinkMode::Merge => {
            let keys = contract.into_iter().flat_map(|contract| &contract.keys);
            let order = keys
                .filter(|key| key.primary && key.duplicates == DuplicatePolicy::KeepLast)
                .find_map(|key| key.order.clone());
            WriteMode::Replace {
                by: key(checker, "merge", contract, &mode).unwrap_or_default(),
                delete,
                order,
            }
        }
        SinkMode::History => {
            let by = key(checker, "history", contract, &mode)
                .and_then(|key| versioned_key(checker, sink, key, contract?, &mode));
            check_history_masks(checker, contract, cols, &mode, rows);
            WriteMode::History {
                by: by.unwrap_or_default(),
                delete,
            }
        }
    }
}

/// Rejects columns that would take the place of Runi's metadata. A sink may only pass on those of
/// its sources.
fn check_metadata_columns(
    checker: &ScenarioChecker<'_, '_>,
    endpoint: &ResolvedEndpoint,
    entry: Option<&ContractEntry>,
    cols: &[TracedColumn],
    span: DiagnosticSpan,
) {
    let written: Vec<&str> = match entry {
        Some(entry) => {
            let fields = entry.binding.contract.fields.iter();
            fields.map(|field| field.name.as_str()).collect()
        }
        None => cols.iter().map(|col| col.column.name.as_str()).collect(),
    };

    for name in written {
        // Many targets ignore the case of column names.
        let is_same = |other: &str| other.eq_ignore_ascii_case(name);
        let Some(column) = MetadataColumn::ALL
            .into_iter()
            .find(|column| is_same(column.name()))
        else {
            continue;
        };

        let is_passed_on = find(cols, name).is_some_and(|col| {
            col.origins.keys().next().is_some()
                && col.origins.iter().all(|(origin, how)| {
                    is_same(&origin.column) && how.influence == Influence::Identity
                })
        });
        let (message, help) = if endpoint.metadata && !column.is_lineage() {
            (
                format!("`metadata=true` adds the column `{name}`, which the sink has already"),
                "remove the field from the contract of the sink, or `metadata=true`",
            )
        } else if is_passed_on {
            continue;
        } else {
            (
                format!("the column `{name}` is reserved for the metadata that Runi adds"),
                "rename or remove the column; a sink can only pass it on unchanged from a source",
            )
        };

        checker.ctx.emit(connector_argument(span, message, help));
        return;
    }
}

/// Records what the versions of a history table reveal, and rejects masks that hide changes.
fn check_history_masks(
    checker: &ScenarioChecker<'_, '_>,
    contract: Option<&Contract>,
    cols: &[TracedColumn],
    mode: &DiagnosticSpan,
    rows: &mut RowChoices,
) {
    // A version without a change is left out, so the number of versions shows how often a value has
    // changed. Masked values show this themselves.
    let mask = |col: &&TracedColumn| contract?.field(&col.column.name)?.sensitivity.mask.as_ref();
    for col in cols.iter().filter(|col| mask(col).is_none()) {
        rows.add(mode.clone(), "`mode=history`", col.value.clone());
    }

    if let Some(col) = cols.iter().find(|col| mask(col) == Some(&Mask::Encrypt)) {
        let message = format!(
            "`mode=history` cannot tell whether `{}` has changed, because each encryption differs",
            col.column.name
        );
        checker.ctx.emit(connector_argument(
            mode.clone(),
            message,
            "use `@mask(hash)`, or write the encrypted values to another sink",
        ));
    }
}

/// The columns of `by=`, or else of `partition=`, which every row must have.
fn replaced_by(
    checker: &ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    endpoint: &ResolvedEndpoint,
    entry: Option<&ContractEntry>,
    cols: &[TracedColumn],
) -> Vec<String> {
    let ctx = checker.ctx;
    // If the environment chooses a database, the sink has no partitions there, but should replace
    // the same rows.
    let written = sink
        .args
        .text("partition")
        .into_iter()
        .flat_map(|names| names.split(','))
        .map(|name| name.trim().to_owned())
        .collect();

    let names = [&endpoint.by, &endpoint.partition, &written]
        .into_iter()
        .find(|names| !names.is_empty());
    if names.is_none() {
        let help = "write `by=day` to replace all rows of the days that the new rows have";
        ctx.emit(connector_argument(
            ctx.span(sink.range),
            "`mode=replace` needs `by=` or `partition=`",
            help,
        ));
    }

    let span = ctx.span(
        sink.args
            .named("by")
            .or_else(|| sink.args.named("partition"))
            .map_or(sink.range, |value| value.range),
    );
    let columns = written_columns(
        checker,
        names.into_iter().flatten().map(String::as_str),
        &span,
        entry,
        cols,
    );

    for (column, mask) in &columns {
        if column.ty.has_json() {
            let message = format!(
                "`{}` has JSON, so `by=` cannot find the rows to replace",
                column.name
            );
            ctx.emit(connector_argument(
                span.clone(),
                message,
                "extract a part of it with `->>` in a step, and use that column",
            ));
        } else if column.nullable {
            let help = format!(
                "add `@do keep where {} is not null` before the sink",
                column.name
            );
            ctx.emit(connector_argument(
                span.clone(),
                format!(
                    "`{}` may be null, so `by=` cannot find the rows to replace",
                    column.name
                ),
                help,
            ));
        } else if mask.as_ref().is_some_and(|mask| !mask.is_keyed()) {
            let message = format!(
                "`{}` is masked, so `by=` cannot find the rows to replace",
                column.name
            );
            ctx.emit(connector_argument(
                span.clone(),
                message,
                "use another column",
            ));
        }
    }

    columns.into_iter().map(|(column, _)| column.name).collect()
}

/// The columns of `partition=`, whose values are the names of directories. `rows` is as in
/// [`write_mode`].
pub(crate) fn partition(
    checker: &ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    endpoint: &ResolvedEndpoint,
    entry: Option<&ContractEntry>,
    cols: &[TracedColumn],
    rows: &mut RowChoices,
) -> Vec<String> {
    // The environment can set the argument, or choose a type without partitions.
    let span = checker.ctx.span(
        sink.args
            .named("partition")
            .map_or(sink.range, |value| value.range),
    );
    let columns = written_columns(
        checker,
        endpoint.partition.iter().map(String::as_str),
        &span,
        entry,
        cols,
    );

    if endpoint.has_partition_files() {
        let mut written = entry.map_or_else(
            || names(cols),
            |entry| {
                entry
                    .binding
                    .contract
                    .fields
                    .iter()
                    .map(|field| field.name.clone())
                    .collect()
            },
        );
        written.retain(|name| !endpoint.partition.contains(name));
        if written.is_empty() {
            let message = "`partition=` has all columns, so the files would have none";
            checker.ctx.emit(connector_argument(
                span.clone(),
                message,
                "remove a column from `partition=`",
            ));
        }
        columns.iter().for_each(|(column, mask)| {
            check_directory(checker, endpoint.mode, &column.name, mask.as_ref(), &span)
        });
    }

    for (column, mask) in &columns {
        // The rows of a table are in the order of its partitions.
        find(cols, &column.name)
            .into_iter()
            .for_each(|col| rows.add(span.clone(), "`partition=`", col.value.clone()));
        let is_text = mask.as_ref().is_some_and(Mask::returns_text);
        if !is_text {
            check_partition_type(checker, endpoint, column, &span);
        }
    }

    columns.into_iter().map(|(column, _)| column.name).collect()
}

/// Reports a column whose values cannot identify partitions. Only tables have a standard spelling
/// for timestamps and decimals.
fn check_partition_type(
    checker: &ScenarioChecker<'_, '_>,
    endpoint: &ResolvedEndpoint,
    column: &Column,
    span: &DiagnosticSpan,
) {
    let is_table = !endpoint.has_partition_files();
    let is_supported = match &column.ty {
        DataType::String | DataType::Enum(_) | DataType::Boolean | DataType::Date => true,
        DataType::Timestamp { .. } | DataType::Decimal { .. } => is_table,
        other => other.is_integer(),
    };
    if is_supported {
        return;
    }

    let (types, help) = if is_table {
        (
            "a string, an integer, a decimal, a boolean, a date or a timestamp",
            "cast the column to one of these types, or use another column",
        )
    } else {
        (
            "a string, an integer, a boolean or a date",
            "for a timestamp, add its day as a column: `@do day = cast(at as date)`",
        )
    };
    let message = format!(
        "`{}` is `{}`, but partitions need {types}",
        column.name, column.ty
    );
    checker
        .ctx
        .emit(connector_argument(span.clone(), message, help));
}

/// Reports a column that cannot name the directories of files. A table finds its files by its log
/// instead.
fn check_directory(
    checker: &ScenarioChecker<'_, '_>,
    mode: SinkMode,
    name: &str,
    mask: Option<&Mask>,
    span: &DiagnosticSpan,
) {
    if name.starts_with(['.', '_']) {
        let message = format!(
            "readers would skip the directories of `{name}`, because names that start with `_` \
             or `.` are hidden"
        );
        checker.ctx.emit(connector_argument(
            span.clone(),
            message,
            "rename the column",
        ));
    } else if mode == SinkMode::Replace && mask.is_some_and(|mask| !mask.is_keyed()) {
        let message =
            format!("`{name}` is masked, so `mode=replace` cannot find the partitions to replace");
        checker.ctx.emit(connector_argument(
            span.clone(),
            message,
            "use another column",
        ));
    }
}

/// The written columns that an argument names, such as `by="day, region"` at `span`, with their
/// masks. Reports unknown ones.
fn written_columns<'n>(
    checker: &ScenarioChecker<'_, '_>,
    wanted: impl Iterator<Item = &'n str>,
    span: &DiagnosticSpan,
    entry: Option<&ContractEntry>,
    cols: &[TracedColumn],
) -> Vec<(Column, Option<Mask>)> {
    let mut found = Vec::new();
    for name in wanted {
        let field = entry.map(|entry| entry.binding.contract.field(name));
        let mask = field
            .flatten()
            .and_then(|field| field.sensitivity.mask.clone());
        match find(cols, name).filter(|_| field != Some(None)) {
            None => checker
                .ctx
                .emit(unknown_column(span.clone(), name, "", &names(cols))),
            Some(col) => found.push((col.column.clone(), mask)),
        }
    }
    found
}

/// The key of a sink that replaces or ends other rows. Reports a contract that does not identify
/// its rows.
fn key(
    checker: &ScenarioChecker<'_, '_>,
    mode: &str,
    contract: Option<&Contract>,
    span: &DiagnosticSpan,
) -> Option<Vec<String>> {
    let reject = |message: String, help: String| {
        checker
            .ctx
            .emit(connector_argument(span.clone(), message, help));
        None
    };

    let Some(contract) = contract else {
        return reject(
            format!("`mode={mode}` needs a key"),
            "add `key=` with the columns that identify a row, or a contract with `@key(…)`"
                .to_owned(),
        );
    };
    let name = &contract.name;
    let Some(key) = contract.keys.iter().find(|key| key.primary) else {
        let message = format!("`mode={mode}` needs a key, but `{name}` has none");
        return reject(
            message,
            format!("add `@key(…)` to `{name}`, with the fields that identify a row"),
        );
    };

    if key.on_fail.unwrap_or(contract.on_fail) == OnFail::Warn {
        let message = format!(
            "two rows with the same key would both be written, because `{name}` only warns about \
             them"
        );
        return reject(
            message,
            format!(
                "write `@key({}, on_fail=quarantine)`",
                key.columns.join(", ")
            ),
        );
    }

    let mask = |column: &String| contract.field(column)?.sensitivity.mask.clone();
    let changes = |mask: &Mask| !mask.is_keyed();
    if let Some((column, mask)) = key
        .columns
        .iter()
        .find_map(|column| Some((column, mask(column).filter(changes)?)))
    {
        let message = format!(
            "`@mask({})` hides which rows have the same `{column}`, but `mode={mode}` has to \
             find them",
            mask.name()
        );
        return reject(message, "use `@mask(hash)`, or another key".to_owned());
    }

    Some(key.columns.clone())
}

/// The part of a key that identifies a row, without the time from which a version is valid.
fn versioned_key(
    checker: &ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    key: Vec<String>,
    contract: &Contract,
    span: &DiagnosticSpan,
) -> Option<Vec<String>> {
    let [from, to] = [VALID_FROM, VALID_TO].map(|name| contract.field(name));
    let is_time = |field: &&Field| {
        matches!(field.ty, DataType::Date | DataType::Timestamp { .. })
            && field.sensitivity.mask.is_none()
    };
    let has_times = from
        .filter(is_time)
        .zip(to)
        .is_some_and(|(from, to)| from.ty == to.ty && !is_never_null(contract, VALID_TO));

    let (times, by): (Vec<String>, Vec<String>) =
        key.into_iter().partition(|column| column == VALID_FROM);
    if has_times && !times.is_empty() && !by.is_empty() {
        return Some(by);
    }

    let by = if by.is_empty() {
        "id".to_owned()
    } else {
        by.join(", ")
    };
    let message = format!(
        "`mode=history` writes several versions of a row, but `{}` cannot tell them apart",
        contract.name
    );
    let help = if sink.args.named("contract").is_some() {
        format!(
            "add the fields `{VALID_FROM} timestamp` and `{VALID_TO} timestamp`, and write \
             `@key({by}, {VALID_FROM})`"
        )
    } else {
        format!(
            "write `key=\"{by}\"`, and set a date or a timestamp in a step, as in \
             `@do rename updated_at to {VALID_FROM}`"
        )
    };
    checker
        .ctx
        .emit(connector_argument(span.clone(), message, help));
    None
}

/// For `mode=history`, adds the end of each version, which the sink computes. Returns the node with
/// this column.
pub(crate) fn add_valid_to(
    checker: &mut ScenarioChecker<'_, '_>,
    sink: &SinkTag,
    name: &str,
    entry: &ContractEntry,
    input: NodeId,
    cols: &mut Vec<TracedColumn>,
) -> NodeId {
    let Some(field) = entry
        .binding
        .contract
        .field(VALID_TO)
        .filter(|_| find(cols, VALID_TO).is_none())
    else {
        return input;
    };

    let mut end = TracedColumn::new(Column {
        name: VALID_TO.to_owned(),
        ty: field.ty.clone(),
        nullable: true,
    });
    // A version ends when the next one begins.
    find(cols, VALID_FROM)
        .into_iter()
        .for_each(|start| end.derive_from(start, Influence::Identity));
    cols.push(end);

    let actions = vec![RowAction::Assign(vec![(
        VALID_TO.to_owned(),
        cast_sql("null", &field.ty),
    )])];
    checker.add_node(
        format!("{name}:versions"),
        cols,
        actions_node(input, Vec::new(), actions),
        sink.range,
    )
}
