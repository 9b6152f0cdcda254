//! How the handlers of share groups check a request and reach the group coordinator.

use groups::{Answer, Command, ShareAnswer, ShareCommand, ShareGroup, StateFailures};
use metadata::features::SHARE_VERSION;
use request_path::api::groups::ask::{self as groups_ask, UNEXPECTED};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{CONSUMER_OFFSETS, ErrorCode, SHARE_GROUP_STATE, Str};

use crate::api::topics::auto_create::auto_create;

/// An error code with its message.
pub(super) type Error = (ErrorCode, Option<Str>);

const DISABLED: &str =
    "Share groups are disabled. Enable them with `kafka-features upgrade --feature share.version=1`.";

/// Checks that share groups are enabled, and that the principal may do this with the group.
pub(super) fn check(context: &Context, operation: Operation, group_id: &str) -> Result<(), Error> {
    if context.node.cluster.image().feature_level(SHARE_VERSION) < 1 {
        Err((ErrorCode::UnsupportedVersion, Some(Str::from_static(DISABLED))))
    } else if !context.allows(operation, Resource::group(group_id)) {
        Err((ErrorCode::GroupAuthorizationFailed, None))
    } else {
        Ok(())
    }
}

/// Sends a command to the group's coordinator on this broker, and turns an error result into `Err`. `UNEXPECTED` stands
/// for a result of the wrong type, which only a bug can cause.
pub(super) async fn ask(context: &Context, group_id: &Str, command: ShareCommand) -> Result<ShareAnswer, Error> {
    // The coordinator validates a heartbeat's fields itself.
    if group_id.is_empty() && !matches!(command, ShareCommand::Heartbeat(_)) {
        return Err((ErrorCode::InvalidGroupId, None));
    }
    match groups_ask::ask(context, group_id, Command::Share(group_id.clone(), command)).await {
        Ok(Answer::Share(ShareAnswer::Error(code, message))) => Err((code, message)),
        Ok(Answer::Share(answer)) => Ok(answer),
        Ok(_) => Err((UNEXPECTED, None)),
        Err(code) => Err((code, None)),
    }
}

pub(super) async fn group(context: &Context, group_id: &Str) -> Result<ShareGroup, Error> {
    match ask(context, group_id, ShareCommand::Describe).await? {
        ShareAnswer::Group(group) => Ok(group),
        _ => Err((UNEXPECTED, None)),
    }
}

/// Alters or deletes offsets. Returns the partitions whose share state could not be changed, with their errors.
pub(super) async fn change(context: &Context, group_id: &Str, command: ShareCommand) -> Result<StateFailures, Error> {
    match ask(context, group_id, command).await? {
        ShareAnswer::Changed(failures) => Ok(failures),
        _ => Err((UNEXPECTED, None)),
    }
}

/// Deletes a share group's state, which is its offsets and delivery states in `__share_group_state`, before the group
/// itself is deleted. Does nothing for a group of another type.
pub(crate) async fn delete_state(context: &Context, group_id: &Str) -> Result<(), ErrorCode> {
    // The number of partitions maps the group id to its coordinator.
    let partitions = context.node.cluster.image().topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len());
    let groups = &context.node.broker().groups;
    // `look_at` reads that coordinator's state (`ledger`). `None` means that there is no such share group, or that the
    // coordinator is not loaded on this broker. Success is safe in both cases, because the coordinator rejects the
    // deletion of a group that still has share state.
    if groups.look_at(group_id, partitions, |ledger, _| ledger.share_group(group_id).map(|_| ())).is_none() {
        return Ok(());
    }
    let all_topics = None;
    let failures =
        change(context, group_id, ShareCommand::DeleteOffsets(all_topics)).await.map_err(|(code, _)| code)?;
    // The error is retriable, so that the client repeats the deletion.
    if failures.is_empty() { Ok(()) } else { Err(ErrorCode::CoordinatorNotAvailable) }
}

/// Creates `__share_group_state` for the first share group. Returns whether it exists.
pub(super) async fn create_state_topic(context: &Context) -> bool {
    let exists = context.node.cluster.image().topic(SHARE_GROUP_STATE).is_some();
    // `is_none` tests for the error code NONE, which is a success.
    exists || auto_create(context, SHARE_GROUP_STATE).await.is_none()
}
