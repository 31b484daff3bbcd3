//! Rejects schemas and blocks that would let a tiny file take unbounded time or memory.

use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use serde_json::Value;
use std::collections::HashMap;

/// A named type is copied to each place that refers to it, so a schema can grow exponentially.
const MAX_TYPES: u64 = 20_000;
/// A null takes one byte in a file, but in memory it is as wide as a value of its type.
const MAX_FIXED_BYTES: u64 = 1 << 20;
const MAX_NULL_BYTES: usize = 256 << 20;
/// Snappy's densest element copies 64 bytes and takes 3.
const MAX_SNAPPY_RATIO: u64 = 22;

#[derive(Clone, Copy)]
struct TypeSize {
    /// The number of types in it, after all references are expanded.
    types: u64,
    /// Whether its values take at least one byte, so that the size of a block limits their number.
    has_bytes: bool,
    /// The sum of the sizes of the `fixed` types in it.
    fixed_bytes: u64,
}

impl TypeSize {
    fn leaf(has_bytes: bool) -> Self {
        Self {
            types: 1,
            has_bytes,
            fixed_bytes: 0,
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

/// Whether Snappy `data` can expand to the length that it starts with, which the decoder allocates.
pub(super) fn has_possible_snappy_length(data: &[u8]) -> bool {
    let mut length = 0_u64;
    for (byte, shift) in data.iter().zip([0_u32, 7, 14, 21, 28]) {
        length |= u64::from(*byte & 0x7f) << shift;
        if *byte < 0x80 {
            return length <= data.len() as u64 * MAX_SNAPPY_RATIO;
        }
    }
    false
}

/// # Errors
/// [`ArrowError::MemoryError`], if `count` nulls of the type `ty` take too much memory.
pub(super) fn check_nulls(ty: &DataType, count: usize) -> Result<(), ArrowError> {
    if fixed_width(ty).saturating_mul(count) > MAX_NULL_BYTES {
        return Err(ArrowError::MemoryError("too many wide nulls".to_owned()));
    }
    Ok(())
}

fn fixed_width(ty: &DataType) -> usize {
    match ty {
        DataType::FixedSizeBinary(size) => size.unsigned_abs() as usize,
        DataType::Struct(fields) => fields.iter().map(|it| fixed_width(it.data_type())).sum(),
        _ => 0,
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
            size.fixed_bytes += part.fixed_bytes;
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
        (_, Some("fixed")) => {
            let fixed_bytes = ty.get("size").and_then(Value::as_u64).unwrap_or(0);
            TypeSize {
                fixed_bytes,
                ..TypeSize::leaf(fixed_bytes > 0)
            }
        }
        _ => combine(Vec::from_iter(kind), false)?,
    };

    if size.types > MAX_TYPES {
        return Err("its schema has more than 20,000 types");
    }
    if size.fixed_bytes > MAX_FIXED_BYTES {
        return Err("its `fixed` types add up to more than 1 MiB");
    }
    if let Some(name) = ty.get("name").and_then(Value::as_str) {
        let known = named.entry(short(name)).or_insert(size);
        known.types = known.types.max(size.types);
        known.fixed_bytes = known.fixed_bytes.max(size.fixed_bytes);
        known.has_bytes &= size.has_bytes;
    }
    Ok(size)
}
