//! The routes as an [OpenAPI](https://spec.openapis.org/oas/v3.1.0) document, from the same
//! descriptors as the routes themselves.

use super::RestRoute;
use crate::store::idempotency::IDEMPOTENCY_KEY;
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, HashMap};

/// The RPCs that accept an idempotency key.
const IDEMPOTENT_RPCS: [&str; 8] = [
    "Apply",
    "RemoveSecret",
    "RestoreSecret",
    "RotateKeys",
    "RotateSecret",
    "SetSecret",
    "StartJob",
    "StartRuns",
];

pub(super) fn document(routes: &[RestRoute]) -> Value {
    let mut schemas = BTreeMap::new();
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();

    for route in routes {
        let comments = comments(&route.call.parent_file());
        let fields: Vec<FieldDescriptor> = route.call.input().fields().collect();
        let (in_path, others): (Vec<_>, Vec<_>) = fields
            .into_iter()
            .partition(|field| route.path.contains(&format!("{{{}}}", field.name())));
        let parameter = |field: &FieldDescriptor, param_location: &str, schemas: &mut _| {
            let schema = field_schema(field, schemas);
            let description = description(field.path(), &comments);
            json!({
                "name": field.name(),
                "in": param_location,
                "required": param_location == "path",
                "schema": schema,
                "description": description,
            })
        };
        let mut parameters: Vec<Value> = in_path
            .iter()
            .map(|field| parameter(field, "path", &mut schemas))
            .collect();

        let mut operation = json!({
            "operationId": route.call.name(),
            "description": description(route.call.path(), &comments),
            "responses": {
                "200": {
                    "description": "The call succeeded.",
                    "content": content(&route.call.output(), route.call.is_server_streaming(), &mut schemas),
                },
                "default": {
                    "description": "The call failed.",
                    "content": {
                        "application/json": { "schema": { "$ref": "#/components/schemas/Error" } },
                    },
                },
            },
        });

        if route.has_body {
            let properties: Map<String, Value> = others
                .iter()
                .map(|field| {
                    (
                        field.json_name().to_owned(),
                        field_schema(field, &mut schemas),
                    )
                })
                .collect();
            operation["requestBody"] = json!({
                "content": {
                    "application/json": {
                        "schema": { "type": "object", "properties": properties },
                    },
                },
            });
        } else {
            parameters.extend(
                others
                    .iter()
                    .map(|field| parameter(field, "query", &mut schemas)),
            );
        }

        if IDEMPOTENT_RPCS.contains(&route.call.name()) {
            parameters.push(json!({
                "name": IDEMPOTENCY_KEY, "in": "header", "schema": { "type": "string" },
                "description": "Any string. A retry of the same request with the same key within a day \
                     changes nothing, and returns the same response.",
            }));
        }

        operation["parameters"] = parameters.into();
        if route.call.parent_service().name() == "Logins" {
            operation["security"] = json!([]);
        }
        paths
            .entry(&route.path)
            .or_default()
            .insert(route.method.as_str().to_lowercase(), operation);
    }

    let text = json!({ "type": "string" });
    schemas.insert(
        "Error".to_owned(),
        json!({ "type": "object", "properties": { "code": text, "message": text } }),
    );
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Runi", "version": env!("CARGO_PKG_VERSION"), "description": "The Runi cluster API." },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": { "schemas": schemas, "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } } },
    })
}

fn content(
    message: &MessageDescriptor,
    is_stream: bool,
    schemas: &mut BTreeMap<String, Value>,
) -> Value {
    let schema = message_schema(message, schemas);
    match is_stream {
        // Describes the server-sent events as a client parses them.
        true => json!({
            "text/event-stream": {
                "schema": {
                    "type": "object",
                    "required": ["data"],
                    "properties": {
                        "data": {
                            "type": "string",
                            "contentMediaType": "application/json",
                            "contentSchema": schema,
                        },
                    },
                },
            },
        }),
        false => json!({ "application/json": { "schema": schema } }),
    }
}

/// The comment at a descriptor path, or an empty string.
fn description<'c>(path: &[i32], comments: &'c HashMap<Vec<i32>, String>) -> &'c str {
    comments.get(path).map_or("", String::as_str)
}

/// The comments of a file, by descriptor path.
fn comments(file: &FileDescriptor) -> HashMap<Vec<i32>, String> {
    let source = file
        .file_descriptor_proto()
        .source_code_info
        .clone()
        .unwrap_or_default();
    let comment = |location: prost_types::source_code_info::Location| {
        let text = location.leading_comments?;
        Some((
            location.path,
            text.lines()
                .map(str::trim)
                .collect::<Vec<_>>()
                .join(" ")
                .trim()
                .to_owned(),
        ))
    };
    source.location.into_iter().filter_map(comment).collect()
}

/// Adds the schema of a message, and returns a reference to it.
fn message_schema(message: &MessageDescriptor, schemas: &mut BTreeMap<String, Value>) -> Value {
    if message.full_name() == "google.protobuf.Timestamp" {
        return json!({ "type": "string", "format": "date-time" });
    }

    let name = message.name().to_owned();
    if !schemas.contains_key(&name) {
        // A message may contain itself.
        schemas.insert(name.clone(), Value::Null);
        let comments = comments(&message.parent_file());
        let property = |field: FieldDescriptor| {
            let mut schema = field_schema(&field, schemas);
            if let (Some(comment), Value::Object(schema)) =
                (comments.get(field.path()), &mut schema)
            {
                schema.insert("description".to_owned(), comment.as_str().into());
            }
            (field.json_name().to_owned(), schema)
        };

        let properties: Map<String, Value> = message.fields().map(property).collect();
        schemas.insert(
            name.clone(),
            json!({
                "type": "object",
                "description": description(message.path(), &comments),
                "properties": properties,
            }),
        );
    }

    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn field_schema(field: &FieldDescriptor, schemas: &mut BTreeMap<String, Value>) -> Value {
    if field.is_map() {
        let value = match field.kind() {
            Kind::Message(entry) => value_schema(&entry.map_entry_value_field().kind(), schemas),
            _ => json!({}),
        };
        return json!({ "type": "object", "additionalProperties": value });
    }
    let value = value_schema(&field.kind(), schemas);
    if field.is_list() {
        json!({ "type": "array", "items": value })
    } else {
        value
    }
}

fn value_schema(kind: &Kind, schemas: &mut BTreeMap<String, Value>) -> Value {
    match kind {
        Kind::Double | Kind::Float => json!({ "type": "number" }),
        Kind::Int32
        | Kind::Sint32
        | Kind::Sfixed32
        | Kind::Int64
        | Kind::Sint64
        | Kind::Sfixed64 => json!({ "type": "integer" }),
        Kind::Uint32 | Kind::Fixed32 => {
            json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX })
        }
        Kind::Uint64 | Kind::Fixed64 => json!({ "type": "integer", "minimum": 0 }),
        Kind::Bool => json!({ "type": "boolean" }),
        Kind::String => json!({ "type": "string" }),
        Kind::Bytes => json!({ "type": "string", "contentEncoding": "base64" }),
        Kind::Enum(names) => {
            json!({ "type": "string", "enum": names.values().map(|value| value.name().to_owned()).collect::<Vec<_>>() })
        }
        Kind::Message(message) => message_schema(message, schemas),
    }
}
