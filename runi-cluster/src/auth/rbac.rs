//! Role-based access control (RBAC), configured by `[roles]` in each herd file. Administrators have
//! every permission.

use super::Auth;
use super::audit::{AuditReaders, only};
use super::caller::Caller;
use super::herds::{DeployedHerd, Grant, deployed_herd, deployed_herds};
use crate::store::BarnError;
use crate::store::keys::HerdId;
use runi_lang::workspace::Permission;
use runi_lang::workspace::manifest::DEFAULT_ENVIRONMENT;
use std::cell::RefCell;
use std::collections::BTreeMap;
use tonic::Status;

/// Why RBAC denies a permission.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessDenied {
    #[error(
        "this token is not valid for the herd `{0}`; create one with `runi cluster auth token \
         --herd {0}`"
    )]
    HerdOutOfScope(String),
    #[error(
        "this token is not valid for the environment `{0}`; create one with `runi cluster auth \
         token --env {0}`"
    )]
    EnvironmentOutOfScope(String),
    #[error(
        "this token lacks the permission `{0}`; create one with `runi cluster auth token --can \
         {0}`"
    )]
    PermissionOutOfScope(Permission),
    #[error(
        "the herd `{0}` has no roles, so only administrators can change it, and not with a \
         scoped token"
    )]
    HerdWithoutRoles(String),
    #[error("no workspace declares the herd {0}, so only administrators can use it")]
    UndeclaredHerd(HerdId),
    #[error(
        "`{account}` has no role in the herd `{}` that can `{permission}` in `{}`{}; grant one \
         under `[roles]` in the herd's file",
        herd.name(),
        herd.environment(),
        held_roles(roles)
    )]
    MissingRole {
        account: String,
        herd: HerdId,
        permission: Permission,
        roles: Vec<String>,
    },
    #[error(
        "an earlier deployment revoked `{permission}` from `@{member}` in the herd {herd}; its \
         owners can use `{}`",
        restore_command(&format!("@{member}"), herd)
    )]
    Revoked {
        member: String,
        herd: HerdId,
        permission: Permission,
    },
}

/// The command that puts the withheld access of a grantee into effect.
pub(crate) fn restore_command(grantee: &str, herd: &HerdId) -> String {
    format!(
        "runi cluster auth restore {grantee} {} --env {}",
        herd.name(),
        herd.environment()
    )
}

fn held_roles(roles: &[String]) -> String {
    if roles.is_empty() {
        String::new()
    } else {
        format!(", only `{}`", roles.join("`, `"))
    }
}

impl From<AccessDenied> for String {
    fn from(denied: AccessDenied) -> Self {
        denied.to_string()
    }
}

/// Evaluates a permission in the herd `id`, and explains the result.
fn decide(
    caller: &Caller,
    permission: Permission,
    id: &HerdId,
    deployed: Option<&DeployedHerd>,
) -> Result<String, AccessDenied> {
    let (who, name) = (&caller.name, id.name());
    if let Some(scope) = &caller.scope {
        scope.check(permission, id)?;
    }

    // Otherwise an administrator's scoped token could create or recreate herds.
    let herd = deployed.and_then(|deployed| deployed.declared.as_ref());
    if permission == Permission::ApplyHerd
        && caller.scope.is_some()
        && herd.is_none_or(|herd| herd.roles.is_empty())
    {
        return Err(AccessDenied::HerdWithoutRoles(name.to_owned()));
    }

    if caller.has_all_roles {
        return Ok(format!("`{who}` is an administrator"));
    }
    let Some((deployed, herd)) = deployed.zip(herd) else {
        return Err(AccessDenied::UndeclaredHerd(id.clone()));
    };

    let is_caller = |member: &&str| member == who || caller.groups.iter().any(|it| it == member);
    let mut held = Vec::new();
    let mut revoked = None;
    for (role_name, role) in &herd.roles {
        if !role.applies_in(id.environment()) {
            continue;
        }

        let members = role.members.iter().map(|it| it.trim_start_matches('@'));
        for member in members.filter(is_caller) {
            let grant = Grant::Role {
                member: member.to_owned(),
                permission,
            };
            if !permission.is_granted_by(&role.can) {
                held.push(role_name.clone());
            } else if deployed.is_revoked(&grant) {
                revoked = Some(member.to_owned());
            } else {
                return Ok(format!(
                    "`{who}` has the role `{role_name}` in the herd `{name}`, which can \
                     `{permission}`"
                ));
            }
        }
    }

    held.dedup();
    Err(match revoked {
        Some(member) => AccessDenied::Revoked {
            member,
            herd: id.clone(),
            permission,
        },
        None => AccessDenied::MissingRole {
            account: who.clone(),
            herd: id.clone(),
            permission,
            roles: held,
        },
    })
}

