//! Finds the partitions of an interval, and avoids listing those of all others.

use super::listing::{find_partition, list_directory};
use super::witness::{FileDiff, FileEntry, Witness, key_of};
use super::{StateDocument, child};
use crate::object::ObjectStores;
use crate::registration::file_connectors_with;
use runi_io::connector::drain;
use runi_io::dataset::{DatasetSpec, DatasetState, Fingerprint, LoadId};
use runi_io::secret::FileKey;
use runi_io::sink::SinkSpec;
use runi_io::source::{OpenSource, ReadOptions, SourceSpec};
use runi_io::{StorageError, hive};
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::ir::{DataLocation, is_partition_file};
use std::path::{Path, PathBuf};

/// A load with more partitions than this lists the whole directory, which takes fewer requests.
const MAX_LISTED_PARTITIONS: usize = 32;

/// Compares one file of a directory, if that is enough because a new interval only adds the new
/// partitions with the `written` files.
///
/// The witness keeps its entries for all other files, so a later comparison still notices their changes.
pub(super) fn diff_for_new_interval(
    stores: &ObjectStores,
    output: &Path,
    document: &StateDocument,
    spec: &DatasetSpec,
    written: &[String],
) -> Result<Option<FileDiff>, StorageError> {
    let only_adds = spec.tags_interval_rows()
        && spec.keeps_rows()
        && spec.mode.delete().is_none()
        && written.len() <= MAX_LISTED_PARTITIONS
        && document.lacks_intervals(spec.interval.as_slice());
    if !only_adds {
        return Ok(None);
    }

    let witness = Witness::of(document.state.as_ref());
    let mut owners = witness.0.values().map(|entry| entry.load);
    if owners.any(|load| load.is_none_or(|load| load == spec.load)) {
        return Ok(None);
    }

    for name in written {
        let partition = name.rsplit_once('/').map_or("", |(partition, _)| partition);
        if witness.0.contains_key(&key_of(name))
            || !list_directory(stores, &child(output, partition))?.is_empty()
        {
            return Ok(None);
        }
    }

    // After a copy, a full comparison records the new stamps, so that later ones need not read the files.
    let Some(file) = find_partition(stores, output)? else {
        return Ok(None);
    };
    let entry = witness.0.get(&key_of(&file.name)).copied();
    Ok(entry
        .filter(|entry| entry.has_same_stamp(&file))
        .map(|entry| FileDiff {
            files: [(file.name, entry)].into(),
            ..FileDiff::default()
        }))
}

/// Gives the interval of `spec` the partitions that no load owns, such as adopted ones, if their
/// path names it. A column only counts if it names the interval of each owned and `written` file.
pub(super) fn assign_unowned_partitions(
    diff: &mut FileDiff,
    state: Option<&DatasetState>,
    spec: &DatasetSpec,
    written: &[String],
) {
    let Some(interval) = spec.interval.filter(|_| spec.tags_interval_rows()) else {
        return;
    };
    let is_unowned = |name: &str, entry: &FileEntry| {
        entry.load.is_none() && is_partition_file(name) && entry.has_rows(name)
    };
    let unowned: Vec<String> = diff
        .files
        .iter()
        .filter(|(name, entry)| is_unowned(name, entry))
        .map(|(name, _)| name.clone())
        .collect();
    if unowned.is_empty() {
        return;
    }

    // An interrupted first load owns files before there is a state.
    let writers = state.into_iter().flat_map(|state| state.writers.values());
    let mut seeds: Vec<Fingerprint> = writers.map(|writer| writer.seed).collect();
    seeds.push(Fingerprint::of([&spec.writer]));

    let names_intervals = |column: &&String| {
        let named = |name: &str| named_interval(name, column, interval.unit);
        let names_owner = |name: &str, load: LoadId| {
            named(name).is_some_and(|named| {
                let mut seeds = seeds.iter();
                seeds.any(|seed| LoadId::of_interval(*seed, named) == load)
            })
        };

        unowned.iter().any(|name| named(name).is_some())
            && written.iter().all(|name| named(name) == Some(interval))
            && diff.files.iter().all(|(name, entry)| {
                !entry.has_rows(name) || entry.load.is_none_or(|load| names_owner(name, load))
            })
    };
    let column = spec.layout.partition.iter().find(names_intervals);
    let end = interval.period(spec.zone.unwrap_or_default()).end;

    for name in &unowned {
        let Some(entry) = diff.files.get_mut(name) else {
            continue;
        };

        match column.and_then(|column| named_interval(name, column, interval.unit)) {
            Some(named) if named == interval => {
                entry.load = Some(spec.load);
                diff.corrections.insert(key_of(name), Some(*entry));
            }
            Some(_) => {}
            None => {
                // The witness knows the content of what a load without an interval has written, and
                // no interval is loaded before it has ended.
                let may_be_own = entry.content.is_none()
                    && diff.written_at.get(name).is_none_or(|time| *time >= end);
                diff.has_unknown_owners |= may_be_own && !written.contains(name);
            }
        }
    }
}

