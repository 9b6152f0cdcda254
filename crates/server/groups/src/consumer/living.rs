//! `LivingMember`: what a coordinator keeps of a member in memory only.

use std::collections::BTreeMap;

use machine::Ticket;
use types::Str;

use super::pace::Pace;
use super::regex::Viewer;

/// The members of a group that were heard of since the coordinator started.
pub(crate) type LivingMembers = BTreeMap<Str, LivingMember>;

/// One of them.
#[derive(Debug, Default)]
pub(crate) struct LivingMember {
    /// Its heartbeat that waits for news.
    pub(crate) held: Option<Ticket>,
    /// Its client can be answered later than at once.
    pub(crate) may_be_held: bool,
    /// Its client uses the heartbeat interval as the request's timeout.
    pub(crate) interval_is_timeout: bool,
    /// It has not yet reported its last assignment as owned, so the response with it may have been lost.
    pub(crate) is_unconfirmed: bool,
    /// How often it is heard of.
    pub(crate) pace: Pace,
    /// What it may describe, for the pattern that it subscribes to.
    pub(crate) viewer: Option<Viewer>,
}
