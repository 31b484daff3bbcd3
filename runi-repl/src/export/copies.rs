//! Copies the upstream sources and steps of catalog tables into a new scenario.

use crate::catalog::{CatalogTable, ReplCatalog, ancestors, source_contract, view};
use crate::error::ReplError;
use runi_lang::ast::{ArgValue, FeatureFile, ScenarioDef, SinkTag, StepUse, TagArg};
use runi_lang::syntax::write;
use runi_lang::workspace::Workspace;
use runi_model::contract::Contract;
use runi_model::diagnostic::TextRange;
use runi_model::ir::{NodeKind, Pipeline, PipelineNode};
use runi_model::name::slug;
use runi_model::sql::readable_name;

/// The incremental source arguments. A session reads all rows, so the export drops them.
const INCREMENTAL_ARGUMENTS: &[&str] = &["since", "lookback", "copies"];

/// The arguments of a sink that a source also has.
const SHARED_ARGUMENTS: &[&str] = &[
    "type",
    "path",
    "table",
    "connection",
    "topic",
    "format",
    "delimiter",
    "header",
    "quote",
    "nulls",
    "compression",
    "encoding",
    "decimal_separator",
    "encryption_key",
];

/// The tags that belong to the step above them.
const STEP_TAGS: &[&str] = &[
    "when",
    "do",
    "then",
    "on_fail",
    "contract",
    "release",
    "min_group",
    "materialize",
    "resources",
];

/// The keywords that end a step when they start a line.
const KEYWORDS: &[&str] = &[
    "Given",
    "When",
    "Then",
    "And",
    "But",
    "Scenario:",
    "Step:",
    "Examples:",
    "Feature:",
];

