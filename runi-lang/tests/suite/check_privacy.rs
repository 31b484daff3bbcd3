//! Every way in which a sensitive value could leave a pipeline unmasked, checked with the real
//! engine.

use crate::support::{assert_errors, engine, errors, shown, text_at};
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::diagnostic::Severity;
use runi_model::ir::NodeKind;

const CONTRACTS: &str = r#"
Contract: Person
  @version(1.0.0)
  @owner(crm)
  id       int64   @required
  country  string
  age      int32
  email    string  @pii(email)
  phone    string  @pii(phone) @access(support, sales)
  salary   int64   @classification(confidential)
  wage     int64   @access(payroll)
  @key(id)

Contract: Order
  @version(1.0.0)
  @owner(shop)
  id      int64  @required
  person  int64  @required
  amount  int64
  @key(id)

Contract: Note
  @version(1.0.0)
  @owner(crm)
  id    int64
  note  string

Contract: Masked
  @version(1.0.0)
  @owner(crm)
  id    int64
  note  string  @mask(null)

Contract: Number
  @version(1.0.0)
  @owner(crm)
  n  int64
"#;

fn check(contracts: &str, feature: &str) -> (Workspace, CheckReport) {
    check_with(contracts, feature, &[])
}

fn check_with(contracts: &str, feature: &str, more: &[(&str, &str)]) -> (Workspace, CheckReport) {
    let files = [
        ("contracts/c.contract", contracts),
        ("features/f.dsl", feature),
        ("p.csv", ""),
        ("o.csv", ""),
        ("b.csv", ""),
    ];
    crate::support::check(&[&files[..], more].concat())
}

/// Checks a scenario over people and orders with these steps and this sink.
fn check_steps(steps: &str, sink: &str) -> (Workspace, CheckReport) {
    let feature = format!(
        "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n  \
         @source(type=csv, path=\"o.csv\", contract=Order) as orders\n{steps}\n{sink}\n"
    );
    check(CONTRACTS, &feature)
}

/// Asserts that the step leaks into a plain text field, and that a mask at that field is enough.
#[track_caller]
fn leaks(step: &str) {
    let (_, plain) = check_steps(
        step,
        "  @sink(type=json, path=\"out.jsonl\", contract=Note)",
    );
    assert_errors(&plain, &["E0501"], step);
    is_clean(step, "Masked");
}

/// Asserts that nothing sensitive is left after the step.
#[track_caller]
fn is_clean(step: &str, contract: &str) {
    let (_, report) = check_steps(
        step,
        &format!("  @sink(type=json, path=\"out.jsonl\", contract={contract})"),
    );
    assert_errors(&report, &[], step);
}

#[test]
fn labels_propagate_through_row_level_steps() {
    for body in [
        "@do note = email",
        "@do note = upper(trim(email))",
        "@do note = concat(country, ' ', email)",
        "@do note = country || phone",
        "@do note = case when email like '%x%' then 'a' else 'b' end",
        "@do note = case email when 'a@b.c' then 'a' else 'b' end",
        "@do note = coalesce(country, email)",
        "@do note = nullif(country, email)",
        "@do note = cast(salary as string)",
        "@do note = cast(salary > 10 as string)",
        "@do note = cast(length(phone) as string)",
        "@do note = md5(email)",
        "@do rename email to note",
        "@do a = email\n    @do b = a\n    @do note = b",
        "@do country = email, email = country\n    @do rename country to note",
        "@when email like '%x%'\n    @do note = 'x'",
        "@when country = 'CA'\n    @do note = phone",
        "@do note = country\n  @step(name=T)\n    @when salary > 10\n    @do note = 'rich'",
        "@do email = email, note = email\n    @do drop email",
    ] {
        leaks(&format!("  @step(name=S)\n    {body}"));
    }
}

