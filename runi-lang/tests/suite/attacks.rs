//! Regression tests for known attacks on the privacy proof.

use crate::support::{check, codes, engine};

const CONTRACTS: &str = "
Contract: Person
  id      int64   @required
  name    string  @required @pii(name) @access(hr)
  salary  int64   @required @pii(salary) @access(hr)
  born    date    @required @pii(birth) @access(hr)
  bonus   int64   @pii(bonus) @access(hr)
  tests   map<string, string>  @required @pii(health) @access(hr)
  score   float64  @pii(score) @access(hr)

Contract: Patient
  id    int64   @required
  name  string  @required @pii(patient) @access(doctor)

Contract: Word
  word    string  @required
  amount  int64   @required
  day     date    @required

Contract: Pay
  id      int64  @required
  salary  int64  @pii(salary) @access(hr)

Contract: Rounded
  id  int64  @required
  at  timestamp  @mask(generalise, to=day)
  pay  decimal(30, 2)  @mask(generalise, to=0.5)

Contract: Step
  id   int64  @required
  pay  float64  @mask(generalise, to=1.000001)

Contract: Hashed
  id     int64  @required
  x      string  @mask(hash)
  guess  string

Contract: Short
  id  int64  @required
  x   string  @mask(partial, keep=4)

Contract: Coarse
  id  int64  @required
  x   float64  @mask(generalise, to=10000)

Contract: Erased
  id   int64  @required
  pay  float64  @mask(redact)

Contract: High
  id      int64  @required
  salary  int64  @range(min=60000) @mask(null)
";

const SOURCES: &str = "  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @source(type=csv, path=\"q.csv\", contract=Patient) as q\n  \
                       @source(type=csv, path=\"w.csv\", contract=Word) as w\n";

/// The codes of a scenario with these steps, also if nothing may be inferred.
pub(crate) fn codes_of_steps(steps: &str, sink: &str, denied: bool) -> Vec<String> {
    let feature = format!(
        "Feature: F\n\nScenario: S\n{SOURCES}{steps}  @sink(type=json, path=\"o.jsonl\"{sink})\n"
    );
    let manifest = if denied {
        "[privacy]\ninference = \"deny\"\n"
    } else {
        ""
    };
    let files = [
        ("Runi.toml", manifest),
        ("contracts/c.contract", CONTRACTS),
        ("features/f.dsl", &feature),
        ("p.csv", ""),
        ("q.csv", ""),
        ("w.csv", ""),
    ];
    codes(&check(&files).1)
}

#[track_caller]
pub(crate) fn rejected(steps: &str, sink: &str, denied: bool, code: &str) {
    let found = codes_of_steps(steps, sink, denied);
    assert!(
        found.iter().any(|found| found.ends_with(code)),
        "{steps}\n{found:?}"
    );
}

fn release(field: &str) -> String {
    format!("    @release({field}, because=\"a\", by=\"@b\")\n")
}

#[test]
fn a_release_does_not_cover_earlier_steps() {
    let steps = format!(
        "  @step(name=A)\n    @do x = lower(name)\n  @step(name=B)\n    @do n = length(name)\n    @do keep id, x, n\n{}",
        release("name")
    );
    rejected(&steps, "", false, "E0501");
    let steps = format!(
        "  @step(name=A)\n    @do keep where salary > 5\n  @step(name=B)\n    @do n = salary % 2\n    @do keep id, n\n{}",
        release("salary")
    );
    rejected(&steps, "", true, "E0501");
}

#[test]
fn a_release_does_not_cover_values_in_another_form() {
    for (field, value) in [
        ("name", "coalesce(name, '-')"),
        ("name", "case when id > 0 then name end"),
        ("name", "concat(name, '')"),
        ("born", "cast(born as timestamp)"),
        ("salary", "greatest(salary, 0)"),
        ("name", "case when name <> '' then name end"),
        ("name", "name || ''"),
    ] {
        rejected(
            &format!(
                "  @step(name=A)\n    @do x = {value}\n    @do keep id, x\n{}",
                release(field)
            ),
            "",
            false,
            "E0501",
        );
    }
    rejected(
        &format!(
            "  @step(name=A)\n    @do select max(name) as x from p\n{}",
            release("name")
        ),
        "",
        false,
        "E0501",
    );
    for value in ["salary + 0", "struct(salary)", "-salary"] {
        rejected(
            &format!(
                "  @step(name=A)\n    @do x = {value}\n    @do keep id, x\n{}",
                release("salary")
            ),
            "",
            false,
            "E0501",
        );
    }
    rejected(
        &format!(
            "  @step(name=A)\n    @do select array_agg(salary) as x from p\n{}",
            release("salary")
        ),
        "",
        false,
        "E0501",
    );
}

