//! Derives the mounts of a slice: read-only inputs, writable output directories, and state.

use crate::error::MountError;
use crate::health::store_inherited_ids;
use crate::ownership::{ForeignDatasets, no_grant, path_in_base};
use crate::slice::{Mount, SPILLS};
use runi_api::v1::{BaseEnvironment, Job, Run, Start};
use runi_model::data_directory::{DataDirectory, DirectoryScope, available_to, working_directory};
use runi_model::glob::{is_glob, literal_prefix};
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{DataLocation, Pipeline, RecordFormat, scheme};
use runi_model::location_pattern::{DATASET_STATE, LocationPattern};
use runi_model::name::slug;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::path::{Component, Path, PathBuf};

/// The mounts of a slice.
#[derive(Debug, Default)]
pub(crate) struct MountPlan {
    /// The directory against which relative paths resolve.
    pub root: PathBuf,
    pub mounts: Vec<Mount>,
    /// The foreign datasets inside the mounts that the run may not read.
    pub hidden: Vec<PathBuf>,
    /// For an erasure: downstream scenarios in other herds that cannot be notified, because their
    /// state is not on this agent.
    pub unnotified: Vec<String>,
    /// The input paths, including missing ones.
    pub inputs: Vec<PathBuf>,
}

/// Plans the mounts of one run, and creates its output directories.
pub(crate) struct MountPlanner<'a> {
    run: &'a Run,
    /// The environment's output location, or empty.
    outputs: &'a str,
    bases: &'a [BaseEnvironment],
    directories: &'a [DataDirectory],
    /// The directories of the run's herd.
    allowed: Vec<PathBuf>,
    root: PathBuf,
    foreign: ForeignDatasets<'a>,
}

impl<'a> MountPlanner<'a> {
    /// Errors tell the operator how to provide a missing data directory.
    pub(crate) fn new(
        run: &'a Run,
        start: &'a Start,
        directories: &'a [DataDirectory],
    ) -> Result<Self, MountError> {
        let available = available_to(&run.herd, directories).into_iter();
        let allowed: Vec<PathBuf> = available.map(|directory| directory.path).collect();
        let Some(root) = allowed.first().cloned() else {
            return Err(MountError::NoDataDirectory(run.herd.clone()));
        };

        // A herd's subdirectory is created on first use, but never a missing data directory.
        let is_root = |it: &&DataDirectory| it.scope == DirectoryScope::PerHerd;
        for data_root in directories.iter().filter(is_root) {
            let is_inside = |path: &&PathBuf| path.parent() == Some(&data_root.path);
            for path in allowed.iter().filter(is_inside).filter(|it| !it.exists()) {
                create(&data_root.path, path)?;
            }
            // A read-only root has no datasets to move.
            let _ = store_inherited_ids(&run.herd, data_root);
        }

        Ok(Self {
            run,
            outputs: &start.outputs,
            bases: &start.bases,
            directories,
            allowed,
            foreign: ForeignDatasets::new(&start.foreign_datasets, &root),
            root,
        })
    }

    /// The mounts for one scenario.
    pub(crate) fn for_run(&self, pipeline: &Pipeline) -> Result<MountPlan, MountError> {
        self.foreign.check(pipeline, self.outputs, self.bases)?;

        let mut plan = self.for_scenario(pipeline)?;
        self.protect_foreign_datasets(&mut plan, &[pipeline]);
        self.check_hidden(&plan, &[pipeline])?;

        if self.run.job() == Job::Inspection {
            for mount in &mut plan.mounts {
                mount.writable &= mount.target.ends_with(runi_state::DIRECTORY);
            }
        }
        Ok(plan)
    }

