//! Merges the settings of an environment with those that the process has inherited.
//!
//! `object_store` has several ways to set an endpoint, a region or credentials, and prefers them in
//! a fixed order. So an inherited setting can win over a configured one with another name, unless
//! it is removed.

use object_store::aws::AmazonS3ConfigKey as Aws;
use object_store::azure::AzureConfigKey as Azure;
use object_store::gcp::GoogleConfigKey as Google;
use std::str::FromStr;

/// A name in lower case, and its value.
pub(super) type Setting = (String, String);

/// The ways to set one thing, each with the keys that it needs.
type Alternatives<K> = &'static [&'static [K]];

const AWS: &[Alternatives<Aws>] = &[
    &[&[Aws::S3Endpoint], &[Aws::Endpoint]],
    &[&[Aws::Region], &[Aws::DefaultRegion]],
    &[
        // This comes first, so that configured keys never get an inherited session token.
        &[Aws::AccessKeyId, Aws::SecretAccessKey],
        &[Aws::AccessKeyId, Aws::SecretAccessKey, Aws::Token],
        &[Aws::RoleArn, Aws::WebIdentityTokenFile],
        &[Aws::ContainerCredentialsRelativeUri],
        &[
            Aws::ContainerCredentialsFullUri,
            Aws::ContainerAuthorizationTokenFile,
        ],
        &[Aws::SkipSignature],
    ],
];

const AZURE: &[Alternatives<Azure>] = &[
    &[
        &[Azure::UseEmulator],
        &[Azure::Endpoint],
        &[Azure::UseFabricEndpoint],
    ],
    &[
        &[
            Azure::FabricTokenServiceUrl,
            Azure::FabricWorkloadHost,
            Azure::FabricSessionToken,
            Azure::FabricClusterIdentifier,
        ],
        &[Azure::Token],
        &[Azure::AccessKey],
        &[Azure::SasKey],
        // Every run in a cluster inherits a token file, so a client secret must come first.
        &[Azure::ClientId, Azure::AuthorityId, Azure::ClientSecret],
        &[
            Azure::ClientId,
            Azure::AuthorityId,
            Azure::FederatedTokenFile,
        ],
        &[Azure::UseAzureCli],
        &[Azure::SkipSignature],
    ],
];

const GOOGLE: &[Alternatives<Google>] = &[&[
    &[Google::ServiceAccount],
    &[Google::ServiceAccountKey],
    &[Google::ApplicationCredentials],
    &[Google::SkipSignature],
]];

/// Returns the configured settings, and the inherited ones that do not conflict with them.
pub(super) fn merge(mut inherited: Vec<Setting>, configured: Vec<Setting>) -> Vec<Setting> {
    remove_overridden(&mut inherited, &configured, AWS);
    remove_overridden(&mut inherited, &configured, AZURE);
    remove_overridden(&mut inherited, &configured, GOOGLE);

    inherited.extend(configured);
    inherited
}

/// Removes the inherited settings of one provider that the configured ones replace.
///
/// The environment chooses the first alternative that it sets at least in part, and that is
/// complete. Inherited settings may complete it: a role needs the token file of a cluster run, and
/// a key ID may take its secret from the shell.
fn remove_overridden<K: FromStr + PartialEq + 'static>(
    inherited: &mut Vec<Setting>,
    configured: &[Setting],
    groups: &[Alternatives<K>],
) {
    let replaced: Vec<K> = configured
        .iter()
        .filter_map(|(name, _)| name.parse().ok())
        .collect();
    inherited.retain(|(name, _)| !name.parse::<K>().is_ok_and(|key| replaced.contains(&key)));

    let own: Vec<K> = enabled_keys(configured);
    let ambient: Vec<K> = enabled_keys(inherited);
    for alternatives in groups {
        let chosen = alternatives.iter().find(|keys| {
            keys.iter().any(|key| own.contains(key))
                && keys
                    .iter()
                    .all(|key| own.contains(key) || ambient.contains(key))
        });
        let Some(chosen) = chosen else {
            continue;
        };

        let conflicts =
            |key: K| !chosen.contains(&key) && alternatives.iter().any(|keys| keys.contains(&key));
        inherited.retain(|(name, _)| !name.parse::<K>().is_ok_and(conflicts));
    }
}

/// The keys of the settings that are neither empty nor switched off.
fn enabled_keys<K: FromStr>(settings: &[Setting]) -> Vec<K> {
    const OFF: [&str; 6] = ["", "0", "false", "off", "no", "n"];
    settings
        .iter()
        .filter(|(_, value)| !OFF.iter().any(|off| value.eq_ignore_ascii_case(off)))
        .filter_map(|(name, _)| name.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `name` or `name=value`, separated by spaces.
    fn settings(text: &str) -> Vec<Setting> {
        text.split_whitespace()
            .map(|setting| setting.split_once('=').unwrap_or((setting, "true")))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    #[track_caller]
    fn assert_keeps(configured: &str, inherited: &str, kept: &str) {
        assert_eq!(
            merge(settings(inherited), settings(configured)),
            settings(&format!("{kept} {configured}"))
        );
    }

    #[test]
    fn a_configured_setting_replaces_every_inherited_spelling() {
        assert_keeps(
            "aws_endpoint_url",
            "aws_endpoint_url_s3 aws_endpoint aws_region",
            "aws_region",
        );
        assert_keeps(
            "aws_default_region",
            "aws_region aws_endpoint",
            "aws_endpoint",
        );
        assert_keeps("azure_endpoint", "azure_storage_use_emulator", "");
        assert_keeps(
            "azure_storage_use_emulator=false",
            "azure_endpoint",
            "azure_endpoint",
        );
    }

    #[test]
    fn configured_credentials_replace_inherited_ones() {
        let session = "aws_access_key_id aws_secret_access_key aws_session_token";
        assert_keeps("aws_access_key_id aws_secret_access_key", session, "");
        assert_keeps("aws_region", session, session);
        assert_keeps("aws_role_arn aws_web_identity_token_file", session, "");
        assert_keeps(
            "azure_client_id azure_tenant_id azure_storage_client_secret",
            "azure_federated_token_file azure_storage_account_key",
            "",
        );
        assert_keeps("google_service_account_key", "google_service_account", "");
    }

    #[test]
    fn inherited_settings_complete_configured_credentials() {
        let keys = "aws_access_key_id aws_secret_access_key";
        let tokens = "aws_web_identity_token_file azure_federated_token_file";
        assert_keeps("aws_access_key_id", keys, "aws_secret_access_key");
        assert_keeps(
            "aws_role_arn azure_client_id azure_tenant_id",
            tokens,
            tokens,
        );
        // Outside of a cluster, there is no token for the role.
        assert_keeps("aws_role_arn", keys, keys);
    }
}
