//! Exposes the rows that a plugin returned as a source. They are buffered in an encrypted spill
//! file and then read as Arrow files, so the same rules apply to drift and invalid cells.

use super::rows::decode;
use crate::ipc::read::open as open_arrow;
use arrow::array::RecordBatch;
use bytes::Bytes;
use runi_io::StorageError;
use runi_io::sealed::{SealedFile, SpillContent};
use runi_io::source::{
    Blob, DataFile, InputFile, OpenSource, ReadAt, ReadOptions, SourcePiece, SourceReader,
    SourceSpec, content_digest,
};
use runi_model::ir::{Compression, PluginType};
use runi_plugin::{PluginError, PluginFailure, PluginHost, PluginRequest};
use std::io::{self, Read};
use std::sync::Arc;

/// The buffered results of plugin calls, one page per call.
#[derive(Debug)]
pub struct PluginPages {
    file: Arc<SealedFile>,
    pages: Vec<DataFile>,
}

impl PluginPages {
    pub fn new() -> Result<Self, StorageError> {
        let file = SealedFile::create_in(&std::env::temp_dir(), SpillContent::PluginRows)?;
        Ok(Self {
            file: Arc::new(file),
            pages: Vec::new(),
        })
    }

    /// Calls a plugin, buffers its rows as a page called `name`, and returns them.
    pub fn add(
        &mut self,
        host: &PluginHost,
        used: &PluginType,
        call: PluginRequest<'_>,
        name: &str,
    ) -> Result<RecordBatch, StorageError> {
        let bytes = host.call(call)?;
        let rows = decode(&bytes, used.plugin.limits.memory)
            .map_err(|problem| PluginError::new(&used.plugin, call.name, problem))?;

        // Without rows, a plugin may not know its columns.
        if rows.num_rows() > 0 {
            let size = bytes.len() as u64;
            let block = self.file.append(bytes)?;
            self.pages.push(DataFile::new(
                name,
                size,
                Compression::None,
                Arc::new(PluginPage {
                    file: Arc::clone(&self.file),
                    block,
                }),
            ));
        }

        Ok(rows)
    }

    /// Opens the pages as a source. `inputs` are what the plugin read; their paths match the page
    /// names, and their records are counted later.
    pub fn open(
        self: &Arc<Self>,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
        inputs: Vec<(InputFile, Option<DataFile>)>,
    ) -> Result<OpenSource, StorageError> {
        let source = match spec.contract.filter(|_| self.pages.is_empty()) {
            Some(contract) => OpenSource::empty(contract),
            None => open_arrow(spec, self.pages.clone(), options).map_err(|error| match error {
                // The names and types of columns could quote values.
                StorageError::BadInput { file, .. } if spec.has_sensitive_fields() => spec
                    .bad_input(
                        &file,
                        "has a column twice, or one whose type cannot be cast to that of its field",
                    ),
                other => other,
            })?,
        };

        let reader = PluginPageReader {
            source: spec.name.to_owned(),
            rows: source.reader,
            inputs,
            _pages: Arc::clone(self),
        };
        Ok(OpenSource {
            reader: Box::new(reader),
            ..source
        })
    }

    /// All pages as one input.
    pub fn as_input(&self, path: &str) -> Result<InputFile, StorageError> {
        let digests = self
            .pages
            .iter()
            .map(content_digest)
            .collect::<Result<String, _>>()?;
        let bytes = self.pages.iter().map(|page| page.bytes).sum();
        Ok(InputFile {
            path: path.to_owned(),
            bytes,
            digest: runi_io::digests::digest(blake3::hash(digests.as_bytes())),
            parts: Vec::new(),
            records: 0,
        })
    }
}

/// Fails if the plugin type is write-only. Commands such as `runi show --output` try to read what a
/// sink has written.
pub fn check_reads(spec: &SourceSpec<'_>, used: &PluginType) -> Result<(), StorageError> {
    let why = || {
        format!(
            "cannot be read, because `{}` of the plugin `{}` only writes",
            used.name, used.plugin.name
        )
    };
    if used.reads {
        Ok(())
    } else {
        Err(spec.bad_input(&spec.location.path, why()))
    }
}

/// Decodes each file with a plugin's format.
pub(crate) fn open_files(
    spec: &SourceSpec<'_>,
    used: &PluginType,
    files: Vec<DataFile>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let host = PluginHost::new(Arc::clone(&used.plugin));
    let name = format!("{}.read", used.name);
    let settings = self::plugin_options(used, []);
    check_reads(spec, used)?;

    let mut pages = PluginPages::new()?;
    let mut inputs = Vec::new();
    for file in files {
        let of_file = |error| match error {
            StorageError::Plugin { error, .. } => StorageError::Plugin {
                reading: Some((spec.name.to_owned(), file.name.to_string())),
                error,
            },
            other => other,
        };
        if file.bytes > used.plugin.limits.memory {
            return Err(of_file(
                PluginError::new(&used.plugin, &name, PluginFailure::Memory).into(),
            ));
        }

        let mut input = Vec::new();
        file.open()?
            .reader()
            .take(file.bytes)
            .read_to_end(&mut input)
            .map_err(StorageError::io("read", file.path()))?;
        pages
            .add(
                &host,
                used,
                PluginRequest {
                    name: &name,
                    options: &settings,
                    input: &input,
                    is_connector: false,
                },
                &file.name,
            )
            .map_err(of_file)?;

        let read = InputFile {
            path: file.name.to_string(),
            bytes: file.bytes,
            digest: runi_io::digests::digest(blake3::hash(&input)),
            parts: Vec::new(),
            records: 0,
        };
        inputs.push((read, Some(file)));
    }

    Arc::new(pages).open(spec, options, inputs)
}

#[derive(Debug)]
struct PluginPage {
    file: Arc<SealedFile>,
    block: usize,
}

impl Blob for PluginPage {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        Ok(Arc::new(Bytes::from(
            self.file.read(self.block)?.unwrap_or_default(),
        )))
    }

    fn is_unchanged(&self) -> bool {
        true
    }
}

/// Reads the pages, and reports the inputs of the plugin in their place.
struct PluginPageReader {
    source: String,
    rows: Box<dyn SourceReader>,
    inputs: Vec<(InputFile, Option<DataFile>)>,
    /// Keeps the pages alive, so that the connector can reuse them for a second pass.
    _pages: Arc<PluginPages>,
}

impl SourceReader for PluginPageReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        self.rows.next()
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        self.check_unchanged()?;
        let mut records = std::collections::BTreeMap::<String, u64>::new();
        self.rows
            .finish()?
            .into_iter()
            .for_each(|page| *records.entry(page.path).or_default() += page.records);
        Ok(self
            .inputs
            .iter()
            .map(|(input, _)| InputFile {
                records: records.get(&input.path).copied().unwrap_or(0),
                ..input.clone()
            })
            .collect())
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        self.inputs
            .iter()
            .filter_map(|(_, file)| file.as_ref())
            .try_for_each(|file| file.check_unchanged(&self.source))
    }

    fn progress(&self) -> (u64, u64) {
        self.rows.progress()
    }
}

/// The options of a source or a sink, followed by `more`.
pub fn plugin_options(
    used: &PluginType,
    more: impl IntoIterator<Item = (String, String)>,
) -> Vec<(String, String)> {
    used.options.clone().into_iter().chain(more).collect()
}
