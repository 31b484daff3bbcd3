//! Reads `CODEOWNERS` by GitHub's documented rules.
//!
//! The first existing file of `.github/CODEOWNERS`, `CODEOWNERS` and `docs/CODEOWNERS` is used.
//! Patterns have the syntax of `.gitignore` without `!`, `[…]` and `\#`, and are case-sensitive.
//! The last matching pattern decides, and one without owners removes them. Invalid lines are
//! ignored.
//!
//! See the [CODEOWNERS
//! syntax](https://docs.github.com/en/repositories/managing-your-repositorys-settings-and-features/customizing-your-repository/about-code-owners).

use super::dir::TreeEntry;
use super::error::GitError;
use super::tree::GitTree;
use super::walk::join;
use globset::{GlobBuilder, GlobSet};
use runi_model::glob;

const PATHS: [&str; 3] = [".github/CODEOWNERS", "CODEOWNERS", "docs/CODEOWNERS"];

/// The maximum file size in bytes, as on GitHub.
const MAX_SIZE: u64 = 3 * 1024 * 1024;

/// The parsed rules of a `CODEOWNERS` file.
#[derive(Debug, Clone, Default)]
pub struct CodeOwners {
    /// The workspace's directory in the repository.
    prefix: String,
    rules: Vec<CodeOwnersRule>,
}

#[derive(Debug, Clone)]
struct CodeOwnersRule {
    /// Match the path itself and, if it may be a directory, everything below it.
    matchers: Vec<GlobSet>,
    owners: Vec<String>,
}

impl CodeOwners {
    /// Parses a `CODEOWNERS` file. `prefix` is the workspace's directory in the repository.
    #[must_use]
    pub fn parse(text: &str, prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            rules: text
                .trim_start_matches('\u{feff}')
                .lines()
                .filter_map(CodeOwnersRule::parse)
                .collect(),
        }
    }

    /// The owners of a workspace file as in `CODEOWNERS`: `@user`, `@organization/team` or an email
    /// address.
    #[must_use]
    pub fn owners_of(&self, path: &str) -> &[String] {
        let path = join(&self.prefix, path);
        let last_match = self
            .rules
            .iter()
            .rev()
            .find(|rule| rule.matchers.iter().any(|matcher| matcher.is_match(&path)));
        last_match
            .map(|rule| rule.owners.as_slice())
            .unwrap_or_default()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }
}

/// Splits a line into words. `\ ` is a space inside a word, and `#` at the start of a word begins a
/// comment.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => {
                let next = letters.next();
                if next != Some(' ') {
                    word.push('\\');
                }
                word.extend(next);
            }
            '#' if word.is_empty() => break,
            letter if letter.is_whitespace() => {
                words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty()))
            }
            letter => word.push(letter),
        }
    }
    words.extend(Some(word).filter(|word| !word.is_empty()));
    words
}

impl CodeOwnersRule {
    /// Parses one line. Returns `None` if it is empty or invalid.
    fn parse(line: &str) -> Option<Self> {
        let mut words = words(line).into_iter();
        let pattern = words.next()?;
        let owners: Vec<String> = words.collect();
        // Like GitHub, skip lines with syntax errors or invalid owners.
        let is_owner = |owner: &String| owner.len() > 1 && owner.contains('@');
        if pattern.starts_with('!')
            || pattern.contains(['[', ']', '\\'])
            || !owners.iter().all(is_owner)
        {
            return None;
        }

        let (path, is_dir_only) = match pattern.strip_suffix('/') {
            Some(path) => (path, true),
            None => (pattern.as_str(), false),
        };
        // A slash at the start or in the middle anchors a pattern at the repository root.
        let is_anchored = path.contains('/');
        let path = path.strip_prefix('/').unwrap_or(path);
        if path.is_empty() && !is_dir_only {
            return None;
        }

        let glob = if is_anchored || path.is_empty() {
            path.to_owned()
        } else {
            format!("**/{path}")
        };
        let contents = join(&glob, "**");
        // Unlike in `.gitignore`, `docs/*` does not match files in subdirectories of `docs`.
        let may_be_dir = is_dir_only || !(is_anchored && path.ends_with("/*"));
        let globs = [
            Some(glob).filter(|_| !is_dir_only),
            Some(contents).filter(|_| may_be_dir),
        ];

        let matcher = |glob: String| {
            // Braces are literal characters in these patterns.
            let glob = glob.replace('{', "[{]").replace('}', "[}]");
            glob::compile(
                &glob,
                GlobBuilder::new(&glob)
                    .literal_separator(true)
                    .backslash_escape(false),
            )
        };

        Some(Self {
            matchers: globs.into_iter().flatten().filter_map(matcher).collect(),
            owners,
        })
    }
}

