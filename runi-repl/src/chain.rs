//! Compiles the steps of a session and connects their nodes to the workspace's pipelines.
//!
//! The compiler sees each catalog table as a source with a stub contract that has the same columns
//! and privacy labels. The cost of a line is therefore independent of the size of the workspace.

use crate::catalog::{CatalogColumns, CatalogTable, HIDDEN, ReplCatalog, ancestors};
use crate::error::ReplError;
use crate::select::{SelectBuilder, SelectOrder};
use runi_lang::syntax::write;
use runi_lang::workspace::plugin::InstalledPlugin;
use runi_lang::workspace::{MemoryTree, Workspace};
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::diagnostic::{Diagnostic, SpanTarget};
use runi_model::ir::{
    NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, SourceOrigin, UpstreamSink,
};
use runi_model::sql::{SqlBindings, SqlEngine, quote_name};
use runi_model::types::DataType;
use runi_sql::DataFusionEngine;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

const FEATURE: &str = "features/session.dsl";

#[derive(Debug, Clone)]
pub(crate) struct ChainStep {
    pub name: String,
    pub sql: String,
    /// The tables and steps that it reads.
    pub reads: Vec<String>,
    pub columns: CatalogColumns,
}

impl ChainStep {
    /// The step in scenario syntax.
    pub(crate) fn text(&self) -> String {
        format!(
            "  @step(name={})\n    @do   {}\n",
            self.name,
            self.sql.replace('\n', "\n          ")
        )
    }
}

#[derive(Debug, Clone)]
pub(crate) struct StepChain {
    pub catalog: Arc<ReplCatalog>,
    pub steps: Vec<ChainStep>,
}

/// A node, and a pipeline with everything upstream of it.
#[derive(Debug)]
pub(crate) struct ChainPlan {
    pub pipeline: Pipeline,
    pub node: PipelineNode,
    /// The traps in its last step, such as an integer division.
    pub warnings: Vec<String>,
}

/// The warnings about the SQL of the last step in `feature`.
fn sql_warnings(workspace: &Workspace, feature: &str) -> Vec<String> {
    let last_step = feature.rfind("@step(").unwrap_or_default();
    let warnings = workspace.file_diagnostics().filter(|found| {
        let is_in_last_step = matches!(found.span.at, SpanTarget::Range(range) if usize::from(range.start()) >= last_step);
found.code.starts_with("W02") && found.span.path == FEATURE && is_in_last_step
    });
    let text = |found: &Diagnostic| match &found.help {
        Some(help) => format!("{}; {help}", found.message),
        None => found.message.clone(),
    };
    warnings.map(text).collect()
}

pub(crate) fn engine() -> Arc<dyn SqlEngine> {
    Arc::<DataFusionEngine>::clone(DataFusionEngine::shared())
}

impl StepChain {
    /// The columns of a table or a step.
    pub(crate) fn columns(&self, name: &str) -> CatalogColumns {
        let mut columns = match self.catalog.tables.get(name) {
            Some(entry) => CatalogColumns::of(&entry.node),
            None => self
                .steps
                .iter()
                .find(|step| step.name == name)
                .map(|step| step.columns.clone())
                .unwrap_or_default(),
        };
        columns
            .all
            .iter_mut()
            .filter(|column| !is_declarable(&column.ty))
            .for_each(|column| column.ty = DataType::String);
        columns
    }

    /// An unused step name: `wanted`, with a numeric suffix if it is taken.
    fn free_name(&self, wanted: Option<&str>) -> String {
        let is_free = |name: &String| {
            name != "input"
                && !self.catalog.tables.contains_key(name)
                && self.steps.iter().all(|step| step.name != *name)
        };
        let numbered = (1..).map(|number: usize| {
            wanted.map_or_else(
                || format!("Step{number}"),
                |name| format!("{name}_{}", number + 1),
            )
        });
        wanted
            .map(str::to_owned)
            .into_iter()
            .chain(numbered)
            .find(is_free)
            .unwrap_or_default()
    }

