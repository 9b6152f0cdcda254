//! What the sources of credentials read: AWS's environment variables, small files and HTTP responses.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use reqwest::{Client, RequestBuilder, StatusCode};
use runtime::Disk;
use tls::{Choice, ClientKeys};

use crate::Error;

/// For a file or a response.
const MAX_BYTES: usize = 1 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Environment variables. It has no `Debug`, because they hold secrets.
#[derive(Clone, Default)]
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    /// The variables of this process that AWS's SDKs read.
    pub fn of_process() -> Environment {
        let all = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        all.filter(|(name, _)| name.starts_with("AWS_") || name == "HOME").collect()
    }

    /// The trimmed value of a variable. A blank variable counts as unset.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(crate) fn region(&self) -> Option<&str> {
        self.get("AWS_REGION").or_else(|| self.get("AWS_DEFAULT_REGION"))
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Environment {
        Environment(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// Runs `work` on Tokio's blocking threads. Fails only if that task panics or is cancelled.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::retriable(error.to_string()))
}

/// `None` if the file does not exist.
pub(crate) async fn read_file(path: &str) -> Result<Option<String>, Error> {
    let owned = path.to_owned();
    match blocking(move || Disk::os().read_bounded(Path::new(&owned), MAX_BYTES)).await? {
        Ok(bytes) => match config::text::decode(&bytes) {
            Ok(text) => Ok(Some(text.trim().to_owned())),
            Err(error) => Err(Error::permanent(format!("cannot read {path}: {error}"))),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        // A user may have set the secret itself instead of its path, so `shown_location` masks such a text.
        Err(error) => Err(Error::permanent(format!("cannot read {}: {error}", tls::store::shown_location(path)))),
    }
}

/// Reads a token file. Callers read it for each request, because Kubernetes rotates it. A missing file is retriable.
pub(crate) async fn read_token(path: &str) -> Result<String, Error> {
    let shown = tls::store::shown_location(path);
    read_file(path).await?.ok_or_else(|| Error::retriable(format!("the token file {shown} does not exist")))
}

/// A client that trusts the system's CAs, if the URL needs TLS.
pub(crate) async fn client_for(url: &str) -> Result<Client, Error> {
    let tls_config = || {
        // `ClientKeys` supplies a Kafka client's `ssl.*` keys. The only key that is set here turns on host name
        // verification. No key names a file, so `read` is never called.
        let keys = ClientKeys {
            value: |name: &str| (name == "ssl.endpoint.identification.algorithm").then_some("https"),
            read: |_: &str| Err(String::new()),
        };
        // `Choice::all()` enables all supported TLS versions and cipher suites.
        keys.client_config(Choice::all(), http_client::system_roots)
    };

    // `system_roots` reads the system's trust store from disk, so it runs on a blocking thread.
    let tls = if url.starts_with("http://") { None } else { Some(blocking(tls_config).await?) };
    // The keys are fixed, so the error is taken to mean that this trust store is empty.
    let tls = tls.transpose().map_err(|_| Error::permanent("the system trusts no CA: install ca-certificates"))?;
    let builder = http_client::Builder::new(tls).connect_timeout(CONNECT_TIMEOUT).timeout(REQUEST_TIMEOUT);
    builder.build().map_err(|error| Error::permanent(error.to_string()))
}

/// Returns the status and the body. Errors start with the name of the `service`.
pub(crate) async fn send(service: &str, request: RequestBuilder) -> Result<(StatusCode, String), Error> {
    let failed = |error: http_client::Error| Error::retriable(format!("{service} cannot be reached: {error}"));
    let mut response = request.send().await.map_err(|error| failed(error.into()))?;
    let body = http_client::read_body(&mut response, MAX_BYTES).await.map_err(failed)?;
    Ok((response.status(), String::from_utf8_lossy(&body).into_owned()))
}
