//! Transactions that stay open for longer than any coordinator allows.
//!
//! The age comes from this broker's clock. The records' timestamps would not do, because producers choose them.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_state::node::Node;
use conditions::Condition;
use conditions::table::logs::TRANSACTION_HANGING;
use replica_manager::partition::Mirrored;
use types::{Offset, TRANSACTION_STATE, TopicPartition};

/// Since when each led partition has had its last stable offset below the high watermark.
#[derive(Default)]
pub(super) struct OpenTransactions(BTreeMap<(TopicPartition, Offset), Duration>);

impl OpenTransactions {
    /// One condition for each led partition whose last stable offset has stood still for too long.
    pub(super) fn conditions(&mut self, node: &Node) -> Vec<Condition> {
        let Some(broker) = node.broker.as_ref().filter(|_| node.cluster.image().topic(TRANSACTION_STATE).is_some())
        else {
            return Vec::new();
        };

        let now = node.clock.monotonic();
        let earlier = std::mem::take(&mut self.0);
        broker.partitions.for_each(|partition| {
            let offset = partition.log().last_stable_offset();
            // A topic that is mirrored from another cluster is exempt, because its transactions end when the source's
            // markers arrive.
            let is_open = offset < partition.high_watermark() && partition.is_leader();
            if is_open && Mirrored::of(partition).with(|state| state.read_only_topic().is_some()) != Some(true) {
                // The key includes the offset, so the time starts again whenever the last stable offset moves.
                let key = (partition.log().partition().clone(), offset);
                let since = earlier.get(&key).copied().unwrap_or(now);
                self.0.insert(key, since);
            }
        });

        let timeout_ms = node.settings.get_int("transaction.max.timeout.ms");
        let cleanup_ms = node.settings.get_int("transaction.abort.timed.out.transaction.cleanup.interval.ms");
        // A coordinator aborts a transaction only at its next cleanup after the timeout.
        let allowed = tasks::millis(timeout_ms) + 2 * tasks::millis(cleanup_ms);
        let hanging = self.0.iter().filter(|(_, since)| now - **since > allowed).map(|((name, offset), _)| {
            let cause = format!("the transaction at offset {offset} has outlasted transaction.max.timeout.ms");
            let condition = TRANSACTION_HANGING.because(cause).partition(&name.topic, name.partition);
            condition.with("offset", offset).with("timeout", timeout_ms)
        });
        hanging.collect()
    }
}
