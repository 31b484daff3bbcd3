//! Tests of changes that the changed scenario does not show by itself, and of errors in the new
//! version.

use super::support::{CONTRACTS, diff, fixture};
use runi_diff::{FindingDecision, WorkspaceDiff};
use runi_model::compatibility::CompatibilityVerdict;

const CONTRACT: (&str, &str) = ("contracts/all.contract", CONTRACTS);

/// The rule, part and message of each change that needs a review.
fn to_review(diff: &WorkspaceDiff) -> Vec<String> {
    let changes = diff.findings().map(|finding| &finding.change);
    let changes = changes.filter(|change| {
        (change.consumer, change.producer)
            != (
                CompatibilityVerdict::Compatible,
                CompatibilityVerdict::Compatible,
            )
    });
    changes
        .map(|change| {
            format!(
                "{} {} [{}] {}",
                change.rule.id, change.item.name, change.part, change.message
            )
        })
        .collect()
}

const FEATURE: &str = r#"Feature: Trades

@module(domain=common)
Scenario: Tidy trades
  @source(type=csv, path="data/trades.csv", contract=Trade) as trades
  @window(session=15m, on=traded_at, by=symbol)
  @step(name=Tidy, column=symbol)
  @step(name=Ids)
    @do keep id, quantity
  @sink(type=csv, path="out/large.csv", name=large) when quantity > 10
  @sink(type=csv, path="out/small.csv", name=small) otherwise
"#;

const SHARED: (&str, &str) = (
    "features/shared.dsl",
    "Feature: Shared\n\n@module(domain=common)\nStep: Tidy(column: column<string>)\n  @do $column = upper($column)\n",
);

/// Compares the feature with an edited version, with the same other files.
fn edited(from: &str, to: &str) -> Vec<String> {
    assert!(FEATURE.contains(from));
    let new = FEATURE.replacen(from, to, 1);
    to_review(&diff(
        &[CONTRACT, SHARED, ("features/trades.dsl", FEATURE)],
        &[CONTRACT, SHARED, ("features/trades.dsl", &new)],
    ))
}

#[test]
fn every_argument_of_a_window_counts() {
    let window = "session=15m, on=traded_at, by=symbol";
    for new in [
        "session=15m, on=traded_at",
        "session=15m, on=traded_at, by=(symbol, id)",
        "session=16m, on=traded_at, by=symbol",
    ] {
        let found = edited(window, new);
        assert!(
            found
                .iter()
                .any(|change| change.starts_with("W014 Tidy trades")),
            "{new}: {found:?}"
        );
    }
}

#[test]
fn a_step_with_the_same_name_can_replace_another_one() {
    let wanted = "P004 Tidy trades [Tidy] `Tidy` now runs another definition of the step `Tidy`: ";
    let local = "Step: Tidy(column: column<string>)\n  @do $column = lower($column)\n";
    let new = format!("{FEATURE}\n{local}");
    let found = to_review(&diff(
        &[CONTRACT, SHARED, ("features/trades.dsl", FEATURE)],
        &[CONTRACT, SHARED, ("features/trades.dsl", &new)],
    ));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].starts_with(wanted) && found[0].contains("lower($column)"),
        "{found:?}"
    );
}

#[test]
fn a_sink_takes_rows_from_the_ones_below_it() {
    let large = "  @sink(type=csv, path=\"out/large.csv\", name=large) when quantity > 10\n";
    let some = "  @sink(type=csv, path=\"out/some.csv\", name=some) when quantity > 0\n";
    let found = edited(large, &format!("{some}{large}"));
    assert_eq!(
        found,
        [
            "R005 Tidy trades [some] the new sink `some` takes the rows where `quantity > 0` from `large` and `small`"
        ]
    );
    let found = edited(large, "");
    assert!(
        found.iter().any(|change| change.starts_with("R005")
            && change.ends_with("now go to `small`, because the sink `large` was removed")),
        "{found:?}"
    );
    // Other sinks of the same step get their own copy of the rows.
    assert_eq!(
        edited(
            large,
            &format!("{large}  @sink(type=csv, path=\"out/all.csv\", name=all)\n")
        ),
        Vec::<String>::new()
    );
}

