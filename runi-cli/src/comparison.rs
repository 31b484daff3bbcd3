//! Compares two versions for `runi diff`, `ci`, `changelog` and `contract bump`, and queries
//! current data if requested.

use crate::cli::GlobalArgs;
use crate::commands::run::enforce_shutdown_timeout;
use crate::error::CommandError;
use crate::interrupt::interrupt_flag;
use crate::render::status::run_name;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_diff::git::GitRepository;
use runi_diff::{CompareOptions, DiffRequest, LiveDrift, WorkspaceDiff};
use runi_engine::run::{RunOptions, scenario_digest};
use runi_engine::runner::IntervalRange;
use runi_lang::workspace::{FileTree, WorkingCopy, Workspace};
use runi_model::contract::CompatibilityHistory;
use runi_model::data_diff::{ChangeThreshold, DataDiff};
use runi_model::diagnostics::workspace::MISSING_PATH;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::scalar::{Date, SemanticVersion};
use runi_test::data_diff::{WorkspaceVersion, compare_versions};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The default number of samples for each kind of difference.
pub(crate) const SAMPLES: u16 = 3;

/// The flags that `--with-data` enables.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct RowComparisonArgs {
    /// Fail if more rows of a dataset are added, removed or changed, such as 0 or 2.5%
    #[arg(long, value_name = "LIMIT", requires = "with_data")]
    pub max_changed_rows: Option<ChangeThreshold>,
    /// Sample rows to show for each kind of difference (default: 3)
    #[arg(long, value_name = "N", requires = "with_data")]
    pub samples: Option<u16>,
    /// Interval for scenarios with `@interval`, such as 2026-01-05 (default: the last complete one)
    #[arg(long, value_name = "TIME", requires = "with_data")]
    pub start: Option<Interval>,
}

#[derive(Debug, Default)]
pub(crate) struct ComparisonOptions {
    /// Overrides the history in `@compatibility` of each contract.
    pub history: Option<CompatibilityHistory>,
    /// The environment whose data is queried. Empty for the selected one.
    pub with_data: Option<String>,
    /// The settings of the data diff, which `with_data` turns on.
    pub rows: RowComparisonArgs,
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
    shell: &Shell,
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
        let (mut head, pipelines) = valid_pipelines(&pair.head.tree, environment)?;
        let (mut base, written) = valid_pipelines(&pair.base.tree, environment)?;

        let (old, new) = (
            runnable(&mut base, &written)?,
            runnable(&mut head, &pipelines)?,
        );
        let versions = [(&base, old.as_slice()), (&head, new.as_slice())];
        diff.data = Some(compare_rows(versions, &options.rows, &root, global, shell)?);

        let evidence = runi_diff::EvidenceOptions {
            base: &written,
            head: &pipelines,
            environment: &head.environment().name,
            root: &root,
            denies_inference: [&head, &base]
                .iter()
                .any(|it| it.manifest().denies_inference),
            samples: usize::from(options.rows.samples.unwrap_or(SAMPLES)),
        };
        let data = runi_engine::SourceProbe(workspace::connectors(global, &base, &root));
        runi_diff::add_evidence(&mut diff, &data, evidence);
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

/// Applies [`Shell::complete_commands`] to the findings.
pub(crate) fn complete_commands(diff: &mut WorkspaceDiff, shell: &Shell) {
    for finding in diff.items.iter_mut().flat_map(|item| &mut item.findings) {
        finding.change.message = shell.complete_commands(&finding.change.message);
        finding.help = shell.complete_commands(&finding.help);
    }
}

/// Runs the scenarios that differ between the base and the head, and compares their outputs.
fn compare_rows(
    [base, head]: [(&Workspace, &[Pipeline]); 2],
    args: &RowComparisonArgs,
    root: &Path,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<DataDiff, CommandError> {
    let range = IntervalRange {
        start: args.start,
        end: args.start,
    };
    let now = now();
    let bind = |pipeline: &Pipeline| -> Result<Pipeline, CommandError> {
        let intervals = pipeline
            .interval
            .map(|unit| range.intervals(unit, pipeline.zone(), now));
        let interval = intervals.transpose()?.and_then(|all| all.first().copied());
        Ok(interval.map_or_else(|| pipeline.clone(), |interval| pipeline.during(interval)))
    };
    let old: Vec<Pipeline> = base.1.iter().map(bind).collect::<Result<_, _>>()?;
    let new: Vec<Pipeline> = head.1.iter().map(bind).collect::<Result<_, _>>()?;

    // Handle signals, so that the staged rows are removed.
    let interrupt = interrupt_flag();
    enforce_shutdown_timeout(Arc::clone(&interrupt));
    let version = |workspace, pipelines| WorkspaceVersion {
        workspace,
        pipelines,
        options: RunOptions {
            interrupt: Arc::clone(&interrupt),
            ..workspace::run_options(global, workspace, root, pipelines)
        },
    };

    let mut announced = BTreeSet::new();
    let mut announce = |pipeline: &Pipeline| {
        if announced.insert(pipeline.slug.clone()) {
            let name = run_name(&pipeline.slug, pipeline.during.as_ref());
            shell.status(StatusTone::Note, "Running", &name);
        }
    };
    let samples = usize::from(args.samples.unwrap_or(SAMPLES));
    let diff = compare_versions(
        &version(base.0, &old),
        &version(head.0, &new),
        samples,
        &mut announce,
    )?;

    Ok(DataDiff {
        threshold: args.max_changed_rows,
        ..diff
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

/// The pipelines that may run. Some errors, such as those of the privacy proof, leave a pipeline.
fn runnable(
    workspace: &mut Workspace,
    pipelines: &[Pipeline],
) -> Result<Vec<Pipeline>, CommandError> {
    let report = workspace.check(workspace::engine)?;
    let errors = report
        .diagnostics
        .iter()
        .filter(|it| it.is_error() && it.code != MISSING_PATH.id);
    let invalid: BTreeSet<&str> = errors.map(|error| error.span.path.as_str()).collect();

    let is_valid = |pipeline: &&Pipeline| !invalid.contains(pipeline.origin.path.as_str());
    Ok(pipelines.iter().filter(is_valid).cloned().collect())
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
