//! The datasets of all deployments, with their owners.
//!
//! A dataset is the location of a sink. The herd that writes it owns it, within one environment. All
//! of this is derived from the deployments, so nothing has to be kept in sync.

use super::deployment::{DEPLOYMENTS, DeployedScenario, Deployment};
use super::storage::{DirectoryOffer, HerdStorage, PinnedDirectory, STORAGE};
use crate::auth::herds::{DeployedHerd, deployed_herds};
use crate::store::keys::{EnvironmentId, HerdId};
use crate::store::{Barn, BarnError};
use runi_api::v1::ForeignDataset;
use runi_model::data_directory::{DataDirectory, HerdDirectory, available_to, working_directory};
use runi_model::location_pattern::LocationPattern;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Dataset {
    pub owner: HerdId,
    pub deployment: Arc<Deployment>,
    pub scenario: String,
    pub sink: String,
    /// As the scenario names it.
    pub declared: LocationPattern,
    /// After the environment's `outputs` setting is applied. It may be relative.
    pub location: LocationPattern,
    /// Absolute, unless no agent has a directory for the owner.
    pub resolved: LocationPattern,
}

impl Dataset {
    /// Whether a location in `[readers]` includes it.
    pub(crate) fn is_covered_by(&self, granted: &str) -> bool {
        let pattern = LocationPattern::new(granted);
        granted == "*" || self.declared.starts_with(&pattern) || self.location.starts_with(&pattern)
    }
}

/// A scenario with `after=inputs` that reads a dataset of another deployment.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub deployment: EnvironmentId,
    pub scenario: String,
    pub dataset: Arc<Dataset>,
}

/// What a [`DatasetIndex`] is derived from.
#[derive(Debug, Clone, Default)]
pub(crate) struct DatasetSources {
    pub deployments: BTreeMap<EnvironmentId, Arc<Deployment>>,
    pub herds: BTreeMap<HerdId, DeployedHerd>,
    /// With their revisions.
    pub storage: BTreeMap<HerdId, (HerdStorage, u64)>,
    /// The data directories of the connected agents.
    pub offers: Vec<DirectoryOffer>,
}

impl DatasetSources {
    pub(crate) fn load(barn: &Barn, offers: Vec<DirectoryOffer>) -> Result<Self, BarnError> {
        let mut storage = BTreeMap::new();
        for row in STORAGE.rows(barn)? {
            let pinned = row.decode()?;
            storage.insert(pinned.herd.clone(), (pinned, row.revision));
        }

        let deployments = DEPLOYMENTS.values(barn)?.into_iter();
        Ok(Self {
            deployments: deployments.map(|it| (it.id(), Arc::new(it))).collect(),
            herds: deployed_herds(barn)?,
            storage,
            offers,
        })
    }

    /// The directory against which a herd's relative paths resolve: the one that it has pinned, at its
    /// current path, or else the one that it would get.
    pub(crate) fn working_directory(&self, herd: &HerdId) -> Option<HerdDirectory> {
        let pinned = self
            .storage
            .get(herd)
            .map(|(storage, _)| &storage.directories);
        if let Some(pinned) = pinned.into_iter().flatten().find(|it| it.is_working) {
            let current = self
                .offers
                .iter()
                .find_map(|offer| pinned.find_among(offer.to_herd(herd.name())));
            return current.or_else(|| Some(pinned.directory.clone()));
        }

        self.known_offers(herd.name())
            .find_map(|offer| working_directory(herd.name(), offer))
    }

    /// Whether agents are connected, but all of their directories are reserved for other herds.
    pub(crate) fn offers_only_to_others(&self, herd: &HerdId) -> bool {
        let mut offered = self.offers.iter().map(|offer| offer.to_herd(herd.name()));
        !self.offers.is_empty() && offered.all(<[_]>::is_empty)
    }

    /// The directories of the connected agents, and then those of earlier ones.
    fn known_offers(&self, herd: &str) -> impl Iterator<Item = &[DataDirectory]> {
        let connected = self.offers.iter().map(move |offer| offer.to_herd(herd));
        let remembered = self.storage.values().map(|(it, _)| it.offered.as_slice());
        connected.chain(remembered)
    }
}

/// Answers who owns a location, and who may read it.
#[derive(Debug, Default)]
pub(crate) struct DatasetIndex {
    pub sources: DatasetSources,
    pub subscriptions: Vec<Subscription>,
    working_directories: BTreeMap<HerdId, HerdDirectory>,
    /// By the literal prefix of their resolved locations.
    by_prefix: BTreeMap<LocationPattern, Vec<Arc<Dataset>>>,
    by_owner: BTreeMap<HerdId, Vec<Arc<Dataset>>>,
    /// What each herd reads, besides whole datasets.
    external_inputs: BTreeMap<HerdId, BTreeSet<LocationPattern>>,
}

