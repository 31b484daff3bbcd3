//! Reruns: repeating work that an idempotent run would skip.

use runi_model::ir::Pipeline;
use std::collections::BTreeSet;

/// Sinks that write a batch even if they have already committed it, as pairs of scenario slug and
/// sink name.
pub type ForcedSinks = BTreeSet<(String, String)>;

/// Which completed work a run repeats. Each variant includes the effects of the previous one.
///
/// A rerun never truncates a table, so it is not a full refresh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RerunMode {
    /// Skips completed intervals and batches that are already committed.
    #[default]
    No,
    /// Replaces the rows of completed intervals, even if neither inputs nor code have changed.
    Intervals,
    /// Also writes to these sinks unconditionally.
    Sinks(ForcedSinks),
    /// Also ignores checkpoints, so that incremental sources (`since=`) are read in full.
    All(ForcedSinks),
}

/// The scenarios that a rerun applies to. The others run as usual.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RerunScope {
    #[default]
    AllScenarios,
    /// Only scenarios with `@interval`.
    IntervalScenarios,
}

impl RerunScope {
    #[must_use]
    pub fn includes(self, pipeline: &Pipeline) -> bool {
        self == Self::AllScenarios || pipeline.interval.is_some()
    }
}

/// Which completed work to repeat, and in which scenarios. The default repeats nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RerunPlan {
    mode: RerunMode,
    scope: RerunScope,
}

/// Applies the mode to all scenarios.
impl From<RerunMode> for RerunPlan {
    fn from(mode: RerunMode) -> Self {
        Self {
            mode,
            scope: RerunScope::AllScenarios,
        }
    }
}

/// A rerun names a sink that is not an incremental sink of any scenario in its scope.
#[derive(Debug, thiserror::Error)]
#[error("no scenario to rerun has an incremental sink `{name}`")]
pub struct UnknownSinkError {
    pub name: String,
    /// The sinks that could have been named.
    pub candidates: Vec<String>,
}

impl RerunPlan {
    /// Plans a rerun of the `pipelines` in `scope`, either for the named `sink` or for all
    /// incremental sinks.
    ///
    /// `recovered` lists the scenarios whose interrupted commit has just been completed. Their
    /// sinks are not forced: retrying a rerun that was killed must not append its rows twice.
    ///
    /// # Errors
    /// If no pipeline in `scope` has an incremental sink named `sink`.
    pub fn new(
        sink: Option<&str>,
        scope: RerunScope,
        pipelines: &[Pipeline],
        recovered: &[String],
    ) -> Result<Self, UnknownSinkError> {
        // An interval replaces its own rows, so its sinks are only forced by name.
        let incremental = pipelines
            .iter()
            .filter(|pipeline| scope.includes(pipeline))
            .filter(|pipeline| pipeline.interval.is_none() || sink.is_some())
            .flat_map(|pipeline| {
                let sinks = pipeline
                    .sinks
                    .iter()
                    .filter(|sink| sink.mode.is_incremental());
                sinks.map(|sink| (pipeline.slug.clone(), sink.name.clone()))
            });
        let forced = incremental
            .clone()
            .filter(|(slug, _)| !recovered.contains(slug));
        let Some(wanted) = sink else {
            let mode = RerunMode::All(forced.collect());
            return Ok(Self { mode, scope });
        };

        let candidates: Vec<String> = incremental.map(|(_, name)| name).collect();
        if !candidates.iter().any(|name| name == wanted) {
            return Err(UnknownSinkError {
                name: wanted.to_owned(),
                candidates,
            });
        }

        let mode = RerunMode::Sinks(forced.filter(|(_, name)| name == wanted).collect());
        Ok(Self { mode, scope })
    }

    /// What a run of `pipeline` repeats.
    pub(crate) fn mode_for(&self, pipeline: &Pipeline) -> &RerunMode {
        if self.scope.includes(pipeline) {
            &self.mode
        } else {
            &RerunMode::No
        }
    }

    /// Whether completed intervals run again.
    pub(crate) fn repeats_intervals(&self) -> bool {
        self.mode.is_requested()
    }
}

impl RerunMode {
    /// Whether any completed work is repeated.
    pub(crate) fn is_requested(&self) -> bool {
        *self != Self::No
    }

    pub(crate) fn ignores_checkpoints(&self) -> bool {
        matches!(self, Self::All(_))
    }

    pub(crate) fn forced_sinks(&self, scenario: &str) -> BTreeSet<String> {
        match self {
            Self::No | Self::Intervals => BTreeSet::new(),
            Self::Sinks(sinks) | Self::All(sinks) => sinks
                .iter()
                .filter(|(slug, _)| slug == scenario)
                .map(|(_, sink)| sink.clone())
                .collect(),
        }
    }
}
