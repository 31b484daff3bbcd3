//! Approval gates for herds that require changes to be reviewed.
//!
//! The rules come from the deployed herds, never from the proposed ones. A proposal id hashes the
//! change, the deployment revision and those herds, so an approval applies to exactly one change.
//! The transaction that makes the change consumes it.

use super::deployment::deployment_key;
use crate::auth::Auth;
use crate::auth::audit::{AuditReaders, record_as, record_for};
use crate::auth::caller::Caller;
use crate::auth::herds::HERDS;
use crate::store::keys::HerdId;
use crate::store::table::{Key, Table, to_json};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1 as api;
use runi_api::v1::audit_record::Category;
use runi_lang::workspace::Permission;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};
use tonic::Status;

pub(crate) const PROPOSALS: Table<str, ProposalRecord> = Table::new("proposals/");

/// How long a proposal stays open.
const PROPOSAL_TTL: Duration = Duration::from_secs(7 * 24 * 3600);
/// The length of an id in hex digits, enough to be collision-resistant.
const ID_LENGTH: usize = 40;

/// A change that may need approval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeRequest {
    pub workspace: String,
    pub environment: String,
    /// The deployment revision that the change is based on.
    pub revision: u64,
    /// The key of an override, or a marker for a GitOps commit. Empty for other plans.
    pub subject: String,
    /// An exact description of the desired state.
    pub title: String,
    /// The digest of the artifact of a plan. Empty for an override.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub artifact: String,
    /// Pairs of a herd and a description of an effect on it.
    pub effects: BTreeSet<(String, String)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProposalRecord {
    id: String,
    change: ChangeRequest,
    by: String,
    created: SystemTime,
    /// The lowercase names of the accounts that may not approve.
    authors: BTreeSet<String>,
    /// Pairs of an account and the herd that it approved for. A scoped token may cover only some
    /// herds.
    approvers: BTreeSet<(String, String)>,
    /// The number of required approvals, by herd.
    required: BTreeMap<String, u32>,
}

pub(crate) enum ApprovalStatus {
    /// The transaction, now conditional on the approvals, and the requirements that were met.
    Granted(Transaction, Vec<api::Demand>),
    /// A message that lists the missing approvals.
    Missing(String),
}

fn key(id: &str) -> Key<ProposalRecord> {
    PROPOSALS.key(id)
}

/// The accounts that approved for any herd.
fn approvers(demands: &[api::Demand]) -> BTreeSet<String> {
    demands
        .iter()
        .flat_map(|demand| demand.approved_by.iter().cloned())
        .collect()
}

