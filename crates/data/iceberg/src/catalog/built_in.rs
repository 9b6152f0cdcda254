//! The catalog without a server. A commit creates `TABLE/metadata/vN.metadata.json` only if it is absent, and the
//! highest N is current. Dropping a table creates a version without a table, so a paused writer cannot bring it back.

use std::sync::Arc;

use bucket_client::ErrorKind;
use bytes::Bytes;
use serde_json::json;

use crate::files::MAX_METADATA_BYTES;
use crate::metadata::{Commit, Metadata, NewTable};
use crate::{Error, Files, Result, Table, Warehouse};

/// The metadata files that stay, for readers that have got the URL of one.
const KEPT_VERSIONS: u64 = 20;
/// The content of the version that drops a table.
const DROPPED: &[u8] = br#"{"dropped":true}"#;

/// The tables below one location.
pub struct BuiltIn {
    warehouse: Arc<Warehouse>,
    location: String,
}

impl BuiltIn {
    /// Each table is a directory below `location`.
    pub fn new(warehouse: Arc<Warehouse>, location: String) -> Result<BuiltIn> {
        // The call only checks that the location is supported and does not overlap a reserved one.
        warehouse.files(&location)?;
        Ok(BuiltIn { warehouse, location })
    }

    /// The files in the directory of the table with this name.
    fn files(&self, name: &str) -> Result<Files> {
        if name.contains('/') || !bucket_client::is_valid_name(name) {
            return Err(Error::invalid("the table's name is invalid"));
        }
        self.warehouse.files(&format!("{}/{name}", self.location))
    }

    pub(super) async fn names(&self) -> Result<Vec<String>> {
        self.warehouse.files(&self.location)?.directories().await
    }

    pub(super) async fn exists(&self, name: &str) -> Result<bool> {
        // The second part says whether the highest version has a table.
        Ok(latest(&self.files(name)?).await?.1)
    }

    pub(super) async fn load(&self, name: &str) -> Result<Option<Table>> {
        let files = self.files(name)?;
        let (version, metadata) = current(&files).await?;
        metadata.map(|metadata| self.table(name, &files, version, metadata)).transpose()
    }

    /// Makes a table of the metadata of `version`, and fails unless its location is the directory `files`.
    /// Write access to the metadata must not allow redirecting the writer to another table's files.
    fn table(&self, name: &str, files: &Files, version: u64, metadata: Metadata) -> Result<Table> {
        let table = super::table(&self.warehouse, name, metadata, Some(path(files, version)))?;
        if table.files.url != files.url {
            let named = &table.metadata.location;
            let found = files.location();
            return Err(Error::Invalid(format!(
                "the table in {found} was written for {named}, and cannot be moved; move it back, or drop it with `--discard-rows`"
            )));
        }
        Ok(table)
    }

    /// A staged table is not stored, and has no metadata location. [`BuiltIn::create_from`] completes it.
    pub(super) async fn create(&self, table: NewTable) -> Result<Table> {
        let name = table.name.clone();
        if !table.stage_create {
            return self.create_from(&name, &table.into_commit()).await;
        }
        let (_, metadata) = first_version(&self.files(&name)?, &table.into_commit()).await?;
        // `None` is the metadata location.
        super::table(&self.warehouse, &name, metadata, None)
    }

    /// Creates a table from the updates of a commit, or fails with [`Error::Conflict`].
    pub async fn create_from(&self, name: &str, commit: &Commit) -> Result<Table> {
        let files = self.files(name)?;
        let (version, metadata) = first_version(&files, commit).await?;
        publish(&files, version, serde_json::to_vec(&metadata).map_err(Error::invalid)?).await?;
        self.table(name, &files, version, metadata)
    }

    /// Applies a commit to `base`, and stores the result as the next version. It is a conflict if that version exists.
    pub(super) async fn commit(&self, base: &Table, commit: &Commit) -> Result<Table> {
        let files = self.files(&base.name)?;
        let version = base.metadata_location.as_deref().and_then(version_of).unwrap_or(0) + 1;
        let mut metadata = base.metadata.clone();
        metadata.apply(commit, files.clock.now_ms())?;

        // The log names only files that stay.
        let log = metadata.list("metadata-log");
        log.push(json!({"timestamp-ms": base.metadata.last_updated_ms, "metadata-file": path(&files, version - 1)}));
        // The new version is one of those that stay, and is not in its own log.
        log.drain(..log.len().saturating_sub(KEPT_VERSIONS as usize - 1));

        publish(&files, version, serde_json::to_vec(&metadata).map_err(Error::invalid)?).await?;
        self.table(&base.name, &files, version, metadata)
    }

