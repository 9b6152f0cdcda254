//! The CPU time of a round of the journal, which one thread runs for a whole log directory.
//!
//! Each log has one new batch in a round. That is the worst case: all new batches of a log make one entry, so a busier
//! log costs less for each. The wait for the device is left out, because a round has one fsync for any number of logs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use batch::ValidatedBatch;
use runtime::{Clock, Disk};
use rustix::time::{ClockId, clock_gettime};
use storage::{Append, Log, LogDirectory, sync_through_journal};
use types::{TopicPartition, Uuid};

use crate::failure::Failure;
use crate::loads::now_ms;
use crate::raw::produce::batch_of;

const LOGS: i32 = 256;
const ROUNDS: usize = 15;
const SMALL_VALUE_BYTES: usize = 100;
const LARGE_VALUE_BYTES: usize = 16 * 1024;
/// The default of `vltava.log.journal.bytes`. All rounds fit into one of its two files.
const JOURNAL_BYTES: u64 = 256 << 20;
const CLUSTER_ID: &str = "bench";

/// The time that only one thread of a directory can spend.
pub struct Cost {
    /// For each batch, apart from its bytes.
    pub ns_per_batch: f64,
    /// For each byte of a batch.
    pub ns_per_byte: f64,
}

/// Writes about 130 MB below `directory`, which the caller removes.
pub fn measure(directory: &Path) -> Result<Cost, Failure> {
    let disk = Disk::os();
    let path = directory.join("journal");
    LogDirectory::format(&disk, &path, CLUSTER_ID, 1)?;
    let directory = LogDirectory::open(&disk, &path, CLUSTER_ID, 1, Clock::system())?;
    directory.load(&|_| Arc::default(), 1)?;
    directory.enable_journal(JOURNAL_BYTES);

    let create = |number| directory.create_log(TopicPartition::new("t", number), Uuid::ZERO, Arc::default());
    let logs: Vec<_> = (0..LOGS).map(create).collect();

    // A log joins the journal with its first fsync after a round has asked for it.
    append_to_each(&logs, SMALL_VALUE_BYTES)?;
    drop(sync_through_journal(&logs));
    logs.iter().try_for_each(|log| log.sync().map(drop))?;

    let (small_ns, small_bytes) = median_per_batch(&logs, SMALL_VALUE_BYTES)?;
    let (large_ns, large_bytes) = median_per_batch(&logs, LARGE_VALUE_BYTES)?;
    let ns_per_byte = (large_ns - small_ns) / (large_bytes - small_bytes);
    Ok(Cost { ns_per_batch: small_ns - small_bytes * ns_per_byte, ns_per_byte })
}

/// The nanoseconds for each batch in the median round, and the size of a batch.
fn median_per_batch(logs: &[Arc<Log>], value_bytes: usize) -> Result<(f64, f64), Failure> {
    let mut times = Vec::with_capacity(ROUNDS);
    let mut batch_bytes = 0;
    for _ in 0..ROUNDS {
        batch_bytes = append_to_each(logs, value_bytes)?;

        let before = thread_cpu_time();
        let round = sync_through_journal(logs);
        times.push(thread_cpu_time().saturating_sub(before));
        if round.is_durable.contains(&false) {
            return Err(Failure::new("a round has left out a log; is the disk smaller than 8 GB, or nearly full?"));
        }
    }

    times.sort_unstable();
    Ok((times[ROUNDS / 2].as_nanos() as f64 / logs.len() as f64, batch_bytes as f64))
}

/// Appends a batch of one record to each log. Returns its size.
fn append_to_each(logs: &[Arc<Log>], value_bytes: usize) -> Result<usize, Failure> {
    let batch = ValidatedBatch::trusted(&batch_of(1, value_bytes, now_ms())?)?;
    for log in logs {
        log.append(Append::from_client(batch.clone(), 0))?;
    }
    Ok(batch.size())
}

fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
