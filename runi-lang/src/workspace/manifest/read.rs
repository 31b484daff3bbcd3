//! Reads `Runi.toml`.
//!
//! Reading never fails. Each problem becomes a diagnostic with its exact location, and the rest is
//! still used, so that a typo in `[env.prod]` does not hide the problems of a feature.

use super::{EDITIONS, EndpointOverride, Environment, LintLevel, SecretSource, WorkspaceManifest};
use super::{connections, datasets, packages, stores, trust, variables};
use crate::check::location::embedded_credentials;
use crate::workspace::files::leaves_workspace;
use crate::workspace::processing::{self, ProcessingDetails};
use crate::workspace::toml_reader::{TomlReader, TomlValue, span_of};
use runi_model::diagnostic::{Diagnostic, Severity, TextRange};
use runi_model::diagnostics::workspace as problems;
use runi_model::diagnostics::{all, find};
use runi_model::ir::{is_bucket, scheme};
use runi_model::name::slug;
use runi_model::text::quoted;
use std::collections::BTreeMap;
use toml::de::{DeTable, DeValue};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ParsedManifest {
    /// The settings that could be read.
    pub manifest: WorkspaceManifest,
    /// Whether the file has a `name`. Otherwise, the manifest has the default one.
    pub has_name: bool,
    pub diagnostics: Vec<Diagnostic>,
    /// The range of each rebinding's key, by `(environment, key)`.
    pub rebinds: BTreeMap<(String, String), TextRange>,
}

/// Parses a manifest. `path` is used in diagnostics.
#[must_use]
pub fn read(path: &str, text: &str) -> ParsedManifest {
    let mut reader = TomlReader::new(path);
    let mut manifest = WorkspaceManifest::default();
    let mut rebinds = BTreeMap::new();
    let root = reader.parse(text);

    let tables = [
        "workspace",
        "paths",
        "vars",
        "env",
        "lints",
        "packages",
        "plugins",
        "privacy",
        "lineage",
        "compatibility",
        "keys",
        "policy",
        "sigstore",
        "publish",
    ];
    reader.deny_unknown_keys(&root, "the manifest", &tables);

    read_workspace(&mut reader, &root, &mut manifest);
    read_paths(&mut reader, &root, &mut manifest);
    read_environments(&mut reader, &root, &mut manifest.environments, &mut rebinds);
    read_lints(&mut reader, &root, &mut manifest);
    manifest.denies_inference = read_inference(&mut reader, &root);
    manifest.processing = ProcessingDetails::read(&mut reader, &root);
    manifest.packages = packages::read(&mut reader, &root);
    manifest.plugins = super::plugins::read(&mut reader, &root);
    manifest.compatibility = super::compatibility::read(&mut reader, &root);
    manifest.keys = trust::read_keys(&mut reader, &root);
    manifest.policy = trust::read_policy(&mut reader, &root);
    manifest.sigstore = trust::read_sigstore(&mut reader, &root);
    if let Some(lineage) = reader.section(&root, "lineage", &["records"]) {
        manifest.record_lineage = reader.boolean(lineage, "records").unwrap_or_default();
    }
    if let Some(publish) = reader.section(&root, "publish", &["registry"]) {
        manifest.registry = reader
            .string(publish, "registry")
            .map(toml::Spanned::into_inner);
    }

    let has_name = root
        .get("workspace")
        .and_then(|table| table.get_ref().as_table())
        .is_some_and(|table| table.contains_key("name"));
    ParsedManifest {
        manifest,
        has_name,
        diagnostics: reader.finish(),
        rebinds,
    }
}