#[test]
fn a_release_names_one_field() {
    let step = "  @step(name=A)\n    @do select p.id, length(p.name) as n, length(q.name) as x from p join q on p.id = q.id\n";
    rejected(&format!("{step}{}", release("name")), "", false, "E0506");
    rejected(
        &format!("{step}{}", release("Person.name")),
        "",
        false,
        "E0501",
    );
}

#[test]
fn a_wider_type_does_not_make_a_mask_finer() {
    let step = "  @step(name=A)\n    @do at = cast(born as timestamp), pay = cast(salary as decimal(30, 2))\n";
    rejected(step, ", contract=Rounded", false, "E0308");
    rejected(
        "  @step(name=A)\n    @do pay = cast(salary as float64)\n",
        ", contract=Step",
        false,
        "E0308",
    );
}

#[test]
fn guesses_are_not_hashed_beside_values() {
    let union = "  @step(name=A)\n    @do select id, name as x, null as guess from p union all select 0, word, word from w\n";
    rejected(union, ", contract=Hashed", false, "E0501");
    let joined = "  @step(name=A)\n    @do select p.id, coalesce(p.name, w.word) as x, w.word as guess from p cross join w\n";
    rejected(joined, ", contract=Hashed", false, "E0501");
}

#[test]
fn hashes_do_not_compare_values() {
    for value in [
        "greatest(name, 'M')",
        "nullif(name, 'Ada')",
        "max(name) over (order by id)",
        "concat(case when p.id < 0 then p.name end, w.word)",
    ] {
        let step = format!(
            "  @step(name=A)\n    @do select p.id, {value} as x, w.word as guess from p cross join w\n"
        );
        rejected(
            &step.replace("greatest(name", "greatest(p.name"),
            ", contract=Hashed",
            false,
            "E0501",
        );
    }
}

#[test]
fn a_file_does_not_change_the_form_of_a_value() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Hr\n  id  int64  @required\n  x  string  @pii(salary) @access(hr)\n\n\
         Contract: Last\n  id  int64  @required\n  x  string  @pii(salary) @mask(partial, keep=5)\n"
    );
    let first = "Scenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=K)\n    \
                 @do select id, concat('.....', cast(salary as string)) as x from p\n  @sink(type=json, path=\"hr.jsonl\", contract=Hr)\n";
    let copy = "Scenario: B\n  @source(type=json, path=\"hr.jsonl\", contract=Hr) as r\n  @sink(type=json, path=\"copy.jsonl\", contract=Hr)\n";
    let last = "Scenario: C\n  @source(type=json, path=\"copy.jsonl\", contract=Hr) as r\n  @sink(type=json, path=\"o.jsonl\", contract=Last)\n";
    let feature = format!("Feature: F\n\n{first}\n{copy}\n{last}");
    let files = [
        ("contracts/c.contract", contracts.as_str()),
        ("features/f.dsl", &feature),
        ("p.csv", ""),
    ];
    assert_eq!(codes(&check(&files).1), ["features/f.dsl:E0501"]);
}

#[test]
fn rules_and_failures_choose_rows() {
    // Only whether a source's float is NaN is public.
    rejected(
        "  @step(name=A)\n    @do x = score * 1e308 * 10\n  @step(name=B)\n    @do keep where isnan(x - x)\n    @do keep id\n",
        "",
        true,
        "E0501",
    );
    rejected(
        "  @step(name=A)\n    @do x = score * 1e308 * 10 - 1e308\n  @step(name=B)\n    @do keep where isnan(x)\n    @do keep id\n",
        "",
        true,
        "E0501",
    );
    for length in [
        "length(name) > 1",
        "length(name) < 1.5",
        "length(ltrim(name, 'A')) = 0",
    ] {
        rejected(
            &format!("  @step(name=A)\n    @do keep where {length}\n    @do keep id\n"),
            "",
            true,
            "E0501",
        );
    }
    rejected(
        "  @step(name=A)\n    @do keep id, salary\n",
        ", contract=High",
        true,
        "E0501",
    );
    rejected(
        "  @step(name=A)\n    @do x = 1 / (salary - 5) is null\n    @do keep id\n",
        "",
        true,
        "E0501",
    );
    let floor = "  @step(name=A)\n    @do select name is null as x, count(*) as n from p group by name is null\n    @min_group(2, of=salary)\n";
    rejected(floor, "", true, "E0501");
}

