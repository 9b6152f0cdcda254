//! Generates the input of the benchmarks, and checks the output of either program against it.
//!
//! Each record is a function of its number, so the check computes the results without the library.

use std::collections::{BTreeMap, HashMap};
use std::io::Write;
use std::ops::Range;
use std::time::Duration;

use vltava_streams::BoxError;
use vltava_streams::client::{
    Consumer, ConsumerConfig, IsolationLevel, Producer, ProducerConfig, ProducerRecord, TopicPartition, murmur2,
};

use crate::topologies::WINDOW;

const PARTITIONS: u64 = 4;
const WORDS_PER_LINE: u64 = 10;
const EVENT_BYTES: usize = 100;
const EVENTS_PER_MILLISECOND: u64 = 10;
/// A value starts with its number in this many digits.
const DIGITS: usize = 12;
const RECORDS_PER_SEND: u64 = 4000;

/// The records with the numbers `workload.from..workload.to`.
pub struct Workload {
    id: String,
    numbers: Range<u64>,
    keys: u64,
    row_bytes: usize,
    /// The timestamp of the rows. Events and lines are later.
    start_ms: i64,
}

#[derive(Clone, Default)]
struct Record {
    key: Vec<u8>,
    value: Vec<u8>,
    timestamp: i64,
}

impl Workload {
    pub fn new(id: &str, properties: &BTreeMap<&str, &str>) -> Result<Workload, BoxError> {
        let number = |name: &str| {
            let value = properties.get(format!("workload.{name}").as_str()).and_then(|text| text.parse::<u64>().ok());
            value.ok_or_else(|| format!("set workload.{name} to a number"))
        };
        Ok(Workload {
            id: id.to_owned(),
            numbers: number("from")?..number("to")?,
            keys: number("keys")?.max(1),
            row_bytes: number("row.bytes")? as usize,
            start_ms: number("start.ms")?.cast_signed(),
        })
    }

    /// The key of the event or the word with this number.
    fn key(&self, number: u64) -> u64 {
        mix(number) % self.keys
    }

    fn timestamp(&self, number: u64) -> i64 {
        self.start_ms + 1 + (number / EVENTS_PER_MILLISECOND).cast_signed()
    }

    fn generate(&self, name: &str, number: u64, record: &mut Record) {
        record.key.clear();
        record.value.clear();
        record.timestamp = if name == "rows" { self.start_ms } else { self.timestamp(number) };
        match name {
            "word-count" => {
                for word in number * WORDS_PER_LINE..(number + 1) * WORDS_PER_LINE {
                    put_key(&mut record.value, self.key(word));
                    record.value.push(b' ');
                }
                record.value.pop();
            }
            "rows" => {
                put_key(&mut record.key, number);
                put_value(&mut record.value, number, self.row_bytes);
            }
            _ => {
                put_key(&mut record.key, self.key(number));
                put_value(&mut record.value, number, EVENT_BYTES);
            }
        }
    }

    pub async fn feed(&self, name: &str, config: ProducerConfig) -> Result<(), BoxError> {
        let producer = Producer::new(config)?;
        let topic = format!("{}.{}", self.id, if name == "rows" { "rows" } else { "input" });
        let (mut records, mut pending) = (vec![Record::default(); RECORDS_PER_SEND as usize], Vec::new());
        for first in self.numbers.clone().step_by(RECORDS_PER_SEND as usize) {
            let mut runs = vec![Vec::new(); PARTITIONS as usize];
            for (number, record) in (first..self.numbers.end).zip(&mut records) {
                self.generate(name, number, record);
                let key = Some(&record.key[..]).filter(|key| !key.is_empty());
                let partition = key.map_or(number, |key| u64::from(murmur2(key) & 0x7fff_ffff)) % PARTITIONS;
                runs[partition as usize].push(ProducerRecord {
                    topic: &topic,
                    partition: Some(partition as i32),
                    timestamp_ms: Some(record.timestamp),
                    key,
                    value: Some(&record.value),
                    headers: &[],
                });
            }
            for run in &runs {
                pending.push(producer.send_all(run).await?.written());
            }
        }
        producer.flush().await;
        for written in pending {
            written.await?;
        }
        Ok(())
    }

