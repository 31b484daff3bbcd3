//! Sources on a web server.

use crate::support::Space;
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use parquet::arrow::ArrowWriter;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const ROWS: (&str, &[u8]) = ("/rows.csv", b"id,name\n7,web\n");

struct Server {
    address: SocketAddr,
    /// The number of bytes that it has sent, without headers.
    sent: Arc<AtomicUsize>,
}

/// Starts a web server with one file. It either sends the whole file or ranges of it.
fn serve((path, content): (&'static str, &[u8]), sends_ranges: bool) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, sent) = (
        listener.local_addr().unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let (counted, content): (_, Arc<[u8]>) = (Arc::clone(&sent), content.into());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (counted, content) = (Arc::clone(&counted), Arc::clone(&content));
            std::thread::spawn(move || {
                answer(stream.unwrap(), path, &content, sends_ranges, &counted)
            });
        }
    });
    Server { address, sent }
}

fn answer(
    mut stream: TcpStream,
    path: &str,
    content: &[u8],
    sends_ranges: bool,
    sent: &AtomicUsize,
) {
    let mut request = [0; 4096];
    let read = stream.read(&mut request).unwrap_or(0);
    let request = String::from_utf8_lossy(&request[..read]).to_lowercase();
    let range = request
        .lines()
        .find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-'))
        .filter(|_| sends_ranges);
    let (status, body) = match range {
        _ if !request.contains(&format!(" {path} ")) => ("404 Not Found".to_owned(), &[][..]),
        None => ("200 OK".to_owned(), content),
        Some((from, to)) => {
            let (from, to): (usize, usize) = (from.parse().unwrap(), to.trim().parse().unwrap());
            (
                format!(
                    "206 Partial Content\r\nContent-Range: bytes {from}-{to}/{}",
                    content.len()
                ),
                &content[from..=to],
            )
        }
    };
    let modified = "Last-Modified: Mon, 05 Jan 2026 00:00:00 GMT\r\nConnection: close";
    let _ = write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\n{modified}\r\n\r\n",
        body.len()
    );
    if !request.starts_with("head") {
        sent.fetch_add(body.len(), Relaxed);
        let _ = stream.write_all(body);
    }
}

#[test]
fn a_source_can_be_on_a_web_server() {
    let address = serve(ROWS, false).address;
    let space = Space::rows_with(
        "id,name\n",
        &[(
            "path=\"data/rows.csv\"",
            &format!("path=\"http://{address}/rows.csv\""),
        )],
    );
    space.runi(&["run"]).exits(0);
    assert_eq!(space.text("out/rows.csv"), "id,name\n7,web\n");
    space.replace(
        "features/copy.dsl",
        "/rows.csv\", contract",
        "/none.csv\", contract",
    );
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0802", "none.csv"]);
    space.replace(
        "features/copy.dsl",
        "path=\"out/rows.csv\"",
        "path=\"https://example.com/rows.csv\"",
    );
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["a sink cannot write to a web server"]);
}

#[test]
fn an_object_is_read_once_with_since_last() {
    let source = format!(
        "path=\"http://{}/rows.csv\", since=last",
        serve(ROWS, false).address
    );
    let table = |path: &str| format!("type=delta, path=\"{path}\", mode=append");
    let space = Space::rows_with(
        "id,name\n",
        &[
            ("path=\"data/rows.csv\"", &source),
            ("type=csv, path=\"out/rows.csv\"", &table("out/rows")),
            ("type=json, path=\"out/bad.jsonl\"", &table("out/bad")),
        ],
    );
    space
        .runi(&["-v", "run"])
        .exits(0)
        .stderr_has(&["rows_in=1 written=1"]);
    space
        .runi(&["-v", "run", "--force"])
        .exits(0)
        .stderr_has(&["rows_in=0 written=0"]);
}

#[test]
fn only_the_needed_ranges_of_a_parquet_file_are_requested() {
    let text = |column: usize, row: usize| {
        blake3::hash(format!("{column} {row}").as_bytes())
            .to_hex()
            .to_string()
    };
    let columns = (0..4).map(|column| {
        let values: ArrayRef = Arc::new(StringArray::from_iter_values(
            (0..60_000).map(|row| text(column, row)),
        ));
        (format!("text_{column}"), values)
    });
    let id: ArrayRef = Arc::new(Int64Array::from_iter_values(0..60_000));
    let batch = RecordBatch::try_from_iter(columns.chain([("id".to_owned(), id)])).unwrap();
    let mut file = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut file, batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();

    let server = serve(("/rows.parquet", &file), true);
    let source = format!(
        "type=parquet, path=\"http://{}/rows.parquet\"",
        server.address
    );
    let space = Space::rows_with("", &[("type=csv, path=\"data/rows.csv\"", &source)]);
    space.write(
        "contracts/row.contract",
        "Contract: Row\n  @version(1.0.0)\n  @owner(shop)\n  @drift(extra=warn)\n\n  id      int64\n  text_2  string\n",
    );
    space.runi(&["run"]).exits(0);
    assert_eq!(
        space.text("out/rows.csv").lines().nth(60_000),
        Some(format!("59999,{}", text(2, 59_999)).as_str())
    );
    // The footer, two columns, and the whole file for its digest.
    let (sent, all) = (server.sent.load(Relaxed), file.len());
    assert!(sent < all * 17 / 10, "{sent} bytes of {all} were sent");
}
