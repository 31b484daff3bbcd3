//! Sinks: the checks of `Then` lines, routes, casts, contracts and masks, in this order.

use super::rules::StageChecks;
use super::steps::{conditions, nullable_schema};
use super::{
    DELETED, LayerKind, LayeredQuery, OutputColumn, OutputTable, PipelineLowering, ScriptRelation,
    table_at,
};
use crate::dialect::ROW;
use crate::quote::{self, item, name};
use crate::translate::{TranslationScope, TranslationState, cast, is_float};
use crate::{EmitResult, Unsupported};
use runi_model::contract::{Mask, OnFail};
use runi_model::ir::{
    NodeKind, Pipeline, PipelineNode, RowRoute, SinkColumn, SinkNode, StorageFormat, WriteMode,
};
use runi_model::schema::Schema;
use runi_sql::resolved::resolve_expr;

/// The columns of the quarantine, with their types.
const QUARANTINE: [(&str, &str); 6] = [
    ("scenario", "text"),
    ("stage", "text"),
    ("rules", "text[]"),
    ("source", "text"),
    ("row", "bigint"),
    ("record", "text"),
];
/// The table with the quarantined rows of all stages.
pub(super) const QUARANTINED: &str = "runi:quarantine";

impl<'a> PipelineLowering<'a> {
    pub(super) fn sinks(&mut self, node: &'a PipelineNode) -> EmitResult<Vec<OutputTable>> {
        let pipeline = self.pipeline;
        let mut rows = self.node(node.id)?;
        let checks: Vec<_> = pipeline
            .checks
            .iter()
            .filter(|check| check.input == node.id)
            .collect();
        if let Some(first) = checks.first() {
            self.gaps.set_origin(&first.origin);
            let stage = format!("{}:checks", node.name);
            self.comment(format!("The checks of {}", node.name));
            let step = conditions(
                checks.iter().map(|check| check.condition.clone()).collect(),
                OnFail::Quarantine,
                &pipeline.variables,
            );
            rows = self.rows(&stage, stage.clone(), &step, &rows, &node.sensitive)?;
        }

        let sinks = || {
            pipeline
                .sinks
                .iter()
                .filter(|sink| sink.input == node.id && sink.route != RowRoute::Invalid)
        };
        let mut arms = String::new();
        for (index, sink) in sinks().enumerate() {
            if let RowRoute::When(sql) = &sink.route {
                self.gaps.set_origin(&sink.origin);
                arms += &format!("when {} then {index} ", self.condition(sql, &rows.schema)?);
            }
        }

        let mut outputs = Vec::new();
        for (index, sink) in sinks().enumerate() {
            self.gaps.set_origin(&sink.origin);
            let filter = match sink.route {
                RowRoute::When(_) => format!("\nwhere case {arms}end = {index}"),
                RowRoute::Otherwise if !arms.is_empty() => {
                    format!("\nwhere case {arms}end is null")
                }
                _ => String::new(),
            };
            outputs.push(self.sink(sink, node, &rows, &filter)?);
        }
        Ok(outputs)
    }

    /// Translates a condition whose evaluation errors fail the run.
    pub(super) fn condition(&self, sql: &str, schema: &Schema) -> EmitResult<String> {
        let columns = schema.names().map(name).collect::<Vec<_>>();
        let seen = TranslationState::default();
        TranslationScope::new(self.dialect, &columns, &seen).scalar(&resolve_expr(
            sql,
            schema,
            &self.pipeline.variables,
        )?)
    }

