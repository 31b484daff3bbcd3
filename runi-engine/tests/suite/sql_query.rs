//! Type checks of `select`s: columns, lineage, row influences, and errors.

use runi_model::schema::{Column, Schema};
use runi_model::sql::{
    Influence, LineageCertainty, SqlBinding, SqlBindings, SqlEngine, SqlError, SqlErrorKind,
    TypedQuery,
};
use runi_model::types::DataType;
use runi_sql::DataFusionEngine;

fn views() -> Vec<(String, Schema)> {
    let column = |name: &str, ty, nullable| Column {
        name: name.to_owned(),
        ty,
        nullable,
    };
    let trades = Schema {
        columns: vec![
            column("id", DataType::String, false),
            column("symbol", DataType::String, false),
            column(
                "price",
                DataType::Decimal {
                    precision: 18,
                    scale: 6,
                },
                true,
            ),
            column("quantity", DataType::Int64, false),
            column("email", DataType::String, true),
        ],
    };
    let instruments = Schema {
        columns: vec![
            column("symbol", DataType::String, false),
            column("currency", DataType::String, false),
            column("lot", DataType::Int32, true),
        ],
    };
    vec![
        ("trades".to_owned(), trades),
        ("instruments".to_owned(), instruments),
    ]
}

fn typed(sql: &str) -> TypedQuery {
    DataFusionEngine::shared()
        .query(sql, &views(), &SqlBindings::new())
        .unwrap_or_else(|errors| panic!("{sql}: {errors:?}"))
}

fn errors(sql: &str) -> Vec<SqlError> {
    DataFusionEngine::shared()
        .query(sql, &views(), &SqlBindings::new())
        .expect_err(sql)
}

/// `name type[?] <- i:view.column …` per column, `i` being the first letter of the influence.
fn lineage(sql: &str) -> Vec<String> {
    let column = |column: &runi_model::sql::TypedColumn| {
        let from = column.from.iter().map(|(from, how)| {
            let influence = match how.influence {
                Influence::Identity => "i",
                Influence::Transformation => "t",
                Influence::Conditional => "o",
                Influence::Aggregation => "a",
                Influence::Count => "c",
            };
            format!(" {influence}:{}.{}", from.view, from.column)
        });
        assert_eq!(column.certainty, LineageCertainty::Exact, "{sql}");
        format!(
            "{} {}{} <-{}",
            column.name,
            column.ty,
            if column.nullable { "?" } else { "" },
            from.collect::<String>()
        )
    };
    typed(sql).columns.iter().map(column).collect()
}

