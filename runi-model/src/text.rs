//! Human-readable formatting of counts, sizes, durations, intervals and commands.

use crate::interval::Interval;

/// Formats a count with its noun: `1 error`, `2 errors`, `1,024 files`.
#[must_use]
pub fn plural(count: u64, unit: &str) -> String {
    format!(
        "{} {unit}{}",
        number(count),
        if count == 1 { "" } else { "s" }
    )
}

/// Names in backticks, with commas between them.
pub fn quoted(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    names
        .into_iter()
        .map(|name| format!("`{name}`"))
        .collect::<Vec<_>>()
        .join(", ")
}

/// `FIRST to LAST`, or a single interval.
#[must_use]
pub fn interval_range(first: Interval, last: Interval) -> String {
    if first == last {
        first.to_string()
    } else {
        format!("{first} to {last}")
    }
}

/// Quotes an argument for a POSIX shell, if it needs that.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_+=:,./@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Replaces each command that a message suggests, such as `` `runi run orders` ``. `rewrite` gets
/// and returns a command without its backticks.
#[must_use]
pub fn rewrite_commands(message: &str, rewrite: impl Fn(&str) -> String) -> String {
    let mut rewritten = String::with_capacity(message.len());
    let mut rest = message;
    while let Some(start) = rest.find("`runi ") {
        let (before, quoted) = rest.split_at(start + 1);
        let Some((command, after)) = quoted.split_once('`') else {
            break;
        };

        rewritten.extend([before, &rewrite(command), "`"]);
        rest = after;
    }
    rewritten + rest
}

/// Formats a number with thousands separators: `1,234,567`.
#[must_use]
pub fn number(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a size in decimal units: `512 B`, `1.2 MB`.
#[must_use]
pub fn bytes(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.2} GB", bytes as f64 / 1e9),
    }
}

/// Formats milliseconds: `850 ms`, `12.3 s`, `4m 05s`.
#[must_use]
pub fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..60_000 => format!("{:.1} s", ms as f64 / 1_000.0),
        _ => format!("{}m {:02}s", ms / 60_000, ms / 1_000 % 60),
    }
}

/// Formats seconds in a single, coarse unit: `45s`, `12m`, `5h`, `3d`.
#[must_use]
pub fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}
