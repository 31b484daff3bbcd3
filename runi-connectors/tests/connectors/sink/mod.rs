//! Tests sinks through their public interface.

// These tests need the links, permissions and signals of Unix.
#![cfg(unix)]
mod commit;
mod confinement;
mod crash;
mod delta;
mod delta_distributed;
mod delta_integrity;
mod delta_state;
mod encrypted;
mod formats;
mod io_errors;
mod locations;
mod pruned;
pub(crate) mod recovery;
mod round_trip;
pub(crate) mod support;
pub(crate) mod tables;
