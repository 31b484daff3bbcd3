//! Reads the join token of a distributed run. It is never an argument, which other users could see.

use crate::cli::GlobalArgs;
use crate::error::CommandError;
use runi_engine::EngineError;
use runi_engine::run::JoinToken;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The environment variable with the token.
pub(super) const VARIABLE: &str = "RUNI_EXECUTOR_TOKEN";

/// The value of `--token-file` that stands for stdin.
pub(super) const STDIN: &str = "-";

/// The rest of a longer line is ignored.
const MAX_BYTES: u64 = 4096;

/// A file that this command has created. Dropping it removes the file.
pub(super) struct TokenFile(PathBuf);

impl Drop for TokenFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// The path of `--token-file` if no such file exists.
pub(crate) fn missing_file(file: Option<&Path>, global: &GlobalArgs) -> Option<PathBuf> {
    let file = file.filter(|file| *file != Path::new(STDIN))?;
    Some(global.directory().join(file)).filter(|path| !path.exists())
}

/// Reads the first line of `file`, or else [`VARIABLE`].
///
/// # Errors
/// If there is neither, the file cannot be read, a stranger may have created it, or the token is
/// too weak.
pub(crate) fn read(file: Option<&Path>, global: &GlobalArgs) -> Result<JoinToken, CommandError> {
    let text = match file {
        Some(file) if file == Path::new(STDIN) => {
            first_line(std::io::stdin()).map_err(CommandError::io("read", "stdin"))?
        }
        Some(file) => {
            let path = global.directory().join(file);
            #[cfg(unix)]
            check_owners(&path)?;

            let line = File::open(path).and_then(first_line);
            line.map_err(CommandError::io("read", file))?
        }
        None => std::env::var(VARIABLE).map(Zeroizing::new).map_err(|_| {
            CommandError::usage("a driver and its executors need the same join token")
                .hint(format!("add `--token-file FILE`, or set `{VARIABLE}`"))
        })?,
    };

    Ok(JoinToken::parse(&text).map_err(EngineError::from)?)
}

/// Like [`read`], but creates a missing file with a random token. Only its owner may read it.
///
/// # Errors
/// As [`read`], and if the file cannot be created.
pub(super) fn for_driver(
    file: Option<&Path>,
    global: &GlobalArgs,
) -> Result<(JoinToken, Option<TokenFile>), CommandError> {
    let Some(path) = missing_file(file, global) else {
        return Ok((read(file, global)?, None));
    };

    let token = JoinToken::random().map_err(EngineError::from)?;
    let directory = path.parent().unwrap_or(Path::new("."));
    runi_state::create_private_file(directory, &path, token.expose().as_bytes())
        .map_err(CommandError::io("create", &path))?;
    Ok((token, Some(TokenFile(path))))
}

/// In a shared directory, anyone could create the file first, or a directory or link that leads to
/// it. They could then join the driver, or pose as the driver of an executor.
#[cfg(unix)]
fn check_owners(file: &Path) -> Result<(), CommandError> {
    use std::os::unix::fs::MetadataExt;

    let failed = CommandError::io("read", file);
    let path = std::path::absolute(file).map_err(&failed)?;
    // A pipe, as in `--token-file <(…)`, has no canonical path.
    let target = path.canonicalize().unwrap_or_else(|_| path.clone());
    let user = rustix::process::geteuid().as_raw();

    for entry in path.ancestors().chain(target.ancestors()) {
        let Some(parent) = entry.parent() else {
            continue;
        };
        let owner = entry.symlink_metadata().map_err(&failed)?.uid();
        let directory = parent.metadata().map_err(&failed)?;

        if is_from_stranger(owner, user, directory.uid(), directory.mode()) {
            let message = format!(
                "cannot trust the token file: `{}` belongs to another user, and others can write \
                 to `{}`",
                entry.display(),
                parent.display()
            );
            return Err(
                CommandError::usage(message).hint("choose another file with `--token-file`")
            );
        }
    }
    Ok(())
}

/// Follows the rule of [`fs.protected_regular`](https://docs.kernel.org/admin-guide/sysctl/fs.html)
/// in Linux, but trusts root, and the group of a setgid directory.
#[cfg(unix)]
fn is_from_stranger(owner: u32, user: u32, directory_owner: u32, directory_mode: u32) -> bool {
    const SETGID: u32 = 0o2000;
    const GROUP_WRITE: u32 = 0o020;
    const OTHERS_WRITE: u32 = 0o002;

    let has = |bit: u32| directory_mode & bit != 0;
    let is_shared = has(OTHERS_WRITE) || (has(GROUP_WRITE) && !has(SETGID));
    is_shared && ![0, user, directory_owner].contains(&owner)
}

fn first_line(input: impl Read) -> std::io::Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(String::new());
    BufReader::new(input.take(MAX_BYTES)).read_line(&mut line)?;
    Ok(line)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::is_from_stranger;

    #[test]
    fn a_token_file_of_another_user_is_not_trusted_in_a_shared_directory() {
        let (root, user, other) = (0, 1000, 1001);
        assert!(is_from_stranger(other, user, root, 0o1777));
        assert!(is_from_stranger(other, user, user, 0o770));
        assert!(is_from_stranger(other, user, root, 0o3777));

        assert!(!is_from_stranger(user, user, root, 0o1777));
        // The directory of a team, whose members run the driver and the executors.
        assert!(!is_from_stranger(other, user, root, 0o2775));
        // A Kubernetes secret.
        assert!(!is_from_stranger(root, user, root, 0o1777));
        // A file or a directory that is mounted into a container.
        assert!(!is_from_stranger(other, root, root, 0o755));
        assert!(!is_from_stranger(other, root, other, 0o775));
    }
}
