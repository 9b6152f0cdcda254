//! The checks of a disaster run.

use broker_state::node::Node;
use types::{NodeId, Offset};

use super::plan::{DiskFault, End, Victim};
use super::records::{self, Held};
use super::{Disaster, TOPICS};
use crate::clients::reader::{self, What};
use crate::history::violated;
use crate::scenarios::WAIT_MS;
use crate::script::COMPACTED;
use crate::world::World;

fn union(copies: &[Held]) -> Held {
    copies.iter().flatten().copied().collect()
}

fn is_unreadable(node: &Node, topic: &str) -> bool {
    node.directories.is_damaged(topic, 0) || node.directories.replaced.may_exceed(topic, 0, 0)
}

impl Disaster {
    /// For each node, the acknowledged records that the power cuts have taken from the segments of all replicas, but
    /// that its journal may have.
    pub(super) fn only_in_journals(&self, topic: &str, before: &[Held], unpowered: &[Held]) -> Vec<Held> {
        let missing = &self.written.lock()[topic].acknowledged - &union(unpowered);
        let in_journal = |(id, before): (NodeId, &Held)| {
            let files = self.world.machine(id).simulated.disk().list(&records::directory(topic)).unwrap_or_default();
            // A log has a marker file while it uses the journal.
            if files.iter().any(|it| it.name.contains(".journal-")) { before & &missing } else { Held::new() }
        };
        self.world.shape.nodes().zip(before).map(in_journal).collect()
    }

    /// Finds the records of a topic that the outage has taken from every disk.
    pub(super) fn account(
        &mut self,
        topic: &'static str,
        victims: &[Victim],
        before: &[Held],
        unpowered: &[Held],
        journaled: &[Held],
    ) {
        let (shape, mut after) = (&self.world.shape, self.on_disks(topic));
        let mut all = self.written.lock();
        let written = all.entry(topic).or_default();
        assert!(written.acknowledged.len() >= 8, "too few records were acknowledged");
        let power_cuts = victims.iter().filter(|it| it.end == End::PowerCut && shape.brokers.contains(&it.id));
        let is_durable = shape.is_synced || power_cuts.clone().count() == 1;
        if is_durable
            && let Some(difference) = written.difference(topic, &(&union(unpowered) | &union(journaled)), Offset::MAX)
            && topic != COMPACTED
        {
            violated(format!("D2: after the power cut, every replica of {topic} {difference}"));
        }
        // A power cut can keep unflushed sectors that follow lost ones. The log ends at the first gap.
        for victim in power_cuts.filter(|it| !matches!(it.disk, Some(DiskFault::Restore { .. }))) {
            let index = victim.id as usize - 1;
            if let Some(gap) = before[index].difference(&unpowered[index]).next() {
                after[index].retain(|record| record < gap);
            }
            // Above the recovery point, corruption looks the same. The start keeps what follows it in a reported copy.
            let recovery_point = records::recovery_point(&self.world.machine(victim.id).simulated.disk(), topic);
            let damaged = unpowered[index].difference(&after[index]).find(|it| it.0 >= recovery_point).copied();
            if let Some(gap) = damaged {
                after[index].retain(|record| *record < gap);
            }
        }
        // The later checks show whether the start of an intact disk replays its journal.
        for victim in victims.iter().filter(|it| is_durable && it.disk.is_none() && topic != COMPACTED) {
            let index = victim.id as usize - 1;
            if !self.flipped.contains(&(victim.id, topic)) {
                after[index].extend(&journaled[index]);
            }
        }
        let (before, left) = (union(before), union(&after));
        let end = left.intersection(&written.acknowledged).last().map_or(0, |record| record.0 + 1);
        written.destroyed = before.difference(&left).chain(written.acknowledged.range((end, 0)..)).copied().collect();
        let is_whole = |held: &Held| {
            let has_gap = written.destroyed.intersection(&written.acknowledged).any(|it| it.0 < end);
            let reaches_end = held.last().map_or(0, |it| it.0 + 1) >= end;
            !has_gap && reaches_end && written.difference(topic, held, end).is_none()
        };
        // A corrupt batch stops replication even if compaction may delete its record.
        let corrupt = self.world.invariants.corrupt_brokers().clone();
        let copies = shape.nodes().zip(after.iter().zip(unpowered));
        let mut readable = copies.filter(|(id, (now, earlier))| {
            !self.flipped.contains(&(*id, topic)) && (!corrupt.contains(id) || now == earlier)
        });
        // The longest log may lead although a later batch, which no other replica has, is corrupt.
        let has_corrupt_end = corrupt.iter().map(|id| *id as usize - 1).any(|index| {
            let mut destroyed = unpowered[index].intersection(&written.destroyed);
            after[index].len() < unpowered[index].len() && destroyed.any(|it| it.0 >= end)
        });
        if !readable.any(|(_, (held, _))| is_whole(held)) || end == 0 || has_corrupt_end {
            self.scattered.insert(topic);
        }
        if !written.destroyed.is_empty() {
            self.world.note(format!("no disk holds {:?} of {topic}", written.destroyed));
            self.world.invariants.forget_records(topic, end);
        }
    }

