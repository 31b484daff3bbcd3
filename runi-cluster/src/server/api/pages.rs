//! Dashboard pages. Each shows only what the API would return to the same caller.

use super::catalog::herd_of;
use super::catalog::{current_catalogs, herds_with, visible_dataset};
use super::cost::get_cost;
use super::deployments::is_allowed;
use super::nodes::get_status;
use super::runs::{list_runs, visible_run};
use super::{RpcResult, caller};
use crate::auth::caller::Caller;
use crate::auth::herds::deployed_herds;
use crate::catalog::deliveries::outcomes;
use crate::catalog::metadata;
use crate::deploy::overrides::{variables, variables_of};
use crate::scheduling::schedules;
use crate::server::cluster::Cluster;
use crate::store::keys::HerdId;
use crate::store::runs::{active_runs, reserved};
use crate::util::{blocking, seconds_now};
use runi_api::v1::get_cost_request::Level;
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Resources};
use runi_catalog::pages::{
    self, DatasetHistory, DatasetRow, HerdRow, PageContext, PageName, parameter,
};
use runi_catalog::{Catalog, Dataset, Health, RunOutcomes, summarize};
use runi_lang::workspace::Permission;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tonic::{Code, Request, Response, Status};

/// The number of runs shown on the runs page, and on a dataset page.
const RUNS_PER_PAGE: u32 = 50;
const RUNS_OF_DATASET: usize = 20;

/// What one caller may see.
struct DashboardView {
    cluster: Cluster,
    caller: Caller,
    catalogs: Vec<Arc<Catalog>>,
    /// The herds whose catalogs, and whose runs, the caller may read.
    datasets: BTreeSet<HerdId>,
    runs: BTreeSet<HerdId>,
}

pub(super) async fn get_page(
    cluster: &Cluster,
    request: Request<api::GetPageRequest>,
) -> RpcResult<api::Page> {
    let caller = caller(&request)?;
    let api::GetPageRequest { name, query } = request.into_inner();

    let catalogs = current_catalogs(cluster).await?;
    let datasets = herds_with(cluster, &caller, Permission::ReadCatalog, &catalogs)?;
    if datasets.is_empty() && !cluster.auth.has_any_role(&caller)? {
        let text = format!(
            "`{}` has no role that can `read:catalog` or `read:runs`. Ask the owner of a herd to \
             add you to its `[roles]`.",
            caller.name
        );
        return Ok(Response::new(api::Page {
            status: 403,
            html: pages::notice("You do not have access to any data", &text),
        }));
    }

    let runs = herds_with(cluster, &caller, Permission::ReadRuns, &catalogs)?;
    let view = DashboardView {
        cluster: cluster.clone(),
        caller,
        catalogs,
        datasets,
        runs,
    };

    let runtime = tokio::runtime::Handle::current();
    // Rendering a large catalog would block the runtime.
    blocking(move || runtime.block_on(view.page(&name, &query)))
        .await
        .map(Response::new)
}

