//! Work that a user has requested and that no process attends to.
//!
//! A service raises its own conditions, but only while it runs and sees the request. So the leader of a topic that holds
//! a request also watches for the service's routine requests, and reports their absence, whatever the reason is.
//!
//! | Request | Topic | What a working service does |
//! |---|---|---|
//! | An Iceberg table | One with `vltava.table.enable=true` | It lists the topic's offsets, at least every 30 s. |
//! | A connector or a standing query | Connect's config topic | Each worker, also Apache Kafka's, keeps fetching it. |
//!
//! The brokers write the backup themselves, and report their own failures. This only adds a broker that does not try.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use activity_reports::usage::TopicUse;
use broker_state::activity::ConnectorTopics;
use broker_state::node::Node;
use conditions::Condition;
use conditions::table::services::CONNECTOR_UNSERVED;
use conditions::table::store::BACKUP_BEHIND;
use conditions::table::tables::TABLE_UNSERVED;
use config::Settings;
use metadata::image::ConfigResourceType;
use metadata::state::all_topics;
use metadata::{ClusterImage, ConfigResource};
use replica_manager::partition::Partition;
use types::{TimestampMs, Uuid};

/// It outlasts a service's restart, and the longest pause between its requests.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A consumer that fetches from a follower returns to the leader only after `metadata.max.age.ms`.
const FOLLOWER_FETCH_TIMEOUT: Duration = Duration::from_secs(420);
/// A mirror fetches the config topic too, but runs no connector.
const MIRROR_CLIENT_PREFIX: &str = "vltava-mirror-";
/// The most conditions of each kind on one broker.
const MAX_CONDITIONS: usize = 100;
/// The nodes of such a cluster run the table service themselves, and its principal is known.
const TABLE_REMEDY_WITH_IDENTITY: &str = "if the table service runs, let it read the topic with \
    `vltava acls add --service tables --role tables --topic {topic}`; otherwise set vltava.tables.listener on the nodes; \
    or do without the table: `vltava configs alter --topic {topic} --set vltava.table.enable=false`";
/// The remedy for a config topic that is unlikely to be another cluster's.
const STOPPED_WORKERS_REMEDY: &str = "start the workers that have run these connectors, as with \
    `systemctl start vltava-connect` on each of their machines, or correct what their logs report; their \
    config.storage.topic is {topic}";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Table,
    Connectors,
}

/// The last sign of a service. The first survey in which this broker leads the topic counts as one.
#[derive(Clone, Copy)]
struct LastSign {
    /// On the monotonic clock.
    at: Duration,
    /// The wall-clock time of the last fetch. It only serves to detect a later fetch.
    fetched_ms: Option<TimestampMs>,
}

#[derive(Default)]
pub(super) struct Unserved {
    signs: BTreeMap<(Uuid, Work), LastSign>,
    /// The contents of the possible config topics that nothing fetches. The others are not read.
    config_topics: ConnectorTopics,
}

impl Unserved {
    /// Notes the signs of the services, and returns the conditions (problems to report to the operator) for the
    /// requests that have had none for too long. The node's periodic survey calls this, and it may block on the disk.
    pub(super) fn conditions(&mut self, node: &Node) -> Vec<Condition> {
        // A node that is only a controller leads no topic.
        let Some(broker) = &node.broker else { return Vec::new() };
        let image = node.cluster.image();
        let now = node.clock.monotonic();
        // The topics whose offsets a table service has listed since the last survey.
        let polled: BTreeSet<Uuid> = std::mem::take(&mut *node.activity.polled_by_tables.lock());
        // The map is rebuilt, which forgets the topics that this broker no longer leads or that hold no request.
        let earlier = std::mem::take(&mut self.signs);
        // With the rack-aware replica selector, a worker may fetch from a follower.
        let fetch_timeout = if broker.selects_by_rack { FOLLOWER_FETCH_TIMEOUT } else { TIMEOUT };

        let mut tables = Vec::new();
        let mut unfetched = Vec::new();
        for (work, partition) in requests(node, &image) {
            let topic = partition.topic_id();
            let mut sign = earlier.get(&(topic, work)).copied().unwrap_or(LastSign { at: now, fetched_ms: None });
            match work {
                Work::Table if polled.contains(&topic) => sign.at = now,
                Work::Table if now - sign.at >= TIMEOUT => tables.push(partition),
                Work::Table => {}
                Work::Connectors => {
                    // The usage tracker samples which clients have read the topic, and when. A later fetch than the
                    // last known one is a sign.
                    let uses = node.activity.sampled_uses(topic, &node.cluster);
                    let fetched_ms = uses.and_then(|uses| last_fetch_ms(&uses));
                    if fetched_ms > sign.fetched_ms {
                        sign = LastSign { at: now, fetched_ms };
                    } else if now - sign.at >= fetch_timeout {
                        unfetched.push(partition);
                    }
                }
            }
            self.signs.insert((topic, work), sign);
        }

        let cause = "no table service runs, or none may describe the topic";
        // A node with an identity (`vltava.identity.dir`) has a certificate for each service, so the remedy can name
        // the exact command.
        let remedy = if super::has_identity(node) { TABLE_REMEDY_WITH_IDENTITY } else { TABLE_UNSERVED.remedy };
        let tables =
            tables.iter().map(|partition| TABLE_UNSERVED.because(cause).topic(partition.topic_name()).remedy(remedy));
        let mut found = Vec::from_iter(tables.take(MAX_CONDITIONS));
        found.extend(self.connector_conditions(node, &image, &unfetched));
        found.extend(omitted_backup(&image, &node.settings));
        found
    }

