//! SQL: exported tables are valid in their dialect, and are imported again.

use crate::contracts;
use crate::formats::support::{any_contract, assert_losses, one, read, read_with, shown, text};
use proptest::prelude::*;
use runi_interop::export::{self, ExportedContracts};
use runi_interop::import::{ImportFormat, ImportOptions};
use runi_model::contract::Contract;

const DIALECTS: [&str; 8] = [
    "generic",
    "postgres",
    "mysql",
    "sqlite",
    "snowflake",
    "bigquery",
    "duckdb",
    "spark",
];

const SHOP: &str = r#"
Contract: OrderItem
  """What was ordered; it's one line of an order."""
  @version(1.0.0)

  id        int64           @required
  order_id  int64           @required
  sku       string          @required @length(min=3, max=12) "The article's number"
  price     decimal(10, 2)  @required @range(min=0)
  state     enum(open, "on its way", paid) @required @default("open")
  weight    float32         @range(min=0, exclusive=true)
  email     string          @pii(email) @format(email)
  ref       string          @format(uuid) @unique
  paid_at   timestamp(UTC)
  shipped   timestamp(ms)
  tags      list<string>
  address   struct<street: string, city: string>
  group     boolean         @default(false)

  @key(id)
  @unique(order_id, sku)
  @rule "paid is dated": state <> 'paid' or paid_at is not null
  @rule "late": paid_at > shipped + interval '1 day'
  @references(order_id, Order.id)

Contract: Order
  id      int64  @required
  placed  date   @required @range(min=2020-01-01)

  @key(id)
"#;

fn write(contracts: &[Contract], dialect: &str) -> ExportedContracts {
    export::export(
        export::ExportFormat::Sql,
        contracts,
        &export::ExportOptions {
            dialect: Some(dialect.to_owned()),
        },
    )
    .unwrap()
}

fn back(text: &str, dialect: &str) -> Vec<Contract> {
    let options = ImportOptions {
        dialect: Some(dialect.to_owned()),
        ..ImportOptions::default()
    };
    read_with(ImportFormat::Sql, text.as_bytes(), &options)
        .unwrap_or_else(|error| panic!("{dialect}: {error}\n{text}"))
        .contracts
}

#[test]
fn tables_in_every_dialect() {
    let shop = contracts(SHOP);
    let names = [
        "sql_generic",
        "sql_postgres",
        "sql_mysql",
        "sql_sqlite",
        "sql_snowflake",
        "sql_bigquery",
        "sql_duckdb",
        "sql_spark",
    ];
    for (dialect, name) in DIALECTS.into_iter().zip(names) {
        assert_eq!(name, format!("sql_{dialect}"));
        let exported = write(&shop, dialect);
        test_support::assert_snapshot!(
            name,
            format!(
                "{}\n/* lost:\n{}*/\n",
                one(&exported),
                shown(&exported.losses)
            )
        );
    }
}

#[test]
fn each_dialect_gets_valid_sql() {
    let odd = contracts(
        "Contract: Odd\n  id string @required \"it's \\\\ one\"\n  seen timestamp(UTC)\n  late timestamp(UTC, ns)\n  note string @default(\"it's\")\n  @key(id)\n\nContract: Child\n  id int64 @required\n  parent string\n  @key(id)\n  @references(parent, Odd.id)\n",
    );
    // In SQLite, types cannot contain `with`.
    let written = write(&odd, "sqlite");
    let sqlite = one(&written);
    assert!(
        sqlite.contains("seen TIMESTAMPTZ,")
            && sqlite.contains("late TIMESTAMPTZ(9),")
            && !sqlite.contains("WITH"),
        "{sqlite}"
    );
    // In Spark, two quotes end one string and start another.
    let written = write(&odd, "spark");
    let spark = one(&written);
    assert!(
        spark.contains(r"COMMENT 'it\'s \\ one'") && spark.contains(r"DEFAULT 'it\'s'"),
        "{spark}"
    );
    let read_back = back(spark, "spark");
    let found = read_back
        .iter()
        .find(|contract| contract.name == "Odd")
        .unwrap();
    assert_eq!(found.field("id").unwrap().description, "it's \\ one");
    // In MySQL, text without a maximum length needs an expression as its default, and cannot be a
    // foreign key.
    let written = write(&odd, "mysql");
    let mysql = one(&written);
    assert!(
        mysql.contains("note LONGTEXT DEFAULT ('it''s')") && mysql.contains("parent VARCHAR(255)"),
        "{mysql}"
    );
    assert_eq!(
        back(mysql, "mysql")
            .iter()
            .find(|contract| contract.name == "Odd")
            .unwrap()
            .field("note")
            .unwrap()
            .default
            .as_deref(),
        Some("'it''s'")
    );
}

