//! Reads everything about a field except its type: bounds, lengths, patterns, formats, defaults and
//! descriptions.

use super::PREFIX;
use super::files::SchemaRef;
use super::merged::{MergedSchema, join};
use super::types::SchemaReader;
use crate::document::{DocumentNode, DocumentReader, DocumentValue};
use crate::import::bound::BoundKind;
use crate::{parts, pattern, text};
use runi_model::contract::FORMATS;
use runi_model::contract::{Contract, ContractRule, Field, ValueRange};
use runi_model::scalar::Date;
use runi_model::sql::{literal, quote_name};
use runi_model::types::DataType;
use serde_json::{Map, Value};

/// The maximum number of examples that a description contains.
const MAX_EXAMPLES: usize = 3;

/// A field that is being read, and the rules that belong to its contract.
pub(super) struct FieldDraft {
    pub(super) field: Field,
    pub(super) rules: Vec<ContractRule>,
}

impl FieldDraft {
    pub(super) fn new(name: &str) -> Self {
        Self {
            field: Field::new(name, DataType::String),
            rules: Vec::new(),
        }
    }

    fn rule(&mut self, title: String, condition: &str) {
        let column = quote_name(&self.field.name);
        self.rules.push(ContractRule {
            title,
            sql: condition.replace("{}", &column),
            on_fail: None,
        });
    }
}

