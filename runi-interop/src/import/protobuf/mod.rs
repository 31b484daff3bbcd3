//! Imports Protocol Buffers.
//!
//! `protox` compiles the text and the files that it imports, without `protoc`. Each message that no
//! other message uses becomes a contract. If a proto3 field without `optional` was not sent,
//! readers see zero, an empty string or the first value of the enum, so that is its default. It is not
//! required, because messages of earlier schemas lack it.
//!
//! See the [Protobuf language guide](https://protobuf.dev/programming-guides/proto3/).

mod files;

use crate::error::ImportError;
use crate::import::{
    FieldType, ImportInput, ImportOptions, MAX_DEPTH, MAX_FIELDS, check_schema_size,
    select_contracts,
};
use crate::loss::{ConversionLoss, ImportedContracts};
use crate::names::{self, UniqueNames};
use crate::text;
use files::{MAIN_FILE, ProtoFileResolver};
use prost_reflect::{
    Cardinality, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax,
    Value,
};
use protox::Compiler;
use runi_model::contract::{Contract, ContractRule, Field, NestedField, OnFail, PathSegment};
use runi_model::diagnostics::nearest;
use runi_model::sql::literal;
use runi_model::types::{DataType, TimeUnit};
use std::collections::{BTreeSet, HashMap};

const FORMAT: &str = "Protobuf";

/// Imports the messages of a file. `--type` selects messages by their short or full names.
pub(crate) fn import(input: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    let text = super::text(FORMAT, input.bytes)?;
    check_schema_size(FORMAT, text.len())?;
    files::check_nesting(&text)?;

    let mut compiler =
        Compiler::with_file_resolver(ProtoFileResolver::new(&text, input.path, input.name));
    compiler.include_source_info(true);
    if let Err(error) = compiler.open_file(MAIN_FILE) {
        let line = line(&error, &text);
        let message = format!("{error:?}")
            .lines()
            .next()
            .unwrap_or_default()
            .replace(MAIN_FILE, input.name);
        return Err(ImportError::unreadable(
            FORMAT,
            if message.is_empty() {
                error.to_string()
            } else {
                message
            },
            line,
        ));
    }

    let pool = compiler.descriptor_pool();
    let Some(file) = pool.get_file_by_name(MAIN_FILE) else {
        return Err(ImportError::unreadable(
            FORMAT,
            "the compiler returned no file",
            None,
        ));
    };

    let mut reader = ProtobufReader {
        comments: comments(&file),
        ..ProtobufReader::default()
    };
    let messages = select_messages(&file, input.options)?;
    let mut contracts = Vec::new();
    let mut names = UniqueNames::default();
    for message in messages {
        let mut contract = reader.contract(&message)?;
        contract.name = names.unique(contract.name);
        contracts.push(contract);
    }

    if contracts.is_empty() {
        return Err(ImportError::nothing(
            FORMAT,
            "the source has no message with fields, and only those can become contracts",
        ));
    }

    if !file.package_name().is_empty() {
        reader.add_loss(file.package_name(), "the package is dropped");
    }
    for service in file.services() {
        reader.add_loss(
            service.full_name(),
            "the service is left out: contracts describe only data",
        );
    }

    let imported = ImportedContracts {
        contracts,
        losses: reader.losses,
        ..ImportedContracts::default()
    };
    // `select_messages` has already selected the types, including nested ones.
    select_contracts(
        FORMAT,
        imported,
        &ImportOptions {
            types: Vec::new(),
            ..input.options.clone()
        },
    )
}

/// The line of a compiler error, if it is in the imported text.
fn line(error: &protox::Error, text: &str) -> Option<u32> {
    let shown = format!("{error:?}");
    // The long form begins with `file:line:column: message`.
    let rest = shown.strip_prefix(MAIN_FILE)?.strip_prefix(':')?;
    let line: u32 = rest.split(':').next()?.parse().ok()?;
    (line as usize <= text.lines().count().max(1)).then_some(line)
}

