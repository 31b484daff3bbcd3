//! The rules that a deployment must follow among the datasets of others: one writer, reads only with a
//! grant, and no cycle of triggers.

use super::datasets::{Dataset, DatasetIndex};
use super::deployment::Deployment;
use super::herds::HerdUpdate;
use crate::store::keys::{HerdId, ScenarioId};
use runi_model::graph::ScenarioGraph;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a deployment is rejected.
#[derive(Debug)]
pub(crate) struct OwnershipConflict {
    /// The herd of the rejected scenario.
    pub herd: HerdId,
    /// The herd whose data it would use.
    pub other: HerdId,
    pub reason: String,
}

/// The datasets before and after a deployment.
pub(crate) struct DatasetChange {
    pub before: Arc<DatasetIndex>,
    pub after: DatasetIndex,
    pub desired: Arc<Deployment>,
}

impl DatasetChange {
    pub(crate) fn new(
        before: Arc<DatasetIndex>,
        desired: &Deployment,
        herds: &[HerdUpdate],
    ) -> Self {
        let desired = Arc::new(desired.clone());
        let mut sources = before.sources.clone();
        sources
            .deployments
            .insert(desired.id(), Arc::clone(&desired));
        let herds = herds.iter().map(|it| (it.id.clone(), it.after.clone()));
        sources.herds.extend(herds);

        Self {
            before,
            after: DatasetIndex::new(sources),
            desired,
        }
    }

    /// The first rule that the deployment breaks. Only an administrator may claim what others already
    /// read, or a path that no known agent offers.
    pub(crate) fn conflict(&self, is_admin: bool) -> Option<OwnershipConflict> {
        let claim = || {
            self.claim_on_inputs()
                .or_else(|| self.claim_on_foreign_path())
        };
        self.write_to_state()
            .or_else(|| self.second_writer())
            .or_else(|| self.read_without_grant())
            .or_else(|| self.trigger_cycle())
            .or_else(|| (!is_admin).then(claim)?)
    }

    /// Whether the deployment adds this dataset.
    fn is_new(&self, dataset: &Dataset) -> bool {
        let owned = self.before.owned_by(&dataset.owner);
        dataset.deployment.id() == self.desired.id()
            && !owned.iter().any(|it| it.location == dataset.location)
    }

    /// A herd cannot write outside of its directories, but would still own the location.
    fn claim_on_foreign_path(&self) -> Option<OwnershipConflict> {
        let herds = self.desired.herds();
        let mut datasets = herds.iter().flat_map(|herd| self.after.owned_by(herd));
        let dataset = datasets.find(|it| self.after.is_unwritable(it) && self.is_new(it))?;

        Some(OwnershipConflict {
            reason: format!(
                "`{}` cannot write `{}`, which is outside the data directories of its herd",
                dataset.scenario, dataset.location
            ),
            herd: dataset.owner.clone(),
            other: dataset.owner.clone(),
        })
    }

    /// The state of a dataset lies beside it, and so outside of its location.
    fn write_to_state(&self) -> Option<OwnershipConflict> {
        let herds = self.desired.herds();
        let mut datasets = herds.iter().flat_map(|herd| self.after.owned_by(herd));
        let dataset = datasets.find(|it| it.location.is_reserved())?;

        Some(OwnershipConflict {
            reason: format!(
                "`{}` cannot write `{}`, because that directory holds the state of datasets",
                dataset.scenario, dataset.location
            ),
            herd: dataset.owner.clone(),
            other: dataset.owner.clone(),
        })
    }

    fn second_writer(&self) -> Option<OwnershipConflict> {
        let herds = self.desired.herds();
        let mut datasets = herds.iter().flat_map(|herd| self.after.owned_by(herd));

        datasets.find_map(|dataset| {
            let (herd, location) = (&dataset.owner, &dataset.resolved);
            let overlapping = self.after.overlapping(location).into_iter();
            let writer = overlapping.map(|it| &it.owner).find(|owner| *owner != herd);
            let other = writer.or_else(|| self.after.owner_of_directory(herd, location))?;

            let next = if other.name() == herd.name() {
                format!(
                    "give this environment its own location with `outputs` in `[env.{}]`",
                    self.desired.environment
                )
            } else {
                "write to another location".to_owned()
            };
            Some(OwnershipConflict {
                reason: format!(
                    "`{}` cannot write `{}`, which belongs to the herd {other}; {next}",
                    dataset.scenario, dataset.location
                ),
                herd: herd.clone(),
                other: other.clone(),
            })
        })
    }

    fn read_without_grant(&self) -> Option<OwnershipConflict> {
        for (name, deployed) in &self.desired.scenarios {
            let herd = self.desired.herd(&deployed.herd);
            for input in deployed.inputs.iter().chain(&deployed.base_inputs) {
                let location = self.after.resolve(&herd, input);
                let read = self.after.overlapping(&location);

                if let Some(dataset) = read.iter().find(|it| !self.after.may_read(&herd, it)) {
                    let reason = format!(
                        "`{name}` cannot read `{input}`, which belongs to the herd {}; {}",
                        dataset.owner,
                        how_to_grant(&herd, dataset)
                    );
                    let other = dataset.owner.clone();
                    return Some(OwnershipConflict {
                        herd,
                        other,
                        reason,
                    });
                }

                let is_dataset = read.iter().any(|it| it.resolved.contains(&location));
                if let Some(other) = self
                    .after
                    .owner_of_directory(&herd, &location)
                    .filter(|_| !is_dataset)
                {
                    let reason = format!(
                        "`{name}` cannot read `{input}`, which is in the data directory of the herd \
                         `{}`; name one of its datasets instead",
                        other.name()
                    );
                    let other = other.clone();
                    return Some(OwnershipConflict {
                        herd,
                        other,
                        reason,
                    });
                }
            }
        }
        None
    }