#[test]
fn chosen_rows_stay_chosen_in_the_next_scenario() {
    let first = "Scenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=K)\n    @do keep where salary > 60000\n    \
                 @do keep id, salary\n  @sink(type=json, path=\"rich.jsonl\", contract=Pay)\n";
    let second = "Scenario: B\n  @source(type=json, path=\"rich.jsonl\", contract=Pay) as r\n  @step(name=I)\n    @do keep id\n  @sink(type=json, path=\"o.jsonl\")\n";
    let feature = format!("Feature: F\n\n{first}\n{second}");
    for (manifest, code) in [
        ("", "W0501"),
        ("[privacy]\ninference = \"deny\"\n", "E0501"),
    ] {
        let files = [
            ("Runi.toml", manifest),
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
        ];
        assert_eq!(codes(&check(&files).1), [format!("features/f.dsl:{code}")]);
    }
}

#[test]
fn aggregates_do_not_compare_values_with_guesses() {
    let union = |aggregate: &str, value: &str, guess: &str| {
        format!(
            "  @step(name=V)\n    @do select {value} as v from p where id = 1 union all select {guess} from w\n  @step(name=A)\n    @do select 1 as id, {aggregate}(v) as x from V\n"
        )
    };
    rejected(
        &union("first_value", "name", "word"),
        ", contract=Hashed",
        false,
        "E0501",
    );
    rejected(
        &union("min", "name", "word"),
        ", contract=Short",
        false,
        "E0501",
    );
    rejected(
        &union("avg", "salary", "amount"),
        ", contract=Coarse",
        false,
        "E0501",
    );
}

#[test]
fn the_keys_of_a_map_depend_on_its_value() {
    for value in [
        "case when tests['hiv'] is not null then 'yes' end",
        "tests['hiv'] is null",
        "coalesce(get_field(tests, 'hiv') <> '', false)",
    ] {
        rejected(
            &format!("  @step(name=A)\n    @do x = {value}\n    @do keep id, x\n"),
            "",
            false,
            "E0501",
        );
    }
    rejected(
        "  @step(name=A)\n    @do select count(tests['hiv']) as n from p\n",
        "",
        false,
        "E0501",
    );
}

#[test]
fn a_guess_does_not_become_null() {
    let step = "  @step(name=A)\n    @do x = bonus is null\n    @do keep id, x\n";
    let feature = |nulls: &str| {
        format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person{nulls}) as p\n{step}  @sink(type=json, path=\"o.jsonl\")\n"
        )
    };
    for (nulls, expected) in [
        ("", None),
        (", nulls=\"N/A\"", None),
        (", nulls=\"71203\"", Some("E0501")),
    ] {
        let feature = feature(nulls);
        let files = [
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
        ];
        let found = codes(&check(&files).1);
        assert_eq!(
            found.iter().find_map(|code| code
                .strip_prefix("features/f.dsl:")
                .filter(|code| code.starts_with('E'))),
            expected,
            "{nulls}"
        );
    }
}

#[test]
fn alerts_count_rows() {
    let step = "  @step(name=A)\n    @do select unnest(range(0, salary)) as u from p where id = 1\n    @then u < 0\n  @step(name=B, from=p)\n    @do keep id\n";
    for (alert, is_shown) in [
        ("  @alert(on=invalid, to=\"alerts.jsonl\")\n", true),
        (
            "  @assert \"a\": rows(A) > 71202\n  @alert(on=assert, to=\"alerts.jsonl\")\n",
            true,
        ),
        ("  @alert(on=drift, to=\"alerts.jsonl\")\n", false),
    ] {
        let source = "  @source(type=csv, path=\"p.csv\", contract=Person) as p\n";
        let feature = format!(
            "Feature: F\n\nScenario: S\n{source}{step}  @sink(type=json, path=\"o.jsonl\")\n{alert}"
        );
        let manifest = "[privacy]\ninference = \"deny\"\n";
        let files = [
            ("Runi.toml", manifest),
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
        ];
        let found = codes(&check(&files).1);
        assert_eq!(
            found.contains(&"features/f.dsl:E0501".to_owned()),
            is_shown,
            "{alert}{found:?}"
        );
    }
}

