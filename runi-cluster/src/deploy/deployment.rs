//! A deployment is the set of scenarios that one artifact declares for one environment of a
//! workspace.

use crate::auth::secrets::secret_scope;
use crate::store::keys::{EnvironmentId, HerdId};
use crate::store::table::{Key, Nested, Table};
use runi_api::v1::action::Kind;
use runi_api::v1::{Action, Executor, Plan, Resources, Run, StepLimits};
use runi_catalog::Catalog;
use runi_lang::workspace::files::{FileRole, WorkspaceScope};
use runi_lang::workspace::herd::{self, Herd};
use runi_lang::workspace::manifest::{self, Environment, SecretSource, WorkspaceManifest};
use runi_model::document::DocumentVersion;
use runi_model::graph::ScenarioGraph;
use runi_model::interval::{Interval, IntervalUnit, Period};
use runi_model::ir::{
    AlertEvent, DEFAULT_MEMORY, DatabaseSystem, Pipeline, ResourceRequest as Needed, SinkNode,
    SourceOrigin, is_bucket, scheme,
};
use runi_model::location_pattern::LocationPattern;
use runi_model::schedule::{Schedule, ScheduleTrigger};
use runi_model::zone::Zone;
use runi_sbom::{Artifact, ArtifactError};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

pub(crate) const DEPLOYMENTS: Table<EnvironmentId, Deployment> = Table::new("deployments/");
pub(crate) const RELEASES: Table<Nested<EnvironmentId, str>, ReleaseRecord> =
    Table::new("releases/");

pub(crate) fn deployment_key(workspace: &str, environment: &str) -> Key<Deployment> {
    DEPLOYMENTS.key(&EnvironmentId::new(workspace, environment))
}

pub(crate) fn release_table(workspace: &str, environment: &str) -> Table<str, ReleaseRecord> {
    RELEASES.under(&EnvironmentId::new(workspace, environment))
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Deployment {
    version: DocumentVersion<1>,
    /// The artifact's digest.
    pub artifact: String,
    /// The version of the workspace in the artifact, if it has one.
    pub artifact_version: Option<String>,
    pub workspace: String,
    pub environment: String,
    /// The directory or address for all outputs of the environment.
    pub outputs: Option<String>,
    /// The environments whose outputs it falls back to, nearest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bases: Vec<DeployedBase>,
    pub scenarios: BTreeMap<String, DeployedScenario>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct DeployedBase {
    pub environment: String,
    /// `None` if it writes the declared locations.
    pub outputs: Option<String>,
}

/// What an artifact declares.
#[derive(Debug)]
pub(crate) struct DeclaredState {
    pub deployment: Deployment,
    pub herds: BTreeMap<String, Herd>,
    pub catalog: Catalog,
    /// Why the cluster cannot run one of the scenarios, if so.
    pub obstacle: Option<String>,
}

/// A scenario of a deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeployedScenario {
    pub herd: String,
    /// A hash of the scenario, excluding its schedule and source spans.
    digest: String,
    /// The locations that it reads, after the environment's `outputs` setting is applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<String>,
    /// The locations in the environment's bases to which those inputs fall back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub base_inputs: Vec<String>,
    pub outputs: Vec<SinkOutput>,
    /// See [`Pipeline::refreshed_paths`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refreshed_paths: Vec<String>,
    /// See [`Pipeline::part_of`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<String>,
    /// Its upstream scenarios.
    pub after: BTreeSet<String>,
    /// The required secret references, and whether each is generated if missing.
    pub secrets: BTreeMap<String, bool>,
    /// The resources that the scenario requests, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Needed>,
    /// The resource requests of steps that run in their own slice.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    step_resources: BTreeMap<String, Needed>,
    /// See [`Run::uses_only_object_stores`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    uses_only_object_stores: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<IntervalUnit>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    interval_zone: Option<Zone>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lookback: Option<std::num::NonZeroU16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
    /// With `after=inputs`, the names of the sinks that it reads, by upstream scenario.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub follows: BTreeMap<String, BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stream: bool,
    /// Whether a source is incremental, even though the scenario is not a stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incremental: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhooks: Option<FailureWebhooks>,
}

impl DeployedScenario {
    /// Whether it has `@schedule(after=inputs)`.
    pub(crate) fn follows_inputs(&self) -> bool {
        let schedule = self.schedule.as_ref();
        schedule.is_some_and(|schedule| schedule.trigger == ScheduleTrigger::Inputs)
    }

    /// Whether it reads or writes a relative path.
    pub(crate) fn has_relative_paths(&self) -> bool {
        let outputs = self.outputs.iter().map(|output| &output.location);
        let mut locations = self.inputs.iter().chain(outputs);
        locations.any(|location| LocationPattern::new(location).is_relative())
    }

    /// Whether it writes to a warehouse that bills for the time that any query keeps it awake.
    pub(crate) fn has_metered_outputs(&self) -> bool {
        self.outputs.iter().any(|output| {
            scheme(&output.location)
                .and_then(DatabaseSystem::of_scheme)
                .is_some_and(DatabaseSystem::is_metered)
        })
    }

    /// The time zone of its days or months.
    pub(crate) fn zone(&self) -> Zone {
        self.interval_zone.unwrap_or_default()
    }

    /// Whether this is a continuous stream, which the cluster keeps running.
    pub(crate) fn is_service(&self) -> bool {
        self.is_stream && self.schedule.is_none()
    }

    /// Whether the two scenarios differ only in their schedules. The digest covers the interval.
    fn differs_only_in_schedule(&self, other: &Self) -> bool {
        *self
            == Self {
                interval: self.interval,
                schedule: self.schedule.clone(),
                follows: self.follows.clone(),
                ..other.clone()
            }
    }
}

/// An artifact that was applied.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReleaseRecord {
    pub artifact: String,
    /// The version of the workspace in the artifact, or empty.
    #[serde(default)]
    pub version: String,
    pub time: SystemTime,
    pub by: String,
    /// The approvers, by herd.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub approved_by: BTreeMap<String, Vec<String>>,
    /// The source commit, for a GitOps release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetched: Option<FetchedCommit>,
}

