//! The brokers, partitions and settings of a cluster, read once with the admin client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conditions::DiskUse;
use types::{ErrorCode, NodeId, TopicPartition};
use vltava_client::{
    Admin, AdminError, ConfigEntry, ConfigResource, DescribeConfigs, Each, LogDir, Reassignment, TopicDescription,
};
use wire::DescribeActivityRequest;
use wire::fitness::{Cause, Stage};

use crate::finding::{Finding, Severity};
use crate::fitness::{self, Unfit};
use crate::voters::Voters;
use crate::{ReadError, Style};

/// A broker that accepts no connection within this time counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// A disk with less than a fifth free counts as filled. That includes a disk on which the broker evicts segments that
/// the object store also has: eviction keeps up to 14 % free, and one large segment can add to that.
const FILLED_DISK_DIVISOR: u64 = 5;
/// Limits the size of a DescribeConfigs response.
const TOPICS_PER_REQUEST: usize = 500;
/// The topic setting for tiered storage.
pub const REMOTE_STORAGE: &str = "remote.storage.enable";
/// The topic setting with the replicas that are throttled as leaders.
pub const THROTTLED_LEADERS: &str = "leader.replication.throttled.replicas";
/// The topic setting with the replicas that are throttled as followers.
pub const THROTTLED_FOLLOWERS: &str = "follower.replication.throttled.replicas";
/// The topic settings that list throttled replicas.
pub const THROTTLE_LISTS: [&str; 2] = [THROTTLED_LEADERS, THROTTLED_FOLLOWERS];
/// The value of such a list that throttles every replica.
pub const ALL_REPLICAS: &str = "*";
/// The topic setting for diskless topics.
pub(crate) const DISKLESS: &str = "diskless.enable";
const MIN_ISR: &str = "min.insync.replicas";
/// The topic settings that a snapshot keeps.
const TOPIC_KEYS: [&str; 5] = [MIN_ISR, REMOTE_STORAGE, DISKLESS, THROTTLED_LEADERS, THROTTLED_FOLLOWERS];

/// Whether a broker runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Liveness {
    /// It is unfenced and accepts connections.
    #[default]
    Alive,
    /// The controller has not fenced the broker, but this client cannot reach it, for this reason.
    Unreachable(String),
    /// The controller has fenced it.
    Fenced,
    /// Partitions name the broker, but the cluster does not list it.
    Unlisted,
}

/// A broker of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// Whether it runs.
    pub liveness: Liveness,
    /// Empty unless the broker is alive and [`Parts::disks`] is set.
    pub directories: Each<String, LogDir>,
    /// Empty unless the broker is alive and [`Parts::broker_configs`] is set.
    pub configs: Vec<ConfigEntry>,
}

impl Broker {
    /// The size of the broker's replica of a partition.
    pub fn size_of(&self, key: &TopicPartition) -> u64 {
        size_in(&self.directories, key)
    }
}

/// The size of a partition's replica in any of a broker's log directories.
pub fn size_in(directories: &Each<String, LogDir>, key: &TopicPartition) -> u64 {
    let replicas = directories.values().flatten().filter_map(|directory| directory.replicas.get(key));
    replicas.map(|replica| u64::try_from(replica.size).unwrap_or(0)).max().unwrap_or(0)
}

/// A partition of the cluster.
#[derive(Clone, Debug)]
pub struct Partition {
    /// Its topic and number.
    pub key: TopicPartition,
    /// `None` while it is offline.
    pub leader: Option<NodeId>,
    /// Its replicas, including those that a reassignment adds.
    pub replicas: Vec<NodeId>,
    /// Its ISR.
    pub isr: Vec<NodeId>,
    /// `min.insync.replicas`, but at most the number of replicas, as brokers apply it.
    pub min_isr: usize,
    /// The reassignment in progress.
    pub reassignment: Option<Reassignment>,
}

