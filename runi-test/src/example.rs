//! `Examples:`: runs a step or a scenario on rows from the feature file.

use crate::capture::{CapturedRun, TestInputs, cell_strings};
use crate::case::{TestCase, TestExpectation};
use crate::diff::{ComparedColumns, TableDiff, compare, compare_in_mode};
use crate::error::TestError;
use crate::fill::{ExampleSource, fill};
use crate::report::TestOutcome;
use crate::table::TestTable;
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::datatypes::{
    DataType as ArrowType, Field as ArrowField, Schema as ArrowSchema, SchemaRef,
};
use runi_formats::plain;
use runi_lang::ast::{
    self, ArgValue, ExamplesBlock, FeatureFile, ModuleTag, ParamType, ScenarioDef, SinkRoute,
    SinkTag, Spanned, StepBody, StepDef, StepUse, TagArg, TagArgs,
};
use runi_lang::check::{
    ContractEntry, DatasetEntry, DatasetKey, StepEntry, StepKey, WorkspaceLookup, build_pipelines,
    check_feature,
};
use runi_lang::workspace::{Environment, Herd};
use runi_model::contract::{Contract, Field, Sensitivity};
use runi_model::diagnostic::TextRange;
use runi_model::ir::{ContractBinding, DataLocation, GoldenMode, Pipeline};
use runi_model::sql::SqlEngine;
use runi_model::text::quoted;
use runi_model::types::DataType;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of the contract for the rows of a step's example.
const ROWS_CONTRACT: &str = "ExampleRows";

pub(crate) fn scenario_case(
    pipeline: &Pipeline,
    example: &ExamplesBlock,
) -> Result<TestCase, TestError> {
    let (mut names, mut sources) = (Vec::new(), Vec::new());
    for (node, source) in pipeline.sources() {
        names.push(node.name.as_str());
        sources.push(ExampleSource {
            contract: source.contract.as_ref().map(|binding| &binding.contract),
            // A table without a name is for the first source.
            table: input_table(example, &node.name, node.id.index() == 0)
                .map(to_table)
                .unwrap_or_default(),
        });
    }
    case_with_rows(pipeline, example, &names, &mut sources)
}

pub(crate) fn step_case(
    path: &str,
    step: &StepDef,
    example: &ExamplesBlock,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> Result<TestCase, TestError> {
    let (args, inputs) = step_inputs(step, example, lookup)?;
    let feature = feature_with_step(step, example, args, &inputs);
    let lookup = LookupWithInputs {
        lookup,
        inputs: &inputs,
    };

    let pipelines = build_pipelines(path, &feature, &lookup, engine, &|_| 1);
    let Some(pipeline) = pipelines.first() else {
        let checked = check_feature(path, &feature, &lookup, engine);
        let errors = checked
            .diagnostics
            .iter()
            .filter(|diagnostic| diagnostic.is_error());
        let errors: Vec<String> = errors
            .map(|error| format!("{}: {}", error.code, error.message))
            .collect();
        return Err(TestError::InvalidStep {
            errors: errors.join("; "),
        });
    };

    let names: Vec<&str> = inputs.iter().map(|input| input.name.as_str()).collect();
    let mut sources: Vec<ExampleSource<'_>> = inputs
        .iter()
        .map(|input| ExampleSource {
            contract: Some(&input.entry.binding.contract),
            table: input.table.clone(),
        })
        .collect();
    case_with_rows(pipeline, example, &names, &mut sources)
}

/// Fills the columns that the example omits, and writes the rows to files.
fn case_with_rows(
    pipeline: &Pipeline,
    example: &ExamplesBlock,
    names: &[&str],
    sources: &mut [ExampleSource<'_>],
) -> Result<TestCase, TestError> {
    fill(sources)?;
    let mut inputs = TestInputs::temporary()?;
    for (name, source) in names.iter().zip(sources) {
        let file = format!("{name}.csv");
        std::fs::write(inputs.root.join(&file), source.table.to_input())?;
        inputs.locations.insert(
            (*name).to_owned(),
            DataLocation::new(file, TestTable::input_format()),
        );
    }
    Ok(TestCase {
        pipeline: pipeline.clone(),
        inputs,
        expected: TestExpectation::Tables(example.clone()),
    })
}

/// The input with this name. With `accept_unnamed`, it may also be a table without a name.
fn input_table<'e>(
    example: &'e ExamplesBlock,
    name: &str,
    accept_unnamed: bool,
) -> Option<&'e ast::ExampleTable> {
    let named = example
        .input
        .iter()
        .find(|table| table.name.as_ref().is_some_and(|found| found.value == name));
    named.or_else(|| {
        example
            .input
            .iter()
            .find(|table| accept_unnamed && table.name.is_none())
    })
}

