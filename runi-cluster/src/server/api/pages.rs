//! Dashboard pages. Each shows only what the API would return to the same caller.

use super::catalog::current_catalogs;
use super::cost::get_cost;
use super::nodes::get_status;
use super::runs::{find_runs, visible_run};
use super::{RpcResult, caller};
use crate::auth::caller::Caller;
use crate::auth::herds::deployed_herds;
use crate::catalog::metadata;
use crate::deploy::deployment::deployment_key;
use crate::deploy::drift::stream_paused_by;
use crate::deploy::overrides::{variables, variables_of};
use crate::scheduling::schedules::schedule_table;
use crate::scheduling::status::rate;
use crate::server::cluster::Cluster;
use crate::store::keys::HerdId;
use crate::store::runs::{active_runs, log_table, reserved};
use crate::store::{Barn, BarnError};
use crate::util::blocking;
use runi_api::v1::get_cost_request::Level;
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Resources, Run};
use runi_catalog::pages::{
    self, DatasetHistory, HerdRow, Hosting, LogTail, PageContext, PageName, PauseState,
    PendingPlan, RUNS_IN_CHARTS, RunDetails, RunFilter, parameter,
};
use runi_catalog::{Catalog, DatasetRow, summarize};
use runi_lang::workspace::Permission;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;
use tonic::{Code, Request, Response, Status};

const RUNS_PER_PAGE: usize = 50;
/// A page shows the last chunks of a log, until they exceed this many bytes.
const LOG_TAIL: usize = 64 << 10;
const LOG_CHUNKS: usize = 500;

/// The pages of one caller.
struct DashboardView {
    cluster: Cluster,
    caller: Caller,
    catalogs: Vec<Arc<Catalog>>,
}

pub(super) async fn get_page(
    cluster: &Cluster,
    request: Request<api::GetPageRequest>,
) -> RpcResult<api::Page> {
    let view = DashboardView {
        cluster: cluster.clone(),
        caller: caller(&request)?,
        catalogs: current_catalogs(cluster).await?,
    };
    let api::GetPageRequest { name, query } = request.into_inner();

    let runtime = tokio::runtime::Handle::current();
    // Rendering a large catalog would block the runtime.
    blocking(move || runtime.block_on(view.page(&name, &query)))
        .await
        .map(Response::new)
}

fn missing_page() -> Status {
    Status::not_found("the page does not exist, or you do not have access to it")
}

impl DashboardView {
    async fn page(&self, name: &str, query: &str) -> Result<api::Page, Status> {
        let access = self.cluster.auth.access(&self.caller)?;
        let site = PageContext {
            hosting: Hosting::Cluster {
                account: &self.caller.name,
            },
            now: SystemTime::now(),
            allows: &access.memoized(),
        };

        let is_readable = |catalog: &Arc<Catalog>| {
            let mut scenarios = catalog.scenarios.values();
            scenarios
                .any(|it| (site.allows)(Permission::ReadCatalog, &it.herd, &catalog.environment))
        };
        if !self.catalogs.iter().any(is_readable)
            && !self.cluster.auth.has_any_role(&self.caller)?
        {
            let text = format!(
                "`{}` has no role that can `read:catalog` or `read:runs`. Ask the owner of a herd to \
                 add you to its `[roles]`.",
                self.caller.name
            );
            let html = pages::notice("You do not have access to any data", &text);
            return Ok(api::Page { status: 403, html });
        }

        let rendered = match PageName::parse(name) {
            Some(name) => self.render(&site, name, query).await,
            None => Err(missing_page()),
        };
        match rendered {
            Ok(html) => Ok(api::Page { status: 200, html }),
            Err(missing) if matches!(missing.code(), Code::NotFound | Code::InvalidArgument) => {
                Ok(api::Page {
                    status: 404,
                    html: site.message("Not found", missing.message()),
                })
            }
            Err(error) => Err(error),
        }
    }

