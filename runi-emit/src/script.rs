//! Writes the statements of all scenarios as one transaction.

use crate::dialect::{HELPER_SCHEMA, ScriptDialect};
use crate::lower::{
    DATA_SCHEMA, DELETED, LoweredScenario, OutputColumn, OutputTable, STATE_SCHEMA,
    ScriptStatement, TombstoneTable, is_missing,
};
use crate::quote::{indented, name, names, one_line};
use crate::{EmitGap, quote};
use runi_model::ir::{VALID_FROM, VALID_TO, WriteMode};
use std::collections::BTreeSet;

pub(crate) fn write(
    scenarios: &[LoweredScenario],
    gaps: &[EmitGap],
    dialect: &dyn ScriptDialect,
) -> String {
    let mut head = vec![format!(
        "-- Written by `runi compile --emit sql` for {}.",
        dialect.name()
    )];
    head.push(format!(
        "-- Run it in the directory of the workspace: {}",
        dialect.command()
    ));
    head.push(format!(
        "-- The outputs are tables in the schema {DATA_SCHEMA}. If a statement fails, \
         none of them changes."
    ));

    let keys: BTreeSet<&String> = scenarios
        .iter()
        .filter_map(|scenario| scenario.key_variable.as_ref())
        .collect();
    head.extend(keys.iter().map(|variable| {
        format!("-- The environment variable {variable} must contain the key for masks.")
    }));
    if !gaps.is_empty() {
        head.push("--\n-- What this script lacks:".to_owned());
        head.extend(gaps.iter().map(|gap| format!("--   {gap}")));
    }

    let body = scenarios
        .iter()
        .map(|scenario| statements(scenario, dialect))
        .collect::<Vec<_>>()
        .join("\n\n");

    let schemas = format!(
        "create schema if not exists {DATA_SCHEMA};\ncreate schema if not exists {HELPER_SCHEMA};"
    );
    let mut parts = vec![head.join("\n"), dialect.begin().to_owned(), schemas];
    parts.extend(used_helpers(dialect, &body));
    parts.extend([body, "commit;\n".to_owned()]);
    parts.join("\n\n")
}

/// The helpers that `body` calls, directly or indirectly. A helper only calls earlier ones.
fn used_helpers(dialect: &dyn ScriptDialect, body: &str) -> Vec<String> {
    let mut used: Vec<String> = Vec::new();
    for helper in dialect.helpers().trim().rsplit("\n\n") {
        let call = helper
            .find(&format!("{HELPER_SCHEMA}."))
            .and_then(|start| helper.get(start..)?.split_inclusive('(').next());
        if call
            .is_some_and(|call| body.contains(call) || used.iter().any(|user| user.contains(call)))
        {
            used.insert(0, helper.to_owned());
        }
    }
    used
}

fn statements(scenario: &LoweredScenario, dialect: &dyn ScriptDialect) -> String {
    let LoweredScenario {
        title,
        schema,
        is_sensitive,
        ..
    } = scenario;

    let mut text = format!("-- {}\n-- {}\n\n", "=".repeat(100), one_line(title));
    text += &format!("drop schema if exists {schema} cascade;\ncreate schema {schema};\n");
    if *is_sensitive {
        text += "\n-- The views and tables of this scenario contain unmasked values, so they are temporary.";
    }

    let temporary = if *is_sensitive { "temporary " } else { "" };
    for statement in &scenario.statements {
        text.push('\n');
        text.push_str(&match statement {
            ScriptStatement::Comment(comment) => format!("-- {}", one_line(comment)),
            ScriptStatement::Native(sql) => format!("{sql}\n"),
            ScriptStatement::View { name, query } => {
                format!("create {temporary}view {name} as\n{query};\n")
            }
            ScriptStatement::Table { name, query } => {
                // Statistics contain values, and are stored.
                let statistics = dialect
                    .analyze(name)
                    .filter(|_| !is_sensitive)
                    .unwrap_or_default();
                format!("create {temporary}table {name} as\n{query};\n{statistics}")
            }
            ScriptStatement::Require { condition, message } => format!(
                "{}\n",
                dialect.require(condition, &quote::text(&one_line(message)))
            ),
            ScriptStatement::Output(output) => format!("{}\n", publish(output)),
        });
    }

    text.trim_end().to_owned()
}

fn publish(output: &OutputTable) -> String {
    let Some(tombstones) = &output.tombstones else {
        return write_rows(output);
    };
    let TombstoneTable { table, changes, .. } = tombstones;

    let is_remembered = |column: &&OutputColumn| {
        let mut remembered = output.mode.tombstone_columns();
        remembered.any(|name| name == column.name)
    };
    let create = create_table(table, output.columns.iter().filter(is_remembered));
    let columns = names(output.mode.tombstone_columns());
    let filter = match output.mode.order() {
        Some(order) => format!(" where {} and {} is not null", name(DELETED), name(order)),
        None => String::new(),
    };

    // Dropping an output starts it over, so its tombstones go with it.
    format!(
        "create schema if not exists {STATE_SCHEMA};\n{create}\n\
         delete from {table} where {};\n\
         {}\n\
         insert into {table} ({columns})\n\
         select {columns} from {changes}{filter}\n\
         except select {columns} from {table};",
        is_missing(&tombstones.output),
        write_rows(output)
    )
}

