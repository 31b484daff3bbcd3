//! Tests of rewrites in features: equivalent ones are ignored, and others are reported.

use super::support::{Version, changes, to_text};
use crate::support::assert_errors;

/// A text in `BASE` and its replacement.
type Edit<'a> = (&'a str, &'a str);

const BASE: &str = r#"Feature: Trades

Scenario: Clean trades
  Given trades
  @source(type=csv, path="data/trades.csv", contract=Trade) as trades
  @source(type=csv, path="data/instruments.csv", contract=Instrument) as instruments

  When they are valued
  @step(name=Value)
    @when "both": price is not null and quantity between 1 and 100
    @then "no debt": worth >= 0 and quantity <> 0
    @do   worth = price * 2.5, code = lower(symbol)

  @step(name=Large)
    @do   keep where worth > 10 or symbol = 'X'

  @step(name=Joined)
    @do   with named as (select symbol as sym, currency from instruments where currency <> 'EUR')
          select t.*, n.currency as paid_in
          from Large t left join named n on t.symbol = n.sym and n.currency <> 'USD'

  Then they are kept
  And all are worth something: `worth > 0 and code is not null`
  @sink(type=parquet, path="out/large.parquet", contract=TradeOut) when worth > 100 and paid_in = 'GBP'
  @sink(type=csv, path="out/small.csv", contract=TradeOut, name=small) otherwise

  @quality(max_invalid=2%)
  @assert "nothing lost": valid(trades) + invalid(trades) = read(trades)

@module(domain=common)
Step: Clamp(low: float64, column: column<float64>) needs quantity int64
  @when "there is one": $column is not null and quantity > 0
  @then "not below": $column >= $low
  @do   $column = case when $column < $low then $low else $column + $low end
"#;

fn differences(old: &str, new: &str) -> Vec<String> {
    let side = |text: &str| {
        let (version, report) = Version::with_feature("features/trades.dsl", text);
        assert_errors(&report, &[], text);
        version
    };
    to_text(&changes(&side(old), &side(new)))
}

