//! Converts Avro types: unions, named types and logical types.

use super::{AvroObject, AvroReader, FORMAT, NOTHING, full_name, text};
use crate::error::ImportError;
use crate::import::{FieldType, MAX_DEPTH, MAX_FIELDS};
use runi_model::contract::PathSegment;
use runi_model::types::{DataType, TimeUnit};
use serde_json::Value;

impl<'v> AvroReader<'v> {
    pub(super) fn field_type(
        &mut self,
        schema: &'v Value,
        space: &str,
        at: &str,
    ) -> Result<FieldType, ImportError> {
        self.parts += 1;
        if self.parts > MAX_FIELDS {
            return Err(ImportError::too_large(
                FORMAT,
                "the schema has more than 20,000 fields after named types are expanded",
            ));
        }
        if self.depth >= MAX_DEPTH {
            return Err(ImportError::too_large(
                FORMAT,
                "types are nested more than 100 levels deep",
            ));
        }

        self.depth += 1;
        let field_type = match schema {
            Value::String(name) => self.named_type(name, space, at),
            Value::Array(branches) => self.union(branches, space, at),
            Value::Object(object) => match object.get("type") {
                Some(Value::String(kind)) => self.complex_type(object, kind, space, at),
                Some(inner) => self.field_type(inner, space, at),
                None => Ok(FieldType::required(DataType::String)),
            },
            _ => Ok(FieldType::required(DataType::String)),
        };
        self.depth -= 1;
        field_type
    }

    fn named_type(&mut self, name: &str, space: &str, at: &str) -> Result<FieldType, ImportError> {
        if let Some(ty) = primitive(name) {
            return Ok(FieldType::required(ty));
        }
        if name == "null" {
            self.add_loss(at, "the type `null` is read as a nullable `string`");
            return Ok(FieldType::nullable(DataType::String));
        }

        let inside = format!("{space}.{name}");
        let full = if !name.contains('.') && self.named.contains_key(&inside) {
            inside
        } else {
            name.to_owned()
        };
        let Some((object, outer_namespace)) = self.named.get(&full).cloned() else {
            return Err(ImportError::unreadable(
                FORMAT,
                format!("`{at}`: unknown type `{name}`"),
                None,
            ));
        };

        self.complex_type(
            object,
            text(object, "type").unwrap_or_default(),
            &outer_namespace,
            at,
        )
    }

    fn union(
        &mut self,
        branches: &'v [Value],
        space: &str,
        at: &str,
    ) -> Result<FieldType, ImportError> {
        let null = |branch: &Value| {
            matches!(branch, Value::String(name) if name == "null")
                || branch.get("type") == Some(&Value::from("null"))
        };
        let nullable = branches.iter().any(null);
        let mut others = branches.iter().filter(|branch| !null(branch));

        match (others.next(), others.count()) {
            (Some(one), 0) => {
                let field_type = self.field_type(one, space, at)?;
                Ok(FieldType {
                    nullable: nullable || field_type.nullable,
                    ..field_type
                })
            }
            (None, _) => self.named_type("null", space, at),
            (Some(_), more) => {
                self.add_loss(
                    at,
                    format!(
                        "a union of {} types is read as `string`: contracts have no unions",
                        more + 1
                    ),
                );
                Ok(FieldType {
                    nullable,
                    ..FieldType::required(DataType::String)
                })
            }
        }
    }

    fn complex_type(
        &mut self,
        object: &'v AvroObject,
        kind: &str,
        space: &str,
        at: &str,
    ) -> Result<FieldType, ImportError> {
        if let Some(logical) = text(object, "logicalType") {
            if let Some(field_type) = self.logical(object, kind, logical, at) {
                return Ok(field_type);
            }
            self.add_loss(
                at,
                format!("the unknown logical type `{logical}` of `{kind}` is ignored"),
            );
        }

        let mut nested = Vec::new();
        let ty = match kind {
            "record" | "error" => return self.record(object, space, at),
            "enum" => {
                let symbols = object
                    .get("symbols")
                    .and_then(Value::as_array)
                    .into_iter()
                    .flatten()
                    .filter_map(Value::as_str);
                let symbols: Vec<String> = symbols.map(str::to_owned).collect();
                if let Some(default) = text(object, "default") {
                    self.add_loss(
                        at,
                        format!("the enum's default `{default}` for unknown symbols is dropped"),
                    );
                }
                self.report_unknown_attributes(object, &["symbols", "default"], at);
                if symbols.is_empty() {
                    self.add_loss(at, "an enum without symbols is read as `string`");
                    return Ok(FieldType::required(DataType::String));
                }
                DataType::Enum(symbols)
            }
            "fixed" => {
                let size = object.get("size").and_then(Value::as_u64).unwrap_or(0);
                self.add_loss(at, format!("the fixed size of {size} bytes is dropped"));
                self.report_unknown_attributes(object, &["size"], at);
                DataType::Binary
            }
            "array" => {
                let items = self.field_type(
                    object.get("items").unwrap_or(&NOTHING),
                    space,
                    &format!("{at}[]"),
                )?;
                self.report_unknown_attributes(object, &["items", "default"], at);
                DataType::List(Box::new(items.nest(&PathSegment::Elements, &mut nested)))
            }
            "map" => {
                let values = self.field_type(
                    object.get("values").unwrap_or(&NOTHING),
                    space,
                    &format!("{at}{{}}"),
                )?;
                self.report_unknown_attributes(object, &["values", "default"], at);
                let values = values.nest(&PathSegment::Elements, &mut nested);
                DataType::Map(Box::new(DataType::String), Box::new(values))
            }
            name => {
                let field_type = self.named_type(name, space, at)?;
                if primitive(name).is_some() {
                    self.report_unknown_attributes(
                        object,
                        &["logicalType", "precision", "scale"],
                        at,
                    );
                }
                return Ok(field_type);
            }
        };

        Ok(FieldType {
            nested,
            ..FieldType::required(ty)
        })
    }

