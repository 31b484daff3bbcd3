//! What people may do with the scenarios of a herd, as `[roles]` of its file says. Administrators may do everything.

use crate::access::Caller;
use runi_lang::workspace::{Herd, Permission};
use serde::{Deserialize, Serialize};

/// A herd, and the workspace that declares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredHerd {
    pub workspace: String,
    pub herd: Herd,
}

/// Explains why a caller may do something, or why not. `name` is that of the herd, which may not be declared.
pub(crate) fn decide(
    caller: &Caller,
    permission: Permission,
    name: &str,
    herd: Option<&Herd>,
) -> Result<String, String> {
    let who = &caller.name;
    if let Some(scope) = &caller.scope {
        scope.check(permission, name)?;
    }
    // Otherwise, the narrow token of an administrator could create herds, or bring them back.
    if permission == Permission::ApplyHerd
        && caller.scope.is_some()
        && herd.is_none_or(|herd| herd.roles.is_empty())
    {
        return Err(format!(
            "the herd `{name}` has no roles, so only administrators can change it, and not with a narrow token"
        ));
    }
    if caller.has_all_roles {
        return Ok(format!("`{who}` is an administrator"));
    }
    let Some(herd) = herd else {
        return Err(format!(
            "no workspace declares the herd `{name}`, so only administrators can use it"
        ));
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
        .find(|(_, role)| permission.follows_from(&role.can))
    {
        return Ok(format!(
            "`{who}` has the role `{role}` of the herd `{name}`, which can `{permission}`"
        ));
    }
    let names: Vec<String> = own.iter().map(|(role, _)| format!("`{role}`")).collect();
    let has = if names.is_empty() {
        String::new()
    } else {
        format!(", only {}", names.join(", "))
    };
    Err(format!(
        "`{who}` has no role of the herd `{name}` that can `{permission}`{has}; `[roles]` in its file can change this"
    ))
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
        let (ada, bob, eve) = (
            caller("ada", "x"),
            caller("bob", "desk"),
            caller("eve", "owner"),
        );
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
