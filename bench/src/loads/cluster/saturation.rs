//! Counts leader changes while other threads keep every core and the disk busy. No node fails, so each is a false alarm.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;
use std::{hint, io, thread};

use super::producers::Client;
use super::{Leg, TOPIC_SETTINGS};
use crate::failure::{Failure, Within};
use crate::leg::Measurement;
use crate::machine;
use crate::raw::{cluster as requests, topics};
use crate::servers::cluster::NODE_IDS;

/// The load lasts this many timed runs, which is ten minutes by default.
const TIMED_RUNS: u32 = 120;
const THREADS_PER_CORE: usize = 2;
/// The disk load overwrites a file of this many blocks, with an fsync after each.
const BLOCKS: u64 = 16;
const BLOCK_BYTES: usize = 16 << 20;

/// Each node leads one partition, and a producer writes throughout.
pub fn run(leg: &Leg<'_>) -> Result<Measurement, Failure> {
    let [a, b, c] = NODE_IDS;
    let replicas: [&[i32]; 3] = [&[a, b, c], &[b, c, a], &[c, a, b]];
    topics::create_placed(&mut leg.cluster.connect(a)?, &leg.topic, &replicas, &TOPIC_SETTINGS)?;
    leg.await_full_isr()?;
    let mut producer = leg.start_producer(Client::Vltava)?;
    producer.await_ready()?;
    let before = epochs(leg)?;
    let duration = leg.duration * TIMED_RUNS;
    saturate(&leg.scratch.directory().join("disk-load"), Instant::now() + duration).within("the disk load")?;
    let records = producer.finish()?.records;
    let leader_changes = epochs(leg)? - before;
    leg.delete_topic(false)?;
    Ok(Measurement { seconds: duration.as_secs_f64(), records, leader_changes, ..Measurement::default() })
}

/// The sum of the leader epochs of the partitions and of the quorum.
fn epochs(leg: &Leg<'_>) -> Result<i32, Failure> {
    let mut connection = leg.cluster.connect(NODE_IDS[0])?;
    let (_, quorum) = requests::quorum_leader(&mut connection)?;
    Ok(quorum + requests::partitions(&mut connection, &leg.topic)?.iter().map(|it| it.leader_epoch).sum::<i32>())
}

fn saturate(path: &Path, until: Instant) -> io::Result<()> {
    let (file, block) = (File::create(path)?, vec![0x5a; BLOCK_BYTES]);
    thread::scope(|scope| {
        for _ in 0..machine::cpus() * THREADS_PER_CORE {
            scope.spawn(|| {
                while Instant::now() < until {
                    hint::spin_loop();
                }
            });
        }
        for index in (0..BLOCKS).cycle().take_while(|_| Instant::now() < until) {
            file.write_all_at(&block, index * BLOCK_BYTES as u64)?;
            file.sync_data()?;
        }
        fs::remove_file(path)
    })
}
