//! The largest group of a cluster, and the memory budget that the cluster needs in Vltava.

use std::collections::BTreeSet;

use config::Scope;
use serde_json::json;
use terminal::output::{Report, counted, size};
use types::TopicPartition;
use vltava_client::{ConfigEntry, GroupDescription, GroupKind, GroupMember, GroupState};

use crate::cluster::findings::Finding;

/// The bytes that the coordinators count against their memory limits for each item, without its name, rounded up.
const GROUP_BYTES: usize = 1_280;
const OFFSET_TOPIC_BYTES: usize = 1_000;
const OFFSET_BYTES: usize = 150;
const MEMBER_BYTES: usize = 1_024;
const MEMBER_TOPIC_BYTES: usize = 512;
const MEMBER_PARTITION_BYTES: usize = 72;
const TRANSACTIONAL_ID_BYTES: usize = 1_024;
/// The lengths, timeouts and versions of a member in a classic group's record.
const MEMBER_RECORD_BYTES: usize = 32;
/// What also takes memory, but is not part of the estimate.
const NOT_COUNTED: [&str; 3] = ["connections", "producers", "segments"];

/// The size of a group. The greatest is the one with the largest record, and then the one with the most members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupSize {
    /// Of a classic group, whose members share one record. The other protocols write one for each member.
    /// Also `None` while it rebalances.
    record_bytes: Option<usize>,
    members: usize,
    id: String,
}

impl GroupSize {
    pub(super) fn of(group: &GroupDescription) -> GroupSize {
        // In the consumer protocol's assignment, a topic takes a 2-byte length, its name and a 4-byte count, and each
        // partition takes 4 bytes.
        let of_member = |member: &GroupMember| {
            let topics: usize = topics(member.assignment.iter()).iter().map(|topic| 6 + topic.len()).sum();
            MEMBER_RECORD_BYTES + text_bytes(member) + topics + 4 * member.assignment.len()
        };
        let has_record = group.kind == GroupKind::Classic && is_measurable(group);
        let record_bytes = has_record.then(|| group.members.iter().map(of_member).sum());
        GroupSize { record_bytes, members: group.members.len(), id: group.group_id.clone() }
    }

    pub(super) fn add_to(&self, report: &mut Report) {
        let record = self.record_bytes.map(|bytes| format!(" and a record of about {}", size::format(bytes as u64)));
        let members = counted(self.members, "member");
        report.line(format!("largest group  {}, with {members}{}", self.id, record.unwrap_or_default()));
        report.set(
            "largest_group",
            json!({ "group": self.id, "members": self.members, "record_bytes": self.record_bytes }),
        );
    }

    /// Warns from three quarters of the limit on, because a response does not show an assignor's own data.
    /// `limit` is `max.message.bytes` of `__consumer_offsets`.
    pub(super) fn finding(&self, limit: usize) -> Option<Finding> {
        let bytes = self.record_bytes.filter(|bytes| *bytes > limit / 4 * 3)?;
        let problem = format!("the record of group {} has about {bytes} bytes before compression", self.id);
        let finding = Finding::warning("large-group", problem)
            .cause(format!("a rebalance fails if it exceeds max.message.bytes of __consumer_offsets, which is {limit}"))
            .remedy(format!(
                "run `kafka-configs.sh --alter --topic __consumer_offsets --add-config max.message.bytes={}`, or keep \
                 offsets.topic.compression.codec if the brokers set it",
                2 * bytes
            ));
        Some(finding)
    }
}

/// DescribeGroups returns the subscriptions and assignments of a classic group only while it is stable.
pub(super) fn is_measurable(group: &GroupDescription) -> bool {
    group.kind != GroupKind::Classic || group.state == GroupState::Stable.as_str() || group.members.is_empty()
}

