//! Formats one value with a [format specification](https://fmt.dev/11.0/syntax/#format-specification-mini-language)
//! such as `>8,.2f`.

use super::ArgumentError;
use super::kernel::ValueKind::{Float, Integer, Text};
use super::kernel::{Kernel, required};
use arrow::array::{ArrayRef, AsArray, StringViewArray};
use arrow::datatypes::{Float64Type, Int64Type};
use datafusion::common::Result;
use std::sync::Arc;

/// The maximum width and precision.
const SIZE_MAX: usize = 1_000;

const OF_INTEGER: Kernel = Kernel {
    name: "format_field",
    parameters: &[Integer, Text],
    optional: 0,
    result: Text,
    adds_nulls: false,
    evaluate: |args| {
        let [values, specs] = required(args)?;
        format_all(
            values.as_primitive::<Int64Type>(),
            specs,
            FieldFormat::integer,
        )
    },
};

pub(super) const KERNELS: &[Kernel] = &[
    OF_INTEGER,
    Kernel {
        parameters: &[Float, Text],
        evaluate: |args| {
            let [values, specs] = required(args)?;
            format_all(
                values.as_primitive::<Float64Type>(),
                specs,
                FieldFormat::float,
            )
        },
        ..OF_INTEGER
    },
    Kernel {
        parameters: &[Text, Text],
        evaluate: |args| {
            let [values, specs] = required(args)?;
            format_all(values.as_string_view(), specs, FieldFormat::text)
        },
        ..OF_INTEGER
    },
];

/// `[[fill]align][+][0][width][,][.precision][kind]`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FieldFormat {
    fill: char,
    align: Option<char>,
    has_plus: bool,
    has_zeros: bool,
    width: usize,
    has_commas: bool,
    precision: Option<usize>,
    kind: Option<char>,
}

impl FieldFormat {
    pub(crate) fn parse(spec: &str) -> Option<Self> {
        let is_align = |it: &char| "<>^".contains(*it);
        let mut chars = spec.chars().peekable();
        let has_fill = spec.chars().nth(1).is_some_and(|it| is_align(&it));
        let fill = chars.next_if(|_| has_fill).unwrap_or(' ');
        let align = chars.next_if(is_align);
        let has_plus = chars.next_if_eq(&'+').is_some();
        let has_zeros = chars.next_if_eq(&'0').is_some();

        let number = |chars: &mut std::iter::Peekable<std::str::Chars<'_>>| {
            let digits = std::iter::from_fn(|| chars.next_if(char::is_ascii_digit));
            let digits: String = std::iter::once('0').chain(digits).collect();
            digits.parse().ok().filter(|size| *size <= SIZE_MAX)
        };
        let width = number(&mut chars)?;
        let has_commas = chars.next_if_eq(&',').is_some();
        let precision = match chars.next_if_eq(&'.') {
            Some(_) => Some(number(&mut chars)?),
            None => None,
        };
        let kind = chars.next_if(|it| "bdfosxX".contains(*it));

        chars.next().is_none().then_some(Self {
            fill,
            align,
            has_plus,
            has_zeros,
            width,
            has_commas,
            precision,
            kind,
        })
    }

    /// `None` if the format does not fit the type, as for the following two.
    fn integer(self, value: i64) -> Option<String> {
        let size = value.unsigned_abs();
        let digits = match (self.kind, self.precision) {
            (Some('f'), _) => return self.float(value as f64),
            (None | Some('d'), None) => size.to_string(),
            (Some('b'), None) => format!("{size:b}"),
            (Some('o'), None) => format!("{size:o}"),
            (Some('x'), None) => format!("{size:x}"),
            (Some('X'), None) => format!("{size:X}"),
            _ => return None,
        };
        Some(self.number(value < 0, &digits))
    }

    fn float(self, value: f64) -> Option<String> {
        let size = value.abs();
        let digits = match (self.kind, self.precision) {
            (Some('f'), precision) => format!("{size:.*}", precision.unwrap_or(6)),
            (None, None) => format!("{size:?}"),
            _ => return None,
        };
        Some(self.number(value < 0.0, &digits.to_lowercase()))
    }

    fn text(self, value: &str) -> Option<String> {
        let shown = value.chars().take(self.precision.unwrap_or(usize::MAX));
        matches!(self.kind, None | Some('s')).then(|| self.pad(shown.collect(), '<'))
    }

    fn number(self, is_negative: bool, digits: &str) -> String {
        let sign = match (is_negative, self.has_plus) {
            (true, _) => "-",
            (false, true) => "+",
            (false, false) => "",
        };

        let mut digits = digits.to_owned();
        if self.has_commas {
            let whole = digits.find(|it: char| !it.is_ascii_digit());
            for position in (1..whole.unwrap_or(digits.len())).rev().skip(2).step_by(3) {
                digits.insert(position, ',');
            }
        }

        if self.has_zeros && self.align.is_none() {
            let width = self.width.saturating_sub(sign.len());
            return format!("{sign}{digits:0>width$}");
        }
        self.pad(format!("{sign}{digits}"), '>')
    }

    fn pad(self, text: String, default_align: char) -> String {
        let missing = self.width.saturating_sub(text.chars().count());
        let before = match self.align.unwrap_or(default_align) {
            '<' => 0,
            '^' => missing / 2,
            _ => missing,
        };
        let fill = |count| self.fill.to_string().repeat(count);
        fill(before) + &text + &fill(missing - before)
    }
}

fn format_all<T>(
    values: impl IntoIterator<Item = Option<T>>,
    specs: &ArrayRef,
    format: fn(FieldFormat, T) -> Option<String>,
) -> Result<ArrayRef> {
    let texts = std::iter::zip(values, specs.as_string_view()).map(|(value, spec)| {
        let text = |(value, spec)| format(FieldFormat::parse(spec)?, value);
        let text = value.zip(spec).map(text);
        text.map(|it| it.ok_or(ArgumentError::InvalidFormat))
            .transpose()
    });
    Ok(Arc::new(texts.collect::<Result<StringViewArray, _>>()?))
}
