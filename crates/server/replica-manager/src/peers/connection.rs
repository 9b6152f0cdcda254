//! One connection to another node: requests and their responses in order, in the task of the caller.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use wire::{Api, EncodeError, Encoded, Request, frame};

use super::{Dialed, Link, PeerError};

/// The correlation ids below this one belong to the handshake and to SASL.
const FIRST_CORRELATION: i32 = 100;

/// A connection to another node. After an error, or a cancelled call of `send` or `ask`, the caller drops it.
pub struct Connection {
    link: Box<dyn Link>,
    client_id: Arc<str>,
    /// API key, lowest and highest version.
    versions: Vec<(i16, i16, i16)>,
    is_vltava: bool,
    /// When the SASL session is close to its end. A new connection replaces this one then.
    replace_at: Option<Instant>,
    next_sent: i32,
    next_received: i32,
    transferred: Transferred,
}

/// The bytes of a connection's requests and responses, before encryption.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transferred {
    pub sent: u64,
    pub received: u64,
}

impl Connection {
    pub(super) fn new(dialed: Dialed, client_id: Arc<str>) -> Connection {
        let Dialed { link, api_versions, lifetime } = dialed;
        Connection {
            link,
            client_id,
            versions: api_versions.api_keys.iter().map(|key| (key.api_key, key.min_version, key.max_version)).collect(),
            is_vltava: api_versions.is_vltava(),
            replace_at: lifetime.map(|lifetime| tasks::now() + lifetime.mul_f64(0.75)),
            next_sent: FIRST_CORRELATION,
            next_received: FIRST_CORRELATION,
            transferred: Transferred::default(),
        }
    }

    /// Is the peer a Vltava node?
    pub fn is_vltava(&self) -> bool {
        self.is_vltava
    }

    /// Is the SASL session close to its end?
    pub fn is_expiring(&self) -> bool {
        self.replace_at.is_some_and(|at| at <= tasks::now())
    }

    /// Can this idle connection carry another request?
    pub fn is_usable(&mut self) -> bool {
        // Nothing is due on an idle connection, so a ready result is a close or an error.
        !self.is_expiring() && self.link.poll_receive(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    /// The bytes since the last call.
    pub fn take_transferred(&mut self) -> Transferred {
        std::mem::take(&mut self.transferred)
    }

    /// Frees the receive buffer.
    pub fn release_buffer(&mut self) {
        self.link.release_buffer();
    }

    /// The highest version of an API that both nodes support.
    pub fn version(&self, api: Api) -> Result<i16, PeerError> {
        let ours = api.stable_versions();
        let theirs = self.versions.iter().find(|(key, ..)| *key == api.code());
        let common = theirs.map(|&(_, lowest, highest)| (lowest, highest.min(*ours.end())));
        // The highest version that neither node exceeds must also reach the lowest version of both.
        let usable = common.filter(|(lowest, version)| version >= lowest && ours.contains(version));
        usable.map(|(_, version)| version).ok_or(PeerError::Unsupported(api))
    }

    /// Sends a request in the highest common version, and waits for the response.
    pub async fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, PeerError> {
        self.ask_version(self.version(Api::of::<R>())?, request).await
    }

    /// Sends a request in this version, and waits for the response.
    pub async fn ask_version<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, PeerError> {
        self.send(version, request).await?;
        self.receive::<R>(version).await
    }

    /// Sends a request without waiting for the response.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<(), PeerError> {
        let encoded = frame::request_frame(self.next_sent, Some(&self.client_id), version, request);
        self.send_frame(encoded).await
    }

    async fn send_frame(&mut self, encoded: Result<Encoded, EncodeError>) -> Result<(), PeerError> {
        let frame = encoded.and_then(Encoded::into_bytes).map_err(|error| PeerError::Malformed(error.to_string()))?;
        self.next_sent = self.next_sent.wrapping_add(1);
        self.transferred.sent += frame.len() as u64;
        self.link.send(frame).await
    }

    /// Waits for the response to the oldest request in flight. Cancelling the call loses nothing.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, PeerError> {
        let decoded = frame::decode_response(self.receive_frame().await?, Api::of::<R>(), version);
        decoded.map(|(_, response)| response).map_err(|error| PeerError::Malformed(error.to_string()))
    }

    /// Waits until the length of the next response is known. Cancelling the call loses nothing.
    pub(crate) async fn response_length(&mut self) -> Result<usize, PeerError> {
        poll_fn(|context| self.link.poll_frame_length(context)).await
    }

    /// Like `receive`, but fails when a period of `limit` passes in which no byte arrives.
    /// `alarm` is the calling task's reusable timer.
    pub async fn receive_unless_silent<R: Request>(
        &mut self,
        version: i16,
        limit: Duration,
        alarm: &tasks::Alarm,
    ) -> Result<R::Response, PeerError> {
        loop {
            let before = self.link.partial_bytes();
            tokio::select! {
                biased;
                result = self.receive::<R>(version) => return result,
                () = alarm.at(tasks::now() + limit) => {}
            }
            // `partial_bytes` is the part of an incomplete response that has arrived.
            if self.link.partial_bytes() == before {
                return Err(PeerError::TimedOut);
            }
        }
    }

    async fn receive_frame(&mut self) -> Result<Bytes, PeerError> {
        let frame = poll_fn(|context| self.link.poll_receive(context)).await?;
        // The link has removed the frame's length field.
        self.transferred.received += (size_of::<i32>() + frame.len()) as u64;
        // A response starts with its correlation id.
        if frame.first_chunk() != Some(&self.next_received.to_be_bytes()) {
            return Err(PeerError::Malformed("the response has another request's correlation id".to_owned()));
        }
        self.next_received = self.next_received.wrapping_add(1);
        Ok(frame)
    }
}