/// The interval that contains the value of a partition column in the path of a file.
fn named_interval(name: &str, column: &str, unit: IntervalUnit) -> Option<Interval> {
    let (_, value) = hive::values(name).find(|(other, _)| other == column)?;
    let value: Interval = value?.parse().ok()?;
    (value.unit <= unit).then(|| unit.containing(value.start()))
}

/// Counts the rows of partitions whose content the witness does not know.
#[derive(Debug)]
pub(super) struct RowCounter {
    root: PathBuf,
    location: DataLocation,
    key: Option<FileKey>,
}

impl RowCounter {
    pub(super) fn new(spec: &SinkSpec<'_>) -> Self {
        Self {
            root: spec.root.to_owned(),
            location: spec.location.clone(),
            key: spec.key.clone(),
        }
    }

    /// An unreadable file counts as one row, so that a load may replace it, but not just delete it.
    pub(super) fn count(&self, stores: &ObjectStores, name: &str) -> u64 {
        let mut location = self.location.clone();
        location.path = format!("{}/{name}", location.path.trim_end_matches('/'));
        let spec = SourceSpec {
            key: self.key.as_ref(),
            ..SourceSpec::of(&self.location.path, &location, None, &self.root)
        };

        let connectors = file_connectors_with(stores);
        let source = connectors
            .get(&location)
            .and_then(|connector| connector.read(&spec, &ReadOptions::default()));
        count_source(source).unwrap_or(1)
    }
}

/// The number of records in a source, including malformed ones.
pub(super) fn count_source(source: Result<OpenSource, StorageError>) -> Result<u64, StorageError> {
    let mut rows = 0;
    drain::<StorageError>(source, &mut |decoded| {
        rows += decoded.rows.batch.num_rows() + decoded.malformed.len();
        Ok(())
    })?;
    Ok(rows as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::ir::WriteMode;

    const FIRST: &str = "day=2026-01-01/part-runi.parquet";
    const SECOND: &str = "day=2026-01-02/part-runi.parquet";

    #[test]
    fn an_interval_owns_an_adopted_partition_unless_its_column_means_something_else() {
        let mut spec = DatasetSpec::anonymous(WriteMode::Replace {
            by: vec!["day".to_owned()],
            delete: None,
            order: None,
        });
        spec.interval = Some("2026-01-02".parse().unwrap());
        spec.layout.partition = vec!["day".to_owned()];
        let adopted = FileEntry {
            bytes: 1,
            stamp: None,
            content: None,
            load: None,
            is_loaded: false,
        };

        for (written, owner) in [
            (None, Some(spec.load)),
            (Some(SECOND), Some(spec.load)),
            (Some(FIRST), None),
        ] {
            let mut diff = FileDiff {
                files: [FIRST, SECOND]
                    .map(|name| (name.to_owned(), adopted))
                    .into(),
                ..FileDiff::default()
            };
            let written = Vec::from_iter(written.map(str::to_owned));
            assign_unowned_partitions(&mut diff, None, &spec, &written);

            let owners = [FIRST, SECOND].map(|name| diff.files[name].load);
            assert_eq!(owners, [None, owner], "{written:?}");
        }
    }
}
