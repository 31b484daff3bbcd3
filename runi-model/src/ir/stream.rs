//! Streams: scenarios with unbounded sources, which run as a series of micro-batches.
//!
//! See the [Dataflow model of windows and watermarks](https://doi.org/10.14778/2824032.2824076).

use super::{SinkNode, WriteMode};
use crate::scalar::Duration;
use crate::zone::Zone;
use serde::{Deserialize, Serialize};

/// The sources and windowing of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSpec {
    /// The unbounded sources. Each batch reads all other sources in full.
    pub sources: Vec<StreamSource>,
    /// The window. Without one, no rows are buffered.
    pub window: Option<StreamWindow>,
}

impl StreamSpec {
    /// Serializes the settings that assign rows to batches. If they change, windows that were
    /// already written are inconsistent with later ones.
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
    /// The event time. `None` without a window.
    pub time: Option<EventTime>,
}

/// A source's event time column, and the time range that an interval join needs from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventTime {
    pub column: String,
    /// The start of the range, in microseconds after a windowed row. It is 0 for the windowed
    /// source.
    pub from: i64,
    /// The end of the range, in microseconds after a windowed row. It is at least `from`.
    pub to: i64,
}

/// The event-time window of a stream (`@window`).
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
    /// How late rows update windows. `None` without `late=update`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updates: Option<WindowUpdates>,
}

/// How late rows update windows that were already written. Each sink of the stream replaces a
/// window's rows, keyed by its start or end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowUpdates {
    /// The allowed lateness: a window is final once the watermark is this far past its end.
    pub lateness: Duration,
    /// The sinks that key a window by its end. The others key it by its start.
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
    /// A tumbling window if `length` equals `every`, otherwise a sliding one.
    Fixed {
        length: Duration,
        every: Duration,
        /// If set, both durations are whole days of the calendar of this zone.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zone: Option<Zone>,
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
