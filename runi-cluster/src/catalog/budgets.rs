//! Enforces the monthly `[budget]` of each herd.

use super::cost::{PriceList, month_of, spent, today};
use crate::store::keys::HerdId;
use crate::store::{Barn, BarnError};
use runi_api::v1::Budget;
use runi_lang::workspace::Herd;
use std::collections::BTreeMap;

/// The status of those of `herds` that have a budget.
pub(crate) fn budgets(
    barn: &Barn,
    herds: &BTreeMap<HerdId, Herd>,
) -> Result<BTreeMap<HerdId, Budget>, BarnError> {
    let (prices, _) = PriceList::read(barn)?;
    let today = today();
    let amount = |hundredths: Option<u64>| hundredths.unwrap_or_default() as f64 / 100.0;

    let mut budgets = BTreeMap::new();
    for (id, Herd { budget, .. }) in herds {
        if budget.warn.or(budget.stop).is_none() {
            continue;
        }
        let status = Budget {
            herd: id.name().to_owned(),
            environment: id.environment().to_owned(),
            month: month_of(&today).to_owned(),
            spent: spent(barn, &prices, id, &today)?,
            warn: amount(budget.warn),
            stop: amount(budget.stop),
        };
        budgets.insert(id.clone(), status);
    }
    Ok(budgets)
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
