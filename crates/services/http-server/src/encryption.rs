//! TLS from Kafka's `ssl.*` keys. As in Connect, if any key starts with `listeners.https.`, only such keys count.
//! As in Confluent's services, a key that starts with `listener.name.https.` overrides the other forms.
//! The stores are reloaded when their files change.

use std::sync::Arc;

use http_client::OsFiles;
use tls::rustls::{self, ClientConfig};
use tls::{Choice, ClientAuth, Expiry, Files, Identity, MappingRules, Roots, StoreKind, store};
use tls::{ReloadingKeys, ReloadingServer, RevocationFile};

use crate::config::split_list;
use crate::{ConfigError, Principal, Properties};

const PREFIX: &str = "listeners.https.";
const OVERRIDE_PREFIX: &str = "listener.name.https.";

/// The TLS settings of a server.
#[derive(Clone, Debug)]
pub struct ServerTls {
    pub(crate) config: ReloadingServer,
    rules: MappingRules,
    client_auth: ClientAuth,
}

impl ServerTls {
    pub(crate) fn from_properties(properties: &Properties) -> Result<ServerTls, ConfigError> {
        let keys = Keys::of(properties);
        let client_auth = keys.client_auth()?;
        let own = properties.clone();
        // `ReloadingServer` calls this closure again whenever one of the files that it has read changes.
        let config = ReloadingServer::open(&OsFiles, move |files| Keys::of(&own).load(files).map_err(|error| error.0));
        let config = config.map_err(ConfigError)?;
        let rules = MappingRules::parse(keys.get("ssl.principal.mapping.rules").unwrap_or("DEFAULT"));
        let rules = rules.map_err(|error| keys.error("ssl.principal.mapping.rules", &error))?;
        Ok(ServerTls { config, rules, client_auth })
    }

    /// Whether clients can authenticate with a certificate.
    pub fn requests_certificates(&self) -> bool {
        self.client_auth != ClientAuth::None
    }

    /// Whether clients without a certificate are rejected.
    pub fn requires_certificates(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    /// The principal of a verified certificate, unless no mapping rule matches its subject.
    pub(crate) fn principal(&self, certificate: &[u8]) -> Option<Principal> {
        // `subject` is the certificate's distinguished name, and the rules map that to a user name.
        Some(Principal::user(&self.rules.apply(&tls::subject(certificate)?)?))
    }
}

/// The TLS settings with which a service calls its peers: the stores of its own listeners. `default_roots` is used if
/// no trust store is set.
pub fn peer_tls(
    properties: &Properties,
    default_roots: fn() -> Option<Roots>,
) -> Result<Arc<ClientConfig>, ConfigError> {
    let keys = Keys::of(properties);
    ReloadingKeys::new(|key| keys.get(key)).client_config(&OsFiles, keys.choice()?, default_roots).map_err(ConfigError)
}

/// Makes the process enforce the revocation lists that these keys name, for as long as the result exists.
/// Returns `None` if no list is configured.
pub fn revocation_file(properties: &Properties) -> Result<Option<RevocationFile>, ConfigError> {
    let keys = Keys::of(properties);
    let Some(location) = keys.value(tls::CRL_LOCATION) else { return Ok(None) };
    // The trust store only adds CAs that can verify the lists' signatures, so one that is missing or unreadable counts
    // as empty.
    let trusted = keys.roots(&Files::new(&OsFiles)).unwrap_or_default();
    RevocationFile::open(&OsFiles, location, trusted).map(Some).map_err(ConfigError)
}

/// Looks up `ssl.*` settings under the prefixes that the module's description names.
struct Keys<'a> {
    properties: &'a Properties,
    /// `PREFIX` if any key has it, and otherwise empty.
    prefix: &'static str,
}

impl<'a> Keys<'a> {
    fn of(properties: &'a Properties) -> Keys<'a> {
        Keys { properties, prefix: if properties.keys().any(|key| key.starts_with(PREFIX)) { PREFIX } else { "" } }
    }

    /// The key under which the configuration has this setting, or would have it.
    fn name(&self, key: &str) -> String {
        let name = format!("{OVERRIDE_PREFIX}{key}");
        if self.value(&name).is_some() { name } else { format!("{}{key}", self.prefix) }
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        self.value(&self.name(key))
    }

    /// An empty value counts as unset, except where it turns off the check of host names.
    fn value(&self, name: &str) -> Option<&'a str> {
        let value = self.properties.get(name)?.trim();
        (!value.is_empty() || name.ends_with("ssl.endpoint.identification.algorithm")).then_some(value)
    }

    fn error(&self, key: &str, cause: &dyn std::fmt::Display) -> ConfigError {
        let name = self.name(key);
        // Earlier versions ignored this prefix, so a file that has worked may have a stale key.
        let remedy = match name.starts_with(OVERRIDE_PREFIX) {
            true => {
                format!("; it overrides `{}{key}`, so correct it, or remove the `{OVERRIDE_PREFIX}*` keys", self.prefix)
            }
            false => String::new(),
        };
        ConfigError(format!("`{name}`: {cause}{remedy}"))
    }

    /// Confluent's services write `ssl.client.authentication=REQUIRED` or `ssl.client.auth=true`.
    fn client_auth(&self) -> Result<ClientAuth, ConfigError> {
        let key = ["ssl.client.authentication", "ssl.client.auth"].into_iter().filter(|key| self.get(key).is_some());
        // If both are set, one with the override prefix wins, and otherwise the first. `false` sorts first.
        let key = key.min_by_key(|key| !self.name(key).starts_with(OVERRIDE_PREFIX));
        let Some(key) = key else { return Ok(ClientAuth::None) };
        match self.get(key).unwrap_or_default().to_ascii_lowercase().as_str() {
            "true" => Ok(ClientAuth::Required),
            "false" => Ok(ClientAuth::None),
            word => ClientAuth::parse(word).ok_or_else(|| self.error(key, &"expected none, requested or required")),
        }
    }

