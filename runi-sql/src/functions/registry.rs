//! The functions that SQL can call, and their properties.
//!
//! These are the functions of DataFusion, except `version()`, and those of [`library`]. `now()` returns the start of the run,
//! and functions with large results have memory limits (see `bounded`).

use super::bounded::{CONCAT, bounded};
use super::calendar::with_all_years;
use super::decimal_exponents::WITHOUT_EXPONENT;
use super::durations::TO_INTERVAL;
use super::float_rounding::with_exact_rounding;
use super::floats::{CANONICAL_NANS, POSITIVE_ZEROS};
use super::interval_length::INTERVAL_LENGTH;
use super::json::{self, JsonOperators};
use super::library::{
    self,
    macros::{ALIASES, MACROS, alias_target, macros_named},
};
use super::list_items::all_items_functions;
use super::local_day::{START_OF_DAY, start_of_day};
use super::local_time::{AT_TIME_ZONE, at_time_zone};
use super::opaque::OPAQUE;
use super::patterns::with_standard_patterns;
use super::reference::{REWRITTEN, description, name_of};
use super::temporal_defaults::with_temporal_strings;
use super::temporal_input::{TO_ISO_TEXT, TO_LOCAL_TEXT};
use super::temporal_text::TEMPORAL_TO_STRING;
use super::time_limits::SATURATING;
use crate::aggregates::collected::collecting_aggregates;
use crate::aggregates::compensated::compensated_aggregates;
use crate::aggregates::corrected::corrected;
use crate::aggregates::sums::exact_aggregates;
use crate::parser::dialect::ContractTypes;
use crate::plugin::function::sql_name;
use crate::rewrite::correlated::nullable::AS_NULLABLE;
use crate::rewrite::operators::StandardOperators;
use arrow::datatypes::{DataType as ArrowType, TimeUnit};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::planner::{ExprPlanner, TypePlanner};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    AggregateUDF, ColumnarValue, Expr, HigherOrderUDF, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility, WindowUDF,
};
use runi_model::diagnostics::similar_names;
use runi_model::ir::PluginFunction;
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// Functions that return null if and only if an argument is null.
const TOTAL: &[&str] = &[
    "abs",
    "acos",
    "ascii",
    "asin",
    "atan",
    "atan2",
    "bit_length",
    "btrim",
    "cbrt",
    "ceil",
    "character_length",
    "char_length",
    "contains",
    "cos",
    "date_part",
    "date_trunc",
    "degrees",
    "ends_with",
    "exp",
    "floor",
    "initcap",
    "isnan",
    "iszero",
    "left",
    "length",
    "levenshtein",
    "ln",
    "log",
    "log10",
    "log2",
    "lower",
    "lpad",
    "ltrim",
    "md5",
    "octet_length",
    "position",
    "radians",
    "regexp_like",
    "regexp_replace",
    "replace",
    "reverse",
    "right",
    "rint",
    "round",
    "rpad",
    "rtrim",
    "sha224",
    "sha256",
    "sha384",
    "sha512",
    "signum",
    "sin",
    "split_part",
    "sqrt",
    "starts_with",
    "strpos",
    "substr",
    "substr_index",
    "substring",
    "tan",
    "to_hex",
    "translate",
    "trim",
    "trunc",
    "upper",
];

/// Other functions that accept all values. They can return null for arguments that are not null, or
/// a value for null arguments.
const NEVER_FAIL: &[&str] = &[
    "array_element",
    "array_has",
    "array_has_all",
    "array_has_any",
    "array_length",
    "array_to_string",
    "arrow_typeof",
    "cardinality",
    "coalesce",
    "concat",
    "concat_ws",
    "current_date",
    "current_time",
    "get_field",
    "greatest",
    "least",
    "make_array",
    "map_extract",
    "map_keys",
    "map_values",
    "named_struct",
    "now",
    "nullif",
    "nvl",
    "nvl2",
    "random",
    "regexp_count",
    "regexp_match",
    "string_slice",
    "string_split",
    "struct",
    "uuid",
];

/// Functions of [`TOTAL`] that have the length of the result as an argument.
pub(crate) const SIZED: &[&str] = &["lpad", "rpad"];

const CLOCK: &[&str] = &[
    "now",
    "current_timestamp",
    "current_date",
    "current_time",
    "today",
];

/// Returns one row for each item of a list. The planner handles it, so it is not in the list of
/// functions.
pub(crate) const UNNEST: &str = "unnest";

pub(crate) fn null_only_from_arguments(name: &str) -> bool {
    TOTAL.contains(&name)
}

pub(crate) fn null_from_any_argument(function: &ScalarUDF) -> bool {
    function.is_strict() || TOTAL.contains(&function.name())
}

