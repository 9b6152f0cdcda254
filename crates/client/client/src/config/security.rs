//! A client's TLS and SASL state, built once from its configuration. The TLS stores follow their files.

use std::sync::Arc;

use tls::rustls;
use tls::{Choice, ReloadingKeys};

use super::login::Login;
use super::{ClientConfig, Secret};

/// The TLS configuration and credentials that a connection needs before it can be used.
#[derive(Debug, Default)]
pub(crate) struct Security {
    pub(crate) tls: Option<Arc<rustls::ClientConfig>>,
    pub(crate) login: Option<Arc<Login>>,
}

impl Security {
    /// Reads the security settings and their files. An error names the invalid key.
    pub(crate) fn of(config: &ClientConfig) -> Result<Security, String> {
        let protocol = config.security_protocol;
        Ok(Security {
            tls: if protocol.has_tls() { Some(tls(config)?) } else { None },
            login: if protocol.has_sasl() { Some(Arc::new(Login::of(config)?)) } else { None },
        })
    }
}

/// Builds the TLS configuration: the protocols and cipher suites, the trusted CAs and the client's certificate.
fn tls(config: &ClientConfig) -> Result<Arc<rustls::ClientConfig>, String> {
    let choice = Choice::read(&config.ssl_enabled_protocols, &config.ssl_cipher_suites)
        .map_err(|error| format!("`ssl.enabled.protocols`: {error}"))?;
    // `ReloadingKeys` collects the `ssl.*` settings. A configuration built from it reloads the files that they name.
    let keys = ReloadingKeys::new(|name| value(config, name));
    // librdkafka's two PEM files apply only if no key store is set.
    let keys = match (&config.ssl_certificate_location, &config.ssl_key_location) {
        _ if config.ssl_keystore_location.is_some() || config.ssl_keystore_key.is_some() => keys,
        (Some(chain), Some(key)) => keys.with_pem_files(chain, key),
        (None, None) => keys,
        _ => return Err("`ssl.certificate.location` and `ssl.key.location` must be set together".to_owned()),
    };
    // Without a trust store, Java's client and librdkafka trust the system's CAs too.
    keys.client_config(&http_client::OsFiles, choice, http_client::system_roots)
}

/// The value of an `ssl.*` key by its name, with secrets in plain text. Returns `None` for an unset or unknown key.
fn value<'a>(config: &'a ClientConfig, name: &str) -> Option<&'a str> {
    let reveal = |secret: &'a Option<Secret>| secret.as_ref().map(Secret::reveal);
    match name {
        "ssl.endpoint.identification.algorithm" => Some(&config.ssl_endpoint_identification),
        "ssl.truststore.location" => config.ssl_truststore_location.as_deref(),
        "ssl.truststore.password" => reveal(&config.ssl_truststore_password),
        "ssl.truststore.type" => Some(&config.ssl_truststore_type),
        "ssl.truststore.certificates" => reveal(&config.ssl_truststore_certificates),
        "ssl.keystore.location" => config.ssl_keystore_location.as_deref(),
        "ssl.keystore.password" => reveal(&config.ssl_keystore_password),
        "ssl.keystore.type" => Some(&config.ssl_keystore_type),
        "ssl.keystore.key" => reveal(&config.ssl_keystore_key),
        "ssl.keystore.certificate.chain" => reveal(&config.ssl_keystore_certificate_chain),
        "ssl.key.password" => reveal(&config.ssl_key_password),
        _ => None,
    }
}
