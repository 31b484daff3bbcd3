//! The shell in a terminal: editing, completion and history. Its tables are loaded while the first
//! line is being typed.

use super::LineRunner;
use super::origin::ReplDataSource;
use super::preview::PreviewWorker;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use runi_repl::history::{self, LineHistory};
use runi_repl::{ReplSession, is_complete, render};
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::history::DefaultHistory;
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{
    Cmd, CompletionType, ConditionalEventHandler, Config, Context, Editor, Event, EventContext,
    EventHandler, Helper, KeyEvent, Movement, RepeatCount,
};
use std::io::IsTerminal;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// The session, for the threads that load it and that compute previews.
#[derive(Debug)]
pub(super) struct SharedSession {
    pub origin: ReplDataSource,
    /// Set when loading has finished, to the messages that it printed.
    loaded: OnceLock<String>,
    session: Mutex<Result<ReplSession, Exit>>,
}

impl SharedSession {
    /// Starts loading the session on a background thread.
    fn start(origin: ReplDataSource) -> Result<Arc<Self>, CommandError> {
        let shared = Arc::new(Self {
            origin,
            loaded: OnceLock::new(),
            session: Mutex::new(Err(Exit::Ok)),
        });

        let loader = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("tables".to_owned())
            .stack_size(crate::STACK_SIZE)
            .spawn(move || loader.load())
            .map_err(CommandError::io("start", "a thread"))?;
        Ok(shared)
    }

    fn session(&self) -> MutexGuard<'_, Result<ReplSession, Exit>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn load(&self) {
        let shell = Shell::recording(false);
        *self.session() = self.origin.load(true, &shell).map_err(|error| {
            shell.error(&error);
            error.exit
        });
        let (stdout, stderr) = shell.recorded();
        let _ = self.loaded.set(stdout + &stderr);
    }

    /// Blocks until the session is loaded. `None` if loading failed.
    pub(super) fn wait(&self) -> Option<ReplSession> {
        self.loaded.wait();
        self.session().clone().ok()
    }
}

struct EditorHelper {
    shared: Arc<SharedSession>,
    previews: Option<PreviewWorker>,
}

/// Empty lines for a preview. No key inserts them.
struct PreviewSpace(String);

impl Hint for PreviewSpace {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Hinter for EditorHelper {
    type Hint = PreviewSpace;

    fn hint(&self, line: &str, cursor: usize, _: &Context<'_>) -> Option<PreviewSpace> {
        let is_query =
            cursor == line.len() && !line.trim().is_empty() && !line.trim_start().starts_with(':');
        self.previews
            .as_ref()
            .filter(|_| is_query)
            .map(|previews| PreviewSpace(previews.request(line)))
    }
}

impl Completer for EditorHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let session = self.shared.session().clone();
        let (start, found) = session.map_or((cursor, Vec::new()), |session| {
            session.complete(line, cursor)
        });
        let width = self
            .shared
            .origin
            .width()
            .map_or(usize::MAX, |width| width - 2);
        let pair = |found: runi_repl::CompletionCandidate| Pair {
            display: render::cut(&format!("{} ({})", found.text, found.detail), width),
            replacement: found.text,
        };
        Ok((start, found.into_iter().map(pair).collect()))
    }
}

impl Validator for EditorHelper {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        Ok(if is_complete(context.input()) {
            ValidationResult::Valid(None)
        } else {
            ValidationResult::Incomplete
        })
    }
}

impl Highlighter for EditorHelper {}

impl Helper for EditorHelper {}

/// Each key stops the preview before the editor moves the cursor.
impl ConditionalEventHandler for PreviewWorker {
    fn handle(
        &self,
        event: &Event,
        _: RepeatCount,
        _: bool,
        context: &EventContext<'_>,
    ) -> Option<Cmd> {
        self.cancel();
        // Otherwise, the editor would leave the lines of the preview on the screen.
        (event.get(0) == Some(&KeyEvent::ctrl('C')) && !context.line().is_empty())
            .then_some(Cmd::Kill(Movement::WholeBuffer))
    }
}

fn terminal_error(error: ReadlineError) -> CommandError {
    CommandError::environment(format!("cannot use the terminal: {error}"))
        .hint("pass the lines with `-c`")
}

/// Starts the preview worker, if the terminal has room for previews.
fn start_previews(shared: &Arc<SharedSession>, shell: &Shell) -> Option<PreviewWorker> {
    let has_room = std::io::stdout().is_terminal()
        && console::Term::stdout()
            .size_checked()
            .is_some_and(|(rows, _)| rows >= 10);
    if !has_room {
        return None;
    }
    PreviewWorker::start(Arc::clone(shared), shell.colors_stdout()).ok()
}

fn line_editor(helper: EditorHelper) -> rustyline::Result<Editor<EditorHelper, DefaultHistory>> {
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .completion_show_all_if_ambiguous(true)
        .max_history_size(history::LINES)?
        .build();
    let mut editor: Editor<EditorHelper, DefaultHistory> = Editor::with_config(config)?;

    if let Some(previews) = &helper.previews {
        editor.bind_sequence(
            Event::Any,
            EventHandler::Conditional(Box::new(previews.clone())),
        );
    }
    editor.set_helper(Some(helper));
    Ok(editor)
}

pub(super) fn run(runner: &LineRunner<'_>) -> Result<Exit, CommandError> {
    let shell = runner.shell;
    let shared = SharedSession::start(runner.origin.clone())?;
    let previews = start_previews(&shared, shell);
    let mut editor = line_editor(EditorHelper {
        shared: Arc::clone(&shared),
        previews: previews.clone(),
    })
    .map_err(terminal_error)?;

    let history = LineHistory::open()
        .inspect_err(|error| shell.warn(&format!("the history is not saved: {error}")))
        .ok();
    for line in history.iter().flat_map(|(_, lines)| lines) {
        editor.add_history_entry(line).map_err(terminal_error)?;
    }

    shell.message("Type `:help`, or press Tab.");
    let mut is_first = true;
    loop {
        runner.stop.store(false, Relaxed);
        let line = editor.readline("runi> ");
        previews.iter().for_each(PreviewWorker::cancel);
        let line = match line {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof)
                if shared.loaded.get().is_none() || shared.session().is_ok() =>
            {
                return Ok(Exit::Ok);
            }
            Err(ReadlineError::Eof) => String::new(),
            // A key that is not UTF-8.
            Err(ReadlineError::Io(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                continue;
            }
            Err(error) => return Err(terminal_error(error)),
        };

        let messages = shared.loaded.wait();
        if std::mem::take(&mut is_first) && !messages.is_empty() {
            shell.error_text(messages);
        }
        let loaded = shared.session().clone();
        let mut session = match loaded {
            Ok(session) => session,
            Err(exit) => return Ok(exit),
        };

        // The line can read a sensitive column of the last result, or make a new one.
        let was_private = session.is_private(&line, false);
        let outcome = runner.line(&mut session, &line);
        let is_saved = editor.add_history_entry(&line).map_err(terminal_error)?
            && !line.starts_with(' ')
            && !was_private
            && !session.is_private(&line, outcome.is_err());
        if let Some((history, _)) = history.as_ref().filter(|_| is_saved) {
            // The history is best effort.
            let _ = history.add(&line);
        }

        *shared.session() = Ok(session);
        match outcome {
            Ok(true) => {}
            Ok(false) => return Ok(Exit::Ok),
            Err(error) => drop(shell.error(&error)),
        }
    }
}
