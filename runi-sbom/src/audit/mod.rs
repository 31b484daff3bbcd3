//! Audits an artifact for known vulnerabilities, leaked secrets, disallowed licenses, unpinned or
//! unsigned packages, expiring keys and privacy warnings.

mod advisories;
mod secrets;
mod vex;

pub use advisories::AdvisoryDatabase;
pub use vex::VexExceptions;

use crate::ContentsError;
use crate::artifact::Artifact;
use crate::error::ArtifactError;
use runi_lang::workspace::ArtifactTree;
use runi_lang::workspace::lock::{self, PackageLock};
use runi_lang::workspace::manifest::{self, TrustSettings, WorkspaceManifest};
use runi_lang::workspace::{FileTree, Workspace};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::security as problems;
use runi_model::scalar::Date;
use runi_model::sql::SqlEngine;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The inputs of a security audit.
#[derive(Debug)]
pub struct SecurityAudit<'a> {
    /// The vulnerability database, if there is one.
    pub advisories: Option<&'a AdvisoryDatabase>,
    pub exceptions: &'a VexExceptions,
    pub policy: &'a TrustSettings,
    pub today: Date,
    /// The maximum age of the newest advisory in days.
    pub max_age: u32,
}

/// The audit's diagnostics, with the redacted source files that they refer to.
#[derive(Debug, Default)]
pub struct AuditFindings {
    pub diagnostics: Vec<Diagnostic>,
    pub sources: BTreeMap<String, Arc<str>>,
}

/// The audited subset of a CycloneDX document. The parser of `cyclonedx-bom` 0.9 rejects valid
/// `data` components.
#[derive(Deserialize)]
struct AuditedBom {
    components: Vec<AuditedComponent>,
}

#[derive(Deserialize)]
struct AuditedComponent {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    #[serde(default)]
    version: String,
    #[serde(default)]
    purl: Option<String>,
    #[serde(default)]
    licenses: Vec<AuditedLicense>,
}

#[derive(Deserialize)]
struct AuditedLicense {
    #[serde(default)]
    expression: String,
}

/// How many days before its expiry a key is reported.
const EXPIRY_NOTICE_DAYS: i64 = 30;
const BOM: &str = "sbom.cdx.json";
/// The prefix of privacy diagnostic codes, after the letter.
const PRIVACY: &str = "05";

/// The compiler's privacy warnings for each environment. Privacy errors would have failed the
/// build.
fn privacy(
    artifact: &Artifact,
    make_engine: &dyn Fn() -> Arc<dyn SqlEngine>,
) -> Result<AuditFindings, ContentsError> {
    let mut findings = AuditFindings::default();
    let tree: Arc<dyn FileTree> = Arc::new(ArtifactTree::without_data(artifact.files()?));
    let environments: Vec<String> = Workspace::with_tree(Arc::clone(&tree), None)?
        .manifest()
        .environments
        .keys()
        .cloned()
        .collect();

    for environment in environments {
        let report =
            Workspace::with_tree(Arc::clone(&tree), Some(&environment))?.check(make_engine)?;
        let is_new = |found: &Diagnostic| {
            found
                .code
                .get(1..)
                .is_some_and(|code| code.starts_with(PRIVACY))
                && !findings.diagnostics.contains(found)
        };
        let found: Vec<Diagnostic> = report.diagnostics.into_iter().filter(is_new).collect();
        findings.diagnostics.extend(found);
        findings.sources.extend(report.sources);
    }

    Ok(findings)
}

