//! The Connect worker and the table service of the demo's own node, so that no page of the console is empty.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::PathBuf;

use record_filter::reader::{Event, Reader};
use runtime::Disk;
use terminal::exit::Failure;
use types::TopicPartition;
use vltava_client::{Admin, IsolationLevel, OffsetSpec};

/// The topic that the table service copies into an Iceberg table.
const TABLE_TOPIC: &str = "analytics-sales";
/// The worker's group, and how the names of its topics start.
const WORKER: &str = "vltava-demo-connect";
const WORKER_TOPICS: [&str; 3] = ["config", "offset", "status"];
/// The usual ports of a node, of a worker and of the table service, in this order.
const PORTS: [i32; 3] = [9092, 8083, 8181];

/// What `--remove` has done with the worker's topics.
pub(super) enum Removal {
    Absent,
    Deleted,
    /// They hold these connectors, which the demo did not create.
    Kept(Vec<String>),
}

/// Deletes the worker's topics and its group, unless the user has connectors there.
pub(super) async fn remove_worker(admin: &Admin) -> Result<Removal, Failure> {
    let names = WORKER_TOPICS.map(|kind| format!("{WORKER}-{kind}"));
    let mut listed = admin.list_topics().await?;
    listed.retain(|topic| names.contains(&topic.name));
    if listed.is_empty() {
        return Ok(Removal::Absent);
    }
    let [config_topic, ..] = &names;
    if listed.iter().any(|topic| topic.name == *config_topic) {
        let mut connectors = connectors(admin, config_topic).await?;
        connectors.retain(|name| !is_own_connector(name));
        if !connectors.is_empty() {
            return Ok(Removal::Kept(connectors.into_iter().collect()));
        }
    }

    for outcome in admin.delete_topics_by_id(listed.iter().map(|topic| topic.id)).await.into_values() {
        outcome?;
    }
    // The group may not exist, and an empty one expires by itself.
    admin.delete_groups([WORKER]).await;
    Ok(Removal::Deleted)
}

/// The names of the connectors in a worker's config topic, which has one partition. The worker itself is not running.
async fn connectors(admin: &Admin, topic: &str) -> Result<BTreeSet<String>, Failure> {
    let isolation = IsolationLevel::ReadCommitted;
    let mut reader = Reader::new(admin.clone(), topic.into(), isolation);
    for listed in
        admin.list_offsets([(TopicPartition::new(topic, 0), OffsetSpec::Latest)], isolation).await.into_values()
    {
        reader.add(0, std::slice::from_ref(&(0..listed?.offset.unwrap_or(0))));
    }

    let mut names = BTreeSet::new();
    while let Some(event) = reader.next().await {
        match event {
            Event::Record(record) => {
                let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
                match (key.strip_prefix("connector-"), &record.value) {
                    (Some(name), Some(_)) => _ = names.insert(name.to_owned()),
                    (Some(name), None) => _ = names.remove(name),
                    (None, _) => {}
                }
            }
            Event::Failed(_, error) => return Err(Failure::from(error).about(topic)),
            Event::Skipped(reason) => return Err(Failure::new(reason).about(topic)),
            Event::Finished(_) | Event::Progress => {}
        }
    }
    Ok(names)
}

#[cfg(feature = "sql")]
fn is_own_connector(name: &str) -> bool {
    use super::uses::{self, Kind};
    let mut written = uses::topics().filter(|topic| topic.name == uses::CONNECTOR_TOPIC);
    written.any(|topic| matches!(topic.kind, Kind::Results(standing) if standing.name == name))
}

#[cfg(not(feature = "sql"))]
fn is_own_connector(_name: &str) -> bool {
    false
}

/// The table's files. Each run of the demo writes them again, so they are removed with this value.
pub(super) struct Lake(PathBuf);

impl Lake {
    pub(super) fn new() -> Lake {
        Lake(std::env::temp_dir().join(format!("vltava-demo-{:016x}", runtime::Random::system().next_u64())))
    }
}

impl Drop for Lake {
    fn drop(&mut self) {
        // The directory is temporary, and may not exist.
        let _ = Disk::os().remove_dir_all(&self.0);
    }
}

/// The `KEY=VALUE` settings that turn on the worker and the table service in a node with this client port. They apply
/// to this run only, so a later `vltava serve` on the same data does not need them.
pub(super) fn node_keys(port: u16, lake: &Lake) -> Vec<String> {
    // Each service keeps its usual distance from the node's port. If its own is taken, port 0 lets the system choose.
    let listener = |usual: i32| {
        let wanted = u16::try_from(usual - PORTS[0] + i32::from(port)).unwrap_or(0);
        format!("localhost:{}", if TcpListener::bind(("localhost", wanted)).is_ok() { wanted } else { 0 })
    };

    let mut keys = Vec::new();
    // The worker runs the demo's SQL queries as connectors (`start_connector`), so it needs both features.
    if cfg!(all(feature = "connect", feature = "sql")) {
        keys.push(format!("vltava.connect.listener={}", listener(PORTS[1])));
        keys.push(format!("vltava.connect.group.id={WORKER}"));
        keys.extend(WORKER_TOPICS.map(|kind| format!("vltava.connect.{kind}.storage.topic={WORKER}-{kind}")));
        keys.extend(["offset", "status"].map(|kind| format!("vltava.connect.{kind}.storage.partitions=1")));
    }
    if cfg!(feature = "tables") {
        keys.push(format!("vltava.tables.listener={}", listener(PORTS[2])));
        keys.push(format!("vltava.tables.store.url=file://{}", lake.0.display()));
        keys.push(format!("vltava.tables.topics={TABLE_TOPIC}"));
    }
    keys
}

/// Runs the query for a topic as a connector. Its offsets are reset each time, because its input may have expired since.
/// `url` is the worker's. `from_ms` is a time in the query's first step, and `None` starts near the present.
#[cfg(feature = "sql")]
pub(super) async fn start_connector(
    url: &str,
    topic: &super::uses::Topic,
    from_ms: Option<i64>,
) -> Result<(), manifests::Problem> {
    // Only a topic of this kind has a query: it holds the results of a standing query, which runs at intervals.
    let super::uses::Kind::Results(standing) = topic.kind else { return Ok(()) };
    let schedule = super::queries::schedule(standing, from_ms);
    let config = topic_sql::connector::config(standing.text, &schedule, &topic_sql::Options::default(), topic.name);
    // The worker is the demo's own, and needs neither TLS nor a login.
    let worker = manifests::ConnectClient::new(url, None, None)?;
    worker.put_without_offsets(standing.name, &config).await
}
