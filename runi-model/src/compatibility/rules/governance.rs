//! Who may see which values, and how they are masked.

family! {
    'G' "Governance", group: Governance, scope: Policy;

    /// The values are the same, but they need more protection: access may be restricted and masks
    /// may be added, so consumers need a review. Existing rows stay unprotected. A `@mask` or
    /// `@access` on the field protects it from now on. Without one, every sink with this contract
    /// would still pass the value on, and the compiler rejects that until you declare one.
    G001 "sensitivity-raised": Review, Breaking,
        "`@pii` was added, or a `@classification` was raised",
        when "the field declares a mask or roles, or only a classification was raised": Review, Review,
        other_tools: "None compares it: datacontract-cli reports INFO, buf leaves options out \
             (buf#2064).";

    /// Without the label, the compiler no longer checks where the value goes, and personal data may
    /// reach every sink unmasked. Schema tools do not notice this. Runi denies it under every
    /// compatibility mode until a person accepts it:
    /// `@accept(G002, on=field, until=…, because="…", by="@who")`. CODEOWNERS defines who may do
    /// so.
    G002 "sensitivity-lowered": Breaking, Compatible,
        "`@pii` was removed, or a `@classification` was lowered or removed",
        other_tools: "datacontract-cli grades `classification: confidential` to `public` as \
             INFO. The others do not compare it.";

    /// Consumers in that role no longer get the value. That may be intended, but tell them before
    /// they get an error. Producers are not affected.
    G003 "access-narrowed": Breaking, Compatible,
        "a role was removed from `@access`, or `@access` was added",
        scope: Compatibility,
        other_tools: "None compares it; ODCS has `roles`.";

    /// More people can see a sensitive value. No consumer breaks, but such a change is easy to
    /// overlook in a review: Runi denies it under every compatibility mode until a person accepts
    /// it with an `@accept`.
    G004 "access-widened": Breaking, Compatible,
        "a role was added to `@access`, or `@access` was removed";

    /// From strongest to weakest: `null` and `redact` leave nothing; `hash` and `tokenise` still
    /// show which values are equal; `partial` and `generalise` leave a part of the value, more with
    /// a larger `keep=` or a finer `to=`. Runi denies a weaker mask under every compatibility mode
    /// until a person accepts it. Runi cannot tell whether `partial` or `generalise` shows more, so
    /// a change between them needs a review. So does one between `encrypt` and a mask other than
    /// `null` and `redact`: it shows nothing to most people, and the whole value to those who have
    /// the key.
    G005 "mask-weakened": Breaking, Compatible, "a `@mask` shows more of the value than before",
        when "between `partial` and `generalise`, or `encrypt` and a mask that leaves something": Review, Compatible,
        other_tools: "None has masks in the contract.";

    /// This is safer, but it breaks consumers: the column contains other values, and usually
    /// becomes text. Joins and filters on the old values find nothing. Producers are not affected,
    /// because masks are applied at the sinks. Rows that were written before do not change.
    G006 "mask-strengthened": Breaking, Compatible,
        "a `@mask` was added, or shows less of the value than before",
        scope: Compatibility,
        other_tools: "None has masks in the contract.";

    /// The value is written as it is. As long as the field has its label, the compiler accepts this
    /// only together with an `@access`. If the label was removed too, nothing protects the value.
    /// Runi denies the change under every compatibility mode until a person accepts it.
    G007 "mask-removed": Breaking, Compatible, "a `@mask` was removed",
        other_tools: "None has masks in the contract.";

    /// `hash` and `tokenise` both show which values are equal, but they replace a value by
    /// different strings, so joins between old and new rows find nothing. `null` and `redact` both
    /// leave nothing, but null and `***` are counted differently. Rewrite the old rows, or add a
    /// new field.
    G008 "mask-replaced": Breaking, Compatible,
        "a `@mask` was replaced by another one that is as strong",
        scope: Compatibility,
        other_tools: "None has masks in the contract.";

    /// Audits, retention and catalogs depend on these names. Removing one means that the regulation
    /// no longer applies to the data. The person who edits the file can rarely decide that, so Runi
    /// denies it under every compatibility mode until a person accepts it.
    G009 "compliance-removed": Breaking, Compatible, "a regulation was removed from `@compliance`";

    /// The data is the same, but the rules for using it may be different. Tell consumers and
    /// producers, because both may have to handle the data differently.
    G010 "compliance-added": Review, Review, "a regulation was added to `@compliance`";

    /// The masking policy of a herd depends on the category: the new one may require another mask,
    /// or none. The field keeps its label, so the compiler still checks where its values go, but
    /// somebody who knows the policy has to review the change.
    G011 "pii-category-changed": Review, Review, "the category of `@pii` changed";
}
