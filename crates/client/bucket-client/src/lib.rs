//! Object stores: S3, Google Cloud Storage, Azure Blob Storage, a directory, and a simulated one.
//!
//! Object names are relative to the store's URL. Every request has a timeout. A write that fails, or whose future is
//! dropped, may still take effect, even after later requests.

mod check;
mod client;
mod directory;
mod error;
mod federation;
mod http;
mod listing;
mod monitor;
mod providers;
mod renewal;
mod simulated;
mod soft_delete;
#[cfg(test)]
mod tests;
mod upload;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
pub use config::{StoreConfig, StoreProvider};
use object_store::path::Path;
use object_store::{PutMode, PutOptions, TagSet};
use tokio::runtime::Handle;

pub use check::Step;
use client::Client;
pub use error::{ErrorKind, StoreError};
pub use monitor::Stats;
use monitor::{Monitor, Operation};
pub use simulated::{Faults, Simulated};
pub use upload::{PART_BYTES, UPLOAD_MEMORY_BYTES, Upload};

type Result<T> = std::result::Result<T, StoreError>;

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// The name, relative to the store's URL.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
}

/// A client of one bucket and prefix. Clones share connections and statistics.
#[derive(Clone)]
pub struct Store {
    backend: Backend,
    /// Counts the requests, remembers recent failures and holds the read-only flag.
    monitor: Arc<Monitor>,
}

#[derive(Clone)]
enum Backend {
    Real(Arc<Client>),
    Simulated(simulated::Client),
}

/// Whether an object can have this name: it has no control characters, and no segment is empty, `.` or `..`.
pub fn is_valid_name(name: &str) -> bool {
    // `Path::parse` strips a leading or trailing slash, so the comparison rejects such names.
    !name.is_empty() && Path::parse(name).is_ok_and(|path| path.as_ref() == name)
}

impl Store {
    /// Creates a client without sending a request. Requests run on this crate's threads, so any executor can await
    /// them, and their TLS and hashing do not delay its other tasks.
    pub fn open(config: &StoreConfig) -> Result<Store> {
        Store::open_on(config, client::threads()?)
    }

    /// Like [`Store::open`], but requests run on the given runtime.
    pub fn open_on(config: &StoreConfig, threads: Handle) -> Result<Store> {
        Ok(Store { backend: Backend::Real(Arc::new(Client::new(config, threads)?)), monitor: Arc::default() })
    }

    /// The store's URL. It contains no secret.
    pub fn url(&self) -> &str {
        match &self.backend {
            Backend::Real(client) => client.url(),
            Backend::Simulated(client) => client.url(),
        }
    }

    /// The URL, with an absolute path for a directory.
    pub fn location(&self) -> String {
        match &self.backend {
            Backend::Real(client) => client.location(),
            Backend::Simulated(client) => client.url().to_owned(),
        }
    }

    /// `vltava.store.endpoint`, or an empty text.
    pub fn endpoint(&self) -> &str {
        match &self.backend {
            Backend::Real(client) => client.config.endpoint.as_deref().unwrap_or_default(),
            Backend::Simulated(_) => "",
        }
    }

    /// Makes this client and its clones use the keys and the token of this configuration, if it names the same store.
    /// Returns true if they have changed.
    pub fn renew_keys(&self, config: &StoreConfig) -> Result<bool> {
        match &self.backend {
            Backend::Real(client) => client.renew_keys(config),
            Backend::Simulated(_) => Ok(false),
        }
    }

    /// From now on, every write and deletion of this client and its clones fails without a request.
    pub fn forbid_changes(&self) {
        self.monitor.is_read_only.store(true, Ordering::Relaxed);
    }

    fn check_writable(&self, name: &str) -> Result<()> {
        if self.monitor.is_read_only.load(Ordering::Relaxed) {
            return Err(StoreError::new(ErrorKind::Denied, format!("cannot change {name}: the cluster is read-only")));
        }
        Ok(())
    }

    /// In a `file://` store, creates the topmost directory of this name so that only this user can enter it. One that
    /// exists keeps its mode. The readers of Iceberg tables in the same store then cannot read the object.
    pub async fn make_private(&self, name: &str) -> Result<()> {
        self.check_writable(name)?;
        match &self.backend {
            Backend::Real(client) => client.make_private(name).await,
            Backend::Simulated(_) => Ok(()),
        }
    }

    /// Writes or replaces an object, atomically and durably.
    pub async fn put(&self, name: &str, content: Bytes) -> Result<()> {
        self.put_parts(name, vec![content]).await
    }

    /// Like [`Store::put`] with the concatenation of `content`, in one request.
    pub async fn put_parts(&self, name: &str, content: Vec<Bytes>) -> Result<()> {
        self.put_tagged(name, content, &[]).await
    }

