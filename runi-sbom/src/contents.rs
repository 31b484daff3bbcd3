//! Compiles a workspace to the layers of an artifact.
//!
//! | Layer | Content |
//! |---|---|
//! | `contracts.json` | all contracts with their hashes |
//! | `plans/ENV.json.zst` | the checked scenarios, as the engine runs them in this environment |
//! | `workspace.tar` | the files of the workspace, with the inputs and outputs of goldens |
//! | `sbom.cdx.json`, `sbom.spdx.json` | what the artifact consists of |
//! | `hashes.json` | the hashes of all of this, and of each file of the workspace |
//!
//! Builds are reproducible: the bytes do not depend on the host, the directory, the user or the
//! clock.

use crate::artifact::{CONTRACTS, HASHES, HashManifest, HashedFile, ListedContract, WORKSPACE};
use crate::bom::{SbomInventory, cyclonedx, spdx};
use crate::build_cache::FileHashes;
use crate::error::ArtifactError;
use crate::layout::{OciLayout, json};
use crate::oci::{CREATED, Descriptor, OciManifest, PIPELINE, REVISION, TAG, TITLE, VERSION};
use crate::{archive, artifact, plans, test_data};
use chrono::{DateTime, SecondsFormat, Utc};
use rayon::prelude::*;
use runi_lang::check::ContractEntry;
use runi_lang::select::SelectError;
use runi_lang::workspace::files::WorkspaceScope;
use runi_lang::workspace::{FileTree, MissingRequirements, OpenError, Workspace, manifest};
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::workspace::MISSING_SECRET;
use runi_model::ir::Pipeline;
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

/// The maximum size of a file in an artifact, in bytes. Goldens are smaller.
const MAX_FILE: usize = 64 << 20;

/// Workspace file contents, by path.
type FileContents = BTreeMap<String, Vec<u8>>;

/// The compiled scenarios, by environment.
type PlansByEnvironment = BTreeMap<String, Vec<Pipeline>>;

/// The source commit and timestamp of a build.
#[derive(Debug, Clone, Default)]
pub struct BuildOrigin {
    /// `None` if the workspace is not in a git repository, or if it has no commits yet.
    pub commit: Option<SourceCommit>,
    /// A Unix timestamp: `SOURCE_DATE_EPOCH`, or else the commit time.
    pub created: i64,
}

/// The last commit of a workspace.
#[derive(Debug, Clone)]
pub struct SourceCommit {
    pub id: String,
    pub tree: Arc<dyn FileTree>,
}

impl SourceCommit {
    /// Whether the commit contains exactly these workspace files, and none of the other `paths`.
    fn matches_files(
        &self,
        scope: &WorkspaceScope,
        paths: &BTreeSet<String>,
        files: &FileContents,
    ) -> bool {
        let is_equal = |(path, bytes): (&String, &Vec<u8>)| {
            // As in git, CRLF line endings do not count as a change.
            let has_same_lines = |committed: Vec<u8>| {
                without_carriage_returns(&committed) == without_carriage_returns(bytes)
            };
            self.tree.has_content(path, bytes) || self.tree.read(path).is_ok_and(has_same_lines)
        };
        files.par_iter().all(is_equal)
            && paths
                .iter()
                .all(|path| files.contains_key(path) || self.tree.stat(path).is_none())
            && self
                .tree
                .paths(scope)
                .is_ok_and(|committed| committed.iter().all(|path| files.contains_key(&**path)))
    }
}

/// Why a workspace cannot be compiled into, or out of, an artifact.
#[derive(Debug, thiserror::Error)]
pub enum ContentsError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Select(#[from] SelectError),
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
    /// The workspace has errors in this environment.
    #[error("the workspace has errors in the environment `{environment}`")]
    Problems {
        environment: String,
        errors: Vec<Diagnostic>,
        sources: BTreeMap<String, Arc<str>>,
    },
}

