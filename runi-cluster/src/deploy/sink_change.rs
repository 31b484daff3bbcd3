//! What a new version of a sink takes away from a source that reads it.
//!
//! A sink makes guarantees: an encoding, columns, types, rules and keys. A change breaks a reader if
//! the new guarantee implies neither what the reader expects nor the old guarantee. Masks, units and
//! write modes have no such order, so any change to them counts.

use runi_model::contract::{
    Contract, DuplicatePolicy, Field, FieldPath, FieldRules, OnFail, ValueRange,
};
use runi_model::ir::{
    DataLocation, RecordFormat, SinkColumn, SinkNode, SourceColumnMatch, VALID_FROM, WriteMode,
};
use runi_model::scalar::Date;
use runi_model::types::{DataType, widens};
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Two versions of a sink, as one source sees them.
pub(super) struct SinkChange<'a> {
    pub before: &'a SinkNode,
    pub after: &'a SinkNode,
    pub reader: &'a DataLocation,
    /// Whether the reader names a path inside the dataset, or a pattern.
    pub reads_part: bool,
    /// Decides which `@renamed_from` aliases have expired.
    pub today: Date,
}

/// A column, and its field if the sink has a contract.
#[derive(Clone, Copy)]
struct WrittenColumn<'a> {
    column: &'a SinkColumn,
    field: Option<&'a Field>,
    /// The rules that hold for the stored values.
    rules: Option<&'a FieldRules>,
    on_fail: OnFail,
}

impl<'a> SinkChange<'a> {
    /// Why the reader would fail, reject rows or misread them. `contract` is the reader's.
    pub(super) fn regressions(&self, contract: Option<&Contract>) -> Vec<String> {
        let mut reasons = self.of_storage();
        let Some(contract) = contract else {
            return reasons;
        };

        for (position, field) in contract.fields.iter().enumerate() {
            let find = |sink| self.column_for(sink, contract, field, position);
            match (find(self.before), find(self.after)) {
                (Some(old), Some(new)) => reasons.extend(self.of_column(contract, field, old, new)),
                (Some(old), None) => {
                    let name = &old.column.name;
                    reasons.push(format!("the column `{name}` is no longer written"));
                }
                (None, _) => {}
            }
        }

        reasons.extend(self.of_column_list(contract));
        reasons.extend(self.of_keys(contract));
        reasons.extend(self.of_row_rules(contract));
        reasons
    }

    fn is_positional(&self) -> bool {
        let format = self.reader.format.record_format();
        SourceColumnMatch::of(format, format) == SourceColumnMatch::ByPosition
    }

    fn column_for(
        &self,
        sink: &'a SinkNode,
        contract: &Contract,
        field: &Field,
        position: usize,
    ) -> Option<WrittenColumn<'a>> {
        let named = |name: &str| sink.columns.iter().find(|column| column.name == name);
        let mut aliases = contract.renamed.iter().filter(|alias| {
            alias.to == field.name && alias.until.is_none_or(|until| until >= self.today)
        });
        let column = if self.is_positional() {
            sink.columns.get(position)?
        } else {
            named(&field.name).or_else(|| aliases.find_map(|alias| named(&alias.from)))?
        };