#[test]
fn a_new_file_that_a_source_reads_is_reported_at_the_source() {
    let fixture = |side: &str| fixture("P004", side);
    let (before, after) = (fixture("before"), fixture("after"));
    let diff1 = diff(
        &[CONTRACT, ("features/trades.dsl", &before)],
        &[CONTRACT, ("features/trades.dsl", &after)],
    );
    let wanted = "P004 Whole day [parts] the source `parts` now also reads `out/parts/evening.csv`, which \"Evening\" writes";
    assert_eq!(to_review(&diff1), [wanted]);
    // The reader can be in a file that did not change, and the path in a variable.
    let manifest = ("Runi.toml", "[env.dev.vars]\nday = \"out/parts\"\n");
    let (old, new) = before.split_at(before.find("Scenario: Whole").unwrap());
    let (_, evening) = after.split_at(after.find("Scenario: Evening").unwrap());
    let evening = format!(
        "Feature: Evening\n\n{}",
        evening.replace("out/parts/", "${day}/")
    );
    let reader = format!("Feature: Day\n\n{new}");
    let files = [
        CONTRACT,
        manifest,
        ("features/morning.dsl", old),
        ("features/day.dsl", &reader),
    ];
    let diff2 = diff(
        &files,
        &[&files[..], &[("features/evening.dsl", evening.as_str())]].concat(),
    );
    assert_eq!(to_review(&diff2), [wanted]);
}

#[test]
fn an_environment_can_change_every_argument_of_a_sink() {
    let files = |settings: &'static str| {
        [
            CONTRACT,
            SHARED,
            ("features/trades.dsl", FEATURE),
            ("Runi.toml", settings),
        ]
    };
    let found = to_review(&diff(
        &files("[env.prod]\n"),
        &files(
            "[env.prod.sinks.small]\ntype = \"delta\"\npath = \"out/small\"\nmode = \"append\"\n",
        ),
    ));
    assert!(
        found
            .iter()
            .any(|change| change.contains("[small]")
                && change.ends_with("in the environment `prod`")),
        "{found:?}"
    );
}

#[test]
fn an_environment_can_decide_which_file_a_source_reads() {
    let fixture = |side: &str| fixture("P004", side);
    let bound = |text: String| text.replace("path=\"out/parts/*.csv\"", "path=\"data/trades.csv\"");
    let (before, after) = (bound(fixture("before")), bound(fixture("after")));
    let (old, reader) = before.split_at(before.find("Scenario: Whole").unwrap());
    let reader = format!("Feature: Day\n\n{reader}");
    let evening = format!(
        "Feature: Evening\n\n{}",
        &after[after.find("Scenario: Evening").unwrap()..]
    );
    let manifest = (
        "Runi.toml",
        "[env.dev.sources.parts]\npath = \"out/parts/*.csv\"\n",
    );
    let files = [
        CONTRACT,
        manifest,
        ("features/morning.dsl", old),
        ("features/day.dsl", &reader),
    ];
    let found = to_review(&diff(
        &files,
        &[&files[..], &[("features/evening.dsl", evening.as_str())]].concat(),
    ));
    assert_eq!(
        found,
        [
            "P004 Whole day [parts] the source `parts` now also reads `out/parts/evening.csv`, which \"Evening\" writes"
        ]
    );
}

