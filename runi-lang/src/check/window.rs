//! `@window`: adds the start and end of each window that a row's event time is in.
//!
//! A tumbling window is an assignment. A `select` computes sliding windows, which can repeat a row,
//! and sessions, which depend on other rows. For all three,
//! `window_start <= event time < window_end`. A row without an event time is kept once, with null
//! for both.

use super::column::{TracedColumn, find, names};
use super::ctx::CheckContext;
use super::scenario::ScenarioChecker;
use super::steps::actions_node;
use crate::ast::WindowTag;
use runi_model::contract::OnFail;
use runi_model::diagnostics::names::unknown_column;
use runi_model::diagnostics::types;
use runi_model::ir::{NodeId, NodeKind, QueryNode, RowAction};
use runi_model::scalar::Duration;
use runi_model::schema::Column;
use runi_model::sql::{Influence, SqlBindings, cast_sql, quote_name};
use runi_model::types::{DataType, TimeUnit};
use runi_model::zone::Zone;

/// The maximum number of windows per row. The row is repeated for each.
const MAX_WINDOWS_PER_ROW: u64 = 10_000;

const DAY_MS: u64 = 86_400_000;

/// The longest window, 100 years: with longer ones, start and end may not fit a timestamp in
/// nanoseconds.
const MAX_LENGTH: Duration = Duration {
    ms: 36_525 * DAY_MS,
};

impl ScenarioChecker<'_, '_> {
    /// Adds the scenario's window, or checks that it needs none.
    pub(crate) fn window(&mut self) {
        match &self.scenario.window {
            Some(window) => self.add_window(window),
            None => self.check_missing_window(),
        }
    }

    /// Adds a node after the source that has the event time. It is not part of the source, because
    /// a source has exactly the columns of its contract.
    fn add_window(&mut self, window: &WindowTag) {
        let on = window.on.as_ref().map(|on| on.value.as_str());
        let at = self
            .views
            .iter()
            .position(|view| on.is_none_or(|on| find(&view.cols, on).is_some()))
            .unwrap_or(0);

        let Some(view) = self.views.get_mut(at).filter(|view| !view.is_broken) else {
            return;
        };
        let Some(kind) = add_columns(self.ctx, window, view.node, &mut view.cols) else {
            return;
        };

        if matches!(kind, NodeKind::Query(_)) {
            let labels = find(&view.cols, "window_start")
                .map(|start| start.value.clone())
                .unwrap_or_default();
            view.rows
                .add(self.ctx.span(window.range), "the `@window`", labels);
        }

        let name = format!("{}#window", view.name);
        let cols = view.cols.clone();
        let node = self.add_node(name, &cols, kind, window.range);
        if let Some(view) = self.views.get_mut(at) {
            view.node = node;
        }
    }

    /// Reports a stream whose contract has a key, but no window: uniqueness would have to be
    /// checked over all rows, forever.
    fn check_missing_window(&self) {
        // A stream checks its keys itself. Here the environment has replaced it with a file.
        let Some(stream) = self
            .stream
            .as_ref()
            .filter(|_| self.endpoints.iter().all(|endpoint| !endpoint.is_stream))
        else {
            return;
        };

        let source = self
            .scenario
            .sources
            .iter()
            .find(|source| source.view() == *stream);
        let Some(source) = source.filter(|_| {
            self.endpoints
                .iter()
                .all(|endpoint| endpoint.location.is_some())
        }) else {
            return;
        };

        let contract = self.contract_of_source(source);
        if contract.is_some_and(|entry| !entry.binding.contract.keys.is_empty()) {
            self.ctx.emit(types::bad_window(
                self.ctx.span(source.range),
                format!(
                    "`{stream}` is unbounded and its contract has a key, so the scenario \
                     needs a window"
                ),
                "add `@window(…, on=column)`: keys are unique within a window",
            ));
        }
    }
}

