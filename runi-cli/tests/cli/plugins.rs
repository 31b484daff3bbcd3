//! Plugins, with small components that are written as text. `tests/oracles/plugins` tests the
//! templates, and connectors with a server.

mod hostile;
mod supply;

use crate::support::{Space, stage};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::ipc::writer::StreamWriter;

const INTERFACE: &str = r#"version = "1.2.0"
license = "MIT"
component = "plugin.wasm"

[functions.same]
takes = ["text string"]
gives = "string"

[steps.all_rows]
takes = ["unused int64"]
needs = ["id int64", "name string"]
gives = ["id int64", "name string"]

[formats.raw]
read = true
write = true

[connectors.nowhere]
read = true
write = true
secrets = ["token"]
"#;

const THEN: &str = "Then all are written";

/// Returns an error that quotes the input, if this contains `Evil`.
const REJECT_EVIL: &str = "(local.set $at (local.get $input))
    (loop $next
      (if (i32.eq (i32.load (local.get $at)) (i32.const 0x6c697645)) (then (return (call $answer (i32.const 1) (local.get $at) (i32.const 4)))))
      (local.set $at (i32.add (local.get $at) (i32.const 1)))
      (br_if $next (i32.lt_u (local.get $at) (i32.add (local.get $input) (local.get $length)))))";

/// See `component.wat`.
fn component(body: &str, data: &[u8]) -> Vec<u8> {
    let data: String = data.iter().map(|byte| format!("\\{byte:02x}")).collect();
    let (_, text) = include_str!("plugins/component.wat")
        .split_once('\n')
        .unwrap();
    wat::parse_str(text.replace("BODY", body).replace("DATA", &data)).unwrap()
}

/// A component that always returns these bytes.
fn returning(bytes: &[u8]) -> Vec<u8> {
    component(
        &format!(
            "(return (call $answer (i32.const 0) (i32.const 1024) (i32.const {})))",
            bytes.len()
        ),
        bytes,
    )
}

fn stream(columns: Vec<(&str, ArrayRef)>) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema()).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

/// Copies three rows through these steps. The plugin `echo` returns its input.
pub fn with_steps(steps: &str) -> Space {
    let space = Space::rows_with(
        "id,name\n3,Ada\n1,Evil\n2,\n",
        &[(THEN, &format!("When they are changed\n{steps}\n\n  {THEN}"))],
    );
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n\n[plugins.echo]\n",
    );
    space.write("plugins/echo/Plugin.toml", INTERFACE);
    space.write(CODE, component("", &[]));
    space
}

const FEATURE: &str = "features/copy.dsl";
const CODE: &str = "plugins/echo/plugin.wasm";
const FUNCTION: &str = "  @step(name=Same)\n    @do name = same(name)";
const STEP: &str = "  @step(name=All)\n    @do select * from all_rows(input, 7)";

/// Lets the plugin be this shell script.
pub fn as_program(space: &Space, script: &str) {
    space.replace(
        "plugins/echo/Plugin.toml",
        "component = \"plugin.wasm\"",
        "command = [\"sh\", \"main.sh\"]\nfiles = [\"main.sh\"]",
    );
    space.write("plugins/echo/main.sh", script);
}

#[test]
fn functions_and_steps_run_wherever_sql_does() {
    let space = with_steps(
        "  @step(name=Shout, column=name)\n  \
         @step(name=All)\n    @do select a.id, same(a.name) || SAME ('?') as name from all_rows(input, 3 + (4)) a, all_rows(input, null) where a.id = all_rows.id order by 1\n  \
         @step(name=Keep)\n    @when same(name) <> 'Evil!?'\n    @do id = id + 10",
    );
    let step = "\nStep: Shout(column: column<string>)\n  @do $column = coalesce(same($column) || '!', $column)\n\n  Examples: loud with column=name\n    | name |\n    | a    |\n    become\n    | name |\n    | a!   |\n";
    space.write(FEATURE, space.text(FEATURE) + step);
    space.runi(&["run"]).exits(0);
    assert_eq!(
        space.text("out/rows.csv"),
        "id,name\n1,Evil!?\n2,\n13,Ada!?\n"
    );
    space.runi(&["test"]).exits(0);
    space.write("data/rows.csv", "id,name\n");
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/rows.csv"), "id,name\n");
}

#[test]
fn a_step_gets_its_rows_sorted_also_in_the_shell() {
    let space = with_steps(STEP);
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/rows.csv"), "id,name\n1,Evil\n2,\n3,Ada\n");
    space.write(
        "lines",
        "select same(name) || '!' as loud from all_rows(rows, 1)\n",
    );
    let output = space
        .command(&["repl"])
        .stdin(std::fs::File::open(space.path("lines")).unwrap())
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("Ada!"),
        "{output:?}"
    );
}

