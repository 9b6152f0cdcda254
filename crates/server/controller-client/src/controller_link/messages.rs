//! Encodes the commands that nodes send to a remote controller as requests, and decodes the responses into `Answer`s.
//! The controller's side is in `api/controller/` of the crate `broker`.

use metadata::controller::{
    AlterPartition, AlteredPartition, AlteredTopic, AssignReplicasToDirs, BrokerHeartbeat, HeartbeatReply,
    PartitionState, ProducerIdBlock, RegisterBroker, RegisterController,
};
use metadata::image::LeaderRecoveryState;
use metadata::{Answer, Command, Refusal};
use replica_manager::peers::{Address, Connection, PeerError, Pool};
use types::ErrorCode;
use wire::tags::ReplacementField;
use wire::{Api, alter_partition_request, assign_replicas_to_dirs_request};
use wire::{broker_registration_request, controller_registration_request};

use super::report_tag;

/// Sends a command. `None` means that the node is not the active controller.
pub(super) async fn call(pool: &Pool, address: &Address, command: &Command) -> Result<Option<Answer>, PeerError> {
    let mut lease = pool.lease(address).await?;
    // After a failed exchange the connection may have a request in flight, so it does not return to the pool.
    let (code, answer) = exchange(&mut lease.connection, command).await?;
    pool.release(lease);
    Ok((code != ErrorCode::NotController.code()).then_some(answer))
}

/// Sends the command as a request. Returns the response's top-level error code, and the decoded result.
async fn exchange(peer: &mut Connection, command: &Command) -> Result<(i16, Answer), PeerError> {
    Ok(match command {
        // This is BrokerRegistration with a tagged field that names the registration to replace: `known_epoch` is the
        // last broker epoch that the broker has read for its id, or -1. "Intact" means that its logs have passed their
        // checks, although its last process did not shut down cleanly.
        Command::ReplaceBroker(registration, known_epoch) | Command::ReplaceIntactBroker(registration, known_epoch) => {
            let mut request = broker_registration(registration);
            let is_intact = Some(i8::from(matches!(command, Command::ReplaceIntactBroker(..))));
            request.set_replacement(ReplacementField { broker_epoch: *known_epoch, is_intact });
            let response = peer.ask(&request).await?;
            (response.error_code, Answer::RegisterBroker(result(response.error_code, response.broker_epoch)))
        }
        Command::RegisterController(registration) => {
            let code = peer.ask(&controller_registration(registration)).await?.error_code;
            (code, Answer::RegisterController(result(code, ())))
        }
        Command::BrokerHeartbeat(beat) | Command::HeartbeatWithLogs(beat, _) => {
            let mut request = heartbeat(beat);
            // The report describes the broker's replicas that have no leader, so that the controller can elect one.
            if let Command::HeartbeatWithLogs(_, report) = command {
                report_tag::attach(report, &mut request);
            }
            let wire::BrokerHeartbeatResponse { error_code, is_caught_up, is_fenced, should_shut_down, .. } =
                peer.ask(&request).await?;
            let reply = HeartbeatReply { is_caught_up, is_fenced, should_shut_down };
            (error_code, Answer::BrokerHeartbeat(result(error_code, reply)))
        }
        Command::AlterPartition(change) => {
            let response = peer.ask(&alter_partition(change, peer.version(Api::AlterPartition)?)).await?;
            (response.error_code, Answer::AlterPartition(result(response.error_code, altered_topics(response))))
        }
        Command::AllocateProducerIds(allocation) => {
            let broker_id = allocation.broker_id;
            let broker_epoch = allocation.broker_epoch;
            let request = wire::AllocateProducerIdsRequest { broker_id, broker_epoch, ..Default::default() };
            let response = peer.ask(&request).await?;
            let block = ProducerIdBlock { first: response.producer_id_start, length: response.producer_id_len };
            (response.error_code, Answer::AllocateProducerIds(result(response.error_code, block)))
        }
        // Kafka has no API for this command or the next. Each travels in a tagged field of AllocateProducerIds, with a
        // broker id that a controller rejects if it does not know the tag. `NoOp` is the result without data. This
        // command changes a mirror, which copies topics from another cluster.
        Command::UpdateMirror(update) => {
            let mut request = wire::AllocateProducerIdsRequest { broker_id: -1, ..Default::default() };
            request.set_mirror_update(update);
            let response = peer.ask(&request).await?;
            let report = response.mirror_report();
            // A response without the report comes from a controller that does not know mirrors.
            let message = report.map_err(|_| PeerError::Unsupported(Api::AllocateProducerIds))?.error_message;
            (
                response.error_code,
                Answer::NoOp(result(response.error_code, ()).map_err(|error| Refusal::new(error.code, message))),
            )
        }
        // The claim records which object store the cluster uses.
        Command::RememberStore(claim) => {
            let mut request = wire::AllocateProducerIdsRequest { broker_id: -1, ..Default::default() };
            request.set_store_claim(claim.encode());
            let code = peer.ask(&request).await?.error_code;
            (code, Answer::NoOp(result(code, ())))
        }
        Command::AssignReplicasToDirs(assignment) => {
            // The results for single replicas are left out, because the broker reads them from the metadata log.
            let code = peer.ask(&assign_replicas_to_dirs(assignment)).await?.error_code;
            (code, Answer::AssignReplicasToDirs(result(code, Vec::new())))
        }
        _ => {
            return Err(PeerError::Malformed(
                "only the node of the active controller can submit this command".to_owned(),
            ));
        }
    })
}

