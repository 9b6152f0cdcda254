//! The controller's commands and their responses, with one variant for each.

use security::Acl;
use state_machine::Now;
use types::{NodeId, TimestampMs};

use super::elections::Departure;
use super::*;
use crate::Refusal;

/// A request to the controller.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// This node has become the active controller. It is the first command after each activation.
    Activate(Activate),
    /// A broker registers.
    RegisterBroker(RegisterBroker),
    /// A broker registers in place of the registration with this epoch, which is the last one that it has read; -1 if
    /// it has read none. The response is `RegisterBroker`.
    ReplaceBroker(RegisterBroker, i64),
    /// The same for a broker whose logs are intact although that process did not shut down cleanly.
    ReplaceIntactBroker(RegisterBroker, i64),
    /// A heartbeat with the broker's logs that have no leader. The response is `BrokerHeartbeat`.
    HeartbeatWithLogs(BrokerHeartbeat, LogReport),
    /// A broker reports that it is alive, and the state that it requests.
    BrokerHeartbeat(BrokerHeartbeat),
    /// A hint that a broker is down before its session expires.
    FenceBroker(FenceBroker),
    /// These brokers cannot reach each other, and all others can. The response is `NoOp`.
    SetBrokenLinks(BrokenLinks),
    /// What the nodes have reported about their fitness. The response is `NoOp`.
    SetFitness(FitnessReports),
    /// Removes a broker's registration permanently.
    UnregisterBroker(NodeId),
    /// Removes a controller's registration.
    UnregisterController(NodeId),
    /// A controller registers.
    RegisterController(RegisterController),
    /// Creates topics.
    CreateTopics(CreateTopics),
    /// Deletes topics.
    DeleteTopics(DeleteTopics),
    /// Adds partitions to topics.
    CreatePartitions(CreatePartitions),
    /// Replaces all configs of resources.
    AlterConfigs(AlterConfigs),
    /// Changes individual configs.
    IncrementalAlterConfigs(IncrementalAlterConfigs),
    /// Elects leaders on request.
    ElectLeaders(ElectLeaders),
    /// A leader changes the ISRs of its partitions.
    AlterPartition(AlterPartition),
    /// Starts and cancels reassignments.
    AlterPartitionReassignments(AlterPartitionReassignments),
    /// The balancer starts and cancels moves.
    Balance(Vec<Balance>),
    /// Replicas have moved to other directories.
    AssignReplicasToDirs(AssignReplicasToDirs),
    /// Allocates a block of producer ids to a broker.
    AllocateProducerIds(AllocateProducerIds),
    /// Changes feature levels.
    UpdateFeatures(UpdateFeatures),
    /// Creates ACLs.
    CreateAcls(CreateAcls),
    /// Deletes ACLs.
    DeleteAcls(DeleteAcls),
    /// Creates, updates and deletes SCRAM credentials.
    AlterScramCredentials(AlterScramCredentials),
    /// Sets and removes client quotas.
    AlterClientQuotas(AlterClientQuotas),
    /// Creates a delegation token.
    CreateDelegationToken(CreateDelegationToken),
    /// Renews a delegation token.
    RenewDelegationToken(ChangeDelegationToken),
    /// Expires a delegation token.
    ExpireDelegationToken(ChangeDelegationToken),
    /// Changes a mirror and its topics. The response is `NoOp`.
    UpdateMirror(Box<wire::MirrorUpdate>),
    /// Records the cluster's object store. The response is `NoOp`.
    RememberStore(Box<crate::image::StoreClaim>),
    /// Appends a record without effect, so that readers see the log advance.
    NoOp,
}

impl Command {
    /// A heartbeat, with a report of logs if there is one.
    pub fn heartbeat(heartbeat: BrokerHeartbeat, report: Option<LogReport>) -> Command {
        match report {
            Some(report) => Command::HeartbeatWithLogs(heartbeat, report),
            None => Command::BrokerHeartbeat(heartbeat),
        }
    }
}