impl Partition {
    /// The replicas without those that a reassignment is adding.
    pub fn origin(&self) -> Vec<NodeId> {
        self.reassignment
            .as_ref()
            .map_or_else(|| self.replicas.clone(), |moving| without(&moving.replicas, &moving.adding))
    }

    /// The replicas when the reassignment, if any, is complete.
    pub fn target(&self) -> Vec<NodeId> {
        self.reassignment
            .as_ref()
            .map_or_else(|| self.replicas.clone(), |moving| without(&moving.replicas, &moving.removing))
    }

    /// Whether the stop of any one replica rejects `acks=all` writes, even with a full ISR.
    pub fn needs_every_replica(&self) -> bool {
        self.replicas.len() <= self.min_isr
    }
}

fn without(ids: &[NodeId], removed: &[NodeId]) -> Vec<NodeId> {
    ids.iter().copied().filter(|id| !removed.contains(id)).collect()
}

/// The optional parts of a snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct Parts {
    /// The log directories.
    pub disks: bool,
    /// The settings of the brokers.
    pub broker_configs: bool,
    /// Only this part needs an active controller.
    pub reassignments: bool,
}

/// The state of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The cluster's id.
    pub cluster_id: String,
    /// The controller quorum, if the caller has added it. A health check leaves it out only if it has no leader.
    pub voters: Option<Voters>,
    /// The registered brokers, and those that partitions name.
    pub brokers: BTreeMap<NodeId, Broker>,
    /// The nodes that have a problem such as a hung disk or failing writes to the object store, with their problems.
    pub unfit: Unfit,
    /// The brokers that other brokers cannot reach, if the caller has added them. The controller avoids them as leaders.
    pub avoided: BTreeSet<NodeId>,
    /// The configuration files of the brokers that have reported theirs.
    pub files: BTreeMap<NodeId, String>,
    /// What the brokers can free by themselves. It is read only if a disk is nearly filled.
    pub disks: BTreeMap<NodeId, Vec<DiskUse>>,
    /// The partitions of all topics.
    pub partitions: Vec<Partition>,
    /// The bytes per second that are written to a partition and fetched from it, if the caller has added them.
    pub rates: BTreeMap<TopicPartition, [u64; 2]>,
    /// The bytes per second that consumers fetch from a broker because of its rack, if the caller has added them.
    pub rack_reads: BTreeMap<NodeId, u64>,
    /// The brokers that the balancer empties, if the caller has added them.
    pub draining: Vec<NodeId>,
    /// The number of further partitions, whose topics the caller may not describe. Apache Kafka does not report it.
    pub hidden_partitions: usize,
    /// By topic, the values of the few settings that checks need, unless they are empty.
    pub topic_configs: BTreeMap<String, BTreeMap<String, String>>,
}

/// Whether the error means that the topic was deleted after it was listed.
pub fn is_deleted(error: &AdminError) -> bool {
    matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId))
}

impl Snapshot {
    /// Reads all topics and these parts.
    pub async fn read(admin: &Admin, parts: Parts, style: Style) -> Result<Snapshot, ReadError> {
        let step_count = 5;
        let step = |number, what: &str| (style.progress)(number, step_count, &format!("reading {what}"));
        step(0, "the brokers");
        let mut snapshot = read_brokers(admin, style).await?;

        step(1, "the topic settings");
        // The brokers count all partitions, so any beyond those that are read below are hidden by ACLs.
        let count_before = snapshot.count_partitions(admin).await;
        let topics: Vec<String> = admin.list_topics().await?.into_iter().map(|topic| topic.name).collect();
        snapshot.read_topic_configs(admin, &topics).await?;

        if parts.broker_configs {
            step(2, "the broker settings");
            snapshot.read_broker_configs(admin, style).await?;
        }

        if parts.disks {
            step(3, "the log directories");
            let all_partitions = None;
            snapshot.read_directories(admin, all_partitions, style).await?;
        }

        step(4, "the partitions");
        snapshot.read_partitions(admin, topics, parts.reassignments).await?;
        if count_before > snapshot.partitions.len() {
            // A topic may have been deleted meanwhile, and must not count as hidden. So the brokers count again.
            let count = count_before.min(snapshot.count_partitions(admin).await);
            snapshot.hidden_partitions = count.saturating_sub(snapshot.partitions.len());
        }
        Ok(snapshot)
    }

