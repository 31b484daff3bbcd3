//! `runi init --from postgres://…` or `--from shop.db`: a workspace for a database, with a contract
//! and a scenario for each table.

use super::{InferredWorkspace, workspace_name};
use crate::database_tables;
use crate::error::CommandError;
use crate::render::text::plural;
use crate::shell::Shell;
use runi_connectors::{ConnectorSettings, DatabaseLogin};
use runi_interop::discovery::TableContracts;
use runi_interop::import::ImportOptions;
use runi_interop::snake_case;
use runi_lang::syntax::write;
use runi_lang::workspace::manifest::initial_text;
use runi_model::ir::{AdbcUrl, DataLocation, DatabaseSystem, POSTGRES, has_password, scheme};
use std::collections::BTreeMap;
use std::path::Path;

pub(super) fn infer_from_server(
    target: &Path,
    url: &str,
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let system = scheme(url)
        .and_then(DatabaseSystem::parse)
        .unwrap_or(DatabaseSystem::MySql);
    if has_password(url) {
        let variable = match system {
            _ if url
                .trim_start_matches(AdbcUrl::PREFIX)
                .starts_with(POSTGRES) =>
            {
                "PGPASSWORD"
            }
            DatabaseSystem::Snowflake => "SNOWFLAKE_PASSWORD",
            _ => "MYSQL_PWD",
        };
        return Err(CommandError::usage(
            "the address must not contain the password, because `Runi.toml` is in git",
        )
        .hint(format!("leave it out, and set the variable `{variable}`")));
    }

    let name = url
        .split('?')
        .next()
        .and_then(|url| url.rsplit('/').next())
        .map(snake_case)
        .unwrap_or_default();
    let any = DataLocation::in_connection(url, &name)
        .ok_or_else(|| CommandError::usage("the address of the database is invalid"))?;
    let login = DatabaseLogin {
        url: url.to_owned(),
        password: None,
    };
    let connector_settings = ConnectorSettings {
        connections: BTreeMap::from([(name.clone(), login)]),
        driver_host: crate::workspace::driver_host(),
        ..ConnectorSettings::new(target.to_owned())
    };
    let contracts = database_tables::import_database(
        &connector_settings,
        &any,
        &name,
        &ImportOptions::default(),
    )?;

    let settings = format!("[env.dev.connections.{name}]\nurl = {url:?}\n");
    workspace(
        &DatabaseOrigin {
            arguments: format!("type={}, connection={name}", any.format.name()),
            name,
            settings,
        },
        contracts,
        shell,
    )
}

/// Infers a workspace from an SQLite or DuckDB file.
pub(super) fn infer_from_file(
    target: &Path,
    system: DatabaseSystem,
    file: &Path,
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let contracts = database_tables::import_file(
        system,
        file,
        &file.to_string_lossy(),
        &ImportOptions::default(),
    )?;
    let file = file.canonicalize().map_err(CommandError::io("use", file))?;
    let inside = target
        .canonicalize()
        .ok()
        .and_then(|target| file.strip_prefix(target).ok());
    let text = |path: &Path| path.to_string_lossy().replace('\\', "/");
    let path = inside
        .or_else(|| file.file_name().map(Path::new))
        .map(text)
        .unwrap_or_default();

    // Only an environment may refer to files outside of the workspace.
    let bind = |contract: &String| {
        let view = snake_case(contract);
        format!(
            "[env.dev.sources.\"load-{}.{view}\"]\npath = {:?}\n",
            view.replace('_', "-"),
            text(&file)
        )
    };
    let settings = contracts
        .names
        .values()
        .filter(|_| inside.is_none())
        .map(bind)
        .collect::<Vec<_>>()
        .join("\n");

    let origin = DatabaseOrigin {
        name: workspace_name(target),
        arguments: format!("type={}, path={path:?}", system.name()),
        settings,
    };
    workspace(&origin, contracts, shell)
}

/// How a workspace finds its database.
struct DatabaseOrigin {
    /// The name of the workspace.
    name: String,
    /// The arguments of each source, apart from the table and the contract.
    arguments: String,
    /// The lines to append to `Runi.toml`.
    settings: String,
}

fn workspace(
    origin: &DatabaseOrigin,
    TableContracts { imported, names }: TableContracts,
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let DatabaseOrigin {
        name,
        arguments,
        settings,
    } = origin;
    for loss in &imported.losses {
        shell.warn(&format!("not imported: {loss}"));
    }

    let manifest = format!("{}\n{settings}", initial_text(name));
    let mut written = vec![
        (".gitignore".to_owned(), ".runi/\nout/\n".to_owned()),
        ("Runi.toml".to_owned(), manifest),
    ];

    for mut contract in imported.contracts {
        let Some(table) = names
            .iter()
            .find(|(_, name)| **name == contract.name)
            .map(|(table, _)| table.to_string())
        else {
            continue;
        };
        // The database enforces foreign keys, and checking them here would need the other tables.
        contract.references.clear();

        let view = snake_case(&contract.name);
        let contract_name = contract.name.clone();
        let text =
            write::file(&[contract]).map_err(|error| CommandError::problems(error.to_string()))?;
        let feature = format!(
            "Feature: {contract_name}\n\nScenario: Load {view}\n  \
             @source({arguments}, table={table:?}, contract={contract_name}) as {view}\n  \
             @sink({view}, contract={contract_name})\n"
        );

        written.push((format!("contracts/{view}.contract"), text));
        written.push((format!("features/{view}.dsl"), feature));
    }

    Ok(InferredWorkspace {
        files: written,
        found: plural(names.len() as u64, "table"),
    })
}
