//! Prints entries in order, with alignment, indentation and blank lines.

use super::entry::{EntryKind, FormatEntry, tag_name};
use super::print;
use crate::syntax::{SyntaxKind, SyntaxNode};

/// Wider types do not affect the alignment of the other fields.
const WIDEST_TYPE: usize = 16;

struct TagWithBody {
    /// `@when`, with its arguments.
    head: String,
    /// `"title":`, or empty.
    title: String,
    body: String,
    /// The column of the body in the original.
    column: usize,
}

/// An entry before its columns are aligned with those of its neighbours.
enum UnalignedEntry {
    /// Finished lines. The first one has no indentation.
    Lines(String),
    /// Name, type, tags and description.
    Field([String; 4]),
    Tag(TagWithBody),
}

pub(super) fn print(mut entries: Vec<FormatEntry>) -> String {
    sort_step_tags(&mut entries);
    let unaligned_entries: Vec<UnalignedEntry> = entries.iter().map(unaligned).collect();
    let mut lines: Vec<String> = Vec::with_capacity(entries.len());
    while lines.len() < entries.len() {
        let group = lines.len()..group_end(&unaligned_entries, &entries, lines.len());
        let (Some(group_unaligned), Some(group_entries)) =
            (unaligned_entries.get(group.clone()), entries.get(group))
        else {
            break;
        };
        align(group_unaligned, group_entries, &mut lines);
    }
    assemble(&entries, &lines)
}

/// Sorts the tags of each step in the order `@when`, `@then`, `@do`. Comments move with their tags.
fn sort_step_tags(entries: &mut [FormatEntry]) {
    let rank = |entry: &FormatEntry| match &entry.kind {
        EntryKind::Node(node) if node.kind() == SyntaxKind::Tag => match tag_name(node).as_str() {
            "when" => Some(0),
            "then" => Some(1),
            "do" => Some(2),
            "on_fail" | "contract" if entry.indent == 4 => Some(3),
            _ => None,
        },
        _ => None,
    };

    let mut start = 0;
    while start < entries.len() {
        let length = entries
            .iter()
            .skip(start)
            .take_while(|entry| rank(entry).is_some())
            .count();
        if let Some(run) = entries.get_mut(start..start + length) {
            let blanks: Vec<bool> = run.iter().map(|entry| entry.blank_before).collect();
            run.sort_by_key(rank);
            for (entry, blank) in run.iter_mut().zip(blanks) {
                entry.blank_before = blank;
            }
        }

        start += length.max(1);
    }
}

fn unaligned(entry: &FormatEntry) -> UnalignedEntry {
    let lines = match &entry.kind {
        EntryKind::Broken => Some(entry.raw.clone()),
        EntryKind::Word => Some(entry.raw.trim().to_owned()),
        EntryKind::Docstring => None,
        EntryKind::Header(node) => header(node, &entry.raw),
        EntryKind::Node(node) => match node.kind() {
            SyntaxKind::Field | SyntaxKind::NestedField => match print::field(node) {
                Some(parts) => return UnalignedEntry::Field(parts),
                None => None,
            },
            SyntaxKind::Tag => match tag_with_body(node, entry) {
                Some(parts) => return UnalignedEntry::Tag(parts),
                None if print::has_body(node) => None,
                None => print::one_line(node),
            },
            SyntaxKind::Narration | SyntaxKind::TableName => print::narration(node),
            SyntaxKind::Table => {
                print::table(node).map(|rows| rows.join(&format!("\n{}", " ".repeat(entry.indent))))
            }
            _ => None,
        },
    };

    UnalignedEntry::Lines(lines.unwrap_or_else(|| {
        reindent(
            &entry.raw,
            entry.column,
            entry.indent,
            matches!(entry.kind, EntryKind::Docstring),
        )
    }))
}

