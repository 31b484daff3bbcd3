//! The deployed herds.
//!
//! One workspace owns a herd's name. In each environment, the herd is what that environment's
//! deployment declares, minus the access that an earlier deployment has revoked.

use crate::store::keys::HerdId;
use crate::store::table::Table;
use crate::store::{Barn, BarnError};
use runi_lang::workspace::herd::ReadGrant;
use runi_lang::workspace::{Herd, Permission};
use runi_model::location_pattern::LocationPattern;
use runi_model::name::slug;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const HERDS: Table<str, HerdRecord> = Table::new("herds/");

/// A herd's name, which stays reserved so that no other workspace inherits its secrets and logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HerdRecord {
    pub workspace: String,
    /// By the slug of the environment.
    pub environments: BTreeMap<String, DeployedHerd>,
}

/// A herd in one environment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeployedHerd {
    /// `None` if the deployment has no file for the herd.
    pub declared: Option<Herd>,
    /// The grants that a deployment has removed. Declaring one again has no effect until it is
    /// restored, because a rollback or a stale checkout declares it, too.
    revoked: BTreeSet<Grant>,
    /// The read grants that a wider one has replaced. They stay in effect while the file covers them,
    /// even if the wider one is revoked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    subsumed: BTreeSet<Grant>,
}

/// One unit of access that a herd's file gives.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Grant {
    /// `member` is an account or a group, without the `@`.
    Role {
        member: String,
        permission: Permission,
    },
    Read {
        reader: HerdId,
        location: String,
    },
}

impl Grant {
    /// The member as `@NAME`, or the name of the reading herd.
    pub(crate) fn grantee(&self) -> String {
        match self {
            Self::Role { member, .. } => format!("@{member}"),
            Self::Read { reader, .. } => reader.name().to_owned(),
        }
    }

    /// Whether this read grant includes all that `other` allows.
    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Read { reader, location },
                Self::Read {
                    reader: other_reader,
                    location: other_location,
                },
            ) => {
                let is_inside = other_location != "*"
                    && LocationPattern::new(other_location)
                        .starts_with(&LocationPattern::new(location));
                reader == other_reader && (location == "*" || is_inside)
            }
            _ => false,
        }
    }

    /// Like `==`, but also across the spellings of an address, which a stored grant keeps.
    fn is_equivalent(&self, other: &Self) -> bool {
        self == other || self.covers(other) && other.covers(self)
    }

    /// Different spellings of a path are the same grant.
    fn read(grant: &ReadGrant, environment: &str) -> Self {
        let environment = grant.environment.as_deref().unwrap_or(environment);
        Self::Read {
            reader: HerdId::new(&grant.herd, environment),
            location: LocationPattern::new(&grant.location).to_string(),
        }
    }

    /// The location of a read grant for `herd`.
    fn location_for(&self, herd: &HerdId) -> Option<&str> {
        match self {
            Self::Read { reader, location } if reader == herd => Some(location),
            _ => None,
        }
    }

    /// The permission or the location.
    pub(crate) fn object(&self) -> String {
        match self {
            Self::Role { permission, .. } => permission.to_string(),
            Self::Read { location, .. } => location.clone(),
        }
    }
}

impl DeployedHerd {
    fn declared_grants(&self, environment: &str) -> BTreeSet<Grant> {
        let Some(herd) = &self.declared else {
            return BTreeSet::new();
        };

        let mut grants = BTreeSet::new();
        for role in herd.roles.values() {
            if !role.applies_in(environment) {
                continue;
            }
            for permission in Permission::all().filter(|it| it.is_granted_by(&role.can)) {
                grants.extend(role.members.iter().map(|member| Grant::Role {
                    member: member.trim_start_matches('@').to_owned(),
                    permission,
                }));
            }
        }

        grants.extend(herd.readers.iter().map(|it| Grant::read(it, environment)));
        grants
    }

    /// The state after a deployment that declares `herd`.
    pub(crate) fn redeclared(&self, herd: Option<Herd>, environment: &str) -> Self {
        let mut next = Self {
            declared: herd,
            revoked: self.revoked.clone(),
            subsumed: BTreeSet::new(),
        };

        let declared = next.declared_grants(environment);
        let previous = &self.declared_grants(environment) | &self.subsumed;
        let withheld = self.withheld(environment);
        for removed in &previous - &declared {
            // If a grant stood next to a withheld one, removing it is deliberate.
            let replaces =
                |wider: &Grant| self.subsumed.contains(&removed) || !withheld.contains(wider);
            let is_covered = declared
                .iter()
                .any(|it| it.covers(&removed) && replaces(it));
            if is_covered && !self.is_revoked(&removed) {
                next.subsumed.insert(removed);
            } else {
                next.revoked.insert(removed);
            }
        }
        next
    }

    /// The grants that are declared, but have no effect because they were revoked before.
    pub(crate) fn withheld(&self, environment: &str) -> BTreeSet<Grant> {
        if self.revoked.is_empty() {
            return BTreeSet::new();
        }

        let mut withheld = self.declared_grants(environment);
        withheld.retain(|grant| self.is_revoked(grant));
        withheld
    }

    /// Puts the withheld grants of one grantee into effect, and returns them.
    pub(crate) fn restore(&mut self, grantee: &str, environment: &str) -> BTreeSet<Grant> {
        let mut restored = self.withheld(environment);
        restored.retain(|grant| grant.grantee() == grantee);
        self.revoked
            .retain(|grant| !restored.iter().any(|it| it.is_equivalent(grant)));
        restored
    }

