//! Datasets, lineage, run history and annotations.

use super::deployments::is_allowed;
use super::runs::page_size;
use super::{RpcResult, caller};
use crate::auth::audit::{only, record_for};
use crate::auth::caller::Caller;
use crate::catalog::cache::CurrentCatalogs;
use crate::catalog::{deliveries, metadata};
use crate::deploy::deployment::Deployment;
use crate::scheduling::status::rate;
use crate::server::cluster::Cluster;
use crate::store::keys::EnvironmentId;
use crate::store::keys::HerdId;
use crate::util::blocking;
use runi_api::v1 as api;
use runi_catalog::{Catalog, Dataset, DatasetRow, RatedCatalog};
use runi_lang::workspace::Permission;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Parses a page token into a deployment id, a scenario and a sink index. It stays valid if the
/// scenario is removed.
fn parse_page_token(token: &str) -> Option<(&str, &str, usize)> {
    if token.is_empty() {
        return Some(("", "", 0));
    }
    let (rest, sink) = token.rsplit_once('/')?;
    let (deployment, scenario) = rest.rsplit_once('/')?;
    Some((deployment, scenario, sink.parse().ok()?))
}

async fn rate_in_background(
    cluster: &Cluster,
    catalogs: Vec<Arc<Catalog>>,
) -> Result<Vec<RatedCatalog>, Status> {
    let barn = cluster.barn.clone();
    blocking(move || Ok(rate(&barn, &catalogs)?)).await
}

pub(super) async fn list_datasets(
    cluster: &Cluster,
    request: Request<api::ListDatasetsRequest>,
) -> RpcResult<api::ListDatasetsResponse> {
    let caller = caller(&request)?;
    let api::ListDatasetsRequest {
        herd,
        page_size: size,
        page_token,
    } = request.into_inner();
    let after = parse_page_token(&page_token)
        .ok_or_else(|| Status::invalid_argument("`page_token` is invalid"))?;

    let CurrentCatalogs {
        built: catalogs,
        failed,
    } = load_catalogs(cluster).await?;
    if !herd.is_empty() {
        cluster
            .auth
            .require_in_any_environment(&caller, Permission::ReadCatalog, &herd)
            .await?;
    }

    // Fail rather than return an incomplete list.
    for (entry, error) in failed {
        let Deployment {
            workspace,
            environment,
            scenarios,
            ..
        } = entry.decode()?;
        for own in scenarios
            .values()
            .map(|deployed| &deployed.herd)
            .filter(|own| herd.is_empty() || **own == herd)
        {
            if is_allowed(
                cluster,
                &caller,
                Permission::ReadCatalog,
                &HerdId::new(own, &environment),
            )? {
                let reason = error.message();
                let next =
                    "use `runi cluster catalog --herd HERD` to list a herd of another workspace";
                return Err(Status::internal(format!(
                    "the leader cannot build the catalog of `{workspace}` in `{environment}`: \
                     {reason}; {next}"
                )));
            }
        }
    }

    let rated = rate_in_background(cluster, catalogs).await?;
    let (mut datasets, mut last) = (Vec::new(), String::new());
    let access = cluster.auth.access(&caller)?;
    let allows = access.memoized();
    for rated in &rated {
        let is_wanted = |row: &DatasetRow<'_>| {
            row.allows(&allows, Permission::ReadCatalog)
                && (herd.is_empty() || row.dataset.herd == herd)
        };
        let id = EnvironmentId::new(&rated.catalog.workspace, &rated.catalog.environment);
        let key: &str = id.as_ref();
        let mut written: BTreeMap<&str, Vec<DatasetRow<'_>>> = BTreeMap::new();
        for row in rated.rows().filter(is_wanted) {
            if let Some(writer) = row.dataset.writer() {
                written.entry(&writer.scenario).or_default().push(row);
            }
        }

        for (name, own) in written {
            for (sink, row) in own
                .into_iter()
                .enumerate()
                .filter(|(sink, _)| (key, name, *sink) > after)
            {
                if datasets.len() == page_size(size) {
                    return Ok(Response::new(api::ListDatasetsResponse {
                        datasets,
                        next_page_token: last,
                    }));
                }
                datasets.push(deliveries::dataset_to_api(&cluster.barn, row, &allows)?);
                last = format!("{key}/{name}/{sink}");
            }
        }
    }

    Ok(Response::new(api::ListDatasetsResponse {
        datasets,
        next_page_token: String::new(),
    }))
}

/// The current catalogs, including the results of all finished runs.
async fn load_catalogs(cluster: &Cluster) -> Result<CurrentCatalogs, Status> {
    cluster.barn.catch_up().await?;
    // Reads must keep working when the cluster is read-only.
    if let Err(error) = cluster.catalogs.credit_waiting().await {
        tracing::debug!(%error, "some results are not stored yet");
    }
    cluster.catalogs.current().await
}

/// The current catalogs, without those that fail to build.
pub(super) async fn current_catalogs(cluster: &Cluster) -> Result<Vec<Arc<Catalog>>, Status> {
    Ok(load_catalogs(cluster).await?.built)
}

/// Finds a dataset. Returns `NOT_FOUND` if the caller may not see it.
fn visible_dataset<'c>(
    cluster: &Cluster,
    catalogs: &'c [Arc<Catalog>],
    id: &str,
    caller: &Caller,
) -> Result<(&'c Catalog, &'c Dataset), Status> {
    let missing = || {
        Status::not_found(format!(
            "the dataset `{id}` does not exist, or you do not have access to it"
        ))
    };
    let found = catalogs
        .iter()
        .find_map(|catalog| catalog.find(id).map(|(_, dataset)| (&**catalog, dataset)));
    let found = found.ok_or_else(missing)?;
    if is_allowed(
        cluster,
        caller,
        Permission::ReadCatalog,
        &herd_of(found.0, found.1),
    )? {
        Ok(found)
    } else {
        Err(missing())
    }
}

