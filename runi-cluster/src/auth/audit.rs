//! The hash-chained audit log of changes and denials. Each record is committed with the change that
//! it describes, and is visible to the herds that it concerns.

use super::Auth;
use super::audit_archive::{ARCHIVED, ChainPosition};
use crate::store::keys::HerdId;
use crate::store::table::{Plain, Table, to_json};
use crate::store::{AUDIT, BarnError, Transaction, audit_hash};
use runi_api::v1::audit_record::Category;
use runi_api::v1::{AuditRecord, AuditReport};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};
use tonic::Status;

/// Each value is a 32-byte chain hash, followed by the record as JSON.
pub(super) const AUDIT_LOG: Table<str, Vec<u8>, Plain> = Table::new(AUDIT);

#[derive(Debug, Serialize, Deserialize)]
struct AuditEntry {
    time: SystemTime,
    who: String,
    action: String,
    /// `None` if it was allowed.
    #[serde(skip_serializing_if = "Option::is_none")]
    denial_reason: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    herds: AuditReaders,
    /// The number of a [`Category`].
    #[serde(default)]
    category: i32,
}

/// The herds that may read a record, each with an optional redacted version of the action.
pub(crate) type AuditReaders = BTreeMap<HerdId, Option<String>>;

/// Makes a record visible to one herd.
pub(crate) fn only(herd: &HerdId) -> AuditReaders {
    AuditReaders::from([(herd.clone(), None)])
}

/// Selects the herds whose records a report has. `None` selects the whole log.
pub(crate) type AuditFilter<'f> = Option<&'f dyn Fn(&HerdId) -> bool>;

impl AuditEntry {
    fn new(who: &str, action: &str, denial_reason: Option<&str>, herds: AuditReaders) -> Self {
        let herds = herds
            .iter()
            .map(|(herd, action)| {
                let herd = HerdId::new(&sanitize(herd.name()), &sanitize(herd.environment()));
                (herd, action.as_deref().map(sanitize))
            })
            .collect();
        Self {
            time: SystemTime::now(),
            who: sanitize(who),
            action: sanitize(action),
            denial_reason: denial_reason.map(sanitize),
            herds,
            category: Category::General.into(),
        }
    }

    /// The record as the selected herds see it. `None` if it is not visible to them.
    fn visible_to(self, herds: AuditFilter<'_>) -> Option<AuditRecord> {
        let own = match herds {
            Some(is_selected) => self.herds.into_iter().find(|(id, _)| is_selected(id))?.1,
            None => None,
        };
        let action = own.unwrap_or(self.action);
        let denial_reason = self.denial_reason.unwrap_or_default();
        Some(AuditRecord {
            time: Some(self.time.into()),
            who: self.who,
            action,
            denial_reason,
            category: self.category,
        })
    }
}

/// The maximum length of a string in a record, in characters.
const MAX_TEXT: usize = 1000;

/// Sanitizes caller-supplied text against log injection and unbounded size.
fn sanitize(text: &str) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(MAX_TEXT)
        .collect()
}

/// The number of records read per page.
const PAGE: usize = 1000;
/// The per-caller limit on denials and scoped tokens in the log, so that an unprivileged caller
/// cannot fill the disks.
pub(crate) const MAX_RECORDS_PER_MINUTE: u32 = 100;

/// Adds a record to the transaction that makes the change. `action` is a phrase such as ``started
/// `clean` ``.
pub(crate) fn record(
    transaction: Transaction,
    who: &str,
    action: impl Into<String>,
) -> Result<Transaction, BarnError> {
    record_for(AuditReaders::new(), transaction, who, action)
}

/// Like [`record`], and makes the record visible to `herds`.
pub(crate) fn record_for(
    herds: AuditReaders,
    transaction: Transaction,
    who: &str,
    action: impl Into<String>,
) -> Result<Transaction, BarnError> {
    record_as(Category::General, herds, transaction, who, action)
}