/// Checks a window and adds its two columns to `cols`, those of `node`. Returns what computes them;
/// `None` after an error.
fn add_columns(
    ctx: &CheckContext<'_>,
    window: &WindowTag,
    node: NodeId,
    cols: &mut Vec<TracedColumn>,
) -> Option<NodeKind> {
    let errors_before = ctx.error_count();
    let span = ctx.span(window.range);
    let Some(on) = &window.on else {
        ctx.emit(types::bad_window(
            span,
            "the window has no event time",
            "name its column: `@window(5m, on=column)`",
        ));
        return None;
    };

    let event = find(cols, &on.value).cloned();
    match &event {
        None => ctx.emit(unknown_column(
            ctx.span(on.range),
            &on.value,
            "",
            &names(cols),
        )),
        Some(col)
            if !matches!(
                col.column.ty,
                DataType::Timestamp { .. } | DataType::Unknown
            ) =>
        {
            let message = format!(
                "a window needs a timestamp, but `{}` is `{}`",
                on.value, col.column.ty
            );
            ctx.emit(types::bad_window(
                ctx.span(on.range),
                message,
                "name a `timestamp` column with `on=`",
            ));
        }
        Some(_) => {}
    }

    check_session_keys(ctx, window, cols);
    check_durations(ctx, window);
    check_zone(ctx, window, event.as_ref());

    let ty = column_type(window, event.as_ref());
    let input = cols.clone();
    for name in ["window_start", "window_end"] {
        if find(&input, name).is_some() {
            ctx.emit(types::column_conflict(span.clone(), name));
            continue;
        }

        let nullable = event.as_ref().is_none_or(|event| event.column.nullable);
        let mut col = TracedColumn::new(Column {
            name: name.to_owned(),
            ty: ty.clone(),
            nullable,
        });
        for read in event
            .iter()
            .chain(window.by.iter().filter_map(|by| find(&input, &by.value)))
        {
            col.derive_from(read, Influence::Transformation);
        }
        cols.push(col);
    }

    if ctx.error_count() > errors_before {
        return None;
    }

    // `date_bin` returns the unit of its argument, so it would cut off the fractions that the
    // windows need. With `zone=`, the cast also changes the zone.
    let needs_cast = event.as_ref().is_some_and(|event| {
        matches!(event.column.ty, DataType::Timestamp { .. }) && event.column.ty != ty
    });
    let time = quote_name(&on.value);
    window_node(
        window,
        node,
        if needs_cast {
            cast_sql(&time, &ty)
        } else {
            time
        },
        &names(&input),
        &ty,
    )
}

/// Reports `by=` columns that are unknown or nested.
fn check_session_keys(ctx: &CheckContext<'_>, window: &WindowTag, cols: &[TracedColumn]) {
    for by in &window.by {
        match find(cols, &by.value) {
            None => ctx.emit(unknown_column(
                ctx.span(by.range),
                &by.value,
                "",
                &names(cols),
            )),
            Some(col)
                if matches!(
                    col.column.ty,
                    DataType::List(_) | DataType::Struct(_) | DataType::Map(..) | DataType::Json
                ) =>
            {
                let message = format!(
                    "`by=` cannot use `{}`, which is `{}`",
                    by.value, col.column.ty
                );
                ctx.emit(types::bad_window(
                    ctx.span(by.range),
                    message,
                    "name columns that are not lists, structs, maps or `json`",
                ));
            }
            Some(_) => {}
        }
    }
}

/// Reports a `zone=` that would have no effect.
fn check_zone(ctx: &CheckContext<'_>, window: &WindowTag, event: Option<&TracedColumn>) {
    let Some(zone) = &window.zone else {
        return;
    };

    let is_local =
        |event: &TracedColumn| matches!(event.column.ty, DataType::Timestamp { zone: None, .. });
    let message = if !has_whole_days(window) {
        "`zone=` is only for tumbling and sliding windows of whole days"
    } else if event.is_some_and(is_local) {
        "the event time has no zone, so its days already are local"
    } else {
        return;
    };
    ctx.emit(types::bad_window(
        ctx.span(zone.range),
        message,
        "remove `zone=`",
    ));
}

