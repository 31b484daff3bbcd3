//! The HTTP transport of object stores, which reaches loopback servers without a proxy.

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    SpawnedReqwestConnector,
};
use runi_http::is_loopback;
use std::sync::OnceLock;
use tokio::runtime::Handle;
use url::Url;

/// Creates the clients of a store and of its credential providers. They run on this runtime.
#[derive(Debug)]
pub(super) struct StoreConnector(pub(super) Handle);

impl HttpConnector for StoreConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connector = SpawnedReqwestConnector::new(self.0.clone());
        Ok(HttpClient::new(StoreTransport {
            remote: connector.connect(options)?,
            loopback: OnceLock::new(),
            options: options.clone(),
            connector,
        }))
    }
}

#[derive(Debug)]
struct StoreTransport {
    remote: HttpClient,
    /// Created on first use, because each client loads the trust store.
    loopback: OnceLock<HttpClient>,
    options: ClientOptions,
    connector: SpawnedReqwestConnector,
}

impl StoreTransport {
    fn loopback_client(&self) -> Result<&HttpClient, HttpError> {
        if let Some(client) = self.loopback.get() {
            return Ok(client);
        }

        // `ClientOptions` cannot disable proxies. But an explicit proxy replaces those of the
        // environment, and this one excludes every host.
        let options = self
            .options
            .clone()
            .with_proxy_url("http://proxy.invalid")
            .with_proxy_excludes("*,0.0.0.0/0,::/0");
        let client = self
            .connector
            .connect(&options)
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        Ok(self.loopback.get_or_init(|| client))
    }
}

#[async_trait]
impl HttpService for StoreTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_local = Url::parse(&request.uri().to_string()).is_ok_and(|url| is_loopback(&url));
        let client = if is_local {
            self.loopback_client()?
        } else {
            &self.remote
        };
        client.execute(request).await
    }
}

#[cfg(test)]
mod tests {
    use crate::object::{ObjectStores, StoreSettings, wait};
    use object_store::ObjectStoreExt;
    use std::collections::BTreeMap;
    use std::io::{BufRead, BufReader, ErrorKind, Write};
    use std::net::TcpListener;

    /// Starts a server that responds to one request with `status`, and returns its URL.
    fn serve(status: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream)
                .lines()
                .map(Result::unwrap)
                .find(String::is_empty)
                .unwrap();
            write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").unwrap();
        });
        url
    }

    #[test]
    fn loopback_requests_bypass_the_proxy() {
        let values = [
            ("AWS_ENDPOINT_URL", serve("404 Not Found")),
            ("AWS_PROXY_URL", serve("403 Forbidden")),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
            ("AWS_SKIP_SIGNATURE", "true".to_owned()),
        ];
        let stores = ObjectStores::new(StoreSettings {
            values: BTreeMap::from(values.map(|(name, value)| (name.to_owned(), value))),
            ..StoreSettings::default()
        });

        let (store, path) = stores.get("s3://bucket/a.csv").unwrap();
        let error = wait(async move { store.head(&path).await }).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    }
}
