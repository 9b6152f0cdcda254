//! Reads the client properties of a mirror's source. Brokers resolve no variable and open no file for a request, so
//! both happen here, and key stores travel as PEM text.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use terminal::connect::settings::{is_registry_key, is_service_key};
use terminal::exit::Failure;
use terminal::pairs::{self, Pairs, value};
use tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tls::{Identity, StoreKind, store};

const TRUST_STORE: &str = "ssl.truststore.location";
const KEY_STORE: &str = "ssl.keystore.location";
const KEY_PASSWORD: &str = "ssl.key.password";

/// The source's properties with Java's key names, resolved variables, and PEM text in place of the paths of stores.
pub(super) fn read(file: &Path) -> Result<Pairs, Failure> {
    // `resolved` replaces the variables of config providers, such as `${env:NAME}`.
    let mut pairs = vltava_client::config::with_java_names(pairs::resolved(pairs::properties(file)?)?);
    // An application's file may also name the Schema Registry, Connect and the table service, which a mirror does not
    // call.
    pairs.retain(|(key, _)| !is_registry_key(key) && !is_service_key(key));
    if value(&pairs, "bootstrap.servers").is_none() {
        return Err(Failure::usage(format!("{} does not set the source's bootstrap.servers", file.display())));
    }

    // Certificates that are already given as text take precedence over a file.
    if let (Some(location), None) = (value(&pairs, TRUST_STORE), value(&pairs, "ssl.truststore.certificates")) {
        let roots = store::roots(
            &bytes(location)?,
            kind(&pairs, "ssl.truststore.type")?,
            value(&pairs, "ssl.truststore.password"),
        );
        let text = certificates(&roots.map_err(|error| Failure::new(error).about(location))?);
        // The PEM text replaces all keys of the file: its path, type and password.
        pairs.retain(|(key, _)| !key.starts_with("ssl.truststore."));
        pairs::set(&mut pairs, "ssl.truststore.certificates", &text);
    }

    if let Some(Identity { chain, key }) = identity(&pairs)? {
        // The PEM label names the key's encoding. `PRIVATE KEY` is that of PKCS #8.
        let label = match key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        pairs.retain(|(key, _)| !key.starts_with("ssl.keystore.") && key != KEY_PASSWORD);
        pairs::set(&mut pairs, "ssl.keystore.certificate.chain", &certificates(&chain));
        pairs::set(&mut pairs, "ssl.keystore.key", &pem(label, key.secret_der()));
    }

    // A path that is left was overridden by PEM text, and is of no use to the brokers.
    pairs.retain(|(key, _)| {
        ![TRUST_STORE, KEY_STORE, "ssl.certificate.location", "ssl.key.location"].contains(&key.as_str())
    });
    Ok(pairs)
}

/// The client's key and certificates, if they are in files.
fn identity(pairs: &Pairs) -> Result<Option<Identity>, Failure> {
    let password = value(pairs, KEY_PASSWORD);
    let (location, read) =
        // Java's clients have one key store, and librdkafka's have a key file and a certificate file. An inline key
        // overrides both.
        match [KEY_STORE, "ssl.key.location", "ssl.certificate.location"].map(|key| value(pairs, key)) {
            _ if value(pairs, "ssl.keystore.key").is_some() => return Ok(None),
            [None, None, None] => return Ok(None),
            [Some(location), ..] => {
                let kind = kind(pairs, "ssl.keystore.type")?;
                let store_password = value(pairs, "ssl.keystore.password");
                (location, store::identity(&bytes(location)?, kind, store_password, password))
            }
            [None, Some(key), Some(chain)] => (key, store::identity_of_pem(&bytes(key)?, &bytes(chain)?, password)),
            _ => return Err(Failure::usage("ssl.certificate.location and ssl.key.location must be set together")),
        };
    read.map(Some).map_err(|error| Failure::new(error).about(location))
}

fn bytes(location: &str) -> Result<Vec<u8>, Failure> {
    terminal::input::bytes(Path::new(location), store::MAX_STORE_BYTES)
}

fn kind(pairs: &Pairs, key: &str) -> Result<StoreKind, Failure> {
    StoreKind::parse(value(pairs, key).unwrap_or("JKS"))
        .ok_or_else(|| Failure::usage(format!("{key} must be PEM, PKCS12 or JKS")))
}

fn certificates(all: &[CertificateDer<'_>]) -> String {
    all.iter().map(|certificate| pem("CERTIFICATE", certificate)).collect()
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
}
