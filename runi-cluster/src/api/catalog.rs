//! The catalogs of herds, and what is known about each dataset.

use super::people::ClusterService;
use super::runs::page_size;
use super::{Answer, caller};
use crate::access::Caller;
use crate::audit::{only, record_for};
use crate::catalog;
use crate::catalogs::Current;
use crate::deployment::Deployment;
use crate::metadata;
use crate::records::{deployment_key, from_json};
use runi_api::v1 as api;
use runi_catalog::{Catalog, Dataset};
use runi_lang::workspace::Permission;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The key of a deployment, a scenario, and the number of a sink. A page begins after it, also if the scenario is gone.
fn position(token: &str) -> Option<(&str, &str, usize)> {
    if token.is_empty() {
        return Some(("", "", 0));
    }
    let (rest, sink) = token.rsplit_once('/')?;
    let (deployment, scenario) = rest.rsplit_once('/')?;
    Some((deployment, scenario, sink.parse().ok()?))
}

/// A catalog, the position of a dataset in it, and the dataset.
type Found<'c> = (&'c Catalog, usize, &'c Dataset);

impl ClusterService {
    pub(super) async fn datasets(
        &self,
        request: Request<api::ListDatasetsRequest>,
    ) -> Answer<api::ListDatasetsResponse> {
        let caller = caller(&request)?;
        let api::ListDatasetsRequest {
            herd,
            page_size: size,
            page_token,
        } = request.into_inner();
        let after = position(&page_token).ok_or_else(|| {
            Status::invalid_argument("`page_token` is not from an earlier answer")
        })?;
        let Current {
            built: catalogs,
            failed,
        } = self.current().await?;
        if !herd.is_empty() {
            self.0
                .require(&caller, Permission::ReadCatalog, &herd)
                .await?;
        }
        // A list that lacks a workspace must not look complete.
        for (entry, error) in failed {
            let Deployment {
                workspace,
                environment,
                scenarios,
                ..
            } = from_json(&entry)?;
            for own in scenarios
                .values()
                .map(|deployed| &deployed.herd)
                .filter(|own| herd.is_empty() || **own == herd)
            {
                if self.can(&caller, Permission::ReadCatalog, own)? {
                    let (reason, next) = (
                        error.message(),
                        "`runi cluster catalog --herd HERD` lists a herd of another workspace",
                    );
                    return Err(Status::internal(format!(
                        "the leader cannot build the catalog of `{workspace}` in `{environment}`: {reason}; {next}"
                    )));
                }
            }
        }
        let (mut datasets, mut last) = (Vec::new(), String::new());
        let readable = self.herds_with(&caller, Permission::ReadCatalog, &catalogs)?;
        let is_wanted = |dataset: &&Dataset| {
            readable.contains(&dataset.herd) && (herd.is_empty() || dataset.herd == herd)
        };
        for catalog in &catalogs {
            let key = deployment_key(&catalog.workspace, &catalog.environment);
            let mut written: BTreeMap<&str, Vec<&Dataset>> = BTreeMap::new();
            for dataset in catalog.datasets.iter().filter(is_wanted) {
                dataset
                    .writer
                    .iter()
                    .for_each(|writer| written.entry(&writer.scenario).or_default().push(dataset));
            }
            for (name, own) in written {
                for (sink, dataset) in own
                    .into_iter()
                    .enumerate()
                    .filter(|(sink, _)| (key.as_str(), name, *sink) > after)
                {
                    if datasets.len() == page_size(size) {
                        return Ok(Response::new(api::ListDatasetsResponse {
                            datasets,
                            next_page_token: last,
                        }));
                    }
                    datasets.push(catalog::described(&self.0.barn, catalog, dataset)?);
                    last = format!("{key}/{name}/{sink}");
                }
            }
        }
        Ok(Response::new(api::ListDatasetsResponse {
            datasets,
            next_page_token: String::new(),
        }))
    }

    /// The catalogs as they are now, with the results of all runs that have ended.
    async fn current(&self) -> Result<Current, Status> {
        self.0.barn.catch_up().await?;
        // A cluster that is full can still be read.
        if let Err(error) = self.0.credit_waiting().await {
            tracing::debug!(%error, "some results are not stored yet");
        }
        self.0.catalogs().await
    }

    /// Those of them that can be built.
    pub(super) async fn current_catalogs(&self) -> Result<Vec<Arc<Catalog>>, Status> {
        Ok(self.current().await?.built)
    }

