//! Object stores: Amazon S3 and compatible ones, Google Cloud Storage and Azure, and files on web
//! servers.
//!
//! The variables of the environment that begin with `AWS_`, `GOOGLE_` or `AZURE_` configure the
//! stores, as for other tools. What [`configure_stores`] has set counts more.

mod errors;
mod partitions;
mod parts;
mod read;
mod write;

pub(crate) use errors::failed_request;
pub(crate) use read::table_file;
pub(crate) use write::upload;

use crate::common::partitioned;
use crate::common::staging::remote_staging;
use errors::explained;
use futures::TryStreamExt;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::SpawnedReqwestConnector;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::http::HttpBuilder;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, ObjectStoreScheme, PutPayload};
use partitions::{ObjectPrefix, PrefixPlan};
use runi_formats::open_files;
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee, MarkerStore, StateTarget};
use runi_io::runtime::runtime;
use runi_io::secret::{SecretOrigin, SecretOrigins, password};
use runi_io::sink::{CommitOutcome, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{DataFile, OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::ir::OBJECT_SCHEMES;
use runi_model::lock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex};
use url::{Position, Url};

/// Settings such as `AWS_REGION` for all object stores.
#[derive(Debug, Default)]
pub struct StoreSettings {
    /// The values. Some are references of secrets.
    pub values: BTreeMap<String, String>,
    pub secrets: SecretOrigins,
    /// The directory of the workspace.
    pub root: PathBuf,
}

/// The settings of this process, and the buckets that it has used. Each bucket has one client,
/// because logging in can take as long as a request.
#[derive(Default)]
struct ObjectStores {
    settings: StoreSettings,
    buckets: HashMap<String, Arc<dyn ObjectStore>>,
}

static STORES: LazyLock<Mutex<ObjectStores>> = LazyLock::new(Mutex::default);

/// Replaces the settings for object stores in this process.
pub fn configure_stores(settings: StoreSettings) {
    *lock(&STORES) = ObjectStores {
        settings,
        buckets: HashMap::new(),
    };
}

impl StoreSettings {
    /// The settings with the values of their secrets. A secret that nobody has defined is left out,
    /// so that the variable of the environment counts.
    fn resolved(&self) -> Result<Vec<(String, String)>, StorageError> {
        let mut found = Vec::new();
        for (name, value) in &self.values {
            let value = match value.starts_with("secret://") {
                false => value.clone(),
                true if matches!(
                    self.secrets.get(value),
                    None | Some(SecretOrigin::Generated)
                ) =>
                {
                    continue;
                }
                true => String::from_utf8_lossy(&password(value, &self.secrets, &self.root)?)
                    .into_owned(),
            };
            found.push((name.clone(), value));
        }
        Ok(found)
    }
}

#[derive(Debug)]
pub(crate) struct ObjectStoreConnector;

/// A prepared commit in an object store.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ObjectCommit {
    Object(write::UploadPlan),
    Partitions(PrefixPlan),
}

impl From<ObjectStoreConnector> for Connector {
    fn from(inner: ObjectStoreConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new("object_store", |location| {
            location
                .scheme()
                .is_some_and(|scheme| OBJECT_SCHEMES.contains(&scheme))
                && !location.format.is_table()
        })
        .with_source(inner.clone())
        .with_markers(inner.clone())
        .with_sink(inner, DeliveryGuarantee::ExactlyOnce)
    }
}

impl Source for ObjectStoreConnector {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        open_files(spec, read::list(spec)?, options)
    }

    fn files(&self, spec: &SourceSpec<'_>) -> Result<Option<Vec<DataFile>>, StorageError> {
        read::list(spec).map(Some)
    }
}

impl TransactionalSink for ObjectStoreConnector {
    type Prepared = ObjectCommit;

    fn begin(
        &self,
        spec: &SinkSpec<'_>,
    ) -> Result<Box<dyn SinkWriter<ObjectCommit>>, StorageError> {
        if spec.partition.is_empty() {
            return write::open(spec);
        }

        let target = std::path::Path::new(&spec.location.path);
        let prefix = Box::new(ObjectPrefix::new(
            &spec.location.path,
            !spec.mode.keeps_rows(),
        ));
        partitioned::open(spec, target, prefix, remote_staging(spec, target)?)
    }

    fn commit(&self, prepared: Vec<ObjectCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared
            .into_iter()
            .map(|commit| match commit {
                ObjectCommit::Object(object) => object.publish(),
                ObjectCommit::Partitions(partitions) => partitions.publish(),
            })
            .collect()
    }
}

impl MarkerStore for ObjectStoreConnector {
    fn markers(&self, target: &StateTarget<'_>) -> Result<Vec<String>, StorageError> {
        let (store, directory) = store(&target.marker_directory())?;
        let found: Vec<ObjectMeta> =
            wait(async move { store.list(Some(&directory)).try_collect().await })
                .map_err(StorageError::io("read", &target.location.path))?;
        Ok(found
            .iter()
            .filter_map(|marker| marker.location.filename().map(str::to_owned))
            .collect())
    }

    fn add_marker(&self, target: &StateTarget<'_>, marker: &str) -> Result<(), StorageError> {
        let (store, path) = store(&format!("{}/{marker}", target.marker_directory()))?;
        wait(async move { store.put(&path, PutPayload::new()).await })
            .map(drop)
            .map_err(StorageError::io("write", &target.location.path))
    }
}

