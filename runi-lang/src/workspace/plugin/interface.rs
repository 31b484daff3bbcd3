//! `Plugin.toml`: how a plugin runs, and the signatures of its exports.

use super::{DeclaredType, is_plain_path};
use crate::lower::parse_type;
use crate::workspace::files::FileRole;
use crate::workspace::toml_reader::{TomlReader, TomlValue};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::plugins::invalid_plugin;
use runi_model::ir::{ConnectorType, PluginProgram, PluginReturn, TypedNames};
use runi_model::scalar::SemanticVersion;
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};
use toml::Spanned;
use toml::de::DeTable;

const NAME: &str =
    "a name that begins with a lower-case letter, and has only such letters, digits and `_`";

/// The arguments that all sources or sinks have, and the options that Runi sets itself.
const RESERVED: &[&str] = &[
    "type",
    "path",
    "contract",
    "since",
    "lookback",
    "copies",
    "stream",
    "on",
    "name",
    "mode",
    "by",
    "delete",
    "partition",
    "metadata",
    "allow_empty",
    "allow_overlap",
    "allow_late",
    "allow_new_writer",
    "per_batch",
    "retract",
    "cursor",
    "batch",
];

pub(super) struct PluginInterface {
    pub(super) program: PluginProgram,
    /// The other files of the plugin, and where they are named.
    pub(super) files: BTreeMap<String, DiagnosticSpan>,
    pub(super) version: Option<String>,
    pub(super) license: Option<String>,
    /// The names, parameters and results of functions and steps.
    pub(super) functions: Vec<(String, TypedNames, PluginReturn)>,
    pub(super) types: BTreeMap<String, DeclaredType>,
}

/// Parses `Plugin.toml`, skipping invalid entries.
pub(super) fn read(path: &str, text: &str, problems: &mut Vec<Diagnostic>) -> PluginInterface {
    let mut reader = TomlReader::new(path);
    let root = reader.parse(text);
    let keys = [
        "version",
        "license",
        "component",
        "command",
        "files",
        "functions",
        "steps",
        "formats",
        "connectors",
    ];
    reader.deny_unknown_keys(&root, "a plugin", &keys);

    let version = reader.string(&root, "version");
    if let Some(version) = version
        .as_ref()
        .filter(|version| version.get_ref().parse::<SemanticVersion>().is_err())
    {
        reader.report_invalid(version, "version", "three numbers, such as `\"1.2.0\"`");
    }

    let component = reader.string(&root, "component");
    let command = reader.strings(&root, "command").unwrap_or_default();
    if component.is_some() != command.is_empty() {
        let help = "write `component = \"plugin.wasm\"`, or `command = [\"python3\", \"main.py\"]`";
        reader.problems.push(invalid_plugin(
            DiagnosticSpan::file(path),
            "a plugin needs either `component` or `command`".to_owned(),
            help,
        ));
    }

    let mut files = BTreeMap::new();
    for file in reader
        .strings(&root, "files")
        .unwrap_or_default()
        .into_iter()
        .chain(component.clone())
    {
        if is_plain_path(file.get_ref()) && FileRole::of(file.get_ref()).is_none() {
            files.insert(file.get_ref().clone(), reader.span(&file));
        } else {
            reader.report_invalid(
                &file,
                "files",
                "the path of a file with code or data in the directory \
                 of the plugin, such as `main.py`",
            );
        }
    }

    let program = match component {
        Some(file) => PluginProgram::Component(file.into_inner()),
        None => PluginProgram::Command(command.into_iter().map(Spanned::into_inner).collect()),
    };
    let version = version.map(Spanned::into_inner);
    let license = reader.string(&root, "license").map(Spanned::into_inner);
    let mut interface = PluginInterface {
        program,
        files,
        version,
        license,
        functions: Vec::new(),
        types: BTreeMap::new(),
    };

    read_exports(&mut reader, &root, &mut interface);
    problems.extend(reader.finish());
    interface
}

/// Adds the functions, steps, formats and connectors, which share one namespace.
fn read_exports(reader: &mut TomlReader<'_>, root: &DeTable<'_>, interface: &mut PluginInterface) {
    let mut names = BTreeSet::new();
    for kind in ["functions", "steps", "formats", "connectors"] {
        for (key, value) in reader.table(root, kind).into_iter().flat_map(DeTable::iter) {
            let name = key.get_ref().to_string();
            let is_type = matches!(kind, "formats" | "connectors");
            if !is_name(&name) {
                reader.report_invalid(key, &name, NAME);
            } else if !names.insert(name.clone())
                || is_type && ConnectorType::find(&name).is_some_and(|ty| ty.is_available)
            {
                reader.report_invalid(
                    key,
                    &name,
                    "a name that nothing else has, in this plugin or in Runi",
                );
            } else if is_type {
                interface.types.extend(
                    declared_type(reader, value, kind == "connectors")
                        .map(|declared| (name, declared)),
                );
            } else {
                interface.functions.extend(
                    signature(reader, value, kind == "steps")
                        .map(|(takes, gives)| (name, takes, gives)),
                );
            }
        }
    }
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase())
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
}

