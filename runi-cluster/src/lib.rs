//! The Runi control plane: a Raft-replicated store, the gRPC and REST API, and the scheduler.
//!
//! A cluster consists of *nodes*. Every node runs an *agent* (`runi-agent`), which executes runs.
//! One, three or five nodes are also *servers*: they replicate the cluster state and elect a
//! leader. Nodes authenticate each other with mTLS, using certificates from the cluster's own CA.
//!
//! # Layers
//!
//! Each layer imports only from the layers listed before it. `tests/layers.rs` enforces this.
//!
//! | Layer | Responsibility | Entry points |
//! |---|---|---|
//! | `store` | [Raft], transactions, leases, typed keys, mTLS | `Barn`, `Table` |
//! | `auth` | accounts, tokens, OIDC, RBAC, keys, secrets, audit log | `Auth`, `SecretStore` |
//! | `membership` | join tokens, draining, removal, backups | `NodeRegistry` |
//! | `deploy` | artifacts, plans, approvals, overrides | `ArtifactStore`, `Approvals` |
//! | `catalog` | datasets, run history, cost, budgets | `CatalogCache` |
//! | `scheduling` | schedules, placement, streams, autoscaling | `Controller`, `RunManager` |
//! | `server` | gRPC, REST, dashboard, metrics, GitOps | [`ClusterServer`] |
//!
//! Every change is one transaction that is conditional on the revisions it has read, so a deposed
//! leader cannot overwrite newer state.
//!
//! # Example
//!
//! Start a server, and issue credentials for its first administrator:
//!
//! ```
//! use runi_cluster::{ClusterServer, NodeError, ServerOptions};
//!
//! async fn bootstrap(options: &ServerOptions, public_key: String) -> Result<(), NodeError> {
//!     let server = ClusterServer::start(options).await?;
//!     let (credentials, _refresh_token) = server.create_credentials("admin", public_key).await?;
//!     assert_eq!(credentials.address, server.local_address());
//!
//!     server.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! [Raft]: https://raft.github.io/raft.pdf

mod auth;
mod catalog;
mod deploy;
mod membership;
mod scheduling;
mod server;
mod store;
mod util;

pub use auth::audit_archive::AuditArchive;
pub use auth::encryption::InvalidRecipient;
pub use auth::secrets::secret_scope;
pub use deploy::sandbox::SliceLauncher;
pub use membership::backup::BackupSchedule;
pub use membership::error::NodeError;
pub use membership::leave::{has_left, is_leaving, leave, lock_state_directory};
pub use membership::local_node::{join, join_as_agent, store_certificate, store_server_addresses};
pub use membership::node_key::{KeyProtection, NodeKeyError};
pub use membership::restore::{BackupKey, RestoreSource, restore};
pub use scheduling::autoscaler::AutoscalerConfig;
pub use scheduling::gc::RetentionPolicy;
pub use server::{CertificateFiles, ClusterServer, ServerOptions};
pub use store::BarnError;
pub use store::format::NewerFormat;
pub use store::tls::NodeIdentity;