/// A commit that the cluster fetched and built itself.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FetchedCommit {
    pub url: String,
    pub commit: String,
}

impl DeployedScenario {
    /// The requirements of a job over these scenarios: all their outputs and secrets, and the
    /// resources of the largest, without executors. `None` if there are no scenarios.
    pub(crate) fn merged_for_job<'d>(
        scenarios: impl Iterator<Item = &'d Self> + Clone,
    ) -> Option<Self> {
        let largest = scenarios.clone().max_by_key(|deployed| {
            deployed
                .resources
                .unwrap_or_default()
                .memory
                .unwrap_or(DEFAULT_MEMORY)
        })?;
        let outputs = scenarios.clone().flat_map(|it| it.outputs.clone());
        let outputs = outputs.collect();
        let secrets = scenarios
            .flat_map(|deployed| deployed.secrets.clone())
            .collect();
        Some(Self {
            outputs,
            secrets,
            resources: largest.resources.map(|resources| Needed {
                executors: None,
                ..resources
            }),
            step_resources: BTreeMap::new(),
            is_stream: false,
            ..largest.clone()
        })
    }

    /// The resource requests of the step slices, then of the executors, then of the main slice.
    pub(crate) fn slices(&self) -> Vec<Needed> {
        self.step_resources
            .values()
            .copied()
            .chain(self.resources.unwrap_or_default().slices())
            .collect()
    }
}

/// The text of a workspace file, which is empty if the file does not exist.
fn file_text<'f>(files: &'f BTreeMap<String, Vec<u8>>, path: &str) -> Cow<'f, str> {
    files
        .get(path)
        .map(|bytes| String::from_utf8_lossy(bytes))
        .unwrap_or_default()
}

fn catalog_with_code(
    artifact: &Artifact,
    files: &BTreeMap<String, Vec<u8>>,
    environment: &str,
    outputs: Option<&str>,
    pipelines: &[Pipeline],
) -> Catalog {
    let mut catalog = Catalog::new(artifact.name(), environment, outputs, pipelines);
    catalog.load_code(|path| Some(file_text(files, path).into_owned()));
    catalog
}

