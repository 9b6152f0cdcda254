//! The client of an external catalog that speaks Iceberg's REST protocol.

use std::collections::BTreeMap;
use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, OnceCell};

use super::Signer;
use crate::files::MAX_METADATA_BYTES;
use crate::metadata::{Commit, Metadata, NewTable};
use crate::{Error, Result, Table, Warehouse};

/// The characters that are percent-encoded in a segment of a path, or in a query parameter.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// A longer error message of the catalog is truncated.
const MAX_MESSAGE_BYTES: usize = 400;
const MAX_LISTED_PAGES: usize = 1000;

/// How to reach a catalog. The names are those of Iceberg's keys.
#[derive(Clone, Default)]
pub struct RestOptions {
    /// The URL before `/v1`.
    pub uri: String,
    /// The warehouse to request.
    pub warehouse: Option<String>,
    /// `ID:SECRET` for OAuth's client credentials flow.
    pub credential: Option<String>,
    /// The token endpoint, if it is not the catalog's.
    pub oauth2_server_uri: Option<String>,
    /// The OAuth scope.
    pub scope: String,
    /// A fixed bearer token.
    pub token: Option<String>,
    /// Further headers of each request.
    pub headers: BTreeMap<String, String>,
    /// The URL below which new tables are created. Without it, the catalog chooses.
    pub location: Option<String>,
}

/// One namespace of a catalog.
pub struct Rest {
    options: RestOptions,
    namespace: String,
    http: reqwest::Client,
    signer: Option<Signer>,
    /// Finds the object store of a table's location.
    warehouse: Arc<Warehouse>,
    /// The URL of the namespaces, with the prefix that the catalog's configuration names.
    base: OnceCell<String>,
    /// The bearer token: the configured one, or the last that the token endpoint has granted.
    token: Mutex<Option<String>>,
}

struct Response {
    status: StatusCode,
    body: Vec<u8>,
}

impl Response {
    fn parse<T: for<'a> Deserialize<'a>>(&self) -> Result<T> {
        self.check()?;
        let parsed = serde_json::from_slice(&self.body);
        parsed.map_err(|error| Error::Catalog(format!("the catalog's response is invalid: {error}")))
    }

    /// Turns a status other than success into an error with the catalog's message.
    fn check(&self) -> Result<()> {
        if self.status.is_success() {
            return Ok(());
        }
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        // The message is in Iceberg's error model, in OAuth's `error`, or at the top level.
        let message = body["error"]["message"].as_str().or(body["error"].as_str()).or(body["message"].as_str());
        let message = message.unwrap_or("no message");
        let message = &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)];
        Err(match self.status {
            StatusCode::CONFLICT => Error::Conflict(message.to_owned()),
            status => Error::Catalog(format!("the catalog returned {status}: {message}")),
        })
    }
}

impl Rest {
    /// Sends no request. `http` needs a timeout.
    pub fn new(
        options: RestOptions,
        namespace: String,
        http: reqwest::Client,
        signer: Option<Signer>,
        warehouse: Arc<Warehouse>,
    ) -> Rest {
        let token = Mutex::new(options.token.clone());
        Rest { options, namespace, http, signer, warehouse, base: OnceCell::new(), token }
    }

    /// The names of the namespace's tables, from at most `MAX_LISTED_PAGES` pages.
    pub(super) async fn names(&self) -> Result<Vec<String>> {
        let tables = self.tables_url().await?;
        let mut names = Vec::new();
        let mut url = tables.clone();
        for _ in 0..MAX_LISTED_PAGES {
            let response = self.call(Method::GET, &url, None).await?;
            // The namespace does not exist before its first table is created.
            if response.status == StatusCode::NOT_FOUND {
                break;
            }
            let page: Value = response.parse()?;
            let identifiers = page["identifiers"].as_array().into_iter().flatten();
            names.extend(identifiers.filter_map(|identifier| identifier["name"].as_str()).map(str::to_owned));
            let Some(token) = page["next-page-token"].as_str().filter(|token| !token.is_empty()) else { break };
            url = format!("{tables}?pageToken={}", encode(token));
        }
        Ok(names)
    }

