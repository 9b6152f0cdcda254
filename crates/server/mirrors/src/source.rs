//! Requests to the source cluster. Every new connection first checks the cluster id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::Refusal;
use replica_manager::peers::{Address, Connection, PeerError, Peers, Role};
use types::{ErrorCode, LeaderEpoch, NO_NODE, NodeId, Offset, Str};
use wire::metadata_response::Topic;
use wire::{ListOffsetsRequest, MetadataRequest, Request, list_offsets_request, metadata_request};

use super::settings::MirrorSettings;
use super::{Key, Result, unavailable};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
/// The text by which the message of a missing permission is recognized.
pub(super) const GRANT: &str = "grant the mirror's principal";

/// The source's topics by name, including those with an error.
pub(super) type SourceTopics = BTreeMap<Str, Topic>;

/// One task's connections to the source.
pub(super) struct Source {
    pub(super) settings: Arc<MirrorSettings>,
    pub(super) cluster_id: Str,
    pub(super) brokers: BTreeMap<NodeId, Address>,
    peers: Peers,
    idle: BTreeMap<Address, Connection>,
    /// Metadata requests go to each broker in turn, so that one with stale metadata does no lasting harm.
    turn: usize,
    /// The broker that sent the last metadata.
    pub(super) any: Address,
    /// The patterns that matched none of its topics when they were last listed, with their keys.
    pub(super) unmatched: Vec<(&'static str, Str)>,
    /// Whether the source had the topic `_vltava_owners` when its topics were last listed.
    pub(super) has_owners: bool,
    /// The warnings about topic configs that have not been reported yet, each with the first topic that has it.
    pub(super) config_warnings: BTreeMap<String, Str>,
}

const UNREACHABLE: &str = "cannot reach the source";

/// Whether this message of a [`failure`] is about the network.
pub(super) fn is_unreachable(message: &str) -> bool {
    message.starts_with(UNREACHABLE)
}

/// Converts a connection's error. A wrong configuration or version needs an operator, and any other error is retriable.
pub(super) fn failure(address: &Address, error: &PeerError) -> Refusal {
    match error {
        PeerError::Misconfigured(reason) => super::invalid(format!("the source: {reason}")),
        PeerError::Unsupported(api) => Refusal::new(
            ErrorCode::UnsupportedVersion,
            format!("the source does not support {api}: it must be Kafka 2.8 or later"),
        ),
        PeerError::Unreachable(reason) => unavailable(format!("{UNREACHABLE}: {reason}")),
        error => unavailable(format!("{UNREACHABLE} at {address}: {error}")),
    }
}

/// Turns the source's error code into an error. `right` is the ACL that the request needs.
pub(super) fn check(code: i16, right: &str) -> Result<()> {
    use ErrorCode::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code @ (TopicAuthorizationFailed | GroupAuthorizationFailed | ClusterAuthorizationFailed) => {
            Err(super::invalid(format!("the source returned {code}: {GRANT} {right}")))
        }
        code => Err(unavailable(format!("the source returned {code}"))),
    }
}

/// Parses `host:port`, with an optional scheme and optional brackets around an IPv6 address.
fn parse_address(text: &str) -> Option<Address> {
    let (host, port) = text.rsplit("://").next()?.trim().rsplit_once(':')?;
    Some(Address { host: host.trim_matches(['[', ']']).into(), port: port.parse().ok()? })
}

impl Source {
    /// `foreign` gives access to another cluster, with the mirror's client settings in place of this broker's.
    pub(super) fn new(peers: &Peers, settings: MirrorSettings) -> Source {
        Source::over(peers.foreign(&settings.client), Arc::new(settings))
    }

    /// A source without connections. `any` is empty until the first metadata request.
    fn over(peers: Peers, settings: Arc<MirrorSettings>) -> Source {
        let cluster_id = settings.source_cluster.clone();
        let any = Address { host: Str::EMPTY, port: 0 };
        Source {
            settings,
            cluster_id,
            brokers: BTreeMap::new(),
            peers,
            idle: BTreeMap::new(),
            turn: 0,
            any,
            unmatched: Vec::new(),
            has_owners: false,
            config_warnings: BTreeMap::new(),
        }
    }

