//! `runi compile --emit rust`: generates the crate, and writes it. Only files that were generated
//! earlier and are unmodified get overwritten.

use crate::artifact;
use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use runi_emit::{RuniDependency, RuniSource};
use runi_model::release;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path};

/// The features of `runi-embed`, and whether this binary has them.
const FEATURES: [(&str, bool); 6] = [
    ("kafka", cfg!(feature = "kafka")),
    ("kafka-tls", cfg!(feature = "kafka-tls")),
    ("mysql", cfg!(feature = "mysql")),
    ("sqlite", cfg!(feature = "sqlite")),
    ("wasm", cfg!(feature = "wasm")),
    ("xlsx", cfg!(feature = "xlsx")),
];

/// The file that lists the generated files with their digests.
const LIST: &str = ".runi-emitted";
/// Exempt from the modification check, because Cargo rewrites it in the first build.
const LOCK: &str = "Cargo.lock";

/// Writes a crate with the files of the workspace's artifact to `out`. It depends on the Runi sources
/// in `checkout`, or else on this release.
pub(crate) fn emit(
    out: &Path,
    checkout: Option<&Path>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let features = FEATURES.iter().filter(|(_, is_enabled)| *is_enabled);
    let dependency = RuniDependency {
        source: runi_source(checkout, global)?,
        features: features.map(|(name, _)| *name).collect(),
    };

    let workspace = artifact::current(global, shell)?.files()?;
    let files = runi_emit::rust(workspace, &dependency);
    write(&global.directory().join(out), &files)?;

    let text = format!(
        "the crate `{}`; its README.md says how to build and run it",
        out.display()
    );
    shell.status(StatusTone::Good, "Wrote", &text);
    Ok(Exit::Ok)
}

fn runi_source(checkout: Option<&Path>, global: &GlobalArgs) -> Result<RuniSource, CommandError> {
    const HELP: &str = "pass the root of Runi's repository with `--runi-source DIR`";

    let Some(checkout) = checkout else {
        let url = release::repository_url().ok_or_else(|| {
            CommandError::usage("this build of Runi has no release that the crate could depend on")
                .hint(HELP)
        })?;
        let tag = release::TAG.to_owned();
        return Ok(RuniSource::Git { url, tag });
    };

    let library = global.directory().join(checkout).join("runi-embed");
    match library.canonicalize() {
        Ok(path) => Ok(RuniSource::Path(path.to_string_lossy().into_owned())),
        Err(error) => {
            let message = format!("cannot find `{}`: {error}", library.display());
            Err(CommandError::usage(message).hint(HELP))
        }
    }
}

fn digest(content: &[u8]) -> String {
    blake3::hash(content).to_hex().to_string()
}

fn write(directory: &Path, files: &BTreeMap<String, Vec<u8>>) -> Result<(), CommandError> {
    let cannot_write = |why: String| {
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
        return Err(cannot_write(
            "it contains files that Runi did not generate".to_owned(),
        ));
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
            return Err(cannot_write(format!(
                "`{}` may lead out of it",
                path.escape_debug()
            )));
        }
        let is_own = |content: Vec<u8>| {
            [LIST, LOCK].contains(&path) || earlier.get(path) == Some(&digest(&content).as_str())
        };
        if directory.join(path).exists() && !fs::read(directory.join(path)).is_ok_and(is_own) {
            return Err(cannot_write(format!(
                "`{}` was modified",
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
        .map(|(path, content)| format!("{} {path}\n", digest(content)))
        .collect();
    for (path, content) in files
        .iter()
        .map(|(path, content)| (path.as_str(), content.as_slice()))
        .chain([(LIST, list.as_bytes())])
    {
        let path = directory.join(path);
        path.parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&path, content))
            .map_err(CommandError::io("write", &path))?;
    }
    Ok(())
}
