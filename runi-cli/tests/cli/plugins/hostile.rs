//! Plugins that loop, eat memory, lie, or try to get more than they were given. A run stops, and
//! publishes nothing.

use super::{CODE, FUNCTION, STEP, as_program, component, returning, stream, with_steps};
use crate::support::{CommandResult, Space};
use arrow::array::{
    ArrayRef, Int64Array, NullArray, StringArray, StringViewArray, TimestampSecondArray,
};
use std::sync::Arc;

fn fails(space: &Space, code: i32, parts: &[&str]) {
    let output = space
        .command(&["run"])
        .env("RUNI_ALLOW_PLUGINS", "other, echo")
        .env("PASSWORD", "hunter2")
        .output()
        .unwrap();
    CommandResult::new(output, &["run"])
        .exits(code)
        .stderr_has(parts);
    assert!(!space.exists("out/rows.csv") && !space.exists("out/bad.jsonl"));
}

#[test]
fn a_component_stays_within_its_limits() {
    let fill = "(drop (memory.grow (i32.const 100))) (loop $again (memory.fill (i32.const 0) (i32.const 0) (i32.const 6000000)) (br $again))";
    for (body, settings, code, parts) in [
        (
            "(loop $again (br $again))",
            "",
            1,
            &[
                "E2304",
                "`same` of plugin `echo` has used up its fuel",
                "fuel = 7500000000",
            ][..],
        ),
        // These instructions need little fuel, but much time.
        (fill, "fuel = 50_000_000", 1, &["E2304", "fuel"]),
        (
            "(loop $again (br $again))",
            "fuel = 9_000_000_000_000\ntimeout = \"50ms\"",
            4,
            &["E2304", "did not respond within 50ms"],
        ),
        (
            "(loop $again (drop (memory.grow (i32.const 16))) (br $again))",
            "memory = \"8MiB\"",
            1,
            &["E2304", "memory = \"16MiB\""],
        ),
        ("unreachable", "", 1, &["E2303", "unreachable"]),
        (
            "(return (call $answer (i32.const 0) (i32.const 1024) (i32.const -1)))",
            "",
            1,
            &["E2303"],
        ),
    ] {
        let space = with_steps(FUNCTION);
        space.write(CODE, component(body, &[]));
        space.write("Runi.toml", space.text("Runi.toml") + settings);
        fails(&space, code, parts);
    }
}

#[test]
fn a_component_gets_no_authority() {
    let space = with_steps(FUNCTION);
    let wasi = r#"(component (import "wasi:filesystem/preopens@0.2.0" (instance (export "get-directories" (func)))))"#;
    let twice = |inner: String, _| {
        format!("(component {inner} (instance (instantiate 0)) (instance (instantiate 0)))")
    };
    let nested = (0..40).fold("(component)".to_owned(), twice);
    for (code, problem) in [
        (wasi, "imports `wasi:filesystem/preopens@0.2.0`"),
        (&nested, "too many nested"),
        ("(module)", "not a component"),
        ("(component)", "`plugin.wit`"),
    ] {
        space.write(CODE, wat::parse_str(code).unwrap());
        fails(&space, 4, &["E2303", problem]);
    }
}

#[test]
fn a_component_remembers_nothing() {
    let space = with_steps("  @step(name=Twice)\n    @do name = same(same(name))");
    // It leaves a mark in a variable, beside its constants, in its first memory, and in a small and
    // a large memory that it has added.
    let mark = |at| {
        format!(
            "(if (i32.load (i32.const {at})) (then unreachable)) (i32.store (i32.const {at}) (i32.const 1))"
        )
    };
    let marks = [1028, 60_000, 1_000_000, 6_000_000].map(mark).concat();
    let body = format!(
        "(if (global.get $calls) (then unreachable)) (global.set $calls (i32.const 1)) (drop (memory.grow (i32.const 100))) {marks}"
    );
    space.write(CODE, component(&body, b"data"));
    space.runi(&["run"]).exits(0);
}