#[test]
fn labels_propagate_through_selects() {
    for sql in [
        "select id, email as note from people",
        "select id, max(email) as note from people group by id",
        "select id, first_value(email) over (partition by country order by id) as note from people",
        "select id, lag(phone) over (order by id) as note from people",
        "select id, cast(row_number() over (order by salary) as string) as note from people",
        "select o.id, p.email as note from orders o join people p on o.person = p.id",
        "select o.id, coalesce(p.phone, 'none') as note from orders o left join people p on o.person = p.id",
        "select id, country as note from people union all select id, email from people",
        "select id, note from (select id, email as note from people) as inner_rows",
        "with a as (select id, email as x from people), b as (select id, x as y from a) select id, y as note from b",
        "select id, (select max(email) from people) as note from orders",
        "select o.id, (select max(p.phone) from people p where p.id = o.person) as note from orders o",
        "select id, string_agg(email, ',') as note from people group by id",
        "select id, cast(sum(salary) as string) as note from people group by id",
        "select id, cast(sum(case when email like '%x%' then 1 else 0 end) as string) as note from people group by id",
        "select distinct id, email as note from people",
        "select id, note from (values (1, 'a')) as v(id, note) union select id, phone from people",
    ] {
        leaks(&format!("  @step(name=S)\n    @do {sql}"));
    }
}

#[test]
fn counts_and_overwritten_values_have_no_label() {
    is_clean(
        "  @step(name=S)\n    @do select count(email) as n from people",
        "Number",
    );
    is_clean(
        "  @step(name=S)\n    @do note = cast(email is null as string)\n    @do keep id, note",
        "Note",
    );
    is_clean(
        "  @step(name=S)\n    @do select count(distinct phone) as n from people",
        "Number",
    );
    is_clean(
        "  @step(name=S)\n    @do note = country\n    @do keep id, note",
        "Note",
    );
    is_clean(
        "  @step(name=S)\n    @do email = 'gone'\n    @do rename email to note\n    @do keep id, note",
        "Note",
    );
    is_clean(
        "  @step(name=S)\n    @do select id, country as note from people",
        "Note",
    );
}

/// A count reveals a value if the value decides which rows are counted.
#[test]
fn a_count_that_depends_on_a_value_keeps_its_label() {
    for sql in [
        "select id, count(case when salary > 52017 then 1 end) as n from people group by id",
        "select id, count(nullif(salary, 52017)) as n from people group by id",
        "select id, count(salary > 10 and null) as n from people group by id",
        "select id, count(case when salary > 10 then 1 end) over (partition by id) as n from people",
        "select id, count(*) filter (where salary > 10) as n from people group by id",
        "select id, count(x) as n from (select id, case when salary > 10 then 1 end as x from people) group by id",
        "select id, count(x) as n from (select id, sum(case when salary > 10 then 1 end) as x from people group by id) group by id",
    ] {
        let sink = "  @sink(type=json, path=\"out.jsonl\", contract=Number)";
        let (_, report) = check_steps(
            &format!("  @step(name=S)\n    @do {sql}\n  @step(name=T)\n    @do keep n"),
            sink,
        );
        assert_errors(&report, &["E0501"], sql);
    }
    // The same over two steps.
    let counted = "\n  @step(name=T)\n    @do select count(x) as n from S";
    for step in [
        "@do x = case when salary > 10 then 1 end",
        "@when salary > 10\n    @do x = 1",
        "@when salary > 10\n    @do x = id",
        "@do select id, case when salary > 10 then 1 end as x from people",
    ] {
        let sink = "  @sink(type=json, path=\"out.jsonl\", contract=Number)";
        let (_, report) = check_steps(&format!("  @step(name=S)\n    {step}{counted}"), sink);
        assert_errors(&report, &["E0501"], step);
    }
    for clean in [
        "@do x = lower(trim(email))",
        "@do x = coalesce(salary, 0) + 1",
        "@when email is not null\n    @do email = lower(email)\n  @step(name=U)\n    @do x = email",
    ] {
        let step = format!(
            "  @step(name=S)\n    {clean}{}",
            counted.replace(
                "from S",
                if clean.contains("name=U") {
                    "from U"
                } else {
                    "from S"
                }
            )
        );
        is_clean(&step, "Number");
    }
    is_clean(
        "  @step(name=S)\n    @do select count(distinct lower(email)) as n from people",
        "Number",
    );
    is_clean(
        "  @step(name=S)\n    @do select count(case when country = 'CA' then 1 end) as n from people",
        "Number",
    );
}

