//! A bounded in-memory buffer of recent changes for watchers. A watcher that falls behind must list
//! the keys again.

use std::collections::VecDeque;
use std::sync::Mutex;
use tokio::sync::watch;

/// How many bytes of changes are kept.
const CAPACITY: usize = 16 << 20;

/// A changed key. `value` is `None` if it was removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyEvent {
    pub revision: u64,
    pub key: String,
    pub value: Option<Vec<u8>>,
}

impl KeyEvent {
    fn size(&self) -> usize {
        64 + self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }
}

#[derive(Debug)]
struct EventBuffer {
    events: VecDeque<KeyEvent>,
    /// The revision after which all changes are kept.
    start: u64,
    size: usize,
}

#[derive(Debug)]
pub(super) struct ChangeHistory {
    kept: Mutex<EventBuffer>,
    revision: watch::Sender<u64>,
}

impl ChangeHistory {
    pub(super) fn starting_at(revision: u64) -> Self {
        let kept = EventBuffer {
            events: VecDeque::new(),
            start: revision,
            size: 0,
        };
        Self {
            kept: Mutex::new(kept),
            revision: watch::Sender::new(revision),
        }
    }

    /// Clears the buffer after a snapshot was installed.
    pub(super) fn restart(&self, revision: u64) {
        *runi_model::lock(&self.kept) = EventBuffer {
            events: VecDeque::new(),
            start: revision,
            size: 0,
        };
        self.revision.send_replace(revision);
    }

    pub(super) fn add(&self, revision: u64, events: Vec<KeyEvent>) {
        if events.is_empty() {
            return;
        }
        {
            let mut kept = runi_model::lock(&self.kept);
            kept.size += events.iter().map(KeyEvent::size).sum::<usize>();
            kept.events.extend(events);
            while kept.size > CAPACITY {
                let Some(oldest) = kept.events.pop_front() else {
                    break;
                };
                kept.size -= oldest.size();
                kept.start = oldest.revision;
            }
        }
        self.revision.send_replace(revision);
    }

    /// The changes after a revision to keys that begin with `prefix`. `None` if some are not kept
    /// any more.
    pub(super) fn after(&self, revision: u64, prefix: &str) -> Option<Vec<KeyEvent>> {
        let kept = runi_model::lock(&self.kept);
        if revision < kept.start {
            return None;
        }
        let first = kept
            .events
            .partition_point(|event| event.revision <= revision);
        Some(
            kept.events
                .range(first..)
                .filter(|event| event.key.starts_with(prefix))
                .cloned()
                .collect(),
        )
    }

    /// Changes with each new revision.
    pub(super) fn revisions(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(revision: u64, bytes: usize) -> KeyEvent {
        KeyEvent {
            revision,
            key: format!("k{}", revision % 2),
            value: Some(vec![0; bytes]),
        }
    }

    #[test]
    fn old_changes_are_forgotten_and_this_is_known() {
        let history = ChangeHistory::starting_at(0);
        for revision in 1..=40 {
            history.add(revision, vec![event(revision, 1 << 20)]);
        }
        assert_eq!(history.after(0, ""), None);
        let late = history.after(38, "").unwrap();
        assert_eq!(
            late.iter().map(|event| event.revision).collect::<Vec<_>>(),
            [39, 40]
        );
        assert_eq!(history.after(38, "k1").unwrap().len(), 1);
        assert_eq!(history.after(40, "").unwrap(), []);
        assert!(history.kept.lock().unwrap().size <= CAPACITY);
    }
}
