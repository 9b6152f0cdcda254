//! Joins a replica's `MirrorState` with its log: the topic's phase, and the markers that end a copy.
//!
//! The producer ids of two clusters collide, and the source's open transactions would never end here. So before the
//! first local batch, a leader aborts those transactions and appends a marker at which every replica forgets the
//! source's producers. These are the *final markers*, and appending them *seals* the log.
//!
//! A *mirror* copies a topic from another cluster, its *source*, until a *switch* makes the topic writable.

use std::sync::Arc;

use batch::{BatchBuilder, EndTransactionMarker, Header, ValidatedBatch};
use metadata::image::mirror::{MirroredTopic, Removes, TopicState, key};
use storage::{Append, LogOptions, Origin, RESET_PRODUCER_ID};
use types::{LeaderEpoch, Offset};

use crate::mirror_state::{Access, MirrorState, offset_in};
use crate::partition::{AppendError, Partition, Precedence, Unacknowledged};

/// A replica as a mirror sees it.
#[derive(Clone, Copy, Debug)]
pub struct Mirrored<'p>(&'p Partition);

impl<'p> Mirrored<'p> {
    #[inline]
    pub fn of(partition: &'p Partition) -> Mirrored<'p> {
        Mirrored(partition)
    }

    /// Locks the state. Returns `None` if the topic has had no mirror since the replica was opened.
    #[inline]
    pub fn with<T>(self, work: impl FnOnce(&mut MirrorState) -> T) -> Option<T> {
        self.0.features.mirror.get().map(|state| work(&mut state.lock()))
    }

    /// Sets an optional part of the state. `None` creates no state.
    fn set<T>(self, value: Option<T>, set: fn(&mut MirrorState, Option<T>)) {
        if value.is_some() {
            self.0.features.mirror.get_or_init(Box::default);
        }
        self.with(|state| set(state, value));
    }

    /// Makes the replica a read-only copy, or writable with `None` or a stopped topic.
    pub fn set_topic(self, topic: Option<MirroredTopic>) {
        let read_only = topic.as_ref().filter(|topic| topic.state() != TopicState::Stopped);
        if self.read_only_topic().as_ref() == read_only {
            // No writer is affected, so the publisher need not wait for one.
            return self.set(topic, MirrorState::set_topic);
        }
        // The write gate orders the change with the appends.
        let gate = self.0.write_gate.lock();
        self.set(topic, MirrorState::set_topic);
        // A leader whose log lacks the final markers appends them before the first local write.
        let has_grown = self.0.is_leader() && self.seal_if_missed(self.0.leader_epoch());
        drop(gate);
        if has_grown {
            // This lets the followers fetch the markers, and the high watermark advance.
            self.0.log_has_grown(&Precedence::default());
        }
    }

    /// Applies the source's retention limits.
    pub fn set_retention(self, limits: Option<Arc<LogOptions>>) {
        self.set(limits, MirrorState::set_retention);
    }

    /// The source's retention limits, and the offset up to which they may delete; `None` if they may delete nothing.
    pub fn copied_retention(self) -> Option<(Arc<LogOptions>, Offset)> {
        self.with(|state| state.copied_retention(self.0.log_start()))?
    }

    fn read_only_topic(self) -> Option<MirroredTopic> {
        self.with(|state| state.read_only_topic().cloned())?
    }

    /// Rejects the appends of producers and coordinators to a mirrored topic. The exception is a transaction marker
    /// (`is_marker`) while a local transaction is open.
    #[inline]
    pub(super) fn check_writable(self, is_marker: bool) -> Result<(), AppendError> {
        let read_only = self.with(|state| match state.access() {
            Access::Writable => Ok(None),
            Access::ReadOnly(topic) => Ok(Some(topic.clone())),
            // The leader could not append the final markers, so the producer must retry.
            Access::Unsealed => Err(AppendError::NotLeader),
        });
        match read_only.transpose()?.flatten() {
            Some(topic) if !(is_marker && self.has_local_transaction(&topic)) => {
                Err(AppendError::Mirrored(topic.mirror().into()))
            }
            _ => Ok(()),
        }
    }

    /// Whether a local transaction is open, which wrote while the existing topic joined a mirror. It must end as its
    /// coordinator decides.
    fn has_local_transaction(self, topic: &MirroredTopic) -> bool {
        let common_end = || self.own_offset(topic, key::COMMON_ENDS);
        // If `REMOVES` is `nothing`, an existing topic has joined without a truncation, and the records from its common
        // end with the source on are local. `None`, for no open transaction, compares as less.
        topic.removes() == Some(Removes::Nothing)
            && self.0.producers().iter().any(|producer| producer.transaction_start >= Some(common_end()))
    }

    /// This partition's value under a key of the topic's mirror state, or 0.
    fn own_offset(self, topic: &MirroredTopic, key: &str) -> Offset {
        offset_in(topic, key, self.0.number()).unwrap_or(0)
    }

    /// Ends the copy with the final markers. A repetition adds nothing. Returns the offset after the last mirrored
    /// record, and the log end that the caller must wait for until it is committed.
    pub fn seal(self) -> Result<(Offset, Unacknowledged), AppendError> {
        let partition = self.0;
        // The write gate is the lock that each write and each change of role holds.
        let gate = partition.lock_write_gate();
        // Like an append with `acks=all`, this needs a leader with a large enough ISR. A term is an unbroken period in
        // which this broker leads.
        let any_term = None;
        let needs_isr = true;
        let (term, epoch) = partition.term_to_append(any_term, needs_isr)?;
        // A local transaction must end first, or the final markers would abort it.
        let topic = self
            .read_only_topic()
            .filter(|topic| topic.state() == TopicState::Stopping && !self.has_local_transaction(topic));
        // This fails with `NotLeader` unless the topic is `Stopping`, which means that its switch has begun, and has no
        // local transaction. After an earlier attempt, the mirrored records end where the local batches start.
        let local_start = self.start_of_local_batches(&topic.ok_or(AppendError::NotLeader)?)?;
        let common_end = local_start.unwrap_or_else(|| partition.log_end());

        // The last final marker has `RESET_PRODUCER_ID`. An empty log has no producers to forget, and needs none.
        let is_sealed =
            local_start.is_some() && self.last_header().is_some_and(|header| header.producer_id() == RESET_PRODUCER_ID);
        let written = if is_sealed || partition.log_end() == 0 { Ok(()) } else { self.append_final_markers(epoch) };
        let end = partition.log_end();
        debug_assert!(common_end <= end);
        drop(gate);

        // This lets the followers fetch the markers, also those of an attempt that has failed halfway. The argument
        // would count the woken fetches, which no caller waits for here.
        partition.log_has_grown(&Precedence::default());
        // `awaits_disk` says whether the markers must be fsynced before they count as acknowledged.
        let needs_disk = partition.awaits_disk(needs_isr, partition.context.clock.now_ms());
        written.map(|()| (common_end, Unacknowledged { term, end, needs_isr, needs_disk }))
    }

    /// A replica that missed the switch can win an unclean election. It then appends the final markers before any other
    /// batch. The caller holds the write gate. Returns true if the log may have grown.
    pub(super) fn seal_if_missed(self, epoch: LeaderEpoch) -> bool {
        // The result says whether markers were appended.
        let sealed = match self.with(|state| state.stopped_topic().cloned()).flatten() {
            Some(topic) => match self.lacks_final_markers(&topic) {
                Ok(true) => self.append_final_markers(epoch).map(|()| true),
                other => other,
            },
            None => Ok(false),
        };
        self.with(|state| state.set_unsealed(sealed.is_err()));
        sealed.unwrap_or_else(|error| {
            tracing::error!(partition = %self.0, %error,
                "cannot append the final markers of a mirror, so writes are rejected; restart the broker to try again");
            // Some of the markers may be in the log.
            true
        })
    }

    /// Whether the log has mirrored records, but ends before the last of the final markers.
    fn lacks_final_markers(self, topic: &MirroredTopic) -> Result<bool, AppendError> {
        let end = self.0.log_end();
        // An empty log needs no markers. One whose last epoch is the source's has none.
        if end == 0 || self.0.log.latest_epoch().is_some_and(|latest| latest < topic.first_local_epoch()) {
            return Ok(end > 0);
        }
        // The switch has appended one marker for each aborted transaction, and then the reset marker. A longer log has
        // them all.
        if end > self.own_offset(topic, key::COMMON_ENDS) + self.own_offset(topic, key::ABORTED) {
            return Ok(false);
        }
        // The log may end among the abort markers.
        let local_start = self.start_of_local_batches(topic)?.unwrap_or(end);
        let is_abort = |header: Header| header.is_control() && header.producer_id() != RESET_PRODUCER_ID;
        Ok((local_start..end).all(|offset| self.header_before(offset + 1).is_some_and(is_abort)))
    }

    /// The offset of the first batch that this cluster has written, if there is one.
    fn start_of_local_batches(self, topic: &MirroredTopic) -> Result<Option<Offset>, AppendError> {
        let first_local = topic.first_local_epoch();
        Ok(self
            .0
            .log
            .epoch_starts()?
            .into_iter()
            .find(|start| start.epoch >= first_local)
            .map(|start| start.start_offset))
    }

    /// Aborts each open transaction, and then appends the marker at which the replicas forget all producers.
    fn append_final_markers(self, leader_epoch: LeaderEpoch) -> Result<(), AppendError> {
        let partition = self.0;
        // The checkpoints must not stay above a truncated log end once new records take those offsets.
        partition.checkpoint_truncation()?;
        let open =
            partition.log.active_producers()?.into_iter().filter(|producer| producer.transaction_start.is_some());
        let producers = open.map(|producer| (producer.producer_id, producer.epoch, producer.coordinator_epoch.max(0)));
        let reset_marker = (RESET_PRODUCER_ID, 0, 0);
        for (id, epoch, coordinator_epoch) in producers.chain([reset_marker]) {
            let marker = EndTransactionMarker { committed: false, coordinator_epoch };
            let bytes = BatchBuilder::end_transaction(id, epoch, partition.context.clock.now_ms(), marker).build()?;
            let batch = ValidatedBatch::trusted(&bytes)?;
            // With `Origin::Replication`, the log does not check the marker against its producer state.
            partition.log.append(Append { batch, leader_epoch, origin: Origin::Replication, guard: None })?;
        }
        Ok(())
    }

    /// The header of the last batch, if it is on this disk.
    pub fn last_header(self) -> Option<Header> {
        self.header_before(self.0.log_end())
    }

    /// The header of the batch that ends exactly at `end`, if it is on this disk.
    fn header_before(self, end: Offset) -> Option<Header> {
        if end <= self.0.log_start() || self.0.log.size() == 0 {
            return None;
        }
        // A limit of one byte returns a single batch.
        let bytes = self.0.read_own(end - 1, 1).ok()??.read().ok()?;
        Header::parse_stored(&bytes).ok().filter(|header| header.next_offset() == end)
    }
}
