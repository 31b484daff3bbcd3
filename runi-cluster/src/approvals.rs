//! Changes that wait until other people have approved them, because a herd demands this.
//!
//! Only the herds that the cluster has now count, never those of the change. The id of a proposal is a hash of the change, of the deployment
//! that it changes, and of these herds. So an approval is worthless for anything else, and the transaction of the change uses it up.

use crate::access::Caller;
use crate::audit::{Herds, record_for};
use crate::barn::{BarnError, Transaction};
use crate::cluster::{Cluster, encode};
use crate::records::{PROPOSALS, deployment_key, from_json, herd_key, json};
use crate::roles::StoredHerd;
use runi_api::v1 as api;
use runi_lang::workspace::Permission;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};
use tonic::Status;

/// How long a proposal waits.
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
/// The hex digits of an id. Nobody can find two changes with the same one.
const ID: usize = 40;
/// How the records about proposals begin in the audit log.
pub(crate) const VERBS: [&str; 3] = ["proposed", "approved", "took back the approval of"];

/// What somebody wants to change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub workspace: String,
    pub environment: String,
    /// The revision of the deployment that it changes.
    pub revision: u64,
    /// The name of an override, or that it comes from a branch. Empty for other plans.
    pub subject: String,
    /// Says exactly what is to count from then on.
    pub title: String,
    /// What it does to each herd.
    pub effects: BTreeSet<(String, String)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Proposal {
    id: String,
    change: Change,
    by: String,
    created: SystemTime,
    /// Who must not approve it, in lower case.
    authors: BTreeSet<String>,
    /// Each with the herd for which it has approved. A narrow token may be only for one herd.
    approvers: BTreeSet<(String, String)>,
    /// How many approvals the herds demand.
    required: BTreeMap<String, u32>,
}

pub(crate) enum Consent {
    /// The transaction with the conditions under which this holds, and what the herds have demanded.
    Given(Transaction, Vec<api::Demand>),
    /// What has to happen first.
    Missing(String),
}

fn key(id: &str) -> String {
    format!("{PROPOSALS}{id}")
}

/// Those who have approved for any herd.
fn approvers(demands: &[api::Demand]) -> BTreeSet<String> {
    demands
        .iter()
        .flat_map(|demand| demand.approved_by.iter().cloned())
        .collect()
}

/// Adds the record of a change with its approvers. Each herd reads only its own ones.
///
/// Free text belongs in `detail`, which follows the approvers. There it can neither pass for them nor push them out of the record.
pub(crate) fn record_approved(
    transaction: Transaction,
    herds: impl IntoIterator<Item = String>,
    demands: &[api::Demand],
    who: &str,
    action: &str,
    detail: &str,
) -> Result<Transaction, BarnError> {
    let phrase = |names: Vec<String>| {
        if names.is_empty() {
            format!("{action}{detail}")
        } else {
            format!("{action}, approved by {}{detail}", names.join(", "))
        }
    };
    let own = |herd: String| {
        let names = demands
            .iter()
            .find(|demand| demand.herd == herd)
            .map(|demand| demand.approved_by.clone());
        (
            herd,
            (!demands.is_empty()).then(|| phrase(names.unwrap_or_default())),
        )
    };
    record_for(
        herds.into_iter().map(own).collect(),
        transaction,
        who,
        phrase(approvers(demands).into_iter().collect()),
    )
}

impl Proposal {
    fn action(&self, verb: &str) -> String {
        let Change {
            workspace,
            environment,
            title,
            ..
        } = &self.change;
        format!(
            "{verb} the change {} of `{workspace}` in `{environment}`: {title}",
            self.id
        )
    }

    fn readers(&self) -> Herds {
        self.required
            .keys()
            .map(|herd| (herd.clone(), None))
            .collect()
    }
}

