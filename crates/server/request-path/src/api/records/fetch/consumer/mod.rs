//! Fetch from a consumer: reads up to the high watermark, or the last stable offset with `read_committed`.
//!
//! The response is sent when `min_bytes` are available, when a partition has an error or more records than fit, or
//! after `max_wait_ms`. A FindCoordinator request behind a parked fetch ends its wait too
//! (`groups/find_coordinator.rs`). From version 11 on, a leader can send a consumer to a follower in its rack
//! (`read_replica.rs`).
//!
//! A consumer's partitions stay in its fetch session, or else with its connection. A partition that it has read to the
//! end is not read again until the partition wakes its waiters, so every change of the high watermark, the log start
//! offset or the role must do that.

mod authorize;
mod quota;
mod read;
mod read_replica;
mod respond;
mod session;
mod wait;

use wire::{FetchRequest, FetchResponse};

use self::authorize::authorize;
use self::quota::charge_quota;
use self::respond::{respond, respond_empty};
use self::session::open_session;
use self::wait::Wait;
use super::response::error_response;
use crate::request::{Context, Outcome};

pub(super) async fn handle(context: &Context, request: FetchRequest) -> Outcome<FetchResponse> {
    // This applies the request to its fetch session (KIP-227), and fails if the session rejects it.
    let fetch = match open_session(context, request) {
        Ok(fetch) => fetch,
        Err(code) => return error_response(code).into(),
    };
    // This starts `max_wait_ms`. It first sleeps if the previous response has set a pause for this consumer, so that
    // records accumulate and the responses become fewer and larger.
    let wait = Wait::begin(&fetch).await;

    let authorized = authorize(&fetch);
    let read = wait.read_until_ready(authorized).await;

    // A throttled fetch gets a throttle time and no partitions. That happens if the bytes that were read exceed the
    // client's quota, or if there was no memory to park the fetch while it waits.
    match read.and_then(charge_quota) {
        Ok(charged) => respond(charged),
        Err(throttled) => respond_empty(&fetch, throttled),
    }
}