    fn sink(
        &mut self,
        sink: &'a SinkNode,
        node: &PipelineNode,
        input: &ScriptRelation,
        filter: &str,
    ) -> EmitResult<OutputTable> {
        let stage = format!("sink:{}", sink.name);
        self.comment(format!("Sink {}: {}", sink.name, sink.location.path));
        self.settings(sink)?;
        let schema = nullable_schema(
            sink.columns
                .iter()
                .map(|column| (column.name.as_str(), &column.ty)),
        );
        self.check_columns(&schema)?;
        let mut layers = self.routed_rows(sink, input, filter)?;

        let rows = ScriptRelation {
            name: format!("{stage}:valid"),
            schema,
            source: input.source,
        };
        let record = self.quarantine_record(&rows.schema, &node.sensitive);
        let finite = finite_checks(sink);
        let columns = [rows.columns(), vec![name(DELETED)]].concat();
        if !finite.rules.is_empty() {
            let passed = ScriptRelation {
                name: format!("{stage}:finite"),
                ..rows.clone()
            };
            let query = finite.query(layers, columns.clone(), true);
            layers = LayeredQuery::on(
                &self
                    .enforce_rules(&stage, query, &finite.rules, passed, &record, &[DELETED])
                    .name,
            );
        }
        let mut checks = StageChecks::of_sink(sink);
        // A source has already checked unchanged rows against its own contract.
        let checked = if let NodeKind::Source(source) = &node.kind {
            source.contract.as_ref().map(|binding| &binding.hash)
        } else {
            None
        };
        if let Some(binding) = sink
            .contract
            .as_ref()
            .filter(|binding| Some(&binding.hash) != checked)
        {
            self.contract(&mut checks, &binding.contract, &rows, &[])?;
        }
        if sink.duplicates_from.is_some() {
            checks.fail_on_duplicates();
        }
        let rows = self.enforce_rules(
            &stage,
            checks.query(layers, columns, rows.source.is_some()),
            &checks.rules,
            rows,
            &record,
            &[DELETED],
        );
        self.gaps.set_mask_origin(&sink.origin);
        let order = rows
            .source
            .map(|_| format!("\norder by {}", name(ROW)))
            .unwrap_or_default();
        let masked = self.masked(sink, &rows.name)? + &order;
        self.gaps.set_origin(&sink.origin);
        let written = self.view(&stage, masked);
        self.output(sink, &rows, written)
    }

    /// The rows that `filter` routes to the sink, cast to its types and flagged if they are
    /// deletes. The values that a delete does not need become null.
    fn routed_rows(
        &mut self,
        sink: &SinkNode,
        input: &ScriptRelation,
        filter: &str,
    ) -> EmitResult<LayeredQuery> {
        let is_deleted = sink
            .mode
            .requested_delete()
            .map(|sql| self.condition(sql, &input.schema))
            .transpose()?
            .map(|sql| format!("{sql} is true"));

        let mut items: Vec<String> = input.source.map(|_| name(ROW)).into_iter().collect();
        for column in &sink.columns {
            let from = input
                .schema
                .get(&column.name)
                .ok_or_else(|| Unsupported::new(format!("the missing column `{}`", column.name)))?;
            let mut value = cast(self.dialect, name(&column.name), &from.ty, &column.ty)?;
            if let Some(is_deleted) = &is_deleted
                && !sink.is_needed_by_deletes(&column.name)
            {
                value = format!("case when not ({is_deleted}) then {value} end");
            }
            items.push(item(&value, &column.name));
        }
        items.push(item(is_deleted.as_deref().unwrap_or("false"), DELETED));

        let mut layers = LayeredQuery::on(&input.name);
        if !filter.is_empty() {
            // A route must not be evaluated in rows that were rejected.
            layers.push(
                &format!("select * from {}", input.name),
                LayerKind::Materialized,
            );
        }
        layers.push(
            &(quote::select(&items, &layers.from) + filter),
            LayerKind::Materialized,
        );
        Ok(layers)
    }

    /// Rejects or reports the sink settings that a plain table does not support.
    fn settings(&mut self, sink: &'a SinkNode) -> EmitResult<()> {
        if sink.location.encryption_key().is_some() {
            self.gaps.set_mask_origin(&sink.origin);
            return Err(Unsupported::new("`encryption_key=`"));
        }

        let table = table_at(&sink.location.path);
        let mut others = self
            .selected
            .iter()
            .flat_map(|pipeline| &pipeline.sinks)
            .map(|other| table_at(&other.location.path));
        if !self.dialect.is_case_sensitive()
            && others.any(|other| other != table && other.eq_ignore_ascii_case(&table))
        {
            return Err(Unsupported::new(
                "paths of sinks that differ only in their case",
            ));
        }

        self.gaps.report_omissions(&[
            (sink.metadata, "the columns of `metadata=true`"),
            (!sink.partition.is_empty(), "`partition=`"),
            (
                sink.mode == WriteMode::Append,
                append_omission(self.pipeline, sink),
            ),
        ]);
        Ok(())
    }

