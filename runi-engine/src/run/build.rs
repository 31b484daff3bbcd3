//! Compiles a pipeline to trees of stages, and connects the trees with feeds.

use super::RunOptions;
use super::checkpoint::ResumePoint;
use super::context::RunContext;
use super::contract_stage::{ContractStage, ReferenceAvailability, SharedSet};
use super::executor::TreeInput;
use super::feed_writer::FeedWriter;
use super::key_versions::{AcrossFiles, SeenFiles, is_plain_upsert, is_upserted_by};
use super::layout::{PipelineLayout, children, is_queried, source_with_contract};
use super::meter::StageMeter;
use super::query::QueryPlan;
use super::retraction::{KeyDelivery, SinkRetractions};
use super::sink_stage::{CompiledDeletes, CompiledRoute, SinkStage};
use super::slices::RemoteQuery;
use super::step_stage::StepStage;
use super::tree::{BufferedContract, NodeStage, ReferenceCollector, StageTree};
use super::unstorable::StorabilityCheck;
use super::unused_columns::unused_required_columns;
use super::validation::ProvenRules;
use crate::error::EngineError;
use crate::mask::{MaskKeys, MaskPlan};
use crate::status::loaded_partitions;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::common::ScalarValue;
use runi_io::StorageError;
use runi_io::dataset::Resolution;
use runi_io::source::{OpenSource, ReadOptions, SourceSpec};
use runi_io::types::to_arrow_schema;
use runi_model::contract::OnFail;
use runi_model::ir::{
    ContractBinding, METADATA, NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, RowCondition,
    RowRoute, RowsNode, SinkColumn, SinkNode, SourceNode,
};
use runi_model::record::StageKind;
use runi_model::schema::{Column, Schema};
use runi_model::sql::SqlBindings;
use runi_model::types::{DataType, TimeUnit};
use runi_sql::QuerySession;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use tracing::Span;

/// The values of referenced columns, by tree and column name, with the source of each column.
pub(crate) type ReferenceSets = BTreeMap<(usize, String), (SharedSet, NodeId)>;

pub(crate) struct CompiledPipeline {
    pub(crate) layout: PipelineLayout,
    pub(crate) trees: Vec<StageTree>,
    /// The input of each tree.
    pub(crate) inputs: Vec<TreeInput>,
    pub(crate) feeds: BTreeMap<NodeId, FeedWriter>,
    pub(crate) reference_sets: ReferenceSets,
    /// For each data sink: its index in the pipeline, the schema of its output and its span.
    pub(crate) data_sinks: Vec<(usize, SchemaRef, Span)>,
    /// By the index of the sink in the pipeline.
    pub(crate) retractions: BTreeMap<usize, Arc<SinkRetractions>>,
}

/// The number of retries when concurrent DDL invalidates a snapshot.
const SNAPSHOT_RETRIES: usize = 5;

/// Opens all sources of a pipeline.
///
/// # Errors
///
/// If a source cannot be opened, or its contract does not allow the drift.
pub(crate) fn open_sources(
    pipeline: &Pipeline,
    options: &RunOptions,
    context: &RunContext,
    read: &ReadOptions,
) -> Result<BTreeMap<NodeId, OpenSource>, EngineError> {
    let streamed: BTreeMap<NodeId, OpenSource> = pipeline
        .sources()
        .filter_map(|(node, _)| Some((node.id, context.stream.as_ref()?.take_source(node.id)?)))
        .collect();

    // All sources are reopened, so that they still share one snapshot.
    let mut retries = 0;
    loop {
        match open_batch_sources(pipeline, options, context, read, &streamed) {
            Err(EngineError::Storage(error))
                if error.is_stale_snapshot() && retries < SNAPSHOT_RETRIES =>
            {
                retries += 1
            }
            opened => return Ok(opened?.into_iter().chain(streamed).collect()),
        }
    }
}

/// Opens the sources that are not in `streamed`.
fn open_batch_sources(
    pipeline: &Pipeline,
    options: &RunOptions,
    context: &RunContext,
    read: &ReadOptions,
    streamed: &BTreeMap<NodeId, OpenSource>,
) -> Result<BTreeMap<NodeId, OpenSource>, EngineError> {
    let mut opened = BTreeMap::new();
    for (node, source) in pipeline.sources() {
        if streamed.contains_key(&node.id) {
            continue;
        }

        let contract = source.contract.as_ref().map(|binding| &binding.contract);
        let spec = SourceSpec {
            name: &node.name,
            location: &source.location,
            contract,
            root: &context.root,
            read_before: context.read_before(source),
            needed: context.needed_rows(node.id),
            key: None,
            interrupt: &context.interrupt,
        };
        // A full refresh deletes the previous output, so nothing may build on it.
        let is_refreshed = source.previous && context.resolution == Resolution::FullRefresh;
        if let Some(contract) = contract.filter(|_| is_refreshed) {
            opened.insert(node.id, OpenSource::empty(contract));
            continue;
        }

        let found = match (context.connectors.read(&spec, read), contract) {
            (Err(StorageError::NoInput { .. }), Some(contract)) if source.previous => {
                OpenSource::empty(contract)
            }
            // The files may have been moved away after they were read.
            (Err(StorageError::NoInput { .. }), Some(contract))
                if source.only_new
                    && !source.location.format.is_table()
                    && context
                        .start
                        .as_ref()
                        .is_some_and(ResumePoint::has_checkpoint) =>
            {
                OpenSource::empty(contract)
            }
            (Err(StorageError::NoInput { .. }), Some(contract))
                if reads_empty_partition(pipeline, source, options)
                    || context.datasets.can_load_empty()
                        && pipeline.external_interval_sources().any(|id| id == node.id) =>
            {
                OpenSource::empty(contract)
            }
            (found, _) => {
                let sinks = pipeline.sinks_read_by(node.id);
                let writers = sinks.map(|sink| sink.scenario.as_str());
                found.map_err(|error| error.with_writers(writers))?
            }
        };
        opened.insert(node.id, found);
    }
    Ok(opened)
}