#[test]
fn a_dump_of_postgres() {
    let dump = r#"
SET statement_timeout = 0;
CREATE TYPE public.mood AS ENUM ('happy', 'sad');
CREATE TABLE public.customers (
    id bigint NOT NULL,
    "Name" character varying(80) NOT NULL,
    mood public.mood DEFAULT 'happy'::public.mood,
    age smallint,
    side text,
    joined timestamp with time zone DEFAULT now() NOT NULL,
    balance numeric(12,2) DEFAULT 0.00,
    tags text[],
    doc jsonb,
    area point,
    CONSTRAINT adult CHECK ((age >= 18)),
    CHECK (age < 150),
    CONSTRAINT side_check CHECK ((side = ANY (ARRAY['buy'::text, 'sell'::text])))
);
ALTER TABLE public.customers OWNER TO shop;
COMMENT ON TABLE public.customers IS 'Who buys.';
COMMENT ON COLUMN public.customers.age IS 'In years';
CREATE TABLE public.orders (
    id serial,
    customer_id bigint REFERENCES customers,
    parent integer REFERENCES orders (id),
    quantity integer CHECK (quantity > 0 AND quantity <= 10),
    code char(3) CHECK (code IN ('EUR', 'USD')),
    total double precision GENERATED ALWAYS AS (quantity * 2) STORED,
    PRIMARY KEY (id)
);
ALTER TABLE ONLY public.customers ADD CONSTRAINT customers_pkey PRIMARY KEY (id);
CREATE UNIQUE INDEX by_name ON public.customers USING btree ("Name");
CREATE VIEW v AS SELECT 1;
FROBNICATE everything;
"#;
    let options = ImportOptions {
        dialect: Some("postgres".to_owned()),
        ..ImportOptions::default()
    };
    let imported = read_with(ImportFormat::Sql, dump.as_bytes(), &options).unwrap();
    test_support::assert_snapshot!(
        "sql_postgres_dump",
        format!("{}\n{}", text(&imported.contracts), shown(&imported.losses))
    );
}

#[test]
fn invalid_sql_has_a_code() {
    let types = format!(
        "create table t (a {}int{})",
        "array<".repeat(5000),
        ">".repeat(5000)
    );
    let deep = format!(
        "create table t (a int check ({}a > 0{}))",
        "(".repeat(5000),
        ")".repeat(5000)
    );
    let cases: [(&[u8], &str); 7] = [
        (b"", "E1001"),
        (b"\xff\xfe", "E1001"),
        (b"select 1", "E1001"),
        (b"create table t (a int", "E1001"),
        (b"create table t (a int) nonsense", "E1001"),
        (types.as_bytes(), "E1002"),
        (deep.as_bytes(), "E1002"),
    ];
    for (bytes, code) in cases {
        let error = read(ImportFormat::Sql, bytes).unwrap_err();
        assert_eq!(error.code(), code, "{error}");
    }
    let unknown = ImportOptions {
        dialect: Some("postgress".to_owned()),
        ..ImportOptions::default()
    };
    let error = read_with(ImportFormat::Sql, b"create table t (a int)", &unknown).unwrap_err();
    assert!(
        error.to_string().contains("did you mean `postgres`?"),
        "{error}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn every_difference_is_a_loss(contract in any_contract()) {
        for dialect in DIALECTS {
            let exported = write(std::slice::from_ref(&contract), dialect);
            let read = back(one(&exported), dialect);
            assert_losses(&contract, &read[0], &exported.losses);
        }
    }

    #[test]
    fn random_text_never_panics(text in "(create table t \\([a-z ,()<>'\"]{0,80}\\);?|.{0,80})") {
        let _ = read(ImportFormat::Sql, text.as_bytes());
    }
}

