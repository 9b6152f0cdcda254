//! A client's TLS and SASL state, built once from its configuration.

use std::path::Path;
use std::sync::Arc;

use runtime::Disk;
use tls::rustls;
use tls::{Choice, ClientKeys};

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

fn tls(config: &ClientConfig) -> Result<Arc<rustls::ClientConfig>, String> {
    let choice = Choice::read(&config.ssl_enabled_protocols, &config.ssl_cipher_suites)
        .map_err(|error| format!("`ssl.enabled.protocols`: {error}"))?;
    let files = separate_pem_files(config)?;
    let keys = ClientKeys {
        value: |name: &str| match (name, &files) {
            ("ssl.keystore.certificate.chain", Some((chain, _))) => Some(chain.as_str()),
            ("ssl.keystore.key", Some((_, key))) => Some(key.as_str()),
            _ => value(config, name),
        },
        read: read_store,
    };
    // Without a trust store, Java's client and librdkafka trust the system's CAs too.
    keys.client_config(choice, http_client::system_roots)
}

fn read_store(location: &str) -> Result<Vec<u8>, String> {
    Disk::os().read_bounded(Path::new(location), tls::store::MAX_STORE_BYTES).map_err(|error| error.to_string())
}

/// Reads the files at `ssl.certificate.location` and `ssl.key.location`, unless a key store is configured.
fn separate_pem_files(config: &ClientConfig) -> Result<Option<(String, String)>, String> {
    let read = |key: &str, location: &str| {
        let text = read_store(location)
            .and_then(|bytes| config::text::decode(&bytes).map(String::from).map_err(|error| error.to_string()));
        text.map_err(|error| format!("`{key}` {}: {error}", tls::store::shown_location(location)))
    };
    match (&config.ssl_certificate_location, &config.ssl_key_location) {
        _ if config.ssl_keystore_location.is_some() || config.ssl_keystore_key.is_some() => Ok(None),
        (Some(chain), Some(key)) => {
            Ok(Some((read("ssl.certificate.location", chain)?, read("ssl.key.location", key)?)))
        }
        (None, None) => Ok(None),
        _ => Err("`ssl.certificate.location` and `ssl.key.location` must be set together".to_owned()),
    }
}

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
