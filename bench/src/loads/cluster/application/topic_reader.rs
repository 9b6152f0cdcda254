//! `TopicReader`: a raw consumer of all partitions of the application's topic. It checks every CRC and offset.

use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use batch::BatchView;

use super::Leg;
use crate::failure::{Failure, Within};
use crate::raw::fetch::FetchFrame;
use crate::servers::Server;
use crate::servers::cluster::NODE_IDS;

/// A consumer's default `max.partition.fetch.bytes`.
const FETCH_BYTES: i32 = 1 << 20;
const PARTITION_TIMEOUT: Duration = Duration::from_secs(120);

/// The consumer.
pub struct TopicReader<'a> {
    leg: &'a Leg<'a>,
    /// The next offset of each partition.
    offsets: Vec<i64>,
}

/// What was read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// The batches.
    pub batches: u64,
    /// Their records.
    pub records: u64,
    /// Their size.
    pub bytes: u64,
}

impl<'a> TopicReader<'a> {
    /// Starts at the high watermarks of a topic that is not being written.
    pub fn at_end(leg: &'a Leg<'a>, partitions: i32) -> Result<TopicReader<'a>, Failure> {
        let mut reader = TopicReader { leg, offsets: vec![0; partitions as usize] };
        for partition in 0..reader.offsets.len() {
            // Retention may have deleted offset 0.
            reader.offsets[partition] = *reader.segments(reader.leader(partition), partition)?.end();
        }
        reader.catch_up(|_, _| ())?;
        Ok(reader)
    }

    /// Reads one partition after the other up to its high watermark, and passes on each batch with its partition.
    pub fn catch_up(&mut self, mut visit: impl FnMut(usize, &BatchView<'_>)) -> Result<Totals, Failure> {
        let mut totals = Totals::default();
        for partition in 0..self.offsets.len() {
            let read = self.read_partition(partition, |batch| {
                totals.batches += 1;
                totals.records += batch.count() as u64;
                totals.bytes += batch.bytes().len() as u64;
                visit(partition, batch);
            });
            read.within(format!("reading partition {partition}"))?;
        }
        Ok(totals)
    }

    /// The directories of the replicas that it reads.
    pub fn directories(&self) -> impl Iterator<Item = PathBuf> {
        (0..self.offsets.len()).map(|partition| self.directory(self.leader(partition), partition))
    }

    /// The number of records that no replica has any more.
    pub fn deleted_records(&self) -> Result<u64, Failure> {
        let mut records = 0;
        for partition in 0..self.offsets.len() {
            let mut first_offset = i64::MAX;
            for node in self.leg.cluster.nodes() {
                first_offset = first_offset.min(*self.segments(node, partition)?.start());
            }
            records += first_offset as u64;
        }
        Ok(records)
    }

    fn read_partition(&mut self, partition: usize, mut visit: impl FnMut(&BatchView<'_>)) -> Result<(), Failure> {
        let mut connection = self.leader(partition).connect()?;
        let mut fetch = FetchFrame::new(&self.leg.topic, partition as i32, FETCH_BYTES)?;
        let next = &mut self.offsets[partition];

        let begin = Instant::now();
        while begin.elapsed() < PARTITION_TIMEOUT {
            let fetched = fetch.ask(&mut connection, *next)?;
            for batch in fetched.batches() {
                let batch = batch?;
                batch.check_crc()?;
                if batch.base_offset() != *next {
                    return Err(Failure::new(format!("a batch begins at {} instead of {next}", batch.base_offset())));
                }
                *next = batch.next_offset();
                visit(&batch);
            }
            if *next >= fetched.high_watermark {
                return Ok(());
            }
        }
        Err(Failure::new(format!("the high watermark was not reached in {} s", PARTITION_TIMEOUT.as_secs())))
    }

    /// The preferred leader. The number of partitions must be a multiple of three.
    fn leader(&self, partition: usize) -> &'a Server {
        self.leg.cluster.node(NODE_IDS[partition * NODE_IDS.len() / self.offsets.len()])
    }

    fn directory(&self, node: &Server, partition: usize) -> PathBuf {
        node.data().join(format!("{}-{partition}", self.leg.topic))
    }

    /// The base offsets of a replica's oldest and newest segments.
    fn segments(&self, node: &Server, partition: usize) -> Result<RangeInclusive<i64>, Failure> {
        let directory = self.directory(node, partition);
        let names = fs::read_dir(&directory).within(directory.display())?.flatten().map(|entry| entry.file_name());
        let offsets: Vec<i64> = names.filter_map(|name| name.to_str()?.strip_suffix(".log")?.parse().ok()).collect();
        let range = offsets.iter().min().zip(offsets.iter().max()).map(|(&oldest, &newest)| oldest..=newest);
        range.ok_or_else(|| Failure::new(format!("{} has no segment", directory.display())))
    }
}
