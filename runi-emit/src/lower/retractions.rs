//! Retractions and tombstones, as in `runi-engine/src/run`.

use super::{
    DELETED, OutputTable, PipelineLowering, STATE_SCHEMA, ScriptRelation, TombstoneTable, table_at,
    table_name,
};
use crate::quote::{self, catalog_name, indented, item, name, names};
use crate::translate::cast;
use crate::{EmitResult, Unsupported};
use runi_model::ir::{NodeId, Pipeline, RetractionInput, SinkNode, WriteMode};

impl PipelineLowering<'_> {
    /// The output of a sink whose `valid` rows are masked in the view `written`.
    pub(super) fn output(
        &mut self,
        sink: &SinkNode,
        valid: &ScriptRelation,
        written: String,
    ) -> EmitResult<OutputTable> {
        let mut rows = written.clone();
        if !sink.retractions.is_empty() {
            let stage = format!("sink:{}", sink.name);
            let query = self.retracted_keys(sink, valid)?;
            let keys = self.view(&format!("{stage}:retracted"), query);
            let masked = self.masked(sink, &keys)?;
            rows = self.view(
                &format!("{stage}:changes"),
                format!("select * from {written}\nunion all\n{masked}"),
            );
        }

        let path = table_name(&sink.location.path);
        let is_ordered = sink.mode.tombstone_columns().next().is_some();
        let tombstones = is_ordered.then(|| TombstoneTable {
            table: format!("{STATE_SCHEMA}.{}", name(path)),
            output: catalog_name(path),
            changes: if remembers_retractions(self.pipeline, sink) {
                rows.clone()
            } else {
                written
            },
        });

        Ok(OutputTable {
            table: table_at(&sink.location.path),
            columns: self.output_columns(sink)?,
            rows,
            mode: sink.mode.clone(),
            tombstones,
        })
    }

    /// The query of a delete for each key that was delivered, but is not among the `valid` rows.
    fn retracted_keys(&self, sink: &SinkNode, valid: &ScriptRelation) -> EmitResult<String> {
        let order = sink.mode.order();
        let mut key: Vec<&str> = sink.mode.change_columns().collect();
        if order.is_some() {
            key.pop();
        }

        let mut items = Vec::new();
        for column in &sink.columns {
            let value = if key.contains(&column.name.as_str()) {
                name(&column.name)
            } else if order == Some(&column.name) {
                format!("max({})", name(&column.name))
            } else {
                format!("cast(null as {})", self.dialect.type_name(&column.ty)?)
            };
            items.push(item(&value, &column.name));
        }
        items.push(item("true", DELETED));

        // Only the partitions of files can have null in their key.
        let (mut conditions, mut same_key) = (Vec::new(), Vec::new());
        for column in key.iter().copied().map(name) {
            if sink.location.format.is_table() {
                conditions.push(format!("{column} is not null"));
                same_key.push(format!("written.{column} = delivered.{column}"));
            } else {
                same_key.push(format!(
                    "written.{column} is not distinct from delivered.{column}"
                ));
            }
        }
        conditions.push(format!(
            "not exists (select 1 from {} as written where {})",
            valid.name,
            same_key.join(" and ")
        ));

        let delivered = sink
            .retractions
            .iter()
            .map(|input| self.delivered_keys(sink, input, valid))
            .collect::<EmitResult<Vec<_>>>()?;
        let from = format!(
            "(\n{}\n) as delivered",
            indented(&delivered.join("\nunion all\n"))
        );
        Ok(format!(
            "{}\nwhere {}\ngroup by {}",
            quote::select(&items, &from),
            conditions.join("\n  and "),
            names(key)
        ))
    }

    /// The query of the keys in one node, with the names and the types that they have in `valid`.
    fn delivered_keys(
        &self,
        sink: &SinkNode,
        input: &RetractionInput,
        valid: &ScriptRelation,
    ) -> EmitResult<String> {
        let node = self.node(retraction_node(self.pipeline, input)?)?;

        let mut items = Vec::new();
        for (own, written) in input.columns.iter().zip(sink.mode.change_columns()) {
            let Some((from, to)) = node.schema.get(own).zip(valid.schema.get(written)) else {
                return Err(Unsupported::new(format!("the missing column `{own}`")));
            };
            let value = cast(self.dialect, name(own), &from.ty, &to.ty)?;
            items.push(item(&value, written));
        }

        let select = quote::select(&items, &node.name);
        Ok(match input.condition() {
            Some(sql) => format!("{select}\nwhere {}", self.condition(&sql, &node.schema)?),
            None => select,
        })
    }
}

fn retraction_node(pipeline: &Pipeline, input: &RetractionInput) -> EmitResult<NodeId> {
    let node = pipeline.nodes.iter().find(|node| node.name == input.node);
    node.map(|node| node.id)
        .ok_or_else(|| Unsupported::new(format!("the missing step `{}`", input.node)))
}

/// Whether the retractions of a sink leave tombstones. Those of an upsert do not if each run reads
/// its sources as a whole, because it then has the current version of each row.
fn remembers_retractions(pipeline: &Pipeline, sink: &SinkNode) -> bool {
    matches!(sink.mode, WriteMode::History { .. }) || pipeline.interval.is_some()
}
