//! The real controller as a graph of immutable states.
//!
//! Many states of the model have the same controller, and send it the same request. So each of its states exists once,
//! and remembers the decisions that were made in it.
//!
//! Sessions and hints have absolute times, which would keep equal states apart. So a session timeout passes before and
//! after each hint, in which the unfenced brokers send heartbeats. Of the in-memory state, only the reported logs then
//! matter. A search with unclean elections compares the whole state instead, because those wait for that time.

use std::collections::HashMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, Weak};

use internal_records::MetadataRecord;
use metadata::MetadataVersion;
use metadata::controller::*;
use metadata::image::{ConfigResource, PartitionRegistration};
use replication::IsrChange;
use state_machine::{Ledger, Now};
use types::{ErrorCode, NodeId, Str, Uuid};

use super::{BROKERS, Bounds, index};
use crate::support::{CLUSTER_ID, Cluster, directory};

const TOPIC: &str = "t";
const MIN_IN_SYNC: &str = "min.insync.replicas";
/// Longer than `broker.session.timeout.ms`, and than the time for which a false hint is remembered.
const TIMEOUT_MS: u64 = 100_000;
/// The metadata offset in every heartbeat. It is beyond each registration, as it is once a broker sends heartbeats.
const METADATA_OFFSET: i64 = 1_000;

/// What can happen to the controller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// A new process registers, with the number of its disk and the state in which it found its log.
    Register(NodeId, u8, Completeness),
    Heartbeat(NodeId, Option<ReportedLog>),
    Hint(NodeId),
    /// A session timeout passes, in which the marked brokers send no heartbeat.
    Timeout([bool; 3]),
    /// The leader, its broker epoch, and its proposal.
    AlterPartition(NodeId, i64, IsrChange),
    /// The broker reports that its replica is on its present disk.
    AssignDirectory(NodeId),
    SetMinimum(usize),
    /// `None` cancels the move.
    Move(Option<&'static [NodeId]>),
    ElectPreferred,
    ElectUncleanly,
    Failover,
}

/// What a broker does with the controller's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The ISR is as proposed, in this partition epoch.
    Accepted(i32),
    /// The broker drops its proposal, or repeats its registration later.
    Rejected,
}

/// The parts of a broker's registration that change.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Registration {
    pub epoch: i64,
    pub is_fenced: bool,
    pub directory: Uuid,
}

/// A request, the state after it, and the response.
type Edge = (Request, Weak<State>, Option<Response>);

/// One state of the controller.
pub struct State {
    fingerprint: u64,
    ledger: Running,
    pub partition: Arc<PartitionRegistration>,
    pub min_in_sync: usize,
    brokers: [Registration; 3],
    decisions: Mutex<Vec<Edge>>,
}

impl State {
    pub fn broker(&self, id: NodeId) -> Registration {
        self.brokers[index(id)]
    }

    /// Does the metadata place this broker's replica on the disk that the broker has now?
    pub fn has_directory(&self, id: NodeId) -> bool {
        self.partition.directory_of(id) == Some(self.broker(id).directory)
    }
}

impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fingerprint.hash(hasher);
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partition = &self.partition;
        write!(
            f,
            "leader {}, leader epoch {}, partition epoch {}, replicas {:?}, ISR {:?}, ELR {:?}, other holders {:?}, \
             minimum {}, fenced {:?}",
            partition.leader,
            partition.leader_epoch,
            partition.partition_epoch,
            partition.replicas,
            partition.isr,
            partition.eligible_leader_replicas,
            partition.ineligible_holders,
            self.min_in_sync,
            BROKERS.into_iter().filter(|id| self.broker(*id).is_fenced).collect::<Vec<_>>(),
        )
    }
}

/// All states that the search has reached.
pub struct Graph {
    states: Mutex<HashMap<u64, Arc<State>>>,
    /// The request with which the brokers register, apart from the fields that differ between them.
    registration: RegisterBroker,
    keeps_suspects: bool,
}

impl Graph {
    /// The graph and its first state: all brokers run, and all replicas are in the ISR.
    pub fn new(bounds: &Bounds) -> (Graph, Arc<State>) {
        let mut cluster = Cluster::with_options(MetadataVersion::LATEST, |options| {
            options.unclean_leader_election = bounds.allows_unclean_election;
            // The search holds preferred elections at any time instead.
            options.election_interval_ms = i64::from(i32::MAX);
        });
        let mut registration = cluster.registration(1, 0);
        registration.features.extend([LogReport::feature(), FitnessReports::feature()]);
        let graph = Graph { states: Mutex::default(), registration, keeps_suspects: bounds.allows_unclean_election };

        for id in BROKERS {
            cluster.ask(Command::RegisterBroker(graph.registration(id, 0, 0)));
            cluster.ask(Command::BrokerHeartbeat(heartbeat(id, 0)));
        }
        cluster.create_assigned(TOPIC, &[bounds.replicas]);
        cluster.pass(0);

        let Cluster { controller, soft, now, .. } = cluster;
        let mut ledger = Running { controller, soft, now, reports: [None; 3] };
        ledger.set_minimum(bounds.min_in_sync);
        let first = graph.intern(ledger);
        (graph, first)
    }

