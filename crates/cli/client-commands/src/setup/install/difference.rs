//! How the wanted properties differ from the installed ones. Properties from an older checkout look like an edit, so
//! `deploy` and `install` show this, and ask for consent where records would be deleted.

use std::collections::BTreeSet;

use config::Settings;
use serde::{Deserialize, Serialize};
use terminal::pairs::{self, Pairs};

/// It has no value of any key except the retention's, because a value may be a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::setup) struct Difference {
    /// The keys that are added, removed or changed.
    pub(in crate::setup) keys: BTreeSet<String>,
    /// For example `log.retention.bytes from unlimited to 1000`.
    pub(in crate::setup) lower_retention: Vec<String>,
}

impl Difference {
    /// Compares two lists of keys and values. The last value of a key counts, and an empty one counts as absent.
    pub(in crate::setup) fn between(installed: &Pairs, wanted: &Pairs) -> Difference {
        let all = installed.iter().chain(wanted).map(|(key, _)| key);
        let keys = all.filter(|key| pairs::value(installed, key) != pairs::value(wanted, key)).cloned().collect();

        let mut lower_retention = Vec::new();
        // Both arrays have the same keys in the same order. If the limits of either side are unknown, no lower
        // retention is reported.
        if let (Some(earlier), Some(next)) = (retention(installed), retention(wanted)) {
            for ((key, earlier), (_, next)) in earlier.into_iter().zip(next) {
                // A negative value means no limit.
                if next >= 0 && (earlier < 0 || next < earlier) {
                    let earlier = if earlier < 0 { "unlimited".to_owned() } else { earlier.to_string() };
                    lower_retention.push(format!("{key} from {earlier} to {next}"));
                }
            }
        }
        Difference { keys, lower_retention }
    }
}

/// The retention limits that these properties put in force. `None` if a value refers to a variable, or is invalid,
/// which the node's own check reports.
fn retention(properties: &Pairs) -> Option<[(&'static str, i64); 2]> {
    let is_retention = |(key, _): &(String, String)| key.starts_with("log.retention.");
    // The retention keys go on top of a valid default configuration, so that the node's own rules resolve hours,
    // minutes and milliseconds, whatever the other keys are.
    let mut own = Settings::zero_configuration_properties();
    own.retain(|pair| !is_retention(pair));
    own.extend(properties.iter().filter(|pair| is_retention(pair)).cloned());
    let (settings, _) = Settings::from_properties(&own).ok()?;
    Some([
        ("log.retention.ms", settings.retention_ms()),
        ("log.retention.bytes", settings.get_long("log.retention.bytes")),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn between(installed: &str, wanted: &str) -> Difference {
        let parse = |text: &str| -> Pairs {
            let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        Difference::between(&parse(installed), &parse(wanted))
    }

    #[test]
    fn added_removed_and_changed_keys_are_listed() {
        assert_eq!(Vec::from_iter(between("a=1 b=1 c=1", "b=1 c=2 d=1").keys), ["a", "c", "d"]);
    }

    #[test]
    fn retention_is_compared_as_the_node_applies_it() {
        for (installed, wanted, expected) in [
            ("log.retention.hours=2000", "", "log.retention.ms from 7200000000 to 604800000"),
            ("log.retention.ms=-1", "log.retention.minutes=1", "log.retention.ms from unlimited to 60000"),
            ("", "log.retention.bytes=1000", "log.retention.bytes from unlimited to 1000"),
            ("log.retention.hours=1", "", ""),
            ("", "log.retention.hours=-1", ""),
            ("log.retention.hours=2", "log.retention.hours=1 log.retention.minutes=120", ""),
            ("", "log.retention.hours=abc", ""),
        ] {
            assert_eq!(between(installed, wanted).lower_retention.concat(), expected, "{installed} {wanted}");
        }
    }
}
