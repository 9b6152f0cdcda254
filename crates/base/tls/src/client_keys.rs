//! Builds a client's TLS configuration from Kafka's `ssl.*` keys, which come from its properties or from the options of
//! a login module.

use std::sync::Arc;

use rustls::ClientConfig;

use crate::{Choice, ClientTls, Identity, Roots, StoreKind, TlsError, client_config, store};

const TRUSTSTORE_LOCATION: &str = "ssl.truststore.location";
const KEYSTORE_LOCATION: &str = "ssl.keystore.location";

/// The keys that [`ClientKeys`] reads.
pub(crate) const KEYS: [&str; 11] = [
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    KEYSTORE_LOCATION,
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    TRUSTSTORE_LOCATION,
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The message for stores that can be read, but not used.
pub(crate) fn unusable(error: TlsError) -> String {
    format!("`ssl.keystore.*`, `ssl.truststore.*`: {error}")
}

/// The source of a client's `ssl.*` keys. No error shows a password or a private key.
pub struct ClientKeys<V, R> {
    /// Returns the value of a key, if it is set.
    pub value: V,
    /// Reads a file that a key names.
    pub read: R,
}

impl<'a, V, R> ClientKeys<V, R>
where
    V: Fn(&str) -> Option<&'a str>,
    R: Fn(&str) -> Result<Vec<u8>, String>,
{
    /// Builds the rustls configuration. `default_roots` supplies the trusted certificates if no trust store is
    /// configured.
    pub fn client_config(
        &self,
        choice: Choice,
        default_roots: impl FnOnce() -> Option<Roots>,
    ) -> Result<Arc<ClientConfig>, String> {
        client_config(self.client_tls(choice, default_roots)?).map_err(unusable)
    }

    /// Reads the stores and the host name setting. `choice` has the enabled protocols and cipher suites. Fails if no
    /// trust store is configured and `default_roots` has no certificates to use in its place.
    pub(crate) fn client_tls(
        &self,
        choice: Choice,
        default_roots: impl FnOnce() -> Option<Roots>,
    ) -> Result<ClientTls, String> {
        let identification = (self.value)("ssl.endpoint.identification.algorithm");
        // Only Java's empty string and librdkafka's `none` disable host name verification.
        let checks_name =
            identification.is_none_or(|algorithm| !algorithm.is_empty() && !algorithm.eq_ignore_ascii_case("none"));
        let roots = match self.roots()? {
            Some(roots) => roots,
            None => default_roots().ok_or_else(|| {
                format!("`{TRUSTSTORE_LOCATION}` is not set: a TLS client needs trusted CA certificates")
            })?,
        };
        Ok(ClientTls { identity: self.identity()?, roots, checks_name, choice })
    }

    /// The trusted certificates. PEM text in the configuration takes precedence over a file. `None` if neither is set.
    fn roots(&self) -> Result<Option<Roots>, String> {
        if let Some(text) = (self.value)("ssl.truststore.certificates") {
            let roots = store::roots_of_pem(text.as_bytes());
            return roots.map(Some).map_err(|error| format!("`ssl.truststore.certificates`: {error}"));
        }
        let Some(location) = (self.value)(TRUSTSTORE_LOCATION) else { return Ok(None) };
        let kind = self.kind("ssl.truststore.type")?;
        let password = (self.value)("ssl.truststore.password");
        let roots = store::roots(&self.file(TRUSTSTORE_LOCATION, location)?, kind, password);
        roots.map(Some).map_err(|error| format!("`{TRUSTSTORE_LOCATION}` {location}: {error}"))
    }

    /// The client's key and certificate chain. PEM text in the configuration takes precedence over a file. `None` if
    /// neither is set.
    fn identity(&self) -> Result<Option<Identity>, String> {
        let key_password = (self.value)("ssl.key.password");
        // The PEM text is used only if both keys are set.
        if let (Some(key_pem), Some(chain)) =
            ((self.value)("ssl.keystore.key"), (self.value)("ssl.keystore.certificate.chain"))
        {
            let identity = store::identity_of_pem(key_pem.as_bytes(), chain.as_bytes(), key_password);
            return identity.map(Some).map_err(|error| format!("`ssl.keystore.key`: {error}"));
        }
        let Some(location) = (self.value)(KEYSTORE_LOCATION) else { return Ok(None) };
        let kind = self.kind("ssl.keystore.type")?;
        let password = (self.value)("ssl.keystore.password");
        let identity = store::identity(&self.file(KEYSTORE_LOCATION, location)?, kind, password, key_password);
        identity.map(Some).map_err(|error| format!("`{KEYSTORE_LOCATION}` {location}: {error}"))
    }

    /// The store format that `key` names. The default is JKS, as in Kafka.
    fn kind(&self, key: &str) -> Result<StoreKind, String> {
        let name = (self.value)(key).unwrap_or("JKS");
        StoreKind::parse(name).ok_or_else(|| format!("`{key}` is {name}: PEM, PKCS12 and JKS are supported"))
    }

    fn file(&self, key: &str, location: &str) -> Result<Vec<u8>, String> {
        // `shown_location` hides a value that looks like a pasted secret.
        (self.read)(location).map_err(|error| format!("`{key}` {}: {error}", store::shown_location(location)))
    }
}