    /// The state after a request, and the response.
    pub fn decide(&self, state: &State, request: &Request) -> (Arc<State>, Option<Response>) {
        let mut decisions = state.decisions.lock().expect("no decision has panicked");
        if let Some((_, next, response)) = decisions.iter().find(|(known, ..)| known == request) {
            return (next.upgrade().expect("the graph keeps every state"), *response);
        }

        let mut ledger = state.ledger.clone();
        let response = self.execute(state, &mut ledger, request);
        let next = self.intern(ledger);
        decisions.push((request.clone(), Arc::downgrade(&next), response));
        (next, response)
    }

    fn intern(&self, ledger: Running) -> Arc<State> {
        let image = ledger.controller.image();
        let partition = image.topic(TOPIC).and_then(|topic| topic.partitions.get(&0)).expect("it exists").clone();
        let min_in_sync = image.config(&ConfigResource::topic(TOPIC), MIN_IN_SYNC).expect("it is set");
        let min_in_sync = min_in_sync.parse().expect("it is a number");
        let brokers = BROKERS.map(|id| {
            let broker = image.broker(id).expect("it is registered");
            Registration { epoch: broker.epoch, is_fenced: broker.fenced, directory: broker.log_dirs[0] }
        });

        let reports = ledger.reports.map(|log| log.filter(|log| log.leader_epoch == partition.leader_epoch));
        let soft = self.keeps_suspects.then(|| format!("{:?}", ledger.soft));
        let mut hasher = DefaultHasher::new();
        (&partition, min_in_sync, brokers, reports, soft).hash(&mut hasher);
        let fingerprint = hasher.finish();

        let state = || State { fingerprint, ledger, partition, min_in_sync, brokers, decisions: Mutex::default() };
        let mut states = self.states.lock().expect("no decision has panicked");
        states.entry(fingerprint).or_insert_with(|| Arc::new(state())).clone()
    }

    /// A broker's epoch counts its restarts here, so that it does not depend on unrelated records.
    fn registration(&self, id: NodeId, epoch: i64, disk: u8) -> RegisterBroker {
        RegisterBroker {
            broker_id: id,
            cluster_id: Str::from(CLUSTER_ID),
            incarnation_id: Uuid::from_bytes((500 + epoch as u128).to_be_bytes()),
            log_dirs: vec![directory(id, disk)],
            next_offset: epoch,
            ..self.registration.clone()
        }
    }

    fn forget_hints(&self, ledger: &mut Running) {
        if !self.keeps_suspects {
            ledger.pass_timeout([false; 3]);
        }
    }

    fn execute(&self, state: &State, ledger: &mut Running, request: &Request) -> Option<Response> {
        let topic_id = ledger.controller.image().topic_id(TOPIC).expect("it exists");
        let epoch_of = |id| state.broker(id).epoch;
        match *request {
            Request::Register(id, disk, completeness) => {
                let known_epoch = epoch_of(id);
                let mut registration = self.registration(id, known_epoch + 1, disk);
                if completeness == Completeness::Complete {
                    registration.previous_broker_epoch = known_epoch;
                }
                let answer = ledger.ask(match completeness {
                    Completeness::Intact => Command::ReplaceIntactBroker(registration, known_epoch),
                    _ => Command::ReplaceBroker(registration, known_epoch),
                });
                if matches!(answer, Answer::RegisterBroker(Err(_))) {
                    return Some(Response::Rejected);
                }
                ledger.reports[index(id)] = None;
            }
            Request::AlterPartition(id, epoch, ref change) => {
                return ledger.alter_partition(topic_id, id, epoch, change);
            }
            Request::Heartbeat(id, log) => {
                let report = log.map(|log| {
                    let mut report = LogReport::default();
                    report.logs.insert((topic_id, 0), log);
                    report
                });
                ledger.ask(Command::heartbeat(heartbeat(id, epoch_of(id)), report));
                ledger.reports[index(id)] = log.or(ledger.reports[index(id)]);
            }
            Request::Hint(id) => {
                self.forget_hints(ledger);
                ledger.ask(Command::FenceBroker(FenceBroker { broker_id: id, broker_epoch: epoch_of(id) }));
                self.forget_hints(ledger);
            }
            Request::Timeout(is_silent) => ledger.pass_timeout(is_silent),
            Request::AssignDirectory(id) => {
                let topics = vec![TopicAssignment { topic_id, partitions: vec![0] }];
                let directories = vec![DirectoryAssignment { directory: state.broker(id).directory, topics }];
                let assignment = AssignReplicasToDirs { broker_id: id, broker_epoch: epoch_of(id), directories };
                ledger.ask(Command::AssignReplicasToDirs(assignment));
            }
            Request::SetMinimum(minimum) => ledger.set_minimum(minimum),
            Request::Move(target) => {
                let partitions = vec![PartitionReassignment { partition: 0, replicas: target.map(<[NodeId]>::to_vec) }];
                let topics = vec![TopicReassignment { name: Str::from(TOPIC), partitions }];
                let command = AlterPartitionReassignments { topics, allow_replication_factor_change: true };
                ledger.ask(Command::AlterPartitionReassignments(command));
            }
            Request::ElectPreferred => ledger.elect(ElectionType::Preferred),
            Request::ElectUncleanly => ledger.elect(ElectionType::Unclean),
            Request::Failover => {
                ledger.ask(Command::Activate(Activate { bootstrap: Bootstrap::of_version(MetadataVersion::LATEST) }));
                ledger.reports = [None; 3];
                self.forget_hints(ledger);
            }
        }
        None
    }
}

