//! `@release`: values that a step derives from a sensitive field may be written unmasked.

use crate::support::{assert_errors, check, errors};
use runi_lang::workspace::CheckReport;

const CONTRACT: &str = "Contract: Person\n  id int64 @required\n  country string\n  born date @pii(birth) @access(support)\n  \
                        pay int64 @pii(pay) @access(payroll)\n  @key(id)\n";
const DENY: (&str, &str) = ("Runi.toml", "[privacy]\ninference = \"deny\"\n");
const WHY: &str = "because=\"a band identifies nobody\", by=\"@dpo\"";

fn check_steps(steps: &str, more: &[(&str, &str)]) -> CheckReport {
    let feature = format!(
        "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n{steps}\n  @sink(type=json, path=\"out.jsonl\")\n"
    );
    check(
        &[
            &[
                ("contracts/c.contract", CONTRACT),
                ("features/f.dsl", &feature),
                ("p.csv", ""),
            ],
            more,
        ]
        .concat(),
    )
    .1
}

const BAND: &str = "  @step(name=Band)\n    @do band = case when born < date '1970-01-01' then 'old' else 'young' end\n";
const COUNT: &str =
    "  @step(name=Count)\n    @do select band, count(*) as n from Band group by band\n";

#[test]
fn a_released_value_may_be_written_unmasked() {
    for (more, codes) in [(&[][..], &["E0501"][..]), (&[DENY], &["E0501", "E0501"])] {
        assert_errors(
            &check_steps(&format!("{BAND}{COUNT}"), more),
            codes,
            "without a release",
        );
        let released = format!("{BAND}    @release(born, {WHY})\n{COUNT}");
        assert_errors(&check_steps(&released, more), &[], "with a release");
        let full_name = released.replace("(born,", "(Person.born,");
        assert_errors(
            &check_steps(&full_name, more),
            &[],
            "with the name of the contract",
        );
    }
}

#[test]
fn a_rounded_number_can_be_released() {
    for (value, codes) in [
        ("pay / 10000", &[][..]),
        ("pay - pay % 10000", &[]),
        ("pay / 1", &["E0506", "E0501"]),
        ("pay / 2", &["E0506", "E0501"]),
        ("pay / 10000.0", &["E0506", "E0501"]),
        ("cast(pay as double) / 10000", &["E0506", "E0501"]),
    ] {
        let step = format!(
            "  @step(name=Level)\n    @do level = {value}\n    @do keep id, level\n    @release(pay, {WHY})\n"
        );
        assert_errors(&check_steps(&step, &[]), codes, value);
    }
}

#[test]
fn a_release_covers_only_its_field_and_no_unchanged_value() {
    let released = format!("{BAND}    @do keep born, band\n    @release(born, {WHY})\n");
    assert_errors(
        &check_steps(&released, &[]),
        &["E0501"],
        "`Band` also has the column `born`",
    );
    let copy = format!(
        "  @step(name=Copy)\n    @do copy = born\n    @do keep id, copy\n    @release(born, {WHY})\n"
    );
    let report = check_steps(&copy, &[]);
    assert_errors(&report, &["E0506", "E0501"], "a copy is the value itself");
    assert!(report.diagnostics.iter().any(|found| {
        found
            .labels
            .iter()
            .any(|label| label.message.contains("`copy`"))
    }));
    let other = format!(
        "  @step(name=Both)\n    @do both = case when born > date '1970-01-01' and pay > 5 then 1 end\n    @do keep id, both\n    @release(born, {WHY})\n"
    );
    let report = check_steps(&other, &[]);
    assert_errors(&report, &["E0501"], "the pay is not released");
    assert!(
        errors(&report).iter().all(|error| !error.contains("birth")),
        "{:?}",
        errors(&report)
    );
}

const NESTED: &str = "Contract: Person
  id       int64  @required
  words    list<string>
  name     string  @pii(name) @access(support)
  contact  struct<email: list<string>, city: string>  @pii(email) @access(support)
  phones   map<string, string>  @pii(phone) @access(support)
  profile  json  @pii(profile) @access(support)
";

