//! Whether fields may be null.

family! {
    'N' "Nullability", group: Schema, scope: Compatibility;

    /// Rows without a value used to be valid: producers that leave the field out and files that
    /// contain nulls now break the contract. Consumers only benefit. `runi diff --with-data` counts
    /// the nulls, often from the statistics of Parquet files alone. Fill in the old rows first;
    /// with `@required(on_fail=warn)`, rows without a value are counted but not quarantined.
    N001 "field-became-required": Compatible, Breaking, "an optional field became required",
        when "the rule has `on_fail=warn`": Compatible, Compatible,
        other_tools: "Confluent BACKWARD, Iceberg and dbt reject it; datacontract-cli: breaking \
             for producers; the `odcs` crate calls only this direction breaking.";

    /// Consumers could rely on a value in every row. Now the field can be null: inner joins lose
    /// rows, sums become null, and code that does not check for null fails. Producers are not
    /// affected. Keep the field required and let rows without a value go to quarantine, or add an
    /// optional field beside it.
    N002 "field-became-optional": Breaking, Compatible, "a required field became optional",
        when "the old rule had `on_fail=warn`": Compatible, Compatible,
        other_tools: "datacontract-cli `required-changed`: breaking for consumers, as here; \
             Confluent FORWARD rejects it. Iceberg allows it and the `odcs` crate calls it \
             additive: both look at producers only.";
}
