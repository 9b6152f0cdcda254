//! Runs nodes and real clients on one thread, in virtual time, under a seed.
//!
//! ```text
//!  test ─▶ vltava-client ─▶ clients.rs ─▶ network.rs ─▶ server.rs ─▶ router ─▶ the node ─▶ disk in memory
//!  └─ tokio's tasks, with paused time ─┘   └──────────── the tasks of `tasks::executor` ────────────┘
//! ```
//!
//! The two sides alternate in time slices of at least a millisecond. [`Simulation`] runs these in the background of an
//! ordinary async test; `testkit::simulate` starts one. The seeded runs in `tests` run the time slices themselves, and
//! add faults and checks.

mod clients;
mod host;
mod network;
mod server;
mod stream;
mod timeline;
mod transport;

pub use clients::{Clients, TestListener};
pub use host::Host;
pub use network::{BROKER_PORT, CLIENT_HOST, CONTROLLER_PORT, End, Network, Outbound};
pub use server::Ports;
pub use timeline::{BEGINNING_MS, Simulation};
pub use transport::{Dialer, FOREIGN_HOST};
