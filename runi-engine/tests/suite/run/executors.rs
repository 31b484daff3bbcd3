//! A `select` on several executors. Threads play their part here, and the same run without them is the oracle.

use super::slices::{in_slices, serve};
use super::support::Fixture;
use runi_engine::run::{Connection, RunOptions, RunOutcome, run};
use runi_model::record::StageRecord;
use std::io::Read;
use std::net::Shutdown;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc;

const EXECUTORS: usize = 3;

/// Both sources have keys that are null, keys that repeat, and keys that the other lacks.
fn shop(steps: &str, orders: usize) -> Fixture {
    let contracts = "Contract: Order\n  id int64\n  buyer int64\n  price decimal(12, 2)\n  zero float64\n  note string\n\n\
                     Contract: Buyer\n  id int32\n  city string\n";
    let feature = format!(
        "Feature: Shop\n\nScenario: Shop\n  @source(type=csv, path=\"buyers.csv\", contract=Buyer) as buyers\n  \
         @source(type=csv, path=\"orders.csv\", contract=Order) as orders\n  @step(name=Step)\n    @do {steps}\n  \
         @sink(type=json, path=\"out.jsonl\")\n"
    );
    let key = |id: usize, key: usize| {
        if id.is_multiple_of(17) {
            String::new()
        } else {
            key.to_string()
        }
    };
    let order = |id: usize| {
        let zero = ["0.0", "-0.0"][id % 2];
        format!(
            "{id},{},{}.{:02},{zero},a note that is longer than a view {}\n",
            key(id, id % 97),
            id % 1000,
            id % 100,
            id % 7
        )
    };
    let orders = format!(
        "id,buyer,price,zero,note\n{}",
        (0..orders).map(order).collect::<String>()
    );
    let buyers = format!(
        "id,city\n{}",
        (0..120)
            .map(|id| format!("{},c{}\n", key(id, id % 100 + 20), id % 11))
            .collect::<String>()
    );
    Fixture::new(&[
        ("contracts/shop.contract", contracts),
        ("features/shop.dsl", &feature),
        ("orders.csv", &orders),
        ("buyers.csv", &buyers),
    ])
}

/// Runs the scenario with executors of this memory. Also returns the number of their connections, when all of these have ended.
fn spread(
    fixture: &Fixture,
    executors: usize,
    memory: usize,
    serve: impl Fn(Connection) + Send + Sync + 'static,
) -> (RunOutcome, usize) {
    let pipeline = &fixture.pipelines()[0];
    let (connected, served) = mpsc::channel();
    let mut options = in_slices(fixture, pipeline, move |connection| {
        connected.send(()).unwrap();
        serve(connection);
    });
    for slices in options.slices.values_mut() {
        slices[0].memory_limit = memory;
        *slices = vec![slices[0].clone(); executors];
    }
    let outcome = run(
        pipeline,
        &RunOptions {
            workers: Some(2),
            ..options
        },
    );
    (outcome, served.iter().count())
}

#[test]
fn rows_and_counts_are_those_of_one_machine() {
    // Each query with the number of its operators that executors share.
    for (sql, shared) in [
        (
            "select o.id, city from orders o full join buyers b on o.buyer = b.id and o.price > 300",
            1,
        ),
        (
            "select o.id, city from buyers b left join orders o on o.buyer + 1 = b.id order by 1, 2 limit 50 offset 7",
            1,
        ),
        (
            "select count(*) as n from orders o join buyers b on o.buyer is not distinct from b.id",
            1,
        ),
        (
            "select city, sum(price) as total, avg(price) as mean, median(o.id) as middle from orders o join buyers b on buyer = b.id group by 1",
            2,
        ),
        (
            "select buyer, note, count(distinct id % 5) as n, array_agg(id order by id) as ids from orders group by 1, 2 having max(id) > 900",
            1,
        ),
        (
            "select id, sum(price) over (partition by buyer order by id) as a, rank() over (partition by note order by price) as b from orders",
            2,
        ),
        (
            "select id, row_number() over (order by id) as a, count(*) over (partition by buyer) as b from orders",
            1,
        ),
        (
            "select id from orders o where not exists (select 1 from buyers b where b.id = o.buyer)",
            1,
        ),
        (
            "select buyer as id from orders union select id from buyers",
            1,
        ),
        (
            "select buyer, count(*) as n from orders where price > (select avg(price) from orders) group by 1",
            1,
        ),
        (
            "select buyer, sum(price) as total from orders group by 1\n    @min_group(10, of=id)",
            1,
        ),
        (
            "select a.buyer, n, city from (select buyer, count(*) as n from orders group by 1) a join buyers b on a.buyer < b.id - 90",
            1,
        ),
        (
            "select count(*) as n from (select o.id from orders o join buyers b on buyer = b.id limit 3) few",
            1,
        ),
        (
            "select city, count(*) as n from orders o join buyers b on buyer = b.id where city = 'none' group by 1",
            2,
        ),
        // Each of these would be wrong if each executor saw only some keys.
        (
            "select id from orders where buyer not in (select id from buyers)",
            0,
        ),
        (
            "select note, buyer, count(*) as n from orders group by rollup (note, buyer)",
            0,
        ),
        ("select count(*) as n from orders group by zero", 0),
    ] {
        let fixture = shop(sql, 1000);
        let result = |stages: &[StageRecord]| {
            let mut rows = fixture.lines("out.jsonl");
            if !sql.contains("limit") {
                rows.sort_unstable();
            }
            (
                rows,
                stages
                    .iter()
                    .map(|stage| StageRecord {
                        busy_ms: 0,
                        ..stage.clone()
                    })
                    .collect::<Vec<_>>(),
            )
        };
        let expected = result(&fixture.run(2).stages);
        std::fs::remove_file(fixture.root().join("out.jsonl")).unwrap();
        let (outcome, connections) = spread(&fixture, EXECUTORS, 1 << 30, serve);
        assert!(outcome.error.is_none(), "{sql}: {:?}", outcome.error);
        assert_eq!(result(&outcome.record.stages), expected, "{sql}");
        assert_eq!(connections, (shared * EXECUTORS).max(1), "{sql}");
    }
}