fn without_carriage_returns(bytes: &[u8]) -> Vec<u8> {
    let next = bytes.iter().skip(1).map(Some).chain([None]);
    bytes
        .iter()
        .zip(next)
        .filter(|(byte, next)| **byte != b'\r' || *next != Some(&b'\n'))
        .map(|(byte, _)| *byte)
        .collect()
}

/// The layers of an artifact that has not been written yet.
#[derive(Debug)]
pub struct ArtifactContents {
    /// Sorted by title.
    layers: Vec<ArtifactLayer>,
    annotations: BTreeMap<String, String>,
    /// The files that the artifact was built from, and goldens that do not exist yet.
    pub inputs: FileHashes,
    /// The number of workspace files in the artifact.
    pub files: usize,
    /// Secrets that some environment does not map. The mapping cannot be added after the build.
    pub missing_secrets: BTreeSet<String>,
    /// Golden tests whose input data is not in the artifact.
    pub missing_data: BTreeSet<String>,
}

impl ArtifactContents {
    /// Compiles the workspace in each of its environments. Data may be missing, because the
    /// artifact runs elsewhere.
    ///
    /// # Errors
    /// When the workspace has errors in an environment, a golden reads sensitive data, or a file
    /// cannot be read.
    pub fn of(
        tree: &Arc<dyn FileTree>,
        make_engine: &dyn Fn() -> Arc<dyn SqlEngine>,
        origin: &BuildOrigin,
        now: i64,
    ) -> Result<Self, ContentsError> {
        let CompiledEnvironments {
            workspace,
            plans,
            missing_secrets,
            source_hashes,
        } = CompiledEnvironments::compile(tree, make_engine, origin, now)?;

        let tested = plans
            .get(&workspace.environment().name)
            .map(Vec::as_slice)
            .unwrap_or_default();
        let missing_data = test_data::missing(tested, origin.commit.as_ref());
        let paths = inputs(&workspace, plans.values().flatten(), origin.commit.as_ref());

        let created = rfc3339(origin.created);
        let mut plan_layers = Ok(Vec::new());
        // The plans take about as long as everything else, so they begin first.
        let (boms, packed) = rayon::in_place_scope(|scope| {
            scope.spawn(|_| plan_layers = plan_documents(&plans));
            let inventory = SbomInventory::of(&workspace, &plans, &created);
            let sources_by_path: Vec<_> = paths
                .iter()
                .map(|path| (path, workspace.loaded_text(path)))
                .collect();
            let tree = workspace.tree().as_ref();
            let settings = WorkspaceScope::of(workspace.manifest());
            rayon::join(
                || boms(&inventory),
                || PackedWorkspace::of(&paths, &read(tree, &sources_by_path)?, &settings, origin),
            )
        });
        let PackedWorkspace {
            archive,
            files,
            is_changed,
        } = packed?;

        let contracts: Vec<ListedContract> =
            workspace.contracts().iter().map(listed_contract).collect();
        let mut layers = plan_layers?;
        layers.extend(boms?);
        layers.extend([
            ArtifactLayer::new(
                CONTRACTS,
                "application/vnd.runi.contracts.v1+json",
                json(&contracts)?,
            ),
            archive,
        ]);
        layers.sort_by(|a, b| a.blob.title().cmp(b.blob.title()));

        let hashes = HashManifest {
            layers: layers.iter().map(ArtifactLayer::hashed).collect(),
            files,
        };
        let hashes_layer = ArtifactLayer::new(
            HASHES,
            "application/vnd.runi.hashes.v1+json",
            json(&hashes)?,
        );
        let root = hashes_layer.blake3.clone();
        layers.insert(
            layers.partition_point(|layer| layer.blob.title() < HASHES),
            hashes_layer,
        );

        let files = hashes.files.len();
        let mut inputs: FileHashes = paths.into_iter().map(|path| (path, None)).collect();
        inputs.extend(
            hashes
                .files
                .into_iter()
                .map(|file| (file.path, Some(file.blake3))),
        );
        check_unchanged(&source_hashes, &inputs)?;

        let annotations = annotations(&workspace, origin, root, is_changed);
        // Dropping these takes longer than writing the artifact. If no thread can be spawned, they
        // are dropped here.
        drop(std::thread::Builder::new().spawn(move || drop((workspace, plans))));

        Ok(Self {
            layers,
            annotations,
            inputs,
            files,
            missing_secrets,
            missing_data,
        })
    }

