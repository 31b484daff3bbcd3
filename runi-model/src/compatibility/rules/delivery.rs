//! Where rows are written, and in which form.

family! {
    'R' "Delivery", group: Delivery, scope: Policy;

    /// The scenario writes to one more location, which has no consumers yet. Sensitive columns that
    /// reach it are reported separately, and if the sink has a condition, the other sinks of its
    /// switch get other rows.
    R001 "sink-added": Compatible, Compatible, "a sink was added";

    /// The existing data stays there and becomes outdated, and its consumers are not told. If the
    /// sink belonged to a switch, its rows now go elsewhere. Find its consumers first: the impact
    /// of this finding lists those in this workspace.
    R002 "sink-removed": Breaking, Compatible, "a sink was removed",
        level: Warn,
        other_tools: "dbt reports a removed model when it was contracted.";

    /// Consumers of the old location find outdated data there, without an error. Write to both
    /// locations for a while, or move the consumers in the same change; those in this workspace are
    /// listed.
    R003 "sink-moved": Breaking, Compatible, "a sink is written to another location",
        level: Warn;

    /// Consumers of the old format cannot read the new one, and some formats contain less
    /// information than others: CSV has no types, JSON has no decimals.
    R004 "sink-retyped": Breaking, Compatible, "a sink is written in another format",
        level: Warn;

    /// Some rows that used to go to this sink now go to another sink of the same step, or the other
    /// way round. Sinks with a condition are tried in order, so their order matters. The message
    /// says whether the new condition is narrower or wider, if Runi can prove it.
    R005 "route-changed": Review, Compatible,
        "the condition of a sink was added, removed or changed";

    /// Consumers expect the rows of one contract and get those of another, with other columns,
    /// types, rules or masks. Compare the two contracts, and tell the consumers of that location.
    R006 "sink-contract-exchanged": Breaking, Compatible,
        "a sink has another contract, or no longer has one",
        level: Warn,
        when "the sink had no contract": Review, Compatible;

    /// If a sink replaces its data, consumers see the current state; if it appends, they see a
    /// history with repeated rows. Either way, the next run changes the existing data in a way that
    /// consumers do not expect.
    R007 "write-mode-changed": Breaking, Compatible,
        "a sink now keeps, replaces or merges the rows of \
         its target in another way",
        level: Warn;

    /// The rows are the same, but their bytes are not. Consumers whose options are set by hand, as
    /// is usual for CSV, need the new options too.
    R008 "sink-options-changed": Review, Compatible,
        "options of a sink changed, such as delimiter, header or compression";

    /// The sink is now below another step, so its rows pass through more or fewer steps, which may
    /// change them, and must pass more or fewer checks.
    R009 "sink-reads-another-step": Review, Compatible, "a sink takes the rows of another step";

    /// Run records, `[env.…sinks]` in `Runi.toml`, goldens and examples refer to the sink by name.
    /// Settings under the old name no longer apply, so in another environment the sink may write to
    /// its own path.
    R010 "sink-renamed": Review, Compatible, "a sink was renamed and is otherwise the same";

    /// `by=`, `delete=`, `retract=` and the `allow_` options decide which stored rows a run replaces
    /// or deletes, and which of these changes it rejects. So the same input can leave other rows in
    /// the target, and undoing the change does not restore deleted rows. A changed `key=` is `K001`.
    R011 "row-handling-changed": Breaking, Compatible,
        "a sink replaces, deletes or retracts other rows",
        level: Warn;
}
