//! Finds the sinks and sources whose labeled data a source may read.
//!
//! The same rows can be reached through several paths: a glob, a directory, a file of a Delta
//! table, a link, different case on a case-insensitive file system, or another spelling of an
//! address. Labels must be found through all of them.

use super::api::{ContractEntry, EndpointFacts, ScenarioFacts};
use super::file_set::{FileSet, fold_case};
use super::glob::{alternatives, directory_prefix};
use super::sinks::CheckedSink;
use globset::GlobSet;
use runi_model::contract::{Contract, Field, PrivacyLabel};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::glob::{is_glob, literal_prefix, matcher, parents};
use runi_model::ir::{
    AdbcUrl, DataLocation, RecordFormat, SourceColumnMatch, UpstreamSink, path_in_location,
};
use runi_model::sql::MaskSet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The column of a quarantine that contains the raw record.
pub(crate) const RAW_RECORD: &str = "record";

/// Resolves symbolic links.
pub trait LinkResolver {
    /// The path without links, relative to the workspace if it is inside. A path that does not
    /// exist is returned unchanged, and an address in its canonical form.
    fn resolve(&self, path: &str) -> String;
    /// The linked files below a directory, each with its path there and its target. Linked
    /// directories are not entered, because sources do not enter them either.
    fn links_below(&self, dir: &str) -> Vec<(String, String)>;
    /// The locations to which environments redirect their outputs.
    fn locations(&self) -> &[String] {
        &[]
    }
}

/// A labeled column that is not masked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LabeledColumn {
    /// Its name in the data.
    pub(super) name: String,
    /// Its position in the data, if it is known.
    pub(super) position: Option<usize>,
    /// The contract field that its labels come from, such as `Order.email`.
    pub(super) field: String,
    pub(super) labels: Vec<PrivacyLabel>,
    /// Whether a sensitive value decides which cells are null.
    pub(super) is_decided: bool,
    /// For a sink, the masks that still hide the values.
    pub(super) masks: MaskSet,
}

/// A sink that writes labeled columns unmasked, or a source that reads labeled columns.
#[derive(Clone, Copy)]
pub(super) struct LabeledEndpoint<'f> {
    /// Its index among the labeled endpoints.
    pub(super) id: usize,
    /// The index of its scenario.
    pub(super) scenario: usize,
    /// The path of its feature file.
    pub(super) file: &'f str,
    pub(super) facts: &'f EndpointFacts,
}

/// All scenarios of a workspace, each with the path of its feature file.
pub(super) type WorkspaceScenarios<'f> = [(&'f str, &'f ScenarioFacts)];

/// The sources or sinks for which `is_wanted` is true.
fn endpoints<'f>(
    scenarios: &WorkspaceScenarios<'f>,
    of: fn(&'f ScenarioFacts) -> &'f [EndpointFacts],
    is_wanted: fn(&EndpointFacts) -> bool,
) -> impl Iterator<Item = LabeledEndpoint<'f>> {
    let all = scenarios
        .iter()
        .enumerate()
        .flat_map(move |(scenario, (file, facts))| {
            let wanted = of(facts).iter().filter(move |endpoint| is_wanted(endpoint));
            wanted.map(move |endpoint| (scenario, *file, endpoint))
        });
    all.enumerate()
        .map(|(id, (scenario, file, facts))| LabeledEndpoint {
            id,
            scenario,
            file,
            facts,
        })
}

fn is_labeled(endpoint: &EndpointFacts) -> bool {
    !endpoint.labeled.is_empty()
}

/// The sinks that write labeled columns, by path.
pub(super) struct LabeledSinks<'f> {
    links: &'f dyn LinkResolver,
    by_path: BTreeMap<String, Vec<LabeledEndpoint<'f>>>,
    /// The sinks that write a file per interval or partition.
    by_pattern: Vec<(FileSet, LabeledEndpoint<'f>)>,
}

impl<'f> LabeledSinks<'f> {
    pub(super) fn new(scenarios: &WorkspaceScenarios<'f>, links: &'f dyn LinkResolver) -> Self {
        Self::with(scenarios, links, is_labeled)
    }

    /// Indexes all sinks, including those without labeled columns.
    pub(super) fn all(scenarios: &WorkspaceScenarios<'f>, links: &'f dyn LinkResolver) -> Self {
        Self::with(scenarios, links, |_| true)
    }

