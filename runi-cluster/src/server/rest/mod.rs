//! The REST API. Routes come from the `google.api.http` options in `cluster.proto`, and each
//! request is [transcoded](https://google.aip.dev/127) to an in-process gRPC call.
//!
//! Streaming responses are sent as server-sent events.

pub(super) mod oauth;
mod openapi;

use super::api::TRACEPARENT;
use super::metrics;
use super::transport::{GrpcServices, grpc};
use crate::auth::caller::Caller;
use crate::auth::run_tokens;
use crate::store::idempotency::IDEMPOTENCY_KEY;
use crate::util::blocking;
use bytes::{Buf, BufMut};
use futures::StreamExt;
use http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::Frame;
use prost::Message;
use prost_reflect::{DynamicMessage, MethodDescriptor, Value as Field};
use runi_api::MAX_MESSAGE;
use runi_api::json::{POOL, from_dynamic};
use serde_json::{Map, Value, json};
use std::sync::LazyLock;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Status};

/// The maximum body size in bytes, allowing for Base64-encoded artifacts.
const MAX_BODY: usize = MAX_MESSAGE / 3 * 4 + 1024;

/// The body limit for unauthenticated callers.
const MAX_LOGIN: usize = 128 << 10;

/// The HTTP binding of an RPC.
pub(super) struct RestRoute {
    method: Method,
    /// For example, `/v1/runs/{id}`.
    path: String,
    /// Whether the fields are in the body. Otherwise they are in the query.
    has_body: bool,
    call: MethodDescriptor,
}

static ROUTES: LazyLock<Vec<RestRoute>> = LazyLock::new(|| {
    POOL.services()
        .flat_map(|service| service.methods().filter_map(route).collect::<Vec<_>>())
        .collect()
});

fn route(call: MethodDescriptor) -> Option<RestRoute> {
    let option = POOL.get_extension_by_name("google.api.http")?;
    let options = call.options();
    let rule = options.get_extension(&option);
    let rule = rule.as_message()?;

    let methods = [
        ("get", Method::GET),
        ("put", Method::PUT),
        ("post", Method::POST),
        ("delete", Method::DELETE),
    ];
    let (path, method) = methods.into_iter().find_map(|(name, method)| {
        match rule.get_field_by_name(name)?.into_owned() {
            Field::String(path) if !path.is_empty() => Some((path, method)),
            _ => None,
        }
    })?;

    let has_body = rule
        .get_field_by_name("body")
        .is_some_and(|body| body.as_str() == Some("*"));
    Some(RestRoute {
        method,
        path,
        has_body,
        call,
    })
}

impl RestRoute {
    /// Extracts the path parameters. `None` if the path does not match.
    fn parameters(&self, path: &str) -> Option<Map<String, Value>> {
        let mut found = Map::new();
        let mut parts = path.split('/');
        for wanted in self.path.split('/') {
            let part = parts.next()?;
            match wanted
                .strip_prefix('{')
                .and_then(|wanted| wanted.strip_suffix('}'))
            {
                Some(name) => drop(found.insert(name.to_owned(), decode(part)?.into())),
                None if wanted == part => {}
                None => return None,
            }
        }
        parts.next().is_none().then_some(found)
    }
}

/// Percent-decodes a path segment.
fn decode(text: &str) -> Option<String> {
    url::form_urlencoded::parse(format!("a={}", text.replace('+', "%2B")).as_bytes())
        .next()
        .map(|(_, value)| value.into_owned())
}

/// Maps a gRPC status to an HTTP error response.
pub(crate) fn reject(status: &Status) -> Response<Body> {
    let code = match status.code() {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::OutOfRange => StatusCode::PAYLOAD_TOO_LARGE,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::METHOD_NOT_ALLOWED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Cancelled | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    };

    let mut response = document(
        code,
        &json!({ "code": format!("{:?}", status.code()), "message": status.message() }),
    );
    if code == StatusCode::UNAUTHORIZED {
        response
            .headers_mut()
            .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

fn document(code: StatusCode, value: &Value) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::from(value.to_string())));
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(crate) async fn handle(services: GrpcServices, request: Request<Body>) -> Response<Body> {
    match request.uri().path() {
        "/health" => {
            return document(
                StatusCode::OK,
                &json!({ "leader": services.cluster.barn.has_leader() }),
            );
        }
        "/openapi.json" => return document(StatusCode::OK, &openapi::document(&ROUTES)),
        run_tokens::DISCOVERY => {
            return match services.cluster.auth.issuer() {
                Ok(issuer) => document(StatusCode::OK, &run_tokens::discovery(&issuer)),
                Err(error) => reject(&Status::from(error)),
            };
        }
        run_tokens::KEYS => {
            return match services.cluster.auth.signer.keys() {
                Ok(keys) => document(StatusCode::OK, &keys),
                Err(error) => reject(&Status::from(error)),
            };
        }
        oauth::PATH => return oauth::handle(&services.cluster.auth, request).await,
        metrics::PATH => {
            return scrape(services, request)
                .await
                .unwrap_or_else(|status| reject(&status));
        }
        _ => {}
    }

    call(services, request)
        .await
        .unwrap_or_else(|status| reject(&status))
}

async fn scrape(services: GrpcServices, request: Request<Body>) -> Result<Response<Body>, Status> {
    let caller = request
        .extensions()
        .get::<Caller>()
        .cloned()
        .unwrap_or_default();
    let text =
        blocking(move || metrics::scrape(&services.cluster, &caller).map_err(Status::from)).await?;
    let mut response = Response::new(Body::new(Full::from(text)));
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static(runi_telemetry::metrics::CONTENT_TYPE),
    );
    Ok(response)
}

