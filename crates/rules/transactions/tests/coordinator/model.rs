//! Random producers against a model of their partitions, with retries, lost responses and coordinator failovers.
//!
//! The model does not know the coordinator's states, only the clients' responses and the partitions' contents. It
//! checks these invariants: a transaction commits everywhere or nowhere, an acknowledged commit is committed, a fenced
//! producer is never accepted again, no producer epoch is assigned twice, and no transaction stays open.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use state_machine::{Ticket, replay};
use transactions::{
    AddPartitions, Answer, Command, EndTransaction, InitProducerId, MarkerOrder, Producer, Transaction,
    TransactionCoordinator, TransactionOptions, TransactionRecord, TransactionState,
};
use types::{ErrorCode, Str};

use super::commands::{partitions, written};
use super::play::Play;

const IDS: [&str; 2] = ["x", "y"];
const CLIENTS: usize = 4;
const PARTITIONS: i32 = 3;
const TIMEOUT_MS: i32 = 5_000;

#[derive(Clone, Debug)]
enum Step {
    Init { client: usize },
    Recover { client: usize },
    Write { client: usize, partition: i32 },
    End { client: usize, committed: bool, answer_lost: bool },
    RepeatEnd { client: usize },
    Mark { order: usize },
    MarkHalf { order: usize },
    Wait { ms: u64 },
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    let client = 0..CLIENTS;
    prop_oneof![
        3 => client.clone().prop_map(|client| Step::Init { client }),
        1 => client.clone().prop_map(|client| Step::Recover { client }),
        10 => (client.clone(), 0..PARTITIONS).prop_map(|(client, partition)| Step::Write { client, partition }),
        5 => (client.clone(), any::<bool>(), prop::bool::weighted(0.3))
            .prop_map(|(client, committed, answer_lost)| Step::End { client, committed, answer_lost }),
        2 => client.prop_map(|client| Step::RepeatEnd { client }),
        6 => (0..3usize).prop_map(|order| Step::Mark { order }),
        1 => (0..3usize).prop_map(|order| Step::MarkHalf { order }),
        3 => (1..3_000u64).prop_map(|ms| Step::Wait { ms }),
        1 => Just(Step::FailOver),
    ]
}

/// A client's transaction; unique in a run.
type Serial = usize;

#[derive(Clone, Debug)]
enum Asked {
    Init { expected: Option<Producer> },
    Add { partition: i32, serial: Serial },
    End { serial: Serial, committed: bool },
}

/// A producer as a client library has it.
#[derive(Debug, Default)]
struct Client {
    producer: Option<Producer>,
    /// The transaction it is in.
    serial: Option<Serial>,
    /// Its last EndTxn request, for a retry.
    last_end: Option<(Producer, Serial, bool)>,
    asked: Option<(Ticket, Asked)>,
}

/// A partition's state for one producer id.
#[derive(Debug, Default)]
struct Written {
    epoch: i16,
    open: Vec<Serial>,
}

struct World {
    play: Play,
    clients: Vec<Client>,
    partitions: Vec<BTreeMap<i64, Written>>,
    /// How each transaction ended in each partition.
    outcomes: BTreeMap<Serial, BTreeSet<bool>>,
    /// Ends that were acknowledged.
    acknowledged: BTreeMap<Serial, bool>,
    /// The client that received each producer id and epoch. No two clients may receive the same.
    given: BTreeMap<(i64, i16), usize>,
    /// The client that last became the producer of a transactional id.
    holders: BTreeMap<Str, usize>,
    next_serial: Serial,
    next_producer_id: i64,
}

impl World {
    fn new(level: i16, first_epoch: i16) -> World {
        let options = TransactionOptions {
            transaction_version: level,
            max_timeout_ms: TIMEOUT_MS,
            hold_ms: 1_000,
            max_held: 2,
            id_expiration_ms: 30_000,
            expiration_check_interval_ms: 10_000,
            ..TransactionOptions::default()
        };
        let mut play = Play::new(options);
        // One id begins near the end of its epochs.
        let mut known = Transaction {
            producer: Producer { id: 1, epoch: first_epoch },
            previous_producer_id: -1,
            next_producer_id: -1,
            timeout_ms: TIMEOUT_MS,
            state: TransactionState::Empty,
            partitions: Default::default(),
            start_ms: -1,
            last_update_ms: 0,
            client_version: 0,
        };
        known.client_version = 0;
        let version = i16::from(level >= 1);
        play.after(TransactionRecord::Transaction { transactional_id: Str::from("x"), transaction: known, version });
        World {
            play,
            clients: (0..CLIENTS).map(|_| Client::default()).collect(),
            partitions: (0..PARTITIONS).map(|_| BTreeMap::new()).collect(),
            outcomes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            given: BTreeMap::new(),
            holders: BTreeMap::new(),
            next_serial: 0,
            next_producer_id: 100,
        }
    }

