//! A registry in memory that fails on request.

use serde_json::{Value, json};
use sha2::Digest;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// How a registry answers a request. The number is that of the request, from 0.
type Fault = Box<dyn Fn(usize, &str) -> Option<Answer> + Send + Sync>;

pub enum Answer {
    Status(u16),
    /// 429, with this value of `Retry-After`.
    Busy(&'static str),
    /// Half of the content, with the length of all of it.
    Half,
    /// The content with another first byte.
    Changed,
}

/// A registry in memory with the parts of the OCI distribution specification that are needed. Its
/// lists have one entry per page.
pub struct Registry {
    pub address: SocketAddr,
    pub state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub struct State {
    /// Blobs and manifests by path, such as `orders/blobs/sha256:…` or `orders/manifests/1.0.0`.
    pub content: BTreeMap<String, Vec<u8>>,
    pub requests: Vec<String>,
    fault: Option<Fault>,
    /// Whether it has the interface for signatures.
    pub has_referrers: bool,
    /// Whether it demands a token, as most hosted registries do.
    pub has_tokens: bool,
    /// Where it sends clients for a token, instead of its own address.
    pub token_host: Option<&'static str>,
}

impl Registry {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, state) = (
            listener.local_addr().unwrap(),
            Arc::<Mutex<State>>::default(),
        );
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            listener
                .incoming()
                .for_each(|stream| answer(stream.unwrap(), &mut shared.lock().unwrap()))
        });
        Self { address, state }
    }

    pub fn fail(&self, fault: impl Fn(usize, &str) -> Option<Answer> + Send + Sync + 'static) {
        let mut state = self.state.lock().unwrap();
        state.requests.clear();
        state.fault = Some(Box::new(fault));
    }

    pub fn works(&self) {
        self.fail(|_, _| None);
    }

    pub fn tags(&self) -> Vec<String> {
        let state = self.state.lock().unwrap();
        state
            .content
            .keys()
            .filter_map(|path| path.strip_prefix("orders/manifests/"))
            .filter(|tag| !tag.contains("sha256"))
            .map(str::to_owned)
            .collect()
    }

    pub fn count(&self, method: &str) -> usize {
        self.state
            .lock()
            .unwrap()
            .requests
            .iter()
            .filter(|request| request.starts_with(method))
            .count()
    }
}

fn answer(mut stream: TcpStream, state: &mut State) {
    let Some((head, body)) = read_request(&mut stream) else {
        return;
    };
    let mut words = head.split_whitespace();
    let (method, path) = (words.next().unwrap(), words.next().unwrap());
    let number = state.requests.len();
    state.requests.push(format!("{method} {path}"));
    let fault = state
        .fault
        .as_ref()
        .and_then(|fault| fault(number, &format!("{method} {path}")));

    let (status, headers, mut content) = match fault {
        Some(Answer::Status(status)) => (status, String::new(), Vec::new()),
        Some(Answer::Busy(wait)) => (429, format!("Retry-After: {wait}\r\n"), Vec::new()),
        // The login of `ann`, whose password is `secret`.
        _ if path.starts_with("/token") && head.contains("Basic YW5uOnNlY3JldA==") => (
            200,
            String::new(),
            json!({ "token": if path.contains("push") { "pull-push" } else { "pull" } })
                .to_string()
                .into_bytes(),
        ),
        _ if state.has_tokens
            && !head.contains(if method.starts_with('P') {
                "Bearer pull-push"
            } else {
                "Bearer pull"
            }) =>
        {
            let host = state
                .token_host
                .map_or_else(|| stream.local_addr().unwrap().to_string(), str::to_owned);
            (
                401,
                format!("WWW-Authenticate: Bearer realm=\"http://{host}/token\"\r\n"),
                Vec::new(),
            )
        }
        _ => route(state, method, path, body),
    };
    let length = content.len();
    match fault {
        Some(Answer::Half) => content.truncate(length / 2),
        Some(Answer::Changed) if length > 0 => content[0] ^= 1,
        _ => {}
    }
    let _ = write!(
        stream,
        "HTTP/1.1 {status} X\r\nContent-Type: application/json\r\n{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n"
    );
    if method != "HEAD" {
        let _ = stream.write_all(&content);
    }
}