fn signature(
    reader: &mut TomlReader<'_>,
    value: &TomlValue<'_>,
    is_step: bool,
) -> Option<(TypedNames, PluginReturn)> {
    let of = if is_step { "a step" } else { "a function" };
    let table = reader.as_table(value, of)?;
    let required: &[&str] = if is_step {
        &["needs", "gives"]
    } else {
        &["takes", "gives"]
    };
    reader.deny_unknown_keys(
        table,
        of,
        if is_step {
            &["takes", "needs", "gives"]
        } else {
            required
        },
    );

    let is_missing = |key: &&&str| {
        table.get(**key).is_none_or(|value| {
            value
                .get_ref()
                .as_array()
                .is_some_and(|items| items.is_empty())
        })
    };
    if let Some(key) = required.iter().find(is_missing) {
        let example = if *key == "gives" && !is_step {
            "\"float64\""
        } else {
            "[\"amount float64\"]"
        };
        let problem = invalid_plugin(
            reader.span(value),
            format!("{of} needs `{key}`"),
            &format!("write, for example, `{key} = {example}`"),
        );
        reader.problems.push(problem);
        return None;
    }

    let takes = typed(reader, table, "takes");
    if is_step {
        let (needs, columns) = (typed(reader, table, "needs"), typed(reader, table, "gives"));
        return Some((
            takes?,
            PluginReturn::Rows {
                needs: needs?,
                columns: columns?,
            },
        ));
    }

    let gives = reader.string(table, "gives")?;
    Some((
        takes?,
        PluginReturn::Value(data_type(reader, &gives, gives.get_ref(), "gives")?),
    ))
}

/// A list such as `["day date", "amount float64"]`.
fn typed(reader: &mut TomlReader<'_>, table: &DeTable<'_>, key: &str) -> Option<TypedNames> {
    let items = reader.strings(table, key).unwrap_or_default();
    let mut all = TypedNames::new();
    for item in &items {
        match item.get_ref().trim().split_once(' ') {
            Some((name, ty)) if all.iter().all(|(known, _)| known != name) => {
                all.extend(data_type(reader, item, ty.trim(), key).map(|ty| (name.to_owned(), ty)));
            }
            _ => reader.report_invalid(
                item,
                key,
                "a name that is not used yet and a type, such as `\"amount float64\"`",
            ),
        }
    }
    (all.len() == items.len()).then_some(all)
}

/// Parses a type. Enums and `json` are rejected, because nothing would validate a plugin's results.
fn data_type(
    reader: &mut TomlReader<'_>,
    at: &Spanned<String>,
    text: &str,
    key: &str,
) -> Option<DataType> {
    let ty = parse_type(text).filter(|ty| !ty.has_enum() && !ty.has_json());
    if ty.is_none() {
        reader.report_invalid(
            at,
            key,
            "a type of a contract, such as `float64`; use `string` for enums and JSON",
        );
    }
    ty
}

fn declared_type(
    reader: &mut TomlReader<'_>,
    value: &TomlValue<'_>,
    is_connector: bool,
) -> Option<DeclaredType> {
    let of = if is_connector {
        "a connector"
    } else {
        "a format"
    };
    let table = reader.as_table(value, of)?;
    reader.deny_unknown_keys(
        table,
        of,
        if is_connector {
            &["read", "write", "options", "secrets"]
        } else {
            &["read", "write", "options"]
        },
    );

    let [reads, writes] = ["read", "write"].map(|key| reader.boolean(table, key).unwrap_or(false));
    if !reads && !writes {
        let problem = invalid_plugin(
            reader.span(value),
            format!("{of} has to read or to write"),
            "add `read = true`, `write = true`, or both",
        );
        reader.problems.push(problem);
    }

    let mut known: BTreeSet<String> = RESERVED.iter().map(|&name| name.to_owned()).collect();
    let [options, secrets] = ["options", "secrets"].map(|key| {
        let mut names = reader.strings(table, key).unwrap_or_default();
        names.retain(|name| {
            let is_valid = is_name(name.get_ref()) && known.insert(name.get_ref().clone());
            if !is_valid {
                reader.report_invalid(
                    name,
                    key,
                    "a name in lower case that neither Runi nor this plugin \
                     uses for another argument",
                );
            }
            is_valid
        });
        names.into_iter().map(Spanned::into_inner).collect()
    });

    Some(DeclaredType {
        is_connector,
        reads,
        writes,
        options,
        secrets: if is_connector { secrets } else { Vec::new() },
    })
}
