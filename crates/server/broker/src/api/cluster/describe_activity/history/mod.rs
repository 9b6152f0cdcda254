//! A page of the history of changes. `reports.rs` takes the entries that services report.
//!
//! Authorization: a change needs Describe on its topic or group, and otherwise on the cluster. Its values need
//! DescribeConfigs, or Alter for a mirror. Its author needs Describe on the cluster, unless that is the caller.

mod reports;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use activity_reports::changes::{Action, Change, ChangePage, ChangeQuery, HIDDEN, Kind, Values, action, split_sum_key};
use batch::{BatchView, Records};
use config::key;
use metadata::ConfigResource;
use replica_manager::partition::Partition;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{CHANGE_HISTORY, Offset, TimestampMs};

pub(super) use self::reports::{accept, note_heartbeat, report_bytes};
use super::client_list::only_principal;

/// The records that one request searches. The caller then asks for the next page.
pub(super) const PAGE_BYTES: usize = 1 << 20;
/// The clocks of the nodes that write the history differ by less than this.
const MAX_CLOCK_SKEW_MS: TimestampMs = 3_600_000;

/// Returns the newest changes before the query's offset that match it and that the caller may see. The page has changes
/// only on the leader of the history's single partition.
pub(super) async fn page(context: &Context, query: &ChangeQuery) -> ChangePage {
    let image = context.node.cluster.image();
    let exists = image.topic(CHANGE_HISTORY).is_some();
    // `is_enabled` is this broker's value of the key. `is_overridden` means that the key is set for this broker alone,
    // so that the cluster-wide default has no effect on it.
    let is_overridden = image.config(&ConfigResource::broker(context.node.id), key!("vltava.history.enable")).is_some();
    let mut page = ChangePage { is_enabled: context.keeps_history(), is_overridden, exists, ..ChangePage::default() };
    // This is true while the broker has changes that it fails to write.
    page.is_stalled = context.node.activity.changes.is_stalled.load(Ordering::Relaxed);
    let topic = context.node.broker().partitions.topic(CHANGE_HISTORY);
    let Some(partition) = topic.and_then(|topic| topic.partition(0)).filter(|partition| partition.is_leader()) else {
        return page;
    };

    page.is_leader = true;
    let log_start = partition.log_start();
    let end = query.before_offset.map_or(partition.high_watermark(), |offset| offset.min(partition.high_watermark()));
    let since_ms = query.since_ms;
    let read = tasks::blocking(move || read_before(&partition, end, since_ms)).await;
    let stored = read.unwrap_or_else(|error| Stored { error: Some(error.to_string()), ..Stored::default() });

    page.error = stored.error.map(|error| format!("cannot read {CHANGE_HISTORY}: {error}"));
    page.next_offset = stored.next_offset;
    page.start_ms = stored.start_ms;
    // Retention has deleted old changes, and the search has not yet reached the start of the queried period.
    page.has_expired = log_start > 0 && !stored.has_reached_time;

    // Without Describe on the cluster, a caller sees no other author than its own principal.
    let only_principal = only_principal(context);
    let mut count = 0;
    for (offset, change) in stored.changes {
        if count >= query.limit.max(1) {
            // The next page reads the records before this offset, so it starts with the change that did not fit.
            page.next_offset = Some(offset + 1);
            break;
        }
        // The filter sees only what the caller may see.
        let visible = visible_part(context, change, only_principal.as_deref());
        if let Some(change) = visible.filter(|change| query.matches(change)) {
            // A gap is an entry which says that changes may be missing. One after the queried period does not count
            // towards the limit.
            count += usize::from(!query.is_later_gap(&change));
            page.changes.push(change);
        }
    }

    page
}

#[derive(Default)]
struct Stored {
    /// With their offsets, the newest first.
    changes: Vec<(Offset, Change)>,
    /// The offset before which the next page continues, if the byte limit has ended the search.
    next_offset: Option<Offset>,
    /// Whether the search has reached records that are older than the queried period.
    has_reached_time: bool,
    /// When the oldest record of the log was written, if the search has reached it.
    start_ms: Option<TimestampMs>,
    error: Option<String>,
}

/// Reads batches backwards from `end`. Waits for the disk.
/// It stops at the log start, before `since_ms`, after `PAGE_BYTES`, or at the first error.
fn read_before(partition: &Arc<Partition>, mut end: Offset, since_ms: Option<TimestampMs>) -> Stored {
    let mut stored = Stored::default();
    let mut bytes = 0;
    while end > partition.log_start() && !stored.has_reached_time {
        if bytes >= PAGE_BYTES {
            stored.next_offset = Some(end);
            break;
        }
        match read_batch(partition, end, &mut stored.changes) {
            Ok((base_offset, written_ms, size)) => {
                // Compaction or a lost record can leave a hole, in which a read finds a later batch.
                end = base_offset.min(end - 1);
                bytes += size;
                stored.start_ms = (end <= partition.log_start()).then_some(written_ms);
                // A batch at a lower offset can have a later time if another node wrote it, so the search allows for
                // the clock skew. Without `since_ms` this is false.
                stored.has_reached_time = since_ms > Some(written_ms.saturating_add(MAX_CLOCK_SKEW_MS));
            }
            Err(error) => {
                stored.error = Some(error);
                break;
            }
        }
    }
    stored
}