/// The head and the body. `None` if the client disconnects first.
fn read_request(stream: &mut TcpStream) -> Option<(String, Vec<u8>)> {
    let (mut request, mut buffer) = (Vec::new(), [0; 65536]);
    let end = loop {
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return None,
            Ok(length) => request.extend_from_slice(&buffer[..length]),
        }
        if let Some(end) = request.windows(4).position(|part| part == b"\r\n\r\n") {
            break end + 4;
        }
    };
    let head = String::from_utf8_lossy(&request[..end]).into_owned();
    let length = head
        .lines()
        .find_map(|line| {
            line.to_lowercase()
                .strip_prefix("content-length: ")?
                .trim()
                .parse()
                .ok()
        })
        .unwrap_or(0_usize);
    while request.len() < end + length {
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return None,
            Ok(length) => request.extend_from_slice(&buffer[..length]),
        }
    }
    let body = request.split_off(end);
    Some((head, body))
}

/// The status, headers and body of the response to an authorized request.
fn route(state: &mut State, method: &str, path: &str, body: Vec<u8>) -> (u16, String, Vec<u8>) {
    let (repository, inside) = path
        .strip_prefix("/v2/acme/")
        .and_then(|path| path.split_once('/'))
        .unwrap_or_default();
    let digest = |bytes: &[u8]| format!("sha256:{}", hex::encode(sha2::Sha256::digest(bytes)));
    let page: usize = path
        .split_once("page=")
        .map_or(0, |(_, page)| page.parse().unwrap());
    let link = |entries: usize| match page + 1 < entries {
        true => format!(
            "Link: <{}?page={}>; rel=\"next\"\r\n",
            path.split('?').next().unwrap(),
            page + 1
        ),
        false => String::new(),
    };

    match (method, inside) {
        ("GET", "") => (200, String::new(), Vec::new()),
        ("POST", "blobs/uploads/") => (
            202,
            format!("Location: /v2/acme/{repository}/blobs/uploads/1\r\n"),
            Vec::new(),
        ),
        ("PUT", upload) if upload.starts_with("blobs/uploads/1") => {
            let name = upload.split("digest=").nth(1).unwrap().replace("%3A", ":");
            assert_eq!(name, digest(&body));
            state
                .content
                .insert(format!("{repository}/blobs/{name}"), body);
            (
                201,
                format!("Location: /v2/acme/{repository}/blobs/{name}\r\n"),
                Vec::new(),
            )
        }
        ("PUT", manifest) => {
            let name = digest(&body);
            state
                .content
                .insert(format!("{repository}/{manifest}"), body.clone());
            state
                .content
                .insert(format!("{repository}/manifests/{name}"), body);
            (
                201,
                format!("Location: /v2/acme/{repository}/manifests/{name}\r\n"),
                Vec::new(),
            )
        }
        ("GET", list) if list.starts_with("tags/list") => {
            let manifests = format!("{repository}/manifests/");
            let tags: Vec<&str> = state
                .content
                .keys()
                .filter_map(|path| path.strip_prefix(&manifests))
                .filter(|tag| !tag.contains(':'))
                .collect();
            (
                200,
                link(tags.len()),
                json!({ "name": repository, "tags": tags.get(page..=page) })
                    .to_string()
                    .into_bytes(),
            )
        }
        ("GET", list) if state.has_referrers && list.starts_with("referrers/") => {
            let referrer = |(path, bytes): (&String, &Vec<u8>)| {
                let name = path
                    .strip_prefix(&format!("{repository}/manifests/"))
                    .filter(|name| name.contains(':'))?;
                let manifest: Value = serde_json::from_slice(bytes).ok()?;
                let entry = json!({ "mediaType": manifest["mediaType"], "artifactType": manifest["artifactType"], "digest": name, "size": bytes.len() });
                list.contains(manifest["subject"]["digest"].as_str()?)
                    .then_some(entry)
            };
            let all: Vec<Value> = state.content.iter().filter_map(referrer).collect();
            (
                200,
                link(all.len()),
                json!({ "schemaVersion": 2, "manifests": all.get(page..=page).unwrap_or_default() }).to_string().into_bytes(),
            )
        }
        (_, path) => match state.content.get(&format!("{repository}/{path}")) {
            Some(content) => (
                200,
                format!("Docker-Content-Digest: {}\r\n", digest(content)),
                content.clone(),
            ),
            None => (404, String::new(), Vec::new()),
        },
    }
}
