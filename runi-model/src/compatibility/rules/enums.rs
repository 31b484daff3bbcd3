//! The listed values of an enum change.

family! {
    'E' "Enums", group: Schema, scope: Compatibility;

    /// Consumers know the full list, and many depend on it: with a `case` without an `else`, a
    /// generated enum type, or a dashboard with three colors. They ignore the new value or fail on
    /// it. Producers are not affected. If `@enum_policy(on_fail=warn)` allows other values, the
    /// enum is not closed, and adding a value is `E002`.
    E001 "enum-value-added": Breaking, Compatible, "a value was added to a closed enum",
        other_tools: "Avro: an old reader without an enum default fails on the new symbol; \
             Confluent has let this pass FORWARD (schema-registry#601, #880). datacontract-cli: \
             breaking for consumers. buf lets enums grow.";

    /// The old contract counted unlisted values but kept their rows (`@enum_policy(on_fail=warn)`),
    /// so consumers already had to expect them. Listing one more value does not break anything.
    E002 "open-enum-value-added": Compatible, Compatible,
        "a value was added to an enum that allows other values",
        other_tools: "Avro 1.9 and later: an enum with a default; proto3 enums are open, and buf \
             lets them grow.";

    /// Rows that contain the value, and producers that send it, break the contract. Consumers only
    /// handle a case that no longer occurs. `runi diff --with-data` counts the rows that contain
    /// the value. Stop writing it first, and remove it once no row contains it; or keep it in the
    /// list for the old rows.
    E003 "enum-value-removed": Compatible, Breaking, "a value was removed from an enum",
        when "the enum allows other values": Compatible, Compatible,
        other_tools: "buf: ENUM_VALUE_NO_DELETE; Avro: old data with the symbol cannot be read \
             unless the reader's enum has a default; datacontract-cli: breaking for producers.";

    /// Values are compared as text, so a different spelling is a different value, even if only the
    /// case differs: consumers get a value that they do not know, and old rows contain one that is
    /// no longer listed. Add the new spelling, convert the rows, then remove the old one; or
    /// translate in a step and keep the contract.
    E004 "enum-value-renamed": Breaking, Breaking,
        "a value of an enum was replaced by another one at the same position",
        when "the old enum allowed other values": Compatible, Breaking,
        when "the new enum allows other values": Breaking, Compatible,
        when "both enums allow other values": Compatible, Compatible,
        other_tools: "buf: ENUM_VALUE_SAME_NAME, as values have numbers; Avro: a removal and an \
             addition.";

    /// This is like adding every possible value at once: consumers that depend on the list get
    /// values that they do not know. Old rows and producers are not affected. If you need only a
    /// few more values, list them; to allow unknown values and count them, use
    /// `@enum_policy(on_fail=warn)`.
    E005 "enum-opened": Breaking, Compatible, "an enum became a `string`",
        when "the enum allowed other values": Compatible, Compatible,
        other_tools: "Avro: enum and string are different types and do not promote; \
             datacontract-cli: a loosened constraint, breaking for consumers.";

    /// Any text used to be valid, and now only listed values are: old rows and producers with other
    /// values break the contract. Consumers still get text, with fewer distinct values.
    /// `runi diff --with-data` counts the rows with an unlisted value. Start with
    /// `@enum_policy(on_fail=warn)`, which counts such rows and keeps them.
    E006 "text-closed-to-enum": Compatible, Breaking, "a `string` became an enum",
        when "the enum allows other values": Compatible, Compatible,
        other_tools: "Avro rejects it both ways; datacontract-cli: a tightened constraint, \
             breaking for producers.";

    /// Values are text and sort as text, so their order in the contract has no effect. Formats that
    /// store values as numbers, such as Protobuf or a hand-written Arrow dictionary, take the
    /// numbers from elsewhere: if you export to one, check that the numbers stay the same.
    E007 "enum-reordered": Compatible, Compatible, "the values of an enum were reordered",
        bump: Patch,
        other_tools: "Avro resolves symbols by name; buf identifies values by number.";
}
