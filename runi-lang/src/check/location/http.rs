//! The arguments of a source that reads an HTTP API.

use super::EndpointKind;
use super::arguments::EndpointArguments;
use super::shapes::root;
use crate::workspace::manifest::is_secret_reference;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::workspace::LITERAL_SECRET;
use runi_model::ir::{
    DataLocation, HttpRequest, MoreFlag, PageHint, Pagination, StorageFormat, StorageKind,
    SuccessField, is_credential,
};

pub(super) const ARGUMENTS: [&str; 9] = [
    "headers", "next", "cursor", "page", "offset", "more", "total", "success", "recheck",
];

const MORE_HELP: &str = "write `none`, or the keys that lead to a flag, such as \
     `more=\"meta.has_more\"` or `more=\"not is_last\"`";
const TOTAL_HELP: &str = "write `none`, a header, or the keys that lead to the number of records, \
     such as `total=\"meta.total\"`";
const SUCCESS_HELP: &str = "write `none`, or the keys that lead to a field and its values on \
     success, such as `success=\"status=OK|ZERO_RESULTS\"`";

impl EndpointArguments<'_, '_> {
    /// Whether the source takes the [`ARGUMENTS`]. It ignores them if its environment replaces the
    /// URL by a file.
    pub(super) fn takes_http_arguments(&self, location: &DataLocation) -> bool {
        let is_rebound = self
            .values
            .get("path")
            .is_some_and(|it| it.is_from_environment);
        self.kind == EndpointKind::Source
            && location.format.capabilities().storage == StorageKind::Files
            && (is_rebound || matches!(location.scheme(), Some("http" | "https")))
    }

    /// Moves the query of a web address to [`HttpRequest`], and adds the other arguments.
    pub(super) fn with_http_request(&mut self, mut location: DataLocation) -> DataLocation {
        if !matches!(location.scheme(), Some("http" | "https")) {
            return location;
        }

        let address = location.path.split('#').next().unwrap_or_default();
        let (address, query) = address.split_once('?').unwrap_or((address, ""));
        let follows_files = self.values.get("since").is_some_and(|it| it.text == "last")
            || self
                .values
                .get("stream")
                .is_some_and(|it| it.text == "true");
        // Records inside of an envelope are often one page of several.
        let is_api = !query.is_empty()
            || ARGUMENTS.iter().any(|name| self.values.contains_key(*name))
            || (location.shape.root.is_some() && !follows_files);
        if !is_api {
            return location;
        }

        let request = HttpRequest {
            query: query.to_owned(),
            headers: self.headers(),
            pagination: self.pagination(&location.format),
            more: self.page_hint("more", MORE_HELP, more_flag),
            total: self.page_hint("total", TOTAL_HELP, root),
            success: self.page_hint("success", SUCCESS_HELP, success_field),
            skips_recheck: !self.boolean("recheck", true),
        };
        self.check_credentials(&request, address);
        self.check_first_page(&request);
        if follows_files {
            let message = "an API has no files that a source could follow".to_owned();
            let help =
                "write `since=` with a column, or pass `${start}` of an interval in the query";
            self.report_at("path", message, help);
        }

        location.path = address.to_owned();
        location.shape.http = Some(request);
        location
    }

    /// The value is not quoted in errors, because it may be a credential.
    fn headers(&mut self) -> Vec<(String, String)> {
        let Some(value) = self.values.get("headers") else {
            return Vec::new();
        };

        let header = |text: &str| {
            let (name, value) = text.split_once(':')?;
            let (name, value) = (name.trim(), value.trim());
            let is_name = name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
            let is_valid = is_name && !name.is_empty() && !value.starts_with("//");
            is_valid.then(|| (name.to_owned(), value.to_owned()))
        };
        let headers: Option<Vec<_>> = value.text.split('|').map(header).collect();

        headers.unwrap_or_else(|| {
            let help = "write `headers=\"Accept: application/json | Authorization: Bearer \
                 secret://crm/token\"`";
            self.report_at("headers", "a header is not valid".to_owned(), help);
            Vec::new()
        })
    }

