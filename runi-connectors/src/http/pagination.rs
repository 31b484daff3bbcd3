//! Finds the next page, and detects pages that loop or that would be left unread.
//!
//! Only the arguments of the source end a download while pages still bring new records. Flags,
//! links and totals that are detected by their names only judge the end. It is an error if a page
//! or a total was announced and has not arrived. A next page that is rejected, repeated or
//! endlessly empty is an error too, unless a flag or a total had marked the last page. `more=` and
//! `total=` replace the detection.
//!
//! An error message with a success status looks like the end. So a page without records only counts
//! if its fields such as `status` evidently report success. `success=` replaces this detection.

use super::announcements::{NextPageSigns, Totals, header_token};
use super::boundary::PageSnapshot;
use super::client::{ApiResponse, BYTE_ORDER_MARK};
use super::envelope::{Envelope, Outcome, scalar_text, token};
use super::replay::{PageTrace, ReplayLog};
use runi_http::next_link;
use runi_io::RETRY_HINT;
use runi_model::contract::Contract;
use runi_model::ir::{HttpRequest, PageHint, Pagination};
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};
use ureq::http::{HeaderMap, StatusCode};
use url::Url;

const MAX_PAGES: u64 = 1_000_000;
/// An API that filters after it paginates can return many empty pages in a row.
const MAX_EMPTY_PAGES: u64 = 1000;
/// An API that can be polled may return a new cursor with each empty page after its last one.
const MAX_EMPTY_PAGES_AFTER_LAST: u64 = 10;

/// Why not all pages can be read. The message continues the sentence after the address.
#[derive(Debug, thiserror::Error)]
pub(super) enum PageError {
    #[error(
        "has another page, according to `{0}`; describe the pagination with `next=`, `cursor=`, \
         `page=` or `offset=`, read only the first page with `next=none`, or write `{1}=none` if \
         `{0}` means something else"
    )]
    Unread(String, &'static str),
    #[error(
        "ends before all that `{0}` announced has arrived; run again, check the pagination \
         arguments, or write `{1}=none` if `{0}` does not describe this download"
    )]
    Incomplete(String, &'static str),
    #[error("has no {0} at `{1}` in its first page; check `{2}=`")]
    MissingHint(&'static str, String, &'static str),
    #[error(
        "does not end: page {0} repeats an earlier one; check the names in the pagination \
         arguments, or name the flag that marks the last page with `more=` or an exact total with \
         `total=`"
    )]
    Loop(u64),
    #[error(
        "responds with {0} after its announced total, which may be a limit on the results; narrow \
         the query, or name the total with `total=` if it is exact"
    )]
    UnconfirmedEnd(StatusCode),
    #[error(
        "does not end after {0} pages; narrow the query, name the flag that marks the last page \
         with `more=`, or replace a link that never ends by `page=` or `offset=` and `more=none`"
    )]
    Endless(u64),
    #[error(
        "has no JSON document as page {0} that is complete, plain UTF-8 and at most 64 MiB, so \
         its next page is unknown; {advice}",
        advice = not_json_advice(*.0)
    )]
    NotJson(u64),
    #[error(
        "has no array of records in page {0}; check that `root=` leads to it, or, if the API \
         omits an empty array, name the number of records with `total=`"
    )]
    NoRecords(u64),
    #[error("reports an error in page {0}; check the query and the secrets")]
    Failed(u64),
    #[error("has an HTML document as page {0}; check the address, the query and the secrets")]
    Html(usize),
    #[error(
        "may report an error in page {0}, which has no records and an unknown value of `{1}`; run \
         again, check the query and the secrets, or, if this is no error, list the values that mean \
         success, as in `success=\"{1}=OK|EMPTY\"`; write `success=none` if `{1}` means something \
         else"
    )]
    UnknownOutcome(u64, String),
    #[error(
        "does not report success in page {0}: `{1}` is missing or has none of the values in \
         `success=`; run again, or check the query, the secrets and `success=`"
    )]
    Unsuccessful(u64, String),
    #[error(
        "has no JSON document as page {0} that is complete, plain UTF-8 and at most 64 MiB, so \
         `success=` cannot be checked"
    )]
    UncheckedSuccess(u64),
    #[error(
        "probably reports an error in page {0}, which has new fields and no records; check the \
         query and the secrets, or, if this is how the API ends, name an exact total with `total=` \
         or the flag that marks the last page with `more=`"
    )]
    Unfamiliar(u64),
    #[error(
        "has a next page that is not a URL of the same server; if the value is a cursor, name \
         its query parameter with `cursor=`"
    )]
    ForeignUrl,
    #[error(
        "redirects to another server, whose next link would be requested with the secrets; \
         describe the pagination with `cursor=`, `page=` or `offset=`"
    )]
    LinkToSecrets,
    #[error(
        "has no string or 64-bit integer at `{0}`; let `next=` lead to the URL or the cursor itself"
    )]
    NotAToken(String),
}