fn read_workspace(
    reader: &mut TomlReader<'_>,
    root: &DeTable<'_>,
    manifest: &mut WorkspaceManifest,
) {
    let Some(table) = reader.section(
        root,
        "workspace",
        &["name", "edition", "version", "license"],
    ) else {
        return;
    };

    let name = |text: &str| {
        (!text.contains(char::is_control) && !slug(text).is_empty()).then(|| text.to_owned())
    };
    if let Some(name) = reader.parsed(
        table,
        "name",
        "a single-line string with a letter or a digit",
        name,
    ) {
        manifest.name = name;
    }

    manifest.license = reader
        .string(table, "license")
        .map(toml::Spanned::into_inner);

    let edition = |text: &str| EDITIONS.contains(&text).then(|| text.to_owned());
    if let Some(edition) = reader.parsed(
        table,
        "edition",
        &format!("one of {}", quoted(EDITIONS)),
        edition,
    ) {
        manifest.edition = edition;
    }

    manifest.version = reader.parsed(
        table,
        "version",
        "three numbers, such as `\"1.2.0\"`",
        |text| text.parse().ok(),
    );
}

fn read_paths(reader: &mut TomlReader<'_>, root: &DeTable<'_>, manifest: &mut WorkspaceManifest) {
    let Some(table) = reader.section(
        root,
        "paths",
        &["contracts", "features", "herds", "exclude"],
    ) else {
        return;
    };

    for (key, target) in [
        ("contracts", &mut manifest.contracts),
        ("features", &mut manifest.features),
        ("herds", &mut manifest.herds),
        ("exclude", &mut manifest.exclude),
    ] {
        let Some(values) = reader.strings(table, key) else {
            continue;
        };
        target.clear();
        for value in values {
            if key != "exclude" && leaves_workspace(value.get_ref()) {
                reader.report_invalid(&value, key, "a path inside the workspace");
            } else if key == "exclude" && globset::Glob::new(value.get_ref()).is_err() {
                reader.report_invalid(&value, key, "a glob, such as `drafts/**`");
            } else {
                target.push(value.into_inner().trim_end_matches('/').to_owned());
            }
        }
    }
}

/// Reads all environments, each after its `base`.
fn read_environments(
    reader: &mut TomlReader<'_>,
    root: &DeTable<'_>,
    environments: &mut BTreeMap<String, Environment>,
    rebinds: &mut BTreeMap<(String, String), TextRange>,
) {
    let mut common = Environment::default();
    if let Some(vars) = reader.table(root, "vars") {
        variables::read(reader, vars, &mut common.vars);
    }

    let mut open: BTreeMap<&str, &DeTable<'_>> = BTreeMap::new();
    if let Some(all) = reader.table(root, "env") {
        open.extend(all.iter().filter_map(|(name, value)| {
            Some((
                name.get_ref().as_ref(),
                reader.as_table(value, name.get_ref())?,
            ))
        }));
    }
    if !open.contains_key(common.name.as_str()) {
        environments.insert(common.name.clone(), common.clone());
    }

    while !open.is_empty() {
        let base = |table: &DeTable<'_>| {
            table
                .get("base")
                .and_then(|base| base.get_ref().as_str().map(str::to_owned))
        };
        let is_ready = |table: &DeTable<'_>| {
            base(table).is_none_or(|base| {
                environments.contains_key(&base) && !open.contains_key(base.as_str())
            })
        };

        let next = open
            .iter()
            .find(|(_, table)| is_ready(table))
            .or_else(|| open.iter().next())
            .map(|(name, _)| *name);
        let Some((name, table)) = next.and_then(|name| open.remove_entry(name)) else {
            break;
        };

        let base = reader.string(table, "base");
        let wanted = "the name of an environment that exists and is not based on this one";
        let known = base.as_ref().and_then(|base| {
            reader.ok_or_report(environments.get(base.get_ref()), base, "base", wanted)
        });
        let start = Environment {
            name: name.to_owned(),
            base: base.map(toml::Spanned::into_inner),
            ..known.unwrap_or(&common).clone()
        };

        environments.insert(
            name.to_owned(),
            read_environment(reader, start, table, rebinds),
        );
    }
}

