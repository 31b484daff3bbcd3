//! Maps Go's built-in types and the types of popular packages.

use super::GoReader;
use crate::import::MAX_DEPTH;
use crate::import::code::SourceType::{self, Known, WithFormat, WithUnit};
use runi_model::types::DataType;
use tree_sitter::Node;

fn builtin_type(name: &str) -> Option<SourceType> {
    Some(match name {
        "bool" => Known(DataType::Boolean),
        "string" => Known(DataType::String),
        "int8" => Known(DataType::Int8),
        "int16" => Known(DataType::Int16),
        "int32" | "rune" => Known(DataType::Int32),
        "int" | "int64" => Known(DataType::Int64),
        "uint8" | "byte" => Known(DataType::UInt8),
        "uint16" => Known(DataType::UInt16),
        "uint32" => Known(DataType::UInt32),
        "uint" | "uint64" => Known(DataType::UInt64),
        "float32" => Known(DataType::Float32),
        "float64" => Known(DataType::Float64),
        "any" => SourceType::lossy(
            DataType::String,
            "any value is allowed; it is read as `string`",
        ),
        "error" => SourceType::unsupported("it is an interface"),
        "uintptr" => SourceType::unsupported("it is a memory address"),
        "complex64" | "complex128" => SourceType::unsupported("it is a complex number"),
        _ => return None,
    })
}

fn library_type(package: &str, name: &str) -> Option<SourceType> {
    Some(match (package, name) {
        ("time", "Time") | ("timestamppb", "Timestamp") | ("strfmt", "DateTime") => {
            SourceType::instant()
        }
        ("time", "Duration") => WithUnit("ns"),
        ("time", "Month" | "Weekday") => Known(DataType::Int64),
        ("civil" | "date", "Date") | ("strfmt", "Date") => Known(DataType::Date),
        ("civil", "Time") => Known(DataType::Time),
        ("civil", "DateTime") => SourceType::local_timestamp(),
        ("sql", "NullString") | ("null" | "zero", "String") | ("pgtype", "Text") => {
            SourceType::optional(Known(DataType::String))
        }
        ("sql", "NullBool") | ("null" | "zero", "Bool") | ("pgtype", "Bool") => {
            SourceType::optional(Known(DataType::Boolean))
        }
        ("sql", "NullByte") => SourceType::optional(Known(DataType::UInt8)),
        ("sql", "NullInt16") | ("null", "Int16") | ("pgtype", "Int2") => {
            SourceType::optional(Known(DataType::Int16))
        }
        ("sql", "NullInt32") | ("null", "Int32") | ("pgtype", "Int4") => {
            SourceType::optional(Known(DataType::Int32))
        }
        ("sql", "NullInt64") | ("null" | "zero", "Int" | "Int64") | ("pgtype", "Int8") => {
            SourceType::optional(Known(DataType::Int64))
        }
        ("sql", "NullFloat64") | ("null" | "zero", "Float" | "Float64") | ("pgtype", "Float8") => {
            SourceType::optional(Known(DataType::Float64))
        }
        ("sql", "NullTime") | ("null" | "zero", "Time") | ("pgtype", "Timestamptz") => {
            SourceType::optional(SourceType::instant())
        }
        ("pgtype", "Date") => SourceType::optional(Known(DataType::Date)),
        ("sql", "RawBytes") => SourceType::optional(Known(DataType::Binary)),
        ("uuid", "UUID") => WithFormat("uuid"),
        ("uuid", "NullUUID") => SourceType::optional(WithFormat("uuid")),
        ("json", "RawMessage") => SourceType::optional(WithFormat("json")),
        ("json", "Number") => SourceType::lossy(
            DataType::String,
            "the number can have any size; it is read as `string`",
        ),
        ("netip" | "net", "Addr" | "IP") => SourceType::lossy(
            DataType::String,
            "the address can be IPv4 or IPv6; it is read as `string`",
        ),
        ("decimal", "Decimal") => SourceType::lossy(
            DataType::Decimal {
                precision: 38,
                scale: 10,
            },
            "the number of digits is unknown; set it with `runi:\"type=decimal(18, 2)\"`",
        ),
        ("decimal", "NullDecimal") => SourceType::optional(library_type("decimal", "Decimal")?),
        ("big", "Int") => SourceType::lossy(
            DataType::Decimal {
                precision: 38,
                scale: 0,
            },
            "contracts support at most 38 digits",
        ),
        _ => return None,
    })
}

