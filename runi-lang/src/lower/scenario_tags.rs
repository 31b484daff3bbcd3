//! Reads the tags of a scenario, and those above it.

use super::args::{TagNode, text};
use super::context::{LowerContext, child, children, tokens};
use super::contract::accept;
use super::scenario::alias;
use super::schedule::zone_argument;
use super::{implicit, legacy, sql, step};
use crate::ast::{
    AlertTag, ArgValue, GoldenTag, ModuleTag, QualityTag, ScenarioDef, SinkRoute, SinkTag,
    SourceTag, Spanned, StepUse, SyntheticTag, TagArgs, WindowTag,
};
use crate::syntax::SyntaxKind;
use crate::syntax::tags::TagPosition;
use crate::syntax::text::unquote;
use crate::workspace::herd::parse_cpu;
use rowan::{TextRange, TextSize};
use runi_model::contract::AcceptedChange;
use runi_model::diagnostics::nearest_word;
use runi_model::diagnostics::syntax as codes;
use runi_model::interval::IntervalUnit;
use runi_model::ir::{AlertEvent, ResourceRequest, RunPriority, ScenarioRetry, SyntheticNode};
use runi_model::scalar::Duration;
use runi_model::size::parse_bytes;
use runi_model::zone::Zone;

/// The contents of the tags above an item.
#[derive(Default)]
pub(super) struct TagsAbove {
    pub(super) module: ModuleTag,
    pub(super) herd: Option<Spanned<String>>,
    pub(super) labels: Vec<Spanned<String>>,
    pub(super) accepted: Vec<Spanned<AcceptedChange>>,
    module_range: Option<TextRange>,
}

/// Reads a tag above a scenario, or above a reusable step.
pub(super) fn tag_above(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
    above: &mut TagsAbove,
    is_scenario: bool,
) {
    match tag.name.as_str() {
        "module" => {
            if let Some(first) = above.module_range {
                cx.duplicate(tag.name_range, "`@module`", first);
                return;
            }

            above.module_range = Some(tag.name_range);
            let herd = legacy::herd_of_module(cx, tag, is_scenario);
            let known: &[&str] = if herd.is_some() {
                &["layer", "domain", "herd"]
            } else {
                &["layer", "domain"]
            };
            cx.check_args(tag, 0, known);

            above.module.layer = tag
                .args
                .named("layer")
                .and_then(|value| cx.choice(value, "layer", &["bronze", "silver", "gold"]));
            above.module.domain = tag.text("domain");
            if is_scenario && above.herd.is_none() {
                above.herd = herd;
            }
            if tag.args.items.is_empty() {
                cx.missing_argument(
                    tag,
                    "`layer=` or `domain=`",
                    "@module(layer=silver, domain=finance)",
                );
            }
        }
        "herd" if !is_scenario => {
            cx.misplaced(tag, "put it above a `Scenario:`; a step has no herd")
        }
        "herd" => {
            cx.check_args(tag, 1, &[]);
            match &above.herd {
                Some(first) => cx.duplicate(tag.name_range, "the herd", first.range),
                None => {
                    above.herd = cx
                        .required(tag, "a herd", "@herd(finance)")
                        .map(|value| text(&value))
                }
            }
        }
        "accept" => above
            .accepted
            .extend(accept(cx, tag).map(|accept| Spanned::new(accept, tag.range()))),
        _ if !tag.args.items.is_empty() => {
            // A label has no arguments, so another tag was meant.
            if let Some(near) = cx.unknown_tag(tag, &[TagPosition::Above]) {
                tag_above(cx, &tag.renamed(near), above, is_scenario);
            }
        }
        _ => match above.labels.iter().find(|label| label.value == tag.name) {
            Some(first) => cx.duplicate(tag.name_range, &format!("`@{}`", tag.name), first.range),
            None => above
                .labels
                .push(Spanned::new(tag.name.clone(), tag.name_range)),
        },
    }
}

