//! Compares what the applications have observed with what the topics hold in the end.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use types::Offset;
use vltava_client::{Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, OffsetReset, TopicPartition};

use super::programs::Program;
use super::{COUNTS, Context, INPUT, PARTITIONS, PROTOCOLS, copy_topic};
use crate::history::violated;

/// A partition of the input, and an offset in it.
pub(super) type Position = (i32, Offset);

pub(super) fn text(bytes: &Option<Bytes>) -> String {
    String::from_utf8_lossy(bytes.as_deref().unwrap_or_default()).into_owned()
}

#[derive(Default)]
pub(super) struct Observations {
    runs: u64,
    /// The values are `run:sequence`.
    pub(super) acknowledged: Vec<(Position, String)>,
    /// What each group of readers has got.
    delivered: BTreeMap<String, BTreeMap<Position, String>>,
    /// The topics whose creation or deletion was acknowledged. One whose deletion has no known outcome is in neither.
    pub(super) created: BTreeSet<String>,
    pub(super) deleted: BTreeSet<String>,
    /// The topics whose CreateTopics was not repeated, so that no late copy of it can create them again.
    pub(super) deletable: BTreeSet<String>,
    /// The instances that must still have a successful call after the faults.
    pub(super) unproven: BTreeSet<String>,
    /// From then on, a close must succeed too.
    pub(super) has_caught_up: bool,
    /// What the final check waits for.
    pub(super) last_obstacle: String,
}

impl Observations {
    /// A number that no earlier call has returned.
    pub(super) fn next_run(&mut self) -> u64 {
        self.runs += 1;
        self.runs
    }

    /// Returns whether the group had got this record before.
    pub(super) fn deliver(&mut self, group: &str, position: Position, value: String) -> bool {
        let earlier = self.delivered.entry(group.to_owned()).or_default().insert(position, value.clone());
        if earlier.as_ref().is_some_and(|earlier| *earlier != value) {
            violated(format!("A2: {group} has read {earlier:?} and {value} at {position:?}"));
        }
        earlier.is_some()
    }
}

