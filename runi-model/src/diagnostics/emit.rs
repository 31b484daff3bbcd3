//! What `runi compile --emit` cannot express.

codes! {
    /// The rows would differ from those of a run, so the scenario is rejected.
    INEXPRESSIBLE = "E1701", "cannot-be-emitted", Error;
    MASK = "E1702", "mask-cannot-be-emitted", Error;
    REJECTED_INPUT = "E1703", "input-was-not-emitted", Error;
    /// The scenario is emitted without something that does not change its rows.
    LEFT_OUT = "W1704", "not-emitted", Warning;
    TABLE_TO_FILL = "W1705", "table-to-fill", Warning;
}
