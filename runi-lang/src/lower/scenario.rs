//! Reads scenarios.

use super::args::{self, TagNode};
use super::context::{LowerContext, child, children, doc, name, title, tokens};
use super::scenario_tags::{self as read, TagsAbove};
use super::sql::{inside_quotes, titled_sql};
use super::{action, examples, implicit, materialize, step};
use crate::ast::{
    DoBlock, Narration, NarrationWord, ScenarioDef, Spanned, StepAction, StepUse, ThenCheck,
};
use crate::syntax::tags::{TagPosition, belongs_to_a_step, positions_of};
use crate::syntax::{SyntaxKind, SyntaxNode, SyntaxToken};
use rowan::{TextRange, TextSize};
use runi_model::diagnostics::syntax as codes;

/// The item above a tag. Tags such as `@when` belong to a step above them.
enum PreviousItem {
    Source,
    Step,
    /// It could not be read, which was reported. The tags below may belong to it.
    Broken,
    Other,
}

/// Reads a scenario; `None` when it has no name.
pub(super) fn scenario(cx: &mut LowerContext<'_>, item: &SyntaxNode) -> Option<ScenarioDef> {
    let name = title(item)?;
    let keyword = tokens(item)
        .find(|token| token.kind() == SyntaxKind::ScenarioKw)?
        .text_range()
        .start();
    let is_above = |node: &SyntaxNode| node.text_range().start() < keyword;

    let mut above = TagsAbove::default();
    for tag in children(item, SyntaxKind::Tag)
        .take_while(is_above)
        .filter_map(|node| args::tag(&node))
    {
        read::tag_above(cx, &tag, &mut above, true);
    }

    let mut scenario = ScenarioDef {
        name,
        range: item.text_range(),
        doc: doc(item),
        module: above.module,
        herd: above.herd,
        labels: above.labels,
        accepted: above.accepted,
        examples: examples::examples(cx, item),
        ..ScenarioDef::default()
    };

    let mut omits_step = implicit::omits_step(item);
    let mut previous = PreviousItem::Other;
    for node in item.children() {
        match node.kind() {
            SyntaxKind::Tag if is_above(&node) => {}
            SyntaxKind::Tag => {
                let Some(tag) = args::tag(&node) else {
                    continue;
                };
                if omits_step && let Some(step) = implicit::step(&tag, &scenario) {
                    if !matches!(previous, PreviousItem::Broken) {
                        scenario.steps.push(step);
                        previous = PreviousItem::Step;
                    }
                    omits_step = false;
                }
                tag_below(cx, &tag, &mut scenario, &mut previous);
            }
            SyntaxKind::Narration => narration(cx, &mut scenario, &node),
            SyntaxKind::Error => {
                if matches!(previous, PreviousItem::Step)
                    && let Some(step) = scenario
                        .steps
                        .last_mut()
                        .filter(|step| step.body.is_empty() && step.args.items.is_empty())
                {
                    // It was meant as the body of the step, so the step is not a use of a reusable
                    // one.
                    step.body.actions.push(DoBlock {
                        title: None,
                        action: StepAction::Broken,
                        range: node.text_range(),
                    });
                }
                previous = PreviousItem::Broken;
            }
            _ => {}
        }
    }

    scenario.damaged |= cx.is_damaged(item.text_range());
    for step in &mut scenario.steps {
        action::check_body(cx, &mut step.body);
        materialize::apply_contract(cx, step);
        step.body.when.shrink_to_fit();
        step.body.actions.shrink_to_fit();
    }
    if scenario.sources.is_empty() && !scenario.damaged {
        scenario.sources = implicit::sources(&scenario.steps);
    }
    if scenario.interval.is_some() {
        for sink in &mut scenario.sinks {
            implicit::append_to_quarantine(sink);
        }
    }
    scenario.parts = materialize::cut(cx, &scenario);

    // Models stay in memory, and a vector with one item has room for four.
    scenario.sources.shrink_to_fit();
    scenario.steps.shrink_to_fit();
    scenario.sinks.shrink_to_fit();
    Some(scenario)
}