/// Applies an environment's settings on top of `environment`, which holds those of its base.
fn read_environment(
    reader: &mut TomlReader<'_>,
    mut environment: Environment,
    table: &DeTable<'_>,
    rebinds: &mut BTreeMap<(String, String), TextRange>,
) -> Environment {
    let name = environment.name.clone();
    let known = [
        "base",
        "outputs",
        "staging",
        "vars",
        "sources",
        "sinks",
        "datasets",
        "alerts",
        "connections",
        "stores",
        "secrets",
        "mask_key",
        "encryption_key",
    ];
    reader.deny_unknown_keys(table, &format!("`[env.{name}]`"), &known);

    if let Some(outputs) = reader.string(table, "outputs") {
        let is_valid = is_output_location(outputs.get_ref());
        if !is_valid {
            reader.report_invalid(
                &outputs,
                "outputs",
                "a directory inside the workspace, such as \
                 `dev/alice`, or the address of an object store",
            );
        }
        environment.outputs = Some(outputs.into_inner()).filter(|_| is_valid);
    }

    let wanted =
        "the address of an object store without credentials, such as `s3://bucket/staging`";
    let staging = reader.parsed(table, "staging", wanted, |text| {
        is_staging_url(text).then(|| text.to_owned())
    });
    environment.staging = staging.or(environment.staging);

    if let Some(vars) = reader.table(table, "vars") {
        variables::read(reader, vars, &mut environment.vars);
    }

    for (section, target) in [
        ("sources", &mut environment.sources),
        ("sinks", &mut environment.sinks),
    ] {
        let Some(entries) = reader.table(table, section) else {
            continue;
        };
        for (key, value) in entries.iter() {
            let Some(args) = reader.as_table(value, key.get_ref()) else {
                continue;
            };
            let args = reader.scalars(args);
            rebinds.insert(
                (name.clone(), format!("{section}/{}", key.get_ref())),
                span_of(key),
            );
            target.insert(key.get_ref().to_string(), EndpointOverride { args });
        }
    }

    if let Some(defaults) = datasets::read(reader, table) {
        environment.datasets = defaults;
    }
    if let Some(alerts) = reader.table(table, "alerts") {
        environment.alerts.extend(reader.scalars(alerts));
    }
    if let Some(table) = reader.table(table, "connections") {
        connections::read(reader, table, &mut environment.connections);
    }
    if let Some(table) = reader.table(table, "stores") {
        stores::read(reader, table, &mut environment.stores);
    }

    if let Some(secrets) = reader.table(table, "secrets") {
        for (key, value) in secrets.iter() {
            if !is_secret_reference(key.get_ref()) {
                reader.report_invalid(
                    key,
                    key.get_ref(),
                    "a reference such as `secret://finance/warehouse#password`",
                );
                continue;
            }
            if let Some(source) = read_secret(reader, key.get_ref(), value) {
                environment
                    .secrets
                    .insert(key.get_ref().to_string(), source);
            }
        }
    }

    let (mask_key, encryption_key) = read_keys(reader, table, "mask_key");
    environment.mask_key = mask_key.unwrap_or(environment.mask_key);
    environment.encryption_key = encryption_key.unwrap_or(environment.encryption_key);
    environment
}

/// Whether `text` is a valid value for `outputs`.
fn is_output_location(text: &str) -> bool {
    match scheme(text) {
        Some(_) => is_bucket(text),
        None => {
            !text.is_empty()
                && text.split('/').all(|part| {
                    !part.is_empty() && !part.starts_with('.') && !part.contains(['\\', '*', '?'])
                })
        }
    }
}

/// Reads the secret references of the hash key (under `hash_key`) and the encryption key.
pub(crate) fn read_keys(
    reader: &mut TomlReader<'_>,
    table: &DeTable<'_>,
    hash_key: &str,
) -> (Option<String>, Option<String>) {
    let keys = (
        read_reference(reader, table, hash_key),
        read_reference(reader, table, "encryption_key"),
    );
    if let Some(value) = table
        .get("encryption_key")
        .filter(|_| keys.0.is_some() && keys.0 == keys.1)
    {
        // Permission to compute hashes for joins must not imply permission to decrypt.
        reader.report_invalid(
            value,
            "encryption_key",
            &format!("a different secret from `{hash_key}`"),
        );
    }
    keys
}