    /// Indexes the sinks that `is_wanted` selects.
    pub(super) fn with(
        scenarios: &WorkspaceScenarios<'f>,
        links: &'f dyn LinkResolver,
        is_wanted: fn(&EndpointFacts) -> bool,
    ) -> Self {
        let mut by_path: BTreeMap<String, Vec<LabeledEndpoint<'f>>> = BTreeMap::new();
        let mut by_pattern = Vec::new();
        for sink in endpoints(scenarios, |scenario| &scenario.sinks, is_wanted) {
            let copies = links
                .locations()
                .iter()
                .map(|base| path_in_location(base, sink.facts.files()));
            for path in copies
                .chain([sink.facts.files().to_owned()])
                .map(|path| links.resolve(&path))
            {
                if is_glob(&path) {
                    by_pattern.push((FileSet::glob(&path), sink));
                }
                // Earlier runs may have written other partitions.
                if let Some((_, file)) = sink
                    .facts
                    .partition_files
                    .as_deref()
                    .and_then(|files| files.rsplit_once('/'))
                {
                    by_pattern.push((FileSet::partitions(&path, file, sink.facts.format), sink));
                }
                by_path.entry(fold_case(&path)).or_default().push(sink);
            }
        }

        Self {
            links,
            by_path,
            by_pattern,
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &LabeledEndpoint<'f>> {
        self.by_path.values().flatten()
    }

    /// The sinks whose data a source may read.
    pub(super) fn read_by(&self, source: &EndpointFacts) -> Vec<&LabeledEndpoint<'f>> {
        if self.by_path.is_empty() {
            return Vec::new();
        }

        let mut found = Vec::new();
        self.add_at_or_below(
            &self.links.resolve(source.files()),
            source.format,
            &mut found,
        );
        if is_glob(source.files()) {
            self.add_matching(source.files(), source.format, &mut found);
        }
        if let Some((_, tables)) = tables_in_any_schema(source, self.links) {
            for (path, sinks) in &self.by_path {
                if tables.overlaps(&FileSet::path(path)) {
                    found.extend(sinks);
                }
            }
        }

        if !self.by_pattern.is_empty() {
            let read = file_sets(source, self.links);
            let overlaps = |written: &FileSet| read.iter().any(|(_, read)| read.overlaps(written));
            found.extend(
                self.by_pattern
                    .iter()
                    .filter(|(written, _)| overlaps(written))
                    .map(|(_, sink)| sink),
            );
        }

        found.sort_by_key(|sink| sink.id);
        found.dedup_by_key(|sink| sink.id);
        found
    }

    /// Adds the sinks that write to a path, or below it if it is a directory.
    fn add_at_or_below<'s>(
        &'s self,
        path: &str,
        format: RecordFormat,
        found: &mut Vec<&'s LabeledEndpoint<'f>>,
    ) {
        self.add_at(&fold_case(path), found);
        if format == RecordFormat::Delta {
            return;
        }

        let prefix = directory_prefix(&fold_case(path));
        for (written, sinks) in self
            .by_path
            .range(prefix.clone()..)
            .take_while(|(written, _)| written.starts_with(&prefix))
        {
            let is_table = |sink: &LabeledEndpoint<'_>| {
                sink.facts.format == RecordFormat::Delta && format == RecordFormat::Parquet
            };
            found.extend(
                sinks
                    .iter()
                    .filter(|sink| is_table(sink) || format.has_file(written)),
            );
        }

        for (link, target) in self.links.links_below(path) {
            if format.has_file(&link) {
                self.add_at(&fold_case(&target), found);
            }
        }
    }

    /// Adds the sinks that write to exactly this path, and the Delta tables and partitioned
    /// directories that contain it.
    fn add_at<'s>(&'s self, path: &str, found: &mut Vec<&'s LabeledEndpoint<'f>>) {
        found.extend(self.by_path.get(path).into_iter().flatten());
        for sinks in parents(path).filter_map(|parent| self.by_path.get(parent)) {
            let is_directory = |sink: &&LabeledEndpoint<'_>| {
                sink.facts.format == RecordFormat::Delta || sink.facts.partition_files.is_some()
            };
            found.extend(sinks.iter().filter(is_directory));
        }
    }

    /// Adds the sinks whose data matches a glob.
    fn add_matching<'s>(
        &'s self,
        pattern: &str,
        format: RecordFormat,
        found: &mut Vec<&'s LabeledEndpoint<'f>>,
    ) {
        let (base, pattern) = resolve_base(pattern, self.links);
        let pattern = fold_case(&pattern);
        let Some(glob) = matcher(&pattern) else {
            return;
        };

        let literal = literal_prefix(&pattern);
        let table_globs = table_globs(&pattern);
        for (written, sinks) in &self.by_path {
            let is_inside = literal
                .strip_prefix(written.as_str())
                .is_some_and(|rest| rest.starts_with('/'));
            if !is_inside && !written.starts_with(literal) {
                continue;
            }

            let is_match = glob.is_match(written);
            let may_match_in_table =
                || is_inside || table_globs.iter().any(|glob| glob.is_match(written));
            let is_read = |sink: &&LabeledEndpoint<'_>| {
                is_match
                    || (sink.facts.format == RecordFormat::Delta
                        && format != RecordFormat::Delta
                        && may_match_in_table())
            };
            found.extend(sinks.iter().filter(is_read));
        }

        for (link, target) in self.links.links_below(&base) {
            if glob.is_match(fold_case(&link)) {
                self.add_at(&fold_case(&target), found);
            }
        }
    }
}