fn not_json_advice(page: u64) -> &'static str {
    match page {
        1 => "if there is only one page, write `next=none`",
        _ => "run again, or check the pagination arguments",
    }
}

/// Why a response may not be a complete page. Equal defects confirm each other.
#[derive(PartialEq, Eq)]
pub(super) enum Defect {
    EmptyBody,
    /// The body, which has this hash, ends inside of a JSON value.
    Truncated(blake3::Hash),
    /// Only the top-level keys are compared, because values such as a request ID always differ.
    MissingRecords(BTreeSet<String>),
    /// Only the end of the connection has delimited the body, which has this hash.
    Unframed(blake3::Hash),
}

/// Why the pages so far may have a gap or an overlap, which a new download can avoid.
#[derive(Debug, thiserror::Error)]
pub(super) enum Disruption {
    #[error(
        "the response for page {0} was lost, and its retry may have skipped a page; \
         {RETRY_HINT}"
    )]
    LostPage(u64),
    #[error(
        "page {0} changed during the download, so records may have moved between pages; \
         {RETRY_HINT}; if records have fields that change with each request, give the contract a \
         `@key`; to accept skipped and repeated records, write `recheck=false`"
    )]
    Shifted(usize),
}

/// What follows from a response.
pub(super) enum Step {
    Next(Url),
    End,
    /// The previous page was the last one, and this response must be discarded.
    PastEnd,
}

pub(super) struct Paginator<'a> {
    request: &'a HttpRequest,
    root: &'a [String],
    contract: Option<&'a Contract>,
    /// The address of the latest request.
    current: Url,
    replay_log: ReplayLog,
    pages: u64,
    empty_pages: u64,
    /// The hashes of the earlier addresses, and of the records of the earlier pages.
    seen: HashSet<blake3::Hash>,
    /// The latest page, if it must be requested again after the next one.
    snapshot: Option<PageSnapshot>,
    /// The top-level keys of the earlier pages.
    known_keys: HashSet<String>,
    /// The outcomes of the earlier pages with records, which therefore mean success.
    known_outcomes: HashSet<Outcome>,
    /// The name of the header or field that announced a page which has not arrived.
    announced_by: Option<String>,
    /// Whether a flag has marked the last page, and no records have arrived since.
    is_marked_last: bool,
    /// Whether records have followed such a flag, which therefore means something else.
    is_flag_refuted: bool,
    /// The name in `next=`, if the first page has records but no such field or header.
    absent_next: Option<String>,
    /// Whether the latest page has no array of records, and states that there are none.
    is_declared_empty: bool,
    totals: Totals<'a>,
    /// Whether a page had the root, so that one without it has omitted an empty array.
    has_root: bool,
    has_arrays: bool,
}

