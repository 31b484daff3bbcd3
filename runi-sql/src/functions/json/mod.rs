//! Functions for the type `json`, with the names and the meaning that they have in DuckDB.
//! `docs/reference/json.md` describes them.

mod operators;
mod path;

pub(super) use operators::JsonOperators;
pub(crate) use operators::{parse_operand, reject_unnest, replace_cast};

use super::shared::{all_scalar, columnar};
use crate::messages::rejected;
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int64Array, ListArray, StringViewArray, new_empty_array,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type};
use datafusion::common::{DataFusionError, Result, internal_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, DocSection, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use path::JsonPath;
use runi_io::json::{self, JsonText, is_json};
use runi_io::types::type_name;
use std::borrow::Cow;
use std::sync::Arc;

/// Why a function fails for a row. The message has no values.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JsonError {
    #[error("a string is not valid JSON, or nests deeper than 128 levels")]
    Text,
    #[error("invalid JSON path: {0}")]
    Path(path::JsonPathError),
}

impl From<JsonError> for DataFusionError {
    fn from(error: JsonError) -> Self {
        Self::External(Box::new(error))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum JsonOperation {
    Extract,
    ExtractString,
    Exists,
    Type,
    ArrayLength,
    ArrayElements,
    Keys,
    /// The values of an object, or the items of an array.
    Values,
    Valid,
    Parse,
    ToJson,
    /// `try_cast(text as json)`.
    TryParse,
    /// `cast(value as string)`.
    Text,
}

impl JsonOperation {
    /// The operations that SQL can call by name.
    const NAMED: [Self; 11] = [
        Self::Extract,
        Self::ExtractString,
        Self::Exists,
        Self::Type,
        Self::ArrayLength,
        Self::ArrayElements,
        Self::Keys,
        Self::Values,
        Self::Valid,
        Self::Parse,
        Self::ToJson,
    ];

    pub(crate) fn all() -> impl Iterator<Item = Arc<ScalarUDF>> {
        Self::NAMED
            .into_iter()
            .map(|function| Arc::new(function.udf()))
    }

    pub(crate) fn of(function: &ScalarUDF) -> Option<Self> {
        Self::NAMED
            .into_iter()
            .chain([Self::TryParse, Self::Text])
            .find(|own| own.name() == function.name())
    }

    /// The name and the parameters.
    fn usage(self) -> (&'static str, &'static str) {
        match self {
            Self::Extract => ("json_extract", "json, path"),
            Self::ExtractString => ("json_extract_string", "json, path"),
            Self::Exists => ("json_exists", "json, path"),
            Self::Type => ("json_type", "json[, path]"),
            Self::ArrayLength => ("json_array_length", "json[, path]"),
            Self::ArrayElements => ("json_array_elements", "json[, path]"),
            Self::Keys => ("json_keys", "json[, path]"),
            Self::Values => ("json_values", "json[, path]"),
            Self::Valid => ("json_valid", "string"),
            Self::Parse => ("json", "string"),
            Self::ToJson => ("to_json", "value"),
            Self::TryParse => ("try_json", "string"),
            Self::Text => ("json_text", "json"),
        }
    }

    fn name(self) -> &'static str {
        self.usage().0
    }

    fn udf(self) -> ScalarUDF {
        let (name, parameters) = self.usage();
        let documentation =
            Documentation::builder(DocSection::default(), "", format!("{name}({parameters})"))
                .build();
        // Without a coercion, a literal path stays a literal that can be checked.
        ScalarUDF::new_from_impl(JsonFunction {
            function: self,
            signature: Signature::variadic_any(Volatility::Immutable),
            documentation,
        })
    }

    fn call(self, args: Vec<Expr>) -> Expr {
        self.udf().call(args)
    }

    /// Whether the result is null if and only if the argument is.
    pub(crate) fn is_total(self, arguments: usize) -> bool {
        arguments == 1 && self != Self::TryParse
    }

    /// Whether some values make a call fail. The check has already tried a literal path.
    pub(crate) fn can_fail(
        self,
        args: &[Expr],
        type_of: impl Fn(&Expr) -> Option<DataType>,
    ) -> bool {
        match (self, args) {
            (Self::Parse, [Expr::Literal(text, _)]) => text
                .try_as_str()
                .flatten()
                .and_then(JsonText::parse)
                .is_none(),
            (Self::Parse, _) => true,
            // The result may be too deep, or have a date that cannot be written.
            (Self::ToJson, [value]) => {
                type_of(value).is_none_or(|ty| ty.is_temporal() || ty.is_nested() && !is_json(&ty))
            }
            (_, [_, path]) => {
                !matches!(path, Expr::Literal(..)) && type_of(path).is_none_or(|ty| ty.is_string())
            }
            _ => false,
        }
    }

    fn accepts(self, types: &[&DataType]) -> bool {
        // See `parse_operand` for strings.
        let is_value =
            |ty: &DataType| is_json(ty) || ty.is_null() || ty.is_string() && self != Self::Text;
        match (self, types) {
            (Self::Valid | Self::Parse | Self::TryParse, [text]) => is_value(text),
            (Self::ToJson, [value]) => json::encode(&new_empty_array(value)).is_ok(),
            (
                Self::Valid | Self::Parse | Self::TryParse | Self::ToJson | Self::Text,
                [_, _, ..],
            ) => false,
            (Self::Extract | Self::ExtractString | Self::Exists, [_]) => false,
            (_, [value]) => is_value(value),
            (_, [value, path]) => {
                is_value(value) && (path.is_string() || path.is_integer() || path.is_null())
            }
            _ => false,
        }
    }

    fn result(self) -> DataType {
        match self {
            Self::Extract | Self::Parse | Self::TryParse | Self::ToJson => json::layout(),
            Self::ExtractString | Self::Type | Self::Text => DataType::Utf8View,
            Self::Exists | Self::Valid => DataType::Boolean,
            Self::ArrayLength => DataType::Int64,
            Self::ArrayElements | Self::Values => DataType::new_list(json::layout(), true),
            Self::Keys => DataType::new_list(DataType::Utf8View, true),
        }
    }

    fn evaluate(self, values: &ArrayRef, paths: Option<&ArrayRef>) -> Result<ArrayRef> {
        let texts = if self == Self::ToJson {
            json::encode(values)?
        } else {
            json::texts(values)?
        };
        let found = find(&texts, paths)?;
        let each = || found.iter().copied();

        Ok(match self {
            Self::Extract => json::from_strings(each().map(|value| Some(value?.0)).collect()),
            Self::Text => Arc::new(texts.clone()),
            Self::ExtractString => {
                let strings = each().map(|value| {
                    value
                        .filter(|value| value.0 != "null")
                        .map(|value| value.string().unwrap_or(Cow::Borrowed(value.0)))
                });
                Arc::new(strings.collect::<StringViewArray>())
            }
            Self::Exists => {
                let known = NullBuffer::union(
                    texts.nulls(),
                    paths.and_then(|paths| paths.logical_nulls()).as_ref(),
                );
                Arc::new(BooleanArray::new(
                    each().map(|value| value.is_some()).collect(),
                    known,
                ))
            }
            Self::Type => Arc::new(
                each()
                    .map(|value| value.map(kind))
                    .collect::<StringViewArray>(),
            ),
            Self::ArrayLength => Arc::new(
                each()
                    .map(|value| Some(value?.items().len() as i64))
                    .collect::<Int64Array>(),
            ),
            Self::ArrayElements => lists(&found, item_texts, json::from_strings)?,
            Self::Values => lists(&found, value_texts, json::from_strings)?,
            Self::Keys => lists(
                &found,
                |value| value.entries().into_iter().map(|(key, _)| key).collect(),
                |keys| Arc::new(keys),
            )?,
            Self::Valid => Arc::new(
                texts
                    .iter()
                    .map(|text| Some(JsonText::parse(text?).is_some()))
                    .collect::<BooleanArray>(),
            ),
            Self::Parse | Self::TryParse | Self::ToJson => {
                let (values, invalid) =
                    json::convert(&(Arc::new(texts.clone()) as ArrayRef), &json::layout())?;
                if self != Self::TryParse && invalid.count_set_bits() > 0 {
                    return Err(JsonError::Text.into());
                }
                values
            }
        })
    }
}

/// For each row, the part of its value at its path.
fn find<'a>(
    texts: &'a StringViewArray,
    paths: Option<&ArrayRef>,
) -> Result<Vec<Option<JsonText<'a>>>> {
    let values = texts.iter().map(|text| text.map(JsonText));
    let Some(paths) = paths else {
        return Ok(values.collect());
    };

    if paths.data_type().is_integer() {
        // An index that is too large for this type becomes null, and finds nothing.
        let indices = cast(paths, &DataType::Int64)?;
        return Ok(values
            .zip(indices.as_primitive::<Int64Type>())
            .map(|(value, index)| JsonPath::index(index?).find(value?))
            .collect());
    }

    let paths = json::texts(paths)?;
    let mut found = Vec::with_capacity(texts.len());
    // Most calls have the same path in all rows.
    let mut last = ("$", JsonPath::default());
    for (value, path) in values.zip(&paths) {
        if let Some(path) = path.filter(|path| *path != last.0) {
            last = (path, JsonPath::parse(path).map_err(JsonError::Path)?);
        }
        found.push(path.and(value).and_then(|value| last.1.find(value)));
    }

    Ok(found)
}

