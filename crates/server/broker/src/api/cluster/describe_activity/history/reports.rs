//! The entries of the cluster's history of changes that services report, and the heartbeats of their instances.
//!
//! | The caller has | May report | The entry names |
//! |---|---|---|
//! | Write on the history's topic by name, or Alter on the cluster | Schemas, connectors, denials | The reported user |
//! | Read and Write on it in another way, as through `*` | The same | The caller, and that user as a claim |
//! | Neither | Its own logins and reads in the console | The caller |

use std::hash::{DefaultHasher, Hash, Hasher};

use activity_reports::changes::{Action, Change, Heartbeat, Kind, Outcome, kind, outcome};
use broker_state::activity::shortened;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{CHANGE_HISTORY, ErrorCode};
use wire::DescribeActivityRequest;

const MAX_REPORT_BYTES: usize = 1 << 20;
/// The size limit of a report from a caller without the permission to report.
const MAX_ACCESS_REPORT_BYTES: usize = 2 << 10;
/// A report of many short keys grows by about this factor.
const PARSED_FACTOR: usize = 16;
const MAX_ID_BYTES: usize = 128;

/// Queues the changes that a request reports, and returns the error code for the response. `None` if it has no report.
pub(crate) fn accept(context: &Context, request: &DescribeActivityRequest) -> Option<ErrorCode> {
    let json = request.changes_report()?;
    Some(add_reported(context, json).err().unwrap_or(ErrorCode::None))
}

/// About the memory that the report of a request takes when it is parsed.
pub(crate) fn report_bytes(request: &DescribeActivityRequest) -> usize {
    request.changes_report().map_or(0, |json| PARSED_FACTOR * json.len().min(MAX_REPORT_BYTES))
}

/// Notes that an instance of a service is running. If its heartbeats time out, the brokers add a gap to the history: an
/// entry which says that changes may be missing.
pub(crate) fn note_heartbeat(context: &Context, heartbeat: &Heartbeat) {
    if context.keeps_history() && may_report(context) {
        let id = own_id(context, &format!("{:016x}", heartbeat.instance));
        let node = &context.node;
        // The brokers with an epoch up to this one are registered now, so they receive the instance's heartbeats too.
        let epoch = node
            .cluster
            .image()
            .brokers()
            .values()
            .filter(|broker| broker.is_active())
            .map(|broker| broker.epoch)
            .max();
        node.activity.changes.note_heartbeat(
            id,
            reporter(context),
            heartbeat,
            epoch.unwrap_or(-1),
            node.clock.now_ms(),
        );
    }
}

/// Whether the caller may report more than its own access, as in the first two rows of the table. Write on all topics
/// is not enough, because a producer such as a replicator has that.
fn may_report(context: &Context) -> bool {
    let may = |operation| context.would_allow(operation, Resource::topic(CHANGE_HISTORY));
    context.is_service() || (may(Operation::Write) && may(Operation::Read))
}

/// Logs the denial and returns its error code. A caller with Describe on the cluster, which every service needs, may be
/// a service whose changes are now missing. So the history also gets a gap, at most once an hour.
fn reject(context: &Context) -> ErrorCode {
    // `allows` is called only because it writes the denial to the audit log.
    context.allows(Operation::Write, Resource::topic(CHANGE_HISTORY));
    if context.would_allow(Operation::Describe, Resource::CLUSTER) {
        context.node.activity.changes.note_rejected_report(reporter(context), context.node.clock.now_ms());
    }
    ErrorCode::TopicAuthorizationFailed
}