    /// Materializes a `select` as a step, unless it is an unnamed no-op. Returns a `select` that
    /// reads the step.
    pub(crate) fn close(
        &mut self,
        select: &SelectBuilder,
        name: Option<&str>,
    ) -> Result<SelectBuilder, ReplError> {
        if !select.is_changed && name.is_none() {
            return Ok(select.clone());
        }
        let node = self.push(select, name)?.node;
        let columns = CatalogColumns::of(&node);
        let from = node.name;
        let order = match &select.order {
            SelectOrder::By(_, keys) if keys.iter().any(|key| columns.get(key).is_none()) => {
                SelectOrder::Lost
            }
            order => order.clone(),
        };
        Ok(SelectBuilder {
            from,
            alias: name.unwrap_or(&select.alias).to_owned(),
            order,
            is_value: select.is_value,
            ..SelectBuilder::default()
        })
    }

    /// Adds a step, and checks it.
    pub(crate) fn push(
        &mut self,
        select: &SelectBuilder,
        name: Option<&str>,
    ) -> Result<ChainPlan, ReplError> {
        let name = self.free_name(name);
        self.steps.push(ChainStep {
            name: name.clone(),
            sql: select.sql(),
            reads: select.reads(),
            columns: CatalogColumns::default(),
        });
        let (plan, reads) = self.compile(&name)?;
        if let Some(step) = self.steps.last_mut() {
            (step.columns, step.reads) = (CatalogColumns::of(&plan.node), reads);
        }
        Ok(plan)
    }

    /// Plans a `select`.
    pub(crate) fn plan(&self, select: &SelectBuilder) -> Result<ChainPlan, ReplError> {
        match self.catalog.tables.get(&select.from) {
            _ if select.is_changed => self.clone().push(select, None),
            Some(entry) => {
                let mut merger = PipelineMerger::default();
                let id = merger.table(&self.catalog, entry);
                merger.plan(id, &self.catalog)
            }
            None => Ok(self.compile(&select.from)?.0),
        }
    }

    /// The tables and steps upstream of `name`, including `name` itself.
    pub(crate) fn upstream_of(
        &self,
        name: &str,
    ) -> (Vec<(&String, &CatalogTable)>, Vec<&ChainStep>) {
        let mut needed = BTreeSet::from([name]);
        let mut steps = Vec::new();
        for step in self.steps.iter().rev() {
            if needed.contains(step.name.as_str()) {
                needed.extend(step.reads.iter().map(String::as_str));
                steps.insert(0, step);
            }
        }
        (
            needed
                .into_iter()
                .filter_map(|name| self.catalog.tables.get_key_value(name))
                .collect(),
            steps,
        )
    }

