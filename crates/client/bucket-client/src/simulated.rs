//! A bucket in memory whose delays and faults follow a seed.
//!
//! A request takes effect halfway through its delay. It uses no thread and no clock but the caller's `sleep`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use runtime::Random;

use crate::client::invalid_name;
use crate::error::check_size;
use crate::monitor::Operation;
use crate::{Backend, ErrorKind, Object, Result, Stats, Store, StoreError, is_valid_name};

const STALL_FACTOR: u32 = 20;
/// Each request applies a late write with this probability, per mille.
const LATE_WRITE_ARRIVES: u32 = 200;

/// The delays of a simulated store, and the probability of each fault per mille.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The duration of a write.
    pub put_delay: Duration,
    /// The duration of other requests.
    pub get_delay: Duration,
    /// The longest random addition to both.
    pub jitter: Duration,
    /// The request fails without effect.
    pub fail: u32,
    /// The request takes 20 times as long.
    pub stall: u32,
    /// The request takes effect but fails.
    pub lose_response: u32,
    /// A write fails, and takes effect some requests later.
    pub late_write: u32,
    /// The body of a response ends early, which the client detects.
    pub truncate: u32,
    /// One bit of a response's body is wrong, which the client does not detect.
    pub corrupt: u32,
}

impl Faults {
    /// No delays and no faults.
    pub fn none() -> Faults {
        Faults::default()
    }

    /// The typical delays of S3, without faults.
    pub fn latency() -> Faults {
        Faults { put_delay: Duration::from_millis(100), get_delay: Duration::from_millis(50), ..Faults::none() }
    }

    /// Delays and every fault.
    pub fn all() -> Faults {
        let delays = Faults { jitter: Duration::from_millis(100), ..Faults::latency() };
        Faults { fail: 30, stall: 10, lose_response: 20, late_write: 10, truncate: 10, corrupt: 10, ..delays }
    }
}

/// A simulated bucket. Clones share it.
#[derive(Clone)]
pub struct Simulated {
    bucket: Arc<Mutex<Bucket>>,
    random: Random,
    sleep: Arc<dyn Fn(Duration) -> BoxFuture<'static, ()> + Send + Sync>,
}

#[derive(Default)]
struct Bucket {
    url: Option<&'static str>,
    objects: BTreeMap<String, Bytes>,
    /// Writes that were reported as failed, and may still take effect.
    late_writes: Vec<Write>,
    faults: Faults,
    is_down: bool,
    /// The ids of the clients that have an outage.
    unreachable: BTreeSet<i32>,
    denies_write: Option<fn(i32, &str, usize) -> bool>,
    stats: Stats,
}

struct Write {
    name: String,
    content: Bytes,
    only_if_absent: bool,
}

impl Bucket {
    fn apply(&mut self, write: Write) -> Result<()> {
        if write.only_if_absent && self.objects.contains_key(&write.name) {
            return Err(StoreError::new(ErrorKind::AlreadyExists, format!("{} already exists", write.name)));
        }
        self.stats.put_bytes += write.content.len() as u64;
        self.objects.insert(write.name, write.content);
        Ok(())
    }

    fn find(&self, name: &str) -> Result<&Bytes> {
        self.objects.get(name).ok_or_else(|| StoreError::new(ErrorKind::NotFound, format!("{name} does not exist")))
    }
}

impl Simulated {
    /// An empty bucket without faults. `sleep` waits for a delay, in real or virtual time.
    pub fn new<F>(seed: u64, sleep: impl Fn(Duration) -> F + Send + Sync + 'static) -> Simulated
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let sleep = Arc::new(move |delay| sleep(delay).boxed());
        Simulated { bucket: Arc::default(), random: Random::seeded(seed), sleep }
    }

    /// A bucket that skips all delays.
    pub fn instant() -> Simulated {
        Simulated::new(0, |_| async {})
    }

    /// A client with the id -1.
    pub fn store(&self) -> Store {
        self.store_for(-1)
    }

    /// A client that [`Simulated::set_reachable`] can disconnect.
    pub fn store_for(&self, client: i32) -> Store {
        Store { backend: Backend::Simulated(Client { store: self.clone(), id: client }), monitor: Arc::default() }
    }

    /// Starts or ends an outage for one client.
    pub fn set_reachable(&self, client: i32, is_reachable: bool) {
        let mut bucket = self.bucket.lock();
        if is_reachable {
            bucket.unreachable.remove(&client);
        } else {
            bucket.unreachable.insert(client);
        }
    }

    /// Starts or ends an outage for all clients.
    pub fn set_available(&self, is_available: bool) {
        self.bucket.lock().is_down = !is_available;
    }

    /// Denies the writes for which `rule` holds. It gets the client, the object's name and its size.
    pub fn deny_writes(&self, rule: fn(i32, &str, usize) -> bool) {
        self.bucket.lock().denies_write = Some(rule);
    }

    /// Changes the URL that its clients report.
    pub fn set_url(&self, url: &'static str) {
        self.bucket.lock().url = Some(url);
    }

    /// Replaces the delays and faults.
    pub fn set_faults(&self, faults: Faults) {
        self.bucket.lock().faults = faults;
    }

