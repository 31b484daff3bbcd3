//! `[keys]`, `[policy]` and `[sigstore]`: the trusted signers, and the attestations that artifacts
//! need.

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
    /// The last day on which its signatures are valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Date>,
    /// The revocation date. Revocation also invalidates earlier signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<Date>,
    /// Whether `runi artifact keys rotate` has replaced it. It is then not used for new signatures.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// What it is trusted to sign.
    pub signs: BTreeSet<SignaturePurpose>,
}

/// The purpose of a signature. A key on a node that runs pipelines should not be able to sign the
/// artifacts that run there.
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

/// A string that is not the name of a [`SignaturePurpose`].
#[derive(Debug, thiserror::Error)]
#[error("use {}", SignaturePurpose::EXPECTED)]
pub struct UnknownSignaturePurpose;

impl std::str::FromStr for SignaturePurpose {
    type Err = UnknownSignaturePurpose;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|purpose| purpose.as_str() == text)
            .ok_or(UnknownSignaturePurpose)
    }
}

impl TrustedKey {
    /// A key that never expires and is trusted for all purposes.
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

    /// Why its signatures are rejected, such as `expired on 2026-01-01`. `None` if they are valid.
    #[must_use]
    pub fn rejection_reason(&self, purpose: SignaturePurpose, today: Date) -> Option<String> {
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

/// How a signer is identified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum KeyOwner {
    Key {
        /// In Base64, as `runi artifact keys generate` writes it.
        public: String,
    },
    Identity(KeylessIdentity),
}

/// An identity for keyless signing with Sigstore, such as a GitHub Actions workflow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeylessIdentity {
    /// A workflow URL with its branch or tag, or an email address. A trailing `*` matches any
    /// branch or tag.
    pub identity: String,
    /// The URL of the OIDC issuer.
    pub issuer: String,
    /// The URL of the repository that runs the workflow, if another repository defines it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
}

impl KeylessIdentity {
    /// The OIDC issuer of GitHub Actions.
    pub const GITHUB: &str = "https://token.actions.githubusercontent.com";

    /// Validates the identity. Returns a description of the expected form if it is invalid.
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

/// The workflow directory of a GitHub repository.
const WORKFLOWS: &str = "/.github/workflows/";

/// The configuration of a private Sigstore instance, as paths relative to `Runi.toml`. The public
/// instance is the default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SigstoreSettings {
    /// The trusted root: the certificate authorities, transparency logs and timestamp authorities.
    pub trusted_root: Option<String>,
    /// The signing configuration, with the service URLs.
    pub signing_config: Option<String>,
}

/// An attestation that a trusted key must have signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TrustRequirement {
    /// The commit from which the artifact was built.
    Provenance,
    /// The artifact's tests passed.
    Tests,
    /// The changes since an earlier version.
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

/// The Base64 prefix and length of every ECDSA P-256 public key.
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
            reader.deny_unknown_keys(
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
            reader.deny_unknown_keys(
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

/// Reads `signs`. Invalid values never widen a key's purposes.
fn read_signs(reader: &mut TomlReader<'_>, settings: &DeTable<'_>) -> BTreeSet<SignaturePurpose> {
    if !settings.contains_key("signs") {
        return SignaturePurpose::ALL.into();
    }
    let mut signs = BTreeSet::new();
    for value in reader.strings(settings, "signs").into_iter().flatten() {
        match value.get_ref().parse::<SignaturePurpose>() {
            Ok(purpose) => signs.extend([purpose]),
            Err(_) => reader.report_invalid(&value, "signs", SignaturePurpose::EXPECTED),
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
        reader.report_invalid(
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
        reader.report_invalid(&identity, "identity", wanted);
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
    reader.ok_or_report(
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
                _ => reader.report_invalid(&value, "require", "`provenance`, `tests` or `changes`"),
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