/// `value` if the response's error code is NONE, and otherwise that error.
fn result<T>(code: i16, value: T) -> Result<T, Refusal> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(value),
        code => Err(Refusal::new(code, code.to_string())),
    }
}

fn broker_registration(command: &RegisterBroker) -> wire::BrokerRegistrationRequest {
    let listeners = command.endpoints.iter().map(|endpoint| broker_registration_request::Listener {
        name: endpoint.listener.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
        ..Default::default()
    });
    let features = command.features.iter().map(|feature| broker_registration_request::Feature {
        name: feature.name.clone(),
        min_supported_version: feature.minimum,
        max_supported_version: feature.maximum,
        ..Default::default()
    });
    wire::BrokerRegistrationRequest {
        broker_id: command.broker_id,
        cluster_id: command.cluster_id.clone(),
        incarnation_id: command.incarnation_id,
        listeners: listeners.collect(),
        features: features.collect(),
        rack: command.rack.clone(),
        log_dirs: command.log_dirs.clone(),
        previous_broker_epoch: command.previous_broker_epoch,
        ..Default::default()
    }
}

fn controller_registration(command: &RegisterController) -> wire::ControllerRegistrationRequest {
    let listeners = command.endpoints.iter().map(|endpoint| controller_registration_request::Listener {
        name: endpoint.listener.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
        ..Default::default()
    });
    let features = command.features.iter().map(|feature| controller_registration_request::Feature {
        name: feature.name.clone(),
        min_supported_version: feature.minimum,
        max_supported_version: feature.maximum,
        ..Default::default()
    });
    wire::ControllerRegistrationRequest {
        controller_id: command.controller_id,
        incarnation_id: command.incarnation_id,
        listeners: listeners.collect(),
        features: features.collect(),
        ..Default::default()
    }
}

fn heartbeat(command: &BrokerHeartbeat) -> wire::BrokerHeartbeatRequest {
    wire::BrokerHeartbeatRequest {
        broker_id: command.broker_id,
        broker_epoch: command.broker_epoch,
        current_metadata_offset: command.current_metadata_offset,
        want_fence: command.want_fence,
        want_shut_down: command.want_shut_down,
        offline_log_dirs: command.offline_log_dirs.clone(),
        cordoned_log_dirs: command.cordoned_log_dirs.clone(),
        ..Default::default()
    }
}

fn alter_partition(command: &AlterPartition, version: i16) -> wire::AlterPartitionRequest {
    use alter_partition_request::{NewIsrWithEpoch, Partition, Topic};
    let topics = command.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let members = partition.isr.iter().map(|member| NewIsrWithEpoch {
                broker_id: member.broker_id,
                broker_epoch: member.broker_epoch,
                ..Default::default()
            });
            // From version 3 on, each member of the ISR comes with its broker epoch (KIP-903).
            let (new_isr, new_isr_with_epochs) = match version {
                3.. => (Vec::new(), members.collect()),
                _ => (members.map(|member| member.broker_id).collect(), Vec::new()),
            };
            Partition {
                partition_index: partition.partition,
                leader_epoch: partition.leader_epoch,
                new_isr,
                new_isr_with_epochs,
                leader_recovery_state: partition.leader_recovery_state,
                partition_epoch: partition.partition_epoch,
                ..Default::default()
            }
        });
        Topic { topic_id: topic.topic_id, partitions: partitions.collect(), ..Default::default() }
    });
    let broker_id = command.broker_id;
    let broker_epoch = command.broker_epoch;
    wire::AlterPartitionRequest { broker_id, broker_epoch, topics: topics.collect(), ..Default::default() }
}

/// The result for each partition: the state that the controller has stored, or why it rejected the change.
fn altered_topics(response: wire::AlterPartitionResponse) -> Vec<AlteredTopic> {
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            let state = PartitionState {
                leader: partition.leader_id,
                leader_epoch: partition.leader_epoch,
                partition_epoch: partition.partition_epoch,
                isr: partition.isr,
                leader_recovery_state: LeaderRecoveryState::from_code(partition.leader_recovery_state)
                    .unwrap_or(LeaderRecoveryState::Recovered),
            };
            AlteredPartition { partition: partition.partition_index, result: result(partition.error_code, state) }
        });
        AlteredTopic { topic_id: topic.topic_id, partitions: partitions.collect() }
    });
    topics.collect()
}

fn assign_replicas_to_dirs(command: &AssignReplicasToDirs) -> wire::AssignReplicasToDirsRequest {
    use assign_replicas_to_dirs_request::{Directory, Partition, Topic};
    let directories = command.directories.iter().map(|directory| {
        let topics = directory.topics.iter().map(|topic| {
            let partitions =
                topic.partitions.iter().map(|&partition_index| Partition { partition_index, ..Default::default() });
            Topic { topic_id: topic.topic_id, partitions: partitions.collect(), ..Default::default() }
        });
        Directory { id: directory.directory, topics: topics.collect(), ..Default::default() }
    });
    let broker_id = command.broker_id;
    let broker_epoch = command.broker_epoch;
    wire::AssignReplicasToDirsRequest {
        broker_id,
        broker_epoch,
        directories: directories.collect(),
        ..Default::default()
    }
}
