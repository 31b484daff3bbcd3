//! The conditions on single values become stricter or weaker.

family! {
    'C' "Constraints", group: Quality, scope: Compatibility;

    /// Values that used to be valid now break the contract. `on_fail` decides what happens to their
    /// rows: `quarantine` (the default) keeps them out of the output, `fail` fails the run, and
    /// `warn` only counts them. Consumers only benefit. Bounds are compared as exact numbers, days
    /// and instants: `min=0, exclusive=true` and `min=1` are the same for whole numbers, and a
    /// bound that the type implies does not count. Patterns are compared by the strings that they
    /// match: `a|b` and `[ab]` are the same, and the message contains a string that is now
    /// rejected. `runi diff --with-data` counts the rows that would be quarantined. Repair them
    /// first.
    C001 "constraint-tightened": Compatible, Breaking,
        "a range, length, pattern, format or uniqueness \
         was added or became stricter",
        when "the rule has `on_fail=warn`": Compatible, Compatible,
        other_tools: "datacontract-cli `validation-constraint-changed` agrees; dbt enforces \
             constraints and compares none; Avro, Confluent and buf have no constraints to \
             compare (protovalidate rules are options, which buf leaves out).";

    /// Consumers may rely on the constraint: they divide by a price above zero, join on a unique
    /// column, or store a three-letter code in three bytes. Now other values can occur. Producers
    /// are not affected. If no consumer relies on it, set `C002` to `warn` in `Runi.toml`, or
    /// accept the change here.
    C002 "constraint-loosened": Breaking, Compatible,
        "a range, length, pattern, format or uniqueness \
         was removed or became weaker",
        when "the old rule had `on_fail=warn`": Compatible, Compatible,
        other_tools: "datacontract-cli `validation-constraint-changed` agrees; dbt: removing an \
             enforced constraint is a breaking change.";

    /// Patterns are compared by the strings that they match: matching fewer is `C001`, matching
    /// more is `C002`, doing both is reported as both, and matching the same strings is not a
    /// change. Runi cannot compare patterns that look at neighboring characters (`\b`, `(?m:^)`) or
    /// have very large repetitions. The new pattern may then match more, fewer or other strings
    /// than the old one. `runi diff --with-data` counts the rows that it rejects, which settles
    /// this for producers. Ask the consumers whether they can handle other strings.
    C003 "pattern-changed": Review, Review, "a pattern was replaced by another, and Runi cannot \
         tell which of them matches more",
        other_tools: "datacontract-cli: UNDETERMINED.";
}