#[test]
fn small_groups_depend_on_computed_columns() {
    let step = "  @step(name=A)\n    @do select q, count(*) as n from (select id % 2 as q, salary / 2 as v from p) group by q\n    @min_group(2, of=v)\n";
    rejected(step, "", true, "E0501");
}

#[test]
fn expressions_that_fail_for_some_values_choose_rows() {
    for value in [
        "name ~ w.word",
        "sqrt(salary - w.amount) > 0",
        "substr(name, 1, w.amount) is null",
        "abs(salary - w.amount) is null",
    ] {
        let step = format!(
            "  @step(name=J)\n    @do select id, name, salary, word, amount from p cross join w\n  @step(name=A)\n    @do x = {} is null\n    @do keep id\n",
            value.replace("w.", "")
        );
        rejected(&step, "", true, "E0501");
    }
}

#[test]
fn the_quarantine_masks_what_another_scenario_has_written() {
    let first = "Scenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=K)\n    @do keep id, salary\n  \
                 @sink(type=json, path=\"pay.jsonl\", contract=Pay)\n";
    let second = "Scenario: B\n  @source(type=json, path=\"pay.jsonl\", contract=Id) as r\n  @sink(type=json, path=\"o.jsonl\")\n";
    let contracts = format!("{CONTRACTS}\nContract: Id\n  id  int64  @required @range(min=100)\n");
    let feature = format!("Feature: F\n\n{first}\n{second}");
    let (workspace, report) = check(&[
        ("contracts/c.contract", contracts.as_str()),
        ("features/f.dsl", &feature),
        ("p.csv", ""),
    ]);
    assert!(codes(&report).is_empty(), "{:?}", codes(&report));
    let pipelines = workspace.pipelines(&*engine(), &["B".to_owned()]).unwrap();
    assert_eq!(pipelines[0].nodes[0].sensitive, ["salary"]);
}

/// Whether a source's text is empty is public, but not whether a computed one is.
#[test]
fn an_empty_result_shows_a_value() {
    for value in [
        "nullif(regexp_replace(name, '^C.*', ''), '') is null",
        "coalesce(nullif(left(name, salary - 1), ''), '-') = '-'",
    ] {
        rejected(
            &format!("  @step(name=A)\n    @do x = {value}\n    @do keep id, x\n"),
            "",
            false,
            "E0501",
        );
    }
    let steps = "  @step(name=A)\n    @do y = replace(name, 'Ada', '')\n  @step(name=B)\n    @do x = nullif(y, '') is null\n    @do keep id, x\n";
    rejected(steps, "", false, "E0501");
    rejected(
        "  @step(name=A)\n    @do select count(nullif(substr(name, 2), '')) as n from p\n",
        "",
        false,
        "E0501",
    );
    rejected(
        "  @step(name=A)\n    @do keep where nullif(replace(name, 'Ada', ''), '') is null\n    @do keep id\n",
        "",
        true,
        "E0501",
    );
}

#[test]
fn hashes_do_not_rank_values() {
    let steps = "  @step(name=A)\n    @do select p.id, max(q.salary) as m from p join p q on q.id <= p.id group by p.id\n  @step(name=B)\n    \
                 @do select id, cast(m as string) as x from A\n";
    rejected(steps, ", contract=Hashed", false, "E0501");
}

#[test]
fn a_part_of_a_few_values_shows_them() {
    rejected(
        "  @step(name=A)\n    @do x = cast(salary > 5 as string)\n    @do keep id, x\n",
        ", contract=Short",
        false,
        "E0501",
    );
    let contracts = "Contract: Vip\n  id  int64  @required\n  x   boolean  @pii(vip) @access(hr)\n\nContract: Short\n  id  int64  @required\n  x  string  \
                     @mask(partial, keep=4)\n";
    let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Vip) as p\n  @step(name=A)\n    @do x = cast(x as string)\n  \
                   @sink(type=json, path=\"o.jsonl\", contract=Short)\n";
    let report = check(&[
        ("contracts/c.contract", contracts),
        ("features/f.dsl", feature),
        ("p.csv", ""),
    ])
    .1;
    assert_eq!(codes(&report), ["features/f.dsl:E0308"]);
}