impl DatasetIndex {
    pub(crate) fn new(sources: DatasetSources) -> Self {
        let deployments: Vec<Arc<Deployment>> = sources.deployments.values().cloned().collect();
        let herds = deployments.iter().flat_map(|deployment| deployment.herds());
        let mut index = Self {
            working_directories: herds
                .filter_map(|herd| Some((herd.clone(), sources.working_directory(&herd)?)))
                .collect(),
            sources,
            ..Self::default()
        };

        for deployment in &deployments {
            index.add_datasets(deployment);
        }
        for deployment in &deployments {
            index.add_external_inputs(deployment);
            index.add_subscriptions(deployment);
        }
        index
    }

    fn add_datasets(&mut self, deployment: &Arc<Deployment>) {
        for (name, deployed) in &deployment.scenarios {
            let owner = deployment.herd(&deployed.herd);
            for output in &deployed.outputs {
                let dataset = Arc::new(Dataset {
                    owner: owner.clone(),
                    deployment: Arc::clone(deployment),
                    scenario: name.clone(),
                    sink: output.sink.clone(),
                    declared: LocationPattern::new(&output.declared),
                    location: LocationPattern::new(&output.location),
                    resolved: self.resolve(&owner, &output.location),
                });

                let siblings = self.by_prefix.entry(dataset.resolved.literal_prefix());
                siblings.or_default().push(Arc::clone(&dataset));
                self.by_owner
                    .entry(owner.clone())
                    .or_default()
                    .push(dataset);
            }
        }
    }

    fn add_external_inputs(&mut self, deployment: &Deployment) {
        for deployed in deployment.scenarios.values() {
            let herd = deployment.herd(&deployed.herd);
            let is_external = |input: &&String| {
                let location = self.resolve(&herd, input);
                !self
                    .overlapping(&location)
                    .iter()
                    .any(|it| it.resolved.contains(&location))
            };

            let external = deployed.inputs.iter().filter(is_external);
            let external: Vec<_> = external.map(|input| LocationPattern::new(input)).collect();
            self.external_inputs
                .entry(herd)
                .or_default()
                .extend(external);
        }
    }

    fn add_subscriptions(&mut self, deployment: &Deployment) {
        let id = deployment.id();
        for (name, deployed) in &deployment.scenarios {
            if !deployed.follows_inputs() {
                continue;
            }

            let reader = deployment.herd(&deployed.herd);
            let read = self.read_by(&reader, deployed);
            let foreign =
                read.filter(|it| it.deployment.id() != id && self.may_follow(&reader, it));
            let subscription = |dataset: &Arc<Dataset>| Subscription {
                deployment: id.clone(),
                scenario: name.clone(),
                dataset: Arc::clone(dataset),
            };

            let found: Vec<Subscription> = foreign.map(subscription).collect();
            self.subscriptions.extend(found);
        }
    }

    /// A location that a herd uses, as other herds would have to name it.
    pub(crate) fn resolve(&self, herd: &HerdId, location: &str) -> LocationPattern {
        let location = LocationPattern::new(location);
        match self.working_directories.get(herd) {
            Some(directory) => location.resolve(&directory.path.to_string_lossy()),
            None => location,
        }
    }

