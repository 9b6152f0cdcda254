//! Finds the secrets in a connector's configuration, and keeps them out of responses and logs.

use std::collections::BTreeSet;
use std::ops::Range;

use connect_api::{ConfigError, Key, KeyType, Properties};

/// What stands in place of a secret. Kafka prints passwords like this too.
pub(crate) const MASK: &str = "[hidden]";

/// A key holds a secret if its name, without punctuation, ends in one of these.
const SECRET_ENDINGS: &[&str] = &[
    "password",
    "passwd",
    "pwd",
    "passphrase",
    "secret",
    "token",
    "credentials",
    "credentialsjson",
    "authorization",
    "apikey",
    "accesskey",
    "accountkey",
    "secretkey",
    "privatekey",
    "customerkey",
    "keystorekey",
    "sslkeypem",
    "jaasconfig",
    "userinfo",
];

/// A shorter secret is masked in a message only where it is quoted, because it occurs in other words by chance.
const MIN_BARE_SECRET_BYTES: usize = 4;

/// Masks the configurations of one connector.
pub(crate) struct Masker {
    /// The keys of the type PASSWORD.
    passwords: BTreeSet<String>,
}

impl Masker {
    pub(crate) fn new<'a>(keys: impl IntoIterator<Item = &'a Key>) -> Masker {
        let passwords = keys.into_iter().filter(|key| key.kind == KeyType::Password);
        Masker { passwords: passwords.flat_map(|key| key.aliases.iter().chain([&key.name])).cloned().collect() }
    }

    /// The positions of the secrets in a value, in order. A placeholder is no secret.
    fn find(&self, key: &str, value: &str) -> Vec<Range<usize>> {
        let is_secret = self.passwords.contains(key) || is_secret_name(key);
        let mut found = if is_secret { std::iter::once(0..value.len()).collect() } else { url_secrets(value) };
        found.retain(|range| !range.is_empty() && !is_placeholder(&value[range.clone()]));
        found
    }

    pub(crate) fn mask_value(&self, key: &str, value: &str) -> String {
        let mut masked = value.to_owned();
        self.find(key, value).into_iter().rev().for_each(|range| masked.replace_range(range, MASK));
        masked
    }

    pub(crate) fn mask(&self, config: &Properties) -> Properties {
        config.iter().map(|(key, value)| (key.clone(), self.mask_value(key, value))).collect()
    }

    /// Replaces each masked value with the stored one. Returns an error for each mask that has no stored value.
    pub(crate) fn unmask(&self, config: &mut Properties, stored: &Properties) -> Vec<ConfigError> {
        let mut errors = Vec::new();
        for (key, value) in config.iter_mut().filter(|(_, value)| value.contains(MASK)) {
            match stored.get(key).filter(|stored| self.mask_value(key, stored) == *value) {
                Some(stored) => value.clone_from(stored),
                None if self.find(key, value).is_empty() => {}
                None => errors.push(ConfigError::new(
                    key,
                    format!("`{MASK}` only stands for an unchanged value of an existing connector; send the secret"),
                )),
            }
        }
        errors
    }

    /// The secrets that stand in `config`.
    pub(crate) fn secrets(&self, config: &Properties) -> Secrets {
        let mut secrets = Secrets::default();
        for (key, value) in config {
            self.find(key, value).into_iter().for_each(|range| secrets.add(&value[range]));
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

    pub(crate) fn scrub(&self, message: &str) -> String {
        let mut longest_first: Vec<&String> = self.0.iter().collect();
        longest_first.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        longest_first.into_iter().fold(message.to_owned(), |message, secret| {
            if secret.len() >= MIN_BARE_SECRET_BYTES {
                message.replace(secret, MASK)
            } else {
                message.replace(&format!("`{secret}`"), MASK)
            }
        })
    }
}

fn is_secret_name(name: &str) -> bool {
    let letters: String = name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect();
    SECRET_ENDINGS.iter().any(|ending| letters.ends_with(ending))
}

fn is_placeholder(value: &str) -> bool {
    let inside = value.trim().strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    inside.is_some_and(|inside| inside.contains(':') && !inside.contains('}'))
}

/// The password before the host of a URL, and the parameters that have a secret's name.
fn url_secrets(value: &str) -> Vec<Range<usize>> {
    let Some(authority) = value.find("://").map(|at| at + "://".len()) else { return Vec::new() };
    let mut found = Vec::new();
    let mut position = authority;
    let before_query = value[authority..].split('?').next().unwrap_or_default();
    if let Some(at) = before_query.rfind('@')
        && let Some(colon) = before_query[..at].find(':')
        && !before_query[..at].split_once(';').is_some_and(|(_, parameters)| parameters.contains('='))
    {
        found.push(authority + colon + 1..authority + at);
        position += at;
    }
    for parameter in value[position..].split(['?', '&', ';']) {
        if let Some((name, _)) = parameter.split_once('=').filter(|(name, _)| is_secret_name(name)) {
            found.push(position + name.len() + 1..position + parameter.len());
        }
        position += parameter.len() + 1;
    }
    found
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
