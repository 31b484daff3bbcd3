//! Loads the REPL's tables from a workspace or data files, and hosts its exports.

use super::ReplArgs;
use crate::cli::{DataFormat, GlobalArgs};
use crate::commands::init;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use crate::{comparison, workspace};
use runi_engine::run::RunOptions;
use runi_engine::runner::IntervalRange;
use runi_io::ErrorCategory;
use runi_lang::workspace::{FileTree, MemoryTree, WorkingCopy, Workspace};
use runi_model::ir::{Pipeline, scheme};
use runi_repl::{ExportHost, ReplCatalog, ReplError, ReplSession};
use runi_test::labels::sensitive_columns;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of rows to infer a file's types from. Reading a large file in full would delay the
/// first prompt.
const SAMPLE: u64 = 100_000;

/// The only table without a workspace and without files. A query always needs a source.
const ONE_ROW_FILE: &str = "dual.csv";

#[derive(Debug, Clone)]
pub(super) struct ReplDataSource {
    /// The paths of its data are absolute.
    pub args: ReplArgs,
    global: GlobalArgs,
    scratch: PathBuf,
}

impl ReplDataSource {
    /// Only checks that the files or the workspace exist, so that the prompt appears immediately.
    pub(super) fn new(
        args: &ReplArgs,
        global: &GlobalArgs,
        scratch: &Path,
    ) -> Result<Self, CommandError> {
        let mut args = args.clone();
        let has_no_tables = args.data.is_empty()
            && args.select.is_empty()
            && global.directory().is_dir()
            && workspace::root(global).is_err();
        if has_no_tables {
            let path = scratch.join(ONE_ROW_FILE);
            std::fs::write(&path, "dummy\nX\n").map_err(CommandError::io("write", &path))?;
            args.data.push(path);
        } else if args.data.is_empty() {
            workspace::root(global)?;
        }

        for path in args
            .data
            .iter_mut()
            .filter(|path| path.to_str().and_then(scheme).is_none())
        {
            *path = global
                .directory()
                .join(&path)
                .canonicalize()
                .map_err(CommandError::io("read", path.clone()))?;
        }

        Ok(Self {
            args,
            global: global.clone(),
            scratch: scratch.to_owned(),
        })
    }

    pub(super) fn width(&self) -> Option<usize> {
        let terminal_width = || {
            console::Term::stdout()
                .size_checked()
                .map(|(_, columns)| columns.max(10))
        };
        self.args.width.or_else(terminal_width).map(usize::from)
    }

    /// Compiles the workspace, or infers the contracts of the data. If the workspace has errors,
    /// prints them and fails.
    pub(super) fn load(
        &self,
        is_interactive: bool,
        shell: &Shell,
    ) -> Result<ReplSession, CommandError> {
        if is_interactive && self.args.data == [self.scratch.join(ONE_ROW_FILE)] {
            shell.note("there is no workspace here; `runi repl FILE…` opens data files");
        }

        let catalog = if self.args.data.is_empty() {
            self.workspace_catalog(shell)?
        } else {
            self.data_catalog(shell)?
        };
        Ok(ReplSession::new(
            catalog,
            self.args.limit as usize,
            is_interactive,
        ))
    }

    fn workspace_catalog(&self, shell: &Shell) -> Result<ReplCatalog, CommandError> {
        let (workspace, mut pipelines) =
            workspace::select_pipelines(&self.global, &self.args.select, self.args.format, shell)?;

        let mut chosen = BTreeSet::new();
        for pipeline in &mut pipelines {
            let Some(unit) = pipeline.interval else {
                continue;
            };
            let intervals = IntervalRange {
                start: self.args.start,
                end: self.args.start,
            }
            .intervals(unit, pipeline.zone(), comparison::now())?;
            if let Some(interval) = intervals.first() {
                *pipeline = pipeline.during(*interval);
                chosen.insert(interval.to_string());
            }
        }

        if chosen.is_empty() && self.args.start.is_some() {
            return Err(CommandError::ignored_flag(
                "--start",
                "scenarios with an `@interval`",
            ));
        }
        for interval in chosen.iter().filter(|_| self.args.start.is_none()) {
            shell.note(&format!(
                "the interval is {interval}; `--start` chooses another one"
            ));
        }

        Ok(ReplCatalog::of_workspace(
            &workspace,
            pipelines,
            self.options(&workspace, &workspace::root(&self.global)?),
        ))
    }

