//! Prepares an artifact for execution: its workspace files and its compiled plans.

use crate::{Artifact, ArtifactError};
use runi_lang::workspace::Workspace;
use runi_model::ir::Pipeline;
use std::path::Path;
use std::sync::Arc;

impl Artifact {
    /// Writes the artifact's workspace files to `directory`.
    ///
    /// # Errors
    /// When the artifact is damaged, or a file cannot be written.
    pub fn unpack(&self, directory: &Path) -> Result<(), ArtifactError> {
        for (path, bytes) in self.files()? {
            let path = directory.join(path);
            if let Some(parent) = path.parent() {
                std::fs::create_dir_all(parent).map_err(ArtifactError::io("create", parent))?;
            }
            std::fs::write(&path, bytes).map_err(ArtifactError::io("write", &path))?;
        }
        Ok(())
    }

    /// Replaces `pipelines` with the ones compiled when the artifact was built, so that exactly
    /// the tested plan runs. Do not call this if variables are overridden: the plan does not have
    /// their values.
    ///
    /// # Errors
    /// When the plan for the environment of `workspace` is damaged.
    pub fn apply_plan(
        &self,
        workspace: &Workspace,
        pipelines: &mut [Pipeline],
    ) -> Result<(), ArtifactError> {
        let environment = workspace.environment();
        let plan = self.plan(&environment.name)?.unwrap_or_default();

        for pipeline in pipelines {
            if let Some(built) = plan.iter().find(|built| built.slug == pipeline.slug) {
                pipeline.clone_from(built);
            }

            // A plan only has the digests of its plugins. A plugin whose installed files differ
            // stays unresolved, and cannot start.
            for plugin in pipeline.plugins_mut() {
                let installed = environment
                    .plugins
                    .iter()
                    .find(|installed| installed.plugin == *plugin);
                if let Some(installed) = installed {
                    *plugin = Arc::clone(&installed.plugin);
                }
            }
        }
        Ok(())
    }
}
