//! `Coordinated`: a coordinator with its log, a clock and the cluster's topics. After every decision it checks that the
//! log matches the state in memory, and that no partition belongs to two members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use groups::{
    Answer, Command, ConsumerGroup, ConsumerOptions, Decision, GroupCoordinator, GroupOptions, GroupRecord,
    ShareAnswer, Soft, StateOrder, TopicFacts, TopicView, Topics,
};
use state_machine::{Ledger, Now, Ticket, replay};
use types::{ErrorCode, Str, Uuid};

/// Topics that tests create, extend and delete.
#[derive(Debug, Default)]
pub struct TestTopics(Mutex<BTreeMap<Str, (Uuid, i32)>>);

impl TestTopics {
    fn get(&self, name: &str) -> Option<TopicFacts> {
        let topics = self.0.lock().expect("the lock is not poisoned");
        topics.get_key_value(name).map(|(name, (id, count))| TopicFacts {
            id: *id,
            name: name.clone(),
            partitions: *count,
        })
    }
}

impl TopicView for TestTopics {
    fn topic(&self, name: &str) -> Option<TopicFacts> {
        self.get(name)
    }
    fn name(&self, id: Uuid) -> Option<Str> {
        let topics = self.0.lock().expect("the lock is not poisoned");
        topics.iter().find(|(_, (known, _))| *known == id).map(|(name, _)| name.clone())
    }
    fn racks(&self, _: Uuid, _: i32) -> Vec<Str> {
        Vec::new()
    }
    fn each_name(&self, show: &mut dyn FnMut(&Str)) {
        self.0.lock().expect("the lock is not poisoned").keys().for_each(show);
    }
}

/// Options with which every change takes effect at once.
pub fn at_once() -> GroupOptions {
    let consumer = ConsumerOptions { assignment_interval_ms: 0, ..ConsumerOptions::default() };
    GroupOptions { consumer, initial_rebalance_delay_ms: 0, ..GroupOptions::default() }
}

/// A coordinator and all it needs.
pub struct Coordinated {
    pub coordinator: GroupCoordinator,
    pub soft: Soft,
    pub log: Vec<GroupRecord>,
    pub topics: Arc<TestTopics>,
    pub options: GroupOptions,
    pub now_ms: u64,
    /// The orders of share groups that are not carried out yet.
    pub orders: Vec<Arc<StateOrder>>,
    answers: BTreeMap<Ticket, Answer>,
    waiting: BTreeSet<Ticket>,
    next_ticket: Ticket,
    next_topic: u8,
}

impl Coordinated {
    pub fn new(options: GroupOptions) -> Coordinated {
        let topics = Arc::new(TestTopics::default());
        let coordinator = GroupCoordinator::default();
        let soft = coordinator.resume(options.clone(), Now::at_ms(1_000)).with_topics(Topics::new(topics.clone()));
        Coordinated {
            coordinator,
            soft,
            log: Vec::new(),
            topics,
            options,
            now_ms: 1_000,
            orders: Vec::new(),
            answers: BTreeMap::new(),
            waiting: BTreeSet::new(),
            next_ticket: 1,
            next_topic: 1,
        }
    }

    /// A coordinator in a cluster with these topics.
    pub fn with_topics(topics: &[(&str, i32)]) -> Coordinated {
        let mut this = Coordinated::new(at_once());
        topics.iter().for_each(|(name, count)| this.set_topic(name, *count));
        this
    }

    /// Creates, extends or deletes (0 partitions) a topic, and notifies the groups.
    pub fn set_topic(&mut self, name: &str, partitions: i32) {
        {
            let mut topics = self.topics.0.lock().expect("the lock is not poisoned");
            let fresh = Uuid::from_bytes([self.next_topic; 16]);
            match partitions {
                0 => drop(topics.remove(name)),
                _ => topics.entry(Str::from(name)).or_insert((fresh, 0)).1 = partitions,
            }
        }
        self.next_topic = self.next_topic.wrapping_add(1).max(1);
        self.ask(Command::TopicsChanged(vec![Str::from(name)]));
    }

    pub fn id(&self, name: &str) -> Uuid {
        self.topics.get(name).expect("a topic of the test").id
    }

