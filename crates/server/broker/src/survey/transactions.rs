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

/// Since when each led partition has had the same last stable offset below its high watermark.
#[derive(Default)]
pub(super) struct OpenTransactions(BTreeMap<(TopicPartition, Offset), Duration>);

impl OpenTransactions {
    /// Returns a condition, which is a problem that the broker reports to the operator, for each led partition whose
    /// last stable offset has stood still for too long. Each call also updates the times, so it must be called
    /// periodically. Nothing is checked while the cluster has no `__transaction_state` topic.
    pub(super) fn conditions(&mut self, node: &Node) -> Vec<Condition> {
        let Some(broker) = node.broker.as_ref().filter(|_| node.cluster.image().topic(TRANSACTION_STATE).is_some())
        else {
            return Vec::new();
        };

        let now = node.clock.monotonic();
        let earlier = std::mem::take(&mut self.0);
        broker.partitions.for_each(|partition| {
            let offset = partition.log().last_stable_offset();
            // A mirrored topic is read-only while it is copied from another cluster. It is exempt, because its
            // transactions end when the source's markers arrive. `with` returns `None` for a replica without mirror
            // state.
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
        // A coordinator aborts a transaction only at its next cleanup after the timeout. The second interval is a
        // margin.
        let allowed = tasks::millis(timeout_ms) + 2 * tasks::millis(cleanup_ms);
        let hanging = self.0.iter().filter(|(_, since)| now - **since > allowed).map(|((name, offset), _)| {
            let cause = format!("the transaction at offset {offset} has outlasted transaction.max.timeout.ms");
            let condition = TRANSACTION_HANGING.because(cause).partition(&name.topic, name.partition);
            condition.with("offset", offset).with("timeout", timeout_ms)
        });
        hanging.collect()
    }
}
