//! `vltava-boot`: the boot id of the machine during which the logs were last recovered. While it is the current one, the
//! page cache has survived, and only the last write of a log can be incomplete.
//!
//! The file also has the change time of `meta.properties`, so it does not apply to a copy of the directory. It needs no
//! fsync, and is removed when the directory fails, because a failed fsync can drop written pages.

use std::io;

use super::LogDirectory;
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

    /// Has the page cache survived since the logs were last recovered?
    pub(super) fn is_same_boot(&self) -> bool {
        let path = self.path.join(names::BOOT);
        let Ok(content) = self.disk.read(&path) else { return false };
        self.health.run.remove_on_discard(&self.disk, path);
        self.boot_line().is_some_and(|line| line.as_bytes() == content)
    }

    fn boot_line(&self) -> Option<String> {
        Some(format!("{} {}\n", self.disk.boot_id()?, self.disk.changed_ns(&self.path.join(names::META)).ok()?))
    }
}
