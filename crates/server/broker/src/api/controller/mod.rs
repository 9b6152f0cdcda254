//! The APIs with which brokers and controllers reach the active controller. Each needs ClusterAction on the cluster,
//! and fails with NOT_CONTROLLER on any other node. `controller_link/messages.rs` has the opposite direction.

pub(crate) mod allocate_producer_ids;
pub(crate) mod alter_partition;
pub(crate) mod assign_replicas_to_dirs;
pub(crate) mod broker_heartbeat;
pub(crate) mod broker_registration;
pub(crate) mod controller_registration;
pub(crate) mod envelope;

use metadata::{Answer, Command, Refusal};
use request_path::request::Context;
use types::ErrorCode;

/// Authorizes a command, submits it to this node's controller, and waits until its records are committed. `pick`
/// extracts the result from the controller's `Answer`. It returns `None` for the variant of another command, which only
/// a bug can cause. A `Refusal` is an error code with a message.
async fn submit<T>(
    context: &Context,
    command: Command,
    pick: fn(Answer) -> Option<Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let failed = |code: ErrorCode| Refusal::new(code, code.to_string());
    context.require_cluster_action().map_err(failed)?;
    // These commands take no share of the memory for administrative requests, so they never wait behind those.
    let no_memory_permit = None;
    // The ignored value is the metadata offset that includes the command's effect.
    let (answer, _) = context.node.kraft.ask_controller(command, no_memory_permit).await.map_err(failed)?;
    pick(answer).unwrap_or_else(|| Err(failed(ErrorCode::UnknownServerError)))
}

fn code_of<T>(result: &Result<T, Refusal>) -> i16 {
    result.as_ref().map_or_else(|refusal| refusal.code, |_| ErrorCode::None).code()
}
