//! Sources: a table with the records as they were read, and the stage that converts and checks
//! them.

use super::cells::{from_json, from_text, quarantine_value};
use super::rules::StageChecks;
use super::{
    DATA_SCHEMA, INTERNAL_PREFIX, LayerKind, LayeredQuery, PipelineLowering, ScriptRelation,
    ScriptStatement, has_nanoseconds, table_at,
};
use crate::dialect::ROW;
use crate::quote::{self, item, name};
use crate::translate::cast;
use crate::{EmitResult, Unsupported};
use runi_model::contract::OnFail;
use runi_model::diagnostics::emit::TABLE_TO_FILL;
use runi_model::graph::ScenarioGraph;
use runi_model::ir::{Pipeline, PipelineNode, RowRoute, SinkNode, SourceNode, StorageFormat};
use runi_model::schema::Column;
use runi_model::types::DataType;

/// The quarantined form of an unparsable record, whose sensitive cells cannot be identified.
const WITHHELD: &str =
    r#"'{"withheld":"the record may contain sensitive values; use its position to find it"}'"#;

/// The form of the cells in the table of records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CellEncoding<'s> {
    Text,
    Json,
    Typed,
    /// The cells have the types that this sink wrote.
    Written(&'s SinkNode),
}

/// Whether an output round-trips unchanged. With `nulls="NA"`, for example, the string `NA` would
/// become null.
fn reads_as_written(source: &StorageFormat, sink: &StorageFormat) -> bool {
    match (source, sink) {
        (StorageFormat::Csv(read), StorageFormat::Csv(written)) => {
            source.record_format() == sink.record_format() && read.nulls == written.nulls
        }
        _ => true,
    }
}

impl<'a> PipelineLowering<'a> {
    /// Lowers each source after those that it refers to.
    pub(super) fn sources(&mut self) -> EmitResult<()> {
        let mut open: Vec<(&PipelineNode, &SourceNode)> = self.pipeline.sources().collect();
        while let Some((first, _)) = open.first() {
            self.gaps.set_origin(&first.origin);
            let is_ready = |(_, source): &(&PipelineNode, &SourceNode)| {
                let references = source
                    .contract
                    .iter()
                    .flat_map(|binding| &binding.contract.references);
                references
                    .filter_map(|reference| self.source_of_contract(&reference.contract))
                    .all(|other| self.nodes.contains_key(&other.id))
            };
            let (node, source) = open.remove(
                open.iter()
                    .position(is_ready)
                    .ok_or(Unsupported::new("`@references` of a source to itself"))?,
            );
            self.gaps.set_origin(&node.origin);
            self.source(node, source)?;
        }
        Ok(())
    }

    fn source(&mut self, node: &PipelineNode, source: &SourceNode) -> EmitResult<()> {
        check_source(self.pipeline, source)?;
        reject(&[
            (
                source.location.is_shaped(),
                "spreadsheets, fixed-width text, or arguments such as `encoding=` and `root=`",
            ),
            (
                node.schema.columns.is_empty()
                    || node
                        .schema
                        .columns
                        .iter()
                        .any(|column| has_nanoseconds(&column.ty)),
                "the columns of this source",
            ),
        ])?;
        self.check_columns(&node.schema)?;
        self.comment(format!("Source {}: {}", node.name, source.location.path));
        let table = self.qualified(&format!("{}:raw", node.name));
        let cells = self.load(node, source, &table)?;

        let mut layers = LayeredQuery::on(&table);
        let mut checks = StageChecks::default();
        let line = name("runi:json");
        let mut items = vec![name(ROW)];
        if cells == CellEncoding::Json {
            layers.push(
                &quote::select(
                    &[name(ROW), format!("runi_sql.json_value(line) as {line}")],
                    &table,
                ),
                LayerKind::Materialized,
            );
            items.push(format!(
                "runi_sql.json_kind({line}) <> 'object' as \"runi:malformed\""
            ));
            checks.add_final(
                "malformed".to_owned(),
                OnFail::Quarantine,
                "\"runi:malformed\"",
            );
        }
        let mut present = Vec::new();
        for (index, column) in node.schema.columns.iter().enumerate() {
            let cell = if cells == CellEncoding::Json {
                self.dialect.json_field(&line, &column.name)
            } else {
                name(&column.name)
            };
            let (value, is_present) = self.decode_cell(node, column, cell, cells, &table)?;
            items.push(item(&value, &column.name));
            if let Some(is_present) = is_present {
                let flag = format!("{INTERNAL_PREFIX}cell {}", index + 1);
                items.push(item(&is_present, &flag));
                present.push((column.name.as_str(), name(&flag)));
            }
        }
        layers.push(
            &quote::select(&items, &layers.from),
            LayerKind::Materialized,
        );

        let record = self.raw_record(node, cells);
        self.records.insert(node.id, (table, record));
        let rows = ScriptRelation {
            name: node.name.clone(),
            schema: node.schema.clone(),
            source: Some(node.id),
        };
        if let Some(contract) = source.contract.as_ref().map(|binding| &binding.contract) {
            self.contract(&mut checks, contract, &rows, &present)?;
            self.gaps.report_source_omissions(contract);
        }
        let rows = self.enforce_rules(
            &node.name,
            checks.query(layers, rows.columns(), true),
            &checks.rules,
            rows,
            "null",
            &[],
        );
        self.nodes.insert(node.id, rows);
        Ok(())
    }

