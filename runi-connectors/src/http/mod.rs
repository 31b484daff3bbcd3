//! Sources that read an HTTP API. All pages are downloaded before the first row is decoded, so a run
//! sees each response once, and fails before it writes if one is missing.

mod announcements;
mod boundary;
mod client;
mod envelope;
mod fetch;
mod pagination;
mod replay;
mod spool;

use crate::SecretResolver;
use crate::common::connections::InUse;
use boundary::PageSnapshot;
use client::{ApiClient, RequestError};
use fetch::fetch_page;
use pagination::{Disruption, PageError, Paginator, Step, is_page_rejected};
use runi_io::StorageError;
use runi_io::connector::{Connector, drain};
use runi_io::secret::{SecretOrigins, password};
use runi_io::source::local::no_input;
use runi_io::source::{DataFile, OpenSource, ReadAt, ReadOptions, Source, SourceSpec};
use runi_io::temp::TempDirectory;
use runi_model::diagnostics::shapes::UNREAD_PAGE;
use runi_model::ir::{Compression, DataLocation, HttpRequest, StorageFormat};
use runi_model::lock;
use spool::ResponseSpool;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use ureq::http::StatusCode;

/// Larger responses are not searched for a next page.
const MAX_PARSED_BYTES: u64 = 64 << 20;
/// How often a run starts a download, if it is disrupted each time.
const MAX_DOWNLOADS: u32 = 3;

struct HttpConnector {
    root: PathBuf,
    secrets: SecretResolver,
    /// The responses of the current run, by the name, the address and the query of their source.
    downloads: InUse<[String; 3], Download>,
}

/// The bodies of all pages.
struct Download {
    spool: ResponseSpool,
    pages: Vec<Range<u64>>,
    /// Whether the records are the items of a top-level JSON array.
    is_array: bool,
    _directory: TempDirectory,
}

enum DownloadOutcome {
    Complete(Arc<Download>),
    Disrupted(Disruption),
}

pub(crate) fn connector(root: PathBuf, secrets: SecretResolver) -> Connector {
    Connector::new("http", DataLocation::is_http_api).with_source(Arc::new(HttpConnector {
        root,
        secrets,
        downloads: InUse::default(),
    }))
}

impl fmt::Debug for HttpConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpConnector").finish_non_exhaustive()
    }
}

impl Source for HttpConnector {
    fn for_run(&self, _sources: &[&DataLocation]) -> Option<Arc<dyn Source>> {
        Some(Arc::new(Self {
            root: self.root.clone(),
            secrets: Arc::clone(&self.secrets),
            downloads: InUse::default(),
        }))
    }

    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let request = spec.location.shape.http.as_ref();
        let request = request.ok_or_else(|| StorageError::no_connector(spec.location))?;

        let key = [spec.name, &spec.location.path, &request.query].map(str::to_owned);
        let earlier = lock(&self.downloads).get(&key).and_then(Weak::upgrade);
        let download = match earlier {
            Some(download) => download,
            None => self.download(spec, request)?,
        };
        lock(&self.downloads).insert(key, Arc::downgrade(&download));

        open(&download, spec, options)
    }
}

impl HttpConnector {
    fn download(
        &self,
        spec: &SourceSpec<'_>,
        request: &HttpRequest,
    ) -> Result<Arc<Download>, StorageError> {
        let client = ApiClient::new(spec, request, |reference| self.secret(reference))?;
        let mut downloads = 1;
        let mut lost_page = None;

        loop {
            match self.download_once(spec, request, &client, &mut lost_page)? {
                DownloadOutcome::Complete(download) => return Ok(download),
                DownloadOutcome::Disrupted(cause) if downloads < MAX_DOWNLOADS => {
                    tracing::info!(%cause, "restarting the download");
                    downloads += 1;
                }
                DownloadOutcome::Disrupted(cause) => {
                    let address = spec.location.path.as_str();
                    return Err(StorageError::io("read", address)(io::Error::other(cause)));
                }
            }
        }
    }