impl DeclaredState {
    /// Only the catalog of [`Self::from_pipelines`], without the digests that take most of its time.
    pub(crate) fn catalog_of(
        artifact: &Artifact,
        environment: &str,
        pipelines: &[Pipeline],
    ) -> Result<Option<Catalog>, ArtifactError> {
        let files = artifact.files()?;
        let manifest = manifest::read(manifest::FILE, &file_text(&files, manifest::FILE)).manifest;

        Ok(manifest.environments.get(environment).map(|settings| {
            let outputs = settings.outputs.as_deref();
            catalog_with_code(artifact, &files, environment, outputs, pipelines)
        }))
    }

    /// Reads what a verified artifact declares for an environment. `None` if it has no such
    /// environment.
    pub(crate) fn from_artifact(
        artifact: &Artifact,
        environment: &str,
    ) -> Result<Option<Self>, ArtifactError> {
        let Some(pipelines) = artifact.plan(environment)? else {
            return Ok(None);
        };
        Self::from_pipelines(artifact, environment, &pipelines)
    }

    /// Like [`Self::from_artifact`], with recompiled pipelines.
    pub(crate) fn from_pipelines(
        artifact: &Artifact,
        environment: &str,
        pipelines: &[Pipeline],
    ) -> Result<Option<Self>, ArtifactError> {
        let files = artifact.files()?;
        let text = |path: &str| file_text(&files, path);
        let manifest = manifest::read(manifest::FILE, &text(manifest::FILE)).manifest;
        if !manifest.environments.contains_key(environment) {
            return Ok(None);
        }

        // An artifact also contains test data, which can have any file name.
        let scope = WorkspaceScope::of(&manifest);
        let read = files
            .keys()
            .filter(|path| scope.role(path) == Some(FileRole::Herd))
            .filter_map(|path| herd::read(path, &text(path)).herd);
        let herds = read.map(|herd| (herd.name.clone(), herd)).collect();

        let graph = ScenarioGraph::new(
            pipelines
                .iter()
                .map(|pipeline| (pipeline.inputs(), pipeline.outputs())),
        );
        let outputs = manifest.environments.get(environment);
        let outputs = outputs.and_then(|environment| environment.outputs.clone());
        let bases = deployed_bases(&manifest, environment);
        let mut followed = followed(pipelines);
        let scenarios = pipelines.iter().enumerate().map(|(index, pipeline)| {
            let writers = graph.upstream(index).iter();
            let writers: Vec<&Pipeline> = writers.filter_map(|at| pipelines.get(*at)).collect();
            let after = writers.iter().map(|writer| writer.slug.clone()).collect();
            let deployed = DeployedScenario {
                herd: pipeline.herd_in(artifact.name()),
                digest: digest(pipeline, manifest.environments.get(environment)),
                inputs: input_locations(pipeline, &writers, outputs.as_deref()),
                base_inputs: base_input_locations(pipeline, &bases),
                outputs: sink_outputs(pipeline, outputs.as_deref()),
                refreshed_paths: pipeline.refreshed_paths().map(str::to_owned).collect(),
                part_of: pipeline.part_of.clone(),
                after,
                secrets: secrets(pipeline, &manifest, environment),
                resources: pipeline.resources,
                step_resources: pipeline.step_resources.clone(),
                uses_only_object_stores: uses_only_object_stores(pipeline, &manifest, environment),
                interval: pipeline.interval,
                interval_zone: pipeline.interval_zone,
                lookback: pipeline.lookback,
                schedule: pipeline.schedule.clone(),
                follows: followed.remove(&index).unwrap_or_default(),
                is_stream: pipeline.stream.is_some(),
                is_incremental: pipeline.stream.is_none() && pipeline.has_checkpoints(),
                webhooks: FailureWebhooks::from_pipeline(pipeline),
            };
            (pipeline.slug.clone(), deployed)
        });

        let deployment = Deployment {
            version: DocumentVersion,
            artifact: artifact.digest().to_string(),
            artifact_version: artifact.version().map(str::to_owned),
            workspace: artifact.name().to_owned(),
            environment: environment.to_owned(),
            outputs: outputs.clone(),
            scenarios: scenarios.collect(),
            bases,
        };
        let catalog =
            catalog_with_code(artifact, &files, environment, outputs.as_deref(), pipelines);

        let obstacle = pipelines.iter().find_map(|pipeline| {
            let plugin = pipeline.plugins().find(|plugin| {
                matches!(plugin.program, runi_model::ir::PluginProgram::Command(_))
            })?;
            let why = "is a process plugin, which a cluster does not run; build it as a WebAssembly \
                 component";
            Some(format!(
                "`{}` uses the plugin `{}`, which {why}",
                pipeline.slug, plugin.name
            ))
        });
        Ok(Some(Self {
            deployment,
            herds,
            catalog,
            obstacle,
        }))
    }
}

