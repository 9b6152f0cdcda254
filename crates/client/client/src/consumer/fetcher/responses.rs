//! Handles the responses to fetches: it buffers their records, and acts on each partition's error.

use std::sync::Arc;

use tokio::time::Instant;
use types::{ErrorCode, Offset, TopicPartition};
use wire::FetchRequest;
use wire::fetch_response::{FetchResponse, NodeEndpoint, Partition as PartitionResponse};

use super::{Fetcher, InFlight, LAST_VERSION_WITH_TOPIC_NAMES, PartitionStates, reset_spec};
use crate::cluster::Node;
use crate::connection::Outcome;
use crate::consumer::error::ConsumerError;
use crate::consumer::fetched::Fetched;
use crate::consumer::position::{PartitionState, Position};
use crate::consumer::session::FetchParams;

impl Fetcher {
    /// Handles a fetch response, or the failure of its request.
    /// `tag` identifies the request. Returns the errors to report to the application, which exclude the retriable ones.
    pub(in crate::consumer) fn handle_response(
        &mut self,
        tag: u64,
        outcome: Outcome,
        states: &mut PartitionStates,
    ) -> Vec<ConsumerError> {
        let Some(in_flight) = self.requests.remove(&tag) else { return Vec::new() };
        let Some(broker) = self.brokers.get_mut(&in_flight.node) else { return Vec::new() };
        broker.busy = false;
        let response_bytes = outcome.as_ref().map_or(0, |frame| frame.len());
        let read = outcome.and_then(|frame| in_flight.connection.read::<FetchRequest>(in_flight.version, frame));
        let response = match read {
            Ok(response) => response,
            Err(error) => {
                // It is unknown whether the broker has seen the request, so the next fetch opens a new session. The
                // broker may also have failed, which fresh metadata would show.
                broker.session.end();
                broker.connection = None;
                self.cluster.refresh();
                // The request's partitions forget their preferred read replica, and fall back to their leaders.
                for partition in in_flight.serials.keys() {
                    if let Some(state) = states.get_mut(partition) {
                        state.preferred = None;
                    }
                }
                return if error.is_retriable() { Vec::new() } else { vec![error.into()] };
            }
        };

        let code = ErrorCode::from_code(response.error_code);
        broker.session.handle_response(code, response.session_id);
        // An error of the whole response has just ended the session, so the next request is a full fetch.
        if code != ErrorCode::None {
            // FETCH_SESSION_TOPIC_ID_ERROR means that the request's topic ids disagree with the session's.
            if code.refreshes_metadata() || code == ErrorCode::FetchSessionTopicIdError {
                self.cluster.refresh();
            }
            return Vec::new();
        }

        let first_new_index = self.ready.len();
        let errors = self.handle_topics(&in_flight, response, states);
        // The entries that were just added to `ready` share the response's buffer. The tag lets the consumer count its
        // memory only once.
        for fetched in self.ready.range_mut(first_new_index..) {
            fetched.response = (tag, response_bytes);
        }
        errors
    }

    /// Handles each partition of a response that the consumer still needs. Returns the errors for the application.
    fn handle_topics(
        &mut self,
        in_flight: &InFlight,
        response: FetchResponse,
        states: &mut PartitionStates,
    ) -> Vec<ConsumerError> {
        let mut errors = Vec::new();
        // Newer versions identify a topic only by its id.
        let names = self.brokers.get(&in_flight.node).map(|broker| broker.session.topic_names()).unwrap_or_default();
        for topic in response.responses {
            let name = if in_flight.version > LAST_VERSION_WITH_TOPIC_NAMES {
                names.get(&topic.topic_id).cloned()
            } else {
                Some(Arc::from(&*topic.topic))
            };
            let Some(name) = name else { continue };
            for data in topic.partitions {
                let partition = TopicPartition::new(name.clone(), data.partition_index);
                // An incremental request omits unchanged partitions, so the fetch offset comes from the session.
                let session = self.brokers.get(&in_flight.node).map(|broker| &broker.session);
                let requested = session.and_then(|session| session.requested(&partition)).copied();
                let (Some(state), Some(requested)) = (states.get_mut(&partition), requested) else { continue };
                // Ignore the data if a seek or a new assignment has happened since the request. Either one changes the
                // partition's serial number.
                let has_same_serial = in_flight.serials.get(&partition) == Some(&state.serial);
                if has_same_serial && state.offset() == Some(requested.offset) {
                    let error = self.handle_partition(partition, requested, data, &response.node_endpoints, state);
                    errors.extend(error);
                }
            }
        }
        errors
    }