impl<'a> Paginator<'a> {
    pub(super) fn new(
        request: &'a HttpRequest,
        root: &'a [String],
        contract: Option<&'a Contract>,
        first: Url,
    ) -> Self {
        let (skipped_records, skipped_pages) = match &request.pagination {
            Pagination::Offset(name) => match number_in(&first, name) {
                // Some APIs count from 1. Assuming a skipped record would hide a missing one.
                1 => (Some(0), 0),
                offset => (Some(offset), 0),
            },
            Pagination::PageNumber(name) => {
                let skipped_pages = number_in(&first, name).saturating_sub(1);
                ((skipped_pages == 0).then_some(0), skipped_pages)
            }
            _ => (Some(0), 0),
        };

        Self {
            request,
            root,
            contract,
            seen: HashSet::from([blake3::hash(first.as_str().as_bytes())]),
            snapshot: None,
            current: first,
            replay_log: ReplayLog::default(),
            pages: 0,
            empty_pages: 0,
            known_keys: HashSet::new(),
            known_outcomes: HashSet::new(),
            announced_by: None,
            is_marked_last: false,
            is_flag_refuted: false,
            absent_next: None,
            is_declared_empty: false,
            totals: Totals::new(&request.total, skipped_records, skipped_pages),
            has_root: false,
            has_arrays: false,
        }
    }

    /// Whether a page was a JSON array.
    pub(super) fn has_arrays(&self) -> bool {
        self.has_arrays
    }

    /// Whether the latest page has no array of records, and states that there are none.
    pub(super) fn is_declared_empty(&self) -> bool {
        self.is_declared_empty
    }

    /// The name in `next=`, if no response had it and nothing else shows that the download is
    /// complete. Many APIs omit it from their last page, but it may also be misspelled.
    pub(super) fn doubtful_next(&self) -> Option<String> {
        let is_confirmed = self.is_marked_last || self.totals.are_fulfilled();
        self.absent_next.clone().filter(|_| !is_confirmed)
    }

    pub(super) fn replay_log(&self) -> &ReplayLog {
        &self.replay_log
    }

    /// Notes that the server may have processed the latest request more than once. This is
    /// harmless if the request states its position.
    pub(super) fn note_lost_response(&mut self) {
        if self.follows_links_or_cursors() {
            self.replay_log.add_lost_response(self.pages + 1);
        }
    }

    fn follows_links_or_cursors(&self) -> bool {
        matches!(
            self.request.pagination,
            Pagination::LinkHeader | Pagination::NextUrl(_) | Pagination::Cursor { .. }
        )
    }

    /// Examines a response to the latest request. `body` is `None` if it is too large to be parsed.
    pub(super) fn find_defect(
        &self,
        response: &ApiResponse,
        body: Option<&[u8]>,
        is_json: bool,
    ) -> Option<Defect> {
        let unframed = response.unframed_body.map(Defect::Unframed);
        let unframed = unframed.filter(|_| !self.request.skips_recheck);

        let Some(body) = body.map(trimmed) else {
            return unframed;
        };
        if body.is_empty() {
            return Some(Defect::EmptyBody);
        }

        let Some(document) = parse(Some(body), is_json) else {
            if is_json && is_truncated(body) {
                return Some(Defect::Truncated(blake3::hash(body)));
            }
            return unframed;
        };
        let envelope = Envelope::new(&document, self.root);
        if !envelope.lacks_records() {
            // A document shows its own end, unless it may be the first line of JSON Lines.
            let allows_lines = matches!(
                self.request.pagination,
                Pagination::LinkHeader | Pagination::None
            );
            return unframed
                .filter(|_| allows_lines && self.root.is_empty() && document.is_object());
        }

        // A page with a link or a cursor has only omitted an empty array, and a second request
        // would advance a scroll.
        let next = self.next_url(&self.current, response, Some(&envelope), false);
        let leads_on = self.follows_links_or_cursors() && matches!(next, Ok(Some(_)));
        (!leads_on).then(|| Defect::MissingRecords(envelope.keys().cloned().collect()))
    }