    /// `lost_page` is set once records have been discarded because of a lost response. If a restart
    /// then finds none, the first address was a cursor that the earlier download has used up.
    fn download_once(
        &self,
        spec: &SourceSpec<'_>,
        request: &HttpRequest,
        client: &ApiClient<'_>,
        lost_page: &mut Option<u64>,
    ) -> Result<DownloadOutcome, StorageError> {
        let address = spec.location.path.as_str();
        let io_error = |error| StorageError::io("read", address)(error);
        let lost_error = |page| io_error(io::Error::other(Disruption::LostPage(page)));
        let page_error = |error: PageError| StorageError::BadShape {
            code: UNREAD_PAGE.id,
            source_name: spec.name.to_owned(),
            file: address.to_owned(),
            message: error.to_string(),
        };

        let directory = TempDirectory::create(&self.root)?;
        let mut spool = ResponseSpool::create_in(directory.path())?;
        let is_json = is_plain_json(spec);

        let root = spec.location.shape.root.as_deref().unwrap_or_default();
        let first_url = client.first_url().clone();
        let mut paginator = Paginator::new(request, root, spec.contract, first_url);
        let mut pages: Vec<Range<u64>> = Vec::new();
        let mut next = Some(client.first_url().clone());

        while let Some(url) = next {
            let previous = paginator.take_snapshot();
            let start = spool.size();
            let step = match fetch_page(client, &url, &mut spool, &mut paginator, is_json) {
                Ok(page) if rejects_html(spec) && page.is_html() => {
                    Err(PageError::Html(pages.len() + 1))
                }
                Ok(page) => paginator.advance(&page.response, page.body.as_deref(), is_json),
                Err(RequestError::Status(StatusCode::NOT_FOUND)) if pages.is_empty() => {
                    return Err(lost_page.map_or_else(|| no_input(spec), lost_error));
                }
                Err(RequestError::Status(status)) if paginator.ends_with(status) => {
                    Ok(Step::PastEnd)
                }
                Err(RequestError::Status(status)) if paginator.may_be_capped(status) => {
                    Err(PageError::UnconfirmedEnd(status))
                }
                Err(error) => return Err(request_error(spec, pages.len() + 1, error)),
            };

            // Insertions can also move a whole page into the next one, which looks like a loop.
            let has_ended = matches!(step, Ok(Step::End | Step::PastEnd));
            if let Some(page) = previous
                && matches!(step, Ok(_) | Err(PageError::Loop(_)))
            {
                let mut scratch = ResponseSpool::create_in(directory.path())?;
                let result = has_shifted(client, &page, &mut scratch, &mut paginator, has_ended);
                if result.map_err(|error| request_error(spec, pages.len(), error))? {
                    return Ok(DownloadOutcome::Disrupted(Disruption::Shifted(pages.len())));
                }
            }

            next = match step.map_err(page_error)? {
                Step::Next(url) => Some(url),
                Step::End => None,
                Step::PastEnd => break,
            };
            // The decoder rejects a download in which no page has the root.
            if paginator.is_declared_empty() {
                spool.truncate(start);
            }
            pages.push(start..spool.size());
            spool.append(b"\n").map_err(io_error)?;
        }

        let replay_log = paginator.replay_log();
        if let Some(page) = lost_page.filter(|_| !replay_log.has_records()) {
            return Err(lost_error(page));
        }
        if let Some(page) = replay_log.doubtful_page()
            && !replays_checkpoint(spec, client, &paginator, &mut spool)?
        {
            if replay_log.starts_in_scroll() {
                return Err(lost_error(page));
            }
            *lost_page = replay_log.has_records().then_some(page);
            return Ok(DownloadOutcome::Disrupted(Disruption::LostPage(page)));
        }

        let download = Arc::new(Download {
            spool,
            pages,
            is_array: paginator.has_arrays(),
            _directory: directory,
        });

        let doubtful_next = paginator.doubtful_next();
        let needs_count = paginator.needs_record_count() || lost_page.is_some();
        let records = needs_count.then(|| count_records(&download, spec));
        let records = records.transpose()?;
        // Only decoding shows that a page such as a CSV header has no records.
        if let Some(page) = lost_page.filter(|_| records == Some(0)) {
            return Err(lost_error(page));
        }
        paginator.finish(records).map_err(page_error)?;

        if let Some(name) = doubtful_next {
            warn_of_absent_next(spec, &name);
        }
        Ok(DownloadOutcome::Complete(download))
    }

    fn secret(&self, reference: &str) -> Result<String, StorageError> {
        let origin = (self.secrets)(reference).map(|origin| (reference.to_owned(), origin));
        let value = password(reference, &SecretOrigins::from_iter(origin), &self.root)?;
        Ok(String::from_utf8_lossy(&value).trim().to_owned())
    }
}

fn request_error(spec: &SourceSpec<'_>, page: usize, error: RequestError) -> StorageError {
    match error {
        RequestError::Interrupted => StorageError::Interrupted,
        error => {
            let cause = io::Error::other(format!("page {page}: {error}"));
            StorageError::io("read", spec.location.path.as_str())(cause)
        }
    }
}

fn warn_of_absent_next(spec: &SourceSpec<'_>, name: &str) {
    tracing::warn!(
        target: "runi::sources",
        "source `{}`: the response has no field or header `{name}`, so only one page was read; if \
         there are more, check `next=`",
        spec.name
    );
}

