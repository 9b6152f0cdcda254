//! Builds and sends Produce requests, and splits each response into a result per batch.
//!
//! A partition's window holds its unacknowledged batches. A batch is identified by the index of its window and by its
//! serial number.

use foldhash::HashMap;
use types::{ErrorCode, NodeId, Str, Uuid};
use wire::produce_request::{PartitionData, TopicData};
use wire::produce_response::{NodeEndpoint, PartitionResponse};
use wire::{ProduceRequest, ProduceResponse};

use tokio::time::Instant;

use super::sender::Sender;
use super::transaction::PRODUCE_EXPLICIT;
use crate::cluster::Node;
use crate::config::Acks;
use crate::connection::{Connection, Outcome, RequestError, ResponseTarget};

/// The last version that names topics; later ones use ids.
const LAST_VERSION_WITH_NAMES: i16 = 12;

/// An in-flight Produce request.
pub(super) struct InFlight {
    pub(super) node: NodeId,
    pub(super) connection: Connection,
    pub(super) version: i16,
    /// The window index and the serial number of each batch.
    pub(super) batches: Vec<(usize, u64)>,
}

/// The broker's result for one batch.
pub(super) struct BatchResponse {
    pub(super) code: ErrorCode,
    pub(super) message: Option<String>,
    /// This and the next two fields are -1 if they are unknown.
    pub(super) base_offset: i64,
    pub(super) log_append_time_ms: i64,
    pub(super) log_start_offset: i64,
    /// The indices of the records that have caused the error, each with its own message.
    pub(super) record_errors: Vec<(i32, Option<String>)>,
}

impl BatchResponse {
    /// The result for a batch whose whole request failed.
    fn of_failure(error: &RequestError) -> BatchResponse {
        // An error without a code, such as a lost connection, becomes NETWORK_EXCEPTION, which is retriable.
        let code = error.code().unwrap_or(ErrorCode::NetworkException);
        BatchResponse {
            code,
            message: Some(error.to_string()),
            base_offset: -1,
            log_append_time_ms: -1,
            log_start_offset: -1,
            record_errors: Vec::new(),
        }
    }
}

