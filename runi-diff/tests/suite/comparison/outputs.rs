//! Tests of `P006` and `P007`: sinks whose columns move, or that a reader does not allow.

use super::support::{CONTRACTS, diff, fixture, messages};

const CONTRACT: (&str, &str) = ("contracts/all.contract", CONTRACTS);

fn found(rule: &str, [before, after]: [&str; 2]) -> Vec<String> {
    messages(
        &diff(
            &[CONTRACT, ("features/trades.dsl", before)],
            &[CONTRACT, ("features/trades.dsl", after)],
        ),
        rule,
    )
}

#[test]
fn the_order_of_columns_counts_in_a_file_without_a_header() {
    let [before, after] = ["before", "after"].map(|side| fixture("P006", side));
    let wanted =
        "column 2 of the sink `trades` is now `state`, was `source`, and the file has no header";
    assert_eq!(found("P006", [&before, &after]), [wanted]);
    // With a header or a contract, nobody needs the order.
    let contract = ("header=false", "header=false, contract=TradeBrief");
    for (from, to) in [
        ("header=false", "header=true"),
        contract,
        (
            "type=csv, path=\"out/trades.csv\", header=false",
            "type=json, path=\"out/trades.jsonl\"",
        ),
    ] {
        assert_eq!(
            found(
                "P006",
                [&before.replace(from, to), &after.replace(from, to)]
            ),
            Vec::<String>::new(),
            "{to}"
        );
    }
    // The order can follow from the signature of a reusable step.
    let step = |gives: &str, assigned: &str| {
        let used = before.replace(
            "@step(name=Label)\n    @do source = 'desk', state = 'new'",
            "@step(name=Label)",
        );
        format!("{used}\nStep: Label() needs id string gives {gives}\n  @do {assigned}\n")
    };
    let (one, other) = (
        step("a string, b string", "a = 'x', b = 'y'"),
        step("b string, a string", "b = 'y', a = 'x'"),
    );
    assert_eq!(found("P006", [&one, &other]).len(), 1);
}

#[test]
fn a_reader_can_reject_new_columns() {
    let [before, after] = ["before", "after"].map(|side| fixture("P007", side));
    let wanted = "the sink `trades` now also writes `symbol`, which `TradeOnly` does not allow in the source `trades` of \"Brief\"";
    assert_eq!(found("P007", [&before, &after]), [wanted]);
    let found_with = |contract: &str| {
        found(
            "P007",
            [&before, &after]
                .map(|text| text.replace("TradeOnly", contract))
                .each_ref()
                .map(String::as_str),
        )
    };
    assert_eq!(found_with("TradeBrief"), Vec::<String>::new());
    // Without a header, the positions of all columns must fit.
    let positional = |text: &str| {
        text.replace("TradeOnly", "TradeBrief").replace(
            "type=parquet, path=\"out/trades.parquet\"",
            "type=csv, header=false, path=\"out/t.csv\"",
        )
    };
    assert_eq!(
        found("P007", [&positional(&before), &positional(&after)]).len(),
        1
    );
}

#[test]
fn a_reader_can_reject_reordered_columns() {
    let [before, _] = ["before", "after"].map(|side| fixture("P007", side));
    let with = |columns: &str| before.replace("select id from", &format!("select {columns} from"));
    let wanted = "the sink `trades` now writes its columns in another order, which `TradeOnly` does not allow in the source `trades` of \"Brief\"";
    assert_eq!(
        found(
            "P007",
            [&with("id, price as worth"), &with("price as worth, id")]
        ),
        [wanted]
    );
}
