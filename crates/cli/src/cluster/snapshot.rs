//! The brokers, partitions and settings of a cluster, read once with the admin client.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{ErrorCode, NodeId, TopicPartition};
use vltava_client::{
    Admin, AdminError, ConfigEntry, ConfigResource, DescribeConfigs, Each, LogDir, Reassignment, TopicDescription,
};

use super::progress;
use crate::exit::Failure;
use crate::output::explain;

/// A broker that accepts no connection within this time counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits the size of a DescribeConfigs response.
const TOPICS_PER_REQUEST: usize = 500;
pub(super) const REMOTE_STORAGE: &str = "remote.storage.enable";
pub(super) const THROTTLED_LEADERS: &str = "leader.replication.throttled.replicas";
pub(super) const THROTTLED_FOLLOWERS: &str = "follower.replication.throttled.replicas";
const MIN_ISR: &str = "min.insync.replicas";
/// The topic settings that a snapshot keeps.
const TOPIC_KEYS: [&str; 4] = [MIN_ISR, REMOTE_STORAGE, THROTTLED_LEADERS, THROTTLED_FOLLOWERS];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Liveness {
    #[default]
    Alive,
    /// The controller has not fenced the broker, but this client cannot reach it, for this reason.
    Unreachable(String),
    Fenced,
    /// Partitions name the broker, but the cluster does not list it.
    Unlisted,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Broker {
    pub(super) rack: Option<String>,
    pub(super) liveness: Liveness,
    /// Empty unless the broker is alive and [`Parts::disks`] is set.
    pub(super) directories: Each<String, LogDir>,
    /// Empty unless the broker is alive and [`Parts::broker_configs`] is set.
    pub(super) configs: Vec<ConfigEntry>,
}

impl Broker {
    /// The size of the broker's replica of a partition.
    pub(super) fn size_of(&self, key: &TopicPartition) -> u64 {
        size_in(&self.directories, key)
    }
}

/// The size of a partition's replica in any of a broker's log directories.
pub(super) fn size_in(directories: &Each<String, LogDir>, key: &TopicPartition) -> u64 {
    let replicas = directories.values().flatten().filter_map(|directory| directory.replicas.get(key));
    replicas.map(|replica| u64::try_from(replica.size).unwrap_or(0)).max().unwrap_or(0)
}

#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) key: TopicPartition,
    pub(super) leader: Option<NodeId>,
    pub(super) replicas: Vec<NodeId>,
    pub(super) isr: Vec<NodeId>,
    /// `min.insync.replicas`, but at most the number of replicas, as brokers apply it.
    pub(super) min_isr: usize,
    pub(super) reassignment: Option<Reassignment>,
}

impl Partition {
    /// The replicas without those that a reassignment is adding.
    pub(super) fn origin(&self) -> Vec<NodeId> {
        self.reassignment.as_ref().map_or_else(|| self.replicas.clone(), |it| without(&it.replicas, &it.adding))
    }

    /// The replicas when the reassignment, if any, is complete.
    pub(super) fn target(&self) -> Vec<NodeId> {
        self.reassignment.as_ref().map_or_else(|| self.replicas.clone(), |it| without(&it.replicas, &it.removing))
    }

    /// Whether the stop of any one replica rejects `acks=all` writes, even with a full ISR.
    pub(super) fn needs_every_replica(&self) -> bool {
        self.replicas.len() <= self.min_isr
    }
}

fn without(ids: &[NodeId], removed: &[NodeId]) -> Vec<NodeId> {
    ids.iter().copied().filter(|id| !removed.contains(id)).collect()
}

/// The optional parts of a snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Parts {
    pub(super) disks: bool,
    pub(super) broker_configs: bool,
    /// Only this part needs an active controller.
    pub(super) reassignments: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    pub(super) brokers: BTreeMap<NodeId, Broker>,
    pub(super) partitions: Vec<Partition>,
    /// By topic, the values of [`TOPIC_KEYS`] that are not empty.
    pub(super) topic_configs: BTreeMap<String, BTreeMap<String, String>>,
}

