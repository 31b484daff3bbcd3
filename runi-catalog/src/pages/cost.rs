//! The monthly cost page.

use super::parts::{sentence, table, text, with_query};
use super::{PageContext, PageName, Refresh};
use crate::summary::sum;
use chrono::NaiveDate;
use maud::{Markup, html};
use runi_api::v1::{Budget, CostLine, CostReport};
use runi_model::text::{bytes, number};
use std::collections::BTreeMap;

/// The maximum number of scenarios or datasets shown.
const LINES: usize = 100;

/// Renders the cost page. `report` is grouped by scenario, or by dataset if `by_dataset` is set.
#[must_use]
pub fn cost(site: &PageContext<'_>, report: &CostReport, by_dataset: bool) -> String {
    let money = |amount: f64| {
        if report.currency.is_empty() {
            String::new()
        } else {
            format!("{amount:.2} {}", report.currency)
        }
    };
    let row = |name: Markup, lines: &[&CostLine]| {
        let total =
            |amount: fn(&CostLine) -> f64| lines.iter().fold(0.0, |sum, line| sum + amount(line));
        let rounded = |amount: f64| {
            text(if amount < 100.0 {
                format!("{amount:.1}")
            } else {
                number(amount.round() as u64)
            })
        };
        [
            name,
            text(money(total(|line| line.cost))),
            rounded(total(|line| line.cpu_seconds)),
            rounded(total(|line| line.memory_gb_seconds)),
            text(bytes(sum(lines.iter().map(|line| line.bytes_read)))),
            text(bytes(sum(lines.iter().map(|line| line.bytes_written)))),
        ]
    };
    let header = |name| {
        [
            name,
            "#Cost",
            "#CPU seconds",
            "#GB-seconds",
            "#Read",
            "#Written",
        ]
    };

    let mut herds: BTreeMap<&String, Vec<&CostLine>> = BTreeMap::new();
    report
        .lines
        .iter()
        .for_each(|line| herds.entry(&line.herd).or_default().push(line));

    let mut largest: Vec<&CostLine> = report.lines.iter().collect();
    largest.sort_by(|one, other| {
        other
            .cost
            .total_cmp(&one.cost)
            .then(other.cpu_seconds.total_cmp(&one.cpu_seconds))
    });
    let largest = largest.into_iter().take(LINES).map(|line| {
        let name = if line.dataset.is_empty() {
            &line.scenario
        } else {
            &line.dataset
        };
        row(
            html! { (name) small { (line.herd) " · " (line.environment) } },
            &[line],
        )
    });

    let budget = |budget| budget_row(budget, money);

    let link = |to: &str, by_dataset: bool| {
        with_query(
            &PageName::Cost.file(),
            &[("to", to), ("by", if by_dataset { "dataset" } else { "" })],
        )
    };
    let before = report
        .from
        .parse::<NaiveDate>()
        .ok()
        .and_then(|first| first.pred_opt());
    let kind = if by_dataset { "Dataset" } else { "Scenario" };

    let content = html! {
        p {
            "From " (report.from) " to " (report.to) ". "
            @if let Some(before) = before.filter(|_| !report.lines.is_empty()) { a href=(link(&before.to_string(), by_dataset)) { "The month before" } }
        }
        @if report.currency.is_empty() { p { (sentence("The cluster has no prices yet. An administrator \
             sets them with `runi cluster cost set-prices`.")) } }
        @if report.lines.is_empty() { p { (sentence("Your herds have used nothing in this period, or \
             you cannot `read:cost`.")) } } @else {
            (table("Herds", header("Herd"), herds.iter().map(|(herd, lines)| row(text(herd), lines))))
            h2 { "The most expensive " (kind.to_lowercase()) "s" }
            p { a href=(link(&report.to, !by_dataset)) { "Show " @if by_dataset { "scenarios" } @else { "datasets" } " instead" } }
            (table(&format!("{kind}s"), header(kind), largest))
        }
        @if !report.budgets.is_empty() {
            h2 { "Budgets of the current month" }
            (table("Budgets", ["Herd", "State", "#Spent", "#Warns at", "#Stops at"], report.budgets.iter().map(budget)))
        }
    };
    site.page(PageName::Cost, "Cost", Refresh::Never, &content)
}

fn budget_row(budget: &Budget, money: impl Fn(f64) -> String) -> [Markup; 5] {
    let is_reached = |limit: f64| limit > 0.0 && budget.spent >= limit;
    let state = html! {
        @if is_reached(budget.stop) { span.badge.failed { "No run starts" } }
        @else if is_reached(budget.warn) { span.badge.warning { "Warning" } }
        @else { span.badge.good { "Within its budget" } }
    };
    let limit = |limit: f64| {
        text(if limit > 0.0 {
            money(limit)
        } else {
            String::new()
        })
    };
    [
        text(format!("{} in {}", budget.herd, budget.environment)),
        state,
        text(money(budget.spent)),
        limit(budget.warn),
        limit(budget.stop),
    ]
}
