//! Reads `@schedule`, and the time zones of other tags.

use super::args::{TagNode, text};
use super::context::LowerContext;
use crate::ast::Spanned;
use chrono_tz::{TZ_VARIANTS, Tz};
use runi_model::diagnostics::cluster as codes;
use runi_model::scalar::Duration;
use runi_model::schedule::{CronTimes, OverlapPolicy, Schedule, ScheduleTrigger};
use runi_model::zone::Zone;

/// The start of 2026. A pattern has no year, so any day would do; the clock must not decide whether
/// a file compiles.
const ANY_DAY: i64 = 1_767_225_600;

pub(super) fn schedule(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<Schedule>> {
    cx.check_args(tag, 1, &["zone", "after", "catch_up", "overlap", "late"]);
    let trigger = match (tag.args.positional().next(), tag.args.named("after")) {
        (Some(pattern), None) => cron(cx, text(pattern), tag.text("zone")),
        (None, Some(after)) => {
            for (name, value) in ["zone", "overlap"]
                .into_iter()
                .filter_map(|name| Some((name, tag.args.named(name)?)))
            {
                cx.unexpected(
                    value.range,
                    &format!("`{name}=` is only for a cron pattern"),
                    &format!("remove `{name}=`"),
                );
            }
            cx.choice(after, "value for `after`", &["inputs"])
                .map(|_| ScheduleTrigger::Inputs)
        }
        _ => {
            let example =
                "@schedule(\"0 6 * * *\", zone=Europe/Paris)` or `@schedule(after=inputs)";
            cx.missing_argument(tag, "either a cron pattern or `after=inputs`", example);
            None
        }
    };

    let mut duration = |name: &str, default: Duration| {
        tag.args
            .named(name)
            .and_then(|value| cx.parsed(value, "duration"))
            .map_or(default, |duration| duration.value)
    };
    let catch_up = duration("catch_up", Schedule::CATCH_UP);
    let late = duration("late", Schedule::LATE);
    let overlap = tag.args.named("overlap").and_then(|value| {
        cx.one_of(
            value,
            "value for `overlap`",
            &OverlapPolicy::ALL,
            OverlapPolicy::as_str,
        )
    });

    Some(Spanned::new(
        Schedule {
            trigger: trigger?,
            catch_up,
            overlap: overlap.unwrap_or(OverlapPolicy::Wait),
            late,
        },
        tag.range(),
    ))
}

fn cron(
    cx: &mut LowerContext<'_>,
    pattern: Spanned<String>,
    zone: Option<Spanned<String>>,
) -> Option<ScheduleTrigger> {
    let zone = zone.map_or(Some(Tz::UTC), |name| {
        let known = name.value.parse().ok();
        if known.is_none() {
            report_unknown_zone(cx, &name);
        }
        known
    });

    let span = cx.span(pattern.range);
    // More spaces are not a change.
    let normal = pattern
        .value
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");

    match CronTimes::new(&normal, zone.unwrap_or(Tz::UTC)) {
        Err(reason) => cx.report(codes::bad_cron(span, &reason.to_string())),
        Ok(times) if times.after(ANY_DAY).is_none() => cx.report(codes::never_due(span, &normal)),
        Ok(_) => {
            return Some(ScheduleTrigger::Cron {
                pattern: normal,
                zone: zone?.name().to_owned(),
            });
        }
    }
    None
}

/// The `zone=` of `@interval` or `@window`.
pub(super) fn zone_argument(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<Zone>> {
    let name = tag.text("zone")?;
    let Ok(zone) = name.value.parse::<Zone>() else {
        report_unknown_zone(cx, &name);
        return None;
    };
    Some(Spanned::new(zone, name.range))
}

fn report_unknown_zone(cx: &mut LowerContext<'_>, name: &Spanned<String>) {
    let names: Vec<String> = TZ_VARIANTS
        .iter()
        .map(|zone| zone.name().to_owned())
        .collect();
    cx.report(codes::unknown_zone(
        cx.span(name.range),
        &name.value,
        &names,
    ));
}
