//! A client for the [Confluent Schema Registry
//! API](https://docs.confluent.io/platform/current/schema-registry/develop/api.html).

use super::decode::WriterSchema;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runi_http::ClientBuilder;
use runi_io::{RETRY_HINT, StorageError};
use runi_model::diagnostics::kafka::REGISTRY_FAILED;
use runi_model::ir::MessageFormat;
use runi_model::lock;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use zeroize::Zeroizing;

const TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum number of transitive references of a schema.
const MAX_REFERENCES: usize = 256;

/// The codes for a subject, a version and an ID that do not exist. Any web server can send the
/// status 404.
const NOT_FOUND: [u32; 3] = [40401, 40402, 40403];

/// The codes for a schema that is incompatible or invalid.
const REJECTED: [u32; 3] = [409, 40901, 42201];

pub(crate) struct SchemaRegistry {
    /// The base URL, without credentials.
    url: String,
    authorization: Option<Zeroizing<String>>,
    agent: ureq::Agent,
    /// The schema of an ID never changes.
    writers: Mutex<HashMap<u32, Arc<WriterSchema>>>,
    /// The IDs of the schemas that this process has registered, by subject and text.
    registered: Mutex<HashMap<(String, String), u32>>,
}

impl fmt::Debug for SchemaRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// A schema with all that it refers to.
#[derive(Debug)]
pub(crate) struct RegisteredSchema {
    pub(crate) format: MessageFormat,
    pub(crate) text: String,
    /// The name and text of each referenced schema, dependencies first.
    pub(crate) references: Vec<(String, String)>,
}

#[derive(Deserialize)]
struct SchemaResponse {
    schema: String,
    #[serde(rename = "schemaType")]
    kind: Option<String>,
    references: Option<Vec<SubjectReference>>,
}

#[derive(Deserialize)]
struct SubjectReference {
    name: String,
    subject: String,
    version: i64,
}

#[derive(Deserialize)]
struct RegistryErrorBody {
    error_code: u32,
    #[serde(default)]
    message: String,
}

impl SchemaRegistry {
    pub(super) fn new(url: &str, password: Option<&[u8]>) -> Self {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        // A user is often an email address.
        let (user, rest) = rest
            .rsplit_once('@')
            .filter(|(user, _)| !user.contains('/'))
            .unwrap_or(("", rest));
        let login =
            password.map(|password| Zeroizing::new([user.as_bytes(), b":", password].concat()));
        let url = format!("{scheme}://{}", rest.trim_end_matches('/'));

        Self {
            agent: ClientBuilder::for_url(&url).timeout(TIMEOUT).blocking(),
            url,
            authorization: login
                .map(|login| Zeroizing::new(format!("Basic {}", STANDARD.encode(&*login)))),
            writers: Mutex::default(),
            registered: Mutex::default(),
        }
    }

    /// The schema with which a message was written. `None` if the registry does not know the ID.
    pub(crate) fn writer(&self, id: u32) -> Result<Option<Arc<WriterSchema>>, StorageError> {
        if let Some(known) = lock(&self.writers).get(&id) {
            return Ok(Some(Arc::clone(known)));
        }
        // A registry never assigns such IDs, and would reject the request.
        let found = if i32::try_from(id).is_ok() {
            self.schema(&["schemas", "ids", &id.to_string()])?
        } else {
            None
        };
        let writer = found.map(|schema| Arc::new(WriterSchema::new(&schema)));
        lock(&self.writers).extend(writer.clone().map(|writer| (id, writer)));
        Ok(writer)
    }

    /// The newest schema for the values of a topic.
    pub(super) fn latest(&self, topic: &str) -> Result<Option<RegisteredSchema>, StorageError> {
        self.schema(&["subjects", &subject(topic), "versions", "latest"])
    }

    /// Adds a schema for the values of a topic, and returns its ID. The inner error tells why it
    /// cannot be added.
    pub(super) fn register(
        &self,
        topic: &str,
        format: MessageFormat,
        text: &str,
    ) -> Result<Result<u32, IncompatibleSchema>, StorageError> {
        #[derive(Deserialize)]
        struct Added {
            id: u32,
        }

        let key = (subject(topic), text.to_owned());
        if let Some(id) = lock(&self.registered).get(&key) {
            return Ok(Ok(*id));
        }

        // A registry accepts a new name for a field number, but readers would mix up the columns.
        if format == MessageFormat::Protobuf
            && let Some(latest) = self.latest(topic)?
            && let Some(name) =
                WriterSchema::new(&latest).moved_field(&WriterSchema::new(&RegisteredSchema {
                    format,
                    text: key.1.clone(),
                    references: Vec::new(),
                }))
        {
            return Ok(Err(IncompatibleSchema::MovedField {
                name,
                subject: key.0,
            }));
        }

        let body =
            serde_json::json!({ "schemaType": format.name().to_ascii_uppercase(), "schema": text })
                .to_string();
        match self.call(&["subjects", &key.0, "versions"], Some(&body))? {
            Ok(Added { id }) => {
                lock(&self.registered).insert(key, id);
                Ok(Ok(id))
            }
            Err(RegistryErrorBody {
                error_code,
                message,
            }) if REJECTED.contains(&error_code) => Ok(Err(IncompatibleSchema::Rejected {
                subject: key.0,
                message,
            })),
            Err(rejection) => Err(self.failure(rejection.message)),
        }
    }