        let own = contract_of(sink);
        let field = own.and_then(|own| own.field(&column.name));
        Some(WrittenColumn {
            column,
            field,
            // Rules are checked before a mask is applied.
            rules: field.filter(|_| column.mask.is_none()).map(|it| &it.rules),
            on_fail: own.map(|own| own.on_fail).unwrap_or_default(),
        })
    }

    fn of_storage(&self) -> Vec<String> {
        let (before, after) = (self.before, self.after);
        let [old, new, read] = [&before.location, &after.location, self.reader].map(encoding);
        let is_changed =
            |name: &&String| new.get(*name) != old.get(*name) && new.get(*name) != read.get(*name);

        let mut changed: Vec<&String> = old.keys().chain(new.keys()).filter(is_changed).collect();
        changed.sort();
        changed.dedup();
        // The options of two formats are not comparable.
        if changed.iter().any(|name| *name == "type") {
            changed.retain(|name| *name == "type");
        }

        let describe = |name| format!("its format option `{name}` no longer matches the reader's");
        let mut reasons: Vec<String> = changed.into_iter().map(describe).collect();

        if self.reads_part && before.partition != after.partition {
            reasons.push("its partition columns change".to_owned());
        }
        let (old, new) = (retained_rows(&before.mode), retained_rows(&after.mode));
        if old != new {
            reasons.push(format!("it now has {new} instead of {old}"));
        }
        reasons
    }

    fn of_column<'r>(
        &self,
        contract: &Contract,
        field: &Field,
        old: WrittenColumn<'r>,
        new: WrittenColumn<'r>,
    ) -> Vec<String> {
        let (name, reader) = (&new.column.name, &contract.name);
        let mut reasons = Vec::new();

        let is_text = matches!(
            self.reader.format.record_format(),
            RecordFormat::Csv { .. } | RecordFormat::Shaped(_)
        );
        if !(is_text && field.ty == DataType::String) {
            let types = [&field.ty, &old.column.ty, &new.column.ty];
            type_regressions(name, contract, types, &mut reasons);
        }

        let mut key = contract
            .primary_key()
            .into_iter()
            .flat_map(|it| &it.columns);
        let is_required = field.is_required() || key.any(|it| *it == field.name);
        if is_required && new.column.nullable && !old.column.nullable {
            reasons.push(format!(
                "the column `{name}` can now be null, but `{reader}` requires a value"
            ));
        }

        let unit = |it: WrittenColumn<'_>| it.field.and_then(|field| field.unit.clone());
        if let Some((old, new)) = unit(old).zip(unit(new)).filter(|(old, new)| old != new) {
            reasons.push(format!("the column `{name}` is now in {new}, not in {old}"));
        }

        let mask = |it: WrittenColumn<'_>| (it.column.mask.clone(), it.column.category.clone());
        if mask(old) != mask(new) {
            reasons.push(format!("the mask of the column `{name}` changes"));
            return reasons;
        }

        let mut weakened = |path: &FieldPath| {
            let enforced = |it: WrittenColumn<'r>| EnforcedRules::new(it.rules, path, it.on_fail);
            let (old, new) = (enforced(old), enforced(new));
            let expected = EnforcedRules::new(Some(&field.rules), path, contract.on_fail);

            let lost = new.not_implying(&old);
            for rule in new.not_implying(&expected) {
                if lost.contains(&rule) {
                    reasons.push(format!(
                        "the column `{name}{path}` no longer guarantees the `{rule}` of `{reader}`"
                    ));
                }
            }
        };

        weakened(&FieldPath::default());
        for nested in &field.rules.nested {
            weakened(&nested.path);
        }
        reasons
    }

    /// New and reordered columns.
    fn of_column_list(&self, contract: &Contract) -> Vec<String> {
        let names = |sink: &'a SinkNode| Vec::from_iter(sink.columns.iter().map(|it| &it.name));
        let (old, new, reader) = (names(self.before), names(self.after), &contract.name);
        let read = Vec::from_iter(contract.fields.iter().map(|field| &field.name));

        if self.is_positional() {
            let has_moved = |(at, name)| new.contains(name) && new.get(at) != Some(name);
            let is_changed = new.len() > old.len() || old.iter().enumerate().any(has_moved);
            return Vec::from_iter((is_changed && new != read).then(|| {
                format!("columns are added or moved, but `{reader}` reads them by position")
            }));
        }

        let mut reasons = Vec::new();
        if contract.drift.extra == OnFail::Fail {
            let is_known = |name: &String| {
                read.contains(&name) || contract.renamed.iter().any(|it| it.from == *name)
            };
            let extra = new.iter().filter(|it| !old.contains(it) && !is_known(it));
            reasons.extend(
                extra.map(|name| format!("`{reader}` does not allow the new column `{name}`")),
            );
        }

        let is_ordered = |written: &[&String]| {
            let position = |name| read.iter().position(|field| field == name);
            written.iter().filter_map(position).is_sorted()
        };
        if contract.drift.reordered == OnFail::Fail && is_ordered(&old) && !is_ordered(&new) {
            reasons.push(format!("`{reader}` does not allow the new column order"));
        }
        reasons
    }

    fn of_keys(&self, contract: &Contract) -> Vec<String> {
        let of_fields = contract.fields.iter().flat_map(|it| &it.rules.unique);
        let keys = contract.keys.iter().chain(of_fields).filter(|key| {
            // A reader that picks one of the duplicates expects them.
            key.duplicates == DuplicatePolicy::RejectAll
                && is_enforced(key.on_fail, contract.on_fail)
        });

        keys.filter(|key| {
            is_unique(self.before, &key.columns) && !is_unique(self.after, &key.columns)
        })
        .map(|key| {
            format!(
                "its rows are no longer unique by ({}), which `{}` requires",
                key.columns.join(", "),
                contract.name
            )
        })
        .collect()
    }

    fn of_row_rules(&self, contract: &Contract) -> Vec<String> {
        let enforces = |contract: &Contract, sql: &str| {
            let mut rules = contract.rules.iter();
            rules.any(|rule| rule.sql == sql && is_enforced(rule.on_fail, contract.on_fail))
        };
        let guarantees = |sink, sql: &str| contract_of(sink).is_some_and(|it| enforces(it, sql));

        let rules = contract.rules.iter().filter(|rule| {
            enforces(contract, &rule.sql)
                && guarantees(self.before, &rule.sql)
                && !guarantees(self.after, &rule.sql)
        });
        rules
            .map(|rule| format!("it no longer guarantees the rule \"{}\"", rule.title))
            .collect()
    }
}