/// Whether a function accepts all values of its arguments. Unknown functions are assumed not to.
/// See also `failures`, which has exceptions.
pub(crate) fn never_fails(name: &str) -> bool {
    TOTAL.contains(&name)
        || NEVER_FAIL.contains(&name)
        || SATURATING.contains(&name)
        || [
            AS_NULLABLE,
            CANONICAL_NANS,
            CONCAT,
            INTERVAL_LENGTH,
            POSITIVE_ZEROS,
            OPAQUE,
            TEMPORAL_TO_STRING,
            TO_INTERVAL,
            TO_ISO_TEXT,
            TO_LOCAL_TEXT,
            WITHOUT_EXPONENT,
        ]
        .contains(&name)
}

pub(crate) fn reads_clock(name: &str) -> bool {
    CLOCK.contains(&name)
}

/// Where a function is called, which determines the functions that are allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FunctionScope {
    /// A row expression: scalar functions only.
    Row,
    /// A `select`: also aggregates and window functions.
    Query,
}

/// All functions by their names and aliases, in lower case.
#[derive(Debug, Clone)]
pub struct FunctionCatalog {
    pub(crate) scalar: FxHashMap<String, Arc<ScalarUDF>>,
    pub(crate) higher_order: FxHashMap<String, Arc<HigherOrderUDF>>,
    pub(crate) aggregate: FxHashMap<String, Arc<AggregateUDF>>,
    pub(crate) window: FxHashMap<String, Arc<WindowUDF>>,
    pub(crate) planners: Vec<Arc<dyn ExprPlanner>>,
    pub(crate) types: Arc<dyn TypePlanner>,
}

impl Default for FunctionCatalog {
    fn default() -> Self {
        let mut functions = SessionStateDefaults::default_scalar_functions();
        functions.extend(all_items_functions(&functions));
        functions.extend(library::functions());
        let functions = functions
            .into_iter()
            .map(with_standard_patterns)
            .map(bounded)
            .map(with_all_years)
            .map(with_exact_rounding)
            .map(with_temporal_strings);

        let mut scalar = by_name(functions.chain(json::JsonOperation::all()).collect(), |f| {
            (f.name().to_owned(), f.aliases().to_vec())
        });
        scalar.insert(AT_TIME_ZONE.to_owned(), at_time_zone());
        scalar.insert(START_OF_DAY.to_owned(), start_of_day());
        // The result of a pipeline must not depend on the version of DataFusion.
        scalar.remove("version");

        let now = Arc::new(ScalarUDF::new_from_impl(NowFunction {
            signature: Signature::nullary(Volatility::Stable),
        }));
        for name in ["now", "current_timestamp"] {
            scalar.insert(name.to_owned(), Arc::clone(&now));
        }

        let mut aggregates = SessionStateDefaults::default_aggregate_functions();
        aggregates.extend(exact_aggregates());
        aggregates.extend(collecting_aggregates());
        aggregates.extend(compensated_aggregates());

        Self {
            scalar,
            higher_order: by_name(
                SessionStateDefaults::default_higher_order_functions(),
                |f| (f.name().to_owned(), f.aliases().to_vec()),
            ),
            aggregate: by_name(aggregates.into_iter().map(corrected).collect(), |f| {
                (f.name().to_owned(), f.aliases().to_vec())
            }),
            window: by_name(SessionStateDefaults::default_window_functions(), |f| {
                (f.name().to_owned(), f.aliases().to_vec())
            }),
            planners: [
                vec![
                    Arc::new(JsonOperators) as Arc<dyn ExprPlanner>,
                    Arc::new(StandardOperators),
                ],
                SessionStateDefaults::default_expr_planners(),
            ]
            .concat(),
            types: Arc::new(ContractTypes),
        }
    }
}

impl FunctionCatalog {
    /// Registers a plugin function or step. Returns `false` if the name is taken, because the
    /// analyses identify functions by name.
    pub(crate) fn add(&mut self, function: &PluginFunction) -> bool {
        let name = &function.name;
        let is_free = !(self.contains(name)
            || expanded_names().any(|expanded| expanded == name)
            || never_fails(name)
            || reads_clock(name)
            || name == UNNEST);
        is_free
            && self
                .scalar
                .insert(sql_name(function), crate::plugin::function::udf(function))
                .is_none()
    }

    /// All names that can be called in `scope`.
    pub(crate) fn names(&self, scope: FunctionScope) -> Vec<&str> {
        let scalar = self.scalar.keys().chain(self.higher_order.keys());
        let others = self.aggregate.keys().chain(self.window.keys());
        let mut names: Vec<&str> = scalar.chain(others).map(String::as_str).collect();
        names.extend(expanded_names());

        if scope == FunctionScope::Row {
            names.retain(|name| {
                !self.is_aggregate(name)
                    && !self.window.contains_key(alias_target(name).unwrap_or(name))
            });
        }
        names
    }