/// A caller's access to all herds at one point in time, for calls that filter many records.
#[derive(Clone)]
pub(crate) struct AccessSnapshot {
    caller: Caller,
    herds: BTreeMap<HerdId, DeployedHerd>,
}

impl AccessSnapshot {
    pub(crate) fn allows(&self, permission: Permission, herd: &HerdId) -> bool {
        decide(&self.caller, permission, herd, self.herds.get(herd)).is_ok()
    }

    /// As [`Self::allows`] for the name and the environment of a herd. It remembers its decisions,
    /// for callers that ask about each of many datasets.
    pub(crate) fn memoized(&self) -> impl Fn(Permission, &str, &str) -> bool {
        let decisions = RefCell::new(BTreeMap::new());
        move |permission, herd, environment| {
            let mut decisions = decisions.borrow_mut();
            let key = (permission, HerdId::new(herd, environment));
            *decisions
                .entry(key)
                .or_insert_with_key(|(_, herd)| self.allows(permission, herd))
        }
    }

    /// The deployed herds in which the caller has `permission`.
    pub(crate) fn herds_with(&self, permission: Permission) -> impl Iterator<Item = &HerdId> {
        self.herds
            .keys()
            .filter(move |herd| self.allows(permission, herd))
    }
}

impl Auth {
    pub(crate) fn access(&self, caller: &Caller) -> Result<AccessSnapshot, BarnError> {
        Ok(AccessSnapshot {
            caller: caller.clone(),
            herds: deployed_herds(&self.barn)?,
        })
    }

    /// Evaluates RBAC without auditing. A grant comes with its explanation.
    pub(crate) fn decide(
        &self,
        caller: &Caller,
        permission: Permission,
        herd: &HerdId,
    ) -> Result<Result<String, AccessDenied>, BarnError> {
        let deployed = deployed_herd(&self.barn, herd)?;
        Ok(decide(caller, permission, herd, deployed.as_ref()))
    }

    /// Whether the caller can read the runs of at least one herd, which planning requires.
    pub(crate) fn has_any_role(&self, caller: &Caller) -> Result<bool, BarnError> {
        let needs_none = caller.has_all_roles
            && caller
                .scope
                .as_ref()
                .is_none_or(|scope| Permission::ReadRuns.is_granted_by(&scope.can));
        if needs_none {
            return Ok(true);
        }

        let access = self.access(caller)?;
        Ok(access.herds_with(Permission::ReadRuns).next().is_some())
    }

    /// Enforces a permission in a herd, and audits a denial.
    pub(crate) async fn require(
        &self,
        caller: &Caller,
        permission: Permission,
        herd: &HerdId,
    ) -> Result<(), Status> {
        let Err(reason) = self.decide(caller, permission, herd)? else {
            return Ok(());
        };

        let action = format!("{} in the herd {herd}", permission.phrase());
        Err(self
            .deny_for(only(herd), &caller.name, &action, reason)
            .await)
    }