/// The controller's response to each command.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// To `Activate`.
    Activate(Result<Activated, Refusal>),
    /// To `RegisterBroker`: the broker's epoch.
    RegisterBroker(Result<i64, Refusal>),
    /// To `BrokerHeartbeat`.
    BrokerHeartbeat(Result<HeartbeatReply, Refusal>),
    /// To `FenceBroker`: whether the hint fenced the broker.
    FenceBroker(Result<bool, Refusal>),
    /// To `UnregisterBroker`.
    UnregisterBroker(Result<(), Refusal>),
    /// To `UnregisterController`: whether it was registered.
    UnregisterController(Result<bool, Refusal>),
    /// To `RegisterController`.
    RegisterController(Result<(), Refusal>),
    /// To `CreateTopics`: one result for each entry, in request order.
    CreateTopics(Vec<CreateTopicsResult>),
    /// To `DeleteTopics`: one result for each entry, in request order.
    DeleteTopics(Vec<DeleteTopicsResult>),
    /// To `CreatePartitions`: one result for each entry, in request order.
    CreatePartitions(Vec<CreatePartitionsResult>),
    /// To `AlterConfigs`: one result for each entry, in request order.
    AlterConfigs(Vec<AlterConfigsResult>),
    /// To `IncrementalAlterConfigs`: one result for each entry, in request order.
    IncrementalAlterConfigs(Vec<AlterConfigsResult>),
    /// To `ElectLeaders`: the partitions of the request; of all, those that needed an election.
    ElectLeaders(Vec<ElectedTopic>),
    /// To `AlterPartition`.
    AlterPartition(Result<Vec<AlteredTopic>, Refusal>),
    /// To `AlterPartitionReassignments`: one result for each entry, in request order.
    AlterPartitionReassignments(Vec<ReassignedTopic>),
    /// To `Balance`: one for each change, in its order.
    Balance(Vec<Result<(), Refusal>>),
    /// To `AssignReplicasToDirs`.
    AssignReplicasToDirs(Result<Vec<AssignedDirectory>, Refusal>),
    /// To `AllocateProducerIds`.
    AllocateProducerIds(Result<ProducerIdBlock, Refusal>),
    /// To `UpdateFeatures`: all of them or none.
    UpdateFeatures(Result<(), Refusal>),
    /// To `CreateAcls`: one result for each entry, in request order.
    CreateAcls(Vec<Result<(), Refusal>>),
    /// To `DeleteAcls`: the deleted ACLs for each filter, in request order.
    DeleteAcls(Vec<Result<Vec<Acl>, Refusal>>),
    /// To `AlterScramCredentials`: one for each user.
    AlterScramCredentials(Vec<AlteredScramUser>),
    /// To `AlterClientQuotas`: one for each entity.
    AlterClientQuotas(Vec<AlteredQuotas>),
    /// To `CreateDelegationToken`.
    CreateDelegationToken(Result<TokenTimes, Refusal>),
    /// To `RenewDelegationToken`: the new expiry time.
    RenewDelegationToken(Result<TimestampMs, Refusal>),
    /// To `ExpireDelegationToken`: the new expiry time.
    ExpireDelegationToken(Result<TimestampMs, Refusal>),
    /// To `NoOp`.
    NoOp(Result<(), Refusal>),
}

