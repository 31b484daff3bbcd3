//! `:export`: writes the steps that produce the current table as a scenario with contracts.
//!
//! The files are first compiled and run in memory, and written only if they reproduce the session's
//! rows. Existing files are never overwritten.

mod copies;
mod overlay;

use crate::chain::{ChainPlan, ChainStep, StepChain, engine, pruned};
use crate::error::ReplError;
use crate::rows::{self, RowRequest, StopCondition};
use crate::select::{SelectBuilder, SelectOrder};
use crate::session::{ReplOutput, ReplReply, ReplSession, ReplyNote, invalid_row_warnings};
use copies::ScenarioParts;
use overlay::ExportOverlay;
use runi_engine::EngineError;
use runi_engine::run::RunOptions;
use runi_io::ErrorCategory;
use runi_lang::syntax::{FileKind, fmt, write};
use runi_lang::workspace::manifest::WorkspaceManifest;
use runi_lang::workspace::{
    Environment, FileTree, MemoryTree, MissingRequirements, WorkingCopy, Workspace,
};
use runi_model::contract::{Contract, Field, Mask};
use runi_model::ir::{Pipeline, PipelineNode};
use runi_model::name::{MANIFEST, slug};
use runi_model::record::RunRecord;
use runi_model::text::{plural, quoted};
use runi_model::types::DataType;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The services that an export needs from the command that started the session.
pub trait ExportHost {
    /// The root of the target workspace, which need not have a `Runi.toml` yet.
    ///
    /// # Errors
    ///
    /// If the directory cannot be used.
    fn root(&self) -> Result<PathBuf, ReplError>;

    /// The path and text of each file of an inferred workspace in `root`. Returns `None` if the
    /// session was started on a workspace rather than on data files.
    ///
    /// # Errors
    ///
    /// If the data cannot be read.
    fn inferred(&self, root: &Path) -> Result<Option<Vec<(String, String)>>, ReplError>;

    /// Opens a workspace in the environment of the session.
    ///
    /// # Errors
    /// As [`Workspace::with_tree`].
    fn open(&self, tree: Arc<dyn FileTree>) -> Result<Workspace, ReplError>;

    fn options(&self, workspace: &Workspace, root: &Path) -> RunOptions;
}

type ExportFiles = BTreeMap<String, String>;

/// The names of the new items.
struct ExportNames {
    file: String,
    title: String,
    contract: String,
}

impl ExportNames {
    fn new(name: &str) -> Result<Self, ReplError> {
        let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "_- ".contains(c));
        if !is_plain || name.len() > 80 {
            return Err(
                ReplError::new("`:export` needs a name of letters, digits and `-`")
                    .at(name)
                    .help("write `:export large-trades`"),
            );
        }
        let file = slug(&runi_interop::snake_case(name)).replace('-', "_");
        let mut title = file.replace('_', " ");
        title
            .get_mut(..1)
            .into_iter()
            .for_each(str::make_ascii_uppercase);
        Ok(Self {
            contract: runi_interop::contract_name(&file),
            file,
            title,
        })
    }
}

