//! Fetches a branch from an untrusted remote with the `git` CLI.
//!
//! Git only downloads objects into a new, bare repository. Nothing is checked out, so no hook,
//! filter, link or submodule takes effect. It reads no configuration of the node, speaks only
//! the protocol of the address, and follows no redirect.

use crate::auth::accounts::is_name;
use crate::store::keys::EnvironmentId;
use crate::store::table::{Key, Protobuf, Table};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runi_api::v1::Repository;
use runi_http::oidc::is_secure;
use runi_model::name::slug;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use url::Url;
use zeroize::Zeroizing;

pub(crate) const REPOSITORIES: Table<EnvironmentId, Repository, Protobuf> =
    Table::new("repositories/");

pub(crate) fn repository_key(workspace: &str, environment: &str) -> Key<Repository, Protobuf> {
    REPOSITORIES.key(&EnvironmentId::new(workspace, environment))
}

/// The Git directory, relative to the build directory.
const OBJECTS: &str = "repository";
/// The maximum size of a branch with its history, in bytes.
const MAX_SIZE: u64 = 500_000_000;

/// The timeout for one Git command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum size of Git's captured output, in bytes.
const MAX_OUTPUT: u64 = 1 << 20;
/// The maximum number of author names, and the maximum length of settings and messages.
const MAX_TEXT: usize = 500;
/// The limit on commits that are scanned for authors.
const MAX_COMMITS: usize = 10_000;
/// The environment variables that Git inherits.
const INHERITED: &[&str] = &[
    "PATH",
    "SYSTEMROOT",
    "https_proxy",
    "HTTPS_PROXY",
    "no_proxy",
    "NO_PROXY",
    "GIT_SSL_CAINFO",
    "GIT_SSL_CAPATH",
];
const SETTINGS: &[(&str, &str)] = &[
    // A redirect would leak the credentials to another server.
    ("http.followRedirects", "false"),
    ("http.lowSpeedLimit", "100"),
    ("http.lowSpeedTime", "60"),
    // Objects stay compressed.
    ("fetch.unpackLimit", "1"),
    ("pack.threads", "1"),
    ("maintenance.auto", "false"),
    ("gc.auto", "0"),
];

/// Why repository settings are invalid. No message repeats a URL that may contain a password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RepositoryError {
    #[error("each repository setting must be a single line of at most {MAX_TEXT} bytes")]
    TooLong,
    #[error("a repository needs a workspace name and an environment")]
    MissingTarget,
    #[error(
        "expected a repository URL such as `https://github.com/acme/orders.git`; local paths and \
         SSH are not supported"
    )]
    UnsupportedUrl,
    #[error(
        "the URL must not contain credentials or a query; pass a token with `--secret HERD/NAME`"
    )]
    CredentialsInUrl,
    #[error("write the URL as `{0}`")]
    NonCanonicalUrl(Url),
    #[error("`{0}` is not a valid branch name, such as `main` or `release/2026`")]
    InvalidBranch(String),
    #[error("`{0}` is not a directory in the repository, such as `pipelines/orders`")]
    InvalidDirectory(String),
}

/// Why a branch cannot be fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GitError {
    #[error("the leader cannot start `git`: {0}; install it on all servers")]
    Spawn(#[source] std::io::Error),
    #[error("the Git server timed out after {} minutes", COMMAND_TIMEOUT.as_secs() / 60)]
    Timeout,
    #[error("the branch is larger than 500 MB, including its history")]
    TooLarge,
    #[error("the repository has no branch `{0}`")]
    MissingBranch(String),
    #[error(
        "the Git server requires credentials; add the repository again with `--secret HERD/NAME`"
    )]
    CredentialsRequired,
    #[error("the Git server rejected the credentials; update them with `runi cluster secret set`")]
    CredentialsRejected,
    #[error("the repository's secret was removed; restore it with `runi cluster secret set`")]
    SecretRemoved,
    /// Git's own message, with credentials redacted.
    #[error("{0}")]
    Failed(String),
}

