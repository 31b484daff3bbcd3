//! The pages of the dashboard. Each shows only what the other calls would give the same caller.

use super::people::ClusterService;
use super::{Answer, caller};
use crate::access::Caller;
use crate::artifacts::blocking;
use crate::catalog::outcomes;
use crate::metadata;
use crate::overrides::{variables, variables_of};
use crate::records::{self, HERDS, all_json};
use crate::roles::StoredHerd;
use crate::runs::{reserved, seconds_now};
use crate::schedules;
use runi_api::v1::get_cost_request::Level;
use runi_api::v1::run::State;
use runi_api::v1::{self as api, Resources};
use runi_catalog::pages::{self, HerdRow, History, Name, Row, Site, parameter};
use runi_catalog::{Catalog, Dataset, Health, Outcome, summarize};
use runi_lang::workspace::Permission;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tonic::{Code, Request, Response, Status};

/// How many runs the list of runs shows at once, and the page of a dataset.
const RUNS: u32 = 50;
const RUNS_OF_DATASET: usize = 20;

/// What one caller may see.
struct View {
    service: ClusterService,
    caller: Caller,
    catalogs: Vec<Arc<Catalog>>,
    /// The herds with datasets whose catalogs it may read, and those whose runs it may read.
    datasets: BTreeSet<String>,
    runs: BTreeSet<String>,
}

impl ClusterService {
    pub(super) async fn page(&self, request: Request<api::GetPageRequest>) -> Answer<api::Page> {
        let caller = caller(&request)?;
        let api::GetPageRequest { name, query } = request.into_inner();
        let catalogs = self.current_catalogs().await?;
        let datasets = self.herds_with(&caller, Permission::ReadCatalog, &catalogs)?;
        if datasets.is_empty() && !self.0.has_any_role(&caller)? {
            let text = format!(
                "`{}` has no role that can `read:catalog` or `read:runs`. Ask the owner of a herd to add you to its `[roles]`.",
                caller.name
            );
            return Ok(Response::new(api::Page {
                status: 403,
                html: pages::notice("There is nothing that you may see", &text),
            }));
        }
        let runs = self.herds_with(&caller, Permission::ReadRuns, &catalogs)?;
        let view = View {
            service: Self(self.0.clone()),
            caller,
            catalogs,
            datasets,
            runs,
        };
        let runtime = tokio::runtime::Handle::current();
        // A large catalog would keep this thread from other calls.
        blocking(move || runtime.block_on(view.page(&name, &query)))
            .await
            .map(Response::new)
    }
}

