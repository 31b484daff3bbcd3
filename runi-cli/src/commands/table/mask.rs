//! `runi table mask`: applies new masks to the rows that a scenario has stored without them.

use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::interrupt::interrupt_flag;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_engine::run::{MaskedDataset, MaskingMode, mask_stored_rows};
use runi_io::dataset::Resolution;

#[derive(Debug, Args)]
#[command(after_help = "\
An incremental sink needs this after a field of its contract gets a mask. It also works for \
databases and files. Each output changes in one commit, and keeps its checkpoints and intervals.

Examples:
  runi table mask clean-orders
  runi table mask clean-orders --yes")]
pub(crate) struct TableMaskArgs {
    /// Scenario whose sinks have the masks
    #[arg(value_name = "SCENARIO")]
    pub scenario: String,
    /// Keep the values that look like hashes, tokens or ciphertexts, and mask only the others
    #[arg(long)]
    pub adopt: bool,
    /// Apply the changes (default: dry run)
    #[arg(long)]
    pub yes: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &TableMaskArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let selectors = std::slice::from_ref(&args.scenario);
    let (workspace, pipelines) =
        workspace::select_pipelines(global, selectors, args.format, shell)?;
    let root = workspace::root(global)?;
    let mut options = workspace::run_options(global, &workspace, &root, &pipelines);
    options.interrupt = interrupt_flag();
    if args.adopt {
        options.resolution = Resolution::Adopt;
    }

    let mode = if args.yes {
        MaskingMode::Apply
    } else {
        MaskingMode::Preview
    };
    let mut datasets = Vec::new();
    for pipeline in &pipelines {
        for dataset in mask_stored_rows(pipeline, &options, mode)? {
            if args.format == DataFormat::Human {
                print_dataset(&dataset, mode, shell);
            }
            datasets.push(dataset);
        }
    }

    if args.format == DataFormat::Json {
        shell.print_json(&datasets)?;
    } else if datasets.is_empty() {
        shell.note(&format!(
            "no stored row of `{}` lacks a mask",
            args.scenario
        ));
    } else if mode == MaskingMode::Preview {
        shell.help("add `--yes` to apply the changes; a mask cannot be undone");
    }
    Ok(Exit::Ok)
}

fn print_dataset(dataset: &MaskedDataset, mode: MaskingMode, shell: &Shell) {
    let path = &dataset.location;
    let columns: Vec<String> = dataset
        .columns
        .iter()
        .map(|(column, mask)| format!("`{column}` ({mask})"))
        .collect();
    let rows = plural(dataset.rows, "row");
    let text = format!("{} in {rows} of `{path}`", columns.join(", "));

    match mode {
        MaskingMode::Preview => shell.status(StatusTone::Note, "Would mask", &text),
        MaskingMode::Apply => shell.status(StatusTone::Good, "Masked", &text),
    }

    if dataset.keeps_versions {
        shell.warn(&format!(
            "earlier versions of `{path}` keep the unmasked values until a vacuum; \
             `runi table vacuum {path} --keep 0s` shows what it would delete"
        ));
    }
    if let Some(note) = dataset.retention_note {
        shell.note(note);
    }
}