/// A column that a condition equates with a labelled column has the same values.
#[test]
fn a_column_that_equals_a_labelled_one_has_its_label() {
    for sql in [
        "select p.id, cast(o.amount as string) as note from people p join orders o on p.wage = o.amount",
        "select p.id, o.amount::string as note from people p left join orders o on p.wage = o.amount",
        "select p.id, cast(o.amount as string) as note from people p, orders o where o.amount = p.wage",
        "select p.id, cast(x.amount as string) as note from people p cross join lateral (select amount from orders o where o.amount = p.wage) x",
        "select id, cast(amount as string) as note from orders where amount in (select wage from people)",
        "select id, cast(amount as string) as note from orders where amount = (select max(wage) from people)",
        "select id, cast(a as string) as note from (select id, amount as a from orders intersect select id, wage from people)",
    ] {
        leaks(&format!("  @step(name=S)\n    @do {sql}"));
    }
    for sql in [
        "select o.id, cast(o.amount as string) as note from people p join orders o on p.id = o.person",
        "select p.id, p.country as note from people p join orders o on p.wage = o.amount",
        "select o.id, cast(o.amount as string) as note from orders o where o.amount not in (select wage from people)",
    ] {
        is_clean(&format!("  @step(name=S)\n    @do {sql}"), "Note");
    }
}

#[test]
fn a_guarded_assignment_does_not_clear_the_rows_that_it_leaves() {
    leaks(
        "  @step(name=S)\n    @when country = 'CA'\n    @do email = 'gone'\n  @step(name=T)\n    @do rename email to note",
    );
}

#[test]
fn a_sink_without_contract_masks_nothing() {
    let sink = "  @sink(type=json, path=\"out.jsonl\")";
    assert_errors(
        &check_steps("  @step(name=S)\n    @do keep id, email", sink).1,
        &["E0501"],
        "",
    );
    assert_errors(
        &check_steps("  @step(name=S)\n    @do keep id, country", sink).1,
        &[],
        "",
    );
}

#[test]
fn the_error_shows_the_path_of_the_value() {
    let steps = "  @step(name=Contact)\n    @do reach = coalesce(country, phone)\n  @step(name=Joined)\n    \
                 @do select o.id, c.reach as note from orders o join Contact c on o.person = c.id";
    let (_, report) = check_steps(
        steps,
        "  @sink(type=json, path=\"out/notes.jsonl\", contract=Note)",
    );
    let found = report
        .diagnostics
        .iter()
        .find(|d| d.code == "E0501")
        .expect("a leak");
    assert_eq!(
        found.message,
        "`note` contains `@pii(phone)` data and would be written unmasked"
    );
    assert!(
        found.notes[0].contains(
            "Person.phone → people.phone → Contact.reach → Joined.note → out/notes.jsonl"
        ),
        "{:?}",
        found.notes
    );
    assert!(text_at(&report, &found.span).starts_with("@sink("));
    assert_eq!(text_at(&report, &found.labels[0].span), "phone");
    assert!(
        found.labels.iter().any(|label| label
            .message
            .contains("`Joined` derives `note` from `Contact.reach`")),
        "{:?}",
        found.labels
    );
    assert!(
        found
            .labels
            .iter()
            .any(|label| text_at(&report, &label.span) == "note"),
        "{:?}",
        found.labels
    );
}

#[test]
fn a_restricted_field_takes_a_value_only_with_the_same_label_and_no_wider_access() {
    let cases = [
        ("@pii(email) @access(support)", "email", true),
        ("@pii(email)", "email", false),
        ("@access(support)", "email", false),
        ("@pii(phone) @access(support)", "email", false),
        ("@pii(phone) @access(support)", "phone", true),
        ("@pii(phone) @access(sales, support)", "phone", true),
        ("@pii(phone) @access(support, everyone)", "phone", false),
        ("@mask(redact)", "phone", true),
        ("@mask(null)", "email", true),
        ("@mask(partial, keep=2)", "phone", true),
        ("@mask(tokenise)", "email", true),
        ("@classification(confidential)", "email", false),
    ];
    for (tags, column, fine) in cases {
        let contracts = format!(
            "{CONTRACTS}\nContract: Out\n  @version(1.0.0)\n  @owner(crm)\n  note  string  {tags}\n"
        );
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n  @step(name=T)\n    \
             @do select {column} as note from people\n  @sink(type=json, path=\"out.jsonl\", contract=Out)\n"
        );
        let wanted: &[&str] = if fine { &[] } else { &["E0501"] };
        assert_errors(
            &check(&contracts, &feature).1,
            wanted,
            &format!("{tags} for {column}"),
        );
    }
}