async fn call(services: GrpcServices, request: Request<Body>) -> Result<Response<Body>, Status> {
    let path = request.uri().path().to_owned();
    let matching: Vec<(&RestRoute, Map<String, Value>)> = ROUTES
        .iter()
        .filter_map(|route| Some((route, route.parameters(&path)?)))
        .collect();
    if matching.is_empty() {
        return Err(Status::not_found(format!(
            "`{path}` was not found; `/openapi.json` lists all routes"
        )));
    }

    let methods: Vec<&str> = matching
        .iter()
        .map(|(route, _)| route.method.as_str())
        .collect();
    let methods = methods.join(", ");
    let Some((route, mut fields)) = matching
        .into_iter()
        .find(|(route, _)| route.method == request.method())
    else {
        let mut response = reject(&Status::unimplemented(format!(
            "`{path}` accepts only {methods}"
        )));
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::try_from(methods).map_err(invalid)?);
        return Ok(response);
    };

    let query = request.uri().query().unwrap_or_default().to_owned();
    let (parts, body) = request.into_parts();
    if route.has_body {
        let is_known = parts
            .extensions
            .get::<Caller>()
            .is_some_and(|caller| !caller.name.is_empty());
        let body = read_object(body, if is_known { MAX_BODY } else { MAX_LOGIN }).await?;
        fields.extend(
            body.into_iter()
                .filter(|(name, _)| !route.path.contains(&format!("{{{name}}}"))),
        );
    } else {
        fields.extend(
            url::form_urlencoded::parse(query.as_bytes())
                .map(|(name, value)| (name.into_owned(), parameter(&value))),
        );
    }

    let message =
        DynamicMessage::deserialize(route.call.input(), Value::Object(fields)).map_err(invalid)?;
    let mut request = tonic::Request::new(message);
    *request.extensions_mut() = parts.extensions;
    let header = |name: &'static str| {
        Some((
            http::HeaderName::from_static(name),
            parts.headers.get(name)?.clone(),
        ))
    };
    let headers: HeaderMap = ["authorization", IDEMPOTENCY_KEY, TRACEPARENT]
        .into_iter()
        .filter_map(header)
        .collect();
    *request.metadata_mut() = tonic::metadata::MetadataMap::from_headers(headers);

    let call = PathAndQuery::try_from(format!(
        "/{}/{}",
        route.call.parent_service().full_name(),
        route.call.name()
    ))
    .map_err(invalid)?;
    let service = tower::service_fn(move |request| grpc(services.clone(), request));
    let mut client = tonic::client::Grpc::new(service)
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE);
    let codec = DynamicCodec(route.call.clone());

    if !route.call.is_server_streaming() {
        let message = client.unary(request, call, codec).await?.into_inner();
        return Ok(document(
            StatusCode::OK,
            &from_dynamic(&message).unwrap_or_default(),
        ));
    }

    let messages = client
        .server_streaming(request, call, codec)
        .await?
        .into_inner();
    Ok(server_sent_events(messages))
}

/// Reads a JSON object of up to `limit` bytes. An empty body is an empty object.
async fn read_object(body: Body, limit: usize) -> Result<Map<String, Value>, Status> {
    let body = Limited::new(body, limit)
        .collect()
        .await
        .map_err(|error| Status::out_of_range(error.to_string()))?
        .to_bytes();
    let body: Value = if body.is_empty() {
        json!({})
    } else {
        serde_json::from_slice(&body).map_err(invalid)?
    };
    let Value::Object(body) = body else {
        return Err(invalid("the body must be an object"));
    };
    Ok(body)
}

fn server_sent_events(messages: tonic::Streaming<DynamicMessage>) -> Response<Body> {
    let events = messages.map(|message| {
        let event = match message {
            Ok(message) => format!("data: {}\n\n", from_dynamic(&message).unwrap_or_default()),
            Err(status) => {
                format!(
                    "event: error\ndata: {}\n\n",
                    json!({ "code": format!("{:?}", status.code()), "message": status.message() })
                )
            }
        };
        Ok::<_, Status>(Frame::data(bytes::Bytes::from(event)))
    });

    let mut response = Response::new(Body::new(StreamBody::new(events)));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

fn invalid(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Converts a query parameter. ProtoJSON accepts numbers as strings, but not booleans.
fn parameter(text: &str) -> Value {
    match text {
        "true" => Value::Bool(true),
        "false" => Value::Bool(false),
        text => text.into(),
    }
}

/// A codec for messages that are known only by their descriptors.
#[derive(Clone)]
struct DynamicCodec(MethodDescriptor);

impl Codec for DynamicCodec {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(
        &mut self,
        message: DynamicMessage,
        buffer: &mut EncodeBuf<'_>,
    ) -> Result<(), Status> {
        buffer.put(message.encode_to_vec().as_slice());
        Ok(())
    }
}

impl Decoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let length = buffer.remaining();
        let message = DynamicMessage::decode(self.0.output(), buffer.copy_to_bytes(length));
        message
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_public_rpc_has_a_route() {
        let calls = |service| POOL.get_service_by_name(service).unwrap().methods().len();
        assert_eq!(
            ROUTES.len(),
            calls("runi.v1.Cluster") + calls("runi.v1.Logins")
        );
        let parameters = |path: &str| {
            ROUTES
                .iter()
                .find_map(|route| Some((route.call.name(), route.parameters(path)?)))
        };
        assert_eq!(
            parameters("/v1/runs/a%20b/log"),
            Some(("ReadLog", Map::from_iter([("id".to_owned(), json!("a b"))])))
        );
        assert_eq!(parameters("/v1/runs/a/log/b"), None);
    }
}
