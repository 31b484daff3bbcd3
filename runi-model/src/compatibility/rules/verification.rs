//! The checks of every run, and the tests of a scenario.

family! {
    'V' "Verification", group: Quality, scope: Policy;

    /// Rows that fail the new check are counted or quarantined, or fail the run, depending on
    /// `@on_fail`. Consumers are not affected. Run the scenario on current data before you merge.
    V001 "step-check-added": Compatible, Review, "a `@then` was added to a step",
        other_tools: "datacontract-cli `QualityConstraintRule`, for contracts.";

    /// Rows that used to go to quarantine now reach the sinks. Consumers that relied on the check
    /// do not notice that it is gone. If they need it, add it to the contract of the sink as a
    /// `@rule`.
    V002 "step-check-removed": Review, Compatible, "a `@then` was removed from a step",
        other_tools: "dbt does not compare tests; datacontract-cli `QualityConstraintRule`, for \
             contracts.";

    /// All rows that failed the old check fail the new one, and some rows that used to pass now go
    /// to quarantine. Runi proves this from bounds, lists of values and added conditions.
    V003 "step-check-tightened": Compatible, Review, "a `@then` became stricter",
        other_tools: "datacontract-cli `QualityConstraintRule`, for contracts.";

    /// Some rows that used to go to quarantine now reach the sinks. Runi proves this from bounds,
    /// lists of values and removed conditions. Explain in the pull request why those rows are
    /// valid.
    V004 "step-check-loosened": Review, Compatible, "a `@then` became weaker",
        other_tools: "datacontract-cli `QualityConstraintRule`, for contracts.";

    /// The new condition is neither stricter nor weaker, or Runi cannot prove it: some rows may now
    /// go to quarantine, and others may pass. Equivalent rewrites are not reported.
    V005 "step-check-changed": Review, Review, "a `@then` has another condition";

    /// Rows that fail the check go to quarantine instead of a sink. Sinks may get fewer rows, and
    /// runs may exceed their `@quality` thresholds.
    V006 "check-added": Compatible, Review, "a check was added to a `Then` line";

    /// Rows that used to be kept out of every sink now reach them. A `Then` line without a check is
    /// valid: `runi check` only counts such lines.
    V007 "check-removed": Review, Compatible, "a check was removed from a `Then` line";

    /// All rows that failed the old check fail the new one, and some rows that used to reach the
    /// sinks now go to quarantine. Runi proves this from bounds, lists of values and added
    /// conditions.
    V008 "check-tightened": Compatible, Review, "the check in a `Then` line became stricter";

    /// Some rows that used to be kept out of every sink now reach them. Runi proves this from
    /// bounds, lists of values and removed conditions.
    V009 "check-loosened": Review, Compatible, "the check in a `Then` line became weaker";

    /// The new condition is neither stricter nor weaker, or Runi cannot prove it, so other rows may
    /// reach the sinks. Equivalent rewrites are not reported.
    V010 "check-changed": Review, Review, "the check in a `Then` line has another condition";

    /// A run whose counts break the assertion now fails and publishes nothing. Null fails too, so a
    /// missing count also makes the run fail.
    V011 "assertion-added": Compatible, Review, "an assertion about the counts of a run was added";

    /// Runs that used to fail now publish their output. If the assertion was wrong, replace it with
    /// a correct one. Without an assertion, nobody notices when the counts drift.
    V012 "assertion-removed": Review, Compatible,
        "an assertion about the counts of a run was removed";

    /// Runs that used to publish their output may now fail, and the other way round. Runi compares
    /// assertions only as text and does not know which one is stricter, so a person has to review
    /// the change.
    V013 "assertion-changed": Review, Review, "an assertion about the counts of a run changed";

    /// Runs that used to publish their output may now fail. The records of recent runs
    /// (`runi runs`) show how close each of them came to the threshold.
    V014 "threshold-tightened": Compatible, Review,
        "a `@quality` threshold was added or became stricter",
        other_tools: "datacontract-cli `QualityConstraintRule`, for contracts.";

    /// A run with more invalid rows, or fewer valid ones, now publishes its output, without an
    /// alert. Consumers get data that used to be held back.
    V015 "threshold-loosened": Review, Compatible,
        "a `@quality` threshold was removed or became weaker",
        other_tools: "datacontract-cli `QualityConstraintRule`, for contracts.";

    /// Rows that used to fail the run go to quarantine, or rows that used to go to quarantine are
    /// only counted and reach the sinks. From strictest to weakest: `fail`, `quarantine`, `warn`.
    V016 "failure-softened": Review, Compatible, "`@on_fail` became weaker";

    /// Rows that used to be only counted go to quarantine, or a single invalid row now fails the
    /// run. Producers can no longer send invalid rows without consequences.
    V017 "failure-hardened": Compatible, Review, "`@on_fail` became stricter";

    /// The expected output of the scenario is now in a file, so a test fails if the result changes
    /// later. The rows of a run do not change. A new `@synthetic` is reported in the same way.
    V018 "golden-added": Compatible, Compatible, "a golden was added",
        bump: Patch;

    /// No test checks that output any more, so nobody notices when it changes. If the golden was
    /// outdated, generate it again from the new result instead. A removed `@synthetic` is reported
    /// in the same way.
    V019 "golden-removed": Review, Compatible,
        "a golden was removed, or its file is missing or empty",
        bump: Patch;

    /// The test now checks something else. Runi cannot tell whether the old case is still covered,
    /// so compare the old and the new files. Other arguments of `@synthetic` are reported in the
    /// same way.
    V020 "golden-changed": Review, Compatible,
        "a golden has another input, output, sink or mode, or other rows",
        bump: Patch;

    /// One more case is documented and tested. The rows of a run do not change. Examples show
    /// reviewers the purpose of a change in the logic.
    V021 "example-added": Compatible, Compatible, "an example was added",
        bump: Patch;

    /// A case is no longer documented or tested. If the case no longer works after this change,
    /// explain why in the pull request: users may rely on documented behavior.
    V022 "example-removed": Review, Compatible, "an example was removed",
        bump: Patch;

    /// Either the documented behavior changed, or only the example. Look for a finding about the
    /// step that the example tests. If there is none, ask why the example changed.
    V023 "example-changed": Review, Compatible, "an example has other input or output rows",
        bump: Patch;

    /// More people are notified, or about more events. Alerts contain no values, so they cannot
    /// leak sensitive data. The rows of a run do not change.
    V024 "alert-added": Compatible, Compatible, "an alert was added",
        bump: Patch;

    /// This destination is no longer notified about a failed threshold, an invalid row or drift. An
    /// alert with another destination is a removal and an addition.
    V025 "alert-removed": Review, Compatible, "an alert was removed",
        bump: Patch;

    /// Rows that break the contract are quarantined at that step. Later steps and sinks can rely on
    /// its types, and on a value in each required field.
    V026 "stage-contract-added": Compatible, Review, "a `@contract` was added to a step";

    /// Rows that used to be quarantined at that step now continue to later steps and sinks. Only
    /// the contracts of the sinks can still stop them.
    V027 "stage-contract-removed": Review, Compatible, "a `@contract` was removed from a step";

    /// Other rows are quarantined at that step. Runi does not check which of the two contracts is
    /// stricter, so compare them yourself.
    V028 "stage-contract-exchanged": Review, Review,
        "the `@contract` of a step was replaced by another one";
}
