//! Finds the next page, and detects pages that loop or that would be left unread.

use super::announcements::Announcements;
use super::client::ApiResponse;
use super::envelope::{Envelope, token};
use runi_http::next_link;
use runi_model::ir::Pagination;
use serde_json::Value;
use std::collections::HashSet;
use url::Url;

const MAX_PAGES: u64 = 1_000_000;
/// An API that filters after it paginates can return many empty pages in a row.
const MAX_EMPTY_PAGES: u64 = 1000;

/// Why not all pages can be read. The message continues the sentence after the address.
#[derive(Debug, thiserror::Error)]
pub(super) enum PageError {
    #[error(
        "has another page, according to `{0}`; describe the pagination with `next=`, `cursor=`, \
         `page=` or `offset=`, or read only the first page with `next=none`"
    )]
    Unread(String),
    #[error(
        "ends before all that `{0}` announced has arrived; run again, and if that does not help, \
         check the pagination arguments"
    )]
    Incomplete(String),
    #[error(
        "does not end: page {0} repeats an earlier one; check the names in the pagination arguments"
    )]
    Loop(u64),
    #[error("does not end after {0} pages; narrow the query")]
    Endless(u64),
    #[error(
        "has no JSON document as page {0} that is plain UTF-8 and at most 64 MiB, so its next page \
         is unknown; if there is only one page, write `next=none`"
    )]
    NotJson(u64),
    #[error("has no array of records in page {0}; name it with `root=`")]
    NoRecords(u64),
    #[error("reports an error in page {0}; check the query and the secrets")]
    Failed(u64),
    #[error(
        "has a next page that is not a URL of the same server; if the value is a cursor, name \
         its query parameter with `cursor=`"
    )]
    ForeignUrl,
    #[error(
        "has no string or 64-bit integer at `{0}`; let `next=` lead to the URL or the cursor itself"
    )]
    NotAToken(String),
}

pub(super) struct Paginator<'a> {
    pagination: &'a Pagination,
    root: &'a [String],
    /// The address of the latest request.
    current: Url,
    pages: u64,
    empty_pages: u64,
    /// The hashes of the earlier addresses, and of the records of the earlier pages.
    seen: HashSet<blake3::Hash>,
    /// The top-level keys of the earlier pages.
    known_keys: HashSet<String>,
    announcements: Announcements,
    has_arrays: bool,
}

impl<'a> Paginator<'a> {
    pub(super) fn new(pagination: &'a Pagination, root: &'a [String], first: Url) -> Self {
        let announcements = match pagination {
            Pagination::Offset(name) => Announcements::new(Some(number_in(&first, name)), 0),
            Pagination::PageNumber(name) => {
                let skipped_pages = number_in(&first, name).saturating_sub(1);
                Announcements::new((skipped_pages == 0).then_some(0), skipped_pages)
            }
            _ => Announcements::new(Some(0), 0),
        };

        Self {
            pagination,
            root,
            seen: HashSet::from([blake3::hash(first.as_str().as_bytes())]),
            current: first,
            pages: 0,
            empty_pages: 0,
            known_keys: HashSet::new(),
            announcements,
            has_arrays: false,
        }
    }

    /// Whether a page was a JSON array.
    pub(super) fn has_arrays(&self) -> bool {
        self.has_arrays
    }

    /// Takes the status 404 for a later page, and returns whether it only means that the previous
    /// page was the last one.
    pub(super) fn is_past_end(&self) -> Result<bool, PageError> {
        match self.announcements.unfulfilled() {
            Some(name) => Err(PageError::Incomplete(name.to_owned())),
            None => Ok(matches!(self.pagination, Pagination::PageNumber(_))),
        }
    }

    /// Takes the response to the latest request, and returns the address of the next one. `body` is
    /// `None` if it is too large to be parsed.
    pub(super) fn advance(
        &mut self,
        response: &ApiResponse,
        body: Option<&[u8]>,
        is_json: bool,
    ) -> Result<Option<Url>, PageError> {
        self.pages += 1;
        let body = body.map(|body| {
            body.strip_prefix(b"\xEF\xBB\xBF")
                .unwrap_or(body)
                .trim_ascii()
        });
        let document: Option<Value> = match body.filter(|_| is_json) {
            Some([]) => Some(Value::Null),
            body => body.and_then(|body| serde_json::from_slice(body).ok()),
        };
        self.has_arrays |= document.as_ref().is_some_and(Value::is_array);

        let envelope = document.as_ref().map(|it| Envelope::new(it, self.root));
        let is_stray_object = self.has_arrays && document.as_ref().is_some_and(Value::is_object);
        if is_stray_object || envelope.as_ref().is_some_and(|it| self.is_failure(it)) {
            return Err(PageError::Failed(self.pages));
        }

        let records = envelope.as_ref().and_then(Envelope::records);
        let is_empty = records.map_or(body.is_some_and(<[_]>::is_empty), <[_]>::is_empty);
        let content = records.and_then(|records| serde_json::to_vec(records).ok());
        if let Some(content) = content.as_deref().or(body).filter(|_| !is_empty)
            && !self.seen.insert(blake3::hash(content))
        {
            return Err(PageError::Loop(self.pages));
        }

        let envelope = envelope.as_ref();
        let sign = next_link(&response.headers)
            .map(|_| "Link".to_owned())
            .or_else(|| envelope?.sign_of_next_page(self.pages == 1));
        let next = self.next_url(response, envelope, sign.is_some())?;

        self.announcements
            .add_page(&response.headers, envelope, is_empty);
        // A response without a body is not the page that the previous one announced.
        if sign.is_some() || !body.is_some_and(<[_]>::is_empty) {
            let followed = next.as_ref().and_then(|_| self.next_field());
            self.announcements.next_page = sign.or(followed);
        }

        let is_incomplete = envelope.is_some_and(Envelope::is_marked_incomplete);
        match next {
            // An API that can be polled ends with an empty page that leads to itself.
            Some(next) if is_empty && next == self.current && !is_incomplete => {
                self.announcements.next_page = None;
            }
            Some(next) => return self.continue_at(next, is_empty).map(Some),
            None => {}
        }
        self.check_end(envelope).map(|()| None)
    }