    /// SQL for the typed value of a raw cell and, if decoding can fail, for whether the cell is
    /// present.
    fn decode_cell(
        &mut self,
        node: &PipelineNode,
        column: &Column,
        cell: String,
        cells: CellEncoding<'_>,
        table: &str,
    ) -> EmitResult<(String, Option<String>)> {
        Ok(match cells {
            CellEncoding::Text if column.ty.is_textual() => (cell, None),
            CellEncoding::Text => (
                from_text(self.dialect, &cell, &column.ty)?,
                Some(format!("{cell} is not null")),
            ),
            CellEncoding::Json => (
                from_json(self.dialect, &cell, &column.ty)?,
                Some(format!("runi_sql.json_kind({cell}) <> 'null'")),
            ),
            CellEncoding::Typed => {
                let value = self.dialect.check_overflow(
                    format!("cast({cell} as {})", self.dialect.type_name(&column.ty)?),
                    &column.ty,
                );
                if column.ty.is_numeric() || column.ty == DataType::Date {
                    let message = format!(
                        "the column `{}` of `{}` has values that are not `{}`",
                        column.name, node.name, column.ty
                    );
                    self.require(
                        format!("not exists (select 1 from {table} where {value} <> {cell})"),
                        &message,
                    );
                }
                (value, None)
            }
            CellEncoding::Written(sink) => {
                let written = sink
                    .columns
                    .iter()
                    .find(|written| written.name == column.name)
                    .map_or(&column.ty, |written| &written.ty);

                let fits = written.is_textual() && column.ty.is_textual()
                    || runi_io::types::widens(written, &column.ty);
                if !fits {
                    return Err(Unsupported::new(format!(
                        "that `{}` is written as `{written}` and read as `{}`",
                        column.name, column.ty
                    )));
                }
                (cast(self.dialect, cell, written, &column.ty)?, None)
            }
        })
    }

    /// SQL for the original record, as the quarantine shows it.
    fn raw_record(&self, node: &PipelineNode, cells: CellEncoding<'_>) -> String {
        if cells == CellEncoding::Json {
            let fields: Vec<_> = node
                .schema
                .names()
                .map(|column| {
                    (
                        column,
                        self.dialect.json_field("cast(line as json)", column),
                    )
                })
                .collect();

            let line = if node.sensitive.is_empty() || self.pipeline.raw_quarantine {
                "line"
            } else {
                WITHHELD
            };
            format!(
                "case when runi_sql.json_kind(runi_sql.json_value(line)) = 'object' then {} else \
                 {line} end",
                self.record(&fields, &node.sensitive)
            )
        } else {
            let cell = |column: &Column| {
                if cells == CellEncoding::Text {
                    name(&column.name)
                } else {
                    quarantine_value(&name(&column.name), &column.ty, true)
                }
            };
            self.record(
                &node
                    .schema
                    .columns
                    .iter()
                    .map(|column| (column.name.as_str(), cell(column)))
                    .collect::<Vec<_>>(),
                &node.sensitive,
            )
        }
    }

