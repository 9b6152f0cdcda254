//! The periodic checkpoints of one log directory. Each log gets one in every interval. With many busy logs they are
//! spread over the interval, because a burst of fsyncs delays appends.
//!
//! The interval is `log.flush.offset.checkpoint.interval.ms`, and a directory uses up to four threads. A changed log
//! takes one fsync, plus one each for new epochs and aborted transactions. Its indexes and a producer snapshot take
//! five more: after a roll, after 16 MiB, or in every eighth checkpoint after 256 KiB. The recovery points then go to
//! one file. Checkpoints are spread if more than 16 logs are busy.

use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_state::node::Node;
use storage::{Log, LogDirectory};
use tasks::TaskGroup;

/// Up to this many busy logs take their checkpoints together, at the end of the interval.
const MAX_BURST: usize = 16;
const MIN_STEP: Duration = Duration::from_millis(50);
/// Until the file has a log's new recovery point, a recovery may have to read its whole active segment.
const MAX_FILE_LAG: Duration = Duration::from_secs(1);

/// Checkpoints the logs of one directory in each `interval`. A checkpoint fsyncs a log and raises its recovery point,
/// the offset from which a recovery after a crash must read it. With many busy logs, the fsyncs are spread over the
/// interval. `group` runs the blocking work.
pub(super) async fn run(node: Arc<Node>, group: TaskGroup, directory: Arc<LogDirectory>, interval: Duration) {
    // A step checkpoints some logs, and with `writes_files` stores all recovery points in the directory's file. It logs
    // its own errors, so the result is an error only after a panic. The next round then tries again.
    let step = |logs: Vec<Arc<Log>>, writes_files: bool| {
        let node = node.clone();
        let directory = directory.clone();
        group.blocking(move || checkpoint(&node, &directory, &logs, writes_files))
    };

    loop {
        // The previous round has fsynced all logs, so they get a quarter of the interval to show which are being
        // written. The checkpoints take place in the rest, `span`.
        tasks::sleep(interval / 4).await;
        let began = tasks::now();
        let span = interval - interval / 4;
        let logs = logs_of(&node, &directory);
        // A log is busy if it has records that are not known to be fsynced.
        let busy = logs.iter().filter(|log| log.recovery_point() < log.log_end_offset()).count();
        // Weak references do not keep a deleted log open until its turn.
        let logs: Vec<Weak<Log>> = logs.into_iter().map(|log| Arc::downgrade(&log)).collect();

        if busy <= MAX_BURST {
            tasks::sleep(span).await;
            let writes_files = true;
            let _ = step(logs_of(&node, &directory), writes_files).await;
            continue;
        }

        let mut done = 0;
        let mut written_at = began;
        while done < logs.len() {
            tasks::sleep(MIN_STEP.max(span / logs.len() as u32)).await;
            // After a slow step, more logs are due. `raise_recovery_points` uses more threads for more logs, and so
            // catches up.
            let now = tasks::now();
            // The fraction of the logs that is due equals the fraction of the span that has passed. At least one more
            // is due.
            let due = (((now - began).div_duration_f64(span) * logs.len() as f64) as usize).clamp(done + 1, logs.len());

            let writes_files = due == logs.len() || now - written_at >= MAX_FILE_LAG;
            let next = logs[done..due].iter().filter_map(Weak::upgrade).collect();
            let _ = step(next, writes_files).await;
            done = due;
            written_at = if writes_files { now } else { written_at };
        }
    }
}

fn logs_of(node: &Node, directory: &Arc<LogDirectory>) -> Vec<Arc<Log>> {
    let grouped = node.directories.grouped(&node.all_partitions());
    grouped.into_iter().filter(|(other, _)| Arc::ptr_eq(other, directory)).flat_map(|(_, logs)| logs).collect()
}

/// Fsyncs `logs` and raises their recovery points. With `writes_files`, it also writes the recovery points of all logs
/// of the directory to its checkpoint file.
fn checkpoint(node: &Node, directory: &Arc<LogDirectory>, logs: &[Arc<Log>], writes_files: bool) {
    if directory.failure().is_some() {
        return;
    }
    let raised = directory.raise_recovery_points(logs);
    // A failed fsync does not skip the file, which still gets the recovery points that the other logs have reached.
    let written = if writes_files { directory.write_checkpoint(&logs_of(node, directory)) } else { Ok(()) };
    if let Err(error) = written.and(raised) {
        tracing::error!(directory = %directory.path().display(), %error, "cannot checkpoint the recovery points");
    }
}