impl Deployment {
    pub(crate) fn id(&self) -> EnvironmentId {
        EnvironmentId::new(&self.workspace, &self.environment)
    }

    /// The herd with this name in the deployment's environment.
    pub(crate) fn herd(&self, name: &str) -> HerdId {
        HerdId::new(name, &self.environment)
    }

    /// The herds that have scenarios.
    pub(crate) fn herds(&self) -> BTreeSet<HerdId> {
        let names = self.scenarios.values().map(|deployed| &deployed.herd);
        names.map(|name| self.herd(name)).collect()
    }

    /// The time zone of a scenario's days or months.
    pub(crate) fn zone(&self, scenario: &str) -> Zone {
        self.scenarios
            .get(scenario)
            .map(DeployedScenario::zone)
            .unwrap_or_default()
    }

    /// The instants of an interval of a scenario.
    pub(crate) fn period(&self, scenario: &str, interval: Option<Interval>) -> Option<Period> {
        interval.map(|interval| interval.period(self.zone(scenario)))
    }

    /// The scenarios that a plan runs: new, changed and drifted ones, and everything downstream.
    fn affected(&self, before: Option<&Self>, drifted: &BTreeSet<String>) -> BTreeSet<String> {
        let is_same = |name: &str, deployed: &DeployedScenario| {
            before
                .and_then(|before| before.scenarios.get(name))
                .is_some_and(|before| before.differs_only_in_schedule(deployed))
        };
        let changed = self
            .scenarios
            .iter()
            .filter(|(name, deployed)| !is_same(name, deployed) || drifted.contains(*name))
            .map(|(name, _)| name.clone())
            .collect();
        self.with_downstream(changed)
    }

    /// The continuous streams.
    pub(crate) fn services(&self) -> impl Iterator<Item = (&String, &DeployedScenario)> {
        self.scenarios
            .iter()
            .filter(|(_, deployed)| deployed.is_service())
    }

    /// These scenarios and the parts that store their materialized steps.
    pub(crate) fn with_parts(&self, mut selected: BTreeSet<String>) -> BTreeSet<String> {
        for (name, deployed) in &self.scenarios {
            let whole = deployed.part_of.as_ref();
            if whole.is_some_and(|whole| selected.contains(whole)) {
                selected.insert(name.clone());
            }
        }
        selected
    }

    /// These scenarios and everything downstream of them.
    pub(crate) fn with_downstream(&self, mut affected: BTreeSet<String>) -> BTreeSet<String> {
        loop {
            let reads = |deployed: &DeployedScenario| {
                deployed
                    .after
                    .iter()
                    .any(|writer| affected.contains(writer))
            };
            let more: Vec<String> = self
                .scenarios
                .iter()
                .filter(|(name, deployed)| !affected.contains(*name) && reads(deployed))
                .map(|(name, _)| name.clone())
                .collect();
            if more.is_empty() {
                return affected;
            }
            affected.extend(more);
        }
    }

    /// An error message if a scenario refers to another herd's secret.
    pub(crate) fn foreign_secret(&self) -> Option<String> {
        self.scenarios.iter().find_map(|(name, deployed)| {
            let references = deployed.secrets.keys();
            let foreign = references.filter(|reference| {
                secret_scope(reference, &deployed.herd)
                    .is_none_or(|(herd, _)| herd != deployed.herd)
            });
            let reference = foreign.into_iter().next()?;
            Some(format!(
                "`{name}` is in the herd `{}`, but `{reference}` belongs to another herd",
                deployed.herd
            ))
        })
    }

