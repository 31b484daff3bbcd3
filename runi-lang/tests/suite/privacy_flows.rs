//! What leaves through the values, the presence and the rows of a pipeline, and what does not.

use crate::support::{check, repository_path, shown};
use runi_model::sql::{Influence, OperatorKind};

const CONTRACTS: &str = r#"
Contract: Person
  id       int64   @required
  country  string
  team     string
  email    string  @pii(email) @access(support)
  salary   int64   @pii(pay) @access(payroll)
  @key(id)

Contract: Number
  n     int64
  text  string

Contract: Budget
  @classification(confidential)
  id      int64  @required
  amount  int64

Contract: Checked
  id      int64  @required
  salary  int64  @pii(pay) @access(payroll)
  n       int64
  @rule "same": n = salary

Contract: Paid
  salary  int64  @pii(pay) @access(payroll)

Contract: Hidden
  id    int64
  text  string  @mask(redact)

Contract: Emails
  id     int64
  email  string  @pii(email) @mask(hash)
"#;

/// What a check says about a scenario, first by default and then with `inference = "deny"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Nothing leaves.
    Clean,
    /// The rows depend on a sensitive value.
    Inferred,
    /// A cell shows a sensitive value.
    Leaked,
}

/// The codes of this check in the report, without repetitions.
fn codes(files: &[(&str, &str)], manifest: &str) -> (Vec<String>, String) {
    let (_, report) = check(&[files, &[("Runi.toml", manifest)]].concat());
    let found = report
        .diagnostics
        .iter()
        .filter(|found| found.is_error() || found.code.starts_with("W05"));
    let mut codes: Vec<String> = found.map(|found| found.code.clone()).collect();
    codes.sort();
    codes.dedup();
    (codes, shown(&report))
}

/// Checks steps over all sources. A case without a sink writes all columns to one without a
/// contract.
#[track_caller]
fn assert_verdicts(cases: &[(&str, Verdict)]) {
    let mut wrong = Vec::new();
    for (steps, verdict) in cases {
        let sink = if steps.contains("@sink") {
            ""
        } else {
            "\n  @sink(type=json, path=\"out/x.jsonl\")"
        };
        let steps = if steps.starts_with("select") {
            format!("@step(name=Make)\n    @do {steps}")
        } else {
            (*steps).to_owned()
        };
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/people.csv\", contract=Person) as people\n  \
             @source(type=csv, path=\"data/guesses.csv\", contract=Number) as guesses\n  \
             @source(type=csv, path=\"data/budgets.csv\", contract=Budget) as budgets\n  {steps}{sink}\n"
        );
        let files = [
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", &feature),
            ("data/people.csv", ""),
            ("data/guesses.csv", ""),
            ("data/budgets.csv", ""),
        ];
        let (by_default, denied): (&[&str], &[&str]) = match verdict {
            Verdict::Clean => (&[], &[]),
            Verdict::Inferred => (&["W0501"], &["E0501"]),
            Verdict::Leaked => (&["E0501"], &["E0501"]),
        };
        let (found, shown) = codes(&files, "");
        let found: Vec<&String> = found
            .iter()
            .filter(|code| *verdict != Verdict::Leaked || *code != "W0501")
            .collect();
        if found != by_default {
            wrong.push(format!("{steps}\n  should be {verdict:?}, but:\n{shown}"));
        }
        let (found, shown) = codes(&files, "[privacy]\ninference = \"deny\"\n");
        if found != denied {
            wrong.push(format!(
                "{steps}\n  with `deny` should be {verdict:?}, but:\n{shown}"
            ));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} cases\n\n{}",
        wrong.len(),
        wrong.join("\n\n")
    );
}