/// Validates repository settings, so that Git cannot interpret any of them as an option or another
/// protocol.
pub(crate) fn check_settings(repository: &Repository) -> Result<(), RepositoryError> {
    let Repository {
        workspace,
        environment,
        url,
        branch,
        directory,
        ..
    } = repository;
    if [workspace, environment, url, branch, directory]
        .iter()
        .any(|text| text.len() > MAX_TEXT || text.chars().any(char::is_control))
    {
        return Err(RepositoryError::TooLong);
    }
    if slug(workspace).is_empty() || slug(environment).is_empty() {
        return Err(RepositoryError::MissingTarget);
    }

    let parsed = Url::parse(url).map_err(|_| RepositoryError::UnsupportedUrl)?;
    if !is_secure(url) {
        return Err(RepositoryError::UnsupportedUrl);
    }
    if !parsed.username().is_empty()
        || parsed.password().is_some()
        || parsed.query().is_some()
        || parsed.fragment().is_some()
    {
        return Err(RepositoryError::CredentialsInUrl);
    }

    // Git parses URLs differently, and must arrive at the same host.
    if parsed.as_str() != url {
        return Err(RepositoryError::NonCanonicalUrl(parsed));
    }

    let is_plain = |part: &str| {
        !part.is_empty()
            && !part.starts_with(['-', '.'])
            && part
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.+".contains(c))
    };
    if !branch.split('/').all(is_plain) || branch.contains("..") {
        return Err(RepositoryError::InvalidBranch(branch.clone()));
    }
    if !directory.is_empty()
        && directory
            .split('/')
            .any(|part| matches!(part, "" | "." | "..") || part.contains('\\'))
    {
        return Err(RepositoryError::InvalidDirectory(directory.clone()));
    }
    Ok(())
}

pub(crate) struct GitRemote<'a> {
    repository: &'a Repository,
    /// An empty directory for the fetched objects.
    directory: &'a Path,
    /// The plain password, and `USER:PASSWORD` in Base64.
    credentials: Option<[Zeroizing<String>; 2]>,
}

impl<'a> GitRemote<'a> {
    /// `secret` is a token, or `USER:PASSWORD`.
    pub(crate) fn new(
        repository: &'a Repository,
        directory: &'a Path,
        secret: Option<&[u8]>,
    ) -> Self {
        let credentials = secret.map(|secret| {
            let secret = Zeroizing::new(String::from_utf8_lossy(secret).into_owned());
            // GitHub and GitLab accept a token with any user.
            let (user, password) = secret.split_once(':').unwrap_or(("runi", &secret));
            [
                password.to_owned(),
                STANDARD.encode(Zeroizing::new(format!("{user}:{password}"))),
            ]
            .map(Zeroizing::new)
        });
        Self {
            repository,
            directory,
            credentials,
        }
    }

    fn reference(&self) -> String {
        format!("refs/heads/{}", self.repository.branch)
    }

    /// The newest commit of the branch. This downloads no objects.
    pub(crate) async fn head(&self) -> Result<String, GitError> {
        let reference = self.reference();
        self.git(&["init", "--quiet", "--bare", "--template="])
            .await?;
        let listed = self
            .git(&["ls-remote", "--", &self.repository.url, &reference])
            .await?;
        let found = listed
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .find(|(id, name)| *name == reference && id.len() == 40);
        found
            .map(|(id, _)| id.to_owned())
            .ok_or_else(|| GitError::MissingBranch(self.repository.branch.clone()))
    }

    /// Fetches the branch and returns its commit, which may be newer than [`Self::head`] reported.
    /// Call that method first.
    pub(crate) async fn fetch(&self) -> Result<String, GitError> {
        let wanted = format!("+{}:refs/heads/followed", self.reference());
        self.git(&[
            "fetch",
            "--quiet",
            "--no-tags",
            "--no-recurse-submodules",
            "--",
            &self.repository.url,
            &wanted,
        ])
        .await?;
        Ok(self
            .git(&["rev-parse", "--verify", "refs/heads/followed^{commit}"])
            .await?
            .trim()
            .to_owned())
    }

    /// Whether `commit` is an ancestor of `head`.
    pub(crate) async fn contains(&self, head: &str, commit: &str) -> bool {
        self.git(&["merge-base", "--is-ancestor", commit, head])
            .await
            .is_ok()
    }

