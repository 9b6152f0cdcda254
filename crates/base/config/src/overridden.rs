//! The keys of a node's file that have no effect, because the cluster has stored another value.

use crate::resolve::BrokerLayers;
use crate::settings::base_key;
use crate::value::canonical;

impl BrokerLayers<'_> {
    /// One warning for each key of the file that a stored value overrides, with the command that applies the file's value.
    pub fn overridden_keys(&self) -> Vec<String> {
        let node = self.settings.node_id();
        let whose = format!("broker {node}");
        let flag = format!("--broker {node}");
        let of_broker = self.dynamic_broker.iter().filter_map(|(name, value)| self.warning(name, value, &whose, &flag));

        // A cluster-wide default applies only where this broker has no dynamic value of its own.
        let in_force = self.dynamic_default.iter().filter(|(name, _)| !self.dynamic_broker.contains_key(*name));
        let of_cluster =
            in_force.filter_map(|(name, value)| self.warning(name, value, "all brokers", "--broker-defaults"));
        of_broker.chain(of_cluster).collect()
    }

    /// The warning for one stored (dynamic) value. `whose` says in words which brokers it is stored for, and `flag`
    /// selects them in the command. `None` if the file does not set the key, or sets the same value.
    fn warning(&self, name: &str, stored: &str, whose: &str, flag: &str) -> Option<String> {
        // `base_key` finds the key's definition, also behind a listener prefix. An unknown key gets no warning.
        let key = base_key(name)?;
        let (file_key, file_value) = self.in_file(name)?;
        // `canonical` gives equal values the same spelling, such as `True` and `true`.
        if canonical(key, file_value.clone()) == canonical(key, stored.to_owned()) {
            return None;
        }

        // The message must not show a secret, so its command deletes the stored value instead of setting the file's.
        if key.is_sensitive() {
            return Some(format!(
                "{file_key} in this node's configuration is overridden by the {name} that the cluster has stored for \
                 {whose}; to use the configured value, run `vltava configs alter {flag} --delete {name}`"
            ));
        }
        let pair = shell_word(&format!("{name}={file_value}"));
        Some(format!(
            "{file_key} in this node's configuration is overridden by {name}={stored}, which the cluster has stored for \
             {whose}; to use the configured value, run `vltava configs alter {flag} --set {pair}`"
        ))
    }

    /// The key of the file that would apply without the stored key `name`, and its value in the unit of `name`.
    fn in_file<'a>(&self, name: &'a str) -> Option<(&'a str, String)> {
        // `explicit` returns only what the file sets, and never a default.
        if let Some(value) = self.settings.explicit(name) {
            return Some((name, value.to_owned()));
        }

        let key = base_key(name)?;
        // The names differ if the stored key has a listener prefix.
        if key.name != name {
            // A listener's security setting replaces the general one. Its connection limits apply in addition.
            let is_replaced = key.name.starts_with("ssl.") || key.name.starts_with("sasl.");
            let value = self.settings.explicit(key.name).filter(|_| is_replaced)?;
            return Some((key.name, value.to_owned()));
        }

        // The file may have the key in another unit, such as `log.retention.hours` for `log.retention.ms`.
        let mut units = key.synonyms.iter().filter(|synonym| synonym.factor != 1);
        units.find_map(|unit| Some((unit.key, unit.scaled(self.settings.explicit(unit.key)?))))
    }
}

/// The text as one word of a shell command.
pub fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|char| char.is_ascii_alphanumeric() || "-_./=,:@+".contains(char));
    // A quote inside single quotes is written by closing them, escaping it, and opening them again.
    if is_plain && !text.is_empty() { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::Settings;

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    fn map(pairs: Pairs<'_>) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn warnings(file: Pairs<'_>, for_all: Pairs<'_>, for_broker: Pairs<'_>) -> Vec<String> {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.push(("node.id".to_owned(), "1".to_owned()));
        pairs.extend(map(file));
        let (settings, _) = Settings::from_properties(&pairs).expect("valid settings");
        let (dynamic_default, dynamic_broker) = (map(for_all), map(for_broker));
        let layers =
            BrokerLayers { dynamic_broker: &dynamic_broker, dynamic_default: &dynamic_default, settings: &settings };
        layers.overridden_keys()
    }

    #[track_caller]
    fn assert_command(found: &[String], arguments: &str) {
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].ends_with(&format!("`vltava configs alter {arguments}`")), "{found:?}");
    }

    #[test]
    fn warning_has_the_command_for_the_stored_value_that_wins() {
        let found = warnings(&[("min.insync.replicas", "3")], &[("min.insync.replicas", "2")], &[]);
        assert_command(&found, "--broker-defaults --set min.insync.replicas=3");

        let found = warnings(&[("max.connections", "7")], &[("max.connections", "8")], &[("max.connections", "9")]);
        assert_command(&found, "--broker 1 --set max.connections=7");

        let found = warnings(&[("log.retention.hours", "1")], &[("log.retention.ms", "5000")], &[]);
        assert_command(&found, "--broker-defaults --set log.retention.ms=3600000");
        assert!(found[0].starts_with("log.retention.hours "), "{found:?}");
    }

    #[test]
    fn equal_and_unrelated_values_get_no_warning() {
        let file = [("max.connections", "7"), ("log.retention.hours", "1")];
        let for_all = [("max.connections", "8"), ("log.retention.ms", "3600000"), ("message.max.bytes", "5000")];
        let for_broker = [("max.connections", " 7"), ("listener.name.plaintext.max.connections", "3")];
        assert_eq!(warnings(&file, &for_all, &for_broker), Vec::<String>::new());
    }

    #[test]
    fn warning_shows_no_password() {
        let stored = [("listener.name.plaintext.ssl.key.password", "hunter2")];
        let found = warnings(&[("ssl.key.password", "hunter1")], &[], &stored);
        assert_command(&found, "--broker 1 --delete listener.name.plaintext.ssl.key.password");
        assert!(!found[0].contains("hunter"), "{found:?}");
    }

    #[test]
    fn shell_word_quotes_what_a_shell_would_change() {
        assert_eq!(shell_word("a.b=/c,1"), "a.b=/c,1");
        assert_eq!(shell_word("it's $HOME"), r"'it'\''s $HOME'");
    }
}
