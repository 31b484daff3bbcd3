//! Finds unchanged `select`s whose results change because the columns of a view were reordered.
//!
//! A `*` in a `union`, the names in `with z(a, b)` and `order by 2` all refer to columns by
//! position.

use crate::text::listed;
use runi_model::ir::{NodeId, Pipeline, QueryNode};
use runi_model::schema::{Column, Schema};
use runi_model::sql::SqlEngine;

/// Describes the effect of the new column order on a `select`. Returns `None` if it provably refers
/// to all columns by name. `old_schema` returns the previous schema of a view.
pub(super) fn effect<'p>(
    engine: &dyn SqlEngine,
    new: &Pipeline,
    query: &QueryNode,
    old_schema: impl Fn(NodeId) -> Option<&'p Schema>,
) -> Option<String> {
    let (mut now, mut with_old_order, mut moved) = (Vec::new(), Vec::new(), Vec::new());
    for (name, id) in &query.views {
        let schema = &new.nodes.get(id.index())?.schema;
        let reordered = old_schema(*id).and_then(|old| in_old_order(old, schema));
        moved.extend(reordered.is_some().then_some(name));
        now.push((name.clone(), schema.clone()));
        with_old_order.push((name.clone(), reordered.unwrap_or_else(|| schema.clone())));
    }
    if moved.is_empty() {
        return None;
    }

    // Without a normal form, nothing proves that the order is irrelevant.
    let [now, with_old_order] = [now, with_old_order]
        .map(|views| engine.canonical_rows(&query.sql, &views, &query.bindings));
    let verb = match now.zip(with_old_order) {
        Some((now, with_old_order)) if now == with_old_order => return None,
        Some(_) => "uses",
        None => "may use",
    };
    Some(format!(
        "it {verb} columns of {} by position, and they are now in another order",
        listed(moved)
    ))
}

/// The new schema, with the common columns in their old order. `None` if the order did not change.
fn in_old_order(old: &Schema, new: &Schema) -> Option<Schema> {
    let mut common = old
        .columns
        .iter()
        .filter_map(|column| new.get(&column.name));
    let reordered = |column: &Column| {
        if old.get(&column.name).is_some() {
            common.next().unwrap_or(column).clone()
        } else {
            column.clone()
        }
    };
    let columns: Vec<Column> = new.columns.iter().map(reordered).collect();
    (columns != new.columns).then_some(Schema { columns })
}