fn has_whole_days(window: &WindowTag) -> bool {
    let mut durations = window.length.iter().chain(&window.every);
    window.session.is_none() && durations.all(|duration| duration.ms.is_multiple_of(DAY_MS))
}

/// The zone whose calendar the windows follow, given the type of `window_start`. `None` if all
/// windows are equally long, and counted from 1970 in UTC.
pub(super) fn calendar_zone(window: &WindowTag, ty: &DataType) -> Option<Zone> {
    let calendar = zone(ty)?.parse::<Zone>().ok()?;
    (has_whole_days(window) && calendar != Zone::UTC).then_some(calendar)
}

/// Reports invalid durations.
fn check_durations(ctx: &CheckContext<'_>, window: &WindowTag) {
    let report = |message: &str, help: &str| {
        ctx.emit(types::bad_window(ctx.span(window.range), message, help))
    };

    let durations = [window.length, window.every, window.session];
    if durations.iter().all(Option::is_none) {
        report(
            "the window has no length",
            "write `@window(5m, on=…)` or `@window(session=15m, on=…)`",
        );
    } else if durations.iter().flatten().any(|duration| duration.ms == 0) {
        report(
            "the durations of a window must be greater than zero",
            "use a duration such as `5m`",
        );
    } else if durations
        .iter()
        .flatten()
        .any(|duration| *duration > MAX_LENGTH)
    {
        report(
            "a window cannot be longer than 100 years",
            &format!("use a duration of at most `{MAX_LENGTH}`"),
        );
    } else if let (Some(length), Some(every)) = (window.length, window.every) {
        if every.ms > length.ms {
            report(
                "`every` is longer than the window, so some rows would be in no window",
                "make `every` shorter, or the window longer",
            );
        } else if hops(length, every) > MAX_WINDOWS_PER_ROW {
            let message = format!(
                "each row would be in {} windows, but the limit is {MAX_WINDOWS_PER_ROW}",
                hops(length, every)
            );
            report(&message, "make `every` longer or the window shorter");
        }
    }
}

/// The maximum number of windows that contain one row.
fn hops(length: Duration, every: Duration) -> u64 {
    length.ms.div_ceil(every.ms.max(1))
}

/// The type of the event time, with milliseconds if the window needs them, and with its `zone=`.
fn column_type(window: &WindowTag, event: Option<&TracedColumn>) -> DataType {
    let whole_seconds = [window.length, window.every, window.session]
        .iter()
        .flatten()
        .all(|duration| duration.ms.is_multiple_of(1_000));
    match event.map(|event| &event.column.ty) {
        Some(DataType::Timestamp {
            unit: TimeUnit::Second,
            zone,
        }) if !whole_seconds => DataType::Timestamp {
            unit: TimeUnit::Millisecond,
            zone: zone.clone(),
        },
        Some(DataType::Timestamp { unit, zone }) => DataType::Timestamp {
            unit: *unit,
            zone: match &window.zone {
                Some(given) => Some(given.value.to_string()),
                None => zone.clone(),
            },
        },
        _ => DataType::Timestamp {
            unit: TimeUnit::Microsecond,
            zone: None,
        },
    }
}

