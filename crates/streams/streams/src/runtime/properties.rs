//! Reads a configuration from Kafka Streams' keys.

use std::str::FromStr;
use std::time::Duration;

use vltava_client::config::with_java_names;
use vltava_client::{ConfigError, ConsumerConfig, KeyWarning, ProducerConfig};

use super::config::{CONSUMER_DEFAULTS, PRODUCER_DEFAULTS, invalid};
use super::{GroupProtocol, Guarantee, LostState, StreamsConfig, key_warnings};
use crate::{ErrorAction, ErrorHandler, FailureKind};

/// The keys that make up the error handler. `Some(true)` continues, and `Some(false)` stops.
#[derive(Default)]
struct ErrorKeys {
    decode: Option<bool>,
    process: Option<bool>,
    encode: Option<bool>,
    dead_letter_topic: Option<String>,
}

impl ErrorKeys {
    /// Builds the error handler. A dead letter topic takes a failed record unless the key for its kind of failure says
    /// to stop. Without such a topic, the default is to stop.
    fn into_handler(self) -> ErrorHandler {
        ErrorHandler::new(move |failure| {
            let continues = match failure.kind {
                FailureKind::Decode => self.decode,
                FailureKind::Encode => self.encode,
                // This is a failure of user code. The handler is not called for a panic.
                _ => self.process,
            };
            match (continues, &self.dead_letter_topic) {
                (Some(false), _) | (None, None) => ErrorAction::Stop,
                (_, Some(topic)) => ErrorAction::DeadLetter(topic.clone()),
                (Some(true), None) => ErrorAction::Skip,
            }
        })
    }
}

impl StreamsConfig {
    /// Reads Kafka Streams' keys, and returns a warning for each key that is unknown or has no effect.
    ///
    /// A key of the clients applies to all that have it. With the prefix `consumer.`, `main.consumer.` or `producer.`,
    /// it applies to that client only, and takes precedence.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(StreamsConfig, Vec<KeyWarning>), ConfigError> {
        // A size or a duration with a unit becomes a plain number in the unit of its key.
        let pairs = ::config::units::all_plain(pairs);
        read(pairs.iter().map(|(key, value)| (key.as_str(), value.trim())).collect())
    }

    /// Returns false if the key is not one of Streams.
    /// Otherwise it applies the key to the configuration, or collects it in `errors` if it belongs to the error
    /// handler.
    fn set(&mut self, errors: &mut ErrorKeys, key: &str, value: &str) -> Result<bool, ConfigError> {
        let millis = || number(key, value).map(|millis: u32| Duration::from_millis(millis.into()));
        let text = || Some(value.to_owned()).filter(|text| !text.is_empty());
        // An exception handler's value may be a Java class, whose package is ignored. `None` keeps the default.
        let continues = || match value.rsplit('.').next().unwrap_or(value) {
            class if class == "continue" || class.starts_with("LogAndContinue") => Ok(Some(true)),
            class if class == "fail" || class.starts_with("LogAndFail") => Ok(Some(false)),
            "DefaultProductionExceptionHandler" => Ok(None),
            _ => Err(invalid(key, value, "continue, fail, or one of Java's LogAndContinue and LogAndFail classes")),
        };

        match (key, value) {
            ("application.id", _) => self.application_id = text(),
            ("application.server", _) => self.application_server = text(),
            ("commit.interval.ms", _) => self.commit_interval = Some(millis()?),
            ("group.protocol", "auto") => self.group_protocol = GroupProtocol::Auto,
            ("group.protocol", "streams") => self.group_protocol = GroupProtocol::Streams,
            ("group.protocol", "classic") => self.group_protocol = GroupProtocol::Classic,
            ("group.protocol", _) => return Err(invalid(key, value, "auto, streams or classic")),
            ("max.task.idle.ms", "-1") => self.max_task_idle = None,
            ("max.task.idle.ms", _) => self.max_task_idle = Some(millis()?),
            ("num.standby.replicas", _) => self.standby_replicas = Some(number(key, value)?),
            ("num.stream.threads", _) => self.threads = number(key, value)?,
            ("processing.guarantee", "at_least_once") => self.guarantee = Guarantee::AtLeastOnce,
            ("processing.guarantee", "exactly_once_v2") => self.guarantee = Guarantee::ExactlyOnce,
            ("processing.guarantee", _) => return Err(invalid(key, value, "at_least_once or exactly_once_v2")),
            ("repartition.purge.interval.ms", _) => self.purge_interval = millis()?,
            ("replication.factor", "-1") => self.replication_factor = None,
            ("replication.factor", _) => self.replication_factor = Some(number(key, value)?),
            ("state.cleanup.delay.ms", _) => self.state_cleanup_delay = millis()?,
            ("state.lost.action", "stop") => self.lost_state = LostState::Stop,
            ("state.lost.action", "rewrite") => self.lost_state = LostState::Rewrite,
            ("state.lost.action", "accept") => self.lost_state = LostState::Accept,
            ("state.lost.action", _) => return Err(invalid(key, value, "stop, rewrite or accept")),
            ("state.changed.action", "stop" | "accept") => self.accepts_changed_stores = value == "accept",
            ("state.changed.action", _) => return Err(invalid(key, value, "stop or accept")),
            ("state.dir", _) => self.state_dir = value.into(),
            ("statestore.cache.max.bytes" | "cache.max.bytes.buffering", _) => self.cache_bytes = number(key, value)?,
            ("statestore.disk.memory.bytes", _) => self.disk_memory_bytes = number(key, value)?,
            ("statestore.uncommitted.max.bytes", _) => self.uncommitted_bytes = number(key, value)?,
            ("task.timeout.ms", _) => self.task_timeout = millis()?,
            ("errors.dead.letter.queue.topic.name", _) => errors.dead_letter_topic = text(),
            // The older names of the handlers' keys start with `default.`.
            _ => match key.strip_prefix("default.").unwrap_or(key) {
                "deserialization.exception.handler" => errors.decode = continues()?,
                "processing.exception.handler" => errors.process = continues()?,
                "production.exception.handler" => errors.encode = continues()?,
                _ => return Ok(false),
            },
        }
        Ok(true)
    }
}

