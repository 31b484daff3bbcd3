//! Decides how a run reads a Parquet source: what its tree decodes, and whether the `select`s scan
//! its files directly.

use super::demand::{ViewDemand, has_filter};
use super::profile::PruningObstacle;
use crate::steps::{Demand, Predicate};
use std::collections::BTreeSet;

/// What is known about a source once the footers have proven some of its rules.
#[derive(Debug, Default)]
pub(super) struct SourceFacts {
    /// The columns that the unproven rules read, by index.
    pub(super) checked_columns: BTreeSet<usize>,
    pub(super) unproven: UnprovenRules,
    /// Whether a scan could tell which rows to skip. It cannot with `since=`, or if the rejected
    /// rows are in files with the same name.
    pub(super) is_scannable: bool,
    pub(super) is_sensitive: bool,
}

/// The rules of a contract that still have to see the rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum UnprovenRules {
    #[default]
    None,
    /// Keys have a pass of their own.
    OnlyKeys,
    RowChecks,
}

#[derive(Debug)]
pub(super) struct ParquetPlan {
    /// The columns that the tree decodes, by index.
    pub(super) columns: BTreeSet<usize>,
    /// The tree skips the row groups and pages that these rule out.
    pub(super) predicates: Vec<Predicate>,
    /// `None` if the `select`s read a feed, or if there are none.
    pub(super) scans: Option<ScanPlan>,
    /// Why there are no `predicates`, although a consumer of the tree has a filter.
    pub(super) obstacle: Option<PruningObstacle>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ScanPlan {
    /// Whether the scans wait for the contract, and skip the rows that it has rejected.
    pub(super) skips_rejected_rows: bool,
    /// Whether the scans report the progress, because the tree reads no rows.
    pub(super) reports_progress: bool,
}

impl ParquetPlan {
    /// `column_bytes` returns the decoded size of a column.
    pub(super) fn new(
        demand: &ViewDemand,
        facts: &SourceFacts,
        column_bytes: impl Fn(usize) -> u64,
    ) -> Self {
        let is_checked = facts.unproven != UnprovenRules::None;
        let is_scanned = facts.is_scannable
            && !demand.scans.is_empty()
            && !is_cheaper_to_stream(demand, facts, column_bytes);

        let mut of_tree = if is_scanned {
            Demand::union(&demand.stages)
        } else {
            demand.total()
        };
        of_tree.columns.extend(&facts.checked_columns);
        // A rule must see all rows, and the number of pruned rows would tell about sensitive values.
        if is_checked || facts.is_sensitive {
            of_tree.predicates.clear();
        }

        Self {
            obstacle: obstacle(demand, facts, is_scanned).filter(|_| of_tree.predicates.is_empty()),
            columns: of_tree.columns,
            predicates: of_tree.predicates,
            scans: is_scanned.then_some(ScanPlan {
                skips_rejected_rows: is_checked,
                reports_progress: !is_checked && demand.stages.is_empty(),
            }),
        }
    }
}

/// The reason if the tree does not prune. `None` if none of its consumers has a filter.
fn obstacle(demand: &ViewDemand, facts: &SourceFacts, is_scanned: bool) -> Option<PruningObstacle> {
    let cleared = demand.cleared_filters;
    let was_cleared = cleared.of_stages || (!is_scanned && cleared.of_scans);
    let is_filtered = has_filter(&demand.stages) || (!is_scanned && has_filter(&demand.scans));
    if !was_cleared && !is_filtered {
        return None;
    }

    Some(if facts.is_sensitive {
        PruningObstacle::SensitiveColumns
    } else if was_cleared {
        PruningObstacle::WholeSourceCheck
    } else if facts.unproven == UnprovenRules::None {
        PruningObstacle::UnfilteredReader
    } else {
        PruningObstacle::UnprovenRules
    })
}

/// Whether a single scan reads mostly the columns that the tree decodes anyway.
fn is_cheaper_to_stream(
    demand: &ViewDemand,
    facts: &SourceFacts,
    column_bytes: impl Fn(usize) -> u64,
) -> bool {
    let [scan] = demand.scans.as_slice() else {
        return false;
    };
    if demand.stages.is_empty() && facts.unproven != UnprovenRules::RowChecks {
        return false;
    }

    let mut decoded = Demand::union(&demand.stages).columns;
    decoded.extend(&facts.checked_columns);

    let bytes = |column: &usize| column_bytes(*column);
    let shared: u64 = scan.columns.intersection(&decoded).map(bytes).sum();
    shared > scan.columns.iter().map(bytes).sum::<u64>() / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::physical_expr::expressions::lit;

    fn filtered(columns: &[usize]) -> Demand {
        Demand {
            columns: columns.iter().copied().collect(),
            predicates: vec![lit(false)],
        }
    }

    /// The plan for one scan of the columns 0 to 2, which have the same size.
    fn plan_for_scan(unproven: UnprovenRules, checked: &[usize]) -> ParquetPlan {
        let demand = ViewDemand {
            scans: vec![filtered(&[0, 1, 2])],
            ..ViewDemand::default()
        };
        let facts = SourceFacts {
            checked_columns: checked.iter().copied().collect(),
            unproven,
            is_scannable: true,
            is_sensitive: false,
        };
        ParquetPlan::new(&demand, &facts, |_| 100)
    }

    #[test]
    fn a_select_scans_unless_the_rules_decode_most_of_its_columns() {
        let proven = plan_for_scan(UnprovenRules::None, &[]);
        assert!(proven.columns.is_empty());
        assert!(!proven.scans.unwrap().skips_rejected_rows);

        for checked in [
            plan_for_scan(UnprovenRules::RowChecks, &[0, 3]),
            plan_for_scan(UnprovenRules::OnlyKeys, &[0, 1]),
        ] {
            assert_eq!(checked.columns.len(), 2);
            assert!(checked.scans.unwrap().skips_rejected_rows);
        }

        let streamed = plan_for_scan(UnprovenRules::RowChecks, &[0, 1]);
        assert_eq!(streamed.scans, None);
        assert_eq!(streamed.columns, BTreeSet::from([0, 1, 2]));
    }

    #[test]
    fn a_filter_that_cannot_prune_has_a_reason() {
        let reason = |demand: &ViewDemand| {
            ParquetPlan::new(demand, &SourceFacts::default(), |_| 100).obstacle
        };

        let mut demand = ViewDemand {
            stages: vec![filtered(&[0])],
            ..ViewDemand::default()
        };
        assert_eq!(reason(&demand), None);

        demand.stages.push(Demand::all(1));
        assert_eq!(reason(&demand), Some(PruningObstacle::UnfilteredReader));

        demand.stages.remove(0);
        assert_eq!(reason(&demand), None);

        demand.cleared_filters.of_stages = true;
        assert_eq!(reason(&demand), Some(PruningObstacle::WholeSourceCheck));
    }

    #[test]
    fn the_tree_only_prunes_proven_and_public_rows() {
        let demand = ViewDemand {
            stages: vec![filtered(&[0])],
            ..ViewDemand::default()
        };

        for (unproven, is_sensitive, predicates) in [
            (UnprovenRules::None, false, 1),
            (UnprovenRules::None, true, 0),
            (UnprovenRules::OnlyKeys, false, 0),
        ] {
            let facts = SourceFacts {
                unproven,
                is_sensitive,
                ..SourceFacts::default()
            };
            let plan = ParquetPlan::new(&demand, &facts, |_| 100);
            assert_eq!(plan.predicates.len(), predicates, "{facts:?}");
        }
    }
}
