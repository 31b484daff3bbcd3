//! `runi dashboard --out`: writes the pages for a workspace, with the runs in its log.

use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::status::{FollowedLog, InspectedWorkspace};
use crate::workspace;
use runi_catalog::local::LocalSite;
use runi_catalog::pages::{ASSETS, Hosting, PageContext, PageName};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;

pub(super) fn write(out: &Path, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let (workspace, pipelines) =
        workspace::select_pipelines(global, &[], DataFormat::Human, shell)?;
    let root = workspace::root(global)?;
    let options = workspace::run_options(global, &workspace, &root, &pipelines);
    let log = FollowedLog::open(&root, &workspace.environment().name)?;
    let rated = InspectedWorkspace::read(&workspace, &pipelines, &options)?.rate(&log);

    let out = global.directory().join(out);
    let mut earlier = earlier_files(&out)?;
    let mut write = |name: &str, text: &str| {
        let path = out.join(name);
        replace(&path, text, earlier.remove(name)).map_err(CommandError::io("write", &path))
    };

    // Write the assets first, because they mark the directory as a generated site.
    ASSETS
        .iter()
        .try_for_each(|asset| write(asset.name, asset.text))?;

    let context = PageContext {
        hosting: Hosting::Files,
        now: SystemTime::now(),
        allows: &|_, _, _| true,
    };
    let site = LocalSite {
        rated: &rated,
        runs: &log.runs,
        active: &[],
    };
    for file in BTreeSet::from_iter(site.files(&context)) {
        if let Some(page) = PageName::parse(&file).and_then(|name| site.render(&context, name, ""))
        {
            write(&file, &page)?;
        }
    }

    for name in earlier {
        std::fs::remove_file(out.join(&name))
            .map_err(CommandError::io("remove", out.join(&name)))?;
    }

    shell.status(
        StatusTone::Good,
        "Built",
        &format!(
            "the pages of {}; open this file in a browser",
            plural(rated.catalog.datasets.len() as u64, "dataset")
        ),
    );
    shell.print(&out.join(PageName::Datasets.file()).display().to_string());
    Ok(Exit::Ok)
}

/// The files of an earlier build. Creates the directory if it is missing.
fn earlier_files(out: &Path) -> Result<BTreeSet<String>, CommandError> {
    let list = || -> io::Result<BTreeSet<String>> {
        std::fs::create_dir_all(out)?;
        std::fs::read_dir(out)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    };
    let mut names = list().map_err(|error| {
        CommandError::io("use", out)(error).hint("choose another directory with `--out`")
    })?;
    let is_asset = |name: &String| ASSETS.iter().any(|asset| asset.name == name);
    names.retain(|name| is_asset(name) || PageName::parse(name).is_some());
    match names.first() {
        Some(name) if !names.iter().any(is_asset) => Err(CommandError::usage(format!(
            "`{}` has `{name}` of another site",
            out.display()
        ))
        .hint("choose another directory with `--out`")),
        _ => Ok(names),
    }
}

/// Writes a file. An existing one is removed first, in case it is a symbolic link.
fn replace(path: &Path, text: &str, exists: bool) -> io::Result<()> {
    if exists {
        std::fs::remove_file(path)?;
    }
    std::fs::File::create_new(path)?.write_all(text.as_bytes())
}