/// Sorts the keys into those of Streams, of the internal topics and of the clients, and builds the configuration.
fn read(pairs: Vec<(&str, &str)>) -> Result<(StreamsConfig, Vec<KeyWarning>), ConfigError> {
    // The bootstrap servers come with the clients' keys below.
    let mut config = StreamsConfig::new("");
    let mut errors = ErrorKeys::default();
    let mut warnings = Vec::new();
    // The clients' keys without their prefix: for both clients, and for one. `of_clients` has all as the user wrote
    // them.
    let mut shared = Vec::new();
    let mut of_consumer = Vec::new();
    let mut of_producer = Vec::new();
    let mut of_clients = Vec::new();

    for (key, value) in pairs {
        if config.set(&mut errors, key, value)? {
            continue;
        }
        if let Some(key) = key.strip_prefix("topic.") {
            // A key that no topic is known to have gets a warning, but still goes to the brokers.
            warnings.extend(key_warnings::of_topic(key));
            config.topic_configs.insert(key.to_owned(), value.to_owned());
        // Streams accepts these keys but ignores them, or sets them on its clients itself.
        } else if key_warnings::has_no_effect(key) {
            warnings.push(KeyWarning::WithoutEffect(key.to_owned()));
        } else {
            of_clients.push((key, value));
            match key_warnings::split_prefix(key) {
                ("", name) => shared.push((name, value)),
                ("producer.", name) => of_producer.push((name, value)),
                // The other prefixes are `consumer.` and `main.consumer.`.
                (_, name) => of_consumer.push((name, value)),
            }
        }
    }

    // A later pair overrides an earlier one, so a prefixed key wins over a shared one, and that over Streams' default.
    let (consumer, consumer_warnings) =
        ConsumerConfig::from_properties([&CONSUMER_DEFAULTS[..], &shared[..], &of_consumer[..]].concat())?;
    let (producer, producer_warnings) =
        ProducerConfig::from_properties([&PRODUCER_DEFAULTS[..], &shared[..], &of_producer[..]].concat())?;

    // Translate the clients' warnings back to the keys as the user wrote them.
    for (key, value) in of_clients {
        let (prefix, name) = key_warnings::split_prefix(key);
        // A client renames librdkafka's keys to Java's, so its warning may have either name.
        let java_names = with_java_names([(name, value)]);
        let is_about_key = |warning: &&KeyWarning| {
            key_of(warning) == name || java_names.iter().any(|(name, _)| key_of(warning) == name)
        };
        let [of_consumer, of_producer] =
            [&consumer_warnings, &producer_warnings].map(|raised| raised.iter().find(is_about_key));
        let warning = match prefix {
            // A key without a prefix gets a warning only if both clients have raised one.
            "" => of_producer.and(of_consumer),
            "producer." => of_producer,
            _ => of_consumer,
        };
        warnings.extend(warning.map(|warning| key_warnings::of_client(key, warning)));
        // Exactly-once processing always reads with `read_committed`.
        if config.is_exactly_once() && (name, value) == ("isolation.level", "read_uncommitted") {
            warnings.push(KeyWarning::WithoutEffect(key.to_owned()));
        }
    }

    config.warnings.clone_from(&warnings);
    Ok((StreamsConfig { consumer, producer, error_handler: errors.into_handler(), ..config }, warnings))
}