/// Checks a step that computes `value` from the contract [`NESTED`], and releases `field`.
fn check_released(field: &str, value: &str) -> CheckReport {
    let actions = if value.starts_with("select") {
        value.to_owned()
    } else {
        format!("x = {value}\n    @do keep id, x")
    };
    let feature = format!(
        "Feature: F\n\nScenario: S\n  @source(type=json, path=\"p.jsonl\", contract=Person) as people\n  \
         @step(name=A)\n    @do {actions}\n    @release({field}, {WHY})\n  @sink(type=json, path=\"out.jsonl\")\n"
    );

    check(&[
        ("contracts/c.contract", NESTED),
        ("features/f.dsl", &feature),
        ("p.jsonl", ""),
    ])
    .1
}

#[test]
fn a_release_does_not_cover_values_that_are_only_moved() {
    for (field, value) in [
        ("contact", "{email: contact.email[1]}"),
        ("contact", "contact.email[1:2]"),
        ("contact", "words || contact.email"),
        ("contact", "array_to_string(contact.email, ',')"),
        ("contact", "list_filter(contact.email, lambda e: e <> '')"),
        ("contact", "list_first(contact.email, lambda e: e <> '')"),
        ("contact", "[lower(e) for e in contact.email]"),
        ("contact", "[[e for w in words] for e in contact.email]"),
        ("contact", "[c.city for c in [contact]]"),
        ("contact", "select unnest(contact.email) as x from people"),
        ("phones", "phones['home']"),
        ("phones", "map_values(phones)"),
        ("profile", "profile ->> 'name'"),
        ("profile", "cast(profile as text)"),
        ("name", "[name][1]"),
        ("name", "[name for w in words]"),
        ("name", "array_append(words, name)"),
        ("name", "map(['name'], [name])"),
        ("name", "json_object('name', name)"),
        ("name", "json_array(name)"),
        ("name", "try_cast(name as text)"),
        ("name", "nvl2(id, name, '')"),
        ("name", "select any_value(name) as x from people"),
        ("name", "select name, unnest(words) as w from people"),
    ] {
        let report = check_released(field, value);
        assert!(errors(&report).contains(&"E0501"), "{value}");
    }
}

#[test]
fn a_release_covers_what_is_computed_from_nested_values() {
    for (field, value) in [
        ("contact", "length(contact.email[1])"),
        ("contact", "split_part(contact.email[1], '@', 2)"),
        ("contact", "cardinality(contact.email)"),
        ("contact", "[length(e) for e in contact.email]"),
        ("contact", "[[e for e in words] for e in contact.email]"),
        ("contact", "any_match(contact.email, lambda e: e like 'a%')"),
        ("phones", "phones['home'] like '+31%'"),
        ("profile", "json_type(profile)"),
        ("name", "map_extract(map(['Ada'], [1]), name)"),
        ("name", "nvl2(name, length(name), 0)"),
    ] {
        assert_errors(&check_released(field, value), &[], value);
    }
}

#[test]
fn a_release_covers_only_functions_that_discard_information() {
    for value in [
        "format('%s', name)",
        "string_split(name, '#')",
        "reverse(name)",
        "replace(name, 'x', 'x')",
        "regexp_replace(name, '[.]', '', 'g')",
        "lpad(name, 50)",
        "strip_accents(name)",
        "[reverse(name) for w in words]",
    ] {
        let report = check_released("name", value);
        assert!(errors(&report).contains(&"E0501"), "{value}");
    }

    for value in [
        "left(name, 1)",
        "length(reverse(name))",
        "format('%s letters', length(name))",
        "cardinality(string_split(name, ' '))",
        "starts_with(name, 'A')",
        "select count(name) as x from people",
    ] {
        assert_errors(&check_released("name", value), &[], value);
    }
}

#[test]
fn a_release_does_not_cover_numbers_and_dates_in_another_form() {
    for (field, value, is_released) in [
        ("pay", "abs(pay)", false),
        ("pay", "pay | 0", false),
        ("born", "epoch(born)", false),
        ("born", "to_char(born, '%F')", false),
        ("pay", "floor(pay / 10000.0)", true),
        ("born", "year(born)", true),
    ] {
        let step = format!(
            "  @step(name=A)\n    @do x = {value}\n    @do keep id, x\n    @release({field}, {WHY})\n"
        );
        let report = check_steps(&step, &[]);
        assert_eq!(errors(&report).contains(&"E0501"), !is_released, "{value}");
    }
}

#[test]
fn a_release_covers_the_choice_of_rows() {
    let chosen = "  @step(name=Rich)\n    @do keep where pay > 50000\n    @do keep id\n";
    assert_errors(&check_steps(chosen, &[DENY]), &["E0501"], "");
    assert_errors(
        &check_steps(&format!("{chosen}    @release(pay, {WHY})\n"), &[DENY]),
        &[],
        "",
    );
}