/// The reference of a secret under `key`.
pub(super) fn read_reference(
    reader: &mut TomlReader<'_>,
    table: &DeTable<'_>,
    key: &str,
) -> Option<String> {
    let value = reader.string(table, key)?;
    if is_secret_reference(value.get_ref()) {
        return Some(value.into_inner());
    }
    reader
        .problems
        .push(problems::literal_secret(reader.span(&value), key));
    None
}

/// Whether a string has the form `secret://scope/name` or `secret://scope/name#part`.
#[must_use]
pub fn is_secret_reference(text: &str) -> bool {
    text.strip_prefix("secret://").is_some_and(|rest| {
        let plain = |part: &str| {
            !part.is_empty()
                && part
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
        };
        let (name, part) = rest
            .split_once('#')
            .map_or((rest, None), |(name, part)| (name, Some(part)));
        name.contains('/')
            && name.split('/').all(|p| plain(p) && p != "." && p != "..")
            && part.is_none_or(plain)
    })
}

fn read_secret(
    reader: &mut TomlReader<'_>,
    reference: &str,
    value: &TomlValue<'_>,
) -> Option<SecretSource> {
    const WANTED: &str = "`{ env = \"VARIABLE\" }`, `{ file = \"path\" }` or `{ generate = true }`";
    let DeValue::Table(table) = value.get_ref() else {
        // A plain string is probably the secret itself, and the file is in git.
        reader.problems.push(problems::literal_secret_source(
            reader.span(value),
            reference,
        ));
        return None;
    };

    reader.deny_unknown_keys(table, "a secret", &["env", "file", "generate"]);
    let env = reader
        .string(table, "env")
        .map(|v| SecretSource::Env(v.into_inner()));
    let file = reader
        .string(table, "file")
        .map(|v| SecretSource::File(v.into_inner()));
    let generate = reader
        .boolean(table, "generate")
        .filter(|on| *on)
        .map(|_| SecretSource::Generate);

    let mut sources = [env, file, generate].into_iter().flatten();
    let only = sources.next().filter(|_| sources.next().is_none());
    reader.ok_or_report(only, value, reference, WANTED)
}

fn read_lints(reader: &mut TomlReader<'_>, root: &DeTable<'_>, manifest: &mut WorkspaceManifest) {
    let Some(table) = reader.table(root, "lints") else {
        return;
    };

    for (key, value) in table.iter() {
        let name = key.get_ref().as_ref();
        let Some(code) = find(name).or_else(|| all().find(|code| code.name == name)) else {
            let known: Vec<&str> = all()
                .filter(|code| code.severity != Severity::Error)
                .flat_map(|code| [code.id, code.name])
                .collect();
            reader.problems.push(problems::unknown_key(
                reader.span(key),
                name,
                "`[lints]`",
                &known,
            ));
            continue;
        };

        let Some(level) = reader.level(
            value,
            name,
            [LintLevel::Deny, LintLevel::Warn, LintLevel::Allow],
        ) else {
            continue;
        };

        if code.severity == Severity::Error && level != LintLevel::Deny {
            reader.report_invalid(
                value,
                name,
                "`\"deny\"`, because errors cannot be turned off",
            );
            continue;
        }

        manifest.lints.insert(code.id.to_owned(), level);
    }
}

/// Reads the table `[privacy]` of the manifest or of a herd. Returns whether it denies inference.
pub(crate) fn read_inference(reader: &mut TomlReader<'_>, root: &DeTable<'_>) -> bool {
    let Some(table) = reader.section(root, "privacy", processing::KEYS) else {
        return false;
    };
    let Some(inference) = reader.string(table, "inference") else {
        return false;
    };
    if !["warn", "deny"].contains(&inference.get_ref().as_str()) {
        reader.report_invalid(&inference, "inference", "`\"warn\"` or `\"deny\"`");
    }
    inference.get_ref() == "deny"
}