/// The warning about `groups`, which are those for which `is_measurable` has stayed false. It names only the one with
/// the most members. Returns `None` if there are no such groups.
pub(super) fn unmeasured(groups: &[GroupDescription]) -> Option<Finding> {
    let largest = groups.iter().max_by_key(|group| group.members.len())?;
    let others =
        if groups.len() > 1 { format!(" and {}", counted(groups.len() - 1, "other group")) } else { String::new() };
    let finding = Finding::warning(
        "unmeasured-group",
        format!("group {}{others} could not be measured", largest.group_id),
    )
    .cause(format!(
        "it is in state {} with {}, and a classic group reports no subscriptions or assignments during a rebalance. \
             The memory budget and the largest group may be too small",
        largest.state,
        counted(largest.members.len(), "member"),
    ))
    .remedy(
        "repeat the check when the group is stable; if it keeps rebalancing, its record may exceed \
             max.message.bytes of __consumer_offsets, which its coordinator logs",
    );
    Some(finding)
}

fn topics<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> BTreeSet<&'a str> {
    partitions.map(|partition| &*partition.topic).collect()
}

/// The bytes of a member's ids, host and subscription metadata.
fn text_bytes(member: &GroupMember) -> usize {
    let instance_id = member.instance_id.as_ref().map_or(0, String::len);
    member.member_id.len() + instance_id + member.client_id.len() + member.host.len() + member.metadata.len()
}

/// What the whole cluster would count against Vltava's limits.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) partitions: usize,
    pub(super) metadata_bytes: usize,
    offset_bytes: usize,
    member_bytes: usize,
    transaction_bytes: usize,
}

impl Usage {
    /// Adds an estimate of the memory that a group coordinator charges for these members.
    pub(super) fn add_members(&mut self, group: &GroupDescription) {
        for member in &group.members {
            let topic_count = member.subscription.len().max(topics(member.assignment.iter()).len());
            // A classic member has its subscription once for each of its assignors, which are two by default.
            let assigned = match group.kind {
                GroupKind::Classic => member.metadata.len() + 32 * topic_count + 4 * member.assignment.len(),
                _ => MEMBER_TOPIC_BYTES * topic_count + MEMBER_PARTITION_BYTES * member.assignment.len(),
            };
            self.member_bytes += MEMBER_BYTES + text_bytes(member) + assigned;
        }
    }

    pub(super) fn add_offsets<'a>(
        &mut self,
        group: &str,
        partitions: impl ExactSizeIterator<Item = &'a TopicPartition>,
    ) {
        self.offset_bytes += GROUP_BYTES + 2 * group.len() + OFFSET_BYTES * partitions.len();
        self.offset_bytes += topics(partitions).iter().map(|topic| OFFSET_TOPIC_BYTES + topic.len()).sum::<usize>();
    }

    pub(super) fn add_transactional_id(&mut self, id: &str) {
        self.transaction_bytes += TRANSACTIONAL_ID_BYTES + id.len();
    }

    /// The limits that each node needs: half as much again as the usage, while one broker is down.
    pub(super) fn needs(&self, brokers: usize) -> Needs {
        // Groups and transactional ids are spread over the running brokers, but every node has all metadata.
        let coordinators = brokers.saturating_sub(1).max(1);
        let used = [
            ("vltava.max.partitions", self.partitions),
            ("vltava.metadata.memory.bytes", self.metadata_bytes),
            ("vltava.offset.memory.bytes", self.offset_bytes / coordinators),
            ("vltava.group.memory.bytes", self.member_bytes / coordinators),
            ("vltava.transaction.memory.bytes", self.transaction_bytes / coordinators),
        ];
        Needs(used.map(|(key, used)| (key, i64::try_from(used + used / 2).unwrap_or(i64::MAX))))
    }
}