#[test]
fn a_release_of_a_source_covers_the_rules_of_its_contract() {
    let contract = format!("{CONTRACT}  @rule \"round\": pay % 1000 = 0\n");
    let feature = |release: &str| {
        format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n{release}  @sink(type=json, path=\"bad.jsonl\", on=invalid)\n  \
             @step(name=Keep)\n    @do keep id\n  @sink(type=json, path=\"out.jsonl\")\n"
        )
    };
    let check_with = |release: &str| {
        check(&[
            ("contracts/c.contract", &contract),
            ("features/f.dsl", &feature(release)),
            ("p.csv", ""),
            DENY,
        ])
        .1
    };
    assert_errors(
        &check_with(""),
        &["E0501"],
        "which rows are round shows the pay",
    );
    assert_errors(
        &check_with(&format!("    @release(pay, {WHY})\n")),
        &[],
        "released",
    );
    assert_errors(
        &check_with(&format!("    @release(born, {WHY})\n")),
        &["E0501", "E0506"],
        "no rule reads it",
    );
}

#[test]
fn a_release_of_nothing_is_an_error() {
    for field in ["brn", "pay", "Order.born"] {
        let report = check_steps(
            &format!("{BAND}    @do keep band\n    @release({field}, {WHY})\n"),
            &[],
        );
        let found = report
            .diagnostics
            .iter()
            .find(|found| found.code == "E0506")
            .unwrap();
        assert!(
            found
                .help
                .as_deref()
                .is_some_and(|help| help.contains("`Person.born`")),
            "{found:?}"
        );
    }
}

/// The tests run on 2027-01-15.
#[test]
fn a_release_expires() {
    for (until, codes) in [
        ("2027-01-14", &["E0507"][..]),
        ("2027-01-15", &["W0508"]),
        ("2027-02-13", &["W0508"]),
        ("2027-02-14", &[]),
    ] {
        let report = check_steps(
            &format!("{BAND}    @release(born, {WHY}, until={until})\n{COUNT}"),
            &[],
        );
        let found: Vec<&str> = report
            .diagnostics
            .iter()
            .map(|found| found.code.as_str())
            .filter(|code| code.contains("050"))
            .collect();
        assert_eq!(found, codes, "{until}");
    }
}

#[test]
fn min_group_needs_groups_and_a_member_column() {
    let step = |sql: &str, of: &str| {
        format!("  @step(name=Count)\n    @do {sql}\n    @min_group(10, of={of})\n")
    };
    let grouped = "select country, count(*) as n from people group by country";
    for (sql, of) in [
        (grouped, "id"),
        (grouped, "people.id"),
        ("select count(*) as n from people", "id"),
        (
            "select distinct on (n) country from (select country, count(*) as n from people group by country) c order by n, country",
            "id",
        ),
        (
            "with a as (select country, id from people) select country, count(*) as n from a group by country having count(*) > 1 order by n limit 3",
            "id",
        ),
        (
            "select country, sum(count(*)) over () as n from people group by country",
            "id",
        ),
    ] {
        assert_errors(&check_steps(&step(sql, of), &[]), &[], sql);
    }
    for (sql, of, why) in [
        (grouped, "person", "no column `person`"),
        ("select id from people", "id", "no `group by`"),
        (
            "select country, (select max(id) from people q where q.country = p.country) as n from people p group by country",
            "id",
            "subquery",
        ),
        (
            "select count(*) + (select max(id) from people) as n from people",
            "id",
            "subquery",
        ),
        ("select distinct country from people", "id", "no `group by`"),
        (
            "select a.country, count(*) as n from people a join people b on a.id = b.id group by a.country",
            "id",
            "several views",
        ),
        (
            "select country, n from (select country, count(*) as n from people group by country) union all select country, id from people",
            "id",
            "a `union`",
        ),
    ] {
        let report = check_steps(&step(sql, of), &[]);
        assert_errors(&report, &["E0509"], sql);
        assert!(
            report
                .diagnostics
                .iter()
                .any(|found| found.message.contains(why)),
            "{:?}",
            errors(&report)
        );
    }
    assert_errors(
        &check_steps(
            "  @step(name=Keep)\n    @do keep id\n    @min_group(10, of=id)\n",
            &[],
        ),
        &["E0509"],
        "without a `select`",
    );
}
