//! Closes open connections whose peer has been revoked. The reloading thread does that, so a request pays nothing.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

use super::list::List;
use super::verdict::Judge;
use super::{all_trusted, in_force, is_enforced};
use crate::reload::InUse;

/// The watched peers, as weak references. A peer leaves when its `PeerWatch` is dropped.
static PEERS: InUse<Peer> = InUse::new();
/// The revocation lists that the last call of `close_revoked` used, by file. The lock also serializes those calls.
static CHECKED_LISTS: Mutex<Vec<Arc<Vec<List>>>> = Mutex::new(Vec::new());

struct Peer {
    address: String,
    chain: Vec<Vec<u8>>,
    close: Box<dyn Fn() + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The lists may have changed between its handshake and its registration.
    New,
    Checked,
    Closed,
}

/// Watches the peer of one connection. Keep it for as long as the connection is open.
#[must_use]
pub struct PeerWatch {
    _peer: Arc<Peer>,
}

impl fmt::Debug for PeerWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerWatch")
    }
}

/// Calls `close` on another thread if the peer's `chain` becomes revoked. Returns `None` if there is nothing to watch,
/// because the peer has no certificate or the process has no revocation list.
pub fn close_when_revoked(
    chain: Option<&[CertificateDer<'_>]>,
    address: &dyn fmt::Display,
    close: impl Fn() + Send + Sync + 'static,
) -> Option<PeerWatch> {
    let chain = chain.filter(|_| is_enforced())?;
    let peer = Peer {
        address: address.to_string(),
        chain: chain.iter().map(|der| der.to_vec()).collect(),
        close: Box::new(close),
        state: Mutex::new(State::New),
    };
    Some(PeerWatch { _peer: PEERS.add(peer) })
}

/// Closes the connections whose peer is revoked. It checks the new connections, or all if a list has changed.
pub(super) fn close_revoked() {
    let mut checked_lists = CHECKED_LISTS.lock();
    let lists = in_force();
    // `lists` has the current lists of each revocation file in the process. A reload replaces the `Arc` of a file's
    // lists, so the pointers show a change.
    let has_changed = !lists.iter().map(Arc::as_ptr).eq(checked_lists.iter().map(Arc::as_ptr));
    checked_lists.clone_from(&lists);

    let mut peers = PEERS.all();
    peers.retain(|peer| match *peer.state.lock() {
        State::New => true,
        State::Checked => has_changed,
        State::Closed => false,
    });
    if peers.is_empty() {
        return;
    }

    // `Judge` looks up a chain in the revocation lists, and returns the subject and serial number of its revoked
    // certificate. It needs the trusted CAs to find the issuers.
    let trusted = all_trusted();
    let judge = Judge::new(&lists, &trusted);
    let mut closed = Vec::new();
    for peer in &peers {
        let chain: Vec<&[u8]> = peer.chain.iter().map(Vec::as_slice).collect();
        let revoked = judge.revoked(&chain);
        *peer.state.lock() = if revoked.is_some() { State::Closed } else { State::Checked };
        if let Some(certificate) = revoked {
            (peer.close)();
            closed.push((certificate, peer.address.as_str()));
        }
    }

    // One line for each certificate, after all connections are closed, because the log's disk may be slow.
    closed.sort();
    for same in closed.chunk_by(|left, right| left.0 == right.0) {
        let (certificate, peer) = &same[0];
        tracing::warn!(?certificate, %peer, connections = same.len(), "closed the connections of a revoked certificate");
    }
}
