//! The JSON around the records of a page.

use runi_model::contract::Contract;
use serde_json::Value;

/// How deep below the top level an envelope is searched.
const MAX_DEPTH: usize = 4;

/// The names of the values that describe other pages, in lower case and without punctuation.
const MORE_FLAGS: [&str; 8] = [
    "exceededtransferlimit",
    "truncated",
    "hasmore",
    "hasnext",
    "hasnextpage",
    "more",
    "moreresults",
    "istruncated",
];
/// The flags that also mean the opposite if they are false. `truncated` may describe a single page.
const LAST_PAGE_FLAGS: [&str; 4] = ["hasmore", "hasnext", "hasnextpage", "moreresults"];
const CURSORS: [&str; 5] = [
    "continuationtoken",
    "continue",
    "cursor",
    "after",
    "endcursor",
];
const TOTAL_PAGES: [&str; 5] = ["totalpages", "totalpage", "pages", "pagecount", "lastpage"];
const TOTAL_RECORDS: [&str; 7] = [
    "total",
    "count",
    "totalcount",
    "totalitems",
    "totalresults",
    "totalsize",
    "totalelements",
];
/// The totals that may also describe one page, or something other than the records. The later
/// groups do so more often.
const AMBIGUOUS_TOTALS: [[&str; 2]; 2] = [["total", "pages"], ["count", "pagecount"]];
/// How the names of objects such as `metadata`, `paging` and `pageInfo` begin.
const PAGINATION_OBJECTS: [&str; 3] = ["meta", "pag", "info"];

/// The names of the values that say whether a request has succeeded.
const OUTCOMES: [&str; 13] = [
    "code",
    "errcode",
    "errno",
    "errorcode",
    "outcome",
    "responsecode",
    "result",
    "resultcode",
    "retcode",
    "returncode",
    "stat",
    "status",
    "statuscode",
];
/// The outcomes that conventionally mean success, in lower case.
const SUCCESSES: [&str; 12] = [
    "0",
    "200",
    "204",
    "complete",
    "completed",
    "done",
    "ok",
    "succeeded",
    "success",
    "successful",
    "true",
    "zero_results",
];

/// A field such as `status` or `code`.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Outcome {
    pub(super) name: String,
    /// No message may quote it, because a response can repeat a secret.
    value: String,
}

impl Outcome {
    pub(super) fn is_conventional_success(&self) -> bool {
        SUCCESSES.contains(&self.value.to_ascii_lowercase().as_str())
    }
}

/// The number of records or pages in the whole result, according to a header or a field.
pub(super) struct Total {
    pub(super) name: String,
    pub(super) unit: TotalUnit,
    pub(super) value: u64,
    /// `None` for a specific name such as `total_count`. A higher value is a vaguer name.
    pub(super) ambiguity: Option<usize>,
    /// Whether it is in an object that describes something else, as in `summary.total`.
    pub(super) is_unrelated: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TotalUnit {
    Records,
    Pages,
}

pub(super) struct Envelope<'a> {
    document: &'a Value,
    root: &'a [String],
}

/// A scalar outside of the records.
struct EnvelopeValue<'a> {
    /// The keys that lead to it.
    keys: Vec<&'a str>,
    value: &'a Value,
}

impl EnvelopeValue<'_> {
    fn is_named(&self, names: &[&str]) -> bool {
        let name = self.keys.last().map(|key| normalized(key));
        name.is_some_and(|name| names.contains(&name.as_str()))
    }

    fn parent(&self) -> &[&str] {
        self.keys.split_last().map_or(&[], |(_, parent)| parent)
    }

    /// As in `"links": [{"rel": "next", "href": "…"}]`.
    fn has_next_relation(&self) -> bool {
        let mut links = self.value.as_array().into_iter().flatten();
        let is_next =
            |link: &Value| link.get("rel").or(link.get("relation")) == Some(&"next".into());
        links.any(is_next)
    }

    /// As in `next`, `nextPageToken`, `@odata.nextLink` and `_links.next.href`.
    fn is_under_next(&self) -> bool {
        let is_next = |key: &&str| {
            let name = normalized(key);
            let rest = name.trim_start_matches("odata").strip_prefix("next");
            let endings = [
                "page", "cursor", "token", "link", "url", "uri", "offset", "marker",
            ];
            rest.is_some_and(|rest| rest.is_empty() || endings.iter().any(|it| rest.ends_with(it)))
        };
        self.keys.iter().any(is_next)
    }
}

pub(super) fn normalized(key: &str) -> String {
    let letters = key.chars().filter(char::is_ascii_alphanumeric);
    letters.map(|letter| letter.to_ascii_lowercase()).collect()
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Array(items) => !items.is_empty(),
        Value::Object(entries) => !entries.is_empty(),
        scalar => *scalar == true || token(scalar).is_some(),
    }
}

/// The text of a number, a boolean or a string that is not empty.
pub(super) fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// The text of a URL or a cursor. `None` for the values with which APIs mark their last page.
pub(super) fn token(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) if *value != 0 => Some(number.to_string()),
        _ => None,
    }
}

