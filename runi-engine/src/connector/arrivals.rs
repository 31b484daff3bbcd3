//! Where the records of a stream arrive: in a log, or as files.

use super::{Connectors, DataFile, Log, list_files, object};
use crate::error::EngineError;
use crate::source::SourceSpec;
use std::sync::Arc;

impl Connectors {
    /// `None` if the source has files.
    pub(crate) fn log(&self, spec: &SourceSpec<'_>) -> Result<Option<Arc<dyn Log>>, EngineError> {
        self.get(spec.location)?.log(spec)
    }

    /// The files that [`Connectors::read`] would read, sorted by path.
    pub(crate) fn files(&self, spec: &SourceSpec<'_>) -> Result<Vec<DataFile>, EngineError> {
        let own = self.outputs.as_ref().map(|outputs| outputs.of(spec.location));
        for location in own.iter().chain([spec.location]) {
            let spec = SourceSpec { location, ..*spec };
            match if location.scheme().is_some() { object::read::list(&spec) } else { list_files(&spec) } {
                Err(EngineError::NoInput { .. }) => {}
                files => return files,
            }
        }
        Ok(Vec::new())
    }
}
