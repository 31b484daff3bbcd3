//! A local vulnerability database in [OSV format](https://ossf.github.io/osv-schema/).

use crate::error::ArtifactError;
use runi_model::scalar::Date;
use semver::Version;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Known vulnerabilities, indexed by package.
#[derive(Debug, Default)]
pub struct AdvisoryDatabase {
    /// The advisories by ecosystem and package name.
    by_package: BTreeMap<(String, String), Vec<Advisory>>,
    /// The modification dates of the advisories.
    dates: Vec<Date>,
    count: usize,
    digest: blake3::Hasher,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Advisory {
    pub(super) id: String,
    #[serde(default)]
    aliases: Vec<String>,
    #[serde(default)]
    pub(super) summary: String,
    /// In RFC 3339.
    modified: String,
    #[serde(default)]
    withdrawn: Option<String>,
    #[serde(default)]
    affected: Vec<OsvAffected>,
}

#[derive(Debug, Clone, Deserialize)]
struct OsvAffected {
    package: Option<OsvPackage>,
    #[serde(default)]
    ranges: Vec<OsvRange>,
    #[serde(default)]
    versions: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
struct OsvPackage {
    ecosystem: String,
    name: String,
}

#[derive(Debug, Clone, Deserialize)]
struct OsvRange {
    #[serde(rename = "type")]
    kind: String,
    events: Vec<OsvEvent>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "snake_case")]
enum OsvEvent {
    Introduced(String),
    Fixed(String),
    LastAffected(String),
    Limit(String),
}

impl OsvEvent {
    fn version(&self) -> Version {
        let (Self::Introduced(text)
        | Self::Fixed(text)
        | Self::LastAffected(text)
        | Self::Limit(text)) = self;
        // `0` is before all versions.
        text.parse().unwrap_or_else(|_| Version {
            pre: semver::Prerelease::new("0").unwrap_or_default(),
            ..Version::new(0, 0, 0)
        })
    }
}

impl Advisory {
    /// The ID and its aliases, such as a CVE number.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.aliases.iter().chain([&self.id]).map(String::as_str)
    }

    /// The first versions without the vulnerability.
    pub(super) fn fixed(&self) -> Vec<String> {
        let events = self
            .affected
            .iter()
            .flat_map(|affected| &affected.ranges)
            .flat_map(|range| &range.events);
        events
            .filter_map(|event| {
                if let OsvEvent::Fixed(version) = event {
                    Some(version.clone())
                } else {
                    None
                }
            })
            .collect()
    }

    /// Implements <https://ossf.github.io/osv-schema/#evaluation>.
    fn affects(&self, name: &str, text: &str) -> bool {
        let affected = self.affected.iter().filter(|affected| {
            affected
                .package
                .as_ref()
                .is_some_and(|package| package.name == name)
        });
        affected.into_iter().any(|affected| {
            let ranges = affected
                .ranges
                .iter()
                .filter(|range| range.kind == "SEMVER");
            let in_range =
                |version: &Version| ranges.into_iter().any(|range| range.contains(version));
            affected.versions.iter().any(|version| version == text)
                || text.parse().is_ok_and(|version| in_range(&version))
        })
    }
}

impl OsvRange {
    fn contains(&self, version: &Version) -> bool {
        let mut events: Vec<(Version, &OsvEvent)> = self
            .events
            .iter()
            .map(|event| (event.version(), event))
            .collect();
        events.sort_by(|a, b| a.0.cmp_precedence(&b.0));
        let mut is_affected = false;
        for (at, event) in events {
            match event {
                OsvEvent::Introduced(_) if *version >= at => is_affected = true,
                OsvEvent::Fixed(_) | OsvEvent::Limit(_) if *version >= at => is_affected = false,
                OsvEvent::LastAffected(_) if *version > at => is_affected = false,
                _ => {}
            }
        }
        is_affected
    }
}