fn edited(edits: &[Edit<'_>]) -> String {
    edits.iter().fold(BASE.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "`{from}` is not in the text");
        text.replacen(from, to, 1)
    })
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn equivalent_rewrites_are_not_a_change() {
    let cases: &[(&str, &[Edit<'_>])] = &[
        (
            "layout and comments",
            &[(
                "    @do   worth = price * 2.5, code",
                "    # the price in cents\n    @do   worth=price*2.5,\n      code",
            )],
        ),
        (
            "case of keywords",
            &[(
                "price is not null and quantity",
                "price IS NOT NULL AND quantity",
            )],
        ),
        (
            "order of conjunctions",
            &[(
                "price is not null and quantity between 1 and 100",
                "quantity between 1 and 100 and price is not null",
            )],
        ),
        (
            "between and comparisons",
            &[(
                "quantity between 1 and 100",
                "1 <= quantity and quantity <= 100",
            )],
        ),
        (
            "brackets",
            &[(
                "worth > 10 or symbol = 'X'",
                "(worth > 10) or ((symbol = 'X'))",
            )],
        ),
        (
            "order of disjunctions",
            &[("worth > 10 or symbol = 'X'", "symbol = 'X' or worth > 10")],
        ),
        ("not equal", &[("quantity <> 0", "quantity != 0")]),
        (
            "sides",
            &[
                ("worth = price * 2.5", "worth = 2.5 * price"),
                ("worth >= 0 and", "0 <= worth and"),
            ],
        ),
        ("not of a comparison", &[("worth >= 0", "not (worth < 0)")]),
        (
            "order of assignments",
            &[(
                "worth = price * 2.5, code = lower(symbol)",
                "code = lower(symbol), worth = price * 2.5",
            )],
        ),
        (
            "two guards for one",
            &[(
                "price is not null and quantity",
                "price is not null\n    @when \"some\": quantity",
            )],
        ),
        (
            "aliases",
            &[
                ("select t.*, n.currency", "select x.*, y.currency"),
                (
                    "from Large t left join named n on t.symbol = n.sym and n.currency",
                    "from Large x left join named y on x.symbol = y.sym and y.currency",
                ),
            ],
        ),
        (
            "names of CTEs",
            &[
                ("with named as", "with foreign_ones as"),
                ("left join named n", "left join foreign_ones n"),
            ],
        ),
        (
            "order in a join",
            &[(
                "on t.symbol = n.sym and n.currency <> 'USD'",
                "on n.currency <> 'USD' and n.sym = t.symbol",
            )],
        ),
        (
            "check",
            &[(
                "worth > 0 and code is not null",
                "code is not null and 0 < worth",
            )],
        ),
        (
            "prose",
            &[
                ("When they are valued", "When each is valued"),
                ("all are worth something", "none is worthless"),
            ],
        ),
        (
            "route",
            &[(
                "worth > 100 and paid_in = 'GBP'",
                "paid_in = 'GBP' and worth > 100",
            )],
        ),
        (
            "layout of an assertion",
            &[(
                "valid(trades) + invalid(trades) = read(trades)",
                "valid(trades)+invalid( trades )=read(trades)",
            )],
        ),
        (
            "a reusable step",
            &[
                (
                    "$column is not null and quantity > 0",
                    "quantity > 0 and $column is not null",
                ),
                ("$column >= $low", "$low <= $column"),
                ("$column + $low", "$low + $column"),
            ],
        ),
    ];
    for (what, edits) in cases {
        assert_eq!(
            differences(BASE, &edited(edits)),
            Vec::<String>::new(),
            "{what}"
        );
    }
}

#[test]
fn similar_sql_with_different_semantics_is_a_change() {
    let cases: &[(&str, &[Edit<'_>], &str)] = &[
        (
            "other limits",
            &[("between 1 and 100", "between 0 and 100")],
            "W007",
        ),
        ("and for or", &[("worth > 10 or", "worth > 10 and")], "W008"),
        (
            "keep for drop",
            &[(
                "keep where worth > 10 or symbol = 'X'",
                "drop where not (worth > 10 or symbol = 'X')",
            )],
            "W008",
        ),
        (
            "null passes",
            &[(
                "price is not null and",
                "not (price is null and quantity is null) and",
            )],
            "W007",
        ),
        ("a literal", &[("'EUR'", "'eur'")], "W009"),
        ("the kind of a join", &[("left join", "join")], "W009"),
        (
            "a join's condition as a filter",
            &[("and n.currency <> 'USD'", "where n.currency <> 'USD'")],
            "W009",
        ),
        (
            "a star spelled out",
            &[(
                "select t.*, n.currency",
                "select t.id, t.price, t.quantity, t.symbol, t.traded_at, t.worth, t.code, n.currency",
            )],
            "W009",
        ),
        (
            "two blocks for one",
            &[(
                "worth = price * 2.5, code = lower(symbol)",
                "worth = price * 2.5\n    @do   code = lower(symbol)",
            )],
            "W006",
        ),
        ("a constant", &[("price * 2.5", "price * 2.50001")], "W006"),
        (
            "a reusable step's sides",
            &[("$column < $low", "$low < $column")],
            "W006",
        ),
    ];
    for (what, edits, rule) in cases {
        let found = differences(BASE, &edited(edits));
        assert!(
            found.iter().any(|change| change.starts_with(rule)),
            "{what}: {found:?}"
        );
    }
}

#[test]
fn messages_say_whether_fewer_or_more_rows_match() {
    let messages = |edits: &[Edit<'_>]| differences(BASE, &edited(edits)).join("\n");
    assert!(messages(&[("between 1 and 100", "between 1 and 50")]).ends_with("; fewer rows match"));
    assert!(messages(&[("between 1 and 100", "between 0 and 100")]).ends_with("; more rows match"));
    assert!(
        messages(&[("worth > 100 and paid_in = 'GBP'", "worth > 100")])
            .ends_with("; more rows match")
    );
    assert!(messages(&[("worth >= 0 and quantity <> 0", "worth >= 0")]).starts_with("V004"));
}

#[test]
fn without_plans_only_layout_is_ignored() {
    let side = |text: &str| {
        Version::with_feature("features/trades.dsl", text)
            .0
            .without_plans()
    };
    let differences = |edits: &[Edit<'_>]| to_text(&changes(&side(BASE), &side(&edited(edits))));
    assert_eq!(
        differences(&[("worth > 10 or symbol = 'X'", "worth>10 OR symbol='X'")]),
        Vec::<String>::new()
    );
    assert_eq!(
        differences(&[("worth > 10 or symbol = 'X'", "symbol = 'X' or worth > 10")]).len(),
        1
    );
}

#[test]
fn renamed_views_are_reported_as_renames() {
    let edits = [
        ("as instruments\n\n", "as reference\n\n"),
        ("from instruments where", "from reference where"),
        ("as trades\n", "as deals\n"),
        (
            "valid(trades) + invalid(trades) = read(trades)",
            "valid(deals) + invalid(deals) = read(deals)",
        ),
        ("name=Large", "name=Big"),
        ("from Large t", "from Big t"),
    ];
    let found = differences(BASE, &edited(&edits));
    let wanted = [
        "W018 Clean trades [deals] the source `trades` was renamed to `deals`",
        "W018 Clean trades [reference] the source `instruments` was renamed to `reference`",
        "W018 Clean trades [Big] the step `Large` was renamed to `Big`",
    ];
    assert_eq!(found, wanted);
}

#[test]
fn swapped_view_names_are_a_change() {
    // The text stays the same, but `a` and `b` are swapped.
    let base = "Feature: F\n\nScenario: Copy\n  Given two\n  @source(type=csv, path=\"data/trades.csv\", contract=TradeBrief) as a\n  @source(type=csv, path=\"data/archive.csv\", contract=TradeBrief) as b\n\n  When one is taken\n  @step(name=Taken)\n    @do   select a.id from a left join b on a.id = b.id\n\n  Then it is kept\n  @sink(type=csv, path=\"out/a.csv\", contract=TradeBrief)\n";
    let swapped = base
        .replace("as a\n", "as c\n")
        .replace("as b\n", "as a\n")
        .replace("as c\n", "as b\n");
    assert_eq!(
        differences(base, &swapped)
            .iter()
            .filter(|change| change.starts_with("W010"))
            .count(),
        2
    );
    let renamed = base
        .replace("as a\n", "as first\n")
        .replace("from a left", "from first left")
        .replace("a.id", "first.id");
    assert_eq!(
        differences(base, &renamed),
        ["W018 Copy [first] the source `a` was renamed to `first`"]
    );
    let reversed = base.replace(
        "select a.id from a left join b",
        "select b.id from b left join a",
    );
    assert_eq!(differences(base, &reversed).len(), 1);
}

#[test]
fn the_order_of_conditional_sinks_and_of_sources_matters() {
    let switch = BASE.replace(
        "  @sink(type=csv, path=\"out/small.csv\"",
        "  @sink(type=csv, path=\"out/mid.csv\", contract=TradeOut, name=mid) when worth > 50\n  @sink(type=csv, path=\"out/small.csv\"",
    );
    let large = "  @sink(type=parquet, path=\"out/large.parquet\", contract=TradeOut) when worth > 100 and paid_in = 'GBP'\n";
    let mid =
        "  @sink(type=csv, path=\"out/mid.csv\", contract=TradeOut, name=mid) when worth > 50\n";
    let turned = switch.replace(&format!("{large}{mid}"), &format!("{mid}{large}"));
    assert_ne!(switch, turned);
    assert_eq!(
        differences(&switch, &turned),
        [
            "R005 Clean trades [mid] the condition of the sink `mid` is now evaluated before that of `trade_out`, previously after it"
        ]
    );

    let copy = "Feature: F\n\nScenario: Copy\n  Given two\n  @source(type=csv, path=\"data/trades.csv\", contract=TradeOut) as a\n  @source(type=csv, path=\"data/archive.csv\", contract=TradeOut) as b\n\n  Then one is kept\n  @sink(type=csv, path=\"out/a.csv\", contract=TradeOut)\n";
    let lines: Vec<&str> = copy.lines().collect();
    let turned = copy.replace(
        &format!("{}\n{}", lines[4], lines[5]),
        &format!("{}\n{}", lines[5], lines[4]),
    );
    assert_eq!(
        differences(copy, &turned),
        ["R009 Copy [trade_out] the sink `trade_out` now writes the rows of `b` instead of `a`"]
    );
}

#[test]
fn explicit_default_values_are_not_a_change() {
    let new = edited(&[
        (
            "path=\"data/trades.csv\"",
            "path=\"./data//trades.csv\", header=true, delimiter=\",\", compression=auto",
        ),
        (
            "path=\"out/large.parquet\"",
            "path=\"./out/large.parquet\", mode=overwrite",
        ),
        (
            "path=\"out/small.csv\"",
            "path=\"out/./small.csv\", header=true, nulls=\"\"",
        ),
    ]);
    assert_eq!(differences(BASE, &new), Vec::<String>::new());
    let (none, all) = (
        Vec::<String>::new(),
        differences(
            BASE,
            &edited(&[("data/trades.csv\"", "data/trades.csv\", header=false")]),
        ),
    );
    assert!(
        all != none
            && all
                .iter()
                .any(|change| change.contains("`header` is now `false`")),
        "{all:?}"
    );
    let rate = |default: &str| {
        format!(
            "{BASE}\n@module(domain=common)\nStep: Tax(rate: decimal(5, 4) = {default}) needs quantity int64 gives tax decimal(26, 4)\n  @do tax = quantity * $rate\n"
        )
    };
    assert_eq!(differences(&rate("0.05"), &rate("0.0500")), none);
    assert_eq!(differences(&rate("0.05"), &rate("0.06")).len(), 1);
}

#[test]
fn messages_keep_whitespace_in_quotes() {
    let new = edited(&[("currency <> 'EUR'", "currency <> 'EU  R'")]);
    let newer = edited(&[("currency <> 'EUR'", "currency <> 'EU R'")]);
    let found = differences(&new, &newer);
    assert!(
        found
            .iter()
            .any(|change| change.contains("now contains `'EU R')` instead of `'EU  R')`")),
        "{found:?}"
    );
}

#[test]
fn a_step_that_was_renamed_and_changed_is_one_change() {
    let found = differences(
        BASE,
        &edited(&[("name=Value", "name=Worth"), ("price * 2.5", "price * 3")]),
    );
    assert_eq!(
        found,
        [
            "W006 Clean trades [Worth] `worth` is now `price * 3`, was `price * 2.5`; the step was called `Value`"
        ]
    );
    let found = differences(
        BASE,
        &edited(&[
            ("name=Value", "name=Worth"),
            ("code = lower(symbol)", "code = lower(symbol), more = 1"),
        ]),
    );
    assert_eq!(
        found,
        ["W006 Clean trades [Worth] `more` is now assigned `1`; the step was called `Value`"]
    );
    // A step that does something else is another one.
    let other = [
        ("name=Large", "name=Big"),
        ("from Large t", "from Big t"),
        ("keep where worth > 10", "drop where worth < 10"),
    ];
    let found = differences(BASE, &edited(&other));
    assert!(
        ["W004", "W003"]
            .iter()
            .all(|rule| found.iter().any(|change| change.starts_with(rule))),
        "{found:?}"
    );
}

/// A scenario with one action.
fn with_action(action: &str) -> String {
    format!(
        "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/trades.csv\", contract=TradeOut) as t\n  \
         @step(name=Only)\n    @do {action}\n  @sink(type=json, path=\"out/a.jsonl\")\n"
    )
}

#[test]
fn the_case_of_a_name_counts_even_if_it_looks_like_a_keyword() {
    for (action, name) in [
        ("Limit = 0", "Limit"),
        ("select id as Offset from t", "Offset"),
        ("rename worth to Desc", "Desc"),
        ("x = to_json({From: worth})", "From"),
    ] {
        let lowered = action.replace(name, &name.to_lowercase());
        let found = differences(&with_action(action), &with_action(&lowered));
        assert!(!found.is_empty(), "{action}");
    }
}

#[test]
fn the_case_of_keywords_is_ignored_in_a_query_without_a_normal_form() {
    let old = "select id from t where exists (select 1 from t u where u.worth > t.worth)";
    let new = "SELECT id FROM t WHERE EXISTS (SELECT 1 FROM t u WHERE u.worth > t.worth)";

    assert_eq!(
        differences(&with_action(old), &with_action(new)),
        Vec::<String>::new()
    );
}

#[test]
fn a_changed_query_is_described_without_its_cosmetic_edits() {
    let old = "select t.id, t.worth * 2 as w from t left join t u on t.id = u.id";
    let new = "select t.id, 2 * t.worth as w from t join t u on t.id = u.id";

    assert_eq!(
        differences(&with_action(old), &with_action(new)),
        ["W009 S [Only] the `select` now contains `join` instead of `left join`"]
    );
}

#[test]
fn an_unnamed_sink_with_another_path_has_moved() {
    let old = with_action("x = 1");

    assert_eq!(
        differences(&old, &old.replace("out/a.", "out/b.")),
        ["R003 S [b] the sink `b` now writes to `out/b.jsonl` instead of `out/a.jsonl`"]
    );
}
