//! `after=inputs` across deployments.
//!
//! A deployment sees its foreign upstream scenarios as if they were its own, under qualified names. The
//! transaction that processes the end of such a run leaves a marker for each subscribed deployment, so
//! each processes it exactly once.

use crate::deploy::datasets::{DatasetIndex, Subscription};
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::store::Transaction;
use crate::store::keys::{EnvironmentId, ScenarioId};
use crate::store::table::{Nested, Protobuf, Table};
use runi_api::v1::Run;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const NOTIFIED: Table<Nested<EnvironmentId, str>, (), Protobuf> =
    Table::new("notified/");

pub(super) struct Subscriptions<'d> {
    by_reader: BTreeMap<&'d EnvironmentId, Vec<&'d Subscription>>,
    /// The subscribed deployments of each upstream scenario.
    readers: BTreeMap<ScenarioId, BTreeSet<&'d EnvironmentId>>,
}

fn writer_of(Subscription { dataset, .. }: &Subscription) -> ScenarioId {
    let deployment = &dataset.deployment;
    ScenarioId::new(
        &deployment.workspace,
        &deployment.environment,
        &dataset.scenario,
    )
}

/// A run as a subscribed deployment sees it. No scenario of its own has a `/` in its name.
pub(super) fn qualified(run: &Run) -> Run {
    Run {
        scenario: ScenarioId::of(run).as_ref().to_owned(),
        ..run.clone()
    }
}

impl<'d> Subscriptions<'d> {
    pub(super) fn new(datasets: &'d DatasetIndex) -> Self {
        let (mut by_reader, mut readers) = (BTreeMap::new(), BTreeMap::new());
        for subscription in &datasets.subscriptions {
            let reader = &subscription.deployment;
            by_reader
                .entry(reader)
                .or_insert_with(Vec::new)
                .push(subscription);
            readers
                .entry(writer_of(subscription))
                .or_insert_with(BTreeSet::new)
                .insert(reader);
        }
        Self { by_reader, readers }
    }

    pub(super) fn readers_of(&self, run: &Run) -> impl Iterator<Item = &'d EnvironmentId> {
        self.readers
            .get(&ScenarioId::of(run))
            .into_iter()
            .flatten()
            .copied()
    }

    pub(super) fn notify(&self, transaction: Transaction, run: &Run) -> Transaction {
        self.readers_of(run)
            .fold(transaction, |transaction, reader| {
                transaction.put(&NOTIFIED.under(reader).key(&run.id), &())
            })
    }

    /// A deployment together with its foreign upstream scenarios.
    pub(super) fn extend<'a>(&self, deployment: &'a Deployment) -> Cow<'a, Deployment> {
        let mut extended = Cow::Borrowed(deployment);
        for subscription in self.by_reader.get(&deployment.id()).into_iter().flatten() {
            let dataset = &subscription.dataset;
            let scenarios = &mut extended.to_mut().scenarios;
            let (Some(writer), Some(reader)) = (
                dataset.deployment.scenarios.get(&dataset.scenario),
                scenarios.get_mut(&subscription.scenario),
            ) else {
                continue;
            };

            let name = writer_of(subscription).as_ref().to_owned();
            let sinks = reader.follows.entry(name.clone()).or_default();
            sinks.insert(dataset.sink.clone());

            // Its own deployment schedules it.
            let mut writer: DeployedScenario = writer.clone();
            writer.schedule = None;
            writer.after.clear();
            writer.follows.clear();
            scenarios.insert(name, writer);
        }
        extended
    }
}