    /// The same source for another task.
    pub(super) fn fork(&self) -> Source {
        Source::over(self.peers.clone(), self.settings.clone())
    }

    /// Takes the idle connection to a broker, or opens one.
    pub(super) async fn connect(&mut self, address: &Address) -> Result<Connection> {
        if let Some(mut idle) = self.idle.remove(address)
            && idle.is_usable()
        {
            return Ok(idle);
        }

        let peers = &self.peers;
        let open = async {
            let mut connection = peers.connect(Role::Broker, address).await?;
            // A metadata request without topics returns the cluster id.
            let response = connection.ask(&metadata_request(Some(&[]))).await?;
            Ok((connection, response.cluster_id.unwrap_or_default().detached()))
        };
        let opened = tasks::timeout(REQUEST_TIMEOUT, open).await.unwrap_or(Err(PeerError::TimedOut));
        let (connection, found) = opened.map_err(|error| failure(address, &error))?;

        // The id is empty until a new mirror has reached its source for the first time.
        if !self.cluster_id.is_empty() && found != self.cluster_id {
            let message = format!(
                "{address} belongs to cluster {found}, but the source is cluster {}: correct the address with `vltava \
                 mirrors alter --source` and run `vltava mirrors resume`, or keep the copy with `vltava mirrors failover`",
                self.cluster_id
            );
            return Err(Refusal::new(ErrorCode::InconsistentClusterId, message));
        }
        self.cluster_id = found;
        Ok(connection)
    }

    /// Keeps a connection for the next request, without its receive buffer.
    pub(super) fn release(&mut self, address: &Address, mut connection: Connection) {
        connection.release_buffer();
        self.idle.insert(address.clone(), connection);
    }

    /// Sends a request to one broker, and waits for the response. After an error the connection is closed.
    pub(super) async fn ask<R: Request>(&mut self, address: &Address, request: &R) -> Result<R::Response> {
        let mut connection = self.connect(address).await?;
        let response = tasks::timeout(REQUEST_TIMEOUT, connection.ask(request)).await;
        let response = response.unwrap_or(Err(PeerError::TimedOut)).map_err(|error| failure(address, &error))?;
        self.release(address, connection);
        Ok(response)
    }

    /// Describes these topics, or all with `None`, and updates `brokers` and `any`. It tries the known brokers and the
    /// bootstrap servers in rotation until one responds.
    ///
    /// If none does, the error is the one that helps the operator most. Its code is INCONSISTENT_CLUSTER_ID only if
    /// every bootstrap address belongs to another cluster.
    pub(super) async fn metadata(&mut self, names: Option<&[Str]>) -> Result<SourceTopics> {
        let mut addresses: Vec<Address> = self.brokers.values().cloned().collect();
        let mut bootstrap =
            Vec::from_iter(self.settings.client.bootstrap_servers.iter().filter_map(|server| parse_address(server)));
        addresses.extend(bootstrap.iter().cloned());

        let request = metadata_request(names);
        // No further address is tried after this time, because each one can take a whole timeout.
        let deadline = tasks::now() + 2 * REQUEST_TIMEOUT;
        let mut error = unavailable("`bootstrap.servers` of the source has no host:port");
        for _ in 0..addresses.len() {
            self.any = addresses[self.turn % addresses.len()].clone();
            self.turn = self.turn.wrapping_add(1);
            match self.ask(&self.any.clone(), &request).await {
                Ok(response) => {
                    let brokers = response.brokers.iter();
                    self.brokers = brokers
                        .map(|broker| {
                            // `detached` copies the name, so that it does not keep the response's buffer allocated.
                            (broker.node_id, Address { host: broker.host.detached(), port: broker.port as u16 })
                        })
                        .collect();
                    // Connections to brokers that had left the cluster before this request are closed.
                    self.idle.retain(|address, _| addresses.contains(address));
                    // A topic has no name only in the response to a request by topic id, which this is not.
                    return Ok(response
                        .topics
                        .into_iter()
                        .filter_map(|topic| Some((topic.name.clone()?, topic)))
                        .collect());
                }
                Err(next) if next.code == ErrorCode::InconsistentClusterId => {
                    // That code makes the mirror fail its topics, which a single address that leads to another cluster
                    // must not cause. So while a bootstrap address is left, the error becomes INVALID_CONFIG.
                    bootstrap.retain(|address| *address != self.any);
                    error = if bootstrap.is_empty() { next } else { super::invalid(next.message) };
                }
                // An error is replaced only if it is retriable, which `unavailable` marks with this code. One about a
                // wrong password or cluster helps the operator more.
                Err(next) if error.code == ErrorCode::BrokerNotAvailable => error = next,
                Err(_) => {}
            }
            if tasks::now() > deadline {
                break;
            }
        }
        Err(error)
    }