impl ReplSession {
    pub(crate) fn export(
        &self,
        name: &str,
        host: &dyn ExportHost,
        stop: StopCondition<'_>,
    ) -> Result<ReplReply, ReplError> {
        let names = ExportNames::new(name)?;
        let catalog = &self.chain.catalog;
        let select = &self.current()?.0;
        let (chain, plan) = self.chain_ending_in(select, &names)?;
        if catalog.has_borrowed_labels {
            let help = "start `runi repl` without a file, and use the tables of the workspace";
            return Err(ReplError::new(
                "the workspace labels columns of this file, and a guessed \
                 contract would lose the labels",
            )
            .help(help));
        }

        let root = host.root()?;
        let is_new = !exists(&root, MANIFEST);
        let inferred: Option<ExportFiles> = host
            .inferred(&root)?
            .map(|files| files.into_iter().collect());
        let mut origin = match &inferred {
            Some(files) => Workspace::with_tree(Arc::new(MemoryTree::new(files.clone())), None)?,
            None => host.open(Arc::new(WorkingCopy::new(&root)))?,
        };
        origin.check(engine)?;

        let (tables, steps) = chain.upstream_of(&plan.node.name);
        if tables.is_empty() {
            return Err(ReplError::new(
                "a scenario needs a source, but this result reads no table",
            ));
        }
        let mut copies = ScenarioParts::default();
        for (name, entry) in tables {
            copies.add(name, entry, catalog, &origin, &names.contract)?;
        }

        let settings = settings(origin.environment(), &copies, &slug(&names.title));
        let manifest = if is_new {
            origin.manifest().clone()
        } else {
            host.open(Arc::new(WorkingCopy::new(&root)))?
                .manifest()
                .clone()
        };
        let target = ExportTarget {
            root: &root,
            is_new,
            inferred: inferred.as_ref(),
            settings,
        };
        let (mut files, contract_path) = target.files(name, &names, &manifest, &copies, &steps)?;

        let mut compile = |string_mask: Mask| {
            files.insert(
                contract_path.clone(),
                contract(&names, &plan.node, string_mask, &copies)?,
            );
            let tree = Arc::new(ExportOverlay {
                disk: WorkingCopy::new(&root),
                new: MemoryTree::new(files.clone()),
            });
            compile(
                if is_new {
                    Workspace::with_tree(tree, None)?
                } else {
                    host.open(tree)?
                },
                &slug(&names.title),
                &files,
            )
        };

        // `redact` preserves nulls, so the compiler rejects it if nullness is sensitive too.
        let verified = compile(Mask::Redact)
            .or_else(|_| compile(Mask::Null))
            .and_then(|(workspace, pipeline)| {
                without_new_state(&root, || {
                    self.compare(&plan, pipeline, &host.options(&workspace, &root), stop)
                })
            });
        let (count, record) = verified.map_err(|error| target.explain(error))?;

        write_new(&root, &files)?;
        let written = plural(files.len() as u64, "file");
        let rows = plural(count as u64, "row");
        let mut notes = vec![ReplyNote::Info(format!(
            "exported {written} in `{}`; the scenario gives the same {rows}",
            root.display()
        ))];
        // Earlier queries may have stopped before reaching these rows.
        notes.extend(invalid_row_warnings(&record));
        notes.extend(target.gitignore_note());
        notes.extend(caveats(&plan, select, &origin, &copies, &contract_path));
        notes.push(ReplyNote::Help(format!(
            "run `runi run {}`",
            slug(&names.title)
        )));

        Ok(ReplReply {
            output: ReplOutput::Text(files.keys().flat_map(|path| [path, "\n"]).collect()),
            notes,
        })
    }

    /// A copy of the chain whose last step is `select`, because that is the step that the sink
    /// reads.
    fn chain_ending_in(
        &self,
        select: &SelectBuilder,
        names: &ExportNames,
    ) -> Result<(StepChain, ChainPlan), ReplError> {
        let mut chain = self.chain.clone();
        let plan = if !select.is_changed && chain.steps.iter().any(|step| step.name == select.from)
        {
            chain.plan(select)?
        } else {
            chain.push(
                &SelectBuilder {
                    is_changed: true,
                    ..select.clone()
                },
                Some(&names.contract),
            )?
        };
        Ok((chain, plan))
    }

