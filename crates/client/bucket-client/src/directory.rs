//! What a `file://` store needs beyond the library.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use object_store::path::Path;
use runtime::Disk;

/// Creates a directory that only this user can enter. One that exists keeps its mode.
pub(crate) async fn create_private(directory: PathBuf) -> object_store::Result<()> {
    // Another writer may create the directory between the check and the creation.
    blocking(io::ErrorKind::AlreadyExists, move || {
        let Some(parent) = directory.parent().filter(|_| !directory.exists()) else { return Ok(()) };
        Disk::os().create_dir_all_durably(parent)?;
        DirBuilder::new().mode(0o700).create(&directory)?;
        Disk::os().sync_dir(parent)
    })
    .await
}

/// Makes the deletion of a file durable, which the library `object_store` does not. After a power cut, a restore
/// could otherwise find a replaced segment again.
pub(crate) async fn fsync_parent(path: &Path) -> object_store::Result<()> {
    // The library's paths are relative to the file system's root.
    let mut parent = PathBuf::from(format!("/{path}"));
    parent.pop();
    // A directory that does not exist has no deletion to make durable.
    blocking(io::ErrorKind::NotFound, move || Disk::os().sync_dir(&parent)).await
}

/// Runs `work` on a blocking thread. An error of the kind `ignored` counts as success.
async fn blocking(
    ignored: io::ErrorKind,
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> object_store::Result<()> {
    match tokio::task::spawn_blocking(work).await? {
        Err(error) if error.kind() != ignored => {
            Err(object_store::Error::Generic { store: "file", source: error.into() })
        }
        _ => Ok(()),
    }
}
