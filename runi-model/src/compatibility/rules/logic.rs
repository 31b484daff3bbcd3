//! The computation in steps, and the rows that they read.

family! {
    'W' "Logic", group: Logic, scope: Policy;

    /// Existing scenarios do not change. It is listed so that reviewers see what will run from now
    /// on, what it reads and where it writes; its sinks, and the labeled columns that reach them,
    /// are reported separately.
    W001 "scenario-added": Compatible, Compatible, "a scenario was added";

    /// Its sinks are no longer written: the existing data stays there and becomes outdated, and its
    /// consumers are not told. Remove the consumers first, or keep the scenario until they have
    /// moved. A new name for a scenario that keeps its sinks is `W018`, and moving it to another
    /// file is not a change.
    W002 "scenario-removed": Breaking, Compatible, "a scenario was removed",
        level: Warn,
        other_tools: "dbt reports a removed model when it was contracted; SQLMesh's plan lists it.";

    /// It may change the rows of every later step and sink. Runi cannot tell whether consumers
    /// expect the new result: compare the examples and goldens that came with the step.
    W003 "step-added": Review, Compatible, "a step was added",
        other_tools: "SQLMesh calls it an indirect change of the models below.";

    /// Later steps and sinks no longer get the values that it computed, and its filters and checks
    /// are gone too. The checks are not reported one by one.
    W004 "step-removed": Review, Compatible, "a step was removed",
        other_tools: "SQLMesh calls it an indirect change of the models below.";

    /// Each step reads the rows of the step above it, so the order matters: a filter before a
    /// calculation removes rows that would fail, and an assignment before a `@when` changes the
    /// values that the condition sees. Some steps can be swapped without any effect, but Runi does
    /// not prove that, so a person has to review the change.
    W005 "steps-reordered": Review, Compatible, "steps were reordered";

    /// The selected rows get other values, or other columns. Equivalent rewrites are not reported:
    /// layout, comments, brackets, the sides of `=`, `+` and `*`, the order of conditions that
    /// cannot fail, `between` for two comparisons, and the order of assignments in one `@do`, which
    /// happen at once.
    W006 "action-changed": Review, Compatible, "a `@do` of a step changed",
        other_tools: "SQLMesh grades the change of a query as breaking unless it only adds \
             columns.";

    /// Rows that the step used to change now pass through unchanged, or the other way round, and
    /// its checks apply to other rows too. The message says whether the new condition is narrower
    /// or wider than the old one, if Runi can prove it from bounds, lists of values and added
    /// conditions.
    W007 "guard-changed": Review, Compatible, "a `@when` of a step was added, removed or changed";

    /// Other rows are filtered out, so sinks get more or fewer rows. Counts in `@assert` and
    /// thresholds may no longer hold. The message says whether the new condition is narrower or
    /// wider, if Runi can prove it.
    W008 "filter-changed": Review, Compatible,
        "a `drop where` or `keep where` was added, removed or changed",
        other_tools: "SQLMesh grades a changed filter as breaking.";

    /// The names of aliases, CTEs and subqueries have no effect and are not reported, nor is the
    /// order of a `group by` or of the conditions of a join. A `*` and the list of its columns are
    /// not equivalent, because the list stays the same when the contract grows.
    W009 "select-changed": Review, Compatible, "the `select` of a step changed",
        other_tools: "SQLMesh compares the syntax trees of queries and grades all but added \
             columns as breaking.";

    /// The rows come from another location, or the same bytes are read differently, for example
    /// with another delimiter or another word for null. The contract still applies to every row, so
    /// types and rules stay the same, but the data may be about something else.
    W010 "source-moved": Review, Review, "the path, the format or an option of a source changed";

    /// The scenario reads more than before: it now waits for that data, fails if it is missing, and
    /// may join or count it. The steps that use it are reported separately.
    W011 "source-added": Review, Compatible, "a source was added";

    /// The producers of the data are not affected. The scenario now gets this data from another
    /// source, or does without it; the findings about its steps show which.
    W012 "source-removed": Review, Compatible, "a source was removed";

    /// The new contract has other rules, so other rows go to quarantine, and the columns that steps
    /// see may have other types, units or labels. Data that satisfied the old contract may break
    /// the new one, so run the scenario on current data before you merge.
    W013 "source-contract-exchanged": Review, Review, "a source has another contract";

    /// Rows are grouped differently, late rows are treated differently, and results come earlier or
    /// later. Replaying a recorded stream gives another result, so the goldens have to be generated
    /// again. With another interval, a table keeps the rows of the old intervals, and gets those of
    /// the new ones too. A shorter `lookback=` misses late rows, and a longer one reloads intervals
    /// that the sources may have purged.
    W014 "window-changed": Review, Compatible,
        "`@window` or `@interval` was added, removed or changed";

    /// The step is still in the same location, but it is computed from the rows of another step or
    /// source, because its `from=` changed or because another source is now the first one.
    W015 "input-changed": Review, Compatible, "a step reads another source or step";

    /// Another body runs, or the same one with other values. If the body of a reusable step
    /// changed, that is reported for the reusable step, together with the scenarios that it
    /// affects.
    W016 "use-changed": Review, Compatible, "a step uses another reusable step, another version \
         of it, or other arguments";

    /// `b <> 0 and a / b > 1` never divides by zero; in the other order it does, and the row goes
    /// to quarantine. The conditions are the same, so rows in which nothing fails are not affected.
    /// Put the condition that protects before the one that can fail.
    W017 "evaluation-order-changed": Review, Compatible,
        "conditions were reordered, and one of them can fail";

    /// Run records, the quarantine and alerts contain the names of scenarios, steps and sources and
    /// the titles of checks, so counts start again under the new name. No row changes. If the item
    /// has also changed, that is reported separately.
    W018 "view-renamed": Compatible, Compatible, "a scenario, a step, a source or a check was renamed",
        bump: Patch;

    /// Selectors such as `tag:nightly` or `layer:silver` now select other scenarios, so a schedule
    /// may run this one at another time or not at all. Its result stays the same.
    W019 "scenario-regrouped": Compatible, Compatible,
        "the layer, the domain or the tags of a scenario changed",
        bump: Patch;

    /// The same rows arrive earlier, later or not by themselves any more, so tell those who wait
    /// for them. `runi apply` does not run the scenario for this change, and no table gets its rows
    /// again.
    W020 "schedule-changed": Review, Compatible, "`@schedule` was added, removed or changed",
        bump: Patch;

    /// A successful run writes the same rows. But with a shorter timeout, fewer retries or less
    /// memory, a run that used to succeed may fail, and a larger request may wait for resources.
    W021 "run-limits-changed": Review, Compatible,
        "`@retry`, `@timeout` or `@resources` was added, removed or changed",
        bump: Patch;
}
