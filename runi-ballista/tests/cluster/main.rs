//! Runs jobs on a driver and executors that are threads of this process, over mTLS on the loopback
//! interface.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod broken_executors;
mod failures;
mod losses;
mod membership;
mod queries;
mod relay;
mod shuffle_files;
mod support;