/// Like [`record_for`], with a category that decides where evidence exports list the record.
pub(crate) fn record_as(
    category: Category,
    herds: AuditReaders,
    transaction: Transaction,
    who: &str,
    action: impl Into<String>,
) -> Result<Transaction, BarnError> {
    let entry = AuditEntry {
        category: category.into(),
        ..AuditEntry::new(who, &action.into(), None, herds)
    };
    Ok(transaction.audited(to_json(&entry)?))
}

impl Auth {
    /// Counts a rate-limited record and returns the remaining quota for this minute, or `None` if
    /// it is exceeded.
    pub(crate) fn count_record(&self, name: &str) -> Option<u32> {
        let mut counts = runi_model::lock(&self.audit_counts);
        if counts.0.elapsed() > Duration::from_secs(60) {
            *counts = (Instant::now(), BTreeMap::new());
        }
        let count = counts.1.entry(name.to_owned()).or_default();
        *count += 1;
        MAX_RECORDS_PER_MINUTE.checked_sub(*count)
    }

    /// Audits a denial and returns the error for the caller.
    pub(crate) async fn deny(&self, who: &str, action: &str, reason: impl Into<String>) -> Status {
        self.deny_for(AuditReaders::new(), who, action, reason)
            .await
    }

    /// Like [`Self::deny`], and makes the record visible to `herds`.
    pub(crate) async fn deny_for(
        &self,
        herds: AuditReaders,
        who: &str,
        action: &str,
        reason: impl Into<String>,
    ) -> Status {
        let reason = reason.into();
        if let Some(left) = self.count_record(who) {
            let stored = if left == 0 {
                format!("further denials in this minute are not recorded; {reason}")
            } else {
                reason.clone()
            };
            let written = match to_json(&AuditEntry::new(who, action, Some(&stored), herds)) {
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

    /// Verifies the hash chain from the last archived record, and returns the newest records that
    /// match the filters.
    pub(crate) fn audit_report(
        &self,
        herds: AuditFilter<'_>,
        limit: usize,
        period: Option<&Range<SystemTime>>,
    ) -> Result<AuditReport, BarnError> {
        loop {
            let start = ARCHIVED.value(&self.barn)?;
            let report = self.scan_audit_log(start.unwrap_or_default(), herds, limit, period)?;
            // Records that were archived during the scan look like a gap.
            if ARCHIVED.value(&self.barn)? == start {
                return Ok(report);
            }
        }
    }

    fn scan_audit_log(
        &self,
        start: ChainPosition,
        herds: AuditFilter<'_>,
        limit: usize,
        period: Option<&Range<SystemTime>>,
    ) -> Result<AuditReport, BarnError> {
        let (total, newest) = self.barn.audited()?;
        let mut last = start.hash;
        let mut records = VecDeque::new();
        let mut damaged = 0;
        let mut number = start.number;
        let mut after = String::new();

        loop {
            let entries = AUDIT_LOG.rows_after(&self.barn, &after, PAGE)?;
            // Ignore records that were appended during the scan.
            for entry in entries
                .iter()
                .take(usize::try_from(total.saturating_sub(number)).unwrap_or(usize::MAX))
            {
                let Some((hash, text)) = entry.bytes.split_first_chunk::<32>() else {
                    continue;
                };

                number += 1;
                if audit_hash(&last, text).as_bytes() != hash
                    || entry.id() != format!("{number:020}")
                {
                    damaged += 1;
                }
                last = *hash;

                // With a filter, any record may be among the newest matches.
                if herds.is_some()
                    || period.is_some()
                    || total.saturating_sub(number) < limit as u64
                {
                    let stored: AuditEntry =
                        serde_json::from_slice(text).map_err(std::io::Error::other)?;
                    if period.is_none_or(|period| period.contains(&stored.time)) {
                        records.extend(stored.visible_to(herds));
                    }
                    if records.len() > limit {
                        records.pop_front();
                    }
                }
            }

            match entries.last() {
                Some(last) if entries.len() == PAGE => last.id().clone_into(&mut after),
                _ => break,
            }
        }

        // The log was truncated.
        if number < total || last != newest {
            damaged += 1;
        }
        Ok(AuditReport {
            records: records.into(),
            damaged,
            archived: start.number,
            last_hash: blake3::Hash::from(last).to_hex().to_string(),
        })
    }
}
