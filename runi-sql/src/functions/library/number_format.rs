//! PostgreSQL's [patterns for numbers](https://www.postgresql.org/docs/current/functions-formatting.html#FUNCTIONS-FORMATTING-NUMERIC-TABLE),
//! in the locale `C`. The kernels exchange numbers as decimal strings, which keeps them exact.

use super::ArgumentError;
use super::kernel::ValueKind::Text;
use super::kernel::{Kernel, required};
use arrow::array::{ArrayRef, AsArray, StringViewArray};
use datafusion::common::Result;
use std::sync::Arc;

/// The most digits of a decimal.
const PRECISION_MAX: usize = 38;

const FORMAT: Kernel = Kernel {
    name: "format_number",
    parameters: &[Text, Text],
    optional: 0,
    result: Text,
    adds_nulls: false,
    evaluate: |args| convert_all(args, NumberFormat::format),
};

pub(super) const KERNELS: &[Kernel] = &[
    FORMAT,
    Kernel {
        name: "parse_number",
        evaluate: |args| convert_all(args, NumberFormat::read),
        ..FORMAT
    },
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pattern {
    /// `9`, which omits a leading zero.
    Digit,
    /// `0`.
    Zero,
    Point,
    Comma,
    /// `L`, which is a space.
    Currency,
    /// `S`.
    Sign,
    /// `SG`, which stays at its position.
    FixedSign,
    /// `MI`.
    Minus,
    /// `PR`.
    Brackets,
    Literal(char),
}

impl Pattern {
    fn is_digit(self) -> bool {
        matches!(self, Self::Digit | Self::Zero)
    }
}

#[derive(Debug)]
pub(crate) struct NumberFormat {
    patterns: Vec<Pattern>,
    /// `FM` removes the padding.
    is_compact: bool,
}

impl NumberFormat {
    /// `None` if it has no digit, or a letter that is not a pattern for numbers.
    pub(crate) fn parse(format: &str) -> Option<Self> {
        let (mut patterns, mut is_compact) = (Vec::new(), false);
        let mut chars = format.chars().peekable();
        while let Some(next) = chars.next() {
            let mut is_followed_by = |letter| {
                chars
                    .next_if(|it| it.eq_ignore_ascii_case(&letter))
                    .is_some()
            };
            match next.to_ascii_uppercase() {
                '9' => patterns.push(Pattern::Digit),
                '0' => patterns.push(Pattern::Zero),
                '.' | 'D' if patterns.contains(&Pattern::Point) => return None,
                '.' | 'D' => patterns.push(Pattern::Point),
                ',' | 'G' => patterns.push(Pattern::Comma),
                'L' => patterns.push(Pattern::Currency),
                'S' if is_followed_by('G') => patterns.push(Pattern::FixedSign),
                'S' if !is_followed_by('S') => patterns.push(Pattern::Sign),
                'M' if is_followed_by('I') => patterns.push(Pattern::Minus),
                'P' if is_followed_by('R') => patterns.push(Pattern::Brackets),
                'F' if is_followed_by('M') => is_compact = true,
                '"' => {
                    let quoted = chars.by_ref().take_while(|it| *it != '"');
                    patterns.extend(quoted.map(Pattern::Literal));
                }
                '%' if chars.peek().is_some_and(char::is_ascii_alphanumeric) => return None,
                letter if letter.is_ascii_alphabetic() => return None,
                _ => patterns.push(Pattern::Literal(next)),
            }
        }

        let format = Self {
            patterns,
            is_compact,
        };
        (1..=PRECISION_MAX)
            .contains(&format.precision())
            .then_some(format)
    }

    /// The number of digits.
    pub(crate) fn precision(&self) -> usize {
        self.patterns.iter().filter(|it| it.is_digit()).count()
    }

    /// The number of digits after the point.
    pub(crate) fn scale(&self) -> usize {
        let fraction = self.patterns.iter().skip_while(|it| **it != Pattern::Point);
        fraction.filter(|it| it.is_digit()).count()
    }

    /// One character for each digit of the format, or `None` where it shows nothing.
    fn digits(&self, unsigned: &str) -> Vec<Option<char>> {
        let (scale, precision) = (self.scale(), self.precision());
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let whole = match whole {
            "0" if scale > 0 && precision > scale => "",
            other => other,
        };
        let Some(missing) = (precision - scale).checked_sub(whole.len()) else {
            return vec![Some('#'); precision];
        };

        let patterns = self.patterns.iter().filter(|it| it.is_digit());
        let zeros = patterns.enumerate().filter(|(_, it)| **it == Pattern::Zero);
        let zeros: Vec<usize> = zeros.map(|(position, _)| position).collect();
        let first = zeros.first().map_or(missing, |zero| missing.min(*zero));
        let end = match self.is_compact {
            true => precision - scale + fraction.trim_end_matches('0').len(),
            false => precision,
        };
        let end = zeros.last().map_or(end, |zero| end.max(zero + 1));

        let digits = std::iter::repeat_n('0', missing).chain(whole.chars());
        let digits = digits.chain(fraction.chars()).enumerate();
        digits
            .map(|(position, digit)| (first..end).contains(&position).then_some(digit))
            .collect()
    }

    /// `number` must have the scale of the format.
    fn format(&self, number: &str) -> String {
        let is_negative = number.starts_with('-');
        let blank = if self.is_compact { "" } else { " " };
        let either = |negative, positive| if is_negative { negative } else { positive };
        let has = |pattern| self.patterns.contains(&pattern);

        // This sign is next to the first digit, and not at the position of its pattern.
        let leading = self.patterns.iter().take_while(|it| !it.is_digit());
        let is_sign_leading = leading.clone().any(|it| *it == Pattern::Sign);
        let mut sign = match (is_sign_leading, has(Pattern::Brackets)) {
            (true, _) => either("-", "+"),
            (_, true) => either("<", blank),
            _ if has(Pattern::Sign) || has(Pattern::FixedSign) || has(Pattern::Minus) => "",
            _ => either("-", blank),
        };

        let mut digits = self.digits(number.trim_start_matches('-')).into_iter();
        let (mut text, mut has_digits) = (String::new(), false);
        for pattern in &self.patterns {
            let digit = match pattern {
                Pattern::Digit | Pattern::Zero => digits.next().flatten(),
                Pattern::Point => Some('.'),
                _ => None,
            };
            match (pattern, digit) {
                (_, Some(digit)) => {
                    text += std::mem::take(&mut sign);
                    // Without any digit, the zero before the point is shown.
                    if digit == '.' && !has_digits && digits.clone().all(|it| it.is_none()) {
                        text.push('0');
                    }
                    text.push(digit);
                    has_digits = true;
                }
                (Pattern::Comma, _) if has_digits => text.push(','),
                (Pattern::Currency, _) => text.push(' '),
                (Pattern::Sign, _) if is_sign_leading => {}
                (Pattern::Sign | Pattern::FixedSign, _) => text += either("-", "+"),
                (Pattern::Minus, _) => text += either("-", blank),
                (Pattern::Brackets, _) => text += either(">", blank),
                (Pattern::Literal(literal), _) => text.push(*literal),
                _ => text += blank,
            }
        }
        text
    }

    /// The digits, the point and the sign that the patterns find. Each takes at most one character.
    fn read(&self, text: &str) -> String {
        let is_sign =
            |it: &Pattern| matches!(it, Pattern::Sign | Pattern::FixedSign | Pattern::Minus);
        let has_sign = self.patterns.iter().any(is_sign);
        let mut fraction_left = self.scale();

        let mut chars = text.chars().peekable();
        let (mut number, mut is_negative) = (String::new(), false);
        for pattern in &self.patterns {
            let is_data = |it: &char| it.is_ascii_digit() || ".,+-".contains(*it);
            match pattern {
                Pattern::Digit | Pattern::Zero | Pattern::Point => {
                    chars.next_if_eq(&' ');
                    let sign = chars.next_if(|it| number.is_empty() && "+-<".contains(*it));
                    is_negative |= sign.is_some_and(|sign| sign != '+');

                    let has_point = number.contains('.');
                    match chars.next() {
                        Some(digit @ '0'..='9') if !has_point || fraction_left > 0 => {
                            fraction_left -= usize::from(has_point);
                            number.push(digit);
                        }
                        Some('.') if !has_point && self.patterns.contains(&Pattern::Point) => {
                            number.push('.');
                        }
                        _ => {}
                    }
                    is_negative |= has_sign && chars.peek() == Some(&'-');
                }
                Pattern::Comma => _ = chars.next_if_eq(&','),
                Pattern::Currency => _ = chars.next_if(|it| !is_data(it)),
                Pattern::Literal(_) => _ = chars.next(),
                Pattern::FixedSign => {
                    is_negative |= chars.next_if(|it| "+-".contains(*it)) == Some('-');
                }
                Pattern::Sign | Pattern::Minus | Pattern::Brackets => {
                    is_negative |= chars.next_if_eq(&'-').is_some();
                }
            }
        }

        // A cast would read an empty string or a point as zero.
        match (number.contains(|it: char| it.is_ascii_digit()), is_negative) {
            (false, _) => "no digits".to_owned(),
            (true, true) => format!("-{number}"),
            (true, false) => number,
        }
    }
}

fn convert_all(args: &[ArrayRef], convert: fn(&NumberFormat, &str) -> String) -> Result<ArrayRef> {
    let [values, formats] = required(args)?;

    let mut last: Option<(&str, NumberFormat)> = None;
    let mut results = Vec::with_capacity(values.len());
    for (value, format) in values.as_string_view().iter().zip(formats.as_string_view()) {
        let Some((value, format)) = value.zip(format) else {
            results.push(None);
            continue;
        };

        let parsed = match last.take().filter(|(known, _)| *known == format) {
            Some((_, parsed)) => parsed,
            None => NumberFormat::parse(format).ok_or(ArgumentError::InvalidFormat)?,
        };
        results.push(Some(convert(&parsed, value)));
        last = Some((format, parsed));
    }
    Ok(Arc::new(StringViewArray::from(results)))
}
