//! All tests of the crate are in one binary, because each binary links the whole engine.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod code;
mod formats;
mod generate;
#[cfg(feature = "import-go")]
mod pages;
mod schemas;

use runi_lang::syntax::{FileKind, parse};
use runi_model::contract::Contract;

/// Parses contracts.
fn contracts(text: &str) -> Vec<Contract> {
    let (file, problems) =
        runi_lang::lower::contracts("test.contract", &parse(text, FileKind::Contract));
    assert!(problems.is_empty(), "{problems:?}\n{text}");
    file.contracts
}
