//! Starts all clients, and ends them in order.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use runtime::Random;
use tokio::task::JoinHandle;

use crate::histories::PROGRESS_TIMEOUT;
use crate::histories::clients::{Clients, READERS};
use crate::histories::librdkafka::{Work, create_log};
use crate::histories::state;

/// The progress of the shutdown, as the clients see it. Clones share the state.
#[derive(Clone, Default)]
pub struct Load(Arc<Shared>);

#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    has_all: AtomicBool,
    is_given_up: AtomicBool,
    progress: AtomicUsize,
}

/// A client's task.
struct Worker {
    /// Its name in the report if it does not end.
    name: String,
    /// Its transactional id, if it has one.
    id: Option<String>,
    task: JoinHandle<()>,
}

impl Worker {
    fn start(name: &str, work: impl Future<Output = ()> + Send + 'static) -> Worker {
        Worker { name: name.to_owned(), id: None, task: tokio::spawn(work) }
    }

    /// A worker on a blocking thread of its own.
    fn blocking(name: &str, work: impl FnOnce() + Send + 'static) -> Worker {
        Worker { name: name.to_owned(), id: None, task: tokio::task::spawn_blocking(work) }
    }

    /// A worker that is named after its transactional id.
    fn transactional(id: &str, work: impl Future<Output = ()> + Send + 'static) -> Worker {
        Worker { id: Some(id.to_owned()), ..Worker::start(id, work) }
    }
}

/// The load and its tasks.
pub struct Running {
    load: Load,
    clients: Clients,
    writers: Vec<Worker>,
    /// The workers that end when they have read everything.
    followers: Vec<Worker>,
}

impl Load {
    /// Whether the writers must stop.
    pub fn is_over(&self) -> bool {
        self.0.is_over.load(Ordering::SeqCst)
    }

    /// Whether all writes have ended.
    pub fn has_all(&self) -> bool {
        self.0.has_all.load(Ordering::SeqCst)
    }

    /// Whether the time for finishing is over. Tasks are then aborted, but a worker on a thread must check this.
    pub fn is_given_up(&self) -> bool {
        self.0.is_given_up.load(Ordering::SeqCst)
    }

    /// Records that a client has processed this many records.
    pub fn note_progress(&self, records: usize) {
        self.0.progress.fetch_add(records, Ordering::SeqCst);
    }

    /// Starts this project's clients and, where there is a Python that has them, those of librdkafka.
    pub fn start(clients: &Clients, seed: u64, python: Option<&Path>) -> Running {
        let load = Load::default();
        let random = |number: u64| Random::seeded(seed ^ (number << 32));
        let mut writers = Vec::new();
        for number in 0..2 {
            let writing = clients.clone().write(load.clone(), random(number));
            writers.push(Worker::start(&format!("idempotent-{number}"), writing));
            let id = format!("writer-{number}");
            let writing = clients.clone().transact(load.clone(), id.clone(), random(10 + number));
            writers.push(Worker::transactional(&id, writing));
        }
        for stays in [2, 3_600] {
            let reading = clients.clone().share(load.clone(), READERS, Duration::from_secs(stays));
            writers.push(Worker::start(&format!("reader for {stays} s"), reading));
        }
        let mut followers = vec![Worker::start("follower", clients.clone().follow(load.clone()))];
        for number in 0..2 {
            let id = format!("copier-{number}");
            let copying = clients.clone().copy(load.clone(), id.clone(), random(20 + number));
            followers.push(Worker::transactional(&id, copying));
        }
        if let Some(python) = python {
            let log = create_log(seed);
            let work = |number| {
                let (clients, load, python) = (clients.clone(), load.clone(), python.to_owned());
                Work { clients, load, random: random(number), python, log: log.clone() }
            };
            let [writing, transacting, sharing, copying] = [30, 31, 32, 33].map(work);
            writers.push(Worker::blocking("librdkafka-idempotent", || writing.write()));
            writers.push(Worker::blocking("librdkafka-writer", || transacting.transact("librdkafka-writer")));
            writers.push(Worker::blocking("librdkafka-reader", || sharing.share()));
            followers.push(Worker::blocking("librdkafka-copier", || copying.copy("librdkafka-copier")));
        }
        Running { load, clients: clients.clone(), writers, followers }
    }
}

impl Running {
    /// Lets all clients finish their operations. One that does not end is stopped and reported.
    pub async fn finish(mut self) {
        self.load.0.is_over.store(true, Ordering::SeqCst);
        end_all(&self.load, &self.clients, std::mem::take(&mut self.writers)).await;
        self.load.0.has_all.store(true, Ordering::SeqCst);
        end_all(&self.load, &self.clients, std::mem::take(&mut self.followers)).await;
    }
}

impl Drop for Running {
    /// A test that fails ends its tasks, but waits for its threads.
    fn drop(&mut self) {
        self.load.0.is_over.store(true, Ordering::SeqCst);
        self.load.0.is_given_up.store(true, Ordering::SeqCst);
    }
}

/// Waits as long as any worker ends or makes progress.
async fn end_all(load: &Load, clients: &Clients, mut workers: Vec<Worker>) {
    let (mut known, mut since) = (0, tokio::time::Instant::now());
    while !workers.is_empty() {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let (ended, left) = workers.into_iter().partition(|worker| worker.task.is_finished());
        workers = left;
        for Worker { name, task, .. } in ended {
            task.await.unwrap_or_else(|error| panic!("{name}: {error}"));
            load.note_progress(1);
        }
        let progress = load.0.progress.load(Ordering::SeqCst);
        if progress != known {
            (known, since) = (progress, tokio::time::Instant::now());
        } else if since.elapsed() > PROGRESS_TIMEOUT {
            load.0.is_given_up.store(true, Ordering::SeqCst);
            return give_up(clients, workers).await;
        }
    }
}

async fn give_up(clients: &Clients, workers: Vec<Worker>) {
    let names: Vec<&String> = workers.iter().map(|worker| &worker.name).collect();
    let state = tokio::time::timeout(PROGRESS_TIMEOUT, state::tell(clients)).await;
    let state = state.unwrap_or_else(|_| "  the node does not answer".to_owned());
    clients.recorder.complain(format!("these clients do not come to their end: {names:?}\n{state}"));
    for Worker { id, task, .. } in workers {
        task.abort();
        let Some(id) = id else { continue };
        // Its open transaction would keep all other clients from reading to the end.
        if tokio::time::timeout(PROGRESS_TIMEOUT, clients.transactional(&id)).await.is_err() {
            clients.recorder.complain(format!("nobody can take over the transactions of {id}"));
        }
    }
}
