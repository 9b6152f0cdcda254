//! Reads the partitions of a consumer's Fetch, and builds the response. Topics are looked up and authorized for each
//! request. Partitions are read only while they are not idle (`fetch_sessions/consumer.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use replicas::fetch_sessions::{Access, ConsumerPartitions, ConsumerTopic, Offsets, SlotKey, TopicRef};
use replicas::metrics::TopicCounts;
use replicas::partition::{Isolation, Partition, Read, ReadRequest};
use security::Operation;
use types::{ErrorCode, NO_NODE, Str};
use wire::Records;
use wire::fetch_response::{Partition as PartitionResponse, Response};

use super::fetch::{Found, MAX_REMOTE_BYTES, Slices, partition_answer};
use super::read_replica;
use crate::request::Context;

/// A consumer that names fewer partitions in a request is never paused.
const WIDE_FETCH: usize = 100;
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(20);
/// With this many record bytes for each named partition, the list of partitions is a small part of the cost.
const BYTES_PER_PARTITION: usize = 1024;

/// What the partitions of one request share.
pub(super) struct Reader<'c> {
    pub(super) context: &'c Context,
    /// All partitions in the request's order; `None` for an incremental fetch.
    pub(super) named: Option<Vec<SlotKey>>,
    /// Empty unless this broker sends consumers to followers.
    pub(super) rack: Str,
    pub(super) allows_follower: bool,
    pub(super) isolation: Isolation,
    pub(super) max_bytes: u32,
}

/// One read of the partitions that are not idle.
#[derive(Default)]
pub(super) struct Pass {
    results: Vec<(SlotKey, Found)>,
    pub(super) bytes: usize,
    /// Waiting would not improve the response.
    pub(super) is_urgent: bool,
}

