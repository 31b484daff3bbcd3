//! Runs DataFusion plans on [Ballista](https://datafusion.apache.org/ballista/), which is used as an
//! unmodified library.
//!
//! Ballista schedules and retries tasks, and stores and moves shuffle files. It sees neither the
//! operators of a plan nor its rows. Every process creates the same plan from the documents of its
//! run and its job, and cuts it into *fragments* at its exchanges. Each fragment is one opaque
//! operator for Ballista, which reads and writes encrypted blocks.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `driver` | The scheduler, the roster of executors, and the supervision of jobs |
//! | `executor` | Joins a driver, runs tasks, and serves shuffle files |
//! | `plan` | Fragments, scalar subqueries, and the plan that Ballista gets |
//! | `shuffle` | Encrypted blocks, and the checks that make retries safe |
//! | `credentials` | mTLS for all ports |
//!
//! `docs/adr/0116-distributed-execution-on-ballista.md` gives the reasons.

mod credentials;
mod driver;
mod error;
mod executor;
mod host;
pub mod ipc;
mod plan;
mod shuffle;
mod transport;

#[allow(unreachable_pub, clippy::all, clippy::too_many_lines)]
mod control {
    tonic::include_proto!("runi.executors");
}

pub use credentials::JoinToken;
pub use driver::{
    Driver, DriverOptions, DriverRun, ExecutorInfo, JoinObserver, RunActivity, StageInfo,
    TaskAttempt,
};
pub use error::{DistributedError, ExecutorFault, JoinError};
pub use executor::{ExecutorOptions, serve};
pub use host::{HostedJob, HostedRun, RunHost, TaskFailure, TaskPlan};
pub use plan::metrics::{OperatorCounters, OperatorPath, operator_counters};
pub use plan::task_exec::{TaskExec, TaskRows, shuffle_by};