    pub(super) async fn load(&self, name: &str) -> Result<Option<Table>> {
        let response = self.call(Method::GET, &self.table_url(name).await?, None).await?;
        if response.status == StatusCode::NOT_FOUND { Ok(None) } else { self.table(name, &response).map(Some) }
    }

    /// Creates a table, and first its namespace if the catalog lacks that.
    pub(super) async fn create(&self, mut table: NewTable) -> Result<Table> {
        table.location = self.options.location.as_ref().map(|location| format!("{location}/{}", table.name));
        let url = self.tables_url().await?;
        let body = json!(table);
        let mut response = self.call(Method::POST, &url, Some(&body)).await?;
        if response.status == StatusCode::NOT_FOUND {
            let namespace = json!({"namespace": [self.namespace], "properties": {}});
            match self.call(Method::POST, self.base().await?, Some(&namespace)).await?.check() {
                // A conflict means that another writer has created the namespace.
                Ok(()) | Err(Error::Conflict(_)) => {}
                Err(error) => return Err(error),
            }
            response = self.call(Method::POST, &url, Some(&body)).await?;
        }
        self.table(&table.name, &response)
    }

    pub(super) async fn commit(&self, base: &Table, commit: &Commit) -> Result<Table> {
        let mut body = json!(commit);
        body["identifier"] = json!({"namespace": [self.namespace], "name": base.name});
        self.table(&base.name, &self.call(Method::POST, &self.table_url(&base.name).await?, Some(&body)).await?)
    }

    /// Returns whether the table existed. The catalog is asked to delete its files too.
    pub(super) async fn drop_table(&self, name: &str) -> Result<bool> {
        let url = format!("{}?purgeRequested=true", self.table_url(name).await?);
        let response = self.call(Method::DELETE, &url, None).await?;
        if response.status == StatusCode::NOT_FOUND { Ok(false) } else { response.check().map(|()| true) }
    }

    /// The table in the response to a request that loads, creates or changes it.
    fn table(&self, name: &str, response: &Response) -> Result<Table> {
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct Loaded {
            metadata: Metadata,
            metadata_location: Option<String>,
        }
        let loaded: Loaded = response.parse()?;
        let mut table = super::table(&self.warehouse, name, loaded.metadata, loaded.metadata_location)?;
        // A renamed table keeps its location, and the next table of its former name gets the same one.
        // So each file's name ends with the table's UUID, which tells the files of the two tables apart.
        let id: String = table.metadata.table_uuid.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
        table.files.suffix = format!("-{}", id.to_ascii_lowercase());
        Ok(table)
    }

    /// The URL of the namespaces. The first call requests the catalog's configuration, which may add a prefix to the
    /// path.
    async fn base(&self) -> Result<&str> {
        let uri = self.options.uri.trim_end_matches('/');
        let configure = || async {
            let query = self.options.warehouse.as_deref().map(|name| format!("?warehouse={}", encode(name)));
            let url = format!("{uri}/v1/config{}", query.unwrap_or_default());
            let config: Value = self.call(Method::GET, &url, None).await?.parse()?;
            // An override of `uri` is not followed, because the credentials would go to another server.
            let prefix = config["overrides"]["prefix"].as_str().or(config["defaults"]["prefix"].as_str());
            let prefix = prefix.map(|prefix| prefix.trim_matches('/')).filter(|prefix| !prefix.is_empty());
            Ok::<_, Error>(format!(
                "{uri}/v1/{}namespaces",
                prefix.map(|prefix| format!("{prefix}/")).unwrap_or_default()
            ))
        };
        self.base.get_or_try_init(configure).await.map(String::as_str)
    }

    async fn tables_url(&self) -> Result<String> {
        Ok(format!("{}/{}/tables", self.base().await?, encode(&self.namespace)))
    }