    /// Reads only what a plan needs: brokers, disks and replicas. With `topic`, it reads that topic and its settings.
    /// Without `topic`, it reads no topic settings, so `min_isr` is 1 in every partition.
    pub async fn read_layout(admin: &Admin, topic: Option<&str>, style: Style) -> Result<Snapshot, ReadError> {
        Snapshot::read_layout_with([admin, admin], topic, style).await
    }

    /// The same with a second client. A broker handles a connection's requests in order, so two are faster.
    pub async fn read_layout_with(
        [admin, second]: [&Admin; 2],
        topic: Option<&str>,
        style: Style,
    ) -> Result<Snapshot, ReadError> {
        // The request for the log directories shows which brokers are unreachable.
        let mut snapshot = list_brokers(admin).await?;
        if let Some(topic) = topic {
            let with_reassignments = true;
            snapshot.add_topics(admin, vec![topic.to_owned()], with_reassignments).await?;
            snapshot.read_directories(admin, Some(&snapshot.select(|_| true)), style).await?;
            return Ok(snapshot);
        }

        // The two clients read at the same time. The second changes the snapshot, so the first works on a copy. `None`
        // selects all partitions in both requests.
        let listed = snapshot.clone();
        let replicas = async {
            let count = listed.count_partitions(admin).await;
            let reassignments = admin.list_partition_reassignments(None).await?;
            Ok::<_, ReadError>((count, reassignments, admin.describe_all_topics().await?))
        };
        let ((count, mut reassignments, topics), ()) =
            tokio::try_join!(replicas, snapshot.read_directories(second, None, style))?;
        for topic in topics {
            snapshot.add_topic(topic, &mut reassignments);
        }
        snapshot.reread_possible_moves(admin).await?;
        snapshot.hidden_partitions = count.saturating_sub(snapshot.partitions.len());
        Ok(snapshot)
    }

    /// The number of all partitions, whatever the ACLs of their topics. It is 0 if no broker reports it.
    /// If the brokers disagree, the lowest number counts.
    async fn count_partitions(&self, admin: &Admin) -> usize {
        let alive: Vec<NodeId> = self.brokers.keys().copied().filter(|id| self.is_alive(*id)).collect();
        let request = DescribeActivityRequest { include_status: true, ..DescribeActivityRequest::default() };
        let responses = admin.describe_activity(&alive, &request).await;
        responses
            .values()
            .flatten()
            .map(|response| usize::try_from(response.status.partition_count).unwrap_or(0))
            .min()
            .unwrap_or(0)
    }

    /// The finding that a check has not seen all partitions.
    pub fn incompleteness(&self, severity: Severity) -> Option<Finding> {
        let hidden = self.hidden_partitions;
        let finding = Finding::new(severity, "hidden-partitions", "partitions were not checked")
            .cause(format!("the ACLs hide {hidden} of the cluster's partitions from this principal"))
            .remedy("use a principal with Describe and DescribeConfigs on all topics");
        (hidden > 0).then_some(finding)
    }

    /// Adds only these topics to a snapshot that has its brokers. Reading the reassignments needs an active controller.
    pub async fn add_topics(
        &mut self,
        admin: &Admin,
        topics: Vec<String>,
        reassignments: bool,
    ) -> Result<(), ReadError> {
        self.read_topic_configs(admin, &topics).await?;
        self.read_partitions(admin, topics, reassignments).await
    }

    /// Adds the partitions of these topics. With `reassignments`, it also finds out which of them are moving.
    async fn read_partitions(
        &mut self,
        admin: &Admin,
        topics: Vec<String>,
        reassignments: bool,
    ) -> Result<(), ReadError> {
        self.append_partitions(admin, topics, reassignments).await?;
        if reassignments { self.reread_possible_moves(admin).await } else { Ok(()) }
    }

