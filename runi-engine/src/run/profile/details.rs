//! Describes an operator without revealing row values or parameters.
//!
//! DataFusion prints constants without quotes, and also inside of the names that it generates for
//! columns. So the text of an operator cannot be searched for values. Instead, a word is only shown
//! if it is known to be part of the code.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::joins::{NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::{DisplayFormatType, ExecutionPlan};
use rustc_hash::FxHashSet;
use std::fmt::{self, Write};

/// How the expressions that print row values begin, and what is shown in their place.
const RUNTIME_VALUES: [(&str, &str); 2] = [
    ("DynamicFilter [", "(dynamic filter)"),
    ("scalar_subquery(", "(scalar subquery)"),
];

/// How DataFusion prints `count(*)`, as the name of a column and as a call.
const COUNT_STAR: [&str; 2] = ["count(Int64(1))", "count(1)"];

/// The properties whose values are never expressions.
const PLAIN_PROPERTIES: [&str; 5] = ["columns", "join_type", "mode", "source", "view"];

/// The words that DataFusion prints even if the query does not contain them.
const KEYWORDS: &str = "= != < <= > >= + - * / % || and or not in is null true false like ilike \
    case when then else end cast try_cast as distinct from asc desc nulls first last partition \
    order by rows range groups between unbounded preceding following current row filter count \
    decimal128 decimal256 timestamp limit: nullsequal: null_aware scalar subquery dynamic";

/// The words that may be shown for the operators of one query, in lower case.
pub(super) struct Vocabulary {
    words: FxHashSet<String>,
    /// Whether a constant has a line break, after which its text could pass for a property.
    has_line_breaks: bool,
}

impl Vocabulary {
    /// `sql` is the text of the query, in which parameters are not yet replaced by their values.
    pub(super) fn new(sql: &str, plan: &dyn ExecutionPlan) -> Self {
        let constants = sql.split(|c: char| is_separator(c) || c == '\'');
        let numbers = sql.split(|c: char| !c.is_ascii_digit() && c != '.');
        let names = sql.split(|c: char| !is_name_character(c));
        let words = constants.chain(numbers).chain(names);

        let words = words.chain(KEYWORDS.split_whitespace());
        let mut vocabulary = Self {
            words: words.map(str::to_lowercase).collect(),
            has_line_breaks: false,
        };
        vocabulary.add_names(plan);
        vocabulary
    }

    /// Adds the columns and functions that `select *` and the optimizer have introduced.
    fn add_names(&mut self, plan: &dyn ExecutionPlan) {
        for field in plan.schema().fields() {
            self.has_line_breaks |= field.name().contains('\n');
            if field.name().chars().all(is_name_character) {
                self.words.insert(field.name().to_lowercase());
            }
        }

        // After an error, the remaining names are only masked.
        let _ = plan.apply_expressions(&mut |root| {
            root.apply(|expression| {
                if let Some(function) = expression.downcast_ref::<ScalarFunctionExpr>() {
                    self.words.insert(function.name().to_lowercase());
                } else if let Some(literal) = expression.downcast_ref::<Literal>() {
                    self.has_line_breaks |= literal.to_string().contains('\n');
                }
                Ok(TreeNodeRecursion::Continue)
            })
        });

        for input in plan.children() {
            self.add_names(input.as_ref());
        }
    }

    fn contains(&self, word: &str) -> bool {
        let lower = word.to_lowercase();
        self.words.contains(&lower)
            || lower.split('.').all(|part| self.words.contains(part))
            || word.chars().all(is_name_character) && word.parse::<DataType>().is_ok()
    }

    /// Replaces each sequence of unknown words with `?`.
    fn mask(&self, text: &str) -> String {
        let mut masked = String::new();
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let separator = piece.strip_prefix(word).unwrap_or_default();
            let word = without_column_index(word);

            if word.is_empty() || self.contains(word) {
                masked.push_str(word);
            } else if masked.ends_with("? ") {
                masked.pop();
            } else {
                masked.push('?');
            }
            masked.push_str(separator);
        }
        masked
    }
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || "(),[]\"".contains(c)
}