    async fn table_url(&self, name: &str) -> Result<String> {
        Ok(format!("{}/{}", self.tables_url().await?, encode(name)))
    }

    /// Sends a request with the bearer token, and with a JSON body unless `body` is `None`.
    /// A token is used until the catalog rejects it. The catalog has then not run the request, so it is repeated.
    async fn call(&self, method: Method, url: &str, body: Option<&Value>) -> Result<Response> {
        // `None` means that no token has been rejected.
        let token = self.token(None).await?;
        let response = self.call_with(method.clone(), url, body, token.as_deref()).await?;
        // Only `credential` can obtain another token. Iceberg's REST protocol uses the status 419 for an expired one.
        if self.options.credential.is_none() || !matches!(response.status.as_u16(), 401 | 419) {
            return Ok(response);
        }
        let token = self.token(token.as_deref()).await?;
        self.call_with(method, url, body, token.as_deref()).await
    }

    /// Sends a request once, with this token and the configured headers.
    async fn call_with(
        &self,
        method: Method,
        url: &str,
        body: Option<&Value>,
        token: Option<&str>,
    ) -> Result<Response> {
        let content = body.map(Value::to_string).unwrap_or_default();
        let mut builder = self.http.request(method, url);
        if body.is_some() {
            builder = builder.header(CONTENT_TYPE, "application/json").body(content.clone());
        }
        builder = self.options.headers.iter().fold(builder, |builder, (name, value)| builder.header(name, value));
        builder = token.into_iter().fold(builder, reqwest::RequestBuilder::bearer_auth);
        let mut request = builder.build().map_err(unreachable)?;
        // The signature covers the headers, so it comes last.
        if let Some(signer) = &self.signer {
            signer.sign(&mut request, content.as_bytes()).await?;
        }
        self.send(request).await
    }

    /// The bearer token to use, if any. With `credential`, it requests one if there is none yet, or if the current one
    /// equals `rejected`, the token that the catalog has just rejected. If they differ, another call has renewed it
    /// already.
    async fn token(&self, rejected: Option<&str>) -> Result<Option<String>> {
        // The lock is held during the request, so that concurrent calls share one new token.
        let mut token = self.token.lock().await;
        let Some(credential) =
            self.options.credential.as_ref().filter(|_| token.is_none() || token.as_deref() == rejected)
        else {
            return Ok(token.clone());
        };

        // A credential without a colon is only the secret.
        let (id, secret) = credential.split_once(':').unwrap_or(("", credential));
        let scope = self.options.scope.as_str();
        let pairs =
            [("grant_type", "client_credentials"), ("client_id", id), ("client_secret", secret), ("scope", scope)];
        let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        let catalog_endpoint = || format!("{}/v1/oauth/tokens", self.options.uri.trim_end_matches('/'));
        let request = self.http.post(self.options.oauth2_server_uri.clone().unwrap_or_else(catalog_endpoint));
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form);

        let response = self.send(request.build().map_err(unreachable)?).await?;
        let granted: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        // Any response without `access_token` is a denial, whatever its status. The error does not quote the body,
        // because that may repeat the secret.
        let denied =
            || Error::Catalog(format!("no token for `catalog.credential`: the server returned {}", response.status));
        *token = Some(granted["access_token"].as_str().ok_or_else(denied)?.to_owned());
        Ok(token.clone())
    }

    /// Reads the whole response. An error status is not a failure here, because the callers interpret it.
    async fn send(&self, request: reqwest::Request) -> Result<Response> {
        let mut response = self.http.execute(request).await.map_err(unreachable)?;
        let body = http_client::read_body(&mut response, MAX_METADATA_BYTES as usize).await.map_err(unreachable)?;
        Ok(Response { status: response.status(), body })
    }
}

fn unreachable(cause: impl Into<http_client::Error>) -> Error {
    Error::Catalog(format!("cannot reach the catalog: {}", cause.into()))
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}
