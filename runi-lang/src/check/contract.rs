//! Checks a contract on its own: its names, rules, defaults, masks and references.

use super::api::WorkspaceLookup;
use super::ctx::{CheckContext, sql_error};
use super::generalise::check_rounding;
use super::literal;
use super::resolve::is_interchangeable;
use crate::ast::{ContractFile, SpannedSql};
use runi_model::compatibility::rules;
use runi_model::contract::{Contract, FORMATS, Field, Mask, UniqueKey, ValueRange};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::history::accept_unknown_rule;
use runi_model::diagnostics::names::{duplicate_name, unknown_column};
use runi_model::diagnostics::privacy::unknown_role;
use runi_model::diagnostics::{contracts, nearest, types};
use runi_model::schema::Schema;
use runi_model::sql::SqlEngine;
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// Checks the contracts in the file at `path`.
#[must_use]
pub fn check_contract(
    path: &str,
    file: &ContractFile,
    lookup: &dyn WorkspaceLookup,
    engine: &dyn SqlEngine,
) -> Vec<Diagnostic> {
    let ctx = CheckContext::new(path, lookup, engine);
    for contract in &file.contracts {
        let checker = ContractChecker {
            ctx: &ctx,
            file,
            contract,
        };
        checker.names();
        for field in &contract.fields {
            checker.field(field);
            for (_, nested) in field.nested_fields() {
                checker.field(&nested);
            }
        }
        checker.rules();
        checker.references();
        checker.freshness();
        checker.accepted();
    }
    ctx.finish()
}

struct ContractChecker<'c, 'a> {
    ctx: &'c CheckContext<'a>,
    file: &'c ContractFile,
    contract: &'c Contract,
}

impl ContractChecker<'_, '_> {
    /// The span of an item, by its key below the contract's name.
    fn span(&self, key: &str) -> DiagnosticSpan {
        let key = [self.contract.name.as_str(), "/", key].concat();
        match self.file.spans.get(&key) {
            Some(range) => self.ctx.span(range),
            None => DiagnosticSpan::item(self.ctx.path, key),
        }
    }

    /// Reports a name in a tag that is not a field of `contract`.
    fn unknown_field(&self, tag: &str, name: &str, contract: &Contract) {
        let known: Vec<String> = contract
            .fields
            .iter()
            .map(|field| field.name.clone())
            .collect();
        self.ctx.emit(unknown_column(
            self.whole_tag(tag),
            name,
            &contract.name,
            &known,
        ));
    }

    /// The span of a whole tag, for a name inside it. It has no text range, because a fix for the
    /// name would replace the whole tag.
    fn whole_tag(&self, tag: &str) -> DiagnosticSpan {
        DiagnosticSpan::item(self.ctx.path, format!("{}/{tag}", self.contract.name))
    }

    /// Reports unknown fields in keys and `@renamed_from`, and fields with reserved or former
    /// names.
    fn names(&self) {
        for field in self
            .contract
            .fields
            .iter()
            .filter(|field| self.contract.reserved.contains(&field.name))
        {
            self.ctx.emit(contracts::reserved_name(
                self.span(&format!("field/{}", field.name)),
                &field.name,
            ));
        }

        let mut uniques = 0;
        for key in &self.contract.keys {
            let tag = if key.primary {
                "@key".to_owned()
            } else {
                uniques += 1;
                numbered("@unique", uniques)
            };

            for column in key
                .columns
                .iter()
                .filter(|column| self.contract.field(column).is_none())
            {
                self.unknown_field(&tag, column, self.contract);
            }
            key.columns.iter().for_each(|column| {
                self.check_comparable(&tag, if key.primary { "key" } else { "unique" }, column)
            });
            self.order(key, &tag);
        }

        for (i, renamed) in self.contract.renamed.iter().enumerate() {
            let tag = numbered("@renamed_from", i + 1);
            if self.contract.field(&renamed.to).is_none() {
                self.unknown_field(&tag, &renamed.to, self.contract);
            }
            if self.contract.field(&renamed.from).is_some() {
                self.ctx.emit(duplicate_name(
                    self.whole_tag(&tag),
                    "field",
                    &renamed.from,
                    None,
                ));
            }
        }
    }

    /// Rejects JSON in a tag that compares values: one value has many representations, such as `1`
    /// and `1.0`.
    fn check_comparable(&self, item: &str, tag: &str, column: &str) {
        if let Some(field) = self
            .contract
            .field(column)
            .filter(|field| field.ty.has_json())
        {
            self.ctx.emit(contracts::rule_type(
                self.span(item),
                tag,
                column,
                &field.ty,
                "a type without `json`",
            ));
        }
    }