/// Honest work that looks like an attack.
#[test]
fn cleaned_values_can_be_masked() {
    for value in [
        "regexp_replace(name, '[^0-9+]', '', 'g')",
        "regexp_replace(name, '[\\s-]+', '', 'g')",
        "replace(name, ' ', '')",
        "coalesce(nullif(trim(name), ''), 'unknown')",
    ] {
        let step = format!("  @step(name=A)\n    @do x = {value}\n    @do keep id, x\n");
        let feature = format!(
            "Feature: F\n\nScenario: S\n{SOURCES}{step}  @sink(type=json, path=\"o.jsonl\", contract=Hashed)\n"
        );
        let files = [
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
            ("q.csv", ""),
            ("w.csv", ""),
        ];
        let found = codes(&check(&files).1);
        assert!(
            !found.iter().any(|code| code.contains("E05")),
            "{value}: {found:?}"
        );
    }
    rejected(
        "  @step(name=A)\n    @do x = regexp_replace(name, '[^a]', '', 'g')\n    @do keep id, x\n",
        ", contract=Hashed",
        false,
        "E0501",
    );
}

/// A date has more digits as a number.
#[test]
fn a_cast_does_not_make_a_mask_finer() {
    for value in [
        "cast(born as int)",
        "cast(cast(born as timestamp) as bigint)",
        "cast(name as bigint)",
    ] {
        rejected(
            &format!("  @step(name=A)\n    @do x = cast({value} as float64)\n    @do keep id, x\n"),
            ", contract=Coarse",
            false,
            "E0501",
        );
    }
}

#[test]
fn an_empty_string_does_not_hide_a_guess() {
    let union = "  @step(name=A)\n    @do select id, name as x from p union all select 0, word || '' from w\n";
    rejected(union, ", contract=Hashed", false, "E0501");
}

/// Readers of a field may see rows that it selects, but `salary * 0` is not the field.
#[test]
fn a_column_without_values_does_not_permit_a_choice() {
    for value in [
        "salary * 0",
        "nullif(salary, salary)",
        "case when id < 0 then salary end",
        "greatest(salary, 1000000)",
    ] {
        let step = format!(
            "  @step(name=A)\n    @do select id, {value} as salary from p order by salary\n"
        );
        rejected(&step, ", contract=Pay", true, "E0501");
    }
}

#[test]
fn a_renamed_column_keeps_its_labels_under_the_old_name() {
    let contracts = "Contract: New\n  id  int64\n  full_name  string  @pii(name) @access(hr)\n  @renamed_from(name, to=full_name, until=2099-01-01)\n\n\
                     Contract: Plain\n  id  int64\n  name  string\n";
    let scenario = |name: &str, contract: &str, sink: &str| {
        format!(
            "Scenario: {name}\n  @source(type=csv, path=\"p.csv\", contract={contract}) as p\n  @sink(type=json, path=\"{name}.jsonl\"{sink})\n\n"
        )
    };
    let feature = format!(
        "Feature: F\n\n{}{}",
        scenario("a", "New", ", contract=New"),
        scenario("b", "Plain", "")
    );
    let report = check(&[
        ("contracts/c.contract", contracts),
        ("features/f.dsl", &feature),
        ("p.csv", ""),
    ])
    .1;
    assert!(
        codes(&report).iter().any(|code| code.ends_with("E0504")),
        "{:?}",
        codes(&report)
    );
}

/// DataFusion sorts the input of all aggregates by the order of one.
#[test]
fn the_order_of_an_aggregate_is_that_of_the_rows() {
    let steps = "  @step(name=A)\n    @do select first_value(id) as x, array_agg(id order by salary) as z from p\n  @step(name=B)\n    @do keep x\n";
    rejected(steps, "", true, "E0501");
}

