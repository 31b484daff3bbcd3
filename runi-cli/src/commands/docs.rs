//! `runi docs`: opens or searches the embedded documentation.

use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[derive(Debug, Args)]
#[command(after_help = "\
Without arguments, opens the offline documentation in a browser. To browse your own datasets, \
use `runi dashboard`.

Examples:
  runi docs
  runi docs late rows
  runi docs guides/cluster.md#backups
  runi docs --out site")]
pub(crate) struct DocsArgs {
    /// Words to search for, or the address of a section to print
    #[arg(value_name = "WORD")]
    pub words: Vec<String>,
    /// Write the static site to this new directory
    #[arg(long, value_name = "DIR", conflicts_with = "words")]
    pub out: Option<PathBuf>,
    /// Output format of a search
    #[arg(
        long,
        value_enum,
        default_value_t = DataFormat::Human,
        value_name = "FORMAT",
        requires = "words"
    )]
    pub format: DataFormat,
}

/// How many sections a search prints.
const HITS: usize = 8;

pub(super) fn exec(
    args: &DocsArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if args.words.is_empty() {
        open(args.out.as_deref(), global, shell)
    } else {
        search(&args.words.join(" "), args.format, shell)
    }
}

fn open(out: Option<&Path>, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let directory = match out.map(|out| global.directory().join(out)) {
        Some(out) if std::fs::read_dir(&out).is_ok_and(|mut entries| entries.next().is_some()) => {
            return Err(
                CommandError::usage(format!("`{}` is not empty", out.display()))
                    .hint("choose another directory with `--out`"),
            );
        }
        Some(out) => out,
        None => runi_state::user_directory("docs").map_err(|error| {
            CommandError::environment(format!("cannot write the site: {error}"))
                .hint("try `runi docs --out site`")
        })?,
    };

    for (name, bytes) in runi_docs::site() {
        let path = directory.join(name);
        let write = || {
            std::fs::create_dir_all(path.parent().unwrap_or(&directory))
                .and_then(|()| std::fs::write(&path, &bytes))
        };
        write().map_err(CommandError::io("write", &path))?;
    }

    let start = directory.join(runi_docs::START);
    if out.is_none() && io::stdout().is_terminal() {
        // Best effort: without a desktop, the user can still open the printed path.
        let opener = if cfg!(target_os = "macos") {
            "open"
        } else {
            "xdg-open"
        };
        let _ = Command::new(opener)
            .arg(&start)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
    }

    shell.status(
        StatusTone::Good,
        "Wrote",
        "the documentation; open this file in a browser, or search here with `runi docs WORDS`",
    );
    shell.print(&start.display().to_string());
    Ok(Exit::Ok)
}

fn search(words: &str, format: DataFormat, shell: &Shell) -> Result<Exit, CommandError> {
    if let Some(markdown) = runi_docs::read(words) {
        match format {
            DataFormat::Human => shell.print(markdown.trim_end()),
            DataFormat::Json => {
                shell.print_json(&serde_json::json!({ "address": words, "markdown": markdown }))?
            }
        }
        return Ok(Exit::Ok);
    }

    if let Some((page, _)) = words
        .split_once('#')
        .filter(|(page, _)| runi_docs::read(page).is_some())
    {
        return Err(CommandError::usage(format!("`{page}` has no such section"))
            .hint(format!("`runi docs {page}` prints the whole page")));
    }

    let mut found = runi_docs::search(words);
    let count = found.len();
    found.truncate(HITS);
    let describe = |section: &&runi_docs::DocSection| {
        let title = if section.heading == section.page {
            section.page.clone()
        } else {
            format!("{} › {}", section.page, section.heading)
        };
        format!(
            "{}\n  {}\n  runi docs {}\n\n",
            console::style(title).bold().force_styling(true),
            console::truncate_str(&section.text, 98, "…"),
            section.address
        )
    };

    match format {
        DataFormat::Human => shell.print(found.iter().map(describe).collect::<String>().trim_end()),
        DataFormat::Json => shell.print_json(&found)?,
    }

    if count == 0 {
        shell.status(
            StatusTone::Warn,
            "Found",
            "no section with all of these words; `runi docs README.md` lists all pages",
        );
        return Ok(Exit::Problems);
    }

    shell.status(
        StatusTone::Good,
        "Found",
        &format!(
            "{}{}",
            plural(count as u64, "section"),
            if count > HITS {
                "; showing the best matches"
            } else {
                ""
            }
        ),
    );
    Ok(Exit::Ok)
}
