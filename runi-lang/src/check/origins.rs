//! The source columns that a column is derived from.

use runi_model::sql::{ColumnRef, Dependence};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// A sorted map from source columns to the dependence on them. Most columns have one origin, which
/// is stored inline instead of in a tree node with room for many.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ColumnOrigins {
    /// The smallest entry. `None` only if there is no other.
    first: Option<(ColumnRef, Dependence)>,
    rest: BTreeMap<ColumnRef, Dependence>,
}

impl ColumnOrigins {
    pub(crate) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.rest.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ColumnRef, &Dependence)> {
        let first = self.first.iter().map(|(column, how)| (column, how));
        first.chain(&self.rest)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &ColumnRef> {
        self.iter().map(|(column, _)| column)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Dependence> {
        self.iter().map(|(_, how)| how)
    }

    pub(crate) fn get(&self, column: &ColumnRef) -> Option<&Dependence> {
        match &self.first {
            Some((first, how)) if first == column => Some(how),
            _ => self.rest.get(column),
        }
    }

    pub(crate) fn contains_key(&self, column: &ColumnRef) -> bool {
        self.get(column).is_some()
    }

    /// Adds an origin, or replaces the dependence on it.
    pub(crate) fn insert(&mut self, column: ColumnRef, how: Dependence) {
        let Some(first) = &mut self.first else {
            self.first = Some((column, how));
            return;
        };

        match column.cmp(&first.0) {
            Ordering::Equal => first.1 = how,
            Ordering::Greater => {
                self.rest.insert(column, how);
            }
            Ordering::Less => {
                let (column, how) = std::mem::replace(first, (column, how));
                self.rest.insert(column, how);
            }
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&ColumnRef) -> bool) {
        self.rest.retain(|column, _| keep(column));
        if self.first.as_ref().is_some_and(|(column, _)| !keep(column)) {
            self.first = self.rest.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_behave_like_a_sorted_map() {
        let (mut origins, mut expected) = (ColumnOrigins::default(), BTreeMap::new());
        let dependences = [Dependence::IDENTITY, Dependence::BLANK];

        for (name, how) in "ccdabadb".chars().zip(dependences.into_iter().cycle()) {
            let column = ColumnRef {
                view: "orders".to_owned(),
                column: name.to_string(),
            };
            origins.insert(column.clone(), how);
            expected.insert(column.clone(), how);

            assert_eq!(origins.get(&column), Some(&how));
            assert!(origins.iter().eq(&expected));
        }

        for name in ["a", "c", "b", "d"] {
            origins.retain(|origin| origin.column != name);
            expected.retain(|origin, _| origin.column != name);

            assert_eq!(origins.len(), expected.len());
            assert!(origins.iter().eq(&expected));
        }
        assert_eq!(origins, ColumnOrigins::default());
    }
}
