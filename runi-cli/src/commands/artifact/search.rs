//! `runi artifact search`: finds artifacts in a registry by name, contract, field or owner.

use crate::artifact::settings;
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::table;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_model::contract::Contract;
use runi_sbom::{ArtifactLocation, PublishedWorkspace};
use serde::Serialize;

#[derive(Debug, Args)]
#[command(after_help = "\
Searches the latest version of each artifact.

Examples:
  runi artifact search --in registry
  runi artifact search email --in registry --format json
  runi artifact search email --in oci://ghcr.io/acme")]
pub(crate) struct SearchArgs {
    /// Substring to search for (default: list everything)
    #[arg(value_name = "TEXT", default_value = "")]
    pub text: String,
    /// A directory, or an OCI registry such as oci://ghcr.io/acme (default: `registry` under
    /// `[publish]` in Runi.toml)
    #[arg(long = "in", value_name = "REGISTRY")]
    pub registry: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

#[derive(Serialize)]
struct ContractMatch {
    artifact: String,
    version: Option<String>,
    contract: String,
    contract_version: Option<String>,
    owner: Option<String>,
    /// The fields whose names match. Empty if something else matches.
    fields: Vec<String>,
}

pub(super) fn exec(
    args: &SearchArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (registry, base) = match &args.registry {
        Some(registry) => (registry.clone(), global.directory().to_owned()),
        None => match settings(None, global)?.registry {
            Some(registry) => (registry, crate::workspace::root(global)?),
            None => {
                let error = CommandError::usage("`Runi.toml` does not name a registry");
                return Err(error.hint("use `--in REGISTRY`, or add `registry` under `[publish]`"));
            }
        },
    };
    let location = registry.parse::<ArtifactLocation>().map_err(|reason| {
        CommandError::usage(format!("`{registry}` is not a registry: {reason}"))
    })?;

    let (mut found, mut failed) = (Vec::new(), None);
    for listed in location.relative_to(&base).catalog()? {
        match listed {
            Ok(listed) => found.extend(
                listed
                    .contracts
                    .iter()
                    .filter_map(|contract| matching(&listed, contract, &args.text)),
            ),
            Err(error) => {
                shell.status(StatusTone::Warn, "Skipped", &error.to_string());
                failed = Some(error);
            }
        }
    }
    if let Some(error) = failed.filter(|_| found.is_empty()) {
        return Err(error.into());
    }

    if args.format == DataFormat::Json {
        shell.print_json(&found)?;
        return Ok(Exit::Ok);
    }
    if found.is_empty() {
        shell.note("nothing was found");
        return Ok(Exit::Ok);
    }

    let row = |found: &ContractMatch| {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        vec![
            found.artifact.clone(),
            text(&found.version),
            found.contract.clone(),
            text(&found.contract_version),
            text(&found.owner),
            found.fields.join(", "),
        ]
    };

    let header = [
        "artifact", "version", "contract", "version", "owner", "fields",
    ];
    shell.print(&table(
        &header,
        &[],
        &found.iter().map(row).collect::<Vec<_>>(),
    ));
    Ok(Exit::Ok)
}

fn matching(
    artifact: &PublishedWorkspace,
    contract: &Contract,
    text: &str,
) -> Option<ContractMatch> {
    let text = text.to_lowercase();
    let has_text = |name: &str| name.to_lowercase().contains(&text);
    let owner = contract.owner.as_ref().map(|owner| owner.name.clone());
    let fields: Vec<String> = contract
        .fields
        .iter()
        .filter(|field| !text.is_empty() && has_text(&field.name))
        .map(|field| field.name.clone())
        .collect();
    let is_found = has_text(&artifact.name)
        || has_text(&contract.name)
        || owner.as_deref().is_some_and(has_text)
        || !fields.is_empty();
    is_found.then(|| ContractMatch {
        artifact: artifact.name.clone(),
        version: artifact.version.clone(),
        contract: contract.name.clone(),
        contract_version: contract.version.map(|version| version.to_string()),
        owner,
        fields,
    })
}
