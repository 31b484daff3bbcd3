//! Reads the tags of a repository and the versions in their names.
//!
//! See the [SemVer precedence rules](https://semver.org/spec/v2.0.0.html#spec-item-11).

use super::error::GitError;
use super::odb::{Oid, unreadable};
use super::repository::GitRepository;
use super::revision::GitCommit;
use gix::objs::Kind;
use runi_model::scalar::SemanticVersion;
use std::cmp::Ordering;

/// A tag that points to a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitTag {
    /// The tag name, without `refs/tags/`.
    pub name: String,
    /// The tagged commit. Nested tags are peeled.
    pub commit: Oid,
    /// The version in the name, such as `1.2.0`, `v1.2.0`, `trades/v1.2.0`, `trades@1.2.0` or
    /// `trades-1.2.0`.
    pub version: Option<TagVersion>,
}

/// A version with an optional package name and pre-release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagVersion {
    /// The text before the version, such as `trades/`. Usually empty.
    pub package: String,
    pub version: SemanticVersion,
    /// `rc.1` in `1.0.0-rc.1`. Empty for a release.
    pub pre_release: String,
}

impl TagVersion {
    /// Parses the name of a tag. Build metadata (`+…`) does not affect the order and is ignored.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let name = name.split('+').next().unwrap_or(name);
        let starts = name.char_indices().filter(|(at, c)| {
            let previous = name
                .get(..*at)
                .and_then(|before| before.chars().next_back());
            c.is_ascii_digit()
                && !previous.is_some_and(|previous| previous.is_ascii_digit() || previous == '.')
        });

        for (at, _) in starts {
            let (package, text) = name.split_at(at);
            let package = package.strip_suffix(['v', 'V']).unwrap_or(package);
            if !(package.is_empty() || package.ends_with(['/', '@', '-', '_'])) {
                continue;
            }

            let (numbers, pre_release) = text.split_once('-').unwrap_or((text, ""));
            if let Ok(version) = numbers.parse() {
                return Some(Self {
                    package: package.to_owned(),
                    version,
                    pre_release: pre_release.to_owned(),
                });
            }
        }

        None
    }
}

impl Ord for TagVersion {
    /// By package, then by semantic versioning: a pre-release comes before its release, and its
    /// numeric identifiers are compared as numbers.
    fn cmp(&self, other: &Self) -> Ordering {
        /// A number is `Ok`, so it comes before every word.
        fn identifiers(pre_release: &str) -> impl Iterator<Item = Result<u64, &str>> {
            pre_release
                .split('.')
                .map(|part| part.parse::<u64>().map_err(|_| part))
        }
        self.package
            .cmp(&other.package)
            .then_with(|| self.version.cmp(&other.version))
            .then_with(|| {
                self.pre_release
                    .is_empty()
                    .cmp(&other.pre_release.is_empty())
            })
            .then_with(|| identifiers(&self.pre_release).cmp(identifiers(&other.pre_release)))
    }
}

impl PartialOrd for TagVersion {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl GitRepository {
    /// All tags of commits: versions in ascending order, then the others by name. Tags of files and
    /// of missing commits are left out.
    ///
    /// # Errors
    /// If the references cannot be read.
    pub fn tags(&self) -> Result<Vec<GitTag>, GitError> {
        self.odb.with(|repo| {
            let platform = repo.references().map_err(|error| unreadable(&error))?;
            let mut tags = Vec::new();
            for mut reference in platform
                .tags()
                .map_err(|error| unreadable(&error))?
                .filter_map(Result::ok)
            {
                let name = reference.name().shorten().to_string();
                let Ok(id) = reference.peel_to_id() else {
                    continue;
                };
                if id
                    .header()
                    .is_ok_and(|header| header.kind() == Kind::Commit)
                {
                    let version = TagVersion::parse(&name);
                    tags.push(GitTag {
                        name,
                        commit: Oid(id.detach()),
                        version,
                    });
                }
            }

            tags.sort_by(|a, b| {
                (a.version.is_none(), &a.version, &a.name).cmp(&(
                    b.version.is_none(),
                    &b.version,
                    &b.name,
                ))
            });
            Ok(tags)
        })
    }

    /// The tag of the newest version that is the commit itself or one of its ancestors.
    ///
    /// # Errors
    /// As [`Self::tags`].
    pub fn newest_version(&self, commit: &GitCommit) -> Result<Option<GitTag>, GitError> {
        for tag in self
            .tags()?
            .into_iter()
            .rev()
            .filter(|tag| tag.version.is_some())
        {
            let tagged = self.commit(tag.commit)?;
            if self
                .merge_base(&tagged, commit)
                .is_ok_and(|base| base.id == tagged.id)
            {
                return Ok(Some(tag));
            }
        }
        Ok(None)
    }
}
