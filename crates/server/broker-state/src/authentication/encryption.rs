//! `Encryption`: loads a listener's TLS configuration from the `ssl.*` keys and their files, and reloads it when these
//! change.
//!
//! A connection keeps the configuration that it started with. A failed reload changes nothing, because a broken file
//! must not close a port. The exception is a failed change of the CAs, which closes the listener. Otherwise a node that
//! starts without its dynamically configured trust store would trust the CAs of its properties file again.

use std::path::PathBuf;
use std::sync::Arc;

use config::{Settings, Value};
use parking_lot::Mutex;
use runtime::Disk;
use tls::{Choice, ClientAuth, Expiry, RevocationFile, ServerTls, StoreKind, server_config, store};
use types::TimestampMs;

/// The TLS configuration of a listener.
#[derive(Debug)]
pub struct Encryption {
    listener: String,
    /// Whether the listener also uses SASL. This only decides which `ssl.client.auth` applies.
    with_sasl: bool,
    disk: Disk,
    /// The active TLS configuration, which the listener reads for each new connection.
    shared: tls::Shared,
    loaded: Mutex<Loaded>,
}

/// The sources of the active TLS configuration.
struct Loaded {
    settings: Arc<Settings>,
    /// The latest settings, which may name files that do not exist yet.
    wanted: Arc<Settings>,
    files: Files,
    config: Arc<tls::rustls::ServerConfig>,
    ends: Ends,
    /// Why the latest settings cannot be used.
    failure: Option<String>,
}

impl std::fmt::Debug for Loaded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Loaded")
    }
}

/// When certificates expire, in seconds since 1970.
struct Ends {
    /// That of the node's own certificate.
    own: Option<i64>,
    /// That of the certificate or of its CA, whichever comes first.
    first: Option<Expiry>,
}

/// A certificate that has expired, or will soon.
#[derive(Debug, PartialEq, Eq)]
pub struct Ending {
    /// The name of the CA, if it is not the node's own certificate.
    pub issuer: Option<String>,
    /// `expires on DAY` or `expired on DAY`.
    pub end: String,
    /// The certificate that expires, as the subject of a sentence.
    certificate: String,
}

impl Ending {
    /// The whole message for these listeners.
    pub fn describe(&self, listeners: &str) -> String {
        let Ending { end, certificate, .. } = self;
        format!(
            "listener {listeners}: {certificate} {end}; clients reject an expired certificate, so replace it (no \
             restart is needed)"
        )
    }
}

/// The content of the stores.
#[derive(Default, PartialEq, Eq)]
struct Files {
    key_store: Option<Vec<u8>>,
    trust_store: Option<Vec<u8>>,
}

impl Encryption {
    /// Reads the settings and their files. The error names the invalid key or file.
    pub(super) fn load(
        settings: &Arc<Settings>,
        listener: &str,
        with_sasl: bool,
        disk: &Disk,
    ) -> Result<Encryption, String> {
        let source = Source { settings, listener, with_sasl };
        let files = source.files(disk)?;
        let (config, ends) = source.config(&files)?;
        Ok(Encryption {
            listener: listener.to_owned(),
            with_sasl,
            disk: disk.clone(),
            shared: tls::Shared::new(config.clone()),
            loaded: Mutex::new(Loaded {
                settings: settings.clone(),
                wanted: settings.clone(),
                files,
                config,
                ends,
                failure: None,
            }),
        })
    }

    /// The configuration for new connections.
    pub fn shared(&self) -> tls::Shared {
        self.shared.clone()
    }

    /// The node's certificate or its CA, whichever expires first, if that is soon.
    pub fn ending(&self, now_ms: TimestampMs) -> Option<Ending> {
        let loaded = self.loaded.lock();
        let expiry = loaded.ends.first.as_ref()?;
        let end = expiry.warning(now_ms / 1000)?;
        Some(Ending { issuer: expiry.issuer.clone(), end, certificate: expiry.subject() })
    }

    /// Whether the listener presents the certificate from this file or config key, and `end` is when that certificate
    /// or its CA expires, whichever is first. `end` is in seconds since 1970.
    pub fn presents(&self, location: &str, end: i64) -> bool {
        self.loaded.lock().ends.first.as_ref().is_some_and(|own| own.location == location && own.end == end)
    }

