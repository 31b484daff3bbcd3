//! Detects datasets that a move or a restore of a data directory has left behind.
//!
//! A run that finds no dataset starts a new one, and the earlier rows would silently be missing. So a
//! data directory's `.runi` has a marker for each dataset that accumulates rows. The markers travel
//! with the ids by which the leader recognizes the directory, and a new directory has none.

use runi_model::ir::{Pipeline, SinkNode, WriteMode, scheme};
use runi_model::location_pattern::LocationPattern;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The subdirectory of `.runi` with the markers.
const MARKERS: &str = "inventory";

/// How often the markers are updated while a run is in progress.
const RECORD_INTERVAL: Duration = Duration::from_secs(5);

/// A local file, directory or database that a run writes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TrackedDataset {
    /// The data directory that holds it.
    base: PathBuf,
    /// Relative to `base`, so that it does not change in a move.
    pub location: LocationPattern,
    /// Whether the sink keeps rows that the run cannot recreate. Other sinks get no marker, but must not
    /// recreate a database that has one.
    accumulates: bool,
}

impl TrackedDataset {
    /// The datasets that a scenario writes. `directories` are those of its herd, starting with the
    /// working directory, and `outputs` is the environment's output location, or empty.
    pub(crate) fn written_by(
        pipeline: &Pipeline,
        directories: &[PathBuf],
        outputs: &str,
    ) -> Vec<Self> {
        let outputs = Some(outputs).filter(|outputs| !outputs.is_empty());
        let keeps_rows = pipeline.interval.is_some() || pipeline.reads_previous();
        let locate = |sink: &SinkNode| {
            let redirected = sink.location.redirected(&pipeline.environment, outputs);
            let path = match sink.location.database_file() {
                Some(_) => redirected.rsplit_once('/')?.0,
                None => &redirected,
            };
            let is_local = scheme(path).is_none() && sink.location.format.connection().is_none();
            let accumulates = keeps_rows || !overwrites(&sink.mode);
            Self::locate(path, directories, accumulates).filter(|_| is_local)
        };

        pipeline.sinks.iter().filter_map(locate).collect()
    }

    fn locate(path: &str, directories: &[PathBuf], accumulates: bool) -> Option<Self> {
        let location = LocationPattern::new(path).resolve(directories.first()?.to_str()?);
        if location.is_reserved() {
            return None;
        }

        let absolute = PathBuf::from(location.to_string());
        directories.iter().find_map(|base| {
            let relative = absolute.strip_prefix(base).ok()?;
            Some(Self {
                base: base.clone(),
                location: LocationPattern::new(relative.to_str()?),
                accumulates,
            })
        })
    }

    /// Whether it existed after an earlier run, and is gone.
    pub(crate) fn is_missing(&self) -> bool {
        self.marker().exists() && !self.exists()
    }

    /// Adds its marker once it exists. An error is only logged, because it does not affect the run's rows.
    pub(crate) fn record(&self) {
        let marker = self.marker();
        if !self.accumulates || marker.exists() || !self.exists() {
            return;
        }

        let written = runi_state::create_directory(&self.base, MARKERS)
            .map_err(std::io::Error::other)
            .and_then(|_| runi_state::write_file(&marker, self.location.to_string().as_bytes()));
        if let Err(error) = written {
            tracing::warn!(%error, marker = %marker.display(), "cannot update the inventory");
        }
    }

    /// Removes its marker after a run that was allowed to leave it without rows.
    pub(crate) fn forget_if_missing(&self) {
        if self.is_missing() {
            // A marker that remains only makes the next run ask again.
            let _ = std::fs::remove_file(self.marker());
        }
    }

    fn marker(&self) -> PathBuf {
        let name = blake3::hash(self.location.to_string().as_bytes()).to_hex();
        let markers = self.base.join(runi_state::DIRECTORY).join(MARKERS);
        markers.join(name.as_str())
    }

    /// An empty directory does not count, because the agent creates the directories of outputs.
    /// Neither do staged files.
    fn exists(&self) -> bool {
        let prefix = self.location.literal_prefix();
        let path = self.base.join(prefix.to_string());
        if prefix == self.location {
            return path.is_file() || names_in(&path).any(|name| !name.starts_with('.'));
        }

        // The files of an interval can share their directory with other datasets and their state.
        let prefix = Path::new(&prefix.to_string()).to_owned();
        names_in(&path)
            .filter(|name| !name.starts_with(['.', '_']))
            .map(|name| LocationPattern::new(&prefix.join(name).to_string_lossy()))
            .any(|entry| entry.overlaps(&self.location))
    }
}

/// Records the datasets while a run writes them, because a stream may outlive its agent. Never returns.
pub(crate) async fn keep_recording(datasets: &[TrackedDataset]) -> Infallible {
    loop {
        datasets.iter().for_each(TrackedDataset::record);
        tokio::time::sleep(RECORD_INTERVAL).await;
    }
}

fn overwrites(mode: &WriteMode) -> bool {
    matches!(mode, WriteMode::Replace { by, .. } if by.is_empty())
}

fn names_in(directory: &Path) -> impl Iterator<Item = String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dataset_is_missing_only_if_it_was_recorded_and_has_no_file() {
        for (location, file) in [
            ("out/log.csv", "out/log.csv"),
            ("out/table", "out/table/_delta_log"),
            ("out/${start}.csv", "out/2026-01-01.csv"),
            ("day=${start}/rows.csv", "day=2026-01-01"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let base = directory.path().to_owned();
            let file = base.join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::create_dir_all(base.join("out/_runi")).unwrap();
            std::fs::write(base.join("out/other.parquet"), "").unwrap();

            let dataset = TrackedDataset::locate(location, &[base], true).unwrap();
            dataset.record();
            assert!(!dataset.is_missing(), "{location}");

            std::fs::write(&file, "").unwrap();
            dataset.record();
            assert!(!dataset.is_missing(), "{location}");

            std::fs::remove_file(&file).unwrap();
            dataset.record();
            assert!(dataset.is_missing(), "{location}");
            dataset.forget_if_missing();
            assert!(!dataset.is_missing(), "{location}");
        }
    }
}
