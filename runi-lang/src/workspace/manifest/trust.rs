//! `[keys]`, `[policy]` and `[sigstore]`: whose signatures count, and what must be signed about an
//! artifact.

use crate::workspace::toml_reader::{TomlReader, TomlValue};
use runi_model::diagnostics::workspace as problems;
use runi_model::scalar::Date;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use toml::de::{DeTable, DeValue};

/// A key or an identity that may sign artifacts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustedKey {
    #[serde(flatten)]
    pub owner: KeyOwner,
    /// The last day on which its signatures count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Date>,
    /// The day since which none of its signatures count, not even earlier ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<Date>,
    /// Whether `runi artifact keys rotate` has replaced it. It is then not used for new signatures.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// What its signatures count for.
    pub signs: BTreeSet<SignaturePurpose>,
}

/// What a signature is for. A key on a machine that runs pipelines should not be able to sign what
/// runs there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SignaturePurpose {
    /// Artifacts that run.
    Artifacts,
    /// Artifacts whose contracts and steps another workspace uses.
    Packages,
    /// The files that a run has written.
    Outputs,
}

impl SignaturePurpose {
    pub const ALL: [Self; 3] = [Self::Artifacts, Self::Packages, Self::Outputs];
    const EXPECTED: &str = "`artifacts`, `packages` or `outputs`";

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Artifacts => "artifacts",
            Self::Packages => "packages",
            Self::Outputs => "outputs",
        }
    }
}

impl std::str::FromStr for SignaturePurpose {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|purpose| purpose.as_str() == text)
            .ok_or_else(|| format!("use {}", Self::EXPECTED))
    }
}

impl TrustedKey {
    /// It has no end, and may sign everything.
    #[must_use]
    pub fn new(owner: KeyOwner) -> Self {
        Self {
            owner,
            until: None,
            revoked: None,
            replaced: false,
            signs: SignaturePurpose::ALL.into(),
        }
    }

    /// What it may sign. `None` if it may sign everything.
    #[must_use]
    pub fn limits(&self) -> Option<Vec<&'static str>> {
        (self.signs.len() < SignaturePurpose::ALL.len())
            .then(|| self.signs.iter().map(|purpose| purpose.as_str()).collect())
    }

    /// Why its signatures do not count, such as `expired on 2026-01-01`. `None` if they do.
    #[must_use]
    pub fn objection(&self, purpose: SignaturePurpose, today: Date) -> Option<String> {
        match (self.revoked, self.until) {
            (Some(revoked), _) => Some(format!("was revoked on {revoked}")),
            (None, Some(until)) if until < today => Some(format!("expired on {until}")),
            _ => (!self.signs.contains(&purpose))
                .then(|| format!("may not sign {}", purpose.as_str())),
        }
    }

    /// The public key in Base64. `None` for an identity.
    #[must_use]
    pub fn public(&self) -> Option<&str> {
        match &self.owner {
            KeyOwner::Key { public } => Some(public),
            KeyOwner::Identity(_) => None,
        }
    }

    #[must_use]
    pub fn identity(&self) -> Option<&KeylessIdentity> {
        match &self.owner {
            KeyOwner::Identity(identity) => Some(identity),
            KeyOwner::Key { .. } => None,
        }
    }
}

/// What a signature is recognised by.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum KeyOwner {
    Key {
        /// In Base64, as `runi artifact keys generate` writes it.
        public: String,
    },
    Identity(KeylessIdentity),
}

/// Somebody without a key of their own, such as a workflow on GitHub. Sigstore certifies their
/// signatures.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeylessIdentity {
    /// The address of a workflow with its branch or tag, or an email address. A `*` at the end
    /// stands for any branch or tag.
    pub identity: String,
    /// The address of the server that has confirmed the identity.
    pub issuer: String,
    /// The address of the repository that runs the workflow, if this is not the repository that
    /// contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
}

impl KeylessIdentity {
    /// The server that confirms the identities of workflows on GitHub.
    pub const GITHUB: &str = "https://token.actions.githubusercontent.com";

