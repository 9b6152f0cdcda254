//! The production transport: TCP with TLS and SASL, on the client library's low-level interface.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use config::{Settings, key};
use parking_lot::Mutex;
use tasks::BoxFuture;
use tokio::io::AsyncWriteExt;
use vltava_client::raw::{RawDialer, Stream};
use vltava_client::{ConnectError, ConnectFailure};
use wire::frame::{LENGTH_SIZE, frame_length};

use super::{Address, Dialed, Link, PeerError, Role, SOFTWARE_NAME, Transport, security};

/// The buffer size for the first read of a frame. A small response arrives whole in it.
const FIRST_READ: usize = 32 * 1024;
/// The buffer grows by at most this much ahead of the bytes that have arrived, whatever length a peer announces.
const MAX_RESERVE: usize = 16 * 1024 * 1024;

/// Connects over TCP.
#[derive(Debug)]
pub struct Tcp(Mutex<State>);

#[derive(Debug)]
struct State {
    settings: Arc<Settings>,
    /// By role. A dialer is made at the first connection and keeps the keys and tokens that it has loaded.
    dialers: [Option<RawDialer>; 2],
}

impl Tcp {
    pub fn new(settings: Arc<Settings>) -> Tcp {
        Tcp(Mutex::new(State { settings, dialers: [None, None] }))
    }

    /// The dialer for a role, with the settings that it was made from.
    fn dialer(&self, role: Role) -> Result<(RawDialer, Arc<Settings>), PeerError> {
        let State { settings, dialers } = &mut *self.0.lock();
        let dialer = match dialers[role as usize].take() {
            Some(dialer) => dialer,
            None => {
                let config = security::client_config(settings, role).map_err(PeerError::Misconfigured)?;
                let dialer = match role {
                    Role::Broker => RawDialer::for_brokers(config, SOFTWARE_NAME),
                    Role::Controller => RawDialer::for_controllers(config, SOFTWARE_NAME),
                };
                // The limit is the time after which a connection is replaced if its peer acknowledges nothing.
                dialer.with_half_open_limit(super::half_open_limit(settings))
            }
        };
        Ok((dialers[role as usize].insert(dialer).clone(), settings.clone()))
    }
}

impl Transport for Tcp {
    fn dial<'a>(&'a self, role: Role, address: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
        Box::pin(async move {
            let (dialer, settings) = self.dialer(role)?;
            let setup_timeout = tasks::millis(settings.get_long(key!("socket.connection.setup.timeout.ms")));
            let raw = dialer.connect(&address.to_string(), setup_timeout).await.map_err(|error| {
                // A final error comes from wrong settings or credentials, which a retry does not correct.
                if error.reason.is_final() {
                    // The operator may replace a key store, so the next attempt reads the files again.
                    self.0.lock().dialers[role as usize] = None;
                }
                explain(&error, &settings, role)
            })?;
            let unlimited_frame_bytes = usize::MAX;
            let link = link(raw.stream, unlimited_frame_bytes);
            Ok(Dialed { link, api_versions: raw.api_versions, lifetime: raw.session_lifetime })
        })
    }

    fn reconfigure(&self, settings: &Arc<Settings>) {
        *self.0.lock() = State { settings: settings.clone(), dialers: [None, None] };
    }
}

/// Converts a failed connection attempt into a `PeerError`. A final failure, which no retry corrects, becomes
/// `Misconfigured` with the cause and the keys that can correct it. `role` says whether the peer is a broker or a
/// controller, which selects the listener.
fn explain(error: &ConnectError, settings: &Settings, role: Role) -> PeerError {
    let listener = security::listener(settings, role);
    let same_protocol = format!("give {listener} the same entry in listener.security.protocol.map on all nodes");
    PeerError::Misconfigured(match &error.reason {
        // These two have variants of their own, because they can show that the peer's process has ended.
        ConnectFailure::Refused => return PeerError::Refused,
        ConnectFailure::ClosedAtOnce | ConnectFailure::ClosedInTlsHandshake => return PeerError::Closed,
        reason if !reason.is_final() => return PeerError::Unreachable(error.to_string()),
        ConnectFailure::BrokerPort => "this is a broker listener: controller.quorum.voters and \
                                       controller.quorum.bootstrap.servers must name controller listeners"
            .to_owned(),
        ConnectFailure::ControllerPort => {
            "this is a controller listener: that broker's advertised.listeners must name its broker listener".to_owned()
        }
        ConnectFailure::Tls => format!("the listener expects TLS: {same_protocol}"),
        ConnectFailure::NoTls => format!("the listener does not use TLS: {same_protocol}"),
        ConnectFailure::TlsHandshake(reason) => {
            format!(
                "the TLS handshake failed ({reason}): check the key store and trust store of {listener} on both nodes"
            )
        }
        ConnectFailure::Authentication(reason) => format!(
            "authentication failed ({reason}): check {} and the credentials in the sasl.jaas.config of {listener}",
            security::mechanism_key(role)
        ),
        _ => error.to_string(),
    })
}

