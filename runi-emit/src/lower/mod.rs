//! Lowers a pipeline to statements.
//!
//! A stage that can reject rows becomes a table `VIEW:checked`, with all rows and a column for each
//! rule, and a view of the rows that pass. The table keeps a database from evaluating later
//! expressions on rejected rows.

mod assertions;
pub(crate) mod cells;
mod formats;
mod masks;
mod retractions;
mod rules;
mod sinks;
mod sources;
mod steps;

use crate::dialect::{ROW, ScriptDialect, second_digits};
use crate::gaps::GapCollector;
use crate::quote::{self, catalog_name, indented, item, name};
use crate::translate::{TranslationScope, TranslationState};
use crate::{EmitGap, EmitResult, Unsupported};
use runi_model::contract::OnFail;
use runi_model::ir::{NodeId, Pipeline, WriteMode};
use runi_model::schema::Schema;
use runi_model::sql::SqlBindings;
use runi_model::types::DataType;
use runi_sql::resolved::resolve_expr;
use std::collections::{BTreeMap, BTreeSet};

/// The schema of the outputs, and of the inputs that the user loads.
pub(crate) const DATA_SCHEMA: &str = "runi_data";
/// The schema of the tables of [`TombstoneTable`], and of the list of appended intervals.
pub(crate) const STATE_SCHEMA: &str = "runi_state";
/// The column that flags a row as a delete.
pub(crate) const DELETED: &str = "runi:deleted";
/// The prefix of all columns that the script adds.
const INTERNAL_PREFIX: &str = "runi:";

pub(crate) struct LoweredScenario {
    pub(crate) title: String,
    /// The quoted name of the schema with its views.
    pub(crate) schema: String,
    pub(crate) statements: Vec<ScriptStatement>,
    /// Whether its views contain sensitive values or keys.
    pub(crate) is_sensitive: bool,
    /// The environment variable with the key for masks.
    pub(crate) key_variable: Option<String>,
}

/// A statement of a script. Names are quoted, and include their schema if they have one.
pub(crate) enum ScriptStatement {
    Comment(String),
    /// SQL that the dialect has generated.
    Native(String),
    View {
        name: String,
        query: String,
    },
    Table {
        name: String,
        query: String,
    },
    /// The script fails unless the condition is true.
    Require {
        condition: String,
        message: String,
    },
    Output(OutputTable),
}

pub(crate) struct OutputTable {
    pub(crate) table: String,
    pub(crate) columns: Vec<OutputColumn>,
    /// The view with the new rows, which has the column [`DELETED`].
    pub(crate) rows: String,
    pub(crate) mode: WriteMode,
    /// `None` unless the changes of the output have an order.
    pub(crate) tombstones: Option<TombstoneTable>,
}

/// Remembers the changes that leave no row in an output, so that a late one cannot undo them. Its
/// columns are [`WriteMode::tombstone_columns`].
pub(crate) struct TombstoneTable {
    pub(crate) table: String,
    /// The unquoted name of the output in the catalog.
    pub(crate) output: String,
    /// The view with the changes to remember. For an upsert, only its deletes count.
    pub(crate) changes: String,
}

pub(crate) struct OutputColumn {
    pub(crate) name: String,
    /// The name of the type in the dialect.
    pub(crate) ty: String,
    pub(crate) nullable: bool,
}

/// A view or a table.
#[derive(Clone)]
struct ScriptRelation {
    name: String,
    schema: Schema,
    /// The source whose records these rows are. They then have the column [`ROW`].
    source: Option<NodeId>,
}

impl ScriptRelation {
    /// The quoted names of all columns.
    fn columns(&self) -> Vec<String> {
        self.source
            .map(|_| ROW)
            .into_iter()
            .chain(self.schema.names())
            .map(name)
            .collect()
    }
}

/// A rule of a stage, with the quoted name of the column that is true for rows that break it.
struct LoweredRule {
    name: String,
    column: String,
    on_fail: OnFail,
}

impl LoweredRule {
    fn new(rule: String, on_fail: OnFail, earlier: &[Self]) -> Self {
        Self {
            column: name(&format!("{INTERNAL_PREFIX}{} {rule}", earlier.len() + 1)),
            name: rule,
            on_fail,
        }
    }
}

/// Whether a row breaks one of these rules.
fn any_broken<'r>(rules: impl IntoIterator<Item = &'r LoweredRule>) -> Option<String> {
    let columns: Vec<&str> = rules.into_iter().map(|rule| rule.column.as_str()).collect();
    (!columns.is_empty()).then(|| format!("({})", columns.join(" or ")))
}