#[test]
fn errors_that_an_environment_causes_are_denied() {
    let feature = FEATURE.replace("data/trades.csv", "${data}/trades.csv");
    let files = |manifest: &'static str| {
        [
            CONTRACT,
            SHARED,
            ("features/trades.dsl", feature.as_str()),
            ("Runi.toml", manifest),
        ]
    };
    let both = files("[env.dev.vars]\ndata = \"data\"\n[env.prod.vars]\ndata = \"data\"\n");
    let found = diff(&both, &files("[env.prod.vars]\ndata = \"data\"\n"));
    assert!(
        found.is_denied() && found.errors.len() == 1,
        "{:#?}",
        found.errors
    );
    let found = diff(
        &both,
        &files("[env.dev.vars]\ndata = \"data\"\n[env.prod.vars]\n"),
    );
    assert!(
        found.errors[0]
            .message
            .ends_with("in the environment `prod`"),
        "{:#?}",
        found.errors
    );
    let found = diff(&both, &files("[env.dev.vars]\ndata = \"data\"\n"));
    assert_eq!(
        to_review(&found),
        [
            "P004 workspace [env.prod] the environment `prod` was removed, so no scenario can run in it"
        ]
    );
}

#[test]
fn errors_of_the_new_version_are_denied() {
    for (from, to, code) in [
        ("out/small.csv", "out/large.csv", "E0406"),
        ("keep id, quantity", "keep id, quantitty, quantity", "E0102"),
        (
            "name=Tidy, column=symbol",
            "name=Tidi, column=symbol",
            "E0104",
        ),
    ] {
        let new = FEATURE.replace(from, to);
        let found = diff(
            &[CONTRACT, SHARED, ("features/trades.dsl", FEATURE)],
            &[CONTRACT, SHARED, ("features/trades.dsl", &new)],
        );
        assert!(found.is_denied(), "{to}");
        assert_eq!(
            found
                .errors
                .iter()
                .map(|error| error.code.as_str())
                .collect::<Vec<_>>(),
            [code]
        );
        // An error that both versions have is not new.
        let same = diff(
            &[CONTRACT, SHARED, ("features/trades.dsl", &new)],
            &[
                CONTRACT,
                SHARED,
                ("features/trades.dsl", &format!("{new}# more\n")),
            ],
        );
        assert!(!same.is_denied(), "{to}");
    }
    // The other scenario of this name is in a file that did not change.
    let copy = FEATURE
        .replace("Feature: Trades", "Feature: Copy")
        .replace("out/", "out/copy/");
    let files = [CONTRACT, SHARED, ("features/trades.dsl", FEATURE)];
    let found = diff(
        &files,
        &[&files[..], &[("features/copy.dsl", copy.as_str())]].concat(),
    );
    assert!(
        found.errors.iter().any(|error| error.code == "E0606"),
        "{:#?}",
        found.errors
    );
    // No scenario uses this contract.
    let broken = format!("{CONTRACTS}\nContract: Alone\n\n  name  string  @range(min=1)\n");
    let found = diff(&[CONTRACT], &[("contracts/all.contract", &broken)]);
    assert!(found.is_denied(), "{:#?}", found.errors);
}

#[test]
fn a_new_field_needs_a_review_if_existing_data_lacks_it() {
    let wider = CONTRACTS.replace(
        "Contract: TradeBrief\n\n  id  string  @required\n",
        "Contract: TradeBrief\n\n  id  string  @required\n  note  string\n",
    );
    assert_ne!(wider, CONTRACTS);
    let reads = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/trades.csv\", contract=TradeBrief) as trades\n  @sink(type=csv, path=\"out/a.csv\")\n";
    let decisions = |feature: &str| -> Vec<FindingDecision> {
        let feature = ("features/f.dsl", feature);
        diff(
            &[CONTRACT, feature],
            &[("contracts/all.contract", &wider), feature],
        )
        .decisions()
        .collect()
    };
    assert_eq!(decisions(reads), [FindingDecision::Warned]);
    // No scenario uses the contract, so its producers are unknown.
    let unrelated = reads.replace("contract=TradeBrief", "contract=Trade");
    assert_eq!(decisions(&unrelated), [FindingDecision::Warned]);
    let noted = "as trades\n  @step(name=N)\n    @do select id, symbol as note from trades\n";
    let writes = unrelated
        .replace("as trades\n", noted)
        .replace("out/a.csv\")", "out/a.csv\", contract=TradeBrief)");
    assert!(
        !decisions(&writes).contains(&FindingDecision::Warned),
        "{:?}",
        decisions(&writes)
    );
    // Another scenario writes the data, but its values may not fit the new field.
    let chain = "Feature: F\n\nScenario: Writer\n  @source(type=csv, path=\"data/trades.csv\", contract=Trade) as trades\n  @step(name=N)\n    @do select id, 'abc' as note from trades\n  @sink(type=csv, path=\"out/a.csv\")\n\nScenario: Reader\n  @source(type=csv, path=\"out/a.csv\", contract=TradeBrief) as brief\n  @sink(type=csv, path=\"out/b.csv\")\n";
    assert!(
        !decisions(chain).contains(&FindingDecision::Warned),
        "{:?}",
        decisions(chain)
    );
    for ty in ["date", "string  @length(max=2)"] {
        let contracts = wider.replace("  note  string\n", &format!("  note  {ty}\n"));
        let feature = ("features/f.dsl", chain);
        let found = diff(
            &[CONTRACT, feature],
            &[("contracts/all.contract", &contracts), feature],
        );
        assert!(
            found
                .decisions()
                .any(|decision| decision == FindingDecision::Warned),
            "{ty}"
        );
    }
}