    /// Writes the artifact as the only one in a layout. A corrupt layout is recreated.
    ///
    /// # Errors
    /// When the layout cannot be written.
    pub fn write(&self, directory: &Path) -> Result<(), ArtifactError> {
        let layout = match OciLayout::create(directory)
            .and_then(|layout| layout.artifacts().map(|_| layout))
        {
            Ok(layout) => layout,
            Err(_) => {
                std::fs::remove_dir_all(directory)
                    .map_err(ArtifactError::io("remove", directory))?;
                OciLayout::create(directory)?
            }
        };

        // Use one task per layer, because their sizes differ widely.
        self.layers
            .par_iter()
            .with_max_len(1)
            .try_for_each(|layer| layout.write_described(&layer.blob, &layer.bytes))?;

        let layers = self.layers.iter().map(|layer| layer.blob.clone()).collect();
        let manifest = OciManifest {
            annotations: self.annotations.clone(),
            ..OciManifest::new(PIPELINE, layers)
        };
        let mut written = layout.write_manifest(&manifest)?;
        if let Some(version) = self.annotations.get(VERSION) {
            written = written.annotated(TAG, version);
        }

        layout.update_index(|index| {
            // Keep the index if the artifact is unchanged, so that its signatures survive.
            if !index
                .manifests
                .iter()
                .any(|known| known.digest == written.digest)
            {
                index.manifests = vec![written.clone()];
            }
            Ok(())
        })?;
        layout.remove_unused()
    }
}

/// A workspace, compiled in each of its environments.
struct CompiledEnvironments {
    /// In the default environment, or else in the first one.
    workspace: Workspace,
    plans: PlansByEnvironment,
    missing_secrets: BTreeSet<String>,
    /// The path and hash of every file, as the compiler read it.
    source_hashes: Vec<(String, blake3::Hash)>,
}

impl CompiledEnvironments {
    fn compile(
        tree: &Arc<dyn FileTree>,
        make_engine: &dyn Fn() -> Arc<dyn SqlEngine>,
        origin: &BuildOrigin,
        now: i64,
    ) -> Result<Self, ContentsError> {
        let first = Workspace::with_tree(Arc::clone(tree), None)?;
        let environments: Vec<String> = first.manifest().environments.keys().cloned().collect();
        let mut plans = PlansByEnvironment::new();
        let (mut checked, mut missing_secrets) = (None, BTreeSet::new());
        let mut source_hashes: Vec<(String, blake3::Hash)> = Vec::new();

        for environment in environments {
            let mut workspace = Workspace::with_tree(Arc::clone(tree), Some(&environment))?
                .at_time(now)
                .comparing_contents();
            let report = workspace.check(make_engine)?;
            let runnable =
                workspace.runnable(&*make_engine(), &report, &[], MissingRequirements::Allow)?;

            let secrets = report
                .diagnostics
                .iter()
                .filter(|found| found.code == MISSING_SECRET.id);
            missing_secrets.extend(secrets.map(|found| found.message.clone()));
            if !runnable.is_ready() {
                return Err(ContentsError::Problems {
                    environment,
                    errors: runnable.errors,
                    sources: report.sources,
                });
            }

            test_data::check_labels(&workspace, &runnable.pipelines, origin.commit.as_ref())?;

            source_hashes.extend(
                workspace
                    .hashes()
                    .map(|(path, hash)| (path.to_owned(), hash)),
            );
            let of_plugins = workspace
                .environment()
                .plugins
                .iter()
                .flat_map(|plugin| plugin.files());
            source_hashes.extend(of_plugins.map(|(path, bytes)| (path, blake3::hash(bytes))));

            plans.insert(environment.clone(), runnable.pipelines);
            if environment == manifest::DEFAULT_ENVIRONMENT || checked.is_none() {
                checked = Some(workspace);
            }
        }

        let workspace = checked.unwrap_or(first);
        Ok(Self {
            workspace,
            plans,
            missing_secrets,
            source_hashes,
        })
    }
}

