//! The calls between members: votes, entries of the log, and copies of the state, as gRPC calls with messages of `postcard`.

use super::Types;
use super::room::Room;
use super::snapshot::SnapshotFile;
use crate::format::FORMAT;
use crate::identity::Identity;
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

/// How the paths of all calls begin.
pub(crate) const PREFIX: &str = "/runi.members/";
pub(super) const APPEND: &str = "/runi.members/append";
pub(super) const APPEND_STREAM: &str = "/runi.members/append-stream";
pub(super) const VOTE: &str = "/runi.members/vote";
pub(super) const PRE_VOTE: &str = "/runi.members/pre-vote";
pub(super) const SNAPSHOT: &str = "/runi.members/snapshot";
pub(super) const TRANSFER: &str = "/runi.members/transfer";
pub(super) const ROOM: &str = "/runi.members/room";
pub(crate) const ADMIT: &str = "/runi.members/admit";

/// The header with the id of the member for which a call is.
pub(super) const TARGET: &str = "runi-member";
/// The header with the format of the message.
pub(super) const SENT_FORMAT: &str = "runi-format";

/// How long a member may take to say whether it has room.
const ROOM_ANSWER: Duration = Duration::from_secs(5);

/// How the names of copies begin that are not complete yet.
pub(super) const RECEIVED: &str = "received-";

/// Messages of gRPC that are bytes already.
#[derive(Clone, Default)]
pub(super) struct Raw;

impl Codec for Raw {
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

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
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

fn unreachable(error: Status) -> Unreachable<Types> {
    Unreachable::new(&error)
}

/// The addresses of the members. openraft keeps the connections to them, although an address may change.
#[derive(Clone, Default)]
pub(super) struct Addresses(Arc<Mutex<BTreeMap<u64, String>>>);

impl Addresses {
    pub(super) fn set(&self, id: u64, address: &str) {
        runi_model::lock(&self.0).insert(id, address.to_owned());
    }

    fn get(&self, id: u64) -> Option<String> {
        runi_model::lock(&self.0).get(&id).cloned()
    }
}

/// Opens connections to other members.
#[derive(Clone)]
pub(super) struct Network {
    pub identity: Arc<Identity>,
    pub addresses: Addresses,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, node: &BasicNode) -> Peer {
        self.peer(id, &node.addr)
    }
}

impl Network {
    pub(super) fn peer(&self, id: u64, address: &str) -> Peer {
        Peer {
            id,
            address: address.to_owned(),
            identity: Arc::clone(&self.identity),
            addresses: self.addresses.clone(),
            since: SystemTime::UNIX_EPOCH,
            connection: None,
        }
    }
}

/// Another member.
pub(super) struct Peer {
    id: u64,
    address: String,
    identity: Arc<Identity>,
    addresses: Addresses,
    /// The certificate of the connection.
    since: SystemTime,
    connection: Option<Grpc<Channel>>,
}

impl Peer {
    pub(super) async fn room(&mut self) -> Room {
        match self.call(ROOM, &(), RPCOption::new(ROOM_ANSWER)).await {
            Ok(true) => Room::Enough,
            Ok(false) => Room::Full,
            Err(_) => Room::NoAnswer,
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
            .ok_or_else(|| unavailable("there is no connection"))?;
        grpc.ready().await.map_err(unavailable)?;
        Ok(grpc)
    }

    /// Says for which member a call is. Another one may have got its address.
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
    ) -> Result<B, RPCError<Types>> {
        let call = async {
            let request = self.request(encode(message)?);
            let answer = self
                .ready()
                .await?
                .unary(request, PathAndQuery::from_static(path), Raw)
                .await?;
            decode(&answer.into_inner())
        };
        let answer = tokio::time::timeout(option.soft_ttl(), call).await;
        answer
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")))
            .map_err(|error| unreachable(error).into())
    }
}

type AppendResults<'s> = BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>;

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        self.call(APPEND, &request, option).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(VOTE, &request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(PRE_VOTE, &request, option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call(TRANSFER, &request, option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // openraft waits between attempts inside of `input`. Without reading it first, a dead member is called thousands of times a second.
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
                    .streaming(request, PathAndQuery::from_static(APPEND_STREAM), Raw)
                    .await
            };
            let answers = call
                .await
                .map_err(|error| RPCError::from(unreachable(error)))?
                .into_inner();
            Ok(answers
                .map(|answer| {
                    answer
                        .and_then(|bytes| decode(&bytes))
                        .map_err(|error| unreachable(error).into())
                })
                .boxed())
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let send = async {
            let header = encode(&(vote, snapshot.meta))?;
            // After an error, the copy is incomplete, which the receiver notices.
            let parts = snapshot
                .snapshot
                .parts()?
                .filter_map(|part| async { part.ok() });
            let request = self.request(futures::stream::iter([header]).chain(parts));
            let answer = self
                .ready()
                .await?
                .client_streaming(request, PathAndQuery::from_static(SNAPSHOT), Raw)
                .await?;
            decode(&answer.into_inner())
        };
        tokio::select! {
            answer = tokio::time::timeout(option.hard_ttl(), send) => {
                answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time"))).map_err(|error| unreachable(error).into())
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

/// Asks another member to let this one take part.
pub(super) async fn ask_to_admit(
    identity: &Identity,
    address: &str,
    id: u64,
    own: &str,
) -> Result<(), Status> {
    let mut grpc = Grpc::new(identity.channel(address).map_err(unavailable)?);
    grpc.ready().await.map_err(unavailable)?;
    let message = encode(&(id, own))?;
    grpc.unary(with_format(message), PathAndQuery::from_static(ADMIT), Raw)
        .await
        .map(drop)
}
