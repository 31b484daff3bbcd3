//! The Raft transport: votes, log entries and snapshots as `postcard` messages over gRPC with mTLS.

use super::RaftTypes;
use super::disk_status::DiskStatus;
use super::format::FORMAT;
use super::snapshot::SnapshotFile;
use super::tls::NodeIdentity;
use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http::uri::PathAndQuery;
use openraft::BasicNode;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use runi_api::MAX_MESSAGE;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status};

/// The path prefix of all Raft RPCs.
pub(crate) const RAFT_PATH_PREFIX: &str = "/runi.servers/";
pub(super) const APPEND: &str = "/runi.servers/append";
pub(super) const APPEND_STREAM: &str = "/runi.servers/append-stream";
pub(super) const VOTE: &str = "/runi.servers/vote";
pub(super) const PRE_VOTE: &str = "/runi.servers/pre-vote";
pub(super) const SNAPSHOT: &str = "/runi.servers/snapshot";
pub(super) const TRANSFER: &str = "/runi.servers/transfer";
pub(super) const DISK_STATUS: &str = "/runi.servers/room";
pub(crate) const ADMIT: &str = "/runi.servers/admit";

/// The header with the Raft id of the target server.
pub(super) const TARGET: &str = "runi-server";
/// The header with the wire format version.
pub(super) const SENT_FORMAT: &str = "runi-format";

/// The timeout for a disk status request.
const DISK_STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// The file name prefix of partially received snapshots.
pub(super) const RECEIVED: &str = "received-";

/// A gRPC codec that passes bytes through.
#[derive(Clone, Default)]
pub(super) struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let length = buffer.remaining();
        Ok(Some(buffer.copy_to_bytes(length)))
    }
}

pub(super) fn encode(value: &impl Serialize) -> Result<Bytes, Status> {
    postcard::to_stdvec(value)
        .map(Bytes::from)
        .map_err(internal)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Status> {
    postcard::from_bytes(bytes).map_err(internal)
}

pub(super) fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

pub(super) fn unavailable(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

fn with_format<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(SENT_FORMAT, FORMAT.into());
    request
}

fn unreachable(error: Status) -> Unreachable<RaftTypes> {
    Unreachable::new(&error)
}

/// The current server addresses. openraft keeps its clients even when an address changes.
#[derive(Clone, Default)]
pub(super) struct PeerAddresses(Arc<Mutex<BTreeMap<u64, String>>>);

impl PeerAddresses {
    pub(super) fn set(&self, id: u64, address: &str) {
        runi_model::lock(&self.0).insert(id, address.to_owned());
    }

    fn get(&self, id: u64) -> Option<String> {
        runi_model::lock(&self.0).get(&id).cloned()
    }
}

/// Opens connections to other servers.
#[derive(Clone)]
pub(super) struct PeerNetwork {
    pub identity: Arc<NodeIdentity>,
    pub addresses: PeerAddresses,
}

impl RaftNetworkFactory<RaftTypes> for PeerNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, id: u64, node: &BasicNode) -> PeerClient {
        self.peer(id, &node.addr)
    }
}

impl PeerNetwork {
    pub(super) fn peer(&self, id: u64, address: &str) -> PeerClient {
        PeerClient {
            id,
            address: address.to_owned(),
            identity: Arc::clone(&self.identity),
            addresses: self.addresses.clone(),
            since: SystemTime::UNIX_EPOCH,
            connection: None,
        }
    }
}

/// A client for one peer.
pub(super) struct PeerClient {
    id: u64,
    address: String,
    identity: Arc<NodeIdentity>,
    addresses: PeerAddresses,
    /// The issue time of the certificate that the connection uses.
    since: SystemTime,
    connection: Option<Grpc<Channel>>,
}

impl PeerClient {
    pub(super) async fn disk_status(&mut self) -> DiskStatus {
        match self
            .call(DISK_STATUS, &(), RPCOption::new(DISK_STATUS_TIMEOUT))
            .await
        {
            Ok(true) => DiskStatus::Enough,
            Ok(false) => DiskStatus::Full,
            Err(_) => DiskStatus::Unreachable,
        }
    }