#[test]
fn long_chains_are_rejected() {
    let casts = "::int".repeat(200_000);
    let ands = "a < b and ".repeat(100_000);
    for check in [format!("a{casts} > 0"), format!("{ands} a < b")] {
        let error = read(
            ImportFormat::Sql,
            format!("create table t (a int, b int, check ({check}))").as_bytes(),
        )
        .unwrap_err();
        assert_eq!(error.code(), "E1002", "{error}");
        let text =
            format!("create table t (a int);\ncreate view v as select a from t where {check};");
        let imported = read(ImportFormat::Sql, text.as_bytes()).unwrap();
        assert!(
            imported.contracts.len() == 1 && shown(&imported.losses).contains("it is left out"),
            "{}",
            shown(&imported.losses)
        );
    }
    let fine = ["a < b"; 200].join(" and ");
    assert!(
        read(
            ImportFormat::Sql,
            format!("create table t (a int, b int, check ({fine}))").as_bytes()
        )
        .is_ok()
    );
}

#[test]
fn tables_of_several_schemas_keep_their_own_keys() {
    let dump = "create table archive.t (id int); create table public.t (id int);\n\
        alter table only public.t add constraint p primary key (id);\n\
        create table u (t_id int references public.t (id));\n\
        comment on column archive.t.id is 'old';";
    let options = ImportOptions {
        dialect: Some("postgres".to_owned()),
        ..ImportOptions::default()
    };
    let tables = read_with(ImportFormat::Sql, dump.as_bytes(), &options)
        .unwrap()
        .contracts;
    assert_eq!(
        tables
            .iter()
            .map(|table| table.keys.len())
            .collect::<Vec<_>>(),
        [0, 1, 0]
    );
    assert_eq!(tables[2].references[0].contract, tables[1].name);
    assert_eq!(tables[0].fields[0].description, "old");
}

#[test]
fn a_statement_that_cannot_be_read_does_not_hide_the_others() {
    let dump = "create unlogged table a (id int);\ncreate table b (id frob frob frob);\ncreate table public.c (id int) frobnicate;\ncreate table d (id int);";
    let options = ImportOptions {
        dialect: Some("postgres".to_owned()),
        ..ImportOptions::default()
    };
    let imported = read_with(ImportFormat::Sql, dump.as_bytes(), &options).unwrap();
    assert_eq!(
        imported
            .contracts
            .iter()
            .map(|table| table.name.as_str())
            .collect::<Vec<_>>(),
        ["A", "D"]
    );
    let losses = shown(&imported.losses);
    assert!(
        losses.contains("the table is left out") && losses.contains("public.c"),
        "{losses}"
    );
}

#[test]
fn columns_can_be_called_key_and_index() {
    let table =
        "create table t (key text not null, index int, key by_key (key), `value` varchar(9))";
    for (dialect, text) in [
        ("generic", "create table t (key varchar(10), index int)"),
        ("mysql", table),
    ] {
        let options = ImportOptions {
            dialect: Some(dialect.to_owned()),
            ..ImportOptions::default()
        };
        let tables = read_with(ImportFormat::Sql, text.as_bytes(), &options)
            .unwrap()
            .contracts;
        let names: Vec<&str> = tables[0]
            .fields
            .iter()
            .map(|field| field.name.as_str())
            .collect();
        assert_eq!(names[..2], ["key", "index"], "{dialect}");
    }
}