    /// What an identity must look like. `None` if it does.
    #[must_use]
    pub fn problem(&self) -> Option<&'static str> {
        const WORKFLOW: &str = "the address of a workflow with its branch or tag, such as \
             `https://github.com/acme/orders/.github/workflows/release.yml@refs/heads/main`";
        let is_exact =
            |text: &str| !text.contains(|c: char| c == '*' || c.is_whitespace() || c.is_control());

        let (exact, has_any_end) = match self.identity.strip_suffix('*') {
            Some(start) => (start, true),
            None => (self.identity.as_str(), false),
        };
        let has_end = exact.contains("@refs/heads/") || exact.contains("@refs/tags/");
        if !is_exact(exact) || has_any_end && !has_end {
            return Some("an exact identity; only a branch or a tag can be `*`");
        }

        if self.issuer == Self::GITHUB
            && !(exact.starts_with("https://")
                && exact.contains(WORKFLOWS)
                && exact.contains("@refs/"))
        {
            return Some(WORKFLOW);
        }

        let is_repository = |address: &String| {
            address.starts_with("https://") && !address.ends_with('/') && is_exact(address)
        };
        (!self.repository.as_ref().is_none_or(is_repository)).then_some(
            "the address of the repository that runs the workflow, such as \
                 `https://github.com/acme/orders`",
        )
    }

    /// The address of the repository that runs the workflow. `None` for other identities.
    #[must_use]
    pub fn repository(&self) -> Option<&str> {
        // GitHub writes `REPOSITORY/.github/workflows/FILE`, and GitLab `REPOSITORY//FILE`.
        let start = "https://".len();
        let end = self
            .identity
            .find(WORKFLOWS)
            .or_else(|| Some(self.identity.get(start..)?.find("//")? + start));
        self.repository
            .as_deref()
            .or_else(|| self.identity.get(..end?))
    }
}

/// Where a repository on GitHub has its workflows.
const WORKFLOWS: &str = "/.github/workflows/";

/// The documents of a private Sigstore: paths, relative to this file. Without them, the public one
/// certifies identities.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SigstoreSettings {
    /// Whose certificates, logs and timestamps count.
    pub trusted_root: Option<String>,
    /// The addresses of the services.
    pub signing_config: Option<String>,
}

/// A statement that a trusted key must have signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TrustRequirement {
    /// From which commit the artifact was built.
    Provenance,
    /// That its tests passed.
    Tests,
    /// What has changed since an earlier version.
    Changes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustSettings {
    pub require: BTreeSet<TrustRequirement>,
    /// Whether files may differ from the commit.
    pub allow_uncommitted: bool,
    /// The SPDX ids of the licences that code may have. Empty if all are allowed.
    #[serde(default)]
    pub licenses: Vec<String>,
}

impl Default for TrustSettings {
    fn default() -> Self {
        Self {
            require: BTreeSet::from([TrustRequirement::Provenance, TrustRequirement::Tests]),
            allow_uncommitted: false,
            licenses: Vec::new(),
        }
    }
}

/// How each public key for ECDSA P-256 begins in Base64, and its length.
const KEY_START: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE";
const KEY_LENGTH: usize = 124;

pub(super) fn read_keys(
    reader: &mut TomlReader<'_>,
    root: &DeTable<'_>,
) -> BTreeMap<String, TrustedKey> {
    let mut keys = BTreeMap::new();
    let Some(table) = reader.table(root, "keys") else {
        return keys;
    };

    for (name, value) in table.iter() {
        let Some(settings) = reader.as_table(value, name.get_ref()) else {
            continue;
        };

        let [until, revoked] = ["until", "revoked"].map(|key| {
            settings
                .get(key)
                .and_then(|value| read_date(reader, key, value))
        });
        let replaced = reader.boolean(settings, "replaced").unwrap_or_default();
        let signs = read_signs(reader, settings);

        let owner = if settings.contains_key("identity") {
            reader.only(
                settings,
                "an identity",
                &[
                    "identity",
                    "issuer",
                    "repository",
                    "until",
                    "revoked",
                    "signs",
                ],
            );
            read_identity(reader, settings)
        } else {
            reader.only(
                settings,
                "a key",
                &["public", "until", "revoked", "replaced", "signs"],
            );
            read_public(reader, settings, value)
        };

        if let Some(owner) = owner {
            keys.insert(
                name.get_ref().to_string(),
                TrustedKey {
                    owner,
                    until,
                    revoked,
                    replaced,
                    signs,
                },
            );
        }
    }

    keys
}

