//! A client's TLS configuration that follows its files.
//!
//! HTTP libraries copy a configuration when their client is built. So the configuration stays the same, and its
//! verifier and its certificate resolver look up the current stores at each handshake.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::{FileSystem, Files, InUse, Watched};
use crate::client_keys::{KEYS, unusable};
use crate::store::shown_location;
use crate::trust::server_verifier;
use crate::version_1::certified;
use crate::{Choice, ClientKeys, Expiry, Roots, TlsError, revocation};

const CHAIN: &str = "ssl.keystore.certificate.chain";

/// The stores that clients of this process use. The list keeps none of them alive.
static CLIENTS: InUse<Stores> = InUse::new();

/// A client's `ssl.*` keys, from which a configuration is built that reloads the files that they name.
#[derive(Clone, PartialEq, Eq)]
pub struct ReloadingKeys {
    values: BTreeMap<&'static str, String>,
    /// The paths of the certificate chain and of the private key.
    pem_files: Option<(String, String)>,
}

impl ReloadingKeys {
    /// `value` returns the value of a key, if it is set.
    pub fn new<'a>(value: impl Fn(&str) -> Option<&'a str>) -> ReloadingKeys {
        let values = KEYS.iter().filter_map(|key| Some((*key, value(key)?.to_owned()))).collect();
        ReloadingKeys { values, pem_files: None }
    }

    /// Takes the identity from librdkafka's `ssl.certificate.location` and `ssl.key.location`.
    pub fn with_pem_files(self, chain: &str, key: &str) -> ReloadingKeys {
        ReloadingKeys { pem_files: Some((chain.to_owned(), key.to_owned())), ..self }
    }

    /// Builds the rustls configuration. `default_roots` supplies the trusted certificates if no trust store is
    /// configured. No error shows a password or a private key.
    ///
    /// Clients with the same keys share their stores. So while a file is unusable, a new client gets what the running
    /// ones have.
    pub fn client_config(
        self,
        system: &'static dyn FileSystem,
        choice: Choice,
        default_roots: impl FnOnce() -> Option<Roots>,
    ) -> Result<Arc<ClientConfig>, String> {
        let builder = ClientConfig::builder_with_provider(choice.provider.clone())
            .with_protocol_versions(&choice.versions)
            .map_err(|error| unusable(TlsError::Versions(error)))?;
        let default_roots = if self.has_trust_store() { None } else { default_roots() };
        let stores = Stores::shared(system, Source { keys: self, default_roots })?;

        // rustls calls any custom verifier dangerous. `Stores` delegates to the verifier of the current trust store.
        let mut config =
            builder.dangerous().with_custom_certificate_verifier(stores.clone()).with_client_cert_resolver(stores);
        // A resumed session skips verification. It would outlive a change of the trust store, or a revocation.
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    fn has_trust_store(&self) -> bool {
        ["ssl.truststore.location", "ssl.truststore.certificates"].iter().any(|key| self.values.contains_key(key))
    }

    /// The file or the key that holds the client's certificate.
    fn certificate_location(&self) -> &str {
        // A key and a chain in the configuration take precedence over a key store file.
        let is_inline = self.values.contains_key("ssl.keystore.key") && self.values.contains_key(CHAIN);
        match (&self.pem_files, self.values.get("ssl.keystore.location")) {
            (Some((chain, _)), _) => chain,
            (None, Some(location)) if !is_inline => location,
            _ => CHAIN,
        }
    }
}

impl fmt::Debug for ReloadingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

/// Everything besides the files that determines a client's stores.
#[derive(Clone, PartialEq, Eq)]
struct Source {
    keys: ReloadingKeys,
    default_roots: Option<Roots>,
}

struct Loaded {
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<Arc<CertifiedKey>>,
    expiry: Option<Expiry>,
}

