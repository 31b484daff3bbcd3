//! Finds earlier versions of a contract and its source in git.

use super::{ContractGenArgs, import_options};
use crate::cli::GlobalArgs;
use runi_diff::git::{GitRepository, LogSubject};
use runi_interop::generate::PreviousGeneration;
use runi_interop::import::{ImportFormat, ImportInput, import};
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::FileKind;
use runi_lang::workspace::FileTree;
use runi_model::contract::Contract;
use std::path::Path;

/// How many versions of the contract's file are read.
const MAX_VERSIONS: usize = 50;

/// The committed versions of a contract, each with its source at that time, newest first. `None` if
/// git does not have them.
pub(super) fn versions(
    name: &str,
    source: &str,
    file: &str,
    root: &Path,
    args: &ContractGenArgs,
    global: &GlobalArgs,
) -> Option<Vec<PreviousGeneration>> {
    let format = args
        .from
        .or_else(|| ImportFormat::from_path(source))
        .filter(|format| !format.is_sample())?;
    let source_path = global.directory().join(source).canonicalize().ok()?;
    let inside = source_path
        .strip_prefix(root.canonicalize().ok()?)
        .ok()?
        .to_str()?
        .replace('\\', "/");

    let repository = GitRepository::discover(root).ok()?;
    let head = repository.head_commit().ok()?;

    // Named types are kept as they are, so that the contract has the same types as before.
    let options = import_options(args, &[name.to_owned()], Vec::new());
    let imported = |bytes: &[u8]| -> Option<Contract> {
        let mut contracts = import(
            format,
            &ImportInput {
                name: source,
                bytes,
                path: None,
                options: &options,
            },
        )
        .ok()?
        .contracts;
        match contracts.iter().position(|contract| contract.name == name) {
            Some(at) => Some(contracts.swap_remove(at)),
            // `--name` renames the only contract.
            None if args.name.is_some() && contracts.len() == 1 => contracts.pop(),
            None => None,
        }
    };

    let mut versions: Vec<PreviousGeneration> = Vec::new();
    let mut last_bytes = None;
    for entry in repository
        .log(&head, LogSubject::Paths(vec![file.to_owned()]))
        .ok()?
        .take(MAX_VERSIONS)
    {
        let tree = repository.tree(&entry.ok()?.commit).ok()?;
        let text = String::from_utf8(tree.read(file).ok()?).ok()?;
        let FileItems::Contracts(contracts) = read_model(file, FileKind::Contract, &text).items
        else {
            break;
        };
        let Some(written) = contracts
            .contracts
            .into_iter()
            .find(|contract| contract.name == name)
        else {
            break;
        };

        let bytes = tree.read(&inside).ok();
        let source = match versions
            .last()
            .filter(|_| last_bytes.as_ref() == Some(&bytes))
        {
            Some(same) => same.source.clone(),
            None => bytes
                .as_deref()
                .and_then(imported)
                .unwrap_or_else(|| Contract::new(name)),
        };
        last_bytes = Some(bytes);
        versions.push(PreviousGeneration { written, source });
    }

    Some(versions)
}
