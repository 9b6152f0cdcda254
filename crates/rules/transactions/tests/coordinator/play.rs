//! `Play`: drives a coordinator as a broker would, and records a transcript.

use std::collections::{BTreeMap, VecDeque};

use state_machine::{DRIVER, Ledger, Now, Ticket, replay};
use transactions::{
    Answer, Command, Decision, MarkerOrder, Partitions, Producer, Soft, Transaction, TransactionCoordinator,
    TransactionOptions, TransactionRecord,
};
use types::ErrorCode;

use super::commands::written;

/// A coordinator with its log, a clock, the pending orders and a transcript.
pub struct Play {
    pub coordinator: TransactionCoordinator,
    pub soft: Soft,
    pub options: TransactionOptions,
    pub log: Vec<TransactionRecord>,
    pub orders: VecDeque<MarkerOrder>,
    pub now_ms: u64,
    waiting: BTreeMap<Ticket, String>,
    next_ticket: Ticket,
    answers: Vec<(Ticket, Answer)>,
    /// The largest number of records that one call of `expire` wrote.
    largest_decision: usize,
    lines: Vec<String>,
}

impl Play {
    pub fn new(options: TransactionOptions) -> Play {
        let coordinator = TransactionCoordinator::default();
        let soft = coordinator.resume(options.clone(), Now::at_ms(0));
        Play {
            coordinator,
            soft,
            options,
            log: Vec::new(),
            orders: VecDeque::new(),
            now_ms: 0,
            waiting: BTreeMap::new(),
            next_ticket: DRIVER + 1,
            answers: Vec::new(),
            largest_decision: 0,
            lines: Vec::new(),
        }
    }

    /// At this level of `transaction.version`.
    pub fn at_level(transaction_version: i16) -> Play {
        Play::new(TransactionOptions { transaction_version, ..TransactionOptions::default() })
    }

    /// Starts from a record that another coordinator has left in the log.
    pub fn after(&mut self, record: TransactionRecord) {
        self.coordinator.apply(&record);
        self.log.push(record);
        self.soft = self.coordinator.resume(self.options.clone(), Now::at_ms(self.now_ms));
    }

    /// Sends a command under a name for the transcript, and returns its ticket.
    pub fn ask(&mut self, name: &str, command: Command) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.waiting.insert(ticket, name.to_owned());
        let decision = self.coordinator.decide(&mut self.soft, Now::at_ms(self.now_ms), ticket, command);
        self.carry_out(decision);
        ticket
    }

    /// The markers of the oldest order are in all logs.
    pub fn mark(&mut self) {
        let order = self.orders.pop_front().expect("an order waits");
        self.ask("markers", written(&order));
    }

    /// Advances the clock, and fires each timer at its deadline.
    pub fn until(&mut self, at_ms: u64) {
        while let Some(deadline) = self.coordinator.deadline(&self.soft) {
            let due_ms = deadline.as_millis() as u64;
            if due_ms > at_ms {
                break;
            }
            self.now_ms = self.now_ms.max(due_ms);
            let decision = self.coordinator.expire(&mut self.soft, Now::at_ms(self.now_ms));
            self.largest_decision = self.largest_decision.max(decision.records.len());
            self.carry_out(decision);
        }
        self.now_ms = at_ms;
    }

    /// The coordinator moves to another broker, which has nothing but the log.
    pub fn fail_over(&mut self) {
        for (ticket, answer) in self.soft.abandon(ErrorCode::NotCoordinator) {
            self.note_answer(ticket, answer);
        }
        self.orders.clear();
        self.coordinator = replay(&self.log);
        self.soft = self.coordinator.resume(self.options.clone(), Now::at_ms(self.now_ms));
    }

    /// The transcript since the last call.
    pub fn said(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }

    /// The responses since the last call.
    pub fn answered(&mut self) -> Vec<(Ticket, Answer)> {
        std::mem::take(&mut self.answers)
    }

    /// How many requests have no response yet.
    pub fn unanswered(&self) -> usize {
        self.waiting.len()
    }

    /// The largest number of records that one call of `expire` wrote.
    pub fn largest_decision(&self) -> usize {
        self.largest_decision
    }

    /// The state of "x".
    pub fn x(&self) -> &Transaction {
        self.coordinator.transaction("x").expect("x is known")
    }

    fn carry_out(&mut self, decision: Decision) {
        for record in decision.records {
            self.coordinator.apply(&record);
            self.lines.push(format!("{} log: {}", self.now_ms, record_words(&record)));
            self.log.push(record);
        }
        for (ticket, answer) in decision.answers {
            match answer {
                Answer::WriteMarkers(order) => {
                    assert_eq!(ticket, DRIVER);
                    self.lines.push(format!("{} order: {}", self.now_ms, order_words(&order)));
                    self.orders.push_back(order);
                }
                answer => self.note_answer(ticket, answer),
            }
        }
    }

    fn note_answer(&mut self, ticket: Ticket, answer: Answer) {
        let name = self.waiting.remove(&ticket).expect("each issued ticket gets exactly one response");
        self.lines.push(format!("{} {name}: {}", self.now_ms, answer_words(&answer)));
        self.answers.push((ticket, answer));
    }
}

/// Compares the transcript with the expected lines.
#[track_caller]
pub fn expect(play: &mut Play, lines: &[&str]) {
    assert_eq!(play.said(), lines);
}

fn producer_words(producer: Producer) -> String {
    format!("{}/{}", producer.id, producer.epoch)
}

fn partition_words(partitions: &Partitions) -> String {
    let words = partitions.iter().map(|(topic, numbers)| {
        let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
        format!(" {topic}-{}", numbers.join(","))
    });
    words.collect()
}

fn record_words(record: &TransactionRecord) -> String {
    match record {
        TransactionRecord::Transaction { transactional_id, transaction, .. } => {
            let next = match transaction.next_producer_id {
                -1 => String::new(),
                next => format!(" then {next}"),
            };
            let (state, who) = (transaction.state.name(), producer_words(transaction.producer));
            format!("{transactional_id} {state} {who}{next}{}", partition_words(&transaction.partitions))
        }
        TransactionRecord::Removed { transactional_id } => format!("{transactional_id} gone"),
        TransactionRecord::Unknown { .. } => "something else".to_owned(),
    }
}

fn order_words(order: &MarkerOrder) -> String {
    let what = if order.committed { "commit" } else { "abort" };
    let who = producer_words(order.producer);
    let version = order.transaction_version;
    format!("{what} {who}{} in version {version}, {:?}", partition_words(&order.partitions), order.ending)
}

fn answer_words(answer: &Answer) -> String {
    match answer {
        Answer::Producer(Ok(producer)) => producer_words(*producer),
        Answer::Producer(Err(code)) | Answer::Done(code) => code.to_string(),
        Answer::NeedsProducerId => "needs a producer id".to_owned(),
        Answer::Verified(partitions) => {
            let words = partitions.iter().map(|it| format!("{}-{} {}", it.topic, it.partition, it.error));
            words.collect::<Vec<_>>().join(", ")
        }
        Answer::Described(Ok(transaction)) => {
            format!("{} {}", transaction.state.name(), producer_words(transaction.producer))
        }
        Answer::Described(Err(code)) | Answer::Listed(Err(code)) => code.to_string(),
        Answer::Listed(Ok(listed)) => {
            let words =
                listed.iter().map(|it| format!("{} {} {}", it.transactional_id, it.producer_id, it.state.name()));
            words.collect::<Vec<_>>().join(", ")
        }
        Answer::WriteMarkers(order) => order_words(order),
    }
}
