//! How the handlers of groups reach a coordinator.

use coordinators::coordinator::Asked;
use groups::{Answer, Command, GroupCoordinator};
use metadata::features::{GROUP_VERSION, STREAMS_VERSION};
use types::{CONSUMER_OFFSETS, ErrorCode};
use wire::Api;

use super::forward::forward;
use crate::request::Context;
use crate::request::incompatible::Fault;

/// Submits a command to the group's coordinator, which has handled it when this returns.
/// The result is a handle for the response, which may come later.
pub fn start(context: &Context, group_id: &str, command: Command) -> Result<Asked<GroupCoordinator>, ErrorCode> {
    let image = context.node.cluster.image();
    // The number of partitions decides which one has the group. It is `None` if the topic does not exist yet.
    let partitions = image.topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len());
    context.node.broker().groups.ask(group_id, partitions, command)
}

/// Submits a command to the group's coordinator, and waits for the result. An error code from the coordinator becomes
/// `Err`, like a failure to submit.
pub async fn ask(context: &Context, group_id: &str, command: Command) -> Result<Answer, ErrorCode> {
    if context.sent_version() == 0 && needs_forwarding(context, group_id) {
        // A forwarded request retries on its own, so a later commit of this connection could otherwise overtake it.
        let _postponed = context.session.postpone();
        let forwarded = Box::pin(forward(context, group_id, command)).await;
        // The client may ignore the error, so the operator must learn of it.
        return forwarded.inspect_err(|code| context.report_incompatible(Fault::NotForwarded(*code)));
    }
    match start(context, group_id, command)?.answer().await {
        // `Done` is the response that has only an error code.
        Answer::Done(code) if !code.is_none() => Err(code),
        answer => Ok(answer),
    }
}

/// Whether a request of version 0 is for offsets, and this broker is not their coordinator or is still loading them.
#[cold]
fn needs_forwarding(context: &Context, group_id: &str) -> bool {
    let partitions = context.node.cluster.image().topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len());
    let is_here = |partitions| context.node.broker().groups.look_at(group_id, partitions, |_, _| Some(())).is_some();
    matches!(context.api(), Api::OffsetCommit | Api::OffsetFetch) && !partitions.is_some_and(is_here)
}

/// The error for a result whose type does not match its command. Only a bug in Vltava can cause it.
pub const UNEXPECTED: ErrorCode = ErrorCode::UnknownServerError;

/// Returns true if the consumer protocol is enabled: its feature is finalized, and the configuration includes it.
pub fn serves_consumer_protocol(context: &Context) -> bool {
    serves(context, GROUP_VERSION, "consumer")
}

/// The same for the streams protocol.
pub fn serves_streams_protocol(context: &Context) -> bool {
    serves(context, STREAMS_VERSION, "streams")
}

/// The error message when streams groups are disabled.
pub const STREAMS_DISABLED: &str = "Streams groups are disabled. They need the feature streams.version=1, and \
                                           `streams` in group.coordinator.rebalance.protocols.";

fn serves(context: &Context, feature: &str, name: &str) -> bool {
    let protocols = context.node.settings.get_list(config::key!("group.coordinator.rebalance.protocols"));
    context.node.cluster.image().feature_level(feature) >= 1 && protocols.iter().any(|protocol| protocol == name)
}
