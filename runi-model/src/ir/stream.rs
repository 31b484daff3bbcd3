//! Streams: scenarios whose sources never end. They run as a series of small batches.
//!
//! See the [Dataflow model of windows and watermarks](https://doi.org/10.14778/2824032.2824076).

use super::{SinkNode, WriteMode};
use crate::scalar::Duration;
use serde::{Deserialize, Serialize};

/// How the sources of a stream hold their rows back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSpec {
    /// The sources without an end. Each batch reads the other sources as a whole.
    pub sources: Vec<StreamSource>,
    /// Without a window, no row waits.
    pub window: Option<StreamWindow>,
}

impl StreamSpec {
    /// What decides which rows a batch has. If it changes, the windows that are written do not fit
    /// the next ones.
    #[must_use]
    pub fn shape(&self) -> String {
        let times = self
            .sources
            .iter()
            .filter_map(|source| source.time.as_ref())
            .map(|time| (time.column.as_str(), time.from, time.to));
        let mut times: Vec<_> = times.collect();
        times.sort_unstable();
        // Writing these values to memory cannot fail.
        serde_json::to_string(&(self.window.as_ref().map(|window| &window.kind), times))
            .unwrap_or_default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSource {
    /// The name of its node.
    pub name: String,
    /// `None` without a window.
    pub time: Option<EventTime>,
}

/// The event time of a source, and how far it may be from that of the rows in the windows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventTime {
    pub column: String,
    /// A join needs its rows from this many microseconds after a row of a window. It is 0 for the
    /// source of the window.
    pub from: i64,
    /// A join needs its rows until this many microseconds after a row of a window. It is not less
    /// than `from`.
    pub to: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamWindow {
    /// The name of the node that adds `window_start` and `window_end`.
    pub node: String,
    pub kind: WindowKind,
    /// How far the watermark is behind the newest event.
    pub watermark: Duration,
    /// A partition without new records for this time does not hold the watermark back.
    pub idle: Duration,
    /// Whether late rows are filtered. Otherwise they are quarantined.
    pub filters_late: bool,
    /// `None` unless it has `late=update`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<WindowUpdates>,
}

/// How late rows change windows that are written. Each sink with rows of the stream then replaces
/// them by one edge of their window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowUpdates {
    /// A window is final when the watermark has passed its end by this time.
    pub lateness: Duration,
    /// The names of the sinks that find a window by its end. The others find it by its start.
    pub by_end: Vec<String>,
}

impl WindowUpdates {
    pub const LATENESS: Duration = Duration { ms: 600_000 };
}

impl StreamWindow {
    pub const IDLE: Duration = Duration { ms: 10_000 };
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WindowKind {
    /// Tumbling if both are equal, and else sliding.
    Fixed {
        length: Duration,
        every: Duration,
    },
    Session {
        gap: Duration,
        by: Vec<String>,
    },
}

impl SinkNode {
    /// Whether it is a local directory that gets a file with each batch of a stream.
    #[must_use]
    pub fn adds_files(&self) -> bool {
        self.mode == WriteMode::Append
            && !self.location.format.is_table()
            && self.location.scheme().is_none()
    }
}
