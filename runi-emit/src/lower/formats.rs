//! The formats of `@format`, as in `runi-engine/src/rules/format.rs`.

use super::cells::from_text;
use crate::dialect::ScriptDialect;
use crate::quote::texts;
use crate::translate::matches;
use crate::{EmitResult, Unsupported};
use runi_engine::rules::{COUNTRIES, CURRENCIES};
use runi_model::types::DataType;

const LABEL: &str = "[0-9A-Za-z]([0-9A-Za-z-]{0,61}[0-9A-Za-z])?";
const ATOM: &str = "[0-9A-Za-z!#$%&'*+/=?^_`{|}~-]+";
const BYTE: &str = "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])";
const NUMBER: &str = "(0|[1-9][0-9]*)";

/// A condition that is true if a non-null string has the format.
pub(super) fn has_format(
    dialect: &dyn ScriptDialect,
    text: &str,
    format: &str,
) -> EmitResult<String> {
    let is = |pattern: &str| matches(dialect, text, &format!("^(?:{pattern})$"));
    let both = |pattern: &str, check: String| {
        Ok(format!(
            "case when {} then {check} else false end",
            is(pattern)?
        ))
    };
    let countries = texts(COUNTRIES.iter().copied());

    match format {
        "email" => both(
            &format!(r"{ATOM}(\.{ATOM})*@{LABEL}(\.{LABEL})+"),
            format!("length({text}) <= 254 and strpos({text}, '@') <= 65"),
        ),
        "hostname" => both(
            &format!(r"{LABEL}(\.{LABEL})*"),
            format!("length({text}) <= 253"),
        ),
        "uuid" => is("[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}"),
        "uri" => {
            is(r"[A-Za-z][0-9A-Za-z+.-]*:(%[0-9A-Fa-f]{2}|[0-9A-Za-z._~:/?#\[\]@!$&'()*+,;=-])+")
        }
        "ipv4" => is(&format!(r"{BYTE}(\.{BYTE}){{3}}")),
        "date" => Ok(format!(
            "({} is not null)",
            from_text(dialect, text, &DataType::Date)?
        )),
        "iso4217" => Ok(format!(
            "({text} in ({}))",
            texts(CURRENCIES.iter().copied())
        )),
        "iso3166" => Ok(format!("({text} in ({countries}))")),
        "isin" => both(
            "[A-Z]{2}[0-9A-Z]{9}[0-9]",
            format!("runi_sql.luhn(runi_sql.digits({text}))"),
        ),
        "lei" => both(
            "[0-9A-Z]{18}[0-9]{2}",
            format!("runi_sql.mod97(runi_sql.digits({text})) = 1"),
        ),
        "bic" => both(
            "[0-9A-Z]{8}([0-9A-Z]{3})?",
            format!("substr({text}, 5, 2) in ({countries}, 'XK')"),
        ),
        "iban" => both(
            "[A-Z]{2}[0-9]{2}[0-9A-Z]{11,30}",
            format!(
                "left({text}, 2) in ({countries}, 'XK') and \
                 runi_sql.mod97(runi_sql.digits(substr({text}, 5) || left({text}, 4))) = 1"
            ),
        ),
        "luhn" => both("[0-9]{2,}", format!("runi_sql.luhn({text})")),
        "sin" => both(
            "[0-9]{9}|[0-9]{3}( [0-9]{3}){2}|[0-9]{3}(-[0-9]{3}){2}",
            format!(
                "translate({text}, '0 -', '') <> '' and runi_sql.luhn(translate({text}, ' -', ''))"
            ),
        ),
        "semver" => {
            let label = format!("({NUMBER}|[0-9]*[A-Za-z-][0-9A-Za-z-]*)");
            let word = "[0-9A-Za-z-]+";
            is(&format!(
                r"{NUMBER}(\.{NUMBER}){{2}}(-{label}(\.{label})*)?(\+{word}(\.{word})*)?"
            ))
        }
        _ => Err(Unsupported::new(format!("`@format({format})`"))),
    }
}
