//! Names and display formats for overrides.

use crate::v1::Override;
use std::fmt;

impl Override {
    /// The variable name, or `SCENARIO.LIMIT` for a resource limit.
    #[must_use]
    pub fn key(&self) -> String {
        if self.scenario.is_empty() {
            self.name.clone()
        } else {
            format!("{}.{}", self.scenario, self.name)
        }
    }

    /// The variable's name and value, or `None` for a resource limit.
    #[must_use]
    pub fn variable(&self) -> Option<(String, String)> {
        self.scenario
            .is_empty()
            .then(|| (self.name.clone(), self.value.clone()))
    }
}

impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}` = `{}` until {}",
            self.key(),
            self.value,
            self.until.unwrap_or_default()
        )
    }
}
