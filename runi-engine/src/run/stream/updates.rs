//! `late=update`: windows that are written before they are final.
//!
//! A window is final when the watermark has passed it by the lateness. Its rows then leave the
//! window buffer for an ordinary batch, which quarantines and counts them. Until then,
//! *provisional* batches write it when the watermark passes it, and after each late row. They only
//! borrow the rows.

use super::clock::WindowGrid;
use super::replace::ReplacedWindows;
use super::source::StreamSourceState;
use super::state::StreamState;
use super::window_buffer::BatchCut;
use runi_model::ir::{StreamSpec, WindowKind, WindowUpdates};
use serde::{Deserialize, Serialize};

/// Each row is compared with each span of a batch. So instead of more spans, a batch gets all
/// windows between them.
const MAX_SPANS: usize = 16;

/// Numbers of windows, as ascending pairs of the first and the last one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct WindowRanges(Vec<(i64, i64)>);

impl FromIterator<(i64, i64)> for WindowRanges {
    fn from_iter<I: IntoIterator<Item = (i64, i64)>>(spans: I) -> Self {
        let mut spans: Vec<_> = spans
            .into_iter()
            .filter(|(first, last)| first <= last)
            .collect();
        spans.sort_unstable();
        spans.dedup_by(|(first, last), (_, before)| {
            let touches = *first <= before.saturating_add(1);
            if touches {
                *before = (*before).max(*last);
            }
            touches
        });
        spans.shrink_to_fit();
        Self(spans)
    }
}

impl WindowRanges {
    pub(super) fn numbers(&self) -> impl Iterator<Item = i64> {
        self.0.iter().flat_map(|(first, last)| *first..=*last)
    }

    fn add(&mut self, other: &Self) {
        *self = self.0.iter().chain(&other.0).copied().collect();
    }

    fn and(&self, other: &Self) -> Self {
        let common = |&(first, last): &(i64, i64)| {
            let others = other
                .0
                .iter()
                .skip(other.0.partition_point(|(_, end)| *end < first));
            others
                .take_while(move |(start, _)| *start <= last)
                .map(move |(start, end)| (first.max(*start), last.min(*end)))
        };
        self.0.iter().flat_map(common).collect()
    }

    fn until(&self, last: i64) -> Self {
        self.and(&Self(vec![(i64::MIN, last)]))
    }

    fn after(&self, last: i64) -> Self {
        self.and(&Self(vec![(last.saturating_add(1), i64::MAX)]))
    }

    fn last(&self) -> Option<i64> {
        self.0.last().map(|(_, last)| *last)
    }
}

impl WindowGrid {
    /// The windows affected by the rows that a source has buffered since the last call.
    fn windows_of_new_rows(self, source: &mut StreamSourceState) -> WindowRanges {
        let (from, to) = source.reach();
        let of = |time: i64| {
            (
                self.ended_by(time.saturating_sub(to)) + 1,
                self.started_by(time.saturating_sub(from)),
            )
        };
        source.window_buffer.new_times().map(of).collect()
    }
}

/// The checkpointed state of the windows that are not final.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ProvisionalWindows {
    pub(super) watermark: Option<i64>,
    /// Windows that have buffered rows, or may have results in a sink.
    open: WindowRanges,
    /// Windows that have received rows since they were last written.
    stale: WindowRanges,
    /// The windows that the last batch has written, also the final ones.
    written: WindowRanges,
}

impl ProvisionalWindows {
    pub(super) fn has_windows(&self) -> bool {
        self.open.last().is_some()
    }
}

pub(super) struct WindowUpdater<'p> {
    settings: &'p WindowUpdates,
    grid: WindowGrid,
    /// The index of the source that has the window.
    windowed: Option<usize>,
    state: ProvisionalWindows,
}

