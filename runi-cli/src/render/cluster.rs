//! Renders a cluster's runs, scenarios, schedules and datasets.

use super::run::undelivered_alert;
use super::text::{bytes, duration, number, plural, table};
use crate::shell::{Shell, StatusTone};
use runi_api::v1::BrokenConsumer;
use runi_api::v1::action::Kind;
use runi_api::v1::run::State;
use runi_api::v1::{
    Dataset, DatasetDetails, Demand, Following, Plan, Run, RunSummary, Scenario, Schedule,
    SliceUsage, Usage,
};
use runi_catalog::IntervalRange;
use runi_model::record::RunRecord;
use std::time::{Duration, SystemTime};

/// The state of a run in lower case, such as `running`.
pub(crate) fn state(run: &Run) -> String {
    run.state().as_str_name().to_lowercase()
}

/// How long ago something happened, such as `5m`.
fn age(time: Option<prost_types::Timestamp>) -> String {
    let time = time.and_then(|time| SystemTime::try_from(time).ok());
    runi_model::text::age(
        time.and_then(|time| time.elapsed().ok())
            .unwrap_or(Duration::ZERO)
            .as_secs(),
    )
}

/// The scenario of a run, and its interval or its job.
fn title(run: &Run) -> String {
    format!("{} {}{}", run.scenario, run.interval, run.job().label())
        .trim_end()
        .to_owned()
}

/// Why a run is in its state, unless this is obvious.
fn reason(run: &Run) -> String {
    let reason = match run.state() {
        State::Running if let Some(following) = &run.following => progress(following),
        State::Running if !run.executors.is_empty() => run.reason.clone(),
        // A job can succeed even though rows remain.
        State::Succeeded if run.job().is_some() => run.reason.clone(),
        State::Succeeded | State::Running => String::new(),
        _ => run.reason.lines().next().unwrap_or_default().to_owned(),
    };
    match serde_json::from_str(&run.record)
        .ok()
        .and_then(|record| undelivered_alert(&record))
    {
        Some(lost) if reason.is_empty() => lost.to_owned(),
        Some(lost) => format!("{reason}; {lost}"),
        None => reason,
    }
}

/// Summarizes a stream's backlog and its last failure.
fn progress(following: &Following) -> String {
    let mut text = match following.backlog.filter(|_| following.reported.is_some()) {
        Some(backlog) => {
            let watermark = backlog
                .watermark
                .map(|watermark| format!(", watermark {}", time(Some(watermark))))
                .unwrap_or_default();
            format!(
                "lag {}, {} held, {} late{watermark}",
                number(backlog.lag),
                number(backlog.held),
                number(backlog.late)
            )
        }
        None => "starting the stream".to_owned(),
    };

    if following.failures > 0 {
        let error = following.last_error.lines().next().unwrap_or_default();
        text = format!(
            "{text}; it has failed {} ago: {error}",
            age(following.last_failed)
        );
    }
    text
}

pub(crate) fn scenarios(scenarios: &[Scenario]) -> String {
    let row = |scenario: &Scenario| {
        let (state, since, reason) = match &scenario.last_run {
            Some(run) if run.ended.is_some() && !scenario.paused_by.is_empty() => (
                "paused".to_owned(),
                age(run.ended),
                format!("paused by {}", scenario.paused_by),
            ),
            Some(run) if scenario.restart.is_some() => (
                state(run),
                age(run.ended),
                format!(
                    "starts again at {}: {}",
                    time(scenario.restart),
                    reason(run)
                ),
            ),
            Some(run) => (
                state(run),
                age(run.ended.or(run.started).or(run.created)),
                reason(run),
            ),
            None => ("-".to_owned(), "-".to_owned(), String::new()),
        };
        let missing = scenario
            .missing_intervals
            .iter()
            .filter_map(IntervalRange::from_api);
        let reason = match IntervalRange::describe(&missing.collect::<Vec<_>>()) {
            missing if missing.is_empty() => reason,
            missing if reason.is_empty() => format!("missing: {missing}"),
            missing => format!("missing: {missing}; {reason}"),
        };

        vec![
            scenario.workspace.clone(),
            scenario.environment.clone(),
            scenario.name.clone(),
            scenario.herd.clone(),
            state,
            since,
            reason,
        ]
    };

    let rows: Vec<Vec<String>> = scenarios.iter().map(row).collect();
    table(
        &[
            "workspace",
            "env",
            "scenario",
            "herd",
            "state",
            "since",
            "why",
        ],
        &[],
        &rows,
    )
}