#[test]
fn a_pattern_removes_all_characters_or_none() {
    let one = "regexp_replace(name, '[^0-9]', '')";
    rejected(
        &format!("  @step(name=A)\n    @do x = {one}\n    @do keep id, x\n"),
        ", contract=Hashed",
        false,
        "E0501",
    );
    let digits = "nullif(regexp_replace(name, '[^0-9]', '', 'g'), '') is null";
    rejected(
        &format!("  @step(name=A)\n    @do x = {digits}\n    @do keep id, x\n"),
        "",
        false,
        "E0501",
    );
}

/// The value of the check shows only the presence, but it fails for one value.
#[test]
fn a_check_that_can_fail_chooses_rows() {
    for step in [
        "  @step(name=A)\n    @do select id, salary from p\n    @then 1 / (salary - 42) is not null\n",
        "  @step(name=A)\n    @then 1 / id is not null or 1 / (salary - 42) is not null\n",
    ] {
        rejected(
            &format!("{step}  @step(name=B)\n    @do keep id\n"),
            "",
            true,
            "E0501",
        );
    }
}

#[test]
fn an_average_with_constants_is_not_generalised() {
    let union = "  @step(name=A)\n    @do select id, avg(h) as x from (select id, salary as h from p union all select id, 18 from p) q group by id\n";
    rejected(union, ", contract=Coarse", false, "E0501");
    rejected(
        "  @step(name=A)\n    @do select 1 as id, avg(case when id = 1 then salary else 18 end) as x from p\n",
        ", contract=Coarse",
        false,
        "E0501",
    );
}

#[test]
fn dropped_rows_leave_equal_values() {
    rejected(
        "  @step(name=J)\n    @do select name, word from p cross join w\n  @step(name=A)\n    @do drop where name <> word\n    @do keep word\n",
        "",
        false,
        "E0501",
    );
}

/// What a scenario writes today, another one can read tomorrow as the file of yesterday.
#[test]
fn a_date_in_a_path_stands_for_all_days() {
    let variables = "[vars]\nday = 2026-01-05\nbefore = 2026-01-04\n";
    let contracts =
        format!("{CONTRACTS}\nContract: Open\n  id  int64  @required\n  salary  int64\n");
    let scenario = |name: &str, from: &str, read: &str, to: &str, written: &str| {
        format!(
            "Scenario: {name}\n  @source(type=json, path=\"{from}\", contract={read}) as r\n  @sink(type=json, path=\"{to}\", contract={written})\n\n"
        )
    };
    let rebound =
        format!("{variables}\n[env.dev.sinks.\"a.pay\"]\npath = \"out/${{day}}.jsonl\"\n");
    for (path, manifest) in [
        ("out/${day}.jsonl", variables),
        ("out/${ day }.jsonl", variables),
        ("out/pay.jsonl", &rebound),
    ] {
        let first = scenario("A", "p.jsonl", "Pay", path, "Pay");
        let feature = format!(
            "Feature: F\n\n{first}{}",
            scenario("B", "out/${before}.jsonl", "Open", "o.jsonl", "Open")
        );
        let files = [
            ("Runi.toml", manifest),
            ("contracts/c.contract", contracts.as_str()),
            ("features/f.dsl", &feature),
            ("p.jsonl", ""),
            ("out/2026-01-04.jsonl", ""),
        ];
        assert_eq!(codes(&check(&files).1), ["features/f.dsl:E0504"], "{path}");
    }
}

/// Whether a source's text is `NA` is public, but not whether a computed one is.
#[test]
fn a_reader_does_not_turn_a_computed_string_into_null() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Band\n  id  int64  @required\n  d   string  @pii(salary) @access(hr)\n"
    );
    for (nulls, expected) in [("", &[][..]), (", nulls=\"NA\"", &["features/f.dsl:E0501"])] {
        let first = "Scenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=X)\n    \
                     @do select id, case when salary > 500 then 'NA' else 'n' end as d from p\n  @sink(type=csv, path=\"a.csv\", contract=Band)\n";
        let second = format!(
            "Scenario: B\n  @source(type=csv, path=\"a.csv\", contract=Band{nulls}) as q\n  @step(name=K)\n    \
             @do select id, d is null as x from q\n  @sink(type=json, path=\"b.jsonl\")\n"
        );
        let feature = format!("Feature: F\n\n{first}\n{second}");
        let files = [
            ("contracts/c.contract", contracts.as_str()),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
        ];
        assert_eq!(codes(&check(&files).1), expected, "{nulls}");
    }
}

