//! Where a name is defined, and where it is used.

use super::WorkspaceAnalysis;
use super::document::EditorDocument;
use super::names::{OccurrenceRole, Symbol, SymbolOccurrence};
use crate::check::WorkspaceLookup;
use crate::workspace::herd;
use crate::workspace::index::ExportNamespace;
use rowan::{TextRange, TextSize};
use std::collections::BTreeSet;

impl WorkspaceAnalysis {
    /// The path and the range of the definition of the name at `offset`.
    #[must_use]
    pub fn definition(&self, path: &str, offset: TextSize) -> Option<(String, TextRange)> {
        let document = self.document(path)?;
        if let Some(reference) = document.reference_at(offset) {
            return self.sink_of(&reference.writer);
        }

        let name = document.name_at(offset)?;
        if let Symbol::Herd(herd) = &name.symbol {
            let path = self.current.workspace.herd_path(herd)?;
            return Some((
                path.to_owned(),
                herd::read(path, &self.text(path)?)
                    .name_range
                    .unwrap_or_default(),
            ));
        }
        let defining_file = self.defining_file(&name.symbol, path);
        let mut definitions = self.document(&defining_file)?.occurrences(&name.symbol);
        definitions.retain(|found| found.role != OccurrenceRole::Use);
        // Several steps may assign a column.
        let nearest = definitions
            .iter()
            .rfind(|found| defining_file == path && found.range.start() <= offset)
            .or(definitions.first())?;
        Some((defining_file.clone(), nearest.range))
    }

    /// The uses of the name at `offset`, by path and offset.
    #[must_use]
    pub fn references(
        &self,
        path: &str,
        offset: TextSize,
        with_definition: bool,
    ) -> Vec<(String, TextRange)> {
        let Some(name) = self
            .document(path)
            .and_then(|document| document.name_at(offset))
        else {
            return Vec::new();
        };

        let mut found = Vec::new();
        for path in self.files_with(&name.symbol, path) {
            let names = self
                .document(&path)
                .map(|document| document.occurrences(&name.symbol))
                .unwrap_or_default();
            found.extend(
                names
                    .iter()
                    .filter(|name| with_definition || name.role == OccurrenceRole::Use)
                    .map(|name| (path.clone(), name.range)),
            );
        }

        found
    }

    /// The file that defines a symbol which the file `path` uses.
    pub(super) fn defining_file(&self, symbol: &Symbol, path: &str) -> String {
        match symbol {
            Symbol::Contract(contract) | Symbol::Field { contract, .. } => self
                .current
                .workspace
                .lookup()
                .contract(contract)
                .map_or_else(|| path.to_owned(), |entry| entry.path.to_string()),
            Symbol::Step(key) => key.path.to_string(),
            Symbol::Herd(_) | Symbol::View { .. } | Symbol::Column { .. } => path.to_owned(),
        }
    }

    /// The files in which a symbol of the file `path` may occur.
    pub(super) fn files_with(&self, symbol: &Symbol, path: &str) -> BTreeSet<String> {
        let workspace = &self.current.workspace;
        let others = match symbol {
            Symbol::Contract(contract) | Symbol::Field { contract, .. } => {
                workspace.files_with(ExportNamespace::Contract, contract)
            }
            Symbol::Step(key) => workspace.files_with(ExportNamespace::Step, &key.name),
            Symbol::Herd(herd) => workspace
                .paths()
                .filter(|path| self.text(path).is_some_and(|text| text.contains(herd)))
                .map(str::to_owned)
                .collect(),
            Symbol::View { .. } | Symbol::Column { .. } => Vec::new(),
        };
        others.into_iter().chain([path.to_owned()]).collect()
    }
}

impl EditorDocument<'_> {
    /// The occurrences of a symbol in this file, sorted by offset.
    pub(super) fn occurrences(&self, symbol: &Symbol) -> Vec<SymbolOccurrence> {
        let mut names = match symbol {
            Symbol::View { item, .. } => self.names(TextRange::empty(*item), false),
            Symbol::Column { item, .. } => self.names(TextRange::empty(*item), true),
            Symbol::Field { name, .. } => {
                self.names(self.tree.text_range(), self.text.contains(name))
            }
            Symbol::Contract(_) | Symbol::Step(_) | Symbol::Herd(_) => {
                self.names(self.tree.text_range(), false)
            }
        };
        names.retain(|name| name.symbol == *symbol);
        names.sort_by_key(|name| name.range.start());
        names
    }
}
