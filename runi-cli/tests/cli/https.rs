//! The CAs that HTTPS clients trust, and how they treat proxies and redirects.

use crate::support::{CommandResult, Space};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

/// An HTTPS server with a self-signed certificate.
struct PrivateServer {
    url: String,
    certificate_pem: String,
    request_lines: Receiver<String>,
}

impl PrivateServer {
    fn start(status: &'static str) -> Self {
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
        let config =
            ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![identity.cert.der().clone()], key.into())
                .map(Arc::new)
                .unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let (sender, request_lines) = channel();
        std::thread::spawn(move || {
            for socket in listener.incoming() {
                let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
                let mut stream = StreamOwned::new(connection, socket.unwrap());
                if let Ok(line) = read_request(&mut stream) {
                    let headers = "location: /moved\r\ncontent-length: 0\r\nconnection: close";
                    let _ = sender.send(line);
                    let _ = write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\n\r\n");
                }
            }
        });

        Self {
            url,
            certificate_pem: identity.cert.pem(),
            request_lines,
        }
    }

    /// Runs a scenario that sends an alert to this server. Returns the delivery error, if any.
    fn alert(&self, variables: &[(&str, &str)]) -> Option<String> {
        let tags = format!(
            "  @alert(on=invalid, to=\"{}/hook\")\n  @sink(type=json",
            self.url
        );
        let space = Space::rows_with("id,name\n1,a\nx,b\n", &[("  @sink(type=json", &tags)]);
        space.write("ca.pem", &self.certificate_pem);

        let output = space
            .command(&["run"])
            .envs(variables.iter().copied())
            .output();
        CommandResult::new(output.unwrap(), &["run"]).exits(0);
        space.records()[0]["alerts"][0]["error"]
            .as_str()
            .map(str::to_owned)
    }

    fn requests(&self) -> Vec<String> {
        self.request_lines.try_iter().collect()
    }
}

/// Consumes a request and returns its first line.
fn read_request(stream: impl Read) -> io::Result<String> {
    let mut reader = BufReader::new(stream);
    let head = reader
        .by_ref()
        .lines()
        .take_while(|line| !line.as_ref().is_ok_and(String::is_empty))
        .collect::<io::Result<Vec<_>>>()?;

    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink())?;
    Ok(head.into_iter().next().unwrap_or_default())
}

const TRUST: (&str, &str) = ("SSL_CERT_FILE", "ca.pem");
const ALERT: &str = "POST /hook HTTP/1.1";

#[test]
fn alerts_and_traces_trust_the_same_private_ca() {
    let server = PrivateServer::start("200 OK");
    let variables = [
        TRUST,
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &server.url),
        ("RUNI_TELEMETRY_WAIT", "60"),
    ];
    assert_eq!(server.alert(&variables), None);

    let requests = server.requests();
    for expected in [ALERT, "POST /v1/traces HTTP/1.1"] {
        assert!(requests.contains(&expected.to_owned()), "{requests:?}");
    }
}

#[test]
fn an_untrusted_server_gets_no_alert() {
    let server = PrivateServer::start("200 OK");
    assert!(server.alert(&[]).unwrap().contains("certificate"));
    assert!(server.requests().is_empty());
}

#[test]
fn a_redirected_alert_is_reported_as_undelivered() {
    let server = PrivateServer::start("302 Found");
    assert!(server.alert(&[TRUST]).unwrap().contains("302"));
    assert_eq!(server.requests(), [ALERT]);
}

#[test]
fn a_loopback_webhook_bypasses_the_proxy() {
    let server = PrivateServer::start("200 OK");
    let variables = [
        TRUST,
        ("HTTPS_PROXY", "http://127.0.0.1:9"),
        ("NO_PROXY", "example.com"),
    ];
    assert_eq!(server.alert(&variables), None);
    assert_eq!(server.requests(), [ALERT]);
}
