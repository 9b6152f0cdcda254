//! Recent elections, ISR changes and changes of brokers, with their causes, for DescribeActivity.
//!
//! Every node derives them from the differences between the metadata images that it publishes. So any broker knows the
//! events of the whole cluster since its own start, also when the controllers are separate processes.

use std::collections::{BTreeMap, VecDeque};

use metadata::image::PartitionRegistration;
use metadata::{Changes, ClusterImage};
use parking_lot::Mutex;
use types::{LeaderEpoch, NodeId, Str, TimestampMs};
use wire::describe_activity_response::{Event, EventPartition};

use super::events::is_unclean_election;

/// The maximum number of events that are kept. A further one replaces the oldest.
const MAX_EVENTS: usize = 200;
/// The maximum number of partitions that an event names. The others are only counted.
const MAX_NAMED_PARTITIONS: usize = 10;
/// Equal changes of partitions within this time are one event. A broker that catches up causes many.
const MERGE_WINDOW_MS: TimestampMs = 5_000;

/// The recent events of the cluster.
#[derive(Debug, Default)]
pub struct RecentEvents(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Newest first.
    events: VecDeque<Event>,
    quorum_leader: Option<(NodeId, LeaderEpoch)>,
}

/// A change. Partitions with the same change share an event. The variants are ordered by gravity, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Offline { from: NodeId, cause: Cause },
    Unclean { to: NodeId },
    Online { to: NodeId },
    Election { from: NodeId, to: NodeId, cause: Cause },
    Shrink { replica: NodeId, cause: Cause },
    Expansion { replica: NodeId },
}

/// Why a broker lost a leadership or its place in an ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Reassigned,
    Unregistered,
    Restarted,
    ShutDown,
    Fenced,
    DirectoryFailed,
    Preferred,
    Resigned,
    Lagged,
}

impl RecentEvents {
    /// Newest first.
    pub fn list(&self) -> Vec<Event> {
        self.0.lock().events.iter().cloned().collect()
    }

    /// Notes the quorum's leader. The first one that a node learns of may have been elected long ago, so only a later
    /// change of the epoch becomes an event.
    pub(super) fn quorum_leader(&self, leader: NodeId, epoch: LeaderEpoch, now_ms: TimestampMs) {
        let mut state = self.0.lock();
        let Some((former, _)) = state.quorum_leader.replace((leader, epoch)).filter(|(_, earlier)| *earlier != epoch)
        else {
            return;
        };
        let cause = match former == leader {
            true => format!("node {leader} had restarted or lost contact with the majority of the voters"),
            false => format!("node {former}, the previous one, stopped or did not respond"),
        };
        let summary = format!("Node {leader} became the active controller in epoch {epoch}");
        state.push(event("controller", leader, summary, cause), now_ms);
    }

    /// Adds the events that lead from one image to the next. `changes` lists the brokers and partitions that differ
    /// between them. The creation and deletion of topics and partitions are not events.
    pub fn follow(&self, changes: &Changes, before: &ClusterImage, after: &ClusterImage, now_ms: TimestampMs) {
        let brokers = changes.brokers.iter().filter_map(|id| broker_event(*id, before, after));
        let mut partitions: BTreeMap<Change, Event> = BTreeMap::new();
        for topic in &changes.topics {
            let Some((old, new)) = before.topic_by_id(topic.id).zip(after.topic_by_id(topic.id)) else { continue };
            for &number in &topic.partitions {
                let Some((old, new)) = old.partitions.get(&number).zip(new.partitions.get(&number)) else { continue };
                // The image keeps the leader epochs of the last two unclean elections, the older one first.
                let [_, last_unclean] = after.unclean_elections(topic.id, number);
                for change in (Step { before, after, old, new, last_unclean }).changes() {
                    let event = partitions.entry(change).or_insert_with(|| change.event());
                    event.partition_count += 1;
                    if event.event_partitions.len() < MAX_NAMED_PARTITIONS {
                        let topic = topic.name.clone();
                        let partition = number;
                        event.event_partitions.push(EventPartition { topic, partition, ..Default::default() });
                    }
                }
            }
        }

        let mut state = self.0.lock();
        // The list is newest first, so the reverse order puts the gravest change, an offline partition, on top.
        for event in brokers.chain(partitions.into_values().rev()) {
            state.push(event, now_ms);
        }
    }
}