fn header(node: &SyntaxNode, raw: &str) -> Option<String> {
    let mut out = String::new();
    let mut started = false;
    for child in node.children_with_tokens() {
        let text = match child {
            rowan::NodeOrToken::Token(token) if token.kind().is_keyword() => {
                started = true;
                token.text().to_owned()
            }
            rowan::NodeOrToken::Token(token) if started && token.kind() == SyntaxKind::Ident => {
                token.text().to_owned()
            }
            rowan::NodeOrToken::Node(part) if started => match part.kind() {
                SyntaxKind::Title => part.text().to_string(),
                SyntaxKind::Name | SyntaxKind::Needs | SyntaxKind::Gives | SyntaxKind::ArgList => {
                    print::one_line(&part)?
                }
                SyntaxKind::VersionSuffix | SyntaxKind::ParamList => {
                    out.push_str(&print::one_line(&part)?);
                    continue;
                }
                _ => break,
            },
            rowan::NodeOrToken::Token(token) if started && !token.kind().is_trivia() => break,
            _ => continue,
        };

        if !out.is_empty() {
            out.push(' ');
        }
        out.push_str(&text);
    }

    (!raw.contains('\n') && print::is_same_text(&out, raw)).then_some(out)
}

/// `None` when the tag has no body, or must stay unchanged.
fn tag_with_body(tag: &SyntaxNode, entry: &FormatEntry) -> Option<TagWithBody> {
    let mut parts = TagWithBody {
        head: String::new(),
        title: String::new(),
        body: String::new(),
        column: 0,
    };
    let mut body = None;
    for child in tag.children() {
        match child.kind() {
            SyntaxKind::ArgList => parts.head.push_str(&print::one_line(&child)?),
            SyntaxKind::TagTitle => parts.title = format!("{}:", child.text()),
            SyntaxKind::Body => body = Some(child),
            SyntaxKind::Route => {
                body = child
                    .children()
                    .find(|part| part.kind() == SyntaxKind::Body);
                parts.title = "when".to_owned();
            }
            _ => return None,
        }
    }

    let body = body?;
    let name = tag.first_token()?.text().to_owned();
    parts.head = format!("{name}{}", parts.head);
    parts.body = body.text().to_string();

    let start = usize::from(body.text_range().start() - tag.text_range().start());
    let before = entry.raw.get(..start)?;
    parts.column = match before.rsplit_once('\n') {
        Some((_, line)) => line.chars().count(),
        None => entry.column + before.chars().count(),
    };

    let whole = format!("{}{}{}", parts.head, parts.title, parts.body);
    (!before.contains('#') && print::is_same_text(&whole, &entry.raw)).then_some(parts)
}

/// The end of the group of entries whose columns are aligned with each other.
fn group_end(unaligned_entries: &[UnalignedEntry], entries: &[FormatEntry], start: usize) -> usize {
    let indent = entries.get(start).map(|entry| entry.indent);
    let is_similar =
        |index: usize| match (unaligned_entries.get(start), unaligned_entries.get(index)) {
            (Some(UnalignedEntry::Field(_)), Some(UnalignedEntry::Field(_))) => true,
            (Some(UnalignedEntry::Tag(first)), Some(UnalignedEntry::Tag(other))) => {
                is_clause(first) && is_clause(other) || is_rule(first) && first.head == other.head
            }
            _ => false,
        };
    let is_in_group =
        |index: usize| is_similar(index) && entries.get(index).map(|entry| entry.indent) == indent;
    (start + 1..unaligned_entries.len())
        .find(|index| !is_in_group(*index))
        .unwrap_or(unaligned_entries.len())
}

/// Whether a tag is aligned with the others of its step.
fn is_clause(tag: &TagWithBody) -> bool {
    matches!(tag.head.as_str(), "@when" | "@then" | "@do")
}

fn is_rule(tag: &TagWithBody) -> bool {
    tag.head.starts_with("@rule") || tag.head.starts_with("@assert")
}

fn width(text: &str) -> usize {
    text.chars().count()
}

