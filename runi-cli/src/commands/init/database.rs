//! `runi init --from postgres://…` or `--from shop.db`: a workspace for a database, with a contract
//! and a scenario for each table.

use super::{InferredWorkspace, workspace_name};
use crate::database_tables::{self, TableContracts};
use crate::error::CommandError;
use crate::render::text::plural;
use crate::shell::Shell;
use runi_connectors::DatabaseLogin;
use runi_connectors::postgres::PostgresConnector;
use runi_connectors::sql::SqlConnector;
use runi_interop::import::ImportOptions;
use runi_interop::snake_case;
use runi_io::secret::SecretOrigins;
use runi_lang::syntax::write;
use runi_model::ir::{DatabaseSystem, POSTGRES, has_password, scheme};
use std::collections::BTreeMap;
use std::path::Path;

pub(super) fn of_server(
    target: &Path,
    url: &str,
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let system = scheme(url)
        .and_then(DatabaseSystem::parse)
        .unwrap_or(DatabaseSystem::MySql);
    if has_password(url) {
        let variable = match system {
            _ if url.starts_with(POSTGRES) => "PGPASSWORD",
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
    let logins = BTreeMap::from([(
        name.clone(),
        DatabaseLogin {
            url: url.to_owned(),
            password: None,
        },
    )]);

    let settings = format!("[env.dev.connections.{name}]\nurl = {url:?}\n");
    let others = SqlConnector::new(logins.clone(), SecretOrigins::new(), target.to_owned());
    let (ty, contracts) =
        match database_tables::of_server(&others, &name, url, &[], &ImportOptions::default()) {
            Some(contracts) => (system.name(), contracts?),
            None => {
                let database =
                    PostgresConnector::new(logins, SecretOrigins::new(), target.to_owned());
                let tables = database.tables(&name, &[])?;
                if tables.is_empty() {
                    return Err(CommandError::usage(format!(
                        "the database `{name}` has no tables that you may read"
                    )));
                }
                (
                    POSTGRES,
                    database_tables::of_postgres(
                        &database,
                        &name,
                        &tables,
                        ImportOptions::default(),
                    )?,
                )
            }
        };

    workspace(
        &DatabaseOrigin {
            arguments: format!("type={ty}, connection={name}"),
            name,
            settings,
        },
        contracts,
        shell,
    )
}

/// For the file of an SQLite or DuckDB database.
pub(super) fn of_file(
    target: &Path,
    system: DatabaseSystem,
    file: &Path,
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let contracts = database_tables::of_file(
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
        .1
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
    /// For `Runi.toml`.
    settings: String,
}

fn workspace(
    origin: &DatabaseOrigin,
    (imported, contracts): TableContracts,
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let DatabaseOrigin {
        name,
        arguments,
        settings,
    } = origin;
    for loss in &imported.losses {
        shell.warn(&format!("not imported: {}: {}", loss.at, loss.message));
    }

    let manifest = format!("[workspace]\nname = {name:?}\n\n{settings}");
    let mut written = vec![
        (".gitignore".to_owned(), ".runi/\nout/\n".to_owned()),
        ("Runi.toml".to_owned(), manifest),
    ];

    for mut contract in imported.contracts {
        let Some(table) = contracts
            .iter()
            .find(|(_, name)| **name == contract.name)
            .map(|(table, _)| table.to_string())
        else {
            continue;
        };
        // The database checks them, and a scenario would need the other tables.
        contract.references.clear();

        let (view, contract_name) = (snake_case(&contract.name), contract.name.clone());
        let text =
            write::file(&[contract]).map_err(|error| CommandError::problems(error.to_string()))?;
        let feature = format!(
            "Feature: {contract_name}\n\nScenario: Load {view}\n  \
             @source({arguments}, table={table:?}, contract={contract_name}) as {view}\n  \
             @sink(type=parquet, path=\"out/{view}.parquet\", contract={contract_name})\n"
        );

        written.push((format!("contracts/{view}.contract"), text));
        written.push((format!("features/{view}.dsl"), feature));
    }

    Ok(InferredWorkspace {
        files: written,
        found: plural(contracts.len() as u64, "table"),
    })
}