pub(super) fn execute(draft: &mut Draft<'_>, soft: &mut Soft, now: Now, command: Command) -> Answer {
    match command {
        Command::Activate(it) => Answer::Activate(Ok(bootstrap::activate(draft, soft, now, it))),
        Command::RegisterBroker(it) => {
            Answer::RegisterBroker(register_broker::register(draft, soft, now, it, Departure::Unclean))
        }
        Command::ReplaceBroker(it, known_epoch) => {
            Answer::RegisterBroker(register_broker::replace(draft, soft, now, it, known_epoch, Departure::Unclean))
        }
        Command::ReplaceIntactBroker(it, known_epoch) => {
            Answer::RegisterBroker(register_broker::replace(draft, soft, now, it, known_epoch, Departure::Intact))
        }
        Command::HeartbeatWithLogs(it, report) => {
            best_log::receive(draft, soft, it.broker_id, it.broker_epoch, report);
            execute(draft, soft, now, Command::BrokerHeartbeat(it))
        }
        Command::BrokerHeartbeat(it) => Answer::BrokerHeartbeat(broker_heartbeat::heartbeat(draft, soft, now, it)),
        Command::FenceBroker(it) => Answer::FenceBroker(Ok(hints::fence_on_hint(draft, soft, now, it))),
        Command::SetBrokenLinks(it) => {
            reachability::update(draft, soft, it);
            Answer::NoOp(Ok(()))
        }
        Command::SetFitness(it) => {
            fitness::update(draft, soft, now, it);
            Answer::NoOp(Ok(()))
        }
        Command::UnregisterBroker(id) => Answer::UnregisterBroker(unregister_broker::unregister(draft, soft, id)),
        Command::UnregisterController(id) => Answer::UnregisterController(unregister_controller::unregister(draft, id)),
        Command::RegisterController(it) => Answer::RegisterController(register_controller::register(draft, it)),
        Command::CreateTopics(it) => Answer::CreateTopics(create_topics::create(draft, it)),
        Command::DeleteTopics(it) => Answer::DeleteTopics(delete_topics::delete(draft, it)),
        Command::CreatePartitions(it) => Answer::CreatePartitions(create_partitions::create(draft, it)),
        Command::AlterConfigs(it) => Answer::AlterConfigs(alter_configs::alter(draft, it)),
        Command::IncrementalAlterConfigs(it) => {
            Answer::IncrementalAlterConfigs(incremental_alter_configs::alter(draft, it))
        }
        Command::ElectLeaders(it) => Answer::ElectLeaders(elect_leaders::elect(draft, it)),
        Command::AlterPartition(it) => Answer::AlterPartition(alter_partition::alter(draft, it)),
        Command::AlterPartitionReassignments(it) => {
            Answer::AlterPartitionReassignments(alter_partition_reassignments::alter(draft, it))
        }
        Command::Balance(it) => Answer::Balance(balance::balance(draft, it)),
        Command::AssignReplicasToDirs(it) => Answer::AssignReplicasToDirs(assign_replicas_to_dirs::assign(draft, it)),
        Command::AllocateProducerIds(it) => Answer::AllocateProducerIds(allocate_producer_ids::allocate(draft, it)),
        Command::UpdateFeatures(it) => Answer::UpdateFeatures(update_features::update(draft, it)),
        Command::CreateAcls(it) => Answer::CreateAcls(acls::create(draft, it)),
        Command::DeleteAcls(it) => Answer::DeleteAcls(acls::delete(draft, &it)),
        Command::AlterScramCredentials(it) => Answer::AlterScramCredentials(scram_credentials::alter(draft, now, it)),
        Command::AlterClientQuotas(it) => Answer::AlterClientQuotas(client_quotas::alter(draft, it)),
        Command::CreateDelegationToken(it) => Answer::CreateDelegationToken(delegation_tokens::create(draft, now, it)),
        Command::RenewDelegationToken(it) => Answer::RenewDelegationToken(delegation_tokens::renew(draft, now, &it)),
        Command::ExpireDelegationToken(it) => Answer::ExpireDelegationToken(delegation_tokens::expire(draft, now, &it)),
        Command::UpdateMirror(it) => Answer::NoOp(mirrors::update(draft, &it)),
        Command::RememberStore(it) => Answer::NoOp(store_claim::remember(draft, &it)),
        Command::NoOp => {
            no_op::write(draft);
            Answer::NoOp(Ok(()))
        }
    }
}

