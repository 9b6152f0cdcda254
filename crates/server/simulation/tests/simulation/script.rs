//! Scripts: sequences of client operations, admin operations and faults, generated from a seed.
//!
//! Each step is self-contained and has its own seed, so removing a step does not change the others.

use runtime::Random;

use super::damage::Damage;
use super::unfit::{Blocked, Unfit};

/// The compacted topic, and its number of keys.
pub(super) const COMPACTED: &str = "table";
pub(super) const KEYS: u64 = 5;

/// Producers without transactions. The first two write to partitions whose records are never deleted.
pub(super) const WRITERS: usize = 4;
pub(super) const LASTING_WRITERS: usize = 2;
/// Producers with transactions: each two share a transactional id.
pub(super) const TRANSACTORS: usize = 4;
/// Members of a group whose coordinator assigns.
pub(super) const CONSUMERS: usize = 3;
/// Members of a classic group. The last two share an instance id.
pub(super) const CLASSICS: usize = 4;

/// The action of a step.
#[derive(Clone, Copy, Debug)]
pub(super) enum Deed {
    /// An idempotent producer writes batches.
    Write { writer: usize, batches: u8 },
    /// An idempotent producer gives up a batch in flight, which arrives after it has written others.
    GiveUp { writer: usize },
    /// A producer runs a transaction, possibly with a pause in the middle.
    Transact { transactor: usize, writes: u8, offsets: bool, pause_ms: u64, commits: bool },
    /// A member takes part in its group, and then leaves it or falls silent.
    Consume { consumer: usize, rounds: u8, leaves: bool },
    /// The same in the classic group.
    Join { classic: usize, rounds: u8, leaves: bool },
    /// A consumer reads.
    Watch,
    /// A topic is created or deleted.
    ChangeTopics,
    /// The first half of a partition is deleted.
    DeleteRecords,
    /// A log is compacted.
    Compact,
    /// The process is killed, and starts again.
    Kill,
    /// The power fails after this many disk operations.
    CutPower { after: u64 },
    /// The process shuts down cleanly, and starts again.
    Stop,
    /// Checkpoints, retention and producer expiry run.
    Maintain,
    /// The wall clock steps ahead or back.
    SetClock { by_ms: i64 },
    /// A process is paused, as by SIGSTOP.
    Pause { ms: u64 },
    /// The network is partitioned around a node.
    Partition { kind: Cut, ms: u64 },
    /// Some connections between a node and its peers are reset.
    CloseConnections,
    /// Some connections between a node and its peers carry nothing.
    SilenceConnections { ms: u64 },
    /// The active controller gets a hint that a running broker is down.
    Suspect,
    /// A node applies no metadata.
    StallPublisher { ms: u64 },
    /// All nodes lose their power at once.
    CutAllPower,
    /// A partition moves to other brokers, or starts to and moves back.
    Reassign,
    /// The preferred replicas are elected.
    ElectLeaders,
    /// The replication throttles and the number of fetchers change.
    Throttle,
    /// A voter is added or removed. A static quorum is first upgraded to a dynamic one.
    ChangeVoters,
    /// A broker is killed and loses its disk, or the partitions on it.
    LoseDisk,
    /// A broker is killed, and some of its partitions lose files.
    DamageFiles(Damage),
    /// A broker's disk is copied. At the next such step, the broker is killed and gets that copy back.
    RestoreDisk,
    /// A node's disk is full.
    FillDisk { ms: u64 },
    /// A node's disk hangs.
    HangDisk { blocked: Blocked, ms: u64 },
    /// The other faults end. Then one node becomes unfit, and the others must take over.
    StepAside(Unfit),
    /// The connections between a node and its peers never carry anything again. New ones work.
    HalfOpen,
    /// Several nodes lose their power or are killed at once.
    Outage,
}

/// Which traffic between nodes a partition blocks. Clients still reach every node.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cut {
    /// All traffic of the node.
    Isolate,
    /// What the node sends.
    Outgoing,
    /// What is sent to the node.
    Incoming,
    /// What the node sends to one other node.
    OneLink,
}

impl Deed {
    /// Does this step inject a fault or move a leader?
    pub(super) fn is_fault(self) -> bool {
        use Deed::{ChangeTopics, Compact, Consume, DeleteRecords, GiveUp, Join, Maintain, Transact, Watch, Write};
        let is_client = matches!(self, Write { .. } | GiveUp { .. } | Transact { .. } | Consume { .. } | Join { .. });
        !is_client && !matches!(self, Watch | ChangeTopics | DeleteRecords | Compact | Maintain)
    }
}