    fn report_unknown_attributes(&mut self, object: &AvroObject, known: &[&str], at: &str) {
        const ALWAYS: &[&str] = &["type", "name", "namespace"];
        for key in object
            .keys()
            .filter(|key| !ALWAYS.contains(&key.as_str()) && !known.contains(&key.as_str()))
        {
            self.add_loss(at, format!("the attribute `{key}` of the type is dropped"));
        }
    }

    fn record(
        &mut self,
        object: &'v AvroObject,
        outer_namespace: &str,
        at: &str,
    ) -> Result<FieldType, ImportError> {
        let (full, space) = full_name(object, outer_namespace).unwrap_or_default();
        if self.open.contains(&full) {
            self.add_loss(
                at,
                format!("the recursive type `{full}` is read as `string`"),
            );
            return Ok(FieldType::required(DataType::String));
        }

        self.report_unknown_attributes(object, &["fields"], at);
        self.open.push(full);
        let (mut parts, mut nested) = (Vec::new(), Vec::new());
        for field in object
            .get("fields")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_object)
        {
            let name = text(field, "name").unwrap_or_default();
            let at = format!("{at}.{name}");
            let mut member = self.field_type(field.get("type").unwrap_or(&NOTHING), &space, &at)?;
            member.nullable |= field.contains_key("default");
            for key in field
                .keys()
                .filter(|key| !matches!(key.as_str(), "name" | "type"))
            {
                if !(key == "default" && field.get(key) == Some(&Value::Null)) {
                    self.add_loss(
                        &at,
                        format!("`{key}` is dropped: nested fields keep only their type and rules"),
                    );
                }
            }

            let segment = PathSegment::Member(name.to_owned());
            parts.push((name.to_owned(), member.nest(&segment, &mut nested)));
        }
        self.open.pop();

        if parts.is_empty() {
            self.add_loss(at, "a record without fields is read as `string`");
            return Ok(FieldType::required(DataType::String));
        }
        Ok(FieldType {
            nested,
            ..FieldType::required(DataType::Struct(parts))
        })
    }

    fn logical(
        &mut self,
        object: &AvroObject,
        kind: &str,
        logical: &str,
        at: &str,
    ) -> Option<FieldType> {
        let timestamp = |unit, zone: Option<&str>| DataType::Timestamp {
            unit,
            zone: zone.map(str::to_owned),
        };
        let utc = Some("UTC");

        let ty = match (kind, logical) {
            ("int", "date") => DataType::Date,
            ("int", "time-millis") => {
                self.add_loss(
                    at,
                    "the time is read in microseconds instead of milliseconds",
                );
                DataType::Time
            }
            ("long", "time-micros") => DataType::Time,
            ("long", "timestamp-millis") => timestamp(TimeUnit::Millisecond, utc),
            ("long", "timestamp-micros") => timestamp(TimeUnit::Microsecond, utc),
            ("long", "timestamp-nanos") => timestamp(TimeUnit::Nanosecond, utc),
            ("long", "local-timestamp-millis") => timestamp(TimeUnit::Millisecond, None),
            ("long", "local-timestamp-micros") => timestamp(TimeUnit::Microsecond, None),
            ("long", "local-timestamp-nanos") => timestamp(TimeUnit::Nanosecond, None),
            ("string", "uuid") => {
                return Some(FieldType {
                    format: Some("uuid"),
                    ..FieldType::required(DataType::String)
                });
            }
            ("bytes" | "fixed", "decimal") => {
                let number = |key| object.get(key).and_then(Value::as_u64);
                let precision = number("precision")
                    .and_then(|p| u8::try_from(p).ok())
                    .filter(|p| (1..=38).contains(p));
                let scale = i8::try_from(number("scale").unwrap_or(0)).ok();
                if kind == "fixed" {
                    self.add_loss(at, "the fixed size of the decimal is dropped");
                }
                match (precision, scale) {
                    (Some(precision), Some(scale))
                        if u64::try_from(scale)
                            .is_ok_and(|scale| scale <= u64::from(precision)) =>
                    {
                        DataType::Decimal { precision, scale }
                    }
                    _ => {
                        self.add_loss(
                            at,
                            "the decimal is read as `string`: contracts support at most 38 digits",
                        );
                        DataType::String
                    }
                }
            }
            _ => return None,
        };

        Some(FieldType::required(ty))
    }
}

fn primitive(name: &str) -> Option<DataType> {
    Some(match name {
        "boolean" => DataType::Boolean,
        "int" => DataType::Int32,
        "long" => DataType::Int64,
        "float" => DataType::Float32,
        "double" => DataType::Float64,
        "bytes" => DataType::Binary,
        "string" => DataType::String,
        _ => return None,
    })
}