/// Validates all changes of a report, a JSON array, and queues them for the history's topic. One rejection queues none.
fn add_reported(context: &Context, json: &str) -> Result<(), ErrorCode> {
    // While the history is off, a report is accepted and dropped.
    if !context.keeps_history() {
        return Ok(());
    }
    let may_report = may_report(context);
    // A caller that may report only its own logins and reads cannot make the broker parse a large report.
    if !may_report && json.len() > MAX_ACCESS_REPORT_BYTES {
        return Err(reject(context));
    }

    let parsed = Some(json).filter(|json| json.len() <= MAX_REPORT_BYTES).and_then(Change::parse_report);
    let changes = parsed.ok_or(ErrorCode::InvalidRequest)?;
    if !may_report && !changes.iter().all(is_access) {
        return Err(reject(context));
    }
    if !changes.iter().all(is_valid) {
        return Err(ErrorCode::InvalidRequest);
    }
    let queue = &context.node.activity.changes;
    // Reports may fill only half of the queue, which leaves capacity for the node's own changes. The service keeps the
    // changes and retries.
    if !queue.has_room() {
        return Err(ErrorCode::ThrottlingQuotaExceeded);
    }

    // `is_service` holds for the first row of the table above, in which the history trusts the reported user.
    let is_service = context.is_service();
    // The history limits how much each user may add. Reported changes count against an ordinary user's budget.
    let is_administrator = false;
    for change in changes {
        let entry =
            if is_access(&change) { of_access(context, change) } else { of_report(context, change, is_service) };
        queue.add(entry, is_administrator, context.node.clock.now_ms());
    }
    Ok(())
}

/// Whether the change is a login or a read of records in the console, which any caller may report for itself.
fn is_access(change: &Change) -> bool {
    matches!(change.known_action(), Some(Action::LogIn | Action::ReadRecords))
}

/// Whether a service may report this kind of change. Brokers record the other kinds themselves, unless a service has
/// denied the request.
fn is_valid(change: &Change) -> bool {
    let is_of_service = matches!(change.known_kind(), Some(Kind::Schema | Kind::Connector | Kind::Gap));
    let is_denial = change.known_outcome() == Some(Outcome::Denied) && change.known_kind().is_some();
    (is_of_service || is_denial || is_access(change)) && change.id.len() + change.outcome.len() <= MAX_ID_BYTES
}

/// Builds the entry of a login or a read. Ignores every field with which the caller could impersonate another user.
fn of_access(context: &Context, reported: Change) -> Change {
    let mut entry = Change::new(&reported.action, kind::TOPIC, &reported.name);
    entry.address = reported.address;
    shortened(context.client_id()).clone_into(&mut entry.client);
    // This fills in the connection's own user and address. A reported address that differs is shown as a claim.
    context.attribute(&mut entry);

    // The broker decides the outcome of a read from the caller's own ACLs.
    let mut outcome = outcome::DONE;
    if entry.known_action() == Some(Action::LogIn) {
        kind::USER.clone_into(&mut entry.kind);
        entry.name.clone_from(&entry.user);
    } else if !context.would_allow(Operation::Read, Resource::topic(&entry.name)) {
        outcome = outcome::DENIED;
    }
    let id = if reported.id.is_empty() { reported.id } else { own_id(context, &reported.id) };
    Change { id, outcome: outcome.to_owned(), ..entry }
}

/// Builds the entry of any other reported change. Only a trusted service (`is_service`) chooses its user and its time.
fn of_report(context: &Context, mut change: Change, is_service: bool) -> Change {
    if change.is_gap() {
        // Every reader sees all of a gap, so an untrusted caller must not choose its text.
        let cause = if is_service { change.action } else { "a service has dropped some of its reports".to_owned() };
        let at_ms = if is_service { change.at_ms } else { context.node.clock.now_ms() };
        change = Change { id: change.id, ..Change::gap(&cause, at_ms) };
    } else if !is_service {
        // The entry names the caller and the current time, and shows the reported user as a claim.
        context.attribute(&mut change);
    }

    if !change.id.is_empty() {
        change.id = own_id(context, &change.id);
    }
    Change { reported_by: Some(reporter(context)), ..change }
}

fn reporter(context: &Context) -> String {
    context.principal().map(|principal| shortened(&principal.to_string()).to_owned()).unwrap_or_default()
}

/// Prefixes an id with a hash of the caller's principal. Readers skip a repeated id, so a caller must not be able to
/// choose that of a node or of another service.
fn own_id(context: &Context, id: &str) -> String {
    let mut hasher = DefaultHasher::new();
    reporter(context).hash(&mut hasher);
    format!("service {:016x}-{id}", hasher.finish())
}
