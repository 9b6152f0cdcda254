//! `Census`: the number of groups by protocol and state, and of their members and committed offsets.

use std::ops::AddAssign;

use crate::classic::{ClassicGroup, GroupState};
use crate::consumer::ConsumerGroupState;
use crate::{GroupCoordinator, Soft, StreamsGroupState};

/// The groups of one coordinator, or of several together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    classic: [usize; GroupState::ALL.len()],
    consumer: [usize; ConsumerGroupState::ALL.len()],
    streams: [usize; StreamsGroupState::ALL.len()],
    /// Members of groups of the classic protocol.
    pub classic_members: usize,
    /// Members of groups of the consumer protocol.
    pub consumer_members: usize,
    /// Members of streams groups.
    pub streams_members: usize,
    /// Share groups.
    pub share: usize,
    /// Share groups without members.
    pub empty_share: usize,
    /// Members of share groups.
    pub share_members: usize,
    /// Committed offsets.
    pub offsets: usize,
}

impl Census {
    /// Groups of the classic protocol in this state.
    pub fn classic_in(&self, state: GroupState) -> usize {
        self.classic[state as usize]
    }

    /// Groups of the consumer protocol in this state.
    pub fn consumer_in(&self, state: ConsumerGroupState) -> usize {
        self.consumer[state as usize]
    }

    /// Streams groups in this state.
    pub fn streams_in(&self, state: StreamsGroupState) -> usize {
        self.streams[state as usize]
    }

    /// Streams groups.
    pub fn streams(&self) -> usize {
        self.streams.iter().sum()
    }

    /// Groups of the classic protocol.
    pub fn classic(&self) -> usize {
        self.classic.iter().sum()
    }

    /// Groups of the consumer protocol.
    pub fn consumer(&self) -> usize {
        self.consumer.iter().sum()
    }
}

impl AddAssign for Census {
    fn add_assign(&mut self, others: Census) {
        add_counts(&mut self.classic, &others.classic);
        add_counts(&mut self.consumer, &others.consumer);
        add_counts(&mut self.streams, &others.streams);
        self.streams_members += others.streams_members;
        self.classic_members += others.classic_members;
        self.consumer_members += others.consumer_members;
        self.share += others.share;
        self.empty_share += others.empty_share;
        self.share_members += others.share_members;
        self.offsets += others.offsets;
    }
}

/// Adds the counts state by state.
fn add_counts(counts: &mut [usize], others: &[usize]) {
    for (count, other) in counts.iter_mut().zip(others) {
        *count += other;
    }
}

impl GroupCoordinator {
    /// Counts the groups of this coordinator. `soft` is its in-memory state, which has the members of classic groups.
    pub fn census(&self, soft: &Soft) -> Census {
        let mut census = Census { offsets: self.offsets.len(), ..Census::default() };
        // `self.groups` has only the classic groups.
        for group_id in self.groups.keys() {
            // A group without in-memory state has no members.
            let group = soft.groups.get(group_id.as_str());
            census.classic[group.map_or(GroupState::Empty, ClassicGroup::state) as usize] += 1;
            census.classic_members += group.map_or(0, |group| group.members.len());
        }

        for group in self.consumers.values() {
            census.consumer[group.state() as usize] += 1;
            census.consumer_members += group.len();
        }

        for group in self.streams.values() {
            census.streams[group.state() as usize] += 1;
            census.streams_members += group.len();
        }

        for group in self.shares.values() {
            census.share += 1;
            census.empty_share += usize::from(group.members.is_empty());
            census.share_members += group.members.len();
        }

        census
    }
}
