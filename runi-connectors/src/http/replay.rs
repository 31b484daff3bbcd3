//! Proves that retries have skipped no page.
//!
//! A server may advance a cursor with each request, as with a scroll. If a response is lost, the
//! retry then returns the page after it, and nothing in that page shows the gap. So a download in
//! which a response to a link or a cursor was lost only counts if an earlier request can be
//! replayed: the server must return to a page that it has left behind. If only the first response
//! was lost, that page is the first one, whose address may hold a scroll that is already open.

use url::Url;

/// What identifies a page and its place in the download.
pub(super) struct PageTrace {
    pub(super) address: Url,
    pub(super) next: Option<Url>,
    pub(super) is_empty: bool,
    /// The hash of the records. `None` if there are none, or if the page is too large.
    pub(super) content: Option<blake3::Hash>,
}

impl PageTrace {
    fn leads_to_itself(&self) -> bool {
        self.next.as_ref() == Some(&self.address)
    }

    /// Records can have volatile fields, and cursors can contain a nonce, so either may match.
    pub(super) fn is_repeated_by(&self, replay: &Self) -> bool {
        let has_same_records = self.content.is_some() && self.content == replay.content;
        let has_same_next = self.next == replay.next && self.is_empty == replay.is_empty;
        has_same_records || has_same_next
    }
}

#[derive(Default)]
pub(super) struct ReplayLog {
    /// The number of the latest page whose response was lost.
    lost_page: Option<u64>,
    first: Option<PageTrace>,
    /// The latest page, unless it is the first one, whose address may open a new scroll.
    previous: Option<PageTrace>,
    /// A page whose address and next address the server has both replaced since. A server that
    /// advances with each request returns neither its records nor its next address again.
    checkpoint: Option<PageTrace>,
    /// Whether an address has returned two different pages.
    has_scroll: bool,
    has_records: bool,
}

impl ReplayLog {
    pub(super) fn add_lost_response(&mut self, page_number: u64) {
        self.lost_page = Some(page_number);
    }

    /// Takes each page that is kept. Their numbers start at 1.
    pub(super) fn add_page(&mut self, page_number: u64, page: PageTrace) {
        self.has_records |= !page.is_empty;
        if page_number == 1 {
            self.first = Some(page);
            return;
        }

        if let Some(previous) = self.previous.take() {
            self.has_scroll |= previous.leads_to_itself();

            // A later page is less likely to have expired, but an empty one has less to compare.
            let is_better =
                !previous.is_empty || self.checkpoint.as_ref().is_none_or(|it| it.is_empty);
            if is_better && !page.leads_to_itself() {
                self.checkpoint = Some(previous);
            }
        }
        self.previous = Some(page);
    }

    /// The number of a page that a retry may have skipped.
    pub(super) fn doubtful_page(&self) -> Option<u64> {
        self.lost_page
    }

    /// The page to replay. `None` if no replay can prove that requests are idempotent.
    pub(super) fn checkpoint(&self) -> Option<&PageTrace> {
        let page = match self.lost_page {
            Some(1) => self.first.as_ref(),
            _ => self.checkpoint.as_ref().filter(|_| !self.has_scroll),
        };
        page.filter(|_| !self.starts_in_scroll())
    }

    pub(super) fn has_records(&self) -> bool {
        self.has_records
    }

    /// Whether the first address is itself a scroll cursor, which a restart would not rewind.
    pub(super) fn starts_in_scroll(&self) -> bool {
        self.first.as_ref().is_some_and(PageTrace::leads_to_itself)
    }
}
