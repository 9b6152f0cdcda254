//! `Runtimes`: the worker threads of a node, divided among several tokio runtimes.
//!
//! One thread at a time polls a runtime's sockets, and one lock guards its timers. This limits a runtime's request
//! rate, regardless of its number of workers. A large node therefore has several runtimes, and distributes its
//! connections over them. The node starts on the first runtime, and all other tasks stay on the runtime that spawns
//! them.
//!
//! The split has a price. A Produce request involves several connections on its leader, and each runtime that has one
//! of them must wake a thread. So a runtime is as large as its limits allow.
//!
//! The functions of this module also work on a runtime that was built elsewhere, and treat it as the node's only
//! runtime.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

use super::watchdog::{Watchdog, Writes};
use super::{build_single, builder_for, default_workers};
use crate::host::raise_open_file_limit;

/// From this many workers on, disk writes never occupy all workers of a node's only runtime. On a smaller node, all
/// workers often write at once, and a handoff for the last would cost too much. A handoff moves a worker's other tasks
/// to another thread before the write.
const MIN_WORKERS_TO_SPARE_ONE: usize = 8;
/// A runtime holds four file descriptors. Together, the runtimes take at most 1/64 of the open file limit.
const OPEN_FILES_PER_RUNTIME: u64 = 256;
/// tokio's default limit on blocking threads. The first runtime runs the background work and keeps the full limit. Each
/// other runtime gets this limit divided by the number of runtimes.
const BLOCKING_THREADS: usize = 512;
const MIN_BLOCKING_THREADS: usize = 64;
/// 2³² divided by the golden ratio.
const GOLDEN_STEP: u32 = 0x9E37_79B9;

/// The nodes of this process that have several runtimes. A thread finds its node by the id of its current runtime.
static NODES: Mutex<Vec<Weak<Handles>>> = Mutex::new(Vec::new());

#[derive(Debug)]
struct Handles {
    all: Vec<Handle>,
    /// The number of connections that have been assigned to a runtime. It wraps around.
    assigned: AtomicU32,
}

/// Owns the runtimes of a node. Like a single runtime, it must not be dropped in async code.
#[derive(Debug)]
pub struct Runtimes {
    first: Runtime,
    others: Vec<Runtime>,
    /// Keeps the entry in [`NODES`] alive.
    _handles: Option<Arc<Handles>>,
    _watchdog: Watchdog,
}

impl Runtimes {
    /// Starts the workers that [`super::serving_threads`] would start, with one runtime for every `per_runtime` of them.
    ///
    /// `poll` is the longest time for which an idle worker busy-polls, and zero disables that. With busy polling there
    /// is only one runtime, because each runtime would need its own core to poll.
    pub fn start(name: &str, max_workers: usize, per_runtime: usize, poll: Duration) -> io::Result<Runtimes> {
        let workers = match std::env::var_os("TOKIO_WORKER_THREADS") {
            // With one runtime, tokio reads the variable too, and reports an invalid value.
            Some(value) => value.to_str().and_then(|text| text.parse().ok()).unwrap_or(1),
            None => default_workers(max_workers),
        };
        let count = runtime_count(workers, per_runtime, raise_open_file_limit());
        let is_polling = cfg!(target_os = "linux") && !poll.is_zero();

        if count == 1 || is_polling {
            // `builder_for` derives the same number of workers from `max_workers` and the environment.
            return Runtimes::start_single(builder_for(max_workers), name, workers, poll);
        }
        Runtimes::start_multiple(name, workers, count)
    }

    /// Starts the runtime of a builder that has this many workers.
    fn start_single(mut builder: Builder, name: &str, workers: usize, poll: Duration) -> io::Result<Runtimes> {
        // `Writes` counts the disk writes that occupy workers. The watchdog wakes another worker if one of them blocks.
        let writes = Writes::of(&mut builder, max_writers(workers));
        let first = build_single(builder, name, poll)?;
        let _watchdog = Watchdog::start(vec![(first.handle().clone(), writes)])?;
        Ok(Runtimes { first, others: Vec::new(), _handles: None, _watchdog })
    }

