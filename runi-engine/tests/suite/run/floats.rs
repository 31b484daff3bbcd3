//! All NaNs are equal and greater than all numbers, whatever their bits. `golden/sql/floats.slt` has
//! the cases that need only a `select` over CSV.

use super::support::{Fixture, counts};
use arrow::array::{
    ArrayRef, ArrowPrimitiveType, Float64Array, ListArray, PrimitiveArray, RecordBatch,
};
use arrow::datatypes::{Float16Type, Float64Type};
use parquet::arrow::ArrowWriter;
use std::sync::Arc;

/// A quiet NaN, one with a sign, and a signalling one with a payload.
const NANS: [f64; 3] = [
    f64::from_bits(0x7ff8_0000_0000_0000),
    f64::from_bits(0xfff8_0000_0000_0000),
    f64::from_bits(0xfff0_0000_0000_0007),
];

/// A scenario with one step, which reads the column `x` of a Parquet file.
fn scenario(fields: &str, x: ArrayRef, action: &str) -> Fixture {
    let feature = format!(
        "Feature: Floats\n\nScenario: Read\n  \
         @source(type=parquet, path=\"readings.parquet\", contract=Reading) as readings\n  \
         @step(name=Answer)\n    @do {action}\n  \
         @sink(type=csv, path=\"out.csv\", header=false)\n  \
         @sink(type=json, path=\"bad.jsonl\", on=invalid)\n"
    );
    let contract = format!("Contract: Reading\n  {fields}\n");
    let fixture = Fixture::new(&[
        ("contracts/reading.contract", &contract),
        ("features/floats.dsl", &feature),
    ]);

    let batch = RecordBatch::try_from_iter([("x", x)]).unwrap();
    let mut file = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut file, batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    fixture.write("readings.parquet", file);
    fixture
}

fn answer(fixture: &Fixture) -> Vec<String> {
    fixture.run(1);
    fixture.lines("out.csv")
}

fn nans_and(numbers: &[f64]) -> ArrayRef {
    Arc::new(Float64Array::from([&NANS[..], numbers].concat()))
}

#[test]
fn the_nans_of_a_parquet_file_are_one_value() {
    let select = "select count(*) filter (where x > 5) as large, count(distinct x) as different \
                  from readings";
    let fixture = scenario("x float64", nans_and(&[1.0]), select);

    assert_eq!(answer(&fixture), ["3,2"]);
}

#[test]
fn nested_nans_and_zeros_are_equal() {
    let lists = NANS.into_iter().chain([0.0, -0.0]).map(|x| Some([Some(x)]));
    let lists = ListArray::from_iter_primitive::<Float64Type, _, _>(lists);
    let select = "select count(*) as n from readings group by x order by n";
    let fixture = scenario("x list<float64>", Arc::new(lists), select);

    assert_eq!(answer(&fixture), ["2", "3"]);
}

#[test]
fn row_level_steps_compare_computed_nans_and_zeros() {
    for (condition, rows) in [
        ("x > 5", 4),
        ("-x > 5", 3),
        ("x - x > 5", 4),
        ("x in (0, 5, 6, 7, 8)", 1),
    ] {
        let x = nans_and(&[f64::INFINITY, -0.0, 1.0]);
        let fixture = scenario("x float64", x, &format!("keep where {condition}"));

        assert_eq!(answer(&fixture).len(), rows, "{condition}");
    }
}

#[test]
fn signalling_nans_of_float16_are_valid() {
    let bits = [0x7c01, 0xfd00, 0x7e00, 0x3c00];
    let halves = bits.map(<Float16Type as ArrowPrimitiveType>::Native::from_bits);
    let halves = PrimitiveArray::<Float16Type>::from_iter_values(halves);
    let fixture = scenario("x float32", Arc::new(halves), "keep where x > 5");

    assert_eq!(counts(&fixture.run(1), "readings"), [4, 4, 0, 0]);
    assert_eq!(fixture.lines("out.csv").len(), 3);
}