    async fn ready(&mut self) -> Result<&mut Grpc<Channel>, Status> {
        if let Some(address) = self
            .addresses
            .get(self.id)
            .filter(|address| *address != self.address)
        {
            (self.address, self.connection) = (address, None);
        }
        if self.connection.is_none() || self.since != self.identity.since() {
            self.since = self.identity.since();
            let channel = self.identity.channel(&self.address).map_err(unavailable)?;
            self.connection = Some(Grpc::new(channel).max_decoding_message_size(MAX_MESSAGE));
        }
        let grpc = self
            .connection
            .as_mut()
            .ok_or_else(|| unavailable("not connected"))?;
        grpc.ready().await.map_err(unavailable)?;
        Ok(grpc)
    }

    /// Tags a request with the target's id, because another server may have taken over its address.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = with_format(message);
        request.metadata_mut().insert(TARGET, self.id.into());
        request
    }

    async fn call<A: Serialize, B: DeserializeOwned>(
        &mut self,
        path: &'static str,
        message: &A,
        option: RPCOption,
    ) -> Result<B, RPCError<RaftTypes>> {
        let call = async {
            let request = self.request(encode(message)?);
            let response = self
                .ready()
                .await?
                .unary(request, PathAndQuery::from_static(path), BytesCodec)
                .await?;
            decode(&response.into_inner())
        };
        let response = tokio::time::timeout(option.soft_ttl(), call).await;
        response
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out")))
            .map_err(|error| unreachable(error).into())
    }
}

type AppendResults<'s> = BoxStream<'s, Result<StreamAppendResult<RaftTypes>, RPCError<RaftTypes>>>;

impl RaftNetworkV2<RaftTypes> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.call(APPEND, &request, option).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.call(VOTE, &request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.call(PRE_VOTE, &request, option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.call(TRANSFER, &request, option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<RaftTypes>>>
    where
        S: Stream<Item = AppendEntriesRequest<RaftTypes>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // openraft waits between attempts inside `input`. Without reading it first, a dead
            // server is called thousands of times a second.
            let Some(first) = input.next().await else {
                return Ok(futures::stream::empty().boxed());
            };

            let input = futures::stream::iter([first])
                .chain(input)
                .filter_map(|request| async move { encode(&request).ok() });
            let request = self.request(input);
            let call = async {
                self.ready()
                    .await?
                    .streaming(
                        request,
                        PathAndQuery::from_static(APPEND_STREAM),
                        BytesCodec,
                    )
                    .await
            };

            let responses = call
                .await
                .map_err(|error| RPCError::from(unreachable(error)))?
                .into_inner();
            Ok(responses
                .map(|response| {
                    response
                        .and_then(|bytes| decode(&bytes))
                        .map_err(|error| unreachable(error).into())
                })
                .boxed())
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<RaftTypes>,
        snapshot: SnapshotOf<RaftTypes, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let send = async {
            let header = encode(&(vote, snapshot.meta))?;
            // A read error truncates the snapshot, which the receiver detects.
            let parts = snapshot
                .snapshot
                .parts()?
                .filter_map(|part| async { part.ok() });
            let request = self.request(futures::stream::iter([header]).chain(parts));
            let response = self
                .ready()
                .await?
                .client_streaming(request, PathAndQuery::from_static(SNAPSHOT), BytesCodec)
                .await?;
            decode(&response.into_inner())
        };

        tokio::select! {
            response = tokio::time::timeout(option.hard_ttl(), send) => {
                response
                    .unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out")))
                    .map_err(|error| unreachable(error).into())
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

/// Asks a peer to admit this server to the Raft group.
pub(super) async fn request_admission(
    identity: &NodeIdentity,
    address: &str,
    id: u64,
    own: &str,
) -> Result<(), Status> {
    let mut grpc = Grpc::new(identity.channel(address).map_err(unavailable)?);
    grpc.ready().await.map_err(unavailable)?;
    let message = encode(&(id, own))?;
    grpc.unary(
        with_format(message),
        PathAndQuery::from_static(ADMIT),
        BytesCodec,
    )
    .await
    .map(drop)
}