impl<'f> SchemaReader<'_, 'f> {
    /// Reads the keywords that restrict the values of a type.
    pub(super) fn value_rules(
        &mut self,
        merged: &mut MergedSchema<'f>,
        draft: &mut FieldDraft,
        path: &str,
    ) {
        if draft.field.ty.is_textual() {
            self.texts(merged, draft, path);
        }
        if draft.field.ty.is_numeric() {
            self.numbers(merged, draft, path);
        }
        if matches!(draft.field.ty, DataType::List(_)) {
            self.items(merged, draft, path);
        }

        if let Some(values) = merged.one_of.take() {
            let list = values.join(", ");
            let name = draft.field.name.clone();
            match values.as_slice() {
                [only] => draft.rule(format!("{name} is {only}"), &format!("{{}} = {only}")),
                _ => draft.rule(
                    format!("{name} is one of {list}"),
                    &format!("{{}} in ({list})"),
                ),
            }
        }
    }

    /// Reads all keywords other than the type, and reports those that contracts cannot express.
    pub(super) fn rules(
        &mut self,
        merged: &mut MergedSchema<'f>,
        draft: &mut FieldDraft,
        path: &str,
    ) {
        let ty = draft.field.ty.clone();
        self.value_rules(merged, draft, path);

        self.prose(merged, draft, path);
        if let Some(at) = merged.read_first("default").filter(|at| !at.node.is_null()) {
            match default(at.node, &ty) {
                Some(sql) => draft.field.default = Some(sql),
                // `x-runi-default` has the original.
                None if merged.has(&format!("{PREFIX}default")) => {}
                None => self.add_loss(
                    at,
                    path,
                    format!("the default is dropped: it is not a valid `{ty}`"),
                ),
            }
        }
        if merged
            .read_first("deprecated")
            .is_some_and(|at| at.node.kind == DocumentValue::Bool(true))
        {
            draft.field.deprecated = Some(None);
        }

        // In draft 3, `required: true` belongs to the property itself.
        if merged
            .peek("required")
            .is_some_and(|at| at.node.kind == DocumentValue::Bool(true))
        {
            merged.read_first("required");
            draft.field.rules.required = Some(None);
        }

        for (key, at) in merged.unread() {
            self.add_loss(
                at,
                path,
                format!("contracts cannot express `{key}`; it is not checked"),
            );
        }
    }

    fn texts(&mut self, merged: &mut MergedSchema<'f>, draft: &mut FieldDraft, path: &str) {
        let min = self.count(merged, "minLength", path);
        let max = self.count(merged, "maxLength", path);
        if min.is_some() || max.is_some() {
            if min.zip(max).is_some_and(|(min, max)| min > max) {
                let at = merged.outermost(self.files.root());
                self.add_loss(
                    at,
                    path,
                    "`minLength` is greater than `maxLength`; the length is not checked",
                );
            } else {
                draft.field.rules.length = Some(ValueRange {
                    min: min.map(|n| n.to_string()),
                    max: max.map(|n| n.to_string()),
                    ..ValueRange::default()
                });
            }
        }

        for (i, at) in merged.read_all("pattern").into_iter().enumerate() {
            let Some(written) = at.node.text() else {
                self.reader
                    .wrong_type(&join(path, "pattern"), at.node, "a string");
                continue;
            };
            match pattern::from_ecma(written) {
                Some(ours) if i == 0 => draft.field.rules.matches = Some((ours, None)),
                Some(_) => self.add_loss(
                    at,
                    path,
                    format!("a field can have only one pattern; `{written}` is not checked"),
                ),
                None => self.add_loss(
                    at,
                    path,
                    format!("the pattern `{written}` is not supported and not checked"),
                ),
            }
        }

        if let Some(at) = merged.read_first("format") {
            match at.node.text() {
                Some(format) if FORMATS.contains(&format) => {
                    draft.field.rules.format = Some((format.to_owned(), None))
                }
                Some(format) => self.add_loss(
                    at,
                    path,
                    format!("contracts do not support the format `{format}`; it is not checked"),
                ),
                None => self
                    .reader
                    .wrong_type(&join(path, "format"), at.node, "a string"),
            }
        }
    }

    fn count(&mut self, merged: &mut MergedSchema<'f>, key: &str, path: &str) -> Option<u64> {
        let at = merged.read_first(key)?;
        let count = at.node.count();
        if count.is_none() {
            self.reader
                .wrong_type(&join(path, key), at.node, "a non-negative integer");
        }
        count
    }

    fn numbers(&mut self, merged: &mut MergedSchema<'f>, draft: &mut FieldDraft, path: &str) {
        let ty = draft.field.ty.clone();
        let taken = |merged: &mut MergedSchema<'f>, key: &str| {
            merged
                .is_unread(key)
                .then(|| merged.read_first(key))
                .flatten()
        };
        let (min, max) = (taken(merged, "minimum"), taken(merged, "maximum"));
        let above = taken(merged, "exclusiveMinimum");
        let below = taken(merged, "exclusiveMaximum");

        // In draft 4, `exclusiveMinimum` and `exclusiveMaximum` are flags for the other two
        // keywords.
        let flag = |at: Option<SchemaRef<'f>>| {
            at.is_some_and(|at| at.node.kind == DocumentValue::Bool(true))
        };
        let numeric = |at: Option<SchemaRef<'f>>| {
            at.filter(|at| !matches!(at.node.kind, DocumentValue::Bool(_)))
        };
        let (min, above) = if flag(above) {
            (None, min)
        } else {
            (min, numeric(above))
        };
        let (max, below) = if flag(below) {
            (None, max)
        } else {
            (max, numeric(below))
        };

        let mut read = |at: Option<SchemaRef<'f>>, kind: BoundKind| {
            let at = at?;
            match &at.node.kind {
                DocumentValue::Number(text) => bound(text, &ty, kind),
                _ => {
                    self.reader.wrong_type(path, at.node, "a number");
                    None
                }
            }
        };
        let mut min = read(min, BoundKind::AtLeast);
        let mut max = read(max, BoundKind::AtMost);
        let mut above = read(above, BoundKind::Above);
        let mut below = read(below, BoundKind::Below);

        let range = if min.is_some() || max.is_some() {
            // `@range` is inclusive or exclusive for both bounds. If they differ, an exclusive
            // integer bound moves to the next integer. For other numbers, a rule excludes the
            // bound.
            for (bound, open, step) in [(&mut min, &mut above, 1), (&mut max, &mut below, -1)] {
                if bound.is_none() {
                    let next = open
                        .as_ref()
                        .filter(|_| ty.integer_bounds().is_some())
                        .and_then(|open| open.parse::<i128>().ok());
                    *bound = next
                        .and_then(|whole| whole.checked_add(step))
                        .map(|whole| whole.to_string())
                        .or_else(|| open.clone());
                    open.take_if(|_| next.is_some());
                }
            }
            for (sign, bound) in [(">", above), ("<", below)] {
                if let Some(bound) = bound {
                    let name = draft.field.name.clone();
                    draft.rule(
                        format!("{name} {sign} {bound}"),
                        &format!("{{}} {sign} {bound}"),
                    );
                }
            }
            ValueRange {
                min,
                max,
                ..ValueRange::default()
            }
        } else {
            ValueRange {
                min: above,
                max: below,
                exclusive: true,
                on_fail: None,
            }
        };

        if range.min.is_some() || range.max.is_some() {
            if empty(&range) {
                // `x-runi-range` has the original.
                if !merged.has(&format!("{PREFIX}range")) {
                    let at = merged.outermost(self.files.root());
                    self.add_loss(
                        at,
                        path,
                        "no number is between the bounds; they are not checked",
                    );
                }
            } else {
                draft.field.rules.range = Some(range);
            }
        }

        self.multiple_of(merged, draft, path);
    }

    fn multiple_of(&mut self, merged: &mut MergedSchema<'f>, draft: &mut FieldDraft, path: &str) {
        if merged.is_unread("multipleOf")
            && let Some(at) = merged.read_first("multipleOf")
        {
            match &at.node.kind {
                DocumentValue::Number(step) => {
                    let name = draft.field.name.clone();
                    draft.rule(
                        format!("{name} is a multiple of {step}"),
                        &format!("{{}} % {step} = 0"),
                    );
                }
                _ => self
                    .reader
                    .wrong_type(&join(path, "multipleOf"), at.node, "a number"),
            }
        }
    }

    fn items(&mut self, merged: &mut MergedSchema<'f>, draft: &mut FieldDraft, path: &str) {
        let name = draft.field.name.clone();
        if let Some(least) = self
            .count(merged, "minItems", path)
            .filter(|least| *least > 0)
        {
            draft.rule(
                format!("{name} has at least {least} items"),
                &format!("cardinality({{}}) >= {least}"),
            );
        }
        if let Some(most) = self.count(merged, "maxItems", path) {
            draft.rule(
                format!("{name} has at most {most} items"),
                &format!("cardinality({{}}) <= {most}"),
            );
        }
        if merged
            .peek("uniqueItems")
            .is_some_and(|at| at.node.kind == DocumentValue::Bool(false))
        {
            merged.read_first("uniqueItems");
        }
    }

    /// Joins title, description and examples on one line.
    fn prose(&mut self, merged: &mut MergedSchema<'f>, draft: &mut FieldDraft, path: &str) {
        let title = merged
            .text(self.reader, "title", path)
            .map(text::one_line)
            .unwrap_or_default();
        let description = merged
            .text(self.reader, "description", path)
            .map(text::one_line)
            .unwrap_or_default();

        let plain = |text: &str| {
            text.chars()
                .filter(|c| c.is_alphanumeric())
                .collect::<String>()
                .to_lowercase()
        };
        let is_relevant = !title.is_empty()
            && plain(&title) != plain(&draft.field.name)
            && !description.starts_with(&title);
        let mut prose = match (is_relevant, description.is_empty()) {
            (true, true) => title,
            (true, false) => format!("{title}: {description}"),
            (false, _) => description,
        };

        let examples: Vec<&DocumentNode> = merged
            .read_first("examples")
            .and_then(|at| at.node.list())
            .unwrap_or_default()
            .iter()
            .collect();
        let shown: Vec<String> = examples
            .iter()
            .filter_map(|node| node.scalar())
            .map(|text| text::one_line(&text))
            .take(MAX_EXAMPLES)
            .collect();
        if !shown.is_empty() {
            let end = if prose.is_empty() || prose.ends_with(['.', '!', '?']) {
                ""
            } else {
                "."
            };
            prose = format!("{prose}{end} For example: {}.", shown.join(", "))
                .trim_start()
                .to_owned();
        }
        if shown.len() < examples.len()
            && let Some(at) = merged.read_first("examples")
        {
            self.add_loss(
                at,
                path,
                format!(
                    "{} of {} examples are dropped",
                    examples.len() - shown.len(),
                    examples.len()
                ),
            );
        }

        draft.field.description = prose;
    }
}

