//! Parses the `external_location` of a dbt-duckdb source: a path, or a call such as
//! `read_csv('a.csv', header=true)`.

use sqlparser::dialect::DuckDbDialect;
use sqlparser::tokenizer::{Token, Tokenizer};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExternalFormat {
    Csv { delimiter: Option<u8> },
    Json,
    Parquet,
}

/// The file that a source reads.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ExternalFile {
    /// Relative to the project. It can have wildcards.
    pub(super) path: String,
    pub(super) format: ExternalFormat,
}

/// Why a location cannot be imported. A location can contain a password, so no message quotes it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnsupportedLocation {
    #[error(
        "its `external_location` does not name CSV, JSON or Parquet files in the project; point it \
         at a sample file, and change the path of the `@source` after the import"
    )]
    NotAFile,
    #[error(
        "its `external_location` has the option `{0}`, which cannot be imported with this value; \
         remove the option, or convert the file"
    )]
    Option(String),
}

impl ExternalFile {
    pub(super) fn parse(location: &str) -> Result<Self, UnsupportedLocation> {
        let tokens = Tokenizer::new(&DuckDbDialect {}, location).tokenize();
        let mut tokens = tokens.unwrap_or_default();
        tokens.retain(|token| !matches!(token, Token::Whitespace(_)));

        match tokens.as_slice() {
            [
                Token::Word(function),
                Token::LParen,
                Token::SingleQuotedString(path),
                options @ ..,
                Token::RParen,
            ] => Self::of_call(&function.value, path, options),
            [Token::SingleQuotedString(path)] => Self::of_path(path),
            _ => Self::of_path(location.trim()),
        }
    }

    fn of_path(path: &str) -> Result<Self, UnsupportedLocation> {
        let format = match path.rsplit_once('.').map(|(_, extension)| extension) {
            Some("csv") => ExternalFormat::Csv { delimiter: None },
            Some("json" | "jsonl" | "ndjson") => ExternalFormat::Json,
            Some("parquet") => ExternalFormat::Parquet,
            _ => return Err(UnsupportedLocation::NotAFile),
        };
        Self::new(path, format)
    }

    /// `options` are the tokens after the path, such as `, header = true`.
    fn of_call(function: &str, path: &str, options: &[Token]) -> Result<Self, UnsupportedLocation> {
        let mut format = match function.to_lowercase().trim_end_matches("_auto") {
            "read_csv" => ExternalFormat::Csv { delimiter: None },
            "read_json" | "read_ndjson" => ExternalFormat::Json,
            "read_parquet" | "parquet_scan" => ExternalFormat::Parquet,
            _ => return Err(UnsupportedLocation::NotAFile),
        };

        for option in options.split(|token| *token == Token::Comma) {
            let (name, value) = match option {
                [] => continue,
                [Token::Word(name), _, value] => (name, value_text(value)),
                [Token::Word(name), ..] => (name, String::new()),
                _ => return Err(UnsupportedLocation::NotAFile),
            };
            format = format.with_option(&name.value.to_lowercase(), &value)?;
        }
        Self::new(path, format)
    }

    fn new(path: &str, format: ExternalFormat) -> Result<Self, UnsupportedLocation> {
        // Otherwise, a project could have `.env` or `profiles.yml` copied into the workspace.
        let is_data = path.rsplit_once('.').is_some_and(|(_, extension)| {
            ["csv", "tsv", "txt", "json", "jsonl", "ndjson", "parquet"].contains(&extension)
        });
        if !is_data || path.contains("://") {
            return Err(UnsupportedLocation::NotAFile);
        }

        let format = match format {
            ExternalFormat::Csv { delimiter: None } if path.ends_with(".tsv") => {
                let delimiter = Some(b'\t');
                ExternalFormat::Csv { delimiter }
            }
            format => format,
        };
        let path = path.trim_start_matches("./").to_owned();
        Ok(Self { path, format })
    }
}

impl ExternalFormat {
    /// Accepts a delimiter, and the options that do not change the rows of a single file.
    fn with_option(self, name: &str, value: &str) -> Result<Self, UnsupportedLocation> {
        let is_true = value == "1" || value.eq_ignore_ascii_case("true");
        let is_false = value == "0" || value.eq_ignore_ascii_case("false");

        let delimiter = match (self, name, value.as_bytes()) {
            (Self::Csv { .. }, "delim" | "delimiter" | "sep", b"\\t") => b'\t',
            (Self::Csv { .. }, "delim" | "delimiter" | "sep", [delimiter]) => *delimiter,
            (Self::Csv { .. }, "quote" | "escape", b"\"")
            | (Self::Json, "format", b"auto" | b"array" | b"newline_delimited" | b"nd")
            | (_, "union_by_name" | "sample_size" | "parallel", _) => return Ok(self),
            (_, "header" | "auto_detect", _) if is_true => return Ok(self),
            (_, "filename" | "hive_partitioning" | "all_varchar" | "ignore_errors", _)
                if is_false =>
            {
                return Ok(self);
            }
            _ => return Err(UnsupportedLocation::Option(name.to_owned())),
        };
        Ok(Self::Csv {
            delimiter: Some(delimiter),
        })
    }
}

fn value_text(token: &Token) -> String {
    match token {
        Token::SingleQuotedString(text) => text.clone(),
        Token::Word(word) => word.value.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_or_a_call_names_a_file() {
        let csv = |delimiter: Option<u8>| ExternalFormat::Csv { delimiter };
        for (location, format) in [
            ("./d/a.csv", csv(None)),
            ("read_csv_auto('./d/a.csv', header=1)", csv(None)),
            (
                "READ_CSV('d/a.csv', header = True, sep=';')",
                csv(Some(b';')),
            ),
            ("read_csv('d/a.csv', delim='\\t')", csv(Some(b'\t'))),
            ("read_csv('d/a.csv', sample_size=-1)", csv(None)),
            ("'d/a.parquet'", ExternalFormat::Parquet),
            ("read_parquet('d/a.parquet')", ExternalFormat::Parquet),
            (
                "read_json('d/a.json', format='array')",
                ExternalFormat::Json,
            ),
        ] {
            let file = ExternalFile::parse(location).unwrap();
            assert_eq!(file.format, format, "{location}");
            assert!(file.path.starts_with("d/a."), "{location}");
        }
    }

    #[test]
    fn what_would_give_other_rows_is_rejected() {
        let option = |name: &str| UnsupportedLocation::Option(name.to_owned());
        for (location, reason) in [
            ("read_csv('a.csv', header=false)", option("header")),
            ("read_csv('a.csv', names=['a', 'b'])", option("names")),
            ("read_csv('.env')", UnsupportedLocation::NotAFile),
            ("s3://bucket/a.parquet", UnsupportedLocation::NotAFile),
            ("(select * from 'a.csv')", UnsupportedLocation::NotAFile),
        ] {
            assert_eq!(ExternalFile::parse(location), Err(reason), "{location}");
        }
    }
}