fn contract_of(sink: &SinkNode) -> Option<&Contract> {
    sink.contract.as_ref().map(|binding| &binding.contract)
}

/// Whether a row that breaks a rule is kept out.
fn is_enforced(own: Option<OnFail>, default: OnFail) -> bool {
    own.unwrap_or(default) != OnFail::Warn
}

/// The options that decide how rows are decoded, by name.
fn encoding(location: &DataLocation) -> BTreeMap<String, Value> {
    fn collect(value: Value, options: &mut BTreeMap<String, Value>) {
        let Value::Object(fields) = value else { return };
        for (name, value) in fields {
            if value.is_object() {
                collect(value, options);
            } else {
                options.insert(name, value);
            }
        }
    }

    let mut options = BTreeMap::new();
    let parts = [
        serde_json::to_value(&location.shape),
        serde_json::to_value(&location.format),
    ];
    for part in parts {
        collect(part.unwrap_or_default(), &mut options);
    }
    // Each workspace has its own names for connections.
    options.remove("connection");
    options
}

fn retained_rows(mode: &WriteMode) -> &'static str {
    match mode {
        WriteMode::Replace { .. } => "the current rows",
        WriteMode::Append => "the rows of all loads",
        WriteMode::History { .. } => "all versions of each row",
    }
}

/// Whether no two rows of the dataset agree in all of `columns`.
fn is_unique(sink: &SinkNode, columns: &[String]) -> bool {
    let is_inside = |key: &[String]| key.iter().all(|name| columns.contains(name));
    let Some(contract) = contract_of(sink) else {
        return false;
    };

    if let WriteMode::History { by, .. } = &sink.mode {
        return is_inside(by) && columns.iter().any(|name| name == VALID_FROM);
    }
    let of_fields = contract.fields.iter().flat_map(|it| &it.rules.unique);
    let mut keys = contract.keys.iter().chain(of_fields);
    keys.any(|key| is_enforced(key.on_fail, contract.on_fail) && is_inside(&key.columns))
}

/// Compares the type that a reader expects with the old and the new type, field by field.
fn type_regressions(
    path: &str,
    contract: &Contract,
    types: [&DataType; 3],
    reasons: &mut Vec<String>,
) {
    use DataType::{Enum, List, Map, Struct};

    let reader = &contract.name;
    match types {
        [Struct(expected), Struct(old), Struct(new)] => {
            for (name, expected) in expected {
                let path = format!("{path}.{name}");
                match [old, new].map(|fields| fields.iter().find(|(other, _)| other == name)) {
                    [Some((_, old)), Some((_, new))] => {
                        type_regressions(&path, contract, [expected, old, new], reasons);
                    }
                    [Some(_), None] => {
                        reasons.push(format!("the field `{path}` is no longer written"));
                    }
                    [None, _] => {}
                }
            }

            if contract.drift.extra == OnFail::Fail {
                let is_known = |name| expected.iter().chain(old).any(|(other, _)| other == name);
                for (name, _) in new.iter().filter(|(name, _)| !is_known(name)) {
                    reasons.push(format!(
                        "`{reader}` does not allow the new field `{path}.{name}`"
                    ));
                }
            }
        }
        [List(expected), List(old), List(new)] => {
            type_regressions(path, contract, [expected, old, new], reasons);
        }
        [
            Map(expected_key, expected),
            Map(old_key, old),
            Map(new_key, new),
        ] => {
            type_regressions(path, contract, [expected_key, old_key, new_key], reasons);
            type_regressions(path, contract, [expected, old, new], reasons);
        }
        [Enum(expected), Enum(old), Enum(new)] => {
            let is_unknown = |value: &&String| !expected.contains(value) && !old.contains(value);
            let unknown: Vec<&str> = new.iter().filter(is_unknown).map(String::as_str).collect();
            if !unknown.is_empty() {
                let values = unknown.join("`, `");
                reasons.push(format!(
                    "the column `{path}` can now be `{values}`, which `{reader}` does not allow"
                ));
            }
        }
        [expected, old, new] if !fits(new, expected) && !fits(new, old) => reasons.push(format!(
            "the column `{path}` is now `{new}`, but `{reader}` expects `{expected}`"
        )),
        _ => {}
    }
}

