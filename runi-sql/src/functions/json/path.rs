//! Paths to a part of a JSON value, as DuckDB writes them: `$.items[0]."unit price"`, the pointer
//! `/items/0`, a key, or an index.

use runi_io::json::JsonText;

/// Why a string is not a supported JSON path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JsonPathError {
    #[error(
        "a wildcard selects several values; get the items of an array with `json_array_elements`"
    )]
    Wildcard,
    #[error("each step must start with `.` or `[`")]
    InvalidStep,
    #[error("a key must follow each `.`")]
    MissingKey,
    #[error("a key in quotes has no closing `\"`")]
    UnclosedKey,
    #[error("an index has no closing `]`")]
    UnclosedIndex,
    #[error("an index must be a whole number")]
    InvalidIndex,
}

#[derive(Debug)]
enum JsonPathStep {
    Key(String),
    /// From 0. A negative one counts from the end.
    Index(i64),
    /// A JSON Pointer token (RFC 6901): an index in an array, and a key otherwise.
    Either(String),
}

#[derive(Debug, Default)]
pub(super) struct JsonPath(Vec<JsonPathStep>);

impl JsonPath {
    pub(super) fn index(index: i64) -> Self {
        Self(vec![JsonPathStep::Index(index)])
    }

    /// Parses a path.
    ///
    /// # Errors
    ///
    /// If the syntax is invalid. The error omits the path, because a path from a column may be
    /// sensitive.
    pub(super) fn parse(text: &str) -> Result<Self, JsonPathError> {
        if let Some(pointer) = text.strip_prefix('/') {
            return Ok(Self(
                pointer
                    .split('/')
                    .map(|part| JsonPathStep::Either(part.replace("~1", "/").replace("~0", "~")))
                    .collect(),
            ));
        }

        let mut rest = match text.strip_prefix('$') {
            Some(rest) => rest,
            None if text.is_empty() => text,
            None if text == "*" => return Err(JsonPathError::Wildcard),
            None => return Ok(Self(vec![JsonPathStep::Key(text.to_owned())])),
        };

        let mut steps = Vec::new();
        while !rest.is_empty() {
            let (step, after) = match (
                rest.strip_prefix(".\""),
                rest.strip_prefix('.'),
                rest.strip_prefix('['),
            ) {
                (Some(text), ..) => quoted_key(text)?,
                (_, Some(text), _) => key(text)?,
                (.., Some(text)) => index(text)?,
                _ => return Err(JsonPathError::InvalidStep),
            };
            steps.push(step);
            rest = after;
        }

        Ok(Self(steps))
    }

    /// Looks up the path in `value`. For duplicate keys, the first value wins.
    pub(super) fn find<'a>(&self, value: JsonText<'a>) -> Option<JsonText<'a>> {
        self.0.iter().try_fold(value, |value, step| match step {
            JsonPathStep::Either(text) if value.0.starts_with('[') => {
                let index = text
                    .parse::<usize>()
                    .ok()
                    .filter(|index| index.to_string() == *text)?;
                value.items().get(index).copied()
            }
            JsonPathStep::Key(key) | JsonPathStep::Either(key) => value
                .entries()
                .into_iter()
                .find(|(own, _)| own == key)
                .map(|(_, value)| value),
            JsonPathStep::Index(index) => {
                let items = value.items();
                let distance = usize::try_from(index.unsigned_abs()).ok()?;
                items
                    .get(if *index < 0 {
                        items.len().checked_sub(distance)?
                    } else {
                        distance
                    })
                    .copied()
            }
        })
    }
}

/// A step, and the text after it.
type ParsedPathStep<'a> = Result<(JsonPathStep, &'a str), JsonPathError>;

fn key(text: &str) -> ParsedPathStep<'_> {
    match text.split_at(text.find(['.', '[']).unwrap_or(text.len())) {
        ("", _) => Err(JsonPathError::MissingKey),
        (key, _) if key.starts_with('*') => Err(JsonPathError::Wildcard),
        (key, rest) => Ok((JsonPathStep::Key(key.to_owned()), rest)),
    }
}

fn quoted_key(text: &str) -> ParsedPathStep<'_> {
    let (mut key, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        match character {
            '"' => return Ok((JsonPathStep::Key(key), characters.as_str())),
            '\\' if characters.as_str().starts_with(['"', '\\']) => key.extend(characters.next()),
            other => key.push(other),
        }
    }
    Err(JsonPathError::UnclosedKey)
}

fn index(text: &str) -> ParsedPathStep<'_> {
    let (inside, rest) = text.split_once(']').ok_or(JsonPathError::UnclosedIndex)?;
    if inside == "*" {
        return Err(JsonPathError::Wildcard);
    }
    let number = inside
        .strip_prefix('#')
        .filter(|number| number.starts_with('-'))
        .unwrap_or(inside);
    let index = number
        .parse::<i64>()
        .ok()
        .filter(|_| !number.starts_with('+'))
        .ok_or(JsonPathError::InvalidIndex)?;
    Ok((JsonPathStep::Index(index), rest))
}