impl<'p> WindowUpdater<'p> {
    /// Restores the updater. Returns `None` without `late=update`. `attempts` are the states after
    /// a partially committed batch, and `sources` must have restored their buffers.
    pub(super) fn new(
        stream: &'p StreamSpec,
        stored: Option<ProvisionalWindows>,
        attempts: &[StreamState],
        sources: &mut [StreamSourceState],
    ) -> Option<Self> {
        let window = stream.window.as_ref()?;
        let (
            Some(settings),
            WindowKind::Fixed {
                length,
                every,
                zone,
            },
        ) = (&window.updates, &window.kind)
        else {
            return None;
        };

        let grid = WindowGrid::new(*length, *every, *zone);
        let windowed = stream
            .sources
            .iter()
            .position(|source| window.node.strip_suffix("#window") == Some(&source.name));

        let is_stored = stored.is_some();
        let mut state = stored.unwrap_or_default();
        // The checkpoint already covers the windows of the restored rows.
        for (at, source) in sources.iter_mut().enumerate().filter(|_| is_stored) {
            let held = grid.windows_of_new_rows(source);
            if Some(at) == windowed && source.has_gaps() {
                // A window that has lost all of its rows keeps its last result.
                state.open = state.open.and(&held);
            }
        }

        // The next attempt may find that a record is too late, and then lack a window that an
        // earlier one has written.
        for attempt in attempts
            .iter()
            .filter(|attempt| attempt.shape == stream.shape())
            .filter_map(|attempt| attempt.provisional.as_ref())
        {
            for windows in [&attempt.open, &attempt.written] {
                state.open.add(windows);
                state.stale.add(windows);
            }
        }

        Some(Self {
            settings,
            grid,
            windowed,
            state,
        })
    }

    /// Marks the windows of newly buffered rows as stale.
    pub(super) fn track_new_rows(&mut self, sources: &mut [StreamSourceState]) {
        for (at, source) in sources.iter_mut().enumerate() {
            let windows = self.grid.windows_of_new_rows(source);
            self.state.stale.add(&windows);
            if Some(at) == self.windowed {
                self.state.open.add(&windows);
            }
        }
    }

    /// When the last window ends.
    pub(super) fn last_end(&self) -> Option<i64> {
        self.state.open.last().map(|last| self.grid.end(last))
    }

    /// Whether windows have become final.
    pub(super) fn has_final(&self, closed: Option<i64>) -> bool {
        closed
            .zip(self.state.open.0.first())
            .is_some_and(|(closed, (first, _))| self.grid.end(*first) <= closed)
    }

    /// The windows for a provisional batch, if one is due.
    pub(super) fn stale(&self, watermark: i64) -> Option<WindowRanges> {
        let stale = self
            .state
            .stale
            .until(self.grid.ended_by(watermark))
            .and(&self.state.open);
        let all = (stale.0.first()?.0, stale.last()?);
        Some(if stale.0.len() > MAX_SPANS {
            WindowRanges(vec![all])
        } else {
            stale
        })
    }

    /// The rows that these windows need, for each source.
    pub(super) fn cuts(
        &self,
        windows: &WindowRanges,
        sources: &[StreamSourceState],
    ) -> Vec<BatchCut> {
        let cut = |(from, to): (i64, i64)| {
            let times = |(first, last): &(i64, i64)| {
                self.grid.start(*first).saturating_add(from)
                    ..self.grid.end(*last).saturating_add(to)
            };
            BatchCut::Within(windows.0.iter().map(times).collect())
        };
        sources
            .iter()
            .map(StreamSourceState::reach)
            .map(cut)
            .collect()
    }

    /// For each span, the time just before its first window ends, and the end of its last one.
    pub(super) fn ends(&self, windows: &WindowRanges) -> Vec<(Option<i64>, i64)> {
        windows
            .0
            .iter()
            .map(|(first, last)| {
                (
                    Some(self.grid.end(*first).saturating_sub(1)),
                    self.grid.end(*last),
                )
            })
            .collect()
    }

    /// Records that a batch writes the windows from [`Self::stale`].
    pub(super) fn write_provisional(&mut self, windows: &WindowRanges) -> Option<ReplacedWindows> {
        self.state.stale = self.state.stale.after(windows.last()?);
        self.write(self.state.open.and(windows))
    }

    /// Records that a batch writes the windows that are final, and forgets them.
    pub(super) fn write_final(&mut self, closed: Option<i64>) -> Option<ReplacedWindows> {
        let last = closed.map_or(i64::MIN, |closed| self.grid.ended_by(closed));
        let windows = self.state.open.until(last);
        (self.state.open, self.state.stale) =
            (self.state.open.after(last), self.state.stale.after(last));
        self.write(windows)
    }

    fn write(&mut self, windows: WindowRanges) -> Option<ReplacedWindows> {
        self.state.written = windows.clone();
        windows.last().map(|_| ReplacedWindows {
            windows,
            grid: self.grid,
            by_end: self.settings.by_end.clone(),
        })
    }

    pub(super) fn state(&self, watermark: Option<i64>) -> ProvisionalWindows {
        ProvisionalWindows {
            watermark,
            ..self.state.clone()
        }
    }
}
