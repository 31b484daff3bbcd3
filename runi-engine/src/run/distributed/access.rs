//! Selects the object store settings and the secrets that the executors of a run need. They get no
//! others.

use super::PoolOptions;
use super::placement::single_writer_reason;
use super::recipe::SecretValue;
use crate::error::EngineError;
use crate::run::RunOptions;
use crate::run::layout::PipelineLayout;
use datafusion::object_store::ObjectStoreScheme;
use runi_io::connector::Connectors;
use runi_io::secret::{self, SecretOrigin};
use runi_model::contract::Mask;
use runi_model::ir::{NodeId, Pipeline, RowRoute, SinkNode, StorageFormat, WriteMode};
use std::collections::{BTreeMap, BTreeSet};

/// What the tasks of a run have to access.
#[derive(Default)]
pub(super) struct ExecutorAccess {
    /// The providers of their object stores, each as the prefix of its settings.
    providers: BTreeSet<&'static str>,
    /// The references of the keys for masks and encrypted files.
    keys: BTreeSet<String>,
}

impl ExecutorAccess {
    /// `roots` are those of the trees that run on executors, and `staging` is the location of the
    /// staging area.
    pub(super) fn new(
        pipeline: &Pipeline,
        roots: &BTreeSet<NodeId>,
        connectors: &Connectors,
        staging: &str,
    ) -> Result<Self, EngineError> {
        let trees = PipelineLayout::new(pipeline)?.trees;
        let trees = trees.iter().filter(|tree| roots.contains(&tree.root));
        let nodes: BTreeSet<NodeId> = trees.flat_map(|tree| &tree.nodes).copied().collect();

        let mut access = Self::default();
        access.add_store(staging);

        for (node, source) in pipeline.sources() {
            if !nodes.contains(&node.id) {
                continue;
            }
            let location = &source.location;
            access.keys.extend(location.encryption_key().cloned());

            let found = connectors.read_locations(location);
            for location in found.iter() {
                access.add_store(&location.path);
            }
        }

        for sink in &pipeline.sinks {
            access.add_output(sink, &nodes, connectors);
            access.add_mask_keys(sink, &nodes, pipeline);
        }
        Ok(access)
    }

    fn add_store(&mut self, address: &str) {
        self.providers.extend(settings_prefix(address));
    }

    /// `nodes` are those that run on executors.
    fn add_output(&mut self, sink: &SinkNode, nodes: &BTreeSet<NodeId>, connectors: &Connectors) {
        let location = connectors.written(&sink.location);
        let has_rows = sink.route == RowRoute::Invalid || nodes.contains(&sink.input);
        let has_tasks = match location.format {
            // Executors search and rewrite the files of a table even if the driver has the new rows.
            StorageFormat::Delta => !matches!(sink.mode, WriteMode::History { .. }),
            _ => has_rows && single_writer_reason(&location).is_none(),
        };

        if has_tasks {
            self.add_store(&location.path);
        }
    }

    /// A sink masks its rows, and also the keys that it may have to retract. These can come from
    /// another tree.
    fn add_mask_keys(&mut self, sink: &SinkNode, nodes: &BTreeSet<NodeId>, pipeline: &Pipeline) {
        let applies_masks = |node: &NodeId| {
            let name = pipeline.node_name(*node);
            *node == sink.input || sink.retractions.iter().any(|input| input.node == name)
        };
        if !nodes.iter().any(applies_masks) {
            return;
        }

        for mask in sink.columns.iter().filter_map(|it| it.mask.as_ref()) {
            match mask {
                Mask::Encrypt => self.keys.extend(pipeline.encryption_key.clone()),
                mask if mask.is_keyed() => self.keys.extend(pipeline.mask_key.clone()),
                _ => {}
            }
        }
    }

    /// The settings of the providers that the tasks use. Values may be secret references.
    pub(super) fn store_settings(&self, pool: &PoolOptions) -> BTreeMap<String, String> {
        let mut settings = pool.stores.clone();
        settings.retain(|name, _| self.providers.iter().any(|it| name.starts_with(*it)));
        settings
    }

    /// The values of the keys, and of the secrets in [`Self::store_settings`], by reference.
    ///
    /// A secret that cannot be resolved is left out. That only matters if it is used, and then the
    /// driver fails too.
    pub(super) fn secrets(
        &self,
        options: &RunOptions,
        pool: &PoolOptions,
    ) -> BTreeMap<String, SecretValue> {
        let (origins, root) = (&options.secrets, &options.root);
        let keys = self.keys.iter().filter_map(|reference| {
            let value = match origins.get(reference)? {
                SecretOrigin::Test => SecretValue::Test,
                _ => SecretValue::Bytes(secret::find_key(reference, origins, root).ok()?.to_vec()),
            };
            Some((reference.clone(), value))
        });

        let values = self.store_settings(pool).into_values();
        let references = values.filter(|value| pool.store_secrets.contains_key(value));
        let passwords = references.filter_map(|reference| {
            let value = secret::password(&reference, &pool.store_secrets, root).ok()?;
            Some((reference, SecretValue::Bytes(value.to_vec())))
        });
        keys.chain(passwords).collect()
    }
}

/// How the names of the settings for the object store at `address` begin. `None` for a path or a web
/// server. The host of an `https` URL can also select a provider.
fn settings_prefix(address: &str) -> Option<&'static str> {
    // The path can be a pattern, and does not matter.
    let origin: Vec<&str> = address.split('/').take(3).collect();
    let (scheme, _) = ObjectStoreScheme::parse(&origin.join("/").parse().ok()?).ok()?;
    match scheme {
        ObjectStoreScheme::AmazonS3 => Some("AWS_"),
        ObjectStoreScheme::GoogleCloudStorage => Some("GOOGLE_"),
        ObjectStoreScheme::MicrosoftAzure => Some("AZURE_"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_selects_the_settings_of_its_provider() {
        let names = ["AWS_REGION", "AZURE_TOKEN", "GOOGLE_BUCKET"];
        let pool = PoolOptions {
            stores: names.map(|name| (name.to_owned(), String::new())).into(),
            ..PoolOptions::default()
        };

        for (address, expected) in [
            ("s3://lake/orders/*.csv", Some("AWS_REGION")),
            ("s3://lake/odd//../name%ff", Some("AWS_REGION")),
            ("https://lake.s3.amazonaws.com/a.csv", Some("AWS_REGION")),
            (
                "abfss://box@lake.dfs.core.windows.net/a",
                Some("AZURE_TOKEN"),
            ),
            ("gs://lake", Some("GOOGLE_BUCKET")),
            ("https://example.com/orders.csv", None),
            ("/data/orders.csv", None),
        ] {
            let mut access = ExecutorAccess::default();
            access.add_store(address);

            let found: Vec<String> = access.store_settings(&pool).into_keys().collect();
            assert_eq!(found, expected.as_slice(), "{address}");
        }
    }
}
