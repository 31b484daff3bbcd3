//! Maps Rust's standard types and the types of popular crates.

use super::RustReader;
use crate::import::code::SourceType::{self, Known, WithFormat};
use runi_model::types::DataType;
use syn::ext::IdentExt;
use syn::{GenericArgument, PathArguments, Type};

/// A type without parameters, by the last segment of its path.
fn library_type(name: &str) -> Option<SourceType> {
    Some(match name {
        "bool" | "AtomicBool" => Known(DataType::Boolean),
        "i8" | "NonZeroI8" => Known(DataType::Int8),
        "i16" | "NonZeroI16" => Known(DataType::Int16),
        "i32" | "NonZeroI32" => Known(DataType::Int32),
        "i64" | "isize" | "NonZeroI64" | "AtomicI64" => Known(DataType::Int64),
        "u8" | "NonZeroU8" => Known(DataType::UInt8),
        "u16" | "NonZeroU16" => Known(DataType::UInt16),
        "u32" | "NonZeroU32" => Known(DataType::UInt32),
        "u64" | "usize" | "NonZeroU64" | "NonZeroUsize" | "AtomicU64" => Known(DataType::UInt64),
        "i128" | "u128" => SourceType::lossy(
            DataType::Decimal {
                precision: 38,
                scale: 0,
            },
            "contracts support at most 38 digits",
        ),
        "f32" => Known(DataType::Float32),
        "f64" => Known(DataType::Float64),
        "String" | "str" | "PathBuf" | "Path" | "OsString" | "SmolStr" | "CompactString" => {
            Known(DataType::String)
        }
        "char" => SourceType::lossy(DataType::String, "the length of one character is dropped"),
        "NaiveDate" | "Date" => Known(DataType::Date),
        "NaiveTime" | "Time" => Known(DataType::Time),
        "NaiveDateTime" | "PrimitiveDateTime" => SourceType::local_timestamp(),
        "OffsetDateTime" | "UtcDateTime" | "Timestamp" | "DateTime" => SourceType::instant(),
        "SystemTime" => SourceType::lossy(
            DataType::String,
            "the serialized form of `SystemTime` is unknown; it is read as `string`",
        ),
        "Duration" => Known(DataType::Struct(vec![
            ("secs".to_owned(), DataType::UInt64),
            ("nanos".to_owned(), DataType::UInt32),
        ])),
        "TimeDelta" => SourceType::lossy(
            DataType::Int64,
            "the serialized form of `TimeDelta` is unknown; it is read as `int64`",
        ),
        "Uuid" => WithFormat("uuid"),
        "Url" | "Uri" => WithFormat("uri"),
        "Ipv4Addr" => WithFormat("ipv4"),
        "Ipv6Addr" => WithFormat("ipv6"),
        "IpAddr" => SourceType::lossy(
            DataType::String,
            "the address can be IPv4 or IPv6; it is read as `string`",
        ),
        "Version" => WithFormat("semver"),
        "Decimal" | "BigDecimal" => SourceType::lossy(
            DataType::Decimal {
                precision: 38,
                scale: 10,
            },
            "the number of digits is unknown; set it with `#[runi(type = \"decimal(18, 2)\")]`",
        ),
        "Bytes" | "ByteBuf" => Known(DataType::Binary),
        "Value" | "RawValue" => SourceType::lossy(
            DataType::String,
            "any value is allowed; it is read as `string`",
        ),
        _ => return None,
    })
}

