//! How the wanted properties differ from the installed ones. Properties from an older checkout look like an edit, so
//! `deploy` and `install` show this, and ask for consent where records would be deleted.

use std::collections::BTreeSet;

use config::Settings;
use serde::{Deserialize, Serialize};
use terminal::pairs::{self, Pairs};

use crate::setup::properties::uses_cloud_role;

/// Each retention limit, with the keys that decide it.
const LIMITS: [(&str, &[&str]); 2] = [
    ("log.retention.ms", &["log.retention.ms", "log.retention.minutes", "log.retention.hours"]),
    ("log.retention.bytes", &["log.retention.bytes"]),
];

/// It has no value of any key except the retention's, because a value may be a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::setup) struct Difference {
    /// The keys that are added, removed or changed.
    pub(in crate::setup) keys: BTreeSet<String>,
    /// For example `log.retention.bytes from unlimited to 1000`.
    pub(in crate::setup) lower_retention: Vec<String>,
    /// The node begins to get its access to the object store from its machine.
    pub(in crate::setup) starts_cloud_role: bool,
}

impl Difference {
    /// Compares two lists of keys and values. The last value of a key counts, and an empty one counts as absent.
    /// `changed_files` are the names of the other files that change, from which a config provider may read a value.
    pub(in crate::setup) fn between(installed: &Pairs, wanted: &Pairs, changed_files: &[&str]) -> Difference {
        let all = installed.iter().chain(wanted).map(|(key, _)| key);
        let keys: BTreeSet<String> =
            all.filter(|key| pairs::value(installed, key) != pairs::value(wanted, key)).cloned().collect();

        let mut lower_retention = Vec::new();
        for (limit, own_keys) in LIMITS {
            let values = own_keys.iter().flat_map(|key| [installed, wanted].map(|side| pairs::value(side, key)));
            let variables = Vec::from_iter(values.flatten().filter(|value| value.contains("${")));
            let is_changed = own_keys.iter().any(|key| keys.contains(*key))
                || variables.iter().any(|variable| changed_files.iter().any(|name| variable.contains(*name)));
            // A negative value means no limit.
            match [installed, wanted].map(|side| retention(side, limit, own_keys)) {
                [_, Some(..0)] => {}
                [Some(earlier), Some(next)] if earlier < 0 || next < earlier => {
                    let earlier = if earlier < 0 { "unlimited".to_owned() } else { earlier.to_string() };
                    lower_retention.push(format!("{limit} from {earlier} to {next}"));
                }
                [None, _] | [_, None] if is_changed && !variables.is_empty() => {
                    lower_retention.push(format!("{limit} (possibly: a config provider hides its value)"));
                }
                _ => {}
            }
        }
        let starts_cloud_role = uses_cloud_role(wanted) && !uses_cloud_role(installed);
        Difference { keys, lower_retention, starts_cloud_role }
    }
}

/// The value that these properties put in force for one of `LIMITS`. `None` if one of its keys refers to a variable, or
/// is invalid, which the node's own check reports.
fn retention(properties: &Pairs, limit: &str, own_keys: &[&str]) -> Option<i64> {
    let is_own = |(key, _): &(String, String)| own_keys.contains(&key.as_str());
    // The keys go on top of a valid default configuration, so that the node's own rules resolve hours, minutes and
    // milliseconds, whatever the other keys are.
    let mut own = Settings::zero_configuration_properties();
    own.retain(|pair| !is_own(pair));
    own.extend(properties.iter().filter(|pair| is_own(pair)).cloned());
    let (settings, _) = Settings::from_properties(&own).ok()?;
    Some(if limit == "log.retention.ms" { settings.retention_ms() } else { settings.get_long("log.retention.bytes") })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn between(installed: &str, wanted: &str) -> Difference {
        let parse = |text: &str| -> Pairs {
            let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        Difference::between(&parse(installed), &parse(wanted), &["changed.secret"])
    }

    #[test]
    fn added_removed_and_changed_keys_are_listed() {
        assert_eq!(Vec::from_iter(between("a=1 b=1 c=1", "b=1 c=2 d=1").keys), ["a", "c", "d"]);
    }

    #[test]
    fn store_without_keys_starts_a_cloud_role_once() {
        let store = "vltava.store.url=s3://a";
        let with_key = format!("{store} vltava.store.secret.access.key=k");
        assert!(between("", store).starts_cloud_role && between(&with_key, store).starts_cloud_role);
        assert!(!between(store, store).starts_cloud_role && !between("", &with_key).starts_cloud_role);
    }

    #[test]
    fn retention_is_compared_as_the_node_applies_it() {
        let hidden = "log.retention.ms (possibly: a config provider hides its value)";
        for (installed, wanted, expected) in [
            ("log.retention.hours=2000", "", "log.retention.ms from 7200000000 to 604800000"),
            ("log.retention.ms=-1", "log.retention.minutes=1", "log.retention.ms from unlimited to 60000"),
            ("", "log.retention.bytes=1000", "log.retention.bytes from unlimited to 1000"),
            ("log.retention.hours=1", "", ""),
            ("", "log.retention.hours=-1", ""),
            ("log.retention.hours=2", "log.retention.hours=1 log.retention.minutes=120", ""),
            ("", "log.retention.hours=abc", ""),
            ("", "log.retention.hours=${env:H}", hidden),
            ("log.retention.hours=${env:H}", "", hidden),
            ("log.retention.ms=${dir:/etc:changed.secret}", "log.retention.ms=${dir:/etc:changed.secret}", hidden),
            ("log.retention.hours=${env:H}", "log.retention.ms=-1", ""),
            (
                "log.retention.hours=${env:H}",
                "log.retention.hours=${env:H} log.retention.bytes=1000",
                "log.retention.bytes from unlimited to 1000",
            ),
        ] {
            assert_eq!(between(installed, wanted).lower_retention.concat(), expected, "{installed} {wanted}");
        }
    }
}
