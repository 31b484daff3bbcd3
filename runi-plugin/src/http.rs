//! Outgoing HTTP requests from components, restricted to the hosts that the workspace allows.

use crate::component::bindings::runi::plugin::host::{Request, Response};
use runi_http::ClientBuilder;
use runi_model::ir::Plugin;
use runi_model::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use ureq::Agent;

/// Headers that would allow domain fronting or request smuggling.
const RESERVED: [&str; 3] = ["host", "content-length", "transfer-encoding"];

/// The client of each allowed host. A redirect could lead to any host, so the plugin has to follow
/// it itself.
static AGENTS: Mutex<BTreeMap<String, Agent>> = Mutex::new(BTreeMap::new());

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("`{host}` is not among the `hosts` of `[plugins.{plugin}]` in `Runi.toml`")]
    HostNotAllowed { host: String, plugin: String },
    #[error(transparent)]
    Transport(#[from] ureq::Error),
}

pub(crate) fn fetch(
    plugin: &Plugin,
    request: Request,
    timeout: Duration,
) -> Result<Response, FetchError> {
    let is_at = |host: &&String| {
        request
            .url
            .strip_prefix(host.as_str())
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
    };
    let Some(host) = plugin.hosts.iter().find(is_at) else {
        let host: Vec<&str> = request.url.split(['/', '?']).take(3).collect();
        return Err(FetchError::HostNotAllowed {
            host: host.join("/"),
            plugin: plugin.name.clone(),
        });
    };
    let agent = lock(&AGENTS)
        .entry(host.clone())
        .or_insert_with(|| ClientBuilder::for_url(host).blocking())
        .clone();

    let mut builder = ureq::http::Request::builder()
        .method(request.method.as_str())
        .uri(&request.url);
    for (name, value) in request.headers.iter().filter(|(name, _)| {
        !RESERVED
            .iter()
            .any(|reserved| name.eq_ignore_ascii_case(reserved))
    }) {
        builder = builder.header(name, value);
    }
    let sent = if request.body.is_empty() {
        send(&agent, builder.body(()), timeout)
    } else {
        send(&agent, builder.body(request.body), timeout)
    };

    let (head, body) = sent?.into_parts();
    let headers = head.headers.iter().map(|(name, value)| {
        (
            name.to_string(),
            String::from_utf8_lossy(value.as_bytes()).into_owned(),
        )
    });
    let body = body
        .into_with_config()
        .limit(plugin.limits.memory)
        .read_to_vec()?;
    Ok(Response {
        status: head.status.as_u16(),
        headers: headers.collect(),
        body,
    })
}

fn send(
    agent: &Agent,
    request: Result<ureq::http::Request<impl ureq::AsSendBody>, ureq::http::Error>,
    timeout: Duration,
) -> Result<ureq::http::Response<ureq::Body>, ureq::Error> {
    agent.run(
        agent
            .configure_request(request?)
            .timeout_global(Some(timeout))
            .build(),
    )
}