    fn id_of(client: usize) -> Str {
        Str::from(IDS[client % IDS.len()])
    }

    /// Half of the clients use version 2, where the cluster does.
    fn version_of(&self, client: usize) -> i16 {
        if client < CLIENTS / 2 { 0 } else { self.play.options.transaction_version.min(2) / 2 * 2 }
    }

    fn fresh(&mut self) -> Option<i64> {
        self.next_producer_id += 1;
        Some(self.next_producer_id)
    }

    fn perform(&mut self, step: &Step) {
        match *step {
            Step::Init { client } if self.clients[client].asked.is_none() => self.init(client, None),
            Step::Recover { client } if self.clients[client].asked.is_none() => {
                let expected = self.clients[client].producer;
                if expected.is_some() && self.clients[client].serial.is_none() {
                    self.init(client, expected);
                }
            }
            Step::Write { client, partition } if self.clients[client].asked.is_none() => self.add(client, partition),
            Step::End { client, committed, answer_lost } if self.clients[client].asked.is_none() => {
                let it = &self.clients[client];
                if let (Some(producer), Some(serial)) = (it.producer, it.serial) {
                    self.end(client, producer, serial, committed);
                    if answer_lost {
                        self.clients[client].asked = None;
                    }
                }
            }
            Step::RepeatEnd { client } if self.clients[client].asked.is_none() => {
                // Only a client that has not begun another transaction retries.
                let it = &self.clients[client];
                if let (Some((producer, serial, committed)), None) = (it.last_end, it.serial) {
                    self.end(client, producer, serial, committed);
                }
            }
            Step::Mark { order } if !self.play.orders.is_empty() => {
                let order = self.play.orders.remove(order % self.play.orders.len()).expect("one of them");
                self.write_markers(&order, usize::MAX);
                self.play.ask("markers", written(&order));
            }
            Step::MarkHalf { order } if !self.play.orders.is_empty() => {
                let order = self.play.orders[order % self.play.orders.len()].clone();
                self.write_markers(&order, 1);
            }
            Step::Wait { ms } => self.play.until(self.play.now_ms + ms),
            Step::FailOver => self.play.fail_over(),
            _ => {}
        }
        self.hear();
    }

    fn init(&mut self, client: usize, expected: Option<Producer>) {
        let command = InitProducerId {
            transactional_id: World::id_of(client),
            timeout_ms: TIMEOUT_MS,
            expected,
            fresh_producer_id: self.fresh(),
        };
        self.clients[client].serial = None;
        self.clients[client].last_end = None;
        self.ask(client, Command::InitProducerId(command), Asked::Init { expected });
    }

    fn add(&mut self, client: usize, partition: i32) {
        let Some(producer) = self.clients[client].producer else { return };
        let serial = self.clients[client].serial.unwrap_or_else(|| {
            self.next_serial += 1;
            self.next_serial
        });
        self.clients[client].serial = Some(serial);
        self.clients[client].last_end = None;
        let command = AddPartitions {
            transactional_id: World::id_of(client),
            producer,
            client_version: self.version_of(client),
            partitions: partitions(&[partition]),
        };
        self.ask(client, Command::AddPartitions(command), Asked::Add { partition, serial });
    }

    fn end(&mut self, client: usize, producer: Producer, serial: Serial, committed: bool) {
        let command = EndTransaction {
            transactional_id: World::id_of(client),
            producer,
            committed,
            client_version: self.version_of(client),
            fresh_producer_id: self.fresh(),
        };
        self.clients[client].last_end = Some((producer, serial, committed));
        self.clients[client].serial = None;
        self.ask(client, Command::End(command), Asked::End { serial, committed });
    }

    fn ask(&mut self, client: usize, command: Command, asked: Asked) {
        let ticket = self.play.ask("client", command);
        self.clients[client].asked = Some((ticket, asked));
    }