#[test]
fn legitimate_pipelines_compile() {
    use Verdict::Clean;
    assert_verdicts(&[
        (
            "select country, count(*) as n from people group by country",
            Clean,
        ),
        (
            "select country, count(email) as reachable, count(*) as n from people group by country order by country",
            Clean,
        ),
        (
            "select country, count(*) filter (where email is null) as missing from people group by country",
            Clean,
        ),
        (
            "select country, sum(case when email is not null then 1 else 0 end) as reachable from people group by country",
            Clean,
        ),
        (
            "select id, email is not null as has_email from people",
            Clean,
        ),
        (
            "select id, country from people where email is not null and salary is not null",
            Clean,
        ),
        (
            "select id, count(lower(trim(email))) as n from people group by id",
            Clean,
        ),
        (
            "select p.id, g.text from people p join guesses g on g.n = p.id",
            Clean,
        ),
        (
            "select p.id, g.text from people p left join guesses g on g.n = p.id and p.email is not null",
            Clean,
        ),
        (
            "select id, country from people where id in (select n from guesses)",
            Clean,
        ),
        (
            "select g.n from guesses g where exists (select 1 from people p where p.id = g.n)",
            Clean,
        ),
        (
            "select id, row_number() over (partition by country order by id) as n from people",
            Clean,
        ),
        (
            "select id, rank from (select id, 1 as rank, email from people) as ranked",
            Clean,
        ),
        (
            "@step(name=K)\n    @do keep where email is not null\n    @do drop email, salary",
            Clean,
        ),
        (
            "@step(name=K)\n    @when email is null\n    @do team = 'unreachable'\n  @step(name=L)\n    @do drop email, salary",
            Clean,
        ),
        (
            "@step(name=K)\n    @do email = 'gone'\n    @do keep id, email",
            Clean,
        ),
        (
            "@step(name=K)\n    @do keep where salary > 1000\n    @do keep salary\n  @sink(type=json, path=\"out/x.jsonl\", contract=Paid)",
            Clean,
        ),
        (
            "@step(name=K)\n    @do keep salary\n  @sink(type=json, path=\"out/x.jsonl\", contract=Paid) when salary > 5\n  \
             @sink(type=json, path=\"out/y.jsonl\", contract=Paid) otherwise",
            Clean,
        ),
        (
            "@step(name=K)\n    @when email like '%@%'\n    @do email = lower(trim(email))\n  @step(name=L)\n    @do keep id, email\n  \
             @sink(type=json, path=\"out/x.jsonl\", contract=Emails)",
            Clean,
        ),
        (
            "@step(name=K)\n    @do email = case when email like 'X%' then lower(email) else email end\n    @do keep id, email\n  \
             @sink(type=json, path=\"out/x.jsonl\", contract=Emails)",
            Clean,
        ),
        (
            "@step(name=K)\n    @do text = case when salary > 9 then 'a' else 'b' end\n    @do keep id, text\n  \
             @sink(type=json, path=\"out/x.jsonl\", contract=Hidden)",
            Clean,
        ),
    ]);
}

#[test]
fn a_cell_that_depends_on_a_value_is_rejected() {
    use Verdict::Leaked;
    assert_verdicts(&[
        // The amount of a classified dataset is not a key, so an equal number shows it.
        (
            "select g.n as x from guesses g join budgets b on g.n = b.amount",
            Leaked,
        ),
        (
            "select id, case when salary > 50000 then 1 end as x from people",
            Leaked,
        ),
        (
            "select id, count(case when salary > 50000 then 1 end) as x from people group by id",
            Leaked,
        ),
        (
            "select id, case when salary > 50000 then 1 end is null as x from people",
            Leaked,
        ),
        (
            "select id, count(*) filter (where salary > 50000) as x from people group by id",
            Leaked,
        ),
        (
            "select id, ntile(4) over (order by salary) as x from people",
            Leaked,
        ),
        (
            "select id, exists (select 1 from guesses g where g.n = p.salary) as x from people p",
            Leaked,
        ),
        (
            "select p.id, g.n as x from people p cross join guesses g where g.n in (p.salary)",
            Leaked,
        ),
        (
            "select p.id, g.n as x from people p cross join guesses g where g.n = p.salary or g.n = 0",
            Leaked,
        ),
        (
            "select p.id, g.n as x from people p cross join guesses g where case when g.n = p.salary then true else false end",
            Leaked,
        ),
        (
            "select g.n as x from guesses g where exists (select 1 from people p where p.salary = g.n)",
            Leaked,
        ),
        (
            "select n as x from guesses where n = any (select salary from people)",
            Leaked,
        ),
        (
            "select g.n as x from guesses g cross join (select array_agg(salary) as pays from people) p where array_has(p.pays, g.n)",
            Leaked,
        ),
        (
            "select p.id, g.n as x from people p cross join guesses g where g.n - p.salary = 0",
            Leaked,
        ),
        (
            "select p.id, g.n as x from people p cross join guesses g where nullif(g.n, p.salary) is null",
            Leaked,
        ),
        (
            "select g.n as x from guesses g cross join lateral (select id from people p where p.salary = g.n) q",
            Leaked,
        ),
        (
            "select p.id, s.n as x from people p join (select unnest(range(0, 100000)) as n) s on s.n = p.salary",
            Leaked,
        ),
        (
            "@step(name=A)\n    @do select p.id, p.salary, g.n from people p cross join guesses g\n  @step(name=K)\n    @do keep where n = salary\n    @do keep id, n",
            Leaked,
        ),
        (
            "@step(name=A)\n    @do select p.id, p.salary, g.n from people p cross join guesses g\n  @step(name=K)\n    @then n = salary\n  @step(name=L)\n    @do keep id, n",
            Leaked,
        ),
        (
            "@step(name=G)\n    @when salary > 50000\n    @do team = null\n  @step(name=N)\n    @do select id, count(team) as n from G group by id",
            Leaked,
        ),
        (
            "@step(name=G)\n    @when salary > 50000\n    @do email = coalesce(email, 'none')\n  @step(name=N)\n    @do select id, count(email) as n from G group by id",
            Leaked,
        ),
        // A mask hides a value, but not whether there is one.
        (
            "@step(name=K)\n    @do text = case when salary > 9 then 'a' end\n    @do keep id, text\n  \
             @sink(type=json, path=\"out/x.jsonl\", contract=Hidden)",
            Leaked,
        ),
    ]);
}

