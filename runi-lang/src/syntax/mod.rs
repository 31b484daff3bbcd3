//! Parser and formatter. Independent of salsa and SQL.
//!
//! [`parse`] never fails: it returns a tree that contains the whole text, and a list of problems.
//! `.contract` and `.dsl` files share one grammar; [`FileKind`] only decides which items are
//! allowed.
//!
//! Details that `docs/reference/language/syntax.md` leaves open:
//!
//! - **Tags above an item.** `@module`, `@herd`, `@accept` and unknown tags without arguments and
//!   body, such as `@nightly`, belong to the `Scenario:` or `Step:` below them; every other tag
//!   belongs to the item above it.
//! - **Parentheses after `@when`, `@then`, `@do`, `@rule`, `@assert`** are arguments only without a
//!   space before them: `@rule(on_fail=warn) "t": e` has arguments, `@then (a or b)` has none.
//! - **Quotes.** In `"…"`, `\"` and `\\` are escapes; any other backslash is literal, so that
//!   regular expressions need no doubling. SQL's doubled quotes (`"a""b"`, `'it''s'`) work too.
//! - **Titles are prose**: no comment can follow the title of a feature, a scenario or an example.
//! - **Examples.** In a scenario, `Given trades` (or `And trades`) above a table names the view
//!   that the table fills. `become` or `Then x` begins the expected output; `Then x` and `And x`
//!   name the sink (or `invalid`) of the next table. The name is the code span of the line, its
//!   quoted text, or the whole text. A narration line without a table after it ends the block. A
//!   cell is null when it is empty or a bare `null`; quotes keep spaces, pipes and the word null.
//! - **SQL comments** (`--`, `/* */`) stay in the SQL; `#` comments are replaced with spaces.

mod decode;
pub mod fmt;
pub mod kind;
mod lexer;
mod parser;
mod problem;
pub mod properties;
pub(crate) mod tags;
pub mod text;
pub mod write;

pub use decode::{MAX_BYTES, decode};
pub use kind::{SyntaxKind, SyntaxNode, SyntaxToken};
pub use parser::{MAX_PROBLEMS, parse};
pub use problem::SyntaxProblem;
pub use rowan::GreenNode;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileKind {
    /// `*.contract`.
    Contract,
    /// `*.dsl`.
    Feature,
}

impl FileKind {
    /// Determines the kind from the extension of `path`. `None` for other files.
    #[must_use]
    pub fn of(path: &str) -> Option<Self> {
        match path.rsplit_once('.')?.1 {
            "contract" => Some(Self::Contract),
            "dsl" => Some(Self::Feature),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedTree {
    /// The tree; shared and immutable.
    pub green: GreenNode,
    /// The problems in source order: at most [`MAX_PROBLEMS`], then one that counts the rest.
    pub problems: Vec<SyntaxProblem>,
}

impl ParsedTree {
    /// The tree with parents and offsets.
    #[must_use]
    pub fn syntax(&self) -> SyntaxNode {
        SyntaxNode::new_root(self.green.clone())
    }
}
