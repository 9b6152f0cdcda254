//! The configuration of a [`Producer`](crate::Producer).

use std::time::Duration;

use batch::{Codec, Compression};

use super::setting::Setting;
use super::{ClientConfig, ConfigError, KeyWarning, fill, settings};

/// The acknowledgements that the producer waits for (`acks`). The discriminants are Kafka's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[repr(i16)]
pub enum Acks {
    /// `acks=0`: do not wait for the broker. Records may be lost without an error.
    None = 0,
    /// `acks=1`: wait until the leader has appended the records.
    Leader = 1,
    /// `acks=all`: wait until all in-sync replicas have the records.
    #[default]
    All = -1,
}

impl Setting for Acks {
    const EXPECTED: &str = "all, -1, 1 or 0";
    fn parse(text: &str) -> Option<Acks> {
        match text {
            "all" | "-1" => Some(Acks::All),
            "1" => Some(Acks::Leader),
            "0" => Some(Acks::None),
            _ => None,
        }
    }
}

/// How the records of a batch are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the names are those of the codecs")]
pub enum CompressionType {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl CompressionType {
    pub(crate) fn codec(self) -> Codec {
        match self {
            CompressionType::None => Codec::None,
            CompressionType::Gzip => Codec::Gzip,
            CompressionType::Snappy => Codec::Snappy,
            CompressionType::Lz4 => Codec::Lz4,
            CompressionType::Zstd => Codec::Zstd,
        }
    }
}

impl Setting for CompressionType {
    const EXPECTED: &str = "none, gzip, snappy, lz4 or zstd";
    fn parse(text: &str) -> Option<CompressionType> {
        use CompressionType::*;
        [None, Gzip, Snappy, Lz4, Zstd].into_iter().find(|codec| codec.codec().name() == text)
    }
}

/// How the producer chooses the partition of a record that has no explicit partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Partitioner {
    /// Hashes the key, like Java's default partitioner. Records without a key stick to one partition for about one
    /// batch, then move to another (KIP-480, KIP-794).
    #[default]
    ByKey,
    /// Cycles through the partitions that have a leader, ignoring the key. Java's `RoundRobinPartitioner`.
    RoundRobin,
}

impl Setting for Partitioner {
    const EXPECTED: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner or an empty value";
    fn parse(text: &str) -> Option<Partitioner> {
        // Only the class's simple name counts. An empty value selects the default partitioner.
        match text.rsplit('.').next() {
            Some("") | None => Some(Partitioner::ByKey),
            Some("RoundRobinPartitioner") => Some(Partitioner::RoundRobin),
            Some(_) => None,
        }
    }
}

settings! {
    /// The settings of a [`Producer`](crate::Producer).
    pub struct ProducerConfig {
        nested client: ClientConfig = ClientConfig::default();
        /// The acknowledgements that the producer waits for.
        "acks" acks: Acks = Acks::All;
        /// Whether records are written once and in order despite retries (KIP-98). Requires `acks=all`.
        "enable.idempotence" idempotence: bool = true;
        /// Enables transactions. The id identifies the producer across restarts and fences its earlier instances.
        "transactional.id" transactional_id: Option<String> = None;
        /// The coordinator aborts a transaction that stays open for this long.
        "transaction.timeout.ms" transaction_timeout: Duration = Duration::from_mins(1);
        /// Two-phase commit with an external coordinator (KIP-939). Not supported: `true` is rejected.
        "transaction.two.phase.commit.enable" two_phase_commit: bool = false;
        /// The batch size in bytes. A batch is sent when the next record would not fit.
        "batch.size" batch_size: usize = 16 * 1024;
        /// How long a batch waits for more records.
        "linger.ms" linger: Duration = Duration::from_millis(5);
        /// The limit on the bytes of unacknowledged records. At the limit, `send` waits.
        "buffer.memory" buffer_memory: usize = 32 * 1024 * 1024;
        /// How long `send` may wait for buffer memory or for the topic's metadata.
        "max.block.ms" max_block: Duration = Duration::from_mins(1);
        /// The maximum size in bytes of a request, and of a record before compression.
        "max.request.size" max_request_size: usize = 1024 * 1024;
        /// The maximum number of requests in flight to one broker. With idempotence it must be at most 5.
        "max.in.flight.requests.per.connection" max_in_flight: usize = 5;
        /// The maximum time from `send` until a record succeeds or fails, including retries.
        "delivery.timeout.ms" delivery_timeout: Duration = Duration::from_mins(2);
        /// The maximum number of retries of a batch. `delivery.timeout.ms` also limits them.
        "retries" retries: usize = i32::MAX as usize;
        /// How batches are compressed.
        "compression.type" compression: CompressionType = CompressionType::None;
        /// gzip's level, 1 to 9; −1 is gzip's own default.
        "compression.gzip.level" gzip_level: i32 = -1;
        /// The lz4 level. It has no effect, because this client's encoder has only one level.
        "compression.lz4.level" lz4_level: i32 = 9;
        /// zstd's level, −131072 to 22.
        "compression.zstd.level" zstd_level: i32 = 3;
        /// The partitioner for records without an explicit partition. Java classes other than `RoundRobinPartitioner`
        /// are rejected, because ignoring one would send records to different partitions.
        "partitioner.class" partitioner: Partitioner = Partitioner::ByKey;
        /// Whether records with a key are partitioned as if they had none.
        "partitioner.ignore.keys" ignore_keys: bool = false;
        /// Whether partitions with longer queues get fewer of the records without a key (KIP-794).
        "partitioner.adaptive.partitioning.enable" adaptive_partitioning: bool = true;
        /// A broker that accepts no request for this long gets no records without a key. 0 disables the check.
        "partitioner.availability.timeout.ms" availability_timeout: Duration = Duration::ZERO;
        /// The metadata of a topic is dropped after this long without a send to it.
        "metadata.max.idle.ms" metadata_max_idle: Duration = Duration::from_mins(5);
    }
}

