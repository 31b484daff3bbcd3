//! Contracts from Go and Rust sources.

#[cfg(feature = "import-go")]
mod go;
mod hostile;
mod rust;
mod support;
