//! Lets a request about the end of a log see the records that were acknowledged before it.
//!
//! On a sole replica, a client may expect the latest offset to include its `acks=1` records, as it does in Kafka. Here
//! the high watermark passes them only after their fsync, which is already running.

use std::time::Duration;

use request_path::request::Context;
use security::{Operation, Resource};
use types::Str;

/// A slower disk leaves the request with an earlier high watermark, as a slow follower would.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Waits for the records of these partitions that lack only their fsync. Records that arrive meanwhile do not count.
pub(super) async fn wait(context: &Context, partitions: &[(&Str, i32)]) {
    let mut awaited = Vec::new();
    for &(topic, number) in partitions {
        if let Some(partition) = context.node.broker().partitions.topic(topic).and_then(|topic| topic.partition(number))
            && let Some(end) = partition.awaited_high_watermark()
            && context.would_allow(Operation::Describe, Resource::topic(topic))
        {
            awaited.push((partition, end));
        }
    }

    let deadline = tasks::now() + TIMEOUT;
    for (partition, end) in awaited {
        partition.wait_for_high_watermark(end, deadline).await;
    }
}
