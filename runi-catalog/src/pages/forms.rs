//! The forms of the actions. A viewer only gets those that RBAC would accept, and a dashboard
//! without a cluster shows the equivalent command.

use super::parts::sentence;
use super::{PageContext, PageName, PauseState};
use crate::action::ActionForm;
use crate::intervals::IntervalRange;
use crate::status::DatasetRow;
use maud::{Markup, html};
use runi_api::v1::Run;
use runi_api::v1::run::State;
use runi_lang::workspace::Permission;

/// A backfill form covers all missing intervals if they are at most this far apart, and otherwise
/// the first gap. Loaded intervals in between are skipped as fresh.
const MAX_SUGGESTED_INTERVALS: u64 = 100;

/// Renders a form with hidden `fields`, which are those of [`ActionForm::parse`].
pub(super) fn form(back: PageName<'_>, fields: &[(&str, &str)], controls: &Markup) -> Markup {
    html! { form.action method="post" action=(ActionForm::PATH) {
        input type="hidden" name="back" value=(back.file());
        @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
        (controls)
    } }
}

fn checkbox(name: &str, label: &str, is_checked: bool) -> Markup {
    html! { label.option { input type="checkbox" name=(name) checked[is_checked]; (label) } }
}

/// The range that would repair a dataset. `None` if no interval needs it.
fn suggested_range(row: DatasetRow<'_>) -> Option<IntervalRange> {
    let missing = row.outcome.intervals.missing();
    let ranges = if missing.is_empty() {
        row.outcome.intervals.stale()
    } else {
        &missing
    };

    let first = *ranges.first()?;
    let all = IntervalRange {
        last: ranges.last()?.last,
        ..first
    };
    Some(if all.count() <= MAX_SUGGESTED_INTERVALS {
        all
    } else {
        first
    })
}

/// Renders what the viewer can do with the scenario that writes a dataset.
pub(super) fn of_dataset(
    site: &PageContext<'_>,
    row: DatasetRow<'_>,
    schedule: Option<&PauseState>,
) -> Markup {
    let (Some(writer), Some(scenario)) = (row.writer, row.scenario()) else {
        return html! {};
    };
    let range = suggested_range(row).filter(|_| site.shows_runs(&row));
    if !site.is_cluster() {
        return local_command(row, &writer.scenario, range);
    }

    let back = PageName::Dataset(&row.dataset.id);
    let fields = |action| {
        [
            ("action", action),
            ("workspace", row.catalog.workspace.as_str()),
            ("environment", row.catalog.environment.as_str()),
            ("scenario", writer.scenario.as_str()),
        ]
    };
    let has_downstream = !row.dataset.blocks.is_empty();
    let downstream =
        html! { @if has_downstream { (checkbox("downstream", "Include downstream", true)) } };

    let now = site
        .now
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    let start = match scenario.interval {
        Some(unit) => {
            let last_complete = unit.last_complete(now.as_secs().cast_signed(), scenario.zone);
            let range = range.unwrap_or(last_complete.into());
            html! {
                label.field { "From" input name="start" value=(range.first) size="13" required; }
                label.field { "To" input name="end" value=(range.last) size="13" required; }
                (downstream)
                (checkbox("force", "Reload fresh intervals", false))
                button.primary { "Backfill" }
            }
        }
        None if scenario.is_stream => html! { button { "Restart" } },
        None => html! { (downstream) button.primary { "Run now" } },
    };

    let pause = schedule.map(|state| match state {
        PauseState::Active => ("pause", "Pause"),
        PauseState::PausedBy(_) => ("resume", "Resume"),
    });
    html! {
        @if row.allows(site.allows, Permission::StartRuns) { (form(back, &fields("start"), &start)) }
        @if let Some((action, label)) = pause.filter(|_| row.allows(site.allows, Permission::PauseSchedules)) {
            (form(back, &fields(action), &html! { button { (label) @if !scenario.is_stream { " the schedule" } } }))
        }
    }
}

fn local_command(row: DatasetRow<'_>, scenario: &str, range: Option<IntervalRange>) -> Markup {
    if !row.status.is_root_cause() {
        return html! {};
    }

    let downstream = if row.dataset.blocks.is_empty() {
        ""
    } else {
        "+"
    };
    let range = range.map(|range| format!(" --start {} --end {}", range.first, range.last));
    let (range, environment) = (range.unwrap_or_default(), &row.catalog.environment);
    let command = format!("runi run {scenario}{downstream}{range} --env {environment}");
    html! { p { (sentence(&format!("To bring it up to date, run `{command}`."))) } }
}

/// Renders the form that cancels an active run, or retries one that has not succeeded. `interval` is
/// the one that it processed, or empty.
pub(super) fn of_run(site: &PageContext<'_>, run: &Run, interval: &str) -> Markup {
    // The cluster restarts streams by itself, and jobs need their original request.
    if !site.is_cluster() || run.following.is_some() || run.job().is_some() {
        return html! {};
    }

    let back = PageName::Run(&run.id);
    let allows = |permission| (site.allows)(permission, &run.herd, &run.environment);
    match run.state() {
        State::Waiting | State::Running
            if allows(Permission::CancelRuns) && run.cancelled_by.is_empty() =>
        {
            form(
                back,
                &[("action", "cancel"), ("id", &run.id)],
                &html! { button { "Cancel the run" } },
            )
        }
        State::Failed | State::Cancelled | State::Skipped if allows(Permission::StartRuns) => {
            let fields = [
                ("action", "start"),
                ("workspace", &run.workspace),
                ("environment", &run.environment),
                ("scenario", &run.scenario),
                ("start", interval),
                ("end", interval),
            ];
            let controls = html! { (checkbox("downstream", "Include downstream", true)) button.primary { "Retry" } };
            form(back, &fields, &controls)
        }
        _ => html! {},
    }
}
