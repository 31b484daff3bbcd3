//! What the responses say about the other pages: whether one follows, and how much there is.

use super::envelope::{Envelope, Total, TotalUnit, normalized};
use runi_http::next_link;
use runi_model::ir::{MoreFlag, PageHint};
use serde_json::Value;
use std::collections::BTreeMap;
use ureq::http::HeaderMap;

const TOTAL_HEADERS: [(&str, TotalUnit); 6] = [
    ("Content-Range", TotalUnit::Records),
    ("X-Total", TotalUnit::Records),
    ("X-Total-Count", TotalUnit::Records),
    ("X-WP-Total", TotalUnit::Records),
    ("X-Total-Pages", TotalUnit::Pages),
    ("X-WP-TotalPages", TotalUnit::Pages),
];

/// The headers that lead to the next page, in lower case, without punctuation and the prefix `X-`.
const NEXT_PAGE_HEADERS: [&str; 4] = ["nextcursor", "nextpage", "nextpagetoken", "nexttoken"];
/// After the first page, this header may only repeat the request.
const CURSOR_HEADER: &str = "continuationtoken";

/// What one response says about the next page. The two fields can contradict each other.
#[derive(Default)]
pub(super) struct NextPageSigns {
    /// The name of a header or field that announces it.
    pub(super) announced_by: Option<String>,
    /// The value of a flag such as `has_more`.
    pub(super) has_more: Option<bool>,
}

impl NextPageSigns {
    pub(super) fn find(
        hint: &PageHint<MoreFlag>,
        headers: &HeaderMap,
        envelope: Option<&Envelope<'_>>,
        is_first_page: bool,
    ) -> Self {
        match hint {
            PageHint::Ignore => Self::default(),
            PageHint::Detect => Self {
                announced_by: next_link(headers)
                    .map(|_| "Link".to_owned())
                    .or_else(|| next_page_header(headers, is_first_page))
                    .or_else(|| envelope?.sign_of_next_page(is_first_page)),
                has_more: envelope.and_then(|it| it.has_more()),
            },
            PageHint::Named(flag) => {
                let value = envelope.and_then(|it| flag_value(it.get(&flag.keys)?));
                let has_more = value.map(|value| value != flag.is_negated);
                Self {
                    announced_by: (has_more == Some(true)).then(|| flag.keys.join(".")),
                    has_more,
                }
            }
        }
    }
}

fn flag_value(value: &Value) -> Option<bool> {
    match value.as_u64() {
        Some(0) => Some(false),
        Some(1) => Some(true),
        _ => value.as_bool(),
    }
}

/// The totals that the responses have announced, and how much has arrived.
pub(super) struct Totals<'a> {
    hint: &'a PageHint<Vec<String>>,
    /// The latest total of each name, since the data can shrink during a download.
    announced: BTreeMap<String, Total>,
    /// The records before the first request. `None` if their number is unknown.
    skipped_records: Option<u64>,
    skipped_pages: u64,
    /// `None` if the records of a page can only be counted by decoding them.
    records: Option<u64>,
    responses: u64,
    /// The responses without the empty ones at the end, which may stand for missing pages.
    pages: u64,
    pages_with_records: u64,
    /// Whether a response has declared its total to be a lower bound.
    is_capped: bool,
}

impl<'a> Totals<'a> {
    pub(super) fn new(
        hint: &'a PageHint<Vec<String>>,
        skipped_records: Option<u64>,
        skipped_pages: u64,
    ) -> Self {
        Self {
            hint,
            announced: BTreeMap::new(),
            skipped_records,
            skipped_pages,
            records: Some(0),
            responses: 0,
            pages: 0,
            pages_with_records: 0,
            is_capped: false,
        }
    }

    /// Counts a response, and collects its totals. `envelope` is `None` if it is not JSON.
    pub(super) fn add_page(
        &mut self,
        headers: &HeaderMap,
        envelope: Option<&Envelope<'_>>,
        is_empty: bool,
    ) {
        let totals = self.find(headers, envelope);
        self.is_capped |= envelope.is_some_and(Envelope::has_capped_total);

        if !is_empty {
            self.pages_with_records += 1;
            let count = envelope.and_then(|it| it.record_count().or(it.records().map(<[_]>::len)));
            self.records = self.records.zip(count).map(|(sum, it)| sum + it as u64);
        }

        self.responses += 1;
        if !is_empty || totals.iter().any(|it| it.unit == TotalUnit::Pages) {
            self.pages = self.responses;
        }

        for total in totals {
            self.announced.insert(total.name.clone(), total);
        }
    }

