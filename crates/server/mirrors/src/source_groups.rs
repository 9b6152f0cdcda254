//! Reads the groups of the source, the cluster from which a mirror copies, and their committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use replica_manager::peers::{Address, Connection, PeerError};
use types::{ErrorCode, Offset, SharedSort, Str};
use vltava_client::GroupState;
use wire::mirror_task::{Commit, Group};
use wire::{Api, FindCoordinatorRequest, ListGroupsRequest, OffsetFetchRequest, OffsetFetchResponse};

use super::source::{self, REQUEST_TIMEOUT, Source, SourceTopics};
use super::{Key, Result};

/// OffsetFetch requests in flight.
const GROUPS_AT_ONCE: usize = 50;
/// The last version for one group. It is the first that can wait for transactions.
const OFFSET_FETCH_VERSION: i16 = 7;
const FIND_COORDINATOR_VERSION: i16 = 2;
pub(super) const GROUP_RIGHT: &str = "Describe on the group, or add the group to groups.exclude";

/// The groups of the source.
#[derive(Default)]
pub(super) struct SourceGroups {
    pub(super) groups: Vec<Group>,
    /// The share groups, with their start offsets.
    pub(super) shares: Vec<Group>,
    /// All selected groups, also those without offsets.
    pub(super) listed: BTreeSet<Str>,
    /// Why offsets may be missing.
    pub(super) problems: Vec<Str>,
}

impl SourceGroups {
    /// The number of groups that have offsets in the copied partitions.
    pub(super) fn count(&self) -> usize {
        self.groups.len() + self.shares.iter().filter(|share| !share.commits.is_empty()).count()
    }
}

/// Reads the selected groups' offsets for the partitions in `ends`, and caps each at that partition's end offset there.
/// With `is_final`, an offset that an open transaction may still change is reported in `problems`.
pub(super) async fn read(source: &mut Source, ends: &BTreeMap<Key, Offset>, is_final: bool) -> SourceGroups {
    let mut found = SourceGroups::default();
    if !source.settings.copies_groups() {
        return found;
    }
    // Each broker lists only the groups that it coordinates.
    for address in source.brokers.clone().into_values() {
        if let Err(error) = read_broker(source, &address, ends, is_final, &mut found).await {
            found.problems.push(format!("cannot read the group offsets: {}", error.message).into());
        }
    }
    found
}

/// Those of these groups that the mirror's principal may not describe. Any broker can tell, because it checks the
/// permission before it looks for the coordinator.
pub(super) async fn denied(source: &mut Source, ids: &[Str]) -> Result<BTreeSet<Str>> {
    let address = source.any.clone();
    let mut connection = source.connect(&address).await?;
    let mut denied = BTreeSet::new();
    for ids in ids.chunks(GROUPS_AT_ONCE) {
        let is_final = false;
        let responses = tasks::timeout(REQUEST_TIMEOUT, fetch(&mut connection, ids, is_final)).await;
        let responses =
            responses.unwrap_or(Err(PeerError::TimedOut)).map_err(|error| source::failure(&address, &error))?;
        for (id, response) in ids.iter().zip(responses) {
            denied.extend((response.error_code == ErrorCode::GroupAuthorizationFailed.code()).then(|| id.clone()));
        }
    }
    source.release(&address, connection);
    Ok(denied)
}

/// The address of a group's coordinator at the source. ListGroups silently omits a group that has no coordinator or
/// may not be described, whereas this fails in both cases.
pub(super) async fn find_coordinator(source: &mut Source, id: &Str) -> Result<Address> {
    let address = source.any.clone();
    let request = FindCoordinatorRequest { key: id.clone(), ..Default::default() };
    let mut connection = source.connect(&address).await?;
    let response = tasks::timeout(REQUEST_TIMEOUT, connection.ask_version(FIND_COORDINATOR_VERSION, &request)).await;
    let response = response.unwrap_or(Err(PeerError::TimedOut)).map_err(|error| source::failure(&address, &error))?;
    source.release(&address, connection);
    source::check(response.error_code, GROUP_RIGHT)?;
    Ok(Address { host: response.host.detached(), port: response.port as u16 })
}

/// Reads one group's offsets from its coordinator, and then that broker's metadata of the topics.
/// The metadata lets the caller tell deleted offsets from a deleted topic.
pub(super) async fn read_one(
    source: &mut Source,
    id: &Str,
    topics: &[Str],
    ends: &BTreeMap<Key, Offset>,
) -> Result<(Group, SourceTopics)> {
    let address = find_coordinator(source, id).await?;
    let mut connection = source.connect(&address).await?;
    // An open transaction does not fail the read: the source returns the last committed offset.
    let is_final = false;
    let responses = tasks::timeout(REQUEST_TIMEOUT, fetch(&mut connection, std::slice::from_ref(id), is_final)).await;
    let responses = responses.unwrap_or(Err(PeerError::TimedOut)).map_err(|error| source::failure(&address, &error))?;
    source.release(&address, connection);

    let mut group = Group { group_id: id.clone(), ..Group::default() };
    // A group that does not exist has no offsets.
    for response in responses.into_iter().filter(|response| response.error_code != ErrorCode::GroupIdNotFound.code()) {
        group.commits = commits_of(response, ends)?;
    }
    let described = source.ask(&address, &source::metadata_request(Some(topics))).await?.topics;
    Ok((group, described.into_iter().filter_map(|topic| Some((topic.name.clone()?, topic))).collect()))
}

