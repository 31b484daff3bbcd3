//! Database table names, in their written form and as part of an address.

use std::fmt;

/// Percent-encodings of the characters that are special in addresses and globs. `%` is first,
/// because the other encodings contain it.
const ESCAPES: [(&str, &str); 6] = [
    ("%", "%25"),
    (".", "%2E"),
    ("/", "%2F"),
    ("\"", "%22"),
    ("*", "%2A"),
    ("?", "%3F"),
];

/// A table and its schema. It is written as `sales.orders`, or as `sales."v1.orders"` if a part has
/// one of the characters `."/*?`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableName {
    /// Empty if the database has no schemas, and for DuckDB's default.
    pub schema: String,
    pub name: String,
}

impl TableName {
    /// Parses `table` or `schema.table`; the schema defaults to `public`. Returns `None` if the
    /// name is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_in(text, "public")
    }

    /// Without a schema, the table is in `default`.
    pub(super) fn parse_in(text: &str, default: &str) -> Option<Self> {
        let (first, rest) = part(text)?;
        if rest.is_empty() {
            return Some(Self {
                schema: default.to_owned(),
                name: first,
            });
        }
        let (name, rest) = part(rest.strip_prefix('.')?)?;
        rest.is_empty().then_some(Self {
            schema: first,
            name,
        })
    }

    /// The table of an address such as `postgres://host/database/schema.table`.
    #[must_use]
    pub fn of_address(address: &str) -> Option<Self> {
        let (_, table) = address.rsplit_once('/')?;
        let (schema, name) = table.split_once('.').unwrap_or(("", table));
        let plain = |part: &str| {
            ESCAPES
                .iter()
                .rev()
                .fold(part.to_owned(), |part, (plain, escaped)| {
                    part.replace(escaped, plain)
                })
        };
        Some(Self {
            schema: plain(schema),
            name: plain(name),
        })
    }

    /// The last part of its address.
    pub(super) fn in_address(&self) -> String {
        let escaped = |part: &str| {
            ESCAPES
                .iter()
                .fold(part.to_owned(), |part, (plain, escaped)| {
                    part.replace(plain, escaped)
                })
        };
        self.joined(escaped)
    }

    fn joined(&self, part: impl Fn(&str) -> String) -> String {
        if self.schema.is_empty() {
            part(&self.name)
        } else {
            format!("{}.{}", part(&self.schema), part(&self.name))
        }
    }
}

fn needs_quotes(part: &str) -> bool {
    part.contains(['.', '"', '/', '*', '?'])
}

/// The first part of a name, and the text after it. As in SQL, two quotes inside quotes are one.
fn part(text: &str) -> Option<(String, &str)> {
    let (part, rest) = match text.strip_prefix('"') {
        Some(quoted) => {
            let end = quoted.replace("\"\"", "  ").find('"')?;
            (
                quoted.get(..end)?.replace("\"\"", "\""),
                quoted.get(end + 1..)?,
            )
        }
        None => {
            let (part, rest) = text
                .split_at_checked(text.find('.').unwrap_or(text.len()))
                .filter(|(part, _)| !needs_quotes(part))?;
            (part.to_owned(), rest)
        }
    };
    // The server would truncate a longer name, so distinct tables could collide.
    ((1..64).contains(&part.len()) && !part.contains('\0')).then_some((part, rest))
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let written = |part: &str| {
            if needs_quotes(part) {
                crate::sql::quote_name(part)
            } else {
                part.to_owned()
            }
        };
        f.write_str(&self.joined(written))
    }
}