    pub fn ask(&mut self, command: Command) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.waiting.insert(ticket);
        let decision = self.coordinator.decide(&mut self.soft, Now::at_ms(self.now_ms), ticket, command);
        self.carry_out(decision);
        ticket
    }

    /// The response to a request that must have one by now.
    #[track_caller]
    pub fn answer(&mut self, ticket: Ticket) -> Answer {
        self.take(ticket).expect("a response")
    }

    /// The response, if there is one.
    pub fn take(&mut self, ticket: Ticket) -> Option<Answer> {
        self.answers.remove(&ticket)
    }

    /// Sends a command that gets an immediate response.
    #[track_caller]
    pub fn told(&mut self, command: Command) -> Answer {
        let ticket = self.ask(command);
        self.answer(ticket)
    }

    /// Advances the clock, and fires each timer at its deadline.
    pub fn pass(&mut self, ms: u64) {
        let until = self.now_ms + ms;
        while let Some(deadline) = self.coordinator.deadline(&self.soft) {
            let due_ms = deadline.as_millis() as u64;
            if due_ms > until {
                break;
            }
            self.now_ms = self.now_ms.max(due_ms);
            let decision = self.coordinator.expire(&mut self.soft, Now::at_ms(self.now_ms));
            self.carry_out(decision);
        }
        self.now_ms = until;
    }

    /// Moves the coordinator to another broker, which has only the log.
    pub fn fail_over(&mut self) {
        for (ticket, answer) in self.soft.abandon(ErrorCode::NotCoordinator) {
            self.note(ticket, answer);
        }
        self.coordinator = replay(&self.log);
        let soft = self.coordinator.resume(self.options.clone(), Now::at_ms(self.now_ms));
        self.soft = soft.with_topics(Topics::new(self.topics.clone()));
    }

    /// The log as compaction leaves it: of each key the last record, and no tombstones.
    pub fn compact(&mut self) {
        let mut last = BTreeMap::new();
        for (place, record) in self.log.iter().enumerate() {
            let (key, value) = record.to_bytes().expect("a record that can be written").expect("a data record");
            last.insert(key, (place, value.is_some()));
        }
        let kept: BTreeSet<usize> = last.into_values().filter(|(_, has)| *has).map(|(place, _)| place).collect();
        let log = std::mem::take(&mut self.log).into_iter().enumerate();
        self.log = log.filter(|(place, _)| kept.contains(place)).map(|(_, record)| record).collect();
    }

    pub fn group(&self) -> &ConsumerGroup {
        self.coordinator.consumer_group("g").expect("the group is there")
    }

    fn carry_out(&mut self, decision: Decision) {
        for record in decision.records {
            let (key, value) = record.to_bytes().expect("a record that can be written").expect("a data record");
            let read = GroupRecord::from_bytes(key, value, None).expect("a record that can be read");
            assert_eq!(read, record, "a record is read as it was written");
            self.coordinator.apply(&record);
            self.log.push(record);
        }
        for (ticket, answer) in decision.answers {
            self.note(ticket, answer);
        }
        self.check();
    }

    fn note(&mut self, ticket: Ticket, answer: Answer) {
        if let Answer::Share(ShareAnswer::Order(order)) = answer {
            return self.orders.push(order);
        }
        assert!(self.waiting.remove(&ticket), "each issued ticket gets exactly one response");
        self.answers.insert(ticket, answer);
    }

    fn check(&self) {
        let replayed = replay::<GroupCoordinator>(&self.log);
        assert_eq!(self.coordinator.consumer_group("g"), replayed.consumer_group("g"), "replay is live");
        assert_eq!(self.coordinator.streams_group("g"), replayed.streams_group("g"), "replay is live");
        assert_eq!(self.coordinator.share_group("g"), replayed.share_group("g"), "replay is live");
        let Some(group) = self.coordinator.consumer_group("g") else { return };
        assert!(self.coordinator.group("g").is_none(), "a group is of one kind");
        let mut held = BTreeSet::new();
        for (id, member) in group.members() {
            for (topic, numbers) in member.assigned.iter().chain(&member.revoking) {
                for number in numbers.keys() {
                    assert!(held.insert((*topic, *number)), "{id} holds a partition that is another's");
                }
            }
        }
    }
}
