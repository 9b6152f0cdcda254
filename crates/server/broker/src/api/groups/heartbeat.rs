//! Heartbeat (12), versions 0–4: renews a member's session, and reports when it must rejoin.
//!
//! Behaviour: the coordinator can delay the response until a rebalance begins (`groups/holding.rs`). The responses of a
//! connection keep their order, so the next request on it releases a delayed one.
//! Version notes: 3+ static members. Authorization: Read on the group.

use std::time::Duration;

use groups::{Answer, Command, Heartbeat};
use request_path::api::groups::ask;
use request_path::request::{Context, Outcome};
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::{HeartbeatRequest, HeartbeatResponse};

pub(crate) async fn handle(context: Context, request: HeartbeatRequest) -> Outcome<HeartbeatResponse> {
    let response = |code: ErrorCode| HeartbeatResponse { error_code: code.code(), ..HeartbeatResponse::default() };
    if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        return response(ErrorCode::GroupAuthorizationFailed).into();
    }

    // Copy the ids, so that a delayed response does not keep the request's buffer allocated.
    let group_id = request.group_id.detached();
    let member_id = request.member_id.detached();
    match answered(&context, group_id, member_id, command(&context, request)).await {
        // `held` is the time for which the coordinator has delayed the response. The request metrics leave it out.
        // `Done` has the error of a coordinator that was unloaded before it responded.
        Ok((Answer::Heartbeat(code) | Answer::Done(code), held)) => Outcome::RespondDelayed(response(code), held),
        Ok(_) => response(ask::UNEXPECTED).into(),
        // A member of a loading group cannot time out, because its session starts after the load.
        Err(ErrorCode::CoordinatorLoadInProgress) => response(ErrorCode::None).into(),
        Err(code) => response(code).into(),
    }
}

/// Submits a heartbeat to the group's coordinator. Returns its response, and the time for which it was delayed.
/// It serves both the classic and the consumer protocol, and fails if the coordinator cannot take the command.
pub(super) async fn answered(
    context: &Context,
    group_id: Str,
    member_id: Str,
    heartbeat: Command,
) -> Result<(Answer, Duration), ErrorCode> {
    // `seen` counts the requests that have arrived on this connection, and `another_after` below waits for one more.
    // It is read before the heartbeat starts, so that no later request is missed.
    let seen = context.session.arrivals();
    // The coordinator has handled the command when `start` returns. `asked` is the handle for its response.
    let mut asked = ask::start(context, &group_id, heartbeat)?;
    // The coordinator has not chosen to delay the response, which can then wait only for the commit of its records.
    if !asked.is_deferred {
        return Ok((asked.answer().await, Duration::ZERO));
    }

    let began = context.node.clock.monotonic();
    let held = || context.node.clock.monotonic().saturating_sub(began);
    // `answered` waits like `answer`, but does not consume `asked`, which is needed below.
    tokio::select! {
        biased;
        answer = asked.answered() => return Ok((answer, held())),
        () = context.session.another_after(seen) => {}
    }

    // Another request has arrived, whose response cannot overtake this one. Release the heartbeat that has this ticket.
    // Its response still comes through `asked`, so the release's own is not awaited.
    let release = Command::ReleaseHeartbeat { group_id: group_id.clone(), member_id, held: asked.ticket };
    ask::start(context, &group_id, release)?;
    Ok((asked.answer().await, held()))
}

/// Converts the request. `is_own_client` means Vltava's client library, whose responses the coordinator may delay by
/// default.
fn command(context: &Context, request: HeartbeatRequest) -> Command {
    Command::Heartbeat(Heartbeat {
        group_id: request.group_id,
        generation: request.generation_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        is_own_client: context.session.is_own_client(),
    })
}