/// Requests `page` again, and returns whether its boundary with the next page has moved.
fn has_shifted(
    client: &ApiClient<'_>,
    page: &PageSnapshot,
    scratch: &mut ResponseSpool,
    paginator: &mut Paginator<'_>,
    has_ended: bool,
) -> Result<bool, RequestError> {
    match fetch_page(client, &page.address, scratch, paginator, true) {
        Ok(again) => Ok(paginator.has_shifted(page, again.body.as_deref(), has_ended)),
        // Deletions have removed the page.
        Err(RequestError::Status(status)) if is_page_rejected(status) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Requests an earlier page again, and returns whether this proves that requests are idempotent.
/// Its body follows the last page in `spool`, and is never decoded.
fn replays_checkpoint(
    spec: &SourceSpec<'_>,
    client: &ApiClient<'_>,
    paginator: &Paginator<'_>,
    spool: &mut ResponseSpool,
) -> Result<bool, StorageError> {
    let Some(page) = paginator.replay_log().checkpoint() else {
        return Ok(false);
    };

    let start = spool.size();
    let response = match client.get(&page.address, spool, || ()) {
        Ok(response) => response,
        Err(RequestError::Interrupted) => return Err(StorageError::Interrupted),
        Err(error) => {
            tracing::info!(%error, "an earlier page cannot be requested again");
            return Ok(false);
        }
    };

    let body = read_body(spool, &(start..spool.size()));
    let body = body.map_err(StorageError::io("read", spec.location.path.as_str()))?;
    Ok(paginator.is_replay_of(page, &response, body.as_deref(), is_plain_json(spec)))
}

fn open(
    download: &Arc<Download>,
    spec: &SourceSpec<'_>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let mut location = spec.location.clone();
    if download.is_array {
        location.shape.root.get_or_insert_default();
    }

    let spec = SourceSpec {
        location: &location,
        ..*spec
    };
    runi_formats::open_files(&spec, files(download, &spec), options)
}

/// Decodes all pages to count their records, including the malformed ones.
fn count_records(download: &Arc<Download>, spec: &SourceSpec<'_>) -> Result<u64, StorageError> {
    let unfiltered = SourceSpec {
        read_before: None,
        snapshot: None,
        demand: None,
        ..*spec
    };
    let source = open(download, &unfiltered, &ReadOptions::default());

    let mut records = 0;
    drain::<StorageError>(source, &mut |batch| {
        if spec.interrupt.load(Relaxed) {
            return Err(StorageError::Interrupted);
        }
        records += batch.records;
        Ok(())
    })?;
    Ok(records)
}

fn is_plain_json(spec: &SourceSpec<'_>) -> bool {
    matches!(spec.location.format, StorageFormat::Json { .. })
        && spec.compression().resolve(&spec.location.path) == Compression::None
        && spec.location.shape.encoding.is_none()
}

/// Whether the format would decode an error page as malformed records. Such a page often quotes the
/// request, whose secrets would then reach the quarantine.
fn rejects_html(spec: &SourceSpec<'_>) -> bool {
    matches!(
        spec.location.format,
        StorageFormat::Csv(_) | StorageFormat::Json { .. }
    )
}

/// `None` if the body is too large.
fn read_body(spool: &ResponseSpool, range: &Range<u64>) -> io::Result<Option<Vec<u8>>> {
    if range.end - range.start > MAX_PARSED_BYTES {
        return Ok(None);
    }

    let mut body = vec![0; (range.end - range.start) as usize];
    spool.read_exact_at(&mut body, range.start)?;
    Ok(Some(body))
}

/// JSON pages form one file, so that a key which one page lacks is no drift. In other formats, each
/// page has its own header.
fn files(download: &Arc<Download>, spec: &SourceSpec<'_>) -> Vec<DataFile> {
    let address = &spec.location.path;
    let file = |name: &str, range: Range<u64>| {
        let size = range.end - range.start;
        let download = Arc::clone(download);
        let mut file = DataFile::fixed(name, size, PageContent { download, range });
        file.compression = spec.compression().resolve(address);
        file
    };

    match download.pages.as_slice() {
        [.., last] if is_plain_json(spec) => vec![file(address, 0..last.end)],
        [only] => vec![file(address, only.clone())],
        pages => (1..)
            .zip(pages)
            .filter(|(number, range)| *number == 1 || !range.is_empty())
            .map(|(number, range)| file(&format!("{address}#{number}"), range.clone()))
            .collect(),
    }
}

struct PageContent {
    download: Arc<Download>,
    range: Range<u64>,
}

impl ReadAt for PageContent {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let start = self.range.start.saturating_add(offset);
        let length = self
            .range
            .end
            .saturating_sub(start)
            .min(buffer.len() as u64);
        let (buffer, _) = buffer.split_at_mut(length as usize);
        self.download.spool.read_exact_at(buffer, start)?;
        Ok(buffer.len())
    }
}