    /// Starts `count` runtimes with `workers` threads in total, regardless of the machine's number of cores.
    pub fn start_multiple(name: &str, workers: usize, count: usize) -> io::Result<Runtimes> {
        assert!((2..=workers).contains(&count), "{count} runtimes for {workers} workers");

        let mut watched = Vec::new();
        let mut build = |index: usize| {
            // The first runtimes each get one worker of the remainder.
            let own_workers = workers / count + usize::from(index < workers % count);
            let mut builder = Builder::new_multi_thread();
            builder.enable_all().thread_name(name);
            builder.worker_threads(own_workers);
            if index > 0 {
                builder.thread_name(format!("{name}-{index}"));
                builder.max_blocking_threads((BLOCKING_THREADS / count).max(MIN_BLOCKING_THREADS));
            }
            // `Writes` limits how many workers are in a disk write at once, and a further write needs a handoff. The
            // workers of other runtimes cannot help this one, so the limit leaves one of its own free.
            let writes = Writes::of(&mut builder, own_workers - 1);
            builder.build().inspect(|runtime| watched.push((runtime.handle().clone(), writes)))
        };
        let first = build(0)?;
        let others = (1..count).map(build).collect::<io::Result<Vec<_>>>()?;
        // The watchdog is a thread that wakes another worker if a write blocks the one that polled the sockets.
        let _watchdog = Watchdog::start(watched)?;

        // Register the node, so that `current_node` finds it from each of its runtimes.
        let all = std::iter::once(&first).chain(&others).map(|runtime| runtime.handle().clone()).collect();
        let handles = Arc::new(Handles { all, assigned: AtomicU32::new(0) });
        let mut nodes = NODES.lock();
        nodes.retain(|node| node.strong_count() > 0);
        nodes.push(Arc::downgrade(&handles));

        Ok(Runtimes { first, others, _handles: Some(handles), _watchdog })
    }

    /// Runs a future on this thread. Its tasks run on the first runtime.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.first.block_on(future)
    }

    /// Drops the tasks of all runtimes, and waits at most `timeout` in total for their threads.
    pub fn shutdown_timeout(self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        // The first runtime stops last, because connections depend on its background tasks.
        for runtime in self.others.into_iter().chain([self.first]) {
            runtime.shutdown_timeout(deadline.saturating_duration_since(Instant::now()));
        }
    }
}

/// The runtime for a new connection of the caller's node. `None` if the node has only one runtime.
pub fn next_runtime() -> Option<Handle> {
    let node = current_node()?;
    let number = node.assigned.fetch_add(1, Ordering::Relaxed);
    Some(node.all[runtime_index(number, node.all.len())].clone())
}

/// All runtimes of the caller's node. Empty outside a runtime.
pub fn all_runtimes() -> Vec<Handle> {
    match current_node() {
        Some(node) => node.all.clone(),
        None => Handle::try_current().into_iter().collect(),
    }
}

/// The number of worker threads in all runtimes of the caller's node, or 1 outside a runtime.
pub fn worker_count() -> usize {
    all_runtimes().iter().map(|runtime| runtime.metrics().num_workers()).sum::<usize>().max(1)
}

/// The runtimes of the caller's node. `None` outside a runtime, and on a node that has only one.
fn current_node() -> Option<Arc<Handles>> {
    let current = Handle::try_current().ok()?.id();
    let nodes = NODES.lock();
    nodes.iter().filter_map(Weak::upgrade).find(|node| node.all.iter().any(|runtime| runtime.id() == current))
}

/// The most workers of a node's only runtime that write at once.
fn max_writers(workers: usize) -> usize {
    if workers >= MIN_WORKERS_TO_SPARE_ONE { workers - 1 } else { usize::MAX }
}

/// One runtime for every `per_runtime` workers, as far as the open file limit allows, and at least one.
fn runtime_count(workers: usize, per_runtime: usize, open_file_limit: u64) -> usize {
    let max_by_file_limit = usize::try_from(open_file_limit / OPEN_FILES_PER_RUNTIME).unwrap_or(usize::MAX);
    (workers / per_runtime.max(1)).min(max_by_file_limit).max(1)
}

