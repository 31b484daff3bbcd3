//! Finds the numbers that MySQL's type `json` would round. It stores each one as a 64-bit integer
//! or as a double.

/// Whether the JSON text has a number that would read back as another one.
pub(super) fn has_inexact_number(json: &[u8]) -> bool {
    let is_numeric = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
    let (mut is_in_string, mut is_escaped) = (false, false);

    for token in json.chunk_by(|left, right| is_numeric(left) && is_numeric(right)) {
        match token {
            _ if is_escaped => is_escaped = false,
            b"\\" => is_escaped = true,
            b"\"" => is_in_string = !is_in_string,
            [b'-' | b'0'..=b'9', ..]
                if !is_in_string && !is_exact(&String::from_utf8_lossy(token)) =>
            {
                return true;
            }
            _ => {}
        }
    }
    false
}

fn is_exact(number: &str) -> bool {
    if number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() {
        return true;
    }

    number.parse::<f64>().is_ok_and(|float| {
        float.is_finite() && significant_digits(&format!("{float:e}")) == significant_digits(number)
    })
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_a_double_changes_are_inexact() {
        for json in [
            "[0.1, -1.50, 1E3, 0.0, true, false]",
            "[18446744073709551615, -9223372036854775808]",
            r#"{"a\"1.00000000000000000001": "\\"}"#,
        ] {
            assert!(!has_inexact_number(json.as_bytes()), "{json}");
        }

        for json in [
            "18446744073709551617",
            "[1e400]",
            "[1e-400]",
            r#"{"\\": -1.00000000000000000001}"#,
        ] {
            assert!(has_inexact_number(json.as_bytes()), "{json}");
        }
    }
}
