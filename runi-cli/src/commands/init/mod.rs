//! `runi init`: creates a workspace from a template, or for existing data.

mod data;
mod database;
mod topics;
mod workflow;

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::new_files::NewFiles;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_model::diagnostics::nearest;
use runi_model::name::slug;
use runi_model::release;
use runi_model::text::shell_word;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi init
  runi init demo --template empty
  runi init bank --template finance
  runi init shop --from data/orders.csv
  runi init shop --from postgres://ann@localhost/shop
  runi init shop --from kafka://localhost:9092")]
pub(crate) struct InitArgs {
    /// Directory of the workspace, which is created if it does not exist
    #[arg(value_name = "DIR", default_value = ".")]
    pub path: PathBuf,
    /// Template for the files
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub template: String,
    /// Generate a contract and a scenario for each dataset in these files, directories or database
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "template")]
    pub from: Vec<PathBuf>,
    /// List the templates
    #[arg(long)]
    pub list: bool,
}

struct WorkspaceTemplate {
    name: &'static str,
    description: &'static str,
    /// The path and the text of each file.
    files: &'static [(&'static str, &'static str)],
}

macro_rules! template {
    ($name:literal, $description:literal, [$($file:literal),* $(,)?]) => {
        WorkspaceTemplate {
            name: $name,
            description: $description,
            files: &[$((
                $file,
                include_str!(concat!(
                    env!("CARGO_MANIFEST_DIR"), "/../templates/", $name, "/", $file
                )),
            )),*],
        }
    };
}

const TEMPLATES: &[WorkspaceTemplate] = &[
    template!(
        "default",
        "a working example with data, contracts, a feature and goldens",
        [
            ".github/workflows/deploy.yml",
            ".github/workflows/runi.yml",
            ".gitignore",
            ".pre-commit-config.yaml",
            "README.md",
            "Runi.toml",
            "contracts/orders.contract",
            "data/orders.csv",
            "features/orders.dsl",
            "golden/orders.csv",
            "golden/sizes.jsonl",
        ]
    ),
    template!(
        "empty",
        "Runi.toml and empty directories",
        [
            ".gitignore",
            "Runi.toml",
            "contracts/README.md",
            "features/README.md"
        ]
    ),
    template!(
        "finance",
        "FINOS FDC3 and CDM contracts, with mappings between them",
        [
            ".gitignore",
            "README.md",
            "Runi.toml",
            "contracts/cdm.contract",
            "contracts/fdc3.contract",
            "contracts/internal.contract",
            "contracts/outbound.contract",
            "data/cdm/parties.jsonl",
            "data/cdm/persons.jsonl",
            "data/cdm/securities.jsonl",
            "data/cdm/trades.jsonl",
            "data/executions.csv",
            "data/fdc3/contacts.jsonl",
            "data/fdc3/instruments.jsonl",
            "data/fdc3/organizations.jsonl",
            "data/fdc3/trades.jsonl",
            "data/security_master.csv",
            "features/instruments.dsl",
            "features/parties.dsl",
            "features/trades.dsl",
            "golden/cdm_parties.jsonl",
            "golden/cdm_securities.jsonl",
            "golden/cdm_trades.jsonl",
            "golden/fdc3_instruments.jsonl",
            "golden/fdc3_organizations.jsonl",
            "golden/fdc3_trades.jsonl",
        ]
    ),
];

/// Writes the files of a template, unless one of them exists.
pub(super) fn exec(
    args: &InitArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if args.list {
        let lines: Vec<String> = TEMPLATES
            .iter()
            .map(|template| format!("{:10} {}", template.name, template.description))
            .collect();
        shell.print(&lines.join("\n"));
        return Ok(Exit::Ok);
    }

    let target = global.directory().join(&args.path);
    if !args.from.is_empty() {
        let InferredWorkspace { files, found } = infer(&target, &args.from, None, global, shell)?;
        reject_existing(&target, files.iter().map(|(path, _)| path.as_str()))?;
        let count = files.len();
        let has_outside_data = files
            .iter()
            .any(|(_, text)| text.contains("[env.dev.sources."));
        write_files(&target, files)?;

        shell.status(StatusTone::Note, "Read", &found);
        if has_outside_data {
            shell.note(
                "the data is outside the workspace, so only `dev` reads it, through \
                 `[env.dev.sources]` in `Runi.toml`; for other environments, copy it into the workspace",
            );
        }
        print_created(&args.path, count, &["check", "run"], global, shell);
        return Ok(Exit::Ok);
    }

    let Some(template) = TEMPLATES
        .iter()
        .find(|template| template.name == args.template)
    else {
        let names = TEMPLATES.iter().map(|template| template.name);
        let error = CommandError::usage(format!("unknown template `{}`", args.template));
        return Err(error.suggest(
            nearest(&args.template, names),
            "`runi init --list` lists all templates",
        ));
    };

    reject_existing(&target, template.files.iter().map(|(path, _)| *path))?;
    let name = workspace_name(&target);
    let files = template.files.iter().map(|(path, text)| {
        let text = workflow::with_released_action(text, release::REPOSITORY);
        (path, text.replace("my-workspace", &name))
    });
    write_files(&target, files)?;

    print_created(
        &args.path,
        template.files.len(),
        &["check", "run", "test"],
        global,
        shell,
    );
    Ok(Exit::Ok)
}