/// Whether a staging area can be at this URL. It appears in messages and run logs, so it must not
/// contain credentials or a query.
#[must_use]
pub fn is_staging_url(text: &str) -> bool {
    is_bucket(text) && !text.contains('?') && embedded_credentials(text).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::manifest::FILE;
    use runi_model::types::DataType;

    #[test]
    fn a_manifest_with_all_settings_is_read() {
        let reading = read(
            FILE,
            r#"
[workspace]
name = "shop"
edition = "2026"
[paths]
features = ["pipelines/"]
exclude = ["drafts/**"]
[env.prod]
mask_key = "secret://shop/mask"
[env.prod.vars]
region = "eu"
limit = 10
[env.prod.sources.trades]
path = "s/*.csv"
header = false
[env.prod.secrets]
"secret://shop/mask" = { env = "MASK" }
[packages]
base = { git = "https://example.com/base.git", tag = "v1" }
"#,
        );

        assert_eq!(reading.diagnostics, vec![]);
        let manifest = reading.manifest;
        assert_eq!(
            (manifest.name.as_str(), manifest.features.as_slice()),
            ("shop", &["pipelines".to_owned()][..])
        );

        let prod = &manifest.environments["prod"];
        assert_eq!(
            (prod.vars["limit"].text.as_str(), &prod.vars["limit"].ty),
            ("10", &DataType::Int64)
        );
        assert_eq!(
            prod.source("any", "trades").unwrap().args["header"],
            "false"
        );
        assert_eq!(
            prod.secret("secret://shop/mask"),
            Some(SecretSource::Env("MASK".to_owned()))
        );
        assert_eq!(prod.secret("secret://shop/other"), None);

        assert_eq!(
            manifest.environments["dev"].secret("secret://shop/other"),
            Some(SecretSource::Generate)
        );
        assert_eq!(
            manifest.packages["base"].to_string(),
            "tag v1 of https://example.com/base.git"
        );
    }

    #[test]
    fn an_unknown_key_has_its_exact_span_and_a_suggestion() {
        let text = "[workspace]\nnmae = \"x\"\n";
        let problems = read(FILE, text).diagnostics;
        let [problem] = problems.as_slice() else {
            panic!("{problems:?}")
        };
        assert_eq!(problem.code, "E0602");
        let range = problem.span.text_range().unwrap();
        assert_eq!(&text[range], "nmae");
        assert_eq!(problem.fixes[0].edits[0].text, "name");
    }

    #[test]
    fn a_literal_secret_is_rejected() {
        let problems =
            read(FILE, "[env.prod.secrets]\n\"secret://a/b\" = \"hunter2\"\n").diagnostics;
        assert_eq!(problems.len(), 1);
        assert_eq!(problems[0].code, "E0617");
        assert!(!format!("{problems:?}").contains("hunter2"));
    }

    #[test]
    fn the_hash_key_cannot_be_the_encryption_key() {
        let text = "[env.prod]\nmask_key = \"secret://a/b\"\nencryption_key = \"secret://a/b\"\n";
        let problems = read(FILE, text).diagnostics;
        let [problem] = problems.as_slice() else {
            panic!("{problems:?}")
        };
        assert_eq!(
            (problem.code.as_str(), problem.label.as_str()),
            ("E0603", "expected a different secret from `mask_key`")
        );
    }

    #[test]
    fn broken_toml_gives_one_problem() {
        let problems = read(FILE, "[workspace\nname = = 3\n").diagnostics;
        assert_eq!(
            problems.iter().map(|p| p.code.as_str()).collect::<Vec<_>>(),
            ["E0601"]
        );
    }

    #[test]
    fn secret_references_have_one_form() {
        for good in ["secret://a/b", "secret://finance/warehouse#password"] {
            assert!(is_secret_reference(good), "{good}");
        }
        for bad in [
            "a/b",
            "secret://a",
            "secret://a/../b",
            "secret://a/b#",
            "secret:///b",
        ] {
            assert!(!is_secret_reference(bad), "{bad}");
        }
    }
}