    /// A move that has started after the list of reassignments was read looks like a replica that is out of sync.
    /// In a second reading it is either listed or complete.
    async fn reread_possible_moves(&mut self, admin: &Admin) -> Result<(), ReadError> {
        let doubtful = self.possible_moves();
        if doubtful.is_empty() {
            return Ok(());
        }

        let topics: BTreeSet<String> = doubtful.iter().map(|key| key.topic.to_string()).collect();
        let count = self.partitions.len();
        let with_reassignments = true;
        self.append_partitions(admin, topics.into_iter().collect(), with_reassignments).await?;
        self.apply_second_reading(count, &doubtful);
        Ok(())
    }

    /// The partitions without a known reassignment that have a replica outside the ISR on a running broker.
    fn possible_moves(&self) -> BTreeSet<TopicPartition> {
        let has_lagging = |partition: &Partition| {
            partition.replicas.iter().any(|id| !partition.isr.contains(id) && self.is_alive(*id))
        };
        self.select(|partition| partition.reassignment.is_none() && has_lagging(partition)).into_iter().collect()
    }

    /// The partitions from `count` on are the second reading. Only the doubtful ones are taken from it, because
    /// another move may have started during that reading too.
    fn apply_second_reading(&mut self, count: usize, doubtful: &BTreeSet<TopicPartition>) {
        let newer = self.partitions.split_off(count).into_iter().filter(|partition| doubtful.contains(&partition.key));
        let mut newer: BTreeMap<TopicPartition, Partition> =
            newer.map(|partition| (partition.key.clone(), partition)).collect();
        for partition in &mut self.partitions {
            if let Some(latest) = newer.remove(&partition.key) {
                *partition = latest;
            }
        }
    }

    /// Describes the topics and appends their partitions, even if the snapshot has them already. Deleted topics are
    /// skipped.
    async fn append_partitions(
        &mut self,
        admin: &Admin,
        topics: Vec<String>,
        reassignments: bool,
    ) -> Result<(), ReadError> {
        // The reassignments are listed first. One that ends between the two requests is then still known, with its
        // target.
        let mut reassignments = match reassignments {
            true => admin.list_partition_reassignments(None).await?,
            false => BTreeMap::new(),
        };
        for (name, described) in admin.describe_topics(topics).await {
            match described {
                Ok(topic) => self.add_topic(topic, &mut reassignments),
                Err(error) if is_deleted(&error) => {}
                Err(error) => return Err(ReadError::about(format!("topic {name}"), error)),
            }
        }
        Ok(())
    }