impl Cluster {
    /// Decides whether the herds have the approvals that they demand for a change. If not, the change becomes a proposal. `authors` have a
    /// part in it, besides whoever asks first.
    pub(crate) async fn consent(
        &self,
        mut transaction: Transaction,
        change: Change,
        by: &str,
        authors: impl IntoIterator<Item = String>,
    ) -> Result<Consent, Status> {
        let (mut herds, mut required) = (Vec::new(), BTreeMap::new());
        for name in change
            .effects
            .iter()
            .map(|(herd, _)| herd)
            .collect::<BTreeSet<_>>()
        {
            let stored = json::<StoredHerd>(&self.barn, &herd_key(name))?;
            // The herd could begin to demand approvals just now.
            transaction = transaction.require(
                herd_key(name),
                stored.as_ref().map_or(0, |(_, revision)| *revision),
            );
            if let Some((stored, _)) = stored.filter(|(stored, _)| stored.herd.approvals > 0) {
                required.insert(name.clone(), stored.herd.approvals);
                herds.push(stored);
            }
        }
        if required.is_empty() {
            return Ok(Consent::Given(transaction, Vec::new()));
        }
        let id: String = blake3::hash(&encode(&(&change, &herds))?)
            .to_hex()
            .chars()
            .take(ID)
            .collect();
        let authors: BTreeSet<String> = authors
            .into_iter()
            .map(|name| name.to_lowercase())
            .collect();
        let (proposal, revision) = match json::<Proposal>(&self.barn, &key(&id))? {
            Some((known, revision)) if authors.is_subset(&known.authors) => (known, revision),
            // Somebody else has asked first, and did not know all authors.
            Some((mut known, revision)) => {
                known.authors.extend(authors);
                let update = Transaction::default()
                    .require(key(&id), revision)
                    .put(key(&id), encode(&known)?);
                let outcome = self.barn.commit(update).await?;
                (
                    known,
                    if outcome.committed {
                        outcome.revision
                    } else {
                        revision
                    },
                )
            }
            None => {
                let authors = authors.into_iter().chain([by.to_lowercase()]).collect();
                let (by, created, approvers) = (by.to_owned(), SystemTime::now(), BTreeSet::new());
                let proposal = Proposal {
                    id: id.clone(),
                    change,
                    by,
                    created,
                    authors,
                    approvers,
                    required,
                };
                self.propose(&proposal).await?;
                (proposal, 0)
            }
        };
        let demands = self.demands(&proposal)?;
        let missing = demands
            .iter()
            .filter(|demand| demand.approved_by.len() < demand.required as usize);
        let missing: Vec<String> = missing
            .map(|demand| {
                format!(
                    "the herd `{}` has {} of {}",
                    demand.herd,
                    demand.approved_by.len(),
                    demand.required
                )
            })
            .collect();
        Ok(match missing.is_empty() {
            true => Consent::Given(
                transaction.require(key(&id), revision).remove(key(&id)),
                demands,
            ),
            false => Consent::Missing(format!(
                "the change waits for approvals: {}; others give them with `runi cluster approve {id}`",
                missing.join(", ")
            )),
        })
    }

    /// Stores a proposal in place of the earlier ones of the same account about the same thing.
    async fn propose(&self, new: &Proposal) -> Result<(), BarnError> {
        let about = |Proposal { by, change, .. }: &Proposal| {
            [by, &change.workspace, &change.environment, &change.subject].map(String::clone)
        };
        let mut transaction = Transaction::default()
            .require(key(&new.id), 0)
            .put(key(&new.id), encode(new)?);
        for earlier in self
            .stored_proposals()?
            .iter()
            .filter(|earlier| earlier.id != new.id && about(earlier) == about(new))
        {
            transaction = transaction.remove(key(&earlier.id));
        }
        let transaction = transaction.grant(
            &uuid::Uuid::new_v4().to_string(),
            new.created + WEEK,
            [key(&new.id)],
        );
        self.barn
            .commit(record_for(
                new.readers(),
                transaction,
                &new.by,
                new.action(VERBS[0]),
            )?)
            .await
            .map(drop)
    }

    /// Also removes what an account has proposed, with its approvals.
    pub(crate) fn without_proposals(
        &self,
        removal: Transaction,
        account: &str,
    ) -> Result<Transaction, BarnError> {
        let proposals = self
            .stored_proposals()?
            .into_iter()
            .filter(|proposal| proposal.by == account);
        Ok(proposals.fold(removal, |removal, proposal| {
            removal.remove(key(&proposal.id))
        }))
    }

    fn stored_proposals(&self) -> Result<Vec<Proposal>, BarnError> {
        self.barn.all(PROPOSALS)?.iter().map(from_json).collect()
    }

