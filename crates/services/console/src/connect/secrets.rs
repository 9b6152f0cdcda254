//! Keeps the secrets of a connector's configuration out of pages.
//!
//! Vltava's worker masks the secrets that it has stored. The console masks too, for those that the user has just typed
//! and for Apache Kafka's worker. A form shows the mask, and a mask that comes back unchanged stands for the secret.

use std::collections::VecDeque;

pub(crate) use config::secrets::MASK;
use parking_lot::Mutex;
use serde_json::Value;

use super::{Config, text};

/// The rejected forms of a session whose secrets are kept. A further one replaces the oldest.
const MAX_DRAFTS: usize = 4;
const MAX_DRAFT_BYTES: usize = 64 << 10;

/// Masks the values of one plug-in's configuration.
pub(crate) struct Masker(config::secrets::Masker);

impl std::ops::Deref for Masker {
    type Target = config::secrets::Masker;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Masker {
    /// `definitions` are those of the plug-in's keys, as a worker returns them.
    pub(crate) fn new<'a>(definitions: impl IntoIterator<Item = &'a Value>) -> Masker {
        let passwords = definitions.into_iter().filter(|definition| definition["type"] == "PASSWORD");
        Masker(config::secrets::Masker::new(passwords.map(|definition| text(&definition["name"]))))
    }

    /// The entries that have a secret.
    pub(crate) fn secrets_of(&self, config: &Config) -> Config {
        config.clone().into_iter().filter(|(key, value)| self.mask(key, value) != *value).collect()
    }
}

/// The secrets that a session has typed into forms that are not saved yet, by a random id in the form.
#[derive(Default)]
pub(super) struct Drafts(Mutex<VecDeque<(String, Config)>>);

impl Drafts {
    /// Stores the secrets of a rejected form as a draft, so that they can replace the masks when the form is sent
    /// again. Returns the draft's id for the form, which is empty without secrets. `previous` is the id of the draft
    /// that this one replaces.
    pub(super) fn keep(&self, previous: &str, secrets: Config) -> String {
        self.remove(previous);
        if secrets.is_empty() {
            return String::new();
        }
        let id = format!("{:x}", u128::from_be_bytes(runtime::random_bytes()));
        // A draft over the limit still gets an id. `find` then misses it, and the user is asked to type the secrets
        // again.
        if secrets.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() <= MAX_DRAFT_BYTES {
            let mut drafts = self.0.lock();
            drafts.truncate(MAX_DRAFTS - 1);
            drafts.push_front((id.clone(), secrets));
        }
        id
    }

    /// `None` if the draft is no longer kept.
    pub(super) fn find(&self, id: &str) -> Option<Config> {
        // A form without an id has had no secrets, so nothing is lost.
        if id.is_empty() {
            return Some(Config::new());
        }
        self.0.lock().iter().find(|(known, _)| known == id).map(|(_, secrets)| secrets.clone())
    }

    pub(super) fn remove(&self, id: &str) {
        self.0.lock().retain(|(known, _)| known != id);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_masked_and_restored() {
        let masker = Masker::new([&json!({"name": "pin", "type": "PASSWORD"})]);
        for (key, value, masked) in [
            ("pin", "1", "[hidden]"),
            ("pin", "${file:/a:b}", "${file:/a:b}"),
            ("producer.override.sasl.jaas.config", "Module required password=\"${env:A}\";", "[hidden]"),
            ("aws.secret.access.key", "x", "[hidden]"),
            ("oauth2.token.url", "http://host:80/x?mail=a@b", "http://host:80/x?mail=a@b"),
            (
                "url",
                "mysql://me:p@s/s@db:1/x?a=b&password=ü&c=d",
                "mysql://me:[hidden]@db:1/x?a=b&password=[hidden]&c=d",
            ),
        ] {
            let stored = Config::from([(key.to_owned(), value.to_owned())]);
            let mut config = masker.mask_all(&stored);
            assert_eq!((config[key].as_str(), masker.mask(key, masked).as_str()), (masked, masked));
            masker.unmask(&mut config, &stored);
            assert_eq!(config, stored);
        }
    }

    #[test]
    fn a_session_keeps_its_latest_drafts() {
        let (drafts, secrets) = (Drafts::default(), Config::from([("pin".to_owned(), "1".to_owned())]));
        let ids: Vec<String> = (0..=MAX_DRAFTS).map(|_| drafts.keep("", secrets.clone())).collect();
        assert_eq!([drafts.find(&ids[0]), drafts.find(&ids[1])], [None, Some(secrets)]);
    }
}
