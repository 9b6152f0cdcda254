//! `LiveMember`: the state of a member that the coordinator keeps only in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use state_machine::Ticket;
use types::Str;

use super::regex::Viewer;
use crate::holding::RecentChange;

/// The members of a group that have contacted the coordinator since it started.
pub(crate) type LiveMembers = BTreeMap<Str, LiveMember>;

/// The in-memory state of one member.
#[derive(Debug, Default)]
pub(crate) struct LiveMember {
    /// Its held heartbeat.
    pub(crate) held: Option<Ticket>,
    /// Its client is `vltava-client`.
    pub(crate) is_own_client: bool,
    /// Since when it has not reported its assignment as owned. The response with that assignment may have been lost.
    pub(crate) unconfirmed_since: Option<Duration>,
    pub(crate) recent_change: RecentChange,
    /// The heartbeat interval of its last response; 0 if another coordinator sent that.
    pub(crate) interval_ms: i32,
    /// The topics that it may describe, for resolving its pattern.
    pub(crate) viewer: Option<Viewer>,
}