    /// One condition for each connector that should run, in the config topics that no worker fetches.
    fn connector_conditions(&self, node: &Node, image: &ClusterImage, unfetched: &[Arc<Partition>]) -> Vec<Condition> {
        // This only reads the topics' new records, which `started_connectors` needs. The visitor has nothing to do.
        self.config_topics.for_each(unfetched, image, node.clock.now_ms(), &mut |_, _| {});
        let mut found = Vec::new();
        for partition in unfetched {
            let connectors = self.config_topics.started_connectors(partition.topic_id());
            let sign = self.signs.get(&(partition.topic_id(), Work::Connectors));
            // The topic may be a copy from another cluster if nothing has ever fetched it, or if its name has a dot.
            // MirrorMaker 2 puts its source's name and a dot before the name of a copy.
            let may_be_copy = sign.is_none_or(|sign| sign.fetched_ms.is_none()) || partition.topic_name().contains('.');
            let remedy = if may_be_copy { CONNECTOR_UNSERVED.remedy } else { STOPPED_WORKERS_REMEDY };
            for connector in connectors.into_iter().take(MAX_CONDITIONS - found.len()) {
                let condition = CONNECTOR_UNSERVED.because("no worker runs, or none can read the topic");
                found.push(condition.topic(partition.topic_name()).connector(connector).remedy(remedy));
            }
        }
        found
    }
}

/// The condition for a broker that writes no backup, although the cluster requests one for all topics. The broker that
/// stored `vltava.backup.all.topics` could check only its own file, and only at that time.
fn omitted_backup(image: &ClusterImage, settings: &Settings) -> Option<Condition> {
    let requested = image.config(&ConfigResource::cluster(), all_topics::KEY)?;
    // A cluster that rehearses a restore only reads the object store.
    let is_rehearsal = image.store_claim().is_some_and(|claim| claim.is_read_only);
    if !requested.trim().eq_ignore_ascii_case("true") || is_rehearsal {
        return None;
    }
    let obstacle = match settings.get_bool("vltava.backup.enable") {
        false => "vltava.backup.enable=false",
        true if !settings.has_store() => "no vltava.store.url",
        true => return None,
    };
    let cause = format!("the cluster has {}=true, but this broker was started with {obstacle}", all_topics::KEY);
    Some(BACKUP_BEHIND.because(cause).key("configuration"))
}

/// The first partitions that this broker leads of the topics that hold a request, or may hold one.
fn requests(node: &Node, image: &ClusterImage) -> Vec<(Work, Arc<Partition>)> {
    // No service works in the rehearsal of a restore, in which the cluster only reads the object store.
    if image.store_claim().is_some_and(|claim| claim.is_read_only) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for (resource, configs) in image.configs().iter() {
        if resource.kind != ConfigResourceType::TOPIC {
            continue;
        }
        let name = resource.name.as_str();
        let has_table = configs.get("vltava.table.enable").is_some_and(|flag| flag.trim().eq_ignore_ascii_case("true"));
        // Connect's config topic can have any name, but it is compacted and has one partition.
        let may_hold_connectors = configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
            && image.topic(name).is_some_and(|topic| topic.partitions.len() == 1);
        if !(has_table || may_hold_connectors) || types::is_internal(name) || is_standby_copy(image, name) {
            continue;
        }

        let first = node.broker().partitions.topic(name).and_then(|topic| topic.partition(0));
        let Some(partition) = first.filter(|partition| partition.is_leader()) else { continue };
        if has_table {
            found.push((Work::Table, partition.clone()));
        }
        if may_hold_connectors {
            found.push((Work::Connectors, partition));
        }
    }
    found
}

/// Whether a topic is mirrored from another cluster, or is writable only for a test of the failover. The requests in
/// such a topic are for the other cluster's services.
fn is_standby_copy(image: &ClusterImage, topic: &str) -> bool {
    image.read_only_topic(topic).is_some() || image.mirrored_topic(topic).filter(mirrors::is_rehearsal).is_some()
}

/// The last fetch of a client that may be a worker.
fn last_fetch_ms(uses: &TopicUse) -> Option<TimestampMs> {
    let latest = |of_mirrors: bool| {
        let users = uses.users.iter().filter(|user| user.client_id.starts_with(MIRROR_CLIENT_PREFIX) == of_mirrors);
        users.filter_map(|user| user.last.read_ms).max()
    };
    // At its limits, the usage tracker has a fetch without its client. So the topic's last fetch counts if it is later
    // than every mirror's, and otherwise the last fetch of a known client that is no mirror.
    let by_mirrors = latest(true);
    if uses.last.read_ms > by_mirrors { uses.last.read_ms } else { latest(false) }
}

#[cfg(test)]
mod tests {
    use internal_records::{ConfigRecord, MetadataRecord};

    use super::*;

    #[test]
    fn backup_of_all_topics_is_reported_on_a_broker_that_writes_none() {
        let is_reported = |image: &ClusterImage, keys: &[(&str, &str)]| {
            let mut pairs = Settings::zero_configuration_properties();
            pairs.extend(keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
            omitted_backup(image, &Settings::from_properties(&pairs).unwrap().0).is_some()
        };
        let mut image = ClusterImage::default();
        assert!(!is_reported(&image, &[]));

        let cluster = ConfigResource::cluster();
        let record = ConfigRecord {
            resource_type: cluster.kind.0,
            resource_name: cluster.name,
            name: all_topics::KEY.into(),
            value: Some("true".into()),
            ..Default::default()
        };
        image.apply(&MetadataRecord::Config(record)).unwrap();
        let store = ("vltava.store.url", "file:///bucket");
        assert!(is_reported(&image, &[]));
        assert!(is_reported(&image, &[store, ("vltava.backup.enable", "false")]));
        assert!(!is_reported(&image, &[store]));
    }
}
