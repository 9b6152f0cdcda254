//! The key names and values of librdkafka and kcat, translated to those of the Java client.

/// Pairs of a librdkafka key and the equivalent Java key.
pub(super) const RENAMED: &[(&str, &str)] = &[
    ("compression.codec", "compression.type"),
    ("fetch.message.max.bytes", "max.partition.fetch.bytes"),
    ("fetch.wait.max.ms", "fetch.max.wait.ms"),
    ("max.in.flight", "max.in.flight.requests.per.connection"),
    ("message.max.bytes", "max.request.size"),
    ("message.send.max.retries", "retries"),
    ("message.timeout.ms", "delivery.timeout.ms"),
    ("metadata.broker.list", "bootstrap.servers"),
    ("queue.buffering.max.kbytes", "buffer.memory"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("request.required.acks", "acks"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"),
    ("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"),
    ("socket.receive.buffer.bytes", "receive.buffer.bytes"),
    ("socket.send.buffer.bytes", "send.buffer.bytes"),
    ("socket.timeout.ms", "request.timeout.ms"),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.keystore.key"),
    ("topic.metadata.refresh.interval.ms", "metadata.max.age.ms"),
];

/// Keys of librdkafka that have no counterpart here.
pub(super) const WITHOUT_EFFECT: &[&str] = &[
    "api.version.fallback.ms",
    "api.version.request",
    "batch.num.messages",
    "broker.address.family",
    "broker.version.fallback",
    "compression.level",
    "debug",
    "enable.auto.offset.store",
    "enable.partition.eof",
    "enable.ssl.certificate.verification",
    "log.connection.close",
    "partitioner",
    "queue.buffering.max.messages",
    "queued.max.messages.kbytes",
    "queued.min.messages",
    "socket.keepalive.enable",
    "socket.nagle.disable",
    "ssl.crl.location",
    "statistics.interval.ms",
];

/// Replaces librdkafka's keys and values with those of the Java client. If both names of a key are present, the Java
/// name takes precedence. The `from_properties` functions call this; use it to merge settings from several sources
/// first.
pub fn with_java_names<K: AsRef<str>, V: AsRef<str>>(pairs: impl IntoIterator<Item = (K, V)>) -> Vec<(String, String)> {
    let pairs: Vec<(K, V)> = pairs.into_iter().collect();
    let pairs: Vec<(&str, &str)> = pairs.iter().map(|(key, value)| (key.as_ref(), value.as_ref())).collect();
    // `all_plain` converts values with units, such as `10GiB` or `7d`, to the plain numbers that Kafka's keys take.
    config::units::all_plain(translate(&pairs))
}

/// Renames librdkafka's keys and converts their values. Other keys keep their names. A librdkafka key is dropped if
/// `pairs` also has its Java name.
fn translate(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    let is_given = |key: &str| pairs.iter().any(|(given, _)| *given == key);
    let mut translated = Vec::new();
    for &(key, value) in pairs {
        let Some(&(name, java)) = RENAMED.iter().find(|(name, _)| *name == key) else {
            // A key that both clients share can still have a value that only librdkafka accepts.
            translated.push((key.to_owned(), java_value(key, value)));
            continue;
        };
        if is_given(java) {
            continue;
        }
        translated.push((java.to_owned(), java_value(name, value)));
        // librdkafka's values are PEM, but the Java client's default store type is JKS. If `pairs` also sets the type,
        // the result has it twice, and the client uses the later one.
        match name {
            "ssl.ca.location" | "ssl.ca.pem" => translated.push(("ssl.truststore.type".to_owned(), "PEM".to_owned())),
            "ssl.key.pem" => translated.push(("ssl.keystore.type".to_owned(), "PEM".to_owned())),
            _ => {}
        }
    }
    translated
}

/// Converts a value to the form that the Java client expects. `key` is librdkafka's name.
fn java_value(key: &str, value: &str) -> String {
    match (key, value.trim()) {
        ("auto.offset.reset", "smallest" | "beginning") => "earliest".to_owned(),
        ("auto.offset.reset", "largest" | "end") => "latest".to_owned(),
        ("auto.offset.reset", "error") => "none".to_owned(),
        // The system's default size is 0 in librdkafka, and -1 in Java.
        ("socket.receive.buffer.bytes" | "socket.send.buffer.bytes", "0") => "-1".to_owned(),
        // In librdkafka, 0 means no limit.
        ("message.timeout.ms", "0") => i32::MAX.to_string(),
        // `buffer.memory` is in bytes. A value that is not a number stays unchanged for that key's parser.
        ("queue.buffering.max.kbytes", text) => {
            text.parse::<u64>().map_or_else(|_| value.to_owned(), |size| size.saturating_mul(1024).to_string())
        }
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Acks, AdminConfig, ConsumerConfig, OffsetReset, ProducerConfig, is_known_key};
    use super::*;

    #[test]
    fn every_renamed_key_has_a_target() {
        assert!(RENAMED.iter().all(|(_, java)| is_known_key(java) && RENAMED.iter().all(|(name, _)| name != java)));
    }

    #[test]
    fn a_kcat_file_configures_the_clients() {
        let login = [
            ("metadata.broker.list", "SASL_PLAINTEXT://a:1"),
            ("security.protocol", "sasl_plaintext"),
            ("sasl.mechanisms", "PLAIN"),
            ("sasl.username", "alice"),
            ("sasl.password", "secret"),
        ];
        let (admin, warnings) = AdminConfig::from_properties(login).expect("valid");
        assert_eq!((admin.client.sasl_mechanism.as_str(), warnings), ("PLAIN", Vec::new()));
        assert!(!format!("{admin:?}").contains("\"secret\""));
        let more = [("request.required.acks", "1"), ("queue.buffering.max.kbytes", "2048")];
        let (producer, _) = ProducerConfig::from_properties(login.into_iter().chain(more)).expect("valid");
        assert_eq!((producer.acks, producer.buffer_memory), (Acks::Leader, 2 << 20));
        let more = [("auto.offset.reset", "smallest")];
        let (consumer, _) = ConsumerConfig::from_properties(login.into_iter().chain(more)).expect("valid");
        assert_eq!(consumer.offset_reset, OffsetReset::Earliest);
    }

    #[test]
    fn the_java_name_wins() {
        let pairs = with_java_names([("linger.ms", "1"), ("queue.buffering.max.ms", "2")]);
        assert_eq!(pairs, [("linger.ms".to_owned(), "1".to_owned())]);
    }
}