/// Chooses the messages that become contracts.
fn select_messages(
    file: &FileDescriptor,
    ImportOptions {
        types,
        existing_contracts,
        ..
    }: &ImportOptions,
) -> Result<Vec<MessageDescriptor>, ImportError> {
    let mut all = Vec::new();
    file.messages()
        .for_each(|message| collect_nested(message, &mut all));

    if !types.is_empty() {
        let find = |name: &String| {
            let found = all
                .iter()
                .find(|message| message.full_name() == name || message.name() == name);
            found.cloned().ok_or_else(|| {
                let near = nearest(name, all.iter().map(MessageDescriptor::name));
                let near = near
                    .map(|near| format!("; did you mean `{near}`?"))
                    .unwrap_or_default();
                ImportError::unreadable(
                    FORMAT,
                    format!("the source has no message `{name}`{near}"),
                    None,
                )
            })
        };
        return types.iter().map(find).collect();
    }

    let mut used: BTreeSet<String> = BTreeSet::new();
    for message in &all {
        for field in message.fields() {
            if let Kind::Message(part) = field.kind()
                && part != *message
            {
                used.insert(part.full_name().to_owned());
            }
        }
    }

    let top: Vec<MessageDescriptor> = file
        .messages()
        .filter(|message| !is_empty(message, &mut Vec::new()))
        .collect();
    let has_contract = |message: &MessageDescriptor| {
        existing_contracts.contains(&names::contract_name(message.name()))
    };
    let selected: Vec<MessageDescriptor> = top
        .iter()
        .filter(|message| has_contract(message) || !used.contains(message.full_name()))
        .cloned()
        .collect();
    // All messages use each other: import all of them.
    Ok(if selected.is_empty() { top } else { selected })
}

fn collect_nested(message: MessageDescriptor, all: &mut Vec<MessageDescriptor>) {
    if message.is_map_entry() {
        return;
    }
    message
        .child_messages()
        .for_each(|child| collect_nested(child, all));
    all.push(message);
}

/// Comments, by the path of the element that they belong to.
fn comments(file: &FileDescriptor) -> HashMap<Vec<i32>, String> {
    let info = file.file_descriptor_proto().source_code_info.as_ref();
    let mut comments = HashMap::new();
    for location in info.into_iter().flat_map(|info| &info.location) {
        let text = location
            .leading_comments
            .as_deref()
            .or(location.trailing_comments.as_deref())
            .unwrap_or_default();
        if !text.trim().is_empty() {
            comments
                .entry(location.path.clone())
                .or_insert_with(|| text.to_owned());
        }
    }
    comments
}

#[derive(Default)]
struct ProtobufReader {
    comments: HashMap<Vec<i32>, String>,
    losses: Vec<ConversionLoss>,
    /// The full names of the enclosing messages, to detect recursion.
    open: Vec<String>,
    parts: usize,
}

impl ProtobufReader {
    fn add_loss(&mut self, at: &str, message: impl Into<String>) {
        self.losses.push(ConversionLoss::new(at, message));
    }

    fn comment(&self, path: &[i32]) -> &str {
        self.comments.get(path).map_or("", String::as_str)
    }

    fn contract(&mut self, message: &MessageDescriptor) -> Result<Contract, ImportError> {
        let full = message.full_name().to_owned();
        let mut contract = Contract::new(names::contract_name(message.name()));
        contract.doc = text::comment(self.comment(message.path()));
        contract.reserved = message.reserved_names().map(str::to_owned).collect();
        contract.reserved.dedup();

        if message.reserved_ranges().len() > 0 {
            self.add_loss(
                &full,
                "reserved numbers are dropped: contracts reserve only names",
            );
        }
        let descriptor = message.descriptor_proto();
        if !descriptor.extension_range.is_empty() || message.extensions().len() > 0 {
            self.add_loss(&full, "extensions are dropped");
        }

        self.open.push(full.clone());
        let fields = fields_in_order(message);
        for field in &fields {
            if !self.leaves_out(field, field.full_name()) {
                contract.fields.push(self.field(field)?);
            }
        }
        self.open.pop();

        if fields
            .iter()
            .zip(1_u32..)
            .any(|(field, n)| field.number() != n)
        {
            self.add_loss(
                &full,
                "the field numbers are dropped: an export numbers the fields \
                 from 1, in their order",
            );
        }

        for choice in message.oneofs().filter(|choice| !choice.is_synthetic()) {
            let mut names: Vec<String> = choice
                .fields()
                .map(|field| field.name().to_owned())
                .collect();
            // If a message is still empty, the rule is added up front, so that giving it a field
            // later adds no new rule.
            let is_choice = names.len() > 1;
            names.retain(|name| contract.field(name).is_some());
            names.sort_by_key(|name| contract.fields.iter().position(|field| field.name == *name));
            if is_choice && !names.is_empty() {
                let sum: Vec<String> = names
                    .iter()
                    .map(|name| format!("cast(\"{name}\" is not null as int)"))
                    .collect();
                // The title omits the field names, so that it stays stable when a field is added.
                let title = format!("at most one `{}`", choice.name());
                contract.rules.push(ContractRule {
                    title,
                    sql: format!("{} <= 1", sum.join(" + ")),
                    on_fail: None,
                });
            }
        }

        Ok(contract)
    }