    /// The bucket's content.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.bucket.lock().objects.clone()
    }

    /// Writes an object without a request.
    pub fn insert(&self, name: impl AsRef<str>, content: Bytes) {
        self.bucket.lock().objects.insert(name.as_ref().to_owned(), content);
    }

    /// Deletes an object without a request.
    pub fn remove(&self, name: impl AsRef<str>) {
        self.bucket.lock().objects.remove(name.as_ref());
    }

    /// The requests of all clients.
    pub fn stats(&self) -> Stats {
        self.bucket.lock().stats
    }

    fn happens(&self, per_mille: u32) -> bool {
        self.below(1000) < per_mille as usize
    }

    /// A random number below `limit`.
    fn below(&self, limit: usize) -> usize {
        (self.random.next_u64() % limit as u64) as usize
    }
}

impl fmt::Debug for Simulated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulated").finish_non_exhaustive()
    }
}

#[derive(Clone)]
pub(crate) struct Client {
    store: Simulated,
    id: i32,
}

impl Client {
    pub(crate) fn url(&self) -> &'static str {
        self.store.bucket.lock().url.unwrap_or("file:///simulated")
    }

    /// Simulates one request: half of its delay, its `effect` on the bucket, and the other half.
    async fn request<T>(&self, operation: Operation, effect: impl FnOnce(&mut Bucket) -> Result<T>) -> Result<T> {
        let store = &self.store;
        let faults = store.bucket.lock().faults;
        let delay = if operation == Operation::Put { faults.put_delay } else { faults.get_delay };
        // The jitter is a random fraction of its maximum, in thousandths.
        let delay = delay + faults.jitter * store.below(1000) as u32 / 1000;
        let delay = if store.happens(faults.stall) { delay * STALL_FACTOR } else { delay };
        (store.sleep)(delay / 2).await;
        let result = self.arrive(operation, effect);
        (store.sleep)(delay / 2).await;
        result
    }

    /// Runs a request at the bucket, with the faults that all operations can have.
    fn arrive<T>(&self, operation: Operation, effect: impl FnOnce(&mut Bucket) -> Result<T>) -> Result<T> {
        let store = &self.store;
        let mut bucket = self.store.bucket.lock();
        if let Some(write) = bucket.late_writes.pop_if(|_| store.happens(LATE_WRITE_ARRIVES)) {
            // Its writer has got an error already, so no caller waits for this result.
            let _ = bucket.apply(write);
        }

        let fails = bucket.is_down || bucket.unreachable.contains(&self.id) || store.happens(bucket.faults.fail);
        let result = if fails { unavailable("HTTP 503") } else { effect(&mut bucket) };
        // The effect stays, although the client sees a failure.
        let result = if store.happens(bucket.faults.lose_response) { unavailable("lost response") } else { result };
        // The effects count their bytes themselves.
        bucket.stats.count(operation, 0);
        bucket.stats.errors += u64::from(result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable));
        result
    }

    pub(crate) async fn put(&self, name: &str, content: Vec<Bytes>, only_if_absent: bool) -> Result<()> {
        if !is_valid_name(name) {
            return Err(invalid_name(name));
        }
        let write = Write { name: name.to_owned(), content: content.concat().into(), only_if_absent };
        self.request(Operation::Put, |bucket| {
            if bucket.denies_write.is_some_and(|rule| rule(self.id, name, write.content.len())) {
                return Err(StoreError::new(ErrorKind::Denied, "simulated fault: HTTP 403".to_owned()));
            }
            if self.store.happens(bucket.faults.late_write) {
                bucket.late_writes.push(write);
                return unavailable("timeout");
            }
            bucket.apply(write)
        })
        .await
    }

    /// Reads `range` of an object, or all of it for `None`. The faults `truncate` and `corrupt` affect only the
    /// response.
    pub(crate) async fn get(&self, name: &str, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes> {
        self.request(Operation::Get, |bucket| {
            let object = bucket.find(name)?;
            let range = range.unwrap_or(0..object.len() as u64);
            // This fails if the object ends before the range does, or if the whole object is larger than `max_bytes`.
            check_size(name, object.len() as u64, range.end, max_bytes)?;
            let content = object.slice(range.start as usize..range.end as usize);
            bucket.stats.get_bytes += content.len() as u64;
            // A real client detects a short body, so the caller gets an error and never a part of the content.
            if self.store.happens(bucket.faults.truncate) {
                return unavailable("truncated response");
            }
            if content.is_empty() || !self.store.happens(bucket.faults.corrupt) {
                return Ok(content);
            }
            let mut flipped = content.to_vec();
            flipped[self.store.below(content.len())] ^= 1 << self.store.below(8);
            Ok(flipped.into())
        })
        .await
    }

    pub(crate) async fn size(&self, name: &str) -> Result<u64> {
        self.request(Operation::Get, |bucket| Ok(bucket.find(name)?.len() as u64)).await
    }

    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<Object>> {
        self.request(Operation::List, |bucket| {
            let below = bucket.objects.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix));
            Ok(below.map(|(name, content)| Object { name: name.clone(), size: content.len() as u64 }).collect())
        })
        .await
    }

    pub(crate) async fn list_directories(&self, prefix: &str) -> Result<Vec<String>> {
        let objects = self.list(prefix).await?;
        // A directory is the first segment after the prefix of a name that has further segments.
        let names = objects.iter().filter_map(|object| Some(object.name[prefix.len()..].split_once('/')?.0));
        Ok(BTreeSet::from_iter(names).into_iter().map(|name| format!("{prefix}{name}")).collect())
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        self.request(Operation::Delete, |bucket| Ok(bucket.objects.remove(name))).await.map(drop)
    }
}

fn unavailable<T>(fault: &str) -> Result<T> {
    Err(StoreError::new(ErrorKind::Unavailable, format!("simulated fault: {fault}")))
}
