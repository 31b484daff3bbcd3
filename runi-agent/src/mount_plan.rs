//! Derives the mounts of a slice: read-only inputs, writable output directories, and state.

use crate::error::MountError;
use crate::slice::{Mount, SPILLS};
use runi_api::v1::Run;
use runi_model::glob::{is_glob, literal_prefix};
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{Pipeline, RecordFormat, scheme};
use runi_model::name::slug;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

/// The directory in which outputs keep their state, beside their rows.
const DATASET_STATE: &str = "_runi";

/// A host directory that scenarios may use, as given by `--data`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataDirectory {
    /// The herd to which it is dedicated. `None` shares it with all herds.
    pub herd: Option<String>,
    pub path: PathBuf,
}

/// The directories available to a herd, dedicated ones first. Relative paths resolve against the
/// first.
pub(crate) fn directories_of<'d>(herd: &str, directories: &'d [DataDirectory]) -> Vec<&'d Path> {
    let own = directories
        .iter()
        .filter(|directory| directory.herd.as_deref() == Some(herd));
    own.chain(
        directories
            .iter()
            .filter(|directory| directory.herd.is_none()),
    )
    .map(|directory| directory.path.as_path())
    .collect()
}

/// The mounts of a slice.
#[derive(Debug)]
pub(crate) struct MountPlan {
    /// The directory against which relative paths resolve.
    pub root: PathBuf,
    pub mounts: Vec<Mount>,
    /// For an erasure: downstream scenarios in other herds that cannot be notified, because their
    /// state is not on this agent.
    pub unnotified: Vec<String>,
    /// The input paths, including missing ones.
    pub inputs: Vec<PathBuf>,
}

impl MountPlan {
    /// Plans a scenario's mounts, and creates its output directories.
    ///
    /// Errors tell the operator how to provide a missing data directory.
    pub(crate) fn for_scenario(
        pipeline: &Pipeline,
        run: &Run,
        outputs: &str,
        directories: &[DataDirectory],
    ) -> Result<Self, MountError> {
        let herd = run.herd.as_str();
        let allowed = directories_of(herd, directories);

        let Some(root) = allowed.first() else {
            return Err(MountError::NoDataDirectory(run.herd.clone()));
        };

        // The mounts by target path.
        let mut found: BTreeMap<PathBuf, Mount> = BTreeMap::new();
        let mut inputs = Vec::new();
        let add = |path: &Path, writable: bool| -> Result<(), MountError> {
            let target = normalize(&root.join(path))
                .ok_or_else(|| MountError::PathEscapes(path.to_owned()))?;
            let Some(base) = allowed.iter().find(|base| target.starts_with(base)) else {
                return Err(MountError::NotAllowed {
                    herd: run.herd.clone(),
                    path: target,
                });
            };
            // Each scenario sees only its own state, which is added below.
            if target
                .components()
                .any(|part| part.as_os_str() == runi_state::DIRECTORY)
            {
                return Err(MountError::Reserved(path.to_owned()));
            }

            if writable {
                create(base, &target)?;
            } else {
                inputs.push(target.clone());
                if !target.exists() {
                    // The run itself reports the missing file.
                    return Ok(());
                }
            }
            let path = target.strip_prefix(base).unwrap_or(&target).to_owned();
            let mount = found.entry(target.clone()).or_insert(Mount {
                target,
                base: base.to_path_buf(),
                path,
                writable,
            });
            mount.writable |= writable;
            Ok(())
        };

        visit_local_paths(pipeline, outputs, add)?;
        for mount in source_states(pipeline, root, &allowed) {
            if !found
                .keys()
                .any(|mounted| mount.target.starts_with(mounted))
            {
                found.insert(mount.target.clone(), mount);
            }
        }

        // Each scenario has its own state. Otherwise it could read the quarantines of others, and
        // would recover their unfinished runs.
        let mut states = vec![state(
            root,
            &pipeline.cluster_state(&run.workspace),
            root,
            "",
        )?];
        // Another data directory holds the state of other herds, or may do so later. Mask it with
        // an empty directory.
        for base in allowed
            .iter()
            .filter(|base| *base != root && found.keys().any(|mounted| base.starts_with(mounted)))
        {
            let hidden = base.join(runi_state::DIRECTORY);
            if std::fs::create_dir(&hidden).is_ok() || hidden.is_dir() {
                states.push(Mount {
                    writable: false,
                    ..state(root, "empty", base, "")?
                });
            }
        }
        Ok(Self {
            root: (*root).to_owned(),
            mounts: found.into_values().chain(states).collect(),
            unnotified: Vec::new(),
            inputs,
        })
    }

