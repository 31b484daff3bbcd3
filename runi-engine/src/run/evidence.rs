//! Collects the [`BatchEvidence`] of a run from its inputs and its upstream loads.

use super::identity::{hash, input_path, scenario_digest, variables};
use runi_io::dataset::{
    BatchEvidence, DatasetState, Fingerprint, Measurement, OutputMeasure, WriterState,
};
use runi_io::digests::is_version_digest;
use runi_model::ir::{NodeKind, Pipeline, SinkNode, StorageFormat};
use runi_model::record::FileRecord;

/// The evidence of a run that has read `inputs`. `states_of` returns the datasets that the source
/// with a given name reads. Executors write the same rows as other bytes, so `is_distributed`
/// matters.
pub(super) fn batch_evidence<'a>(
    pipeline: &Pipeline,
    inputs: &[FileRecord],
    states_of: impl Fn(&str) -> &'a [DatasetState],
    is_distributed: bool,
) -> BatchEvidence {
    let mut parts = EvidenceParts::default();
    let variables = hash(&variables(pipeline));
    parts.outline.push(Fingerprint::of([variables]));

    for (node, source) in pipeline.sources().filter(|(_, source)| !source.previous) {
        let states = states_of(&node.name);
        for state in states {
            parts.add_upstream(state);
        }
        let mut writers = states.iter().flat_map(|state| state.writers.values());
        let has_loads = writers.any(|writer| writer.loads().next().is_some());

        for input in inputs.iter().filter(|input| input.name == node.name) {
            if is_version_digest(&input.digest) {
                parts.unhashed.push(Fingerprint::of([&input.digest]));
            }
            // The bytes of a dataset also change when its writer is edited.
            if !has_loads {
                parts.add_input(pipeline, &source.location.format, input);
            }
        }
    }

    let measures_bytes = has_stable_bytes(pipeline) && !parts.has_tables;
    let output_measure =
        if parts.has_tables || parts.has_typed_files && (is_distributed || !measures_bytes) {
            Some(OutputMeasure::RowCount)
        } else {
            parts.has_typed_files.then_some(OutputMeasure::Bytes)
        };
    if output_measure.is_some() {
        let code = scenario_digest(pipeline);
        let methods = &mut parts.outputs.methods;
        methods.push(Fingerprint::of([code.as_str(), env!("CARGO_PKG_VERSION")]));
        methods.append(&mut parts.upstream_versions);
        if is_distributed && measures_bytes {
            methods.push(Fingerprint::of(["distributed"]));
        }
    }

    let outline = combine(parts.outline);
    BatchEvidence {
        unhashed: (!parts.unhashed.is_empty()).then(|| combine(parts.unhashed)),
        outline,
        origin_outline: outline,
        digests: parts.digests.finish(),
        outputs: parts.outputs.finish(),
        output_measure,
    }
}

/// Whether the same code writes the same bytes for the same files. The order of a `select`'s rows
/// depends on the options of the run, a mask on its key, and metadata columns on the run itself.
fn has_stable_bytes(pipeline: &Pipeline) -> bool {
    let mut nodes = pipeline.nodes.iter();
    let has_query = nodes.any(|node| matches!(node.kind, NodeKind::Query(_)));
    let varies = |sink: &SinkNode| {
        sink.metadata
            || sink.location.encryption_key().is_some()
            || sink.columns.iter().any(|column| column.mask.is_some())
    };

    !has_query && !pipeline.sinks.iter().any(varies)
}

#[derive(Default)]
struct EvidenceParts {
    unhashed: Vec<Fingerprint>,
    /// Whether there are Parquet, Delta or Arrow inputs.
    has_typed_files: bool,
    /// Whether there are database inputs, whose rows arrive in any order.
    has_tables: bool,
    outline: Vec<Fingerprint>,
    digests: MeasurementParts,
    outputs: MeasurementParts,
    upstream_versions: Vec<Fingerprint>,
}

impl EvidenceParts {
    fn add_upstream(&mut self, state: &DatasetState) {
        self.upstream_versions.push(state.data_version);

        for load in state.writers.values().flat_map(WriterState::loads) {
            // Intervals and increments always hash their inputs.
            let Some(evidence) = load.evidence else {
                self.outline.push(load.origin);
                continue;
            };

            self.unhashed.extend(evidence.unhashed);
            self.outline.push(evidence.origin_outline);
            self.digests.add(evidence.digests);
            self.outputs.add(evidence.outputs);
        }
    }

    /// Adds an input that Runi has not written.
    fn add_input(&mut self, pipeline: &Pipeline, format: &StorageFormat, input: &FileRecord) {
        let path = input_path(pipeline, input);
        let labeled = |value: &str| Fingerprint::of([path, value]);
        let is_hashed = !is_version_digest(&input.digest);

        match format {
            StorageFormat::Parquet { .. }
            | StorageFormat::Delta
            | StorageFormat::Arrow
            | StorageFormat::Avro => {
                self.has_typed_files = true;
                let size = format!("{} {}", input.bytes, input.rows);
                self.outline.push(labeled(&size));
                if is_hashed {
                    self.digests.add(Measurement {
                        method: labeled(""),
                        value: labeled(&input.digest),
                    });
                }
            }
            StorageFormat::Database { .. } | StorageFormat::Postgres { .. } => {
                self.has_tables = true;

                // With pushdown, the code decides which rows and columns the digest covers.
                let code = (!is_hashed).then(|| scenario_digest(pipeline));
                self.outline.push(labeled(""));
                self.digests.add(Measurement {
                    method: labeled(code.as_deref().unwrap_or_default()),
                    value: labeled(&input.digest),
                });
            }
            _ => self.outline.push(labeled(&input.digest)),
        }
    }
}

#[derive(Default)]
struct MeasurementParts {
    methods: Vec<Fingerprint>,
    values: Vec<Fingerprint>,
}

impl MeasurementParts {
    fn add(&mut self, measurement: Measurement) {
        self.methods.push(measurement.method);
        self.values.push(measurement.value);
    }

    fn finish(self) -> Measurement {
        Measurement {
            method: combine(self.methods),
            value: combine(self.values),
        }
    }
}

/// Hashes fingerprints, regardless of their order.
fn combine(mut parts: Vec<Fingerprint>) -> Fingerprint {
    parts.sort_unstable();
    Fingerprint::of(parts.iter().map(|part| part.to_bits().to_be_bytes()))
}