/// The value that each limit must have at least.
pub(super) struct Needs([(&'static str, i64); 5]);

impl Needs {
    /// The smallest `vltava.memory.bytes` that allows all limits, and the limit that decides it.
    /// `has_store` is true if the node has an object store.
    fn budget(&self, has_store: bool) -> (i64, &'static str) {
        let budgets = self.0.iter().map(|&(key, amount)| (config::budget_for(key, amount, has_store), key));
        // Among equal ones, `max_by_key` takes the last, so `rev` makes the first limit win.
        budgets.rev().max_by_key(|budget| budget.0).unwrap_or_default()
    }

    pub(super) fn add_to(&self, report: &mut Report, has_store: bool) {
        let (bytes, key) = self.budget(has_store);
        // The default budget is half of the machine's memory, hence the factor of 2.
        report.line(format!(
            "memory budget  {} on each node, set by {key}: vltava.memory.bytes={bytes}, the default with {} of memory",
            size::format(bytes as u64),
            size::format(2 * bytes as u64),
        ));
        report.line(format!("not counted    {}: add memory for them", NOT_COUNTED.join(", ")));
        let limits: serde_json::Map<_, _> =
            self.0.iter().map(|(key, amount)| (key.to_string(), json!(amount))).collect();
        report.set(
            "memory_budget",
            json!({ "bytes": bytes, "set_by": key, "limits": limits, "not_counted": NOT_COUNTED }),
        );
    }

    /// The limits whose own default is too low, whatever the budget. `configs` are those of one broker.
    pub(super) fn findings(&self, configs: &[ConfigEntry]) -> Vec<Finding> {
        let finding = |&(key, needed): &(&str, i64)| {
            // A limit without a fixed numeric default gets no finding.
            let default: i64 = config::find(Scope::Broker, key)?.default_text()?.parse().ok()?;
            let configured = configs
                .iter()
                .find(|config| config.name == key)
                .and_then(|config| config.value.as_ref()?.parse::<i64>().ok());
            let finding = Finding::warning("low-limit", format!("the cluster needs {key}={needed}"))
                .cause(format!("the default is {default}, and at the limit Vltava rejects what would add to it"))
                .remedy(format!("add {key}={needed} to each node's file"));
            (needed > configured.unwrap_or(default).max(default)).then_some(finding)
        };
        self.0.iter().filter_map(finding).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(kind: GroupKind, members: usize, subscription_bytes: usize) -> GroupDescription {
        let member = GroupMember {
            member_id: "m".to_owned(),
            instance_id: None,
            client_id: "c".to_owned(),
            host: "/h".to_owned(),
            assignment: vec![TopicPartition::new("t", 0)],
            target: None,
            epoch: None,
            upgraded: None,
            subscription: Vec::new(),
            metadata: vec![0; subscription_bytes].into(),
        };
        GroupDescription {
            group_id: "g".to_owned(),
            kind,
            state: "Stable".to_owned(),
            protocol_type: "consumer".to_owned(),
            assignor: "range".to_owned(),
            coordinator: None,
            members: vec![member; members],
            epoch: None,
            assignment_epoch: None,
        }
    }

    #[test]
    fn wide_classic_group_is_compared_with_the_limit_of_the_offsets_topic() {
        let wide = GroupSize::of(&group(GroupKind::Classic, 40, 30_000));
        assert!(wide.finding(1 << 20).is_some());
        assert_eq!(wide.finding(4 << 20), None);

        let many = GroupSize::of(&group(GroupKind::Consumer, 100, 30_000));
        assert_eq!(many.finding(1 << 20), None);
        assert!(wide > many);
    }

    #[test]
    fn rebalancing_classic_group_gets_a_warning_instead_of_a_size() {
        for state in ["PreparingRebalance", "CompletingRebalance"] {
            let rebalancing = GroupDescription { state: state.to_owned(), ..group(GroupKind::Classic, 14, 0) };
            assert!(!is_measurable(&rebalancing));
            assert_eq!(GroupSize::of(&rebalancing).record_bytes, None);
            assert!(unmeasured(&[rebalancing]).is_some());
        }

        assert!(is_measurable(&group(GroupKind::Classic, 14, 0)));
        assert!(is_measurable(&GroupDescription {
            state: "Reconciling".to_owned(),
            ..group(GroupKind::Consumer, 14, 0)
        }));
        assert_eq!(unmeasured(&[]), None);
    }

    #[test]
    fn budget_follows_the_limit_that_needs_most() {
        assert_eq!(Usage::default().needs(1).budget(false), (256 << 20, "vltava.max.partitions"));
        let usage = Usage { partitions: 10_000, offset_bytes: 200 << 20, ..Usage::default() };
        assert_eq!(usage.needs(1).budget(false), (4_864 << 20, "vltava.offset.memory.bytes"));
        assert_eq!(usage.needs(11).budget(false), (1_280 << 20, "vltava.max.partitions"));
        assert_eq!(usage.needs(1).findings(&[]), []);

        let huge = Usage { metadata_bytes: 500 << 20, ..Usage::default() };
        assert_eq!(huge.needs(3).findings(&[]).len(), 1);
    }
}