    /// Enforces a permission in at least one environment of a herd, for a call that spans all of
    /// them. The handler must still filter its records with the returned access.
    pub(crate) async fn require_in_any_environment(
        &self,
        caller: &Caller,
        permission: Permission,
        name: &str,
    ) -> Result<AccessSnapshot, Status> {
        let access = self.access(caller)?;
        let deployed = access.herds.keys().filter(|id| id.name() == name);
        let mut candidates: Vec<HerdId> = deployed.cloned().collect();
        if candidates.is_empty() {
            candidates.push(HerdId::new(name, DEFAULT_ENVIRONMENT));
        }

        let mut reason = String::new();
        for id in &candidates {
            match decide(caller, permission, id, access.herds.get(id)) {
                Ok(_) => return Ok(access),
                Err(denied) => reason = denied.to_string(),
            }
        }

        let readers: AuditReaders = candidates.into_iter().map(|id| (id, None)).collect();
        let action = format!("{} in the herd `{name}`", permission.phrase());
        Err(self.deny_for(readers, &caller.name, &action, reason).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_lang::workspace::herd::read;

    fn deploy(before: &DeployedHerd, roles: &str) -> DeployedHerd {
        let text = format!("name = \"finance\"\n[roles]\n{roles}\n");
        before.redeclared(read("finance.herd", &text).herd, "prod")
    }

    fn caller(name: &str, group: &str) -> Caller {
        Caller {
            name: name.to_owned(),
            groups: vec![group.to_owned()],
            ..Caller::default()
        }
    }

    fn may(caller: &Caller, word: &str, herd: &DeployedHerd) -> bool {
        let id = HerdId::new("finance", "prod");
        let mut permissions = Permission::named(word).unwrap().iter();
        permissions.all(|one| decide(caller, *one, &id, Some(herd)).is_ok())
    }

    #[test]
    fn roles_decide_by_name_and_group() {
        let roles = r#"support = ["@desk"]
            owner = { members = ["@ada"], can = ["run", "approve"] }"#;
        let herd = deploy(&DeployedHerd::default(), roles);
        let (ada, bob) = (caller("ada", "x"), caller("bob", "desk"));
        let eve = caller("eve", "owner");

        assert_eq!(
            ["read", "run", "approve", "secrets"].map(|word| may(&ada, word, &herd)),
            [true, true, true, false]
        );
        assert_eq!(
            ["read", "start:runs", "read:audit"].map(|word| may(&bob, word, &herd)),
            [true, false, false]
        );
        assert!(!may(&eve, "read:runs", &herd) && !may(&Caller::default(), "read:runs", &herd));
        assert!(!may(&ada, "read:runs", &DeployedHerd::default()));

        let administrator = Caller {
            has_all_roles: true,
            ..eve
        };
        assert!(may(&administrator, "secrets", &herd));
    }

    #[test]
    fn a_role_applies_only_in_its_environments() {
        for (environments, expected) in
            [(r#"["dev"]"#, false), ("[]", false), (r#"["Prod"]"#, true)]
        {
            let role = format!(r#"a = {{ members = ["@ada"], environments = {environments} }}"#);
            let herd = deploy(&DeployedHerd::default(), &role);
            assert_eq!(may(&caller("ada", "x"), "read", &herd), expected, "{role}");
        }
    }

    #[test]
    fn revoked_access_needs_more_than_a_deployment_to_return() {
        let (ada, bob) = (caller("ada", "x"), caller("bob", "x"));
        let wide = r#"a = { members = ["@ada", "@bob"], can = ["run"] }"#;
        let first = deploy(&DeployedHerd::default(), wide);

        // Another role with the same permissions revokes nothing.
        let renamed = deploy(&first, &wide.replacen('a', "b", 1));
        assert!(may(&ada, "run", &deploy(&renamed, wide)));

        let mut rolled_back = deploy(&deploy(&first, r#"a = ["@ada"]"#), wide);
        assert!(may(&ada, "read", &rolled_back) && !may(&ada, "run", &rolled_back));
        assert!(!may(&bob, "read", &rolled_back));

        rolled_back.restore("@ada", "prod");
        assert!(may(&ada, "run", &rolled_back) && !may(&bob, "read", &rolled_back));
    }
}