impl State {
    /// Adds an event, or merges it into a recent one with the same summary and cause.
    fn push(&mut self, event: Event, now_ms: TimestampMs) {
        // The search stops at an event without partitions: a change of a broker separates what happened before it from
        // what follows.
        let is_recent = |earlier: &&mut Event| earlier.partition_count > 0 && now_ms - earlier.at_ms <= MERGE_WINDOW_MS;
        let mut recent = self.events.iter_mut().take_while(is_recent);
        if let Some(same) = recent.find(|earlier| earlier.summary == event.summary && earlier.cause == event.cause) {
            same.partition_count = same.partition_count.saturating_add(event.partition_count);
            same.event_partitions.extend(event.event_partitions);
            same.event_partitions.truncate(MAX_NAMED_PARTITIONS);
            return;
        }
        self.events.truncate(MAX_EVENTS - 1);
        self.events.push_front(Event { at_ms: now_ms, ..event });
    }
}

fn event(kind: &'static str, node_id: NodeId, summary: String, cause: String) -> Event {
    Event { kind: Str::from_static(kind), node_id, summary: summary.into(), cause: cause.into(), ..Event::default() }
}

/// The event for a broker whose registration has changed; `None` if the change is of no interest.
fn broker_event(id: NodeId, before: &ClusterImage, after: &ClusterImage) -> Option<Event> {
    let old = before.broker(id);
    let (what, cause) = match after.broker(id) {
        None => ("was unregistered", "an administrator removed it"),
        Some(new) if new.is_active() && !old.is_some_and(|old| old.epoch == new.epoch && old.is_active()) => {
            ("became active", "it sends heartbeats and has caught up with the metadata log")
        }
        Some(new) if old.is_none_or(|old| old.epoch != new.epoch) => ("registered", "its process started"),
        Some(new) if new.fenced && !old?.fenced => match new.in_controlled_shutdown || old?.in_controlled_shutdown {
            true => ("stopped", "its controlled shutdown is complete"),
            false => ("was fenced", "it closed its connections or sent no heartbeat within broker.session.timeout.ms"),
        },
        Some(new) if new.in_controlled_shutdown && !old?.in_controlled_shutdown => {
            ("began a controlled shutdown", "its process is stopping")
        }
        Some(_) => return None,
    };
    Some(event("broker", id, format!("Broker {id} {what}"), cause.to_owned()))
}

/// One partition in two successive images.
struct Step<'a> {
    before: &'a ClusterImage,
    after: &'a ClusterImage,
    old: &'a PartitionRegistration,
    new: &'a PartitionRegistration,
    /// The epoch of its last unclean election.
    last_unclean: LeaderEpoch,
}

impl Step<'_> {
    /// The partition's election, if it has one, and each replica that left or joined its ISR.
    fn changes(&self) -> impl Iterator<Item = Change> {
        let old = &self.old.isr;
        let new = &self.new.isr;
        let shrinks = old.iter().filter(|id| !new.contains(id));
        let shrinks = shrinks.map(|&replica| Change::Shrink { replica, cause: self.absence(replica, Cause::Lagged) });
        // A leader from outside the ISR enters it by its election.
        let expansions = new.iter().filter(|&id| !old.contains(id) && *id != self.new.leader);
        self.election().into_iter().chain(shrinks).chain(expansions.map(|&replica| Change::Expansion { replica }))
    }

    /// The change of the leader. The images hold no reasons, so the cause is inferred from the former leader's state.
    fn election(&self) -> Option<Change> {
        let from = self.old.leader;
        let to = self.new.leader;
        if from == to {
            None
        } else if !self.new.has_leader() {
            Some(Change::Offline { from, cause: self.absence(from, Cause::Resigned) })
        } else if is_unclean_election(self.old, self.new, self.last_unclean) {
            Some(Change::Unclean { to })
        } else if !self.old.has_leader() {
            Some(Change::Online { to })
        } else {
            // A healthy leader that stays in the ISR is replaced only by a preferred election.
            let otherwise = if self.new.isr.contains(&from) { Cause::Preferred } else { Cause::Resigned };
            Some(Change::Election { from, to, cause: self.absence(from, otherwise) })
        }
    }

    /// Why a broker cannot serve its replica, or `otherwise` if it can.
    fn absence(&self, id: NodeId, otherwise: Cause) -> Cause {
        let Some(broker) = self.after.broker(id) else { return Cause::Unregistered };
        let earlier = self.before.broker(id);
        if !self.new.replicas.contains(&id) {
            Cause::Reassigned
        } else if earlier.is_some_and(|earlier| earlier.epoch != broker.epoch) {
            Cause::Restarted
        } else if broker.in_controlled_shutdown || earlier.is_some_and(|earlier| earlier.in_controlled_shutdown) {
            Cause::ShutDown
        } else if broker.fenced {
            Cause::Fenced
        } else if self.new.directory_of(id).is_some_and(|directory| !broker.has_online_directory(directory)) {
            Cause::DirectoryFailed
        } else {
            otherwise
        }
    }
}

