//! Recognizes the spellings of one address. Privacy labels apply through all of them, and a
//! [`LocationPattern`] identifies a dataset by them.

use super::adbc::{AdbcUrl, native_address};
use super::{DatabaseSystem, POSTGRES, scheme};
use crate::location_pattern::LocationPattern;
use percent_encoding::percent_decode_str;

/// The form that all spellings of an address share. `None` for a path, and for an address that has
/// only one spelling.
///
/// Where two addresses may lead to the same data, such as the `http` and the `https` URL of a file,
/// they get the same form. It is therefore only for comparisons: never connect to it or store it.
#[must_use]
pub fn canonical_address(address: &str) -> Option<String> {
    let native = native_address(address);
    let address = native.as_deref().unwrap_or(address);

    let scheme = scheme(address)?.to_ascii_lowercase();
    let (_, rest) = address.split_once("://")?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));

    let (scheme, authority, path) = match scheme.as_str() {
        // In the key of an object, `%20` is part of the name.
        "s3" | "s3a" => ("s3", authority.to_owned(), path.to_owned()),
        "gs" => ("gs", authority.to_owned(), path.to_owned()),
        // `az://` takes its account from the settings, so it may be any.
        "az" | "abfs" | "abfss" => {
            let container = authority.split('@').next().unwrap_or(authority);
            ("az", container.to_owned(), path.to_owned())
        }
        "http" | "https" => {
            let path = path.split('#').next().unwrap_or(path);
            let server = server(authority, |port| matches!(port, 80 | 443));
            ("https", server, decoded(path))
        }
        // Only the driver knows its default port.
        adbc if adbc.starts_with(AdbcUrl::PREFIX) => {
            (adbc, server(authority, |_| true), path.to_owned())
        }
        system if system == POSTGRES || DatabaseSystem::parse(system).is_some() => {
            // The name of the table has its own escapes.
            let (database, table) = path.split_once('/').unwrap_or((path, ""));
            let path = format!("{}/{table}", decoded(database));
            (system, server(authority, |_| false), path)
        }
        _ => return None,
    };

    let path = LocationPattern::new(&format!("/{path}")).to_string();
    let path = path.trim_end_matches('/');
    Some(format!("{scheme}://{}{path}", authority.to_lowercase()))
}

/// The Azure storage account that an address names, which its canonical form lacks.
pub(crate) fn storage_account(address: &str) -> Option<String> {
    let scheme = scheme(address)?.to_ascii_lowercase();
    if !matches!(scheme.as_str(), "az" | "abfs" | "abfss") {
        return None;
    }

    let (_, rest) = address.split_once("://")?;
    let (_, host) = rest.split('/').next()?.split_once('@')?;
    host.split('.').next().map(str::to_lowercase)
}

/// The host and the port, without the user and a default port.
fn server(authority: &str, is_default_port: impl Fn(u16) -> bool) -> String {
    let server = authority.rsplit('@').next().unwrap_or(authority);
    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) if !server.ends_with(']') => (host, port.parse::<u16>().ok()),
        _ => (server, None),
    };

    let host = decoded(host);
    let host = match host.trim_end_matches('.') {
        "127.0.0.1" | "[::1]" => "localhost",
        host => host,
    };
    match port.filter(|port| !is_default_port(*port)) {
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
