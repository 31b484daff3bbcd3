//! The compiled scenarios of an environment, as one layer. They are compressed, because they repeat
//! schemas and contracts.

use crate::{Artifact, ArtifactError, ContentsError};
use runi_lang::workspace::ArtifactTree;
use runi_lang::workspace::{CheckReport, FileTree, MissingRequirements, Workspace};
use runi_model::ir::Pipeline;
use runi_model::sql::SqlEngine;
use std::collections::BTreeSet;
use std::io::{self, BufWriter, Read, Write};
use std::sync::Arc;

/// The directory of the layers.
pub(crate) const DIRECTORY: &str = "plans/";
/// The fastest zstd level. Higher levels cost more time than they save.
const LEVEL: i32 = 1;
/// The maximum decompressed size in bytes, as a guard against decompression bombs.
const MAX_SIZE: u64 = 2 << 30;

/// Why a plan layer cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanLayerError {
    #[error(transparent)]
    Decompress(#[from] io::Error),
    #[error(transparent)]
    Parse(#[from] serde_json::Error),
    #[error("it has more than {} GiB", MAX_SIZE >> 30)]
    TooLarge,
    #[error("two scenarios have the name `{0}`")]
    DuplicateScenario(String),
}

/// The name of the layer.
pub(crate) fn title(environment: &str) -> String {
    format!("{DIRECTORY}{environment}.json.zst")
}

pub(crate) fn write(pipelines: &[Pipeline]) -> io::Result<Vec<u8>> {
    let mut writer = BufWriter::with_capacity(1 << 17, zstd::Encoder::new(Vec::new(), LEVEL)?);
    serde_json::to_writer(&mut writer, pipelines)?;
    writer.flush()?;
    writer
        .into_inner()
        .map_err(io::IntoInnerError::into_error)?
        .finish()
}

pub(crate) fn read(layer: &[u8]) -> Result<Vec<Pipeline>, PlanLayerError> {
    let mut text = Vec::new();
    let decoder = zstd::Decoder::with_buffer(layer)?;
    decoder.take(MAX_SIZE + 1).read_to_end(&mut text)?;
    if text.len() as u64 > MAX_SIZE {
        return Err(PlanLayerError::TooLarge);
    }
    let plan: Vec<Pipeline> = serde_json::from_slice(&text)?;
    let mut names = BTreeSet::new();
    // With duplicate names, approving one scenario could run the other.
    match plan.iter().find(|pipeline| !names.insert(&pipeline.slug)) {
        Some(pipeline) => Err(PlanLayerError::DuplicateScenario(pipeline.slug.clone())),
        None => Ok(plan),
    }
}

/// A writer that fails at the first byte that differs from a reader.
struct ComparingWriter<R>(R);

impl<R: Read> Write for ComparingWriter<R> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut expected = vec![0; bytes.len()];
        self.0.read_exact(&mut expected)?;
        if expected == bytes {
            Ok(bytes.len())
        } else {
            Err(io::ErrorKind::InvalidData.into())
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks that a layer holds exactly these scenarios. The layer is untrusted, so it is streamed.
fn check_layer(layer: &[u8], pipelines: &[Pipeline]) -> io::Result<()> {
    let mut same =
        BufWriter::with_capacity(1 << 17, ComparingWriter(zstd::Decoder::with_buffer(layer)?));
    serde_json::to_writer(&mut same, pipelines)?;
    let ComparingWriter(mut rest) = same.into_inner().map_err(io::IntoInnerError::into_error)?;
    if rest.read(&mut [0])? == 0 {
        Ok(())
    } else {
        Err(io::ErrorKind::InvalidData.into())
    }
}

/// Recompiles an artifact's workspace in each environment, and compares the plans. Otherwise a
/// modified builder could ship plans that the compiler would reject.
///
/// # Errors
/// When a plan differs, for example because another Runi version built it, or when the artifact
/// cannot be read.
pub fn check_plans(
    artifact: &Artifact,
    make_engine: &dyn Fn() -> Arc<dyn SqlEngine>,
) -> Result<(), ContentsError> {
    let tree: Arc<dyn FileTree> = Arc::new(ArtifactTree::without_data(artifact.files()?));
    let manifest = Workspace::with_tree(Arc::clone(&tree), None)?
        .manifest()
        .clone();
    for environment in manifest.environments.keys() {
        let mut workspace = Workspace::with_tree(Arc::clone(&tree), Some(environment))?;
        let report = workspace.check(make_engine)?;
        let runnable =
            workspace.runnable(&*make_engine(), &report, &[], MissingRequirements::Allow)?;
        if !runnable.is_ready()
            || check_layer(&artifact.read(&title(environment))?, &runnable.pipelines).is_err()
        {
            let reason = format!(
                "the workspace in the artifact gives another plan; it was built by {}",
                artifact.builder()
            );
            return Err(ArtifactError::damaged(title(environment), reason).into());
        }
    }
    Ok(())
}

/// The workspace of an artifact in one environment, compiled without its data.
#[derive(Debug)]
pub struct CompiledArtifact {
    pub workspace: Workspace,
    pub report: CheckReport,
    pub pipelines: Vec<Pipeline>,
}

impl CompiledArtifact {
    /// Compiles an artifact's workspace. `variables` override the environment's values, as `--var`
    /// does.
    ///
    /// # Errors
    /// When the workspace has no such variable, when it has errors with these values, or when the
    /// artifact cannot be read.
    pub fn of(
        artifact: &Artifact,
        environment: &str,
        variables: Vec<(String, String)>,
        make_engine: &dyn Fn() -> Arc<dyn SqlEngine>,
    ) -> Result<Self, ContentsError> {
        let tree = Arc::new(ArtifactTree::without_data(artifact.files()?));
        let mut workspace =
            Workspace::with_tree(tree, Some(environment))?.with_variables(variables)?;
        let report = workspace.check(make_engine)?;
        let runnable =
            workspace.runnable(&*make_engine(), &report, &[], MissingRequirements::Allow)?;
        if !runnable.is_ready() {
            return Err(ContentsError::Problems {
                environment: environment.to_owned(),
                errors: runnable.errors,
                sources: report.sources,
            });
        }
        Ok(Self {
            workspace,
            report,
            pipelines: runnable.pipelines,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::ir::SourceOrigin;

    #[test]
    fn a_plan_has_each_scenario_once() {
        let scenario = |slug: &str| Pipeline {
            slug: slug.to_owned(),
            ..Pipeline::new(slug, SourceOrigin::default(), "dev")
        };
        let read = |scenarios: &[&str]| {
            let plan: Vec<_> = scenarios.iter().map(|slug| scenario(slug)).collect();
            read(&write(&plan).unwrap())
                .map(|plan| plan.len())
                .map_err(|error| error.to_string())
        };
        assert_eq!(read(&["a", "b"]), Ok(2));
        assert_eq!(
            read(&["a", "b", "a"]),
            Err("two scenarios have the name `a`".to_owned())
        );
    }

    #[test]
    fn a_plan_is_compared_to_its_last_byte() {
        let plan = |names: &[&str]| -> Vec<Pipeline> {
            names
                .iter()
                .map(|name| Pipeline::new(*name, SourceOrigin::default(), "dev"))
                .collect()
        };
        let layer = write(&plan(&["a", "b"])).unwrap();
        assert!(check_layer(&layer, &plan(&["a", "b"])).is_ok());
        for other in [&["a"][..], &["a", "c"], &["a", "b", "c"], &[]] {
            assert!(check_layer(&layer, &plan(other)).is_err(), "{other:?}");
        }
        let longer = [serde_json::to_vec(&plan(&["a"])).unwrap(), b" ".to_vec()].concat();
        assert!(
            check_layer(
                &zstd::encode_all(longer.as_slice(), LEVEL).unwrap(),
                &plan(&["a"])
            )
            .is_err()
        );
    }
}
