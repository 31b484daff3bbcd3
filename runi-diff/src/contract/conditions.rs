//! Compares the SQL conditions of row rules.
//!
//! Conditions with the same text are equal. Otherwise an engine is created, which converts both to
//! a canonical form: once with the types of the old version and once with those of the new one.

use super::MakeEngine;
use runi_model::contract::{Contract, ContractRule, Field};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{
    CanonicalSql, SqlEngine, SqlEquivalence, common_relation, replace_names, same_syntax,
    same_tokens,
};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The canonical forms of a condition, with the types of the old and of the new version.
type CanonicalForms = [Option<CanonicalSql>; 2];

/// The conditions of two versions of a contract. Canonical forms are computed on demand and cached.
pub(super) struct ConditionCache<'a> {
    /// The old and the new version.
    contracts: [&'a Contract; 2],
    /// Renamed columns, from old to new names.
    renamed: BTreeMap<String, String>,
    make_engine: MakeEngine<'a>,
    engine: OnceCell<Arc<dyn SqlEngine>>,
    /// Cached forms of the old and of the new rules, in their order.
    forms: [Vec<OnceCell<CanonicalForms>>; 2],
}

impl<'a> ConditionCache<'a> {
    pub(super) fn new(
        old: &'a Contract,
        new: &'a Contract,
        renamed: &BTreeMap<String, String>,
        make_engine: MakeEngine<'a>,
    ) -> Self {
        let contracts = [old, new];
        let forms =
            contracts.map(|contract| contract.rules.iter().map(|_| OnceCell::new()).collect());
        Self {
            contracts,
            renamed: renamed.clone(),
            make_engine,
            engine: OnceCell::new(),
            forms,
        }
    }

    pub(super) fn is_same_text(&self, old: usize, new: usize) -> bool {
        same_tokens(self.sql(0, old), self.sql(1, new))
    }

    /// How the condition of a new rule relates to that of an old one.
    pub(super) fn relate(&self, old: usize, new: usize) -> SqlEquivalence {
        if self.is_same_text(old, new)
            || same_syntax(&**self.engine(), self.sql(0, old), self.sql(1, new))
        {
            return SqlEquivalence::Same;
        }
        let (Some(old), Some(new)) = (self.forms(0, old), self.forms(1, new)) else {
            return SqlEquivalence::Different;
        };
        let relation = |old: &Option<CanonicalSql>, new: &Option<CanonicalSql>| {
            Some(old.as_ref()?.relate(new.as_ref()?))
        };
        common_relation([relation(&old[0], &new[0]), relation(&old[1], &new[1])])
    }

    /// Whether the new rules together reject every row that an old rule rejects.
    pub(super) fn is_implied_by_new_rules(&self, old: usize) -> bool {
        self.is_implied(0, old)
    }

    /// Whether the old rules together reject every row that a new rule rejects.
    pub(super) fn is_implied_by_old_rules(&self, new: usize) -> bool {
        self.is_implied(1, new)
    }

    /// Whether a rule follows from those rules of the other version whose policy is at least as
    /// strict, under the types of both versions.
    fn is_implied(&self, side: usize, index: usize) -> bool {
        let [old, new] = self.contracts;
        let (own, other) = if side == 0 { (old, new) } else { (new, old) };
        let Some(rule) = own.rules.get(index).filter(|_| !other.rules.is_empty()) else {
            return false;
        };

        // A condition that can fail may depend on one that guards it, as in `b <> 0 and a / b > 1`.
        let types = schema(own, |name| name);
        let typed = self.engine().expr(&rule.sql, &types, &Vec::new());
        if !typed.is_ok_and(|typed| typed.fallible.is_none()) {
            return false;
        }

        let policy = rule.on_fail.unwrap_or(own.on_fail);
        let premises: Vec<&CanonicalForms> = (other.rules.iter().enumerate())
            .filter(|(_, premise)| premise.on_fail.unwrap_or(other.on_fail) >= policy)
            .filter_map(|(at, _)| self.forms(1 - side, at))
            .collect();

        self.forms(side, index).is_some_and(|forms| {
            forms.iter().enumerate().all(|(version, form)| {
                let known = premises.iter().filter_map(|it| it.get(version)?.as_ref());
                form.as_ref().is_some_and(|form| form.follows_from(known))
            })
        })
    }