/// The sources with labeled columns. If two sources read the same rows, the labels of one apply to
/// the other.
pub(super) struct LabeledSources<'f> {
    links: &'f dyn LinkResolver,
    sources: Vec<LabeledEndpoint<'f>>,
    /// Sources that read a single path, by that path.
    by_path: BTreeMap<String, Vec<usize>>,
    /// Sources that search for files, by the directory in which the search starts.
    by_directory: BTreeMap<String, Vec<(usize, FileSet)>>,
}

impl<'f> LabeledSources<'f> {
    pub(super) fn new(scenarios: &WorkspaceScenarios<'f>, links: &'f dyn LinkResolver) -> Self {
        let sources: Vec<LabeledEndpoint<'f>> =
            endpoints(scenarios, |scenario| &scenario.sources, is_labeled).collect();
        let mut by_path: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        let mut by_directory: BTreeMap<String, Vec<(usize, FileSet)>> = BTreeMap::new();
        for source in &sources {
            for (start, files) in file_sets(source.facts, links) {
                match files.is_path() {
                    true => by_path.entry(start).or_default().push(source.id),
                    false => by_directory
                        .entry(start)
                        .or_default()
                        .push((source.id, files)),
                }
            }
        }
        Self {
            links,
            sources,
            by_path,
            by_directory,
        }
    }

    /// The other sources that may read the same files as `source`.
    pub(super) fn sharing_files_with(&self, source: &EndpointFacts) -> Vec<&LabeledEndpoint<'f>> {
        if self.sources.is_empty() {
            return Vec::new();
        }

        let mut ids = Vec::new();
        for (start, files) in file_sets(source, self.links) {
            let mut add_overlapping = |others: &[(usize, FileSet)]| {
                ids.extend(
                    others
                        .iter()
                        .filter(|(_, other)| other.overlaps(&files))
                        .map(|(id, _)| *id),
                );
            };

            let parents: BTreeSet<&str> =
                parents(&start).chain([".", "/", start.as_str()]).collect();
            parents
                .iter()
                .filter_map(|parent| self.by_directory.get(*parent))
                .for_each(|others| add_overlapping(others));
            if files.is_path() {
                ids.extend(self.by_path.get(&start).into_iter().flatten());
                continue;
            }

            let prefix = directory_prefix(&start);
            let below = self
                .by_directory
                .range(prefix.clone()..)
                .take_while(|(other, _)| other.starts_with(&prefix));
            below
                .filter(|(other, _)| !parents.contains(other.as_str()))
                .for_each(|(_, others)| add_overlapping(others));

            let paths = self
                .by_path
                .range(prefix.clone()..)
                .take_while(|(path, _)| path.starts_with(&prefix));
            ids.extend(
                paths
                    .filter(|(path, _)| files.overlaps(&FileSet::path(path)))
                    .flat_map(|(_, ids)| ids),
            );
        }

        ids.sort_unstable();
        ids.dedup();
        ids.into_iter()
            .filter_map(|id| self.sources.get(id))
            .filter(|other| !std::ptr::eq(other.facts, source))
            .collect()
    }
}

