//! `vltava-boot`: identifies the page cache at the time of the last log recovery, by the machine's boot id and the file
//! system's mount. As long as both are unchanged, only the last write of a log can be incomplete.
//!
//! The file also has the change time and the identity of `meta.properties`, so that startup can detect a copied
//! directory. It needs no fsync, and is removed when the directory fails, because a failed fsync can drop written
//! pages.
//!
//! ```text
//! <boot id>[/<mount>] <change time> <identity>
//! ```
//!
//! Earlier builds wrote neither the mount nor the identity.

use std::io;

use super::LogDirectory;
use super::journal::Segments;
use crate::names;

impl LogDirectory {
    /// Writes the file, so that the next startup can distinguish corruption from a torn write. Call it after
    /// [`LogDirectory::load`].
    pub fn record_boot(&self) -> io::Result<()> {
        // A log whose recovery has failed may still have the torn writes of a power failure, so the file must not vouch
        // for it.
        let Some(line) = self.boot_line().filter(|_| !self.health.run.has_unrecovered_log()) else { return Ok(()) };
        let path = self.path.join(names::BOOT);
        self.disk.write_replacing(&path, line.as_bytes())?;
        // `discard` removes this file and `vltava-run` when the directory fails. A failure before this registration has
        // missed the file, so the check below repeats it.
        self.health.run.remove_on_discard(&self.disk, path);
        if self.failure().is_some() {
            self.health.run.discard();
        }
        Ok(())
    }

    /// Returns the state of the segments, assuming that no clean shutdown followed the last recovery.
    /// `Cached` means that the page cache has survived, and `Copied` that the directory is a copy. `Torn` assumes that
    /// unflushed data is lost, and is also the result for a missing or invalid file.
    pub(super) fn read_boot(&self) -> Segments {
        let path = self.path.join(names::BOOT);
        let Ok(content) = self.disk.read(&path) else { return Segments::Torn };
        // If the directory fails later, this file is removed.
        self.health.run.remove_on_discard(&self.disk, path);

        let text = String::from_utf8_lossy(&content);
        let words: Vec<&str> = text.strip_suffix('\n').unwrap_or_default().split(' ').collect();
        let [cache, changed_ns, identity @ ..] = &words[..] else { return Segments::Torn };
        let (Ok(changed_ns), Some((current_ns, current_identity))) = (changed_ns.parse::<i64>(), self.meta_stamp())
        else {
            return Segments::Torn;
        };

        // The identity is the creation time or the inode number of `meta.properties`, which a copy does not preserve.
        // `chown` also updates the change time, so a new change time indicates a copy only if the recorded identity
        // differs too, or if an earlier build has recorded none.
        let is_unchanged = changed_ns == current_ns;
        let is_copy = !is_unchanged && identity.first().is_none_or(|line| line.parse() != Ok(current_identity));
        if is_copy {
            Segments::Copied
        } else if is_unchanged && self.is_current_cache(cache) {
            Segments::Cached
        } else {
            Segments::Torn
        }
    }

    /// Returns an id that stays the same as long as the directory's unflushed writes survive.
    pub(super) fn cache_id(&self) -> Option<String> {
        let boot_id = self.disk.boot_id()?;
        Some(match self.disk.mount_generation(&self.path) {
            Some(mount) => format!("{boot_id}/{mount}"),
            None => boot_id,
        })
    }

    /// Returns true if `id` identifies the current page cache. Also accepts a boot id without a mount.
    pub(super) fn is_current_cache(&self, id: &str) -> bool {
        [self.cache_id(), self.disk.boot_id()].iter().flatten().any(|current| current == id)
    }

    /// The change time of `meta.properties` and its file identity, which a copy does not preserve but `chown` does.
    fn meta_stamp(&self) -> Option<(i64, u64)> {
        let meta = self.path.join(names::META);
        self.disk.changed_ns(&meta).ok().zip(self.disk.file_identity(&meta).ok())
    }

    fn boot_line(&self) -> Option<String> {
        let (changed_ns, identity) = self.meta_stamp()?;
        Some(format!("{} {changed_ns} {identity}\n", self.cache_id()?))
    }
}