    fn schema(&self, path: &[&str]) -> Result<Option<RegisteredSchema>, StorageError> {
        let stored: SchemaResponse = match self.call(path, None)? {
            Ok(stored) => stored,
            Err(rejection) if NOT_FOUND.contains(&rejection.error_code) => return Ok(None),
            Err(rejection) => return Err(self.failure(rejection.message)),
        };
        let format = match stored.kind.as_deref() {
            None | Some("AVRO") => MessageFormat::Avro,
            Some("PROTOBUF") => MessageFormat::Protobuf,
            Some(_) => MessageFormat::Json,
        };
        let mut references = Vec::new();
        self.resolve_references(
            stored.references.unwrap_or_default(),
            &mut HashSet::new(),
            &mut references,
        )?;
        Ok(Some(RegisteredSchema {
            format,
            text: stored.schema,
            references,
        }))
    }

    fn resolve_references(
        &self,
        references: Vec<SubjectReference>,
        seen: &mut HashSet<String>,
        found: &mut Vec<(String, String)>,
    ) -> Result<(), StorageError> {
        for SubjectReference {
            name,
            subject,
            version,
        } in references
        {
            if !seen.insert(name.clone()) {
                continue;
            }
            if seen.len() > MAX_REFERENCES {
                return Err(self.failure(format!(
                    "a schema refers to more than {MAX_REFERENCES} others"
                )));
            }

            let version = if version < 0 {
                "latest".to_owned()
            } else {
                version.to_string()
            };
            let stored: SchemaResponse = self
                .call(&["subjects", &subject, "versions", &version], None)?
                .map_err(|rejection| self.failure(rejection.message))?;
            self.resolve_references(stored.references.unwrap_or_default(), seen, found)?;
            found.push((name, stored.schema));
        }
        Ok(())
    }

    /// Posts `body`, or gets the path without one.
    fn call<T: DeserializeOwned>(
        &self,
        path: &[&str],
        body: Option<&str>,
    ) -> Result<Result<T, RegistryErrorBody>, StorageError> {
        let mut url = url::Url::parse(&self.url).map_err(|error| self.failure(error))?;
        url.path_segments_mut()
            .map_err(|()| self.failure("the address is invalid"))?
            .pop_if_empty()
            .extend(path);
        let mut request = ureq::http::Request::builder().uri(url.as_str());
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization.as_str());
        }

        let response = match body {
            Some(body) => {
                let request = request
                    .method("POST")
                    .header("content-type", "application/vnd.schemaregistry.v1+json");
                request.body(body).map(|request| self.agent.run(request))
            }
            None => request.body(()).map(|request| self.agent.run(request)),
        };
        let mut response = response
            .map_err(|error| self.failure(error))?
            .map_err(|error| self.failure(error))?;

        let status = response.status();
        let bytes = response
            .body_mut()
            .read_to_vec()
            .map_err(|error| self.failure(error))?;

        let parsed = if status.is_success() {
            serde_json::from_slice(&bytes).map(Ok)
        } else {
            serde_json::from_slice(&bytes).map(Err)
        };
        parsed.map_err(|_| {
            self.failure(format!(
                "its response has the status {status} and an unreadable body"
            ))
        })
    }

    fn failure(&self, why: impl fmt::Display) -> StorageError {
        let message = format!(
            "cannot use the schema registry `{}`: {why}; correct `registry` in `Runi.toml`, or \
             {RETRY_HINT}",
            self.url
        );
        StorageError::environment(REGISTRY_FAILED.id, message)
    }
}

fn subject(topic: &str) -> String {
    format!("{topic}-value")
}

/// Why a schema cannot become the next version of its subject.
#[derive(Debug, thiserror::Error)]
pub(super) enum IncompatibleSchema {
    #[error(
        "`{name}` has another position than in the schema of `{subject}`; add new columns at the \
         end"
    )]
    MovedField { name: String, subject: String },
    #[error(
        "the registry rejects its schema for `{subject}`: {message}; keep the earlier columns, \
         or use a new topic"
    )]
    Rejected { subject: String, message: String },
}
