//! The requests of a source that reads an HTTP API.

use super::DataLocation;
use serde::{Deserialize, Serialize};

const SECRET: &str = "secret://";

/// Headers, parameters and driver options whose names end like this carry credentials.
const CREDENTIALS: [&str; 13] = [
    "accesskey",
    "apikey",
    "authkey",
    "authorization",
    "authorizationheader",
    "cookie",
    "credentials",
    "password",
    "privatekey",
    "secret",
    "signature",
    "subscriptionkey",
    "token",
];

/// Tokens that are only a position in a result.
const POSITIONS: [&str; 4] = ["continuationtoken", "nexttoken", "pagetoken", "synctoken"];

/// Whether a header, a parameter or a driver option with this name should get a secret.
#[must_use]
pub fn is_credential(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace(['-', '_', '.'], "");
    let ends_with_any = |endings: &[&str]| endings.iter().any(|it| name.ends_with(it));
    ["key", "sig", "xauth"].contains(&name.as_str())
        || (ends_with_any(&CREDENTIALS) && !ends_with_any(&POSITIONS))
}

/// Everything about the first request but its address, which is the path of the location. So no
/// message or run log shows a query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpRequest {
    /// The query string, without `?`. The value of a parameter can be a secret reference.
    pub query: String,
    /// Names and values. A value can end with a secret reference, as in `Bearer secret://crm/token`.
    pub headers: Vec<(String, String)>,
    pub pagination: Pagination,
    /// `more=`: the flag that says whether another page follows.
    #[serde(skip_serializing_if = "PageHint::is_detect")]
    pub more: PageHint<MoreFlag>,
    /// `total=`: the header, or the keys in the JSON body, with the number of all records.
    #[serde(skip_serializing_if = "PageHint::is_detect")]
    pub total: PageHint<Vec<String>>,
    /// `success=`: the field that tells a page from an error message with a success status.
    #[serde(skip_serializing_if = "PageHint::is_detect")]
    pub success: PageHint<SuccessField>,
    /// `recheck=false`: no second request looks for moved records or for a body that was cut off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_recheck: bool,
}

/// Where a response says something about its own outcome, or about the other pages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PageHint<T> {
    /// In any header or field with a customary name.
    #[default]
    Detect,
    /// Nowhere, whatever the names suggest.
    Ignore,
    Named(T),
}

impl<T> PageHint<T> {
    #[must_use]
    pub fn is_detect(&self) -> bool {
        matches!(self, Self::Detect)
    }
}

/// A boolean in the JSON body that is true if another page follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoreFlag {
    pub keys: Vec<String>,
    /// Whether it is true on the last page instead.
    pub is_negated: bool,
}

/// A field in the JSON body that has one of these values if the request has succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuccessField {
    pub keys: Vec<String>,
    /// Strings without their quotes, numbers or booleans.
    pub values: Vec<String>,
}

/// How a response leads to the next page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pagination {
    /// The header [`Link`](https://www.rfc-editor.org/rfc/rfc8288), with `rel="next"`.
    #[default]
    LinkHeader,
    /// A URL in the JSON body, at these keys.
    NextUrl(Vec<String>),
    /// A cursor in the JSON body, which is sent back in a query parameter.
    Cursor {
        keys: Vec<String>,
        parameter: String,
    },
    /// A query parameter that counts pages, until one is empty.
    PageNumber(String),
    /// A query parameter that counts records, until a page is empty.
    Offset(String),
    /// Only the first page is wanted.
    None,
}

impl HttpRequest {
    /// The names and values of the query, as they are written.
    pub fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
    }

    /// Splits a value into its literal text and the secret reference after it.
    #[must_use]
    pub fn split_secret(value: &str) -> (&str, Option<&str>) {
        match value.find(SECRET).and_then(|at| value.split_at_checked(at)) {
            Some((text, reference)) => (text, Some(reference)),
            None => (value, None),
        }
    }

    /// The references of the secrets in the query and in the headers.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let headers = self.headers.iter().map(|(_, value)| value.as_str());
        let values = self.parameters().map(|(_, value)| value).chain(headers);
        values.filter_map(|value| Self::split_secret(value).1)
    }
}

impl DataLocation {
    /// Whether the path or the query has this placeholder, such as `${start}`.
    #[must_use]
    pub fn has_placeholder(&self, placeholder: &str) -> bool {
        let mut queries = self.shape.http.iter().map(|request| &request.query);
        self.path.contains(placeholder) || queries.any(|query| query.contains(placeholder))
    }

    /// Whether the rows are the responses of an HTTP API, which has neither files to list nor
    /// versions.
    #[must_use]
    pub fn is_http_api(&self) -> bool {
        self.shape.http.is_some() && matches!(self.scheme(), Some("http" | "https"))
    }
}