    /// Reads the committed output of an application that has processed all of this workload.
    pub async fn check(&self, name: &str, config: ConsumerConfig) -> Result<(), BoxError> {
        if name == "join" {
            return self.check_join(config).await;
        }
        let mut counts = HashMap::new();
        self.read_output(config, &mut |key, value| {
            counts.insert(key.to_vec(), i64::from_be_bytes(value.try_into()?));
            Ok(())
        })
        .await?;
        let expected = match name {
            "final-count" => self.expected_final_counts(),
            _ => self.expected_counts(name == "windowed-count"),
        };
        if let Some((key, count)) = expected.iter().find(|(key, count)| counts.get(*key) != Some(count)) {
            return Err(format!("{} has the count {:?}, not {count}", key.escape_ascii(), counts.get(key)).into());
        }
        expect_count("keys", counts.len(), expected.len())
    }

    fn expected_final_counts(&self) -> HashMap<Vec<u8>, i64> {
        let windowed_key = |number| {
            let mut key = Vec::new();
            put_key(&mut key, number);
            key.extend(self.start_ms.to_be_bytes());
            key
        };
        (0..self.keys).map(|number| (windowed_key(number), 1)).collect()
    }

    fn expected_counts(&self, is_windowed: bool) -> HashMap<Vec<u8>, i64> {
        let (size, factor) = (WINDOW.as_millis() as i64, if is_windowed { 1 } else { WORDS_PER_LINE });
        let mut windows = BTreeMap::<Option<i64>, Vec<i64>>::new();
        for number in self.numbers.start * factor..self.numbers.end * factor {
            let start = is_windowed.then(|| self.timestamp(number) / size * size);
            windows.entry(start).or_insert_with(|| vec![0; self.keys as usize])[self.key(number) as usize] += 1;
        }
        let mut expected = HashMap::new();
        for (start, counts) in windows {
            for (number, count) in (0..).zip(counts).filter(|(_, count)| *count > 0) {
                let mut key = Vec::new();
                put_key(&mut key, number);
                key.extend(start.iter().flat_map(|start| start.to_be_bytes()));
                expected.insert(key, count);
            }
        }
        expected
    }

    /// Each event must have exactly one result, which is the event followed by the row of its key.
    async fn check_join(&self, config: ConsumerConfig) -> Result<(), BoxError> {
        let (mut seen, mut expected) = (vec![false; self.numbers.end as usize], Record::default());
        self.read_output(config, &mut |key, value| {
            let number: u64 = str::from_utf8(value.get(..DIGITS).unwrap_or(value))?.parse()?;
            self.generate("join", number, &mut expected);
            put_value(&mut expected.value, self.key(number), self.row_bytes);
            let is_new = self.numbers.contains(&number) && !std::mem::replace(&mut seen[number as usize], true);
            if !is_new || key != expected.key || value != expected.value {
                return Err(format!("the result of event {number} is repeated or wrong").into());
            }
            Ok(())
        })
        .await?;
        expect_count("results", seen.iter().filter(|seen| **seen).count(), self.numbers.clone().count())
    }

    async fn read_output(&self, config: ConsumerConfig, visit: &mut Visitor<'_>) -> Result<(), BoxError> {
        let mut consumer = Consumer::new(config.isolation_level(IsolationLevel::ReadCommitted))?;
        let topic = format!("{}.output", self.id);
        consumer.assign((0..PARTITIONS as i32).map(|partition| TopicPartition::new(topic.as_str(), partition)))?;
        let ends = consumer.end_offsets(consumer.assignment()).await?;
        loop {
            let positions = consumer.positions();
            if ends.iter().all(|(partition, end)| positions.get(partition).is_some_and(|it| it.offset >= *end)) {
                return Ok(());
            }
            for record in consumer.poll(Duration::from_millis(100)).await? {
                visit(record.key.as_deref().unwrap_or_default(), record.value.as_deref().unwrap_or_default())?;
            }
        }
    }
}

type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), BoxError> + 'a;

fn expect_count(what: &str, found: usize, expected: usize) -> Result<(), BoxError> {
    if found == expected { Ok(()) } else { Err(format!("the output has {found} {what}, not {expected}").into()) }
}

/// SplitMix64.
fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

fn put_key(out: &mut Vec<u8>, number: u64) {
    write!(out, "key{number}").expect("a vector accepts all writes");
}

/// Appends about `bytes` bytes: the number, and then random characters, which compress badly.
fn put_value(out: &mut Vec<u8>, number: u64, bytes: usize) {
    write!(out, "{number:0DIGITS$}").expect("a vector accepts all writes");
    for index in 0..bytes.saturating_sub(DIGITS) as u64 / 8 {
        let characters = (mix((number << 16) + index) & 0x3f3f_3f3f_3f3f_3f3f) + 0x3030_3030_3030_3030;
        out.extend_from_slice(&characters.to_le_bytes());
    }
}
