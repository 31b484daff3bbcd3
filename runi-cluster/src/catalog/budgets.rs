//! Enforces the monthly `[budget]` of each herd.

use super::cost::{PriceList, month_of, spent, today};
use crate::store::{Barn, BarnError};
use runi_api::v1::Budget;
use runi_lang::workspace::Herd;
use std::collections::BTreeMap;

/// The status of every herd that has a budget, by name.
pub(crate) fn budgets<'h>(
    barn: &Barn,
    herds: impl Iterator<Item = &'h Herd>,
) -> Result<BTreeMap<String, Budget>, BarnError> {
    let (prices, _) = PriceList::read(barn)?;
    let today = today();
    let amount = |hundredths: Option<u64>| hundredths.unwrap_or_default() as f64 / 100.0;
    let budget = |Herd { name, budget, .. }: &Herd| {
        let month = month_of(&today).to_owned();
        let spent = spent(barn, &prices, name, &today)?;
        Ok((
            name.clone(),
            Budget {
                herd: name.clone(),
                month,
                spent,
                warn: amount(budget.warn),
                stop: amount(budget.stop),
            },
        ))
    };

    herds
        .filter(|herd| herd.budget.warn.or(herd.budget.stop).is_some())
        .map(budget)
        .collect()
}

/// The reason why runs are blocked, if they are. It omits amounts, which need `read:cost`.
pub(crate) fn stop_reason(
    Budget {
        herd,
        month,
        spent,
        stop,
        ..
    }: &Budget,
) -> Option<String> {
    let next = "raise `stop` under `[budget]` in the herd's file, or wait for the next month";
    (*stop > 0.0 && spent >= stop).then(|| {
        format!("waiting because the herd `{herd}` has used up its budget for {month}; {next}")
    })
}

/// The warning that is attached to starting runs, if any.
pub(crate) fn warning(
    Budget {
        herd,
        month,
        spent,
        warn,
        ..
    }: &Budget,
) -> Option<String> {
    (*warn > 0.0 && spent >= warn).then(|| {
        format!(
            "the herd `{herd}` has reached the `warn` threshold of its budget for {month}; see \
             `runi cluster cost`"
        )
    })
}