    /// The field that `next=` names, unless it belongs to a record, whose ID announces nothing.
    fn next_field(&self) -> Option<String> {
        match self.pagination {
            Pagination::NextUrl(keys) => Some(keys.join(".")),
            Pagination::Cursor { keys, .. } if !keys.starts_with(self.root) => Some(keys.join(".")),
            _ => None,
        }
    }

    /// Some APIs omit an empty array. But a page without it that has new keys is an error message.
    fn is_failure(&mut self, envelope: &Envelope<'_>) -> bool {
        let known = self.known_keys.len();
        self.known_keys.extend(envelope.keys().cloned());

        let is_unfamiliar = self.pages > 1 && self.known_keys.len() > known;
        let is_message =
            envelope.records().is_none() || (self.root.is_empty() && envelope.has_error_field());
        envelope.has_error() || (is_unfamiliar && is_message)
    }

    fn next_url(
        &self,
        response: &ApiResponse,
        envelope: Option<&Envelope<'_>>,
        announces_next: bool,
    ) -> Result<Option<Url>, PageError> {
        let envelope = envelope.ok_or(PageError::NotJson(self.pages));
        let resolve = |target: String| {
            let is_url = target.contains(['/', '?']);
            let url = response.url.join(&target).ok().filter(|_| is_url);
            let origins = [self.current.origin(), response.url.origin()];
            url.filter(|url| origins.contains(&url.origin()))
                .ok_or(PageError::ForeignUrl)
        };

        match self.pagination {
            Pagination::None => Ok(None),
            Pagination::LinkHeader => next_link(&response.headers).map(resolve).transpose(),
            Pagination::NextUrl(keys) => next_token(envelope?, keys)?.map(resolve).transpose(),
            Pagination::Cursor { keys, parameter } => {
                let cursor = next_token(envelope?, keys)?;
                Ok(cursor.map(|cursor| with_parameter(&self.current, parameter, &cursor)))
            }
            Pagination::PageNumber(parameter) => {
                let envelope = envelope?;
                let has_next = self.count_records(envelope)? > 0
                    || announces_next
                    || envelope.has_pages_after(number_in(&self.current, parameter));
                Ok(has_next.then(|| self.increased(parameter, 1)))
            }
            Pagination::Offset(parameter) => {
                let records = self.count_records(envelope?)?;
                Ok((records > 0).then(|| self.increased(parameter, records)))
            }
        }
    }

    fn count_records(&self, envelope: &Envelope<'_>) -> Result<u64, PageError> {
        match envelope.get(self.root) {
            Some(Value::Array(records)) => Ok(records.len() as u64),
            // Some APIs omit an empty array.
            None | Some(Value::Null) if self.pages > 1 => Ok(0),
            _ => Err(PageError::NoRecords(self.pages)),
        }
    }

    /// The current address with a higher number in `parameter`.
    fn increased(&self, parameter: &str, step: u64) -> Url {
        let next = number_in(&self.current, parameter).saturating_add(step);
        with_parameter(&self.current, parameter, &next.to_string())
    }

    fn continue_at(&mut self, next: Url, is_empty: bool) -> Result<Url, PageError> {
        self.empty_pages = if is_empty { self.empty_pages + 1 } else { 0 };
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

    /// Fails if the pagination ends here, but the responses have announced more.
    fn check_end(&self, envelope: Option<&Envelope<'_>>) -> Result<(), PageError> {
        if matches!(self.pagination, Pagination::None) {
            return Ok(());
        }

        let is_first = self.pages == 1;
        if is_first && envelope.is_none() && !self.root.is_empty() {
            return Err(PageError::NotJson(self.pages));
        }

        match self.announcements.unfulfilled() {
            Some(name) if is_first => Err(PageError::Unread(name.to_owned())),
            Some(name) => Err(PageError::Incomplete(name.to_owned())),
            None => Ok(()),
        }
    }
}

/// The number in a query parameter, or 0.
fn number_in(url: &Url, parameter: &str) -> u64 {
    let value = url.query_pairs().find(|(name, _)| name == parameter);
    value.and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
}

fn next_token(envelope: &Envelope<'_>, keys: &[String]) -> Result<Option<String>, PageError> {
    let parent = keys.split_last().map_or(keys, |(_, parent)| parent);
    match envelope.get(keys) {
        Some(Value::Object(entries)) if !entries.is_empty() => {
            Err(PageError::NotAToken(keys.join(".")))
        }
        Some(Value::Array(items)) if !items.is_empty() => Err(PageError::NotAToken(keys.join("."))),
        // Its digits were rounded.
        Some(value) if value.is_f64() => Err(PageError::NotAToken(keys.join("."))),
        value => Ok(value
            .and_then(token)
            .filter(|_| !envelope.is_marked_last(parent))),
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