    /// Like [`Store::put_parts`], with object tags. Only S3 and Azure keep them.
    pub async fn put_tagged(&self, name: &str, content: Vec<Bytes>, tags: &[(&str, String)]) -> Result<()> {
        let mut set = TagSet::default();
        for (key, value) in tags.iter() {
            set.push(key, value);
        }
        // The options of a tag set have the default mode, which overwrites an existing object.
        self.write(name, content, set.into()).await
    }

    /// Writes an object only if it does not exist. [`ErrorKind::AlreadyExists`] can also be the result of this call's
    /// own retry, so the caller must read the object to learn who wrote it.
    pub async fn create(&self, name: &str, content: Bytes) -> Result<()> {
        self.write(name, vec![content], PutMode::Create.into()).await
    }

    /// Like [`Store::create`], with the content and the tags of [`Store::put_tagged`].
    pub async fn create_tagged(&self, name: &str, content: Vec<Bytes>, tags: &[(&str, String)]) -> Result<()> {
        let mut options = PutOptions::from(PutMode::Create);
        for (key, value) in tags.iter() {
            options.tags.push(key, value);
        }
        self.write(name, content, options).await
    }

    /// Writes the concatenation of `content` with one request, and records the outcome in the monitor. `options` has
    /// the tags, and the mode: `Create` fails if the object exists, and the default replaces it.
    async fn write(&self, name: &str, content: Vec<Bytes>, options: PutOptions) -> Result<()> {
        self.check_writable(name)?;
        let bytes = content.iter().map(Bytes::len).sum();
        let result = match &self.backend {
            Backend::Real(client) => client.put(name, content, options).await,
            // The simulated store ignores tags. It only needs to know whether the write is conditional.
            Backend::Simulated(client) => client.put(name, content, options.mode == PutMode::Create).await,
        };
        // `record` counts the request and the bytes of a successful one, and passes the result through.
        self.monitor.record(Operation::Put, bytes, result)
    }

    /// Starts writing an object that is too large to hold in memory.
    pub fn upload(&self, name: &str) -> Upload {
        Upload::new(self.clone(), name)
    }

    /// Reads a whole object. One that exceeds `max_bytes` is [`ErrorKind::Corrupt`].
    pub async fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes> {
        self.read(name, None, max_bytes).await
    }

    /// Reads exactly this range. An object that ends earlier is [`ErrorKind::Corrupt`].
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        self.read(name, Some(range), u64::MAX).await
    }

    /// Reads a range, or the whole object for `None`. `max_bytes` limits the size of the object, not of the range.
    async fn read(&self, name: &str, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes> {
        let result = match &self.backend {
            Backend::Real(client) => client.get(name, range, max_bytes).await,
            Backend::Simulated(client) => client.get(name, range, max_bytes).await,
        };
        self.monitor.record(Operation::Get, result.as_ref().map_or(0, Bytes::len), result)
    }

    /// The size of an object in bytes.
    pub async fn size(&self, name: &str) -> Result<u64> {
        let result = match &self.backend {
            Backend::Real(client) => client.size(name).await,
            Backend::Simulated(client) => client.size(name).await,
        };
        self.monitor.record(Operation::Get, 0, result)
    }

    /// The objects at any depth below a directory, sorted by name. The empty name is the whole store.
    pub async fn list(&self, directory: &str) -> Result<Vec<Object>> {
        let prefix = as_prefix(directory);
        let result = match &self.backend {
            Backend::Real(client) => client.list(&prefix).await,
            Backend::Simulated(client) => client.list(&prefix).await,
        };
        self.monitor.record(Operation::List, 0, result)
    }

    /// The full names of the directories directly below one, sorted. A `file://` store includes empty ones.
    pub async fn list_directories(&self, directory: &str) -> Result<Vec<String>> {
        let prefix = as_prefix(directory);
        let result = match &self.backend {
            Backend::Real(client) => client.list_directories(&prefix).await,
            Backend::Simulated(client) => client.list_directories(&prefix).await,
        };
        self.monitor.record(Operation::List, 0, result)
    }

    /// Deletes an object if it exists.
    pub async fn delete(&self, name: &str) -> Result<()> {
        self.check_writable(name)?;
        let result = match &self.backend {
            Backend::Real(client) => client.delete(name).await,
            Backend::Simulated(client) => client.delete(name).await,
        };
        self.monitor.record(Operation::Delete, 0, result)
    }

    /// The requests of this client so far.
    pub fn stats(&self) -> Stats {
        self.monitor.stats()
    }

    /// The error of a kind of request that failed recently and has not succeeded since.
    pub fn failure(&self) -> Option<StoreError> {
        self.monitor.failure()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Store").field(&self.url()).finish()
    }
}

/// The directory with exactly one trailing slash, or the empty text for the whole store.
fn as_prefix(directory: &str) -> String {
    match directory.trim_end_matches('/') {
        "" => String::new(),
        directory => format!("{directory}/"),
    }
}
