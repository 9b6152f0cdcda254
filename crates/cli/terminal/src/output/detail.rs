//! The flag `--long` of lists: further columns, which a terminal gets by default and a script only on request.

use std::time::Duration;

use clap::Args;
use vltava_client::Admin;

use crate::screen;

/// Whether to show the further columns.
#[derive(Clone, Copy, Debug, Args)]
pub struct Detail {
    /// Add sizes, offsets or lag. This is the default for text on a terminal.
    #[arg(short, long, overrides_with = "short")]
    long: bool,
    /// Leave them out on a terminal too.
    #[arg(long, overrides_with = "long")]
    short: bool,
}

impl Detail {
    /// How long to wait for the further columns, or `None` if they are not shown. A broker that does not respond
    /// leaves dashes in them, well before the command's timeout.
    pub fn timeout(self, admin: &Admin, as_json: bool) -> Option<Duration> {
        let is_long = self.long || (!self.short && !as_json && screen::is_displayed());
        is_long.then(|| admin.timeout() / 3)
    }
}
