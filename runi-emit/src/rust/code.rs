//! Formats Rust code as rustfmt would. Strings come from an untrusted workspace, so they are only
//! ever emitted as literals.

use crate::quote::one_line;
use crate::{EmitResult, Unsupported};
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// As in `template/rustfmt.toml`.
const WIDTH: usize = 140;
const INDENT: usize = 4;
/// rustfmt packs several list items into a line if none is longer than this.
const SHORT_ITEM: usize = 10;

const RESERVED: &str = "abstract as async await become box break const continue crate do dyn \
     else enum extern false final fn for gen if impl in let loop macro match mod move mut \
     override priv pub ref return self static struct super trait true try type typeof unsafe \
     unsized use virtual where while yield aux con nul prn decimal list record local_timestamp \
     utc_timestamp main";

#[derive(Clone)]
pub(super) enum RustCode {
    Word(String),
    /// The text before the items, the items, and the text after them.
    Group(String, Vec<RustCode>, &'static str),
}

impl<T: Into<String>> From<T> for RustCode {
    fn from(word: T) -> Self {
        Self::Word(word.into())
    }
}

impl RustCode {
    pub(super) fn call(function: &str, arguments: Vec<Self>) -> Self {
        Self::Group(format!("{function}("), arguments, ")")
    }

    pub(super) fn tuple(items: Vec<Self>) -> Self {
        Self::call("", items)
    }

    pub(super) fn list(items: Vec<Self>) -> Self {
        Self::Group("&[".to_owned(), items, "]")
    }

    pub(super) fn option(value: Option<Self>) -> Self {
        value.map_or_else(|| "None".into(), |value| Self::call("Some", vec![value]))
    }

    pub(super) fn flat(&self) -> String {
        match self {
            Self::Word(word) => word.clone(),
            Self::Group(open, items, close) => format!(
                "{open}{}{close}",
                items.iter().map(Self::flat).collect::<Vec<_>>().join(", ")
            ),
        }
    }

    /// Formats the code. `used` is the number of other characters on its line.
    fn layout(&self, indent: usize, used: usize) -> String {
        let flat = self.flat();
        let Self::Group(open, items, close) = self else {
            return flat;
        };
        if items.is_empty() || used + flat.chars().count() <= WIDTH && !flat.contains('\n') {
            return flat;
        }
        if let ([only @ Self::Group(..)], ")") = (items.as_slice(), *close) {
            return format!("{open}{}{close}", only.layout(indent, WIDTH));
        }

        let (inner, mut lines) = (indent + INDENT, Vec::<String>::new());
        let fills = items
            .iter()
            .all(|item| matches!(item, Self::Word(word) if word.len() <= SHORT_ITEM));
        for item in items.iter().map(|item| item.layout(inner, inner + 1)) {
            match lines
                .last_mut()
                .filter(|line| fills && line.len() + item.len() + 2 < WIDTH)
            {
                Some(line) => *line += &format!(" {item},"),
                None => lines.push(format!("{:inner$}{item},", "")),
            }
        }

        format!("{open}\n{}\n{:indent$}{close}", lines.join("\n"), "")
    }

    /// A line of a function.
    pub(super) fn statement(&self, end: &str) -> String {
        // rustfmt leaves more room for `?`.
        let room = end.len() + usize::from(end.starts_with('?'));
        format!("    {}{end}\n", self.layout(INDENT, INDENT + room))
    }

    pub(super) fn binding(&self, pattern: &str, end: &str) -> String {
        let start = format!("    let {pattern} =");
        let flat = self.flat();
        let fits = |before: usize| before + flat.chars().count() + end.len() <= WIDTH;
        if !fits(start.len() + 1) && fits(2 * INDENT) {
            return format!("{start}\n        {flat}{end}\n");
        }
        format!(
            "{start} {}{end}\n",
            self.layout(INDENT, start.len() + 1 + end.len())
        )
    }
}

pub(super) fn text(text: &str) -> RustCode {
    if text.contains(['"', '\\']) && one_line(text) == text {
        raw(text)
    } else {
        format!("{text:?}")
    }
    .into()
}

pub(super) fn texts<T: AsRef<str>>(items: impl IntoIterator<Item = T>) -> RustCode {
    RustCode::list(items.into_iter().map(|item| text(item.as_ref())).collect())
}

/// SQL that this crate has written. Its line breaks are never inside quotes, and it has no other
/// control characters.
pub(super) fn query(sql: &str) -> RustCode {
    if sql.contains('\n') {
        raw(&sql.replace('\n', "\n        ")).into()
    } else {
        text(sql)
    }
}

fn raw(text: &str) -> String {
    let longest = text
        .split('"')
        .skip(1)
        .map(|rest| 1 + rest.len() - rest.trim_start_matches('#').len())
        .max()
        .unwrap_or(0);
    // A raw string has at most 255 `#` delimiters.
    if longest > 255 {
        format!("{text:?}")
    } else {
        format!("r{0}\"{text}\"{0}", "#".repeat(longest))
    }
}

pub(super) fn comment(text: &str) -> String {
    format!("    // {}\n", one_line(text).trim_end())
}

/// Allocates unique names for modules and functions. They are also safe as file names.
#[derive(Clone, Default)]
pub(super) struct IdentifierAllocator(BTreeSet<String>);

impl IdentifierAllocator {
    pub(super) fn add(&mut self, wanted: &str) -> String {
        let words: Vec<&str> = wanted
            .split(|c: char| !c.is_ascii_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect();
        let mut name: String = words
            .join("_")
            .to_ascii_lowercase()
            .chars()
            .take(60)
            .collect();
        if !name.starts_with(|c: char| c.is_ascii_lowercase())
            || RESERVED.split_whitespace().any(|word| word == name)
        {
            name = format!("the_{name}");
        }
        let name = name.trim_end_matches('_');
        crate::numbered(name)
            .find(|name| self.0.insert(name.clone()))
            .unwrap_or_default()
    }
}

pub(super) fn data_type(ty: &DataType) -> EmitResult<RustCode> {
    Ok(match ty {
        DataType::String | DataType::Enum(_) => "Text".into(),
        DataType::Date => "Date32".into(),
        DataType::Time => "Time64(Microsecond)".into(),
        DataType::Decimal {
            precision,
            scale: scale @ 0..,
        } => format!("decimal({precision}, {scale})").into(),
        DataType::Timestamp { unit, zone } if zone.as_deref().is_none_or(|zone| zone == "UTC") => {
            // Arrow has the same names for the units.
            format!(
                "{}_timestamp({unit:?})",
                if zone.is_some() { "utc" } else { "local" }
            )
            .into()
        }
        DataType::List(item) => RustCode::call("list", vec![data_type(item)?]),
        DataType::Struct(fields) => {
            let fields = fields
                .iter()
                .map(|(name, ty)| Ok(RustCode::tuple(vec![text(name), data_type(ty)?])));
            RustCode::call(
                "record",
                vec![RustCode::list(fields.collect::<EmitResult<_>>()?)],
            )
        }
        // Arrow has the same names for these.
        _ if matches!(
            ty,
            DataType::Boolean | DataType::Null | DataType::Float32 | DataType::Float64
        ) || ty.is_integer() =>
        {
            format!("{ty:?}").into()
        }
        _ => return Err(Unsupported::new(format!("the type `{ty}`"))),
    })
}