/// Adds the audit record for an approved change. Each herd sees only its own approvers.
///
/// Free text belongs in `detail`, which follows the approvers, so that it can neither spoof nor
/// truncate them.
pub(crate) fn record_approved(
    transaction: Transaction,
    herds: impl IntoIterator<Item = HerdId>,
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
    let own = |herd: HerdId| {
        let names = demands
            .iter()
            .find(|demand| demand.herd == herd.name())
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

impl ProposalRecord {
    fn action(&self, verb: &str) -> String {
        let ChangeRequest {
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

    fn herd(&self, name: &str) -> HerdId {
        HerdId::new(name, &self.change.environment)
    }

    fn readers(&self) -> AuditReaders {
        self.required
            .keys()
            .map(|herd| (self.herd(herd), None))
            .collect()
    }
}

/// Tracks proposals and decides whether a change has enough approvals.
#[derive(Clone)]
pub(crate) struct Approvals {
    barn: Barn,
    auth: Auth,
}

impl Approvals {
    pub(crate) fn new(barn: Barn, auth: Auth) -> Self {
        Self { barn, auth }
    }

    /// Checks that a change has the required approvals, and files a proposal if not. Neither
    /// `authors` nor the proposer may approve it.
    pub(crate) async fn check(
        &self,
        mut transaction: Transaction,
        change: ChangeRequest,
        by: &str,
        authors: impl IntoIterator<Item = String>,
    ) -> Result<ApprovalStatus, Status> {
        let (mut herds, mut required) = (Vec::new(), BTreeMap::new());
        for name in change
            .effects
            .iter()
            .map(|(herd, _)| herd)
            .collect::<BTreeSet<_>>()
        {
            let stored = HERDS.get(&self.barn, name)?;
            // The herd could concurrently start to require approvals.
            transaction = transaction.require(
                HERDS.key(name),
                stored.as_ref().map_or(0, |(_, revision)| *revision),
            );
            let deployed = stored.and_then(|(record, _)| {
                record.in_environment(&change.environment)?.declared.clone()
            });
            if let Some(herd) = deployed.filter(|herd| herd.approvals > 0) {
                required.insert(name.clone(), herd.approvals);
                herds.push(herd);
            }
        }
        if required.is_empty() {
            return Ok(ApprovalStatus::Granted(transaction, Vec::new()));
        }

        // Earlier versions do not know the artifact, and must compute the same id. The title has it.
        let identity = ChangeRequest {
            artifact: String::new(),
            ..change.clone()
        };
        let id: String = blake3::hash(&to_json(&(&identity, &herds))?)
            .to_hex()
            .chars()
            .take(ID_LENGTH)
            .collect();
        let authors: BTreeSet<String> = authors
            .into_iter()
            .map(|name| name.to_lowercase())
            .collect();

        let (proposal, revision) = match key(&id).get(&self.barn)? {
            Some((existing, revision)) if authors.is_subset(&existing.authors) => {
                (existing, revision)
            }
            // An earlier request created the proposal with an incomplete list of authors.
            Some((mut existing, revision)) => {
                existing.authors.extend(authors);
                let update = Transaction::default()
                    .require(key(&id), revision)
                    .try_put(&key(&id), &existing)?;
                let outcome = self.barn.commit(update).await?;
                (
                    existing,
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
                let proposal = ProposalRecord {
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
            true => ApprovalStatus::Granted(
                transaction.require(key(&id), revision).remove(key(&id)),
                demands,
            ),
            false => ApprovalStatus::Missing(format!(
                "the change is waiting for approvals: {}; reviewers can run `runi cluster \
                 approve {id}`",
                missing.join(", ")
            )),
        })
    }

    /// Stores a proposal, replacing earlier ones from the same account on the same subject.
    async fn propose(&self, new: &ProposalRecord) -> Result<(), BarnError> {
        let about = |ProposalRecord { by, change, .. }: &ProposalRecord| {
            [by, &change.workspace, &change.environment, &change.subject].map(String::clone)
        };

        let mut transaction = Transaction::default()
            .require(key(&new.id), 0)
            .try_put(&key(&new.id), new)?;
        for earlier in PROPOSALS
            .values(&self.barn)?
            .iter()
            .filter(|earlier| earlier.id != new.id && about(earlier) == about(new))
        {
            transaction = transaction.remove(key(&earlier.id));
        }

        let transaction = transaction.grant(
            &uuid::Uuid::new_v4().to_string(),
            new.created + PROPOSAL_TTL,
            [key(&new.id)],
        );
        self.barn
            .commit(record_as(
                Category::Approval,
                new.readers(),
                transaction,
                &new.by,
                new.action("proposed"),
            )?)
            .await
            .map(drop)
    }

    /// Counts only approvals from accounts that still have the permission.
    fn demands(&self, proposal: &ProposalRecord) -> Result<Vec<api::Demand>, BarnError> {
        let mut demands = Vec::new();
        for (herd, required) in &proposal.required {
            let mut approved_by = Vec::new();
            for (name, _) in proposal
                .approvers
                .iter()
                .filter(|(name, of)| of == herd && !proposal.authors.contains(&name.to_lowercase()))
            {
                if let Some(account) = self.auth.caller(name)?
                    && self
                        .auth
                        .decide(&account, Permission::ApprovePlans, &proposal.herd(herd))?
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

    /// The parts of a proposal that the caller may see. `None` if there are none, or if the
    /// proposal is stale.
    fn visible_proposal(
        &self,
        proposal: &ProposalRecord,
        caller: &Caller,
    ) -> Result<Option<api::Proposal>, BarnError> {
        let ChangeRequest {
            workspace,
            environment,
            revision,
            title,
            artifact,
            effects,
            ..
        } = proposal.change.clone();
        if deployment_key(&workspace, &environment)
            .row(&self.barn)?
            .map_or(0, |entry| entry.revision)
            != revision
        {
            return Ok(None);
        }

        let mut changes = Vec::new();
        for (herd, text) in effects {
            if self
                .auth
                .decide(caller, Permission::ReadRuns, &proposal.herd(&herd))?
                .is_ok()
            {
                changes.push(api::ProposedChange { herd, text });
            }
        }

        let mut demands = self.demands(proposal)?;
        demands.retain(|demand| changes.iter().any(|change| change.herd == demand.herd));
        let id = proposal.id.clone();
        let by = proposal.by.clone();
        let created = Some(proposal.created.into());
        Ok((!changes.is_empty()).then_some(api::Proposal {
            id,
            workspace,
            environment,
            title,
            changes,
            by,
            created,
            demands,
            artifact,
        }))
    }

    pub(crate) fn proposals(&self, caller: &Caller) -> Result<Vec<api::Proposal>, BarnError> {
        PROPOSALS
            .values(&self.barn)?
            .iter()
            .filter_map(|proposal| self.visible_proposal(proposal, caller).transpose())
            .collect()
    }

    /// Grants or withdraws the caller's approval.
    pub(crate) async fn approve(
        &self,
        id: &str,
        undo: bool,
        caller: &Caller,
    ) -> Result<api::Proposal, Status> {
        let missing = || {
            Status::not_found(format!(
                "there is no pending change `{id}`; `runi cluster approve` lists them"
            ))
        };

        loop {
            let (mut proposal, revision) = key(id).get(&self.barn)?.ok_or_else(missing)?;
            let visible = self
                .visible_proposal(&proposal, caller)?
                .ok_or_else(missing)?;

            // A herd sees only the approvals that apply to it.
            let mut readers = AuditReaders::new();
            let mut reason = format!(
                "`{}` has no role in a herd that requires approvals",
                caller.name
            );
            for demand in &visible.demands {
                let herd = proposal.herd(&demand.herd);
                match self.auth.decide(caller, Permission::ApprovePlans, &herd)? {
                    Ok(_) => drop(readers.insert(herd, None)),
                    Err(why) => reason = why.to_string(),
                }
            }

            let is_own = !undo && proposal.authors.contains(&caller.name.to_lowercase());
            if is_own || readers.is_empty() {
                if is_own {
                    reason = format!(
                        "`{}` wrote, uploaded or proposed this change, so another account must \
                         approve it",
                        caller.name
                    );
                }
                let herds = visible
                    .demands
                    .into_iter()
                    .map(|demand| (proposal.herd(&demand.herd), None))
                    .collect();
                return Err(self
                    .auth
                    .deny_for(
                        herds,
                        &caller.name,
                        &format!("approve the change {id}"),
                        reason,
                    )
                    .await);
            }

            let before = proposal.approvers.len();
            for herd in readers.keys() {
                let approval = (caller.name.clone(), herd.name().to_owned());
                if undo {
                    proposal.approvers.remove(&approval);
                } else {
                    proposal.approvers.insert(approval);
                }
            }
            if proposal.approvers.len() == before {
                return Ok(visible);
            }

            let transaction = Transaction::default()
                .require(key(id), revision)
                .try_put(&key(id), &proposal)?;
            let action = proposal.action(if undo {
                "withdrew the approval of"
            } else {
                "approved"
            });
            if self
                .barn
                .commit(record_as(
                    Category::Approval,
                    readers,
                    transaction,
                    &caller.name,
                    action,
                )?)
                .await?
                .committed
            {
                return self
                    .visible_proposal(&proposal, caller)?
                    .ok_or_else(missing);
            }
        }
    }
}

/// Adds the removal of an account's proposals to the transaction that deletes the account.
pub(crate) fn without_proposals(
    barn: &Barn,
    mut removal: Transaction,
    account: &str,
) -> Result<Transaction, BarnError> {
    for proposal in PROPOSALS.values(barn)? {
        if proposal.by == account {
            removal = removal.remove(key(&proposal.id));
        }
    }
    Ok(removal)
}
