//! One contract or feature file with its tree and its model, and helpers for trees.

use super::WorkspaceAnalysis;
use crate::ast::{FeatureFile, ScenarioDef, StepUse};
use crate::check::{StepEntry, definition_of};
use crate::lower::{LoweredFile, children, read_model};
use crate::syntax::text::unquote;
use crate::syntax::{self, FileKind, SyntaxKind, SyntaxNode, SyntaxToken};
use crate::workspace::{PipelineLookup, Workspace};
use rowan::{NodeOrToken, TextRange, TextSize};
use runi_model::sql::SqlEngine;
use std::sync::Arc;

pub(super) struct EditorDocument<'a> {
    pub(super) path: &'a str,
    pub(super) text: Arc<str>,
    pub(super) tree: SyntaxNode,
    pub(super) model: Arc<LoweredFile>,
    pub(super) workspace: &'a Workspace,
    pub(super) lookup: PipelineLookup<'a>,
    pub(super) engine: &'a dyn SqlEngine,
}

impl WorkspaceAnalysis {
    /// Parses the file at `path`. `None` unless it is a readable contract or feature file.
    pub(super) fn document<'a>(&'a self, path: &'a str) -> Option<EditorDocument<'a>> {
        let kind = FileKind::of(path)?;
        let workspace = &self.current.workspace;
        let text = self
            .text(path)
            .filter(|text| syntax::decode(text.as_bytes()).1.is_none())?;
        let checked = workspace
            .loaded_text(path)
            .filter(|loaded| *loaded == text)
            .and_then(|_| workspace.model(path));
        let model = checked.unwrap_or_else(|| Arc::new(read_model(path, kind, &text)));
        let tree = syntax::parse(&text, kind).syntax();
        Some(EditorDocument {
            path,
            text,
            tree,
            model,
            workspace,
            lookup: workspace.lookup(),
            engine: self.settings.engine.as_ref(),
        })
    }
}

impl EditorDocument<'_> {
    pub(super) fn feature(&self) -> Option<&FeatureFile> {
        self.model.items.feature().map(Arc::as_ref)
    }

    pub(super) fn slice(&self, range: TextRange) -> &str {
        self.text
            .get(std::ops::Range::<usize>::from(range))
            .unwrap_or_default()
    }

    /// The range of `name` inside `range`, which may also have quotes or a version.
    pub(super) fn range_of(&self, name: &str, range: TextRange) -> Option<TextRange> {
        let (before, _) = self.slice(range).split_once(name)?;
        Some(TextRange::at(
            range.start() + TextSize::of(before),
            TextSize::of(name),
        ))
    }

    /// The reusable step that a step uses.
    pub(super) fn definition_of(
        &self,
        scenario: &ScenarioDef,
        step: &StepUse,
    ) -> Option<Arc<StepEntry>> {
        definition_of(
            self.path,
            self.feature()?,
            (scenario, step),
            &self.lookup,
            self.engine,
        )
    }

    /// The token with the character before `offset`.
    pub(super) fn token_before(&self, offset: TextSize) -> Option<SyntaxToken> {
        let is_inside = offset > TextSize::new(0) && offset <= self.tree.text_range().end();
        is_inside.then(|| tokens(&self.tree).find(|token| token.text_range().end() >= offset))?
    }
}

pub(super) fn tokens(node: &SyntaxNode) -> impl Iterator<Item = SyntaxToken> + use<> {
    node.descendants_with_tokens()
        .filter_map(NodeOrToken::into_token)
}

/// The text of the first child of this kind, without quotes, and its range.
pub(super) fn child_text(node: &SyntaxNode, kind: SyntaxKind) -> Option<(String, TextRange)> {
    children(node, kind)
        .next()
        .map(|child| (unquote(&child.to_string()), child.text_range()))
}

/// The name of a tag, without `@`.
pub(super) fn tag_name(tag: &SyntaxNode) -> String {
    let name = tokens(tag).find(|token| token.kind() == SyntaxKind::TagName);
    name.map(|token| token.text().trim_start_matches('@').to_owned())
        .unwrap_or_default()
}

/// The name (possibly empty), value and value range of each argument that has a value.
pub(super) fn arguments(tag: &SyntaxNode) -> Vec<(String, String, TextRange)> {
    let argument = |arg: SyntaxNode| {
        let (value, range) = child_text(&arg, SyntaxKind::Value)?;
        Some((
            child_text(&arg, SyntaxKind::Name)
                .map(|(name, _)| name)
                .unwrap_or_default(),
            value,
            range,
        ))
    };
    children(tag, SyntaxKind::ArgList)
        .flat_map(|list| children(&list, SyntaxKind::Arg))
        .filter_map(argument)
        .collect()
}

/// An SQL token.
pub(super) struct SqlWord {
    /// Without double quotes.
    pub(super) text: String,
    pub(super) range: TextRange,
    kind: SyntaxKind,
}

impl SqlWord {
    pub(super) fn is_name(&self) -> bool {
        matches!(
            self.kind,
            SyntaxKind::Ident | SyntaxKind::DoubleQuoted | SyntaxKind::Param
        )
    }

    /// Whether it is this keyword or sign.
    pub(super) fn is(&self, word: &str) -> bool {
        self.kind != SyntaxKind::DoubleQuoted && self.text.eq_ignore_ascii_case(word)
    }
}

/// Tokenizes SQL that begins at offset `start`, skipping comments. It is lexed again, because the
/// tree has a code span as a single token.
pub(super) fn words(sql: &str, start: TextSize) -> Vec<SqlWord> {
    const BEFORE: &str = "@do ";
    let tree = syntax::parse(&format!("{BEFORE}{sql}"), FileKind::Feature).syntax();
    let word = |token: SyntaxToken| {
        let range = token.text_range().checked_sub(TextSize::of(BEFORE))? + start;
        let text = if token.kind() == SyntaxKind::DoubleQuoted {
            unquote(token.text())
        } else {
            token.text().to_owned()
        };
        Some(SqlWord {
            text,
            range,
            kind: token.kind(),
        })
    };
    tokens(&tree)
        .filter(|token| !token.kind().is_trivia() && token.kind() != SyntaxKind::SqlComment)
        .filter_map(word)
        .collect()
}
