//! Sinks with their routes, masks and modes, and the formats of files.

use super::code::{self, RustCode, text, texts};
use super::scenario::{NodeView, ScenarioWriter};
use super::sql::expression;
use crate::{
    EmitResult, Unsupported, append_omission, appended_interval, reject, remembers_retractions,
    retraction_node,
};
use runi_model::contract::{Mask, OnFail};
use runi_model::ir::{
    Compression, CsvDialect, DataLocation, NodeKind, PipelineNode, RowRoute, SinkColumn, SinkNode,
    StorageFormat, WriteMode,
};
use runi_model::types::DataType;

/// The value of a `Format`, after the statements in `body` that it needs.
pub(super) fn format(location: &DataLocation, body: &mut String) -> EmitResult<RustCode> {
    let compression = |compression: Compression| format!("Compression::{compression:?}");

    Ok(match &location.format {
        StorageFormat::Postgres { .. } | StorageFormat::Database { .. } => {
            return Err(Unsupported::new("a database table"));
        }
        StorageFormat::Plugin(used) => {
            return Err(Unsupported::new(format!(
                "`type={}` of a plugin",
                used.name
            )));
        }
        StorageFormat::Kafka(_) => return Err(Unsupported::new("a Kafka topic")),
        StorageFormat::FixedWidth(_) | StorageFormat::Spreadsheet(_) => {
            return Err(Unsupported::new(format!(
                "`type={}`",
                location.format.name()
            )));
        }
        _ if location.is_shaped() => {
            return Err(Unsupported::new(
                "arguments such as `encoding=`, `root=` and `decimal_separator=`",
            ));
        }
        _ if location.scheme().is_some() => {
            return Err(Unsupported::new("a URL; it only uses the local disk"));
        }
        StorageFormat::Parquet {
            encryption_key: Some(_),
            ..
        } => return Err(Unsupported::new("`encryption_key=`")),
        StorageFormat::Parquet { .. } => "Format::Parquet".into(),
        StorageFormat::Arrow => "Format::Arrow".into(),
        StorageFormat::Avro => return Err(Unsupported::new("`type=avro`")),
        StorageFormat::Delta => "Format::Delta".into(),
        StorageFormat::Json { compression: own } => {
            RustCode::call("Format::Json", vec![compression(*own).into()])
        }
        StorageFormat::Csv(csv) if *csv == CsvDialect::default() => {
            RustCode::call("Format::Csv", vec!["Csv::default()".into()])
        }
        StorageFormat::Csv(csv) => {
            let byte = |byte: u8| {
                if byte == b'"' {
                    "b'\"'".to_owned()
                } else {
                    format!("b'{}'", byte.escape_ascii())
                }
            };
            let fields = [
                format!("delimiter: {}", byte(csv.delimiter)),
                format!("quote: {}", byte(csv.quote)),
                format!("header: {}", csv.header),
                format!("nulls: {}", texts(&csv.nulls).flat()),
                format!("compression: {}", compression(csv.compression)),
            ];
            *body += &RustCode::Group("Csv { ".to_owned(), fields.map(RustCode::from).into(), " }")
                .binding("csv", ";")
                .replace("{ \n", "{\n")
                .replace("\n     }", "\n    }");
            "Format::Csv(csv)".into()
        }
    })
}

