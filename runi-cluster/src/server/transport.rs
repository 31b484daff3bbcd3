//! Accepts TLS connections and routes requests. Followers forward API calls to the leader.

use super::access::{self, FORWARDED, UPLOAD};
use super::api::{AgentsService, ClusterService, LoginsService, NodesService};
use super::certificates::ServerCertificates;
use super::cluster::Cluster;
use super::limits::{ConnectionPermit, RequestLimits};
use super::{dashboard, rest};
use crate::auth::caller::Caller;
use crate::store::tls::Peer;
use crate::store::{BarnError, RAFT_PATH_PREFIX};
use http::header::CONNECTION;
use http::{HeaderValue, Method, Request, Response, Version};
use hyper::body::{Body as _, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use runi_api::v1::agents_server::AgentsServer;
use runi_api::v1::cluster_server::ClusterServer;
use runi_api::v1::logins_server::LoginsServer;
use runi_api::v1::nodes_server::NodesServer;
use runi_api::{DESCRIPTORS, MAX_JOB, MAX_MESSAGE, leader_unavailable};
use runi_model::error::with_causes;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::LazyConfigAcceptor;
use tonic::Status;
use tonic::body::Body;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tower::ServiceExt;

/// The HTTP/2 keep-alive interval and timeout for nodes.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Much longer for clients, because the CLI does not respond to pings while it builds a workspace.
const CLIENT_KEEP_ALIVE: Duration = Duration::from_secs(1800);
/// How long a call waits for a new leader. An election takes about a second.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for the TLS handshake, and again for the first request.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct GrpcServices {
    pub(crate) cluster: Cluster,
    public_api: ClusterServer<ClusterService>,
    agents: AgentsServer<AgentsService>,
    logins: LoginsServer<LoginsService>,
    nodes: NodesServer<NodesService>,
    health: HealthServer<HealthService>,
    limits: Arc<RequestLimits>,
}

/// How often the health status and the access of connected servers are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout until a response begins.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// Serves until the process ends.
pub(crate) async fn serve(
    listener: TcpListener,
    cluster: Cluster,
    limits: Arc<RequestLimits>,
    certificates: Arc<ServerCertificates>,
) {
    let reporter = HealthReporter::new();
    tokio::spawn(report_health(cluster.clone(), reporter.clone()));
    let services = GrpcServices {
        public_api: ClusterServer::new(ClusterService(cluster.clone()))
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE),
        agents: AgentsServer::new(AgentsService(cluster.clone()))
            .max_decoding_message_size(2 * MAX_JOB + (1 << 20))
            .max_encoding_message_size(MAX_MESSAGE),
        logins: LoginsServer::new(LoginsService(cluster.clone())),
        nodes: NodesServer::new(NodesService(cluster.clone())),
        health: HealthServer::new(HealthService::from_health_reporter(reporter)),
        limits: Arc::clone(&limits),
        cluster,
    };

    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let Some(counted) = limits.connect(peer.ip()) else {
                    tracing::debug!(address = %peer.ip(), "rejected a connection: too many from this address");
                    continue;
                };

                let (certificates, services) = (Arc::clone(&certificates), services.clone());
                tokio::spawn(async move {
                    if let Err(error) =
                        connection(stream, peer.ip(), counted, &certificates, services).await
                    {
                        tracing::debug!(%error, "connection closed");
                    }
                });
            }
            // For example, the file descriptor limit was reached. Retry after a delay.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// A server is healthy if it can serve calls or forward them to a leader.
