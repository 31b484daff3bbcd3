//! Guesses a contract from the statistics of a sample.

use super::{SampleStatistics, SampledColumn, json, value};
use crate::import::{ImportInput, ImportOptions, key};
use crate::loss::{ImportNote, ImportedContracts};
use runi_model::contract::{Contract, Field};
use runi_model::text::{plural, quoted};
use runi_model::types::DataType;
use std::collections::HashMap;

/// With fewer rows, only types are guessed.
const MIN_ROWS: u64 = 20;
/// An enum has at most this many values …
const MAX_ENUM_VALUES: usize = 12;
/// … each value occurs at least this often on average …
const MIN_ROWS_PER_VALUE: u64 = 20;
/// … and there are at least this many rows.
const MIN_ENUM_ROWS: u64 = 200;
/// The maximum length of a key value, in characters.
const MAX_KEY_LENGTH: usize = 64;

/// Guesses the contract of a sample.
pub(super) fn guess(
    mut sample: SampleStatistics,
    name: &str,
    input: &ImportInput<'_>,
) -> ImportedContracts {
    let mut contract = sample
        .declared
        .take()
        .unwrap_or_else(|| Contract::new(name));
    if contract.name.is_empty() {
        name.clone_into(&mut contract.name);
    }

    let nulls = null_words(&sample);
    let remarks = sample_remarks(&sample, &nulls, input.name);
    let mut notes: Vec<ImportNote> = remarks
        .into_iter()
        .map(|message| ImportNote {
            at: contract.name.clone(),
            message,
        })
        .collect();

    let declared_fields = std::mem::take(&mut contract.fields);
    let declared_fields: HashMap<&str, &Field> = declared_fields
        .iter()
        .map(|field| (field.name.as_str(), field))
        .collect();
    let mut unique: Vec<&str> = Vec::new();
    for column in &sample.columns {
        let declared = declared_fields.get(column.name.as_str()).copied();
        let guess = guess_field(&sample, column, declared, &nulls, input.options);
        if guess.is_unique {
            unique.push(&column.name);
        }
        notes.push(ImportNote {
            at: format!("{}.{}", contract.name, column.name),
            message: guess.remarks.join("; "),
        });
        contract.fields.push(guess.field);
    }

    if contract.keys.is_empty() && !sample.is_partial {
        // The names of people are only unique by chance.
        let first = sample.columns.first().map(|column| column.name.as_str());
        let first = first.filter(|name| value::personal_data(name, None) != Some("name"));
        let column = unique
            .iter()
            .find(|name| looks_like_key(name))
            .or_else(|| unique.first().filter(|name| Some(**name) == first));
        contract
            .keys
            .extend(column.map(|name| key(vec![(*name).to_owned()], true)));
    }

    ImportedContracts {
        contracts: vec![contract],
        losses: sample.losses,
        notes,
        nulls,
        arguments: Vec::new(),
    }
}

/// The words that mean null in a CSV file.
fn null_words(sample: &SampleStatistics) -> Vec<String> {
    let mut nulls: Vec<String> = Vec::new();
    if sample.is_json {
        return nulls;
    }
    for word in sample
        .columns
        .iter()
        .filter(|column| column.declared.is_none())
        .flat_map(|column| column.profile.nulls())
    {
        if !nulls.contains(&word) {
            nulls.push(word);
        }
    }
    nulls
}

/// Remarks about the sample as a whole.
fn sample_remarks(sample: &SampleStatistics, nulls: &[String], source: &str) -> Vec<String> {
    let rows = sample.rows;
    let read = if sample.is_partial {
        format!("the first {rows} rows")
    } else {
        format!("all {rows} rows")
    };
    let file = source.rsplit('/').next().unwrap_or(source);
    let files = match sample.other_files {
        0 => format!("`{file}`"),
        others => format!("`{file}` and {}", plural(others, "other file")),
    };
    let mut remarks = vec![format!(
        "guessed from {read} of {files}; other data can differ, so review every line"
    )];

    if rows < MIN_ROWS {
        remarks.push("too few rows to guess required fields, keys and enums".to_owned());
    }
    if sample.malformed > 0 {
        remarks.push(format!(
            "records that could not be parsed: {}",
            sample.malformed
        ));
    }
    remarks.extend(sample.remarks.iter().cloned());
    if !nulls.is_empty() {
        let option = format!("nulls=\"{}\"", nulls.join("|"));
        remarks.push(format!(
            "null is written as {}; set `{option}` in the source",
            quoted(nulls)
        ));
    }

    remarks
}

struct GuessedField {
    field: Field,
    remarks: Vec<String>,
    is_unique: bool,
}

