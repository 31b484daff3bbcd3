//! What the responses have said about the other pages, and whether the download lives up to it.

use super::envelope::{Envelope, Total, TotalMeaning, TotalUnit};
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

#[derive(Default)]
pub(super) struct Announcements {
    /// The name of the header or field that announced a page which has not arrived.
    pub(super) next_page: Option<String>,
    /// The records and pages before the first request. `None` if the records cannot be counted.
    skipped_records: Option<u64>,
    skipped_pages: u64,
    /// The latest total of each name, since the data can shrink during a download, and how far it
    /// is from the previous one.
    totals: BTreeMap<String, (Total, u64)>,
    /// `None` until a page has records that can be counted.
    records: Option<u64>,
    responses: u64,
    /// The responses without the empty ones at the end, which may stand for missing pages.
    pages: u64,
    is_marked_last: bool,
}

impl Announcements {
    pub(super) fn new(skipped_records: Option<u64>, skipped_pages: u64) -> Self {
        Self {
            skipped_records,
            skipped_pages,
            ..Self::default()
        }
    }

    /// Counts a response, and collects its totals. `envelope` is `None` if it is not JSON.
    pub(super) fn add_page(
        &mut self,
        headers: &HeaderMap,
        envelope: Option<&Envelope<'_>>,
        is_empty: bool,
    ) {
        let mut totals = header_totals(headers);
        if let Some(envelope) = envelope {
            totals.extend(envelope.totals());
            self.is_marked_last = envelope.ends_pages();

            let records = envelope.records().map(<[_]>::len);
            if let Some(count) = envelope.record_count().or(records) {
                self.records = Some(self.records.unwrap_or(0) + count as u64);
            }
        } else if !is_empty {
            self.skipped_records = None;
        }

        self.responses += 1;
        if !is_empty || totals.iter().any(|it| it.unit == TotalUnit::Pages) {
            self.pages = self.responses;
        }

        for total in totals {
            let previous = self.totals.get(&total.name);
            let change = previous.map_or(0, |(it, _)| it.value.abs_diff(total.value));
            self.totals.insert(total.name.clone(), (total, change));
        }
    }

    /// The name of a header or field that announced more than has arrived.
    pub(super) fn unfulfilled(&self) -> Option<&str> {
        let unmet_total = self.totals.values().find(|(total, change)| {
            let reached = self.reached(total.unit);
            reached.is_some_and(|it| total.value > it) && self.is_binding(total, *change)
        });

        let unmet_total = unmet_total.map(|(total, _)| total.name.as_str());
        self.next_page.as_deref().or(unmet_total)
    }

    fn reached(&self, unit: TotalUnit) -> Option<u64> {
        match unit {
            TotalUnit::Records => Some(self.records?.saturating_add(self.skipped_records?)),
            TotalUnit::Pages => Some(self.pages.saturating_add(self.skipped_pages)),
        }
    }

    /// A name such as `total` may also be a sum of amounts, so any better evidence overrules it.
    fn is_binding(&self, total: &Total, change: u64) -> bool {
        let has_explicit_total = self
            .totals
            .values()
            .any(|(other, _)| other.unit == total.unit && other.meaning == TotalMeaning::Explicit);
        let is_sum_of_page = self.reached(total.unit).is_some_and(|it| change > it);
        let is_overruled = self.is_marked_last || has_explicit_total || is_sum_of_page;

        match total.meaning {
            TotalMeaning::Explicit => true,
            TotalMeaning::Likely => !is_overruled,
            // Without a second page, nothing shows that the pagination arguments are right.
            TotalMeaning::Possible => !is_overruled && self.responses == 1,
        }
    }
}

fn header_totals(headers: &HeaderMap) -> Vec<Total> {
    let total = |(name, unit): (&str, TotalUnit)| {
        let text = headers.get(name)?.to_str().ok()?;
        // `Content-Range` ends with the total, which may be a size.
        let value: u64 = text.rsplit('/').next()?.parse().ok()?;
        (!text.starts_with("bytes")).then(|| Total {
            name: name.to_owned(),
            unit,
            value,
            meaning: TotalMeaning::Explicit,
        })
    };
    TOTAL_HEADERS.into_iter().filter_map(total).collect()
}