impl Change {
    fn event(self) -> Event {
        match self {
            Change::Offline { from, cause } => {
                let cause = format!("{}, and no other replica is eligible", cause.about(from));
                event("offline", from, format!("Partitions of leader {from} went offline"), cause)
            }
            Change::Unclean { to } => {
                let cause = "no in-sync replica was available; records may be lost".to_owned();
                event("unclean-election", to, format!("Broker {to} became leader from outside the ISR"), cause)
            }
            Change::Online { to } => {
                let cause = format!("broker {to} has the committed records and is active again");
                event("election", to, format!("Broker {to} became leader of offline partitions"), cause)
            }
            Change::Election { from, to, cause } => {
                event("election", to, format!("Leadership moved from broker {from} to broker {to}"), cause.about(from))
            }
            Change::Shrink { replica, cause } => {
                event("isr-shrink", replica, format!("Broker {replica} left the ISR"), cause.about(replica))
            }
            Change::Expansion { replica } => {
                let cause = "it caught up with the leader".to_owned();
                event("isr-expansion", replica, format!("Broker {replica} joined the ISR"), cause)
            }
        }
    }
}

impl Cause {
    fn about(self, id: NodeId) -> String {
        match self {
            Cause::Reassigned => format!("a reassignment removed the replica from broker {id}"),
            Cause::Unregistered => format!("broker {id} was unregistered"),
            Cause::Restarted => format!("broker {id} restarted"),
            Cause::ShutDown => format!("controlled shutdown of broker {id}"),
            Cause::Fenced => format!("broker {id} was fenced"),
            Cause::DirectoryFailed => format!("a log directory of broker {id} failed"),
            Cause::Preferred => "a preferred leader election".to_owned(),
            Cause::Resigned => format!("broker {id} can no longer serve its replica"),
            Cause::Lagged => {
                format!("broker {id} closed its connection to the leader or exceeded replica.lag.time.max.ms")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summaries(history: &RecentEvents) -> Vec<(String, i32)> {
        history.list().into_iter().map(|it| (it.summary.into(), it.partition_count)).collect()
    }

    #[test]
    fn only_a_change_of_the_quorum_leader_is_an_event() {
        let history = RecentEvents::default();
        [(1, 4), (1, 4), (2, 5)].into_iter().for_each(|(leader, epoch)| history.quorum_leader(leader, epoch, 0));
        assert_eq!(summaries(&history), [("Node 2 became the active controller in epoch 5".to_owned(), 0)]);
        (6..1_000).for_each(|epoch| history.quorum_leader(2, epoch, 0));
        assert_eq!(history.list().len(), MAX_EVENTS);
    }

    #[test]
    fn equal_changes_in_quick_succession_are_one_event() {
        let history = RecentEvents::default();
        let joined = Event { partition_count: 2, ..Change::Expansion { replica: 3 }.event() };
        for now_ms in [0, MERGE_WINDOW_MS, MERGE_WINDOW_MS + 1] {
            history.0.lock().push(joined.clone(), now_ms);
        }
        let summary = "Broker 3 joined the ISR".to_owned();
        assert_eq!(summaries(&history), [(summary.clone(), 2), (summary, 4)]);
    }
}
