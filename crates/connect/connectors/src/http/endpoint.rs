//! The server that the HTTP sink sends to: its URL, credentials and retries.

use std::borrow::Cow;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::{Bytes, Config, ConfigError, ConnectorContext, Error, Record, Result, Value};
use connector_support::net::{self, ConfiguredFile, TlsFiles, Verify};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Client, Method, Response, StatusCode, Url};
use tokio::sync::Mutex;

const URL: &str = "http.url";
const TOKEN_URL: &str = "oauth2.access.token.url";
/// The most bytes of a response that are read.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// The longest wait that Retry-After can ask for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
/// All but the unreserved characters of a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) struct Endpoint {
    config: Config,
    client: Client,
    method: Method,
    /// The URL, if it is the same for all records.
    fixed_url: Option<Url>,
    headers: HeaderMap,
    /// With OAuth: the token endpoint, and the Authorization header once there is a token.
    oauth: Option<(Url, Mutex<Option<HeaderValue>>)>,
}

impl Endpoint {
    /// Checks the configuration, and builds the client. It sends no request.
    pub(super) async fn new(context: &ConnectorContext) -> Result<Endpoint, ConfigError> {
        let config = &context.config;
        // Filling the placeholders with two different values shows which parts of the URL depend on the record.
        let [url, other] = ["a", "b"].map(|filler| parse_url(URL, &fill(config.text(URL), filler, filler)));
        let url = url?;
        let other = other?;
        // A record must not choose the server that receives the credentials.
        if (url.origin(), url.username(), url.password()) != (other.origin(), other.username(), other.password()) {
            return Err(ConfigError::new(URL, "only the path and the query may contain `${topic}` and `${key}`"));
        }

        let oauth = match config.text("http.authorization.type") {
            "oauth2" => {
                required(config, "oauth2.client.id").and(required(config, "oauth2.client.secret"))?;
                Some((parse_url(TOKEN_URL, required(config, TOKEN_URL)?)?, Mutex::new(None)))
            }
            _ => None,
        };

        let uses_tls = url.scheme() == "https" || oauth.as_ref().is_some_and(|(url, _)| url.scheme() == "https");
        Ok(Endpoint {
            config: config.clone(),
            client: client(context, uses_tls).await?,
            method: config.text("request.method").parse().unwrap_or(Method::POST),
            fixed_url: (url == other).then_some(url),
            headers: headers(config)?,
            oauth,
        })
    }

    /// The URL for a record.
    pub(super) fn url(&self, record: &Record) -> Result<Cow<'_, Url>> {
        if let Some(url) = &self.fixed_url {
            return Ok(Cow::Borrowed(url));
        }
        let template = self.config.text(URL);
        let key = &record.key.value;
        let key = match key {
            Value::Bytes(bytes) => percent_encode(bytes, RESERVED).to_string(),
            Value::Null => String::new(),
            other => percent_encode(other.to_string().as_bytes(), RESERVED).to_string(),
        };
        let topic = percent_encode(record.topic.as_bytes(), RESERVED).to_string();
        // These would change the path, even when they are escaped.
        let is_unusable = |name, text: &str| template.contains(name) && matches!(text, "" | "." | "..");
        if is_unusable("${key}", &key) || is_unusable("${topic}", &topic) {
            return Err(Error::data("a key or topic that is empty, `.` or `..` cannot be part of the URL"));
        }
        parse_url(URL, &fill(template, &topic, &key)).map(Cow::Owned).map_err(Error::data)
    }

    /// Whether a record's content chooses its URL.
    /// It does so through its key, or through a topic that a transform takes from its content.
    fn names_records(&self) -> bool {
        self.config.text(URL).contains("${key}") || (self.fixed_url.is_none() && self.config.routes_by_content())
    }

    /// Sends a body, with retries. `Error::data` means that the server rejects this body, so the worker may tolerate it
    /// and skip the records. `Error::failed` is not the records' fault, so the worker restarts the task.
    pub(super) async fn send(&self, url: &Url, body: Bytes) -> Result<()> {
        let mut retries = self.config.count("max.retries");
        // A 401 may mean that the token has expired, so one attempt with a new token does not count as a retry.
        let mut may_renew = self.oauth.is_some();
        // `retrying` reports each failure to the worker, which shows a lasting series in the task's status.
        let mut retrying = self.config.warnings().retrying("send a request to the server");

        loop {
            let mut request = self.client.request(self.method.clone(), url.clone()).headers(self.headers.clone());
            if let Some(token) = self.token().await? {
                request = request.header(AUTHORIZATION, token);
            }

            let (cause, wait) = match request.body(body.clone()).send().await {
                Err(error) => (describe(error), None),
                Ok(response) => {
                    let status = response.status();
                    let wait = retry_after(&response);
                    // Reading the body lets the connection be used again.
                    let text: String = String::from_utf8_lossy(&read(response).await).chars().take(200).collect();
                    let cause = format!("the server responds with {status}: {text}");
                    match (status.as_u16(), &self.oauth) {
                        (200..300, _) => return Ok(()),
                        (401, Some((_, token))) if std::mem::take(&mut may_renew) => {
                            *token.lock().await = None;
                            continue;
                        }
                        // Timeouts, throttling and server errors are transient, so the request is retried.
                        (408 | 425 | 429 | 500.., _) => (cause, wait),
                        // These concern every record, so tolerating them would empty the topic into the dead letter queue.
                        (300..=399 | 401..=403 | 405..=407 | 411 | 415 | 421 | 426 | 428, _) => {
                            return Err(Error::failed(cause));
                        }
                        // Not Found, Gone and Locked are the record's fault only if the record has chosen the URL.
                        (404 | 410 | 423, _) if !self.names_records() => return Err(Error::failed(cause)),
                        // Any other status rejects only this body.
                        _ => return Err(Error::data(cause)),
                    }
                }
            };

            retrying.failed(&cause);
            retries = retries.checked_sub(1).ok_or_else(|| Error::failed(cause))?;
            tokio::time::sleep(wait.unwrap_or(self.config.millis("retry.backoff.ms"))).await;
        }
    }

    /// Gets a token by the client credentials grant, and keeps it until the server rejects it.
    /// It is `None` without OAuth.
    async fn token(&self) -> Result<Option<HeaderValue>> {
        let Some((url, token)) = &self.oauth else { return Ok(None) };
        // The lock is held during the request, so that concurrent senders share one token.
        let mut token = token.lock().await;
        if token.is_none() {
            *token = Some(
                self.fetch_token(url)
                    .await
                    .map_err(|cause| Error::failed(cause).context("cannot get an OAuth token"))?,
            );
        }
        Ok(token.clone())
    }

    /// Requests a token, and returns it as the value of an Authorization header. The error is a message.
    async fn fetch_token(&self, url: &Url) -> Result<HeaderValue, String> {
        let id = self.config.text("oauth2.client.id");
        let secret = self.config.text("oauth2.client.secret");
        let mut request = self.client.post(url.clone()).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend(self.config.get("oauth2.client.scope").map(|scope| ("scope", scope)));
        match self.config.text("oauth2.client.authorization.mode") {
            // Despite its name, this mode sends the credentials in the form.
            "url" => form.extend([("client_id", id), ("client_secret", secret)]),
            _ => request = request.basic_auth(id, Some(secret)),
        }

        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let response = request.body(body).send().await.map_err(describe)?;
        if response.status() != StatusCode::OK {
            return Err(format!("the endpoint responds with {}", response.status()));
        }

        let document: serde_json::Value = serde_json::from_slice(&read(response).await).unwrap_or_default();
        let field = self.config.text("oauth2.response.token.property");
        let token = document.get(field).and_then(|token| format!("Bearer {}", token.as_str()?).parse().ok());
        token.ok_or_else(|| format!("the response has no valid `{field}`"))
    }
}

