//! Fields are added, removed, moved and renamed.

family! {
    'F' "Fields", group: Schema, scope: Compatibility;

    /// Consumers that select columns by name are not affected, and old rows have no value in the
    /// new column. Consumers that use `select *`, read columns by position, or reject unknown JSON
    /// keys do notice. A source without the column stops the run with a drift error unless the
    /// contract says `@drift(missing=warn)`; `--live` shows whether the sources already send it.
    /// Parts of a struct are always optional:
    /// a new part falls under this rule too, and is null where a file lacks it. If a source already
    /// has the column, its values were ignored so far. Now they are read, and those that do not fit
    /// break their rows. If no scenario reads or writes the contract, Runi cannot see its
    /// producers, so it asks for a review.
    F001 "optional-field-added": Compatible, Review,
        "an optional field was added",
        when "scenarios write all data that is read under the contract, and it fits":
            Compatible, Compatible,
        when "the old contract said `@drift(extra=fail)`": Review, Review,
        when "the old contract said `@drift(extra=fail)`, and existing data fits the new one":
            Review, Compatible,
        other_tools: "Avro and Confluent agree when the field has a default; without one, old \
             data cannot be read. Iceberg, Delta and buf agree. datacontract-cli calls it \
             breaking for producers, since its tests demand every declared column.";

    /// Existing rows have no value in this field, and producers that follow the old contract never
    /// send one. All of these rows break the new contract. Consumers are not affected, unless they
    /// reject extra fields. Add the field as optional, let every producer fill it, then make it
    /// required (`N001`).
    /// `runi diff --with-data` shows whether that is safe. A default does not help: it is never
    /// written into rows, and only tells consumers what to assume.
    F002 "required-field-added": Compatible, Breaking,
        "a required field was added",
        when "the old contract said `@drift(extra=fail)`": Review, Breaking,
        other_tools: "Avro and Confluent BACKWARD reject it; Iceberg rejects it; buf: \
             MESSAGE_SAME_REQUIRED_FIELDS (proto2); datacontract-cli: breaking for producers.";

    /// A query that names the column fails, even if the column was null in every row. Producers may
    /// keep sending it: the column is then extra, and `@drift(extra=…)` decides what happens.
    /// Consumers that fill in defaults, as Avro does, keep working if the field had a `@default`,
    /// but Runi cannot tell whether all consumers do so. Keep the field and mark it
    /// `@deprecated(until=…)`. You may remove it after that date. Then add `@reserved`, so that the
    /// name cannot come back with another meaning.
    F003 "optional-field-removed": Breaking, Compatible,
        "a field was removed that is optional or has a default",
        when "the removed field had a default": Review, Compatible,
        when "it had a default, and the contract says `@drift(extra=fail)`": Review, Breaking,
        when "the contract says `@drift(extra=fail)`, so a source that still sends it stops the \
             run": Breaking, Breaking,
        other_tools: "buf: FIELD_NO_DELETE rejects it even if the field is optional; dbt rejects \
             it in a contracted model; datacontract-cli: breaking for consumers. Avro and \
             Confluent FORWARD accept it only when the field has a default.";

    /// Consumers relied on a value in every row, and now the column is gone. Producers may keep
    /// sending it, unless the contract says `@drift(extra=fail)`. Keep the field and mark it
    /// `@deprecated(until=…)`, which tells consumers when it will be removed. You may remove it
    /// after that date. If the field was only renamed, declare
    /// `@renamed_from(old, to=new, until=…)`.
    F004 "required-field-removed": Breaking, Compatible, "a required field was removed",
        when "the contract says `@drift(extra=fail)`, so a source that still sends it stops the \
             run": Breaking, Breaking,
        other_tools: "buf: FIELD_NO_DELETE, FIELD_NO_DELETE_UNLESS_NAME_RESERVED (Runi differs \
             here, because a reserved name does not help consumers); dbt; Confluent FORWARD; \
             datacontract-cli: breaking for consumers.";

    /// Old rows and existing consumers use the name with its old meaning, and a file does not show
    /// which meaning applies: values of one kind are silently read as the other. This is worse than
    /// an error, so it breaks both sides, even if the types are equal. Choose another name.
    F005 "reserved-name-reused": Breaking, Breaking,
        "a field has a reserved name, or the former name of another field",
        other_tools: "buf: RESERVED_MESSAGE_NO_DELETE guards the reservation; Iceberg never \
             reuses a field id. Avro and datacontract-cli have no reservations.";

    /// A field is identified by its name, so this is a removal and an addition: consumers of the
    /// old name fail, and old rows have no value under the new one. If the old field was optional,
    /// all values silently become null. Runi does not guess that a rename was meant; it only
    /// reports that type, rules and position match. If it is a rename, declare
    /// `@renamed_from(old, to=new, until=…)`.
    F006 "undeclared-rename": Breaking, Breaking,
        "a field was replaced by another one with the same type and rules",
        other_tools: "A removal and an addition for Avro, dbt and datacontract-cli (which has \
             `physicalName` but grades it the same); buf tells fields apart by number: \
             FIELD_SAME_NAME, for JSON only.";

    /// Sources may use the old name until the declared date, so producers and existing files are
    /// not affected until then. Runi itself writes only the new name: consumers outside this
    /// workspace that use the old name must switch before they get new files. Tell them. Without
    /// `until=`, the old name is accepted forever. After the date in `until=`, the old name is no
    /// longer accepted, and the rename breaks both sides.
    F007 "renamed": Review, Compatible, "a field was renamed by `@renamed_from`",
        level: Deny,
        when "the date in `until=` has passed": Breaking, Breaking,
        other_tools: "Avro: with an alias, the new schema can read old data, but the old schema \
             cannot read new data. Iceberg identifies fields by id and allows renaming. \
             Confluent follows Avro. buf: FIELD_SAME_NAME.";

    /// Consumers that select columns by name are not affected. CSV without a header, `union all`,
    /// `insert` without a column list, and code that reads columns by position get the wrong values
    /// without any error. Runi matches the columns of a source by name and treats another order as
    /// drift, `@drift(reordered=…)`. Keep the order of existing fields; new fields may go anywhere.
    F008 "fields-reordered": Review, Review, "fields that are in both versions were reordered",
        bump: Patch,
        other_tools: "Avro matches by name and Iceberg by id: compatible. buf identifies by \
             number: compatible. datacontract-cli does not grade it.";

    /// The contract promised producers that the old name is accepted until a certain date. Without
    /// the alias, their column is extra and the field is missing. Keep the tag until that date.
    /// Afterwards it has no effect, and you can remove it.
    F009 "alias-removed": Compatible, Breaking,
        "a `@renamed_from` was removed, or its date moved closer",
        when "its date has passed": Compatible, Compatible,
        when "its date moved closer": Compatible, Review,
        other_tools: "Avro: removing an alias makes old data unreadable; Confluent BACKWARD \
             finds that. No other tool has aliases with an end date.";

    /// Nothing breaks yet, but a later field may take the name, and then old rows are read with a
    /// new meaning (`F005`). Keep the reservation: it has no effect on runs.
    F010 "reservation-removed": Review, Review, "a `@reserved` name is no longer reserved",
        bump: Patch,
        other_tools: "buf: RESERVED_MESSAGE_NO_DELETE rejects it.";

    /// Nothing changes today. Consumers learn that the field will be removed, and when. After the
    /// date in `until=`, the removal (`F003`, `F004`, `X001`) is allowed. Until then, or without
    /// `until=`, it breaks consumers.
    F011 "deprecated": Compatible, Compatible, "`@deprecated` was added",
        other_tools: "buf, ODCS and dbt support deprecation, but do not compare it or its date.";

    /// Consumers rely on the date in the contract. If anybody could move it closer, it would not
    /// protect consumers: two pull requests would be enough to remove any field. Keep the date, or
    /// accept the change with an `@accept`.
    F012 "deprecation-shortened": Review, Compatible,
        "the date in `@deprecated(until=…)` moved closer";

    /// The field stays longer than announced. Consumers that prepared for its removal are not
    /// affected, and the others do not have to do anything.
    F013 "deprecation-withdrawn": Compatible, Compatible,
        "`@deprecated` was removed, or its date moved further away",
        bump: Patch;

    /// Rows that have the column under this name used to have no value in the field, or were
    /// rejected. Now they have the values of that column, so consumers see values where there was
    /// null, and values that do not fit break their rows. Check that the column has the meaning of
    /// the field. A later date in `until=` does the same if the old date has passed.
    F014 "alias-added": Review, Review, "a `@renamed_from` gives an existing field another name \
         in sources, or accepts it again",
        bump: Patch,
        when "the name was still accepted, or the old contract rejected additional columns": Compatible, Compatible,
        when "the date in `until=` has passed": Compatible, Compatible,
        other_tools: "Avro: an alias makes the reader take the values of another column, and no \
             check reports it.";
}
