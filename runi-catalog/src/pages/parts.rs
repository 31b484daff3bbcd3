//! HTML components shared by several pages.

use super::PageContext;
use chrono::{DateTime, SecondsFormat};
use maud::{Markup, html};
use prost_types::Timestamp;
use runi_api::v1::run::State;
use runi_model::text::{age, number};
use std::time::{SystemTime, UNIX_EPOCH};

/// Renders a message, with backtick-quoted names as `<code>`.
pub(super) fn sentence(text: &str) -> Markup {
    // A quoted title can itself contain backticks, which makes the pairing ambiguous.
    if text
        .split('`')
        .skip(1)
        .step_by(2)
        .any(|name| name.starts_with(' ') || name.ends_with(' '))
    {
        return html! { (text.replace('`', "")) };
    }
    html! { @for (at, part) in text.split('`').enumerate() { @if at % 2 == 0 { (part) } @else { code { (part) } } } }
}

/// Renders a timestamp such as `2026-01-05 06:00:12 UTC`.
pub(super) fn time(at: SystemTime) -> Markup {
    let seconds = at
        .duration_since(UNIX_EPOCH)
        .ok()
        .and_then(|since| i64::try_from(since.as_secs()).ok());
    let Some(at) = seconds.and_then(|seconds| DateTime::from_timestamp(seconds, 0)) else {
        return html! {};
    };
    html! { time datetime=(at.to_rfc3339_opts(SecondsFormat::Secs, true)) { (at.format("%Y-%m-%d %H:%M:%S UTC")) } }
}

pub(super) fn timestamp(at: Option<Timestamp>) -> Markup {
    at.and_then(|at| at.try_into().ok())
        .map(time)
        .unwrap_or_default()
}

/// Renders a relative time such as `5m ago`. Static files get the absolute time, because they are
/// read later.
pub(super) fn ago(site: &PageContext<'_>, at: SystemTime) -> Markup {
    if !site.is_served() {
        return time(at);
    }
    html! { (age(site.now.duration_since(at).unwrap_or_default().as_secs())) " ago" }
}

/// Renders a status badge. It has a label, so that color is not the only signal.
pub(super) fn badge((class, label): (&str, &str)) -> Markup {
    html! { span.badge.(class) { (label) } }
}

/// The CSS class and the label of a run's state.
pub(super) fn state_names(state: State) -> (&'static str, &'static str) {
    match state {
        State::Succeeded => ("good", "Succeeded"),
        State::Failed => ("failed", "Failed"),
        State::Skipped => ("upstream", "Skipped"),
        State::Cancelled => ("empty", "Cancelled"),
        State::Running => ("input", "Running"),
        State::Waiting | State::Unspecified => ("empty", "Waiting"),
    }
}

pub(super) fn state(state: State) -> Markup {
    badge(state_names(state))
}

/// Renders preformatted text that scrolls. It can have the focus, so that a keyboard can scroll it.
pub(super) fn listing(label: &str, content: &Markup) -> Markup {
    html! { pre.listing tabindex="0" role="group" aria-label=(label) { code { (content) } } }
}

/// Explains the colors of a drawing, given as CSS classes with their labels.
pub(super) fn legend<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Markup {
    html! { ul.legend aria-label="Legend" { @for (class, label) in entries { li.(class) { (label) } } } }
}

/// Renders a table. A leading `#` marks a numeric column. On small screens, each row becomes a
/// labeled list.
pub(super) fn table<const N: usize>(
    caption: &str,
    header: [&str; N],
    rows: impl IntoIterator<Item = [Markup; N]>,
) -> Markup {
    let columns = header.map(|name| {
        name.strip_prefix('#')
            .map_or((name, None), |name| (name, Some("number")))
    });
    // Browsers drop table semantics when CSS changes the display mode, unless roles are explicit.
    html! { table role="table" aria-label=(caption) {
        thead { tr role="row" { @for (name, class) in columns { th role="columnheader" scope="col" class=[class] { (name) } } } }
        tbody { @for row in rows { tr role="row" {
            @for ((name, class), cell) in columns.iter().zip(row) { td role="cell" class=[*class] data-label=(name) { (cell) } }
        } } }
    } }
}

pub(super) fn text(text: impl AsRef<str>) -> Markup {
    html! { (text.as_ref()) }
}

pub(super) fn count(count: u64) -> Markup {
    text(number(count))
}

/// Renders a description list, omitting empty values.
pub(super) fn facts<'a>(facts: impl IntoIterator<Item = (&'a str, Markup)>) -> Markup {
    html! { dl { @for (term, value) in facts { @if !value.0.is_empty() { div { dt { (term) } dd { (value) } } } } } }
}

/// A link to a page with a query. Empty values are omitted.
pub(super) fn with_query(file: &str, parameters: &[(&str, &str)]) -> String {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    match query
        .extend_pairs(parameters.iter().filter(|(_, value)| !value.is_empty()))
        .finish()
    {
        query if query.is_empty() => file.to_owned(),
        query => format!("{file}?{query}"),
    }
}
