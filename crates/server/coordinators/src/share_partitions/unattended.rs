//! Loads share partitions that have work but no consumer whose fetch would load them: dead letters to write, or records
//! to count that were deleted before the group read them. A dead letter is the copy of a record that the group has
//! given up on, in its dead letter topic.
//!
//! A leader does not know which groups read its partitions, so each share coordinator looks through its states and asks
//! the leaders. Apache Kafka and earlier versions ignore that request, and load a share partition at its first fetch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use replica_manager::peers::BrokerClient;
use shares::DeliveryState;
use shares::coordinator::ShareKey;
use types::{NodeId, Str};
use wire::ReadShareGroupStateSummaryRequest;
use wire::read_share_group_state_summary_request::{Partition, Topic};

use super::{LogEnd, PartitionId, SharePartitions};

/// The time for the requests to one leader. The next round repeats those that are left.
const TIMEOUT: Duration = Duration::from_secs(5);

impl SharePartitions {
    /// Brings a share partition that this broker leads up to date with its log. It is unloaded again when it is idle.
    pub fn load(self: &Arc<Self>, group: &Str, (topic_id, number): PartitionId) {
        let partition = self.parts.partitions.topic_by_id(topic_id).and_then(|topic| topic.partition(number));
        let key = ShareKey { group: group.detached(), topic_id, partition: number };
        let loaded = self.led.lock().get(&key).cloned();
        match (loaded, partition) {
            // Even an empty change applies the log start offset and wakes the writer of dead letters. It returns `None`
            // while the state is still loading.
            (Some(led), _) => led.change(|_, _| ()).unwrap_or_default(),
            // Attaching starts the load, and the share partition then stays only while it has work. An error is
            // ignored, because the coordinator asks again.
            (None, Some(partition)) => drop(self.attach(&key.group, &partition)),
            (None, None) => {}
        }
    }

    /// Finds the share partitions with work among the states in this broker's share coordinators, and has their leaders
    /// load them. Failures are ignored, because the next periodic call finds the same work again.
    pub(crate) async fn load_unattended(self: &Arc<Self>, brokers: &BrokerClient) {
        let mut started = Vec::new();
        self.parts.persister.coordinators.for_each_state(|key, state| {
            // A record in the state Archiving waits for its dead letter.
            let has_letters = state.batches.iter().any(|batch| batch.state == DeliveryState::Archiving);
            // A negative start offset means that the group has never fetched from the partition.
            if state.start_offset >= 0 {
                started.push((key.clone(), state.start_offset, has_letters));
            }
        });

        let partitions: BTreeSet<_> = started.iter().map(|(key, ..)| (key.topic_id, key.partition)).collect();
        // This gets the log start offsets from the leaders. It leaves out a partition whose leader fails.
        let log_starts = self.log_offsets(brokers, LogEnd::Earliest, &partitions).await;

        // The share partitions that other brokers lead, by leader and group.
        let mut remote = BTreeMap::<NodeId, BTreeMap<Str, Vec<PartitionId>>>::new();
        for (key, start_offset, has_letters) in started {
            let id = (key.topic_id, key.partition);
            let image = self.parts.cluster.image();
            let Some(topic) = image.topic_by_id(key.topic_id) else { continue };
            // A group behind the log start offset has lost records. A mirror's read-only copy of another cluster's
            // topic is exempt, because there the group's start offset follows that of the source's group with a delay.
            let is_behind = log_starts.get(&id).is_some_and(|log_start| start_offset < *log_start)
                && image.read_only_topic(&topic.name).is_none();
            match image.leader_of(&topic.name, key.partition).filter(|_| has_letters || is_behind) {
                Some(leader) if leader == self.parts.client.node => self.load(&key.group, id),
                Some(leader) => remote.entry(leader).or_default().entry(key.group).or_default().push(id),
                None => {}
            }
        }

        let requests = remote.into_iter().map(|(leader, groups)| tasks::timeout(TIMEOUT, ask(brokers, leader, groups)));
        tasks::join_all(requests.collect()).await;
    }
}

/// Asks a leader to load these share partitions, with one request for each group. The first failure ends the round.
async fn ask(brokers: &BrokerClient, leader: NodeId, groups: BTreeMap<Str, Vec<PartitionId>>) {
    for (group_id, ids) in groups {
        let topics = ids.chunk_by(|one, next| one.0 == next.0).map(|of_topic| {
            let partitions = of_topic.iter().map(|id| Partition { partition: id.1, ..Default::default() }).collect();
            Topic { topic_id: of_topic[0].0, partitions, ..Default::default() }
        });
        let mut request =
            ReadShareGroupStateSummaryRequest { group_id, topics: topics.collect(), ..Default::default() };
        // This tagged field turns the summary request into a request to load.
        request.set_wants_load(true);
        if brokers.ask(leader, &request).await.is_err() {
            return;
        }
    }
}