    /// An approval counts as long as its account may give it.
    fn demands(&self, proposal: &Proposal) -> Result<Vec<api::Demand>, BarnError> {
        let mut demands = Vec::new();
        for (herd, required) in &proposal.required {
            let mut approved_by = Vec::new();
            for (name, _) in proposal
                .approvers
                .iter()
                .filter(|(name, of)| of == herd && !proposal.authors.contains(&name.to_lowercase()))
            {
                if let Some(account) = self.caller(name)?
                    && self
                        .decide(&account, Permission::ApprovePlans, herd)?
                        .is_ok()
                {
                    approved_by.push(name.clone());
                }
            }
            demands.push(api::Demand {
                herd: herd.clone(),
                required: *required,
                approved_by,
            });
        }
        Ok(demands)
    }

    /// What a caller may see of a proposal. `None` if this is nothing, or if another version was applied since.
    fn shown_proposal(
        &self,
        proposal: &Proposal,
        caller: &Caller,
    ) -> Result<Option<api::Proposal>, BarnError> {
        let Change {
            workspace,
            environment,
            revision,
            title,
            effects,
            ..
        } = proposal.change.clone();
        if self
            .barn
            .get(&deployment_key(&workspace, &environment))?
            .map_or(0, |entry| entry.revision)
            != revision
        {
            return Ok(None);
        }
        let mut changes = Vec::new();
        for (herd, text) in effects {
            if self.decide(caller, Permission::ReadRuns, &herd)?.is_ok() {
                changes.push(api::ProposedChange { herd, text });
            }
        }
        let mut demands = self.demands(proposal)?;
        demands.retain(|demand| changes.iter().any(|change| change.herd == demand.herd));
        let (id, by, created) = (
            proposal.id.clone(),
            proposal.by.clone(),
            Some(proposal.created.into()),
        );
        Ok((!changes.is_empty()).then_some(api::Proposal {
            id,
            workspace,
            environment,
            title,
            changes,
            by,
            created,
            demands,
        }))
    }

    pub(crate) fn proposals(&self, caller: &Caller) -> Result<Vec<api::Proposal>, BarnError> {
        self.stored_proposals()?
            .iter()
            .filter_map(|proposal| self.shown_proposal(proposal, caller).transpose())
            .collect()
    }

    /// Gives the approval of a caller, or takes it back.
    pub(crate) async fn approve(
        &self,
        id: &str,
        undo: bool,
        caller: &Caller,
    ) -> Result<api::Proposal, Status> {
        let missing = || {
            Status::not_found(format!(
                "no change `{id}` waits for approvals; `runi cluster approve` lists those that do"
            ))
        };
        loop {
            let (mut proposal, revision) =
                json::<Proposal>(&self.barn, &key(id))?.ok_or_else(missing)?;
            let shown = self
                .shown_proposal(&proposal, caller)?
                .ok_or_else(missing)?;
            // A herd reads only the approvals that count for it.
            let (mut readers, mut reason) = (
                Herds::new(),
                format!(
                    "`{}` has no role in a herd that demands approvals",
                    caller.name
                ),
            );
            for demand in &shown.demands {
                match self.decide(caller, Permission::ApprovePlans, &demand.herd)? {
                    Ok(_) => drop(readers.insert(demand.herd.clone(), None)),
                    Err(why) => reason = why,
                }
            }
            let is_own = !undo && proposal.authors.contains(&caller.name.to_lowercase());
            if is_own || readers.is_empty() {
                if is_own {
                    reason = format!(
                        "`{}` has written, uploaded or proposed this change, so somebody else has to approve it",
                        caller.name
                    );
                }
                let herds = shown
                    .demands
                    .into_iter()
                    .map(|demand| (demand.herd, None))
                    .collect();
                return Err(self
                    .refuse_for(
                        herds,
                        &caller.name,
                        &format!("approve the change {id}"),
                        reason,
                    )
                    .await);
            }
            let before = proposal.approvers.len();
            match undo {
                true => proposal
                    .approvers
                    .retain(|(name, herd)| *name != caller.name || !readers.contains_key(herd)),
                false => proposal.approvers.extend(
                    readers
                        .keys()
                        .map(|herd| (caller.name.clone(), herd.clone())),
                ),
            }
            if proposal.approvers.len() == before {
                return Ok(shown);
            }
            let transaction = Transaction::default()
                .require(key(id), revision)
                .put(key(id), encode(&proposal)?);
            let action = proposal.action(if undo { VERBS[2] } else { VERBS[1] });
            if self
                .barn
                .commit(record_for(readers, transaction, &caller.name, action)?)
                .await?
                .committed
            {
                return self.shown_proposal(&proposal, caller)?.ok_or_else(missing);
            }
        }
    }
}
