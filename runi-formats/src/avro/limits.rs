//! Rejects schemas that would let a tiny file take unbounded time or memory.

use serde_json::Value;
use std::collections::HashMap;

/// A named type is copied to each place that refers to it, so a schema can grow exponentially.
const MAX_TYPES: u64 = 20_000;

#[derive(Clone, Copy)]
struct TypeSize {
    /// The number of types in it, after all references are expanded.
    types: u64,
    /// Whether its values take at least one byte, so that the size of a block limits their number.
    has_bytes: bool,
}

impl TypeSize {
    fn leaf(has_bytes: bool) -> Self {
        Self {
            types: 1,
            has_bytes,
        }
    }
}

/// # Errors
/// The reason, if the schema is not safe to decode.
pub(super) fn check_schema(schema: &Value) -> Result<(), &'static str> {
    match measure(schema, &mut HashMap::new())?.has_bytes {
        true => Ok(()),
        false => Err("its records cannot hold any data"),
    }
}

/// `named` ignores namespaces, and keeps the worst of the types that share a name.
fn measure<'s>(
    ty: &'s Value,
    named: &mut HashMap<&'s str, TypeSize>,
) -> Result<TypeSize, &'static str> {
    let short = |name: &'s str| name.rsplit('.').next().unwrap_or(name);
    let mut combine = |parts: Vec<&'s Value>, has_own_bytes: bool| {
        let mut size = TypeSize::leaf(has_own_bytes);
        for part in parts {
            let part = measure(part, named)?;
            size.types += part.types;
            size.has_bytes |= part.has_bytes;
        }
        Ok::<_, &'static str>(size)
    };

    let kind = ty.get("type");
    let size = match (ty, kind.and_then(Value::as_str)) {
        (Value::String(name), _) => {
            let known = named.get(short(name)).copied();
            return Ok(known.unwrap_or(TypeSize::leaf(name != "null")));
        }
        (Value::Array(branches), _) => combine(branches.iter().collect(), true)?,
        (_, Some("record" | "error")) => {
            let fields = ty
                .get("fields")
                .and_then(Value::as_array)
                .into_iter()
                .flatten();
            let types: Vec<&Value> = fields.filter_map(|field| field.get("type")).collect();
            if types.is_empty() {
                return Err("it has a record without fields");
            }
            combine(types, false)?
        }
        (_, Some("array")) => match combine(Vec::from_iter(ty.get("items")), false)? {
            items if items.has_bytes => items,
            _ => return Err("it has an array whose items cannot hold any data"),
        },
        (_, Some("map")) => combine(Vec::from_iter(ty.get("values")), true)?,
        (_, Some("fixed")) => TypeSize::leaf(ty.get("size").is_some_and(|size| *size != 0)),
        _ => combine(Vec::from_iter(kind), false)?,
    };

    if size.types > MAX_TYPES {
        return Err("its schema has more than 20,000 types");
    }
    if let Some(name) = ty.get("name").and_then(Value::as_str) {
        let known = named.entry(short(name)).or_insert(size);
        known.types = known.types.max(size.types);
        known.has_bytes &= size.has_bytes;
    }
    Ok(size)
}