/// How the database may evaluate a layer of a [`LayeredQuery`].
#[derive(Clone, Copy)]
enum LayerKind {
    /// The optimizer may merge the layer with its neighbors.
    Inline,
    /// An optimization fence: the layer is computed in full, and no expression moves across it.
    Materialized,
}

/// A query that is built in layers, each of which reads the one before.
struct LayeredQuery {
    from: String,
    earlier: Vec<String>,
}

impl LayeredQuery {
    fn on(from: &str) -> Self {
        Self {
            from: from.to_owned(),
            earlier: Vec::new(),
        }
    }

    /// Appends a layer.
    fn push(&mut self, query: &str, kind: LayerKind) {
        self.from = format!("layer{}", self.earlier.len() + 1);
        self.earlier.push(format!(
            "{} as {}(\n{}\n)",
            self.from,
            match kind {
                LayerKind::Inline => "",
                LayerKind::Materialized => "materialized ",
            },
            indented(query)
        ));
    }

    fn finish(&self, items: &[String]) -> String {
        let with = if self.earlier.is_empty() {
            String::new()
        } else {
            format!("with {}\n", self.earlier.join(", "))
        };
        with + &quote::select(items, &self.from)
    }
}

/// A translated expression over one row.
struct TranslatedExpr {
    sql: String,
    ty: DataType,
    /// A condition that is true for rows where evaluation fails; `None` if it cannot fail.
    fails: Option<String>,
}

struct PipelineLowering<'a> {
    pipeline: &'a Pipeline,
    /// All selected pipelines.
    selected: &'a [Pipeline],
    dialect: &'a dyn ScriptDialect,
    out: LoweredScenario,
    gaps: GapCollector<'a>,
    nodes: BTreeMap<NodeId, ScriptRelation>,
    /// For each source, the table with its records, and the SQL that shows one in the quarantine.
    records: BTreeMap<NodeId, (String, String)>,
    /// A query for each stage that can quarantine rows.
    quarantine: Vec<String>,
}

pub(crate) fn lower(
    pipeline: &Pipeline,
    selected: &[Pipeline],
    dialect: &dyn ScriptDialect,
) -> Result<(LoweredScenario, Vec<EmitGap>), EmitGap> {
    let out = LoweredScenario {
        title: title(pipeline),
        schema: name(&format!("{INTERNAL_PREFIX}{}", pipeline.slug)),
        statements: Vec::new(),
        is_sensitive: pipeline.nodes.iter().any(|node| !node.sensitive.is_empty())
            || pipeline
                .sinks
                .iter()
                .flat_map(|sink| &sink.columns)
                .any(|column| column.mask.is_some()),
        key_variable: None,
    };
    let gaps = GapCollector::new(&pipeline.origin);
    let mut lowering = PipelineLowering {
        pipeline,
        selected,
        dialect,
        out,
        gaps,
        nodes: BTreeMap::new(),
        records: BTreeMap::new(),
        quarantine: Vec::new(),
    };

    let lowered = lowering.pipeline();
    Ok((lowering.out, lowering.gaps.finish(pipeline, lowered)?))
}

/// The table for the files or the table at a path.
fn table_at(path: &str) -> String {
    format!("{DATA_SCHEMA}.{}", name(table_name(path)))
}

fn table_name(path: &str) -> &str {
    path.trim_start_matches("./").trim_end_matches('/')
}

/// The condition that the output with this name in the catalog does not exist.
pub(crate) fn is_missing(output: &str) -> String {
    format!(
        "not exists (\n  select 1 from information_schema.tables \
         where table_schema = '{DATA_SCHEMA}' and table_name = {}\n)",
        quote::text(output)
    )
}

