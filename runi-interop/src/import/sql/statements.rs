//! Splits SQL into statements. A statement that cannot be parsed is a loss, because a real dump
//! always has some.

use super::tokens::tokens;
use super::{FORMAT, maps};
use crate::error::ImportError;
use crate::import::MAX_DEPTH;
use crate::loss::ConversionLoss;
use crate::sql::DdlDialect;
use sqlparser::ast::Statement;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The maximum number of tokens in a row without a comma. A chain of operators becomes a tree of
/// the same depth, and reading it must not overflow the stack.
const LONGEST_CHAIN: usize = 1_000;

/// Parses all statements. A statement that cannot be parsed is a loss. Also returns the first
/// error, if a table may be missing because of it. The caller reports this error only if it finds
/// no other table.
///
/// # Errors
/// A limit is exceeded.
pub(super) fn statements(
    text: &str,
    dialect: DdlDialect,
    losses: &mut Vec<ConversionLoss>,
) -> Result<(Vec<Statement>, Option<ImportError>), ImportError> {
    let (tokens, mut unreadable_table) = tokens(text, dialect.grammar(), losses);
    if deepest_nesting(&tokens) > MAX_DEPTH {
        return Err(ImportError::too_large(
            FORMAT,
            "brackets are nested more than 100 levels deep",
        ));
    }

    let mut found = Vec::new();
    for tokens in tokens.split(|token| token.token == Token::SemiColon) {
        let mut words = tokens
            .iter()
            .filter(|token| !matches!(token.token, Token::Whitespace(_)));
        let Some(line) = words.clone().next().map(|first| {
            u32::try_from(first.span.start.line)
                .ok()
                .filter(|line| *line > 0)
        }) else {
            continue;
        };

        let head: Vec<String> = words
            .by_ref()
            .take(5)
            .map(|token| token.token.to_string().to_lowercase())
            .collect();
        let first = head.first().map_or("", String::as_str);
        let table = first == "create" && head.iter().any(|word| word == "table");
        let table_name = if table {
            table_name(tokens)
        } else {
            String::new()
        };

        if longest_chain(tokens) > LONGEST_CHAIN {
            let message = format!(
                "the statement has more than {LONGEST_CHAIN} tokens in a row without a comma"
            );
            if table {
                return Err(ImportError::too_large(FORMAT, message));
            }
            losses.push(ConversionLoss {
                at: head.get(..2).unwrap_or_default().join(" "),
                message: format!("{message}; it is left out"),
                line,
            });
            continue;
        }

        // All dialects have the same syntax for comments, but the parser supports it only for some.
        let grammar = if first == "comment" {
            DdlDialect::Postgres.grammar()
        } else {
            dialect.grammar()
        };
        let mut tokens = if dialect == DdlDialect::DuckDb {
            maps::as_structs(tokens.to_vec())
        } else {
            tokens.to_vec()
        };
        if table {
            // The parser does not know these tables, which have the same columns as others.
            tokens.retain(|token| !is_word(&token.token, "unlogged"));
            quote_column_names(&mut tokens);
        }

        let mut parser = Parser::new(grammar).with_tokens_with_locations(tokens);
        let outcome = parser.parse_statement();
        let rest = parser.peek_token().token;
        let problem = match outcome {
            Ok(statement) if rest == Token::EOF => {
                found.push(statement);
                continue;
            }
            Ok(_) => format!("unexpected `{rest}` after the statement"),
            Err(error) => parser_message(&error),
        };

        if table {
            losses.push(ConversionLoss {
                at: table_name,
                message: format!("the table is left out: {problem}"),
                line,
            });
            unreadable_table.get_or_insert_with(|| ImportError::unreadable(FORMAT, problem, line));
        } else {
            let message = "the statement is ignored: it cannot be parsed".to_owned();
            losses.push(ConversionLoss {
                at: head.get(..2).unwrap_or_default().join(" "),
                message,
                line,
            });
        }
    }

    Ok((found, unreadable_table))
}

fn parser_message(error: &ParserError) -> String {
    let message = error.to_string();
    message
        .strip_prefix("sql parser error: ")
        .unwrap_or(&message)
        .to_owned()
}