    /// Whether a field holds an empty message, which has no columns yet. With its first field, it
    /// becomes a new column, as it is in Protobuf.
    fn leaves_out(&mut self, field: &FieldDescriptor, at: &str) -> bool {
        let is_left_out = !field.is_map()
            && matches!(field.kind(), Kind::Message(message) if is_empty(&message, &mut Vec::new()));
        if is_left_out {
            self.add_loss(at, "the field is left out, because its message is empty");
        }
        is_left_out
    }

    fn field(&mut self, descriptor: &FieldDescriptor) -> Result<Field, ImportError> {
        let at = descriptor.full_name().to_owned();
        let field_type = self.field_type(descriptor, &at)?;
        let many = descriptor.is_list() || descriptor.is_map();
        let implied = !descriptor.supports_presence() && !many && !field_type.nullable;

        let mut field = with_presence(field_type, descriptor).into_field(descriptor.name());
        field.description = text::one_line(self.comment(descriptor.path()));
        // The enums of proto3 are open: readers must expect values that the schema does not list
        // yet.
        if field.ty.has_enum() && descriptor.parent_file().syntax() == Syntax::Proto3 {
            field.rules.enumeration = Some(OnFail::Warn);
        }

        let proto = descriptor.field_descriptor_proto();
        if let Some(options) = &proto.options {
            if options.deprecated() {
                field.deprecated = Some(None);
            }
            if !options.uninterpreted_option.is_empty() {
                self.add_loss(&at, "an option of the field is dropped");
            }
        }
        let extras = descriptor.options().extensions().count();
        if extras > 0 {
            self.add_loss(&at, format!("{extras} options of the field are dropped"));
        }

        if proto.default_value.is_some() || implied {
            field.default = default_sql(descriptor, &field.ty);
            if field.default.is_none() {
                self.add_loss(
                    &at,
                    format!("the default `{}` is dropped", proto.default_value()),
                );
            }
        }

        if descriptor.json_name() != camel_case(descriptor.name()) {
            self.add_loss(
                &at,
                format!("the JSON name `{}` is dropped", descriptor.json_name()),
            );
        }
        Ok(field)
    }

    fn field_type(&mut self, field: &FieldDescriptor, at: &str) -> Result<FieldType, ImportError> {
        self.parts += 1;
        if self.parts > MAX_FIELDS {
            return Err(ImportError::too_large(
                FORMAT,
                "the messages have more than 20,000 fields after nested messages are expanded",
            ));
        }
        if self.open.len() > MAX_DEPTH {
            return Err(ImportError::too_large(
                FORMAT,
                "messages are nested more than 100 levels deep",
            ));
        }

        if field.is_map()
            && let Kind::Message(entry) = field.kind()
        {
            let key = self.value_type(&entry.map_entry_key_field(), at)?;
            let value = self.value_type(&entry.map_entry_value_field(), at)?;
            let mut nested = Vec::new();
            let value = element(value, &mut nested);
            return Ok(FieldType {
                nested,
                ..FieldType::required(DataType::Map(Box::new(key.ty), Box::new(value)))
            });
        }

        let field_type = self.value_type(field, at)?;
        if field.is_list() {
            let mut nested = Vec::new();
            let item = element(field_type, &mut nested);
            return Ok(FieldType {
                nested,
                ..FieldType::required(DataType::List(Box::new(item)))
            });
        }
        Ok(field_type)
    }