/// One step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    /// The time since the previous step.
    pub(super) pause_ms: u64,
    /// Also chooses the node that a fault hits.
    pub(super) seed: u64,
    pub(super) deed: Deed,
}

/// The script of a seed.
pub(super) fn script(seed: u64, length: usize) -> Vec<Step> {
    let random = Random::seeded(seed ^ 0x5c21);
    let below = |limit: u64| random.next_u64() % limit;
    let one_of = |count: usize| below(count as u64) as usize;
    // Each seed has its own mix: some have no faults at all.
    let faults = below(4) * 3;
    let step = |_| {
        let pause_ms = if below(8) == 0 { below(6_000) } else { below(120) };
        let deed = match below(60 + faults) {
            0 => Deed::GiveUp { writer: one_of(LASTING_WRITERS) },
            1..=11 => Deed::Write { writer: one_of(WRITERS), batches: 1 + below(8) as u8 },
            12..=29 => Deed::Transact {
                transactor: one_of(TRANSACTORS),
                writes: 1 + below(4) as u8,
                offsets: below(3) == 0,
                // Sometimes longer than the transaction timeout.
                pause_ms: if below(6) == 0 { below(25_000) } else { 0 },
                commits: below(4) > 0,
            },
            30..=36 => {
                Deed::Consume { consumer: one_of(CONSUMERS), rounds: 1 + below(12) as u8, leaves: below(4) == 0 }
            }
            37..=43 => Deed::Join { classic: one_of(CLASSICS), rounds: 1 + below(12) as u8, leaves: below(4) == 0 },
            44..=51 => Deed::Watch,
            52 => Deed::ChangeTopics,
            53 => Deed::DeleteRecords,
            54..=55 => Deed::Compact,
            56..=57 => Deed::Maintain,
            58 => Deed::SetClock { by_ms: below(1_200_000) as i64 - 600_000 },
            59 => Deed::Stop,
            fault if fault % 3 == 0 => Deed::Kill,
            _ => Deed::CutPower { after: below(80) },
        };
        Step { pause_ms, seed: random.next_u64(), deed }
    };
    (0..length).map(step).collect()
}

/// The script of a seed for a cluster: one in five steps is replaced by a fault of the kinds that the seed allows.
pub(super) fn cluster_script(seed: u64, length: usize) -> Vec<Step> {
    let random = Random::seeded(seed ^ 0xc105);
    let below = |limit: u64| random.next_u64() % limit;
    let kinds: Vec<u64> = (0..22).filter(|_| below(3) > 0).collect();
    let mut steps = script(seed, length);
    for step in steps.iter_mut().filter(|_| below(5) == 0 && !kinds.is_empty()) {
        let ms = if below(2) == 0 { below(800) } else { below(14_000) };
        step.deed = match kinds[below(kinds.len() as u64) as usize] {
            0 => Deed::Pause { ms },
            1 => Deed::Partition { kind: Cut::Isolate, ms },
            2 => Deed::Partition { kind: [Cut::Outgoing, Cut::Incoming][below(2) as usize], ms },
            3 => Deed::Partition { kind: Cut::OneLink, ms },
            4 => Deed::CloseConnections,
            5 => Deed::SilenceConnections { ms },
            6 => Deed::Suspect,
            7 => Deed::StallPublisher { ms },
            8 => Deed::Reassign,
            9 => Deed::ElectLeaders,
            10 => Deed::Kill,
            11 => Deed::Stop,
            12 if below(2) == 0 => Deed::CutAllPower,
            14 => Deed::Throttle,
            15 => Deed::ChangeVoters,
            16 => Deed::LoseDisk,
            17 => Deed::DamageFiles(
                [Damage::RemovePartition, Damage::RemoveLastSegment, Damage::TruncateTail][below(3) as usize],
            ),
            18 => Deed::RestoreDisk,
            19 => Deed::FillDisk { ms },
            20 => Deed::HalfOpen,
            21 => Deed::Outage,
            _ => Deed::CutPower { after: below(20) },
        };
    }
    for step in steps.iter_mut().filter(|_| below(40) == 0) {
        let blocked = [Blocked::DiskThreads, Blocked::AllWorkers][below(2) as usize];
        step.deed = match below(6) {
            0 => Deed::StepAside(Unfit::HungDisk(blocked)),
            1 => Deed::StepAside(Unfit::FullDisk),
            2 | 3 => Deed::HangDisk { blocked, ms: below(1_500) },
            _ => Deed::HangDisk { blocked, ms: below(14_000) },
        };
    }
    steps
}
