//! `runi dashboard`: proxies the cluster's dashboard to a local browser, which then needs neither a
//! token nor the cluster's CA certificate.

mod files;

use crate::cli::GlobalArgs;
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use runi_api::v1::GetPageRequest;
use runi_catalog::pages::{SIGN_IN, notice};
use runi_catalog::web::{self, LOCAL_HOSTS, asset, check_site, html};
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

#[derive(Debug, Args)]
#[command(after_help = "\
Prints a URL and serves the dashboard, with your account's permissions, until you press Ctrl-C.

With `--out`, writes a static site from the local run log instead. It needs no cluster and \
contains no row data.

Examples:
  runi dashboard
  runi dashboard --port 7412
  runi dashboard --out public")]
pub(crate) struct DashboardArgs {
    /// Local port (default: any free port)
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Write a static site to this directory, replacing an earlier one
    #[arg(long, value_name = "DIR", conflicts_with = "port")]
    pub out: Option<PathBuf>,
}

/// A page request, and the channel for its response.
type PendingPage = (GetPageRequest, oneshot::Sender<Response<String>>);

struct DashboardProxy {
    /// A random prefix for all paths, since other local users can reach the port. A cookie would
    /// also be sent to other ports.
    secret: String,
    requests: mpsc::Sender<PendingPage>,
}

pub(super) fn exec(
    args: &DashboardArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if let Some(out) = &args.out {
        return files::write(out, global, shell);
    }

    let cluster = ClusterSession::connect().map_err(|error| {
        error.hint("`runi dashboard --out DIR` writes the pages of a workspace without a cluster")
    })?;
    let runtime = crate::host::runtime()?;

    let in_use = |error| {
        CommandError::environment(format!("cannot listen on this machine: {error}"))
            .hint("choose another port with `--port`")
    };
    let listener = runtime
        .block_on(TcpListener::bind((
            Ipv4Addr::LOCALHOST,
            args.port.unwrap_or_default(),
        )))
        .map_err(in_use)?;

    let (requests, pending) = mpsc::channel();
    let proxy = DashboardProxy {
        secret: uuid::Uuid::new_v4().simple().to_string(),
        requests,
    };
    shell.print(&format!(
        "http://{}/{}/",
        listener.local_addr().map_err(in_use)?,
        proxy.secret
    ));
    shell.status(
        StatusTone::Good,
        "Serving",
        "the dashboard; open this address in a browser, and press Ctrl-C to stop",
    );
    runtime.spawn(serve(listener, Arc::new(proxy)));

    // The cluster session cannot be shared, so this thread makes all calls.
    for (request, sender) in pending {
        let response = match cluster.call(async |client| client.get_page(request.clone()).await) {
            Ok(page) => web::page(page),
            Err(error) => {
                let text = std::iter::once(error.message)
                    .chain(error.hints)
                    .collect::<Vec<_>>()
                    .join("; ");
                html(
                    StatusCode::BAD_GATEWAY,
                    notice("The cluster is unavailable", &text),
                )
            }
        };
        // The browser may have disconnected.
        let _ = sender.send(response);
    }
    Ok(Exit::Ok)
}

async fn serve(listener: TcpListener, proxy: Arc<DashboardProxy>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // For example, the process is out of file descriptors.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let proxy = Arc::clone(&proxy);
        tokio::spawn(async move {
            let service = hyper::service::service_fn(|request| async {
                Ok::<_, Infallible>(proxy.handle(request).await)
            });
            let mut server = hyper::server::conn::http1::Builder::new();
            if let Err(error) = server
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service)
                .await
            {
                tracing::debug!(%error, "a connection has ended");
            }
        });
    }
}

impl DashboardProxy {
    async fn handle(&self, request: Request<Incoming>) -> Response<String> {
        let forbidden = |reason: &str| html(StatusCode::FORBIDDEN, notice("Forbidden", reason));
        if let Err(reason) = check_site(&request, "http", |host| LOCAL_HOSTS.contains(&host)) {
            return forbidden(&reason.to_string());
        }

        let (secret, name) = request
            .uri()
            .path()
            .trim_start_matches('/')
            .split_once('/')
            .unwrap_or_default();
        // Hashes are compared in constant time.
        if blake3::hash(secret.as_bytes()) != blake3::hash(self.secret.as_bytes())
            || !matches!(*request.method(), Method::GET | Method::HEAD)
        {
            return forbidden("Open the whole address that `runi dashboard` has printed.");
        }

        if let Some(asset) = asset(name) {
            return asset;
        }
        if name == SIGN_IN {
            return html(
                StatusCode::OK,
                notice(
                    "Your account",
                    "These pages use the credentials of `runi dashboard`. End it to sign out.",
                ),
            );
        }

        let (sender, receiver) = oneshot::channel();
        let _ = self.requests.send((
            GetPageRequest {
                name: name.to_owned(),
                query: request.uri().query().unwrap_or_default().to_owned(),
            },
            sender,
        ));
        receiver
            .await
            .unwrap_or_else(|_| forbidden("`runi dashboard` has ended."))
    }
}
