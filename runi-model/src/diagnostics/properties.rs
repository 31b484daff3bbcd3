//! What `runi test --properties` finds. Only synthetic rows show these, so `runi check` reports
//! none of them.

codes! {
    /// An expression cannot be evaluated for valid rows, or a `select` fails on them.
    FAILS = "E1601", "fails-on-valid-rows", Error;
    /// An `@assert` that compares counts is false, or the row counts of a stage do not balance.
    UNACCOUNTED = "E1602", "rows-not-accounted-for", Error;
    BROKEN_PROMISE = "E1603", "promise-broken", Error;
    /// Valid input gives rows that break the contract of a step or a sink.
    BROKEN_CONTRACT = "E1604", "contract-broken", Error;
    DEPENDS_ON_ORDER = "E1605", "depends-on-order", Error;
    SECOND_RUN_DIFFERS = "E1606", "second-run-differs", Error;
    DEPENDS_ON_SENSITIVE = "E1607", "depends-on-sensitive-cells", Error;
}
