//! Command errors, with their hints, and conversions from library errors.

use runi_diff::RequestError;
use runi_diff::git::GitError;
use runi_engine::EngineError;
use runi_interop::discovery::DiscoveryError;
use runi_interop::generate::GenerateError;
use runi_interop::{ExportError, ImportError};
use runi_io::StorageError;
use runi_lang::select::SelectError;
use runi_lang::workspace::OpenError;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::nearest;
use runi_model::error::MissingFeature;
use runi_sbom::ArtifactError;
use runi_state::StateError;
use std::io::ErrorKind;
use std::path::Path;

pub(crate) use runi_embed::Exit;

#[derive(Debug)]
pub(crate) struct CommandError {
    pub exit: Exit,
    /// The diagnostic code, such as `E0801`.
    pub code: Option<String>,
    pub message: String,
    /// What to do next.
    pub hints: Vec<String>,
    /// Whether the details were already printed, so that only the exit code matters.
    pub is_reported: bool,
}

impl CommandError {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            code: None,
            message: message.into(),
            hints: Vec::new(),
            is_reported: false,
        }
    }

    /// An error whose details were already printed.
    pub(crate) fn reported(exit: Exit) -> Self {
        Self {
            is_reported: true,
            ..Self::new(exit, "")
        }
    }

    pub(crate) fn problems(message: impl Into<String>) -> Self {
        Self::new(Exit::Problems, message)
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// A flag that the input makes irrelevant. Cases that are evident from the command line alone
    /// belong in `cli::applicability`.
    pub(crate) fn ignored_flag(flag: &str, applies_to: &str) -> Self {
        Self::usage(format!("`{flag}` only applies to {applies_to}"))
            .hint(format!("remove `{flag}`"))
    }

    pub(crate) fn environment(message: impl Into<String>) -> Self {
        Self::new(Exit::Environment, message)
    }

    /// For `map_err`: `action` is what failed, such as `read`.
    pub(crate) fn io(action: &str, path: impl AsRef<Path>) -> impl Fn(std::io::Error) -> Self {
        move |error| {
            let path = path.as_ref();
            let failure =
                Self::environment(format!("cannot {action} `{}`: {error}", path.display()));
            match error.kind() {
                ErrorKind::NotFound => failure.suggest_path(path, "check the spelling of the path"),
                ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                    failure.hint("check your permissions on this path and its parent directories")
                }
                _ => failure,
            }
        }
    }

    /// A file of the workspace that cannot be read.
    pub(crate) fn unreadable(error: &Diagnostic) -> Self {
        Self::environment(format!("`{}`: {}", error.span.path, error.message))
            .explained(&error.code)
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    /// Adds a "did you mean" hint for `near`, or else the hint `otherwise`.
    pub(crate) fn suggest(self, near: Option<&str>, otherwise: impl Into<String>) -> Self {
        self.hint(near.map_or_else(
            || otherwise.into(),
            |near| format!("did you mean `{near}`?"),
        ))
    }

    /// As [`Self::suggest`], with an existing path that is similar to the missing `path`.
    pub(crate) fn suggest_path(self, path: &Path, otherwise: impl Into<String>) -> Self {
        let similar = crate::files::similar_path(path);
        let shown = similar
            .as_deref()
            .map(|similar| similar.strip_prefix(".").unwrap_or(similar));
        self.suggest(shown.and_then(Path::to_str), otherwise)
    }

    /// Adds the code, and a hint to `runi explain`.
    pub(crate) fn explained(mut self, code: &str) -> Self {
        self.code = Some(code.to_owned());
        self.hint(format!("run `runi explain {code}` for details"))
    }

    /// As [`Self::explained`], if there is a code.
    pub(crate) fn explained_if(self, code: Option<&str>) -> Self {
        if let Some(code) = code {
            self.explained(code)
        } else {
            self
        }
    }
}

impl From<MissingFeature> for CommandError {
    fn from(error: MissingFeature) -> Self {
        Self::environment(error.to_string()).explained(error.code())
    }
}

impl From<&EngineError> for CommandError {
    fn from(error: &EngineError) -> Self {
        Self::new(error.category().into(), error.to_string()).explained(error.code())
    }
}

impl From<StorageError> for CommandError {
    fn from(error: StorageError) -> Self {
        EngineError::from(error).into()
    }
}

impl From<EngineError> for CommandError {
    fn from(error: EngineError) -> Self {
        Self::from(&error)
    }
}

impl From<StateError> for CommandError {
    fn from(unusable: StateError) -> Self {
        EngineError::from(unusable).into()
    }
}