/// Guesses a field. `declared` is the field in the schema of the file, if it has one.
fn guess_field(
    sample: &SampleStatistics,
    column: &SampledColumn,
    declared: Option<&Field>,
    nulls: &[String],
    options: &ImportOptions,
) -> GuessedField {
    let profile = &column.profile;
    let values = if column.declared.is_some() || sample.is_json {
        column.present
    } else {
        profile.values(nulls)
    };
    let missing = sample.rows.saturating_sub(values);
    let mut remarks = vec![presence_remark(values, sample.rows)];
    let (ty, type_remarks) = match &column.declared {
        Some(ty) => (
            declared.map_or_else(|| ty.clone(), |field| field.ty.clone()),
            Vec::new(),
        ),
        None if sample.is_json => json::guess_type(column),
        None => profile.guess_type(),
    };
    remarks.extend(type_remarks);
    let mut field = declared
        .cloned()
        .unwrap_or_else(|| Field::new(&column.name, DataType::String));
    field.ty = ty;

    let format = profile
        .format(nulls)
        .filter(|_| field.ty == DataType::String && values > 0);
    let personal_data = value::personal_data(&column.name, format);
    // Any column can have personal data, so only the user can allow values.
    let shows_values =
        options.values && personal_data.is_none() && !options.sensitive.contains(&column.name);
    if let Some((min, max)) = profile
        .range
        .filter(|_| field.ty.is_integer() && shows_values)
    {
        remarks.push(format!("{min} to {max}"));
    }
    let possible_nulls = profile.possible_nulls(nulls);
    if !possible_nulls.is_empty() {
        remarks.push(format!("{} may mean null", quoted(&possible_nulls)));
    }
    let has_all_values = missing == 0 && possible_nulls.is_empty();
    let has_enough_rows = sample.rows >= MIN_ROWS && !sample.is_partial;
    if has_enough_rows && has_all_values && field.rules.required.is_none() {
        field.rules.required = Some(None);
    }
    if let Some(format) = format {
        remarks.push(format!("every value has the format `{format}`"));
        if has_enough_rows && values >= MIN_ROWS && field.rules.format.is_none() && format != "ipv4"
        {
            field.rules.format = Some((format.to_owned(), None));
        }
    }
    if field.ty == DataType::String
        && personal_data.is_none()
        && format.is_none()
        && let Some(words) = profile
            .distinct_values(nulls)
            .filter(|words| can_be_enum(words))
    {
        remarks.push(format!("{} distinct values", words.len()));
        if has_enough_rows
            && values >= MIN_ENUM_ROWS
            && values / words.len() as u64 >= MIN_ROWS_PER_VALUE
        {
            match shows_values {
                true => field.ty = DataType::Enum(words),
                false if options.sensitive.contains(&column.name) => {}
                false => remarks.push("`runi contract gen --values` makes it an enum".to_owned()),
            }
        }
    }
    if let Some(kind) = personal_data {
        remarks.push(format!(
            "looks like personal data; consider `@pii({kind})` and a mask"
        ));
    }
    let can_be_key = (field.ty.is_integer() || field.ty == DataType::String)
        && profile.max_length <= MAX_KEY_LENGTH;
    let is_unique =
        can_be_key && sample.rows >= MIN_ROWS && has_all_values && profile.is_unique(nulls);
    if is_unique {
        remarks.push("no value occurs twice".to_owned());
    }
    GuessedField {
        field,
        remarks,
        is_unique,
    }
}

/// Describes how many of the rows have a value.
fn presence_remark(values: u64, rows: u64) -> String {
    match (rows.saturating_sub(values), values) {
        (_, 0) => "no row has a value".to_owned(),
        (0, _) => "every row has a value".to_owned(),
        (missing, _) => format!(
            "rows without a value: {missing} ({})",
            percentage(missing, rows)
        ),
    }
}

/// Whether these distinct values look like those of an enum: short words, and not only numbers.
fn can_be_enum(words: &[String]) -> bool {
    let is_short = |word: &String| {
        !word.is_empty() && word.chars().count() <= 32 && !word.chars().any(char::is_control)
    };
    let is_number = |word: &String| word.bytes().all(|byte| byte.is_ascii_digit());
    (2..=MAX_ENUM_VALUES).contains(&words.len())
        && words.iter().all(is_short)
        && !words.iter().all(is_number)
}

fn looks_like_key(name: &str) -> bool {
    let name = name.to_lowercase();
    name.ends_with("num")
        || ["id", "key", "code", "uuid"]
            .iter()
            .any(|word| name == *word || name.ends_with(&format!("_{word}")))
}

/// A percentage such as `99.98 %`. It is rounded down, so that 100 % means all rows.
pub(super) fn percentage(part: u64, all: u64) -> String {
    let hundredths = part.saturating_mul(10_000) / all.max(1);
    format!("{}.{:02} %", hundredths / 100, hundredths % 100)
}
