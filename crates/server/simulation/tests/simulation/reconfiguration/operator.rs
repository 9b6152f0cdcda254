//! The operator's changes to topics, replicas and registrations.

use metadata::Command;
use metadata::controller::{
    AlterPartitionReassignments, CreateTopics, DeleteTopics, ElectLeaders, ElectionType, NewTopic,
    PartitionReassignment, ReplicaAssignment, TopicReassignment, TopicSelector,
};
use types::{NodeId, Uuid};

use super::{BROKERS, CONTROLLER, PARTITIONS, Run, TOPICS};

impl Run {
    /// Asks the controller directly, because all brokers may be down. The controller may reject the command.
    pub(super) fn ask(&mut self, command: Command) {
        self.world.note(format!("the operator asks for {command:?}"));
        let node = self.world.machine(CONTROLLER).node().expect("the controller runs").clone();
        let answer = self.world.complete(async move { node.kraft.ask_controller(command, None).await });
        let (answer, _) = answer.expect("the only controller is active");
        self.world.note(format!("the operator gets {answer:?}"));
        // The controller's node publishes the change after the response.
        self.world.run_for(20);
    }

    /// Two or three brokers.
    fn choose_replicas(&self) -> Vec<NodeId> {
        let mut brokers = BROKERS.to_vec();
        brokers.sort_by_cached_key(|_| self.random.next_u64());
        brokers.truncate(self.pick(&[2, 3, 3]));
        brokers
    }

    /// Creates the topic unless it exists.
    pub(super) fn create(&mut self, name: &str) {
        let assignment = |partition| ReplicaAssignment { partition, broker_ids: self.choose_replicas() };
        let mut assignments: Vec<_> = (0..PARTITIONS).map(assignment).collect();
        // Only a reassignment can give the partitions of a topic different numbers of replicas.
        let factor = assignments.iter().map(|assignment| assignment.broker_ids.len()).min().unwrap();
        assignments.iter_mut().for_each(|assignment| assignment.broker_ids.truncate(factor));

        let topic =
            NewTopic { name: name.into(), num_partitions: -1, replication_factor: -1, assignments, configs: vec![] };
        let seed = self.random.next_u64().into();
        self.ask(Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false, seed }));
        self.follow_unclean_elections();
    }

    pub(super) fn recreate(&mut self) {
        let name = self.pick(&TOPICS);
        let topic = TopicSelector { name: Some(name.into()), topic_id: Uuid::default() };
        self.ask(Command::DeleteTopics(DeleteTopics { topics: vec![topic] }));
        self.create(name);
    }

    pub(super) fn reassign(&mut self) {
        let partition = self.below(PARTITIONS as usize) as i32;
        self.alter_reassignment(self.pick(&TOPICS), partition, Some(self.choose_replicas()));
    }

    pub(super) fn cancel_reassignments(&mut self) {
        for topic in self.image().topics() {
            for (number, _) in topic.partitions.iter().filter(|(_, partition)| partition.is_reassigning()) {
                // With unclean elections, a cancellation may remove the only replicas that have the records.
                if self.unclean.contains_key(&topic.id) {
                    self.given_up.insert(topic.id);
                }
                self.alter_reassignment(&topic.name, *number, None);
            }
        }
    }

    fn alter_reassignment(&mut self, topic: &str, partition: i32, replicas: Option<Vec<NodeId>>) {
        let partitions = vec![PartitionReassignment { partition, replicas }];
        let topics = vec![TopicReassignment { name: topic.into(), partitions }];
        let command = AlterPartitionReassignments { topics, allow_replication_factor_change: true };
        self.ask(Command::AlterPartitionReassignments(command));
    }

    /// The broker registers again at its next start.
    pub(super) fn unregister(&mut self, broker: NodeId) {
        if !self.is_running(broker) {
            self.ask(Command::UnregisterBroker(broker));
        }
    }

    pub(super) fn elect_preferred_leaders(&mut self) {
        self.ask(Command::ElectLeaders(ElectLeaders { election_type: ElectionType::Preferred, partitions: None }));
    }

    /// Accepts the loss in every partition that has no leader.
    pub(super) fn force_elections(&mut self) {
        for topic in self.image().topics() {
            if topic.partitions.values().any(|partition| !partition.has_leader()) {
                self.given_up.insert(topic.id);
            }
        }
        self.follow_unclean_elections();
        self.ask(Command::ElectLeaders(ElectLeaders { election_type: ElectionType::Unclean, partitions: None }));
    }
}
