//! `runi dashboard`: serves the pages of a workspace, or proxies those of a cluster so that the
//! browser needs neither a token nor the cluster's CA certificate.

mod files;
mod local;
mod remote;

use crate::cli::GlobalArgs;
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use local::LocalDashboard;
use runi_api::v1::GetPageRequest;
use runi_catalog::ActionForm;
use runi_catalog::pages::{SIGN_IN, notice};
use runi_catalog::web::{LOCAL_HOSTS, asset, check_site, html};
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

#[derive(Debug, Args)]
#[command(after_help = "\
Prints a URL and serves the dashboard until you press Ctrl-C. If you have credentials for a cluster, \
it shows that cluster, with your account's permissions. Otherwise it follows the runs of this \
workspace.

With `--out`, writes a static site for this workspace instead. It contains no row data.

Examples:
  runi dashboard
  runi dashboard --local --port 7412
  runi dashboard --out public")]
pub(crate) struct DashboardArgs {
    /// Show this workspace, even if you have credentials for a cluster
    #[arg(long, conflicts_with = "out")]
    pub local: bool,
    /// Local port (default: any free port)
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Write a static site to this directory, replacing an earlier one
    #[arg(long, value_name = "DIR", conflicts_with = "port")]
    pub out: Option<PathBuf>,
}

enum BrowserRequest {
    Page(GetPageRequest),
    Action(ActionForm),
}

/// A request, and the channel for its response.
type PendingRequest = (BrowserRequest, oneshot::Sender<Response<String>>);

enum Backend<'a> {
    Cluster(ClusterSession),
    Workspace(LocalDashboard<'a>),
}

impl<'a> Backend<'a> {
    fn choose(
        args: &DashboardArgs,
        global: &'a GlobalArgs,
        shell: &Shell,
    ) -> Result<Self, CommandError> {
        if args.local || !ClusterSession::is_configured()? {
            return LocalDashboard::open(global, shell).map(Self::Workspace);
        }

        if global.env.is_some() || !global.variables.is_empty() {
            let error = CommandError::usage(
                "`--env` and `--var` do not apply to the dashboard of a cluster",
            );
            return Err(error.hint("add `--local` to show this workspace"));
        }
        let cluster = ClusterSession::connect();
        let hint = "`runi dashboard --local` shows this workspace without a cluster";
        Ok(Self::Cluster(cluster.map_err(|error| error.hint(hint))?))
    }

    fn respond(&mut self, request: &BrowserRequest) -> Response<String> {
        match (self, request) {
            (Self::Cluster(cluster), BrowserRequest::Page(page)) => remote::page(cluster, page),
            (Self::Cluster(cluster), BrowserRequest::Action(form)) => remote::submit(cluster, form),
            (Self::Workspace(local), BrowserRequest::Page(page)) => local.page(page),
            (Self::Workspace(_), BrowserRequest::Action(_)) => forbidden("Actions need a cluster."),
        }
    }
}

struct DashboardProxy {
    /// A random prefix for all paths, since other local users can reach the port. A cookie would
    /// also be sent to other ports.
    secret: String,
    requests: mpsc::Sender<PendingRequest>,
}

pub(super) fn exec(
    args: &DashboardArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if let Some(out) = &args.out {
        return files::write(out, global, shell);
    }

    let mut backend = Backend::choose(args, global, shell)?;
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
    let subject = match backend {
        Backend::Cluster(_) => "the cluster",
        Backend::Workspace(_) => "this workspace",
    };
    let text = format!(
        "the dashboard of {subject}; open this address in a browser, and press Ctrl-C to stop"
    );
    shell.status(StatusTone::Good, "Serving", &text);
    runtime.spawn(serve(listener, Arc::new(proxy)));

    // The backend cannot be shared, so this thread answers all requests.
    for (request, sender) in pending {
        // A page that has given up polls again, but an action must not be lost.
        if sender.is_closed() && matches!(request, BrowserRequest::Page(_)) {
            continue;
        }
        let _ = sender.send(backend.respond(&request));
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

fn forbidden(reason: &str) -> Response<String> {
    html(StatusCode::FORBIDDEN, notice("Forbidden", reason))
}

impl DashboardProxy {
    async fn handle(&self, request: Request<Incoming>) -> Response<String> {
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
        if blake3::hash(secret.as_bytes()) != blake3::hash(self.secret.as_bytes()) {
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

        let request = match (request.method(), name) {
            (&Method::GET | &Method::HEAD, _) => BrowserRequest::Page(GetPageRequest {
                name: name.to_owned(),
                query: request.uri().query().unwrap_or_default().to_owned(),
            }),
            (&Method::POST, ActionForm::PATH) => match read_form(request.into_body()).await {
                Some(form) => BrowserRequest::Action(form),
                None => {
                    return html(
                        StatusCode::BAD_REQUEST,
                        notice("Bad request", "The form is not valid."),
                    );
                }
            },
            _ => return forbidden("This page accepts no forms."),
        };

        let (sender, receiver) = oneshot::channel();
        let _ = self.requests.send((request, sender));
        receiver
            .await
            .unwrap_or_else(|_| forbidden("`runi dashboard` has ended."))
    }
}

async fn read_form(body: Incoming) -> Option<ActionForm> {
    let body = Limited::new(body, ActionForm::MAX_SIZE)
        .collect()
        .await
        .ok()?;
    ActionForm::parse(&String::from_utf8_lossy(&body.to_bytes()))
}
