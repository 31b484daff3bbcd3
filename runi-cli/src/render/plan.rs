//! Renders a pipeline as an indented list of stages.

use runi_engine::run::{Bottleneck, SerialStage};
use runi_model::ir::{DataLocation, NodeKind, Pipeline, RowAction, RowRoute, SourceNode};
use runi_model::schema::Schema;
use std::fmt::Write;

pub(crate) fn render(pipeline: &Pipeline) -> String {
    let mut out = String::new();
    let module: Vec<&str> = [&pipeline.layer, &pipeline.domain, &pipeline.herd]
        .into_iter()
        .flatten()
        .map(String::as_str)
        .collect();
    let module = if module.is_empty() {
        String::new()
    } else {
        format!(" [{}]", module.join(", "))
    };

    let _ = writeln!(
        out,
        "scenario {} ({}:{}){module}",
        pipeline.scenario, pipeline.origin.path, pipeline.origin.line
    );

    for node in &pipeline.nodes {
        match &node.kind {
            NodeKind::Source(source) => {
                let _ = writeln!(
                    out,
                    "  source {}: {}",
                    node.name,
                    location(&source.location)
                );
                write_source(&mut out, pipeline, source);
            }
            NodeKind::Rows(rows) => {
                let uses = rows
                    .uses
                    .as_ref()
                    .map_or_else(String::new, |uses| format!(" = {uses}"));
                let _ = writeln!(
                    out,
                    "  step {}{uses} ← {}",
                    node.name,
                    pipeline.node_name(rows.input)
                );
                rows.when
                    .iter()
                    .for_each(|when| write_condition(&mut out, "when", &when.title, &when.sql));
                rows.actions.iter().for_each(|action| {
                    let _ = writeln!(out, "    do   {}", action_text(action));
                });
                rows.then
                    .iter()
                    .for_each(|then| write_condition(&mut out, "then", &then.title, &then.sql));
            }
            NodeKind::Query(query) => {
                let views: Vec<&str> = query
                    .views
                    .iter()
                    .map(|(_, view)| pipeline.node_name(*view))
                    .collect();
                let _ = writeln!(out, "  query {} ← {}", node.name, views.join(", "));
                for text in query.sql.lines() {
                    let _ = writeln!(out, "    {}", text.trim());
                }
                query
                    .then
                    .iter()
                    .for_each(|then| write_condition(&mut out, "then", &then.title, &then.sql));
            }
        }
        let _ = writeln!(out, "    → {}", columns(&node.schema));
    }

    for check in &pipeline.checks {
        write_condition(
            &mut out,
            "check",
            &check.condition.title,
            &check.condition.sql,
        );
    }

    write_sinks(&mut out, pipeline);
    out
}

/// Lists the stages of a distributed run that are not parallel.
pub(crate) fn write_serial_stages(out: &mut String, stages: &[SerialStage]) {
    if stages.is_empty() {
        out.push_str("  distributed: all stages are parallel\n");
        return;
    }

    out.push_str("  distributed: these stages have serial work\n");
    for SerialStage {
        stage,
        bottleneck,
        reason,
    } in stages
    {
        let place = match bottleneck {
            Bottleneck::Driver => "on the driver",
            Bottleneck::SingleTask => "in one task",
        };
        let _ = writeln!(out, "    {stage} {place}, because {reason}");
    }
}

/// The contract of a source, and what incremental runs cannot see of it.
fn write_source(out: &mut String, pipeline: &Pipeline, source: &SourceNode) {
    if let Some(binding) = &source.contract {
        let _ = writeln!(
            out,
            "    contract {} {}",
            binding.contract.name, binding.hash
        );
    }

    let is_lookup = if pipeline.has_checkpoints() {
        !source.reads_only_new()
    } else {
        let mut sources = pipeline.sources();
        !source.is_confined_to_interval && sources.any(|(_, other)| other.is_confined_to_interval)
    };
    if let Some(cursor) = &source.since {
        let _ = writeln!(
            out,
            "    note `since={}` cannot see hard deletes, so their rows stay in the sinks",
            cursor.column
        );
    } else if is_lookup && !source.previous {
        let _ = writeln!(
            out,
            "    note read as of load time: later changes do not update the rows already loaded"
        );
    }
}

fn write_condition(out: &mut String, word: &str, title: &str, sql: &str) {
    let title = if title == sql {
        String::new()
    } else {
        format!("\"{title}\": ")
    };
    let _ = writeln!(out, "    {word} {title}{}", sql.trim());
}

fn action_text(action: &RowAction) -> String {
    match action {
        RowAction::Assign(pairs) => pairs
            .iter()
            .map(|(target, sql)| format!("{target} = {}", sql.trim()))
            .collect::<Vec<_>>()
            .join(", "),
        RowAction::Rename(pairs) => {
            format!(
                "rename {}",
                pairs
                    .iter()
                    .map(|(old, new)| format!("{old} to {new}"))
                    .collect::<Vec<_>>()
                    .join(", ")
            )
        }
        RowAction::DropColumns(names) => format!("drop {}", names.join(", ")),
        RowAction::KeepColumns(names) => format!("keep {}", names.join(", ")),
        RowAction::DropWhere(sql) => format!("drop where {}", sql.trim()),
        RowAction::KeepWhere(sql) => format!("keep where {}", sql.trim()),
    }
}

fn location(location: &DataLocation) -> String {
    format!("{} {}", location.format.name(), location.path)
}

fn columns(schema: &Schema) -> String {
    schema
        .columns
        .iter()
        .map(|column| {
            format!(
                "{} {}{}",
                column.name,
                column.ty,
                if column.nullable { "" } else { "!" }
            )
        })
        .collect::<Vec<_>>()
        .join(", ")
}

fn write_sinks(out: &mut String, pipeline: &Pipeline) {
    for sink in &pipeline.sinks {
        let route = match &sink.route {
            RowRoute::All => String::new(),
            RowRoute::When(sql) => format!(" when {sql}"),
            RowRoute::Otherwise => " otherwise".to_owned(),
            RowRoute::Invalid => " on invalid".to_owned(),
        };
        let from = if sink.route == RowRoute::Invalid {
            "every stage"
        } else {
            pipeline.node_name(sink.input)
        };

        let _ = writeln!(
            out,
            "  sink {}: {} ← {from}{route}",
            sink.name,
            location(&sink.location)
        );
        for input in &sink.retractions {
            let _ = writeln!(
                out,
                "    retract the keys of {} that do not reach it",
                input.node
            );
        }
        for column in sink.columns.iter().filter(|column| column.mask.is_some()) {
            let _ = writeln!(
                out,
                "    mask {} with {}",
                column.name,
                column.mask.as_ref().map_or("", |mask| mask.name())
            );
        }
    }
}