/// Converts a bound to the type of the field. For integers, a fractional bound moves to the next
/// integer inside the range.
fn bound(text: &str, ty: &DataType, kind: BoundKind) -> Option<String> {
    let value: f64 = text.parse().ok()?;
    if let Some((least, greatest)) = ty.integer_bounds() {
        let whole = match text.parse::<i128>() {
            Ok(whole) => whole,
            // A fractional exclusive bound excludes the same integers as the next integer outside
            // the range.
            Err(_) => {
                (if matches!(kind, BoundKind::AtLeast | BoundKind::Below) {
                    value.ceil()
                } else {
                    value.floor()
                }) as i128
            }
        };
        let beyond = if kind.is_lower() {
            whole < least
        } else {
            whole > greatest
        };
        return (!beyond).then(|| whole.clamp(least, greatest).to_string());
    }

    if matches!(ty, DataType::Decimal { .. }) {
        // Decimals cannot have an exponent.
        let digits = if text.contains(['e', 'E']) {
            format!("{value}")
        } else {
            text.to_owned()
        };
        let (whole, rest) = digits
            .trim_start_matches('-')
            .split_once('.')
            .unwrap_or((digits.trim_start_matches('-'), ""));
        return (whole.len() <= 20 && rest.len() <= 18).then_some(digits);
    }

    Some(text.to_owned())
}

