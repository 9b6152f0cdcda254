//! Keeps the secrets of a connector's configuration out of pages.
//!
//! Vltava's worker masks the secrets that it has stored. The console masks too, for those that the user has just typed
//! and for Apache Kafka's worker. A form shows the mask, and a mask that comes back unchanged stands for the secret.

use std::collections::{BTreeSet, VecDeque};
use std::sync::LazyLock;

use parking_lot::Mutex;
use regex::Regex;
use serde_json::Value;

use super::{Config, text};

/// The worker uses the same text.
pub(super) const MASK: &str = "[hidden]";
/// The rejected forms of a session whose secrets are kept. A further one replaces the oldest.
const MAX_DRAFTS: usize = 4;
const MAX_DRAFT_BYTES: usize = 64 << 10;

/// The endings of the names of secrets, for keys without a definition and for parameters of URLs.
const SECRET_NAME: &str = "(?:password|passwd|pwd|passphrase|secret|token|credentials(?:.?json)?|authorization|\
                           (?:api|access|account|secret|private|customer|keystore).?key|key.?pem|jaas.?config|user.?info)";

struct Patterns {
    key: Regex,
    placeholder: Regex,
    /// The first group of each is what precedes a secret in a URL, and the second is the secret.
    url_password: Regex,
    url_parameter: Regex,
}

static PATTERNS: LazyLock<Patterns> = LazyLock::new(|| {
    let regex = |pattern: &str| Regex::new(pattern).expect("a constant pattern");
    Patterns {
        key: regex(&format!("(?i){SECRET_NAME}$")),
        placeholder: regex(r"^\s*\$\{[^}]*:[^}]*\}\s*$"),
        url_password: regex("(://[^:/?@]*:)([^?]+)@"),
        url_parameter: regex(&format!("(?i)([?&;][^?&;=]*{SECRET_NAME}=)([^?&;]+)")),
    }
});

/// Masks the values of one plug-in's configuration.
pub(super) struct Masker {
    /// The keys of the type PASSWORD.
    passwords: BTreeSet<String>,
}

impl Masker {
    pub(super) fn new<'a>(definitions: impl IntoIterator<Item = &'a Value>) -> Masker {
        let passwords = definitions.into_iter().filter(|definition| definition["type"] == "PASSWORD");
        Masker { passwords: passwords.map(|definition| text(&definition["name"])).collect() }
    }

    /// Whether the key's whole value is a secret.
    pub(super) fn is_secret(&self, key: &str) -> bool {
        self.passwords.contains(key) || PATTERNS.key.is_match(key)
    }

    /// A placeholder of a config provider is no secret.
    pub(super) fn mask(&self, key: &str, value: &str) -> String {
        let hide = |secret: &str| match secret.is_empty() || PATTERNS.placeholder.is_match(secret) {
            true => secret.to_owned(),
            false => MASK.to_owned(),
        };
        if self.is_secret(key) {
            return hide(value);
        }
        if !value.contains("://") {
            return value.to_owned();
        }
        let value = PATTERNS.url_password.replace(value, |it: &regex::Captures| format!("{}{}@", &it[1], hide(&it[2])));
        PATTERNS.url_parameter.replace_all(&value, |it: &regex::Captures| format!("{}{}", &it[1], hide(&it[2]))).into()
    }

    pub(super) fn mask_all(&self, config: &Config) -> Config {
        config.iter().map(|(key, value)| (key.clone(), self.mask(key, value))).collect()
    }

    /// Restores each value that is the masked form of the value in `known`.
    pub(super) fn unmask(&self, config: &mut Config, known: &Config) {
        for (key, value) in config {
            if let Some(known) = known.get(key).filter(|known| self.mask(key, known) == *value) {
                value.clone_from(known);
            }
        }
    }

    /// The entries that have a secret.
    pub(super) fn secrets_of(&self, config: &Config) -> Config {
        config.clone().into_iter().filter(|(key, value)| self.mask(key, value) != *value).collect()
    }
}

/// The secrets that a session has typed into forms that are not saved yet, by a random id in the form.
#[derive(Default)]
pub(super) struct Drafts(Mutex<VecDeque<(String, Config)>>);

impl Drafts {
    /// Returns the id for the form, which is empty without secrets. Secrets over the limit are not kept.
    pub(super) fn keep(&self, previous: &str, secrets: Config) -> String {
        self.remove(previous);
        if secrets.is_empty() {
            return String::new();
        }
        let id = format!("{:x}", u128::from_be_bytes(runtime::random_bytes()));
        if secrets.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() <= MAX_DRAFT_BYTES {
            let mut drafts = self.0.lock();
            drafts.truncate(MAX_DRAFTS - 1);
            drafts.push_front((id.clone(), secrets));
        }
        id
    }

    /// `None` if the draft is no longer kept.
    pub(super) fn find(&self, id: &str) -> Option<Config> {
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
