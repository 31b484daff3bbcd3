//! Spellings of earlier versions. They still work, give a warning, and are rewritten by `runi fix`.

use super::args::{TagNode, text};
use super::context::{LowerContext, child, children, name, tokens, unquoted};
use super::sql::inside_quotes;
use crate::ast::{ArgValue, Spanned, SpannedSql, TagArg, TagArgs};
use crate::syntax::text::quote;
use crate::syntax::{SyntaxKind, SyntaxNode, SyntaxToken};
use rowan::TextRange;
use runi_model::diagnostics::syntax as codes;

impl LowerContext<'_> {
    fn legacy(&mut self, what: &str, range: TextRange, new: &str) {
        self.report(codes::legacy_spelling(self.span(range), what, range, new));
    }
}

/// The name in `@step("Name")`.
pub(super) fn step_name(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<String>> {
    let first = tag
        .args
        .items
        .first()
        .filter(|arg| arg.name.is_none() && tag.args.named("name").is_none())?;
    let name = text(&first.value);
    cx.legacy(
        "a step's name without `name=`",
        name.range,
        &format!("name={}", quote_unless_word(&name.value)),
    );
    Some(name)
}

/// Converts the address in `@source("kafka://topic", …)` to named arguments.
pub(super) fn connector(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<TagArgs> {
    let (index, address) = address(&tag.args)?;
    let (args, text) = split_address(&address)?;
    cx.legacy("an address in place of `type=`", address.range, &text);
    Some(replaced(&tag.args, index, args))
}

/// Converts `@sink("json://x" when "a == b")` to named arguments and the condition.
pub(super) fn sink(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
) -> Option<(TagArgs, Option<SpannedSql>)> {
    let list = child(&tag.node, SyntaxKind::ArgList)?;
    let nodes: Vec<SyntaxNode> = children(&list, SyntaxKind::Arg).collect();
    let Some((conditional, (address, condition))) = nodes
        .iter()
        .find_map(|arg| Some((arg, address_and_condition(arg)?)))
    else {
        return connector(cx, tag).map(|args| (args, None));
    };

    let (args, mut new) = split_address(&unquoted(&address))?;
    for other in nodes.iter().filter(|arg| *arg != conditional) {
        new.push_str(", ");
        new.push_str(other.text().to_string().trim());
    }

    let sql = inside_quotes(&condition);
    let new = format!("({new}) when {}", sql.text.replace("==", "="));
    cx.legacy(
        "a condition inside the parentheses of a sink",
        list.text_range(),
        &new,
    );

    let index = tag
        .args
        .items
        .iter()
        .position(|item| item.value.range.contains_range(address.text_range()))?;
    Some((replaced(&tag.args, index, args), Some(sql)))
}

/// The parts of an argument `"address" when "condition"`.
fn address_and_condition(arg: &SyntaxNode) -> Option<(SyntaxToken, SyntaxToken)> {
    let parts: Vec<SyntaxToken> = tokens(&child(arg, SyntaxKind::Value)?).collect();
    let [address, when, condition] = parts.as_slice() else {
        return None;
    };
    let is_quoted = |token: &SyntaxToken| token.kind() == SyntaxKind::DoubleQuoted;
    (is_quoted(address) && when.text() == "when" && is_quoted(condition))
        .then(|| (address.clone(), condition.clone()))
}

/// Reads `sliding:10m` as `sliding=10m`.
pub(super) fn window(cx: &mut LowerContext<'_>, tag: &TagNode) -> TagArgs {
    let mut args = tag.args.clone();
    for arg in args.items.iter_mut().filter(|arg| arg.name.is_none()) {
        let Some((name, value)) = arg.value.value.as_str().split_once(':') else {
            continue;
        };
        let name = name.trim().to_owned();
        let value = value.trim().to_owned();
        let range = arg.value.range;
        cx.legacy("a colon in place of `=`", range, &format!("{name}={value}"));
        // `tumbling:5m` is a window with only a length.
        arg.name = (name != "tumbling").then(|| Spanned::new(name, range));
        arg.value = Spanned::new(ArgValue::Word(value), range);
    }
    args
}

/// Reads `herd=` inside `@module`. The fix moves it to a `@herd`; above a step, which has no herd,
/// it removes it.
pub(super) fn herd_of_module(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
    is_scenario: bool,
) -> Option<Spanned<String>> {
    let herd = tag.text("herd")?;
    let list = child(&tag.node, SyntaxKind::ArgList)?;
    let others: Vec<String> = children(&list, SyntaxKind::Arg)
        .filter(|arg| name(arg).is_none_or(|name| name.value != "herd"))
        .map(|arg| arg.text().to_string().trim().to_owned())
        .collect();

    let mut new = if others.is_empty() {
        String::new()
    } else {
        format!("@module({})", others.join(", "))
    };
    if is_scenario {
        let separator = if new.is_empty() { "" } else { "\n" };
        new = format!("{new}{separator}@herd({})", quote_unless_word(&herd.value));
    }

    cx.legacy(
        "`herd=` inside `@module`",
        tag.name_range.cover(list.text_range()),
        &new,
    );
    Some(herd)
}

/// The first unnamed argument, if it is an address.
fn address(args: &TagArgs) -> Option<(usize, Spanned<String>)> {
    let (index, arg) = args
        .items
        .iter()
        .enumerate()
        .find(|(_, arg)| arg.name.is_none())?;
    Some((index, text(&arg.value))).filter(|(_, address)| address.value.contains("://"))
}

/// Converts `kafka://topic` to the arguments `type=kafka, topic="topic"`, and returns their text
/// too.
fn split_address(address: &Spanned<String>) -> Option<(Vec<TagArg>, String)> {
    let (scheme, rest) = address.value.split_once("://")?;
    let key = match scheme {
        "kafka" => "topic",
        "delta" | "iceberg" | "postgres" | "postgresql" | "mysql" | "snowflake" | "bigquery" => {
            "table"
        }
        "http" | "https" => "url",
        _ => "path",
    };

    let value = if key == "url" {
        address.value.as_str()
    } else {
        rest
    };

    let named = |name: &str, value: ArgValue| TagArg {
        name: Some(Spanned::new(name.to_owned(), address.range)),
        value: Spanned::new(value, address.range),
    };
    let args = vec![
        named("type", ArgValue::Word(scheme.to_owned())),
        named(key, ArgValue::Text(value.to_owned())),
    ];
    Some((args, format!("type={scheme}, {key}={}", quote(value))))
}

/// The arguments with `new` in place of the one at `index`.
fn replaced(args: &TagArgs, index: usize, new: Vec<TagArg>) -> TagArgs {
    let mut args = args.clone();
    args.items.splice(index..=index, new);
    args
}

/// Quotes a string, unless it is a single word.
fn quote_unless_word(text: &str) -> String {
    let is_word = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '@' | '.'));
    if is_word {
        text.to_owned()
    } else {
        quote(text)
    }
}
