//! What runs have used on each day, and what this costs. Only amounts are stored. Prices apply when somebody reads them.

use crate::barn::{Barn, BarnError, Transaction};
use crate::cluster::encode;
use crate::records::{ALL, from_json, json};
use crate::usage::scenario_key;
use runi_api::v1 as api;
use runi_model::scalar::Date;
use runi_telemetry::{Attempt, Run, Scenario, Work};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const USED: &str = "used/";
pub(crate) const SPENT: &str = "spent/";
pub(crate) const PRICES: &str = "prices";

/// In bytes.
const GB: f64 = 1e9;
/// The sum of a herd has several parts, so that its runs can end at the same time.
const PARTS: u8 = 16;
/// How many datasets a scenario has on a day. Further ones count without a name.
const MAX_DATASETS: usize = 200;
/// The same holds for a longer place, in bytes.
const MAX_PLACE: usize = 1024;
/// How many days with runs are kept. This is enough to compare a month with that of the year before.
const KEPT_DAYS: usize = 400;
/// Budgets need only the current month, but a clock may have been ahead.
const KEPT_MONTHS: usize = 3;

/// In UTC, such as `2026-01-05`.
pub(crate) fn today() -> String {
    Date::from_unix(
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs()
            .cast_signed(),
    )
    .to_string()
}