pub(crate) fn schedules(schedules: &[Schedule]) -> String {
    let row = |schedule: &Schedule| {
        let Schedule {
            workspace,
            environment,
            scenario,
            rule,
            next,
            last,
            paused_by,
            late_seconds,
            reason,
            ..
        } = schedule.clone();
        let or_dash = |text: String| {
            if text.is_empty() {
                "-".to_owned()
            } else {
                text
            }
        };
        let late = if late_seconds == 0 {
            String::new()
        } else {
            runi_model::text::age(late_seconds)
        };
        let (next, why) = match paused_by.is_empty() {
            true => (
                time(next),
                reason.lines().next().unwrap_or_default().to_owned(),
            ),
            false => (String::new(), format!("paused by {paused_by}")),
        };
        vec![
            workspace,
            environment,
            scenario,
            rule,
            or_dash(time(last)),
            or_dash(next),
            or_dash(late),
            why,
        ]
    };

    let rows: Vec<Vec<String>> = schedules.iter().map(row).collect();
    table(
        &[
            "workspace",
            "env",
            "scenario",
            "schedule",
            "last",
            "next",
            "late",
            "why",
        ],
        &[],
        &rows,
    )
}

pub(crate) fn datasets(datasets: &[Dataset]) -> String {
    let row = |dataset: &Dataset| {
        let Dataset {
            herd,
            environment,
            scenario,
            location,
            contract,
            contract_version,
            last_success,
            status,
            ..
        } = dataset.clone();
        let contract = if contract.is_empty() {
            "-".to_owned()
        } else {
            format!("{contract} {contract_version}")
                .trim_end()
                .to_owned()
        };
        let last = last_success.map(|last| {
            [
                age(last.time),
                last.rows.to_string(),
                last.quarantined.to_string(),
            ]
        });
        [herd, environment, location, contract, scenario]
            .into_iter()
            .chain(last.unwrap_or_else(|| ["-"; 3].map(str::to_owned)))
            .chain(
                status
                    .into_iter()
                    .flat_map(|it| [it.health, it.reason.replace('\n', " ")]),
            )
            .collect()
    };

    let rows: Vec<Vec<String>> = datasets.iter().map(row).collect();
    table(
        &[
            "herd",
            "env",
            "location",
            "contract",
            "scenario",
            "age",
            "rows",
            "quarantined",
            "health",
            "why",
        ],
        &[false, false, false, false, false, false, true, true],
        &rows,
    )
}

/// Renders a dataset's columns, versions, annotations and runs as tables.
pub(crate) fn dataset(details: &DatasetDetails, runs: &[RunSummary]) -> String {
    let columns = details.columns.iter().map(|column| {
        vec![
            column.name.clone(),
            column.r#type.clone(),
            column.mask.clone(),
        ]
    });

    let versions = details.versions.iter().map(|one| {
        vec![
            one.contract.clone(),
            one.version.clone(),
            time(one.applied),
            one.by.clone(),
        ]
    });

    let notes = details.annotations.iter().map(|one| {
        vec![
            one.name.clone(),
            one.text.clone(),
            time(one.changed),
            one.changed_by.clone(),
        ]
    });

    let runs = runs.iter().map(|run| {
        let failed: Vec<&str> = run
            .checks
            .iter()
            .filter(|check| !check.holds)
            .map(|check| check.title.as_str())
            .collect();
        let state = format!(
            "{} {}",
            run.state().as_str_name().to_lowercase(),
            run.job().label()
        )
        .trim_end()
        .to_owned();
        vec![
            run.id.clone(),
            time(run.time),
            state,
            run.rows_read.to_string(),
            run.rows_quarantined.to_string(),
            failed.join("; "),
        ]
    });

    let parts: [(&[&str], Vec<Vec<String>>); 4] = [
        (&["column", "type", "mask"], columns.collect()),
        (
            &["contract", "version", "applied", "by"],
            versions.collect(),
        ),
        (&["annotation", "text", "changed", "by"], notes.collect()),
        (
            &[
                "run",
                "time",
                "state",
                "read",
                "quarantined",
                "failed checks",
            ],
            runs.collect(),
        ),
    ];

    let tables = parts
        .iter()
        .filter(|(_, rows)| !rows.is_empty())
        .map(|(header, rows)| table(header, &[], rows));
    let tables: Vec<String> = std::iter::once(datasets(details.dataset.as_slice()))
        .chain(tables)
        .collect();
    tables
        .iter()
        .map(|table| table.trim_end())
        .collect::<Vec<_>>()
        .join("\n\n")
}