/// Controllers do not describe topics or log directories.
pub(super) fn require_brokers(admin: &Admin) -> Result<(), Failure> {
    match admin.is_for_controllers() {
        true => Err(Failure::usage("this command needs a broker: use --bootstrap-server, not --bootstrap-controller")),
        false => Ok(()),
    }
}

/// Whether the error means that the topic was deleted after it was listed.
pub(super) fn is_deleted(error: &AdminError) -> bool {
    matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId))
}

impl Snapshot {
    pub(super) async fn read(admin: &Admin, parts: Parts) -> Result<Snapshot, Failure> {
        let step = |number, what: &str| progress::show(number, 5, &format!("reading {what}"));
        step(0, "the brokers");
        let mut snapshot = Snapshot { brokers: read_brokers(admin).await?, ..Snapshot::default() };
        step(1, "the topic settings");
        let topics: Vec<String> = admin.list_topics().await?.into_iter().map(|topic| topic.name).collect();
        snapshot.read_topic_configs(admin, &topics).await?;
        if parts.broker_configs {
            step(2, "the broker settings");
            snapshot.read_broker_configs(admin).await?;
        }
        if parts.disks {
            step(3, "the log directories");
            snapshot.read_directories(admin).await?;
        }
        step(4, "the partitions");
        // A reassignment that ends between the two requests is then still known, with its target.
        let mut reassignments = match parts.reassignments {
            true => admin.list_partition_reassignments(None).await?,
            false => BTreeMap::new(),
        };
        for (name, described) in admin.describe_topics(topics).await {
            match described {
                Ok(topic) => snapshot.add_topic(topic, &mut reassignments),
                Err(error) if is_deleted(&error) => {}
                Err(error) => return Err(Failure::from(error).about(format!("topic {name}"))),
            }
        }
        Ok(snapshot)
    }

    pub(super) fn is_alive(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.liveness == Liveness::Alive)
    }

    pub(super) fn alive(&self) -> Vec<NodeId> {
        self.brokers.keys().copied().filter(|id| self.is_alive(*id)).collect()
    }

    /// The size of a partition's largest replica.
    pub(super) fn size_of(&self, partition: &Partition) -> u64 {
        let brokers = partition.replicas.iter().filter_map(|id| self.brokers.get(id));
        brokers.map(|broker| broker.size_of(&partition.key)).max().unwrap_or(0)
    }

    /// The partitions that meet a condition.
    pub(super) fn select(&self, condition: impl Fn(&Partition) -> bool) -> Vec<TopicPartition> {
        self.partitions.iter().filter(|it| condition(it)).map(|it| it.key.clone()).collect()
    }

    async fn read_topic_configs(&mut self, admin: &Admin, topics: &[String]) -> Result<(), Failure> {
        for names in topics.chunks(TOPICS_PER_REQUEST) {
            let resources = names.iter().map(ConfigResource::topic);
            for (topic, entries) in admin.describe_configs(resources, DescribeConfigs::default()).await {
                let entries = match entries {
                    Ok(entries) => entries.into_iter().filter(|it| TOPIC_KEYS.contains(&it.name.as_str())),
                    Err(error) if is_deleted(&error) => continue,
                    Err(error) => return Err(Failure::from(error).about(format!("topic {}", topic.name))),
                };
                let values = entries.filter_map(|it| Some((it.name, it.value.filter(|value| !value.is_empty())?)));
                self.topic_configs.insert(topic.name, values.collect());
            }
        }
        Ok(())
    }

    async fn read_broker_configs(&mut self, admin: &Admin) -> Result<(), Failure> {
        let resources = self.alive().into_iter().map(ConfigResource::broker);
        for (resource, entries) in admin.describe_configs(resources, DescribeConfigs::default()).await {
            let Ok(id) = resource.name.parse() else { continue };
            self.store(id, entries, |broker| &mut broker.configs)?;
        }
        Ok(())
    }

    async fn read_directories(&mut self, admin: &Admin) -> Result<(), Failure> {
        for (id, directories) in admin.describe_log_dirs(self.alive()).await {
            self.store(id, directories, |broker| &mut broker.directories)?;
        }
        Ok(())
    }

    /// Stores a broker's response. A rejected request fails the command, and a missing response marks the broker.
    fn store<T>(
        &mut self,
        id: NodeId,
        response: Result<T, AdminError>,
        field: fn(&mut Broker) -> &mut T,
    ) -> Result<(), Failure> {
        let broker = self.brokers.entry(id).or_default();
        match response {
            Ok(value) => *field(broker) = value,
            Err(error @ AdminError::Refused { .. }) => return Err(Failure::from(error).about(format!("broker {id}"))),
            Err(error) => broker.liveness = Liveness::Unreachable(explain(&error)),
        }
        Ok(())
    }

    fn add_topic(&mut self, topic: TopicDescription, reassignments: &mut BTreeMap<TopicPartition, Reassignment>) {
        let configured = self.topic_configs.get(&topic.name).and_then(|configs| configs.get(MIN_ISR)?.parse().ok());
        let min_isr: usize = configured.unwrap_or(1);
        let first = TopicPartition::new(topic.name, 0);
        for it in topic.partitions {
            let key = TopicPartition { partition: it.partition, ..first.clone() };
            for id in &it.replicas {
                self.brokers.entry(*id).or_insert_with(|| Broker { liveness: Liveness::Unlisted, ..Broker::default() });
            }
            let (reassignment, min_isr) = (reassignments.remove(&key), min_isr.min(it.replicas.len()));
            let (leader, replicas, isr) = (it.leader, it.replicas, it.isr);
            self.partitions.push(Partition { key, leader, replicas, isr, min_isr, reassignment });
        }
    }
}

