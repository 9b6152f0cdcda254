//! A member of a share group (KIP-932). It reads any partition, because leaders do not enforce the assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use batch::{Batches, Record, Records};
use shares::partition::AcknowledgeType::{self, Accept, Gap, Reject, Release};
use types::{ErrorCode, NodeId, Offset, Uuid};
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::share_fetch_request::{AcknowledgementBatche, ForgottenTopicsData, Partition, Topic};
use wire::{
    FetchRequest, IncrementalAlterConfigsRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, fetch_request,
    share_fetch_response,
};

use super::reader::Found;
use super::{Client, Target, Worker, admin, code};
use crate::history::{Delivery, NamedPartition, violated};
use crate::script::Deed;

pub(crate) const GROUP: &str = "queue";
pub(crate) const DEAD_LETTERS: &str = "dlq.queue";
pub(crate) const DELIVERY_LIMIT: i16 = 3;
pub(crate) const LOCK: Duration = Duration::from_secs(4);
/// The resource type of a group's configuration.
pub(crate) const GROUP_RESOURCE: i8 = 32;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(100);

/// Sets configuration keys of a resource.
pub(crate) async fn configure(client: &mut Client, resource_type: i8, name: &str, set: &[(&str, &str)]) {
    let configs = set.iter().map(|it| Config { name: it.0.into(), value: Some(it.1.into()), ..Default::default() });
    let resource =
        Resource { resource_type, resource_name: name.into(), configs: configs.collect(), ..Default::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    while !client.ask(1, &request).await.is_ok_and(|it| it.responses[0].error_code == 0) {
        client.back_off().await;
    }
}

/// Joins the group, and leaves it once the topics are assigned, which means that their state is initialized.
pub(crate) async fn subscribe(client: &mut Client, topics: &[&str]) {
    let mut request = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "founder".into(),
        subscribed_topic_names: Some(topics.iter().map(|it| (*it).into()).collect()),
        ..Default::default()
    };
    loop {
        match client.ask(1, &request).await {
            Ok(_) if request.member_epoch < 0 => return,
            Ok(response) => {
                let assigned = response.assignment.map_or(0, |it| it.topic_partitions.len());
                request.member_epoch = if assigned == topics.len() { -1 } else { response.member_epoch.max(0) };
            }
            Err(_) => {}
        }
        client.back_off().await;
    }
}