#[test]
fn a_new_field_can_change_the_rows_of_a_select() {
    let wider = CONTRACTS.replace(
        "Contract: TradeBrief\n\n  id  string  @required\n",
        "Contract: TradeBrief\n\n  id      string  @required\n  symbol  string\n",
    );
    assert_ne!(wider, CONTRACTS);
    let found = |select: &str| -> Vec<String> {
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/trades.csv\", contract=TradeBrief) as brief\n  @source(type=csv, path=\"data/archive.csv\", contract=Trade) as trades\n  @step(name=Chosen)\n    @do {select}\n  @sink(type=json, path=\"out/a.jsonl\")\n"
        );
        let feature = ("features/f.dsl", feature.as_str());
        let diff = diff(
            &[CONTRACT, feature],
            &[("contracts/all.contract", &wider), feature],
        );
        assert_eq!(diff.errors, [], "{select}");
        to_review(&diff)
            .into_iter()
            .filter(|change| change.starts_with("P004"))
            .collect()
    };
    for select in [
        "select id, price from brief natural join trades",
        "select id from trades where exists (select 1 from brief where brief.id = trades.id and symbol = 'X')",
        "select distinct * from brief",
        "select * from brief union select * from brief",
        "select * from brief except select * from brief where id = 'x'",
    ] {
        assert_eq!(found(select).len(), 1, "{select}: {:?}", found(select));
    }
    for select in [
        "select * from brief",
        "select id from brief",
        "select * from brief union all select * from brief",
        "select brief.id, price from brief join trades on brief.id = trades.id",
        "select count(*) as n from brief",
    ] {
        assert_eq!(found(select), Vec::<String>::new(), "{select}");
    }
}

#[test]
fn a_new_field_can_be_the_target_of_a_guarded_step() {
    let wider = CONTRACTS.replace(
        "Contract: TradeBrief\n\n  id  string  @required\n",
        "Contract: TradeBrief\n\n  id    string  @required\n  note  string\n",
    );
    let found = |guard: &str| -> usize {
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/trades.csv\", contract=TradeBrief) as brief\n  @step(name=Noted)\n{guard}    @do note = 'one'\n  @sink(type=json, path=\"out/a.jsonl\")\n"
        );
        let feature = ("features/f.dsl", feature.as_str());
        let diff = diff(
            &[CONTRACT, feature],
            &[("contracts/all.contract", &wider), feature],
        );
        to_review(&diff)
            .iter()
            .filter(|change| change.starts_with("P004"))
            .count()
    };
    assert_eq!((found("    @when id = '1'\n"), found("")), (1, 0));
}

