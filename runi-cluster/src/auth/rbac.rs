//! Role-based access control (RBAC), configured by `[roles]` in each herd file. Administrators have
//! every permission.

use super::caller::Caller;
use crate::store::table::Table;
use crate::store::{Barn, BarnError};
use runi_lang::workspace::{Herd, Permission};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const HERDS: Table<str, StoredHerd> = Table::new("herds/");

/// A herd, and the workspace that declares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredHerd {
    pub workspace: String,
    pub herd: Herd,
}

pub(crate) fn find_herd(barn: &Barn, name: &str) -> Result<Option<StoredHerd>, BarnError> {
    HERDS.key(name).value(barn)
}

/// Why RBAC denies a permission.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessDenied {
    #[error(
        "this token is not valid for the herd `{0}`; create one with `runi cluster auth token \
         --herd {0}`"
    )]
    HerdOutOfScope(String),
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
    #[error("no workspace declares the herd `{0}`, so only administrators can use it")]
    UndeclaredHerd(String),
    #[error(
        "`{account}` has no role in the herd `{herd}` that can `{permission}`{}; grant one under \
         `[roles]` in the herd's file",
        held_roles(roles)
    )]
    MissingRole {
        account: String,
        herd: String,
        permission: Permission,
        roles: Vec<String>,
    },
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

/// Evaluates a permission in the herd `name`, and explains the result. `herd` is `None` if no
/// workspace declares it.
pub(crate) fn decide(
    caller: &Caller,
    permission: Permission,
    name: &str,
    herd: Option<&Herd>,
) -> Result<String, AccessDenied> {
    let who = &caller.name;
    if let Some(scope) = &caller.scope {
        scope.check(permission, name)?;
    }

    // Otherwise an administrator's scoped token could create or recreate herds.
    if permission == Permission::ApplyHerd
        && caller.scope.is_some()
        && herd.is_none_or(|herd| herd.roles.is_empty())
    {
        return Err(AccessDenied::HerdWithoutRoles(name.to_owned()));
    }

    if caller.has_all_roles {
        return Ok(format!("`{who}` is an administrator"));
    }
    let Some(herd) = herd else {
        return Err(AccessDenied::UndeclaredHerd(name.to_owned()));
    };

    let is_member = |member: &String| {
        let member = member.trim_start_matches('@');
        member == who || caller.groups.iter().any(|group| group == member)
    };
    let own: Vec<_> = herd
        .roles
        .iter()
        .filter(|(_, role)| role.members.iter().any(is_member))
        .collect();
    if let Some((role, _)) = own
        .iter()
        .find(|(_, role)| permission.is_granted_by(&role.can))
    {
        return Ok(format!(
            "`{who}` has the role `{role}` in the herd `{name}`, which can `{permission}`"
        ));
    }

    Err(AccessDenied::MissingRole {
        account: who.clone(),
        herd: name.to_owned(),
        permission,
        roles: own.into_iter().map(|(role, _)| role.clone()).collect(),
    })
}

/// The herds that workspaces declare, by name.
pub(crate) fn declared_herds(barn: &Barn) -> Result<BTreeMap<String, Herd>, BarnError> {
    Ok(HERDS
        .values(barn)?
        .into_iter()
        .map(|stored| (stored.herd.name.clone(), stored.herd))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_lang::workspace::herd::read;

    #[test]
    fn roles_decide_by_name_and_group() {
        let text = "name = \"finance\"\n[roles]\nsupport = [\"@desk\"]\nowner = { members = [\"@ada\"], can = [\"run\", \"approve\"] }\n";
        let herd = read("finance.herd", text).herd.unwrap();
        let caller = |name: &str, group: &str| Caller {
            name: name.to_owned(),
            groups: vec![group.to_owned()],
            ..Caller::default()
        };
        let may = |caller: &Caller, word| {
            Permission::named(word)
                .unwrap()
                .iter()
                .all(|one| decide(caller, *one, "finance", Some(&herd)).is_ok())
        };

        let ada = caller("ada", "x");
        let bob = caller("bob", "desk");
        let eve = caller("eve", "owner");

        assert_eq!(
            ["read", "run", "approve", "secrets"].map(|word| may(&ada, word)),
            [true, true, true, false]
        );
        assert_eq!(
            ["read", "start:runs", "read:audit"].map(|word| may(&bob, word)),
            [true, false, false]
        );
        assert!(!may(&eve, "read:runs") && !may(&Caller::default(), "read:runs"));
        assert!(may(
            &Caller {
                has_all_roles: true,
                ..eve
            },
            "secrets"
        ));
        assert!(decide(&ada, Permission::ReadRuns, "other", None).is_err());
    }
}
