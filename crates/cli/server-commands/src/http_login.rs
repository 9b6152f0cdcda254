//! The flags with which a subcommand authenticates to a service's HTTP API, and trusts it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use terminal::exit::Failure;
use terminal::pairs::read;
use terminal::password;
use tls::rustls;

#[derive(Debug, Default, Args)]
pub(crate) struct HttpLogin {
    /// Authenticate as this user.
    #[arg(long, value_name = "NAME", requires = "password")]
    pub(crate) user: Option<String>,
    /// Read the password from the first line of this file; - reads standard input.
    #[arg(long, value_name = "FILE", group = "password", requires = "user")]
    password_file: Option<PathBuf>,
    /// Read the password from this environment variable.
    #[arg(long, value_name = "VARIABLE", group = "password", requires = "user")]
    password_env: Option<String>,
    /// Trust the CA certificates in this PEM file instead of the system's.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Authenticate with the certificate chain in this PEM file.
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// The PEM file with the certificate's private key.
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
}

impl HttpLogin {
    /// The user and the password.
    pub(crate) fn credentials(&self) -> Result<Option<(String, String)>, Failure> {
        let Some(user) = &self.user else { return Ok(None) };
        let password = match (&self.password_file, self.password_env.as_deref().unwrap_or_default()) {
            (Some(file), _) => password::in_file(file)?,
            (None, name) => std::env::var_os(name).and_then(|value| value.into_string().ok()).ok_or_else(|| {
                Failure::new(format!("the environment variable {name} is not set or is not valid UTF-8"))
            })?,
        };
        Ok(Some((user.clone(), password)))
    }

    pub(crate) fn tls(&self, is_https: bool) -> Result<Option<Arc<rustls::ClientConfig>>, Failure> {
        if !is_https {
            if self.ca_file.is_some() || self.cert_file.is_some() {
                return Err(Failure::usage("--ca-file and --cert-file need a URL that begins with https://"));
            }
            return Ok(None);
        }
        let mut keys = BTreeMap::new();
        for (store, key, file) in [
            ("ssl.truststore", "certificates", &self.ca_file),
            ("ssl.keystore", "certificate.chain", &self.cert_file),
            ("ssl.keystore", "key", &self.key_file),
        ] {
            if let Some(file) = file {
                keys.extend([(format!("{store}.type"), "PEM".to_owned()), (format!("{store}.{key}"), text(file)?)]);
            }
        }
        Ok(Some(http_server::peer_tls(&keys, http_client::system_roots)?))
    }
}

fn text(file: &Path) -> Result<String, Failure> {
    let bytes = read(file)?;
    Ok(config::text::decode(&bytes).map_err(|error| Failure::new(error).about(file.display()))?.to_string())
}
