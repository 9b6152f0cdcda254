//! `Shape`: the nodes of a run, their roles and their settings.

use std::time::Duration;

use config::Settings;
use metadata_files::format::Format;
use runtime::Random;
use tasks::executor::ClockRate;
use types::{NodeId, Uuid};

use super::network::{BROKER_PORT, CONTROLLER_PORT};

/// Partitions of each internal topic.
pub(super) const INTERNAL_PARTITIONS: usize = 2;
pub(super) const LOG_DIR: &str = "/data";
pub(super) const METADATA_DIR: &str = "__cluster_metadata-0";
/// The error of a clock that the leases tolerate, in millionths.
const MAX_DRIFT: u32 = 10_000;

/// The earliest true time at which a node's timer expires. It counts whole milliseconds, on a clock that may run fast.
pub(super) fn earliest_expiry(timeout: Duration) -> Duration {
    timeout - timeout * MAX_DRIFT / 1_000_000 - Duration::from_millis(1)
}
/// An arbitrary valid cluster id.
const CLUSTER: &str = "c2ltdWxhdGlvbi1vZi1hbg";

/// The settings of all simulated nodes, with sessions that end within a run.
const COMMON: &[(&str, &str)] = &[
    ("log.dirs", LOG_DIR),
    ("vltava.metrics.listener", ""),
    ("vltava.memory.bytes", "2147483648"),
    ("vltava.log.padding.writes.per.second", "5"),
    ("vltava.log.journal.bytes", "16384"),
    ("num.recovery.threads.per.data.dir", "1"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
    ("group.initial.rebalance.delay.ms", "100"),
    ("group.consumer.min.session.timeout.ms", "5000"),
    ("group.consumer.session.timeout.ms", "10000"),
    ("group.consumer.min.heartbeat.interval.ms", "200"),
    ("group.consumer.heartbeat.interval.ms", "1000"),
    ("group.share.min.record.lock.duration.ms", "1000"),
];

/// The settings of a cluster. Long fetch waits make an idle cluster cheap to simulate.
const REPLICATED: &[(&str, &str)] = &[
    ("default.replication.factor", "3"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("replica.lag.time.max.ms", "6000"),
    ("replica.fetch.wait.max.ms", "3000"),
    ("broker.session.timeout.ms", "6000"),
];

/// A node that was away for a moment must download a snapshot.
const SMALL_SNAPSHOTS: &[(&str, &str)] = &[
    ("metadata.log.max.record.bytes.between.snapshots", "1500"),
    ("metadata.max.retention.bytes", "1"),
    ("internal.metadata.log.segment.bytes", "8000"),
];

/// The nodes of a run. Their ids start at 1.
#[derive(Clone, Debug)]
pub(super) struct Shape {
    pub(super) seed: u64,
    pub(super) controllers: Vec<NodeId>,
    pub(super) brokers: Vec<NodeId>,
    /// `vltava.durability=synced`.
    pub(super) is_synced: bool,
    pub(super) min_in_sync: usize,
    /// The voters are in the metadata log (KIP-853) and not in the settings.
    pub(super) has_dynamic_quorum: bool,
    /// `controller.quorum.auto.join.enable`. Voters then lose their disks instead of being changed by an administrator.
    pub(super) has_auto_join: bool,
    /// The metadata version, if it is not the latest.
    pub(super) release_version: Option<&'static str>,
    /// How many of a thousand client frames lose their connection.
    pub(super) breaks: u64,
    /// The worker threads that the brokers assume, which limit the number of their fetchers.
    pub(super) workers: usize,
    /// The nodes' clocks run up to [`MAX_DRIFT`] faster or slower than the true time.
    pub(super) has_drifting_clocks: bool,
    /// Further settings of all nodes, and of the brokers.
    pub(super) settings: Vec<(&'static str, &'static str)>,
    pub(super) broker_settings: Vec<(&'static str, &'static str)>,
}

impl Shape {
    /// One node with both roles.
    pub(super) fn single(seed: u64) -> Shape {
        Shape {
            seed,
            controllers: vec![1],
            brokers: vec![1],
            is_synced: false,
            min_in_sync: 1,
            has_dynamic_quorum: true,
            has_auto_join: false,
            release_version: None,
            breaks: [0, 10, 40][(Random::seeded(seed ^ 0x3031d).next_u64() % 3) as usize],
            workers: 1,
            has_drifting_clocks: false,
            settings: Vec::new(),
            broker_settings: Vec::new(),
        }
    }

    /// Three controllers and three to five brokers, in roles and with settings that the seed chooses.
    pub(super) fn cluster(seed: u64) -> Shape {
        let random = Random::seeded(seed ^ 0x54a9e);
        let below = |limit: u64| random.next_u64() % limit;
        let first_broker = if below(3) == 0 { 4 } else { 1 };
        let shape = Shape {
            controllers: vec![1, 2, 3],
            brokers: (first_broker..).take([3, 3, 4, 5][below(4) as usize]).collect(),
            is_synced: below(2) == 0,
            min_in_sync: if below(3) == 0 { 1 } else { 2 },
            has_dynamic_quorum: below(2) == 0,
            settings: if below(2) == 0 { SMALL_SNAPSHOTS.to_vec() } else { Vec::new() },
            ..Shape::single(seed)
        };
        Shape { has_auto_join: shape.has_dynamic_quorum && below(2) == 0, has_drifting_clocks: below(2) == 0, ..shape }
    }

    /// A cluster of large nodes, whose number of fetchers changes with the load.
    pub(super) fn large_nodes(seed: u64) -> Shape {
        Shape { workers: 8, ..Shape::cluster(seed) }
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.nodes().count() > 1
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        1..=self.controllers.iter().chain(&self.brokers).copied().max().unwrap_or(0)
    }

    /// Half of the drifting clocks are at a limit, where a lease is most at risk.
    pub(super) fn clock_rate_of(&self, node: NodeId) -> ClockRate {
        if !self.has_drifting_clocks {
            return ClockRate::EXACT;
        }
        let random = Random::seeded(self.seed ^ 0xc10c ^ (node as u64) << 48);
        let any = (random.next_u64() % u64::from(2 * MAX_DRIFT)) as u32;
        let above_slowest = [0, 2 * MAX_DRIFT, any, any][(random.next_u64() % 4) as usize];
        ClockRate(ClockRate::EXACT.0 - MAX_DRIFT + above_slowest)
    }

    fn list_controllers(&self, entry: impl Fn(NodeId, String) -> String) -> String {
        let entries = self.controllers.iter().map(|&id| entry(id, format!("node-{id}:{CONTROLLER_PORT}")));
        entries.collect::<Vec<_>>().join(",")
    }

    /// The settings of one node. `{host}` in a value stands for its host name.
    pub(super) fn settings_of(&self, node: NodeId) -> Settings {
        let mut pairs = Settings::zero_configuration_properties();
        let mut put = |key: &str, value: &str| {
            pairs.retain(|(name, _)| name != key);
            pairs.push((key.to_owned(), value.replace("{host}", &format!("node-{node}"))));
        };
        let (broker, controller) =
            (format!("PLAINTEXT://{{host}}:{BROKER_PORT}"), format!("CONTROLLER://{{host}}:{CONTROLLER_PORT}"));
        let (roles, listeners) = match (self.brokers.contains(&node), self.controllers.contains(&node)) {
            (true, true) => ("broker,controller", format!("{broker},{controller}")),
            (true, false) => ("broker", broker),
            (false, _) => ("controller", controller),
        };
        put("node.id", &node.to_string());
        put("process.roles", roles);
        put("listeners", &listeners);
        match self.has_dynamic_quorum {
            true => put("controller.quorum.bootstrap.servers", &self.list_controllers(|_, address| address)),
            false => put("controller.quorum.voters", &self.list_controllers(|id, address| format!("{id}@{address}"))),
        }
        put("offsets.topic.num.partitions", &INTERNAL_PARTITIONS.to_string());
        put("transaction.state.log.num.partitions", &INTERNAL_PARTITIONS.to_string());
        put("share.coordinator.state.topic.num.partitions", &INTERNAL_PARTITIONS.to_string());
        put("share.coordinator.state.topic.min.isr", &self.min_in_sync.to_string());
        put("min.insync.replicas", &self.min_in_sync.to_string());
        put("transaction.state.log.min.isr", &self.min_in_sync.to_string());
        put("controller.quorum.auto.join.enable", &self.has_auto_join.to_string());
        if self.is_synced {
            put("vltava.durability", "synced");
        }
        let replicated = if self.is_cluster() { REPLICATED } else { &[] };
        let of_broker = self.broker_settings.iter().filter(|_| self.brokers.contains(&node));
        COMMON.iter().chain(replicated).chain(&self.settings).chain(of_broker).for_each(|(key, value)| put(key, value));
        Settings::from_properties(&pairs).expect("the settings of the simulation are valid").0.on_machine(8 << 30)
    }

    /// How one node's disk is formatted.
    pub(super) fn format_of(&self, node: NodeId) -> Format {
        let voter = |id: NodeId, address| format!("{id}@{address}:{}", Uuid::from_bytes([id as u8; 16]));
        let lists_voters = self.has_dynamic_quorum && self.controllers.contains(&node);
        let initial_controllers = lists_voters.then(|| self.list_controllers(voter));
        let release_version = self.release_version.map(str::to_owned);
        Format { cluster_id: CLUSTER.to_owned(), initial_controllers, release_version, ..Format::default() }
    }

    /// How a disk is formatted that replaces a lost one.
    pub(super) fn format_of_replacement(&self, node: NodeId) -> Format {
        let no_initial_controllers = self.has_dynamic_quorum && self.controllers.contains(&node);
        Format { initial_controllers: None, no_initial_controllers, ..self.format_of(node) }
    }
}
