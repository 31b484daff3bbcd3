//! Finds contracts that both a changed and an unchanged file of the new version declare.

use super::change::ChangedItem;
use super::request::RequestError;
use super::selection::{declares_contract, read_texts};
use super::side::{DiffSide, ParsedContract, ParsedFiles};
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::FileKind;
use runi_lang::workspace::files::FileRole;
use runi_model::diagnostics::workspace::duplicate_contract;
use std::sync::Arc;

/// Excludes duplicate contracts from the new version, and reports them. They are neither new nor
/// comparable.
///
/// # Errors
/// If the side cannot be listed, or a file is missing from the git repository.
pub(super) fn exclude_duplicates(
    side: &DiffSide,
    before: &ParsedFiles,
    after: &mut ParsedFiles,
) -> Result<(), RequestError> {
    // These contracts seem to be new, but an unchanged file may declare them too.
    let is_new =
        |contract: &&ParsedContract| !before.contracts.contains_key(&contract.contract.name);
    let new_contracts: Vec<ParsedContract> =
        after.contracts.values().filter(is_new).cloned().collect();
    if new_contracts.is_empty() {
        return Ok(());
    }

    let mut unchanged = side
        .paths(FileRole::Contract)
        .map_err(|error| side.unreadable(error))?;
    unchanged.retain(|path| !after.texts.contains_key(path.as_ref()));
    for (path, text) in read_texts(side, unchanged).map_err(|error| side.unreadable(error))? {
        for duplicate in new_contracts
            .iter()
            .filter(|new| declares_contract(&text, &new.contract.name))
        {
            let name = &duplicate.contract.name;
            let FileItems::Contracts(file) = read_model(&path, FileKind::Contract, &text).items
            else {
                continue;
            };
            let Some(contract) = file
                .contracts
                .into_iter()
                .find(|contract| contract.name == *name)
            else {
                continue;
            };

            let (path, text) = (Arc::clone(&path), Arc::clone(&text));
            let first = ParsedContract {
                contract: Arc::new(contract),
                path,
                spans: Arc::new(file.spans),
                text,
            };
            after.contracts.remove(name);
            after.excluded.insert(ChangedItem::contract(name));
            after
                .problems
                .push(duplicate_contract(duplicate.span(), name, first.span()));
        }
    }

    Ok(())
}
