//! Builds green trees.
//!
//! Rowan's own builder interns all tokens and small nodes in hash tables, which saves memory for
//! trees that are kept. Most of our trees are dropped as soon as they are lowered, so a small
//! direct-mapped cache of tokens is enough, and is faster.

use crate::syntax::kind::SyntaxKind;
use rowan::{GreenNode, GreenToken, NodeOrToken};
use rustc_hash::FxHasher;
use std::hash::Hasher;

/// The number of tokens that the cache holds.
const CACHED_TOKENS: usize = 1024;

/// Longer tokens seldom repeat, and would make the size of the cache unbounded.
const MAX_CACHED_BYTES: usize = 32;

/// Builds one tree after another, and shares recent tokens between them.
pub(super) struct TreeBuilder {
    /// The open nodes, each with the index of its first child in `children`.
    parents: Vec<(SyntaxKind, usize)>,
    children: Vec<NodeOrToken<GreenNode, GreenToken>>,
    /// Indexed by the hash of the text. A collision replaces the older token.
    recent_tokens: Vec<Option<GreenToken>>,
}

impl Default for TreeBuilder {
    fn default() -> Self {
        Self {
            parents: Vec::new(),
            children: Vec::new(),
            recent_tokens: vec![None; CACHED_TOKENS],
        }
    }
}

impl TreeBuilder {
    pub(super) fn start_node(&mut self, kind: SyntaxKind) {
        self.parents.push((kind, self.children.len()));
    }

    pub(super) fn finish_node(&mut self) {
        if let Some((kind, first_child)) = self.parents.pop() {
            let node = GreenNode::new(kind.into(), self.children.drain(first_child..));
            self.children.push(NodeOrToken::Node(node));
        }
    }

    pub(super) fn token(&mut self, kind: SyntaxKind, text: &str) {
        let token = self.shared_token(kind.into(), text);
        self.children.push(NodeOrToken::Token(token));
    }

    /// Returns a root with everything that was added since the last call.
    pub(super) fn finish_root(&mut self) -> GreenNode {
        debug_assert!(self.parents.is_empty(), "a node was not finished");
        GreenNode::new(SyntaxKind::Root.into(), self.children.drain(..))
    }

    fn shared_token(&mut self, kind: rowan::SyntaxKind, text: &str) -> GreenToken {
        if text.len() > MAX_CACHED_BYTES {
            return GreenToken::new(kind, text);
        }

        let mut hasher = FxHasher::default();
        hasher.write(text.as_bytes());
        let slot = &mut self.recent_tokens[hasher.finish() as usize % CACHED_TOKENS];

        if let Some(token) = slot.as_ref()
            && token.kind() == kind
            && token.text() == text
        {
            return GreenToken::clone(token);
        }

        let token = GreenToken::new(kind, text);
        *slot = Some(token.clone());
        token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_equal_those_of_rowan_despite_collisions() {
        let mut builder = TreeBuilder::default();
        let mut expected = rowan::GreenNodeBuilder::new();
        expected.start_node(SyntaxKind::Root.into());

        for number in 0..3 * CACHED_TOKENS {
            let text = number.to_string().repeat(1 + number % 12);
            builder.start_node(SyntaxKind::Body);
            expected.start_node(SyntaxKind::Body.into());
            for kind in [SyntaxKind::Ident, SyntaxKind::Ident, SyntaxKind::Comment] {
                builder.token(kind, &text);
                expected.token(kind.into(), &text);
            }
            builder.finish_node();
            expected.finish_node();
        }

        expected.finish_node();
        assert_eq!(builder.finish_root(), expected.finish());
        assert_eq!(builder.finish_root().children().len(), 0);
    }
}
