//! StreamsGroupTopologyDescriptionUpdate (93), version 0 (KIP-1331).
//!
//! Like Kafka without a plug-in, the broker never requests a description, and rejects one with UNSUPPORTED_VERSION.
//! Authorization: Read on the group.

use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request, StreamsGroupTopologyDescriptionUpdateResponse as Response,
};

const NO_PLUGIN: &str = "Vltava has no topology description plugin. Print Topology.describe() in the application.";

pub(crate) async fn handle(context: Context, request: Request) -> Response {
    let (code, error_message) = match context.allows(Operation::Read, Resource::group(&request.group_id)) {
        true => (ErrorCode::UnsupportedVersion, Some(Str::from_static(NO_PLUGIN))),
        false => (ErrorCode::GroupAuthorizationFailed, None),
    };
    Response { error_code: code.code(), error_message, ..Default::default() }
}