/// An input of a step, which becomes a source of the scenario that tests the step.
struct StepInput {
    name: String,
    entry: ContractEntry,
    table: TestTable,
}

impl StepInput {
    fn new(name: &str, contract: Contract, path: Arc<str>, table: TestTable) -> Self {
        let binding = Arc::new(ContractBinding {
            hash: contract.hash(),
            contract,
        });
        Self {
            name: name.to_owned(),
            entry: ContractEntry { binding, path },
            table,
        }
    }
}

/// The name and contract name of each table parameter of a step.
pub(crate) fn table_parameters(
    step: &StepDef,
) -> impl Iterator<Item = (&Spanned<String>, &String)> {
    step.params.iter().filter_map(|param| {
        if let ParamType::Table(name) = &param.ty.value {
            Some((&param.name, name))
        } else {
            None
        }
    })
}

/// The argument `name=value`.
fn argument(name: &str, value: &str, range: TextRange) -> TagArg {
    TagArg {
        name: Some(Spanned::new(name.to_owned(), range)),
        value: Spanned::new(ArgValue::Word(value.to_owned()), range),
    }
}

/// The arguments of a step's example, and its inputs: one for each table parameter, or else the
/// rows on which the step works.
fn step_inputs(
    step: &StepDef,
    example: &ExamplesBlock,
    lookup: &dyn WorkspaceLookup,
) -> Result<(TagArgs, Vec<StepInput>), TestError> {
    let params: Vec<_> = table_parameters(step).collect();
    if params.is_empty() {
        let rows = example.input.first().map(to_table).unwrap_or_default();
        let (args, columns) = column_arguments(step, example, &rows)?;
        let contract = rows_contract(step, &rows, &columns);
        return Ok((
            args,
            vec![StepInput::new("given", contract, Arc::from(""), rows)],
        ));
    }

    let (mut args, mut inputs) = (example.args.clone(), Vec::new());
    for (param, contract) in &params {
        let known = lookup
            .contract(contract)
            .ok_or_else(|| TestError::UnknownContract {
                contract: contract.to_string(),
            })?;
        let table = input_table(example, &param.value, params.len() == 1).ok_or_else(|| {
            TestError::MissingTable {
                parameter: param.value.clone(),
            }
        })?;

        // Example rows are fictional, so they are not sensitive.
        let mut contract = Contract {
            classification: None,
            ..known.binding.contract.clone()
        };
        for field in &mut contract.fields {
            field.sensitivity = Sensitivity::default();
            for nested in &mut field.rules.nested {
                nested.sensitivity = Sensitivity::default();
            }
        }

        args.items.retain(|arg| {
            arg.name
                .as_ref()
                .is_none_or(|name| name.value != param.value)
        });
        args.items
            .push(argument(&param.value, &param.value, param.range));
        inputs.push(StepInput::new(
            &param.value,
            contract,
            known.path,
            to_table(table),
        ));
    }

    let mut names = example.input.iter().filter_map(|table| table.name.as_ref());
    if let Some(unknown) = names.find(|name| inputs.iter().all(|input| input.name != name.value)) {
        let known = quoted(params.iter().map(|(param, _)| &param.value));
        return Err(TestError::UnknownTableParameter {
            name: unknown.value.clone(),
            known,
        });
    }
    Ok((args, inputs))
}

/// Compares each expected table with its sink. A table needs no name if there is only one sink.
pub(crate) fn judge(
    example: &ExamplesBlock,
    captured: &CapturedRun,
) -> Result<TestOutcome, TestError> {
    let sinks: Vec<&str> = captured
        .sinks
        .keys()
        .filter(|name| !captured.quarantines.contains(*name))
        .map(String::as_str)
        .collect();

    let mut differences: Vec<(String, TableDiff)> = Vec::new();
    let mut lacks_rows = false;
    for expected in &example.output {
        let name = match (&expected.name, sinks.as_slice()) {
            (Some(name), _) => name.value.as_str(),
            (None, [only]) => only,
            (None, _) => {
                return Err(TestError::AmbiguousSink);
            }
        };
        let (schema, batches) =
            captured
                .sinks
                .get(name)
                .ok_or_else(|| TestError::UnknownExampleSink {
                    name: name.to_owned(),
                    sinks: sinks.join(", "),
                })?;

        let expected = to_table(expected);
        let diff = if captured.quarantines.contains(name) {
            let (schema, batches) = quarantine_table(batches, &expected)?;
            compare(&expected, &schema, &batches)?
        } else {
            let mode = GoldenMode {
                key: captured.keys.get(name).cloned().unwrap_or_default(),
                ..GoldenMode::default()
            };
            let diff = compare_in_mode(
                &expected,
                schema,
                batches,
                ComparedColumns::ExpectedColumns,
                &mode,
            )?;
            lacks_rows |= diff.lacks_rows();
            diff
        };
        if !diff.is_empty() {
            differences.push((name.to_owned(), diff));
        }
    }

    if differences.is_empty() {
        return Ok(TestOutcome::Passed);
    }
    let quarantined = if lacks_rows {
        captured.quarantined()
    } else {
        Vec::new()
    };
    Ok(TestOutcome::Failed {
        differences,
        quarantined,
    })
}