/// The sensitive columns that a file has according to the contracts of everything that reads or
/// writes it.
pub struct SensitiveColumns<'f> {
    sources: LabeledSources<'f>,
    sinks: LabeledSinks<'f>,
    /// Also has the sinks that mask all of their sensitive columns.
    sensitive_sinks: LabeledSinks<'f>,
    scenarios: Vec<&'f ScenarioFacts>,
}

impl<'f> SensitiveColumns<'f> {
    #[must_use]
    pub fn new(scenarios: &WorkspaceScenarios<'f>, links: &'f dyn LinkResolver) -> Self {
        Self {
            sources: LabeledSources::new(scenarios, links),
            sinks: LabeledSinks::new(scenarios, links),
            sensitive_sinks: LabeledSinks::with(scenarios, links, EndpointFacts::is_sensitive),
            scenarios: scenarios.iter().map(|(_, facts)| *facts).collect(),
        }
    }

    /// The sinks with labels or masks whose rows a location may include.
    #[must_use]
    pub fn writers_at(&self, location: &DataLocation) -> Vec<UpstreamSink> {
        let sinks = self.sensitive_sinks.read_by(&reader_at(location));
        sinks
            .into_iter()
            .filter_map(|sink| Some(sink.facts.as_upstream(self.scenarios.get(sink.scenario)?)))
            .collect()
    }

    /// The names of the sensitive columns in a source's files, including those that its own
    /// contract does not declare.
    #[must_use]
    pub fn of(&self, source: &EndpointFacts) -> BTreeSet<String> {
        let others = self
            .sources
            .sharing_files_with(source)
            .into_iter()
            .chain(self.sinks.read_by(source))
            .map(|other| other.facts);
        others
            .chain([source])
            .flat_map(|source| &source.labeled)
            .map(|column| column.name.clone())
            .collect()
    }

    /// The names of the sensitive columns at a location, and of the fields of `contract` that may
    /// receive their values.
    #[must_use]
    pub fn at(&self, location: &DataLocation, contract: Option<&Contract>) -> BTreeSet<String> {
        let reader = reader_at(location);
        let others = self
            .sources
            .sharing_files_with(&reader)
            .into_iter()
            .chain(self.sinks.read_by(&reader));

        let mut names = BTreeSet::new();
        for other in others.map(|other| other.facts) {
            let matching = if other.has_raw_records {
                SourceColumnMatch::Unknown
            } else {
                SourceColumnMatch::of(other.format, reader.format)
            };

            for column in &other.labeled {
                let fields = contract
                    .map(|contract| matching.fields(&column.name, column.position, contract));
                names.extend(fields.into_iter().flatten().map(|field| field.name.clone()));
                names.insert(column.name.clone());
            }
        }
        names
    }
}

/// A source without a contract that reads all intervals of a location.
fn reader_at(location: &DataLocation) -> EndpointFacts {
    EndpointFacts::new(
        location.of_all_intervals().path,
        location.record_format(),
        DiagnosticSpan::file("").at,
    )
}

/// The files that a source may read. Each set comes with its path, or with the directory in which
/// its files are searched.
fn file_sets(source: &EndpointFacts, links: &dyn LinkResolver) -> Vec<(String, FileSet)> {
    let path = links.resolve(source.files());
    let of_path = |path: &str| (fold_case(path), FileSet::path(path));
    let mut sets = vec![
        of_path(&path),
        (fold_case(&path), FileSet::directory(&path, source.format)),
    ];
    let linked = links
        .links_below(&path)
        .into_iter()
        .filter(|(link, _)| source.format.has_file(link));
    sets.extend(linked.map(|(_, target)| of_path(&target)));
    if is_glob(source.files()) {
        let (base, pattern) = resolve_base(source.files(), links);
        let glob = FileSet::glob(&pattern);
        let linked = links
            .links_below(&base)
            .into_iter()
            .filter(|(link, _)| glob.overlaps(&FileSet::path(link)));
        sets.extend(linked.map(|(_, target)| of_path(&target)));
        sets.push((fold_case(&base), glob));
    }
    sets.extend(tables_in_any_schema(source, links));
    sets
}

