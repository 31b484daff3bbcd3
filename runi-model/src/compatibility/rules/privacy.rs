//! Sensitive values that reach new locations, found in the plans of both versions.

family! {
    'M' "Privacy of outputs", group: Governance, scope: Policy;

    /// The column contains personal or otherwise labeled data, and the new contract, or the
    /// `policy` of the herd, uses a weaker mask or none. From strongest to weakest: `null` and
    /// `redact`, then `hash` and `tokenise`, then `partial` and `generalise`, then no mask.
    /// `encrypt` is only weaker than `null` and `redact`. Changes within one contract are reported
    /// by the `G` rules.
    M001 "sink-masks-less": Review, Compatible, "a sink masks a sensitive column less, because it \
         has another contract, or because the herd's policy changed",
        level: Deny;

    /// The contract of the sink declares the label of the column and who may read it, so the
    /// compiler accepts it, but a person has to approve that it is new. Runi follows columns
    /// through every expression and join, so it finds renamed and computed columns as well.
    M002 "label-reaches-sink": Review, Compatible,
        "a sensitive column now reaches a sink without a mask",
        level: Deny;

    /// Keyed hashes and tokens can be joined across outputs that use the same key, and a partial or
    /// coarser value may be enough to identify somebody. `null` and `redact` leave nothing and are
    /// not reported.
    M003 "masked-label-reaches-sink": Review, Compatible,
        "a sensitive column now reaches a sink with a mask";

    /// The quarantine masks sensitive cells, but it contains whole rows with their positions in the
    /// source, and keeps them as long as its files exist. Check who may read that location.
    M004 "label-reaches-quarantine": Review, Compatible,
        "rows with a sensitive column now reach a quarantine sink";

    /// The herd lets the quarantine keep rows as they were read, without any mask. It contains
    /// every sensitive value of every invalid row in plain text.
    M005 "raw-rows-reach-quarantine": Review, Compatible, "a quarantine sink now contains raw rows",
        level: Deny;

    /// The herd defines the key of keyed masks, the permissions and the limits. With another key,
    /// the same value gets another hash or token, so new output does not join with old output or
    /// with that of other scenarios. The key also changes when the herd's own `key`, an
    /// environment's `mask_key`, or the location of its secret changes. The keys of `encrypt` may
    /// change at any time.
    M006 "herd-changed": Review, Compatible, "a scenario belongs to another herd, or its keyed \
         masks get another key",
        when "keyed masks get another key": Breaking, Compatible;

    /// What the step computes from the sensitive field may now leave without a mask. Runi does not
    /// judge the reason, so a person has to: does it hold for every value, also for rare ones, and
    /// is the named person or role responsible for this data? The same applies to small groups that
    /// are no longer left out.
    M007 "release-changed": Review, Compatible, "a `@release` was added or changed, or its step \
         computes something else, or a `@min_group` was removed or lowered",
        level: Deny;
}