fn empty(range: &ValueRange) -> bool {
    let number = |text: &Option<String>| text.as_ref().and_then(|text| text.parse::<f64>().ok());
    number(&range.min)
        .zip(number(&range.max))
        .is_some_and(|(min, max)| min > max || min == max && range.exclusive)
}

/// A default in SQL; `None` if it is not a valid value of the type.
fn default(node: &DocumentNode, ty: &DataType) -> Option<String> {
    let quoted = |text: &str| (!text.contains(['\n', '\r', '\0'])).then(|| literal(text));

    match (&node.kind, ty) {
        (DocumentValue::Bool(value), DataType::Boolean) => Some(value.to_string()),
        (DocumentValue::Number(text), ty) if ty.is_integer() => {
            let (least, greatest) = ty.integer_bounds()?;
            let whole = text.strip_suffix(".0").unwrap_or(text);
            whole
                .parse::<i128>()
                .ok()
                .filter(|value| (least..=greatest).contains(value))
                .map(|value| value.to_string())
        }
        (DocumentValue::Number(text), DataType::Float32 | DataType::Float64) => Some(text.clone()),
        (DocumentValue::Number(text), DataType::Decimal { scale, .. }) => {
            let digits = text.split_once('.').map_or(0, |(_, rest)| rest.len());
            (!text.contains(['e', 'E'])
                && i8::try_from(digits).is_ok_and(|digits| digits <= *scale))
            .then(|| text.clone())
        }
        (DocumentValue::Text(text), DataType::String) => quoted(text),
        (DocumentValue::Text(text), DataType::Enum(values)) => {
            values.contains(text).then(|| quoted(text)).flatten()
        }
        (DocumentValue::Text(text), DataType::Date) => {
            text.parse::<Date>().ok().and_then(|_| quoted(text))
        }
        // The compiler checks nested values.
        (DocumentValue::List(_), DataType::List(_))
        | (DocumentValue::Map(_), DataType::Struct(_) | DataType::Map(..)) => {
            quoted(&node.to_value().to_string())
        }
        _ => None,
    }
}

/// Applies the `x-runi-…` keywords of a property. Returns whether they say if the field is
/// required.
pub(super) fn apply_field_extensions(
    reader: &mut DocumentReader,
    schemas: &[SchemaRef<'_>],
    field: &mut Field,
    path: &str,
) -> bool {
    let mut own = own(schemas);
    own.shift_remove("type");
    if let Err(parts::InvalidPart { part, reason }) = parts::set_field(field, &own)
        && let Some(at) = schemas.first()
    {
        reader.invalid(&format!("{path}.{PREFIX}{part}"), at.node, &reason);
    }
    own.contains_key("required")
        || own
            .get(parts::WITHOUT)
            .and_then(Value::as_array)
            .is_some_and(|parts| parts.iter().any(|part| part == "required"))
}

/// Applies the `x-runi-…` keywords of the schema.
pub(super) fn apply_contract_extensions(
    reader: &mut DocumentReader,
    merged: &MergedSchema<'_>,
    contract: &mut Contract,
) {
    let mut own = own(&merged.layers);
    own.shift_remove("name");
    if let Err(parts::InvalidPart { part, reason }) = parts::set_contract(contract, &own)
        && let Some(at) = merged.layers.first()
    {
        reader.invalid(&format!("{PREFIX}{part}"), at.node, &reason);
    }
}

fn own(schemas: &[SchemaRef<'_>]) -> Map<String, Value> {
    let mut own = Map::new();
    for at in schemas {
        for (key, node) in at
            .node
            .entries()
            .into_iter()
            .flat_map(|entries| entries.iter())
        {
            if let Some(part) = key.strip_prefix(PREFIX) {
                own.entry(part.replace('-', "_"))
                    .or_insert_with(|| node.to_value());
            }
        }
    }
    own
}