    /// Runs the session's plan and the exported scenario on all rows. If they match, returns the
    /// row count and the scenario's run record.
    fn compare(
        &self,
        plan: &ChainPlan,
        mut exported: Pipeline,
        options: &RunOptions,
        stop: StopCondition<'_>,
    ) -> Result<(usize, RunRecord), ReplError> {
        let catalog = &self.chain.catalog;
        let mut intervals = catalog.pipelines.iter().filter(|pipeline| {
            pipeline.interval == exported.interval && exported.interval.is_some()
        });
        if let Some(interval) =
            intervals.find_map(|pipeline| pipeline.during.as_ref()?.parse().ok())
        {
            exported = exported.during(interval);
        }

        let last = exported
            .sinks
            .first()
            .map(|sink| sink.input)
            .ok_or_else(|| ReplError::new("the scenario has no sink"))?;
        let mut theirs = pruned(&exported, last, catalog)?;
        theirs
            .node
            .sensitive
            .extend(plan.node.sensitive.iter().cloned());

        let (ours, _) = rows::find(plan, RowRequest::Digest, &catalog.options, stop)?;
        let (theirs, record) = rows::find(&theirs, RowRequest::Digest, options, stop)?;
        if (ours.count, ours.digest, &ours.rows.table.columns)
            != (theirs.count, theirs.digest, &theirs.rows.table.columns)
        {
            let help = "the data may have changed, or the lines use a function such as `now()` \
                 or `random()`";
            return Err(ReplError::new(format!(
                "the scenario returns different rows than the session ({} and {})",
                theirs.count, ours.count
            ))
            .help(help));
        }

        Ok((ours.count, record))
    }
}

fn exists(root: &Path, path: &str) -> bool {
    root.join(path).symlink_metadata().is_ok()
}

/// The directory that an export writes to.
struct ExportTarget<'a> {
    root: &'a Path,
    /// Whether the export creates the workspace.
    is_new: bool,
    /// The workspace that was inferred from data files, if the session started with those.
    inferred: Option<&'a ExportFiles>,
    /// The lines of `Runi.toml` that the new scenario needs.
    settings: String,
}

impl ExportTarget<'_> {
    /// The files to write except for the sink's contract, and the path of that contract.
    fn files(
        &self,
        name: &str,
        names: &ExportNames,
        manifest: &WorkspaceManifest,
        copies: &ScenarioParts,
        steps: &[&ChainStep],
    ) -> Result<(ExportFiles, String), ReplError> {
        let contracts = directory(&manifest.contracts, ".contract")?;
        let feature_path = format!(
            "{}{}.dsl",
            directory(&manifest.features, ".dsl")?,
            names.file
        );
        let mut files = ExportFiles::from([(feature_path, feature(names, copies, steps))]);

        let mut shared = ExportFiles::new();
        for (path, text) in self.inferred.into_iter().flatten() {
            let is_used = |view: &&str| copies.sources.iter().any(|(name, _)| name == view);
            if let Some(view) = path
                .strip_prefix("contracts/")
                .and_then(|name| name.strip_suffix(".contract"))
                .filter(is_used)
            {
                shared.insert(format!("{contracts}{view}.contract"), text.clone());
            } else if self.is_new && path == MANIFEST {
                shared.insert(path.clone(), without_sources(text) + &self.settings);
            } else if self.is_new && path == ".gitignore" && !exists(self.root, path) {
                shared.insert(path.clone(), text.clone());
            }
        }

        let contract_path = format!("{contracts}{}.contract", names.file);
        if shared.contains_key(&contract_path) {
            return Err(
                ReplError::new(format!("a source has the name `{}`", names.file))
                    .at(name)
                    .help("choose another name"),
            );
        }

        // An earlier export may have written a source's contract, and the user may have edited it
        // since.
        files.extend(
            shared
                .into_iter()
                .filter(|(path, _)| !exists(self.root, path)),
        );
        if let Some(path) = files
            .keys()
            .chain([&contract_path])
            .find(|path| exists(self.root, path))
        {
            return Err(
                ReplError::new(format!("`{path}` exists, so nothing was written"))
                    .at(name)
                    .help("choose another name"),
            );
        }

        Ok((files, contract_path))
    }

    /// Explains a failed verification, with the settings that the workspace may be missing.
    fn explain(&self, error: ReplError) -> ReplError {
        let settings = &self.settings;
        let all = self
            .inferred
            .and_then(|files| files.get(MANIFEST))
            .map(|text| without_sources(text));
        let needed = format!(
            "{}{settings}",
            all.as_deref()
                .and_then(|text| text.get(text.find("\n[env.")?..))
                .unwrap_or_default()
        );
        let error = ReplError {
            message: format!("nothing was written: {}", error.message),
            culprit: None,
            ..error
        };
        if self.is_new || needed.is_empty() || error.category == ErrorCategory::Interrupted {
            return error;
        }
        error.help(format!(
            "if `{MANIFEST}` lacks these lines, add them and export again:\n{needed}"
        ))
    }

    /// Advice for a new workspace in which git would track the outputs.
    fn gitignore_note(&self) -> Option<ReplyNote> {
        let ignores_output = |text: String| {
            text.lines()
                .any(|line| line.trim().trim_matches('/') == "out")
        };
        let path = self.root.join(".gitignore");
        let is_tracked = self.is_new && !std::fs::read_to_string(path).is_ok_and(ignores_output);
        is_tracked.then(|| {
            ReplyNote::Help(
                "add `out/` to `.gitignore`, so that the rows are not committed".to_owned(),
            )
        })
    }
}

