//! Compares two versions for `runi diff`, `ci`, `changelog` and `contract bump`, and queries
//! current data if requested.

use crate::cli::GlobalArgs;
use crate::error::CommandError;
use crate::workspace;
use runi_diff::git::GitRepository;
use runi_diff::{CompareOptions, DiffRequest, LiveDrift, WorkspaceDiff};
use runi_engine::run::scenario_digest;
use runi_lang::workspace::{FileTree, WorkingCopy, Workspace};
use runi_model::contract::CompatibilityHistory;
use runi_model::ir::Pipeline;
use runi_model::scalar::{Date, SemanticVersion};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct ComparisonOptions {
    /// Overrides the history in `@compatibility` of each contract.
    pub history: Option<CompatibilityHistory>,
    /// The environment whose data is queried. Empty for the selected one.
    pub with_data: Option<String>,
    /// Whether the actual columns of sources are compared with their contracts.
    pub live: bool,
    /// The date for `@accept` and deprecations. `None` for today.
    pub today: Option<Date>,
}

pub(crate) struct WorkspaceComparison {
    pub diff: WorkspaceDiff,
    pub workspace: String,
    /// The workspace's directory in the repository, with a trailing `/`.
    pub prefix: String,
    /// The workspace's version in the base.
    pub version_before: Option<SemanticVersion>,
}

pub(crate) fn compare(
    request: &DiffRequest,
    options: &ComparisonOptions,
    global: &GlobalArgs,
) -> Result<WorkspaceComparison, CommandError> {
    let root = root(request, global)?;
    let mut pair = request.open(&root)?;
    if let Some(environment) = &global.env {
        pair.select_environment(environment)?;
    }

    let today = options.today.unwrap_or_else(today);
    let mut diff = runi_diff::compare(
        &pair,
        &CompareOptions {
            today,
            history: options.history.clone(),
            make_engine: &workspace::engine,
        },
    )?;

    if let Some(environment) = &options.with_data {
        let environment = if environment.is_empty() {
            global.env.as_deref()
        } else {
            Some(environment.as_str())
        };
        let (head, mut pipelines) = valid_pipelines(&pair.head.tree, environment)?;
        // The pipelines of the base wrote the current data.
        let (base, written) = valid_pipelines(&pair.base.tree, environment)?;
        pipelines.extend(written);
        let denies_inference = [&head, &base]
            .iter()
            .any(|version| version.manifest().denies_inference);
        let name = &head.environment().name;
        let data = runi_engine::SourceProbe(workspace::connectors(global, &head, &root));
        runi_diff::add_evidence(&mut diff, &data, &pipelines, name, &root, denies_inference);
    }

    if options.live {
        let (head, pipelines) = valid_pipelines(&pair.head.tree, global.env.as_deref())?;
        let level = pair.settings().level(LiveDrift::RULE);
        let data = runi_engine::SourceProbe(workspace::connectors(global, &head, &root));
        runi_diff::add_live_drift(&mut diff, &data, &pipelines, &root, level);
    }

    let prefix = pair.repository.as_ref().map_or_else(String::new, prefix_in);
    Ok(WorkspaceComparison {
        diff,
        workspace: pair.head.manifest.name.clone(),
        prefix,
        version_before: pair.base.manifest.version,
    })
}

/// The slugs of the scenarios that are new, or whose output may differ from the base's. Falls back
/// to the default environment if the base lacks the selected one.
pub(crate) fn changed_scenarios(
    request: &DiffRequest,
    global: &GlobalArgs,
) -> Result<Vec<String>, CommandError> {
    let pair = request.open(&root(request, global)?)?;
    let environment = global
        .env
        .as_deref()
        .filter(|name| pair.base.manifest.environments.contains_key(*name));
    let (_, base) = valid_pipelines(&pair.base.tree, environment)?;
    let (workspace, head) = valid_pipelines(&pair.head.tree, environment)?;

    let digests = |pipelines: &[Pipeline]| -> BTreeMap<_, _> {
        pipelines
            .iter()
            .map(|pipeline| {
                (
                    pipeline.slug.clone(),
                    (scenario_digest(pipeline), pipeline.variables.clone()),
                )
            })
            .collect()
    };
    let (before, now) = (digests(&base), digests(&head));

    // A scenario with errors counts as changed, so that the errors are reported.
    let is_changed = |slug: &String| {
        now.get(slug)
            .is_none_or(|digest| before.get(slug) != Some(digest))
    };
    Ok(workspace
        .scenarios()
        .map(|(_, facts)| facts.slug.clone())
        .filter(is_changed)
        .collect())
}

/// A workspace's directory in its repository, with a trailing `/`. Empty at the root, and without a
/// repository.
pub(crate) fn prefix(root: &Path) -> String {
    GitRepository::discover(root)
        .map_or_else(|_| String::new(), |repository| prefix_in(&repository))
}

fn prefix_in(repository: &GitRepository) -> String {
    match repository.prefix() {
        "" => String::new(),
        folder => format!("{folder}/"),
    }
}

/// The directory to compare in. A bare repository has no `Runi.toml` on disk, and two paths can be
/// compared without a workspace.
fn root(request: &DiffRequest, global: &GlobalArgs) -> Result<PathBuf, CommandError> {
    let start = global.directory();
    if let Some(root) = WorkingCopy::find(start) {
        return Ok(root);
    }
    let is_bare = GitRepository::discover(start).is_ok_and(|repository| repository.is_bare());
    if is_bare || matches!(request, DiffRequest::Paths(..)) {
        Ok(start.to_owned())
    } else {
        workspace::root(global)
    }
}

/// The workspace, and the pipelines of all scenarios without errors. `runi check` reports the
/// others.
fn valid_pipelines(
    tree: &Arc<dyn FileTree>,
    environment: Option<&str>,
) -> Result<(Workspace, Vec<Pipeline>), CommandError> {
    let mut workspace = Workspace::with_tree(Arc::clone(tree), environment)?;
    workspace.check(workspace::engine)?;
    let pipelines = workspace.pipelines(&*workspace::engine(), &[])?;
    Ok((workspace, pipelines))
}

/// Today, in UTC.
pub(crate) fn today() -> Date {
    Date::from_unix(now())
}

/// The current time in Unix seconds.
pub(crate) fn now() -> i64 {
    let since_epoch = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since_epoch.as_secs()).unwrap_or_default()
}