/// A list for each value that was found.
fn lists<'a>(
    found: &[Option<JsonText<'a>>],
    parts: impl Fn(JsonText<'a>) -> Vec<Cow<'a, str>>,
    column: fn(StringViewArray) -> ArrayRef,
) -> Result<ArrayRef> {
    let parts: Vec<_> = found
        .iter()
        .map(|value| value.map(&parts).unwrap_or_default())
        .collect();
    let items = column(StringViewArray::from_iter_values(parts.iter().flatten()));
    let field = Arc::new(Field::new_list_field(items.data_type().clone(), true));
    let nulls: NullBuffer = found.iter().map(Option::is_some).collect();
    Ok(Arc::new(ListArray::try_new(
        field,
        OffsetBuffer::from_lengths(parts.iter().map(Vec::len)),
        items,
        Some(nulls),
    )?))
}

fn item_texts(array: JsonText<'_>) -> Vec<Cow<'_, str>> {
    array
        .items()
        .into_iter()
        .map(|item| item.0.into())
        .collect()
}

fn value_texts(value: JsonText<'_>) -> Vec<Cow<'_, str>> {
    let values = value.entries().into_iter().map(|(_, it)| it.0.into());
    values.chain(item_texts(value)).collect()
}

fn kind(value: JsonText<'_>) -> &'static str {
    match value.0.as_bytes().first() {
        Some(b'{') => "OBJECT",
        Some(b'[') => "ARRAY",
        Some(b'"') => "VARCHAR",
        Some(b't' | b'f') => "BOOLEAN",
        Some(b'n') => "NULL",
        _ if value.0.parse::<u64>().is_ok() => "UBIGINT",
        _ if value.0.parse::<i64>().is_ok() => "BIGINT",
        _ => "DOUBLE",
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct JsonFunction {
    function: JsonOperation,
    signature: Signature,
    documentation: Documentation,
}

impl ScalarUDFImpl for JsonFunction {
    fn name(&self) -> &str {
        self.function.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn documentation(&self) -> Option<&Documentation> {
        Some(&self.documentation)
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.function.result())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let types: Vec<&DataType> = args
            .arg_fields
            .iter()
            .map(|field| field.data_type())
            .collect();
        if !self.function.accepts(&types) {
            let types: Vec<String> = types.into_iter().map(type_name).collect();
            return plan_err!(
                "`{}` cannot be called with ({}); add explicit type casts",
                self.name(),
                types.join(", ")
            );
        }

        if let Some(path) = args
            .scalar_arguments
            .get(1)
            .and_then(|path| (*path)?.try_as_str()?)
            && let Err(why) = JsonPath::parse(path)
        {
            return rejected(
                format!("`{path}` is not a valid JSON path: {why}"),
                "write a path such as `$.items[0].\"unit price\"`",
            );
        }

        let nullable = !self.function.is_total(types.len())
            || args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(
            self.name(),
            self.function.result(),
            nullable,
        )))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = all_scalar(&args);
        let columns = ColumnarValue::values_to_arrays(&args.args)?;
        let Some(values) = columns.first() else {
            return internal_err!("`{}` has no argument", self.name());
        };
        let result = self.function.evaluate(values, columns.get(1))?;
        columnar(result, is_scalar)
    }
}
