//! Runs scenarios on a machine of a cluster, each in a slice of its own.
//!
//! ```text
//! agent      offers the machine to the cluster, and does what it orders
//! run        runs one scenario, and reports how it ended
//! job        what differs for an erasure or a replay
//! steps      the slices of steps with `@resources`
//! build      builds and tests a commit for the member on this machine
//! end        why a run has ended
//! usage      measures what a slice has used
//! places     which files of the machine a scenario can use
//! relay      the way from a slice to the hosts that its herd lists
//! limits     control groups, which limit memory, CPU and threads
//! leftovers  what the runs of a killed agent have left
//! memory     keeps secrets out of core dumps
//! slice      isolates a process
//! ```

mod agent;
mod build;
mod end;
mod job;
mod leftovers;
mod limits;
mod memory;
mod places;
#[cfg(unix)]
mod relay;
mod run;
pub mod slice;
mod steps;
mod stream;
mod usage;

pub use agent::{Agent, Connections, Options};
pub use job::{JOB_REQUEST, JobReport};
pub use limits::allow_many_files;
pub use memory::protect_memory;
pub use places::DataDirectory;
pub use stream::StreamReport;