pub(super) fn source(cx: &mut LowerContext<'_>, tag: &TagNode) -> SourceTag {
    let mut args = legacy::connector(cx, tag).unwrap_or_else(|| tag.args.clone());
    let dataset = implicit::take_dataset(&mut args);
    cx.check_repeated_args(&args);
    check_unnamed_args(cx, tag, &args);
    if let Some(route) = child(&tag.node, SyntaxKind::Route) {
        cx.unexpected(
            route.text_range(),
            "a source cannot have a condition",
            "filter the rows in a step: `@do keep where …`",
        );
    }
    SourceTag {
        name: alias(tag),
        dataset,
        args,
        releases: Vec::new(),
        damaged: cx.is_damaged(tag.range()),
        range: tag.range(),
    }
}

/// Reads a sink below the steps that `scenario` has so far.
pub(super) fn sink(cx: &mut LowerContext<'_>, tag: &TagNode, scenario: &ScenarioDef) -> SinkTag {
    let (mut args, condition) = legacy::sink(cx, tag).unwrap_or_else(|| (tag.args.clone(), None));
    implicit::name_sink(&mut args, tag, &scenario.name.value);
    cx.check_repeated_args(&args);
    check_unnamed_args(cx, tag, &args);

    if let Some(alias) = child(&tag.node, SyntaxKind::Alias) {
        cx.unexpected(
            alias.text_range(),
            "a sink cannot have an alias",
            "write its name in the parentheses: `@sink(orders)`",
        );
    }

    // `invalid` is the only value. A misspelled one is reported and then treated like it, so that
    // no leaks are reported for this sink.
    let is_quarantine = args.named("on").is_some();
    if let Some(on) = args.named("on") {
        cx.choice(on, "value for `on`", &["invalid"]);
    }

    let mut routes = children(&tag.node, SyntaxKind::Route);
    let mut route = condition.map_or(SinkRoute::All, SinkRoute::When);
    if let Some(node) = routes.next() {
        route = match child(&node, SyntaxKind::Body) {
            Some(body) => SinkRoute::When(sql::sql(&body)),
            None if tokens(&node).any(|token| token.text() == "otherwise") => SinkRoute::Otherwise,
            None => SinkRoute::All,
        };
        if is_quarantine {
            cx.unexpected(
                node.text_range(),
                "a sink with `on=invalid` cannot have a condition",
                "remove the condition; the sink receives every quarantined row",
            );
        }
    }
    if let Some(second) = routes.next() {
        cx.unexpected(
            second.text_range(),
            "a sink can have only one condition",
            "keep one `when`, or `otherwise`",
        );
    }

    if is_quarantine {
        route = SinkRoute::Invalid;
    }

    SinkTag {
        args,
        route,
        after: scenario.steps.len(),
        source: 0,
        damaged: cx.is_damaged(tag.range()),
        range: tag.range(),
    }
}

/// Reports arguments without a name. The connectors check the names later.
fn check_unnamed_args(cx: &mut LowerContext<'_>, tag: &TagNode, args: &TagArgs) {
    for value in args.positional() {
        let text = value.value.as_str();
        let named = text
            .split_once("==")
            .or_else(|| text.split_once(':'))
            .map(|(name, value)| (name.trim(), value.trim()));
        let diagnostic =
            match named.filter(|(name, _)| name.chars().all(|c| c.is_alphanumeric() || c == '_')) {
                Some((name, after)) => {
                    codes::unknown_argument(cx.span(value.range), &tag.name, text, None, &[])
                        .with_help(format!("write `{name}={after}`"))
                }
                None => codes::unknown_argument(
                    cx.span(value.range),
                    &tag.name,
                    text,
                    None,
                    &["type", "contract"],
                ),
            };
        cx.report(diagnostic);
    }
}

