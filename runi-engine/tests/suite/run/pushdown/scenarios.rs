//! Random contracts and scenarios over the sources `events` and `teams`, which have the same columns.
//!
//! In the templates, `VIEW` is the input of a step, `COND` a random condition, `ROW` a random ID and
//! `PERCENT` a random number below 100. The results do not depend on the order of rows.

use super::inputs::Random;

const CONDITIONS: &[&str] = &[
    "id < ROW",
    "id >= ROW",
    "id = ROW",
    "id between ROW and ROW",
    "id in (ROW, ROW, ROW)",
    "(id < ROW and amount > PERCENT)",
    "(id > ROW or amount is null)",
    "amount <= PERCENT",
    "amount > PERCENT",
    "amount is null",
    "amount is distinct from PERCENT",
    "not (amount < PERCENT)",
    "cast(amount as float64) > PERCENT.5",
    "parent in (3, 17)",
    "parent is not null",
    "ratio > 1.5",
    "kind = 'b'",
    "kind not in ('a', 'b')",
    "note like 'the note of row 000PERCENT%'",
    "shard = 1",
    "shard <> 0",
];

/// The steps whose output has the columns of their input.
const STEPS: &[&str] = &[
    "@do keep where COND",
    "@do keep where COND",
    "@do drop where COND",
    "@when COND\n    @do keep where COND",
    "@when COND\n    @do parent = 3",
    "@do id = parent, parent = id",
    "@do rename id to other\n    @do rename parent to id\n    @do rename other to parent",
    "@do drop parent\n    @do parent = shard\n    @do keep where COND",
    "@do keep where COND\n    @do shard = 100 / (id - ROW)",
    "@do shard = 100 / (id - ROW)\n    @do keep where COND",
    "@when 100 / (id - ROW) > 5\n    @do shard = 1",
    "@then \"checked\": id <> ROW\n    @do keep where COND",
    "@then \"watched\": COND\n    @on_fail(warn)",
    "@do select * from VIEW where COND",
];

/// The steps before a sink.
const RESULTS: &[&str] = &[
    "@do keep where COND\n    @do keep id, ratio",
    "@do keep where COND",
    "@do select id, note from VIEW where COND",
    "@do select parent, ratio from VIEW where COND and COND",
    "@do select count(*) as n from VIEW where COND",
    "@do select kind, count(*) as n, sum(amount) as total from VIEW where COND group by kind",
    "@do select min(id) as lowest, max(amount) as highest, max(parent + 1) as most from VIEW",
    "@do select id, amount from VIEW order by id, amount limit 5",
    "@do select amount, id from VIEW order by amount desc nulls first, id limit 5",
    "@do select id, amount from VIEW order by id desc, amount limit 5",
    "@do select parent as id, id as parent from VIEW where COND \
     order by 1 desc nulls last, 2 limit 5",
    "@do select id from VIEW where amount = (select max(amount) from VIEW where COND)",
    "@do select id from VIEW where id > (select max(id) from events) - PERCENT",
    "@do select id from VIEW where amount <= (select avg(amount) from teams where COND) or COND",
    "@do select id from VIEW where kind is distinct from (select min(kind) from teams where COND)",
    "@do select a.id, t.id as team, t.kind from VIEW a \
     join (select * from teams where COND) t on a.parent = t.id",
    "@do select a.id, t.id as team from (select * from VIEW where COND) a \
     left join teams t on a.parent = t.id",
    "@do select a.id, t.id as team from VIEW a \
     right join (select * from teams where COND) t on a.id = t.amount",
    "@do select count(a.id) as n, count(t.id) as m from VIEW a full join teams t on a.id = t.id",
    "@do select count(*) as n from VIEW a \
     join (select * from teams where COND) t on a.amount is not distinct from t.amount",
    "@do select a.id, b.id as other from (select * from VIEW where COND) a \
     join events b on a.amount = b.id",
    "@do select a.id, b.id as other from VIEW a join events b on a.amount = b.id \
     join teams t on t.id = b.id",
    "@do select id from VIEW where id in (select amount from teams where COND)",
    "@do select id from teams where amount not in (select amount from VIEW where COND)",
    "@do select id from teams t \
     where not exists (select 1 from VIEW a where a.parent = t.id and a.id > ROW)",
    "@do select id from VIEW where COND and amount > (select min(amount) from teams where COND)",
    "@do select id from VIEW where COND union all select parent from events where COND",
    "@then \"checked\": id <> ROW\n    @do select id, kind from VIEW where COND",
];

