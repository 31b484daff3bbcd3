//! Default values of fields.

family! {
    'D' "Defaults", group: Schema, scope: Compatibility;

    /// Consumers that ignore defaults are not affected. The others can now assume a value where
    /// there is none. No row changes, because defaults are never written into rows.
    D001 "default-added": Compatible, Compatible, "a `@default` was added",
        other_tools: "Avro, Confluent and Iceberg agree.";

    /// Rows without a value now mean something else, although no file changed: the same query over
    /// the same data gives another result. Tell the consumers. Producers are not affected. If old
    /// rows must keep their meaning, write the old default into them first.
    D002 "default-changed": Review, Compatible, "a `@default` has another value",
        group: Semantics,
        other_tools: "buf: FIELD_SAME_DEFAULT rejects it (proto2); Iceberg never changes the \
             initial default; Avro and Confluent accept it silently.";

    /// Rows without the field could be read with the default; now they break the contract, as if a
    /// new required field had been added. Write the value into old rows first, or keep the default.
    D003 "required-default-removed": Compatible, Breaking,
        "the `@default` of a required field was removed",
        other_tools: "Avro and Confluent BACKWARD reject it for data without the field.";

    /// Consumers that assumed the default now see null. Old rows and producers are not affected,
    /// because null was allowed. Say in the description of the field what null means now.
    D004 "optional-default-removed": Review, Compatible,
        "the `@default` of an optional field was removed",
        group: Semantics,
        other_tools: "Avro: a nullable field without a default makes data without the field \
             unreadable, so BACKWARD rejects it; in Runi an absent optional column is null.";
}
