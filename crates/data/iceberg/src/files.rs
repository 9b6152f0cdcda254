//! The files of a table, by their URLs.
//!
//! A principal that can write a table's metadata can put any URL into it. So a table can access only files below its
//! own location, and no table may overlap a reserved location, such as the cluster's backup.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bucket_client::{ErrorKind, Store, StoreError};
use bytes::Bytes;
use runtime::{Clock, Random};

use crate::{Error, Result};

/// The start of the names of the files that this crate writes.
const OWN_PREFIX: &str = "vltava-";
/// The largest manifest or metadata file.
pub(crate) const MAX_METADATA_BYTES: u64 = 64 << 20;
const MAX_OPEN_STORES: usize = 16;

type Opener = dyn Fn(&str) -> std::result::Result<Store, StoreError> + Send + Sync;

/// Finds the object store of a table's location.
pub struct Warehouse {
    open: Box<Opener>,
    /// By URL.
    stores: Mutex<HashMap<String, Store>>,
    /// The URL of the configured store, whose client serves everything below it.
    home: Option<String>,
    /// The URLs that no table may overlap.
    reserved: Vec<String>,
    scratch: Arc<Path>,
    clock: Clock,
    random: Random,
}

impl Warehouse {
    /// `open` makes a client for the URL of a bucket or a directory. Large row groups are copied to the local directory
    /// `scratch` while they are read.
    pub fn new(
        open: impl Fn(&str) -> std::result::Result<Store, StoreError> + Send + Sync + 'static,
        home: Option<String>,
        reserved: Vec<String>,
        scratch: PathBuf,
        clock: Clock,
        random: Random,
    ) -> Warehouse {
        Warehouse {
            open: Box::new(open),
            stores: Mutex::default(),
            home,
            reserved,
            scratch: scratch.into(),
            clock,
            random,
        }
    }

    /// Returns access to the files below a table's `location`. Fails if that is not a valid URL, or if it contains a
    /// reserved location or lies within one.
    pub fn files(&self, location: &str) -> Result<Files> {
        let url = normalize(location.trim_end_matches('/'));
        if let Some(reserved) =
            self.reserved.iter().find(|reserved| is_within(reserved, &url) || is_within(&url, reserved))
        {
            return Err(Error::Invalid(format!(
                "the location {url} overlaps the cluster's backup in {reserved}, whose secrets the readers of tables \
                 must not reach; choose another one"
            )));
        }

        let invalid = || Error::Invalid(format!("the location {url} is not supported"));
        let (scheme, rest) = url.split_once("://").ok_or_else(invalid)?;
        // The path of a `file:///` URL starts with a slash, which is no part of a name.
        let skipped = usize::from(rest.starts_with('/'));
        // A valid name has no control characters, and no segment that is empty, `.` or `..`.
        if !bucket_client::is_valid_name(&rest[skipped..]) {
            return Err(invalid());
        }

        // One client serves a whole bucket. For a directory, the first segment takes the place of the bucket.
        let bucket_end = rest[skipped..].find('/').map_or(rest.len(), |slash| slash + skipped);
        let bucket = &url[..scheme.len() + "://".len() + bucket_end];
        // `root` is the URL that the store's client is opened for: the configured store if the location is within it,
        // and otherwise the bucket. Names in the store are relative to it.
        let root = self.home.as_deref().filter(|home| is_within(&url, home)).unwrap_or(bucket);
        let directory = url[root.len()..].trim_start_matches('/').to_owned();
        Ok(Files {
            store: self.store(root)?,
            directory: if directory.is_empty() { directory } else { directory + "/" },
            location: location.trim_end_matches('/').to_owned(),
            url,
            suffix: String::new(),
            scratch: self.scratch.clone(),
            clock: self.clock.clone(),
            random: self.random.clone(),
        })
    }

    /// The cached client for a bucket or a directory.
    fn store(&self, url: &str) -> Result<Store> {
        let mut stores = self.stores.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(store) = stores.get(url) {
            return Ok(store.clone());
        }
        // Any metadata can name a location, so the cache is bounded. Existing `Files` keep their own clients.
        if stores.len() == MAX_OPEN_STORES {
            stores.clear();
        }
        let store = (self.open)(url)?;
        stores.insert(url.to_owned(), store.clone());
        Ok(store)
    }
}