    fn pagination(&mut self, format: &StorageFormat) -> Pagination {
        const KEYS: &str = "write `link`, `none`, or the keys that lead to the next URL or cursor, \
             such as `next=\"paging.next\"`";

        let text = |name: &str| self.values.get(name).map(|value| value.text.clone());
        let [next, cursor, page, offset] = ["next", "cursor", "page", "offset"].map(text);
        let mut keys = || self.parsed("next", KEYS, root).unwrap_or_default();

        let pagination = match (next.as_deref(), cursor, page, offset) {
            (None | Some("link"), None, None, None) => return Pagination::LinkHeader,
            (Some("none"), None, None, None) => return Pagination::None,
            (Some(_), None, None, None) => Pagination::NextUrl(keys()),
            (Some(_), Some(parameter), None, None) => Pagination::Cursor {
                keys: keys(),
                parameter,
            },
            (None, None, Some(parameter), None) => Pagination::PageNumber(parameter),
            (None, None, None, Some(parameter)) => Pagination::Offset(parameter),
            _ => {
                let help = "write `next=` alone or with `cursor=`, or else `page=` or `offset=`";
                self.report_at("path", "the pagination is ambiguous".to_owned(), help);
                return Pagination::None;
            }
        };

        if !matches!(format, StorageFormat::Json { .. }) {
            let message = "this pagination needs `type=json`".to_owned();
            self.report_at(
                "type",
                message,
                "other formats only follow the `Link` header",
            );
        }
        pagination
    }

    fn page_hint<T>(&mut self, key: &str, help: &str, parse: fn(&str) -> Option<T>) -> PageHint<T> {
        let hint = self.parsed(key, help, |text| match text {
            "none" => Some(PageHint::Ignore),
            _ => parse(text).map(PageHint::Named),
        });
        hint.unwrap_or(PageHint::Detect)
    }

    /// Some APIs count from 0 and others from 1, so a default would skip or repeat records.
    fn check_first_page(&mut self, request: &HttpRequest) {
        let (Pagination::PageNumber(name) | Pagination::Offset(name)) = &request.pagination else {
            return;
        };

        let is_start = |(own, value): (&str, &str)| own == name && value.parse::<u64>().is_ok();
        if !request.parameters().any(is_start) {
            let message = format!("the query does not have the first value of `{name}`");
            let help =
                format!("add `{name}=0` or `{name}=1` to it, depending on where the API starts");
            self.report_at("path", message, &help);
        }
    }

    fn check_credentials(&mut self, request: &HttpRequest, address: &str) {
        let headers = request.headers.iter();
        let headers = headers.map(|(name, value)| ("headers", (name.as_str(), value.as_str())));
        let parameters = request.parameters().map(|parameter| ("path", parameter));

        for (argument, (name, value)) in headers.chain(parameters) {
            let is_valid = match HttpRequest::split_secret(value) {
                (_, Some(reference)) => is_secret_reference(reference),
                (_, None) => !is_credential(name),
            };
            if let Some(value) = self.values.get(argument).filter(|_| !is_valid) {
                let message = format!("the value of `{name}` must be a secret reference");
                self.ctx.emit(
                    Diagnostic::new(&LITERAL_SECRET, value.span.clone(), message)
                        .with_label("everyone who can read the repository can read this")
                        .with_help(
                            "write `secret://scope/name`, and define it in `[env.NAME.secrets]`",
                        ),
                );
                self.is_valid = false;
            }
        }

        if request.secrets().next().is_some() && is_unencrypted(address) {
            let message = "a secret would be sent without encryption".to_owned();
            self.report_at("path", message, "write `https://`");
        }
    }
}

fn more_flag(text: &str) -> Option<MoreFlag> {
    let negated = text.strip_prefix("not ");
    Some(MoreFlag {
        keys: root(negated.unwrap_or(text).trim())?,
        is_negated: negated.is_some(),
    })
}

fn success_field(text: &str) -> Option<SuccessField> {
    let (path, values) = text.split_once('=')?;
    let values: Vec<String> = values.split('|').map(|it| it.trim().to_owned()).collect();
    if values.iter().any(String::is_empty) {
        return None;
    }

    let keys = root(path.trim()).filter(|keys| !keys.is_empty())?;
    Some(SuccessField { keys, values })
}

/// Whether requests to this address leave the machine without TLS.
fn is_unencrypted(address: &str) -> bool {
    let Some(rest) = address.trim_start().strip_prefix("http://") else {
        return false;
    };

    let is_host = |host: &str| {
        let after = rest.strip_prefix(host);
        after.is_some_and(|after| after.is_empty() || after.starts_with([':', '/']))
    };
    !["localhost", "127.0.0.1", "[::1]"].into_iter().any(is_host)
}
