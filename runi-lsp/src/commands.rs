//! Previews and tests: code lenses, background jobs and result reporting.

use crate::project::EditorProject;
use crate::server::{BUG, LanguageServer, RequestFailure, ServerEvent, parse};
use crate::{EditorJob, EditorJobOutcome, EditorTask};
use lsp_server::{ErrorCode, RequestId};
use lsp_types::{CodeLens, CodeLensParams, Command, ExecuteCommandParams, MessageType, Url};
use runi_lang::ide::{LensAction, RunLens};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;

pub(crate) const PREVIEW: &str = "runi.preview";
pub(crate) const TEST: &str = "runi.test";

/// The limit on concurrent jobs, each of which may use all cores and a lot of memory.
const MAX_RUNNING: usize = 4;

#[derive(Default)]
pub(crate) struct RunningJobs {
    /// The title of each result that the editor waits for.
    titles: BTreeMap<RequestId, String>,
    /// The number of job threads, including those of cancelled requests.
    threads: usize,
    /// The directory for result files, and the number of files written.
    results: Option<(TempDir, usize)>,
}

#[derive(Deserialize)]
struct PreviewArgument {
    uri: Url,
    step: String,
}

#[derive(Deserialize)]
struct TestArgument {
    uri: Url,
    /// The first and last line, 0-based.
    lines: (u32, u32),
}

pub(crate) fn lenses(project: &EditorProject, path: &str, uri: &Url) -> Vec<CodeLens> {
    let lines = project.lines(path);
    let convert = |RunLens { range, action }| {
        let (title, command, argument) = match action {
            LensAction::Preview(step) => (
                "Preview rows".to_owned(),
                PREVIEW,
                json!({ "uri": uri, "step": step }),
            ),
            LensAction::Tests(count, range) => {
                let title = if count == 1 {
                    "Run test".to_owned()
                } else {
                    format!("Run {count} tests")
                };
                let range = lines.range(range);
                (
                    title,
                    TEST,
                    json!({ "uri": uri, "lines": [range.start.line, range.end.line] }),
                )
            }
        };
        let start = lines.position(range.start());
        let command = Command::new(title, command.to_owned(), Some(vec![argument]));
        CodeLens {
            range: lsp_types::Range::new(start, start),
            command: Some(command),
            data: None,
        }
    };

    project
        .analysis
        .lenses(path)
        .into_iter()
        .map(convert)
        .collect()
}

impl LanguageServer {
    pub(crate) fn code_lenses(&self, params: &CodeLensParams) -> Option<Vec<CodeLens>> {
        let (project, path) = self.file(&params.text_document.uri)?;
        Some(lenses(project, &path, &params.text_document.uri))
    }

    /// Starts a preview or test in the background. [`Self::finish_command`] sends the response.
    pub(crate) fn start_command(
        &mut self,
        id: &RequestId,
        params: ExecuteCommandParams,
    ) -> Result<(), RequestFailure> {
        let argument = params.arguments.into_iter().next().unwrap_or_default();
        let file = |uri: &Url| {
            let found = self.file(uri).and_then(|(project, path)| {
                Some((project.root.clone()?, project.analysis.snapshot()?, path))
            });
            found.ok_or_else(|| {
                RequestFailure::failed(format!(
                    "{uri} is not part of a workspace; `runi init` creates one"
                ))
            })
        };

        let (title, job) = match params.command.as_str() {
            PREVIEW => {
                let PreviewArgument { uri, step } = parse(argument)?;
                let (root, files, _) = file(&uri)?;
                (
                    format!("Rows of {step}"),
                    EditorJob {
                        root,
                        files,
                        task: EditorTask::Preview { step },
                    },
                )
            }
            TEST => {
                let TestArgument {
                    uri,
                    lines: (first, last),
                } = parse(argument)?;
                let (root, files, path) = file(&uri)?;
                let lines = (first as usize).saturating_add(1)..=(last as usize).saturating_add(1);
                (
                    format!("Tests at {path}:{}", lines.start()),
                    EditorJob {
                        root,
                        files,
                        task: EditorTask::Test { path, lines },
                    },
                )
            }
            other => {
                return Err(RequestFailure(
                    ErrorCode::InvalidParams,
                    format!("the command `{other}` is unknown; use `{PREVIEW}` or `{TEST}`"),
                ));
            }
        };

        if self.running.threads >= MAX_RUNNING {
            return Err(RequestFailure::failed(format!(
                "{MAX_RUNNING} previews or tests are still running; wait for them, or restart \
                 the language server"
            )));
        }

        let run = Arc::clone(&self.host.run);
        let events = self.events.clone();
        let own_id = id.clone();
        let work = move || {
            let outcome =
                catch_unwind(AssertUnwindSafe(|| run(&job))).unwrap_or_else(|_| EditorJobOutcome {
                    text: BUG.to_owned(),
                    ok: false,
                });
            drop(events.send(ServerEvent::Ran(own_id, outcome)));
        };
        let thread = std::thread::Builder::new()
            .stack_size(self.host.stack_size)
            .spawn(work);
        thread.map_err(|error| {
            RequestFailure::failed(format!("a thread could not be started: {error}"))
        })?;

        self.running.threads += 1;
        self.running.titles.insert(id.clone(), title);
        Ok(())
    }

    /// Cancels a command. All other requests complete before the next message is read.
    pub(crate) fn cancel(&mut self, id: RequestId) {
        if self.running.titles.remove(&id).is_some() {
            self.respond(
                id,
                Err(RequestFailure(
                    ErrorCode::RequestCanceled,
                    "the request was cancelled".to_owned(),
                )),
            );
        }
    }

    pub(crate) fn finish_command(
        &mut self,
        id: RequestId,
        EditorJobOutcome { text, ok }: EditorJobOutcome,
    ) {
        self.running.threads -= 1;
        let Some(title) = self.running.titles.remove(&id) else {
            return;
        };

        if !self.client_has("/initializationOptions/showsResults") {
            // Some editors show only one line of a message.
            let file = text
                .trim_end()
                .contains('\n')
                .then(|| self.running.store(&format!("{title}\n\n{text}")))
                .flatten();
            match file
                .as_ref()
                .filter(|_| self.client_has("/capabilities/window/showDocument/support"))
                .map(Url::from_file_path)
            {
                Some(Ok(uri)) => self.send_request(
                    "window/showDocument",
                    json!({ "uri": uri, "takeFocus": true }),
                ),
                _ => {
                    let copy = file
                        .map(|file| format!(" (also in {})", file.display()))
                        .unwrap_or_default();
                    self.show_message(
                        if ok {
                            MessageType::INFO
                        } else {
                            MessageType::ERROR
                        },
                        format!("{title}{copy}: \n{text}"),
                    );
                }
            }
        }

        self.respond(id, Ok(json!({ "title": title, "text": text, "ok": ok })));
    }
}

impl RunningJobs {
    /// Writes a result to a private file, which is deleted when the server exits.
    fn store(&mut self, text: &str) -> Option<PathBuf> {
        if self.results.is_none() {
            let mut builder = tempfile::Builder::new();
            #[cfg(unix)]
            builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
            self.results = Some((builder.prefix("runi-").tempdir().ok()?, 0));
        }
        let (directory, count) = self.results.as_mut()?;
        *count += 1;
        let path = directory.path().join(format!("result-{count}.txt"));
        std::fs::write(&path, text).ok()?;
        Some(path)
    }
}