    /// A dataset that the caller may see, with its position. To others, it looks like one that does not exist.
    pub(super) fn known_dataset<'c>(
        &self,
        catalogs: &'c [Arc<Catalog>],
        id: &str,
        caller: &Caller,
    ) -> Result<Found<'c>, Status> {
        let missing =
            || Status::not_found(format!("there is no dataset `{id}`, or you may not see it"));
        let found = catalogs.iter().find_map(|catalog| {
            catalog
                .find(id)
                .map(|(at, dataset)| (&**catalog, at, dataset))
        });
        let found = found.ok_or_else(missing)?;
        if self.can(caller, Permission::ReadCatalog, &found.2.herd)? {
            Ok(found)
        } else {
            Err(missing())
        }
    }

    pub(super) async fn dataset(
        &self,
        request: Request<api::GetDatasetRequest>,
    ) -> Answer<api::DatasetDetails> {
        let caller = caller(&request)?;
        let catalogs = self.current_catalogs().await?;
        let (catalog, _, dataset) =
            self.known_dataset(&catalogs, &request.get_ref().id, &caller)?;
        let readable = self.herds_with(&caller, Permission::ReadCatalog, &catalogs)?;
        let is_shown = |other: &&Dataset| readable.contains(&other.herd);
        let ids = |others: &BTreeSet<usize>| {
            others
                .iter()
                .filter_map(|at| catalog.datasets.get(*at))
                .filter(is_shown)
                .map(|other| other.id.clone())
                .collect()
        };
        let columns = dataset.columns.iter().map(|column| {
            let origins = column
                .upstream
                .iter()
                .filter_map(|at| catalog.column(*at))
                .filter(|(other, _)| is_shown(other));
            api::Column {
                name: column.name.clone(),
                r#type: column.ty.to_string(),
                mask: column
                    .mask
                    .as_ref()
                    .map(|mask| mask.name().to_owned())
                    .unwrap_or_default(),
                origins: origins
                    .map(|(other, column)| api::ColumnOrigin {
                        dataset: other.id.clone(),
                        column: column.name.clone(),
                    })
                    .collect(),
            }
        });
        let barn = &self.0.barn;
        Ok(Response::new(api::DatasetDetails {
            dataset: Some(catalog::described(barn, catalog, dataset)?),
            owner: dataset.owner().to_owned(),
            columns: columns.collect(),
            upstream: ids(&dataset.upstream),
            downstream: ids(&dataset.downstream),
            versions: metadata::contracts(barn, &dataset.id)?,
            annotations: metadata::annotations(barn, &dataset.id)?.0,
        }))
    }

    /// The herds with datasets in which the caller may do something.
    pub(super) fn herds_with(
        &self,
        caller: &Caller,
        permission: Permission,
        catalogs: &[Arc<Catalog>],
    ) -> Result<BTreeSet<String>, Status> {
        let herds: BTreeSet<&String> = catalogs
            .iter()
            .flat_map(|catalog| &catalog.datasets)
            .map(|dataset| &dataset.herd)
            .collect();
        herds
            .into_iter()
            .filter_map(|herd| {
                self.can(caller, permission, herd)
                    .map(|can| can.then(|| herd.clone()))
                    .transpose()
            })
            .collect()
    }

    pub(super) async fn dataset_runs(
        &self,
        request: Request<api::ListDatasetRunsRequest>,
    ) -> Answer<api::ListDatasetRunsResponse> {
        let caller = caller(&request)?;
        let api::ListDatasetRunsRequest {
            id,
            page_size: size,
            page_token,
        } = request.into_inner();
        let catalogs = self.current_catalogs().await?;
        let (catalog, _, dataset) = self.known_dataset(&catalogs, &id, &caller)?;
        self.0
            .require(&caller, Permission::ReadRuns, &dataset.herd)
            .await?;
        let size = page_size(size);
        let mut runs = metadata::runs(&self.0.barn, catalog, dataset, &page_token, size + 1)?;
        let has_more = runs.len() > size;
        runs.truncate(size);
        let next_page_token = runs
            .last()
            .filter(|_| has_more)
            .map(|last| last.id.clone())
            .unwrap_or_default();
        Ok(Response::new(api::ListDatasetRunsResponse {
            runs,
            next_page_token,
        }))
    }

    pub(super) async fn annotate(
        &self,
        request: Request<api::SetAnnotationRequest>,
    ) -> Answer<api::Annotation> {
        let caller = caller(&request)?;
        let api::SetAnnotationRequest { id, name, text } = request.into_inner();
        metadata::check_annotation(&name, &text).map_err(Status::invalid_argument)?;
        self.change_annotation(&caller, &id, &name, Some(text))
            .await
    }

    pub(super) async fn forget_annotation(
        &self,
        request: Request<api::RemoveAnnotationRequest>,
    ) -> Answer<api::Annotation> {
        let api::RemoveAnnotationRequest { id, name } = request.get_ref();
        self.change_annotation(&caller(&request)?, id, name, None)
            .await
    }

    /// Without a text, the annotation is removed.
    async fn change_annotation(
        &self,
        caller: &Caller,
        id: &str,
        name: &str,
        text: Option<String>,
    ) -> Answer<api::Annotation> {
        let catalogs = self.current_catalogs().await?;
        let (_, _, dataset) = self.known_dataset(&catalogs, id, caller)?;
        self.0
            .require(caller, Permission::WriteAnnotations, &dataset.herd)
            .await?;
        let action = format!(
            "{} the annotation `{name}` of `{}`",
            if text.is_some() { "set" } else { "removed" },
            dataset.place
        );
        loop {
            let (transaction, annotation) =
                metadata::annotate(&self.0.barn, id, name, text.clone(), &caller.name)?;
            let transaction = record_for(only(&dataset.herd), transaction, &caller.name, &action)?;
            if self.0.barn.commit(transaction).await?.committed {
                return Ok(Response::new(annotation));
            }
        }
    }
}