    /// The high watermarks of these topics. Partitions without an available leader are left out.
    pub(super) async fn end_offsets(&mut self, topics: &SourceTopics) -> BTreeMap<Key, Offset> {
        self.offsets_at(topics, LATEST).await
    }

    /// The offsets of these topics for a ListOffsets timestamp, such as `EARLIEST`. A leader that fails is left out.
    pub(super) async fn offsets_at(&mut self, topics: &SourceTopics, timestamp: i64) -> BTreeMap<Key, Offset> {
        let mut by_leader: BTreeMap<Address, Vec<(Key, LeaderEpoch)>> = BTreeMap::new();
        for (name, topic) in topics {
            for partition in &topic.partitions {
                if let Some(leader) = self.brokers.get(&partition.leader_id) {
                    let key = (name.clone(), partition.partition_index);
                    by_leader.entry(leader.clone()).or_default().push((key, partition.leader_epoch));
                }
            }
        }

        let mut ends = BTreeMap::new();
        for (leader, partitions) in by_leader {
            ends.extend(self.list_offsets(&leader, &partitions, timestamp).await.unwrap_or_default());
        }
        ends
    }

    /// Sends ListOffsets to one leader. The partitions of a topic must be adjacent, each with its current leader epoch.
    /// Partitions with an error are left out.
    pub(super) async fn list_offsets(
        &mut self,
        leader: &Address,
        partitions: &[(Key, LeaderEpoch)],
        timestamp: i64,
    ) -> Result<BTreeMap<Key, Offset>> {
        let response = self.ask(leader, &list_offsets_request(partitions, timestamp)).await?;
        let mut offsets = BTreeMap::new();
        for topic in response.topics {
            let name = topic.name.detached();
            let found = topic.partitions.iter().filter(|partition| partition.error_code == 0 && partition.offset >= 0);
            offsets.extend(found.map(|partition| ((name.clone(), partition.partition_index), partition.offset)));
        }
        Ok(offsets)
    }
}

/// `None` requests all topics, and an empty list only the brokers and the cluster id.
pub(super) fn metadata_request(names: Option<&[Str]>) -> MetadataRequest {
    let topic = |name: &Str| metadata_request::Topic { name: Some(name.clone()), ..Default::default() };
    let topics = names.map(|names| names.iter().map(topic).collect());
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

fn list_offsets_request(partitions: &[(Key, LeaderEpoch)], timestamp: i64) -> ListOffsetsRequest {
    // Each element is `((topic, partition), leader epoch)`.
    let topics = partitions.chunk_by(|a, b| a.0.0 == b.0.0).map(|of_topic| {
        let partitions = of_topic.iter().map(|((_, number), epoch)| list_offsets_request::Partition {
            partition_index: *number,
            current_leader_epoch: *epoch,
            timestamp,
            ..Default::default()
        });
        list_offsets_request::Topic {
            name: of_topic[0].0.0.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    let timeout_ms = REQUEST_TIMEOUT.as_millis() as i32;
    ListOffsetsRequest { replica_id: NO_NODE, topics: topics.collect(), timeout_ms, ..Default::default() }
}
