//! A client's TLS as Kafka's keys `ssl.*` describe it, wherever they stand: in its configuration, or in the options of a login module.

use std::sync::Arc;

use rustls::ClientConfig;

use crate::{Choice, ClientTls, Identity, Roots, StoreKind, client_config, store};

const TRUSTED: &str = "ssl.truststore.location";
const OWN: &str = "ssl.keystore.location";

/// Where a client's keys `ssl.*` stand. No error shows a password or a key.
pub struct ClientKeys<V, R> {
    /// The text of a key, if it is set.
    pub value: V,
    /// Reads a file that a key names.
    pub read: R,
}

impl<'a, V, R> ClientKeys<V, R>
where
    V: Fn(&str) -> Option<&'a str>,
    R: Fn(&str) -> Result<Vec<u8>, String>,
{
    /// Settings for rustls. `usual` says whom to trust where no key does.
    pub fn client_config(
        &self,
        choice: Choice,
        usual: impl FnOnce() -> Option<Roots>,
    ) -> Result<Arc<ClientConfig>, String> {
        let identification = (self.value)("ssl.endpoint.identification.algorithm");
        // Off only by Java's word for it, which is no word, or by librdkafka's.
        let checks_name =
            identification.is_none_or(|algorithm| !algorithm.is_empty() && !algorithm.eq_ignore_ascii_case("none"));
        let roots = match self.roots()? {
            Some(roots) => roots,
            None => {
                usual().ok_or_else(|| format!("`{TRUSTED}` is not set: a TLS client needs trusted CA certificates"))?
            }
        };
        let tls = ClientTls { identity: self.identity()?, roots, checks_name, choice };
        client_config(tls).map_err(|error| format!("`ssl.keystore.*`, `ssl.truststore.*`: {error}"))
    }

    fn roots(&self) -> Result<Option<Roots>, String> {
        if let Some(text) = (self.value)("ssl.truststore.certificates") {
            let roots = store::roots_of_pem(text.as_bytes());
            return roots.map(Some).map_err(|error| format!("`ssl.truststore.certificates`: {error}"));
        }
        let Some(location) = (self.value)(TRUSTED) else { return Ok(None) };
        let kind = self.kind("ssl.truststore.type")?;
        let password = (self.value)("ssl.truststore.password");
        let roots = store::roots(&self.file(TRUSTED, location)?, kind, password);
        roots.map(Some).map_err(|error| format!("`{TRUSTED}` {location}: {error}"))
    }

    fn identity(&self) -> Result<Option<Identity>, String> {
        let key_password = (self.value)("ssl.key.password");
        if let (Some(own), Some(chain)) =
            ((self.value)("ssl.keystore.key"), (self.value)("ssl.keystore.certificate.chain"))
        {
            let identity = store::identity_of_pem(own.as_bytes(), chain.as_bytes(), key_password);
            return identity.map(Some).map_err(|error| format!("`ssl.keystore.key`: {error}"));
        }
        let Some(location) = (self.value)(OWN) else { return Ok(None) };
        let kind = self.kind("ssl.keystore.type")?;
        let password = (self.value)("ssl.keystore.password");
        let identity = store::identity(&self.file(OWN, location)?, kind, password, key_password);
        identity.map(Some).map_err(|error| format!("`{OWN}` {location}: {error}"))
    }

    fn kind(&self, key: &str) -> Result<StoreKind, String> {
        let name = (self.value)(key).unwrap_or("JKS");
        StoreKind::parse(name).ok_or_else(|| format!("`{key}` is {name}: PEM, PKCS12 and JKS are supported"))
    }

    fn file(&self, key: &str, location: &str) -> Result<Vec<u8>, String> {
        (self.read)(location).map_err(|error| format!("`{key}` {}: {error}", store::shown_location(location)))
    }
}
