//! What a deployment changes about the herds of its workspace. It touches only its own environment.

use super::deployment::DeclaredState;
use crate::auth::herds::{DeployedHerd, HERDS, HerdRecord};
use crate::store::keys::HerdId;
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::Action;
use runi_api::v1::action::Kind;
use std::collections::BTreeSet;
use tonic::Status;

/// The planned state of one herd.
pub(crate) struct HerdUpdate {
    pub id: HerdId,
    /// The revision of the stored record, or 0.
    revision: u64,
    record: HerdRecord,
    before: Option<DeployedHerd>,
    pub after: DeployedHerd,
}

impl HerdUpdate {
    /// Plans every herd that a deployment declares, uses, or has declared before. A herd without a
    /// file is reserved, too.
    pub(crate) fn plan(barn: &Barn, declared: &DeclaredState) -> Result<Vec<Self>, Status> {
        let desired = &declared.deployment;
        let mut ids = desired.herds();
        ids.extend(declared.herds.keys().map(|name| desired.herd(name)));
        ids.extend(herds_of(barn, &desired.workspace, &desired.environment)?);

        let mut updates = Vec::new();
        for id in ids {
            let (record, revision) = HERDS
                .get(barn, id.name())?
                .unwrap_or_else(|| (HerdRecord::new(&desired.workspace), 0));
            if record.workspace != desired.workspace {
                return Err(Status::failed_precondition(format!(
                    "the herd `{}` belongs to the workspace `{}`; use another name",
                    id.name(),
                    record.workspace
                )));
            }

            let before = record.in_environment(id.environment()).cloned();
            let herd = declared.herds.get(id.name()).cloned();
            let after = before
                .clone()
                .unwrap_or_default()
                .redeclared(herd, id.environment());
            updates.push(Self {
                id,
                revision,
                record,
                before,
                after,
            });
        }
        Ok(updates)
    }

    /// `None` if the herd's file is unchanged.
    pub(crate) fn action(&self) -> Option<Action> {
        let before = self.before.as_ref().and_then(|it| it.declared.as_ref());
        let kind = match (before, &self.after.declared) {
            (None, Some(_)) => Kind::Add,
            (Some(_), None) => Kind::Remove,
            (Some(before), Some(after)) if before != after => Kind::Change,
            _ => return None,
        };

        Some(Action {
            kind: kind.into(),
            scenario: String::new(),
            herd: self.id.name().to_owned(),
        })
    }

    /// Adds the update to a transaction, provided that the herd is still as it was planned.
    pub(crate) fn write(&self, transaction: Transaction) -> Result<Transaction, BarnError> {
        let key = HERDS.key(self.id.name());
        let transaction = transaction.require(&key, self.revision);
        if self.before.as_ref() == Some(&self.after) {
            return Ok(transaction);
        }

        let mut record = self.record.clone();
        let environment = self.id.environment().to_owned();
        record.environments.insert(environment, self.after.clone());
        transaction.try_put(&key, &record)
    }
}

/// The herds for which a workspace has deployed a file to an environment.
pub(crate) fn herds_of(
    barn: &Barn,
    workspace: &str,
    environment: &str,
) -> Result<BTreeSet<HerdId>, BarnError> {
    let mut herds = BTreeSet::new();
    for row in HERDS.rows(barn)? {
        let record = row.decode()?;
        let deployed = record.in_environment(environment);
        if record.workspace == workspace && deployed.is_some_and(|it| it.declared.is_some()) {
            herds.insert(HerdId::new(row.id(), environment));
        }
    }
    Ok(herds)
}