impl RustReader<'_> {
    pub(super) fn source_type(&self, ty: &Type) -> SourceType {
        match ty {
            Type::Path(path) => self.path_type(path),
            Type::Reference(reference) => self.source_type(&reference.elem),
            Type::Paren(inner) => self.source_type(&inner.elem),
            Type::Group(inner) => self.source_type(&inner.elem),
            Type::Slice(slice) => self.sequence(&slice.elem),
            Type::Array(array) => match self.sequence(&array.elem) {
                bytes @ Known(DataType::Binary) => bytes,
                list => SourceType::Lossy(Box::new(list), "the fixed size is dropped".to_owned()),
            },
            Type::Tuple(tuple) if tuple.elems.is_empty() => {
                SourceType::unsupported("it has no value")
            }
            Type::Tuple(_) => SourceType::unsupported("it is a tuple"),
            Type::TraitObject(_) | Type::ImplTrait(_) => SourceType::unsupported("it is a trait"),
            Type::Ptr(_) => SourceType::unsupported("it is a raw pointer"),
            _ => SourceType::unsupported("its type is not supported"),
        }
    }

    fn sequence(&self, item: &Type) -> SourceType {
        // Most formats write this as bytes. Only JSON writes a list of numbers.
        if matches!(item, Type::Path(path) if path.path.is_ident("u8")) {
            return Known(DataType::Binary);
        }
        SourceType::List(Box::new(self.source_type(item)))
    }

    fn path_type(&self, path: &syn::TypePath) -> SourceType {
        let Some(last) = path.path.segments.last() else {
            return SourceType::unsupported("it has no name");
        };
        let name = last.ident.unraw().to_string();
        let args: Vec<&Type> = match &last.arguments {
            PathArguments::AngleBracketed(args) => args
                .args
                .iter()
                .filter_map(|arg| {
                    if let GenericArgument::Type(ty) = arg {
                        Some(ty)
                    } else {
                        None
                    }
                })
                .collect(),
            PathArguments::None | PathArguments::Parenthesized(_) => Vec::new(),
        };

        let declared =
            self.names.contains(&name) && (path.path.segments.len() == 1 || is_local(&path.path));
        if declared {
            return match args.is_empty() {
                true => SourceType::Named(name),
                false => SourceType::unsupported(format!("`{name}` is generic")),
            };
        }

        match (name.as_str(), args.as_slice()) {
            ("Option", [inner]) => SourceType::optional(self.source_type(inner)),
            (
                "Box" | "Arc" | "Rc" | "Cow" | "Cell" | "RefCell" | "Mutex" | "RwLock"
                | "Saturating" | "Wrapping" | "NonZero",
                [inner],
            ) => self.source_type(inner),
            (
                "Vec" | "VecDeque" | "LinkedList" | "SmallVec" | "ThinVec" | "ArrayVec",
                [inner, ..],
            ) => self.sequence(inner),
            ("HashSet" | "BTreeSet" | "IndexSet" | "FxHashSet", [inner, ..]) => SourceType::Lossy(
                Box::new(SourceType::List(Box::new(self.source_type(inner)))),
                "contracts cannot require unique items".to_owned(),
            ),
            ("HashMap" | "BTreeMap" | "IndexMap" | "FxHashMap" | "Map", [key, value, ..]) => {
                SourceType::Map(
                    Box::new(self.source_type(key)),
                    Box::new(self.source_type(value)),
                )
            }
            ("DateTime", [_]) => SourceType::instant(),
            ("PhantomData", _) => SourceType::unsupported("it has no value"),
            (_, []) => library_type(&name).unwrap_or_else(|| {
                SourceType::lossy(
                    DataType::String,
                    format!(
                        "`{}` is not declared in this file; it is read as `string`",
                        path_text(path)
                    ),
                )
            }),
            _ => SourceType::unsupported(format!("the generic type `{name}` is unknown")),
        }
    }
}

/// Whether a path starts with `crate`, `self` or `super`.
fn is_local(path: &syn::Path) -> bool {
    path.segments.first().is_some_and(|first| {
        ["crate", "self", "super"]
            .iter()
            .any(|word| first.ident == word)
    })
}

fn path_text(path: &syn::TypePath) -> String {
    let names: Vec<String> = path
        .path
        .segments
        .iter()
        .map(|segment| segment.ident.to_string())
        .collect();
    names.join("::")
}