    /// Handles the response for one partition. `requested` is what the fetch requested for it, and `endpoints` has the
    /// addresses of the new leaders that the response names. Returns an error only if the application must see it.
    pub(super) fn handle_partition(
        &mut self,
        partition: TopicPartition,
        requested: FetchParams,
        response: PartitionResponse,
        endpoints: &[NodeEndpoint],
        state: &mut PartitionState,
    ) -> Option<ConsumerError> {
        let leader = self.cluster.metadata().leader(&partition.topic, partition.partition);
        if leader.is_some_and(|(_, epoch)| epoch > requested.leader_epoch) {
            // The leader has changed, and the new one may lack these records. Fetch the same offset from it.
            return None;
        }

        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => self.buffer_records(partition, requested, response, state),
            ErrorCode::OffsetOutOfRange => {
                if state.preferred.take().is_some() {
                    // The fetch went to the preferred read replica, a follower that may be lagging. Retry at the
                    // leader.
                    return None;
                }
                // `reset_spec` is the offset that `auto.offset.reset` selects, or `None` for the policy `none`.
                match reset_spec(self.config.offset_reset) {
                    Some(spec) => {
                        // The consumer looks that offset up before it fetches the partition again.
                        state.position = Position::ToReset(spec);
                        // The old position is kept to count the offsets that the reset skips.
                        state.reset_from = Some(requested.offset);
                    }
                    None => {
                        // The position stays, so the fetch would fail in a busy loop. `not_before` delays the next one,
                        // and the argument 1 selects the initial backoff.
                        state.not_before = Some(Instant::now() + self.cluster.retry_backoff(1));
                        return Some(ConsumerError::OffsetOutOfRange { partition, offset: requested.offset });
                    }
                }
                None
            }
            // Fresh metadata cannot resolve these errors, so the application must see them.
            code @ (ErrorCode::TopicAuthorizationFailed | ErrorCode::CorruptMessage) => {
                state.not_before = Some(Instant::now() + self.cluster.retry_backoff(1));
                Some(ConsumerError::Partition { partition, code })
            }
            code => {
                // Other errors are treated as stale routing. The retry goes to the leader: at once if the response
                // names a new one, and otherwise after a backoff and a metadata refresh.
                tracing::debug!(%partition, %code, "fetch failed for a partition");
                state.preferred = None;
                if !self.follow_leader(&partition, &response, endpoints) {
                    state.not_before = Some(Instant::now() + self.cluster.retry_backoff(1));
                    self.cluster.refresh();
                }
                None
            }
        }
    }

    /// Updates the partition's state from a successful response, and queues its batches for later polls. Never returns
    /// an error.
    fn buffer_records(
        &mut self,
        partition: TopicPartition,
        requested: FetchParams,
        response: PartitionResponse,
        state: &mut PartitionState,
    ) -> Option<ConsumerError> {
        // The fetch has succeeded under this leader epoch, so the position needs no truncation check for it.
        state.validated_epoch = state.validated_epoch.max(requested.leader_epoch);
        // The response has -1 for an unknown offset, and the previous value then stays.
        let known = |offset: Offset| Some(offset).filter(|offset| *offset >= 0);
        state.high_watermark = known(response.high_watermark).or(state.high_watermark);
        state.last_stable = known(response.last_stable_offset).or(state.last_stable);
        state.log_start = known(response.log_start_offset).or(state.log_start);
        // The leader redirects the consumer to a closer replica (KIP-392). The consumer returns to the leader after
        // `metadata.max.age.ms`.
        if response.preferred_read_replica >= 0 {
            let until = Instant::now() + self.cluster.config().metadata_max_age;
            state.preferred = Some((response.preferred_read_replica, until));
        }

        let bytes = response.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_default();
        if !bytes.is_empty() {
            let aborted = response.aborted_transactions.unwrap_or_default();
            let aborted =
                aborted.iter().map(|transaction| (transaction.first_offset, transaction.producer_id)).collect();
            let isolation = self.config.isolation_level;
            let check_crcs = self.config.check_crcs;
            self.ready.push_back(Fetched::new(partition, bytes, requested.offset, aborted, isolation, check_crcs));
        }
        None
    }

    /// Applies the new leader that the response reports, if any (KIP-951).
    /// Returns true if that has changed the metadata.
    fn follow_leader(
        &self,
        partition: &TopicPartition,
        response: &PartitionResponse,
        endpoints: &[NodeEndpoint],
    ) -> bool {
        let leader = &response.current_leader;
        let nodes = endpoints.iter().map(|node| Node {
            id: node.node_id,
            host: node.host.as_str().to_owned(),
            port: node.port,
            rack: node.rack.as_ref().map(|rack| rack.as_str().to_owned()),
        });
        let id = leader.leader_id;
        let epoch = leader.leader_epoch;
        id >= 0 && self.cluster.leader_moved(&partition.topic, partition.partition, id, epoch, nodes)
    }
}
