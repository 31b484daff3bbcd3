//! The value domain of each type, and how to build Arrow arrays from it.

use super::locale::Locale;
use super::numbers::NumberDomain;
use super::random::{below, derive, index, shuffle, starting_with};
use super::scale::from_integers;
use super::text::StringGenerator;
use super::{GenerationFailure, Result};
use arrow::array::{
    ArrayRef, AsArray, BinaryViewArray, BooleanArray, ListArray, MapArray, StringViewArray,
    StringViewBuilder, StructArray, UInt32Array, UInt64Array, new_null_array,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::{interleave, take};
use arrow::datatypes::DataType as ArrowType;
use runi_formats::plain;
use runi_io::types::to_arrow;
use runi_model::contract::{Field, PathSegment};
use runi_model::types::DataType;
use std::sync::Arc;

/// The maximum number of map entries, and of list items beyond those that a rule requires.
const MAX_ITEMS: u64 = 3;
/// The batch size from which a precomputed string table pays off.
pub(super) const MANY: usize = 1024;

/// Sample `json` values of every kind. `null` appears only nested, because a JSON file would read a
/// top-level `null` as a missing value.
const JSON: [&str; 10] = [
    "{}",
    r#"{"id":1,"name":"a"}"#,
    r#"{"items":[{"id":2,"price":9.5}],"note":null}"#,
    "[]",
    r#"[1,"two",null,[true]]"#,
    r#""text""#,
    "0",
    "-1.5",
    "12345678901234567890123",
    "true",
];

/// Which value a cell gets.
#[derive(Debug, Clone, Copy)]
pub(super) enum ValuePick {
    Null,
    /// A usual value, for a hash.
    Any(u64),
    /// A value that may be unusual, for a hash.
    Unusual(u64),
    /// Different numbers below [`ValueDomain::count`] give different values.
    Nth(u64),
    /// This value of [`NumberDomain`].
    Number(i128),
    /// A nested value whose parts all have their boundary value with this index.
    Edge(usize),
}

pub(super) enum ValueDomain {
    Numbers(Box<NumberDomain>),
    /// A string generator and its boundary values.
    Strings(StringGenerator, Vec<String>),
    OneOf(ArrayRef),
    Bytes,
    /// The item domain and the minimum number of items.
    List(Box<ValueDomain>, u64),
    Struct(Vec<ValueDomain>),
    Map(Box<ValueDomain>, Box<ValueDomain>),
    /// A required nested field.
    NotNull(Box<ValueDomain>),
}

impl ValueDomain {
    /// The domain of an unconstrained type. `name` is used to guess the semantic type.
    pub(super) fn of_type(name: &str, ty: &DataType, locale: &Locale) -> Result<Self> {
        let part = |name: &str, ty: &DataType| Self::of_type(name, ty, locale);
        let field = Field::new(name, ty.clone());

        let domain = match ty {
            DataType::Boolean => Some(Self::OneOf(Arc::new(BooleanArray::from(vec![false, true])))),
            DataType::Enum(values) => Some(Self::OneOf(Arc::new(
                StringViewArray::from_iter_values(values),
            ))),
            DataType::String => StringGenerator::generators(&field, &[], locale)
                .into_iter()
                .next()
                .map(|texts| Self::Strings(texts, Vec::new())),
            DataType::Binary => Some(Self::Bytes),
            DataType::Json => {
                plain::values(&to_arrow(ty), JSON.map(Some))?.map(|(values, _)| Self::OneOf(values))
            }
            DataType::List(item) => Some(Self::List(Box::new(part(name, item)?), 0)),
            DataType::Struct(parts) => Some(Self::Struct(
                parts
                    .iter()
                    .map(|(name, ty)| part(name, ty))
                    .collect::<Result<_>>()?,
            )),
            DataType::Map(key, value) => Some(Self::Map(
                Box::new(part("", key)?),
                Box::new(part(name, value)?),
            )),
            DataType::Interval | DataType::Null | DataType::Unknown => None,
            _ => NumberDomain::new(&field, (i128::MIN, i128::MAX))?
                .map(|numbers| Self::Numbers(Box::new(numbers))),
        };

        domain.ok_or_else(|| {
            GenerationFailure::internal(format!("`{name}` has the type {ty}, which has no values"))
        })
    }

    /// The domain of the values at `path`, in this domain of the type `ty`.
    pub(super) fn at_path(&mut self, ty: &DataType, path: &[PathSegment]) -> Option<&mut Self> {
        let Some((segment, rest)) = path.split_first() else {
            return Some(self);
        };

        let part = match (self, ty, segment) {
            (Self::NotNull(domain), ..) => return domain.at_path(ty, path),
            (Self::List(element, _) | Self::Map(_, element), ..) => element,
            (Self::Struct(parts), DataType::Struct(members), PathSegment::Member(name)) => {
                parts.get_mut(members.iter().position(|(member, _)| member == name)?)?
            }
            _ => return None,
        };
        part.at_path(segment.select(ty)?, rest)
    }

    /// How many different values [`ValuePick::Nth`] has.
    pub(super) fn count(&self) -> u64 {
        match self {
            Self::Numbers(numbers) => numbers.count(),
            Self::Strings(texts, _) => texts.count(),
            Self::OneOf(values) => values.len() as u64,
            Self::Bytes => 1 << 62,
            Self::List(part, _) | Self::Map(part, _) | Self::NotNull(part) => part.count(),
            Self::Struct(parts) => parts.iter().map(Self::count).max().unwrap_or(1),
        }
    }

    /// The boundary values.
    pub(super) fn edges(&self, ty: &ArrowType) -> Result<ArrayRef> {
        Ok(match self {
            Self::Numbers(numbers) => from_integers(numbers.edges().into_iter().map(Some), ty)?,
            Self::Strings(_, edges) => Arc::new(StringViewArray::from_iter_values(edges)),
            Self::OneOf(values) => Arc::clone(values),
            Self::Bytes => Arc::new(BinaryViewArray::from_iter_values([[0_u8], [0xff]])),
            Self::NotNull(domain) => domain.edges(ty)?,
            Self::List(..) | Self::Map(..) | Self::Struct(_) => {
                // The hash 0 gives the fewest items.
                let mut picks = vec![ValuePick::Any(0)];
                picks.extend((0..self.edge_count(ty)?).map(ValuePick::Edge));
                self.values(&picks, ty, 0)?
            }
        })
    }

    /// The number of nested values that it takes to have each boundary value of each part.
    fn edge_count(&self, ty: &ArrowType) -> Result<usize> {
        match (self, ty) {
            (Self::NotNull(domain), _) => domain.edge_count(ty),
            (Self::List(item, _), ArrowType::List(field)) => item.edge_count(field.data_type()),
            (Self::Map(_, value), ArrowType::Map(entries, _)) => match entries.data_type() {
                ArrowType::Struct(fields) if let Some(field) = fields.last() => {
                    value.edge_count(field.data_type())
                }
                _ => Ok(0),
            },
            (Self::Struct(parts), ArrowType::Struct(fields)) => {
                let mut parts = parts.iter().zip(fields);
                parts.try_fold(0, |most, (part, field)| {
                    Ok(part.edge_count(field.data_type())?.max(most))
                })
            }
            (Self::List(..) | Self::Map(..) | Self::Struct(_), _) => Ok(0),
            _ => Ok(self.edges(ty)?.len()),
        }
    }

    /// Builds an array with one value per pick. `seed` shuffles the values of [`ValuePick::Nth`].
    pub(super) fn values(
        &self,
        picks: &[ValuePick],
        ty: &ArrowType,
        seed: u64,
    ) -> Result<ArrayRef> {
        let is_scalar = matches!(
            self,
            Self::Numbers(_) | Self::Strings(..) | Self::OneOf(_) | Self::Bytes
        );
        if is_scalar && picks.iter().any(|pick| matches!(pick, ValuePick::Edge(_))) {
            return self.values_with_edges(picks, ty, seed);
        }

        Ok(match (self, ty) {
            (Self::Numbers(numbers), _) => {
                let value = |pick: &ValuePick| match *pick {
                    ValuePick::Null | ValuePick::Edge(_) => None,
                    ValuePick::Any(hash) => Some(numbers.any(hash)),
                    ValuePick::Unusual(hash) => Some(numbers.unusual(hash)),
                    ValuePick::Nth(number) => Some(numbers.nth(number, seed)),
                    ValuePick::Number(value) => Some(value),
                };
                from_integers(picks.iter().map(value), ty)?
            }
            (Self::NotNull(domain), _) => domain.values(picks, ty, seed)?,
            (Self::Strings(texts, edges), _) => string_values(texts, edges, picks, seed)?,
            (Self::OneOf(values), _) => {
                let at = |pick: &ValuePick| match *pick {
                    ValuePick::Null | ValuePick::Number(_) | ValuePick::Edge(_) => None,
                    ValuePick::Any(hash) | ValuePick::Unusual(hash) => {
                        Some(index(hash, values.len()) as u64)
                    }
                    ValuePick::Nth(number) => Some(number),
                };
                take(values, &picks.iter().map(at).collect::<UInt64Array>(), None)?
            }
            (Self::Bytes, _) => {
                let bytes = |pick: &ValuePick| match *pick {
                    ValuePick::Null | ValuePick::Number(_) | ValuePick::Edge(_) => None,
                    ValuePick::Any(hash) | ValuePick::Unusual(hash) => Some(hash.to_be_bytes()),
                    ValuePick::Nth(number) => Some(shuffle(number, u64::MAX, seed).to_be_bytes()),
                };
                Arc::new(picks.iter().map(bytes).collect::<BinaryViewArray>())
            }
            (Self::Struct(parts), ArrowType::Struct(fields)) if !parts.is_empty() => {
                let columns = parts
                    .iter()
                    .zip(fields)
                    .zip(0..)
                    .map(|((domain, field), at)| {
                        let picks: Vec<ValuePick> =
                            picks.iter().map(|pick| domain.part(*pick, at)).collect();
                        domain.values(&picks, field.data_type(), seed)
                    });
                Arc::new(StructArray::try_new(
                    fields.clone(),
                    columns.collect::<Result<_>>()?,
                    nulls(picks),
                )?)
            }
            (Self::List(item, least), ArrowType::List(field)) => {
                let (offsets, items) =
                    items(picks, (*least, MAX_ITEMS), |pick, at| item.part(pick, at));
                Arc::new(ListArray::try_new(
                    Arc::clone(field),
                    offsets,
                    item.values(&items, field.data_type(), seed)?,
                    nulls(picks),
                )?)
            }
            (Self::Map(key, value), ArrowType::Map(field, _)) => {
                let ArrowType::Struct(fields) = field.data_type() else {
                    return Ok(new_null_array(ty, picks.len()));
                };
                let most = MAX_ITEMS.min(key.count());
                // Consecutive numbers keep the keys of one map distinct.
                let (offsets, keys) = items(picks, (0, most), |pick, at| match pick {
                    ValuePick::Any(hash) => ValuePick::Nth((hash % 8 + at) % key.count()),
                    ValuePick::Unusual(hash) => {
                        ValuePick::Nth((hash % (1 << 24) + at) % key.count())
                    }
                    ValuePick::Edge(_) => ValuePick::Nth(0),
                    other => other,
                });
                let (_, values) = items(picks, (0, most), |pick, at| value.part(pick, at));

                let parts = [(key, keys), (value, values)].into_iter().zip(fields);
                let columns = parts
                    .map(|((domain, picks), field)| domain.values(&picks, field.data_type(), seed));
                let entries: ArrayRef = Arc::new(StructArray::try_new(
                    fields.clone(),
                    columns.collect::<Result<_>>()?,
                    None,
                )?);
                Arc::new(MapArray::try_new(
                    Arc::clone(field),
                    offsets,
                    entries.as_struct().clone(),
                    nulls(picks),
                    false,
                )?)
            }
            _ => new_null_array(ty, picks.len()),
        })
    }

    fn values_with_edges(
        &self,
        picks: &[ValuePick],
        ty: &ArrowType,
        seed: u64,
    ) -> Result<ArrayRef> {
        let edges = self.edges(ty)?;
        let usual = |pick: &ValuePick| match *pick {
            ValuePick::Edge(_) => ValuePick::Any(0),
            other => other,
        };
        let usual = self.values(&picks.iter().map(usual).collect::<Vec<_>>(), ty, seed)?;

        let source = |(row, pick): (usize, &ValuePick)| match *pick {
            ValuePick::Edge(index) if !edges.is_empty() => (1, index % edges.len()),
            _ => (0, row),
        };
        let sources: Vec<_> = picks.iter().enumerate().map(source).collect();
        Ok(interleave(&[&usual, &edges], &sources)?)
    }

    /// The pick of a part with this domain, in a nested value with the pick `whole`.
    fn part(&self, whole: ValuePick, at: u64) -> ValuePick {
        let has_value =
            |hash: u64| matches!(self, Self::NotNull(_)) || below(derive(!hash, at), 20) > 0;

        match whole {
            ValuePick::Any(hash) if has_value(hash) => ValuePick::Any(derive(hash, at)),
            ValuePick::Unusual(hash) if has_value(hash) => ValuePick::Unusual(derive(hash, at)),
            ValuePick::Nth(number) => ValuePick::Nth(number % self.count().max(1)),
            ValuePick::Edge(index) => ValuePick::Edge(index),
            _ => ValuePick::Null,
        }
    }
}

fn nulls(picks: &[ValuePick]) -> Option<NullBuffer> {
    Some(
        picks
            .iter()
            .map(|pick| !matches!(pick, ValuePick::Null))
            .collect::<NullBuffer>(),
    )
}

/// One string for each pick. `edges` are the boundary values, which come first.
fn string_values(
    texts: &StringGenerator,
    edges: &[String],
    picks: &[ValuePick],
    seed: u64,
) -> Result<ArrayRef> {
    if picks.len() >= MANY
        && picks
            .iter()
            .all(|pick| matches!(pick, ValuePick::Any(_) | ValuePick::Null))
        && let Some((table, position)) = texts.table()
    {
        let positions: Vec<u32> = picks
            .iter()
            .map(|pick| {
                if let ValuePick::Any(hash) = pick {
                    position(*hash)
                } else {
                    0
                }
            })
            .collect();
        return Ok(take(
            table,
            &UInt32Array::new(
                positions.into(),
                nulls(picks).filter(|nulls| nulls.null_count() > 0),
            ),
            None,
        )?);
    }

    let mut column = StringViewBuilder::with_capacity(picks.len());
    let mut text = String::new();
    for pick in picks {
        match *pick {
            ValuePick::Null | ValuePick::Number(_) | ValuePick::Edge(_) => column.append_null(),
            ValuePick::Nth(number) => column.append_value(starting_with(edges, number, |number| {
                texts.nth(number, seed)
            })),
            ValuePick::Unusual(hash) => {
                column.append_value(texts.nth(below(hash, texts.count().min(1 << 24)), seed))
            }
            ValuePick::Any(hash) => {
                text.clear();
                texts.any(hash, &mut text);
                column.append_value(&text);
            }
        }
    }

    Ok(Arc::new(column.finish()))
}

/// The items of lists or maps, and where those of each begin.
fn items(
    picks: &[ValuePick],
    (least, more): (u64, u64),
    item: impl Fn(ValuePick, u64) -> ValuePick,
) -> (OffsetBuffer<i32>, Vec<ValuePick>) {
    let length = |pick: &ValuePick| match *pick {
        ValuePick::Null | ValuePick::Number(_) => 0,
        ValuePick::Any(hash) | ValuePick::Unusual(hash) => least + below(hash, more + 1),
        ValuePick::Nth(_) | ValuePick::Edge(_) => least.max(1),
    };
    let item = &item;
    let items = picks
        .iter()
        .flat_map(|pick| (0..length(pick)).map(move |at| item(*pick, at)))
        .collect();
    (
        OffsetBuffer::from_lengths(picks.iter().map(|pick| length(pick) as usize)),
        items,
    )
}