pub(super) fn link(stream: Box<dyn Stream>, max_frame_bytes: usize) -> Box<dyn Link> {
    Box::new(TcpLink { stream, max_frame_bytes, buffer: BytesMut::new() })
}

struct TcpLink {
    max_frame_bytes: usize,
    stream: Box<dyn Stream>,
    /// Received bytes. The allocation is used again once the frames that were cut from it are dropped.
    buffer: BytesMut,
}

impl TcpLink {
    /// The length of the first frame in the buffer and the bytes that it still lacks; `None` before the length is in.
    fn missing(&self) -> Result<Option<(usize, usize)>, PeerError> {
        let Some(&prefix) = self.buffer.first_chunk() else { return Ok(None) };
        let length = frame_length(prefix).map_err(|error| PeerError::Malformed(error.to_string()))?;
        if length > self.max_frame_bytes {
            return Err(PeerError::Malformed(format!(
                "a response has {length} bytes, and the limit is {}",
                self.max_frame_bytes
            )));
        }
        Ok(Some((length, (LENGTH_SIZE + length).saturating_sub(self.buffer.len()))))
    }

    /// Reads up to `max_bytes` into the buffer. The first read of a frame may fill the buffer that earlier frames have
    /// left.
    fn poll_read(&mut self, context: &mut Context<'_>, mut max_bytes: usize) -> Poll<Result<(), PeerError>> {
        if self.buffer.is_empty() {
            // Start at the front of the allocation, so that the next large frame fits without a move.
            // `try_reclaim` moves the start only if the request exceeds the present capacity.
            let _ = self.buffer.try_reclaim(self.buffer.capacity() + 1);
            max_bytes = max_bytes.max(self.buffer.capacity());
        }
        self.buffer.reserve(max_bytes);
        let mut window = (&mut self.buffer).limit(max_bytes);
        Poll::Ready(match ready!(tokio_util::io::poll_read_buf(Pin::new(&mut self.stream), context, &mut window)) {
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => Err(PeerError::TimedOut),
            // A read of 0 bytes is the end of the stream.
            Ok(0) | Err(_) => Err(PeerError::Closed),
            Ok(_) => Ok(()),
        })
    }
}

impl Link for TcpLink {
    fn send(&mut self, frame: Bytes) -> BoxFuture<'_, Result<(), PeerError>> {
        Box::pin(async move {
            self.stream.write_all(&frame).await.map_err(|_| PeerError::Closed)?;
            self.stream.flush().await.map_err(|_| PeerError::Closed)
        })
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, PeerError>> {
        loop {
            let max_bytes = match self.missing()? {
                // The frame is complete.
                Some((length, 0)) => {
                    self.buffer.advance(LENGTH_SIZE);
                    return Poll::Ready(Ok(self.buffer.split_to(length).freeze()));
                }
                // One byte more than the frame needs: a short read tells the runtime that the socket is drained.
                Some((_, missing)) => missing.min(MAX_RESERVE) + 1,
                None => FIRST_READ,
            };
            ready!(self.poll_read(context, max_bytes))?;
        }
    }

    fn poll_frame_length(&mut self, context: &mut Context<'_>) -> Poll<Result<usize, PeerError>> {
        loop {
            if let Some((length, _)) = self.missing()? {
                return Poll::Ready(Ok(length));
            }
            ready!(self.poll_read(context, FIRST_READ))?;
        }
    }

    fn partial_bytes(&self) -> usize {
        self.buffer.len()
    }

    fn release_buffer(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }
}