/// Fails if a file changed between compiling and packing it.
fn check_unchanged(
    compiled: &[(String, blake3::Hash)],
    inputs: &FileHashes,
) -> Result<(), ArtifactError> {
    let is_packed = |path: &str, hash: &blake3::Hash| {
        inputs
            .get(path)
            .is_none_or(|packed| packed.as_deref() == Some(&*hash.to_hex()))
    };
    if let Some((path, _)) = compiled.iter().find(|(path, hash)| !is_packed(path, hash)) {
        let source = io::Error::other("it has changed during the build; build again");
        return Err(ArtifactError::Io {
            action: "read",
            path: path.into(),
            source,
        });
    }
    Ok(())
}

/// The manifest's annotations. `root` is the hash of `hashes.json`.
fn annotations(
    workspace: &Workspace,
    origin: &BuildOrigin,
    root: String,
    is_changed: bool,
) -> BTreeMap<String, String> {
    let manifest = workspace.manifest();
    let version = manifest.version.map(|version| version.to_string());

    [
        (TITLE, Some(manifest.name.clone())),
        (VERSION, version),
        (
            REVISION,
            origin.commit.as_ref().map(|commit| commit.id.clone()),
        ),
        (CREATED, Some(rfc3339(origin.created))),
        (artifact::ROOT, Some(root)),
        (
            artifact::BUILDER,
            Some(format!("runi {}", env!("CARGO_PKG_VERSION"))),
        ),
        (artifact::UNCOMMITTED, is_changed.then(|| "true".to_owned())),
    ]
    .into_iter()
    .filter_map(|(key, value)| Some((key.to_owned(), value?)))
    .collect()
}

/// A layer with its hashes, which are computed once.
#[derive(Debug)]
struct ArtifactLayer {
    blob: Descriptor,
    /// Hex-encoded.
    blake3: String,
    bytes: Vec<u8>,
}

impl ArtifactLayer {
    fn new(title: &str, media_type: &str, bytes: Vec<u8>) -> Self {
        Self {
            blob: Descriptor::of(media_type, &bytes).annotated(TITLE, title),
            blake3: blake3::hash(&bytes).to_string(),
            bytes,
        }
    }

    fn hashed(&self) -> HashedFile {
        let Self { blob, blake3, .. } = self;
        HashedFile {
            path: blob.title().to_owned(),
            size: blob.size,
            sha256: blob.digest.hex().to_owned(),
            blake3: blake3.clone(),
        }
    }
}

/// The workspace files as an archive layer, with their hashes.
struct PackedWorkspace {
    archive: ArtifactLayer,
    files: Vec<HashedFile>,
    /// Whether they differ from the commit.
    is_changed: bool,
}

impl PackedWorkspace {
    fn of(
        paths: &BTreeSet<String>,
        files: &FileContents,
        scope: &WorkspaceScope,
        origin: &BuildOrigin,
    ) -> Result<Self, ArtifactError> {
        let (archive, (hashed, is_changed)) = rayon::join(
            || {
                archive::write(files).map(|bytes| {
                    ArtifactLayer::new(WORKSPACE, "application/vnd.runi.workspace.v1.tar", bytes)
                })
            },
            || {
                let hashed = files
                    .par_iter()
                    .map(|(path, bytes)| HashedFile::of(path, bytes))
                    .collect();
                (
                    hashed,
                    origin
                        .commit
                        .as_ref()
                        .is_some_and(|commit| !commit.matches_files(scope, paths, files)),
                )
            },
        );

        Ok(Self {
            archive: archive.map_err(|error| ArtifactError::damaged(WORKSPACE, error))?,
            files: hashed,
            is_changed,
        })
    }
}

