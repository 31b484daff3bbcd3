//! The built-in connectors.

use crate::DatabaseLogin;
use crate::adbc::{self, AdbcSettings, DriverHost};
use crate::delta::connector::DeltaConnector;
use crate::kafka::{KafkaConnector, KafkaLogin};
use crate::local::LocalConnector;
use crate::object::{ObjectStoreConnector, ObjectStores, StoreSettings};
use crate::plugin::PluginConnector;
use crate::postgres::PostgresConnector;
use crate::sql::SqlConnector;
use runi_io::connector::Connectors;
use runi_io::secret::{SecretOrigin, SecretOrigins};
use runi_model::ir::{KafkaUrl, Plugin};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// The connectors for files and Delta tables, on the local disk and in object stores. Only the
/// environment variables of the process configure the stores.
#[must_use]
pub fn file_connectors() -> Connectors {
    file_connectors_with(&ObjectStores::default())
}

/// Like [`file_connectors`], for the object stores of an environment.
#[must_use]
pub fn file_connectors_with(stores: &ObjectStores) -> Connectors {
    let local = LocalConnector {
        stores: stores.clone(),
    };
    let objects = ObjectStoreConnector {
        stores: stores.clone(),
    };
    let delta = DeltaConnector::new(stores.clone());

    Connectors::default()
        .with(local.into())
        .with(objects.into())
        .with(delta.into())
}

/// Every built-in connector. Nothing connects until a location is used.
#[must_use]
pub fn all_connectors(settings: &ConnectorSettings) -> Connectors {
    let secrets = Arc::clone(&settings.secrets);

    file_connectors_with(&settings.object_stores())
        .with(settings.plugin_connectors().into())
        .with(crate::http::connector(
            settings.root.clone(),
            Arc::clone(&secrets),
        ))
        .with(settings.postgres().into())
        .with(settings.kafka().into())
        .with(settings.databases().into())
        .with(adbc::connector(AdbcSettings {
            logins: settings.connections.clone(),
            secrets: settings.passwords(),
            root: settings.root.clone(),
            host: settings.driver_host.clone(),
        }))
        .with_secrets(&settings.root, move |reference| secrets(reference))
}

/// Maps a `secret://` reference to where its value is stored.
pub type SecretResolver = Arc<dyn Fn(&str) -> Option<SecretOrigin> + Send + Sync>;

/// What connectors need from an environment in `Runi.toml`.
#[derive(Clone)]
pub struct ConnectorSettings {
    /// The workspace directory.
    pub root: PathBuf,
    /// All connections, by name.
    pub connections: BTreeMap<String, DatabaseLogin>,
    /// Schema registries, by the name of their connection.
    pub schema_registries: BTreeMap<String, DatabaseLogin>,
    /// Object store settings, such as `AWS_REGION`. Values may be secret references.
    pub stores: BTreeMap<String, String>,
    pub plugins: Vec<Arc<Plugin>>,
    pub secrets: SecretResolver,
    pub driver_host: DriverHost,
}

impl ConnectorSettings {
    /// Settings without connections, plugins or secrets.
    #[must_use]
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            connections: BTreeMap::new(),
            schema_registries: BTreeMap::new(),
            stores: BTreeMap::new(),
            plugins: Vec::new(),
            secrets: Arc::new(|_: &str| None),
            driver_host: DriverHost::default(),
        }
    }

    /// The object stores of the environment.
    #[must_use]
    pub fn object_stores(&self) -> ObjectStores {
        ObjectStores::new(StoreSettings {
            values: self.stores.clone(),
            secrets: self.origins(self.stores.values()),
            root: self.root.clone(),
        })
    }

    /// The PostgreSQL connector.
    fn postgres(&self) -> PostgresConnector {
        PostgresConnector::new(
            self.connections.clone(),
            self.passwords(),
            self.root.clone(),
        )
    }

    /// The connector for MySQL, SQLite, DuckDB and Snowflake.
    fn databases(&self) -> SqlConnector {
        SqlConnector::new(
            self.connections.clone(),
            self.passwords(),
            self.root.clone(),
            self.driver_host.clone(),
        )
    }

    /// The Kafka connector.
    #[must_use]
    pub fn kafka(&self) -> KafkaConnector {
        let logins = self.connections.iter().filter_map(|(name, connection)| {
            let registry = self.schema_registries.get(name);
            let login = KafkaLogin {
                brokers: KafkaUrl::parse(&connection.url)?,
                password: connection.password.clone(),
                registry: registry.map(|registry| registry.url.clone()),
                registry_password: registry.and_then(|registry| registry.password.clone()),
            };
            Some((name.clone(), login))
        });
        KafkaConnector::new(logins.collect(), self.passwords(), self.root.clone())
    }

    fn plugin_connectors(&self) -> PluginConnector {
        let secrets = Arc::clone(&self.secrets);
        PluginConnector::new(self.plugins.clone(), self.root.clone(), move |reference| {
            secrets(reference)
        })
    }

    /// Where the passwords of all connections are stored, for [`runi_io::secret::password`].
    pub(crate) fn passwords(&self) -> SecretOrigins {
        let logins = self
            .connections
            .values()
            .chain(self.schema_registries.values());
        self.origins(logins.filter_map(|login| login.password.as_ref()))
    }

    fn origins<'a>(&self, values: impl Iterator<Item = &'a String>) -> SecretOrigins {
        values
            .filter(|value| value.starts_with("secret://"))
            .filter_map(|reference| Some((reference.clone(), (self.secrets)(reference)?)))
            .collect()
    }
}
