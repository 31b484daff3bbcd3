//! Exposes plugin functions and steps as DataFusion UDFs. A step receives its rows as one list, and
//! returns another.
//!
//! The SQL analyses treat these functions conservatively: each result depends on all arguments, and
//! each call can fail.

use super::calls::PluginCalls;
use arrow::array::{
    Array, ArrayRef, AsArray, ListArray, RecordBatch, StructArray, UInt32Array, new_empty_array,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::take_record_batch;
use arrow::datatypes::{DataType as ArrowType, Field, Fields};
use arrow::row::{RowConverter, SortField};
use datafusion::common::{DataFusionError, Result, internal_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, DocSection, Documentation, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility,
};
use runi_formats::plugin::rows::{cast, conform, decode, encode, fits, wrong};
use runi_io::display::value_to_string;
use runi_io::types::{from_arrow, to_arrow, type_name};
use runi_model::ir::{PluginFunction, PluginReturn, TypedNames};
use runi_model::types::DataType;
use runi_plugin::{PluginError, PluginFailure, PluginRequest};
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
#[error("a plugin is only called by a run")]
struct NotRunning;

#[derive(Debug, PartialEq, Eq, Hash)]
struct PluginUdf {
    name: String,
    declared: PluginFunction,
    signature: Signature,
    documentation: Documentation,
}

/// The name of the UDF. Steps get a `_` prefix, which no other function has, because only desugared
/// SQL calls them.
pub(crate) fn sql_name(function: &PluginFunction) -> String {
    match function.gives {
        PluginReturn::Value(_) => function.name.clone(),
        PluginReturn::Rows { .. } => format!("_{}", function.name),
    }
}

pub(crate) fn udf(declared: &PluginFunction) -> Arc<ScalarUDF> {
    let documentation = Documentation::builder(DocSection::default(), "", declared.usage()).build();
    // A check folds calls to immutable functions, and must never run a plugin.
    let signature = Signature::user_defined(Volatility::Stable);
    Arc::new(ScalarUDF::new_from_impl(PluginUdf {
        name: sql_name(declared),
        declared: declared.clone(),
        signature,
        documentation,
    }))
}

pub(crate) fn is_plugin_function(function: &ScalarUDF) -> bool {
    function.inner().downcast_ref::<PluginUdf>().is_some()
}

/// Whether an argument becomes a parameter without a cast.
fn accepts(declared: &DataType, given: &ArrowType) -> bool {
    from_arrow(given).is_some_and(|given| fits(&given, declared))
}

fn fields(columns: &TypedNames) -> Fields {
    columns
        .iter()
        .map(|(name, ty)| Field::new(name, to_arrow(ty), true))
        .collect()
}

impl PluginUdf {
    fn check_types<'t>(
        &self,
        declared: &TypedNames,
        given: impl ExactSizeIterator<Item = &'t ArrowType>,
    ) -> Result<()> {
        let usage = self.declared.usage();
        if given.len() != declared.len() {
            return plan_err!("the arguments do not match `{usage}`");
        }
        match declared
            .iter()
            .zip(given)
            .find(|((_, ty), given)| !accepts(ty, given))
        {
            Some(((name, ty), given)) => plan_err!(
                "`{}` needs `{name}` as {ty}, not as {}",
                self.declared.name,
                type_name(given)
            ),
            None => Ok(()),
        }
    }

    /// Calls the plugin. `finish` validates the result.
    fn call<T>(
        &self,
        calls: &PluginCalls,
        input: &RecordBatch,
        options: &[(String, String)],
        finish: impl FnOnce(RecordBatch) -> Result<T, PluginFailure>,
    ) -> Result<T> {
        let PluginFunction { plugin, name, .. } = &self.declared;
        let input = encode(input)?;
        let result = calls.guard(|| {
            let output = calls.host(plugin).call(PluginRequest {
                name,
                options,
                input: &input,
                is_connector: false,
            })?;
            decode(&output, plugin.limits.memory)
                .and_then(finish)
                .map_err(|problem| PluginError::new(plugin, name, problem))
        });
        result.map_err(|error| DataFusionError::External(Box::new(error)))
    }

    fn values(
        &self,
        calls: &PluginCalls,
        arguments: Vec<ArrayRef>,
        ty: &DataType,
    ) -> Result<ArrayRef> {
        let input = RecordBatch::from(StructArray::try_new(
            fields(&self.declared.takes),
            arguments,
            None,
        )?);
        if input.num_rows() == 0 {
            return Ok(new_empty_array(&to_arrow(ty)));
        }
        self.call(calls, &input, &[], |output| match output.columns() {
            [values] if values.len() == input.num_rows() => conform(values, ty, "its values"),
            [_] => Err(wrong("another number of values than it got rows")),
            _ => Err(wrong("another number of columns than one")),
        })
    }

    fn rows(
        &self,
        calls: &PluginCalls,
        arguments: &[ArrayRef],
        needs: &TypedNames,
        columns: &TypedNames,
    ) -> Result<ArrayRef> {
        let list = arguments
            .first()
            .and_then(|list| list.as_list_opt::<i32>())
            .filter(|list| list.len() == 1);
        let Some(list) = list else {
            return internal_err!("a step gets one list");
        };

        // The list of an empty view is null.
        let rows = if list.is_null(0) {
            new_empty_array(&list.value_type())
        } else {
            list.value(0)
        };
        let given = rows
            .as_struct_opt()
            .map_or(&[][..], StructArray::columns)
            .iter()
            .zip(needs);
        let given = given
            .map(|(values, (_, ty))| cast(values, &to_arrow(ty)))
            .collect::<Result<_, _>>()?;
        let input = sorted(&StructArray::try_new(fields(needs), given, None)?.into())?;

        let parameters = self
            .declared
            .takes
            .iter()
            .zip(arguments.iter().skip(1))
            .filter(|(_, value)| value.is_valid(0));
        let options = parameters
            .map(|((name, _), value)| Ok((name.clone(), value_to_string(value, 0)?)))
            .collect::<Result<Vec<_>>>()?;

        let output = self.call(calls, &input, &options, |output| {
            let column = |(name, ty): &(String, DataType)| match output.column_by_name(name) {
                Some(values) => conform(values, ty, &format!("`{name}`")),
                // Without rows, a plugin may not know its columns.
                None if output.num_rows() == 0 => Ok(new_empty_array(&to_arrow(ty))),
                None => Err(wrong(format!("rows without the column `{name}`"))),
            };
            columns.iter().map(column).collect::<Result<Vec<_>, _>>()
        })?;

        let output = StructArray::try_new(fields(columns), output, None)?;
        let item = Arc::new(Field::new_list_field(output.data_type().clone(), true));
        Ok(Arc::new(ListArray::try_new(
            item,
            OffsetBuffer::from_lengths([output.len()]),
            Arc::new(output),
            None,
        )?))
    }
}

