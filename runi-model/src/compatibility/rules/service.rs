//! How fresh rows are, and how long they are kept.

family! {
    'L' "Service levels", group: Service, scope: Compatibility;

    /// Consumers rely on it: if rows may be older than before, or the limit is removed, reports may
    /// show outdated numbers. Producers have to confirm that they can meet a stricter limit.
    /// Another column contains another time, which affects both.
    L001 "freshness-changed": Breaking, Review, "`@freshness` was added, removed, moved to another \
         column, tightened or loosened",
        when "it was added or tightened": Compatible, Review,
        when "it was removed or loosened": Breaking, Compatible,
        other_tools: "datacontract-cli grades it only where `element` is set, else INFO. No \
             other tool has it.";

    /// Consumers can no longer get rows that they could get before: comparisons with last year,
    /// backfills and audits fail or, worse, give a result from less data. Producers are not
    /// affected. Tell the consumers, and if they need the history, keep an archive under its own
    /// contract.
    L002 "retention-shortened": Breaking, Compatible, "`@retention` was added or became shorter",
        other_tools: "datacontract-cli: INFO. No other tool has it.";

    /// Consumers only benefit. The team that stores the rows has to review the change: longer
    /// storage costs money, and for personal data it needs a justification.
    L003 "retention-extended": Compatible, Review, "`@retention` was removed or became longer",
        other_tools: "datacontract-cli: INFO. No other tool has it.";
}
