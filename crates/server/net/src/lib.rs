//! Listeners, connections, frames in, segments out.
//!
//! ```text
//!  accept ──▶ connection task ──▶ frames ──▶ Service::call (first polled in the order of arrival)
//!                  ▲                                │
//!                  └── writev / sendfile ◀── responses, in the order of their requests
//! ```
//!
//! One task serves one connection, reading and writing. Its requests run concurrently, and only their responses
//! keep the order. Nothing here knows what a request means: a frame is a length and that many bytes.

mod connection;
mod end;
mod frames;
mod listener;
mod open_connections;
mod outbox;
mod pipeline;
mod read_ahead;
mod service;
mod transport;
mod turn;
mod unsent;
mod wake_chain;
mod wake_filter;

pub use listener::{Limits, Listener, ListenerError, Stops, UnauthenticatedLimits};
pub use open_connections::OpenConnections;
pub use service::{AcceptDecision, Answer, ConnectionInfo, PeerBudgets, Reply, Segment, Segments, Service};