/// Whether a source without files reads a partition for which its upstream interval had no rows.
fn reads_empty_partition(pipeline: &Pipeline, source: &SourceNode, options: &RunOptions) -> bool {
    let interval = pipeline.bound_interval();
    loaded_partitions(pipeline, interval.as_slice(), options).contains(&source.location.path)
}

/// Compiles a pipeline into stage trees and feeds.
///
/// # Errors
///
/// If an expression cannot be compiled.
pub(crate) fn build(
    pipeline: &Pipeline,
    context: &RunContext,
    session: &QuerySession,
    sources: BTreeMap<NodeId, OpenSource>,
    workers: usize,
) -> Result<CompiledPipeline, EngineError> {
    let mut builder = ExecutorBuilder {
        pipeline,
        context,
        session,
        workers,
        sources,
        schemas: BTreeMap::new(),
        row_estimates: BTreeMap::new(),
        seen_files: Arc::default(),
        compiled: CompiledPipeline {
            layout: PipelineLayout::new(pipeline),
            trees: Vec::new(),
            inputs: Vec::new(),
            feeds: BTreeMap::new(),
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

    let ExecutorBuilder {
        mut compiled,
        schemas,
        ..
    } = builder;
    for ((tree, column), (_, source)) in &compiled.reference_sets {
        let stage = compiled
            .trees
            .get_mut(*tree)
            .and_then(|tree| tree.stages.get_mut(source));
        if let (Some(stage), Some(schema)) = (stage, schemas.get(source)) {
            stage
                .collectors
                .push(ReferenceCollector::new(column, schema)?);
        }
    }

    choose_feeds(&compiled, context, workers)?;
    Ok(compiled)
}

struct ExecutorBuilder<'a> {
    pipeline: &'a Pipeline,
    context: &'a RunContext,
    session: &'a QuerySession,
    workers: usize,
    /// The sources that are not part of a tree yet.
    sources: BTreeMap<NodeId, OpenSource>,
    /// The output schema of each node.
    schemas: BTreeMap<NodeId, SchemaRef>,
    /// The estimated number of rows of each node.
    row_estimates: BTreeMap<NodeId, usize>,
    seen_files: Arc<SeenFiles>,
    compiled: CompiledPipeline,
}

/// The parts of a [`NodeStage`] that depend on the kind of the node.
struct CompiledNode {
    schema: SchemaRef,
    meter: Arc<StageMeter>,
    step: Option<StepStage>,
    contract: Option<BufferedContract>,
}

fn missing(what: &str) -> EngineError {
    EngineError::bug("cannot prepare the run", format!("{what} is missing"))
}

impl ExecutorBuilder<'_> {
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

        let start = self.context.start.as_ref();
        let new_rows = start
            .and_then(|start| start.filter(&node.name))
            .map(Arc::new);
        if let Some(contract) = &mut contract {
            contract.stage.new_rows.clone_from(&new_rows);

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

        self.schemas.insert(id, schema);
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
            is_fed: is_queried(pipeline, id),
            sensitive: node.sensitive.clone(),
            collectors: Vec::new(),
            deliveries,
            rows_out: AtomicU64::new(0),
        })
    }

    fn source(
        &mut self,
        node: &PipelineNode,
        source: &SourceNode,
    ) -> Result<CompiledNode, EngineError> {
        let opened = self
            .sources
            .remove(&node.id)
            .ok_or_else(|| missing("a source"))?;
        let proven = ProvenRules::find(&node.name, source, &opened, self.context);
        let OpenSource {
            schema,
            rows,
            reader,
            ..
        } = opened;

        // Assume 10 bytes per cell. Joins only need a rough estimate.
        let (_, bytes) = reader.progress();
        let rows = rows.unwrap_or(bytes / (10 * schema.fields().len().max(1) as u64));
        self.row_estimates
            .insert(node.id, usize::try_from(rows).unwrap_or(usize::MAX));

        self.compiled.inputs.push(TreeInput::Source(reader));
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
                if let Some(proven) = proven {
                    contract.stage.rely_on(proven);
                }
                let unused = unused_required_columns(self.pipeline, node.id, source);
                contract.stage.allow_nulls(unused);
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
        let input = self
            .schemas
            .get(&rows.input)
            .ok_or_else(|| missing("an input"))?;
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

        let estimate = self.row_estimates.get(&rows.input).copied().unwrap_or(0);
        self.row_estimates.insert(node.id, estimate);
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

        let mut tables: Vec<(String, Arc<dyn TableProvider>)> = Vec::new();
        for (name, view) in &query.views {
            let schema = self.schemas.get(view).ok_or_else(|| missing("a view"))?;
            let feed = self
                .compiled
                .feeds
                .entry(*view)
                .or_insert_with(|| FeedWriter::new(Arc::clone(schema)));
            tables.push((
                name.clone(),
                Arc::new(feed.table(name, self.workers, self.row_estimates.get(view).copied())),
            ));
        }

        let plan = QueryPlan::new(self.session, &node.name, query, &tables)?;
        let remote = self.context.remote(&node.name);
        for (at, (name, view)) in query.views.iter().enumerate() {
            let Some(feed) = self.compiled.feeds.get_mut(view) else {
                continue;
            };
            // A slice gets each view once, however often it reads it.
            let is_first = || query.views.iter().position(|(_, other)| other == view) == Some(at);
            feed.reads += if remote.is_some() {
                usize::from(is_first())
            } else {
                plan.reads(name)
            };
            if plan.reads(name) > 0 {
                feed.read_by(&meter);
            }
        }

        let largest = query
            .views
            .iter()
            .filter_map(|(_, view)| self.row_estimates.get(view))
            .max()
            .copied()
            .unwrap_or(0);
        self.row_estimates.insert(node.id, largest);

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

        self.compiled.inputs.push(match remote {
            Some(remote) => TreeInput::RemoteQuery(Box::new(RemoteQuery::new(
                remote,
                query,
                &plan,
                &self.row_estimates,
            ))),
            None => TreeInput::Query(Box::new(plan)),
        });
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

    /// Whether `node` is a source that has already checked all of its rows against the contract
    /// with this hash.
    fn has_checked(&self, node: NodeId, hash: &str) -> bool {
        let kind = self.pipeline.nodes.get(node.index()).map(|node| &node.kind);
        matches!(
            kind,
            Some(NodeKind::Source(source))
                if source.contract.as_ref().is_some_and(|binding| binding.hash == hash)
        )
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
            // The source has the same contract and the rows are unchanged, so they do not need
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
            metadata: self.metadata(sink),
        })
    }

    /// The values of the columns that `metadata=true` adds.
    fn metadata(&self, sink: &SinkNode) -> Vec<(&'static str, ScalarValue)> {
        let started_at = self.context.evaluation.clock.0.timestamp_micros();
        let values = [
            ScalarValue::Utf8View(Some(self.context.run_id.clone())),
            ScalarValue::Utf8View(sink.contract.as_ref().map(|binding| binding.id())),
            ScalarValue::TimestampMicrosecond(Some(started_at), Some("UTC".into())),
        ];
        METADATA
            .into_iter()
            .zip(values)
            .filter(|_| sink.metadata)
            .collect()
    }
}

