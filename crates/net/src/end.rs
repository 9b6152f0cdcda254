//! `End`: why a connection ended, in the words of the log.

use std::io;

use crate::frames::FrameError;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum End {
    #[error("closed by the peer")]
    Peer,
    #[error("its peer left in the middle of a frame")]
    Torn,
    #[error("idle for too long")]
    Idle,
    #[error("an unfinished frame held memory that others need")]
    Stalled,
    #[error("its answers were not read and held memory that others need")]
    Deaf,
    #[error("connections held too much memory (vltava.connection.memory.bytes), and it was among those that held most")]
    Evicted,
    #[error("the node has all the connections that it may have, and it had not logged in")]
    Displaced,
    #[error("not authenticated in time")]
    Unknown,
    #[error("the TLS handshake failed: {0}")]
    Handshake(io::Error),
    #[error("the node is stopping")]
    Stopping,
    #[error("a request could not be answered")]
    Refused,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Io(#[from] io::Error),
}
