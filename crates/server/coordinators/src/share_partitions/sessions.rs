//! Share sessions: one for each member on each broker. A session ends with its final request or with the connection
//! that opened it, and then releases the member's records.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use replica_manager::partition::{Partition, Waiters};
use shares::partition::Owner;
use state_machine::Share;
use types::{ErrorCode, Str, Uuid};

use super::group_config::GroupConfig;
use super::{Attachment, LedPartition, SharePartitions};

/// The memory of a session, and of each of its partitions in a parked fetch.
const SESSION_BYTES: usize = 1024;
const SLOT_BYTES: usize = 320;

/// A topic id and a partition number.
pub type PartitionId = (Uuid, i32);

pub struct ShareSession {
    shares: Arc<SharePartitions>,
    /// The group id and the member id.
    key: (Str, Str),
    pub owner: Owner,
    has_ended: AtomicBool,
    /// Its parked fetches, which end with it or with its next request.
    pub waiters: Waiters,
    state: Mutex<State>,
    _memory: Share,
}

struct State {
    next_epoch: i32,
    config: GroupConfig,
    slots: BTreeMap<PartitionId, Slot>,
}

struct Slot {
    /// False for a forgotten partition, which stays while the member holds records of it.
    is_fetched: bool,
    attachment: Option<Arc<Attachment>>,
    _memory: Share,
}

/// The share sessions that a connection has opened.
#[derive(Debug, Default)]
pub struct ConnectionSessions(Mutex<Vec<Weak<ShareSession>>>);

impl ConnectionSessions {
    /// Ends the sessions when the connection closes. Each one that is still open counts as an eviction.
    pub fn end(&self) {
        let sessions = std::mem::take(&mut *self.0.lock());
        for session in sessions.iter().filter_map(Weak::upgrade).filter(|session| !session.has_ended()) {
            session.shares.metrics.evictions.add(1);
            session.end();
        }
    }
}

impl Drop for ConnectionSessions {
    fn drop(&mut self) {
        self.end();
    }
}

impl SharePartitions {
    /// Opens a session, which ends the member's previous one and takes over its record locks. Returns `None` at the
    /// memory limit of share groups, or at `group.share.max.share.sessions`, which does not apply to such a
    /// replacement.
    pub fn open_session(
        self: &Arc<Self>,
        (group, member): &(Str, Str),
        connection: &ConnectionSessions,
    ) -> Option<Arc<ShareSession>> {
        // The copies do not keep the request's buffer alive.
        let key = (group.detached(), member.detached());
        let config = GroupConfig::of(&self.parts, group);
        // The bytes count against the memory limit until the session drops `memory`.
        let memory = self.reserve(SESSION_BYTES + group.len())?;
        let mut sessions = self.sessions.lock();
        // The owner is the id under which the member holds record locks. A slot is the session's entry for one
        // partition. `take_slots` ends the old session without releasing its locks.
        let (owner, mut slots) = match sessions.get(&key).and_then(|old| Some((old.owner, old.take_slots()?))) {
            Some(inherited) => inherited,
            None if sessions.len() >= self.parts.settings.get_int("group.share.max.share.sessions") as usize => {
                return None;
            }
            None => (self.next_owner.fetch_add(1, Ordering::Relaxed), BTreeMap::new()),
        };
        // The new session's requests list the partitions to fetch. An inherited one stays only while the member holds
        // records of it.
        for slot in slots.values_mut() {
            slot.is_fetched = false;
        }
        slots.retain(|_, slot| slot.has_locks_of(owner));
        // The request that opens a session has the epoch 0, so the next one has 1.
        let session = Arc::new(ShareSession {
            shares: self.clone(),
            key: key.clone(),
            owner,
            has_ended: AtomicBool::new(false),
            waiters: Waiters::default(),
            state: Mutex::new(State { next_epoch: 1, config, slots }),
            _memory: memory,
        });
        sessions.insert(key, session.clone());
        // The connection remembers its sessions, so that it can end them when it closes.
        let mut opened = connection.0.lock();
        opened.retain(|session| session.strong_count() > 0);
        opened.push(Arc::downgrade(&session));
        Some(session)
    }

    /// The session of a request with this epoch, which is the expected one or -1.
    pub fn continue_session(&self, key: &(Str, Str), epoch: i32) -> Result<Arc<ShareSession>, ErrorCode> {
        let session = self.sessions.lock().get(key).cloned().ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != ShareSession::FINAL_EPOCH {
            let mut state = session.state.lock();
            if epoch != state.next_epoch {
                return Err(ErrorCode::InvalidShareSessionEpoch);
            }
            state.next_epoch = epoch_after(epoch);
        }
        // A new request ends the session's parked fetches.
        session.waiters.wake();
        Ok(session)
    }
}