    /// Candidate account names for the authors of the commits after `since`, or of all commits if
    /// `since` is not an ancestor of `head`.
    pub(crate) async fn authors(&self, head: &str, since: &str) -> Result<Vec<String>, GitError> {
        let most = format!("--max-count={MAX_COMMITS}");
        let range = format!("{since}..{head}");
        // `since` comes from an artifact, and is untrusted.
        let is_known = since.len() == 40
            && since.bytes().all(|byte| byte.is_ascii_hexdigit())
            && self.contains(head, since).await;

        let log = async |options: &[&str]| {
            self.git(
                &[
                    &["log", &most],
                    options,
                    &[if is_known { &range } else { head }, "--"],
                ]
                .concat(),
            )
            .await
        };

        // A merge counts if it has lines that none of its parents has. If the diffs are too large
        // to read, every merge counts.
        let listed = match log(&[
            "--merges",
            "--cc",
            "--unified=0",
            "--text",
            "--format=%x00%ae",
        ])
        .await
        {
            Ok(merges) => {
                let own = merges
                    .split('\0')
                    .filter(|merge| merge.contains("\n@@@"))
                    .filter_map(|merge| merge.lines().next());
                own.fold(
                    log(&["--no-merges", "--format=%ae"]).await?,
                    |listed, author| listed + author + "\n",
                )
            }
            Err(_) => log(&["--format=%ae"]).await?,
        };

        // The newest ones come first.
        let mut seen = BTreeSet::new();
        let names = listed
            .lines()
            .flat_map(account_names)
            .filter(|name| is_name(name) && seen.insert(*name));
        Ok(names.take(MAX_TEXT).map(str::to_owned).collect())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("git");
        command
            .args(arguments)
            .current_dir(self.directory)
            .env_clear();
        command.envs(
            INHERITED
                .iter()
                .filter_map(|name| Some((name, std::env::var_os(name)?))),
        );

        // Override `HOME`, so that curl does not read the user's `.netrc`.
        command
            .env("HOME", self.directory)
            .env("GIT_DIR", self.directory.join(OBJECTS));
        command.env(
            "GIT_ALLOW_PROTOCOL",
            self.repository.url.split(':').next().unwrap_or_default(),
        );
        command.envs([
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_TERMINAL_PROMPT", "0"),
            ("GIT_NO_REPLACE_OBJECTS", "1"),
            ("GIT_ALLOC_LIMIT", "256m"),
        ]);

        // Pass credentials in the environment, because arguments are visible to all local users.
        let header = self.credentials.as_ref().map(|[_, encoded]| {
            Zeroizing::new(format!("Authorization: Basic {}", encoded.as_str()))
        });
        let settings: Vec<_> = SETTINGS
            .iter()
            .copied()
            .chain(
                header
                    .as_ref()
                    .map(|header| ("http.extraHeader", header.as_str())),
            )
            .collect();
        command.env("GIT_CONFIG_COUNT", settings.len().to_string());
        for (number, (key, value)) in settings.into_iter().enumerate() {
            command
                .env(format!("GIT_CONFIG_KEY_{number}"), key)
                .env(format!("GIT_CONFIG_VALUE_{number}"), value);
        }

        #[cfg(unix)]
        command.process_group(0);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    async fn git(&self, arguments: &[&str]) -> Result<String, GitError> {
        let spawned = self.command(arguments).spawn();
        let mut child = spawned.map_err(GitError::Spawn)?;
        let mut helpers = ProcessGroupGuard(child.id());
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let (status, output, messages) = tokio::select! {
            ended = async { tokio::join!(child.wait(), read(stdout), read(stderr)) } => ended,
            () = tokio::time::sleep(COMMAND_TIMEOUT) => return Err(GitError::Timeout),
            () = grows_too_large(self.directory) => return Err(GitError::TooLarge),
        };
        helpers.0 = None;
        if status.is_ok_and(|status| status.success()) {
            Ok(output)
        } else {
            Err(self.failure(&messages))
        }
    }

    fn failure(&self, messages: &str) -> GitError {
        let line = messages.lines().find_map(|line| {
            line.strip_prefix("fatal: ")
                .or_else(|| line.strip_prefix("error: "))
        });
        let mut reason = line.unwrap_or("git failed").to_owned();

        if reason.contains("could not read Username") {
            return if self.repository.secret.is_empty() {
                GitError::CredentialsRequired
            } else {
                GitError::CredentialsRejected
            };
        }

        // The remote may echo the credentials.
        for secret in self
            .credentials
            .iter()
            .flatten()
            .filter(|secret| !secret.is_empty())
        {
            reason = reason.replace(secret.as_str(), "***");
        }
        GitError::Failed(
            reason
                .chars()
                .filter(|c| !c.is_control())
                .take(MAX_TEXT)
                .collect(),
        )
    }
}

/// Candidate account names for an email address: the address, its local part, and the local part
/// without GitHub's numeric prefix.
fn account_names(address: &str) -> [&str; 3] {
    let local = address.split('@').next().unwrap_or_default();
    let numbered = local
        .split_once('+')
        .filter(|(number, _)| number.bytes().all(|byte| byte.is_ascii_digit()));
    [address, local, numbered.map_or(local, |(_, name)| name)]
}

/// Kills Git's helper processes unless Git has exited normally.
struct ProcessGroupGuard(Option<u32>);

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        #[cfg(unix)]
        if let Some(group) = self
            .0
            .and_then(|id| rustix::process::Pid::from_raw(i32::try_from(id).ok()?))
        {
            let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        }
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        let _ = pipe.take(MAX_OUTPUT).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

async fn grows_too_large(directory: &Path) {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let directory = directory.to_owned();
        if tokio::task::spawn_blocking(move || size(&directory))
            .await
            .is_ok_and(|size| size > MAX_SIZE)
        {
            return;
        }
    }
}

/// The disk usage of a directory in bytes, counting at least one block per file.
fn size(directory: &Path) -> u64 {
    let of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len().max(4096)),
    };
    std::fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(of)
        .sum()
}
