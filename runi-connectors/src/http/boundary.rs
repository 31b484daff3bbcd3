//! Detects records that move between pages which are requested by number or by offset.
//!
//! An insertion or a deletion moves all later records, so the next page repeats or skips some. Each
//! page is therefore requested again after the next one has arrived. If it still has the same
//! records, the next page began where this one ends, and by induction each record that existed
//! throughout has been read once. Only changes that cancel out between the requests escape this.
//!
//! Overlapping offsets would save the second request, but some servers round offsets to whole pages.

use runi_model::contract::Contract;
use serde_json::Value;
use std::collections::HashSet;
use url::Url;

/// A page whose boundary with the next one has not been checked yet.
pub(super) struct PageSnapshot {
    pub(super) address: Url,
    pub(super) records: Vec<Value>,
}

impl PageSnapshot {
    /// Whether `records` begins with the records of this page, in the same order. A record that
    /// was updated in place is only recognized by the key of `contract`.
    pub(super) fn is_prefix_of(&self, records: &[Value], contract: Option<&Contract>) -> bool {
        let Some(records) = records.get(..self.records.len()) else {
            return false;
        };
        if self.records == records {
            return true;
        }

        let Some(key) = contract.and_then(Contract::primary_key) else {
            return false;
        };
        let own_keys = distinct_keys(&self.records, &key.columns);
        own_keys.is_some() && own_keys == distinct_keys(records, &key.columns)
    }
}

/// The key of each record. `None` if one is missing or repeated, because it then identifies nothing.
fn distinct_keys(records: &[Value], columns: &[String]) -> Option<Vec<Vec<String>>> {
    let key_of = |record: &Value| -> Option<Vec<String>> {
        let values = columns.iter().map(|column| record.get(column));
        values
            .map(|value| value.filter(|it| !it.is_null()).map(Value::to_string))
            .collect()
    };
    let keys: Vec<Vec<String>> = records.iter().map(key_of).collect::<Option<_>>()?;

    let is_distinct = keys.iter().collect::<HashSet<_>>().len() == keys.len();
    is_distinct.then_some(keys)
}