    /// `name` must be lowercase, and may be that of an alias or a macro.
    pub(crate) fn is_aggregate(&self, name: &str) -> bool {
        let name = alias_target(name).unwrap_or(name);
        self.aggregate.contains_key(name) || macros_named(name).any(|it| it.is_aggregate())
    }

    /// Whether the planner knows a function. `name` must be lowercase.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.scalar.contains_key(name)
            || self.higher_order.contains_key(name)
            || self.aggregate.contains_key(name)
            || self.window.contains_key(name)
    }

    /// How to call a function, according to its documentation. `name` must be in lower case.
    pub(crate) fn usage(&self, name: &str) -> Option<String> {
        let name = alias_target(name).unwrap_or(name);
        let of_macro = macros_named(name).find(|it| !it.extends_function);
        let described = description(name).map(|(_, usage, _)| *usage);
        if let Some(usage) = described.or(of_macro.map(|it| it.usage)) {
            return Some(usage.to_owned());
        }

        let scalar = self
            .scalar
            .get(name)
            .and_then(|function| function.documentation());
        let aggregate = || {
            self.aggregate
                .get(name)
                .and_then(|function| function.documentation())
        };
        let window = || {
            self.window
                .get(name)
                .and_then(|function| function.documentation())
        };
        let documentation = scalar.or_else(aggregate).or_else(window)?;
        documentation
            .syntax_example
            .lines()
            .next()
            .map(|usage| usage.trim().to_owned())
            .filter(|usage| !usage.is_empty())
    }

    /// Up to five similar names that are callable in `scope`, most similar first.
    pub(crate) fn similar(&self, name: &str, scope: FunctionScope) -> Vec<String> {
        let mut names = self.names(scope);
        names.retain(|name| !name.starts_with('_'));
        similar_names(name, names)
            .into_iter()
            .take(5)
            .map(str::to_owned)
            .collect()
    }
}

/// The names that the parser replaces, so that the planner never sees them.
fn expanded_names<'n>() -> impl Iterator<Item = &'n str> {
    let macros = MACROS.iter().filter(|it| !it.extends_function);
    let usages = macros
        .map(|it| it.usage)
        .chain(REWRITTEN.iter().map(|(_, usage, _)| *usage));
    usages
        .map(name_of)
        .chain(ALIASES.iter().map(|(alias, _)| *alias))
        .map(|name| -> &'n str { name })
}

fn by_name<T>(
    functions: Vec<Arc<T>>,
    names: impl Fn(&T) -> (String, Vec<String>),
) -> FxHashMap<String, Arc<T>> {
    let mut map = FxHashMap::default();
    for function in functions {
        let (name, aliases) = names(&function);
        for name in std::iter::once(name).chain(aliases) {
            map.insert(name, Arc::clone(&function));
        }
    }
    map
}

/// `now()` returns the start of the run in microseconds, like a `timestamp` in a contract.
/// DataFusion's own `now()` returns nanoseconds.
#[derive(Debug, PartialEq, Eq, Hash)]
struct NowFunction {
    signature: Signature,
}

fn utc_micros() -> ArrowType {
    ArrowType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
}

impl ScalarUDFImpl for NowFunction {
    fn name(&self) -> &str {
        "now"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(utc_micros())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs) -> Result<arrow::datatypes::FieldRef> {
        Ok(Arc::new(arrow::datatypes::Field::new(
            "now",
            utc_micros(),
            false,
        )))
    }

    fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        Ok(match info.query_execution_start_time() {
            Some(now) => {
                let now = ScalarValue::TimestampMicrosecond(
                    Some(now.timestamp_micros()),
                    Some("UTC".into()),
                );
                ExprSimplifyResult::Simplified(Expr::Literal(now, None))
            }
            None => ExprSimplifyResult::Original(args),
        })
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("`now()` must be replaced by the run's clock before it runs")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_come_first() {
        let functions = FunctionCatalog::default();
        assert_eq!(
            functions
                .similar("lwoer", FunctionScope::Row)
                .first()
                .map(String::as_str),
            Some("lower")
        );
        assert!(
            functions
                .similar("summ", FunctionScope::Row)
                .iter()
                .all(|name| name != "sum")
        );
        assert!(
            functions
                .similar("summ", FunctionScope::Query)
                .iter()
                .any(|name| name == "sum")
        );
    }

    #[test]
    fn all_listed_functions_exist() {
        let functions = FunctionCatalog::default();
        for name in TOTAL.iter().chain(NEVER_FAIL).chain(SIZED).chain(CLOCK) {
            assert!(functions.scalar.contains_key(*name), "{name}");
        }
    }
}