    /// Whether the broker runs.
    pub fn is_alive(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.liveness == Liveness::Alive)
    }

    /// Whether a hung or full disk or stale metadata keeps the node from replicating.
    pub fn cannot_replicate(&self, id: NodeId) -> bool {
        // `DeniedStore`, the only other cause, means that writes to the object store fail or hang.
        self.unfit.get(&id).into_iter().flatten().any(|problem| problem.cause != Cause::DeniedStore)
    }

    /// Whether the node's writes to the object store are failing now.
    pub(crate) fn is_denied_store(&self, id: NodeId) -> bool {
        self.unfit
            .get(&id)
            .into_iter()
            .flatten()
            .any(|problem| problem.cause == Cause::DeniedStore && problem.stage == Stage::Confirmed)
    }

    /// Whether one of the settings that a snapshot keeps is true for the partition's topic.
    pub(crate) fn has_enabled(&self, partition: &Partition, key: &str) -> bool {
        let value = self.topic_configs.get(&*partition.key.topic).and_then(|configs| configs.get(key));
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// A topic's `min.insync.replicas`, which may exceed its replication factor.
    pub(crate) fn configured_min_isr(&self, topic: &str) -> usize {
        self.topic_configs.get(topic).and_then(|configs| configs.get(MIN_ISR)?.parse().ok()).unwrap_or(1)
    }

    /// The brokers that run.
    pub fn alive(&self) -> Vec<NodeId> {
        self.brokers.keys().copied().filter(|id| self.is_alive(*id)).collect()
    }

    /// The size of a partition's largest replica.
    pub fn size_of(&self, partition: &Partition) -> u64 {
        let brokers = partition.replicas.iter().filter_map(|id| self.brokers.get(id));
        brokers.map(|broker| broker.size_of(&partition.key)).max().unwrap_or(0)
    }

    /// The partitions that meet a condition.
    pub fn select(&self, condition: impl Fn(&Partition) -> bool) -> Vec<TopicPartition> {
        self.partitions.iter().filter(|partition| condition(partition)).map(|partition| partition.key.clone()).collect()
    }

    /// Stores the values of `TOPIC_KEYS` for each topic that still exists.
    async fn read_topic_configs(&mut self, admin: &Admin, topics: &[String]) -> Result<(), ReadError> {
        for names in topics.chunks(TOPICS_PER_REQUEST) {
            let resources = names.iter().map(ConfigResource::topic);
            for (topic, entries) in admin.describe_configs(resources, DescribeConfigs::default()).await {
                let entries = match entries {
                    Ok(entries) => entries.into_iter().filter(|entry| TOPIC_KEYS.contains(&entry.name.as_str())),
                    Err(error) if is_deleted(&error) => continue,
                    Err(error) => return Err(ReadError::about(format!("topic {}", topic.name), error)),
                };
                let values =
                    entries.filter_map(|entry| Some((entry.name, entry.value.filter(|value| !value.is_empty())?)));
                self.topic_configs.insert(topic.name, values.collect());
            }
        }
        Ok(())
    }

    async fn read_broker_configs(&mut self, admin: &Admin, style: Style) -> Result<(), ReadError> {
        let resources = self.alive().into_iter().map(ConfigResource::broker);
        for (resource, entries) in admin.describe_configs(resources, DescribeConfigs::default()).await {
            let Ok(id) = resource.name.parse() else { continue };
            self.store(id, entries, style, |broker| &mut broker.configs)?;
        }
        Ok(())
    }

    /// Reads the log directories of the running brokers, with the replicas of `partitions`, or with all for `None`.
    /// Where it matters, it also reads what the brokers can free by themselves.
    async fn read_directories(
        &mut self,
        admin: &Admin,
        partitions: Option<&[TopicPartition]>,
        style: Style,
    ) -> Result<(), ReadError> {
        for (id, directories) in admin.describe_log_dirs_of(self.alive(), partitions).await {
            self.store(id, directories, style, |broker| &mut broker.directories)?;
        }

        // `None` sorts first, so a directory with a total size but unknown usable bytes counts as filled too.
        let is_filled = |directory: &LogDir| {
            directory.usable_bytes < directory.total_bytes.map(|total| total / FILLED_DISK_DIVISOR)
        };
        // Only the broker knows whether its directories share a file system.
        let needs_report =
            |broker: &Broker| broker.directories.len() > 1 || broker.directories.values().flatten().any(is_filled);
        // A plan of moves compares the brokers, so one broker that needs the report makes it read those of all.
        if self.brokers.values().any(needs_report) {
            let request = request_listing(DescribeActivityRequest::default());
            let reports = admin.within(PROBE_TIMEOUT).describe_activity(&self.alive(), &request).await;
            self.disks =
                crate::conditions::disks(reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref().ok()?))));
        }
        Ok(())
    }

    /// What a broker can free in this log directory, if it has reported that.
    pub fn disk_use(&self, id: NodeId, path: &str) -> Option<&DiskUse> {
        self.disks.get(&id)?.iter().find(|disk| disk.path == path)
    }

    /// Stores a broker's response. A rejected request fails the command, and a missing response marks the broker.
    fn store<T>(
        &mut self,
        id: NodeId,
        response: Result<T, AdminError>,
        style: Style,
        field: fn(&mut Broker) -> &mut T,
    ) -> Result<(), ReadError> {
        let broker = self.brokers.entry(id).or_default();
        match response {
            Ok(value) => *field(broker) = value,
            Err(error @ AdminError::Refused { .. }) => return Err(ReadError::about(format!("broker {id}"), error)),
            Err(error) => broker.liveness = Liveness::Unreachable((style.error)(&error)),
        }
        Ok(())
    }

    /// Adds a topic's partitions, and takes their entries out of `reassignments`. Their `min_isr` is 1 unless the
    /// topic's settings have been read.
    fn add_topic(&mut self, topic: TopicDescription, reassignments: &mut BTreeMap<TopicPartition, Reassignment>) {
        let min_isr = self.configured_min_isr(&topic.name);
        // The keys are cloned from this one, so that they share the topic's name.
        let first = TopicPartition::new(topic.name, 0);
        for described in topic.partitions {
            let key = TopicPartition { partition: described.partition, ..first.clone() };
            for id in &described.replicas {
                self.brokers.entry(*id).or_insert_with(|| Broker { liveness: Liveness::Unlisted, ..Broker::default() });
            }
            let reassignment = reassignments.remove(&key);
            // A leader caps `min.insync.replicas` at the number of replicas. It leaves out those that a reassignment
            // adds, unless the partition has eligible leader replicas (ELR).
            let has_eligible = described.eligible_leader_replicas.as_ref().is_some_and(|ids| !ids.is_empty());
            let uncounted = reassignment.as_ref().filter(|_| !has_eligible).map_or(0, |moving| moving.adding.len());
            let min_isr = min_isr.min(described.replicas.len().saturating_sub(uncounted).max(1));
            let leader = described.leader;
            let replicas = described.replicas;
            let isr = described.isr;
            self.partitions.push(Partition { key, leader, replicas, isr, min_isr, reassignment });
        }
    }
}