/// One scenario computes `d` from the salary, and another one reads it under its own contract.
#[test]
fn a_reader_does_not_tell_computed_cells_apart() {
    let codes_of = |value: &str, field: &str, steps: &str, manifest: &str| {
        let contracts = format!(
            "{CONTRACTS}\nContract: Band\n  id  int64  @required\n  d   string  @pii(salary) @access(hr)\n\n\
             Contract: Read\n  id  int64  @required\n  d   {field} @pii(salary) @access(hr)\n"
        );
        let feature = format!(
            "Feature: F\n\nScenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=X)\n    \
             @do select id, {value} as d from p\n  @sink(type=csv, path=\"a.csv\", contract=Band)\n\n\
             Scenario: B\n  @source(type=csv, path=\"a.csv\", contract=Read) as q\n  @step(name=K)\n{steps}  @sink(type=json, path=\"b.jsonl\")\n"
        );
        let files = [
            ("Runi.toml", manifest),
            ("contracts/c.contract", contracts.as_str()),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
        ];
        codes(&check(&files).1)
    };
    let (number, empty, null) = (
        "case when salary > 500 then '1' else 'x' end",
        "case when salary > 500 then '' else 'x' end",
        "case when salary > 500 then 'x' end",
    );
    let rows = [
        (number, "int64", "    @do keep id\n"),
        (number, "string @matches(/\\d/)", "    @do keep id\n"),
        (number, "enum(x)", "    @do keep id\n"),
        (null, "string @required", "    @do keep id\n"),
        (
            null,
            "string",
            "    @do keep where d is not null\n    @do keep id\n",
        ),
        (
            empty,
            "string",
            "    @do keep where nullif(d, '') is not null\n    @do keep id\n",
        ),
        (
            empty,
            "string",
            "    @do select id from q where nullif(d, '') is null\n",
        ),
    ];
    for (value, field, steps) in rows {
        assert_eq!(
            codes_of(value, field, steps, ""),
            ["features/f.dsl:W0501"],
            "{value} {field} {steps}"
        );
        assert_eq!(
            codes_of(value, field, steps, "[privacy]\ninference = \"deny\"\n"),
            ["features/f.dsl:E0501"],
            "{value} {field} {steps}"
        );
    }
    let cells = "    @do select id, nullif(d, '') is null as x from q\n";
    assert_eq!(
        codes_of(empty, "string", cells, ""),
        ["features/f.dsl:E0501"]
    );
    // The form of a readable text is as public as that of its source.
    let honest = "    @do keep where nullif(d, '') is not null\n    @do keep id\n";
    let deny = "[privacy]\ninference = \"deny\"\n";
    assert_eq!(
        codes_of(
            "lower(trim(cast(salary as string)))",
            "string @length(max=9)",
            honest,
            deny
        ),
        [] as [&str; 0]
    );
}

