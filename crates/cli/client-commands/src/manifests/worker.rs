//! The flags that name a Connect worker and authenticate to it.

use clap::Args;
use manifests::ConnectClient;
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::http::{self, Access, CONNECT_URL_KEY, HttpCredential, HttpLogin};

/// The Connect worker for connectors.
#[derive(Debug, Args)]
#[command(next_help_heading = "Connect worker", mut_args = http::with_connect_aliases)]
pub struct ConnectFlags {
    /// The URL of any worker of the Connect cluster [default: the profile's connect.url].
    #[arg(long, value_name = "URL")]
    connect_url: Option<String>,
    #[command(flatten)]
    login: HttpLogin,
    /// Whether the command cannot work without a worker. Only then does `VLTAVA_CONNECT_URL` apply, because that
    /// variable may belong to another cluster than the one that the command names.
    #[arg(skip)]
    pub(crate) is_needed: bool,
}

impl ConnectFlags {
    /// `None` if nothing names a worker.
    pub(crate) fn client(&self, settings: &Settings) -> Result<Option<ConnectClient>, Failure> {
        match self.url(settings, self.is_needed)? {
            Some(url) => self.client_at(settings, &url).map(Some),
            None if self.login.is_given() => {
                Err(Failure::usage("--http-user, --http-ca-file and --http-cert-file need --connect-url"))
            }
            None => Ok(None),
        }
    }

    /// For a command that needs a worker. It has the defaults of `vltava connect`.
    #[cfg(feature = "sql")]
    pub(crate) fn client_or_default(&self, settings: &Settings) -> Result<ConnectClient, Failure> {
        let uses_variable = true;
        self.client_at(settings, self.url(settings, uses_variable)?.as_deref().unwrap_or("http://localhost:8083"))
    }

    /// The worker's URL: from the flag, else from `VLTAVA_CONNECT_URL` if `uses_variable`, else from `connect.url` in
    /// the settings of the CLI's connection profile. It is `None` if none of them is set. Fails if the variable is a
    /// list, or if the profile has an invalid URL.
    fn url(&self, settings: &Settings, uses_variable: bool) -> Result<Option<String>, Failure> {
        if self.connect_url.is_some() {
            return Ok(self.connect_url.clone());
        }
        match http::url_in_variable(CONNECT_URL_KEY).filter(|_| uses_variable) {
            None => http::url_in_settings(settings, CONNECT_URL_KEY),
            // For `vltava connect`, the variable can list several Connect clusters, as in `native=HOST,apache=HOST`.
            // These commands work with only one.
            Some(list) if list.contains([',', '=']) => {
                let failure = Failure::usage("it is a list of clusters; name one worker with --connect-url");
                Err(failure.about(http::variable_name(CONNECT_URL_KEY)))
            }
            Some(url) if url.contains("://") => Ok(Some(url)),
            Some(address) => Ok(Some(format!("http://{address}"))),
        }
    }

    /// A client of the worker at this URL, with the TLS settings and the credential that apply to it.
    fn client_at(&self, settings: &Settings, url: &str) -> Result<ConnectClient, Failure> {
        let Access { tls, credential } = self.login.access(settings, CONNECT_URL_KEY, &[url])?;
        let client = match credential {
            Some(HttpCredential::Password { user, password }) => ConnectClient::new(url, tls, Some((user, password))),
            Some(HttpCredential::Token(token)) => {
                // The third argument is a login for Basic authentication, which a token replaces.
                ConnectClient::new(url, tls, None).map(|client| client.with_token(&token))
            }
            None => ConnectClient::new(url, tls, None),
        };
        let origin = if self.connect_url.is_some() { "--connect-url" } else { "the Connect worker" };
        client.map_err(|problem| Failure::usage(problem).about(origin))
    }
}