/// Sorts a step's input, so that its result depends neither on the number of workers nor on columns
/// that it does not receive.
fn sorted(rows: &RecordBatch) -> Result<RecordBatch> {
    let keys = rows
        .columns()
        .iter()
        .map(|column| SortField::new(column.data_type().clone()))
        .collect();
    let keys = RowConverter::new(keys)?.convert_columns(rows.columns())?;
    let mut order: Vec<u32> = (0..).take(rows.num_rows()).collect();
    order.sort_unstable_by_key(|row| keys.row(*row as usize));
    Ok(take_record_batch(rows, &UInt32Array::from(order))?)
}

impl ScalarUDFImpl for PluginUdf {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn documentation(&self) -> Option<&Documentation> {
        Some(&self.documentation)
    }

    /// Leaves mismatches to [`ScalarUDFImpl::return_type`], because DataFusion would replace an
    /// error message from here.
    fn coerce_types(&self, given: &[ArrowType]) -> Result<Vec<ArrowType>> {
        let rows = usize::from(matches!(self.declared.gives, PluginReturn::Rows { .. }));
        let coerced = |(at, given): (usize, &ArrowType)| match at
            .checked_sub(rows)
            .and_then(|at| self.declared.takes.get(at))
        {
            Some((_, ty)) if accepts(ty, given) => to_arrow(ty),
            _ => given.clone(),
        };
        Ok(given.iter().enumerate().map(coerced).collect())
    }

    fn return_type(&self, given: &[ArrowType]) -> Result<ArrowType> {
        match (&self.declared.gives, given) {
            (PluginReturn::Value(ty), given) => self
                .check_types(&self.declared.takes, given.iter())
                .map(|()| to_arrow(ty)),
            (PluginReturn::Rows { needs, columns }, [ArrowType::List(row), parameters @ ..]) => {
                let ArrowType::Struct(row) = row.data_type() else {
                    return plan_err!("a step needs rows");
                };
                self.check_types(needs, row.iter().map(|field| field.data_type()))?;
                self.check_types(&self.declared.takes, parameters.iter())?;
                Ok(to_arrow(&DataType::List(Box::new(DataType::Struct(
                    columns.clone(),
                )))))
            }
            (PluginReturn::Rows { .. }, _) => plan_err!("a step needs rows"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let calls = PluginCalls::in_config(&args.config_options)
            .ok_or_else(|| DataFusionError::External(Box::new(NotRunning)))?;
        let arguments = args
            .args
            .iter()
            .map(|argument| argument.to_array(args.number_rows))
            .collect::<Result<Vec<_>>>()?;
        Ok(ColumnarValue::Array(match &self.declared.gives {
            PluginReturn::Value(ty) => self.values(calls, arguments, ty)?,
            PluginReturn::Rows { needs, columns } => {
                self.rows(calls, &arguments, needs, columns)?
            }
        }))
    }
}
