//! `runi contract history`: lists the versions of a contract in git.

use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::table;
use crate::shell::Shell;
use crate::workspace;
use clap::Args;
use runi_diff::ItemStatus;
use runi_diff::git::GitRepository;
use runi_diff::history::ContractVersion;
use runi_model::diagnostics::nearest;
use runi_model::scalar::Date;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi contract history Order
  runi contract history Order --from v1.2.0 --format json")]
pub(crate) struct ContractHistoryArgs {
    /// Contract, which may have been deleted
    #[arg(value_name = "CONTRACT")]
    pub name: String,
    /// Newest commit to include (default: HEAD)
    #[arg(long, value_name = "REF")]
    pub from: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// How many rules of a version are listed.
const RULES_SHOWN: usize = 4;

pub(super) fn exec(
    args: &ContractHistoryArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let versions = versions(&args.name, args.from.as_deref(), global)?;

    match args.format {
        DataFormat::Json => {
            let value: Vec<serde_json::Value> = versions.iter().map(to_json).collect();
            shell.print_json(&value)?;
        }
        DataFormat::Human => {
            let rows: Vec<Vec<String>> = versions.iter().map(row).collect();
            shell.print(&table(
                &["version", "commit", "date", "author", "change", "what"],
                &[],
                &rows,
            ));
            if versions
                .last()
                .is_some_and(|version| version.is_shallow_boundary)
            {
                shell.note(
                    "older versions are missing, because this is a shallow clone; \
                     `git fetch --unshallow` fetches them",
                );
            }
        }
    }
    Ok(Exit::Ok)
}

/// All versions of a contract, at least one.
pub(super) fn versions(
    name: &str,
    from: Option<&str>,
    global: &GlobalArgs,
) -> Result<Vec<ContractVersion>, CommandError> {
    let repository = GitRepository::discover(&workspace::root(global)?)?;
    let commit = match from {
        Some(revision) => repository.resolve(revision)?,
        None => repository.head_commit()?,
    };
    let versions = runi_diff::history::versions(&repository, name, &commit, &workspace::engine)?;
    if versions.is_empty() {
        let message = format!(
            "no contract `{name}` in {}",
            from.unwrap_or("the history of HEAD")
        );
        let (current, _) = workspace::check(global)?;
        let contracts = current.contracts();
        let names = contracts.iter().map(|entry| &entry.binding.contract.name);
        return Err(CommandError::usage(message).suggest(
            nearest(name, names).filter(|near| *near != name),
            "`runi contract hash` lists all contracts; one that was never committed has no history",
        ));
    }
    Ok(versions)
}

fn row(version: &ContractVersion) -> Vec<String> {
    let number = version
        .parsed
        .as_ref()
        .and_then(|parsed| parsed.contract.version);
    vec![
        number.map_or_else(|| "–".to_owned(), |number| number.to_string()),
        version.commit.id.short(),
        Date::from_unix(version.commit.seconds).to_string(),
        version.commit.author.clone(),
        change(version),
        details(version),
    ]
}

fn change(version: &ContractVersion) -> String {
    match version.status {
        _ if version.problem.is_some() => "unreadable".to_owned(),
        ItemStatus::Added => "added".to_owned(),
        ItemStatus::Removed => "removed".to_owned(),
        ItemStatus::Moved if version.changes.is_empty() => "moved".to_owned(),
        ItemStatus::Moved | ItemStatus::Changed => version.bump.to_string(),
    }
}

/// The reason why the version cannot be read, or else the first rules of its changes, or else the
/// message of the commit.
fn details(version: &ContractVersion) -> String {
    if let Some(problem) = &version.problem {
        return problem.clone();
    }
    if version.changes.is_empty() {
        return version.commit.summary.clone();
    }
    let rules = version.changes.iter().map(|change| {
        format!("{} {}", change.rule.id, change.part)
            .trim()
            .to_owned()
    });
    let shown: Vec<String> = rules.take(RULES_SHOWN).collect();
    match version.changes.len().saturating_sub(RULES_SHOWN) {
        0 => shown.join(", "),
        hidden => format!("{} and {hidden} more", shown.join(", ")),
    }
}

fn to_json(version: &ContractVersion) -> serde_json::Value {
    let parsed = version.parsed.as_ref();
    let changes = version.changes.iter().map(|change| {
        serde_json::json!({
            "rule": change.rule.id,
            "part": change.part,
            "message": change.message,
            "consumer": change.consumer,
            "producer": change.producer,
        })
    });

    serde_json::json!({
        "version": parsed.and_then(|parsed| parsed.contract.version),
        "hash": parsed.map(|parsed| parsed.contract.hash()),
        "commit": version.commit.id.to_string(),
        "author": version.commit.author,
        "date": Date::from_unix(version.commit.seconds).to_string(),
        "summary": version.commit.summary,
        "status": version.status,
        "path": version.path,
        "problem": version.problem,
        "bump": version.bump,
        "changes": changes.collect::<Vec<_>>(),
        "complete": !version.is_shallow_boundary,
    })
}
