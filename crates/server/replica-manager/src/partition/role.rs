//! A replica's role, and the terms of its leadership.
//!
//! A change of role holds the write gate, a mutex, and flushes the queued appends. Every write checks the role under
//! it, so no batch of a deposed leader lands after the fetcher has started, and no fetched batch lands in a leader.

use std::sync::Arc;

use replication::{Leader, LeaderView};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NodeId, Offset, canary};

use super::{Partition, Precedence};

/// An unbroken period in which this broker leads a partition, named by its first leader epoch. The log is never
/// truncated during a term, so an offset identifies a record only together with its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term(LeaderEpoch);

#[derive(Debug)]
pub(super) enum Role {
    Leader(Term, Box<Leader>),
    /// Another broker leads, or none does.
    Follower {
        leader: NodeId,
        epoch: LeaderEpoch,
        last_term: Option<EndedTerm>,
    },
}

/// What was committed when a term ended. An acknowledgement that was due then is still given.
#[derive(Clone, Copy, Debug)]
pub(super) struct EndedTerm {
    pub(super) term: Term,
    pub(super) high_watermark: Offset,
    pub(super) in_sync: usize,
}

/// The replica counts of a partition that this broker leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replicas {
    pub all: usize,
    pub in_sync: usize,
    pub required: usize,
}

impl Role {
    /// Fails unless this broker leads in the epoch that the caller knows; -1 accepts any epoch.
    pub(super) fn leader_in(&mut self, known: LeaderEpoch) -> Result<&mut Leader, ErrorCode> {
        let epoch = match self {
            Role::Leader(_, leader) => leader.epoch(),
            Role::Follower { epoch, .. } => *epoch,
        };
        match self {
            _ if known != NO_EPOCH && known < epoch => Err(ErrorCode::FencedLeaderEpoch),
            _ if known != NO_EPOCH && known > epoch => Err(ErrorCode::UnknownLeaderEpoch),
            Role::Leader(_, leader) => Ok(leader),
            Role::Follower { .. } => Err(ErrorCode::NotLeaderOrFollower),
        }
    }
}

impl Partition {
    /// Applies `view`, the partition's registration in the metadata log, in which this broker leads. Returns the term
    /// if it is a new one.
    pub fn become_leader(self: &Arc<Partition>, view: LeaderView) -> Option<Term> {
        let now = self.context.clock.monotonic();
        // The leader epoch is unchanged, so only the ISR or the replicas have changed.
        if self.check_leader(view.epoch).is_ok() {
            self.update_isr_and_high_watermark(|leader| leader.update(view, now));
            return None;
        }

        let gate = self.write_gate.lock();
        // Batches that were queued in the previous leader epoch are written before the new one begins.
        self.log.write_queued();
        // If the follower has truncated its log, the checkpoint files are lowered to the new end before the first
        // append.
        self.finish_following();
        // A follower notes when its log starts later than its leader's. That comparison was with the previous leader.
        self.forget_later_start();
        // From now on, retention may move this log's start.
        self.log.set_follows_leader(false);
        self.forget_epochs_above(view.epoch);

        let mut role = self.role.lock();
        let end = self.log.log_end_offset();
        let committed = self.log.high_watermark();
        // A new leader epoch under the same leader continues the term.
        let new_term = matches!(*role, Role::Follower { .. }).then_some(Term(view.epoch));
        let term = if let Role::Leader(term, _) = *role { term } else { Term(view.epoch) };
        // A diskless topic can withhold the records from `released` on from its followers, until they are in the object
        // store. Any other topic returns `None`, and withholds nothing.
        let released = self.before_leading(view.epoch, view.is_recovering).unwrap_or(end);
        let epoch = view.epoch;
        let leader = Leader::withholding(view, released..end, committed, self.rules.load().min_in_sync, now);
        *role = Role::Leader(term, Box::new(leader));
        drop(role);

        // A formerly mirrored topic needs final markers, which abort the source's open transactions. A replica that has
        // missed them and wins an unclean election appends them before any other batch.
        let has_grown = self.append_opening_batches(epoch);
        drop(gate);

        // The high watermark is reported as moved, so that the log takes it and the waiters are woken.
        self.update_isr_and_high_watermark(|leader| Some(leader.high_watermark()));
        if has_grown {
            // The argument lets a caller wait for the fetches that this wakes, which is not needed here.
            self.log_has_grown(&Precedence::default());
        }
        // A diskless topic resumes its uploads.
        self.after_election();
        self.replica_fetches.mark();
        new_term
    }

