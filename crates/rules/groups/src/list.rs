//! ListGroups (16), versions 0-5: the groups of this partition, filtered by state (version 4) and type (version 5).
//!
//! The partition is one of `__consumer_offsets`. A `DecisionContext` handles one command of its coordinator: `durable`
//! is the state replayed from the log, and `soft` is the state kept only in memory.

use std::collections::BTreeSet;

use state_machine::Ticket;
use types::Str;

use crate::Answer;
use crate::classic::{CONSUMER, GroupState};
use crate::coordinator::DecisionContext;

/// The type of a group, which is the protocol of its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    /// The group leader computes the assignment.
    Classic,
    /// The coordinator assigns (KIP-848).
    Consumer,
    /// The coordinator assigns the tasks of a topology (KIP-1071).
    Streams,
    /// The members share partitions and acknowledge single records (KIP-932).
    Share,
}

impl GroupType {
    /// The name that responses use.
    pub const fn name(self) -> &'static str {
        match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Streams => "streams",
            GroupType::Share => "share",
        }
    }
}

/// A ListGroups request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListGroups {
    /// The states to list, ignoring case; empty for all. An unknown state matches nothing.
    pub states: Vec<Str>,
    /// The types to list, ignoring case; empty for all.
    pub types: Vec<Str>,
}

/// A group in a list.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedGroup {
    /// The group.
    pub group_id: Str,
    /// Its protocol type; empty for a group that only commits offsets.
    pub protocol_type: Str,
    /// Its type.
    pub group_type: GroupType,
    /// Its state, as responses name it.
    pub state: &'static str,
}

impl DecisionContext<'_> {
    /// Responds with the groups that pass both filters. `ticket` identifies the request that waits for the response.
    pub(crate) fn list(&mut self, ticket: Ticket, command: &ListGroups) {
        let is_wanted = |kind: GroupType| {
            command.types.is_empty() || command.types.iter().any(|wanted| wanted.eq_ignore_ascii_case(kind.name()))
        };
        let mut groups = Vec::new();
        if is_wanted(GroupType::Classic) {
            groups.extend(self.list_classic());
        }
        if is_wanted(GroupType::Consumer) {
            groups.extend(self.list_consumers());
        }
        if is_wanted(GroupType::Streams) {
            groups.extend(self.list_streams());
        }
        if is_wanted(GroupType::Share) {
            groups.extend(self.list_shares());
        }

        let states: BTreeSet<String> = command.states.iter().map(|state| state.trim().to_ascii_lowercase()).collect();
        groups.retain(|group: &ListedGroup| states.is_empty() || states.contains(&group.state.to_ascii_lowercase()));
        self.answer(ticket, Answer::List(Ok(groups)));
    }

    fn list_classic(&self) -> impl Iterator<Item = ListedGroup> {
        // Every live group is stored as well, from the record that its first join wrote.
        self.durable.groups.iter().map(|(group_id, stored)| {
            // A live group has in-memory state, because it has members or is about to. Any other is empty.
            let (state, protocol_type) = match self.soft.groups.get(group_id.as_str()) {
                Some(live) => (live.state(), &live.protocol_type),
                None => (GroupState::Empty, &stored.protocol_type),
            };
            ListedGroup {
                group_id: group_id.clone(),
                protocol_type: protocol_type.clone().unwrap_or_default(),
                group_type: GroupType::Classic,
                state: state.name(),
            }
        })
    }

    fn list_shares(&self) -> impl Iterator<Item = ListedGroup> {
        let overviews = self.durable.shares.keys().filter_map(|group_id| self.durable.overview(self.soft, group_id));
        overviews.map(|(listed, _member_count)| listed)
    }

    fn list_streams(&self) -> impl Iterator<Item = ListedGroup> {
        self.durable.streams.iter().map(|(group_id, group)| ListedGroup {
            group_id: group_id.clone(),
            protocol_type: Str::from_static(GroupType::Streams.name()),
            group_type: GroupType::Streams,
            state: group.state().name(),
        })
    }

    fn list_consumers(&self) -> impl Iterator<Item = ListedGroup> {
        self.durable.consumers.iter().map(|(group_id, group)| ListedGroup {
            group_id: group_id.clone(),
            protocol_type: Str::from_static(CONSUMER),
            group_type: GroupType::Consumer,
            state: group.state().name(),
        })
    }
}
