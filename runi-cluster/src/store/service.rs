//! The server side of the Raft transport in [`super::peers`].

use super::disk::DiskReserve;
use super::membership::{RemovedServers, admit};
use super::peers::{
    ADMIT, APPEND, APPEND_STREAM, BytesCodec, DISK_STATUS, PRE_VOTE, RECEIVED, SENT_FORMAT,
    SNAPSHOT, TARGET, TRANSFER, VOTE, decode, encode, internal, unavailable,
};
use super::snapshot::SnapshotFile;
use super::{BarnError, Raft, RaftTypes, format, other};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use openraft::EntryPayload;
use openraft::alias::{SnapshotMetaOf, VoteOf};
use openraft::raft::AppendEntriesRequest;
use runi_api::MAX_MESSAGE;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use tokio::io::AsyncWriteExt;
use tonic::{Request, Response, Status, Streaming};

fn disk_full() -> Status {
    Status::resource_exhausted("the disk is full")
}

/// Serves Raft RPCs. The caller must have authenticated the peer as a server.
#[derive(Clone)]
pub(crate) struct RaftService {
    id: u64,
    raft: Raft,
    directory: PathBuf,
    disk: Arc<DiskReserve>,
    removed: RemovedServers,
}

type ResponseStream = BoxStream<'static, Result<Bytes, Status>>;

impl RaftService {
    pub(super) fn new(
        id: u64,
        raft: Raft,
        directory: PathBuf,
        disk: Arc<DiskReserve>,
        removed: RemovedServers,
    ) -> Self {
        Self {
            id,
            raft,
            directory,
            disk,
            removed,
        }
    }

    /// With a full disk, rejects transactions but accepts heartbeats, so that reads keep working.
    fn check_disk_space(
        &self,
        request: AppendEntriesRequest<RaftTypes>,
    ) -> Result<AppendEntriesRequest<RaftTypes>, Status> {
        let has_transactions = request
            .entries
            .iter()
            .any(|entry| matches!(entry.payload, EntryPayload::Normal(_)));
        if has_transactions && !self.disk.has_space() {
            Err(disk_full())
        } else {
            Ok(request)
        }
    }

    async fn handle(
        self,
        path: String,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        let (raft, message) = (&self.raft, request.into_inner());
        let response = match path.as_str() {
            APPEND => encode(
                &raft
                    .append_entries(self.check_disk_space(decode(&message)?)?)
                    .await
                    .map_err(internal)?,
            ),
            VOTE => encode(&raft.vote(decode(&message)?).await.map_err(internal)?),
            PRE_VOTE => encode(&raft.pre_vote(decode(&message)?).await.map_err(internal)?),
            DISK_STATUS => encode(&self.disk.has_space()),
            ADMIT => {
                let (id, address): (u64, String) = decode(&message)?;
                encode(
                    &admit(raft, &self.removed, id, &address)
                        .await
                        .map_err(unavailable)?,
                )
            }
            TRANSFER => encode(
                &raft
                    .handle_transfer_leader(decode(&message)?)
                    .await
                    .map_err(internal)?,
            ),
            _ => Err(Status::unimplemented(path)),
        };

        response.map(Response::new)
    }

    async fn append_stream(
        self,
        request: Request<Streaming<Bytes>>,
    ) -> Result<Response<ResponseStream>, Status> {
        let requests = request
            .into_inner()
            .filter_map(|message| async move { decode(&message.ok()?).ok() });

        let was_rejected = Arc::new(AtomicBool::new(false));
        let service = self.clone();
        let reject = Arc::clone(&was_rejected);
        let requests = requests.scan((), move |(), request| {
            std::future::ready(
                service
                    .check_disk_space(request)
                    .inspect_err(|_| reject.store(true, Relaxed))
                    .ok(),
            )
        });

        let responses = self.raft.stream_append(requests).map(|response| {
            response
                .map_err(internal)
                .and_then(|response| encode(&response))
        });
        // The leader backs off only after an error.
        let end =
            futures::stream::once(
                async move { was_rejected.load(Relaxed).then(|| Err(disk_full())) },
            )
            .filter_map(std::future::ready);
        Ok(Response::new(responses.chain(end).boxed()))
    }

    async fn install_snapshot(
        self,
        request: Request<Streaming<Bytes>>,
    ) -> Result<Response<Bytes>, Status> {
        let mut parts = request.into_inner();
        let header = parts
            .message()
            .await?
            .ok_or_else(|| internal("the snapshot is empty"))?;
        let (vote, meta): (VoteOf<RaftTypes>, SnapshotMetaOf<RaftTypes>) = decode(&header)?;

        let path = self
            .directory
            .join(format!("{RECEIVED}{}", uuid::Uuid::new_v4()));
        let mut file = tokio::fs::File::create(&path).await?;
        // Delete a partial snapshot on failure.
        let incomplete = tempfile::TempPath::try_from_path(path)?;

        let mut size = 0;
        while let Some(part) = parts.message().await? {
            size += part.len() as u64;
            // Installing needs up to twice the size of the snapshot.
            if !self.disk.has_space_for(2 * size) {
                // The partial snapshot is deleted, so its space is needed again.
                self.disk.require_space(3 * size);
                return Err(disk_full());
            }
            file.write_all(&part).await?;
        }
        file.flush().await?;

        let received = SnapshotFile::open(incomplete.to_path_buf())?;
        if received.meta.last_log_id != meta.last_log_id {
            return Err(internal(other("the snapshot does not match its header")));
        }

        // The state machine owns the file from here on, even if this call is cancelled.
        incomplete.keep().map_err(internal)?;
        let response = self
            .raft
            .install_full_snapshot(vote, received)
            .await
            .map_err(internal)?;
        encode(&response).map(Response::new)
    }
}

impl tower::Service<http::Request<tonic::body::Body>> for RaftService {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let service = self.clone();
        let path = request.uri().path().to_owned();
        let mut grpc = tonic::server::Grpc::new(BytesCodec).max_decoding_message_size(MAX_MESSAGE);

        let target = request
            .headers()
            .get(TARGET)
            .and_then(|id| id.to_str().ok()?.parse::<u64>().ok());
        let is_own = target == Some(self.id) || path == ADMIT;
        let sent = request
            .headers()
            .get(SENT_FORMAT)
            .and_then(|format| format.to_str().ok()?.parse().ok());

        Box::pin(async move {
            if let Err(newer) = format::check(sent.unwrap_or_default(), "the message") {
                return Ok(Status::from(BarnError::from(newer)).into_http());
            }
            if !is_own {
                return Ok(Status::failed_precondition(
                    "the request is addressed to another server",
                )
                .into_http());
            }

            Ok(match path.as_str() {
                APPEND_STREAM => {
                    grpc.streaming(
                        tower::service_fn(move |request| service.clone().append_stream(request)),
                        request,
                    )
                    .await
                }
                SNAPSHOT => {
                    grpc.client_streaming(
                        tower::service_fn(move |request| service.clone().install_snapshot(request)),
                        request,
                    )
                    .await
                }
                _ => {
                    grpc.unary(
                        tower::service_fn(move |request| {
                            service.clone().handle(path.clone(), request)
                        }),
                        request,
                    )
                    .await
                }
            })
        })
    }
}
