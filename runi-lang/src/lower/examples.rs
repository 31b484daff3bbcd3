//! Reads `Examples:` blocks.

use super::args::arguments_below;
use super::context::{LowerContext, SeenNames, children, title, tokens};
use super::sql::inside_quotes;
use crate::ast::{ExampleTable, ExamplesBlock, Spanned, TableRow};
use crate::syntax::text::{unquote, without_comment};
use crate::syntax::{SyntaxKind, SyntaxNode, SyntaxToken};
use rowan::{NodeOrToken, TextRange, TextSize};
use runi_model::diagnostics::syntax as codes;

/// Reads the `Examples:` blocks of a scenario or a reusable step.
pub(super) fn examples(cx: &mut LowerContext<'_>, item: &SyntaxNode) -> Vec<ExamplesBlock> {
    let blocks: Vec<ExamplesBlock> = children(item, SyntaxKind::Examples)
        .filter_map(|node| block(cx, &node))
        .collect();
    let mut seen = SeenNames::default();
    for Spanned {
        value: title,
        range,
    } in blocks.iter().map(|block| &block.title)
    {
        if let Some(first) = seen.insert(title, *range) {
            cx.duplicate(*range, &format!("the example \"{title}\""), first);
        }
    }
    blocks
}

fn block(cx: &mut LowerContext<'_>, node: &SyntaxNode) -> Option<ExamplesBlock> {
    let title = title(node)?;
    let args = arguments_below(node);
    cx.check_repeated_args(&args);

    let (mut input, mut output): (Vec<ExampleTable>, Vec<ExampleTable>) = (Vec::new(), Vec::new());
    let mut is_output = false;
    let mut name: Option<Spanned<String>> = None;
    for part in node.children_with_tokens() {
        match part {
            NodeOrToken::Token(token) if token.kind() == SyntaxKind::BecomeKw => is_output = true,
            NodeOrToken::Node(line) if line.kind() == SyntaxKind::TableName => {
                let parts: Vec<SyntaxToken> = tokens(&line).collect();
                match parts.first().map(SyntaxToken::text) {
                    Some("Given") => is_output = false,
                    Some("Then") => is_output = true,
                    _ => {}
                }
                name = table_name(parts.get(1..).unwrap_or_default());
            }
            NodeOrToken::Node(rows) if rows.kind() == SyntaxKind::Table => {
                let Some(table) = table(cx, &rows, name.take()) else {
                    continue;
                };
                let tables = if is_output { &mut output } else { &mut input };
                match tables.iter().find(|other| names_equal(other, &table)) {
                    Some(first) => cx.duplicate(name_range(&table), "the table", name_range(first)),
                    None => tables.push(table),
                }
            }
            _ => {}
        }
    }

    let missing = match (input.is_empty(), output.is_empty()) {
        (true, _) => Some((
            "the example has no input rows",
            "add a table below the title",
        )),
        (_, true) => Some((
            "the example has no output rows",
            "add `become` and a table below the input rows",
        )),
        _ => None,
    };
    if let Some((what, help)) = missing.filter(|_| !cx.is_damaged(node.text_range())) {
        cx.report(codes::incomplete_example(cx.span(title.range), what, help));
    }

    Some(ExamplesBlock {
        title,
        args,
        input,
        output,
        range: node.text_range(),
    })
}

/// The range of a table's name, or of the table if it has none.
fn name_range(table: &ExampleTable) -> TextRange {
    table.name.as_ref().map_or(table.range, |name| name.range)
}

fn names_equal(a: &ExampleTable, b: &ExampleTable) -> bool {
    a.name.as_ref().map(|name| &name.value) == b.name.as_ref().map(|name| &name.value)
}

/// The code span of the line, its quoted text, or the whole text.
fn table_name(parts: &[SyntaxToken]) -> Option<Spanned<String>> {
    if let Some(span) = parts
        .iter()
        .find(|token| token.kind() == SyntaxKind::CodeSpan)
    {
        let name = inside_quotes(span);
        return Some(Spanned::new(name.text, name.range));
    }
    let prose = parts.first()?;
    // A comment may follow the name, unless the name is quoted.
    let text = if prose.text().starts_with('"') {
        prose.text()
    } else {
        without_comment(prose.text())
    };
    Some(Spanned::new(
        unquote(text),
        TextRange::at(prose.text_range().start(), TextSize::of(text)),
    ))
}

fn table(
    cx: &mut LowerContext<'_>,
    node: &SyntaxNode,
    name: Option<Spanned<String>>,
) -> Option<ExampleTable> {
    let mut lines = children(node, SyntaxKind::TableRow);
    let first = lines.next()?;

    let mut header: Vec<Spanned<String>> = Vec::new();
    let mut seen = SeenNames::default();
    for cell in cells(&first) {
        let column = Spanned::new(cell.value.unwrap_or_default(), cell.range);
        if column.value.is_empty() {
            cx.report(codes::expected(
                cx.span(column.range),
                "the column's name",
                "write a name in each cell of the first row",
            ));
        } else {
            cx.declare_in(&mut seen, &column.value, column.range, "the column");
        }
        header.push(column);
    }

    let mut rows = Vec::new();
    for line in lines {
        let row = TableRow {
            cells: cells(&line),
            range: line.text_range(),
        };
        if row.cells.len() == header.len() {
            rows.push(row);
        } else {
            cx.report(codes::table_width(
                cx.span(row.range),
                row.cells.len(),
                header.len(),
                cx.span(first.text_range()),
            ));
        }
    }

    Some(ExampleTable {
        name,
        header,
        rows,
        range: node.text_range(),
    })
}

/// The cells between the pipes. Text after the last pipe is a cell too.
fn cells(row: &SyntaxNode) -> Vec<Spanned<Option<String>>> {
    let mut cells = Vec::new();
    let mut last_pipe: Option<TextRange> = None;
    let mut cell = None;

    for token in tokens(row) {
        if token.kind() == SyntaxKind::Pipe {
            if let Some(pipe) = last_pipe {
                let empty =
                    || Spanned::new(None, TextRange::new(pipe.end(), token.text_range().start()));
                cells.push(cell.take().unwrap_or_else(empty));
            }
            last_pipe = Some(token.text_range());
        } else {
            let text = token.text();
            let quoted = text.len() > 1 && text.starts_with('"') && text.ends_with('"');
            let value = if quoted {
                Some(unquote(text))
            } else {
                (text != "null").then(|| text.to_owned())
            };
            cell = Some(Spanned::new(value, token.text_range()));
        }
    }

    cells.extend(cell);
    cells
}