pub(super) async fn get_dataset(
    cluster: &Cluster,
    request: Request<api::GetDatasetRequest>,
) -> RpcResult<api::DatasetDetails> {
    let caller = caller(&request)?;
    let catalogs = current_catalogs(cluster).await?;
    let (catalog, dataset) = visible_dataset(cluster, &catalogs, &request.get_ref().id, &caller)?;

    let readable = herds_with(cluster, &caller, Permission::ReadCatalog, &catalogs)?;
    let is_visible = |other: &&Dataset| readable.contains(&herd_of(catalog, other));
    let ids = |others: &BTreeSet<usize>| {
        others
            .iter()
            .filter_map(|index| catalog.datasets.get(*index))
            .filter(is_visible)
            .map(|other| other.id.clone())
            .collect()
    };

    let columns = dataset.columns.iter().map(|column| {
        let origins = column
            .upstream
            .iter()
            .filter_map(|index| catalog.column(*index))
            .filter(|(other, _)| is_visible(other));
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

    let barn = &cluster.barn;
    let own = catalogs.iter().filter(|it| it.find(&dataset.id).is_some());
    let rated = rate_in_background(cluster, own.cloned().collect()).await?;
    let access = cluster.auth.access(&caller)?;
    let row = rated.iter().find_map(|rated| rated.find(&dataset.id));
    let described = row.map(|row| deliveries::dataset_to_api(barn, row, &access.memoized()));

    Ok(Response::new(api::DatasetDetails {
        dataset: described.transpose()?,
        owner: dataset.owner().to_owned(),
        columns: columns.collect(),
        upstream: ids(&dataset.upstream),
        downstream: ids(&dataset.downstream),
        versions: metadata::contracts(barn, &dataset.id)?,
        annotations: metadata::annotations(barn, &dataset.id)?.0,
    }))
}

/// The herds with datasets in which the caller has `permission`.
fn herds_with(
    cluster: &Cluster,
    caller: &Caller,
    permission: Permission,
    catalogs: &[Arc<Catalog>],
) -> Result<BTreeSet<HerdId>, Status> {
    let mut herds = BTreeSet::new();
    for catalog in catalogs {
        let names: BTreeSet<&String> = catalog.datasets.iter().map(|it| &it.herd).collect();
        herds.extend(
            names
                .iter()
                .map(|name| HerdId::new(name, &catalog.environment)),
        );
    }

    let access = cluster.auth.access(caller)?;
    herds.retain(|herd| access.allows(permission, herd));
    Ok(herds)
}

fn herd_of(catalog: &Catalog, dataset: &Dataset) -> HerdId {
    HerdId::new(&dataset.herd, &catalog.environment)
}

pub(super) async fn list_dataset_runs(
    cluster: &Cluster,
    request: Request<api::ListDatasetRunsRequest>,
) -> RpcResult<api::ListDatasetRunsResponse> {
    let caller = caller(&request)?;
    let api::ListDatasetRunsRequest {
        id,
        page_size: size,
        page_token,
    } = request.into_inner();

    let catalogs = current_catalogs(cluster).await?;
    let (catalog, dataset) = visible_dataset(cluster, &catalogs, &id, &caller)?;
    cluster
        .auth
        .require(&caller, Permission::ReadRuns, &herd_of(catalog, dataset))
        .await?;

    let size = page_size(size);
    let mut runs = metadata::runs(&cluster.barn, catalog, dataset, &page_token, size + 1)?;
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

pub(super) async fn set_annotation(
    cluster: &Cluster,
    request: Request<api::SetAnnotationRequest>,
) -> RpcResult<api::Annotation> {
    let caller = caller(&request)?;
    let api::SetAnnotationRequest { id, name, text } = request.into_inner();
    metadata::check_annotation(&name, &text)?;
    change_annotation(cluster, &caller, &id, &name, Some(text)).await
}

pub(super) async fn remove_annotation(
    cluster: &Cluster,
    request: Request<api::RemoveAnnotationRequest>,
) -> RpcResult<api::Annotation> {
    let api::RemoveAnnotationRequest { id, name } = request.get_ref();
    change_annotation(cluster, &caller(&request)?, id, name, None).await
}

/// Sets an annotation, or removes it if `text` is `None`.
async fn change_annotation(
    cluster: &Cluster,
    caller: &Caller,
    id: &str,
    name: &str,
    text: Option<String>,
) -> RpcResult<api::Annotation> {
    let catalogs = current_catalogs(cluster).await?;
    let (catalog, dataset) = visible_dataset(cluster, &catalogs, id, caller)?;
    let herd = herd_of(catalog, dataset);
    cluster
        .auth
        .require(caller, Permission::WriteAnnotations, &herd)
        .await?;

    let action = format!(
        "{} the annotation `{name}` of `{}`",
        if text.is_some() { "set" } else { "removed" },
        dataset.location
    );
    loop {
        let (transaction, annotation) =
            metadata::annotate(&cluster.barn, id, name, text.clone(), &caller.name)?;
        let transaction = record_for(only(&herd), transaction, &caller.name, &action)?;
        if cluster.barn.commit(transaction).await?.committed {
            return Ok(Response::new(annotation));
        }
    }
}