    fn find(&self, headers: &HeaderMap, envelope: Option<&Envelope<'_>>) -> Vec<Total> {
        let certain = |name: &str, unit: TotalUnit, value: u64| Total {
            name: name.to_owned(),
            unit,
            value,
            ambiguity: None,
            is_unrelated: false,
        };

        match self.hint {
            PageHint::Ignore => Vec::new(),
            PageHint::Detect => {
                let in_headers = TOTAL_HEADERS.into_iter().filter_map(|(name, unit)| {
                    header_total(headers, name).map(|value| certain(name, unit, value))
                });
                let in_body = envelope.map(|it| it.totals()).unwrap_or_default();
                in_headers.chain(in_body).collect()
            }
            PageHint::Named(keys) => {
                let name = keys.join(".");
                let field = envelope.and_then(|it| it.get(keys));
                let value = field
                    .and_then(|it| it.as_u64().or_else(|| it.as_str()?.parse().ok()))
                    .or_else(|| header_total(headers, &name));
                Vec::from_iter(value.map(|value| certain(&name, TotalUnit::Records, value)))
            }
        }
    }

    /// Whether the value in `total=` is 0. An error message can have a total of 0 as well, so a
    /// detected one proves nothing.
    pub(super) fn is_zero_in(&self, headers: &HeaderMap, envelope: &Envelope<'_>) -> bool {
        let totals = self.find(headers, Some(envelope));
        matches!(self.hint, PageHint::Named(_)) && totals.iter().any(|it| it.value == 0)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.announced.is_empty()
    }

    /// Whether a total can only be checked after [`Self::set_records`].
    pub(super) fn needs_record_count(&self) -> bool {
        self.records.is_none()
            && self.skipped_records.is_some()
            && self.binding().any(|it| it.unit == TotalUnit::Records)
    }

    pub(super) fn set_records(&mut self, records: u64) {
        self.records = Some(records);
    }

    /// The name of a total that is greater than what has arrived.
    pub(super) fn unmet(&self) -> Option<&str> {
        let is_unmet = |total: &&Total| self.reached(total.unit).is_some_and(|it| total.value > it);
        Some(self.binding().find(is_unmet)?.name.as_str())
    }

    /// Whether exactly as much has arrived as a total announced, and no other total is unmet.
    pub(super) fn are_fulfilled(&self) -> bool {
        let is_proof = |total: &Total| {
            // A name such as `count` may describe one page, unless it equals the sum of several.
            let is_sum = total.unit == TotalUnit::Records && self.pages_with_records > 1;
            let describes_all = !total.is_unrelated && (total.ambiguity.is_none() || is_sum);
            describes_all && self.reached(total.unit) == Some(total.value)
        };
        self.unmet().is_none() && self.binding().any(is_proof)
    }

    /// Whether the totals explain why the next page is rejected or repeated. An API that limits
    /// its results may limit its total too, so a fulfilled total needs a second sign. A short last
    /// page is none, because a limit can fall inside of a page.
    pub(super) fn mark_end(&self) -> bool {
        let counts_pages = |total: &Total| {
            total.unit == TotalUnit::Pages
                && !total.is_unrelated
                && self.reached(total.unit) == Some(total.value)
        };
        let is_confirmed =
            matches!(self.hint, PageHint::Named(_)) || self.binding().any(counts_pages);

        self.are_fulfilled() && is_confirmed && !self.is_capped
    }

    fn reached(&self, unit: TotalUnit) -> Option<u64> {
        match unit {
            TotalUnit::Records => Some(self.records?.saturating_add(self.skipped_records?)),
            TotalUnit::Pages => Some(self.pages.saturating_add(self.skipped_pages)),
        }
    }

    /// The totals with the most specific names. Those of unrelated objects only count without a
    /// second page, because then nothing shows that the pagination arguments are right.
    fn binding(&self) -> impl Iterator<Item = &Total> {
        self.announced.values().filter(move |total| {
            let is_better = |other: &Total| {
                other.unit == total.unit && !other.is_unrelated && other.ambiguity < total.ambiguity
            };
            (!total.is_unrelated || self.responses == 1) && !self.announced.values().any(is_better)
        })
    }
}

/// The name of a header such as `X-Next-Page` that has a value.
fn next_page_header(headers: &HeaderMap, is_first_page: bool) -> Option<String> {
    let name = headers.keys().map(|name| name.as_str()).find(|name| {
        let bare_name = normalized(name.trim_start_matches("x-"));
        let is_named = NEXT_PAGE_HEADERS.contains(&bare_name.as_str())
            || (is_first_page && bare_name == CURSOR_HEADER);
        is_named && header_token(headers, name).is_some()
    })?;
    Some(name.to_owned())
}

/// The URL or the cursor in a header. `None` for the values with which APIs mark their last page.
pub(super) fn header_token(headers: &HeaderMap, name: &str) -> Option<String> {
    let value = String::from_utf8_lossy(headers.get(name)?.as_bytes());
    let text = value.trim();
    (!matches!(text, "" | "null" | "0")).then(|| text.to_owned())
}

fn header_total(headers: &HeaderMap, name: &str) -> Option<u64> {
    let text = headers.get(name)?.to_str().ok()?;

    // `Content-Range` ends with the total, which may be a size.
    let value: u64 = text.rsplit('/').next()?.parse().ok()?;
    (!text.starts_with("bytes")).then_some(value)
}
