//! `*.herd` files: teams that share the cluster, and their limits. Each TOML file describes one
//! herd.

use super::budget::CostBudget;
use super::manifest::{is_secret_reference, read_inference, read_keys};
use super::permission::Permission;
use super::processing::ProcessingDetails;
use super::toml_reader::{TomlReader, span_of};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange};
use runi_model::diagnostics::workspace as problems;
use runi_model::name::slug;
use runi_model::size::parse_bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use toml::de::{DeTable, DeValue};

/// The masks that a policy may use; the names of [`runi_model::contract::Mask`].
const MASKS: &[&str] = &[
    "null",
    "redact",
    "hash",
    "tokenise",
    "encrypt",
    "partial",
    "generalise",
];
/// An upper limit, because a requirement that exceeds the number of approvers could never be
/// lowered again.
const MAX_APPROVALS: u32 = 10;
const ROLE_KEYS: &[&str] = &["members", "can", "only", "environments"];

/// A team's namespace on a cluster: its quotas, roles, isolation and masking policy.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Herd {
    /// Unique in the workspace.
    pub name: String,
    /// Its purpose.
    pub doc: String,
    pub quotas: HerdQuotas,
    #[serde(default)]
    pub budget: CostBudget,
    /// Members and permissions by role.
    pub roles: BTreeMap<String, HerdRole>,
    /// The locations that other herds may read.
    #[serde(default)]
    pub readers: Vec<ReadGrant>,
    /// The number of other users who must approve a change on a cluster.
    #[serde(default)]
    pub approvals: u32,
    pub isolation: SliceIsolation,
    pub secrets: Vec<String>,
    pub masking: MaskingPolicy,
    pub permissions: HerdPermissions,
    /// `[privacy] inference = "deny"`, for its scenarios.
    pub denies_inference: bool,
    /// The manually maintained part of the record of processing activities.
    pub processing: ProcessingDetails,
}

/// Upper limits; `None` means the limit of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct HerdQuotas {
    /// CPU in millicores.
    pub cpu_milli: Option<u64>,
    pub memory_bytes: Option<u64>,
    /// The disk throughput per slice in bytes per second, for reads and for writes. The other
    /// limits apply to all slices together.
    pub io_bytes: Option<u64>,
    /// The number of simultaneous slices.
    pub slices: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct HerdRole {
    /// Users and groups, such as `@ada`.
    pub members: Vec<String>,
    /// The role's permissions.
    pub can: BTreeSet<Permission>,
    /// The environments in which the role applies. `None` means all.
    #[serde(default)]
    pub environments: Option<BTreeSet<String>>,
}

impl HerdRole {
    /// Whether the role applies in an environment. Names are compared as slugs, as on a cluster.
    #[must_use]
    pub fn applies_in(&self, environment: &str) -> bool {
        let wanted = slug(environment);
        self.environments
            .as_ref()
            .is_none_or(|names| names.iter().any(|name| slug(name) == wanted))
    }
}

/// An entry of `[readers]`, which lets another herd read this herd's datasets on a cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReadGrant {
    pub herd: String,
    /// The reader's environment. `None` means the environment of the dataset.
    pub environment: Option<String>,
    /// The location of a dataset, a directory with datasets, or `*` for all.
    pub location: String,
}

/// The isolation of slices from each other.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct SliceIsolation {
    pub network: NetworkPolicy,
    /// The labels that a node must have.
    pub nodes: BTreeMap<String, String>,
    /// The node taints that the herd's scenarios tolerate.
    #[serde(default)]
    pub tolerates: BTreeSet<String>,
    /// Whether its scenarios may only run on nodes that enforce all limits.
    pub strict: bool,
}

/// What slices can reach.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkPolicy {
    #[default]
    Nothing,
    /// Only these hosts, with their ports, such as `db.example.com:5432`.
    Hosts(Vec<String>),
    Everything,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct MaskingPolicy {
    /// The secret reference of the key for `hash` and `tokenise`. `None` uses the environment's
    /// key.
    pub key: Option<String>,
    /// The secret reference of the key for `encrypt`. `None` uses the environment's key.
    pub encryption_key: Option<String>,
    /// The mask that a sink must apply to each category of personal data.
    pub policy: BTreeMap<String, String>,
}

/// Permissions beyond the default.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct HerdPermissions {
    /// Whether the quarantine may contain rows as they were read.
    pub raw_quarantine: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedHerd {
    /// `None` when the name is missing.
    pub herd: Option<Herd>,
    pub name_range: Option<TextRange>,
    pub diagnostics: Vec<Diagnostic>,
}