/// A mistake never gives a key more rights.
fn read_signs(reader: &mut TomlReader<'_>, settings: &DeTable<'_>) -> BTreeSet<SignaturePurpose> {
    if !settings.contains_key("signs") {
        return SignaturePurpose::ALL.into();
    }
    let mut signs = BTreeSet::new();
    for value in reader.strings(settings, "signs").into_iter().flatten() {
        match value.get_ref().parse::<SignaturePurpose>() {
            Ok(purpose) => signs.extend([purpose]),
            Err(_) => reader.wrong(&value, "signs", SignaturePurpose::EXPECTED),
        }
    }
    signs
}

fn read_public(
    reader: &mut TomlReader<'_>,
    settings: &DeTable<'_>,
    key: &TomlValue<'_>,
) -> Option<KeyOwner> {
    let Some(public) = reader.string(settings, "public") else {
        if !settings.contains_key("public") {
            reader
                .problems
                .push(problems::missing_key(reader.span(key), "public", "a key"));
        }
        return None;
    };

    if public.get_ref().len() != KEY_LENGTH || !public.get_ref().starts_with(KEY_START) {
        reader.wrong(
            &public,
            "public",
            "a public key for ECDSA P-256 in Base64, as `runi artifact keys generate` writes it",
        );
        return None;
    }

    Some(KeyOwner::Key {
        public: public.into_inner(),
    })
}

fn read_identity(reader: &mut TomlReader<'_>, settings: &DeTable<'_>) -> Option<KeyOwner> {
    let identity = reader.string(settings, "identity")?;
    let issuer = reader.string(settings, "issuer").map_or_else(
        || KeylessIdentity::GITHUB.to_owned(),
        toml::Spanned::into_inner,
    );
    let repository = reader
        .string(settings, "repository")
        .map(toml::Spanned::into_inner);
    let new = KeylessIdentity {
        identity: identity.get_ref().clone(),
        issuer,
        repository,
    };
    if let Some(wanted) = new.problem() {
        reader.wrong(&identity, "identity", wanted);
        return None;
    }
    Some(KeyOwner::Identity(new))
}

pub(super) fn read_sigstore(reader: &mut TomlReader<'_>, root: &DeTable<'_>) -> SigstoreSettings {
    let Some(table) = reader.section(root, "sigstore", &["trusted_root", "signing_config"]) else {
        return SigstoreSettings::default();
    };
    let [trusted_root, signing_config] = ["trusted_root", "signing_config"]
        .map(|key| reader.string(table, key).map(toml::Spanned::into_inner));
    SigstoreSettings {
        trusted_root,
        signing_config,
    }
}

/// A date with or without quotes.
fn read_date(reader: &mut TomlReader<'_>, key: &str, value: &TomlValue<'_>) -> Option<Date> {
    let text = match value.get_ref() {
        DeValue::String(text) => text.to_string(),
        DeValue::Datetime(date) => date.to_string(),
        _ => String::new(),
    };
    reader.or_wrong(
        text.parse().ok(),
        value,
        key,
        "a date, such as `2027-03-31`",
    )
}

pub(super) fn read_policy(reader: &mut TomlReader<'_>, root: &DeTable<'_>) -> TrustSettings {
    let mut policy = TrustSettings::default();
    let Some(table) = reader.section(
        root,
        "policy",
        &["require", "allow_uncommitted", "licenses"],
    ) else {
        return policy;
    };

    if let Some(required) = reader.strings(table, "require") {
        policy.require.clear();
        for value in required {
            match value.get_ref().as_str() {
                "provenance" => policy.require.extend([TrustRequirement::Provenance]),
                "tests" => policy.require.extend([TrustRequirement::Tests]),
                "changes" => policy.require.extend([TrustRequirement::Changes]),
                _ => reader.wrong(&value, "require", "`provenance`, `tests` or `changes`"),
            }
        }
    }

    policy.licenses = reader
        .strings(table, "licenses")
        .into_iter()
        .flatten()
        .map(toml::Spanned::into_inner)
        .collect();
    policy.allow_uncommitted = reader
        .boolean(table, "allow_uncommitted")
        .unwrap_or_default();
    policy
}

