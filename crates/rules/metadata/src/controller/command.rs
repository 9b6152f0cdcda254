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
    /// The same if the earlier process did not shut down cleanly, but the broker's logs pass their checks.
    ReplaceIntactBroker(RegisterBroker, i64),
    /// A heartbeat with a report on the broker's replicas of leaderless partitions. The response is `BrokerHeartbeat`.
    HeartbeatWithLogs(BrokerHeartbeat, LogReport),
    /// A broker reports that it is alive, and the state that it requests.
    BrokerHeartbeat(BrokerHeartbeat),
    /// A hint that a broker is down before its session expires.
    FenceBroker(FenceBroker),
    /// These brokers cannot reach each other, and all others can. Elections prefer replicas that their followers can
    /// reach. The response is `NoOp`.
    SetBrokenLinks(BrokenLinks),
    /// The problems that the nodes report about themselves, such as a hung disk. Leadership then moves to replicas
    /// without such a problem. The response is `NoOp`.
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
    /// The balancer, which spreads replicas and leaders over the brokers, starts and cancels its reassignments.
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
    /// Changes a mirror, which copies topics from another cluster, and those topics. The response is `NoOp`.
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
    /// To `ElectLeaders`: the named partitions or, for a request about all, those that needed an election.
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
    /// To `NoOp`, and to the other commands that return no data.
    NoOp(Result<(), Refusal>),
}