#[test]
fn outer_columns_and_subqueries_are_not_constants() {
    let queries = [
        "select p.id, (select p.salary) as x from people p",
        "select p.id, q.x from people p, lateral (values (p.salary)) q(x)",
        "select p.id, u.x from people p, unnest(range(0, p.salary)) u(x)",
        "select p.id, q.x from people p, lateral (select coalesce(length(g.text), p.salary - 50000) > 0 as x from guesses g) q",
        "select coalesce(length(g.text), (select max(salary) - 50000 from people)) > 0 as x from guesses g",
        "select p.id, q.n from people p, lateral (select n from guesses g where g.n > -1 + p.salary and g.n < 1 + p.salary) q",
        "select g.n from guesses g, people p where exists (select 1 where g.n >= p.salary and g.n <= p.salary)",
        "select g.n from guesses g where exists (select 1 from (select g.n as m) z join people p on z.m = p.salary)",
        "select g.n from guesses g, people p where (select g.n) = p.salary",
        "select g.n from guesses g, people p where p.salary in (select g.n + 0)",
        "select g.n from guesses g where exists (select g.n intersect select salary from people)",
    ];
    assert_verdicts(&queries.map(|query| (query, Verdict::Leaked)));
}

#[test]
fn rows_that_depend_on_a_value_are_reported_or_rejected() {
    use Verdict::Inferred;
    let all = "@step(name=All)\n    @do select p.id, p.salary, g.n as x from people p cross join guesses g\n  ";
    let steps = |steps: &str| format!("{all}{steps}");
    let guarded = steps(
        "@step(name=K)\n    @when x <> salary\n    @do drop where true\n  @step(name=L)\n    @do keep id, x",
    );
    let failing = steps(
        "@step(name=F)\n    @do y = case when x <> salary then 1 / (x - x) end\n  @step(name=L)\n    @do keep id, x",
    );
    let rule = "@step(name=A)\n    @do select p.id, p.salary, g.n from people p cross join guesses g\n    @contract(Checked)\n  @step(name=L)\n    @do keep id, n";
    assert_verdicts(&[
        (
            "select p.id, count(*) as x from people p join (select unnest(range(0, 100000)) as n) g on g.n < p.salary group by p.id",
            Inferred,
        ),
        (
            "select p.id, o.one as x from people p left join (select 7 as n, 7 as one) o on o.n <= p.salary and p.salary < 8",
            Inferred,
        ),
        (
            "select p.id, g.text as x from people p join guesses g on g.n = p.salary",
            Inferred,
        ),
        (
            "select id from (select id, salary from people order by salary limit 10) q",
            Inferred,
        ),
        // The numbers inherit the order, and so rank the salaries.
        (
            "select id, row_number() over () as x from (select id, salary from people order by salary limit 10) q",
            Verdict::Leaked,
        ),
        (
            "select n as x from guesses except (select n from guesses except select salary from people)",
            Inferred,
        ),
        (
            "select n as x from guesses where n not in (select n from guesses where n not in (select salary from people))",
            Inferred,
        ),
        (
            "select p.id, count(s.x) as x from people p left join (select salary, 1 as x from people where salary > 5) s on s.salary = p.salary group by p.id",
            Inferred,
        ),
        ("select id from people order by salary desc", Inferred),
        ("select count(*) as n from people group by salary", Inferred),
        ("select count(distinct salary) as n from people", Inferred),
        (&guarded, Inferred),
        (&failing, Inferred),
        (rule, Inferred),
    ]);
}

