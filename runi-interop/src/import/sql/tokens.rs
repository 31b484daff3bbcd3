//! Splits SQL into tokens. Dumps also have parts that are not SQL, such as the rows of a table,
//! which are skipped.

use super::FORMAT;
use crate::error::ImportError;
use crate::loss::ConversionLoss;
use sqlparser::dialect::Dialect as Grammar;
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};
use std::borrow::Cow;

/// The maximum number of statements that fail to tokenize. Each one restarts the tokenizer, so the
/// rest of the input is skipped after this many.
const MAX_ERRORS: usize = 100;

/// Tokenizes SQL. A statement that cannot be tokenized is a loss. Also returns the first such
/// error, which matters only if no table is found.
pub(super) fn tokens(
    text: &str,
    grammar: &dyn Grammar,
    losses: &mut Vec<ConversionLoss>,
) -> (Vec<TokenWithSpan>, Option<ImportError>) {
    let text = without_client_input(text);
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let (mut tokens, mut first_error) = (Vec::new(), None);
    let mut start = 0;

    for _ in 0..MAX_ERRORS {
        let rest: String = lines.get(start..).unwrap_or_default().concat();
        let complete = tokens.len();
        let moved = |mut token: TokenWithSpan| {
            token.span.start.line += start as u64;
            token.span.end.line += start as u64;
            token
        };
        let Err(error) = Tokenizer::new(grammar, &rest)
            .tokenize_with_location_into_buf_with_mapper(&mut tokens, moved)
        else {
            break;
        };

        // Only the tokens of complete statements are kept, and the text is read again after the end
        // of this one.
        let end = tokens
            .iter()
            .skip(complete)
            .rposition(|token: &TokenWithSpan| token.token == Token::SemiColon);
        tokens.truncate(complete + end.map_or(0, |end| end + 1));

        let failed = start
            + usize::try_from(error.location.line)
                .unwrap_or(usize::MAX)
                .saturating_sub(1);
        let line = u32::try_from(failed + 1).ok();
        losses.push(ConversionLoss {
            at: "the source".to_owned(),
            message: format!("a statement is ignored: {}", error.message),
            line,
        });
        first_error.get_or_insert_with(|| ImportError::unreadable(FORMAT, error.message, line));

        let ends = lines
            .iter()
            .skip(failed)
            .position(|line| line.trim_end().ends_with(';'));
        start = ends.map_or(lines.len(), |ends| failed + ends + 1);
    }

    (tokens, first_error)
}

/// Blanks out input that `psql` handles itself: meta-commands such as `\restrict`, and `copy … from
/// stdin;` with its rows.
fn without_client_input(text: &str) -> Cow<'_, str> {
    if !text.lines().any(|line| line.starts_with('\\')) {
        return Cow::Borrowed(text);
    }
    let mut in_rows = false;
    let mut out = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        if in_rows || line.starts_with('\\') {
            in_rows &= line.trim_end() != "\\.";
            out.push('\n');
            continue;
        }
        let lower = line.trim_end().to_ascii_lowercase();
        in_rows = lower.starts_with("copy ") && lower.ends_with("from stdin;");
        out.push_str(if in_rows { "\n" } else { line });
    }
    Cow::Owned(out)
}