impl<'a> ScenarioWriter<'a> {
    pub(super) fn sinks(&mut self) -> EmitResult<()> {
        let pipeline = self.pipeline;
        for node in &pipeline.nodes {
            let checks: Vec<_> = pipeline
                .checks
                .iter()
                .filter(|check| check.input == node.id)
                .collect();
            if let Some(first) = checks.first() {
                self.gaps.set_origin(&first.origin);
                self.section(&format!("The checks of {}", node.name));
            }
            let conditions = checks.iter().map(|check| check.condition.clone()).collect();
            let view = self.checked(
                self.view(node.id)?,
                &format!("{}:checks", node.name),
                conditions,
                OnFail::Quarantine,
                &pipeline.variables,
            )?;

            let mut sinks: Vec<_> = pipeline
                .sinks
                .iter()
                .filter(|sink| sink.input == node.id && sink.route != RowRoute::Invalid)
                .collect();
            sinks.sort_by_key(|sink| sink.route == RowRoute::Otherwise);
            for sink in sinks {
                let mut calls = self.route(sink, &view)?;
                calls.extend(self.retractions(sink)?);
                calls.extend(self.columns(sink, node)?);
                self.gaps.set_mask_origin(&sink.origin);
                for (column, mask) in sink
                    .columns
                    .iter()
                    .filter_map(|column| Some((column, column.mask.as_ref()?)))
                {
                    calls.push(RustCode::call(
                        "sink.mask",
                        vec![text(&column.name), self.mask(column, mask)?],
                    ));
                }
                self.sink(sink, calls)?;
                self.try_call("run.write", vec![text(&view.name), "sink".into()]);
            }
        }

        for sink in pipeline
            .sinks
            .iter()
            .filter(|sink| sink.route == RowRoute::Invalid)
        {
            self.sink(sink, Vec::new())?;
            self.call("run.write_quarantine", vec!["sink".into()]);
        }

        Ok(())
    }

    fn route(&mut self, sink: &'a SinkNode, view: &NodeView) -> EmitResult<Vec<RustCode>> {
        self.gaps.set_origin(&sink.origin);

        let mut calls = Vec::new();
        match &sink.route {
            RowRoute::When(sql) => {
                let condition = self.sink_condition(sql, view)?;
                calls.push(RustCode::call("sink.when", vec![condition]));
            }
            RowRoute::Otherwise => calls.push(RustCode::call("sink.otherwise", Vec::new())),
            RowRoute::All | RowRoute::Invalid => {}
        }

        if let Some(sql) = sink.mode.requested_delete() {
            let names = sink.columns.iter().map(|column| &column.name);
            let needed = texts(names.filter(|name| sink.is_needed_by_deletes(name)));
            let condition = self.sink_condition(sql, view)?;
            calls.push(RustCode::call("sink.delete", vec![condition, needed]));
        }
        Ok(calls)
    }

    fn sink_condition(&self, sql: &str, view: &NodeView) -> EmitResult<RustCode> {
        let (sql, _) = expression(sql, &view.schema, &self.pipeline.variables, None)?;
        Ok(text(&sql))
    }

    fn retractions(&self, sink: &SinkNode) -> EmitResult<Vec<RustCode>> {
        let mut calls = Vec::new();
        for input in &sink.retractions {
            let view = self.view(retraction_node(self.pipeline, input)?)?;
            let condition = input
                .condition()
                .map(|sql| self.sink_condition(&sql, &view))
                .transpose()?;
            let arguments = vec![
                text(&view.name),
                texts(&input.columns),
                RustCode::option(condition),
            ];
            calls.push(RustCode::call("sink.retract", arguments));
        }

        if !calls.is_empty() && remembers_retractions(self.pipeline, sink) {
            calls.push(RustCode::call("sink.remember_retractions", Vec::new()));
        }
        Ok(calls)
    }

    fn columns(&mut self, sink: &SinkNode, node: &PipelineNode) -> EmitResult<Vec<RustCode>> {
        let own: Vec<_> = sink
            .columns
            .iter()
            .map(|column| (&column.name, &column.ty))
            .collect();
        let mut calls = Vec::new();
        match sink.contract.as_ref().filter(|binding| {
            binding
                .contract
                .fields
                .iter()
                .map(|field| (&field.name, &field.ty))
                .eq(own.clone())
        }) {
            Some(binding) => calls.push(RustCode::call(
                "sink.columns_of",
                vec![format!("&{}", self.contracts.contract_call(binding, None)?).into()],
            )),
            None => {
                for (name, ty) in own {
                    calls.push(RustCode::call(
                        "sink.column",
                        vec![text(name), code::data_type(ty)?],
                    ));
                }
            }
        }

        let not_null: Vec<_> = sink
            .columns
            .iter()
            .filter(|column| !column.nullable && column.ty != DataType::Null)
            .collect();
        if !not_null.is_empty() {
            calls.push(RustCode::call(
                "sink.not_null",
                vec![texts(not_null.iter().map(|column| &column.name))],
            ));
        }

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
            calls.push(RustCode::call(
                "sink.check",
                vec![self.contracts.contract_call(binding, None)?.into()],
            ));
        }
        if sink.duplicates_from.is_some() {
            calls.push(RustCode::call("sink.fail_on_duplicates", Vec::new()));
        }

