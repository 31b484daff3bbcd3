//! A load generator for Runi and etcd clusters. It prints throughput and latency as JSON.
//!
//! ```text
//! load KIND ADDRESSES CLIENTS SECONDS [CREDENTIALS]
//! load agents TOKEN AGENTS RUNS
//! load worker TOKEN
//!
//! load runi-put 127.0.0.1:7411 16 5 ~/.local/state/runi/clusters/local.json
//! load etcd-read 127.0.0.1:2379,127.0.0.1:2389 16 5
//! ```
//!
//! A put stores 256 bytes, and reads are linearizable. Each client has its own connection and makes
//! one call at a time. A failed call is retried at the next address. Latency includes retries, so
//! `max_ms` is the longest time without a leader.
//!
//! `agents` joins a cluster with simulated agents, prints `ready`, waits until they have received
//! `RUNS` runs, and prints the runs per second. `worker` is one simulated agent that completes each run
//! at once, with a log of 2 kB, until it is killed.
#![allow(clippy::print_stdout)] // This is a program.

use futures::{StreamExt, TryStreamExt, stream};
use http::uri::PathAndQuery;
use runi_api::v1::agents_client::AgentsClient;
use runi_api::v1::nodes_client::NodesClient;
use runi_api::v1::{
    AppendLogRequest, Attempt, CheckAccessRequest, JoinRequest, Order, RegisterRequest,
    ReportEndRequest, Resources, SetSecretRequest, Start, order, run,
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
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

const VALUE: [u8; 256] = [b'x'; 256];
/// The number of distinct keys per client.
const NAMES: usize = 1000;
/// How long a client waits for a response before it tries the next address.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// After this time without a success, a client gives up.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The number of retried calls.
static RETRIES: AtomicUsize = AtomicUsize::new(0);

/// etcd's `PutRequest`. Without a value, it is a `RangeRequest` for one key.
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
    /// `credentials` is a file from `runi cluster auth add`. etcd uses only its CA certificate, and
    /// plain HTTP without it.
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
        let (ca_certificate, token) = (text("ca_certificate"), text("token"));
        Ok(match kind.starts_with("runi") {
            true => Self::Runi(connect(&Credentials {
                address: address.to_owned(),
                ca_certificate,
                token,
            })?),
            false if ca_certificate.is_empty() => Self::Etcd(Grpc::new(
                Endpoint::from_shared(format!("http://{address}"))?.connect_lazy(),
            )),
            false => Self::Etcd(Grpc::new(secure_channel(address, &ca_certificate)?)),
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
                    ..SetSecretRequest::default()
                })
                .await
                .map(drop),
            Self::Runi(client) => client
                .check_access(CheckAccessRequest {
                    action: "read".to_owned(),
                    herd,
                    ..CheckAccessRequest::default()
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

/// Retries a call until it succeeds.
async fn call_with_retries(clients: &mut [Client], is_put: bool, name: &str) -> Result<(), Status> {
    let start = Instant::now();
    loop {
        let Some(client) = clients.first_mut() else {
            return Ok(());
        };
        let response = timeout(ATTEMPT_TIMEOUT, client.call(is_put, name.to_owned())).await;
        match response.unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out"))) {
            Err(error) if start.elapsed() > TIMEOUT => return Err(error),
            Err(_) => clients.rotate_left(1),
            Ok(()) => return Ok(()),
        }
        RETRIES.fetch_add(1, Relaxed);
        sleep(Duration::from_millis(10)).await;
    }
}

/// Runs one client, and returns the latency of each call.
async fn drive(
    mut clients: Vec<Client>,
    is_put: bool,
    number: usize,
    time: Duration,
    all: Arc<Barrier>,
) -> Result<Vec<Duration>, Status> {
    // The first call opens the connection, and does not count.
    call_with_retries(&mut clients, is_put, &format!("{number}-0")).await?;
    all.wait().await;
    let (begin, mut times) = (Instant::now(), Vec::new());
    while begin.elapsed() < time {
        let start = Instant::now();
        call_with_retries(
            &mut clients,
            is_put,
            &format!("{number}-{}", times.len() % NAMES),
        )
        .await?;
        times.push(start.elapsed());
    }
    Ok(times)
}

/// Joins a cluster as an agent with 64 cores, and returns its orders.
async fn register(
    join_token: &JoinToken,
    name: String,
) -> Result<(AgentsClient<Channel>, Streaming<Order>), Box<dyn Error + Send + Sync>> {
    let address = join_token
        .addresses
        .first()
        .ok_or("the token has no address")?;
    let mut nodes = NodesClient::new(secure_channel(address, &join_token.ca_certificate)?);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let joined = nodes
        .join(JoinRequest {
            secret: join_token.secret.clone(),
            name: name.clone(),
            server: false,
            public_key: key.public_key_raw().to_vec().into(),
            recipient: String::new(),
        })
        .await?
        .into_inner();

    let chain = joined.certificate.unwrap_or_default().chain;
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&join_token.ca_certificate))
        .domain_name(SERVER_NAME);
    let endpoint = Endpoint::from_shared(format!("https://{address}"))?
        .tls_config(tls.identity(Identity::from_pem(chain, key.serialize_pem())))?;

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
    let mut client = AgentsClient::new(endpoint.connect().await?);
    let orders = client.register(request).await?.into_inner();
    Ok((client, orders))
}

async fn complete_runs(token: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (client, mut orders) = register(&token.parse()?, "worker".to_owned()).await?;
    while let Some(order) = orders.message().await? {
        let Some(order::Order::Start(Start { run: Some(run), .. })) = order.order else {
            continue;
        };

        let attempt = Some(Attempt {
            run: run.id,
            number: run.attempt,
        });
        let log = AppendLogRequest {
            attempt: attempt.clone(),
            offset: 0,
            text: "a line of the log of a run\n".repeat(75),
        };
        let end = ReportEndRequest {
            attempt,
            state: run::State::Succeeded.into(),
            ..ReportEndRequest::default()
        };

        let mut client = client.clone();
        tokio::spawn(async move {
            client.append_log(log).await?;
            client.report_end(end).await
        });
    }
    Ok(())
}

/// Simulates an agent that accepts runs and does nothing.
async fn simulate_agent(
    join_token: Arc<JoinToken>,
    name: String,
    started: mpsc::UnboundedSender<Instant>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (_, mut orders) = register(&join_token, name).await?;
    tokio::spawn(async move {
        while let Ok(Some(order)) = orders.message().await {
            if let Some(order::Order::Start(_)) = order.order {
                let _ = started.send(Instant::now());
            }
        }
    });
    Ok(())
}

/// Measures the placement throughput with `count` agents, in runs per second.
async fn measure_placement(
    token: &str,
    count: usize,
    runs: usize,
) -> Result<f64, Box<dyn Error + Send + Sync>> {
    let join_token: Arc<JoinToken> = Arc::new(token.parse()?);
    let (started, mut starts) = mpsc::unbounded_channel();
    let agents = stream::iter(0..count).map(|number| {
        simulate_agent(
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
    if let [kind, token] = arguments.as_slice()
        && kind == "worker"
    {
        return Ok(complete_runs(token)
            .await
            .map_err(|error| error.to_string())?);
    }
    if let [kind, token, agents, runs] = arguments.as_slice()
        && kind == "agents"
    {
        let per_second = measure_placement(token, agents.parse()?, runs.parse()?)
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
    let repeated = RETRIES.load(Relaxed);
    println!(
        "{}",
        json!({ "per_second": per_second, "p50_ms": at(50), "p99_ms": at(99), "max_ms": at(100), "repeated": repeated })
    );
    Ok(())
}
