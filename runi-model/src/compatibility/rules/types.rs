//! Changed types of fields.

family! {
    'T' "Types", group: Schema, scope: Compatibility;

    /// Every old value fits, so producers and files are not affected. Consumers with a fixed type
    /// are affected: generated code, a table that rows are inserted into, or a pinned schema gets
    /// values that it cannot hold. Consumers that promote types, such as Parquet readers and
    /// DataFusion, keep working. If you know all consumers, accept the change; otherwise add a
    /// second field with the wider type and deprecate this one.
    T001 "number-widened": Widening, Compatible, "an integer or float type became wider",
        when "a `float32` has a `@range`, or a `@rule` reads it": Widening, Review,
        other_tools: "Avro and Confluent BACKWARD accept the promotion, FORWARD rejects it; \
             Iceberg and Delta 4 widen in place; buf: FIELD_SAME_TYPE, or WIRE_JSON, rejects; \
             datacontract-cli: breaking on both sides.";

    /// Consumers that expect whole numbers now get fractions: sums, joins and formatted output
    /// change. Old values fit, but a float holds whole numbers exactly only up to 2^24 (`float32`)
    /// or 2^53 (`float64`); beyond that, different keys become equal. Prefer a `decimal` with
    /// enough digits, and add it as a new field.
    T002 "integer-to-fraction": Widening, Compatible,
        "an integer type became a float or decimal that holds its values",
        when "the float cannot hold every value of the integer exactly": Widening, Review,
        when "a `@rule` reads the field": Widening, Review,
        other_tools: "Avro promotes int and long to float and double, precision or not; Delta 4 \
             only int to double and decimal; Iceberg rejects; buf and datacontract-cli: \
             breaking.";

    /// Every old value fits. Consumers with a fixed precision, such as a table column or a struct
    /// in generated code, get values that are too long for them; consumers that take the precision
    /// from the file keep working. A larger scale also changes how values are printed, which
    /// matters if somebody compares them as text.
    T003 "decimal-widened": Widening, Compatible,
        "a decimal has more digits, and no fewer on either side of the point",
        when "a `@rule` reads the field": Widening, Review,
        other_tools: "Iceberg allows more precision with the same scale; Delta allows k1 >= k2 \
             >= 0 (precision grows at least as the scale); Avro: a decimal of other precision or \
             scale is another type.";

    /// Values that used to be valid may no longer fit: producers that send them, and files that
    /// contain them, break the new contract. `runi diff --with-data` counts them. Consumers get
    /// smaller numbers than before, which affects only those that depend on the exact type. If no
    /// value needs the larger type, keep it and limit the values with a `@range`.
    T004 "number-narrowed": Widening, Breaking, "a number type became narrower",
        when "neither type holds all values of the other": Breaking, Breaking,
        other_tools: "Avro and Confluent: BACKWARD rejects, FORWARD accepts (the promotion read \
             backwards); Iceberg and Delta reject; buf: FIELD_SAME_TYPE; datacontract-cli: \
             breaking on both sides.";

    /// The bytes in a file are the same, but consumers must handle them differently: text functions
    /// do not accept bytes, and bytes need not be UTF-8. Consumers have to check their expressions.
    /// Text is always valid as bytes; bytes are valid as text only if they are UTF-8, which
    /// `runi diff --with-data` checks. Text in CSV and JSON is not accepted as bytes, so every row
    /// of such a source is rejected; a typed source that still has text stops the run unless the
    /// contract says `@drift(retyped=warn)`.
    T005 "text-and-bytes": Review, Breaking,
        "`string` became `binary`, or `binary` became `string`",
        level: Warn,
        when "`binary` became `string`": Review, Review,
        when "the contract says `@drift(retyped=warn)`": Review, Review,
        other_tools: "Avro promotes both ways; buf: FIELD_WIRE_COMPATIBLE_TYPE lets string \
             become bytes; Iceberg, Delta and datacontract-cli reject.";

    /// A day becomes its midnight in local time, so old values can be read. Consumers that compare
    /// for equality or group by the column get one group per instant instead of one per day. If the
    /// timestamp has a zone, even old values are ambiguous: midnight in which zone? A typed source
    /// (Parquet, Arrow, Delta) that still has dates stops the run unless the contract says
    /// `@drift(retyped=warn)`. Add a second field for the time.
    T006 "date-to-timestamp": Breaking, Review, "a `date` became a `timestamp`",
        when "the contract says `@drift(retyped=warn)`, and no `@rule` reads the field":
            Breaking, Compatible,
        when "the timestamp has a zone": Breaking, Breaking,
        other_tools: "Iceberg v3 and Delta 4 widen to a timestamp without a zone; Iceberg \
             forbids one with a zone; Avro and datacontract-cli reject.";

    /// A timestamp with a zone is a point in time; one without is a local time. Between the two,
    /// every value shifts by hours without an error. Another resolution changes the stored numbers:
    /// consumers that use them directly are off by a factor of a thousand. Add a field with the new
    /// type and deprecate this one.
    T007 "timestamp-changed": Breaking, Breaking, "a timestamp's zone or resolution changed",
        group: Semantics,
        other_tools: "Avro: timestamp-millis and timestamp-micros are different logical types \
             over the same long, and resolution does not notice; Iceberg forbids it; \
             datacontract-cli grades it as a changed type.";

    /// Consumers of the old type cannot read the new one, and old values need a conversion that
    /// somebody has to choose. `runi diff --with-data` counts the values that a plain cast would
    /// lose. Add a field under a new name, fill both for a while, and deprecate the old one.
    T008 "kind-changed": Breaking, Breaking, "a type was replaced by an unrelated one",
        other_tools: "All agree: buf FIELD_SAME_TYPE, dbt data_type, Avro, Confluent, Iceberg, \
             Delta, datacontract-cli.";

    /// Consumers of a single value cannot handle a list, and consumers of a list cannot handle a
    /// single value. Old rows have the wrong shape too. Add a second field with the new shape, fill
    /// both, and deprecate the old one.
    T009 "cardinality-changed": Breaking, Breaking,
        "a single value became a list, or a list became a single value",
        other_tools: "buf: FIELD_SAME_CARDINALITY (on the wire alone it would pass: \
             FIELD_WIRE_COMPATIBLE_CARDINALITY); all others grade it as another type.";

    /// Nested types are compared part by part, and each difference is reported under its own rule
    /// and path, such as `legs.id`. Map keys are the exception: values are looked up by their key,
    /// so with any other key type, even a wider one, the lookup finds nothing.
    T010 "map-key-changed": Breaking, Breaking, "the keys of a map have another type",
        other_tools: "Iceberg forbids changes of map keys; Avro's keys are always text; buf: \
             FIELD_SAME_TYPE on the map entry.";
}
