//! Produces restored records. One that fitted into its topic only because it was compressed is compressed again.

use types::{ErrorCode, TopicPartition};
use vltava_client::{
    Acks, CompressionType, ConsumerRecord, Delivery, Producer, ProducerConfig, ProducerRecord, SendError,
};

use crate::Error;

/// The value for the producer's `max.request.size` and `buffer.memory`. It is so high that the topic's own limit
/// decides whether a record fits.
pub const MAX_RECORD_BYTES: usize = 128 << 20;
/// A broker closes the connection after a request above `socket.request.max.bytes`, so a larger record is compressed.
const MAX_UNCOMPRESSED_BYTES: usize = 64 << 20;
/// The codecs to try for a record that is too large, with the level of zstd. The last ones are slow or rarely better.
const CODECS: [(CompressionType, i32); 6] = [
    (CompressionType::Zstd, 3),
    (CompressionType::Gzip, 3),
    (CompressionType::Zstd, 19),
    (CompressionType::Zstd, 22),
    (CompressionType::Lz4, 3),
    (CompressionType::Snappy, 3),
];

pub(crate) struct Sender {
    config: ProducerConfig,
    producer: Producer,
    /// A producer for each of the first `CODECS`, created when a record first needs it.
    compressing: Vec<Producer>,
}

/// Whether the topic rejects this record, and may accept others.
pub(crate) fn is_about_record(error: &SendError) -> bool {
    is_too_large(error) || error.code() == Some(ErrorCode::InvalidRecord)
}

fn is_too_large(error: &SendError) -> bool {
    matches!(error.code(), Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge))
}

/// The bytes of a record's key, value and headers.
pub(crate) fn size_of(record: &ConsumerRecord) -> usize {
    let headers = record.headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
    headers.chain([record.key.as_ref(), record.value.as_ref()]).flatten().map(|bytes| bytes.len()).sum()
}

impl Sender {
    /// The producer waits for all in-sync replicas, because the progress moves past each acknowledged record.
    pub(crate) fn new(mut config: ProducerConfig) -> Result<Sender, Error> {
        config.acks = Acks::All;
        config.transactional_id = None;
        Ok(Sender { producer: Producer::new(config.clone())?, config, compressing: Vec::new() })
    }

    /// Queues a record. [`Sender::finish`] must follow.
    pub(crate) async fn begin(&self, target: &TopicPartition, record: &ConsumerRecord) -> Result<Delivery, SendError> {
        match size_of(record) {
            // The record is not sent. This error makes `finish` try it with compression.
            size if size > MAX_UNCOMPRESSED_BYTES => {
                Err(SendError::TooLarge { size, limit: MAX_UNCOMPRESSED_BYTES, key: "socket.request.max.bytes" })
            }
            _ => queue(&self.producer, target, record).await,
        }
    }

    /// Waits until the record is stored. It is sent again only after an error that shows that it was not.
    /// `begun` is the result of `begin` for the same record.
    pub(crate) async fn finish(
        &mut self,
        target: &TopicPartition,
        record: &ConsumerRecord,
        begun: Result<Delivery, SendError>,
    ) -> Result<(), Error> {
        let mut result = confirm(begun).await;
        if result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::InvalidRecord)) {
            // One invalid record fails its whole batch, so this one may be valid. It gets one more attempt.
            result = confirm(self.begin(target, record).await).await;
        }
        // The codecs are tried in order while the record is too large. If none helps, the last error is returned.
        for (index, (compression, zstd_level)) in CODECS.into_iter().enumerate() {
            if !result.as_ref().is_err_and(is_too_large) {
                break;
            }
            if index == self.compressing.len() {
                let mut config = self.config.clone();
                config.compression = compression;
                config.zstd_level = zstd_level;
                // The level in `CODECS` is only that of zstd. gzip always gets its highest.
                config.gzip_level = 9;
                self.compressing.push(Producer::new(config)?);
            }
            result = confirm(queue(&self.compressing[index], target, record).await).await;
        }
        Ok(result?)
    }
}

/// Waits for the acknowledgement of a queued record, or returns the error of queueing it.
async fn confirm(begun: Result<Delivery, SendError>) -> Result<(), SendError> {
    begun?.await.map(drop)
}

/// Queues a copy of the record. The caller has checked that its header names are UTF-8, which the producer requires.
async fn queue(producer: &Producer, target: &TopicPartition, record: &ConsumerRecord) -> Result<Delivery, SendError> {
    let headers: Vec<_> = record
        .headers
        .iter()
        .map(|header| (str::from_utf8(&header.key).unwrap_or_default(), header.value.as_deref()))
        .collect();
    // The timestamp is the present, because retention could delete a record with its old one at once.
    let outgoing = ProducerRecord::to(&target.topic).partition(target.partition).headers(&headers);
    producer.send(ProducerRecord { key: record.key.as_deref(), value: record.value.as_deref(), ..outgoing }).await
}