    pub(super) fn output_columns(&self, sink: &SinkNode) -> EmitResult<Vec<OutputColumn>> {
        let column = |own: &SinkColumn| {
            Ok(OutputColumn {
                name: own.name.clone(),
                ty: self.dialect.type_name(&own.ty)?,
                nullable: own.nullable,
            })
        };
        sink.columns.iter().map(column).collect()
    }

    /// The outputs for the sinks with `on=invalid`. Without one, the quarantine has a table of its
    /// own, as it has a file in a run.
    pub(super) fn quarantine_outputs(&mut self) -> EmitResult<Vec<OutputTable>> {
        let pipeline = self.pipeline;
        self.comment("The quarantine");
        let nothing: Vec<String> = QUARANTINE
            .iter()
            .skip(1)
            .map(|(column, ty)| item(&format!("cast(null as {ty})"), column))
            .collect();
        let parts = [
            vec![format!("select {} where false", nothing.join(", "))],
            std::mem::take(&mut self.quarantine),
        ]
        .concat();
        let all = quote::indented(&parts.join("\nunion all\n"));

        let rows = self.table(
            QUARANTINED,
            format!(
                "select cast({} as text) as \"scenario\", * from (\n{all}\n) as stages",
                quote::text(&pipeline.scenario)
            ),
        );

        let mut targets = Vec::new();
        for sink in pipeline
            .sinks
            .iter()
            .filter(|sink| sink.route == RowRoute::Invalid)
        {
            self.gaps.set_origin(&sink.origin);
            self.settings(sink)?;
            if !sink.mode.key().is_empty() {
                return Err(Unsupported::new("a quarantine with this `mode=`"));
            }
            targets.push((table_at(&sink.location.path), sink.mode.clone()));
        }
        if targets.is_empty() {
            targets.push((
                table_at(&format!(".runi/quarantine/{}", pipeline.slug)),
                WriteMode::OVERWRITE,
            ));
        }

        let columns = || {
            QUARANTINE
                .map(|(name, ty)| OutputColumn {
                    name: name.to_owned(),
                    ty: ty.to_owned(),
                    nullable: true,
                })
                .into()
        };
        Ok(targets
            .into_iter()
            .map(|(table, mode)| OutputTable {
                table,
                columns: columns(),
                rows: rows.clone(),
                mode,
                tombstones: None,
            })
            .collect())
    }
}

/// JSON cannot represent NaN or infinity, so rows that contain them are quarantined.
fn finite_checks(sink: &SinkNode) -> StageChecks<'_> {
    let mut finite = StageChecks::default();
    for column in sink.columns.iter().filter(|column| is_float(&column.ty)) {
        if matches!(sink.location.format, StorageFormat::Json { .. })
            && !column.mask.as_ref().is_some_and(Mask::hides_infinity)
        {
            let is_broken = format!("{} in ('nan', 'inf', '-inf')", name(&column.name));
            finite.add(
                format!("finite:{}", column.name),
                OnFail::Quarantine,
                &is_broken,
            );
        }
    }
    finite
}

/// The name of the scenario's interval, if `sink` appends it. Emitted code records it, and fails
/// instead of appending it twice. A quarantine is exempt, so that it blocks no other output.
pub(super) fn appended_interval(pipeline: &Pipeline, sink: &SinkNode) -> Option<String> {
    let interval = pipeline.during.as_ref()?;
    (sink.mode == WriteMode::Append && sink.route != RowRoute::Invalid)
        .then(|| format!("{}/{interval}", pipeline.slug))
}

/// What emitted code leaves out of a sink with `mode=append`.
fn append_omission(pipeline: &Pipeline, sink: &SinkNode) -> &'static str {
    if appended_interval(pipeline, sink).is_some() {
        "reruns of `mode=append`: if it runs twice for the same interval, it fails"
    } else {
        "the idempotency of `mode=append`: if it runs twice, it adds the rows twice"
    }
}