    /// Publishes a version without a table, and deletes all other files. Returns whether the table existed.
    pub(super) async fn drop_table(&self, name: &str) -> Result<bool> {
        let files = self.files(name)?;
        // On a file system that ignores case, this may be the directory of another table. An error is ignored here, so
        // that a table with corrupt metadata can be dropped.
        if let Ok((_, Some(Metadata { location, .. }))) = current(&files).await
            && location.rsplit('/').next().is_some_and(|other| other != name && other.eq_ignore_ascii_case(name))
        {
            return Err(Error::Invalid(format!("the name {name} leads to the table in {location}")));
        }
        // Listed first, so that no file of a later table is among them.
        let paths = files.list("").await?;
        let (mut version, exists) = latest(&files).await?;
        if exists {
            version += 1;
            publish(&files, version, DROPPED.to_vec()).await?;
        }
        // The highest version stays, so that the versions of a later table with this name continue after it.
        for old in paths.iter().filter(|old| **old != path(&files, version)) {
            files.delete(old).await?;
        }
        Ok(exists)
    }
}

/// The number and the metadata of a new table's first version, which is not stored yet. After a dropped table, the
/// number is above 1. It is a conflict if the table exists.
async fn first_version(files: &Files, commit: &Commit) -> Result<(u64, Metadata)> {
    let (version, None) = current(files).await? else { return Err(Error::Conflict("it exists".to_owned())) };
    let mut metadata = Metadata::blank(files.location().to_owned(), files.random.next_16());
    metadata.apply(commit, files.clock.now_ms())?;
    Ok((version + 1, metadata))
}

fn path(files: &Files, version: u64) -> String {
    format!("{}/metadata/v{version}.metadata.json", files.location())
}

/// The N of a URL that ends in `vN.metadata.json`. `None` for any other file.
fn version_of(path: &str) -> Option<u64> {
    let number: u32 = path.rsplit_once("/metadata/v")?.1.strip_suffix(".metadata.json")?.parse().ok()?;
    Some(number.into())
}

/// The versions that are in the store, in ascending order.
async fn versions(files: &Files) -> Result<Vec<u64>> {
    let mut versions: Vec<u64> = files.list("metadata").await?.iter().filter_map(|path| version_of(path)).collect();
    versions.sort_unstable();
    Ok(versions)
}

/// The highest version, and whether it has a table. The metadata is not parsed, so that a corrupt table can be dropped.
async fn latest(files: &Files) -> Result<(u64, bool)> {
    let Some(version) = versions(files).await?.last().copied() else { return Ok((0, false)) };
    // The size alone identifies `DROPPED`, because a table's metadata is always longer.
    Ok((version, files.store.size(&files.name(&path(files, version))?).await? != DROPPED.len() as u64))
}

/// The highest version, which is 0 if there is none.
/// Its metadata is `None` if the table was dropped or never existed.
async fn current(files: &Files) -> Result<(u64, Option<Metadata>)> {
    let Some(version) = versions(files).await?.last().copied() else { return Ok((0, None)) };
    let path = path(files, version);
    let content = files.get(&path).await?;
    if content == DROPPED {
        return Ok((version, None));
    }
    let metadata =
        serde_json::from_slice(&content).map_err(|error| Error::Invalid(format!("{path} is corrupt: {error}")))?;
    Ok((version, Some(metadata)))
}

/// Stores a version if it is absent, which is the atomic step of a commit, and then deletes the old versions.
/// Fails with `Error::Conflict` only if the version is another writer's, in which case the commit has had no effect.
/// After `Error::Catalog`, it may have taken effect.
async fn publish(files: &Files, version: u64, content: Vec<u8>) -> Result<()> {
    if content.len() as u64 > MAX_METADATA_BYTES {
        let cause = "the table's metadata would be too large to read; expire its snapshots, or enable maintenance";
        return Err(Error::invalid(cause));
    }
    let content = Bytes::from(content);
    // `name` converts the file's URL to its key in the object store, and `create` fails if that key exists.
    match files.store.create(&files.name(&path(files, version))?, content.clone()).await {
        // The store's client may have repeated a request that had succeeded, so equal content counts as success.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            if files.get(&path(files, version)).await? != content {
                return Err(Error::Conflict(format!("version {version} exists")));
            }
        }
        result => result?,
    }

    // A writer that was paused may have created a version again that newer commits had deleted. Readers use only the
    // highest version, so that commit is lost. If the version is too old to be kept, this cannot be ruled out.
    let versions = versions(files).await?;
    if versions.last().is_none_or(|last| version + KEPT_VERSIONS <= *last) {
        return Err(Error::Catalog(format!("version {version} of the table is outdated, and may not have been used")));
    }
    if versions.last() == Some(&version) && content != DROPPED {
        // The hint names the current version for query engines that read the files without a catalog. A failure is
        // ignored, because the next commit writes it again.
        let hint = format!("{}/metadata/version-hint.text", files.location());
        let _ = files.put(&hint, version.to_string().into_bytes()).await;
    }
    for old in versions.into_iter().filter(|old| old + KEPT_VERSIONS <= version) {
        // The commit has succeeded, and the next one deletes what is left.
        let _ = files.delete(&path(files, old)).await;
    }
    Ok(())
}