    fn value_type(&mut self, field: &FieldDescriptor, at: &str) -> Result<FieldType, ImportError> {
        Ok(FieldType::required(match field.kind() {
            Kind::Double => DataType::Float64,
            Kind::Float => DataType::Float32,
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => DataType::Int32,
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => DataType::Int64,
            Kind::Uint32 | Kind::Fixed32 => DataType::UInt32,
            Kind::Uint64 | Kind::Fixed64 => DataType::UInt64,
            Kind::Bool => DataType::Boolean,
            Kind::String => DataType::String,
            Kind::Bytes => DataType::Binary,
            Kind::Enum(kind) => return Ok(self.enum_type(&kind, at)),
            Kind::Message(message) => return self.message_type(&message, at),
        }))
    }

    fn enum_type(&mut self, kind: &EnumDescriptor, at: &str) -> FieldType {
        let mut values: Vec<(i32, String)> = kind
            .values()
            .map(|value| (value.number(), value.name().to_owned()))
            .collect();
        values.sort_by_key(|(number, _)| *number);

        let unspecified = values
            .iter()
            .position(|(number, name)| *number == 0 && name.ends_with("_UNSPECIFIED"));
        let unspecified = unspecified.filter(|_| values.len() > 1);
        if let Some(index) = unspecified {
            let (_, name) = values.remove(index);
            self.add_loss(
                at,
                format!("`{name}` means that the value is missing; the field can be null instead"),
            );
        }

        let ty = DataType::Enum(values.into_iter().map(|(_, name)| name).collect());
        // `…_UNSPECIFIED` means that the value is missing.
        if unspecified.is_some() {
            FieldType::nullable(ty)
        } else {
            FieldType::required(ty)
        }
    }

    fn message_type(
        &mut self,
        message: &MessageDescriptor,
        at: &str,
    ) -> Result<FieldType, ImportError> {
        let instant = DataType::Timestamp {
            unit: TimeUnit::Nanosecond,
            zone: Some("UTC".to_owned()),
        };
        let json = |reader: &mut Self, what: &str| {
            reader.add_loss(
                at,
                format!("{what} is read as a `string` that contains JSON"),
            );
            FieldType {
                format: Some("json"),
                ..FieldType::nullable(DataType::String)
            }
        };

        let full = message.full_name();
        Ok(match full {
            "google.protobuf.Timestamp" => FieldType::nullable(instant),
            "google.protobuf.DoubleValue" => FieldType::nullable(DataType::Float64),
            "google.protobuf.FloatValue" => FieldType::nullable(DataType::Float32),
            "google.protobuf.Int64Value" => FieldType::nullable(DataType::Int64),
            "google.protobuf.UInt64Value" => FieldType::nullable(DataType::UInt64),
            "google.protobuf.Int32Value" => FieldType::nullable(DataType::Int32),
            "google.protobuf.UInt32Value" => FieldType::nullable(DataType::UInt32),
            "google.protobuf.BoolValue" => FieldType::nullable(DataType::Boolean),
            "google.protobuf.StringValue" => FieldType::nullable(DataType::String),
            "google.protobuf.BytesValue" => FieldType::nullable(DataType::Binary),
            "google.protobuf.Duration" => {
                self.add_loss(at, "the duration is read as text, such as `3.5s`");
                FieldType::nullable(DataType::String)
            }
            "google.protobuf.FieldMask" => {
                self.add_loss(at, "the field mask is read as text");
                FieldType::nullable(DataType::String)
            }
            "google.protobuf.Any"
            | "google.protobuf.Struct"
            | "google.protobuf.Value"
            | "google.protobuf.ListValue" => json(self, &format!("`{full}`")),
            "confluent.type.Decimal" => {
                self.add_loss(
                    at,
                    "each value has its own scale, so the number is read as text; \
                     change the type to `decimal(…)`",
                );
                FieldType::nullable(DataType::String)
            }
            "google.type.Date" => FieldType::nullable(DataType::Date),
            "google.type.TimeOfDay" => FieldType::nullable(DataType::Time),
            _ if self.open.iter().any(|open| open == full) => FieldType {
                format: None,
                ..json(self, &format!("the recursive message `{full}`"))
            },
            _ if message.fields().len() == 0 => json(self, &format!("the empty message `{full}`")),
            _ => self.struct_type(message, at)?,
        })
    }