/// Waits until each of these instances has had a further successful call.
pub(super) async fn await_successes(context: Rc<Context>, instances: BTreeSet<String>) {
    context.observed.borrow_mut().unproven = instances;
    loop {
        let Some(name) = context.observed.borrow().unproven.first().cloned() else { return };
        context.observed.borrow_mut().last_obstacle = format!("no call of {name} succeeds");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Reads all topics until every application has caught up. The producers must have ended.
pub(super) async fn await_results(context: Rc<Context>) {
    let config = ConsumerConfig::new(context.client("checker"))
        .offset_reset(OffsetReset::Earliest)
        .isolation_level(IsolationLevel::ReadCommitted);
    let mut consumer = Consumer::new(config).unwrap();
    let topics = [INPUT.to_owned(), COUNTS.to_owned()].into_iter().chain(PROTOCOLS.map(copy_topic));
    let partitions = topics.flat_map(|topic| (0..PARTITIONS).map(move |it| TopicPartition::new(topic.as_str(), it)));
    consumer.assign(partitions).unwrap();

    let mut logs = Logs::default();
    loop {
        let records = consumer.poll(Duration::from_secs(2)).await.unwrap();
        if !records.is_empty() {
            logs.0.extend(records);
            continue;
        }
        let Ok(listed) = consumer.admin().list_topics().await else { continue };
        let topics: BTreeSet<String> = listed.into_iter().map(|it| it.name).collect();
        let mut observed = context.observed.borrow_mut();
        match logs.check(&observed).and_then(|()| check_topics(&observed, &topics)) {
            Ok(()) => return context.note("checker", format!("{} records are as expected", logs.0.len())),
            Err(obstacle) => observed.last_obstacle = obstacle,
        }
    }
}

/// An error names what is still missing. What no later record can put right fails the test at once.
type CaughtUp = Result<(), String>;

fn check_topics(observed: &Observations, topics: &BTreeSet<String>) -> CaughtUp {
    match observed.created.difference(topics).chain(observed.deleted.intersection(topics)).next() {
        Some(topic) => Err(format!("A5: the last acknowledged change of {topic} has no effect")),
        None => Ok(()),
    }
}

/// The committed records of all topics. Those of a partition are in order.
#[derive(Default)]
struct Logs(Vec<ConsumerRecord>);

impl Logs {
    fn of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a ConsumerRecord> {
        self.0.iter().filter(move |it| *it.partition.topic == *topic)
    }

    fn values(&self, topic: &str, partition: i32) -> Vec<String> {
        self.of(topic).filter(|it| it.partition.partition == partition).map(|it| text(&it.value)).collect()
    }

    fn check(&self, observed: &Observations) -> CaughtUp {
        let input = self.of(INPUT).map(|it| ((it.partition.partition, it.offset), text(&it.value))).collect();
        check_input(observed, &input)?;
        for protocol in PROTOCOLS {
            check_readers(observed, &Program::Reader(protocol).name(), &input)?;
            self.check_copy(&copy_topic(protocol))?;
        }
        self.check_counts()
    }

    fn check_copy(&self, topic: &str) -> CaughtUp {
        for partition in 0..PARTITIONS {
            let (input, copy) = (self.values(INPUT, partition), self.values(topic, partition));
            if let Some((original, copied)) = input.iter().zip(&copy).find(|(original, copied)| original != copied) {
                violated(format!("A3: {topic}-{partition} has {copied} in the place of {original}"));
            }
            if copy.len() != input.len() {
                return Err(format!("A3: {topic}-{partition} has {} of {} records", copy.len(), input.len()));
            }
        }
        Ok(())
    }

    fn check_counts(&self) -> CaughtUp {
        let mut expected: BTreeMap<String, i64> = BTreeMap::new();
        self.of(INPUT).for_each(|record| *expected.entry(text(&record.key)).or_default() += 1);

        let mut counted: BTreeMap<String, i64> = BTreeMap::new();
        for record in self.of(COUNTS) {
            let count = i64::from_be_bytes(record.value.as_deref().unwrap().try_into().unwrap());
            let previous = counted.insert(text(&record.key), count).unwrap_or(0);
            if count != previous + 1 {
                violated(format!("A4: the count of {} goes from {previous} to {count}", text(&record.key)));
            }
        }
        if counted == expected { Ok(()) } else { Err(format!("A4: the counts are {counted:?}, not {expected:?}")) }
    }
}

fn check_input(observed: &Observations, input: &BTreeMap<Position, String>) -> CaughtUp {
    assert!(!observed.acknowledged.is_empty(), "no record was acknowledged");
    let mut last_sequences = BTreeMap::new();
    for ((partition, offset), value) in input {
        let (run, sequence) = value.split_once(':').unwrap();
        let sequence: u64 = sequence.parse().unwrap();
        if last_sequences.insert((run, partition), sequence).is_some_and(|last| last >= sequence) {
            violated(format!("A1: {value} at offset {offset} of partition {partition} is repeated or out of order"));
        }
    }

    match observed.acknowledged.iter().find(|(position, value)| input.get(position) != Some(value)) {
        Some((position, value)) => Err(format!("A1: {position:?} has {:?}, not {value}", input.get(position))),
        None => Ok(()),
    }
}

fn check_readers(observed: &Observations, group: &str, input: &BTreeMap<Position, String>) -> CaughtUp {
    let delivered = observed.delivered.get(group).ok_or_else(|| format!("A2: {group} has read nothing"))?;
    let positions = input.keys().chain(delivered.keys());
    match positions.into_iter().find(|position| delivered.get(position) != input.get(position)) {
        Some(it) => Err(format!("A2: {group} has read {:?} at {it:?}, not {:?}", delivered.get(it), input.get(it))),
        None => Ok(()),
    }
}
