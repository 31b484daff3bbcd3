//! Accepts connections, and passes each call to its service. Members that do not lead pass calls on to the leader.

use crate::access::{self, Caller, FORWARDED, UPLOAD};
use crate::api::{AgentsService, ClusterService, LoginsService, MachinesService};
use crate::barn::PREFIX;
use crate::cluster::Cluster;
use crate::dashboard;
use crate::identity::{Identity, Owner};
use crate::limits::{Counted, Limits};
use crate::rest;
use http::header::CONNECTION;
use http::{HeaderValue, Method, Request, Response, Version};
use hyper::body::Body as _;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use runi_api::v1::agents_server::AgentsServer;
use runi_api::v1::cluster_server::ClusterServer;
use runi_api::v1::logins_server::LoginsServer;
use runi_api::v1::machines_server::MachinesServer;
use runi_api::{DESCRIPTORS, MAX_JOB, MAX_MESSAGE};
use runi_model::error::with_causes;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;

/// After twice this time without an answer, a machine is gone.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The same for people. A command does not answer while it builds or tests a workspace.
const PATIENT: Duration = Duration::from_secs(1800);
/// How long a call waits for a new leader. An election takes about a second.
const ELECTION: Duration = Duration::from_secs(3);
/// How long a client may take to agree on the encryption, and then to make its first call.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) cluster: Cluster,
    people: ClusterServer<ClusterService>,
    agents: AgentsServer<AgentsService>,
    logins: LoginsServer<LoginsService>,
    machines: MachinesServer<MachinesService>,
    limits: Arc<Limits>,
}

/// How long a call may take until its answer begins.
const CALL: Duration = Duration::from_secs(300);

/// Serves until the process ends.
pub(crate) async fn serve(
    listener: TcpListener,
    cluster: Cluster,
    limits: Arc<Limits>,
    certify: impl Fn() -> io::Result<Identity>,
) -> io::Result<()> {
    let identity = Arc::clone(&cluster.identity);
    let mut acceptor = TlsAcceptor::from(Arc::new(cluster.identity.server_config()?));
    let services = Services {
        people: ClusterServer::new(ClusterService(cluster.clone()))
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE),
        agents: AgentsServer::new(AgentsService(cluster.clone()))
            .max_decoding_message_size(2 * MAX_JOB + (1 << 20))
            .max_encoding_message_size(MAX_MESSAGE),
        logins: LoginsServer::new(LoginsService(cluster.clone())),
        machines: MachinesServer::new(MachinesService(cluster.clone())),
        limits: Arc::clone(&limits),
        cluster,
    };
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let Some(counted) = limits.connect(peer.ip()) else {
                    tracing::debug!(address = %peer.ip(), "refused a connection, because this address has too many");
                    continue;
                };
                if identity.is_old() {
                    let renewed = certify().and_then(|new| {
                        identity.replace(&new);
                        identity.server_config()
                    });
                    match renewed {
                        Ok(config) => acceptor = TlsAcceptor::from(Arc::new(config)),
                        Err(error) => {
                            tracing::warn!(%error, "this member cannot renew its certificate")
                        }
                    }
                }
                let (acceptor, services) = (acceptor.clone(), services.clone());
                tokio::spawn(async move {
                    if let Err(error) =
                        connection(stream, peer.ip(), counted, &acceptor, services).await
                    {
                        tracing::debug!(%error, "a connection has ended");
                    }
                });
            }
            // Such as too many open files. Others may close theirs.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn connection(
    stream: TcpStream,
    address: IpAddr,
    counted: Counted,
    acceptor: &TlsAcceptor,
    services: Services,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = tokio::time::timeout(HANDSHAKE, acceptor.accept(stream)).await??;
    let certificate = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(|chain| chain.first());
    let owner = certificate.map(Owner::of).unwrap_or_default();
    // The limits are for people and programs, not for the machines of the cluster.
    let _counted = Some(counted).filter(|_| owner.machine.is_none());
    let keep_alive = if owner.machine.is_some() {
        KEEP_ALIVE
    } else {
        PATIENT
    };
    let called = Arc::new(Notify::new());
    let first = Arc::clone(&called);
    let service = hyper::service::service_fn(move |request| {
        called.notify_one();
        call(services.clone(), owner.clone(), address, request)
    });
    let mut server = auto::Builder::new(TokioExecutor::new());
    server
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HANDSHAKE);
    server
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(keep_alive)
        .keep_alive_timeout(keep_alive);
    let mut serving = std::pin::pin!(server.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        served = &mut serving => return served.map_err(io::Error::other),
        called = tokio::time::timeout(HANDSHAKE, first.notified()) => called?,
    }
    serving.await.map_err(io::Error::other)
}