/// Builds the node that computes the window columns. `event` is the SQL of the event time.
fn window_node(
    window: &WindowTag,
    node: NodeId,
    event: String,
    input: &[String],
    ty: &DataType,
) -> Option<NodeKind> {
    let query = |sql: String| {
        let views = vec![("input".to_owned(), node)];
        let on_fail = OnFail::default();
        NodeKind::Query(QueryNode {
            sql,
            uses: None,
            bindings: SqlBindings::new(),
            views,
            then: Vec::new(),
            on_fail,
            min_group: None,
        })
    };

    let columns = input
        .iter()
        .map(|name| quote_name(name))
        .collect::<Vec<_>>()
        .join(", ");

    if let Some(gap) = window.session {
        let keys: Vec<String> = window.by.iter().map(|by| quote_name(&by.value)).collect();
        return Some(query(session(gap, &event, &columns, &keys, ty)));
    }

    // Local days differ in length, so their windows are computed on dates, and converted afterwards.
    let calendar = calendar_zone(window, ty);
    let micros = DataType::Timestamp {
        unit: TimeUnit::Microsecond,
        zone: zone(ty).filter(|_| calendar.is_none()),
    };
    let event = match calendar {
        Some(_) => cast_sql(&format!("cast({event} as date)"), &micros),
        None => event,
    };
    let edge = |time: &str| match calendar {
        Some(zone) => cast_sql(&format!("start_of_day({time}, '{zone}')"), ty),
        None => cast_sql(time, ty),
    };

    let length = window.length?;
    if let Some(every) = window.every {
        return Some(query(sliding(
            length, every, &event, &columns, &micros, edge,
        )));
    }

    let start = format!("date_bin({}, {event})", interval(length.ms));
    let end = format!("{start} + {}", interval(length.ms));
    let assigned = vec![
        ("window_start".to_owned(), edge(&start)),
        ("window_end".to_owned(), edge(&end)),
    ];
    Some(actions_node(
        node,
        SqlBindings::new(),
        vec![RowAction::Assign(assigned)],
    ))
}

fn interval(ms: u64) -> String {
    format!("interval '{ms} milliseconds'")
}

/// One row per window: the last window that starts at or before the event, and the earlier ones
/// that still contain it. The edges are computed in the type `micros`, and `edge` converts them.
fn sliding(
    length: Duration,
    every: Duration,
    event: &str,
    columns: &str,
    micros: &DataType,
    edge: impl Fn(&str) -> String,
) -> String {
    let hops = hops(length, every);

    let newest = format!(
        "arrow_cast({}, 'Int64')",
        cast_sql(
            &format!("date_bin({}, {event})", interval(every.ms)),
            micros
        )
    );
    let start = cast_sql(
        &format!("{newest} - \"#hop\" * {}", every.ms.saturating_mul(1_000)),
        micros,
    );
    let end = format!("\"#start\" + {}", interval(length.ms));

    format!(
        "select {columns}, {} as window_start, {} as window_end from (select {columns}, \
         \"#hop\", {start} as \"#start\" from unnest(range(0, {hops})) as \"#hops\"(\"#hop\") \
         cross join input) as \"#windows\" where {end} > {event} or ({event} is null and \
         \"#hop\" = 0)",
        edge("\"#start\""),
        edge(&end),
    )
}

/// Groups rows of one key that are less than the gap apart. A session starts at its first row and
/// ends one gap after its last. Each stage uses only plain columns in its window functions, so that
/// the planner keeps one partitioning per stage.
fn session(gap: Duration, event: &str, columns: &str, by: &[String], ty: &DataType) -> String {
    let keys = by.iter().map(|key| format!("{key}, ")).collect::<String>();
    let gap = interval(gap.ms);
    let at = cast_sql(event, ty);
    let part = format!("partition by {keys}\"#untimed\"");
    let ordered = format!("{part} order by \"#at\"");
    format!(
        "select {columns}, {} as window_start, {} as window_end from (select {columns}, \
         min(\"#at\") over ({part}, \"#session\") as \"#start\", max(\"#at\") over ({part}, \
         \"#session\") as \"#last\" from (select {columns}, \"#at\", \"#untimed\", \
         sum(\"#first\") over ({ordered} rows unbounded preceding) as \"#session\" from (select \
         {columns}, \"#at\", \"#untimed\", case when \"#at\" < \"#before\" + {gap} then 0 else 1 \
         end as \"#first\" from (select {columns}, \"#at\", \"#untimed\", lag(\"#at\") over \
         ({ordered}) as \"#before\" from (select {columns}, {at} as \"#at\", {event} is null as \
         \"#untimed\" from input) as \"#times\") as \"#lags\") as \"#firsts\") as \"#sessions\") \
         as \"#edges\"",
        cast_sql("\"#start\"", ty),
        cast_sql(&format!("\"#last\" + {gap}"), ty),
    )
}

fn zone(ty: &DataType) -> Option<String> {
    match ty {
        DataType::Timestamp { zone, .. } => zone.clone(),
        _ => None,
    }
}