    /// What a consumer gets, and the high watermark. `None` if a fetch fails or returns a corrupt batch.
    fn consume(&mut self, topic: &str) -> Option<(Held, Offset)> {
        let (mut client, place) = (self.world.client("consumer"), (topic.to_owned(), 0));
        client.reseed(self.random.next_u64());
        client.expects_corruption = !self.world.invariants.corrupt_brokers().is_empty();
        self.world.complete(async move {
            let (mut held, mut offset) = (Held::new(), 0);
            loop {
                let page = reader::fetch(&mut client, &place, offset, false).await?;
                held.extend(page.found.iter().filter_map(|it| match &it.what {
                    What::Record { value, .. } => Some((it.offset, value.as_ref()?.parse().ok()?)),
                    What::End { .. } => None,
                }));
                if page.next <= offset {
                    return Some((held, page.high_watermark));
                }
                offset = page.next;
            }
        })
    }

    /// Whatever a consumer can read now must be complete. P1 checks the leader's log above the high watermark.
    pub(super) fn check_served(&mut self) {
        for topic in TOPICS {
            if let Some((held, high_watermark)) = self.consume(topic) {
                self.check_consumed(topic, &held, high_watermark);
            }
        }
    }

    fn check_consumed(&self, topic: &str, held: &Held, end: Offset) {
        if let Some(difference) = self.written.lock()[topic].difference(topic, held, end) {
            violated(format!("D11: the leader of {topic} {difference}"));
        }
    }

    /// All nodes are back, and the faults have ended.
    pub(super) fn check_recovery(&mut self, victims: &[Victim]) {
        self.check_served();
        let corrupt = self.world.invariants.corrupt_brokers().clone();
        if !self.scattered.is_empty() || !corrupt.is_empty() {
            // The scan for corruption and the elections need this time.
            self.world.run_for(10_000);
        }
        // A log that the run has made unreadable could hold more than the others, so the election may wait for it.
        for node in self.world.nodes().filter(|node| corrupt.contains(&node.id)) {
            let is_offline = |topic| node.cluster.image().partition(topic, 0).is_some_and(|it| !it.has_leader());
            self.scattered.extend(TOPICS.into_iter().filter(|&topic| is_unreadable(node, topic) && is_offline(topic)));
        }
        let (written, scattered) = (self.written.clone(), self.scattered.clone());
        let unrepaired = |world: &World| {
            let Some(controller) = world.active_controller() else { return Some("no active controller".to_owned()) };
            let image = world.machine(controller).node()?.cluster.image();
            TOPICS.into_iter().filter(|topic| !scattered.contains(topic)).find_map(|topic| {
                let Some(partition) = image.partition(topic, 0) else { return Some(format!("{topic} is gone")) };
                if !partition.has_leader() || partition.isr.len() < partition.replicas.len() {
                    return Some(format!("{topic} stays {partition:?}"));
                }
                partition.replicas.iter().find_map(|&id| {
                    let held = records::on_disk(&world.machine(id).simulated.disk(), topic);
                    let difference = written.lock()[topic].difference(topic, &held, Offset::MAX)?;
                    Some(format!("{topic} on broker {id} {difference}"))
                })
            })
        };
        if !self.world.run_until(WAIT_MS, |world| unrepaired(world).is_none()) {
            self.check_served();
            violated(format!("P11: {}", unrepaired(&self.world).unwrap_or_default()));
        }
        if scattered.is_empty() {
            self.world.settle();
            self.world.invariants.corrupt_brokers().clear();
        }
        self.work(2, 2_000);
        for topic in TOPICS {
            match self.consume(topic) {
                Some((held, _)) if !scattered.contains(topic) => self.check_consumed(topic, &held, Offset::MAX),
                Some((held, high_watermark)) => self.check_consumed(topic, &held, high_watermark),
                None if scattered.contains(topic) && self.is_reported(topic, victims) => {}
                None => violated(format!("D11: {topic} cannot be read, and the cluster names no reason")),
            }
        }
    }

    /// All nodes run, so the only reasons that `cluster health` can give are a corrupt replica and a replaced disk.
    fn is_reported(&self, topic: &str, victims: &[Victim]) -> bool {
        let is_new = |id: &NodeId| victims.iter().any(|it| it.id == *id && it.has_new_disk());
        self.world.nodes().any(|node| {
            let is_corrupt = node.all_partitions().iter().any(|it| it.topic_name() == topic && it.is_damaged());
            let image = node.cluster.image();
            let has_no_disk = image.partition(topic, 0).is_some_and(|it| it.replicas.iter().all(is_new));
            is_corrupt || is_unreadable(node, topic) || self.awaits_old_disks || has_no_disk
        })
    }
}
