//! The pages that only a cluster has.

use super::parts::{badge, count, sentence, table, text, with_query};
use super::{PageContext, PageName, Refresh};
use maud::{Markup, html};
use runi_api::v1::{Agent, Resources, Server, Status};

/// A herd and its current activity.
#[derive(Debug, Default)]
pub struct HerdRow {
    pub name: String,
    pub environment: String,
    pub doc: String,
    /// The members of each role.
    pub roles: Vec<(String, Vec<String>)>,
    /// The herd's quotas. 0 means unlimited.
    pub quotas: Resources,
    pub used: Resources,
    pub running: u64,
    pub waiting: u64,
}

/// Renders CPU and memory usage against their limits.
fn usage(used: Resources, limits: Resources) -> [Markup; 2] {
    let part = |used: u64, limit: u64, one: f64, unit: &str| {
        let amount = |amount: u64| (amount as f64 / one * 10.0).round() / 10.0;
        html! { (amount(used)) @if limit > 0 { " of " (amount(limit)) } (unit) }
    };
    [
        part(used.cpu_milli, limits.cpu_milli, 1e3, ""),
        part(used.memory, limits.memory, f64::from(1 << 30), " GiB"),
    ]
}

/// Renders the list of herds, with their roles and resource usage.
#[must_use]
pub fn herds(site: &PageContext<'_>, herds: &[HerdRow]) -> String {
    let row = |herd: &HerdRow| {
        let [cores, memory] = usage(herd.used, herd.quotas);
        [
            html! { a href=(with_query(&PageName::Datasets.file(), &[("herd", &herd.name)])) { (herd.name) } " in " (herd.environment) small { (herd.doc) } },
            html! { @for (role, members) in &herd.roles { div { b { (role) } ": " (members.join(", ")) } } },
            count(herd.running),
            count(herd.waiting),
            cores,
            memory,
        ]
    };
    let content = html! {
        @if herds.is_empty() { p { (sentence("You cannot `read:runs` in any herd, or no workspace is applied yet.")) } }
        @else { (table("Herds", ["Herd", "Roles", "#Running", "#Waiting", "#Cores", "#Memory"], herds.iter().map(row))) }
    };
    site.page(PageName::Herds, "Herds", Refresh::Slow, &content)
}

/// Renders the list of agents and servers.
#[must_use]
pub fn nodes(site: &PageContext<'_>, status: &Status) -> String {
    let server = |server: &Server| {
        let state = match server {
            Server {
                connected: false, ..
            } => ("failed", "Unreachable"),
            Server {
                disk_full: true, ..
            } => ("failed", "Disk is full"),
            Server { leader: true, .. } => ("good", "Leads"),
            _ => ("good", "Follows"),
        };
        [text(&server.name), badge(state), text(&server.address)]
    };

    let agent = |agent: &Agent| {
        let state = match agent {
            Agent {
                connected: false, ..
            } => ("failed", "Not connected"),
            Agent { drained: true, .. } => ("stale", "Drained"),
            _ => ("good", "Ready"),
        };
        let mut labels: Vec<String> = agent
            .labels
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        labels.sort();
        let [cores, memory] = usage(
            agent.used.unwrap_or_default(),
            agent.capacity.unwrap_or_default(),
        );
        [
            text(&agent.name),
            badge(state),
            text(labels.join(", ")),
            cores,
            memory,
        ]
    };

    let content = html! {
        h2 { "Run scenarios" }
        (table("Agents", ["Node", "State", "Labels", "#Cores", "#Memory"], status.agents.iter().map(agent)))
        h2 { "Store the state" }
        (table("Servers", ["Node", "State", "Address"], status.servers.iter().map(server)))
    };
    site.page(PageName::Nodes, "Nodes", Refresh::Slow, &content)
}