/// What is found when two columns of the step `Netted` change places, and another step reads it
/// with this `select`.
fn found_for_swapped_columns(select: &str) -> Vec<String> {
    let feature = |columns: &str| {
        format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/trades.csv\", contract=Trade) as trades\n  @step(name=Short)\n    @do keep id\n  @step(name=Netted)\n    @do {columns}\n  @step(name=All)\n    @do {select}\n  @sink(type=json, path=\"out/a.jsonl\")\n"
        )
    };
    let (old, new) = (
        feature("net = 100, tax = 19"),
        feature("tax = 19, net = 100"),
    );
    let diff = diff(
        &[CONTRACT, ("features/f.dsl", &old)],
        &[CONTRACT, ("features/f.dsl", &new)],
    );
    assert_eq!(
        (&diff.errors[..], &diff.problems[..]),
        (&[][..], &[][..]),
        "{select}"
    );
    to_review(&diff)
}

#[test]
fn the_order_of_columns_counts_where_a_select_uses_them_by_position() {
    let message = "P004 S [All] `All` runs differently, although its text is the same: it uses columns of `Netted` by position, and they are \
                   now in another order";
    for select in [
        "select '' as id, 0 as net, 0 as tax union all select * from Netted",
        "select * from Netted except select '' as id, 100 as net, 19 as tax",
        "select id, net, tax from Netted intersect select * from Netted",
        "with z(a, b, c) as (select * from Netted) select a, b, c from z",
        "select n.b from Netted as n(a, b, c)",
        "select * from Netted order by 2 limit 1",
    ] {
        assert_eq!(found_for_swapped_columns(select), [message], "{select}");
    }
    for select in [
        "select * from Netted",
        "select '' as id, 0 as net, 0 as tax union all select id, net, tax from Netted",
        "select * from Netted union all select * from Netted",
        "select * from Netted except select * from Netted where net > 5",
        "select distinct * from Netted order by id limit 1",
        "with z as (select * from Netted) select * from z where tax > 1",
        "select t.symbol, n.* from trades t join Netted n on t.id = n.id",
    ] {
        assert_eq!(
            found_for_swapped_columns(select),
            Vec::<String>::new(),
            "{select}"
        );
    }
}

#[test]
fn the_order_of_columns_counts_where_it_is_not_proven_irrelevant() {
    for select in [
        "select '' as id, 0 as net, 0 as tax from trades t where exists (select 1 from Netted n where n.id = t.id) union all select * from Netted",
        "select * exclude (id) from Netted n where exists (select 1 from trades t where n.id = t.id) order by all limit 1",
        "select net from (select distinct on (id) * from Netted order by all) z",
    ] {
        let found = found_for_swapped_columns(select);
        assert!(
            matches!(&found[..], [change] if change.contains("may use columns of `Netted` by position")),
            "{select}: {found:?}"
        );
    }
}

#[test]
fn the_order_of_the_columns_that_a_reusable_step_gives_can_matter() {
    let feature = "Feature: F\n\n@module(domain=common)\nScenario: S\n  @source(type=csv, path=\"data/trades.csv\", contract=Trade) as trades\n  @step(name=Short)\n    @do keep quantity\n  @step(name=Sums)\n  @step(name=All)\n    @do select 0 as quantity, 0 as m, 0 as n union all select * from Sums\n  @sink(type=json, path=\"out/a.jsonl\")\n";
    let step = |gives: &str| {
        format!(
            "Feature: Shared\n\n@module(domain=common)\nStep: Sums needs quantity int64 gives {gives}\n  @do m = quantity, n = quantity + 1\n"
        )
    };
    let (old, new) = (step("m int64, n int64"), step("n int64, m int64"));
    let files = |shared| {
        [
            CONTRACT,
            ("features/f.dsl", feature),
            ("features/shared.dsl", shared),
        ]
    };
    let found = diff(&files(old.as_str()), &files(new.as_str()));
    assert_eq!((&found.errors[..], &found.problems[..]), (&[][..], &[][..]));
    assert!(
        to_review(&found)
            .iter()
            .any(|change| change.contains("uses columns of `Sums` by position")),
        "{:?}",
        to_review(&found)
    );
}