/// The topics that throttle single replicas, as a reassignment tool does.
pub fn throttled_topics(snapshot: &Snapshot) -> BTreeSet<String> {
    let has_list = |configs: &BTreeMap<String, String>| {
        THROTTLE_LISTS.iter().any(|key| configs.get(*key).is_some_and(|list| list != ALL_REPLICAS))
    };
    snapshot.topic_configs.iter().filter(|(_, configs)| has_list(configs)).map(|(topic, _)| topic.clone()).collect()
}

/// Makes a request include the broker's listing of its conditions, the problems that it raises about itself. That is
/// needed only for its configuration file and its disks, so the filter matches no condition.
fn request_listing(request: DescribeActivityRequest) -> DescribeActivityRequest {
    let no_subject = conditions::Subject { node: Some(types::NO_NODE), ..Default::default() };
    crate::conditions::request(request, &no_subject)
}

/// Lists the brokers and connects to each: a broker that has just died stays unfenced until its session times out.
/// The snapshot has no topics yet. `style` words the error with which a broker is marked as unreachable.
pub(crate) async fn read_brokers(admin: &Admin, style: Style) -> Result<Snapshot, AdminError> {
    let Snapshot { cluster_id, mut brokers, .. } = list_brokers(admin).await?;
    let admin = admin.within(PROBE_TIMEOUT);
    let listed: Vec<NodeId> =
        brokers.iter().filter(|(_, broker)| broker.liveness == Liveness::Alive).map(|(id, _)| *id).collect();
    let request = request_listing(fitness::request(DescribeActivityRequest::default()));
    // The ApiVersions requests only test the connections. DescribeActivity, Vltava's own API, returns the nodes'
    // problems (`unfit`) and the configuration files. Its errors are ignored, because Apache Kafka does not support it.
    let (probes, reports) = tokio::join!(admin.api_versions(), admin.describe_activity(&listed, &request));
    let probes = probes?;
    let responses = || reports.iter().filter_map(|(id, response)| Some((*id, response.as_ref().ok()?)));
    let unfit = fitness::unfit(responses());
    let files = crate::conditions::files(responses());

    // A problem is `Confirmed` while it lasts and the node gives up work because of it. A node stays in `unfit` for a
    // while after that.
    let hangs = |id| {
        unfit
            .get(id)
            .into_iter()
            .flatten()
            .any(|problem| problem.cause == Cause::HungDisk && problem.stage == Stage::Confirmed)
    };
    for (id, broker) in brokers.iter_mut().filter(|(_, listed)| listed.liveness == Liveness::Alive) {
        broker.liveness = match probes.get(id) {
            // A broker with a hung disk counts as unreachable even if it has responded: further requests could hang.
            Some(_) if hangs(id) => Liveness::Unreachable(Cause::HungDisk.text().to_owned()),
            Some(Ok(_)) => Liveness::Alive,
            Some(Err(error)) => Liveness::Unreachable((style.error)(error)),
            // The probe goes to all active brokers, so this one was fenced after the first listing.
            None => Liveness::Fenced,
        };
    }
    Ok(Snapshot { cluster_id, brokers, unfit, files, ..Snapshot::default() })
}