        Ok(calls)
    }

    fn mask(&mut self, column: &SinkColumn, mask: &Mask) -> EmitResult<RustCode> {
        let is_countable = column.ty.is_integer()
            || matches!(
                column.ty,
                DataType::Decimal { .. } | DataType::Date | DataType::Timestamp { .. }
            );

        Ok(match mask {
            Mask::Null => "Mask::Null".into(),
            Mask::Redact => "Mask::Redact".into(),
            Mask::Partial { keep } => format!("Mask::Partial({keep})").into(),
            Mask::Generalise { to } if is_countable => {
                RustCode::call("Mask::Generalise", vec![text(to)])
            }
            Mask::Hash | Mask::Tokenise => {
                let variable = crate::key_variable(self.pipeline)?;
                let arguments = vec![
                    text(self.key_variable.insert(variable)),
                    RustCode::option(column.category.as_deref().map(text)),
                ];
                RustCode::call(
                    if *mask == Mask::Hash {
                        "Mask::Hash"
                    } else {
                        "Mask::Tokenise"
                    },
                    arguments,
                )
            }
            Mask::Generalise { .. } | Mask::Encrypt => {
                return Err(Unsupported::new(format!(
                    "the mask `{}` of `{}`",
                    mask.name(),
                    column.name
                )));
            }
        })
    }

    /// Defines the variable `sink`, with the settings of its location and these calls.
    fn sink(&mut self, sink: &'a SinkNode, mut calls: Vec<RustCode>) -> EmitResult<()> {
        self.gaps.set_origin(&sink.origin);
        if sink.location.encryption_key().is_some() {
            self.gaps.set_mask_origin(&sink.origin);
        }

        self.section(&format!("Sink {}", sink.name));
        let format = format(&sink.location, &mut self.body)?;
        let is_table = sink.location.format == StorageFormat::Delta;
        reject(&[
            (sink.record_lineage, "`[lineage] records`"),
            (sink.metadata, "`metadata=true`"),
            (sink.deletion_vectors, "`deletion_vectors=true`"),
            (sink.time_travel.is_some(), "`time_travel=`"),
            (
                !is_table && !sink.partition.is_empty(),
                "`partition=` for files",
            ),
            (
                !is_table && sink.mode.is_incremental(),
                "this `mode=` for files",
            ),
            (
                sink.route == RowRoute::Invalid && !sink.mode.key().is_empty(),
                "a quarantine with this `mode=`",
            ),
        ])?;

        let mode = match &sink.mode {
            WriteMode::Append => {
                self.gaps
                    .report_omission(append_omission(self.pipeline, sink));
                Some("Mode::Append".into())
            }
            WriteMode::Replace { by, .. } if by.is_empty() => None,
            WriteMode::Replace { by, order, .. } => Some(RustCode::call(
                "Mode::Merge",
                vec![texts(by), RustCode::option(order.as_deref().map(text))],
            )),
            WriteMode::History { by, .. } => Some(RustCode::call("Mode::History", vec![texts(by)])),
        };
        calls.extend(mode.map(|mode| RustCode::call("sink.mode", vec![mode])));
        if let Some(interval) = appended_interval(self.pipeline, sink) {
            calls.push(RustCode::call("sink.interval", vec![text(&interval)]));
        }
        calls.extend(
            (!sink.partition.is_empty())
                .then(|| RustCode::call("sink.partition", vec![texts(&sink.partition)])),
        );

        let new = RustCode::call(
            "Sink::new",
            vec![text(&sink.name), text(&sink.location.path), format],
        );
        self.body += &new.binding(if calls.is_empty() { "sink" } else { "mut sink" }, ";");
        self.body
            .extend(calls.iter().map(|call| call.statement(";")));
        Ok(())
    }
}
