//! The mutants of a contract: its rules, the values of its enums, the limits of its ranges, and its
//! masks.

use super::clause::ClauseRole;
use super::edit::{ContractHolder, PipelineEdit, SqlSlot};
use super::facts::{RowFacts, SqlTyper, range_sql};
use super::sites::SiteFinder;
use super::values::one_of;
use crate::rules::tag_item;
use runi_lang::ast::{ItemSpans, SpannedSql};
use runi_lang::lower;
use runi_lang::syntax::{FileKind, ParsedTree, SyntaxKind, parse};
use runi_model::contract::{Contract, Field, FieldRules, OnFail, ValueRange};
use runi_model::diagnostic::TextRange;
use runi_model::sql::{SqlBindings, literal, quote_name};
use runi_model::types::DataType;

/// A contract at one location of a pipeline.
struct ContractSite<'a> {
    holder: ContractHolder,
    contract: &'a Contract,
    /// The facts about its input rows.
    input: &'a RowFacts,
    typer: SqlTyper<'a>,
    text: &'a str,
    spans: ItemSpans,
}

impl ContractSite<'_> {
    /// Whether the policy rejects rows. Tests cannot observe warnings.
    fn is_enforced(&self, on_fail: Option<OnFail>) -> bool {
        on_fail.unwrap_or(self.contract.on_fail) != OnFail::Warn
    }

    /// The range of a contract tag. `earlier` is the number of preceding tags with the same name.
    fn tag(&self, name: &str, earlier: usize) -> Option<TextRange> {
        self.spans.get(&format!(
            "{}/{}",
            self.contract.name,
            tag_item(name, earlier)
        ))
    }

    fn field_tag(&self, field: &Field, name: &str) -> Option<TextRange> {
        self.spans.get(&format!(
            "{}/field/{}/@{name}",
            self.contract.name, field.name
        ))
    }

    fn changed(&self, change: impl FnOnce(&mut Contract)) -> Contract {
        let mut contract = self.contract.clone();
        change(&mut contract);
        contract
    }

    fn with_rules(&self, field: &Field, change: impl Fn(&mut FieldRules)) -> Contract {
        self.changed(|contract| {
            contract
                .fields
                .iter_mut()
                .filter(|own| own.name == field.name)
                .for_each(|own| change(&mut own.rules))
        })
    }

    /// Whether an upstream contract already enforced a matching rule on the field.
    fn was_checked(&self, field: &Field, has_rule: impl Fn(&FieldRules) -> bool) -> bool {
        self.input
            .fields
            .iter()
            .any(|earlier| earlier.name == field.name && has_rule(&earlier.rules))
    }
}

