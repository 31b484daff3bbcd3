//! Proves rules from the types and statistics of Parquet files, so that they need no rows.

use super::compile::{ColumnCheck, ContractRules, RuleCheck};
use super::evaluate::violating_values;
use crate::run::ZonePruner;
use arrow::compute::kernels::cmp::distinct;
use datafusion::common::tree_node::TreeNode;
use datafusion::physical_expr::PhysicalExprSimplifier;
use datafusion::physical_expr::expressions::{CastExpr, NotExpr, TryCastExpr};
use runi_formats::parquet::{ParquetCatalog, Reliance};
use runi_sql::CompiledExpr;
use std::collections::BTreeSet;
use std::sync::Arc;

impl ContractRules {
    /// Stops evaluating the rules that no row of these files can violate.
    pub(crate) fn skip_proven(&mut self, files: &Arc<ParquetCatalog>) {
        self.skip_checks(|check| {
            let fields = match check {
                RuleCheck::Column(field, ColumnCheck::Type)
                    if files.converts_losslessly(*field) =>
                {
                    return true;
                }
                RuleCheck::Column(field, check) if holds_for_field(check, *field, files) => {
                    std::slice::from_ref(field)
                }
                RuleCheck::Predicate(condition) if is_never_false(condition, files) => {
                    condition.columns()
                }
                _ => return false,
            };

            let reliance = match check {
                RuleCheck::Column(_, ColumnCheck::Required) => Reliance::NullCounts,
                _ => Reliance::Bounds,
            };
            for field in fields {
                files.rely_on(*field, reliance);
            }
            true
        });
    }

    /// Stops evaluating the rules on the values of these fields, by index.
    pub(crate) fn skip_fields(&mut self, fields: &BTreeSet<usize>) {
        self.skip_checks(
            |check| matches!(check, RuleCheck::Column(field, _) if fields.contains(field)),
        );
    }

    fn skip_checks(&mut self, is_skipped: impl Fn(&RuleCheck) -> bool) {
        self.skipped = self.select(|rule| {
            self.skipped.contains(rule.bit) || self.checks.get(rule.bit).is_some_and(&is_skipped)
        });
    }

    pub(crate) fn is_skipped(&self, bit: usize) -> bool {
        self.skipped.contains(bit)
    }

    /// Whether [`Self::evaluate`] still has anything to evaluate.
    pub(crate) fn has_open_checks(&self) -> bool {
        self.open_checks()
            .any(|check| !matches!(check, RuleCheck::Set))
    }

    /// The fields that the remaining rules on single values read, by index.
    pub(crate) fn checked_fields(&self) -> impl Iterator<Item = usize> {
        self.open_checks().filter_map(|check| match check {
            RuleCheck::Column(field, _) => Some(*field),
            RuleCheck::Predicate(_) | RuleCheck::Set => None,
        })
    }

    /// The fields that the remaining `@rule`s read, by index.
    pub(crate) fn condition_fields(&self) -> impl Iterator<Item = usize> {
        let conditions = self.open_checks().filter_map(|check| match check {
            RuleCheck::Predicate(condition) => Some(condition),
            RuleCheck::Column(..) | RuleCheck::Set => None,
        });
        conditions.flat_map(CompiledExpr::columns).copied()
    }

    fn open_checks(&self) -> impl Iterator<Item = &RuleCheck> {
        let checks = self.checks.iter().enumerate();
        checks
            .filter(|(bit, _)| !self.skipped.contains(*bit))
            .map(|(_, check)| check)
    }
}

fn holds_for_field(check: &ColumnCheck, field: usize, files: &ParquetCatalog) -> bool {
    if matches!(check, ColumnCheck::Type) {
        return files.converts_exactly(field);
    }
    if matches!(check, ColumnCheck::Nested(..)) {
        return false;
    }

    let Some(zones) = files.row_groups(field) else {
        return false;
    };
    if matches!(check, ColumnCheck::Required) {
        return zones.has_no_nulls();
    }

    // Other rules than ranges say nothing about the values between two valid ones.
    let is_decided_by_bounds = matches!(check, ColumnCheck::Range(_))
        || distinct(&zones.min, &zones.max).is_ok_and(|differs| differs.true_count() == 0);
    let is_valid =
        |bounds| violating_values(check, bounds).is_ok_and(|rows| rows.count_set_bits() == 0);
    zones.is_bounded() && is_decided_by_bounds && is_valid(&zones.min) && is_valid(&zones.max)
}

fn is_never_false(condition: &CompiledExpr, files: &Arc<ParquetCatalog>) -> bool {
    // The simplifier moves a cast to the other side of a comparison, even if the cast rounds.
    let has_cast = condition
        .physical()
        .exists(|part| Ok(part.is::<CastExpr>() || part.is::<TryCastExpr>()));
    if condition.fallible() || has_cast.unwrap_or(true) {
        return false;
    }

    let violation = Arc::new(NotExpr::new(Arc::clone(condition.physical())));
    let simplified = PhysicalExprSimplifier::new(files.schema()).simplify(violation);
    simplified.is_ok_and(|violation| ZonePruner::new(files, &[violation]).rules_out_all_rows())
}