    /// Why the listener accepts no connections, if it does not.
    pub fn why_closed(&self) -> Option<String> {
        let loaded = self.loaded.lock();
        loaded.failure.clone().filter(|_| self.trusts_other_clients(&loaded))
    }

    /// Whether the loaded configuration may admit a client certificate that the latest settings reject.
    fn trusts_other_clients(&self, loaded: &Loaded) -> bool {
        let wanted = Source { settings: &loaded.wanted, listener: &self.listener, with_sasl: self.with_sasl };
        let present = Source { settings: &loaded.settings, ..wanted };
        let differs = |key: &&str| wanted.value(key) != present.value(key);
        wanted.client_auth() != ClientAuth::None
            && (wanted.client_auth() != present.client_auth()
                || ["ssl.truststore.location", "ssl.truststore.certificates"].iter().any(differs))
    }

    /// Reloads the files if they have changed, and returns true if it did. Waits for the disk.
    pub fn look_at_files(&self) -> bool {
        self.renew(&mut self.loaded.lock())
    }

    /// Returns true if one of these keys affects the listener's TLS.
    pub fn follows_any<'k>(&self, mut keys: impl Iterator<Item = &'k str>) -> bool {
        let own = format!("listener.name.{}.", self.listener.to_lowercase());
        keys.any(|key| key.strip_prefix(&own).unwrap_or(key).starts_with("ssl."))
    }

    /// Validates these settings against the current files without applying them. Blocks on disk I/O.
    pub fn try_out(&self, settings: &Settings, now_ms: TimestampMs) -> Result<(), String> {
        let tried = Source { settings, listener: &self.listener, with_sasl: self.with_sasl };
        let (_, ends) = tried.config(&tried.files(&self.disk)?)?;
        match ends.own.filter(|&end| end < now_ms / 1000) {
            // Such a certificate would lock out the administrators who could revert the change.
            Some(end) => Err(tried
                .failed(&tried.certificate_location(), format_args!("the certificate expired on {}", tls::day(end)))),
            None => Ok(()),
        }
    }

    /// Applies settings that were changed at run time. Blocks on disk I/O.
    pub fn take_up(&self, settings: Arc<Settings>) {
        let mut loaded = self.loaded.lock();
        loaded.wanted = settings;
        self.renew(&mut loaded);
    }

    /// Reads the key store and the trust store of the latest settings, and replaces the TLS configuration if their
    /// content or the settings have changed. Returns true if it did. After a failure, the next call tries again.
    fn renew(&self, loaded: &mut Loaded) -> bool {
        let listener = self.listener.as_str();
        let wanted = Source { settings: &loaded.wanted, listener, with_sasl: self.with_sasl };
        let present = Source { settings: &loaded.settings, ..wanted };
        // `Ok(None)` means that neither the files nor the keys have changed.
        let changed = wanted.files(&self.disk).and_then(|files| {
            let is_same = files == loaded.files && present.values() == wanted.values();
            if is_same { Ok(None) } else { wanted.config(&files).map(|config| Some((files, config))) }
        });

        let is_renewed = matches!(changed, Ok(Some(_)));
        match changed {
            Ok(None) => {
                // This opens a closed listener whose change has been taken back.
                self.shared.replace(loaded.config.clone());
                loaded.settings = loaded.wanted.clone();
                loaded.failure = None;
            }
            Ok(Some((files, (config, ends)))) => {
                self.shared.replace(config.clone());
                let wanted = loaded.wanted.clone();
                *loaded = Loaded { settings: wanted.clone(), wanted, files, config, ends, failure: None };
                tracing::info!(listener, "reloaded the TLS settings and certificates");
            }
            // The condition `listener-closed` reports this.
            Err(error) if self.trusts_other_clients(loaded) => {
                self.shared.close();
                loaded.failure = Some(error);
            }
            Err(error) => {
                self.shared.replace(loaded.config.clone());
                // Log a failure once, and not at every check of the files.
                if loaded.failure.as_ref() != Some(&error) {
                    tracing::warn!(listener, %error, "cannot reload TLS; keeping the current certificates");
                }
                loaded.failure = Some(error);
            }
        }

        is_renewed
    }
}

