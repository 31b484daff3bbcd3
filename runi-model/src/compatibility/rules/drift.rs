//! Data that no longer matches a contract, although the contract did not change.

family! {
    'P' "Drift", group: Delivery, scope: Policy;

    /// A step, a source's contract or a reusable step changed, and now a sink lacks a column of its
    /// contract, writes it with another type, or may write null where a value is required (`E0401`,
    /// `E0402` or `E0403`, which the old version did not have). Consumers no longer get what the
    /// contract promises, and no new version warns them, because the contract did not change.
    /// Repair the pipeline, or change the contract in the same pull request; that change then gets
    /// its own verdicts. Fields that changed in the contract are not reported here. With `--live`,
    /// this rule also compares data: the columns at a source are not those that its contract
    /// declares. Differences that the contract's `@drift` allows are listed but do not fail the
    /// comparison.
    P001 "contract-not-fulfilled": Drift, Drift,
        "the output of a pipeline, or the data at a source, no longer matches its contract, and \
         the contract did not change",
        bump: None,
        other_tools: "dbt fails the build of a contracted model after the warehouse has built \
             it; datacontract-cli tests live data.";

    /// A sink without a contract promises nothing, but a scenario that reads its file under a
    /// contract needs the columns of that contract. The pipeline lost one of them, so that scenario
    /// no longer compiles (`E0132`), or, in another workspace, its next run stops with `E0804`.
    /// Runi compares with the consumers' contracts in the new version: if you remove the field
    /// there in the same pull request, nothing breaks. It is better to give the sink a contract,
    /// which also protects consumers outside this workspace.
    P002 "output-column-lost": Breaking, Compatible,
        "a sink no longer writes a column that another \
         scenario reads under a contract",
        when "the consumer's field is optional and its contract says `@drift(missing=warn)`": Review, Compatible,
        other_tools: "SQLMesh grades every change of a query as breaking, except added columns; \
             dbt compares contracted models only.";

    /// This is `P002` for types: the old type fits the field of a consumer's contract, but the new
    /// type has values that do not fit. In Parquet, Arrow and Delta, the next run of the consumer
    /// stops with `E0804`, unless its contract says `@drift(retyped=warn)`; in CSV and JSON, rows
    /// with values that do not fit go to quarantine. A type that the consumer's field can hold,
    /// such as `int32` for an `int64`, is not reported.
    P003 "output-column-retyped": Breaking, Compatible,
        "a sink writes a column in another type, which does not fit the contract of another \
         scenario that reads it",
        when "the consumer casts it: CSV, JSON, or `@drift(retyped=warn)`": Review, Compatible,
        other_tools: "SQLMesh grades every change of a query as breaking, except added columns; \
             dbt compares contracted models only.";

    /// The text of the scenario is the same, and yet its rows can be different. For example, a new
    /// step in its file has the name of the shared step that it uses, another scenario now writes a
    /// file that one of its sources reads, an environment replaces an argument of a sink, a plugin
    /// has other code, or a `natural join` uses a new field of a contract. A removed environment is
    /// reported too, because runs in it stop. So are other connections, stores and secrets of an
    /// environment, other limits of a plugin, other roles, approvals, isolation, quotas, budgets
    /// and secrets of a herd, and other trusted keys or another policy for artifacts. The change
    /// that caused this may be compatible by itself, so a person has to look at both.
    P004 "context-changed": Review, Compatible,
        "a scenario runs differently because of a change elsewhere",
        other_tools: "SQLMesh compares the rendered query, and so notices other definitions of \
             macros.";

    /// A table records its loads, so that a rerun adds no row twice. A sink that appends recognizes
    /// its input by path, so it can append the same rows again from a new location. Intervals are
    /// recorded under the names of the workspace, the environment and the scenario, so they count
    /// as missing after a rename, unless the next run has `--adopt`. If the run would fail instead,
    /// the change is reported as `P008`.
    P005 "batch-forgotten": Review, Compatible,
        "a sink no longer recognizes the rows that it has loaded",
        other_tools: "None compares it.";

    /// Consumers of a file without a header find columns by their position, so they now read other
    /// values, without an error. The order follows from the steps: new columns are added in the
    /// order of their assignments. Give the sink a contract, which sets the order, or write a
    /// header. Other sinks are not reported, because their consumers find columns by name.
    P006 "column-order-changed": Review, Compatible,
        "a sink without a header writes its columns in another order";

    /// The contract of a reader says `@drift(extra=fail)` or `@drift(reordered=fail)`, so the next
    /// run of that scenario stops with `E0804`, although every file still compiles. Runi compares
    /// with the readers' contracts in the new version, also those of other workspaces in the
    /// repository: if you change them in the same pull request, nothing breaks.
    P007 "output-columns-rejected": Breaking, Compatible,
        "a sink writes a new column, or its columns in another order, which the contract of a \
         reader does not allow";

    /// A run compares each sink with the [state of its dataset](../guides/datasets.md), and fails before it
    /// would lose, duplicate or expose stored rows. The finding names the error and the command
    /// that resolves it. Run that command once in each environment that has loaded the dataset;
    /// `@accept` only approves the change. `runi diff` does not read the state, so it assumes that
    /// the old version has loaded rows.
    P008 "next-run-fails": Compatible, Breaking,
        "the stored rows of a sink do not fit the new version, so its next run fails",
        level: Warn;
}
