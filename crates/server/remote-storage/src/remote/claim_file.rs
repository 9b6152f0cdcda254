//! The file `vltava-store-claim` in a broker's metadata directory. Controllers of Apache Kafka and of release 0.1.0
//! cannot record the cluster's store, and Kafka's snapshots omit an earlier record, so each broker keeps a copy.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Settings;
use metadata::image::StoreClaim;
use parking_lot::Mutex;
use runtime::Disk;

const FILE: &str = "vltava-store-claim";

#[derive(Clone)]
pub(super) struct ClaimFile {
    disk: Disk,
    path: PathBuf,
    content: Arc<Mutex<Option<StoreClaim>>>,
}

impl ClaimFile {
    /// Reads the claim: the record of which object store the cluster uses. A missing or invalid file gives none.
    pub(super) fn load(disk: &Disk, settings: &Settings) -> ClaimFile {
        let path = Path::new(settings.metadata_log_dir()).join(FILE);
        let content = disk.read(&path).inspect_err(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "cannot read which object store the cluster uses");
            }
        });
        let claim = content.ok().and_then(|bytes| StoreClaim::decode(&String::from_utf8_lossy(&bytes)));
        ClaimFile { disk: disk.clone(), path, content: Arc::new(Mutex::new(claim)) }
    }

    pub(super) fn claim(&self) -> Option<StoreClaim> {
        self.content.lock().clone()
    }

    /// Replaces the stored claim, and waits for its fsync.
    pub(super) fn write(&self, claim: StoreClaim) -> io::Result<()> {
        self.disk.write_durably(&self.path, claim.encode().as_bytes())?;
        *self.content.lock() = Some(claim);
        Ok(())
    }
}

impl std::fmt::Debug for ClaimFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ClaimFile").field(&self.path).finish()
    }
}
