//! Reads types.

use super::args::arguments;
use super::context::{LowerContext, SeenNames, child, children, tokens, unquoted};
use crate::ast::{ArgValue, ParamType, Spanned, TagArgs};
use crate::syntax::{SyntaxKind, SyntaxNode};
use rowan::TextRange;
use runi_model::diagnostics::syntax as codes;
use runi_model::diagnostics::{nearest, nearest_word};
use runi_model::types::{DataType, NAMES, TimeUnit};

/// Types with parameters.
const NESTED: &[&str] = &["list", "struct", "map"];
const WITH_VALUES: &[&str] = &["decimal", "timestamp", "enum"];

/// Type names of other systems that have an equivalent here. Every value of such a type fits into
/// ours.
const SYNONYMS: &[(&str, &str)] = &[
    ("bool", "boolean"),
    ("short", "int16"),
    ("smallint", "int16"),
    ("int", "int64"),
    ("integer", "int64"),
    ("long", "int64"),
    ("bigint", "int64"),
    ("float", "float64"),
    ("double", "float64"),
    ("text", "string"),
    ("varchar", "string"),
    ("str", "string"),
    ("utf8", "string"),
    ("bytes", "binary"),
    ("blob", "binary"),
    ("bytea", "binary"),
    ("jsonb", "json"),
];

