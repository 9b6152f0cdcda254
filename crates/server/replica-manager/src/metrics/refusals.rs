//! `Refusals`: counts the records that failed validation.

use std::sync::Arc;

use batch::BatchError;
use observe::{Counter, Registry};

/// Rejected records, by the reasons that Kafka counts.
#[derive(Debug)]
pub struct Refusals {
    magic: Arc<Counter>,
    crc: Arc<Counter>,
    order: Arc<Counter>,
    key: Arc<Counter>,
}

impl Refusals {
    pub fn new(registry: &Registry) -> Refusals {
        let counter = |name: &str| registry.counter(&format!("kafka_server_brokertopicmetrics_{name}_total"), &[]);
        Refusals {
            magic: counter("invalidmagicnumberrecords"),
            crc: counter("invalidmessagecrcrecords"),
            order: counter("invalidoffsetorsequencerecords"),
            key: counter("nokeycompactedtopicrecords"),
        }
    }

    /// Counts a rejection with this error.
    pub fn count(&self, error: &BatchError) {
        match error {
            BatchError::Magic(_) | BatchError::OldFormat(_) => self.magic.add(1),
            BatchError::Crc { .. } => self.crc.add(1),
            BatchError::BaseOffset(_) | BatchError::Count { .. } | BatchError::Sequence { .. } => self.order.add(1),
            BatchError::Records { without_key, .. } => self.key.add(*without_key),
            _ => {}
        }
    }
}