/// Lists the brokers and connects to each: a broker that has just died stays unfenced until its session times out.
async fn read_brokers(admin: &Admin) -> Result<BTreeMap<NodeId, Broker>, AdminError> {
    let cluster = match admin.describe_cluster(true).await {
        // Apache Kafka before 4.0 does not list fenced brokers.
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => admin.describe_cluster(false).await?,
        described => described?,
    };
    let probes = admin.within(PROBE_TIMEOUT).api_versions().await?;
    let brokers = cluster.nodes.into_iter().map(|it| {
        let liveness = match probes.get(&it.node.id).filter(|_| !it.is_fenced) {
            Some(Ok(_)) => Liveness::Alive,
            Some(Err(error)) => Liveness::Unreachable(explain(error)),
            None => Liveness::Fenced,
        };
        (it.node.id, Broker { rack: it.node.rack, liveness, ..Broker::default() })
    });
    Ok(brokers.collect())
}

#[cfg(test)]
impl Snapshot {
    /// Brokers 1 to `brokers`, and partitions of topic `t` as replicas, ISR and `min.insync.replicas`.
    pub(super) fn example(brokers: NodeId, rows: &[(&[NodeId], &[NodeId], usize)]) -> Snapshot {
        let partitions = rows.iter().zip(0..).map(|(&(replicas, isr, min_isr), number)| Partition {
            key: TopicPartition::new("t", number),
            leader: isr.first().copied(),
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            min_isr,
            reassignment: None,
        });
        let brokers = (1..=brokers).map(|id| (id, Broker::default()));
        Snapshot { brokers: brokers.collect(), partitions: partitions.collect(), ..Snapshot::default() }
    }

    /// Gives a broker a log directory of 100 GiB with this many GiB free.
    pub(super) fn add_disk(&mut self, id: NodeId, path: &str, free: u64) {
        let (total_bytes, usable_bytes) = (Some(100 << 30), Some(free << 30));
        let directory = LogDir { replicas: BTreeMap::new(), total_bytes, usable_bytes, is_cordoned: false };
        self.brokers.entry(id).or_default().directories.insert(path.to_owned(), Ok(directory));
    }

    /// Adds a key to a broker's configuration file.
    pub(super) fn set_config(&mut self, id: NodeId, name: &str, value: &str) {
        self.brokers.entry(id).or_default().configs.push(ConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source: vltava_client::ConfigSource::StaticBroker,
            is_sensitive: false,
            is_read_only: true,
            kind: vltava_client::ConfigValueKind::Boolean,
            documentation: None,
            synonyms: Vec::new(),
        });
    }
}
