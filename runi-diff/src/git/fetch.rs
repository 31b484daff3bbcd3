//! Fetches a commit from a remote repository. Runs the `git` binary, so that the user's
//! credentials, proxies and SSH keys apply.

use super::error::GitError;
use super::repository::GitRepository;
use super::revision::GitCommit;
use std::path::Path;
use std::process::{Command, Stdio};

/// Fetches one commit into an empty directory, which becomes a bare repository. `reference` is a
/// full name, such as `refs/tags/v1.0.0`, a revision in hex digits, or `HEAD`.
///
/// # Errors
/// If `git` is not installed, the repository cannot be reached, or it does not have the revision.
pub fn fetch(
    address: &str,
    reference: &str,
    directory: &Path,
) -> Result<(GitRepository, GitCommit), GitError> {
    let git = |args: &[&str]| run(directory, address, args);
    git(&["init", "--quiet", "--bare", "."])?;

    let name = match git(&[
        "fetch",
        "--quiet",
        "--depth=1",
        "--no-tags",
        "--",
        address,
        reference,
    ]) {
        Ok(_) => "FETCH_HEAD",
        // Servers accept only ref names and full object IDs.
        Err(error) if reference.len() < 40 && is_id(reference) => {
            git(&[
                "fetch",
                "--quiet",
                "--",
                address,
                "+refs/heads/*:refs/heads/*",
                "+refs/tags/*:refs/tags/*",
            ])
            .map_err(|_| error)?;
            reference
        }
        Err(error) => return Err(error),
    };

    let id = git(&[
        "rev-parse",
        "--verify",
        "--quiet",
        "--end-of-options",
        &format!("{name}^{{commit}}"),
    ])?;
    if is_id(reference) && !id.starts_with(reference) {
        // A tag can look like an id.
        return Err(GitError::FetchFailed {
            address: address.to_owned(),
            reason: format!("`{reference}` is a name there, and not a revision"),
        });
    }

    let repository = GitRepository::discover(directory)?;
    let commit = repository.resolve(id.trim())?;
    Ok((repository, commit))
}

fn is_id(reference: &str) -> bool {
    reference.bytes().all(|b| b.is_ascii_hexdigit())
}

fn run(directory: &Path, address: &str, args: &[&str]) -> Result<String, GitError> {
    let failed = |reason: String| GitError::FetchFailed {
        address: address.to_owned(),
        reason,
    };

    let mut git = Command::new("git");
    // Other transports can execute arbitrary commands or hang.
    git.args(args)
        .current_dir(directory)
        .stdin(Stdio::null())
        .env("GIT_ALLOW_PROTOCOL", "file:git:http:https:ssh");
    for variable in [
        "GIT_DIR",
        "GIT_WORK_TREE",
        "GIT_INDEX_FILE",
        "GIT_OBJECT_DIRECTORY",
    ] {
        git.env_remove(variable);
    }

    let output = git
        .output()
        .map_err(|error| failed(format!("`git` cannot be started: {error}")))?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        // The last line is often just a hint.
        let reason = text
            .lines()
            .find(|line| line.starts_with("fatal:"))
            .or_else(|| text.lines().last())
            .unwrap_or("unknown revision");
        return Err(failed(reason.trim_start_matches("fatal: ").to_owned()));
    }

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
