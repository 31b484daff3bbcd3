//! The keywords of `runi:"…"` in Go and `#[runi(…)]` in Rust: all tags of the language, and a few
//! that only sources have.

use super::annotations::AnnotationKind;
use runi_lang::syntax::write;

#[derive(Debug, Clone)]
pub(in crate::import) enum KeywordValue {
    None,
    /// `= text`.
    Text(String),
    /// `(arguments)`, in contract syntax.
    Args(String),
}

impl KeywordValue {
    /// As a list of arguments: `a, b`.
    fn list(&self) -> Option<String> {
        let text = match self {
            Self::None => return None,
            Self::Args(args) => return Some(args.clone()),
            Self::Text(text) => text,
        };
        let words: Option<Vec<String>> = text
            .split(',')
            .map(|word| write::argument(word.trim()))
            .collect();
        words.map(|words| words.join(", "))
    }

    /// As a single argument.
    fn single(&self) -> Option<String> {
        match self {
            Self::None => None,
            Self::Args(args) => Some(args.clone()),
            Self::Text(text) => write::argument(text),
        }
    }
}

/// Keywords of a field that become tags of the contract.
fn column_reference(column: &str, word: &str, value: &KeywordValue) -> Option<AnnotationKind> {
    let column = write::argument(column)?;
    let value = value.single()?;
    Some(AnnotationKind::Contract(match word {
        "references" => format!("@references({column}, {value})"),
        "renamed_from" => match value.split_once(',') {
            Some((from, rest)) => format!("@renamed_from({from}, to={column},{rest})"),
            None => format!("@renamed_from({value}, to={column})"),
        },
        "freshness" => format!("@freshness({value}, on={column})"),
        _ => return None,
    }))
}

/// Converts a keyword of a field.
pub(in crate::import) fn field_keyword(
    column: &str,
    word: &str,
    value: &KeywordValue,
) -> AnnotationKind {
    let meaning = match (word, value) {
        ("key", KeywordValue::None) => Some(AnnotationKind::Key),
        ("nullable" | "optional", KeywordValue::None) => Some(AnnotationKind::Required(false)),
        ("type" | "ty", KeywordValue::Text(words)) => Some(AnnotationKind::Type(words.clone())),
        ("desc" | "description", KeywordValue::Text(text)) => {
            Some(AnnotationKind::Description(text.clone()))
        }
        ("default", KeywordValue::Text(text)) => Some(AnnotationKind::Default(text.clone())),
        ("enum" | "values", KeywordValue::Text(values)) => Some(AnnotationKind::Enum(
            values
                .split(',')
                .map(|value| value.trim().to_owned())
                .collect(),
        )),
        ("id", KeywordValue::Text(_)) => Some(AnnotationKind::Loss(
            "the field number is dropped: contracts identify fields by name".to_owned(),
        )),
        ("matches", KeywordValue::Text(pattern)) => {
            write::text(pattern).map(|pattern| AnnotationKind::Tag(format!("@matches({pattern})")))
        }
        ("pii", KeywordValue::Text(text)) if text == "true" => {
            Some(AnnotationKind::Tag("@pii(personal)".to_owned()))
        }
        ("pii", KeywordValue::None) => Some(AnnotationKind::Tag("@pii(personal)".to_owned())),
        ("class", value) => value
            .single()
            .map(|level| AnnotationKind::Tag(format!("@classification({level})"))),
        ("references" | "renamed_from" | "freshness", value) => {
            column_reference(column, word, value)
        }
        ("access", value) => value
            .list()
            .map(|roles| AnnotationKind::Tag(format!("@access({roles})"))),
        _ => None,
    };

    meaning.unwrap_or_else(|| AnnotationKind::Tag(as_tag(word, value)))
}

/// Converts a keyword of a type.
pub(in crate::import) fn contract_keyword(word: &str, value: &KeywordValue) -> AnnotationKind {
    let takes_list = matches!(
        word,
        "compliance" | "key" | "unique" | "reserved" | "references" | "compatibility"
    );
    let word = if word == "class" {
        "classification"
    } else {
        word
    };
    match (word, value) {
        ("name", KeywordValue::Text(name)) => AnnotationKind::Name(name.clone()),
        ("rule", KeywordValue::Text(sql)) => {
            AnnotationKind::Contract(format!("@rule {}", write::words(sql)))
        }
        _ if takes_list => AnnotationKind::Contract(
            value
                .list()
                .map_or_else(|| as_tag(word, value), |list| format!("@{word}({list})")),
        ),
        _ => AnnotationKind::Contract(as_tag(word, value)),
    }
}

fn as_tag(word: &str, value: &KeywordValue) -> String {
    // An invalid keyword or value makes an invalid tag, which the contract parser reports.
    let word = write::words(word);
    match value {
        KeywordValue::None => format!("@{word}"),
        _ => format!(
            "@{word}({})",
            write::words(&value.single().unwrap_or_default())
        ),
    }
}
