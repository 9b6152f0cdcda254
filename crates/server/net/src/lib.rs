//! The network layer: accepts connections, reads request frames, and sends responses.
//!
//! ```text
//!  accept ──▶ connection task ──▶ frames ──▶ Service::call (first polled in the order of arrival)
//!                  ▲                                │
//!                  └── writev / sendfile ◀── responses, in the order of their requests
//! ```
//!
//! One task serves one connection, reading and writing. Its requests run concurrently, and the responses are sent in
//! request order. This crate does not parse requests: a frame is a length prefix followed by that many bytes.

mod connection;
mod end;
mod frames;
mod listener;
mod open_connections;
mod outbox;
mod pipeline;
mod read_ahead;
mod service;
mod time_slice;
mod transport;
mod unsent;
mod wake_chain;
mod wake_filter;

pub use listener::{Limits, Listener, ListenerError, Stops, UnauthenticatedLimits};
pub use open_connections::{OpenConnections, Registration};
pub use service::{AcceptDecision, Answer, ConnectionInfo, PeerBudgets, Reply, ResponsePart, Segments, Service};