    fn for_scenario(&self, pipeline: &Pipeline) -> Result<MountPlan, MountError> {
        let root = &self.root;

        // The mounts by target path.
        let mut found: BTreeMap<PathBuf, Mount> = BTreeMap::new();
        let mut inputs = Vec::new();
        for (source, path) in self.local_inputs(pipeline) {
            let mount = self.mount(&path, &self.readable_by(&source))?;
            inputs.push(mount.target.clone());
            // The run itself reports a missing file.
            if mount.target.exists() {
                found.insert(mount.target.clone(), mount);
            }
        }

        for path in output_directories(pipeline, self.outputs) {
            let mut mount = self.mount(path, &self.allowed)?;
            mount.writable = true;
            if self.run.job() != Job::Inspection {
                create(&mount.base, &mount.target)?;
            } else if matches!(mount.target.try_exists(), Ok(false)) {
                // A directory that cannot be read must fail the mount, and not look deleted.
                continue;
            }
            found.insert(mount.target.clone(), mount);
        }

        for mount in self.source_states(pipeline) {
            if !found
                .keys()
                .any(|mounted| mount.target.starts_with(mounted))
            {
                found.insert(mount.target.clone(), mount);
            }
        }

        // Each scenario has its own state. Otherwise it could read the quarantines of others, and
        // would recover their unfinished runs.
        let own = pipeline.cluster_state(&self.run.workspace);
        let own_state = state(root, &own, root, "")?;

        // Another data directory holds the state of other scenarios, or may do so later.
        let mut hidden = Vec::new();
        for mount in found.values() {
            if mount.base != *root && mount.target == mount.base {
                let state = mount.base.join(runi_state::DIRECTORY);
                let _ = std::fs::create_dir(&state);
                hidden.push(state);
            }
        }

        Ok(MountPlan {
            root: root.clone(),
            mounts: found.into_values().chain([own_state]).collect(),
            hidden,
            unnotified: Vec::new(),
            inputs,
        })
    }

    /// A read-only mount for a path that must be inside one of `bases`.
    fn mount(&self, path: &Path, bases: &[PathBuf]) -> Result<Mount, MountError> {
        let target = normalize(&self.root.join(path))
            .ok_or_else(|| MountError::PathEscapes(path.to_owned()))?;
        let inside = |base| Some((base, target.strip_prefix(base).ok()?.to_owned()));
        let Some((base, relative)) = bases.iter().find_map(inside) else {
            return Err(MountError::NotAllowed {
                herd: self.run.herd.clone(),
                path: target,
            });
        };

        // Each scenario sees only its own state.
        if target.iter().any(|part| part == runi_state::DIRECTORY) {
            return Err(MountError::Reserved(path.to_owned()));
        }
        Ok(Mount {
            target,
            base: base.clone(),
            path: relative,
            writable: false,
        })
    }

    /// The directories that a source may read from: those of its own herd, and those of the owner of
    /// a granted dataset.
    fn readable_by(&self, source: &str) -> Vec<PathBuf> {
        let dataset = self.foreign.granted(source).into_iter();
        let granted = dataset.flat_map(|dataset| available_to(&dataset.herd, self.directories));
        let own = self.allowed.iter().cloned();
        own.chain(granted.map(|directory| directory.path)).collect()
    }

    fn is_local_and_permitted(&self, source: &str) -> bool {
        scheme(source).is_none() && self.foreign.forbidden(source).is_none()
    }

    /// The declared path of a location, followed by its paths in the outputs of the bases.
    fn fallback_paths(&self, location: &DataLocation) -> Vec<String> {
        let bases = self.bases.iter().filter(|base| !base.outputs.is_empty());
        let copies = bases.map(|base| path_in_base(location, base));
        once(location.path.clone()).chain(copies).collect()
    }

    /// Each local location that a source may read, and the path to mount for it.
    fn local_inputs(&self, pipeline: &Pipeline) -> Vec<(String, PathBuf)> {
        let mut inputs = Vec::new();
        for (node, source) in pipeline.sources().filter(|(_, source)| !source.previous) {
            let is_database = source.location.format.record_format() == RecordFormat::Database;

            // A base has no copy of an input, and its directory may not be on this agent.
            let is_dataset = pipeline.sinks_read_by(node.id).next().is_some();
            let mut paths = self.fallback_paths(&source.location);
            paths.retain(|path| {
                is_dataset || *path == source.location.path || self.foreign.granted(path).is_some()
            });

            for path in paths
                .into_iter()
                .filter(|it| self.is_local_and_permitted(it))
            {
                // The path is `DIRECTORY/FILE/TABLE`. The run needs the directory, because the
                // journal is beside the file.
                let directory = Path::new(&path).ancestors().nth(2).filter(|_| is_database);
                let mounted = directory.unwrap_or_else(|| static_prefix(&path)).to_owned();
                inputs.push((path, mounted));
            }
        }
        inputs
    }