    /// The optional fields that only the new version has.
    fn new_optional_fields(&self) -> BTreeSet<&'a str> {
        let [old_contract, new_contract] = self.contracts;
        let is_new = |field: &Field| {
            old_contract.field(&field.name).is_none()
                && !self.renamed.values().any(|name| *name == field.name)
        };
        new_contract
            .fields
            .iter()
            .filter(|field| !field.is_required() && is_new(field))
            .map(|field| field.name.as_str())
            .collect()
    }

    /// Whether a changed rule gives the same result as before for every row without a value in the
    /// new optional fields.
    pub(super) fn is_same_for_old_rows(&self, old: usize, new: usize) -> bool {
        let new_optional = self.new_optional_fields();
        if new_optional.is_empty() {
            return false;
        }
        let with_nulls = replace_names(self.sql(1, new), |name| {
            new_optional.contains(name).then_some("null")
        });
        let types = schema(self.contracts[1], |name| name);
        let form = |sql: &str| self.engine().canonical_expr(sql, &types, &Vec::new());
        let (Some(new), Some(old)) = (
            with_nulls.and_then(|sql| form(&sql)),
            form(self.sql(0, old)),
        ) else {
            return false;
        };
        old.relate(&new) == SqlEquivalence::Same
    }

    /// Whether no existing row can violate a new rule, because the rule reads only new optional
    /// fields and accepts null for them.
    pub(super) fn accepts_all_old_rows(&self, new: usize) -> bool {
        let new_contract = self.contracts[1];
        let new_optional = self.new_optional_fields();
        if new_optional.is_empty() {
            return false;
        }

        let sql = self.sql(1, new);
        let engine = self.engine();
        let Ok(typed) = engine.expr(sql, &schema(new_contract, |name| name), &Vec::new()) else {
            return false;
        };
        if typed.reads.is_empty()
            || !typed
                .reads
                .iter()
                .all(|(name, _)| new_optional.contains(name.as_str()))
        {
            return false;
        }

        let form = |sql: &str| engine.canonical_expr(sql, &Schema::default(), &Vec::new());
        let with_nulls = replace_names(sql, |name| new_optional.contains(name).then_some("null"));
        let Some(result) = with_nulls.and_then(|sql| form(&sql)) else {
            return false;
        };

        ["true", "cast(null as boolean)", "null"]
            .into_iter()
            .filter_map(form)
            .any(|accepted| accepted.relate(&result) == SqlEquivalence::Same)
    }

    fn engine(&self) -> &Arc<dyn SqlEngine> {
        self.engine.get_or_init(|| (self.make_engine)())
    }

    fn sql(&self, side: usize, rule: usize) -> &'a str {
        self.contracts
            .get(side)
            .and_then(|contract| contract.rules.get(rule))
            .map_or("", |rule| rule.sql.as_str())
    }

    fn forms(&self, side: usize, rule: usize) -> Option<&CanonicalForms> {
        let cell = self.forms.get(side)?.get(rule)?;
        Some(cell.get_or_init(|| {
            // The text of a rule uses the names of its own version. Canonical forms use the new
            // names.
            let is_old = side == 0;
            let old_types = schema(self.contracts[0], |name| {
                if is_old {
                    name
                } else {
                    self.renamed.get(name).unwrap_or(name)
                }
            });

            let old_name = |name: &String| {
                self.renamed
                    .iter()
                    .find(|(_, new)| *new == name)
                    .map(|(old, _)| old)
            };
            let new_types = schema(self.contracts[1], |name| {
                if is_old {
                    old_name(name).unwrap_or(name)
                } else {
                    name
                }
            });

            let renamed = if is_old {
                self.renamed.clone()
            } else {
                BTreeMap::new()
            };
            [old_types, new_types].map(|types| {
                self.engine()
                    .canonical_expr_as(self.sql(side, rule), &types, &renamed, &Vec::new())
            })
        }))
    }
}

/// The first row rule that reads a column. A rule with errors may read any.
pub(super) fn rule_that_reads<'c>(
    contract: &'c Contract,
    column: &str,
    make_engine: MakeEngine<'_>,
) -> Option<&'c ContractRule> {
    contract.rules.iter().find(|rule| {
        let typed = make_engine().expr(&rule.sql, &schema(contract, |name| name), &Vec::new());
        typed
            .ok()
            .is_none_or(|typed| typed.reads.iter().any(|(name, _)| name == column))
    })
}

/// The fields of a contract as columns. `name` translates their names to those that the condition
/// uses.
fn schema<'n>(contract: &'n Contract, name: impl Fn(&'n String) -> &'n String) -> Schema {
    let columns = contract.fields.iter().map(|field| Column {
        name: name(&field.name).clone(),
        ty: field.ty.clone(),
        nullable: true,
    });
    Schema {
        columns: columns.collect(),
    }
}