async fn call(
    services: Services,
    owner: Owner,
    address: IpAddr,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let (is_head, has_body) = (
        request.method() == Method::HEAD,
        !request.body().is_end_stream(),
    );
    let is_old = request.version() < Version::HTTP_2;
    let request = request.map(Body::new);
    let mut response = match dashboard::is_for_it(&request) {
        true => dashboard::answer(services, address, request).await,
        false => answer(services, owner, address, request).await?,
    };
    if is_old && has_body && !response.status().is_success() {
        // Perhaps nobody has read the body, and then this connection cannot be used again.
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

/// Checks who calls, and answers.
pub(crate) async fn answer(
    services: Services,
    owner: Owner,
    address: IpAddr,
    mut request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    let path = request.uri().path().to_owned();
    let is_grpc = request
        .headers()
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    let refuse = |refused: &Status| {
        if is_grpc {
            refused.clone().into_http()
        } else {
            rest::refuse(refused)
        }
    };
    // Otherwise, it could refuse a new token, or accept a revoked one.
    if services.cluster.barn.is_new_leader()
        && access::FOR_LEADER
            .iter()
            .any(|start| path.starts_with(start))
        && let Err(error) = services.cluster.barn.catch_up().await
    {
        return Ok(refuse(&error.into()));
    }
    let checked = access::check(&services.cluster, &path, request.headers(), &owner);
    let counted = match &checked {
        Ok(caller) if caller.is_unchecked() => services.limits.check_address(address),
        _ if owner.machine.is_some() => Ok(()),
        Ok(caller) if !caller.name.is_empty() => services.limits.check_account(&caller.name),
        Ok(_) | Err(_) => services.limits.check_address(address),
    };
    let caller = match counted.and(checked) {
        Ok(caller) => caller,
        Err(refused) => return Ok(refuse(&refused)),
    };
    if path.starts_with(PREFIX) {
        return services.cluster.barn.service().oneshot(request).await;
    }
    let is_upload = UPLOAD.contains(&path.as_str());
    if is_upload && !services.cluster.has_any_role(&caller).unwrap_or(false) {
        return Ok(refuse(&Status::permission_denied(format!(
            "`{}` has no role in any herd that can `read:runs`",
            caller.name
        ))));
    }
    let (is_known, uploader) = (!caller.name.is_empty(), caller.name.clone());
    request.extensions_mut().insert(caller);
    let answer = async {
        let _place = if is_upload {
            services.limits.upload(&uploader).await
        } else {
            None
        };
        if is_grpc {
            grpc(services, request).await
        } else {
            Ok(rest::answer(services, request).await)
        }
    };
    // Whoever sends a request slowly must not keep others out.
    let limit = if is_known { CALL } else { HANDSHAKE };
    tokio::time::timeout(limit, answer)
        .await
        .unwrap_or_else(|_| {
            Ok(refuse(&Status::deadline_exceeded(
                "the call has taken too long",
            )))
        })
}

/// Passes a gRPC call to its service, on this member or on the leader.
pub(crate) async fn grpc(
    services: Services,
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
                    .is_some_and(Caller::is_unchecked) =>
            {
                return Ok(Status::unavailable(
                    "this member has just become the leader; try again",
                )
                .into_http());
            }
            Ok(None) => {}
            Ok(Some(leader)) => {
                return Ok(forward(&services.cluster, request, &leader)
                    .await
                    .unwrap_or_else(Status::into_http));
            }
            Err(refused) => return Ok(refused.into_http()),
        }
    }
    match service.as_str() {
        "runi.v1.Cluster" => services.people.oneshot(request).await,
        "runi.v1.Agents" => services.agents.oneshot(request).await,
        "runi.v1.Logins" => services.logins.oneshot(request).await,
        "runi.v1.Machines" => services.machines.oneshot(request).await,
        "grpc.reflection.v1.ServerReflection" => {
            // Tells clients which calls there are.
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

/// The address of the leader. `None` if this member leads. Waits while the members elect one.
pub(crate) async fn leader(
    cluster: &Cluster,
    was_forwarded: bool,
) -> Result<Option<String>, Status> {
    let start = Instant::now();
    loop {
        if cluster.barn.leads() {
            return Ok(None);
        }
        let members = cluster.barn.members();
        let other = members
            .leader
            .filter(|leader| *leader != members.own)
            .and_then(|leader| members.addresses.get(&leader).cloned());
        match other {
            // A call is passed on only once. The leader has changed meanwhile, and the caller tries again.
            Some(other) if !was_forwarded => return Ok(Some(other)),
            _ if !was_forwarded && start.elapsed() < ELECTION => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            _ => {
                return Err(Status::unavailable(
                    "the cluster has no leader at the moment: more than half of its members have to be there",
                ));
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
    let header = caller
        .to_header()
        .ok_or_else(|| Status::internal("the name of the caller cannot be passed on"))?;
    request.headers_mut().insert(FORWARDED, header);
    let channel = cluster.leader_channel(leader, &caller)?;
    channel.oneshot(request).await.map_err(|error| {
        Status::unavailable(format!(
            "the leader cannot be reached: {}",
            with_causes(&error)
        ))
    })
}