    /// A new dataset at a location that another deployment reads, whose input it would replace.
    fn claim_on_inputs(&self) -> Option<OwnershipConflict> {
        let others = self.after.sources.deployments.values();
        for deployment in others.filter(|deployment| deployment.id() != self.desired.id()) {
            for deployed in deployment.scenarios.values() {
                let other = deployment.herd(&deployed.herd);
                // No other herd can have inputs of its own in a private directory.
                let is_private = |it: &Dataset| {
                    self.after
                        .owner_of_directory(&other, &it.resolved)
                        .is_some()
                };
                let claimed = self
                    .after
                    .read_by(&other, deployed)
                    .find(|it| self.is_new(it) && !is_private(it));

                if let Some(dataset) = claimed {
                    let reason = format!(
                        "`{}` cannot write `{}`, which the herd {other} already reads; only an \
                         administrator can apply this",
                        dataset.scenario, dataset.location
                    );
                    let herd = dataset.owner.clone();
                    return Some(OwnershipConflict {
                        herd,
                        other,
                        reason,
                    });
                }
            }
        }
        None
    }

    /// Scenarios with `after=inputs` that would trigger each other forever. The compiler finds only
    /// the cycles within a workspace.
    fn trigger_cycle(&self) -> Option<OwnershipConflict> {
        let id = |deployment: &Deployment, name: &str| {
            ScenarioId::new(&deployment.workspace, &deployment.environment, name)
        };

        let mut followers = BTreeMap::new();
        for deployment in self.after.sources.deployments.values() {
            let scenarios = deployment.scenarios.iter();
            for (name, deployed) in scenarios.filter(|(_, it)| it.follows_inputs()) {
                followers.insert(id(deployment, name), (deployment, name, deployed));
            }
        }

        let ids: Vec<&ScenarioId> = followers.keys().collect();
        let upstream = followers.values().map(|(deployment, _, deployed)| {
            let herd = deployment.herd(&deployed.herd);
            let read = self.after.read_by(&herd, deployed);
            let writers = read.filter(|it| {
                it.deployment.id() != deployment.id() && self.after.may_follow(&herd, it)
            });
            let own = deployed.follows.keys().map(|name| id(deployment, name));
            own.chain(writers.map(|it| id(&it.deployment, &it.scenario)))
                .filter_map(|writer| ids.binary_search(&&writer).ok())
                .collect()
        });

        let cycles = ScenarioGraph::from_upstream(upstream.collect()).cycles();
        cycles.iter().find_map(|cycle| {
            let members = cycle.iter().filter_map(|at| followers.get(*ids.get(*at)?));
            let (own, others): (Vec<_>, Vec<_>) =
                members.partition(|(deployment, ..)| deployment.id() == self.desired.id());
            let ((_, name, deployed), (deployment, _, foreign)) = (own.first()?, others.first()?);

            let other = deployment.herd(&foreign.herd);
            Some(OwnershipConflict {
                reason: format!(
                    "`{name}` and a scenario of the herd {other} would trigger each other forever; \
                     give one of them a cron schedule"
                ),
                herd: self.desired.herd(&deployed.herd),
                other,
            })
        })
    }

    /// Warns about each read grant that covers no dataset, such as one with a typo.
    pub(crate) fn unused_grants(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for id in self.desired.herds() {
            let herd = self.after.sources.herds.get(&id);
            let declared = herd.and_then(|it| it.declared.as_ref());
            let datasets = self.after.owned_by(&id);

            for grant in declared.iter().flat_map(|herd| &herd.readers) {
                if !datasets.iter().any(|it| it.is_covered_by(&grant.location)) {
                    warnings.push(format!(
                        "the herd {id} grants `{}` to `{}`, but writes no dataset there",
                        grant.location, grant.herd
                    ));
                }
            }
        }
        warnings
    }

    /// Warns about each scenario with `after=inputs` that nothing would trigger. Its upstream workspace
    /// may be deployed later.
    pub(crate) fn idle_followers(&self) -> Vec<String> {
        let id = self.desired.id();
        let is_subscribed = |name: &String| {
            let mut subscriptions = self.after.subscriptions.iter();
            subscriptions.any(|it| it.deployment == id && it.scenario == *name)
        };

        let scenarios = self.desired.scenarios.iter();
        scenarios
            .filter(|(name, it)| {
                it.follows_inputs() && it.follows.is_empty() && !is_subscribed(name)
            })
            .map(|(name, _)| {
                format!(
                    "`{name}` has `@schedule(after=inputs)`, but no scenario in the cluster writes \
                     what it reads; for files from other tools, use a cron schedule"
                )
            })
            .collect()
    }
}

fn how_to_grant(reader: &HerdId, dataset: &Dataset) -> String {
    let key = if reader.environment() == dataset.owner.environment() {
        reader.name().to_owned()
    } else {
        format!("\"{}@{}\"", reader.name(), reader.environment())
    };
    format!(
        "the herd `{}` can allow it with `{key} = [\"{}\"]` in `[readers]`, and, if that \
         grant was revoked before, with `runi cluster auth restore`",
        dataset.owner.name(),
        dataset.declared
    )
}
