//! Where the records of a stream arrive: in a log, or as files.

use super::{Connectors, DataFile, Log, list_files, object};
use crate::blocking::block_on;
use crate::delta::load;
use crate::error::EngineError;
use crate::source::{SourceSpec, content};
use runi_model::ir::Format;
use std::sync::Arc;

impl Connectors {
    /// `None` if the source has files.
    pub(crate) fn log(&self, spec: &SourceSpec<'_>) -> Result<Option<Arc<dyn Log>>, EngineError> {
        self.get(spec.location)?.log(spec)
    }

    /// A text that changes with the rows of a source. `None` for a database, and after an error, which reading it reports.
    pub(crate) fn version(&self, spec: &SourceSpec<'_>) -> Option<String> {
        let location = spec.location;
        if location.format == Format::Delta && self.outputs.is_none() {
            let path = if location.scheme().is_some() {
                location.path.clone().into()
            } else {
                spec.root.join(&location.path)
            };
            let table = block_on("cannot read a Delta table", load(&path))
                .ok()?
                .ok()??;
            let state = table.snapshot().ok()?;
            return Some(format!("{} {}", state.metadata().id(), state.version()));
        }
        if location.format.is_table() {
            return None;
        }
        let files = self.files(spec).ok().filter(|files| !files.is_empty())?;
        files.iter().map(|file| content(file).ok()).collect()
    }

    /// The files that [`Connectors::read`] would read, sorted by path.
    pub(crate) fn files(&self, spec: &SourceSpec<'_>) -> Result<Vec<DataFile>, EngineError> {
        let own = self
            .outputs
            .as_ref()
            .map(|outputs| outputs.of(spec.location));
        for location in own.iter().chain([spec.location]) {
            let spec = SourceSpec { location, ..*spec };
            match if location.scheme().is_some() {
                object::read::list(&spec)
            } else {
                list_files(&spec)
            } {
                Err(EngineError::NoInput { .. }) => {}
                files => return files,
            }
        }
        Ok(Vec::new())
    }
}
