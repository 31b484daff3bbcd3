//! `runi cluster catalog`: lists, describes and annotates the datasets that the scenarios of the
//! cluster write.

use crate::cli::values::key_value;
use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::json;
use runi_api::v1::{
    CheckAccessRequest, Dataset, GetDatasetRequest, ListDatasetRunsRequest, ListDatasetsRequest,
    RemoveAnnotationRequest, SetAnnotationRequest,
};
use runi_model::diagnostics::nearest;

#[derive(Debug, Args)]
#[command(after_help = "\
The counts of written and quarantined rows come from the last successful run.

Examples:
  runi cluster catalog
  runi cluster catalog --herd finance --format json
  runi cluster catalog out/orders.parquet
  runi cluster catalog out/orders.parquet --annotate 'known-issue=No orders for May 3.'")]
pub(crate) struct CatalogArgs {
    /// Location or ID of a dataset to describe in detail
    #[arg(value_name = "DATASET")]
    pub dataset: Option<String>,
    /// Filter by herd
    #[arg(long, value_name = "HERD")]
    pub herd: Option<String>,
    /// Set an annotation on the dataset; an empty value removes it
    #[arg(long, value_name = "NAME=TEXT", value_parser = key_value, requires = "dataset")]
    pub annotate: Option<(String, String)>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// How many runs of a dataset are shown.
const RUNS: u32 = 10;

pub(super) fn exec(
    args: &CatalogArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    if let Some(name) = &args.dataset {
        let id = find(&cluster, name, args.herd.as_deref(), global)?;
        return match args.annotate.clone() {
            Some((name, text)) => {
                annotate(&cluster, SetAnnotationRequest { id, name, text }, shell)
            }
            None => describe(&cluster, &id, args.format, shell),
        };
    }

    let datasets = list(&cluster, args.herd.as_deref(), global)?;
    match args.format {
        DataFormat::Json => shell.print_json(&json::list(&datasets))?,
        DataFormat::Human if datasets.is_empty() => {
            shell.note(
                "no dataset matches, or you may not see it; `runi runs ps` lists \
                 scenarios with their herds",
            );
        }
        DataFormat::Human => shell.print(&render::cluster::datasets(&datasets)),
    }
    Ok(Exit::Ok)
}

fn list(
    cluster: &ClusterSession,
    herd: Option<&str>,
    global: &GlobalArgs,
) -> Result<Vec<Dataset>, CommandError> {
    let mut request = ListDatasetsRequest {
        herd: herd.unwrap_or_default().to_owned(),
        page_size: 1000,
        page_token: String::new(),
    };

    let mut datasets = Vec::new();
    loop {
        let page = cluster.call(async |client| client.list_datasets(request.clone()).await)?;
        datasets.extend(page.datasets);
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }

    datasets.retain(|dataset| {
        global
            .env
            .as_ref()
            .is_none_or(|environment| dataset.environment == *environment)
    });
    Ok(datasets)
}

/// Resolves a dataset's location or ID to its ID.
fn find(
    cluster: &ClusterSession,
    name: &str,
    herd: Option<&str>,
    global: &GlobalArgs,
) -> Result<String, CommandError> {
    let datasets = list(cluster, herd, global)?;
    let found: Vec<&Dataset> = datasets
        .iter()
        .filter(|dataset| dataset.location == name)
        .collect();

    match found.as_slice() {
        [one] => Ok(one.id.clone()),
        [] if name.len() == 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            Ok(name.to_owned())
        }
        [] => {
            let near = nearest(
                name,
                datasets.iter().map(|dataset| dataset.location.as_str()),
            );
            let error = CommandError::usage(format!(
                "no scenario of the cluster writes `{name}`, or you may not see it"
            ));
            Err(error.suggest(near, "`runi cluster catalog` lists your datasets"))
        }
        several => Err(several.iter().fold(
            CommandError::usage(format!("{} datasets are at `{name}`", several.len())),
            |error, one| {
                error.hint(format!(
                    "`{}` belongs to `{}` in `{}`",
                    one.id, one.workspace, one.environment
                ))
            },
        )),
    }
}

fn describe(
    cluster: &ClusterSession,
    id: &str,
    format: DataFormat,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let details = cluster.call(async |client| {
        client
            .get_dataset(GetDatasetRequest { id: id.to_owned() })
            .await
    })?;

    let dataset = details.dataset.clone().unwrap_or_default();
    let access = CheckAccessRequest {
        action: "read:runs".to_owned(),
        herd: dataset.herd,
        environment: dataset.environment,
    };

    let mut runs = Vec::new();
    if cluster
        .call(async |client| client.check_access(access.clone()).await)?
        .allowed
    {
        let request = ListDatasetRunsRequest {
            id: id.to_owned(),
            page_size: RUNS,
            page_token: String::new(),
        };
        runs = cluster
            .call(async |client| client.list_dataset_runs(request.clone()).await)?
            .runs;
    }

    match format {
        DataFormat::Json => shell.print_json(
            &serde_json::json!({ "details": json::value(&details), "runs": json::list(&runs) }),
        )?,
        DataFormat::Human => shell.print(&render::cluster::dataset(&details, &runs)),
    }
    Ok(Exit::Ok)
}

fn annotate(
    cluster: &ClusterSession,
    request: SetAnnotationRequest,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let what = format!("the annotation `{}`", request.name);
    if request.text.is_empty() {
        let request = RemoveAnnotationRequest {
            id: request.id,
            name: request.name,
        };
        cluster.call(async |client| client.remove_annotation(request.clone()).await)?;
        shell.status(StatusTone::Good, "Removed", &what);
    } else {
        cluster.call(async |client| client.set_annotation(request.clone()).await)?;
        shell.status(StatusTone::Good, "Stored", &what);
    }
    Ok(Exit::Ok)
}
