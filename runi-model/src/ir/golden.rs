//! Goldens, how they are compared with an output, and the synthetic rows that they may read.

use super::{Pipeline, SourceOrigin};
use crate::scalar::Duration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// A string that cannot be parsed as a [`Tolerance`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid tolerance")]
pub struct InvalidTolerance(String);

/// The value of `sink=` for the row counts of a run. A sink with this name takes precedence.
pub const METRICS: &str = "metrics";

/// A snapshot test (`@golden`), which compares a sink's output with a file of expected rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoldenNode {
    /// Sources with test rows, as `(view name, path)`.
    pub inputs: Vec<(String, String)>,
    /// The path of the expected rows.
    pub output: String,
    /// The sink's name, `invalid`, or [`METRICS`].
    pub sink: String,
    /// The path of the rows in the sink's target before the run. If set, `output` has the target's
    /// full content after the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    #[serde(default, skip_serializing_if = "GoldenMode::is_default")]
    pub mode: GoldenMode,
    pub origin: SourceOrigin,
}

impl GoldenNode {
    /// The paths of all files that it names.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        self.inputs
            .iter()
            .map(|(_, path)| path)
            .chain(&self.before)
            .chain([&self.output])
    }
}

/// `@synthetic(rows=100, seed=7)`: the sources of a test read generated rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyntheticNode {
    /// The number of valid rows of each source.
    pub rows: u64,
    pub seed: u64,
    pub origin: SourceOrigin,
}

impl SyntheticNode {
    pub const DEFAULT_ROWS: u64 = 100;
    /// The limit for `rows=`, since tests keep their rows in memory.
    pub const MAX_ROWS: u64 = 100_000;
}

impl Pipeline {
    /// The synthetic rows that a golden reads instead of files. A golden with explicit inputs uses
    /// none, because they would be inconsistent with those.
    #[must_use]
    pub fn synthetic_for(&self, golden: &GoldenNode) -> Option<&SyntheticNode> {
        self.synthetic.as_ref().filter(|_| golden.inputs.is_empty())
    }
}

/// How rows are compared. By default, all columns have to be equal, and the rows may have any
/// order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GoldenMode {
    /// Whether the rows must have the same order.
    pub ordered: bool,
    /// The columns that identify a row.
    pub key: Vec<String>,
    /// The only columns that are compared. Empty for all.
    pub columns: Vec<String>,
    /// The columns that are not compared.
    pub ignored: Vec<String>,
    /// Tolerances by column.
    pub tolerances: BTreeMap<String, Tolerance>,
}

impl GoldenMode {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    #[must_use]
    pub fn compares(&self, column: &str) -> bool {
        let is_in = |names: &[String]| names.iter().any(|name| name == column);
        (self.columns.is_empty() || is_in(&self.columns)) && !is_in(&self.ignored)
    }
}

/// How far an actual value may be from the expected one: `0.001`, `0.5%` or `2s`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Tolerance {
    Absolute(f64),
    /// In percent of the expected number.
    Relative(f64),
    Time(Duration),
}

// Parsing rejects NaN.
impl Eq for Tolerance {}

impl Tolerance {
    /// Reads an item of `tolerance=`, which may name its column: `price: 0.01`.
    ///
    /// # Errors
    /// When the text is not a valid tolerance.
    pub fn with_column(item: &str) -> Result<(Option<&str>, Self), InvalidTolerance> {
        let (column, amount) = item
            .rsplit_once(':')
            .map_or((None, item), |(column, amount)| {
                (Some(column.trim()), amount)
            });
        Ok((column, amount.trim().parse()?))
    }

    /// Whether this tolerance is at least as strict as `other`.
    #[must_use]
    pub fn is_within(self, other: Self) -> bool {
        match (self, other) {
            (Self::Absolute(own), Self::Absolute(other))
            | (Self::Relative(own), Self::Relative(other)) => own <= other,
            (Self::Time(own), Self::Time(other)) => own <= other,
            _ => false,
        }
    }
}

impl FromStr for Tolerance {
    type Err = InvalidTolerance;

    fn from_str(text: &str) -> Result<Self, InvalidTolerance> {
        let number = |text: &str| {
            text.parse::<f64>()
                .ok()
                .filter(|number| number.is_finite() && *number >= 0.0)
        };
        let found = match text.strip_suffix('%') {
            Some(percent) => number(percent).map(Self::Relative),
            None => number(text)
                .map(Self::Absolute)
                .or_else(|| text.parse().ok().map(Self::Time)),
        };
        found.ok_or_else(|| InvalidTolerance(text.to_owned()))
    }
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absolute(amount) => write!(f, "{amount}"),
            Self::Relative(percent) => write!(f, "{percent}%"),
            Self::Time(duration) => write!(f, "{duration}"),
        }
    }
}

impl TryFrom<String> for Tolerance {
    type Error = InvalidTolerance;

    fn try_from(text: String) -> Result<Self, InvalidTolerance> {
        text.parse()
    }
}

impl From<Tolerance> for String {
    fn from(tolerance: Tolerance) -> Self {
        tolerance.to_string()
    }
}