    /// Checks the column that decides which of several duplicates is kept.
    fn order(&self, key: &UniqueKey, tag: &str) {
        let Some(order) = &key.order else { return };
        match self.contract.field(order).map(|field| &field.ty) {
            None => self.unknown_field(tag, order, self.contract),
            Some(DataType::Unknown | DataType::Date | DataType::Timestamp { .. }) => {}
            Some(ty) if ty.is_numeric() && !matches!(ty, DataType::Decimal { .. }) => {}
            Some(ty) => {
                let expected = "an integer, a float, a date or a timestamp";
                self.ctx.emit(contracts::rule_type(
                    self.span(tag),
                    "order",
                    order,
                    ty,
                    expected,
                ));
            }
        }
    }

    fn field(&self, field: &Field) {
        let tag = |name: &str| self.span(&format!("field/{}/@{name}", field.name));
        let wrong_type = |name: &str, expected: &str| {
            self.ctx.emit(contracts::rule_type(
                tag(name),
                name,
                &field.name,
                &field.ty,
                expected,
            ))
        };

        if field.ty == DataType::Unknown {
            return;
        }

        if let Some(range) = &field.rules.range {
            if field.ty.is_ordered() {
                self.bounds("range", range, &field.ty, || tag("range"));
            } else {
                wrong_type("range", "a number, a date or a time");
            }
        }
        if let Some(length) = &field.rules.length {
            if field.ty.is_textual() {
                self.bounds("length", length, &DataType::UInt64, || tag("length"));
            } else {
                wrong_type("length", "text");
            }
        }

        if let Some((pattern, _)) = &field.rules.matches {
            if !field.ty.is_textual() {
                wrong_type("matches", "text");
            } else if let Err(error) = runi_model::pattern::check(pattern) {
                let reason = error.to_string();
                let why = reason
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .trim()
                    .trim_start_matches("error: ")
                    .to_owned();
                self.ctx
                    .emit(contracts::bad_pattern(tag("matches"), pattern, &why));
            }
        }

        if let Some((format, _)) = &field.rules.format {
            if !FORMATS.contains(&format.as_str()) {
                let known: Vec<String> = FORMATS.iter().map(|name| (*name).to_owned()).collect();
                self.ctx
                    .emit(contracts::unknown_format(tag("format"), format, &known));
            } else if !field.ty.is_textual() {
                wrong_type("format", "text");
            }
        }

        if field.rules.enumeration.is_some() && !field.ty.has_enum() {
            wrong_type("enum_policy", "an `enum(…)`");
        }
        if field.rules.unique.is_some() {
            self.check_comparable(
                &format!("field/{}/@unique", field.name),
                "unique",
                &field.name,
            );
        }

        if let Some(default) = &field.default {
            self.default(default, field, tag("default"));
        }
        if let Some(mask) = &field.sensitivity.mask {
            self.mask(mask, field, tag("mask"));
        }
        if !field.sensitivity.access.is_empty() {
            self.access(field, &tag("access"));
        }
    }

    /// Warns about misspelled roles: with one, nobody could read the field.
    fn access(&self, field: &Field, span: &DiagnosticSpan) {
        let herds = self
            .ctx
            .lookup
            .herd_names()
            .into_iter()
            .filter_map(|name| self.ctx.lookup.herd(&name));
        let roles: BTreeSet<String> = herds
            .flat_map(|herd| herd.roles.keys().cloned().collect::<Vec<_>>())
            .collect();

        for role in field
            .sensitivity
            .access
            .iter()
            .filter(|role| !roles.contains(*role))
        {
            if let Some(near) = nearest(role, roles.iter().map(String::as_str)) {
                self.ctx
                    .emit(unknown_role(span.clone(), &field.name, role, near));
            }
        }
    }

    fn bounds(
        &self,
        name: &str,
        range: &ValueRange,
        ty: &DataType,
        span: impl Fn() -> DiagnosticSpan,
    ) {
        let mut is_valid = true;
        for bound in [&range.min, &range.max].into_iter().flatten() {
            // A bound is only compared, so it may have more digits than the field's decimal type.
            let ty = if matches!(ty, DataType::Decimal { .. }) {
                &DataType::Decimal {
                    precision: 38,
                    scale: 18,
                }
            } else {
                ty
            };
            if let Err(why) = literal::parse(bound, ty) {
                self.ctx
                    .emit(types::bad_value(span(), bound, ty, &why.to_string()));
                is_valid = false;
            }
        }

        if let (Some(min), Some(max), true) = (&range.min, &range.max, is_valid) {
            let order = literal::compare(min, max, ty);
            if order.is_some_and(|order| order.is_gt() || (order.is_eq() && range.exclusive)) {
                self.ctx.emit(contracts::empty_range(
                    span(),
                    name,
                    min,
                    max,
                    range.exclusive,
                ));
            }
        }
    }