    /// Whether `response`, from a second request for the address of `page`, is that page again.
    pub(super) fn is_replay_of(
        &self,
        page: &PageTrace,
        response: &ApiResponse,
        body: Option<&[u8]>,
        is_json: bool,
    ) -> bool {
        let body = body.map(trimmed);
        let document = parse(body, is_json);
        let envelope = document.as_ref().map(|it| Envelope::new(it, self.root));
        let envelope = envelope.as_ref();

        let is_empty = self.has_no_records(response, envelope, body);
        let next = self.next_url(&page.address, response, envelope, false);
        page.is_repeated_by(&PageTrace {
            address: page.address.clone(),
            next: next.ok().flatten(),
            is_empty,
            content: content_hash(envelope, body).filter(|_| !is_empty),
        })
    }

    /// The latest page, which [`Self::has_shifted`] must check once the next one has arrived.
    pub(super) fn take_snapshot(&mut self) -> Option<PageSnapshot> {
        self.snapshot.take()
    }

    /// Whether `body`, from a second request for `page`, shows that its boundary has moved.
    /// `has_ended` says whether the response after `page` has ended the download.
    pub(super) fn has_shifted(
        &self,
        page: &PageSnapshot,
        body: Option<&[u8]>,
        has_ended: bool,
    ) -> bool {
        let document = parse(body.map(trimmed), true);
        let envelope = document.as_ref().map(|it| Envelope::new(it, self.root));
        let records = envelope.and_then(|it| it.records()).unwrap_or_default();

        // Records that were added to the end of a page leave no gap if the next offset has
        // included them, or if nothing after them has been read or announced.
        let is_offset = matches!(self.request.pagination, Pagination::Offset(_));
        let is_last = has_ended
            && self
                .snapshot
                .as_ref()
                .is_none_or(|it| it.records.is_empty())
            && self.totals.unmet().is_none();
        let has_gap = records.len() > page.records.len() && !is_offset && !is_last;

        has_gap || !page.is_prefix_of(records, self.contract)
    }

    /// Whether a flag or the totals say that no more records follow.
    fn is_complete(&self) -> bool {
        self.is_marked_last || (self.announced_by.is_none() && self.totals.mark_end())
    }

    /// Takes the error status of a later page, and returns whether there is no such page.
    /// [`Self::finish`] decides whether there should have been one.
    pub(super) fn ends_with(&mut self, status: StatusCode) -> bool {
        self.pages += 1;

        if self.is_complete() && is_page_rejected(status) {
            self.announced_by = None;
            return true;
        }

        let is_numbered = matches!(self.request.pagination, Pagination::PageNumber(_));
        status == StatusCode::NOT_FOUND && (is_numbered || self.announced_by.is_some())
    }

    /// Whether an error status follows a total that has been reached, but may be a limit.
    pub(super) fn may_be_capped(&self, status: StatusCode) -> bool {
        is_page_rejected(status) && self.announced_by.is_none() && self.totals.are_fulfilled()
    }

