//! Removes the committed offsets of a deleted topic from every group.
//!
//! A *decision* is the handling of one request or timeout. Its records are appended as one batch, which a `WriteBudget`
//! limits. In a decision, `durable` is the state replayed from the log, and `soft` is the state kept only in memory.

use state_machine::Ticket;
use types::{ErrorCode, Str, Uuid};

use crate::budget::WriteBudget;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{Answer, GroupCoordinator, GroupRecord};

/// A topic that was deleted from the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// Its name.
    pub name: Str,
    /// Its id: offsets of a new topic of the same name stay.
    pub topic_id: Uuid,
}

impl DecisionContext<'_> {
    /// Queues the removal of the topics' offsets, and starts it. If the queue is full, the offsets of further topics
    /// are left to expire, and the caller that `ticket` identifies gets POLICY_VIOLATION.
    pub(crate) fn topics_deleted(&mut self, ticket: Ticket, topics: Vec<DeletedTopic>) {
        self.soft.deleted_topics.extend(topics);
        self.remove_deleted_topics();

        // The limit applies to what is left after this decision's removals.
        let limit = self.soft.options.max_deleted_topics;
        let fits = self.soft.deleted_topics.len() <= limit;
        if !fits {
            self.soft.rejections.note(&state_machine::limits::DELETED_TOPICS);
        }
        self.soft.deleted_topics.truncate(limit);
        self.answer(ticket, Answer::Done(if fits { ErrorCode::None } else { ErrorCode::PolicyViolation }));
    }

    /// Removes as many offsets of deleted topics as one decision may write; the rest follows at once.
    pub(crate) fn remove_deleted_topics(&mut self) {
        let mut budget = WriteBudget::new(&self.soft.options);
        while let Some(topic) = self.soft.deleted_topics.front().cloned() {
            for record in self.durable.topic_tombstones(&topic) {
                // The written tombstones are applied before the timer fires, so the next step finds only the remaining
                // offsets.
                if !budget.admits(&record) {
                    self.soft.timers.schedule(Timer::DeletedTopics, self.now.monotonic);
                    return;
                }
                self.out.records.push(record);
            }
            self.soft.deleted_topics.pop_front();
            // The topic is remembered until the next decision, so that the removal can be repeated if the append fails.
            self.soft.cleared_topics.push(topic);
        }
    }
}

impl GroupCoordinator {
    /// The tombstones for all offsets of a topic, including pending ones.
    /// Pending offsets belong to open transactions.
    fn topic_tombstones<'t>(&'t self, topic: &'t DeletedTopic) -> impl Iterator<Item = GroupRecord> + 't {
        let committed = self.offsets.of_topic(&topic.name).flat_map(move |(group_id, offsets)| {
            offsets.iter().filter_map(move |(&partition, offset)| {
                // A zero id means that the offset was stored without one, so the name alone decides.
                let is_gone = offset.topic_id.is_zero() || offset.topic_id == topic.topic_id;
                is_gone.then(|| GroupRecord::offset_tombstone(group_id, &topic.name, partition))
            })
        });
        // A tombstone drops both the committed and the pending offsets of its partition. A partition with a committed
        // offset needs none here: either it has one above, or that offset belongs to a new topic and must stay.
        // `open` has, for each partition, the ids of the producers whose transactions have an offset in it.
        let pending = self.pending.of_topic(&topic.name).flat_map(move |(group_id, open)| {
            open.iter().filter_map(move |(&partition, producers)| {
                let is_gone = producers
                    .iter()
                    .filter_map(|&producer| self.pending.get(producer, group_id, &topic.name, partition))
                    .any(|offset| offset.topic_id.is_zero() || offset.topic_id == topic.topic_id);
                let is_committed = self.offsets.get(group_id, &topic.name, partition).is_some();
                (is_gone && !is_committed).then(|| GroupRecord::offset_tombstone(group_id, &topic.name, partition))
            })
        });
        committed.chain(pending)
    }
}
