//! Decides whether a report may show the values of a dataset.
//!
//! The report goes into a pull request, whose author controls the new version: its labels, and what
//! it reads. So the values of a source are only shown if the old version reads it in the same way.

use super::WorkspaceVersion;
use runi_model::contract::Contract;
use runi_model::ir::{Pipeline, SourceNode};

/// What the new version can get into a dataset, apart from what the old version already shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exposure {
    None,
    /// Values that the old version labels, or does not read.
    Values,
    /// Another input, which may be any file. Even an error could quote it.
    Input,
}

impl Exposure {
    /// The exposure of a scenario of `head`, apart from that of its upstream datasets.
    pub(super) fn of(
        pipeline: &Pipeline,
        base: &WorkspaceVersion<'_>,
        head: &WorkspaceVersion<'_>,
        is_changed: bool,
    ) -> Self {
        let mut scenarios = head.workspace.scenarios();
        let releases = scenarios.any(|(_, it)| it.slug == pipeline.slug && !it.releases.is_empty());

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
            closest.unwrap_or(Self::Input)
        });

        let own = if releases && is_changed {
            Self::Values
        } else {
            Self::None
        };
        exposures.fold(own, Self::max)
    }

    fn of_source(before: &SourceNode, after: &SourceNode) -> Self {
        match (&before.contract, &after.contract) {
            (Some(old), Some(new)) if reads_alike(&old.contract, &new.contract) => Self::None,
            _ => Self::Values,
        }
    }
}

/// Whether `new` reads the same columns as `old`, and keeps their labels.
fn reads_alike(old: &Contract, new: &Contract) -> bool {
    let names = |contract: &Contract| -> Vec<String> {
        contract.fields.iter().map(|it| it.name.clone()).collect()
    };
    let labeled = new.sensitive_fields();

    names(old) == names(new)
        && old.renamed == new.renamed
        && old
            .sensitive_fields()
            .iter()
            .all(|name| labeled.contains(name))
}
