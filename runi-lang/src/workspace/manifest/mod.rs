//! `Runi.toml`: the name of the workspace, its paths, environments, lint levels, packages and
//! plugins.
//!
//! See the [TOML specification](https://toml.io/en/v1.0.0).

mod brokers;
mod compatibility;
mod connections;
mod datasets;
mod packages;
mod plugins;
mod read;
mod stores;
mod trust;
mod variables;

pub use connections::ConnectionConfig;
pub use datasets::DatasetDefaults;
pub use packages::{InvalidGitSource, PACKAGES, PackageSource, is_package_name};
pub use plugins::{PLUGINS, PluginSettings};
pub use read::{ParsedManifest, is_secret_reference, is_staging_url, read};
pub(super) use read::{read_inference, read_keys};
pub use trust::{
    KeyOwner, KeylessIdentity, SignaturePurpose, SigstoreSettings, TrustRequirement, TrustSettings,
    TrustedKey, UnknownSignaturePurpose,
};
pub use variables::{WorkspaceVariable, WorkspaceVariables};

use super::plugin::InstalledPlugin;
use super::processing::ProcessingDetails;
use runi_model::compatibility::CompatibilitySettings;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, Severity};
use runi_model::diagnostics::privacy::without_inference;
use runi_model::scalar::SemanticVersion;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

pub use runi_model::name::MANIFEST as FILE;
/// The environment that needs no settings.
pub const DEFAULT_ENVIRONMENT: &str = "dev";
/// The default key for hashes and tokens.
pub const DEFAULT_MASK_KEY: &str = "secret://workspace/mask-key";
/// The default key for `encrypt`.
pub const DEFAULT_ENCRYPTION_KEY: &str = "secret://workspace/encryption-key";
/// The supported editions. The first one is the default, so that a new one changes no workspace.
pub const EDITIONS: &[&str] = &["2026"];

/// The `[workspace]` table of a new workspace. It has a version, which publishing requires.
#[must_use]
pub fn initial_text(name: &str) -> String {
    format!("[workspace]\nname = {name:?}\nversion = \"0.1.0\"\n")
}

/// The settings in `Runi.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkspaceManifest {
    pub name: String,
    /// The edition of the language.
    pub edition: String,
    /// The common version of the workspace's contracts; `runi contract bump` raises it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<SemanticVersion>,
    /// The licence of its contracts and steps, as an SPDX expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub license: Option<String>,
    /// Directories or files with contracts.
    pub contracts: Vec<String>,
    /// Directories or files with features.
    pub features: Vec<String>,
    /// Directories or files with herds.
    pub herds: Vec<String>,
    /// Globs of files that are ignored.
    pub exclude: Vec<String>,
    /// By name; always contains `dev`.
    pub environments: BTreeMap<String, Environment>,
    pub lints: BTreeMap<String, LintLevel>,
    /// `[privacy] inference = "deny"`: the rows of an output must not depend on sensitive values
    /// that it does not contain.
    pub denies_inference: bool,
    /// `[lineage] records = true`: each row of an output stores its run, stage and source position.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub record_lineage: bool,
    /// The manually maintained part of the record of processing activities.
    pub processing: ProcessingDetails,
    pub packages: BTreeMap<String, PackageSource>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub plugins: BTreeMap<String, PluginSettings>,
    /// The keys and identities that may sign artifacts, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<String, TrustedKey>,
    /// The attestations that an artifact must have.
    #[serde(default)]
    pub policy: TrustSettings,
    #[serde(default)]
    pub sigstore: SigstoreSettings,
    /// The directory to which `runi publish` writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<String>,
    /// The settings for comparing versions of contracts.
    #[serde(default)]
    pub compatibility: CompatibilitySettings,
}

impl Default for WorkspaceManifest {
    fn default() -> Self {
        let dev = Environment::new(DEFAULT_ENVIRONMENT);
        Self {
            name: "workspace".to_owned(),
            edition: EDITIONS.first().copied().unwrap_or_default().to_owned(),
            version: None,
            license: None,
            contracts: vec!["contracts".to_owned()],
            features: vec!["features".to_owned()],
            herds: vec!["herds".to_owned()],
            exclude: Vec::new(),
            environments: BTreeMap::from([(dev.name.clone(), dev)]),
            lints: BTreeMap::new(),
            denies_inference: false,
            record_lineage: false,
            processing: ProcessingDetails::default(),
            packages: BTreeMap::new(),
            plugins: BTreeMap::new(),
            keys: BTreeMap::new(),
            policy: TrustSettings::default(),
            sigstore: SigstoreSettings::default(),
            registry: None,
            compatibility: CompatibilitySettings::default(),
        }
    }
}