impl Source {
    /// Reads the stores through `files`, which records each file so that a change of it causes a reload.
    fn load(&self, files: &Files) -> Result<Loaded, String> {
        let mut values = self.keys.values.clone();
        // The content of librdkafka's two PEM files is passed on as Kafka's keys for inline PEM.
        if let Some((chain, key)) = &self.keys.pem_files {
            values.insert(CHAIN, read_text(files, "ssl.certificate.location", chain)?);
            values.insert("ssl.keystore.key", read_text(files, "ssl.key.location", key)?);
        }
        let keys = ClientKeys {
            value: |key: &str| values.get(key).map(String::as_str),
            read: |location: &str| files.read(location),
        };
        // `client_tls` decodes the stores into `roots`, the trusted certificates, and `identity`, the client's key and
        // chain if it has one. It uses the default roots only without a trust store. The `Choice` of protocols and
        // cipher suites does not affect keys and certificates, so all are allowed here.
        let tls = keys.client_tls(Choice::all(), || self.default_roots.clone())?;

        let provider = tls.choice.provider;
        let location = self.keys.certificate_location();
        // The expiry is that of the client's certificate, or of an issuer in its chain or trust store that expires
        // earlier.
        let expiry = tls.identity.as_ref().and_then(|identity| Expiry::of(location, identity, &tls.roots));
        // `checks_name` means that the server's host name is verified (`ssl.endpoint.identification.algorithm=https`).
        let verifier = server_verifier(&tls.roots, tls.checks_name, provider.clone()).map_err(unusable)?;
        // `certified` checks that the key belongs to the leaf certificate.
        let identity = tls.identity.map(|identity| certified(identity, &provider)).transpose();
        let identity = identity.map_err(|error| unusable(TlsError::Identity(error)))?;
        Ok(Loaded { verifier, identity: identity.map(Arc::new), expiry })
    }
}

fn read_text(files: &Files, key: &str, location: &str) -> Result<String, String> {
    let decode = |bytes: Vec<u8>| config::text::decode_pem(&bytes).into_owned();
    files.read(location).map(decode).map_err(|error| format!("`{key}` {}: {error}", shown_location(location)))
}

/// The key store and the trust store of all clients with the same keys.
struct Stores {
    source: Source,
    loaded: Watched<Loaded>,
}

impl Stores {
    /// The stores of another client with the same source, or else newly loaded ones.
    fn shared(system: &'static dyn FileSystem, source: Source) -> Result<Arc<Stores>, String> {
        if let Some(known) = CLIENTS.all().into_iter().find(|known| known.source == source) {
            // The files may have changed since the last periodic check. A failure keeps the current stores.
            known.loaded.reload();
            return Ok(known);
        }
        let own = source.clone();
        let loaded = Watched::open("a client's TLS certificates", system, move |files| own.load(files))?;
        Ok(CLIENTS.add(Stores { source, loaded }))
    }
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Stores").field(&self.source.keys).finish()
    }
}

impl ResolvesClientCert for Stores {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.loaded.current().identity.clone()
    }

    fn has_certs(&self) -> bool {
        self.loaded.current().identity.is_some()
    }
}

impl ServerCertVerifier for Stores {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.loaded.current().verifier.verify_server_cert(leaf, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.loaded.current().verifier.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.loaded.current().verifier.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.loaded.current().verifier.supported_verify_schemes()
    }
}

/// Whether a client that cannot close its idle connections may keep them for further requests.
///
/// It must not if the process has a revocation list and the client has a trust store of its own. Its server could be
/// revoked at any time, and only a new handshake would show that.
pub fn may_reuse_connections(config: &ClientConfig) -> bool {
    // A configuration's certificate resolver is its `Stores`, so the address identifies them.
    let resolver = Arc::as_ptr(&config.client_auth_cert_resolver);
    let is_its_own = |stores: &Arc<Stores>| std::ptr::addr_eq(Arc::as_ptr(stores), resolver);
    let has_trust_store = CLIENTS.all().iter().any(|stores| is_its_own(stores) && stores.source.keys.has_trust_store());
    !(has_trust_store && revocation::is_enforced())
}

/// Reloads the stores of all clients whose files have changed.
pub(super) fn reload() {
    for stores in CLIENTS.all().iter() {
        stores.loaded.reload();
    }
}

/// The expiry of each client certificate that is in use.
pub(super) fn certificates() -> Vec<Expiry> {
    CLIENTS.all().iter().filter_map(|stores| stores.loaded.current().expiry.clone()).collect()
}
