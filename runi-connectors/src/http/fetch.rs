//! Requests a page until its response can be trusted.
//!
//! An empty body, `{}` or `"data": null` is how some APIs end, but also what a failing server or a
//! dropped connection leaves. And a body without a length looks the same whether it is complete or
//! cut off. So a response with a defect only counts if a second request has the same defect.
//! Otherwise it was lost, like one that never arrived.

use super::client::{ApiClient, ApiResponse, BYTE_ORDER_MARK, RETRY, RequestError};
use super::pagination::{Defect, Paginator, is_page_rejected};
use super::read_body;
use super::spool::ResponseSpool;
use ureq::http::header::CONTENT_TYPE;
use url::Url;

pub(super) struct FetchedPage {
    pub(super) response: ApiResponse,
    /// `None` if it is too large to be parsed.
    pub(super) body: Option<Vec<u8>>,
    defect: Option<Defect>,
}

impl FetchedPage {
    /// The content type alone does not tell, because many servers send data as `text/html`.
    pub(super) fn is_html(&self) -> bool {
        let starts_with = |bytes: &[u8], prefix: &str| {
            let start = bytes.get(..prefix.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
        };

        let content_type = self.response.headers.get(CONTENT_TYPE);
        let body = self.body.as_deref().unwrap_or_default();
        let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
        let body = body.trim_ascii_start();

        content_type.is_some_and(|it| starts_with(it.as_bytes(), "text/html"))
            && (starts_with(body, "<!doctype html") || starts_with(body, "<html"))
    }
}

/// Appends the body of the response that counts to `spool`.
pub(super) fn fetch_page(
    client: &ApiClient<'_>,
    url: &Url,
    spool: &mut ResponseSpool,
    paginator: &mut Paginator<'_>,
    is_json: bool,
) -> Result<FetchedPage, RequestError> {
    let start = spool.size();
    let mut backoff = RETRY.backoff();
    let mut page = fetch_once(client, url, spool, paginator, is_json)?;
    // A dropped connection only shortens a body, so nothing shorter can be the complete one.
    let mut longest_unframed = 0_u64;

    while let Some(defect) = &page.defect {
        let end = spool.size();
        if matches!(defect, Defect::Unframed(_)) {
            longest_unframed = longest_unframed.max(end - start);
        }
        let is_long_enough = end - start >= longest_unframed;

        let delay = backoff.next().ok_or(match longest_unframed {
            0 => RequestError::Incomplete,
            _ => RequestError::Unconfirmed,
        })?;
        tracing::info!("the response may be incomplete, retrying in {delay:?}");
        client.sleep(delay)?;

        match fetch_once(client, url, spool, paginator, is_json) {
            Ok(retry) if retry.defect != page.defect || !is_long_enough => {
                paginator.note_lost_response();
                spool.remove(start..end);
                page = retry;
                continue;
            }
            Ok(_) => {}
            // A server may close a cursor with its last response.
            Err(RequestError::Status(status)) if is_page_rejected(status) && is_long_enough => {}
            Err(RequestError::Status(status)) if is_page_rejected(status) => {
                return Err(RequestError::Unconfirmed);
            }
            Err(RequestError::Status(status))
                if status.is_client_error() && longest_unframed > 0 =>
            {
                return Err(RequestError::Unrepeatable(status));
            }
            Err(error) => return Err(error),
        }

        spool.truncate(end);
        break;
    }
    Ok(page)
}

fn fetch_once(
    client: &ApiClient<'_>,
    url: &Url,
    spool: &mut ResponseSpool,
    paginator: &mut Paginator<'_>,
    is_json: bool,
) -> Result<FetchedPage, RequestError> {
    let start = spool.size();
    let response = client.get(url, spool, || paginator.note_lost_response())?;
    let body = read_body(spool, &(start..spool.size()))?;

    let defect = paginator.find_defect(&response, body.as_deref(), is_json);
    Ok(FetchedPage {
        response,
        body,
        defect,
    })
}