/// One scenario computes `f` from the salary, and another one reads it: what its outputs show apart
/// from the values.
#[test]
fn outputs_of_a_reader_show_nothing_about_computed_columns() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Mid\n  id  int64  @required\n  f   int64  @pii(salary) @access(hr)\n\n\
         Contract: Same\n  id  int64  @required\n  g   int64  @pii(salary) @access(hr)\n\n\
         Contract: Limited\n  id  int64  @required @range(min=2)\n  f   int64  @pii(salary) @access(hr)\n\n\
         Contract: Once\n  id  int64  @required\n  f   int64  @unique @pii(salary) @access(hr)\n\n\
         Contract: Gone\n  id  int64  @required\n  f   int64  @mask(redact)\n"
    );
    let codes_of = |value: &str, chosen: &str, format: &str, reader: &str| {
        let feature = format!(
            "Feature: F\n\nScenario: A\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=X)\n    \
             @do select id, {value} as f from p where {chosen}\n  @sink({format}, contract=Mid)\n\n\
             Scenario: B\n  @source({format}, {reader}"
        );
        let manifest = "[privacy]\ninference = \"deny\"\n";
        let files = [
            ("Runi.toml", manifest),
            ("contracts/c.contract", contracts.as_str()),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
        ];
        codes(&check(&files).1)
    };
    let (json, bare) = (
        "type=json, path=\"a.jsonl\"",
        "type=csv, path=\"a.csv\", header=false",
    );
    let null = "case when salary > 500 then 1 end";
    let keep = "  @step(name=K)\n    @do keep id\n  @sink(type=json, path=\"b.jsonl\")\n";
    let all = "  @sink(type=json, path=\"b.jsonl\", contract=Mid)\n";
    for (value, chosen, format, reader) in [
        (null, "true", json, "contract=Mid) as m\n  @sink(type=json, path=\"b.jsonl\", contract=Gone)\n".to_owned()),
        (
            null,
            "true",
            bare,
            "contract=Same) as m\n  @step(name=K)\n    @do select id, g is null as x from m\n  @sink(type=json, path=\"b.jsonl\")\n"
                .to_owned(),
        ),
        ("salary // 100", "true", json, format!("contract=Once) as m\n{keep}")),
        ("salary", "salary > 500", json, format!("contract=Limited) as m\n{all}  @sink(type=json, path=\"bad.jsonl\", on=invalid)\n")),
        (
            "salary",
            "salary > 500",
            json,
            format!("contract=Mid) as m\n{all}  @quality(min_rows=9)\n  @alert(on=quality, to=\"alerts.jsonl\")\n"),
        ),
    ] {
        assert_eq!(codes_of(value, chosen, format, &reader), ["features/f.dsl:E0501"], "{value} {chosen}: {reader}");
    }
    // No row can break a rule that the sink has checked already.
    let honest =
        format!("contract=Mid) as m\n{all}  @sink(type=json, path=\"bad.jsonl\", on=invalid)\n");
    assert_eq!(
        codes_of("salary", "salary > 500", json, &honest),
        [] as [&str; 0]
    );
}

#[test]
fn references_show_which_rows_the_other_source_has() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Rich\n  id      int64  @required\n  salary  int64  @pii(salary) @access(hr)\n  @rule \"rich\": salary > 500\n\n\
         Contract: Order\n  id  int64  @required\n  @references(id, Rich.id)\n"
    );
    let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"w.csv\", contract=Order) as o\n  \
                   @source(type=csv, path=\"p.csv\", contract=Rich) as p\n  @step(name=K)\n    @do select id from o\n  \
                   @sink(type=json, path=\"o.jsonl\")\n";
    let files = [
        ("contracts/c.contract", contracts.as_str()),
        ("features/f.dsl", feature),
        ("p.csv", ""),
        ("w.csv", ""),
    ];
    assert_eq!(codes(&check(&files).1), ["features/f.dsl:W0501"]);
}

/// Whether a text is empty is as public as whether it is null.
#[test]
fn empty_strings_may_be_filtered_out() {
    let contracts =
        format!("{CONTRACTS}\nContract: Key\n  id  int64  @required\n  x   string  @mask(hash)\n");
    for step in [
        "    @do keep where trim(name) <> ''\n    @do keep id\n",
        "    @do drop where length(name) = 0\n    @do keep id\n",
        "    @do keep where length(name) >= 1\n    @do keep id\n",
        "    @do keep where octet_length(name) > 0\n    @do keep id\n",
        "    @do keep where name > ''\n    @do keep id\n",
        "    @do keep where name not in ('')\n    @do keep id\n",
        "    @do keep where name is distinct from ''\n    @do keep id\n",
        "    @do keep where coalesce(length(name), 0) > 0\n    @do keep id\n",
        "    @do keep where not isnan(score)\n    @do keep id\n",
        "    @do select id, case when trim(name) = '' then 'no' else 'yes' end as x from p\n",
        "    @do select id, case when trim(name) = '' then null else lower(name) end as x from p\n",
    ] {
        let sink = if step.contains("lower") {
            ", contract=Key"
        } else {
            ""
        };
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as p\n  @step(name=K)\n{step}  @sink(type=json, path=\"o.jsonl\"{sink})\n"
        );
        let manifest = "[privacy]\ninference = \"deny\"\nmask_key = \"env:KEY\"\n";
        let files = [
            ("Runi.toml", manifest),
            ("contracts/c.contract", &contracts),
            ("features/f.dsl", &feature),
            ("p.csv", ""),
        ];
        let found: Vec<_> = codes(&check(&files).1)
            .into_iter()
            .filter(|code| code.contains("E05"))
            .collect();
        assert_eq!(found, [] as [&str; 0], "{step}");
    }
}
