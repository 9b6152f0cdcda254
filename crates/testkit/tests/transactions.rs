//! Transactions through the wire: all of it or nothing of it, in every version of the requests, also after a restart.

mod fencing;
mod markers;
mod offsets;
mod pipelining;
mod restarts;
mod support;
mod versions;