impl GoReader<'_> {
    pub(super) fn source_type(&mut self, node: Node<'_>) -> SourceType {
        self.depth += 1;
        let source_type = if self.depth > MAX_DEPTH {
            SourceType::unsupported("its type is nested too deeply")
        } else {
            self.convert_type(node)
        };
        self.depth -= 1;
        source_type
    }

    fn convert_type(&mut self, node: Node<'_>) -> SourceType {
        let child = |name: &str| node.child_by_field_name(name);

        match node.kind() {
            "type_identifier" => {
                let name = self.text_of(node);
                // A file could shadow a built-in type, but this is too rare to handle.
                builtin_type(name).unwrap_or_else(|| SourceType::Named(name.to_owned()))
            }
            "pointer_type" | "parenthesized_type" => {
                let Some(inner) = node.named_child(0) else {
                    return unsupported();
                };
                let source_type = self.source_type(inner);
                if node.kind() == "pointer_type" {
                    SourceType::optional(source_type)
                } else {
                    source_type
                }
            }
            "slice_type" | "array_type" => {
                let Some(element) = child("element") else {
                    return unsupported();
                };
                if matches!(self.text_of(element), "byte" | "uint8") {
                    // A slice can be nil, an array cannot.
                    let bytes = Known(DataType::Binary);
                    return if node.kind() == "slice_type" {
                        SourceType::optional(bytes)
                    } else {
                        bytes
                    };
                }
                let list = SourceType::List(Box::new(self.source_type(element)));
                match child("length") {
                    None => SourceType::optional(list),
                    Some(length) => {
                        let why = format!(
                            "the fixed size of {} items is dropped",
                            self.text_of(length)
                        );
                        SourceType::Lossy(Box::new(list), why)
                    }
                }
            }
            "map_type" => {
                let (Some(key), Some(value)) = (child("key"), child("value")) else {
                    return unsupported();
                };
                SourceType::optional(SourceType::Map(
                    Box::new(self.source_type(key)),
                    Box::new(self.source_type(value)),
                ))
            }
            "qualified_type" => {
                let (Some(package), Some(name)) = (child("package"), child("name")) else {
                    return unsupported();
                };
                let (package, name) = (self.text_of(package), self.text_of(name));
                library_type(package, name).unwrap_or_else(|| {
                    let why = format!(
                        "`{package}.{name}` belongs to another package; it is read as `string`"
                    );
                    SourceType::lossy(DataType::String, why)
                })
            }
            "struct_type" => {
                let members = self.members(node);
                self.source.inline.push(members);
                SourceType::Anonymous(self.source.inline.len() - 1)
            }
            "generic_type" => {
                let name = child("type")
                    .map(|name| self.text_of(name))
                    .unwrap_or_default();
                let argument = child("type_arguments")
                    .and_then(|list| list.named_child(0))
                    .map(|item| item.named_child(0).unwrap_or(item));
                match (name, argument) {
                    ("sql.Null" | "null.Value", Some(inner)) => {
                        SourceType::optional(self.source_type(inner))
                    }
                    _ => SourceType::unsupported(format!("`{name}` is generic")),
                }
            }
            "interface_type" if node.named_child_count() == 0 => SourceType::lossy(
                DataType::String,
                "any value is allowed; it is read as `string`",
            ),
            "interface_type" => SourceType::unsupported("it is an interface"),
            "function_type" => SourceType::unsupported("it is a function"),
            "channel_type" => SourceType::unsupported("it is a channel"),
            _ => unsupported(),
        }
    }
}

fn unsupported() -> SourceType {
    SourceType::unsupported("its type is not supported")
}