fn fill(template: &str, topic: &str, key: &str) -> String {
    template.replace("${topic}", topic).replace("${key}", key)
}

fn parse_url(key: &str, text: &str) -> Result<Url, ConfigError> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| ConfigError::new(key, "use a URL such as `https://example.com/events`"))
}

fn required<'a>(config: &'a Config, key: &str) -> Result<&'a str, ConfigError> {
    let kind = config.text("http.authorization.type");
    config.get(key).ok_or_else(|| ConfigError::new(key, format!("the authorization type `{kind}` needs this key")))
}

async fn client(context: &ConnectorContext, uses_tls: bool) -> Result<Client, ConfigError> {
    let config = &context.config;
    let file = |key| config.get(key).map(|path| ConfiguredFile { key, path });
    let files = TlsFiles {
        roots: file("https.ssl.truststore.location"),
        roots_password: config.get("https.ssl.truststore.password"),
        // The key store has the client's certificate too.
        certificate: None,
        private_key: file("https.ssl.keystore.location"),
        key_password: config.get("https.ssl.keystore.password"),
    };
    let tls = if uses_tls { Some(net::client_config(URL, Verify::Full, files, &*context.files).await?) } else { None };
    let timeout = Duration::from_secs(config.count("http.timeout") as u64);
    http_client::Builder::new(tls).timeout(timeout).build().map_err(|error| ConfigError::new(URL, error))
}

/// The headers that all requests have. An OAuth token is added to each request separately.
fn headers(config: &Config) -> Result<HeaderMap, ConfigError> {
    let mut headers = HeaderMap::new();
    // `key` is the configuration key that an error names.
    let mut add = |key: &str, name: &str, value: &str| {
        let header = name.trim().parse::<HeaderName>().ok().zip(value.trim().parse::<HeaderValue>().ok());
        let (name, value) =
            header.ok_or_else(|| ConfigError::new(key, "a header must be `name:value` in printable ASCII"))?;
        headers.append(name, value);
        Ok::<(), ConfigError>(())
    };

    match config.text("http.authorization.type") {
        "static" => {
            add("http.headers.authorization", "authorization", required(config, "http.headers.authorization")?)?
        }
        "basic" => {
            let login = format!("{}:{}", required(config, "connection.user")?, config.text("connection.password"));
            add("connection.user", "authorization", &format!("Basic {}", STANDARD.encode(login)))?;
        }
        _ => {}
    }
    if let Some(kind) = config.get("http.headers.content.type") {
        add("http.headers.content.type", "content-type", kind)?;
    }

    // The first key is that of Aiven's connector, and the second that of Confluent's.
    for (key, separator) in
        [("http.headers.additional", ","), ("headers", config.get("header.separator").unwrap_or("|"))]
    {
        for entry in config.text(key).split(separator).filter(|entry| !entry.trim().is_empty()) {
            // An entry without a colon gets an empty name, which `add` rejects.
            let (name, value) = entry.split_once(':').unwrap_or_default();
            add(key, name, value)?;
        }
    }
    Ok(headers)
}

/// The wait that the server requests in seconds. A date in the header is ignored.
fn retry_after(response: &Response) -> Option<Duration> {
    let seconds = response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}

/// Reads the start of a response's body.
async fn read(response: Response) -> Vec<u8> {
    http_client::read_prefix(response, MAX_RESPONSE_BYTES).await
}

fn describe(error: reqwest::Error) -> String {
    format!("the request has failed: {}", http_client::Error::from(error))
}