/// A mask hides only what the steps before it did not move into view.
#[test]
fn a_mask_hides_only_certain_forms_of_a_value() {
    let contract = "Contract: Masked\n  id     int64\n  text   string  @mask(MASK)\n";
    let born = "Contract: Born\n  id  int64\n  born  date  @pii(birth)\n\nContract: Year\n  id  int64\n  born  date  @mask(generalise, to=year)\n";
    let moved = "date '1000-01-01' + cast(concat(cast(date_part('month', born) as string), ' years') as interval)";
    let cases = [
        ("partial, keep=4", "email", true),
        ("partial, keep=4", "lower(trim(email))", true),
        ("partial, keep=4", "concat('....', left(email, 4))", false),
        ("hash", "lower(email) || '/' || country", true),
        ("hash", "concat(lower(email), '/', country)", false),
        ("hash", "concat(lower(email), '/nl')", true),
        ("hash", "nullif(trim(email), '')", true),
        ("hash", "cast(salary as string)", true),
        ("hash", "coalesce(email, 'none')", true),
        ("hash", "case when country = 'NL' then email end", true),
        ("hash", "left(email, 1)", false),
        (
            "hash",
            "case when salary > 50000 then 'a' else 'b' end",
            false,
        ),
        ("redact", "left(email, 1)", true),
        ("encrypt", "lower(email)", true),
        ("encrypt", "cast(salary * 12 as string)", true),
        ("hash", "cast(salary * 12 as string)", false),
        (
            "encrypt",
            "case when salary > 50000 then repeat('a', 99) else 'b' end",
            false,
        ),
        ("generalise, to=year", "born", true),
        ("generalise, to=year", moved, false),
    ];
    for (mask, value, is_hidden) in cases {
        let (source, sink, column) = if value.contains("born") {
            ("Born", "Year", "born")
        } else {
            ("Person", "Masked", "text")
        };
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/people.csv\", contract={source}) as people\n  @step(name=K)\n    \
             @do {column} = {value}\n    @do keep id, {column}\n  @sink(type=json, path=\"out/x.jsonl\", contract={sink})\n"
        );
        let contracts = format!(
            "{CONTRACTS}\n{born}\n{}",
            contract.replace("MASK", if value.contains("born") { "hash" } else { mask })
        );
        let (found, shown) = codes(
            &[
                ("contracts/c.contract", &contracts),
                ("features/f.dsl", &feature),
                ("data/people.csv", ""),
            ],
            "",
        );
        assert_eq!(
            found.contains(&"E0501".to_owned()),
            !is_hidden,
            "{mask}: {value}\n{shown}"
        );
    }
}

