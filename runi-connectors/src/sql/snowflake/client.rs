//! A session in the protocol of Snowflake's drivers: JSON over HTTPS.

use super::http::{RequestKind, SnowflakeHttp, invalid_response};
use super::login;
use crate::sql::session::rejected;
use runi_io::RETRY_HINT;
use runi_model::ir::SnowflakeUrl;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use ureq::http::Request;
use url::Url;
use uuid::Uuid;
use zeroize::Zeroizing;

const IN_PROGRESS: [&str; 2] = ["333333", "333334"];
const TOKEN_EXPIRED: &str = "390112";
/// It also stands for an object on which the role has no privileges.
const DOES_NOT_EXIST: &str = "002003";

const JSON: &str = "application/json";
/// Allows results in Arrow.
const RESULTS: &str = "application/snowflake";

/// How often a statement in progress is checked. The server itself lets most of these requests
/// wait.
const PAUSE: Duration = Duration::from_millis(100);

/// What the server does with a statement.
#[derive(Clone, Copy)]
pub(super) enum StatementMode {
    Run,
    /// It checks the names, the types and the privileges, and changes nothing.
    Compile,
    /// It runs this number of statements, and stops at the first error.
    RunSeveral(usize),
    /// It tells where the file of a `put` has to go.
    Put,
}

#[derive(Deserialize)]
pub(super) struct SnowflakeResponse {
    #[serde(default)]
    pub(super) success: bool,
    code: Option<String>,
    message: Option<String>,
    #[serde(default)]
    data: Value,
}

struct SessionTokens {
    session: Zeroizing<String>,
    /// Renews the session token, which expires every hour.
    master: Zeroizing<String>,
}

pub(super) struct SnowflakeClient {
    pub(super) http: SnowflakeHttp,
    tokens: Mutex<SessionTokens>,
    statements: AtomicU64,
}

impl std::fmt::Debug for SnowflakeClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

/// The string under a key, or an empty one.
pub(super) fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// A request to the server. Without a body, it is a `GET`.
struct SnowflakeRequest<'a> {
    url: Url,
    body: Option<&'a Value>,
    accept: &'static str,
    kind: RequestKind,
}

impl<'a> SnowflakeRequest<'a> {
    fn new(
        http: &SnowflakeHttp,
        path: &str,
        settings: &[(&str, &str)],
        body: Option<&'a Value>,
    ) -> io::Result<Self> {
        // Any other start could change the host.
        let url = path
            .starts_with('/')
            .then(|| Url::parse_with_params(&format!("{}{path}", http.base), settings).ok())
            .flatten();
        Ok(Self {
            url: url.ok_or_else(invalid_response)?,
            body,
            accept: JSON,
            kind: RequestKind::Statement,
        })
    }

    /// Sends the request. Retries reuse its `requestId`, so that the server does not run a
    /// statement twice.
    fn send(&self, http: &SnowflakeHttp, token: Option<&str>) -> io::Result<SnowflakeResponse> {
        let body = Zeroizing::new(self.body.map(Value::to_string).unwrap_or_default());
        let start = chrono::Utc::now().timestamp_millis().to_string();
        let response = http.send(self.kind, |earlier| {
            let mut url = self.url.clone();
            url.query_pairs_mut()
                .append_pair("request_guid", &Uuid::new_v4().to_string());
            if earlier > 0 {
                url.query_pairs_mut()
                    .append_pair("retryCount", &earlier.to_string())
                    .append_pair("clientStartTime", &start);
            }

            let mut request = Request::builder()
                .method(if self.body.is_some() { "POST" } else { "GET" })
                .uri(url.as_str());
            if let Some(token) = token {
                request = request.header("authorization", format!("Snowflake Token=\"{token}\""));
            }
            request
                .header("content-type", JSON)
                .header("accept", self.accept)
                .body(body.as_bytes())
                .map_err(|_| invalid_response())
        })?;
        serde_json::from_slice(&response).map_err(|_| invalid_response())
    }
}