/// Columns that an example can expect of a quarantined row in addition to its own, with the
/// quarantine's column for each.
const REASONS: &[(&str, &str)] = &[
    ("stage", "stage"),
    ("rules", "rules"),
    ("rule", "rules"),
    ("titles", "titles"),
    ("title", "titles"),
    ("errors", "errors"),
    ("source", "source"),
    ("row", "row"),
];

/// Converts the quarantine to a table: the original columns of its rows, and those of [`REASONS`],
/// with lists joined by `; `. If a row has a column with such a name, it takes precedence.
fn quarantine_table(
    batches: &[RecordBatch],
    expected: &TestTable,
) -> Result<(SchemaRef, Vec<RecordBatch>), TestError> {
    let mut rows: Vec<Vec<(String, Option<String>)>> = Vec::new();
    for batch in batches {
        for row in 0..batch.num_rows() {
            let record = cell_strings(batch, "record", row).concat();
            let mut cells =
                match plain::json_records(&record).map(|records| records.into_iter().next()) {
                    Ok(Some(cells)) => cells,
                    _ => Vec::new(),
                };
            for (name, column) in REASONS
                .iter()
                .filter(|(name, _)| expected.columns.iter().any(|column| column == name))
            {
                if cells.iter().all(|(known, _)| known != name) {
                    let texts = cell_strings(batch, column, row);
                    cells.push((
                        (*name).to_owned(),
                        (!texts.is_empty()).then(|| texts.join("; ")),
                    ));
                }
            }
            rows.push(cells);
        }
    }

    // Without rows the columns are unknown, so none is reported as missing.
    let known =
        |name: &&String| rows.is_empty() || rows.iter().flatten().any(|(known, _)| known == *name);
    let names: Vec<&String> = expected.columns.iter().filter(known).collect();
    let schema = Arc::new(ArrowSchema::new(
        names
            .iter()
            .map(|name| ArrowField::new(*name, ArrowType::Utf8, true))
            .collect::<Vec<_>>(),
    ));

    let arrays = names.iter().map(|name| {
        let cell = |row: &Vec<(String, Option<String>)>| {
            row.iter()
                .find(|(known, _)| known == *name)
                .and_then(|(_, cell)| cell.clone())
        };
        Arc::new(rows.iter().map(cell).collect::<StringArray>()) as ArrayRef
    });

    let options = arrow::array::RecordBatchOptions::new().with_row_count(Some(rows.len()));
    let batch = RecordBatch::try_new_with_options(Arc::clone(&schema), arrays.collect(), &options)?;
    Ok((schema, vec![batch]))
}

fn to_table(table: &ast::ExampleTable) -> TestTable {
    let rows = table
        .rows
        .iter()
        .map(|row| row.cells.iter().map(|cell| cell.value.clone()).collect())
        .collect();
    TestTable::new(table.header.iter().map(|name| &name.value), rows)
}

/// The step's arguments, and the column that is passed for each column parameter: the one in
/// `with`, or else the one with the parameter's name, or else the only column.
fn column_arguments(
    step: &StepDef,
    example: &ExamplesBlock,
    rows: &TestTable,
) -> Result<(TagArgs, BTreeMap<String, DataType>), TestError> {
    let mut args = example.args.clone();
    let mut columns = BTreeMap::new();
    for param in &step.params {
        let ParamType::Column(ty) = &param.ty.value else {
            continue;
        };

        let name = &param.name.value;
        let column = match args.named(name) {
            Some(value) => value.value.as_str().to_owned(),
            None if rows.columns.contains(name) => name.clone(),
            None => match rows.columns.as_slice() {
                [only] => only.clone(),
                _ => {
                    return Err(TestError::MissingColumnParameter {
                        name: name.clone(),
                        title: example.title.value.clone(),
                    });
                }
            },
        };

        if args.named(name).is_none() {
            args.items.push(argument(name, &column, param.name.range));
        }
        columns.insert(column, ty.clone());
    }

    Ok((args, columns))
}