/// Appends the text of each entry of a group.
fn align(unaligned_entries: &[UnalignedEntry], entries: &[FormatEntry], out: &mut Vec<String>) {
    let fields = || {
        unaligned_entries.iter().filter_map(|text| {
            if let UnalignedEntry::Field(parts) = text {
                Some(parts)
            } else {
                None
            }
        })
    };
    let tags = || {
        unaligned_entries.iter().filter_map(|text| {
            if let UnalignedEntry::Tag(parts) = text {
                Some(parts)
            } else {
                None
            }
        })
    };

    let names = fields().map(|[name, ..]| width(name)).max().unwrap_or(0);
    let types = fields()
        .map(|[_, ty, ..]| width(ty))
        .filter(|width| *width <= WIDEST_TYPE)
        .max()
        .unwrap_or(0);
    let labels = fields()
        .filter(|parts| !parts[3].is_empty())
        .map(|[_, _, tags, _]| width(tags))
        .max()
        .unwrap_or(0);
    let titles = tags().map(|tag| width(&tag.title)).max().unwrap_or(0);

    for (text, entry) in unaligned_entries.iter().zip(entries) {
        out.push(match text {
            UnalignedEntry::Lines(text) => text.clone(),
            UnalignedEntry::Field([name, ty, tags, description]) => {
                let mut line = format!("{name:<names$}  {ty:<types$}");
                if !tags.is_empty() || !description.is_empty() {
                    line.push_str("  ");
                    line.push_str(tags);
                }
                if !description.is_empty() {
                    let gap = labels.saturating_sub(width(tags)) + if labels == 0 { 0 } else { 2 };
                    line.push_str(&" ".repeat(gap));
                    line.push_str(description);
                }
                line.trim_end().to_owned()
            }
            UnalignedEntry::Tag(tag) => {
                let heads = if is_clause(tag) { "@when".len() } else { 0 };
                let mut line = format!("{:<heads$} ", tag.head);
                if !tag.title.is_empty() {
                    line.push_str(&tag.title);
                    line.push_str(&" ".repeat(titles.saturating_sub(width(&tag.title)) + 1));
                }
                let column = entry.indent + width(&line);
                line.push_str(&reindent(&tag.body, tag.column, column, false));
                line
            }
        });
    }
}

/// Moves the lines after the first by as much as the first. With `all_or_none`, none of them moves
/// if one has too little indentation.
fn reindent(text: &str, from: usize, to: usize, all_or_none: bool) -> String {
    let blanks = |line: &str| line.chars().take_while(|c| *c == ' ' || *c == '\t').count();
    let mut lines = text.lines();
    let mut out = lines
        .next()
        .unwrap_or_default()
        .trim_end_matches([' ', '\t'])
        .to_owned();

    let rest: Vec<&str> = lines.collect();
    let back = from.saturating_sub(to);
    let is_stuck = all_or_none
        && rest
            .iter()
            .any(|line| !line.trim().is_empty() && blanks(line) < back);

    for line in rest {
        out.push('\n');
        let line = line.trim_end_matches([' ', '\t']);
        if line.is_empty() || is_stuck {
            out.push_str(line);
        } else if to >= from {
            out.push_str(&" ".repeat(to - from));
            out.push_str(line);
        } else {
            out.push_str(line.get(blanks(line).min(back)..).unwrap_or(line));
        }
    }

    out
}

fn assemble(entries: &[FormatEntry], lines: &[String]) -> String {
    let mut out = String::new();
    let mut line = |blank: bool, indent: usize, text: &str| {
        if blank && !out.is_empty() {
            out.push('\n');
        }
        if !text.is_empty() {
            out.push_str(&" ".repeat(indent));
        }
        out.push_str(text);

        // Broken text that reaches the end of the file includes its last line break.
        if !text.ends_with('\n') {
            out.push('\n');
        }
    };

    for (index, (entry, text)) in entries.iter().zip(lines).enumerate() {
        // The last entry may consist of comments only.
        let has_text = !text.is_empty();
        let is_broken = matches!(entry.kind, EntryKind::Broken);
        let mut blank = entry.begins_item;
        for comment in &entry.comments {
            let is_indented = comment.is_indented && index > 0;
            // Indented comments above an item belong to the item before it.
            let is_of_previous = entry.begins_item && is_indented;
            let indent = if has_text && !is_broken && !is_of_previous {
                entry.indent
            } else if is_indented {
                2
            } else {
                0
            };
            line(
                comment.blank_before || blank && !is_of_previous,
                indent,
                &comment.text,
            );
            blank = blank && is_of_previous;
        }

        if !has_text {
            continue;
        }

        let indent = if is_broken {
            entry.column
        } else {
            entry.indent
        };
        let text = match &entry.trailing {
            Some(comment) => format!("{text}  {comment}"),
            None => text.clone(),
        };
        line(entry.blank_before || blank, indent, &text);
    }

    out
}