/// Calls `run`, and removes the state directory if it created one: a rejected export must leave
/// nothing in a directory that is not a workspace.
fn without_new_state<T>(root: &Path, run: impl FnOnce() -> T) -> T {
    let had_state = exists(root, ".runi");
    let result = run();
    if !had_state {
        [".runi/tmp", ".runi"]
            .iter()
            .for_each(|path| drop(std::fs::remove_dir(root.join(path))));
    }
    result
}

/// How a run of the exported scenario can differ from what the session showed.
fn caveats(
    plan: &ChainPlan,
    select: &SelectBuilder,
    origin: &Workspace,
    copies: &ScenarioParts,
    contract_path: &str,
) -> Vec<ReplyNote> {
    let mut notes = Vec::new();
    if !plan.node.sensitive.is_empty() {
        let masked = quoted(&plan.node.sensitive);
        notes.push(ReplyNote::Info(format!(
            "the sink masks {masked}; `{contract_path}` can choose other masks"
        )));
    }
    if select.limit.is_some() && select.order == SelectOrder::None {
        notes.push(ReplyNote::Warning(
            "on several cores, runs may pick different rows; `sort` prevents this".to_owned(),
        ));
    }

    let others = origin
        .manifest()
        .environments
        .values()
        .filter(|other| other.name != origin.environment().name);
    for Environment { name, .. } in others.filter(|other| !settings(other, copies, "").is_empty()) {
        notes.push(ReplyNote::Warning(format!(
            "`[env.{name}]` has other locations for these tables, which the new scenario does \
             not get"
        )));
    }

    notes
}

/// The first directory in `[paths]`, with a `/` unless it is the workspace itself.
fn directory(paths: &[String], extension: &str) -> Result<String, ReplError> {
    let found = paths.iter().find(|path| !path.ends_with(extension));
    let found = found.ok_or_else(|| {
        ReplError::new(format!(
            "`[paths]` in `{MANIFEST}` has no directory for `{extension}` files"
        ))
    })?;
    Ok(found
        .split('/')
        .filter(|part| !matches!(*part, "" | "."))
        .flat_map(|part| [part, "/"])
        .collect())
}

/// An inferred manifest without the settings of its own scenarios.
fn without_sources(manifest: &str) -> String {
    format!(
        "{}\n",
        manifest
            .split("[env.dev.sources.")
            .next()
            .unwrap_or_default()
            .trim_end()
    )
}

/// The lines of `Runi.toml` that let the new scenario read the same locations as the old ones.
fn settings(environment: &Environment, copies: &ScenarioParts, slug: &str) -> String {
    let mut found = BTreeMap::new();
    for (table, key, name) in &copies.bindings {
        let overrides = if *table == "sinks" {
            &environment.sinks
        } else {
            &environment.sources
        };
        if let Some(rebind) = overrides.get(key) {
            found.entry(name).or_insert(rebind);
        }
    }

    let mut text = String::new();
    for (name, rebind) in found {
        let _ = writeln!(
            text,
            "\n[env.{}.sources.\"{slug}.{name}\"]",
            environment.name
        );
        text.extend(
            rebind.args.iter().map(|(key, value)| {
                format!("{key} = {}\n", serde_json::Value::from(value.as_str()))
            }),
        );
    }
    text
}

