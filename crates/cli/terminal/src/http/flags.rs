//! The flags of an explicit login to an HTTP API, for a service whose users are not those of the cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Arg, Args};
use tls::rustls;
use vltava_client::config::HttpCredential;

use super::inherited::{Inherited, text_of};
use crate::connect::settings::Settings;
use crate::exit::Failure;
use crate::password;

/// Each flag, with its earlier names in `connect` and `tables`, and in the commands that also connect to brokers.
const ALIASES: [(&str, &str, &str); 6] = [
    ("http-user", "user", "connect-user"),
    ("http-password-file", "password-file", "connect-password-file"),
    ("http-password-env", "password-env", "connect-password-env"),
    ("http-ca-file", "ca-file", "connect-ca-file"),
    ("http-cert-file", "cert-file", "connect-cert-file"),
    ("http-key-file", "key-file", "connect-key-file"),
];

/// A login and a CA that replace those of the Kafka connection.
#[derive(Debug, Default, Args)]
pub struct HttpLogin {
    /// Authenticate to the service as this user, instead of with the Kafka login.
    #[arg(long, value_name = "NAME", requires = "http_password")]
    http_user: Option<String>,
    /// Read that user's password from the first line of this file; - reads standard input.
    #[arg(long, value_name = "FILE", group = "http_password", requires = "http_user")]
    http_password_file: Option<PathBuf>,
    /// Read that user's password from this environment variable.
    #[arg(long, value_name = "VARIABLE", group = "http_password", requires = "http_user")]
    http_password_env: Option<String>,
    /// Verify the service with the CA certificates in this PEM file.
    #[arg(long, value_name = "FILE")]
    http_ca_file: Option<PathBuf>,
    /// Authenticate to the service with the certificate chain in this PEM file.
    #[arg(long, value_name = "FILE", requires = "http_key_file")]
    http_cert_file: Option<PathBuf>,
    /// The PEM file with that certificate's private key.
    #[arg(long, value_name = "FILE", requires = "http_cert_file")]
    http_key_file: Option<PathBuf>,
}

/// What an HTTP client needs for a service.
pub struct Access {
    /// `None` if no URL has `https`.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// For [`authorize`](super::authorize).
    pub credential: Option<HttpCredential>,
}

/// Gives a login flag its hidden alias without a prefix, such as `--user`. It is for clap's `mut_args`.
pub fn with_short_aliases(flag: Arg) -> Arg {
    let names = ALIASES.into_iter().find(|names| flag.get_long() == Some(names.0));
    flag.aliases(names.map(|names| names.1))
}

/// Gives a login flag its hidden alias such as `--connect-user`. It is for clap's `mut_args`.
pub fn with_connect_aliases(flag: Arg) -> Arg {
    let names = ALIASES.into_iter().find(|names| flag.get_long() == Some(names.0));
    flag.aliases(names.map(|names| names.2))
}

impl HttpLogin {
    /// Whether `--http-user` is given, which requires a password too.
    pub fn has_user(&self) -> bool {
        self.http_user.is_some()
    }

    /// Whether any of the flags is given.
    pub fn is_given(&self) -> bool {
        self.has_user() || self.http_ca_file.is_some() || self.http_cert_file.is_some()
    }

    /// The login and the CA for a client of `urls`. What the flags do not give is inherited from the Kafka settings,
    /// but only if these list the origins of all `urls` under `key`, such as `connect.url`. So the Kafka login is never
    /// sent to a server that only the command line names.
    pub fn access(&self, settings: &Settings, key: &str, urls: &[&str]) -> Result<Access, Failure> {
        let is_https = urls.iter().any(|url| url.to_ascii_lowercase().starts_with("https:"));
        if !is_https && (self.http_ca_file.is_some() || self.http_cert_file.is_some()) {
            return Err(Failure::usage("--http-ca-file and --http-cert-file need a URL that begins with https://"));
        }

        // `keys` are the `ssl.*` keys of the HTTP client.
        let mut keys = self.stores()?;
        let mut credential = self.credential()?;
        if let Some(inherited) = Inherited::of(settings, key, urls) {
            if self.http_ca_file.is_none() {
                keys.extend(inherited.trust());
            }
            // An explicit user or certificate replaces the whole Kafka login, so that the request has only one
            // identity.
            if !self.has_user() && self.http_cert_file.is_none() {
                keys.extend(inherited.certificate()?);
                credential = inherited.credential()?;
            }
        }
        // `peer_tls` builds the rustls configuration from the keys. The system's CAs apply if they name no trust store.
        let tls = is_https.then(|| http_server::peer_tls(&keys, http_client::system_roots)).transpose()?;
        Ok(Access { tls, credential })
    }

    /// The user and the password of the flags. `None` without `--http-user`.
    fn credential(&self) -> Result<Option<HttpCredential>, Failure> {
        let Some(user) = &self.http_user else { return Ok(None) };
        // clap requires one of the two password flags with `--http-user`, so the variable is named if the file is not.
        let password = match (&self.http_password_file, self.http_password_env.as_deref().unwrap_or_default()) {
            (Some(file), _) => password::in_file(file)?,
            (None, name) => std::env::var_os(name).and_then(|value| value.into_string().ok()).ok_or_else(|| {
                Failure::new(format!("the environment variable {name} is not set or is not valid UTF-8"))
            })?,
        };
        Ok(Some(HttpCredential::Password { user: user.clone(), password }))
    }

    /// The Java `ssl.*` keys with the contents of the flags' PEM files.
    fn stores(&self) -> Result<BTreeMap<String, String>, Failure> {
        let mut keys = BTreeMap::new();
        for (store, key, file) in [
            ("ssl.truststore", "certificates", &self.http_ca_file),
            ("ssl.keystore", "certificate.chain", &self.http_cert_file),
            ("ssl.keystore", "key", &self.http_key_file),
        ] {
            let Some(file) = file else { continue };
            keys.insert(format!("{store}.type"), "PEM".to_owned());
            keys.insert(format!("{store}.{key}"), text_of(file)?);
        }
        Ok(keys)
    }
}
