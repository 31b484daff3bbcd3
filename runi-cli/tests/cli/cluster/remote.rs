//! A server for a git repository. Git can fetch from plain files over HTTP.

use crate::support::git;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

/// The password that the server demands, which `Cluster::store_secret` stores.
pub(super) const PASSWORD: &str = "hunter2";

/// Serves the repository of a working copy until the tests end, and returns its address.
pub(super) fn serve(root: &Path) -> String {
    serve_with(root, || ())
}

/// The same, and calls `hold` before each answer with objects. These are fetched only for a build.
pub(super) fn serve_with(root: &Path, hold: impl Fn() + Send + 'static) -> String {
    let (listener, root) = (TcpListener::bind("127.0.0.1:0").unwrap(), root.to_owned());
    let address = format!("http://{}/repository.git", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|stream| answer(stream, &root, &hold))
    });
    address
}

fn answer(mut stream: TcpStream, root: &Path, hold: &dyn Fn()) {
    let lines: Vec<String> = BufReader::new(&stream)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();
    let Some(path) = lines.first().and_then(|line| {
        line.split([' ', '?'])
            .nth(1)?
            .strip_prefix("/repository.git/")
    }) else {
        return;
    };
    let is_known = lines.contains(&format!(
        "Authorization: Basic {}",
        STANDARD.encode(format!("runi:{PASSWORD}"))
    ));
    if path.starts_with("objects/") {
        hold();
    }
    let file = match path {
        "info/refs" if root.exists() => Ok((git(
            root,
            &["for-each-ref", "--format=%(objectname)%09%(refname)"],
        ) + "\n")
            .into_bytes()),
        _ => std::fs::read(root.join(".git").join(path)),
    };
    let (status, body) = match file {
        _ if !is_known => ("401 Unauthorized", Vec::new()),
        Ok(body) => ("200 OK", body),
        Err(_) => ("404 Not Found", Vec::new()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    let _ = stream.write_all(&[head.as_bytes(), &body].concat());
}
