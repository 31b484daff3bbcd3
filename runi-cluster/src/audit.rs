//! The log of who has changed what, and of what was refused. Each record is stored with the change itself, and its hash covers the one before.
//! A record names the herds that it is about, and each herd can read its own.

use crate::barn::{AUDIT, BarnError, Transaction, audit_hash};
use crate::cluster::{Cluster, encode};
use runi_api::v1::{AuditRecord, AuditReport};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};
use tonic::Status;

#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    time: SystemTime,
    who: String,
    action: String,
    /// `None` if it was allowed.
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    herds: Herds,
}

/// The herds that can read a record. If its action names things of other herds, a herd has a phrase that it reads instead.
pub(crate) type Herds = BTreeMap<String, Option<String>>;

/// For a record that is about one herd.
pub(crate) fn only(herd: &str) -> Herds {
    Herds::from([(herd.to_owned(), None)])
}

impl Stored {
    fn new(who: &str, action: &str, refused: Option<&str>, herds: Herds) -> Self {
        let herds = herds
            .iter()
            .map(|(herd, action)| (line(herd), action.as_deref().map(line)))
            .collect();
        Self {
            time: SystemTime::now(),
            who: line(who),
            action: line(action),
            refused: refused.map(line),
            herds,
        }
    }

    /// What a herd reads, or an administrator without one. `None` if the record is not about the herd.
    fn read_by(mut self, herd: Option<&str>) -> Option<AuditRecord> {
        let own = match herd {
            Some(herd) => self.herds.remove(herd)?,
            None => None,
        };
        let (action, refused) = (own.unwrap_or(self.action), self.refused.unwrap_or_default());
        Some(AuditRecord {
            time: Some(self.time.into()),
            who: self.who,
            action,
            refused,
        })
    }
}

/// The greatest length of a text in a record, in characters.
const MAX_TEXT: usize = 1000;

/// A text that callers have chosen must not look like another record, or fill the disk.
fn line(text: &str) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(MAX_TEXT)
        .collect()
}

/// How many records are read at once.
const PAGE: usize = 1000;
/// How many refusals of a caller are stored in a minute, and how many of its narrow tokens.
/// Otherwise, somebody without any rights could fill the disks.
pub(crate) const MAX_CHEAP: u32 = 100;

/// Adds a record to the transaction that makes the change. `action` is a phrase such as ``started `clean` ``.
pub(crate) fn record(
    transaction: Transaction,
    who: &str,
    action: impl Into<String>,
) -> Result<Transaction, BarnError> {
    record_for(Herds::new(), transaction, who, action)
}

/// The same for a record that herds can read.
pub(crate) fn record_for(
    herds: Herds,
    transaction: Transaction,
    who: &str,
    action: impl Into<String>,
) -> Result<Transaction, BarnError> {
    Ok(transaction.audited(encode(&Stored::new(who, &action.into(), None, herds))?))
}

impl Cluster {
    /// Counts a record that anybody can cause, and returns how many more there can be with this name in this minute. `None` if it is one too many.
    pub(crate) fn count_record(&self, name: &str) -> Option<u32> {
        let mut counts = runi_model::lock(&self.cheap_records);
        if counts.0.elapsed() > Duration::from_secs(60) {
            *counts = (Instant::now(), BTreeMap::new());
        }
        let count = counts.1.entry(name.to_owned()).or_default();
        *count += 1;
        MAX_CHEAP.checked_sub(*count)
    }

    /// Stores that a call was refused, and returns the answer to it.
    pub(crate) async fn refuse(&self, who: &str, action: &str, reason: String) -> Status {
        self.refuse_for(Herds::new(), who, action, reason).await
    }

    /// The same for a refusal that herds can read.
    pub(crate) async fn refuse_for(
        &self,
        herds: Herds,
        who: &str,
        action: &str,
        reason: String,
    ) -> Status {
        if let Some(left) = self.count_record(who) {
            let stored = if left == 0 {
                format!("further refusals in this minute are not stored; {reason}")
            } else {
                reason.clone()
            };
            let written = match encode(&Stored::new(who, action, Some(&stored), herds)) {
                Ok(stored) => self
                    .barn
                    .commit(Transaction::default().audited(stored))
                    .await
                    .map(drop),
                Err(error) => Err(error),
            };
            if let Err(error) = written {
                return error.into();
            }
        }
        Status::permission_denied(reason)
    }

    /// The newest records, of a herd or of all and perhaps of a period, and whether the whole log is intact.
    pub(crate) fn audit_report(
        &self,
        herd: Option<&str>,
        limit: usize,
        period: Option<&Range<SystemTime>>,
    ) -> Result<AuditReport, BarnError> {
        let (total, newest) = self.barn.audited()?;
        let (mut last, mut records, mut damaged, mut number, mut after) =
            ([0; 32], VecDeque::new(), 0, 0, String::new());
        loop {
            let entries = self.barn.list(AUDIT, &after, PAGE)?;
            // Records that were added meanwhile are left to the next report.
            for entry in entries
                .iter()
                .take(usize::try_from(total - number).unwrap_or(usize::MAX))
            {
                let Some((hash, text)) = entry.value.split_first_chunk::<32>() else {
                    continue;
                };
                number += 1;
                if audit_hash(&last, text).as_bytes() != hash
                    || entry.key != format!("{AUDIT}{number:020}")
                {
                    damaged += 1;
                }
                last = *hash;
                // Nobody knows in advance where the newest records of a herd are.
                if herd.is_some() || period.is_some() || total.saturating_sub(number) < limit as u64
                {
                    let stored: Stored =
                        serde_json::from_slice(text).map_err(std::io::Error::other)?;
                    if period.is_none_or(|period| period.contains(&stored.time)) {
                        records.extend(stored.read_by(herd));
                    }
                    if records.len() > limit {
                        records.pop_front();
                    }
                }
            }
            match entries.last() {
                Some(last) if entries.len() == PAGE => after.clone_from(&last.key),
                _ => break,
            }
        }
        // Records at the end are missing.
        if number < total || last != newest {
            damaged += 1;
        }
        Ok(AuditReport {
            records: records.into(),
            damaged,
            last_hash: blake3::Hash::from(last).to_hex().to_string(),
        })
    }
}
