//! Renders the pages of a workspace without a cluster, and follows its runs and its files.

use crate::cli::{DataFormat, GlobalArgs};
use crate::error::CommandError;
use crate::live::active_runs;
use crate::shell::Shell;
use crate::status::{FollowedLog, InspectedWorkspace};
use crate::workspace;
use http::{Response, StatusCode};
use runi_api::v1::GetPageRequest;
use runi_catalog::local::LocalSite;
use runi_catalog::pages::{Hosting, PageContext, PageName};
use runi_catalog::web::html;
use runi_lang::workspace::MissingRequirements;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

/// Without a new run, the files and the datasets are inspected again after this time, in the
/// background.
const MAX_AGE: Duration = Duration::from_secs(10);
/// Inspections take at most this fraction of the time, however often runs end.
const MAX_DUTY_CYCLE: u32 = 4;

/// The result of an inspection, when it has ended, and how long it took.
type Inspection = (
    Result<InspectedWorkspace, CommandError>,
    (Instant, Duration),
);

pub(super) struct LocalDashboard<'a> {
    global: &'a GlobalArgs,
    root: PathBuf,
    log: FollowedLog,
    inspected: InspectedWorkspace,
    /// When the last inspection has ended, and how long it took.
    last_inspection: (Instant, Duration),
    has_new_runs: bool,
    background: Option<JoinHandle<Inspection>>,
    /// Why the last inspection has failed.
    problem: Option<String>,
}

impl<'a> LocalDashboard<'a> {
    /// Fails, and prints the diagnostics, if the workspace has errors.
    pub(super) fn open(global: &'a GlobalArgs, shell: &Shell) -> Result<Self, CommandError> {
        let start = Instant::now();
        let (workspace, pipelines) =
            workspace::select_pipelines(global, &[], DataFormat::Human, shell)?;
        let root = workspace::root(global)?;
        let options = workspace::run_options(global, &workspace, &root, &pipelines);
        active_runs(&root);

        Ok(Self {
            global,
            log: FollowedLog::open(&root, &workspace.environment().name)?,
            inspected: InspectedWorkspace::read(&workspace, &pipelines, &options)?,
            root,
            last_inspection: (Instant::now(), start.elapsed()),
            has_new_runs: false,
            background: None,
            problem: None,
        })
    }

    pub(super) fn page(&mut self, request: &GetPageRequest) -> Response<String> {
        // A run removes its file after it is logged, so in this order it is never absent from both.
        let active = active_runs(&self.root);
        if let Err(error) = self.update() {
            self.problem = Some(format!("This page may be out of date: {}.", error.message));
        }

        let context = PageContext {
            hosting: Hosting::Local {
                problem: self.problem.as_deref(),
            },
            now: SystemTime::now(),
            allows: &|_, _, _| true,
        };
        let site = LocalSite {
            rated: &self.inspected.rate(&self.log),
            runs: &self.log.runs,
            active: &active,
        };

        let name = PageName::parse(&request.name);
        match name.and_then(|name| site.render(&context, name, &request.query)) {
            Some(page) => html(StatusCode::OK, page),
            None => html(
                StatusCode::NOT_FOUND,
                context.message("Not found", "The page does not exist."),
            ),
        }
    }

    fn update(&mut self) -> Result<(), CommandError> {
        self.has_new_runs |= self.log.update()?;

        // A new run needs an inspection that starts after it, so the current one has to end first.
        let must_wait = self.has_new_runs;
        if let Some(thread) = self.background.take_if(|it| must_wait || it.is_finished()) {
            let inspection = thread
                .join()
                .map_err(|_| CommandError::environment("an inspection has crashed"))?;
            if !must_wait {
                return self.adopt(inspection);
            }
        }

        let (ended, took) = self.last_inspection;
        if self.background.is_some() || ended.elapsed() < took * (MAX_DUTY_CYCLE - 1) {
            return Ok(());
        }

        // An earlier snapshot would lack the rows of the new runs, and call them missing.
        if std::mem::take(&mut self.has_new_runs) {
            return self.adopt(timed_inspection(self.global, &self.root));
        }

        if ended.elapsed() > MAX_AGE {
            let (global, root) = (self.global.clone(), self.root.clone());
            let thread = std::thread::Builder::new()
                .stack_size(crate::STACK_SIZE)
                .spawn(move || timed_inspection(&global, &root))
                .map_err(|error| {
                    CommandError::environment(format!("cannot start a thread: {error}"))
                })?;
            self.background = Some(thread);
        }
        Ok(())
    }

    fn adopt(&mut self, (inspected, timing): Inspection) -> Result<(), CommandError> {
        self.last_inspection = timing;
        (self.inspected, self.problem) = (inspected?, None);
        Ok(())
    }
}

fn timed_inspection(global: &GlobalArgs, root: &Path) -> Inspection {
    let start = Instant::now();
    let inspected = inspect(global, root);
    (inspected, (Instant::now(), start.elapsed()))
}

fn inspect(global: &GlobalArgs, root: &Path) -> Result<InspectedWorkspace, CommandError> {
    let (workspace, report) = workspace::check(global)?;
    let runnable = workspace.runnable(
        &*workspace::engine(),
        &report,
        &[],
        MissingRequirements::Allow,
    )?;
    if !runnable.is_ready() {
        return Err(CommandError::usage(
            "the workspace has errors, which `runi check` shows",
        ));
    }

    let pipelines = &runnable.pipelines;
    let options = workspace::run_options(global, &workspace, root, pipelines);
    InspectedWorkspace::read(&workspace, pipelines, &options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::ColorChoice;

    /// Lets the last inspection expire, and requests a page that starts the next one. Returns once
    /// that has ended.
    fn inspect_in_background(dashboard: &mut LocalDashboard<'_>) {
        let ended = Instant::now().checked_sub(MAX_AGE * 2).unwrap();
        dashboard.last_inspection = (ended, Duration::ZERO);
        dashboard.page(&GetPageRequest::default());

        let thread = dashboard.background.as_ref().unwrap();
        while !thread.is_finished() {
            std::thread::yield_now();
        }
    }

    #[test]
    fn the_next_page_has_the_result_of_a_background_inspection() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::write(root.join("Runi.toml"), "[workspace]\nname = \"shop\"\n").unwrap();
        std::fs::create_dir(root.join("features")).unwrap();

        let global = GlobalArgs {
            directory: Some(root.to_owned()),
            env: None,
            variables: Vec::new(),
            color: ColorChoice::Never,
            quiet: true,
            files: None,
            slice: None,
            verbose: 0,
        };
        let mut dashboard = LocalDashboard::open(&global, &Shell::recording(true)).unwrap();

        let feature = root.join("features/load.dsl");
        let broken = "Feature: Load\n\nScenario: Load\n  @source(unknown) as rows\n  @sink\n";
        std::fs::write(&feature, broken).unwrap();
        inspect_in_background(&mut dashboard);
        assert_eq!(dashboard.problem, None);

        dashboard.page(&GetPageRequest::default());
        let problem = dashboard.problem.clone().unwrap();
        assert!(problem.contains("the workspace has errors"), "{problem}");

        std::fs::remove_file(&feature).unwrap();
        inspect_in_background(&mut dashboard);
        assert_eq!(dashboard.problem, Some(problem));

        dashboard.page(&GetPageRequest::default());
        assert_eq!(dashboard.problem, None);
    }
}