#[cfg(test)]
mod tests {
    use super::super::read;
    use super::*;

    #[test]
    fn keys_and_the_policy_are_read() {
        let public = format!("{KEY_START}{}", "A".repeat(KEY_LENGTH - KEY_START.len()));
        let text = format!(
            "[keys.release]\npublic = \"{public}\"\nuntil = 2027-03-31\n[keys.old]\npublic = \"{public}\"\nrevoked = \"2026-01-02\"\n\
             [policy]\nrequire = [\"tests\"]\nallow_uncommitted = true\n"
        );

        let reading = read("Runi.toml", &text);
        assert_eq!(reading.diagnostics, vec![]);

        let dates: Vec<_> = reading
            .manifest
            .keys
            .values()
            .map(|key| (key.until, key.revoked))
            .map(|(a, b)| (a.is_some(), b.is_some()))
            .collect();
        assert_eq!(dates, [(false, true), (true, false)]);

        assert_eq!(
            reading.manifest.policy,
            TrustSettings {
                require: BTreeSet::from([TrustRequirement::Tests]),
                allow_uncommitted: true,
                licenses: Vec::new()
            }
        );
    }

    #[test]
    fn identities_are_read() {
        let workflow = "https://github.com/acme/orders/.github/workflows/release.yml@refs/tags/*";
        let reading = read(
            "Runi.toml",
            &format!(
                "[keys.ci]\nidentity = \"{workflow}\"\n[sigstore]\ntrusted_root = \"root.json\"\n"
            ),
        );
        assert_eq!(reading.diagnostics, vec![]);
        let KeyOwner::Identity(identity) = &reading.manifest.keys["ci"].owner else {
            unreachable!("it is an identity")
        };
        assert_eq!(
            (identity.issuer.as_str(), identity.repository()),
            (
                KeylessIdentity::GITHUB,
                Some("https://github.com/acme/orders")
            )
        );
        assert_eq!(
            reading.manifest.sigstore.trusted_root.as_deref(),
            Some("root.json")
        );
    }

    #[test]
    fn workflows_belong_to_a_repository() {
        let repository = |identity: &str| {
            let identity = KeylessIdentity {
                identity: identity.to_owned(),
                issuer: "https://issuer.example".to_owned(),
                repository: None,
            };
            assert_eq!(identity.problem(), None);
            identity.repository().map(str::to_owned)
        };
        let of = |text: &str| Some(text.to_owned());
        assert_eq!(
            repository("https://git.example/a/b/.github/workflows/c.yml@refs/heads/main"),
            of("https://git.example/a/b")
        );
        assert_eq!(
            repository("https://gitlab.com/a/b//.gitlab-ci.yml@refs/heads/main"),
            of("https://gitlab.com/a/b")
        );
        assert_eq!(repository("ann@example.com"), None);
    }

    #[test]
    fn mistakes_are_reported() {
        for text in [
            "[keys.a]\n",
            "[keys.a]\npublic = \"abc\"",
            "[keys.a]\nuntil = 5",
            "[policy]\nrequire = [\"luck\"]",
            "[policy]\nrequires = []",
            "[keys.a]\nidentity = \"*\"",
            "[keys.a]\nidentity = \"https://github.com/acme*\"",
            "[keys.a]\nidentity = \"https://github.com/acme/orders/.github/workflows/*@refs/heads/main\"",
            "[keys.a]\nidentity = \"a@b.example\"\npublic = \"x\"",
            "[keys.a]\nidentity = \"https://github.com/acme/orders/.github/workflows/release.yml\"",
            "[keys.a]\nidentity = \"a@b.example\"\nissuer = \"https://c.example\"\nrepository = \"acme/orders\"",
            "[sigstore]\nroot = \"x\"",
            "[publish]\nto = \"x\"",
        ] {
            assert!(!read("Runi.toml", text).diagnostics.is_empty(), "{text}");
        }
    }
}
