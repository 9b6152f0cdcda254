//! Fetch from a follower, on the leader: the fetch offsets acknowledge records, and the response carries records up to
//! the log end.
//!
//! No client quota applies. The leader throttle delays the records of throttled replicas for followers outside the ISR.
//! For a diskless partition, a follower that offers to download gets references to WAL objects instead of records.
//! Authorization: ClusterAction on the cluster, checked by `fetch/mod.rs`.
//!
//! A fetch acknowledges all its offsets before it reads. An append marks its partition in each follower's session and
//! wakes the parked fetch, which reads only the marked partitions. A moved high watermark goes out with the next
//! response, or after 2 ms if consumers may read from followers.

mod fetch_offsets;
mod read;
mod respond;
mod session;
mod tags;
mod wait;

use wire::{FetchRequest, FetchResponse};

use self::fetch_offsets::acknowledge_fetch_offsets;
use self::respond::respond;
use self::session::open_session;
use self::wait::read_until_ready;
use super::response::error_response;
use crate::request::{Context, Outcome};

pub(super) async fn handle(context: Context, request: FetchRequest) -> Outcome<FetchResponse> {
    // This applies the request to the follower's fetch session, and fails with an error for the whole request.
    let fetch = match open_session(&context, request) {
        Ok(fetch) => fetch,
        Err(code) => return error_response(code).into(),
    };

    // This moves the high watermarks, and so wakes the Produce requests that wait with `acks=all`.
    let acknowledged = acknowledge_fetch_offsets(fetch);

    // The fetch is parked until it has `min_bytes`, for at most `max_wait_ms`. Other events, such as an error or a
    // change of the metadata, can end the wait earlier.
    let read = read_until_ready(acknowledged).await;
    respond(read)
}