    /// Takes the response to the latest request. `body` is `None` if it is too large to be parsed.
    pub(super) fn advance(
        &mut self,
        response: &ApiResponse,
        body: Option<&[u8]>,
        is_json: bool,
    ) -> Result<Step, PageError> {
        self.pages += 1;
        let body = body.map(trimmed);
        let document = parse(body, is_json);
        self.has_arrays |= document.as_ref().is_some_and(Value::is_array);

        let envelope = document.as_ref().map(|it| Envelope::new(it, self.root));
        let envelope = envelope.as_ref();
        if self.has_arrays && document.as_ref().is_some_and(Value::is_object) {
            return Err(PageError::Failed(self.pages));
        }
        self.check_declared_success(response, envelope)?;
        if let Some(envelope) = envelope {
            self.check_failure(&response.headers, envelope)?;
        }

        self.is_declared_empty = envelope.is_some_and(|it| self.declares_empty(response, it));
        if matches!(self.request.pagination, Pagination::None) {
            return Ok(Step::End);
        }

        let records = envelope.and_then(Envelope::records);
        self.has_root |= records.is_some();
        let is_blank = body.is_some_and(<[_]>::is_empty);
        let is_empty = self.has_no_records(response, envelope, body);

        let content = content_hash(envelope, body).filter(|_| !is_empty);
        if content.is_some_and(|hash| !self.seen.insert(hash)) {
            if !self.is_complete() {
                return Err(PageError::Loop(self.pages));
            }
            self.announced_by = None;
            return Ok(Step::PastEnd);
        }

        let is_first = self.pages == 1;
        let signs = NextPageSigns::find(&self.request.more, &response.headers, envelope, is_first);
        self.totals.add_page(&response.headers, envelope, is_empty);
        if is_first && !is_empty {
            self.check_named_hints(&signs)?;
            self.absent_next = self.find_absent_next(&response.headers, envelope);
        }

        let announces_next = signs.announced_by.is_some();
        let next = self.next_url(&self.current, response, envelope, announces_next);
        let trace = PageTrace {
            address: self.current.clone(),
            next: next.as_ref().ok().and_then(Option::clone),
            is_empty,
            content,
        };
        self.replay_log.add_page(self.pages, trace);

        if !self.follows_links_or_cursors() && !self.request.skips_recheck {
            self.snapshot = Some(PageSnapshot {
                address: self.current.clone(),
                records: records.unwrap_or_default().to_vec(),
            });
        }

        let next = match (&self.request.more, signs.has_more) {
            (PageHint::Named(_), Some(false)) => None,
            _ => next?,
        };
        if next.is_none() && is_first && !self.root.is_empty() {
            let envelope = envelope.ok_or(PageError::NotJson(self.pages))?;
            if !is_empty && envelope.may_omit_records() {
                return Err(PageError::NoRecords(self.pages));
            }
        }

        // A response without a body is not the page that the previous one announced.
        if announces_next || !is_blank {
            let followed = next.as_ref().and_then(|_| self.next_field(envelope));
            self.announced_by = signs.announced_by.or(followed);
        }
        self.step(next, signs.has_more, is_empty)
    }

    /// Whether the status or `total=` shows that missing records are not due to a wrong `root=`.
    fn declares_empty(&self, response: &ApiResponse, envelope: &Envelope<'_>) -> bool {
        response.status == StatusCode::NO_CONTENT
            || (envelope.may_omit_records() && self.totals.is_zero_in(&response.headers, envelope))
    }

    fn has_no_records(
        &self,
        response: &ApiResponse,
        envelope: Option<&Envelope<'_>>,
        body: Option<&[u8]>,
    ) -> bool {
        let is_blank = body.is_some_and(<[_]>::is_empty);
        let omits_records =
            envelope.is_some_and(|it| self.has_root || self.declares_empty(response, it));
        let records = envelope.and_then(Envelope::records);
        records.map_or(is_blank || omits_records, <[_]>::is_empty)
    }

    fn find_absent_next(
        &self,
        headers: &HeaderMap,
        envelope: Option<&Envelope<'_>>,
    ) -> Option<String> {
        let (Pagination::NextUrl(keys) | Pagination::Cursor { keys, .. }) =
            &self.request.pagination
        else {
            return None;
        };

        let name = keys.join(".");
        let is_absent = envelope?.get(keys).is_none() && !headers.contains_key(name.as_str());
        is_absent.then_some(name)
    }

    /// A misspelled name must not turn a check off.
    fn check_named_hints(&self, signs: &NextPageSigns) -> Result<(), PageError> {
        match (&self.request.more, &self.request.total) {
            (PageHint::Named(flag), _) if signs.has_more.is_none() => {
                let name = flag.keys.join(".");
                Err(PageError::MissingHint("boolean", name, "more"))
            }
            (_, PageHint::Named(keys)) if self.totals.is_empty() => {
                Err(PageError::MissingHint("integer", keys.join("."), "total"))
            }
            _ => Ok(()),
        }
    }

