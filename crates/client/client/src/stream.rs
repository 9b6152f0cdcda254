//! The transport of a connection.

use tokio::io::{AsyncRead, AsyncWrite};

/// A byte stream in both directions, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}