/// Parses a herd file. `path` is used in diagnostics.
#[must_use]
pub fn read(path: &str, text: &str) -> ParsedHerd {
    let mut reader = TomlReader::new(path);
    let root = reader.parse(text);
    reader.deny_unknown_keys(
        &root,
        "a herd",
        &[
            "name",
            "doc",
            "quotas",
            "budget",
            "roles",
            "readers",
            "approvals",
            "isolation",
            "secrets",
            "masking",
            "privacy",
            "permissions",
        ],
    );

    let name = reader.string(&root, "name");
    if name.is_none() && !root.contains_key("name") && reader.problems.is_empty() {
        reader.problems.push(problems::missing_key(
            DiagnosticSpan::file(path),
            "name",
            "a herd",
        ));
    }

    let mut herd = Herd {
        doc: reader
            .string(&root, "doc")
            .map(toml::Spanned::into_inner)
            .unwrap_or_default(),
        ..Herd::default()
    };
    read_quotas(&mut reader, &root, &mut herd.quotas);
    herd.budget = CostBudget::read(&mut reader, &root);
    read_roles(&mut reader, &root, &mut herd.roles);
    herd.readers = read_readers(&mut reader, &root);
    herd.approvals = read_approvals(&mut reader, &root);

    if let Some(table) = reader.section(
        &root,
        "isolation",
        &["network", "nodes", "tolerates", "strict"],
    ) {
        herd.isolation.network = read_network(&mut reader, table);
        herd.isolation.strict = reader.boolean(table, "strict").unwrap_or_default();
        herd.isolation.tolerates = reader
            .strings(table, "tolerates")
            .into_iter()
            .flatten()
            .map(toml::Spanned::into_inner)
            .collect();
        if let Some(nodes) = reader.table(table, "nodes") {
            herd.isolation.nodes = reader.scalars(nodes);
        }
    }

    for secret in reader.strings(&root, "secrets").unwrap_or_default() {
        if is_secret_reference(secret.get_ref()) {
            herd.secrets.push(secret.into_inner());
        } else {
            reader
                .problems
                .push(problems::literal_secret(reader.span(&secret), "secrets"));
        }
    }

    read_masking(&mut reader, &root, &mut herd.masking);
    herd.denies_inference = read_inference(&mut reader, &root);
    herd.processing = ProcessingDetails::read(&mut reader, &root);
    if let Some(table) = reader.section(&root, "permissions", &["raw_quarantine"]) {
        herd.permissions.raw_quarantine =
            reader.boolean(table, "raw_quarantine").unwrap_or_default();
    }

    let name_range = name.as_ref().map(span_of);
    let herd = name.map(|name| Herd {
        name: name.into_inner(),
        ..herd
    });
    ParsedHerd {
        herd,
        name_range,
        diagnostics: reader.finish(),
    }
}

fn read_network(reader: &mut TomlReader<'_>, table: &DeTable<'_>) -> NetworkPolicy {
    match table.get("network").map(|value| value.get_ref()) {
        None | Some(DeValue::Boolean(false)) => NetworkPolicy::Nothing,
        Some(DeValue::Boolean(true)) => NetworkPolicy::Everything,
        Some(_) => {
            let is_host = |text: &str| {
                let is_name = |host: &str| {
                    !host.is_empty()
                        && host
                            .chars()
                            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
                };
                let is_special = |address: std::net::Ipv4Addr| {
                    address.octets()[0] == 0 || address.octets()[0] >= 224
                };
                text.rsplit_once(':').is_some_and(|(host, port)| {
                    is_name(host)
                        && !host.parse().is_ok_and(is_special)
                        && port.parse::<u16>().is_ok_and(|port| port > 0)
                })
            };

            let hosts = reader.strings(table, "network").unwrap_or_default();
            for host in hosts.iter().filter(|host| !is_host(host.get_ref())) {
                reader.report_invalid(
                    host,
                    "network",
                    "`true`, `false` or host names or IPv4 addresses with ports, such as \
                     `[\"db.example.com:5432\"]`",
                );
            }

            let mut known = BTreeSet::new();
            NetworkPolicy::Hosts(
                hosts
                    .into_iter()
                    .map(toml::Spanned::into_inner)
                    .filter(|host| is_host(host) && known.insert(host.clone()))
                    .collect(),
            )
        }
    }
}

