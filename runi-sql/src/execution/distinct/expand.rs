//! Emits several copies of each row, with a tag and different columns in each.

use super::Expr;
use arrow::array::{ArrayRef, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result, Statistics, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, lit};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning};
use datafusion::physical_plan::aggregates::{PhysicalGroupBy, evaluate_group_by};
use datafusion::physical_plan::metrics::{
    BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput,
};
use datafusion::physical_plan::statistics::{ChildStats, StatisticsArgs};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties,
    PlanProperties, ReplaceChildrenOptions, apply_expression_roots,
};
use futures::{StreamExt, TryStreamExt, stream};
use runi_io::batches::batch_of;
use std::fmt;
use std::sync::Arc;

const TAG: &str = "__tag";

/// The copies of a row: one for each combination of a grouping set and a branch. Their columns are
/// the group keys, the tag if there is one, and the arguments of all branches.
#[derive(Debug)]
pub(super) struct Expansion {
    input: SchemaRef,
    group_by: PhysicalGroupBy,
    fields: Vec<FieldRef>,
    is_tagged: bool,
    plain: Branch,
    /// Their tags count from 1.
    distinct: Vec<Branch>,
}

#[derive(Debug, Default)]
struct Branch {
    filter: Option<Expr>,
    /// The index and the value of each argument column that is not null.
    values: Vec<(usize, Expr)>,
}

impl Expansion {
    /// The tag of the rows for plain aggregates.
    pub(super) const PLAIN: u32 = 0;

    /// Without a tag, the plain branch must be the only one.
    pub(super) fn new(
        group_by: &PhysicalGroupBy,
        input: SchemaRef,
        is_tagged: bool,
    ) -> Result<Self> {
        // DataFusion represents a missing `group by` as no grouping set, instead of an empty one.
        let group_by = if group_by.is_true_no_grouping() {
            PhysicalGroupBy::new_single(Vec::new())
        } else {
            group_by.clone()
        };

        let mut fields = group_by.group_schema(&input)?.fields().to_vec();
        if is_tagged {
            fields.push(Arc::new(Field::new(TAG, DataType::UInt32, false)));
        }

        Ok(Self {
            input,
            group_by,
            fields,
            is_tagged,
            plain: Branch::default(),
            distinct: Vec::new(),
        })
    }

    /// The number of columns so far.
    pub(super) fn width(&self) -> usize {
        self.fields.len()
    }

    /// The condition that selects the rows of a branch.
    pub(super) fn has_tag(&self, tag: u32) -> Expr {
        let column = Arc::new(Column::new(TAG, self.group_by.num_group_exprs()));
        Arc::new(BinaryExpr::new(column, Operator::Eq, lit(tag)))
    }

    /// Finds or adds the branch for distinct arguments, and returns its tag and its columns.
    /// Branches share columns of the same type, which keeps the rows to deduplicate narrow.
    pub(super) fn add_distinct(
        &mut self,
        args: &[Expr],
        filter: Option<&Expr>,
    ) -> Result<(u32, Vec<Expr>)> {
        for (tag, branch) in (1..).zip(&self.distinct) {
            let values = branch.values.iter().map(|(_, value)| value);
            if branch.filter.as_ref() == filter && values.eq(args) {
                return Ok((tag, branch.columns()));
            }
        }

        let mut branch = Branch {
            filter: filter.cloned(),
            values: Vec::new(),
        };
        for arg in args {
            let ty = arg.data_type(&self.input)?;
            let free = self
                .arguments()
                .find(|(index, field)| *field.data_type() == ty && branch.value(*index).is_none())
                .map(|(index, _)| index);
            let index = free.unwrap_or_else(|| self.add_column(ty));
            branch.values.push((index, Arc::clone(arg)));
        }

        let columns = branch.columns();
        self.distinct.push(branch);
        Ok((self.distinct.len() as u32, columns))
    }

    /// Finds or adds the column that has `value` in the rows for plain aggregates.
    pub(super) fn add_plain(&mut self, value: &Expr) -> Result<Expr> {
        if let Some((index, _)) = self.plain.values.iter().find(|(_, known)| known == value) {
            return Ok(argument_column(*index));
        }

        let ty = value.data_type(&self.input)?;
        let index = self.add_column(ty);
        self.plain.values.push((index, Arc::clone(value)));
        Ok(argument_column(index))
    }

    fn add_column(&mut self, ty: DataType) -> usize {
        let index = self.fields.len();
        let field = Field::new(argument_name(index), ty, true);
        self.fields.push(Arc::new(field));
        index
    }

    /// The argument columns, with their indices.
    fn arguments(&self) -> impl Iterator<Item = (usize, &FieldRef)> {
        let keys = self.group_by.num_group_exprs();
        let first = keys + usize::from(self.is_tagged);
        self.fields.iter().enumerate().skip(first)
    }

    /// The branches that emit rows, with their tags.
    fn branches(&self) -> impl Iterator<Item = (u32, &Branch)> {
        // A group must have a row even if all its rows fail all filters.
        let needs_plain = !self.plain.values.is_empty()
            || self.distinct.iter().all(|branch| branch.filter.is_some());
        let plain = needs_plain.then_some((Self::PLAIN, &self.plain));
        plain.into_iter().chain((1..).zip(&self.distinct))
    }