impl SnowflakeClient {
    pub(super) fn open(url: &SnowflakeUrl, secret: Option<Zeroizing<Vec<u8>>>) -> io::Result<Self> {
        let http = SnowflakeHttp::new(url)?;
        let body = login::body(url, secret)?;
        let id = Uuid::new_v4().to_string();
        let mut settings = vec![
            ("requestId", id.as_str()),
            ("databaseName", url.database.as_str()),
        ];
        settings.extend(url.warehouse.as_deref().map(|name| ("warehouse", name)));
        settings.extend(url.role.as_deref().map(|name| ("roleName", name)));
        let call = SnowflakeRequest {
            kind: RequestKind::Login,
            ..SnowflakeRequest::new(&http, "/session/v1/login-request", &settings, Some(&body))?
        };

        let SnowflakeResponse {
            success,
            message,
            data,
            ..
        } = call.send(&http, None)?;
        if !success {
            let why = message.unwrap_or_default();
            return Err(io::Error::other(format!(
                "{}; check the user, the role and the secret of the connection",
                why.trim_end_matches('.')
            )));
        }

        let tokens = SessionTokens {
            session: text(&data, "token").to_owned().into(),
            master: text(&data, "masterToken").to_owned().into(),
        };
        let client = Self {
            http,
            tokens: Mutex::new(tokens),
            statements: AtomicU64::new(0),
        };

        // The server accepts a login to a database that it does not find. All tables would seem to
        // be missing.
        if data
            .pointer("/sessionInfo/databaseName")
            .is_some_and(|name| name.as_str().is_none_or(str::is_empty))
        {
            let why = format!(
                "the database `{}` does not exist, or the role may not use it; check the address \
                 of the connection",
                url.database
            );
            return Err(io::Error::other(why));
        }
        Ok(client)
    }

    /// Sends a request of the session. If its token has expired, the request is sent again with a
    /// new one.
    fn call(&self, call: &SnowflakeRequest<'_>) -> io::Result<SnowflakeResponse> {
        let used = runi_model::lock(&self.tokens).session.clone();
        let response = call.send(&self.http, Some(used.as_str()))?;
        if response.code.as_deref() != Some(TOKEN_EXPIRED) {
            return Ok(response);
        }

        let mut tokens = runi_model::lock(&self.tokens);
        if tokens.session == used {
            let body = json!({"oldSessionToken": used.as_str(), "requestType": "RENEW"});
            let id = Uuid::new_v4().to_string();
            let renewal = SnowflakeRequest {
                kind: call.kind,
                ..SnowflakeRequest::new(
                    &self.http,
                    "/session/token-request",
                    &[("requestId", &id)],
                    Some(&body),
                )?
            };
            let data = renewal
                .send(&self.http, Some(tokens.master.as_str()))?
                .data()?;
            tokens.session = text(&data, "sessionToken").to_owned().into();
            if let Some(master) = data.get("masterToken").and_then(Value::as_str) {
                tokens.master = master.to_owned().into();
            }
        }

        let new = tokens.session.clone();
        drop(tokens);
        call.send(&self.http, Some(new.as_str()))
    }

    /// Submits a statement and waits for the response. When `interrupt` is set, the statement is
    /// aborted, because a running warehouse costs money.
    pub(super) fn submit(
        &self,
        sql: &str,
        task: StatementMode,
        interrupt: Option<&AtomicBool>,
    ) -> io::Result<SnowflakeResponse> {
        let id = Uuid::new_v4().to_string();
        let Some(interrupt) = interrupt else {
            return self.wait_for(sql, task, &id);
        };

        let id = id.as_str();
        let response = std::thread::scope(|scope| {
            let (done, ended) = mpsc::channel::<()>();
            std::thread::Builder::new().spawn_scoped(scope, move || {
                while ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                    // It is repeated, because it may arrive before the statement.
                    if interrupt.load(Relaxed) {
                        self.send_best_effort(
                            "/queries/v1/abort-request",
                            &[("requestId", &Uuid::new_v4().to_string())],
                            &json!({"requestId": id}),
                        );
                    }
                }
            })?;
            let response = self.wait_for(sql, task, id);
            drop(done);
            response
        });