impl DashboardView {
    async fn page(&self, name: &str, query: &str) -> Result<api::Page, Status> {
        let site = PageContext {
            viewer: Some(&self.caller.name),
            now: SystemTime::now(),
            shows: &|catalog, dataset| self.datasets.contains(&herd_of(catalog, dataset)),
        };
        let rendered = match PageName::parse(name) {
            Some(name) => self.render(&site, name, query).await,
            None => Err(Status::not_found("there is no such page")),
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
            PageName::Datasets => self.with_rows(|rows| pages::datasets(site, rows, query))?,
            PageName::Quarantine => self.with_rows(|rows| pages::quarantine(site, rows))?,
            PageName::Dataset(id) => self.dataset(site, id)?,
            PageName::Columns(id) => {
                let (catalog, at, dataset) =
                    visible_dataset(cluster, &self.catalogs, id, &self.caller)?;
                pages::columns(site, catalog, dataset, at)
            }
            PageName::Runs => {
                let request = api::ListRunsRequest {
                    page_size: RUNS_PER_PAGE,
                    page_token: parameter(query, "before"),
                    ..Default::default()
                };
                let listed = list_runs(cluster, self.request(request))
                    .await?
                    .into_inner();
                pages::runs(
                    site,
                    &listed.runs.iter().map(summarize).collect::<Vec<_>>(),
                    &listed.next_page_token,
                )
            }
            PageName::Run(id) => {
                let (run, _) =
                    visible_run(cluster, id, &self.caller).map_err(|error| match error.code() {
                        Code::NotFound => Status::not_found(
                            "the run does not exist, you do not have access to it, or only its \
                             summary is retained",
                        ),
                        _ => error,
                    })?;
                let is_own = |catalog: &&Arc<Catalog>| {
                    catalog.workspace == run.workspace && catalog.environment == run.environment
                };
                let examples = match is_allowed(
                    cluster,
                    &self.caller,
                    Permission::ReadRows,
                    &HerdId::of(&run),
                )? {
                    true => metadata::examples(&cluster.barn, &run)?,
                    false => Vec::new(),
                };

                // With different variables, the run may have written locations other than those in
                // the catalog.
                let now =
                    variables(&cluster.barn, &run.workspace, &run.environment)?.remove(&run.herd);
                let is_alike = now.unwrap_or_default() == variables_of(&cluster.barn, &run)?;
                pages::run(
                    site,
                    &run,
                    self.catalogs
                        .iter()
                        .find(is_own)
                        .filter(|_| is_alike)
                        .map(AsRef::as_ref),
                    &examples,
                )
            }
            PageName::Cost => {
                let by = if parameter(query, "by") == "dataset" {
                    Level::Dataset
                } else {
                    Level::Scenario
                };
                let request = api::GetCostRequest {
                    to: parameter(query, "to"),
                    by: by.into(),
                    ..Default::default()
                };
                pages::cost(
                    site,
                    get_cost(cluster, self.request(request)).await?.get_ref(),
                    by == Level::Dataset,
                )
            }
            PageName::Herds => pages::herds(site, &self.herds()?),
            PageName::Nodes => pages::nodes(
                site,
                get_status(cluster, self.request(api::GetStatusRequest {}))
                    .await?
                    .get_ref(),
            ),
        })
    }

    /// The outcomes of all datasets by their ids, as the caller may see them.
    fn outcomes(&self) -> Result<HashMap<&str, RunOutcomes>, Status> {
        let mut outcomes = outcomes(&self.cluster.barn, &self.catalogs)?;
        for outcome in outcomes.values_mut() {
            outcome.is_hidden = outcome.last.as_ref().is_some_and(|last| {
                !self
                    .runs
                    .contains(&HerdId::new(&last.herd, &last.environment))
            });
        }

        let now = seconds_now();
        for catalog in &self.catalogs {
            let states =
                schedules::states(&self.cluster.barn, &catalog.workspace, &catalog.environment)?;
            for dataset in &catalog.datasets {
                let seconds = dataset.writer.as_ref().and_then(|writer| {
                    Some(
                        states
                            .get(&writer.scenario)?
                            .lateness(writer.schedule.as_ref()?, now),
                    )
                });
                if let Some(outcome) = outcomes.get_mut(dataset.id.as_str()) {
                    outcome.late = seconds
                        .filter(|seconds| *seconds > 0)
                        .map(Duration::from_secs);
                }
            }
        }
        Ok(outcomes)
    }

    fn with_rows(
        &self,
        render: impl FnOnce(&[DatasetRow<'_>]) -> String,
    ) -> Result<String, Status> {
        let outcomes = self.outcomes()?;
        let unknown = RunOutcomes::default();
        let mut rows = Vec::new();
        for catalog in &self.catalogs {
            rows.extend(
                catalog
                    .datasets
                    .iter()
                    .filter(|dataset| self.datasets.contains(&herd_of(catalog, dataset)))
                    .map(|dataset| DatasetRow {
                        catalog,
                        dataset,
                        outcome: outcomes.get(dataset.id.as_str()).unwrap_or(&unknown),
                    }),
            );
        }
        Ok(render(&rows))
    }

    fn dataset(&self, site: &PageContext<'_>, id: &str) -> Result<String, Status> {
        let barn = &self.cluster.barn;
        let (catalog, at, dataset) =
            visible_dataset(&self.cluster, &self.catalogs, id, &self.caller)?;
        let outcomes = self.outcomes()?;
        let unknown = RunOutcomes::default();
        let outcome = |dataset: &Dataset| outcomes.get(dataset.id.as_str()).unwrap_or(&unknown);

        let runs = if self.runs.contains(&herd_of(catalog, dataset)) {
            RUNS_OF_DATASET
        } else {
            0
        };
        let history = DatasetHistory {
            runs: metadata::runs(barn, catalog, dataset, "", runs)?,
            versions: metadata::contracts(barn, id)?,
            annotations: metadata::annotations(barn, id)?.0,
        };

        let row = DatasetRow {
            catalog,
            dataset,
            outcome: outcome(dataset),
        };
        Ok(pages::dataset(site, row, at, &history, &|other| {
            Health::of(other, outcome(other), site.now).0
        }))
    }

    fn herds(&self) -> Result<Vec<HerdRow>, Status> {
        let barn = &self.cluster.barn;
        let access = self.cluster.auth.access(&self.caller)?;
        let mut rows = BTreeMap::new();

        for (id, deployed) in deployed_herds(barn)? {
            let is_in_use = deployed.declared.is_some() || self.runs.contains(&id);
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
