//! Compiles a pipeline to trees of stages.

use super::connect::missing;
use super::context::RunContext;
use super::contract_stage::{ContractStage, FeedDeletes, ReferenceAvailability, SharedSet};
use super::key_versions::{AcrossFiles, SeenFiles, is_plain_upsert, is_upserted_by};
use super::layout::{PipelineLayout, children, source_with_contract};
use super::meter::StageMeter;
use super::query::LogicalQuery;
use super::retraction::{KeyDelivery, SinkRetractions};
use super::row_metadata::RowMetadata;
use super::sink_stage::{CompiledDeletes, CompiledRoute, SinkStage};
use super::slices::RemoteStep;
use super::step_stage::StepStage;
use super::tree::{BufferedContract, NodeStage, ReferenceCollector, StageTree};
use super::unstorable::StorabilityCheck;
use crate::error::EngineError;
use crate::mask::{MaskKeys, MaskPlan};
use arrow::datatypes::SchemaRef;
use runi_io::types::to_arrow_schema;
use runi_model::contract::OnFail;
use runi_model::ir::{
    ContractBinding, NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, RowCondition, RowRoute,
    RowsNode, SinkColumn, SinkNode, SourceNode,
};
use runi_model::record::StageKind;
use runi_model::schema::{Column, Schema};
use runi_model::sql::SqlBindings;
use runi_sql::QuerySession;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tracing::Span;

/// A tree, and the name of a column of its source.
pub(crate) type ReferencedColumn = (usize, String);

/// The values of referenced columns, with the source of each column.
pub(crate) type ReferenceSets = BTreeMap<ReferencedColumn, (SharedSet, NodeId)>;

/// The stages of a pipeline, before its sources are opened.
pub(super) struct CompiledStages {
    pub(super) layout: PipelineLayout,
    pub(super) trees: Vec<StageTree>,
    /// The output schema of each node.
    pub(super) schemas: BTreeMap<NodeId, SchemaRef>,
    pub(super) queries: BTreeMap<NodeId, CompiledQuery>,
    pub(super) reference_sets: ReferenceSets,
    /// For each data sink: its index in the pipeline, the schema of its output and its span.
    pub(super) data_sinks: Vec<(usize, SchemaRef, Span)>,
    /// By the index of the sink in the pipeline.
    pub(super) retractions: BTreeMap<usize, Arc<SinkRetractions>>,
}

pub(super) struct CompiledQuery {
    pub(super) query: LogicalQuery,
    /// `None` if the `select` runs in this process.
    pub(super) remote: Option<RemoteStep>,
}

/// Compiles a pipeline into stage trees and logical plans. `sources` has the schema of each source.
///
/// # Errors
///
/// If an expression or a `select` cannot be compiled.
pub(super) fn build(
    pipeline: &Pipeline,
    context: &RunContext,
    session: &QuerySession,
    sources: BTreeMap<NodeId, SchemaRef>,
) -> Result<CompiledStages, EngineError> {
    let mut builder = StageBuilder {
        pipeline,
        context,
        session,
        seen_files: Arc::default(),
        compiled: CompiledStages {
            layout: PipelineLayout::new(pipeline)?,
            trees: Vec::new(),
            schemas: sources,
            queries: BTreeMap::new(),
            reference_sets: BTreeMap::new(),
            data_sinks: Vec::new(),
            retractions: BTreeMap::new(),
        },
    };
    for (index, sink) in pipeline.sinks.iter().enumerate() {
        if let Some(retractions) = SinkRetractions::of_sink(sink, context)? {
            let retractions = Arc::new(retractions);
            builder.compiled.retractions.insert(index, retractions);
        }
    }
    for tree in 0..builder.compiled.layout.trees.len() {
        builder.tree(tree)?;
    }

    let mut compiled = builder.compiled;
    for ((tree, column), (_, source)) in &compiled.reference_sets {
        let stage = compiled
            .trees
            .get_mut(*tree)
            .and_then(|tree| tree.stages.get_mut(source));
        if let (Some(stage), Some(schema)) = (stage, compiled.schemas.get(source)) {
            stage
                .collectors
                .push(ReferenceCollector::new(column, schema)?);
        }
    }

    Ok(compiled)
}