impl Answer {
    /// The response if none of its records could be written. Entries that had failed keep their errors, and the others
    /// fail with this one.
    pub(super) fn refused(self, why: &Refusal) -> Answer {
        match self {
            Answer::Activate(it) => Answer::Activate(refuse(it, why)),
            Answer::RegisterBroker(it) => Answer::RegisterBroker(refuse(it, why)),
            Answer::BrokerHeartbeat(it) => Answer::BrokerHeartbeat(refuse(it, why)),
            Answer::FenceBroker(it) => Answer::FenceBroker(refuse(it, why)),
            Answer::UnregisterBroker(it) => Answer::UnregisterBroker(refuse(it, why)),
            Answer::UnregisterController(it) => Answer::UnregisterController(refuse(it, why)),
            Answer::RegisterController(it) => Answer::RegisterController(refuse(it, why)),
            Answer::CreateTopics(it) => Answer::CreateTopics(refuse_each(it, why, |entry| &mut entry.result)),
            Answer::DeleteTopics(it) => Answer::DeleteTopics(refuse_each(it, why, |entry| &mut entry.result)),
            Answer::CreatePartitions(it) => Answer::CreatePartitions(refuse_each(it, why, |entry| &mut entry.result)),
            Answer::AlterConfigs(it) => Answer::AlterConfigs(refuse_each(it, why, |entry| &mut entry.result)),
            Answer::IncrementalAlterConfigs(it) => {
                Answer::IncrementalAlterConfigs(refuse_each(it, why, |entry| &mut entry.result))
            }
            Answer::ElectLeaders(mut topics) => {
                for topic in &mut topics {
                    topic.partitions.iter_mut().for_each(|partition| refuse_in_place(&mut partition.result, why));
                }
                Answer::ElectLeaders(topics)
            }
            Answer::AlterPartition(it) => Answer::AlterPartition(refuse(it, why)),
            Answer::AlterPartitionReassignments(mut topics) => {
                for topic in &mut topics {
                    topic.partitions.iter_mut().for_each(|partition| refuse_in_place(&mut partition.result, why));
                }
                Answer::AlterPartitionReassignments(topics)
            }
            Answer::Balance(it) => Answer::Balance(refuse_each(it, why, |entry| entry)),
            Answer::AssignReplicasToDirs(it) => Answer::AssignReplicasToDirs(refuse(it, why)),
            Answer::AllocateProducerIds(it) => Answer::AllocateProducerIds(refuse(it, why)),
            Answer::UpdateFeatures(it) => Answer::UpdateFeatures(refuse(it, why)),
            Answer::CreateAcls(it) => Answer::CreateAcls(refuse_each(it, why, |entry| entry)),
            Answer::DeleteAcls(it) => Answer::DeleteAcls(refuse_each(it, why, |entry| entry)),
            Answer::AlterScramCredentials(it) => {
                Answer::AlterScramCredentials(refuse_each(it, why, |entry| &mut entry.result))
            }
            Answer::AlterClientQuotas(it) => Answer::AlterClientQuotas(refuse_each(it, why, |entry| &mut entry.result)),
            Answer::CreateDelegationToken(it) => Answer::CreateDelegationToken(refuse(it, why)),
            Answer::RenewDelegationToken(it) => Answer::RenewDelegationToken(refuse(it, why)),
            Answer::ExpireDelegationToken(it) => Answer::ExpireDelegationToken(refuse(it, why)),
            Answer::NoOp(it) => Answer::NoOp(refuse(it, why)),
        }
    }
}

fn refuse<T>(result: Result<T, Refusal>, why: &Refusal) -> Result<T, Refusal> {
    result.and_then(|_| Err(why.clone()))
}

fn refuse_in_place<T>(result: &mut Result<T, Refusal>, why: &Refusal) {
    if result.is_ok() {
        *result = Err(why.clone());
    }
}

fn refuse_each<E, T>(mut entries: Vec<E>, why: &Refusal, result: impl Fn(&mut E) -> &mut Result<T, Refusal>) -> Vec<E> {
    entries.iter_mut().for_each(|entry| refuse_in_place(result(entry), why));
    entries
}