    /// The mounts for an erasure: the files and the state of every scenario in its herd.
    pub(crate) fn for_herd(
        pipelines: &[Pipeline],
        run: &Run,
        outputs: &str,
        directories: &[DataDirectory],
    ) -> Result<Self, MountError> {
        let is_own = |pipeline: &Pipeline| pipeline.herd_in(&run.workspace) == run.herd;
        let (mut root, mut data, mut states) = (PathBuf::new(), BTreeSet::new(), BTreeSet::new());
        for pipeline in pipelines.iter().filter(|pipeline| is_own(pipeline)) {
            let mut mount_plan = Self::for_scenario(pipeline, run, outputs, directories)?;
            let own = pipeline.cluster_state(&run.workspace);
            mount_plan
                .mounts
                .retain(|mount| mount.target != mount_plan.root.join(runi_state::DIRECTORY));
            states.insert(state(&mount_plan.root, &own, &mount_plan.root, &own)?);
            data.extend(mount_plan.mounts);
            root = mount_plan.root;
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
            if let Some(base) = directories_of(&reader.herd_in(&run.workspace), directories)
                .first()
                .filter(|_| reads)
            {
                let rewrites = format!(
                    "{}/{}",
                    reader.cluster_state(&run.workspace),
                    runi_state::REWRITES
                );
                states.insert(state(base, &rewrites, &root, &rewrites)?);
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

        Ok(Self {
            root,
            mounts: data.into_iter().chain(states).collect(),
            unnotified,
            inputs: Vec::new(),
        })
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
    let root = directories_of(&run.herd, directories).into_iter().next();
    let root = root.ok_or_else(|| MountError::NoDataDirectory(run.herd.clone()))?;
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

/// Read-only mounts for the state of the datasets that the sources read, which has the labels of
/// their rows. It lies outside of a source that is a single file, or only part of a dataset.
fn source_states(pipeline: &Pipeline, root: &Path, allowed: &[&Path]) -> Vec<Mount> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for (node, source) in pipeline.sources() {
        if source.location.scheme().is_some() {
            continue;
        }

        let datasets = pipeline.dataset_paths(node.id);
        paths.extend(
            datasets
                .iter()
                .map(|path| static_prefix(path).join(DATASET_STATE)),
        );

        let path = &source.location.path;
        let (directory, name) = path.rsplit_once('/').unwrap_or((".", path));
        paths.push(format!("{directory}/{DATASET_STATE}/{name}.state").into());
    }

    let mount = |path: PathBuf| {
        let target = normalize(&root.join(path)).filter(|target| target.exists())?;
        let base = allowed.iter().find(|base| target.starts_with(base))?;
        Some(Mount {
            path: target.strip_prefix(base).ok()?.to_owned(),
            base: base.to_path_buf(),
            target,
            writable: false,
        })
    };
    paths.into_iter().filter_map(mount).collect()
}

/// Calls `add` with each local path that a scenario uses, and whether it is written.
fn visit_local_paths(
    pipeline: &Pipeline,
    outputs: &str,
    mut add: impl FnMut(&Path, bool) -> Result<(), MountError>,
) -> Result<(), MountError> {
    let is_local = |path: &&str| scheme(path).is_none();
    for (path, format) in pipeline.inputs().filter(|(path, _)| is_local(path)) {
        // The path is `DIRECTORY/FILE/TABLE`. The run needs the directory, because the journal
        // is beside the file.
        let directory = Path::new(path)
            .ancestors()
            .nth(2)
            .filter(|_| format == RecordFormat::Database);
        add(directory.unwrap_or_else(|| static_prefix(path)), false)?;
    }

    let alerts = pipeline.alerts.iter().map(|alert| alert.target.as_str());
    let sinks = pipeline
        .sinks
        .iter()
        .map(|sink| sink.location.database_file().unwrap_or(&sink.location.path));
    for path in sinks.chain(alerts).filter(is_local) {
        let prefix = static_prefix(path);
        add(
            if prefix == Path::new(path) {
                prefix.parent().unwrap_or(Path::new(""))
            } else {
                prefix
            },
            true,
        )?;
    }

    if !outputs.is_empty() && is_local(&outputs) {
        add(Path::new(outputs), true)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::ir::SourceOrigin;

    #[test]
    fn a_scenario_cannot_read_what_only_its_slice_has() {
        let directory = tempfile::tempdir().unwrap();
        let own = directory.path().join("own");
        let common = directory.path().join("common");
        let data =
            [(Some(String::new()), &own), (None, &common)].map(|(herd, path)| DataDirectory {
                herd,
                path: path.clone(),
            });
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
            MountPlan::for_scenario(&pipeline, &Run::default(), "", &data)
                .map(|mount_plan| mount_plan.mounts)
        };

        assert_eq!(read("data/missing.csv").unwrap().len(), 1);

        std::fs::create_dir_all(own.join("out/_runi")).unwrap();
        for file in ["out/a.parquet", "out/_runi/a.parquet.state"] {
            std::fs::write(own.join(file), "").unwrap();
        }
        let state = own.join("out/_runi/a.parquet.state");
        let mounts = read("out/a.parquet").unwrap();
        assert!(mounts.iter().any(|it| it.target == state && !it.writable));

        let cover = Mount {
            target: common.join(".runi"),
            base: own,
            path: ".runi/empty".into(),
            writable: false,
        };
        assert!(read("../common/*/*.jsonl").unwrap().contains(&cover));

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