/// Such as `2026-01`.
pub(crate) fn month_of(day: &str) -> &str {
    day.rsplit_once('-').map_or(day, |(month, _)| month)
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Amounts {
    pub cpu_seconds: f64,
    pub gb_seconds: f64,
    pub read: u64,
    pub written: u64,
}

impl Amounts {
    pub(crate) fn add(&mut self, more: Self) {
        self.cpu_seconds += more.cpu_seconds;
        self.gb_seconds += more.gb_seconds;
        self.read = self.read.saturating_add(more.read);
        self.written = self.written.saturating_add(more.written);
    }
}

/// What a scenario has used on a day.
#[derive(Serialize, Deserialize)]
pub(crate) struct Used {
    pub scenario: Scenario,
    pub domain: String,
    /// By place.
    pub datasets: BTreeMap<String, Amounts>,
}

/// As [`api::Prices`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Prices {
    pub cpu: f64,
    pub memory: f64,
    pub read: f64,
    pub written: f64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PriceList {
    pub currency: String,
    /// By the first day on which they count.
    pub since: BTreeMap<String, Prices>,
}

impl PriceList {
    /// The list, and its revision.
    pub(crate) fn read(barn: &Barn) -> Result<(Self, u64), BarnError> {
        Ok(json(barn, PRICES)?.unwrap_or_default())
    }

    pub(crate) fn cost(&self, day: &str, used: Amounts) -> f64 {
        let Some((_, prices)) = self.since.iter().rfind(|(first, _)| first.as_str() <= day) else {
            return 0.0;
        };
        (used.cpu_seconds * prices.cpu + used.gb_seconds * prices.memory) / 3600.0
            + (used.read as f64 * prices.read + used.written as f64 * prices.written) / GB
    }

    pub(crate) fn described(&self) -> Vec<api::Prices> {
        let described = |(
            from,
            &Prices {
                cpu,
                memory,
                read,
                written,
            },
        ): (&String, &Prices)| api::Prices {
            from: from.clone(),
            currency: self.currency.clone(),
            cpu,
            memory,
            read,
            written,
        };
        self.since.iter().map(described).collect()
    }
}

/// The outputs share the CPU time and the memory by their sizes, or in equal parts if nothing was written.
fn shares(work: &Work, cpu_seconds: f64, gb_seconds: f64) -> Vec<(&str, Amounts)> {
    let all: f64 = work.outputs.iter().map(|output| output.bytes as f64).sum();
    let written = work.outputs.iter().map(|output| {
        let share = if all > 0.0 {
            output.bytes as f64 / all
        } else {
            1.0 / work.outputs.len() as f64
        };
        let amounts = Amounts {
            cpu_seconds: cpu_seconds * share,
            gb_seconds: gb_seconds * share,
            read: 0,
            written: output.bytes,
        };
        (output.place.as_str(), amounts)
    });
    let read = work.inputs.iter().map(|input| {
        (
            input.place.as_str(),
            Amounts {
                read: input.bytes,
                ..Amounts::default()
            },
        )
    });
    let nameless = work.outputs.is_empty().then_some((
        "",
        Amounts {
            cpu_seconds,
            gb_seconds,
            ..Amounts::default()
        },
    ));
    written
        .chain(read)
        .chain(nameless)
        .filter(|(_, amounts)| *amounts != Amounts::default())
        .collect()
}

/// Adds an attempt to the sums of today. `memory` was reserved for it, in bytes.
pub(crate) fn charge(
    barn: &Barn,
    transaction: Transaction,
    run: &Run,
    attempt: &Attempt,
    memory: u64,
) -> Result<Transaction, BarnError> {
    let (day, scenario) = (today(), scenario_key(&run.scenario));
    let part = blake3::hash(scenario.as_bytes())
        .as_bytes()
        .first()
        .map_or(0, |byte| byte % PARTS);
    let (used_key, spent_key) = (
        format!("{USED}{day}/{scenario}"),
        format!("{}{day}/{part}", spent_prefix(&day, &run.scenario.herd)),
    );
    let new = || {
        (
            Used {
                scenario: run.scenario.clone(),
                domain: String::new(),
                datasets: BTreeMap::new(),
            },
            0,
        )
    };
    let (mut used, used_revision) = json(barn, &used_key)?.unwrap_or_else(new);
    let (mut spent, spent_revision) = json::<Amounts>(barn, &spent_key)?.unwrap_or_default();
    if !run.work.domain.is_empty() {
        used.domain.clone_from(&run.work.domain);
    }
    let cpu_seconds = attempt
        .slices
        .iter()
        .map(|slice| slice.cpu_ms as f64 / 1000.0)
        .sum();
    for (place, amounts) in shares(
        &run.work,
        cpu_seconds,
        memory as f64 / GB * attempt.duration.as_secs_f64(),
    ) {
        let has_room = place.len() <= MAX_PLACE
            && (used.datasets.len() < MAX_DATASETS || used.datasets.contains_key(place));
        used.datasets
            .entry(if has_room { place } else { "" }.to_owned())
            .or_default()
            .add(amounts);
        spent.add(amounts);
    }
    let transaction = transaction
        .require(&used_key, used_revision)
        .put(&used_key, encode(&used)?);
    Ok(transaction
        .require(&spent_key, spent_revision)
        .put(&spent_key, encode(&spent)?))
}

fn spent_prefix(day: &str, herd: &str) -> String {
    format!("{SPENT}{}/{herd}/", month_of(day))
}

/// What a herd has spent in the month of a day.
pub(crate) fn spent(
    barn: &Barn,
    prices: &PriceList,
    herd: &str,
    today: &str,
) -> Result<f64, BarnError> {
    let prefix = spent_prefix(today, herd);
    let mut spent = 0.0;
    for entry in barn.all(&prefix)? {
        // The name of another herd may begin with this one and a slash.
        let day = entry
            .key
            .strip_prefix(&prefix)
            .and_then(|rest| rest.rsplit_once('/'))
            .filter(|(day, _)| !day.contains('/'));
        if let Some((day, _)) = day {
            spent += prices.cost(day, from_json(&entry)?);
        }
    }
    Ok(spent)
}

/// The keys of old sums.
pub(crate) fn unused(barn: &Barn) -> Result<Vec<String>, BarnError> {
    Ok([
        older(barn, USED, KEPT_DAYS)?,
        older(barn, SPENT, KEPT_MONTHS)?,
    ]
    .concat())
}

/// The keys before the newest periods. They are counted, because a clock that jumps ahead must not remove anything.
fn older(barn: &Barn, prefix: &str, kept: usize) -> Result<Vec<String>, BarnError> {
    let mut before = String::new();
    for _ in 0..kept {
        let last = barn.list_back(prefix, &before, 1)?;
        let Some((period, _)) = last
            .first()
            .and_then(|last| last.key.strip_prefix(prefix)?.split_once('/'))
        else {
            return Ok(Vec::new());
        };
        before = format!("{prefix}{period}");
    }
    Ok(barn
        .list_back(prefix, &before, ALL)?
        .into_iter()
        .map(|entry| entry.key)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::barn::tests::{open, runtime};

    #[test]
    fn each_day_has_its_prices_and_only_old_periods_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        runtime().block_on(async {
            let barn = open(directory.path()).await;
            let hour = encode(&Amounts {
                cpu_seconds: 3600.0,
                ..Amounts::default()
            })
            .unwrap();
            let days = [
                "2025-11-30",
                "2025-12-31",
                "2026-01-01",
                "2026-01-02",
                "2026-01-02",
                "2026-01-03",
                "2099-01-01",
            ];
            let keys = days
                .iter()
                .enumerate()
                .map(|(part, day)| format!("{}{day}/{part}", spent_prefix(day, "a")));
            let keys: Vec<String> = keys
                .chain([format!("{}2026-01-03/0", spent_prefix("2026-01-03", "a/b"))])
                .collect();
            barn.commit(
                keys.iter()
                    .fold(Transaction::default(), |transaction, key| {
                        transaction.put(key, hour.clone())
                    }),
            )
            .await
            .unwrap();
            let since = [("2026-01-02", 1.0), ("2026-01-03", 10.0)];
            let since = since
                .map(|(day, cpu)| {
                    (
                        day.to_owned(),
                        Prices {
                            cpu,
                            memory: 0.0,
                            read: 0.0,
                            written: 0.0,
                        },
                    )
                })
                .into();
            assert_eq!(
                spent(
                    &barn,
                    &PriceList {
                        currency: "EUR".to_owned(),
                        since
                    },
                    "a",
                    "2026-01-31"
                )
                .unwrap(),
                12.0
            );
            assert_eq!(unused(&barn).unwrap(), keys[..1]);
            barn.close().await;
        });
    }
}
