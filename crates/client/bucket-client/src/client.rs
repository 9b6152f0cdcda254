//! Requests to a real store. Each runs as a task with a timeout, and ends when its future is dropped.

use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use config::{StoreConfig, StoreProvider};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, MultipartUpload, ObjectStore, ObjectStoreExt, PutOptions};
use parking_lot::RwLock;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;
use tracing::instrument::WithSubscriber;

use crate::directory::{create_private, fsync_parent};
use crate::error::{CHECK_NETWORK, check_size, explain};
use crate::listing::{self, Depth, Page};
use crate::monitor::Operation;
use crate::providers::Provider;
use crate::soft_delete::Kept;
use crate::{ErrorKind, Object, Result, StoreError, is_valid_name, providers};

/// The threads hash and encrypt every byte. There is one for each core up to this number, and at least one for every
/// two cores.
const BASE_THREADS: usize = 4;
/// For files and host name lookups.
const MAX_BLOCKING_THREADS: usize = 32;
const MAX_LISTED_OBJECTS: usize = 20_000_000;

/// The threads of all stores in this process. They start with the first store.
pub(crate) fn threads() -> Result<Handle> {
    static THREADS: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let count = cores.min(BASE_THREADS).max(cores / 2);
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(count).max_blocking_threads(MAX_BLOCKING_THREADS);
        builder.thread_name("vltava-store").enable_all().build()
    });
    match &*THREADS {
        Ok(threads) => Ok(threads.handle().clone()),
        Err(error) => {
            Err(StoreError::new(ErrorKind::Unavailable, format!("cannot start the store's threads: {error}")))
        }
    }
}

pub(crate) struct Client {
    /// Replaced when the keys change. Requests in flight keep theirs.
    /// A `Provider` is the client of the library `object_store` for one set of credentials.
    provider: RwLock<Arc<Provider>>,
    /// As it was at the start.
    pub(crate) config: StoreConfig,
    /// The prefix of each name. It need not end with a slash.
    prefix: String,
    threads: Handle,
}

impl Client {
    pub(crate) fn new(config: &StoreConfig, threads: Handle) -> Result<Client> {
        let mut prefix = config.prefix.clone();
        if config.provider == StoreProvider::File {
            // The library's file store starts at the file system's root, so the directory becomes a part of each name's
            // prefix.
            let root = std::path::absolute(&config.bucket).map_err(|error| providers::invalid(config, error))?;
            prefix = crate::as_prefix(root.to_string_lossy().trim_start_matches('/')) + &prefix;
        }
        // A prefix alone is not a valid name, so it is checked with a placeholder appended.
        if !is_valid_name(&format!("{prefix}name")) {
            return Err(providers::invalid(config, "its path contains `//`, `.`, `..` or a control character"));
        }
        let provider = RwLock::new(Arc::new(providers::build(config)?));
        Ok(Client { provider, config: config.clone(), prefix, threads })
    }

    fn provider(&self) -> Arc<Provider> {
        self.provider.read().clone()
    }

    /// Switches to the credentials in `new`. Returns false and changes nothing if they are the current ones, or if
    /// `new` names another store.
    pub(crate) fn renew_keys(&self, new: &StoreConfig) -> Result<bool> {
        let current = self.provider();
        let old = &current.config;
        // The keys of another server must not be sent to this one. Besides the URL and the endpoint, the environment
        // can name the server, and so does Azure's key id, which is the account name.
        let is_same_store = (&old.url, &old.endpoint, old.uses_environment)
            == (&new.url, &new.endpoint, new.uses_environment)
            && (old.provider != StoreProvider::Azure || old.access_key_id == new.access_key_id);

        let mut config = old.clone();
        config.access_key_id.clone_from(&new.access_key_id);
        config.secret_access_key.clone_from(&new.secret_access_key);
        config.session_token.clone_from(&new.session_token);
        if !is_same_store || config == *old {
            return Ok(false);
        }

        *self.provider.write() = Arc::new(providers::build(&config)?);
        Ok(true)
    }

    /// Reads whether the bucket keeps deleted objects or old versions. `None` if the provider has no such settings, or
    /// these credentials may not read them.
    pub(crate) async fn read_soft_delete(&self) -> Option<Kept> {
        let provider = self.provider();
        let settings = provider.settings.clone()?;
        let request = async move { Ok(settings.read(&provider.config, &provider.options).await.ok()) };
        // The request is about the bucket, so an error has no object to name.
        let no_object = "";
        self.start(Operation::Get, no_object, request.boxed()).await.ok()?
    }

    pub(crate) fn url(&self) -> &str {
        &self.config.url
    }