impl View {
    async fn page(&self, name: &str, query: &str) -> Result<api::Page, Status> {
        let site = Site {
            viewer: Some(&self.caller.name),
            now: SystemTime::now(),
            shows: &|herd| self.datasets.contains(herd),
        };
        let rendered = match Name::parse(name) {
            Some(name) => self.render(&site, name, query).await,
            None => Err(Status::not_found("there is no page with this name")),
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

    /// A request of the same caller.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(self.caller.clone());
        request
    }

    async fn render(&self, site: &Site<'_>, name: Name<'_>, query: &str) -> Result<String, Status> {
        let service = &self.service;
        Ok(match name {
            Name::Datasets => self.with_rows(|rows| pages::datasets(site, rows, query))?,
            Name::Quarantine => self.with_rows(|rows| pages::quarantine(site, rows))?,
            Name::Dataset(id) => self.dataset(site, id)?,
            Name::Columns(id) => {
                let (catalog, at, dataset) =
                    service.known_dataset(&self.catalogs, id, &self.caller)?;
                pages::columns(site, catalog, dataset, at)
            }
            Name::Runs => {
                let request = api::ListRunsRequest {
                    page_size: RUNS,
                    page_token: parameter(query, "before"),
                    ..Default::default()
                };
                let listed = service.runs(self.request(request)).await?.into_inner();
                pages::runs(
                    site,
                    &listed.runs.iter().map(summarize).collect::<Vec<_>>(),
                    &listed.next_page_token,
                )
            }
            Name::Run(id) => {
                let (run, _) = service.known_run(id, &self.caller).map_err(|error| match error.code() {
                    Code::NotFound => Status::not_found("there is no such run, you may not see it, or only its summary is still kept"),
                    _ => error,
                })?;
                let is_own = |catalog: &&Arc<Catalog>| {
                    catalog.workspace == run.workspace && catalog.environment == run.environment
                };
                let examples = match service.can(&self.caller, Permission::ReadRows, &run.herd)? {
                    true => metadata::examples(&service.0.barn, &run)?,
                    false => Vec::new(),
                };
                // With other values, it may have written other places than those to which the catalog would link.
                let now =
                    variables(&service.0.barn, &run.workspace, &run.environment)?.remove(&run.herd);
                let is_alike = now.unwrap_or_default() == variables_of(&service.0.barn, &run)?;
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
            Name::Cost => {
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
                    service.cost(self.request(request)).await?.get_ref(),
                    by == Level::Dataset,
                )
            }
            Name::Herds => pages::herds(site, &self.herds()?),
            Name::Machines => pages::machines(
                site,
                service
                    .show_status(self.request(api::GetStatusRequest {}))
                    .await?
                    .get_ref(),
            ),
        })
    }

    /// The outcomes of all datasets by their ids, as the caller may see them.
    fn outcomes(&self) -> Result<HashMap<&str, Outcome>, Status> {
        let mut outcomes = outcomes(&self.service.0.barn, &self.catalogs)?;
        for outcome in outcomes.values_mut() {
            outcome.is_hidden = outcome
                .last
                .as_ref()
                .is_some_and(|last| !self.runs.contains(&last.herd));
        }
        let now = seconds_now();
        for catalog in &self.catalogs {
            let states = schedules::states(
                &self.service.0.barn,
                &catalog.workspace,
                &catalog.environment,
            )?;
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

    fn with_rows(&self, render: impl FnOnce(&[Row<'_>]) -> String) -> Result<String, Status> {
        let (outcomes, unknown) = (self.outcomes()?, Outcome::default());
        let mut rows = Vec::new();
        for catalog in &self.catalogs {
            rows.extend(
                catalog
                    .datasets
                    .iter()
                    .filter(|dataset| self.datasets.contains(&dataset.herd))
                    .map(|dataset| Row {
                        catalog,
                        dataset,
                        outcome: outcomes.get(dataset.id.as_str()).unwrap_or(&unknown),
                    }),
            );
        }
        Ok(render(&rows))
    }

    fn dataset(&self, site: &Site<'_>, id: &str) -> Result<String, Status> {
        let barn = &self.service.0.barn;
        let (catalog, at, dataset) =
            self.service
                .known_dataset(&self.catalogs, id, &self.caller)?;
        let (outcomes, unknown) = (self.outcomes()?, Outcome::default());
        let outcome = |dataset: &Dataset| outcomes.get(dataset.id.as_str()).unwrap_or(&unknown);
        let runs = if self.runs.contains(&dataset.herd) {
            RUNS_OF_DATASET
        } else {
            0
        };
        let history = History {
            runs: metadata::runs(barn, catalog, dataset, "", runs)?,
            versions: metadata::contracts(barn, id)?,
            annotations: metadata::annotations(barn, id)?.0,
        };
        let row = Row {
            catalog,
            dataset,
            outcome: outcome(dataset),
        };
        Ok(pages::dataset(site, row, at, &history, &|other| {
            Health::of(other, outcome(other), site.now).0
        }))
    }

    fn herds(&self) -> Result<Vec<HerdRow>, Status> {
        let barn = &self.service.0.barn;
        // No file declares the herd of scenarios that name none.
        let mut rows: BTreeMap<String, HerdRow> = self
            .runs
            .iter()
            .map(|name| {
                (
                    name.clone(),
                    HerdRow {
                        name: name.clone(),
                        ..HerdRow::default()
                    },
                )
            })
            .collect();
        for StoredHerd { herd, .. } in all_json(barn, HERDS)? {
            if self
                .service
                .can(&self.caller, Permission::ReadRuns, &herd.name)?
            {
                let (cpu_milli, memory) = (
                    herd.quotas.cpu_milli.unwrap_or_default(),
                    herd.quotas.memory_bytes.unwrap_or_default(),
                );
                let roles = herd
                    .roles
                    .into_iter()
                    .map(|(name, role)| (name, role.members))
                    .collect();
                let quotas = Resources {
                    cpu_milli,
                    memory,
                    io: 0,
                };
                rows.insert(
                    herd.name.clone(),
                    HerdRow {
                        name: herd.name,
                        doc: herd.doc,
                        roles,
                        quotas,
                        ..HerdRow::default()
                    },
                );
            }
        }
        for (run, _) in records::queue(barn)? {
            let Some(row) = rows.get_mut(&run.herd) else {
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
