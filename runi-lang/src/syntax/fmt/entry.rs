//! Splits a tree into entries: the parts that have lines of their own, with their comments.

use crate::syntax::tags::belongs_to_a_step;
use crate::syntax::{SyntaxKind, SyntaxNode, SyntaxProblem, SyntaxToken};
use rowan::{NodeOrToken, TextRange};

/// A comment on a line of its own.
pub(super) struct OwnLineComment {
    pub(super) blank_before: bool,
    pub(super) text: String,
    pub(super) is_indented: bool,
}

#[derive(Default)]
pub(super) enum EntryKind {
    /// Text with a problem. It is printed unchanged, with its indentation.
    Broken,
    /// The line of an item's keyword. The tags above it are entries of their own.
    Header(SyntaxNode),
    Docstring,
    /// Any line that is a node.
    Node(SyntaxNode),
    /// `become`. An empty one has the comments at the end of the file.
    #[default]
    Word,
}

#[derive(Default)]
pub(super) struct FormatEntry {
    pub(super) kind: EntryKind,
    /// The indentation that it gets, in characters.
    pub(super) indent: usize,
    pub(super) comments: Vec<OwnLineComment>,
    pub(super) blank_before: bool,
    /// The original text.
    pub(super) raw: String,
    /// Its column in the original.
    pub(super) column: usize,
    /// The comment at the end of its last line.
    pub(super) trailing: Option<String>,
    /// Whether it begins an item, which is preceded by a blank line.
    pub(super) begins_item: bool,
}

/// The entries of a file. The last one may consist of comments only.
pub(super) fn entries(root: &SyntaxNode, problems: &[SyntaxProblem]) -> Vec<FormatEntry> {
    let mut ranges: Vec<TextRange> = problems.iter().map(SyntaxProblem::range).collect();
    ranges.sort_by_key(|range| range.start());
    let mut reader = EntryReader {
        problems: ranges,
        entries: Vec::new(),
        comments: Vec::new(),
        newlines: 1,
        column: 0,
        end: 0,
        at_line_start: true,
    };
    reader.node(root);
    if !reader.comments.is_empty() {
        reader.entries.push(FormatEntry {
            comments: reader.comments,
            ..FormatEntry::default()
        });
    }
    reader.entries
}

struct EntryReader {
    problems: Vec<TextRange>,
    entries: Vec<FormatEntry>,
    /// The comments since the last entry.
    comments: Vec<OwnLineComment>,
    /// Line ends since the last token that was not whitespace.
    newlines: usize,
    /// Characters since the last line end.
    column: usize,
    /// The column at which the last entry ended.
    end: usize,
    /// Whether only whitespace precedes the current position on its line.
    at_line_start: bool,
}

impl EntryReader {
    fn node(&mut self, node: &SyntaxNode) {
        let item = node.kind();
        let header = header_range(node);
        let mut is_above_keyword = true;
        let mut is_first = !matches!(item, SyntaxKind::Root | SyntaxKind::Examples);
        let mut is_below_step = false;
        let mut is_below_table_name = false;

        for child in node.children_with_tokens() {
            let range = child.text_range();
            if !is_above_keyword && header.is_some_and(|header| range.end() <= header.end()) {
                continue;
            }

            match child {
                NodeOrToken::Token(token) if token.kind().is_trivia() => self.trivia(&token),
                NodeOrToken::Token(token) if token.kind().is_keyword() => {
                    is_above_keyword = false;
                    let indent = if item == SyntaxKind::Examples { 2 } else { 0 };
                    let range = header.unwrap_or(range);
                    let text = node
                        .text()
                        .slice(range - node.text_range().start())
                        .to_string();
                    self.entry(
                        EntryKind::Header(node.clone()),
                        indent,
                        text,
                        range,
                        is_first,
                    );
                }
                NodeOrToken::Token(token) => {
                    let (kind, indent) = match token.kind() {
                        SyntaxKind::Docstring => (EntryKind::Docstring, 2),
                        _ => (EntryKind::Word, 4),
                    };
                    self.entry(kind, indent, token.text().to_owned(), range, false);
                }
                NodeOrToken::Node(child) => {
                    let kind = child.kind();
                    if matches!(
                        kind,
                        SyntaxKind::Feature
                            | SyntaxKind::Contract
                            | SyntaxKind::Scenario
                            | SyntaxKind::StepDef
                            | SyntaxKind::Examples
                    ) {
                        self.node(&child);
                        continue;
                    }

                    let is_step_tag = kind == SyntaxKind::Tag
                        && belongs_to_a_step(&tag_name(&child), &child, is_below_step);
                    let indent = match (kind, item) {
                        (_, SyntaxKind::Root) | (SyntaxKind::Error, _) => None,
                        (SyntaxKind::Tag, _) if is_above_keyword => Some(0),
                        (SyntaxKind::Tag, SyntaxKind::Scenario) if is_below_step && is_step_tag => {
                            Some(4)
                        }
                        (SyntaxKind::Tag, SyntaxKind::Scenario) => Some(2),
                        (SyntaxKind::Table, SyntaxKind::Examples) if is_below_table_name => Some(6),
                        (_, SyntaxKind::Examples) => Some(4),
                        _ => Some(2),
                    };

                    is_below_table_name = kind == SyntaxKind::TableName;
                    if kind == SyntaxKind::Tag && !is_above_keyword {
                        is_below_step = tag_name(&child) == "step" || is_below_step && is_step_tag;
                    }

                    let begins_item = std::mem::take(&mut is_first)
                        && is_above_keyword
                        && kind == SyntaxKind::Tag;
                    let text = child.text().to_string();
                    let kind = if indent.is_none() {
                        EntryKind::Broken
                    } else {
                        EntryKind::Node(child)
                    };
                    self.entry(kind, indent.unwrap_or(0), text, range, begins_item);
                }
            }
        }
    }