/// Adds the groups that one broker coordinates, and that the mirror's settings select, to `found`. The error of a
/// single group becomes a problem there. `ends` and `is_final` are as in `read`.
async fn read_broker(
    source: &mut Source,
    address: &Address,
    ends: &BTreeMap<Key, Offset>,
    is_final: bool,
    found: &mut SourceGroups,
) -> Result<()> {
    let mut listed = source.ask(address, &ListGroupsRequest::default()).await?;
    // The text is the permission that an authorization error names.
    source::check(listed.error_code, "Describe on the groups")?;
    listed.groups.retain(|group| source.settings.selects_group(&group.group_id));
    // This sorts like `sort_by`, but all callers share its compiled code.
    listed.groups.shared_sort_by(|a, b| a.group_id.cmp(&b.group_id));
    found.listed.extend(listed.groups.iter().map(|group| group.group_id.clone()));

    // Share groups have start offsets instead of commits, which another API returns.
    let shares = listed.groups.extract_if(.., |group| group.protocol_type == "share");
    let shares = shares
        .map(|share| Group { is_active: is_active(&share.group_state), group_id: share.group_id, ..Group::default() })
        .collect();

    let mut connection = source.connect(address).await?;
    for groups in listed.groups.chunks(GROUPS_AT_ONCE) {
        let ids: Vec<Str> = groups.iter().map(|group| group.group_id.clone()).collect();
        let responses = tasks::timeout(REQUEST_TIMEOUT, fetch(&mut connection, &ids, is_final)).await;
        let responses =
            responses.unwrap_or(Err(PeerError::TimedOut)).map_err(|error| source::failure(address, &error))?;
        for (group, response) in groups.iter().zip(responses) {
            let is_active = is_active(&group.group_state);
            match commits_of(response, ends) {
                Ok(commits) if commits.is_empty() => {}
                Ok(commits) => found.groups.push(Group {
                    group_id: group.group_id.clone(),
                    is_active,
                    commits,
                    ..Group::default()
                }),
                Err(error) => found.problems.push(format!("group {}: {}", group.group_id, error.message).into()),
            }
        }
    }
    // This keeps the connection for the next request. After an error above it is dropped, along with any unread
    // responses.
    source.release(address, connection);
    Box::pin(super::share_groups::read(source, address, shares, ends, found)).await
}

/// Whether a group in this state has members. The state is empty if the source does not report it.
fn is_active(state: &str) -> bool {
    !state.is_empty() && !matches!(GroupState::parse(state), Some(GroupState::Empty | GroupState::Dead))
}

/// Fetches all offsets of these groups, with the requests pipelined. The responses are in the order of `ids`. With
/// `is_final`, the source returns an error for an offset that an open transaction may still change.
async fn fetch(
    connection: &mut Connection,
    ids: &[Str],
    is_final: bool,
) -> std::result::Result<Vec<OffsetFetchResponse>, PeerError> {
    let version = connection.version(Api::OffsetFetch)?.min(OFFSET_FETCH_VERSION);
    let mut responses = Vec::new();
    // An older version has no `require_stable`, so `is_final` has no effect with it.
    let require_stable = is_final && version == OFFSET_FETCH_VERSION;
    for id in ids {
        let request = OffsetFetchRequest { group_id: id.clone(), topics: None, require_stable, ..Default::default() };
        connection.send(version, &request).await?;
    }
    for _ in ids {
        responses.push(connection.receive::<OffsetFetchRequest>(version).await?);
    }
    Ok(responses)
}

/// A group's offsets in the partitions of `ends`, lowered to those end offsets, and sorted.
fn commits_of(response: OffsetFetchResponse, ends: &BTreeMap<Key, Offset>) -> Result<Vec<Commit>> {
    source::check(response.error_code, GROUP_RIGHT)?;
    let mut commits = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let Some((key, end)) = ends.get_key_value(&(topic.name.clone(), partition.partition_index)) else {
                continue;
            };
            source::check(partition.error_code, "Describe on the topic")?;
            // A negative offset means that the group has committed none.
            if partition.committed_offset >= 0 {
                commits.push(commit(
                    key,
                    partition.committed_offset.min(*end),
                    &partition.metadata.unwrap_or_default(),
                ));
            }
        }
    }
    commits.shared_sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(commits)
}

pub(super) fn commit(key: &Key, offset: Offset, metadata: &Str) -> Commit {
    Commit { topic: key.0.clone(), partition: key.1, offset, metadata: metadata.detached(), ..Commit::default() }
}