    /// An error message if a new stream shares an output with a removed one. The run itself may not
    /// detect this, because it does not know which scenarios were removed.
    pub(crate) fn renamed_stream(&self, before: &Self) -> Option<String> {
        let removed_streams = before
            .scenarios
            .iter()
            .filter(|(name, old)| old.is_stream && !self.scenarios.contains_key(*name));
        let locations: BTreeSet<&String> = removed_streams
            .flat_map(|(_, old)| &old.outputs)
            .map(|output| &output.location)
            .collect();
        let mut new = self
            .scenarios
            .iter()
            .filter(|(name, new)| new.is_stream && !before.scenarios.contains_key(*name));
        let (name, _) = new.find(|(_, new)| {
            new.outputs
                .iter()
                .any(|output| locations.contains(&output.location))
        })?;
        Some(format!(
            "the new stream `{name}` would start from its oldest records, and append them to the \
             output of a removed stream; restore the old title or, if the rows differ, first \
             remove the old stream with a separate `runi apply --remove`"
        ))
    }

    /// Diffs this deployment against the current one, which has the given revision.
    pub(crate) fn plan(
        &self,
        before: Option<&Self>,
        revision: u64,
        drifted: &BTreeSet<String>,
    ) -> Plan {
        let affected = self.affected(before, drifted);
        let previous = |name: &str| before.and_then(|before| before.scenarios.get(name));
        let action = |kind: Kind, scenario: &str, herd: &str| Action {
            kind: kind.into(),
            scenario: scenario.to_owned(),
            herd: herd.to_owned(),
        };

        let mut actions: Vec<Action> = self
            .scenarios
            .iter()
            .filter_map(|(name, deployed)| {
                let kind = match previous(name) {
                    None => Kind::Add,
                    Some(before) if !affected.contains(name) => {
                        (before != deployed).then_some(Kind::Reschedule)?
                    }
                    Some(before) if before != deployed => Kind::Change,
                    Some(_) if drifted.contains(name) => Kind::Heal,
                    Some(_) => Kind::Run,
                };
                Some(action(kind, name, &deployed.herd))
            })
            .collect();

        let unchanged = u32::try_from(self.scenarios.len() - actions.len()).unwrap_or(u32::MAX);
        let removed = before
            .iter()
            .flat_map(|before| &before.scenarios)
            .filter(|(name, _)| !self.scenarios.contains_key(*name));
        actions.extend(removed.map(|(name, deployed)| action(Kind::Remove, name, &deployed.herd)));

        Plan {
            artifact: self.artifact.clone(),
            workspace: self.workspace.clone(),
            environment: self.environment.clone(),
            revision,
            actions,
            unchanged,
            ..Plan::default()
        }
    }
}

/// Computes [`DeployedScenario::follows`] for each pipeline with `after=inputs`, by index. It is
/// tracked per sink, so that writing only a quarantine does not trigger a table's readers.
fn followed(pipelines: &[Pipeline]) -> BTreeMap<usize, BTreeMap<String, BTreeSet<String>>> {
    let sinks: Vec<_> = pipelines
        .iter()
        .flat_map(|pipeline| {
            pipeline
                .sinks
                .iter()
                .map(move |sink| (&pipeline.slug, sink))
        })
        .collect();

    let follows = |pipeline: &Pipeline| {
        pipeline
            .schedule
            .as_ref()
            .is_some_and(|schedule| schedule.trigger == ScheduleTrigger::Inputs)
    };
    let readers = pipelines.iter().map(|pipeline| {
        (
            pipeline.inputs().filter(|_| follows(pipeline)).collect(),
            Vec::new(),
        )
    });
    let writers = sinks.iter().map(|(_, sink)| {
        (
            Vec::new(),
            [sink.location.path.clone()]
                .into_iter()
                .chain(sink.location.partition_files(&sink.partition))
                .collect(),
        )
    });
    let graph = ScenarioGraph::new(readers.chain(writers));

    let mut followed: BTreeMap<usize, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for index in 0..pipelines.len() {
        for (writer, sink) in graph
            .upstream(index)
            .iter()
            .filter_map(|node| sinks.get(node.checked_sub(pipelines.len())?))
        {
            followed
                .entry(index)
                .or_default()
                .entry((*writer).clone())
                .or_default()
                .insert(sink.name.clone());
        }
    }
    followed
}

