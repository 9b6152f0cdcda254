//! A member that uses ConsumerGroupHeartbeat (KIP-848). It follows the assignment in each response, and confirms it at
//! once.

use std::time::{Duration, Instant};

use types::{ErrorCode, Uuid};
use wire::ConsumerGroupHeartbeatRequest;
use wire::consumer_group_heartbeat_request::TopicPartition;

use super::{Farewell, Group, PAUSE};
use crate::failure::Failure;
use crate::raw::connection::Connection;

const VERSION: i16 = 1;
/// `max.poll.interval.ms` of Java's client.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
const JOINING: i32 = 0;
const LEAVING: i32 = -1;

pub(super) fn serve(
    connection: &mut Connection,
    group: &Group,
    seat: usize,
    farewell: &Farewell,
) -> Result<(), Failure> {
    let id = member_id(group, seat);
    group.is_called(seat, &id);
    let mut epoch = JOINING;
    // The owned partitions. The first heartbeat reports none, and later ones report only changes.
    let mut owned: Vec<TopicPartition> = Vec::new();
    let mut has_news = true;
    while !farewell.is_said() {
        let sent = Instant::now();
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.id.as_str().into(),
            member_id: id.as_str().into(),
            member_epoch: epoch,
            rebalance_timeout_ms: if epoch == JOINING { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: (epoch == JOINING).then(|| vec![group.topic.as_str().into()]),
            topic_partitions: has_news.then(|| owned.clone()),
            ..Default::default()
        };
        let answer = connection.call(VERSION, &request)?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            code if code.is_retriable() => {
                std::thread::sleep(PAUSE);
                continue;
            }
            code => return Err(Failure::new(format!("ConsumerGroupHeartbeat failed with {code}"))),
        }
        epoch = answer.member_epoch;
        has_news = false;
        if let Some(assignment) = answer.assignment {
            let partitions = assignment.topic_partitions.into_iter();
            let assigned: Vec<_> = partitions
                .map(|it| TopicPartition { topic_id: it.topic_id, partitions: it.partitions, ..Default::default() })
                .collect();
            if assigned != owned {
                owned = assigned;
                group.holds(seat, owned.iter().map(|topic| topic.partitions.len()).sum());
                has_news = true;
                continue;
            }
        }
        farewell.rest(sent + Duration::from_millis(answer.heartbeat_interval_ms.max(0) as u64));
    }
    Ok(())
}

pub(super) fn leave(connection: &mut Connection, group: &Group, member_id: &str) -> Result<(), Failure> {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.id.as_str().into(),
        member_id: member_id.into(),
        member_epoch: LEAVING,
        rebalance_timeout_ms: -1,
        ..Default::default()
    };
    connection.call(VERSION, &request).map(drop)
}

/// Members choose their own ids, which are unique within a run.
fn member_id(group: &Group, seat: usize) -> String {
    let mut bytes = [0u8; 16];
    for (place, byte) in group.id.bytes().enumerate() {
        bytes[place % 12] = bytes[place % 12].wrapping_mul(31).wrapping_add(byte);
    }
    bytes[12..].copy_from_slice(&(seat as u32 + 1).to_be_bytes());
    Uuid::from_bytes(bytes).to_string()
}
