//! Writes contracts as text that [`crate::lower`] reads as the same value.
//!
//! The text is formatted and parsed again before it is returned. A value that the language cannot
//! express (a name with a line end, a `"""` in a docstring) is therefore an error, and never a file
//! with another meaning.

mod contract;
mod difference;
mod text;

pub use text::{argument, prose, text, words};

use super::{FileKind, fmt, parse};
use crate::lower;
use runi_model::contract::{Contract, Field};

/// A part of a contract that the language cannot express.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{at}` cannot be written in a contract: {why}")]
pub struct UnwritablePart {
    /// The part: `Trade`, `Trade.price`, `Trade @owner`.
    pub at: String,
    /// The reason.
    pub why: String,
}

impl UnwritablePart {
    fn new(at: impl Into<String>, why: impl Into<String>) -> Self {
        // A name may contain a line end, and the message must stay on one line.
        Self {
            at: words(&at.into()),
            why: why.into(),
        }
    }
}

/// The formatted text of a contract. Parsing it gives an equal contract.
///
/// # Errors
/// The first part that the language cannot express.
pub fn contract(contract: &Contract) -> Result<String, UnwritablePart> {
    file(std::slice::from_ref(contract))
}

/// A field's line, without indentation and alignment.
///
/// # Errors
/// The field has a part that the language cannot express.
pub fn field(field: &Field) -> Result<String, UnwritablePart> {
    let text = contract(&Contract {
        fields: vec![field.clone()],
        ..Contract::new("C")
    })?;
    Ok(text.lines().last().unwrap_or_default().trim().to_owned())
}

/// The formatted text of a file with several contracts.
///
/// # Errors
/// The first part that the language cannot express; two contracts with the same name.
pub fn file(contracts: &[Contract]) -> Result<String, UnwritablePart> {
    let mut plain = String::new();
    for contract in contracts {
        contract::write(&mut plain, contract)?;
    }
    let text = fmt::format(&plain, FileKind::Contract);
    let (read, diagnostics) = lower::contracts("", &parse(&text, FileKind::Contract));
    difference::check(contracts, &read.contracts)?;
    match diagnostics.first() {
        None => Ok(text),
        Some(problem) => {
            let line = problem
                .span
                .text_range()
                .and_then(|range| text.get(..usize::from(range.start())));
            let line = line.map_or(0, |before| before.matches('\n').count());
            let at = text.lines().nth(line).unwrap_or_default().trim();
            Err(UnwritablePart::new(at, problem.message.clone()))
        }
    }
}