/// The schema of the output, after the masks.
pub(crate) fn written_schema(sink: &SinkNode) -> SchemaRef {
    let columns = sink.columns.iter().map(|column| Column {
        name: column.name.clone(),
        ty: column.ty.clone(),
        nullable: column.nullable,
    });
    let time = DataType::Timestamp {
        unit: TimeUnit::Microsecond,
        zone: Some("UTC".to_owned()),
    };
    let metadata = METADATA
        .into_iter()
        .zip([DataType::String, DataType::String, time])
        .filter(|_| sink.metadata);
    let metadata = metadata.map(|(name, ty)| Column {
        name: name.to_owned(),
        ty,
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

/// Decides for each feed whether it streams rows or spools them to a file.
///
/// A feed can only stream if it is the only one of its tree, has a single reader, and no other tree
/// waits for its tree. Otherwise, the trees could wait for each other in a cycle.
fn choose_feeds(
    compiled: &CompiledPipeline,
    context: &RunContext,
    workers: usize,
) -> Result<(), EngineError> {
    for (node, feed) in &compiled.feeds {
        let tree = compiled
            .layout
            .tree_of
            .get(node.index())
            .copied()
            .unwrap_or(0);
        let same_tree = compiled
            .feeds
            .iter()
            .filter(|(other, _)| compiled.layout.tree_of.get(other.index()) == Some(&tree));
        let scans: usize = same_tree.map(|(_, feed)| feed.reads).sum();
        let awaited = compiled
            .layout
            .trees
            .iter()
            .any(|other| other.waits_for.contains(&tree));

        if feed.reads == 0 {
            continue;
        }
        if scans == 1 && !awaited {
            feed.stream(workers)
        } else {
            feed.spool(&context.spool_dir)?
        }
    }
    Ok(())
}