fn is_name_character(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Turns `id@0` into `id`. After a name that ends with a parenthesis, the word is only `@0`.
fn without_column_index(word: &str) -> &str {
    match word.rsplit_once('@') {
        Some((name, index)) if index.parse::<usize>().is_ok() => name,
        _ => word,
    }
}

/// The properties of an operator, such as `on: (id = customer_id)`.
pub(super) fn describe(plan: &dyn ExecutionPlan, vocabulary: &Vocabulary) -> Vec<String> {
    // The optimizer replaces `min` and `max` with a projection of their values from statistics. The
    // keys of a repartition repeat those of the operator above it.
    if plan.is::<ProjectionExec>() || plan.is::<RepartitionExec>() {
        return Vec::new();
    }

    let mut text = String::new();
    if write!(text, "{}", OperatorText(plan)).is_err() {
        return Vec::new();
    }
    properties(&text, vocabulary)
}

/// Converts the `key=value` lines of an operator. Some lines, such as sort keys, have no key.
fn properties(text: &str, vocabulary: &Vocabulary) -> Vec<String> {
    // A value can contain brackets and line breaks, so there is no way to tell where it ends.
    let mut text = text.to_owned();
    for (start, replacement) in RUNTIME_VALUES {
        if let Some(position) = text.find(start) {
            text.replace_range(position.., replacement);
        }
    }

    for rewritten in COUNT_STAR {
        text = text.replace(rewritten, "count(*)");
    }

    let is_key = |key: &str| {
        !vocabulary.has_line_breaks && key.chars().all(|c| c.is_ascii_lowercase() || c == '_')
    };
    let property = |line: &str| match line.split_once('=').filter(|(key, _)| is_key(key)) {
        Some((key, value)) if PLAIN_PROPERTIES.contains(&key) => format!("{key}: {value}"),
        Some((key, value)) => format!("{key}: {}", vocabulary.mask(value)),
        None => vocabulary.mask(line),
    };

    let lines = text.lines().filter(|line| !matches!(*line, "" | "skip=0"));
    lines.map(property).collect()
}

/// DataFusion's short description of an operator, with the join filters that it leaves out.
struct OperatorText<'a>(&'a dyn ExecutionPlan);

impl fmt::Display for OperatorText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(plan) = self;
        plan.fmt_as(DisplayFormatType::TreeRender, f)?;

        let filter = match plan.downcast_ref::<NestedLoopJoinExec>() {
            Some(join) => join.filter(),
            None => plan
                .downcast_ref::<SortMergeJoinExec>()
                .and_then(|join| join.filter().as_ref()),
        };
        filter.map_or(Ok(()), |filter| write!(f, "\nfilter={filter}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::datatypes::Schema;
    use datafusion::logical_expr::Operator;
    use datafusion::physical_expr::expressions::{BinaryExpr, lit};
    use datafusion::physical_plan::empty::EmptyExec;
    use datafusion::physical_plan::filter::FilterExec;
    use std::sync::Arc;

    #[test]
    fn a_constant_cannot_pass_for_a_property() {
        let secret = lit("a\nmode=SECRET\nsecret=1");
        let predicate = Arc::new(BinaryExpr::new(secret, Operator::Eq, lit("b")));
        let input = Arc::new(EmptyExec::new(Arc::new(Schema::empty())));
        let plan = FilterExec::try_new(predicate, input).unwrap();

        let details = describe(&plan, &Vocabulary::new("select 1 where $m = 'b'", &plan));
        let text = details.join("; ").to_lowercase();
        assert!(text.contains("= b") && !text.contains("secret"), "{text}");
    }

    #[test]
    fn only_the_words_of_the_query_are_shown() {
        let sql = "select sum(t.n) from t where n>0.5 and name in ('a-b', $token) limit 7";
        let vocabulary = Vocabulary::new(sql, &EmptyExec::new(Arc::new(Schema::empty())));

        for (text, expected) in [
            ("predicate=n > 0.5", "predicate: n > 0.5"),
            (
                "predicate=name IN (a-b, p@ss-7! w0rd)",
                "predicate: name IN (a-b, ?)",
            ),
            (
                "aggr=sum(t.n * Int64(31))\nmode=Partial",
                "aggr: sum(t.n * Int64(?)); mode: Partial",
            ),
            ("skip=777", "skip: ?"),
            ("aggr=count(1)", "aggr: count(*)"),
            ("count(Int64(1))@1 DESC", "count(*) DESC"),
            ("n@1 DESC\nlimit=7\nskip=0", "n DESC; limit: 7"),
            // Row values are left out even if the query happens to contain them.
            (
                "predicate=n > 0.5 AND DynamicFilter [ name IN (], \nmode=Ann) AND n <= 7 ]",
                "predicate: n > 0.5 AND (dynamic filter)",
            ),
            ("n@1 - scalar_subquery(7) ASC", "n - (scalar subquery)"),
        ] {
            assert_eq!(properties(text, &vocabulary).join("; "), expected);
        }
    }
}