fn read_quotas(reader: &mut TomlReader<'_>, root: &DeTable<'_>, quotas: &mut HerdQuotas) {
    let Some(table) = reader.section(root, "quotas", &["cpu", "memory", "io", "slices"]) else {
        return;
    };

    let mut amount = |key: &str, wanted: &str, parse: fn(&str) -> Option<u64>| {
        let value = table.get(key)?;
        let text = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => number.as_str().to_owned(),
            DeValue::Float(number) => number.as_str().to_owned(),
            _ => String::new(),
        };
        reader.ok_or_report(parse(&text), value, key, wanted)
    };

    quotas.cpu_milli = amount("cpu", "cores, such as `2`, `0.5` or `\"500m\"`", parse_cpu);
    quotas.memory_bytes = amount(
        "memory",
        "an amount of memory, such as `\"512MiB\"`",
        parse_bytes,
    );
    quotas.io_bytes = amount(
        "io",
        "an amount per second, such as `\"100MiB\"`",
        parse_bytes,
    );
    quotas.slices = amount("slices", "a whole number", |text| text.parse().ok());
}

fn read_roles(
    reader: &mut TomlReader<'_>,
    root: &DeTable<'_>,
    roles: &mut BTreeMap<String, HerdRole>,
) {
    let Some(table) = reader.table(root, "roles") else {
        return;
    };

    for (name, value) in table.iter() {
        let strings = |values: Option<Vec<toml::Spanned<String>>>| {
            values
                .unwrap_or_default()
                .into_iter()
                .map(toml::Spanned::into_inner)
                .collect()
        };
        let role = match value.get_ref() {
            DeValue::Array(_) | DeValue::String(_) => HerdRole {
                members: strings(reader.strings(table, name.get_ref())),
                can: Permission::READ.iter().copied().collect(),
                environments: None,
            },
            _ => {
                let Some(role) = reader.as_table(value, name.get_ref()) else {
                    continue;
                };
                reader.deny_unknown_keys(role, "a role", ROLE_KEYS);
                let can = read_permissions(reader, role);
                HerdRole {
                    members: strings(reader.strings(role, "members")),
                    can,
                    environments: reader
                        .strings(role, "environments")
                        .map(|names| names.into_iter().map(toml::Spanned::into_inner).collect()),
                }
            }
        };

        roles.insert(name.get_ref().to_string(), role);
    }
}

/// Reads `[readers]`, which maps `HERD` or `"HERD@ENVIRONMENT"` to locations.
fn read_readers(reader: &mut TomlReader<'_>, root: &DeTable<'_>) -> Vec<ReadGrant> {
    let Some(table) = reader.table(root, "readers") else {
        return Vec::new();
    };

    let mut grants = Vec::new();
    for (name, _) in table.iter() {
        let name: &str = name.get_ref();
        let (herd, environment) = match name.rsplit_once('@') {
            Some((herd, environment)) => (herd, Some(environment)),
            None => (name, None),
        };

        for location in reader.strings(table, name).unwrap_or_default() {
            let text = location.get_ref();
            if text.is_empty() || text != "*" && text.contains('*') {
                let wanted = "the location of a dataset, a directory with datasets, or `\"*\"`";
                reader.report_invalid(&location, name, wanted);
                continue;
            }
            grants.push(ReadGrant {
                herd: herd.to_owned(),
                environment: environment.map(str::to_owned),
                location: location.into_inner(),
            });
        }
    }
    grants.sort();
    grants
}

fn read_approvals(reader: &mut TomlReader<'_>, root: &DeTable<'_>) -> u32 {
    let Some(table) = reader.section(root, "approvals", &["required"]) else {
        return 0;
    };
    let Some(value) = table.get("required") else {
        return 0;
    };
    let required = value
        .get_ref()
        .as_integer()
        .and_then(|number| number.as_str().parse().ok())
        .filter(|number| *number <= MAX_APPROVALS);
    reader
        .ok_or_report(
            required,
            value,
            "required",
            &format!("a whole number from 0 to {MAX_APPROVALS}"),
        )
        .unwrap_or_default()
}

/// Reads a role's permissions: `can` adds to `read`, while `only` is the complete list.
fn read_permissions(reader: &mut TomlReader<'_>, role: &DeTable<'_>) -> BTreeSet<Permission> {
    let (key, given) = if role.contains_key("only") {
        ("only", &[][..])
    } else {
        ("can", Permission::READ)
    };
    if let Some(can) = role.get("can").filter(|_| key == "only") {
        reader.report_invalid(can, "can", "either `can`, which adds to `read`, or `only`");
    }
    let mut permissions: BTreeSet<Permission> = given.iter().copied().collect();
    for word in reader.strings(role, key).unwrap_or_default() {
        match Permission::named(word.get_ref()) {
            Ok(named) => permissions.extend(named),
            Err(wanted) => reader.report_invalid(&word, key, &wanted.to_string()),
        }
    }
    permissions
}