fn key_of(warning: &KeyWarning) -> &str {
    match warning {
        KeyWarning::Unknown { key, .. } | KeyWarning::WithoutEffect(key) => key,
    }
}

fn number<T: FromStr>(key: &str, value: &str) -> Result<T, ConfigError> {
    value.parse().map_err(|_| invalid(key, value, "a whole number that is not negative"))
}

#[cfg(test)]
mod tests {
    use ::config::service::streams::KEYS;

    use super::*;

    #[test]
    fn keys_reach_streams_and_its_clients() {
        let (config, warnings) = StreamsConfig::from_properties([
            ("application.id", "shop"),
            ("bootstrap.servers", "127.0.0.1:1"),
            ("processing.guarantee", "exactly_once_v2"),
            ("producer.linger.ms", "7"),
            ("linger.ms", "3"),
            ("max.poll.records", "9"),
            ("topic.min.insync.replicas", "2"),
            ("poll.ms", "1"),
            ("num.stream.treads", "2"),
        ])
        .unwrap();
        assert_eq!((config.producer.linger.as_millis(), config.consumer.max_poll_records), (7, 9));
        assert_eq!(config.effective_commit_interval(), Duration::from_millis(100));
        assert_eq!(config.topic_configs["min.insync.replicas"], "2");
        assert_eq!(warnings.iter().map(key_of).collect::<Vec<_>>(), ["poll.ms", "num.stream.treads"]);
        assert_eq!(config.check("shop"), Ok(()));
        assert!(config.check("other").unwrap_err().to_string().contains("application.id"));
    }

    #[test]
    fn warnings_name_the_key_as_written_and_the_closest_one() {
        let warnings =
            |key| StreamsConfig::from_properties([("bootstrap.servers", "127.0.0.1:1"), (key, "1")]).unwrap().1;
        for (key, nearest) in [
            ("num.stream.treads", "num.stream.threads"),
            ("lingr.ms", "linger.ms"),
            ("producer.lingr.ms", "producer.linger.ms"),
            ("produce.linger.ms", "producer.linger.ms"),
            ("consumer.state.dir", "state.dir"),
            ("topic.retension.ms", "topic.retention.ms"),
        ] {
            assert_eq!(warnings(key), [KeyWarning::Unknown { key: key.into(), nearest: Some(nearest.into()) }]);
        }
        for key in ["group.id", "producer.transactional.id", "consumer.linger.ms", "restore.consumer.max.poll.records"]
        {
            assert_eq!(warnings(key), [KeyWarning::WithoutEffect(key.into())]);
        }
    }

    #[test]
    fn every_row_is_read_and_has_the_default_of_its_field() {
        let mut config = StreamsConfig::new("");
        for (key, value) in KEYS.defaults() {
            config.set(&mut ErrorKeys::default(), key, value).unwrap();
        }
        let [from_rows, default] = [config, StreamsConfig::new("")].map(|config| config.with_chosen_guarantee(false));
        assert_eq!(format!("{from_rows:?}"), format!("{default:?}"));
        for key in KEYS.names() {
            assert_ne!(StreamsConfig::new("").set(&mut ErrorKeys::default(), key, "1"), Ok(false), "{key}");
        }
    }

    #[test]
    fn only_a_topology_with_state_defaults_to_exactly_once() {
        let chosen = |key, value, has_state| {
            let (config, _) =
                StreamsConfig::from_properties([("bootstrap.servers", "127.0.0.1:1"), (key, value)]).unwrap();
            let config = config.with_chosen_guarantee(has_state);
            config.check("shop").map(|()| config.guarantee)
        };
        assert_eq!(chosen("commit.interval.ms", "30000", true), Ok(Guarantee::ExactlyOnce));
        assert_eq!(chosen("commit.interval.ms", "30000", false), Ok(Guarantee::AtLeastOnce));
        assert_eq!(chosen("processing.guarantee", "at_least_once", true), Ok(Guarantee::AtLeastOnce));
    }

    #[test]
    fn invalid_values_name_their_key() {
        for (key, value) in [
            ("num.stream.threads", "0"),
            ("commit.interval.ms", "-1"),
            ("application.server", "localhost"),
            ("processing.guarantee", "exactly_once"),
            ("deserialization.exception.handler", "com.example.Handler"),
        ] {
            let config = StreamsConfig::from_properties([("bootstrap.servers", "127.0.0.1:1"), (key, value)]);
            let error = config.and_then(|(config, _)| config.check("shop")).unwrap_err();
            assert!(error.to_string().contains(key), "{error}");
        }
    }
}
