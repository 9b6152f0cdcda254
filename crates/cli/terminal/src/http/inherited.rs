//! A command's Kafka login and CA, in the form that an HTTP client needs.

use std::collections::BTreeMap;
use std::path::Path;

use vltava_client::AdminConfig;
use vltava_client::config::{HttpCredential, with_java_names};

use crate::connect::block_on;
use crate::connect::settings::Settings;
use crate::exit::Failure;
use crate::pairs::{self, Pairs};

/// The Kafka client settings, for an HTTP service to which their credentials may be sent.
pub struct Inherited<'a>(&'a Pairs);

impl<'a> Inherited<'a> {
    /// `None` unless the profile or the file with the login lists the origins of all `urls` under `key`.
    pub fn of(settings: &'a Settings, key: &str, urls: &[&str]) -> Option<Inherited<'a>> {
        settings.origins.allow(key, urls).then_some(Inherited(&settings.pairs))
    }

    /// The `ssl.*` keys that verify a server.
    pub fn trust(&self) -> BTreeMap<String, String> {
        self.keys(&["ssl.truststore.", "ssl.endpoint.identification.algorithm"]).into_iter().collect()
    }

    /// The `ssl.*` keys of the client certificate, if there is one.
    pub fn certificate(&self) -> Result<BTreeMap<String, String>, Failure> {
        with_java_stores(self.keys(&["ssl.keystore.", "ssl.key.", "ssl.certificate."]))
    }

    /// The password or the token. It blocks while an identity provider issues one.
    pub fn credential(&self) -> Result<Option<HttpCredential>, Failure> {
        let request = || {
            block_on(async {
                let (config, _) = AdminConfig::from_properties(self.0.clone()).map_err(Failure::usage)?;
                config.client.http_credential().await.map_err(Failure::new)
            })
        };
        // The caller may be within a runtime, in which no other one can start.
        let joined = std::thread::scope(|scope| scope.spawn(request).join());
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn keys(&self, prefixes: &[&str]) -> Pairs {
        self.0.iter().filter(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix))).cloned().collect()
    }
}

/// Replaces librdkafka's `ssl.*` keys with Java's, which are the only ones that the HTTP clients read.
pub fn with_java_stores(keys: impl IntoIterator<Item = (String, String)>) -> Result<BTreeMap<String, String>, Failure> {
    // `with_java_names` renames librdkafka's keys, except for the two below, whose files must be read.
    let mut keys: BTreeMap<String, String> = with_java_names(keys).into_iter().collect();
    // A key store under Java's names takes precedence. The keys for librdkafka's files are then only removed.
    let has_store = keys.contains_key("ssl.keystore.location") || keys.contains_key("ssl.keystore.key");
    // librdkafka's keys name files, and Java's take the PEM text itself.
    for (name, java) in
        [("ssl.certificate.location", "ssl.keystore.certificate.chain"), ("ssl.key.location", "ssl.keystore.key")]
    {
        if let Some(file) = keys.remove(name).filter(|file| !has_store && !file.trim().is_empty()) {
            keys.insert(java.to_owned(), text_of(Path::new(file.trim()))?);
        }
    }
    Ok(keys)
}

pub(super) fn text_of(file: &Path) -> Result<String, Failure> {
    let bytes = pairs::read(file)?;
    Ok(config::text::decode(&bytes).map_err(|error| Failure::new(error).about(file.display()))?.into_owned())
}