    /// Compiles a step. Returns its plan and the views that it actually reads.
    fn compile(&self, name: &str) -> Result<(ChainPlan, Vec<String>), ReplError> {
        let (tables, steps) = self.upstream_of(name);

        let mut feature = "Feature: Session\n\nScenario: Session\n".to_owned();
        let mut contracts = Vec::new();
        for (at, (name, entry)) in tables.iter().enumerate() {
            // With this argument, the compiler also treats the nullness of sensitive columns as
            // sensitive.
            let nulls = if self.has_computed_secrets(entry) {
                ", nulls=\"0\""
            } else {
                ""
            };
            let _ = writeln!(
                feature,
                "  @source(type=csv, path=\"{at}.csv\", contract=Table{at}{nulls}) as {name}"
            );
            contracts.push(stub_contract(&format!("Table{at}"), &self.columns(name)));
        }
        if tables.is_empty() {
            // A scenario needs a source, even for `select 1 + 1`.
            feature
                .push_str("  @source(type=csv, path=\"none.csv\", contract=None) as no_table_\n");
            contracts.push(Contract {
                fields: vec![Field::new("none", DataType::String)],
                ..Contract::new("None")
            });
        }

        feature.extend(steps.iter().map(|step| step.text()));
        let contracts =
            write::file(&contracts).map_err(|error| ReplError::new(error.to_string()))?;
        let manifest = format!(
            "[workspace]\nname = \"session\"\n{}",
            self.catalog
                .plugins
                .iter()
                .map(InstalledPlugin::settings)
                .collect::<String>()
        );
        let texts = [
            ("Runi.toml", &manifest),
            ("contracts/tables.contract", &contracts),
            (FEATURE, &feature),
        ];
        let files = texts
            .into_iter()
            .map(|(path, text)| (path.to_owned(), text.as_bytes()));
        let files = files.chain(self.catalog.plugins.iter().flat_map(InstalledPlugin::files));

        let mut workspace = Workspace::with_tree(Arc::new(MemoryTree::new(files)), None)?;
        workspace.check(engine)?;
        if let Some(error) = workspace.file_diagnostics().find(|found| found.is_error()) {
            return Err(ReplError::from_diagnostic(
                error,
                if error.span.path == FEATURE {
                    &feature
                } else {
                    ""
                },
            ));
        }

        let only_sql = || ReplError::new("a line can contain SQL, but no tags");
        if workspace
            .scenarios()
            .any(|(_, facts)| !facts.releases.is_empty())
        {
            return Err(only_sql());
        }

        let compiled = workspace
            .pipelines(&*engine(), &[])
            .ok()
            .and_then(|mut pipelines| pipelines.pop())
            .ok_or_else(only_sql)?;
        let last = compiled.nodes.last().ok_or_else(only_sql)?;

        let (mut merger, mut ids) = (PipelineMerger::default(), BTreeMap::new());
        for node in ancestors(&compiled, last.id)
            .into_iter()
            .filter_map(|at| compiled.nodes.get(at))
        {
            let id = match self.catalog.tables.get(&node.name) {
                Some(entry) => merger.table(&self.catalog, entry),
                None if matches!(node.kind, NodeKind::Source(_)) => {
                    return Err(ReplError::new("this table has no rows").at(&node.name));
                }
                None => merger.add(node, &ids),
            };
            ids.insert(node.id, id);
        }

        let NodeKind::Query(query) = &last.kind else {
            return Err(only_sql());
        };
        let reads = query
            .views
            .iter()
            .map(|(_, id)| compiled.node_name(*id).to_owned())
            .collect();
        let mut plan = merger.plan(
            ids.get(&last.id).copied().ok_or_else(only_sql)?,
            &self.catalog,
        )?;
        name.clone_into(&mut plan.node.name);
        plan.warnings = sql_warnings(&workspace, &feature);
        Ok((plan, reads))
    }

    /// Whether a table has a sensitive column that none of its sources has.
    fn has_computed_secrets(&self, entry: &CatalogTable) -> bool {
        let nodes = || {
            self.catalog
                .pipelines
                .get(entry.pipeline)
                .into_iter()
                .flat_map(|pipeline| &pipeline.nodes)
        };
        let is_read = |name| {
            nodes().any(|node| {
                matches!(node.kind, NodeKind::Source(_)) && node.sensitive.contains(name)
            })
        };
        !entry.node.sensitive.iter().all(is_read)
    }
}

/// Whether a contract can declare this type. A session casts other types to strings.
fn is_declarable(ty: &DataType) -> bool {
    !matches!(ty, DataType::Interval | DataType::Null)
}

fn stub_contract(name: &str, columns: &CatalogColumns) -> Contract {
    let mut contract = Contract::new(name);
    for column in &columns.all {
        let mut field = Field::new(&column.name, column.ty.clone());
        field.sensitivity.pii = columns
            .sensitive
            .contains(&column.name)
            .then(|| HIDDEN.to_owned());
        contract.fields.push(field);
    }
    contract
}

/// Merges nodes from several pipelines into one.
#[derive(Debug, Default)]
struct PipelineMerger {
    nodes: Vec<PipelineNode>,
    /// The new ids of the nodes of each pipeline of the catalog.
    ids: BTreeMap<usize, BTreeMap<NodeId, NodeId>>,
    /// As [`Pipeline::upstream_paths`], with the new ids.
    upstream_paths: Vec<(NodeId, String)>,
    /// As [`Pipeline::upstream_sinks`], with the new ids.
    upstream_sinks: Vec<(NodeId, UpstreamSink)>,
}