    fn trivia(&mut self, token: &SyntaxToken) {
        match token.kind() {
            SyntaxKind::Newline => {
                self.newlines += 1;
                self.column = 0;
                self.at_line_start = true;
            }
            SyntaxKind::Comment => {
                let text = token.text().trim_end().to_owned();
                if self.newlines == 0
                    && self.comments.is_empty()
                    && let Some(entry) = self.entries.last_mut()
                {
                    entry.trailing = Some(text);
                    return;
                }

                self.comments.push(OwnLineComment {
                    blank_before: self.newlines > 1,
                    text,
                    is_indented: self.column > 0,
                });
                self.newlines = 0;
            }
            _ => self.column += token.text().trim_start_matches('\u{feff}').chars().count(),
        }
    }

    fn entry(
        &mut self,
        kind: EntryKind,
        indent: usize,
        raw: String,
        range: TextRange,
        begins_item: bool,
    ) {
        let is_broken = matches!(kind, EntryKind::Broken) || self.has_problem(range);
        let column = self.column;
        let at_line_start = std::mem::replace(&mut self.at_line_start, false);
        match raw.rfind('\n') {
            Some(at) => self.column = raw.get(at + 1..).unwrap_or_default().chars().count(),
            None => self.column += raw.chars().count(),
        }

        let gap = column.saturating_sub(std::mem::replace(&mut self.end, self.column));
        if is_broken
            && !at_line_start
            && let Some(entry) = self.entries.last_mut()
        {
            // Broken text must stay on its line, and so must the entry before it.
            entry.raw.push_str(&" ".repeat(gap));
            entry.raw.push_str(&raw);
            entry.kind = EntryKind::Broken;
            return;
        }

        self.entries.push(FormatEntry {
            kind: if is_broken { EntryKind::Broken } else { kind },
            indent,
            comments: std::mem::take(&mut self.comments),
            blank_before: self.newlines > 1,
            raw,
            column,
            trailing: None,
            begins_item,
        });
        self.newlines = 0;
    }

    /// Whether a problem touches a range.
    fn has_problem(&self, range: TextRange) -> bool {
        let after = self
            .problems
            .partition_point(|problem| problem.start() <= range.end());
        self.problems
            .get(..after)
            .unwrap_or_default()
            .iter()
            .any(|problem| problem.end() >= range.start())
    }
}

pub(super) fn tag_name(tag: &SyntaxNode) -> String {
    tag.first_token().map_or(String::new(), |token| {
        token.text().trim_start_matches('@').to_owned()
    })
}

/// From the keyword of an item to the end of its title or signature.
fn header_range(node: &SyntaxNode) -> Option<TextRange> {
    let keyword = node
        .children_with_tokens()
        .filter_map(NodeOrToken::into_token)
        .find(|token| token.kind().is_keyword())?;

    let start = keyword.text_range().start();
    let parts = node
        .children()
        .filter(|child| child.text_range().start() >= start)
        .take_while(|child| {
            matches!(
                child.kind(),
                SyntaxKind::Title
                    | SyntaxKind::Name
                    | SyntaxKind::VersionSuffix
                    | SyntaxKind::ParamList
                    | SyntaxKind::Needs
                    | SyntaxKind::Gives
                    | SyntaxKind::ArgList
            )
        });

    Some(parts.fold(keyword.text_range(), |range, part| {
        range.cover(part.text_range())
    }))
}