impl SiteFinder<'_> {
    /// Adds the mutants of a contract that receives rows with these facts.
    pub(super) fn contract(
        &mut self,
        holder: ContractHolder,
        contract: &Contract,
        input: &RowFacts,
    ) {
        let Some(entry) = self.lookup.contract(&contract.name) else {
            return;
        };
        let Some(text) = self.workspace.text(&entry.path) else {
            return;
        };

        self.enter(&entry.path, &contract.name);
        let tree = parse(&text, FileKind::Contract);
        let bindings = SqlBindings::new();
        let typer = SqlTyper {
            engine: self.engine,
            bindings: &bindings,
        };
        let used = ContractSite {
            holder,
            contract,
            input,
            typer,
            text: &text,
            spans: lower::contracts(&entry.path, &tree).0.spans,
        };

        for field in &contract.fields {
            self.field(&used, field);
            self.enumeration(&used, field);
        }

        for (at, key) in contract
            .keys
            .iter()
            .enumerate()
            .filter(|(_, key)| used.is_enforced(key.on_fail))
        {
            let earlier = contract
                .keys
                .iter()
                .take(at)
                .filter(|other| other.primary == key.primary)
                .count();
            let without = used.changed(|contract| drop(contract.keys.remove(at)));
            let is_no_op = input
                .clone()
                .satisfying(typer, &without)
                .has_key(&key.columns);
            self.drop_rule(
                &used,
                used.tag(if key.primary { "key" } else { "unique" }, earlier),
                without,
                is_no_op,
            );
        }

        for (at, reference) in contract
            .references
            .iter()
            .enumerate()
            .filter(|(_, reference)| used.is_enforced(reference.on_fail))
        {
            let without = used.changed(|contract| drop(contract.references.remove(at)));
            self.drop_rule(
                &used,
                used.tag("references", at),
                without,
                input.references.contains(reference),
            );
        }

        for (at, rule) in contract
            .rules
            .iter()
            .enumerate()
            .filter(|(_, rule)| used.is_enforced(rule.on_fail))
        {
            let Some(range) = used.spans.get(&format!("{}/rule/{at}/sql", contract.name)) else {
                continue;
            };
            let without = used.changed(|contract| drop(contract.rules.remove(at)));
            let known = input.clone().satisfying(typer, &without);
            let is_no_op = known.never_false(typer, &rule.sql);
            self.add_replacement(
                "drop-rule",
                self.with_tag("@rule", range),
                "",
                PipelineEdit::Contract(holder, Box::new(without)),
                is_no_op,
            );
            let sql = SpannedSql {
                text: without_comments(&tree, &text, range),
                range,
            };
            self.sql(
                &sql,
                &rule.sql,
                SqlSlot::Rule(holder, at),
                ClauseRole::Promise(known),
                &bindings,
            );
        }
    }

    fn drop_rule(
        &mut self,
        used: &ContractSite<'_>,
        tag: Option<TextRange>,
        without: Contract,
        is_no_op: bool,
    ) {
        if let Some(tag) = tag {
            self.add_replacement(
                "drop-rule",
                tag.into(),
                "",
                PipelineEdit::Contract(used.holder, Box::new(without)),
                is_no_op,
            );
        }
    }

    fn field(&mut self, used: &ContractSite<'_>, field: &Field) {
        let (rules, typer) = (&field.rules, used.typer);
        let known = |contract: &Contract| used.input.clone().satisfying(typer, contract);

        if rules
            .required
            .is_some_and(|on_fail| used.is_enforced(on_fail))
        {
            let without = used.with_rules(field, |rules| rules.required = None);
            // The compiler proves that a sink's required fields are never null.
            let is_no_op = matches!(used.holder, ContractHolder::Sink(_))
                || known(&without).is_required(&field.name);
            self.drop_rule(used, used.field_tag(field, "required"), without, is_no_op);
        }

        if let Some(key) = rules
            .unique
            .as_ref()
            .filter(|key| used.is_enforced(key.on_fail))
        {
            let without = used.with_rules(field, |rules| rules.unique = None);
            let is_no_op = known(&without).has_key(&key.columns);
            self.drop_rule(used, used.field_tag(field, "unique"), without, is_no_op);
        }

        self.field_limits(used, field);
        self.nested_fields(used, field);
        if rules
            .matches
            .as_ref()
            .is_some_and(|(_, on_fail)| used.is_enforced(*on_fail))
        {
            let is_no_op = used.was_checked(field, |earlier| earlier.matches == rules.matches);
            self.drop_rule(
                used,
                used.field_tag(field, "matches"),
                used.with_rules(field, |rules| rules.matches = None),
                is_no_op,
            );
        }

        if rules
            .format
            .as_ref()
            .is_some_and(|(_, on_fail)| used.is_enforced(*on_fail))
        {
            let is_no_op = used.was_checked(field, |earlier| earlier.format == rules.format);
            self.drop_rule(
                used,
                used.field_tag(field, "format"),
                used.with_rules(field, |rules| rules.format = None),
                is_no_op,
            );
        }

        if let (ContractHolder::Sink(sink), Some(tag)) =
            (used.holder, used.field_tag(field, "mask"))
        {
            self.add_replacement(
                "drop-mask",
                tag.into(),
                "",
                PipelineEdit::Unmask(sink, field.name.clone()),
                false,
            );
        }
    }

    /// Adds a mutant that drops each rule of a nested field.
    fn nested_fields(&mut self, used: &ContractSite<'_>, field: &Field) {
        for (path, nested) in field.nested_fields() {
            let is_no_op = used.was_checked(field, |earlier| {
                let mut earlier = earlier.nested.iter();
                earlier.any(|it| it.path == *path && it.rules == nested.rules)
            });

            for (tag, on_fail) in nested.rules.value_rules() {
                if used.is_enforced(on_fail) {
                    let without = used.with_rules(field, |rules| {
                        let own = rules.nested.iter_mut().filter(|it| it.path == *path);
                        own.for_each(|it| it.rules.remove(tag));
                    });
                    self.drop_rule(used, used.field_tag(&nested, tag), without, is_no_op);
                }
            }
        }
    }

    /// Adds the mutants of `@range` and `@length`.
    fn field_limits(&mut self, used: &ContractSite<'_>, field: &Field) {
        let (rules, typer) = (&field.rules, used.typer);
        if let Some(range) = rules
            .range
            .as_ref()
            .filter(|range| used.is_enforced(range.on_fail))
        {
            let holds =
                |range: &ValueRange| used.input.never_false(typer, &range_sql(field, range));
            let tag = used.field_tag(field, "range");
            let moved = ValueRange {
                exclusive: !range.exclusive,
                ..range.clone()
            };
            self.drop_rule(
                used,
                tag,
                used.with_rules(field, |rules| rules.range = None),
                holds(range),
            );
            let is_no_op = holds(range) && holds(&moved);
            self.move_limits(
                used,
                tag,
                used.with_rules(field, |rules| rules.range = Some(moved.clone())),
                is_no_op,
            );
        }

        if let Some(range) = rules
            .length
            .as_ref()
            .filter(|range| used.is_enforced(range.on_fail))
        {
            let tag = used.field_tag(field, "length");
            let moved = ValueRange {
                exclusive: !range.exclusive,
                ..range.clone()
            };
            let is_no_op = used.was_checked(field, |earlier| earlier.length == rules.length);
            self.drop_rule(
                used,
                tag,
                used.with_rules(field, |rules| rules.length = None),
                is_no_op,
            );
            self.move_limits(
                used,
                tag,
                used.with_rules(field, |rules| rules.length = Some(moved.clone())),
                is_no_op && range.exclusive,
            );
        }
    }

    /// Adds mutants that remove each `enum` value, and one that allows any string.
    fn enumeration(&mut self, used: &ContractSite<'_>, field: &Field) -> Option<()> {
        let DataType::Enum(values) = &field.ty else {
            return None;
        };
        let range = used
            .spans
            .get(&format!("{}/field/{}/type", used.contract.name, field.name));
        let bytes: std::ops::Range<usize> = range
            .filter(|_| used.is_enforced(field.rules.enumeration))?
            .into();

        let mut add = |operator, ty: DataType, holds: &str| {
            let changed = used.changed(|contract| {
                contract
                    .fields
                    .iter_mut()
                    .filter(|own| own.name == field.name)
                    .for_each(|own| own.ty = ty.clone())
            });
            let edit = PipelineEdit::Contract(used.holder, Box::new(changed));
            self.add_replacement(
                operator,
                bytes.clone(),
                &ty.to_string(),
                edit,
                used.input.never_false(used.typer, holds),
            );
        };

        add("drop-rule", DataType::String, &one_of(&field.name, values));
        for value in values.iter().filter(|_| values.len() > 1) {
            let others = values
                .iter()
                .filter(|other| *other != value)
                .cloned()
                .collect();
            add(
                "enum",
                DataType::Enum(others),
                &format!("{} <> {}", quote_name(&field.name), literal(value)),
            );
        }
        Some(())
    }

    /// Toggles whether the bounds of a range are exclusive.
    fn move_limits(
        &mut self,
        used: &ContractSite<'_>,
        tag: Option<TextRange>,
        moved: Contract,
        is_no_op: bool,
    ) {
        let Some(bytes) = tag.map(std::ops::Range::<usize>::from) else {
            return;
        };

        let written = used.text.get(bytes.clone()).unwrap_or_default();
        let replacement = match written.split_once("exclusive") {
            Some((before, after)) if after.contains("true") => {
                format!("{before}exclusive{}", after.replacen("true", "false", 1))
            }
            Some((before, after)) => {
                format!("{before}exclusive{}", after.replacen("false", "true", 1))
            }
            None => format!("{}, exclusive=true)", written.trim_end_matches(')')),
        };

        self.add_replacement(
            "boundary",
            bytes,
            &replacement,
            PipelineEdit::Contract(used.holder, Box::new(moved)),
            is_no_op,
        );
    }
}

/// The text of a range with spaces for each `#` comment, so that offsets stay valid.
pub(crate) fn without_comments(tree: &ParsedTree, text: &str, range: TextRange) -> String {
    let bytes = std::ops::Range::<usize>::from(range);
    let mut sql = text.get(bytes.clone()).unwrap_or_default().to_owned();
    if sql.contains('#') {
        for token in tree
            .syntax()
            .descendants_with_tokens()
            .filter(|token| token.kind() == SyntaxKind::Comment)
        {
            let comment = std::ops::Range::<usize>::from(token.text_range());
            if range.contains_range(token.text_range()) {
                sql.replace_range(
                    comment.start - bytes.start..comment.end - bytes.start,
                    &" ".repeat(comment.len()),
                );
            }
        }
    }
    sql
}
