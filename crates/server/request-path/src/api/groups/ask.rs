//! How the handlers of groups reach a coordinator.

use coordinators::coordinator::Asked;
use groups::{Answer, Command, GroupCoordinator};
use metadata::features::{GROUP_VERSION, STREAMS_VERSION};
use types::{CONSUMER_OFFSETS, ErrorCode};

use crate::request::Context;

/// Starts asking the coordinator of a group; what it decides is decided when this returns.
pub fn start(context: &Context, group_id: &str, command: Command) -> Result<Asked<GroupCoordinator>, ErrorCode> {
    let image = context.node.cluster.image();
    let partitions = image.topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len());
    context.node.broker().groups.ask(group_id, partitions, command)
}

/// Asks the coordinator of a group and waits for its answer.
pub async fn ask(context: &Context, group_id: &str, command: Command) -> Result<Answer, ErrorCode> {
    match start(context, group_id, command)?.answer().await {
        Answer::Done(code) if !code.is_none() => Err(code),
        answer => Ok(answer),
    }
}

/// The answer was not of the kind that the command has: it cannot happen, and is an error of ours if it does.
pub const UNEXPECTED: ErrorCode = ErrorCode::UnknownServerError;

/// Is the consumer protocol served here? Its feature is finalised, and the configuration does not leave it out.
pub fn serves_consumer_protocol(context: &Context) -> bool {
    serves(context, GROUP_VERSION, "consumer")
}

/// The same for the streams protocol.
pub fn serves_streams_protocol(context: &Context) -> bool {
    serves(context, STREAMS_VERSION, "streams")
}

/// The error message when streams groups are not served.
pub const STREAMS_DISABLED: &str = "Streams groups are disabled. They need the feature streams.version=1, and \
                                           `streams` in group.coordinator.rebalance.protocols.";

fn serves(context: &Context, feature: &str, name: &str) -> bool {
    let protocols = context.node.settings.get_list(config::key!("group.coordinator.rebalance.protocols"));
    context.node.cluster.image().feature_level(feature) >= 1 && protocols.iter().any(|protocol| protocol == name)
}
