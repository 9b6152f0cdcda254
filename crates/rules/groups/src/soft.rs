//! `Soft`: the state that a coordinator keeps only in memory: live groups, waiting requests and timers.
//!
//! A *decision* is the handling of one request or timeout. A *held* heartbeat is one whose response is being delayed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use batch::Compression;
use state_machine::limits::Rejections;
use state_machine::{Now, Share, Ticket};
use types::{ErrorCode, Str};

use crate::classic::ClassicGroup;
use crate::consumer::{ConsumerHeartbeatAnswer, LiveMembers, NoTopics, Topics};
use crate::delete_groups::Deletion;
use crate::events::{Events, GroupEvent};
use crate::offsets::DeletedTopic;
use crate::share::LiveShareGroup;
use crate::streams::LiveStreamsGroup;
use crate::tally::Tally;
use crate::timers::{Timer, Timers};
use crate::{Answer, GroupOptions, Usage};

/// The soft state: state that is not in the log, and is lost when the coordinator moves. `GroupCoordinator::resume`
/// creates it.
#[derive(Debug)]
pub struct Soft {
    pub(crate) options: GroupOptions,
    /// The usage of all coordinators, including this one.
    pub(crate) usage: Usage,
    /// This coordinator's part of the group count.
    pub(crate) own_groups: Share,
    /// The memory of this coordinator's consumer, streams and share groups. Classic groups charge theirs separately.
    pub(crate) consumer_bytes: Share,
    /// The memory of this coordinator's offsets and group names.
    pub(crate) offset_bytes: Share,
    /// Groups with members or pending members; an idle one stays until its record is applied.
    pub(crate) groups: BTreeMap<Str, ClassicGroup>,
    /// The members of consumer protocol groups that have contacted this coordinator; at most the stored members.
    pub(crate) consumers: BTreeMap<Str, LiveMembers>,
    /// Groups of that protocol whose topics may have changed; each has a timer.
    pub(crate) stale_groups: BTreeSet<Str>,
    /// Streams groups with members.
    pub(crate) streams: BTreeMap<Str, LiveStreamsGroup>,
    /// Share groups with members or an unfinished change of share state.
    pub(crate) shares: BTreeMap<Str, LiveShareGroup>,
    /// The cluster's topics.
    pub(crate) topics: Topics,
    pub(crate) timers: Timers,
    /// Set while a search for expired offsets is unfinished.
    pub(crate) expiry_cursor: Option<crate::offsets::ExpiryCursor>,
    /// Groups that were found idle, which the next decision drops. There is at most one entry for each live group.
    pub(crate) idle: BTreeSet<Str>,
    /// DeleteGroups requests that are not done, at most `max_pending_deletions`.
    pub(crate) deletions: VecDeque<Deletion>,
    /// The partly removed group of the first of those requests.
    pub(crate) deleting: Option<Str>,
    /// Topics whose offsets are not all removed yet, at most `max_deleted_topics`.
    pub(crate) deleted_topics: VecDeque<DeletedTopic>,
    /// The topics whose last offsets the previous decision removed, provided that its append succeeds.
    pub(crate) cleared_topics: Vec<DeletedTopic>,
    pub(crate) tally: Tally,
    /// The groups whose last assignment did not fit into memory; at most `MAX_UNASSIGNED`.
    unassigned: BTreeSet<Str>,
    pub(crate) events: Events,
    pub(crate) rejections: Rejections,
}

/// The maximum number of groups that one coordinator lists as having no assignment.
const MAX_UNASSIGNED: usize = 100;

impl Soft {
    /// Notes whether a group's assignment has fitted into memory.
    pub(crate) fn note_assignment(&mut self, group_id: &Str, has_fitted: bool) {
        if has_fitted {
            self.unassigned.remove(group_id);
            return;
        }
        // The tally has the counts for the metrics.
        self.tally.targets_put_off += 1;
        if self.unassigned.insert(group_id.detached()) && self.unassigned.len() > MAX_UNASSIGNED {
            self.unassigned.pop_first();
        }
    }

    /// The groups with members whose last assignment did not fit into memory.
    pub fn unassigned_groups(&self, ledger: &crate::GroupCoordinator) -> Vec<Str> {
        // A group may have been emptied or removed, or may have got its assignment, since it was noted.
        let waits = |id: &&Str| {
            ledger.consumer_group(id).is_some_and(|group| group.epoch > group.target_epoch && !group.is_empty())
                || ledger.share_group(id).is_some_and(|group| !group.members.is_empty())
        };
        self.unassigned.iter().filter(waits).cloned().collect()
    }

