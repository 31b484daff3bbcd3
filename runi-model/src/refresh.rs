//! Decides which scenario of a full refresh deletes the rows of a dataset with several writers.

use crate::glob::trim_path;
use crate::ir::{Pipeline, RowRoute};
use crate::location_pattern::LocationPattern;
use std::collections::{BTreeMap, BTreeSet};

/// A scenario shares only some of its datasets with an earlier one, but a run refreshes all of its
/// sinks or none.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a full refresh of `{second}` would delete the rows that `{first}` has just loaded into \
     `{path}`"
)]
pub struct SharedDatasetError {
    pub first: String,
    pub second: String,
    pub path: String,
}

impl SharedDatasetError {
    /// What the user can do instead.
    #[must_use]
    pub fn next_step(&self) -> String {
        format!(
            "refresh only `{}`, and then load the rows of the other writers again",
            self.second
        )
    }
}

/// The datasets of one full refresh. Only the first writer of each deletes its rows.
#[derive(Debug, Default)]
pub struct RefreshedDatasets<'a> {
    /// The locations and the slugs, by [`LocationPattern::canonical`].
    first_writers: BTreeMap<String, Vec<(LocationPattern, &'a str)>>,
}

impl<'a> RefreshedDatasets<'a> {
    /// Adds the next scenario, in dependency order, with its [`Pipeline::refreshed_paths`]. Returns
    /// the earlier scenarios that delete its rows. If there are none, it deletes them itself.
    ///
    /// # Errors
    /// If earlier scenarios write some of these datasets, but not all.
    pub fn add(
        &mut self,
        slug: &'a str,
        paths: impl IntoIterator<Item = &'a str>,
    ) -> Result<BTreeSet<&'a str>, SharedDatasetError> {
        let (mut shared, mut own) = (Vec::new(), Vec::new());
        for path in paths {
            let location = LocationPattern::new(path);
            let known = self.first_writers.get(&location.canonical());
            let mut known = known.into_iter().flatten();
            match known.find(|(other, _)| other.may_equal(&location)) {
                Some((_, first)) => shared.push((path, *first)),
                None => own.push(location),
            }
        }

        if let Some(&(path, first)) = shared.first()
            && !own.is_empty()
        {
            return Err(SharedDatasetError {
                first: first.to_owned(),
                second: slug.to_owned(),
                path: path.to_owned(),
            });
        }

        for location in own {
            let known = self.first_writers.entry(location.canonical());
            known.or_default().push((location, slug));
        }
        Ok(shared.into_iter().map(|(_, first)| first).collect())
    }
}

impl Pipeline {
    /// The paths of the datasets whose valid rows a full refresh deletes.
    pub fn refreshed_paths(&self) -> impl Iterator<Item = &str> {
        self.sinks
            .iter()
            .filter(|sink| sink.route != RowRoute::Invalid && !sink.location.only_appends())
            .map(|sink| trim_path(&sink.location.path))
    }
}
