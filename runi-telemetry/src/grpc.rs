//! Sends OTLP requests over [gRPC](https://opentelemetry.io/docs/specs/otlp/#otlpgrpc).

use crate::otlp;
use crate::transport::ExportError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use prost::Message;
use runi_http::AttemptError;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::runtime::Runtime;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;
use ureq::http::HeaderMap;
use url::Url;

#[derive(Debug, Clone, Copy)]
pub(crate) enum OtlpService {
    Traces,
    Logs,
}

pub(crate) struct GrpcEndpoint {
    pub service: OtlpService,
    /// Only its scheme, host and port are used.
    pub url: Url,
    pub headers: HeaderMap,
    pub timeout: Duration,
    /// Created on the worker thread, because loading certificates is slow.
    pub client: OnceLock<Result<(Runtime, Channel), Status>>,
}

impl GrpcEndpoint {
    /// `body` is an encoded request of the service.
    pub(crate) fn send(&self, body: &[u8]) -> Result<(), AttemptError<ExportError>> {
        let sent = match self.service {
            OtlpService::Traces => self.export::<ExportTraceServiceRequest>(
                "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
                body,
            ),
            OtlpService::Logs => self.export::<ExportLogsServiceRequest>(
                "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
                body,
            ),
        };

        match sent.map(otlp::rejected_in) {
            Ok(None) => Ok(()),
            Ok(Some(items)) => Err(ExportError::PartialSuccess(items).into()),
            Err(status) if is_retryable(&status) => {
                Err(AttemptError::transient(ExportError::Grpc(status)))
            }
            Err(status) => Err(AttemptError::Permanent(ExportError::Grpc(status))),
        }
    }

    pub(crate) fn client(&self) -> Result<&(Runtime, Channel), Status> {
        let connect = || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            let endpoint = self
                .endpoint()
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            let channel = runtime.block_on(async { endpoint.connect_lazy() });
            Ok((runtime, channel))
        };
        self.client
            .get_or_init(connect)
            .as_ref()
            .map_err(Status::clone)
    }

    fn endpoint(&self) -> Result<Endpoint, tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(self.url.origin().ascii_serialization())?;
        if self.url.scheme() != "https" {
            return Ok(endpoint);
        }

        let roots = runi_http::root_certificates().iter().map(|root| {
            let text = STANDARD.encode(root);
            Certificate::from_pem(format!(
                "-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"
            ))
        });
        endpoint.tls_config(ClientTlsConfig::new().ca_certificates(roots))
    }

    fn export<M: Message + Default + 'static>(
        &self,
        path: &'static str,
        body: &[u8],
    ) -> Result<ExportTraceServiceResponse, Status> {
        let (runtime, channel) = self.client()?;
        let message = M::decode(body).map_err(|error| Status::internal(error.to_string()))?;
        let mut request = Request::new(message);
        *request.metadata_mut() = MetadataMap::from_headers(self.headers.clone());

        let call = async {
            let mut client = Grpc::new(channel.clone());
            client
                .ready()
                .await
                .map_err(|error| Status::unavailable(error.to_string()))?;
            client
                .unary(
                    request,
                    PathAndQuery::from_static(path),
                    ProstCodec::default(),
                )
                .await
        };
        let response = runtime.block_on(async { tokio::time::timeout(self.timeout, call).await });
        let response =
            response.map_err(|_| Status::deadline_exceeded("the receiver did not respond"))?;
        Ok(response?.into_inner())
    }
}

/// The [codes that OTLP retries](https://opentelemetry.io/docs/specs/otlp/#failures). A broken
/// connection has the code `UNKNOWN` and a source.
fn is_retryable(status: &Status) -> bool {
    let is_local = std::error::Error::source(status).is_some();
    is_local
        || matches!(
            status.code(),
            Code::Cancelled
                | Code::DeadlineExceeded
                | Code::Aborted
                | Code::OutOfRange
                | Code::Unavailable
                | Code::DataLoss
        )
}
