//! A bounded in-memory buffer of recent changes for watchers. A watcher that falls behind must list
//! the keys again.

use std::collections::VecDeque;
use std::sync::Mutex;
use tokio::sync::watch;

/// The buffer capacity in bytes.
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
    /// The buffer is complete for all revisions after this one.
    start: u64,
    size: usize,
}

#[derive(Debug)]
pub(super) struct ChangeHistory {
    buffer: Mutex<EventBuffer>,
    revision: watch::Sender<u64>,
}

impl ChangeHistory {
    pub(super) fn starting_at(revision: u64) -> Self {
        let buffer = EventBuffer {
            events: VecDeque::new(),
            start: revision,
            size: 0,
        };
        Self {
            buffer: Mutex::new(buffer),
            revision: watch::Sender::new(revision),
        }
    }

    /// Clears the buffer after a snapshot was installed.
    pub(super) fn restart(&self, revision: u64) {
        *runi_model::lock(&self.buffer) = EventBuffer {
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
            let mut buffer = runi_model::lock(&self.buffer);
            buffer.size += events.iter().map(KeyEvent::size).sum::<usize>();
            buffer.events.extend(events);
            while buffer.size > CAPACITY {
                let Some(oldest) = buffer.events.pop_front() else {
                    break;
                };
                buffer.size -= oldest.size();
                buffer.start = oldest.revision;
            }
        }
        self.revision.send_replace(revision);
    }

    /// The changes to keys with `prefix` after `revision`. `None` if some were evicted.
    pub(super) fn after(&self, revision: u64, prefix: &str) -> Option<Vec<KeyEvent>> {
        let buffer = runi_model::lock(&self.buffer);
        if revision < buffer.start {
            return None;
        }
        let first = buffer
            .events
            .partition_point(|event| event.revision <= revision);
        Some(
            buffer
                .events
                .range(first..)
                .filter(|event| event.key.starts_with(prefix))
                .cloned()
                .collect(),
        )
    }

    /// Watches the current revision.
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
    fn evicted_changes_are_reported() {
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
        assert!(history.buffer.lock().unwrap().size <= CAPACITY);
    }
}
