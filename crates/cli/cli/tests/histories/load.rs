//! All clients at work, and how they come to their end.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use runtime::Random;
use tokio::task::JoinHandle;

use crate::histories::PATIENCE;
use crate::histories::clients::{Clients, READERS};
use crate::histories::librdkafka::{Work, create_log};
use crate::histories::state;

/// What the clients know of the end. Clones are the same.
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
    /// What it is called when it does not end.
    name: String,
    /// Its transactional id, if it has one.
    id: Option<String>,
    task: JoinHandle<()>,
}

impl Worker {
    fn start(name: &str, work: impl Future<Output = ()> + Send + 'static) -> Worker {
        Worker { name: name.to_owned(), id: None, task: tokio::spawn(work) }
    }

    /// One that waits on a thread of its own.
    fn blocking(name: &str, work: impl FnOnce() + Send + 'static) -> Worker {
        Worker { name: name.to_owned(), id: None, task: tokio::task::spawn_blocking(work) }
    }

    /// One that is called by its transactional id.
    fn transactional(id: &str, work: impl Future<Output = ()> + Send + 'static) -> Worker {
        Worker { id: Some(id.to_owned()), ..Worker::start(id, work) }
    }
}

/// The load and its tasks.
pub struct Running {
    load: Load,
    clients: Clients,
    writers: Vec<Worker>,
    /// Those that come to their end when they have read everything.
    followers: Vec<Worker>,
}

impl Load {
    /// Shall nothing more be written?
    pub fn is_over(&self) -> bool {
        self.0.is_over.load(Ordering::SeqCst)
    }

    /// Has everything been written that ever will be?
    pub fn has_all(&self) -> bool {
        self.0.has_all.load(Ordering::SeqCst)
    }

    /// Has everybody had his time? Tasks are ended then; who works on a thread has to look.
    pub fn is_given_up(&self) -> bool {
        self.0.is_given_up.load(Ordering::SeqCst)
    }

    /// Somebody has got further with so many records.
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
    /// Lets everybody finish what was begun. Who does not come to his end is stopped, and named.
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

/// Waits as long as somebody ends or gets further.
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
        } else if since.elapsed() > PATIENCE {
            load.0.is_given_up.store(true, Ordering::SeqCst);
            return give_up(clients, workers).await;
        }
    }
}

async fn give_up(clients: &Clients, workers: Vec<Worker>) {
    let names: Vec<&String> = workers.iter().map(|worker| &worker.name).collect();
    let state = tokio::time::timeout(PATIENCE, state::tell(clients)).await;
    let state = state.unwrap_or_else(|_| "  the node does not answer".to_owned());
    clients.recorder.complain(format!("these clients do not come to their end: {names:?}\n{state}"));
    for Worker { id, task, .. } in workers {
        task.abort();
        let Some(id) = id else { continue };
        // What it has left open would keep everybody else from reading to the end.
        if tokio::time::timeout(PATIENCE, clients.transactional(&id)).await.is_err() {
            clients.recorder.complain(format!("nobody can take over the transactions of {id}"));
        }
    }
}