    /// An internal request on behalf of the same caller.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(self.caller.clone());
        request
    }

    async fn render(
        &self,
        site: &PageContext<'_>,
        name: PageName<'_>,
        query: &str,
    ) -> Result<String, Status> {
        let cluster = &self.cluster;
        Ok(match name {
            PageName::Dataset(id) => self.dataset(site, id)?,
            PageName::Runs => {
                let filter = RunFilter::parse(query);
                let is_wanted =
                    |run: &Run| filter.matches(&run.scenario, &run.environment, run.state());
                let before = parameter(query, "before");
                let found = find_runs(cluster, &self.caller, before, RUNS_PER_PAGE, is_wanted)?;
                let runs: Vec<_> = found.runs.iter().map(summarize).collect();
                pages::runs(site, &runs, &filter, &found.next_page_token)
            }
            PageName::Run(id) => self.run(site, id)?,
            PageName::Plans => pages::plans(site, &self.plans().await?),
            PageName::Cost => {
                let by_dataset = parameter(query, "by") == "dataset";
                let request = api::GetCostRequest {
                    to: parameter(query, "to"),
                    by: if by_dataset {
                        Level::Dataset
                    } else {
                        Level::Scenario
                    }
                    .into(),
                    ..Default::default()
                };
                let report = get_cost(cluster, self.request(request)).await?;
                pages::cost(site, report.get_ref(), by_dataset)
            }
            PageName::Herds => pages::herds(site, &self.herds()?),
            PageName::Nodes => {
                let status = get_status(cluster, self.request(api::GetStatusRequest {})).await?;
                pages::nodes(site, status.get_ref())
            }
            _ => {
                let rated = rate(&cluster.barn, &self.catalogs)?;
                pages::of_catalogs(site, name, query, &rated).ok_or_else(missing_page)?
            }
        })
    }

    fn dataset(&self, site: &PageContext<'_>, id: &str) -> Result<String, Status> {
        let barn = &self.cluster.barn;
        let catalog = self.catalogs.iter().find(|it| it.find(id).is_some());
        let rated = rate(barn, catalog.map(std::slice::from_ref).unwrap_or_default())?;
        let row = rated.first().and_then(|rated| rated.find(id));
        let row = row.filter(|row| row.allows(site.allows, Permission::ReadCatalog));
        let row = row.ok_or_else(missing_page)?;

        let mut history = DatasetHistory {
            versions: metadata::contracts(barn, id)?,
            annotations: metadata::annotations(barn, id)?.0,
            ..DatasetHistory::default()
        };
        if row.allows(site.allows, Permission::ReadRuns) {
            history.runs = metadata::runs(barn, row.catalog, row.dataset, "", RUNS_IN_CHARTS)?;
            history.active = active_runs_of(barn, row)?;
            history.schedule = schedule_of(barn, row)?;
        }
        Ok(pages::dataset(site, row, &history))
    }

    fn run(&self, site: &PageContext<'_>, id: &str) -> Result<String, Status> {
        let barn = &self.cluster.barn;
        let (run, _) =
            visible_run(&self.cluster, id, &self.caller).map_err(|error| match error.code() {
                Code::NotFound => Status::not_found(
                    "the run does not exist, you do not have access to it, or only its summary is \
                 retained",
                ),
                _ => error,
            })?;
        let allows = |permission| (site.allows)(permission, &run.herd, &run.environment);

        // With different variables, the run may have written locations other than those in the
        // catalog.
        let now = variables(barn, &run.workspace, &run.environment)?.remove(&run.herd);
        let is_alike = now.unwrap_or_default() == variables_of(barn, &run)?;
        let catalog = self
            .catalog(&run.workspace, &run.environment)
            .filter(|_| is_alike);

        let examples = allows(Permission::ReadRows).then(|| metadata::examples(barn, &run));
        let log = allows(Permission::ReadLogs).then(|| log_tail(barn, id));
        let (record, progress) = (
            serde_json::from_str(&run.record).ok(),
            self.cluster.live.progress(&run),
        );
        let details = RunDetails {
            record: record.as_ref(),
            progress: progress.as_ref().filter(|_| run.following.is_none()),
            catalog: catalog.map(AsRef::as_ref),
            examples: &examples.transpose()?.unwrap_or_default(),
            log: log.transpose()?,
        };
        Ok(pages::run(site, &run, &details))
    }

    fn catalog(&self, workspace: &str, environment: &str) -> Option<&Arc<Catalog>> {
        let mut catalogs = self.catalogs.iter();
        catalogs.find(|it| it.workspace == workspace && it.environment == environment)
    }

    async fn plans(&self) -> Result<Vec<PendingPlan>, Status> {
        let mut plans = Vec::new();
        for proposal in self.cluster.approvals.proposals(&self.caller)? {
            let (workspace, environment) = (&proposal.workspace, &proposal.environment);
            let proposed = match proposal.artifact.as_str() {
                "" => None,
                artifact => self
                    .cluster
                    .catalogs
                    .declared(artifact, environment)
                    .await
                    .ok(),
            };

            // A deployment whose catalog cannot be built must not look like an empty one.
            let deployed = self.catalog(workspace, environment).cloned();
            let is_first = deployment_key(workspace, environment)
                .row(&self.cluster.barn)?
                .is_none();
            plans.push(PendingPlan {
                proposed: proposed.filter(|_| is_first || deployed.is_some()),
                deployed,
                proposal,
            });
        }
        Ok(plans)
    }

    fn herds(&self) -> Result<Vec<HerdRow>, Status> {
        let barn = &self.cluster.barn;
        let access = self.cluster.auth.access(&self.caller)?;
        let mut rows = BTreeMap::new();

        for (id, deployed) in deployed_herds(barn)? {
            let has_scenarios = |catalog: &Arc<Catalog>| {
                catalog.environment == id.environment()
                    && catalog.scenarios.values().any(|it| it.herd == id.name())
            };
            let is_in_use = deployed.declared.is_some() || self.catalogs.iter().any(has_scenarios);
            if !is_in_use || !access.allows(Permission::ReadRuns, &id) {
                continue;
            }

            let herd = deployed.declared.unwrap_or_default();
            let roles = herd.roles.into_iter();
            let row = HerdRow {
                name: id.name().to_owned(),
                environment: id.environment().to_owned(),
                doc: herd.doc,
                roles: roles
                    .filter(|(_, role)| role.applies_in(id.environment()))
                    .map(|(name, role)| (name, role.members))
                    .collect(),
                quotas: Resources {
                    cpu_milli: herd.quotas.cpu_milli.unwrap_or_default(),
                    memory: herd.quotas.memory_bytes.unwrap_or_default(),
                    io: 0,
                },
                ..HerdRow::default()
            };
            rows.insert(id, row);
        }

        for (run, _) in active_runs(barn)? {
            let Some(row) = rows.get_mut(&HerdId::of(&run)) else {
                continue;
            };
            if run.state() == State::Running {
                row.running += 1;
                for (_, limits) in reserved(&run) {
                    row.used.cpu_milli += limits.cpu_milli;
                    row.used.memory += limits.memory;
                }
            } else {
                row.waiting += 1;
            }
        }

        Ok(rows.into_values().collect())
    }
}