impl AdvisoryDatabase {
    /// Reads all `.json` files below a directory, such as an unpacked `all.zip` of OSV.
    ///
    /// # Errors
    /// When the directory or a file cannot be read, or is not an advisory.
    pub fn read(directory: &Path) -> Result<Self, ArtifactError> {
        let mut advisories = Self::default();
        let mut open = vec![directory.to_path_buf()];
        let mut files = Vec::new();
        while let Some(directory) = open.pop() {
            for entry in
                std::fs::read_dir(&directory).map_err(ArtifactError::io("list", &directory))?
            {
                let path = entry.map_err(ArtifactError::io("list", &directory))?.path();
                if path.is_dir() {
                    open.push(path);
                } else if path
                    .extension()
                    .is_some_and(|extension| extension == "json")
                {
                    files.push(path);
                }
            }
        }

        files.sort();
        for path in files {
            let bytes = std::fs::read(&path).map_err(ArtifactError::io("read", &path))?;
            let advisory = serde_json::from_slice(&bytes)
                .map_err(|error| ArtifactError::damaged(path.display(), error))?;
            advisories.digest.update(blake3::hash(&bytes).as_bytes());
            advisories.add(advisory);
        }

        if advisories.count == 0 {
            return Err(ArtifactError::NotFound(format!(
                "there are no advisories in `{}`",
                directory.display()
            )));
        }
        Ok(advisories)
    }

    fn add(&mut self, advisory: Advisory) {
        self.count += 1;
        self.dates.extend(
            advisory
                .modified
                .get(..10)
                .and_then(|date| date.parse::<Date>().ok()),
        );
        if advisory.withdrawn.is_some() {
            return;
        }

        let packages = advisory
            .affected
            .iter()
            .filter_map(|affected| affected.package.as_ref());
        let packages: BTreeSet<(String, String)> = packages
            .map(|package| (package.ecosystem.clone(), package.name.clone()))
            .collect();
        for package in packages {
            self.by_package
                .entry(package)
                .or_default()
                .push(advisory.clone());
        }
    }

    pub(super) fn affecting(&self, ecosystem: &str, name: &str, version: &str) -> Vec<&Advisory> {
        let known = self
            .by_package
            .get(&(ecosystem.to_owned(), name.to_owned()));
        known
            .into_iter()
            .flatten()
            .filter(|advisory| advisory.affects(name, version))
            .collect()
    }

    /// The date of the latest modification, ignoring dates in the future.
    #[must_use]
    pub fn newest(&self, today: Date) -> Option<Date> {
        self.dates
            .iter()
            .copied()
            .filter(|date| *date <= today)
            .max()
    }

    /// The number of advisories.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// A digest of the database contents, as `blake3:HEX`.
    #[must_use]
    pub fn digest(&self) -> String {
        format!("blake3:{}", self.digest.finalize().to_hex())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_with_ranges() {
        let range = |events: &str| -> OsvRange {
            serde_json::from_str(&format!("{{\"type\":\"SEMVER\",\"events\":[{events}]}}")).unwrap()
        };

        for (events, affected, unaffected) in [
            (r#"{"introduced":"0"}"#, &["0.0.1", "9.0.0"][..], &[][..]),
            (
                r#"{"introduced":"0"},{"fixed":"1.2.0"}"#,
                &["0.1.0", "1.2.0-rc.1"],
                &["1.2.0", "2.0.0"],
            ),
            (
                r#"{"fixed":"1.2.0"},{"introduced":"1.0.0"},{"introduced":"2.0.0"},{"fixed":"2.1.0"}"#,
                &["1.1.9", "2.0.5"],
                &["0.9.0", "1.5.0", "2.1.0"],
            ),
            (
                r#"{"introduced":"1.0.0"},{"last_affected":"1.3.0"}"#,
                &["1.0.0", "1.3.0"],
                &["1.3.1"],
            ),
        ] {
            let range = range(events);
            for version in affected {
                assert!(
                    range.contains(&version.parse().unwrap()),
                    "{events} {version}"
                );
            }
            for version in unaffected {
                assert!(
                    !range.contains(&version.parse().unwrap()),
                    "{events} {version}"
                );
            }
        }
    }
}
