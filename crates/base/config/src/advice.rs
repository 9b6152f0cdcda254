//! Advice about settings that are valid but probably not what the operator meant, and about ZooKeeper-era files.

use std::collections::BTreeMap;

use crate::error::{ConfigError, Warning};
use crate::key::Kind;
use crate::secrets::is_secret_name;
use crate::settings::{Settings, base_key};
use crate::units::{self, COMMENT_ADVICE};
use crate::value::list;

/// The keys that name directories which the node creates.
const DIRECTORY_KEYS: [&str; 3] = ["log.dirs", "log.dir", "metadata.log.dir"];

/// The keys that say how many brokers the internal topics need.
const INTERNAL_TOPIC_KEYS: [&str; 3] =
    ["offsets.topic.replication.factor", "transaction.state.log.replication.factor", "transaction.state.log.min.isr"];

/// The error for a configuration in ZooKeeper mode, with the lines that make it a single KRaft node.
/// `explicit` has the keys that the file sets. `None` if the file is not for ZooKeeper mode.
pub(crate) fn zookeeper_mode(explicit: &BTreeMap<String, String>) -> Option<ConfigError> {
    let roles = explicit.get("process.roles").map_or("", |roles| roles.trim());
    if !explicit.contains_key("zookeeper.connect") || !roles.is_empty() {
        return None;
    }

    let value = |key: &str| explicit.get(key).map(|value| value.trim());
    // The suggested lines keep the file's id and listeners. `broker.id=-1`, which requests a generated id, becomes 1.
    let id = value("node.id").or(value("broker.id")).and_then(|id| id.parse::<u32>().ok()).unwrap_or(1);
    let listeners = value("listeners").unwrap_or("PLAINTEXT://:9092");
    // The controller gets the first port from 9093 on that no listener uses.
    let port = (9093..u16::MAX).find(|port| !listeners.contains(&format!(":{port}"))).unwrap_or(9093);

    let mut lines = vec![
        "process.roles=broker,controller".to_owned(),
        format!("node.id={id}"),
        format!("controller.quorum.voters={id}@localhost:{port}"),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("listeners={listeners},CONTROLLER://localhost:{port}"),
    ];
    // An explicit map must name the new listener. Without one, a controller listener defaults to PLAINTEXT.
    let map = "listener.security.protocol.map";
    lines.extend(value(map).map(|entries| format!("{map}={entries},CONTROLLER:PLAINTEXT")));

    let remedy = format!(
        "this configuration is for ZooKeeper mode, and Vltava supports only KRaft. For a single new node, remove \
         broker.id and the zookeeper.* keys, and set these lines (in a container, as KAFKA_* variables):\n  {}\n\
         Migrate existing data to KRaft with Apache Kafka 3.9 first",
        lines.join("\n  ")
    );
    Some(ConfigError::Missing { key: "process.roles", remedy })
}

/// Warnings about values that are read literally, although they look like a comment, shell syntax or a Windows path.
pub(crate) fn doubtful_values(explicit: &BTreeMap<String, String>) -> Vec<Warning> {
    let warning_for = |(key, value): (&String, &String)| {
        let advice = match key.as_str() {
            _ if has_comment(key, value) => COMMENT_ADVICE,
            // Where a check has no advice, `?` ends the closure without a warning.
            "listener.security.protocol.map" => conflicting_protocols(value)?,
            key if DIRECTORY_KEYS.contains(&key) => list(value).iter().find_map(|path| doubtful_path(path))?,
            _ => return None,
        };
        Some(Warning::Doubtful { key: key.clone(), advice: advice.to_owned() })
    };
    explicit.iter().filter_map(warning_for).collect()
}

/// A warning for each value that seems to have a trailing comment, in a file other than a node's.
pub fn comments_behind_values(pairs: &[(String, String)]) -> Vec<Warning> {
    let commented = pairs.iter().filter(|(key, value)| has_comment(key, value));
    commented.map(|(key, _)| Warning::Doubtful { key: key.clone(), advice: COMMENT_ADVICE.to_owned() }).collect()
}

/// Whether the value seems to have a trailing comment. Secrets are exempt, because a password may contain ` #`.
fn has_comment(key: &str, value: &str) -> bool {
    // `base_key` finds a broker key's definition, also behind a listener prefix. Other keys are judged by their name.
    let is_secret = || base_key(key).map_or_else(|| is_secret_name(key), |key| key.kind == Kind::Password);
    units::has_comment(value) && !is_secret()
}

/// The advice for a directory name that relies on a shell or on Windows. `None` for an ordinary path.
fn doubtful_path(path: &str) -> Option<&'static str> {
    let has_drive = matches!(path.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
    if has_drive || path.contains(|character: char| character.is_control() || character == '\\') {
        Some("this looks like a Windows path, and backslashes are escape characters here; write a path with /")
    } else if path.starts_with('~') {
        Some("~ is not expanded and becomes part of the directory's name; write the full path")
    } else if path.contains('$') {
        Some("$ variables are not expanded and become part of the directory's name; write the full path")
    } else if path.starts_with(['"', '\'']) || path.ends_with(['"', '\'']) {
        Some("the quotes become part of the directory's name; remove them")
    } else {
        None
    }
}

