//! A small workspace with many parts that have alternative contents.

use proptest::prelude::*;

/// A part of the workspace in `‹…›`, and the texts that it can have.
struct Slot {
    name: &'static str,
    /// The first one is used most.
    texts: &'static [&'static str],
}

const fn slot(name: &'static str, texts: &'static [&'static str]) -> Slot {
    Slot { name, texts }
}

/// Each text is written so that most combinations compile. Some are equivalent, and others only
/// look so.
#[rustfmt::skip]
const SLOTS: &[Slot] = &[
    // Runi.toml
    slot("data", &["data", "data/more"]),
    slot("dev", &[
        "", "[env.dev.sources.orders]\nnulls = \"x\"", "[env.dev.sinks.all]\ndelimiter = \";\"", "[env.dev.sinks.all]\npath = \"out/moved.csv\"",
        "[env.dev.sinks.rest]\nheader = \"false\"", "[env.dev.sinks.two]\npath = \"out/parts/bound.csv\"",
        "[env.dev.sources.parts]\npath = \"out/parts/one.csv\"", "[env.dev.sinks.\"orders.last\"]\nnulls = \"?\"",
    ]),
    slot("test", &["", "[env.test.sinks.sum]\ntype = \"json\"\npath = \"out/sum.jsonl\"", "[env.test.sources.people]\npath = \"people/staff.csv\""]),
    slot("test data", &["data", "data/more"]),
    slot("lints", &["", "[lints]\nW0301 = \"allow\"", "[lints]\nW0501 = \"warn\""]),
    // herds/desk.herd
    slot("herd", &[
        "", "[permissions]\nraw_quarantine = true", "[masking]\npolicy = { email = \"hash\" }", "[masking]\nkey = \"secret://desk/key\"",
    ]),
    // contracts/order.contract
    slot("doc", &["", "  \"\"\"Orders.\"\"\"", "  @owner(desk)", "  @retention(30d)", "  @classification(public)", "  @freshness(1d, on=at)"]),
    slot("on_fail", &["", "@on_fail(warn)", "@on_fail(fail)", "@on_fail(quarantine)"]),
    slot("drift", &[
        "", "@drift(missing=warn)", "@drift(extra=fail)", "@drift(reordered=fail)", "@drift(missing=warn, extra=warn)", "@drift(retyped=warn)",
    ]),
    slot("id", &[
        "int64  @required", "int64", "int32  @required", "int64  @required(on_fail=warn)", "int64  @required @range(min=3)",
        "int64  @type(on_fail=warn)", "int64  @required @unique(on_fail=warn)",
    ]),
    slot("user", &[
        "string", "string  @required", "string  @length(max=1)", "string  @matches(\"[a-c]+\")", "string  @matches(\"a|b|c\")",
        "string  @matches(\"(a|b|c)+\")", "string  @length(min=0)", "string  @required(on_fail=warn)",
    ]),
    slot("at", &[
        "timestamp(UTC)", "timestamp(America/Denver)", "timestamp", "timestamp(UTC)  @range(min=2026-01-02)", "timestamp(UTC, s)", "string",
        "timestamp(America/Denver)  @range(min=2026-01-02)", "timestamp(America/Denver)  @range(min=\"2026-01-02T00:00:00Z\")",
    ]),
    slot("quantity", &[
        "int64", "int64  @range(min=1)", "int64  @range(min=0, exclusive=true)", "int64  @range(min=1, on_fail=warn)",
        "int64  @range(max=5, on_fail=warn)", "int16  @type(on_fail=warn)", "int64  @unique", "int64  @unique(on_fail=warn)", "float64",
        "int64  @range(min=1, max=5)", "int64  @range(min=1, max=5, on_fail=fail)",
    ]),
    slot("kind", &[
        "enum(a, b, c)", "enum(a, b)", "enum(c, b, a)", "enum(a, b)  @enum_policy(on_fail=warn)", "enum(a, b, c)  @enum_policy(on_fail=warn)",
        "string", "string  @format(email, on_fail=warn)", "string  @length(max=1)", "string  @matches(\"[abc]\")",
    ]),
    slot("note", &[
        "string", "string  @default(\"none\")", "string  @length(min=2, max=4)", "string  @deprecated(until=2099-01-01)", "string  @unit(word)",
        "string  @default(\"none\") @required",
    ]),
    slot("price", &[
        "decimal(10, 2)", "decimal(12, 2)", "decimal(10, 3)", "float64", "decimal(10, 2)  @range(max=5)", "decimal(10, 2)  @range(max=5.00)",
        "string", "decimal(3, 2)",
    ]),
    slot("more", &["", "extra  string", "extra  string  @required", "more  int64", "more  string", "more  int64  @type(on_fail=warn)"]),
    slot("keys", &[
        "", "@key(id)", "@key(id, duplicates=keep_first)", "@key(user, id)", "@key(id)\n@unique(id, user)",
        "@key(id, on_fail=warn)\n@unique(id, user)", "@unique(user, id, on_fail=warn)",
        "@unique(id, duplicates=keep_first)\n@unique(id, quantity)", "@unique(id, user)", "@unique(user, id)", "@key(id, on_fail=fail)",
    ]),
    slot("rule", &[
        "", "@rule \"some\": quantity > 1", "@rule \"some\": 1 < quantity", "@rule \"few\": quantity > 1",
        "@rule(on_fail=warn) \"some\": quantity > 1", "@rule \"known\": user is not null or quantity > 2",
        "@rule \"known\": not (user is null and quantity <= 2)", "@rule \"some\": quantity > 1 and price < 5", "@rule: quantity > 1\n@rule: price < 5",
        "@rule \"some\": 10 / quantity > 1", "@rule \"some\": quantity <> 0 and 10 / quantity > 1",
    ]),
    slot("reference", &["", "@references(user, Person.name)", "@references(user, Person.name, on_fail=warn)", "@references(user, Person.boss)"]),
    slot("renamed", &["", "@renamed_from(remark, to=note)", "@renamed_from(extra, to=note)", "@reserved(remark)", "@renamed_from(extra, to=note, until=2020-01-01)"]),
    // contracts/others.contract
    slot("person", &["string", "string  @required", "string  @unique", "string  @length(max=1)"]),
    slot("part", &["string", "string  @required", "string  @length(min=2)", "string  @default(\"x\")"]),
    slot("mask", &[
        "@mask(hash)", "@mask(null)", "@mask(redact)", "@mask(partial, keep=2)", "@mask(partial, keep=3)", "@mask(tokenise)", "@mask(encrypt)", "@access(desk)", "@access(desk, lead)",
    ]),
    slot("client", &["int64", "int64  @range(max=2)", "int64  @pii(number) @access(desk)", "int64  @required"]),
    slot("legs", &[
        "list<struct<a: int64, b: string>>", "list<struct<b: string, a: int64>>", "list<struct<a: int64>>", "list<struct<a: int64, b: string, c: int64>>",
        "list<struct<a: int32, b: string>>", "list<struct<a: int64, b: enum(x, y)>>",
    ]),
    slot("tags", &["list<string>", "list<enum(x, y)>", "string", "map<string, string>"]),
    // features/shared.dsl
    slot("shared", &["upper($column)", "lower($column)", "UPPER( $column )", "concat($column, 'x')", "upper(lower($column))", "trim($column)"]),
    slot("limit", &["2", "1", "2.0"]),
    slot("flag", &["quantity > $limit", "quantity >= $limit", "$limit < quantity", "not (quantity <= $limit)", "coalesce(quantity > $limit, false)"]),
    slot("count", &[
        "select id, count(*) as n from $rows group by id", "select id, count(note) as n from $rows group by id",
        "select r.id, count(1) as n from $rows r group by r.id", "select id, count(distinct note) as n from $rows group by id",
    ]),
    // features/orders.dsl
    slot("domain", &["common", "desk"]),
    slot("options", &["", ", nulls=\"|-\"", ", header=true", ", quote=\"'\"", ", delimiter=\",\"", ", nulls=\"-\""]),
    slot("people", &["people.csv", "staff.csv", "*.csv", "p*.csv"]),
    slot("window", &[
        "", "@window(1d, on=at)", "@window(session=15m, on=at, by=user)", "@window(session=15m, on=at)", "@window(session=15m, on=at, by=(user, kind))",
        "@window(session=15m, on=at, by=(kind, user))", "@window(sliding=2d, every=1d, on=at)", "@window(1d, on=at, watermark=1m)", "@window(24h, on=at)",
    ]),
    slot("tidy", &["column=note", "column=user"]),
    slot("big", &["", ", limit=1", ", limit=2", ", domain=common"]),
    slot("guard", &[
        "", "@when quantity > 1", "@when 1 < quantity", "@when \"much\": quantity > 1", "@when quantity > 1 and kind = 'a'", "@when kind = 'a' and quantity > 1",
        "@when not (quantity <= 1)", "@when quantity >= 2", "@when quantity > 1 or user is null", "@when quantity in (1, 2, 3)", "@when quantity in (3, 1, 2)",
        "@when quantity between 1 and 3", "@when quantity > 1\n@when kind = 'a'", "@when 10 / quantity > 1 and quantity <> 0", "@when quantity <> 0 and 10 / quantity > 1",
    ]),
    slot("action", &[
        "note = concat(note, '!')", "note = concat( note,'!' )", "note = concat(note, '?')", "note = cast(10 / (quantity - 1) as string)", "note = note || '!'",
        "note = coalesce(note, user)", "note = coalesce(user, note)", "note = case when quantity > 1 then 'a' else 'b' end",
        "note = case when quantity <= 1 then 'b' else 'a' end", "note = nullif(note, 'XYZ')", "note = cast(quantity + id as string)",
        "note = cast(id + quantity as string)", "note = cast(quantity - id as string)", "note = substr(note, 1, 2)", "note = substr(note, 2)",
        "note = cast(quantity * 2 / 2 as string)", "note = cast(quantity / 2 * 2 as string)", "note = cast(price as string)", "note = 'a', user = note",
        "note = 'a'\n@do user = note", "note = cast(quantity / 2 as string)", "note = cast(quantity / 2.0 as string)",
    ]),
    slot("filter", &[
        "", "@do keep where quantity <> 3", "@do drop where quantity = 3", "@do keep where 3 != quantity", "@do drop where not quantity <> 3",
        "@do keep where quantity <> 3 or quantity is null", "@do drop id", "@do rename note to remark", "@do keep id, kind, quantity, user, note",
    ]),
    slot("promise", &["", "@then note is not null", "@then \"noted\": note is not null", "@then note <> 'x!'", "@then not (note = 'x!')", "@then note is null"]),
    slot("policy", &["", "@on_fail(warn)", "@on_fail(quarantine)", "@on_fail(fail)"]),
    slot("checked", &["", "@contract(Checked)"]),
    slot("from", &["", ", from=orders", ", from=Tidy", ", from=Flag"]),
    slot("sum", &[
        "select kind, count(*) as n from Flag group by kind", "select x.kind, count(*) as n from Flag x group by x.kind",
        "select kind, sum(quantity) as n from Flag group by kind", "select kind, count(*) as n from input group by kind",
        "select kind, count(*) as n from orders group by kind", "select kind, count(note) as n from Flag group by kind",
        "select kind, count(1) as n from Flag group by kind", "select distinct kind, quantity as n from Flag", "select kind, quantity as n from Flag",
        "select f.kind, count(*) as n from Flag f join people p on f.user = p.name group by f.kind",
        "select f.kind, count(*) as n from people p join Flag f on p.name = f.user group by f.kind",
        "select f.kind, count(*) as n from Flag f left join people p on f.user = p.name group by f.kind",
        "select f.kind, count(p.name) as n from Flag f left join people p on f.user = p.name group by f.kind",
        "select kind, count(*) as n from Flag where quantity in (1, 2) group by kind", "select kind, count(*) as n from Flag where quantity <= 2 group by kind",
        "select kind, count(*) as n from Flag where not quantity > 2 group by kind", "select kind, count(*) filter (where quantity <= 2) as n from Flag group by kind",
        "select kind, count(*) as n from Flag group by kind having count(*) > 1",
        "with f as (select kind from Flag where quantity <= 2) select kind, count(*) as n from f group by kind",
        "select kind, id as n from Flag union select kind, id as n from orders", "select kind, id as n from Flag union all select kind, id as n from orders",
        "select kind, id as n from Flag except select kind, id as n from orders", "select kind, row_number() over (partition by kind order by id, at) as n from Flag",
        "select kind, id as n from Flag where user in (select name from people)", "select kind, id as n from Flag where user not in (select name from people)",
        "select kind, id as n from Flag f where exists (select 1 from people p where p.name = f.user)",
        "select kind, id as n from Flag order by id, at, quantity limit 3", "select kind, id as n from Flag order by id desc, at, quantity limit 3",
    ]),
    slot("first", &[
        "", "@sink(type=csv, path=\"out/first.csv\", name=first) when quantity > 3", "@sink(type=csv, path=\"out/first.csv\", name=first) when quantity > 0",
        "@sink(type=csv, path=\"out/first.csv\", name=first)", "@sink(type=json, path=\"out/first.jsonl\", name=first) when quantity > 3",
    ]),
    slot("many", &["quantity > 1", "1 < quantity", "quantity > 2", "quantity > 1 and user is not null", "not (quantity <= 1)", "quantity >= 2"]),
    slot("last", &["", "@sink(type=csv, path=\"out/last.csv\", name=last) when quantity = 1"]),
    slot("sink", &["", ", delimiter=\";\"", ", header=true", ", nulls=\"-\"", ", contract=Checked", ", header=false"]),
    slot("check", &[
        "", "Then all is well: `quantity < 5`", "Then all is well: `5 > quantity`", "Then it is fine: `quantity < 5`", "Then all is well: `quantity <= 4`",
        "Then all is well: `quantity < 5 or quantity is null`",
    ]),
    slot("run", &[
        "", "@quality(max_invalid=10%)", "@quality(max_invalid=90%)", "@quality(min_rows=4, of=orders)", "@assert rows(Flag) > 3",
        "@assert \"enough\": rows(Flag) > 100", "@quality(max_invalid=90%, min_rows=2)",
    ]),
    // Other files.
    slot("local", &[
        "", "Step: Tidy(column: column<string>)\n  @do $column = lower($column)", "Step: Other(column: column<string>)\n  @do $column = lower($column)",
    ]),
    slot("desk", &["", "@module(domain=desk)\nStep: Tidy(column: column<string>)\n  @do $column = concat($column, '.')"]),
    slot("written", &["out/elsewhere/two.csv", "out/parts/two.csv", "out/parts/deep/two.csv", "out/./parts//two.csv"]),
    slot("parts", &["out/parts/*.csv", "out/parts/one.csv", "out/parts/**"]),
    slot("new", &[
        "", "Scenario: Three\n  @source(type=csv, path=\"people/people.csv\", contract=Person) as people\n  @step(name=Ids)\n    @do select 1 as id, name as note from people\n  @sink(type=csv, path=\"out/parts/three.csv\", name=three)",
        "Scenario: Two\n  @source(type=csv, path=\"people/people.csv\", contract=Person) as people\n  @sink(type=csv, path=\"out/again.csv\", name=again)",
    ]),
    slot("clients", &["", "@herd(desk)"]),
    slot("events", &["", "@step(name=Legs)\n    @do select id, unnest(legs) as leg from events", "@step(name=Few)\n    @do keep where cardinality(legs) > 1"]),
];

const ORDERS: &str = r#"Feature: Orders

@module(domain=common)
Scenario: Orders
  @source(type=csv, path="${data}/orders.csv", contract=Order‹options›) as orders
  @source(type=csv, path="people/‹people›", contract=Person) as people
  ‹window›
  @step(name=Tidy, ‹tidy›)
  @step(name=Change)
    ‹guard›
    ‹promise›
    @do ‹action›
  ‹policy›
  @step(name=Flag‹big›)
  @sink(type=json, path="out/invalid.jsonl", on=invalid)
  ‹first›
  @sink(type=csv, path="out/parts/one.csv", name=many) when ‹many›
  ‹last›
  @sink(type=csv, path="out/rest.csv", name=rest) otherwise
  @step(name=Filter‹from›)
    @do kind = upper(kind)
    ‹filter›
    ‹checked›
  ‹check›
  @sink(type=csv, path="out/all.csv", name=all‹sink›)
  @step(name=Sum)
    @do ‹sum›
  @sink(type=csv, path="out/sum.csv", name=sum)
  ‹run›

‹local›
"#;

const SHARED: &str = r#"Feature: Shared

@module(domain=common)
Step: Tidy(column: column<string>)
  @do $column = ‹shared›

@module(domain=common)
Step: Flag(limit: float64 = ‹limit›) needs quantity int64 gives big boolean
  @do big = ‹flag›

@module(domain=desk)
Step: Flag(limit: float64 = 0) needs quantity int64 gives big boolean
  @do big = quantity = $limit

@module(domain=common)
Step: Count(rows: table<Part>) gives id int64, n int64
  @do ‹count›

‹desk›
"#;

const ORDER: &str = "Contract: Order\n‹doc›\n  ‹on_fail›\n  ‹drift›\n\n  id  ‹id›\n  user  ‹user›\n  at  ‹at›\n  quantity  ‹quantity›\n  kind  ‹kind›\n  note  ‹note›\n  price  ‹price›\n  ‹more›\n\n  ‹keys›\n  ‹rule›\n  ‹reference›\n  ‹renamed›\n";

const OTHERS: &str = "Contract: Person\n\n  name  ‹person›\n  boss  string\n\nContract: Part\n  @drift(missing=warn)\n\n  id    int64\n  note  ‹part›\n\nContract: Checked\n\n  kind  string\n  note  string  @length(max=4)\n\nContract: Client\n\n  id     ‹client›\n  email  string  @pii(email) @access(desk)\n\nContract: ClientOut\n\n  email  string  @pii(email) ‹mask›\n\nContract: Event\n\n  id    int64\n  legs  ‹legs›\n  tags  ‹tags›\n";

const FILES: &[(&str, &str)] = &[
    (
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n\n‹lints›\n\n[env.dev.vars]\ndata = \"‹data›\"\n\n‹dev›\n\n[env.dev.secrets]\n\"secret://desk/key\" = { env = \"KEY\" }\n\n[env.test.vars]\ndata = \"‹test data›\"\n\n‹test›\n\n[env.test.secrets]\n\"secret://desk/key\" = { env = \"KEY\" }\n\"secret://workspace/mask-key\" = { env = \"KEY\" }\n",
    ),
    ("herds/desk.herd", "name = \"desk\"\n‹herd›\n"),
    ("contracts/order.contract", ORDER),
    ("contracts/others.contract", OTHERS),
    ("features/shared.dsl", SHARED),
    ("features/orders.dsl", ORDERS),
    (
        "features/parts.dsl",
        "Feature: Parts\n\nScenario: Parts\n  @source(type=csv, path=\"‹parts›\", contract=Part) as parts\n  @sink(type=csv, path=\"out/together.csv\", name=together)\n  @step(name=Count, domain=common, rows=parts)\n  @sink(type=json, path=\"out/count.jsonl\", name=count)\n",
    ),
    (
        "features/two.dsl",
        "Feature: Two\n\n@module(domain=‹domain›)\nScenario: Two\n  @source(type=csv, path=\"${data}/orders.csv\", contract=Part) as orders\n  @step(name=Tidy, domain=common, column=note)\n  @sink(type=csv, path=\"‹written›\", name=two)\n",
    ),
    ("features/new.dsl", "Feature: New\n\n‹new›\n"),
    (
        "features/clients.dsl",
        "Feature: Clients\n\n‹clients›\nScenario: Clients\n  @source(type=csv, path=\"data/clients.csv\", contract=Client) as clients\n  @sink(type=csv, path=\"out/clients.csv\", contract=ClientOut)\n  @sink(type=json, path=\"out/invalid-clients.jsonl\", on=invalid)\n",
    ),
    (
        "features/events.dsl",
        "Feature: Events\n\nScenario: Events\n  @source(type=json, path=\"data/events.jsonl\", contract=Event) as events\n  ‹events›\n  @sink(type=json, path=\"out/events.jsonl\", name=events)\n  @sink(type=json, path=\"out/invalid-events.jsonl\", on=invalid)\n",
    ),
];

/// The rows that each version reads. Some break each of the rules above.
const DATA: &[(&str, &str)] = &[
    (
        "data/orders.csv",
        "id,user,at,quantity,kind,note,price,extra,more\n1,a,2026-01-01T10:00:00Z,1,a,x,1.00,q,1\n2,b,2026-01-01T10:05:00Z,2,b,Xyz,2.50,,\n3,a,2026-01-01T10:20:00Z,3,c,-,5.00,q,x\n3,c,2026-01-02T03:00:00Z,5,a,,5.01,q,3\n4,,2026-01-02T09:10:00Z,9,b,long text,12.125,q,4\n5,dd,2026-01-02T09:20:00Z,0,a,'q',0,q,5\n6,e,2026-01-03T00:00:00Z,70000,c,y,1,q,6\n7,a,,1,d,z,1,q,7\n,b,2026-01-03T01:00:00Z,2,a,w,1,q,8\n2,b,2026-01-01T10:05:00Z,2,b,Xyz,2.50,,\n9,f,2026-01-03T01:00:00Z,,b, ab ,,,\nx,b,2026-01-03T01:00:00Z,2,a,w,1,q,8\n",
    ),
    (
        "data/more/orders.csv",
        "id,user,at,quantity,kind,note,price,extra,more\n8,a,2026-01-01T10:00:00Z,1,a,x,1,,\n",
    ),
    (
        "data/clients.csv",
        "id,email\n1,ada@example.com\n2,bob@example.com\n3,cy@example.com\nx,dan@example.com\n",
    ),
    (
        "data/events.jsonl",
        "{\"id\": 1, \"legs\": [{\"a\": 1, \"b\": \"x\"}, {\"a\": 2, \"b\": \"z\", \"c\": \"no\"}], \"tags\": [\"x\"]}\n{\"id\": 2, \"legs\": [], \"tags\": [\"z\"]}\n{\"id\": 3, \"legs\": [{\"a\": 5000000000, \"c\": 7}], \"tags\": []}\n{\"id\": \"x\"}\n",
    ),
    ("people/people.csv", "name,boss\na,c\nb,a\nc,\n"),
    ("people/staff.csv", "name,boss\na,b\ndd,e\n"),
];

/// The index of the text of each slot.
pub(crate) type Choices = Vec<usize>;

/// The texts of a version. Most slots have their first text.
fn choices() -> impl Strategy<Value = Choices> {
    let choose = |slot: &Slot| prop_oneof![6 => Just(0), 1 => 0..slot.texts.len()];
    SLOTS.iter().map(choose).collect::<Vec<_>>()
}

/// Two versions, of which the second one has other texts in one to three slots.
pub(crate) fn versions() -> impl Strategy<Value = [Choices; 2]> {
    let edits = prop::collection::vec((0..SLOTS.len(), any::<prop::sample::Index>()), 1..=3);
    (choices(), edits).prop_map(|(old, edits)| {
        let mut new = old.clone();
        for (slot, text) in edits {
            new[slot] = text.index(SLOTS[slot].texts.len());
        }
        [old, new]
    })
}

/// Whether `dev` replaces arguments in one of the versions. A comparison looks for connected
/// scenarios only in `dev`, so other environments must have the same connections.
pub(crate) fn binds_dev(versions: &[Choices; 2]) -> bool {
    let dev = SLOTS.iter().position(|slot| slot.name == "dev").unwrap();
    versions.iter().any(|choices| choices[dev] != 0)
}

/// The files of a version, without the data.
pub(crate) fn files(choices: &Choices) -> Vec<(&'static str, String)> {
    let filled = |text: &str| {
        let fill = |text: String, (slot, choice): (&Slot, &usize)| {
            text.replace(&format!("‹{}›", slot.name), slot.texts[*choice])
        };
        SLOTS.iter().zip(choices).fold(text.to_owned(), fill)
    };
    FILES
        .iter()
        .map(|(path, text)| (*path, filled(text)))
        .collect()
}

pub(crate) fn data() -> &'static [(&'static str, &'static str)] {
    DATA
}

/// The slots that differ, for messages.
pub(crate) fn describe([old, new]: &[Choices; 2]) -> String {
    let differing = SLOTS
        .iter()
        .zip(old.iter().zip(new))
        .filter(|(_, (old, new))| old != new);
    let line = |(slot, (old, new)): (&Slot, (&usize, &usize))| {
        format!(
            "{}: {:?} -> {:?}\n",
            slot.name, slot.texts[*old], slot.texts[*new]
        )
    };
    differing.map(line).collect()
}
