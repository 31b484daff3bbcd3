//! `[env.<name>.stores]`: object store settings, named after the usual environment variables.

use super::read::is_secret_reference;
use crate::workspace::toml_reader::TomlReader;
use runi_model::diagnostics::workspace as problems;
use std::collections::BTreeMap;
use toml::de::DeTable;

/// The allowed prefixes of variable names.
const PREFIXES: [&str; 3] = ["AWS_", "GOOGLE_", "AZURE_"];
/// Key identifiers, which look like secrets but are not.
const KEY_ID_VARIABLES: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SSE_KMS_KEY_ID"];

/// Adds the settings in `table` to `known`.
pub(super) fn read(
    reader: &mut TomlReader<'_>,
    table: &DeTable<'_>,
    known: &mut BTreeMap<String, String>,
) {
    let settings = reader.scalars(table);
    for (name, value) in table.iter() {
        let name = name.get_ref();
        let Some(text) = settings.get(&**name) else {
            continue;
        };

        let is_secret = ["SECRET", "TOKEN", "KEY"]
            .iter()
            .any(|part| name.contains(part))
            && !KEY_ID_VARIABLES.contains(&&**name)
            && !name.ends_with("_FILE");
        if !PREFIXES.iter().any(|start| name.starts_with(start)) {
            reader.report_invalid(
                value,
                name,
                "a variable that starts with `AWS_`, `GOOGLE_` or `AZURE_`, such as `AWS_REGION`",
            );
        } else if is_secret && !is_secret_reference(text) {
            reader
                .problems
                .push(problems::literal_secret(reader.span(value), name));
        } else {
            known.insert(name.to_string(), text.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::workspace::manifest;

    #[test]
    fn only_variables_of_stores_are_accepted_and_no_secrets() {
        let read = |setting: &str| {
            let text = format!("[workspace]\nname = \"a\"\n[env.prod.stores]\n{setting}\n");
            let reading = manifest::read(manifest::FILE, &text);
            let codes: Vec<String> = reading
                .diagnostics
                .iter()
                .map(|problem| problem.code.clone())
                .collect();
            (reading.manifest.environments["prod"].stores.len(), codes)
        };

        for valid in [
            "AWS_ALLOW_HTTP = true",
            "AWS_ACCESS_KEY_ID = \"a\"",
            "AWS_SECRET_ACCESS_KEY = \"secret://shop/key\"",
        ] {
            assert_eq!(read(valid), (1, Vec::new()), "{valid}");
        }

        for secret in [
            "AWS_SECRET_ACCESS_KEY",
            "AWS_SESSION_TOKEN",
            "AZURE_STORAGE_ACCOUNT_KEY",
            "GOOGLE_SERVICE_ACCOUNT_KEY",
        ] {
            assert_eq!(
                read(&format!("{secret} = \"hunter2\"")),
                (0, vec!["E0617".to_owned()]),
                "{secret}"
            );
        }
        assert_eq!(read("PATH = \"/tmp\"").0, 0);
    }

    #[test]
    fn the_advice_for_a_literal_secret_is_valid() {
        let problems = |text: &str| manifest::read(manifest::FILE, text).diagnostics;
        let setting = "[env.dev.stores]\nAWS_SECRET_ACCESS_KEY";
        let found = problems(&format!("{setting} = \"hunter2\""));

        let help = found[0].help.as_deref().unwrap();
        let quoted: Vec<&str> = help.split('`').skip(1).step_by(2).collect();
        let [reference, entry, table, _] = quoted.as_slice() else {
            panic!("{help}")
        };
        let table = table.replace("NAME", "dev");
        let advised = format!("{setting} = {reference}\n{table}\n{entry}\n");
        assert_eq!(problems(&advised), Vec::new(), "{advised}");
    }
}
