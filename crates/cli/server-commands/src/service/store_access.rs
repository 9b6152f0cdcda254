//! Whether this process could use an object store, for `--check`. It leaves the store's objects as they are.
#![expect(clippy::disallowed_methods, reason = "runtime::Disk does not know who may write a directory")]

use std::path::{Path, PathBuf};

use bucket_client::{ErrorKind, Store, StoreError};
use bytes::Bytes;
use config::shell_word;
use runtime::Random;
use rustix::fs::Access;
use rustix::process::{getegid, geteuid};

use super::attempts::{SOFTWARE_NAME, Verdict};

const PROBE: &[u8] = b"vltava serve --check";

/// What decides whether the process would write to a store.
#[derive(Clone)]
pub(crate) enum Writes {
    Always,
    /// As on a node that is only a controller.
    Never,
    /// A node writes nothing while its own store belongs to another cluster, as in the rehearsal of a restore.
    IfOwner {
        store: Store,
        cluster_id: Option<String>,
    },
}

/// Tries to list the store and, if the process would write to it, to write. For a `file://` store, a check of the
/// directory's permissions replaces the write.
pub(super) async fn try_out(store: Store, writes: Writes) -> Verdict {
    let directory = store.location().strip_prefix("file://").map(PathBuf::from);
    // Only the permission matters. `SOFTWARE_NAME` is the prefix of the check's own test objects, so the list is short.
    let readable = match store.list(SOFTWARE_NAME).await {
        // A missing directory of a `file://` store is no error, because the process creates it when it starts.
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    // This is `Ok(Some(id))` if the node's own store, which holds its tiered topics and backups, belongs to another
    // cluster. It can be another store than the one being tried. `owning_cluster` returns `None` for a store without an
    // owner.
    let other_owner = match &writes {
        Writes::Never => return verdict(readable),
        Writes::IfOwner { store, cluster_id } if readable.is_ok() => {
            broker::owning_cluster(store).await.map(|owner| owner.filter(|owner| Some(owner) != cluster_id.as_ref()))
        }
        Writes::IfOwner { .. } | Writes::Always => Ok(None),
    };
    if let Ok(Some(owner)) = &other_owner {
        return Verdict::Skipped(format!("the node's store belongs to cluster {owner}, so the node would not write"));
    }

    // A problem with the directory is reported before the errors of the reads, because it can be their cause.
    if let Some(problem) = directory.as_deref().and_then(unwritable_store) {
        return Verdict::Rejected(problem);
    }
    let readable = readable.and(other_owner.map(drop));
    // A write would create the directory, perhaps for the wrong user.
    if readable.is_err() || directory.is_some() {
        return verdict(readable);
    }
    verdict(write_and_delete(&store).await)
}

/// An unavailable store may come back, so it counts as unreachable. Any other error is a rejection.
fn verdict(result: Result<(), StoreError>) -> Verdict {
    match result {
        Ok(()) => Verdict::Passed,
        Err(error) => Verdict::failure(&error, error.kind() == ErrorKind::Unavailable),
    }
}

/// Writes, reads and deletes an object with a random name. Only a request shows what a bucket's policy allows.
async fn write_and_delete(store: &Store) -> Result<(), StoreError> {
    let name = format!("{SOFTWARE_NAME}-{:016x}/probe", Random::system().next_u64());
    store.put(&name, Bytes::from_static(PROBE)).await?;
    // The probe is deleted even if the read has failed.
    let read = store.get(&name, PROBE.len() as u64).await;
    store.delete(&name).await?;
    read.map(drop)
}

/// Why this user cannot write to the directory of a `file://` store, or cannot create it.
fn unwritable_store(directory: &Path) -> Option<String> {
    // The brokers' own directories can have another owner than the store's, as after a restore by root.
    let own = directory.join("vltava");
    let below = std::fs::read_dir(&own).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut below = [own].into_iter().chain(below).filter(|path| path.is_dir());

    let check = |path: &Path| write_problem(path, chown_remedy);
    check(directory).or_else(|| below.find_map(|path| check(&path)))
}

/// Why this user cannot write to a service's `state.dir`, or cannot create it.
pub(crate) fn unwritable(directory: &Path) -> Option<String> {
    // An existing one may hold other users' files, as the default does: the system's temporary directory.
    write_problem(directory, |path| match path.exists() {
        true => "set state.dir to a directory that this user can write".to_owned(),
        false => chown_remedy(path),
    })
}

/// Checks only the directory itself, or its nearest existing ancestor. `remedy` is for a missing permission.
fn write_problem(directory: &Path, remedy: fn(&Path) -> String) -> Option<String> {
    let directory = std::path::absolute(directory).ok()?;
    let existing = directory.ancestors().find(|path| path.exists())?;
    if !existing.is_dir() {
        return Some(format!("{} is not a directory", existing.display()));
    }

    // Creating an entry in a directory needs both write and search permission.
    let error = rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK).err()?;
    let problem = format!("user {} cannot write to {}: {error}", geteuid().as_raw(), existing.display());
    Some(if error == rustix::io::Errno::ACCESS { format!("{problem}; {}", remedy(&directory)) } else { problem })
}

fn chown_remedy(directory: &Path) -> String {
    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    let word = shell_word(&directory.display().to_string());
    format!("run `mkdir -p {word} && chown -R {user}:{group} {word}` as root")
}
