//! How an application reaches the cluster: with the addresses, the protocol and the CAs of the command's own
//! connection. Nothing of the command's login is copied.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use terminal::connect::Connect;
use terminal::connect::settings::{Settings, URL_KEY};
use terminal::exit::Failure;
use terminal::http::{CONNECT_URL_KEY, Inherited, TABLES_URL_KEY, urls_with_login};
use terminal::pairs::value;
use tls::{Roots, StoreKind, store};
use vltava_client::{Admin, AdminConfig, ScramMechanism};

/// RFC 7468 limits a line to 64 characters, which encode this many bytes.
const PEM_LINE_BYTES: usize = 48;

/// Connects, and also returns the settings. They are read once, because their file may be a pipe.
pub(super) fn open(connect: &Connect) -> Result<(Admin, Settings), Failure> {
    // The empty list overrides no setting.
    let settings = connect.settings(&[])?;
    let (config, warnings) =
        AdminConfig::from_properties(settings.pairs.clone()).map_err(|error| connect.explain(&error))?;
    if !config.bootstrap_controllers.is_empty() {
        return Err(Failure::usage("this command needs the brokers; use --bootstrap-server"));
    }
    settings.warn(&warnings);
    let admin = settings.admin(config.client)?;
    Ok((admin, settings))
}

/// What the configuration of a client needs besides its user and password.
pub(super) struct Connection {
    pub(super) servers: String,
    pub(super) has_tls: bool,
    pub(super) mechanism: ScramMechanism,
    /// The trusted CAs in PEM. `None` without TLS, or if the system's CAs are trusted.
    pub(super) trust: Option<String>,
    /// The URLs of a Schema Registry that takes the Kafka password.
    pub(super) registry: Option<String>,
    /// `connect.url` and `tables.url`, with the URLs that take the Kafka password.
    pub(super) services: Vec<(&'static str, String)>,
}

impl Connection {
    /// `mechanisms` are those that the user has or can get.
    /// The result goes into the user's files, which are the client properties that `users add` and `users rotate`
    /// write. It fails unless the command itself has connected with SASL.
    pub(super) fn of(settings: &Settings, mechanisms: &[ScramMechanism]) -> Result<Connection, Failure> {
        let pairs = &settings.pairs;
        let protocol = value(pairs, "security.protocol").unwrap_or("PLAINTEXT").to_ascii_uppercase();
        if !protocol.starts_with("SASL_") {
            return Err(Failure::new(format!(
                "the user's files get this command's addresses, but that listener has the protocol {protocol} and \
                 takes no password; connect through the listener that the application will use"
            )));
        }
        let has_tls = protocol == "SASL_SSL";

        // The command's own mechanism is the only one that the listener is known to have.
        // If that is not among `mechanisms`, the strongest of them is used, which is the greatest in their order.
        let own = value(pairs, "sasl.mechanism").and_then(ScramMechanism::named).filter(|own| mechanisms.contains(own));
        let mechanism = own.or(mechanisms.iter().copied().max()).unwrap_or(ScramMechanism::Sha512);
        if own.is_none() {
            terminal::note(&format!(
                "the user's files need {} in the listener's sasl.enabled.mechanisms",
                mechanism.name()
            ));
        }

        let servers = value(pairs, "bootstrap.servers").unwrap_or_default().to_owned();
        let trust = trusted(settings)?.as_ref().map(pem);
        // These keys have the URLs of Connect and of the processes that write tables. The user's password must not go
        // to further servers, so the files get only the URLs to which the command may send its own Kafka login.
        let keys = [CONNECT_URL_KEY, TABLES_URL_KEY].into_iter();
        let services = keys.filter_map(|key| Some((key, urls_with_login(settings, key)?))).collect();
        Ok(Connection { servers, has_tls, mechanism, trust, registry: registry(settings), services })
    }
}

/// The registry's URLs for the user's files. The user's password goes only to a registry that may get the command's
/// own. `None` if there is no such registry.
fn registry(settings: &Settings) -> Option<String> {
    let urls: Vec<&str> = value(&settings.registry, URL_KEY)?.split(',').map(str::trim).collect();
    // The files of `users add` repeat the Kafka connection's trust store for the registry, so they cannot serve a
    // registry with other TLS settings.
    let has_own_trust = settings.registry.iter().any(|(key, own)| {
        let kafka_key = key.strip_prefix("schema.registry.").filter(|key| key.starts_with("ssl."));
        kafka_key.is_some_and(|key| value(&settings.pairs, key) != Some(own.trim()))
    });
    // `Inherited::of` is `None` unless the Kafka login may go to these URLs. A URL with `@` has the caller's password.
    if Inherited::of(settings, URL_KEY, &urls).is_none() || has_own_trust || urls.iter().any(|url| url.contains('@')) {
        terminal::note(
            "new files do not name the Schema Registry, because this command does not reach it with the login and the \
             CAs of its Kafka connection",
        );
        return None;
    }
    Some(urls.join(","))
}

/// The CAs of a SASL_SSL connection, unless they are the system's. Only the certificates are taken, because the same
/// file can have the caller's private key.
pub(super) fn trusted(settings: &Settings) -> Result<Option<Roots>, Failure> {
    let pairs = &settings.pairs;
    if !value(pairs, "security.protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("SASL_SSL")) {
        return Ok(None);
    }
    if let Some(text) = value(pairs, "ssl.truststore.certificates") {
        return Ok(Some(store::roots_of_pem(text.as_bytes())?));
    }
    let Some(location) = value(pairs, "ssl.truststore.location") else { return Ok(None) };
    let kind = value(pairs, "ssl.truststore.type").and_then(StoreKind::parse).unwrap_or(StoreKind::Java);
    let bytes = terminal::input::bytes(Path::new(location), store::MAX_STORE_BYTES)?;
    Ok(Some(store::roots(&bytes, kind, value(pairs, "ssl.truststore.password"))?))
}

/// The CA certificates as the text of a PEM file.
fn pem(roots: &Roots) -> String {
    let mut text = String::new();
    for certificate in roots {
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        for line in certificate.chunks(PEM_LINE_BYTES) {
            text.push_str(&STANDARD.encode(line));
            text.push('\n');
        }
        text.push_str("-----END CERTIFICATE-----\n");
    }
    text
}
