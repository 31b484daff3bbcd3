//! Free-space monitoring and the disk reserve.
//!
//! Neither the log nor the state machine can recover from a failed write, so a server rejects
//! changes before its disk is full. For writes that cannot be rejected, such as votes, it shrinks a
//! preallocated reserve file.

use fs2::FileExt;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::watch;

const FILE: &str = "reserve";
/// The size of the reserve file, in bytes.
const RESERVE: u64 = 32 << 20;
/// The disk counts as full when less than this is free in addition to the reserve.
const MIN_FREE: u64 = 64 << 20;
/// The overhead of a write beyond its payload, such as index pages.
const WRITE_OVERHEAD: u64 = 4 << 20;

pub(super) struct DiskReserve {
    directory: PathBuf,
    /// The current size of the reserve file.
    reserved: Mutex<u64>,
    /// The bytes needed for a rejected snapshot, without which the replica cannot catch up.
    needed: AtomicU64,
    /// The result of the last measurement.
    pub(super) is_full: watch::Sender<bool>,
}

impl DiskReserve {
    pub(super) fn open(directory: &Path) -> Self {
        let reserved =
            Mutex::new(std::fs::metadata(directory.join(FILE)).map_or(0, |file| file.len()));
        let disk = Self {
            directory: directory.to_owned(),
            reserved,
            needed: AtomicU64::new(0),
            is_full: watch::Sender::new(false),
        };
        disk.refill();
        // Opening the state machine writes to disk.
        disk.release_reserve(0);
        disk
    }

    /// Assumes unlimited space if the file system does not report it.
    fn free(&self) -> u64 {
        fs2::available_space(&self.directory).unwrap_or(u64::MAX)
    }

    fn reserved(&self) -> MutexGuard<'_, u64> {
        runi_model::lock(&self.reserved)
    }

    fn file(&self) -> io::Result<File> {
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.directory.join(FILE))
    }

    /// Whether `bytes` more can be written without filling the disk.
    pub(super) fn has_space_for(&self, bytes: u64) -> bool {
        let reserved = self.reserved();
        let free = self.free().saturating_add(*reserved);
        let is_full = free.saturating_sub(self.needed.load(Relaxed)) < RESERVE + MIN_FREE;
        if !is_full {
            self.needed.store(0, Relaxed);
        }
        self.is_full
            .send_if_modified(|current| std::mem::replace(current, is_full) != is_full);
        !is_full && free.saturating_sub(bytes) >= RESERVE + MIN_FREE
    }

    /// Marks the disk as full until `bytes` are available.
    pub(super) fn require_space(&self, bytes: u64) {
        self.needed.store(bytes, Relaxed);
    }

    pub(super) fn has_space(&self) -> bool {
        self.has_space_for(0)
    }

    /// Frees reserve space for a mandatory write. It frees only the shortfall, because another
    /// process may take the rest.
    pub(super) fn release_reserve(&self, bytes: u64) {
        let missing = bytes
            .saturating_add(WRITE_OVERHEAD)
            .saturating_sub(self.free());
        if missing > 0 {
            let mut reserved = self.reserved();
            let rest = reserved.saturating_sub(missing);
            match self.file().and_then(|file| file.set_len(rest)) {
                Ok(()) => *reserved = rest,
                Err(error) => tracing::warn!(%error, "the reserved space cannot be used"),
            }
        }
    }

    /// Measures the free space, and restores the full reserve if possible.
    pub(super) fn refill(&self) {
        if !self.has_space() {
            return;
        }
        let mut reserved = self.reserved();
        if *reserved < RESERVE {
            match self.file().and_then(|file| file.allocate(RESERVE)) {
                Ok(()) => *reserved = RESERVE,
                Err(error) => tracing::debug!(%error, "cannot reserve disk space"),
            }
        }
    }
}