impl PipelineLowering<'_> {
    fn pipeline(&mut self) -> EmitResult<()> {
        let pipeline = self.pipeline;
        self.sources()?;
        for node in &pipeline.nodes {
            self.gaps.set_origin(&node.origin);
            self.step(node)?;
        }

        let mut outputs = Vec::new();
        for node in &pipeline.nodes {
            outputs.extend(self.sinks(node)?);
        }
        outputs.extend(self.quarantine_outputs()?);
        self.assertions()?;

        // The raw records may have columns outside the contract, whose sensitivity is unknown.
        self.out.statements.extend(
            self.records
                .values()
                .map(|(table, _)| ScriptStatement::Native(format!("drop table {table};"))),
        );

        self.comment("The outputs");
        for sink in &pipeline.sinks {
            if let Some(interval) = sinks::appended_interval(pipeline, sink) {
                self.record_interval(&sink.location.path, &interval);
            }
        }
        self.out
            .statements
            .extend(outputs.into_iter().map(ScriptStatement::Output));
        self.gaps.report_run_omissions(pipeline, &[]);
        Ok(())
    }

    /// Records that the output at `path` has the rows of `interval`, and fails if it already does.
    fn record_interval(&mut self, path: &str, interval: &str) {
        let table = format!("{STATE_SCHEMA}.{}", name("runi:intervals"));
        let output = catalog_name(table_name(path));
        let (output_text, interval_text) = (quote::text(&output), quote::text(interval));

        // Dropping an output starts it over.
        self.out.statements.push(ScriptStatement::Native(format!(
            "create schema if not exists {STATE_SCHEMA};\n\
             create table if not exists {table} (path text, load_name text);\n\
             delete from {table} where path = {output_text} and {};",
            is_missing(&output)
        )));
        self.require(
            format!(
                "not exists (select 1 from {table} where path = {output_text} and load_name = \
                 {interval_text})"
            ),
            &format!(
                "`{path}` already has the rows of `{interval}`; to load them again, drop the table"
            ),
        );
        self.out.statements.push(ScriptStatement::Native(format!(
            "insert into {table} values ({output_text}, {interval_text});"
        )));
    }

    fn comment(&mut self, text: impl Into<String>) {
        self.out
            .statements
            .push(ScriptStatement::Comment(text.into()));
    }

    fn require(&mut self, condition: String, message: &str) {
        self.out.statements.push(ScriptStatement::Require {
            condition,
            message: format!("{}: {message}", self.pipeline.scenario),
        });
    }

    fn qualified(&self, object: &str) -> String {
        // Temporary tables of all scenarios share one schema.
        if self.out.is_sensitive {
            name(&format!("{}/{object}", self.pipeline.slug))
        } else {
            format!("{}.{}", self.out.schema, name(object))
        }
    }

    fn view(&mut self, view: &str, query: String) -> String {
        self.out.statements.push(ScriptStatement::View {
            name: self.qualified(view),
            query,
        });
        self.qualified(view)
    }

    fn table(&mut self, table: &str, query: String) -> String {
        self.out.statements.push(ScriptStatement::Table {
            name: self.qualified(table),
            query,
        });
        self.qualified(table)
    }

    fn node(&self, id: NodeId) -> EmitResult<ScriptRelation> {
        self.nodes.get(&id).cloned().ok_or_else(|| {
            Unsupported::new(format!(
                "the order in which `{}` is read",
                self.pipeline.node_name(id)
            ))
        })
    }

    /// Rejects columns that the database cannot keep as they are.
    fn check_columns(&self, schema: &Schema) -> EmitResult<()> {
        let mut taken = BTreeSet::new();
        for column in &schema.columns {
            self.dialect.type_name(&column.ty)?;
            let key = if self.dialect.is_case_sensitive() {
                column.name.clone()
            } else {
                column.name.to_ascii_lowercase()
            };
            if key.starts_with(INTERNAL_PREFIX) || !taken.insert(key) {
                return Err(Unsupported::new(format!(
                    "the name of the column `{}` beside the others",
                    column.name
                )));
            }
        }
        Ok(())
    }

    /// Translates an expression. With `wanted`, its values are cast to this type.
    fn value(
        &mut self,
        sql: &str,
        schema: &Schema,
        bindings: &SqlBindings,
        wanted: Option<&DataType>,
    ) -> EmitResult<TranslatedExpr> {
        let scalar = resolve_expr(sql, schema, bindings)?;
        let columns = schema.names().map(name).collect::<Vec<_>>();
        let seen = TranslationState::default();
        let scope = TranslationScope::new(self.dialect, &columns, &seen);
        let ty = wanted.unwrap_or(&scalar.ty).clone();

        let sql = crate::translate::cast(self.dialect, scope.value(&scalar)?, &scalar.ty, &ty)?;
        let is_narrowed =
            scalar.ty != ty && !runi_io::types::widens(&scalar.ty, &ty) && !ty.is_textual();
        if !scalar.can_fail && !is_narrowed {
            return Ok(TranslatedExpr {
                sql,
                ty,
                fails: None,
            });
        }

        let read = seen
            .columns
            .take()
            .into_iter()
            .filter_map(|index| schema.columns.get(index));
        let read = read
            .map(|column| Ok((name(&column.name), self.dialect.type_name(&column.ty)?)))
            .collect::<EmitResult<Vec<_>>>()?;
        let (definition, fails) = self.dialect.failure_condition(
            &sql,
            &read,
            &format!("{}.fails{}", self.out.schema, self.out.statements.len()),
        );
        self.out
            .statements
            .extend(definition.map(ScriptStatement::Native));

        Ok(TranslatedExpr {
            sql,
            ty,
            fails: Some(fails),
        })
    }

    /// The JSON text of a row for the quarantine.
    fn record(&self, columns: &[(&str, String)], sensitive: &[String]) -> String {
        let shown = |(column, sql): &(&'_ str, String)| {
            let is_hidden =
                !self.pipeline.raw_quarantine && sensitive.iter().any(|hidden| hidden == column);
            if is_hidden {
                "'***'".to_owned()
            } else {
                sql.clone()
            }
        };
        let fields: Vec<(&str, String)> = columns
            .iter()
            .map(|column| (column.0, shown(column)))
            .collect();
        format!(
            "runi_sql.json_record({})",
            self.dialect.make_struct(&fields)
        )
    }

    fn quarantine_record(&self, schema: &Schema, sensitive: &[String]) -> String {
        let values = schema.columns.iter().map(|column| {
            (
                column.name.as_str(),
                cells::quarantine_value(&name(&column.name), &column.ty, false),
            )
        });
        self.record(&values.collect::<Vec<_>>(), sensitive)
    }

    /// Materializes `query`, which has the columns of `rows` and one for each rule, and enforces
    /// the rules. Passing rows become the view `rows.name`, which is not quoted yet. `record`
    /// formats the rejected rows for the quarantine, unless they are source records.
    fn enforce_rules(
        &mut self,
        stage: &str,
        query: String,
        rules: &[LoweredRule],
        rows: ScriptRelation,
        record: &str,
        more: &[&str],
    ) -> ScriptRelation {
        let checked = self.table(&format!("{}:checked", rows.name), query);
        for rule in rules.iter().filter(|rule| rule.on_fail == OnFail::Fail) {
            let message = format!("a row of `{stage}` breaks the rule `{}`", rule.name);
            self.require(
                format!("not exists (select 1 from {checked} where {})", rule.column),
                &message,
            );
        }

        let broken = any_broken(
            rules
                .iter()
                .filter(|rule| rule.on_fail == OnFail::Quarantine),
        );
        if let Some(broken) = &broken {
            let reasons = rules.iter().filter(|rule| rule.on_fail != OnFail::Warn);
            let reasons: Vec<String> = reasons
                .map(|rule| {
                    format!(
                        "(case when {} then {} end)",
                        rule.column,
                        quote::text(&rule.name)
                    )
                })
                .collect();
            // A PostgreSQL function has at most 100 arguments.
            let joined = |reasons: &[String]| {
                format!(
                    "nullif(concat_ws(chr(31),\n{}), '')",
                    indented(&reasons.join(",\n"))
                )
            };
            let reasons = format!(
                "string_to_array(concat_ws(chr(31), {}), chr(31))",
                reasons
                    .chunks(90)
                    .map(joined)
                    .collect::<Vec<_>>()
                    .join(", ")
            );

            let (source, row, record, join) = match rows
                .source
                .and_then(|id| Some((id, self.records.get(&id)?)))
            {
                Some((id, (table, shown))) => {
                    let (row, record) = (name(ROW), name("runi:record"));
                    let join = format!(
                        "\njoin (select {row}, {shown} as {record}\n  from {table}) as records using ({row})"
                    );
                    (quote::text(self.pipeline.node_name(id)), row, record, join)
                }
                None => (
                    "cast(null as text)".to_owned(),
                    "cast(null as bigint)".to_owned(),
                    record.to_owned(),
                    String::new(),
                ),
            };

            let items = [
                (quote::text(stage), "stage"),
                (reasons, "rules"),
                (source, "source"),
                (row, "row"),
                (record, "record"),
            ];
            let items = items.map(|(sql, column)| item(&sql, column));
            self.quarantine.push(format!(
                "{}{join}\nwhere {broken}",
                quote::select(&items, &checked)
            ));
        }

        let columns = [rows.columns(), more.iter().copied().map(name).collect()]
            .concat()
            .join(", ");
        let filter = broken
            .map(|broken| format!("\nwhere not {broken}"))
            .unwrap_or_default();
        ScriptRelation {
            name: self.view(
                &rows.name,
                format!("select {columns}\nfrom {checked}{filter}"),
            ),
            ..rows
        }
    }
}

/// Whether values of the type have digits that the databases would lose.
fn has_nanoseconds(ty: &DataType) -> bool {
    match ty {
        DataType::Timestamp { unit, .. } => second_digits(*unit) > 6,
        DataType::List(item) => has_nanoseconds(item),
        DataType::Struct(fields) => fields.iter().any(|(_, ty)| has_nanoseconds(ty)),
        _ => false,
    }
}

fn title(pipeline: &Pipeline) -> String {
    let during = pipeline
        .during
        .as_ref()
        .map(|interval| format!(", for {interval}"))
        .unwrap_or_default();
    format!(
        "Scenario: {}{during} ({}:{})",
        pipeline.scenario, pipeline.origin.path, pipeline.origin.line
    )
}
