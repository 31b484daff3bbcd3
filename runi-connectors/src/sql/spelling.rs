//! Matches fields and columns. Snowflake stores a name without quotes in upper case, so there the
//! case does not count. In the other systems, a column has exactly the name of its field.

use super::changes::SqlChanges;
use super::session::SqlRelation;
use runi_model::ir::{DatabaseSystem, WriteMode};

/// A stored name as users write it.
pub(super) fn plain(system: DatabaseSystem, name: &str) -> String {
    let needs_no_quotes = system == DatabaseSystem::Snowflake && name == name.to_ascii_uppercase();
    if needs_no_quotes {
        name.to_ascii_lowercase()
    } else {
        name.to_owned()
    }
}

/// The name of the column for a field. If a table has several spellings, the exact one wins, and
/// then the one that needs no quotes.
fn column(field: &str, table: Option<&SqlRelation>) -> String {
    let upper = field.to_ascii_uppercase();
    let found = table.and_then(|table| {
        let any = || {
            table
                .columns
                .iter()
                .find(|column| column.name.eq_ignore_ascii_case(field))
        };
        table
            .column(field)
            .or_else(|| table.column(&upper))
            .or_else(any)
    });
    found.map_or(upper, |column| column.name.clone())
}

/// For each column of a table, the name of its field among `known`, or its own one.
pub(super) fn fields(
    system: DatabaseSystem,
    table: &SqlRelation,
    known: &[&String],
) -> Vec<String> {
    let name = |stored: &String| {
        let is_its = |field: &&&String| {
            field.eq_ignore_ascii_case(stored) && column(field, Some(table)) == *stored
        };
        let plain = Some(plain(system, stored)).filter(|plain| table.column(plain).is_none());
        known
            .iter()
            .find(is_its)
            .map(|field| (*field).clone())
            .or(plain)
            .unwrap_or_else(|| stored.clone())
    };

    table
        .columns
        .iter()
        .map(|column| {
            if system == DatabaseSystem::Snowflake {
                name(&column.name)
            } else {
                column.name.clone()
            }
        })
        .collect()
}

impl SqlChanges {
    /// The same changes, with the names that the columns have in the table, or will get.
    pub(super) fn spelled(&self, system: DatabaseSystem, table: Option<&SqlRelation>) -> Self {
        let mut spelled = self.clone();
        if system == DatabaseSystem::Snowflake {
            let spell = |name: &mut String| *name = column(name, table);
            spelled
                .columns
                .iter_mut()
                .for_each(|column| spell(&mut column.name));
            if let WriteMode::Replace { by, order, .. } = &mut spelled.mode {
                by.iter_mut().chain(order).for_each(spell);
            }
        }
        spelled
    }
}