#[test]
fn results_must_be_what_was_declared() {
    let texts = |count: usize| Arc::new(StringArray::from(vec!["a"; count])) as ArrayRef;
    let mut damaged = stream(vec![("value", texts(3))]);
    let last = damaged.iter().rposition(|byte| *byte == b'a').unwrap();
    damaged[last] = 0xFF;
    for (steps, result, parts) in [
        (
            FUNCTION,
            stream(vec![("value", Arc::new(Int64Array::from(vec![1, 2, 3])))]),
            ["E2305", "as int64, but declares string"],
        ),
        (
            FUNCTION,
            stream(vec![("value", texts(2))]),
            ["E2305", "another number of values"],
        ),
        (
            FUNCTION,
            stream(vec![(
                "value",
                Arc::new(StringViewArray::from(vec!["a"; 3])),
            )]),
            ["E2305", "plain layout"],
        ),
        (
            FUNCTION,
            stream(vec![(
                "value",
                Arc::new(TimestampSecondArray::from(vec![0; 3]).with_timezone("Ada")),
            )]),
            ["E2305", "as timestamp, but"],
        ),
        (
            FUNCTION,
            damaged,
            ["E2305", "something other than an Arrow IPC stream"],
        ),
        (
            STEP,
            stream(vec![("name", texts(1))]),
            ["E2305", "without the column `id`"],
        ),
        (
            STEP,
            stream(vec![
                ("id", Arc::new(NullArray::new(1 << 27))),
                ("name", Arc::new(NullArray::new(1 << 27))),
            ]),
            ["E2304", "memory"],
        ),
    ] {
        let space = with_steps(steps);
        space.write(CODE, returning(&result));
        fails(&space, 1, &parts);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_program_needs_permission_and_has_limits() {
    let space = with_steps(FUNCTION);
    as_program(
        &space,
        &format!("touch {}", space.path("started").display()),
    );
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E2302", "export RUNI_ALLOW_PLUGINS=echo"]);
    assert!(!space.exists("started"));
    let manifest = space.text("Runi.toml");
    let ready = |rest: &str| format!("echo '{{\"protocol\": 1}}'; read call; {rest}");
    for (script, settings, code, parts) in [
        (
            "echo \"password: [$PASSWORD]\" >&2; exit 3".to_owned(),
            "",
            4,
            ["cannot start", "password: []"],
        ),
        (
            ready("echo hello"),
            "",
            1,
            ["E2303", "not a protocol message"],
        ),
        (
            ready("while true; do true; done"),
            "fuel = 50_000_000",
            1,
            ["E2304", "fuel"],
        ),
        (
            ready("sleep 600"),
            "timeout = \"100ms\"",
            4,
            ["E2304", "did not respond"],
        ),
        // The memory belongs to a child of the program.
        (
            ready("tail /dev/zero"),
            "memory = \"32MiB\"\nfuel = 900_000_000_000",
            1,
            ["E2304", "memory"],
        ),
        (
            ready("echo '{\"length\": 99999999999999}'"),
            "",
            1,
            ["E2304", "memory"],
        ),
    ] {
        space.write("plugins/echo/main.sh", script);
        space.write("Runi.toml", manifest.clone() + settings);
        fails(&space, code, &parts);
    }
}

#[test]
fn calls_wait_while_others_have_all_memories() {
    let space = with_steps(FUNCTION);
    // Each call needs as many memories as it may have, so that few calls can run at a time.
    let busy = "(loop $again (br_if $again (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 1))) (i32.const 50000000))))";
    let text = include_str!("component.wat").replacen(
        "(global $free",
        &format!("{} (global $free", "(memory 1)".repeat(15)),
        1,
    );
    space.write(
        CODE,
        wat::parse_str(text.split_once('\n').unwrap().1.replace("BODY", busy)).unwrap(),
    );
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "fuel = 90_000_000_000",
    );
    let feature = space.text(super::FEATURE);
    for copy in 0..6 {
        space.write(
            &format!("features/{copy}.dsl"),
            feature
                .replace("Scenario: ", &format!("Scenario: N{copy} "))
                .replace("out/", &format!("out/{copy}/")),
        );
    }
    space.runi(&["run", "--jobs", "7"]).exits(0);
    assert_eq!(space.text("out/5/rows.csv"), space.text("out/rows.csv"));
}

#[cfg(target_os = "linux")]
#[test]
fn a_component_runs_without_the_addresses_for_a_pool() {
    let space = with_steps(FUNCTION);
    let mut limited = std::process::Command::new("sh");
    limited
        .args([
            "-c",
            "ulimit -v 50000000 && exec \"$0\" run",
            env!("CARGO_BIN_EXE_runi"),
        ])
        .current_dir(space.root());
    CommandResult::new(limited.output().unwrap(), &["run"]).exits(0);
}
