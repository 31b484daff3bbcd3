//! Calls a cluster of Runi or etcd as often as it answers, and prints how often that is, and how
//! long the calls take, as JSON.
//!
//! ```text
//! load KIND ADDRESSES CLIENTS SECONDS [CREDENTIALS]
//! load agents TOKEN AGENTS RUNS
//!
//! load runi-put 127.0.0.1:7411 16 5 ~/.local/state/runi/clusters/local.json
//! load etcd-read 127.0.0.1:2379,127.0.0.1:2389 16 5
//! ```
//!
//! A put stores 256 bytes, and a read sees all earlier puts. Each client has a connection of its
//! own, and makes one call at a time. If a call fails, the client repeats it at the next address.
//! Its time is that until it succeeds, so `max_ms` is the longest time without a leader.
//!
//! `agents` joins a cluster with simulated agents, prints `ready`, waits until they have got this
//! number of runs, and prints how many there were per second.
#![allow(clippy::print_stdout)] // This is a program.

use futures::{StreamExt, TryStreamExt, stream};
use http::uri::PathAndQuery;
use runi_api::v1::agents_client::AgentsClient;
use runi_api::v1::nodes_client::NodesClient;
use runi_api::v1::{
    CheckAccessRequest, JoinRequest, RegisterRequest, Resources, SetSecretRequest, order,
};
use runi_api::{Credentials, JoinToken, SERVER_NAME, connect, secure_channel};
use serde_json::json;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::{Barrier, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::client::Grpc;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

const VALUE: [u8; 256] = [b'x'; 256];
/// How many names each client writes.
const NAMES: usize = 1000;
/// How long a client waits for an answer before it tries the next address.
const ATTEMPT: Duration = Duration::from_millis(500);
/// After this time without a success, a client gives up.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How many calls have failed.
static REPEATED: AtomicUsize = AtomicUsize::new(0);

/// `PutRequest` of etcd. Without a value, it is a `RangeRequest` for one key.
#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

enum Client {
    Runi(runi_api::Client),
    Etcd(Grpc<Channel>),
}

impl Client {
    /// `credentials` is the content of a file of `runi cluster auth add`. etcd needs only the
    /// certificate in it, and without credentials no encryption.
    fn new(
        kind: &str,
        address: &str,
        credentials: Option<&serde_json::Value>,
    ) -> Result<Self, Box<dyn Error>> {
        let text = |name: &str| {
            credentials
                .and_then(|file| file[name].as_str())
                .unwrap_or_default()
                .to_owned()
        };
        let (authority, token) = (text("authority"), text("token"));
        Ok(match kind.starts_with("runi") {
            true => Self::Runi(connect(&Credentials {
                address: address.to_owned(),
                authority,
                token,
            })?),
            false if authority.is_empty() => Self::Etcd(Grpc::new(
                Endpoint::from_shared(format!("http://{address}"))?.connect_lazy(),
            )),
            false => Self::Etcd(Grpc::new(secure_channel(address, &authority)?)),
        })
    }

    async fn call(&mut self, is_put: bool, name: String) -> Result<(), Status> {
        let herd = "load".to_owned();
        match self {
            Self::Runi(client) if is_put => client
                .set_secret(SetSecretRequest {
                    herd,
                    name,
                    value: VALUE.to_vec().into(),
                    force: false,
                })
                .await
                .map(drop),
            Self::Runi(client) => client
                .check_access(CheckAccessRequest {
                    action: "read".to_owned(),
                    herd,
                })
                .await
                .map(drop),
            Self::Etcd(grpc) => {
                let (path, value) = if is_put {
                    ("/etcdserverpb.KV/Put", VALUE.to_vec())
                } else {
                    ("/etcdserverpb.KV/Range", Vec::new())
                };
                grpc.ready()
                    .await
                    .map_err(|error| Status::unavailable(error.to_string()))?;
                let codec = ProstCodec::<KeyValue, ()>::default();
                grpc.unary(
                    Request::new(KeyValue {
                        key: name.into(),
                        value,
                    }),
                    PathAndQuery::from_static(path),
                    codec,
                )
                .await
                .map(drop)
            }
        }
    }
}

/// Makes a call until it succeeds.
async fn succeed(clients: &mut [Client], is_put: bool, name: &str) -> Result<(), Status> {
    let start = Instant::now();
    loop {
        let Some(client) = clients.first_mut() else {
            return Ok(());
        };
        let answer = timeout(ATTEMPT, client.call(is_put, name.to_owned())).await;
        match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time"))) {
            Err(error) if start.elapsed() > TIMEOUT => return Err(error),
            Err(_) => clients.rotate_left(1),
            Ok(()) => return Ok(()),
        }
        REPEATED.fetch_add(1, Relaxed);
        sleep(Duration::from_millis(10)).await;
    }
}