/// Each field, with the variants that statistics can prove for clean rows and then the others.
const FIELDS: &[(&str, &[&str], &[&str])] = &[
    (
        "id",
        &["int64", "int64 @required"],
        &["int64 @range(min=5)"],
    ),
    ("parent", &["int64"], &["int64 @required"]),
    (
        "amount",
        &["int64", "int32", "int64 @range(min=0, max=99)"],
        &["int64 @required", "int64 @range(max=90, on_fail=warn)"],
    ),
    ("ratio", &["float64"], &["float64 @range(min=0, max=2)"]),
    ("kind", &["string"], &["enum(a, b, c)"]),
    (
        "note",
        &["string", "string @required"],
        &["string @length(max=30)"],
    ),
    (
        "shard",
        &["int64", "int64 @range(max=2)"],
        &["int64 @range(min=1)"],
    ),
];

const RULES: &[&str] = &[
    "@rule \"bounded\": amount < 100",
    "@rule \"likely\": COND or id > 3",
    "@rule(on_fail=warn) \"watched\": COND",
    "@rule \"divisible\": 100 / (id - ROW) < 200",
    "@key(id)",
    "@key(id, duplicates=keep_first)",
    "@key(id, duplicates=keep_last, order=amount)",
    "@key(id, on_fail=warn)",
    "@unique(id, shard)",
];

const REFERENCES: &[&str] = &[
    "@references(parent, Team.id)",
    "@references(parent, Team.id, on_fail=warn)",
    "@references(parent, Event.id)",
];

const CHECKS: &[&str] = &[
    "@assert \"balanced\": valid(events) + invalid(events) = read(events)",
    "@assert \"enough\": rows(VIEW) > PERCENT",
    "@quality(max_invalid=5%, min_rows=10, of=events)",
];

pub(super) struct Generator<'a> {
    pub(super) random: &'a mut Random,
    /// The number of events.
    pub(super) rows: usize,
}

impl Generator<'_> {
    /// The contract `Event` or `Team`.
    pub(super) fn contract(&mut self, name: &str) -> String {
        let is_strict = self.random.one_in(2);
        let mut text = format!("Contract: {name}\n  @drift(retyped=warn)\n");
        for (field, provable, others) in FIELDS {
            let is_open = is_strict && self.random.one_in(4);
            let ty = self.random.pick(if is_open { others } else { provable });
            text += &format!("  {field} {ty}\n");
        }

        if is_strict {
            text += &format!("  {}\n", self.expand(RULES, ""));
        }
        if is_strict && name == "Event" && self.random.one_in(3) {
            text += &format!("  {}\n", self.expand(REFERENCES, ""));
        }
        if self.random.one_in(6) {
            text += "  @on_fail(warn)\n";
        }
        text
    }

    /// The scenario `Read`, whose events have the storage `format`. It writes to `out`.
    pub(super) fn scenario(&mut self, format: &str) -> String {
        let mut text = format!(
            "Scenario: Read\n  \
             @source(type={format}, path=\"events\", contract=Event) as events\n  \
             @source(type=parquet, path=\"teams\", contract=Team) as teams\n"
        );

        let mut view = "events".to_owned();
        for number in 0..self.random.pick(&[0, 0, 1, 1, 2]) {
            let name = format!("Step{number}");
            text += &self.step(&name, STEPS, &view);
            view = name;
        }

        for number in 0..=self.random.below(2) {
            let is_branch = number > 0 && self.random.one_in(2);
            let input = if is_branch { "events" } else { view.as_str() };
            text += &self.step(&format!("Result{number}"), RESULTS, input);
            text += &format!("  @sink(type=csv, path=\"out/{number}.csv\")\n");
        }

        text += "  @sink(type=json, path=\"out/bad.jsonl\", on=invalid)\n";
        if self.random.one_in(6) {
            text += &format!("  {}\n", self.expand(CHECKS, &view));
        }
        text
    }

    fn step(&mut self, name: &str, templates: &[&str], view: &str) -> String {
        let body = self.expand(templates, view);
        format!("  @step(name={name}, from={view})\n    {body}\n")
    }

    /// Picks a template, and fills in its placeholders.
    fn expand(&mut self, templates: &[&str], view: &str) -> String {
        let mut text = self.random.pick(templates).replace("VIEW", view);
        while text.contains("COND") {
            text = text.replacen("COND", self.random.pick(CONDITIONS), 1);
        }
        for (placeholder, limit) in [("ROW", self.rows), ("PERCENT", 100)] {
            while text.contains(placeholder) {
                text = text.replacen(placeholder, &self.random.below(limit).to_string(), 1);
            }
        }
        text
    }
}
