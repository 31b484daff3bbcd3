//! The rules of contracts, in the order of `ContractRules` in the engine.

use super::formats::has_format;
use super::{
    DELETED, LayerKind, LayeredQuery, LoweredRule, PipelineLowering, ScriptRelation, any_broken,
};
use crate::dialect::ROW;
use crate::quote::{self, name, names};
use crate::translate::{is_float, is_nested, literal, matches};
use crate::{EmitResult, Unsupported};
use runi_model::contract::{Contract, DuplicatePolicy, Field, OnFail, UniqueKey, ValueRange};
use runi_model::ir::{PipelineNode, SinkNode, SourceNode};
use runi_model::sql::SqlBindings;
use runi_model::types::DataType;

/// The rules of a stage while they are collected.
#[derive(Default)]
pub(super) struct StageChecks<'c> {
    pub(super) rules: Vec<LoweredRule>,
    /// The items of a `select` for the rules that need no other rows of the stage.
    items: Vec<String>,
    /// The keys, with their indexes in `rules`.
    keys: Vec<(usize, &'c UniqueKey)>,
    /// The indexes of the rules that are ignored when a key picks one of several valid duplicates.
    late: Vec<usize>,
    /// True for rows without values, to which no further rule applies.
    unless: Option<String>,
    /// The sink, if it has `delete=`.
    deleting_sink: Option<&'c SinkNode>,
    /// Whether the rules that are added next do not apply to deletes.
    exempts_deletes: bool,
}

impl<'c> StageChecks<'c> {
    /// For rows that have the column [`DELETED`].
    pub(super) fn of_sink(sink: &'c SinkNode) -> Self {
        Self {
            deleting_sink: sink.mode.requested_delete().map(|_| sink),
            ..Self::default()
        }
    }

    /// Makes duplicates of the `@key` fail the script.
    pub(super) fn fail_on_duplicates(&mut self) {
        for (at, key) in &self.keys {
            if let Some(rule) = self.rules.get_mut(*at).filter(|_| key.primary) {
                rule.on_fail = OnFail::Fail;
            }
        }
    }

    /// Adds a rule. A null `is_broken` counts as passing.
    pub(super) fn add(&mut self, rule: String, on_fail: OnFail, is_broken: &str) {
        let rule = LoweredRule::new(rule, on_fail, &self.rules);
        let is_deleted = self.exempts_deletes.then(|| name(DELETED));
        let unless: String = self
            .unless
            .iter()
            .chain(&is_deleted)
            .map(|unless| format!("not {unless} and "))
            .collect();
        self.items
            .push(format!("{unless}({is_broken}) is true as {}", rule.column));
        self.rules.push(rule);
    }

    /// Adds a rule whose violation skips all later rules.
    pub(super) fn add_final(&mut self, rule: String, on_fail: OnFail, is_broken: &str) {
        self.add(rule, on_fail, is_broken);
        self.unless = Some(format!("({is_broken})"));
    }

    fn add_key(&mut self, key: &'c UniqueKey, contract: &Contract) {
        let rule = format!(
            "{}:{}",
            if key.primary { "key" } else { "unique" },
            key.columns.join(",")
        );
        self.keys.push((self.rules.len(), key));
        self.late.push(self.rules.len());
        self.rules.push(LoweredRule::new(
            rule,
            key.on_fail.unwrap_or(contract.on_fail),
            &self.rules,
        ));
    }