#[test]
fn other_spellings_of_an_option_are_not_a_change() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Stock\n  @key(id)\n\n  id        string  @required\n  quantity  int64\n  day       date    @required\n"
    );
    let feature = |sink: &str, limit: &str| {
        format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/trades.csv\", contract=Stock) as trades\n  @step(name=Some)\n    @do select * from trades order by id limit 5{limit}\n  @sink(path=\"out/stock\", {sink})\n"
        )
    };
    let found = |(old, new): (&str, &str), limit: &str| {
        let (old, new) = (feature(old, ""), feature(new, limit));
        let diff = diff(
            &[
                ("contracts/all.contract", &contracts),
                ("features/f.dsl", &old),
            ],
            &[
                ("contracts/all.contract", &contracts),
                ("features/f.dsl", &new),
            ],
        );
        assert_eq!(diff.errors, [], "{new}");
        to_review(&diff)
    };
    let merge = "type=delta, contract=Stock, mode=merge, delete=\"quantity=3\"";
    let replace = "type=delta, contract=Stock, mode=replace, by=\"day,id\", partition=\"day,id\"";
    let json = "type=json, name=a";
    for (old, new) in [
        (
            merge,
            "type=delta, contract=Stock, mode=merge, delete=\"quantity = 3\"",
        ),
        (
            merge,
            "type=delta, contract=Stock, mode=merge, delete=\"3 = quantity\"",
        ),
        (
            replace,
            "type=delta, contract=Stock, mode=replace, by=\"day, id\", partition=\" day, id\"",
        ),
        (
            replace,
            "type=delta, contract=Stock, mode=replace, by=\"day,id\", partition=\"day,id\", metadata=false",
        ),
    ] {
        assert_eq!(
            found((old, new), " offset 0"),
            Vec::<String>::new(),
            "{new}"
        );
    }
    for (old, new) in [
        (
            merge,
            "type=delta, contract=Stock, mode=merge, delete=\"quantity = 4\"",
        ),
        (merge, "type=delta, contract=Stock, mode=merge"),
        (json, "type=json, name=a, compression=gzip"),
    ] {
        assert_eq!(
            found((old, new), "").len(),
            1,
            "{new}: {:?}",
            found((old, new), "")
        );
    }
    let repartitioned = replace.replace("partition=\"day,id\"", "partition=\"id,day\"");
    let changes = found((replace, repartitioned.as_str()), "");
    let rules: Vec<&str> = changes.iter().map(|change| &change[..4]).collect();
    assert_eq!(rules, ["P008", "R008"]);
    assert_eq!(found((json, json), " offset 1").len(), 1);
    for (path, compression, changes) in [
        ("out/a.jsonl", "none", 0),
        ("out/a.jsonl.gz", "gzip", 0),
        ("out/a.jsonl.gz", "none", 1),
        ("out/a", "none", 1),
    ] {
        let [old, new] = ["", &format!(", compression={compression}")]
            .map(|more| feature(&format!("{json}{more}"), "").replace("out/stock", path));
        let diff = diff(
            &[
                ("contracts/all.contract", &contracts),
                ("features/f.dsl", &old),
            ],
            &[
                ("contracts/all.contract", &contracts),
                ("features/f.dsl", &new),
            ],
        );
        assert_eq!(
            (diff.errors.len(), to_review(&diff).len()),
            (0, changes),
            "{new}"
        );
    }
}

#[test]
fn addresses_are_reported_as_they_are() {
    let feature = |address: &str| {
        format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"{address}\", contract=TradeBrief) as brief\n  @sink(type=json, path=\"out/a.jsonl\")\n"
        )
    };
    let (old, new) = (
        feature("http://127.0.0.1/a.csv"),
        feature("http://127.0.0.1//b.csv"),
    );
    let found = to_review(&diff(
        &[CONTRACT, ("features/f.dsl", &old)],
        &[CONTRACT, ("features/f.dsl", &new)],
    ));
    assert_eq!(
        found,
        [
            "W010 S [brief] the source `brief` changed: `path` is now `http://127.0.0.1//b.csv`, was `http://127.0.0.1/a.csv`"
        ]
    );
}
