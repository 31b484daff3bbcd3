//! Daily resource usage and its cost. Only usage is stored; prices are applied on read.

use crate::store::keys::{BudgetId, HerdId, UsageId};
use crate::store::table::{Key, Nested, Table};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1 as api;
use runi_model::scalar::Date;
use runi_telemetry::{AttemptTelemetry, RunTelemetry, ScenarioLabels, WorkSummary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const USED: Table<Nested<str, UsageId>, DailyUsage> = Table::new("used/");
pub(crate) const SPENT: Table<Nested<BudgetId, Nested<str, str>>, UsageAmounts> =
    Table::new("spent/");
pub(crate) const PRICES: Key<PriceList> = Key::new("prices");

/// Bytes per GB.
const GB: f64 = 1e9;
/// A herd's total is sharded, so that concurrent runs rarely conflict.
const SHARDS: u8 = 16;
/// The limit on named datasets per scenario and day. The rest is aggregated without a name.
const MAX_DATASETS: usize = 200;
/// Longer locations are aggregated without a name too. In bytes.
const MAX_LOCATION: usize = 1024;
/// The number of days with usage to retain, enough for a year-over-year comparison of a month.
const KEPT_DAYS: usize = 400;
/// Budgets need only the current month, but a clock may have been ahead.
const KEPT_MONTHS: usize = 3;

/// The current date in UTC, such as `2026-01-05`.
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

/// The month of a date, such as `2026-01`.
pub(crate) fn month_of(day: &str) -> &str {
    day.rsplit_once('-').map_or(day, |(month, _)| month)
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct UsageAmounts {
    pub cpu_seconds: f64,
    pub gb_seconds: f64,
    pub read: u64,
    pub written: u64,
}

impl UsageAmounts {
    pub(crate) fn add(&mut self, more: Self) {
        self.cpu_seconds += more.cpu_seconds;
        self.gb_seconds += more.gb_seconds;
        self.read = self.read.saturating_add(more.read);
        self.written = self.written.saturating_add(more.written);
    }
}

/// A scenario's usage on one day.
#[derive(Serialize, Deserialize)]
pub(crate) struct DailyUsage {
    pub scenario: ScenarioLabels,
    pub domain: String,
    /// The usage by dataset location.
    pub datasets: BTreeMap<String, UsageAmounts>,
}

/// Unit prices, in the units of [`api::Prices`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct UnitPrices {
    pub cpu: f64,
    pub memory: f64,
    pub read: f64,
    pub written: f64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PriceList {
    pub currency: String,
    /// The prices by effective date.
    pub since: BTreeMap<String, UnitPrices>,
}

impl PriceList {
    /// Reads the price list and its revision.
    pub(crate) fn read(barn: &Barn) -> Result<(Self, u64), BarnError> {
        Ok(PRICES.get(barn)?.unwrap_or_default())
    }

    pub(crate) fn cost(&self, day: &str, used: UsageAmounts) -> f64 {
        let Some((_, prices)) = self.since.iter().rfind(|(first, _)| first.as_str() <= day) else {
            return 0.0;
        };
        (used.cpu_seconds * prices.cpu + used.gb_seconds * prices.memory) / 3600.0
            + (used.read as f64 * prices.read + used.written as f64 * prices.written) / GB
    }

    pub(crate) fn to_api(&self) -> Vec<api::Prices> {
        let described = |(
            from,
            &UnitPrices {
                cpu,
                memory,
                read,
                written,
            },
        ): (&String, &UnitPrices)| api::Prices {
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

/// Splits CPU time and memory among the outputs by size, or equally if nothing was written.
fn shares(work: &WorkSummary, cpu_seconds: f64, gb_seconds: f64) -> Vec<(&str, UsageAmounts)> {
    let all: f64 = work.outputs.iter().map(|output| output.bytes as f64).sum();
    let written = work.outputs.iter().map(|output| {
        let share = if all > 0.0 {
            output.bytes as f64 / all
        } else {
            1.0 / work.outputs.len() as f64
        };
        let amounts = UsageAmounts {
            cpu_seconds: cpu_seconds * share,
            gb_seconds: gb_seconds * share,
            read: 0,
            written: output.bytes,
        };
        (output.location.as_str(), amounts)
    });

    let read = work.inputs.iter().map(|input| {
        (
            input.location.as_str(),
            UsageAmounts {
                read: input.bytes,
                ..UsageAmounts::default()
            },
        )
    });

    let nameless = work.outputs.is_empty().then_some((
        "",
        UsageAmounts {
            cpu_seconds,
            gb_seconds,
            ..UsageAmounts::default()
        },
    ));

    written
        .chain(read)
        .chain(nameless)
        .filter(|(_, amounts)| *amounts != UsageAmounts::default())
        .collect()
}

/// Adds an attempt to today's totals. `memory` is its reservation in bytes.
pub(crate) fn charge(
    barn: &Barn,
    transaction: Transaction,
    run: &RunTelemetry,
    attempt: &AttemptTelemetry,
    memory: u64,
) -> Result<Transaction, BarnError> {
    let day = today();
    let scenario = UsageId::new(&run.scenario);
    let part = blake3::hash(scenario.as_ref().as_bytes())
        .as_bytes()
        .first()
        .map_or(0, |byte| byte % SHARDS);
    let used_key = USED.under(&day).key(&scenario);
    let herd = HerdId::new(&run.scenario.herd, &run.scenario.environment);
    let spent_key = spent_table(&day, &herd).under(&day).key(&part.to_string());

    let new = || {
        (
            DailyUsage {
                scenario: run.scenario.clone(),
                domain: String::new(),
                datasets: BTreeMap::new(),
            },
            0,
        )
    };
    let (mut used, used_revision) = used_key.get(barn)?.unwrap_or_else(new);
    let (mut spent, spent_revision) = spent_key.get(barn)?.unwrap_or_default();
    if !run.work.domain.is_empty() {
        used.domain.clone_from(&run.work.domain);
    }

    let cpu_seconds = attempt
        .slices
        .iter()
        .map(|slice| slice.cpu_ms as f64 / 1000.0)
        .sum();
    for (location, amounts) in shares(
        &run.work,
        cpu_seconds,
        memory as f64 / GB * attempt.duration.as_secs_f64(),
    ) {
        let has_room = location.len() <= MAX_LOCATION
            && (used.datasets.len() < MAX_DATASETS || used.datasets.contains_key(location));
        used.datasets
            .entry(if has_room { location } else { "" }.to_owned())
            .or_default()
            .add(amounts);
        spent.add(amounts);
    }

    let transaction = transaction
        .require(&used_key, used_revision)
        .try_put(&used_key, &used)?;
    transaction
        .require(&spent_key, spent_revision)
        .try_put(&spent_key, &spent)
}

/// A herd's usage in the month that contains `day`, by day and shard.
fn spent_table(day: &str, herd: &HerdId) -> Table<Nested<str, str>, UsageAmounts> {
    SPENT.under(&BudgetId::new(month_of(day), herd))
}

/// A herd's spending in the month that contains `today`.
pub(crate) fn spent(
    barn: &Barn,
    prices: &PriceList,
    herd: &HerdId,
    today: &str,
) -> Result<f64, BarnError> {
    let table = spent_table(today, herd);
    let mut spent = 0.0;
    for entry in table.rows(barn)? {
        // Skip herds whose name is this one followed by a slash.
        let day = entry
            .id()
            .rsplit_once('/')
            .filter(|(day, _)| !day.contains('/'));
        if let Some((day, _)) = day {
            spent += prices.cost(day, entry.decode()?);
        }
    }
    Ok(spent)
}

/// The keys of expired usage totals.
pub(crate) fn expired_keys(barn: &Barn) -> Result<Vec<String>, BarnError> {
    Ok([
        older(barn, &USED, KEPT_DAYS)?,
        older(barn, &SPENT, KEPT_MONTHS)?,
    ]
    .concat())
}

/// The keys older than the newest `kept` periods. Periods are counted rather than dated, so that a
/// forward clock jump deletes nothing.
fn older<K, T>(barn: &Barn, table: &Table<K, T>, kept: usize) -> Result<Vec<String>, BarnError> {
    let mut before = String::new();
    for _ in 0..kept {
        let last = table.rows_before(barn, &before, 1)?;
        let Some((period, _)) = last.first().and_then(|last| last.id().split_once('/')) else {
            return Ok(Vec::new());
        };
        before = period.to_owned();
    }
    Ok(table
        .rows_before(barn, &before, usize::MAX)?
        .into_iter()
        .map(|entry| entry.key)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::{open, runtime};

    #[test]
    fn each_day_has_its_prices_and_only_old_periods_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        runtime().block_on(async {
            let barn = open(directory.path()).await;
            let hour = UsageAmounts {
                cpu_seconds: 3600.0,
                ..UsageAmounts::default()
            };
            let days = [
                "2025-11-30",
                "2025-12-31",
                "2026-01-01",
                "2026-01-02",
                "2026-01-02",
                "2026-01-03",
                "2099-01-01",
            ];
            let keys = days.iter().enumerate().map(|(part, day)| {
                spent_table(day, &HerdId::new("a", "dev"))
                    .under(day)
                    .key(&part.to_string())
            });
            let keys: Vec<_> = keys
                .chain([spent_table("2026-01-03", &HerdId::new("a/b", "dev"))
                    .under("2026-01-03")
                    .key("0")])
                .collect();
            barn.commit(
                keys.iter()
                    .fold(Transaction::default(), |transaction, key| {
                        transaction.try_put(key, &hour).unwrap()
                    }),
            )
            .await
            .unwrap();

            let since = [("2026-01-02", 1.0), ("2026-01-03", 10.0)];
            let since = since
                .map(|(day, cpu)| {
                    (
                        day.to_owned(),
                        UnitPrices {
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
                    &HerdId::new("a", "dev"),
                    "2026-01-31"
                )
                .unwrap(),
                12.0
            );
            assert_eq!(expired_keys(&barn).unwrap(), [keys[0].to_string()]);
            barn.close().await;
        });
    }
}
