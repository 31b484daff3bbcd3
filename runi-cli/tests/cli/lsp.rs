//! The language server with bad input, failing and slow work, and many files.
//! `tests/oracles/editors` tests what it answers.

use crate::support::Space;
use runi_lang::ide::{AnalysisSettings, SqlFunctionExamples};
use runi_lsp::{EditorJobOutcome, EditorTask, LspHost};
use runi_sql::DataFusionEngine;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, PipeReader, PipeWriter, Read, Write};
use std::sync::{Arc, Mutex, mpsc};

const ORDERS: &str = "features/orders.dsl";
const STACK_SIZE: usize = 64 << 20;

fn host() -> LspHost {
    let settings = AnalysisSettings {
        engine: Arc::<DataFusionEngine>::clone(DataFusionEngine::shared()),
        environment: None,
        variables: Vec::new(),
    };
    LspHost {
        settings,
        functions: SqlFunctionExamples::new,
        now: || 0,
        run: Arc::new(|_| panic!("nothing may run")),
        stack_size: STACK_SIZE,
    }
}

/// `None` when the server has ended.
fn read_message(output: &mut BufReader<PipeReader>) -> Option<Value> {
    let mut header = String::new();
    while !header.ends_with("\r\n\r\n") {
        output
            .read_line(&mut header)
            .ok()
            .filter(|count| *count > 0)?;
    }
    let mut body = vec![
        0;
        header
            .trim_start_matches("Content-Length:")
            .trim()
            .parse()
            .unwrap()
    ];
    output.read_exact(&mut body).unwrap();
    Some(serde_json::from_slice(&body).unwrap())
}

struct Editor<'s> {
    space: &'s Space,
    input: PipeWriter,
    output: mpsc::Receiver<Value>,
    /// All messages that nobody has waited for.
    others: Vec<Value>,
}

impl<'s> Editor<'s> {
    fn start(space: &'s Space, host: LspHost) -> Self {
        let ((from_editor, input), (output, to_editor)) =
            (std::io::pipe().unwrap(), std::io::pipe().unwrap());
        std::thread::spawn(move || runi_lsp::serve(from_editor, to_editor, host));
        let (mut bytes, (messages, output)) = (BufReader::new(output), mpsc::channel());
        std::thread::spawn(move || {
            std::iter::from_fn(|| read_message(&mut bytes))
                .all(|message| messages.send(message).is_ok())
        });
        let mut editor = Self {
            space,
            input,
            output,
            others: Vec::new(),
        };
        editor.ask("initialize", json!({ "capabilities": {} }));
        editor
    }

    fn uri(&self, path: &str) -> String {
        url::Url::from_file_path(self.space.path(path))
            .unwrap()
            .into()
    }

    fn send_bytes(&mut self, body: &[u8]) {
        self.input
            .write_all(
                &[
                    format!("Content-Length: {}\r\n\r\n", body.len()).as_bytes(),
                    body,
                ]
                .concat(),
            )
            .unwrap();
    }

    fn send(&mut self, message: &Value) {
        self.send_bytes(message.to_string().as_bytes());
    }

    fn wait_for(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        loop {
            // Only a broken server reaches this limit.
            let message = self
                .output
                .recv_timeout(std::time::Duration::from_secs(180))
                .expect("the server does not respond");
            if is_wanted(&message) {
                return message;
            }
            self.others.push(message);
        }
    }

    fn ask(&mut self, method: &str, params: Value) -> Value {
        self.send(&json!({ "id": "question", "method": method, "params": params }));
        self.wait_for(|message| message["id"] == "question")
    }

    fn ask_at(&mut self, method: &str, path: &str, line: usize, character: usize) -> Value {
        let position = json!({ "line": line, "character": character });
        let range = json!({ "start": position, "end": position });
        let (context, options) = (
            json!({ "includeDeclaration": true, "diagnostics": [] }),
            json!({ "tabSize": 2, "insertSpaces": true }),
        );
        let document = json!({ "uri": self.uri(path) });
        let params = json!({ "textDocument": document, "position": position, "range": range, "context": context, "options": options });
        self.ask(&format!("textDocument/{method}"), params)
    }