fn create_table<'a>(table: &str, columns: impl Iterator<Item = &'a OutputColumn>) -> String {
    let definitions: Vec<String> = columns
        .map(|column| format!("{} {}", name(&column.name), column.ty))
        .collect();
    format!(
        "create table if not exists {table} (\n{}\n);",
        indented(&definitions.join(",\n"))
    )
}

fn write_rows(output: &OutputTable) -> String {
    let OutputTable { table, mode, .. } = output;
    let columns = names(output.columns.iter().map(|column| column.name.as_str()));
    let create = create_table(table, output.columns.iter());

    let same = |key: &String| {
        let is_nullable = output
            .columns
            .iter()
            .any(|column| column.name == *key && column.nullable);
        format!(
            "added.{0} {1} kept.{0}",
            name(key),
            if is_nullable {
                "is not distinct from"
            } else {
                "="
            }
        )
    };
    let same_key = mode
        .key()
        .iter()
        .map(same)
        .collect::<Vec<_>>()
        .join(" and ");
    let deleted = name(DELETED);

    // An upsert ignores the rows that are older than a delete of their key.
    let mut rows = output.rows.clone();
    if let (Some(order), Some(tombstones)) = (mode.order(), &output.tombstones) {
        rows = format!(
            "(select * from {rows} as added where not exists (\n  \
             select 1 from {0} as kept\n  \
             where {same_key} and (added.{1} is null or kept.{1} > added.{1})\n))",
            tombstones.table,
            name(order)
        );
    }
    let insert = format!("insert into {table} ({columns})\nselect {columns}\nfrom {rows} as added");

    match mode {
        WriteMode::Append => format!("{create}\n{insert};"),
        WriteMode::Replace { by, delete, .. } if by.is_empty() => {
            let filter = if delete.is_some() {
                format!("\nwhere not {deleted}")
            } else {
                String::new()
            };
            format!("drop table if exists {table};\n{create}\n{insert}{filter};")
        }
        WriteMode::Replace { order, .. } => {
            // Null counts as older than any value.
            let older = |order: String| {
                format!(" and (kept.{order} is null or kept.{order} <= added.{order})")
            };
            let older = order.as_deref().map(name).map(older).unwrap_or_default();
            format!(
                "{create}\n\
                 delete from {table} as kept\n\
                 where exists (select 1 from {rows} as added where {same_key}{older});\n\
                 {insert}\n\
                 where not {deleted} and not exists (select 1 from {table} as kept where \
                 {same_key});"
            )
        }
        WriteMode::History { by, .. } => format!("{create}\n{}", history(output, by)),
    }
}

/// Sorts the old versions, their ends and the new rows of each key by time, and derives all
/// versions again.
fn history(output: &OutputTable, by: &[String]) -> String {
    let OutputTable { table, rows, .. } = output;
    let values = || {
        output
            .columns
            .iter()
            .map(|column| column.name.as_str())
            .filter(|column| ![VALID_FROM, VALID_TO].contains(column))
    };

    let all = names(values());
    let key = names(
        by.iter()
            .map(String::as_str)
            .filter(|column| *column != VALID_FROM),
    );
    let (deleted, from, to) = (name(DELETED), name(VALID_FROM), name(VALID_TO));
    let changed: String = values()
        .map(name)
        .map(|column| format!("\n      or {column} is distinct from lag({column}) over earlier"))
        .collect();
    let confirmations = output
        .tombstones
        .as_ref()
        .map(|tombstones| confirmations(table, &tombstones.table, by, values()))
        .unwrap_or_default();

    format!(
        r#"create temporary table "runi:versions" as
with events as (
  select {all}, {from}, {deleted}, 1 as "runi:rank" from {rows}
  union all select {all}, {from}, false, 2 from {table}
  union all select {all}, {to}, true, 3 from {table} where {to} is not null{confirmations}
), ranked as (
  select *, row_number() over (partition by {key}, {from} order by "runi:rank") as "runi:place"
  from events
), compared as (
  select *, {deleted} or lag({deleted}, 1, true) over earlier{changed} as "runi:changed"
  from ranked where "runi:place" = 1
  window earlier as (partition by {key} order by {from})
)
select {all}, {from}, lead({from}) over (partition by {key} order by {from}) as {to}, {deleted}
from compared where "runi:changed";
delete from {table};
insert into {table} ({all}, {from}, {to})
select {all}, {from}, {to} from "runi:versions" where not {deleted};
drop table "runi:versions";"#
    )
}

/// The events that repeat the state of each key at the times of its earlier changes. They end a late
/// version even if such a change has left no row. `columns` are those without the two times.
fn confirmations<'a>(
    table: &str,
    tombstones: &str,
    key: &[String],
    columns: impl Iterator<Item = &'a str>,
) -> String {
    let qualified = |column: &str| {
        let is_key = key.iter().any(|name| name == column);
        format!("{}.{}", if is_key { "known" } else { "kept" }, name(column))
    };
    let all = columns.map(qualified).collect::<Vec<_>>().join(", ");
    let same_key: String = key
        .iter()
        .map(|column| format!("kept.{0} = known.{0} and ", name(column)))
        .collect();

    let (from, to) = (name(VALID_FROM), name(VALID_TO));
    format!(
        "
  union all select {all}, known.{from}, kept.{from} is null, 4
    from {tombstones} as known left join {table} as kept
      on {same_key}kept.{from} <= known.{from} and (kept.{to} is null or kept.{to} > known.{from})"
    )
}