/// The labels of a reusable step are those of its body, in the file of the scenario and in any
/// other.
#[test]
fn a_reusable_step_reveals_what_its_body_reveals() {
    let check_step = |steps: &str, signature: &str, body: &str| {
        let scenario = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/people.csv\", contract=Person) as people\n  {steps}\n  \
             @sink(type=json, path=\"out/x.jsonl\")\n\n"
        );
        let step = format!("Step: {signature}\n  @do {body}\n");
        let contracts = ("contracts/c.contract", CONTRACTS);
        let one_file = format!("{scenario}{step}");
        let (found, shown) = codes(
            &[
                contracts,
                ("features/f.dsl", &one_file),
                ("data/people.csv", ""),
            ],
            "",
        );
        let other = format!("Feature: Steps\n\n{step}");
        let files = [
            contracts,
            ("features/f.dsl", scenario.as_str()),
            ("features/steps.dsl", &other),
            ("data/people.csv", ""),
        ];
        let (in_other, shown_in_other) = codes(&files, "");
        assert_eq!(found, in_other, "{shown}\n{shown_in_other}");
        (found, shown)
    };
    let by_country = "ByCountry(t: table<Person>) gives country string, n int64";
    let (found, shown) = check_step(
        "@step(name=ByCountry, t=people)",
        by_country,
        "select country, count(*) as n from $t group by country",
    );
    assert!(found.is_empty(), "{shown}");
    let (found, shown) = check_step(
        "@step(name=ByCountry, t=people)",
        by_country,
        "select country, sum(salary) as n from $t group by country",
    );
    assert_eq!(found, ["E0501"], "{shown}");
    let counted = "@step(name=Bit, c=salary)\n  @step(name=N)\n    @do select id, count(bit) as n from Bit group by id";
    let (found, shown) = check_step(
        counted,
        "Bit(c: column<int64>) gives bit int64",
        "bit = case when $c % 2 = 1 then 1 end",
    );
    assert_eq!(found, ["E0501"], "{shown}");
    // A column that the body writes, and one that it only reads.
    let trimmed = "@step(name=Trim, c=country, by=id)\n  @step(name=K)\n    @do keep id, country";
    let (found, shown) = check_step(
        trimmed,
        "Trim(c: column<string>, by: column<int64>)",
        "$c = case when $by > 0 then trim($c) else $c end",
    );
    assert!(found.is_empty(), "{shown}");
    let (found, shown) = check_step(
        &trimmed.replace("by=id", "by=salary"),
        "Trim(c: column<string>, by: column<int64>)",
        "$c = case when $by > 0 then 'a' else $c end",
    );
    assert_eq!(found, ["E0501"], "{shown}");
}

/// What decides in one scenario where there is a value can be counted in the next one, or in the
/// one after that.
#[test]
fn a_count_shows_what_decided_the_nulls_in_another_scenario() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Bits\n  id   int64  @required\n  bit  int64  @pii(pay) @access(payroll)\n"
    );
    let copy = |name: &str, from: &str, steps: &str, to: &str| {
        format!(
            "Scenario: {name}\n  @source(type=json, path=\"out/{from}.jsonl\", contract=Bits) as bits\n  {steps}@sink(type=json, path=\"out/{to}\n\n"
        )
    };
    let count = "@step(name=N)\n    @do select id, count(bit) as n from bits group by id\n  ";
    for (bit, expected) in [
        ("case when salary % 2 = 1 then 1 end", &["E0501"][..]),
        ("salary", &[]),
    ] {
        let feature = format!(
            "Feature: F\n\nScenario: First\n  @source(type=csv, path=\"data/people.csv\", contract=Person) as people\n  @step(name=B)\n    \
             @do select id, {bit} as bit from people\n  @sink(type=json, path=\"out/a.jsonl\", contract=Bits)\n\n{}{}",
            copy("Second", "a", "", "b.jsonl\", contract=Bits)"),
            copy("Third", "b", count, "c.jsonl\")")
        );
        let (found, shown) = codes(
            &[
                ("contracts/c.contract", &contracts),
                ("features/f.dsl", &feature),
                ("data/people.csv", ""),
            ],
            "",
        );
        assert_eq!(found, expected, "{bit}\n{shown}");
    }
}

/// A quarantine says for each row which rules it breaks.
#[test]
fn a_quarantine_shows_which_rows_break_a_rule() {
    let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/people.csv\", contract=Ruled) as people\n  @step(name=K)\n    \
                   @do keep id\n  @sink(type=json, path=\"out/x.jsonl\")\n  @sink(type=json, path=\"out/invalid.jsonl\", on=invalid)\n";
    let contract = |rule: &str| {
        format!(
            "Contract: Ruled\n  id      int64  @required\n  salary  int64  @pii(pay) @range(min=0)\n  {rule}\n"
        )
    };
    for (rule, expected) in [
        ("@rule \"even\": salary % 2 = 0", &["W0501"][..]),
        ("@rule \"positive\": id > 0", &[]),
        ("@key(salary)", &[]),
        ("@key(id, salary)", &["W0501"]),
    ] {
        let (found, shown) = codes(
            &[
                ("contracts/c.contract", &contract(rule)),
                ("features/f.dsl", feature),
                ("data/people.csv", ""),
            ],
            "",
        );
        assert_eq!(found, expected, "{rule}\n{shown}");
    }
}

