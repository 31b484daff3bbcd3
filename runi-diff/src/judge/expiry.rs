//! Verdicts that depend on the date: expired deprecations and expired aliases.

use super::{CompatibilityJudge, ItemContext};
use crate::change::ItemChange;
use runi_model::compatibility::CompatibilityVerdict::{Breaking, Compatible};
use runi_model::compatibility::rules::{F003, F004, F007, F009, F014, X001};
use runi_model::contract::Contract;
use runi_model::scalar::Date;

impl CompatibilityJudge<'_> {
    fn is_over(&self, until: Option<Date>) -> bool {
        until.is_some_and(|until| until < self.today)
    }

    /// Whether a removal is allowed because the date of `@deprecated(until=…)` has passed.
    pub(super) fn is_deprecation_over(&self, contract: &Contract, change: &ItemChange) -> bool {
        let deprecated = if change.rule.id == X001.id {
            contract.deprecated
        } else if [F003.id, F004.id].contains(&change.rule.id) {
            contract
                .field(&change.part)
                .and_then(|field| field.deprecated)
        } else {
            None
        };
        self.is_over(deprecated.flatten())
    }

    /// Sets the verdicts of changes to aliases, which depend on whether the alias has expired.
    pub(super) fn apply_expired_aliases(&self, change: &mut ItemChange, context: &ItemContext<'_>) {
        if change.rule.id == F007.id {
            // If the new alias has already expired, the rename breaks both sides.
            let mut aliases = context.after.iter().flat_map(|contract| &contract.renamed);
            if aliases.any(|alias| {
                alias.to == change.part
                    && change.columns.contains(&alias.from)
                    && self.is_over(alias.until)
            }) {
                (change.consumer, change.producer) = (Breaking, Breaking);
            }
        } else if change.rule.id == F009.id {
            // Removing an expired alias breaks nothing.
            let mut aliases = context.before.iter().flat_map(|contract| &contract.renamed);
            if aliases.any(|alias| alias.from == change.part && self.is_over(alias.until)) {
                (change.consumer, change.producer) = (Compatible, Compatible);
            }
        } else if change.rule.id == F014.id {
            // Nothing changes if the old alias was still valid, or the new one has already expired.
            let is_valid = |contract: Option<&Contract>| {
                let mut aliases = contract.into_iter().flat_map(|contract| &contract.renamed);
                aliases.any(|alias| {
                    alias.from == change.part
                        && change.columns.contains(&alias.to)
                        && !self.is_over(alias.until)
                })
            };
            if is_valid(context.before) || !is_valid(context.after) {
                (change.consumer, change.producer) = (Compatible, Compatible);
            }
        }
    }
}
