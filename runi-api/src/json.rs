//! The [ProtoJSON](https://protobuf.dev/programming-guides/json/) form of API messages.

use crate::DESCRIPTORS;
use prost::{Message, Name};
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use serde_json::Value;
use std::sync::LazyLock;

/// The descriptors of all messages and services.
pub static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).unwrap_or_default());

/// Converts a message to JSON. Fields with default values are omitted.
pub fn value<M: Message + Name>(message: &M) -> Value {
    let dynamic = POOL
        .get_message_by_name(&M::full_name())
        .map(|descriptor| DynamicMessage::decode(descriptor, message.encode_to_vec().as_slice()));
    // A message always fits its own descriptor.
    dynamic
        .and_then(|message| from_dynamic(&message.ok()?))
        .unwrap_or_default()
}

pub fn list<M: Message + Name>(messages: &[M]) -> Value {
    messages.iter().map(value).collect()
}

/// Converts a dynamic message to JSON. Returns `None` if a value has no JSON representation.
#[must_use]
pub fn from_dynamic(message: &DynamicMessage) -> Option<Value> {
    let options = SerializeOptions::new().stringify_64_bit_integers(false);
    message
        .serialize_with_options(serde_json::value::Serializer, &options)
        .ok()
}