#[test]
fn a_golden_needs_rows_that_no_source_reads() {
    let feature = |golden: &str| {
        format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"data/people.csv\", contract=Person) as people\n  @step(name=K)\n    \
             @do keep id, email\n  @sink(type=json, path=\"out/x.jsonl\", contract=Emails)\n  @golden({golden}output=\"golden/x.jsonl\")\n"
        )
    };
    let encrypted = CONTRACTS.replace("@mask(hash)", "@mask(encrypt)");
    for (contracts, golden, expected) in [
        (CONTRACTS, "", &["E0502"][..]),
        (&encrypted, "", &["E0502"]),
        (CONTRACTS, "input=\"data/people.csv\", ", &["E0502"]),
        (CONTRACTS, "input=\"data/p*.csv\", ", &["E0502"]),
        (CONTRACTS, "input=\"golden/people.csv\", ", &[]),
    ] {
        let files = [
            ("contracts/c.contract", contracts),
            ("features/f.dsl", &feature(golden)),
            ("data/people.csv", ""),
            ("golden/people.csv", ""),
            ("golden/x.jsonl", ""),
        ];
        let (found, shown) = codes(&files, "");
        assert_eq!(found, expected, "{golden}\n{shown}");
    }
}

#[test]
fn the_state_directory_cannot_be_a_source() {
    for (path, expected) in [
        (".runi/quarantine/first/*.jsonl", &["E0615"][..]),
        ("./.RUNI/quarantine/first/a.jsonl", &["E0615"]),
        (".r*/quarantine/first/a.jsonl", &["E0615"]),
        ("data/**/.run[i]/**/*.jsonl", &["E0615"]),
        ("data/*.jsonl", &[]),
    ] {
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=json, path=\"{path}\", contract=Number) as rows\n  @sink(type=json, path=\"out/x.jsonl\")\n"
        );
        let files = [
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", feature.as_str()),
            ("data/a.jsonl", ""),
        ];
        let (found, shown) = codes(&files, "");
        let found: Vec<&str> = found
            .iter()
            .map(String::as_str)
            .filter(|code| *code == "E0615")
            .collect();
        assert_eq!(found, expected, "{path}\n{shown}");
    }
}

/// The documentation has the table that the compiler and the engine use.
#[test]
fn the_documentation_has_the_rules_of_all_operators() {
    let row = |operator: &OperatorKind| {
        let (cell, rows) = operator.rule();
        let (value, presence) = match cell {
            Some(Influence::Conditional) => ("value", "value"),
            Some(Influence::Count) => ("presence", "presence"),
            Some(_) => ("value", "presence"),
            None => ("", ""),
        };
        format!(
            "| {} | {value} | {presence} | {} |\n",
            operator.members(),
            if rows { "value" } else { "" }
        )
    };
    let table: String = OperatorKind::ALL.iter().map(row).collect();
    let page = std::fs::read_to_string(repository_path("docs/explanation/privacy.md")).unwrap();
    let (_, after) = page
        .split_once("its presence shows | the rows show |\n|---|---|---|---|\n")
        .unwrap();
    assert_eq!(
        after.split("\n\n").next().unwrap().trim_end(),
        table.trim_end(),
        "the table of docs/explanation/privacy.md should be:\n\n{table}"
    );
}

#[test]
fn a_herd_can_deny_inference() {
    let feature = "Feature: F\n\n@herd(h)\nScenario: S\n  @source(type=csv, path=\"data/people.csv\", contract=Person) as people\n  @step(name=K)\n    \
                   @do select id from people order by salary\n  @sink(type=json, path=\"out/x.jsonl\")\n";
    for (level, expected) in [("warn", "W0501"), ("deny", "E0501")] {
        let herd = format!("name = \"h\"\n[privacy]\ninference = \"{level}\"\n");
        let files = [
            ("contracts/c.contract", CONTRACTS),
            ("features/f.dsl", feature),
            ("data/people.csv", ""),
            ("herds/h.herd", &herd),
        ];
        let (found, shown) = codes(&files, "");
        assert_eq!(found, [expected], "{shown}");
    }
}