fn fits(written: &DataType, read: &DataType) -> bool {
    match (written, read) {
        // A zone only affects how an instant is displayed.
        (
            DataType::Timestamp {
                unit: from,
                zone: Some(_),
            },
            DataType::Timestamp {
                unit: to,
                zone: Some(_),
            },
        ) => from <= to,
        _ => widens(written, read),
    }
}

/// The rules of a field that keep rows out.
#[derive(Default)]
struct EnforcedRules<'a> {
    /// Only set for a nested field. The compiler infers whether a column can be null.
    is_required: bool,
    range: Option<&'a ValueRange>,
    length: Option<&'a ValueRange>,
    matches: Option<&'a str>,
    format: Option<&'a str>,
}

impl<'a> EnforcedRules<'a> {
    /// The rules for the values at `path` in a column that has these `rules`.
    fn new(rules: Option<&'a FieldRules>, path: &FieldPath, default: OnFail) -> Self {
        let is_nested = !path.0.is_empty();
        let rules = rules.and_then(
            |rules| match rules.nested.iter().find(|it| it.path == *path) {
                Some(nested) => Some(&nested.rules),
                None => (!is_nested).then_some(rules),
            },
        );

        let range = |rule: &'a Option<ValueRange>| {
            rule.as_ref().filter(|it| is_enforced(it.on_fail, default))
        };
        let text = |rule: &'a Option<(String, Option<OnFail>)>| {
            let (text, on_fail) = rule.as_ref()?;
            is_enforced(*on_fail, default).then_some(text.as_str())
        };

        rules.map_or_else(Self::default, |rules| Self {
            is_required: is_nested && rules.required.is_some_and(|it| is_enforced(it, default)),
            range: range(&rules.range),
            length: range(&rules.length),
            matches: text(&rules.matches),
            format: text(&rules.format),
        })
    }

    /// The rules of `other` that a value can break although it satisfies these.
    fn not_implying(&self, other: &Self) -> Vec<&'static str> {
        let is_same = |own, other: Option<&str>| other.is_none() || own == other;
        let implied = [
            ("@required", self.is_required || !other.is_required),
            ("@range", is_within(self.range, other.range)),
            ("@length", is_within(self.length, other.length)),
            ("@matches", is_same(self.matches, other.matches)),
            ("@format", is_same(self.format, other.format)),
        ];
        let missing = implied.into_iter().filter(|(_, is_implied)| !is_implied);
        missing.map(|(name, _)| name).collect()
    }
}

fn is_within(inner: Option<&ValueRange>, outer: Option<&ValueRange>) -> bool {
    let (Some(inner), Some(outer)) = (inner, outer) else {
        return outer.is_none();
    };

    let holds = |own: &Option<String>, limit: &Option<String>, inward| match (own, limit) {
        (_, None) => true,
        (None, Some(_)) => false,
        (Some(own), Some(limit)) => match compare_literals(own, limit) {
            Ordering::Equal => inner.exclusive || !outer.exclusive,
            order => order == inward,
        },
    };
    holds(&inner.min, &outer.min, Ordering::Greater)
        && holds(&inner.max, &outer.max, Ordering::Less)
}

/// Bounds that are not numbers are ISO 8601 dates and times, which sort as text.
fn compare_literals(left: &str, right: &str) -> Ordering {
    if let (Ok(left), Ok(right)) = (left.parse::<i128>(), right.parse::<i128>()) {
        return left.cmp(&right);
    }
    match (left.parse::<f64>(), right.parse::<f64>()) {
        (Ok(left), Ok(right)) => left.total_cmp(&right),
        _ => left.cmp(right),
    }
}