/// The advice if `listener.security.protocol.map` gives one listener name two different protocols.
fn conflicting_protocols(map: &str) -> Option<&'static str> {
    let entries = list(&map.to_uppercase());
    let mut seen = BTreeMap::new();
    let mut pairs = entries.iter().filter_map(|entry| entry.split_once(':'));
    pairs
        .any(|(name, protocol)| seen.insert(name.trim(), protocol.trim()).is_some_and(|old| old != protocol.trim()))
        .then_some("a listener has two different security protocols, and the last one is used; remove the other")
}

impl Settings {
    /// Whether this node is both broker and controller and names no other controller.
    pub fn is_single_node(&self) -> bool {
        let controllers = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
        self.is_broker() && self.is_controller() && controllers.iter().all(|key| self.get_list(key).len() <= 1)
    }

    /// A warning if this is a single node and the internal topics need several brokers.
    pub fn internal_topics_warning(&self) -> Option<Warning> {
        let too_high: Vec<&str> = INTERNAL_TOPIC_KEYS.into_iter().filter(|key| self.get_long(key) > 1).collect();
        let key = *too_high.first().filter(|_| self.is_single_node())?;
        // The first key is for the offsets topic, and the others are for the transaction state topic.
        let users = if key == INTERNAL_TOPIC_KEYS[0] { "consumer groups" } else { "transactions" };
        let advice = format!(
            "one node cannot hold {} replicas of the internal topics, so {users} fail until more brokers join; for a \
             single node, set {}=1",
            self.get_long(key),
            too_high.join("=1, ")
        );
        Some(Warning::Doubtful { key: key.to_owned(), advice })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(lines: &str) -> Vec<(String, String)> {
        let pairs = lines.lines().filter_map(|line| line.trim().split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn settings(lines: &str) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
        Settings::from_properties(&[Settings::zero_configuration_properties(), pairs(lines)].concat())
    }

    #[test]
    fn lines_in_the_zookeeper_error_make_a_valid_configuration() {
        let old = "broker.id=4\nlisteners=OLD://:9093\ninter.broker.listener.name=OLD\n\
                   listener.security.protocol.map=OLD:PLAINTEXT\nzookeeper.connect=zk:2181";
        let errors = Settings::from_properties(&pairs(old)).unwrap_err();
        let [error] = errors.as_slice() else { panic!("{errors:?}") };
        assert!(error.to_string().contains("ZooKeeper mode"), "{error}");
        let (settings, _) = Settings::from_properties(&pairs(&format!("{old}\n{error}"))).unwrap();
        assert_eq!((settings.node_id(), settings.quorum_voters()[0].port), (4, 9094));
    }

    #[test]
    fn doubtful_values_get_a_warning_and_stay_unchanged() {
        let doubts = |line: &str| {
            let (settings, warnings) = settings(line).unwrap();
            let (key, value) = line.split_once('=').unwrap();
            assert_eq!(settings.explicit(key), Some(value));
            let doubts = warnings.iter().filter(|it| matches!(it, Warning::Doubtful { .. }) && it.key() == key);
            doubts.map(Warning::to_string).collect::<String>()
        };
        for (line, expected) in [
            ("log.dirs=C:\tmpkafka-logs", "backslashes"),
            ("log.dirs=data # records", "a line of its own"),
            ("broker.rack=a # first floor", "a line of its own"),
            ("log.dirs=/a,~/b", "~ is not expanded"),
            ("metadata.log.dir=$HOME/meta", "$ variables"),
            ("log.dir=\"/data\"", "quotes"),
            ("listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT,plaintext:PLAINTEXT", "the last one"),
        ] {
            assert!(doubts(line).contains(expected), "{line}: {}", doubts(line));
        }
        for line in ["log.dirs=/var/lib/a#1,/b c", "ssl.key.password=a #b"] {
            assert_eq!(doubts(line), "");
        }
    }

    #[test]
    fn protocol_map_may_have_a_trailing_comma_or_a_repeated_entry() {
        for end in [",", ", PLAINTEXT:PLAINTEXT"] {
            let line = format!("listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT{end}");
            assert_eq!(settings(&line).unwrap().1, settings("").unwrap().1);
        }
    }

    #[test]
    fn file_may_have_units_and_errors_name_the_mistake() {
        let (node, _) = settings("log.retention.ms=7d\nlog.segment.bytes=64MiB").unwrap();
        assert_eq!((node.retention_ms(), node.explicit("log.segment.bytes")), (604_800_000, Some("67108864")));
        for line in ["num.partitions=3 # few", "compression.type=lz4 # fast", "log.preallocate=true\t# yes"] {
            assert!(settings(line).unwrap_err()[0].to_string().ends_with(COMMENT_ADVICE), "{line}");
        }
        let warnings = comments_behind_values(&pairs("topic=a # b\nconnection.password=a #b"));
        assert_eq!(warnings.iter().map(Warning::key).collect::<Vec<_>>(), ["topic"]);
    }

    #[test]
    fn empty_log_dirs_is_an_error() {
        assert_eq!(settings("log.dirs=").unwrap_err()[0].key(), "log.dirs");
    }

    #[test]
    fn single_node_is_warned_about_replicated_internal_topics() {
        let warning = |lines: &str| settings(lines).unwrap().0.internal_topics_warning().map(|it| it.to_string());
        let three = "offsets.topic.replication.factor=3";
        assert_eq!(warning(""), None);
        assert!(warning(three).unwrap().contains("cannot hold 3 replicas"));
        assert!(warning("transaction.state.log.min.isr=2").unwrap().contains("transactions fail"));
        assert_eq!(warning(&format!("{three}\ncontroller.quorum.voters=1@a:1,2@b:1,3@c:1")), None);
    }
}