#[test]
fn a_classified_value_needs_a_field_that_is_classified_as_high() {
    for (class, fine) in [
        ("public", false),
        ("internal", false),
        ("confidential", true),
        ("restricted", true),
    ] {
        let contracts = format!(
            "{CONTRACTS}\nContract: Out\n  @version(1.0.0)\n  @owner(crm)\n  @classification({class})\n  salary  int64\n"
        );
        let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n  @step(name=T)\n    \
                       @do keep salary\n  @sink(type=json, path=\"out.jsonl\", contract=Out)\n";
        let (_, report) = check(&contracts, feature);
        assert_eq!(
            errors(&report).is_empty(),
            fine,
            "{class}\n{}",
            shown(&report)
        );
    }
}

#[test]
fn a_dataset_that_loses_its_classification_gives_one_error() {
    let contracts = "Contract: Secret\n  @version(1.0.0)\n  @owner(o)\n  @classification(restricted)\n  a  string\n  b  string\n  \
                     c  string  @classification(public)\n";
    let feature = "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Secret) as s\n  @sink(type=json, path=\"out.jsonl\")\n";
    let (_, report) = check(contracts, feature);
    assert_errors(&report, &["E0501"], "");
    let notes = &report.diagnostics[0].notes;
    assert!(
        notes
            .iter()
            .any(|note| note.contains("the same applies to `b`")),
        "{notes:?}"
    );
}

#[test]
fn filtering_by_a_sensitive_value_gives_a_note() {
    for (steps, sink) in [
        (
            "  @step(name=S)\n    @do select id, country as note from people where email like '%x%'",
            "",
        ),
        (
            "  @step(name=S)\n    @do select o.id, 'x' as note from orders o join people p on o.id < length(p.phone)",
            "",
        ),
        (
            "  @step(name=S)\n    @do keep where salary > 10\n    @do note = country",
            "",
        ),
        (
            "  @step(name=S)\n    @do drop where length(email) > 9\n    @do note = country",
            "",
        ),
        (
            "  @step(name=S)\n    @do note = country",
            " when phone = '1'\n  @sink(type=json, path=\"other.jsonl\", contract=Note) otherwise",
        ),
    ] {
        let (_, report) = check_steps(
            steps,
            &format!("  @sink(type=json, path=\"out.jsonl\", contract=Note){sink}"),
        );
        assert_errors(&report, &[], steps);
        let notes: Vec<_> = report
            .diagnostics
            .iter()
            .filter(|d| d.code == "W0501")
            .collect();
        assert_eq!(notes.len(), 1, "{steps}\n{}", shown(&report));
        assert_eq!(notes[0].severity, Severity::Note);
        assert_eq!(notes[0].label, "may reveal sensitive values");
    }
}

#[test]
fn the_body_of_a_reusable_step_in_another_file_decides_about_labels() {
    let common = |body: &str| {
        format!(
            "Feature: Common\n\n@module(domain=common)\nStep: Label(column: column<string>) needs country string gives note string\n  @do {body}\n"
        )
    };
    let feature = |column: &str| {
        format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n  \
             @step(name=Label, domain=common, column={column})\n  @sink(type=json, path=\"out.jsonl\", contract=Note)\n"
        )
    };
    let check = |body: &str, column: &str| {
        check_with(
            CONTRACTS,
            &feature(column),
            &[("features/common.dsl", &common(body))],
        )
        .1
    };
    for (body, expected) in [
        ("note = $column", &["E0501"][..]),
        ("note = country", &[]),
        ("note = 'constant'", &[]),
    ] {
        assert_errors(&check(body, "email"), expected, body);
    }
    assert_errors(&check("note = $column", "country"), &[], "");
}

#[test]
fn a_reusable_select_sees_only_its_declared_columns() {
    let feature = "Feature: F

Scenario: S
  @source(type=csv, path=\"p.csv\", contract=Person) as people
  @source(type=csv, path=\"o.csv\", contract=Order) as orders
  @step(name=Matched, other=people, from=orders)
  @sink(type=json, path=\"out.jsonl\", contract=Number)

Step: Matched(other: table<Slim>) needs person int64, amount int64 gives n int64
  @do select amount as n from input i join $other o on o.id = i.person
";
    let contracts = format!(
        "{CONTRACTS}\nContract: Slim\n  @version(1.0.0)\n  @owner(crm)\n  id  int64  @required\n"
    );
    let wider = contracts.replace("salary ", "amount ");
    let (workspace, report) = check(&wider, feature);
    // People have a confidential `amount` too. If the body saw it, the name would be ambiguous.
    assert_errors(&report, &[], "");
    let pipelines = workspace.pipelines(&*engine(), &[]).unwrap();
    let [pipeline] = pipelines.as_slice() else {
        panic!("one pipeline")
    };
    let query = pipeline.nodes.iter().find_map(|node| match &node.kind {
        NodeKind::Query(query) => Some(query),
        _ => None,
    });
    for (name, id) in &query.expect("a select").views {
        let columns: Vec<&str> = pipeline.nodes[id.index()].schema.names().collect();
        let wanted: &[&str] = if name == "input" {
            &["person", "amount"]
        } else {
            &["id"]
        };
        assert_eq!(columns, wanted, "{name}");
    }
}

#[test]
fn the_quarantine_masks_sensitive_cells() {
    let (workspace, report) = check_steps(
        "  @step(name=S)\n    @do note = email\n  @step(name=T)\n    @do select id, note, country from S",
        "  @sink(type=json, path=\"out.jsonl\", contract=Masked)\n  @sink(type=json, path=\"dlq.jsonl\", on=invalid)",
    );
    assert_errors(&report, &[], "");
    let pipelines = workspace.pipelines(&*engine(), &[]).unwrap();
    let sensitive = |name: &str| {
        pipelines[0]
            .nodes
            .iter()
            .find(|node| node.name == name)
            .unwrap()
            .sensitive
            .clone()
    };
    assert_eq!(sensitive("people"), ["email", "phone", "salary", "wage"]);
    assert_eq!(sensitive("S"), ["email", "phone", "salary", "wage", "note"]);
    assert_eq!(sensitive("T"), ["note"]);
    assert!(sensitive("orders").is_empty());
}

#[test]
fn a_golden_of_a_restricted_sink_needs_test_rows() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Desk\n  @version(1.0.0)\n  @owner(crm)\n  email  string  @pii(email) @access(support)\n"
    );
    for (golden, wanted) in [
        ("@golden(output=\"g.jsonl\")", &["E0502"][..]),
        ("@golden(input=\"b.csv\", output=\"g.jsonl\")", &[]),
        ("@golden(people=\"b.csv\", output=\"g.jsonl\")", &[]),
        ("@golden(orders=\"b.csv\", output=\"g.jsonl\")", &["E0502"]),
    ] {
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n  \
             @source(type=csv, path=\"o.csv\", contract=Order) as orders\n  @step(name=T)\n    @do select email from people\n  \
             @sink(type=json, path=\"out.jsonl\", contract=Desk)\n  {golden}\n"
        );
        assert_errors(&check(&contracts, &feature).1, wanted, golden);
    }
}

#[test]
fn a_golden_that_depends_on_a_sensitive_when_needs_test_rows() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Flagged\n  @version(1.0.0)\n  @owner(crm)\n  @classification(restricted)\n  id  int64\n  flag  string\n"
    );
    for (golden, wanted) in [
        ("@golden(output=\"g.jsonl\")", &["E0502"][..]),
        ("@golden(people=\"b.csv\", output=\"g.jsonl\")", &[]),
        ("@golden(orders=\"o.csv\", output=\"g.jsonl\")", &["E0502"]),
    ] {
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n  \
             @source(type=csv, path=\"o.csv\", contract=Order) as orders\n  @step(name=T, from=people)\n    @when salary > 52017\n    \
             @do flag = 'rich'\n  @step(name=U)\n    @do keep id, flag\n  @sink(type=json, path=\"out.jsonl\", contract=Flagged)\n  \
             {golden}\n"
        );
        assert_errors(&check(&contracts, &feature).1, wanted, golden);
    }
}

