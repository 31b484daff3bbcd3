//! The values that replace numbers, dates and columns.

/// Adds one to the last digit: `100` becomes `101`, `0.19` becomes `0.20`, and `1e3` becomes `2e3`.
pub(super) fn next_number(text: &str) -> Option<String> {
    if let Some((digits, exponent)) = text.split_once(['e', 'E']) {
        return Some(format!("{}e{exponent}", next_number(digits)?));
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let next = format!("{whole}{fraction}")
        .parse::<u128>()
        .ok()?
        .checked_add(1)?;
    let digits = format!("{next:0width$}", width = fraction.len() + 1);
    let (whole, fraction) = digits.split_at_checked(digits.len() - fraction.len())?;
    Some(if text.contains('.') {
        format!("{whole}.{fraction}")
    } else {
        digits
    })
}

/// Moves the date at the start of a string forward one day, or back one day near the end of a
/// month.
pub(super) fn other_day(text: &str) -> Option<String> {
    let month = text.get(..8)?;
    let day = text.get(8..10)?.parse::<u8>().ok()?;
    let time = text.get(10..)?;
    let is_date = month.bytes().enumerate().all(|(at, byte)| {
        if matches!(at, 4 | 7) {
            byte == b'-'
        } else {
            byte.is_ascii_digit()
        }
    });
    is_date.then(|| {
        format!(
            "{month}{:02}{time}",
            if day < 28 { day + 1 } else { day - 1 }
        )
    })
}

/// The similarity of two column names: the number of common words, and the length of the common
/// prefix.
pub(super) fn name_similarity(name: &str, other: &str) -> (usize, usize) {
    let words = other
        .split('_')
        .filter(|word| name.split('_').any(|own| own == *word))
        .count();
    (
        words,
        other
            .chars()
            .zip(name.chars())
            .take_while(|(one, other)| one == other)
            .count(),
    )
}