impl GitTree {
    /// Reads `CODEOWNERS` from this commit. For a pull request use the base, so that authors cannot
    /// choose their own approvers.
    ///
    /// # Errors
    /// If the tree cannot be read.
    pub fn code_owners(&self) -> Result<CodeOwners, GitError> {
        for path in PATHS {
            let Some(TreeEntry::File(id)) = self.find_in_repository(path)? else {
                continue;
            };
            let Some(text) = self.read_blob(id, MAX_SIZE)? else {
                continue;
            };
            return Ok(CodeOwners::parse(
                &String::from_utf8_lossy(&text),
                &self.snapshot.prefix,
            ));
        }
        Ok(CodeOwners {
            prefix: self.snapshot.prefix.clone(),
            rules: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in GitHub's documentation, without its comments.
    const DOCUMENTED: &str = "\
# This is a comment.
*       @global-owner1 @global-owner2

*.js    @js-owner #This is an inline comment.

*.go docs@example.com

*.txt @octo-org/octocats

/build/logs/ @doctocat

docs/* docs@example.com

apps/ @octocat

/docs/ @doctocat

/scripts/ @doctocat @octocat

**/logs @octocat

/apps/ @octocat
/apps/github

/apps/ @octocat
/apps/github @doctocat
";

    fn owners(text: &str, path: &str) -> String {
        CodeOwners::parse(text, "").owners_of(path).join(" ")
    }

    #[test]
    fn the_documented_example() {
        for (path, expected) in [
            ("README.md", "@global-owner1 @global-owner2"),
            ("src/deep/x.js", "@js-owner"),
            ("main.go", "docs@example.com"),
            ("notes/a.txt", "@octo-org/octocats"),
            ("build/logs/deep/x", "@octocat"),
            ("docs/getting-started.md", "@doctocat"),
            ("docs/build-app/troubleshooting.md", "@doctocat"),
            ("lib/apps/x", "@octocat"),
            ("scripts/a/b", "@doctocat @octocat"),
            ("scripts/logs/x", "@octocat"),
            ("deeply/nested/logs/x.bin", "@octocat"),
            ("apps/github/x", "@doctocat"),
            ("apps/other", "@octocat"),
        ] {
            assert_eq!(owners(DOCUMENTED, path), expected, "{path}");
        }
    }

    #[test]
    fn a_star_after_a_slash_does_not_match_subdirectories() {
        let text = "docs/*  docs@example.com\n";
        assert_eq!(owners(text, "docs/getting-started.md"), "docs@example.com");
        assert_eq!(owners(text, "docs/build-app/troubleshooting.md"), "");
        assert_eq!(owners(text, "lib/docs/x.md"), "");
        assert_eq!(owners("* @all", "a/b/c"), "@all");
    }

    #[test]
    fn a_pattern_without_owners_removes_them() {
        let text = "/apps/ @octocat\n/apps/github\n";
        assert_eq!(owners(text, "apps/github/x"), "");
        assert_eq!(owners(text, "apps/x"), "@octocat");
    }

    #[test]
    fn only_a_slash_anchors_a_pattern() {
        assert_eq!(owners("apps/ @a", "lib/apps/x"), "@a");
        assert_eq!(owners("/apps/ @a", "lib/apps/x"), "");
        assert_eq!(owners("apps/x @a", "lib/apps/x"), "");
        assert_eq!(owners("apps @a", "lib/apps"), "@a");
        assert_eq!(owners("apps/ @a", "apps"), "");
        assert_eq!(
            owners("/contracts/**/eu.contract @a", "contracts/a/b/eu.contract"),
            "@a"
        );
        assert_eq!(owners("/ @a", "x"), "@a");
    }

    #[test]
    fn invalid_lines_are_ignored() {
        for line in [
            "!apps/ @a",
            "app[sx]/ @a",
            "\\#apps @a",
            "apps/ nobody",
            "apps/ @",
        ] {
            assert_eq!(
                owners(&format!("* @all\n{line}\n"), "apps/x"),
                "@all",
                "{line}"
            );
        }
        assert_eq!(owners("my\\ file.md @a", "docs/my file.md"), "@a");
        assert_eq!(owners("{a}.md @a", "{a}.md"), "@a");
        assert_eq!(owners("README.md @a", "readme.md"), "");
    }

    #[test]
    fn patterns_start_at_the_repository_root() {
        let owners = CodeOwners::parse("/shop/contracts/ @data\n", "shop");
        assert_eq!(owners.owners_of("contracts/a.contract"), ["@data"]);
    }
}
