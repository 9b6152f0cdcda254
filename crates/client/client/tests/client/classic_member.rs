//! Tests of `ClassicMember`, the classic group protocol client that the consumer, Connect and Streams share.

use std::time::Duration;

use bytes::Bytes;
use vltava_client::{ClassicMember, ClientConfig, Consumer, ConsumerConfig, CoordinatorLink, ErrorCode, MemberError};
use wire::JoinGroupResponse;

use crate::fixture::{Fixture, unique};
use crate::scripted::ScriptedBroker;

const TIMEOUT: Duration = Duration::from_secs(60);

fn member(fixture: &Fixture, group: &str, protocol_type: &'static str) -> ClassicMember {
    let link = CoordinatorLink::new(ClientConfig::new(fixture.servers.as_str()), group).expect("a valid configuration");
    link.classic_member(protocol_type, TIMEOUT, TIMEOUT)
}

async fn join(member: &ClassicMember) -> Result<JoinGroupResponse, MemberError> {
    loop {
        match member.join(vec![("echo", Bytes::from("payload"))]).await {
            Err(MemberError::Rebalance | MemberError::Retriable(_)) => {
                tokio::time::sleep(Duration::from_millis(10)).await
            }
            result => return result,
        }
    }
}

/// Joins and syncs the group. The leader uses each member's subscription as that member's assignment.
async fn rebalance(member: &ClassicMember) -> JoinGroupResponse {
    let joined = join(member).await.expect("the member joins");
    let assignments = joined.members.iter().map(|it| (it.member_id.to_string(), it.metadata.clone())).collect();
    assert_eq!(member.sync(&joined, assignments).await.expect("an assignment"), "payload");
    joined
}

#[tokio::test(start_paused = true)]
async fn heartbeats_report_that_a_member_joins_or_leaves() {
    let fixture = Fixture::start().await;
    let group = unique("group");
    let first = member(&fixture, &group, "test");
    let second = member(&fixture, &group, "test");
    rebalance(&first).await;
    let first_rejoins = async {
        while first.heartbeat().await.is_ok() {}
        // The second member's JoinGroup is delayed now, and does not block its heartbeat.
        assert!(matches!(second.heartbeat().await, Err(MemberError::Lost(_) | MemberError::Rebalance)));
        rebalance(&first).await
    };
    assert_eq!(tokio::join!(first_rejoins, rebalance(&second)).0.members.len(), 2);
    second.leave("test").await.unwrap();
    assert!(matches!(first.heartbeat().await, Err(MemberError::Rebalance)));

    let error = join(&member(&fixture, &group, "other")).await.unwrap_err();
    assert!(matches!(error, MemberError::Rejected(ErrorCode::InconsistentGroupProtocol)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn only_unknown_member_id_clears_the_member_id() {
    let fixture = Fixture::start().await;
    let group = unique("group");
    let member = member(&fixture, &group, "test");
    let mut joined = rebalance(&member).await;
    joined.generation_id += 1;
    assert!(matches!(member.sync(&joined, Vec::new()).await, Err(MemberError::Lost(ErrorCode::IllegalGeneration))));
    assert_eq!((member.identity().member_id, member.identity().generation_id), (joined.member_id.to_string(), -1));
    joined.member_id = "unknown".into();
    assert!(matches!(member.sync(&joined, Vec::new()).await, Err(MemberError::Lost(ErrorCode::UnknownMemberId))));
    assert_eq!(member.identity().member_id, "");
}

#[tokio::test(start_paused = true)]
async fn fenced_member_is_rejected_and_does_not_remove_its_successor() {
    let fixture = Fixture::start().await;
    let group = unique("group");
    let [old, new] = [(); 2].map(|()| member(&fixture, &group, "test").with_instance_id("a"));
    rebalance(&old).await;
    let joined = rebalance(&new).await;
    assert!(matches!(old.heartbeat().await, Err(MemberError::Rejected(ErrorCode::FencedInstanceId))));
    old.leave("test").await.unwrap();
    assert_eq!(new.sync(&joined, Vec::new()).await.unwrap(), "payload");
    new.leave("test").await.unwrap();
    assert!(matches!(new.sync(&joined, Vec::new()).await, Err(MemberError::Lost(_))));
}

#[tokio::test(start_paused = true)]
async fn consumer_retries_a_heartbeat_after_an_unexpected_error() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[]).await;
    let fatal = ErrorCode::GroupAuthorizationFailed;
    broker.fail_heartbeats(&[ErrorCode::UnknownServerError, ErrorCode::InvalidRequest, fatal]);
    let mut consumer = Consumer::new(ConsumerConfig::new(broker.address.as_str()).in_group("g")).unwrap();
    consumer.subscribe(["t"]).unwrap();
    let error = loop {
        if let Err(error) = consumer.poll(TIMEOUT).await {
            break error;
        }
    };
    assert_eq!(error.code(), Some(fatal), "{error}");
}