#[test]
fn an_erasure_says_that_it_does_not_reach_a_connector() {
    let space = with_steps("  @step(name=Plain)\n    @do id = id");
    space.replace(
        "contracts/row.contract",
        "name  string",
        "name  string  @pii(name) @mask(hash)",
    );
    space.replace(
        FEATURE,
        "type=csv, path=\"out/rows.csv\"",
        "type=nowhere, path=\"rows\", contract=Row",
    );
    space.runi(&["run"]).exits(0);
    space.write("data/rows.csv", "id,name\n");
    let output = space
        .command(&["privacy", "erase", "Row.name=Ada", "--yes"])
        .output()
        .unwrap();
    let all = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(
        !output.status.success() && all.contains("a plugin has forwarded its rows"),
        "{all}"
    );
}

#[test]
fn a_check_knows_the_types_and_runs_no_code() {
    for (action, problem) in [
        ("name = same(id)", "call it as `same(text string)`"),
        ("name = saem(name)", "did you mean `same`?"),
        ("name = same(name, name)", "same(text string)"),
        ("id = same(name) + 1", "string"),
        (
            "name = all_rows(name)",
            "select * from all_rows(VIEW with (id int64, name string), unused int64)",
        ),
        (
            "select * from all_rows(input, 'a')",
            "the step `all_rows` cannot be called with the columns (id: int64, name: string) and (string)",
        ),
        ("select * from all_rows(inptu, 1)", "inptu"),
        ("select other from all_rows(input, 1)", "other"),
    ] {
        with_steps(&format!("  @step(name=Wrong)\n    @do {action}"))
            .runi(&["check"])
            .exits(1)
            .stderr_has(&[problem]);
    }
    let space = with_steps(
        "  @step(name=Constant)\n    @do select id, same('a') as name from all_rows(input, 1)",
    );
    as_program(
        &space,
        &format!("touch {}", space.path("started").display()),
    );
    assert!(
        space
            .command(&["check"])
            .env("RUNI_ALLOW_PLUGINS", "echo")
            .output()
            .unwrap()
            .status
            .success()
    );
    assert!(!space.exists("started"));
    // The privacy proof knows `lower` by its name.
    space.replace(
        "plugins/echo/Plugin.toml",
        "functions.same",
        "functions.lower",
    );
    space.replace(FEATURE, "same(", "lower(");
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["`lower` of the plugin `echo` has the name of another function"]);
}

#[test]
fn mistakes_in_the_settings_are_found() {
    for (file, from, to, problem) in [
        (
            "Runi.toml",
            "echo]",
            "echo]\npath = \"../echo\"",
            "a directory inside the workspace",
        ),
        (
            "Runi.toml",
            "echo]",
            "echo]\nhosts = [\"https://a.example@b.example\"]",
            "a server without a path",
        ),
        (
            "Runi.toml",
            "echo]",
            "echo]\n[plugins.other]\npath = \"plugins/echo\"",
            "both have `same`",
        ),
        (
            "plugins/echo/Plugin.toml",
            "plugin.wasm",
            "other.wasm",
            "`plugins/echo/other.wasm`, which does not exist",
        ),
        (
            "plugins/echo/Plugin.toml",
            "plugin.wasm",
            "../../data/rows.csv",
            "in the directory of the plugin",
        ),
        (
            "plugins/echo/Plugin.toml",
            "text string",
            "text strng",
            "a type of a contract",
        ),
        (
            "plugins/echo/Plugin.toml",
            "formats.raw",
            "formats.csv",
            "a name that nothing else has",
        ),
        (
            FEATURE,
            "type=csv, path=\"out/rows.csv\"",
            "type=nowhere, path=\"a\", token=\"hunter2\"",
            "secret://",
        ),
        (
            FEATURE,
            "type=csv, path=\"out/rows.csv\"",
            "type=nowhere, path=\"../a\"",
            "not a valid path",
        ),
        (
            FEATURE,
            "type=csv, path=\"out/rows.csv\"",
            "type=raw, path=\"out/a\", mode=append",
            "cannot have `mode=`",
        ),
        (
            FEATURE,
            "type=csv, path=\"out/rows.csv\"",
            "type=raw, path=\"out/a\", other=1",
            "no argument `other=`",
        ),
    ] {
        let space = with_steps(FUNCTION);
        space.replace(file, from, to);
        space.runi(&["check"]).exits(1).stderr_has(&[problem]);
    }
}

#[test]
fn rows_that_a_function_rejects_are_quarantined() {
    let space = with_steps(FUNCTION);
    space.write(CODE, component(REJECT_EVIL, &[]));
    let runs = space.runi(&["run", "--format", "json"]).exits(0).runs();
    assert_eq!(
        (
            space.text("out/rows.csv").as_str(),
            &stage(&runs[0], "Same")["quarantined"]
        ),
        ("id,name\n3,Ada\n2,\n", &1.into())
    );
    assert!(
        space
            .text("out/bad.jsonl")
            .contains("`same` of plugin `echo` has returned an error: Evil")
    );
    // It does not see the rows that a step has not chosen.
    space.replace(FEATURE, "    @do", "    @when id > 1\n    @do");
    space.write(
        CODE,
        component(
            &REJECT_EVIL.replace("(return (call", "unreachable (return (call"),
            &[],
        ),
    );
    space.runi(&["run"]).exits(0);
}

