//! Turns the settings of a workspace's environment into connectors, secrets and run options.

use crate::limits::default_memory_limit;
use runi_connectors::adbc::DriverHost;
use runi_connectors::{ConnectorSettings, DatabaseLogin, all_connectors};
use runi_engine::run::RunOptions;
use runi_io::connector::{Connectors, DeclaredDataset, OutputRedirect};
use runi_io::secret::{GivenSecret, SecretOrigin, SecretOrigins, cluster_keys};
use runi_lang::check::EndpointFacts;
use runi_lang::workspace::{Environment, SecretSource, Workspace};
use runi_model::ir::Pipeline;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// What the calling process contributes to a run, in addition to the workspace.
///
/// This is the layer below [`Project`](crate::Project), for programs such as the CLI that call the
/// compiler and the engine themselves.
#[derive(Clone)]
pub struct HostContext {
    /// Secret values by reference, such as `secret://shop/password`. They take precedence over
    /// `Runi.toml`.
    pub secrets: BTreeMap<String, GivenSecret>,
    /// The process that loads ADBC drivers.
    pub driver_host: DriverHost,
}

impl HostContext {
    /// The default options of a run in `root`, with the workspace's name and connectors, and the
    /// secrets that `pipelines` use.
    #[must_use]
    pub fn run_options(
        &self,
        workspace: &Workspace,
        root: &Path,
        pipelines: &[Pipeline],
    ) -> RunOptions {
        let connectors = self.connectors(workspace, root);
        let slugs = workspace.scenarios().map(|(_, facts)| facts.slug.clone());
        let references = pipelines.iter().flat_map(Pipeline::secrets);
        let secrets = self.secret_origins(workspace, references);

        // In `dev`, a cluster shares the keys of local runs.
        let (name, environment) = (&workspace.manifest().name, workspace.environment());
        let cluster_keys = if environment.is_dev() {
            BTreeSet::new()
        } else {
            cluster_keys(&secrets, root, name, &environment.name)
        };

        RunOptions {
            scenarios: Some(Arc::new(slugs.collect())),
            secrets,
            cluster_keys,
            memory_limit: default_memory_limit(),
            ..RunOptions::new(root, name, connectors)
        }
    }

    /// The connectors for the workspace's environment.
    #[must_use]
    pub fn connectors(&self, workspace: &Workspace, root: &Path) -> Connectors {
        let connectors = all_connectors(&self.connector_settings(workspace, root));
        match output_redirect(workspace) {
            Some(redirect) => connectors.with_outputs(redirect),
            None => connectors,
        }
    }

    /// The connections, plugins and secrets of the workspace's environment.
    #[must_use]
    pub fn connector_settings(&self, workspace: &Workspace, root: &Path) -> ConnectorSettings {
        let environment = workspace.environment().clone();

        let mut connections = BTreeMap::new();
        let mut schema_registries = BTreeMap::new();
        for (name, connection) in environment.connections.clone() {
            if let Some(url) = connection.registry {
                let password = connection.registry_password;
                schema_registries.insert(name.clone(), DatabaseLogin { url, password });
            }
            let (url, password) = (connection.url, connection.password);
            connections.insert(name, DatabaseLogin { url, password });
        }

        let context = self.clone();
        ConnectorSettings {
            root: root.to_path_buf(),
            connections,
            schema_registries,
            stores: environment.stores.clone(),
            plugins: environment
                .plugins
                .iter()
                .map(|installed| Arc::clone(&installed.plugin))
                .collect(),
            driver_host: self.driver_host.clone(),
            secrets: Arc::new(move |reference| context.secret_origin(&environment, reference)),
        }
    }

    /// Resolves secret references to their origins. Those that the environment does not map are left
    /// out.
    pub fn secret_origins<'a>(
        &self,
        workspace: &Workspace,
        references: impl IntoIterator<Item = &'a String>,
    ) -> SecretOrigins {
        let resolve = |reference: &String| {
            let origin = self.secret_origin(workspace.environment(), reference)?;
            Some((reference.clone(), origin))
        };
        references.into_iter().filter_map(resolve).collect()
    }

    fn secret_origin(&self, environment: &Environment, reference: &str) -> Option<SecretOrigin> {
        if let Some(given) = self.secrets.get(reference) {
            return Some(SecretOrigin::Given(given.clone()));
        }

        Some(match environment.secret(reference)? {
            SecretSource::Env(name) => SecretOrigin::Variable(name),
            SecretSource::File(path) => SecretOrigin::File(path.into()),
            SecretSource::Generate => SecretOrigin::Generated,
        })
    }
}

/// The environment's own output location, if it sets `outputs`.
///
/// Its sources fall back only to what its bases have written. The declared locations of the
/// workspace's sinks are therefore hidden, unless a base writes there.
#[must_use]
pub fn output_redirect(workspace: &Workspace) -> Option<OutputRedirect> {
    let environment = workspace.environment();
    let mut redirect = OutputRedirect::new(&environment.name, environment.outputs.as_ref()?);

    redirect.hides_declared = true;
    for base in workspace.manifest().fallback_bases(environment) {
        match &base.outputs {
            Some(path) => redirect.bases.push(OutputRedirect::new(&base.name, path)),
            None => redirect.hides_declared = false,
        }
    }

    let sinks = workspace.scenarios().flat_map(|(_, facts)| &facts.sinks);
    let paths = sinks.flat_map(EndpointFacts::path_templates);
    redirect.datasets = paths.map(DeclaredDataset::new).collect();
    Some(redirect)
}
