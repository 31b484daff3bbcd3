//! `runi plugin`: creates a plugin from a template.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::new_files::NewFiles;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::{Args, Subcommand, ValueEnum};
use runi_diff::edit::with_plugin;
use runi_lang::workspace::manifest::{PLUGINS, is_package_name};
use runi_lang::workspace::plugin;
use runi_plugin::{ALLOW_PLUGINS, WIT};
use std::path::Path;

macro_rules! template {
    ($path:literal) => {
        include_str!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../runi-plugin/template/",
            $path
        ))
    };
}

#[derive(Debug, Subcommand)]
pub(crate) enum PluginCommand {
    /// Create a plugin with a function, a step, a format and a connector
    New(PluginNewArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  runi plugin new text\n  runi plugin new geo --language rust")]
pub(crate) struct PluginNewArgs {
    /// Name of the plugin, and of its directory in `plugins`
    #[arg(value_name = "NAME")]
    name: String,
    /// Implementation language
    #[arg(long, value_enum, default_value_t = PluginLanguage::Python)]
    language: PluginLanguage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PluginLanguage {
    /// An external process, which must be explicitly allowed
    Python,
    /// A WebAssembly component, which also runs in a cluster
    Rust,
}

impl PluginLanguage {
    /// The lines of `Plugin.toml` that define how the plugin runs, and its source files.
    fn files(self) -> (&'static str, &'static [(&'static str, &'static str)]) {
        match self {
            Self::Python => (
                "command = [\"python3\", \"main.py\"]\n\
                 # The program runs in a copy of these files.\n\
                 files = [\"main.py\", \"runi_plugin.py\"]",
                &[
                    ("main.py", template!("python/main.py")),
                    ("runi_plugin.py", template!("python/runi_plugin.py")),
                ],
            ),
            Self::Rust => (
                "component = \"plugin.wasm\"",
                &[
                    (".gitignore", "target/\n"),
                    ("Cargo.toml", template!("rust/manifest.toml")),
                    ("build.sh", template!("rust/build.sh")),
                    ("plugin.wit", WIT),
                    ("src/lib.rs", template!("rust/src/lib.rs")),
                    ("src/runi.rs", template!("rust/src/runi.rs")),
                ],
            ),
        }
    }
}

impl PluginCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        let Self::New(PluginNewArgs { name, language }) = self;
        if !is_package_name(name) {
            return Err(
                CommandError::usage(format!("`{name}` is not a valid plugin name"))
                    .hint("use lower-case letters, digits, `-` and `_`"),
            );
        }

        let root = workspace::root(global)?;
        let manifest = workspace::open(global)?.manifest().clone();
        let features = manifest
            .features
            .iter()
            .find(|path| !path.ends_with(".dsl"))
            .map_or("features", String::as_str);
        let directory = format!("{PLUGINS}/{name}");
        let feature = format!(
            "{}/{name}.dsl",
            if features.is_empty() { "." } else { features }
        );

        let declared = manifest
            .plugins
            .contains_key(name)
            .then(|| format!("[plugins.{name}]"));
        if let Some(taken) = declared.as_ref().or_else(|| {
            [&directory, &feature]
                .into_iter()
                .find(|path| root.join(path).exists())
        }) {
            return Err(CommandError::usage(format!("`{taken}` already exists"))
                .hint("choose another name"));
        }

        let (program, code) = language.files();
        let mut new: Vec<(String, String)> = code
            .iter()
            .map(|(path, text)| (format!("{directory}/{path}"), (*text).to_owned()))
            .collect();
        new.push((
            format!("{directory}/{}", plugin::FILE),
            template!("Plugin.toml").replace("PROGRAM", program),
        ));
        new.push((
            feature.clone(),
            template!("feature.dsl").replace("NAME", name),
        ));

        add_plugin(global, &root, name, &new)?;

        shell.status(
            StatusTone::Good,
            "Created",
            &format!(
                "the plugin `{name}` in `{directory}`, and steps with examples in `{feature}`"
            ),
        );
        let first = match language {
            PluginLanguage::Python => {
                format!("pip install pyarrow && export {ALLOW_PLUGINS}={name}")
            }
            PluginLanguage::Rust => {
                format!("rustup target add wasm32-unknown-unknown && sh {directory}/build.sh")
            }
        };
        shell.help(&format!("run `{first}`, and then `runi test`"));
        Ok(Exit::Ok)
    }
}

/// Writes the `new` files, given as paths and texts, and declares the plugin in `Runi.toml`. If the
/// plugin cannot be declared, the files are removed.
fn add_plugin(
    global: &GlobalArgs,
    root: &Path,
    name: &str,
    new: &[(String, String)],
) -> Result<(), CommandError> {
    let mut created = NewFiles::default();
    let write_files = || {
        new.iter().try_for_each(|(path, text)| {
            let path = runi_state::path_without_links(root, path)
                .map_err(CommandError::io("use", path))?;
            created
                .write(&path, text)
                .map_err(CommandError::io("write", &path))
        })
    };
    let changed = files::change_manifest(root, |text| with_plugin(text, name), write_files);

    // A write can also fail after it has replaced `Runi.toml`.
    if changed.is_ok()
        || workspace::open(global).is_ok_and(|found| found.manifest().plugins.contains_key(name))
    {
        created.keep();
    }
    changed
}