/// The parts of the new scenario.
#[derive(Debug, Default)]
pub(super) struct ScenarioParts {
    /// Tags above `Scenario:`.
    pub above: Vec<String>,
    /// Tags of the scenario, such as `@window`.
    pub tags: Vec<String>,
    /// The name and text of each source.
    pub sources: Vec<(String, String)>,
    pub steps: Vec<(String, String)>,
    /// Contracts that read outputs.
    pub contracts: Vec<Contract>,
    /// The environment table (`sources` or `sinks`), the key of a copied item in it, and the item's
    /// name in the new scenario.
    pub bindings: Vec<(&'static str, String, String)>,
}

fn argument(arg: &TagArg) -> String {
    let value = match &arg.value.value {
        ArgValue::Text(text) => write::text(text).unwrap_or_default(),
        ArgValue::Word(word) => word.clone(),
    };
    arg.name
        .as_ref()
        .map_or_else(|| value.clone(), |name| format!("{}={value}", name.value))
}

fn is_one_of(arg: &TagArg, names: &[&str]) -> bool {
    arg.name
        .as_ref()
        .is_some_and(|name| names.contains(&name.value.as_str()))
}

fn part(text: &str, range: TextRange) -> &str {
    text.get(usize::from(range.start())..usize::from(range.end()))
        .unwrap_or_default()
        .trim()
}

fn add_once(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}

/// The lines below a `@step` that belong to it.
fn body(text: &str, step: &StepUse) -> String {
    let last_sql = step
        .body
        .sql()
        .map(|sql| usize::from(sql.range.end()))
        .max()
        .unwrap_or(0);
    let tag = usize::from(step.alias.as_ref().map_or(step.range.end(), |alias| {
        alias.range.end().max(step.range.end())
    }));
    let before = text.get(..tag).unwrap_or_default().trim_end().len();

    let (mut body, mut at) = (String::new(), before);
    for (number, line) in text
        .get(before..)
        .unwrap_or_default()
        .split_inclusive('\n')
        .enumerate()
    {
        let word = line.split_whitespace().next().unwrap_or_default();
        let tag = word
            .strip_prefix('@')
            .map(|tag| tag.split(['(', '"', ':']).next().unwrap_or_default());
        let ends = tag.map_or_else(|| KEYWORDS.contains(&word), |tag| !STEP_TAGS.contains(&tag));
        if number > 0 && ends && at >= last_sql {
            break;
        }

        // Prose and comments between the steps describe the old scenario.
        let is_prose =
            (ends && KEYWORDS.contains(&word)) || (word.starts_with('#') && at >= last_sql);
        if number > 0 && !is_prose {
            body.push_str(line);
        }
        at += line.len();
    }

    // A copy is not stored, but it keeps its contract.
    if let Some(tag) = &step.materialize {
        let contract = tag.value.text("contract");
        let contract = contract.map(|name| format!("@contract({name})"));
        body = body.replace(part(text, tag.range), &contract.unwrap_or_default());
    }

    body.trim_end().to_owned()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ViewKind {
    Source,
    Step,
}

impl ScenarioParts {
    /// Adds a table and everything upstream of it. `prefix` is prepended to the names of new
    /// contracts.
    pub(super) fn add(
        &mut self,
        name: &str,
        entry: &CatalogTable,
        catalog: &ReplCatalog,
        origin: &Workspace,
        prefix: &str,
    ) -> Result<(), ReplError> {
        let changed = || {
            ReplError::new(format!(
                "the scenario of `{name}` has changed since the shell started"
            ))
            .help("start the shell again")
        };

        let pipeline = catalog.pipelines.get(entry.pipeline).ok_or_else(changed)?;
        let (file, text) = origin
            .feature(&pipeline.origin.path)
            .zip(origin.text(&pipeline.origin.path))
            .ok_or_else(changed)?;
        let scenario = file
            .units()
            .find(|scenario| slug(&scenario.name.value) == pipeline.slug)
            .ok_or_else(changed)?;

        self.inherit_tags(scenario);
        if let Some(at) = entry.sink {
            let (sink, sink_name) = scenario
                .sinks
                .get(at)
                .zip(scenario.sink_names().into_iter().nth(at))
                .ok_or_else(changed)?;
            if sink.has_default_location() {
                let dataset = format!("{}.{sink_name}", pipeline.slug);
                let source = format!("  @source({dataset}) as {name}\n");
                self.sources.push((name.to_owned(), source));
                return Ok(());
            }

            let read = source_contract(&entry.node).ok_or_else(changed)?;
            let contract = Contract {
                name: format!("{prefix}{}", runi_interop::contract_name(name)),
                ..read.contract.clone()
            };
            self.add_sink_reader(name, sink, contract);
            self.bindings.extend(
                [
                    format!("{}.{sink_name}", scenario.written_slug()),
                    sink_name,
                ]
                .map(|key| ("sinks", key, name.to_owned())),
            );
            return Ok(());
        }

        for node in ancestors(pipeline, entry.node.id)
            .into_iter()
            .filter_map(|at| pipeline.nodes.get(at))
        {
            let own = view(node);
            if node.name.ends_with("#window") {
                scenario.window.iter().for_each(|window| {
                    add_once(&mut self.tags, part(&text, window.range).to_owned())
                });
            } else if let Some(source) = scenario.sources.iter().find(|source| source.view() == own)
            {
                let named = source
                    .args
                    .items
                    .iter()
                    .filter(|arg| !is_one_of(arg, INCREMENTAL_ARGUMENTS))
                    .map(argument);
                let dataset = source.dataset.iter().map(|dataset| dataset.value.clone());
                let arguments: Vec<String> = dataset.chain(named).collect();
                self.add_view(
                    ViewKind::Source,
                    own,
                    format!("  @source({}) as {own}\n", arguments.join(", ")),
                )?;
                self.bindings.push((
                    "sources",
                    format!("{}.{own}", scenario.written_slug()),
                    own.to_owned(),
                ));
            } else {
                let step = scenario
                    .steps
                    .iter()
                    .find(|step| step.view() == own)
                    .ok_or_else(changed)?;
                let copy = Self::step(step, (pipeline, node), (&file, scenario), &text);
                self.add_view(ViewKind::Step, own, copy)?;
            }
        }

        let own = view(&entry.node);
        if own != name {
            self.add_view(
                ViewKind::Step,
                name,
                format!(
                    "  @step(name={name})\n    @do   select * from {}\n",
                    readable_name(own)
                ),
            )?;
        }
        Ok(())
    }

    /// Adds a source that reads the output of `sink`.
    fn add_sink_reader(&mut self, name: &str, sink: &SinkTag, contract: Contract) {
        let arguments: Vec<String> = sink
            .args
            .items
            .iter()
            .filter(|arg| is_one_of(arg, SHARED_ARGUMENTS))
            .map(argument)
            .collect();
        self.sources.push((
            name.to_owned(),
            format!(
                "  @source({}, contract={}) as {name}\n",
                arguments.join(", "),
                contract.name
            ),
        ));
        self.contracts.push(contract);
    }

    fn inherit_tags(&mut self, scenario: &ScenarioDef) {
        if let Some(herd) = &scenario.herd {
            add_once(&mut self.above, format!("@herd({})", herd.value));
        }
        if let Some(interval) = &scenario.interval {
            let zone = scenario
                .zone()
                .map(|zone| format!(", zone=\"{zone}\""))
                .unwrap_or_default();
            add_once(
                &mut self.tags,
                format!("@interval({}{zone})", interval.value.as_str()),
            );
        }
    }

    fn add_view(&mut self, kind: ViewKind, name: &str, text: String) -> Result<(), ReplError> {
        match self
            .sources
            .iter()
            .chain(&self.steps)
            .find(|(other, _)| other == name)
        {
            Some((_, other)) if *other == text => {}
            Some(_) => {
                let help =
                    "read the output of one of the scenarios instead; `:tables` lists the outputs";
                return Err(ReplError::new(format!(
                    "two scenarios lead to this table, and each has its own `{name}`"
                ))
                .help(help));
            }
            None if kind == ViewKind::Source => self.sources.push((name.to_owned(), text)),
            None => self.steps.push((name.to_owned(), text)),
        }
        Ok(())
    }

    /// The text of a copied step. Its input and domain are made explicit, because its context
    /// changes.
    fn step(
        step: &StepUse,
        (pipeline, node): (&Pipeline, &PipelineNode),
        (file, scenario): (&FeatureFile, &ScenarioDef),
        text: &str,
    ) -> String {
        let version = step
            .version
            .as_ref()
            .map(|version| format!("@{}", version.value))
            .unwrap_or_default();
        let mut arguments = vec![format!("name={}{version}", step.name.value)];

        let (input, is_reused) = match &node.kind {
            NodeKind::Rows(rows) => (Some(rows.input), rows.uses.is_some()),
            NodeKind::Query(query) => (
                query
                    .views
                    .iter()
                    .find(|(name, _)| name == "input")
                    .map(|(_, id)| *id),
                query.uses.is_some(),
            ),
            NodeKind::Source(_) => (None, false),
        };

        let is_used = |version: Option<u32>| {
            step.version
                .as_ref()
                .is_none_or(|used| Some(used.value) == version)
        };
        let beside = file.steps.iter().find(|own| {
            own.name.value == step.name.value && is_used(own.version.as_ref().map(|own| own.value))
        });
        let domain = step
            .domain
            .as_ref()
            .or(beside.map_or(scenario.module.domain.as_ref(), |own| {
                own.module.domain.as_ref()
            }));
        arguments.extend(
            domain
                .filter(|_| is_reused)
                .map(|domain| format!("domain={}", domain.value)),
        );

        arguments.extend(
            input
                .and_then(|id| pipeline.nodes.get(id.index()))
                .map(|input| format!("from={}", view(input))),
        );
        arguments.extend(step.args.items.iter().map(argument));

        let alias = step
            .alias
            .as_ref()
            .map(|alias| format!(" as {}", alias.value))
            .unwrap_or_default();
        format!(
            "{}\n",
            format!(
                "  @step({}){alias}\n{}",
                arguments.join(", "),
                body(text, step)
            )
            .trim_end()
        )
    }
}
