//! Closes the connections of a principal whose SCRAM credentials are deleted or replaced, for `vltava users`.
//!
//! After a replacement, the request also has a *password query*, which lists a check value of each new credential. The
//! user must have no other credentials.
//!
//! The caller's own connection stays, and so do those of other nodes, whose number is the response's `ClientCount`.
//!
//! Authorization: Alter on the cluster.

use std::time::Duration;

use activity_reports::changes::{Change, action, kind};
use broker_state::activity::shortened;
use broker_state::node::Node;
use metadata::image::ScramKey;
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::{DescribeActivityRequest, DescribeActivityResponse, PasswordQuery};

/// How long this broker may take to learn that the credentials are deleted or replaced.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// An authentication that has read the credentials before their change completes within this time.
const AUTHENTICATION_TIME: Duration = Duration::from_millis(250);
/// Kafka's numbers of SCRAM-SHA-256 and SCRAM-SHA-512.
const MECHANISMS: [i8; 2] = [1, 2];

/// Waits until this broker no longer accepts the user's old credentials, and then closes the principal's connections.
/// The cluster's audit history records a success, and a failed authorization.
pub(super) async fn handle(
    context: &Context,
    principal: &str,
    request: &DescribeActivityRequest,
) -> DescribeActivityResponse {
    let user = principal.strip_prefix("User:");
    // `shortened` truncates a long name, because the client has chosen it.
    let mut change = Change::new(action::DISCONNECT, kind::USER, shortened(principal));
    // This is `None` if another node has forwarded the request and so records it, if a node sends it for itself on a
    // controller listener, or if the client has not authenticated.
    let history = context.begin_changes();

    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        if let Some(history) = &history {
            history.record(change.clone(), code.code());
        }
        return rejected(code, "Closing a user's connections needs Alter on the cluster.");
    }

    // After a deletion there is no query, and the empty list means that no credential may remain.
    let replacements =
        if request.has_password_query() { request.password_query() } else { Ok(PasswordQuery::default()) };
    let Ok(replacements) = replacements else {
        return rejected(ErrorCode::InvalidRequest, "The password query is malformed.");
    };

    // Wait until the old credentials are gone here. Otherwise the client would authenticate again at once. Only a
    // principal of the type `User` can have SCRAM credentials.
    if let Some(user) = user
        && !until_only(&context.node, user, &replacements).await
    {
        return rejected(ErrorCode::RequestTimedOut, "This broker still has SCRAM credentials of the user.");
    }

    // The second pass closes the connections that were still authenticating with the old credentials during the first.
    let mut closed = close(context, principal);
    tasks::sleep(AUTHENTICATION_TIME).await;
    closed += close(context, principal);
    let connections = context.node.activity.clients.of_principal(principal);
    let of_nodes = connections.iter().filter(|(_, client)| client.is_node).count();

    let by = context.principal().map(ToString::to_string);
    tracing::info!(principal = shortened(principal), closed, of_nodes, by, "closed the connections of a principal");
    // The history's entry shows the number of connections before and after.
    change.set("connections", Some((closed + of_nodes).to_string()), Some(of_nodes.to_string()));
    if let Some(history) = history {
        history.record(change, ErrorCode::None.code());
    }

    let mut response = DescribeActivityResponse { client_count: of_nodes as i32, ..Default::default() };
    response.set_closed_connections(closed.to_string());
    response
}

/// Waits until the user has no other SCRAM credentials than `replacements`. Returns false after the timeout.
async fn until_only(node: &Node, user: &str, replacements: &PasswordQuery) -> bool {
    let has_other = |key: &ScramKey| {
        let image = node.cluster.image();
        let Some(stored) = image.scram_credentials().get(key) else { return false };
        let mut offered = replacements.credentials.iter().filter(|offered| offered.mechanism == key.mechanism);
        // A check value identifies a credential without revealing its keys.
        let is_replaced = offered.any(|offered| stored.current().has_check_value(&offered.check_value));
        // A rotation can keep the old password valid beside the new one.
        !is_replaced || stored.valid_old(node.clock.now_ms()).is_some()
    };

    let keys = MECHANISMS.map(|mechanism| ScramKey { user: user.into(), mechanism });
    let deadline = node.clock.monotonic() + METADATA_TIMEOUT;
    while keys.iter().any(&has_other) {
        if node.clock.monotonic() >= deadline {
            return false;
        }
        tasks::sleep(POLL_INTERVAL).await;
    }
    true
}

/// Closes the principal's connections, except the caller's own and those of nodes. Returns how many it has closed.
fn close(context: &Context, principal: &str) -> usize {
    let node = &context.node;
    let mut closed = 0;
    for (id, client) in node.activity.clients.of_principal(principal) {
        if !client.is_node && id != context.session.id() {
            closed += usize::from(node.memory.connections.close(id));
        }
    }
    closed
}

fn rejected(code: ErrorCode, message: &str) -> DescribeActivityResponse {
    DescribeActivityResponse { error_code: code.code(), error_message: Some(message.into()), ..Default::default() }
}
