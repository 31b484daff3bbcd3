//! The changes that await approval, with the differences from what is deployed.

use super::forms::form;
use super::parts::{facts, listing, sentence, text, timestamp};
use super::{Hosting, PageContext, PageName, Refresh};
use crate::catalog::Catalog;
use maud::{Markup, html};
use runi_api::v1::Proposal;
use runi_lang::workspace::Permission;
use runi_model::text::{number, plural};
use similar::{ChangeTag, TextDiff};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The number of scenarios whose differences are shown for each plan.
const MAX_DIFFS: usize = 50;
/// After this time, a diff is no longer minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(20);

/// A proposal, with the catalogs before and after it.
#[derive(Debug)]
pub struct PendingPlan {
    pub proposal: Proposal,
    /// `None` for the first deployment.
    pub deployed: Option<Arc<Catalog>>,
    /// `None` for an override, and if the artifact cannot be read.
    pub proposed: Option<Arc<Catalog>>,
}

/// Renders the pending plans.
#[must_use]
pub fn plans(site: &PageContext<'_>, plans: &[PendingPlan]) -> String {
    let content = html! {
        @if plans.is_empty() {
            p { (sentence("No change awaits approval. A herd requires approvals with `approvals` in its file.")) }
        }
        @for plan in plans { (pending(site, plan)) }
    };
    site.page(PageName::Plans, "Pending plans", Refresh::Slow, &content)
}

fn pending(site: &PageContext<'_>, plan: &PendingPlan) -> Markup {
    let proposal = &plan.proposal;
    html! {
        h2 { (proposal.workspace) " in " (proposal.environment) }
        p { "It applies " (sentence(&proposal.title)) "." }
        (facts([
            ("Requested by", text(&proposal.by)),
            ("Requested", timestamp(proposal.created)),
            ("Approvals", html! { @for demand in &proposal.demands { div {
                (demand.herd) ": " (number(demand.approved_by.len() as u64)) " of " (demand.required)
                @if !demand.approved_by.is_empty() { " (" (demand.approved_by.join(", ")) ")" }
            } } }),
        ]))
        ul { @for change in &proposal.changes { li { b { (change.herd) } ": " (sentence(&change.text)) } } }
        (differences(site, plan))
        (approval(site, proposal))
    }
}

fn approval(site: &PageContext<'_>, proposal: &Proposal) -> Markup {
    let Hosting::Cluster { account } = site.hosting else {
        return html! {};
    };
    let mut demands = proposal.demands.iter();
    let may_approve =
        demands.any(|it| (site.allows)(Permission::ApprovePlans, &it.herd, &proposal.environment));
    if !may_approve || proposal.by == account {
        return html! {};
    }

    let mut approvers = proposal.demands.iter().flat_map(|it| &it.approved_by);
    let (action, button) = match approvers.any(|name| name == account) {
        true => ("withdraw", html! { button { "Withdraw my approval" } }),
        false => ("approve", html! { button.primary { "Approve" } }),
    };
    form(
        PageName::Plans,
        &[("action", action), ("id", &proposal.id)],
        &button,
    )
}

/// Compares the scenarios, with their contracts, of the herds whose catalog the viewer may read.
fn differences(site: &PageContext<'_>, plan: &PendingPlan) -> Markup {
    let Some(proposed) = plan.proposed.as_deref() else {
        return html! {};
    };
    let deployed = plan.deployed.as_deref();

    let definition = |catalog: Option<&Catalog>, name: &String| {
        let scenario = catalog?.scenarios.get(name)?;
        (site.allows)(
            Permission::ReadCatalog,
            &scenario.herd,
            &proposed.environment,
        )
        .then(|| (scenario.definition(), scenario.redacted_lines))
    };
    let compare = |name: &String| {
        let (before, after) = (definition(deployed, name), definition(Some(proposed), name));
        if before == after {
            return None;
        }

        let both = before.as_ref().zip(after.as_ref());
        let has_hidden_change = both.is_some_and(|(before, after)| before.1 != after.1);
        let [before, after] = [before, after].map(|it| it.map(|it| it.0).unwrap_or_default());
        Some((name.clone(), before, after, has_hidden_change))
    };

    let catalogs = deployed.into_iter().chain([proposed]);
    let names: BTreeSet<&String> = catalogs.flat_map(|it| it.scenarios.keys()).collect();
    let changed: Vec<_> = names.into_iter().filter_map(compare).collect();

    html! {
        @for (name, before, after, has_hidden_change) in changed.iter().take(MAX_DIFFS) {
            h3 { (name) }
            @if *has_hidden_change {
                p.verdict.warning { "A line with a redacted URL has changed. Review it in the repository." }
            }
            @if before != after { (listing(&format!("Changes to {name}"), &unified_diff(before, after))) }
        }
        @if changed.len() > MAX_DIFFS {
            p { (sentence(&format!("{} more have changed. `runi diff` shows all of them.", plural((changed.len() - MAX_DIFFS) as u64, "scenario")))) }
        }
    }
}

fn unified_diff(before: &str, after: &str) -> Markup {
    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(before, after);
    html! { @for (at, hunk) in diff.grouped_ops(3).iter().enumerate() {
        @if at > 0 { "…\n" }
        @for change in hunk.iter().flat_map(|op| diff.iter_changes(op)) { @match change.tag() {
            ChangeTag::Equal => { "  " (change.value()) }
            ChangeTag::Delete => del.failed { "- " (change.value()) },
            ChangeTag::Insert => ins.good { "+ " (change.value()) },
        } }
    } }
}