    /// An empty state. It knows no topics until `with_topics` supplies them.
    pub(crate) fn new(options: GroupOptions, now: Now) -> Soft {
        // `Cleanup` removes expired offsets and abandoned groups.
        let mut timers = Timers::default();
        timers.schedule(Timer::Cleanup, now.after_ms(options.retention_check_interval_ms));
        // `Usage` has the totals that the limits apply to, and a `Share` is this coordinator's part of one, 0 at first.
        // The totals cover only this coordinator until `with_usage` replaces them.
        let usage = Usage::default();
        Soft {
            options,
            own_groups: usage.groups.share(0),
            consumer_bytes: usage.member_bytes.share(0),
            offset_bytes: usage.offset_bytes.share(0),
            usage,
            groups: BTreeMap::new(),
            consumers: BTreeMap::new(),
            stale_groups: BTreeSet::new(),
            streams: BTreeMap::new(),
            shares: BTreeMap::new(),
            topics: Topics::new(Arc::new(NoTopics)),
            timers,
            expiry_cursor: None,
            idle: BTreeSet::new(),
            deletions: VecDeque::new(),
            deleting: None,
            deleted_topics: VecDeque::new(),
            cleared_topics: Vec::new(),
            tally: Tally::default(),
            unassigned: BTreeSet::new(),
            events: Events::default(),
            rejections: Rejections::default(),
        }
    }

    /// Lets groups see the cluster's topics.
    #[must_use]
    pub fn with_topics(mut self, topics: Topics) -> Soft {
        self.topics = topics;
        self
    }

    /// Counts this coordinator's memory in a shared `Usage`, so that the limits apply to all coordinators together.
    #[must_use]
    pub fn with_usage(mut self, usage: Usage) -> Soft {
        self.own_groups.move_to(&usage.groups);
        self.consumer_bytes.move_to(&usage.member_bytes);
        self.offset_bytes.move_to(&usage.offset_bytes);
        for group in self.groups.values_mut() {
            group.count_in(&usage);
        }
        self.usage = usage;
        self
    }

    /// Records the rejections at a limit in `rejections`.
    #[must_use]
    pub fn with_rejections(mut self, rejections: Rejections) -> Soft {
        self.rejections = rejections;
        self
    }

    /// Applies the offsets topic's own settings, and returns the compression of its batches.
    pub fn follow_topic(&mut self, max_batch_bytes: usize, compression: Option<Compression>) -> Compression {
        self.options.max_record_bytes = max_batch_bytes;
        self.options.topic_compression = compression;
        self.options.compression()
    }

    /// Changes the settings; timers that run keep their time.
    pub fn set_options(&mut self, options: GroupOptions) {
        self.options = options;
    }

    /// Takes the counts of the decisions since the last call.
    pub fn take_tally(&mut self) -> Tally {
        std::mem::take(&mut self.tally)
    }

    /// Takes the rebalances and timeouts since the last call.
    pub fn take_events(&mut self) -> Vec<GroupEvent> {
        self.events.take()
    }

    /// After the log has rejected the last decision, takes the deleted topics whose offsets may remain.
    pub fn take_deleted_topics(&mut self) -> Vec<DeletedTopic> {
        let mut topics = std::mem::take(&mut self.cleared_topics);
        topics.extend(self.deleted_topics.drain(..));
        topics
    }

    /// Fails all waiting requests with this code, because the partition moves away or its log failed. The soft state is
    /// unusable afterwards: create a new one with `GroupCoordinator::resume`.
    pub fn abandon(&mut self, code: ErrorCode) -> Vec<(Ticket, Answer)> {
        // Each request first gets a response of its type. The last step turns them all into errors.
        let mut answers = Vec::new();
        for group in self.groups.values_mut() {
            group.abandon(&mut answers);
        }
        for member in self.consumers.values_mut().flat_map(BTreeMap::values_mut) {
            if let Some(ticket) = member.held.take() {
                let response = ConsumerHeartbeatAnswer::refused(ErrorCode::None.into());
                answers.push((ticket, Answer::ConsumerHeartbeat(response)));
            }
        }
        answers.extend(self.deletions.drain(..).map(Deletion::abandon));
        // `Done` carries only an error code, which is all that a failed request of a share group needs.
        let waiting = std::mem::take(&mut self.shares).into_values().filter_map(|group| group.waiting());
        answers.extend(waiting.map(|ticket| (ticket, Answer::Done(code))));

        self.deleting = None;
        self.deleted_topics.clear();
        self.groups.clear();
        self.consumers.clear();
        self.stale_groups.clear();
        self.streams.clear();
        self.timers = Timers::default();

        answers.into_iter().map(|(ticket, answer)| (ticket, answer.refused(code))).collect()
    }

    /// How many requests wait for a response: joins, syncs, held heartbeats, deletions and share group requests.
    pub fn waiting(&self) -> usize {
        let held = self.consumers.values().flat_map(BTreeMap::values).filter(|member| member.held.is_some()).count();
        let of_shares = self.shares.values().filter_map(LiveShareGroup::waiting).count();
        self.groups.values().map(ClassicGroup::waiting).sum::<usize>() + of_shares + held + self.deletions.len()
    }

    /// Whether this group is partly removed, and the rest is about to be.
    pub(crate) fn is_being_deleted(&self, group_id: &str) -> bool {
        self.deleting.as_ref().is_some_and(|deleting| deleting.as_str() == group_id)
    }
}
