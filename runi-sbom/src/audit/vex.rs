//! Vulnerability assessments in [OpenVEX format](https://github.com/openvex/spec).

use crate::error::ArtifactError;
use serde::Deserialize;
use std::path::Path;

/// VEX statements that suppress vulnerabilities in an audit.
#[derive(Debug, Default)]
pub struct VexExceptions(Vec<VexStatement>);

#[derive(Deserialize)]
struct VexDocument {
    statements: Vec<VexStatement>,
}

#[derive(Debug, Deserialize)]
struct VexStatement {
    vulnerability: Vulnerability,
    #[serde(default)]
    products: Vec<VexProduct>,
    status: String,
    #[serde(default)]
    justification: String,
    #[serde(default)]
    impact_statement: String,
}

#[derive(Debug, Deserialize)]
struct Vulnerability {
    name: String,
    #[serde(default)]
    aliases: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct VexProduct {
    #[serde(rename = "@id")]
    id: String,
}

impl VexExceptions {
    /// Adds the statements of a file.
    ///
    /// # Errors
    /// When it cannot be read, or is not an OpenVEX document.
    pub fn add(&mut self, path: &Path) -> Result<(), ArtifactError> {
        let bytes = std::fs::read(path).map_err(ArtifactError::io("read", path))?;
        let document: VexDocument = serde_json::from_slice(&bytes)
            .map_err(|error| ArtifactError::damaged(path.display(), error))?;
        self.0.extend(document.statements);
        Ok(())
    }

    /// Whether the latest matching statement marks a vulnerability as fixed or not affecting this
    /// crate. `names` are its id and aliases.
    pub(super) fn suppresses<'n>(&self, purl: &str, names: impl Iterator<Item = &'n str>) -> bool {
        let names: Vec<&str> = names.collect();
        let without_version = purl.split('@').next().unwrap_or(purl);
        let is_about = |statement: &&VexStatement| {
            let vulnerability = &statement.vulnerability;
            let is_named = vulnerability
                .aliases
                .iter()
                .chain([&vulnerability.name])
                .any(|name| names.contains(&name.as_str()));
            is_named
                && statement
                    .products
                    .iter()
                    .any(|product| product.id == purl || product.id == without_version)
        };

        let last = self.0.iter().rfind(is_about);
        last.is_some_and(|statement| match statement.status.as_str() {
            "fixed" => true,
            // The specification requires a justification.
            "not_affected" => {
                !statement.justification.is_empty() || !statement.impact_statement.is_empty()
            }
            _ => false,
        })
    }
}