impl ProducerConfig {
    /// Creates the default configuration from bootstrap servers or a [`ClientConfig`].
    pub fn new(client: impl Into<ClientConfig>) -> ProducerConfig {
        ProducerConfig { client: client.into(), ..ProducerConfig::default() }
    }

    /// Parses Kafka properties on top of the defaults and validates the result. Also returns a warning for each ignored
    /// key.
    ///
    /// As in Java, `acks` other than `all` or `retries=0` disables idempotence, unless `enable.idempotence` or
    /// `transactional.id` is set.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(ProducerConfig, Vec<KeyWarning>), ConfigError> {
        let pairs: Vec<(K, V)> = pairs.into_iter().collect();
        let is_explicit = pairs.iter().any(|(key, _)| key.as_ref() == "enable.idempotence");
        let mut config = ProducerConfig::default();
        let warnings = fill(&mut config, pairs)?;
        let allows_idempotence = config.acks == Acks::All && config.retries > 0;
        if !is_explicit && config.transactional_id.is_none() && !allows_idempotence {
            config.idempotence = false;
        }
        config.check()?;
        Ok((config, warnings))
    }

    /// Validates the configuration by Kafka's rules.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.client.check()?;
        let conflict = |text: &str| Err(ConfigError::Conflict(text.to_owned()));
        if self.two_phase_commit {
            let key = "transaction.two.phase.commit.enable";
            return Err(ConfigError::Unsupported { key, value: "true".to_owned() });
        }
        if self.transactional_id.is_some() && !self.idempotence {
            return conflict("`transactional.id` needs `enable.idempotence=true`");
        }
        if self.idempotence && self.acks != Acks::All {
            return conflict("`enable.idempotence=true` requires `acks=all`: change one of the two");
        }
        if self.idempotence && self.max_in_flight > MAX_IN_FLIGHT_IDEMPOTENT {
            return conflict(
                "`enable.idempotence=true` requires `max.in.flight.requests.per.connection` to be at most 5",
            );
        }
        if self.idempotence && self.retries == 0 {
            return conflict("`enable.idempotence=true` requires `retries` greater than 0");
        }
        if self.max_in_flight == 0 {
            return conflict("`max.in.flight.requests.per.connection` must be at least 1");
        }
        // A record must have the time to wait in its batch, and then for one request.
        if self.delivery_timeout < self.linger + self.client.request_timeout {
            return conflict("`delivery.timeout.ms` must be at least `linger.ms` + `request.timeout.ms`");
        }
        Ok(())
    }

    /// The codec and the level with which the producer compresses its batches.
    pub(crate) fn compression_of_batches(&self) -> Compression {
        let codec = self.compression.codec();
        match codec {
            // The gzip level -1 falls through to the codec's default level.
            Codec::Gzip if self.gzip_level >= 1 => Compression::with_level(codec, self.gzip_level),
            Codec::Lz4 => Compression::with_level(codec, self.lz4_level),
            Codec::Zstd => Compression::with_level(codec, self.zstd_level),
            _ => Compression::new(codec),
        }
    }
}

/// A broker keeps the sequence numbers of this many batches per producer and partition.
const MAX_IN_FLIGHT_IDEMPOTENT: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> Result<ProducerConfig, ConfigError> {
        let all = [("bootstrap.servers", "a:1")].into_iter().chain(pairs.iter().copied());
        ProducerConfig::from_properties(all).map(|(config, _)| config)
    }

    #[test]
    fn idempotence_follows_acks_unless_it_is_set_explicitly() {
        assert!(properties(&[]).expect("valid").idempotence);
        assert!(!properties(&[("acks", "1")]).expect("valid").idempotence);
        assert!(properties(&[("acks", "1"), ("enable.idempotence", "true")]).is_err());
        assert!(properties(&[("acks", "1"), ("transactional.id", "t")]).is_err());
        assert!(properties(&[("max.in.flight.requests.per.connection", "6")]).is_err());
        let two_phases = properties(&[("transaction.two.phase.commit.enable", "true")]);
        assert!(matches!(two_phases, Err(ConfigError::Unsupported { .. })));
    }

    #[test]
    fn partitioners_are_named_by_their_classes() {
        let partitioner = |class| properties(&[("partitioner.class", class)]).map(|config| config.partitioner);
        let round_robin = partitioner("org.apache.kafka.clients.producer.RoundRobinPartitioner");
        assert_eq!((partitioner(""), round_robin), (Ok(Partitioner::ByKey), Ok(Partitioner::RoundRobin)));
        assert!(partitioner("com.example.Mine").is_err());
    }

    #[test]
    fn delivery_timeout_must_cover_linger_and_request_timeout() {
        assert!(properties(&[("delivery.timeout.ms", "1000")]).is_err());
        assert!(properties(&[("delivery.timeout.ms", "30005")]).is_ok());
    }
}