    /// The query with `columns` and a column for each rule. `is_numbered` says whether the rows
    /// have the column [`ROW`].
    pub(super) fn query(
        &self,
        mut layers: LayeredQuery,
        columns: Vec<String>,
        is_numbered: bool,
    ) -> String {
        let mut items = [columns, self.items.clone()].concat();
        if self.keys.is_empty() {
            return layers.finish(&items);
        }

        if !is_numbered {
            items.push(format!("row_number() over () as {}", name(ROW)));
        }
        layers.push(
            &quote::select(&items, &layers.from),
            LayerKind::Materialized,
        );

        let early = self
            .rules
            .iter()
            .enumerate()
            .filter(|(at, rule)| !self.late.contains(at) && rule.on_fail != OnFail::Warn);
        let is_invalid =
            any_broken(early.map(|(_, rule)| rule)).unwrap_or_else(|| "(1 = 0)".to_owned());

        let mut items = vec!["*".to_owned()];
        for (rule, key) in self
            .keys
            .iter()
            .filter_map(|(at, key)| Some((self.rules.get(*at)?, key)))
        {
            let present: String = key
                .columns
                .iter()
                .map(|column| format!("{} is not null and ", name(column)))
                .collect();
            let columns = names(key.columns.iter().map(String::as_str));
            let row = name(ROW);
            let direction = if key.duplicates == DuplicatePolicy::KeepLast {
                " desc"
            } else {
                ""
            };
            let order = key
                .order
                .as_ref()
                .map(|order| format!("{}{direction} nulls last, ", name(order)))
                .unwrap_or_default();
            items.push(match key.duplicates {
                DuplicatePolicy::RejectAll => format!(
                    "{present}count(*) over (partition by {columns}) > 1 as {}",
                    rule.column
                ),
                DuplicatePolicy::KeepFirst | DuplicatePolicy::KeepLast => format!(
                    "{present}count(*) filter (where not {is_invalid}) \
                     over (partition by {columns}) > 1\n  \
                     and row_number() over (partition by {columns} order by {is_invalid}, \
                     {order}{row}{direction}) > 1 as {}",
                    rule.column
                ),
            });
        }

        // Keys of later stages depend on the row order.
        format!("{}\norder by {}", layers.finish(&items), name(ROW))
    }
}