    /// Delivers the responses to the clients.
    fn hear(&mut self) {
        for (ticket, answer) in self.play.answered() {
            let asking = |it: &Client| it.asked.as_ref().is_some_and(|(asked, _)| *asked == ticket);
            let Some(client) = self.clients.iter().position(asking) else { continue };
            let (_, asked) = self.clients[client].asked.take().expect("it asked");
            match (asked, answer) {
                (Asked::Init { expected }, Answer::Producer(Ok(producer))) => {
                    let holder = self.holders.insert(World::id_of(client), client);
                    let recovers = expected.is_some_and(|expected| expected.id == producer.id);
                    assert!(!recovers || holder == Some(client), "a producer that was fenced is back: {producer:?}");
                    let owner = self.given.entry((producer.id, producer.epoch)).or_insert(client);
                    assert_eq!(*owner, client, "{producer:?} was given to two clients");
                    self.clients[client].producer = Some(producer);
                }
                (Asked::Init { .. }, _) => {}
                (Asked::Add { partition, serial }, Answer::Done(ErrorCode::None)) => {
                    self.append(client, partition, serial);
                }
                (Asked::Add { .. }, Answer::Done(code)) => {
                    if code != ErrorCode::ConcurrentTransactions {
                        self.give_up(client);
                    }
                }
                (Asked::End { serial, committed }, Answer::Producer(Ok(producer))) => {
                    let told = *self.acknowledged.entry(serial).or_insert(committed);
                    assert_eq!(told, committed);
                    self.clients[client].producer = Some(producer);
                    self.given.entry((producer.id, producer.epoch)).or_insert(client);
                }
                (Asked::End { .. }, _) => {}
                (asked, answer) => panic!("{asked:?} was answered {answer:?}"),
            }
        }
    }

    /// The client is fenced, or does not know its transaction's outcome, so it stops writing with this epoch.
    fn give_up(&mut self, client: usize) {
        self.clients[client].producer = None;
        self.clients[client].serial = None;
    }

    /// The partition takes a record of the transaction.
    fn append(&mut self, client: usize, partition: i32, serial: Serial) {
        let Some(producer) = self.clients[client].producer else { return };
        let there = self.partitions[partition as usize].entry(producer.id).or_default();
        // A log rejects an epoch that is older than one it has seen.
        if producer.epoch < there.epoch {
            return self.give_up(client);
        }
        there.epoch = producer.epoch;
        there.open.push(serial);
    }

    fn write_markers(&mut self, order: &MarkerOrder, most: usize) {
        for &number in order.partitions.values().flatten().take(most) {
            let Some(there) = self.partitions[number as usize].get_mut(&order.producer.id) else { continue };
            let epoch = order.producer.epoch;
            assert!(epoch >= there.epoch, "a marker of epoch {epoch} comes after {}", there.epoch);
            assert!(
                order.transaction_version < 2 || there.open.is_empty() || epoch > there.epoch,
                "the marker of a transaction of its own epoch must be above it: {epoch}"
            );
            there.epoch = epoch;
            for serial in there.open.drain(..) {
                self.outcomes.entry(serial).or_default().insert(order.committed);
            }
        }
    }

    /// Runs until all transactions have ended.
    fn rest(&mut self) {
        for _ in 0..4 {
            self.play.until(self.play.now_ms + TIMEOUT_MS as u64 + 1);
            while !self.play.orders.is_empty() {
                self.perform(&Step::Mark { order: 0 });
            }
        }
    }

    fn check(&self) {
        for (serial, outcomes) in &self.outcomes {
            assert_eq!(outcomes.len(), 1, "transaction {serial} is torn");
        }
        for (serial, committed) in &self.acknowledged {
            // A transaction that reached no partition has no outcome there.
            if let Some(outcomes) = self.outcomes.get(serial) {
                assert_eq!(outcomes, &BTreeSet::from([*committed]), "transaction {serial} was acknowledged otherwise");
            }
        }
        for there in self.partitions.iter().flat_map(BTreeMap::values) {
            assert!(there.open.is_empty(), "transactions {:?} hang", there.open);
        }
    }
}

proptest! {
    #[test]
    fn transactions_are_atomic_and_fenced_producers_cannot_write(
        steps in proptest::collection::vec(step(), 1..120),
        level in 0..=2i16,
        first_epoch in prop_oneof![Just(0), (i16::MAX - 6)..(i16::MAX - 1)],
    ) {
        let mut world = World::new(level, first_epoch);
        for step in &steps {
            world.perform(step);
            prop_assert_eq!(world.play.soft.waiting(), world.play.unanswered());
        }
        world.rest();
        world.check();
        prop_assert_eq!(world.play.unanswered(), 0);
        prop_assert_eq!(&replay::<TransactionCoordinator>(&world.play.log), &world.play.coordinator);
        // The encoded records reproduce the state as well.
        let bytes = world.play.log.iter().map(|record| record.to_bytes().unwrap());
        let read: Vec<_> = bytes.map(|(key, value)| TransactionRecord::from_bytes(key, value).unwrap()).collect();
        prop_assert_eq!(&read, &world.play.log);
    }
}