/// Runs a command and returns its response. The command pushes its records to `draft`, which also applies them to a
/// copy of the metadata image. It may change `soft`, the controller's state that is only in memory.
pub(super) fn execute(draft: &mut Draft<'_>, soft: &mut Soft, now: Now, command: Command) -> Answer {
    match command {
        Command::Activate(request) => Answer::Activate(Ok(bootstrap::activate(draft, soft, now, request))),
        // The departure says how the broker's earlier process ended unless it shut down cleanly: `Unclean` if it may
        // have lost records, and `Intact` if its logs pass their checks.
        Command::RegisterBroker(request) => {
            Answer::RegisterBroker(register_broker::register(draft, soft, now, request, Departure::Unclean))
        }
        Command::ReplaceBroker(request, known_epoch) => {
            Answer::RegisterBroker(register_broker::replace(draft, soft, now, request, known_epoch, Departure::Unclean))
        }
        Command::ReplaceIntactBroker(request, known_epoch) => {
            Answer::RegisterBroker(register_broker::replace(draft, soft, now, request, known_epoch, Departure::Intact))
        }
        // The report may complete elections that compare the replicas' logs. The rest is an ordinary heartbeat.
        Command::HeartbeatWithLogs(request, report) => {
            best_log::receive(draft, soft, request.broker_id, request.broker_epoch, report);
            execute(draft, soft, now, Command::BrokerHeartbeat(request))
        }
        Command::BrokerHeartbeat(request) => {
            Answer::BrokerHeartbeat(broker_heartbeat::heartbeat(draft, soft, now, request))
        }
        Command::FenceBroker(request) => Answer::FenceBroker(Ok(hints::fence_on_hint(draft, soft, now, request))),
        Command::SetBrokenLinks(request) => {
            reachability::update(draft, soft, request);
            Answer::NoOp(Ok(()))
        }
        Command::SetFitness(request) => {
            fitness::update(draft, soft, now, request);
            Answer::NoOp(Ok(()))
        }
        Command::UnregisterBroker(id) => Answer::UnregisterBroker(unregister_broker::unregister(draft, soft, id)),
        Command::UnregisterController(id) => Answer::UnregisterController(unregister_controller::unregister(draft, id)),
        Command::RegisterController(request) => {
            Answer::RegisterController(register_controller::register(draft, request))
        }
        Command::CreateTopics(request) => Answer::CreateTopics(create_topics::create(draft, request)),
        Command::DeleteTopics(request) => Answer::DeleteTopics(delete_topics::delete(draft, request)),
        Command::CreatePartitions(request) => Answer::CreatePartitions(create_partitions::create(draft, request)),
        Command::AlterConfigs(request) => Answer::AlterConfigs(alter_configs::alter(draft, request)),
        Command::IncrementalAlterConfigs(request) => {
            Answer::IncrementalAlterConfigs(incremental_alter_configs::alter(draft, request))
        }
        Command::ElectLeaders(request) => Answer::ElectLeaders(elect_leaders::elect(draft, request)),
        Command::AlterPartition(request) => Answer::AlterPartition(alter_partition::alter(draft, request)),
        Command::AlterPartitionReassignments(request) => {
            Answer::AlterPartitionReassignments(alter_partition_reassignments::alter(draft, request))
        }
        Command::Balance(request) => Answer::Balance(balance::balance(draft, request)),
        Command::AssignReplicasToDirs(request) => {
            Answer::AssignReplicasToDirs(assign_replicas_to_dirs::assign(draft, request))
        }
        Command::AllocateProducerIds(request) => {
            Answer::AllocateProducerIds(allocate_producer_ids::allocate(draft, request))
        }
        Command::UpdateFeatures(request) => Answer::UpdateFeatures(update_features::update(draft, request)),
        Command::CreateAcls(request) => Answer::CreateAcls(acls::create(draft, request)),
        Command::DeleteAcls(request) => Answer::DeleteAcls(acls::delete(draft, &request)),
        Command::AlterScramCredentials(request) => {
            Answer::AlterScramCredentials(scram_credentials::alter(draft, now, request))
        }
        Command::AlterClientQuotas(request) => Answer::AlterClientQuotas(client_quotas::alter(draft, request)),
        Command::CreateDelegationToken(request) => {
            Answer::CreateDelegationToken(delegation_tokens::create(draft, now, request))
        }
        Command::RenewDelegationToken(request) => {
            Answer::RenewDelegationToken(delegation_tokens::renew(draft, now, &request))
        }
        Command::ExpireDelegationToken(request) => {
            Answer::ExpireDelegationToken(delegation_tokens::expire(draft, now, &request))
        }
        Command::UpdateMirror(request) => Answer::NoOp(mirrors::update(draft, &request)),
        Command::RememberStore(request) => Answer::NoOp(store_claim::remember(draft, &request)),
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
            Answer::Activate(response) => Answer::Activate(refuse(response, why)),
            Answer::RegisterBroker(response) => Answer::RegisterBroker(refuse(response, why)),
            Answer::BrokerHeartbeat(response) => Answer::BrokerHeartbeat(refuse(response, why)),
            Answer::FenceBroker(response) => Answer::FenceBroker(refuse(response, why)),
            Answer::UnregisterBroker(response) => Answer::UnregisterBroker(refuse(response, why)),
            Answer::UnregisterController(response) => Answer::UnregisterController(refuse(response, why)),
            Answer::RegisterController(response) => Answer::RegisterController(refuse(response, why)),
            Answer::CreateTopics(response) => {
                Answer::CreateTopics(refuse_each(response, why, |entry| &mut entry.result))
            }
            Answer::DeleteTopics(response) => {
                Answer::DeleteTopics(refuse_each(response, why, |entry| &mut entry.result))
            }
            Answer::CreatePartitions(response) => {
                Answer::CreatePartitions(refuse_each(response, why, |entry| &mut entry.result))
            }
            Answer::AlterConfigs(response) => {
                Answer::AlterConfigs(refuse_each(response, why, |entry| &mut entry.result))
            }
            Answer::IncrementalAlterConfigs(response) => {
                Answer::IncrementalAlterConfigs(refuse_each(response, why, |entry| &mut entry.result))
            }
            Answer::ElectLeaders(mut topics) => {
                for topic in &mut topics {
                    for partition in &mut topic.partitions {
                        refuse_in_place(&mut partition.result, why);
                    }
                }
                Answer::ElectLeaders(topics)
            }
            Answer::AlterPartition(response) => Answer::AlterPartition(refuse(response, why)),
            Answer::AlterPartitionReassignments(mut topics) => {
                for topic in &mut topics {
                    for partition in &mut topic.partitions {
                        refuse_in_place(&mut partition.result, why);
                    }
                }
                Answer::AlterPartitionReassignments(topics)
            }
            Answer::Balance(response) => Answer::Balance(refuse_each(response, why, |entry| entry)),
            Answer::AssignReplicasToDirs(response) => Answer::AssignReplicasToDirs(refuse(response, why)),
            Answer::AllocateProducerIds(response) => Answer::AllocateProducerIds(refuse(response, why)),
            Answer::UpdateFeatures(response) => Answer::UpdateFeatures(refuse(response, why)),
            Answer::CreateAcls(response) => Answer::CreateAcls(refuse_each(response, why, |entry| entry)),
            Answer::DeleteAcls(response) => Answer::DeleteAcls(refuse_each(response, why, |entry| entry)),
            Answer::AlterScramCredentials(response) => {
                Answer::AlterScramCredentials(refuse_each(response, why, |entry| &mut entry.result))
            }
            Answer::AlterClientQuotas(response) => {
                Answer::AlterClientQuotas(refuse_each(response, why, |entry| &mut entry.result))
            }
            Answer::CreateDelegationToken(response) => Answer::CreateDelegationToken(refuse(response, why)),
            Answer::RenewDelegationToken(response) => Answer::RenewDelegationToken(refuse(response, why)),
            Answer::ExpireDelegationToken(response) => Answer::ExpireDelegationToken(refuse(response, why)),
            Answer::NoOp(response) => Answer::NoOp(refuse(response, why)),
        }
    }
}

/// Replaces a success with `why`. An earlier error stays.
fn refuse<T>(result: Result<T, Refusal>, why: &Refusal) -> Result<T, Refusal> {
    result.and_then(|_| Err(why.clone()))
}

fn refuse_in_place<T>(result: &mut Result<T, Refusal>, why: &Refusal) {
    if result.is_ok() {
        *result = Err(why.clone());
    }
}

/// The same for each entry. `result` selects the entry's result field.
fn refuse_each<E, T>(mut entries: Vec<E>, why: &Refusal, result: impl Fn(&mut E) -> &mut Result<T, Refusal>) -> Vec<E> {
    for entry in &mut entries {
        refuse_in_place(result(entry), why);
    }
    entries
}