fn heartbeat(broker_id: NodeId, broker_epoch: i64) -> BrokerHeartbeat {
    BrokerHeartbeat {
        broker_id,
        broker_epoch,
        current_metadata_offset: METADATA_OFFSET,
        want_fence: false,
        want_shut_down: false,
        offline_log_dirs: Vec::new(),
        cordoned_log_dirs: None,
        next_offset: METADATA_OFFSET + 1,
    }
}

/// A controller with its clock, whose decisions commit at once.
#[derive(Clone)]
struct Running {
    controller: Controller,
    soft: Soft,
    now: Now,
    /// A copy of the logs that `soft` has from the brokers.
    reports: [Option<ReportedLog>; 3],
}

impl Running {
    fn ask(&mut self, command: Command) -> Answer {
        let mut decision = self.controller.decide(&mut self.soft, self.now, 0, command);
        self.apply(&decision.records);
        decision.answers.remove(0).1
    }

    fn pass_timeout(&mut self, is_silent: [bool; 3]) {
        self.now = Now::at_ms(self.now.wall_ms as u64 + TIMEOUT_MS);
        let image = self.controller.image().clone();
        for broker in image.brokers().values().filter(|broker| !broker.fenced) {
            if is_silent[index(broker.id)] {
                // The report ends with the session.
                self.reports[index(broker.id)] = None;
            } else {
                self.ask(Command::BrokerHeartbeat(heartbeat(broker.id, broker.epoch)));
            }
        }

        while self.controller.deadline(&self.soft).is_some_and(|deadline| deadline <= self.now.monotonic) {
            let decision = self.controller.expire(&mut self.soft, self.now);
            self.apply(&decision.records);
        }
    }

    fn apply(&mut self, records: &[MetadataRecord]) {
        for record in records {
            self.controller.apply(record);
        }
        assert_eq!(self.controller.fault(), None);
    }

    fn set_minimum(&mut self, minimum: usize) {
        let value = Some(Str::from(minimum.to_string()));
        let changes = vec![ConfigChange { name: Str::from(MIN_IN_SYNC), operation: ConfigOperation::Set, value }];
        let resources = vec![ResourceChanges { resource: ConfigResource::topic(TOPIC), changes }];
        self.ask(Command::IncrementalAlterConfigs(IncrementalAlterConfigs { resources, validate_only: false }));
    }

    fn elect(&mut self, election_type: ElectionType) {
        self.ask(Command::ElectLeaders(ElectLeaders { election_type, partitions: None }));
    }

    /// Builds the request and reads the response as `controller-client/isr.rs` does. `None` leaves the change pending.
    fn alter_partition(&mut self, topic_id: Uuid, leader: NodeId, epoch: i64, change: &IsrChange) -> Option<Response> {
        let members = change.isr.iter().map(|&(broker_id, known_epoch)| IsrMember {
            broker_id,
            broker_epoch: if broker_id == leader { epoch } else { known_epoch },
        });
        let partitions = vec![NewPartitionState {
            partition: 0,
            leader_epoch: change.leader_epoch,
            partition_epoch: change.partition_epoch,
            isr: members.collect(),
            leader_recovery_state: 0,
        }];
        let topics = vec![AlterPartitionTopic { topic_id, partitions }];
        let command = Command::AlterPartition(AlterPartition { broker_id: leader, broker_epoch: epoch, topics });
        let Answer::AlterPartition(Ok(mut topics)) = self.ask(command) else { return None };

        match topics.remove(0).partitions.remove(0).result {
            Ok(state) => {
                let is_as_proposed = state.leader_epoch == change.leader_epoch
                    && state.isr.len() == change.isr.len()
                    && change.isr.iter().all(|(id, _)| state.isr.contains(id));
                is_as_proposed.then_some(Response::Accepted(state.partition_epoch))
            }
            Err(refusal) => (refusal.code == ErrorCode::IneligibleReplica).then_some(Response::Rejected),
        }
    }
}
