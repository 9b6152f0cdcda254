//! The commands, responses and settings of share groups.
//!
//! An *order* is a set of requests to the share coordinators. The *driver*, the broker's code that runs this
//! coordinator, sends them and reports the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use state_machine::Ticket;
use types::{ErrorCode, Offset, Str, Uuid};

use super::{ShareGroup, StateFailures, StateOrder};
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::{Answer, Partitions};

/// The settings of one share group: its own, or else the broker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOptions {
    /// `share.session.timeout.ms`: a member without a heartbeat for this long is removed.
    pub session_timeout_ms: i32,
    /// `share.heartbeat.interval.ms`: the heartbeat interval of a stable group.
    pub heartbeat_interval_ms: i32,
    /// `share.assignment.interval.ms`: the minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// `group.share.initialize.retry.interval.ms`: the longest backoff after a failed change of share state.
    pub max_retry_backoff_ms: i32,
    /// `group.share.max.size`: the maximum number of members.
    pub max_group_size: usize,
}

impl Default for ShareOptions {
    fn default() -> Self {
        ShareOptions {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            max_retry_backoff_ms: 30_000,
            max_group_size: 200,
        }
    }
}

/// A request about one share group.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ShareCommand {
    /// ShareGroupHeartbeat (76).
    Heartbeat(ShareHeartbeat),
    /// ShareGroupDescribe (77).
    Describe,
    /// AlterShareGroupOffsets (91): the new start offsets.
    AlterOffsets(BTreeMap<(Uuid, i32), Offset>),
    /// DeleteShareGroupOffsets (92) for these topics. `None` means all, which is the first step of DeleteGroups.
    DeleteOffsets(Option<BTreeSet<Uuid>>),
    /// A mirror sets the start offsets that it has read at its source.
    CarryOffsets(super::CarriedOffsets),
    /// The driver has carried out an order.
    OrderDone(Arc<StateOrder>, StateFailures),
}

/// A member's heartbeat. `None` means unchanged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareHeartbeat {
    /// The id that the client chose.
    pub member_id: Str,
    /// 0 joins and -1 leaves.
    pub member_epoch: i32,
    /// The client's rack.
    pub rack_id: Option<Str>,
    /// The subscribed topics.
    pub topics: Option<Vec<Str>>,
    /// The client id of the request.
    pub client_id: Str,
    /// "/" and the client's address.
    pub client_host: Str,
    /// The client is `vltava-client`, so the coordinator may delay the response until there is a change.
    pub is_own_client: bool,
}

/// The response to a [`ShareCommand`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ShareAnswer {
    /// To a heartbeat.
    Heartbeat {
        /// The member's epoch from now on.
        member_epoch: i32,
        /// The time until its next heartbeat.
        interval_ms: i32,
        /// Its partitions, unless it knows them.
        assignment: Option<Partitions>,
    },
    /// To `Describe`.
    Group(ShareGroup),
    /// To the other commands: the partitions that were not changed.
    Changed(StateFailures),
    /// The command failed as a whole.
    Error(ErrorCode, Option<Str>),
    /// For the driver, which reports the result with `OrderDone`.
    Order(Arc<StateOrder>),
}

impl From<Refusal> for ShareAnswer {
    fn from(refusal: Refusal) -> ShareAnswer {
        ShareAnswer::Error(refusal.code, refusal.message.map(Str::from))
    }
}

impl DecisionContext<'_> {
    /// Handles a command for a share group, as one decision of the group coordinator. `ticket` identifies the request
    /// to respond to. A rejected command gets its error at once.
    pub(crate) fn share_command(&mut self, ticket: Ticket, group_id: &Str, command: ShareCommand) {
        // With `None`, the response waits for the result of an order.
        let result = match command {
            ShareCommand::Heartbeat(request) => self.share_heartbeat(group_id, &request).map(Some),
            // A draft has a copy of the group. There is none for a missing group or a group of another type.
            ShareCommand::Describe => self.share_draft(group_id).map(|draft| Some(ShareAnswer::Group(draft.group))),
            ShareCommand::AlterOffsets(offsets) => self.alter_share_offsets(ticket, group_id, offsets).map(|()| None),
            ShareCommand::DeleteOffsets(topics) => self.delete_share_offsets(ticket, group_id, topics).map(|()| None),
            ShareCommand::CarryOffsets(topics) => self.carry_share_offsets(ticket, group_id, &topics).map(|()| None),
            ShareCommand::OrderDone(order, failures) => {
                // This responds to the request that waited for the order. The empty result below only acknowledges the
                // driver's report.
                self.finish_order(&order, failures);
                Ok(Some(ShareAnswer::Changed(StateFailures::new())))
            }
        };
        if let Some(answer) = result.unwrap_or_else(|refusal| Some(refusal.into())) {
            self.answer(ticket, Answer::Share(answer));
        }
    }
}