/// Reads a `@step(…)`. `None` when it has no name, which is reported.
pub(super) fn step_use(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<StepUse> {
    if let Some(route) = child(&tag.node, SyntaxKind::Route) {
        cx.unexpected(
            route.text_range(),
            "a step cannot have a condition here",
            "did you mean the tag `@when`?",
        );
    }

    let legacy = legacy::step_name(cx, tag);
    let mut args = tag.args.clone();
    cx.check_repeated_args(&args);
    if legacy.is_some() {
        args.items.remove(0);
    }

    for value in args.positional() {
        cx.report(codes::unknown_argument(
            cx.span(value.range),
            "step",
            value.value.as_str(),
            None,
            &["name", "domain", "from"],
        ));
    }

    let Some(full) = legacy.or_else(|| args.named("name").map(text)) else {
        let misspelled = args
            .items
            .iter()
            .filter_map(|arg| arg.name.as_ref())
            .find(|name| nearest_word(&name.value, ["name"]).is_some());
        match misspelled {
            Some(name) => cx.report(codes::unknown_argument(
                cx.span(name.range),
                "step",
                &name.value,
                Some("name"),
                &[],
            )),
            None => cx.missing_argument(tag, "`name=`", "@step(name=Name)"),
        }
        return None;
    };

    let (name, version) = split_version(cx, &full);
    let domain = args.named("domain").map(text);
    let from = args.named("from").map(text);
    args.items.retain(|arg| {
        arg.name
            .as_ref()
            .is_some_and(|name| !matches!(name.value.as_str(), "name" | "domain" | "from"))
    });
    args.items.shrink_to_fit();

    Some(StepUse {
        name,
        version,
        domain,
        from,
        alias: alias(tag),
        args,
        range: tag.range(),
        ..StepUse::default()
    })
}

/// Splits `Name@2`.
fn split_version(
    cx: &mut LowerContext<'_>,
    full: &Spanned<String>,
) -> (Spanned<String>, Option<Spanned<u32>>) {
    let Some((name, version)) = full.value.split_once('@') else {
        return (full.clone(), None);
    };
    // The range includes the quotes, the text does not.
    let is_quoted = TextSize::of(full.value.as_str()) < full.range.len();
    let start = full.range.start()
        + TextSize::new(u32::from(is_quoted))
        + TextSize::of(name)
        + TextSize::of('@');
    let version = step::version_number(cx, version, TextRange::at(start, TextSize::of(version)));
    (Spanned::new(name.to_owned(), full.range), version)
}

pub(super) fn quality(cx: &mut LowerContext<'_>, tag: &TagNode) -> QualityTag {
    cx.check_args(tag, 0, &["max_invalid", "min_rows", "of"]);
    let max_invalid = tag
        .args
        .named("max_invalid")
        .and_then(|value| cx.parsed(value, "percentage"));
    let min_rows = tag
        .args
        .named("min_rows")
        .and_then(|value| cx.number(value, "number of rows"));
    if tag.args.named("max_invalid").is_none() && tag.args.named("min_rows").is_none() {
        cx.missing_argument(
            tag,
            "`max_invalid=` or `min_rows=`",
            "@quality(max_invalid=1%)",
        );
    }
    QualityTag {
        max_invalid,
        min_rows,
        of: tag.text("of"),
        range: tag.range(),
    }
}

pub(super) fn alert(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<AlertTag> {
    const EXAMPLE: &str = "@alert(on=quality, to=\"alerts/finance\")";
    cx.check_args(tag, 0, &["on", "to"]);
    let on = cx.required_named(tag, "on", "`on=`", EXAMPLE)?;
    let event = cx.one_of(&on, "event", &AlertEvent::ALL, AlertEvent::as_str)?;
    let to = cx.required_named(tag, "to", "`to=`", EXAMPLE)?;
    Some(AlertTag {
        on: Spanned::new(event, on.range),
        to: text(&to),
        range: tag.range(),
    })
}

pub(super) fn window(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<WindowTag> {
    let tag = &TagNode {
        args: legacy::window(cx, tag),
        ..tag.clone()
    };
    cx.check_args(
        tag,
        1,
        &[
            "sliding",
            "every",
            "session",
            "on",
            "by",
            "watermark",
            "idle",
            "late",
            "lateness",
            "zone",
        ],
    );

    let duration = |cx: &mut LowerContext<'_>, name: &str| -> Option<Duration> {
        tag.args
            .named(name)
            .and_then(|value| cx.parsed(value, "duration"))
            .map(|duration| duration.value)
    };
    let sliding = duration(cx, "sliding");
    let every = duration(cx, "every");
    let session = duration(cx, "session");

    let length = tag.args.positional().next();
    let tumbling = length
        .and_then(|value| cx.parsed::<Duration>(value, "duration"))
        .map(|length| length.value);
    let kinds = [
        length.is_some(),
        tag.args.named("sliding").is_some(),
        tag.args.named("session").is_some(),
    ];
    let example = "@window(5m)`, `@window(sliding=10m, every=2m)` or `@window(session=15m)";

    if kinds.iter().filter(|kind| **kind).count() != 1 {
        cx.missing_argument(
            tag,
            "exactly one of a length, `sliding=` and `session=`",
            example,
        );
        return None;
    }
    if tag.args.named("sliding").is_some() != tag.args.named("every").is_some() {
        cx.missing_argument(
            tag,
            "`sliding=` and `every=` together",
            "@window(sliding=10m, every=2m)",
        );
        return None;
    }

    let by = tag.args.named("by").map(columns).unwrap_or_default();
    if let Some(first) = by.first().filter(|_| tag.args.named("session").is_none()) {
        cx.unexpected(
            first.range,
            "`by=` is only for session windows",
            "remove `by=`, and add the columns to the `group by`",
        );
    }

    let late = tag.args.named("late").and_then(|value| {
        cx.choice(
            value,
            "value for `late`",
            &["filter", "quarantine", "update"],
        )
    });
    let is_other = late
        .as_ref()
        .map_or(tag.args.named("late").is_none(), |late| {
            late.value != "update"
        });
    if let Some(lateness) = tag.args.named("lateness").filter(|_| is_other) {
        cx.unexpected(
            lateness.range,
            "`lateness=` is only for `late=update`",
            "write `late=update`, or use a longer `watermark=` instead",
        );
    }

    Some(WindowTag {
        length: tumbling.or(sliding),
        every,
        session,
        on: tag.text("on"),
        by,
        watermark: duration(cx, "watermark"),
        idle: duration(cx, "idle"),
        late,
        lateness: duration(cx, "lateness"),
        zone: zone_argument(cx, tag),
        range: tag.range(),
    })
}

pub(super) fn interval(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<IntervalUnit>> {
    cx.check_args(tag, 1, &["lookback", "zone"]);
    let value = cx.required(tag, "an interval", "@interval(day)")?;
    cx.one_of(&value, "interval", &IntervalUnit::ALL, IntervalUnit::as_str)
        .map(|unit| Spanned::new(unit, tag.range()))
}

/// The `zone=` of `@interval`.
pub(super) fn interval_zone(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<Zone>> {
    let zone = zone_argument(cx, tag)?;
    let unit = tag.args.positional().next();
    if unit.is_some_and(|unit| unit.value.as_str() == IntervalUnit::Hour.as_str()) {
        cx.unexpected(
            zone.range,
            "`zone=` is only for days and months",
            "remove `zone=`; hours are always in UTC",
        );
        return None;
    }
    Some(zone)
}

/// The `lookback=` of `@interval`.
pub(super) fn interval_lookback(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<u16> {
    // A cluster creates the runs of all these intervals in one transaction.
    const MAX_LOOKBACK: u16 = 366;

    let value = tag.text("lookback")?;
    let count = value.value.parse::<u16>().ok();
    let count = count.filter(|count| *count <= MAX_LOOKBACK);
    if count.is_none() {
        let help = format!("write a number of intervals, from 0 to {MAX_LOOKBACK}");
        cx.invalid(&value, "lookback", &help);
    }
    count
}

pub(super) fn retry(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<ScenarioRetry>> {
    cx.check_args(tag, 0, &["times", "backoff"]);
    let times = cx.required_named(tag, "times", "`times=`", "@retry(times=3, backoff=30s)")?;
    let times: Spanned<u32> = cx.number(&times, "number of attempts")?;
    let backoff = tag
        .args
        .named("backoff")
        .and_then(|value| cx.parsed(value, "duration"));
    Some(Spanned::new(
        ScenarioRetry {
            times: times.value,
            backoff: backoff.map_or(ScenarioRetry::BACKOFF, |backoff| backoff.value),
        },
        tag.range(),
    ))
}

pub(super) fn timeout(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<Duration>> {
    let value = cx.single(tag, "the maximum duration of a run", "@timeout(1h)")?;
    cx.parsed(&value, "duration")
        .map(|duration| Spanned::new(duration.value, tag.range()))
}

pub(super) fn resources(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
) -> Option<Spanned<ResourceRequest>> {
    const NAMES: [&str; 4] = ["cpu", "memory", "priority", "executors"];
    cx.check_args(tag, 0, &NAMES);
    if NAMES.iter().all(|name| tag.args.named(name).is_none()) {
        cx.missing_argument(
            tag,
            "`cpu=`, `memory=`, `priority=` or `executors=`",
            "@resources(cpu=2, memory=4GiB)",
        );
        return None;
    }

    let mut amount = |name: &str, what: &str, wanted: &str, parse: fn(&str) -> Option<u64>| {
        let value = tag.args.named(name)?;
        let parsed = parse(value.value.as_str()).filter(|amount| *amount > 0);
        if parsed.is_none() {
            cx.invalid(&text(value), what, wanted);
        }
        parsed
    };

    let cpu_milli = amount(
        "cpu",
        "number of cores",
        "write a number such as `2`, `0.5` or `500m`",
        parse_cpu,
    );
    let memory = amount(
        "memory",
        "amount of memory",
        "write a number with a unit, such as `4GiB`",
        parse_bytes,
    );

    let wanted = format!(
        "write a whole number from 1 to {}",
        ResourceRequest::MAX_EXECUTORS
    );
    let parse_executors = |text: &str| {
        text.parse()
            .ok()
            .filter(|count| *count <= ResourceRequest::MAX_EXECUTORS as u64)
    };
    let executors = amount("executors", "number of executors", &wanted, parse_executors)
        .map(|count| count as usize);

    let priority = tag.args.named("priority").map(|value| {
        let known = RunPriority::ALL
            .iter()
            .find(|(name, _)| *name == value.value.as_str());
        if known.is_none() {
            cx.invalid(&text(value), "priority", "write `low`, `normal` or `high`");
        }
        known.map_or_else(RunPriority::default, |(_, priority)| *priority)
    });

    Some(Spanned::new(
        ResourceRequest {
            cpu_milli,
            memory,
            priority: priority.unwrap_or_default(),
            executors,
        },
        tag.range(),
    ))
}

/// `column`, or `(column, column)`.
fn columns(value: &Spanned<ArgValue>) -> Vec<Spanned<String>> {
    let text = value.value.as_str();
    let inner = text
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'))
        .unwrap_or(text);
    inner
        .split(',')
        .map(|name| Spanned::new(unquote(name.trim()), value.range))
        .collect()
}

pub(super) fn synthetic(cx: &mut LowerContext<'_>, tag: &TagNode) -> SyntheticTag {
    cx.check_args(tag, 0, &["rows", "seed"]);
    let rows = tag.args.named("rows").and_then(|value| {
        let rows = value
            .value
            .as_str()
            .parse::<u64>()
            .ok()
            .filter(|rows| (1..=SyntheticNode::MAX_ROWS).contains(rows));
        if rows.is_none() {
            cx.invalid(
                &text(value),
                "number of rows",
                &format!("write a whole number from 1 to {}", SyntheticNode::MAX_ROWS),
            );
        }
        rows
    });

    let seed = tag
        .args
        .named("seed")
        .and_then(|value| cx.number::<u64>(value, "seed"));

    SyntheticTag {
        rows: rows.unwrap_or(SyntheticNode::DEFAULT_ROWS),
        seed: seed.map_or(0, |seed| seed.value),
        range: tag.range(),
    }
}

pub(super) fn golden(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<GoldenTag> {
    cx.check_repeated_args(&tag.args);
    for value in tag.args.positional() {
        cx.report(codes::unknown_argument(
            cx.span(value.range),
            "golden",
            value.value.as_str(),
            None,
            &["input", "output"],
        ));
    }
    let output = cx.required_named(
        tag,
        "output",
        "`output=`",
        "@golden(input=\"golden/in.csv\", output=\"golden/out.json\")",
    )?;
    Some(GoldenTag {
        input: tag.text("input"),
        output: text(&output),
        args: tag.args.clone(),
        range: tag.range(),
    })
}