/// After the largest epoch comes 1, because 0 opens a session and -1 closes it.
fn epoch_after(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

impl Slot {
    fn has_locks_of(&self, owner: Owner) -> bool {
        // `machine` is the share partition's state machine, which is `None` before it is loaded and after it is closed.
        let has_locks =
            |led: &LedPartition| led.state.lock().machine.as_ref().is_some_and(|machine| machine.is_locked_by(owner));
        self.attachment.as_ref().is_some_and(|attachment| has_locks(&attachment.led))
    }
}

impl ShareSession {
    /// The epoch of the request that closes a session.
    pub const FINAL_EPOCH: i32 = -1;

    pub fn group(&self) -> &Str {
        &self.key.0
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }

    /// Whether the session is open, and has had no request after the one with this epoch.
    pub fn is_at(&self, epoch: i32) -> bool {
        !self.has_ended() && self.state.lock().next_epoch == epoch_after(epoch)
    }

    /// Marks the session as ended. Returns its partitions to the first caller.
    fn take_slots(&self) -> Option<BTreeMap<PartitionId, Slot>> {
        let had_ended = self.has_ended.swap(true, Ordering::SeqCst);
        self.waiters.wake();
        (!had_ended).then(|| std::mem::take(&mut self.state.lock().slots))
    }

    /// Ends the session and releases the member's records.
    pub fn end(self: &Arc<Self>) {
        let mut sessions = self.shares.sessions.lock();
        // A session that has already ended may have a successor under the same key, which must stay.
        let Some(slots) = self.take_slots() else { return };
        sessions.remove(&self.key);
        drop(sessions);
        for attachment in slots.into_values().filter_map(|slot| slot.attachment) {
            attachment.led.change(|machine, now| machine.release_all(now, self.owner));
        }
    }

    /// Adds and removes partitions. Returns those to fetch, or `None` if the memory for them is missing. A forgotten
    /// partition keeps its slot while the member holds records of it.
    pub fn update(
        &self,
        added: impl Iterator<Item = PartitionId>,
        forgotten: impl Iterator<Item = PartitionId>,
    ) -> Option<Vec<PartitionId>> {
        let slots = &mut self.state.lock().slots;
        for id in added {
            match slots.entry(id) {
                Entry::Occupied(slot) => slot.into_mut().is_fetched = true,
                Entry::Vacant(slot) => {
                    slot.insert(Slot { is_fetched: true, attachment: None, _memory: self.shares.reserve(SLOT_BYTES)? });
                }
            }
        }
        for id in forgotten {
            slots.entry(id).and_modify(|slot| slot.is_fetched = false);
        }
        slots.retain(|_, slot| slot.is_fetched || slot.has_locks_of(self.owner));
        Some(slots.iter().filter(|(_, slot)| slot.is_fetched).map(|(id, _)| *id).collect())
    }

    /// The share partition from which to fetch.
    /// A share partition that has been closed is loaded again. NOT_LEADER_OR_FOLLOWER, which clients retry, also means
    /// that the session does not have the partition.
    pub fn attachment(&self, partition: &Arc<Partition>) -> Result<Arc<Attachment>, ErrorCode> {
        let slots = &mut self.state.lock().slots;
        let slot = slots.get_mut(&(partition.topic_id(), partition.number())).ok_or(ErrorCode::NotLeaderOrFollower)?;
        match slot.attachment.as_ref().filter(|attachment| !attachment.led.is_closed()) {
            Some(attachment) => Ok(attachment.clone()),
            None => Ok(slot.attachment.insert(Arc::new(self.shares.attach(&self.key.0, partition)?)).clone()),
        }
    }

    /// The group's share partition, if this broker has it.
    pub fn led(&self, (topic_id, partition): PartitionId) -> Option<Arc<LedPartition>> {
        let key = shares::coordinator::ShareKey { group: self.key.0.clone(), topic_id, partition };
        self.shares.led.lock().get(&key).cloned()
    }

    /// The group's `share.record.lock.duration.ms`.
    pub fn lock_ms(&self) -> i32 {
        let config = &mut self.state.lock().config;
        config.refresh(&self.shares.parts, &self.key.0);
        config.options.lock_ms as i32
    }

    pub(super) fn partition_count(&self) -> usize {
        self.state.lock().slots.len()
    }
}