#[test]
fn errors_of_an_executor_keep_their_codes() {
    for (sql, memory, code) in [
        (
            "select buyer, sum(1 / (id - 500)) as n from orders group by 1",
            1 << 30,
            "E0806",
        ),
        (
            "select a.buyer, array_agg(repeat(b.note, 100)) as notes from orders a join orders b on a.note = b.note group by 1",
            1 << 20,
            "E0820",
        ),
    ] {
        let fixture = shop(sql, 1000);
        let error = spread(&fixture, EXECUTORS, memory, serve).0.error.unwrap();
        assert!(
            error.code() == code && error.to_string().contains("`Step`"),
            "{sql}: {error}"
        );
        assert!(!fixture.root().join("out.jsonl").exists());
    }
}

#[test]
fn nothing_is_published_if_one_executor_ends_early() {
    let fixture = shop(
        "select o.id, note, city from orders o join buyers b on o.buyer = b.id",
        20_000,
    );
    for limit in [0, 8, 5000, 100_000] {
        let started = AtomicUsize::new(0);
        // The second executor answers only with this number of bytes.
        let (outcome, _) = spread(&fixture, EXECUTORS, 1 << 30, move |to_run| {
            if started.fetch_add(1, SeqCst) != 1 {
                return serve(to_run);
            }
            let (to_step, step) = Connection::pair().unwrap();
            std::thread::scope(|scope| {
                std::thread::Builder::new()
                    .stack_size(64 << 20)
                    .spawn_scoped(scope, || serve(step))
                    .unwrap();
                scope.spawn(|| {
                    (
                        std::io::copy(&mut &to_run, &mut &to_step).ok(),
                        to_step.shutdown(Shutdown::Write),
                    )
                });
                let _ = std::io::copy(&mut (&to_step).take(limit), &mut &to_run);
                let _ = [&to_run, &to_step].map(|connection| connection.shutdown(Shutdown::Both));
            });
        });
        assert_eq!(
            outcome.error.map(|error| error.code()),
            Some("E0821"),
            "{limit}"
        );
        assert!(!fixture.root().join("out.jsonl").exists());
    }
}

#[test]
fn a_slice_gets_its_own_number_of_threads() {
    let fixture = shop("select buyer, count(*) as n from orders group by 1", 100);
    let pipeline = &fixture.pipelines()[0];
    for (executors, kind) in [(1, "Query"), (EXECUTORS, "Part")] {
        let (received, tasks) = mpsc::channel();
        let mut options = in_slices(&fixture, pipeline, move |mut to_run| {
            let mut length = [0; 8];
            to_run.read_exact(&mut length).unwrap();
            let task: serde_json::Value =
                serde_json::from_reader(to_run.take(u64::from_le_bytes(length))).unwrap();
            let _ = received.send(task);
        });
        for slices in options.slices.values_mut() {
            slices[0].workers = Some(5);
            *slices = vec![slices[0].clone(); executors];
        }
        assert!(
            run(
                pipeline,
                &RunOptions {
                    workers: Some(1),
                    ..options
                }
            )
            .error
            .is_some()
        );
        assert_eq!(tasks.recv().unwrap()["work"][kind]["workers"], 5);
    }
}