/// Returns the time of each call.
async fn drive(
    mut clients: Vec<Client>,
    is_put: bool,
    number: usize,
    time: Duration,
    all: Arc<Barrier>,
) -> Result<Vec<Duration>, Status> {
    // The first call opens the connection, and does not count.
    succeed(&mut clients, is_put, &format!("{number}-0")).await?;
    all.wait().await;
    let (begin, mut times) = (Instant::now(), Vec::new());
    while begin.elapsed() < time {
        let start = Instant::now();
        succeed(
            &mut clients,
            is_put,
            &format!("{number}-{}", times.len() % NAMES),
        )
        .await?;
        times.push(start.elapsed());
    }
    Ok(times)
}

/// Joins a cluster as an agent with 64 cores, which accepts runs and does nothing.
async fn attend(
    join_token: Arc<JoinToken>,
    name: String,
    started: mpsc::UnboundedSender<Instant>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let address = join_token
        .addresses
        .first()
        .ok_or("the token has no address")?;
    let mut nodes = NodesClient::new(secure_channel(address, &join_token.authority)?);
    let joined = nodes
        .join(JoinRequest {
            secret: join_token.secret.clone(),
            name: name.clone(),
            server: false,
            attempt: name.clone(),
        })
        .await?
        .into_inner();

    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&join_token.authority))
        .domain_name(SERVER_NAME);
    let endpoint = Endpoint::from_shared(format!("https://{address}"))?
        .tls_config(tls.identity(Identity::from_pem(joined.certificate, joined.key)))?;

    let capacity = Some(Resources {
        cpu_milli: 64_000,
        memory: 256 << 30,
        io: 0,
    });
    let request = RegisterRequest {
        name,
        capacity,
        herds: vec!["*".to_owned()],
        ..RegisterRequest::default()
    };
    let mut orders = AgentsClient::new(endpoint.connect().await?)
        .register(request)
        .await?
        .into_inner();

    tokio::spawn(async move {
        while let Ok(Some(order)) = orders.message().await {
            if let Some(order::Order::Start(_)) = order.order {
                let _ = started.send(Instant::now());
            }
        }
    });
    Ok(())
}

/// Returns how many runs per second `count` agents get.
async fn place(
    token: &str,
    count: usize,
    runs: usize,
) -> Result<f64, Box<dyn Error + Send + Sync>> {
    let join_token: Arc<JoinToken> = Arc::new(token.parse()?);
    let (started, mut starts) = mpsc::unbounded_channel();
    let agents = stream::iter(0..count).map(|number| {
        attend(
            Arc::clone(&join_token),
            format!("a{number}"),
            started.clone(),
        )
    });
    agents.buffer_unordered(32).try_collect::<()>().await?;
    println!("ready");
    let first = starts.recv().await.ok_or("all agents have ended")?;
    let mut last = first;
    for _ in 1..runs {
        last = starts.recv().await.ok_or("all agents have ended")?;
    }
    Ok((runs - 1) as f64 / (last - first).as_secs_f64())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [kind, token, agents, runs] = arguments.as_slice()
        && kind == "agents"
    {
        let per_second = place(token, agents.parse()?, runs.parse()?)
            .await
            .map_err(|error| error.to_string())?;
        println!("{}", json!({ "per_second": per_second }));
        return Ok(());
    }

    let [kind, addresses, clients, seconds, credentials @ ..] = arguments.as_slice() else {
        println!(
            "usage: load runi-put|runi-read|etcd-put|etcd-read ADDRESS[,ADDRESS…] CLIENTS SECONDS [CREDENTIALS]"
        );
        return Ok(());
    };

    let (clients, seconds): (usize, u64) = (clients.parse()?, seconds.parse()?);
    let credentials = credentials
        .first()
        .map(std::fs::read)
        .transpose()?
        .map(|file| serde_json::from_slice(&file))
        .transpose()?;

    let (all, mut running) = (Arc::new(Barrier::new(clients)), JoinSet::new());
    for number in 0..clients {
        let own = addresses
            .split(',')
            .map(|address| Client::new(kind, address, credentials.as_ref()))
            .collect::<Result<_, _>>()?;
        running.spawn(drive(
            own,
            kind.ends_with("put"),
            number,
            Duration::from_secs(seconds),
            Arc::clone(&all),
        ));
    }

    let mut times = Vec::new();
    while let Some(ended) = running.join_next().await {
        times.extend(ended??);
    }
    times.sort_unstable();

    let last = times.len().saturating_sub(1);
    let at = |percent: usize| {
        times
            .get(last * percent / 100)
            .map_or(0.0, |time| time.as_secs_f64() * 1000.0)
    };
    let per_second = times.len() as f64 / seconds as f64;
    let repeated = REPEATED.load(Relaxed);
    println!(
        "{}",
        json!({ "per_second": per_second, "p50_ms": at(50), "p99_ms": at(99), "max_ms": at(100), "repeated": repeated })
    );
    Ok(())
}