    /// Read-only mounts for the state of the datasets that the sources read, which has the labels of
    /// their rows. It lies outside of a source that is a single file, or only part of a dataset.
    fn source_states(&self, pipeline: &Pipeline) -> Vec<Mount> {
        let mut mounts = Vec::new();
        for (node, source) in pipeline.sources() {
            let location = &source.location;
            let upstream = pipeline.dataset_paths(node.id).into_iter();
            let upstream: Vec<_> = upstream
                .map(|path| self.fallback_paths(&location.with_template(Some(&path))))
                .collect();

            for (layer, path) in self.fallback_paths(location).iter().enumerate() {
                if !self.is_local_and_permitted(path) {
                    continue;
                }

                let datasets = upstream.iter().filter_map(|paths| paths.get(layer));
                let states = datasets
                    .chain(self.foreign.granted(path).map(|it| &it.location))
                    .map(|path| static_prefix(path).join(DATASET_STATE))
                    .chain([state_of_file(Path::new(path))]);

                let bases = self.readable_by(path);
                let found = states.filter_map(|state| self.mount(&state, &bases).ok());
                mounts.extend(found.filter(|mount| mount.target.exists()));
            }
        }
        mounts
    }

    /// A mount is often a whole directory, which can hold foreign datasets. Makes those that are
    /// granted read-only, and hides the others.
    fn protect_foreign_datasets(&self, plan: &mut MountPlan, pipelines: &[&Pipeline]) {
        let mut used = Vec::new();
        for pipeline in pipelines {
            let inputs = self.local_inputs(pipeline).into_iter();
            used.extend(inputs.map(|(source, _)| self.foreign.resolve(&source)));
        }

        let mut read_only = Vec::new();
        for (location, dataset) in self.foreign.iter() {
            let prefix = location.literal_prefix();
            let path = PathBuf::from(prefix.to_string());
            let around = plan.mounts.iter().filter(|it| path.starts_with(&it.target));
            let Some(around) = around.max_by_key(|mount| &mount.target) else {
                continue;
            };

            // The files of a dataset with `${start}` can share their directory with the run's own.
            let needs_inside = |mount: &Mount| {
                mount.target.starts_with(&path) && (mount.writable || !dataset.is_readable)
            };
            if plan.mounts.iter().any(needs_inside) {
                continue;
            }

            let paths = [state_of_file(&path), path];
            if dataset.is_readable && around.writable {
                let bases = [around.base.clone()];
                let mounts = paths.iter().filter_map(|it| self.mount(it, &bases).ok());
                read_only.extend(mounts.filter(|mount| mount.target.exists()));
            } else if !dataset.is_readable && !used.iter().any(|it| it.overlaps(&prefix)) {
                plan.hidden.extend(paths);
            }
        }
        plan.mounts.extend(read_only);
    }

    /// Rejects a plan in which a source could find a dataset without a grant, because it shares a
    /// directory with the run's own files and cannot be hidden.
    fn check_hidden(&self, plan: &MountPlan, pipelines: &[&Pipeline]) -> Result<(), MountError> {
        let pattern = |path: &Path| LocationPattern::new(&path.to_string_lossy());
        let is_visible = |dataset: &LocationPattern| {
            plan.mounts
                .iter()
                .any(|it| pattern(&it.target).overlaps(dataset))
                && !plan
                    .hidden
                    .iter()
                    .any(|it| dataset.starts_with(&pattern(it)))
        };

        for (_, source) in pipelines.iter().flat_map(|pipeline| pipeline.sources()) {
            let read = self.foreign.resolve(&source.location.path);
            let mut forbidden = self.foreign.iter().filter(|(_, it)| !it.is_readable);
            if let Some((_, dataset)) =
                forbidden.find(|(it, _)| it.overlaps(&read) && is_visible(it))
            {
                return Err(no_grant(source.location.path.clone(), dataset));
            }
        }
        Ok(())
    }

