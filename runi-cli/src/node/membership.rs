//! Changes the state directory of this node: joining, leaving and restoring a backup.

use crate::cli::GlobalArgs;
use crate::commands::cluster::agent::StateArgs;
use crate::commands::cluster::nodes::{JoinArgs, LeaveArgs, RestoreArgs};
use crate::error::{CommandError, Exit};
use crate::files::read_passphrase;
use crate::host::runtime;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use runi_cluster::{BackupKey, RestoreSource};

pub(crate) fn join(
    args: &JoinArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let directory = args.node.directory(global)?;
    let name = args.node.name();
    runtime()?.block_on(runi_cluster::join(
        &directory,
        &name,
        &args.token,
        !args.agent,
        &args.node.key.protection(global)?,
    ))?;
    let start = if args.agent {
        "cluster agent"
    } else {
        "up --listen 0.0.0.0:7411 --address HOST"
    };
    shell.status(
        StatusTone::Good,
        "Joined",
        &format!(
            "as `{name}`; `runi {start} --state {}` starts it",
            directory.display()
        ),
    );
    Ok(Exit::Ok)
}

pub(crate) fn leave(
    args: &LeaveArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let directory = StateArgs {
        name: None,
        state: args.state.clone(),
        key: args.key.clone(),
    }
    .directory(global)?;
    let waiting = |runs| {
        shell.status(
            StatusTone::Note,
            "Waiting",
            &format!("for {} to finish", plural(runs, "run")),
        )
    };
    let protection = args.key.protection(global)?;
    let name = runtime()?.block_on(runi_cluster::leave(&directory, &protection, waiting))?;
    shell.status(
        StatusTone::Good,
        "Left",
        &format!("the cluster as `{name}`"),
    );
    Ok(Exit::Ok)
}

fn restore_source(args: &RestoreArgs, global: &GlobalArgs) -> Result<RestoreSource, CommandError> {
    let resolve = |path| global.directory().join(path);
    let path = resolve(&args.source);
    let metadata = std::fs::metadata(&path).map_err(CommandError::io("read", &path))?;

    let key = match (&args.identity, &args.passphrase_file) {
        (Some(identity), _) => Some(BackupKey::IdentityFile(resolve(identity))),
        (_, Some(file)) => Some(BackupKey::Passphrase(read_passphrase(&resolve(file))?)),
        (None, None) => None,
    };
    match (metadata.is_dir(), key) {
        (true, None) => Ok(RestoreSource::StateDirectory(path)),
        (false, Some(key)) => Ok(RestoreSource::Backup { file: path, key }),
        (true, Some(_)) => Err(CommandError::usage(format!(
            "`{}` is not a backup",
            path.display()
        ))
        .hint("a state directory is unlocked with `--key-passphrase-file`, if it needs one")),
        (false, None) => Err(CommandError::usage("a backup is encrypted")
            .hint("decrypt it with `--identity FILE` or `--passphrase-file FILE`")),
    }
}

pub(crate) fn restore(
    args: &RestoreArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let directory = args.node.directory(global)?;
    let source = restore_source(args, global)?;
    let (name, protection) = (args.node.name(), args.node.key.protection(global)?);
    runtime()?.block_on(runi_cluster::restore(
        &source,
        &directory,
        &name,
        &protection,
    ))?;

    shell.status(
        StatusTone::Good,
        "Restored",
        &format!(
            "`{}` as the node `{name}`; `runi up --state {0}` starts the cluster",
            directory.display()
        ),
    );
    shell.warn(
        "deployments, accounts, tokens and secrets are as the backup or the server last knew them",
    );
    shell.help(
        "repeat any later deployments, revocations and secret changes; an outdated mask key produces \
         different hashes",
    );
    shell.help(
        "stop all old nodes first, because their streams keep running; if the \
                     address changes, start agents with a new `--join`",
    );
    Ok(Exit::Ok)
}
