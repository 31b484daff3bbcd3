//! `runi build`: compiles the workspace to an artifact.

use crate::artifact;
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use clap::Args;
use serde_json::json;

#[derive(Debug, Args)]
#[command(after_help = "\
The artifact is written to `.runi/artifact` as an OCI image layout and covers all environments. \
Builds are reproducible.

Examples:
  runi build
  runi build --format json")]
pub(crate) struct BuildArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &BuildArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let artifact = artifact::current(global, shell)?;
    if args.format == DataFormat::Json {
        shell.print_json(&json!({
            "name": artifact.name(),
            "version": artifact.version(),
            "digest": artifact.digest(),
        }))?;
    }
    Ok(Exit::Ok)
}
