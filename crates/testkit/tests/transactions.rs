//! Transactions through the wire: all of it or nothing of it, in every version of the requests, also after a restart.

mod transactions {
    pub mod fencing;
    pub mod markers;
    pub mod offsets;
    pub mod pipelining;
    pub mod restarts;
    pub mod support;
    pub mod versions;
}
