//! What the catalog shows of a scenario: its group, its intervals and its code.

use crate::catalog::Catalog;
use crate::summary::without_credentials;
use runi_lang::syntax::{self, FileKind, SyntaxKind, SyntaxNode};
use runi_model::interval::IntervalUnit;
use runi_model::ir::{
    ContractBinding, NodeKind, Pipeline, RowRoute, SinkNode, SourceOrigin, is_interval_template,
};
use runi_model::zone::Zone;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

#[derive(Debug)]
pub struct CatalogScenario {
    pub herd: String,
    pub origin: SourceOrigin,
    /// Its `layer`, or else the folder or the name of its feature file.
    pub group: String,
    pub interval: Option<IntervalUnit>,
    pub zone: Zone,
    pub is_stream: bool,
    /// Whether its intervals accumulate in tables. A retention job may delete the others.
    pub keeps_intervals: bool,
    /// Its source text, without the credentials in URLs. Empty until [`Catalog::load_code`].
    pub code: String,
    /// The digest of the lines that `code` has redacted. It must not be shown, because a secret could
    /// be guessed from it.
    pub(crate) redacted_lines: blake3::Hash,
    /// The SQL of the reusable `select` steps that it uses, by `Name@version`.
    pub reused_sql: BTreeMap<String, String>,
    /// The contracts of its sources, steps and sinks, by name.
    pub contracts: BTreeMap<String, Arc<ContractBinding>>,
}

impl CatalogScenario {
    pub(crate) fn new(pipeline: &Pipeline, workspace: &str) -> Self {
        let reused_sql = pipeline.nodes.iter().filter_map(|node| match &node.kind {
            NodeKind::Query(query) => Some((query.uses.clone()?, query.sql.clone())),
            _ => None,
        });

        let of_sources = pipeline.sources().map(|(_, source)| &source.contract);
        let of_steps = pipeline.nodes.iter().map(|node| &node.contract);
        let of_sinks = pipeline.sinks.iter().map(|sink| &sink.contract);
        let contracts = of_sources.chain(of_steps).chain(of_sinks).flatten();

        let is_shared_table = |sink: &SinkNode| {
            sink.location.format.is_table() && !is_interval_template(&sink.location.path)
        };
        let mut outputs = pipeline
            .sinks
            .iter()
            .filter(|it| it.route != RowRoute::Invalid);

        let layer = pipeline.layer.clone();
        Self {
            herd: pipeline.herd_in(workspace),
            origin: pipeline.origin.clone(),
            group: layer.unwrap_or_else(|| folder(&pipeline.origin.path)),
            interval: pipeline.interval,
            zone: pipeline.zone(),
            is_stream: pipeline.stream.is_some(),
            keeps_intervals: outputs.all(is_shared_table),
            code: String::new(),
            redacted_lines: blake3::hash(b""),
            reused_sql: reused_sql.collect(),
            contracts: contracts
                .map(|binding| (binding.contract.name.clone(), Arc::clone(binding)))
                .collect(),
        }
    }

    /// The scenario with the steps and contracts that it uses, for comparing two versions.
    pub(crate) fn definition(&self) -> String {
        let steps = self.reused_sql.iter();
        let steps = steps.map(|(name, sql)| format!("Step: {name}\n  @do {sql}"));
        let contracts = self.contracts.values().map(|binding| {
            let text = syntax::write::contract(&binding.contract);
            text.unwrap_or_else(|_| format!("Contract: {}", binding.id()))
        });

        let parts = std::iter::once(self.code.clone())
            .chain(steps)
            .chain(contracts);
        parts
            .map(|part| format!("{}\n\n", part.trim_end()))
            .collect()
    }
}

/// `marts/finance` for `features/marts/finance/a.dsl`, and `orders` for `features/orders.dsl`.
fn folder(path: &str) -> String {
    let path = path.split_once('/').map_or(path, |(_, rest)| rest);
    match path.rsplit_once('/') {
        Some((folder, _)) => folder.to_owned(),
        None => Path::new(path).with_extension("").display().to_string(),
    }
}

/// The text of a scenario in which alerts only have the host of their URL. Its path can be a token.
fn without_webhooks(scenario: &SyntaxNode) -> String {
    let mut text = scenario.text().to_string();
    let tags = scenario
        .descendants()
        .filter(|it| it.kind() == SyntaxKind::Tag);

    for tag in tags.map(|tag| tag.text().to_string()) {
        if !tag.trim_start().starts_with("@alert") {
            continue;
        }
        for url in tag.split(|c: char| c == '"' || c.is_whitespace()) {
            if let Some((scheme, rest)) = url.split_once("://")
                && let Some((host, _)) = rest.split_once('/')
            {
                text = text.replace(url, &format!("{scheme}://{host}/***"));
            }
        }
    }
    text
}

fn digest_of_redacted(original: &str, redacted: &str) -> blake3::Hash {
    let shown: BTreeSet<&str> = redacted.lines().collect();
    let hidden = original.trim().lines().filter(|line| !shown.contains(line));
    blake3::hash(hidden.collect::<Vec<_>>().join("\n").as_bytes())
}

impl Catalog {
    /// Sets [`CatalogScenario::code`]. `read` returns the text of a feature file.
    ///
    /// A file can have scenarios of several herds, so each one gets only its own part.
    pub fn load_code(&mut self, read: impl Fn(&str) -> Option<String>) {
        let mut by_file: BTreeMap<String, Vec<&mut CatalogScenario>> = BTreeMap::new();
        for scenario in self.scenarios.values_mut() {
            let path = scenario.origin.path.clone();
            by_file.entry(path).or_default().push(scenario);
        }

        for (path, scenarios) in by_file {
            let text = read(&path).unwrap_or_default();
            let tree = syntax::parse(&text, FileKind::Feature).syntax();
            let nodes: BTreeMap<u32, _> = tree
                .descendants()
                .filter(|node| node.kind() == SyntaxKind::Scenario)
                .map(|node| (node.text_range().start().into(), node))
                .collect();

            for scenario in scenarios {
                if let Some((_, node)) = nodes.range(..=scenario.origin.offset).next_back() {
                    scenario.code = without_credentials(without_webhooks(node).trim());
                    scenario.redacted_lines = digest_of_redacted(&node.to_string(), &scenario.code);
                }
            }
        }
    }
}