    fn data_catalog(&self, shell: &Shell) -> Result<ReplCatalog, CommandError> {
        let files = init::infer(
            &self.scratch,
            &self.args.data,
            Some(SAMPLE),
            &self.global,
            shell,
        )?
        .files;
        let global = GlobalArgs {
            files: Some(Arc::new(MemoryTree::new(files))),
            env: None,
            variables: Vec::new(),
            ..self.global.clone()
        };
        let (workspace, pipelines) =
            workspace::select_pipelines(&global, &[], DataFormat::Human, shell)?;

        let mut hidden = self.sensitive_names(&pipelines)?;
        hidden.extend(self.labeled_columns(&pipelines, &workspace, &self.scratch)?);
        Ok(ReplCatalog::of_data(
            pipelines,
            &hidden,
            self.options(&workspace, &self.scratch),
        ))
    }

    /// The sensitive columns of the files that the `inferred` pipelines read, as `workspace` and
    /// their stored state tell.
    fn labeled_columns(
        &self,
        inferred: &[Pipeline],
        workspace: &Workspace,
        root: &Path,
    ) -> Result<BTreeSet<String>, CommandError> {
        let options = self.options(workspace, root);
        let mut names = BTreeSet::new();

        for (_, source) in inferred.iter().flat_map(Pipeline::sources) {
            let mut location = source.location.clone();
            let path = self.scratch.join(&location.path);
            location.path = path.to_string_lossy().replace('\\', "/");

            let contract = source.contract.as_ref().map(|bound| &bound.contract);
            names.extend(sensitive_columns(workspace, &location, contract, &options)?);
        }
        Ok(names)
    }

    /// The sensitive column names of the workspaces that contain the data or the working directory.
    /// Without them, opening a file directly would bypass the masks.
    fn sensitive_names(&self, inferred: &[Pipeline]) -> Result<BTreeSet<String>, CommandError> {
        let paths = self
            .args
            .data
            .iter()
            .map(PathBuf::as_path)
            .filter(|path| path.is_absolute())
            .chain([self.global.directory()]);

        let mut names = BTreeSet::new();
        for root in paths.filter_map(WorkingCopy::find).collect::<BTreeSet<_>>() {
            let mut workspace = Workspace::open(&root, None)?;
            workspace.check(workspace::engine)?;
            let labeled: Vec<String> = workspace
                .contracts()
                .iter()
                .flat_map(|entry| entry.binding.contract.sensitive_fields())
                .collect();

            // An error in a contract can lose a label, and one in a scenario can lose a column that
            // is computed from a label.
            let loses_names = |path: &str| path.ends_with(".contract") || !labeled.is_empty();
            if let Some(error) = workspace
                .file_diagnostics()
                .find(|found| found.is_error() && loses_names(&found.span.path))
            {
                let file = root.join(&error.span.path);
                return Err(CommandError::problems(format!(
                    "cannot tell which columns to hide, because `{}` has errors",
                    file.display()
                ))
                .hint(format!(
                    "run `runi check` in `{}`, and fix them",
                    root.display()
                )));
            }

            names.extend(labeled);
            names.extend(self.labeled_columns(inferred, &workspace, &root)?);
            for pipeline in workspace
                .pipelines(&*workspace::engine(), &[])
                .unwrap_or_default()
            {
                names.extend(
                    pipeline
                        .nodes
                        .iter()
                        .flat_map(|node| node.sensitive.iter().cloned()),
                );
                names.extend(pipeline.raw_quarantine.then(|| "record".to_owned()));
            }
        }

        Ok(names)
    }
}

fn repl_error(error: CommandError) -> ReplError {
    let category = if error.exit == Exit::Environment {
        ErrorCategory::Environment
    } else {
        ErrorCategory::Data
    };
    ReplError {
        code: error.code,
        help: error.hints.into_iter().next(),
        category,
        ..ReplError::new(error.message)
    }
}

impl ExportHost for ReplDataSource {
    fn root(&self) -> Result<PathBuf, ReplError> {
        let directory = self.global.directory();
        let root = WorkingCopy::find(directory).unwrap_or_else(|| directory.to_owned());
        root.canonicalize()
            .map_err(|error| repl_error(CommandError::io("use", &root)(error)))
    }

    fn inferred(&self, root: &Path) -> Result<Option<Vec<(String, String)>>, ReplError> {
        if self.args.data.is_empty() {
            return Ok(None);
        }
        // The warnings were already printed at startup.
        init::infer(
            root,
            &self.args.data,
            Some(SAMPLE),
            &self.global,
            &Shell::recording(true),
        )
        .map(|inferred| Some(inferred.files))
        .map_err(repl_error)
    }

    fn open(&self, tree: Arc<dyn FileTree>) -> Result<Workspace, ReplError> {
        let workspace = Workspace::with_tree(tree, self.global.env.as_deref())?;
        Ok(workspace
            .with_variables(self.global.variables.clone())?
            .at_time(comparison::now()))
    }

    fn options(&self, workspace: &Workspace, root: &Path) -> RunOptions {
        workspace::run_options(&self.global, workspace, root, &[])
    }
}
