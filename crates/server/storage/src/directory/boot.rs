//! `vltava-boot`: the page cache in which the logs were last recovered, named by the machine's boot id and the mount of
//! the file system. While it is the current one, only the last write of a log can be incomplete.
//!
//! The file also has the change time and the identity of `meta.properties`, so a start can tell a copy of the directory.
//! It needs no fsync, and is removed when the directory fails, because a failed fsync can drop written pages.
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
    /// Lets the next start tell corruption from a torn write. Call it after [`LogDirectory::load`].
    pub fn record_boot(&self) -> io::Result<()> {
        let Some(line) = self.boot_line().filter(|_| !self.health.run.has_unrecovered_log()) else { return Ok(()) };
        let path = self.path.join(names::BOOT);
        self.disk.write_replacing(&path, line.as_bytes())?;
        self.health.run.remove_on_discard(&self.disk, path);
        if self.failure().is_some() {
            self.health.run.discard();
        }
        Ok(())
    }

    /// What has happened to the segments since the logs were last recovered, if no clean shutdown has followed.
    pub(super) fn read_boot(&self) -> Segments {
        let path = self.path.join(names::BOOT);
        let Ok(content) = self.disk.read(&path) else { return Segments::Torn };
        self.health.run.remove_on_discard(&self.disk, path);

        let text = String::from_utf8_lossy(&content);
        let words: Vec<&str> = text.strip_suffix('\n').unwrap_or_default().split(' ').collect();
        let [cache, changed_ns, identity @ ..] = &words[..] else { return Segments::Torn };
        let (Ok(changed_ns), Some((current_ns, current_identity))) = (changed_ns.parse::<i64>(), self.meta_stamp())
        else {
            return Segments::Torn;
        };

        // `chown` also moves the change time, so that alone shows a copy only in the file of an earlier build.
        let is_unchanged = changed_ns == current_ns;
        let is_copy = !is_unchanged && identity.first().is_none_or(|it| it.parse() != Ok(current_identity));
        if is_copy {
            Segments::Copied
        } else if is_unchanged && self.is_current_cache(cache) {
            Segments::Cached
        } else {
            Segments::Torn
        }
    }

    /// A word that stays the same as long as the directory's unflushed writes survive.
    pub(super) fn cache_id(&self) -> Option<String> {
        let boot_id = self.disk.boot_id()?;
        Some(match self.disk.mount_generation(&self.path) {
            Some(mount) => format!("{boot_id}/{mount}"),
            None => boot_id,
        })
    }

    /// Also accepts a boot id without a mount.
    pub(super) fn is_current_cache(&self, id: &str) -> bool {
        [self.cache_id(), self.disk.boot_id()].iter().flatten().any(|current| current == id)
    }

    fn meta_stamp(&self) -> Option<(i64, u64)> {
        let meta = self.path.join(names::META);
        self.disk.changed_ns(&meta).ok().zip(self.disk.file_identity(&meta).ok())
    }

    fn boot_line(&self) -> Option<String> {
        let (changed_ns, identity) = self.meta_stamp()?;
        Some(format!("{} {changed_ns} {identity}\n", self.cache_id()?))
    }
}