impl Sender {
    /// Sends one request to a broker. Returns false if there was no batch to send.
    pub(super) async fn send_request(&mut self, node: NodeId, connection: Connection, now: Instant) -> bool {
        // `collect` takes at most one batch of each partition, and marks it as sent.
        let batches = self.collect(node, now);
        if batches.is_empty() {
            return false;
        }

        // This keeps the metadata of the active topics from expiring.
        self.renew(now);
        let metadata = self.shared.cluster.metadata();
        let mut topics: Vec<TopicData> = Vec::new();
        let mut topic_positions: HashMap<std::sync::Arc<str>, usize> = HashMap::default();
        let mut all_have_ids = true;

        for &(window_id, serial) in &batches {
            let window = &mut self.windows[window_id];
            let partition = window.queue.partition.clone();
            // The batch stays in its window for a retry. `collect` has just selected it, so `find` cannot miss.
            let records = window.find(serial).map(|batch| batch.bytes.clone().into());
            let data = PartitionData { index: partition.partition, records, ..PartitionData::default() };
            match topic_positions.get(&partition.topic) {
                Some(&index) => topics[index].partition_data.push(data),
                None => {
                    topic_positions.insert(partition.topic.clone(), topics.len());
                    // The topic gets both its name and its id, and the request's version decides which of them is
                    // encoded.
                    let topic_id = metadata.topic(&partition.topic).map_or(Uuid::ZERO, |topic| topic.id);
                    all_have_ids &= !topic_id.is_zero();
                    let name = Str::from(&partition.topic);
                    topics.push(TopicData { name, topic_id, partition_data: vec![data], ..TopicData::default() });
                }
            }
        }

        let transactions = self.shared.transactions.as_deref();
        // A producer that adds partitions with AddPartitionsToTxn must use an older Produce version, because the later
        // ones add them implicitly (KIP-890). Otherwise only an unknown topic id limits the version.
        let adds_explicitly = transactions.is_some_and(|transactions| !transactions.is_implicit());
        let at_most = match (adds_explicitly, all_have_ids) {
            // This is the last version in which the producer adds partitions itself.
            (true, _) => PRODUCE_EXPLICIT,
            (false, false) => LAST_VERSION_WITH_NAMES,
            (false, true) => i16::MAX,
        };

        let request = ProduceRequest {
            transactional_id: transactions.map(|transactions| transactions.id().clone()),
            acks: self.shared.config.acks as i16,
            timeout_ms: i32::try_from(self.shared.cluster.config().request_timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: topics,
            ..ProduceRequest::default()
        };

        self.dispatch(node, connection, at_most, request, batches).await;
        true
    }

    /// Sends the request in the highest version up to `at_most` that the broker supports, and registers it as in
    /// flight.
    async fn dispatch(
        &mut self,
        node: NodeId,
        connection: Connection,
        at_most: i16,
        request: ProduceRequest,
        batches: Vec<(usize, u64)>,
    ) {
        // The response arrives on the sender's channel with this tag. With `acks=0`, the channel is notified once the
        // request is written.
        let tag = self.next_tag;
        self.next_tag += 1;
        let target = match self.shared.config.acks {
            Acks::None => ResponseTarget::NoResponse(tag, self.response_sender.clone()),
            Acks::Leader | Acks::All => ResponseTarget::Tagged(tag, self.response_sender.clone()),
        };

        let timeout = self.shared.cluster.config().request_timeout;
        let picked = connection.version::<ProduceRequest>(at_most);
        // If no version is supported, nothing is sent, and the default is never used.
        let version = picked.as_ref().copied().unwrap_or_default();
        let sent = match picked {
            Ok(version) => connection.send(version, &request, timeout, target).await,
            Err(error) => Err(error),
        };

        // A request that could not be sent is registered too, so that it fails in the same way as any other.
        if let Some(leader) = self.leaders.get_mut(&node) {
            leader.in_flight += 1;
        }
        self.requests.insert(tag, InFlight { node, connection, version, batches });
        if let Err(error) = sent {
            self.handle_response(tag, Err(error));
        }
    }

    /// Handles the response to a request, or its failure.
    pub(super) fn handle_response(&mut self, tag: u64, outcome: Outcome) {
        let Some(request) = self.requests.remove(&tag) else { return };
        if let Some(leader) = self.leaders.get_mut(&request.node) {
            leader.in_flight = leader.in_flight.saturating_sub(1);
        }

        let response = match outcome {
            Ok(_) if self.shared.config.acks == Acks::None => Ok(None),
            Ok(frame) => request.connection.read::<ProduceRequest>(request.version, frame).map(Some),
            Err(error) => Err(error),
        };

        match response {
            // With `acks=0` there is no response. The batches count as written, at unknown offsets.
            Ok(None) => {
                let written = || BatchResponse {
                    code: ErrorCode::None,
                    message: None,
                    base_offset: -1,
                    log_append_time_ms: -1,
                    log_start_offset: -1,
                    record_errors: Vec::new(),
                };
                request
                    .batches
                    .iter()
                    .for_each(|&(window_id, serial)| self.handle_batch_response(window_id, serial, written()));
            }
            Ok(Some(response)) => self.handle_partition_responses(&request, response),
            Err(error) => {
                // The leader may have changed.
                self.shared.cluster.refresh();
                let failure = || BatchResponse::of_failure(&error);
                request
                    .batches
                    .iter()
                    .for_each(|&(window_id, serial)| self.handle_batch_response(window_id, serial, failure()));
            }
        }

        // The partitions may have a retry or further batches to send, so `list` puts them back on their leader's list
        // of partitions to send from.
        for &(window_id, _) in &request.batches {
            self.list(window_id);
        }
        // The broker is below its in-flight limit again, so appends must wake the sender.
        self.publish_saturation(request.node);
    }

    /// Finds the result of each batch in the response, and handles it. A batch without a result counts as a failed
    /// request.
    fn handle_partition_responses(&mut self, request: &InFlight, response: ProduceResponse) {
        let metadata = self.shared.cluster.metadata();
        let by_id = request.version > LAST_VERSION_WITH_NAMES;
        // Results are keyed by topic id, topic name and partition. The version decides whether the id or the name is
        // used, and the other is left empty.
        let mut results: HashMap<(Uuid, &str, i32), &PartitionResponse> = HashMap::default();
        for topic in &response.responses {
            let (id, name) = if by_id { (topic.topic_id, "") } else { (Uuid::ZERO, topic.name.as_str()) };
            results.extend(topic.partition_responses.iter().map(|response| ((id, name, response.index), response)));
        }

        for &(window_id, serial) in &request.batches {
            let partition = self.windows[window_id].queue.partition.clone();
            // The id comes from the current metadata. If it has changed since the request was built, the batch finds no
            // result.
            let id = metadata.topic(&partition.topic).map_or(Uuid::ZERO, |topic| topic.id);
            let (id, name) = if by_id { (id, "") } else { (Uuid::ZERO, &*partition.topic) };
            match results.get(&(id, name, partition.partition)).copied() {
                Some(result) => {
                    self.update_leader(&partition, result, &response.node_endpoints);
                    self.handle_batch_response(window_id, serial, batch_response(result));
                }
                None => {
                    let missing = RequestError::Malformed {
                        api: wire::ApiKey::Produce,
                        peer: request.connection.peer().to_string(),
                        reason: format!("the response has no result for {partition}"),
                    };
                    self.handle_batch_response(window_id, serial, BatchResponse::of_failure(&missing));
                }
            }
        }
    }

    /// Applies the new leader that a former leader may report in its response (KIP-951).
    fn update_leader(&self, partition: &types::TopicPartition, result: &PartitionResponse, endpoints: &[NodeEndpoint]) {
        let leader = &result.current_leader;
        // Only a failed result carries a leader, and the id -1 means that it names none.
        if result.error_code == 0 || leader.leader_id < 0 {
            return;
        }
        let nodes = endpoints.iter().map(|node| Node {
            id: node.node_id,
            host: node.host.as_str().to_owned(),
            port: node.port,
            rack: node.rack.as_ref().map(|rack| rack.as_str().to_owned()),
        });
        let id = leader.leader_id;
        let epoch = leader.leader_epoch;
        self.shared.cluster.leader_moved(&partition.topic, partition.partition, id, epoch, nodes);
    }
}

/// Converts a partition's result. The batch and its invalid records each use the other's message if they have none.
fn batch_response(result: &PartitionResponse) -> BatchResponse {
    let record_message = result.record_errors.first().and_then(|error| error.batch_index_error_message.as_ref());
    let message = result.error_message.as_ref().or(record_message);
    let record_errors = result.record_errors.iter().map(|error| {
        let message = error.batch_index_error_message.as_ref().or(message);
        (error.batch_index, message.map(|text| text.as_str().to_owned()))
    });
    BatchResponse {
        code: ErrorCode::from_code(result.error_code),
        message: message.map(|text| text.as_str().to_owned()),
        base_offset: result.base_offset,
        log_append_time_ms: result.log_append_time_ms,
        log_start_offset: result.log_start_offset,
        record_errors: record_errors.collect(),
    }
}