#[test]
fn a_golden_of_raw_records_needs_test_rows() {
    for (raw, golden, wanted) in [
        (
            true,
            "@golden(output=\"g.jsonl\", sink=invalid)",
            &["E0502"][..],
        ),
        (
            true,
            "@golden(people=\"p.csv\", output=\"g.jsonl\", sink=invalid)",
            &["E0502"],
        ),
        (
            true,
            "@golden(people=\"b.csv\", output=\"g.jsonl\", sink=invalid)",
            &[],
        ),
        (false, "@golden(output=\"g.jsonl\", sink=invalid)", &[]),
    ] {
        let feature = format!(
            "Feature: F\n\n@herd(h)\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Person) as people\n  \
             @sink(type=json, path=\"dlq.jsonl\", on=invalid)\n  {golden}\n"
        );
        let herd = format!("name = \"h\"\n[permissions]\nraw_quarantine = {raw}\n");
        let (_, report) = check_with(CONTRACTS, &feature, &[("herds/h.herd", &herd)]);
        assert_errors(&report, wanted, &format!("{raw} {golden}"));
    }
}

#[test]
fn a_mask_without_effect_is_an_error() {
    let assert_mask = |value: &str, ty: &str, to: &str, expected: &[&str]| {
        let contracts = format!(
            "{CONTRACTS}\nContract: Born\n  @version(1.0.0)\n  @owner(crm)\n  born  date  @pii(birth)\n  paid  decimal(10, 2)  @pii(pay)\n  \
             n  int64  @pii(n)\n  f  float64  @pii(f)\n\nContract: Out\n  @version(1.0.0)\n  @owner(crm)\n  v  {ty}  @mask(generalise, to={to})\n"
        );
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"b.csv\", contract=Born) as born_rows\n  @step(name=T)\n    \
             @do select {value} as v from born_rows\n  @sink(type=json, path=\"out.jsonl\", contract=Out)\n"
        );
        assert_errors(
            &check(&contracts, &feature).1,
            expected,
            &format!("{value} {ty} {to}"),
        );
    };
    for (value, ty, to) in [
        ("born", "date", "day"),
        ("n", "int64", "1"),
        ("n", "int64", "0.5"),
        ("paid", "decimal(10, 2)", "0.01"),
        ("paid", "decimal(10, 2)", "0.015"),
        ("f", "float64", "0.001"),
        ("f", "float64", "1"),
        // The field could hold finer values than it gets.
        ("n", "decimal(22, 2)", "0.1"),
        ("paid", "decimal(20, 4)", "0.01"),
    ] {
        assert_mask(value, ty, to, &["E0308"]);
    }
    for (value, ty, to) in [
        ("born", "date", "month"),
        ("cast(born as timestamp)", "timestamp", "month"),
        ("n", "int64", "10"),
        ("n", "decimal(22, 2)", "10"),
        ("paid", "decimal(10, 2)", "0.1"),
        ("f", "float64", "1000"),
    ] {
        assert_mask(value, ty, to, &[]);
    }
}