/// The plan of one node, with all unrelated nodes removed.
pub(crate) fn pruned(
    pipeline: &Pipeline,
    id: NodeId,
    catalog: &ReplCatalog,
) -> Result<ChainPlan, ReplError> {
    let mut merger = PipelineMerger::default();
    let id = merger.with_ancestors(0, pipeline, id);
    merger.plan(id, catalog)
}

impl PipelineMerger {
    /// Adds a node. `ids` maps its inputs to their new IDs.
    fn add(&mut self, node: &PipelineNode, ids: &BTreeMap<NodeId, NodeId>) -> NodeId {
        let id = NodeId(u32::try_from(self.nodes.len()).unwrap_or(u32::MAX));
        let mut node = PipelineNode { id, ..node.clone() };
        let renumber = |id: &mut NodeId| *id = ids.get(id).copied().unwrap_or(*id);
        match &mut node.kind {
            NodeKind::Source(_) => {}
            NodeKind::Rows(rows) => renumber(&mut rows.input),
            NodeKind::Query(query) => query.views.iter_mut().for_each(|(_, id)| renumber(id)),
        }
        if node.name == "shown" || self.nodes.iter().any(|other| other.name == node.name) {
            node.name = format!("{}#{}", node.name, id.0);
        }
        self.nodes.push(node);
        id
    }

    fn with_ancestors(&mut self, key: usize, pipeline: &Pipeline, id: NodeId) -> NodeId {
        let mut ids = self.ids.remove(&key).unwrap_or_default();
        for node in ancestors(pipeline, id)
            .into_iter()
            .filter_map(|at| pipeline.nodes.get(at))
        {
            if !ids.contains_key(&node.id) {
                let added = self.add(node, &ids);
                ids.insert(node.id, added);

                let paths = pipeline.dataset_paths(node.id).into_iter();
                self.upstream_paths.extend(paths.map(|path| (added, path)));
                let sinks = pipeline.sinks_read_by(node.id).cloned();
                self.upstream_sinks.extend(sinks.map(|sink| (added, sink)));
            }
        }
        let id = ids.get(&id).copied().unwrap_or(id);
        self.ids.insert(key, ids);
        id
    }

    fn table(&mut self, catalog: &ReplCatalog, entry: &CatalogTable) -> NodeId {
        let Some(pipeline) = catalog.pipelines.get(entry.pipeline) else {
            return entry.node.id;
        };

        let id = self.with_ancestors(entry.pipeline, pipeline, entry.node.id);
        let mut schema = entry.node.schema.clone();
        if schema
            .columns
            .iter()
            .all(|column| is_declarable(&column.ty))
        {
            return id;
        }

        let mut items = Vec::new();
        for column in &mut schema.columns {
            let name = quote_name(&column.name);
            if is_declarable(&column.ty) {
                items.push(name);
            } else {
                items.push(format!("cast({name} as string) as {name}"));
                column.ty = DataType::String;
            }
        }

        let query = QueryNode {
            sql: format!("select {} from input", items.join(", ")),
            uses: None,
            bindings: SqlBindings::new(),
            views: vec![("input".to_owned(), id)],
            then: Vec::new(),
            on_fail: OnFail::Fail,
            min_group: None,
        };
        self.add(
            &PipelineNode {
                schema,
                kind: NodeKind::Query(query),
                contract: None,
                ..entry.node.clone()
            },
            &BTreeMap::new(),
        )
    }

    fn plan(self, id: NodeId, catalog: &ReplCatalog) -> Result<ChainPlan, ReplError> {
        let node = self
            .nodes
            .get(id.index())
            .cloned()
            .ok_or_else(|| ReplError::new("the table has no rows"))?;
        let environment = catalog
            .pipelines
            .first()
            .map(|first| first.environment.clone())
            .unwrap_or_default();
        Ok(ChainPlan {
            warnings: Vec::new(),
            pipeline: Pipeline {
                nodes: self.nodes,
                upstream_paths: self.upstream_paths,
                upstream_sinks: self.upstream_sinks,
                ..Pipeline::new("Session", SourceOrigin::default(), environment)
            },
            node,
        })
    }
}
