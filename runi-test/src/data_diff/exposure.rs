//! Decides whether a report may show the values of a dataset.
//!
//! The report goes into a pull request, whose author controls the new version: its labels, and what
//! it reads. So the values of a source are only shown if the old version reads it in the same way.

use super::WorkspaceVersion;
use runi_model::ir::{Pipeline, SourceNode};
use std::path::Path;

/// What the new version can get into a dataset, apart from what the old version already shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exposure {
    None,
    /// Values that the old version labels, or does not read.
    Values,
    /// Another input, which may be any file. Even an error could quote it.
    Input,
    /// Rows that a sensitive value selects, although the old version denies inference.
    DeniedInference,
    /// A file outside of the workspace that the old version does not read.
    OutsideFile,
}

impl Exposure {
    /// Why the dataset must not be computed, because even its row counts could spell out a secret.
    pub(super) fn refusal(self) -> Option<&'static str> {
        match self {
            Self::None | Self::Values | Self::Input => None,
            Self::DeniedInference => {
                Some("its rows depend on sensitive values, and the old version denies inference")
            }
            Self::OutsideFile => Some(
                "it depends on a file outside of the workspace that the old version does not read",
            ),
        }
    }

    /// The exposure of a scenario of `head`, apart from that of its upstream datasets.
    pub(super) fn of(
        pipeline: &Pipeline,
        base: &WorkspaceVersion<'_>,
        head: &WorkspaceVersion<'_>,
        is_changed: bool,
    ) -> Self {
        let sources = pipeline.sources().filter(|(_, source)| !source.previous);
        let exposures = sources.map(|(node, source)| {
            // The compiler carries labels along references by name, whatever the format.
            let is_dataset = pipeline.sinks_read_by(node.id).next().is_some();
            if is_dataset && source.has_inferred_contract {
                return Self::None;
            }

            let known = base.pipelines.iter().flat_map(Pipeline::sources);
            let known = known.filter(|(_, other)| other.location == source.location);
            let closest = known.map(|(_, other)| Self::of_source(other, source)).min();
            let is_outside = !is_dataset && Path::new(&source.location.path).is_absolute();
            closest.unwrap_or(if is_outside {
                Self::OutsideFile
            } else {
                Self::Input
            })
        });

        let own = match is_changed {
            true => Self::of_changed_scenario(&pipeline.slug, base, head),
            false => Self::None,
        };
        exposures.fold(own, Self::max)
    }

    fn of_changed_scenario(
        slug: &str,
        base: &WorkspaceVersion<'_>,
        head: &WorkspaceVersion<'_>,
    ) -> Self {
        let mut scenarios = head.workspace.scenarios().map(|(_, facts)| facts);
        let Some(facts) = scenarios.find(|it| it.slug == slug) else {
            return Self::None;
        };

        let mut earlier = base.workspace.scenarios();
        let is_denied = base.workspace.manifest().denies_inference
            || earlier.any(|(_, it)| it.slug == slug && it.denies_inference);
        match (facts.selects_rows_by_sensitive_values(), is_denied) {
            (true, true) => Self::DeniedInference,
            (false, _) if facts.releases.is_empty() => Self::None,
            _ => Self::Values,
        }
    }

    fn of_source(before: &SourceNode, after: &SourceNode) -> Self {
        match (&before.contract, &after.contract) {
            (Some(old), Some(new)) if !new.contract.reveals_more_than(&old.contract) => Self::None,
            _ => Self::Values,
        }
    }
}