fn rows(sql: &str) -> String {
    typed(sql)
        .row_influences
        .iter()
        .map(|(column, _)| format!("{}.{}", column.view, column.column))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn joins() {
    let sql = "select t.*, i.currency from trades t left join instruments i using (symbol)";
    let expected = [
        "id string <- i:trades.id",
        "symbol string <- i:trades.symbol",
        "price decimal(18, 6)? <- i:trades.price",
        "quantity int64 <- i:trades.quantity",
        "email string? <- i:trades.email",
        "currency string? <- i:instruments.currency",
    ];
    assert_eq!(lineage(sql), expected);
    assert_eq!(rows(sql), "instruments.symbol trades.symbol");
    assert_eq!(typed(sql).views, ["instruments", "trades"]);
    let inner = "select i.currency, upper(t.id) as id from trades t join instruments i on t.symbol = i.symbol and i.lot > 1";
    assert_eq!(
        lineage(inner),
        [
            "currency string <- i:instruments.currency",
            "id string <- t:trades.id"
        ]
    );
    assert_eq!(
        rows(inner),
        "instruments.lot instruments.symbol trades.symbol"
    );
    assert_eq!(
        lineage("select t.id from instruments i right join trades t on true"),
        ["id string <- i:trades.id"]
    );
    assert_eq!(
        lineage("select id, currency from trades t full join instruments i on t.symbol = i.symbol")
            [0],
        "id string? <- i:trades.id"
    );
}

#[test]
fn aggregates() {
    let sql = "select symbol, sum(price * quantity) as notional, count(*) as n, count(email) as emails, max(quantity) as most from trades group by symbol having count(*) > 1";
    let expected = [
        "symbol string <- i:trades.symbol",
        "notional decimal(38, 6)? <- a:trades.price a:trades.quantity",
        "n int64 <-",
        "emails int64 <- c:trades.email",
        "most int64 <- a:trades.quantity",
    ];
    assert_eq!(lineage(sql), expected);
    assert_eq!(rows(sql), "trades.symbol");
    assert_eq!(
        lineage("select max(quantity) as m from trades"),
        ["m int64? <- a:trades.quantity"]
    );
    let filtered = "select count(*) filter (where email = 'x') as n from trades";
    assert_eq!(lineage(filtered), ["n int64 <- o:trades.email"]);
    assert_eq!(
        lineage("select symbol, sum(quantity) as s from trades group by rollup(symbol)")[0],
        "symbol string? <- i:trades.symbol"
    );
}

#[test]
fn lateral_joins_and_first_rows() {
    let lateral = "select t.id, x.lot from trades t cross join lateral (select lot from instruments i where i.symbol = t.symbol) x";
    assert_eq!(lineage(lateral)[0], "id string <- i:trades.id");
    assert_eq!(rows(lateral), "instruments.symbol trades.symbol");
    let first = "select distinct on (symbol) symbol, price from trades order by symbol, price desc";
    assert_eq!(
        lineage(first),
        [
            "symbol string <- i:trades.symbol",
            "price decimal(18, 6)? <- i:trades.price"
        ]
    );
    assert_eq!(rows(first), "trades.price trades.symbol");
}

#[test]
fn conditions_and_expressions() {
    assert_eq!(
        lineage("select case when email is null then 0 else quantity end as q from trades"),
        ["q int64 <- c:trades.email t:trades.quantity"]
    );
    assert_eq!(
        lineage("select email from trades where email is not null"),
        ["email string <- i:trades.email"]
    );
    assert_eq!(
        rows("select id from trades where email = 'x' order by price limit 3"),
        "trades.email trades.price"
    );
    assert_eq!(rows("select id from trades order by price"), "trades.price");
    assert_eq!(rows("select distinct symbol from trades"), "trades.symbol");
}

#[test]
fn ctes_unions_windows_and_subqueries() {
    let cte = "with big as (select id, price * 2 as twice from trades where quantity > 5) select id, lower(id) as low, twice from big";
    assert_eq!(
        lineage(cte),
        [
            "id string <- i:trades.id",
            "low string <- t:trades.id",
            "twice decimal(38, 6)? <- t:trades.price"
        ]
    );
    assert_eq!(rows(cte), "trades.quantity");
    let shadow = "with instruments as (select 1 as x) select x from instruments";
    assert_eq!(typed(shadow).views, Vec::<String>::new());

    let union = "select id as a from trades union all select currency from instruments";
    assert_eq!(
        lineage(union),
        ["a string <- i:instruments.currency i:trades.id"]
    );

    let window = "select id, row_number() over (partition by symbol order by price) as n, sum(quantity) over (partition by symbol) as s from trades";
    let expected = [
        "id string <- i:trades.id",
        "n uint64 <- o:trades.price o:trades.symbol",
        "s int64? <- o:trades.symbol a:trades.quantity",
    ];
    let mut found = lineage(window);
    found[2] = found[2].replace(
        "a:trades.quantity o:trades.symbol",
        "o:trades.symbol a:trades.quantity",
    );
    assert_eq!(found, expected);

    let scalar = "select id, (select max(lot) from instruments i where i.symbol = t.symbol) as lot from trades t";
    assert_eq!(lineage(scalar)[1], "lot int32? <- a:instruments.lot");
    assert_eq!(rows(scalar), "instruments.symbol trades.symbol");
    let within =
        "select id from trades where symbol in (select symbol from instruments where lot > 1)";
    assert_eq!(
        rows(within),
        "instruments.lot instruments.symbol trades.symbol"
    );
}

#[test]
fn possible_failures_are_reported() {
    assert!(
        typed("select quantity + 1 as q from trades")
            .fallible
            .is_some()
    );
    assert!(
        typed("select id from trades where price is not null")
            .fallible
            .is_none()
    );
    assert!(typed("select random() as r from trades").volatile);
    assert!(typed("select now() as t from trades").reads_clock);
}

#[test]
fn errors_have_spans() {
    let first = |sql: &str| {
        let error = errors(sql).remove(0);
        (error.range.map(|range| sql[range].to_owned()), error.kind)
    };
    let (span, kind) = first("select prise from trades");
    assert!(
        matches!(&kind, SqlErrorKind::UnknownColumn { name, known } if name == "prise" && known.contains(&"price".to_owned())),
        "{kind:?}"
    );
    assert_eq!(span.as_deref(), Some("prise"));
    let (span, kind) = first("select id from trade");
    assert!(
        matches!(&kind, SqlErrorKind::UnknownTable { name, known } if name == "trade" && known.contains(&"trades".to_owned())),
        "{kind:?}"
    );
    assert_eq!(span.as_deref(), Some("trade"));
    let (span, kind) = first("select symbol from trades t, instruments i");
    assert_eq!(
        kind,
        SqlErrorKind::AmbiguousColumn {
            name: "symbol".to_owned()
        }
    );
    assert_eq!(span.as_deref(), Some("symbol"));
    let (span, kind) = first("select x.id from trades t");
    assert!(
        matches!(&kind, SqlErrorKind::UnknownTable { name, .. } if name == "x"),
        "{kind:?}"
    );
    assert_eq!(span.as_deref(), Some("x"));
    let (span, kind) = first("select id from trades where symbol = \"EUR\"");
    assert_eq!(
        kind,
        SqlErrorKind::DoubleQuotedString {
            text: "EUR".to_owned()
        }
    );
    assert_eq!(span.as_deref(), Some("\"EUR\""));
    let (span, kind) = first("select summ(price) from trades");
    assert!(
        matches!(&kind, SqlErrorKind::UnknownFunction { known, .. } if known.contains(&"sum".to_owned()))
    );
    assert_eq!(span.as_deref(), Some("summ"));
    assert_eq!(
        first("select id from trades where quantity > email").1,
        SqlErrorKind::Type
    );
    assert_eq!(errors("select prise, quantitty from trades").len(), 2);
}

#[test]
fn only_selects_are_allowed() {
    let rejected = [
        "drop table trades",
        "insert into trades values (1)",
        "delete from trades",
        "copy trades to 'x.csv'",
        "create table x as select 1",
        "select id into x from trades",
        "select * from read_csv('x.csv')",
        "with x as (delete from trades) select 1",
        "select 1; select 2",
        "explain select 1",
    ];
    for sql in rejected {
        let errors = errors(sql);
        assert!(
            matches!(
                errors[0].kind,
                SqlErrorKind::NotAllowed | SqlErrorKind::Syntax
            ),
            "{sql}: {errors:?}"
        );
    }
    for sql in [
        "select * from '/etc/passwd'",
        "select * from \"data/x.csv\"",
        "select * from information_schema.tables",
    ] {
        let errors = errors(sql);
        assert!(
            matches!(
                errors[0].kind,
                SqlErrorKind::UnknownTable { .. } | SqlErrorKind::Syntax
            ),
            "{sql}: {errors:?}"
        );
    }
}

#[test]
fn tables_and_columns_are_parameters() {
    let bindings: SqlBindings = vec![
        ("t".to_owned(), SqlBinding::Table("trades".to_owned())),
        ("c".to_owned(), SqlBinding::Column("price".to_owned())),
    ];
    let query = DataFusionEngine::shared()
        .query("select $c as c from $t where $c > 1", &views(), &bindings)
        .unwrap();
    assert_eq!(
        (query.columns[0].name.as_str(), query.views.as_slice()),
        ("c", ["trades".to_owned()].as_slice())
    );
    assert!(!query.columns[0].nullable);
}

#[test]
fn queries_that_always_fail_are_rejected() {
    for sql in [
        "select id, symbol ~ '(' as x from trades",
        "select id from trades limit (select 1)",
        "select id from trades limit -1",
        "select factorial(100) as x from trades",
        "select quantity + chr(-1) as x from trades",
        "select id, 9223372036854775807 + 1 as x from trades",
        "select encode(symbol, 'x') as x from trades",
        "select date_bin(interval '0 days', cast(symbol as timestamp)) as x from trades",
        "select lag(quantity, 1, '') over (order by id) as x from trades",
        "select ntile(0) over (order by id) as x from trades",
        "select try_cast(quantity > 1 as date) as x from trades",
        "select encode(id, symbol) as x from trades",
        "select digest(t.id, i.currency) as x from trades t join instruments i on t.symbol = i.symbol",
        "select array_to_string([{'n': quantity}], ',') as x from trades",
        "select count(*) over (order by [{'n': quantity}]) as x from trades",
    ] {
        let found = errors(sql);
        assert_eq!(found.len(), 1, "{sql}: {found:?}");
    }
    for sql in [
        "select case when quantity > 5 then 1 / 0 end as x from trades",
        "select coalesce(null, 'x') as x from trades",
        "select quantity * coalesce(cast('5' as bigint), 0) as x from trades",
        "select encode(symbol, 'hex') as x from trades",
    ] {
        typed(sql);
    }
}

#[test]
fn a_check_does_not_compute_large_results() {
    let list = "(select unnest(range(1, 1000000)) as i)";
    typed(&format!(
        "select count(*) as n from {list} a cross join {list} b cross join {list} c"
    ));
}

#[test]
fn a_subquery_that_selects_a_column_of_the_outer_query_is_explained() {
    let found = errors("select id from trades where id in (select id from instruments)");
    assert!(
        found.len() == 1
            && found[0]
                .message
                .starts_with("`id` is a column of the outer query"),
        "{found:?}"
    );
}

#[test]
fn clauses_that_datafusion_ignores_are_rejected() {
    for (sql, clause) in [
        ("select id from trades tablesample (10)", "tablesample"),
        ("select id from trades for update", "for update"),
        ("select top 5 id from trades", "top"),
        (
            "select id from (select id from trades for update) t",
            "for update",
        ),
    ] {
        let found = errors(sql);
        assert_eq!(
            found[0].message,
            format!("`{clause}` is not supported"),
            "{sql}: {found:?}"
        );
        assert_eq!(found[0].kind, SqlErrorKind::NotAllowed);
        assert!(found[0].range.is_some(), "{sql}");
    }
}

#[test]
fn random_values_of_a_with_query_are_read_once() {
    let sql = "with r as (select id, random() as x from trades) select a.id from r a join r b on a.x = b.x";
    let found = errors(sql);
    assert_eq!(
        found[0].message, "`r` would have different random values at each use",
        "{found:?}"
    );
    assert!(
        typed("with r as (select id, random() as x from trades) select id from r where x > 0.5")
            .volatile
    );
}

#[test]
fn a_window_can_only_add_what_a_named_one_does_not_have() {
    for sql in [
        "select sum(quantity) over (w partition by id) as s from trades window w as (partition by symbol)",
        "select sum(quantity) over (w order by id) as s from trades window w as (order by symbol)",
        "select sum(quantity) over v as s from trades window w as (order by symbol), v as (w order by id)",
    ] {
        let found = errors(sql);
        assert_eq!(
            (found.len(), found[0].message.as_str()),
            (1, "a window cannot extend the window `w`"),
            "{sql}: {found:?}"
        );
    }
    assert!(typed("select sum(quantity) over w as s from trades window w as (partition by symbol order by id)").fallible.is_none());
    typed(
        "select sum(quantity) over v as s from trades window w as (partition by symbol), v as (w order by id)",
    );
}

#[test]
fn long_chains_are_rejected_without_a_stack_overflow() {
    let sum = vec!["quantity"; 5000].join(" + ");
    let or = (0..5000)
        .map(|id| format!("quantity = {id}"))
        .collect::<Vec<_>>()
        .join(" or ");
    let unions = vec!["select id from trades"; 600].join(" union all ");
    for sql in [
        format!("select {sum} as x from trades"),
        format!("select id from trades where {or}"),
        unions,
    ] {
        let found = errors(&sql);
        assert_eq!(
            (found[0].message.as_str(), &found[0].kind),
            ("more than 500 operators in a row", &SqlErrorKind::Syntax)
        );
    }
    let wide = (0..1500)
        .map(|id| format!("quantity + {id} as c{id}"))
        .collect::<Vec<_>>()
        .join(", ");
    assert_eq!(
        typed(&format!("select {wide} from trades")).columns.len(),
        1500
    );
}

#[test]
fn unnested_items_have_the_lineage_of_their_list() {
    assert_eq!(
        lineage("select id, unnest(string_to_array(email, ',')) as part from trades"),
        ["id string <- t:trades.id", "part string? <- o:trades.email"]
    );
    assert_eq!(
        rows("select id, unnest(string_to_array(email, ',')) as part from trades"),
        "trades.email"
    );
    assert_eq!(
        lineage(
            "with p as (select unnest(make_array(email, symbol)) as x from trades) select upper(x) as y from p"
        ),
        ["y string? <- t:trades.email t:trades.symbol"]
    );
    assert_eq!(
        lineage("select count(*) as n, max(p) as p from (select unnest(string_to_array(email, ',')) as p from trades)").last().unwrap(),
        "p string? <- o:trades.email"
    );
    let error = &errors("select unnest(email) as part from trades")[0];
    assert!(error.message.contains("unnest"), "{error:?}");
    assert!(
        DataFusionEngine::shared()
            .expr("unnest(make_array(1))", &views()[0].1, &SqlBindings::new())
            .unwrap_err()[0]
            .message
            .contains("`unnest` returns several rows")
    );
}

/// A chain of `links` `with` queries. Each one reads the previous one `times` times.
fn chain(links: usize, times: usize) -> String {
    let one = |n: usize| match n {
        0 => "t0 as (select id, quantity from trades)".to_owned(),
        _ => {
            let joins: String = (1..times)
                .map(|k| format!(" join t{} x{k} on x{k}.id = x0.id", n - 1))
                .collect();
            format!(
                "t{n} as (select x0.id, x0.quantity + {n} as quantity from t{} x0{joins} where x0.quantity > {n})",
                n - 1
            )
        }
    };
    let names = (0..links).map(one).collect::<Vec<_>>().join(", ");
    format!("with {names} select id, quantity from t{}", links - 1)
}

#[test]
fn queries_can_be_nested_up_to_the_limit() {
    // The thread of a test has a stack of 2 MiB.
    assert_eq!(typed(&chain(99, 1)).columns.len(), 2);
    // The normal form may be too large, but computing it must not overflow the stack.
    let _ =
        DataFusionEngine::shared().canonical_query(&chain(99, 1), &views(), &SqlBindings::new());
    assert!(
        DataFusionEngine::shared()
            .canonical_query(&chain(10, 1), &views(), &SqlBindings::new())
            .is_some()
    );
    for links in [100, 3000] {
        let found = errors(&chain(links, 1));
        assert_eq!(found.len(), 1);
        assert_eq!(
            (found[0].message.as_str(), &found[0].kind),
            (
                "queries are nested more than 100 deep",
                &SqlErrorKind::NotAllowed
            )
        );
        assert!(found[0].help.is_some());
    }
    // `with` queries that do not read each other are not nested.
    let side_by_side: String = (0..150)
        .map(|n| format!("n{n} as (select id from trades where quantity > {n}), "))
        .collect();
    assert_eq!(
        typed(&format!(
            "with {side_by_side} last as (select id from n7) select id from last"
        ))
        .columns
        .len(),
        1
    );
}

#[test]
fn queries_that_double_with_every_name_are_rejected_before_planning() {
    assert_eq!(typed(&chain(5, 2)).columns.len(), 2);
    let sql = chain(40, 2);
    let found = errors(&sql);
    assert_eq!(found.len(), 1);
    assert!(
        found[0].message.contains("read more than 500 times"),
        "{found:?}"
    );
    assert_eq!(&sql[found[0].range.clone().unwrap()], "t9");
}

#[test]
fn order_by_can_repeat_an_expression_with_an_alias() {
    for sql in [
        "select symbol, max(quantity) as quantity from trades group by symbol order by max(quantity)",
        "select symbol, max(quantity) as most from trades group by symbol order by max(quantity) desc, symbol",
        "select lower(id) as id from trades order by lower(id)",
        "select * from (select lower(id) as id from trades order by lower(id) limit 3)",
    ] {
        assert!(!typed(sql).columns.is_empty(), "{sql}");
    }
}

#[test]
fn an_unnest_in_from_can_read_a_column() {
    let sql = "select id, part from trades, unnest(string_to_array(trades.email, ',')) as u(part)";
    assert_eq!(
        lineage(sql),
        ["id string <- i:trades.id", "part string? <- o:trades.email"]
    );
}

#[test]
fn errors_for_syntax_of_other_databases_suggest_an_alternative() {
    for (sql, help) in [
        (
            "select top 3 id from trades",
            "write `limit n` at the end of the `select`",
        ),
        (
            "select id from trades fetch first 3 rows with ties",
            "write `limit n` at the end of the `select`",
        ),
        (
            "select quantity#2 as x from trades",
            "write `xor(a, b)` for an exclusive or, and a blank before the `#` of a comment",
        ),
        (
            "select id from {{ ref('trades') }}",
            "write the name of the source or step itself, and parameters as `$name`",
        ),
    ] {
        assert_eq!(errors(sql)[0].help.as_deref(), Some(help), "{sql}");
    }
}

#[test]
fn a_subquery_that_cannot_be_unnested_is_rejected() {
    let below = "(select count(*) from instruments i where i.lot < t.x) as n";
    for (sql, message) in [
        (
            format!("select {below} from (select random() as x from trades) t"),
            "cannot read `x`",
        ),
        (
            format!("select {below} from (select lag(quantity) over (order by symbol) as x from trades) t"),
            "cannot read `x`",
        ),
        (
            "select (select max(t.quantity) from instruments) as n from trades t".to_owned(),
            "reads only columns of the outer query",
        ),
        (
            "select t.id from trades t full join instruments i on exists (select 1 from trades u where u.symbol = i.symbol)".to_owned(),
            "is not allowed here",
        ),
        (
            "select id from trades t where exists (select 1 from trades t cross join (select t.id as x) u)".to_owned(),
            "have the column `t.id`",
        ),
    ] {
        let found = errors(&sql);
        assert!(
            found[0].kind == SqlErrorKind::NotAllowed && found[0].message.contains(message),
            "{sql}: {found:?}"
        );
    }

    // DataFusion's own join evaluates the outer rows only once.
    typed(
        "select x from (select symbol, random() as x from trades) t where exists (select 1 from instruments i where i.lot < t.x)",
    );
}

#[test]
fn a_scalar_subquery_has_one_column() {
    let select = |subquery: &str| format!("select id, {subquery} as x from trades t");
    let found = errors(&select("(select symbol, lot from instruments)"));
    assert_eq!(
        (found[0].message.as_str(), found[0].help.as_deref()),
        (
            "this subquery has several columns",
            Some("select only one of them")
        )
    );
}

#[test]
fn a_name_that_a_subquery_has_twice_is_ambiguous() {
    let with = |select: &str| {
        format!(
            "with q as (select t.symbol, i.symbol, id from trades t join instruments i using (symbol)) {select}"
        )
    };
    assert_eq!(
        lineage(&with("select id from q")),
        ["id string <- i:trades.id"]
    );
    assert_eq!(
        errors(&with("select symbol from q"))[0].message,
        "the column `symbol` is ambiguous, because a subquery has it twice"
    );
    assert_eq!(
        typed(&with("select * from q")).renamed_columns[0].name,
        "symbol_1"
    );
    assert!(
        matches!(&errors(&with("select symbl from q"))[0].kind, SqlErrorKind::UnknownColumn { known, .. } if known == &["symbol", "id"])
    );
}

#[test]
fn casts_of_literals_are_checked() {
    for (cast, written, ty) in [
        ("1e30 as int64", "1e30", DataType::Int64),
        ("300.5 as tinyint", "300.5", DataType::Int8),
    ] {
        let found = errors(&format!("select cast({cast}) as x from trades"));
        assert_eq!(
            found[0].kind,
            SqlErrorKind::Value {
                text: written.to_owned(),
                ty
            },
            "{found:?}"
        );
    }
}

#[test]
fn messages_contain_sql() {
    for (sql, shown) in [
        (
            "date_bin(interval '0 days', timestamp '2024-01-01T00:00:00')",
            "date_bin(interval '0 days', cast('2024-01-01T00:00:00' as timestamp))",
        ),
        (
            "date '2024-01-01' + interval '99999999 years 2 days'",
            "cast(cast('2024-01-01' as date) as timestamp) + interval '99999999 years 2 days'",
        ),
        (
            "case when 1 / 0 = 1 then interval '90 minutes' end",
            "case when 1 / 0 = 1 then interval '90 minutes' end",
        ),
        ("factorial(100) in (1, 2)", "factorial(100) in (1, 2)"),
        (
            "'it''s' like repeat('a', 1 / 0)",
            "'it''s' like repeat('a', 1 / 0)",
        ),
        (
            "1 not between (2 + 1) * (1 / 0) and 3",
            "1 not between ((2 + 1) * (1 / 0)) and 3",
        ),
    ] {
        let found = errors(&format!("select {sql} as x from trades"));
        assert!(
            found[0]
                .message
                .starts_with(&format!("`{shown}` fails in every row: ")),
            "{found:?}"
        );
    }
}

/// Such a `select` runs once with a value of each type.
#[test]
fn columns_of_all_types_can_be_required() {
    let text = || Box::new(DataType::String);
    let map = || DataType::Map(text(), text());
    for ty in [
        map(),
        DataType::List(text()),
        DataType::List(Box::new(map())),
        DataType::Struct(vec![("a".to_owned(), map())]),
        DataType::Binary,
    ] {
        let schema = Schema {
            columns: vec![Column {
                name: "x".to_owned(),
                ty: ty.clone(),
                nullable: false,
            }],
        };
        let typed = DataFusionEngine::shared().query(
            "select a.x from v a cross join v b where a.x is not null",
            &[("v".to_owned(), schema)],
            &SqlBindings::new(),
        );
        assert!(typed.is_ok_and(|typed| typed.columns.len() == 1), "{ty}");
    }
}

#[test]
fn rewritten_syntax_has_exact_lineage() {
    assert_eq!(
        lineage("select ID, upper(Email) as Mail, len(mail) as size from TRADES"),
        [
            "id string <- i:trades.id",
            "Mail string? <- t:trades.email",
            "size int32? <- t:trades.email"
        ]
    );

    let pivot = "select * from (select id, symbol, quantity from trades) \
                 pivot (max(quantity) for symbol in ('A'))";
    let sources = |column: &String| column.contains("trades.quantity") && !column.contains("email");
    assert!(sources(&lineage(pivot)[1]));
    assert!(lineage(pivot)[1].contains("trades.symbol"));

    let asof = "select t.id from trades t asof join instruments i on t.quantity >= i.lot";
    assert_eq!(rows(asof), "instruments.lot trades.quantity");
}

#[test]
fn lambdas_rows_and_stars_keep_their_lineage() {
    for value in [
        "list_transform([1], lambda n: email)",
        "[n for n in [1] if email > 'm']",
        "[letter.upper() for letter in email.split('')]",
        "list_filter([email], id -> id like 'a%')",
        "to_json(trades)",
        "columns('mail')",
        "array(select email from trades)",
        "array(select id from trades order by email)",
        "format('{:>9}', email)",
    ] {
        let sql = format!("select {value} as x from trades");
        let sources = lineage(&sql).concat() + &rows(&sql);
        assert!(sources.contains("trades.email"), "{value}: {sources}");
    }

    // The parameter hides the column.
    let hidden = lineage("select list_transform([id], lambda email: email) as x from trades");
    assert!(!hidden[0].contains("email"), "{hidden:?}");
    let hidden = lineage("select [[email] for email in [id]] as x from trades");
    assert!(!hidden[0].contains("email"), "{hidden:?}");

    let matches = "select regexp_matches(email, 'a', 'g') as m, id from trades";
    assert_eq!(rows(matches), "trades.email");
}

#[test]
fn a_string_is_not_converted_to_a_number() {
    for value in [
        "coalesce(symbol, 0)",
        "nullif(symbol, 0)",
        "greatest(null, symbol, 1)",
        "case symbol when 1 then 1 end",
        "case when true then null when false then symbol else 0 end",
        "symbol in (select lot from instruments)",
    ] {
        let errors = errors(&format!("select {value} as x from trades"));
        assert_eq!(errors[0].kind, SqlErrorKind::Type, "{value}: {errors:?}");
    }
}

#[test]
fn lineage_follows_a_value_through_all_iterations() {
    // The email takes two iterations to reach `a`, and it decides which rows there are.
    let sql = "with recursive r(a, b, c, n) as ( \
                 select id, symbol, email, quantity from trades \
                 union all select b, c, c, n + 1 from r where a <> 'x') \
               select a, n from r";
    assert_eq!(
        lineage(sql),
        [
            "a string? <- i:trades.email i:trades.id i:trades.symbol",
            "n int64? <- i:trades.quantity"
        ]
    );
    assert_eq!(rows(sql), "trades.email trades.id trades.symbol");
    assert_eq!(typed(sql).views, ["trades"]);
}

#[test]
fn a_condition_in_a_recursion_reveals_the_copies_of_its_column() {
    let sql = "with recursive r(i, a, b) as (select 0, symbol, symbol from instruments \
               union all select 1, '', b from r join trades on a = email where i = 0) \
               select b from r";
    let equal = &typed(sql).columns[0].equals;
    assert!(equal.iter().any(|it| it.column == "email"), "{equal:?}");
}

#[test]
fn rewrites_reject_what_they_would_change() {
    let aliases: String = (0..40)
        .map(|at| format!(", a{at} + a{at} as a{}", at + 1))
        .collect();
    let doubling = format!("select quantity as a0{aliases} from trades");
    let nested = format!(
        "select {}quantity{} as x from trades",
        "xor(".repeat(20),
        ", 1)".repeat(20)
    );

    for (sql, message) in [
        (doubling.as_str(), "too large"),
        (nested.as_str(), "too large"),
        (
            "select abs(quantity) filter (where true) as a from trades",
            "not an aggregate",
        ),
        (
            "select cast(array[price] as int[]) as a from trades",
            "list of fractions",
        ),
        (
            "select 1 as a union all by name select 2 as A",
            "differently",
        ),
        ("select random() as r, r as s from trades", "random value"),
        (
            "select [nothing for n in [1]] as l from trades",
            "`nothing`",
        ),
        (
            "select list_filter([1], x -> x) as l from trades",
            "must be a condition",
        ),
        (
            "select columns('nothing') from trades",
            "must select a column",
        ),
        ("select printf('%e', 1) as s from trades", "not supported"),
        ("select printf('%s %s', 1) as s from trades", "has no value"),
        (
            "select format('{:9999}', 1) as s from trades",
            "not supported",
        ),
        (
            "select cast('1/2/2026' as date) as d from trades",
            "not of type",
        ),
        (
            "select cast('01/02/03' as date) as d from trades",
            "not of type",
        ),
        (
            "select regexp_replace(id, '(', '') as s from trades",
            "every row",
        ),
        (
            "select date_trunc(symbol, timestamp '2026-01-01') as t from trades",
            "argument 1 of `date_trunc` must be a constant",
        ),
        (
            "select case when quantity > 1 then digest(id, symbol) end as d from trades",
            "argument 2 of `digest` must be a constant",
        ),
        ("select id collate \"de\" as s from trades", "collation"),
        ("select div(random(), 2) as r from trades", "random value"),
        ("select mod(quantity) as m from trades", "cannot be called"),
        (
            "select quantile_disc(quantity, 2) as q from trades",
            "from 0 to 1",
        ),
        (
            "select t.id from trades t asof join instruments i on t.symbol = i.symbol",
            "one inequality",
        ),
        (
            "with recursive r(i) as (select 1 union all select i from r limit 3) select i from r",
            "without `with`, `order by` or `limit`",
        ),
        (
            "select (with recursive r(i) as (select quantity union all select i - 1 from r \
             where i > 0) select count(*) from r) as n from trades",
            "outer query",
        ),
    ] {
        let errors = errors(sql);
        assert!(errors[0].message.contains(message), "{sql}: {errors:?}");
    }
}

#[test]
fn repeated_output_columns_get_a_suffix_that_no_other_column_has() {
    let query = typed(
        "select id, upper(id) as id, price as id_1, note as id from (select id, price, email as note from trades) as t",
    );

    let names: Vec<&str> = query.columns.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["id", "id_2", "id_1", "id_3"]);
    assert_eq!(query.renamed_columns.len(), 2);
}