#[test]
fn sensitive_values_stay_sensitive() {
    for steps in [FUNCTION, STEP] {
        let space = with_steps(steps);
        space.replace(
            "contracts/row.contract",
            "name  string",
            "name  string  @pii(name)",
        );
        space
            .runi(&["check"])
            .exits(1)
            .stderr_has(&["name", "sensitive"]);
        space.replace(
            FEATURE,
            "\n\n  Then",
            "\n  @step(name=Count)\n    @do select 1 as one from input\n\n  Then",
        );
        space.write(CODE, component(REJECT_EVIL, &[]));
        let output = space.command(&["run"]).output().unwrap();
        let files = ["out", ".runi/runs"].map(|directory| {
            space
                .contents(directory)
                .into_values()
                .flatten()
                .collect::<Vec<u8>>()
        });
        let all = String::from_utf8_lossy(&[output.stdout, output.stderr, files.concat()].concat())
            .into_owned();
        assert!(
            all.contains("its message is hidden") && !all.contains("Evil"),
            "{all}"
        );
    }
}

#[test]
fn a_format_writes_and_reads_files() {
    let space = with_steps(FUNCTION);
    space.replace(
        FEATURE,
        "type=csv, path=\"out/rows.csv\"",
        "type=raw, path=\"out/rows.raw\"",
    );
    let reader = "\nScenario: Read\n  @source(type=raw, path=\"out/*.raw\", contract=Row) as raw\n  @sink(type=csv, path=\"again/rows.csv\")\n  @sink(type=json, path=\"again/bad.jsonl\", on=invalid)\n";
    space.write(FEATURE, space.text(FEATURE) + reader);
    // Texts are converted, as in CSV.
    let texts = |values: [&str; 2]| {
        std::sync::Arc::new(arrow::array::StringArray::from(values.to_vec())) as ArrayRef
    };
    space.write(
        "out/texts.raw",
        stream(vec![
            ("id", texts(["7", "seven"])),
            ("name", texts(["a", "b"])),
        ]),
    );
    let runs = space.runi(&["run", "--format", "json"]).exits(0).runs();
    assert_eq!(
        space.text("again/rows.csv"),
        "id,name\n3,Ada\n1,Evil\n2,\n7,a\n"
    );
    assert_eq!(space.json_lines("again/bad.jsonl").len(), 1);
    let (written, read) = (&runs[0]["outputs"][0], &runs[1]["inputs"][0]);
    assert_eq!(
        (&written["digest"], &read["rows"]),
        (&read["digest"], &3.into())
    );
    // They are never rounded.
    space.replace("contracts/row.contract", "int64", "decimal(5, 1)");
    space.write(
        "out/texts.raw",
        stream(vec![
            ("id", texts(["0.5", "0.55"])),
            ("name", texts(["a", "b"])),
        ]),
    );
    space.runi(&["run"]).exits(0);
    assert!(space.text("again/rows.csv").ends_with("2.0,\n0.5,a\n"));
    space.write("out/texts.raw", "not Arrow");
    space
        .runi(&["run", "read"])
        .exits(1)
        .stderr_has(&["E2305", "out/texts.raw"]);
}

#[test]
fn other_code_or_limits_add_no_rows_twice() {
    let space = with_steps(FUNCTION);
    space.replace(
        FEATURE,
        "type=csv, path=\"out/rows.csv\"",
        "type=delta, path=\"out/rows\", mode=append",
    );
    space.runi(&["run"]).exits(0);
    space.write(CODE, component("nop", &[]));
    space.replace("Runi.toml", "echo]", "echo]\nfuel = 999_999_999");
    space.runi(&["run"]).exits(0);
    assert_eq!(space.table("out/rows").len(), 3);
}

#[test]
fn an_environment_with_its_own_outputs_does_not_use_a_connector() {
    let space = with_steps("  @step(name=Plain)\n    @do id = id + 1");
    space.replace(
        FEATURE,
        "type=csv, path=\"out/rows.csv\"",
        "type=nowhere, path=\"v1/rows\"",
    );
    space.write(CODE, component("unreachable", &[]));
    space.write(
        "Runi.toml",
        space.text("Runi.toml") + "\n[env.alice]\noutputs = \"dev/alice\"\n",
    );
    space.runi(&["run", "--env", "alice"]).exits(0);
    assert!(
        space
            .bytes("dev/alice/elsewhere/plugin/nowhere/v1/rows")
            .starts_with(b"ARROW1")
    );
    // After its decision, a run only goes forward. So the next one delivers the rows, with the
    // corrected plugin.
    space
        .runi(&["run"])
        .exits(4)
        .stdout_has(&["partly published"])
        .stderr_has(&["E0815", "nowhere.write"]);
    space.write(CODE, component("", &[]));
    space
        .runi(&["run", "-v"])
        .exits(0)
        .stdout_has(&["plugin://nowhere/v1/rows", "at least once"]);
}