impl Reader<'_> {
    /// A client that claims to be a replica without the permission may read no topic.
    pub(super) fn authorize(&self, partitions: &mut ConsumerPartitions, is_consumer: bool) {
        let (all, mut has_changed) = (&self.context.node.broker().partitions, false);
        for topic in partitions.topics.values_mut() {
            let local = match &topic.reference {
                TopicRef::Id(id) => all.topic_by_id(*id),
                TopicRef::Name(name) => all.topic(name),
            };
            let access = match is_consumer {
                true => self.access(topic, local.as_ref().map(|it| it.name())),
                false => Access::Rejected(ErrorCode::TopicAuthorizationFailed),
            };
            if let (None, Some(local)) = (&topic.name, &local) {
                topic.name = Some(local.name().into());
            }
            let local = local.as_ref().map_or_else(Weak::new, Arc::downgrade);
            let stays_allowed = matches!(access, Access::Allowed) && local.ptr_eq(&topic.local);
            // Only the partitions of an allowed topic can be idle.
            has_changed |= matches!(topic.access, Access::Allowed) && !stays_allowed;
            (topic.access, topic.local) = (access, local);
        }
        partitions.authorized_for = self.context.session.id();
        if has_changed {
            partitions.activate_all();
        }
    }

    fn access(&self, topic: &ConsumerTopic, local_name: Option<&str>) -> Access {
        let name = match (local_name, &topic.reference, &topic.name) {
            (Some(name), ..) => name,
            (None, TopicRef::Name(name), _) => name.as_str(),
            (None, _, Some(name)) if self.named.is_none() => name.as_str(),
            (None, ..) => return Access::Rejected(ErrorCode::UnknownTopicId),
        };
        if !self.context.allows_partitions(Operation::Read, name, topic.partitions) {
            return Access::Rejected(ErrorCode::TopicAuthorizationFailed);
        }
        if local_name.is_some() {
            return Access::Allowed;
        }
        match (&topic.reference, self.context.node.cluster.image().topic(name)) {
            (TopicRef::Id(id), Some(new)) if new.id != *id => Access::Recreated(new.partitions.len()),
            _ => Access::Rejected(ErrorCode::UnknownTopicOrPartition),
        }
    }

    fn partition(&self, topic: &ConsumerTopic, number: i32) -> Result<Arc<Partition>, ErrorCode> {
        match topic.access {
            Access::Rejected(code) => Err(code),
            Access::Recreated(count) if (0..count as i32).contains(&number) => Err(ErrorCode::InconsistentTopicId),
            Access::Recreated(_) => Err(ErrorCode::UnknownTopicOrPartition),
            Access::Allowed => {
                let local = topic.local.upgrade().ok_or(ErrorCode::NotLeaderOrFollower)?;
                local.partition(number).ok_or_else(|| self.context.node.why_unreadable(local.name(), number))
            }
        }
    }

    pub(super) fn read(&self, partitions: &mut ConsumerPartitions, is_estimate: bool) -> Pass {
        let mut pass = Pass { is_urgent: partitions.is_empty(), ..Pass::default() };
        partitions.retain_active(|key, topic, slot, waiter| {
            let (wanted, mut may_redirect) = (&slot.wanted, false);
            let found = match self.partition(topic, key.1) {
                Err(code) => Found::Failed(code, None),
                Ok(partition) => {
                    // The watch precedes the read, so that no change is missed.
                    if !slot.watch.as_ref().is_some_and(|watch| watch.is_of(&partition)) {
                        slot.watch = Some(partition.watch(waiter, key));
                    }
                    may_redirect = !self.rack.is_empty() && partition.is_leader();
                    let preferred_replica =
                        read_replica::preferred(self.context, &self.rack, &partition, wanted.fetch_offset);
                    let room = self.max_bytes.saturating_sub(pass.bytes as u32).min(wanted.max_bytes.max(0) as u32);
                    let room = if pass.bytes >= MAX_REMOTE_BYTES && partition.is_remote(wanted.fetch_offset) {
                        0
                    } else {
                        room
                    };
                    let request = ReadRequest {
                        offset: wanted.fetch_offset,
                        max_bytes: if preferred_replica.is_some() { 0 } else { room },
                        at_least_one: pass.bytes == 0 && preferred_replica.is_none(),
                        allows_follower: self.allows_follower,
                        is_estimate,
                        isolation: self.isolation,
                        current_leader_epoch: wanted.current_leader_epoch,
                        last_fetched_epoch: wanted.last_fetched_epoch,
                    };
                    Found::of(partition.read(&request).map(|read| Read { preferred_replica, ..read }), Some(&partition))
                }
            };
            let offsets = offsets_of(&found);
            let is_at_end = offsets.is_some_and(|it| wanted.fetch_offset >= self.visible_end(it));
            if is_at_end && !may_redirect && (self.named.is_some() || slot.sent == offsets) {
                slot.sent = offsets;
                return false;
            }
            pass.is_urgent |= offsets.is_none() || matches!(&found, Found::Data(read) if read.is_cut);
            pass.bytes += found.length();
            pass.results.push((key, found));
            true
        });
        pass
    }

    /// Without a session, each request and response lists all partitions. While a few records keep arriving on several
    /// of them, a pause before the next read makes the responses fewer and larger.
    pub(super) fn pause_after(&self, pass: &Pass) -> Option<Duration> {
        let named = self.named.as_ref().map(Vec::len).filter(|&named| named >= WIDE_FETCH)?;
        let has_several = pass.results.iter().filter(|it| it.1.length() > 0).nth(1).is_some();
        (has_several && !pass.is_urgent && pass.bytes < named * BYTES_PER_PARTITION)
            .then(|| self.context.node.broker().max_fetch_pause.min(PAUSE_PER_PARTITION * named as u32))
    }

    fn visible_end(&self, offsets: Offsets) -> i64 {
        if self.isolation == Isolation::Committed { offsets.last_stable_offset } else { offsets.high_watermark }
    }

    /// Returns the response's topics, in the order of their first partitions.
    pub(super) fn respond(
        &self,
        partitions: &mut ConsumerPartitions,
        pass: Pass,
        slices: &mut Slices,
    ) -> Vec<Response> {
        self.count(partitions, &pass);
        let read: Vec<SlotKey> = pass.results.iter().map(|it| it.0).collect();
        let mut results = pass.results.into_iter().peekable();
        let (mut responses, mut places) = (Vec::new(), BTreeMap::new());
        for keys in self.named.as_ref().unwrap_or(&read).chunk_by(|one, next| one.0 == next.0) {
            let Some(topic) = partitions.topics.get(&keys[0].0) else { continue };
            let place = *places.entry(keys[0].0).or_insert_with(|| {
                responses.push(topic.reference.response());
                responses.len() - 1
            });
            let listed = &mut responses[place].partitions;
            listed.reserve(keys.len());
            for &key in keys {
                if results.peek().is_none_or(|it| it.0 != key) {
                    listed.extend(partitions.offsets(key).map(|offsets| self.idle_response(key.1, offsets)));
                } else if let Some((_, found)) = results.next() {
                    let has_records = found.length() > 0 && self.named.is_none();
                    if partitions.note_sent(key, offsets_of(&found), has_records) || self.named.is_some() {
                        listed.push(partition_answer(key.1, found, slices));
                    }
                }
            }
        }
        responses.retain(|topic| !topic.partitions.is_empty());
        responses
    }

    fn idle_response(&self, partition_index: i32, offsets: Offsets) -> PartitionResponse {
        PartitionResponse {
            partition_index,
            high_watermark: offsets.high_watermark,
            last_stable_offset: offsets.last_stable_offset,
            log_start_offset: offsets.log_start_offset,
            aborted_transactions: (self.isolation == Isolation::Committed).then(Vec::new),
            preferred_read_replica: NO_NODE,
            records: Some(Records::default()),
            ..PartitionResponse::default()
        }
    }

    fn count(&self, partitions: &ConsumerPartitions, pass: &Pass) {
        let add = |topic: &ConsumerTopic, change: &dyn Fn(&TopicCounts)| match topic.local.upgrade() {
            Some(local) => change(local.counts()),
            None => change(self.context.node.broker().partitions.elsewhere()),
        };
        for topic in partitions.topics.values() {
            add(topic, &|counts| counts.fetch_requests.add(topic.partitions as u64));
        }
        for results in pass.results.chunk_by(|one, next| one.0.0 == next.0.0) {
            let Some(topic) = partitions.topics.get(&results[0].0.0) else { continue };
            let (local, bytes) = (topic.local.upgrade(), results.iter().map(|it| it.1.length() as u64).sum());
            let counts = local.as_ref().map_or(self.context.node.broker().partitions.elsewhere(), |it| it.counts());
            counts.bytes_out.add(bytes);
            local.iter().for_each(|local| self.context.count_fetched(local, bytes));
            counts.failed_fetch.add(results.iter().filter(|it| matches!(it.1, Found::Failed(..))).count() as u64);
        }
    }
}

/// `None` for an error or a redirection, which every response includes.
fn offsets_of(found: &Found) -> Option<Offsets> {
    match found {
        Found::Data(read) if read.preferred_replica.is_none() => Some(Offsets {
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            log_start_offset: read.log_start_offset,
        }),
        _ => None,
    }
}