/// The waiting and running runs that use a dataset, oldest first.
fn active_runs_of(barn: &Barn, row: DatasetRow<'_>) -> Result<Vec<api::RunSummary>, BarnError> {
    let is_own = |run: &Run| {
        run.workspace == row.catalog.workspace
            && run.environment == row.catalog.environment
            && run.herd == row.dataset.herd
            && row.dataset.scenarios().any(|name| *name == run.scenario)
    };

    let runs = active_runs(barn)?;
    let own = runs.iter().map(|(run, _)| run).filter(|run| is_own(run));
    Ok(own.map(summarize).collect())
}

/// Whether the schedule or the stream of a dataset's writer is paused. `None` if it has neither.
fn schedule_of(barn: &Barn, row: DatasetRow<'_>) -> Result<Option<PauseState>, BarnError> {
    let Catalog {
        workspace,
        environment,
        ..
    } = row.catalog;
    let Some((writer, scenario)) = row.writer.zip(row.scenario()) else {
        return Ok(None);
    };

    let paused_by = if writer.schedule.is_some() {
        let state = schedule_table(workspace, environment)
            .key(&writer.scenario)
            .value(barn)?;
        state.and_then(|state| state.paused_by)
    } else if scenario.is_stream {
        stream_paused_by(barn, workspace, environment, &writer.scenario)?
    } else {
        return Ok(None);
    };
    Ok(Some(
        paused_by.map_or(PauseState::Active, PauseState::PausedBy),
    ))
}

fn log_tail(barn: &Barn, run: &str) -> Result<LogTail, BarnError> {
    let (table, mut chunks) = (log_table(run), Vec::new());
    let (mut before, mut bytes) = (String::new(), 0);

    // Chunks can be large, so they are read one at a time.
    let is_truncated = loop {
        let Some(chunk) = table.rows_before(barn, &before, 1)?.pop() else {
            break false;
        };
        if bytes >= LOG_TAIL || chunks.len() >= LOG_CHUNKS {
            break true;
        }
        (before, bytes) = (chunk.id().to_owned(), bytes + chunk.bytes.len());
        chunks.push(chunk.decode()?);
    };

    Ok(LogTail {
        text: chunks.into_iter().rev().collect(),
        is_truncated,
    })
}