    fn expand(&self, batch: &RecordBatch, schema: &SchemaRef) -> Result<Vec<RecordBatch>> {
        let rows = batch.num_rows();
        let grouping_sets = evaluate_group_by(&self.group_by, batch)?;

        let mut copies = Vec::new();
        for (tag, branch) in self.branches() {
            let values = self.tagged_values(tag, branch, batch)?;
            let selection = match &branch.filter {
                Some(filter) => Some(filter.evaluate(batch)?.into_array(rows)?),
                None => None,
            };

            for keys in &grouping_sets {
                let columns = keys.iter().chain(&values).cloned().collect();
                let copy = batch_of(Arc::clone(schema), columns, rows)?;
                copies.push(match &selection {
                    Some(selection) => filter_record_batch(&copy, as_boolean_array(selection)?)?,
                    None => copy,
                });
            }
        }

        copies.retain(|copy| copy.num_rows() > 0);
        Ok(copies)
    }

    /// An empty grouping set has a result even without input. This returns one row for each such
    /// set, which creates its group but passes no filter of an aggregate.
    fn empty_groups(&self, schema: &SchemaRef) -> Result<Vec<RecordBatch>> {
        let group_by = &self.group_by;
        let is_empty = |set: &[bool]| set.iter().all(|is_null| *is_null);
        if !group_by.groups().iter().any(|set| is_empty(set)) {
            return Ok(Vec::new());
        }

        // The other sets stay, because the type of the grouping id depends on all of them.
        let null_keys = PhysicalGroupBy::new(
            group_by.null_expr().to_vec(),
            group_by.null_expr().to_vec(),
            group_by.groups().to_vec(),
            group_by.has_grouping_set(),
        );
        let row = batch_of(Arc::new(Schema::empty()), Vec::new(), 1)?;
        let grouping_sets = evaluate_group_by(&null_keys, &row)?;
        let values = self.tagged_values(Self::PLAIN, &Branch::default(), &row)?;

        let mut rows = Vec::new();
        for (set, keys) in group_by.groups().iter().zip(&grouping_sets) {
            if is_empty(set) {
                let columns = keys.iter().chain(&values).cloned().collect();
                rows.push(batch_of(Arc::clone(schema), columns, 1)?);
            }
        }
        Ok(rows)
    }

    /// The columns after the group keys.
    fn tagged_values(
        &self,
        tag: u32,
        branch: &Branch,
        batch: &RecordBatch,
    ) -> Result<Vec<ArrayRef>> {
        let rows = batch.num_rows();
        let mut columns: Vec<ArrayRef> = Vec::new();
        if self.is_tagged {
            columns.push(Arc::new(UInt32Array::from_value(tag, rows)));
        }

        for (index, field) in self.arguments() {
            columns.push(match branch.value(index) {
                Some(value) => value.evaluate(batch)?.into_array(rows)?,
                None => new_null_array(field.data_type(), rows),
            });
        }
        Ok(columns)
    }
}

impl Branch {
    fn value(&self, column: usize) -> Option<&Expr> {
        let found = self.values.iter().find(|(index, _)| *index == column);
        found.map(|(_, value)| value)
    }

    fn columns(&self) -> Vec<Expr> {
        let indices = self.values.iter().map(|(index, _)| *index);
        indices.map(argument_column).collect()
    }
}

fn argument_name(index: usize) -> String {
    format!("__argument_{index}")
}

fn argument_column(index: usize) -> Expr {
    Arc::new(Column::new(&argument_name(index), index))
}

#[derive(Debug)]
pub(super) struct ExpandExec {
    input: Arc<dyn ExecutionPlan>,
    expansion: Arc<Expansion>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl ExpandExec {
    pub(super) fn wrap(
        input: Arc<dyn ExecutionPlan>,
        expansion: Arc<Expansion>,
    ) -> Arc<dyn ExecutionPlan> {
        let metadata = expansion.input.metadata().clone();
        let schema = Schema::new_with_metadata(expansion.fields.clone(), metadata);
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::new(schema)),
            Partitioning::UnknownPartitioning(input.output_partitioning().partition_count()),
            input.pipeline_behavior(),
            input.boundedness(),
        );

        Arc::new(Self {
            input,
            expansion,
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        })
    }

    /// The maximum number of copies of a row.
    fn copies(&self) -> usize {
        self.expansion.branches().count() * self.expansion.group_by.groups().len()
    }
}

impl DisplayAs for ExpandExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: copies={}", self.name(), self.copies())
    }
}

impl ExecutionPlan for ExpandExec {
    fn name(&self) -> &'static str {
        "ExpandExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Expr) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        let mut exprs = self.expansion.group_by.input_exprs();
        for (_, branch) in self.expansion.branches() {
            exprs.extend(branch.filter.clone());
            exprs.extend(branch.values.iter().map(|(_, value)| Arc::clone(value)));
        }
        apply_expression_roots(exprs, visit)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Ok([input]) = <[_; 1]>::try_from(children) else {
            return internal_err!("an expansion has one input");
        };
        Ok(Self::wrap(input, Arc::clone(&self.expansion)))
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(
            children,
            ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute),
        )
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let (expansion, schema) = (Arc::clone(&self.expansion), self.schema());
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let empty_groups = stream::iter(expansion.empty_groups(&schema)?).map(Ok);

        let input = self.input.execute(partition, context)?;
        let copies = input.map(move |batch| {
            let _timer = metrics.elapsed_compute().timer();
            let copies = expansion.expand(&batch?, &schema)?;
            let copies: Vec<Result<RecordBatch>> = copies
                .into_iter()
                .map(|copy| Ok(copy.record_output(&metrics)))
                .collect();
            Ok::<_, DataFusionError>(stream::iter(copies))
        });

        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            copies.try_flatten().chain(empty_groups),
        )))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(partition)]
    }

    fn statistics_from_inputs(
        &self,
        inputs: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        let mut statistics = Statistics::new_unknown(&self.schema());
        if let Some(rows) = inputs.first().and_then(|input| input.num_rows.get_value()) {
            statistics.num_rows = Precision::Inexact(rows.saturating_mul(self.copies()));
        }
        Ok(Arc::new(statistics))
    }
}