    /// The mounts for an erasure: the files and the state of every scenario in its herd.
    pub(crate) fn for_herd(&self, pipelines: &[Pipeline]) -> Result<MountPlan, MountError> {
        let (run, root) = (self.run, self.root.clone());
        let is_own = |pipeline: &Pipeline| pipeline.herd_in(&run.workspace) == run.herd;
        let own_pipelines: Vec<&Pipeline> = pipelines.iter().filter(|it| is_own(it)).collect();

        let (mut data, mut states, mut hidden) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for pipeline in &own_pipelines {
            let mut mount_plan = self.for_scenario(pipeline)?;
            let own = pipeline.cluster_state(&run.workspace);
            mount_plan
                .mounts
                .retain(|mount| mount.target != mount_plan.root.join(runi_state::DIRECTORY));
            states.insert(state(&mount_plan.root, &own, &mount_plan.root, &own)?);
            data.extend(mount_plan.mounts);
            hidden.extend(mount_plan.hidden);
        }

        // A downstream scenario in another herd must not mistake a rewritten file for a new one.
        // Mount only that part of its state.
        let graph = ScenarioGraph::new(
            pipelines
                .iter()
                .map(|pipeline| (pipeline.inputs(), pipeline.outputs())),
        );
        let mut unnotified = Vec::new();
        for (at, reader) in pipelines
            .iter()
            .enumerate()
            .filter(|(_, pipeline)| !is_own(pipeline))
        {
            let reads = graph
                .upstream(at)
                .iter()
                .filter_map(|writer| pipelines.get(*writer))
                .any(is_own);
            if let Some(base) = working_directory(&reader.herd_in(&run.workspace), self.directories)
                .map(|directory| directory.path)
                .filter(|base| reads && base.exists())
            {
                let rewrites = format!(
                    "{}/{}",
                    reader.cluster_state(&run.workspace),
                    runi_state::REWRITES
                );
                states.insert(state(&base, &rewrites, &root, &rewrites)?);
            } else if reads {
                unnotified.push(reader.slug.clone());
            }
        }

        states.insert(state(
            &root,
            &directory_of(run, "erasures", &run.herd),
            &root,
            "",
        )?);

        // Drop mounts that a writable one already covers, because a file cannot be replaced while
        // it is a mount point.
        let written: BTreeSet<PathBuf> = data
            .iter()
            .filter(|mount| mount.writable)
            .map(|mount| mount.target.clone())
            .collect();
        let is_covered = |mount: &Mount| {
            mount
                .target
                .ancestors()
                .skip(usize::from(mount.writable))
                .any(|path| written.contains(path))
        };
        data.retain(|mount| mount.target.ends_with(runi_state::DIRECTORY) || !is_covered(mount));

        let mut plan = MountPlan {
            root,
            mounts: data.into_iter().chain(states).collect(),
            hidden,
            unnotified,
            inputs: Vec::new(),
        };
        self.protect_foreign_datasets(&mut plan, &own_pipelines);
        self.check_hidden(&plan, &own_pipelines)?;
        Ok(plan)
    }
}

/// Creates the directory `path` in the `.runi` of `base`, and mounts it at `target` in the `.runi`
/// of `root`.
fn state(base: &Path, path: &str, root: &Path, target: &str) -> Result<Mount, MountError> {
    let path = Path::new(runi_state::DIRECTORY).join(path);
    create(base, &base.join(&path))?;
    let target = root
        .join(runi_state::DIRECTORY)
        .join(target)
        .components()
        .collect();
    Ok(Mount {
        target,
        base: base.to_owned(),
        path,
        writable: true,
    })
}

/// Creates the spill directory for steps. Spill files are anonymous, so it always looks empty.
pub(crate) fn spills(run: &Run, directories: &[DataDirectory]) -> Result<Mount, MountError> {
    let root = working_directory(&run.herd, directories);
    let root = root.ok_or_else(|| MountError::NoDataDirectory(run.herd.clone()))?;
    let root = &root.path;
    Ok(Mount {
        target: SPILLS.into(),
        ..state(root, &directory_of(run, "steps", &run.scenario), root, "")?
    })
}

/// A directory in `.runi` that belongs to one scenario or herd.
fn directory_of(run: &Run, purpose: &str, owner: &str) -> String {
    format!(
        "{purpose}/{}/{}/{owner}",
        slug(&run.workspace),
        slug(&run.environment)
    )
}

/// Creates a directory below `base`, rejecting symbolic links that escape it.
fn create(base: &Path, target: &Path) -> Result<(), MountError> {
    let create_error = |source| MountError::Create {
        path: target.to_owned(),
        source,
    };
    let existing = target
        .ancestors()
        .find(|ancestor| ancestor.exists())
        .unwrap_or(base);
    if !existing
        .canonicalize()
        .map_err(create_error)?
        .starts_with(base.canonicalize().map_err(create_error)?)
    {
        return Err(MountError::SymlinkEscapes(existing.to_owned()));
    }
    std::fs::create_dir_all(target).map_err(create_error)
}