    /// Decides whether to request `next`, which is always done after a page with records.
    fn step(
        &mut self,
        next: Option<Url>,
        has_more: Option<bool>,
        is_empty: bool,
    ) -> Result<Step, PageError> {
        self.empty_pages = if is_empty { self.empty_pages + 1 } else { 0 };
        self.is_flag_refuted |= self.is_marked_last && !is_empty;
        self.is_marked_last =
            !self.is_flag_refuted && has_more.map_or(self.is_marked_last, |has_more| !has_more);

        let is_exhausted = match &next {
            None => self.is_marked_last,
            // An API that can be polled ends with an empty page that leads to itself.
            Some(next) if *next == self.current => has_more != Some(true),
            Some(next) => {
                let is_known = self.seen.contains(&blake3::hash(next.as_str().as_bytes()));
                self.is_marked_last && (is_known || self.empty_pages >= MAX_EMPTY_PAGES_AFTER_LAST)
            }
        };
        if is_empty && is_exhausted {
            self.announced_by = None;
            return Ok(Step::End);
        }

        match next {
            Some(next) => self.continue_at(next, is_empty).map(Step::Next),
            None => Ok(Step::End),
        }
    }

    /// The header or field that `next=` refers to, unless it belongs to a record in an array,
    /// whose ID announces nothing.
    fn next_field(&self, envelope: Option<&Envelope<'_>>) -> Option<String> {
        let is_in_record = |keys: &[String]| {
            keys.starts_with(self.root)
                && keys.iter().any(|key| key.parse::<i64>().is_ok())
                && envelope.is_some_and(|it| it.get(keys).is_some())
        };

        match &self.request.pagination {
            Pagination::LinkHeader => Some("Link".to_owned()),
            Pagination::NextUrl(keys) => Some(keys.join(".")),
            Pagination::Cursor { keys, .. } if !is_in_record(keys) => Some(keys.join(".")),
            _ => None,
        }
    }

    /// Every page must have one of the values in `success=`, unless its status rules out a body.
    fn check_declared_success(
        &self,
        response: &ApiResponse,
        envelope: Option<&Envelope<'_>>,
    ) -> Result<(), PageError> {
        let PageHint::Named(field) = &self.request.success else {
            return Ok(());
        };
        if response.status == StatusCode::NO_CONTENT {
            return Ok(());
        }

        let envelope = envelope.ok_or(PageError::UncheckedSuccess(self.pages))?;
        match envelope.get(&field.keys).and_then(scalar_text) {
            Some(value) if field.values.contains(&value) => Ok(()),
            _ => Err(PageError::Unsuccessful(self.pages, field.keys.join("."))),
        }
    }

    /// Each outcome of a page without records must be conventional, or known from one with records.
    fn check_outcomes(&mut self, envelope: &Envelope<'_>) -> Result<(), PageError> {
        let outcomes = envelope.outcomes();
        if envelope.has_records(self.contract) {
            self.known_outcomes.extend(outcomes);
            return Ok(());
        }

        let is_unknown =
            |it: &Outcome| !it.is_conventional_success() && !self.known_outcomes.contains(it);
        match outcomes.into_iter().find(is_unknown) {
            Some(outcome) => Err(PageError::UnknownOutcome(self.pages, outcome.name)),
            None => Ok(()),
        }
    }