#[test]
fn filtering_by_a_classified_column_gives_a_note() {
    let contracts = format!(
        "{CONTRACTS}\nContract: Pay\n  @version(1.0.0)\n  @owner(crm)\n  @classification(restricted)\n  pay  int64\n  \
         team  int64  @classification(public)\n\nContract: PayOut\n  @version(1.0.0)\n  @owner(crm)\n  @classification(restricted)\n  \
         pay  int64\n"
    );
    let notes = |steps: &str, sink: &str| {
        let feature = format!(
            "Feature: F\n\nScenario: S\n  @source(type=csv, path=\"p.csv\", contract=Pay) as pays\n  \
             @source(type=csv, path=\"o.csv\", contract=Order) as orders\n  @step(name=T)\n    @do {steps}\n  \
             @sink(type=json, path=\"out.jsonl\"{sink})\n"
        );
        let (_, report) = check(&contracts, &feature);
        assert_errors(&report, &[], steps);
        report
            .diagnostics
            .iter()
            .filter(|d| d.code == "W0501")
            .count()
    };
    assert_eq!(
        notes(
            "select o.id from orders o join pays p on o.amount = p.pay",
            ""
        ),
        1
    );
    assert_eq!(notes("select team from pays where pay > 10", ""), 1);
    assert_eq!(notes("keep where pay > 10\n    @do keep team", ""), 1);
    // The output is as restricted as the column in the filter.
    assert_eq!(
        notes("select pay from pays where pay > 10", ", contract=PayOut"),
        0
    );
    assert_eq!(notes("select team from pays where team > 10", ""), 0);
}
