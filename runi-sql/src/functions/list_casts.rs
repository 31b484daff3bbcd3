//! Casts to lists. Arrow's cast would wrap any value in a list of one item, so `'[a, b]'` would have
//! one item instead of two.

use super::shared::{conversion, lenient_conversion};
use crate::messages::rejected;
use arrow::array::{ArrayRef, AsArray, ListBuilder, StringViewBuilder};
use arrow::compute::cast;
use arrow::datatypes::DataType as ArrowType;
use arrow::error::ArrowError;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF};
use runi_io::types::type_name;
use std::sync::{Arc, LazyLock};

/// Rejects a cast that would add a level of nesting, unless it parses a string as a flat list.
pub(crate) fn reject_wrapping_cast(from: &ArrowType, to: &ArrowType) -> Result<()> {
    if is_parsed(from, to) || !adds_nesting(from, to) {
        return Ok(());
    }
    rejected(
        format!(
            "`{}` cannot be cast to `{}`",
            type_name(from),
            type_name(to)
        ),
        "for a list with one item, write `[value]`",
    )
}

/// Makes a string-to-list cast parse its string. It must run after type coercion, which does not know
/// the inserted function.
pub(crate) fn parse_list_text(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    static STRICT: LazyLock<ScalarUDF> =
        LazyLock::new(|| conversion("parse_list", string_list(), |it| parse_lists(it, false)));
    static LENIENT: LazyLock<ScalarUDF> = LazyLock::new(|| {
        lenient_conversion("try_parse_list", string_list(), |it| parse_lists(it, true))
    });

    let (function, text, field) = match &expr {
        Expr::Cast(Cast { expr, field }) => (&STRICT, expr, field),
        Expr::TryCast(TryCast { expr, field }) => (&LENIENT, expr, field),
        _ => return Ok(Transformed::no(expr)),
    };
    let to = field.data_type();
    if item_type(to).is_none() || !is_parsed(&text.get_type(schema)?, to) {
        return Ok(Transformed::no(expr));
    }

    expr.map_children(|text| Ok(Transformed::yes(function.call(vec![text]))))
}

/// The items of a list in [PostgreSQL's] form, such as `{a,"b c",null}`, or in [DuckDB's], such as
/// `[a, 'b c', null]`. `None` if it is invalid or nested.
///
/// [PostgreSQL's]: https://www.postgresql.org/docs/current/arrays.html#ARRAYS-IO
/// [DuckDB's]: https://duckdb.org/docs/stable/sql/data_types/typecasting
pub(crate) fn split_list(text: &str) -> Option<Vec<Option<String>>> {
    let inside = |open, close| text.trim().strip_prefix(open)?.strip_suffix(close);
    let (mut rest, quotes) = match inside('{', '}') {
        Some(items) => (items.trim(), ['"'].as_slice()),
        None => (inside('[', ']')?.trim(), ['"', '\''].as_slice()),
    };

    let mut items = Vec::new();
    while !rest.is_empty() {
        let (item, after) = if rest.starts_with(quotes) {
            split_quoted(rest).map(|(item, after)| (Some(item), after))?
        } else {
            let (word, after) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            let word = word.trim();
            if word.is_empty() || word.contains(quotes) || word.contains(['{', '}', '[', ']', '\\'])
            {
                return None;
            }
            (
                (!word.eq_ignore_ascii_case("null")).then(|| word.to_owned()),
                after,
            )
        };

        items.push(item);
        rest = match after.trim() {
            "" => "",
            more => Some(more.strip_prefix(',')?.trim()).filter(|it| !it.is_empty())?,
        };
    }
    Some(items)
}

/// The quoted item at the start of `text` without its escapes, and the text after it.
fn split_quoted(text: &str) -> Option<(String, &str)> {
    let mut characters = text.chars();
    let quote = characters.next()?;

    let mut item = String::new();
    loop {
        match characters.next()? {
            '\\' => item.push(characters.next()?),
            end if end == quote => return Some((item, characters.as_str())),
            other => item.push(other),
        }
    }
}

fn parse_lists(texts: &ArrayRef, is_lenient: bool) -> Result<ArrayRef> {
    let texts = cast(texts, &ArrowType::Utf8View)?;

    let mut lists = ListBuilder::new(StringViewBuilder::new());
    for text in texts.as_string_view() {
        let items = text.and_then(split_list);
        if text.is_some() && items.is_none() && !is_lenient {
            let message = "a string is not a flat list such as `[a, b]` or `{a,b}`";
            return Err(ArrowError::CastError(message.to_owned()).into());
        }
        lists.append_option(items);
    }
    Ok(Arc::new(lists.finish()))
}

fn string_list() -> ArrowType {
    ArrowType::new_list(ArrowType::Utf8View, true)
}

fn is_parsed(from: &ArrowType, to: &ArrowType) -> bool {
    from.is_string() && item_type(to).is_some_and(|item| !item.is_nested())
}

fn adds_nesting(from: &ArrowType, to: &ArrowType) -> bool {
    match (item_type(from), item_type(to)) {
        (Some(from), Some(to)) => adds_nesting(from, to),
        (None, Some(_)) => !from.is_null(),
        (_, None) => false,
    }
}

fn item_type(ty: &ArrowType) -> Option<&ArrowType> {
    match ty {
        ArrowType::List(item)
        | ArrowType::LargeList(item)
        | ArrowType::ListView(item)
        | ArrowType::LargeListView(item)
        | ArrowType::FixedSizeList(item, _) => Some(item.data_type()),
        _ => None,
    }
}