fn tag_below(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
    scenario: &mut ScenarioDef,
    previous: &mut PreviousItem,
) {
    let Some(positions) = positions_of(&tag.name) else {
        match cx.unknown_tag(tag, &[TagPosition::Scenario, TagPosition::Step]) {
            // Reading it as the tag that was meant avoids errors that only follow from the typo.
            Some(near) => tag_below(cx, &tag.renamed(near), scenario, previous),
            None => {
                scenario.damaged = true;
                *previous = PreviousItem::Broken;
            }
        }
        return;
    };

    let is_below_step = matches!(previous, PreviousItem::Step | PreviousItem::Broken);
    if belongs_to_a_step(&tag.name, &tag.node, is_below_step) {
        match (previous, scenario.steps.last_mut()) {
            (PreviousItem::Step, Some(step)) => tag_of_step(cx, tag, step),
            (PreviousItem::Broken, _) => {}
            (PreviousItem::Source, _) if tag.name == "release" => {
                let release = step::release(cx, tag);
                scenario
                    .sources
                    .last_mut()
                    .into_iter()
                    .for_each(|source| source.releases.extend(release.clone()));
            }
            _ => cx.misplaced(tag, "put it directly below a `@step(…)`"),
        }
        return;
    }

    *previous = PreviousItem::Other;
    match tag.name.as_str() {
        "source" => {
            scenario.sources.push(read::source(cx, tag));
            *previous = PreviousItem::Source;
        }
        "step" => match read::step_use(cx, tag) {
            Some(step) => {
                scenario.steps.push(step);
                *previous = PreviousItem::Step;
            }
            None => {
                scenario.damaged = true;
                *previous = PreviousItem::Broken;
            }
        },
        "sink" => {
            let sink = read::sink(cx, tag, scenario);
            scenario.sinks.push(sink);
        }
        "quality" => scenario.quality.push(read::quality(cx, tag)),
        "assert" => {
            cx.check_args(tag, 0, &[]);
            scenario.asserts.extend(titled_sql(tag));
        }
        "alert" => scenario.alerts.extend(read::alert(cx, tag)),
        "window" => match &scenario.window {
            Some(first) => cx.duplicate(tag.name_range, "`@window`", first.range),
            None => scenario.window = read::window(cx, tag),
        },
        "interval" => {
            once(cx, tag, &mut scenario.interval, read::interval);
            scenario.interval_zone = read::interval_zone(cx, tag);
            scenario.lookback = read::interval_lookback(cx, tag).unwrap_or_default();
        }
        "schedule" => once(cx, tag, &mut scenario.schedule, super::schedule::schedule),
        "retry" => once(cx, tag, &mut scenario.retry, read::retry),
        "timeout" => once(cx, tag, &mut scenario.timeout, read::timeout),
        "resources" => once(cx, tag, &mut scenario.resources, read::resources),
        "synthetic" => match &scenario.synthetic {
            Some(first) => cx.duplicate(tag.name_range, "`@synthetic`", first.range),
            None => scenario.synthetic = Some(read::synthetic(cx, tag)),
        },
        "golden" => scenario.goldens.extend(read::golden(cx, tag)),
        _ if positions.contains(&TagPosition::Above) => cx.misplaced(
            tag,
            "put it above the `Scenario:` or `Step:` that it describes",
        ),
        _ => cx.misplaced(tag, "move it to a contract"),
    }
}

