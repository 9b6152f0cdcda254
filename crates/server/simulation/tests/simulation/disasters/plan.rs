//! `Plan`: the faults of one disaster, generated from a seed.
//!
//! Any number of brokers can lose records. Only one voter loses metadata, because Raft needs a majority that has it.

use runtime::Random;
use types::NodeId;

use crate::damage::Damage;
use crate::script::Cut;
use crate::shape::Shape;

/// A fault before the outage, which makes the replicas differ.
#[derive(Clone, Copy, Debug)]
pub(super) enum Prelude {
    Down(End),
    Partition(Cut),
    HalfOpen,
    FullDisk,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Stop,
    Kill,
    PowerCut,
}

/// What happens to a disk while its node is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskFault {
    Files(Damage),
    Replace,
    /// An older copy returns, which was taken after a clean stop or while the node ran.
    Restore {
        was_stopped: bool,
        with_metadata: bool,
    },
    /// A new disk is formatted with `--standalone`, or else with another cluster id. The operator corrects that later.
    Misformat {
        standalone: bool,
    },
}

/// A node that goes down in the outage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Victim {
    pub(super) id: NodeId,
    pub(super) end: End,
    pub(super) disk: Option<DiskFault>,
    /// The time from its return to the next node's.
    pub(super) pause_ms: u64,
}

#[derive(Debug)]
pub(super) struct Plan {
    /// Each with its node, and the time until the next fault.
    pub(super) preludes: Vec<(NodeId, Prelude, u64)>,
    /// In the order of their return.
    pub(super) victims: Vec<Victim>,
    /// A broker on which a header bit of each topic flips during the outage, whether it runs or not.
    pub(super) header_flips: Option<NodeId>,
}

fn one_of<T: Copy>(random: &Random, choices: &[T]) -> T {
    choices[(random.next_u64() % choices.len() as u64) as usize]
}

impl Victim {
    pub(super) fn has_new_disk(&self) -> bool {
        matches!(self.disk, Some(DiskFault::Replace | DiskFault::Misformat { .. }))
    }

    /// Can the disk look exactly as if the process had been killed earlier? No protocol can tell then that an absent
    /// node holds more, short of always waiting for all nodes. Such a node therefore returns after the others.
    pub(super) fn can_look_intact(&self) -> bool {
        match self.disk {
            Some(DiskFault::Restore { was_stopped, with_metadata }) => !was_stopped || with_metadata,
            Some(DiskFault::Files(Damage::TruncateTail | Damage::RemoveLastSegment)) => self.end != End::Stop,
            _ => false,
        }
    }
}

impl Plan {
    pub(super) fn generate(shape: &Shape, random: &Random) -> Plan {
        let one_in = |count: u64| random.next_u64().is_multiple_of(count);
        let end = || one_of(random, &[End::Stop, End::Kill, End::PowerCut, End::PowerCut]);
        let mut nodes: Vec<NodeId> = shape.nodes().collect();
        nodes.sort_by_cached_key(|_| random.next_u64());
        let prelude = |&id: &NodeId| {
            let cut = one_of(random, &[Cut::Isolate, Cut::Incoming, Cut::Outgoing, Cut::OneLink]);
            let down = Prelude::Down(one_of(random, &[End::Stop, End::Kill]));
            let kinds = [down, down, Prelude::Partition(cut), Prelude::HalfOpen, Prelude::FullDisk];
            (id, one_of(random, &kinds), one_of(random, &[300, 3_000, 12_000]))
        };
        let preludes: Vec<_> = nodes.iter().take(one_of(random, &[0, 1, 1, 2])).map(prelude).collect();

        nodes.sort_by_cached_key(|_| random.next_u64());
        let hits_all = one_in(2);
        let mut victims: Vec<Victim> = Vec::new();
        for id in nodes {
            let earlier = preludes.iter().find_map(|prelude| match *prelude {
                (node, Prelude::Down(end), _) if node == id => Some(end),
                _ => None,
            });
            if hits_all || earlier.is_some() || one_in(2) {
                let disk = one_in(2).then(|| disk_fault(shape, random, id, &victims));
                let pause_ms = one_of(random, &[0, 500, 4_000, 10_000]);
                victims.push(Victim { id, end: earlier.unwrap_or_else(end), disk, pause_ms });
            }
        }
        victims.sort_by_key(Victim::can_look_intact);
        // With random numbers of its own, so that the other faults of a seed stay the same.
        let flips = Random::seeded(shape.seed ^ 0xb175);
        let header_flips = one_of(&flips, &[None, None, Some(one_of(&flips, &shape.brokers))]);
        Plan { preludes, victims, header_flips }
    }
}

fn disk_fault(shape: &Shape, random: &Random, id: NodeId, others: &[Victim]) -> DiskFault {
    use DiskFault::{Files, Misformat, Replace, Restore};
    let is_voter = |id| shape.controllers.contains(&id);
    let loses_metadata =
        |it: &Victim| matches!(it.disk, Some(Replace | Misformat { .. } | Restore { with_metadata: true, .. }));
    let with_metadata = !is_voter(id) || !others.iter().any(|it| is_voter(it.id) && loses_metadata(it));
    let mut kinds = vec![
        Files(Damage::RemovePartition),
        Files(Damage::RemoveLastSegment),
        Files(Damage::TruncateTail),
        Files(Damage::RemoveClosedSegment),
        Files(Damage::FlipBit),
        Restore { was_stopped: true, with_metadata: with_metadata && one_of(random, &[true, false]) },
        Restore { was_stopped: false, with_metadata },
    ];
    // A node with an empty log cannot tell which of two quorums with its cluster id is the right one.
    if with_metadata && !others.iter().any(|it| it.disk == Some(Misformat { standalone: true })) {
        let standalone = shape.has_dynamic_quorum && is_voter(id) && !others.iter().any(loses_metadata);
        kinds.extend([Replace, Replace, Misformat { standalone }]);
    }
    one_of(random, &kinds)
}
