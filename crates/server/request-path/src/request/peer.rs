//! `PeerState`: the state of a connection from another node.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use controller::kraft::Presence;
use parking_lot::Mutex;
use replica_manager::fetch_sessions::ReplicaSession;
use types::NodeId;

/// The state of a connection that has sent a request with ClusterAction.
#[derive(Debug, Default)]
pub struct PeerState {
    is_peer: AtomicBool,
    follower: OnceLock<NodeId>,
    /// Absent while a fetch uses it.
    /// This is the follower's fetch session.
    replica_session: Mutex<Option<Box<ReplicaSession>>>,
    replica_session_bytes: AtomicUsize,
    /// The controller's handle for this connection of a broker. Closing it tells the controller that the broker may be
    /// gone.
    presence: Mutex<Option<Presence>>,
}

impl PeerState {
    /// Is another node at the other end? Request quotas do not apply to it.
    pub(crate) fn is_peer(&self) -> bool {
        self.is_peer.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_as_peer(&self) {
        self.is_peer.store(true, Ordering::Relaxed);
    }

    /// The connection carries this follower's fetches.
    pub(crate) fn serves_follower(&self, follower: NodeId) {
        self.mark_as_peer();
        self.follower.get_or_init(|| follower);
    }

    pub fn follower(&self) -> Option<NodeId> {
        self.follower.get().copied()
    }

    pub(crate) fn take_replica_session(&self) -> Option<Box<ReplicaSession>> {
        self.replica_session.lock().take()
    }

    pub(crate) fn keep_replica_session(&self, session: Box<ReplicaSession>) {
        self.replica_session_bytes.store(session.memory(), Ordering::Relaxed);
        *self.replica_session.lock() = Some(session);
    }

    pub fn memory(&self) -> usize {
        self.replica_session_bytes.load(Ordering::Relaxed)
    }

    /// The connection shows that a broker is alive.
    /// `attach` runs only for the first call.
    pub fn shows_presence(&self, attach: impl FnOnce() -> Presence) {
        self.presence.lock().get_or_insert_with(attach);
    }

    pub(crate) fn take_presence(&self) -> Option<Presence> {
        self.presence.lock().take()
    }
}
