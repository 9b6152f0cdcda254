//! Transactions over the wire are atomic, in every version of the requests and also after a restart.

mod fencing;
mod markers;
mod offsets;
mod pipelining;
mod restarts;
mod support;
mod versions;
