//! Step 4 of a consumer's Fetch: charges the records to the client's `consumer_byte_rate`.

use std::time::Duration;

use replica_manager::quotas::Fetched;

use super::wait::FinalRead;

/// The client gets an empty response with this throttle time, and fetches the same records again.
pub(super) struct Throttled(pub(super) Duration);

/// A read that the client may receive.
pub(super) struct Charged<'f> {
    pub(super) read: FinalRead<'f>,
    pub(super) throttle_time: Duration,
}

/// Charges the bytes of the read, which is the one that the response is built from. Fails if they exceed the quota, and
/// then charges nothing. A read that follows no other traffic of the client is never withheld, because a batch larger
/// than the quota could otherwise never be read.
pub(super) fn charge_quota(read: FinalRead<'_>) -> Result<Charged<'_>, Throttled> {
    let fetch = read.fetch;
    let node = &*fetch.context.node;
    // No quota applies to this client.
    let Some(quota) = fetch.quota() else { return Ok(Charged { read, throttle_time: Duration::ZERO }) };

    match node.quotas.fetched(quota, read.pass.bytes, node.clock.monotonic()) {
        // The client gets the records, and is throttled afterwards.
        Fetched::Told(throttle_time) => Ok(Charged { read, throttle_time }),
        Fetched::Withheld(throttle_time) => Err(Throttled(throttle_time)),
    }
}
