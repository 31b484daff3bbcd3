//! The logical types of Parquet files that other tools write: UUIDs, enums and Spark's instants.

use crate::support::Space;
use parquet::data_type::{
    ByteArray, ByteArrayType, DataType, FixedLenByteArray, FixedLenByteArrayType, Int96, Int96Type,
};
use parquet::file::metadata::KeyValue;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

const FIRST: &str = "11111111-1111-1111-1111-111111111111";
const SECOND: &str = "eeeeeeee-eeee-eeee-eeee-eeeeeeeeeeee";

fn write_value<T: DataType>(group: &mut SerializedRowGroupWriter<'_, Vec<u8>>, value: T::T) {
    let mut column = group.next_column().unwrap().unwrap();
    let writer = column.typed::<T>();
    writer.write_batch(&[value], None, None).unwrap();
    column.close().unwrap();
}

/// Two row groups with one row each, both at 1970-01-02T00:00:00Z.
fn file() -> Vec<u8> {
    let schema = "message m {
        required fixed_len_byte_array(16) id (UUID);
        required binary color (ENUM);
        required int96 seen;
        required group owner { required fixed_len_byte_array(16) id (UUID); }
    }";
    let schema = parse_message_type(schema).unwrap();
    let mut file =
        SerializedFileWriter::new(Vec::new(), schema.into(), Default::default()).unwrap();
    let version = KeyValue::new("org.apache.spark.version".to_owned(), "3.5.1".to_owned());
    file.append_key_value_metadata(version);

    for (byte, color) in [(0x11_u8, "RED"), (0xee, "BLUE")] {
        let id = FixedLenByteArray::from(vec![byte; 16]);
        let mut group = file.next_row_group().unwrap();
        write_value::<FixedLenByteArrayType>(&mut group, id.clone());
        write_value::<ByteArrayType>(&mut group, ByteArray::from(color));
        write_value::<Int96Type>(&mut group, Int96::from(vec![0, 0, 2_440_589]));
        write_value::<FixedLenByteArrayType>(&mut group, id);
        group.close().unwrap();
    }
    file.into_inner().unwrap()
}

/// Runs `query` over the file, whose columns `id`, `color` and `seen` have these declarations.
fn run([id, color, seen]: [&str; 3], query: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"types\"\n");
    space.write("rows.parquet", file());
    space.write(
        "contracts/row.contract",
        format!(
            "Contract: Row\n  id {id}\n  color {color}\n  seen {seen}\n  owner struct<id: string>\n"
        ),
    );
    space.write(
        "features/copy.dsl",
        format!(
            "Feature: F\n\nScenario: copy\n  \
             @source(type=parquet, path=\"rows.parquet\", contract=Row) as raw\n  @do {query}\n  \
             @sink(type=csv, path=\"out/rows.csv\")\n  \
             @sink(type=json, path=\"out/bad.jsonl\", on=invalid)\n"
        ),
    );

    space.runi(&["run"]).exits(0);
    space
}

#[test]
fn uuids_and_enums_are_filtered_as_text() {
    let query = format!(
        "select id, color, owner['id'] as owner_id from raw where id = '{SECOND}' and color = 'BLUE'"
    );

    let space = run(["string", "string", "timestamp"], &query);

    let expected = format!("id,color,owner_id\n{SECOND},BLUE,{SECOND}\n");
    assert_eq!(space.text("out/rows.csv"), expected);
}

#[test]
fn rules_and_the_quarantine_see_the_text() {
    let types = ["string @format(uuid)", "enum(BLUE)", "timestamp"];

    let space = run(types, "select color from raw");

    assert_eq!(space.text("out/rows.csv"), "color\nBLUE\n");
    let quarantine = space.text("out/bad.jsonl");
    assert!(
        quarantine.contains(FIRST) && quarantine.contains("RED"),
        "{quarantine}"
    );
}

#[test]
fn uuids_and_enums_can_be_read_as_bytes() {
    let query = "select encode(id, 'hex') as id, encode(color, 'hex') as color from raw limit 1";

    let space = run(["binary", "binary", "timestamp"], query);

    let expected = format!("id,color\n{},524544\n", FIRST.replace('-', ""));
    assert_eq!(space.text("out/rows.csv"), expected);
}

#[test]
fn int96_is_the_same_instant_in_any_zone() {
    for (ty, hour) in [
        ("timestamp", 0),
        ("timestamp(UTC)", 0),
        ("timestamp(America/New_York)", 19),
    ] {
        let query = "select distinct cast(date_part('hour', seen) as bigint) as h from raw";

        let space = run(["string", "string", ty], query);

        assert_eq!(space.text("out/rows.csv"), format!("h\n{hour}\n"), "{ty}");
    }
}

#[test]
fn a_generated_contract_has_the_logical_types() {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"types\"\n");
    space.write("rows.parquet", file());

    space.runi(&["contract", "gen", "rows.parquet"]).exits(0);

    let contract = space.text("contracts/rows.contract");
    assert!(!contract.contains("binary"), "{contract}");
    assert!(contract.contains("timestamp(UTC)"), "{contract}");
}
