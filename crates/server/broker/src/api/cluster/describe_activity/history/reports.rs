//! The entries of the history that services report, and the presence of their instances.
//!
//! | The caller | May report | The entry names |
//! |---|---|---|
//! | A service: Write on the history's topic by its name, or Alter on the cluster | Schemas, connectors and denials | The reported user |
//! | Read and Write on that topic in another way, such as through `*` | The same | The caller, and the reported user as a claim |
//! | Any user | Its own logins and reads in the console | The caller |

use std::hash::{DefaultHasher, Hash, Hasher};

use broker_state::activity::shortened;
use request_path::request::Context;
use security::{Operation, Resource};
use traffic::changes::{Change, Presence, action, kind, outcome};
use types::{CHANGE_HISTORY, ErrorCode};
use wire::DescribeActivityRequest;

const MAX_REPORT_BYTES: usize = 1 << 20;
const MAX_ID_BYTES: usize = 128;

/// Queues the changes that a request reports. `None` if it has none.
pub(crate) fn accept(context: &Context, request: &DescribeActivityRequest) -> Option<ErrorCode> {
    let json = request.changes_report()?;
    Some(add_reported(context, json).err().unwrap_or(ErrorCode::None))
}

pub(crate) fn note_presence(context: &Context, presence: &Presence) {
    if context.keeps_history() && may_report(context) {
        let id = own_id(context, &format!("{:016x}-silent", presence.instance));
        let node = &context.node;
        node.activity.changes.note_presence(id, reporter(context), presence.is_leaving, node.clock.now_ms());
    }
}

/// A service also reads the topics that it writes, which tells it from a mere producer.
fn may_report(context: &Context) -> bool {
    let may = |operation| context.would_allow(operation, Resource::topic(CHANGE_HISTORY));
    context.is_service() || (may(Operation::Write) && may(Operation::Read))
}

fn add_reported(context: &Context, json: &str) -> Result<(), ErrorCode> {
    if !context.keeps_history() {
        return Ok(());
    }
    let parsed = (json.len() <= MAX_REPORT_BYTES).then(|| serde_json::from_str::<Vec<Change>>(json));
    let changes = parsed.and_then(Result::ok).ok_or(ErrorCode::InvalidRequest)?;
    if !changes.iter().all(is_access) && !may_report(context) {
        // For the log of denials.
        context.allows(Operation::Write, Resource::topic(CHANGE_HISTORY));
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    if !changes.iter().all(is_valid) {
        return Err(ErrorCode::InvalidRequest);
    }
    let queue = &context.node.activity.changes;
    if !queue.has_room() {
        return Err(ErrorCode::ThrottlingQuotaExceeded);
    }

    let is_service = context.is_service();
    for change in changes {
        let entry =
            if is_access(&change) { of_access(context, change) } else { of_report(context, change, is_service) };
        queue.add(entry, false, context.node.clock.now_ms());
    }
    Ok(())
}

fn is_access(change: &Change) -> bool {
    matches!(change.action.as_str(), action::LOG_IN | action::READ_RECORDS)
}

/// Brokers record the other kinds themselves, unless a service has denied the request.
fn is_valid(change: &Change) -> bool {
    let is_of_service = matches!(change.kind.as_str(), kind::SCHEMA | kind::CONNECTOR | kind::GAP);
    let is_denial = change.outcome == outcome::DENIED && kind::ALL.contains(&change.kind.as_str());
    (is_of_service || is_denial || is_access(change)) && change.id.len() + change.outcome.len() <= MAX_ID_BYTES
}

/// Takes nothing from the caller that would let it speak for another user.
fn of_access(context: &Context, reported: Change) -> Change {
    let mut entry = Change::new(&reported.action, kind::TOPIC, &reported.name);
    entry.address = reported.address;
    shortened(context.client_id()).clone_into(&mut entry.client);
    context.attribute(&mut entry);

    let mut outcome = outcome::DONE;
    if entry.action == action::LOG_IN {
        kind::USER.clone_into(&mut entry.kind);
        entry.name.clone_from(&entry.user);
    } else if !context.would_allow(Operation::Read, Resource::topic(&entry.name)) {
        outcome = outcome::DENIED;
    }
    Change { outcome: outcome.to_owned(), ..entry }
}

fn of_report(context: &Context, mut change: Change, is_service: bool) -> Change {
    if change.is_gap() {
        // Every reader sees all of a gap.
        let cause = if is_service { change.action } else { "a service has dropped some of its reports".to_owned() };
        let at_ms = if is_service { change.at_ms } else { context.node.clock.now_ms() };
        change = Change { id: change.id, ..Change::gap(&cause, at_ms) };
    } else if !is_service {
        context.attribute(&mut change);
    }

    if !change.id.is_empty() {
        change.id = own_id(context, &change.id);
    }
    Change { reported_by: Some(reporter(context)), ..change }
}

fn reporter(context: &Context) -> String {
    context.principal().map(|it| shortened(&it.to_string()).to_owned()).unwrap_or_default()
}

/// Readers skip a repeated id, so a caller must not be able to choose that of a node or of another service.
fn own_id(context: &Context, id: &str) -> String {
    let mut hasher = DefaultHasher::new();
    reporter(context).hash(&mut hasher);
    format!("service {:016x}-{id}", hasher.finish())
}
