//! The columns and parameters that a reusable step takes, and the columns that it gives.

family! {
    'I' "Interfaces of reusable steps", group: Logic, scope: Policy;

    /// No scenario uses it yet. It is listed so that reviewers see a new interface before anybody
    /// depends on it. After that, changes of its parameters, or of the columns that it needs and
    /// gives, can break its users.
    I001 "step-published": Compatible, Compatible, "a reusable step was added";

    /// Every scenario that uses it stops compiling, in this workspace and in those that take it as
    /// a package. Publish a new version beside it (`Step: Name@2`), and remove the old one when no
    /// scenario uses it. Moving a step to another file is not a change.
    I002 "step-withdrawn": Breaking, Breaking, "a reusable step was removed",
        other_tools: "buf: MESSAGE_NO_DELETE; dbt has no rule for macros.";

    /// Existing uses do not set it and work as before, with the default. If the default changes the
    /// result, the change of the step's body is reported separately.
    I003 "parameter-added": Compatible, Compatible, "a parameter with a default was added",
        other_tools: "cargo-semver-checks has no counterpart, as Rust has no defaults.";

    /// Every use that does not set it stops compiling. Give it a default that keeps the old
    /// behavior, or publish a new version of the step.
    I004 "required-parameter-added": Compatible, Breaking,
        "a parameter without a default was added",
        other_tools: "cargo-semver-checks `function_parameter_count_changed`.";

    /// Every use that sets it stops compiling. Renaming a parameter is a removal and an addition,
    /// because uses refer to parameters by name.
    I005 "parameter-removed": Compatible, Breaking, "a parameter was removed",
        other_tools: "cargo-semver-checks `function_parameter_count_changed`.";

    /// Existing arguments may no longer fit: a column has the wrong type, or a value cannot be
    /// parsed. A use may also still compile and mean something else, because `1` is both an int64
    /// and a decimal.
    I006 "parameter-retyped": Compatible, Breaking, "a parameter has another type";

    /// Uses that do not set the parameter still compile, but silently compute something else. If
    /// the default was removed, they stop compiling, which is a break.
    I007 "parameter-default-changed": Review, Review,
        "the default of a parameter was changed or removed",
        when "the default was removed": Compatible, Breaking,
        other_tools: "Iceberg fixes initial defaults for this reason.";

    /// Scenarios whose rows do not have the column stop compiling; the others pass more data to the
    /// step than before, including its labels. If the column is a parameter, each user can choose
    /// one.
    I008 "need-added": Compatible, Breaking, "the step needs an additional column";

    /// Every use works as before and passes less data to the step, so a scenario may now drop that
    /// column earlier. If the body changed too, that is reported separately.
    I009 "need-removed": Compatible, Compatible, "the step no longer needs a column";

    /// Existing rows may no longer fit, and if they do, a value may be read differently. Users have
    /// to convert the column before the step, or the step needs a second version.
    I010 "need-retyped": Compatible, Breaking, "a needed column has another type";

    /// The rows of every user get one more column. Consumers that select columns by name do not
    /// notice. An existing column with the same name is overwritten, and a sink without a contract
    /// writes one more column.
    I011 "gives-added": Review, Compatible, "the step gives an additional column";

    /// Expressions below the step that read the column stop compiling, and sinks no longer satisfy
    /// a contract that requires it. Users in other workspaces find out when they update.
    I012 "gives-removed": Breaking, Compatible, "the step no longer gives a column",
        other_tools: "buf: FIELD_NO_DELETE; dbt: a removed column of a contracted model.";

    /// Expressions below the step get another type or stop compiling, and the contract of a sink
    /// may no longer fit. Publish a new version, and let users move to it.
    I013 "gives-retyped": Breaking, Compatible, "a given column has another type",
        other_tools: "buf: FIELD_SAME_TYPE; dbt: a changed data type.";

    /// A row-level step keeps all rows and columns that it does not mention; a `select` returns
    /// only the columns in its signature. So users lose columns, or get back columns that they had
    /// dropped, and row counts no longer match.
    I014 "shape-changed": Breaking, Breaking,
        "a row-level step became a `select`, or the other way round";

    /// Uses that name the old domain, and uses in that domain that name none, no longer find the
    /// step. Runi looks for a step in the same file, then in the same domain, then in the domain
    /// that the use names.
    I015 "step-moved-domain": Compatible, Breaking, "a reusable step belongs to another domain";

    /// A use without a version is valid only while there is a single version, so every use without
    /// a version now has to name one (`name=Step@1`). Uses that name a version are not affected.
    I016 "version-published": Compatible, Review, "a further version of a reusable step was added";
}