fn is_word(token: &Token, wanted: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(wanted))
}

/// The name in a `create table` statement that may be invalid.
fn table_name(tokens: &[TokenWithSpan]) -> String {
    let tokens = tokens
        .iter()
        .map(|token| &token.token)
        .filter(|token| !matches!(token, Token::Whitespace(_)));
    let name = tokens.skip_while(|token| !is_word(token, "table")).skip(1);
    let name = name.skip_while(|token| {
        ["if", "not", "exists"]
            .iter()
            .any(|word| is_word(token, word))
    });
    name.take_while(|token| matches!(token, Token::Word(_) | Token::Period))
        .map(ToString::to_string)
        .collect()
}

/// Quotes columns that are called `key` or `index`. The parser reads `key text` as an index,
/// although an index has a list of columns: `key by_name (name)`.
fn quote_column_names(tokens: &mut [TokenWithSpan]) {
    let is_visible =
        |(_, token): &(usize, &TokenWithSpan)| !matches!(token.token, Token::Whitespace(_));
    let words: Vec<usize> = tokens
        .iter()
        .enumerate()
        .filter(is_visible)
        .map(|(at, _)| at)
        .collect();

    for (index, at) in words.iter().enumerate().skip(1) {
        let token = |offset: usize| {
            words
                .get(index + offset)
                .and_then(|at| tokens.get(*at))
                .map(|token| &token.token)
        };
        let before = words
            .get(index - 1)
            .and_then(|at| tokens.get(*at))
            .map(|token| &token.token);
        let starts_item = matches!(before, Some(Token::LParen | Token::Comma));
        let is_name =
            token(0).is_some_and(|token| is_word(token, "key") || is_word(token, "index"));
        // The length of a type is a number, and the columns of an index are names.
        let is_type = matches!(token(1), Some(Token::Word(word)) if word.keyword != Keyword::USING)
            && (token(2) != Some(&Token::LParen) || matches!(token(3), Some(Token::Number(..))))
            && !token(2).is_some_and(|token| is_word(token, "using"));

        if starts_item
            && is_name
            && is_type
            && let Some(Token::Word(word)) = tokens.get_mut(*at).map(|token| &mut token.token)
        {
            (word.quote_style, word.keyword) = (Some('"'), Keyword::NoKeyword);
        }
    }
}

/// The longest run of tokens at one level of brackets, without a comma between them.
fn longest_chain(tokens: &[TokenWithSpan]) -> usize {
    let mut counts = vec![0_usize];
    let mut longest_chain = 0;
    for token in tokens {
        match &token.token {
            Token::Whitespace(_) => continue,
            Token::Comma => counts.iter_mut().rev().take(1).for_each(|count| *count = 0),
            Token::LParen | Token::LBracket | Token::LBrace => counts.push(0),
            Token::RParen | Token::RBracket | Token::RBrace if counts.len() > 1 => {
                counts.pop();
            }
            _ => {}
        }
        if let Some(count) = counts.last_mut() {
            *count += 1;
            longest_chain = longest_chain.max(*count);
        }
    }
    longest_chain
}

/// The depth of nested brackets. `<` counts as a bracket after the name of a nested type.
fn deepest_nesting(tokens: &[TokenWithSpan]) -> usize {
    let (mut open, mut deepest_nesting) = (Vec::new(), 0);
    let mut nests = false;
    for token in tokens {
        match &token.token {
            Token::Whitespace(_) => continue,
            Token::SemiColon => open.clear(),
            Token::LParen | Token::LBracket | Token::LBrace => open.push(false),
            Token::RParen | Token::RBracket | Token::RBrace => drop(open.pop()),
            Token::Lt if nests => open.push(true),
            Token::Gt if open.last() == Some(&true) => drop(open.pop()),
            Token::ShiftRight if open.last() == Some(&true) => {
                open.pop();
                open.pop();
            }
            _ => {}
        }
        deepest_nesting = deepest_nesting.max(open.len());
        nests = matches!(
            &token.token,
            Token::Word(word)
                if ["array", "struct", "map"]
                    .iter()
                    .any(|name| word.value.eq_ignore_ascii_case(name))
        );
    }
    deepest_nesting
}
