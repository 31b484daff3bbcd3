//! The alerts of runs that cannot send them themselves.

use super::{Cluster, errors};
use crate::support::Space;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// The port of a webhook, and the alerts that it gets.
fn webhook() -> (u16, Receiver<Value>) {
    let (listener, (sender, alerts)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut reader = BufReader::new(stream.unwrap());
            let head: Vec<String> = reader
                .by_ref()
                .lines()
                .map(Result::unwrap)
                .take_while(|line| !line.is_empty())
                .collect();
            let length = head
                .iter()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
                .unwrap();
            let _ = sender.send(serde_json::from_reader(reader.by_ref().take(length)).unwrap());
            reader
                .get_mut()
                .write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
                .unwrap();
        }
    });
    (port, alerts)
}

#[test]
fn a_run_without_its_secret_causes_an_alert() {
    let ((forbidden, never), (allowed, alerts)) = (webhook(), webhook());
    let space = Space::rows("id,name\n1,a\n");
    space.write("Runi.toml", "[workspace]\nname = \"rows\"\n[env.dev.secrets]\n\"secret://workspace/key\" = { env = \"KEY\" }\n");
    space.write(
        "herds/rows.herd",
        format!("name = \"rows\"\n[isolation]\nnetwork = [\"127.0.0.1:{allowed}\"]\n"),
    );
    let source = "@source(type=csv, path=\"data/rows.csv\", contract=Row) as rows";
    let tags = [forbidden, allowed]
        .map(|port| format!("  @alert(on=failure, to=\"http://127.0.0.1:{port}/\")\n"))
        .concat();
    let scenario = |rest: &str| {
        space.write(
            "features/copy.dsl",
            format!("Feature: Copy\n\nScenario: Copy rows\n  {source}\n  {rest}\n{tags}"),
        )
    };
    let next = || alerts.recv_timeout(Duration::from_secs(300)).unwrap();
    let cluster = Cluster::start(space.root());

    scenario(
        "@sink(type=parquet, path=\"out/rows.parquet\", encryption_key=\"secret://workspace/key\")",
    );
    assert!(errors(&cluster.run(space.root(), &["plan"])).contains(
        "`secret://workspace/key` is missing; create it with `runi cluster secret set \
             rows/key --env dev`"
    ));
    assert_eq!(
        cluster
            .run(space.root(), &["apply", "--wait"])
            .status
            .code(),
        Some(1)
    );
    let alert = next();
    assert_eq!(
        (&alert["scenario"], &alert["on"]),
        (&"Copy rows".into(), &"failure".into())
    );
    assert!(
        alert["messages"][0]
            .as_str()
            .unwrap()
            .contains("is missing"),
        "{alert}"
    );
    assert!(
        errors(&cluster.run(space.root(), &["runs", "logs", "copy-rows"])).contains("is missing")
    );
    assert!(
        errors(&cluster.run(space.root(), &["runs", "ps", "--env", "prod"]))
            .contains("but in `dev`")
    );
    assert!(
        errors(&cluster.run(space.root(), &["runs", "--cluster", "--env", "prod"]))
            .contains("no such runs")
    );

    // This run sends its own alert, and the cluster adds none.
    scenario("@sink(type=csv, path=\"out/rows.csv\")\n  @quality(min_rows=2)");
    assert_eq!(
        cluster
            .run(space.root(), &["apply", "--wait"])
            .status
            .code(),
        Some(1)
    );
    assert!(
        next()["messages"][0]
            .as_str()
            .unwrap()
            .contains("at least 2")
    );
    assert!(alerts.try_recv().is_err() && never.try_recv().is_err());
    for list in [&["runs", "ps"][..], &["runs", "--cluster"]] {
        let text = String::from_utf8(cluster.run(space.root(), list).stdout).unwrap();
        assert_eq!(
            text.matches("; an alert could not be sent").count(),
            1,
            "{text}"
        );
    }
}