/// The database of an ADBC source without a schema, and the tables that it may read there. Only the
/// server knows the default schema.
fn tables_in_any_schema(
    source: &EndpointFacts,
    links: &dyn LinkResolver,
) -> Option<(String, FileSet)> {
    let address = source.files();
    let (_, table) = address.rsplit_once('/')?;
    if !address.starts_with(AdbcUrl::PREFIX) || table.contains('.') {
        return None;
    }

    let resolved = links.resolve(address);
    let (database, _) = resolved.rsplit_once('/')?;
    Some((fold_case(database), FileSet::in_any_schema(database, table)))
}

/// The directory in which a glob starts, without links, and the glob from there.
fn resolve_base(pattern: &str, links: &dyn LinkResolver) -> (String, String) {
    let (base, rest) = match literal_prefix(pattern).rfind('/') {
        Some(end) => pattern.split_at(end),
        None => (".", pattern),
    };
    let base = links.resolve(if base.is_empty() { "/" } else { base });
    let pattern = format!(
        "{}{}",
        directory_prefix(&base),
        rest.strip_prefix('/').unwrap_or(rest)
    );
    (base, pattern)
}

/// The globs of the directories in which a pattern may match files of a Delta table. Hidden names,
/// such as the table's log, match only literally.
fn table_globs(pattern: &str) -> Vec<GlobSet> {
    let mut globs = Vec::new();
    for pattern in alternatives(pattern) {
        let (_, name) = pattern.rsplit_once('/').unwrap_or_default();
        let extension = name
            .rsplit_once('.')
            .map_or(name, |(_, extension)| extension);
        if is_glob(extension) || RecordFormat::Delta.extensions().contains(&extension) {
            globs.extend(parents(&pattern).filter_map(matcher));
        }
    }
    globs
}

/// The labeled columns that a source with this contract reads.
pub(super) fn columns_of_source(entry: &ContractEntry) -> Vec<LabeledColumn> {
    let labeled = labeled_fields(entry).flat_map(|(position, field, labels)| {
        // Other contracts may still read the column under its old name.
        let old = entry
            .binding
            .contract
            .renamed
            .iter()
            .filter(|renamed| renamed.to == field.name)
            .map(|renamed| &renamed.from);
        old.chain([&field.name])
            .map(move |name| column(entry, field, name, Some(position), labels.clone()))
            .collect::<Vec<_>>()
    });
    labeled.collect()
}

/// The labeled columns that a sink with this contract writes unmasked.
pub(super) fn columns_of_sink(entry: &ContractEntry, sink: &CheckedSink) -> Vec<LabeledColumn> {
    let CheckedSink {
        columns: written,
        decided,
        forms,
        ..
    } = sink;
    let unmasked = labeled_fields(entry).filter(|(_, field, _)| field.sensitivity.mask.is_none());
    let position = |field: &Field| written.iter().position(|column| *column == field.name);
    let labeled = |field: &Field, labels| {
        let is_decided = decided.contains(&field.name);
        let masks = forms.get(&field.name).copied().unwrap_or(MaskSet::ALL);
        LabeledColumn {
            is_decided,
            masks,
            ..column(entry, field, &field.name, position(field), labels)
        }
    };
    unmasked
        .map(|(_, field, labels)| labeled(field, labels))
        .collect()
}

/// The column of a quarantine with raw records of this contract, once for each labeled field. Masks
/// do not apply to raw records.
pub(super) fn columns_of_raw_records(entry: &ContractEntry) -> Vec<LabeledColumn> {
    labeled_fields(entry)
        .map(|(_, field, labels)| column(entry, field, RAW_RECORD, None, labels))
        .collect()
}

fn column(
    entry: &ContractEntry,
    field: &Field,
    name: &str,
    position: Option<usize>,
    labels: Vec<PrivacyLabel>,
) -> LabeledColumn {
    let field = format!("{}.{}", entry.binding.contract.name, field.name);
    LabeledColumn {
        name: name.to_owned(),
        position,
        field,
        labels,
        is_decided: false,
        masks: MaskSet::ALL,
    }
}

/// The labeled fields of a contract with their positions.
fn labeled_fields(
    entry: &ContractEntry,
) -> impl Iterator<Item = (usize, &Field, Vec<PrivacyLabel>)> {
    let contract = &entry.binding.contract;
    contract
        .fields
        .iter()
        .enumerate()
        .filter_map(move |(position, field)| {
            let labels = contract.labels_of(field);
            (!labels.is_empty()).then_some((position, field, labels))
        })
}
