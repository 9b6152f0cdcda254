//! The configuration of a [`Producer`](crate::Producer).

use std::time::Duration;

use batch::{Codec, Compression};

use super::setting::Setting;
use super::{ClientConfig, ConfigError, KeyWarning, fill, settings};

/// Whose acknowledgement a record needs. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[repr(i16)]
pub enum Acks {
    /// Nobody's: records may be lost without notice.
    None = 0,
    /// The leader's.
    Leader = 1,
    /// That of all replicas in sync.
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

/// Who chooses the partition of a record that names none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Partitioner {
    /// The key; records without one stay with a partition for a batch's worth of bytes, then go to another (KIP-480, KIP-794).
    #[default]
    ByKey,
    /// Nobody: the partitions that have a leader take turns, whatever the key is. Java's `RoundRobinPartitioner`.
    RoundRobin,
}

impl Setting for Partitioner {
    const EXPECTED: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner or an empty value";
    fn parse(text: &str) -> Option<Partitioner> {
        match text.rsplit('.').next() {
            Some("") | None => Some(Partitioner::ByKey),
            Some("RoundRobinPartitioner") => Some(Partitioner::RoundRobin),
            Some(_) => None,
        }
    }
}

settings! {
    /// How a [`Producer`](crate::Producer) works.
    pub struct ProducerConfig {
        nested client: ClientConfig = ClientConfig::default();
        /// Whose acknowledgement a record needs.
        "acks" acks: Acks = Acks::All;
        /// Are records written once and in order, whatever is tried again (KIP-98)? Needs `acks=all`.
        "enable.idempotence" idempotence: bool = true;
        /// A name by which a producer that is started again continues; allows transactions.
        "transactional.id" transactional_id: Option<String> = None;
        /// After so long the coordinator aborts a transaction that is left open.
        "transaction.timeout.ms" transaction_timeout: Duration = Duration::from_mins(1);
        /// Transactions that wait for somebody else's decision (KIP-939). Not supported: true is refused.
        "transaction.two.phase.commit.enable" two_phase_commit: bool = false;
        /// Bytes of a batch: it is sent when the next record would not fit.
        "batch.size" batch_size: usize = 16 * 1024;
        /// How long a batch waits for more records.
        "linger.ms" linger: Duration = Duration::from_millis(5);
        /// Bytes of records that may wait to be acknowledged; `send` waits beyond that.
        "buffer.memory" buffer_memory: usize = 32 * 1024 * 1024;
        /// How long `send` may wait for room or for the topic's metadata.
        "max.block.ms" max_block: Duration = Duration::from_mins(1);
        /// Longest request, and longest record before compression.
        "max.request.size" max_request_size: usize = 1024 * 1024;
        /// Requests under way to one broker at the same time. With idempotence no more than 5.
        "max.in.flight.requests.per.connection" max_in_flight: usize = 5;
        /// How long after `send` a record has succeeded or failed at the latest.
        "delivery.timeout.ms" delivery_timeout: Duration = Duration::from_mins(2);
        /// How often a batch is sent again; the delivery timeout ends it before.
        "retries" retries: usize = i32::MAX as usize;
        /// How batches are compressed.
        "compression.type" compression: CompressionType = CompressionType::None;
        /// gzip's level, 1 to 9; −1 is gzip's own default.
        "compression.gzip.level" gzip_level: i32 = -1;
        /// lz4's level; its encoder here has one only.
        "compression.lz4.level" lz4_level: i32 = 9;
        /// zstd's level, −131072 to 22.
        "compression.zstd.level" zstd_level: i32 = 3;
        /// Who chooses the partition of a record that names none. Other classes of Java are refused: records would go elsewhere.
        "partitioner.class" partitioner: Partitioner = Partitioner::ByKey;
        /// Is the partition of a record with a key chosen as if it had none?
        "partitioner.ignore.keys" ignore_keys: bool = false;
        /// Do records without a key go less often where more is waiting (KIP-794)?
        "partitioner.adaptive.partitioning.enable" adaptive_partitioning: bool = true;
        /// A broker that takes nothing for so long gets no records without a key; 0 turns it off.
        "partitioner.availability.timeout.ms" availability_timeout: Duration = Duration::ZERO;
        /// A topic that has not been written to for so long is forgotten.
        "metadata.max.idle.ms" metadata_max_idle: Duration = Duration::from_mins(5);
    }
}

impl ProducerConfig {
    /// The defaults, for this cluster.
    pub fn new(client: impl Into<ClientConfig>) -> ProducerConfig {
        ProducerConfig { client: client.into(), ..ProducerConfig::default() }
    }

    /// From Kafka's keys and their texts, on top of the defaults; keys that are passed over are named. As in Kafka, `acks` other
    /// than `all` turns idempotence off unless it is asked for.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(ProducerConfig, Vec<KeyWarning>), ConfigError> {
        let pairs: Vec<(K, V)> = pairs.into_iter().collect();
        let asked_for = pairs.iter().any(|(key, _)| key.as_ref() == "enable.idempotence");
        let mut config = ProducerConfig::default();
        let warnings = fill(&mut config, pairs)?;
        let fits = config.acks == Acks::All && config.retries > 0;
        if !asked_for && config.transactional_id.is_none() && !fits {
            config.idempotence = false;
        }
        config.check()?;
        Ok((config, warnings))
    }

    /// Refuses what cannot work, with Kafka's rules.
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
        if self.delivery_timeout < self.linger + self.client.request_timeout {
            return conflict("`delivery.timeout.ms` must be at least `linger.ms` + `request.timeout.ms`");
        }
        Ok(())
    }

    pub(crate) fn compression_of_batches(&self) -> Compression {
        let codec = self.compression.codec();
        match codec {
            Codec::Gzip if self.gzip_level >= 1 => Compression::with_level(codec, self.gzip_level),
            Codec::Lz4 => Compression::with_level(codec, self.lz4_level),
            Codec::Zstd => Compression::with_level(codec, self.zstd_level),
            _ => Compression::new(codec),
        }
    }
}

/// So many batches of a producer a broker can put back into order.
const MAX_IN_FLIGHT_IDEMPOTENT: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> Result<ProducerConfig, ConfigError> {
        let all = [("bootstrap.servers", "a:1")].into_iter().chain(pairs.iter().copied());
        ProducerConfig::from_properties(all).map(|(config, _)| config)
    }

    #[test]
    fn idempotence_follows_acks_unless_it_is_asked_for() {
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
    fn times_that_cannot_be_kept_are_refused() {
        assert!(properties(&[("delivery.timeout.ms", "1000")]).is_err());
        assert!(properties(&[("delivery.timeout.ms", "30005")]).is_ok());
    }
}