/// The compiled scenarios of each environment.
fn plan_documents(plans: &PlansByEnvironment) -> Result<Vec<ArtifactLayer>, ArtifactError> {
    let plan = |(environment, pipelines): (&String, &Vec<Pipeline>)| {
        let title = plans::title(environment);
        let bytes =
            plans::write(pipelines).map_err(|error| ArtifactError::damaged(&title, error))?;
        Ok(ArtifactLayer::new(
            &title,
            "application/vnd.runi.plan.v1+json+zstd",
            bytes,
        ))
    };
    plans.par_iter().map(plan).collect()
}

/// The bills of materials.
fn boms(inventory: &SbomInventory) -> Result<[ArtifactLayer; 2], ArtifactError> {
    let uuid = inventory.uuid();
    Ok([
        ArtifactLayer::new(
            "sbom.cdx.json",
            "application/vnd.cyclonedx+json",
            cyclonedx::document(inventory, uuid)
                .map_err(|error| ArtifactError::damaged("sbom.cdx.json", error))?,
        ),
        ArtifactLayer::new(
            "sbom.spdx.json",
            "application/spdx+json",
            json(&spdx::document(inventory, uuid))?,
        ),
    ])
}

fn listed_contract(entry: &ContractEntry) -> ListedContract {
    ListedContract {
        path: entry.path.to_string(),
        hash: entry.binding.hash.clone(),
        contract: entry.binding.contract.clone(),
    }
}

/// The paths of all files that the compiler and the tests read.
fn inputs<'p>(
    workspace: &Workspace,
    pipelines: impl Iterator<Item = &'p Pipeline>,
    commit: Option<&SourceCommit>,
) -> BTreeSet<String> {
    let mut paths: BTreeSet<String> = workspace.paths().map(str::to_owned).collect();
    paths.extend(workspace.plugin_paths());
    paths.extend([manifest::FILE.to_owned(), "Runi.lock".to_owned()]);

    for pipeline in pipelines {
        paths.extend(
            pipeline
                .goldens
                .iter()
                .flat_map(|golden| golden.files())
                .cloned(),
        );
        paths.extend(
            commit
                .into_iter()
                .flat_map(|commit| test_data::committed(pipeline, commit))
                .cloned(),
        );
    }

    // Hidden directories such as `.git` and `.runi` can contain secrets.
    paths.retain(|path| path.split('/').all(|part| !part.starts_with('.')));
    paths
}

/// Reads the files whose text the compiler does not have.
fn read(
    tree: &dyn FileTree,
    sources_by_path: &[(&String, Option<Arc<str>>)],
) -> Result<FileContents, ArtifactError> {
    let read = |(path, text): &(&String, Option<Arc<str>>)| match (text, tree.disk_root()) {
        (Some(text), _) => Ok(text.as_bytes().to_vec()),
        (None, Some(root)) => runi_state::read_file(root, path, MAX_FILE),
        (None, None) => tree.read(path),
    };
    let contents: Vec<io::Result<Vec<u8>>> = sources_by_path.par_iter().map(read).collect();

    let mut files = FileContents::new();
    for (&(path, _), content) in sources_by_path.iter().zip(contents) {
        match content {
            Ok(bytes) => {
                files.insert(path.clone(), bytes);
            }
            // A golden file may not exist yet, which its test reports.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(source) => {
                return Err(ArtifactError::Io {
                    action: "read",
                    path: path.into(),
                    source,
                });
            }
        }
    }
    Ok(files)
}

fn rfc3339(seconds: i64) -> String {
    DateTime::<Utc>::from_timestamp(seconds, 0)
        .unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::Secs, true)
}
