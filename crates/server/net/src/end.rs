//! `End`: why a connection ended, with the text that is logged.

use std::io;

use crate::frames::FrameError;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum End {
    #[error("closed by the peer")]
    Peer,
    #[error("the peer disconnected in the middle of a request")]
    Truncated,
    #[error("idle for too long")]
    Idle,
    #[error("an incomplete request held memory that other connections need")]
    Stalled,
    #[error("its unread responses held memory that other connections need")]
    UnreadResponses,
    #[error("its unread responses kept deleted segments open on a disk that is nearly full")]
    DeletedFiles,
    #[error("connections exceeded vltava.connection.memory.bytes, and this one was among the largest")]
    Evicted,
    #[error("the node reached its connection limit, and this connection had not authenticated")]
    Displaced,
    #[error("authentication timed out")]
    AuthenticationTimeout,
    #[error("the TLS handshake failed: {0}")]
    Handshake(io::Error),
    #[error("the node is shutting down")]
    Stopping,
    #[error("a response could not be produced")]
    Rejected,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Io(#[from] io::Error),
}