    /// The locations that `[readers]` grants to a herd. `environment` is that of this herd.
    pub(crate) fn readable_by(
        &self,
        reader: &HerdId,
        environment: &str,
    ) -> impl Iterator<Item = &str> {
        let declared = self.declared.iter().flat_map(|herd| &herd.readers);
        let effective = declared.filter(move |declared| {
            let grant = Grant::read(declared, environment);
            grant.location_for(reader).is_some() && !self.is_revoked(&grant)
        });
        let subsumed = self
            .subsumed
            .iter()
            .filter_map(|it| it.location_for(reader));
        effective
            .map(|grant| grant.location.as_str())
            .chain(subsumed)
    }

    /// The locations that a herd was once granted.
    pub(crate) fn revoked_from(&self, reader: &HerdId) -> impl Iterator<Item = &str> {
        self.revoked.iter().filter_map(|it| it.location_for(reader))
    }

    /// The locations that a grantee can still read, although the file has only a wider grant.
    pub(crate) fn subsumed_for(&self, grantee: &str) -> Vec<String> {
        let own = self.subsumed.iter().filter(|it| it.grantee() == grantee);
        own.map(Grant::object).collect()
    }

    pub(crate) fn is_revoked(&self, grant: &Grant) -> bool {
        self.revoked.iter().any(|it| it.is_equivalent(grant))
    }
}

impl HerdRecord {
    pub(crate) fn new(workspace: &str) -> Self {
        Self {
            workspace: workspace.to_owned(),
            environments: BTreeMap::new(),
        }
    }

    pub(crate) fn in_environment(&self, environment: &str) -> Option<&DeployedHerd> {
        self.environments.get(&slug(environment))
    }
}

pub(crate) fn deployed_herd(barn: &Barn, id: &HerdId) -> Result<Option<DeployedHerd>, BarnError> {
    let record = HERDS.key(id.name()).value(barn)?;
    Ok(record.and_then(|mut record| record.environments.remove(id.environment())))
}

/// The settings of a herd. `None` if no file declares it in that environment.
pub(crate) fn find_herd(barn: &Barn, id: &HerdId) -> Result<Option<Herd>, BarnError> {
    Ok(deployed_herd(barn, id)?.and_then(|herd| herd.declared))
}

/// The settings of those of `ids` that are declared.
pub(crate) fn find_herds(
    barn: &Barn,
    ids: impl IntoIterator<Item = HerdId>,
) -> Result<BTreeMap<HerdId, Herd>, BarnError> {
    let mut herds = BTreeMap::new();
    for id in BTreeSet::from_iter(ids) {
        herds.extend(find_herd(barn, &id)?.map(|herd| (id, herd)));
    }
    Ok(herds)
}

/// All herds in all environments, including those that no file declares.
pub(crate) fn deployed_herds(barn: &Barn) -> Result<BTreeMap<HerdId, DeployedHerd>, BarnError> {
    let mut herds = BTreeMap::new();
    for row in HERDS.rows(barn)? {
        for (environment, herd) in row.decode()?.environments {
            herds.insert(HerdId::new(row.id(), &environment), herd);
        }
    }
    Ok(herds)
}

/// The settings of all declared herds in all environments.
pub(crate) fn declared_herds(barn: &Barn) -> Result<BTreeMap<HerdId, Herd>, BarnError> {
    let herds = deployed_herds(barn)?.into_iter();
    Ok(herds
        .filter_map(|(id, herd)| Some((id, herd.declared?)))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What `web` can read after each of these lists of locations was deployed.
    fn readable_after(deployments: &[&[&str]]) -> Vec<String> {
        let mut deployed = DeployedHerd::default();
        for locations in deployments {
            let grant = |location: &&str| ReadGrant {
                herd: "web".to_owned(),
                environment: None,
                location: (*location).to_owned(),
            };
            let herd = Herd {
                readers: locations.iter().map(grant).collect(),
                ..Herd::default()
            };
            deployed = deployed.redeclared(Some(herd), "prod");
        }

        let reader = HerdId::new("web", "prod");
        let readable = deployed.readable_by(&reader, "prod");
        readable.map(str::to_owned).collect()
    }

    #[test]
    fn a_rollback_keeps_the_access_that_every_version_grants() {
        assert_eq!(readable_after(&[&["out/a"], &["*"], &["out/a"]]), ["out/a"]);
        assert_eq!(readable_after(&[&["out"], &["out/a"], &["out"]]), ["out/a"]);
    }

    #[test]
    fn a_revoked_grant_does_not_come_back_in_another_form() {
        assert!(readable_after(&[&["out/a"], &[], &["./out/a/"]]).is_empty());
        assert!(readable_after(&[&["s3://lake/a"], &[], &["s3a://lake/a"]]).is_empty());
        assert!(readable_after(&[&["out"], &[], &["out", "out/a"], &["out"]]).is_empty());
    }

    #[test]
    fn a_grant_is_restored_in_any_spelling() {
        let declare = |location: &str| Herd {
            readers: vec![ReadGrant {
                herd: "web".to_owned(),
                environment: None,
                location: location.to_owned(),
            }],
            ..Herd::default()
        };
        let mut deployed = DeployedHerd::default()
            .redeclared(Some(declare("s3://lake/a")), "prod")
            .redeclared(None, "prod")
            .redeclared(Some(declare("s3a://lake/a")), "prod");

        assert_eq!(deployed.restore("web", "prod").len(), 1);
        let reader = HerdId::new("web", "prod");
        assert_eq!(deployed.readable_by(&reader, "prod").count(), 1);
    }

    #[test]
    fn a_subsumed_grant_is_revoked_with_the_wider_one() {
        assert!(readable_after(&[&["out/a"], &["*"], &[]]).is_empty());
        assert!(readable_after(&[&["out/a"], &["*"], &[], &["out/a"]]).is_empty());
        assert!(readable_after(&[&["out/a"], &["*"], &[], &["*"]]).is_empty());
    }
}