    /// Some APIs omit an empty array. But a page without it that has new keys is an error message,
    /// unless the field in `more=` or `total=` shows that no records are left.
    fn check_failure(
        &mut self,
        headers: &HeaderMap,
        envelope: &Envelope<'_>,
    ) -> Result<(), PageError> {
        let known = self.known_keys.len();
        self.known_keys.extend(envelope.keys().cloned());

        let is_unfamiliar = self.pages > 1 && self.known_keys.len() > known;
        if self.request.success.is_detect() {
            let is_message = is_unfamiliar && self.root.is_empty() && envelope.has_error_field();
            let replaces_record = self
                .contract
                .is_some_and(|contract| envelope.is_error_instead_of(contract));
            if envelope.has_error() || replaces_record || is_message {
                return Err(PageError::Failed(self.pages));
            }
            self.check_outcomes(envelope)?;
        }

        if is_unfamiliar && envelope.records().is_none() && !self.is_named_end(headers, envelope) {
            return Err(PageError::Unfamiliar(self.pages));
        }
        Ok(())
    }

    /// Whether a page without records follows the total in `total=`, or has the flag in `more=`
    /// that marks the last page.
    fn is_named_end(&self, headers: &HeaderMap, envelope: &Envelope<'_>) -> bool {
        let signs = NextPageSigns::find(&self.request.more, headers, Some(envelope), false);
        let is_flagged = !self.request.more.is_detect() && signs.has_more == Some(false);
        let is_counted = !self.request.total.is_detect() && self.totals.mark_end();

        envelope.may_omit_records() && (is_flagged || is_counted)
    }

    /// The address that follows from the response to a request for `address`.
    fn next_url(
        &self,
        address: &Url,
        response: &ApiResponse,
        envelope: Option<&Envelope<'_>>,
        announces_next: bool,
    ) -> Result<Option<Url>, PageError> {
        let envelope = envelope.ok_or(PageError::NotJson(self.pages));
        let resolve = |target: String| {
            let is_url = target.contains(['/', '?']);
            let url = response.url.join(&target).ok().filter(|_| is_url);
            let origins = [address.origin(), response.url.origin()];
            match url.filter(|url| origins.contains(&url.origin())) {
                Some(url) if Some(url.origin()) == response.forbidden_origin => {
                    Err(PageError::LinkToSecrets)
                }
                url => url.ok_or(PageError::ForeignUrl),
            }
        };

        match &self.request.pagination {
            Pagination::None => Ok(None),
            Pagination::LinkHeader => next_link(&response.headers).map(resolve).transpose(),
            Pagination::NextUrl(keys) => {
                let target = next_token(&response.headers, envelope?, keys)?;
                target.map(resolve).transpose()
            }
            Pagination::Cursor { keys, parameter } => {
                let cursor = next_token(&response.headers, envelope?, keys)?;
                Ok(cursor.map(|cursor| with_parameter(address, parameter, &cursor)))
            }
            Pagination::PageNumber(parameter) => {
                let envelope = envelope?;
                let page = number_in(address, parameter);
                let has_next = self.count_records(envelope)? > 0
                    || announces_next
                    || (self.request.total.is_detect() && envelope.has_pages_after(page));
                Ok(has_next.then(|| increased(address, parameter, 1)))
            }
            Pagination::Offset(parameter) => {
                let records = self.count_records(envelope?)?;
                Ok((records > 0).then(|| increased(address, parameter, records)))
            }
        }
    }

    fn count_records(&self, envelope: &Envelope<'_>) -> Result<u64, PageError> {
        match envelope.get(self.root) {
            Some(Value::Array(records)) => Ok(records.len() as u64),
            // Some APIs omit an empty array.
            None | Some(Value::Null) if self.pages > 1 || self.is_declared_empty => Ok(0),
            _ => Err(PageError::NoRecords(self.pages)),
        }
    }

    fn continue_at(&mut self, next: Url, is_empty: bool) -> Result<Url, PageError> {
        if self.pages >= MAX_PAGES || self.empty_pages >= MAX_EMPTY_PAGES {
            return Err(PageError::Endless(self.pages));
        }

        // A scroll cursor stays the same while the records change, so only an empty page counts.
        let is_new = self.seen.insert(blake3::hash(next.as_str().as_bytes()));
        if !is_new && is_empty {
            return Err(PageError::Loop(self.pages + 1));
        }

        self.current = next.clone();
        Ok(next)
    }

