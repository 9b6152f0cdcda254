//! A client of the routes `/tables` of the table writer, the service that writes topics to Iceberg tables.

use std::time::Duration;

use clap::Args;
use reqwest::{Method, StatusCode, Url};
use serde_json::Value;
use terminal::connect::block_on;
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::http::{self, Access, HttpLogin, TABLES_URL_KEY};

const DEFAULT_URL: &str = "http://localhost:8181";
const MAX_RESPONSE_BYTES: usize = 64 << 20;

#[derive(Debug, Args)]
#[command(next_help_heading = "Table writer", mut_args = http::with_short_aliases)]
pub(super) struct Endpoint {
    /// The URL of any process that writes the tables [default: $VLTAVA_TABLES_URL, the profile's tables.url, or
    /// http://localhost:8181].
    #[arg(long)]
    url: Option<String>,
    #[command(flatten)]
    source: http::Source,
    #[command(flatten)]
    login: HttpLogin,
    /// Timeout for the request, in milliseconds or with a unit.
    #[arg(long, value_name = "MS", default_value_t = 90_000, value_parser = terminal::parse::timeout_millis)]
    timeout_ms: u32,
}

/// Describes a topic's table with the login of the settings. `None` if the topic has no table, or if no service is
/// configured and none runs on this machine.
#[cfg(feature = "connect")]
pub(crate) async fn describe(settings: &Settings, topic: &str) -> Result<Option<Value>, Failure> {
    let endpoint =
        Endpoint { url: None, source: http::Source::default(), login: HttpLogin::default(), timeout_ms: 5000 };
    let base = endpoint.named_url(settings)?;
    match endpoint.request(settings, base.as_deref(), Method::GET, &[topic], None).await {
        // The outer result is that of the connection, and the inner one that of the HTTP status.
        Ok(Ok(table)) => Ok(Some(table)),
        Ok(Err((StatusCode::NOT_FOUND, _))) => Ok(None),
        // Without a configured URL the default one was tried, at which no service needs to run.
        Err(_) if base.is_none() => Ok(None),
        Ok(Err((_, failure))) | Err(failure) => Err(failure),
    }
}

/// The body of a successful response, or the status and the message of another one.
type Response = Result<Value, (StatusCode, Failure)>;

impl Endpoint {
    /// Sends one request, and returns the body of a successful response. `path` is below `/tables`, and starts with a
    /// topic.
    pub(super) fn call(&self, method: Method, path: &[&str], query: Option<&str>) -> Result<Value, Failure> {
        let settings = self.source.settings()?;
        let base = self.named_url(&settings)?;
        block_on(self.request(&settings, base.as_deref(), method, path, query))?.map_err(|(_, failure)| failure)
    }

    /// The URL of the flag, the variable or the settings, in that order. `None` if none of them has one.
    fn named_url(&self, settings: &Settings) -> Result<Option<String>, Failure> {
        match self.url.clone().or_else(|| http::url_in_variable(TABLES_URL_KEY)) {
            None => http::url_in_settings(settings, TABLES_URL_KEY),
            given => Ok(given),
        }
    }

    /// Sends one request to the service at `base`, or at the default URL. `path` is below `/tables`, and starts with a
    /// topic unless it is empty. It fails if no JSON response arrives, and an error status is the inner `Err`.
    async fn request(
        &self,
        settings: &Settings,
        base: Option<&str>,
        method: Method,
        path: &[&str],
        query: Option<&str>,
    ) -> Result<Response, Failure> {
        // The topic becomes a segment of the URL, so it must be a valid name.
        path.first()
            .map(|topic| types::validate_topic_name(topic))
            .transpose()
            .map_err(|error| Failure::usage(error.to_string()))?;

        let base = base.unwrap_or(DEFAULT_URL);
        let is_valid = |url: &Url| matches!(url.scheme(), "http" | "https") && url.username().is_empty();
        let url = Url::parse(&if base.contains("://") { base.to_owned() } else { format!("http://{base}") })
            .ok()
            .filter(is_valid);
        let mut url = url.ok_or_else(|| Failure::usage("--url must be an http or https URL without a user"))?;
        // This fails only for a URL without a path, such as `mailto:`. `pop_if_empty` drops a final slash.
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().push("tables").extend(path);
        }
        url.set_query(query);

        // The credentials and the CA come from the flags. What those lack is taken from the Kafka client's settings,
        // but only if the settings list this URL under `TABLES_URL_KEY`.
        let Access { tls, credential } = self.login.access(settings, TABLES_URL_KEY, &[url.as_str()])?;
        let client = http_client::Builder::new(tls).timeout(Duration::from_millis(self.timeout_ms.into())).build()?;
        let request = http::authorize(client.request(method, url), credential.as_ref());

        let unreachable = |error: http_client::Error| {
            let for_certificate = http::certificate_remedy(&error.to_string(), TABLES_URL_KEY);
            let otherwise = "name it with --url, or start one with `vltava.tables.listener` or `vltava tables serve`";
            let remedy = for_certificate.as_deref().unwrap_or(otherwise);
            Failure::new(format!("cannot reach the table writer at {base}: {error}; {remedy}"))
        };
        // `explained` prints this text if the request takes long.
        let sent = terminal::waiting::explained("the table writer has not responded", request.send());
        let mut response = sent.await.map_err(|error| unreachable(error.into()))?;
        let body = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await.map_err(unreachable)?;
        let status = response.status();
        let not_json = |_| Failure::new(format!("{base} is no table writer: it returned {status} without JSON"));
        let body: Value = serde_json::from_slice(&body).map_err(not_json)?;

        let message = match body["message"].as_str() {
            _ if status.is_success() => return Ok(Ok(body)),
            Some(message) if status == StatusCode::UNAUTHORIZED && credential.is_none() => {
                format!("{message}; {}", http::login_remedy(TABLES_URL_KEY))
            }
            Some(message) => message.to_owned(),
            None => format!("{base} returned {status}"),
        };
        Ok(Err((status, Failure::new(message))))
    }
}
