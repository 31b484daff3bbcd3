//! Extracts the bounds in a condition, such as the 10 in `x < 10`, so that one condition can be
//! recognized as stricter than another.

use super::value::{literal, ty};
use super::{FormWriter, opposite};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, Operator};
use runi_model::sql::{ComparisonBound, Conjunct, ValueConstraint};

impl FormWriter<'_> {
    /// The parts of a condition that are connected by `and`, each with its limit.
    pub(super) fn conjuncts(&self, expr: &Expr) -> Option<Vec<Conjunct>> {
        let mut flat = Vec::new();
        Self::flatten(Operator::And, vec![(expr, false)], &mut flat);

        let mut parts = Vec::with_capacity(flat.len());
        for (part, negate) in flat {
            match part {
                Expr::Between(between) if between.negated == negate => {
                    let (low, high) = self.bounds(between, false);
                    for bound in [low, high] {
                        parts.push(Conjunct {
                            form: self.write(&bound)?,
                            constraint: self.constraint(&bound, false),
                        });
                    }
                }
                other => {
                    let form = if negate {
                        self.negated(other)?
                    } else {
                        self.write(other)?
                    };
                    parts.push(Conjunct {
                        form,
                        constraint: self.constraint(other, negate),
                    });
                }
            }
        }

        Some(parts)
    }

    fn constraint(&self, expr: &Expr, negate: bool) -> Option<ValueConstraint> {
        match expr {
            Expr::BinaryExpr(binary) => {
                let op = if negate {
                    opposite(binary.op)?
                } else {
                    binary.op
                };
                let (subject, op, limit) =
                    match (self.constant(&binary.left), self.constant(&binary.right)) {
                        (None, Some(limit)) => (&binary.left, op, limit),
                        (Some(limit), None) => (&binary.right, op.swap()?, limit),
                        _ => return None,
                    };

                let (upper, inclusive) = match op {
                    Operator::Lt => (true, false),
                    Operator::LtEq => (true, true),
                    Operator::Gt => (false, false),
                    Operator::GtEq => (false, true),
                    _ => return None,
                };

                let (subject, limit) = match self.narrow(subject, &limit) {
                    Some((inner, value)) => (inner, value),
                    None => (
                        self.widened(subject).map_or(&**subject, |(inner, _)| inner),
                        limit,
                    ),
                };
                Some(ValueConstraint::Bound(ComparisonBound {
                    subject: self.write(subject)?,
                    ty: ty(&limit.data_type()),
                    upper,
                    inclusive,
                    rank: rank(&limit)?,
                    number: number(&limit),
                }))
            }
            Expr::InList(list) if list.negated == negate => {
                let values = list.list.iter().map(|value| {
                    self.constant(value)
                        .filter(|value| !value.is_null())
                        .and_then(|v| literal(&v))
                });
                Some(ValueConstraint::OneOf {
                    subject: self.write(&list.expr)?,
                    values: values.collect::<Option<_>>()?,
                })
            }
            _ => None,
        }
    }
}

/// The bits of a number as a 64-bit float.
fn number(value: &ScalarValue) -> Option<u64> {
    match value
        .data_type()
        .is_numeric()
        .then(|| value.cast_to(&ArrowType::Float64).ok())??
    {
        ScalarValue::Float64(Some(number)) if number.is_finite() => Some(number.to_bits()),
        _ => None,
    }
}

/// An integer that orders the values of a type.
fn rank(value: &ScalarValue) -> Option<i128> {
    Some(match value {
        ScalarValue::Int8(Some(number)) => i128::from(*number),
        ScalarValue::Int16(Some(number)) => i128::from(*number),
        ScalarValue::Int32(Some(number)) => i128::from(*number),
        ScalarValue::Int64(Some(number)) => i128::from(*number),
        ScalarValue::UInt8(Some(number)) => i128::from(*number),
        ScalarValue::UInt16(Some(number)) => i128::from(*number),
        ScalarValue::UInt32(Some(number)) => i128::from(*number),
        ScalarValue::UInt64(Some(number)) => i128::from(*number),
        ScalarValue::Decimal128(Some(number), _, _) => *number,
        ScalarValue::Date32(Some(days)) => i128::from(*days),
        ScalarValue::TimestampSecond(Some(at), _)
        | ScalarValue::TimestampMillisecond(Some(at), _)
        | ScalarValue::TimestampMicrosecond(Some(at), _)
        | ScalarValue::TimestampNanosecond(Some(at), _) => i128::from(*at),
        // The total order of IEEE 754, which comparisons also use.
        ScalarValue::Float64(Some(number)) => {
            let bits = number.to_bits() as i64;
            i128::from(bits ^ (((bits >> 63) as u64) >> 1) as i64)
        }
        _ => return None,
    })
}