/// Reads the batch that contains the offset `end - 1`, and adds its changes below `end`. Returns the batch's base
/// offset, time and size.
fn read_batch(
    partition: &Partition,
    end: Offset,
    changes: &mut Vec<(Offset, Change)>,
) -> Result<(Offset, TimestampMs, usize), String> {
    // A limit of one byte reads exactly one batch.
    let slice = partition.read_own(end - 1, 1).map_err(|code| code.to_string())?.ok_or("the log ends early")?;
    let bytes = slice.read().map_err(|error| error.to_string())?;
    let batch = BatchView::parse_stored(&bytes).map_err(|error| error.to_string())?;
    batch.check_crc().map_err(|error| error.to_string())?;
    let header = batch.header();

    let first = changes.len();
    for record in Records::new(&bytes).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        let parsed = record.value.and_then(|value| serde_json::from_slice(&value).ok());
        // A record that cannot be parsed is shown as a gap, so that it does not disappear silently.
        let unreadable =
            || Change { id: record.offset.to_string(), ..Change::gap("a record is no change", header.max_timestamp()) };
        if record.offset < end {
            changes.push((record.offset, parsed.unwrap_or_else(unreadable)));
        }
    }
    // The list has the newest change first.
    changes[first..].reverse();
    Ok((header.base_offset(), header.max_timestamp(), bytes.len()))
}

/// Returns a change without the values and the author that the caller may not see, or `None` if it may not see the
/// change at all. The values are `before` and `after`: what the change has replaced, and what it has set. With
/// `only_principal`, all other authors are hidden. `would_allow` checks the ACLs without counting a denial.
fn visible_part(context: &Context, mut change: Change, only_principal: Option<&str>) -> Option<Change> {
    let connector_group = format!("connect-{}", change.name);
    let resource = match change.known_kind() {
        // A gap is an entry which says that changes may be missing. Every caller sees it, but not always the principal
        // that has reported it.
        Some(Kind::Gap) if only_principal.is_some() => return Some(Change { reported_by: None, ..change }),
        Some(Kind::Gap) => return Some(change),
        Some(Kind::Topic) => Resource::topic(&change.name),
        Some(Kind::Group) => Resource::group(&change.name),
        // As in Connect's REST API, the group `connect-NAME` stands for the connector, and Alter on the cluster also
        // gives access to it.
        Some(Kind::Connector) if !context.would_allow(Operation::Alter, Resource::CLUSTER) => {
            Resource::group(&connector_group)
        }
        _ => Resource::CLUSTER,
    };
    let may_describe_topic = |topic: &str| context.would_allow(Operation::Describe, Resource::topic(topic));
    if !context.would_allow(Operation::Describe, resource) || !change.topic.as_deref().is_none_or(may_describe_topic) {
        return None;
    }

    // Describe is enough for the values of offsets, ACLs, credentials and schemas, as in the APIs that list them. A
    // change of a group's offsets is one that has a `topic`.
    let is_group_deletion = change.known_kind() == Some(Kind::Group) && change.known_action() == Some(Action::Delete);
    let needs_only_describe =
        change.topic.is_some() || matches!(change.known_kind(), Some(Kind::Acl | Kind::User | Kind::Schema));
    // A mirror's values name topics, so they need Alter on the cluster.
    let for_values =
        if change.known_kind() == Some(Kind::Mirror) { Operation::Alter } else { Operation::DescribeConfigs };
    if is_group_deletion {
        // The keys of a deleted group's offsets start with their topic.
        change.before.retain(|key, _| may_describe_topic(key.split(':').next().unwrap_or_default()));
    } else if change.is_sum() {
        // A sum is an entry that only counts requests which have no entry of their own.
        change.after = visible_sums(context, change.after);
    } else if change.known_kind() == Some(Kind::Cluster) && change.action.starts_with(action::ELECT) {
        // The keys of an election's values are topic names.
        change.after.retain(|topic, _| may_describe_topic(topic));
    } else if !needs_only_describe && !context.would_allow(for_values, resource) {
        change.before.clear();
        change.after.clear();
    }

    // These fields could identify the author too. `reported_by` is the principal of the service that has reported the
    // change, and `claimed_user` is the user for whom the author claimed to act.
    if only_principal.is_some_and(|own| own != change.user) {
        HIDDEN.clone_into(&mut change.user);
        change.address.clear();
        change.client.clear();
        change.reported_by = None;
        change.claimed_user = None;
    }
    Some(change)
}

/// The numbers of a sum, without the names of the resources that the caller may not describe.
fn visible_sums(context: &Context, sums: Values) -> Values {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for (key, count) in sums {
        let visible = match split_sum_key(&key) {
            // An empty change of the resource tests whether the caller may see it. The counts of hidden names are
            // merged.
            Some([action, kind, name]) if visible_part(context, Change::new("", kind, name), None).is_none() => {
                format!("{action} {kind}")
            }
            _ => key.clone(),
        };
        let sum = counts.entry(visible).or_default();
        *sum = sum.saturating_add(count.parse().unwrap_or(0));
    }
    counts.into_iter().map(|(key, count)| (key, count.to_string())).collect()
}
