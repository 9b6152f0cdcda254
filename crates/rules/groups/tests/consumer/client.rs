//! `Client`: a consumer of the consumer protocol. It revokes partitions before it confirms that, and takes new ones
//! when they are assigned.

use std::collections::BTreeSet;

use groups::{Answer, Command, ConsumerHeartbeat, ConsumerHeartbeatAnswer, Partitions, Viewer};
use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::coordinator::Coordinated;

#[derive(Clone, Debug)]
pub struct Client {
    pub id: Str,
    pub instance_id: Option<Str>,
    pub epoch: i32,
    pub topics: BTreeSet<Str>,
    pub regex: Option<Str>,
    pub owned: Partitions,
    /// The heartbeat in flight.
    pub ticket: Option<Ticket>,
    /// Its next heartbeat reports its subscription and owned partitions.
    pub says_all: bool,
}

impl Client {
    pub fn new(id: &str, topics: &[&str]) -> Client {
        Client {
            id: Str::from(id),
            instance_id: None,
            epoch: 0,
            topics: topics.iter().map(|topic| Str::from(*topic)).collect(),
            regex: None,
            owned: Partitions::new(),
            ticket: None,
            says_all: true,
        }
    }

    pub fn static_one(id: &str, instance_id: &str, topics: &[&str]) -> Client {
        Client { instance_id: Some(Str::from(instance_id)), ..Client::new(id, topics) }
    }

    /// The next heartbeat.
    pub fn heartbeat(&self) -> ConsumerHeartbeat {
        let says_all = self.says_all || self.epoch == 0;
        ConsumerHeartbeat {
            group_id: Str::from("g"),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rack_id: None,
            rebalance_timeout_ms: says_all.then_some(60_000),
            topics: says_all.then(|| self.topics.iter().cloned().collect()),
            regex: self.regex.clone().filter(|_| says_all),
            assignor: None,
            owned: says_all.then(|| {
                self.owned.iter().map(|(topic, numbers)| (*topic, numbers.iter().copied().collect())).collect()
            }),
            client_id: Str::from("client"),
            client_host: Str::from("/127.0.0.1"),
            new_member_id: Str::EMPTY,
            requires_member_id: true,
            is_own_client: true,
            viewer: Viewer::of_everything(),
        }
    }

    /// Sends a heartbeat unless one is in flight, and applies the response.
    pub fn beat(&mut self, on: &mut Coordinated) {
        if self.ticket.is_none() {
            let command = Command::ConsumerHeartbeat(self.heartbeat());
            self.says_all = false;
            self.ticket = Some(on.ask(command));
        }
        self.listen(on);
    }

    /// Applies a response that has arrived meanwhile.
    pub fn listen(&mut self, on: &mut Coordinated) {
        let Some(answer) = self.ticket.and_then(|ticket| on.take(ticket)) else { return };
        self.ticket = None;
        let Answer::ConsumerHeartbeat(answer) = answer else { panic!("another kind of answer: {answer:?}") };
        match answer.error {
            ErrorCode::None => self.apply_response(answer),
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                self.epoch = 0;
                self.owned = Partitions::new();
            }
            ErrorCode::NotCoordinator => self.says_all = true,
            other => panic!("{} was told {other}: {:?}", self.id, answer.message),
        }
    }

    fn apply_response(&mut self, answer: ConsumerHeartbeatAnswer) {
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            // The next heartbeat reports any change, as real clients do once they have applied an assignment.
            self.says_all |= self.owned != assignment;
            self.owned = assignment;
        }
    }

    /// Sends a heartbeat that must get an immediate response.
    #[track_caller]
    pub fn ask(&mut self, on: &mut Coordinated, command: ConsumerHeartbeat) -> ConsumerHeartbeatAnswer {
        match on.told(Command::ConsumerHeartbeat(command)) {
            Answer::ConsumerHeartbeat(answer) => answer,
            other => panic!("another kind of answer: {other:?}"),
        }
    }

    /// Leaves permanently.
    #[track_caller]
    pub fn leave(&mut self, on: &mut Coordinated) {
        let told = self.ask(on, ConsumerHeartbeat { member_epoch: -1, ..self.heartbeat() });
        // A member whose session has expired is already removed.
        assert!(matches!((told.error, told.member_epoch), (ErrorCode::None, -1) | (ErrorCode::UnknownMemberId, _)));
        self.ticket = None;
        self.epoch = 0;
        self.owned = Partitions::new();
    }

    /// How many partitions it holds.
    pub fn count(&self) -> usize {
        self.owned.values().map(BTreeSet::len).sum()
    }
}

/// Sends heartbeats from all clients until no response has a change.
pub fn settle(on: &mut Coordinated, clients: &mut [&mut Client]) {
    for _ in 0..12 {
        for place in 0..clients.len() {
            clients[place].beat(on);
            check_disjoint(clients);
        }
        on.pass(5_000);
        clients.iter_mut().for_each(|client| client.listen(on));
        check_disjoint(clients);
    }
}

/// Checks that no two clients own the same partition.
#[track_caller]
fn check_disjoint(clients: &[&mut Client]) {
    let mut seen = BTreeSet::new();
    for client in clients {
        for (topic, numbers) in &client.owned {
            for number in numbers {
                assert!(seen.insert((*topic, *number)), "{} reads what another reads", client.id);
            }
        }
    }
}