/// Sets the resource limits of a run, its steps and its executors.
pub(crate) fn set_limits(run: &mut Run, deployed: &DeployedScenario, herd: Option<&Herd>) {
    let quotas = herd.map(|herd| herd.quotas.clone()).unwrap_or_default();
    let slices = deployed.slices();

    // The compiler has checked the quotas, but another environment may have lowered them since.
    let equal =
        |quota: Option<u64>| vec![quota.unwrap_or(u64::MAX) / slices.len() as u64; slices.len()];
    let cpu =
        Needed::divide_cpu(&slices, quotas.cpu_milli).unwrap_or_else(|| equal(quotas.cpu_milli));
    let memory = Needed::divide_memory(&slices, quotas.memory_bytes)
        .unwrap_or_else(|| equal(quotas.memory_bytes));
    let io = quotas
        .io_bytes
        .unwrap_or_default()
        .div_ceil(slices.len() as u64);

    let mut parts = cpu
        .into_iter()
        .zip(memory)
        .map(|(cpu_milli, memory)| Resources {
            cpu_milli,
            memory,
            io,
        });
    run.steps = deployed
        .step_resources
        .keys()
        .zip(&mut parts)
        .map(|(step, limits)| StepLimits {
            step: step.clone(),
            limits: Some(limits),
        })
        .collect();

    let executors = deployed.resources.and_then(|resources| resources.executors);
    run.executors = parts
        .by_ref()
        .take(executors.unwrap_or_default())
        .map(|limits| Executor {
            limits: Some(limits),
            ..Executor::default()
        })
        .collect();
    run.uses_only_object_stores = deployed.uses_only_object_stores;

    run.limits = parts
        .chain(run.steps.iter().filter_map(|step| step.limits))
        .reduce(|sum, more| Resources {
            cpu_milli: sum.cpu_milli.saturating_add(more.cpu_milli),
            memory: sum.memory.saturating_add(more.memory),
            io: sum.io.saturating_add(more.io),
        });
}

/// Hashes everything that a run depends on: the pipeline, and the connections, stores and output
/// location of its environment.
fn digest(pipeline: &Pipeline, environment: Option<&Environment>) -> String {
    // Writing these values to memory cannot fail.
    let mut value = serde_json::to_value(Pipeline {
        schedule: None,
        ..pipeline.clone()
    })
    .unwrap_or_default();
    remove_origins(&mut value);
    let locations = environment.map(|environment| {
        (
            &environment.outputs,
            &environment.connections,
            &environment.stores,
        )
    });
    let locations = serde_json::to_string(&locations).unwrap_or_default();
    blake3::hash(format!("{value}{locations}").as_bytes())
        .to_hex()
        .to_string()
}

fn remove_origins(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            // A plugin can have an option of the same name.
            fields.retain(|name, value| {
                name != "origin" || SourceOrigin::deserialize(&*value).is_err()
            });
            fields.values_mut().for_each(remove_origins);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_origins),
        _ => {}
    }
}

/// The secrets that a scenario needs: its keys, and the credentials of its databases and object
/// stores.
fn secrets(
    pipeline: &Pipeline,
    manifest: &WorkspaceManifest,
    environment: &str,
) -> BTreeMap<String, bool> {
    let Some(environment) = manifest.environments.get(environment) else {
        return BTreeMap::new();
    };

    let keys = pipeline.secrets().map(|reference| {
        (
            reference.clone(),
            environment.secret(reference) == Some(SecretSource::Generate),
        )
    });

    let passwords = pipeline
        .locations()
        .filter_map(|location| environment.connections.get(location.format.connection()?));
    let passwords = passwords.flat_map(|connection| connection.secrets());
    let of_plugins = pipeline
        .locations()
        .filter_map(|location| location.plugin_connector())
        .flat_map(|connector| connector.secrets.values());

    let of_apis = pipeline
        .locations()
        .flat_map(|location| &location.shape.http)
        .flat_map(|request| request.secrets());

    let has_bucket = pipeline
        .locations()
        .map(|location| &location.path)
        .chain(&environment.outputs)
        .chain(staging(pipeline, environment))
        .any(|path| is_bucket(path));
    let store_secrets = environment.store_secrets().filter(|_| has_bucket);

    // Passwords are never generated.
    keys.chain(
        passwords
            .chain(store_secrets)
            .chain(of_plugins)
            .map(String::as_str)
            .chain(of_apis)
            .map(|reference| (reference.to_owned(), false)),
    )
    .collect()
}

/// The object store URL of a scenario's staging area, if it has executors and the environment sets one.
fn staging<'e>(pipeline: &Pipeline, environment: &'e Environment) -> Option<&'e String> {
    pipeline.resources?.executors?;
    environment.staging.as_ref()
}