    /// Makes the log continue in `epoch` if its last epoch is higher. That happens to a log that was copied into a
    /// recreated topic, which would otherwise reject every append.
    fn forget_epochs_above(&self, epoch: LeaderEpoch) {
        let Some(latest) = self.log.latest_epoch().filter(|latest| *latest > epoch) else { return };
        match self.log.begin_epoch(epoch) {
            Ok(()) => {
                tracing::warn!(partition = %self, epoch, latest, "the log has a higher leader epoch than the partition; keeping its records")
            }
            Err(error) => tracing::error!(partition = %self, %error, "cannot update the leader epochs"),
        }
    }

    /// Applies a registration in which another broker leads, or none. Returns true if that ends a term.
    pub fn become_follower(&self, leader: NodeId, epoch: LeaderEpoch) -> bool {
        let gate = self.write_gate.lock();
        // The canary is a deliberate bug that only tests enable.
        if !canary::planted("queue-outlives-leadership") {
            self.log.write_queued();
        }
        // A follower's retention deletes nothing above the log start offset, which the leader determines.
        self.log.set_follows_leader(true);
        if epoch != self.leader_epoch() {
            self.forget_later_start();
        }

        let mut role = self.role.lock();
        let (was_leader, last_term) = match &*role {
            Role::Leader(term, led) => {
                let ended =
                    EndedTerm { term: *term, high_watermark: led.high_watermark(), in_sync: led.in_sync().len() };
                // With too small an ISR, no acknowledgement was due.
                (true, Some(ended).filter(|_| led.has_enough_in_sync()))
            }
            Role::Follower { last_term, .. } => (false, *last_term),
        };
        *role = Role::Follower { leader, epoch, last_term };
        // A diskless topic stops its uploads.
        self.before_following();
        drop((role, gate));

        // All waiting Produce requests (`commits`), consumers (`waiters`) and followers (`replica_fetches`) must see
        // the new role.
        self.commits.wake_up_to(Offset::MAX);
        self.waiters.wake();
        self.replica_fetches.mark();
        was_leader
    }

    /// Applies `change` to the leader's record of its followers, if this broker leads. The leadership stays as it is.
    ///
    /// `change` returns the high watermark if it moved. This function then advances the log's high watermark, and wakes
    /// the consumers and the Produce requests that wait for it. It also submits the ISR change that `change` proposed.
    pub fn update_isr_and_high_watermark(self: &Arc<Partition>, change: impl FnOnce(&mut Leader) -> Option<Offset>) {
        let mut role = self.role.lock();
        let Role::Leader(_, leader) = &mut *role else { return };
        let partition_epoch = leader.view().partition_epoch;
        let committed = change(leader);
        let is_new_isr = leader.view().partition_epoch != partition_epoch;
        // The size of the ISR decides whether records need an fsync.
        let raised = (committed.is_some() || is_new_isr).then(|| self.raise_high_watermark(leader));

        // True once for each ISR change that the leader proposes.
        if leader.take_unsent() {
            // The receiver ends with the broker.
            let _ = self.context.isr_changes.send(self.clone());
        }
        // The flag makes the periodic check for lagging followers visit the partitions.
        if leader.needs_lag_check() {
            self.context.activity.lag.raise();
        }
        let Some(raised) = raised else { return };
        // Under the lock, so that no fetch takes the partition for unchanged after a producer was acknowledged.
        self.waiters.wake();
        drop(role);

        if let Some(offset) = committed {
            self.commits.wake_up_to(offset);
        }
        // The flag tells the broker that a high watermark may have moved.
        self.context.activity.high_watermarks.raise();
        if is_new_isr {
            self.replica_fetches.mark();
        } else {
            self.replica_fetches.mark_high_watermark();
        }
        if let Some(end) = raised.unsynced_end {
            self.request_sync(end);
        }
    }

