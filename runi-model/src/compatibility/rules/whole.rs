//! Contracts as a whole, and their tags about compatibility.

family! {
    'X' "Whole contracts", group: Governance, scope: Policy;

    /// The data no longer has a contract. Mark the contract `@deprecated(until=…)`, and remove it
    /// after that date. Renaming a contract is a removal and an addition, because sources, sinks
    /// and other contracts refer to it by name; moving it to another file is not a change.
    X001 "contract-removed": Breaking, Compatible, "a contract was removed",
        group: Schema,
        scope: Compatibility,
        other_tools: "buf: FILE_NO_DELETE, MESSAGE_NO_DELETE; dbt does not allow you to remove a \
             contracted model; datacontract-cli compares pairs only.";

    /// The mode of the *old* version judges a change, so a weaker mode does not allow a break in
    /// the same pull request, but it does in the next one. Consumers and producers lose protection
    /// that they rely on, so Runi denies it under every mode until a person accepts it. The same
    /// applies to `Runi.toml`, if a default or a history becomes weaker or the level of a rule
    /// becomes lower; accept that in `[[compatibility.accept]]`.
    X002 "compatibility-loosened": Breaking, Breaking, "`@compatibility`, or `[compatibility]` in \
         `Runi.toml`, protects less than before",
        when "only consumers lose protection": Breaking, Compatible,
        when "only producers lose protection": Compatible, Breaking,
        when "only the history became shorter, or a level in `Runi.toml` other than `deny` \
             became lower": Review, Review,
        other_tools: "Confluent changes a subject's level without any check.";

    /// Runi denies more changes, starting with the next one. This change is still judged by the old
    /// mode, because consumers and producers relied on that one.
    X003 "compatibility-tightened": Compatible, Compatible,
        "`@compatibility`, or `[compatibility]` in `Runi.toml`, protects more than before",
        scope: Compatibility,
        bump: Patch;

    /// The contract has no consumers or producers yet. It is listed so that reviewers see the new
    /// contract before anybody relies on it, and so that it appears in changelogs.
    X004 "contract-added": Compatible, Compatible, "a contract was added",
        group: Schema,
        scope: Compatibility,
        other_tools: "All agree: no break.";

    /// Two different contracts would have the same version, or a later one would have a lower
    /// version, and consumers that pinned a version would get the wrong one. To go back to an
    /// earlier contract, publish it again under a new, higher version.
    X005 "version-decreased": Breaking, Breaking, "`@version` is lower than before, or was removed",
        other_tools: "None compares it; registries number versions themselves.";

    /// A break requires a new major version, an addition a new minor one, and anything else a
    /// patch, so that consumers can tell from two version numbers whether they are affected. Below
    /// 1.0.0, a break requires a minor version and everything else a patch, as in semantic
    /// versioning. `runi contract bump` writes the right version. By default this is only a
    /// warning, because several changes on a branch may share one version.
    X006 "version-bump-too-small": Review, Review,
        "`@version` was raised by less than the change requires",
        bump: Patch,
        other_tools: "cargo-semver-checks requires bumps in the same way, for Rust interfaces.";

    /// An `@accept` allows a deliberate break. It is in the contract, or above the scenario or step
    /// that breaks, and contains a reason, a name and an end date. It is listed so that reviewers
    /// see it in the same diff. After the end date, it has no effect, and you can remove it.
    X007 "accept-changed": Compatible, Compatible, "an `@accept` was added, changed or removed",
        bump: None,
        other_tools: "buf has `ignore_only` per path, without an end date; cargo-semver-checks \
             has levels per lint.";
}