/// Whether the executors of a scenario need no local files.
fn uses_only_object_stores(
    pipeline: &Pipeline,
    manifest: &WorkspaceManifest,
    environment: &str,
) -> bool {
    let Some(environment) = manifest.environments.get(environment) else {
        return false;
    };

    staging(pipeline, environment).is_some()
        && environment.outputs.as_deref().is_none_or(is_bucket)
        && pipeline
            .locations()
            .all(|location| location.scheme().is_some())
}

/// The webhooks to notify when a scenario fails.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailureWebhooks {
    /// The scenario's title.
    pub scenario: String,
    pub addresses: Vec<String>,
}

impl FailureWebhooks {
    /// Ignores file targets, which only agents can reach.
    pub(crate) fn from_pipeline(pipeline: &Pipeline) -> Option<Self> {
        let targets = pipeline
            .alerts
            .iter()
            .filter(|alert| matches!(alert.on, AlertEvent::Failure | AlertEvent::Any));
        let addresses: Vec<String> = targets
            .filter(|alert| alert.is_webhook())
            .map(|alert| alert.target.clone())
            .collect();
        (!addresses.is_empty()).then(|| Self {
            scenario: pipeline.scenario.clone(),
            addresses,
        })
    }
}

/// A sink of a scenario.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SinkOutput {
    pub sink: String,
    /// After the environment's `outputs` setting is applied.
    pub location: String,
    /// The location that the scenario names.
    #[serde(default)]
    pub declared: String,
    contract: String,
    version: String,
}

fn deployed_bases(manifest: &WorkspaceManifest, environment: &str) -> Vec<DeployedBase> {
    let own = manifest.environments.get(environment).into_iter();
    let bases = own.flat_map(|own| manifest.fallback_bases(own));
    let deployed = bases.map(|base| DeployedBase {
        environment: base.name.clone(),
        outputs: base.outputs.clone(),
    });
    deployed.collect()
}

/// With `outputs`, a source reads the environment's own copy of what its `writers` write.
fn input_locations(
    pipeline: &Pipeline,
    writers: &[&Pipeline],
    outputs: Option<&str>,
) -> Vec<String> {
    let written = writers.iter().flat_map(|writer| writer.outputs());
    let written: Vec<_> = written.map(|path| LocationPattern::new(&path)).collect();

    let sources = pipeline.sources().filter(|(_, source)| !source.previous);
    let located = sources.map(|(_, source)| {
        let read = LocationPattern::new(&source.location.path);
        let outputs = outputs.filter(|_| written.iter().any(|it| it.overlaps(&read)));
        source.location.redirected(&pipeline.environment, outputs)
    });
    located.collect()
}

fn base_input_locations(pipeline: &Pipeline, bases: &[DeployedBase]) -> Vec<String> {
    let mut locations = Vec::new();
    for (node, source) in pipeline.sources() {
        if !source.previous && pipeline.sinks_read_by(node.id).next().is_some() {
            locations.extend(bases.iter().map(|base| {
                let outputs = base.outputs.as_deref();
                source.location.redirected(&base.environment, outputs)
            }));
        }
    }
    locations
}