impl From<ArtifactError> for CommandError {
    fn from(error: ArtifactError) -> Self {
        let exit = match error {
            ArtifactError::Damaged { .. }
            | ArtifactError::AlreadyPublished { .. }
            | ArtifactError::SensitiveData { .. }
            | ArtifactError::Older { .. } => Exit::Problems,
            ArtifactError::WrongTarget(_) => Exit::Usage,
            ArtifactError::Registry { .. }
            | ArtifactError::NotFound(_)
            | ArtifactError::UnusableKey(_)
            | ArtifactError::MissingFeature(_)
            | ArtifactError::Io { .. } => Exit::Environment,
        };

        let mut converted = Self::new(exit, error.to_string());
        if matches!(error, ArtifactError::AlreadyPublished { .. }) {
            converted = converted.hint("each release needs a new `version` in Runi.toml");
        }
        converted.explained_if(error.code().map(|code| code.id))
    }
}

impl From<ImportError> for CommandError {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::MissingFeature(error) => error.into(),
            ImportError::Sample(error) => error.into(),
            ImportError::DbtArtifact { .. } => Self::problems(error.to_string())
                .hint("run `dbt docs generate` in the project")
                .explained(error.code()),
            ImportError::DbtAdapter { .. } => Self::problems(error.to_string())
                .hint("name the closest dialect, such as `--dialect postgres`")
                .explained(error.code()),
            other => Self::problems(other.to_string()).explained(other.code()),
        }
    }
}

impl From<DiscoveryError> for CommandError {
    fn from(error: DiscoveryError) -> Self {
        let message = error.to_string();
        match error {
            DiscoveryError::Unsupported(_) => Self::usage(message).hint(
                "export the definitions or a data sample, and pass that file to \
                     `runi contract gen`",
            ),
            DiscoveryError::NoTables(_) => Self::usage(message),
            DiscoveryError::InvalidTopic(_) => {
                Self::usage(message).hint("use letters, digits, `.`, `_` and `-`")
            }
            DiscoveryError::NoSchema => Self::problems(message),
            DiscoveryError::Storage(error) => error.into(),
            DiscoveryError::Import(error) => error.into(),
        }
    }
}

impl From<ExportError> for CommandError {
    fn from(error: ExportError) -> Self {
        Self::problems(error.to_string())
    }
}

impl From<GenerateError> for CommandError {
    fn from(error: GenerateError) -> Self {
        Self {
            code: error.code().map(str::to_owned),
            ..Self::problems(error.to_string())
        }
    }
}

impl From<OpenError> for CommandError {
    fn from(error: OpenError) -> Self {
        let failure = Self::new(Exit::from(&error), error.to_string());
        match &error {
            OpenError::NotAWorkspace(_) => {
                failure.hint("create a workspace with `runi init`, or select one with `-C DIR`")
            }
            OpenError::UnknownEnvironment { name, known } => failure.suggest(
                nearest(name, known),
                "add `[env.NAME]` to Runi.toml, or choose another `--env`",
            ),
            OpenError::UnknownVariable { name, known } => {
                failure.hint(match nearest(name, known) {
                    Some(similar) => format!("did you mean `--var {similar}=…`?"),
                    None => format!("add `{name} = …` under `[vars]` in Runi.toml"),
                })
            }
            OpenError::InvalidVariable { .. } => {
                failure.hint("write `--var NAME=VALUE`, such as `--var day=2026-01-05`")
            }
            OpenError::Io { source, .. } | OpenError::List { source } => Self {
                message: format!("{error}: {source}"),
                ..failure
            },
        }
    }
}

impl From<SelectError> for CommandError {
    fn from(error: SelectError) -> Self {
        let failure = Self::new(Exit::from(&error), error.to_string());
        match error {
            SelectError::Cycle(_) => failure.hint("change what one of them reads"),
            SelectError::NoMatch {
                near: Some(near), ..
            } => failure.hint(format!("did you mean `{near}`?")),
            _ => failure.hint("`runi compile --emit plan` lists all scenarios"),
        }
    }
}

impl From<RequestError> for CommandError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Git(error) => error.into(),
            RequestError::Open(error) => error.into(),
            RequestError::NotComparable(_) => {
                Self::usage(error.to_string()).hint("compare two workspaces or two contract files")
            }
            RequestError::Io { ref source, .. } => Self::environment(format!("{error}: {source}")),
        }
    }
}

impl From<GitError> for CommandError {
    fn from(error: GitError) -> Self {
        let exit = if error.is_usage() {
            Exit::Usage
        } else {
            Exit::Environment
        };
        Self {
            code: Some(error.code().id.to_owned()),
            ..Self::new(exit, error.to_string())
        }
        .hint(error.help())
    }
}

impl From<serde_json::Error> for CommandError {
    fn from(error: serde_json::Error) -> Self {
        Self::environment(format!("cannot write JSON: {error}"))
    }
}
