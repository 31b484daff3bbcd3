//! Opens and compiles a workspace.

use crate::limits::{STACK_SIZE, default_jobs};
use crate::{Error, HostContext, Job};
use runi_connectors::adbc::DriverHost;
use runi_engine::runner::RunnerRequest;
use runi_io::secret::GivenSecret;
use runi_lang::workspace::{
    ArtifactTree, FileTree, MissingRequirements, OpenError, WorkingCopy, Workspace,
};
use runi_model::diagnostic::render;
use runi_model::sql::SqlEngine;
use runi_sql::DataFusionEngine;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A workspace, with the environment, the variables and the secrets to compile it with.
#[must_use]
pub struct Project {
    files: Arc<dyn FileTree>,
    /// Absolute. Relative data paths start here, and `.runi` is stored here.
    root: PathBuf,
    environment: Option<String>,
    variables: Vec<(String, String)>,
    context: HostContext,
}

impl Project {
    /// The workspace with the nearest `Runi.toml` in `directory` or its parents.
    ///
    /// # Errors
    /// [`Error::Open`] if there is none.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, Error> {
        let directory = directory.as_ref();
        let root = WorkingCopy::find(directory)
            .ok_or_else(|| OpenError::NotAWorkspace(directory.to_owned()))?;

        Ok(Self::new(Arc::new(WorkingCopy::new(&root)), root))
    }

    /// A workspace whose files are in memory, as pairs of a relative path with `/` and its contents.
    /// They must include `Runi.toml`. Data is read from and written to `directory`, but contracts,
    /// features and settings in it are ignored.
    ///
    /// # Errors
    /// [`Error::Open`] if `directory` does not exist.
    pub fn from_files(files: &[(&str, &[u8])], directory: impl AsRef<Path>) -> Result<Self, Error> {
        let directory = directory.as_ref();
        let root = directory.canonicalize().map_err(|source| OpenError::Io {
            path: directory.display().to_string(),
            source,
        })?;

        let files = files
            .iter()
            .map(|(path, contents)| ((*path).to_owned(), contents.to_vec()))
            .collect();
        Ok(Self::new(Arc::new(ArtifactTree::new(files, &root)), root))
    }

    fn new(files: Arc<dyn FileTree>, root: PathBuf) -> Self {
        Self {
            files,
            root,
            environment: None,
            variables: Vec::new(),
            context: HostContext {
                secrets: BTreeMap::new(),
                driver_host: DriverHost::InProcess,
            },
        }
    }

    /// Selects an environment of `Runi.toml`, like `--env`. The default is `dev`.
    pub fn environment(mut self, name: impl Into<String>) -> Self {
        self.environment = Some(name.into());
        self
    }

    /// Overrides a variable, like `--var NAME=VALUE`.
    pub fn variable(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.variables.push((name.into(), value.into()));
        self
    }

    /// Sets the value of a secret such as `secret://shop/password`, in place of the environment
    /// variable or the file that `Runi.toml` maps it to.
    pub fn secret(mut self, reference: impl Into<String>, value: Vec<u8>) -> Self {
        let value = GivenSecret::new(value.into());
        self.context.secrets.insert(reference.into(), value);
        self
    }

    /// Checks the workspace, and prepares the selected scenarios. `selectors` are those of `runi run`,
    /// such as `clean-orders`, `+report` or `@nightly`. Without any, all scenarios are selected.
    ///
    /// # Errors
    /// [`Error::Compile`] if the scenarios have errors, [`Error::Select`] if a selector matches
    /// nothing, and [`Error::Open`] for an unknown environment or variable.
    pub fn compile(&self, selectors: &[String]) -> Result<Job, Error> {
        // The global pool belongs to the caller, and its stacks are too small for the planner.
        let pool = rayon::ThreadPoolBuilder::new()
            .stack_size(STACK_SIZE)
            .build()
            .map_err(|error| Error::Thread(std::io::Error::other(error)))?;

        pool.install(|| self.compile_on_this_thread(selectors))
    }

    fn compile_on_this_thread(&self, selectors: &[String]) -> Result<Job, Error> {
        let engine: Arc<dyn SqlEngine> = DataFusionEngine::shared().clone();
        let mut workspace =
            Workspace::with_tree(Arc::clone(&self.files), self.environment.as_deref())?
                .with_variables(self.variables.clone())?
                .at_time(RunnerRequest::default().now);

        let report = workspace.check(|| Arc::clone(&engine))?;
        let selected =
            workspace.runnable(&*engine, &report, selectors, MissingRequirements::Reject)?;
        if !selected.is_ready() {
            return Err(Error::Compile {
                rendered: render::concise(&selected.errors, &report.sources),
                diagnostics: selected.errors,
            });
        }

        let pipelines = selected.pipelines;
        let mut options = self.context.run_options(&workspace, &self.root, &pipelines);
        options.jobs = default_jobs(options.memory_limit);
        Ok(Job::new(pipelines, options))
    }
}