    /// Fills the table of records.
    fn load(
        &mut self,
        node: &PipelineNode,
        source: &SourceNode,
        table: &str,
    ) -> EmitResult<CellEncoding<'a>> {
        let location = &source.location;
        let stored = table_at(&source.location.path);
        let is_read = |path: String| {
            let graph = ScenarioGraph::new([
                (
                    vec![(location.path.as_str(), location.format.record_format())],
                    vec![],
                ),
                (vec![], vec![path]),
            ]);
            !graph.upstream(0).is_empty()
        };

        let mut sinks = self.selected.iter().flat_map(|pipeline| &pipeline.sinks);
        let cells = match sinks
            .clone()
            .find(|sink| table_at(&sink.location.path) == stored)
        {
            Some(sink) if sink.route == RowRoute::Invalid => {
                return Err(Unsupported::new("a source that reads a quarantine"));
            }
            Some(sink)
                if !source.previous
                    && !reads_as_written(&location.format, &sink.location.format) =>
            {
                return Err(Unsupported::new(
                    "a source that reads an output with different settings than its sink",
                ));
            }
            Some(sink) => CellEncoding::Written(sink),
            None if sinks.any(|sink| is_read(sink.location.path.clone())) => {
                return Err(Unsupported::new(
                    "a directory or a glob that contains the output of a selected scenario",
                ));
            }
            None => match self
                .dialect
                .load(location, &node.schema.names().collect::<Vec<_>>())
            {
                Some((statements, query)) => {
                    self.out
                        .statements
                        .extend(statements.map(ScriptStatement::Native));
                    self.out.statements.push(ScriptStatement::Table {
                        name: table.to_owned(),
                        query,
                    });
                    return Ok(match location.format {
                        StorageFormat::Csv(_) => CellEncoding::Text,
                        StorageFormat::Json { .. } => CellEncoding::Json,
                        _ => CellEncoding::Typed,
                    });
                }
                None => CellEncoding::Typed,
            },
        };

        if let (true, CellEncoding::Written(sink)) = (source.previous, cells) {
            let columns: Vec<String> = self
                .output_columns(sink)?
                .iter()
                .map(|column| format!("{} {}", name(&column.name), column.ty))
                .collect();
            self.out.statements.push(ScriptStatement::Native(format!(
                "create table if not exists {stored} ({});",
                columns.join(", ")
            )));
        } else if cells == CellEncoding::Typed {
            let columns = node.schema.columns.iter().map(|column| {
                Ok(format!(
                    "{} {}",
                    name(&column.name),
                    self.dialect.type_name(&column.ty)?
                ))
            });
            let columns = columns.collect::<EmitResult<Vec<_>>>()?.join(", ");
            self.gaps.warn(
                &TABLE_TO_FILL,
                format!(
                    "load `{}` into this table first: create schema if not exists {DATA_SCHEMA}; \
                     create table {stored} ({columns})",
                    location.path
                ),
            );
        }

        let query = format!(
            "select row_number() over () as {}, {}\nfrom {stored}",
            name(ROW),
            quote::names(node.schema.names())
        );
        self.out.statements.push(ScriptStatement::Table {
            name: table.to_owned(),
            query,
        });
        Ok(cells)
    }
}

/// Rejects the first case that applies.
fn reject(cases: &[(bool, &str)]) -> EmitResult<()> {
    match cases.iter().find(|(applies, _)| *applies) {
        Some((_, what)) => Err(Unsupported::new((*what).to_owned())),
        None => Ok(()),
    }
}

/// Rejects a source that a script cannot express.
fn check_source(pipeline: &Pipeline, source: &SourceNode) -> EmitResult<()> {
    reject(&[
        (
            pipeline.stream.is_some(),
            "a stream, because it keeps no checkpoint",
        ),
        (
            source.reads_only_new(),
            "`since=`, because it keeps no checkpoint",
        ),
        (
            source
                .contract
                .as_ref()
                .is_some_and(|binding| !binding.contract.renamed.is_empty()),
            "`@renamed_from`",
        ),
    ])
}