    /// The TLS versions and cipher suites that the keys enable.
    fn choice(&self) -> Result<Choice, ConfigError> {
        let protocols = split_list(self.get("ssl.enabled.protocols").unwrap_or("TLSv1.2,TLSv1.3"));
        let ciphers = split_list(self.get("ssl.cipher.suites").unwrap_or_default());
        Choice::read(&protocols, &ciphers).map_err(|error| self.error("ssl.enabled.protocols", &error))
    }

    /// Builds a listener's configuration, and finds when its certificate, or a CA that has issued it, expires first.
    /// That is `None` if the certificate cannot be parsed. `files` notes the files that are read, so that a change
    /// reloads them.
    fn load(&self, files: &Files) -> Result<(Arc<rustls::ServerConfig>, Option<Expiry>), ConfigError> {
        let client_auth = self.client_auth()?;
        let roots = match client_auth {
            // Without client certificates, the trust store only shows when the listener's own CA expires, so it may be
            // missing or unreadable.
            ClientAuth::None => self.roots(files).unwrap_or_default(),
            _ => self.roots(files)?,
        };
        let identity = self.identity(files)?;
        let expiry = Expiry::of(&self.certificate_location(), &identity, &roots);

        let settings = tls::ServerTls { identity, roots, client_auth, choice: self.choice()? };
        let config = tls::server_config(settings).map_err(|error| self.error("ssl.keystore.*", &error))?;
        Ok((config, expiry))
    }

    /// The private key and the certificates, if they are inline in the configuration.
    fn inline_identity(&self) -> Option<(&'a str, &'a str)> {
        self.get("ssl.keystore.key").zip(self.get("ssl.keystore.certificate.chain"))
    }

    /// The file or the key that holds the listener's certificate.
    fn certificate_location(&self) -> String {
        let file = self.get("ssl.keystore.location").filter(|_| self.inline_identity().is_none());
        file.map_or_else(|| self.name("ssl.keystore.certificate.chain"), str::to_owned)
    }

    /// The listener's private key and certificate chain, from the inline PEM keys or else from the key store.
    fn identity(&self, files: &Files) -> Result<Identity, ConfigError> {
        let key_password = self.get("ssl.key.password");
        if let Some((key, chain)) = self.inline_identity() {
            let identity = store::identity_of_pem(key.as_bytes(), chain.as_bytes(), key_password);
            return identity.map_err(|error| self.error("ssl.keystore.key", &error));
        }
        let (bytes, kind) = self.store(files, "ssl.keystore", "an https listener needs a key store")?;
        let identity = store::identity(&bytes, kind, self.get("ssl.keystore.password"), key_password);
        identity.map_err(|error| self.error("ssl.keystore.location", &error))
    }

    /// The trusted CA certificates, from the inline PEM key or else from the trust store.
    fn roots(&self, files: &Files) -> Result<Roots, ConfigError> {
        if let Some(text) = self.get("ssl.truststore.certificates") {
            let roots = store::roots_of_pem(text.as_bytes());
            return roots.map_err(|error| self.error("ssl.truststore.certificates", &error));
        }
        let (bytes, kind) = self.store(files, "ssl.truststore", "client certificates need a trust store")?;
        let roots = store::roots(&bytes, kind, self.get("ssl.truststore.password"));
        roots.map_err(|error| self.error("ssl.truststore.location", &error))
    }

    /// Reads the file of the store whose keys start with `name`. `need` explains in the error why its location must be
    /// set.
    fn store(&self, files: &Files, name: &str, need: &str) -> Result<(Vec<u8>, StoreKind), ConfigError> {
        let location_key = format!("{name}.location");
        let type_key = format!("{name}.type");
        let location = self.get(&location_key).ok_or_else(|| self.error(&location_key, &format!("not set: {need}")))?;
        let kind = StoreKind::parse(self.get(&type_key).unwrap_or("JKS"));
        let kind = kind.ok_or_else(|| self.error(&type_key, &"PEM, PKCS12 and JKS are supported"))?;
        let bytes = files
            .read(location)
            .map_err(|error| self.error(&location_key, &format!("{}: {error}", store::shown_location(location))))?;
        Ok((bytes, kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_an_override_names_the_key_that_it_hides() {
        let properties = Properties::from([(format!("{OVERRIDE_PREFIX}ssl.keystore.location"), "/missing".to_owned())]);
        let error = ServerTls::from_properties(&properties).unwrap_err();
        assert!(error.0.contains("it overrides `ssl.keystore.location`"), "{error}");
    }

    #[test]
    fn empty_override_only_turns_off_the_check_of_host_names() {
        let mut properties = Properties::new();
        for (key, value) in
            [("ssl.client.authentication", "REQUIRED"), ("ssl.endpoint.identification.algorithm", "https")]
        {
            properties.insert(key.to_owned(), value.to_owned());
            properties.insert(format!("{OVERRIDE_PREFIX}{key}"), " ".to_owned());
        }

        let keys = Keys::of(&properties);
        assert_eq!(keys.client_auth(), Ok(ClientAuth::Required));
        assert_eq!(keys.get("ssl.endpoint.identification.algorithm"), Some(""));
    }
}