impl<'a> PipelineLowering<'a> {
    /// The source against which references to a contract are checked.
    pub(super) fn source_of_contract(&self, contract: &str) -> Option<&'a PipelineNode> {
        let has_it = |source: &SourceNode| {
            source
                .contract
                .as_ref()
                .is_some_and(|binding| binding.contract.name == contract)
        };
        self.pipeline
            .sources()
            .find(|(_, source)| has_it(source))
            .map(|(node, _)| node)
    }

    /// Adds the rules of a contract for `rows`. `present` has a condition for each cell of a text
    /// source: whether it was not null.
    pub(super) fn contract<'c>(
        &mut self,
        checks: &mut StageChecks<'c>,
        contract: &'c Contract,
        rows: &ScriptRelation,
        present: &[(&str, String)],
    ) -> EmitResult<()> {
        for field in &contract.fields {
            let ty = &rows
                .schema
                .get(&field.name)
                .ok_or_else(|| Unsupported::new(format!("the missing column `{}`", field.name)))?
                .ty;
            checks.exempts_deletes = checks
                .deleting_sink
                .is_some_and(|sink| !sink.is_needed_by_deletes(&field.name));
            self.field(
                checks,
                contract,
                field,
                ty,
                present
                    .iter()
                    .find(|(column, _)| *column == field.name)
                    .map(|(_, sql)| sql.as_str()),
            )?;
        }

        checks.exempts_deletes = false;
        contract
            .keys
            .iter()
            .for_each(|key| checks.add_key(key, contract));

        for reference in &contract.references {
            let Some(source) = self.source_of_contract(&reference.contract) else {
                continue;
            };
            if rows.source == Some(source.id) {
                checks.late.push(checks.rules.len());
            }
            let (column, target) = (name(&reference.column), name(&reference.target));
            let values = format!(
                "select {target} from {} where {target} is not null",
                self.node(source.id)?.name
            );
            let is_broken = format!("{column} is not null and {column} not in ({values})");
            checks.add(
                format!("references:{}", reference.column),
                reference.on_fail.unwrap_or(contract.on_fail),
                &is_broken,
            );
        }

        checks.exempts_deletes = checks.deleting_sink.is_some();
        for rule in &contract.rules {
            let value = self.value(
                &rule.sql,
                &rows.schema,
                &SqlBindings::new(),
                Some(&DataType::Boolean),
            )?;
            let is_false = format!("not {}", value.sql);
            let is_broken = value
                .fails
                .map(|fails| format!("case when {fails} then true else {is_false} end"))
                .unwrap_or(is_false);
            checks.add(
                format!("rule:{}", rule.title),
                rule.on_fail.unwrap_or(contract.on_fail),
                &is_broken,
            );
        }

        Ok(())
    }

    fn field<'c>(
        &self,
        checks: &mut StageChecks<'c>,
        contract: &Contract,
        field: &'c Field,
        ty: &DataType,
        present: Option<&str>,
    ) -> EmitResult<()> {
        reject_nested_rules(field)?;

        let column = name(&field.name);
        let rules = &field.rules;
        let mut add = |id: &str, on_fail: Option<OnFail>, is_broken: String| {
            checks.add(
                format!("{id}:{}", field.name),
                on_fail.unwrap_or(contract.on_fail),
                &is_broken,
            );
        };

        if let Some(present) = present {
            add(
                "type",
                rules.conversion,
                format!("{present} and {column} is null"),
            );
        }

        let key = contract
            .keys
            .iter()
            .find(|key| key.primary && key.columns.contains(&field.name));
        if let Some(on_fail) = rules.required.or_else(|| key.map(|key| key.on_fail)) {
            add(
                "required",
                on_fail,
                present.map_or_else(
                    || format!("{column} is null"),
                    |present| format!("not {present}"),
                ),
            );
        }

        if let DataType::Enum(values) = &field.ty {
            add(
                "enum",
                rules.enumeration,
                format!(
                    "{column} not in ({})",
                    quote::texts(values.iter().map(String::as_str))
                ),
            );
        } else if is_nested(&field.ty) && field.ty.has_enum() {
            return Err(Unsupported::new("an `enum` inside a list or a struct"));
        }

        if let Some(range) = &rules.range {
            add("range", range.on_fail, self.outside(&column, ty, range)?);
        }
        if let Some(range) = &rules.length {
            add(
                "length",
                range.on_fail,
                self.outside(&format!("length({column})"), &DataType::Int64, range)?,
            );
        }

        if let Some((pattern, on_fail)) = &rules.matches {
            add(
                "matches",
                *on_fail,
                format!(
                    "not {}",
                    matches(self.dialect, &column, &format!("^(?:{pattern})$"))?
                ),
            );
        }
        if let Some((format, on_fail)) = &rules.format {
            add(
                "format",
                *on_fail,
                format!(
                    "{column} is not null and not {}",
                    has_format(self.dialect, &column, format)?
                ),
            );
        }

        rules
            .unique
            .iter()
            .for_each(|key| checks.add_key(key, contract));
        Ok(())
    }

    fn outside(&self, value: &str, ty: &DataType, range: &ValueRange) -> EmitResult<String> {
        let mut parts: Vec<String> = is_float(ty)
            .then(|| format!("{value} = 'nan'"))
            .into_iter()
            .collect();
        for (limit, op) in [(&range.min, "<"), (&range.max, ">")] {
            let Some(limit) = limit else { continue };
            let limit = range_limit(limit, ty, |text| literal(self.dialect, Some(text), ty))?;
            parts.push(format!(
                "{value} {op}{} {limit}",
                if range.exclusive { "=" } else { "" }
            ));
        }
        Ok(if parts.is_empty() {
            "false".to_owned()
        } else {
            parts.join(" or ")
        })
    }
}

fn reject_nested_rules(field: &Field) -> EmitResult<()> {
    let mut nested = field.rules.nested.iter();
    if nested.any(|nested| nested.rules.value_rules().next().is_some()) {
        return Err(Unsupported::new("a rule on a nested field"));
    }
    Ok(())
}

/// Converts a bound of `@range` or `@length` to SQL. `literal` writes bounds that are not exact
/// numbers.
fn range_limit(
    limit: &str,
    ty: &DataType,
    literal: impl FnOnce(&str) -> EmitResult<String>,
) -> EmitResult<String> {
    let limit = limit.trim().trim_matches(['\'', '"']);
    let text = limit.replace('_', "");
    if !ty.is_numeric() || is_float(ty) {
        return literal(&text);
    }
    // A cast would round the limit.
    let is_plain =
        text.parse::<f64>().is_ok() && text.bytes().all(|byte| b"+-.0123456789".contains(&byte));
    is_plain
        .then_some(text)
        .ok_or_else(|| Unsupported::new(format!("the limit `{limit}`")))
}
