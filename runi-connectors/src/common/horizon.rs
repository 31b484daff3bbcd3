//! Finds the transactions that hold back the cursor of `since=`.

use std::collections::BTreeSet;
use std::time::Duration;

/// InnoDB only refreshes its list of transactions if nobody has read it for 100 ms.
const PAUSE: Duration = Duration::from_millis(150);
const POLLS: usize = 7;

/// Waits about a second for the transactions that are open now, and returns the IDs of those that
/// have not ended. A busy server always has some, and each would make the next run read more rows.
pub(crate) fn lingering_transactions<E>(
    mut list_open: impl FnMut() -> Result<BTreeSet<String>, E>,
) -> Result<BTreeSet<String>, E> {
    let mut open = list_open()?;
    for _ in 0..POLLS {
        if open.is_empty() {
            break;
        }

        std::thread::sleep(PAUSE);
        let still_open = list_open()?;
        open.retain(|id| still_open.contains(id));
    }
    Ok(open)
}

/// The horizon of an integer cursor whose greatest value is `text`, which is empty without rows.
/// `None` if the column holds something other than integers.
pub(crate) fn integer_horizon(text: &str) -> Option<i128> {
    if text.is_empty() {
        return Some(i128::MIN);
    }
    text.parse().ok()
}
