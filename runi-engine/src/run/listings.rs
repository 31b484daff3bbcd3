//! Decides which files the `since=last` sources of a run see, where a listing at the time of the
//! first read would be too slow or inconsistent.

use super::RunOptions;
use super::checkpoint::ResumePoint;
use runi_io::StorageError;
use runi_io::source::{DataFile, FileListing, SourcePins, SourceSpec};
use runi_model::ir::Pipeline;
use runi_model::location_pattern::LocationPattern;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// Pins the files of the `since=last` sources. `observed` has the listings, by view name, from which
/// the run has computed its input versions.
///
/// # Errors
/// If overlapping sources cannot be listed, or one of their files changes in the meantime.
pub(super) fn pin_incremental_sources(
    pipeline: &Pipeline,
    options: &RunOptions,
    start: &ResumePoint,
    mut observed: BTreeMap<String, FileListing>,
) -> Result<SourcePins, StorageError> {
    let specs = incremental_file_sources(pipeline, options);
    let has_overlap = |spec: &&SourceSpec<'_>| {
        let mut others = specs.iter().filter(|other| other.name != spec.name);
        others.any(|other| may_overlap(spec, other))
    };
    let (overlapping, disjoint): (Vec<_>, Vec<_>) = specs.iter().partition(has_overlap);

    let pins = SourcePins::default();
    for (spec, listing) in overlapping
        .iter()
        .zip(list_together(&overlapping, options)?)
    {
        pins.pin_files(spec.name, listing);
    }

    // Checking each new object would take more requests than another listing.
    let local = disjoint.iter().filter(|it| it.location.scheme().is_none());
    for spec in local.filter(|_| start.only_adds_files()) {
        if let Some(listing) = observed.remove(spec.name)
            && start.read.is_listing_current(spec.name, &listing.files)
        {
            pins.pin_files(spec.name, listing);
        }
    }
    Ok(pins)
}

fn incremental_file_sources<'a>(
    pipeline: &'a Pipeline,
    options: &'a RunOptions,
) -> Vec<SourceSpec<'a>> {
    let sources = pipeline.sources().filter(|(_, source)| {
        let location = &source.location;
        let has_files =
            !location.format.is_table() && !location.only_appends() && !location.is_http_api();
        source.only_new && has_files
    });

    let specs = sources.map(|(node, source)| SourceSpec {
        skips_dangling_links: source.skips_dangling_links(),
        interrupt: &options.interrupt,
        ..SourceSpec::of(&node.name, &source.location, None, &options.root)
    });
    specs.collect()
}

fn may_overlap(left: &SourceSpec<'_>, right: &SourceSpec<'_>) -> bool {
    // An absolute path can lead into the workspace.
    let [left, right] = [left, right].map(|spec| match spec.location.scheme() {
        Some(_) => LocationPattern::new(&spec.location.path),
        None => LocationPattern::new(&spec.root.join(&spec.location.path).to_string_lossy()),
    });
    left.overlaps(&right)
}

/// Lists sources that may have files in common. The checkpoint records a file once for all of them,
/// so a source that missed a file which another one has read would never read it.
fn list_together(
    specs: &[&SourceSpec<'_>],
    options: &RunOptions,
) -> Result<Vec<FileListing>, StorageError> {
    let list = |spec: &&SourceSpec<'_>| options.connectors.listing(spec);
    let mut listings = specs.iter().map(list).collect::<Result<Vec<_>, _>>()?;

    // Each of these files is in the second listing of every source that matches it.
    let files = listings.iter().flat_map(|listing| &listing.files);
    let seen: HashSet<Arc<str>> = files.map(|file| Arc::clone(&file.name)).collect();
    for (spec, listing) in specs.iter().zip(&mut listings) {
        let mut later = list(spec)?;
        later.files.retain(|file| seen.contains(&file.name));

        let own: HashSet<&str> = listing.files.iter().map(|file| &*file.name).collect();
        if later.files.iter().any(|file| !own.contains(&*file.name)) {
            *listing = later;
        }
    }

    let mut known: HashMap<&str, &DataFile> = HashMap::new();
    for (spec, listing) in specs.iter().zip(&listings) {
        for file in &listing.files {
            let other = known.insert(&file.name, file);
            if other.is_some_and(|it| it.bytes != file.bytes || it.version() != file.version()) {
                return Err(StorageError::Changed {
                    source_name: spec.name.to_owned(),
                    file: file.name.to_string(),
                });
            }
        }
    }
    Ok(listings)
}
