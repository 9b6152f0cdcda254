//! Transactions and their producers: X5, X9.

use std::collections::BTreeMap;

use super::{History, violated};

/// A producer id with its epoch.
pub(super) type Incarnation = (i64, i16);

#[derive(Clone, Debug)]
pub(super) struct Transaction {
    who: String,
    pub(super) id: String,
    pub(super) values: Vec<String>,
    pub(super) has_offsets: bool,
    /// The commit was requested, so the transaction may have committed.
    pub(super) commit_asked: bool,
    /// The commit was acknowledged.
    pub(super) committed: bool,
}

#[derive(Default)]
pub(super) struct Transactions {
    pub(super) all: BTreeMap<u64, Transaction>,
    /// The current producer of each transactional id.
    holders: BTreeMap<String, (Incarnation, String)>,
    /// The client that got each producer id and epoch.
    given: BTreeMap<Incarnation, String>,
}

impl History {
    /// A producer without transactions gets its id.
    pub(crate) fn given(&mut self, who: &str, producer: Incarnation) {
        self.note(who, format!("is producer {producer:?}"));
        if let Some(before) = self.transactions.given.insert(producer, who.to_owned()) {
            violated(format!("X9: {producer:?} was given to {before} and to {who}"));
        }
    }

    fn given_again(&mut self, who: &str, producer: Incarnation) {
        let before = self.transactions.given.insert(producer, who.to_owned());
        if let Some(before) = before.filter(|before| before != who) {
            violated(format!("X9: {producer:?} was given to {before} and to {who}"));
        }
    }

    /// Records that a producer has taken over a transactional id, which fences the previous one.
    pub(crate) fn takes_over(&mut self, who: &str, id: &str, producer: Incarnation) {
        self.note(who, format!("takes {id} as producer {producer:?}"));
        self.given_again(who, producer);
        // Responses may arrive out of order, so the epoch decides which producer is the latest.
        let holder = self.transactions.holders.entry(id.to_owned()).or_insert_with(|| (producer, who.to_owned()));
        if holder.0.0 != producer.0 || holder.0.1 < producer.1 {
            *holder = (producer, who.to_owned());
        }
    }

    /// A transaction has ended, and its producer has another epoch.
    pub(crate) fn goes_on(&mut self, who: &str, producer: Incarnation) {
        self.given_again(who, producer);
    }

    pub(crate) fn transaction_begins(&mut self, who: &str, id: &str, producer: Incarnation) -> u64 {
        let number = self.tick();
        self.note(who, format!("begins transaction {number} as {producer:?}"));
        let transaction = Transaction {
            who: who.to_owned(),
            id: id.to_owned(),
            values: Vec::new(),
            has_offsets: false,
            commit_asked: false,
            committed: false,
        };
        self.transactions.all.insert(number, transaction);
        number
    }

    fn transaction(&mut self, number: u64) -> &mut Transaction {
        self.transactions.all.get_mut(&number).expect("a transaction that has begun")
    }

    pub(super) fn transaction_has(&mut self, number: u64, value: &str) {
        self.transaction(number).values.push(value.to_owned());
    }

    pub(crate) fn transaction_has_offsets(&mut self, number: u64) {
        self.transaction(number).has_offsets = true;
    }

    pub(crate) fn commit_asked(&mut self, number: u64) {
        self.transaction(number).commit_asked = true;
    }

    pub(crate) fn transaction_ended(&mut self, who: &str, number: u64, committed: bool) {
        self.note(who, format!("transaction {number} has ended, committed: {committed}"));
        self.transaction(number).committed |= committed;
    }

    /// Its producer does not know how it ends.
    pub(crate) fn transaction_given_up(&mut self, number: u64) {
        let transaction = self.transaction(number);
        if transaction.commit_asked && !transaction.committed {
            self.sometimes("nobody knew how a transaction ended");
        }
    }

    /// Has another producer taken over from the one of this transaction?
    pub(super) fn is_fenced(&self, number: u64) -> bool {
        let transaction = &self.transactions.all[&number];
        self.transactions.holders.get(&transaction.id).is_some_and(|(_, who)| *who != transaction.who)
    }

    /// Whether `read_committed` consumers may see a record of this transaction.
    pub(super) fn may_have_committed(&self, number: u64) -> bool {
        self.transactions.all[&number].commit_asked
    }
}
