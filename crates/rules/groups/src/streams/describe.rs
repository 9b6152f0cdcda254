//! StreamsGroupDescribe (89): a streams group with its topology and members.

use internal_records::StreamsGroupMemberMetadataValue;
use state_machine::Ticket;
use streams_plan::Subtopology;
use types::Str;

use super::group::{StreamsGroup, StreamsGroupState};
use super::member::TaskSets;
use crate::Answer;
use crate::coordinator::DecisionContext;

/// A streams group.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsGroupDescription {
    /// Its state.
    pub state: StreamsGroupState,
    /// The group epoch.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub target_epoch: i32,
    /// The epoch of the topology.
    pub topology_epoch: i32,
    /// The topology. Internal topics have their derived partition counts, if those are known.
    pub subtopologies: Vec<Subtopology>,
    /// Its members.
    pub members: Vec<StreamsMemberDescription>,
}

/// A member of a streams group.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsMemberDescription {
    /// Its id.
    pub member_id: Str,
    /// Its epoch.
    pub epoch: i32,
    /// What it sent about itself.
    pub metadata: StreamsGroupMemberMetadataValue,
    /// Its current tasks.
    pub tasks: TaskSets,
    /// Its tasks in the target assignment.
    pub target: TaskSets,
}

impl DecisionContext<'_> {
    pub(crate) fn describe_streams(&mut self, ticket: Ticket, group_id: &str) {
        // The draft is never committed. It serves as a lookup that has the errors for a missing group or another type.
        let described = match self.streams_draft(group_id) {
            Ok(draft) => Ok(self.streams_description(&draft.group)),
            Err(refusal) => Err((refusal.code, refusal.message.map(Str::from))),
        };
        self.answer(ticket, Answer::DescribeStreams(described));
    }

    fn streams_description(&self, group: &StreamsGroup) -> StreamsGroupDescription {
        let mut subtopologies = group.topology.subtopologies.clone();
        // The plan derives the partition counts of the internal topics from the cluster's current topics
        // (`soft.topics`). It fails if, for example, a source topic is missing, and the counts then stay as they were
        // in the topology that a member sent.
        if let Ok(plan) = group.topology.plan(&self.soft.topics).result {
            let internal = subtopologies.iter_mut();
            for topic in internal.flat_map(|subtopology| {
                subtopology.repartition_source_topics.iter_mut().chain(&mut subtopology.changelog_topics)
            }) {
                topic.partitions = plan.partitions.get(&topic.name).copied().unwrap_or(topic.partitions);
            }
        }

        let members = group.members.iter().map(|(id, member)| StreamsMemberDescription {
            member_id: id.clone(),
            epoch: member.assignment.epoch,
            metadata: member.metadata.clone(),
            tasks: member.assignment.tasks.clone(),
            target: group.targets.get(id).map(|target| TaskSets::clone(target)).unwrap_or_default(),
        });

        StreamsGroupDescription {
            state: group.state(),
            epoch: group.epoch,
            target_epoch: group.target_epoch,
            topology_epoch: group.topology.epoch,
            subtopologies,
            members: members.collect(),
        }
    }
}
