//! TLS for database connections. It is the default except on localhost, and the server's
//! certificate is always verified.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::Arc;
use tokio_postgres_rustls::MakeRustlsConnect;
use url::Url;

/// Removes `sslmode` and `sslrootcert` from a URL, because the drivers only support some of their
/// values. Returns the CA certificates to trust, or `None` if TLS is off.
pub(crate) fn ca_certificates(url: &mut Url) -> io::Result<Option<Vec<CertificateDer<'static>>>> {
    let (mut mode, mut roots, mut others) = (None, None, Vec::new());
    for (name, value) in url.query_pairs() {
        match &*name {
            "sslmode" => mode = Some(value.into_owned()),
            "sslrootcert" => roots = Some(value.into_owned()),
            _ => others.push((name.into_owned(), value.into_owned())),
        }
    }

    url.set_query(None);
    if !others.is_empty() {
        url.query_pairs_mut().extend_pairs(others);
    }

    let host = url.host_str().unwrap_or_default();
    let is_local = ["localhost", "127.0.0.1", "[::1]"].contains(&host) || host.starts_with("%2F");
    match mode.as_deref() {
        Some("disable") => return Ok(None),
        Some("require" | "verify-ca" | "verify-full") => {}
        None | Some("allow" | "prefer") if is_local && roots.is_none() => return Ok(None),
        None | Some("allow" | "prefer") => {}
        Some(other) => {
            return Err(invalid(format!(
                "`sslmode` is `disable`, `require` or `verify-full`, not `{other}`"
            )));
        }
    }
    certificates(roots.as_deref()).map(Some)
}

/// The certificates in the `sslrootcert` file, or the system's roots.
pub(crate) fn certificates(file: Option<&str>) -> io::Result<Vec<CertificateDer<'static>>> {
    let Some(path) = file else {
        return Ok(runi_http::root_certificates().to_vec());
    };
    let found = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    found.map_err(|error| invalid(format!("`sslrootcert={path}` cannot be read: {error}")))
}

/// Builds a PostgreSQL TLS connector from [`ca_certificates`].
pub(crate) fn for_postgres(url: &mut Url) -> io::Result<Option<MakeRustlsConnect>> {
    let Some(certificates) = ca_certificates(url)? else {
        return Ok(None);
    };
    let mut trusted = RootCertStore::empty();
    trusted.add_parsable_certificates(certificates);
    let config =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid(error.to_string()))?;
    Ok(Some(MakeRustlsConnect::new(
        config.with_root_certificates(trusted).with_no_client_auth(),
    )))
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}
