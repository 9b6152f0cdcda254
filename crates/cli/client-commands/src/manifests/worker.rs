//! The flags that name a Connect worker and authenticate to it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use manifests::ConnectClient;
use terminal::exit::Failure;
use terminal::{pairs, password};
use tls::rustls;

/// The Connect worker for connectors.
#[derive(Debug, Args)]
#[command(next_help_heading = "Connect worker")]
pub struct ConnectFlags {
    /// The URL of any worker of the Connect cluster.
    #[arg(long, value_name = "URL")]
    connect_url: Option<String>,
    /// Authenticate to the worker as this user.
    #[arg(long, value_name = "NAME", requires = "connect_password")]
    connect_user: Option<String>,
    /// Read that user's password from the first line of this file.
    #[arg(long, value_name = "FILE", group = "connect_password", requires = "connect_user")]
    connect_password_file: Option<PathBuf>,
    /// Read that user's password from this environment variable.
    #[arg(long, value_name = "VARIABLE", group = "connect_password", requires = "connect_user")]
    connect_password_env: Option<String>,
    /// Trust the CA certificates in this PEM file instead of the system's.
    #[arg(long, value_name = "FILE")]
    connect_ca_file: Option<PathBuf>,
    /// Authenticate to the worker with the certificate chain in this PEM file.
    #[arg(long, value_name = "FILE", requires = "connect_key_file")]
    connect_cert_file: Option<PathBuf>,
    /// The PEM file with that certificate's private key.
    #[arg(long, value_name = "FILE", requires = "connect_cert_file")]
    connect_key_file: Option<PathBuf>,
}

impl ConnectFlags {
    /// For a command that works without a worker.
    pub(crate) fn client(&self) -> Result<Option<ConnectClient>, Failure> {
        match &self.connect_url {
            Some(url) => self.client_at(url, "--connect-url").map(Some),
            None if self.connect_user.is_some()
                || self.connect_ca_file.is_some()
                || self.connect_cert_file.is_some() =>
            {
                Err(Failure::usage("--connect-user, --connect-ca-file and --connect-cert-file need --connect-url"))
            }
            None => Ok(None),
        }
    }

    /// For a command that needs a worker. It has the defaults of `vltava connect`.
    #[cfg(feature = "sql")]
    pub(crate) fn client_or_default(&self) -> Result<ConnectClient, Failure> {
        const URL_VARIABLE: &str = "VLTAVA_CONNECT_URL";

        if let Some(url) = &self.connect_url {
            return self.client_at(url, "--connect-url");
        }
        let variable = std::env::var_os(URL_VARIABLE).and_then(|url| url.into_string().ok());
        let url = match variable.filter(|url| !url.is_empty()) {
            None => "http://localhost:8083".to_owned(),
            Some(list) if list.contains([',', '=']) => {
                return Err(
                    Failure::usage("it is a list of clusters; name one worker with --connect-url").about(URL_VARIABLE)
                );
            }
            Some(url) if url.contains("://") => url,
            Some(address) => format!("http://{address}"),
        };
        self.client_at(&url, URL_VARIABLE)
    }

    /// `origin` is the flag or the variable with the URL.
    fn client_at(&self, url: &str, origin: &str) -> Result<ConnectClient, Failure> {
        let client = ConnectClient::new(url, self.tls(url)?, self.login()?);
        client.map_err(|problem| Failure::usage(problem).about(origin))
    }

    fn login(&self) -> Result<Option<(String, String)>, Failure> {
        let Some(user) = &self.connect_user else { return Ok(None) };
        let password = match (&self.connect_password_file, self.connect_password_env.as_deref().unwrap_or_default()) {
            (Some(file), _) => password::in_file(file)?,
            (None, name) => std::env::var_os(name).and_then(|value| value.into_string().ok()).ok_or_else(|| {
                Failure::new(format!("the environment variable {name} is not set or is not valid UTF-8"))
            })?,
        };
        Ok(Some((user.clone(), password)))
    }

    fn tls(&self, url: &str) -> Result<Option<Arc<rustls::ClientConfig>>, Failure> {
        let mut keys = BTreeMap::new();
        for (store, key, file) in [
            ("ssl.truststore", "certificates", &self.connect_ca_file),
            ("ssl.keystore", "certificate.chain", &self.connect_cert_file),
            ("ssl.keystore", "key", &self.connect_key_file),
        ] {
            let Some(file) = file else { continue };
            let bytes = pairs::read(file)?;
            let text = config::text::decode(&bytes).map_err(|error| Failure::new(error).about(file.display()))?;
            keys.insert(format!("{store}.type"), "PEM".to_owned());
            keys.insert(format!("{store}.{key}"), text.into_owned());
        }

        match url.to_ascii_lowercase().starts_with("https:") {
            true => Ok(Some(http_server::peer_tls(&keys, http_client::system_roots)?)),
            false if keys.is_empty() => Ok(None),
            false => Err(Failure::usage("--connect-ca-file and --connect-cert-file need a URL with https://")),
        }
    }
}
