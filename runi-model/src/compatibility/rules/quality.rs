//! Rules over whole rows, and what happens to rows that break one.

family! {
    'Q' "Quality rules and policies", group: Quality, scope: Compatibility;

    /// Rows that used to be valid are quarantined or fail the run. Consumers only benefit. A rule
    /// is stricter when a condition was added with `and`, or when a threshold moved so that fewer
    /// rows pass; any other change is `Q005`. Count the rows that would be quarantined with
    /// `runi diff --with-data` before you merge, or start with `on_fail=warn`.
    Q001 "rule-tightened": Compatible, Breaking, "a `@rule` was added or became stricter",
        when "it has `on_fail=warn`, or has the same result as before where all new optional \
             fields are null": Compatible, Compatible,
        when "it was added, and the old rules imply it": Compatible, Compatible,
        other_tools: "datacontract-cli `QualityConstraintRule` agrees; dbt compares no data tests.";

    /// Rows that used to be quarantined now reach consumers. Runi cannot tell whether a consumer
    /// relied on the rule, and many rules protect the pipeline rather than its consumers, so by
    /// default this is a warning. If consumers may rely on the rules of your workspace, set
    /// `Q002 = "deny"` in `Runi.toml`.
    Q002 "rule-loosened": Breaking, Compatible, "a `@rule` was removed or became weaker",
        level: Warn,
        when "the old rule had `on_fail=warn`": Compatible, Compatible,
        when "it was removed, and the new rules imply it": Compatible, Compatible,
        other_tools: "datacontract-cli: breaking for consumers.";

    /// Rows that were counted and kept now go to quarantine, or a run that quarantined rows now
    /// fails. Producers that ignored the warnings lose their rows. Consumers only benefit. The run
    /// records show how many rows broke the rule recently.
    Q003 "policy-tightened": Compatible, Breaking,
        "an `on_fail` became stricter: `warn` < `quarantine` < `fail`",
        other_tools: "None compares it; in ODCS `severity` is free text.";

    /// With `warn`, rows that break the rule reach consumers, so the rule no longer guarantees
    /// anything. From `fail` to `quarantine`, consumers still get valid rows only, but a dataset
    /// that used to be complete or absent may now be partial, which needs a review.
    Q004 "policy-loosened": Breaking, Compatible,
        "an `on_fail` became weaker: `fail` > `quarantine` > `warn`",
        when "from `fail` to `quarantine`": Review, Compatible;

    /// Neither condition is clearly stricter, so both sides need a review. `runi diff --with-data`
    /// counts the rows that the new rule rejects. Conditions that provably mean the same are not a
    /// change: other layout or brackets, another order of conditions, swapped sides of a
    /// comparison, `a <= b` for `not (a > b)`, `between` for two comparisons. The order does matter
    /// if a part can fail, as in `b <> 0 and a / b > 1`.
    Q005 "rule-changed": Review, Review, "a `@rule` has another condition",
        when "it has the same result as before where all new optional fields are null":
            Review, Compatible,
        other_tools: "datacontract-cli: UNDETERMINED for other SQL.";

    /// Sources whose columns did not quite match the contract were read with a warning; now the run
    /// stops before any rows are processed. Consumers only benefit. Check recent runs for drift
    /// warnings before you merge.
    Q006 "drift-tightened": Compatible, Breaking,
        "a kind of `@drift` that was allowed now fails the run",
        other_tools: "None has policies for drift in the contract (asked for in bruin#2625).";

    /// Runs that would have stopped now continue: a missing optional column is null in every row,
    /// and a column with another type is cast. The output still satisfies the contract, but
    /// consumers may wonder why values are missing.
    Q007 "drift-loosened": Review, Compatible,
        "a kind of `@drift` that failed the run is now allowed",
        other_tools: "None has policies for drift in the contract.";

    /// The same rows pass. The quarantine, the run record and alerts refer to a rule by its title,
    /// so dashboards that filter by the old title no longer find new entries.
    Q008 "rule-retitled": Compatible, Compatible,
        "a `@rule` has another title and the same condition",
        bump: Patch;
}
