//! A client of the routes `/tables`.

use std::time::Duration;

use clap::Args;
use reqwest::{Method, Url};
use serde_json::Value;
use terminal::connect::block_on;
use terminal::exit::Failure;

use crate::http_login::HttpLogin;

const URL_VARIABLE: &str = "VLTAVA_TABLES_URL";
const DEFAULT_URL: &str = "http://localhost:8181";
const MAX_RESPONSE_BYTES: usize = 64 << 20;

#[derive(Debug, Args)]
#[command(next_help_heading = "Table writer")]
pub(super) struct Endpoint {
    /// The URL of any process that writes the tables [default: $VLTAVA_TABLES_URL, or http://localhost:8181].
    #[arg(long)]
    url: Option<String>,
    #[command(flatten)]
    login: HttpLogin,
    /// Timeout for the request, in milliseconds or with a unit.
    #[arg(long, value_name = "MS", default_value_t = 90_000, value_parser = terminal::parse::timeout_millis)]
    timeout_ms: u32,
}

/// Describes a topic's table at the default URL, if the service allows that without a login.
#[cfg(feature = "connect")]
pub(crate) async fn describe_without_login(topic: &str) -> Option<Value> {
    let endpoint = Endpoint { url: None, login: HttpLogin::default(), timeout_ms: 5000 };
    endpoint.request(Method::GET, &[topic], None).await.ok()
}

impl Endpoint {
    /// `path` is that below `/tables`, and starts with a topic.
    pub(super) fn call(&self, method: Method, path: &[&str], query: Option<&str>) -> Result<Value, Failure> {
        block_on(self.request(method, path, query))
    }

    async fn request(&self, method: Method, path: &[&str], query: Option<&str>) -> Result<Value, Failure> {
        path.first()
            .map(|topic| types::validate_topic_name(topic))
            .transpose()
            .map_err(|it| Failure::usage(it.to_string()))?;
        let variable = || std::env::var_os(URL_VARIABLE)?.into_string().ok().filter(|url| !url.is_empty());
        let base = self.url.clone().or_else(variable).unwrap_or_else(|| DEFAULT_URL.to_owned());
        let is_valid = |url: &Url| matches!(url.scheme(), "http" | "https") && url.username().is_empty();
        let url = Url::parse(&if base.contains("://") { base.clone() } else { format!("http://{base}") })
            .ok()
            .filter(is_valid);
        let mut url = url.ok_or_else(|| Failure::usage("--url must be an http or https URL without a user"))?;
        url.path_segments_mut().iter_mut().for_each(|segments| _ = segments.pop_if_empty().push("tables").extend(path));
        url.set_query(query);
        let http = http_client::Builder::new(self.login.tls(url.scheme() == "https")?);
        let mut request = http.timeout(Duration::from_millis(self.timeout_ms.into())).build()?.request(method, url);
        if let Some((user, password)) = self.login.credentials()? {
            request = request.basic_auth(user, Some(password));
        }

        let unreachable = |error: http_client::Error| {
            Failure::new(format!(
                "cannot reach the table writer at {base}: {error}; name it with --url, or start one with \
                     `vltava.tables.listener` or `vltava tables serve`"
            ))
        };
        let sent = terminal::waiting::explained("the table writer has not responded", request.send());
        let mut response = sent.await.map_err(|error| unreachable(error.into()))?;
        let body = http_client::read_body(&mut response, MAX_RESPONSE_BYTES).await.map_err(unreachable)?;
        let status = response.status();
        let foreign = |_| Failure::new(format!("{base} is no table writer: it returned {status} without JSON"));
        let body: Value = serde_json::from_slice(&body).map_err(foreign)?;
        let hint = if status.as_u16() == 401 { "; use --user with --password-file or --password-env" } else { "" };
        match body["message"].as_str() {
            _ if status.is_success() => Ok(body),
            Some(message) => Err(Failure::new(format!("{message}{hint}"))),
            None => Err(Failure::new(format!("{base} returned {status}"))),
        }
    }
}