/// Fibonacci hashing, which also spreads every second or third connection evenly. Round robin would not: if each client
/// opens a bootstrap connection and then a busy one, half of the runtimes would get all the busy ones.
fn runtime_index(number: u32, count: usize) -> usize {
    // `fraction` is a fixed-point number from 0 to 1 with 32 bits, which the multiplication scales to an index.
    let fraction = u64::from(number.wrapping_mul(GOLDEN_STEP));
    ((fraction * count as u64) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn runtime_count_depends_on_workers_and_the_open_file_limit() {
        let counts = [0, 1, 2, 16, 31, 32, 64].map(|workers| runtime_count(workers, 16, u64::MAX));
        assert_eq!(counts, [1, 1, 1, 1, 1, 2, 4]);
        let counts = [0, 1, 2, 7, 8, 11, 16, 64].map(|workers| runtime_count(workers, 4, u64::MAX));
        assert_eq!(counts, [1, 1, 1, 1, 2, 2, 4, 16]);
        assert_eq!([0, 256, 1024, 4096].map(|limit| runtime_count(64, 4, limit)), [1, 1, 4, 16]);
    }

    #[test]
    fn busy_connections_are_spread_evenly_if_each_client_opens_several() {
        for count in 2..=16 {
            for per_client in 1..=6 {
                let mut busy = vec![0; count];
                for client in 0..100 * count as u32 {
                    busy[runtime_index(client * per_client, count)] += 1;
                }
                assert!(busy.iter().all(|it| (95..=105).contains(it)), "{per_client} for each client: {busy:?}");
            }
        }
    }

    #[test]
    fn every_runtime_gets_tasks_and_reports_the_worker_count_of_its_node() {
        let runtimes = Runtimes::start_multiple("test", 7, 3).unwrap();
        let _other_node = Runtimes::start_multiple("other", 2, 2).unwrap();

        let mut used = HashSet::new();
        runtimes.block_on(async {
            for _ in 0..12 {
                let task = next_runtime().unwrap().spawn(async { (Handle::current().id(), worker_count()) });
                let (id, workers) = task.await.unwrap();
                assert_eq!(workers, 7);
                used.insert(id);
            }
        });
        assert_eq!(used.len(), 3);

        let unrelated = Builder::new_multi_thread().worker_threads(2).build().unwrap();
        assert!(unrelated.block_on(async { next_runtime() }).is_none());
        assert_eq!(unrelated.block_on(async { worker_count() }), 2);
        assert_eq!(worker_count(), 1);
    }

    /// Blocks `writers` tasks in a write, after the runtime's driver has woken them. A later timer must still expire.
    fn runs_a_timer_during_blocked_writes(runtime: &Handle, writers: usize) {
        let disk = Arc::new(Mutex::new(()));
        let stall = disk.lock();
        let (events, received) = std::sync::mpsc::channel();
        let (blocked, all_blocked) = std::sync::mpsc::channel();
        for _ in 0..writers {
            let disk = disk.clone();
            let blocked = blocked.clone();
            runtime.spawn(async move {
                tokio::time::sleep(Duration::from_millis(20)).await;
                crate::watch_write(|| {
                    blocked.send(()).unwrap();
                    drop(disk.lock());
                });
            });
        }
        (0..writers).for_each(|_| all_blocked.recv_timeout(Duration::from_secs(90)).expect("every write begins"));

        // This thread registers the timer, so no task is spawned that would wake a worker.
        struct Report(std::sync::mpsc::Sender<()>);
        impl std::task::Wake for Report {
            fn wake(self: Arc<Self>) {
                self.0.send(()).unwrap();
            }
        }
        let _entered = runtime.enter();
        let waker = Arc::new(Report(events)).into();
        let timer = std::pin::pin!(tokio::time::sleep(Duration::from_millis(20)));
        if timer.poll(&mut std::task::Context::from_waker(&waker)).is_pending() {
            received.recv_timeout(Duration::from_secs(90)).expect("a worker polls the driver");
        }
        drop(stall);
    }

    #[test]
    fn blocked_writes_stop_no_runtime() {
        let runtimes = Runtimes::start_multiple("test", 8, 2).unwrap();
        for runtime in runtimes.block_on(async { all_runtimes() }) {
            runs_a_timer_during_blocked_writes(&runtime, 1);
            runs_a_timer_during_blocked_writes(&runtime, 12);
        }
    }

    #[test]
    fn blocked_writes_do_not_stop_the_only_runtime_of_a_large_node() {
        for workers in [8, 16] {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(workers);
            let runtimes = Runtimes::start_single(builder, "test", workers, Duration::ZERO).unwrap();
            runs_a_timer_during_blocked_writes(runtimes.first.handle(), 3 * workers);
        }
    }

    #[test]
    fn shutdown_drops_the_tasks_of_every_runtime() {
        let runtimes = Runtimes::start_multiple("test", 3, 3).unwrap();
        let mut receivers = Vec::new();
        for runtime in runtimes.block_on(async { all_runtimes() }) {
            let (mut sender, receiver) = oneshot::channel::<()>();
            runtime.spawn(async move { sender.closed().await });
            receivers.push(receiver);
            // The worker has started when this returns.
            runtimes.block_on(runtime.spawn(async {})).unwrap();
        }

        runtimes.shutdown_timeout(Duration::from_secs(600));
        let results: Vec<_> = receivers.iter_mut().map(oneshot::Receiver::try_recv).collect();
        assert_eq!(results, vec![Err(oneshot::error::TryRecvError::Closed); 3]);
    }
}
