//! Finds names in constant time, because a contract, a header and a JSON object can have many
//! thousands of them.

use std::collections::HashMap;

/// A list of names. If a name occurs more than once, its first position counts.
#[derive(Debug, Clone, Default)]
pub struct NameIndex {
    list: Vec<String>,
    positions: HashMap<Vec<u8>, usize>,
}

impl NameIndex {
    /// The position of a name. `guess` is its probable position: most records have the same order.
    #[inline]
    pub fn find(&self, name: &[u8], guess: usize) -> Option<usize> {
        match self.list.get(guess) {
            Some(guessed) if guessed.as_bytes() == name => Some(guess),
            _ => self.positions.get(name).copied(),
        }
    }

    /// The position of a name. Adds it to the end if it is new.
    pub fn find_or_add(&mut self, name: &str) -> usize {
        if let Some(position) = self.positions.get(name.as_bytes()) {
            return *position;
        }
        self.push(name.to_owned());
        self.list.len() - 1
    }

    pub fn push(&mut self, name: String) {
        self.positions
            .entry(name.clone().into_bytes())
            .or_insert(self.list.len());
        self.list.push(name);
    }

    pub fn get(&self, position: usize) -> &str {
        self.list
            .get(position)
            .map(String::as_str)
            .unwrap_or_default()
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.list.iter().map(String::as_str)
    }

    /// The first name that occurs twice.
    pub fn duplicate(&self) -> Option<&str> {
        let repeated = |(position, name): &(usize, &str)| {
            self.positions.get(name.as_bytes()) != Some(position)
        };
        self.iter().enumerate().find(repeated).map(|(_, name)| name)
    }
}

impl<T: Into<String>> FromIterator<T> for NameIndex {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        let mut all = Self::default();
        names.into_iter().for_each(|name| all.push(name.into()));
        all
    }
}