impl SecurityAudit<'_> {
    /// Audits an artifact. `make_engine` type-checks the scenarios' SQL for the privacy analysis.
    ///
    /// # Errors
    /// When the artifact is damaged.
    pub fn run(
        &self,
        artifact: &Artifact,
        make_engine: &dyn Fn() -> Arc<dyn SqlEngine>,
    ) -> Result<AuditFindings, ContentsError> {
        let bom: AuditedBom = serde_json::from_slice(&artifact.read(BOM)?)
            .map_err(|error| ArtifactError::damaged(BOM, error))?;
        let mut findings = privacy(artifact, make_engine)?;

        match self.advisories {
            None => findings.diagnostics.push(problems::no_advisories()),
            Some(advisories) => {
                let age = (self.today.to_unix()
                    - advisories.newest(self.today).map_or(0, Date::to_unix))
                    / 86_400;
                if age > i64::from(self.max_age) {
                    findings
                        .diagnostics
                        .push(problems::stale_advisories(age, self.max_age));
                }
                findings.diagnostics.extend(
                    bom.components
                        .iter()
                        .flat_map(|component| self.vulnerabilities(component, advisories)),
                );
            }
        }

        let mut rejected: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (license, component) in bom
            .components
            .iter()
            .filter_map(|component| Some((self.rejected_license(component)?, component)))
        {
            rejected
                .entry(license)
                .or_default()
                .push(format!("`{}` {}", component.name, component.version));
        }
        findings.diagnostics.extend(
            rejected
                .iter()
                .map(|(license, components)| problems::licence_not_allowed(license, components)),
        );

        for (path, bytes) in artifact.files()? {
            let mut text = String::from_utf8_lossy(&bytes).into_owned();
            let found = secrets::find(&path, &text);
            if path == manifest::FILE {
                findings
                    .diagnostics
                    .extend(self.settings(&manifest::read(&path, &text).manifest));
            }
            if path == lock::FILE {
                let packages = PackageLock::read(Some(&text)).unwrap_or_default().packages;
                let unsigned = packages
                    .into_iter()
                    .filter(|package| !package.signed || !package.is_artifact());
                findings.diagnostics.extend(unsigned.map(|package| {
                    problems::unsigned_package(&package.name, package.is_artifact())
                }));
            }

            if !found.is_empty() {
                // Diagnostics quote these lines, and may end up in CI logs.
                secrets::redact(&mut text, &found);
                findings.diagnostics.extend(found);
                findings.sources.insert(path, text.into());
            }
        }

        Ok(findings)
    }

    fn vulnerabilities(
        &self,
        component: &AuditedComponent,
        advisories: &AdvisoryDatabase,
    ) -> Vec<Diagnostic> {
        let Some(purl) = component
            .purl
            .as_deref()
            .filter(|purl| purl.starts_with("pkg:cargo/"))
        else {
            return Vec::new();
        };

        let affecting = advisories.affecting("crates.io", &component.name, &component.version);
        let open = affecting
            .into_iter()
            .filter(|advisory| !self.exceptions.suppresses(purl, advisory.names()));
        open.map(|advisory| {
            problems::vulnerable(
                &component.name,
                &component.version,
                &advisory.id,
                &advisory.summary,
                advisory.fixed(),
            )
        })
        .collect()
    }

    /// A library's license, if the policy does not allow it.
    fn rejected_license<'c>(&self, component: &'c AuditedComponent) -> Option<&'c str> {
        if self.policy.licenses.is_empty() || component.kind != "library" {
            return None;
        }
        let text = component
            .licenses
            .first()
            .map_or("", |license| license.expression.as_str());
        let is_allowed = |license: &spdx::LicenseReq| {
            let name = license
                .license
                .id()
                .map_or_else(|| license.license.to_string(), |id| id.name.to_owned());
            self.policy.licenses.contains(&name)
        };
        let allowed =
            spdx::Expression::parse(text).is_ok_and(|expression| expression.evaluate(is_allowed));
        (!allowed).then_some(text)
    }

    /// Problems in `Runi.toml`.
    fn settings(&self, manifest: &WorkspaceManifest) -> Vec<Diagnostic> {
        let mut found = Vec::new();
        let span = || DiagnosticSpan::file(manifest::FILE);
        for (name, source) in &manifest.packages {
            if !source.is_pinned() {
                found.push(problems::moving_package(span(), name, &source.to_string()));
            }
        }
        let ends_soon =
            |until: &Date| (until.to_unix() - self.today.to_unix()) / 86_400 < EXPIRY_NOTICE_DAYS;
        for (name, key) in manifest
            .keys
            .iter()
            .filter(|(_, key)| key.revoked.is_none() && !key.replaced)
        {
            found.extend(
                key.until
                    .filter(ends_soon)
                    .map(|until| problems::key_expires(span(), name, until)),
            );
        }
        found
    }
}
