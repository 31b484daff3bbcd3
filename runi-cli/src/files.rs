//! Reads and changes the files of a workspace.

use crate::error::CommandError;
use crate::shell::Shell;
use runi_model::diagnostics::nearest;
use runi_model::ir::scheme;
use runi_model::name::MANIFEST;
use similar::TextDiff;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Rejects a URL in an argument that only accepts local paths. The message omits the URL, which may
/// contain a password.
pub(crate) fn require_local(argument: &str) -> Result<(), CommandError> {
    match scheme(argument) {
        Some(scheme) => Err(CommandError::usage(format!(
            "this command does not support `{scheme}://` URLs"
        ))
        .hint("download the data, and pass its local path")),
        None => Ok(()),
    }
}

/// For a path that does not exist, the one with the most similar name in the same directory.
pub(crate) fn similar_path(path: &Path) -> Option<PathBuf> {
    if path.symlink_metadata().is_ok() {
        return None;
    }

    let absolute = std::path::absolute(path).ok()?;
    let names: Vec<String> = std::fs::read_dir(absolute.parent()?)
        .ok()?
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .collect();
    nearest(path.file_name()?.to_str()?, &names).map(|name| path.with_file_name(name))
}

pub(crate) fn read(path: &Path) -> Result<String, CommandError> {
    std::fs::read_to_string(path).map_err(CommandError::io("read", path))
}

/// Reads a file. If it does not exist, the text is empty.
pub(crate) fn read_or_empty(path: &Path) -> Result<String, CommandError> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(CommandError::io("read", path)),
    }
}

pub(crate) fn write(path: &Path, text: &str) -> Result<(), CommandError> {
    runi_state::write_file(path, text.as_bytes()).map_err(CommandError::io("write", path))
}

/// Changes the text of `path`, which is relative to `root`. With `dry_run`, prints the change as a
/// diff instead.
pub(crate) fn change(
    root: &Path,
    path: &str,
    old: &str,
    new: &str,
    dry_run: bool,
    shell: &Shell,
) -> Result<(), CommandError> {
    if dry_run {
        shell.print(
            &TextDiff::from_lines(old, new)
                .unified_diff()
                .header(path, path)
                .to_string(),
        );
        return Ok(());
    }
    write(&root.join(path), new)
}

/// Rewrites `Runi.toml` under the settings lock. `change` returns `None` for invalid TOML. `before`
/// runs just before the file is written.
pub(crate) fn change_manifest(
    root: &Path,
    change: impl FnOnce(&str) -> Option<String>,
    before: impl FnOnce() -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let path = root.join(MANIFEST);
    while_locked(root, || {
        let text = change(&read(&path)?);
        let text = text.ok_or_else(|| {
            CommandError::problems("`Runi.toml` is not valid TOML")
                .hint("`runi check` shows the problem")
        })?;

        let _deferred = runi_state::defer_exit();
        before()?;
        write(&path, &text)
    })
}

/// Calls `change` while holding the workspace's settings lock.
pub(crate) fn while_locked<T>(
    root: &Path,
    change: impl FnOnce() -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let path = runi_state::writable_path(root, "settings.lock")?;
    let lock = std::fs::OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(CommandError::io("write", &path))?;
    // Best effort: some network file systems do not support locks.
    let _ = lock.lock();
    change()
}

/// Reads a passphrase, without trailing line breaks.
pub(crate) fn read_passphrase(path: &Path) -> Result<Zeroizing<String>, CommandError> {
    let text = Zeroizing::new(read(path)?);
    match text.trim_end_matches(['\n', '\r']) {
        "" => Err(CommandError::usage(format!(
            "`{}` has no passphrase",
            path.display()
        ))),
        passphrase => Ok(Zeroizing::new(passphrase.to_owned())),
    }
}