impl WorkspaceManifest {
    /// The environments whose outputs `environment` falls back to, nearest first. They end with the
    /// first base that writes the declared locations, if there is one.
    #[must_use]
    pub fn fallback_bases<'m>(&'m self, environment: &'m Environment) -> Vec<&'m Environment> {
        let base_of = |derived: &&'m Environment| {
            derived.outputs.as_ref()?;
            self.environments.get(derived.base.as_ref()?)
        };
        let bases = std::iter::successors(base_of(&environment), base_of);
        // An invalid manifest can have a cycle.
        bases.take(self.environments.len()).collect()
    }

    /// See [`Environment::unrelated_writers`].
    pub(super) fn unrelated_writers(&self, environment: &Environment) -> Vec<Environment> {
        let writes_declared = |it: &&Environment| it.outputs.is_none();
        let mut related = self
            .fallback_bases(environment)
            .into_iter()
            .chain([environment]);
        if related.any(|it| writes_declared(&it)) {
            return Vec::new();
        }
        self.environments
            .values()
            .filter(writes_declared)
            .cloned()
            .collect()
    }

    /// Applies the lint levels to a diagnostic. `None` when it is allowed.
    #[must_use]
    pub fn apply_lint(&self, diagnostic: &Diagnostic) -> Option<Diagnostic> {
        let diagnostic = if self.denies_inference {
            Cow::Owned(without_inference(diagnostic.clone()))
        } else {
            Cow::Borrowed(diagnostic)
        };
        let severity = match self.lints.get(&diagnostic.code) {
            Some(LintLevel::Allow) if diagnostic.severity != Severity::Error => return None,
            Some(LintLevel::Deny) => Severity::Error,
            Some(LintLevel::Warn) if diagnostic.severity == Severity::Note => Severity::Warning,
            _ => diagnostic.severity,
        };
        Some(Diagnostic {
            severity,
            ..diagnostic.into_owned()
        })
    }

    /// The manifest as a whole.
    #[must_use]
    pub fn span() -> DiagnosticSpan {
        DiagnosticSpan::file(FILE)
    }
}

/// The bindings and secrets of one environment.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Environment {
    pub name: String,
    /// The environment whose settings it inherits.
    pub base: Option<String>,
    /// A directory or URL to which all outputs are redirected. Sources read the data that exists
    /// there, and otherwise that of [`Self::base`].
    pub outputs: Option<String>,
    /// An object store URL for the intermediate data of runs with executors. The default is a
    /// directory in the workspace.
    #[serde(default)]
    pub staging: Option<String>,
    pub vars: WorkspaceVariables,
    /// Source argument overrides, by view name or `<scenario-slug>.<view name>`.
    pub sources: BTreeMap<String, EndpointOverride>,
    /// Sink argument overrides, by sink name or `<scenario-slug>.<sink name>`.
    pub sinks: BTreeMap<String, EndpointOverride>,
    /// Where sinks write if they only have a name.
    #[serde(default)]
    pub datasets: DatasetDefaults,
    /// Alert targets by name. A target is a path or an http(s) address.
    pub alerts: BTreeMap<String, String>,
    /// Database and Kafka connections by name.
    pub connections: BTreeMap<String, ConnectionConfig>,
    /// Variables such as `AWS_REGION`, which configure object stores. Some values are `secret://`
    /// references.
    pub stores: BTreeMap<String, String>,
    /// By `secret://` reference.
    pub secrets: BTreeMap<String, SecretSource>,
    /// The secret reference of the key for hashes and tokens.
    pub mask_key: String,
    /// The secret reference of the key for `encrypt`.
    pub encryption_key: String,
    /// The plugins of the workspace. Only [`Workspace::environment`](super::Workspace::environment)
    /// has them, because it has read their files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plugins: Vec<InstalledPlugin>,
    /// The environments that write to declared locations, if this one must not read what they write.
    /// Only [`Workspace::environment`](super::Workspace::environment) has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unrelated_writers: Vec<Environment>,
}

/// Arguments that replace those of a tag, or are added to them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct EndpointOverride {
    pub args: BTreeMap<String, String>,
}

/// The location of a secret, never the secret itself.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SecretSource {
    Env(String),
    /// A file; a relative path starts at the workspace.
    File(String),
    /// A random key in `.runi/secrets/`, created when it is first needed.
    Generate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LintLevel {
    Deny,
    Warn,
    Allow,
}

impl Environment {
    /// An environment without bindings.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            base: None,
            outputs: None,
            staging: None,
            vars: BTreeMap::new(),
            sources: BTreeMap::new(),
            sinks: BTreeMap::new(),
            datasets: DatasetDefaults::default(),
            alerts: BTreeMap::new(),
            connections: BTreeMap::new(),
            stores: BTreeMap::new(),
            secrets: BTreeMap::new(),
            mask_key: DEFAULT_MASK_KEY.to_owned(),
            encryption_key: DEFAULT_ENCRYPTION_KEY.to_owned(),
            plugins: Vec::new(),
            unrelated_writers: Vec::new(),
        }
    }

    #[must_use]
    pub fn is_dev(&self) -> bool {
        self.name == DEFAULT_ENVIRONMENT
    }

    /// The references of the secrets for object stores.
    pub fn store_secrets(&self) -> impl Iterator<Item = &String> {
        self.stores
            .values()
            .filter(|value| is_secret_reference(value))
    }

    /// Looks up a secret. Unconfigured secrets are generated in `dev`, and `None` elsewhere.
    #[must_use]
    pub fn secret(&self, reference: &str) -> Option<SecretSource> {
        self.secrets
            .get(reference)
            .cloned()
            .or_else(|| self.is_dev().then_some(SecretSource::Generate))
    }

    /// The overrides for a source. An entry for the scenario `slug` takes precedence.
    #[must_use]
    pub fn source(&self, slug: &str, name: &str) -> Option<&EndpointOverride> {
        if self.sources.is_empty() {
            return None;
        }

        self.sources
            .get(&format!("{slug}.{name}"))
            .or_else(|| self.sources.get(name))
    }

    /// The overrides for a sink. An entry for the scenario `slug` takes precedence.
    #[must_use]
    pub fn sink(&self, slug: &str, name: &str) -> Option<&EndpointOverride> {
        if self.sinks.is_empty() {
            return None;
        }

        self.sinks
            .get(&format!("{slug}.{name}"))
            .or_else(|| self.sinks.get(name))
    }
}

impl Default for Environment {
    fn default() -> Self {
        Self::new(DEFAULT_ENVIRONMENT)
    }
}
