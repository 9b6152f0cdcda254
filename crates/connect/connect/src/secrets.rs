//! Keeps the secrets of a connector's configuration out of responses and logs. `config::secrets` finds them.

use std::collections::BTreeSet;

use config::secrets::{self, MASK};
use connect_api::{ConfigError, Key, KeyType, Properties};
use types::SharedSort;

/// A shorter secret is masked in a message only in backticks, because it occurs in other words by chance.
const MIN_BARE_SECRET_BYTES: usize = 4;

/// Masks the configurations of one connector.
pub(crate) struct Masker(secrets::Masker);

impl Masker {
    pub(crate) fn new<'a>(keys: impl IntoIterator<Item = &'a Key>) -> Masker {
        let passwords = keys.into_iter().filter(|key| key.kind == KeyType::Password);
        Masker(secrets::Masker::new(passwords.flat_map(|key| key.aliases.iter().chain([&key.name])).cloned()))
    }

    pub(crate) fn is_secret(&self, key: &str) -> bool {
        self.0.is_secret(key)
    }

    pub(crate) fn mask(&self, config: &Properties) -> Properties {
        self.0.mask_all(config)
    }

    /// Replaces each masked value with the stored one. Returns an error for each mask that has no stored value.
    pub(crate) fn unmask(&self, config: &mut Properties, stored: &Properties) -> Vec<ConfigError> {
        let problem = format!("`{MASK}` only stands for an unchanged value of an existing connector; send the secret");
        self.0.unmask(config, stored).iter().map(|key| ConfigError::new(key, &problem)).collect()
    }

    /// The secrets that `config` contains.
    pub(crate) fn secrets(&self, config: &Properties) -> Secrets {
        let mut secrets = Secrets::default();
        for (key, value) in config {
            for range in self.0.find(key, value) {
                secrets.add(&value[range]);
            }
        }
        secrets
    }
}

/// Texts that must not appear in a message.
#[derive(Clone, Default)]
pub(crate) struct Secrets(BTreeSet<String>);

impl Secrets {
    /// Adds a secret, and its items in case it is read as a list.
    pub(crate) fn add(&mut self, secret: &str) {
        let forms = secret.split(',').chain([secret]).map(str::trim);
        self.0.extend(forms.filter(|form| !form.is_empty()).map(str::to_owned));
    }

    /// The message with each secret masked. Longer ones come first, so that a secret that contains another is masked
    /// whole.
    pub(crate) fn scrub(&self, message: &str) -> String {
        let mut longest_first: Vec<&String> = self.0.iter().collect();
        // This sorts like `sort_by_key`, but all callers share its compiled code.
        longest_first.shared_sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        longest_first.into_iter().fold(message.to_owned(), |message, secret| {
            if secret.len() >= MIN_BARE_SECRET_BYTES {
                message.replace(secret, MASK)
            } else {
                message.replace(&format!("`{secret}`"), MASK)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_and_restored() {
        let masker = Masker::new(&[Key::new("pin", KeyType::Password, "").alias("old.pin")]);
        for (key, value, masked) in [
            ("old.pin", "1", "[hidden]"),
            ("producer.override.sasl.jaas.config", "Module required password=\"${env:A}\";", "[hidden]"),
            ("aws.secret.access.key", "x", "[hidden]"),
            ("database.password", "${file:/a:b}", "${file:/a:b}"),
            ("key.converter", "Json", "Json"),
            (
                "url",
                "mysql://me:p@s/s@db:1/x?a=b&password=ü&c=d",
                "mysql://me:[hidden]@db:1/x?a=b&password=[hidden]&c=d",
            ),
            ("url", "jdbc:x://db:1;user=a@b;pwd=c", "jdbc:x://db:1;user=a@b;pwd=[hidden]"),
            ("url", "postgresql://me:p;w@db/x", "postgresql://me:[hidden]@db/x"),
            ("url", "http://host:80/x?mail=a@b", "http://host:80/x?mail=a@b"),
        ] {
            let stored = Properties::from([(key.to_owned(), value.to_owned())]);
            let mut config = masker.mask(&stored);
            assert_eq!(config[key], masked);
            assert_eq!(masker.unmask(&mut config.clone(), &Properties::new()).len(), usize::from(masked != value));
            assert!(masker.unmask(&mut config, &stored).is_empty());
            assert_eq!(config, stored);
        }
    }

    #[test]
    fn messages_lose_their_secrets() {
        let mut secrets = Secrets::default();
        secrets.add("hunter2, on\n");
        assert_eq!(secrets.scrub("`on` and hunter2 are wrong"), "[hidden] and [hidden] are wrong");
    }
}