    /// The leader's log has grown, so followers can fetch and the high watermark may move.
    pub fn log_has_grown(&self, readers: &Precedence) {
        if let Some(end) = self.offer_appended(readers) {
            self.request_sync(end);
        }
    }

    /// The same for several partitions, which can then share one fsync.
    pub fn logs_have_grown(partitions: &[Arc<Partition>], readers: &Precedence) {
        let unsynced = partitions.iter().filter_map(|partition| Some((partition, partition.offer_appended(readers)?)));
        Partition::request_syncs(unsynced);
    }

    /// Returns the offset up to which the caller must request an fsync.
    #[inline]
    fn offer_appended(&self, readers: &Precedence) -> Option<Offset> {
        // The file `vltava-run` lists the segments, and must follow a roll.
        self.log.record_end();
        // A diskless topic may withhold the records, and then replicates them after their upload.
        if self.withhold_appended() { None } else { self.offer_released(readers) }
    }

    /// Offers the followers all records that no feature withholds.
    /// If the high watermark moves, `readers` counts the woken fetches until they have run.
    pub fn replicate(&self, readers: &Precedence) {
        if let Some(end) = self.offer_released(readers) {
            self.request_sync(end);
        }
    }

    /// Returns the offset up to which the caller must request an fsync.
    fn offer_released(&self, readers: &Precedence) -> Option<Offset> {
        let raised = match &mut *self.role.lock() {
            Role::Leader(_, leader) => {
                // `released_end` is the offset up to which followers may fetch. The leader takes it as its log end.
                let committed = leader.local_end(self.released_end(), || self.context.clock.monotonic());
                let raised = self.raise_high_watermark(leader);
                if raised.has_moved {
                    self.waiters.wake_first(readers);
                }
                if let Some(offset) = committed {
                    self.commits.wake_up_to(offset);
                }
                raised
            }
            Role::Follower { .. } => return None,
        };
        // The followers' fetches are woken, and the followers are behind until they have fetched.
        self.replica_fetches.mark();
        self.context.activity.lag.raise();
        if raised.has_moved {
            self.context.activity.high_watermarks.raise();
        }
        raised.unsynced_end
    }

    /// Reads the leader's state, if this broker leads.
    pub fn as_leader<T>(&self, read: impl FnOnce(&Leader) -> T) -> Option<T> {
        match &*self.role.lock() {
            Role::Leader(_, leader) => Some(read(leader)),
            Role::Follower { .. } => None,
        }
    }

    /// The current leader epoch, as long as this term lasts.
    pub fn epoch_in(&self, term: Term) -> Option<LeaderEpoch> {
        match &*self.role.lock() {
            Role::Leader(current, leader) if *current == term => Some(leader.epoch()),
            _ => None,
        }
    }

    /// The leader and its epoch, as far as this broker knows.
    pub fn current_leader(&self) -> (NodeId, LeaderEpoch) {
        match &*self.role.lock() {
            Role::Leader(_, leader) => (leader.view().node, leader.epoch()),
            Role::Follower { leader, epoch, .. } => (*leader, *epoch),
        }
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.current_leader().1
    }

    pub fn is_leader(&self) -> bool {
        self.as_leader(|_| ()).is_some()
    }

    /// The replica counts; `None` if another broker leads.
    pub fn replicas(&self) -> Option<Replicas> {
        self.as_leader(|leader| Replicas {
            all: leader.view().replicas.len(),
            in_sync: leader.in_sync().len(),
            required: leader.required_in_sync(),
        })
    }

    /// Like [`Partition::check_leader`], but a follower in the ISR passes too. Returns whether this broker leads.
    pub(super) fn check_readable(&self, known: LeaderEpoch) -> Result<bool, ErrorCode> {
        match self.check_leader(known) {
            Ok(()) => Ok(true),
            Err(ErrorCode::NotLeaderOrFollower) if self.is_in_isr() => Ok(false),
            Err(code) => Err(code),
        }
    }

    /// Fails unless this broker leads in the epoch that the client knows; -1 accepts any epoch.
    pub fn check_leader(&self, known: LeaderEpoch) -> Result<(), ErrorCode> {
        self.role.lock().leader_in(known).map(|_| ())
    }
}
