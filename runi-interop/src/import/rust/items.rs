//! Finds the type declarations in the tokens of a file, without parsing anything else.

use proc_macro2::{Delimiter, Ident, Span, TokenStream, TokenTree};

/// The deepest nesting of brackets in a type, including `<` and `>`.
const MAX_DEPTH: usize = 100;
/// The maximum number of tokens between two commas. Real fields are much shorter, and the limit
/// also bounds the recursion of the parser.
const MAX_TOKENS: usize = 4_000;

/// A declaration of a type.
pub(super) enum RustTypeItem {
    Struct(syn::ItemStruct),
    Enum(syn::ItemEnum),
    Type(syn::ItemType),
}

impl RustTypeItem {
    pub(super) fn name(&self) -> &Ident {
        match self {
            Self::Struct(item) => &item.ident,
            Self::Enum(item) => &item.ident,
            Self::Type(item) => &item.ident,
        }
    }
}

/// The position of a syntax error, and its message.
type SyntaxError = (Span, String);

/// Finds all types that a file declares, including those in modules, except for tests. Also returns
/// the names of types with an `impl Serialize`.
pub(super) fn find(tokens: TokenStream) -> Result<(Vec<RustTypeItem>, Vec<String>), SyntaxError> {
    let mut found = Vec::new();
    let mut serialized = Vec::new();
    // This is a loop, not a recursion, since modules can be nested to any depth.
    let mut todo = vec![tokens];
    while let Some(tokens) = todo.pop() {
        let mut item: Vec<TokenTree> = Vec::new();
        let mut word = None;
        let mut angles = 0_usize;
        let mut arrow = false;

        for token in tokens {
            let mut ends = false;
            match &token {
                TokenTree::Ident(ident) if word.is_none() => {
                    let ident = ident.to_string();
                    if matches!(ident.as_str(), "struct" | "enum" | "type" | "mod" | "impl") {
                        word = Some(ident);
                    } else if !matches!(
                        ident.as_str(),
                        "pub" | "unsafe" | "crate" | "in" | "super" | "self"
                    ) {
                        word = Some(String::new());
                    }
                }
                TokenTree::Punct(punct) => {
                    match punct.as_char() {
                        ';' => ends = true,
                        '<' => angles += 1,
                        '>' if !arrow => angles = angles.saturating_sub(1),
                        _ => {}
                    }
                    arrow = matches!(punct.as_char(), '-' | '=');
                }
                TokenTree::Group(group) if group.delimiter() == Delimiter::Brace && angles == 0 => {
                    ends = true
                }
                _ => {}
            }

            // This includes the inner attributes of the file. `without_inner` removes them.
            item.push(token);
            if !ends {
                continue;
            }

            let whole = std::mem::take(&mut item);
            angles = 0;
            match word.take().as_deref() {
                Some("struct") => found.push(RustTypeItem::Struct(parse(whole)?)),
                Some("enum") => found.push(RustTypeItem::Enum(parse(whole)?)),
                Some("type") => found.push(RustTypeItem::Type(parse(whole)?)),
                Some("mod") if !is_test(&whole) => {
                    if let Some(TokenTree::Group(group)) = whole.last() {
                        todo.push(group.stream());
                    }
                }
                Some("impl") => serialized.extend(serialized_type(&whole)),
                _ => {}
            }
        }
    }

    found.sort_by_key(|item| item.name().span().byte_range().start);
    Ok((found, serialized))
}

/// The name of the type in `impl Serialize for …`.
fn serialized_type(item: &[TokenTree]) -> Option<String> {
    let is_word =
        |token: &TokenTree, word: &str| matches!(token, TokenTree::Ident(ident) if ident == word);
    let start = item.windows(2).position(
        |pair| matches!(pair, [name, next] if is_word(name, "Serialize") && is_word(next, "for")),
    )?;
    // A path ends with the name. Parameters of the type follow in `<…>`.
    let path = item.iter().skip(start + 2).take_while(|token| match token {
        TokenTree::Ident(ident) => ident != "where",
        TokenTree::Punct(punct) => matches!(punct.as_char(), ':' | '&'),
        _ => false,
    });
    path.filter_map(|token| {
        if let TokenTree::Ident(ident) = token {
            Some(ident.to_string())
        } else {
            None
        }
    })
    .last()
}

/// Whether an item has the attribute `#[cfg(test)]`.
fn is_test(item: &[TokenTree]) -> bool {
    item.iter().any(|token| match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket => {
            let mut inner = group.stream().into_iter();
            let cfg = matches!(inner.next(), Some(TokenTree::Ident(ident)) if ident == "cfg");
            let is_test_flag =
                |token: TokenTree| matches!(token, TokenTree::Ident(ident) if ident == "test");
            match inner.next() {
                Some(TokenTree::Group(of)) if cfg => of.stream().into_iter().any(is_test_flag),
                _ => false,
            }
        }
        _ => false,
    })
}

fn parse<T: syn::parse::Parse>(item: Vec<TokenTree>) -> Result<T, SyntaxError> {
    let start = item.first().map_or_else(Span::call_site, TokenTree::span);
    let item: TokenStream = without_inner(item).into_iter().collect();
    if !is_shallow(&item) {
        return Err((
            start,
            "this item is nested too deeply, or has a field that is too long".to_owned(),
        ));
    }
    syn::parse2(item).map_err(|error| (error.span(), error.to_string()))
}

/// Removes the inner attributes of the file, which come before its first item.
fn without_inner(item: Vec<TokenTree>) -> Vec<TokenTree> {
    let is = |token: Option<&TokenTree>, c: char| {
        matches!(
            token,
            Some(TokenTree::Punct(punct)) if punct.as_char() == c
        )
    };
    let mut out = Vec::with_capacity(item.len());
    let mut at = 0;
    while let Some(token) = item.get(at) {
        let inner = is(Some(token), '#')
            && is(item.get(at + 1), '!')
            && matches!(item.get(at + 2), Some(TokenTree::Group(_)));
        if inner {
            at += 3;
        } else {
            out.push(token.clone());
            at += 1;
        }
    }
    out
}

/// Whether an item is flat enough for the recursive parser.
fn is_shallow(item: &TokenStream) -> bool {
    let mut todo = vec![(item.clone(), 0)];
    while let Some((tokens, depth)) = todo.pop() {
        let (mut angles, mut since, mut signs) = (0_usize, 0_usize, 0_usize);
        for token in tokens {
            since += 1;
            match token {
                TokenTree::Group(group) => {
                    if depth + angles >= MAX_DEPTH {
                        return false;
                    }
                    todo.push((group.stream(), depth + angles + 1));
                    signs = 0;
                }
                TokenTree::Punct(punct) => {
                    signs += 1;
                    match punct.as_char() {
                        '<' => angles += 1,
                        '>' => angles = angles.saturating_sub(1),
                        ',' if angles == 0 => since = 0,
                        _ => {}
                    }
                }
                TokenTree::Ident(_) | TokenTree::Literal(_) => signs = 0,
            }

            if depth + angles > MAX_DEPTH || since > MAX_TOKENS || signs > MAX_DEPTH {
                return false;
            }
        }
    }

    true
}