const BEFORE_MIGRATION: &str = "create table t (id int primary key, a text not null, b int);";

fn import_in(dialect: &str, sql: &str) -> Result<Vec<Contract>, runi_interop::ImportError> {
    let options = ImportOptions {
        dialect: Some(dialect.to_owned()),
        ..ImportOptions::default()
    };
    Ok(read_with(ImportFormat::Sql, sql.as_bytes(), &options)?.contracts)
}

#[test]
fn migrations_give_the_contract_of_the_resulting_table() {
    for (dialect, migration, columns) in [
        ("postgres", "alter table t drop column a", "b int"),
        (
            "postgres",
            "alter table t add column c date not null",
            "a text not null, b int, c date not null",
        ),
        (
            "postgres",
            "alter table t alter column a drop not null, alter column b set not null",
            "a text, b int not null",
        ),
        (
            "postgres",
            "alter table t alter column b type bigint, alter column b set default 1",
            "a text not null, b bigint default 1",
        ),
        (
            "postgres",
            "drop table t; create table t (id int primary key, c date)",
            "c date",
        ),
        (
            "mysql",
            "alter table t modify column b bigint not null after id",
            "b bigint not null, a text not null",
        ),
    ] {
        let migrated = import_in(dialect, &format!("{BEFORE_MIGRATION} {migration};"));
        let direct = format!("create table t (id int primary key, {columns});");
        assert_eq!(
            migrated.unwrap(),
            import_in(dialect, &direct).unwrap(),
            "{migration}"
        );
    }
}

#[test]
fn a_migration_that_cannot_be_applied_is_an_error() {
    for migration in [
        "alter table t rename column a to c",
        "alter table t drop constraint t_pkey",
        "alter table t drop column missing",
    ] {
        let error = import_in("postgres", &format!("{BEFORE_MIGRATION} {migration};")).unwrap_err();
        assert!(error.to_string().contains("cannot be applied"), "{error}");

        // `pg_dump --clean` starts with such statements.
        assert!(import_in("postgres", &format!("{migration}; {BEFORE_MIGRATION}")).is_ok());
    }
}

#[test]
fn small_types_of_mysql_keep_their_limits() {
    let imported = import_in("mysql", "create table t (a mediumint, b tinytext);").unwrap();

    let written = text(&imported);
    assert!(
        written.contains("@range(min=-8388608, max=8388607)")
            && written.contains("@length(max=255)"),
        "{written}"
    );
}

#[test]
fn dumps_with_rows_can_be_read() {
    let dump = "--\n-- PostgreSQL database dump\n--\n\n\\restrict x'y\n\ncreate table a (id int, name text);\n\
        COPY a (id, name) FROM stdin;\n1\tit's; one\n\\.\n\n\
        alter table only a add constraint k primary key (id);\n\\unrestrict x'y\n";
    let tables = read(ImportFormat::Sql, dump.as_bytes()).unwrap();
    assert_eq!(
        (tables.contracts[0].keys.len(), tables.losses.len()),
        (1, 0),
        "{}",
        shown(&tables.losses)
    );
    let dump = "-- MySQL dump 10.13\n\ncreate table `a` (`id` int unsigned not null, key `by_id` (`id`)) engine=InnoDB;\n\
        insert into `a` values ('it\\'s');\ncreate table `b` (`id` int);\n";
    assert_eq!(
        read(ImportFormat::Sql, dump.as_bytes())
            .unwrap()
            .contracts
            .len(),
        2
    );
    // Without its dialect, the text in the middle never ends.
    let rest = read(
        ImportFormat::Sql,
        dump.trim_start_matches("-- MySQL dump 10.13\n").as_bytes(),
    )
    .unwrap();
    assert_eq!(rest.contracts.len(), 2);
    assert!(
        shown(&rest.losses).contains("a statement is ignored"),
        "{}",
        shown(&rest.losses)
    );
}
