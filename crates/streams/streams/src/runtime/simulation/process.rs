//! A simulated process with its faults, its requests to the cluster, and its state directory.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::Random;
use tokio::time::{Instant, sleep, sleep_until};
use vltava_client::ClientConfig;

use super::cluster::Cluster;
use crate::StoreError;
use crate::runtime::storage::Database;
use crate::store::{Backend, MemoryBackend, Visitor, WriteBatch};

/// The random choices of a run, and how often each notable event has happened in it.
#[derive(Clone)]
pub struct Dice {
    random: Random,
    pub seen: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl Dice {
    pub fn new(seed: u64) -> Dice {
        Dice { random: Random::seeded(seed), seen: Arc::default() }
    }

    pub fn below(&self, limit: usize) -> usize {
        self.random.next_u64() as usize % limit
    }

    /// Returns a duration from 1 ms to `limit` milliseconds.
    pub fn millis(&self, limit: usize) -> Duration {
        Duration::from_millis(1 + self.below(limit) as u64)
    }

    pub fn note(&self, event: &'static str) {
        *self.seen.lock().entry(event).or_default() += 1;
    }
}

pub struct World {
    pub cluster: Mutex<Cluster>,
    pub dice: Dice,
    /// Until then, the brokers do nothing and every request fails.
    pub down_until: Mutex<Instant>,
    /// Until then, some responses are lost.
    pub lossy_until: Mutex<Instant>,
}

impl World {
    pub fn is_down(&self) -> bool {
        Instant::now() < *self.down_until.lock()
    }
}

/// The two kinds of traffic of a process. If only one is blocked, the process is a zombie or a member that hangs.
#[derive(Clone, Copy)]
pub enum Lane {
    Group,
    Data,
}

pub struct Process {
    pub world: Arc<World>,
    /// The number of requests, responses and store writes until the crash. At 0, the process is dead.
    steps_left: Mutex<usize>,
    blocked_until: Mutex<[Instant; 2]>,
}

thread_local! {
    /// The processes by `client.id`, which is how a client finds its own.
    static PROCESSES: RefCell<BTreeMap<String, Arc<Process>>> = RefCell::default();
}

impl Process {
    pub fn start(world: &Arc<World>, client: &ClientConfig) -> Arc<Process> {
        let steps_left = Mutex::new(usize::MAX);
        let blocked_until = Mutex::new([Instant::now(); 2]);
        let process = Arc::new(Process { world: world.clone(), steps_left, blocked_until });
        PROCESSES.with_borrow_mut(|all| all.insert(client.client_id.clone(), process.clone()));
        process
    }

    pub fn of(client: &ClientConfig) -> Arc<Process> {
        PROCESSES.with_borrow(|all| all[&client.client_id].clone())
    }

    pub fn crash_after(&self, steps: usize) {
        let mut left = self.steps_left.lock();
        *left = steps.min(*left);
    }

    pub fn is_dead(&self) -> bool {
        *self.steps_left.lock() == 0
    }

    fn step(&self) {
        let mut left = self.steps_left.lock();
        *left = left.saturating_sub(1);
    }

    pub fn block(&self, lane: Lane, duration: Duration) {
        self.blocked_until.lock()[lane as usize] = Instant::now() + duration;
    }

    /// Waits while the lane is blocked, and for ever after a crash.
    pub async fn unblocked(&self, lane: Lane) {
        let until = self.blocked_until.lock()[lane as usize];
        if until > Instant::now() {
            sleep_until(until).await;
        }
        if self.is_dead() {
            std::future::pending().await
        }
    }

    async fn transmit(&self, lane: Lane) {
        sleep(self.world.dice.millis(4)).await;
        self.step();
        self.unblocked(lane).await;
    }

    /// Sends a request. `None` is a timeout, after which the request may or may not have taken effect.
    pub async fn request<T>(&self, lane: Lane, apply: impl FnOnce(&mut Cluster) -> T) -> Option<T> {
        let World { cluster, dice, lossy_until, .. } = &*self.world;
        self.transmit(lane).await;
        let response = (!self.world.is_down()).then(|| apply(&mut cluster.lock()));
        self.transmit(lane).await;
        if response.is_none() || self.world.is_down() || (Instant::now() < *lossy_until.lock() && dice.below(6) == 0) {
            sleep(dice.millis(200)).await;
            return None;
        }
        response
    }

    /// Repeats a request until it returns a value.
    pub async fn retry<T>(&self, apply: impl Fn(&mut Cluster) -> Option<T>) -> T {
        loop {
            if let Some(Some(response)) = self.request(Lane::Data, &apply).await {
                return response;
            }
            sleep(self.world.dice.millis(40)).await;
        }
    }
}

/// A store and its partition.
type StoreName = (String, i32);
/// Entries and a changelog offset. `None` empties the store.
type Write = Option<(WriteBatch, Option<(i32, i64)>)>;

/// The writes to a state directory, in order. They are not flushed to disk, so a power cut loses the last ones.
pub type Journal = Arc<Mutex<Vec<(StoreName, Write)>>>;

/// A state directory while a process has it open.
pub struct Directory {
    pub journal: Journal,
    pub process: Arc<Process>,
}

impl Database for Directory {
    fn open(
        self: Arc<Self>,
        store: &str,
        partition: i32,
        _: [u8; 16],
        must_reset: bool,
    ) -> Result<Arc<dyn Backend>, StoreError> {
        let name = (store.to_owned(), partition);
        let mut content = MemoryBackend::default();
        if must_reset {
            self.journal.lock().push((name.clone(), None));
        }
        for (_, write) in self.journal.lock().iter().filter(|(written, _)| *written == name) {
            match write.clone() {
                Some((batch, offset)) => content.write(batch, offset)?,
                None => content = MemoryBackend::default(),
            }
        }
        Ok(Arc::new(Store { directory: self, name, content }))
    }

    fn corruption(&self) -> Option<&String> {
        None
    }
}

struct Store {
    directory: Arc<Directory>,
    name: StoreName,
    content: MemoryBackend,
}

impl Backend for Store {
    fn get(&self, key: &[u8], value: &mut Vec<u8>) -> Result<bool, StoreError> {
        self.content.get(key, value)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut Visitor<'_>) -> Result<(), StoreError> {
        self.content.scan(from, to, reverse, visit)
    }

    fn write(&self, batch: WriteBatch, offset: Option<(i32, i64)>) -> Result<(), StoreError> {
        let Directory { journal, process } = &*self.directory;
        process.step();
        if process.is_dead() {
            process.world.dice.note("a process crashed before a write to a store");
            let is_part = |(name, write): &(StoreName, _)| *name == self.name && matches!(write, Some((_, None)));
            if offset.is_some() && journal.lock().last().is_some_and(is_part) {
                process.world.dice.note("a process crashed in the middle of a store's commit");
            }
            return Err(StoreError::Backend("the process has crashed".into()));
        }
        journal.lock().push((self.name.clone(), Some((batch.clone(), offset))));
        self.content.write(batch, offset)
    }

    /// A few entries, so that crashes leave partial commits.
    fn preferred_write_bytes(&self) -> usize {
        300
    }

    fn offset(&self, partition: i32) -> Result<Option<i64>, StoreError> {
        self.content.offset(partition)
    }
}