/// Type names that mean more in some systems: another sign or size, a time zone, or a format.
const SIMILAR: &[(&str, &str)] = &[
    ("byte", "int8"),
    ("tinyint", "int8"),
    ("real", "float32"),
    ("numeric", "decimal"),
    ("number", "decimal"),
    ("char", "string"),
    ("uuid", "string"),
    ("datetime", "timestamp"),
    ("timestamptz", "timestamp"),
    ("array", "list"),
    ("record", "struct"),
    ("object", "struct"),
    ("variant", "json"),
    ("any", "json"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TypePosition {
    /// In a contract, where `decimal` needs its parameters.
    Contract,
    /// In a signature, where a bare `decimal` is `decimal(38, 10)`.
    Signature,
}

impl LowerContext<'_> {
    /// `Unknown` when the type is missing, which the parser has reported.
    pub(super) fn type_below(
        &mut self,
        node: &SyntaxNode,
        position: TypePosition,
    ) -> Spanned<DataType> {
        match child(node, SyntaxKind::Type) {
            Some(ty) => Spanned::new(self.data_type(&ty, position), ty.text_range()),
            None => Spanned::new(DataType::Unknown, TextRange::empty(node.text_range().end())),
        }
    }

    pub(super) fn param_type(&mut self, node: &SyntaxNode) -> Spanned<ParamType> {
        let Some(ty) = child(node, SyntaxKind::Type) else {
            return Spanned::new(
                ParamType::Value(DataType::Unknown),
                TextRange::empty(node.text_range().end()),
            );
        };

        let range = ty.text_range();
        let inner = child(&ty, SyntaxKind::Type);
        let param = match (type_name(&ty).as_str(), inner) {
            ("column", Some(inner)) => {
                ParamType::Column(self.data_type(&inner, TypePosition::Signature))
            }
            ("column", None) => ParamType::Column(self.bad_type(
                range,
                "`column` needs a parameter",
                "write `column<type>`",
            )),
            ("table", Some(inner)) => ParamType::Table(type_name(&inner)),
            ("table", None) => ParamType::Value(self.bad_type(
                range,
                "`table` needs a parameter",
                "write `table<Contract>`",
            )),
            _ => ParamType::Value(self.data_type(&ty, TypePosition::Signature)),
        };

        Spanned::new(param, range)
    }

    /// Reports an invalid type, unless the parser did, and returns [`DataType::Unknown`].
    fn bad_type(&mut self, range: TextRange, message: impl Into<String>, help: &str) -> DataType {
        if !self.is_damaged(range) {
            self.report(codes::invalid_type(self.span(range), message, help));
        }
        DataType::Unknown
    }

    fn data_type(&mut self, node: &SyntaxNode, position: TypePosition) -> DataType {
        if child(node, SyntaxKind::Error).is_some() {
            return DataType::Unknown;
        }

        let name = type_name(node);
        let range = node.text_range();
        let args = child(node, SyntaxKind::ArgList).map(|list| arguments(&list));
        let inner: Vec<SyntaxNode> = children(node, SyntaxKind::Type).collect();

        let has_extra_types = !inner.is_empty() && !NESTED.contains(&name.as_str());
        let has_extra_values = args.is_some() && !WITH_VALUES.contains(&name.as_str());
        if NAMES.contains(&name.as_str()) && (has_extra_types || has_extra_values) {
            return self.bad_type(
                range,
                format!("invalid parameters for `{name}`"),
                "remove the text after the name of the type",
            );
        }

        match name.as_str() {
            "boolean" => DataType::Boolean,
            "int8" => DataType::Int8,
            "int16" => DataType::Int16,
            "int32" => DataType::Int32,
            "int64" => DataType::Int64,
            "uint8" => DataType::UInt8,
            "uint16" => DataType::UInt16,
            "uint32" => DataType::UInt32,
            "uint64" => DataType::UInt64,
            "float32" => DataType::Float32,
            "float64" => DataType::Float64,
            "string" => DataType::String,
            "binary" => DataType::Binary,
            "json" => DataType::Json,
            "date" => DataType::Date,
            "time" => DataType::Time,
            "decimal" => self.decimal(args, range, position),
            "timestamp" => self.timestamp(args.unwrap_or_default(), range),
            "enum" => self.enumeration(args.unwrap_or_default(), range),
            "list" => match inner.as_slice() {
                [item] => DataType::List(Box::new(self.data_type(item, position))),
                _ => self.bad_type(range, "a list needs one item type", "write `list<type>`"),
            },
            "map" => match inner.as_slice() {
                [key, value] => match self.data_type(key, position) {
                    key if key.has_json() => self.bad_type(
                        range,
                        "the keys of a map cannot be `json`",
                        "write `map<string, json>`",
                    ),
                    key => DataType::Map(Box::new(key), Box::new(self.data_type(value, position))),
                },
                _ => self.bad_type(
                    range,
                    "a map needs a key type and a value type",
                    "write `map<key type, value type>`",
                ),
            },
            "struct" => self.structure(node, range, position),
            _ => self.unknown_type(node, &name, args.as_ref()),
        }
    }

    fn unknown_type(&mut self, node: &SyntaxNode, name: &str, args: Option<&TagArgs>) -> DataType {
        let lower = name.to_lowercase();
        let find = |names: &[(&str, &'static str)]| {
            names
                .iter()
                .find(|(other, _)| *other == lower)
                .map(|(_, ours)| *ours)
        };
        let synonym = find(SYNONYMS);
        let near = synonym
            .or_else(|| find(SIMILAR))
            .or_else(|| nearest_word(name, NAMES.iter().copied()));

        let name_range = tokens(node)
            .next()
            .map_or(node.text_range(), |token| token.text_range());
        let fix = near.map(|near| match args {
            // `varchar(20)`: `string` takes no parameters, and the length of a field is a tag.
            Some(args) if !NESTED.contains(&near) && !WITH_VALUES.contains(&near) => (
                node.text_range(),
                near.to_owned() + &length_tag(node, near, args).unwrap_or_default(),
                synonym.is_some(),
            ),
            _ => (name_range, near.to_owned(), synonym.is_some()),
        });

        self.report(codes::unknown_type(self.span(name_range), name, fix));
        DataType::Unknown
    }

    fn decimal(
        &mut self,
        args: Option<TagArgs>,
        range: TextRange,
        position: TypePosition,
    ) -> DataType {
        const WANTED: &str = "write `decimal(precision, scale)`, such as `decimal(18, 2)`";
        let Some(args) = args else {
            return match position {
                TypePosition::Signature => DataType::Decimal {
                    precision: 38,
                    scale: 10,
                },
                TypePosition::Contract => {
                    self.bad_type(range, "`decimal` needs a precision and a scale", WANTED)
                }
            };
        };

        let numbers: Vec<Option<u8>> = args
            .items
            .iter()
            .map(|arg| arg.value.value.as_str().parse().ok())
            .collect();
        let named = args.items.iter().any(|arg| arg.name.is_some());

        match numbers.as_slice() {
            [Some(precision @ 1..=38), Some(scale)] if scale <= precision && !named => {
                DataType::Decimal {
                    precision: *precision,
                    scale: i8::try_from(*scale).unwrap_or(0),
                }
            }
            [Some(precision @ 1..=38)] if !named => DataType::Decimal {
                precision: *precision,
                scale: 0,
            },
            _ => self.bad_type(
                range,
                "the precision must be from 1 to 38, and the scale at most the precision",
                WANTED,
            ),
        }
    }

    fn timestamp(&mut self, args: TagArgs, range: TextRange) -> DataType {
        let mut unit = None;
        let mut zone = None;
        for arg in &args.items {
            let text = arg.value.value.as_str();
            let found = match text {
                "s" => Some(TimeUnit::Second),
                "ms" => Some(TimeUnit::Millisecond),
                "us" => Some(TimeUnit::Microsecond),
                "ns" => Some(TimeUnit::Nanosecond),
                _ => None,
            };

            // The zone comes before the unit.
            let is_misplaced = unit.is_some() || found.is_none() && zone.is_some();
            if arg.name.is_some() || is_misplaced {
                let wanted =
                    "write `timestamp`, `timestamp(UTC)`, `timestamp(ms)` or `timestamp(UTC, ns)`";
                return self.bad_type(
                    range,
                    "`timestamp` takes a time zone, then a unit: `s`, `ms`, `us` or `ns`",
                    wanted,
                );
            }
            match found {
                Some(found) => unit = Some(found),
                None => zone = Some(text.to_owned()),
            }
        }

        if let Some(zone) = zone.as_deref().filter(|zone| !is_zone(zone)) {
            let near = nearest(
                zone,
                chrono_tz::TZ_VARIANTS.iter().map(|known| known.name()),
            );
            let help = near.map_or_else(
                || {
                    "write a name such as `UTC` or `Europe/Paris`, or an offset such as `+02:00`"
                        .to_owned()
                },
                |near| format!("did you mean `{near}`?"),
            );
            return self.bad_type(range, format!("unknown time zone `{zone}`"), &help);
        }

        DataType::Timestamp {
            unit: unit.unwrap_or(TimeUnit::Microsecond),
            zone,
        }
    }

    fn enumeration(&mut self, args: TagArgs, range: TextRange) -> DataType {
        if self.is_damaged(range) {
            return DataType::Unknown;
        }
        if args.items.is_empty() {
            return self.bad_type(
                range,
                "an enum needs at least one value",
                "write `enum(a, b)`",
            );
        }

        let mut values = Vec::new();
        let mut seen = SeenNames::default();
        for arg in &args.items {
            let (text, range) = (arg.value.value.as_str(), arg.value.range);
            if !self.declare_in(&mut seen, text, range, "the value") {
                continue;
            }
            let has_spaces = matches!(&arg.value.value, ArgValue::Word(word) if word.contains(char::is_whitespace));
            if has_spaces || arg.name.is_some() {
                self.bad_type(
                    range,
                    format!("the enum value `{text}` is not one word"),
                    "put it in double quotes",
                );
            } else {
                values.push(text.to_owned());
            }
        }

        DataType::Enum(values)
    }

    fn structure(
        &mut self,
        node: &SyntaxNode,
        range: TextRange,
        position: TypePosition,
    ) -> DataType {
        const WANTED: &str = "write `struct<name: type, …>`";

        let mut parts: Vec<(String, DataType)> = Vec::new();
        let mut seen = SeenNames::default();
        let mut name = None;
        for part in node.children() {
            match part.kind() {
                SyntaxKind::Name => name = part.first_token().map(|token| unquoted(&token)),
                SyntaxKind::Type => {
                    let Some(name) = name.take() else {
                        return self.bad_type(
                            part.text_range(),
                            "a struct's field needs a name",
                            WANTED,
                        );
                    };
                    self.declare_in(&mut seen, &name.value, name.range, "the field");
                    let ty = self.data_type(&part, position);
                    parts.push((name.value, ty));
                }
                _ => {}
            }
        }

        if parts.is_empty() {
            return self.bad_type(range, "a struct needs at least one field", WANTED);
        }
        DataType::Struct(parts)
    }
}

/// The `@length` tag for the number in `varchar(20)`.
fn length_tag(node: &SyntaxNode, ty: &str, args: &TagArgs) -> Option<String> {
    let is_field = node
        .parent()
        .is_some_and(|parent| parent.kind() == SyntaxKind::Field);
    let [length] = args.items.as_slice() else {
        return None;
    };
    let length: u32 = length.value.value.as_str().parse().ok()?;
    (is_field && ty == "string").then(|| format!(" @length(max={length})"))
}

fn type_name(node: &SyntaxNode) -> String {
    tokens(node)
        .next()
        .map_or(String::new(), |token| token.text().to_owned())
}

/// `UTC`, a name of the time zone database, or an offset such as `+02:00`.
fn is_zone(text: &str) -> bool {
    let two = |part: &str, below: u8| {
        part.len() == 2 && part.parse::<u8>().is_ok_and(|n| n < below) && !part.starts_with('+')
    };
    let offset = text
        .strip_prefix(['+', '-'])
        .and_then(|rest| rest.split_once(':'));
    offset.is_some_and(|(hours, minutes)| two(hours, 24) && two(minutes, 60))
        || text.parse::<chrono_tz::Tz>().is_ok()
}
