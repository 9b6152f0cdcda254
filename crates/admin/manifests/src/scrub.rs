//! Keeps a connector's secrets out of a worker's messages. Apache Kafka's workers repeat whole connection strings.

use std::collections::BTreeMap;

use config::secrets::{MASK, Masker};

/// A shorter secret occurs in other words by chance.
const MIN_SECRET_BYTES: usize = 4;

/// The secrets of one connector's configuration, the longest first.
#[derive(Default)]
pub struct Scrubber(Vec<String>);

impl Scrubber {
    /// Recognizes secrets by their keys' names and by their form.
    pub fn new(config: &BTreeMap<String, String>) -> Scrubber {
        Scrubber::with_masker(config, &Masker::default())
    }

    /// Uses a masker that also knows the password keys of the connector's class.
    pub(crate) fn with_masker(config: &BTreeMap<String, String>, masker: &Masker) -> Scrubber {
        let mut secrets = Vec::new();
        for (key, value) in config {
            // `find` returns the byte ranges of the secrets, such as a whole password or the password within a URL.
            secrets.extend(masker.find(key, value).into_iter().map(|range| value[range].to_owned()));
        }
        secrets.retain(|secret| secret.len() >= MIN_SECRET_BYTES);
        // A secret may contain a shorter one, and must be replaced before that.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Scrubber(secrets)
    }

    /// Replaces the configuration's secrets with `MASK`. It also masks the credentials in every URL of the message,
    /// because a secret that a config provider has filled in is not in the configuration.
    pub fn scrub(&self, message: &str) -> String {
        let known = self.0.iter().fold(message.to_owned(), |message, secret| message.replace(secret, MASK));
        let mut scrubbed = String::new();
        for part in known.split_inclusive(char::is_whitespace) {
            let word = part.trim_end();
            let is_address = word.contains("://") || word.starts_with("jdbc:");
            // With an empty key, the masker finds secrets by the form of the value alone.
            scrubbed += &if is_address { Masker::default().mask("", word) } else { word.to_owned() };
            scrubbed += &part[word.len()..];
        }
        scrubbed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_secrets_and_those_in_urls_are_hidden() {
        let config = BTreeMap::from([("database.password".to_owned(), "hunter2".to_owned())]);
        let message = "hunter2 is wrong:\n\tNo suitable driver for jdbc:x://db/shop?password=resolved at Main";
        let expected = "[hidden] is wrong:\n\tNo suitable driver for jdbc:x://db/shop?password=[hidden] at Main";
        assert_eq!(Scrubber::new(&config).scrub(message), expected);
    }
}
