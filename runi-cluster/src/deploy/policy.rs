//! Deployment policies: which artifacts an environment accepts.
//!
//! Administrators set them, and they never come from an artifact. An environment without a policy
//! accepts what an account has signed.

use super::deployment::{Deployment, release_table};
use crate::store::table::{Key, Protobuf, Table};
use crate::store::{Barn, BarnError};
use runi_api::v1::policy::Gitops;
use runi_api::v1::{ListPoliciesResponse, Policy};
use runi_lang::workspace::manifest::{self, KeyOwner, SignaturePurpose, TrustSettings, TrustedKey};
use runi_model::name::slug;
use runi_model::scalar::{Date, SemanticVersion};
use runi_sbom::TrustPolicy;
use std::collections::BTreeMap;

/// The policies of each environment.
pub(crate) const POLICIES: Table<str, ListPoliciesResponse, Protobuf> = Table::new("policies/");

/// The name under which the key of a GitOps build is trusted.
const BUILD_KEY: &str = "a build of the cluster";

pub(crate) fn policy_key(environment: &str) -> Key<ListPoliciesResponse, Protobuf> {
    POLICIES.key(&slug(environment))
}

/// The policy that applies to a workspace, and the revision of its environment's policies. Once an
/// environment has any, a workspace that none covers gets one that trusts nobody.
pub(crate) fn policy_for(
    barn: &Barn,
    environment: &str,
    workspace: &str,
) -> Result<Option<(Policy, u64)>, BarnError> {
    let Some((stored, revision)) = policy_key(environment).get(barn)? else {
        return Ok(None);
    };

    let scoped_to = |name: &str| stored.policies.iter().find(|it| it.workspace == name);
    let policy = scoped_to(&slug(workspace)).or_else(|| scoped_to(""));
    Ok(Some((policy.cloned().unwrap_or_default(), revision)))
}

/// Why a policy cannot be set.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidPolicy {
    #[error("the policy has an error: {0}")]
    Syntax(String),
    #[error(
        "the policy trusts no signer, so nothing could be deployed; add one under `[keys]`, or \
         use `--gitops required`"
    )]
    NoSigner,
}

/// Rejects any error, so that a typo cannot weaken a policy.
pub(crate) fn validate(policy: &Policy) -> Result<(), InvalidPolicy> {
    let parsed = manifest::read(manifest::FILE, &policy.settings);
    if let Some(problem) = parsed.diagnostics.iter().find(|it| it.is_error()) {
        return Err(InvalidPolicy::Syntax(problem.message.clone()));
    }
    if parsed.manifest.keys.is_empty() && policy.gitops() == Gitops::Untrusted {
        return Err(InvalidPolicy::NoSigner);
    }
    Ok(())
}

pub(super) fn trust_in(keys: BTreeMap<String, TrustedKey>, policy: TrustSettings) -> TrustPolicy {
    TrustPolicy {
        workspace: None,
        keys,
        purpose: SignaturePurpose::Artifacts,
        policy,
        trusted_root: None,
        today: Date::from_unix(chrono::Utc::now().timestamp()),
    }
}

pub(super) fn trusted_key(public: &str) -> TrustedKey {
    TrustedKey::new(KeyOwner::Key {
        public: public.to_owned(),
    })
}

/// What a policy requires of an artifact. `builder` is the public key of the slice that has built it
/// from the branch of this very environment, if any.
pub(super) fn trust(policy: &Policy, builder: Option<&str>) -> TrustPolicy {
    let settings = manifest::read(manifest::FILE, &policy.settings).manifest;
    let mut keys = settings.keys;
    if policy.gitops() == Gitops::Required {
        keys.clear();
    }
    if let Some(builder) = builder.filter(|_| policy.gitops() != Gitops::Untrusted) {
        keys.insert(BUILD_KEY.to_owned(), trusted_key(builder));
    }

    TrustPolicy {
        trusted_root: Some(policy.trusted_root.clone()).filter(|root| !root.is_empty()),
        ..trust_in(keys, settings.policy)
    }
}

/// What an environment without a policy requires. It allows uncommitted files, to make first
/// experiments easy. `accounts` has pairs of an account and its public key.
pub(super) fn default_trust(accounts: &[(String, String)], builder: Option<&str>) -> TrustPolicy {
    let mut keys: BTreeMap<String, TrustedKey> = accounts
        .iter()
        .enumerate()
        .map(|(number, (account, key))| (format!("account {account} {number}"), trusted_key(key)))
        .collect();
    keys.extend(builder.map(|key| (BUILD_KEY.to_owned(), trusted_key(key))));

    let settings = TrustSettings {
        allow_uncommitted: true,
        ..TrustSettings::default()
    };
    trust_in(keys, settings)
}

/// Explains why an environment has rejected an artifact. `reasons` are the failed checks.
pub(super) fn rejection(environment: &str, policy: Option<&Policy>, reasons: &str) -> String {
    // The placeholder from `policy_for` belongs to no environment.
    if policy.is_some_and(|policy| policy.environment.is_empty()) {
        return format!(
            "artifact verification failed: `{environment}` has policies, but none for this \
             workspace; an administrator can add one with `runi cluster policy set Runi.toml --env \
             {environment}`"
        );
    }

    let next = match policy.map(Policy::gitops) {
        None => format!(
            "`{environment}` has no policy, so it trusts only the keys of accounts; an \
             administrator can trust others with `runi cluster policy set Runi.toml --env \
             {environment}`"
        ),
        Some(Gitops::Required) => format!(
            "`{environment}` accepts only the cluster's own builds of the branch that it follows"
        ),
        Some(Gitops::Trusted | Gitops::Untrusted) => format!(
            "`runi cluster policy show --env {environment}` shows what it requires, and `runi \
             cluster policy set` updates its keys; a signed release is passed with `--artifact REF`"
        ),
    };
    format!("artifact verification failed: {reasons}; {next}")
}

/// Explains why `desired` would be a downgrade, if it is one. An old artifact still has valid
/// signatures, so only an explicit `rollback` to a release of the same environment may go back.
pub(crate) fn downgrade(
    barn: &Barn,
    desired: &Deployment,
    current: &Deployment,
    rollback: bool,
) -> Result<Option<String>, BarnError> {
    let version = |deployment: &Deployment| {
        let text = deployment.artifact_version.as_deref()?;
        text.parse::<SemanticVersion>().ok()
    };
    let Some(deployed) = version(current).filter(|deployed| version(desired) < Some(*deployed))
    else {
        return Ok(None);
    };

    let releases = release_table(&desired.workspace, &desired.environment).values(barn)?;
    let is_release = releases.iter().any(|it| it.artifact == desired.artifact);
    if rollback && is_release {
        return Ok(None);
    }

    let environment = &desired.environment;
    Ok(Some(format!(
        "the artifact has {}, but `{environment}` already runs version {deployed}; publish a \
         higher version, or go back with `runi cluster rollback --env {environment}`",
        version(desired).map_or_else(|| "no version".to_owned(), |it| format!("version {it}"))
    )))
}
