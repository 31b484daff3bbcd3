//! Errors of synthetic data.

codes! {
    /// No row was found that satisfies all rules of a contract.
    CONTRADICTION = "E1501", "no-row-found", Error;
    /// A key has fewer values than there are rows.
    TOO_FEW_VALUES = "E1502", "too-few-values", Error;
    TEXT_TOO_LONG = "E1503", "text-too-long-to-generate", Error;
    REFERENCE_CIRCLE = "E1504", "references-in-a-circle", Error;
}
