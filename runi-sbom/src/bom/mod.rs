//! The software bill of materials (SBOM): the engine with its crates and connectors, plugins,
//! contracts, and the datasets that scenarios read and write.

pub(crate) mod cyclonedx;
pub(crate) mod spdx;

use crate::oci::Descriptor;
use runi_lang::workspace::Workspace;
use runi_lang::workspace::plugin::InstalledPlugin;
use runi_model::contract::{Classification, Contract, ContractOwner};
use runi_model::ir::{
    ContractBinding, DataLocation, NodeKind, PLUGIN, Pipeline, Plugin, PluginProgram, RowRoute,
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// One line per crate: name, version, licence and SHA-256 checksum, with tabs between them.
const CRATES: &str = include_str!(concat!(env!("OUT_DIR"), "/crates.tsv"));

#[derive(Debug, Serialize)]
pub(crate) struct SbomInventory {
    pub workspace: SbomComponent,
    /// In RFC 3339.
    pub created: String,
    /// Everything except the workspace, in a deterministic order.
    pub components: Vec<SbomComponent>,
    /// The IDs of each component's dependencies or upstream datasets.
    pub dependencies: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize)]
pub(crate) enum ComponentKind {
    #[default]
    Workspace,
    /// Runi itself.
    Engine,
    Crate,
    /// The part of the engine that handles a format or a storage system.
    Connector,
    /// A package that the workspace depends on.
    Package,
    Plugin,
    Contract,
    Dataset,
}

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct SbomComponent {
    /// Unique in the inventory.
    pub id: String,
    pub kind: ComponentKind,
    pub name: String,
    pub version: String,
    pub description: String,
    /// An SPDX expression; empty if it is not known.
    pub license: String,
    /// In hex digits; empty if it is not known.
    pub sha256: String,
    pub owner: Option<ContractOwner>,
    pub classification: Option<Classification>,
    /// The sensitive fields and what they are, such as `email: pii(email)`.
    pub sensitive: Vec<String>,
    pub properties: Vec<(&'static str, String)>,
}

impl SbomComponent {
    fn new(kind: ComponentKind, id: String, name: impl Into<String>) -> Self {
        Self {
            id,
            kind,
            name: name.into(),
            ..Self::default()
        }
    }

    /// A crate's [package URL](https://github.com/package-url/purl-spec), which vulnerability
    /// databases use.
    pub(crate) fn purl(&self) -> Option<String> {
        (self.kind == ComponentKind::Crate).then(|| {
            format!(
                "pkg:cargo/{}@{}",
                self.name,
                self.version.replace('+', "%2B")
            )
        })
    }

    /// Copies a contract's governance metadata. With several contracts, the first owner and the
    /// highest classification win.
    fn described_by(&mut self, contract: &Contract) {
        self.owner = self.owner.take().or_else(|| contract.owner.clone());
        self.classification = self.classification.max(contract.classification);
        let fields = contract.sensitive_fields();
        for field in contract
            .fields
            .iter()
            .filter(|field| fields.contains(&field.name))
        {
            let categories =
                Vec::from_iter(field.pii_categories().cloned().collect::<BTreeSet<_>>());
            let category = match categories.as_slice() {
                [] => "sensitive".to_owned(),
                all => format!("pii({})", all.join(", ")),
            };
            let entry = format!("{}: {category}", field.name);
            if !self.sensitive.contains(&entry) {
                self.sensitive.push(entry);
            }
        }
    }
}

const ENGINE: &str = "runi";

impl SbomInventory {
    /// Builds the inventory of a workspace. `plans` holds the compiled scenarios of each
    /// environment.
    pub(crate) fn of(
        workspace: &Workspace,
        plans: &BTreeMap<String, Vec<Pipeline>>,
        created: &str,
    ) -> Self {
        let manifest = workspace.manifest();
        let mut root = SbomComponent::new(
            ComponentKind::Workspace,
            "workspace".to_owned(),
            &manifest.name,
        );
        root.version = manifest
            .version
            .map(|version| version.to_string())
            .unwrap_or_default();

        let releases = workspace.scenarios().flat_map(|(_, facts)| {
            facts
                .releases
                .iter()
                .map(move |released| (facts, &released.release))
        });
        root.properties = releases
            .map(|(facts, release)| {
                let until = release
                    .until
                    .map_or_else(String::new, |until| format!(" until {until}"));
                (
                    "runi:release",
                    format!(
                        "{}: {} by {}{until}, because {}",
                        facts.slug, release.field, release.by, release.because
                    ),
                )
            })
            .collect();

        let mut inventory = Self {
            workspace: root,
            created: created.to_owned(),
            components: Vec::new(),
            dependencies: BTreeMap::new(),
        };
        inventory.add_engine();

        for package in workspace.locked_packages() {
            let mut found = SbomComponent::new(
                ComponentKind::Package,
                format!("package:{}", package.name),
                &package.name,
            );
            found.version = package
                .version
                .clone()
                .unwrap_or_else(|| package.revision.clone());
            found.license = package.license.as_deref().map(license).unwrap_or_default();
            found.properties = vec![
                ("runi:source", package.source.clone()),
                ("runi:revision", package.revision.clone()),
            ];
            inventory.depends("workspace", &found.id);
            inventory.components.push(found);
        }

        workspace
            .environment()
            .plugins
            .iter()
            .for_each(|plugin| inventory.add_plugin(plugin));
        for entry in workspace.contracts() {
            inventory.add_contract(&entry.binding, &entry.path);
        }

        let declared: BTreeSet<String> = workspace
            .contracts()
            .iter()
            .map(|entry| entry.binding.contract.name.clone())
            .collect();
        let mut datasets = BTreeMap::new();
        for pipeline in plans.values().flatten() {
            inventory.add_datasets(pipeline, &declared, &mut datasets);
        }
        inventory.components.extend(datasets.into_values());
        inventory
    }

    fn depends(&mut self, id: &str, on: &str) {
        if id != on {
            self.dependencies
                .entry(id.to_owned())
                .or_default()
                .insert(on.to_owned());
        }
    }

    fn add_engine(&mut self) {
        let mut engine = SbomComponent::new(ComponentKind::Engine, ENGINE.to_owned(), ENGINE);
        engine.version = env!("CARGO_PKG_VERSION").to_owned();
        engine.license = env!("CARGO_PKG_LICENSE").to_owned();
        self.components.push(engine);
        self.depends("workspace", ENGINE);
        for line in CRATES.lines() {
            let [name, version, license_text, sha256] = line.split('\t').collect::<Vec<_>>()[..]
            else {
                continue;
            };
            let mut found = SbomComponent::new(
                ComponentKind::Crate,
                format!("crate:{name}@{version}"),
                name,
            );
            found.version = version.to_owned();
            found.license = license(license_text);
            found.sha256 = sha256.to_owned();
            self.depends(ENGINE, &found.id);
            self.components.push(found);
        }
    }

    fn add_plugin(&mut self, installed: &InstalledPlugin) {
        let plugin = &installed.plugin;
        let mut found = SbomComponent::new(ComponentKind::Plugin, plugin_id(plugin), &plugin.name);
        found.version = installed.version.clone().unwrap_or_default();
        found.license = installed
            .license
            .as_deref()
            .map(license)
            .unwrap_or_default();

        let program = match &plugin.program {
            PluginProgram::Component(file) => {
                found.sha256 = plugin
                    .files
                    .0
                    .get(file)
                    .map(|bytes| Descriptor::of("", bytes).digest.hex().to_owned())
                    .unwrap_or_default();
                ("runi:component", file.clone())
            }
            PluginProgram::Command(command) => ("runi:command", command.join(" ")),
        };
        found.properties = vec![
            ("runi:directory", installed.path.clone()),
            ("runi:hash", plugin.digest.clone()),
            program,
        ];
        found
            .properties
            .extend(plugin.hosts.iter().map(|host| ("runi:host", host.clone())));

        self.depends(
            &installed.package().map_or_else(
                || "workspace".to_owned(),
                |package| format!("package:{package}"),
            ),
            &found.id,
        );
        self.components.push(found);
    }

    fn add_connectors(&mut self, dataset: &str, location: &DataLocation) {
        for name in [location.format.name(), location.scheme().unwrap_or("file")]
            .into_iter()
            .filter(|name| *name != PLUGIN)
        {
            let id = format!("connector:{name}");
            self.depends(dataset, &id);
            if !self.dependencies.contains_key(&id) {
                self.depends(&id, ENGINE);
                self.depends("workspace", &id);
                let mut found = SbomComponent::new(
                    ComponentKind::Connector,
                    id,
                    format!("runi-connector-{name}"),
                );
                found.version = env!("CARGO_PKG_VERSION").to_owned();
                found.license = env!("CARGO_PKG_LICENSE").to_owned();
                self.components.push(found);
            }
        }
    }

    fn add_contract(&mut self, ContractBinding { contract, hash }: &ContractBinding, path: &str) {
        let mut found = SbomComponent::new(
            ComponentKind::Contract,
            contract_id(&contract.name),
            &contract.name,
        );
        found.version = contract
            .version
            .map(|version| version.to_string())
            .unwrap_or_default();
        found.description.clone_from(&contract.doc);
        found.described_by(contract);
        found.properties = vec![("runi:file", path.to_owned()), ("runi:hash", hash.clone())];
        let package = path
            .strip_prefix("packages/")
            .and_then(|path| path.split('/').next());
        let user = package.map_or_else(
            || "workspace".to_owned(),
            |package| format!("package:{package}"),
        );
        self.depends(&user, &found.id);
        self.components.push(found);
    }

    fn add_datasets(
        &mut self,
        pipeline: &Pipeline,
        declared: &BTreeSet<String>,
        datasets: &mut BTreeMap<String, SbomComponent>,
    ) {
        let mut add = |inventory: &mut Self, location: &DataLocation, contracts: &[&Contract]| {
            let id = format!("dataset:{}", location.path);
            let found = datasets.entry(id.clone()).or_insert_with(|| {
                let mut found =
                    SbomComponent::new(ComponentKind::Dataset, id.clone(), &location.path);
                found.properties =
                    vec![("runi:format", location.format.record_format().to_string())];
                found
            });
            let environment = ("runi:environment", pipeline.environment.clone());
            if !found.properties.contains(&environment) {
                found.properties.push(environment);
            }
            inventory.add_connectors(&id, location);
            for contract in contracts {
                found.described_by(contract);
                // An inferred contract is not a component.
                if declared.contains(&contract.name) {
                    inventory.depends(&id, &contract_id(&contract.name));
                }
            }
            id
        };

        let mut read = Vec::new();
        for (_, source) in pipeline.sources() {
            read.push(add(
                self,
                &source.location,
                source
                    .contract
                    .as_ref()
                    .map(|binding| &binding.contract)
                    .as_slice(),
            ));
        }

        for sink in &pipeline.sinks {
            let mut contracts: Vec<&Contract> = sink
                .contract
                .iter()
                .map(|binding| &binding.contract)
                .collect();
            // A quarantine has no contract of its own, and receives rows that violate any of the
            // others.
            if sink.route == RowRoute::Invalid {
                contracts.extend(all_contracts(pipeline));
            }
            let written = add(self, &sink.location, &contracts);
            for source in &read {
                self.depends(&written, source);
            }
            pipeline
                .plugins()
                .for_each(|plugin| self.depends(&written, &plugin_id(plugin)));
        }
    }

    /// A UUID that depends only on the content (version 8 of RFC 9562).
    pub(crate) fn uuid(&self) -> uuid::Uuid {
        let hash = blake3::hash(&serde_json::to_vec(self).unwrap_or_default());
        uuid::Builder::from_custom_bytes(
            hash.as_bytes()
                .first_chunk::<16>()
                .copied()
                .unwrap_or_default(),
        )
        .into_uuid()
    }
}

/// The contracts of the sources, the steps and the sinks of a scenario, in this order.
fn all_contracts(pipeline: &Pipeline) -> impl Iterator<Item = &Contract> {
    let nodes = pipeline.nodes.iter().map(|node| match &node.kind {
        NodeKind::Source(source) => &source.contract,
        NodeKind::Rows(_) | NodeKind::Query(_) => &node.contract,
    });
    nodes
        .chain(pipeline.sinks.iter().map(|sink| &sink.contract))
        .flatten()
        .map(|binding| &binding.contract)
}

/// A valid SPDX expression, or an empty string. Old crates separate licenses with `/`.
fn license(text: &str) -> String {
    let canonical = ::spdx::Expression::canonicalize(text)
        .ok()
        .flatten()
        .unwrap_or_else(|| text.to_owned());
    if ::spdx::Expression::parse(&canonical).is_ok() {
        canonical
    } else {
        String::new()
    }
}

fn contract_id(name: &str) -> String {
    format!("contract:{name}")
}

fn plugin_id(plugin: &Plugin) -> String {
    format!("plugin:{}", plugin.name)
}
