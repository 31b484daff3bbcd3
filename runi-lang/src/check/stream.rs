//! Finds the sources and the window of a stream. `increments` traces them through the steps.

use super::column::find;
use super::scenario::ScenarioChecker;
use super::window::calendar_zone;
use crate::ast::WindowTag;
use runi_model::diagnostics::streams::not_in_stream;
use runi_model::ir::{
    EventTime, StreamSource, StreamSpec, StreamWindow, WindowKind, WindowUpdates,
};
use runi_model::scalar::Duration;
use runi_model::sql::{StreamColumnRole, StreamFlow, UnboundedReason};
use runi_model::zone::Zone;
use std::collections::BTreeMap;

/// What is known about a stream so far.
pub(crate) struct StreamFacts {
    pub(crate) stream: StreamSpec,
    /// One for each view. `None` after an error.
    pub(crate) flows: Vec<Option<StreamFlow>>,
}

impl StreamFacts {
    pub(super) fn kind(&self) -> Option<&WindowKind> {
        self.stream.window.as_ref().map(|window| &window.kind)
    }

    pub(super) fn flow(&self, view: usize) -> Option<&StreamFlow> {
        self.flows.get(view)?.as_ref()
    }

    /// Records the time range of a secondary stream that a join needs.
    pub(super) fn join(&mut self, name: &str, needed: EventTime) -> Result<(), UnboundedReason> {
        let Some(source) = self
            .stream
            .sources
            .iter_mut()
            .find(|source| source.name == name)
        else {
            return Ok(());
        };
        let time = source.time.get_or_insert_with(|| needed.clone());
        if time.column != needed.column {
            let why = format!(
                "`{name}` is joined by two different times, `{}` and `{}`",
                time.column, needed.column
            );
            return Err(UnboundedReason {
                why,
                help: "use the same column in both joins".to_owned(),
            });
        }
        (time.from, time.to) = (time.from.min(needed.from), time.to.max(needed.to));
        Ok(())
    }
}

pub(super) fn secondary_stream_error(name: &str) -> UnboundedReason {
    let why = format!(
        "`{name}` is a second stream, so it can only be joined with the rows of the window"
    );
    UnboundedReason {
        why,
        help: format!("name `{name}` in a `join` within a time, or give it a scenario of its own"),
    }
}

impl ScenarioChecker<'_, '_> {
    /// Finds the sources that are streams. Call it after the window was added.
    pub(super) fn begin_stream(&mut self) {
        if self.endpoints.iter().all(|endpoint| !endpoint.is_stream) {
            return;
        }
        self.ctx.is_stream.set(true);

        let written = self.scenario.window.as_ref();
        let on = written
            .and_then(|window| window.on.as_ref())
            .map_or("", |on| on.value.as_str());
        let windowed = self
            .views
            .iter()
            .zip(&self.endpoints)
            .find(|(view, _)| find(&view.cols, on).is_some());
        let windowed = windowed
            .filter(|(_, endpoint)| endpoint.is_stream)
            .map(|(view, _)| view);

        let window = written.zip(windowed).and_then(|(window, view)| {
            self.check_window(
                window,
                find(&view.cols, on).is_some_and(|col| col.column.nullable),
            );
            let zone = find(&view.cols, "window_start")
                .and_then(|start| calendar_zone(window, &start.column.ty));
            stream_window(window, &view.name, zone)
        });

        let (mut sources, mut flows) = (Vec::new(), Vec::new());
        for (view, endpoint) in self.views.iter().zip(&self.endpoints) {
            let has_window =
                window.is_some() && windowed.is_some_and(|windowed| windowed.name == view.name);
            let flow = match &window {
                _ if !endpoint.is_stream => StreamFlow::Table,
                None => StreamFlow::Stream(BTreeMap::new()),
                Some(window) if has_window => StreamFlow::Stream(roles(&window.kind, on)),
                Some(_) => StreamFlow::Partner,
            };
            flows.push(Some(flow).filter(|_| !view.is_broken));
            let time = has_window.then(|| EventTime {
                column: on.to_owned(),
                from: 0,
                to: 0,
            });
            sources.extend(endpoint.is_stream.then(|| StreamSource {
                name: view.name.clone(),
                time,
            }));
        }

        self.streaming = Some(StreamFacts {
            stream: StreamSpec { sources, window },
            flows,
        });
    }

    fn check_window(&self, window: &WindowTag, may_be_null: bool) {
        if let Some(late) = window
            .late
            .as_ref()
            .filter(|late| late.value == "update" && window.session.is_some())
        {
            let message =
                "a stream cannot update sessions, because a late row can move them or join them";
            let help = "write `late=quarantine` or `late=filter` without `lateness=`; a longer \
                 `watermark=` waits for more rows";
            self.ctx
                .emit(not_in_stream(self.ctx.span(late.range), message, help));
        }
        if let Some(on) = window.on.as_ref().filter(|_| may_be_null) {
            let message = format!(
                "the event time `{}` may be null, and the window of such rows would never be \
                 complete",
                on.value
            );
            self.ctx.emit(not_in_stream(
                self.ctx.span(on.range),
                message,
                format!("add `@required` to `{}` in the contract", on.value),
            ));
        }
    }
}

/// Builds the window specification. `None` if it has no length, which is reported elsewhere.
fn stream_window(window: &WindowTag, source: &str, zone: Option<Zone>) -> Option<StreamWindow> {
    let kind = match (window.session, window.length) {
        (Some(gap), _) => WindowKind::Session {
            gap,
            by: window.by.iter().map(|by| by.value.clone()).collect(),
        },
        (None, length) => WindowKind::Fixed {
            length: length?,
            every: window.every.or(length)?,
            zone,
        },
    };

    let updates = window.session.is_none()
        && window
            .late
            .as_ref()
            .is_some_and(|late| late.value == "update");

    Some(StreamWindow {
        node: format!("{source}#window"),
        kind,
        watermark: window.watermark.unwrap_or(Duration { ms: 0 }),
        idle: window.idle.unwrap_or(StreamWindow::IDLE),
        filters_late: window
            .late
            .as_ref()
            .is_some_and(|late| late.value == "filter"),
        updates: updates.then(|| WindowUpdates {
            lateness: window.lateness.unwrap_or(WindowUpdates::LATENESS),
            by_end: Vec::new(),
        }),
    })
}

fn roles(kind: &WindowKind, on: &str) -> BTreeMap<String, StreamColumnRole> {
    let by = if let WindowKind::Session { by, .. } = kind {
        by.as_slice()
    } else {
        &[]
    };
    let by = by
        .iter()
        .enumerate()
        .map(|(at, name)| (name.as_str(), StreamColumnRole::By(at)));
    let all = [
        (on, StreamColumnRole::Time),
        ("window_start", StreamColumnRole::Start),
        ("window_end", StreamColumnRole::End),
    ]
    .into_iter()
    .chain(by);
    all.map(|(name, role)| (name.to_owned(), role)).collect()
}
