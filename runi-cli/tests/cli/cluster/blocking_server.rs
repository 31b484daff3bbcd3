//! An HTTP server that blocks a run until the test releases its rows.

use super::processes::eventually;
use crate::support::Space;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};

const ROWS: &str = "id,email\n1,ada@example.com\n2,bob@example.com\n";

#[derive(Default)]
struct State {
    is_asked: AtomicBool,
    opened: OnceLock<()>,
}

pub(super) struct BlockingServer {
    port: u16,
    state: Arc<State>,
}

impl BlockingServer {
    pub(super) fn closed() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let gate = Self {
            port: listener.local_addr().unwrap().port(),
            state: Arc::default(),
        };
        let state = Arc::clone(&gate.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                std::thread::spawn(move || answer(stream, &state));
            }
        });
        gate
    }

    /// A workspace whose scenario `copy` appends the two rows to `out/rows`. It needs the secret
    /// `team/key`.
    pub(super) fn space(&self) -> Space {
        let port = self.port;
        let space = Space::empty();
        space.write("Runi.toml", "[workspace]\nname = \"team\"\n");
        space.write(
            "contracts/row.contract",
            "Contract: Row\n  id  int64\n  email  string  @pii(email) @mask(hash)\n",
        );
        let isolation = format!("[isolation]\nnetwork = [\"localhost:{port}\"]\n");
        space.write(
            "herds/team.herd",
            format!("name = \"team\"\n[masking]\nkey = \"secret://team/key\"\n{isolation}"),
        );
        let source = format!(
            "@source(type=csv, path=\"http://localhost:{port}/rows.csv\", contract=Row) as rows"
        );
        let sink = "@sink(type=delta, path=\"out/rows\", contract=Row, mode=append)";
        // A request times out if the test is very slow.
        let retry = "@retry(times=5, backoff=100ms)";
        space.write(
            "features/all.dsl",
            format!(
                "Feature: All\n\n@herd(team)\nScenario: copy\n  {source}\n  {retry}\n  {sink}\n"
            ),
        );
        space
    }

    /// Waits until a run has asked for the rows since the last call.
    pub(super) fn wait_for_run(&self) {
        eventually("a run that asks for rows", || {
            self.state.is_asked.swap(false, SeqCst).then_some(())
        });
    }

    pub(super) fn open(&self) {
        self.state.opened.get_or_init(|| ());
    }
}

fn answer(mut stream: TcpStream, state: &State) {
    let mut request = [0; 4096];
    if !stream.read(&mut request).is_ok_and(|length| length > 0) {
        return;
    }
    state.is_asked.store(true, SeqCst);
    state.opened.wait();
    let body = if request.starts_with(b"HEAD") {
        ""
    } else {
        ROWS
    };
    let headers = "Last-Modified: Mon, 05 Jan 2026 00:00:00 GMT\r\nConnection: close";
    let _ = write!(
        stream,
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n{headers}\r\n\r\n{body}",
        ROWS.len()
    );
}
