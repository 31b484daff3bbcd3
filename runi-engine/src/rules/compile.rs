//! Compiles the rules of a contract.

use super::bounds::ColumnBounds;
use super::enumeration::AllowedValues;
use super::format::{FormatPredicate, find_format};
use super::nested::NestedValues;
use super::pattern::RulePattern;
use super::text::is_text;
use super::verdicts::RuleMask;
use super::{PredicateCompiler, RuleInfo};
use crate::error::EngineError;
use arrow::array::new_empty_array;
use arrow::datatypes::{DataType, SchemaRef};
use runi_io::types::to_arrow;
use runi_model::contract::{Contract, Field, FieldPath, ForeignKey, OnFail, UniqueKey, ValueRange};
use runi_model::text::quoted;
use runi_model::types::DataType as LangType;
use runi_sql::CompiledExpr;
use rustc_hash::FxHashMap;

/// How to check one rule.
pub(super) enum RuleCheck {
    /// For the column with this index.
    Column(usize, ColumnCheck),
    Predicate(CompiledExpr),
    /// Checked by `keys` or `references`, because it needs more than one row.
    Set,
}

/// How to check the values of one column.
pub(super) enum ColumnCheck {
    /// The source could not parse the cell.
    Type,
    /// The value is null. Cells that already violate `type` do not count.
    Required,
    Range(ColumnBounds),
    /// The minimum and the maximum number of characters.
    Length(usize, usize),
    Matches(RulePattern),
    Format(FormatPredicate),
    Enum(AllowedValues),
    /// The check applies to every value at this path in the column.
    Nested(FieldPath, Box<ColumnCheck>),
}

/// The rules of a contract, compiled for batches of one schema.
pub struct ContractRules {
    pub(super) rules: Vec<RuleInfo>,
    pub(super) checks: Vec<RuleCheck>,
    /// The rules that are known to hold, and are not evaluated.
    pub(super) skipped: RuleMask,
    keys: Vec<(usize, UniqueKey)>,
    references: Vec<(usize, ForeignKey)>,
    /// The index of each column in a batch.
    pub(super) positions: FxHashMap<String, usize>,
}

impl ContractRules {
    /// Compiles all rules of a contract. `predicates` compiles the SQL of a `@rule`.
    ///
    /// The rules of a field are next to each other, in the order
    /// `type, required, enum, range, length, matches, format, unique`, and then those of its nested fields. Keys, references and
    /// `@rule`s follow after all fields, each in the order of the contract. `@key` makes its
    /// columns required.
    ///
    /// # Errors
    /// When a field is not in the schema, a limit is invalid for its type, a pattern or format is
    /// invalid, or `predicates` fails.
    pub fn compile(
        contract: &Contract,
        schema: &SchemaRef,
        predicates: &mut PredicateCompiler<'_>,
    ) -> Result<Self, EngineError> {
        let positions = schema
            .fields()
            .iter()
            .enumerate()
            .map(|(at, field)| (field.name().clone(), at))
            .collect();
        let mut out = Self {
            rules: Vec::new(),
            checks: Vec::new(),
            skipped: RuleMask::none(0),
            keys: Vec::new(),
            references: Vec::new(),
            positions,
        };

        for field in &contract.fields {
            out.add_field(contract, field, schema)?;
        }
        for key in &contract.keys {
            out.add_key(key, key.on_fail.unwrap_or(contract.on_fail));
        }

        for reference in &contract.references {
            out.references.push((out.rules.len(), reference.clone()));
            let title = format!(
                "{} exists in {}.{}",
                reference.column, reference.contract, reference.target
            );
            out.add(
                "references",
                title,
                vec![reference.column.clone()],
                reference.on_fail.unwrap_or(contract.on_fail),
                RuleCheck::Set,
            );
        }

        for rule in &contract.rules {
            let predicate = predicates(&rule.sql)?;
            out.add(
                "rule",
                rule.title.clone(),
                Vec::new(),
                rule.on_fail.unwrap_or(contract.on_fail),
                RuleCheck::Predicate(predicate),
            );
        }
        Ok(out)
    }

    /// All rules, in the order of their bits.
    #[must_use]
    pub fn rules(&self) -> &[RuleInfo] {
        &self.rules
    }

    /// The rules whose policy is one of `policies`.
    #[must_use]
    pub fn with_policy(&self, policies: &[OnFail]) -> RuleMask {
        self.select(|rule| policies.contains(&rule.on_fail))
    }

