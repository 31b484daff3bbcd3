//! Writes the files of `runi compile --emit rust`. It only replaces files that it has written, and
//! that nobody has changed since.

use crate::error::CommandError;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path};

/// Lists the files with their digests.
const LIST: &str = ".runi-emitted";
/// Cargo changes it in the first build.
const LOCK: &str = "Cargo.lock";

fn digest(content: &[u8]) -> String {
    blake3::hash(content).to_hex().to_string()
}

pub(crate) fn write(
    directory: &Path,
    files: &BTreeMap<String, String>,
) -> Result<(), CommandError> {
    let refused = |why: String| {
        CommandError::usage(format!(
            "cannot write the crate to `{}`: {why}",
            directory.display()
        ))
        .hint("choose a new directory with `--out`, or delete this one")
    };
    if directory.is_file() {
        return Err(
            CommandError::usage(format!("`{}` is a file", directory.display()))
                .hint("choose a new directory with `--out`"),
        );
    }

    let list = fs::read_to_string(directory.join(LIST)).unwrap_or_default();
    let earlier: BTreeMap<&str, &str> = list
        .lines()
        .filter_map(|line| line.split_once(' '))
        .map(|(digest, path)| (path, digest))
        .collect();
    if earlier.is_empty()
        && fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
    {
        return Err(refused("it has files that Runi has not written".to_owned()));
    }

    // The directory may be part of an untrusted workspace, so neither its list nor a link may lead
    // out of it.
    for path in earlier
        .keys()
        .copied()
        .chain(files.keys().map(String::as_str))
        .chain([LIST])
    {
        let is_inside = Path::new(path)
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
        if !is_inside
            || Path::new(path)
                .ancestors()
                .any(|part| part != Path::new("") && directory.join(part).is_symlink())
        {
            return Err(refused(format!(
                "`{}` may lead out of it",
                path.escape_debug()
            )));
        }
        let is_own = |content: Vec<u8>| {
            [LIST, LOCK].contains(&path) || earlier.get(path) == Some(&digest(&content).as_str())
        };
        if directory.join(path).exists() && !fs::read(directory.join(path)).is_ok_and(is_own) {
            return Err(refused(format!(
                "somebody has changed `{}`",
                path.escape_debug()
            )));
        }
    }

    for path in earlier
        .keys()
        .filter(|path| !files.contains_key(**path))
        .map(|path| directory.join(path))
        .filter(|path| path.exists())
    {
        fs::remove_file(&path).map_err(CommandError::io("remove", &path))?;
    }

    let list: String = files
        .iter()
        .map(|(path, text)| format!("{} {path}\n", digest(text.as_bytes())))
        .collect();
    for (path, text) in files
        .iter()
        .map(|(path, text)| (path.as_str(), text))
        .chain([(LIST, &list)])
    {
        let path = directory.join(path);
        path.parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&path, text))
            .map_err(CommandError::io("write", &path))?;
    }
    Ok(())
}