    /// The store's URL, with an absolute path if the store is a directory.
    pub(crate) fn location(&self) -> String {
        match self.config.provider {
            StoreProvider::File => format!("file:///{}", self.prefix.trim_end_matches('/')),
            _ => self.config.url.clone(),
        }
    }

    /// Starts a request now, and returns the future of its result.
    /// `operation` and `name` serve only to classify and describe an error.
    pub(crate) fn start<T: Send + 'static>(
        &self,
        operation: Operation,
        name: &str,
        request: BoxFuture<'static, object_store::Result<T>>,
    ) -> BoxFuture<'static, Result<T>> {
        let what = format!("cannot {} {}/{name}", operation.verb(), self.url());
        let provider = self.provider();
        let timeout = self.config.timeout;
        let task = AbortOnDropHandle::new(self.threads.spawn(limited(timeout, request)));
        // The future is boxed to hide its type. It owns the task's handle, so dropping it aborts the request.
        Box::pin(async move {
            let (cause, remedy) = match task.await {
                // `explain` turns the library's error into one with a kind and a remedy.
                Ok(Some(result)) => return result.map_err(|error| explain(&provider.config, operation, &what, &error)),
                Ok(None) => (format!("no response within {timeout:?}"), CHECK_NETWORK),
                // The task has panicked or was cancelled. The library panics on a credential that is invalid in an HTTP
                // header.
                Err(_) => ("the request was aborted".to_owned(), "check the credentials for invalid characters"),
            };
            Err(StoreError::new(ErrorKind::Unavailable, format!("{what}: {cause}")).with_remedy(remedy))
        })
    }

    /// Returns the library's client and the full path of an object. Fails if the name is invalid.
    fn locate(&self, name: &str) -> Result<(Arc<dyn ObjectStore>, Path)> {
        let path = Path::parse(format!("{}{name}", self.prefix)).ok().filter(|_| is_valid_name(name));
        Ok((self.provider().objects.clone(), path.ok_or_else(|| invalid_name(name))?))
    }

    /// The innermost directory that contains all names with this prefix.
    fn directory(&self, prefix: &str) -> Result<Path> {
        let full = format!("{}{prefix}", self.prefix);
        Path::parse(full.rsplit_once('/').map_or("", |(directory, _)| directory)).map_err(|_| invalid_name(prefix))
    }

    /// The name of a listed path relative to the store's URL. `None` if the path is outside the prefix or is no valid
    /// name.
    fn name_of(&self, path: &Path) -> Option<String> {
        path.as_ref().strip_prefix(&self.prefix).filter(|name| is_valid_name(name)).map(str::to_owned)
    }

    pub(crate) async fn make_private(&self, name: &str) -> Result<()> {
        let Some((top, _)) = name.split_once('/').filter(|_| self.config.provider == StoreProvider::File) else {
            return Ok(());
        };
        self.start(Operation::Put, name, create_private(format!("/{}{top}", self.prefix).into()).boxed()).await
    }

    /// The backups below `vltava/` contain secrets, so each write there makes the directory private.
    async fn protect(&self, name: &str) -> Result<()> {
        if name.starts_with("vltava/") { self.make_private(name).await } else { Ok(()) }
    }

    pub(crate) async fn put(&self, name: &str, content: Vec<Bytes>, options: PutOptions) -> Result<()> {
        self.protect(name).await?;
        let (objects, path) = self.locate(name)?;
        let request = async move { objects.put_opts(&path, content.into_iter().collect(), options).await.map(drop) };
        self.start(Operation::Put, name, request.boxed()).await
    }

    /// Writes an empty object, and returns its version id, which it has only if the bucket keeps versions.
    pub(crate) async fn put_for_version(&self, name: &str) -> Result<Option<String>> {
        let (objects, path) = self.locate(name)?;
        let request = async move { Ok(objects.put(&path, Bytes::new().into()).await?.version) };
        self.start(Operation::Put, name, request.boxed()).await
    }

    pub(crate) async fn start_multipart(&self, name: &str) -> Result<Box<dyn MultipartUpload>> {
        self.protect(name).await?;
        let (objects, path) = self.locate(name)?;
        self.start(Operation::Put, name, async move { objects.put_multipart(&path).await }.boxed()).await
    }

    /// Deletes the parts in the background, if the store can be reached.
    pub(crate) fn abort_multipart(&self, mut upload: Box<dyn MultipartUpload>) {
        self.threads.spawn(limited(self.config.timeout, async move { upload.abort().await }.boxed()));
    }

    /// Reads a range of an object, or all of it for `None`. Fails if the object ends before the range or exceeds
    /// `max_bytes`.
    pub(crate) async fn get(&self, name: &str, range: Option<Range<u64>>, max_bytes: u64) -> Result<Bytes> {
        let (objects, path) = self.locate(name)?;
        let options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
        let min_size = range.as_ref().map_or(0, |range| range.end);
        let request = async move {
            let response = objects.get_opts(&path, options).await?;
            let size = response.meta.size;
            // The body of an object with a wrong size is not downloaded. `check_size` reports the error below.
            Ok((size, if (min_size..=max_bytes).contains(&size) { response.bytes().await? } else { Bytes::new() }))
        };

        let (size, content) = self.start(Operation::Get, name, request.boxed()).await?;
        check_size(name, size, min_size, max_bytes)?;
        if content.len() as u64 != range.map_or(size, |range| range.end - range.start) {
            let problem = format!("cannot read {}/{name}: the response has the wrong length", self.url());
            return Err(StoreError::new(ErrorKind::Unavailable, problem).with_remedy(CHECK_NETWORK));
        }
        Ok(content)
    }

    pub(crate) async fn size(&self, name: &str) -> Result<u64> {
        let (objects, path) = self.locate(name)?;
        let request = async move {
            match objects.head(&path).await {
                Ok(meta) => Ok(meta.size),
                // Only the response to a GET has the error code, which distinguishes a missing object from a missing
                // bucket.
                Err(_) => objects.get(&path).await.map(|response| response.meta.size),
            }
        };
        self.start(Operation::Get, name, request.boxed()).await
    }

    /// Lists the objects at any depth below the directory `prefix`, sorted by name. `prefix` is empty or ends with a
    /// slash.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<Object>> {
        let mut found = Vec::new();
        let add = |page: Page| {
            let named = page.objects.iter().filter_map(|object| Some((self.name_of(&object.location)?, object.size)));
            found.extend(named.map(|(name, size)| Object { name, size }));
        };
        self.for_each_page(prefix, Depth::All, add).await?;
        found.sort_unstable();
        Ok(found)
    }

    pub(crate) async fn list_directories(&self, prefix: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let add = |page: Page| names.extend(page.directories.iter().filter_map(|path| self.name_of(path)));
        self.for_each_page(prefix, Depth::Children, add).await?;
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// Requests the pages of a listing, each with its own timeout. Fails beyond `MAX_LISTED_OBJECTS` entries.
    async fn for_each_page(&self, prefix: &str, depth: Depth, mut visit: impl FnMut(Page)) -> Result<()> {
        let directory = self.directory(prefix)?;
        let provider = self.provider();
        let mut pages = match provider.bucket.clone() {
            Some(bucket) => listing::of_bucket(bucket, &directory, depth),
            None => {
                let _runtime = self.threads.enter();
                listing::of_files(provider.objects.clone(), directory, depth)
            }
        };

        let mut count = 0;
        while count <= MAX_LISTED_OBJECTS {
            // The task takes the stream, and returns it for the next page.
            let request = async move { Ok(pages.try_next().await?.map(|page| (page, pages))) };
            let Some((page, rest)) = self.start(Operation::List, prefix, request.boxed()).await? else { return Ok(()) };
            count += page.objects.len() + page.directories.len();
            visit(page);
            pages = rest;
        }

        let problem = format!("{}/{prefix} has more than {MAX_LISTED_OBJECTS} objects", self.url());
        Err(StoreError::new(ErrorKind::Misconfigured, problem).with_remedy("give the cluster a prefix of its own"))
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let (objects, path) = self.locate(name)?;
        let is_file = self.config.provider == StoreProvider::File;
        let request = async move {
            let deleted = objects.delete(&path).await;
            if is_file {
                // The fsync makes the deletion durable. It also runs if the file is missing, because an earlier attempt
                // may have deleted the file without reaching its fsync.
                fsync_parent(&path).await?;
            }
            deleted
        };
        match self.start(Operation::Delete, name, request.boxed()).await {
            Err(error) if error.is_not_found() => Ok(()),
            result => result,
        }
    }
}

/// Runs a request until the timeout, without the library's log line for each retry.
/// Returns `None` after the timeout.
async fn limited<T>(timeout: Duration, request: BoxFuture<'static, T>) -> Option<T> {
    tokio::time::timeout(timeout, request.with_subscriber(tracing::Dispatch::none())).await.ok()
}

pub(crate) fn invalid_name(name: &str) -> StoreError {
    StoreError::new(ErrorKind::Corrupt, format!("{name:?} is not a valid object name"))
}