/// A workspace for existing data.
pub(super) struct InferredWorkspace {
    /// The path and the text of each file.
    pub files: Vec<(String, String)>,
    /// A summary of the input, such as `3 tables`.
    found: String,
}

/// Infers a workspace in `target` from data files, a database or Kafka, without writing anything.
///
/// `rows` limits how many rows of a file are sampled. The contract then has types but no rules,
/// because later rows may violate them.
pub(super) fn infer(
    target: &Path,
    from: &[PathBuf],
    rows: Option<u64>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    if from
        .first()
        .and_then(|url| runi_model::ir::scheme(url.to_str()?))
        == Some(runi_model::ir::KAFKA)
    {
        return topics::infer(target, from, shell);
    }

    if let [url] = from
        && let Some(url) = url
            .to_str()
            .filter(|url| runi_model::ir::database(url).is_some())
    {
        return database::infer_from_server(target, url, shell);
    }

    if let [file] = from
        && let Some(system) = crate::database_tables::detect_system(&global.directory().join(file))
    {
        return database::infer_from_file(target, system, &global.directory().join(file), shell);
    }

    data::infer(target, from, rows, global, shell)
}

/// The name of the directory, if it can be the name of a workspace.
fn workspace_name(target: &Path) -> String {
    let absolute = std::path::absolute(target).unwrap_or_else(|_| target.to_owned());
    let name = slug(
        &absolute
            .components()
            .next_back()
            .map_or_else(String::new, |name| {
                name.as_os_str().to_string_lossy().into_owned()
            }),
    );
    if name.is_empty() {
        "my-workspace".to_owned()
    } else {
        name
    }
}

/// Returns an error if one of the files exists.
pub(super) fn reject_existing<'p>(
    target: &Path,
    paths: impl Iterator<Item = &'p str>,
) -> Result<(), CommandError> {
    let existing: Vec<&str> = paths
        .filter(|path| target.join(path).symlink_metadata().is_ok())
        .collect();
    if existing.is_empty() {
        return Ok(());
    }
    Err(CommandError::usage(format!(
        "`{}` already contains {}",
        target.display(),
        existing.join(", ")
    ))
    .hint("nothing was written; choose another directory"))
}

/// Reports the new workspace, and the `commands` to start with.
pub(super) fn print_created(
    path: &Path,
    files: usize,
    commands: &[&str],
    global: &GlobalArgs,
    shell: &Shell,
) {
    let directory = global.directory.as_ref();
    let path = directory.map_or_else(|| path.to_owned(), |directory| directory.join(path));
    let path = &path.components().collect::<PathBuf>();

    shell.status(
        StatusTone::Good,
        "Created",
        &format!("a workspace in `{}` ({files} files)", path.display()),
    );
    let directory_flag = if path == Path::new(".") {
        String::new()
    } else {
        format!(" -C {}", shell_word(&path.to_string_lossy()))
    };
    let commands: Vec<String> = commands
        .iter()
        .map(|command| format!("runi{directory_flag} {command}"))
        .collect();
    shell.help(&format!("run `{}`", commands.join(" && ")));
}

/// Writes new files, given as paths in `target` and their texts. Writes all or none, because a
/// second attempt would reject a partial workspace.
pub(super) fn write_files(
    target: &Path,
    files: impl IntoIterator<Item = (impl AsRef<Path>, impl AsRef<str>)>,
) -> Result<(), CommandError> {
    let mut created = NewFiles::default();
    for (path, text) in files {
        let path = target.join(path);
        created
            .write(&path, text.as_ref())
            .map_err(CommandError::io("write", &path))?;
    }

    created.keep();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(folder: &Path, base: &Path, found: &mut Vec<String>) {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            // Left by manual runs in the checkout.
            if path.ends_with(".runi") || path.ends_with("out") {
                continue;
            }
            if path.is_dir() {
                files(&path, base, found);
            } else {
                found.push(
                    path.strip_prefix(base)
                        .unwrap()
                        .to_string_lossy()
                        .replace('\\', "/"),
                );
            }
        }
    }

    #[test]
    fn init_writes_every_file_of_a_template() {
        for WorkspaceTemplate {
            name,
            files: listed,
            ..
        } in TEMPLATES
        {
            let base = Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("../templates")
                .join(name);
            let mut found = Vec::new();
            files(&base, &base, &mut found);
            found.sort();
            let mut listed: Vec<&str> = listed.iter().map(|(path, _)| *path).collect();
            listed.sort_unstable();
            assert_eq!(found, listed, "{name}");
        }
    }
}