/// Reads a tag that may appear once into `value`, or reports that it is there already.
fn once<T>(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
    value: &mut Option<Spanned<T>>,
    read: fn(&mut LowerContext<'_>, &TagNode) -> Option<Spanned<T>>,
) {
    match value {
        Some(first) => cx.duplicate(tag.name_range, &format!("`@{}`", tag.name), first.range),
        None => *value = read(cx, tag),
    }
}

fn tag_of_step(cx: &mut LowerContext<'_>, tag: &TagNode, step: &mut StepUse) {
    if step::body_tag(cx, tag, &mut step.body, &mut step.on_fail) {
        return;
    }
    match tag.name.as_str() {
        "release" => step.releases.extend(step::release(cx, tag)),
        "min_group" => once(cx, tag, &mut step.min_group, step::min_group),
        "materialize" => once(cx, tag, &mut step.materialize, materialize::arguments),
        "resources" if tag.args.named("priority").is_some() => {
            cx.misplaced(
                tag,
                "only a whole run has a priority; write `@resources(priority=…)` \
                 above the first step",
            );
        }
        "resources" if tag.args.named("executors").is_some() => {
            cx.misplaced(
                tag,
                "executors work on the whole scenario; write `@resources(executors=…)` \
                 above the first step",
            );
        }
        "resources" => once(cx, tag, &mut step.resources, read::resources),
        _ => once(cx, tag, &mut step.contract, step::contract_name),
    }
}

fn narration(cx: &mut LowerContext<'_>, scenario: &mut ScenarioDef, node: &SyntaxNode) {
    let parts: Vec<SyntaxToken> = tokens(node).collect();
    let Some((first, rest)) = parts.split_first() else {
        return;
    };

    let word = match first.text() {
        "When" => NarrationWord::When,
        "Then" => NarrationWord::Then,
        "And" => NarrationWord::And,
        "But" => NarrationWord::But,
        _ => NarrationWord::Given,
    };
    let kind = match word {
        NarrationWord::And | NarrationWord::But => scenario
            .narration
            .last()
            .map_or(NarrationWord::Given, |line| line.kind),
        _ => word,
    };

    let mut check = None;
    if kind == NarrationWord::Then {
        report_lone_backticks(cx, rest);
        check = split_check(rest);
    }

    let (text, spans) = match &check {
        Some((before, check)) => (check.title.clone(), *before),
        None => (concat(rest).trim().to_owned(), rest),
    };
    let names = spans
        .iter()
        .filter(|token| token.kind() == SyntaxKind::CodeSpan)
        .map(inside_quotes);
    let names = names
        .filter(|sql| !sql.text.is_empty())
        .map(|sql| Spanned::new(sql.text, sql.range))
        .collect();

    scenario.narration.push(Narration {
        word,
        kind,
        text,
        names,
        checked: check.is_some(),
        range: node.text_range(),
    });
    scenario.checks.extend(check.map(|(_, check)| check));
}

fn concat(parts: &[SyntaxToken]) -> String {
    parts.iter().map(SyntaxToken::text).collect()
}

/// Reports backticks that do not enclose a code span, because the line may lose its check.
fn report_lone_backticks(cx: &mut LowerContext<'_>, parts: &[SyntaxToken]) {
    for prose in parts
        .iter()
        .filter(|token| token.kind() == SyntaxKind::Prose)
    {
        if let Some((before, _)) = prose.text().split_once('`') {
            let range = TextRange::at(
                prose.text_range().start() + TextSize::of(before),
                TextSize::of('`'),
            );
            cx.report(codes::lone_backtick(cx.span(range)));
        }
    }
}

/// Splits the check from a line that ends with a colon and a code span. A full stop or a comment
/// may follow.
fn split_check(parts: &[SyntaxToken]) -> Option<(&[SyntaxToken], ThenCheck)> {
    let parts = match parts {
        [parts @ .., tail] if ends_line(tail.text()) => parts,
        _ => parts,
    };
    let [before @ .., span] = parts else {
        return None;
    };
    let follows_colon = before.last().is_some_and(|prose| {
        prose.kind() == SyntaxKind::Prose && prose.text().trim_end().ends_with(':')
    });
    if span.kind() != SyntaxKind::CodeSpan || !follows_colon {
        return None;
    }
    let sql = inside_quotes(span);
    let title = concat(before)
        .trim()
        .trim_end_matches(':')
        .trim_end()
        .to_owned();
    (!sql.text.is_empty()).then_some((before, ThenCheck { title, sql }))
}

/// Whether the text after a check is only `.`, `;` or a comment.
fn ends_line(tail: &str) -> bool {
    let rest = tail.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, '.' | ';'));
    rest.is_empty() || rest.starts_with('#')
}

/// The name after `as`.
pub(super) fn alias(tag: &TagNode) -> Option<Spanned<String>> {
    name(&child(&tag.node, SyntaxKind::Alias)?)
}