/// A contract for the rows: their columns, and those that the step needs.
fn rows_contract(
    step: &StepDef,
    rows: &TestTable,
    columns: &BTreeMap<String, DataType>,
) -> Contract {
    let needed = |name: &str| {
        step.needs
            .iter()
            .find(|(need, _)| need.value == name)
            .map(|(_, ty)| ty.value.clone())
    };

    let mut names = rows.columns.clone();
    for name in step
        .needs
        .iter()
        .map(|(name, _)| &name.value)
        .chain(columns.keys())
    {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }

    let field = |name: String| {
        let ty = columns
            .get(&name)
            .cloned()
            .or_else(|| needed(&name))
            .unwrap_or(DataType::String);
        Field::new(name, ty)
    };
    Contract {
        fields: names.into_iter().map(field).collect(),
        ..Contract::new(ROWS_CONTRACT)
    }
}

/// A feature with one scenario that reads the inputs, applies the step, and writes the result.
fn feature_with_step(
    step: &StepDef,
    example: &ExamplesBlock,
    args: TagArgs,
    inputs: &[StepInput],
) -> FeatureFile {
    let range = example.range;
    let word = |name: &str, value: &str| argument(name, value, range);
    let source = |input: &StepInput| ast::SourceTag {
        name: Some(Spanned::new(input.name.clone(), range)),
        dataset: None,
        args: TagArgs {
            items: vec![
                word("type", "csv"),
                word("path", "example.csv"),
                word("contract", &input.entry.binding.contract.name),
            ],
        },
        releases: Vec::new(),
        damaged: false,
        range,
    };

    let scenario = ScenarioDef {
        module: ModuleTag {
            layer: None,
            domain: step.module.domain.clone(),
        },
        sources: inputs.iter().map(source).collect(),
        steps: vec![StepUse {
            name: Spanned::new(step.name.value.clone(), range),
            version: step.version.clone(),
            domain: step.module.domain.clone(),
            from: None,
            alias: None,
            args,
            body: StepBody::default(),
            on_fail: None,
            releases: Vec::new(),
            min_group: None,
            resources: None,
            materialize: None,
            contract: None,
            range,
        }],
        sinks: vec![SinkTag {
            args: TagArgs {
                items: vec![
                    word("type", "arrow"),
                    word("path", "rows.arrow"),
                    word("name", "rows"),
                ],
            },
            route: SinkRoute::All,
            after: 1,
            source: 0,
            damaged: false,
            range,
        }],
        ..ScenarioDef::default()
    };

    FeatureFile {
        scenarios: vec![scenario],
        steps: vec![step.clone()],
        ..FeatureFile::default()
    }
}

/// A lookup that also has the contracts of the inputs.
struct LookupWithInputs<'a> {
    lookup: &'a dyn WorkspaceLookup,
    inputs: &'a [StepInput],
}

impl WorkspaceLookup for LookupWithInputs<'_> {
    fn contract(&self, name: &str) -> Option<ContractEntry> {
        let input = self
            .inputs
            .iter()
            .map(|input| &input.entry)
            .find(|entry| entry.binding.contract.name == name);
        input.cloned().or_else(|| self.lookup.contract(name))
    }

    fn contract_names(&self) -> Vec<String> {
        self.lookup.contract_names()
    }

    fn steps(&self, name: &str) -> Vec<Arc<StepEntry>> {
        self.lookup.steps(name)
    }

    fn step_names(&self) -> Vec<String> {
        self.lookup.step_names()
    }

    fn step_body(&self, key: &StepKey) -> Option<Arc<StepDef>> {
        self.lookup.step_body(key)
    }

    fn datasets(&self, key: &DatasetKey) -> Vec<Arc<DatasetEntry>> {
        self.lookup.datasets(key)
    }

    fn dataset_names(&self) -> Vec<String> {
        self.lookup.dataset_names()
    }

    fn environment(&self) -> &Environment {
        self.lookup.environment()
    }

    fn herd(&self, name: &str) -> Option<Arc<Herd>> {
        self.lookup.herd(name)
    }

    fn herd_names(&self) -> Vec<String> {
        self.lookup.herd_names()
    }
}