    fn open(&mut self, path: &str) {
        let document = json!({ "uri": self.uri(path), "languageId": "", "version": 0, "text": self.space.text(path) });
        self.send(
            &json!({ "method": "textDocument/didOpen", "params": { "textDocument": document } }),
        );
    }

    fn change(&mut self, path: &str, text: &str) {
        let params = json!({ "textDocument": { "uri": self.uri(path), "version": 1 }, "contentChanges": [{ "text": text }] });
        self.send(&json!({ "method": "textDocument/didChange", "params": params }));
    }

    fn status(&mut self) -> Value {
        self.ask("runi/status", Value::Null)["result"][0].clone()
    }

    fn settle(&mut self) {
        while self.status()["busy"] == true {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }

    /// The codes that the server has last published for a file.
    fn codes(&self, path: &str) -> Vec<&str> {
        let last = self
            .others
            .iter()
            .rfind(|message| message["params"]["uri"] == self.uri(path));
        let found = last.and_then(|message| message["params"]["diagnostics"].as_array());
        found
            .into_iter()
            .flatten()
            .map(|one| one["code"].as_str().unwrap())
            .collect()
    }
}

#[test]
fn garbage_gets_errors_and_the_session_goes_on() {
    let space = Space::orders();
    let mut editor = Editor::start(&space, host());
    editor.open(ORDERS);
    for (body, code) in [
        (&b"{\"id\": 1"[..], -32700),
        (b"\xff\xfe", -32700),
        (b"[1, 2]", -32600),
        (b"{\"id\": 7, \"method\": 5}", -32600),
    ] {
        editor.send_bytes(body);
        assert_eq!(
            editor.wait_for(|message| message.get("error").is_some())["error"]["code"],
            code
        );
    }
    editor
        .input
        .write_all(b"hello\r\n\r\nContent-Length: x\r\n\r\nContent-Length: 99999999999999\r\n\r\nContent-Length: 2\r\n\r\n{\"a\":1}")
        .unwrap();
    editor.send(&json!({ "method": "textDocument/didChange", "params": 5 }));
    assert_eq!(
        editor.ask("textDocument/hover", json!([1]))["error"]["code"],
        -32602
    );
    assert_eq!(editor.ask("unknown", Value::Null)["error"]["code"], -32601);
    assert_eq!(
        editor
            .ask_at("hover", ORDERS, 4_000_000_000, 4_000_000_000)
            .get("result"),
        Some(&Value::Null)
    );
    assert_eq!(
        editor.ask_at("documentSymbol", ORDERS, 0, 0)["result"][0]["name"],
        "Clean orders"
    );
}

#[test]
fn each_request_is_answered_in_half_written_files() {
    let space = Space::orders();
    let mut editor = Editor::start(&space, host());
    for path in [ORDERS, "contracts/orders.contract"] {
        editor.open(path);
        let whole = space.text(path);
        for end in (0..whole.len()).step_by(23) {
            let typed = &whole[..end];
            let (line, character) = (
                typed.matches('\n').count(),
                typed.rsplit('\n').next().unwrap().len(),
            );
            editor.change(path, &format!("{typed}{}", ["", "é😀", "\r\n\""][end % 3]));
            for method in [
                "hover",
                "completion",
                "definition",
                "references",
                "documentSymbol",
                "codeAction",
                "codeLens",
                "formatting",
            ] {
                let answer = editor.ask_at(method, path, line, character);
                assert!(
                    answer.get("result").is_some(),
                    "{method} after {typed:?}: {answer}"
                );
            }
        }
        editor.change(path, &whole);
    }
    editor.settle();
    assert!(editor.codes(ORDERS).is_empty());
    assert!(
        editor
            .others
            .iter()
            .all(|message| message["method"] == "textDocument/publishDiagnostics")
    );
}

#[test]
fn all_fixes_leave_out_one_that_causes_an_error() {
    let space = Space::orders();
    let mut editor = Editor::start(&space, host());
    editor.open(ORDERS);
    // With the right name of the argument, the compiler sees that its value is wrong.
    let text = space
        .text(ORDERS)
        .replace("Feature:", "feature:")
        .replace("max_invalid=25%", "max_invald=many");
    editor.change(ORDERS, &text);
    let actions = editor.ask_at("codeAction", ORDERS, 0, 0);
    let all = actions["result"]
        .as_array()
        .unwrap()
        .iter()
        .find(|action| action["kind"] == "source.fixAll.runi")
        .unwrap()
        .to_string();
    assert!(
        all.contains("Feature:") && !all.contains("max_invalid"),
        "{all}"
    );
}

#[test]
fn panics_and_slow_commands_do_not_stop_other_requests() {
    let space = Space::orders();
    let (release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let run = move |job: &runi_lsp::EditorJob| {
        assert!(matches!(&job.task, EditorTask::Preview { step } if step == "slow"));
        released.lock().unwrap().recv().unwrap();
        EditorJobOutcome {
            text: "rows".to_owned(),
            ok: true,
        }
    };
    let mut editor = Editor::start(
        &space,
        LspHost {
            functions: || panic!("no functions"),
            run: Arc::new(run),
            ..host()
        },
    );
    editor.open(ORDERS);
    let uri = editor.uri(ORDERS);
    let preview = |step: &str| json!({ "command": "runi.preview", "arguments": [{ "uri": uri, "step": step }] });
    for id in [1, 2] {
        editor.send(
            &json!({ "id": id, "method": "workspace/executeCommand", "params": preview("slow") }),
        );
    }
    let line = space
        .text(ORDERS)
        .lines()
        .position(|line| line.contains("lower("))
        .unwrap();
    assert_eq!(
        editor.ask_at("completion", ORDERS, line, 20)["error"]["code"],
        -32603
    );
    assert_eq!(
        editor.ask("workspace/executeCommand", preview("panics"))["result"]["ok"],
        false
    );
    assert!(
        editor.ask_at("hover", ORDERS, line, 11)["result"]["contents"]["value"]
            .as_str()
            .unwrap()
            .contains("@pii(email)")
    );
    editor.send(&json!({ "method": "$/cancelRequest", "params": { "id": 2 } }));
    assert_eq!(
        editor.wait_for(|message| message["id"] == 2)["error"]["code"],
        -32800
    );
    (0..2).for_each(|_| release.send(()).unwrap());
    assert_eq!(
        editor.wait_for(|message| message["id"] == 1)["result"],
        json!({ "title": "Rows of slow", "text": "rows", "ok": true })
    );
}

#[test]
fn a_key_checks_only_open_files_and_does_not_touch_the_disk() {
    const CONTRACT: &str = "contracts/row.contract";
    let space = Space::empty();
    space.write("Runi.toml", "");
    space.write("in.csv", "a\n1\n");
    space.write(CONTRACT, "Contract: Row\n  a  int64\n");
    for n in 0..200 {
        let steps =
            "@source(type=csv, path=\"in.csv\", contract=Row)\n@step(name=Next)\n@do b = a + 1";
        space.write(
            &format!("features/{n}.dsl"),
            format!("Feature: F\nScenario: S{n}\n{steps}\n@sink(type=csv, path=\"out/{n}.csv\")\n"),
        );
    }
    let mut editor = Editor::start(&space, host());
    let (open, closed) = ("features/0.dsl", "features/1.dsl");
    editor.open(open);
    editor.open(CONTRACT);
    let mut key = |path: &str, old: &str, new: &str| {
        editor.settle();
        editor.change(path, &space.text(path).replace(old, new));
        let work = editor.status()["lastEdit"].clone();
        (work, editor.codes(open).join(" "))
    };
    let work = |checked: usize| json!({ "parsed": 1, "checked": checked, "diskCalls": 0 });
    assert_eq!(key(open, "a + 1", "x + 1"), (work(1), "E0102".to_owned()));
    assert_eq!(key(open, "S0", "Other"), (work(1), String::new()));
    assert_eq!(key(CONTRACT, "  a ", "  x "), (work(2), "E0102".to_owned()));
    editor.settle();
    assert_eq!(editor.codes(closed), ["E0102"]);
}
