//! Changed meaning of values whose type stays the same.

family! {
    'S' "Meaning", group: Semantics, scope: Compatibility;

    /// Cents became euros, or meters became feet: every number is wrong by a factor, and no check
    /// of types, ranges or shapes notices. It breaks both sides, because old rows have the old unit
    /// and the contract now claims the new one. Add a field whose name contains the unit, and
    /// deprecate this one.
    S001 "unit-changed": Breaking, Breaking, "a `@unit` changed",
        when "there was no unit before, so somebody has to confirm that the values always had \
             this one": Review, Review,
        when "the unit was removed": Review, Compatible,
        other_tools: "None compares it; ODCS 3.2 has `semanticType` and datacontract-cli does \
             not compare it.";

    /// The values are still text, but they mean something else: a BIC instead of an IBAN, a URI
    /// instead of a UUID. Consumers that parse them fail, and old rows break the new rule. Add a
    /// field for the new format. Adding or removing a format is `C001` or `C002`.
    S002 "format-changed": Breaking, Breaking, "a `@format` was replaced by another",
        other_tools: "datacontract-cli: INFO, untested; Avro's logical types over text are \
             ignored on reading.";

    /// Nothing that Runi can check has changed. It is listed so that reviewers can tell whether the
    /// description became clearer or gives the data another meaning, which deserves a version of
    /// its own.
    S003 "description-changed": Compatible, Compatible, "only a description changed",
        bump: Patch,
        other_tools: "All agree: no break.";
}