        if interrupt.load(Relaxed) {
            Err(ErrorKind::Interrupted.into())
        } else {
            response
        }
    }

    fn wait_for(&self, sql: &str, task: StatementMode, id: &str) -> io::Result<SnowflakeResponse> {
        let parameters = if let StatementMode::RunSeveral(count) = task {
            json!({"MULTI_STATEMENT_COUNT": count})
        } else {
            json!({})
        };
        let body = json!({
            "sqlText": with_plain_backslashes(sql),
            "asyncExec": false,
            "describeOnly": matches!(task, StatementMode::Compile),
            "sequenceId": self.statements.fetch_add(1, Relaxed) + 1,
            "parameters": parameters,
        });
        let accept = if matches!(task, StatementMode::Put) {
            JSON
        } else {
            RESULTS
        };

        let mut response = self.call(&SnowflakeRequest {
            accept,
            ..SnowflakeRequest::new(
                &self.http,
                "/queries/v1/query-request",
                &[("requestId", id)],
                Some(&body),
            )?
        })?;

        while response
            .code
            .as_deref()
            .is_some_and(|code| IN_PROGRESS.contains(&code))
        {
            std::thread::sleep(PAUSE);
            response = self.call(&SnowflakeRequest {
                accept,
                ..SnowflakeRequest::new(
                    &self.http,
                    text(&response.data, "getResultUrl"),
                    &[],
                    None,
                )?
            })?;
        }
        Ok(response)
    }

    /// Runs a statement, and returns the description of its result.
    pub(super) fn run(&self, sql: &str) -> io::Result<Value> {
        self.submit(sql, StatementMode::Run, None)?.data()
    }

    /// Sends a request whose failure does no harm.
    fn send_best_effort(&self, path: &str, settings: &[(&str, &str)], body: &Value) {
        if let Err(error) =
            SnowflakeRequest::new(&self.http, path, settings, Some(body)).and_then(|call| {
                self.call(&SnowflakeRequest {
                    kind: RequestKind::Cleanup,
                    ..call
                })
            })
        {
            tracing::debug!(%error, path, "the server ends the statement or the session later");
        }
    }
}

impl Drop for SnowflakeClient {
    /// The end of the session removes its temporary tables, and undoes a transaction that has
    /// failed.
    fn drop(&mut self) {
        self.send_best_effort("/session", &[("delete", "true")], &json!({}));
    }
}

impl SnowflakeResponse {
    pub(super) fn is_missing(&self) -> bool {
        self.code.as_deref() == Some(DOES_NOT_EXIST)
    }

    pub(super) fn mentions(&self, word: &str) -> bool {
        self.message
            .as_ref()
            .is_some_and(|message| message.contains(word))
    }

    /// The result, or an error without the values that many messages of the server contain.
    pub(super) fn data(self) -> io::Result<Value> {
        if self.success {
            return Ok(self.data);
        }

        let code = self.code.as_deref().unwrap_or_default();
        let state = text(&self.data, "sqlState");
        let id = text(&self.data, "queryId");
        let message = self
            .message
            .as_deref()
            .unwrap_or_default()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        let message = message.trim_end_matches('.');
        let history = if id.is_empty() {
            String::new()
        } else {
            format!(", which the query history explains under the ID {id}")
        };

        Err(match (code, state.get(..2).unwrap_or_default()) {
            ("003001", _) => io::Error::new(
                ErrorKind::PermissionDenied,
                format!("{message}; grant it to the role of the connection"),
            ),
            ("000606", _) => io::Error::other(
                "the session has no warehouse that its role may use; name one in the address: \
                 `?warehouse=NAME`",
            ),
            // The session has ended, or a statement was stopped.
            _ if code.starts_with("390") || state.starts_with("57") => {
                io::Error::other(format!("{message}; {RETRY_HINT}"))
            }
            // The compiler sees no rows. The codes of errors during execution start with 1.
            (_, "42" | "02") if !code.starts_with('1') => rejected(message),
            (_, "22") if code.starts_with('1') => rejected(format!(
                "a value does not fit the type of its column (error {code}{history}); change \
                 that type, or cast the value"
            )),
            _ => io::Error::other(format!("Snowflake reports the error {code}{history}")),
        })
    }
}

/// Doubles each backslash in a text literal. Unlike in standard SQL, it would start an escape, and
/// could end the literal.
fn with_plain_backslashes(sql: &str) -> String {
    let mut plain = String::with_capacity(sql.len());
    let mut quote = None;
    for c in sql.chars() {
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some('\''), '\\') => plain.push(c),
            (Some(open), _) if open == c => quote = None,
            _ => {}
        }
        plain.push(c);
    }
    plain
}