/// Engines have several spellings of one URL.
/// This returns the one by which URLs are compared.
fn normalize(url: &str) -> String {
    match url.split_once(':') {
        Some(("s3a" | "s3n", rest)) => format!("s3:{rest}"),
        Some(("file", path)) => format!("file:///{}", path.trim_start_matches('/')),
        _ if url.starts_with('/') => format!("file://{url}"),
        _ => url.to_owned(),
    }
}

/// Whether `inner` is `outer` or a URL below it.
fn is_within(inner: &str, outer: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The files below one location.
#[derive(Clone)]
pub struct Files {
    pub(crate) store: Store,
    /// The location within the store, with a final slash unless it is empty.
    directory: String,
    /// As the catalog spells it.
    location: String,
    /// The location in its normalized spelling.
    pub(crate) url: String,
    /// The end of the names of the table's own files. It is empty, unless the catalog sets it to the table's UUID
    /// because other tables may have the same location.
    pub(crate) suffix: String,
    pub(crate) scratch: Arc<Path>,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
}

impl Files {
    /// The URL, without a final slash.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// The name in the store of a file's URL.
    pub(crate) fn name(&self, path: &str) -> Result<String> {
        let url = normalize(path);
        let relative = url.strip_prefix(&self.url).and_then(|rest| rest.strip_prefix('/'));
        // The check of the name rejects `..`, which could lead out of the location.
        let name =
            relative.filter(|name| bucket_client::is_valid_name(name)).map(|name| format!("{}{name}", self.directory));
        name.ok_or_else(|| Error::Invalid(format!("the file {path} is outside the table's location {}", self.location)))
    }

    /// A URL that no other file has. It contains the time, because a listing of the store does not.
    pub(crate) fn new_path(&self, directory: &str, extension: &str) -> String {
        let now_ms = self.clock.now_ms();
        let unique = u128::from_be_bytes(self.random.next_16());
        format!("{}/{directory}/{OWN_PREFIX}{now_ms}-{unique:032x}{}.{extension}", self.location, self.suffix)
    }

    /// When this crate began to write a file. `None` for the files of other writers and of other tables.
    pub fn creation_time(&self, path: &str) -> Option<i64> {
        let (stem, _) = path.rsplit('/').next()?.split_once('.')?;
        // The stem is `vltava-TIME-RANDOM` with the suffix, as `new_path` writes it.
        stem.strip_suffix(&self.suffix)?.strip_prefix(OWN_PREFIX)?.split_once('-')?.0.parse().ok()
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Bytes> {
        Ok(self.store.get(&self.name(path)?, MAX_METADATA_BYTES).await?)
    }

    pub(crate) async fn put(&self, path: &str, content: Vec<u8>) -> Result<()> {
        Ok(self.store.put(&self.name(path)?, content.into()).await?)
    }

    /// The content of a file that never changes. If it does not exist, the first caller creates it with `initial`.
    pub async fn get_or_create(&self, path: &str, initial: Vec<u8>) -> Result<Bytes> {
        match self.store.create(&self.name(path)?, initial.into()).await {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error.into()),
            _ => self.get(path).await,
        }
    }

    /// The URLs of all files below a directory. The empty name is the whole location.
    pub async fn list(&self, directory: &str) -> Result<Vec<String>> {
        let objects = self.store.list(&format!("{}{directory}", self.directory)).await?;
        let relative = objects.iter().filter_map(|object| object.name.strip_prefix(&self.directory));
        Ok(relative.map(|name| format!("{}/{name}", self.location)).collect())
    }

    /// The names of the directories directly below the location.
    pub(crate) async fn directories(&self) -> Result<Vec<String>> {
        let names = self.store.list_directories(&self.directory).await?;
        Ok(names.iter().filter_map(|name| Some(name.strip_prefix(&self.directory)?.to_owned())).collect())
    }

    /// Deletes a file if it exists.
    pub async fn delete(&self, path: &str) -> Result<()> {
        Ok(self.store.delete(&self.name(path)?).await?)
    }
}