    fn struct_type(
        &mut self,
        message: &MessageDescriptor,
        at: &str,
    ) -> Result<FieldType, ImportError> {
        self.open.push(message.full_name().to_owned());
        let (mut parts, mut nested) = (Vec::new(), Vec::new());
        let mut has_defaults = false;
        for field in fields_in_order(message) {
            let at = format!("{at}.{}", field.name());
            if self.leaves_out(&field, &at) {
                continue;
            }

            let member = with_presence(self.field_type(&field, &at)?, &field);
            has_defaults |= !field.supports_presence() && !field.is_list() && !field.is_map();
            let segment = PathSegment::Member(field.name().to_owned());
            parts.push((field.name().to_owned(), member.nest(&segment, &mut nested)));
        }
        self.open.pop();

        if has_defaults {
            self.add_loss(at, "the defaults of nested fields are dropped");
        }
        if message.oneofs().any(|choice| !choice.is_synthetic()) {
            self.add_loss(
                at,
                "`oneof` is dropped: contracts cannot express it for nested fields",
            );
        }
        Ok(FieldType {
            nested,
            ..FieldType::nullable(DataType::Struct(parts))
        })
    }
}

/// Makes a type nullable unless its field is `required`, as in proto2.
fn with_presence(mut field_type: FieldType, field: &FieldDescriptor) -> FieldType {
    field_type.nullable |= field.cardinality() != Cardinality::Required;
    field_type
}

/// The type of the items of a list, or of the values of a map. Adds their rules to `outer`.
fn element(mut item: FieldType, outer: &mut Vec<NestedField>) -> DataType {
    // No schema can allow null here, so a rule against it would only add noise.
    item.nullable = true;
    item.nest(&PathSegment::Elements, outer)
}

/// Whether a message has no fields, or only empty messages. `google.protobuf.Empty` does not count,
/// because it never gets a field. `open` has the names of the enclosing messages, because messages
/// can contain themselves.
fn is_empty(message: &MessageDescriptor, open: &mut Vec<String>) -> bool {
    let name = message.full_name();
    if name == "google.protobuf.Empty" || open.iter().any(|open| open == name) {
        return false;
    }
    open.push(name.to_owned());
    let is_empty_part = |field: FieldDescriptor, open: &mut Vec<String>| match field.kind() {
        Kind::Message(part) => !field.is_map() && is_empty(&part, open),
        _ => false,
    };
    let is_empty = message.fields().all(|field| is_empty_part(field, open));
    open.pop();
    is_empty
}

/// The fields of a message in the order of the text. Descriptors are sorted by number.
fn fields_in_order(message: &MessageDescriptor) -> Vec<FieldDescriptor> {
    let mut fields: Vec<FieldDescriptor> = message.fields().collect();
    fields.sort_by_key(|field| field.path().last().copied());
    fields
}

/// The default of a field as SQL; `None` if a contract cannot express it.
fn default_sql(descriptor: &FieldDescriptor, ty: &DataType) -> Option<String> {
    Some(match (descriptor.default_value(), ty) {
        (Value::String(text), DataType::String) if !text.contains(['\n', '\r', '\0']) => {
            literal(&text)
        }
        (Value::Bytes(bytes), DataType::Binary) => literal(&hex::encode(bytes)),
        (Value::EnumNumber(number), DataType::Enum(_)) => {
            let Kind::Enum(kind) = descriptor.kind() else {
                return None;
            };
            literal(kind.get_value(number)?.name())
        }
        (Value::Bool(value), _) => value.to_string(),
        (Value::I32(value), _) => value.to_string(),
        (Value::I64(value), _) => value.to_string(),
        (Value::U32(value), _) => value.to_string(),
        (Value::U64(value), _) => value.to_string(),
        (Value::F32(value), _) if value.is_finite() => value.to_string(),
        (Value::F64(value), _) if value.is_finite() => value.to_string(),
        _ => return None,
    })
}

/// The default name of a field in JSON.
fn camel_case(name: &str) -> String {
    let (first, rest) = name.split_once('_').unwrap_or((name, ""));
    rest.split('_').fold(first.to_owned(), |joined, word| {
        joined + &names::capitalized(word)
    })
}
