//! Keys and references between contracts.

family! {
    'K' "Keys and references", group: Quality, scope: Compatibility;

    /// The key defines what one row represents. With another key, joins on the old key silently
    /// duplicate or lose rows, sums count rows twice, and old rows may have duplicates of the new
    /// key. In effect, this is a new dataset: give it its own name, and deprecate this contract.
    K001 "key-changed": Breaking, Breaking, "the columns of `@key` changed",
        when "the contract had no key before": Compatible, Breaking,
        when "the contract had no key before, and the new one has `on_fail=warn`": Compatible, Compatible,
        when "the contract no longer has a key": Breaking, Compatible,
        when "the contract no longer has a key, and the old one had `on_fail=warn`": Compatible, Compatible,
        other_tools: "datacontract-cli: a changed composite key breaks both sides. Avro, \
             Confluent and buf have no keys.";

    /// A key is a set of columns: their order does not decide which rows are duplicates. It matters
    /// only to consumers that use the same order for an index or for sorting.
    K002 "key-reordered": Compatible, Compatible, "the columns of `@key` were reordered",
        bump: Patch,
        other_tools: "datacontract-cli agrees.";

    /// With a reference, consumers can join without losing rows. Removing it breaks consumers,
    /// because their joins may now lose rows. Adding one breaks producers, because rows are
    /// quarantined if the other contract does not have their value. Changing the target does both.
    K003 "reference-changed": Breaking, Breaking,
        "a `@references` was added, removed or now has another target",
        when "the reference was added": Compatible, Breaking,
        when "it was added with `on_fail=warn`": Compatible, Compatible,
        when "the reference was removed": Breaking, Compatible,
        when "it was removed and had `on_fail=warn`": Compatible, Compatible,
        other_tools: "datacontract-cli `relationship-changed` agrees. Avro, Confluent and buf \
             have no references.";

    /// With `reject_all`, all rows that share a key are quarantined; with `keep_first`, the first
    /// valid one by file and row is kept. After a change to `keep_first`, consumers see rows that
    /// used to be quarantined, and which ones depends on the order of the files. After a change to
    /// `reject_all`, rows that used to be kept are quarantined.
    K004 "duplicates-changed": Review, Breaking, "the `duplicates=` of a `@key` changed",
        when "from `reject_all` to `keep_first`": Review, Compatible,
        other_tools: "None compares it.";
}