/// The store of an address, and the path of the object in it.
pub(crate) fn store(address: &str) -> Result<(Arc<dyn ObjectStore>, Path), StorageError> {
    let failed = |error: String| {
        StorageError::io("read", address)(io::Error::new(io::ErrorKind::InvalidInput, error))
    };
    let url = Url::parse(address).map_err(|error| failed(error.to_string()))?;
    let is_web = url.scheme().starts_with("http");
    // In the address of an object, `%20` is not a blank, but part of its name.
    let path = |found: Path| {
        if is_web {
            Ok(found)
        } else {
            Path::parse(key(address)).map_err(|error| failed(error.to_string()))
        }
    };

    let mut known = lock(&STORES);
    // The address of a web server can also name a bucket behind its host.
    let bucket = Some(url[..Position::BeforePath].to_owned()).filter(|_| !is_web);
    if let Some(store) = bucket.as_ref().and_then(|bucket| known.buckets.get(bucket)) {
        return Ok((Arc::clone(store), path(Path::default())?));
    }

    let is_setting = |name: &str| {
        ["AWS_", "GOOGLE_", "AZURE_"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    // Of two equal names, the last one counts.
    let settings = std::env::vars()
        .filter(|(name, _)| is_setting(name))
        .chain(known.settings.resolved()?);
    let mut settings: Vec<(String, String)> = settings
        .map(|(name, value)| (name.to_ascii_lowercase(), value))
        .collect();

    if let Some((name, _)) = settings
        .iter()
        .find(|(name, value)| !is_sendable(name, value))
    {
        let name = name.to_ascii_uppercase();
        return Err(failed(format!(
            "the setting `{name}` is not valid in a request; look for a line break, a blank or a \
             missing `https://`"
        )));
    }
    // The library prefers the token of the run, which every run in a cluster has.
    if settings
        .iter()
        .any(|(name, _)| name == "azure_client_secret")
    {
        settings.retain(|(name, _)| name != "azure_federated_token_file");
    }

    // Whoever writes `http://` wants it. Stores need `AWS_ALLOW_HTTP=true`.
    let plain = (url.scheme() == "http").then(|| ("allow_http".to_owned(), "true".to_owned()));
    let requests = runtime()
        .map_err(StorageError::io("read", address))?
        .handle()
        .clone();
    let (store, found) = connect(&url, settings.into_iter().chain(plain), requests)
        .map_err(|error| failed(error.to_string()))?;

    if let Some(bucket) = bucket {
        known.buckets.insert(bucket, Arc::clone(&store));
    }
    Ok((store, path(found)?))
}

/// The library panics if it cannot put a setting into an address or a header.
fn is_sendable(name: &str, value: &str) -> bool {
    let is_plain = value
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte));
    match name {
        "aws_endpoint"
        | "aws_endpoint_url"
        | "aws_endpoint_url_s3"
        | "azure_endpoint"
        | "azure_storage_endpoint" => {
            value.is_empty() || is_plain && value.contains("://") && Url::parse(value).is_ok()
        }
        _ if ["_region", "_account_name"]
            .iter()
            .any(|end| name.ends_with(end)) =>
        {
            is_plain
        }
        _ if ["_key_id", "_token"].iter().any(|end| name.ends_with(end)) => {
            !value.contains(|c: char| c.is_control() || !c.is_ascii())
        }
        _ => true,
    }
}

/// As `object_store::parse_url_opts`, but all connections belong to one runtime. Otherwise, a
/// request could get a connection whose runtime is busy, or waits for this very request, and would
/// stall until its time is over.
fn connect(
    url: &Url,
    settings: impl Iterator<Item = (String, String)>,
    requests: tokio::runtime::Handle,
) -> object_store::Result<(Arc<dyn ObjectStore>, Path)> {
    macro_rules! build {
        ($builder:ty, $url:expr) => {{
            let builder = <$builder>::new()
                .with_url($url)
                .with_http_connector(SpawnedReqwestConnector::new(requests));
            let known = settings.filter_map(|(name, value)| Some((name.parse().ok()?, value)));
            Arc::new(
                known
                    .fold(builder, |builder, (name, value)| {
                        builder.with_config(name, value)
                    })
                    .build()?,
            )
        }};
    }

    let (scheme, path) = ObjectStoreScheme::parse(url)?;
    let store: Arc<dyn ObjectStore> = match scheme {
        ObjectStoreScheme::AmazonS3 => build!(AmazonS3Builder, url.as_str()),
        ObjectStoreScheme::GoogleCloudStorage => build!(GoogleCloudStorageBuilder, url.as_str()),
        ObjectStoreScheme::MicrosoftAzure => build!(MicrosoftAzureBuilder, url.as_str()),
        _ => build!(HttpBuilder, &url[..Position::BeforePath]),
    };
    Ok((store, path))
}

/// The part of an address after the bucket.
pub(crate) fn key(address: &str) -> &str {
    let inside = address
        .split_once("://")
        .map_or(address, |(_, inside)| inside);
    inside.split_once('/').map_or("", |(_, key)| key)
}

/// Waits for the result of a request to a store.
pub(crate) fn wait<T: Send + 'static>(
    request: impl Future<Output = object_store::Result<T>> + Send + 'static,
) -> io::Result<T> {
    runi_io::runtime::wait(request)?.map_err(explained)
}