/// The directory prefix of a path before its first glob or variable, such as `data` for
/// `data/${day}/*.csv`. The whole path if it has neither.
fn static_prefix(path: &str) -> &Path {
    let literal = path.split_once("${").map_or(path, |(before, _)| before);
    let literal = if is_glob(literal) {
        literal_prefix(literal)
    } else {
        literal
    };
    Path::new(if literal == path {
        path
    } else {
        literal
            .rsplit_once('/')
            .map_or("", |(directory, _)| directory)
    })
}

/// Resolves `.` and `..` lexically. `None` if the path escapes the root.
fn normalize(path: &Path) -> Option<PathBuf> {
    let mut normal = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => {
                if !normal.pop() {
                    return None;
                }
            }
            part => normal.push(part),
        }
    }
    Some(normal)
}

/// Where a dataset that is a single file keeps its state.
fn state_of_file(file: &Path) -> PathBuf {
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(".state");
    file.with_file_name(DATASET_STATE).join(name)
}

/// The local directories that a scenario writes to.
fn output_directories<'p>(pipeline: &'p Pipeline, outputs: &'p str) -> Vec<&'p Path> {
    let is_local = |path: &&str| scheme(path).is_none();
    let alerts = pipeline.alerts.iter().map(|alert| alert.target.as_str());
    let sinks = pipeline
        .sinks
        .iter()
        .filter(|_| outputs.is_empty())
        .map(|sink| sink.location.database_file().unwrap_or(&sink.location.path));

    let directory = |path: &'p str| match static_prefix(path) {
        file if file == Path::new(path) => file.parent().unwrap_or(Path::new("")),
        prefix => prefix,
    };
    let redirect = Some(outputs).filter(|outputs| !outputs.is_empty() && is_local(outputs));

    let declared = sinks.chain(alerts).filter(is_local).map(directory);
    declared.chain(redirect.map(Path::new)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::data_directory::DirectoryScope;
    use runi_model::ir::SourceOrigin;

    #[test]
    fn a_scenario_cannot_read_what_only_its_slice_has() {
        let directory = tempfile::tempdir().unwrap();
        let own = directory.path().join("own");
        let common = directory.path().join("common");
        let data = [
            DataDirectory::new(DirectoryScope::Herd(String::new()), own.clone()),
            DataDirectory::new(DirectoryScope::Shared, common.clone()),
        ];
        data.iter()
            .for_each(|data| std::fs::create_dir(&data.path).unwrap());

        let read = |path: &str| {
            let source = serde_json::json!({
                "source": {
                    "location": { "path": path, "format": { "type": "parquet" } },
                    "contract": null,
                },
            });
            let node = serde_json::json!({
                "id": 0,
                "name": "a",
                "schema": [],
                "kind": source,
                "contract": null,
                "sensitive": [],
                "origin": SourceOrigin::default(),
            });
            let nodes = vec![serde_json::from_value(node).unwrap()];
            let pipeline = Pipeline {
                nodes,
                ..Pipeline::new("a", SourceOrigin::default(), "dev")
            };
            MountPlanner::new(&Run::default(), &Start::default(), &data)?.for_run(&pipeline)
        };

        assert_eq!(read("data/missing.csv").unwrap().mounts.len(), 1);

        std::fs::create_dir_all(own.join("out/_runi")).unwrap();
        for file in ["out/a.parquet", "out/_runi/a.parquet.state"] {
            std::fs::write(own.join(file), "").unwrap();
        }
        let state = own.join("out/_runi/a.parquet.state");
        let mounts = read("out/a.parquet").unwrap().mounts;
        assert!(mounts.iter().any(|it| it.target == state && !it.writable));

        let plan = read("../common/*/*.jsonl").unwrap();
        assert_eq!(plan.hidden, [common.join(".runi")]);

        for hidden in ["/run/token", "/state/runi/key", "../../run/token"] {
            assert!(
                read(hidden).unwrap_err().to_string().contains("cannot use"),
                "{hidden}"
            );
        }
    }

    #[test]
    fn only_the_static_prefix_is_mounted() {
        for (path, prefix) in [
            ("data/a.csv", "data/a.csv"),
            ("data/*.csv", "data"),
            ("data/${day}/a.csv", "data"),
            ("data/day-${day}.csv", "data"),
            ("*.csv", ""),
            ("out/2026/${day}/*.csv", "out/2026"),
        ] {
            assert_eq!(static_prefix(path), Path::new(prefix), "{path}");
        }
    }
}
