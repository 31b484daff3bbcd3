//! `runi run --sign`: signs what the runs have published, and names the outputs that it cannot sign.

use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use runi_engine::run::RunOptions;
use runi_engine::runner::RunnerSummary;
use runi_io::connector::{Connectors, PublishedContent, RunOutput};
use runi_model::ir::{DataLocation, Pipeline, SinkNode, StorageFormat};
use runi_model::record::{RunRecord, RunStatus};
use runi_model::text::quoted;
use runi_sbom::{ArtifactError, ArtifactSigner, OutputContent, sign_outputs};
use std::collections::BTreeSet;
use std::path::Path;

/// Whether another run of a fresh scenario would publish something to sign. Incremental sinks skip
/// a batch that they already have.
pub(super) fn overwrites_signable_output(pipeline: &Pipeline, connectors: &Connectors) -> bool {
    let mut sinks = pipeline.sinks.iter();
    sinks.any(|sink| !sink.mode.is_incremental() && is_signable(sink, connectors))
}

fn is_signable(sink: &SinkNode, connectors: &Connectors) -> bool {
    let connector = connectors.get(&connectors.written(&sink.location));
    connector.is_ok_and(|connector| connector.describer().is_some())
}

/// Signs the outputs of the runs of one command.
pub(super) struct OutputSigner<'a> {
    key_name: &'a str,
    key: &'a ArtifactSigner,
    options: &'a RunOptions,
    shell: &'a Shell,
}

impl<'a> OutputSigner<'a> {
    pub(super) fn new(
        key_name: &'a str,
        key: &'a ArtifactSigner,
        options: &'a RunOptions,
        shell: &'a Shell,
    ) -> Self {
        Self {
            key_name,
            key,
            options,
            shell,
        }
    }

    /// Writes a bundle for each successful run that has published something to sign. An error does
    /// not stop the other scenarios, whose rows are already committed. Returns the exit code of the
    /// first one.
    pub(super) fn sign_all(&self, pipelines: &[Pipeline], summary: &RunnerSummary) -> Option<Exit> {
        let mut failure = None;
        for pipeline in pipelines {
            if let Err(error) = self.sign_scenario(pipeline, summary) {
                self.shell.error(&error);
                failure = failure.or(Some(error.exit));
            }
        }
        failure
    }

    fn sign_scenario(
        &self,
        pipeline: &Pipeline,
        summary: &RunnerSummary,
    ) -> Result<(), CommandError> {
        let slug = &pipeline.slug;
        self.warn_about_unsignable(pipeline);

        let mut sinks = pipeline.sinks.iter();
        if !sinks.any(|sink| is_signable(sink, &self.options.connectors)) {
            self.shell
                .warn(&format!("`{slug}` has no output that can be signed"));
            return Ok(());
        }

        let records: Vec<&RunRecord> = summary
            .runs
            .iter()
            .map(|outcome| &outcome.record)
            .filter(|record| record.slug == *slug)
            .collect();
        if records.is_empty() && summary.fresh.iter().any(|fresh| fresh.slug == *slug) {
            self.shell.warn(&format!(
                "`{slug}` is fresh, so nothing new was signed; `--force` runs it anyway"
            ));
        }

        // Intervals and batches can share an output. It is read once, for the last run that has
        // changed it.
        let (mut signed, mut untouched) = (BTreeSet::new(), BTreeSet::new());
        for record in records.into_iter().rev() {
            if record.status == RunStatus::Succeeded {
                self.sign_run(pipeline, record, &mut signed, &mut untouched)?;
            }
        }

        for path in untouched.difference(&signed) {
            self.shell.warn(&format!(
                "`{slug}` had nothing new for `{path}`, so it was not signed again"
            ));
        }
        Ok(())
    }

    fn warn_about_unsignable(&self, pipeline: &Pipeline) {
        let connectors = &self.options.connectors;
        let paths: Vec<String> = pipeline
            .sinks
            .iter()
            .filter(|sink| !is_signable(sink, connectors))
            .map(|sink| connectors.written(&sink.location).path)
            .collect();

        if !paths.is_empty() {
            self.shell.warn(&format!(
                "cannot sign {} of `{}`: only files, directories and Delta tables can be signed",
                quoted(&paths),
                pipeline.slug
            ));
        }
    }

    /// Signs the outputs of a run that are not `signed` yet, and adds each path to one of the sets.
    fn sign_run<'r>(
        &self,
        pipeline: &Pipeline,
        record: &'r RunRecord,
        signed: &mut BTreeSet<&'r str>,
        untouched: &mut BTreeSet<&'r str>,
    ) -> Result<(), CommandError> {
        let (root, connectors) = (&self.options.root, &self.options.connectors);
        let written = record.outputs.iter();
        let written = written.map(|it| (&it.name, it.path.as_str(), Some(it.digest.as_str())));
        let skipped = record.unwritten.iter();
        let skipped = skipped.map(|it| (&it.name, it.path.as_str(), None));

        let mut outputs = Vec::new();
        for (sink, path, digest) in written.chain(skipped) {
            let declared = sink_location(pipeline, sink, path, connectors);
            let describer = connectors.get(&declared)?.describer();
            let Some(describer) = describer.filter(|_| !signed.contains(path)) else {
                continue;
            };

            let location = DataLocation {
                path: path.to_owned(),
                ..declared
            };
            let content = describer.describe(&RunOutput {
                root,
                location: &location,
                run_id: &record.run_id,
                digest,
            })?;
            match content {
                PublishedContent::Found(manifest) => {
                    signed.insert(path);
                    let name = path.to_owned();
                    outputs.push(OutputContent { name, manifest });
                }
                PublishedContent::Untouched => {
                    untouched.insert(path);
                }
                PublishedContent::Changed => {
                    return Err(CommandError::from(ArtifactError::Damaged {
                        what: path.to_owned(),
                        reason: "it was changed after the run".to_owned(),
                    }));
                }
            }
        }
        if outputs.is_empty() {
            return Ok(());
        }

        let bundle = sign_outputs(root, record, &outputs, self.key)?;
        let text = format!(
            "the outputs of `{}` with the key `{}`: `{}`",
            record.slug,
            self.key_name,
            bundle.display()
        );
        self.shell.status(StatusTone::Good, "Signed", &text);
        Ok(())
    }
}

/// The location of the sink that has written `path`. The default quarantine and the checkpoints of
/// streams are JSON files that have no sink in the scenario.
fn sink_location(
    pipeline: &Pipeline,
    sink: &str,
    path: &str,
    connectors: &Connectors,
) -> DataLocation {
    // The default quarantine can have the name of a sink.
    let is_internal = Path::new(path).starts_with(".runi");

    match pipeline.sinks.iter().find(|node| node.name == sink) {
        Some(node) if !is_internal => connectors.written(&node.location),
        _ => DataLocation::new(path, StorageFormat::json()),
    }
}
