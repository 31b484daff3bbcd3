//! Converts names between contracts and other formats.

use runi_model::ir::TableName;
use std::collections::{BTreeMap, BTreeSet};

/// Converts a foreign name to a contract name: `order_items`, `com.shop.Order` and `order items`
/// become `OrderItems`, `Order`, `OrderItems`.
#[must_use]
pub fn contract_name(foreign: &str) -> String {
    let last = foreign.rsplit(['.', '/']).next().unwrap_or(foreign);
    let name: String = last
        .split(|c: char| !c.is_alphanumeric())
        .map(capitalized)
        .collect();
    match name.chars().next() {
        Some(c) if c.is_alphabetic() => name,
        Some(_) => format!("T{name}"),
        None => "Contract".to_owned(),
    }
}

/// A word with its first letter in upper case.
pub(crate) fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(letters)
        .collect()
}

/// Assigns a contract name to each table of a database. Tables with the same name in several
/// schemas are prefixed with their schema: `SalesOrders`. The table in `public` is not prefixed,
/// and neither is `sales.orders` if it only conflicts with a copy such as `dev_sales.orders`.
#[must_use]
pub fn table_contracts(tables: &[TableName]) -> BTreeMap<TableName, String> {
    let whole = |name: &str| contract_name(&name.replace(['.', '/'], "_"));
    let mut by_name: BTreeMap<String, Vec<&TableName>> = BTreeMap::new();
    for table in tables {
        by_name.entry(whole(&table.name)).or_default().push(table);
    }

    let mut wanted = Vec::new();
    for (name, same) in &by_name {
        for table in same {
            let is_rival = |other: &&TableName| {
                other.schema != table.schema
                    && !other.schema.ends_with(&format!("_{}", table.schema))
            };
            let has_schema = table.schema != "public" && same.iter().any(is_rival);
            wanted.push((
                has_schema,
                *table,
                if has_schema {
                    format!("{}{name}", whole(&table.schema))
                } else {
                    name.clone()
                },
            ));
        }
    }

    // If `sales_orders` and `sales.orders` map to the same name, the first one gets it.
    wanted.sort();
    let mut names = UniqueNames::default();
    wanted
        .into_iter()
        .map(|(_, table, name)| (table.clone(), names.unique(name)))
        .collect()
}

/// Replaces characters that other systems do not accept in names. The result matches
/// `[A-Za-z_][A-Za-z0-9_]*`.
pub(crate) fn ascii_name(name: &str) -> String {
    let mut out: String = name
        .chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '_' {
                c
            } else {
                '_'
            }
        })
        .collect();
    if !out.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        out.insert(0, '_');
    }
    out
}

/// Whether [`ascii_name`] leaves the name unchanged.
pub(crate) fn is_ascii_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// The names that are already used in one scope.
#[derive(Debug, Default)]
pub(crate) struct UniqueNames(BTreeSet<String>);

impl UniqueNames {
    /// Returns `wanted`, or `wanted_2`, `wanted_3` … if it is already used.
    pub(crate) fn unique(&mut self, wanted: String) -> String {
        let mut name = wanted.clone();
        let mut n = 2_u32;
        while !self.0.insert(name.clone()) {
            name = format!("{wanted}_{n}");
            n += 1;
        }
        name
    }
}

/// Converts a contract name to snake case, for files and tables: `TradeRaw` becomes `trade_raw`.
#[must_use]
pub fn snake_case(name: &str) -> String {
    let chars: Vec<char> = name.chars().collect();
    let mut out = String::new();
    for (at, c) in chars.iter().enumerate() {
        let before = at.checked_sub(1).and_then(|at| chars.get(at));
        let after = chars.get(at + 1);
        let word = before.is_some_and(|before| before.is_lowercase() || before.is_ascii_digit())
            || before.is_some_and(|before| before.is_uppercase())
                && after.is_some_and(|after| after.is_lowercase());
        if c.is_uppercase() && word && !out.ends_with('_') {
            out.push('_');
        }
        out.extend(c.to_lowercase());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::snake_case;

    #[test]
    fn contract_names_become_snake_case() {
        for (name, expected) in [
            ("TradeRaw", "trade_raw"),
            ("HTTPServer2Log", "http_server2_log"),
            ("order", "order"),
            ("A_B", "a_b"),
            ("ID", "id"),
        ] {
            assert_eq!(snake_case(name), expected, "{name}");
        }
    }
}
