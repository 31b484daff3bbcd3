//! Values of templates: relations, lists and maps that can change, and conversions from and to
//! JSON.

use super::{RELATIONS, lock};
use minijinja::value::{Enumerator, Object, ObjectRepr, ValueKind};
use minijinja::{Error, ErrorKind, State, Value};
use serde_json::Value as Json;
use std::fmt;
use std::sync::{Arc, Mutex};

const MAX_DEPTH: usize = 32;

pub(super) fn error(reason: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason.into())
}

#[derive(Debug, Clone)]
pub(super) struct DbtRelation {
    pub(super) position: usize,
    pub(super) name: String,
    pub(super) id: String,
}

impl Object for DbtRelation {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        matches!(key.as_str()?, "name" | "identifier" | "table")
            .then(|| Value::from(self.name.rsplit('.').next()))
    }

    fn render(self: &Arc<Self>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{RELATIONS}.{}", self.id)
    }
}

#[derive(Debug)]
struct MutableList(Mutex<Vec<Value>>);

impl Object for MutableList {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        lock(&self.0).get(key.as_usize()?).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(lock(&self.0).len())
    }

    fn call_method(
        self: &Arc<Self>,
        state: &mut State<'_, '_>,
        method: &str,
        args: &[Value],
    ) -> Result<Value, Error> {
        let added = match (method, args) {
            ("append", [item]) => vec![copy(state, item, 0)?],
            ("extend", [items]) => copy(state, items, 0)?.try_iter()?.collect(),
            ("pop", []) => {
                return lock(&self.0)
                    .pop()
                    .ok_or_else(|| error("the list is empty"));
            }
            _ => return Err(ErrorKind::UnknownMethod.into()),
        };
        lock(&self.0).extend(added);
        Ok(Value::from(()))
    }
}

#[derive(Debug)]
struct MutableDict(Mutex<Value>);

impl Object for MutableDict {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let entries = lock(&self.0).clone();
        entries
            .get_item(key)
            .ok()
            .filter(|value| !value.is_undefined())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(lock(&self.0).try_iter().into_iter().flatten().collect())
    }

    fn call_method(
        self: &Arc<Self>,
        state: &mut State<'_, '_>,
        method: &str,
        args: &[Value],
    ) -> Result<Value, Error> {
        let ("update", [other]) = (method, args) else {
            return Err(ErrorKind::UnknownMethod.into());
        };
        let added = pairs(&copy(state, other, 0)?);
        let mut entries = lock(&self.0);
        state.consume_fuel(entries.len().unwrap_or(0) as u64 / 16)?;
        *entries = Value::from_pairs(pairs(&entries).into_iter().chain(added));
        Ok(Value::from(()))
    }
}

pub(super) fn mutable(state: &State<'_, '_>, value: &Value) -> Result<Value, Error> {
    let value = copy(state, value, 0)?;
    Ok(match value.kind() {
        ValueKind::Seq => Value::from_object(MutableList(Mutex::new(value.try_iter()?.collect()))),
        ValueKind::Map => Value::from_object(MutableDict(Mutex::new(value))),
        _ => value,
    })
}

/// A copy that cannot change, so that no list ever contains itself.
pub(super) fn copy(state: &State<'_, '_>, value: &Value, depth: usize) -> Result<Value, Error> {
    state.consume_fuel(1)?;
    if depth > MAX_DEPTH {
        return Err(error("a value is nested too deeply"));
    }
    match value.kind() {
        ValueKind::Seq | ValueKind::Iterable => value
            .try_iter()?
            .map(|item| copy(state, &item, depth + 1))
            .collect(),
        ValueKind::Map => {
            let copies = pairs(value).into_iter().map(|(key, item)| {
                Ok((
                    copy(state, &key, depth + 1)?,
                    copy(state, &item, depth + 1)?,
                ))
            });
            copies
                .collect::<Result<Vec<_>, Error>>()
                .map(Value::from_pairs)
        }
        _ => Ok(value.clone()),
    }
}

pub(super) fn pairs(map: &Value) -> Vec<(Value, Value)> {
    map.try_iter()
        .into_iter()
        .flatten()
        .map(|key| (key.clone(), map.get_item(&key).unwrap_or_default()))
        .collect()
}

pub(super) fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::from(()),
        Json::Bool(value) => Value::from(*value),
        Json::Number(number) => number
            .as_i64()
            .map_or_else(|| Value::from(number.as_f64()), Value::from),
        Json::String(text) => Value::from(text),
        Json::Array(items) => items.iter().map(from_json).collect(),
        Json::Object(entries) => {
            Value::from_pairs(entries.iter().map(|(key, value)| (key, from_json(value))))
        }
    }
}

/// `value` is the result of [`copy`].
pub(super) fn to_json(value: &Value) -> Json {
    match value.kind() {
        ValueKind::None | ValueKind::Undefined => Json::Null,
        ValueKind::Bool => Json::Bool(value.is_true()),
        ValueKind::Seq => value
            .try_iter()
            .into_iter()
            .flatten()
            .map(|item| to_json(&item))
            .collect(),
        ValueKind::Map => Json::Object(
            pairs(value)
                .iter()
                .map(|(key, item)| (key.to_string(), to_json(item)))
                .collect(),
        ),
        _ => Json::String(value.to_string()),
    }
}