fn read_masking(reader: &mut TomlReader<'_>, root: &DeTable<'_>, masking: &mut MaskingPolicy) {
    let Some(table) = reader.section(root, "masking", &["key", "encryption_key", "policy"]) else {
        return;
    };
    (masking.key, masking.encryption_key) = read_keys(reader, table, "key");
    let Some(policy) = reader.table(table, "policy") else {
        return;
    };
    for (category, value) in policy.iter() {
        let Some(mask) = reader.as_string(value, category.get_ref()) else {
            continue;
        };
        if MASKS.contains(&mask.as_str()) {
            masking.policy.insert(category.get_ref().to_string(), mask);
        } else {
            reader.report_invalid(
                value,
                category.get_ref(),
                "one of `null`, `redact`, `hash`, `tokenise`, `encrypt`, `partial`, `generalise`",
            );
        }
    }
}

/// Converts `2`, `0.5` and `500m` to millicores.
#[must_use]
pub fn parse_cpu(text: &str) -> Option<u64> {
    if let Some(milli) = text.strip_suffix('m') {
        return milli.parse().ok();
    }
    let (whole, rest) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |t: &str| !t.is_empty() && t.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(rest) || rest.len() > 3 {
        return None;
    }
    whole
        .parse::<u64>()
        .ok()?
        .checked_mul(1000)?
        .checked_add(format!("{rest:0<3}").parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_herd_with_all_settings_is_read() {
        let reading = read(
            "herds/finance.herd",
            r#"
name = "finance"
secrets = ["secret://finance/warehouse#password"]
[quotas]
cpu = 2.5
memory = "512MiB"
[roles]
support = ["@support"]
owner = { members = ["@ada"], can = ["run", "approve"] }
[isolation]
network = true
[masking]
key = "secret://finance/mask-key"
encryption_key = "secret://finance/encryption-key"
policy = { email = "hash" }
[permissions]
raw_quarantine = true
"#,
        );

        assert_eq!(reading.diagnostics, vec![]);
        let herd = reading.herd.unwrap();
        assert_eq!(
            (herd.quotas.cpu_milli, herd.quotas.memory_bytes),
            (Some(2500), Some(512 << 20))
        );
        assert!(
            herd.roles["owner"].can.contains(&Permission::ApplyHerd)
                && !herd.roles["support"].can.contains(&Permission::ApplyHerd)
        );
        assert_eq!(herd.roles["support"].members, ["@support"]);
        assert_eq!(herd.masking.policy["email"], "hash");
        assert!(herd.permissions.raw_quarantine);
    }

    #[test]
    fn the_network_is_all_nothing_or_a_list() {
        let read = |value: &str| {
            let reading = read(
                "herds/a.herd",
                &format!("name = \"a\"\n[isolation]\nnetwork = {value}\n"),
            );
            (
                reading.herd.unwrap().isolation.network,
                reading.diagnostics.len(),
            )
        };

        assert_eq!(
            [read("false"), read("true")],
            [(NetworkPolicy::Nothing, 0), (NetworkPolicy::Everything, 0)]
        );
        assert_eq!(
            read("[\"db.example.com:5432\"]"),
            (
                NetworkPolicy::Hosts(vec!["db.example.com:5432".to_owned()]),
                0
            )
        );

        for wrong in [
            "[\"db.example.com\"]",
            "[\"0.0.0.0:80\"]",
            "[\"https://a:1\"]",
            "[\"a:0\"]",
            "7",
        ] {
            assert_eq!(
                read(wrong),
                (NetworkPolicy::Hosts(Vec::new()), 1),
                "{wrong}"
            );
        }
    }

    #[test]
    fn a_herd_needs_a_name() {
        let reading = read("herds/x.herd", "[quotas]\ncpu = 1\n");
        assert_eq!(reading.herd, None);
        assert_eq!(reading.diagnostics[0].code, "E0604");
    }

    #[test]
    fn an_invalid_amount_is_reported_at_its_span() {
        let text = "name = \"a\"\n[quotas]\nmemory = \"lots\"\n";
        let reading = read("herds/a.herd", text);
        let range = reading.diagnostics[0].span.text_range().unwrap();
        assert_eq!(
            (reading.diagnostics[0].code.as_str(), &text[range]),
            ("E0603", "\"lots\"")
        );
    }
}
