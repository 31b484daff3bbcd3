//! The main loop and the session lifecycle.

use crate::commands::{self, RunningJobs};
use crate::edits::RenameRequestError;
use crate::project::EditorProject;
use crate::{EditorJobOutcome, LspHost, edits, transport};
use lsp_server::{ErrorCode, Message, Notification, Request, RequestId, Response};
use lsp_types::{MessageType, ShowMessageParams, Url};
use runi_lang::ide::FullCheckResult;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

pub(crate) const BUG: &str =
    "this is a bug in Runi, and the log of the language server says where; please report it";

pub(crate) enum ServerEvent {
    Message(Message),
    /// The error response to an invalid message.
    Rejection(Value),
    EndOfInput,
    /// The result of a project's full check. `None` after a panic.
    Checked(Url, Option<Box<FullCheckResult>>),
    Ran(RequestId, EditorJobOutcome),
}

/// Why a request has no result.
pub(crate) struct RequestFailure(pub(crate) ErrorCode, pub(crate) String);

impl RequestFailure {
    /// A valid request that could not be carried out.
    pub(crate) fn failed(reason: String) -> Self {
        Self(ErrorCode::RequestFailed, reason)
    }
}

impl From<RenameRequestError> for RequestFailure {
    fn from(error: RenameRequestError) -> Self {
        Self::failed(error.to_string())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LifecyclePhase {
    Starting,
    Serving,
    ShutDown,
}

pub(crate) struct LanguageServer {
    pub(crate) host: LspHost,
    pub(crate) events: Sender<ServerEvent>,
    /// The thread pool for full checks.
    pub(crate) pool: rayon::ThreadPool,
    /// Projects by the URI of their root directory, or of the standalone file.
    pub(crate) projects: BTreeMap<Url, EditorProject>,
    /// The project and the path of each open file.
    pub(crate) documents: BTreeMap<Url, (Url, String)>,
    pub(crate) running: RunningJobs,
    /// The parameters of `initialize`.
    client: Value,
    phase: LifecyclePhase,
    outbox: Vec<Message>,
    last_request_id: i32,
}

/// Serves an editor until it sends `exit` or closes the input. Returns whether it sent `shutdown`
/// first.
///
/// # Errors
/// When a thread cannot be started, or the output cannot be written.
pub fn serve(
    input: impl Read + Send + 'static,
    output: impl Write + Send,
    host: LspHost,
) -> io::Result<bool> {
    thread_pool(&host)?.install(|| main_loop(input, output, host))
}

/// Messages and full checks use separate pools. In a shared one, a keystroke would wait for a
/// check, a preview or a test.
fn thread_pool(host: &LspHost) -> io::Result<rayon::ThreadPool> {
    rayon::ThreadPoolBuilder::new()
        .stack_size(host.stack_size)
        .build()
        .map_err(io::Error::other)
}

fn main_loop(
    input: impl Read + Send + 'static,
    mut output: impl Write,
    host: LspHost,
) -> io::Result<bool> {
    let (events, receiver) = mpsc::channel();
    let sender = events.clone();
    std::thread::Builder::new().spawn(move || {
        let mut input = BufReader::new(input);
        let read = std::iter::from_fn(|| transport::read(&mut input))
            .map(|read| read.map_or_else(ServerEvent::Rejection, ServerEvent::Message));
        read.chain([ServerEvent::EndOfInput])
            .all(|event| sender.send(event).is_ok())
    })?;

    let pool = thread_pool(&host)?;
    let mut server = LanguageServer {
        host,
        events,
        pool,
        projects: BTreeMap::new(),
        documents: BTreeMap::new(),
        running: RunningJobs::default(),
        client: Value::Null,
        phase: LifecyclePhase::Starting,
        outbox: Vec::new(),
        last_request_id: 0,
    };

    loop {
        let event = match receiver.try_recv() {
            Ok(event) => Some(event),
            // Keystrokes that arrive together are checked together.
            Err(_) => {
                server.catch_panics(LanguageServer::check_buffers);
                server.write(&mut output)?;
                server.wait(&receiver)
            }
        };

        match event {
            Some(ServerEvent::EndOfInput) => break,
            Some(ServerEvent::Message(Message::Notification(notification)))
                if notification.method == "exit" =>
            {
                break;
            }
            Some(ServerEvent::Message(Message::Notification(notification))) => {
                server.notification(notification)
            }
            Some(ServerEvent::Message(Message::Request(request))) => server.request(request),
            Some(ServerEvent::Rejection(rejection)) => {
                transport::write_rejection(&mut output, &rejection)?
            }
            Some(ServerEvent::Checked(project, finished)) => {
                server
                    .catch_panics(|server| server.finish_check(&project, finished.map(|one| *one)));
            }
            Some(ServerEvent::Ran(id, outcome)) => server.finish_command(id, outcome),
            Some(ServerEvent::Message(Message::Response(_))) | None => {}
        }

        server.write(&mut output)?;
    }

    Ok(server.phase == LifecyclePhase::ShutDown)
}

pub(crate) fn parse<P: DeserializeOwned>(params: Value) -> Result<P, RequestFailure> {
    serde_json::from_value(params).map_err(|error| {
        RequestFailure(
            ErrorCode::InvalidParams,
            format!("the parameters are invalid: {error}"),
        )
    })
}

impl LanguageServer {
    /// Starts the full checks that are due, and waits for an event or the next deadline.
    fn wait(&mut self, receiver: &Receiver<ServerEvent>) -> Option<ServerEvent> {
        let Some(due) = self.start_checks() else {
            return receiver.recv().ok();
        };
        // The server has a sender of its own, so the only error is the timeout.
        receiver
            .recv_timeout(due.saturating_duration_since(Instant::now()))
            .ok()
    }

    fn write(&mut self, output: &mut impl Write) -> io::Result<()> {
        self.outbox
            .drain(..)
            .try_for_each(|message| message.write(output))
    }

    /// Runs `work`, catching and logging panics. Returns `None` after a panic.
    pub(crate) fn catch_panics<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let result = catch_unwind(AssertUnwindSafe(|| work(self))).ok();
        if result.is_none() {
            self.notify(
                "window/logMessage",
                json!({ "type": MessageType::ERROR, "message": BUG }),
            );
        }
        result
    }

    pub(crate) fn notify(&mut self, method: &str, params: impl Serialize) {
        self.outbox.push(
            Notification {
                method: method.to_owned(),
                params: json!(params),
            }
            .into(),
        );
    }

    pub(crate) fn show_message(&mut self, typ: MessageType, message: String) {
        self.notify("window/showMessage", ShowMessageParams { typ, message });
    }

    /// Sends a request to the client, ignoring the response.
    pub(crate) fn send_request(&mut self, method: &str, params: Value) {
        self.last_request_id = self.last_request_id.wrapping_add(1);
        self.outbox.push(
            Request {
                id: self.last_request_id.into(),
                method: method.to_owned(),
                params,
            }
            .into(),
        );
    }

    pub(crate) fn respond(&mut self, id: RequestId, result: Result<Value, RequestFailure>) {
        self.outbox.push(Message::Response(match result {
            Ok(value) => Response {
                id,
                response_result: Ok(value),
            },
            Err(RequestFailure(code, message)) => Response::new_err(id, code as i32, message),
        }));
    }

    /// Whether the parameters of `initialize` have `true` at this JSON pointer.
    pub(crate) fn client_has(&self, pointer: &str) -> bool {
        self.client.pointer(pointer) == Some(&Value::Bool(true))
    }

    /// Whether the parameters of `initialize` have nothing at this JSON pointer.
    pub(crate) fn client_lacks(&self, pointer: &str) -> bool {
        self.client.pointer(pointer).is_none_or(Value::is_null)
    }

    fn request(&mut self, Request { id, method, params }: Request) {
        self.catch_panics(Self::check_buffers);
        let result = self.catch_panics(|server| match (server.phase, method.as_str()) {
            (LifecyclePhase::Starting, "initialize") => {
                (server.client, server.phase) = (params, LifecyclePhase::Serving);
                Ok(Some(capabilities()))
            }
            (LifecyclePhase::Starting, _) => Err(RequestFailure(
                ErrorCode::ServerNotInitialized,
                "send `initialize` first".to_owned(),
            )),
            (LifecyclePhase::Serving, "initialize") => Err(RequestFailure(
                ErrorCode::InvalidRequest,
                "the server is initialized already".to_owned(),
            )),
            (LifecyclePhase::ShutDown, _) => Err(RequestFailure(
                ErrorCode::InvalidRequest,
                "the server is shut down; send `exit`".to_owned(),
            )),
            (LifecyclePhase::Serving, "shutdown") => {
                server.phase = LifecyclePhase::ShutDown;
                Ok(Some(Value::Null))
            }
            (LifecyclePhase::Serving, "workspace/executeCommand") => {
                server.start_command(&id, parse(params)?).map(|()| None)
            }
            (LifecyclePhase::Serving, method) => server.dispatch(method, params).map(Some),
        });

        let result = result.unwrap_or_else(|| {
            // The panic may have left a partial update, which a full check replaces.
            self.disk_changed(Duration::ZERO);
            Err(RequestFailure(ErrorCode::InternalError, BUG.to_owned()))
        });
        if let Some(result) = result.transpose() {
            self.respond(id, result);
        }
    }

    fn dispatch(&mut self, method: &str, params: Value) -> Result<Value, RequestFailure> {
        Ok(match method {
            "textDocument/hover" => json!(self.hover(&parse(params)?)),
            "textDocument/completion" => json!(self.completion(&parse(params)?)),
            "textDocument/definition" => json!(self.definition(&parse(params)?)),
            "textDocument/references" => json!(self.references(&parse(params)?)),
            "textDocument/documentSymbol" => json!(self.document_symbols(&parse(params)?)),
            "workspace/symbol" => json!(self.workspace_symbols(&parse(params)?)),
            "textDocument/prepareRename" => json!(self.prepare_rename(&parse(params)?)?),
            "textDocument/rename" => json!(self.rename(&parse(params)?)?),
            "textDocument/codeAction" => json!(self.code_actions(&parse(params)?)),
            "textDocument/formatting" => json!(self.formatting(&parse(params)?)),
            "textDocument/codeLens" => json!(self.code_lenses(&parse(params)?)),
            "runi/status" => self.status(),
            _ => {
                return Err(RequestFailure(
                    ErrorCode::MethodNotFound,
                    format!("the method `{method}` is unknown"),
                ));
            }
        })
    }

    fn status(&self) -> Value {
        let for_project = |(uri, project): (&Url, &EditorProject)| {
            let work = project.analysis.last_work();
            let last_edit = json!({ "parsed": work.parsed, "checked": work.checked, "diskCalls": work.disk_calls });
            json!({ "uri": uri, "busy": project.is_checking || project.due.is_some(), "lastEdit": last_edit })
        };
        self.projects.iter().map(for_project).collect()
    }

    fn notification(&mut self, Notification { method, params }: Notification) {
        if self.phase != LifecyclePhase::Serving {
            return;
        }

        let result = self.catch_panics(|server| {
            match method.as_str() {
                "initialized" => server.initialized(),
                "textDocument/didOpen" => server.did_open(parse(params)?),
                "textDocument/didChange" => server.did_change(parse(params)?),
                "textDocument/didClose" => server.did_close(
                    &parse::<lsp_types::DidCloseTextDocumentParams>(params)?
                        .text_document
                        .uri,
                ),
                "textDocument/didSave" | "workspace/didChangeWatchedFiles" => {
                    server.did_change_files()
                }
                "$/cancelRequest" => {
                    server.cancel(parse(params.get("id").cloned().unwrap_or_default())?)
                }
                _ => {}
            }
            Ok(())
        });

        if let Some(Err(RequestFailure(_, reason))) = result {
            self.notify(
                "window/logMessage",
                json!({ "type": MessageType::WARNING, "message": format!("`{method}` was ignored: {reason}") }),
            );
        }
    }

    fn initialized(&mut self) {
        if self.client_has("/capabilities/workspace/didChangeWatchedFiles/dynamicRegistration") {
            let watchers = ["**/*.{dsl,contract,herd}", "**/Runi.{toml,lock}"]
                .map(|pattern| json!({ "globPattern": pattern }));
            let registration = json!({
                "id": "files",
                "method": "workspace/didChangeWatchedFiles",
                "registerOptions": { "watchers": watchers },
            });
            self.send_request(
                "client/registerCapability",
                json!({ "registrations": [registration] }),
            );
        }

        let folders = self
            .client
            .get("workspaceFolders")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let folders = folders
            .filter_map(|folder| folder.get("uri"))
            .chain(self.client.get("rootUri"));
        let directories: Vec<_> = folders
            .filter_map(|uri| Url::parse(uri.as_str()?).ok()?.to_file_path().ok())
            .collect();
        directories
            .iter()
            .for_each(|directory| self.open_folder(directory));
    }
}

fn capabilities() -> Value {
    json!({
        "serverInfo": { "name": "runi", "version": env!("CARGO_PKG_VERSION") },
        "capabilities": {
            "positionEncoding": "utf-16",
            "textDocumentSync": {
                "openClose": true,
                "change": lsp_types::TextDocumentSyncKind::INCREMENTAL,
                "save": true,
            },
            "hoverProvider": true,
            "completionProvider": { "triggerCharacters": ["@", "(", "=", ".", "$"] },
            "definitionProvider": true,
            "referencesProvider": true,
            "documentSymbolProvider": true,
            "workspaceSymbolProvider": true,
            "renameProvider": { "prepareProvider": true },
            "codeActionProvider": { "codeActionKinds": ["quickfix", edits::FIX_ALL] },
            "documentFormattingProvider": true,
            "codeLensProvider": { "resolveProvider": false },
            "executeCommandProvider": { "commands": [commands::PREVIEW, commands::TEST] },
        },
    })
}