    /// A default is a literal (JSON for lists, structs and maps), or an expression of the field's
    /// type.
    fn default(&self, default: &str, field: &Field, span: DiagnosticSpan) {
        let text = default.trim();
        if text.eq_ignore_ascii_case("null") {
            return;
        }
        let quoted = text
            .strip_prefix('\'')
            .and_then(|rest| rest.strip_suffix('\''))
            .map(|inner| inner.replace("''", "'"));
        let Err(why) = literal::check_default(quoted.as_deref().unwrap_or(text), &field.ty) else {
            return;
        };
        let typed = self.ctx.engine.expr(text, &Schema::default(), &Vec::new());
        if !typed.is_ok_and(|typed| is_interchangeable(&typed.ty, &field.ty) && quoted.is_none()) {
            self.ctx.emit(types::bad_value(
                span,
                quoted.as_deref().unwrap_or(text),
                &field.ty,
                &why.to_string(),
            ));
        }
    }

    fn mask(&self, mask: &Mask, field: &Field, span: DiagnosticSpan) {
        let problem = match mask {
            Mask::Generalise { to } => check_rounding(to, &field.ty)
                .err()
                .map(|error| error.to_string()),
            mask if mask.returns_text() && field.ty != DataType::String => {
                Some("returns text".to_owned())
            }
            _ => None,
        };

        if let Some(why) = problem {
            self.ctx.emit(contracts::bad_mask(
                span,
                mask.name(),
                &field.name,
                &field.ty,
                &why,
            ));
        }
    }

    fn rules(&self) {
        if self
            .contract
            .fields
            .iter()
            .any(|field| field.ty == DataType::Unknown)
        {
            return;
        }

        let schema = self.contract.schema();
        for (i, rule) in self.contract.rules.iter().enumerate() {
            let span = self.span(&format!("rule/{i}/sql"));
            match span.text_range() {
                Some(range) => {
                    let sql = SpannedSql {
                        text: rule.sql.clone(),
                        range,
                    };
                    let _ = self.ctx.condition(&sql, &schema, &Vec::new(), "a `@rule`");
                }
                None => {
                    for error in self
                        .ctx
                        .engine
                        .expr(&rule.sql, &schema, &Vec::new())
                        .err()
                        .unwrap_or_default()
                    {
                        self.ctx.emit(sql_error(span.clone(), &error, &|_| false));
                    }
                }
            }
        }
    }

    fn references(&self) {
        for (i, reference) in self.contract.references.iter().enumerate() {
            let tag = numbered("@references", i + 1);
            let Some(field) = self.contract.field(&reference.column) else {
                self.unknown_field(&tag, &reference.column, self.contract);
                continue;
            };

            self.check_comparable(&tag, "references", &field.name);
            let entry;
            let target = match self
                .file
                .contracts
                .iter()
                .find(|contract| contract.name == reference.contract)
            {
                Some(contract) => contract,
                None => {
                    let Some(found) = self.ctx.contract(&reference.contract, self.whole_tag(&tag))
                    else {
                        continue;
                    };
                    entry = found;
                    &entry.binding.contract
                }
            };

            match target.field(&reference.target) {
                None => self.unknown_field(&tag, &reference.target, target),
                Some(other) if !is_interchangeable(&field.ty, &other.ty) => {
                    self.ctx.emit(contracts::bad_reference(
                        self.span(&tag),
                        format!(
                            "`{}` is `{}`, but `{}.{}` is `{}`",
                            field.name, field.ty, target.name, other.name, other.ty
                        ),
                        "give both fields the same type",
                    ))
                }
                Some(_) => {}
            }
        }
    }

    /// Reports unknown rules in `@accept`, which would otherwise be noticed only when a breaking
    /// change is rejected.
    fn accepted(&self) {
        for (i, accept) in self
            .contract
            .accepted
            .iter()
            .enumerate()
            .filter(|(_, accept)| rules::find(&accept.rule).is_none())
        {
            self.ctx.emit(accept_unknown_rule(
                self.span(&numbered("@accept", i + 1)),
                &self.contract.name,
                &accept.rule,
            ));
        }
    }

    fn freshness(&self) {
        let Some(freshness) = &self.contract.freshness else {
            return;
        };
        match self.contract.field(&freshness.column) {
            None => self.unknown_field("@freshness", &freshness.column, self.contract),
            Some(field) if !matches!(field.ty, DataType::Timestamp { .. } | DataType::Unknown) => {
                self.ctx.emit(contracts::bad_freshness(
                    self.span("@freshness"),
                    &freshness.column,
                    &field.ty,
                ));
            }
            Some(_) => {}
        }
    }
}

/// `@tag`, `@tag#2`, …
fn numbered(tag: &str, n: usize) -> String {
    if n <= 1 {
        tag.to_owned()
    } else {
        format!("{tag}#{n}")
    }
}
