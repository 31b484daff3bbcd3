//! Finds earlier versions of a contract and its source in git.

use super::source_files::SourceFiles;
use super::{ContractGenArgs, import_options};
use crate::cli::GlobalArgs;
use crate::shell::Shell;
use runi_diff::git::{GitError, GitRepository, LogSubject};
use runi_interop::ImportError;
use runi_interop::generate::PreviousGeneration;
use runi_interop::import::{ImportFormat, ImportInput, import};
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::FileKind;
use runi_lang::workspace::FileTree;
use runi_model::contract::Contract;
use std::io;
use std::path::Path;

/// How many versions of the contract's file are read.
const MAX_VERSIONS: usize = 50;

/// Why an earlier version of a source is unknown.
#[derive(Debug, thiserror::Error)]
enum HistoryError {
    #[error("it is outside of the git repository")]
    OutsideRepository,
    #[error("it is not in the same commit as the contract")]
    NotCommitted,
    #[error(transparent)]
    Git(#[from] GitError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Import(#[from] ImportError),
}

/// The history of a contract that is generated from a schema or from source code.
pub(super) struct ContractHistory<'a> {
    /// The name of the contract.
    pub(super) name: &'a str,
    /// The path of the contract's file in the workspace.
    pub(super) file: &'a str,
    /// The path of the source, as the user wrote it.
    pub(super) source: &'a str,
    pub(super) format: ImportFormat,
    pub(super) args: &'a ContractGenArgs,
}

impl ContractHistory<'_> {
    /// The committed versions of the contract, each with its source at that time, newest first.
    /// Warns if a source cannot be read, because its attributes then seem to be hand-written.
    pub(super) fn versions(
        &self,
        root: &Path,
        global: &GlobalArgs,
        shell: &Shell,
    ) -> Vec<PreviousGeneration> {
        let source_path = global.directory().join(self.source);
        let (versions, failure) = match self.read_versions(root, &source_path) {
            Ok(read) => read,
            // There is no history yet.
            Err(HistoryError::Git(GitError::NotARepository { .. } | GitError::Unborn { .. })) => {
                (Vec::new(), None)
            }
            Err(error) => (Vec::new(), Some(error)),
        };

        if let Some(error) = failure {
            shell.warn(&format!(
                "`{}` may keep attributes that were removed from `{}`, because an earlier version \
                 of that file cannot be read: {error}",
                self.name, self.source
            ));
        }
        versions
    }

    /// Also returns the first failure to read a source. Such a version has an empty source.
    fn read_versions(
        &self,
        root: &Path,
        source_path: &Path,
    ) -> Result<(Vec<PreviousGeneration>, Option<HistoryError>), HistoryError> {
        let repository = GitRepository::discover(root)?;
        let head = repository.head_commit()?;

        let top = repository.top().ok_or(HistoryError::OutsideRepository)?;
        let (top, source_path) = (top.canonicalize()?, source_path.canonicalize()?);
        let source_path = source_path
            .strip_prefix(&top)
            .map_err(|_| HistoryError::OutsideRepository)?;

        let mut versions: Vec<PreviousGeneration> = Vec::new();
        let (mut last_files, mut failure) = (None, None);
        let log = repository.log(&head, LogSubject::Paths(vec![self.file.to_owned()]))?;
        for entry in log.take(MAX_VERSIONS) {
            let tree = repository.tree(&entry?.commit)?;
            let Some(written) = self.written_contract(&tree)? else {
                break;
            };

            let whole_tree = tree.other_workspace("");
            let files = SourceFiles::read(&whole_tree, &top, source_path, self.format);
            let source = match versions.last() {
                Some(newer) if last_files == files => Ok(newer.source.clone()),
                _ => self.source_contract(files.as_ref()),
            };
            let source = source.unwrap_or_else(|error| {
                failure.get_or_insert(error);
                Contract::new(self.name)
            });

            last_files = files;
            versions.push(PreviousGeneration { written, source });
        }
        Ok((versions, failure))
    }

    /// The contract in a commit. `None` if the commit does not have it.
    fn written_contract(&self, tree: &dyn FileTree) -> io::Result<Option<Contract>> {
        let bytes = match tree.read(self.file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };

        let text = String::from_utf8_lossy(&bytes);
        let FileItems::Contracts(file) = read_model(self.file, FileKind::Contract, &text).items
        else {
            return Ok(None);
        };
        let mut contracts = file.contracts.into_iter();
        Ok(contracts.find(|contract| contract.name == self.name))
    }

    /// The contract that a version of the source defines. It is empty if there is no such type.
    fn source_contract(&self, files: Option<&SourceFiles>) -> Result<Contract, HistoryError> {
        let files = files.ok_or(HistoryError::NotCommitted)?;

        // Importers read the files that a source references from disk.
        let directory = tempfile::tempdir()?;
        let path = files.write(directory.path())?;
        let bytes = std::fs::read(&path)?;

        // Named types are kept as they are, so that the contract has the same types as before.
        let options = import_options(self.args, &[self.name.to_owned()], Vec::new());
        let input = ImportInput {
            name: self.source,
            bytes: &bytes,
            path: Some(&path),
            options: &options,
        };
        let contracts = import(self.format, &input)?.contracts;

        // `--name` renames the only contract.
        let is_renamed = self.args.name.is_some() && contracts.len() == 1;
        let found = contracts
            .into_iter()
            .find(|contract| is_renamed || contract.name == self.name);
        Ok(found.unwrap_or_else(|| Contract::new(self.name)))
    }
}
