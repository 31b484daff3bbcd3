//! `runi annotate`: adds a note to a dataset of the cluster, or removes one.

use crate::cli::Global;
use crate::cluster::Cluster;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, Tone};
use clap::Args;
use runi_api::v1::{RemoveAnnotationRequest, SetAnnotationRequest};

#[derive(Debug, Args)]
#[command(
    after_help = "Everybody who can read the catalog of the herd sees the note, in `runi catalog DATASET` and in the dashboard.\n\nExamples:\n  runi annotate out/orders.parquet known-issue 'The shop has sent no orders for May 3.'\n  runi annotate out/orders.parquet known-issue --remove"
)]
pub(crate) struct AnnotateArgs {
    /// Its place, as `runi catalog` shows it, or its id
    #[arg(value_name = "DATASET")]
    pub dataset: String,
    /// Name of the note; an earlier one with this name is replaced
    #[arg(value_name = "NAME")]
    pub name: String,
    /// One line of text
    #[arg(value_name = "TEXT", required_unless_present = "remove")]
    pub text: Option<String>,
    /// Remove the note
    #[arg(long, conflicts_with = "text")]
    pub remove: bool,
}

pub(super) fn exec(args: &AnnotateArgs, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
    let cluster = Cluster::connect()?;
    let (id, name) = (super::catalog::find(&cluster, &args.dataset, None, global)?, args.name.clone());
    let word = if let Some(text) = args.text.clone() {
        let request = SetAnnotationRequest { id, name, text };
        cluster.call(async |client| client.set_annotation(request.clone()).await)?;
        "Stored"
    } else {
        let request = RemoveAnnotationRequest { id, name };
        cluster.call(async |client| client.remove_annotation(request.clone()).await)?;
        "Removed"
    };
    shell.status(Tone::Good, word, &format!("the annotation `{}` of `{}`", args.name, args.dataset));
    Ok(Exit::Ok)
}