/// Every unfenced broker counts as alive.
async fn list_brokers(admin: &Admin) -> Result<Snapshot, AdminError> {
    let cluster = match admin.describe_cluster(true).await {
        // `true` also lists the fenced brokers, which Apache Kafka before 4.0 cannot do.
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => admin.describe_cluster(false).await?,
        described => described?,
    };
    let brokers = cluster.nodes.into_iter().map(|node| {
        let liveness = if node.is_fenced { Liveness::Fenced } else { Liveness::Alive };
        (node.node.id, Broker { rack: node.node.rack, liveness, ..Broker::default() })
    });
    Ok(Snapshot { cluster_id: cluster.cluster_id, brokers: brokers.collect(), ..Snapshot::default() })
}

#[cfg(any(test, feature = "examples"))]
impl Snapshot {
    /// Brokers 1 to `brokers`, and partitions of topic `t` as replicas, ISR and `min.insync.replicas`.
    pub fn example(brokers: NodeId, rows: &[(&[NodeId], &[NodeId], usize)]) -> Snapshot {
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
    pub fn add_disk(&mut self, id: NodeId, path: &str, free: u64) {
        let total_bytes = Some(100 << 30);
        let usable_bytes = Some(free << 30);
        let directory = LogDir { replicas: BTreeMap::new(), total_bytes, usable_bytes, is_cordoned: false };
        self.brokers.entry(id).or_default().directories.insert(path.to_owned(), Ok(directory));
    }

    /// Adds a key to a broker's configuration file.
    pub fn set_config(&mut self, id: NodeId, name: &str, value: &str) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_that_starts_during_a_reading_is_no_further_replica() {
        let mut snapshot = Snapshot::example(4, &[(&[2, 1], &[1], 1), (&[1], &[1], 1), (&[1, 4], &[1], 1)]);
        snapshot.brokers.get_mut(&4).unwrap().liveness = Liveness::Fenced;
        let doubtful = snapshot.possible_moves();
        assert_eq!(doubtful, BTreeSet::from([TopicPartition::new("t", 0)]));

        // The second reading lists the move of partition 0, and misses that of partition 1.
        let mut second = Snapshot::example(4, &[(&[2, 1], &[1], 1), (&[3, 1], &[1], 1), (&[1, 4], &[1], 1)]).partitions;
        second[0].reassignment = Some(Reassignment { replicas: vec![2, 1], adding: vec![2], removing: vec![1] });
        snapshot.partitions.extend(second);
        snapshot.apply_second_reading(3, &doubtful);

        assert_eq!(Vec::from_iter(snapshot.partitions.iter().map(Partition::target)), [vec![2], vec![1], vec![1, 4]]);
        assert!(snapshot.possible_moves().is_empty());
    }
}