pub(crate) fn runs(runs: &[Run]) -> String {
    let row = |run: &Run| {
        vec![
            run.id.clone(),
            title(run),
            state(run),
            run.agent.clone(),
            age(run.created),
            reason(run),
        ]
    };
    let rows: Vec<Vec<String>> = runs.iter().map(row).collect();
    table(
        &["run", "scenario", "state", "agent", "age", "why"],
        &[],
        &rows,
    )
}

/// The actions of a plan, the overrides and the approvals that it needs, one in each line.
pub(crate) fn plan(plan: &Plan) -> String {
    let line = |action: &runi_api::v1::Action| {
        let (color, sign, note) = match action.kind() {
            Kind::Add => (32, '+', "new"),
            Kind::Change => (33, '~', "changed"),
            Kind::Reschedule => (33, '~', "new schedule, does not run"),
            Kind::Remove => (31, '-', "not declared any more"),
            Kind::Release => (33, '~', "new artifact, nothing runs"),
            Kind::Heal => (35, '!', "no run of this version has succeeded"),
            Kind::Run | Kind::Unspecified => (36, '>', "downstream of a scenario that reruns"),
        };
        match action.scenario.as_str() {
            "" => format!(
                "\x1b[{color}m{sign}\x1b[0m herd {}  ({note})\n",
                action.herd
            ),
            scenario => format!(
                "\x1b[{color}m{sign}\x1b[0m {scenario}  ({note}, herd `{}`)\n",
                action.herd
            ),
        }
    };

    let overrides = plan
        .overrides
        .iter()
        .map(|one| format!("\x1b[34m*\x1b[0m {one}  (set by `{}`)\n", one.by));
    let demand = |demand: &Demand| {
        format!(
            "\x1b[33m?\x1b[0m herd `{}` requires {}\n",
            demand.herd,
            plural(demand.required.into(), "approval")
        )
    };

    let broken = |consumer: &BrokenConsumer| {
        format!(
            "\x1b[31mx\x1b[0m breaks `{}` of `{}` in `{}`  (herd `{}` reads `{}`: {})\n",
            consumer.scenario,
            consumer.workspace,
            consumer.environment,
            consumer.herd,
            consumer.dataset,
            consumer.reason
        )
    };

    plan.actions
        .iter()
        .map(line)
        .chain(plan.broken_consumers.iter().map(broken))
        .chain(overrides)
        .chain(plan.demands.iter().map(demand))
        .collect()
}

/// Summarizes an attempt's resource usage. `None` if it was not measured.
pub(crate) fn usage(usage: &Usage) -> Option<String> {
    let sum = |amount: fn(&SliceUsage) -> u64| {
        usage.slices.iter().map(amount).reduce(u64::saturating_add)
    };
    let mut parts = vec![format!(
        "{} of CPU time",
        duration(sum(|slice| slice.cpu_ms)?)
    )];
    parts.extend(
        sum(|slice| slice.peak_memory)
            .filter(|peak| *peak > 0)
            .map(|peak| format!("up to {} of memory", bytes(peak))),
    );
    parts.extend(
        sum(|slice| slice.throttled_ms)
            .filter(|time| *time > 0)
            .map(|time| format!("throttled for {}", duration(time))),
    );

    Some(format!(
        "attempt {} took {}: {}",
        usage.attempt,
        duration(usage.duration_ms),
        parts.join(", ")
    ))
}

/// Formats a timestamp with second precision.
pub(crate) fn time(time: Option<prost_types::Timestamp>) -> String {
    time.map_or_else(String::new, |time| {
        prost_types::Timestamp { nanos: 0, ..time }.to_string()
    })
}

/// Prints how a run has ended, or why it waits.
pub(crate) fn print_state(run: &Run, shell: &Shell) {
    let (tone, word) = match run.state() {
        State::Succeeded => (StatusTone::Good, "Succeeded"),
        State::Cancelled => (StatusTone::Warn, "Cancelled"),
        State::Skipped => (StatusTone::Warn, "Skipped"),
        State::Waiting => (StatusTone::Note, "Waiting"),
        State::Running if run.following.is_some() => (StatusTone::Good, "Following"),
        _ => (StatusTone::Bad, "Failed"),
    };
    let reason = reason(run);
    let reason = if reason.is_empty() {
        reason
    } else {
        format!(": {reason}")
    };
    let agent = if run.agent.is_empty() {
        String::new()
    } else {
        format!(" on `{}`", run.agent)
    };
    shell.status(tone, word, &format!("`{}`{agent}{reason}", title(run)));

    let record = serde_json::from_str::<RunRecord>(&run.record).ok();
    if let Some(error) = record.and_then(|record| record.error)
        && run.state() == State::Failed
    {
        shell.help(&format!("run `runi explain {}` for details", error.code));
    }
}