struct StageBuilder<'a> {
    pipeline: &'a Pipeline,
    context: &'a RunContext,
    session: &'a QuerySession,
    seen_files: Arc<SeenFiles>,
    compiled: CompiledStages,
}

/// The parts of a [`NodeStage`] that depend on the kind of the node.
struct CompiledNode {
    schema: SchemaRef,
    meter: Arc<StageMeter>,
    step: Option<StepStage>,
    contract: Option<BufferedContract>,
}

impl StageBuilder<'_> {
    fn schema(&self, node: NodeId) -> Result<SchemaRef, EngineError> {
        let schema = self.compiled.schemas.get(&node).cloned();
        schema.ok_or_else(|| missing("a schema"))
    }

    fn tree(&mut self, index: usize) -> Result<(), EngineError> {
        let layout = self
            .compiled
            .layout
            .trees
            .get(index)
            .ok_or_else(|| missing("a tree"))?;
        let (root, nodes) = (layout.root, layout.nodes.clone());
        let mut stages = BTreeMap::new();
        for id in nodes {
            stages.insert(id, self.node(id)?);
        }
        self.compiled.trees.push(StageTree { root, stages });
        Ok(())
    }

    fn node(&mut self, id: NodeId) -> Result<NodeStage, EngineError> {
        let pipeline = self.pipeline;
        let node = pipeline
            .nodes
            .get(id.index())
            .ok_or_else(|| missing("a node"))?;
        let CompiledNode {
            schema,
            meter,
            step,
            mut contract,
        } = match &node.kind {
            NodeKind::Source(source) => self.source(node, source)?,
            NodeKind::Rows(rows) => self.rows(node, rows)?,
            NodeKind::Query(query) => self.query(node, query)?,
        };

        if let Some(binding) = &node.contract {
            let name = format!("{}:contract", node.name);
            contract = Some(self.contract(
                id,
                &name,
                StageKind::Contract,
                binding,
                &schema,
                &node.sensitive,
            )?);
        }

        let new_rows = self.context.new_row_filter(&node.name).map(Arc::new);
        if let Some(contract) = &mut contract {
            contract.stage.new_rows.clone_from(&new_rows);
            contract.stage.feed_deletes = self.feed_deletes(node, &schema)?;

            let key = contract.stage.binding.contract.primary_key();
            let is_upserted = matches!(node.kind, NodeKind::Source(_))
                && key.is_some_and(|key| is_upserted_by(pipeline, &node.name, key));
            self.check_key_per_file(&mut contract.stage, id, is_upserted);
        }
        let reads_new_files = matches!(&node.kind, NodeKind::Source(source) if source.only_new);

        let deliveries = self.deliveries(node, &schema)?;
        let checks = self.checks(node, &schema)?;
        let mut sinks = Vec::new();
        for (index, sink) in pipeline.sinks.iter().enumerate() {
            if sink.input == id && sink.route != RowRoute::Invalid {
                sinks.push(self.sink(index, sink, &schema, &node.sensitive)?);
            }
        }

        self.compiled.schemas.insert(id, schema);
        Ok(NodeStage {
            id,
            meter,
            step,
            contract,
            new_rows,
            seen_files: reads_new_files.then(|| Arc::clone(&self.seen_files)),
            checks,
            sinks,
            children: children(pipeline, id),
            is_fed: false,
            sensitive: node.sensitive.clone(),
            collectors: Vec::new(),
            deliveries,
        })
    }

    fn source(
        &mut self,
        node: &PipelineNode,
        source: &SourceNode,
    ) -> Result<CompiledNode, EngineError> {
        let schema = self.schema(node.id)?;
        let contract = match &source.contract {
            Some(binding) => {
                let mut contract = self.contract(
                    node.id,
                    &node.name,
                    StageKind::Source,
                    binding,
                    &schema,
                    &node.sensitive,
                )?;
                contract.stage.repeated = self
                    .context
                    .stream
                    .as_ref()
                    .and_then(|stream| stream.repeated(node.id));
                if source.is_materialized_step {
                    contract.stage.skip_reports();
                }
                Some(contract)
            }
            None => None,
        };

        let meter = match &contract {
            Some(contract) => Arc::clone(&contract.stage.meter),
            None => Arc::new(StageMeter::new(
                &node.name,
                StageKind::Source,
                Vec::new(),
                Vec::new(),
            )),
        };
        Ok(CompiledNode {
            schema,
            meter,
            step: None,
            contract,
        })
    }

    fn rows(&mut self, node: &PipelineNode, rows: &RowsNode) -> Result<CompiledNode, EngineError> {
        let input = &self.schema(rows.input)?;
        // If an action fails, the input row is quarantined. It may contain sensitive columns that
        // the step drops or renames.
        let mut sensitive = node.sensitive.clone();
        sensitive.extend(
            self.pipeline
                .nodes
                .get(rows.input.index())
                .into_iter()
                .flat_map(|input| input.sensitive.iter().cloned()),
        );

        let step = StepStage::compile(
            &node.name,
            StageKind::Rows,
            rows,
            input,
            &sensitive,
            self.context,
        )?;

        Ok(CompiledNode {
            schema: step.output_schema(),
            meter: Arc::clone(&step.meter),
            step: Some(step),
            contract: None,
        })
    }

    fn query(
        &mut self,
        node: &PipelineNode,
        query: &QueryNode,
    ) -> Result<CompiledNode, EngineError> {
        let floor = query
            .min_group
            .iter()
            .map(|floor| format!("groups with fewer than {} `{}`", floor.size, floor.of))
            .collect();
        let meter = Arc::new(StageMeter::new(
            &node.name,
            StageKind::Query,
            floor,
            Vec::new(),
        ));

        let mut views = Vec::new();
        for (name, view) in &query.views {
            views.push((name.clone(), self.schema(*view)?));
        }
        let plan = LogicalQuery::new(self.session, &node.name, query, &views)?;

        let schema = plan.schema();
        let step = if query.then.is_empty() {
            None
        } else {
            let conditions = conditions_step(
                node.id,
                query.then.clone(),
                query.on_fail,
                query.bindings.clone(),
            );
            let name = format!("{}:then", node.name);
            Some(StepStage::compile(
                &name,
                StageKind::Then,
                &conditions,
                &schema,
                &node.sensitive,
                self.context,
            )?)
        };

        let compiled = CompiledQuery {
            query: plan,
            remote: self.context.remote(&node.name),
        };
        self.compiled.queries.insert(node.id, compiled);

        Ok(CompiledNode {
            schema,
            meter,
            step,
            contract: None,
        })
    }

    /// Connects `node` with the sinks that retract its keys.
    fn deliveries(
        &self,
        node: &PipelineNode,
        schema: &SchemaRef,
    ) -> Result<Vec<KeyDelivery>, EngineError> {
        let variables = &self.pipeline.variables;
        let mut deliveries = Vec::new();
        for (index, retractions) in &self.compiled.retractions {
            let sink = self.pipeline.sinks.get(*index);
            let inputs = sink.into_iter().flat_map(|sink| &sink.retractions);
            for input in inputs.filter(|input| input.node == node.name) {
                let delivery =
                    KeyDelivery::compile(retractions, input, schema, variables, self.context)?;
                deliveries.push(delivery);
            }
        }
        Ok(deliveries)
    }

    /// `None` unless `node` is a source with `deleted=`.
    fn feed_deletes(
        &self,
        node: &PipelineNode,
        schema: &SchemaRef,
    ) -> Result<Option<FeedDeletes>, EngineError> {
        let NodeKind::Source(source) = &node.kind else {
            return Ok(None);
        };
        let Some(field) = source.location.shape.deleted.clone() else {
            return Ok(None);
        };

        // An ordered sink would also need the ordering value, which may be the invalid one. A step or
        // another condition in `delete=` could decide to keep the row.
        let deletes_by_key = |sink: &SinkNode| {
            sink.mode.is_unordered_replace()
                && sink.input == node.id
                && sink.mode.requested_delete().map(str::trim) == Some(field.as_str())
                && sink.retractions.iter().any(|input| input.node == node.name)
        };
        let sinks = self.pipeline.sinks.iter();
        let mut data_sinks = sinks.filter(|sink| sink.route != RowRoute::Invalid);
        let deliveries = if data_sinks.all(deletes_by_key) {
            self.deliveries(node, schema)?
        } else {
            Vec::new()
        };

        Ok(Some(FeedDeletes {
            field,
            source: node.id,
            deliveries,
        }))
    }

    /// Compiles the `Then` conditions of the scenario for the rows that `node` sends to sinks.
    fn checks(
        &self,
        node: &PipelineNode,
        schema: &SchemaRef,
    ) -> Result<Option<StepStage>, EngineError> {
        let checks = self
            .pipeline
            .checks
            .iter()
            .filter(|check| check.input == node.id);
        let conditions: Vec<RowCondition> = checks.map(|check| check.condition.clone()).collect();
        if conditions.is_empty() {
            return Ok(None);
        }

        let step = conditions_step(
            node.id,
            conditions,
            OnFail::Quarantine,
            self.pipeline.variables.clone(),
        );
        let name = format!("{}:checks", node.name);
        StepStage::compile(
            &name,
            StageKind::Then,
            &step,
            schema,
            &node.sensitive,
            self.context,
        )
        .map(Some)
    }

    /// Compiles the contract for the rows of the node `at`.
    fn contract(
        &mut self,
        at: NodeId,
        name: &str,
        kind: StageKind,
        binding: &Arc<ContractBinding>,
        schema: &SchemaRef,
        sensitive: &[String],
    ) -> Result<BufferedContract, EngineError> {
        let pipeline = self.pipeline;
        let layout = &self.compiled.layout;
        let sets = &mut self.compiled.reference_sets;
        let mut find_references =
            |contract: &str, column: &str| -> Option<(SharedSet, ReferenceAvailability)> {
                // If no source has the contract, the reference is not checked. The compiler has
                // already warned about this.
                let source = source_with_contract(pipeline, contract)?;
                let tree = *layout.tree_of.get(source.index())?;
                let available = match layout.tree_of.get(at.index()) == Some(&tree) {
                    true if kind == StageKind::Source => ReferenceAvailability::SelfReference,
                    true => ReferenceAvailability::After,
                    false => ReferenceAvailability::Before,
                };
                let entry = sets
                    .entry((tree, column.to_owned()))
                    .or_insert_with(|| (Arc::new(OnceLock::new()), source));
                Some((Arc::clone(&entry.0), available))
            };

        let stage = ContractStage::compile(
            name,
            kind,
            binding,
            schema,
            sensitive,
            self.context,
            &mut find_references,
        )?;
        Ok(BufferedContract::new(stage))
    }

    /// Applies [`AcrossFiles::choose`] to a contract for the rows of the node `at`.
    fn check_key_per_file(&self, stage: &mut ContractStage, at: NodeId, is_upserted: bool) {
        if let Some(policy) = AcrossFiles::choose(self.pipeline, at, is_upserted, &self.seen_files)
        {
            stage.check_key_per_file(policy, &self.context.spool_dir);
        }
    }

    /// Whether `node` is a source or a materialized step that has already checked all of its rows
    /// against the contract with this hash.
    fn has_checked(&self, node: NodeId, hash: &str) -> bool {
        let Some(node) = self.pipeline.nodes.get(node.index()) else {
            return false;
        };

        let checked = match &node.kind {
            NodeKind::Source(source) => source.contract.as_ref(),
            NodeKind::Rows(_) | NodeKind::Query(_) => {
                let contract = node.contract.as_ref();
                contract.filter(|_| self.pipeline.stores_step())
            }
        };
        checked.is_some_and(|binding| binding.hash == hash)
    }

    fn sink(
        &mut self,
        index: usize,
        sink: &SinkNode,
        input: &SchemaRef,
        sensitive: &[String],
    ) -> Result<SinkStage, EngineError> {
        let unmasked: Vec<SinkColumn> = sink
            .columns
            .iter()
            .map(|column| SinkColumn {
                mask: None,
                nullable: true,
                ..column.clone()
            })
            .collect();
        let project = MaskPlan::compile("", &unmasked, input, &MaskKeys::default())?;
        let schema = project.schema();
        let contract = sink
            .contract
            .as_ref()
            .map_or("", |binding| &binding.contract.name);
        let deletes =
            CompiledDeletes::of_sink(sink, input, &self.pipeline.variables, self.context)?;
        let mut masked = sink.columns.clone();
        for column in &mut masked {
            column.nullable |= deletes.iter().any(|deletes| deletes.ignores(&column.name));
        }
        let mask = MaskPlan::compile(contract, &masked, &schema, &self.context.mask_keys)?;

        let name = format!("sink:{}", sink.name);
        let mut contract = match &sink.contract {
            None => None,
            // The input has the same contract and the rows are unchanged, so they do not need
            // another check.
            Some(binding) if self.has_checked(sink.input, &binding.hash) => None,
            Some(binding) => Some(self.contract(
                sink.input,
                &name,
                StageKind::Sink,
                binding,
                &schema,
                sensitive,
            )?),
        };
        if let Some(contract) = &mut contract {
            let stage = &mut contract.stage;
            stage.duplicates_from.clone_from(&sink.duplicates_from);
            if sink.mode.is_incremental() {
                self.check_key_per_file(stage, sink.input, is_plain_upsert(sink));
            }
            if let Some(deletes) = deletes.as_ref().filter(|deletes| deletes.are_partial) {
                stage.exempt_deletes(|column| deletes.ignores(column));
            }
        }

        let route = match &sink.route {
            RowRoute::All | RowRoute::Invalid => CompiledRoute::All,
            RowRoute::Otherwise => CompiledRoute::Otherwise,
            RowRoute::When(sql) => {
                CompiledRoute::When(self.context.compile(sql, input, &self.pipeline.variables)?)
            }
        };
        let meter = match &contract {
            Some(contract) => Arc::clone(&contract.stage.meter),
            None => Arc::new(StageMeter::new(
                name,
                StageKind::Sink,
                Vec::new(),
                Vec::new(),
            )),
        };

        let unstorable = StorabilityCheck::for_sink(&sink.location, &sink.columns, &schema);
        let sensitive = sensitive.iter().cloned().collect();

        self.compiled
            .data_sinks
            .push((index, written_schema(sink), meter.span().clone()));
        Ok(SinkStage {
            slot: self.compiled.data_sinks.len() - 1,
            route,
            meter,
            project,
            contract,
            unstorable,
            sensitive,
            mask,
            deletes,
            metadata: RowMetadata::new(self.pipeline, sink, self.context),
        })
    }
}

/// The schema of the output, after the masks.
pub(crate) fn written_schema(sink: &SinkNode) -> SchemaRef {
    let columns = sink.columns.iter().map(|column| Column {
        name: column.name.clone(),
        ty: column.ty.clone(),
        nullable: column.nullable,
    });
    let metadata = sink.metadata_columns().map(|column| Column {
        name: column.name().to_owned(),
        ty: column.data_type(),
        nullable: true,
    });
    to_arrow_schema(&Schema {
        columns: columns.chain(metadata).collect(),
    })
}

/// A step without actions, which only checks conditions.
fn conditions_step(
    input: NodeId,
    then: Vec<RowCondition>,
    on_fail: OnFail,
    bindings: SqlBindings,
) -> RowsNode {
    RowsNode {
        input,
        uses: None,
        bindings,
        when: Vec::new(),
        actions: Vec::new(),
        then,
        on_fail,
    }
}
