//! Describes the KRaft metadata quorum (KIP-595, KIP-836).

use types::{CLUSTER_METADATA, NodeId, Offset, TimestampMs, Uuid};
use wire::describe_quorum_request::{Partition, Topic};
use wire::{DescribeQuorumRequest, QuorumLeaderReport};

use super::rounds::{Call, Route, key_result};
use super::{Admin, AdminError, only};
use crate::cluster::error_of;
use crate::join_all::Boxed;

/// The state of the metadata quorum, like Java's `QuorumInfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The id of the leader, which is the active controller.
    pub leader: NodeId,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The high watermark of the metadata log.
    pub high_watermark: Offset,
    /// The replicas that vote.
    pub voters: Vec<QuorumReplica>,
    /// The replicas that fetch the log but do not vote.
    pub observers: Vec<QuorumReplica>,
    /// The endpoints of the voters.
    pub nodes: Vec<QuorumNode>,
}

/// The state of a replica of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node's id.
    pub id: NodeId,
    /// The id of the metadata directory; zero if the server does not report it.
    pub directory_id: Uuid,
    /// The log end offset; `None` if the leader does not know it.
    pub log_end_offset: Option<Offset>,
    /// The time of the last fetch, by the leader's clock.
    pub last_fetch_ms: Option<TimestampMs>,
    /// The time at which the replica was last caught up, by the leader's clock.
    pub last_caught_up_ms: Option<TimestampMs>,
}

/// The endpoints of a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumNode {
    /// The node's id.
    pub id: NodeId,
    /// The listeners: name, host, port.
    pub listeners: Vec<(String, String, u16)>,
}

impl Admin {
    /// Returns the state of the metadata quorum as its leader reports it.
    ///
    /// Java's equivalent is `Admin.describeMetadataQuorum`.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, AdminError> {
        let wants_report = false;
        self.describe_quorum_boxed(wants_report).await.map(|(quorum, _)| quorum)
    }

    /// Also returns the additions of a leader that runs Vltava. They are empty for any other.
    #[doc(hidden)]
    pub async fn describe_quorum_with_report(&self) -> Result<(QuorumDescription, QuorumLeaderReport), AdminError> {
        let wants_report = true;
        self.describe_quorum_boxed(wants_report).await
    }

    /// The body of the public methods, boxed so that it is compiled once, in this crate.
    fn describe_quorum_boxed(
        &self,
        wants_report: bool,
    ) -> Boxed<'_, Result<(QuorumDescription, QuorumLeaderReport), AdminError>> {
        Box::pin(async move {
            const CALL: &str = "describe_quorum";
            // `build` gets the keys of one request and the request's version. This call has no keys of its own, so it
            // uses the single key `()`, whose result `only` extracts.
            let build = |_: &[()], _| {
                let mut request = metadata_log_request();
                request.set_wants_leader_report(wants_report);
                Ok(request)
            };

            // `rounds` sends the request that `build` makes to any broker, which forwards it to the quorum's leader. It
            // retries the error codes that `call` selects. The closure turns a response into a result for each key,
            // in which an error is a pair of the code and the message.
            let call = Call::new(CALL, |code| code.is_retriable());
            let outcome = self.rounds(call, Route::Any, [()], build, |_, response| {
                if let Some(rejection) = error_of(response.error_code, response.error_message.as_ref()) {
                    return vec![((), Err(rejection))];
                }
                let report = response.leader_report().unwrap_or_default();
                let nodes: Vec<QuorumNode> = response.nodes.into_iter().map(node).collect();
                let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
                let described = partition.map(|partition| {
                    let description = QuorumDescription {
                        leader: partition.leader_id,
                        leader_epoch: partition.leader_epoch,
                        high_watermark: partition.high_watermark,
                        voters: partition
                            .current_voters
                            .into_iter()
                            .map(|v| {
                                replica(
                                    v.replica_id,
                                    v.replica_directory_id,
                                    [v.log_end_offset, v.last_fetch_timestamp, v.last_caught_up_timestamp],
                                )
                            })
                            .collect(),
                        observers: partition
                            .observers
                            .into_iter()
                            .map(|o| {
                                replica(
                                    o.replica_id,
                                    o.replica_directory_id,
                                    [o.log_end_offset, o.last_fetch_timestamp, o.last_caught_up_timestamp],
                                )
                            })
                            .collect(),
                        nodes,
                    };
                    ((), key_result(partition.error_code, partition.error_message.as_ref(), (description, report)))
                });
                // A response without the partition gives no result, which fails the call as unanswered.
                described.into_iter().collect()
            });
            only(CALL, outcome.await)
        })
    }
}

pub(super) fn metadata_log_request() -> DescribeQuorumRequest {
    // The metadata log has only partition 0, which is the default.
    let partitions = vec![Partition::default()];
    let topics = vec![Topic { topic_name: CLUSTER_METADATA.into(), partitions, ..Topic::default() }];
    DescribeQuorumRequest { topics, ..DescribeQuorumRequest::default() }
}

/// `known` has the log end offset, the last fetch time and the last caught-up time. Each is -1 if the leader does not
/// know it.
fn replica(id: NodeId, directory_id: Uuid, known: [i64; 3]) -> QuorumReplica {
    let [log_end_offset, last_fetch_ms, last_caught_up_ms] = known.map(|value| Some(value).filter(|value| *value >= 0));
    QuorumReplica { id, directory_id, log_end_offset, last_fetch_ms, last_caught_up_ms }
}

fn node(node: wire::describe_quorum_response::Node) -> QuorumNode {
    let listeners =
        node.listeners.into_iter().map(|listener| (listener.name.into(), listener.host.into(), listener.port));
    QuorumNode { id: node.node_id, listeners: listeners.collect() }
}