    /// Whether [`Self::finish`] needs the number of decoded records.
    pub(super) fn needs_record_count(&self) -> bool {
        self.totals.needs_record_count()
    }

    /// Fails if the responses have announced more than has arrived.
    pub(super) fn finish(mut self, decoded_records: Option<u64>) -> Result<(), PageError> {
        if let Some(records) = decoded_records {
            self.totals.set_records(records);
        }

        let page = self.announced_by.as_deref().map(|name| (name, "more"));
        let total = self.totals.unmet().map(|name| (name, "total"));
        match page.or(total) {
            Some((name, argument)) if self.pages == 1 => {
                Err(PageError::Unread(name.to_owned(), argument))
            }
            Some((name, argument)) => Err(PageError::Incomplete(name.to_owned(), argument)),
            None => Ok(()),
        }
    }
}

/// Other statuses, such as 401 or 503, say nothing about the page.
pub(super) fn is_page_rejected(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 404 | 410 | 416 | 422)
}

/// Whether a JSON document, or the last of several, ends early.
fn is_truncated(body: &[u8]) -> bool {
    let mut documents = serde_json::Deserializer::from_slice(body).into_iter::<Value>();
    let error = documents.find_map(Result::err);
    error.is_some_and(|error| error.is_eof())
}

/// The body without a byte order mark and surrounding whitespace.
fn trimmed(body: &[u8]) -> &[u8] {
    body.strip_prefix(BYTE_ORDER_MARK)
        .unwrap_or(body)
        .trim_ascii()
}

fn parse(body: Option<&[u8]>, is_json: bool) -> Option<Value> {
    match body.filter(|_| is_json)? {
        [] => Some(Value::Null),
        body => serde_json::from_slice(body).ok(),
    }
}

/// The hash of the records, or of the whole body if they cannot be told apart from it.
fn content_hash(envelope: Option<&Envelope<'_>>, body: Option<&[u8]>) -> Option<blake3::Hash> {
    let records = envelope.and_then(Envelope::records);
    let content = records.and_then(|records| serde_json::to_vec(records).ok());
    content.as_deref().or(body).map(blake3::hash)
}

/// The address with a higher number in `parameter`.
fn increased(url: &Url, parameter: &str, step: u64) -> Url {
    let next = number_in(url, parameter).saturating_add(step);
    with_parameter(url, parameter, &next.to_string())
}

/// The number in a query parameter, or 0.
fn number_in(url: &Url, parameter: &str) -> u64 {
    let value = url.query_pairs().find(|(name, _)| name == parameter);
    value.and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
}

/// The URL or the cursor at `keys` in the body, or else in the header of that name.
fn next_token(
    headers: &HeaderMap,
    envelope: &Envelope<'_>,
    keys: &[String],
) -> Result<Option<String>, PageError> {
    match envelope.get(keys) {
        Some(Value::Object(entries)) if !entries.is_empty() => {
            Err(PageError::NotAToken(keys.join(".")))
        }
        Some(Value::Array(items)) if !items.is_empty() => Err(PageError::NotAToken(keys.join("."))),
        // Its digits were rounded.
        Some(value) if value.is_f64() => Err(PageError::NotAToken(keys.join("."))),
        Some(value) => Ok(token(value)),
        None => Ok(header_token(headers, &keys.join("."))),
    }
}

/// Sets one query parameter. The others keep their encoding, which a signature may cover.
pub(super) fn with_parameter(url: &Url, name: &str, value: &str) -> Url {
    let is_other = |pair: &&str| {
        let mut decoded = url::form_urlencoded::parse(pair.as_bytes());
        decoded.next().is_some_and(|(own, _)| own != name)
    };
    let pairs = url.query().unwrap_or_default().split('&');
    let others: Vec<&str> = pairs.filter(is_other).collect();

    let mut url = url.clone();
    url.set_query(Some(&others.join("&")));
    url.query_pairs_mut().append_pair(name, value);
    url
}
