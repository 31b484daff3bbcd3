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
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

/// Without a new run, the files and the datasets are inspected again after this time.
const MAX_AGE: Duration = Duration::from_secs(10);
/// Inspections take at most this fraction of the time, however often runs end.
const MAX_DUTY_CYCLE: u32 = 4;

pub(super) struct LocalDashboard<'a> {
    global: &'a GlobalArgs,
    root: PathBuf,
    log: FollowedLog,
    inspected: InspectedWorkspace,
    /// When the last inspection has ended, and how long it took.
    last_inspection: (Instant, Duration),
    has_new_runs: bool,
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
        let (ended, took) = self.last_inspection;
        let is_due = self.has_new_runs || ended.elapsed() > MAX_AGE;
        if !is_due || ended.elapsed() < took * (MAX_DUTY_CYCLE - 1) {
            return Ok(());
        }

        let start = Instant::now();
        let inspected = self.inspect();
        (self.last_inspection, self.has_new_runs) = ((Instant::now(), start.elapsed()), false);
        (self.inspected, self.problem) = (inspected?, None);
        Ok(())
    }

    fn inspect(&self) -> Result<InspectedWorkspace, CommandError> {
        let (workspace, report) = workspace::check(self.global)?;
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
        let options = workspace::run_options(self.global, &workspace, &self.root, pipelines);
        InspectedWorkspace::read(&workspace, pipelines, &options)
    }
}
