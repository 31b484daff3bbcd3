//! Errors and error formatting that all crates share.

use crate::diagnostics::run::MISSING_FEATURE;
use std::error::Error;

/// An operation needs a cargo feature that this binary was built without.
///
/// The message includes the command that fixes it, so it can be wrapped as it is.
///
/// ```
/// use runi_model::error::MissingFeature;
///
/// let error = MissingFeature::new("wasm", "WebAssembly plugins");
/// assert!(error.to_string().contains("--features wasm"));
/// assert_eq!(error.code(), "E0830");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this build does not support {capability}, because it lacks the cargo feature `{feature}`; \
     in Runi's source directory, run `cargo install --locked --path runi-cli --features {feature}`"
)]
pub struct MissingFeature {
    feature: &'static str,
    capability: &'static str,
}

impl MissingFeature {
    /// `feature` is a cargo feature of `runi-cli`. `capability` says what it enables, such as
    /// "Kafka topics".
    #[must_use]
    pub const fn new(feature: &'static str, capability: &'static str) -> Self {
        Self {
            feature,
            capability,
        }
    }

    /// The error code, for `runi explain`.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        MISSING_FEATURE.id
    }
}

/// Formats an error with its chain of causes, skipping those that the message already includes.
#[must_use]
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}
