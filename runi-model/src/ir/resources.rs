//! What a run, or a step of it, may use in a cluster.

use serde::{Deserialize, Serialize};

/// `@resources(cpu=2, memory=4GiB, priority=high)`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceRequest {
    /// In thousandths of a core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_milli: Option<u64>,
    /// In bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// Of the runs of a herd that wait, those with the highest priority start first.
    #[serde(default, skip_serializing_if = "RunPriority::is_normal")]
    pub priority: RunPriority,
    /// The requested number of executors. The embedded engine runs the step in one slice (W1340).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executors: Option<usize>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunPriority {
    Low,
    #[default]
    Normal,
    High,
}

impl RunPriority {
    /// The names in a feature.
    pub const ALL: [(&str, Self); 3] = [
        ("low", Self::Low),
        ("normal", Self::Normal),
        ("high", Self::High),
    ];

    fn is_normal(&self) -> bool {
        *self == Self::Normal
    }
}

/// The limits of a slice that does not name any.
const DEFAULT_CPU_MILLI: u64 = 1_000;
pub const DEFAULT_MEMORY: u64 = 1 << 30;
/// What steps have to leave for such a slice, so that it can start at all.
const LEAST_CPU_MILLI: u64 = 10;
const LEAST_MEMORY: u64 = 64 << 20;

impl ResourceRequest {
    /// The largest value that `executors=` accepts.
    pub const MAX_EXECUTORS: usize = 32;

    /// The thousandths of a core for each slice of a run. `None` if they do not fit into the quota
    /// together.
    #[must_use]
    pub fn divide_cpu(slices: &[Self], quota: Option<u64>) -> Option<Vec<u64>> {
        divide(
            slices.iter().map(|slice| slice.cpu_milli),
            LEAST_CPU_MILLI,
            DEFAULT_CPU_MILLI,
            quota,
        )
    }

    /// The bytes of memory for each slice of a run. `None` if they do not fit into the quota
    /// together.
    #[must_use]
    pub fn divide_memory(slices: &[Self], quota: Option<u64>) -> Option<Vec<u64>> {
        divide(
            slices.iter().map(|slice| slice.memory),
            LEAST_MEMORY,
            DEFAULT_MEMORY,
            quota,
        )
    }
}

/// Slices that name an amount get it. The others get the default, or equal parts of what is left.
fn divide(
    wanted: impl Iterator<Item = Option<u64>> + Clone,
    least: u64,
    default: u64,
    quota: Option<u64>,
) -> Option<Vec<u64>> {
    let left = wanted
        .clone()
        .flatten()
        .try_fold(quota.unwrap_or(u64::MAX), u64::checked_sub)?;
    let others = wanted.clone().filter(Option::is_none).count() as u64;
    let part = left
        .checked_div(others)
        .map(|part| part.min(default))
        .filter(|part| *part >= least || Some(*part) == quota);
    wanted.map(|amount| amount.or(part)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_without_an_amount_share_what_is_left() {
        let parts = |wanted: &[Option<u64>], quota| divide(wanted.iter().copied(), 5, 10, quota);
        assert_eq!(parts(&[None, Some(40)], None), Some(vec![10, 40]));
        assert_eq!(parts(&[None], Some(4)), Some(vec![4]));
        assert_eq!(
            parts(&[None, Some(40), None], Some(50)),
            Some(vec![5, 40, 5])
        );
        assert_eq!(parts(&[Some(10), Some(40)], Some(50)), Some(vec![10, 40]));
        assert_eq!(parts(&[None, Some(46)], Some(50)), None);
        assert_eq!(parts(&[Some(11), Some(40)], Some(50)), None);
        assert_eq!(parts(&[Some(u64::MAX), Some(1)], None), None);
    }
}
