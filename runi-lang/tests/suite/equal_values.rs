//! Conditions that select equal values, so that one column shows the values of another.

use crate::attacks::{codes_of_steps, rejected};
use crate::support::{check, codes};

/// The scenario only has notes about rows.
#[track_caller]
fn noted(steps: &str) {
    let found = codes_of_steps(steps, "", false);
    assert!(
        found.iter().all(|code| code.ends_with("W0501")) && !found.is_empty(),
        "{steps}\n{found:?}"
    );
}

/// Columns and rows that only tell whether a guess is right.
#[test]
fn guesses_that_are_selected_by_a_value_have_its_labels() {
    for condition in [
        "not (name <> word)",
        "name between word and word",
        "name like word",
        "nullif(name, word) is null",
        "strpos(name, word) = 1",
        "word = any([name, 'x'])",
        "salary - amount = 0",
        "(name = word) is true",
        "salary >= amount and salary <= amount",
        "not (salary < amount or salary > amount)",
        "case word when name then true end",
        "array_has_any(make_array(name), make_array(word))",
        "array_has_all(make_array(name), make_array(word))",
        "array_position(make_array(name), word) > 0",
        "cardinality(array_intersect(make_array(name), make_array(word))) > 0",
        "find_in_set(name, word) > 0",
        "regexp_count(name, word) > 0",
        "regexp_instr(name, word) > 0",
        "not (salary - amount <> 0)",
        "salary - amount in (0)",
        "abs(salary - amount) < 1",
        "salary between amount and amount + 0",
        "salary > amount - 1 and salary < amount + 1",
        "salary - amount < 1 and salary - amount > -1",
        "iszero(cast(salary - amount as double))",
        "name >= word and name <= word || 'a'",
        "name >= lower(word) and name <= lower(word)",
        "day - born between 0 and 1",
        "born >= day and born < day + interval '1 day'",
        "born > day + interval '30 days' and born < day + interval '32 days'",
    ] {
        let step = format!(
            "  @step(name=A)\n    @do select word, amount, day from p cross join w where {condition}\n"
        );
        rejected(&step, "", false, "E0501");
    }
    let name = "(select max(name) from p)";
    for condition in [
        format!("contains({name}, word)"),
        format!("word >= {name} and word <= {name}"),
    ] {
        rejected(
            &format!("  @step(name=A)\n    @do select word from w where {condition}\n"),
            "",
            false,
            "E0501",
        );
    }
    let inside = "exists (select 1 from p where name >= w.word and name <= w.word)";
    rejected(
        &format!("  @step(name=A)\n    @do select word from w where {inside}\n"),
        "",
        false,
        "E0501",
    );
    rejected(
        "  @step(name=A)\n    @do select x.word from p join (select word, word as k from w) x on p.name = x.k\n",
        "",
        false,
        "E0501",
    );
    rejected(
        "  @step(name=A)\n    @do select name, word, word as k from p cross join w\n  @step(name=B)\n    @do keep where name = k\n    @do keep word\n",
        "",
        false,
        "E0501",
    );
}

#[test]
fn values_that_differ_select_nothing() {
    for condition in [
        "name <> word",
        "salary > amount",
        "salary - amount > 100",
        "round(salary // amount, 2) > 0.5",
        "lower(concat(name, ' ', word)) like '%x%'",
        "born >= date '2000-01-01' and born < date '2001-01-01'",
        "born <= day and born > day - interval '1 month'",
        "day - born between 0 and 30",
        "salary > amount * 0.5 and salary < amount * 2",
        "date_part('year', born) <= date_part('year', day) and born > day - interval '50 years'",
    ] {
        let step = format!(
            "  @step(name=A)\n    @do select word, amount, day from p cross join w where {condition}\n"
        );
        noted(&step);
    }
}

/// Everybody may know the keys of classified data, but not its other values.
#[test]
fn a_classified_field_labels_what_is_equal_unless_it_is_a_key() {
    let join = |sensitivity: &str, contract: &str| {
        let contracts = format!(
            "Contract: Order\n  no       int64\n  product  string\n\nContract: Price\n{contract}  product  string  {sensitivity}\n  cost     int64\n"
        );
        let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"o.csv\", contract=Order) as o\n  \
                       @source(type=csv, path=\"p.csv\", contract=Price) as p\n  @step(name=J)\n    \
                       @do select o.no, o.product from o join p on o.product = p.product\n  @sink(type=json, path=\"x.jsonl\")\n";
        codes(
            &check(&[
                ("contracts/c.contract", &*contracts),
                ("features/f.dsl", feature),
                ("o.csv", ""),
                ("p.csv", ""),
            ])
            .1,
        )
    };
    let (level, key) = ("@classification(confidential)", "  @key(product)\n");
    let of_contract = format!("  {level}\n");
    let is_leak = |found: Vec<String>| found.contains(&"features/f.dsl:E0501".to_owned());

    assert!(is_leak(join(level, "")));
    assert!(is_leak(join("", &of_contract)));
    assert!(is_leak(join("@access(buyer)", key)));

    assert_eq!(join(level, key), ["features/f.dsl:W0501"]);
    assert_eq!(join("", &(of_contract + key)), ["features/f.dsl:W0501"]);
}

/// A field for some roles does not hide an equal one for others.
#[test]
fn equal_fields_keep_the_roles_of_both() {
    let contracts =
        "Contract: A\n  x  int64  @access(everybody, hr)\n\nContract: B\n  y  int64  @access(hr)\n";
    let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"a.csv\", contract=A) as a\n  @source(type=csv, path=\"b.csv\", contract=B) as b\n  \
                   @step(name=J)\n    @do select a.x from a join b on a.x = b.y\n  @sink(type=json, path=\"x.jsonl\", contract=A)\n";
    let found = codes(
        &check(&[
            ("contracts/c.contract", contracts),
            ("features/f.dsl", feature),
            ("a.csv", ""),
            ("b.csv", ""),
        ])
        .1,
    );
    assert!(
        found.contains(&"features/f.dsl:E0501".to_owned()),
        "{found:?}"
    );
}