    pub(crate) fn select(&self, is_selected: impl Fn(&RuleInfo) -> bool) -> RuleMask {
        let mut mask = RuleMask::none(self.rules.len());
        self.rules
            .iter()
            .filter(|rule| is_selected(rule))
            .for_each(|rule| mask.insert(rule.bit));
        mask
    }

    /// Assumes that all rows satisfy the rules with these [names](RuleInfo::name).
    pub(crate) fn skip(&mut self, names: &[String]) {
        self.skipped =
            self.select(|rule| self.skipped.contains(rule.bit) || names.contains(&rule.name()));
    }

    /// All `@key` and `@unique` rules, including those of fields, with their bits.
    pub fn keys(&self) -> impl Iterator<Item = (usize, &UniqueKey)> {
        self.keys.iter().map(|(bit, key)| (*bit, key))
    }

    /// All `@references` rules, with their bits.
    pub fn references(&self) -> impl Iterator<Item = (usize, &ForeignKey)> {
        self.references
            .iter()
            .map(|(bit, reference)| (*bit, reference))
    }

    fn add_field(
        &mut self,
        contract: &Contract,
        field: &Field,
        schema: &SchemaRef,
    ) -> Result<(), EngineError> {
        let name = &field.name;
        let wrong = |message: String| {
            let context = format!("cannot compile the rules of `{}.{name}`", contract.name);
            EngineError::Other { context, message }
        };
        let column = self.positions.get(name).copied();
        let Some((column, arrow)) =
            column.and_then(|column| Some((column, schema.fields().get(column)?)))
        else {
            let columns = quoted(schema.fields().iter().map(|field| field.name()));
            return Err(wrong(format!("unknown column; the columns are {columns}")));
        };
        let rules = &field.rules;
        let mut add =
            |id: &'static str, title: String, on_fail: Option<OnFail>, check: ColumnCheck| {
                self.add(
                    id,
                    title,
                    vec![name.clone()],
                    on_fail.unwrap_or(contract.on_fail),
                    RuleCheck::Column(column, check),
                );
            };

        add(
            "type",
            format!("{name} is a valid {}", field.ty),
            rules.conversion,
            ColumnCheck::Type,
        );
        if let Some(on_fail) = contract.required_rule(field) {
            let title = format!("{name} is not null");
            add("required", title, on_fail, ColumnCheck::Required);
        }
        if let Some(allowed) = AllowedValues::for_type(&field.ty) {
            let title = match &field.ty {
                LangType::Enum(values) => format!("{name} is one of {}", values.join(", ")),
                _ => format!("{name} contains only the listed values"),
            };
            add("enum", title, rules.enumeration, ColumnCheck::Enum(allowed));
        }
        for rule in value_checks(field, arrow.data_type()).map_err(|it| wrong(it.to_string()))? {
            add(rule.id, rule.title, rule.on_fail, rule.check);
        }

        if let Some(key) = &rules.unique {
            self.add_key(key, key.on_fail.unwrap_or(contract.on_fail));
        }

        self.add_nested_fields(contract, field, (column, arrow.data_type()))
            .map_err(|error| wrong(error.to_string()))
    }

    /// Adds the rules of the nested fields of the column with this index and type.
    fn add_nested_fields(
        &mut self,
        contract: &Contract,
        field: &Field,
        (column, ty): (usize, &DataType),
    ) -> Result<(), EngineError> {
        for (path, nested) in field.nested_fields() {
            let values = NestedValues::select(&new_empty_array(ty), path)?.values;
            let ty = match values.data_type() {
                DataType::Null => to_arrow(&nested.ty),
                other => other.clone(),
            };

            let required = nested.rules.required.map(|on_fail| ValueCheck {
                id: "required",
                title: format!("{} is not null", nested.name),
                on_fail,
                check: ColumnCheck::Required,
            });
            for rule in required.into_iter().chain(value_checks(&nested, &ty)?) {
                self.rules.push(RuleInfo {
                    id: rule.id,
                    title: rule.title,
                    columns: vec![field.name.clone()],
                    path: path.clone(),
                    on_fail: rule.on_fail.unwrap_or(contract.on_fail),
                    bit: self.rules.len(),
                });
                let check = ColumnCheck::Nested(path.clone(), Box::new(rule.check));
                self.checks.push(RuleCheck::Column(column, check));
            }
        }
        Ok(())
    }

    fn add_key(&mut self, key: &UniqueKey, on_fail: OnFail) {
        let columns = key.columns.join(", ");
        let title = match (key.primary, key.columns.len()) {
            (true, _) => format!("the key ({columns}) is unique"),
            (false, 1) => format!("{columns} is unique"),
            (false, _) => format!("the combination of {columns} is unique"),
        };
        self.keys.push((self.rules.len(), key.clone()));
        self.add(
            if key.primary { "key" } else { "unique" },
            title,
            key.columns.clone(),
            on_fail,
            RuleCheck::Set,
        );
    }

    fn add(
        &mut self,
        id: &'static str,
        title: String,
        columns: Vec<String>,
        on_fail: OnFail,
        check: RuleCheck,
    ) {
        self.rules.push(RuleInfo {
            id,
            title,
            columns,
            path: FieldPath::default(),
            on_fail,
            bit: self.rules.len(),
        });
        self.checks.push(check);
    }
}

