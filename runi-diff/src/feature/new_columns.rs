//! Finds unchanged steps whose results change because their input has a new column. Such a column
//! can become a `natural join` key, make rows distinct in a `union`, or shadow a column of an outer
//! query.

use runi_model::ir::{NodeId, NodeKind, Pipeline, PipelineNode, QueryNode, RowAction, RowsNode};
use runi_model::schema::Schema;
use runi_model::sql::{ColumnRef, LineageCertainty, SqlEngine};

/// Describes the effect of new input columns on a step. Returns `None` if the step only passes them
/// through.
pub(super) fn effect(
    engine: &dyn SqlEngine,
    [old, new]: [(&Pipeline, &PipelineNode); 2],
) -> Option<String> {
    match (&old.1.kind, &new.1.kind) {
        (NodeKind::Query(before), NodeKind::Query(after)) => {
            let added = |(name, id): &(String, NodeId)| -> Option<Vec<ColumnRef>> {
                let (_, old_id) = before.views.iter().find(|(old_name, _)| old_name == name)?;
                let columns = new_columns(schema(old.0, *old_id)?, schema(new.0, *id)?);
                Some(
                    columns
                        .map(|column| ColumnRef {
                            view: name.clone(),
                            column,
                        })
                        .collect(),
                )
            };

            let added: Vec<ColumnRef> = after.views.iter().filter_map(added).flatten().collect();
            if added.is_empty() {
                None
            } else {
                query_effect(engine, new.0, after, &old.1.schema, &added)
            }
        }
        (NodeKind::Rows(before), NodeKind::Rows(after)) => {
            rows_effect([(old.0, before), (new.0, after)])
        }
        _ => None,
    }
}

pub(super) fn schema(pipeline: &Pipeline, id: NodeId) -> Option<&Schema> {
    pipeline.nodes.get(id.index()).map(|node| &node.schema)
}

fn new_columns<'s>(old: &'s Schema, new: &'s Schema) -> impl Iterator<Item = String> + 's {
    new.names()
        .filter(|name| old.get(name).is_none())
        .map(str::to_owned)
}

/// Describes the effect of new columns on a `select`. `output` is its previous output schema.
fn query_effect(
    engine: &dyn SqlEngine,
    pipeline: &Pipeline,
    query: &QueryNode,
    output: &Schema,
    added: &[ColumnRef],
) -> Option<String> {
    let views = query
        .views
        .iter()
        .filter_map(|(name, id)| Some((name.clone(), schema(pipeline, *id)?.clone())));
    let typed = engine
        .query(&query.sql, &views.collect::<Vec<_>>(), &query.bindings)
        .ok()?;

    if let Some(ColumnRef { view, column }) = typed
        .row_influences
        .iter()
        .map(|(column, _)| column)
        .find(|column| added.contains(column))
    {
        return Some(format!(
            "the new column `{column}` of `{view}` decides which rows it returns"
        ));
    }

    typed
        .columns
        .iter()
        .filter(|column| output.get(&column.name).is_some())
        .find_map(|column| {
            let name = &column.name;
            if let LineageCertainty::Opaque(_) = column.certainty {
                return Some(format!("a new column can change `{name}`"));
            }
            let (ColumnRef { view, column }, _) =
                column.from.iter().find(|(from, _)| added.contains(from))?;
            Some(format!(
                "the new column `{column}` of `{view}` changes `{name}`"
            ))
        })
}

/// Describes the effect of new columns on a guarded assignment. Rows that fail the guard used to
/// get null, and now keep the input value.
fn rows_effect(
    [(old_pipeline, old), (new_pipeline, new)]: [(&Pipeline, &RowsNode); 2],
) -> Option<String> {
    if new.when.is_empty() {
        return None;
    }
    let added: Vec<String> = new_columns(
        schema(old_pipeline, old.input)?,
        schema(new_pipeline, new.input)?,
    )
    .collect();
    let assigned = new.actions.iter().flat_map(|action| match action {
        RowAction::Assign(list) => list.as_slice(),
        _ => &[],
    });
    let (column, _) = assigned
        .into_iter()
        .find(|(column, _)| added.contains(column))?;
    Some(format!(
        "its input now has the column `{column}`, which keeps its value in the rows that the \
         step does not change"
    ))
}
