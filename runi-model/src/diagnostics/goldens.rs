//! Errors in golden files. Only tests read these files, so `runi check` reports none of them.

codes! {
    MISSING = "E1401", "golden-missing", Error;
    /// A golden's columns or types differ from the output's.
    OTHER_SCHEMA = "E1402", "golden-of-another-schema", Error;
    EMPTY = "E1403", "golden-empty", Error;
    UNREADABLE = "E1404", "golden-unreadable", Error;
    /// The file of `before=` has rows that the table could not have.
    BAD_BEFORE = "E1405", "golden-bad-before", Error;
    /// Two rows have the same values in the columns of `key=`.
    REPEATED_KEY = "E1406", "golden-repeated-key", Error;
}