/// A compiled rule on the values of a field.
struct ValueCheck {
    id: &'static str,
    title: String,
    on_fail: Option<OnFail>,
    check: ColumnCheck,
}

/// Compiles `@range`, `@length`, `@matches` and `@format` for values of the type `ty`.
fn value_checks(field: &Field, ty: &DataType) -> Result<Vec<ValueCheck>, EngineError> {
    let (name, rules) = (&field.name, &field.rules);
    let invalid = |message: String| EngineError::Other {
        context: format!("invalid rule for `{name}`"),
        message,
    };
    let text_only = |rule: &str| {
        if is_text(ty) {
            Ok(())
        } else {
            Err(invalid(format!("{rule} needs a string column, not {ty}")))
        }
    };

    let mut checks = Vec::new();
    let mut add = |id, title, on_fail, check| {
        checks.push(ValueCheck {
            id,
            title,
            on_fail,
            check,
        });
    };

    if let Some(range) = &rules.range {
        let check = ColumnCheck::Range(ColumnBounds::parse(range, ty)?);
        add("range", range_title(name, range), range.on_fail, check);
    }

    if let Some(range) = &rules.length {
        text_only("a length")?;
        let (min, max) = length(range)?;
        let check = ColumnCheck::Length(min, max);
        add("length", length_title(name, range), range.on_fail, check);
    }

    if let Some((source, on_fail)) = &rules.matches {
        text_only("a pattern")?;
        let pattern = RulePattern::compile(source).map_err(|error| invalid(error.to_string()))?;
        let title = format!("{name} matches `{source}`");
        add("matches", title, *on_fail, ColumnCheck::Matches(pattern));
    }

    if let Some((wanted, on_fail)) = &rules.format {
        text_only("a format")?;
        let (_, description, format) =
            find_format(wanted).ok_or_else(|| invalid(format!("unknown format `{wanted}`")))?;
        let title = format!("{name} is {description}");
        add("format", title, *on_fail, ColumnCheck::Format(*format));
    }
    Ok(checks)
}

fn range_title(name: &str, range: &ValueRange) -> String {
    let (over, under) = if range.exclusive {
        ("more than", "less than")
    } else {
        ("at least", "at most")
    };
    match (&range.min, &range.max) {
        (Some(min), Some(max)) => format!("{name} is {over} {min} and {under} {max}"),
        (Some(min), None) => format!("{name} is {over} {min}"),
        (None, Some(max)) => format!("{name} is {under} {max}"),
        (None, None) => format!("{name} is a number"),
    }
}

fn length_title(name: &str, range: &ValueRange) -> String {
    let (over, under) = if range.exclusive {
        ("more than", "fewer than")
    } else {
        ("at least", "at most")
    };
    match (&range.min, &range.max) {
        (Some(min), Some(max)) if min == max => format!("{name} has {min} characters"),
        (Some(min), Some(max)) => format!("{name} has {over} {min} and {under} {max} characters"),
        (Some(min), None) => format!("{name} has {over} {min} characters"),
        (None, Some(max)) => format!("{name} has {under} {max} characters"),
        (None, None) => format!("{name} has a length"),
    }
}

/// Returns the minimum and maximum length, both inclusive. If no length is allowed, the minimum is
/// greater than the maximum.
fn length(range: &ValueRange) -> Result<(usize, usize), EngineError> {
    let ColumnBounds::Whole { lo, hi } = ColumnBounds::parse(range, &DataType::Int64)? else {
        return Ok((0, usize::MAX));
    };
    if hi < 0 {
        return Ok((1, 0));
    }
    Ok((
        usize::try_from(lo.max(0)).unwrap_or(usize::MAX),
        usize::try_from(hi).unwrap_or(usize::MAX),
    ))
}
