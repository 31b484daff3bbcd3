//! What the responses say about the other pages: whether one follows, and how much there is.

use super::envelope::{Envelope, Total, TotalUnit};
use runi_http::next_link;
use runi_model::ir::{MoreFlag, PageHint};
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
                    .or_else(|| envelope?.sign_of_next_page(is_first_page)),
                has_more: envelope.and_then(|it| it.has_more()),
            },
            PageHint::Named(flag) => {
                let value = envelope.and_then(|it| it.get(&flag.keys)?.as_bool());
                let has_more = value.map(|value| value != flag.is_negated);
                Self {
                    announced_by: (has_more == Some(true)).then(|| flag.keys.join(".")),
                    has_more,
                }
            }
        }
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

        if !is_empty {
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
        self.binding().find(is_unmet).map(|it| it.name.as_str())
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

fn header_total(headers: &HeaderMap, name: &str) -> Option<u64> {
    let text = headers.get(name)?.to_str().ok()?;

    // `Content-Range` ends with the total, which may be a size.
    let value: u64 = text.rsplit('/').next()?.parse().ok()?;
    (!text.starts_with("bytes")).then_some(value)
}