/// Creates the group of the random runs, and its dead-letter topic.
pub(crate) async fn create_group(client: &mut Client, topics: &[&str], backoff_ms: u64) {
    admin::create(client, DEAD_LETTERS, 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
    let (limit, lock, backoff) = (DELIVERY_LIMIT.to_string(), LOCK.as_millis().to_string(), backoff_ms.to_string());
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("share.isolation.level", "read_committed"),
        ("share.delivery.count.limit", limit.as_str()),
        ("share.record.lock.duration.ms", lock.as_str()),
        ("vltava.share.retry.backoff.ms", backoff.as_str()),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    configure(client, GROUP_RESOURCE, GROUP, &configs).await;
    subscribe(client, topics).await;
}

/// A fetch from one partition that does not wait.
pub(crate) fn share_fetch(
    member: &str,
    (topic_id, partition_index): (Uuid, i32),
    acknowledged: &[(Offset, AcknowledgeType)],
) -> ShareFetchRequest {
    let batches = acknowledged.iter().map(|&(offset, kind)| AcknowledgementBatche {
        first_offset: offset,
        last_offset: offset,
        acknowledge_types: vec![kind as i8],
        ..Default::default()
    });
    let partition = Partition { partition_index, acknowledgement_batches: batches.collect(), ..Default::default() };
    ShareFetchRequest {
        group_id: Some(GROUP.into()),
        member_id: Some(member.into()),
        max_records: 500,
        batch_size: 500,
        topics: vec![Topic { topic_id, partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    }
}

fn decode(records: Option<&wire::Records>) -> Vec<Record> {
    let bytes = records.and_then(wire::Records::as_bytes).cloned().unwrap_or_default();
    let batches = Batches::new(&bytes).map(|batch| Records::new(&bytes.slice_ref(batch.unwrap().bytes())).unwrap());
    batches.flatten().map(Result::unwrap).collect()
}

fn text(bytes: Option<&bytes::Bytes>) -> String {
    String::from_utf8_lossy(bytes.map_or(&[][..], |it| &it[..])).into_owned()
}

/// The headers of each dead letter, with its value under the name `value`.
pub(crate) async fn dead_letters(client: &mut Client) -> Vec<BTreeMap<String, String>> {
    let mut letters = Vec::new();
    loop {
        let fetch_offset = letters.len() as Offset;
        let partition = fetch_request::Partition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
        let topic =
            fetch_request::Topic { topic: DEAD_LETTERS.into(), partitions: vec![partition], ..Default::default() };
        let request = FetchRequest { session_epoch: -1, topics: vec![topic], ..Default::default() };
        let Ok(response) = client.ask(11, &request).await else { return letters };
        let records = decode(response.responses[0].partitions[0].records.as_ref());
        if records.is_empty() {
            return letters;
        }
        for record in records {
            let headers = record.headers.iter().map(|it| (text(Some(&it.key)), text(it.value.as_ref())));
            letters.push(headers.chain([("value".to_owned(), text(record.value.as_ref()))]).collect());
        }
    }
}

/// The member.
pub(crate) struct Sharer {
    client: Client,
    partitions: Vec<(NamedPartition, Uuid)>,
    /// The next epoch of each broker's session.
    epochs: BTreeMap<NodeId, i32>,
    /// Each session has a member id of its own, so that a delayed request cannot act in a later session.
    sessions: BTreeMap<NodeId, u64>,
}

impl Worker for Sharer {
    async fn work(&mut self, seed: u64, deed: Deed) {
        self.client.reseed(seed);
        let Deed::Consume { rounds, leaves, .. } = deed else { return };
        for _ in 0..rounds.min(6) {
            self.read(self.client.below(self.partitions.len() as u64) as usize, true).await;
        }
        if leaves {
            self.client.network.brokers().into_iter().for_each(|broker| self.disconnect(broker));
        }
    }
}

impl Sharer {
    pub(crate) fn new(client: Client, partitions: Vec<(NamedPartition, Uuid)>) -> Sharer {
        Sharer { client, partitions, epochs: BTreeMap::new(), sessions: BTreeMap::new() }
    }

    fn disconnect(&mut self, broker: NodeId) {
        self.client.hang_up(broker);
        self.epochs.remove(&broker);
        *self.sessions.entry(broker).or_default() += 1;
    }

    fn now(&self) -> Duration {
        self.client.history.lock().now()
    }

    /// Fetches and acknowledges until the partition has no more records, or the member abandons some.
    async fn read(&mut self, index: usize, is_unreliable: bool) {
        let (place, mut held) = (self.partitions[index].0.clone(), Vec::<Delivery>::new());
        let Ok(broker) = self.client.route(&Target::Leader(place.clone())).await else { return };
        loop {
            let kinds = [Accept, Accept, Accept, Release, Release, Reject];
            let kind = || kinds[self.client.below(if is_unreliable { 6 } else { 1 }) as usize];
            let acknowledged: Vec<_> =
                held.iter().map(|it| (it.offset, it.value.as_ref().map_or(Gap, |_| kind()))).collect();
            let (sent, leader) = (self.now(), self.client.history.lock().leader_of(&place));
            let response = self.exchange(broker, index, &acknowledged).await;
            let result = response.as_ref().map(|it| code(it.acknowledge_error_code));
            for (delivery, &(offset, kind)) in held.iter().zip(&acknowledged) {
                let mut history = self.client.history.lock();
                if result.is_some() {
                    history.held(&place, delivery, sent);
                }
                if matches!(kind, Accept | Reject) && result != Some(ErrorCode::InvalidRecordState) {
                    history.finished(&place, offset, kind == Accept, result == Some(ErrorCode::None));
                }
            }
            let Some(response) = response.filter(|it| it.error_code == 0) else { return self.disconnect(broker) };
            held = self.deliveries(&place, &response, sent, leader.filter(|it| it.0 == broker));
            if held.is_empty() || is_unreliable && self.client.below(8) == 0 {
                return;
            }
            let pause_ms =
                if is_unreliable { [0, 0, 0, 30, 300, 1_500, 4_500][self.client.below(7) as usize] } else { 0 };
            tasks::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    fn deliveries(
        &self,
        place: &NamedPartition,
        response: &share_fetch_response::Partition,
        sent: Duration,
        leader: Option<(NodeId, i32)>,
    ) -> Vec<Delivery> {
        let (records, received, mut history) =
            (decode(response.records.as_ref()), self.now(), self.client.history.lock());
        let (leader, mut deliveries) = (leader.filter(|_| history.leader_of(place) == leader), Vec::new());
        for range in &response.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let value = records.iter().find(|it| it.offset == offset).map(|it| text(it.value.as_ref()));
                let (who, count) = (self.client.name.clone(), range.delivery_count);
                deliveries.push(Delivery { who, offset, value, count, sent, received, leader });
            }
        }
        deliveries.iter().for_each(|delivery| history.delivered(place, delivery));
        deliveries
    }

    async fn exchange(
        &mut self,
        broker: NodeId,
        index: usize,
        acknowledged: &[(Offset, AcknowledgeType)],
    ) -> Option<share_fetch_response::Partition> {
        let (place, topic_id) = self.partitions[index].clone();
        let member = format!("{}-{}", self.client.name, self.sessions.get(&broker).unwrap_or(&0));
        let forgotten = self.partitions.iter().filter(|it| it.0 != place).map(|(place, topic_id)| {
            ForgottenTopicsData { topic_id: *topic_id, partitions: vec![place.1], ..Default::default() }
        });
        let request = ShareFetchRequest {
            share_session_epoch: *self.epochs.entry(broker).and_modify(|it| *it += 1).or_default(),
            max_wait_ms: self.client.below(400) as i32,
            max_records: 1 + self.client.below(12) as i32,
            share_acquire_mode: self.client.below(2) as i8,
            forgotten_topics_data: forgotten.collect(),
            ..share_fetch(&member, (topic_id, place.1), acknowledged)
        };
        let response = self.client.exchange(broker, 2, &[request]).await.pop()?.responses.pop()?.partitions.pop()?;
        self.client.note(|| {
            let acquired =
                response.acquired_records.iter().map(|it| (it.first_offset, it.last_offset, it.delivery_count));
            let (result, error) = (code(response.acknowledge_error_code), code(response.error_code));
            format!("{place:?} on {broker}: {acknowledged:?} {result}, got {:?} {error}", acquired.collect::<Vec<_>>())
        });
        Some(response)
    }

    /// Accepts what is left, until each of these records is accepted or has a dead letter.
    pub(crate) async fn drain(&mut self, committed: &BTreeMap<NamedPartition, Vec<Found>>) {
        let deadline = self.now() + DRAIN_TIMEOUT;
        for (index, (place, _)) in self.partitions.clone().into_iter().enumerate() {
            loop {
                self.read(index, false).await;
                let mut left = BTreeSet::from_iter(self.client.history.lock().unaccepted(&place, &committed[&place]));
                for letter in dead_letters(&mut self.client).await {
                    if letter["__dlq.errors.topic"] == place.0
                        && letter["__dlq.errors.partition"] == place.1.to_string()
                    {
                        left.remove(&letter["__dlq.errors.offset"].parse::<Offset>().unwrap());
                        self.client.history.lock().sometimes("a record got a dead letter");
                    }
                }
                if left.is_empty() {
                    break;
                }
                if self.now() > deadline {
                    violated(format!("G6: {left:?} of {place:?} are neither accepted nor dead letters"));
                }
                tasks::sleep(Duration::from_millis(500)).await;
            }
        }
    }
}