fn feature(names: &ExportNames, copies: &ScenarioParts, steps: &[&ChainStep]) -> String {
    let ExportNames {
        file,
        title,
        contract,
    } = names;

    let mut text = format!("Feature: {title}\n\n");
    text.extend(copies.above.iter().map(|tag| format!("{tag}\n")));
    let _ = writeln!(text, "Scenario: {title}");
    text.extend(copies.sources.iter().map(|(_, source)| source.as_str()));
    text.extend(copies.tags.iter().map(|tag| format!("  {tag}\n")));
    text.extend(
        copies
            .steps
            .iter()
            .map(|(_, step)| step.clone())
            .chain(steps.iter().map(|step| step.text()))
            .map(|step| format!("\n{step}")),
    );

    let interval = if copies.tags.iter().any(|tag| tag.starts_with("@interval")) {
        "/${start}"
    } else {
        ""
    };
    let _ = writeln!(
        text,
        "\n  @sink(type=parquet, path=\"out/{file}{interval}.parquet\", contract={contract})"
    );
    fmt::format(&text, FileKind::Feature)
}

/// The contract of the result. Sensitive strings are masked with `string_mask`, and other sensitive
/// columns with null.
fn contract(
    names: &ExportNames,
    node: &PipelineNode,
    string_mask: Mask,
    copies: &ScenarioParts,
) -> Result<String, ReplError> {
    let mut contract = Contract::new(&names.contract);
    for column in &node.schema.columns {
        let mut field = Field::new(&column.name, column.ty.clone());
        if node.sensitive.contains(&column.name) {
            field.sensitivity.mask = Some(if column.ty == DataType::String {
                string_mask.clone()
            } else {
                Mask::Null
            });
        }
        contract.fields.push(field);
    }

    let all: Vec<Contract> = [contract]
        .into_iter()
        .chain(copies.contracts.iter().cloned())
        .collect();
    write::file(&all).map_err(|error| {
        ReplError::new(error.to_string()).help("cast this column, or give it another name")
    })
}

/// The pipeline of the new scenario, if `runi run` would accept it.
fn compile(
    mut workspace: Workspace,
    slug: &str,
    files: &ExportFiles,
) -> Result<(Workspace, Pipeline), ReplError> {
    let report = workspace.check(engine)?;
    let runnable = workspace
        .runnable(
            &*engine(),
            &report,
            &[slug.to_owned()],
            MissingRequirements::Allow,
        )
        .map_err(|error| ReplError::new(error.to_string()))?;
    if let Some(error) = runnable.errors.first() {
        return Err(ReplError::from_diagnostic(error, ""));
    }
    let pipeline = runnable
        .pipelines
        .into_iter()
        .find(|pipeline| files.contains_key(&pipeline.origin.path));
    Ok((
        workspace,
        pipeline.ok_or_else(|| {
            ReplError::new("the workspace does not read the new feature; look at `[paths]`")
        })?,
    ))
}

/// Writes all files, or none of them.
fn write_new(root: &Path, files: &ExportFiles) -> Result<(), ReplError> {
    let mut written = Vec::new();
    for (name, text) in files {
        let mut write = || {
            let path = runi_state::path_without_links(root, name)?;
            path.parent().map(std::fs::create_dir_all).transpose()?;
            let mut file = std::fs::File::create_new(&path)?;
            written.push(path);
            file.write_all(text.as_bytes())
        };
        if let Err(error) = write() {
            written
                .iter()
                .for_each(|path| drop(std::fs::remove_file(path)));
            return Err(EngineError::io("write", root.join(name))(error).into());
        }
    }
    Ok(())
}