fn sink_outputs(pipeline: &Pipeline, outputs: Option<&str>) -> Vec<SinkOutput> {
    let output = |sink: &SinkNode| {
        let contract = sink.contract.as_ref().map(|binding| &binding.contract);
        SinkOutput {
            sink: sink.name.clone(),
            location: sink.location.redirected(&pipeline.environment, outputs),
            declared: sink.location.path.clone(),
            contract: contract
                .map(|contract| contract.name.clone())
                .unwrap_or_default(),
            version: contract
                .and_then(|contract| contract.version.as_ref())
                .map(ToString::to_string)
                .unwrap_or_default(),
        }
    };
    pipeline.sinks.iter().map(output).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(scenarios: &[(&str, &str, &[&str])]) -> Deployment {
        let deployed = |(name, digest, after): &(&str, &str, &[&str])| {
            let after = after.iter().map(|name| (*name).to_owned()).collect();
            (
                (*name).to_owned(),
                DeployedScenario {
                    herd: "shop".to_owned(),
                    digest: (*digest).to_owned(),
                    after,
                    ..DeployedScenario::default()
                },
            )
        };
        Deployment {
            version: DocumentVersion,
            artifact: "sha256:0".to_owned(),
            artifact_version: None,
            workspace: "shop".to_owned(),
            environment: "dev".to_owned(),
            outputs: None,
            bases: Vec::new(),
            scenarios: scenarios.iter().map(deployed).collect(),
        }
    }

    #[test]
    fn only_a_warehouse_is_metered() {
        for (location, is_metered) in [
            ("snowflake://acme-main/SHOP/PUBLIC.ORDERS", true),
            ("postgres://localhost/shop/public.orders", false),
            ("s3://lake/snowflake", false),
            ("snowflake", false),
        ] {
            let output = SinkOutput {
                sink: "orders".to_owned(),
                location: location.to_owned(),
                declared: location.to_owned(),
                contract: String::new(),
                version: String::new(),
            };
            let scenario = DeployedScenario {
                outputs: vec![output],
                ..DeployedScenario::default()
            };
            assert_eq!(scenario.has_metered_outputs(), is_metered, "{location}");
        }
    }

    #[test]
    fn only_an_object_store_can_replace_the_data_directory_for_staging() {
        let pipeline = Pipeline {
            resources: Some(Needed {
                executors: Some(2),
                ..Needed::default()
            }),
            ..Pipeline::new("a", runi_model::ir::SourceOrigin::default(), "prod")
        };

        for (settings, expected) in [
            ("", false),
            ("staging = \"staging\"", false),
            ("staging = \"s3://lake/staging\"", true),
            ("staging = \"s3://lake/staging\"\noutputs = \"out\"", false),
        ] {
            let text = format!("[env.prod]\n{settings}\n");
            let manifest = manifest::read(manifest::FILE, &text).manifest;
            let found = uses_only_object_stores(&pipeline, &manifest, "prod");
            assert_eq!(found, expected, "{settings}");
        }
    }

    #[test]
    fn executors_get_the_limits_of_their_scenario_and_share_its_quota() {
        let deployed = DeployedScenario {
            resources: Some(Needed {
                memory: Some(1 << 30),
                executors: Some(2),
                ..Needed::default()
            }),
            ..DeployedScenario::default()
        };
        let mut herd = Herd::default();
        herd.quotas.cpu_milli = Some(1500);

        let mut run = Run::default();
        set_limits(&mut run, &deployed, Some(&herd));
        let each = Some(Resources {
            cpu_milli: 500,
            memory: 1 << 30,
            io: 0,
        });
        let executors: Vec<_> = run.executors.iter().map(|it| it.limits).collect();
        assert_eq!((run.limits, executors), (each, vec![each; 2]));

        let job = DeployedScenario::merged_for_job([&deployed].into_iter()).unwrap();
        set_limits(&mut run, &job, Some(&herd));
        assert!(run.executors.is_empty());
    }

    #[test]
    fn a_plan_names_what_is_new_changed_removed_and_read() {
        let before = deployment(&[
            ("clean", "1", &[]),
            ("gone", "1", &[]),
            ("same", "1", &[]),
            ("sum", "1", &["clean"]),
            ("top", "1", &["sum"]),
        ]);
        let after = deployment(&[
            ("clean", "2", &[]),
            ("new", "1", &[]),
            ("same", "1", &[]),
            ("sum", "1", &["clean"]),
            ("top", "1", &["sum"]),
        ]);

        let plan = after.plan(Some(&before), 7, &BTreeSet::new());
        let actions: Vec<(Kind, &str)> = plan
            .actions
            .iter()
            .map(|action| (action.kind(), action.scenario.as_str()))
            .collect();
        assert_eq!(
            actions,
            [
                (Kind::Change, "clean"),
                (Kind::Add, "new"),
                (Kind::Run, "sum"),
                (Kind::Run, "top"),
                (Kind::Remove, "gone")
            ]
        );
        assert_eq!((plan.revision, plan.unchanged), (7, 1));
        assert_eq!(after.plan(Some(&after), 8, &BTreeSet::new()).actions, []);

        let healed = after.plan(Some(&after), 8, &BTreeSet::from(["sum".to_owned()]));
        assert_eq!(
            healed.actions.iter().map(Action::kind).collect::<Vec<_>>(),
            [Kind::Heal, Kind::Run]
        );
    }
}
