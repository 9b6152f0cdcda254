//! Heartbeat (12), versions 0–4: a member is alive, and hears when it must join again.
//!
//! Behaviour: in a stable group the answer is held for a moment and leaves the instant a rebalance begins. Answers of a
//! connection keep the order of their requests, so a held one gives way as soon as another request arrives behind it.
//! Only clients whose heartbeats travel beside their other work are held: those that are known for it by the name they give
//! in ApiVersions. KafkaJS, Sarama and others wait for the answer before they send anything else. franz-go asks for one more
//! heartbeat before it ends a transaction: in groups that commit within transactions, its heartbeats are not held.
//! Version notes: 3+ static members. Authorization: Read on the group.

use groups::{Answer, Command, Heartbeat};
use request_path::api::groups::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::{HeartbeatRequest, HeartbeatResponse};

pub(crate) async fn handle(context: Context, request: HeartbeatRequest) -> HeartbeatResponse {
    let code = beat(&context, request).await;
    HeartbeatResponse { error_code: code.code(), ..HeartbeatResponse::default() }
}

/// Names (or their beginnings) of clients that send heartbeats beside their other requests: Java's, librdkafka and what is
/// built on it, franz-go, and the client of this project.
const HEARTBEATS_BESIDE_WORK: [&str; 6] =
    ["apache-kafka-java", "librdkafka", "confluent-kafka-", "rdkafka", FRANZ_GO, "vltava-client"];
/// Waits for the answer to a heartbeat before it ends a transaction.
const FRANZ_GO: &str = "kgo";

fn may_hold(software: Option<&str>) -> bool {
    software.is_some_and(|name| HEARTBEATS_BESIDE_WORK.iter().any(|known| name.starts_with(known)))
}

/// The same for groups whose coordinator assigns: there it is not known whether a transaction is about to end.
pub(super) fn may_hold_consumer(software: Option<&str>) -> bool {
    may_hold(software) && software != Some(FRANZ_GO)
}

/// librdkafka times out a ConsumerGroupHeartbeat after the heartbeat interval of the last response.
pub(super) fn interval_is_timeout(software: Option<&str>) -> bool {
    software.is_some_and(|name| name.contains("rdkafka") || name.starts_with("confluent-kafka-"))
}

async fn beat(context: &Context, request: HeartbeatRequest) -> ErrorCode {
    if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        return ErrorCode::GroupAuthorizationFailed;
    }
    // While the answer is held, nothing here holds the buffer that the request came in.
    let (group_id, member_id) = (request.group_id.detached(), request.member_id.detached());
    match answered(context, group_id, member_id, command(request, context.session.software())).await {
        Ok(Answer::Heartbeat(code) | Answer::Done(code)) => code,
        Ok(_) => ask::UNEXPECTED,
        // A member of a group that is being loaded has nothing to fear: its session begins after the load.
        Err(ErrorCode::CoordinatorLoadInProgress) => ErrorCode::None,
        Err(code) => code,
    }
}

/// The answer to a heartbeat of either protocol. The coordinator may hold it until the next request of the connection arrives.
pub(super) async fn answered(
    context: &Context,
    group_id: Str,
    member_id: Str,
    heartbeat: Command,
) -> Result<Answer, ErrorCode> {
    let seen = context.session.arrivals();
    let mut asked = ask::start(context, &group_id, heartbeat)?;
    tokio::select! {
        biased;
        answer = asked.answered() => return Ok(answer),
        () = context.session.another_after(seen) => {}
    }
    let release = Command::ReleaseHeartbeat { group_id: group_id.clone(), member_id, held: asked.ticket };
    ask::start(context, &group_id, release)?;
    Ok(asked.answer().await)
}

fn command(request: HeartbeatRequest, software: Option<&str>) -> Command {
    Command::Heartbeat(Heartbeat {
        group_id: request.group_id,
        generation: request.generation_id,
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        may_hold: may_hold(software),
        precedes_transaction_end: software == Some(FRANZ_GO),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_are_known_for_it_are_held() {
        assert!(may_hold(Some("apache-kafka-java")) && may_hold(Some("confluent-kafka-python")));
        assert!(may_hold(Some("kgo")) && !may_hold_consumer(Some("kgo")));
        assert!(may_hold_consumer(Some("librdkafka")));
        assert!(!may_hold(None) && !may_hold(Some("sarama")) && !may_hold(Some("aiokafka")));
    }

    #[test]
    fn clients_built_on_librdkafka_time_out_after_the_interval() {
        for name in ["librdkafka", "rust-rdkafka", "confluent-kafka-go"] {
            assert!(interval_is_timeout(Some(name)), "{name}");
        }
        assert!(!interval_is_timeout(Some("apache-kafka-java")) && !interval_is_timeout(None));
    }
}
