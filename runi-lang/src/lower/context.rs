//! The state of lowering, and accessors for nodes.

use super::args::{self, TagNode};
use crate::ast::{ItemSpans, Spanned};
use crate::syntax::text::{dedent, unquote};
use crate::syntax::{MAX_PROBLEMS, ParsedTree, SyntaxKind, SyntaxNode, SyntaxToken};
use rowan::{TextRange, TextSize};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::syntax as codes;
use rustc_hash::FxHashMap;

/// The file's path and its diagnostics so far.
pub(super) struct LowerContext<'a> {
    path: &'a str,
    diagnostics: Vec<Diagnostic>,
    /// How many of them the parser reported.
    parsed: usize,
    /// The offsets of the parser's problems, sorted.
    problem_offsets: Vec<TextSize>,
    /// The number of problems beyond the reporting limit.
    unreported: usize,
    /// The last tag with an unknown argument. Its missing arguments are not reported.
    pub(super) misnamed: Option<TextRange>,
}

impl<'a> LowerContext<'a> {
    pub(super) fn new(path: &'a str, parse: &ParsedTree) -> Self {
        let diagnostics: Vec<Diagnostic> = parse
            .problems
            .iter()
            .cloned()
            .map(|problem| problem.into_diagnostic(path))
            .collect();
        let parsed = diagnostics.len();
        let mut problem_offsets: Vec<TextSize> = parse
            .problems
            .iter()
            .map(|problem| problem.range().start())
            .collect();
        problem_offsets.sort_unstable();
        Self {
            path,
            diagnostics,
            parsed,
            problem_offsets,
            unreported: 0,
            misnamed: None,
        }
    }

    /// The parser's problems and at most [`MAX_PROBLEMS`] others, with a count of the rest.
    pub(super) fn finish(mut self) -> Vec<Diagnostic> {
        if self.unreported > 0 {
            self.diagnostics
                .retain(|diagnostic| diagnostic.code != codes::TOO_MANY_PROBLEMS.id);
            self.diagnostics.push(codes::too_many_problems(
                DiagnosticSpan::file(self.path),
                self.unreported,
            ));
        }
        self.diagnostics
    }

    pub(super) fn span(&self, range: TextRange) -> DiagnosticSpan {
        DiagnosticSpan::range(self.path, range)
    }

    /// Whether the parser reported a problem in this range. Missing parts are then not reported
    /// again.
    pub(super) fn is_damaged(&self, range: TextRange) -> bool {
        let first = self
            .problem_offsets
            .partition_point(|start| *start < range.start());
        self.problem_offsets
            .get(first)
            .is_some_and(|start| *start <= range.end())
    }

    pub(super) fn report(&mut self, diagnostic: Diagnostic) {
        if self.diagnostics.len() < self.parsed + MAX_PROBLEMS {
            self.diagnostics.push(diagnostic);
        } else {
            self.unreported += 1;
        }
    }

    pub(super) fn duplicate(&mut self, range: TextRange, what: &str, first: TextRange) {
        self.report(codes::duplicate(self.span(range), what, self.span(first)));
    }

    pub(super) fn misplaced(&mut self, tag: &TagNode, help: &str) {
        self.report(codes::misplaced_tag(
            self.span(tag.name_range),
            &format!("@{}", tag.name),
            help,
        ));
    }

    /// Reports a value that cannot be parsed. `what` names the kind of value, and `wanted`
    /// describes its form.
    pub(super) fn invalid(&mut self, value: &Spanned<String>, what: &str, wanted: &str) {
        self.report(codes::invalid_value(
            self.span(value.range),
            what,
            &value.value,
            wanted,
        ));
    }

    pub(super) fn unexpected(&mut self, range: TextRange, what: &str, help: &str) {
        self.report(codes::unexpected_text(self.span(range), what, help));
    }

    /// Records the range of an item. Reports a duplicate and returns false for it.
    pub(super) fn declare(
        &mut self,
        spans: &mut ItemSpans,
        key: String,
        range: TextRange,
        what: &str,
    ) -> bool {
        if let Some(first) = spans.get(&key) {
            let name = key.rsplit('/').next().unwrap_or_default();
            self.duplicate(range, &format!("{what} `{name}`"), first);
            return false;
        }
        spans.0.insert(key, range);
        true
    }

    /// Records the range of a tag that may appear once. Reports a duplicate and returns false for
    /// it.
    pub(super) fn declare_tag(
        &mut self,
        spans: &mut ItemSpans,
        key: String,
        tag: &TagNode,
    ) -> bool {
        if let Some(first) = spans.get(&key) {
            self.duplicate(tag.name_range, &format!("`@{}`", tag.name), first);
            return false;
        }
        spans.0.insert(key, tag.range());
        true
    }

    /// Records a name in a list. Reports a duplicate and returns false for it.
    pub(super) fn declare_in(
        &mut self,
        seen: &mut SeenNames,
        name: &str,
        range: TextRange,
        what: &str,
    ) -> bool {
        let Some(first) = seen.insert(name, range) else {
            return true;
        };
        self.duplicate(range, &format!("{what} `{name}`"), first);
        false
    }
}

/// The names in a list, with the range of their first occurrence.
#[derive(Default)]
pub(super) struct SeenNames(FxHashMap<String, TextRange>);

impl SeenNames {
    /// Records a name. Returns the range of its first occurrence if there was one.
    pub(super) fn insert(&mut self, name: &str, range: TextRange) -> Option<TextRange> {
        if let Some(first) = self.0.get(name) {
            return Some(*first);
        }
        self.0.insert(name.to_owned(), range);
        None
    }
}

pub(crate) fn children(
    node: &SyntaxNode,
    kind: SyntaxKind,
) -> impl Iterator<Item = SyntaxNode> + use<> {
    node.children().by_kind(move |found| found == kind)
}

pub(super) fn child(node: &SyntaxNode, kind: SyntaxKind) -> Option<SyntaxNode> {
    node.first_child_by_kind(&|found| found == kind)
}

/// The direct tokens of a node, without trivia.
pub(super) fn tokens(node: &SyntaxNode) -> impl Iterator<Item = SyntaxToken> + use<> {
    node.children_with_tokens()
        .by_kind(|kind| !kind.is_trivia())
        .filter_map(rowan::NodeOrToken::into_token)
}

/// The text of a token without its quotes.
pub(super) fn unquoted(token: &SyntaxToken) -> Spanned<String> {
    Spanned::new(unquote(token.text()), token.text_range())
}

pub(super) fn name(node: &SyntaxNode) -> Option<Spanned<String>> {
    Some(unquoted(&child(node, SyntaxKind::Name)?.first_token()?))
}

pub(super) fn title(node: &SyntaxNode) -> Option<Spanned<String>> {
    let title = child(node, SyntaxKind::Title)?;
    Some(Spanned::new(title.text().to_string(), title.text_range()))
}

pub(super) fn doc(node: &SyntaxNode) -> String {
    node.first_child_or_token_by_kind(&|kind| kind == SyntaxKind::Docstring)
        .and_then(rowan::NodeOrToken::into_token)
        .map_or(String::new(), |token| dedent(token.text()))
}

pub(super) fn tags(node: &SyntaxNode) -> Vec<TagNode> {
    children(node, SyntaxKind::Tag)
        .filter_map(|child| args::tag(&child))
        .collect()
}