impl<'a> Envelope<'a> {
    /// `root` has the keys that lead to the records.
    pub(super) fn new(document: &'a Value, root: &'a [String]) -> Self {
        Self { document, root }
    }

    /// A negative index counts from the end of an array. A key may itself contain dots.
    pub(super) fn get(&self, keys: &[String]) -> Option<&'a Value> {
        let nested = keys
            .iter()
            .try_fold(self.document, |value, key| match value {
                Value::Array(items) => match key.strip_prefix('-') {
                    Some(back) => items.get(items.len().checked_sub(back.parse().ok()?)?),
                    None => items.get(key.parse::<usize>().ok()?),
                },
                _ => value.get(key),
            });
        nested.or_else(|| self.document.get(keys.join(".")))
    }

    /// The records. `None` if the root is missing, or lies inside of arrays.
    pub(super) fn records(&self) -> Option<&'a [Value]> {
        match self.get(self.root)? {
            Value::Array(records) => Some(records),
            Value::Null => Some(&[]),
            record => Some(std::slice::from_ref(record)),
        }
    }

    /// The last value on the path to the records, and the number of keys that lead to it.
    fn nearest_to_records(&self) -> Option<(usize, &'a Value)> {
        let mut depths = (0..=self.root.len()).rev();
        depths.find_map(|depth| Some((depth, self.get(self.root.get(..depth)?)?)))
    }

    /// Whether there is a record, or an array with items on the path to the records. Without a
    /// root, an object is only a record if it has a value for `contract`.
    pub(super) fn has_records(&self, contract: Option<&Contract>) -> bool {
        match self.nearest_to_records() {
            Some((_, Value::Array(items))) => !items.is_empty(),
            Some((_, Value::Object(_))) if self.root.is_empty() => {
                contract.is_none_or(|contract| self.has_value_for(contract))
            }
            Some((depth, Value::Object(entries))) => {
                depth == self.root.len() && !entries.is_empty()
            }
            _ => false,
        }
    }

    /// Whether the path to the records ends at a missing key, at null or at `{}`.
    pub(super) fn lacks_records(&self) -> bool {
        match self.nearest_to_records() {
            Some((_, Value::Null)) => true,
            Some((depth, Value::Object(entries))) => depth < self.root.len() || entries.is_empty(),
            _ => false,
        }
    }

    /// Whether the root is missing or null, and no other array has items that could be the records.
    pub(super) fn may_omit_records(&self) -> bool {
        let has_items = |it: &EnvelopeValue<'_>| {
            (it.value.is_array() || it.value.is_object()) && is_set(it.value)
        };

        self.document.is_object()
            && self.lacks_records()
            && self.records().is_none_or(<[_]>::is_empty)
            && !self.values().iter().any(has_items)
    }

    /// The top-level keys.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'a String> + use<'a> {
        self.document
            .as_object()
            .into_iter()
            .flat_map(|it| it.keys())
    }

    /// Whether the response reports a failure, although its status does not.
    pub(super) fn has_error(&self) -> bool {
        if self.root.is_empty() {
            return false;
        }

        // GraphQL, for example, returns the records that it has, and `errors` for the others.
        let is_partial = |it: &EnvelopeValue<'_>| {
            it.keys.get(self.shared_depth(&it.keys)) == Some(&"errors") && is_set(it.value)
        };
        let has_no_records = self.records().is_none_or(<[_]>::is_empty);
        self.values().iter().any(is_partial) || (has_no_records && self.has_error_field())
    }

    /// Whether a top-level field such as `error` is set. Without a root, it may belong to a record.
    pub(super) fn has_error_field(&self) -> bool {
        let is_failure = |key: &String| match (key.as_str(), self.document.get(key)) {
            ("error" | "errors", Some(value)) => is_set(value),
            ("ok" | "success", Some(value)) => *value == false,
            _ => false,
        };

        let mut others = self.keys().filter(|key| Some(*key) != self.root.first());
        others.any(is_failure)
    }

    /// Whether a response without a root has a field such as `error`, and no value for `contract`.
    pub(super) fn is_error_instead_of(&self, contract: &Contract) -> bool {
        self.root.is_empty() && self.has_error_field() && !self.has_value_for(contract)
    }

    /// An empty array is no value, because a step may unnest the records from it.
    fn has_value_for(&self, contract: &Contract) -> bool {
        let fields = contract.fields.iter().map(|field| field.name.as_str());
        let old_names = contract.renamed.iter().map(|rule| rule.from.as_str());
        let mut values = fields
            .chain(old_names)
            .filter_map(|name| self.document.get(name));

        values.any(|value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty))
    }

    /// The outcomes in the objects that contain the records or describe the pages.
    pub(super) fn outcomes(&self) -> Vec<Outcome> {
        let values = self.collect_values(true);
        let is_outcome =
            |it: &&EnvelopeValue<'_>| it.is_named(&OUTCOMES) && self.describes_pages(it.parent());
        let outcome = |it: &EnvelopeValue<'_>| {
            Some(Outcome {
                name: it.keys.join("."),
                value: scalar_text(it.value)?,
            })
        };

        values
            .iter()
            .filter(is_outcome)
            .filter_map(outcome)
            .collect()
    }

    /// Whether a total is only a lower bound, which Elasticsearch marks with `"relation": "gte"`.
    pub(super) fn has_capped_total(&self) -> bool {
        let is_lower_bound =
            |it: &EnvelopeValue<'_>| it.is_named(&["relation"]) && it.value.as_str() == Some("gte");
        self.values().iter().any(is_lower_bound)
    }

    /// What flags such as `has_more` say. Any flag can announce a page, but only one that describes
    /// the pages can deny it.
    pub(super) fn has_more(&self) -> Option<bool> {
        let values = self.values();
        let announces = |it: &EnvelopeValue<'_>| it.is_named(&MORE_FLAGS) && *it.value == true;
        if values.iter().any(announces) {
            return Some(true);
        }

        let denies = |it: &EnvelopeValue<'_>| {
            it.is_named(&LAST_PAGE_FLAGS) && *it.value == false && self.describes_pages(it.parent())
        };
        values.iter().any(denies).then_some(false)
    }

    /// Whether a field such as `total_pages` is greater than `page`.
    pub(super) fn has_pages_after(&self, page: u64) -> bool {
        let values = self.values();
        let totals = values.iter().filter(|it| it.is_named(&TOTAL_PAGES));
        totals
            .filter_map(|it| it.value.as_u64())
            .any(|total| total > page)
    }

    pub(super) fn totals(&self) -> Vec<Total> {
        let total = |it: &EnvelopeValue<'_>| {
            let unit = if it.is_named(&TOTAL_PAGES) {
                TotalUnit::Pages
            } else if it.is_named(&TOTAL_RECORDS) {
                TotalUnit::Records
            } else {
                return None;
            };

            Some(Total {
                name: it.keys.join("."),
                unit,
                value: it.value.as_u64()?,
                ambiguity: AMBIGUOUS_TOTALS.iter().position(|names| it.is_named(names)),
                is_unrelated: !self.describes_pages(it.parent()),
            })
        };
        self.values().iter().filter_map(total).collect()
    }

    /// Whether the object at `keys` contains the records, or is named like `meta` or `paging`.
    fn describes_pages(&self, keys: &[&str]) -> bool {
        let is_pagination = |key: &&str| {
            let name = normalized(key);
            PAGINATION_OBJECTS.iter().any(|it| name.starts_with(*it))
        };
        self.shared_depth(keys) == keys.len() || keys.last().is_some_and(is_pagination)
    }

    /// How many of `keys` also lead toward the records.
    fn shared_depth(&self, keys: &[&str]) -> usize {
        let pairs = keys.iter().zip(self.root);
        pairs.take_while(|(key, own)| **key == own.as_str()).count()
    }

    /// The keys of a flag, a link or a cursor that announces another page. In later pages, a name
    /// such as `cursor` may only repeat the request.
    pub(super) fn sign_of_next_page(&self, is_first_page: bool) -> Option<String> {
        let values = self.values();

        let is_cursor = |it: &&EnvelopeValue<'_>| {
            let is_opaque_offset = it.is_named(&["offset"])
                && it
                    .value
                    .as_str()
                    .is_some_and(|text| text.parse::<u64>().is_err());
            let is_named = is_opaque_offset || it.is_named(&CURSORS);
            token(it.value).is_some() && (it.is_under_next() || (is_first_page && is_named))
        };
        let has_more = |it: &&EnvelopeValue<'_>| {
            (it.is_named(&MORE_FLAGS) && *it.value == true) || it.has_next_relation()
        };

        let cursors = values.iter().filter(is_cursor);
        let sign = cursors.chain(values.iter().filter(has_more)).next()?;
        Some(sign.keys.join("."))
    }

    /// Without a root, an object is one record. But if it has an array of objects, a step probably
    /// unnests them.
    pub(super) fn record_count(&self) -> Option<usize> {
        match self.document {
            Value::Object(entries) if self.root.is_empty() => {
                let arrays = entries.values().filter_map(Value::as_array);
                let records = arrays.filter(|items| items.first().is_some_and(Value::is_object));
                records.map(Vec::len).max()
            }
            _ => self.records().map(<[_]>::len),
        }
    }

    fn values(&self) -> Vec<EnvelopeValue<'a>> {
        self.collect_values(self.record_count().is_some())
    }

    /// Without a root, `is_envelope` says whether the document is searched although it may be a
    /// record.
    fn collect_values(&self, is_envelope: bool) -> Vec<EnvelopeValue<'a>> {
        let mut values = Vec::new();
        let mut pending = vec![(Vec::new(), self.document)];

        while let Some((keys, value)) = pending.pop() {
            match value {
                _ if keys == self.root && !(keys.is_empty() && is_envelope) => {}
                Value::Object(entries) if keys.len() < MAX_DEPTH => {
                    let children = entries.iter().rev();
                    pending.extend(
                        children.map(|(key, it)| ([&keys[..], &[key.as_str()]].concat(), it)),
                    );
                }
                _ => values.push(EnvelopeValue { keys, value }),
            }
        }
        values
    }
}