/// Makes the process enforce the certificate revocation lists; `None` if none are configured. This also applies to a
/// listener without TLS, because the node's clients and services may use TLS.
pub(super) fn revocation_file(
    settings: &Settings,
    listener: &str,
    disk: &Disk,
) -> Result<Option<RevocationFile>, String> {
    let source = Source { settings, listener, with_sasl: false };
    let Some(location) = source.text(tls::CRL_LOCATION) else { return Ok(None) };
    // The trusted CAs verify the signatures of the lists. A listener without a usable trust store contributes none.
    let trusted = source.files(disk).and_then(|files| source.roots(&files)).unwrap_or_default();
    RevocationFile::open(&http_client::OsFiles, &location, trusted).map(Some)
}

/// The keys that affect a listener's TLS, besides `ssl.client.auth`. The stores are compared by their content.
const FOLLOWED: &[&str] = &[
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The source of a listener's TLS configuration.
#[derive(Clone, Copy)]
struct Source<'a> {
    settings: &'a Settings,
    listener: &'a str,
    with_sasl: bool,
}

impl Source<'_> {
    fn value(&self, key: &str) -> Value {
        // `None` stands for no SASL mechanism: a TLS key has at most the listener's prefix.
        self.settings.listener_value(self.listener, None, key)
    }

    /// The settings whose change requires a new TLS configuration.
    fn values(&self) -> (Vec<Value>, ClientAuth) {
        (FOLLOWED.iter().map(|key| self.value(key)).collect(), self.client_auth())
    }

    fn text(&self, key: &str) -> Option<String> {
        self.value(key).text().map(str::to_owned).filter(|text| !text.is_empty())
    }

    fn failed(&self, key: &str, error: impl std::fmt::Display) -> String {
        format!("listener {}: {key}: {error}", self.listener)
    }

    /// The error message for the file that `ssl.keystore.*` or `ssl.truststore.*` names.
    fn unreadable(&self, store: &str, error: impl std::fmt::Display) -> String {
        let key = format!("ssl.{store}.location");
        let location = self.text(&key).unwrap_or_default();
        self.failed(&key, format_args!("{}: {error}", store::shown_location(&location)))
    }

    /// Reads the key store and the trust store, as far as they are configured.
    fn files(&self, disk: &Disk) -> Result<Files, String> {
        let read = |name: &str| {
            let path = self.text(&format!("ssl.{name}.location")).map(PathBuf::from);
            let bytes = path.map(|path| disk.read_at_most(&path, store::MAX_STORE_BYTES)).transpose();
            bytes.map_err(|error| self.unreadable(name, error))
        };
        Ok(Files { key_store: read("keystore")?, trust_store: read("truststore")? })
    }

    fn kind(&self, key: &str) -> Result<StoreKind, String> {
        let name = self.text(key).unwrap_or_default();
        StoreKind::parse(&name)
            .ok_or_else(|| self.failed(key, format_args!("{name} is not supported: use PEM, PKCS12 or JKS")))
    }

    /// Returns the server configuration, and the expiry times of the certificates.
    fn config(&self, files: &Files) -> Result<(Arc<tls::rustls::ServerConfig>, Ends), String> {
        let client_auth = self.client_auth();
        let roots = if client_auth == ClientAuth::None { Vec::new() } else { self.roots(files)? };
        let protocols = self.value("ssl.enabled.protocols");
        let ciphers = self.value("ssl.cipher.suites");
        let choice = Choice::read(protocols.items(), ciphers.items())
            .map_err(|error| self.failed("ssl.enabled.protocols, ssl.cipher.suites", error))?;

        let identity = self.identity(files)?;
        let ends = self.ends(&identity, files);
        let unsupported_names = choice.passed_over.clone();
        let config = server_config(ServerTls { identity, roots, client_auth, choice })
            .map_err(|error| self.failed("ssl.keystore.*, ssl.truststore.*", error))?;

        for name in unsupported_names {
            tracing::warn!(listener = self.listener, name, "ignoring an unsupported TLS protocol or cipher suite");
        }
        Ok((config, ends))
    }

    fn ends(&self, identity: &tls::Identity, files: &Files) -> Ends {
        // A listener that requests no client certificate needs no trust store.
        let trusted = self.roots(files).unwrap_or_default();
        Ends {
            // The node's own certificate is the first of the chain.
            own: identity.chain.first().and_then(|own| tls::valid_until(own)),
            first: Expiry::of(&self.certificate_location(), identity, &trusted),
        }
    }

    /// On listeners with SASL only the listener-prefixed key applies, as in Kafka (KIP-684).
    fn client_auth(&self) -> ClientAuth {
        let own = format!("listener.name.{}.ssl.client.auth", self.listener.to_lowercase());
        if self.with_sasl && self.settings.explicit(&own).is_none() {
            return ClientAuth::None;
        }
        self.text("ssl.client.auth").and_then(|text| ClientAuth::parse(&text)).unwrap_or_default()
    }

    /// The private key and the certificates, if they are inline in the configuration.
    fn inline_identity(&self) -> Option<(String, String)> {
        self.text("ssl.keystore.key").zip(self.text("ssl.keystore.certificate.chain"))
    }

    /// The file or the key that holds the node's certificate.
    fn certificate_location(&self) -> String {
        let file = self.text("ssl.keystore.location").filter(|_| self.inline_identity().is_none());
        file.unwrap_or_else(|| "ssl.keystore.certificate.chain".to_owned())
    }

    /// The node's private key and certificate chain. Inline PEM takes precedence over the key store.
    fn identity(&self, files: &Files) -> Result<tls::Identity, String> {
        let key_password = self.text("ssl.key.password");
        if let Some((key, chain)) = self.inline_identity() {
            let identity = store::identity_of_pem(key.as_bytes(), chain.as_bytes(), key_password.as_deref());
            return identity.map_err(|error| self.failed("ssl.keystore.key", error));
        }
        let Some(bytes) = &files.key_store else {
            let missing = "a TLS listener needs a private key: set this config, or ssl.keystore.key and \
                 ssl.keystore.certificate.chain";
            return Err(self.failed("ssl.keystore.location", missing));
        };
        let kind = self.kind("ssl.keystore.type")?;
        let password = self.text("ssl.keystore.password");
        store::identity(bytes, kind, password.as_deref(), key_password.as_deref())
            .map_err(|error| self.unreadable("keystore", error))
    }

    /// The CAs that the listener trusts. Inline PEM takes precedence over the trust store.
    fn roots(&self, files: &Files) -> Result<tls::Roots, String> {
        if let Some(text) = self.text("ssl.truststore.certificates") {
            return store::roots_of_pem(text.as_bytes())
                .map_err(|error| self.failed("ssl.truststore.certificates", error));
        }
        let Some(bytes) = &files.trust_store else {
            let missing = "ssl.client.auth needs a trust store to verify client certificates: set this config, or \
                 ssl.truststore.certificates";
            return Err(self.failed("ssl.truststore.location", missing));
        };
        let kind = self.kind("ssl.truststore.type")?;
        let password = self.text("ssl.truststore.password");
        store::roots(bytes, kind, password.as_deref()).map_err(|error| self.unreadable("truststore", error))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const FIRST: &[u8] = include_bytes!("../../../../base/tls/tests/data/keys.p12");
    const SECOND: &[u8] = include_bytes!("../../../../base/tls/tests/data/keys.jks");

    fn settings(location: &str) -> Arc<Settings> {
        let mut pairs = Settings::zero_configuration_properties();
        let own = [
            ("ssl.keystore.location", location),
            ("ssl.keystore.password", "store-secret"),
            ("ssl.key.password", "key-secret"),
        ];
        pairs.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
        Arc::new(Settings::from_properties(&pairs).unwrap().0)
    }

    #[test]
    fn certificate_file_may_appear_after_its_setting() {
        let disk = Disk::memory();
        disk.create_dir_all(Path::new("/")).unwrap();
        disk.write_replacing(Path::new("/first"), FIRST).unwrap();
        let encryption = Encryption::load(&settings("/first"), "SSL", false, &disk).unwrap();
        let first = encryption.shared().now();
        encryption.take_up(settings("/second"));
        assert!(Arc::ptr_eq(&first, &encryption.shared().now()), "a file that is missing closes no port");
        assert!(encryption.loaded.lock().failure.as_ref().is_some_and(|reason| reason.contains("/second")));
        disk.write_replacing(Path::new("/second"), SECOND).unwrap();
        encryption.look_at_files();
        assert!(!Arc::ptr_eq(&first, &encryption.shared().now()));
        assert_eq!(encryption.loaded.lock().failure, None);
        assert!(encryption.ending(i64::MAX).is_some_and(|it| it.describe("SSL").contains("/second")));
    }
}
