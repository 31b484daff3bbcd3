//! Reads an object with range requests, prefetching the next range during sequential reads.

use super::errors::to_io_error;
use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use runi_io::runtime::{receive, start};
use runi_io::source::{Blob, ReadAt};
use runi_model::lock;
use std::io;
use std::ops::Range;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex, OnceLock};

/// The default size of a range request, in bytes.
const PART: u64 = 8 << 20;

/// An object, which can be opened more than once.
#[derive(Debug, Clone)]
pub(super) struct ObjectContent {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) path: Path,
    pub(super) size: u64,
    /// The whole object, if the server does not support range requests.
    whole: Arc<OnceLock<Bytes>>,
}

struct CachedObject {
    content: ObjectContent,
    parts: Mutex<RangeCache>,
}

struct CachedRange {
    start: u64,
    bytes: Bytes,
}

/// The parts of an object that are in memory.
struct RangeCache {
    size: u64,
    /// The offset at which prefetching stops.
    end: u64,
    current: Option<CachedRange>,
    /// Readers sometimes go back a few bytes.
    previous: Option<CachedRange>,
    /// The range of the next part, and its request.
    next: Option<(Range<u64>, Receiver<object_store::Result<CachedRange>>)>,
}

impl ObjectContent {
    pub(super) fn new(store: Arc<dyn ObjectStore>, path: Path, size: u64) -> Self {
        Self {
            store,
            path,
            size,
            whole: Arc::default(),
        }
    }

    /// Sends a request for a range.
    fn request(
        &self,
        range: Range<u64>,
    ) -> io::Result<Receiver<object_store::Result<CachedRange>>> {
        let Self {
            store, path, whole, ..
        } = self.clone();
        start(async move {
            if let Some(bytes) = whole.get() {
                return Ok(CachedRange {
                    start: 0,
                    bytes: bytes.clone(),
                });
            }

            match store.get_range(&path, range.clone()).await {
                Err(object_store::Error::NotSupported { .. }) => {
                    let bytes = store.get(&path).await?.bytes().await?;
                    Ok(CachedRange {
                        start: 0,
                        bytes: whole.get_or_init(|| bytes).clone(),
                    })
                }
                part => Ok(CachedRange {
                    start: range.start,
                    bytes: part?,
                }),
            }
        })
    }
}

/// Used directly for the data files of a table, which are immutable.
impl Blob for ObjectContent {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        let parts = RangeCache {
            size: PART,
            end: self.size,
            current: None,
            previous: None,
            next: None,
        };
        Ok(Arc::new(CachedObject {
            content: self.clone(),
            parts: Mutex::new(parts),
        }))
    }

    fn is_unchanged(&self) -> bool {
        true
    }
}

impl CachedRange {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// Copies bytes from `offset`. `None` if the part does not contain this offset.
    fn copy(&self, buffer: &mut [u8], offset: u64) -> Option<usize> {
        let start = usize::try_from(offset.checked_sub(self.start)?).ok()?;
        let rest = self.bytes.get(start..).filter(|rest| !rest.is_empty())?;
        let read = rest.len().min(buffer.len());
        buffer.get_mut(..read)?.copy_from_slice(rest.get(..read)?);
        Some(read)
    }
}

impl RangeCache {
    fn copy(&self, buffer: &mut [u8], offset: u64) -> Option<usize> {
        [&self.current, &self.previous]
            .into_iter()
            .flatten()
            .find_map(|part| part.copy(buffer, offset))
    }
}

impl ReadAt for CachedObject {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let size = self.content.size;
        if offset >= size || buffer.is_empty() {
            return Ok(0);
        }

        let mut parts = lock(&self.parts);
        if let Some(read) = parts.copy(buffer, offset) {
            return Ok(read);
        }

        let end = if offset < parts.end { parts.end } else { size };
        let wanted = offset
            ..offset
                .saturating_add(parts.size.max(buffer.len() as u64))
                .min(end);
        let next = parts
            .next
            .take()
            .filter(|(range, _)| range.contains(&offset));
        let continues = next.is_some()
            || parts
                .current
                .as_ref()
                .is_some_and(|current| current.end() == offset);
        let request =
            next.map_or_else(|| self.content.request(wanted), |(_, request)| Ok(request))?;
        let read = receive(&request)?.map_err(to_io_error)?;
        let end = read.end();

        parts.previous = parts.current.replace(read);
        if continues && end < parts.end {
            let following = end..end.saturating_add(parts.size).min(parts.end);
            parts.next = Some((following.clone(), self.content.request(following)?));
        }
        Ok(parts.copy(buffer, offset).unwrap_or(0))
    }

    fn expect(&self, range: Range<u64>, part: u64) {
        let mut parts = lock(&self.parts);
        parts.size = part.clamp(1, PART);
        parts.end = range.end.min(self.content.size);
        let first = range.start..range.start.saturating_add(parts.size).min(parts.end);
        // If this fails, the first read tries again and reports the error.
        parts.next = if first.is_empty() {
            None
        } else {
            self.content
                .request(first.clone())
                .ok()
                .map(|request| (first, request))
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::memory::InMemory;
    use runi_io::runtime::wait;

    #[test]
    fn an_expected_range_is_fetched_exactly_and_once_wherever_reading_starts() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let path = Path::from("a.parquet");
        let (writer, target) = (Arc::clone(&store), path.clone());
        let bytes: Vec<u8> = (0..200).collect();
        wait(async move { writer.put(&target, bytes.into()).await })
            .unwrap()
            .unwrap();
        let object = ObjectContent::new(Arc::clone(&store), path.clone(), 200)
            .open()
            .unwrap();
        let mut buffer = [0; 200];

        object.expect(100..150, 1000);
        assert_eq!(object.read_at(&mut buffer, 142).unwrap(), 8);

        // Another request would now fail.
        wait(async move { store.delete(&path).await })
            .unwrap()
            .unwrap();
        assert_eq!(object.read_at(&mut buffer, 100).unwrap(), 50);
        assert_eq!(buffer[0], 100);
        assert!(object.read_at(&mut buffer, 150).is_err());
    }
}
