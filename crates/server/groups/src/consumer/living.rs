//! `LivingMember`: what a coordinator keeps of a member in memory only.

use std::collections::BTreeMap;
use std::time::Duration;

use machine::Ticket;
use types::Str;

use super::regex::Viewer;
use crate::holding::RecentChange;

/// The members of a group that were heard of since the coordinator started.
pub(crate) type LivingMembers = BTreeMap<Str, LivingMember>;

/// One of them.
#[derive(Debug, Default)]
pub(crate) struct LivingMember {
    /// Its heartbeat that waits for news.
    pub(crate) held: Option<Ticket>,
    /// Its client is `vltava-client`.
    pub(crate) is_own_client: bool,
    /// Since when it has not reported its assignment as owned. The response with that assignment may have been lost.
    pub(crate) unconfirmed_since: Option<Duration>,
    pub(crate) recent_change: RecentChange,
    /// The heartbeat interval of its last response; 0 if another coordinator sent that.
    pub(crate) interval_ms: i32,
    /// What it may describe, for the pattern that it subscribes to.
    pub(crate) viewer: Option<Viewer>,
}
