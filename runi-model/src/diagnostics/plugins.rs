//! Plugin errors. The compiler reports `E2301`; the others occur at run time.

use crate::diagnostic::{Diagnostic, DiagnosticSpan};

codes! {
    INVALID_PLUGIN = "E2301", "invalid-plugin", Error;
    /// The user has not allowed the plugin's process to start.
    PLUGIN_NOT_ALLOWED = "E2302", "plugin-not-allowed", Error;
    PLUGIN_FAILED = "E2303", "plugin-failed", Error;
    PLUGIN_LIMIT = "E2304", "plugin-exceeds-limit", Error;
    /// The result does not match the plugin's signature.
    PLUGIN_RESULT = "E2305", "wrong-result-of-plugin", Error;
}

#[must_use]
pub fn invalid_plugin(span: DiagnosticSpan, message: String, help: &str) -> Diagnostic {
    Diagnostic::new(&INVALID_PLUGIN, span, message).with_help(help)
}
