//! Reads the tree without allocating.
//!
//! Each [`SyntaxNode`](crate::syntax::SyntaxNode) is an allocation, because it knows its parent.
//! Tags and their arguments make up most of a file, and reading them needs only offsets.

use crate::syntax::SyntaxKind;
use crate::syntax::kind::RuniLanguage;
use rowan::{GreenNodeData, GreenTokenData, Language, NodeOrToken, TextRange, TextSize};

/// A node and its offset in the file.
#[derive(Clone, Copy)]
pub(super) struct NodeCursor<'t> {
    green: &'t GreenNodeData,
    start: TextSize,
}

#[derive(Clone, Copy)]
pub(super) struct TokenCursor<'t> {
    pub(super) kind: SyntaxKind,
    pub(super) text: &'t str,
    pub(super) range: TextRange,
}

impl<'t> NodeCursor<'t> {
    pub(super) fn new(green: &'t GreenNodeData, start: TextSize) -> Self {
        Self { green, start }
    }

    pub(super) fn range(self) -> TextRange {
        TextRange::at(self.start, self.green.text_len())
    }

    /// The direct children of one kind.
    pub(super) fn children(self, kind: SyntaxKind) -> impl Iterator<Item = Self> {
        let kind = rowan::SyntaxKind::from(kind);
        self.elements()
            .filter_map(NodeOrToken::into_node)
            .filter(move |child| child.green.kind() == kind)
    }

    pub(super) fn child(self, kind: SyntaxKind) -> Option<Self> {
        self.children(kind).next()
    }

    /// The direct tokens, including trivia.
    pub(super) fn tokens(self) -> impl Iterator<Item = TokenCursor<'t>> {
        self.elements().filter_map(NodeOrToken::into_token)
    }

    fn elements(self) -> impl Iterator<Item = NodeOrToken<Self, TokenCursor<'t>>> {
        let mut offset = self.start;
        self.green.children().map(move |child| {
            let start = offset;
            match child {
                NodeOrToken::Node(node) => {
                    offset += node.text_len();
                    NodeOrToken::Node(Self::new(node, start))
                }
                NodeOrToken::Token(token) => {
                    offset += token.text_len();
                    NodeOrToken::Token(TokenCursor::new(token, start))
                }
            }
        })
    }
}

impl<'t> TokenCursor<'t> {
    fn new(green: &'t GreenTokenData, start: TextSize) -> Self {
        Self {
            kind: RuniLanguage::kind_from_raw(green.kind()),
            text: green.text(),
            range: TextRange::at(start, green.text_len()),
        }
    }
}
