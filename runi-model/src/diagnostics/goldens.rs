//! Errors about the files of goldens. Only a test reads them, so `runi check` reports none of
//! these.

codes! {
    MISSING = "E1401", "golden-missing", Error;
    /// The columns or the types of a golden are not those of the output.
    OTHER_SCHEMA = "E1402", "golden-of-another-schema", Error;
    EMPTY = "E1403", "golden-empty", Error;
    UNREADABLE = "E1404", "golden-unreadable", Error;
    /// The file of `before=` has rows that the table could not have.
    BAD_BEFORE = "E1405", "golden-bad-before", Error;
    /// Two rows have the same values in the columns of `key=`.
    REPEATED_KEY = "E1406", "golden-repeated-key", Error;
}