async fn report_health(cluster: Cluster, reporter: HealthReporter) {
    let (barn, mut reported) = (&cluster.barn, None);
    loop {
        let status = if barn.has_leader() && !barn.is_stale_replica() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        if reported.replace(status) != Some(status) {
            for service in ["", runi_api::v1::cluster_server::SERVICE_NAME] {
                reporter.set_service_status(service, status).await;
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns once a peer that was a server is no longer one. A Raft stream is authorized only when it
/// opens, so its connection has to end.
async fn loses_access(cluster: &Cluster, peer: Option<&Peer>) {
    let is_server = |peer: &Peer| cluster.membership.is_raft_peer(peer).unwrap_or(true);
    let Some(peer) = peer.filter(|peer| is_server(peer)) else {
        return std::future::pending().await;
    };
    while is_server(peer) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn connection(
    stream: TcpStream,
    address: IpAddr,
    counted: ConnectionPermit,
    certificates: &ServerCertificates,
    services: GrpcServices,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let handshake = async {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let config = certificates.config_for(start.client_hello().server_name());
        start.into_stream(config.map_err(io::Error::other)?).await
    };
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??;
    let peer = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(Peer::from_chain);

    // Nodes are exempt from the connection limit.
    let cluster = services.cluster.clone();
    let is_node = is_node(&cluster, peer.as_ref());
    let _counted = Some(counted).filter(|_| !is_node);
    let keep_alive = if is_node {
        KEEP_ALIVE
    } else {
        CLIENT_KEEP_ALIVE
    };

    let called = Arc::new(Notify::new());
    let first = Arc::clone(&called);
    let caller = peer.clone();
    let service = hyper::service::service_fn(move |request| {
        called.notify_one();
        call(services.clone(), caller.clone(), address, request)
    });

    let mut server = auto::Builder::new(TokioExecutor::new());
    server
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HANDSHAKE_TIMEOUT);
    server
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(keep_alive)
        .keep_alive_timeout(keep_alive);

    let stays_idle = async {
        if tokio::time::timeout(HANDSHAKE_TIMEOUT, first.notified())
            .await
            .is_ok()
        {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        served = server.serve_connection(TokioIo::new(stream), service) => served.map_err(io::Error::other),
        () = stays_idle => Err(io::ErrorKind::TimedOut.into()),
        () = loses_access(&cluster, peer.as_ref()) => Ok(()),
    }
}

/// Whether a peer is a node of this cluster. Anyone can present a certificate.
fn is_node(cluster: &Cluster, peer: Option<&Peer>) -> bool {
    let membership = &cluster.membership;
    peer.is_some_and(|peer| {
        membership
            .authenticate(peer)
            .is_ok_and(|node| node.is_some())
            || membership.is_raft_peer(peer).unwrap_or(false)
    })
}

async fn call(
    services: GrpcServices,
    peer: Option<Peer>,
    address: IpAddr,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let is_head = request.method() == Method::HEAD;
    let has_body = !request.body().is_end_stream();
    let is_http1 = request.version() < Version::HTTP_2;

    let request = request.map(Body::new);
    let mut response = match dashboard::handles(&request) {
        true => dashboard::handle(services, address, request).await,
        false => handle(services, peer, address, request).await?,
    };

    if is_http1 && has_body && !response.status().is_success() {
        // The request body may be unread, in which case the connection cannot be reused.
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(if is_head {
        response.map(|_| Body::empty())
    } else {
        response
    })
}

/// Authenticates, rate-limits and routes a request.
pub(crate) async fn handle(
    services: GrpcServices,
    peer: Option<Peer>,
    address: IpAddr,
    mut request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    let path = request.uri().path().to_owned();
    let is_grpc = request
        .headers()
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    let reject = |rejection: &Status| {
        if is_grpc {
            rejection.clone().into_http()
        } else {
            rest::reject(rejection)
        }
    };

    // A new leader must catch up first, or it could reject a new token or accept a revoked one.
    if services.cluster.barn.is_new_leader()
        && access::LEADER_PATHS
            .iter()
            .any(|start| path.starts_with(start))
        && let Err(error) = services.cluster.barn.catch_up().await
    {
        return Ok(reject(&error.into()));
    }

    let checked = access::check(&services.cluster, &path, request.headers(), peer.as_ref());
    let counted = match &checked {
        Ok(caller) if caller.is_unchecked => services.limits.check_address(address),
        Ok(caller) if caller.agent.is_some() || path.starts_with(RAFT_PATH_PREFIX) => Ok(()),
        _ if is_node(&services.cluster, peer.as_ref()) => Ok(()),
        Ok(caller) if !caller.name.is_empty() => services.limits.check_account(&caller.name),
        Ok(_) | Err(_) => services.limits.check_address(address),
    };
    let caller = match counted.and(checked) {
        Ok(caller) => caller,
        Err(rejection) => return Ok(reject(&rejection)),
    };

    if path.starts_with(RAFT_PATH_PREFIX) {
        return services.cluster.barn.service().oneshot(request).await;
    }

    let is_upload = UPLOAD.contains(&path.as_str());
    if is_upload && !services.cluster.auth.has_any_role(&caller).unwrap_or(false) {
        return Ok(reject(&Status::permission_denied(format!(
            "`{}` has no role in any herd that can `read:runs`; an administrator makes the first \
             deployment of a herd",
            caller.name
        ))));
    }

    let (is_authenticated, uploader) = (!caller.name.is_empty(), caller.name.clone());
    request.extensions_mut().insert(caller);
    let response = async {
        let _upload_permit = if is_upload {
            services.limits.upload(&uploader).await
        } else {
            None
        };
        if is_grpc {
            grpc(services, request).await
        } else {
            Ok(rest::handle(services, request).await)
        }
    };

    // Slow clients must not hold resources indefinitely.
    let limit = if is_authenticated {
        REQUEST_TIMEOUT
    } else {
        HANDSHAKE_TIMEOUT
    };
    tokio::time::timeout(limit, response)
        .await
        .unwrap_or_else(|_| Ok(reject(&Status::deadline_exceeded("the request timed out"))))
}

/// Passes a gRPC call to its service, on this server or on the leader.
pub(crate) async fn grpc(
    services: GrpcServices,
    request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    let service = request
        .uri()
        .path()
        .split('/')
        .nth(1)
        .unwrap_or_default()
        .to_owned();

    if service.starts_with("runi.") {
        match leader(&services.cluster, request.headers().contains_key(FORWARDED)).await {
            Ok(None)
                if request
                    .extensions()
                    .get::<Caller>()
                    .is_some_and(|caller| caller.is_unchecked) =>
            {
                return Ok(
                    leader_unavailable("this server has just become the leader; try again")
                        .into_http(),
                );
            }
            Ok(None) => {}
            Ok(Some(leader)) => {
                return Ok(forward(&services.cluster, request, &leader)
                    .await
                    .unwrap_or_else(Status::into_http));
            }
            Err(rejection) => return Ok(rejection.into_http()),
        }
    }

    match service.as_str() {
        "runi.v1.Cluster" => services.public_api.oneshot(request).await,
        "runi.v1.Agents" => services.agents.oneshot(request).await,
        "runi.v1.Logins" => services.logins.oneshot(request).await,
        "runi.v1.Nodes" => services.nodes.oneshot(request).await,
        "grpc.health.v1.Health" => services.health.oneshot(request).await,
        "grpc.reflection.v1.ServerReflection" => {
            let builder = tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(DESCRIPTORS);
            match builder.build_v1() {
                Ok(service) => service.oneshot(request).await,
                Err(error) => Ok(Status::internal(error.to_string()).into_http()),
            }
        }
        _ => Ok(Status::unimplemented(format!("there is no service `{service}`")).into_http()),
    }
}

/// The leader's address, or `None` if this server is the leader. Waits for a pending election.
pub(crate) async fn leader(
    cluster: &Cluster,
    was_forwarded: bool,
) -> Result<Option<String>, Status> {
    let start = Instant::now();
    loop {
        if cluster.barn.is_leader() {
            return Ok(None);
        }

        let servers = cluster.barn.servers();
        let other = servers
            .leader
            .filter(|leader| *leader != servers.own)
            .and_then(|leader| servers.addresses.get(&leader).cloned());
        match other {
            // A call is forwarded at most once. If the leader has changed since, the client
            // retries.
            Some(other) if !was_forwarded => return Ok(Some(other)),
            _ if !was_forwarded && start.elapsed() < ELECTION_TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            _ => {
                return Err(BarnError::Unavailable.into());
            }
        }
    }
}

async fn forward(
    cluster: &Cluster,
    mut request: Request<Body>,
    leader: &str,
) -> Result<Response<Body>, Status> {
    let caller = request
        .extensions()
        .get::<Caller>()
        .cloned()
        .unwrap_or_default();
    request
        .headers_mut()
        .insert(FORWARDED, HeaderValue::from_static("1"));
    let channel = cluster.leader_channel(leader, &caller)?;
    channel.oneshot(request).await.map_err(|error| {
        leader_unavailable(format!(
            "the leader is unreachable: {}",
            with_causes(&error)
        ))
    })
}