    pub(crate) fn owned_by(&self, herd: &HerdId) -> &[Arc<Dataset>] {
        self.by_owner
            .get(herd)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    /// The datasets that may share a file with a resolved location.
    pub(crate) fn overlapping(&self, location: &LocationPattern) -> Vec<&Arc<Dataset>> {
        let prefix = location.literal_prefix();
        let above = std::iter::successors(prefix.parent(), LocationPattern::parent)
            .filter_map(|parent| self.by_prefix.get(&parent));
        let below = self
            .by_prefix
            .range(&prefix..)
            .take_while(|(key, _)| key.starts_with(&prefix))
            .map(|(_, datasets)| datasets);

        let candidates = above.chain(below).flatten();
        candidates
            .filter(|it| it.resolved.overlaps(location))
            .collect()
    }

    /// The datasets that a scenario of `reader` reads, whether or not it may.
    pub(crate) fn read_by(
        &self,
        reader: &HerdId,
        scenario: &DeployedScenario,
    ) -> impl Iterator<Item = &Arc<Dataset>> {
        let inputs = scenario.inputs.iter().chain(&scenario.base_inputs);
        inputs.flat_map(move |input| self.overlapping(&self.resolve(reader, input)))
    }

    /// Another herd in whose private data directory a resolved location is.
    pub(crate) fn owner_of_directory(
        &self,
        herd: &HerdId,
        location: &LocationPattern,
    ) -> Option<&HerdId> {
        let is_inside = |directory: &HerdDirectory| {
            directory.is_private
                && location.starts_with(&LocationPattern::new(&directory.path.to_string_lossy()))
        };
        if self.working_directories.get(herd).is_some_and(is_inside) || !location.is_local() {
            return None;
        }

        let mut directories = self.working_directories.iter();
        let found = directories.find(|(id, it)| id.name() != herd.name() && is_inside(it));
        found.map(|(id, _)| id)
    }

    /// Whether a dataset is at an absolute path that its owner has on no known agent.
    pub(crate) fn is_unwritable(&self, dataset: &Dataset) -> bool {
        let mut available = self
            .sources
            .known_offers(dataset.owner.name())
            .flat_map(|offer| available_to(dataset.owner.name(), offer));
        let location = &dataset.location;
        location.is_local()
            && !location.is_relative()
            && !available
                .any(|it| location.starts_with(&LocationPattern::new(&it.path.to_string_lossy())))
    }

    /// Whether a scenario of `reader` reads a dataset without a grant.
    pub(crate) fn lacks_grant(&self, reader: &HerdId, scenario: &DeployedScenario) -> bool {
        self.read_by(reader, scenario)
            .any(|it| !self.may_read(reader, it))
    }

    /// Whether a dataset can trigger runs of `reader`. After a revocation it still does, and the runs
    /// wait. Otherwise a reader whose grant is restored would have missed a publish.
    pub(crate) fn may_follow(&self, reader: &HerdId, dataset: &Dataset) -> bool {
        let owner = self.sources.herds.get(&dataset.owner);
        let mut revoked = owner.into_iter().flat_map(|it| it.revoked_from(reader));
        self.may_read(reader, dataset) || revoked.any(|granted| dataset.is_covered_by(granted))
    }

    pub(crate) fn may_read(&self, reader: &HerdId, dataset: &Dataset) -> bool {
        let owner = &dataset.owner;
        let herd = |id| {
            self.sources
                .herds
                .get(id)
                .filter(|it| it.declared.is_some())
        };

        match herd(owner) {
            _ if reader == owner => true,
            Some(declared) => declared
                .readable_by(reader, owner.environment())
                .any(|granted| dataset.is_covered_by(granted)),
            // A herd without a file has no roles, so only administrators control it.
            None => reader.name() == owner.name() && herd(reader).is_none(),
        }
    }

    /// The pinned directories of the local datasets that a scenario writes or reads. `own` is the
    /// storage of its herd.
    pub(crate) fn required_storage(
        &self,
        own: &HerdStorage,
        scenario: &DeployedScenario,
    ) -> Vec<PinnedDirectory> {
        let outputs = scenario.outputs.iter();
        let written =
            outputs.filter_map(|it| own.directory_of(&LocationPattern::new(&it.location)));
        let read = self.read_by(&own.herd, scenario).filter_map(|dataset| {
            let (storage, _) = self.sources.storage.get(&dataset.owner)?;
            storage.directory_of(&dataset.location)
        });

        let mut required = Vec::new();
        for directory in written.chain(read) {
            if !required.contains(directory) {
                required.push(directory.clone());
            }
        }
        required
    }

    /// The datasets and inputs of others that a run of `herd` can reach on an agent with `directories`.
    /// `used` has the run's locations, or is `None` if it can use any.
    pub(crate) fn foreign_to(
        &self,
        herd: &HerdId,
        used: Option<Vec<&str>>,
        directories: &[DataDirectory],
    ) -> Vec<ForeignDataset> {
        let reach = RunReach::new(herd, used, directories);

        let mut foreign = Vec::new();
        for (other, inputs) in self.external_inputs.iter().filter(|(id, _)| *id != herd) {
            let local = working_directory(other.name(), directories);
            let root = local.as_ref().or(self.working_directories.get(other));
            let root = root.and_then(|it| it.path.to_str()).unwrap_or_default();

            // Most herds have only relative paths, in a directory that is out of reach.
            let is_near = !root.is_empty() && reach.includes(&LocationPattern::new(root));
            let describe = |location: &LocationPattern| {
                let resolved = (is_near || !location.is_relative()).then(|| location.resolve(root));
                Some(ForeignDataset {
                    location: resolved.filter(|it| reach.includes(it))?.to_string(),
                    herd: other.name().to_owned(),
                    environment: other.environment().to_owned(),
                    ..ForeignDataset::default()
                })
            };

            for dataset in self.owned_by(other) {
                foreign.extend(describe(&dataset.location).map(|found| ForeignDataset {
                    is_readable: self.may_read(herd, dataset),
                    ..found
                }));
            }

            // The herd still writes those of its own datasets that another one reads.
            let is_own = |input: &LocationPattern| {
                let read = self.overlapping(&self.resolve(other, &input.to_string()));
                read.iter().any(|dataset| dataset.owner == *herd)
            };
            for input in inputs {
                let found = describe(input).filter(|_| !is_own(input));
                foreign.extend(found.map(|found| ForeignDataset {
                    is_input: true,
                    ..found
                }));
            }
        }
        foreign
    }
}

/// The directories of a run's herd, and the locations that it uses. `None` stands for all locations.
struct RunReach(Option<Vec<LocationPattern>>);

impl RunReach {
    fn new(herd: &HerdId, used: Option<Vec<&str>>, directories: &[DataDirectory]) -> Self {
        let own = available_to(herd.name(), directories).into_iter();
        let own: Vec<String> = own.map(|it| it.path.display().to_string()).collect();
        let root = own.first().map_or("", String::as_str);

        Self(used.map(|used| {
            let locations = own.iter().map(String::as_str).chain(used);
            locations
                .map(|it| LocationPattern::new(it).resolve(root))
                .collect()
        }))
    }

    fn includes(&self, location: &LocationPattern) -> bool {
        let reach = self.0.as_ref();
        reach.is_none_or(|reach| reach.iter().any(|it| it.overlaps(location)))
    }
}
