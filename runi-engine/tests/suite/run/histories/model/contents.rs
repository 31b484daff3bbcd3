//! One possible state of a table: the versions that were delivered to it, and the rows that follow.

use crate::run::histories::steps::{Code, MIN_AMOUNT, Mask, Settings, Version};
use crate::run::histories::workload::{Mode, Source, Workload};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Run,
    Replay,
    /// `--accept-gaps` has skipped it.
    Gap,
}

/// A version of a source row, with the settings of the run that has read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Delivery {
    pub(super) writer: usize,
    /// Identifies the deliveries that a repeated load replaces together, such as those of a day.
    pub(super) batch: i64,
    pub(super) version: Version,
    pub(super) settings: Settings,
    pub(super) origin: Origin,
    /// The code as whose result `--adopt` has accepted it.
    pub(super) adopted_as: Option<Code>,
}

impl Delivery {
    pub(super) fn is_written(&self) -> bool {
        let is_filtered = self.settings.code.has_filter && self.version.amount < MIN_AMOUNT;
        self.origin != Origin::Gap && !is_filtered
    }

    pub(super) fn has_other_code(&self, code: Code) -> bool {
        self.origin == Origin::Run && self.adopted_as.unwrap_or(self.settings.code) != code
    }

    /// The last cells of its row: `amount,email`.
    fn values(&self) -> String {
        let email = match self.settings.code.mask {
            Mask::None => self.version.email(),
            Mask::Redact => "***".to_owned(),
            Mask::Hash => {
                let key = self.settings.mask_key_bytes();
                let key = hmac_sha256(&key, "runi/mask/category/v1\0email");
                hex::encode(hmac_sha256(&key, &self.version.email()))
            }
        };
        format!("{},{email}", self.version.amount)
    }
}

fn hmac_sha256(key: &[u8], message: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.chain_update(message).finalize().into_bytes().to_vec()
}

/// What one run commits to one table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) writer: usize,
    pub(super) batch: i64,
    pub(super) settings: Settings,
    pub(super) deliveries: Vec<Delivery>,
    /// Whether it is the first load of a full refresh.
    pub(super) clears_table: bool,
    /// Whether it does not read all versions again that earlier runs have read.
    pub(super) is_partial: bool,
    /// Whether the run has warned about the rows of older code, or has adopted them.
    pub(super) announces_older_code: bool,
    /// Whether it records all days of its writer as current.
    pub(super) adopts_days: bool,
    /// The versions that the source has taken back.
    pub(super) undone: Vec<Version>,
}

impl Load {
    pub(super) fn deliver(&self, version: Version) -> Delivery {
        Delivery {
            writer: self.writer,
            batch: self.batch,
            version,
            settings: self.settings,
            origin: Origin::Run,
            adopted_as: None,
        }
    }

    /// Whether a stored delivery is part of what the run claims to bring up to date.
    pub(super) fn covers(&self, workload: Workload, stored: &Delivery) -> bool {
        stored.writer == self.writer && (workload.has_checkpoint() || stored.batch == self.batch)
    }

    fn replaces(&self, workload: Workload, stored: &Delivery) -> bool {
        let replaces_batch = !workload.has_checkpoint() && !workload.mode.has_key();
        let is_repeated = |new: &Delivery| new.version == stored.version;
        let is_replaced = replaces_batch
            || self.undone.contains(&stored.version)
            || self.deliveries.iter().any(is_repeated);
        self.covers(workload, stored) && is_replaced
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) deliveries: Vec<Delivery>,
    /// For each writer, the code for which the user knows that there are rows of older code.
    pub(super) announced: [Option<Code>; 2],
    /// The load in the journal of a crashed run. It may already be included.
    pub(super) pending: Option<Load>,
}

impl Contents {
    /// Applying a load twice changes nothing.
    pub(super) fn after(&self, workload: Workload, load: &Load) -> Self {
        let mut next = if load.clears_table {
            Self::default()
        } else {
            self.with_pending(None)
        };

        next.deliveries.retain(|old| !load.replaces(workload, old));
        next.deliveries.extend(&load.deliveries);
        next.deliveries
            .sort_by_key(|it| (it.version.revision, it.writer, it.batch));

        let code = Some(load.settings.code);
        for delivery in &mut next.deliveries {
            if load.adopts_days && delivery.writer == load.writer {
                delivery.adopted_as = code.filter(|code| *code != delivery.settings.code);
            }
        }

        let announced = &mut next.announced[load.writer];
        *announced = code.filter(|_| load.announces_older_code || *announced == code);
        next
    }

    pub(super) fn with_pending(&self, pending: Option<Load>) -> Self {
        Self {
            pending,
            ..self.clone()
        }
    }

    /// The deliveries that determine the rows. In a merge, that is the newest one of each key.
    pub(super) fn effective(&self, workload: Workload) -> Vec<Delivery> {
        let is_superseded = |old: &Delivery| {
            let mut versions = self.deliveries.iter().map(|new| new.version);
            versions.any(|new| new.id == old.version.id && new.revision > old.version.revision)
        };

        let mut effective = self.deliveries.clone();
        effective.retain(|old| !(workload.mode.is_merge() && is_superseded(old)));
        effective
    }

    pub(super) fn has_rows(&self, workload: Workload) -> bool {
        self.effective(workload).iter().any(Delivery::is_written)
    }

    /// Sorted. A row is `id,revision,amount,email`, or `id,valid_from,valid_to,amount,email`.
    pub(super) fn rows(&self, workload: Workload) -> Vec<String> {
        let row = |delivery: Delivery| {
            let Version { id, revision, .. } = delivery.version;
            format!("{id},{revision},{}", delivery.values())
        };

        let mut rows: Vec<String> = if workload.mode == Mode::History {
            self.history_rows(workload)
        } else {
            let effective = self.effective(workload).into_iter();
            effective.filter(Delivery::is_written).map(row).collect()
        };
        rows.sort_unstable();
        rows
    }

    /// A version lasts until the next change with other values.
    fn history_rows(&self, workload: Workload) -> Vec<String> {
        // Files without a key are a log, in which a filtered event says nothing about the others.
        let retracts = workload.source == Source::Cursor;
        let mut changes: Vec<(Version, Option<String>)> = self
            .deliveries
            .iter()
            .filter(|change| retracts || change.is_written())
            .map(|change| (change.version, change.is_written().then(|| change.values())))
            .collect();
        changes.sort_by_key(|(version, _)| (version.id, version.revision));
        changes.dedup_by_key(|(version, values)| (version.id, values.clone()));

        let mut rows = Vec::new();
        for (index, (version, values)) in changes.iter().enumerate() {
            let next = changes.get(index + 1).map(|(next, _)| *next);
            let next = next.filter(|next| next.id == version.id);
            let valid_to = next.map(Version::valid_from).unwrap_or_default();

            if let Some(values) = values {
                let (id, valid_from) = (version.id, version.valid_from());
                rows.push(format!("{id},{valid_from},{valid_to},{values}"));
            }
        }
        rows
    }
}
